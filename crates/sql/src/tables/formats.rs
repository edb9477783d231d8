//! Rejects at planning time the column types and options that a table's format cannot handle. Otherwise the job would
//! fail at run time, after every restart.

use arrow::datatypes::DataType;
use serde_json::Value;
use weir_connector_kinds::formats::{RegistryOptions, SchemaType};
use weir_functions::types;
use weir_types::Result;
use weir_types::connector::KEY_FIELDS;

use crate::error::{invalid, placed, unsupported};
use crate::relations::{Column, Origin, Table};

/// Rejects columns that the table's format cannot represent.
pub(crate) fn check<'c>(table: &Table, columns: impl IntoIterator<Item = &'c Column>) -> Result<()> {
    let Some(format) = table.connector.options.get("format") else { return Ok(()) };
    let stored = table.origins.iter().filter(|origin| **origin == Origin::Physical).count();
    if format == "raw" && stored != 1 && !table.connector.options.contains_key(KEY_FIELDS) {
        let what = format!("format 'raw' for the {stored} columns of table {}", table.name);
        return Err(unsupported(
            table.location,
            what,
            "A raw record holds a single value: declare only one physical column.",
        ));
    }
    check_options(table, format)?;
    let levels = match format.as_str() {
        "raw" => 0,
        "csv" => 1,
        name if name.ends_with("json") || name.contains("avro") || name == "json-registry" || name == "parquet" => {
            usize::MAX
        }
        _ => return Ok(()),
    };
    for column in columns {
        // JSON represents intervals as numbers of milliseconds or months.
        let is_number = matches!(column.data_type, DataType::Duration(_) | DataType::Interval(_));
        if is_number && format.ends_with("json") {
            continue;
        }
        if let Some((what, hint)) = misfit(&column.data_type, levels, format == "parquet") {
            let what = format!("{what} in format '{format}' (column {} of table {})", column.name, table.name);
            return Err(unsupported(column.at.unwrap_or(table.location), what, hint));
        }
    }
    Ok(())
}

/// Returns the value of [`weir_connector_kinds::formats::DECLARED_FIELDS`] for a table.
pub(crate) fn declared_fields(table: &Table) -> String {
    let columns = table.columns.iter().zip(&table.origins).map(|(column, origin)| {
        let fields = if *origin == Origin::Physical { nested_fields(&column.data_type) } else { Value::Bool(false) };
        (column.name.clone(), fields)
    });
    Value::Object(columns.collect()).to_string()
}

/// Returns the fields of a ROW, or of the ROWs in an ARRAY or MAP.
fn nested_fields(data_type: &DataType) -> Value {
    match data_type {
        DataType::Struct(fields) => {
            Value::Object(fields.iter().map(|field| (field.name().clone(), nested_fields(field.data_type()))).collect())
        }
        DataType::List(element) => nested_fields(element.data_type()),
        DataType::Map(entries, _) => match entries.data_type() {
            DataType::Struct(parts) => parts.last().map_or(Value::Null, |values| nested_fields(values.data_type())),
            _ => Value::Null,
        },
        _ => Value::Null,
    }
}

/// Rejects a table that lacks an option which its format requires.
fn check_options(table: &Table, format: &str) -> Result<()> {
    let options = &table.connector.options;
    let lacks = |names: &[&str]| !names.iter().any(|name| options.contains_key(&format!("{format}.{name}")));
    if let Some(registry) = RegistryOptions::of(&table.connector) {
        registry.check().map_err(|error| placed(table.location, error))?;
    }
    let (missing, hint) = if SchemaType::of_format(format).is_some() && lacks(&["url", "schema-registry.url"]) {
        ("url", "Set it to the URL of the schema registry: http://host:8081.")
    } else if format == "protobuf" && lacks(&["message-class-name"]) {
        ("message-class-name", "Set it to the message type of the records, as named in the .proto file.")
    } else if format == "protobuf" && lacks(&["schema-file", "schema"]) {
        (
            "schema-file",
            "Set it to the .proto file or descriptor set that defines the message, or put the definition in \
             'protobuf.schema'.",
        )
    } else {
        return Ok(());
    };
    let what = format!("table {} with 'format' = '{format}' needs the option '{format}.{missing}'", table.name);
    Err(invalid(table.location, what).with_hint(hint))
}

/// Returns the part of a type that the format cannot represent, and a hint. `levels` is the permitted nesting depth.
fn misfit(data_type: &DataType, levels: usize, is_parquet: bool) -> Option<(String, &'static str)> {
    let within = |data_type: &DataType| misfit(data_type, levels - 1, is_parquet);
    match data_type {
        DataType::Null => {
            Some(("a NULL without a type".to_owned(), "Write CAST(NULL AS STRING), or the type it should have."))
        }
        DataType::Duration(_) | DataType::Interval(_) => Some((types::name(data_type), "CAST it to STRING.")),
        // A map takes two nesting levels: one for its entries, and one for their keys and values.
        nested if nested.is_nested() && levels <= usize::from(matches!(nested, DataType::Map(..))) => {
            Some((types::name(nested), "CAST it to STRING, or use format 'json'."))
        }
        DataType::Struct(fields) if fields.is_empty() && is_parquet => {
            Some(("a ROW without fields".to_owned(), "Remove the column, or use format 'json'."))
        }
        DataType::Struct(fields) => fields.iter().find_map(|field| within(field.data_type())),
        DataType::List(element) => within(element.data_type()),
        DataType::Map(entries, _) => match entries.data_type() {
            DataType::Struct(fields)
                if !is_parquet && fields.len() == 2 && *fields[0].data_type() != DataType::Utf8 =>
            {
                let key = types::name(fields[0].data_type());
                Some((
                    format!("a MAP whose keys are {key}"),
                    "Keys must be strings in this format: CAST the map to STRING, or build it with STRING keys.",
                ))
            }
            entries => within(entries),
        },
        _ => None,
    }
}
