//! Changelog modes, which describe the kinds of row changes that a stream can contain.

use std::fmt;

use crate::connector::{CHANGELOG_MODE, SinkStorage, UPSERT};
use crate::graph::{ConnectorSpec, GroupAggregateSpec, JoinSpec, OverMode, OverSpec, RankSpec, RowChanges};

/// The kinds of changes, in addition to inserts, that a stream can contain. Displayed as in Flink's plans:
/// `[I,UB,UA,D]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, serde::Serialize)]
pub struct Changelog {
    /// `-U`: the old version of an updated row.
    pub update_before: bool,
    /// `+U`: the new version of an updated row.
    pub update_after: bool,
    /// `-D`: a deleted row.
    pub delete: bool,
}

impl Changelog {
    /// Inserts only.
    pub const INSERTS: Self = Self { update_before: false, update_after: false, delete: false };

    /// All kinds of changes.
    pub const ALL: Self = Self { update_before: true, update_after: true, delete: true };

    /// Whether there are inserts only.
    pub fn is_inserts(self) -> bool {
        self == Self::INSERTS
    }

    /// Returns the union of two changelog modes.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            update_before: self.update_before || other.update_before,
            update_after: self.update_after || other.update_after,
            delete: self.delete || other.delete,
        }
    }
}

/// The kinds of changes that a sink table accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takes {
    /// Inserts only.
    Inserts,
    /// All changes, but the sink does not need `-U` rows.
    AllButUpdateBefore,
    /// All changes, including `-U` rows.
    All,
}

impl ConnectorSpec {
    /// Returns the kinds of changes that the table accepts as a sink.
    pub fn takes(&self) -> Takes {
        self.kind.takes(self)
    }

    /// Returns the kinds of changes that the table produces as a source.
    pub fn brings(&self) -> Changelog {
        self.kind.brings(self)
    }

    /// Returns whether each record is an upsert, which replaces the row with the same key.
    pub fn is_upsert(&self) -> bool {
        // Flink CDC spells the option with a hyphen.
        let is_set = |key| self.text(key) == Some(UPSERT);
        self.kind.descriptor().is_upsert || is_set(CHANGELOG_MODE) || is_set("changelog-mode")
    }

    /// Returns whether the table, as a sink, replaces and deletes rows by key without waiting for a snapshot.
    pub fn publishes_upserts(&self) -> bool {
        self.publishes_changes() && self.kind.writes_upserts(self)
    }

    /// Returns whether the table, as a sink, receives upserts or a changelog without waiting for a snapshot.
    pub fn publishes_changes(&self) -> bool {
        self.kind.descriptor().storage == SinkStorage::Stored
            && (self.kind.writes_upserts(self) || self.has_change_format())
            && matches!(self.kind.output(self), Ok(None))
    }

    /// Returns whether the table's format distinguishes inserts, updates and deletes.
    pub fn has_change_format(&self) -> bool {
        self.format().is_some_and(|format| format.has_changes)
    }
}

impl GroupAggregateSpec {
    /// Returns the kinds of changes that the aggregation emits.
    pub fn changelog(&self) -> Changelog {
        if self.window_end.is_some() && !self.emits_early {
            return Changelog::INSERTS;
        }
        // Without aggregate functions, a group's output row is never updated.
        let updates = !self.aggregates.is_empty();
        Changelog { update_before: updates && self.update_before, update_after: updates, delete: self.retracting }
    }
}

impl RankSpec {
    /// Returns the kinds of changes that the rank operator emits.
    pub fn changelog(&self) -> Changelog {
        if self.is_final() {
            return Changelog::INSERTS;
        }
        let updates = self.updates_places();
        // An occupied rank stays occupied unless input rows are retracted.
        let delete = !updates || self.input != RowChanges::Inserts;
        Changelog { update_before: updates && self.update_before, update_after: updates, delete }
    }
}

impl OverSpec {
    /// Returns the kinds of changes that the `OVER` aggregation emits.
    pub fn changelog(&self) -> Changelog {
        match &self.mode {
            OverMode::EventTime | OverMode::ProcessingTime => Changelog::INSERTS,
            OverMode::Updates { input, update_before } => {
                Changelog { update_before: *update_before, update_after: true, delete: *input != RowChanges::Inserts }
            }
        }
    }
}

impl JoinSpec {
    /// Returns the kinds of changes that the join emits.
    pub fn changelog(&self) -> Changelog {
        Changelog { delete: self.retracts(), ..Changelog::INSERTS }
    }
}

impl fmt::Display for Changelog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[I")?;
        for (present, name) in [(self.update_before, ",UB"), (self.update_after, ",UA"), (self.delete, ",D")] {
            f.write_str(if present { name } else { "" })?;
        }
        f.write_str("]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_tell_their_changes_as_flink_does() {
        let upsert = Changelog { update_after: true, ..Changelog::INSERTS };
        let deletes = Changelog { delete: true, ..Changelog::INSERTS };
        assert_eq!(Changelog::INSERTS.to_string(), "[I]");
        assert_eq!(upsert.or(deletes).to_string(), "[I,UA,D]");
        let group = |aggregates, retracting, update_before| GroupAggregateSpec {
            keys: vec![0],
            aggregates,
            window_end: None,
            retracting,
            update_before,
            emits_early: false,
            combined: false,
        };
        let count = crate::graph::AggregateSpec {
            function: crate::graph::AggregateFunction::Count,
            argument: None,
            distinct: false,
            filter: None,
        };
        assert_eq!(group(vec![count.clone()], false, true).changelog().to_string(), "[I,UB,UA]");
        assert_eq!(group(vec![count], true, false).changelog().to_string(), "[I,UA,D]");
        assert_eq!(group(vec![], true, true).changelog().to_string(), "[I,D]");
        assert_eq!(group(vec![], false, true).changelog(), Changelog::INSERTS);
    }
}
