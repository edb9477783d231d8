//! The `avro` format, which maps rows to Avro records using the schema that Flink derives from a table.
//!
//! The `arrow-avro` crate is not used. Its decoder requires a fingerprint before every record, does not name the column
//! in errors, and cannot roll back a partly read record, so one malformed record would end the batch. Like that crate,
//! this decoder writes values directly into Arrow columns.

mod changes;
mod input;
mod json;
mod read;
pub(super) mod registered;
#[cfg(test)]
mod registry_tests;
#[cfg(test)]
mod resolution_tests;
mod table;
#[cfg(test)]
mod tests;
mod write;

use arrow::array::{Array, RecordBatch, StructArray};
use arrow_schema::SchemaRef;
use weir_connector_kinds::formats::AVRO_STRICT;
use weir_dataflow::element::RowOp;
pub(crate) use weir_formats::avro::container;
use weir_formats::avro::schema;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use self::container::{Codec, Container};
use self::input::Input;
use self::read::Plan;
use self::schema::Schema;
use self::table::schema_of;
use self::write::Put;
use super::rows::{Decoder, Read, Rows};
use super::{DecodeError, Encode, Records, ignore_option, written};

fn refused(flaw: &DecodeError) -> Error {
    Error::new(Code::Unsupported, "the table cannot be written as Avro").with_detail(flaw.to_string())
}

/// Marks an unparsable writer schema as a table-level error. The records may be intact, so they must not be skipped as
/// malformed.
fn invalid_schema(flaw: DecodeError) -> DecodeError {
    flaw.of_table().with_hint("The writer's schema is not valid Avro. Correct it, and write the data again.")
}

/// Creates a decoder of individual records, with the schema derived from the table.
///
/// # Errors
/// `UNSUPPORTED` if Avro cannot represent a column.
pub(super) fn decoder(spec: &ConnectorSpec, schema: SchemaRef) -> Result<Decoder> {
    let theirs = Schema::parse(&schema_of(spec, schema.fields())?).map_err(|flaw| refused(&flaw))?;
    let is_json = spec.text("avro.encoding") == Some("json");
    let single = Single { schema: Some(theirs), plan: None, is_json, binary: Vec::new() };
    Decoder::new(spec, Some(&ignore_option(spec)), schema, Box::new(single))
}

/// The reader of records that have no embedded schema.
struct Single {
    /// The schema, until the first record builds `plan` from it.
    schema: Option<Schema>,
    plan: Option<Plan>,
    is_json: bool,
    binary: Vec<u8>,
}

impl Read for Single {
    fn is_binary(&self) -> bool {
        !self.is_json
    }

    fn read(&mut self, record: &[u8], rows: &mut Rows) -> Result<(), DecodeError> {
        // An empty record is a Kafka tombstone.
        if record.is_empty() {
            return Ok(());
        }
        if let Some(schema) = self.schema.take() {
            self.plan = Some(Plan::new(schema, &rows.columns, None).map_err(DecodeError::of_table)?);
        }
        let Some(plan) = &self.plan else { return Err(DecodeError::of("the table has no Avro schema").of_table()) };
        let record = if self.is_json {
            self.binary.clear();
            json::to_binary(plan.schema(), record, &mut self.binary)?;
            self.binary.as_slice()
        } else {
            record
        };
        let mut input = Input::new(record);
        read_one(plan, &mut input, rows)?;
        if input.rest.is_empty() {
            return Ok(());
        }
        Err(DecodeError::of("the record has trailing bytes after the last column").with_hint(
            "These records carry no schema, so the table must declare all their fields, in order, with matching \
             types, and NOT NULL where the schema does not allow null.",
        ))
    }
}

fn read_one(plan: &Plan, input: &mut Input<'_>, rows: &mut Rows) -> Result<(), DecodeError> {
    if plan.skip_null(input) {
        return Ok(());
    }
    let at = rows.len();
    plan.read(input, &mut rows.columns, at, &mut rows.misfits)?;
    rows.end(RowOp::Insert)
}

/// Creates a decoder of the schemas and blocks that [`container::Blocks`] reads from container files.
///
/// # Errors
/// `INVALID_ARGUMENT` for invalid options.
pub(super) fn file_decoder(spec: &ConnectorSpec, schema: SchemaRef) -> Result<Decoder> {
    let mut decoder = Decoder::new(spec, Some(&ignore_option(spec)), schema, Box::new(Blocks { plan: None }))?;
    if spec.boolean(AVRO_STRICT, false)? {
        decoder.make_strict(&serde_json::Value::Null);
    }
    Ok(decoder)
}

