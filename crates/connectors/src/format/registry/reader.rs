//! Reads records that name their schema. Each schema is fetched once, before the first record that uses it is decoded.
//!
//! Invariant: a schema that does not parse or does not fit the columns is an error of the table, so its records are never skipped.

use async_trait::async_trait;
use tokio::runtime::Handle;
use weir_dataflow::warnings::SourceWarnings;
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

use super::frame::Frame;
use super::{Registry, SchemaCache, SchemaId, SchemaText, SchemaType};
use crate::format::DecodeError;
use crate::format::rows::{Read, Rows, SchemaHeaders};

/// Decodes the payloads of one format.
#[async_trait(?Send)]
pub(in crate::format) trait PayloadReader: Send {
    /// The form in which the format uses a writer's schema.
    type Schema: Send;

    /// Fetches what [`PayloadReader::resolve`] needs besides the writer's schema. Cancel-safe.
    async fn prepare(&mut self) -> Result<()> {
        Ok(())
    }

    /// Resolves a writer's schema against the columns.
    fn resolve(&mut self, texts: &[SchemaText], rows: &mut Rows) -> Result<Self::Schema, DecodeError>;

    /// Appends the rows of a record.
    fn read(&mut self, schema: &mut Self::Schema, frame: &Frame<'_>, rows: &mut Rows) -> Result<(), DecodeError>;
}

/// The reader of a format with a registry.
pub(in crate::format) struct FramedReader<P: PayloadReader> {
    schema_type: SchemaType,
    schemas: SchemaCache<Result<P::Schema, DecodeError>>,
    payloads: P,
}

impl<P: PayloadReader> FramedReader<P> {
    /// # Errors
    /// `INVALID_ARGUMENT` for invalid options.
    pub(in crate::format) fn new(spec: &ConnectorSpec, io: &Handle, payloads: P) -> Result<Box<Self>> {
        let options = super::options(spec)?;
        let schemas = SchemaCache::new(Registry::new(spec, options.format)?, options.schema_type, io);
        Ok(Box::new(Self { schema_type: options.schema_type, schemas, payloads }))
    }
}

#[async_trait(?Send)]
impl<P: PayloadReader> Read for FramedReader<P> {
    fn is_binary(&self) -> bool {
        self.schema_type != SchemaType::Json
    }

    fn has_schema_ids(&self) -> bool {
        true
    }

    fn report_to(&self, warnings: &SourceWarnings) {
        self.schemas.report_to(warnings);
    }

    async fn prepare(&mut self, records: &[&[u8]], headers: SchemaHeaders<'_>) -> Result<()> {
        let schema_type = self.schema_type;
        let frames = records
            .iter()
            .enumerate()
            .filter_map(|(index, record)| Frame::of(schema_type, headers.of(index), record).ok());
        self.schemas.prepare(frames.map(|frame| frame.id)).await?;
        self.payloads.prepare().await
    }

    fn read(&mut self, record: &[u8], rows: &mut Rows) -> Result<(), DecodeError> {
        self.read_with_header(None, record, rows)
    }

    fn read_with_header(&mut self, header: Option<&[u8]>, record: &[u8], rows: &mut Rows) -> Result<(), DecodeError> {
        // An empty record is a tombstone. With a header, it is a payload whose fields all have their defaults.
        if record.is_empty() && header.is_none() {
            return Ok(());
        }
        let frame = Frame::of(self.schema_type, header, record)?;
        let resolve = |texts: &[SchemaText]| self.payloads.resolve(texts, rows).map_err(|flaw| unfit(flaw, frame.id));
        match self.schemas.resolve(frame.id, resolve)? {
            Ok(schema) => self.payloads.read(schema, &frame, rows),
            Err(flaw) => Err(flaw.clone()),
        }
    }
}

/// Makes an error about a writer's schema an error of the table.
pub(in crate::format) fn unfit(mut flaw: DecodeError, id: SchemaId) -> DecodeError {
    flaw.0.reason.push_str(&format!(" (schema {id} of the registry)"));
    flaw.of_table()
}
