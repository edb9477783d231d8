//! Topics of Apache Kafka: a source that reads partitions, and a sink that writes records, in transactions that snapshots decide about.

mod feed;
mod metadata;
mod newest;
mod rows;
mod silence;
mod sink;
mod source;
#[cfg(test)]
mod tests;
mod transactions;

use async_trait::async_trait;
use tracing::warn;
use weir_dataflow::sink::{Sink, SinkContext};
use weir_dataflow::source::{Source, SourceContext};
use weir_types::backoff::Backoff;
use weir_types::{Error, Result};

use crate::Runtime;

/// No broker answers: one is asked again.
async fn pause(backoff: &mut Backoff, error: &Error) {
    let pause = backoff.failed();
    if backoff.is_news() {
        warn!(%error, "Kafka is unavailable, retrying");
    }
    tokio::time::sleep(pause).await;
}

/// Both connectors: options tell them apart.
pub(crate) struct Kafka;

#[async_trait(?Send)]
impl Runtime for Kafka {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(source::KafkaSource::new(context)?))
    }

    fn sink(&self, context: &SinkContext) -> Result<Box<dyn Sink>> {
        Ok(Box::new(sink::KafkaSink::new(context)?))
    }
}
