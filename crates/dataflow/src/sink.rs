//! The trait that a sink connector implements.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use arrow::array::RecordBatch;
use arrow_schema::{DataType, Field, Schema, SchemaRef};
use async_trait::async_trait;
use weir_operators::dead_letters::Rejections;
use weir_operators::element::{Batch, Watermark};
use weir_operators::warnings::SourceWarnings;
use weir_types::dead_letters::ErrorMode;
use weir_types::debloat::DebloatTarget;
use weir_types::graph::{Exchange, JobGraph, Operator, OperatorSpec, SinkSpec};
use weir_types::ids::{BarrierId, JobId};
use weir_types::snapshot::Barrier;
use weir_types::store::StoreAddress;
use weir_types::{Error, Result};

use crate::delivery::Retractions;
use crate::output_position::OutputPosition;
pub use crate::runtime::isolation::IsConfined;
pub use crate::runtime::undo_log::ObsoleteRows;
use crate::write_lease::WriteLease;

/// The arguments from which a sink connector is built.
#[derive(Clone, Debug)]
pub struct SinkContext {
    /// The table to write to.
    pub spec: SinkSpec,
    /// The schema of the input rows.
    pub schema: SchemaRef,
    /// How the input retracts rows.
    pub retractions: Retractions,
    /// Whether the input consists of inserts, so that no row is a new version of another.
    pub is_append_only: bool,
    /// The runtime for network and file I/O.
    pub io: tokio::runtime::Handle,
    /// The address of the stream store.
    pub store_address: StoreAddress,
    /// The job's id, for names that must not collide with those of another job.
    pub job: JobId,
    /// The sink operator's uid.
    pub uid: String,
    /// The index of this subtask.
    pub subtask: u32,
    /// The number of subtasks of the sink.
    pub parallelism: u32,
    /// The attempt that starts this sink. The sink's output stays tagged with this attempt even if a later attempt
    /// takes the running subtask over.
    pub attempt: u32,
    /// Whether this attempt starts all subtasks of the sink. If not, some subtasks of older attempts keep running.
    pub replaces_all: bool,
    /// Whether the attempt has a marker file in the sink's output directory. If so, the sink must not write unless it
    /// can see that file.
    pub has_marker: bool,
    /// Whether the job takes periodic checkpoints. Without them, one transaction lasts until the job ends.
    pub has_checkpoints: bool,
    /// Limits the sink's buffers by the time needed to flush them, because a snapshot must wait for the flush.
    pub debloat: DebloatTarget,
    /// The warnings that `weir job show` displays. The chain shares them, so a key must include the table's name.
    pub warnings: SourceWarnings,
    /// The receiver of the rows that the destination rejects, unless they fail the job.
    pub rejections: Option<Rejections>,
    /// The job's other sinks that are committed with this one, if a sink of this connector has an error mode.
    pub peers: Vec<PeerSink>,
    /// The permission to write, which a sink must hold if its destination cannot fence a replaced attempt.
    pub lease: WriteLease,
    /// The rows of a failed attempt that the table may still hold.
    pub obsolete_rows: ObsoleteRows,
    /// How far the sink has written, if it can tell from that whether its destination has lost rows.
    pub position: OutputPosition,
}

/// Another sink of the job, whose rows can decide whether a destination rejects those of this one.
#[derive(Clone, Debug)]
pub struct PeerSink {
    /// The table that it writes.
    pub spec: SinkSpec,
    /// The schema of its input rows.
    pub schema: SchemaRef,
    /// Its operator's uid.
    pub uid: String,
    /// The number of its subtasks.
    pub parallelism: u32,
    /// Whether barriers reach it through this sink's chain and an exchange.
    pub is_downstream: bool,
}

