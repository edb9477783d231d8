//! What the JobManager does for connectors that have something outside of Weir: it finds the splits of their tables, holds what
//! snapshots go on from, and carries out what was decided about output.
//!
//! A connector whose splits follow from its options, and whose output is seen as it is written, has no part in this and is not in the
//! list. Nothing here decides: when and in what order these calls come is the coordinator's business. Any of them may come again, after
//! a failure or from the next leader, and must find the same end.

pub mod bounds;
mod handle;
pub mod secrets;

// Links into the connectors' folders, which `cargo package` follows.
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

/// The connectors that have something outside of Weir.
const CONNECTORS: &[(ConnectorKind, &dyn Control)] = &[
    (kinds::filesystem::KIND, &filesystem::Files),
    (kinds::kafka::KIND, &kafka::Kafka),
    (kinds::kafka::UPSERT_KIND, &kafka::Kafka),
    (kinds::stream_store::KIND, &stream_store::Streams),
];

/// How long planning waits for the sizes of tables.
const SIZES_WITHIN: Duration = Duration::from_secs(2);

/// A table that grows says nothing of its size before it has so many rows: its job is often there before they are.
const TELLING_ROWS: u64 = 1000;

/// What the JobManager does for a connector. It is asked about its own tables only; `store` is the cluster's stream store.
#[async_trait]
pub trait Control: Send + Sync {
    /// The splits of a table, where a new job begins to read them. This is asked again when a job is restored: what has come since is
    /// then read as well.
    async fn splits(&self, _store: &StoreClient, source: &NewSource<'_>) -> Result<DiscoveredSplits> {
        let kind = source.spec.connector.kind;
        Err(Error::new(Code::Unsupported, format!("connector {kind} is not a source")))
    }

    /// About how many rows a table has now; none: nobody can say.
    async fn rows(&self, _store: &StoreClient, _table: &ConnectorSpec) -> Option<u64> {
        None
    }

    /// How often the leader looks for splits that have come to a table while a job reads it; none: never. Such a table has no end.
    fn discovery_interval(&self, _table: &ConnectorSpec) -> Option<Duration> {
        None
    }

    /// The splits that a table has now, which a job reads already: new ones at their beginnings, whatever the table says of where a
    /// job begins. Those that the job knows may be left out. Of tables with a [`Control::discovery_interval`] only.
    async fn look_again(&self, _store: &StoreClient, source: &Reads<'_>) -> Result<Vec<SplitPosition>> {
        Err(Error::internal(format!("connector {} has no new splits", source.table.kind)))
    }

