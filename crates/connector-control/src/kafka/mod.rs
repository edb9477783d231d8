//! The JobManager side of the Kafka connector. It discovers partitions at startup and while a job runs, commits offsets
//! for monitoring tools, and commits or aborts the transactions of sinks.

mod bounds;
mod clients;
mod offsets;
mod output;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use weir_connector_kinds::kafka::discovery_interval;
use weir_coordination::metadata::{JobRecord, SnapshotEntry};
use weir_coordination::restore::Extent;
use weir_store_client::StoreClient;
use weir_types::graph::ConnectorSpec;
use weir_types::ids::OperatorUid;
use weir_types::output::{CommittedSink, Settlement};
use weir_types::snapshot::{SourcePositions, SplitPosition};
use weir_types::transaction::PreparedTransaction;
use weir_types::{Error, Result};

use self::clients::get as client;
use crate::{Control, DiscoveredSplits, JobSources, NewSource, Reads};

/// The `Control` implementation for Kafka tables.
pub(crate) struct Kafka;

#[async_trait]
impl Control for Kafka {
    async fn splits(&self, _store: &StoreClient, source: &NewSource<'_>) -> Result<DiscoveredSplits> {
        offsets::begin(&client(&source.spec.connector)?, source).await
    }

    fn discovery_interval(&self, table: &ConnectorSpec) -> Option<Duration> {
        discovery_interval(table).ok().flatten()
    }

    async fn look_again(&self, _store: &StoreClient, source: &Reads<'_>) -> Result<Vec<SplitPosition>> {
        offsets::new_ones(&client(source.table)?, source).await
    }

    async fn extents(
        &self,
        _store: &StoreClient,
        sources: &[Reads<'_>],
    ) -> Result<BTreeMap<OperatorUid, BTreeMap<String, Extent>>> {
        let mut extents = BTreeMap::new();
        for source in sources {
            extents.insert(source.source.uid.clone(), offsets::extents(&client(source.table)?, source).await?);
        }
        Ok(extents)
    }

    async fn lost(
        &self,
        _store: &StoreClient,
        sources: &[Reads<'_>],
        positions: &[SourcePositions],
    ) -> Result<Option<Error>> {
        offsets::lost(sources, positions).await
    }

    async fn keep(&self, _store: &StoreClient, sources: &JobSources<'_>, entry: &SnapshotEntry) -> Result<()> {
        for source in &sources.reads {
            offsets::commit(&client(source.table)?, source, &entry.sources).await?;
        }
        Ok(())
    }

    async fn finish(&self, sources: &JobSources<'_>) {
        offsets::commit_ends(sources).await;
    }

    async fn mark(&self, job: &JobRecord, sink: &CommittedSink) -> Result<()> {
        output::check(&client(&sink.table)?, job, sink).await
    }

    async fn resolve_output(
        &self,
        _store: &StoreClient,
        job: &JobRecord,
        sink: &CommittedSink,
        settlement: &Settlement,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        output::resolve_output(&client(&sink.table)?, job, sink, settlement, transactions).await
    }

    async fn commit_restored(
        &self,
        _store: &StoreClient,
        _job: &JobRecord,
        sink: &CommittedSink,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        output::commit_restored(&client(&sink.table)?, sink, transactions).await
    }

    async fn restore_warning(
        &self,
        _store: &StoreClient,
        sink: &CommittedSink,
        transactions: &[PreparedTransaction],
    ) -> Option<String> {
        output::restore_warning(&client(&sink.table).ok()?, sink, transactions).await
    }

    async fn server_addresses(&self, sink: &CommittedSink) -> Vec<String> {
        let Ok(client) = client(&sink.table) else { return Vec::new() };
        client.broker_addresses().await.unwrap_or_default()
    }

    async fn close(&self, job: &JobRecord, sink: &CommittedSink, _is_abandoned: bool) {
        output::close(job, sink).await;
    }
}
