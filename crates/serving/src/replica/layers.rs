//! Combines the runs of a table into its rows, by the rules of the snapshot format: a newer run replaces or removes the
//! entries of older ones.

use std::cmp::Reverse;
use std::io;
use std::sync::Arc;

use weir_sorted_runs::{Cursor, Direction, Entry, KeyHash, Merge, Run, compare_keys};

use super::codec::{RowBuffer, RowCodec, StoredValue};
use super::sort_key::KeyInterval;
use super::version::Digest;

/// The meaning of a run's entries. The numbers are the tags of runs, and must change with the format of the entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunKind {
    /// Each entry replaces the entry with the same identity in older runs.
    Rows = 1,
    /// Each entry removes the entry with the same identity.
    Tombstones = 2,
    /// Each entry removes all entries with its hash.
    ErasedHashes = 3,
    /// Each entry refers to an entry of one run of rows.
    Index = 4,
}

impl RunKind {
    pub(super) fn of(run: &Run) -> Option<Self> {
        [Self::Rows, Self::Tombstones, Self::ErasedHashes, Self::Index]
            .into_iter()
            .find(|kind| *kind as u32 == run.tag())
    }
}

/// The copy of one state file.
#[derive(Clone, Debug)]
pub(super) struct Layer {
    pub(super) name: Digest,
    pub(super) run: Arc<Run>,
}

impl Layer {
    pub(super) fn is(&self, kind: RunKind) -> bool {
        self.run.tag() == kind as u32
    }
}

/// The runs of one version of a table.
#[derive(Debug)]
pub(super) struct Layers {
    pub(super) codec: Arc<RowCodec>,
    /// From the oldest to the newest. The runs of different subtasks have no key in common.
    pub(super) all: Vec<Layer>,
    /// The positions of the layers that erase hashes.
    erasures: Vec<usize>,
}

impl Layers {
    pub(super) fn new(codec: Arc<RowCodec>, all: Vec<Layer>) -> Arc<Self> {
        let erasures = (0..all.len()).filter(|layer| all[*layer].is(RunKind::ErasedHashes)).collect();
        Arc::new(Self { codec, all, erasures })
    }

    pub(super) fn has_erasures(&self) -> bool {
        !self.erasures.is_empty()
    }

    pub(super) fn contains(&self, name: Digest) -> bool {
        self.all.iter().any(|layer| layer.name == name)
    }

    /// Returns the runs that are ordered by the table's key, with their positions.
    pub(super) fn keyed_runs(&self) -> impl Iterator<Item = (usize, &Arc<Run>)> {
        let keyed = self.all.iter().enumerate().filter(|(_, layer)| !layer.is(RunKind::ErasedHashes));
        keyed.map(|(position, layer)| (position, &layer.run))
    }

    /// Returns the part of an ordinal that distinguishes the entries of one key.
    pub(super) fn number(&self, ordinal: i64) -> i64 {
        if self.codec.is_counted { 0 } else { ordinal }
    }

    fn is_erased(&self, layer: usize, hash: u64) -> io::Result<bool> {
        for erasure in self.erasures.iter().filter(|erasure| **erasure > layer) {
            if contains(&self.all[*erasure].run, &hash.to_be_bytes())? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns whether a run has an entry with a key.
pub(super) fn contains(run: &Arc<Run>, key: &[u8]) -> io::Result<bool> {
    if !run.may_contain(KeyHash::of(key)) {
        return Ok(false);
    }
    let mut cursor = Cursor::new(Arc::clone(run));
    cursor.seek(key, Direction::Forward)?;
    Ok(cursor.key() == Some(key))
}

/// Passes the values that a run has for a key to `take`.
pub(super) fn read_values(cursor: &mut Cursor, key: &[u8], mut take: impl FnMut(&[u8])) -> io::Result<()> {
    cursor.seek(key, Direction::Forward)?;
    while let Some(entry) = cursor.entry().filter(|entry| entry.key == key) {
        take(entry.value);
        cursor.step(Direction::Forward)?;
    }
    Ok(())
}

/// The row that a table has for a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row<'a> {
    /// The layer and the number of the row's entry.
    pub(super) origin: (usize, i64),
    pub(super) copies: u64,
    pub(super) cells: &'a [u8],
}

/// The entries of one key in all runs.
#[derive(Debug, Default)]
pub(super) struct KeyGroup {
    pub(super) key: Vec<u8>,
    cells: RowBuffer,
    entries: Vec<Layered>,
}

#[derive(Clone, Copy, Debug)]
struct Layered {
    layer: usize,
    hash: u64,
    ordinal: i64,
    /// The position of the cells in the group.
    row: usize,
}

impl KeyGroup {
    fn reset(&mut self, key: &[u8]) {
        self.key.clear();
        self.key.extend_from_slice(key);
        self.cells.clear();
        self.entries.clear();
    }

    fn push(&mut self, layer: usize, value: &[u8]) {
        let StoredValue { hash, ordinal, cells } = StoredValue::parse(value);
        self.entries.push(Layered { layer, hash, ordinal, row: self.cells.row_count() });
        self.cells.push(cells);
    }

    /// Returns the row with the highest number that has not been replaced or removed.
    #[inline]
    pub(super) fn resolve(&mut self, layers: &Layers) -> io::Result<Option<Row<'_>>> {
        if self.entries.len() > 1 {
            self.entries.sort_unstable_by_key(|entry| Reverse((layers.number(entry.ordinal), entry.layer)));
            self.entries.dedup_by_key(|entry| layers.number(entry.ordinal));
        }
        for &Layered { layer, hash, ordinal, row } in &self.entries {
            if layers.all[layer].is(RunKind::Rows) && !layers.is_erased(layer, hash)? {
                let copies = if layers.codec.is_counted { ordinal.max(0).unsigned_abs() } else { 1 };
                return Ok(Some(Row { origin: (layer, layers.number(ordinal)), copies, cells: self.cells.get(row) }));
            }
        }
        Ok(None)
    }
}

/// Finds rows by their keys, in any order.
#[derive(Debug)]
pub(super) struct RowFinder {
    layers: Arc<Layers>,
    /// The cursor of each layer that has been read, which keeps its page for the next key.
    cursors: Vec<Option<Cursor>>,
    group: KeyGroup,
}

impl RowFinder {
    pub(super) fn new(layers: &Arc<Layers>) -> Self {
        let cursors = layers.all.iter().map(|_| None).collect();
        Self { layers: Arc::clone(layers), cursors, group: KeyGroup::default() }
    }

