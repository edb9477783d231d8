//! The Kafka Connect schema that Debezium can include in each event. It gives the unit of times and the scale of decimals.

use serde_json::Value;

use crate::format::columns::{ValueEncoding, Values};
use crate::format::times::{SECONDS_A_DAY, Units};
use crate::format::{Column, Columns};

/// Configures the columns for the schema of the current event.
pub(super) struct ConnectSchema {
    /// The text of the previous event's schema, which rarely changes.
    current: String,
    /// The encoding of the columns for which the schema specifies none.
    default: ValueEncoding,
}

impl ConnectSchema {
    pub(super) fn new(default: ValueEncoding) -> Self {
        Self { current: String::new(), default }
    }

    /// Configures the columns with the value encodings that `schema` specifies.
    pub(super) fn apply(&mut self, schema: &str, columns: &mut Columns) {
        if schema == self.current {
            return;
        }
        schema.clone_into(&mut self.current);
        let envelope: Value = serde_json::from_str(schema).unwrap_or_default();
        let row = field(&envelope, "after").or(field(&envelope, "before"));
        self.configure_fields(columns, row.unwrap_or(&Value::Null));
    }

    fn configure_fields(&self, columns: &mut Columns, schema: &Value) {
        for column in &mut columns.all {
            self.configure(column, field(schema, column.name()).unwrap_or(&Value::Null));
        }
    }

    fn configure(&self, column: &mut Column, schema: &Value) {
        let name = schema["name"].as_str().unwrap_or_default();
        let name = name.strip_prefix("io.debezium.time.").or(name.strip_prefix("org.apache.kafka.connect.data."));
        let counting = |per_day: i64| ValueEncoding::Counting(Units::all(per_day));
        let written = match name {
            Some("Date") => counting(1),
            Some("Time" | "Timestamp") => counting(SECONDS_A_DAY * 1000),
            Some("MicroTime" | "MicroTimestamp") => counting(SECONDS_A_DAY * 1_000_000),
            Some("NanoTime" | "NanoTimestamp") => counting(SECONDS_A_DAY * 1_000_000_000),
            Some("Decimal") if column.is_numeric() => scale(schema).map_or(self.default, ValueEncoding::Unscaled),
            _ => self.default,
        };
        column.expect(written);
        match &mut column.values {
            Values::Rows(columns) => self.configure_fields(columns, schema),
            Values::Lists(elements, _) => self.configure(elements, &schema["items"]),
            Values::Maps(entries, _) => self.configure(&mut entries[1], &schema["values"]),
            _ => {}
        }
    }
}

/// Returns the schema of a struct's field.
fn field<'a>(schema: &'a Value, name: &str) -> Option<&'a Value> {
    schema.get("fields")?.as_array()?.iter().find(|field| field["field"] == name)
}

fn scale(schema: &Value) -> Option<i8> {
    match &schema["parameters"]["scale"] {
        Value::String(scale) => scale.parse().ok(),
        scale => scale.as_i64()?.try_into().ok(),
    }
}
