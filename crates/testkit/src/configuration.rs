//! Compares `docs/operations/configuration.md` with the code. The page must have a row with the default value for every
//! configuration key of a server, and no other rows.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

/// Read when a test runs, because the page is not part of this package.
const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/configuration.md");

/// Returns the discrepancies between the documented keys of `server` and its `defaults`. The `log` keys are common to
/// all servers and have their own table.
pub fn mistakes(server: &str, defaults: &impl Serialize) -> Vec<String> {
    let page = match std::fs::read_to_string(PAGE) {
        Ok(page) => page,
        Err(error) => return vec![format!("{PAGE} cannot be read: {error}")],
    };
    match serde_json::to_value(defaults) {
        Ok(defaults) => compare(&page, server, &defaults),
        Err(error) => vec![format!("{server}: its configuration cannot be shown: {error}")],
    }
}

fn compare(page: &str, server: &str, defaults: &Value) -> Vec<String> {
    let mut rows = rows(page, "Every server");
    rows.extend(self::rows(page, &format!("`{server}`")));
    if defaults.get("object_storage").is_some() {
        rows.extend(self::rows(page, "Object storage"));
    }
    if defaults.get("functions").is_some() {
        rows.extend(self::rows(page, "Function workers"));
    }
    let mut keys = BTreeMap::new();
    flatten("", defaults, &mut keys);
    let mut found: Vec<String> = rows
        .iter()
        .filter(|(row, _)| !keys.keys().any(|key| stands_for(row, key)))
        .map(|(row, _)| format!("{server} has no key {row}"))
        .collect();
    for (key, default) in keys {
        match rows.iter().find(|(row, _)| stands_for(row, &key)) {
            None => found.push(format!("{server}: the key {key} is missing")),
            // Keys that are unset by default are described in prose, which is not compared.
            Some((_, told)) if default.as_ref().is_some_and(|default| default != told) => {
                found
                    .push(format!("{server}: the default of {key} is not {told}, but {}", default.unwrap_or_default()));
            }
            Some(_) => {}
        }
    }
    found
}

/// Returns the key and default of each table row under a heading.
fn rows<'a>(page: &'a str, heading: &str) -> Vec<(&'a str, &'a str)> {
    let section = page.split("\n## ").find_map(|section| section.strip_prefix(heading)?.strip_prefix('\n'));
    let cells = |line: &'a str| {
        let mut cells = line.strip_prefix("| `")?.split('|');
        Some((cells.next()?.split('`').next()?, cells.next()?.trim().trim_matches('`')))
    };
    section.unwrap_or_default().lines().filter_map(cells).collect()
}

/// Returns whether a row documents `key`. An upper-case segment is a wildcard.
fn stands_for(row: &str, key: &str) -> bool {
    let is_any = |part: &str| part.chars().all(|c| c.is_ascii_uppercase());
    row.split('.').count() == key.split('.').count()
        && row.split('.').zip(key.split('.')).all(|(row, key)| row == key || is_any(row))
}

/// Collects the keys under `prefix` with their defaults, or `None` for unset keys.
fn flatten(prefix: &str, value: &Value, keys: &mut BTreeMap<String, Option<String>>) {
    let default = match value {
        Value::Object(table) => {
            for (key, value) in table {
                flatten(&if prefix.is_empty() { key.clone() } else { format!("{prefix}.{key}") }, value, keys);
            }
            return;
        }
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    };
    keys.insert(prefix.to_owned(), default);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn missing_keys_wrong_defaults_and_keys_that_are_gone_are_found() {
        let page = "\n## Every server\n\n| `log.level` | `info` | x |\n\n## `a`\n\n| Key | Default |\n|---|---|\n\
                    | `slots` (`--slots`) | 2 | x |\n| `limit.LEVEL.bytes` | none | x |\n\n## `b`\n\n| `gone` | 1 | x |\n";
        let limits = json!({ "job": { "bytes": null }, "cluster": { "bytes": null } });
        let right = json!({ "log": { "level": "info" }, "slots": 2, "limit": limits });
        assert!(compare(page, "a", &right).is_empty());
        let wrong = json!({ "log": { "level": "info" }, "slots": 3, "http": { "address": "x" } });
        assert_eq!(
            compare(page, "a", &wrong),
            [
                "a has no key limit.LEVEL.bytes",
                "a: the key http.address is missing",
                "a: the default of slots is not 2, but 3",
            ]
        );
    }
}
