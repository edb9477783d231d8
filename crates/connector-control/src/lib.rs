//! The JobManager side of connectors to external systems. It discovers splits, retains the data that snapshots resume
//! from, and commits or aborts output.
//!
//! A connector needs no entry here if its splits follow from its options and its output is visible as soon as it is
//! written.
//!
//! This crate makes no decisions: the coordinator determines when and in which order it is called. Every call must be
//! idempotent, because it may be repeated after a failure or by the next leader.

pub mod bounds;
mod handle;
pub mod secrets;

// These modules are symlinks into the connectors' directories, which `cargo package` follows.
pub mod filesystem;
mod kafka;
pub mod stream_store;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use weir_connector_kinds as kinds;
use weir_coordination::checkpoint::SubtaskKey;
use weir_coordination::metadata::{JobRecord, ReaderGroup, SnapshotEntry, SourceRecord, State};
use weir_coordination::restore::Extent;
use weir_store_client::StoreClient;
use weir_types::connector::ConnectorKind;
use weir_types::deployment::SplitAssignment;
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec, SourceSpec, TableRows};
use weir_types::ids::{Attempt, JobId, OperatorUid, SnapshotId};
use weir_types::output::{CommittedSink, Settlement};
use weir_types::snapshot::{SourcePositions, SplitPosition};
use weir_types::time::Millis;
use weir_types::transaction::{IGNORE_LOST_OUTPUT, PreparedTransaction};
use weir_types::{Code, Error, Result};

pub use self::handle::Handle;

/// The connectors that work with an external system.
const CONNECTORS: &[(ConnectorKind, &dyn Control)] = &[
    (kinds::filesystem::KIND, &filesystem::Files),
    (kinds::kafka::KIND, &kafka::Kafka),
    (kinds::kafka::UPSERT_KIND, &kafka::Kafka),
    (kinds::stream_store::KIND, &stream_store::Streams),
];

/// How long planning waits for the sizes of tables.
const SIZES_WITHIN: Duration = Duration::from_secs(2);

/// The minimum row count at which an unbounded table's size is used as an estimate. Jobs often start before their data
/// arrives.
const TELLING_ROWS: u64 = 1000;

/// The JobManager-side operations of a connector. Methods are called only for the connector's own tables, and `store`
/// is the cluster's stream store.
#[async_trait]
pub trait Control: Send + Sync {
    /// Returns a table's splits at the start positions of a new job. Also called on restore, so that splits added since
    /// the snapshot are read too.
    async fn splits(&self, _store: &StoreClient, source: &NewSource<'_>) -> Result<DiscoveredSplits> {
        let kind = source.spec.connector.kind;
        Err(Error::new(Code::Unsupported, format!("connector {kind} is not a source")))
    }

    /// Estimates a table's current row count. Returns `None` if it is unknown.
    async fn rows(&self, _store: &StoreClient, _table: &ConnectorSpec) -> Option<u64> {
        None
    }

    /// Returns the interval at which the leader discovers new splits for a running job, or `None` if discovery is off.
    /// A table with discovery is unbounded.
    fn discovery_interval(&self, _table: &ConnectorSpec) -> Option<Duration> {
        None
    }

    /// Returns the current splits of a table that a job is reading. New splits start at their beginning, regardless of
    /// the table's startup mode. Known splits may be omitted. Called only for tables with a
    /// [`Control::discovery_interval`].
    async fn look_again(&self, _store: &StoreClient, source: &Reads<'_>) -> Result<Vec<SplitPosition>> {
        Err(Error::internal(format!("connector {} has no new splits", source.table.kind)))
    }

