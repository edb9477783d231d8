//! Finds the stored row that a change refers to, either by the whole row or by its unique key.
//!
//! Equal rows form a chain, and a retraction removes its first row. With a TTL, that is the row that expires first, because the
//! retraction may mean any of them, and the others must not expire early. Without a TTL it is the newest row, unless the rows differ
//! in volatile columns.

use std::hint::black_box;

use hashbrown::{HashSet, HashTable};
use weir_state::rows::{Layout, PackedRow, RowTable};
use weir_state::values::Values;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::RowPlan;

/// The sentinel for a missing row.
const NONE: u32 = u32::MAX;
/// The number of rows from which a table is not expected to stay in the CPU cache.
const UNCACHED_ROWS_MIN: usize = 8192;

/// A hash index of stored rows by the columns that identify them.
#[derive(Debug)]
pub(crate) struct Identity {
    /// The value columns that identify a row within its key, and their packed layout. If `None`, all columns are
    /// compared and duplicates are allowed.
    columns: Option<(Vec<usize>, Layout)>,
    index: HashTable<u32>,
    /// The hash of each row slot.
    hashes: Vec<u64>,
    /// For each row slot, the next row in its chain of equal rows.
    next: Vec<u32>,
    /// For each row slot, the previous row in its chain of equal rows. The first row refers to the last one.
    previous: Vec<u32>,
    /// The hashes of the chains that have received a row that expires before their last one. See [`Identity::order_chains`].
    unordered: HashSet<u64>,
    packed: Vec<u8>,
    /// Whether several rows may be equal in `columns`.
    has_duplicates: bool,
    /// Indexes the same rows without their volatile columns, for retractions that equal no row.
    fallback: Option<Box<Identity>>,
}

/// A row of a batch that is looked up in an [`Identity`].
struct Probe<'a> {
    columns: Option<&'a (Vec<usize>, Layout)>,
    /// The identifying columns of the row, packed.
    packed: &'a [u8],
    values: &'a [Values],
    key: u32,
    row: usize,
}

impl Probe<'_> {
    /// Returns whether the row refers to the stored row in `slot`.
    #[inline]
    fn identifies(&self, rows: &RowTable, slot: u32) -> bool {
        let is_same = |&column: &usize| same(rows, slot, &self.values[column], column, self.row);
        rows.owner(slot) == self.key
            && match self.columns {
                None => rows.get(slot).content() == self.packed,
                Some((columns, _)) => columns.iter().all(is_same),
            }
    }
}

impl Identity {
    /// Creates an index on the given input columns, or on all columns for `None`.
    pub(crate) fn new(plan: &RowPlan, columns: Option<&[usize]>) -> Self {
        let value = |column: &usize| plan.values.binary_search(column).ok();
        let columns = columns.map(|columns| {
            let columns: Vec<usize> = columns.iter().filter_map(value).collect();
            let layout = Layout::of_columns(&plan.value_forms, columns.iter().copied());
            (columns, layout)
        });
        let hashes = Vec::new();
        let next = Vec::new();
        let previous = Vec::new();
        Self {
            columns,
            index: HashTable::new(),
            hashes,
            next,
            previous,
            unordered: HashSet::new(),
            packed: Vec::new(),
            has_duplicates: false,
            fallback: None,
        }
    }

    /// Creates an index on all columns, with a fallback that ignores the `volatile` ones, which a retraction may have
    /// recomputed.
    pub(crate) fn with_volatile(plan: &RowPlan, volatile: &[usize]) -> Self {
        let stable: Vec<usize> = plan.values.iter().copied().filter(|column| !volatile.contains(column)).collect();
        let fallback = (stable.len() < plan.values.len())
            .then(|| Box::new(Self { has_duplicates: true, ..Self::new(plan, Some(&stable)) }));
        Self { fallback, ..Self::new(plan, None) }
    }

    /// Returns the value columns in which a change always equals the row that it identifies, or `None` for all.
    pub(crate) fn stable_columns(&self) -> Option<&[usize]> {
        self.fallback.as_deref().unwrap_or(self).columns.as_ref().map(|(columns, _)| columns.as_slice())
    }

    /// Packs a row's identifying columns into `self.packed` and returns their hash.
    fn hash(&mut self, rows: &RowTable, values: &[Values], key: u32, row: usize) -> u64 {
        self.packed.clear();
        self.columns.as_ref().map_or(rows.layout(), |(_, layout)| layout).pack(values, row, &mut self.packed);
        xxh3_64_with_seed(&self.packed, key.into())
    }

