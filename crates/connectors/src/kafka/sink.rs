//! The Kafka sink. Unless the delivery guarantee is `none`, all records reach the brokers before a barrier is
//! acknowledged.
//!
//! - At least once: consumers see rows immediately, and a restarted job writes the rows after its last checkpoint
//!   again.
//! - Exactly once: rows are written in transactions, which are prepared at barriers and committed when snapshots
//!   complete.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::{Context, Poll};

use arrow::array::{Array, ArrayRef, AsArray, MapArray, RecordBatch, StringArray};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::TimestampMillisecondType;
use arrow_schema::{DataType, Field, Schema, SchemaRef, TimeUnit};
use async_trait::async_trait;
use tokio::time::Instant;
use weir_connector_kinds::kafka::positions::Topics;
use weir_connector_kinds::kafka::transactions::family;
use weir_connector_kinds::kafka::{
    DEBEZIUM_EVENTS, EVENT_SOURCE, KEY_FORMAT, KEY_PREFIX, PARTITIONER, guarantee, is_flushed, is_without_key,
    key_columns, of_format_with_subject,
};
use weir_dataflow::dead_letters::{DeadLetter, Rejections};
use weir_dataflow::element::Batch;
use weir_dataflow::sink::{Prepared, Sink, SinkContext, with_removed_columns};
use weir_kafka_client::{Client, NewRecord, Producer, RejectedRecord, partition_of};
use weir_types::connector::KEY_FIELDS;
use weir_types::debloat::DebloatTarget;
use weir_types::ids::BarrierId;
use weir_types::output::{END_OF_INPUT, EXACTLY_ONCE};
use weir_types::snapshot::Barrier;
use weir_types::{Code, Error, Result};

use super::broker_retry;
use super::debezium_events::DebeziumEvents;
use super::schema_ids::SchemaIds;
use super::transactions::Transactions;
use super::upsert_buffer::UpsertBuffer;
use crate::changes::{ChangeEncoding, Upserts};
use crate::format::{self, Encode, Records, json_lines};
use crate::unfit_rows::UnfitRows;
use crate::writer::{Leased, Output, Writer};

/// The number of records that are passed to the producer at once.
pub(super) const RUN_RECORDS: usize = 256;

/// Writes rows to topics.
pub(super) struct KafkaSink {
    table: String,
    written: ChangeEncoding,
    /// The members of `source`, if the records are [`DebeziumEvents`].
    event_source: Option<Vec<(String, String)>>,
    /// The indexes of the columns in the record value.
    values: Vec<usize>,
    encoder: Box<dyn Encode>,
    keys: Option<Keys>,
    /// The columns that select the partition of a change if records have no key. They keep the changes of a row in one
    /// partition, and therefore in order.
    placed_by: Vec<usize>,
    topic: Option<usize>,
    time: Option<usize>,
    headers: Option<usize>,
    unfit_rows: UnfitRows,
    writer: Writer<Piece>,
}

/// The key columns and their encoder.
struct Keys {
    columns: Vec<usize>,
    schema: SchemaRef,
    encoder: Box<dyn Encode>,
    /// Whether the key format is `raw`. As in Flink, NULL then produces a null key rather than an empty one.
    is_raw: bool,
}

/// One batch, encoded.
struct Piece {
    values: Records,
    keys: Option<Vec<Option<Vec<u8>>>>,
    /// The partitioning key of each row, which is not written to the record.
    places: Option<Vec<Option<Vec<u8>>>>,
    topics: Option<StringArray>,
    times: Option<ArrayRef>,
    headers: Option<MapArray>,
    schema_ids: SchemaIds,
    /// Marks the rows that are written as tombstones.
    deletes: Option<BooleanBuffer>,
}

