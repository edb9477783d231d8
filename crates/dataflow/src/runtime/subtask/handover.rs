//! The part of the task loop that orders the initial rows of an update, the input and the barriers.
//!
//! Invariant: no subtask finishes before it has emitted its last initial row. Until then, it takes only checkpoints, and only
//! in the mode [`HandoverMode::Background`].

use std::collections::VecDeque;

use futures::{StreamExt, TryStreamExt};
use tokio::time::Instant;
use weir_types::Result;

use super::{Input, Subtask, Work};
use crate::runtime::admission::{Admission, Obstacle, admit};
use crate::runtime::handover::{InitialRows, Injection};

/// The initial rows that a subtask has yet to emit.
pub(super) struct PendingHandover {
    rows: InitialRows,
    mode: HandoverMode,
    phase: InputPhase,
    /// The number of input rows up to which input that is ready precedes the next initial rows.
    input_first_until: u64,
    /// The work that must follow the last row.
    postponed: VecDeque<Work>,
}

/// The order of the initial rows and the input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HandoverMode {
    /// The input waits for the rows.
    BeforeInput,
    /// The subtask reads its input between the rows, and barriers wait for them.
    BesideInput,
    /// The rows only seed shadows, so neither the input nor checkpoints wait for them.
    Background,
}

/// The state of the input during a handover.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InputPhase {
    NotStarted,
    Reading,
    Paused,
}

impl PendingHandover {
    pub(super) fn new(rows: InitialRows, mode: HandoverMode) -> Self {
        let phase = if mode == HandoverMode::BeforeInput { InputPhase::NotStarted } else { InputPhase::Reading };
        Self { rows: rows.fuse().boxed_local(), mode, phase, input_first_until: 0, postponed: VecDeque::new() }
    }

    /// Waits for the next rows. `rows_in` is the number of input rows that the subtask has read. Cancel safe.
    pub(super) async fn next(&mut self, rows_in: u64) -> Result<Option<Injection>> {
        if self.mode == HandoverMode::Background && rows_in < self.input_first_until {
            tokio::task::yield_now().await;
        }
        self.rows.try_next().await
    }

    fn pause(&mut self) {
        if self.phase == InputPhase::Reading {
            self.phase = InputPhase::Paused;
        }
    }

    /// Returns the obstacle that the remaining rows are for a barrier.
    pub(super) fn obstacle(&self) -> Obstacle {
        match self.mode {
            _ if self.blocks_input() => Obstacle::InitialRows,
            HandoverMode::Background => Obstacle::Seeds,
            HandoverMode::BeforeInput | HandoverMode::BesideInput => Obstacle::Corrections,
        }
    }

    pub(super) fn blocks_input(&self) -> bool {
        self.phase != InputPhase::Reading
    }
}

impl Subtask {
    /// Returns `work`, its replacement, or `None` if it must wait for the end of the handover.
    pub(super) fn during_handover(&mut self, work: Work) -> Option<Work> {
        let Some(handover) = &mut self.handover else { return Some(work) };
        if let Work::Barrier(aligned) = &work {
            let is_background = handover.mode == HandoverMode::Background;
            match admit(
                aligned.barrier().purpose(),
                if is_background { Obstacle::Seeds } else { Obstacle::Corrections },
            ) {
                Admission::Decline(error) => return Some(Work::Decline(aligned.barrier().clone(), error)),
                Admission::Overtake => return Some(work),
                Admission::Wait => {}
            }
        }
        match work {
            Work::Barrier(_) | Work::End => {
                handover.postponed.push_back(work);
                handover.postponed.append(&mut self.work);
                handover.pause();
                return None;
            }
            _ if !self.chain.can_record_newer_keys() || !self.chain.can_hold_changes() => handover.pause(),
            _ => {}
        }
        Some(work)
    }

    /// Queues the next initial rows. After the last ones, queues the changes that have been held back for them.
    pub(super) fn on_initial_rows(&mut self, rows: Option<Injection>) {
        let Some(rows) = rows.or_else(|| self.chain.take_held_changes()) else { return self.end_handover() };
        if let Some(handover) = &mut self.handover {
            // The input gets a smaller share, so that the held changes shrink even during a backlog.
            let share = rows.batch.len() as u64 / 2 + 1;
            handover.input_first_until = handover.input_first_until.min(self.rows_in) + share;
        }
        self.work.push_back(Work::Inject(rows));
    }

    /// Continues with the input after the last initial row.
    fn end_handover(&mut self) {
        let Some(PendingHandover { phase, mut postponed, .. }) = self.handover.take() else { return };
        self.chain.end_corrections();
        self.chain.stop_holding_changes();
        self.work.append(&mut postponed);
        match (phase, &mut self.input) {
            (InputPhase::NotStarted, _) => self.start_source(),
            (InputPhase::Paused, Input::Source(reader)) => reader.restart_idle_timeouts(Instant::now()),
            _ => {}
        }
    }
}
