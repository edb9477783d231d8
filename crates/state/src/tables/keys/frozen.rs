//! The keys of a state table as of a barrier. Their pages and bitmaps are shared with the running operator.

use std::sync::Arc;

use crate::tables::arena::FrozenArena;
use crate::tables::changes::Bits;
use crate::tables::pages::{FrozenPages, PAGE_SLOTS};

/// The keys of a table as of a snapshot.
#[derive(Clone, Debug)]
pub struct FrozenKeys {
    pub(crate) hashes: FrozenPages<u64>,
    pub(crate) columns: Vec<FrozenKeyColumn>,
    /// Slots without a key.
    pub(super) vacant: Arc<Bits>,
    pub(super) len: usize,
    /// The changed slots, or `None` if all slots count as changed.
    pub(super) changed: Option<Arc<Bits>>,
    pub(super) removed: Vec<Arc<FrozenKeys>>,
}

impl FrozenKeys {
    /// Number of keys.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the slots that hold a key, ascending.
    pub fn slots(&self) -> impl Iterator<Item = u32> + '_ {
        self.vacant.absent(self.hashes.len())
    }

    /// Returns whether the set of changed rows is known. See [`KeyTable::freeze`].
    pub fn knows_changes(&self) -> bool {
        self.changed.is_some()
    }

    /// Returns the slots of the changed rows, ascending. Yields nothing if the changes are unknown.
    pub fn changed_slots(&self) -> impl Iterator<Item = u32> + '_ {
        self.changed.iter().flat_map(|changed| changed.without(&self.vacant))
    }

    /// Returns the keys that were removed since the baseline. A key may occur more than once and may have been inserted
    /// again. The result is complete only if the changes are known.
    pub fn removed(&self) -> impl Iterator<Item = &FrozenKeys> {
        self.removed.iter().map(AsRef::as_ref)
    }

    /// Returns the hashes of all slots, page by page.
    pub(crate) fn hash_pages(&self) -> impl Iterator<Item = &[u64]> {
        self.hashes.pages()
    }

    /// Whether all slots of a page hold a key.
    pub(crate) fn is_full(&self, page: usize) -> bool {
        self.vacant.has_none_in(page * PAGE_SLOTS, PAGE_SLOTS)
    }

    /// Whether a slot holds a key.
    pub(crate) fn holds(&self, slot: u32) -> bool {
        !self.vacant.has(slot)
    }

    /// The hash of the key in a slot.
    #[inline]
    pub fn hash(&self, slot: u32) -> u64 {
        *self.hashes.get(slot)
    }

    /// Returns the value of a word column for the key in `slot`, or zero if it is null or the column has another form.
    pub fn word(&self, column: usize, slot: u32) -> i64 {
        self.columns[column].words().map_or(0, |words| *words.get(slot))
    }

    /// Returns the unscaled value of a decimal column for the key in `slot`, or zero if it is null or the column has
    /// another form.
    pub fn wide(&self, column: usize, slot: u32) -> i128 {
        self.columns[column].wides().map_or(0, |wides| *wides.get(slot))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct FrozenKeyColumn {
    pub(super) store: FrozenStore,
    pub(crate) nulls: Option<FrozenPages<bool>>,
}

#[derive(Clone, Debug)]
pub(super) enum FrozenStore {
    Words(FrozenPages<i64>),
    Wides(FrozenPages<i128>),
    Bytes(FrozenArena),
}

impl FrozenKeyColumn {
    /// Returns the cells if this is a word column. Nulls are stored as zero.
    pub(crate) fn words(&self) -> Option<&FrozenPages<i64>> {
        if let FrozenStore::Words(pages) = &self.store { Some(pages) } else { None }
    }

    /// Returns the cells if this is a decimal column. Nulls are stored as zero.
    pub(crate) fn wides(&self) -> Option<&FrozenPages<i128>> {
        if let FrozenStore::Wides(pages) = &self.store { Some(pages) } else { None }
    }

    /// Returns the string or binary value in `slot`, or an empty slice if it is null or the column has another form.
    pub(crate) fn bytes(&self, slot: u32) -> &[u8] {
        if let FrozenStore::Bytes(arena) = &self.store { arena.get(slot) } else { &[] }
    }
}
