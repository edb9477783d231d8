//! The horizon, which is the time up to which an operator has emitted the results of its keys.
//!
//! The horizon is in event time, or in processing time for processing-time windows. Subtasks can have different
//! horizons, because each one excludes an idle input from its watermark only when it learns that the input is idle, and
//! each one reads the clock independently.
//!
//! A restore at a different parallelism combines keys from several subtasks and resumes from the lowest of their
//! horizons. Keys that were ahead keep their own horizon until the others catch up. No result is therefore emitted
//! twice, and no row is added to a result that was already emitted.

use weir_types::key_range::KeyRange;
use weir_types::snapshot::{OperatorSnapshot, Released};

/// The inclusive time up to which results have been emitted, per key range. In milliseconds, and initially `i64::MIN`.
#[derive(Clone, Debug)]
pub struct Horizon {
    keys: KeyRange,
    /// The horizon that all keys have reached.
    least_ms: i64,
    /// The key ranges that have a later horizon. Where they overlap, the latest applies.
    ahead: Vec<Released>,
    /// See [`Horizon::ended`].
    ended: bool,
}

impl Horizon {
    /// Creates the horizon of an operator that has emitted no results for `keys`.
    pub fn new(keys: KeyRange) -> Self {
        Self { keys, least_ms: i64::MIN, ahead: Vec::new(), ended: false }
    }

    /// Returns the horizon of `keys` in a snapshot. If event time had reached its end, all results have been emitted,
    /// and the restored job starts event time from the beginning.
    pub fn restored(subtasks: &[OperatorSnapshot], keys: KeyRange) -> Self {
        let ours = |released: Released| released.hashes.common(keys).map(|hashes| Released { hashes, ..released });
        let mut ahead: Vec<Released> = subtasks.iter().flat_map(released).filter_map(ours).collect();
        let any = || subtasks.iter().map(|subtask| subtask.watermark_ms).min();
        let least_ms = ahead.iter().map(|released| released.until_ms).min().or_else(any).unwrap_or(i64::MIN);
        if least_ms == i64::MAX {
            return Self { ended: true, ..Self::new(keys) };
        }
        ahead.retain(|released| released.until_ms > least_ms && released.until_ms < i64::MAX);
        Self { keys, least_ms, ahead, ended: false }
    }

    /// Returns whether event time had reached its end before the restore, so that all pending results were emitted.
    pub fn ended(&self) -> bool {
        self.ended
    }

    /// Returns the horizon for rows that arrived after the restore, to which an earlier end of event time does not
    /// apply.
    #[must_use]
    pub fn going_on(self) -> Self {
        Self { ended: false, ..self }
    }

    /// Returns the horizon that all keys have reached.
    pub fn least_ms(&self) -> i64 {
        self.least_ms
    }

    /// Returns the latest horizon of any key.
    pub fn greatest_ms(&self) -> i64 {
        self.ahead.iter().map(|released| released.until_ms).fold(self.least_ms, i64::max)
    }

    /// Returns the horizon of the key with this hash.
    #[inline]
    pub fn of(&self, hash: u64) -> i64 {
        let ahead = self.ahead.iter().filter(|released| released.hashes.contains(hash));
        ahead.map(|released| released.until_ms).fold(self.least_ms, i64::max)
    }

    /// Records that the results of all keys have been emitted up to `until_ms`.
    pub fn advance(&mut self, until_ms: i64) {
        self.least_ms = self.least_ms.max(until_ms);
        self.ahead.retain(|released| released.until_ms > self.least_ms);
    }

    /// Returns the horizon in the form that snapshots store.
    pub fn released(&self) -> Vec<Released> {
        let all = Released { hashes: self.keys, until_ms: self.least_ms };
        std::iter::once(all).chain(self.ahead.iter().copied()).collect()
    }
}

