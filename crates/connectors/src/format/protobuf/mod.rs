//! The `protobuf` format. Each row is one message, whose type the table's options define. Values are decoded directly
//! into Arrow columns and encoded directly from them, without an intermediate message object.

mod compatibility;
mod confluent;
#[cfg(test)]
mod conformance_tests;
mod derived;
#[cfg(test)]
mod evolution_tests;
mod merge;
mod read;
pub(super) mod registered;
#[cfg(test)]
mod registry_tests;
mod schema;
#[cfg(test)]
mod tests;
mod versions;
mod well_known;
pub(super) mod wire;
mod write;
mod writer_schemas;

use arrow::array::RecordBatch;
use arrow_schema::SchemaRef;
use async_trait::async_trait;
use prost_reflect::MessageDescriptor;
use tokio::runtime::Handle;
use weir_dataflow::element::RowOp;
use weir_formats::protobuf::editions;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use self::confluent::ListedSchemas;
use self::writer_schemas::WriterSchemas;
use super::registry::RegistryOptions;
use super::rows::{Decoder, Read, Rows, SchemaHeaders};
use super::{Columns, DecodeError, Encode, Records, ignore_option, written};

/// Creates a decoder for a table's rows.
///
/// # Errors
/// `INVALID_ARGUMENT` if the message is not defined, `UNSUPPORTED` if a column has no matching field.
pub(super) fn decoder(spec: &ConnectorSpec, schema: SchemaRef, io: &Handle) -> Result<Decoder> {
    let message = schema::message(spec)?;
    let defaults = spec.boolean("protobuf.read-default-values", false)?;
    let plan =
        read::Message::new(&message, &Columns::new(schema.fields()).all, read::Matching { defaults, versions: None });
    let plan = plan.map_err(|flaw| refused(&message, &flaw))?;
    let headers = match WriterSchemas::new(spec, &message, schema.fields(), io)? {
        Some(schemas) => HeaderCheck::Registry(Box::new(schemas)),
        None => HeaderCheck::Listed(ListedSchemas::new(spec, &message)?),
    };
    let reader = MessageReader { plan, headers };
    Decoder::new(spec, Some(&ignore_option(spec)), schema, Box::new(reader))
}

fn refused(message: &MessageDescriptor, flaw: &DecodeError) -> Error {
    Error::new(Code::Unsupported, format!("the table's columns do not match message {}", message.full_name()))
        .with_detail(flaw.to_string())
}

struct MessageReader {
    plan: read::Message,
    headers: HeaderCheck,
}

/// Decides whether a Confluent header names the table's message.
enum HeaderCheck {
    Registry(Box<WriterSchemas>),
    Listed(ListedSchemas),
}

#[async_trait(?Send)]
impl Read for MessageReader {
    fn is_binary(&self) -> bool {
        true
    }

    async fn prepare(&mut self, records: &[&[u8]], _headers: SchemaHeaders<'_>) -> Result<()> {
        match &mut self.headers {
            HeaderCheck::Registry(schemas) => schemas.prepare(records).await,
            HeaderCheck::Listed(_) => Ok(()),
        }
    }

    fn read(&mut self, record: &[u8], rows: &mut Rows) -> Result<(), DecodeError> {
        let at = rows.len();
        let (header, message) = confluent::split(record)?;
        match (&header, &mut self.headers) {
            (Some(header), HeaderCheck::Registry(schemas)) => schemas.check(header)?,
            (Some(header), HeaderCheck::Listed(schemas)) => schemas.check(header, &mut rows.warnings)?,
            (None, _) => {}
        }
        self.plan.read(message, &mut rows.columns.all, at, &mut rows.misfits)?;
        rows.end(RowOp::Insert)
    }
}

/// Encodes messages.
pub(super) struct ProtobufEncoder {
    message: write::Message,
    /// The string that replaces NULL in lists and maps of strings.
    null: String,
}

impl ProtobufEncoder {
    pub(super) fn new(spec: &ConnectorSpec, schema: &SchemaRef) -> Result<Self> {
        Self::of(spec, &schema::message(spec)?, schema)
    }

    fn of(spec: &ConnectorSpec, message: &MessageDescriptor, schema: &SchemaRef) -> Result<Self> {
        let null = schema::option(spec, "write-null-string-literal").unwrap_or_default().to_owned();
        let rules = write::Rules { has_presence_flags: RegistryOptions::of(spec).is_some() };
        let plan = write::Message::new(message, schema.fields(), rules);
        Ok(Self { message: plan.map_err(|flaw| refused(message, &flaw))?, null })
    }
}

impl Encode for ProtobufEncoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Records) -> Result<()> {
        for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
            written::check(field.name(), column.as_ref())?;
        }
        for row in 0..rows.num_rows() {
            let start = out.bytes.len();
            self.message.write(rows.columns(), row, &self.null, &mut out.bytes).map_err(|flaw| {
                Error::invalid("a row cannot be written as a Protobuf message").with_detail(flaw.to_string())
            })?;
            out.end(start);
        }
        Ok(())
    }
}
