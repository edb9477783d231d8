//! One subtask: an operator chain with its inputs and outputs, and the task loop that drives it.
//!
//! Invariants:
//!
//! - All input of the chain passes through one queue of [`Work`], in the order of arrival.
//! - The loop takes a step only when there is capacity downstream.
//! - Data never delays a control message by more than one step.
//! - A failed snapshot is declined and does not end the subtask, unless spilled state is unreadable or the job was
//!   drained.
//!
//! A subtask ends as follows:
//!
//! - A source subtask that has read all of its splits sends the maximum watermark, reports [`SubtaskEvent::Drained`]
//!   and keeps running. Its channels stay open and it acknowledges barriers with its final positions, so that snapshots
//!   continue while other subtasks are still reading. It ends its channels on [`Control::Finish`].
//! - After the barrier of a stop, a source emits nothing until [`Control::Outcome`] reports the result of the snapshot.
//!   If the snapshot completed, the source ends. If it failed, a suspended source resumes reading, and a drained source
//!   fails because its windows have already fired.
//! - Every other subtask ends when all of its inputs have ended. The end of input alone fires no windows or timers.
//!   Only the maximum watermark fires the remaining ones, and only a source sends it.

mod build;
mod deferred_watermark;
mod keyed;
mod lineage;
mod run;
mod snapshot;

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use weir_state::LocalCopies;
use weir_types::control::SnapshotDeclined;
use weir_types::debloat::DebloatTarget;
use weir_types::deployment::ChannelId;
use weir_types::ids::{BarrierId, SubtaskId};
use weir_types::snapshot::{Barrier, SplitPosition, SubtaskSnapshot};
use weir_types::transaction::SinkTransaction;
use weir_types::{Error, Result};

use crate::ConnectorFactory;
use crate::element::{Batch, Watermark};
use crate::runtime::chain::OperatorChain;
use crate::runtime::channel::{ChannelReceiver, ChannelSender};
use crate::runtime::exchange::BatchLimits;
use crate::runtime::grants::SnapshotGrants;
use crate::runtime::input_gate::{AlignedBarrier, InputGate};
use crate::runtime::memory::MemoryBudget;
use crate::runtime::metrics::SubtaskMetrics;
use crate::runtime::plan::SubtaskPlan;
use crate::runtime::source_reader::SourceReader;
use deferred_watermark::DeferredWatermark;
pub use keyed::maker as keyed_maker;
use snapshot::Snapshots;

/// What a subtask is told.
#[derive(Clone, Debug)]
pub enum Control {
    /// Let a barrier in. Only sources heed it: to all others it comes with the data.
    Trigger(Barrier),
    /// A snapshot has ended.
    Outcome {
        /// Its barrier.
        barrier: BarrierId,
        /// Why it failed; none: it completed.
        failure: Option<Error>,
    },
    /// Splits have come to the source's table.
    AddSplits {
        /// Those that this subtask reads; it may have been told before.
        splits: Vec<SplitPosition>,
        /// Event time waits for them, and they are not read yet.
        are_held: bool,
    },
    /// Every source subtask of the attempt is drained: end.
    Finish,
    /// Stop at once.
    Cancel,
}

/// What a subtask reports while it runs.
#[derive(Clone, Debug, PartialEq)]
pub enum SubtaskEvent {
    /// A source subtask has nothing more to read; see the module's documentation.
    Drained(SubtaskId),
    /// The subtask's part of a snapshot is durable.
    SnapshotAcked(SubtaskSnapshot),
    /// The subtask takes no part in a snapshot.
    SnapshotDeclined(SnapshotDeclined),
}

/// How a subtask ended well.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All inputs have ended and all output is durable. These transactions still have to be committed.
    Finished(Vec<SinkTransaction>),
    /// It was told to stop.
    Cancelled,
}

/// What a subtask is built from.
pub struct SubtaskContext<'a> {
    /// What to run.
    pub plan: SubtaskPlan,
    /// Builds its connectors.
    pub factory: &'a dyn ConnectorFactory,
    /// One receiver for each of the plan's inputs.
    pub inputs: Vec<(ChannelId, ChannelReceiver)>,
    /// One sender for each of the plan's outputs.
    pub outputs: Vec<(ChannelId, ChannelSender)>,
    /// What it is told.
    pub control: mpsc::Receiver<Control>,
    /// What it reports.
    pub events: mpsc::Sender<SubtaskEvent>,
    /// Where connectors run network and file work.
    pub io: Handle,
    /// Where snapshot files are written.
    pub files: Handle,
    /// What snapshots may write.
    pub grants: Arc<SnapshotGrants>,
    /// Files of checkpoints that are kept on this machine.
    pub copies: Arc<LocalCopies>,
    /// Its counters.
    pub metrics: Arc<SubtaskMetrics>,
    /// The TaskManager's memory.
    pub memory: Arc<MemoryBudget>,
    /// Bounds the batches of its source and the buffers of its sinks in time.
    pub debloat: DebloatTarget,
}

/// A subtask that is ready to run. Not `Send`: it is built and run on the compute thread of its slot.
pub struct Subtask {
    id: SubtaskId,
    input: Input,
    chain: OperatorChain,
    limits: BatchLimits,
    control: mpsc::Receiver<Control>,
    snapshots: Snapshots,
    metrics: Arc<SubtaskMetrics>,
    work: VecDeque<Work>,
    triggers: VecDeque<Barrier>,
    phase: Phase,
    rows_in: u64,
    deferred_watermark: DeferredWatermark,
}

/// Where a chain's rows come from.
#[expect(clippy::large_enum_variant, reason = "a subtask has one, and asks it for every batch")]
enum Input {
    Gate(InputGate),
    Source(SourceReader),
}

/// What is to be done to the chain, in order.
#[derive(Debug)]
pub enum Work {
    /// Rows of one of the head's inputs to process.
    Rows {
        /// Which input.
        input: usize,
        /// The rows.
        batch: Batch,
        /// What late ones are judged by, see [`Collector::passed`](crate::operator::Collector::passed).
        passed: Watermark,
    },
    /// More to emit of what the last rows have led to.
    More,
    /// Small batches to process as one, and what late rows are judged by.
    Join(Vec<Batch>, Watermark),
    /// Event time to advance.
    Watermark(Watermark),
    /// Operators to tell that the clock has come to what they waited for.
    Clock,
    /// No rows come for now.
    Idle,
    /// A snapshot to take.
    Barrier(AlignedBarrier),
    /// A snapshot that the subtask takes no part in.
    Decline(Barrier, Error),
    /// The source is read to its end.
    Drained,
    /// Nothing follows.
    End,
}

/// Whether a source may be read.
#[derive(Debug)]
enum Phase {
    /// Yes, if it has not ended.
    Reading,
    /// Not before the outcome of this stop is known.
    Stopping(Barrier),
    /// No more.
    Ending,
}

impl Subtask {
    /// Which subtask.
    pub fn id(&self) -> &SubtaskId {
        &self.id
    }

    /// Builds the chain, its connectors and its exchanges, and takes back state, which a blocking thread of the present
    /// runtime reads.
    ///
    /// # Errors
    /// If a connector refuses its options, an expression does not decode, channels are missing, or state is damaged.
    pub async fn build(context: SubtaskContext<'_>) -> Result<Self> {
        build::build(context).await
    }
}

#[cfg(test)]
mod late_tests;

#[cfg(test)]
mod tests;

#[cfg(test)]
mod window_tests;