    /// Returns the range of data that is currently available, by source and split, where it is known.
    async fn extents(
        &self,
        _store: &StoreClient,
        _sources: &[Reads<'_>],
    ) -> Result<BTreeMap<OperatorUid, BTreeMap<String, Extent>>> {
        Ok(BTreeMap::new())
    }

    /// Checks whether data needed to resume from `positions` has been removed.
    ///
    /// Returns `Some` with an `OFFSET_TRUNCATED` error whose detail lists the missing data, or `None` if no data is
    /// known to be missing.
    async fn lost(
        &self,
        _store: &StoreClient,
        _sources: &[Reads<'_>],
        _positions: &[SourcePositions],
    ) -> Result<Option<Error>> {
        Ok(None)
    }

    /// Describes the deleted tables among those needed to resume from `positions`. Returns `None` if all of them exist.
    async fn deleted(
        &self,
        _store: &StoreClient,
        _sources: &[Reads<'_>],
        _positions: &[SourcePositions],
    ) -> Result<Option<String>> {
        Ok(None)
    }

    /// Called when an attempt starts, with the assignment of splits to subtasks. With `pin_start`, the start positions
    /// are pinned until the job has its own snapshot. Subtasks in `retained` continue from their current positions.
    async fn assign(&self, _store: &StoreClient, _sources: &JobSources<'_>, _to: &Assignment<'_>) -> Result<()> {
        Ok(())
    }

    /// Called when a snapshot starts, to retain all data that a restore from it may need. An error aborts the snapshot
    /// before any barrier is sent. The `superseded` snapshots are dropped when this one completes.
    async fn begin_snapshot(
        &self,
        _store: &StoreClient,
        _sources: &JobSources<'_>,
        _snapshot: &SnapshotId,
        _deadline: Millis,
        _superseded: &[SnapshotId],
    ) -> Result<()> {
        Ok(())
    }

    /// Called with a snapshot's source positions once all subtasks have written their parts.
    async fn acknowledge(
        &self,
        _store: &StoreClient,
        _sources: &JobSources<'_>,
        _attempt: Attempt,
        _snapshot: &SnapshotId,
        _positions: &[SourcePositions],
    ) -> Result<()> {
        Ok(())
    }

    /// Called when a snapshot completes. The snapshot no longer needs the data before its positions.
    async fn keep(&self, _store: &StoreClient, _sources: &JobSources<'_>, _entry: &SnapshotEntry) -> Result<()> {
        Ok(())
    }

    /// Releases the data retained for a failed snapshot.
    async fn give_up(&self, _store: &StoreClient, _sources: &JobSources<'_>, _snapshot: &SnapshotId) {}

    /// Records that a snapshot was rejected before it started. This is for display only.
    async fn note_refusal(
        &self,
        _store: &StoreClient,
        _sources: &JobSources<'_>,
        _snapshot: &SnapshotId,
        _reason: &Error,
    ) {
    }

    /// Releases the data retained for a snapshot that is about to be deleted.
    async fn forget(&self, _store: &StoreClient, _sources: &JobSources<'_>, _snapshot: &SnapshotId) -> Result<()> {
        Ok(())
    }

    /// Records outside of Weir that a job has read all of its input, after its output is committed. It may be called repeatedly.
    async fn finish(&self, _sources: &JobSources<'_>) {}

    /// Releases the resources that the job itself holds, after it has ended.
    async fn end(&self, _store: &StoreClient, _sources: &JobSources<'_>) {}

    /// Finds snapshots that can no longer be restored because their source data was forcibly removed. This is called
    /// every few seconds, so it must be cheap.
    async fn look_for_losses(
        &self,
        _store: &StoreClient,
        _catalogue: &dyn Catalogue,
        _found: &mut Vec<Loss>,
    ) -> Result<()> {
        Ok(())
    }

    /// Writes a marker by which subtasks verify a sink's destination, if a wrong destination could be mistaken for it.
    /// Called before an attempt writes to the sink.
    async fn mark(&self, _job: &JobRecord, _sink: &CommittedSink) -> Result<()> {
        Ok(())
    }

    /// Commits and aborts the transactions of a sink as `settlement` specifies. `transactions` lists the commits that
    /// are not confirmed yet, and success confirms all of them. Called only for tables for which
    /// [`Connector::output`](weir_types::connector::Connector::output) returns a destination.
    ///
    /// # Errors
    /// `OUTPUT_LOST` if the settlement succeeded except for transactions that no longer exist, which the detail lists.
    /// The call is retried after any other error.
    async fn resolve_output(
        &self,
        _store: &StoreClient,
        _job: &JobRecord,
        sink: &CommittedSink,
        _settlement: &Settlement,
        _transactions: &[PreparedTransaction],
    ) -> Result<()> {
        Err(Error::internal(format!("connector '{}' does not commit output", sink.table.kind)))
    }

    /// Commits the transactions in the snapshot of another job, before `job` starts from that snapshot. They were usually committed
    /// long ago, so a transaction of which no trace is left counts as committed.
    ///
    /// # Errors
    /// As for [`Control::resolve_output`].
    async fn commit_restored(
        &self,
        _store: &StoreClient,
        _job: &JobRecord,
        sink: &CommittedSink,
        _transactions: &[PreparedTransaction],
    ) -> Result<()> {
        Err(Error::internal(format!("connector '{}' does not commit output", sink.table.kind)))
    }

    /// Returns a warning if [`Control::commit_restored`] would find no trace of these transactions, although they may be uncommitted
    /// in a place that is not visible at the moment. This is called when the job is submitted.
    async fn restore_warning(
        &self,
        _store: &StoreClient,
        _sink: &CommittedSink,
        _transactions: &[PreparedTransaction],
    ) -> Option<String> {
        None
    }

    /// Returns the addresses of all servers of a sink's system, as far as they can be found. Another table can name any of them.
    async fn server_addresses(&self, _sink: &CommittedSink) -> Vec<String> {
        Vec::new()
    }

    /// Removes everything but the committed output, after a job has ended and its output is finally resolved. If the
    /// job is abandoned, no other job will resume from it.
    async fn close(&self, _job: &JobRecord, _sink: &CommittedSink, _is_abandoned: bool) {}
}

/// The source of a job that is being planned.
#[derive(Clone, Copy, Debug)]
pub struct NewSource<'a> {
    /// The job.
    pub job: &'a JobId,
    /// The operator.
    pub operator: &'a Operator,
    /// The scan.
    pub spec: &'a SourceSpec,
    /// The policy for reusing names that ended jobs still hold.
    pub names: Names<'a>,
    /// Whether the job is restored, in which case the snapshot supplies the positions of its splits.
    pub is_restored: bool,
    /// The source's positions in that snapshot, or `None` if the snapshot does not have the source.
    pub restored_splits: Option<&'a [SplitPosition]>,
}

/// The policy for names, such as reader group names, that are still held by the given ended jobs.
#[derive(Clone, Copy, Debug)]
pub enum Names<'a> {
    /// Take over the names, deleting the objects that have them.
    TakeOver(&'a BTreeSet<JobId>),
    /// Treat the names as free, but change nothing (a dry run).
    LookOver(&'a BTreeSet<JobId>),
}

impl Names<'_> {
    /// Returns whether the names held by `job` may be reused.
    pub fn are_free_of(self, job: &JobId) -> bool {
        match self {
            Names::TakeOver(ended) | Names::LookOver(ended) => ended.contains(job),
        }
    }
}

/// The result of a source's split discovery.
#[derive(Clone, Debug, PartialEq)]
pub struct DiscoveredSplits {
    /// All splits, at the positions where a new job begins.
    pub splits: Vec<SplitPosition>,
    /// The stream store reader group that tracks the job's positions.
    pub group: Option<ReaderGroup>,
    /// Warnings for the user who submits the job.
    pub warnings: Vec<String>,
}

impl From<Vec<SplitPosition>> for DiscoveredSplits {
    fn from(splits: Vec<SplitPosition>) -> Self {
        Self { splits, group: None, warnings: Vec::new() }
    }
}

/// A source of a job, and the table that it reads.
#[derive(Clone, Copy, Debug)]
pub struct Reads<'a> {
    /// The source.
    pub source: &'a SourceRecord,
    /// The table.
    pub table: &'a ConnectorSpec,
}

/// A job and those of its sources that use one connector.
#[derive(Clone, Debug)]
pub struct JobSources<'a> {
    /// The job.
    pub job: &'a JobRecord,
    /// The sources that use the connector.
    pub reads: Vec<Reads<'a>>,
}

/// The assignment of splits to subtasks in an attempt.
#[derive(Clone, Copy, Debug)]
pub struct Assignment<'a> {
    /// The attempt.
    pub attempt: Attempt,
    /// The splits and their readers, including those of other connectors.
    pub splits: &'a [SplitAssignment],
    /// Whether to pin the start positions, because the attempt does not start from one of the job's own snapshots.
    pub pin_start: bool,
    /// The subtasks that keep running from the previous attempt.
    pub retained: &'a BTreeSet<SubtaskKey>,
}

/// Read access to the current snapshot catalogue.
pub trait Catalogue: Send + Sync {
    /// Calls `look` with the current state. The callback must be quick, because it blocks commits.
    fn show(&self, look: &mut dyn FnMut(&State));
}

impl dyn Catalogue + '_ {
    /// Applies `read` to the current state and returns its result.
    pub fn read<R>(&self, read: impl FnOnce(&State) -> R) -> Option<R> {
        let mut read = Some(read);
        let mut found = None;
        self.show(&mut |state| found = read.take().map(|read| read(state)));
        found
    }
}

/// A snapshot that can no longer be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The snapshot's job.
    pub job: JobId,
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// A description of the lost data and the cause.
    pub reason: String,
}