/// Returns a subtask's horizons. Earlier versions stored no key range, so the hash range of its rows is used instead.
fn released(subtask: &OperatorSnapshot) -> Vec<Released> {
    if !subtask.released.is_empty() {
        return subtask.released.clone();
    }
    let hashes = || subtask.files.iter().flat_map(|file| &file.blocks).map(|block| block.hashes);
    let ends = hashes().map(KeyRange::start).min().zip(hashes().map(KeyRange::end).max());
    let hashes = ends.and_then(|(first, last)| KeyRange::new(first, last).ok());
    hashes.map(|hashes| Released { hashes, until_ms: subtask.watermark_ms }).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use weir_types::ids::{Parallelism, SubtaskIndex};
    use weir_types::snapshot::{StateBlock, StateFile};

    use super::*;

    fn range(index: u32, parallelism: u32) -> KeyRange {
        KeyRange::of_subtask(SubtaskIndex(index), Parallelism::new(parallelism).unwrap()).unwrap()
    }

    fn part(horizon: &Horizon) -> OperatorSnapshot {
        let watermark_ms = horizon.least_ms();
        let released = horizon.released();
        OperatorSnapshot { watermark_ms, released, ..OperatorSnapshot::default() }
    }

    fn at(keys: KeyRange, until_ms: i64) -> Horizon {
        Horizon { least_ms: until_ms, ..Horizon::new(keys) }
    }

    #[test]
    fn merged_key_ranges_keep_their_horizons_until_the_minimum_catches_up() {
        let parts = [part(&at(range(0, 2), 100)), part(&at(range(1, 2), 50))];
        let joined = Horizon::restored(&parts, KeyRange::FULL);
        assert_eq!((joined.least_ms(), joined.greatest_ms()), (50, 100));
        assert_eq!((joined.of(0), joined.of(u64::MAX)), (100, 50));
        // The horizons survive another snapshot.
        let parts = [part(&joined)];
        let mut restored: Vec<Horizon> = (0..3).map(|index| Horizon::restored(&parts, range(index, 3))).collect();
        let ends = restored.iter().map(|horizon| (horizon.of(horizon.keys.start()), horizon.of(horizon.keys.end())));
        assert_eq!(ends.collect::<Vec<_>>(), [(100, 100), (100, 50), (50, 50)]);
        restored[1].advance(70);
        assert_eq!((restored[1].of(range(1, 3).start()), restored[1].of(range(1, 3).end())), (100, 70));
        restored[1].advance(100);
        assert_eq!(restored[1].released(), [Released { hashes: range(1, 3), until_ms: 100 }]);
    }

    #[test]
    fn in_snapshots_of_earlier_versions_a_subtask_speaks_for_the_keys_between_its_rows() {
        let part = |first, last, watermark_ms| {
            let block = |hash| StateBlock {
                offset: 0,
                bytes: 0,
                rows: 1,
                hashes: KeyRange::new(hash, hash).unwrap(),
                crc32c: 0,
            };
            let file = StateFile { blocks: vec![block(first), block(last)], ..StateFile::default() };
            OperatorSnapshot { watermark_ms, files: vec![file], ..OperatorSnapshot::default() }
        };
        let empty = OperatorSnapshot { watermark_ms: 10, ..OperatorSnapshot::default() };
        let parts = [part(5, 9, 100), part(20, 30, 50), empty];
        let joined = Horizon::restored(&parts, KeyRange::FULL);
        assert_eq!([4, 5, 7, 9, 10, 25].map(|hash| joined.of(hash)), [50, 100, 100, 100, 50, 50]);
        assert_eq!(Horizon::restored(&parts, KeyRange::new(40, 50).unwrap()).least_ms(), 10);
    }

    #[test]
    fn keys_whose_event_time_had_ended_do_not_wait_for_its_end() {
        let parts = [part(&at(range(0, 2), i64::MAX)), part(&at(range(1, 2), 50))];
        assert_eq!(Horizon::restored(&parts, KeyRange::FULL).greatest_ms(), 50);
    }

    #[test]
    fn event_time_resets_when_restored_from_the_maximum_watermark() {
        let parts = [part(&at(range(0, 2), i64::MAX)), part(&at(range(1, 2), 50))];
        let restored = [0, 1].map(|index| Horizon::restored(&parts, range(index, 2)));
        assert_eq!(restored.map(|horizon| (horizon.greatest_ms(), horizon.ended())), [(i64::MIN, true), (50, false)]);
    }
}
