//! The JobManager side of the stream store connector. It tracks a job's positions in reader groups, pins the records
//! that its snapshots need, and commits or aborts its transactions.

mod extents;
mod groups;
mod losses;
mod output;
mod sample;
mod splits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use weir_connector_kinds::stream_store::{CHECKS_IDENTITY, KIND, offset_context, stream};
use weir_coordination::metadata::{JobRecord, ReaderGroup, SnapshotEntry, SourceRecord};
use weir_coordination::restore::Extent;
use weir_coordination::update::Compaction;
use weir_store_client::StoreClient;
use weir_types::connector::TableIdentity;
use weir_types::graph::{ConnectorSpec, OperatorSpec};
use weir_types::ids::{Attempt, OperatorUid, PinHolder, SnapshotId};
use weir_types::output::{CommittedSink, Settlement};
use weir_types::snapshot::{SourcePositions, SplitPosition};
use weir_types::time::Millis;
use weir_types::transaction::PreparedTransaction;
use weir_types::{Code, Error, Result};

pub use self::output::TransactionHandle;
use crate::inference::RecordSample;
use crate::{
    Assignment, Capabilities, Catalogue, DiscoveredSplits, InputPinner, JobSources, Loss, NewSource, OutputCommitter,
    PositionCommitter, Reads, Registration, RetentionInspector, SplitEnumerator, TELLING_ROWS, TableIdentifier,
};

pub(crate) const REGISTRATION: Registration = Registration {
    capabilities: |store| {
        let streams = Arc::new(Streams { store: store.clone() });
        Capabilities {
            splits: Some(streams.clone()),
            retention: Some(streams.clone()),
            pins: Some(streams.clone()),
            slots: None,
            tables: None,
            identity: Some(streams.clone()),
            positions: Some(streams.clone()),
            output: Some(streams),
            ..Capabilities::default()
        }
    },
    discovery_interval: |_| None,
    replication_slot: |_| None,
};

struct Streams {
    store: StoreClient,
}

#[async_trait]
impl SplitEnumerator for Streams {
    async fn splits(&self, source: &NewSource<'_>) -> Result<DiscoveredSplits> {
        splits::find(&self.store, source).await
    }

    async fn sample(&self, table: &ConnectorSpec) -> Result<RecordSample> {
        sample::read(&self.store, &stream(table)?).await
    }

    async fn rows(&self, table: &ConnectorSpec) -> Option<u64> {
        let partitions = self.store.describe_stream(&stream(table).ok()?).await.ok()?.partitions;
        let rows = partitions.iter().map(|partition| partition.end.0.saturating_sub(partition.head.0)).sum();
        Some(rows).filter(|rows| *rows >= TELLING_ROWS)
    }
}

#[async_trait]
impl TableIdentifier for Streams {
    async fn identify(&self, table: &ConnectorSpec) -> Result<TableIdentity> {
        let mut identity = table.kind.identity(table);
        let [dataset] = identity.0.as_mut_slice() else { return Ok(identity) };
        match self.store.describe_stream(&stream(table)?).await {
            Ok(info) => dataset.id = Some(format!("{} created at {}", info.name, info.created_at_ms)),
            // A sink creates its stream.
            Err(error) if error.code == Code::NotFound => dataset.set_missing(),
            Err(error) => return Err(error),
        }
        Ok(identity)
    }
}