/// Returns a connector's `Control` implementation, or `None` if it needs none.
pub fn of(kind: ConnectorKind) -> Option<&'static dyn Control> {
    CONNECTORS.iter().find(|(known, _)| *known == kind).map(|(_, control)| *control)
}

/// Returns all `Control` implementations.
pub fn all() -> impl Iterator<Item = &'static dyn Control> {
    CONNECTORS.iter().map(|(_, control)| *control)
}

/// Estimates the row counts of the tables that are within `bounds` and respond in time. Errors are ignored, because
/// they surface when a table is read.
pub async fn sizes(store: &StoreClient, tables: &[(&String, &ConnectorSpec)], bounds: &bounds::Bounds) -> TableRows {
    let mut sizes = TableRows::new();
    let measured = async {
        for (name, table) in tables {
            let Some(control) = of(table.kind) else { continue };
            let mut bounded = ConnectorSpec::clone(table);
            bounds.impose(&mut bounded);
            sizes.extend(control.rows(store, &bounded).await.map(|rows| (String::clone(name), rows)));
        }
    };
    let _in_time = tokio::time::timeout(SIZES_WITHIN, measured).await;
    sizes
}

/// Returns a table's split discovery interval, or `None` if discovery is off.
pub fn discovery_interval(table: &ConnectorSpec) -> Option<Duration> {
    of(table.kind).and_then(|control| control.discovery_interval(table))
}

