//! Derives a table's Avro schema in the same way as Flink. Nullable types become unions with null, and nested records
//! are named after their path.

use std::collections::HashSet;

use arrow_schema::{DataType, Field, Fields, TimeUnit};
use serde_json::{Value, json};
use weir_functions::types;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::super::name;

const RECORD: &str = "org.apache.flink.avro.generated.record";

/// Returns the JSON schema of a record with these columns.
///
/// # Errors
/// `UNSUPPORTED`, naming the column that Avro cannot represent.
pub(super) fn schema_of(spec: &ConnectorSpec, fields: &Fields) -> Result<String> {
    record(&mut Context::new(spec)?, fields, RECORD).map(|record| record.to_string())
}

/// Returns the schema of Flink's change envelope for these columns, with the fields `before`, `after` and `op`.
///
/// # Errors
/// See [`schema_of`].
pub(super) fn changes_of(spec: &ConnectorSpec, fields: &Fields) -> Result<String> {
    let mut context = Context::new(spec)?;
    let mut version = |name: &str| {
        let row = record(&mut context, fields, &format!("{RECORD}_{name}"))?;
        Ok::<_, Error>(json!({"name": name, "type": ["null", row], "default": null}))
    };
    let op = json!({"name": "op", "type": ["null", "string"], "default": null});
    let fields = json!([version("before")?, version("after")?, op]);
    Ok(json!(["null", {"type": "record", "name": "record", "namespace": "org.apache.flink.avro.generated", "fields": fields}]).to_string())
}

/// The state of deriving one schema.
struct Context {
    /// Whether TIMESTAMP is written like TIMESTAMP_LTZ, as Flink did before 1.19, and does by default.
    is_legacy: bool,
    record_names: HashSet<String>,
}

impl Context {
    fn new(spec: &ConnectorSpec) -> Result<Self> {
        let is_legacy = spec.boolean(&format!("{}.timestamp_mapping.legacy", name(spec)), true)?;
        Ok(Self { is_legacy, record_names: HashSet::new() })
    }

    /// Makes a record name unique by appending a number. A schema may define a name only once, but the paths `a.b` and
    /// `a_b` produce the same name.
    fn unique_name(&mut self, name: &str) -> String {
        let mut unique = name.to_owned();
        let mut number = 1;
        while !self.record_names.insert(unique.clone()) {
            number += 1;
            unique = format!("{name}_{number}");
        }
        unique
    }
}

fn record(context: &mut Context, columns: &Fields, name: &str) -> Result<Value> {
    let name = context.unique_name(name);
    let mut fields = Vec::with_capacity(columns.len());
    for column in columns {
        let is_first = |first: char| first.is_ascii_alphabetic() || first == '_';
        let is_name = column.name().chars().all(|next| next.is_ascii_alphanumeric() || next == '_');
        if !is_name || !column.name().starts_with(is_first) {
            let what = format!("column name '{}' is not a valid Avro field name", column.name());
            return Err(Error::new(Code::Unsupported, what)
                .with_hint("Rename the column. Avro names consist of ASCII letters, digits and underscores."));
        }
        let inner = of(context, column, &format!("{name}_{}", column.name()))?;
        fields.push(if column.is_nullable() {
            json!({"name": column.name(), "type": ["null", inner], "default": null})
        } else {
            json!({"name": column.name(), "type": inner})
        });
    }
    let (namespace, name) = name.rsplit_once('.').unwrap_or_default();
    Ok(json!({"type": "record", "name": name, "namespace": namespace, "fields": fields}))
}

fn nullable(context: &mut Context, field: &Field, name: &str) -> Result<Value> {
    let inner = of(context, field, name)?;
    Ok(if field.is_nullable() { json!(["null", inner]) } else { inner })
}

/// Returns the Avro type of a column, ignoring its nullability.
fn of(context: &mut Context, field: &Field, name: &str) -> Result<Value> {
    use DataType::{
        Binary, Boolean, Date32, Decimal128, Float32, Float64, Int8, Int16, Int32, Int64, List, Map, Struct, Time32,
        Time64, Timestamp, Utf8, Utf8View,
    };
    let logical = |of: &str, logical: &str| json!({"type": of, "logicalType": logical});
    Ok(match field.data_type() {
        Boolean => json!("boolean"),
        Int8 | Int16 | Int32 => json!("int"),
        Int64 => json!("long"),
        Float32 => json!("float"),
        Float64 => json!("double"),
        Utf8 | Utf8View => json!("string"),
        Binary => json!("bytes"),
        Date32 => logical("int", "date"),
        Time32(_) => logical("int", "time-millis"),
        Time64(TimeUnit::Microsecond) => logical("long", "time-micros"),
        Timestamp(unit, zone) => {
            let of = match unit {
                TimeUnit::Second | TimeUnit::Millisecond => "timestamp-millis",
                TimeUnit::Microsecond => "timestamp-micros",
                TimeUnit::Nanosecond => "timestamp-nanos",
            };
            let is_local = zone.is_none() && !context.is_legacy;
            logical("long", &if is_local { format!("local-{of}") } else { of.to_owned() })
        }
        Decimal128(precision, scale) => {
            json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
        }
        Struct(fields) => record(context, fields, name)?,
        List(element) => json!({"type": "array", "items": nullable(context, element, name)?}),
        Map(entries, _) => match entries.data_type() {
            Struct(entry) if entry.len() == 2 && *entry[0].data_type() == Utf8 => {
                json!({"type": "map", "values": nullable(context, &entry[1], name)?})
            }
            _ => return Err(no_values(field, "Avro map keys must be strings.")),
        },
        _ => return Err(no_values(field, "CAST it to STRING.")),
    })
}

fn no_values(field: &Field, hint: &str) -> Error {
    let what = format!("Avro does not support type {} (column '{}')", types::name(field.data_type()), field.name());
    Error::new(Code::Unsupported, what).with_hint(hint)
}
