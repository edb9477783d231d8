//! The JobManager side of the Kafka connector. It discovers partitions at startup and while a job runs, commits offsets
//! for monitoring tools, and commits or aborts the transactions of sinks.

mod bounds;
mod clients;
mod expiry;
mod identity;
mod offsets;
mod output;
mod sample;
pub(crate) mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use weir_connector_kinds::kafka::discovery_interval;
use weir_connector_kinds::kafka::positions::parse_split;
use weir_coordination::metadata::{JobRecord, SnapshotEntry};
use weir_coordination::restore::Extent;
use weir_coordination::update::Compaction;
use weir_types::graph::ConnectorSpec;
use weir_types::ids::OperatorUid;
use weir_types::input::InputStatus;
use weir_types::output::{CommittedSink, Settlement};
use weir_types::snapshot::{SourcePositions, SplitPosition};
use weir_types::transaction::PreparedTransaction;
use weir_types::{Error, Result};

use self::clients::get as client;
use crate::inference::RecordSample;
use crate::{
    Capabilities, DiscoveredSplits, JobSources, NewSource, OutputCommitter, PositionCommitter, Reads, Registration,
    RetentionInspector, SplitEnumerator,
};

pub(crate) const REGISTRATION: Registration = Registration {
    capabilities: |_| Capabilities {
        splits: Some(Arc::new(Kafka)),
        retention: Some(Arc::new(Kafka)),
        positions: Some(Arc::new(Kafka)),
        output: Some(Arc::new(Kafka)),
        identity: Some(Arc::new(Kafka)),
        ..Capabilities::default()
    },
    discovery_interval: |table| discovery_interval(table).ok().flatten(),
    replication_slot: |_| None,
};

struct Kafka;

#[async_trait]
impl SplitEnumerator for Kafka {
    async fn splits(&self, source: &NewSource<'_>) -> Result<DiscoveredSplits> {
        offsets::begin(&client(&source.spec.connector)?, source).await
    }

    async fn sample(&self, table: &ConnectorSpec) -> Result<RecordSample> {
        sample::read(&client(table)?, table).await
    }

    async fn new_splits(&self, source: &Reads<'_>) -> Result<Vec<SplitPosition>> {
        offsets::new_ones(&client(source.table)?, source).await
    }
}

#[async_trait]
impl RetentionInspector for Kafka {
    async fn extents(&self, sources: &[Reads<'_>]) -> Result<BTreeMap<OperatorUid, BTreeMap<String, Extent>>> {
        let mut extents = BTreeMap::new();
        for source in sources {
            extents.insert(source.source.uid.clone(), offsets::extents(&client(source.table)?, source).await?);
        }
        Ok(extents)
    }

    async fn compaction(&self, source: &Reads<'_>) -> Result<Option<Compaction>> {
        let client = client(source.table)?;
        let mut topics = BTreeSet::new();
        for split in &source.source.splits {
            topics.insert(parse_split(&split.split)?.0);
        }
        let mut unknown = None;
        for topic in topics {
            match client.is_compacted(topic).await? {
                Some(true) => return Ok(Some(Compaction::Enabled(format!("topic '{topic}'")))),
                Some(false) => {}
                None => unknown = Some(Compaction::Unknown(topic.to_owned())),
            }
        }
        Ok(unknown)
    }

    async fn statuses(&self, source: &Reads<'_>, snapshots: &[Vec<SplitPosition>]) -> Result<Vec<InputStatus>> {
        offsets::statuses(&client(source.table)?, source.table, snapshots).await
    }

    async fn lost(&self, sources: &[Reads<'_>], positions: &[SourcePositions]) -> Result<Option<Error>> {
        offsets::lost(sources, positions).await
    }
}

#[async_trait]
impl PositionCommitter for Kafka {
    async fn commit_positions(&self, sources: &JobSources<'_>, entry: &SnapshotEntry) -> Result<()> {
        for source in &sources.reads {
            offsets::commit(&client(source.table)?, source, &entry.sources).await?;
        }
        Ok(())
    }

    async fn finish(&self, sources: &JobSources<'_>) {
        offsets::commit_ends(sources).await;
    }
}

#[async_trait]
impl OutputCommitter for Kafka {
    async fn mark(&self, job: &JobRecord, sink: &CommittedSink) -> Result<()> {
        output::check(&client(&sink.table)?, job, sink).await
    }

    async fn resolve_output(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        settlement: &Settlement,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        output::resolve_output(&client(&sink.table)?, job, sink, settlement, transactions).await
    }

    async fn commit_restored(
        &self,
        _job: &JobRecord,
        sink: &CommittedSink,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        output::commit_restored(&client(&sink.table)?, sink, transactions).await
    }

    async fn restore_warning(&self, sink: &CommittedSink, transactions: &[PreparedTransaction]) -> Option<String> {
        output::restore_warning(&client(&sink.table).ok()?, sink, transactions).await
    }

    async fn has_traces(&self, job: &JobRecord, sink: &CommittedSink) -> Result<bool> {
        output::has_traces(&client(&sink.table)?, job, sink).await
    }

    async fn server_addresses(&self, sink: &CommittedSink) -> Vec<String> {
        let Ok(client) = client(&sink.table) else { return Vec::new() };
        client.broker_addresses().await.unwrap_or_default()
    }

    async fn close(&self, job: &JobRecord, sink: &CommittedSink, _is_abandoned: bool) {
        output::close(job, sink).await;
    }
}
