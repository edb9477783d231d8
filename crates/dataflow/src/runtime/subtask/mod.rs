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

mod activation;
mod barriers;
mod build;
mod channel_groups;
mod clocks;
mod deferred_watermark;
mod handover;
mod keyed;
mod lineage;
pub(super) mod merge_trial;
mod mini_batch;
mod percentiles;
mod postponement;
mod refreshes;
mod row_order;
mod run;
mod snapshot;

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use weir_functions::user::FunctionRuntime;
use weir_operators::element::{Batch, Watermark};
use weir_state::LocalCopies;
use weir_types::control::SnapshotDeclined;
use weir_types::debloat::DebloatTarget;
use weir_types::deployment::ChannelId;
use weir_types::event_time::{PeerTime, SourceReport};
use weir_types::ids::{BarrierId, SubtaskId};
use weir_types::snapshot::{Barrier, SplitPosition, SubtaskSnapshot};
use weir_types::transaction::SinkTransaction;
use weir_types::{Error, Result};

use crate::ConnectorFactory;
use crate::runtime::admission::Obstacle;
use crate::runtime::backlogs::{BacklogReporter, Backlogs};
use crate::runtime::chain::OperatorChain;
use crate::runtime::channel::{ChannelReceiver, ChannelSender};
use crate::runtime::exchange::BatchLimits;
use crate::runtime::grants::SnapshotGrants;
use crate::runtime::handover::Injection;
use crate::runtime::in_flight::InputEdges;
use crate::runtime::input_gate::AlignedBarrier;
use crate::runtime::key_sampler::KeySampler;
use crate::runtime::memory::MemoryBudget;
use crate::runtime::metrics::SubtaskMetrics;
use crate::runtime::overtaking::OvertakingGate;
use crate::runtime::packs::Packer;
use crate::runtime::plan::SubtaskPlan;
use crate::runtime::source_reader::SourceReader;
use activation::PendingActivations;
use deferred_watermark::DeferredWatermark;
pub use keyed::maker as keyed_maker;
use mini_batch::MiniBatcher;
pub(super) use percentiles::{summarizers_of_input, summarizers_of_output};
use snapshot::Snapshots;

/// A command to a subtask.
#[derive(Clone, Debug)]
pub enum Control {
    /// Starts a snapshot. A source injects the barrier. Other subtasks receive it through their inputs, and read ahead
    /// for it if the checkpoint is unaligned.
    Trigger(Barrier),
    /// A snapshot has ended.
    Outcome {
        /// Its barrier.
        barrier: BarrierId,
        /// The reason why the snapshot failed, or `None` if it completed.
        failure: Option<Error>,
    },
    /// New splits were discovered for the source's table.
    AddSplits {
        /// The splits assigned to this subtask. They may include splits that were sent before.
        splits: Vec<SplitPosition>,
        /// Whether the splits only hold back the watermark and must not be read yet.
        are_held: bool,
    },
    /// No job or retained snapshot needs the source's log before this offset.
    ReleaseInput(u64),
    /// No state ages for this many milliseconds, because the job is stalled.
    PauseTtl(u64),
    /// The answer to a [`SubtaskEvent::SourceReport`].
    PeerTime(PeerTime),
    /// Ends the subtask, because every source subtask of the attempt is drained.
    Finish,
    /// Stops the subtask immediately.
    Cancel,
}

/// An event that a running subtask reports.
#[derive(Clone, Debug, PartialEq)]
pub enum SubtaskEvent {
    /// A source subtask has read all of its splits. It keeps acknowledging barriers until it receives
    /// `Control::Finish`.
    Drained(SubtaskId),
    /// A source subtask reports its event time.
    SourceReport(SourceReport),
    /// The subtask's part of a snapshot is durable.
    SnapshotAcked(SubtaskSnapshot),
    /// The subtask has declined a snapshot.
    SnapshotDeclined(SnapshotDeclined),
}

/// The result of a subtask that ended without an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All inputs have ended and all output is durable. These transactions still have to be committed.
    Finished(Vec<SinkTransaction>),
    /// The subtask was cancelled.
    Cancelled,
}

/// The plan and the resources from which a subtask is built.
pub struct SubtaskContext<'a> {
    /// The plan of the subtask.
    pub plan: SubtaskPlan,
    /// Builds its connectors.
    pub factory: &'a dyn ConnectorFactory,
    /// Starts the workers of its user-defined functions.
    pub functions: Option<Arc<dyn FunctionRuntime>>,
    /// One receiver for each of the plan's inputs.
    pub inputs: Vec<(ChannelId, ChannelReceiver)>,
    /// One sender for each of the plan's outputs.
    pub outputs: Vec<(ChannelId, ChannelSender)>,
    /// The channel on which the subtask receives commands.
    pub control: mpsc::Receiver<Control>,
    /// The channel on which the subtask reports events.
    pub events: mpsc::Sender<SubtaskEvent>,
    /// The runtime for the connectors' network and file I/O.
    pub io: Handle,
    /// The runtime that writes snapshot files.
    pub files: Handle,
    /// The grants that limit how many bytes snapshots may write.
    pub grants: Arc<SnapshotGrants>,
    /// The local copies of checkpoint files.
    pub copies: Arc<LocalCopies>,
    /// Packs the small checkpoint files of the job's subtasks on this TaskManager.
    pub packer: Arc<Packer>,
    /// The backlogs of the job's sources on this TaskManager.
    pub backlogs: Arc<Backlogs>,
    /// Its counters.
    pub metrics: Arc<SubtaskMetrics>,
    /// The TaskManager's memory budget.
    pub memory: Arc<MemoryBudget>,
    /// The debloating target, which limits source batches and sink buffers by the time needed to process them.
    pub debloat: DebloatTarget,
}

