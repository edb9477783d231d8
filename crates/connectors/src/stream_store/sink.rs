//! The stream store sink, which appends rows as an idempotent producer.
//!
//! The producer is named after the job, sink and subtask, and its epoch is the attempt that started the subtask. Before
//! it accepts rows, it fences the older attempts of all subtasks of the sink, so that a zombie attempt cannot append,
//! even one with a higher parallelism. If subtasks of older attempts are meant to keep running, it fences only its own
//! predecessor.
//!
//! All rows are flushed and durable before a barrier is acknowledged.
//!
//! - At least once: readers see rows immediately, and a restarted job appends the rows after its last checkpoint again.
//! - Exactly once: rows are appended in transactions, which are prepared at barriers and committed when snapshots
//!   complete.
//!
//! Snapshots store the ends of the written records, so that the job fails if the stream has lost some of them.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt32Array};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::TimestampMillisecondType;
use arrow_schema::{DataType, SchemaRef, TimeUnit};
use async_trait::async_trait;
use tokio::time::{Instant, timeout};
use tracing::info;
use weir_connector_kinds::stream_store::producers::{producer, producer_family};
use weir_connector_kinds::stream_store::{check_compaction, retention_warning};
use weir_connector_kinds::stream_store::{is_exactly_once, partitions, stream};
use weir_dataflow::dead_letters::{DeadLetter, Rejections};
use weir_dataflow::element::Batch;
use weir_dataflow::output_position::OutputPosition;
use weir_dataflow::sink::{Prepared, Sink, SinkContext};
use weir_dataflow::warnings::SourceWarnings;
use weir_store_client::arrow_block::{encode_batch, encode_schema};
use weir_store_client::{Producer, ProducerOptions, StoreClient, partition_of, patiently};
use weir_types::debloat::DebloatTarget;
use weir_types::graph::ConnectorSpec;
use weir_types::ids::{BarrierId, Epoch, PartitionId, ProducerId};
use weir_types::output::END_OF_INPUT;
use weir_types::snapshot::Barrier;
use weir_types::store::{RecordFormat, StoreAddress, StreamInfo, StreamOptions};
use weir_types::stream::StreamName;
use weir_types::{Code, Error, Result};

use super::transactions::Transactions;
use super::written_ends::WrittenEnds;
use super::{arrow_schema, check_format, places, stored};
use crate::changes::{ChangeEncoding, Upserts};
use crate::format::layout::Layout;
use crate::format::{self, Encode, Records, json_lines};
use crate::unfit_rows::UnfitRows;
use crate::writer::{Output, Writer};

/// How often a sink without new rows checks that the stream still has its records.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Such a check delays the next barrier, so it does not wait long for the store.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// Writes rows to a stream.
pub(super) struct StreamSink {
    table: String,
    written: ChangeEncoding,
    /// The indexes of the columns in the record value.
    values: Vec<usize>,
    /// The indexes of the key columns. Empty if records have no key.
    keys: Vec<usize>,
    /// The metadata column with the record's event time.
    time: Option<usize>,
    /// The encoder of record values, or `None` for an Arrow stream.
    encoder: Option<Box<dyn Encode>>,
    unfit_rows: UnfitRows,
    writer: Writer<Piece>,
}

/// One batch, after the encoding that the compute thread performs.
struct Piece {
    rows: Rows,
    keys: Option<Vec<Option<Vec<u8>>>>,
    times: Option<ArrayRef>,
    /// Marks the rows that are written as tombstones (empty values).
    deletes: Option<BooleanBuffer>,
}

enum Rows {
    Records(Records),
    Arrow(RecordBatch),
}

