//! Buffers upserts so that only the latest record of each key is written. Implements the `sink.buffer-flush.*` options.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use weir_kafka_client::{NewRecord, Producer};
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

use super::sink::send;

/// The buffer is flushed at this size, whatever the table's options say.
const BYTES_MAX: usize = 64 << 20;

/// A buffer of the latest record of each key.
pub(super) struct Newest {
    /// The approximate memory of the buffered records.
    bytes: usize,
    rows_max: usize,
    interval: Duration,
    /// The number of rows received since the last flush.
    rows: usize,
    records: HashMap<(String, Option<Vec<u8>>), Waiting>,
    /// The deadline of the next flush, or `None` if the buffer is empty.
    due: Option<Instant>,
}

struct Waiting {
    partition: Option<i32>,
    timestamp: Option<i64>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

impl Waiting {
    fn bytes(&self) -> usize {
        let length = |value: &Option<Vec<u8>>| value.as_ref().map_or(0, Vec::len);
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + length(value)).sum();
        size_of::<Self>() + length(&self.value) + headers
    }
}

impl Newest {
    /// Creates the buffer of a table, or returns `None` if buffering is disabled.
    pub(super) fn of(table: &ConnectorSpec) -> Result<Option<Self>> {
        let rows_max = usize::try_from(table.integer("sink.buffer-flush.max-rows", 0)?).unwrap_or(usize::MAX);
        let interval = Duration::from_millis(table.duration_ms("sink.buffer-flush.interval", 0)?);
        let waits = rows_max > 0 && !interval.is_zero();
        Ok(waits.then(|| Self { rows_max, interval, rows: 0, bytes: 0, records: HashMap::new(), due: None }))
    }

    /// Buffers a record, replacing any earlier one with the same key. Returns whether the buffer must now be flushed.
    pub(super) fn keep(&mut self, record: &NewRecord<'_>) -> bool {
        let key = (record.topic.to_owned(), record.key.map(<[u8]>::to_vec));
        let header = |(name, value): &(&str, Option<&[u8]>)| ((*name).to_owned(), value.map(<[u8]>::to_vec));
        let waiting = Waiting {
            partition: record.partition,
            timestamp: record.timestamp,
            value: record.value.map(<[u8]>::to_vec),
            headers: record.headers.iter().map(header).collect(),
        };
        let key_bytes = size_of_val(&key) + key.0.len() + key.1.as_ref().map_or(0, Vec::len);
        self.bytes += key_bytes + waiting.bytes();
        if let Some(replaced) = self.records.insert(key, waiting) {
            self.bytes -= key_bytes + replaced.bytes();
        }
        self.rows += 1;
        self.due.get_or_insert_with(|| Instant::now() + self.interval);
        self.rows >= self.rows_max || self.bytes >= BYTES_MAX
    }

    /// Returns the deadline of the next flush, or `None` if the buffer is empty.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Sends all buffered records to the producer.
    pub(super) async fn write(&mut self, producer: &mut Producer) -> Result<()> {
        self.rows = 0;
        self.bytes = 0;
        self.due = None;
        for ((topic, key), waiting) in self.records.drain() {
            let headers: Vec<(&str, Option<&[u8]>)> =
                waiting.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
            let record = NewRecord {
                topic: &topic,
                partition: waiting.partition,
                timestamp: waiting.timestamp,
                key: key.as_deref(),
                value: waiting.value.as_deref(),
                headers: &headers,
            };
            send(producer, &[record]).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use weir_connector_kinds::kafka::UPSERT_KIND;

    use super::*;

    #[test]
    fn the_latest_record_per_key_is_buffered_until_the_row_or_time_limit() {
        let of = |options: &[(&str, &str)]| {
            let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            Newest::of(&ConnectorSpec { kind: UPSERT_KIND, options }).unwrap()
        };
        assert!(of(&[]).is_none());
        let mut newest = of(&[("sink.buffer-flush.max-rows", "3"), ("sink.buffer-flush.interval", "1 s")]).unwrap();
        let record = |key, value| NewRecord { topic: "t", key: Some(key), value, ..NewRecord::default() };
        assert_eq!(newest.due(), None);
        let before = Instant::now();
        let interval = Duration::from_secs(1);
        assert!(!newest.keep(&record(b"a", Some(b"1"))));
        let due = newest.due().unwrap();
        assert!((before + interval..=Instant::now() + interval).contains(&due));
        assert!(!newest.keep(&record(b"a", None)));
        assert!(newest.keep(&record(b"b", Some(b"2"))));
        assert_eq!(newest.due(), Some(due), "the first one counts");
        let kept = |key: &[u8]| newest.records[&("t".to_owned(), Some(key.to_vec()))].value.clone();
        assert_eq!((kept(b"a"), kept(b"b"), newest.records.len()), (None, Some(b"2".to_vec()), 2));
        newest.keep(&record(b"", None));
        newest.keep(&NewRecord { topic: "t", ..NewRecord::default() });
        assert_eq!(newest.records.len(), 4, "a null key differs from an empty key");
    }

    #[test]
    fn a_full_buffer_is_flushed_before_its_row_limit() {
        let options = [("sink.buffer-flush.max-rows", "1000"), ("sink.buffer-flush.interval", "1 h")];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let mut newest = Newest::of(&ConnectorSpec { kind: UPSERT_KIND, options }).unwrap().unwrap();
        let value = vec![0; BYTES_MAX / 2];
        let flushes = [b"a", b"a", b"b"]
            .map(|key| newest.keep(&NewRecord { key: Some(key), value: Some(&value), ..NewRecord::default() }));
        assert_eq!(flushes, [false, false, true]);
    }
}
