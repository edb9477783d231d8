//! The payloads of the formats `avro-confluent`, `avro-registry` and `debezium-avro-confluent`. A writer's schema is resolved
//! against the table's columns by name.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow_schema::SchemaRef;
use tokio::runtime::Handle;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::super::change::metadata::MetadataReader;
use super::super::change::{self, Interpreter};
use super::super::registry::frame::Frame;
use super::super::registry::{
    self, FramedEncoder, FramedReader, PayloadEncoder, PayloadReader, SchemaText, WriterSchemas,
};
use super::super::rows::{Decoder, Rows};
use super::super::{DecodeError, Encode, Records, ignore_option, written};
use super::changes::{EnvelopePlan, is_notice};
use super::input::Input;
use super::read::Plan;
use super::schema::{Id, Kind, Schema};
use super::write::{Put, push_bytes};
use super::{AvroEncoder, invalid_schema, read_one, refused, table};

const TRAILING_BYTES: &str = "a record has bytes after its last field, so its values may be wrong. Check that this is the registry \
    with which the records were written";

/// Creates a decoder for a table's records.
///
/// # Errors
/// `INVALID_ARGUMENT` for invalid options.
pub(in super::super) fn decoder(spec: &ConnectorSpec, schema: SchemaRef, io: &Handle) -> Result<Decoder> {
    let reader =
        registry::options(spec)?.text("schema").map(Schema::parse).transpose().map_err(|flaw| refused(&flaw))?;
    if !spec.has_change_format() {
        let records = FramedReader::new(spec, io, Payloads { reader, changes: None })?;
        return Decoder::new(spec, Some(&ignore_option(spec)), schema, records);
    }
    let changes = Some((Interpreter::new(spec, &schema)?, MetadataReader::new(spec, &schema)?));
    change::decoder(spec, schema, FramedReader::new(spec, io, Payloads { reader, changes })?)
}

/// Creates an encoder for a table's rows or change events.
///
/// # Errors
/// As [`FramedEncoder::new`].
pub(in super::super) fn encoder(spec: &ConnectorSpec, schema: &SchemaRef, io: &Handle) -> Result<FramedEncoder> {
    FramedEncoder::new(spec, io, AvroSchemas { spec: spec.clone(), columns: Arc::clone(schema) })
}

fn parse(texts: &[SchemaText]) -> Result<Schema, DecodeError> {
    Schema::parse_last(&texts.iter().map(|schema| schema.text.clone()).collect::<Vec<_>>())
}

/// Returns whether a schema describes a single value, because it is neither a record nor a union with one.
fn is_single_value(schema: &Schema) -> bool {
    let is_record = |id: &Id| matches!(schema.of(*id).kind, Kind::Record(_));
    match &schema.of(schema.root).kind {
        Kind::Union(branches) => !branches.iter().any(is_record),
        _ => !is_record(&schema.root),
    }
}

/// Returns whether a schema is `bytes`, whose values Confluent's serialisers write without their length.
fn is_raw_bytes(schema: &Schema) -> bool {
    matches!(schema.of(schema.root).kind, Kind::Bytes)
}

struct Payloads {
    /// The table's reader schema, which supplies defaults and aliases.
    reader: Option<Schema>,
    /// Present if the records are change events.
    changes: Option<(Interpreter, MetadataReader)>,
}

/// How the records of one schema are read into the columns.
enum ResolvedSchema {
    Records(Plan),
    /// Its payloads are bytes without a length. The vector is a scratch buffer for their standard encoding.
    RawBytes(Plan, Vec<u8>),
    Changes(Box<EnvelopePlan>),
    /// Its records are change events that change no rows.
    Notices,
}

impl PayloadReader for Payloads {
    type Schema = ResolvedSchema;

