//! The capabilities that a connector can offer to the JobManager, with one trait for each.
//!
//! The JobManager decides the order of calls, and passes a connector only its own tables. Every method must be idempotent,
//! because a call can be repeated after a failure or by the next leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow_schema::Schema;
use async_trait::async_trait;
use weir_connector_kinds::catalog::CatalogChange;
use weir_connector_kinds::file_schema::FileSchema;
use weir_coordination::metadata::{JobRecord, SnapshotEntry};
use weir_coordination::restore::Extent;
use weir_coordination::update::Compaction;
use weir_types::connector::TableIdentity;
use weir_types::graph::{ConnectorSpec, SinkSpec, SourceSpec};
use weir_types::ids::{Attempt, OperatorUid, SnapshotId};
use weir_types::input::{InputStatus, SlotOwnership, SlotStatus};
use weir_types::output::{CommittedSink, Settlement};
use weir_types::snapshot::{SourcePositions, SplitPosition};
use weir_types::time::Millis;
use weir_types::transaction::PreparedTransaction;
use weir_types::{Code, Error, Result};

use crate::inference::RecordSample;
use crate::overwrites::Overwrite;
use crate::{Assignment, Catalogue, DiscoveredSplits, JobSources, Loss, NewSource, Reads};

/// How long [`RetentionInspector::lost`] waits for a server by default.
const STATUS_TIMEOUT: Duration = Duration::from_secs(60);

/// The capabilities of one connector. The JobManager skips those that are `None`.
#[derive(Default)]
pub struct Capabilities {
    /// Required for a source, unless it is a generator.
    pub splits: Option<Arc<dyn SplitEnumerator>>,
    /// For a source whose records can expire.
    pub retention: Option<Arc<dyn RetentionInspector>>,
    /// For a source whose system can retain records for a snapshot.
    pub pins: Option<Arc<dyn InputPinner>>,
    /// For a source that reads through a replication slot.
    pub slots: Option<Arc<dyn SlotManager>>,
    /// For a source that reports its progress to its system.
    pub positions: Option<Arc<dyn PositionCommitter>>,
    /// Required for an exactly-once sink.
    pub output: Option<Arc<dyn OutputCommitter>>,
    /// For a connector whose system defines the columns of its tables.
    pub tables: Option<Arc<dyn TableChecker>>,
    /// For a connector whose options can name the same data in several ways.
    pub identity: Option<Arc<dyn TableIdentifier>>,
    /// For a connector whose tables are in a [catalog](weir_types::connector::Descriptor::catalog).
    pub catalog: Option<Arc<dyn CatalogManager>>,
    /// For a connector whose tables have versions that can be named.
    pub tags: Option<Arc<dyn SnapshotTagger>>,
}

/// Reads and changes the definitions in an external catalog.
#[async_trait]
pub trait CatalogManager: Send + Sync {
    /// Returns the definition of a table, or the names that the setting [`LISTING`](weir_connector_kinds::jdbc::LISTING)
    /// requests.
    async fn describe(&self, table: &ConnectorSpec) -> Result<FileSchema>;

    /// Changes a table or its database.
    async fn apply(&self, table: &ConnectorSpec, change: &CatalogChange) -> Result<()>;
}

/// Names the versions of tables that a job or a savepoint needs, so that the external system keeps them. A sink's version is
/// tagged when its transaction is committed.
///
/// # Example
/// ```text
/// tag_input(sources, checkpoint 1)    the job holds a tag, which moves with its checkpoints
/// tag_input(sources, savepoint 2)     the savepoint holds another
/// release(table, job)                 the job has ended
/// release(table, savepoint 2)         the savepoint is deleted
/// ```
#[async_trait]
pub trait SnapshotTagger: Send + Sync {
    /// Tags the versions that a restore of a completed snapshot would read.
    async fn tag_input(&self, sources: &JobSources<'_>, snapshot: &SnapshotEntry) -> Result<()>;

    /// Returns the savepoint whose tag the commit of a transaction sets.
    fn savepoint_of(&self, transaction: &PreparedTransaction) -> Option<SnapshotId>;

    /// Removes the tags that the job or the savepoint with the id `holder` has in a table.
    async fn release(&self, table: &ConnectorSpec, holder: &str) -> Result<()>;
}

/// Asks an external system which data a table refers to.
#[async_trait]
pub trait TableIdentifier: Send + Sync {
    /// Returns the table's datasets with the ids that the system has for them. It creates nothing.
    async fn identify(&self, table: &ConnectorSpec) -> Result<TableIdentity>;

