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
    /// Only a job that starts again without a snapshot can miss keys: its query may have been edited in any way, and its
    /// database tables are copied again.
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
            && spec.connector.publishes_changes();
        if !is_logged {
            return None;
        }
        // A sink that only stateless operators precede receives the same changes in every attempt.
        let follows_state = self.follows(sink, |spec| {
            matches!(
                spec,
                OperatorSpec::GroupAggregate(_) | OperatorSpec::Rank(_) | OperatorSpec::Over(_) | OperatorSpec::Join(_)
            )
        });
        // The planner asks for `-U` rows whenever a replay can miss an update.
        if follows_state && (changelog.delete || changelog.update_before) {
            return Some(UndoLogging::Always);
        }
        let is_other_source = |spec: &OperatorSpec| matches!(spec, OperatorSpec::Source(scan) if !scan.connector.kind.copies_rows(&scan.connector));
        (follows_state || !self.follows(sink, is_other_source)).then_some(UndoLogging::UntilFirstSnapshot)
    }

    /// Returns whether `test` holds for an operator before `sink`.
    fn follows(&self, sink: &Operator, test: impl Fn(&OperatorSpec) -> bool) -> bool {
        let inputs = self.inputs_of_each();
        let mut following = BTreeSet::new();
        for operator in &self.operators {
            if test(&operator.spec)
                || inputs.get(&operator.id).into_iter().flatten().any(|edge| following.contains(&edge.from))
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
        // The address of a table can change while its rows stay.
        let tables: Vec<_> =
            spec.connector.kind.identity(&spec.connector).0.into_iter().map(|table| table.name).collect();
        let key: Vec<_> = spec.primary_key.iter().map(|column| self.schema.field(*column).name()).collect();
        Some(format!("{:?} {tables:?} {key:?}", self.uid))
    }
}
