//! Reads several runs as one merged sequence, and compacts them into a single run.

use std::ops::Range;
use std::sync::Arc;

use weir_types::Result;
use weir_types::key_range::KeyRange;

use super::disk::SpillDisk;
use super::entries::{EntryStores, HashProbe};
use super::items::read_outlines;
use super::key_run::{Entry, KeyRun, KeyRunWriter};
use super::run::{Expected, SpillRun, Stamp, malformed, merge_from, spill_error};
use super::timers::{LiveTimers, Timer, Timers};
use crate::format::file::check_wanted;

/// The number of entries between checks for cancellation.
pub(super) const ASKED_EVERY: u32 = 4096;
/// The number of runs of one level that triggers a merge. A higher value rewrites less, but a lookup checks more
/// filters.
pub(super) const FAN_OUT: usize = 8;

/// Returns the newest runs that have the same level and number [`FAN_OUT`] or more, and the next higher level.
pub(super) fn full_level<R>(runs: &[R], level: impl Fn(&R) -> u32) -> Option<(Range<usize>, u32)> {
    let mut end = runs.len();
    runs.chunk_by(|one, other| level(one) == level(other)).rev().find_map(|runs| {
        end -= runs.len();
        (runs.len() >= FAN_OUT).then(|| (end..end + runs.len(), level(&runs[0]) + 1))
    })
}

/// Calls `show` for each entry that no newer one replaces, in hash order and then newest first. `runs` must be oldest
/// first.
pub(super) fn visit(
    runs: &[SpillRun],
    wanted: &dyn Fn() -> bool,
    mut show: impl FnMut(Entry<'_>) -> Result<()>,
) -> Result<()> {
    let mut merge = merge_from(runs.iter(), &[])?;
    let mut replaced = None;
    let mut seen = 0_u32;
    while let Some((_, stored)) = merge.entry() {
        if seen.is_multiple_of(ASKED_EVERY) {
            check_wanted(wanted)?;
        }
        seen = seen.wrapping_add(1);
        let entry = Entry::decode(stored).ok_or_else(malformed)?;
        if replaced != Some(entry.hash) {
            replaced = entry.replaces.then_some(entry.hash);
            show(entry)?;
        }
        merge.step().map_err(spill_error)?;
    }
    Ok(())
}

/// A pending merge of consecutive runs into one. The input runs remain readable while it runs.
#[derive(Debug)]
pub struct Merge {
    pub(super) disk: Arc<SpillDisk>,
    pub(super) range: KeyRange,
    /// The indexes of the runs to merge.
    pub(super) places: Range<usize>,
    pub(super) files: Vec<SpillRun>,
    pub(super) timers: Vec<Timers>,
    pub(super) expected: Expected,
    pub(super) level: u32,
    /// The thresholds for dropping entries if the merge includes the oldest run, and `None` otherwise.
    pub(super) purge: Option<Purge>,
    /// The size of the replaced entries, if all runs are merged.
    pub(super) garbage: Option<u64>,
    /// The keys that also have state in entry stores.
    pub(super) entry_owners: HashProbe,
}

/// The thresholds for the entries that can be dropped from the oldest run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Purge {
    /// The stamp up to which no future checkpoint needs tombstones.
    pub(super) told_until: Stamp,
    /// The stamp before which rows have expired.
    pub(super) lives_from: Stamp,
}

/// The result of a [`Merge`].
#[derive(Debug)]
pub struct Merged {
    pub(super) places: Range<usize>,
    pub(super) run: Option<KeyRun>,
    /// Whether the merge dropped expired rows, which earlier checkpoints still contain.
    pub(super) has_expired: bool,
    /// The ascending hashes of the expired keys that have state in entry stores or item stores.
    pub(super) expired_owners: Vec<u64>,
    pub(super) expired_items: Vec<ExpiredItems>,
    pub(super) garbage: Option<u64>,
}

/// The rows that an expired key has in one item store.
#[derive(Debug)]
pub(super) struct ExpiredItems {
    pub(super) hash: u64,
    pub(super) table: usize,
    pub(super) bytes: u64,
}

impl Merge {
    /// Makes the merge report the expired keys that have entries in `stores`. See [`super::SpilledTables::orphaned`].
    #[must_use]
    pub fn with_entry_stores(self, stores: &EntryStores) -> Self {
        Self { entry_owners: stores.hash_probe(), ..self }
    }

    /// Writes the merged run, and stops if `wanted` returns false. Performs blocking I/O.
    ///
    /// # Errors
    /// `IO`, `RESOURCE_EXHAUSTED`, `CANCELLED`.
    pub fn run(mut self, wanted: &dyn Fn() -> bool) -> Result<Merged> {
        let mut writer = KeyRunWriter::new(&self.disk, self.range, self.expected)?;
        let mut has_expired = false;
        let mut expired_owners = Vec::new();
        let mut expired_items = Vec::new();
        let has_timers = self.timers.iter().any(|timers| timers.peek().is_some());
        let newest = self.files.last().map_or(0, |file| file.newest.0);
        let mut live = LiveTimers::new(if has_timers { self.expected.keys } else { 0 }, newest);
        visit(&self.files, wanted, |entry| {
            let is_needless = self.purge.is_some_and(|Purge { told_until, lives_from }| match entry.is_empty() {
                true => entry.stamp <= told_until,
                false => entry.stamp < lives_from && entry.due_ms.is_none(),
            });
            if is_needless && !entry.is_empty() {
                has_expired = true;
                let hash = entry.hash;
                let outlines = read_outlines(entry.outlines)?;
                if expired_owners.last() != Some(&hash) && (!outlines.is_empty() || self.entry_owners.has(hash)?) {
                    expired_owners.push(hash);
                }
                let items =
                    outlines.into_iter().map(|(table, outline)| ExpiredItems { hash, table, bytes: outline.all.bytes });
                expired_items.extend(items);
            }
            if let Some(due_ms) = entry.due_ms {
                live.insert(Timer { due_ms, hash: entry.hash });
            }
            if is_needless { Ok(()) } else { writer.push(entry) }
        })?;
        let run = writer.finish(self.level, live.among(self.timers))?;
        Ok(Merged { places: self.places, run, has_expired, expired_owners, expired_items, garbage: self.garbage })
    }
}
