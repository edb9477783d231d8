//! The record of a sink's committed transactions. It is a table property, so it outlasts the expiry of snapshots.

use std::collections::BTreeMap;

use weir_types::ids::BarrierId;

use crate::metadata::TableMetadata;
use crate::staging::{Author, WriterId};

/// The attempt and the barrier of each subtask's last committed transaction.
pub(super) struct Marker(BTreeMap<u32, (u32, u64)>);

impl Marker {
    pub(super) fn key(writer: &WriterId) -> String {
        format!("weir.committed.{writer}")
    }

    pub(super) fn of(table: &TableMetadata, writer: &WriterId) -> Self {
        let entry = |text: &str| {
            let mut numbers = text.split(':');
            Some((numbers.next()?.parse().ok()?, (numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?)))
        };
        Self(
            table
                .properties
                .get(&Self::key(writer))
                .into_iter()
                .flat_map(|all| all.split(','))
                .filter_map(entry)
                .collect(),
        )
    }

    pub(super) fn covers(&self, author: &Author, barrier: BarrierId) -> bool {
        self.0.get(&author.subtask).is_some_and(|last| *last >= (author.attempt, barrier.0))
    }

    pub(super) fn add(&mut self, author: &Author, barrier: BarrierId) {
        let last = self.0.entry(author.subtask).or_default();
        *last = (*last).max((author.attempt, barrier.0));
    }

    pub(super) fn last_attempt(&self) -> Option<u32> {
        self.0.values().map(|(attempt, _)| *attempt).max()
    }

    pub(super) fn value(&self) -> String {
        Vec::from_iter(self.0.iter().map(|(subtask, (attempt, barrier))| format!("{subtask}:{attempt}:{barrier}")))
            .join(",")
    }
}