impl KafkaSink {
    pub(super) fn new(context: &SinkContext) -> Result<Self> {
        let spec = &context.spec;
        let connector = &context.spec.connector;
        let written = ChangeEncoding::of(connector);
        let metadata = |key: &str| spec.metadata.iter().find(|(_, of)| *of == key).map(|(column, _)| *column);
        let keys = key_places(context)?;
        let is_value = |column: &usize| {
            !spec.metadata.contains_key(column) && (!is_without_key(connector) || !keys.contains(column))
        };
        let values: Vec<usize> = (0..context.schema.fields().len()).filter(is_value).collect();
        let value_schema = Arc::new(context.schema.project(&values).map_err(failed)?);
        let topics = Topics::of(connector).map_err(|refusal| *refusal.error)?;
        if topics.only().is_none() && metadata("topic").is_none() {
            let error = Error::invalid(format!(
                "table {} has several topics, but no column that selects the target topic",
                spec.table
            ));
            return Err(error.with_hint("Declare one: topic STRING METADATA."));
        }
        let to = Places { topics, is_fixed: connector.text(PARTITIONER) == Some("fixed"), subtask: context.subtask };
        let output = Sender {
            client: super::client(connector)?,
            to,
            is_flushed: is_flushed(connector),
            buffer: UpsertBuffer::of(connector)?,
            transactions: (guarantee(connector) == EXACTLY_ONCE).then(|| {
                let family = family(connector, &context.job, &context.uid);
                Transactions::new(family, context)
            }),
            debloat: context.debloat,
            producer: None,
            rejections: context.rejections.clone(),
        };
        let placed_by = if written.says_changes() && keys.is_empty() { spec.primary_key.clone() } else { Vec::new() };
        let encoder = format::encoder(&of_format_with_subject(connector, false), &value_schema, &context.io)?;
        encoder.report_to(&context.warnings);
        let upsert_key = (written == ChangeEncoding::Upserts).then(|| keys.clone());
        let own_source = || vec![("connector".to_owned(), "weir".to_owned()), ("table".to_owned(), spec.table.clone())];
        let has_events = connector.boolean(DEBEZIUM_EVENTS, false)?;
        Ok(Self {
            table: spec.table.clone(),
            written,
            event_source: has_events.then(|| connector.setting(&EVENT_SOURCE).unwrap_or_else(own_source)),
            encoder,
            unfit_rows: UnfitRows { rejections: context.rejections.clone(), upsert_key },
            keys: (!keys.is_empty()).then(|| Keys::new(context, keys)).transpose()?,
            values,
            placed_by,
            topic: metadata("topic").filter(|_| output.to.topics.only().is_none()),
            time: metadata("timestamp"),
            headers: metadata("headers"),
            writer: Writer::new(&context.io, context.debloat, Leased(context.lease.clone(), output)),
        })
    }

    fn piece(&mut self, batch: &Batch) -> Result<Piece> {
        let keys = self.keys.as_mut().map(|keys| keys.of(&batch.rows)).transpose()?;
        let values_of = |batch: &Batch| batch.rows.project(&self.values).map_err(failed);
        let (rows, values, keys, deletes) = match (keys, &self.event_source) {
            (Some(keys), Some(source)) => {
                let events = DebeziumEvents::new(batch.ops.as_deref(), &keys);
                let values = with_removed_columns(values_of(batch)?, batch)?;
                let values = events.envelopes(values, source, chrono::Utc::now().timestamp_millis()).map_err(failed)?;
                let places = events.rows();
                let keys = places.values().iter().map(|row| keys[*row as usize].clone()).collect();
                let rows = arrow::compute::take_record_batch(&batch.rows, &places).map_err(failed)?;
                (rows, values, Some(keys), Some(events.tombstones()))
            }
            (Some(keys), None) if self.written == ChangeEncoding::Upserts => {
                let Upserts { batch, keys, deletes } = Upserts::new(batch, keys)?;
                let values = self.written.rows(&self.table, &batch, values_of(&batch)?)?;
                (batch.rows, values, Some(keys), deletes)
            }
            (keys, _) => (batch.rows.clone(), self.written.rows(&self.table, batch, values_of(batch)?)?, keys, None),
        };
        let records = format::encode_values(self.encoder.as_mut(), &values, deletes.as_ref())?;
        let cast = |column: usize, to: &DataType| arrow::compute::cast(rows.column(column), to).map_err(failed);
        let places = match self.placed_by.as_slice() {
            [] => None,
            columns => Some(json_lines::keys(&rows.project(columns).map_err(failed)?)?),
        };
        let time = DataType::Timestamp(TimeUnit::Millisecond, None);
        Ok(Piece {
            values: records,
            keys,
            places,
            topics: self
                .topic
                .map(|topic| Ok::<_, Error>(cast(topic, &DataType::Utf8)?.as_string::<i32>().clone()))
                .transpose()?,
            times: self.time.map(|column| cast(column, &time)).transpose()?,
            headers: self.headers.map(|headers| rows.column(headers).as_map().clone()),
            schema_ids: SchemaIds::of(self.keys.as_ref().map(|keys| keys.encoder.as_ref()), self.encoder.as_ref()),
            deletes,
        })
    }
}

