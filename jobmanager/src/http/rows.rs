//! Encodes the rows of a result as events.
//!
//! Invariant: a JSON parser that stores numbers as doubles loses no digits, because 64-bit integers and decimals are
//! written as strings.

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::{DataType, Schema};
use arrow::error::ArrowError;
use arrow::ipc::writer::StreamWriter;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;
use weir_types::{Code, Error, Result};

use super::events::{Column, Event};
use super::reply::json_line;

/// The maximum number of rows in one event.
pub(super) const EVENT_ROWS_MAX: usize = 1_024;

/// The encoding of rows: `json` produces `rows` events, and `arrow` produces `arrow` events.
#[derive(Clone, Copy, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum RowEncoding {
    #[default]
    Json,
    Arrow,
}

impl RowEncoding {
    /// Encodes the events that precede the rows. For Arrow they include an empty batch, which has the exact schema.
    pub(super) fn header(self, schema: &Schema) -> Result<Bytes> {
        let columns = schema.fields().iter().map(|field| Column {
            name: field.name().clone(),
            sql_type: weir_functions::types::name(field.data_type()),
        });
        let line = json_line(&Event::Schema { columns: columns.collect() })?;
        match self {
            Self::Json => Ok(line),
            Self::Arrow => Ok([line, self.rows(&RecordBatch::new_empty(schema.clone().into()), &[])?].concat().into()),
        }
    }

    /// Encodes one event. `changes` has the wire code of each row's change kind, or is empty if all rows are inserts.
    pub(super) fn rows(self, batch: &RecordBatch, changes: &[u8]) -> Result<Bytes> {
        let symbol = |code: &u8| ["+I", "-U", "+U", "-D"][usize::from(*code).min(3)].to_owned();
        let changes = (!changes.is_empty()).then(|| changes.iter().map(symbol).collect());
        let event = match self {
            Self::Json => json_rows(batch.columns(), batch.num_rows()).map(|rows| Event::Rows { rows, changes }),
            Self::Arrow => ipc(batch).map(|bytes| Event::Arrow { data: STANDARD.encode(bytes), changes }),
        };
        json_line(&event.map_err(|error| {
            Error::new(Code::MalformedRecord, "a row cannot be encoded").with_detail(error.to_string())
        })?)
    }
}

fn ipc(batch: &RecordBatch) -> Result<Vec<u8>, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::new(), batch.schema_ref())?;
    writer.write(batch)?;
    writer.into_inner()
}

fn json_rows(columns: &[ArrayRef], row_count: usize) -> Result<Vec<Vec<Value>>, ArrowError> {
    let mut rows = vec![Vec::new(); row_count];
    for column in columns {
        for (row, value) in rows.iter_mut().zip(json_values(column.as_ref())?) {
            row.push(value);
        }
    }
    Ok(rows)
}

fn json_values(column: &dyn Array) -> Result<Vec<Value>, ArrowError> {
    let options = FormatOptions::new();
    let formatter = ArrayFormatter::try_new(column, &options)?;
    let nulls = column.logical_nulls();
    let value = |row: usize| -> Result<Value, ArrowError> {
        if nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
            return Ok(Value::Null);
        }
        Ok(match column.data_type() {
            DataType::Boolean => column.as_boolean().value(row).into(),
            DataType::List(_) => json_values(column.as_list::<i32>().value(row).as_ref())?.into(),
            DataType::Map(..) => {
                let entries = column.as_map().value(row);
                json_rows(entries.columns(), entries.len())?.into()
            }
            DataType::Struct(fields) => {
                let values = json_rows(column.as_struct().slice(row, 1).columns(), 1)?.into_iter().flatten();
                fields.iter().map(|field| field.name().clone()).zip(values).collect()
            }
            DataType::Int64 | DataType::UInt64 => formatter.value(row).try_to_string()?.into(),
            other if other.is_integer() || other.is_floating() => number(formatter.value(row).try_to_string()?),
            _ => formatter.value(row).try_to_string()?.into(),
        })
    };
    (0..column.len()).map(value).collect()
}

/// Converts a formatted number, which keeps a FLOAT as short as it prints. JSON has no numbers that are not finite.
fn number(text: String) -> Value {
    if let Ok(integer) = text.parse::<i64>() {
        return integer.into();
    }
    match text.parse::<f64>() {
        Ok(float) if float.is_finite() => float.into(),
        _ => text.replace("inf", "Infinity").into(),
    }
}
