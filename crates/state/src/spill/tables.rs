//! The spilled part of some of an operator's tables, and the set of keys that have been loaded back into memory.
//!
//! Invariant: if a hash is resident, the operator has its complete state, and its entries in the runs are obsolete. For
//! any other hash, the operator has no rows, with two exceptions: rows that are only [appended](Layout::appends) to
//! those in the runs, and the last rows of a key that was [split](SpilledTables::split_key) during a restore.

mod load;

use std::ops::Range;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use hashbrown::HashSet;
use weir_types::Result;
use weir_types::key_range::KeyRange;

use super::disk::SpillDisk;
use super::eviction::{Evicted, Eviction, Marks};
use super::frozen::FrozenSpill;
use super::merge::{Merge, Merged, Purge};
use super::rows::Table;
use super::run::{Expected, Run, RunWriter, Stamp};
use crate::tables::changes::Since;
use crate::tables::memory::Memory;
use load::KeyReader;
pub use load::{Loaded, key_too_large};

/// Runs of one level that are merged. The more, the less is written again, and the more filters are asked for a key.
const FAN_OUT: usize = 8;
/// A filter that more of the absent keys pass is as good as none.
const FALSE_POSITIVES_MAX: f64 = 0.25;

/// Which tables of an operator are spilled together, and how they are used.
#[derive(Clone, Copy, Debug, Default)]
pub struct Layout {
    /// The one table; none: all.
    pub table: Option<&'static str>,
    /// The operator adds rows to keys without asking for those that they have.
    pub appends: bool,
    /// Rows are of no use so long after they were given up, unless they wait for a time.
    pub lifetime_ms: Option<u64>,
}

/// Bytes of memory that there are for …
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// … filters and indexes;
    pub index: usize,
    /// … the entries that come back at once;
    pub load: usize,
    /// … those of one key, which come in several steps if they exceed `load`.
    pub key: usize,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct SpilledTables {
    disk: Arc<SpillDisk>,
    range: KeyRange,
    layout: Layout,
    /// By their numbers in entries.
    tables: Vec<Table>,
    /// The oldest first.
    runs: Vec<Run>,
    resident: HashSet<u64>,
    /// Those of them that runs have entries of, and what these take.
    replaced: Vec<u64>,
    replaced_bytes: u64,
    /// Hashes whose rows may be spread over several runs although the layout does not append.
    split: HashSet<u64>,
    /// The large key of which the operator has only a part so far.
    loading: Option<KeyReader>,
    /// Hashes whose timers have gone off, and which are not looked at yet; the next one last.
    due: Vec<u64>,
    /// So many keys have fitted into memory at once.
    keys_at_once: usize,
    /// What the clock showed at stamp zero.
    origin_ms: Option<i64>,
    stamp: Stamp,
    next_number: i64,
    /// Bytes of all entries that were ever made, and of those in runs that others replace.
    evicted_bytes: u64,
    garbage_bytes: u64,
    /// The checkpoint that the last one built on, and the last one.
    base: Option<Checkpointed>,
    last: Option<Checkpointed>,
}

/// How far a checkpoint has the entries.
#[derive(Clone, Copy, Debug)]
struct Checkpointed {
    stamp: Stamp,
    evicted_bytes: u64,
    /// Of the entries that its files were made of, replaced ones included.
    bytes: u64,
}

impl SpilledTables {
    /// Nothing is on the disk yet.
    pub fn new(disk: Arc<SpillDisk>, range: KeyRange, layout: Layout) -> Self {
        Self {
            disk,
            range,
            layout,
            tables: Vec::new(),
            runs: Vec::new(),
            resident: HashSet::new(),
            replaced: Vec::new(),
            replaced_bytes: 0,
            split: HashSet::new(),
            loading: None,
            due: Vec::new(),
            keys_at_once: load::KEYS_MAX,
            origin_ms: None,
            stamp: Stamp::default(),
            next_number: 0,
            evicted_bytes: 0,
            garbage_bytes: 0,
            base: None,
            last: None,
        }
    }

    /// What it was made with.
    pub fn layout(&self) -> Layout {
        self.layout
    }

    /// How many runs there are.
    pub fn runs(&self) -> usize {
        self.runs.len()
    }

