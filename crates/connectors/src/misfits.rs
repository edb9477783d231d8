//! Separates the database rows that have a value which does not fit its declared type.
//!
//! A batch is decoded as a whole. Only if that fails, and the table has an error mode, are its halves decoded in turn.

use std::ops::Range;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use serde_json::Value;
use weir_dataflow::dead_letters::{self, DeadLetter};
use weir_types::connector::DELETED_COLUMN;
use weir_types::dead_letters::ErrorMode;
use weir_types::graph::SourceSpec;
use weir_types::{Code, Error, Result};

/// The `source_position` of the rows of a CDC table's copy.
pub(crate) const INITIAL_SNAPSHOT: &str = "the initial snapshot";

/// The values of a row in the database's text form, in the order of the scanned columns. `None` is NULL.
pub(crate) type TextValues = Vec<Option<Vec<u8>>>;

/// The result of decoding the rows of a database.
#[derive(Debug)]
pub(crate) struct DecodedRows {
    /// The rows that fit, in the table's `scan_schema`.
    pub(crate) rows: RecordBatch,
    /// The indexes of the other rows, in ascending order.
    pub(crate) misfits: Vec<usize>,
    /// One dead letter for each of these.
    pub(crate) letters: Vec<DeadLetter>,
}

impl From<RecordBatch> for DecodedRows {
    fn from(rows: RecordBatch) -> Self {
        Self { rows, misfits: Vec::new(), letters: Vec::new() }
    }
}

/// Decodes `count` rows that were read at `position`.
///
/// # Errors
/// The error of `decode_range`, unless it concerns a value and the table has an error mode.
pub(crate) fn decode(
    spec: &SourceSpec,
    count: usize,
    position: &str,
    decode_range: impl Fn(Range<usize>) -> Result<RecordBatch>,
    values_of: impl Fn(usize) -> TextValues,
) -> Result<DecodedRows> {
    let mut batches = Vec::new();
    let mut misfits = Vec::new();
    let mut letters = Vec::new();
    let mut pending = Vec::from_iter(std::iter::once(0..count));
    while let Some(range) = pending.pop() {
        match decode_range(range.clone()) {
            Ok(rows) if range.len() == count => return Ok(rows.into()),
            Ok(rows) => batches.push(rows),
            Err(error) if error.code != Code::MalformedRecord || range.is_empty() => return Err(error),
            Err(error) if spec.connector.error_mode() == ErrorMode::Fail => return Err(with_suggestion(error)),
            Err(error) if range.len() == 1 => {
                let row = as_json(spec, values_of(range.start));
                misfits.push(range.start);
                letters.push(DeadLetter::of_record(error, row.as_bytes(), position.to_owned()));
            }
            Err(_) => {
                let middle = range.start.midpoint(range.end);
                pending.extend([middle..range.end, range.start..middle]);
            }
        }
    }
    let rows = concat_batches(&spec.scan_schema, &batches)
        .map_err(|error| Error::internal("could not join the rows of a table").with_detail(error.to_string()))?;
    Ok(DecodedRows { rows, misfits, letters })
}

fn with_suggestion(error: Error) -> Error {
    let sentences: Vec<String> = error.hint.iter().cloned().chain([dead_letters::suggestion()]).collect();
    error.with_hint(sentences.join(" "))
}

/// Formats a row as a JSON object of strings.
fn as_json(spec: &SourceSpec, values: TextValues) -> String {
    let fields = spec.scan_schema.fields().iter().enumerate();
    let stored = fields.filter(|(index, field)| !spec.metadata.contains_key(index) && field.name() != DELETED_COLUMN);
    let members = stored.zip(values).map(|((_, field), value)| {
        let value = value.map_or(Value::Null, |text| String::from_utf8_lossy(&text).into());
        format!("{}:{value}", Value::from(field.name().as_str()))
    });
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}
