//! Tests against a real Kafka broker. If Kafka is not installed, they print a message and pass.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray};
use arrow::buffer::ScalarBuffer;
use arrow::datatypes::{Int32Type, Int64Type, TimestampMillisecondType};
use arrow_schema::{DataType, Field, Schema, TimeUnit};
use weir_connector_kinds::kafka::positions::split_name;
use weir_connector_kinds::kafka::{KIND, UPSERT_KIND};
use weir_dataflow::element::{Batch, RowOp};
use weir_kafka_client::{Client, Config, NewRecord, NewTopic, OffsetAt, Producer, Reader, Topic, TopicPartition};
use weir_testkit::kafka::{Kafka, Listener};
use weir_types::connector::{ConnectorKind, DELETED_COLUMN};
use weir_types::snapshot::SplitPosition;

use crate::testing::{Table, barrier};

/// A fixture with a dedicated topic for one test.
struct Test {
    brokers: String,
    client: Client,
    topic: &'static str,
}

impl Test {
    async fn start(topic: &'static str, partitions: i32) -> Option<Self> {
        let brokers = Kafka::shared()?.bootstrap(Listener::Plaintext);
        let properties = BTreeMap::from([("bootstrap.servers".to_owned(), brokers.clone())]);
        let client = Client::new(Config::from_properties(&properties).unwrap());
        client.create_topic(&NewTopic::new(topic, partitions)).await.unwrap();
        Some(Self { brokers, client, topic })
    }

    fn table(&self, kind: ConnectorKind, options: &[(&str, &str)], fields: Vec<Field>) -> Table {
        let own = [("topic", self.topic), ("properties.bootstrap.servers", self.brokers.as_str()), ("format", "json")];
        Table::new(kind, &[own.as_slice(), options].concat(), Schema::new(fields))
    }

    /// Returns splits that cover all records currently in the topic.
    async fn splits(&self) -> Vec<SplitPosition> {
        let topics: Vec<Topic> = self.client.describe(&[self.topic]).await.unwrap();
        let partitions: Vec<_> = topics.iter().flat_map(Topic::partitions).collect();
        let ends = self.client.offsets(&partitions, OffsetAt::Latest).await.unwrap();
        let split = |partition: &TopicPartition| SplitPosition {
            split: split_name(&partition.topic, partition.partition),
            offset: 0,
            end: Some(ends[partition].cast_unsigned()),
            watermark_ms: i64::MIN,
            finished: false,
            context: Default::default(),
        };
        partitions.iter().map(split).collect()
    }
}

fn fields() -> Vec<Field> {
    vec![Field::new("k_id", DataType::Int64, true), Field::new("v", DataType::Utf8, true)]
}

