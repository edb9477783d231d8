//! One state table of an updating aggregate, of which large groups leave rows on disk. Such a group is *partial*.
//!
//! A result reads at most the [ends](End) of the table's order. For each end, a partial group has a *frontier*, which is the position
//! from which rows may still be on disk. The row at that end is known if a row in memory is not beyond the frontier.

use hashbrown::HashMap;
use weir_state::keys::KeyValue;
use weir_state::spill::{Direction, Item, RowLoader, Visit};
use weir_types::Result;

use crate::aggregate::positions::{End, place_of, positions_from, sample_at};
use crate::aggregate::summary::Sample;

/// The number of rows that are loaded together at an end.
pub(super) const END_ROWS: usize = 4;
/// The number of rows that a scan expects if it has no limit. It only sets the size of the reads.
const SCANNED_ROWS: usize = 512;

/// The contents of a table, with the index of a value set or of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contents {
    Values(usize),
    /// A list of which `FIRST_VALUE` or `LAST_VALUE` reads one end.
    ListEnd(usize),
    /// A list that is read as a whole when its window closes.
    WholeList(usize),
    /// A list that only `PERCENTILE` reads.
    Samples(usize),
}

/// For each end of a table, the frontier of one group, or `None` if all rows that the end admits have been loaded.
pub(super) type Frontiers = Vec<Option<Vec<u8>>>;

#[derive(Debug)]
struct PartialGroup {
    slot: u32,
    frontiers: Frontiers,
}

impl PartialGroup {
    /// Returns whether the row at a position has been loaded from one of `ends`.
    fn has_loaded(&self, ends: &[End], position: &[u8]) -> bool {
        ends.iter().zip(&self.frontiers).any(|(end, frontier)| {
            end.admits(position) && frontier.as_ref().is_none_or(|frontier| end.compare(position, frontier).is_lt())
        })
    }
}

/// The partial groups of one table. The caller takes the rows that a method has loaded from `loader`.
#[derive(Debug)]
pub(super) struct PagedTable {
    pub(super) contents: Contents,
    pub(super) ends: Vec<End>,
    pub(super) loader: RowLoader,
    /// The partial groups by key hash.
    groups: HashMap<u64, PartialGroup>,
    frontier_bytes: usize,
}

impl PagedTable {
    pub(super) fn new(contents: Contents, ends: Vec<End>, loader: RowLoader) -> Self {
        Self { contents, ends, loader, groups: HashMap::new(), frontier_bytes: 0 }
    }

    pub(super) fn has_partial_groups(&self) -> bool {
        !self.groups.is_empty()
    }

    /// Returns whether the group in a slot is partial. `hash` is that of its key.
    pub(super) fn is_partial(&self, hash: u64, slot: u32) -> bool {
        self.groups.get(&hash).is_some_and(|group| group.slot == slot)
    }

    pub(super) fn add_group(&mut self, hash: u64, slot: u32, frontiers: Frontiers) {
        self.frontier_bytes +=
            size_of_val(frontiers.as_slice()) + frontiers.iter().flatten().map(Vec::len).sum::<usize>();
        self.groups.insert(hash, PartialGroup { slot, frontiers });
    }

    /// Drops the rows that a group has on disk, if any.
    pub(super) fn discard(&mut self, hash: u64, slot: u32) {
        if self.is_partial(hash, slot) {
            self.groups.remove(&hash);
            self.loader.discard_key(hash);
        }
    }

    /// Returns whether a group with this hash is partial.
    #[inline]
    pub(super) fn has_hash(&self, hash: u64) -> bool {
        self.groups.contains_key(&hash)
    }

    /// Loads rows with these values, each of which follows the hash of its group. See [`RowLoader::look_up`] for their number.
    pub(super) fn look_up(&self, values: &[(u64, KeyValue<'_>)]) -> Result<()> {
        let items = values.iter().map(|(hash, value)| (*hash, Item::of([*value])));
        self.loader.look_up(items, |hash, position| {
            self.groups.get(&hash).is_some_and(|group| !group.has_loaded(&self.ends, position))
        })
    }

    /// Keeps those of the values that have been looked up of which further rows may be on disk.
    pub(super) fn retain_divided(&self, values: &mut Vec<(u64, KeyValue<'_>)>) {
        let is_list = !matches!(self.contents, Contents::Values(_));
        values.retain(|(hash, value)| is_list && self.loader.is_divided(*hash, Item::of([*value])));
    }

    /// Loads the rows at the end with this index, unless `known` is the first of them. That is the nearest place in memory. Returns
    /// whether it has read the disk.
    pub(super) fn load_end(&mut self, hash: u64, index: usize, known: Option<&[u8]>) -> Result<bool> {
        let end = self.ends[index];
        let Some(group) = self.groups.get_mut(&hash) else { return Ok(false) };
        let Some(frontier) = &group.frontiers[index] else { return Ok(false) };
        if known.is_some_and(|known| end.compare(known, frontier).is_le()) {
            return Ok(false);
        }
        let mut rows = 0;
        let mut next = None;
        self.loader.scan(hash, positions_from(frontier, end.direction), end.direction, END_ROWS, |position| {
            if !end.admits(position) || group.has_loaded(&self.ends, position) {
                return Visit::Skip;
            }
            rows += 1;
            next = (rows > END_ROWS).then(|| position.to_vec());
            if next.is_some() { Visit::Stop } else { Visit::Load }
        })?;
        group.frontiers[index] = next;
        Ok(true)
    }

    /// Loads all rows of a group, which is then no longer partial.
    pub(super) fn load_all(&mut self, hash: u64) -> Result<()> {
        let Some(group) = self.groups.remove(&hash) else { return Ok(()) };
        self.loader.scan(hash, [&[], &[]], Direction::Forward, SCANNED_ROWS, |position| {
            if group.has_loaded(&self.ends, position) { Visit::Skip } else { Visit::Load }
        })?;
        self.loader.discard_key(hash);
        Ok(())
    }

    /// Calls `show` with the samples that a group has on disk, from `value` on in a direction, until it returns false.
    pub(super) fn scan_samples(
        &self,
        hash: u64,
        value: i64,
        direction: Direction,
        show: &mut dyn FnMut(Sample) -> bool,
    ) -> Result<()> {
        let place = place_of(KeyValue::Word(value));
        self.loader.scan(hash, positions_from(&place, direction), direction, SCANNED_ROWS, |position| {
            if sample_at(position).is_some_and(&mut *show) { Visit::Skip } else { Visit::Stop }
        })
    }

    /// Returns the frontiers that a group has once its rows in memory are on disk too. `known` returns the nearest place of these.
    pub(super) fn evicted_frontiers(&self, hash: u64, known: impl Fn(End) -> Option<Vec<u8>>) -> Frontiers {
        let frontier = |(index, end): (usize, &End)| {
            let on_disk = self.groups.get(&hash).and_then(|group| group.frontiers[index].clone());
            known(*end).into_iter().chain(on_disk).min_by(|one, other| end.compare(one, other))
        };
        self.ends.iter().enumerate().map(frontier).collect()
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.groups.allocation_size() + self.frontier_bytes
    }
}
