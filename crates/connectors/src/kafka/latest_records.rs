//! A list of records in which a record replaces the previous one with the same topic and key.

use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashTable};
use weir_kafka_client::NewRecord;

/// The name and the value of a record header.
type Header<'a> = (&'a str, Option<&'a [u8]>);

/// The latest record of each key, in the order in which the keys were added. Reading in that order is mostly a
/// sequential scan of memory.
#[derive(Default)]
pub(super) struct LatestRecords {
    records: Vec<StoredRecord>,
    /// The hash of each key, and the index of its record.
    index: HashTable<(u64, usize)>,
    hasher: DefaultHashBuilder,
    /// The topic of the previous record, which the next one usually shares.
    topic: Arc<str>,
    bytes: usize,
}

impl LatestRecords {
    pub(super) fn push(&mut self, record: &NewRecord<'_>) {
        if *self.topic != *record.topic {
            self.topic = record.topic.into();
        }
        let stored = StoredRecord::new(Arc::clone(&self.topic), record);
        self.bytes += stored.bytes();
        let key = (record.topic, record.key);
        let hash = self.hasher.hash_one(key);
        let has_key = |&(other, at): &(u64, usize)| other == hash && self.records[at].topic_and_key() == key;
        if let Some(&(_, at)) = self.index.find(hash, has_key) {
            self.bytes -= std::mem::replace(&mut self.records[at], stored).bytes();
        } else {
            self.index.insert_unique(hash, (hash, self.records.len()), |(hash, _)| *hash);
            self.records.push(stored);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns the approximate memory of the records.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn reader(&self) -> RecordReader<'_> {
        let headers = self.records.iter().flat_map(|stored| &stored.headers);
        let headers = headers.map(|(name, value)| (name.as_str(), value.as_deref())).collect();
        RecordReader { records: &self.records, headers }
    }

    pub(super) fn clear(&mut self) {
        self.records.clear();
        self.index.clear();
        self.bytes = 0;
    }
}

/// A view of stored records. It owns the list of headers that they borrow.
pub(super) struct RecordReader<'a> {
    records: &'a [StoredRecord],
    headers: Vec<Header<'a>>,
}

impl RecordReader<'_> {
    pub(super) fn records(&self) -> impl Iterator<Item = NewRecord<'_>> + Send {
        let mut remaining = self.headers.as_slice();
        self.records.iter().map(move |stored| {
            let (headers, rest) = remaining.split_at(stored.headers.len());
            remaining = rest;
            let (topic, key) = stored.topic_and_key();
            let value = stored.has_value.then(|| &stored.data[stored.key_length.unwrap_or(0)..]);
            NewRecord { topic, partition: stored.partition, timestamp: stored.timestamp, key, value, headers }
        })
    }
}

/// A copy of a record. Without headers, it takes one allocation.
struct StoredRecord {
    topic: Arc<str>,
    partition: Option<i32>,
    timestamp: Option<i64>,
    /// The key, followed by the value.
    data: Vec<u8>,
    key_length: Option<usize>,
    has_value: bool,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

impl StoredRecord {
    fn new(topic: Arc<str>, record: &NewRecord<'_>) -> Self {
        let header = |(name, value): &Header<'_>| ((*name).to_owned(), value.map(<[u8]>::to_vec));
        Self {
            topic,
            partition: record.partition,
            timestamp: record.timestamp,
            data: [record.key, record.value].map(Option::unwrap_or_default).concat(),
            key_length: record.key.map(<[u8]>::len),
            has_value: record.value.is_some(),
            headers: record.headers.iter().map(header).collect(),
        }
    }

    fn topic_and_key(&self) -> (&str, Option<&[u8]>) {
        (&self.topic, self.key_length.map(|length| &self.data[..length]))
    }

    fn bytes(&self) -> usize {
        let headers = self.headers.iter().map(|(name, value)| name.len() + value.as_ref().map_or(0, Vec::len));
        let headers = size_of_val(self.headers.as_slice()) + headers.sum::<usize>();
        size_of::<Self>() + self.topic.len() + self.data.len() + headers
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
        let mut latest = LatestRecords::default();
        for _ in 0..2 {
            records.iter().for_each(|record| latest.push(record));
            assert_eq!(latest.reader().records().collect::<Vec<_>>(), [4, 1, 2, 3].map(|index| records[index]));
            latest.clear();
            assert_eq!((latest.reader().records().count(), latest.bytes()), (0, 0));
        }
    }
}
