//! Streams of the stream store: a source that reads partitions, and a sink that appends as an idempotent producer.

mod changelog;
mod deletes;
mod lookup;
mod probe;
mod sink;
mod source;
#[cfg(test)]
pub(crate) mod tests;
mod transactions;
mod written_ends;

use arrow_schema::{Schema, SchemaRef};
use async_trait::async_trait;
use tokio::runtime::Handle;
use weir_dataflow::lookup::LookupContext;
use weir_dataflow::sink::{Sink, SinkContext};
use weir_dataflow::source::{Source, SourceContext};
use weir_types::graph::{ConnectorSpec, SourceSpec};
use weir_types::store::{Isolation, RecordFormat, StreamInfo};
use weir_types::stream::StreamName;
use weir_types::{Error, Result};

use self::sink::StreamSink;
use self::source::StreamSource;
use crate::Runtime;
use crate::format;
use crate::format::layout::Layout;
use crate::former_decoding::RecordDecoders;
use crate::lookup::Sender;

/// The runtime of the `stream-store` connector.
pub(crate) struct Streams;

#[async_trait(?Send)]
impl Runtime for Streams {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(StreamSource::new(context)?))
    }

    fn record_decoders(&self, spec: &SourceSpec, io: &Handle) -> Result<Option<RecordDecoders>> {
        // A stream of Arrow batches has no decoder, and no malformed records.
        let values = format::decoder(&spec.connector, Layout::new(&spec.scan_schema, &spec.metadata).physical, io);
        Ok(values.ok().map(|values| RecordDecoders { values, keys: None }))
    }

    fn sink(&self, context: &SinkContext) -> Result<Box<dyn Sink>> {
        Ok(Box::new(StreamSink::new(context)?))
    }

    async fn look_up(&self, context: &LookupContext, changes: &Sender) -> Result<()> {
        lookup::follow(context, changes).await
    }
}

/// Returns the format in which the store holds a table's records.
fn stored(spec: &ConnectorSpec) -> RecordFormat {
    if format::name(spec) == "arrow" { RecordFormat::Arrow } else { RecordFormat::Bytes }
}

fn isolation(spec: &ConnectorSpec) -> Result<Isolation> {
    spec.text("scan.isolation").map_or(Ok(Isolation::default()), str::parse)
}

/// Rejects a stream whose record format differs from the table's.
fn check_format(info: &StreamInfo, format: RecordFormat) -> Result<()> {
    if info.options.format == format {
        return Ok(());
    }
    let table_format = |format| if format == RecordFormat::Arrow { "arrow" } else { "json" };
    Err(Error::invalid(format!("stream {} holds {} records", info.name, info.options.format)).with_hint(format!(
        "Declare the table with 'format' = '{}', not '{}'.",
        table_format(info.options.format),
        table_format(format)
    )))
}

/// The schema of a stream of Arrow rows.
fn arrow_schema(info: &StreamInfo) -> Result<SchemaRef> {
    match &info.options.arrow_schema {
        Some(bytes) => weir_store_client::arrow_block::decode_schema(bytes),
        None => Err(Error::internal(format!("stream {} holds Arrow rows without a schema", info.name))),
    }
}

/// Returns the index of each column of `wanted` in the stream's schema. The types must be equal.
fn places(stream: &StreamName, schema: &Schema, wanted: &Schema) -> Result<Vec<usize>> {
    let place = |field: &arrow_schema::FieldRef| {
        let (index, found) = schema.column_with_name(field.name()).ok_or_else(|| {
            let names: Vec<&str> = schema.fields().iter().map(|field| field.name().as_str()).collect();
            Error::invalid(format!("stream {stream} has no column '{}'", field.name()))
                .with_detail(format!("Its columns are {}.", names.join(", ")))
        })?;
        if found.data_type() != field.data_type() {
            return Err(Error::invalid(format!("column '{}' of stream {stream} has a different type", field.name()))
                .with_detail(format!("It is {}; the table declares {}.", found.data_type(), field.data_type())));
        }
        Ok(index)
    };
    wanted.fields().iter().map(place).collect()
}