impl StreamSink {
    pub(super) fn new(context: &SinkContext) -> Result<Self> {
        let spec = &context.spec;
        let format = stored(&spec.connector);
        let stream = stream(&spec.connector)?;
        let written = ChangeEncoding::of(&spec.connector);
        let mut time = None;
        let mut key_column = None;
        for (index, key) in &spec.metadata {
            match key.as_str() {
                "timestamp" => time = Some(*index),
                "key" => key_column = Some(*index),
                other => {
                    return Err(Error::invalid(format!(
                        "metadata column '{other}' of '{}' cannot be written",
                        spec.table
                    ))
                    .with_hint("Declare it VIRTUAL, or remove it from the sink table."));
                }
            }
        }
        let layout = Layout::new(&context.schema, &spec.metadata);
        let keys = match (spec.connector.text("key.fields"), key_column) {
            (Some(_), Some(_)) => {
                return Err(Error::invalid("option 'key.fields' and metadata column 'key' are mutually exclusive"));
            }
            (Some(names), None) => {
                names.split(';').map(|name| key_field(&context.schema, name)).collect::<Result<_>>()?
            }
            // Key by the primary key, so that the changes of a row stay in order.
            (None, None) if written != ChangeEncoding::Rows => spec.primary_key.clone(),
            (None, column) => column.into_iter().collect(),
        };
        let output = Appender {
            address: context.store_address.clone(),
            stream,
            format,
            schema: Arc::clone(&layout.physical),
            partitions: partitions(&spec.connector)?,
            producer: ProducerId::new(producer(&context.job, &context.uid, context.subtask))?,
            family: context
                .replaces_all
                .then(|| ProducerId::new(producer_family(&context.job, &context.uid)))
                .transpose()?,
            epoch: Epoch(u64::from(context.attempt)),
            exactly_once: is_exactly_once(&spec.connector),
            debloat: context.debloat,
            open: None,
            turn: context.subtask,
            rejections: context.rejections.clone(),
            table: spec.connector.clone(),
            warnings: context.warnings.clone(),
            position: context.position.clone(),
        };
        let encoder = (format == RecordFormat::Bytes)
            .then(|| format::encoder(&spec.connector, &layout.physical, &context.io))
            .transpose()?;
        encoder.iter().for_each(|encoder| encoder.report_to(&context.warnings));
        let upsert_key = (written == ChangeEncoding::Upserts).then(|| keys.clone());
        Ok(Self {
            table: spec.table.clone(),
            written,
            values: (0..context.schema.fields().len()).filter(|index| !spec.metadata.contains_key(index)).collect(),
            keys,
            time,
            encoder,
            unfit_rows: UnfitRows { rejections: context.rejections.clone(), upsert_key },
            writer: Writer::new(&context.io, context.debloat, output),
        })
    }

    /// Encodes a batch, and returns it with its size in bytes.
    fn piece(&mut self, batch: &Batch) -> Result<(Piece, usize)> {
        let keys = match self.keys.as_slice() {
            [] => None,
            keys => Some(json_lines::keys(&batch.rows.project(keys).map_err(failed)?)?),
        };
        let (batch, keys, deletes) = match keys {
            Some(keys) if self.written == ChangeEncoding::Upserts => {
                let Upserts { batch, keys, deletes } = Upserts::new(batch, keys)?;
                (batch, Some(keys), deletes)
            }
            keys => (batch.clone(), keys, None),
        };
        let batch = &batch;
        let values = batch.rows.project(&self.values).map_err(failed)?;
        let values = self.written.rows(&self.table, batch, values)?;
        let (rows, mut bytes) = match &mut self.encoder {
            Some(encoder) => {
                let records = format::encode_values(encoder.as_mut(), &values, deletes.as_ref())?;
                let bytes = records.bytes.len();
                (Rows::Records(records), bytes)
            }
            None => {
                let bytes = Batch::inserts(values.clone()).bytes();
                (Rows::Arrow(values), bytes)
            }
        };
        bytes += keys.iter().flatten().flatten().map(Vec::len).sum::<usize>();
        let time = |index: usize| {
            let milliseconds = DataType::Timestamp(TimeUnit::Millisecond, None);
            arrow::compute::cast(batch.rows.column(index), &milliseconds).map_err(failed)
        };
        let times = self.time.map(time).transpose()?;
        Ok((Piece { rows, keys, times, deletes }, bytes))
    }
}

fn key_field(schema: &SchemaRef, name: &str) -> Result<usize> {
    schema.index_of(name.trim()).map_err(|_| {
        Error::invalid(format!("option 'key.fields' names column '{}', which the table does not have", name.trim()))
    })
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::internal("rows cannot be encoded").with_detail(error.to_string())
}

