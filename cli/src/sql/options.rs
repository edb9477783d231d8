//! Completion within string literals: the keys of `SET`, and the keys and values of a table's options.

use std::collections::BTreeSet;

use weir_types::connector::OptionKind;

use super::statements::words;

/// Returns the strings that may stand in the unterminated literal at the end of `statement`.
pub(super) fn candidates(statement: &str) -> BTreeSet<&'static str> {
    // Parts with an odd index are literals, and the others are the text between them.
    let parts: Vec<&str> = statement.split('\'').collect();
    let assigned_key = match parts.as_slice() {
        [.., key, between, _] if between.trim() == "=" => Some(*key),
        _ => None,
    };
    if words(parts[0], 1).first().is_some_and(|word| word == "SET" || word == "RESET") {
        return if assigned_key.is_some() { BTreeSet::new() } else { weir_sql::setting_names().collect() };
    }
    let connectors = weir_connector_kinds::nameable().map(|kind| kind.descriptor());
    if assigned_key == Some("connector") {
        return connectors.map(|connector| connector.name).collect();
    }
    let chosen = parts.windows(3).find(|pair| pair[0] == "connector" && pair[1].trim() == "=").map(|pair| pair[2]);
    let connectors: Vec<_> = connectors.filter(|connector| chosen.is_none_or(|name| name == connector.name)).collect();
    let formats = connectors.iter().flat_map(|connector| connector.formats);
    let options = connectors.iter().flat_map(|connector| connector.options());
    match assigned_key {
        Some("format" | "key.format" | "value.format") => formats.map(|format| format.name).collect(),
        Some(key) => {
            options.filter(|option| option.is_named(key)).flat_map(|option| values(&option.kind)).copied().collect()
        }
        // Many options of databases begin like this key, which every table needs first.
        None if chosen.is_none() && parts.last().is_some_and(|begun| "connector".starts_with(begun)) => {
            ["connector"].into()
        }
        None => {
            let keys = options.map(|option| option.key).filter(|key| !key.contains('#'));
            keys.chain(["connector"]).chain(formats.map(|_| "format")).collect()
        }
    }
}

fn values(kind: &OptionKind) -> &'static [&'static str] {
    match kind {
        OptionKind::Choice(values) => values,
        OptionKind::Boolean => &["false", "true"],
        _ => &[],
    }
}
