//! The routes that append and read the records of a stream.
//!
//! An append writes one block to each partition that it affects. With an idempotency key, each block is the first block
//! of a producer that is named after the key and the records, so the store recognises a retry through any JobManager.

use std::collections::BTreeMap;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use axum::http::Method;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use weir_access::tokens;
use weir_inspect::export::{Format, RowWriter};
use weir_store_client::arrow_block::decode_schema;
use weir_store_client::wire::REQUEST_PRODUCER_PREFIX;
use weir_store_client::{ReadBlock, Reader, ReaderOptions, RecordBlock, RecordBlockBuilder, partition_of};
use weir_types::access::Secret;
use weir_types::ids::{Epoch, Parallelism, PartitionId, ProducerId};
use weir_types::store::{Isolation, ProducerStamp, StreamInfo};
use weir_types::stream::{Offset, StreamCut};
use weir_types::writable::StreamPosition;
use weir_types::{Error, Result};

use super::pairs;
use super::streams::{STREAM, stream_name};
use crate::http::call::ApiCall;
use crate::http::documents::{JsonObjects, member};
use crate::http::events::{Completion, Event, EventStream, Output, Record, encode, produce};
use crate::http::reply::{Json, json_line};
use crate::http::routes::{Empty, Routes};
use crate::http::rows::EVENT_ROWS_MAX;

/// The number of partitions to which one request appends concurrently.
const CONCURRENT_APPENDS: usize = 16;
/// How long a read waits for an unreachable store.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of bytes that the store may send ahead of a slow client.
const READ_AHEAD_BYTES: u64 = 1 << 20;

pub(super) fn register(routes: &mut Routes) {
    routes.add(Method::POST, &format!("{STREAM}/records"), "Append", "Append records", append_records);
    routes.add(Method::POST, &format!("{STREAM}/json"), "Append", "Append JSON objects as records", append_json);
    routes.add(Method::GET, &format!("{STREAM}/records"), "Read", "Read records", read_records);
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AppendRequest {
    records: Vec<NewRecord>,
    /// Whether all keys and values are in Base64.
    #[serde(default)]
    base64: bool,
}

/// A record to append.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewRecord {
    /// The record as a string. For a table in the format `json`, it contains a JSON object.
    value: String,
    /// Records with the same key go to the same partition.
    key: Option<String>,
    /// Overrides the partition of the key.
    partition: Option<u32>,
    event_time_ms: Option<i64>,
}

/// The positions of appended records.
#[derive(Serialize, ToSchema)]
struct AppendResult {
    records: usize,
    partitions: Vec<AppendedBlock>,
    /// The statement `WAIT FOR 'position'` returns once the materialized tables show these records.
    position: String,
}

/// The records that a request appended to one partition.
#[derive(Serialize, ToSchema)]
struct AppendedBlock {
    partition: u32,
    /// The offset of the first record.
    offset: u64,
    records: u32,
    /// Whether an earlier request with the same idempotency key had already appended them.
    duplicate: bool,
}

