//! Combines the runs of a table into its rows, by the rules of the snapshot format: a newer run replaces or removes the
//! entries of older ones.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use weir_types::Result;

use super::run::{Entry, Run, RunCursor, RunKind};

/// The entries of one hash in all runs.
#[derive(Debug)]
pub(super) struct HashGroup {
    /// Whether ordinals count copies instead of distinguishing the rows of a key.
    is_counted: bool,
    entries: Vec<Layered>,
}

#[derive(Debug)]
struct Layered {
    /// The index of the entry's run, which is higher for newer runs.
    layer: usize,
    kind: RunKind,
    entry: Entry,
}

impl HashGroup {
    pub(super) fn new(is_counted: bool) -> Self {
        Self { is_counted, entries: Vec::new() }
    }

    /// Replaces the group with the rows of `hash`, which must not be lower than in any earlier call for these cursors.
    pub(super) fn seek(&mut self, cursors: &mut [RunCursor], hash: u64) -> Result<()> {
        self.entries.clear();
        for (layer, cursor) in cursors.iter_mut().enumerate() {
            let kind = cursor.run.kind;
            cursor.seek(hash, |entry| self.entries.push(Layered { layer, kind, entry }))?;
        }
        self.resolve();
        Ok(())
    }

    /// Returns the rows in the order of their keys, each with its number of copies.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&Entry, u64)> {
        let copies = |entry: &Entry| if self.is_counted { entry.ordinal.max(0).unsigned_abs() } else { 1 };
        self.entries.iter().map(move |layered| (&layered.entry, copies(&layered.entry)))
    }

    /// Keeps only the newest row of each key that has not been removed.
    fn resolve(&mut self) {
        let Self { is_counted, entries } = self;
        let erasures = entries.iter().filter(|layered| layered.kind == RunKind::ErasedHashes);
        if let Some(erased) = erasures.map(|layered| layered.layer).max() {
            entries.retain(|layered| layered.layer > erased);
        }
        let number = |layered: &Layered| if *is_counted { 0 } else { layered.entry.ordinal };
        let recency = |layered: &Layered| Reverse((number(layered), layered.layer));
        entries
            .sort_unstable_by(|one, other| (one.entry.key(), recency(one)).cmp(&(other.entry.key(), recency(other))));
        entries.dedup_by(|older, newer| older.entry.key() == newer.entry.key() && number(older) == number(newer));
        entries.retain(|layered| layered.kind == RunKind::Rows);
        entries.dedup_by(|older, newer| older.entry.key() == newer.entry.key());
    }
}

/// A pass over all hashes of several runs, in ascending order.
#[derive(Debug)]
pub(super) struct MergedRuns {
    cursors: Vec<RunCursor>,
    /// The next hash of each cursor that has entries left, with the cursor's index.
    heads: BinaryHeap<Reverse<(u64, usize)>>,
}

impl MergedRuns {
    /// Opens `runs`, of which later ones are newer.
    pub(super) fn open<'a>(runs: impl Iterator<Item = &'a Arc<Run>>) -> Result<Self> {
        let mut cursors: Vec<RunCursor> = runs.cloned().map(RunCursor::new).collect();
        let mut heads = BinaryHeap::new();
        for (layer, cursor) in cursors.iter_mut().enumerate() {
            heads.extend(cursor.next_hash()?.map(|hash| Reverse((hash, layer))));
        }
        Ok(Self { cursors, heads })
    }

    /// Replaces `group` with the rows of the next hash, and returns that hash.
    pub(super) fn next_group(&mut self, group: &mut HashGroup) -> Result<Option<u64>> {
        group.entries.clear();
        let Some(&Reverse((hash, _))) = self.heads.peek() else { return Ok(None) };
        while let Some(&Reverse((head, layer))) = self.heads.peek()
            && head == hash
        {
            self.heads.pop();
            let cursor = &mut self.cursors[layer];
            let kind = cursor.run.kind;
            cursor.take_from_page(hash, |entry| group.entries.push(Layered { layer, kind, entry }));
            self.heads.extend(cursor.next_hash()?.map(|next| Reverse((next, layer))));
        }
        group.resolve();
        Ok(Some(hash))
    }
}
