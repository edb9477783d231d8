//! Formats: bytes to rows and back.
//!
//! A format appends what a record says to [`Columns`]; what is no record is taken back from there, so that it leaves nothing.

pub(crate) mod avro;
mod binary;
mod cells;
mod change;
mod columns;
pub(crate) mod csv;
pub(crate) mod csv_fields;
mod csv_lines;
mod decimal;
pub(crate) mod json;
pub(crate) mod json_lines;
mod json_text;
pub(crate) mod layout;
mod members;
pub(crate) mod parquet;
mod protobuf;
mod raw;
mod registry;
pub(crate) mod rows;
mod scalars;
#[cfg(test)]
mod tests;
mod times;
pub(crate) mod written;

use arrow::array::RecordBatch;
use arrow_schema::{DataType, SchemaRef};
use async_trait::async_trait;
use tokio::runtime::Handle;
use weir_dataflow::element::Batch;
use weir_types::connector::DEBEZIUM_JSON;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use self::avro::AvroEncoder;
use self::avro::container::Container;
use self::avro::registered::RegisteredEncoder;
use self::columns::Column;
use self::csv::{CsvEncoder, CsvOptions};
use self::json_lines::JsonEncoder;
use self::members::Columns;
use self::protobuf::ProtobufEncoder;
use self::raw::RawEncoder;
use self::rows::Decoder;

/// Records that are longer are malformed: a lost quote must not swallow a whole file into memory.
pub(crate) const RECORD_BYTES_MAX: usize = 16 << 20;

/// Decodes the records of a table, as its option `format` and those of the format say. Tables whose keys have a format too ask once more, with
/// the options of that under the same names. `io` is where a schema registry is asked.
///
/// # Errors
/// `UNSUPPORTED` for a column that the format has no values for, `INVALID_ARGUMENT` for wrong options.
pub(crate) fn decoder(spec: &ConnectorSpec, schema: SchemaRef, io: &Handle) -> Result<Decoder> {
    match name(spec) {
        "json" => json::decoder(spec, schema),
        "csv" => csv::decoder(spec, schema, &CsvOptions::new(spec)?),
        "raw" => raw::decoder(spec, schema),
        "avro" => avro::decoder(spec, schema),
        "avro-confluent" => avro::registered::decoder(spec, schema, io, false),
        "debezium-avro-confluent" => avro::registered::decoder(spec, schema, io, true),
        "protobuf" => protobuf::decoder(spec, schema, io),
        DEBEZIUM_JSON | "canal-json" | "maxwell-json" | "ogg-json" => change::json::decoder(spec, schema),
        other => Err(unknown(other)),
    }
}

/// Decodes what is read of a table's files. Those of Avro say themselves how they are written.
///
/// # Errors
/// Those of [`decoder`].
pub(crate) fn file_decoder(spec: &ConnectorSpec, schema: SchemaRef, io: &Handle) -> Result<Decoder> {
    if name(spec) == "avro" { avro::file_decoder(spec, schema) } else { decoder(spec, schema, io) }
}

/// Encodes the rows of a table, in the same way.
///
/// # Errors
/// Those of [`decoder`].
pub(crate) fn encoder(spec: &ConnectorSpec, schema: &SchemaRef, io: &Handle) -> Result<Box<dyn Encode>> {
    Ok(match name(spec) {
        "json" | DEBEZIUM_JSON | "canal-json" | "maxwell-json" | "ogg-json" => Box::new(JsonEncoder::of(spec, schema)?),
        "csv" => Box::new(CsvEncoder::new(schema, CsvOptions::new(spec)?)?),
        "raw" => Box::new(RawEncoder::new(spec, schema)?),
        "avro" => Box::new(AvroEncoder::new(spec, schema)?),
        "avro-confluent" => Box::new(RegisteredEncoder::new(spec, schema, io, false)?),
        "debezium-avro-confluent" => Box::new(RegisteredEncoder::new(spec, schema, io, true)?),
        "protobuf" => Box::new(ProtobufEncoder::new(spec, schema)?),
        other => return Err(unknown(other)),
    })
}

/// Encodes rows for files; how records lie in them comes with it.
///
/// # Errors
/// Those of [`decoder`].
pub(crate) fn file_encoder(
    spec: &ConnectorSpec,
    schema: &SchemaRef,
    io: &Handle,
) -> Result<(Box<dyn Encode>, Framing)> {
    if name(spec) == "avro" {
        let (encoder, container) = avro::file_encoder(spec, schema)?;
        return Ok((Box::new(encoder), Framing::Container(container)));
    }
    if name(spec) == "parquet" {
        let files = parquet::write::Files::new(spec, schema)?;
        return Ok((Box::new(files.clone()), Framing::RowGroups(files)));
    }
    Ok((encoder(spec, schema, io)?, if is_text(spec) { Framing::Lines } else { Framing::Delimited }))
}

/// How records lie in a file that is written.
pub(crate) enum Framing {
    /// A line each.
    Lines,
    /// Each behind its length, as a varint.
    Delimited,
    /// In blocks.
    Container(Container),
    /// Column by column.
    RowGroups(parquet::write::Files),
}

/// Appends a record behind its length, as it lies in a file.
pub(crate) fn push_delimited(record: &[u8], out: &mut Vec<u8>) {
    protobuf::wire::push_varint(record.len() as u64, out);
    out.extend_from_slice(record);
}

