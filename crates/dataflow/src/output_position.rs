//! The position up to which a sink subtask has written. Snapshots store it, so that the sink can notice that its
//! destination has lost rows which the job will not write again.

use std::sync::{Arc, Mutex, PoisonError};

use weir_types::transaction::IGNORE_LOST_OUTPUT;

use crate::runtime::plan::SubtaskPlan;

/// A subtask's position in its destination, in a form that only the connector interprets. Clones share the position.
#[derive(Clone, Debug, Default)]
pub struct OutputPosition {
    restored: Arc<[String]>,
    current: Arc<Mutex<Option<String>>>,
}

impl OutputPosition {
    /// Creates the position of a subtask whose sink had the positions `restored`.
    pub fn restoring(restored: impl IntoIterator<Item = String>) -> Self {
        Self { restored: restored.into_iter().collect(), current: Arc::default() }
    }

    /// Creates the position of a subtask of the sink `uid`.
    pub(crate) fn of(plan: &SubtaskPlan, uid: &str) -> Self {
        if plan.graph.options.other.contains_key(IGNORE_LOST_OUTPUT) {
            return Self::default();
        }
        let parts = plan.restore.iter().flat_map(|restore| &restore.operators);
        Self::restoring(parts.filter(|part| part.uid == uid).filter_map(|part| part.output_position.clone()))
    }

    /// Returns the positions of all of the sink's subtasks in the restored snapshot.
    pub fn restored(&self) -> &[String] {
        &self.restored
    }

    /// Sets the position that snapshots store. A sink calls this before [`Sink::prepare`](crate::sink::Sink::prepare) resolves.
    pub fn set(&self, position: Option<String>) {
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = position;
    }

    /// Returns the position that was set last.
    pub fn get(&self) -> Option<String> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
