//! `weir stream read`: prints byte records as lines and Arrow rows as JSON.

use std::borrow::Cow;

use arrow::datatypes::SchemaRef;
use arrow::json::WriterBuilder;
use arrow::json::writer::LineDelimited;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde_json::value::RawValue;
use weir_store_client::arrow_block::decode_schema;
use weir_store_client::{ReadBlock, Reader, ReaderOptions, StoreClient};
use weir_types::ids::PartitionId;
use weir_types::store::PartitionInfo;
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::{Code, Error, Result};

use crate::args::{Global, ReadArgs};
use crate::connect;
use crate::output;

/// Prints the existing records and, with `--follow`, keeps printing new ones.
///
/// # Errors
/// `NOT_FOUND` if the stream or partition does not exist; `CORRUPT` if the stream is damaged.
pub(crate) async fn read(global: &Global, store: &StoreClient, args: ReadArgs) -> Result<()> {
    let stream: StreamName = args.stream.parse()?;
    let info = store.describe_stream(&stream).await?;
    let schema = info.options.arrow_schema.as_deref().map(decode_schema).transpose()?;
    let wanted = |partition: &PartitionInfo| args.partition.is_none_or(|wanted| partition.partition.0 == wanted);
    let partitions: Vec<&PartitionInfo> = info.partitions.iter().filter(|partition| wanted(partition)).collect();
    if partitions.is_empty() {
        return Err(Error::not_found(format!("stream {stream} has no such partition"))
            .with_detail(format!("it has {}, numbered from 0", info.partitions.len())));
    }
    let from = StreamCut(
        partitions.iter().map(|partition| (partition.partition, partition.head.max(Offset(args.from)))).collect(),
    );
    let ends = info.readable_ends(args.isolation);
    let end = |partition: &PartitionInfo| ends.get(partition.partition).unwrap_or(partition.end);
    // A starting point past the end is an empty read, not a wait.
    let until =
        StreamCut(partitions.iter().map(|p| (p.partition, end(p).max(p.head.max(Offset(args.from))))).collect());
    let until = (!args.follow).then_some(until);
    // With `--follow`, wait indefinitely for an unavailable store.
    let give_up_after = (!args.follow).then_some(connect::PATIENCE);
    let options = ReaderOptions { until, isolation: args.isolation, give_up_after, ..ReaderOptions::default() };
    let mut reader = Reader::open(store, &stream, from, options);
    let mut left = args.limit.unwrap_or(u64::MAX);
    while left > 0
        && let Some(block) = reader.next().await?
    {
        let take = usize::try_from(left).unwrap_or(usize::MAX);
        let text = match &schema {
            Some(schema) => rows(&block, schema, take, global.json, args.verbose)?,
            None => records(&block, take, global.json, args.verbose)?,
        };
        output::print_bytes(&text)?;
        left -= left.min(u64::from(block.record_count()));
    }
    Ok(())
}

/// The JSON form of a record, including its partition and offset.
#[derive(Serialize)]
struct Placed<'a> {
    partition: PartitionId,
    offset: u64,
    key: Option<Cow<'a, str>>,
    event_time_ms: Option<i64>,
    value: Value<'a>,
    /// The exact bytes, if they are not valid UTF-8 and `value` is therefore lossy.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

/// A record's value in JSON output. Valid JSON is embedded verbatim instead of being quoted, except that line breaks
/// are replaced to keep each record on one line.
#[derive(Serialize)]
#[serde(untagged)]
enum Value<'a> {
    Json(Cow<'a, RawValue>),
    Text(&'a str),
}

impl<'a> Value<'a> {
    fn of(text: &'a str) -> Self {
        const BREAKS: [char; 2] = ['\n', '\r'];
        let Ok(json) = serde_json::from_str::<&RawValue>(text) else { return Self::Text(text) };
        if !json.get().contains(BREAKS) {
            return Self::Json(Cow::Borrowed(json));
        }
        // JSON has raw line breaks only between tokens, where a space is equivalent.
        let line = RawValue::from_string(json.get().replace(BREAKS, " "));
        line.map_or(Self::Text(text), |line| Self::Json(Cow::Owned(line)))
    }
}

/// Formats one record per line, either verbatim or as a JSON object with its partition, offset and key.
fn records(block: &ReadBlock, take: usize, as_json: bool, verbose: bool) -> Result<Vec<u8>> {
    let mut out = Vec::new();
    for (record, offset) in block.records()?.take(take).zip(block.first.0..) {
        if as_json {
            let value = String::from_utf8_lossy(record.value);
            let placed = Placed {
                partition: block.partition,
                offset,
                key: record.key.map(String::from_utf8_lossy),
                event_time_ms: record.event_time_ms,
                value: Value::of(&value),
                value_base64: matches!(value, Cow::Owned(_)).then(|| STANDARD.encode(record.value)),
            };
            serde_json::to_writer(&mut out, &placed).map_err(|error| {
                Error::internal("a record could not be written as JSON").with_detail(error.to_string())
            })?;
            out.push(b'\n');
        } else {
            line(&mut out, block, offset, record.value, verbose);
        }
    }
    Ok(out)
}

/// Formats one Arrow row per line, as JSON.
fn rows(block: &ReadBlock, schema: &SchemaRef, take: usize, as_json: bool, verbose: bool) -> Result<Vec<u8>> {
    let batch = block.to_batch(schema, None)?;
    let batch = batch.slice(0, batch.num_rows().min(take));
    let failed = |error: arrow::error::ArrowError| {
        Error::internal("rows could not be written as JSON").with_detail(error.to_string())
    };
    // Check dates and times first, because the writer would print its error message as the value.
    batch.columns().iter().try_for_each(|column| weir_functions::calendar::check(column.as_ref())).map_err(
        |error| {
            Error::new(Code::MalformedRecord, "a row has a date or time value that is out of range")
                .with_detail(error.to_string())
        },
    )?;
    // Write nulls explicitly, or map entries with a null value would be lost.
    let mut writer = WriterBuilder::new().with_explicit_nulls(true).build::<_, LineDelimited>(Vec::new());
    writer.write(&batch).and_then(|()| writer.finish()).map_err(failed)?;
    let mut out = Vec::new();
    for (value, offset) in writer.into_inner().split(|byte| *byte == b'\n').take(batch.num_rows()).zip(block.first.0..)
    {
        if as_json {
            out.extend(format!("{{\"partition\":{},\"offset\":{offset},\"value\":", block.partition).into_bytes());
            out.extend(value);
            out.extend(b"}\n");
        } else {
            line(&mut out, block, offset, value, verbose);
        }
    }
    Ok(out)
}

/// Writes `value` verbatim as one line, prefixed with its partition and offset if `verbose` is set.
fn line(out: &mut Vec<u8>, block: &ReadBlock, offset: u64, value: &[u8], verbose: bool) {
    if verbose {
        out.extend(format!("{}\t{offset}\t", block.partition).into_bytes());
    }
    out.extend(value);
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_several_lines_is_one_line_of_json() {
        for (record, expected) in [
            ("{\r\n  \"n\": 1.50,\n  \"s\": \"a\\nb\"\n}", "{    \"n\": 1.50,   \"s\": \"a\\nb\" }"),
            ("{\"n\":  1.50}", "{\"n\":  1.50}"),
            ("{\"s\": \"a\nb\"}", "\"{\\\"s\\\": \\\"a\\nb\\\"}\""),
        ] {
            assert_eq!(serde_json::to_string(&Value::of(record)).unwrap(), expected);
        }
    }
}
