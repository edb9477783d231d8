//! The distinct values of one column in each group, together with the filters that each value has passed.
//!
//! A 64-bit value is packed into one word with its group, so a membership test reads one entry of the index and one of
//! the keys.

use arrow::buffer::ScalarBuffer;
use arrow::datatypes::DataType;
use weir_state::frozen::{Gather, word_cells, word_column};
use weir_state::keys::{FrozenKeys, KeyTable, KeyValue};
use weir_state::memory::Memory;
use weir_state::pages::{Cell, Pages};
use weir_state::values::{Data, Form, Values};
use weir_types::Result;

use super::plan::ValueSet;
use super::table::GroupTable;
use std::sync::Arc;

/// The maximum number of filters for a one-byte mask.
const FILTERS_NARROW: usize = 8;
/// The sentinel for a missing entry.
const NONE: u32 = u32::MAX;

/// The distinct values of one column for all groups, each with a mask of the filters that it has passed.
#[derive(Debug)]
pub(crate) struct Distinct {
    /// Keyed by the group's slot and the value. Both are packed into one column if they fit.
    pub(crate) entries: KeyTable,
    packed: bool,
    masks: Masks,
    chains: Option<Chains>,
}

/// The mask of each entry, with one bit per filter.
#[derive(Debug)]
enum Masks {
    Narrow(Pages<u8>),
    Wide(Pages<u64>),
}

/// A linked list of entries per group. Needed only if groups are removed before the table is dropped.
#[derive(Debug, Default)]
struct Chains {
    /// The newest entry of each group.
    heads: Vec<u32>,
    /// For each entry, the next older entry of the same group.
    next: Vec<u32>,
}

/// The values to insert for selected rows of a batch.
#[derive(Clone, Copy)]
pub(crate) struct DistinctValues<'a> {
    /// The group slot of each selected row.
    pub(crate) owners: &'a [u32],
    /// The indices of the selected rows.
    pub(crate) rows: &'a [u32],
    /// The column of values, in key form. It is not null in any selected row.
    pub(crate) values: &'a Values,
    /// The hash of each row of `values`.
    pub(crate) hashes: &'a [u64],
}

fn is_packed(set: &ValueSet) -> Result<bool> {
    Ok(Form::of_key(&set.value_type)? == Form::Word)
}

fn pack(owner: u32, value: i64) -> i128 {
    i128::from(owner) << 64 | i128::from(value as u64)
}

/// Mixes the group's identity into a value's hash, because the same value can occur in many groups.
pub(crate) fn entry_hash(value: u64, group: u64) -> u64 {
    (value ^ group.wrapping_mul(0x9e37_79b9_7f4a_7c15)).wrapping_mul(0xd6e8_feb8_6659_fd93)
}

impl Distinct {
    /// Creates an empty set. `chained` must be true if groups will be removed or merged.
    pub(crate) fn new(set: &ValueSet, chained: bool) -> Result<Self> {
        let packed = is_packed(set)?;
        let forms: &[Form] = if packed { &[Form::Wide] } else { &[Form::Word, Form::of_key(&set.value_type)?] };
        let narrow = set.filters.len() <= FILTERS_NARROW;
        Ok(Self {
            entries: KeyTable::new(forms, 0),
            packed,
            masks: if narrow { Masks::Narrow(Pages::new()) } else { Masks::Wide(Pages::new()) },
            chains: chained.then(Chains::default),
        })
    }