/// A subtask that is ready to run. Not `Send`: it is built and run on the compute thread of its slot.
pub struct Subtask {
    id: SubtaskId,
    input: Input,
    input_edges: InputEdges,
    key_sampler: KeySampler,
    chain: OperatorChain,
    clocks: clocks::OperatorClocks,
    tallies: crate::runtime::failed_rows::SubtaskTallies,
    limits: BatchLimits,
    control: mpsc::Receiver<Control>,
    snapshots: Snapshots,
    metrics: Arc<SubtaskMetrics>,
    /// Present if the subtask may delay the rows of its input gate.
    mini_batcher: Option<MiniBatcher>,
    /// Present if the subtask reads a source.
    backlog: Option<BacklogReporter>,
    work: VecDeque<Work>,
    triggers: VecDeque<Barrier>,
    /// The obstacle for which a barrier has waited last.
    delayed: Option<(BarrierId, Obstacle)>,
    phase: Phase,
    rows_in: u64,
    deferred_watermark: DeferredWatermark,
    /// Whether the input is idle, but the outputs are not because asynchronous results are outstanding.
    is_idle_deferred: bool,
    activations: PendingActivations,
    handover: Option<handover::PendingHandover>,
    /// Whether a source waits for a snapshot, which shows that all sinks have written their corrections.
    is_held: bool,
}

/// The input of a chain.
enum Input {
    Gate(Box<OvertakingGate>),
    Source(Box<SourceReader>),
}

/// An item in the ordered queue of work for a chain.
#[derive(Debug)]
pub enum Work {
    /// Process a batch from one input of the head operator.
    Rows {
        /// The index of the input.
        input: usize,
        /// The rows.
        batch: Batch,
        /// The partition watermark that determines lateness. See
        /// [`Collector::passed`](weir_operators::operator::Collector::passed).
        passed: Watermark,
    },
    /// Process several batches of one input as one, whatever its size.
    MiniBatch {
        /// The index of the input.
        input: usize,
        /// The rows.
        parts: Vec<Batch>,
        /// The partition watermark that determines lateness.
        passed: Watermark,
    },
    /// Add a batch of the only input to a mini-batch on disk.
    Postpone(Batch),
    /// Process the mini-batch on disk key by key. The watermark determines lateness.
    Postponed(Watermark),
    /// Emit more output for the last batch.
    More,
    /// Emit the results of asynchronous operators.
    Results,
    /// Concatenate small batches and process them as one. The watermark determines lateness.
    Concatenate(Vec<Batch>, Watermark),
    /// Advance the watermark.
    Watermark(Watermark),
    /// Fire the due processing-time timers.
    Clock,
    /// Emit the dead letters of the source.
    DeadLetters(Batch),
    /// Deliver rows of a handover.
    Inject(Injection),
    /// Mark the outputs as idle.
    Idle,
    /// Tell the consumers that an input channel, or the source for `None`, is no longer idle.
    Activation(Option<usize>),
    /// Take a snapshot.
    Barrier(AlignedBarrier),
    /// Decline a snapshot.
    Decline(Barrier, Error),
    /// Report that the source has read all of its splits.
    Drained,
    /// Finish the subtask. No work follows.
    End,
}

/// The phase of a subtask, which determines whether its source may be read.
#[derive(Debug)]
enum Phase {
    /// The source is read until it ends.
    Reading,
    /// Reading is paused until the outcome of this stop barrier's snapshot is known.
    Stopping(Barrier),
    /// Reading has stopped permanently.
    Ending,
}

impl Subtask {
    /// Provides the connectors with which a shadow source of an update opens its table again.
    pub fn set_connectors(&mut self, connectors: Arc<dyn ConnectorFactory>) {
        if let Input::Source(reader) = &mut self.input {
            reader.set_connectors(connectors);
        }
    }

    /// Returns the id of the subtask.
    pub fn id(&self) -> &SubtaskId {
        &self.id
    }

    /// Builds the chain, its connectors and its exchanges, and restores its state. A blocking thread of the current
    /// runtime reads the snapshot.
    ///
    /// # Errors
    /// If a connector rejects its options, an expression does not decode, channels are missing, or state is damaged.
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