#[async_trait(?Send)]
impl Sink for StreamSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        let encoded = self.unfit_rows.clone().encode(batch, |rows| self.piece(rows))?;
        encoded.map_or(Ok(()), |(piece, bytes)| self.writer.write(piece, bytes))
    }

    async fn ready(&mut self) -> Result<()> {
        if let Some(encoder) = &mut self.encoder {
            encoder.ready().await?;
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

/// The part of the sink that runs on the I/O runtime. It creates the stream if necessary, and appends records.
struct Appender {
    address: StoreAddress,
    stream: StreamName,
    format: RecordFormat,
    schema: SchemaRef,
    partitions: u32,
    producer: ProducerId,
    /// The name prefix of all of the sink's producers, if this attempt replaces all of them.
    family: Option<ProducerId>,
    epoch: Epoch,
    exactly_once: bool,
    debloat: DebloatTarget,
    open: Option<Opened>,
    /// The round-robin counter that selects the partition for Arrow rows without a key.
    turn: u32,
    rejections: Option<Rejections>,
    table: ConnectorSpec,
    warnings: SourceWarnings,
    position: OutputPosition,
}

/// The state of an `Appender` whose producer is open.
struct Opened {
    client: StoreClient,
    producer: Producer,
    written: WrittenEnds,
    /// When `written` was last compared with the stream.
    checked_at: Instant,
    /// The transaction state, if delivery is exactly-once.
    transactions: Option<Transactions>,
}

impl Appender {
    async fn open(&self) -> Result<Opened> {
        let client = StoreClient::of(&self.address)?;
        let (producer, written) = patiently(&self.stream, || self.try_open(&client)).await?;
        producer.debloat(self.debloat);
        let new = || Transactions::new(client.clone(), self.stream.clone(), self.producer.clone(), self.epoch);
        let transactions = self.exactly_once.then(new);
        Ok(Opened { client, producer, written, checked_at: Instant::now(), transactions })
    }

    async fn try_open(&self, client: &StoreClient) -> Result<(Producer, WrittenEnds)> {
        let info = match client.describe_stream(&self.stream).await {
            Err(error) if error.code == Code::NotFound => self.create(client).await?,
            found => found?,
        };
        let written = WrittenEnds::restore(self.position.restored(), &info)?;
        if WrittenEnds::is_replaced(self.position.restored(), &info) {
            let message = format!("stream {} was deleted or lost, and lacks the job's earlier output", self.stream);
            self.warnings.raise(&format!("{} replaced", self.stream), Error::not_found(message));
        }
        check_format(&info, self.format)?;
        check_compaction(&self.table, &info)?;
        if let Some(warning) = retention_warning(&self.table, &info) {
            self.warnings.raise(&format!("{} retention", self.stream), warning);
        }
        if self.format == RecordFormat::Arrow {
            let theirs = arrow_schema(&info)?;
            let places = places(&self.stream, &theirs, &self.schema)?;
            if places.iter().copied().ne(0..theirs.fields().len()) {
                return Err(Error::invalid(format!("the columns of stream {} do not match the table", self.stream))
                    .with_hint("A sink table must declare all columns of an Arrow stream, in the same order."));
            }
        }
        let options = ProducerOptions {
            id: Some(self.producer.clone()),
            epoch: self.epoch,
            family: self.family.clone(),
            ..ProducerOptions::default()
        };
        Ok((Producer::open(client, &self.stream, options).await?, written))
    }

    async fn create(&self, client: &StoreClient) -> Result<StreamInfo> {
        let mut options = StreamOptions::new(self.partitions);
        if self.format == RecordFormat::Arrow {
            options.format = RecordFormat::Arrow;
            options.arrow_schema = Some(encode_schema(&self.schema)?);
        }
        info!(stream = %self.stream, partitions = self.partitions, "creating the sink's stream");
        match client.create_stream(&self.stream, &options, true).await {
            // Another subtask or client created the stream first.
            Err(error) if error.code == Code::AlreadyExists => client.describe_stream(&self.stream).await,
            created => created,
        }
    }

    async fn append(&mut self, producer: &mut Producer, piece: Piece) -> Result<()> {
        let Piece { rows, keys, times, deletes } = piece;
        let times = times.as_ref().map(|times| times.as_primitive::<TimestampMillisecondType>());
        let mut letters = self.rejections.is_some().then(Vec::new);
        let count = match rows {
            Rows::Records(records) => {
                for (row, value) in records.iter().enumerate() {
                    let key = keys.as_ref().and_then(|keys| keys[row].as_deref());
                    let time = times.filter(|times| times.is_valid(row)).map(|times| times.value(row));
                    let is_deleted = deletes.as_ref().is_some_and(|deletes| deletes.value(row));
                    let value = if is_deleted { &[] } else { value };
                    match (producer.send(key, value, time).await, &mut letters) {
                        (Err(error), Some(letters)) if error.code == Code::InvalidArgument => {
                            letters.push(DeadLetter::of_rejected_record(error, value, is_deleted).with_key(key));
                        }
                        (sent, _) => sent?,
                    }
                }
                records.iter().len()
            }
            Rows::Arrow(rows) => {
                let time = |rows: &[u32]| {
                    let times = times?;
                    rows.iter()
                        .map(|row| *row as usize)
                        .filter(|row| times.is_valid(*row))
                        .map(|row| times.value(row))
                        .max()
                };
                let mut shares = vec![Vec::new(); producer.partitions().get() as usize];
                for row in 0..rows.num_rows() {
                    let key = keys.as_ref().and_then(|keys| keys[row].as_deref());
                    let partition = key.map_or(self.turn % producer.partitions().get(), |key| {
                        partition_of(key, producer.partitions()).0
                    });
                    shares[partition as usize].push(row as u32);
                }
                self.turn = self.turn.wrapping_add(1);
                for (partition, share) in shares.into_iter().enumerate().filter(|(_, share)| !share.is_empty()) {
                    let max_time = time(&share);
                    let taken = arrow::compute::take_record_batch(&rows, &UInt32Array::from(share)).map_err(failed)?;
                    send_rows(producer, PartitionId(partition as u32), &taken, max_time, letters.as_mut()).await?;
                }
                rows.num_rows()
            }
        };
        let reported = self.rejections.as_ref().zip(letters);
        reported.map_or(Ok(()), |(rejections, letters)| rejections.record(count - letters.len(), letters))
    }
}

/// Sends rows as one block, or as several if they are too large for one. A row that fits no block is an error, unless
/// `letters` can take it.
async fn send_rows(
    producer: &mut Producer,
    partition: PartitionId,
    rows: &RecordBatch,
    max_time: Option<i64>,
    mut letters: Option<&mut Vec<DeadLetter>>,
) -> Result<()> {
    let mut waiting = vec![rows.clone()];
    while let Some(rows) = waiting.pop() {
        match encode_batch(&rows, max_time) {
            Ok(block) => producer.send_block(partition, block).await?,
            Err(error) if error.code == Code::InvalidArgument && rows.num_rows() > 1 => {
                let half = rows.num_rows() / 2;
                waiting.push(rows.slice(half, rows.num_rows() - half));
                waiting.push(rows.slice(0, half));
            }
            Err(error) => match letters.as_mut().filter(|_| error.code == Code::InvalidArgument) {
                Some(letters) => letters.push(DeadLetter::of_rejected_row(error, &Batch::inserts(rows), 0)),
                None => return Err(error),
            },
        }
    }
    Ok(())
}

#[async_trait]
impl Output for Appender {
    type Piece = Piece;

    async fn start(&mut self) -> Result<()> {
        self.open = Some(self.open().await?);
        Ok(())
    }

    async fn write(&mut self, piece: Piece) -> Result<()> {
        let Some(mut opened) = self.open.take() else {
            return Err(Error::internal("rows arrived before the producer was open"));
        };
        if let Some(transactions) = &mut opened.transactions {
            transactions.enter(&mut opened.producer).await?;
        }
        let result = self.append(&mut opened.producer, piece).await;
        self.open = Some(opened);
        result
    }

    async fn prepare(&mut self, at: BarrierId) -> Result<Option<String>> {
        let Some(Opened { client, producer, written, checked_at, transactions }) = &mut self.open else {
            return Ok(None);
        };
        let flushed = producer.flush().await?;
        if !written.includes(&flushed) {
            written.advance(&flushed, &patiently(&self.stream, || client.describe_stream(&self.stream)).await?)?;
            *checked_at = Instant::now();
        }
        self.position.set(written.encode());
        match transactions {
            Some(transactions) => transactions.prepare(producer, at).await,
            None => Ok(None),
        }
    }

    fn due(&self) -> Option<Instant> {
        self.open.as_ref().filter(|opened| !opened.written.is_empty()).map(|opened| opened.checked_at + CHECK_INTERVAL)
    }

    async fn on_due(&mut self) -> Result<()> {
        let Some(opened) = &mut self.open else { return Ok(()) };
        let described = timeout(CHECK_TIMEOUT, opened.client.describe_stream(&self.stream)).await;
        opened.checked_at = Instant::now();
        match described {
            Ok(Ok(stream)) => opened.written.check(&stream),
            // The next write reports a store that is unavailable, or a stream that was deleted.
            _ => Ok(()),
        }
    }
}