    /// Records that each value has passed the filters in `bits`. On return, `bits` has only the filters that the value
    /// passed for the first time. `entries` is a scratch buffer.
    pub(crate) fn insert(&mut self, found: DistinctValues<'_>, bits: &mut [u64], entries: &mut Vec<u32>) -> Result<()> {
        let DistinctValues { owners, rows, values, hashes } = found;
        let pairs = || rows.iter().zip(owners);
        let hashes: Vec<u64> = pairs().map(|(&row, &owner)| entry_hash(hashes[row as usize], owner.into())).collect();
        let all: Vec<u32> = (0..rows.len() as u32).collect();
        match &values.data {
            Data::Words(words) if self.packed => {
                let keys: ScalarBuffer<i128> = pairs().map(|(&row, &owner)| pack(owner, words[row as usize])).collect();
                let keys = [Values { data: Data::Wides(keys), nulls: None }];
                self.entries.lookup_or_insert(&hashes, &keys, &all, entries)?;
            }
            _ => {
                let owners = owners.iter().map(|&owner| i64::from(owner)).collect();
                let keys = [Values { data: Data::Words(owners), nulls: None }, values.take(rows)?];
                self.entries.lookup_or_insert(&hashes, &keys, &all, entries)?;
            }
        }
        let Self { entries: keys, masks, chains, .. } = self;
        masks.grow(keys.slots());
        let mut changed = |position: usize, entry: u32, known: bool| {
            keys.mark(&[entry]);
            if let Some(chains) = chains.as_mut().filter(|_| !known) {
                chains.add(owners[position], entry);
            }
        };
        match masks {
            Masks::Narrow(pages) => unite(pages, entries, bits, |bits| bits as u8, &mut changed),
            Masks::Wide(pages) => unite(pages, entries, bits, |bits| bits, &mut changed),
        }
        Ok(())
    }

    /// Returns all values with their groups, hashes and filter masks, in entry order.
    pub(crate) fn all(&self) -> Taken {
        let entries: Vec<u32> = (0..self.entries.slots() as u32).collect();
        self.gather(&entries)
    }

    /// Returns a set of the values for which `keeps` returns true. It cannot remove groups.
    pub(crate) fn filtered(&self, set: &ValueSet, keeps: impl Fn(KeyValue<'_>) -> bool) -> Result<Self> {
        let all = self.all();
        let rows: Vec<u32> =
            (0..all.owners.len() as u32).filter(|row| keeps(all.values.key_value(*row as usize))).collect();
        let owners: Vec<u32> = rows.iter().map(|row| all.owners[*row as usize]).collect();
        let mut bits: Vec<u64> = rows.iter().map(|row| all.bits[*row as usize]).collect();
        let found = DistinctValues { owners: &owners, rows: &rows, values: &all.values, hashes: &all.hashes };
        let mut kept = Self::new(set, false)?;
        kept.insert(found, &mut bits, &mut Vec::new())?;
        Ok(kept)
    }

    /// Returns the number of values of each of `groups` group slots.
    pub(crate) fn group_sizes(&self, groups: usize) -> Vec<u32> {
        let mut sizes = vec![0; groups];
        for entry in self.entries.held() {
            match self.entries.key(0, entry) {
                KeyValue::Wide(packed) => sizes[(packed >> 64) as usize] += 1,
                KeyValue::Word(owner) => sizes[owner as usize] += 1,
                KeyValue::Null | KeyValue::Bytes(_) => {}
            }
        }
        sizes
    }

    /// Removes and returns the values of a group. Requires a set that was created with `chained`.
    pub(crate) fn take_group(&mut self, owner: u32) -> Result<Taken> {
        let entries = self.chains.as_mut().map_or(Vec::new(), |chains| chains.take(owner));
        let taken = self.gather(&entries);
        for entry in entries {
            self.entries.remove(entry)?;
            self.masks.clear(entry);
        }
        Ok(taken)
    }

    fn gather(&self, entries: &[u32]) -> Taken {
        let bits = entries.iter().map(|&entry| self.masks.get(entry)).collect();
        let (owners, values) = if self.packed {
            let packed = match self.entries.gather(0, entries).data {
                Data::Wides(packed) => packed,
                _ => ScalarBuffer::default(),
            };
            let values = packed.iter().map(|packed| *packed as i64).collect();
            (
                packed.iter().map(|packed| (packed >> 64) as u32).collect(),
                Values { data: Data::Words(values), nulls: None },
            )
        } else {
            let owners = match self.entries.gather(0, entries).data {
                Data::Words(owners) => owners.iter().map(|&owner| owner as u32).collect(),
                _ => Vec::new(),
            };
            (owners, self.entries.gather(1, entries))
        };
        let mut hashes = Vec::new();
        weir_state::key_hash::hash_values(std::slice::from_ref(&values), entries.len(), &mut hashes);
        Taken { owners, values, hashes, bits }
    }

    pub(crate) fn bytes(&self) -> usize {
        let masks = match &self.masks {
            Masks::Narrow(pages) => pages.bytes(),
            Masks::Wide(pages) => pages.bytes(),
        };
        let chains = self.chains.as_ref().map_or(0, |chains| chains.heads.len() + chains.next.len());
        self.entries.bytes() + masks + chains * size_of::<u32>()
    }
}

/// Values read from the set, with their groups, hashes and filter masks.
pub(crate) struct Taken {
    pub(crate) owners: Vec<u32>,
    /// The values, in key form.
    pub(crate) values: Values,
    pub(crate) hashes: Vec<u64>,
    pub(crate) bits: Vec<u64>,
}

/// Adds `bits` to the masks of `entries`, and leaves only the newly set bits in `bits`. Calls `changed` for each entry
/// that gained a bit.
fn unite<T: Cell + Copy + Into<u64>>(
    pages: &mut Pages<T>,
    entries: &[u32],
    bits: &mut [u64],
    narrow: impl Fn(u64) -> T,
    changed: &mut impl FnMut(usize, u32, bool),
) {
    for (position, (&entry, bits)) in entries.iter().zip(bits).enumerate() {
        let mask: u64 = (*pages.get(entry)).into();
        *bits &= !mask;
        if *bits != 0 {
            *pages.get_mut(entry) = narrow(mask | *bits);
            changed(position, entry, mask != 0);
        }
    }
}

impl Masks {
    fn grow(&mut self, entries: usize) {
        match self {
            Self::Narrow(pages) => pages.grow(entries, &0),
            Self::Wide(pages) => pages.grow(entries, &0),
        }
    }

