//! Postpones watermarks, so that they do not block the rows that are queued after them.
//!
//! An operator asks for this during a lazy restore, because timers cannot fire until all keys are restored, and after it
//! has loaded spilled keys for a watermark. Postponing a watermark is safe except in three cases:
//!
//! - before the subtask reports that it is idle, because downstream subtasks then advance without it;
//! - before the barrier of a stop, after which the subtask must not emit results;
//! - at the end of event time.

use std::collections::VecDeque;

use weir_operators::element::Watermark;
use weir_types::snapshot::Barrier;

use super::Work;
use crate::runtime::admission::Obstacle;
use crate::runtime::spill::Deferral;

/// The watermark that a subtask has received and not processed.
#[derive(Debug, Default)]
pub(super) struct DeferredWatermark {
    watermark: Option<Watermark>,
    /// The last watermark that the chain has received. Its remaining steps must not be postponed.
    started: Option<Watermark>,
}

impl DeferredWatermark {
    /// Takes the next work from `queue`. Returns `None` if there is none, or if it is a watermark that is postponed.
    pub(super) fn next_work(&mut self, queue: &mut VecDeque<Work>, deferral: Option<Deferral>) -> Option<Work> {
        let work = queue.pop_front()?;
        let needs_watermark = match &work {
            Work::Watermark(watermark) if self.started == Some(*watermark) => return Some(work),
            Work::Watermark(watermark) if *watermark != Watermark::MAX && deferral.is_some() => {
                self.watermark = Some(*watermark);
                return None;
            }
            Work::Watermark(watermark) => return Some(self.start(*watermark)),
            Work::Idle => true,
            Work::Barrier(aligned) => !overtakes(aligned.barrier(), deferral),
            _ => false,
        };
        if needs_watermark && let Some(watermark) = self.watermark {
            queue.push_front(work);
            return Some(self.start(watermark));
        }
        Some(work)
    }

    fn start(&mut self, watermark: Watermark) -> Work {
        *self = Self { watermark: None, started: Some(watermark) };
        Work::Watermark(watermark)
    }

    /// Queues the postponed watermark if it is no longer deferred. To be called after every step.
    pub(super) fn release(&mut self, queue: &mut VecDeque<Work>, deferral: Option<Deferral>) {
        if self.watermark.is_some() && queue.is_empty() && deferral.is_none() {
            queue.extend(self.watermark.take().map(Work::Watermark));
        }
    }
}

/// Returns whether a barrier proceeds before a watermark that is postponed for the given reason.
fn overtakes(barrier: &Barrier, deferral: Option<Deferral>) -> bool {
    match deferral {
        Some(Deferral::Restore) => Obstacle::DeferredWatermark.is_overtaken_by(barrier.purpose()),
        // Once the sources have caught up, each checkpoint commits all results that are due.
        Some(Deferral::Pacing) => barrier.is_catching_up && Obstacle::PacedWatermark.is_overtaken_by(barrier.purpose()),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use weir_types::snapshot::SnapshotKind;

    use super::*;
    use crate::fixtures::barrier;
    use crate::runtime::input_gate::AlignedBarrier;

    fn barrier_work(kind: SnapshotKind, is_catching_up: bool) -> Work {
        Work::Barrier(AlignedBarrier::at_source(Barrier { kind, is_catching_up, ..barrier(1) }))
    }

    /// Returns the work that is performed, in order.
    fn performed(subject: &mut DeferredWatermark, deferral: Option<Deferral>, work: Vec<Work>) -> Vec<String> {
        let mut queue = VecDeque::from(work);
        let mut names = Vec::new();
        subject.release(&mut queue, deferral);
        while !queue.is_empty() {
            names.extend(subject.next_work(&mut queue, deferral).map(|work| match work {
                Work::Watermark(watermark) => watermark.0.to_string(),
                Work::Barrier(_) => "barrier".to_owned(),
                other => format!("{other:?}"),
            }));
        }
        names
    }

    #[test]
    fn a_paced_watermark_is_overtaken_only_by_the_checkpoints_of_a_backlog() {
        let order = |last: Work| {
            let work = vec![Work::Watermark(Watermark(1)), Work::Watermark(Watermark(2)), last];
            performed(&mut DeferredWatermark::default(), Some(Deferral::Pacing), work)
        };
        assert_eq!(order(barrier_work(SnapshotKind::Checkpoint, true)), ["barrier"]);
        assert_eq!(order(barrier_work(SnapshotKind::Checkpoint, false)), ["2", "barrier"]);
        assert_eq!(order(barrier_work(SnapshotKind::Savepoint, true)), ["2", "barrier"]);
        assert_eq!(order(Work::Idle), ["2", "Idle"]);
        assert_eq!(order(Work::Watermark(Watermark::MAX)), [i64::MAX.to_string()]);
    }

    #[test]
    fn a_watermark_that_has_started_is_finished_and_the_next_one_waits_for_the_end_of_the_pause() {
        let subject = &mut DeferredWatermark::default();
        let watermarks = |times: &[i64]| times.iter().map(|time| Work::Watermark(Watermark(*time))).collect();
        assert_eq!(performed(subject, None, watermarks(&[1])), ["1"]);
        assert_eq!(performed(subject, Some(Deferral::Pacing), watermarks(&[1, 2, 3])), ["1"]);
        assert_eq!(performed(subject, None, Vec::new()), ["3"]);
    }
}
