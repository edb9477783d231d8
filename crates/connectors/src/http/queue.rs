//! Decides which waiting rows of a sink form the next request. It has no I/O and no clock.
//!
//! Invariant: the rows of a key leave in order, and at most one request in flight has rows of that key.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

/// A row, as far as the queue is concerned.
pub(super) trait Queued {
    /// Returns the key within which rows stay in order.
    fn key(&self) -> u64;

    /// Returns the row's share of a request's size.
    fn bytes(&self) -> usize;

    /// Returns whether one request can have both rows.
    fn goes_with(&self, other: &Self) -> bool;
}

pub(super) struct KeyedQueue<R> {
    /// The waiting rows of each key that has any, or that is in flight.
    keys: HashMap<u64, VecDeque<R>>,
    /// The keys that are not in flight, in the order in which they became ready.
    ready: VecDeque<u64>,
    rows: usize,
    bytes: usize,
}

impl<R: Queued> KeyedQueue<R> {
    pub(super) fn new() -> Self {
        Self { keys: HashMap::new(), ready: VecDeque::new(), rows: 0, bytes: 0 }
    }

    /// Returns the number of waiting rows.
    pub(super) fn rows(&self) -> usize {
        self.rows
    }

    /// Returns the size of the waiting rows.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, row: R) {
        self.rows += 1;
        self.bytes += row.bytes();
        let entry = self.keys.entry(row.key());
        if let Entry::Vacant(_) = entry {
            self.ready.push_back(row.key());
        }
        entry.or_insert_with(|| VecDeque::with_capacity(1)).push_back(row);
    }

    /// Removes the rows of one request, and returns them with their distinct keys. A single row may exceed `bytes_max`.
    pub(super) fn take(&mut self, rows_max: usize, bytes_max: usize) -> Option<(Vec<R>, Vec<u64>)> {
        let mut taken: Vec<R> = Vec::new();
        let mut bytes = 0;
        let mut keys = Vec::new();
        let mut skipped = Vec::new();
        while taken.len() < rows_max
            && skipped.len() < rows_max
            && let Some(key) = self.ready.pop_front()
        {
            let before = taken.len();
            let waiting = self.keys.entry(key).or_default();
            while taken.len() < rows_max
                && let Some(row) = waiting.front()
                && taken.first().is_none_or(|first| first.goes_with(row) && bytes + row.bytes() <= bytes_max)
            {
                bytes += row.bytes();
                taken.extend(waiting.pop_front());
            }
            if taken.len() > before { keys.push(key) } else { skipped.push(key) }
        }
        skipped.into_iter().rev().for_each(|key| self.ready.push_front(key));
        self.rows -= taken.len();
        self.bytes -= bytes;
        (!taken.is_empty()).then_some((taken, keys))
    }

    /// Releases the keys of a request that has ended.
    pub(super) fn release(&mut self, keys: &[u64]) {
        for key in keys {
            if self.keys.get(key).is_some_and(|waiting| !waiting.is_empty()) {
                self.ready.push_back(*key);
            } else {
                self.keys.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A key, a target and a size, as in `"a/x/.."`.
    impl Queued for &str {
        fn key(&self) -> u64 {
            self.as_bytes()[0].into()
        }

        fn bytes(&self) -> usize {
            self.len() - 4
        }

        fn goes_with(&self, other: &Self) -> bool {
            self[2..3] == other[2..3]
        }
    }

    #[test]
    fn a_key_waits_for_its_request_in_flight_while_other_keys_proceed() {
        let mut queue = KeyedQueue::new();
        ["a/x/.", "b/y/.", "a/x/..", "a/y/.", "c/x/.", "a/x/...", "d/x/....."]
            .into_iter()
            .for_each(|row| queue.push(row));
        let (first, first_keys) = queue.take(9, 4).unwrap();
        assert_eq!(first, ["a/x/.", "a/x/..", "c/x/."]);
        assert_eq!(queue.take(9, 4).unwrap().0, ["b/y/."]);
        assert_eq!(queue.take(9, 4).unwrap().0, ["d/x/....."]);
        assert_eq!((queue.take(9, 4), queue.rows(), queue.bytes()), (None, 2, 4));
        queue.release(&first_keys);
        assert_eq!(queue.take(9, 4).unwrap().0, ["a/y/."]);
        assert_eq!(queue.take(9, 4), None);
    }
}
