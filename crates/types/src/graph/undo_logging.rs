//! Decides which sinks keep an undo log, with which a restore removes the rows that followed its snapshot.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{JobGraph, Operator, OperatorSpec};

/// The period in which an at-least-once sink with a primary key logs the reversals of its changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UndoLogging {
    /// A replay can miss keys that a failed attempt has written.
    Always,
    /// Only an edited query can miss keys. Without a snapshot, any edit is possible, including that of a filter.
    UntilFirstSnapshot,
}

impl JobGraph {
    /// Returns the period in which a sink keeps an undo log, or `None` if it never does.
    pub fn undo_logging(&self, sink: &Operator) -> Option<UndoLogging> {
        let OperatorSpec::Sink(spec) = &sink.spec else { return None };
        let changelog = self.changelog(sink.id);
        let is_logged = self.options.checkpoint_interval_ms.is_some()
            && !changelog.is_inserts()
            && !spec.primary_key.is_empty()
            && spec.connector.publishes_changes()
            && self.follows_state(sink);
        // The planner asks for `-U` rows whenever a replay can miss an update.
        let can_miss_keys = changelog.delete || changelog.update_before;
        is_logged.then_some(if can_miss_keys { UndoLogging::Always } else { UndoLogging::UntilFirstSnapshot })
    }

    /// A sink that only stateless operators precede receives the same changes in every attempt.
    fn follows_state(&self, sink: &Operator) -> bool {
        let inputs = self.inputs_of_each();
        let mut following = BTreeSet::new();
        for operator in &self.operators {
            let is_stateful = matches!(
                operator.spec,
                OperatorSpec::GroupAggregate(_) | OperatorSpec::Rank(_) | OperatorSpec::Over(_) | OperatorSpec::Join(_)
            );
            if is_stateful || inputs.get(&operator.id).into_iter().flatten().any(|edge| following.contains(&edge.from))
            {
                following.insert(operator.id);
            }
        }
        following.contains(&sink.id)
    }
}

impl Operator {
    /// Returns the name of a sink's undo log. A later version of the job reads the log if it has the same name.
    pub fn undo_log_name(&self) -> Option<String> {
        let OperatorSpec::Sink(spec) = &self.spec else { return None };
        let identity = spec.connector.kind.identity(&spec.connector);
        let key: Vec<_> = spec.primary_key.iter().map(|column| self.schema.field(*column).name()).collect();
        Some(format!("{:?} {identity:?} {key:?}", self.uid))
    }
}
