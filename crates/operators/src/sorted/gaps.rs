//! The *gaps* of a spilled key, which are the ranges of its sort order whose rows are on disk. This file does no I/O.
//!
//! A gap counts its rows, so that a [cursor](super::cursor) can pass it without reading them. Rows in memory can lie within a gap,
//! because a row is added and removed without its neighbours. The gap does not count such rows.

use crate::encoding::{Encoded, encoded_fields, read_bytes, write_bytes};

/// The rows or values that expire at the same time.
#[derive(Clone, Copy, Debug)]
struct Cohort {
    expires_ms: i64,
    count: u64,
}

/// A number that falls as time passes. Rows expire in eighths of the TTL, so it has few cohorts. None of them is empty.
#[derive(Clone, Debug, Default)]
struct ExpiringCount {
    cohorts: Vec<Cohort>,
}

encoded_fields! {
    Cohort { expires_ms, count }
    ExpiringCount { cohorts }
}

impl ExpiringCount {
    fn total(&self) -> u64 {
        self.cohorts.iter().map(|cohort| cohort.count).sum()
    }

    fn expiry_times(&self) -> impl Iterator<Item = i64> {
        self.cohorts.iter().map(|cohort| cohort.expires_ms)
    }

    fn add(&mut self, added: Cohort) {
        match self.cohorts.iter_mut().find(|cohort| cohort.expires_ms == added.expires_ms) {
            Some(cohort) => cohort.count += added.count,
            None => self.cohorts.push(added),
        }
    }

    fn remove_one(&mut self, expires_ms: i64) {
        self.cohorts.retain_mut(|cohort| {
            cohort.count -= u64::from(cohort.expires_ms == expires_ms);
            cohort.count > 0
        });
    }

    fn expire(&mut self, now_ms: i64) {
        self.cohorts.retain(|cohort| cohort.expires_ms > now_ms);
    }
}

/// Returns the part of an [order key](super::Sorted::write_order_key) that rows with equal sort values share.
pub(super) fn value_of(order_key: &[u8]) -> &[u8] {
    &order_key[..order_key.len().saturating_sub(size_of::<i64>())]
}

/// The rows on disk whose order keys are from `first` to `last`. The rows with these two keys may no longer exist.
#[derive(Clone, Debug, Default)]
pub(super) struct Gap {
    pub(super) first: Vec<u8>,
    pub(super) last: Vec<u8>,
    rows: ExpiringCount,
    /// The distinct sort values if the gap has several and they are known. A value expires with its last row.
    values: Option<ExpiringCount>,
}

impl Encoded for Gap {
    fn write(&self, into: &mut Vec<u8>) {
        write_bytes(&self.first, into);
        write_bytes(&self.last, into);
        self.rows.write(into);
        self.values.write(into);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let first = read_bytes(bytes)?.to_vec();
        let last = read_bytes(bytes)?.to_vec();
        Some(Self { first, last, rows: Encoded::read(bytes)?, values: Encoded::read(bytes)? })
    }
}

impl Gap {
    pub(super) fn rows(&self) -> u64 {
        self.rows.total()
    }

    pub(super) fn has_one_value(&self) -> bool {
        value_of(&self.first) == value_of(&self.last)
    }

    /// Returns the number of distinct sort values, if it is known.
    pub(super) fn values(&self) -> Option<u64> {
        if self.has_one_value() { Some(1) } else { self.values.as_ref().map(ExpiringCount::total) }
    }

    /// Returns the time at which the first of the rows expires.
    pub(super) fn expires_ms(&self) -> i64 {
        self.rows.expiry_times().min().unwrap_or(i64::MAX)
    }

    /// Counts a further row that lies within the gap.
    pub(super) fn add_row(&mut self, expires_ms: i64) {
        self.rows.add(Cohort { expires_ms, count: 1 });
        self.values = None;
    }

    /// Returns the cohort of the only value.
    fn only_value(&self) -> Option<Cohort> {
        let expires_ms = self.rows.expiry_times().max().filter(|_| self.has_one_value())?;
        Some(Cohort { expires_ms, count: 1 })
    }

    /// Extends the gap by the one that follows it. The values stay known only if `counts_values` is set.
    fn append(&mut self, next: &Self, counts_values: bool) {
        if counts_values && value_of(&self.last) != value_of(&next.first) {
            if let Some(value) = self.only_value() {
                self.values = Some(ExpiringCount { cohorts: vec![value] });
            }
            match (&mut self.values, next.only_value(), &next.values) {
                (Some(values), Some(value), _) => values.add(value),
                (Some(values), None, Some(further)) => further.cohorts.iter().for_each(|cohort| values.add(*cohort)),
                _ => self.values = None,
            }
        } else {
            self.values = None;
        }
        self.last.clone_from(&next.last);
        next.rows.cohorts.iter().for_each(|cohort| self.rows.add(*cohort));
    }

    /// Like [`Clone::clone_from`], but without allocations for a single row.
    fn assign(&mut self, other: &Self) {
        self.first.clone_from(&other.first);
        self.last.clone_from(&other.last);
        self.rows.cohorts.clone_from(&other.rows.cohorts);
        self.values.clone_from(&other.values);
    }
}

/// The gaps of one key in their order. They do not overlap, and none is empty.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    list: Vec<Gap>,
    rows: u64,
}

impl Gaps {
    pub(super) fn new(list: Vec<Gap>) -> Self {
        Self { rows: list.iter().map(Gap::rows).sum(), list }
    }

