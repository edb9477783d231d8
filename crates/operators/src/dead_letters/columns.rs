//! Converts dead letters to rows of [`weir_types::dead_letters::schema`].

use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryArray, BinaryBuilder, Int32Array, Int64Array, MapBuilder, MapFieldNames, RecordBatch, StringArray,
    StringBuilder, StructArray, TimestampMillisecondArray,
};
use arrow::json::WriterBuilder;
use arrow::json::writer::LineDelimited;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use arrow_schema::{ArrowError, DataType, Field, Schema};
use weir_types::dead_letters::{schema, source_record_fields};

use super::{DeadLetter, FailedStep, Origin, describe};
use crate::element::RowOp;

/// A dead letter keeps this much of a record, so that it fits into a Kafka record of the default size in any encoding.
const BYTES_MAX: usize = 256 << 10;
/// The corresponding limit for a key, which may be the reason why its record was too large.
const KEY_BYTES_MAX: usize = 32 << 10;
/// The corresponding limit for strings, whose escapes can be six times as long.
const STRING_BYTES_MAX: usize = 32 << 10;

pub(super) fn of(letters: &[DeadLetter], origin: &Origin, now_ms: i64) -> Result<RecordBatch, ArrowError> {
    let strings = |value: &dyn Fn(&DeadLetter) -> Option<String>| -> ArrayRef {
        Arc::new(letters.iter().map(|letter| value(letter).as_deref().map(storable)).collect::<StringArray>())
    };
    let constant = |value: Option<&str>| -> ArrayRef { Arc::new(StringArray::from(vec![value; letters.len()])) };
    let mut table = origin.table.rsplitn(3, '.');
    let [name, database, catalog] = std::array::from_fn(|_| table.next());
    let bytes: ArrayRef = Arc::new(letters.iter().map(kept_bytes).collect::<BinaryArray>());
    let columns = vec![
        instants(letters.iter().map(|_| Some(now_ms)).collect()),
        Arc::new(letters.iter().map(|letter| reason(letter.step).0).collect::<Int32Array>()),
        strings(&|letter| Some(reason(letter.step).1.to_owned())),
        strings(&|letter| Some(message(letter))),
        details(letters)?,
        constant(Some(&origin.operator)),
        constant(Some(&origin.job)),
        constant(Some("TABLE")),
        constant(catalog),
        constant(database),
        constant(name),
        source_records(letters, Arc::clone(&bytes))?,
        strings(&|letter| letter.position.clone()),
        bytes,
        strings(&|letter| Some(String::from_utf8_lossy(kept_bytes(letter)?).into_owned())),
        strings(&|letter| row_kind(letter.step).map(str::to_owned)),
    ];
    RecordBatch::try_new(Arc::clone(schema()), columns)
}

fn kept_bytes(letter: &DeadLetter) -> Option<&[u8]> {
    letter.bytes.as_deref().map(|bytes| &bytes[..bytes.len().min(BYTES_MAX)])
}

fn kept_key(letter: &DeadLetter) -> Option<&[u8]> {
    let key = letter.log_record.as_ref().map_or(&letter.rejected_key, |record| &record.key);
    key.as_deref().map(|key| &key[..key.len().min(KEY_BYTES_MAX)])
}

fn message(letter: &DeadLetter) -> String {
    let message = describe(&letter.error);
    match letter.bytes.as_ref().map(Vec::len).filter(|bytes| *bytes > BYTES_MAX) {
        Some(bytes) => format!("{message} (only {BYTES_MAX} of its {bytes} bytes are kept)"),
        None => message,
    }
}

/// Shortens a string, and replaces the NUL characters that PostgreSQL rejects.
fn storable(string: &str) -> String {
    string[..string.floor_char_boundary(STRING_BYTES_MAX)].replace('\0', "\u{fffd}")
}