    fn resolve(&mut self, texts: &[SchemaText], rows: &mut Rows) -> Result<ResolvedSchema, DecodeError> {
        let schema = parse(texts).map_err(invalid_schema)?;
        let reader = self.reader.as_ref();
        if self.changes.is_none() && is_single_value(&schema) {
            rows.check_single_column()?;
        }
        let (warning, resolved) = match self.changes {
            Some(_) if is_notice(&schema) => (None, ResolvedSchema::Notices),
            Some(_) => {
                let plan = EnvelopePlan::new(schema, &rows.columns, reader)?;
                (plan.warning(), ResolvedSchema::Changes(Box::new(plan)))
            }
            None if is_raw_bytes(&schema) => {
                (None, ResolvedSchema::RawBytes(Plan::of_value(schema, &rows.columns, reader)?, Vec::new()))
            }
            None => {
                let resolve = if is_single_value(&schema) { Plan::of_value } else { Plan::new };
                let plan = resolve(schema, &rows.columns, reader)?;
                (plan.warning(), ResolvedSchema::Records(plan))
            }
        };
        if let Some(warning) = warning {
            rows.warn_once(warning);
        }
        Ok(resolved)
    }

    fn read(&mut self, schema: &mut ResolvedSchema, frame: &Frame<'_>, rows: &mut Rows) -> Result<(), DecodeError> {
        let mut input = Input::new(frame.payload);
        match (schema, &mut self.changes) {
            (ResolvedSchema::Records(plan), _) => read_one(plan, &mut input, rows)?,
            (ResolvedSchema::RawBytes(plan, encoded), _) => {
                encoded.clear();
                push_bytes(frame.payload, encoded);
                return read_one(plan, &mut Input::new(encoded), rows);
            }
            (ResolvedSchema::Changes(plan), Some((interpreter, metadata))) => {
                plan.read(&mut input, interpreter, metadata, rows)?;
            }
            (ResolvedSchema::Changes(_), None) => {
                return Err(DecodeError::of("the table does not read change events").of_table());
            }
            (ResolvedSchema::Notices, _) => return Ok(()),
        }
        // Confluent's own reader ignores trailing bytes, so only warn about them.
        if !input.rest.is_empty() {
            rows.warn_once(TRAILING_BYTES);
        }
        Ok(())
    }
}

struct AvroSchemas {
    spec: ConnectorSpec,
    columns: SchemaRef,
}

impl WriterSchemas for AvroSchemas {
    fn own(&self, _latest: Option<&[SchemaText]>) -> Result<Vec<SchemaText>> {
        let Self { spec, columns } = self;
        let text = match registry::options(spec)?.text("schema") {
            Some(own) => own.to_owned(),
            None if spec.has_change_format() => table::changes_of(spec, columns.fields())?,
            None => table::schema_of(spec, columns.fields())?,
        };
        Ok(vec![SchemaText::of(text)])
    }

    fn encoder(&self, texts: &[SchemaText]) -> Result<PayloadEncoder> {
        let changes = Arc::new(crate::changes::envelope_schema(&self.columns));
        let columns = if self.spec.has_change_format() { &changes } else { &self.columns };
        let schema = parse(texts).map_err(|flaw| refused(&flaw))?;
        let encoder: Box<dyn Encode> = match &columns.fields()[..] {
            [only] if is_single_value(&schema) => {
                let put = Put::new(&schema, schema.root, only.data_type());
                let put = put.map_err(|flaw| refused(&flaw.within(only.name())))?;
                Box::new(ValueEncoder { put, is_raw_bytes: is_raw_bytes(&schema) })
            }
            _ => Box::new(AvroEncoder::of_schema(schema, columns)?),
        };
        Ok(PayloadEncoder { encoder, indexes: Vec::new() })
    }
}

/// Writes the only column with a schema that describes a single value.
struct ValueEncoder {
    put: Put,
    is_raw_bytes: bool,
}

impl Encode for ValueEncoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Records) -> Result<()> {
        let ([field], [column]) = (&rows.schema_ref().fields()[..], rows.columns()) else {
            return Err(Error::internal("the rows do not have exactly one column"));
        };
        written::check(field.name(), column.as_ref())?;
        for row in 0..rows.num_rows() {
            let start = out.bytes.len();
            self.put.write(column.as_ref(), row, &mut out.bytes).map_err(|flaw| {
                Error::invalid("a row cannot be written as Avro").with_detail(flaw.within(field.name()).to_string())
            })?;
            // The length ends with the first byte whose highest bit is clear.
            if self.is_raw_bytes
                && let Some(last) = out.bytes[start..].iter().position(|byte| *byte < 0x80)
            {
                out.bytes.drain(start..=start + last);
            }
            out.end(start);
        }
        Ok(())
    }
}
