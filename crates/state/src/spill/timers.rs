//! The timers of the keys in a run, sorted by due time, so that due keys are found without scanning the run.
//!
//! A timer may belong to an entry that a newer entry has replaced, so the entry itself determines whether the key is
//! due. A merge drops such obsolete timers ([`LiveTimers`]).

use std::ops::Range;
use std::sync::Arc;

use weir_types::Result;
use weir_types::key_range::KeyRange;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::blocks::Blocks;
use super::filter::Filter;
use super::run::RunFile;
use crate::tables::varint::{Reader, put_signed};

/// The size of the read-ahead buffer for timers. Every run has one.
const AHEAD_BYTES: usize = 8 << 10;

/// The maximum size of [`LiveTimers`]. It is sufficient for ten million timers and still useful for fifty million.
const FILTER_BYTES_MAX: usize = 16 << 20;

/// A time at which the operator must process the keys with a given hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timer {
    /// The due time, in event time or processing time, depending on the operator.
    pub due_ms: i64,
    /// The key hash.
    pub hash: u64,
}

impl Timer {
    pub(super) fn write(self, into: &mut Vec<u8>) {
        put_signed(into, self.due_ms);
        into.extend_from_slice(&self.hash.to_le_bytes());
    }
}

/// The timers of the entries that a merge keeps.
///
/// Entries are merged in hash order and timers in time order, so a Bloom filter is used to match them. A false positive
/// keeps an obsolete timer, which is harmless, and the next merge uses a different seed.
pub(super) struct LiveTimers {
    filter: Filter,
    seed: u64,
}

impl LiveTimers {
    /// Creates an empty set for up to `timers` timers.
    pub(super) fn new(timers: usize, seed: u64) -> Self {
        Self { filter: Filter::new(KeyRange::FULL, timers, FILTER_BYTES_MAX), seed }
    }

    pub(super) fn insert(&mut self, timer: Timer) {
        self.filter.insert(self.fingerprint(timer));
    }

    pub(super) fn may_contain(&self, timer: Timer) -> bool {
        self.filter.may_have(self.fingerprint(timer))
    }

    fn fingerprint(&self, timer: Timer) -> u64 {
        let both = u128::from(timer.hash) << u64::BITS | u128::from(timer.due_ms.cast_unsigned());
        xxh3_64_with_seed(&both.to_le_bytes(), self.seed)
    }
}

/// A cursor over the timers of a run that have not fired yet.
#[derive(Debug)]
pub(super) struct Timers {
    /// The remaining timers of the current block, earliest last. Empty only if the run has no more timers.
    next: Vec<Timer>,
    blocks: Blocks,
}

impl Timers {
    pub(super) fn open(file: &Arc<RunFile>, span: Range<u64>) -> Result<Self> {
        let mut timers = Self { next: Vec::new(), blocks: Blocks::new(file, span, AHEAD_BYTES) };
        timers.read()?;
        Ok(timers)
    }

    /// Returns an independent cursor over the same timers.
    pub(super) fn copy(&self) -> Self {
        let (file, rest) = self.blocks.rest();
        Self { next: self.next.clone(), blocks: Blocks::new(file, rest, AHEAD_BYTES) }
    }

    pub(super) fn peek(&self) -> Option<Timer> {
        self.next.last().copied()
    }

    /// Removes and returns the earliest timer if it is due at or before `until_ms`.
    pub(super) fn take_until(&mut self, until_ms: i64) -> Result<Option<Timer>> {
        let timer = self.next.pop_if(|timer| timer.due_ms <= until_ms);
        if self.next.is_empty() {
            self.read()?;
        }
        Ok(timer)
    }

    fn read(&mut self) -> Result<()> {
        let Some(block) = self.blocks.next()? else { return Ok(()) };
        let mut bytes = Reader(self.blocks.bytes(block));
        while !bytes.0.is_empty() {
            let (due_ms, hash) = bytes.signed().zip(bytes.word()).ok_or_else(|| self.blocks.damaged())?;
            self.next.push(Timer { due_ms, hash });
        }
        self.next.reverse();
        Ok(())
    }
}