    /// Loads the stored rows that some rows of the batch probably identify into the CPU cache, and returns their slots.
    /// `changes` has the key slot and the index of each row.
    pub(crate) fn prefetch(
        &mut self,
        rows: &RowTable,
        values: &[Values],
        changes: impl Iterator<Item = (u32, usize)>,
    ) -> Vec<u32> {
        if rows.len() < UNCACHED_ROWS_MIN {
            return Vec::new();
        }
        // Each step is a short loop of its own, so that its cache misses overlap.
        let hashes: Vec<u64> = changes.map(|(key, row)| self.hash(rows, values, key, row)).collect();
        black_box(hashes.iter().filter(|hash| self.index.find(**hash, |_| true).is_some()).count());
        let slots: Vec<u32> = hashes.iter().filter_map(|hash| self.index.find(*hash, |_| true)).copied().collect();
        black_box(
            slots.iter().fold(0, |all, &slot| all | self.hashes[slot as usize] | u64::from(self.next[slot as usize])),
        );
        rows.prefetch(&slots);
        slots
    }

    /// Removes the stored row that a row of the batch identifies from the index, and returns its slot if it exists.
    pub(crate) fn take(&mut self, rows: &RowTable, values: &[Values], key: u32, row: usize) -> Option<u32> {
        let equal = self.take_equal(rows, values, key, row);
        let Some(fallback) = &mut self.fallback else { return equal };
        if let Some(slot) = equal {
            fallback.unlink(slot);
            return equal;
        }
        let slot = fallback.take_equal(rows, values, key, row)?;
        self.unlink(slot);
        Some(slot)
    }

    /// Sorts the chains by expiry again, because restored and spilled rows return in any order.
    #[inline]
    fn order_chains(&mut self, rows: &RowTable) {
        if self.unordered.is_empty() {
            return;
        }
        let Self { index, hashes, next, previous, unordered, .. } = self;
        for hash in std::mem::take(unordered) {
            for first in index.iter_hash_mut(hash).filter(|first| hashes[**first as usize] == hash) {
                let successor = |slot: &u32| Some(next[*slot as usize]).filter(|next| *next != NONE);
                let mut chain: Vec<u32> = std::iter::successors(Some(*first), successor).collect();
                chain.sort_unstable_by_key(|slot| expiry_order(rows, *slot));
                *first = chain[0];
                for (place, &slot) in chain.iter().enumerate() {
                    previous[slot as usize] = chain[place.checked_sub(1).unwrap_or(chain.len() - 1)];
                    next[slot as usize] = chain.get(place + 1).copied().unwrap_or(NONE);
                }
            }
        }
    }

    fn take_equal(&mut self, rows: &RowTable, values: &[Values], key: u32, row: usize) -> Option<u32> {
        self.order_chains(rows);
        let hash = self.hash(rows, values, key, row);
        let Self { columns, index, hashes, next, previous, packed, .. } = self;
        let probe = Probe { columns: columns.as_ref(), packed, values, key, row };
        let equal = |&slot: &u32| hashes[slot as usize] == hash && probe.identifies(rows, slot);
        let mut entry = index.find_entry(hash, equal).ok()?;
        let slot = *entry.get();
        match next[slot as usize] {
            NONE => {
                entry.remove();
            }
            other => {
                *entry.get_mut() = other;
                previous[other as usize] = previous[slot as usize];
            }
        }
        Some(slot)
    }

    /// Finds a stored row that equals a row of the batch in all columns, without removing it.
    pub(crate) fn find(&mut self, rows: &RowTable, values: &[Values], key: u32, row: usize) -> Option<u32> {
        self.order_chains(rows);
        let hash = self.hash(rows, values, key, row);
        self.index.find(hash, |&slot| rows.owner(slot) == key && rows.get(slot).content() == self.packed).copied()
    }

    /// Restarts the TTL of a row, and makes it the last of the equal rows to be retracted.
    pub(crate) fn renew(&mut self, rows: &mut RowTable, slot: u32) {
        rows.mark(slot);
        self.move_to_end(slot);
        self.fallback.iter_mut().for_each(|fallback| fallback.move_to_end(slot));
    }

