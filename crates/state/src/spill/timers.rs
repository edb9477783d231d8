//! The timers of the keys in a run, sorted by due time, so that due keys are found without scanning the run.
//!
//! A timer may belong to an entry that a newer entry has replaced, so the entry itself determines whether the key is
//! due. A merge drops such obsolete timers ([`LiveTimers`]).

use std::sync::Arc;

use weir_sorted_runs::{Cursor, Direction, Filter, KeyHash, Merge};
use weir_types::Result;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::disk::SpillDisk;
use super::run::{Expected, SpillRunWriter, Stamp, spill_error};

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
    /// Returns the timer as bytes that have its order.
    fn key(self) -> [u8; 16] {
        (u128::from((self.due_ms ^ i64::MIN).cast_unsigned()) << u64::BITS | u128::from(self.hash)).to_be_bytes()
    }

    fn from_key(key: &[u8]) -> Option<Self> {
        let both = u128::from_be_bytes(*key.first_chunk()?);
        Some(Self { due_ms: (both >> u64::BITS) as i64 ^ i64::MIN, hash: both as u64 })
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
        Self { filter: Filter::with_capacity(timers, FILTER_BYTES_MAX), seed }
    }

    pub(super) fn insert(&mut self, timer: Timer) {
        self.filter.insert(self.fingerprint(timer));
    }

    /// Returns the timers of `all` that may be live, in ascending order and each once.
    pub(super) fn among(self, all: Vec<Timers>) -> impl Iterator<Item = Result<Timer>> {
        let mut merge =
            Merge::of_cursors(all.into_iter().filter_map(|timers| Some(*timers.cursor?)).collect(), Direction::Forward);
        let merged = std::iter::from_fn(move || {
            let timer = Timer::from_key(merge.entry()?.1.key)?;
            Some(merge.step_key().map(|()| timer).map_err(spill_error))
        });
        merged
            .filter(move |timer| !timer.as_ref().is_ok_and(|timer| !self.filter.may_contain(self.fingerprint(*timer))))
    }

    fn fingerprint(&self, timer: Timer) -> KeyHash {
        KeyHash(xxh3_64_with_seed(&timer.key(), self.seed))
    }
}

/// The timers of a run that have not fired yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Timers {
    /// `None` if there are none, so that their file is freed.
    cursor: Option<Box<Cursor>>,
    disk_bytes: u64,
}

impl Timers {
    /// Stores timers, which must be in ascending order.
    pub(super) fn write(disk: &Arc<SpillDisk>, timers: impl Iterator<Item = Result<Timer>>) -> Result<Self> {
        let mut timers = timers.peekable();
        if timers.peek().is_none() {
            return Ok(Self::default());
        }
        let mut writer = SpillRunWriter::new(disk, 0, Expected { keys: 0, memory: 0 })?;
        for timer in timers {
            let timer = timer?;
            writer.push(Stamp::default(), |key| key.extend_from_slice(&timer.key()), |_| {})?;
        }
        let Some(run) = writer.finish(0, 0)? else { return Ok(Self::default()) };
        let disk_bytes = run.size_bytes();
        let mut cursor = Cursor::with_read_ahead(run.sorted, AHEAD_BYTES);
        cursor.seek_rank(0).map_err(spill_error)?;
        Ok(Self { cursor: Some(Box::new(cursor)), disk_bytes })
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        self.disk_bytes
    }

    pub(super) fn peek(&self) -> Option<Timer> {
        Timer::from_key(self.cursor.as_ref()?.key()?)
    }

    /// Removes and returns the earliest timer if it is due at or before `until_ms`.
    pub(super) fn take_until(&mut self, until_ms: i64) -> Result<Option<Timer>> {
        let timer = self.peek().filter(|timer| timer.due_ms <= until_ms);
        if let (Some(_), Some(cursor)) = (timer, &mut self.cursor) {
            cursor.step(Direction::Forward).map_err(spill_error)?;
            if cursor.key().is_none() {
                *self = Self::default();
            }
        }
        Ok(timer)
    }
}
