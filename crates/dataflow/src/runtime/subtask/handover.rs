//! The part of the task loop that orders the initial rows of an update, the input and the barriers.
//!
//! Invariant: no subtask takes a snapshot or finishes before it has emitted its last initial row.

use std::collections::VecDeque;

use tokio::time::Instant;
use weir_types::snapshot::{Barrier, SnapshotKind, StopMode};
use weir_types::{Code, Error};

use super::{Input, Subtask, Work};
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

    pub(super) fn blocks_input(&self) -> bool {
        self.phase != InputPhase::Reading
    }
}

/// Returns whether a snapshot is declined while input and corrections alternate. Waiting for the corrections would block
/// the input after its barrier, and the leader repeats a checkpoint by itself.
fn is_declined(barrier: &Barrier) -> bool {
    barrier.kind == SnapshotKind::Checkpoint && barrier.stop == StopMode::Continue
}

fn decline(barrier: Barrier) -> Work {
    let error = Error::new(Code::Cancelled, "a sink is still receiving the corrections of an update");
    Work::Decline(barrier, error.with_hint("Try again when `weir update JOB --status` shows COMPLETED."))
}

impl Subtask {
    /// Returns `work`, its replacement, or `None` if it must wait for the end of the handover.
    pub(super) fn during_handover(&mut self, work: Work) -> Option<Work> {
        let Some(handover) = &mut self.handover else { return Some(work) };
        match work {
            Work::Barrier(aligned) if is_declined(aligned.barrier()) => {
                return Some(decline(aligned.barrier().clone()));
            }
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

    /// Declines the next triggered checkpoint of a source that is being read. Other barriers wait for the end of the handover.
    pub(super) fn decline_during_handover(&mut self) {
        if self.handover.as_ref().is_some_and(|handover| !handover.blocks_input()) {
            self.work.extend(self.triggers.pop_front_if(|barrier| is_declined(barrier)).map(decline));
        }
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
