//! Record formats, which decode bytes to rows and encode rows to bytes.
//!
//! A decoder appends the values of each record to [`Columns`]. The values of a malformed record are rolled back, so
//! that it leaves no partial row.

mod absent_columns;
pub(crate) mod avro;
mod binary;
mod cells;
mod change;
mod columns;
pub(crate) mod csv;
mod csv_lines;
mod decimal;
mod digits;
pub(crate) mod json;
pub(crate) mod json_lines;
mod json_schema;
pub(crate) mod layout;
mod members;
pub(crate) mod parquet;
mod protobuf;
mod raw;
mod registry;
mod row_filter;
pub(crate) mod rows;
mod scalars;
pub(crate) mod strict;
#[cfg(test)]
mod tests;
mod times;
pub(crate) mod written;

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::filter_record_batch;
use arrow_schema::{DataType, SchemaRef};
use async_trait::async_trait;
use tokio::runtime::Handle;
use weir_connector_kinds::formats::DECLARED_FIELDS;
use weir_dataflow::element::Batch;
use weir_dataflow::warnings::SourceWarnings;
use weir_formats::json_text;
pub(crate) use weir_formats::{DecodeError, RECORD_BYTES_MAX, csv_fields};
use weir_types::connector::{DEBEZIUM_JSON, DELETED_COLUMN};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use self::avro::AvroEncoder;
use self::avro::container::Container;
use self::columns::Column;
use self::csv::{CsvEncoder, CsvOptions};
use self::json_lines::JsonEncoder;
use self::members::Columns;
use self::protobuf::ProtobufEncoder;
use self::raw::RawEncoder;
use self::rows::Decoder;

/// Creates the decoder for a table's `format` and format options. A table with a key format calls this a second time,
/// passing the key format's options under the same names. Schema registry requests run on `io`.
///
/// # Errors
/// `UNSUPPORTED` if the format cannot represent a column; `INVALID_ARGUMENT` for invalid options.
pub(crate) fn decoder(spec: &ConnectorSpec, schema: SchemaRef, io: &Handle) -> Result<Decoder> {
    match name(spec) {
        "json" => json::decoder(spec, schema),
        "csv" => csv::decoder(spec, schema, &CsvOptions::new(spec)?),
        "raw" => raw::decoder(spec, schema),
        "avro" => avro::decoder(spec, schema),
        "avro-confluent" | "avro-registry" | "debezium-avro-confluent" => avro::registered::decoder(spec, schema, io),
        "json-registry" => json_schema::decoder(spec, schema, io),
        "proto-registry" => protobuf::registered::decoder(spec, schema, io),
        "protobuf" => protobuf::decoder(spec, schema, io),
        DEBEZIUM_JSON | "canal-json" | "maxwell-json" | "ogg-json" => change::json::decoder(spec, schema),
        other => Err(unknown(other)),
    }
}

/// Creates the decoder for a table's files. Unlike Avro records, Avro files embed their schema.
///
/// # Errors
/// See [`decoder`].
pub(crate) fn file_decoder(spec: &ConnectorSpec, schema: SchemaRef, io: &Handle) -> Result<Decoder> {
    if name(spec) == "avro" { avro::file_decoder(spec, schema) } else { decoder(spec, schema, io) }
}

/// Creates the encoder for a table's `format` and format options.
///
/// # Errors
/// See [`decoder`].
pub(crate) fn encoder(spec: &ConnectorSpec, schema: &SchemaRef, io: &Handle) -> Result<Box<dyn Encode>> {
    Ok(match name(spec) {
        "json" | DEBEZIUM_JSON | "canal-json" | "maxwell-json" | "ogg-json" => Box::new(JsonEncoder::of(spec, schema)?),
        "csv" => Box::new(CsvEncoder::new(schema, CsvOptions::new(spec)?)?),
        "raw" => Box::new(RawEncoder::new(spec, schema)?),
        "avro" => Box::new(AvroEncoder::new(spec, schema)?),
        "avro-confluent" | "avro-registry" | "debezium-avro-confluent" => {
            Box::new(avro::registered::encoder(spec, schema, io)?)
        }
        "json-registry" => Box::new(json_schema::encoder(spec, schema, io)?),
        "proto-registry" => Box::new(protobuf::registered::encoder(spec, schema, io)?),
        "protobuf" => Box::new(ProtobufEncoder::new(spec, schema)?),
        other => return Err(unknown(other)),
    })
}

/// Creates the encoder and the record framing for a table's files.
///
/// # Errors
/// See [`decoder`].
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
    let header = if name(spec) == "csv" { csv::CsvOptions::new(spec)?.header_line(schema)? } else { Vec::new() };
    Ok((encoder(spec, schema, io)?, if is_text(spec) { Framing::Lines { header } } else { Framing::Delimited }))
}

/// The layout of records in an output file.
pub(crate) enum Framing {
    /// One record per line, after a header that may be empty.
    Lines { header: Vec<u8> },
    /// Each record is prefixed with its length as a varint.
    Delimited,
    /// The blocks of an Avro container.
    Container(Container),
    /// The columnar row groups of a Parquet file.
    RowGroups(parquet::write::Files),
}

impl Framing {
    /// Returns the bytes that precede the first record of a file. The Parquet writer writes its own.
    pub(crate) fn header(&self) -> Vec<u8> {
        match self {
            Self::Lines { header } => header.clone(),
            Self::Container(container) => container.header(),
            Self::Delimited | Self::RowGroups(_) => Vec::new(),
        }
    }
}