async fn append_records(call: ApiCall, _: Empty, body: AppendRequest) -> Result<Json<AppendResult>> {
    let store = &call.store()?;
    let stream = &stream_name(&call)?;
    let partition_count = Parallelism::new(store.describe_stream(stream).await?.options.partitions)?;
    // A retry must choose the same partition for records without a key.
    let keyless = partition_of(call.request_id().as_bytes(), partition_count);
    let records = body.records.len();
    let (content, blocks) =
        encode(move || Ok((fingerprint(&body)?, build_blocks(body, partition_count, keyless)?))).await?;
    let stamp = &producer_stamp(&call, content)?;
    let appends = futures::stream::iter(blocks).map(|(partition, block)| async move {
        let appended = store.append(stream, partition, &block, stamp.as_ref()).await?;
        Ok::<_, Error>(AppendedBlock {
            partition: partition.0,
            offset: appended.base_offset.0,
            records: block.record_count(),
            duplicate: appended.duplicate,
        })
    });
    let partitions: Vec<AppendedBlock> = appends.buffered(CONCURRENT_APPENDS).try_collect().await?;
    let end = |block: &AppendedBlock| (PartitionId(block.partition), Offset(block.offset).plus(block.records.into()));
    let position = StreamPosition { stream: stream.clone(), cut: StreamCut(partitions.iter().map(end).collect()) };
    Ok(Json(AppendResult { records, partitions, position: position.to_string() }))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct JsonParameters {
    /// The member of each object that becomes the key of its record.
    key: Option<String>,
}

async fn append_json(call: ApiCall, parameters: JsonParameters, body: JsonObjects) -> Result<Json<AppendResult>> {
    let record = move |value: String| {
        let key = parameters.key.as_ref().map(|name| member(&value, name)).transpose()?.flatten();
        Ok(NewRecord { value, key, partition: None, event_time_ms: None })
    };
    let records = encode(move || body.split()?.into_iter().map(record).collect::<Result<_>>()).await?;
    append_records(call, Empty {}, AppendRequest { records, base64: false }).await
}

/// Validates all records and groups them by partition, so that an invalid request appends nothing.
fn build_blocks(
    request: AppendRequest,
    partition_count: Parallelism,
    keyless: PartitionId,
) -> Result<Vec<(PartitionId, RecordBlock)>> {
    let mut builders: BTreeMap<PartitionId, RecordBlockBuilder> = BTreeMap::new();
    for (index, record) in request.records.into_iter().enumerate() {
        let bytes = |text: String| {
            let bytes = if request.base64 { STANDARD.decode(text) } else { Ok(text.into_bytes()) };
            bytes.map_err(|error| {
                Error::invalid(format!("record {index} is not valid Base64")).with_detail(error.to_string())
            })
        };
        let key = record.key.map(bytes).transpose()?;
        let partition = match (record.partition, &key) {
            (Some(partition), _) => existing_partition(partition, partition_count.get())?,
            (None, Some(key)) => partition_of(key, partition_count),
            (None, None) => keyless,
        };
        builders.entry(partition).or_default().push(key.as_deref(), &bytes(record.value)?, record.event_time_ms)?;
    }
    Ok(builders.into_iter().map(|(partition, mut builder)| (partition, builder.finish())).collect())
}

fn existing_partition(partition: u32, count: u32) -> Result<PartitionId> {
    if partition >= count {
        return Err(Error::not_found(format!("the stream has no partition {partition}"))
            .with_detail(format!("it has {count}, numbered from 0")));
    }
    Ok(PartitionId(partition))
}

fn fingerprint(request: &AppendRequest) -> Result<u128> {
    let canonical = serde_json::to_vec(request).map_err(|error| Error::internal(error.to_string()))?;
    Ok(xxhash_rust::xxh3::xxh3_128(&canonical))
}

/// Derives the producer from the idempotency key. The user and the content are included, so that a key that is used
/// again for other records cannot make the store discard them.
fn producer_stamp(call: &ApiCall, content: u128) -> Result<Option<ProducerStamp>> {
    let Some(key) = &call.idempotency_key else { return Ok(None) };
    let user = call.caller().owner().unwrap_or_default();
    let hash = String::from(tokens::hash(&Secret::new(format!("{user} {key} {content}"))));
    let producer = ProducerId::new(format!("{REQUEST_PRODUCER_PREFIX}{hash:.32}"))?;
    Ok(Some(ProducerStamp { producer, epoch: Epoch(0), sequence: 0, transaction: None }))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ReadParameters {
    /// Reads only this partition.
    partition: Option<u32>,
    /// The first offsets, as `PARTITION=OFFSET,PARTITION=OFFSET`. Other partitions start at their oldest record.
    from: Option<String>,
    /// Starts the partitions that `from` omits this many offsets before their end.
    tail: Option<u64>,
    /// Ends after this many records.
    limit: Option<u64>,
    /// Waits for new records instead of ending at the current end.
    #[serde(default)]
    follow: bool,
    /// Includes the records of undecided and aborted transactions.
    #[serde(default)]
    uncommitted: bool,
}

async fn read_records(call: ApiCall, parameters: ReadParameters, _: Empty) -> Result<EventStream> {
    let store = call.store()?;
    let stream = stream_name(&call)?;
    call.check_stream(&stream).await?;
    let info = store.describe_stream(&stream).await?;
    let schema = info.options.arrow_schema.as_deref().map(decode_schema).transpose()?;
    let isolation = if parameters.uncommitted { Isolation::Uncommitted } else { Isolation::Committed };
    let (from, until) = read_range(&info, isolation, &parameters)?;
    let options = ReaderOptions {
        until: (!parameters.follow).then_some(until),
        isolation,
        credit_bytes: READ_AHEAD_BYTES,
        give_up_after: Some(STORE_TIMEOUT),
    };
    let reader = Box::new(Reader::open(&store, &stream, from, options));
    produce(call, |output| relay(reader, schema, parameters, output)).await.map(EventStream)
}

/// Returns the first offsets to read, and the current ends.
fn read_range(info: &StreamInfo, isolation: Isolation, parameters: &ReadParameters) -> Result<(StreamCut, StreamCut)> {
    let count = info.options.partitions;
    let only = parameters.partition.map(|partition| existing_partition(partition, count)).transpose()?;
    let mut requested = StreamCut::default();
    for (partition, offset) in pairs(parameters.from.as_deref())? {
        let invalid = |_| Error::invalid(format!("{partition}={offset} is not a valid partition offset"));
        let partition = existing_partition(partition.parse().map_err(invalid)?, count)?;
        requested.0.insert(partition, Offset(offset.parse().map_err(invalid)?));
    }
    let ends = info.readable_ends(isolation);
    let mut from = StreamCut::default();
    let mut until = StreamCut::default();
    for partition in info.partitions.iter().filter(|info| only.is_none_or(|only| info.partition == only)) {
        let end = ends.get(partition.partition).unwrap_or(partition.end);
        let tail = Offset(end.0.saturating_sub(parameters.tail.unwrap_or(u64::MAX)));
        let start = requested.get(partition.partition).unwrap_or(partition.head.max(tail));
        from.0.insert(partition.partition, start);
        until.0.insert(partition.partition, end.max(start));
    }
    Ok((from, until))
}

async fn relay(
    mut reader: Box<Reader>,
    schema: Option<SchemaRef>,
    parameters: ReadParameters,
    output: Output,
) -> Result<()> {
    if parameters.follow {
        // Begin the response now, because the first record may never come.
        output.send(Event::Heartbeat).await?;
    }
    let mut left = parameters.limit.unwrap_or(u64::MAX);
    let mut last_position = None;
    while left > 0
        && let Some(mut block) = reader.next().await?
    {
        while left > 0 && block.record_count() > 0 {
            let count = left.min(block.record_count().into()).min(EVENT_ROWS_MAX as u64);
            let mut part = block.clone();
            part.rows.end = part.rows.start + count as u32;
            block.rows.start = part.rows.end;
            block.first = part.next_offset();
            left -= count;
            let schema = schema.clone();
            let line = encode(move || json_line(&Event::Records { records: records(&part, schema.as_ref())? }));
            output.write(line.await?).await?;
        }
        last_position = Some((block.partition, block.first));
    }
    let mut positions = reader.positions().0;
    if left == 0 {
        // The reader has advanced past the whole of the last block.
        positions.extend(last_position);
    }
    let positions = Some(positions.iter().map(|(partition, offset)| (partition.0.to_string(), offset.0)).collect());
    output.send(Event::Done(Completion { positions, truncated: left == 0, ..Completion::default() })).await
}

/// Converts a block to records. The value of an Arrow row is a JSON object.
fn records(block: &ReadBlock, schema: Option<&SchemaRef>) -> Result<Vec<Record>> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let exact = |bytes: &[u8]| str::from_utf8(bytes).is_err().then(|| STANDARD.encode(bytes));
    let record = |offset, key: Option<&[u8]>, value: &[u8], event_time_ms| Record {
        partition: block.partition.0,
        offset,
        key: key.map(text),
        event_time_ms,
        value: text(value),
        key_base64: key.and_then(exact),
        value_base64: exact(value),
    };
    let offsets = block.first.0..block.next_offset().0;
    let Some(schema) = schema else {
        let stored = offsets.zip(block.records()?);
        return Ok(stored
            .map(|(offset, stored)| record(offset, stored.key, stored.value, stored.event_time_ms))
            .collect());
    };
    let mut writer = RowWriter::new(Format::Jsonl, schema, Vec::new())?;
    writer.write(&block.to_batch(schema, None)?)?;
    let (lines, _rows) = writer.finish()?;
    Ok(offsets.zip(lines.split(|byte| *byte == b'\n')).map(|(offset, line)| record(offset, None, line, None)).collect())
}
