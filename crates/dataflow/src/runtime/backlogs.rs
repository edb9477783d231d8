//! Tells the subtasks of a job on one TaskManager which of its sources are behind their input.
//!
//! An operator cannot see that from its own load, because it is mostly idle if the source is the slowest part of the job.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;
use weir_types::graph::{JobGraph, OperatorSpec};
use weir_types::ids::{OperatorId, SubtaskIndex};

type SourceSubtask = (OperatorId, SubtaskIndex);

/// The source subtasks that have a backlog, each with the time since which it has had one without interruption.
#[derive(Debug, Default)]
pub struct Backlogs(Mutex<BTreeMap<SourceSubtask, Instant>>);

impl Backlogs {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<SourceSubtask, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The entry of one source subtask.
pub(crate) struct BacklogReporter {
    backlogs: Arc<Backlogs>,
    source: SourceSubtask,
    has_backlog: bool,
}

impl BacklogReporter {
    pub(crate) fn new(backlogs: &Arc<Backlogs>, source: OperatorId, index: SubtaskIndex) -> Self {
        Self { backlogs: Arc::clone(backlogs), source: (source, index), has_backlog: false }
    }

    pub(crate) fn report(&mut self, has_backlog: bool, now: Instant) {
        match (std::mem::replace(&mut self.has_backlog, has_backlog), has_backlog) {
            (false, true) => _ = self.backlogs.lock().insert(self.source, now),
            (true, false) => _ = self.backlogs.lock().remove(&self.source),
            (false, false) | (true, true) => {}
        }
    }
}

impl Drop for BacklogReporter {
    fn drop(&mut self) {
        self.backlogs.lock().remove(&self.source);
    }
}

/// The entries of the sources whose rows can reach one operator.
pub(crate) struct UpstreamBacklogs {
    backlogs: Arc<Backlogs>,
    sources: Vec<OperatorId>,
}

impl UpstreamBacklogs {
    pub(crate) fn of(backlogs: &Arc<Backlogs>, graph: &JobGraph, operator: OperatorId) -> Self {
        let sources = graph.ending_in(operator).into_iter().filter(|it| matches!(it.spec, OperatorSpec::Source(_)));
        Self { backlogs: Arc::clone(backlogs), sources: sources.map(|source| source.id).collect() }
    }

    /// Returns when the oldest of the current backlogs began.
    pub(crate) fn since(&self) -> Option<Instant> {
        let backlogs = self.backlogs.lock();
        backlogs.iter().filter(|((source, _), _)| self.sources.contains(source)).map(|(_, since)| *since).min()
    }
}
