//! The `avro-confluent` and `debezium-avro-confluent` formats, whose records start with a schema registry id.
//!
//! Each schema is fetched once, before the first record that uses it is decoded, and is resolved against the table's
//! columns. A sink registers its schema before it writes.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow_schema::SchemaRef;
use async_trait::async_trait;
use tokio::runtime::Handle;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::super::change::metadata::MetadataReader;
use super::super::change::{self, Interpreter};
use super::super::registry::{Registry, SchemaCache, SchemaText, SchemaType, Task, own_schema, subject};
use super::super::rows::{Decoder, Read, Rows};
use super::super::{Columns, DecodeError, Encode, Records, ignore_option, name};
use super::changes::{EnvelopePlan, is_notice};
use super::input::Input;
use super::read::Plan;
use super::schema::Schema;
use super::{AvroEncoder, invalid_schema, read_one, refused, table};

const TRAILING_BYTES: &str = "a record has bytes after its last field, so its values may be wrong. Check that this is the registry \
    with which the records were written";

/// Creates a decoder for a table's records.
///
/// # Errors
/// `INVALID_ARGUMENT` for invalid options.
pub(in super::super) fn decoder(
    spec: &ConnectorSpec,
    schema: SchemaRef,
    io: &Handle,
    has_changes: bool,
) -> Result<Decoder> {
    let reader = own_schema(spec).map(Schema::parse).transpose().map_err(|flaw| refused(&flaw))?;
    let schemas = SchemaCache::new(Registry::new(spec, name(spec))?, SchemaType::Avro, io);
    let mut registered = Registered { reader, changes: None, schemas };
    if !has_changes {
        return Decoder::new(spec, Some(&ignore_option(spec)), schema, Box::new(registered));
    }
    registered.changes = Some((Interpreter::new(spec, &schema)?, MetadataReader::new(spec, &schema)?));
    change::decoder(spec, schema, Box::new(registered))
}

struct Registered {
    /// The table's reader schema, which supplies defaults and aliases.
    reader: Option<Schema>,
    /// Present if the records are change events.
    changes: Option<(Interpreter, MetadataReader)>,
    schemas: SchemaCache<ResolvedSchema>,
}

/// How the records of one schema are read into the columns.
enum ResolvedSchema {
    Records(Plan),
    Changes(Box<EnvelopePlan>),
    /// Its records are change events that change no rows.
    Notices,
    /// Its records cannot be read into these columns.
    Unfit(DecodeError),
}

impl ResolvedSchema {
    /// Resolves a schema against the columns. A schema that does not parse or fit is a table-level error, so its
    /// records are never skipped.
    fn new(id: u32, texts: &[SchemaText], columns: &Columns, reader: Option<&Schema>, has_changes: bool) -> Self {
        let texts: Vec<String> = texts.iter().map(|schema| schema.text.clone()).collect();
        let plan = Schema::parse_last(&texts).map_err(invalid_schema).and_then(|schema| match has_changes {
            true if is_notice(&schema) => Ok(Self::Notices),
            true => EnvelopePlan::new(schema, columns, reader).map(|plan| Self::Changes(Box::new(plan))),
            false => Plan::new(schema, columns, reader).map(Self::Records),
        });
        plan.unwrap_or_else(|mut flaw| {
            flaw.0.reason.push_str(&format!(" (schema {id} of the registry)"));
            Self::Unfit(flaw.of_table())
        })
    }

    fn warning(&self) -> Option<&'static str> {
        match self {
            Self::Records(plan) => plan.warning(),
            Self::Changes(plan) => plan.warning(),
            Self::Notices | Self::Unfit(_) => None,
        }
    }
}

/// Splits a record into its schema id and payload. Ids are non-negative signed 32-bit integers.
fn divided(record: &[u8]) -> Option<(u32, &[u8])> {
    let (0, rest) = record.split_first()? else { return None };
    let (id, rest) = rest.split_first_chunk()?;
    Some((i32::from_be_bytes(*id).try_into().ok()?, rest))
}

#[async_trait(?Send)]
impl Read for Registered {
    fn is_binary(&self) -> bool {
        true
    }

