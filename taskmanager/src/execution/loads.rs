//! Measures how busy and how backpressured the subtasks of an attempt were during a snapshot. This usually explains why
//! a barrier was slow.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use weir_dataflow::metrics::SubtaskMetrics;
use weir_types::ids::{BarrierId, SubtaskId};

/// How a subtask has spent its time since the barrier was triggered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Load {
    /// The percentage of time spent processing.
    pub(crate) busy_percent: u64,
    /// The percentage of time spent backpressured.
    pub(crate) backpressured_percent: u64,
}

/// The counters of an attempt's subtasks at the time when the in-flight snapshot was triggered. A subtask is removed
/// once it acknowledges.
pub(crate) struct Loads {
    pub(crate) barrier: BarrierId,
    since: Instant,
    begun: BTreeMap<SubtaskId, Begun>,
}

struct Begun {
    metrics: Arc<SubtaskMetrics>,
    busy_us: u64,
    backpressured_us: u64,
}

impl Loads {
    pub(crate) fn begin(barrier: BarrierId, subtasks: impl Iterator<Item = (SubtaskId, Arc<SubtaskMetrics>)>) -> Self {
        let begun = |(id, metrics): (SubtaskId, Arc<SubtaskMetrics>)| {
            let busy_us = metrics.busy_us.load(Ordering::Relaxed);
            let backpressured_us = waited_us(&metrics);
            (id, Begun { metrics, busy_us, backpressured_us })
        };
        Self { barrier, since: Instant::now(), begun: subtasks.map(begun).collect() }
    }

    /// Removes a subtask that has responded to the snapshot, and returns its load.
    pub(crate) fn take(&mut self, subtask: &SubtaskId) -> Option<Load> {
        let begun = self.begun.remove(subtask)?;
        Some(self.load(&begun))
    }

    /// Returns the subtasks that have not acknowledged, with their loads.
    pub(crate) fn rest(&self) -> impl Iterator<Item = (&SubtaskId, Load)> {
        self.begun.iter().map(|(id, begun)| (id, self.load(begun)))
    }

    fn load(&self, begun: &Begun) -> Load {
        let elapsed_us = u64::try_from(self.since.elapsed().as_micros()).unwrap_or(u64::MAX).max(1);
        let percent = |now_us: u64, begun_us: u64| (now_us.saturating_sub(begun_us) * 100 / elapsed_us).min(100);
        Load {
            busy_percent: percent(begun.metrics.busy_us.load(Ordering::Relaxed), begun.busy_us),
            backpressured_percent: percent(waited_us(&begun.metrics), begun.backpressured_us),
        }
    }
}

/// Returns the time for which a subtask has been backpressured. For a running subtask, that includes the current wait,
/// which may last longer than the snapshot.
fn waited_us(metrics: &SubtaskMetrics) -> u64 {
    match metrics.load.report(tokio::time::Instant::now()) {
        Some(load) => load.output_wait_us + load.state_wait_us + load.sink_wait_us,
        None => metrics.backpressured_us.load(Ordering::Relaxed),
    }
}

#[cfg(test)]
mod tests {
    use weir_types::ids::{Attempt, ChainId, JobId, SubtaskIndex};

    use super::*;

    #[test]
    fn load_counts_from_the_barrier_and_excludes_subtasks_that_have_responded() {
        let id = |index| SubtaskId {
            job: JobId::new("job").unwrap(),
            chain: ChainId(0),
            index: SubtaskIndex(index),
            attempt: Attempt(1),
        };
        let metrics = [0, 1].map(|_| Arc::new(SubtaskMetrics::default()));
        metrics[0].busy_us.store(u64::MAX / 200, Ordering::Relaxed);
        let subtasks = metrics.iter().enumerate().map(|(index, metrics)| (id(index as u32), metrics.clone()));
        let mut loads = Loads::begin(BarrierId(3), subtasks);
        metrics[1].backpressured_us.store(u64::MAX / 200, Ordering::Relaxed);
        assert_eq!(loads.take(&id(0)), Some(Load { busy_percent: 0, backpressured_percent: 0 }));
        assert_eq!(loads.take(&id(0)), None);
        let rest: Vec<_> = loads.rest().collect();
        assert_eq!(rest, [(&id(1), Load { busy_percent: 0, backpressured_percent: 100 })]);
    }
}