/// Reads the blocks of files.
struct Blocks {
    /// The plan for the current file's schema.
    plan: Option<Plan>,
}

impl Read for Blocks {
    fn is_binary(&self) -> bool {
        true
    }

    fn read(&mut self, part: &[u8], rows: &mut Rows) -> Result<(), DecodeError> {
        let Some((kind, part)) = part.split_first() else { return Ok(()) };
        if *kind == container::SCHEMA {
            self.plan = None;
            let schema = Schema::parse(&String::from_utf8_lossy(part)).map_err(invalid_schema)?;
            let plan = self.plan.insert(Plan::new(schema, &rows.columns, None).map_err(DecodeError::of_table)?);
            if let Some(warning) = plan.warning() {
                rows.warn_once(warning);
            }
            return Ok(());
        }
        let Some(plan) = &self.plan else { return Err(DecodeError::of("the file has no usable schema").of_table()) };
        let mut input = Input::new(part);
        let count = input.long()?;
        for number in 0..count {
            let at = rows.len();
            let record = input.rest;
            let Err(flaw) = read_one(plan, &mut input, rows) else { continue };
            // If the record is well-formed and only its values do not fit, the next record can be located. Otherwise
            // the rest of the block is lost.
            input.rest = record;
            let is_intact = input.value(plan.schema(), plan.schema().root).is_ok_and(|bytes| !bytes.is_empty());
            let bytes = if is_intact { &record[..record.len() - input.rest.len()] } else { record };
            let lost = if is_intact { 1 } else { usize::try_from(count - number).unwrap_or(usize::MAX) };
            if flaw.0.is_of_table || !(rows.divert(at, &flaw, bytes) || rows.lose(at, lost)) {
                return Err(flaw.at(1 + part.len() - record.len()));
            }
            if !is_intact {
                return Ok(());
            }
        }
        if input.rest.is_empty() {
            Ok(())
        } else {
            Err(DecodeError::of("the block has trailing bytes after its last record"))
        }
    }
}

/// Writes records of one schema.
pub(super) struct AvroEncoder {
    schema: Schema,
    put: Put,
    is_json: bool,
    /// A scratch buffer for the binary form of a record that is output as JSON.
    binary: Vec<u8>,
}

impl AvroEncoder {
    /// Creates an encoder of individual records, with the schema derived from the table.
    ///
    /// # Errors
    /// `UNSUPPORTED` if Avro cannot represent a column.
    pub(super) fn new(spec: &ConnectorSpec, schema: &SchemaRef) -> Result<Self> {
        let encoder = Self::of(&schema_of(spec, schema.fields())?, schema)?;
        Ok(Self { is_json: spec.text("avro.encoding") == Some("json"), ..encoder })
    }

    fn of(text: &str, schema: &SchemaRef) -> Result<Self> {
        Self::of_schema(Schema::parse(text).map_err(|flaw| refused(&flaw))?, schema)
    }

    fn of_schema(theirs: Schema, schema: &SchemaRef) -> Result<Self> {
        let put = Put::rows(&theirs, schema.fields()).map_err(|flaw| refused(&flaw))?;
        Ok(Self { schema: theirs, put, is_json: false, binary: Vec::new() })
    }
}

/// Creates the record encoder and the container framing for Avro files.
///
/// # Errors
/// `UNSUPPORTED` if Avro cannot represent a column or the codec is unknown.
pub(super) fn file_encoder(spec: &ConnectorSpec, schema: &SchemaRef) -> Result<(AvroEncoder, Container)> {
    let text = schema_of(spec, schema.fields())?;
    Ok((AvroEncoder::of(&text, schema)?, Container::new(text, Codec::of(spec)?)))
}

impl Encode for AvroEncoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Records) -> Result<()> {
        for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
            written::check(field.name(), column.as_ref())?;
        }
        let rows = StructArray::from(rows.clone());
        for row in 0..rows.len() {
            let start = out.bytes.len();
            let put = if self.is_json {
                self.binary.clear();
                let put = self.put.write(&rows, row, &mut self.binary);
                put.and_then(|()| {
                    json::show(
                        &self.schema,
                        self.schema.root,
                        json::Unions::Tagged,
                        &mut Input::new(&self.binary),
                        &mut out.bytes,
                    )
                })
            } else {
                self.put.write(&rows, row, &mut out.bytes)
            };
            put.map_err(|flaw| Error::invalid("a row cannot be written as Avro").with_detail(flaw.to_string()))?;
            out.end(start);
        }
        Ok(())
    }
}
