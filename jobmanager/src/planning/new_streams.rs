//! Checks the streams that a job's sinks would create against the quota on partitions, before the job changes anything.
//!
//! The store enforces that quota. If it does not respond, the check passes, because a job can wait for the store.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;
use weir_connector_kinds::stream_store::{partitions, stream};
use weir_coordination::metadata::{NewStreams, PartitionForecast};
use weir_types::graph::{JobGraph, OperatorSpec};
use weir_types::{Code, Result};

use super::Planner;

const STORE_TIMEOUT: Duration = Duration::from_secs(2);

impl Planner {
    /// Returns the streams that a job would create.
    pub(crate) async fn new_streams(&self, graph: &JobGraph) -> NewStreams {
        let sinks = graph.operators.iter().filter_map(|operator| match &operator.spec {
            OperatorSpec::Sink(sink) if sink.connector.kind.descriptor().in_store => Some(&sink.connector),
            _ => None,
        });
        let written = sinks.filter_map(|table| Some((stream(table).ok()?, partitions(table).ok()?)));
        let missing = written.map(async |(stream, partitions)| {
            let error = timeout(STORE_TIMEOUT, self.store.describe_stream(&stream)).await.ok()?.err()?;
            (error.code == Code::NotFound).then_some((stream, partitions))
        });
        futures::future::join_all(missing).await.into_iter().flatten().collect()
    }

    /// Starts a forecast from the store's current usage.
    pub(crate) async fn partition_forecast(&self) -> PartitionForecast {
        let usage = timeout(STORE_TIMEOUT, self.store.quota_usage()).await;
        PartitionForecast::new(usage.ok().and_then(Result::ok).unwrap_or_default())
    }

    /// Returns the owner of the streams that the jobs of `owner` create.
    pub(crate) fn stream_owner<'a>(&self, owner: &'a str) -> Option<&'a str> {
        self.has_authentication.then_some(owner)
    }

    /// Checks that the streams of a job would meet the current quotas.
    ///
    /// # Errors
    /// `QUOTA_EXCEEDED`.
    pub(crate) async fn check_new_streams(&self, owner: &str, graph: &JobGraph) -> Result<()> {
        let streams = self.new_streams(graph).await;
        if streams.is_empty() {
            return Ok(());
        }
        let mut forecast = self.partition_forecast().await;
        self.node.read(|machine| forecast.create(&machine.0.quotas, self.stream_owner(owner), &streams))
    }

    /// Returns the streams that a job would create, as the response to a plan has them.
    pub(crate) async fn new_streams_view(&self, graph: &JobGraph) -> BTreeMap<String, u32> {
        let streams = self.new_streams(graph).await.into_iter();
        streams.map(|(stream, partitions)| (stream.to_string(), partitions)).collect()
    }
}