    /// Returns whether the table is known to have no rows, and no reader that remembers earlier ones.
    async fn is_empty(&self, _table: &ConnectorSpec) -> Result<bool> {
        Ok(false)
    }
}

/// Compares a declared table with the external one when a job is submitted. An error that is not retryable rejects the job.
#[async_trait]
pub trait TableChecker: Send + Sync {
    /// Checks the table of a scan or a lookup join. It may return a warning.
    async fn check_read(&self, scan: &SourceSpec) -> Result<Option<String>>;

    /// Checks the table of a sink whose rows have `schema`. It may return a warning.
    async fn check_write(&self, sink: &SinkSpec, schema: &Schema) -> Result<Option<String>>;

    /// Returns the current [version](weir_types::connector::settings::SCHEMA_VERSION) of a table's columns, if they keep their
    /// identity when they are renamed.
    async fn schema_version(&self, _table: &ConnectorSpec) -> Result<Option<String>> {
        Ok(None)
    }

    /// Returns the indexes of the sinks whose tables reference each other, and that could share a
    /// [commit group](OutputCommitter::commit_group) if they were exactly-once.
    async fn related_sinks(&self, _sinks: &[&ConnectorSpec]) -> Result<Vec<usize>> {
        Ok(Vec::new())
    }
}

/// Finds the splits of a table.
///
/// # Example
/// ```text
/// rows(table)         -> Some(5000)    the planner orders the joins
/// splits(source)      -> [a, b]        the job is submitted
/// new_splits(source)  -> []            after one discovery interval
/// new_splits(source)  -> [c]           after the next one
/// ```
#[async_trait]
pub trait SplitEnumerator: Send + Sync {
    /// Returns all splits at the positions where a new job starts. It is also called for a job that is restored from a
    /// snapshot, so that the job reads the splits that have appeared since.
    async fn splits(&self, source: &NewSource<'_>) -> Result<DiscoveredSplits>;

    /// Returns whether a table can be read only as upserts, because its log has the keys of old rows but not their
    /// values. A problem counts as `false`, and is left for [`SplitEnumerator::splits`] to report.
    async fn needs_upserts(&self, _scan: &SourceSpec) -> bool {
        false
    }

    /// Returns whether two rows of a table can have the same primary key within a transaction. A problem counts as `false`.
    async fn has_deferrable_key(&self, _scan: &SourceSpec) -> bool {
        false
    }

    /// Estimates the number of rows in a table, or returns `None` if it is unknown.
    async fn rows(&self, _table: &ConnectorSpec) -> Option<u64> {
        None
    }

    /// Reads the oldest records of a table that [infers its columns](weir_types::connector::Descriptor::infers_columns) and
    /// has no files.
    async fn sample(&self, table: &ConnectorSpec) -> Result<RecordSample> {
        Err(Error::internal(format!("connector {} has no records to sample", table.kind)))
    }

    /// Returns the splits that have appeared while a job runs, each at its beginning. The result may include known splits,
    /// and must include those that exist if they never end.
    /// It is called only for tables that have a [discovery interval](crate::discovery_interval).
    async fn new_splits(&self, source: &Reads<'_>) -> Result<Vec<SplitPosition>> {
        Err(Error::internal(format!("connector {} has no new splits", source.table.kind)))
    }
}

/// Reports which records of a table still exist.
///
/// # Example
/// ```text
/// extents(sources)             -> {a: 10..90}    a restore from offset 40 is planned
/// lost(sources, [a at 40])     -> None           the job can resume
/// lost(sources, [a at 40])     -> Some(error)    later, after the records below 50 have expired
/// deleted(sources, [a at 40])  -> None           the table itself still exists
/// ```
#[async_trait]
pub trait RetentionInspector: Send + Sync {
    /// Returns the available offsets by source and split, as far as they are known.
    async fn extents(&self, _sources: &[Reads<'_>]) -> Result<BTreeMap<OperatorUid, BTreeMap<String, Extent>>> {
        Ok(BTreeMap::new())
    }

    /// Returns whether records within the extents may have been deleted, or `None` if they cannot have been.
    async fn compaction(&self, _source: &Reads<'_>) -> Result<Option<Compaction>> {
        Ok(None)
    }

    /// Returns one status for each element of `snapshots`, which holds the source's unfinished splits in one snapshot.
    /// It is not called for a connector that [pins](InputPinner) its input, and reports broken pins instead.
    async fn statuses(&self, source: &Reads<'_>, _snapshots: &[Vec<SplitPosition>]) -> Result<Vec<InputStatus>> {
        Err(Error::internal(format!("connector {} does not report the status of its input", source.table.kind)))
    }

    /// Returns an `OFFSET_TRUNCATED` error inside `Ok` if records after these positions are known to be missing.
    async fn lost(&self, sources: &[Reads<'_>], positions: &[SourcePositions]) -> Result<Option<Error>> {
        for source in sources {
            let splits = source.unfinished_splits(positions);
            if splits.is_empty() || source.table.is_halted() {
                continue;
            }
            let table = &source.source.table;
            let statuses = tokio::time::timeout(STATUS_TIMEOUT, self.statuses(source, &[splits])).await;
            let statuses =
                statuses.map_err(|_| Error::unavailable(format!("the server of table {table} did not respond")))??;
            if let Some(reason) = statuses.into_iter().find_map(|status| status.lost) {
                return Ok(Some(input_lost(table, &reason)));
            }
        }
        Ok(None)
    }

    /// Describes the deleted tables among those that the positions refer to, or returns `None` if there are none.
    async fn deleted(&self, _sources: &[Reads<'_>], _positions: &[SourcePositions]) -> Result<Option<String>> {
        Ok(None)
    }

    /// Adds the id of their log to the positions that an earlier release has stored without one.
    async fn identify_logs(&self, _source: &Reads<'_>, _positions: Vec<&mut SplitPosition>) -> Result<()> {
        Ok(())
    }
}

/// Returns the error for a restore that would skip input.
pub fn input_lost(table: &str, reason: &str) -> Error {
    Error::new(Code::OffsetTruncated, format!("the input of table {table} after the snapshot is no longer available"))
        .with_detail(reason)
        .with_hint("Restore a newer snapshot, or start without one.")
}

/// Manages replication slots. A slot is a single pin that all jobs and snapshots share, so the JobManager keeps it at the
/// lowest of their positions.
///
/// # Example
/// ```text
/// observe(table)  -> Missing      a job is submitted; the JobManager records that the slot will be Weir's
/// observe(table)  -> Active       the running source advances the slot
/// advance(table, 90)              the job has stopped with a savepoint at 90
/// drop_owned(ownership)           the savepoint was deleted
/// ```
#[async_trait]
pub trait SlotManager: Send + Sync {
    /// Reads the status of a table's slot from the server.
    async fn observe(&self, table: &ConnectorSpec) -> Result<SlotStatus>;

    /// Moves an inactive slot towards `offset`. A long distance may take several calls.
    async fn advance(&self, table: &ConnectorSpec, offset: u64) -> Result<()>;

    /// Drops the objects that Weir created, if they exist.
    async fn drop_owned(&self, ownership: &SlotOwnership) -> Result<()>;
}

/// Pins input, so that the external system retains the records that a restore would read again.
///
/// # Example
/// ```text
/// assign(attempt 1)
/// begin_snapshot(1)    acknowledge(1, [a at 40])    snapshot 1 completes
/// begin_snapshot(2)    abort_snapshot(2)            snapshot 2 fails
/// release_job()                                     the job ends
/// release_snapshot(1)                               snapshot 1 is deleted
/// ```
#[async_trait]
pub trait InputPinner: Send + Sync {
    /// Records which subtask reads each split in a new attempt. With [`Assignment::pin_start`], it also pins the start
    /// positions until the job has a snapshot of its own.
    async fn assign(&self, sources: &JobSources<'_>, to: &Assignment<'_>) -> Result<()>;

    /// Pins all records that a snapshot may need. An error fails the snapshot before any barrier is sent. The snapshots in
    /// `superseded` are deleted when this one completes.
    async fn begin_snapshot(
        &self,
        sources: &JobSources<'_>,
        snapshot: &SnapshotId,
        deadline: Millis,
        superseded: &[SnapshotId],
    ) -> Result<()>;

    /// Records the positions of a snapshot, after all subtasks have written their parts of it.
    async fn acknowledge(
        &self,
        sources: &JobSources<'_>,
        attempt: Attempt,
        snapshot: &SnapshotId,
        positions: &[SourcePositions],
    ) -> Result<()>;

    /// Releases the pins of a failed snapshot.
    async fn abort_snapshot(&self, sources: &JobSources<'_>, snapshot: &SnapshotId);

    /// Reports a snapshot that was rejected before it began, for display only.
    async fn note_refusal(&self, _sources: &JobSources<'_>, _snapshot: &SnapshotId, _reason: &Error) {}

    /// Releases the pins of a snapshot that is about to be deleted.
    async fn release_snapshot(&self, sources: &JobSources<'_>, snapshot: &SnapshotId) -> Result<()>;

    /// Releases the pins that such a snapshot has for sources which an update has removed from its job.
    async fn release_former_sources(&self, job: &JobRecord, snapshot: &SnapshotEntry) -> Result<()>;

    /// Releases the resources of a job that has ended, but not those of its snapshots.
    async fn release_job(&self, sources: &JobSources<'_>);

    /// Finds snapshots whose pinned records were removed by force. It is called every few seconds, so it must be cheap.
    async fn look_for_losses(&self, catalogue: &dyn Catalogue, found: &mut Vec<Loss>) -> Result<()>;

    /// Returns the size of the input that each snapshot of a job retains.
    async fn pinned_bytes(&self, sources: &JobSources<'_>) -> Result<BTreeMap<SnapshotId, u64>>;
}

/// Publishes the progress of a job in the external system, for example as the offsets of a consumer group.
///
/// # Example
/// ```text
/// commit_positions(snapshot 1)  -> Err    the error is logged, and the job continues
/// commit_positions(snapshot 2)  -> Ok
/// finish()                                the job has reached the end of its input
/// ```
#[async_trait]
pub trait PositionCommitter: Send + Sync {
    /// Publishes the positions of a completed snapshot.
    async fn commit_positions(&self, sources: &JobSources<'_>, entry: &SnapshotEntry) -> Result<()>;

    /// Records that a job has read all of its input, after its output is committed.
    async fn finish(&self, _sources: &JobSources<'_>) {}
}

/// Commits and aborts the transactions that the subtasks of an exactly-once sink have prepared. It is used for the tables
/// for which [`Connector::output`](weir_types::connector::Connector::output) returns a destination.
///
/// # Example
/// ```text
/// restore_warning([t1])           a job is submitted with a savepoint that lists transaction t1
/// commit_restored([t1])           before the first attempt
/// resolve_output(rollback, [])    before each attempt, to abort the transactions of earlier attempts
/// mark()
/// resolve_output(commit, [t2])    after each completed snapshot
/// close()                         the job has ended
/// ```
#[async_trait]
pub trait OutputCommitter: Send + Sync {
    /// Checks a sink when its job is submitted. An error that is not retryable rejects the job.
    async fn check_new(&self, _sink: &CommittedSink, _is_restored: bool) -> Result<()> {
        Ok(())
    }

    /// Checks that a new job's commits would not destroy its `inputs`. Every error rejects the job.
    async fn check_inputs(&self, _sink: &CommittedSink, _inputs: &[ConnectorSpec]) -> Result<()> {
        Ok(())
    }

    /// Checks or marks the destination before an attempt writes to it, so that it cannot be confused with another one.
    async fn mark(&self, _job: &JobRecord, _sink: &CommittedSink) -> Result<()> {
        Ok(())
    }

    /// Returns the replacement of the sink's earlier rows, if the commit of `settlement` is one.
    fn overwrite(
        &self,
        _job: &JobRecord,
        _sink: &CommittedSink,
        _settlement: &Settlement,
    ) -> Result<Option<Box<dyn Overwrite>>> {
        Ok(None)
    }

    /// Commits and aborts the transactions of a sink as `settlement` specifies. `transactions` are those that it commits and that
    /// are not confirmed yet; success confirms each of them.
    ///
    /// # Errors
    /// `OUTPUT_LOST` if the settlement was carried out except for transactions that no longer exist. The detail names them. The
    /// call is repeated after any other error.
    async fn resolve_output(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        settlement: &Settlement,
        transactions: &[PreparedTransaction],
    ) -> Result<()>;

    /// Commits the transactions in the snapshot of another job, before `job` starts from that snapshot. They were usually committed
    /// long ago, so a transaction of which no trace is left counts as committed.
    ///
    /// # Errors
    /// As for [`OutputCommitter::resolve_output`].
    async fn commit_restored(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        transactions: &[PreparedTransaction],
    ) -> Result<()>;

    /// Returns whether the destination has hidden output, transactions or markers of `job`. Their names contain the job's
    /// id, so the destination is then the one that the job has written to, or a copy of it.
    ///
    /// # Errors
    /// If the destination cannot be reached, or rejects the login.
    async fn has_traces(&self, _job: &JobRecord, _sink: &CommittedSink) -> Result<bool> {
        Ok(false)
    }

    /// Makes the rows visible that a sink has committed but still holds back. It is called for a sink that an update
    /// has removed without a final barrier, and for the sinks of an ended job that another job continues.
    async fn publish_committed(&self, _job: &JobRecord, _sink: &CommittedSink) -> Result<()> {
        Ok(())
    }

    /// Returns a name that is equal for all sinks whose output can be committed atomically. It may contain secrets.
    fn commit_group(&self, _sink: &CommittedSink) -> Option<String> {
        None
    }

    /// Atomically commits the transactions of several sinks of one [group](OutputCommitter::commit_group), before each sink
    /// is resolved on its own. With `is_restored`, they are treated as in [`OutputCommitter::commit_restored`].
    ///
    /// # Errors
    /// As for [`OutputCommitter::resolve_output`].
    async fn commit_together(
        &self,
        _sinks: &[(&CommittedSink, Vec<PreparedTransaction>)],
        _is_restored: bool,
    ) -> Result<()> {
        Err(Error::internal("the connector has no commit groups"))
    }

    /// Checks that the destination would accept the transactions of sinks that commit together, and changes nothing. Only
    /// a connector whose destination first sees the rows during the commit needs this.
    async fn try_commit(&self, _sinks: &[(&CommittedSink, Vec<PreparedTransaction>)]) -> Result<()> {
        Ok(())
    }

    /// Returns a warning if [`OutputCommitter::commit_restored`] would find no trace of these transactions, although they may be
    /// uncommitted in a destination that is not visible at the moment.
    async fn restore_warning(&self, sink: &CommittedSink, transactions: &[PreparedTransaction]) -> Option<String>;

    /// Returns whether the destination keeps a trace of every commit until the job has ended, so that a
    /// [`OutputCommitter::restore_warning`] about a job that has not ended means lost output.
    fn records_all_commits(&self) -> bool {
        false
    }

    /// Returns the addresses of all servers of a sink's system, as far as they can be found. Another table can name any of them.
    async fn server_addresses(&self, _sink: &CommittedSink) -> Vec<String> {
        Vec::new()
    }

    /// Removes everything but the output, after a job has ended and all of its transactions are resolved. If the job is
    /// abandoned, no other job resumes from it.
    async fn close(&self, _job: &JobRecord, _sink: &CommittedSink, _is_abandoned: bool) {}
}