    async fn prepare(&mut self, records: &[&[u8]]) -> Result<()> {
        self.schemas.prepare(records.iter().filter_map(|record| divided(record)).map(|(id, _)| id)).await
    }

    fn read(&mut self, record: &[u8], rows: &mut Rows) -> Result<(), DecodeError> {
        // An empty record is a Kafka tombstone.
        if record.is_empty() {
            return Ok(());
        }
        let (id, rest) = divided(record).ok_or_else(|| {
            DecodeError::of("the record does not begin with a schema id").with_hint(
                "Read records without one with 'format' = 'avro'; the table must declare exactly their \
                     fields.",
            )
        })?;
        let mut input = Input::new(rest);
        let schema = self.schemas.resolve(id, |texts| {
            let resolved = ResolvedSchema::new(id, texts, &rows.columns, self.reader.as_ref(), self.changes.is_some());
            if let Some(warning) = resolved.warning() {
                rows.warn_once(warning);
            }
            resolved
        })?;
        let read = match (&*schema, &mut self.changes) {
            (ResolvedSchema::Records(plan), _) => read_one(plan, &mut input, rows),
            (ResolvedSchema::Changes(plan), Some((interpreter, metadata))) => {
                plan.read(&mut input, interpreter, metadata, rows)
            }
            (ResolvedSchema::Changes(_), None) => {
                Err(DecodeError::of("the table does not read change events").of_table())
            }
            (ResolvedSchema::Notices, _) => return Ok(()),
            (ResolvedSchema::Unfit(flaw), _) => Err(flaw.clone()),
        };
        // Confluent's own reader ignores trailing bytes, so only warn about them.
        if read.is_ok() && !input.rest.is_empty() {
            rows.warn_once(TRAILING_BYTES);
        }
        read
    }
}

/// An encoder that prefixes each record with its schema id.
pub(in super::super) struct RegisteredEncoder {
    encoder: AvroEncoder,
    registry: Registry,
    io: Handle,
    subject: String,
    adds: bool,
    schema: Arc<str>,
    is_registered: bool,
    asking: Option<Task<Result<u32>>>,
}

impl RegisteredEncoder {
    /// Creates an encoder for the schema in the table's options, or else for one derived from its columns.
    ///
    /// # Errors
    /// `UNSUPPORTED` if Avro or the schema cannot represent a column; `INVALID_ARGUMENT` for invalid options.
    pub(in super::super) fn new(
        spec: &ConnectorSpec,
        schema: &SchemaRef,
        io: &Handle,
        has_changes: bool,
    ) -> Result<Self> {
        let text = match own_schema(spec) {
            Some(own) => own.to_owned(),
            None if has_changes => table::changes_of(spec, schema.fields())?,
            None => table::schema_of(spec, schema.fields())?,
        };
        let changes = Arc::new(crate::changes::envelope_schema(schema));
        let encoder = AvroEncoder::of(&text, if has_changes { &changes } else { schema })?;
        let (subject, adds) = subject(spec)?;
        let registry = Registry::new(spec, name(spec))?;
        let io = io.clone();
        let schema = text.into();
        Ok(Self { encoder, registry, io, subject, adds, schema, is_registered: false, asking: None })
    }
}

#[async_trait(?Send)]
impl Encode for RegisteredEncoder {
    async fn ready(&mut self) -> Result<()> {
        if self.is_registered {
            return Ok(());
        }
        let asking = self.asking.get_or_insert_with(|| {
            let registry = self.registry.clone();
            let subject = self.subject.clone();
            let schema = Arc::clone(&self.schema);
            let adds = self.adds;
            Task::new(&self.io, async move { registry.register(&subject, &schema, adds).await })
        });
        let id = asking.done().await;
        self.asking = None;
        self.encoder.begin_with([&[0], id??.to_be_bytes().as_slice()].concat());
        self.is_registered = true;
        Ok(())
    }

    fn encode(&mut self, rows: &RecordBatch, out: &mut Records) -> Result<()> {
        if !self.is_registered {
            return Err(Error::internal("rows arrived before their schema was registered"));
        }
        self.encoder.encode(rows, out)
    }
}
