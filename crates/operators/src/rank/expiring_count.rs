//! Counts the rows or ranks of a partial key that are on disk, so that they can expire without being loaded.
//!
//! Expired rows stay on disk until a merge drops them. If they are loaded before that, they expire in memory.

use super::Rank;
use crate::encoding::encoded_fields;
use crate::sorted::Input;
use crate::sorted::list::Entry;

/// The rows or ranks that expire at the same time.
#[derive(Clone, Copy, Debug)]
struct Cohort {
    expires_ms: i64,
    count: u64,
}

/// A number that falls as time passes. Rows expire in eighths of the TTL, so it has few cohorts.
#[derive(Clone, Debug, Default)]
pub(super) struct ExpiringCount {
    cohorts: Vec<Cohort>,
}

encoded_fields! {
    Cohort { expires_ms, count }
    ExpiringCount { cohorts }
}

impl ExpiringCount {
    /// Returns the number at the time `now_ms`.
    pub(super) fn at(&self, now_ms: i64) -> u64 {
        self.cohorts.iter().filter(|cohort| cohort.expires_ms > now_ms).map(|cohort| cohort.count).sum()
    }

    pub(super) fn add(&mut self, expires_ms: i64) {
        match self.cohort_of(expires_ms) {
            Some(cohort) => cohort.count += 1,
            None => self.cohorts.push(Cohort { expires_ms, count: 1 }),
        }
    }

    pub(super) fn remove(&mut self, expires_ms: i64) {
        if let Some(cohort) = self.cohort_of(expires_ms) {
            cohort.count = cohort.count.saturating_sub(1);
        }
    }

    /// Drops the cohorts that have expired at `now_ms`.
    pub(super) fn without_expired(mut self, now_ms: i64) -> Self {
        self.cohorts.retain(|cohort| cohort.expires_ms > now_ms);
        self
    }

    fn cohort_of(&mut self, expires_ms: i64) -> Option<&mut Cohort> {
        self.cohorts.iter_mut().find(|cohort| cohort.expires_ms == expires_ms)
    }
}

impl Rank {
    /// Returns the time from which a stored row has expired, which is `i64::MAX` without a TTL.
    pub(super) fn expires_ms(&self, entry: Entry) -> i64 {
        self.sorted.rows.expires_at_ms(entry.row).unwrap_or(i64::MAX)
    }

    /// Adds the ranks that consecutive stored rows take to `count`. A dense rank lasts until all of its rows have expired.
    pub(super) fn add_ranks(&self, mut count: ExpiringCount, rows: &[Entry]) -> ExpiringCount {
        let no_input = Input::default();
        let is_dense = self.is_dense();
        let ranks = rows.chunk_by(|one, next| is_dense && self.sorted.compare(&no_input, *one, *next).is_eq());
        ranks.filter_map(|rows| rows.iter().map(|row| self.expires_ms(*row)).max()).for_each(|time| count.add(time));
        count.without_expired(self.sorted.now_ms())
    }
}
