//! A range index over the rows of hot keys, so that an input row is compared only with the rows in the range that the
//! join condition allows.
//!
//! A key gets an index after its many rows have been scanned several times; other keys have no overhead. New rows are
//! added to the index at the next search rather than on arrival. Indexes are not part of snapshots.
//!
//! If the condition is an `OR`, a key has one index for each alternative, and a search returns the union of their results.

use std::collections::BTreeSet;

use hashbrown::HashMap;
use weir_types::Result;

use super::Join;
use super::paired_columns::{GatherCache, Pairs};
use super::pending::Pending;
use super::plan::InputColumn;
use super::ranges::{Term, Value};
use super::side::NONE;
use super::tree::{Cut, Span, Tree};

/// The minimum number of rows for indexing a key. With fewer rows, a scan is as fast as a search.
const MANY_ROWS: usize = 64;
/// The number of full scans that cost about as much as building the index.
const SCANS_MAX: u8 = 8;

/// The indexes of one input.
#[derive(Debug, Default)]
pub(super) struct Indexes {
    by_key: HashMap<u32, Vec<Index>>,
    /// For each unindexed key, the number of scans that covered at least `MANY_ROWS` rows.
    scans: HashMap<u32, u8>,
    /// The memory usage of the indexes in bytes.
    bytes: usize,
}

/// The index of one key for one alternative. It lacks the rows that were stored after the last search.
#[derive(Debug, Default)]
struct Index {
    tree: Tree,
    /// The tree node of each row slot, or `NONE` if the row is not in the tree.
    nodes: HashMap<u32, u32>,
    /// Rows whose sort value cannot be computed. Every search returns them.
    unknown: BTreeSet<u32>,
}

impl Index {
    fn remove(&mut self, slot: u32) {
        match self.nodes.remove(&slot) {
            Some(NONE) => drop(self.unknown.remove(&slot)),
            Some(node) => self.tree.remove(node),
            None => {}
        }
    }

    /// Appends the rows in the `spans` of a row's starts and ends to `slots`, until it has `limit` elements. Skips those that are
    /// in the spans of the row's twin too, because their results do not change.
    fn search(&self, spans: [Span<'_>; 2], twin_spans: Option<[Span<'_>; 2]>, limit: usize, slots: &mut Vec<u32>) {
        let [starts, ends] = spans;
        match twin_spans {
            None => self.tree.search(starts, ends, limit, slots),
            Some([twin_starts, twin_ends]) => {
                self.tree.search(Span { from: twin_starts.to, ..starts }, ends, limit, slots);
                let shared = Span { from: Cut::First, to: starts.to.min(twin_starts.to) };
                self.tree.search(shared, Span { to: twin_ends.from, ..ends }, limit, slots);
            }
        }
        slots.extend(&self.unknown);
    }

    fn bytes(&self) -> usize {
        self.tree.bytes() + self.nodes.allocation_size() + self.unknown.len() * 2 * size_of::<u32>()
    }
}

impl Indexes {
    #[inline]
    pub(super) fn has(&self, key: u32) -> bool {
        !self.by_key.is_empty() && self.by_key.contains_key(&key)
    }

    /// Records a scan of `rows` rows of a key. Returns whether this created the key's indexes.
    #[inline]
    pub(super) fn scanned(&mut self, key: u32, rows: usize, alternatives: usize) -> bool {
        if rows < MANY_ROWS || self.has(key) {
            return false;
        }
        let scans = self.scans.entry(key).or_default();
        *scans += 1;
        if *scans < SCANS_MAX {
            return false;
        }
        self.scans.remove(&key);
        self.by_key.insert(key, (0..alternatives).map(|_| Index::default()).collect());
        true
    }

    fn change(&mut self, key: u32, change: impl FnOnce(&mut [Index])) {
        let Some(indexes) = self.by_key.get_mut(&key) else { return };
        self.bytes -= indexes.iter().map(Index::bytes).sum::<usize>();
        change(indexes);
        self.bytes += indexes.iter().map(Index::bytes).sum::<usize>();
    }