fn rows(table: &Table, columns: Vec<ArrayRef>) -> RecordBatch {
    RecordBatch::try_new(Arc::clone(&table.schema), columns).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_metadata_round_trip_at_any_batch_size() {
    let Some(test) = Test::start("keys", 3).await else { return };
    let options = [
        ("key.format", "json"),
        ("key.fields", "k_id"),
        ("key.fields-prefix", "k_"),
        ("value.fields-include", "EXCEPT_KEY"),
    ];
    let time = DataType::Timestamp(TimeUnit::Millisecond, Some("+00:00".into()));
    let timed = [fields(), vec![Field::new("at", time, true)]].concat();
    let sink = test.table(KIND, &options, timed.clone()).with_metadata(&[(2, "timestamp")]);
    let count = 1000;
    let written = rows(
        &sink,
        vec![
            Arc::new(Int64Array::from_iter_values(0..count)),
            Arc::new(StringArray::from_iter_values((0..count).map(|n| format!("v{n}")))),
            Arc::new(TimestampMillisecondArray::from_iter_values((0..count).map(|n| n * 1000)).with_timezone("+00:00")),
        ],
    );
    let mut writer = sink.sink(1, 0).unwrap();
    writer.ready().await.unwrap();
    writer.write(&Batch::inserts(written)).unwrap();
    writer.prepare(&barrier(1)).unwrap().await.unwrap();

    let place = [Field::new("partition", DataType::Int32, false), Field::new("offset", DataType::Int64, false)];
    let source = test.table(KIND, &options, [timed, place.to_vec()].concat());
    let source = source.with_metadata(&[(2, "timestamp"), (3, "partition"), (4, "offset")]);
    let splits = test.splits().await;
    for batch_rows in [7, 100_000] {
        let read = source.read(splits.clone(), batch_rows).await.unwrap();
        assert_eq!(read.finished.len(), 3);
        assert!(read.batches.iter().all(|(_, rows, _)| rows.num_rows() <= batch_rows));
        let all = read.rows(&source.schema);
        let keys = all.column(0).as_primitive::<Int64Type>();
        let times = all.column(2).as_primitive::<TimestampMillisecondType>();
        let mut seen: Vec<i64> = keys.values().to_vec();
        for row in 0..all.num_rows() {
            assert_eq!(all.column(1).as_string::<i32>().value(row), format!("v{}", keys.value(row)));
            assert_eq!(times.value(row), keys.value(row) * 1000);
        }
        seen.sort_unstable();
        assert_eq!(seen, (0..count).collect::<Vec<_>>());
        // Resuming from the position after a batch reads exactly the remaining records.
        let (split, first, position) = &read.batches[0];
        let mut rest = splits.clone();
        rest[*split].offset = *position;
        let rest = source.read(rest, batch_rows).await.unwrap().rows(&source.schema);
        assert_eq!(rest.num_rows(), all.num_rows() - first.num_rows());
        let partitions = rest.column(3).as_primitive::<Int32Type>();
        let offsets = rest.column(4).as_primitive::<Int64Type>();
        let own = (0..rest.num_rows()).filter(|row| partitions.value(*row) == *split as i32);
        assert!(own.map(|row| offsets.value(row)).all(|offset| offset >= position.cast_signed()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_without_a_value_deletes_the_row_of_its_key() {
    let Some(test) = Test::start("upserts", 1).await else { return };
    let options = [("key.format", "json"), ("key.fields", "k_id")];
    let sink = test.table(UPSERT_KIND, &options, fields());
    let columns: Vec<ArrayRef> = vec![
        Arc::new(Int64Array::from(vec![1, 2, 1, 1, 2])),
        Arc::new(StringArray::from(vec!["a", "b", "a", "c", "b"])),
    ];
    let ops = [RowOp::Insert, RowOp::Insert, RowOp::UpdateBefore, RowOp::UpdateAfter, RowOp::Delete];
    let ops: ScalarBuffer<u8> = ops.iter().map(|op| *op as u8).collect();
    let mut writer = sink.sink(1, 0).unwrap();
    writer.ready().await.unwrap();
    writer.write(&Batch { rows: rows(&sink, columns), ops: Some(ops) }).unwrap();
    writer.finish().await.unwrap();

    // A record without a key yields no row in a keyed table.
    let mut producer = Producer::open(&test.client).await.unwrap();
    producer.send(&NewRecord { topic: test.topic, ..NewRecord::default() }).await.unwrap();
    producer.flush().await.unwrap();

    let marked = vec![
        Field::new("k_id", DataType::Int64, false),
        Field::new("v", DataType::Utf8, true),
        Field::new(DELETED_COLUMN, DataType::Boolean, true),
    ];
    let source = test.table(UPSERT_KIND, &options, marked);
    let all = source.read(test.splits().await, 100).await.unwrap().rows(&source.schema);
    let row = |row: usize| {
        let values = all.column(1).as_string::<i32>();
        let value = values.is_valid(row).then(|| values.value(row).to_owned());
        let deletes = all.column(2).as_boolean();
        (all.column(0).as_primitive::<Int64Type>().value(row), value, deletes.is_valid(row) && deletes.value(row))
    };
    let kept = |key, value: &str| (key, Some(value.to_owned()), false);
    let found: Vec<_> = (0..all.num_rows()).map(row).collect();
    assert_eq!(found, [kept(1, "a"), kept(2, "b"), kept(1, "c"), (2, None, true)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn null_is_no_key_of_bytes() {
    let Some(test) = Test::start("null-keys", 1).await else { return };
    let sink = test.table(KIND, &[("key.format", "raw"), ("key.fields", "v")], fields());
    let columns: Vec<ArrayRef> =
        vec![Arc::new(Int64Array::from(vec![1, 2])), Arc::new(StringArray::from(vec![None, Some("b")]))];
    let mut writer = sink.sink(1, 0).unwrap();
    writer.ready().await.unwrap();
    writer.write(&Batch::inserts(rows(&sink, columns))).unwrap();
    writer.finish().await.unwrap();

    let mut reader = Reader::new(&test.client);
    reader.add(TopicPartition::new(test.topic, 0), 0);
    let mut keys = Vec::new();
    while keys.len() < 2 {
        let batch = reader.next().await.unwrap();
        keys.extend(batch.records().map(|record| record.key.map(<[u8]>::to_vec)));
    }
    assert_eq!(keys, [None, Some(b"b".to_vec())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_upsert_buffer_writes_the_latest_rows_at_its_key_limit_and_at_a_barrier() {
    let Some(test) = Test::start("buffered-upserts", 1).await else { return };
    let options = [
        ("key.format", "json"),
        ("key.fields", "k_id"),
        ("sink.buffer-flush.max-rows", "300"),
        ("sink.buffer-flush.interval", "1 h"),
    ];
    let sink = test.table(UPSERT_KIND, &options, fields());
    let numbered = |numbers: Vec<i64>| {
        let keys = Int64Array::from_iter_values(numbers.iter().map(|number| number / 3));
        let values = StringArray::from_iter_values(numbers.iter().map(i64::to_string));
        rows(&sink, vec![Arc::new(keys), Arc::new(values)])
    };
    let mut writer = sink.sink(1, 0).unwrap();
    writer.ready().await.unwrap();
    writer.write(&Batch::inserts(numbered((0..1500).collect()))).unwrap();
    writer.prepare(&barrier(1)).unwrap().await.unwrap();

    let source = test.table(KIND, &[], fields());
    let written = source.read(test.splits().await, 100).await.unwrap().rows(&source.schema);
    // The first row of the 300th key fills the buffer.
    assert_eq!(written, numbered((2..897).step_by(3).chain([897]).chain((899..1500).step_by(3)).collect()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_sink_reports_a_failed_flush() {
    let Some(test) = Test::start("failed-flush", 1).await else { return };
    let options = [
        ("key.format", "json"),
        ("key.fields", "k_id"),
        ("sink.buffer-flush.max-rows", "10"),
        ("sink.buffer-flush.interval", "1 ms"),
    ];
    let sink = test.table(UPSERT_KIND, &options, fields());
    let columns: Vec<ArrayRef> =
        vec![Arc::new(Int64Array::from(vec![1])), Arc::new(StringArray::from(vec!["x".repeat(2 << 20)]))];
    let mut writer = sink.sink(1, 0).unwrap();
    writer.ready().await.unwrap();
    writer.write(&Batch::inserts(rows(&sink, columns))).unwrap();
    let error = std::future::poll_fn(|cx| writer.poll_broken(cx)).await;
    assert!(error.message.ends_with("is too large for topic 'failed-flush'"), "{error}");
}