    pub(super) fn list(&self) -> &[Gap] {
        &self.list
    }

    pub(super) fn into_list(self) -> Vec<Gap> {
        self.list
    }

    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    /// Replaces the gap at `index` with others in its range.
    pub(super) fn replace(&mut self, index: usize, parts: Vec<Gap>) {
        self.rows += parts.iter().map(Gap::rows).sum::<u64>();
        self.rows -= self.list.splice(index..=index, parts).map(|gap| gap.rows()).sum::<u64>();
    }

    /// Stops counting a row that is loaded without its neighbours. Returns false if no gap has it.
    pub(super) fn remove_row(&mut self, order_key: &[u8], expires_ms: i64) -> bool {
        let index = self.list.partition_point(|gap| gap.last.as_slice() < order_key);
        let Some(gap) = self.list.get_mut(index).filter(|gap| gap.first.as_slice() <= order_key) else { return false };
        self.rows -= gap.rows();
        gap.rows.remove_one(expires_ms);
        gap.values = None;
        self.rows += gap.rows();
        if gap.rows() == 0 {
            self.list.remove(index);
        }
        true
    }

    /// Stops counting the rows that have expired at `now_ms`, and returns whether there were any.
    pub(super) fn expire(&mut self, now_ms: i64) -> bool {
        let rows_before = self.rows;
        self.list.retain_mut(|gap| {
            gap.rows.expire(now_ms);
            gap.values.iter_mut().for_each(|values| values.expire(now_ms));
            gap.rows() > 0
        });
        self.rows = self.list.iter().map(Gap::rows).sum();
        self.rows < rows_before
    }

    /// Returns the time at which the first of the rows expires.
    pub(super) fn expires_ms(&self) -> i64 {
        self.list.iter().map(Gap::expires_ms).min().unwrap_or(i64::MAX)
    }
}

/// Combines rows and gaps, which it receives in their order, into gaps of about the same size.
///
/// If values are counted, a gap has either all rows of its values or only one value. A count then passes it without a read.
#[derive(Debug, Default)]
pub(super) struct GapBuilder {
    rows_max: u64,
    counts_values: bool,
    finished: Vec<Gap>,
    /// Whether the last finished gap may grow.
    can_append: bool,
    /// The latest rows, which share a value if values are counted.
    ties: Gap,
    /// Whether further rows with the value of `ties` are in finished gaps.
    has_split_ties: bool,
    single_row: Gap,
}

impl GapBuilder {
    pub(super) fn new(rows_max: u64, counts_values: bool) -> Self {
        Self { rows_max, counts_values, ..Self::default() }
    }

    pub(super) fn push_row(&mut self, order_key: &[u8], expires_ms: i64) {
        let mut row = std::mem::take(&mut self.single_row);
        order_key.clone_into(&mut row.first);
        order_key.clone_into(&mut row.last);
        row.rows.cohorts.clear();
        row.add_row(expires_ms);
        self.push(&row);
        self.single_row = row;
    }

    pub(super) fn push(&mut self, gap: &Gap) {
        let is_tie = self.counts_values && value_of(&self.ties.last) == value_of(&gap.first);
        if is_tie && self.ties.rows() + gap.rows() <= self.rows_max {
            return self.ties.append(gap, self.counts_values);
        }
        self.has_split_ties |= is_tie;
        self.finish_ties();
        self.has_split_ties = is_tie;
        self.ties.assign(gap);
    }

    fn finish_ties(&mut self) {
        let rows = self.ties.rows();
        match self.finished.last_mut().filter(|_| self.can_append && !self.has_split_ties) {
            _ if rows == 0 => return,
            Some(last) if last.rows() + rows <= self.rows_max => last.append(&self.ties, self.counts_values),
            _ => self.finished.push(self.ties.clone()),
        }
        self.can_append = !self.has_split_ties;
    }

    pub(super) fn finish(mut self) -> Vec<Gap> {
        self.finish_ties();
        self.finished
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn gaps_count_their_rows_and_values_at_every_time(
            mut rows in prop::collection::vec((prop_oneof![0u8..4, 0u8..200], 1i64..5), 1..300),
            rows_max in 1u64..30,
        ) {
            rows.sort_by_key(|(value, _)| *value);
            let order_key = |number: usize| [&[rows[number].0][..], &(number as u64).to_be_bytes()].concat();
            let mut builder = GapBuilder::new(rows_max, true);
            (0..rows.len()).for_each(|number| builder.push_row(&order_key(number), rows[number].1));
            let mut coarser = GapBuilder::new(4 * rows_max, true);
            builder.finish().iter().for_each(|gap| coarser.push(gap));
            let mut gaps = Gaps::new(Vec::read(&mut coarser.finish().to_bytes().as_slice()).unwrap());
            for now_ms in 0..5 {
                gaps.expire(now_ms);
                let live: Vec<_> = (0..rows.len()).filter(|number| rows[*number].1 > now_ms).map(order_key).collect();
                prop_assert_eq!(gaps.rows(), live.len() as u64);
                for gap in gaps.list() {
                    let own: Vec<_> = live.iter().filter(|key| (&gap.first..=&gap.last).contains(key)).collect();
                    let values: BTreeSet<_> = own.iter().map(|key| value_of(key)).collect();
                    prop_assert_eq!((gap.rows(), gap.values()), (own.len() as u64, Some(values.len() as u64)));
                    prop_assert!(gap.rows() <= 4 * rows_max);
                }
            }
        }
    }
}