impl PeerSink {
    /// Returns [`SinkContext::peers`] for a sink.
    pub(crate) fn all(graph: &JobGraph, sink: &Operator, spec: &SinkSpec) -> Vec<Self> {
        let mut sinks = Vec::new();
        for operator in &graph.operators {
            if let OperatorSpec::Sink(other) = &operator.spec
                && other.connector.kind.as_str() == spec.connector.kind.as_str()
            {
                sinks.push((operator, other));
            }
        }
        if sinks.iter().all(|(_, other)| other.connector.error_mode() == ErrorMode::Fail) {
            return Vec::new();
        }
        let chains = graph.chain_of_each();
        let chain = |id| chains.get(&id).map(|(chain, _)| *chain);
        let mut downstream = BTreeSet::new();
        for operator in &graph.operators {
            for edge in graph.inputs(operator.id) {
                let leaves_chain = edge.exchange != Exchange::Chained && chain(edge.from) == chain(sink.id);
                if leaves_chain || downstream.contains(&edge.from) {
                    downstream.insert(operator.id);
                }
            }
        }
        let peers = sinks.into_iter().filter(|(operator, _)| operator.id != sink.id);
        let peers = peers.filter_map(|(operator, other)| {
            Some(Self {
                spec: other.clone(),
                schema: Arc::clone(&operator.schema),
                uid: operator.uid.clone()?,
                parallelism: chains.get(&operator.id)?.1.get(),
                is_downstream: downstream.contains(&operator.id),
            })
        });
        peers.collect()
    }
}

/// Counts the rows that a sink has accepted and its destination has not acknowledged. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct PendingRows(Arc<AtomicU64>);

impl PendingRows {
    /// Records rows before they are queued.
    pub fn add(&self, rows: usize) {
        self.0.fetch_add(rows as u64, Ordering::Relaxed);
    }