    fn add(&mut self, (key, alternative): (u32, usize), slot: u32, start: Value, end: Option<Value>) {
        self.change(key, |indexes| {
            let index = &mut indexes[alternative];
            let node = match (start, end) {
                (Value::Point(start), None) => index.tree.insert(slot, start, None),
                (Value::Point(start), Some(Value::Point(end))) => index.tree.insert(slot, start, Some(end)),
                (Value::Unordered, _) | (_, Some(Value::Unordered)) => NONE,
                (Value::Unknown, _) | (_, Some(Value::Unknown)) => {
                    index.unknown.insert(slot);
                    NONE
                }
            };
            index.nodes.insert(slot, node);
        });
    }

    /// Removes a row. Drops the key's index if this is its last row.
    #[inline]
    pub(super) fn remove(&mut self, key: u32, slot: u32, is_last: bool) {
        if self.by_key.is_empty() && self.scans.is_empty() {
            return;
        }
        if is_last {
            self.scans.remove(&key);
            self.bytes -= self.by_key.remove(&key).iter().flatten().map(Index::bytes).sum::<usize>();
            return;
        }
        self.change(key, |indexes| indexes.iter_mut().for_each(|index| index.remove(slot)));
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.by_key.allocation_size() + self.scans.allocation_size()
    }
}

impl Join {
    /// Adds the newly stored rows of input `kept` to the indexes of `keys`. Skips keys without an index.
    pub(super) fn update_indexes(&mut self, kept: usize, keys: &[u32]) -> Result<()> {
        let side = &self.sides[kept];
        if side.indexes.by_key.is_empty() {
            return Ok(());
        }
        let mut slots = Vec::new();
        let mut keys: Vec<u32> = keys.iter().copied().filter(|key| side.indexes.has(*key)).collect();
        keys.sort_unstable();
        keys.dedup();
        for key in keys {
            let known = &side.indexes.by_key[&key][0].nodes;
            let mut slot = side.first(key);
            while slot != NONE && !known.contains_key(&slot) {
                slots.push(slot);
                slot = side.next(slot);
            }
        }
        for slots in slots.chunks(side.batch_rows()) {
            for (alternative, ranges) in self.plan.ranges[kept].iter().enumerate() {
                let starts = self.values_of_kept(kept, &ranges.start, slots)?;
                let ends = ranges.end.as_ref().map(|end| self.values_of_kept(kept, end, slots)).transpose()?;
                let side = &mut self.sides[kept];
                let mut ends = ends.into_iter().flatten();
                for (&slot, start) in slots.iter().zip(starts) {
                    side.indexes.add((side.rows.owner(slot), alternative), slot, start, ends.next());
                }
            }
        }
        Ok(())
    }

    fn values_of_kept(&self, kept: usize, term: &Term, slots: &[u32]) -> Result<Vec<Value>> {
        let plan = &self.plan;
        let keys = &self.keys;
        let side = &self.sides[kept];
        let pairs = Pairs { plan, keys, kept, side, batch: None, rows: slots, slots };
        let found = GatherCache::default();
        let columns = term.reads.iter().map(|&column| pairs.column(&found, InputColumn { input: kept, column }));
        term.values(columns.collect::<Result<_>>()?)
    }

    /// Searches the indexes for the stored rows in the ranges of an input row, and appends them to `slots`. May stop once it has
    /// `limit` elements. Returns `false` if the key has no index or a range is unknown.
    pub(super) fn search(&self, pending: &mut Pending, row: usize, limit: usize, slots: &mut Vec<u32>) -> Result<bool> {
        let kept = 1 - pending.input;
        let alternatives = &self.plan.ranges[kept];
        let Some(indexes) = self.sides[kept].indexes.by_key.get(&pending.keys[row]) else { return Ok(false) };
        if pending.limits.is_empty() {
            let limits = alternatives.iter().map(|ranges| ranges.limit_values(&pending.batch.rows));
            pending.limits = limits.collect::<Result<_>>()?;
        }
        let start = slots.len();
        for ((ranges, limits), index) in alternatives.iter().zip(&pending.limits).zip(indexes) {
            let Some(spans) = ranges.spans(limits, row) else {
                slots.truncate(start);
                return Ok(false);
            };
            let twin_spans = pending.netted.moved(row).and_then(|twin| ranges.spans(limits, twin));
            // Each alternative has the whole limit, because its rows may be those of an earlier one.
            index.search(spans, twin_spans, limit.saturating_add(slots.len() - start), slots);
        }
        if indexes.len() > 1 {
            let mut found = slots.split_off(start);
            found.sort_unstable();
            found.dedup();
            slots.append(&mut found);
        }
        Ok(true)
    }
}