    /// Restarts the TTL of the row that [`Identity::find`] has returned, and of its copies. A copy is visited only once in each
    /// slice of the TTL, because those that have been written in the current slice come last.
    pub(crate) fn renew_copies(&self, rows: &mut RowTable, first: u32) {
        rows.mark(first);
        let mut slot = self.next[first as usize];
        while slot != NONE && rows.expires_at_ms(slot) < rows.expires_at_ms(first) {
            rows.mark(slot);
            slot = self.next[slot as usize];
        }
    }

    fn move_to_end(&mut self, slot: u32) {
        // Only the first row of a chain leads to the last one, so any other row is moved by sorting.
        let hash = self.hashes[slot as usize];
        let second = self.next[slot as usize];
        match self.index.find_mut(hash, |first| *first == slot) {
            _ if second == NONE => {}
            Some(first) => {
                *first = second;
                self.next[self.previous[slot as usize] as usize] = slot;
                self.next[slot as usize] = NONE;
            }
            None => _ = self.unordered.insert(hash),
        }
    }

    /// Returns all stored rows that a row of the batch could retract, without removing them. Volatile columns are ignored only
    /// if no row is equal in them too.
    pub(crate) fn matching(
        &mut self,
        rows: &RowTable,
        values: &[Values],
        key: u32,
        row: usize,
    ) -> impl Iterator<Item = u32> + use<'_> {
        let needs_fallback = self.fallback.is_some() && self.find(rows, values, key, row).is_none();
        let identity = if needs_fallback { self.fallback.as_deref_mut() } else { Some(self) };
        identity.map(|identity| identity.chain_of(rows, values, key, row)).into_iter().flatten()
    }

    /// Returns all stored rows that equal a row of the batch in the columns that are not volatile.
    pub(crate) fn candidates(
        &mut self,
        rows: &RowTable,
        values: &[Values],
        key: u32,
        row: usize,
    ) -> impl Iterator<Item = u32> + use<'_> {
        let identity = if self.fallback.is_some() { self.fallback.as_deref_mut() } else { Some(self) };
        identity.map(|identity| identity.chain_of(rows, values, key, row)).into_iter().flatten()
    }

    fn chain_of(
        &mut self,
        rows: &RowTable,
        values: &[Values],
        key: u32,
        row: usize,
    ) -> impl Iterator<Item = u32> + use<'_> {
        let hash = self.hash(rows, values, key, row);
        let probe = Probe { columns: self.columns.as_ref(), packed: &self.packed, values, key, row };
        let first = self.index.find(hash, |&slot| probe.identifies(rows, slot)).copied();
        std::iter::successors(first, |slot| Some(self.next[*slot as usize]).filter(|next| *next != NONE))
    }

    /// Indexes a row of the batch that has been stored in `slot`.
    pub(crate) fn add(&mut self, rows: &RowTable, values: &[Values], slot: u32, row: usize) {
        if let Some(fallback) = &mut self.fallback {
            fallback.link(rows, values, slot, row);
        }
        self.link(rows, values, slot, row);
    }

    /// Like [`Identity::add`], for a row from a snapshot or from disk, which may expire before the rows that it equals.
    pub(crate) fn restore(&mut self, rows: &RowTable, values: &[Values], slot: u32, row: usize) {
        if let Some(fallback) = &mut self.fallback {
            fallback.restore(rows, values, slot, row);
        }
        self.link(rows, values, slot, row);
        let before = self.previous[slot as usize];
        if rows.lifetime_ms().is_some() && expiry_order(rows, slot) < expiry_order(rows, before) {
            self.unordered.insert(self.hashes[slot as usize]);
        }
    }

    fn link(&mut self, rows: &RowTable, values: &[Values], slot: u32, row: usize) {
        let hash = self.hash(rows, values, rows.owner(slot), row);
        let slots = rows.slots();
        self.hashes.resize(slots.max(self.hashes.len()), 0);
        self.next.resize(slots.max(self.next.len()), NONE);
        self.previous.resize(slots.max(self.previous.len()), NONE);
        self.hashes[slot as usize] = hash;
        self.next[slot as usize] = NONE;
        self.previous[slot as usize] = slot;
        let Self { columns, index, hashes, next, previous, has_duplicates, .. } = self;
        let is_equal = |&other: &u32| {
            let is_same = |&column: &usize| same(rows, other, &values[column], column, row);
            hashes[other as usize] == hash
                && rows.owner(other) == rows.owner(slot)
                && match &*columns {
                    Some((columns, _)) => columns.iter().all(is_same),
                    None => rows.get(other).content() == rows.get(slot).content(),
                }
        };
        let first = if *has_duplicates || columns.is_none() { index.find_mut(hash, is_equal) } else { None };
        let Some(first) = first else {
            index.insert_unique(hash, slot, |&other| hashes[other as usize]);
            return;
        };
        let last = std::mem::replace(&mut previous[*first as usize], slot);
        previous[slot as usize] = last;
        // With volatile columns, an insert that overtook the retraction of its predecessor must outlive it.
        if rows.lifetime_ms().is_some() || *has_duplicates {
            next[last as usize] = slot;
        } else {
            next[slot as usize] = std::mem::replace(first, slot);
        }
    }

    /// Removes a row from the index by slot, for example before it expires.
    pub(crate) fn forget(&mut self, slot: u32) {
        if let Some(fallback) = &mut self.fallback {
            fallback.unlink(slot);
        }
        self.unlink(slot);
    }

    fn unlink(&mut self, slot: u32) {
        let Self { index, hashes, next, previous, .. } = self;
        let before = previous[slot as usize];
        let after = next[slot as usize];
        let hash = hashes[slot as usize];
        if next[before as usize] != slot {
            // The hash table holds only the first row of each chain.
            let Ok(mut entry) = index.find_entry(hash, |&first| first == slot) else { return };
            if after == NONE {
                entry.remove();
                return;
            }
            *entry.get_mut() = after;
        } else {
            next[before as usize] = after;
        }
        let successor = match after {
            NONE => index.find(hash, |&first| previous[first as usize] == slot).copied(),
            after => Some(after),
        };
        successor.into_iter().for_each(|successor| previous[successor as usize] = before);
    }

    /// Returns the memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let fallback = self.fallback.as_ref().map_or(0, |fallback| fallback.bytes());
        let tables = self.index.allocation_size() + self.unordered.allocation_size();
        fallback + tables + self.hashes.len() * (size_of::<u64>() + 2 * size_of::<u32>())
    }
}