/// Whether records are lines in a file.
pub(crate) fn is_text(spec: &ConnectorSpec) -> bool {
    matches!(name(spec), "csv" | "raw") || name(spec).ends_with("json")
}

/// The format of a table's records.
pub(crate) fn name(spec: &ConnectorSpec) -> &str {
    spec.text("format").unwrap_or("json")
}

fn unknown(format: &str) -> Error {
    Error::invalid(format!("unknown record format '{format}'"))
}

/// The value of an option that all kinds of JSON have: under the name of the table's format, or else under that of `json`.
fn setting<'a>(spec: &'a ConnectorSpec, option: &str) -> Option<&'a str> {
    spec.text(&format!("{}.{option}", name(spec))).or_else(|| spec.text(&format!("json.{option}")))
}

/// The option that skips malformed records, under the name that the table has it by.
fn ignore_option(spec: &ConnectorSpec) -> String {
    let own = format!("{}.ignore-parse-errors", name(spec));
    if spec.text(&own).is_none() && spec.text(json::IGNORE_ERRORS).is_some() {
        json::IGNORE_ERRORS.to_owned()
    } else {
        own
    }
}

/// Encodes rows of one format, a record per row.
#[async_trait(?Send)]
pub(crate) trait Encode {
    /// Waits until rows can be written: a registry may have to learn their schema first. Nothing is lost if this is given up.
    async fn ready(&mut self) -> Result<()> {
        Ok(())
    }

    /// Appends one record per row.
    fn encode(&mut self, rows: &RecordBatch, out: &mut Records) -> Result<()>;
}

/// Records that were written, one behind the other.
#[derive(Debug, Default)]
pub(crate) struct Records {
    /// All of them. What is written as text has a line feed behind each record, which does not belong to it, so that these are the lines of a file.
    pub(crate) bytes: Vec<u8>,
    places: Vec<(usize, usize)>,
    /// In their place, rows that a file keeps column by column.
    pub(crate) batches: Vec<RecordBatch>,
}

impl Records {
    /// The memory that they take.
    pub(crate) fn size(&self) -> usize {
        self.bytes.len() + self.batches.iter().map(|rows| Batch::inserts(rows.clone()).bytes()).sum::<usize>()
    }

    /// Each of them.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.places.iter().map(|(start, end)| &self.bytes[*start..*end])
    }

    /// Ends the record that was begun at `start`.
    fn end(&mut self, start: usize) {
        self.places.push((start, self.bytes.len()));
    }

    /// Ends the record that was begun at `start`, and its line.
    fn end_line(&mut self, start: usize) {
        self.places.push((start, self.bytes.len()));
        self.bytes.push(b'\n');
    }
}

/// What is wrong with a record. It is boxed, so that the result of reading a value fits into registers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DecodeError(Box<Findings>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Findings {
    /// The column that it is about, with those around it.
    column: String,
    reason: String,
    /// What to do about it, if that is known.
    hint: Option<String>,
    /// Where in the record it is, if that is long.
    from: usize,
    /// The record is well formed, but the table cannot read it correctly. `ignore-parse-errors` does not skip such a record.
    is_of_table: bool,
}

impl DecodeError {
    #[cold]
    fn of(reason: impl Into<String>) -> Self {
        Self(Box::new(Findings { reason: reason.into(), ..Findings::default() }))
    }

    /// The same, in this column.
    fn within(mut self, column: &str) -> Self {
        let inner = &self.0.column;
        self.0.column = if inner.is_empty() { column.to_owned() } else { format!("{column}.{inner}") };
        self
    }

    /// The same, of this column if it does not say so yet.
    fn of_column(self, column: &Column) -> Self {
        if self.0.column.is_empty() { self.within(column.name()) } else { self }
    }

    /// Marks the flaw as one that `ignore-parse-errors` does not cover.
    fn of_table(mut self) -> Self {
        self.0.is_of_table = true;
        self
    }

    /// The same, at this byte.
    fn at(mut self, from: usize) -> Self {
        self.0.from = from;
        self
    }

    fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.0.hint = Some(hint.into());
        self
    }
}

impl std::fmt::Display for DecodeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if !self.0.column.is_empty() {
            write!(f, "column {}: ", self.0.column)?;
        }
        f.write_str(&self.0.reason)
    }
}

/// Refuses columns of types that a format has no text for.
///
/// # Errors
/// `UNSUPPORTED` naming the column.
fn check_types(format: &str, schema: &SchemaRef, has: impl Fn(&DataType) -> bool) -> Result<()> {
    let refused = |field: &&arrow_schema::Field| !has(field.data_type());
    match schema.flattened_fields().into_iter().find(refused) {
        None => Ok(()),
        Some(field) => Err(Error::new(
            Code::Unsupported,
            format!(
                "format '{format}' does not support type {} (column '{}')",
                weir_functions::types::name(field.data_type()),
                field.name()
            ),
        )),
    }
}

/// Types whose values are plain text in any format.
fn is_scalar(data_type: &DataType) -> bool {
    use DataType::{Binary, Boolean, Date32, Decimal128, Time32, Time64, Timestamp, Utf8, Utf8View};
    data_type.is_signed_integer()
        || data_type.is_floating()
        || matches!(
            data_type,
            Binary | Boolean | Date32 | Decimal128(..) | Time32(_) | Time64(_) | Timestamp(..) | Utf8 | Utf8View
        )
}