    fn get(&self, entry: u32) -> u64 {
        match self {
            Self::Narrow(pages) => (*pages.get(entry)).into(),
            Self::Wide(pages) => *pages.get(entry),
        }
    }

    fn clear(&mut self, entry: u32) {
        match self {
            Self::Narrow(pages) => *pages.get_mut(entry) = 0,
            Self::Wide(pages) => *pages.get_mut(entry) = 0,
        }
    }
}

impl Chains {
    fn add(&mut self, owner: u32, entry: u32) {
        let owner = owner as usize;
        let index = entry as usize;
        self.heads.resize(self.heads.len().max(owner + 1), NONE);
        self.next.resize(self.next.len().max(index + 1), NONE);
        self.next[index] = std::mem::replace(&mut self.heads[owner], entry);
    }

    fn take(&mut self, owner: u32) -> Vec<u32> {
        let mut next = self.heads.get_mut(owner as usize).map_or(NONE, |head| std::mem::replace(head, NONE));
        let mut entries = Vec::new();
        while next != NONE {
            entries.push(next);
            next = self.next[next as usize];
        }
        entries
    }
}

/// Returns a function that finds the group slot of an entry in a snapshot.
pub(crate) fn owner_of(set: &ValueSet) -> Result<fn(&FrozenKeys, u32) -> u32> {
    Ok(if is_packed(set)? {
        |entries, slot| (entries.wide(0, slot) >> 64) as u32
    } else {
        |entries, slot| entries.word(0, slot) as u32
    })
}

/// Returns the snapshot column of values.
pub(crate) fn value_column(set: &ValueSet, entries: &Arc<Vec<FrozenKeys>>) -> Result<Gather> {
    let entries = Arc::clone(entries);
    if is_packed(set)? {
        let value = move |row: weir_state::frozen::RowRef| Some(entries[row.segment as usize].wide(0, row.slot) as i64);
        return Ok(word_column(set.value_type.clone(), value));
    }
    weir_state::frozen::key_column(&set.value_type, entries, 1, |row| row)
}

/// Returns the snapshot column of filter masks.
pub(crate) fn mask_column(set: usize, tables: &mut [&mut GroupTable], memory: &Memory) -> Gather {
    let mut narrow = Vec::new();
    let mut wide = Vec::new();
    for table in tables {
        match &mut table.distincts[set].masks {
            Masks::Narrow(pages) => narrow.push(pages.freeze(memory)),
            Masks::Wide(pages) => wide.push(pages.freeze(memory)),
        }
    }
    // All tables have the same filters, and therefore the same mask width.
    if wide.is_empty() {
        word_cells(DataType::UInt64, Arc::new(narrow), |mask| Some(i64::from(*mask)))
    } else {
        word_cells(DataType::UInt64, Arc::new(wide), |mask| Some(*mask as i64))
    }
}