/// Returns a value that sorts rows by the time at which they expire.
fn expiry_order(rows: &RowTable, slot: u32) -> (Option<i64>, i64) {
    (rows.expires_at_ms(slot), rows.number(slot))
}

/// Returns whether a stored row and a row of the batch are equal in one column.
fn same(rows: &RowTable, slot: u32, values: &Values, column: usize, row: usize) -> bool {
    has_value(rows.get(slot), values, column, row)
}

/// Returns whether a value column of a stored row has the value of a row of the batch.
pub(super) fn has_value(kept: PackedRow<'_>, values: &Values, column: usize, row: usize) -> bool {
    use weir_state::values::Data;
    if values.is_null(row) || kept.is_null(column) {
        return values.is_null(row) && kept.is_null(column);
    }
    match &values.data {
        Data::Words(words) => kept.word(column) == Some(words[row]),
        Data::Floats(floats) => kept.float(column).map(f64::to_bits) == Some(floats[row].to_bits()),
        Data::Wides(wides) => kept.wide(column) == Some(wides[row]),
        Data::Bytes(bytes) => kept.bytes(column) == Some(bytes.value(row)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array};
    use arrow_schema::{DataType, Field, Schema};
    use weir_state::expiry::Expiry;
    use weir_state::keys::KeyTable;
    use weir_state::values::Form;

    use super::*;

    #[test]
    fn equal_rows_are_removed_in_any_order_and_the_newest_remaining_is_taken_first() {
        let schema = Arc::new(Schema::new(vec![Field::new("n", DataType::Int64, false)]));
        let plan = RowPlan::new(&[], &[], &schema, true).unwrap();
        let equal: ArrayRef = Arc::new(Int64Array::from(vec![7; 6]));
        let values = [Values::new(&equal).unwrap()];
        for (forgotten, taken) in [
            (vec![], vec![5, 4, 3, 2, 1, 0]),
            (vec![0, 1, 2], vec![5, 4, 3]),
            (vec![5, 3, 4], vec![2, 1, 0]),
            (vec![2, 0, 5], vec![4, 3, 1]),
            (vec![1, 0, 2, 5, 4, 3], vec![]),
        ] {
            let keys = KeyTable::new(&[], 0);
            let mut rows = RowTable::new(&[], &[Form::Word]);
            let mut identity = Identity::new(&plan, None);
            for row in 0..6 {
                let slot = rows.insert(0, &values, row).unwrap();
                identity.add(&rows, &values, slot, row);
            }
            for slot in forgotten {
                identity.forget(slot);
                rows.remove(slot, &keys).unwrap();
            }
            let found: Vec<u32> = std::iter::from_fn(|| identity.take(&rows, &values, 0, 0)).collect();
            assert_eq!(found, taken);
        }
    }

    /// Returns restored copies of one row with a TTL of 800 ms, and the row's values.
    fn copies(written_ms: &[i64]) -> (Identity, RowTable, [Values; 1]) {
        let schema = Arc::new(Schema::new(vec![Field::new("n", DataType::Int64, false)]));
        let plan = RowPlan::new(&[], &[], &schema, true).unwrap();
        let values = [Values::new(&(Arc::new(Int64Array::from(vec![7])) as ArrayRef)).unwrap()];
        let mut rows = RowTable::new(&[], &[Form::Word]);
        rows.set_expiry(Some(Expiry::new(800).unwrap()));
        let mut identity = Identity::new(&plan, None);
        for &time_ms in written_ms {
            rows.set_time(time_ms);
            let slot = rows.insert(0, &values, 0).unwrap();
            identity.restore(&rows, &values, slot, 0);
        }
        (identity, rows, values)
    }

    #[test]
    fn an_updated_row_that_keeps_its_number_does_not_reorder_its_copies() {
        let (mut identity, mut rows, values) = copies(&[0, 0, 0]);
        assert_eq!(identity.take(&rows, &values, 0, 0), Some(0));
        let updated = rows.restore(0, rows.number(0), &values, 0).unwrap();
        identity.add(&rows, &values, updated, 0);
        let found: Vec<u32> = std::iter::from_fn(|| identity.take(&rows, &values, 0, 0)).collect();
        assert_eq!(found, [1, 2, updated]);
    }

    #[test]
    fn a_refresh_restarts_the_ttl_of_all_copies() {
        let (mut identity, mut rows, values) = copies(&[400, 0, 400, 200, 0]);
        rows.set_time(400);
        let first = identity.find(&rows, &values, 0, 0).unwrap();
        identity.renew_copies(&mut rows, first);
        let expiries: Vec<_> = (0..5).map(|slot| rows.expires_at_ms(slot)).collect();
        assert_eq!(expiries, [copies(&[400]).1.expires_at_ms(0); 5]);
    }

    #[test]
    fn with_a_ttl_equal_rows_are_taken_in_the_order_in_which_they_expire() {
        for (written_ms, forgotten, renewed, taken) in [
            ([0, 100, 200, 300], vec![], vec![], vec![0, 1, 2, 3]),
            ([300, 0, 200, 100], vec![], vec![], vec![1, 3, 2, 0]),
            ([0, 100, 200, 300], vec![3], vec![0], vec![1, 2, 0]),
            ([0, 100, 200, 300], vec![0], vec![2], vec![1, 3, 2]),
            ([0, 100, 200, 300], vec![3, 1, 0], vec![2], vec![2]),
        ] {
            let (mut identity, mut rows, values) = copies(&written_ms);
            forgotten.into_iter().for_each(|slot| identity.forget(slot));
            rows.set_time(400);
            renewed.into_iter().for_each(|slot| identity.renew(&mut rows, slot));
            let found: Vec<u32> = std::iter::from_fn(|| identity.take(&rows, &values, 0, 0)).collect();
            assert_eq!(found, taken);
        }
    }

    #[test]
    fn a_retraction_removes_an_equal_row_or_else_the_oldest_that_differs_only_in_volatile_columns() {
        let field = |name| Field::new(name, DataType::Int64, false);
        let plan = RowPlan::new(&[], &[], &Arc::new(Schema::new(vec![field("id"), field("drawn")])), true).unwrap();
        let column = |values: Vec<i64>| Values::new(&(Arc::new(Int64Array::from(values)) as ArrayRef)).unwrap();
        let stored = [column(vec![1, 1, 1, 2]), column(vec![10, 11, 12, 13])];
        let mut rows = RowTable::new(&[], &[Form::Word, Form::Word]);
        let mut identity = Identity::with_volatile(&plan, &[1]);
        for row in 0..4 {
            let slot = rows.insert(0, &stored, row).unwrap();
            identity.add(&rows, &stored, slot, row);
        }
        let retracted = [column(vec![1, 1, 1, 1, 3, 2]), column(vec![11, 99, 10, 12, 13, 99])];
        let taken: Vec<_> = (0..6).map(|row| identity.take(&rows, &retracted, 0, row)).collect();
        assert_eq!(taken, [Some(1), Some(0), Some(2), None, None, Some(3)]);
    }
}