    pub(super) fn find(&mut self, key: &[u8]) -> io::Result<Option<Row<'_>>> {
        let hash = KeyHash::of(key);
        self.group.reset(key);
        for (layer, run) in self.layers.keyed_runs().filter(|(_, run)| run.may_contain(hash)) {
            let cursor = self.cursors[layer].get_or_insert_with(|| Cursor::new(Arc::clone(run)));
            read_values(cursor, key, |value| self.group.push(layer, value))?;
        }
        self.group.resolve(&self.layers)
    }
}

/// A pass over the entries that several runs have in some intervals.
#[derive(Debug)]
pub(super) struct RangeScan {
    merge: Merge,
    /// The layer to which each run of the merge belongs.
    layers: Vec<usize>,
    direction: Direction,
    /// The intervals that have not been finished. The last one is read first.
    intervals: Vec<KeyInterval>,
    is_in_interval: bool,
}

impl RangeScan {
    /// Begins to read `intervals`, which must be disjoint and in ascending order.
    pub(super) fn new<'a>(
        runs: impl Iterator<Item = (usize, &'a Arc<Run>)>,
        mut intervals: Vec<KeyInterval>,
        direction: Direction,
    ) -> Self {
        let (layers, runs): (Vec<_>, Vec<_>) = runs.map(|(layer, run)| (layer, Arc::clone(run))).unzip();
        if direction == Direction::Forward {
            intervals.reverse();
        }
        Self { merge: Merge::new(runs, direction), layers, direction, intervals, is_in_interval: false }
    }

    /// Returns the next entry with its layer, without passing it.
    #[inline]
    pub(super) fn peek(&mut self) -> io::Result<Option<(usize, Entry<'_>)>> {
        let is_forward = self.direction == Direction::Forward;
        loop {
            let Some(interval) = self.intervals.last() else { return Ok(None) };
            if !std::mem::replace(&mut self.is_in_interval, true) {
                self.merge.seek(if is_forward { &interval.start } else { &interval.end })?;
            }
            let is_inside = |key: &[u8]| match is_forward {
                true => compare_keys(key, &interval.end).is_lt(),
                false => compare_keys(key, &interval.start).is_ge(),
            };
            if self.merge.entry().is_some_and(|(_, entry)| is_inside(entry.key)) {
                return Ok(self.merge.entry().map(|(run, entry)| (self.layers[run], entry)));
            }
            self.intervals.pop();
            self.is_in_interval = false;
        }
    }

    /// Passes the entry that [`RangeScan::peek`] has returned.
    pub(super) fn step(&mut self) -> io::Result<()> {
        self.merge.step()
    }

    /// Replaces `group` with the entries of the next key. Returns false at the end.
    pub(super) fn next_group(&mut self, group: &mut KeyGroup) -> io::Result<bool> {
        let Some((layer, first)) = self.peek()? else { return Ok(false) };
        group.reset(first.key);
        group.push(layer, first.value);
        self.merge.step()?;
        while let Some((run, entry)) =
            self.merge.entry().filter(|(_, entry)| compare_keys(entry.key, &group.key).is_eq())
        {
            group.push(self.layers[run], entry.value);
            self.merge.step()?;
        }
        Ok(true)
    }
}