#[async_trait]
impl RetentionInspector for Streams {
    async fn extents(&self, sources: &[Reads<'_>]) -> Result<BTreeMap<OperatorUid, BTreeMap<String, Extent>>> {
        extents::extents(&self.store, sources).await
    }

    async fn compaction(&self, source: &Reads<'_>) -> Result<Option<Compaction>> {
        let info = self.store.describe_stream(&stream(source.table)?).await?;
        let has_gaps = info.partitions.iter().any(|partition| partition.compacted_before > partition.head);
        Ok((info.options.retention.compact || has_gaps).then(|| Compaction::Enabled(format!("stream {}", info.name))))
    }

    async fn lost(&self, sources: &[Reads<'_>], positions: &[SourcePositions]) -> Result<Option<Error>> {
        extents::lost(&self.store, sources, positions).await
    }

    async fn identify_logs(&self, source: &Reads<'_>, mut positions: Vec<&mut SplitPosition>) -> Result<()> {
        // A table that ignores the id drops it, so that the option is needed only once.
        let is_checked = source.table.boolean(CHECKS_IDENTITY, true)?;
        positions.retain(|position| position.context.log_id.is_some() != is_checked);
        if !positions.is_empty() {
            let context = offset_context(source.table, &self.store.describe_stream(&stream(source.table)?).await?);
            positions.into_iter().for_each(|position| position.context = context.clone());
        }
        Ok(())
    }

    async fn deleted(&self, sources: &[Reads<'_>], positions: &[SourcePositions]) -> Result<Option<String>> {
        extents::deleted(&self.store, sources, positions).await
    }
}

#[async_trait]
impl InputPinner for Streams {
    async fn assign(&self, sources: &JobSources<'_>, to: &Assignment<'_>) -> Result<()> {
        groups::assign(&self.store, sources, to).await
    }

    async fn begin_snapshot(
        &self,
        sources: &JobSources<'_>,
        snapshot: &SnapshotId,
        deadline: Millis,
        superseded: &[SnapshotId],
    ) -> Result<()> {
        groups::start(&own(&self.store, sources.job)?, sources, snapshot, deadline, superseded).await
    }

    async fn acknowledge(
        &self,
        sources: &JobSources<'_>,
        attempt: Attempt,
        snapshot: &SnapshotId,
        positions: &[SourcePositions],
    ) -> Result<()> {
        groups::acknowledge(&own(&self.store, sources.job)?, sources, attempt, snapshot, positions).await
    }

    async fn abort_snapshot(&self, sources: &JobSources<'_>, snapshot: &SnapshotId) {
        groups::release(&self.store, sources, snapshot).await;
    }

    async fn note_refusal(&self, sources: &JobSources<'_>, snapshot: &SnapshotId, reason: &Error) {
        if let Err(error) = self.store.note_refusal(snapshot, &sources.job.id, reason.to_string()).await {
            tracing::debug!(%snapshot, code = %error.code, %error, "could not report a rejected snapshot to the stream store");
        }
    }

    async fn release_snapshot(&self, sources: &JobSources<'_>, snapshot: &SnapshotId) -> Result<()> {
        groups::drop_pins(&self.store, sources, snapshot).await
    }

    async fn release_former_sources(&self, job: &JobRecord, snapshot: &SnapshotEntry) -> Result<()> {
        let former = snapshot.sources.iter().filter(|old| job.sources.iter().all(|source| source.uid != old.uid));
        let streams: Vec<_> = former.filter_map(|old| job.update.as_ref()?.history.streams.get(&old.uid)).collect();
        let mut streams = streams.into_iter().map(|name| name.parse()).collect::<Result<Vec<_>>>()?;
        // An imported job has no records of its sources, but its snapshots have the pins that its lost cluster made.
        if job.import.is_some() {
            let sources =
                job.graph.operators.iter().filter(|operator| matches!(operator.spec, OperatorSpec::Source(_)));
            let tables = sources.filter_map(|source| source.spec.table()).map(|(_, table)| table);
            streams.extend(tables.filter(|table| table.kind == KIND).filter_map(|table| stream(table).ok()));
        }
        for stream in &streams {
            found(self.store.unpin(stream, &PinHolder::new(snapshot.id.as_str())?).await)?;
        }
        Ok(())
    }

    async fn release_job(&self, sources: &JobSources<'_>) {
        groups::delete(&self.store, sources).await;
    }

    async fn pinned_bytes(&self, sources: &JobSources<'_>) -> Result<BTreeMap<SnapshotId, u64>> {
        let store = own(&self.store, sources.job)?;
        let streams: BTreeSet<_> = with_groups(&sources.reads).map(|(_, group)| &group.stream).collect();
        let mut sizes = BTreeMap::new();
        for stream in streams {
            let partitions = store.describe_stream(stream).await?.partitions;
            let records: u64 =
                partitions.iter().map(|partition| partition.end.0.saturating_sub(partition.head.0)).sum();
            let record_bytes = partitions.iter().map(|partition| partition.bytes).sum::<u64>().div_ceil(records.max(1));
            for (pin, hold) in store.holds(stream).await? {
                // The hold's bytes are those of whole segments, which also have the records before the pin.
                if let (Ok(snapshot), 1..) = (SnapshotId::new(pin.holder.as_str()), hold.records) {
                    *sizes.entry(snapshot).or_default() += hold.bytes.min(hold.records.saturating_mul(record_bytes));
                }
            }
        }
        Ok(sizes)
    }

    async fn look_for_losses(&self, catalogue: &dyn Catalogue, found: &mut Vec<Loss>) -> Result<()> {
        losses::look(&self.store, catalogue, found).await
    }
}

#[async_trait]
impl PositionCommitter for Streams {
    async fn commit_positions(&self, sources: &JobSources<'_>, entry: &SnapshotEntry) -> Result<()> {
        groups::keep_positions(&own(&self.store, sources.job)?, sources, entry).await
    }
}

#[async_trait]
impl OutputCommitter for Streams {
    async fn resolve_output(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        settlement: &Settlement,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        output::resolve_output(&own(&self.store, job)?, &job.id, sink, settlement, transactions).await
    }

    async fn commit_restored(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        output::commit_restored(&own(&self.store, job)?, sink, transactions).await
    }

    async fn restore_warning(&self, sink: &CommittedSink, transactions: &[PreparedTransaction]) -> Option<String> {
        output::restore_warning(&self.store, sink, transactions).await
    }
}

/// Returns a client that accepts only the store that holds the job's streams. Another store would not know the prepared
/// transactions, and would report that none are left to decide.
fn own(store: &StoreClient, job: &JobRecord) -> Result<StoreClient> {
    store.only(job.store.as_ref())
}

/// Pairs each source that has a reader group with that group.
fn with_groups<'a>(reads: &'a [Reads<'a>]) -> impl Iterator<Item = (&'a SourceRecord, &'a ReaderGroup)> {
    reads.iter().filter_map(|Reads { source, .. }| Some((*source, source.group.as_ref()?)))
}

/// Treats `NOT_FOUND` as success.
fn found<T>(result: Result<T>) -> Result<()> {
    match result {
        Err(error) if error.code != Code::NotFound => Err(error),
        _ => Ok(()),
    }
}