/// Groups a job's sources by connector, omitting connectors without a `Control` implementation.
pub fn sources<'a>(graph: &'a JobGraph, records: &'a [SourceRecord]) -> Vec<(&'static dyn Control, Vec<Reads<'a>>)> {
    let reads = reads(graph, records);
    let of = |(kind, control): &(ConnectorKind, &'static dyn Control)| {
        let own: Vec<_> = reads.iter().filter(|reads| reads.table.kind == *kind).copied().collect();
        (!own.is_empty()).then_some((*control, own))
    };
    CONNECTORS.iter().filter_map(of).collect()
}

fn reads<'a>(graph: &'a JobGraph, records: &'a [SourceRecord]) -> Vec<Reads<'a>> {
    let table = |source: &SourceRecord| {
        graph.operators.iter().find_map(|operator| match &operator.spec {
            OperatorSpec::Source(spec) if operator.uid.as_ref() == Some(&source.uid) => Some(&spec.connector),
            _ => None,
        })
    };
    records.iter().filter_map(|source| Some(Reads { source, table: table(source)? })).collect()
}

/// Returns the name of an unbounded source table of the job, if there is one.
fn endless_table(job: &JobRecord) -> Option<&str> {
    let is_endless = |Reads { source, table }: &Reads<'_>| {
        // A file split is bounded even though its end is unknown.
        let has_open_split =
            table.kind != kinds::filesystem::KIND && source.splits.iter().any(|split| split.end.is_none());
        has_open_split || discovery_interval(table).is_some()
    };
    reads(&job.graph, &job.sources).into_iter().find(is_endless).map(|reads| reads.source.table.as_str())
}

/// The maximum number of lost transactions listed in an error.
const LOST_SHOWN: usize = 8;

/// Returns `OUTPUT_LOST` if `lost`, which describes one transaction in each entry, is not empty.
fn check_lost(sink: &CommittedSink, mut lost: Vec<String>) -> Result<()> {
    if lost.is_empty() {
        return Ok(());
    }
    let hidden = lost.len().saturating_sub(LOST_SHOWN);
    lost.truncate(LOST_SHOWN);
    if hidden > 0 {
        lost.push(format!("and {hidden} more"));
    }
    let message = format!("rows that were written to {} are lost: they can no longer be committed", sink.place);
    Err(Error::new(Code::OutputLost, message).with_detail(lost.join("; ")))
}

/// Returns the warning for a restored sink whose topic or stream differs from the one that has the snapshot's
/// transactions.
fn replaced_destination_warning(sink: &CommittedSink) -> String {
    format!(
        "{} is not the one to which the snapshot's transactions were written, so they are not committed now. Their rows are missing \
         unless the old job has committed them. If it has, SET '{IGNORE_LOST_OUTPUT}' = 'true' to suppress this warning",
        sink.place
    )
}

/// Runs file I/O on the blocking thread pool.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|error| Err(Error::internal("a file operation was interrupted").with_detail(error.to_string())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_finds_no_splits_by_itself_or_commits_output_has_somebody_who_does() {
        for kind in kinds::ALL {
            let described = kind.descriptor();
            let finds = described.source && kind.generator().is_none();
            assert!(!finds || of(*kind).is_some(), "{kind}");
        }
    }
}
