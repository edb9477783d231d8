//! The runtime of the Apache Kafka connector: a source that reads partitions, and a sink that can write in transactions
//! that are committed with snapshots.

mod debezium_events;
mod feed;
mod latest_records;
mod metadata;
mod partition_count;
mod rows;
mod schema_ids;
mod silence;
mod sink;
mod source;
#[cfg(test)]
mod tests;
mod transactions;
mod upsert_buffer;

use async_trait::async_trait;
use tokio::runtime::Handle;
use weir_connector_control::cloud_identity;
use weir_connector_kinds::kafka::{guarantee, properties};
use weir_dataflow::sink::{Sink, SinkContext};
use weir_dataflow::source::{Source, SourceContext};
use weir_kafka_client::{Client, Config};
use weir_net::outbound::{HostPolicy, Retry};
use weir_storage::CloudIdentity;
use weir_types::Result;
use weir_types::graph::{ConnectorSpec, SourceSpec};
use weir_types::output::EXACTLY_ONCE;

use crate::Runtime;
use crate::former_decoding::RecordDecoders;

/// Creates a client that connects only to the table's allowed hosts.
fn client(table: &ConnectorSpec) -> Result<Client> {
    let mut properties = properties(table);
    if guarantee(table) != EXACTLY_ONCE {
        // Rows reach a sink in batches, and further rows accumulate while a request is in flight.
        properties.entry("linger.ms".to_owned()).or_insert_with(|| "0".to_owned());
    }
    let config = Config::from_properties(&properties)?.with_hosts(HostPolicy::of(table)?);
    Ok(Client::new(cloud_identity::lend(CloudIdentity::of(table)?, config)))
}

/// Starts the retries of a request while the brokers are unavailable.
fn broker_retry() -> Retry {
    Retry::with_warning("Kafka is unavailable, retrying")
}

/// The runtime of both `kafka` and `upsert-kafka`, which differ only in their options.
pub(crate) struct Kafka;

#[async_trait(?Send)]
impl Runtime for Kafka {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(source::KafkaSource::new(context)?))
    }

    fn record_decoders(&self, spec: &SourceSpec, io: &Handle) -> Result<Option<RecordDecoders>> {
        Ok(Some(rows::Rows::new(spec, io)?.into_decoders()))
    }

    fn sink(&self, context: &SinkContext) -> Result<Box<dyn Sink>> {
        Ok(Box::new(sink::KafkaSink::new(context)?))
    }
}
