//! Buffers upserts so that only the latest record of each key is written. Implements the `sink.buffer-flush.*` options.

use std::time::Duration;

use tokio::time::Instant;
use weir_kafka_client::{NewRecord, Producer};
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

use super::latest_records::LatestRecords;
use super::sink::{RUN_RECORDS, send};

/// The buffer is flushed at this size, whatever the table's options say.
const BYTES_MAX: usize = 64 << 20;

/// A buffer of the latest record of each key.
pub(super) struct UpsertBuffer {
    keys_max: usize,
    interval: Duration,
    records: LatestRecords,
    /// The deadline of the next flush, or `None` if the buffer is empty.
    due: Option<Instant>,
}

impl UpsertBuffer {
    /// Creates the buffer of a table, or returns `None` if buffering is disabled.
    pub(super) fn of(table: &ConnectorSpec) -> Result<Option<Self>> {
        let keys_max = usize::try_from(table.integer("sink.buffer-flush.max-rows", 0)?).unwrap_or(usize::MAX);
        let interval = Duration::from_millis(table.duration_ms("sink.buffer-flush.interval", 0)?);
        let waits = keys_max > 0 && !interval.is_zero();
        Ok(waits.then(|| Self { keys_max, interval, records: LatestRecords::default(), due: None }))
    }

    /// Buffers a record, replacing any earlier one with the same key. Returns whether the buffer must now be flushed.
    pub(super) fn push(&mut self, record: &NewRecord<'_>) -> bool {
        self.records.push(record);
        self.due.get_or_insert_with(|| Instant::now() + self.interval);
        self.records.len() >= self.keys_max || self.records.bytes() >= BYTES_MAX
    }

    /// Returns the deadline of the next flush, or `None` if the buffer is empty.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Sends all buffered records to the producer.
    pub(super) async fn flush(&mut self, producer: &mut Producer) -> Result<()> {
        send_all(producer, self.records.reader().records()).await?;
        self.records.clear();
        self.due = None;
        Ok(())
    }
}

async fn send_all(producer: &mut Producer, records: impl Iterator<Item = NewRecord<'_>>) -> Result<()> {
    let mut run = Vec::new();
    for record in records {
        run.push(record);
        if run.len() == RUN_RECORDS {
            send(producer, &run).await?;
            run.clear();
        }
    }
    send(producer, &run).await
}

#[cfg(test)]
mod tests {
    use weir_connector_kinds::kafka::UPSERT_KIND;

    use super::*;

    #[test]
    fn the_latest_record_per_key_is_buffered_until_the_row_or_time_limit() {
        let of = |options: &[(&str, &str)]| {
            let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            UpsertBuffer::of(&ConnectorSpec { kind: UPSERT_KIND, options }).unwrap()
        };
        assert!(of(&[]).is_none());
        let mut buffer = of(&[("sink.buffer-flush.max-rows", "2"), ("sink.buffer-flush.interval", "1 s")]).unwrap();
        let record = |key, value| NewRecord { topic: "t", key: Some(key), value, ..NewRecord::default() };
        assert_eq!(buffer.due(), None);
        let before = Instant::now();
        let interval = Duration::from_secs(1);
        assert!(!buffer.push(&record(b"a", Some(b"1"))));
        let due = buffer.due().unwrap();
        assert!((before + interval..=Instant::now() + interval).contains(&due));
        assert!(!buffer.push(&record(b"a", None)));
        assert!(buffer.push(&record(b"b", Some(b"2"))));
        assert_eq!(buffer.due(), Some(due), "the first one counts");
        assert!(buffer.records.reader().records().eq([record(b"a", None), record(b"b", Some(b"2"))]));
        buffer.push(&record(b"", None));
        buffer.push(&NewRecord { topic: "t", ..NewRecord::default() });
        assert_eq!(buffer.records.reader().records().count(), 4, "a null key differs from an empty key");
    }

    #[test]
    fn a_full_buffer_is_flushed_before_its_row_limit() {
        let options = [("sink.buffer-flush.max-rows", "1000"), ("sink.buffer-flush.interval", "1 h")];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let mut buffer = UpsertBuffer::of(&ConnectorSpec { kind: UPSERT_KIND, options }).unwrap().unwrap();
        let value = vec![0; BYTES_MAX / 2];
        let flushes = [b"a", b"a", b"b"]
            .map(|key| buffer.push(&NewRecord { key: Some(key), value: Some(&value), ..NewRecord::default() }));
        assert_eq!(flushes, [false, false, true]);
    }
}
