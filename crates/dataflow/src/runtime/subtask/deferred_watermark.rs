//! Postpones watermarks while an operator with event-time timers is restored lazily.
//!
//! Timers cannot fire until all keys are restored, so a watermark would block the rows that are queued after it.
//! Postponing a watermark is safe except in three cases, in which the subtask waits for the restore:
//!
//! - before it reports that it is idle, because downstream subtasks then advance without it;
//! - before the barrier of a stop, after which it must not emit results;
//! - at the end of event time.

use std::collections::VecDeque;

use super::Work;
use crate::element::Watermark;
use crate::runtime::admission::Obstacle;
use crate::runtime::chain::OperatorChain;

/// The watermark that a subtask has received and not processed.
#[derive(Debug, Default)]
pub(super) struct DeferredWatermark {
    watermark: Option<Watermark>,
    /// Whether a watermark has to be processed although the restore has not ended.
    is_forced: bool,
}

impl DeferredWatermark {
    /// Takes the next work from `queue`. Returns `None` if there is none, or if it is a watermark that is postponed.
    pub(super) fn next_work(&mut self, queue: &mut VecDeque<Work>, chain: &OperatorChain) -> Option<Work> {
        let work = queue.pop_front()?;
        let needs_watermark = match &work {
            Work::Watermark(watermark) => {
                let is_deferred = !self.is_forced && *watermark != Watermark::MAX && chain.defers_watermarks();
                self.watermark = is_deferred.then_some(*watermark);
                return if is_deferred { None } else { Some(work) };
            }
            Work::Idle => true,
            Work::Barrier(aligned) => !Obstacle::DeferredWatermark.is_overtaken_by(aligned.barrier().purpose()),
            _ => false,
        };
        if needs_watermark && let Some(watermark) = self.watermark.take() {
            self.is_forced = true;
            queue.push_front(work);
            return Some(Work::Watermark(watermark));
        }
        Some(work)
    }

    /// Queues the postponed watermark if the restore has ended. To be called after every step.
    pub(super) fn release(&mut self, queue: &mut VecDeque<Work>, chain: &OperatorChain) {
        if self.watermark.is_some() && queue.is_empty() && !chain.defers_watermarks() {
            queue.extend(self.watermark.take().map(Work::Watermark));
        }
    }
}