/// Returns the indexes of the key columns in the sink's input schema.
fn key_places(context: &SinkContext) -> Result<Vec<usize>> {
    let spec = &context.spec;
    let connector = &context.spec.connector;
    if connector.text(KEY_FORMAT).is_none() {
        return Ok(Vec::new());
    }
    if connector.text(KEY_FIELDS).is_none() {
        return Ok(spec.primary_key.clone());
    }
    let place = |name: &String| {
        let found = context.schema.index_of(name);
        found.map_err(|_| {
            Error::invalid(format!(
                "option 'key.fields' names column '{name}', which table {} does not have",
                spec.table
            ))
        })
    };
    key_columns(connector).iter().map(place).collect()
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::internal("rows cannot be encoded").with_detail(error.to_string())
}

impl Keys {
    fn new(context: &SinkContext, columns: Vec<usize>) -> Result<Self> {
        let connector = &context.spec.connector;
        let prefix = connector.text(KEY_PREFIX).unwrap_or_default();
        let field = |column: &usize| {
            let field = context.schema.field(*column).clone();
            let name = field.name().strip_prefix(prefix).unwrap_or(field.name()).to_owned();
            field.with_name(name)
        };
        let schema = Arc::new(Schema::new(columns.iter().map(field).collect::<Vec<Field>>()));
        let format = of_format_with_subject(connector, true);
        let is_raw = format.text("format") == Some("raw");
        let encoder = format::encoder(&format, &schema, &context.io)?;
        encoder.report_to(&context.warnings);
        Ok(Self { columns, schema, encoder, is_raw })
    }

    fn of(&mut self, rows: &RecordBatch) -> Result<Vec<Option<Vec<u8>>>> {
        let columns = rows.project(&self.columns).map_err(failed)?.columns().to_vec();
        let nulls = columns.first().filter(|_| self.is_raw).and_then(|column| column.nulls().cloned());
        let has_key = |row: usize| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
        let mut records = Records::default();
        self.encoder.encode(&RecordBatch::try_new(Arc::clone(&self.schema), columns).map_err(failed)?, &mut records)?;
        Ok(records.iter().enumerate().map(|(row, key)| has_key(row).then(|| key.to_vec())).collect())
    }
}

#[async_trait(?Send)]
impl Sink for KafkaSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        let Some(piece) = self.unfit_rows.clone().encode(batch, |rows| self.piece(rows))? else { return Ok(()) };
        let keys = piece.keys.iter().flatten().flatten().map(Vec::len).sum::<usize>();
        let bytes = piece.values.bytes.len() + keys;
        self.writer.write(piece, bytes)
    }

    async fn ready(&mut self) -> Result<()> {
        self.encoder.ready().await?;
        if let Some(keys) = &mut self.keys {
            keys.encoder.ready().await?;
        }
        self.writer.ready().await
    }

    fn flush(&mut self) -> Result<()> {
        self.writer.flush()
    }

    fn poll_broken(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        self.writer.poll_broken(cx)
    }

    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared> {
        Ok(Box::pin(self.writer.prepare(barrier.id)))
    }

    fn committed(&mut self, barrier: BarrierId) {
        self.writer.committed(barrier);
    }

    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        self.writer.prepare(END_OF_INPUT).await
    }
}