/// Appends a record with its varint length prefix.
pub(crate) fn push_delimited(record: &[u8], out: &mut Vec<u8>) {
    protobuf::wire::push_varint(record.len() as u64, out);
    out.extend_from_slice(record);
}

/// Returns whether the table's format stores records as lines in a file.
pub(crate) fn is_text(spec: &ConnectorSpec) -> bool {
    matches!(name(spec), "csv" | "raw") || name(spec).ends_with("json")
}

/// Returns the name of the table's format, which defaults to `json`.
pub(crate) fn name(spec: &ConnectorSpec) -> &str {
    spec.text("format").unwrap_or("json")
}

/// Returns the names of all physical columns of a table, or none if the planner has not recorded them.
pub(crate) fn declared_columns(spec: &ConnectorSpec) -> Vec<String> {
    let fields = spec.text_setting(&DECLARED_FIELDS).and_then(|fields| serde_json::from_str(fields).ok());
    let fields: serde_json::Map<_, _> = fields.unwrap_or_default();
    fields
        .into_iter()
        .filter(|(name, nested)| *nested != false && name != DELETED_COLUMN)
        .map(|(name, _)| name)
        .collect()
}

fn unknown(format: &str) -> Error {
    Error::invalid(format!("unknown record format '{format}'"))
}

/// Returns an option common to the JSON-based formats, looking first under the table's format name and then under
/// `json`.
fn setting<'a>(spec: &'a ConnectorSpec, option: &str) -> Option<&'a str> {
    spec.text(&format!("{}.{option}", name(spec))).or_else(|| spec.text(&format!("json.{option}")))
}

/// Returns the key under which the table sets `ignore-parse-errors`.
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
    /// Waits until rows can be encoded, for example until the schema is registered. This method is cancellation-safe.
    async fn ready(&mut self) -> Result<()> {
        Ok(())
    }

    /// Sets where the encoder reports why [`Encode::ready`] has to wait.
    fn report_to(&self, _warnings: &SourceWarnings) {}

    /// Returns whether records name their schema in a registry.
    fn has_schema_ids(&self) -> bool {
        false
    }

    /// Returns the schema id that the sink must put into a header of each record. It is known after [`Encode::ready`].
    fn schema_header(&self) -> Option<Arc<[u8]>> {
        None
    }

    /// Appends one record per row.
    fn encode(&mut self, rows: &RecordBatch, out: &mut Records) -> Result<()>;
}

/// Encodes one record per row. A row that becomes a tombstone may have only its key, so it is not checked against a schema.
pub(crate) fn encode_values(
    encoder: &mut dyn Encode,
    rows: &RecordBatch,
    deletes: Option<&BooleanBuffer>,
) -> Result<Records> {
    let mut records = Records::default();
    let Some(deletes) = deletes.filter(|_| encoder.has_schema_ids()) else {
        return encoder.encode(rows, &mut records).map(|()| records);
    };
    let live = filter_record_batch(rows, &BooleanArray::new(!deletes, None))
        .map_err(|error| Error::internal("rows cannot be encoded").with_detail(error.to_string()))?;
    encoder.encode(&live, &mut records)?;
    let mut places = std::mem::take(&mut records.places).into_iter();
    records.places =
        deletes.iter().map(|is_deleted| if is_deleted { (0, 0) } else { places.next().unwrap_or_default() }).collect();
    Ok(records)
}

/// A buffer of consecutive encoded records.
#[derive(Debug, Default)]
pub(crate) struct Records {
    /// The bytes of all records. Text formats add a line feed after each record, outside its range, so that the buffer
    /// can be written to a file directly.
    pub(crate) bytes: Vec<u8>,
    /// The start and the end of each record in `bytes`.
    pub(crate) places: Vec<(usize, usize)>,
    /// The rows for a columnar file format, which uses these instead of `bytes`.
    pub(crate) batches: Vec<RecordBatch>,
}

impl Records {
    /// Returns the memory use in bytes.
    pub(crate) fn size(&self) -> usize {
        self.bytes.len() + self.batches.iter().map(|rows| Batch::inserts(rows.clone()).bytes()).sum::<usize>()
    }

    /// Iterates over the encoded records.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.places.iter().map(|(start, end)| &self.bytes[*start..*end])
    }

    /// Ends the record that began at `start`.
    fn end(&mut self, start: usize) {
        self.places.push((start, self.bytes.len()));
    }

    /// Ends the record that began at `start`, and appends a line feed.
    fn end_line(&mut self, start: usize) {
        self.places.push((start, self.bytes.len()));
        self.bytes.push(b'\n');
    }
}

/// Rejects columns whose types the format cannot represent.
///
/// # Errors
/// `UNSUPPORTED`, naming the column.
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

/// Returns whether `data_type` is a scalar type that has a plain text form.
fn is_scalar(data_type: &DataType) -> bool {
    use DataType::{Binary, Boolean, Date32, Decimal128, Time32, Time64, Timestamp, Utf8, Utf8View};
    data_type.is_signed_integer()
        || data_type.is_floating()
        || matches!(
            data_type,
            Binary | Boolean | Date32 | Decimal128(..) | Time32(_) | Time64(_) | Timestamp(..) | Utf8 | Utf8View
        )
}
