//! Decides what a barrier does when it meets an obstacle on its way through a subtask.
//!
//! The task loop finds the obstacles in the order of [`Obstacle`], and asks [`admit`] about each. No other code
//! distinguishes barriers in order to delay, advance or decline them.

use weir_types::snapshot::BarrierPurpose;
use weir_types::{Code, Error};

/// A reason why a subtask cannot take a snapshot at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The subtask has not processed the rows that it read before the barrier.
    QueuedWork,
    /// The subtask emits the initial rows of an update, and reads no input meanwhile.
    InitialRows,
    /// The subtask emits the corrections of an update between the results of its input.
    Corrections,
    /// The subtask sends stored rows to shadows between the results of its input.
    Seeds,
    /// The shadow source of an update has not reached the position of the old version for this barrier, or the old
    /// version is within a split that has no positions.
    ReplayMark,
    /// A shadow source is still replaying the input that precedes the old version's position.
    Replay,
    /// The source has processed only a part of a batch, and no position corresponds to that point.
    PartialBatch,
    /// The source is within a transaction of its database, or within its first listing.
    SourceTransaction,
    /// An earlier barrier has stopped the source.
    Stopping,
    /// Rows precede the barrier in the input channels.
    Backlog,
    /// A watermark waits for the end of a lazy restore.
    DeferredWatermark,
    /// A watermark waits for more rows, because it would load spilled keys.
    PacedWatermark,
    /// Asynchronous calls have not returned.
    PendingCalls,
    /// A sink has not reported which of its rows the destination rejects.
    SinkRejections,
    /// An operator must expire or spill state first.
    StateMaintenance,
    /// A row has failed, but a retraction may still cancel it.
    UnretractedRow,
}

/// The effect of an obstacle on a barrier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The barrier waits until the obstacle is gone.
    Wait,
    /// The barrier proceeds, and the snapshot accounts for the unfinished work.
    Overtake,
    /// The snapshot fails.
    Decline(Error),
}

/// Returns the effect of an obstacle on a barrier with the given purpose.
pub(crate) fn admit(purpose: BarrierPurpose, obstacle: Obstacle) -> Admission {
    let is_checkpoint = purpose == BarrierPurpose::Checkpoint;
    match obstacle {
        // Only the same plan can restore stored rows, so neither a savepoint nor the switch of an update may have any.
        Obstacle::Backlog | Obstacle::PendingCalls if is_checkpoint => Admission::Overtake,
        Obstacle::PacedWatermark if is_checkpoint => Admission::Overtake,
        // The checkpoint marks its shadows as incomplete, so the update cannot switch at it.
        Obstacle::Seeds if is_checkpoint => Admission::Overtake,
        // Waiting would block the input after the barrier, and the leader repeats a checkpoint.
        Obstacle::Corrections if is_checkpoint => Admission::Decline(
            Error::new(Code::Cancelled, "a sink is still receiving the corrections of an update")
                .with_hint("Try again when `weir update JOB --status` shows COMPLETED."),
        ),
        // These resolve after the barrier, provided that the subtask continues.
        Obstacle::Replay | Obstacle::DeferredWatermark | Obstacle::UnretractedRow if !purpose.stops_input() => {
            Admission::Overtake
        }
        Obstacle::UnretractedRow => Admission::Decline(
            Error::unavailable("a row failed evaluation and has not been retracted yet")
                .with_hint("Try again: such a row is either retracted shortly or fails the job."),
        ),
        Obstacle::Stopping => Admission::Decline(Error::new(Code::FailedPrecondition, "the job is stopping")),
        Obstacle::QueuedWork
        | Obstacle::InitialRows
        | Obstacle::Corrections
        | Obstacle::Seeds
        | Obstacle::ReplayMark
        | Obstacle::Replay
        | Obstacle::PartialBatch
        | Obstacle::SourceTransaction
        | Obstacle::Backlog
        | Obstacle::DeferredWatermark
        | Obstacle::PacedWatermark
        | Obstacle::PendingCalls
        | Obstacle::SinkRejections
        | Obstacle::StateMaintenance => Admission::Wait,
    }
}

impl Obstacle {
    /// Returns whether a barrier with this purpose proceeds despite the obstacle.
    pub(crate) fn is_overtaken_by(self, purpose: BarrierPurpose) -> bool {
        admit(purpose, self) == Admission::Overtake
    }

    /// Completes the sentence "the barrier waits for …".
    pub(crate) fn description(self) -> &'static str {
        match self {
            Self::QueuedWork | Self::PartialBatch | Self::Backlog => "the rows that precede it",
            Self::InitialRows | Self::Corrections => "the corrections of an update",
            Self::Seeds => "the stored rows of a new table",
            Self::ReplayMark | Self::Replay => "the replay of an update",
            Self::SourceTransaction => "the end of a source transaction or listing",
            Self::Stopping => "the end of the job",
            Self::DeferredWatermark => "the end of a restore",
            Self::PacedWatermark => "the timers of spilled keys",
            Self::PendingCalls => "the results of asynchronous calls",
            Self::SinkRejections => "the response of a sink",
            Self::StateMaintenance => "state to be expired or spilled",
            Self::UnretractedRow => "the retraction of a failed row",
        }
    }
}

#[cfg(test)]
mod tests {
    use BarrierPurpose::{Checkpoint, Drain, Pause, Savepoint, Suspend};

    use super::*;

    fn outcomes(obstacle: Obstacle) -> String {
        let letter = |purpose| match admit(purpose, obstacle) {
            Admission::Wait => 'w',
            Admission::Overtake => 'o',
            Admission::Decline(_) => 'd',
        };
        [Checkpoint, Savepoint, Pause, Suspend, Drain].into_iter().map(letter).collect()
    }

    #[test]
    fn only_a_plain_checkpoint_stores_rows_and_no_work_is_left_when_the_input_stops() {
        assert_eq!([Obstacle::Backlog, Obstacle::PendingCalls].map(outcomes), ["owwww"; 2]);
        assert_eq!([Obstacle::Replay, Obstacle::DeferredWatermark].map(outcomes), ["oowww"; 2]);
        assert_eq!([Obstacle::PacedWatermark, Obstacle::Seeds].map(outcomes), ["owwww"; 2]);
        assert_eq!(outcomes(Obstacle::UnretractedRow), "ooddd");
        assert_eq!(outcomes(Obstacle::Corrections), "dwwww");
        assert_eq!([Obstacle::SourceTransaction, Obstacle::PartialBatch].map(outcomes), ["wwwww"; 2]);
    }
}
