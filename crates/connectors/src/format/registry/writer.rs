//! Chooses the schema of a sink, and writes its id with each record.
//!
//! Invariant: payloads are encoded according to the very schema whose id they carry.

use std::sync::Arc;

use arrow::array::RecordBatch;
use async_trait::async_trait;
use tokio::runtime::Handle;
use tracing::info;
use weir_connector_control::schema_registry::RegisteredSchema;
use weir_dataflow::warnings::SourceWarnings;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::{Registry, SchemaId, SchemaText, SchemaType, Task, frame};
use crate::format::{Encode, Records};

/// The schemas with which one format can write a table.
pub(in crate::format) trait WriterSchemas: Send + Sync {
    /// Returns whether [`WriterSchemas::own`] depends on the latest schema of the subject.
    fn evolves_latest(&self) -> bool {
        false
    }

    /// Returns the schema in the table's options, or else one that is derived from its columns. The result is empty if
    /// the columns fit the `latest` schema.
    fn own(&self, latest: Option<&[SchemaText]>) -> Result<Vec<SchemaText>>;

    /// Creates an encoder that rejects the rows which do not conform to a schema.
    fn encoder(&self, texts: &[SchemaText]) -> Result<PayloadEncoder>;
}

/// The encoder for one schema.
pub(in crate::format) struct PayloadEncoder {
    pub(in crate::format) encoder: Box<dyn Encode>,
    /// The indexes of the message type. They are empty unless the schema is Protobuf.
    pub(in crate::format) indexes: Vec<i64>,
}

/// The encoder of a format with a registry.
pub(in crate::format) struct FramedEncoder {
    choice: Arc<SchemaChoice>,
    io: Handle,
    has_header_ids: bool,
    /// The running request. It is kept here so that cancelling [`Encode::ready`] loses nothing.
    asking: Option<Task<Result<ChosenSchema>>>,
    /// Present once the schema is known.
    encoder: Option<Box<dyn Encode>>,
    /// The encoded id of that schema.
    id: Arc<[u8]>,
    /// A scratch buffer for payloads.
    payloads: Records,
}

/// The inputs of the choice of a schema.
struct SchemaChoice {
    schemas: Box<dyn WriterSchemas>,
    registry: Registry,
    schema_type: SchemaType,
    subject: String,
    registers: bool,
    uses_latest_version: bool,
}

enum ChosenSchema {
    Own(RegisteredSchema),
    Latest(RegisteredSchema),
}

impl FramedEncoder {
    /// # Errors
    /// `INVALID_ARGUMENT` for invalid options; `UNSUPPORTED` if the table's own schema cannot represent a column.
    pub(in crate::format) fn new(
        spec: &ConnectorSpec,
        io: &Handle,
        schemas: impl WriterSchemas + 'static,
    ) -> Result<Self> {
        let options = super::options(spec)?;
        if !options.uses_latest_version() {
            schemas.encoder(&schemas.own(None)?)?;
        }
        let choice = SchemaChoice {
            schemas: Box::new(schemas),
            subject: options.sink_subject()?.to_owned(),
            registry: Registry::new(spec, options.format)?,
            schema_type: options.schema_type,
            registers: options.registers(),
            uses_latest_version: options.uses_latest_version(),
        };
        Ok(Self {
            choice: Arc::new(choice),
            io: io.clone(),
            has_header_ids: options.has_header_ids(),
            asking: None,
            encoder: None,
            id: Arc::default(),
            payloads: Records::default(),
        })
    }
}

impl SchemaChoice {
    /// Registers the table's own schema, or else looks it up, or else takes the latest one of the subject.
    async fn choose(self: Arc<Self>) -> Result<ChosenSchema> {
        let Self { schemas, registry, schema_type, subject, .. } = &*self;
        if !self.uses_latest_version {
            let latest =
                if schemas.evolves_latest() { registry.version(subject, None, *schema_type).await? } else { None };
            let own = schemas.own(latest.as_ref().map(|latest| latest.texts.as_slice()))?;
            if let Some(registered) = registry.register(subject, *schema_type, own, self.registers).await? {
                return Ok(ChosenSchema::Own(registered));
            }
        }
        let Some(latest) = registry.version(subject, None, *schema_type).await? else {
            let remedy = match (self.uses_latest_version, self.registers) {
                (true, _) => "remove 'use.latest.version'",
                (false, false) => "set 'auto.register.schemas' = 'true'",
                (false, true) => "use credentials with which the registry permits registration",
            };
            return Err(Error::not_found(format!("the schema registry has no schema under '{subject}'"))
                .with_hint(format!("Register a schema there, or {remedy}.")));
        };
        info!(id = latest.id, subject, "writing with the latest schema of the subject");
        Ok(ChosenSchema::Latest(latest))
    }

    fn unfit_latest(&self, id: u32, error: Error) -> Error {
        let reason = error.detail.as_ref().unwrap_or(&error.message);
        Error::new(
            error.code,
            format!("the table cannot be written with schema {id}, the latest of subject '{}'", self.subject),
        )
        .with_detail(reason)
        .with_hint("Give the table the columns of that schema, or register a version that fits the table.")
    }
}

#[async_trait(?Send)]
impl Encode for FramedEncoder {
    async fn ready(&mut self) -> Result<()> {
        if self.encoder.is_some() {
            return Ok(());
        }
        let choice = &self.choice;
        let chosen = self.asking.get_or_insert_with(|| Task::new(&self.io, Arc::clone(choice).choose())).done().await;
        self.asking = None;
        let (payloads, schema) = match chosen?? {
            ChosenSchema::Own(schema) => (choice.schemas.encoder(&schema.texts)?, schema),
            ChosenSchema::Latest(schema) => {
                (choice.schemas.encoder(&schema.texts).map_err(|error| choice.unfit_latest(schema.id, error))?, schema)
            }
        };
        let id = schema.guid.filter(|_| self.has_header_ids).map_or(SchemaId::Number(schema.id), SchemaId::Guid);
        self.id = frame::encode(id, &payloads.indexes).into();
        self.encoder = Some(payloads.encoder);
        Ok(())
    }

    fn report_to(&self, warnings: &SourceWarnings) {
        super::report_outages(&self.choice.registry, warnings);
    }

    fn schema_header(&self) -> Option<Arc<[u8]>> {
        self.has_header_ids.then(|| Arc::clone(&self.id))
    }

    fn has_schema_ids(&self) -> bool {
        true
    }

    fn encode(&mut self, rows: &RecordBatch, out: &mut Records) -> Result<()> {
        let Some(encoder) = &mut self.encoder else {
            return Err(Error::internal("rows arrived before their schema was registered"));
        };
        if self.has_header_ids {
            return encoder.encode(rows, out);
        }
        self.payloads.bytes.clear();
        self.payloads.places.clear();
        encoder.encode(rows, &mut self.payloads)?;
        out.bytes.reserve(self.payloads.bytes.len() + rows.num_rows() * self.id.len());
        for payload in self.payloads.iter() {
            let start = out.bytes.len();
            out.bytes.extend_from_slice(&self.id);
            out.bytes.extend_from_slice(payload);
            out.end(start);
        }
        Ok(())
    }
}