    /// Bytes on the disk.
    pub fn disk_bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.file.file.len()).sum()
    }

    /// Bytes of the largest key in any run.
    pub fn largest_key_bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.largest_key_bytes).max().unwrap_or(0)
    }

    /// The name and the columns of every table that has been spilled.
    pub fn schemas(&self) -> impl Iterator<Item = (String, SchemaRef)> {
        self.tables.iter().map(|table| (table.name.clone(), Arc::clone(&table.schema)))
    }

    /// Declares that the next eviction has only the first rows of `hash`, and that a later one adds to them.
    pub fn split_key(&mut self, hash: u64) {
        self.split.insert(hash);
    }

    /// Bytes of memory that finding keys on the disk takes.
    pub fn index_bytes(&self) -> usize {
        self.runs.iter().map(Run::memory).sum()
    }

    /// Bytes of memory that go with the operator's own.
    pub fn resident_bytes(&self) -> usize {
        self.resident.allocation_size() + self.replaced.capacity() * size_of::<u64>()
    }

    /// Bytes of the entries that count.
    fn live_bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.file.entries_end).sum::<u64>().saturating_sub(self.garbage_bytes)
    }

    /// Takes over all that the operator had of these tables: from now on it has none of it. Blocks.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`. The state is lost then.
    pub fn evict(&mut self, evicted: &mut Evicted, limits: Limits) -> Result<()> {
        self.resident = HashSet::new();
        let mut replaced = std::mem::take(&mut self.replaced);
        replaced.sort_unstable();
        replaced.dedup();
        let mut tables = Vec::new();
        for frozen in evicted.tables.iter().filter(|frozen| self.layout.table.is_none_or(|name| name == frozen.name)) {
            let number = self.tables.iter().position(|table| table.name == frozen.name);
            tables.push((frozen, number.unwrap_or(self.tables.len())));
            self.tables.extend(number.is_none().then(|| Table::of(frozen)).transpose()?);
        }
        self.stamp = Stamp(self.stamp.0 + 1).max(self.stamp_of(evicted.now_ms));
        let eviction = Eviction::new(&tables, &self.tables);
        let keys = eviction.rows + replaced.len();
        if keys == 0 {
            return Ok(());
        }
        let timers = &mut evicted.timers;
        timers.sort_unstable_by_key(|timer| (timer.hash, timer.due_ms));
        timers.dedup_by_key(|timer| timer.hash);
        let mut run = RunWriter::new(&self.disk, self.range, Expected { keys, bytes: 0, memory: limits.index })?;
        let replaced = replaced.into_iter().peekable();
        let next_number = Some(&mut self.next_number);
        let next_number = next_number.filter(|_| self.layout.appends);
        let (bytes, empty) =
            eviction.write(self.range, Marks { stamp: self.stamp, replaced, timers, next_number }, &mut run)?;
        timers.sort_unstable();
        let mut timers = timers.iter().copied();
        self.runs.extend(run.finish(0, || Ok(timers.next()))?);
        self.evicted_bytes += bytes;
        self.garbage_bytes += std::mem::take(&mut self.replaced_bytes) + empty;
        self.shrink(limits.index);
        Ok(())
    }

    fn stamp_of(&mut self, now_ms: i64) -> Stamp {
        Stamp(now_ms.saturating_sub(*self.origin_ms.get_or_insert(now_ms)).max(0).unsigned_abs())
    }

    /// Has runs give up memory until all fit, first where that leads to the fewest reads. So small runs keep their filters longest
    /// (Dayan, Athanassoulis and Idreos, "Monkey: Optimal Navigable Key-Value Store", 2017).
    fn shrink(&mut self, bytes_max: usize) {
        let keys = self.runs.iter().map(|run| run.keys).sum::<usize>() as f64;
        while self.index_bytes() > bytes_max {
            let savings = self.runs.iter().enumerate().flat_map(|(place, run)| {
                run.savings(run.keys as f64 / keys).map(move |(saving, price)| (place, saving, price))
            });
            let Some((place, saving, _)) = savings.min_by(|one, other| one.2.total_cmp(&other.2)) else { return };
            self.runs[place].save(saving);
        }
    }

    /// The oldest runs, up to the last one that is read for most keys, if those behind the first are worth writing it again.
    fn unfiltered(&self) -> Option<Range<usize>> {
        let last = self.runs.iter().rposition(|run| run.false_positives() > FALSE_POSITIVES_MAX)?;
        let newer: u64 = self.runs[1..=last].iter().map(|run| run.file.entries_end).sum();
        (newer * FAN_OUT as u64 > self.runs[0].file.entries_end).then_some(0..last + 1)
    }

    /// The runs that are to become one, if any are; no other merge may be under way.
    ///
    /// - All, if half of them is replaced, or if rows have outlived their time twice over. So they take at most twice what they must.
    /// - Else those that memory has no filters for. So a key costs one or two reads, however many there are.
    /// - Else those of a level that has [`FAN_OUT`]. So a key is written a logarithmic number of times, and looked for in as few runs.
    pub fn merge_due(&mut self, now_ms: i64, limits: Limits) -> Option<Merge> {
        let now = self.stamp_of(now_ms);
        let lifetime_ms = self.layout.lifetime_ms.unwrap_or(u64::MAX);
        let oldest = self.runs.iter().filter_map(|run| run.oldest).min();
        let is_stale = oldest.is_some_and(|oldest| oldest.0.saturating_add(lifetime_ms.saturating_mul(2)) < now.0);
        let (places, level) = if is_stale || self.garbage_bytes > self.live_bytes() {
            (0..self.runs.len(), self.runs.first()?.level)
        } else if let Some(places) = self.unfiltered() {
            (places, self.runs[0].level)
        } else {
            let mut end = self.runs.len();
            self.runs.chunk_by(|one, other| one.level == other.level).rev().find_map(|runs| {
                end -= runs.len();
                (runs.len() >= FAN_OUT).then(|| (end..end + runs.len(), runs[0].level + 1))
            })?
        };
        // What no checkpoint will build on, none has to be told what has gone since.
        (self.base, self.last) = (self.worth_building_on(self.base), self.worth_building_on(self.last));
        let told_until = self.base.or(self.last).map_or(self.stamp, |checkpointed| checkpointed.stamp);
        let purge = Purge { told_until, lives_from: Stamp(now.0.saturating_sub(lifetime_ms)) };
        let runs = &self.runs[places.clone()];
        let keys = runs.iter().map(|run| run.keys).sum();
        let bytes = runs.iter().map(|run| run.file.entries_end).sum();
        Some(Merge {
            disk: Arc::clone(&self.disk),
            range: self.range,
            files: runs.iter().map(|run| Arc::clone(&run.file)).collect(),
            timers: runs.iter().map(|run| run.timers.copy()).collect(),
            expected: Expected { keys, bytes, memory: limits.index / 2 },
            level,
            purge: (places.start == 0).then_some(purge),
            garbage: (places.len() == self.runs.len()).then_some(self.garbage_bytes),
            places,
        })
    }

    /// Puts a run in the place of those that it was made of. Blocks, while the disk frees them.
    pub fn adopt(&mut self, Merged { places, run, has_expired, garbage }: Merged, limits: Limits) {
        if has_expired {
            // Their keys may come again, and nothing would say that these replace them.
            (self.base, self.last) = (None, None);
        }
        let after = run.as_ref().map_or(0, |run| run.file.entries_end);
        let before: u64 = self.runs.splice(places, run).map(|run| run.file.entries_end).sum();
        self.garbage_bytes = self.garbage_bytes.saturating_sub(garbage.unwrap_or(before.saturating_sub(after)));
        self.shrink(limits.index);
    }

    /// What a checkpoint that builds on this one would be made of, in bytes of entries.
    fn built_on(&self, base: Checkpointed) -> u64 {
        base.bytes + (self.evicted_bytes - base.evicted_bytes)
    }

    /// Not if that would be twice what counts: the rule of [`crate::runs`].
    fn worth_building_on(&self, base: Option<Checkpointed>) -> Option<Checkpointed> {
        base.filter(|base| self.built_on(*base) < 2 * self.live_bytes())
    }

    /// The synchronous part of a snapshot; the operator has given up all that it had.
    pub fn freeze(&mut self, since: Since, memory: &Memory) -> FrozenSpill {
        self.base = self.worth_building_on(match since {
            Since::Start => None,
            Since::LastFreeze => self.last,
            Since::SameAsLast => self.base,
        });
        let bytes = self.base.map_or(self.live_bytes(), |base| self.built_on(base));
        self.last = Some(Checkpointed { stamp: self.stamp, evicted_bytes: self.evicted_bytes, bytes });
        FrozenSpill {
            runs: self.runs.iter().map(|run| Arc::clone(&run.file)).collect(),
            tables: self.tables.clone(),
            base: self.base.map(|base| base.stamp),
            memory: Arc::clone(memory),
        }
    }

    /// Nothing is on the disk any more, and nothing is known of what was.
    pub fn clear(&mut self) {
        *self = Self::new(Arc::clone(&self.disk), self.range, self.layout);
    }

    /// How often a run would be read for these hashes.
    #[cfg(test)]
    pub(super) fn reads(&self, hashes: &[u64]) -> usize {
        self.runs.iter().map(|run| hashes.iter().filter(|hash| run.filter.may_have(**hash)).count()).sum()
    }

    /// Changes a byte of the oldest run.
    #[cfg(test)]
    pub(super) fn flip(&self, offset: u64) {
        self.runs[0].file.file.flip(offset);
    }
}
