//! Table options in the style of Flink before 1.11 (`'connector.type' = 'filesystem'`).
//!
//! The simple ones are translated. All others are rejected with the options written in today's style, because their defaults differ.

use weir_connector_kinds::secrets;
use weir_types::access::Secret;
use weir_types::connector::LegacyOptions;
use weir_types::{Error, Result};

use crate::error::invalid;
use crate::syntax::TableOption;

type Options = Vec<(TableOption, Secret)>;

/// The legacy keys that are translated automatically, with their current names.
const KEYS: [(&str, &str); 7] = [
    ("connector.type", "connector"),
    ("connector.path", "path"),
    ("format.type", "format"),
    ("format.field-delimiter", "csv.field-delimiter"),
    ("format.ignore-first-line", "csv.ignore-first-line"),
    ("format.null-literal", "csv.null-literal"),
    ("format.ignore-parse-errors", "csv.ignore-parse-errors"),
];

/// Legacy options that are dropped if they have the given value, because it is now implied.
const IMPLIED: [(&str, &str); 4] = [
    ("connector.property-version", "1"),
    ("format.property-version", "1"),
    ("format.derive-schema", "true"),
    ("update-mode", "append"),
];

/// Old keys whose current name is not simply the old one without `connector.`.
const RENAMED: [(&str, &str); 15] = [
    ("connector.type", "connector"),
    ("connector.startup-mode", "scan.startup.mode"),
    ("connector.specific-offsets", "scan.startup.specific-offsets"),
    ("connector.startup-timestamp-millis", "scan.startup.timestamp-millis"),
    ("connector.sink-partitioner", "sink.partitioner"),
    ("connector.sink-partitioner-class", "sink.partitioner"),
    ("connector.table", "table-name"),
    ("connector.write.flush.max-rows", "sink.buffer-flush.max-rows"),
    ("connector.write.flush.interval", "sink.buffer-flush.interval"),
    ("connector.write.max-retries", "sink.max-retries"),
    ("connector.read.fetch-size", "scan.fetch-size"),
    ("connector.write.buffer-flush.max-rows", "sink.buffer-flush.max-rows"),
    ("connector.write.buffer-flush.max-size", "sink.buffer-flush.max-size"),
    ("connector.write.buffer-flush.interval", "sink.buffer-flush.interval"),
    ("format.type", "format"),
];

/// Legacy keys and key prefixes that have no current counterpart.
const OBSOLETE: [&str; 11] = [
    "connector.version",
    "connector.property-version",
    "properties.zookeeper.",
    "format.property-version",
    "format.derive-schema",
    "format.fields.",
    "format.schema",
    "format.json-schema",
    "format.avro-schema",
    "schema.",
    "update-mode",
];

/// Returns the options with legacy keys translated to current ones.
pub(crate) fn modern(options: &[(TableOption, Secret)]) -> Result<Options> {
    let Some(connector) = value_of(options, "connector.type") else {
        let is_old = |key: &str| key.starts_with("connector.") || key == "format.type" || key == "update-mode";
        return match options.iter().find(|(option, _)| is_old(&option.key)) {
            Some((option, _)) => Err(rejected(option, options)),
            None => Ok(options.to_vec()),
        };
    };
    let kind = weir_connector_kinds::find(connector);
    let translated = kind.map_or(LegacyOptions::PathAndFormat, |kind| kind.descriptor().legacy_options);
    if translated == LegacyOptions::All {
        let renamed = |(option, value): &(TableOption, Secret)| {
            Some((TableOption { key: current_key(&option.key, options)?, ..option.clone() }, value.clone()))
        };
        return Ok(options.iter().filter_map(renamed).collect());
    }
    let mut modern = Options::with_capacity(options.len());
    for (option, value) in options {
        let key = option.key.as_str();
        if IMPLIED.iter().any(|(known, implied)| *known == key && value.reveal().eq_ignore_ascii_case(implied)) {
            continue;
        }
        let known = KEYS.iter().find(|(known, _)| *known == key);
        let Some((_, today)) = known.filter(|_| translated != LegacyOptions::None) else {
            return Err(rejected(option, options));
        };
        let is_json = key == "format.ignore-parse-errors" && value_of(options, "format.type") == Some("json");
        let today = if is_json { "json.ignore-parse-errors" } else { today };
        modern.push((TableOption { key: today.to_owned(), ..option.clone() }, value.clone()));
    }
    Ok(modern)
}

fn value_of<'o>(options: &'o [(TableOption, Secret)], key: &str) -> Option<&'o str> {
    options.iter().find(|(option, _)| option.key == key).map(|(_, value)| value.reveal())
}

/// Creates the error for a legacy option. Its hint lists all of the table's options in the current style.
fn rejected(old: &TableOption, options: &[(TableOption, Secret)]) -> Error {
    let quoted = |text: &str| format!("'{}'", text.replace('\'', "''"));
    let current = options.iter().filter_map(|(option, value)| {
        let key = current_key(&option.key, options)?;
        Some(format!("{} = {}", quoted(&key), quoted(secrets::shown(&key, value.reveal()))))
    });
    invalid(old.location, format!("option '{}' uses the legacy syntax of Flink before 1.11", old.key))
        .with_hint(format!("Write WITH ({}).", current.collect::<Vec<_>>().join(", ")))
}

/// Returns the current key for a legacy key, or `None` if the option is no longer needed.
fn current_key(key: &str, options: &[(TableOption, Secret)]) -> Option<String> {
    // The class name is now the value of `sink.partitioner` itself.
    if key == "connector.sink-partitioner" && value_of(options, "connector.sink-partitioner-class").is_some() {
        return None;
    }
    let current = if let Some((_, renamed)) = RENAMED.iter().find(|(old, _)| *old == key) {
        (*renamed).to_owned()
    } else if let Some(property) = key.strip_prefix("connector.properties.") {
        // Before Flink 1.10 a property took two options, `connector.properties.0.key` and `connector.properties.0.value`.
        match property.split_once('.').filter(|(number, _)| number.parse::<u32>().is_ok()) {
            Some((number, "value")) => {
                format!("properties.{}", value_of(options, &format!("connector.properties.{number}.key"))?)
            }
            Some(_) => return None,
            None => format!("properties.{property}"),
        }
    } else if let Some(own) = key.strip_prefix("connector.read.partition.") {
        format!("scan.partition.{own}")
    } else if let Some(own) = key.strip_prefix("format.") {
        format!("{}.{own}", value_of(options, "format.type").or_else(|| value_of(options, "format"))?)
    } else {
        key.strip_prefix("connector.").unwrap_or(key).to_owned()
    };
    let is_obsolete = OBSOLETE.iter().any(|obsolete| key.starts_with(obsolete) || current.starts_with(obsolete));
    (!is_obsolete).then_some(current)
}