/// The part of the sink that runs on the I/O runtime.
struct Sender {
    client: Client,
    to: Places,
    /// Whether a barrier waits until all records have reached the brokers.
    is_flushed: bool,
    /// The transaction state, if delivery is exactly-once.
    transactions: Option<Transactions>,
    /// The upsert buffer, if buffering is enabled.
    buffer: Option<UpsertBuffer>,
    debloat: DebloatTarget,
    producer: Option<Producer>,
    rejections: Option<Rejections>,
}

/// Selects the topic and partition of each record.
struct Places {
    topics: Topics,
    /// All records of a subtask go to one partition.
    is_fixed: bool,
    subtask: u32,
}

impl Places {
    /// Returns the topic of a row. `known` caches the topics that were already validated.
    fn topic<'a>(&'a self, piece: &'a Piece, row: usize, known: &mut BTreeSet<&'a str>) -> Result<&'a str> {
        if let Some(topic) = self.topics.only() {
            return Ok(topic);
        }
        let Some(topics) = piece.topics.as_ref().filter(|topics| topics.is_valid(row)) else {
            return Err(Error::invalid("the metadata column 'topic' of a row is NULL")
                .with_hint("This column selects the topic to which the row is written."));
        };
        let topic = topics.value(row);
        if known.insert(topic) && !self.topics.matcher()?(topic) {
            return Err(Error::invalid(format!(
                "the target topic '{topic}' of a row is not one of the table's topics"
            )));
        }
        Ok(topic)
    }

    /// Returns the partition of a row, or `None` to let the producer choose.
    async fn partition(&self, producer: &mut Producer, topic: &str, place: Option<&[u8]>) -> Result<Option<i32>> {
        if !self.is_fixed && place.is_none() {
            return Ok(None);
        }
        let mut retry = broker_retry();
        let partitions = loop {
            match producer.partitions(topic).await {
                Err(error) if error.code == Code::Unavailable => retry.wait(&error).await,
                partitions => break partitions?.max(1),
            }
        };
        let fixed = (self.subtask % partitions.unsigned_abs()).cast_signed();
        Ok(Some(place.map_or(fixed, |place| partition_of(place, partitions))))
    }
}

impl Sender {
    async fn send(&mut self, producer: &mut Producer, piece: &Piece) -> Result<()> {
        let times = piece.times.as_ref().map(|times| times.as_primitive::<TimestampMillisecondType>());
        let mut known = BTreeSet::new();
        let is_deleted = |row: usize| piece.deletes.as_ref().is_some_and(|deletes| deletes.value(row));
        let with_ids = |headers, is_deleted| piece.schema_ids.complete(headers, is_deleted);
        let headers: Vec<_> = match &piece.headers {
            Some(headers) => {
                (0..headers.len()).map(|row| with_ids(headers_of(headers, row), is_deleted(row))).collect()
            }
            None => Vec::new(),
        };
        let only_ids = [false, true].map(|is_deleted| with_ids(Vec::new(), is_deleted));
        let mut letters = Vec::new();
        let mut run = Vec::with_capacity(piece.values.iter().len().min(RUN_RECORDS));
        for (row, value) in piece.values.iter().enumerate() {
            let topic = self.to.topic(piece, row, &mut known)?;
            let place = piece.places.as_ref().and_then(|places| places[row].as_deref());
            let is_deleted = is_deleted(row);
            let record = NewRecord {
                topic,
                partition: self.to.partition(producer, topic, place).await?,
                timestamp: times.filter(|times| times.is_valid(row)).map(|times| times.value(row)),
                key: piece.keys.as_ref().and_then(|keys| keys[row].as_deref()),
                value: (!is_deleted).then_some(value),
                headers: headers.get(row).unwrap_or(&only_ids[usize::from(is_deleted)]),
            };
            if self.rejections.is_some()
                && let Err(error) = producer.check_size(&record)
            {
                letters.push(DeadLetter::of_rejected_record(error, value, is_deleted).with_key(record.key));
                continue;
            }
            let Some(buffer) = &mut self.buffer else {
                run.push(record);
                if run.len() == RUN_RECORDS {
                    send(producer, &run).await?;
                    run.clear();
                }
                continue;
            };
            if buffer.push(&record) {
                buffer.flush(producer).await?;
            }
        }
        if let Some(rejections) = &self.rejections {
            report_outcomes(producer, rejections, letters)?;
        }
        send(producer, &run).await
    }
}

