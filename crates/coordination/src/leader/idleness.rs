//! Detects idle jobs and takes their periodic checkpoints less often, because a new checkpoint would have the same
//! contents as the previous one.
//!
//! Invariant: a job is idle only while all of its retained checkpoints are intact, were triggered after its subtasks'
//! counters last changed, and are newer than its savepoints. No output is then waiting to be committed, and no pin or
//! savepoint is waiting to be released.
//!
//! The first heartbeat that shows activity ends the idle period, and the overdue checkpoint starts. Activity that no
//! counter shows, such as a file that is written after a delay, is covered by the checkpoints that an idle job still
//! takes.

use weir_types::ids::{BarrierId, JobId};
use weir_types::time::Millis;

use super::Core;
use super::turn::Turn;
use crate::checkpoint;

/// The settings for idle jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Idleness {
    /// How long a job must be inactive to count as idle.
    pub after_ms: u64,
    /// The checkpoint interval of an idle job, unless the job's own interval is longer.
    pub interval_ms: u64,
}

/// The last activity of a job that was reported to the leader.
#[derive(Debug, Default)]
pub(super) struct Activity {
    heard_at: Millis,
    /// The barrier of the first snapshot that is guaranteed to cover this activity.
    held_from: BarrierId,
}

impl Core {
    /// Updates a job's idle state after a progress report. `has_moved` is whether its counters changed.
    pub(super) fn on_progress(&mut self, turn: &mut Turn<'_>, job: &JobId, has_moved: bool) {
        let Idleness { after_ms, interval_ms } = self.config.idleness;
        let (Some(live), Some(record)) = (self.jobs.get_mut(job), turn.job(job)) else { return };
        if has_moved {
            live.activity = Activity { heard_at: turn.now.clock, held_from: live.coordinator.next_barrier() };
        }
        let is_idle = live.coordinator.runs()
            && record.graph.options.checkpoint_interval_ms.is_some_and(|own_ms| own_ms < interval_ms)
            && live.activity.heard_at.plus(after_ms) <= turn.now.clock
            && turn.state.keeps_only_checkpoints_from(record, live.activity.held_from);
        if is_idle == live.coordinator.is_idle() {
            return;
        }
        if is_idle {
            tracing::info!(%job, interval_ms, "the job is idle: its checkpoints are taken less often");
        } else {
            tracing::info!(%job, "the job's checkpoints are taken at the configured interval again");
        }
        self.coordinate(turn, job, checkpoint::Event::Idle(is_idle.then_some(interval_ms)));
    }
}
