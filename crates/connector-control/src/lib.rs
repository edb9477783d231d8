//! The JobManager code of connectors, which finds splits, pins input, and commits positions and output.
//!
//! Each connector implements the traits of the [`Capabilities`] that it has. A connector that needs none of them, such as a
//! generator, is not registered here.

pub mod bounds;
mod capabilities;
pub mod cloud_identity;
mod handle;
pub mod inference;
pub mod object_lines;
pub mod overwrites;
pub mod replication;
mod reuse;
pub mod schema_registry;
pub mod secrets;

pub mod filesystem;
mod http;
mod iceberg;
pub mod jdbc;
mod kafka;
pub mod mysql_cdc;
pub mod postgres_cdc;
mod search;
pub mod stream_store;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use weir_connector_kinds as kinds;
use weir_coordination::checkpoint::SubtaskKey;
use weir_coordination::metadata::{JobRecord, ReaderGroup, SourceRecord, State};
use weir_store_client::StoreClient;
use weir_types::connector::ConnectorKind;
use weir_types::deployment::SplitAssignment;
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec, SourceSpec, TableRows};
use weir_types::ids::{Attempt, JobId, SnapshotId};
use weir_types::input::ReplicationSlotId;
use weir_types::output::CommittedSink;
use weir_types::snapshot::{SourcePositions, SplitPosition};
use weir_types::transaction::IGNORE_LOST_OUTPUT;
use weir_types::{Code, Error, Result};

pub use self::capabilities::{
    Capabilities, CatalogManager, InputPinner, OutputCommitter, PositionCommitter, RetentionInspector, SlotManager,
    SnapshotTagger, SplitEnumerator, TableChecker, TableIdentifier, input_lost,
};
pub use self::handle::Handle;
pub use self::reuse::reusing_connections;

/// The connectors that work with an external system.
const CONNECTORS: &[(ConnectorKind, Registration)] = &[
    (kinds::filesystem::KIND, filesystem::REGISTRATION),
    (kinds::http::LOOKUP, http::REGISTRATION),
    (kinds::http::REST_LOOKUP, http::REGISTRATION),
    (kinds::http::ASYNC_SINK, http::REGISTRATION),
    (kinds::http::SINK, http::REGISTRATION),
    (kinds::iceberg::KIND, iceberg::REGISTRATION),
    (kinds::jdbc::KIND, jdbc::REGISTRATION),
    (kinds::kafka::KIND, kafka::REGISTRATION),
    (kinds::kafka::UPSERT_KIND, kafka::REGISTRATION),
    (kinds::mysql_cdc::KIND, mysql_cdc::REGISTRATION),
    (kinds::postgres_cdc::KIND, postgres_cdc::REGISTRATION),
    (kinds::search::ELASTICSEARCH_6, search::REGISTRATION),
    (kinds::search::ELASTICSEARCH_7, search::REGISTRATION),
    (kinds::search::ELASTICSEARCH_8, search::REGISTRATION),
    (kinds::search::OPENSEARCH, search::REGISTRATION),
    (kinds::search::OPENSEARCH_2, search::REGISTRATION),
    (kinds::stream_store::KIND, stream_store::REGISTRATION),
];

/// The entry points of a connector.
struct Registration {
    /// Creates the capabilities. A connector that uses the cluster's stream store keeps the client.
    capabilities: fn(&StoreClient) -> Capabilities,
    /// See [`discovery_interval`]. The leader's state machine calls it, so it must be pure.
    discovery_interval: fn(&ConnectorSpec) -> Option<Duration>,
    /// See [`replication_slot`]. It must be pure too.
    replication_slot: fn(&ConnectorSpec) -> Option<ReplicationSlotId>,
}

/// How long planning waits for the sizes of tables.
const SIZES_WITHIN: Duration = Duration::from_secs(2);

/// The minimum row count at which an unbounded table's size is used as an estimate. Jobs often start before their data
/// arrives.
const TELLING_ROWS: u64 = 1000;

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

