//! The metadata columns that a table can declare: those of its connector, and the read-only ones of its format.

use arrow::datatypes::DataType;
use sqlparser::tokenizer::Location;
use weir_functions::types;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use crate::error::invalid;
use crate::relations::Column;
use crate::syntax::data_type::parse_type;

/// The prefix of the value format's options and metadata keys, on connectors whose records also have a key format.
pub(super) const VALUE_PREFIX: &str = "value.";

/// Returns the metadata column of this key, with the type in which the source produces it.
pub(super) fn column(connector: &ConnectorSpec, key: &str, at: Location) -> Result<Column> {
    let own = connector.kind.descriptor().metadata.iter().map(|(key, sql_type)| ((*key).to_owned(), *sql_type));
    let available: Vec<(String, &str)> = own.chain(of_format(connector)).collect();
    let Some((_, sql_type)) = available.iter().find(|(name, _)| name == key) else {
        let error = invalid(at, format!("connector '{}' has no metadata '{key}'", connector.kind));
        let keys: Vec<&str> = available.iter().map(|(name, _)| name.as_str()).collect();
        return Err(if keys.is_empty() { error } else { error.with_hint(format!("It has {}.", keys.join(", "))) });
    };
    let declared = parse_type(sql_type, at)?;
    Ok(Column::plain(key, declared.data_type, declared.nullable))
}

/// Creates the error for a metadata column whose value cannot be cast to its declared type.
pub(super) fn not_castable(native: &Column, declared: &DataType, at: Location) -> Error {
    let Column { name: key, data_type, .. } = native;
    let native_type = types::name(data_type);
    let error =
        invalid(at, format!("metadata '{key}' is {native_type}, which cannot be cast to {}", types::name(declared)));
    if !matches!(data_type, DataType::Timestamp(..)) || !types::is_numeric(declared) {
        return error;
    }
    // Flink disables this cast too, so there is no unit that a script could rely on.
    error.with_hint(format!(
        "Declare ts {native_type} METADATA FROM '{key}', and compute the number in the unit that you need: \
        seconds AS TIMESTAMPDIFF(SECOND, TO_TIMESTAMP_LTZ(0, 3), ts)."
    ))
}

/// Returns whether the format provides this key. Such a value differs between records, even within one file.
pub(crate) fn is_of_format(connector: &ConnectorSpec, key: &str) -> bool {
    of_format(connector).iter().any(|(name, _)| name == key)
}

/// Returns the keys and SQL types of the format's metadata, as they are written in a script.
fn of_format(connector: &ConnectorSpec) -> Vec<(String, &'static str)> {
    let descriptor = connector.kind.descriptor();
    let name = connector.text("format").or_else(|| connector.text("value.format"));
    let Some(format) = name.and_then(|name| descriptor.format(name)) else { return Vec::new() };
    let prefix = if descriptor.format_prefixes.contains(&VALUE_PREFIX) { VALUE_PREFIX } else { "" };
    format.metadata.iter().map(|(key, sql_type)| (format!("{prefix}{key}"), *sql_type)).collect()
}