fn reason(step: FailedStep) -> (i32, &'static str) {
    match step {
        FailedStep::Decoding | FailedStep::DecodingOldRow => (1, "MALFORMED_RECORD"),
        FailedStep::Expression(_) => (2, "EXPRESSION_FAILED"),
        FailedStep::Function(_) => (3, "FUNCTION_FAILED"),
        FailedStep::Writing(_) => (4, "SINK_REJECTED"),
    }
}

fn row_kind(step: FailedStep) -> Option<&'static str> {
    let (FailedStep::Expression(op) | FailedStep::Function(op) | FailedStep::Writing(op)) = step else { return None };
    Some(match op {
        RowOp::Insert => "+I",
        RowOp::UpdateBefore => "-U",
        RowOp::UpdateAfter => "+U",
        RowOp::Delete => "-D",
        RowOp::Refresh => return None,
    })
}

fn instants(times_ms: TimestampMillisecondArray) -> ArrayRef {
    Arc::new(times_ms.with_timezone("UTC"))
}

fn map_names() -> MapFieldNames {
    MapFieldNames { entry: "entries".to_owned(), key: "keys".to_owned(), value: "values".to_owned() }
}

/// Repeats the columns that Confluent Cloud's error tables lack, so that such a table loses nothing.
fn details(letters: &[DeadLetter]) -> Result<ArrayRef, ArrowError> {
    let mut maps = MapBuilder::new(Some(map_names()), StringBuilder::new(), StringBuilder::new());
    for letter in letters {
        for (key, value) in [("source_position", letter.position.as_deref()), ("row_kind", row_kind(letter.step))] {
            if let Some(value) = value {
                maps.keys().append_value(key);
                maps.values().append_value(value);
            }
        }
        maps.append(true)?;
    }
    Ok(Arc::new(maps.finish()))
}

fn source_records(letters: &[DeadLetter], values: ArrayRef) -> Result<ArrayRef, ArrowError> {
    let records = || letters.iter().map(|letter| letter.log_record.as_ref());
    let mut headers = MapBuilder::new(Some(map_names()), StringBuilder::new(), BinaryBuilder::new());
    for record in records() {
        for (name, value) in record.iter().flat_map(|record| &record.headers) {
            headers.keys().append_value(name);
            headers.values().append_option(value.as_deref());
        }
        headers.append(record.is_some())?;
    }
    let columns: Vec<ArrayRef> = vec![
        Arc::new(records().map(|record| Some(record?.topic.as_str())).collect::<StringArray>()),
        Arc::new(records().map(|record| record?.partition).collect::<Int32Array>()),
        Arc::new(records().map(|record| Some(record?.offset)).collect::<Int64Array>()),
        instants(records().map(|record| record?.timestamp_ms).collect()),
        Arc::new(records().map(|record| record?.timestamp_type).collect::<StringArray>()),
        Arc::new(headers.finish()),
        Arc::new(letters.iter().map(kept_key).collect::<BinaryArray>()),
        values,
    ];
    Ok(Arc::new(StructArray::try_new(source_record_fields(), columns, None)?))
}

/// Formats a batch of one row as a JSON object. If JSON cannot represent a column, all values become strings.
pub fn as_json(row: &RecordBatch) -> Option<String> {
    let encode = |row: &RecordBatch| {
        let mut writer = WriterBuilder::new().with_explicit_nulls(true).build::<_, LineDelimited>(Vec::new());
        writer.write(row)?;
        writer.finish()?;
        Ok::<_, ArrowError>(String::from_utf8_lossy(&writer.into_inner()).trim_end().to_owned())
    };
    encode(row).or_else(|_| encode(&as_strings(row)?)).ok()
}

fn as_strings(row: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let mut fields = Vec::new();
    let mut columns: Vec<ArrayRef> = Vec::new();
    for (field, column) in row.schema_ref().fields().iter().zip(row.columns()) {
        let value =
            ArrayFormatter::try_new(column, &FormatOptions::new().with_null("NULL"))?.value(0).try_to_string()?;
        fields.push(Field::new(field.name(), DataType::Utf8, false));
        columns.push(Arc::new(StringArray::from(vec![value])));
    }
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
}
