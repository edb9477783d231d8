//! Decides whether two table definitions refer to the same external data.
//!
//! Options cannot decide this alone: `localhost` and `127.0.0.1` are one server, and two databases can have tables of
//! the same name. The ids that the external system reports therefore take precedence.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::{Deserialize, Serialize};

use crate::graph::{ConnectorSpec, JobGraph, OperatorSpec};

/// The prefix of the internal job options that hold the identity of each sink's table at the start of a version.
pub const RECORDED_IDENTITY: &str = "$identity.";

/// The beginning of the id of a dataset that does not exist.
const MISSING: &str = "missing ";

/// One topic, stream, directory, index or database table. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dataset {
    /// The kind and the name, such as `topic orders`.
    pub name: String,
    /// The places in which the options look for that name. Empty if there can be only one.
    pub addresses: BTreeSet<String>,
    /// The id that the external system has reported.
    pub id: Option<String>,
    /// Distinguishes the server from its physical copies, which report the same ids. It may change at a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// The time of creation, if a dataset keeps its id when it is created again. It may change when the dataset is altered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
}

impl Dataset {
    /// Creates a dataset whose system has not been asked.
    pub fn new(name: String, addresses: impl IntoIterator<Item = String>) -> Self {
        Self { name, addresses: addresses.into_iter().collect(), id: None, server: None, created: None }
    }

    /// Records that the dataset does not exist yet, so that it differs from every one that does.
    pub fn set_missing(&mut self) {
        self.id = Some(format!("{MISSING}{}", self.name));
    }

    /// Returns `None` if the answer is unknown.
    fn is_same(&self, other: &Self) -> Option<bool> {
        let shares_address = self.addresses == other.addresses || !self.addresses.is_disjoint(&other.addresses);
        let differ = |own: &Option<String>, other: &Option<String>| own.is_some() && other.is_some() && own != other;
        match (&self.id, &other.id) {
            (Some(own), Some(other)) if own != other => Some(false),
            (Some(_), Some(_)) => {
                let may_be_copy = !shares_address && differ(&self.server, &other.server);
                (!may_be_copy && !differ(&self.created, &other.created)).then_some(true)
            }
            _ if self.name != other.name => Some(false),
            _ => shares_address.then_some(true),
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
    /// The table may be the earlier one, a copy of it, or a replacement.
    Unknown,
}

impl TableIdentity {
    /// Returns whether the external system has confirmed that the datasets exist, and has reported their ids.
    pub fn is_confirmed(&self) -> bool {
        let exists = |dataset: &Dataset| dataset.id.as_ref().is_some_and(|id| !id.starts_with(MISSING));
        !self.0.is_empty() && self.0.iter().all(exists)
    }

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
pub struct TableIdentities {
    /// The tables by the hash of their declarations. An update compares every table with every other.
    reported: BTreeMap<u64, Vec<(ConnectorSpec, TableIdentity)>>,
    /// The pairs of an old and a new table whose relation the reported identities do not settle.
    doubts: Vec<[ConnectorSpec; 2]>,
}

impl TableIdentities {
    /// Records the reported identity of a table.
    pub fn insert(&mut self, table: &ConnectorSpec, identity: TableIdentity) {
        self.reported.entry(table.declaration_hash()).or_default().push((table.clone(), identity));
    }

    /// Records that `new` may have all, some or none of the rows that a job has written to `old`.
    pub fn doubt(&mut self, old: &ConnectorSpec, new: &ConnectorSpec) {
        self.doubts.push([old.clone(), new.clone()]);
    }

    /// Returns the reported identity of a table, or else the one that its options give.
    pub fn of(&self, table: &ConnectorSpec) -> TableIdentity {
        let mut candidates = self.reported.get(&table.declaration_hash()).into_iter().flatten();
        let reported = candidates.find(|(known, _)| known.is_declared_like(table));
        reported.map_or_else(|| table.kind.identity(table), |(_, identity)| identity.clone())
    }

    /// Returns the relation of the data of `new` to that of `old`.
    pub fn relation(&self, old: &ConnectorSpec, new: &ConnectorSpec) -> TableRelation {
        if self.doubts.iter().any(|[before, after]| before.is_declared_like(old) && after.is_declared_like(new)) {
            return TableRelation::Unknown;
        }
        self.of(old).relation(&self.of(new))
    }
}

impl JobGraph {
    /// Returns the identity that the table of a sink had when this version of the job started, if it is known.
    pub fn recorded_identity(&self, sink: &str) -> Option<TableIdentity> {
        serde_json::from_str(self.options.other.get(&format!("{RECORDED_IDENTITY}{sink}"))?).ok()
    }

    /// Records the confirmed identities of the sinks' tables.
    pub fn record_identities(&mut self, identities: &TableIdentities) {
        for operator in &self.operators {
            let (OperatorSpec::Sink(sink), Some(uid)) = (&operator.spec, &operator.uid) else { continue };
            let identity = identities.of(&sink.connector);
            if identity.is_confirmed()
                && let Ok(text) = serde_json::to_string(&identity)
            {
                self.options.other.insert(format!("{RECORDED_IDENTITY}{uid}"), text);
            }
        }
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

    /// Returns the definition of that table for editing.
    pub fn table_mut(&mut self) -> Option<&mut ConnectorSpec> {
        match self {
            Self::Source(source) => Some(&mut source.connector),
            Self::LookupJoin(join) => Some(&mut join.table.connector),
            Self::Sink(sink) => Some(&mut sink.connector),
            _ => None,
        }
    }
}

impl ConnectorSpec {
    /// Returns whether two tables differ at most in the internal options that Weir has added.
    pub fn is_declared_like(&self, other: &Self) -> bool {
        self.kind == other.kind && self.declared_options().eq(other.declared_options())
    }

    fn declared_options(&self) -> impl Iterator<Item = (&String, &String)> {
        self.options.iter().filter(|(key, _)| !key.starts_with('$'))
    }

    fn declaration_hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.declared_options().for_each(|option| option.hash(&mut hasher));
        hasher.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses datasets of the form `name@address,address#id#server#created`.
    fn table(text: &str) -> TableIdentity {
        let dataset = |text: &str| {
            let parts: Vec<String> = text.split(['@', '#']).map(str::to_owned).collect();
            Dataset {
                id: parts.get(2).cloned(),
                server: parts.get(3).cloned(),
                created: parts.get(4).cloned(),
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
            ("t@a#1#x", "u@b#1#x", TableRelation::Same),
            ("t@a#1#x", "t@a#1#y", TableRelation::Same),
            ("t@a#1#x", "t@b#1#y", TableRelation::Unknown),
            ("t@a#1#x#monday", "t@a#1#x#friday", TableRelation::Unknown),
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
