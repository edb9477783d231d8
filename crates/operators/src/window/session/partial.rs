//! Lets a session aggregate add values to large spilled keys, which are loaded as a whole only when a session fires or
//! may be merged with another one.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;

use hashbrown::HashMap;
use weir_state::spill::{EagerRows, ItemStore, ItemTable};
use weir_types::Result;

use super::{NONE, SessionAggregate};
use crate::aggregate::chunks::chunk_table;
use crate::aggregate::items::{keys_of, request_values, value_tables};
use crate::element::Batch;
use crate::partial_keys::{PartialKeys, Requests};

/// The bounds of a key's latest session, as the rows of a batch will move them.
struct LatestSession {
    start: i64,
    end: i64,
    /// The end of the session before it, if there is one.
    earlier_end: Option<i64>,
}

impl SessionAggregate {
    fn latest_session(&self, key: u32) -> LatestSession {
        let latest = self.sessions.get(self.latest[key as usize]);
        let earlier = Some(self.earlier_until(key, i64::MAX)).filter(|slot| *slot != NONE);
        LatestSession {
            start: latest.start,
            end: latest.end,
            earlier_end: earlier.map(|slot| self.sessions.get(slot).end),
        }
    }

    /// Applies a row as [`SessionAggregate::assign`] will, and returns whether it can concern only the latest session.
    fn extend_latest(&self, latest: &mut LatestSession, time: i64, hash: u64, passed: i64) -> bool {
        let end = time + self.gap_ms;
        if time > latest.end {
            if end > self.fired_until.of(hash).max(passed) {
                *latest = LatestSession { start: time, end, earlier_end: Some(latest.end) };
            }
            return true;
        }
        if end < latest.start
            || (time < latest.start && latest.earlier_end.is_some_and(|earlier_end| time <= earlier_end))
        {
            return false;
        }
        if latest.end.max(end) > passed {
            latest.start = latest.start.min(time);
            latest.end = latest.end.max(end);
        }
        true
    }
}

impl PartialKeys for SessionAggregate {
    fn item_tables(&self) -> Vec<ItemTable> {
        let sets = value_tables(&self.plan, 1, |set| format!("distinct{set}"));
        sets.into_iter().chain(chunk_table(&self.plan)).collect()
    }

    fn request_rows(&mut self, _input: usize, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        request_values(&self.plan, batch, requests)?;
        let hashes = requests.hashes();
        if !hashes.iter().any(|hash| requests.is_partial(*hash)) {
            return Ok(());
        }
        let keys = keys_of(&self.plan, batch)?;
        let times = self.window.times(batch.rows.columns(), batch.len(), 0)?;
        let mut sessions = HashMap::new();
        for (row, &hash) in hashes.iter().enumerate() {
            if !requests.is_partial(hash) {
                continue;
            }
            let is_safe = self.keys.find(hash, &keys, row).is_some_and(|key| {
                let latest = sessions.entry(key).or_insert_with(|| self.latest_session(key));
                match self.window.by_clock() {
                    // All rows have the same time, which is not known yet.
                    true => latest.earlier_end.is_none(),
                    false => self.extend_latest(latest, times[row], hash, requests.passed().0),
                }
            });
            if !is_safe {
                requests.whole_key(row, hash);
            }
        }
        Ok(())
    }

    fn begin_eviction(&mut self, number: i64) {
        self.chunks.eviction = Some(number);
    }

    fn eager_rows(&mut self, _stores: &[&ItemStore]) -> Result<Vec<EagerRows>> {
        Ok(vec![self.chunks.eager_rows()])
    }

    fn due_keys(&mut self, until_ms: i64, show: &mut dyn FnMut(u64)) {
        let mut due = Vec::new();
        while let Some(first) = self.timers.peek_mut().filter(|first| first.0.0 <= until_ms) {
            due.push(PeekMut::pop(first));
        }
        for &Reverse((time, slot)) in &due {
            let session = self.sessions.get(slot);
            if session.timer == time && session.end <= until_ms {
                show(self.table.keys.hash(slot));
            }
        }
        self.timers.extend(due);
    }
}
