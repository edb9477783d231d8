//! Event-time temporal joins (`FOR SYSTEM_TIME AS OF`).

use std::collections::BTreeSet;

use hashbrown::HashMap;
use weir_types::Result;

use super::Join;
use super::pending::{PAIRS_MAX, Pending};
use super::side::NONE;
use crate::element::Batch;
use crate::operator::{Collector, Progress, RowTimes};

/// A stored right row. Among versions with equal times, the last to arrive wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    key: u32,
    /// A version with a null time has the least time, and matches no row.
    time_ms: i64,
    number: i64,
    slot: u32,
}

/// The versions of all keys in order. A key can have many while the watermark lags, or if left rows can be retracted.
#[derive(Debug, Default)]
pub(super) struct VersionIndex(BTreeSet<Version>);

impl VersionIndex {
    /// Returns the versions of a key up to a time, the oldest first.
    fn until(&self, key: u32, time_ms: i64) -> impl DoubleEndedIterator<Item = Version> {
        let first = Version { key, time_ms: i64::MIN, number: i64::MIN, slot: 0 };
        self.0.range(first..=Version { key, time_ms, number: i64::MAX, slot: u32::MAX }).copied()
    }

    /// Returns the slot of the latest version of a key.
    pub(super) fn latest(&self, key: u32) -> Option<u32> {
        self.until(key, i64::MAX).next_back().map(|version| version.slot)
    }

    /// Removes the versions of a key, and returns their slots.
    pub(super) fn remove_key(&mut self, key: u32) -> Vec<u32> {
        let versions = Vec::from_iter(self.until(key, i64::MAX));
        versions.iter().filter_map(|version| self.0.take(version)).map(|version| version.slot).collect()
    }

    /// Returns the memory usage in bytes. Versions mostly arrive in order, which leaves the nodes about half full.
    pub(super) fn bytes(&self) -> usize {
        2 * self.0.len() * size_of::<Version>()
    }
}

impl Join {
    /// Joins the left rows that are due, and then removes the versions that no row can match any more. Each call does
    /// one bounded step.
    pub(super) fn join_versions(&mut self, watermark_ms: i64, out: &mut dyn Collector) -> Result<Progress> {
        let rows_max = self.sides[0].batch_rows();
        if let Some(due) = self.sides[0].ends.take(watermark_ms, rows_max) {
            let slots: Vec<u32> = due.iter().map(|(_, slot)| *slot).collect();
            let keys: Vec<u32> = slots.iter().map(|&slot| self.sides[0].rows.owner(slot)).collect();
            let version = |(&(due_ms, slot), &key): (&(i64, u32), &u32)| {
                let time_ms = self.time_ms(0, slot);
                // If left rows can be retracted, all versions are kept, and a late row must use the version that its
                // retraction will find.
                let due_ms = if self.plan.retracting[0] { time_ms } else { due_ms };
                self.version(key, due_ms, time_ms)
            };
            let firsts = due.iter().zip(&keys).map(version).collect();
            let batch = Batch::inserts(self.stored_rows(0, &slots)?);
            let mut pending = Pending::new(0, batch, keys, vec![NONE; slots.len()], firsts);
            while !pending.is_done() {
                self.pair(&mut pending)?;
            }
            out.set_times(RowTimes::Listed(&|| self.emitted.rows.iter().map(|&row| due[row as usize].0).collect()));
            self.emit_all(1, Some(&pending), out)?;
            slots.into_iter().try_for_each(|slot| self.sides[0].forget(&self.keys, slot))?;
            self.renew_versions(&pending.keys);
            self.forget_keys(pending.keys)?;
            return Ok(Progress::More);
        }
        let Some(due) = self.sides[1].ends.take(watermark_ms, PAIRS_MAX) else { return Ok(Progress::Done) };
        if self.key_expiry.is_some() {
            // A restored version is due once more, which is no use of its key.
            let keys = due.iter().map(|&(due_ms, slot)| (due_ms, self.sides[1].rows.owner(slot)));
            let used = keys.filter(|&(due_ms, key)| due_ms > self.expired_until.of(self.keys.hash(key)));
            self.renew_versions(&Vec::from_iter(used.map(|(_, key)| key)));
        }
        if self.plan.retracting[0] {
            return Ok(Progress::More);
        }
        // All left rows before these times have been joined, so each key's latest due version is the oldest that is
        // still needed.
        let rows = &self.sides[1].rows;
        let mut firsts = HashMap::new();
        // A late version may already have been removed, and its slot reused by a row that is not yet due.
        let is_due = |&(due_ms, slot): &(i64, u32)| {
            let passed = self.sides[1].passed.get(&slot).copied().unwrap_or(i64::MIN);
            rows.row_bytes(slot) > 0 && self.time_ms(1, slot).max(passed) == due_ms
        };
        for (_, slot) in due.into_iter().filter(is_due) {
            let first = firsts.entry(rows.owner(slot)).or_insert((i64::MIN, i64::MIN));
            *first = (*first).max((self.time_ms(1, slot), rows.number(slot)));
        }
        let mut ended = Vec::new();
        for (key, first) in firsts {
            // If the latest due version is a delete marker, remove it too: it is equivalent to having no version.
            let is_over = |version: &Version| {
                let place = (version.time_ms, version.number);
                place < first || (place == first && self.sides[1].is_deleted(version.slot))
            };
            for version in self.versions.until(key, first.0).take_while(is_over).collect::<Vec<_>>() {
                self.versions.0.remove(&version);
                self.sides[1].forget(&self.keys, version.slot)?;
                ended.push(key);
            }
        }
        self.forget_keys(ended)?;
        Ok(Progress::More)
    }

