//! An in-memory sequence of records in which a record replaces the previous one with the same topic and key.
//!
//! All records share a few buffers, so adding one allocates nothing and reading them is a sequential scan.

use std::hash::BuildHasher;
use std::ops::Range;

use hashbrown::{DefaultHashBuilder, HashTable};
use weir_kafka_client::NewRecord;

/// The memory of replaced records is reclaimed when it reaches this size.
const REPLACED_BYTES_MAX: usize = 16 << 20;

/// The name and the value of a record header.
type Header<'a> = (&'a str, Option<&'a [u8]>);

/// The latest record of each key, in the order in which those records were added.
#[derive(Default)]
pub(super) struct CompactedLog {
    /// A replaced record is `None`.
    records: Vec<Option<StoredRecord>>,
    arena: Arena,
    /// The hash of each key, and the index of its record.
    index: HashTable<(u64, usize)>,
    hasher: DefaultHashBuilder,
    replaced_bytes: usize,
}

/// A record whose variable-length parts are ranges of an [`Arena`].
struct StoredRecord {
    topic: Range<usize>,
    partition: Option<i32>,
    timestamp: Option<i64>,
    key: Option<Range<usize>>,
    value: Option<Range<usize>>,
    headers: Range<usize>,
    /// The number of bytes that the record occupies in the arena.
    arena_bytes: usize,
}

impl CompactedLog {
    pub(super) fn push(&mut self, record: &NewRecord<'_>) {
        let key = (record.topic, record.key);
        let hash = self.hasher.hash_one(key);
        let has_key = |&(other, at): &(u64, usize)| {
            other == hash && self.records[at].as_ref().is_some_and(|stored| self.arena.key(stored) == key)
        };
        let next = self.records.len();
        if let Some((_, at)) = self.index.find_mut(hash, has_key) {
            let replaced = self.records[std::mem::replace(at, next)].take();
            self.replaced_bytes += replaced.map_or(0, |stored| size_of_val(&stored) + stored.arena_bytes);
        } else {
            self.index.insert_unique(hash, (hash, next), |(hash, _)| *hash);
        }
        self.records.push(Some(self.arena.store(record)));
        if self.replaced_bytes >= REPLACED_BYTES_MAX {
            let old = std::mem::take(self);
            old.reader().records().for_each(|record| self.push(&record));
        }
    }

    /// Returns the approximate memory of the records that have not been replaced.
    pub(super) fn live_bytes(&self) -> usize {
        size_of_val(self.records.as_slice()) + self.arena.size() - self.replaced_bytes
    }

    pub(super) fn reader(&self) -> LogReader<'_> {
        let arena = &self.arena;
        let headers =
            arena.headers.iter().map(|(name, value)| (&arena.names[name.clone()], arena.slice(value.clone())));
        LogReader { log: self, headers: headers.collect() }
    }

    /// Removes all records. The large buffers keep the capacity for a similar number, but not for an earlier burst.
    pub(super) fn clear(&mut self) {
        self.index.shrink_to(2 * self.index.len(), |(hash, _)| *hash);
        self.index.clear();
        self.records = recycle(&mut self.records);
        self.arena = Arena { bytes: recycle(&mut self.arena.bytes), ..Arena::default() };
        self.replaced_bytes = 0;
    }
}

fn recycle<T>(buffer: &mut Vec<T>) -> Vec<T> {
    let used = buffer.len();
    buffer.clear();
    buffer.shrink_to(2 * used);
    std::mem::take(buffer)
}

/// A view of a log. It owns the lists of headers that the records borrow.
pub(super) struct LogReader<'a> {
    log: &'a CompactedLog,
    headers: Vec<Header<'a>>,
}

impl LogReader<'_> {
    pub(super) fn records(&self) -> impl Iterator<Item = NewRecord<'_>> + Send {
        self.log.records.iter().flatten().map(|stored| {
            let (topic, key) = self.log.arena.key(stored);
            NewRecord {
                topic,
                partition: stored.partition,
                timestamp: stored.timestamp,
                key,
                value: self.log.arena.slice(stored.value.clone()),
                headers: &self.headers[stored.headers.clone()],
            }
        })
    }
}

/// The variable-length parts of records.
#[derive(Default)]
struct Arena {
    /// The names of topics and headers.
    names: String,
    bytes: Vec<u8>,
    headers: Vec<(Range<usize>, Option<Range<usize>>)>,
}

impl Arena {
    fn store(&mut self, record: &NewRecord<'_>) -> StoredRecord {
        let size_before = self.size();
        let first_header = self.headers.len();
        for (name, value) in record.headers {
            let header = (self.push_name(name), self.push_bytes(*value));
            self.headers.push(header);
        }
        StoredRecord {
            topic: self.push_name(record.topic),
            partition: record.partition,
            timestamp: record.timestamp,
            key: self.push_bytes(record.key),
            value: self.push_bytes(record.value),
            headers: first_header..self.headers.len(),
            arena_bytes: self.size() - size_before,
        }
    }

    fn push_name(&mut self, name: &str) -> Range<usize> {
        let start = self.names.len();
        self.names.push_str(name);
        start..self.names.len()
    }

    fn push_bytes(&mut self, bytes: Option<&[u8]>) -> Option<Range<usize>> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes?);
        Some(start..self.bytes.len())
    }

    fn key(&self, record: &StoredRecord) -> (&str, Option<&[u8]>) {
        (&self.names[record.topic.clone()], self.slice(record.key.clone()))
    }

    fn slice(&self, range: Option<Range<usize>>) -> Option<&[u8]> {
        range.map(|range| &self.bytes[range])
    }

    fn size(&self) -> usize {
        self.names.len() + self.bytes.len() + size_of_val(self.headers.as_slice())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: NewRecord<'static> = NewRecord {
        topic: "t",
        partition: Some(3),
        timestamp: Some(7),
        key: Some(b"a"),
        value: Some(b"1"),
        headers: &[("é", Some(b"x")), ("", None)],
    };

    #[test]
    fn a_record_replaces_only_the_one_with_its_topic_and_key() {
        let records = [
            FULL,
            NewRecord { topic: "u", ..FULL },
            NewRecord { key: None, headers: &[], ..FULL },
            NewRecord { key: Some(b""), value: Some(b""), ..FULL },
            NewRecord { value: None, headers: &[("deleted", Some(b""))], ..FULL },
        ];
        let mut log = CompactedLog::default();
        for _ in 0..2 {
            records.iter().for_each(|record| log.push(record));
            assert_eq!(log.reader().records().collect::<Vec<_>>(), records[1..]);
            log.clear();
            assert_eq!((log.reader().records().count(), log.live_bytes()), (0, 0));
        }
    }

    #[test]
    fn the_memory_of_replaced_records_is_reclaimed() {
        let value = vec![1; REPLACED_BYTES_MAX / 4];
        let mut log = CompactedLog::default();
        log.push(&FULL);
        for timestamp in 0..12 {
            let large = NewRecord { key: Some(b"b"), value: Some(&value), timestamp: Some(timestamp), ..FULL };
            log.push(&large);
            assert!(log.reader().records().eq([FULL, large]));
            assert_eq!(log.live_bytes() / value.len(), 1);
            assert!(log.arena.size() < log.live_bytes() + REPLACED_BYTES_MAX);
        }
    }
}