/// Reports `letters`, and the records that brokers have written or rejected since the last call.
fn report_outcomes(producer: &Producer, rejections: &Rejections, mut letters: Vec<DeadLetter>) -> Result<()> {
    let letter = |RejectedRecord { error, key, value }| {
        DeadLetter::of_rejected_record(error, value.as_deref().unwrap_or_default(), value.is_none())
            .with_key(key.as_deref())
    };
    let (written, rejected) = producer.take_outcomes();
    letters.extend(rejected.into_iter().map(letter));
    rejections.record(written, letters)
}

/// Queues records, retrying for as long as the brokers are unavailable. Any other error is returned immediately.
pub(super) async fn send(producer: &mut Producer, mut records: &[NewRecord<'_>]) -> Result<()> {
    let mut retry = broker_retry();
    while !records.is_empty() {
        match producer.send_some(records).await {
            Err(error) if error.code == Code::Unavailable => retry.wait(&error).await,
            queued => records = &records[queued?..],
        }
    }
    Ok(())
}

fn headers_of(headers: &MapArray, row: usize) -> Vec<(&str, Option<&[u8]>)> {
    if headers.is_null(row) {
        return Vec::new();
    }
    let entries = headers.value_offsets()[row] as usize..headers.value_offsets()[row + 1] as usize;
    let (Some(names), Some(values)) = (headers.keys().as_string_opt::<i32>(), headers.values().as_binary_opt::<i32>())
    else {
        return Vec::new();
    };
    let header = |entry: usize| (names.value(entry), values.is_valid(entry).then(|| values.value(entry)));
    entries.filter(|entry| names.is_valid(*entry)).map(header).collect()
}

#[async_trait]
impl Output for Sender {
    type Piece = Piece;

    async fn start(&mut self) -> Result<()> {
        let mut retry = broker_retry();
        let producer = loop {
            match Producer::open(&self.client).await {
                Err(error) if error.code.is_retryable() => retry.wait(&error).await,
                opened => break opened?,
            }
        };
        producer.debloat(self.debloat);
        if self.rejections.is_some() {
            producer.skip_rejected();
        }
        self.producer = Some(producer);
        Ok(())
    }

    async fn write(&mut self, piece: Piece) -> Result<()> {
        let Some(mut producer) = self.producer.take() else {
            return Err(Error::internal("rows arrived before the producer was open"));
        };
        if let Some(transactions) = &mut self.transactions {
            transactions.enter(&mut producer).await?;
        }
        let sent = self.send(&mut producer, &piece).await;
        self.producer = Some(producer);
        match &self.transactions {
            Some(transactions) => sent.map_err(|error| transactions.explain(&self.client, error)),
            None => sent,
        }
    }

    async fn flush(&mut self) -> Result<()> {
        self.on_due().await?;
        let Some((producer, rejections)) = self.producer.as_mut().zip(self.rejections.as_ref()) else { return Ok(()) };
        match (producer.flush().await, &self.transactions) {
            (Err(error), Some(transactions)) => Err(transactions.explain(&self.client, error)),
            (flushed, _) => flushed.and_then(|()| report_outcomes(producer, rejections, Vec::new())),
        }
    }

    async fn prepare(&mut self, at: BarrierId) -> Result<Option<String>> {
        self.on_due().await?;
        let Some(producer) = &mut self.producer else { return Ok(None) };
        match &mut self.transactions {
            Some(transactions) => transactions.prepare(&self.client, producer, at).await,
            None if self.is_flushed || at == END_OF_INPUT => producer.flush().await.map(|()| None),
            None => Ok(None),
        }
    }

    fn committed(&mut self, at: BarrierId) {
        if let Some(transactions) = &mut self.transactions {
            transactions.committed(at);
        }
    }

    fn due(&self) -> Option<Instant> {
        self.buffer.as_ref().and_then(UpsertBuffer::due)
    }

    async fn on_due(&mut self) -> Result<()> {
        match (&mut self.buffer, &mut self.producer) {
            (Some(buffer), Some(producer)) => buffer.flush(producer).await,
            _ => Ok(()),
        }
    }
}