    /// Records that the destination has acknowledged rows.
    pub fn remove(&self, rows: usize) {
        self.0.fetch_sub(rows as u64, Ordering::Relaxed);
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Resolves when all rows written before the barrier are durable. The result is the data that the snapshot must store
/// for the sink, if any.
pub type Prepared = Pin<Box<dyn Future<Output = Result<Option<Vec<u8>>>> + Send>>;

/// Writes the rows of one sink subtask. All methods run on the compute thread, so blocking work belongs on
/// [`SinkContext::io`].
///
/// An exactly-once sink performs the first phase of a two-phase commit in [`Sink::prepare`]. The JobManager performs
/// the second phase.
///
/// # Sample sequence of calls
///
/// A sink receives a batch, a watermark and a barrier, and then one more batch before the input ends. The sequence
/// omits `poll_broken`.
///
/// ```text
/// ready().await                 the sink has started
/// write(batch)
/// ready().await                 awaited after every step of the task loop; waiting here is backpressure
/// advance(watermark)
/// ready().await
/// prepare(barrier) -> prepared  the snapshot is acknowledged after `prepared` has resolved
/// ready().await
/// write(batch)                  belongs to the next snapshot; `prepared` may still be pending
/// ready().await
/// committed(barrier.id)         the snapshot has completed; this call may never come
/// advance(Watermark::MAX)       the input has ended
/// ready().await
/// finish().await
/// ```
#[async_trait(?Send)]
pub trait Sink {
    /// Encodes a batch and queues it for writing. This method never blocks.
    ///
    /// # Errors
    /// Returns an error that fails the job, for example if a row cannot be encoded or an earlier write has failed.
    fn write(&mut self, batch: &Batch) -> Result<()>;

    /// Like [`Sink::write`], for the corrections of an update. They need not continue the changelog of the input.
    ///
    /// # Errors
    /// As [`Sink::write`].
    fn correct(&mut self, corrections: &Batch) -> Result<()> {
        self.write(corrections)
    }

    /// Waits until the queue has capacity for more rows. The method must be cancel safe.
    ///
    /// # Errors
    /// Returns an error if the sink has failed.
    async fn ready(&mut self) -> Result<()>;

    /// Starts writing all buffered rows. [`Sink::ready`] then waits until the sink has reported each of them to
    /// [`SinkContext::rejections`]. Only a sink with that handle is flushed, before each barrier.
    ///
    /// # Errors
    /// Returns an error if the sink has failed.
    fn flush(&mut self) -> Result<()>;

    /// Called before [`Sink::before_commit`] once the sink has received the results of all input of a failed attempt, or
    /// will not receive them in this job. The call can be repeated.
    ///
    /// # Errors
    /// Returns an error if the sink has failed.
    fn end_replay(&mut self) -> Result<()> {
        Ok(())
    }

    /// Called before a barrier, or with [`END_OF_INPUT`](weir_types::output::END_OF_INPUT) before [`Sink::finish`].
    /// `is_last` is set if the subtask may end there. A sink that has more to do first, such as reporting the rows that its commit would
    /// reject, starts that work and returns true. The call is then repeated after [`Sink::ready`].
    ///
    /// # Errors
    /// Returns an error if the sink has failed.
    fn before_commit(&mut self, _barrier: BarrierId, _is_last: bool) -> Result<bool> {
        Ok(false)
    }

    /// Returns an error as soon as the sink has failed, even if it has nothing to write. The subtask polls this while
    /// it waits for input. A sink implements it if its receiver can disconnect.
    fn poll_broken(&mut self, _cx: &mut Context<'_>) -> Poll<Error> {
        Poll::Pending
    }

    /// Returns the counter that is reported as the sink's lag, if it has one. Called once, when the subtask starts.
    fn pending_rows(&self) -> Option<PendingRows> {
        None
    }

    /// Called when event time has advanced. All rows that precede the watermark have been passed to [`Sink::write`]. A
    /// watermark is delivered before the barrier whose snapshot includes it.
    fn advance(&mut self, _watermark: Watermark) {}

    /// Called at a barrier. Starts making all rows written so far durable, and returns a future that the subtask awaits
    /// while it processes further rows.
    ///
    /// Output that is committed with snapshots does not become visible yet. The JobManager commits it when this
    /// snapshot, or a later one that includes the output, has completed.
    ///
    /// # Errors
    /// Returns an error if the sink has failed.
    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared>;

    /// Notifies the sink that the snapshot of this barrier has completed, so that all output prepared up to the barrier
    /// is certain to be committed. The notification may be lost.
    fn committed(&mut self, _barrier: BarrierId) {}

    /// Called when all input has ended. Makes the remaining output durable under
    /// [`END_OF_INPUT`](weir_types::output::END_OF_INPUT).
    ///
    /// An exactly-once sink returns its uncommitted transactions, in the same encoding as [`Sink::prepare`].
    ///
    /// # Errors
    /// Returns an error if the output cannot be made durable.
    async fn finish(&mut self) -> Result<Option<Vec<u8>>>;
}

/// The metadata key of a [`removed_column`].
const REMOVED: &str = "weir.removed";

/// Returns the field of a column that an update has removed from a changelog. The retractions of old rows have such columns
/// after those of the sink, because a retraction must equal the row that was written.
pub(crate) fn removed_column(name: &str, data_type: DataType) -> Field {
    Field::new(name, data_type, true).with_metadata([(REMOVED, "")])
}

/// Appends the removed columns of `batch`, if it retracts the rows of an earlier version, to other columns of the same rows.
///
/// # Errors
/// `INTERNAL` if the numbers of rows differ.
pub fn with_removed_columns(rows: RecordBatch, batch: &Batch) -> Result<RecordBatch> {
    let all = batch.rows.schema_ref().fields();
    let Some(first) = all.iter().position(|field| field.metadata().contains_key(REMOVED)) else { return Ok(rows) };
    let schema = Schema::new([rows.schema_ref().fields().as_ref(), &all[first..]].concat());
    RecordBatch::try_new(schema.into(), [rows.columns(), &batch.rows.columns()[first..]].concat())
        .map_err(|error| Error::internal("could not add the removed columns").with_detail(error.to_string()))
}
