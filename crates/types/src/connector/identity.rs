//! Decides whether two table definitions refer to the same external data.
//!
//! Options cannot decide this alone: `localhost` and `127.0.0.1` are one server, and two databases can have tables of
//! the same name. The ids that the external system reports therefore take precedence.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::graph::{ConnectorSpec, OperatorSpec};

/// One topic, stream, directory, index or database table. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dataset {
    /// The kind and the name, such as `topic orders`.
    pub name: String,
    /// The places in which the options look for that name. Empty if there can be only one.
    pub addresses: BTreeSet<String>,
    /// The id that the external system has reported.
    pub id: Option<String>,
}

impl Dataset {
    /// Creates a dataset whose system has not been asked.
    pub fn new(name: String, addresses: impl IntoIterator<Item = String>) -> Self {
        Self { name, addresses: addresses.into_iter().collect(), id: None }
    }

    /// Records that the dataset does not exist yet, so that it differs from every one that does.
    pub fn set_missing(&mut self) {
        self.id = Some(format!("missing {}", self.name));
    }

    /// Returns `None` if the answer is unknown.
    fn is_same(&self, other: &Self) -> Option<bool> {
        match (&self.id, &other.id) {
            (Some(own), Some(other)) => Some(own == other),
            _ if self.name != other.name => Some(false),
            _ => (self.addresses == other.addresses || !self.addresses.is_disjoint(&other.addresses)).then_some(true),
        }
    }
}

/// The datasets of a table. A table that generates or prints its rows has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableIdentity(pub Vec<Dataset>);

impl From<Dataset> for TableIdentity {
    fn from(dataset: Dataset) -> Self {
        Self(vec![dataset])
    }
}

/// The relation of a table's data to that of an earlier table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableRelation {
    /// Both have the same datasets.
    Same,
    /// The table has all earlier datasets, and more.
    Extended,
    /// The table has some of the earlier datasets.
    Overlapping,
    /// The tables share no dataset.
    Different,
    /// The names are equal, but the addresses are not, and no id settles the question.
    Unknown,
}

impl TableIdentity {
    /// Returns the relation of `new` to this table.
    pub fn relation(&self, new: &Self) -> TableRelation {
        let is_in = |table: &Self, dataset: &Dataset| table.0.iter().any(|other| other.is_same(dataset) == Some(true));
        let kept = self.0.iter().filter(|old| is_in(new, old)).count();
        if self.0.iter().any(|old| new.0.iter().any(|new| old.is_same(new).is_none())) {
            TableRelation::Unknown
        } else if kept == 0 {
            TableRelation::Different
        } else if kept < self.0.len() {
            TableRelation::Overlapping
        } else if new.0.iter().all(|new| is_in(self, new)) {
            TableRelation::Same
        } else {
            TableRelation::Extended
        }
    }
}

/// The identities that external systems have reported for some tables.
#[derive(Clone, Debug, Default)]
pub struct TableIdentities(Vec<(ConnectorSpec, TableIdentity)>);

impl TableIdentities {
    /// Records the reported identity of a table.
    pub fn insert(&mut self, table: &ConnectorSpec, identity: TableIdentity) {
        self.0.push((table.clone(), identity));
    }

    /// Returns the reported identity of a table, or else the one that its options give.
    pub fn of(&self, table: &ConnectorSpec) -> TableIdentity {
        let reported = self.0.iter().find(|(known, _)| known.is_declared_like(table));
        reported.map_or_else(|| table.kind.identity(table), |(_, identity)| identity.clone())
    }

    /// Returns the relation of the data of `new` to that of `old`.
    pub fn relation(&self, old: &ConnectorSpec, new: &ConnectorSpec) -> TableRelation {
        self.of(old).relation(&self.of(new))
    }
}

impl OperatorSpec {
    /// Returns the name and the definition of the table that a source, a lookup join or a sink accesses.
    pub fn table(&self) -> Option<(&str, &ConnectorSpec)> {
        match self {
            Self::Source(source) => Some((&source.table, &source.connector)),
            Self::LookupJoin(join) => Some((&join.table.table, &join.table.connector)),
            Self::Sink(sink) => Some((&sink.table, &sink.connector)),
            _ => None,
        }
    }
}

impl ConnectorSpec {
    /// Returns whether two tables differ at most in the internal options that Weir has added.
    pub fn is_declared_like(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|table| table.options.iter().filter(|(key, _)| !key.starts_with('$')));
        self.kind == other.kind && own.eq(others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses datasets of the form `name@address,address#id`.
    fn table(text: &str) -> TableIdentity {
        let dataset = |text: &str| {
            let parts: Vec<String> = text.split(['@', '#']).map(str::to_owned).collect();
            Dataset {
                id: parts.get(2).cloned(),
                ..Dataset::new(parts[0].clone(), parts[1].split(',').map(str::to_owned))
            }
        };
        TableIdentity(text.split(' ').map(dataset).collect())
    }

    #[test]
    fn reported_ids_take_precedence_over_names_and_addresses() {
        for (old, new, expected) in [
            ("t@a#1", "t@b#1", TableRelation::Same),
            ("t@a#1", "t@a#2", TableRelation::Different),
            ("t@a", "t@b,a#1", TableRelation::Same),
            ("t@a", "t@b#1", TableRelation::Unknown),
            ("t@a", "u@b", TableRelation::Different),
            ("t@a", "u@a t@a", TableRelation::Extended),
            ("t@a u@a", "t@a", TableRelation::Overlapping),
        ] {
            assert_eq!(table(old).relation(&table(new)), expected, "{old} to {new}");
        }
    }
}