impl Reads<'_> {
    /// Returns the source's splits among `positions` that a restored job would continue to read.
    pub fn unfinished_splits(&self, positions: &[SourcePositions]) -> Vec<SplitPosition> {
        let splits = positions.iter().filter(|of| of.uid == self.source.uid).flat_map(|of| &of.splits);
        splits.filter(|split| !split.finished).cloned().collect()
    }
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

/// Returns the capabilities of a connector.
pub fn of(store: &StoreClient, kind: ConnectorKind) -> Capabilities {
    registration(kind).map(|connector| (connector.capabilities)(store)).unwrap_or_default()
}

fn registration(kind: ConnectorKind) -> Option<&'static Registration> {
    CONNECTORS.iter().find(|(known, _)| *known == kind).map(|(_, registration)| registration)
}

/// Returns all connectors that pin input.
pub fn pinners(store: &StoreClient) -> Vec<Arc<dyn InputPinner>> {
    CONNECTORS.iter().filter_map(|(kind, _)| of(store, *kind).pins).collect()
}

/// Estimates the row counts of the tables that are within `bounds` and respond in time. Errors are ignored, because
/// they surface when a table is read.
pub async fn sizes(store: &StoreClient, tables: &[(&String, &ConnectorSpec)], bounds: &bounds::Bounds) -> TableRows {
    let mut sizes = TableRows::new();
    let measured = async {
        for (name, table) in tables {
            let Some(control) = of(store, table.kind).splits else { continue };
            let mut bounded = ConnectorSpec::clone(table);
            bounds.impose(&mut bounded);
            sizes.extend(control.rows(&bounded).await.map(|rows| (String::clone(name), rows)));
        }
    };
    let _in_time = tokio::time::timeout(SIZES_WITHIN, measured).await;
    sizes
}

/// Returns a table's split discovery interval, or `None` if discovery is off.
pub fn discovery_interval(table: &ConnectorSpec) -> Option<Duration> {
    (registration(table.kind)?.discovery_interval)(table)
}

/// Returns the replication slot that a table reads, if it uses one.
pub fn replication_slot(table: &ConnectorSpec) -> Option<ReplicationSlotId> {
    (registration(table.kind)?.replication_slot)(table)
}

/// Groups the sources of a job by connector, for the connectors that have the capability that `select` returns.
pub fn sources<'a, C>(
    store: &StoreClient,
    graph: &'a JobGraph,
    records: &'a [SourceRecord],
    select: fn(Capabilities) -> Option<C>,
) -> Vec<(C, Vec<Reads<'a>>)> {
    let reads = reads(graph, records);
    let mut groups = Vec::new();
    for (kind, _) in CONNECTORS {
        let own: Vec<_> = reads.iter().filter(|reads| reads.table.kind == *kind).copied().collect();
        if !own.is_empty()
            && let Some(capability) = select(of(store, *kind))
        {
            groups.push((capability, own));
        }
    }
    groups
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
pub fn endless_table(job: &JobRecord) -> Option<&str> {
    let mut sources = reads(&job.graph, &job.sources).into_iter();
    sources.find(|reads| !reads.table.kind.is_bounded(reads.table)).map(|reads| reads.source.table.as_str())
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

/// Like [`blocking`], for work that an outage can prolong. It would otherwise occupy the threads of all other jobs.
async fn on_own_thread<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let (sender, result) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("output".to_owned()).spawn(move || drop(sender.send(work())));
    thread.map_err(|error| Error::io("could not start a thread", &error))?;
    result.await.unwrap_or_else(|_| Err(Error::internal("a file operation was interrupted")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_source_is_a_generator_or_has_a_split_enumerator() {
        let store = StoreClient::connect("127.0.0.1:1").unwrap();
        for kind in kinds::ALL {
            let described = kind.descriptor();
            let finds = described.source && kind.generator().is_none();
            assert!(!finds || of(&store, *kind).splits.is_some(), "{kind}");
        }
    }
}