    /// What the tables hold at the moment, by source and split, as far as that can be said.
    async fn extents(
        &self,
        _store: &StoreClient,
        _sources: &[Reads<'_>],
    ) -> Result<BTreeMap<OperatorUid, BTreeMap<String, Extent>>> {
        Ok(BTreeMap::new())
    }

    /// What is no longer there of what would have to be read from these positions on; none: it is all there, or nobody can say.
    ///
    /// The error in `Ok` is `OFFSET_TRUNCATED`, with what is missing as its detail.
    async fn lost(
        &self,
        _store: &StoreClient,
        _sources: &[Reads<'_>],
        _positions: &[SourcePositions],
    ) -> Result<Option<Error>> {
        Ok(None)
    }

    /// Which tables, of those that are to be read on from these positions, were deleted, in words; none: they are all there.
    async fn deleted(
        &self,
        _store: &StoreClient,
        _sources: &[Reads<'_>],
        _positions: &[SourcePositions],
    ) -> Result<Option<String>> {
        Ok(None)
    }

    /// An attempt begins: these subtasks read these splits. With `pin_start`, where it starts is held until the job has a snapshot of its
    /// own; subtasks in `retained` run on from where they are.
    async fn assign(&self, _store: &StoreClient, _sources: &JobSources<'_>, _to: &Assignment<'_>) -> Result<()> {
        Ok(())
    }

    /// A snapshot begins: from now on, whatever it may have to be read again from stays there. A refusal ends it before any barrier is sent.
    /// Those in `superseded` go when it is complete.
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

    /// All subtasks have written their parts of a snapshot: these are its positions.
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

    /// A snapshot is complete: what lies before its positions is no longer needed for it.
    async fn keep(&self, _store: &StoreClient, _sources: &JobSources<'_>, _entry: &SnapshotEntry) -> Result<()> {
        Ok(())
    }

    /// A snapshot has failed: nothing is held for it any more.
    async fn give_up(&self, _store: &StoreClient, _sources: &JobSources<'_>, _snapshot: &SnapshotId) {}

    /// A snapshot was refused before it began. Only for whoever shows that to people.
    async fn note_refusal(
        &self,
        _store: &StoreClient,
        _sources: &JobSources<'_>,
        _snapshot: &SnapshotId,
        _reason: &Error,
    ) {
    }

    /// A snapshot is about to be deleted: nothing is held for it any more.
    async fn forget(&self, _store: &StoreClient, _sources: &JobSources<'_>, _snapshot: &SnapshotId) -> Result<()> {
        Ok(())
    }

    /// Records outside of Weir that a job has read all of its input, after its output is committed. It may be called repeatedly.
    async fn finish(&self, _sources: &JobSources<'_>) {}

    /// A job has ended: what it held by itself goes.
    async fn end(&self, _store: &StoreClient, _sources: &JobSources<'_>) {}

    /// Looks for snapshots that cannot be gone on from any more, because somebody has taken away by force what is to be read. This is
    /// called every few seconds, so that it should ask little.
    async fn look_for_losses(
        &self,
        _store: &StoreClient,
        _catalogue: &dyn Catalogue,
        _found: &mut Vec<Loss>,
    ) -> Result<()> {
        Ok(())
    }

    /// Before an attempt writes to a sink: leaves there what its subtasks know the place by, if a wrong one could look like the right
    /// one.
    async fn mark(&self, _job: &JobRecord, _sink: &CommittedSink) -> Result<()> {
        Ok(())
    }

    /// Commits and aborts the transactions of a sink as `settlement` specifies. `transactions` are those that it commits and that
    /// are not confirmed yet; success confirms each of them. This is called only for tables for which
    /// [`Connector::output`](weir_types::connector::Connector::output) returns a place.
    ///
    /// # Errors
    /// `OUTPUT_LOST` if the settlement was carried out except for transactions that no longer exist. The detail names them. The
    /// call is repeated after any other error.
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

    /// A job has ended and its output is settled for good: nothing but that stays behind. If it is abandoned, no other job goes on from it.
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
    /// What may be taken over from jobs that have ended.
    pub names: Names<'a>,
    /// A snapshot says where it goes on, in the splits that there were.
    pub is_restored: bool,
    /// The source's positions in that snapshot, or `None` if the snapshot does not have the source.
    pub restored_splits: Option<&'a [SplitPosition]>,
}

/// What may be done with names, as those of reader groups, that jobs which have ended still hold.
#[derive(Clone, Copy, Debug)]
pub enum Names<'a> {
    /// They are free: what bears them is deleted.
    TakeOver(&'a BTreeSet<JobId>),
    /// They would be free; nothing is changed.
    LookOver(&'a BTreeSet<JobId>),
}

impl Names<'_> {
    /// Whether a job's names are free.
    pub fn are_free_of(self, job: &JobId) -> bool {
        match self {
            Names::TakeOver(ended) | Names::LookOver(ended) => ended.contains(job),
        }
    }
}

/// What a source will read.
#[derive(Clone, Debug, PartialEq)]
pub struct DiscoveredSplits {
    /// All splits, at the positions where a new job begins.
    pub splits: Vec<SplitPosition>,
    /// The reader group of the stream store that keeps the job's place.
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

/// A job, with its sources that read tables of one connector.
#[derive(Clone, Debug)]
pub struct JobSources<'a> {
    /// The job.
    pub job: &'a JobRecord,
    /// These of its sources.
    pub reads: Vec<Reads<'a>>,
}

/// Who reads what in an attempt.
#[derive(Clone, Copy, Debug)]
pub struct Assignment<'a> {
    /// The attempt.
    pub attempt: Attempt,
    /// Splits and their readers, those of other connectors too.
    pub splits: &'a [SplitAssignment],
    /// The attempt does not start from a snapshot of the job itself.
    pub pin_start: bool,
    /// Subtasks that run on.
    pub retained: &'a BTreeSet<SubtaskKey>,
}

/// The catalogue of snapshots as it is at the moment.
pub trait Catalogue: Send + Sync {
    /// Shows it to `look`, which must be quick: nothing is committed meanwhile.
    fn show(&self, look: &mut dyn FnMut(&State));
}

impl dyn Catalogue + '_ {
    /// What `read` makes of it.
    pub fn read<R>(&self, read: impl FnOnce(&State) -> R) -> Option<R> {
        let mut read = Some(read);
        let mut found = None;
        self.show(&mut |state| found = read.take().map(|read| read(state)));
        found
    }
}

/// A snapshot that cannot be gone on from any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// Its job.
    pub job: JobId,
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// What has gone, and by what.
    pub reason: String,
}

/// What does it for a connector; none: there is nothing to be done.
pub fn of(kind: ConnectorKind) -> Option<&'static dyn Control> {
    CONNECTORS.iter().find(|(known, _)| *known == kind).map(|(_, control)| *control)
}

/// All there are.
pub fn all() -> impl Iterator<Item = &'static dyn Control> {
    CONNECTORS.iter().map(|(_, control)| *control)
}

/// About how many rows tables have, of those that say so soon and lie within the bounds. Whatever is wrong with one is found where it is
/// to be read.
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

/// How often new splits of a table are looked for while a job reads it; none: never.
pub fn discovery_interval(table: &ConnectorSpec) -> Option<Duration> {
    of(table.kind).and_then(|control| control.discovery_interval(table))
}

/// The sources of a job by the connector that they read tables of; those that have nothing outside of Weir are left out.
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

/// A table that keeps a job from ever finishing by itself.
fn endless_table(job: &JobRecord) -> Option<&str> {
    let is_endless = |Reads { source, table }: &Reads<'_>| {
        // A file ends without anybody knowing where.
        let has_open_split =
            table.kind != kinds::filesystem::KIND && source.splits.iter().any(|split| split.end.is_none());
        has_open_split || discovery_interval(table).is_some()
    };
    reads(&job.graph, &job.sources).into_iter().find(is_endless).map(|reads| reads.source.table.as_str())
}

/// The number of lost transactions that an error names.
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

/// The warning for a restored sink whose topic or stream is not the one that has the snapshot's transactions.
fn replaced_destination_warning(sink: &CommittedSink) -> String {
    format!(
        "{} is not the one to which the snapshot's transactions were written, so they are not committed now. Their rows are missing \
         unless the old job has committed them. If it has, SET '{IGNORE_LOST_OUTPUT}' = 'true' to suppress this warning",
        sink.place
    )
}

/// Runs file work on a thread of its own.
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