    /// Returns the version with which a left row of this key and time was joined.
    pub(super) fn version_at(&self, key: u32, time_ms: i64) -> u32 {
        self.version(key, time_ms, time_ms)
    }

    /// Returns the time of the latest version in memory that applies at a time, even if it is a delete marker.
    pub(super) fn version_time_ms(&self, key: u32, time_ms: i64) -> Option<i64> {
        self.last_version(key, time_ms).map(|version| version.time_ms)
    }

    fn last_version(&self, key: u32, due_ms: i64) -> Option<Version> {
        let late = &self.sides[1].passed;
        // A late version does not apply to rows that were already due at its partition's watermark.
        let counts = |version: &Version| late.get(&version.slot).is_none_or(|passed| *passed < due_ms);
        self.versions.until(key, due_ms).rfind(counts)
    }

    /// Returns the latest version of a key for a left row that has time `time_ms` and is due at `due_ms`.
    fn version(&self, key: u32, due_ms: i64, time_ms: i64) -> u32 {
        let last = self.last_version(key, due_ms);
        // A late row sees the state as of its arrival, so it cannot match a version that was superseded by then.
        let last = last.filter(|version| version.time_ms > i64::MIN && version.time_ms <= time_ms);
        last.map(|version| version.slot).filter(|slot| !self.sides[1].is_deleted(*slot)).unwrap_or(NONE)
    }

    /// Indexes a row that has been stored or restored, if it is a version.
    pub(super) fn index_version(&mut self, input: usize, slot: u32) {
        if input == 1 && self.plan.has_versions() {
            let rows = &self.sides[1].rows;
            let version =
                Version { key: rows.owner(slot), time_ms: self.time_ms(1, slot), number: rows.number(slot), slot };
            self.versions.0.insert(version);
        }
    }

    /// Returns the event time of a stored row in milliseconds.
    pub(super) fn time_ms(&self, input: usize, slot: u32) -> i64 {
        let time = self.plan.bounds.as_ref().zip(self.time_of(input, slot));
        time.map_or(i64::MIN, |(bounds, time)| bounds.in_ms(input, time))
    }
}
