//! The part of the task loop that orders the initial rows of an update, the input and the barriers.
//!
//! Invariant: no subtask takes a snapshot or finishes before it has emitted its last initial row.

use std::collections::VecDeque;

use tokio::time::Instant;

use super::{Input, Subtask, Work};
use crate::runtime::admission::{Admission, Obstacle, admit};
use crate::runtime::handover::InitialRows;

/// The initial rows that a subtask has yet to emit.
pub(super) struct PendingHandover {
    pub(super) rows: InitialRows,
    phase: InputPhase,
    /// The work that must follow the last row.
    postponed: VecDeque<Work>,
}

/// The state of the input during a handover.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InputPhase {
    NotStarted,
    Reading,
    Paused,
}

impl PendingHandover {
    /// With `is_concurrent`, the subtask reads its input between the rows.
    pub(super) fn new(rows: InitialRows, is_concurrent: bool) -> Self {
        let phase = if is_concurrent { InputPhase::Reading } else { InputPhase::NotStarted };
        Self { rows, phase, postponed: VecDeque::new() }
    }

    fn pause(&mut self) {
        if self.phase == InputPhase::Reading {
            self.phase = InputPhase::Paused;
        }
    }

    /// Returns the obstacle that the remaining rows are for a barrier.
    pub(super) fn obstacle(&self) -> Obstacle {
        if self.blocks_input() { Obstacle::InitialRows } else { Obstacle::Corrections }
    }

    pub(super) fn blocks_input(&self) -> bool {
        self.phase != InputPhase::Reading
    }
}

impl Subtask {
    /// Returns `work`, its replacement, or `None` if it must wait for the end of the handover.
    pub(super) fn during_handover(&mut self, work: Work) -> Option<Work> {
        let Some(handover) = &mut self.handover else { return Some(work) };
        if let Work::Barrier(aligned) = &work
            && let Admission::Decline(error) = admit(aligned.barrier().purpose(), Obstacle::Corrections)
        {
            return Some(Work::Decline(aligned.barrier().clone(), error));
        }
        match work {
            Work::Barrier(_) | Work::End => {
                handover.postponed.push_back(work);
                handover.postponed.append(&mut self.work);
                handover.pause();
                return None;
            }
            _ if !self.chain.can_record_newer_keys() => handover.pause(),
            _ => {}
        }
        Some(work)
    }

    /// Continues with the input after the last initial row.
    pub(super) fn end_handover(&mut self) {
        let Some(PendingHandover { phase, mut postponed, .. }) = self.handover.take() else { return };
        self.chain.end_corrections();
        self.work.append(&mut postponed);
        match (phase, &mut self.input) {
            (InputPhase::NotStarted, _) => self.start_source(),
            (InputPhase::Paused, Input::Source(reader)) => reader.restart_idle_timeouts(Instant::now()),
            _ => {}
        }
    }
}
