//! `weir stream …`: manages streams, and appends and reads their records as lines of text.

pub(crate) mod append;
mod follow;
mod input;
pub(crate) mod lines;
mod read;
mod resume;
mod transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use weir_api_json::streams::{Stream, StreamEntry, StreamPin};
use weir_store_client::{Reader, ReaderOptions, StoreClient};
use weir_types::ids::PartitionId;
use weir_types::store::{Durability, PartitionInfo, Pin, PinHold, Retention, StreamInfo, StreamOptions};
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::{Error, Result};

use crate::args::{Global, StreamCommand};
use crate::connect;
use crate::output::{self, bytes, count};
use crate::time;

/// Runs a `stream` command.
pub(crate) async fn run(global: &Global, command: StreamCommand) -> Result<()> {
    if let StreamCommand::Append(args) = &command
        && let Some(producer) = &args.producer
    {
        return resume::append(global, args, producer).await;
    }
    let store = connect::store(global).await?;
    match command {
        StreamCommand::Create {
            stream,
            partitions,
            retention_bytes,
            retention_time,
            compact,
            no_fsync,
            if_not_exists,
        } => {
            let mut options = StreamOptions::new(partitions);
            options.retention = Retention {
                max_bytes: retention_bytes.map(|size| size.0),
                max_age_ms: connect::timeout_ms(retention_time),
                compact,
            };
            options.durability = if no_fsync { Durability::Os } else { Durability::Fsync };
            let info = store.create_stream(&stream.parse()?, &options, if_not_exists).await?;
            print_stream(global, &info)
        }
        StreamCommand::Alter(args) => {
            let stream = args.stream.parse()?;
            let old = store.describe_stream(&stream).await?.options.retention;
            let kept = if args.no_limits { Retention::default() } else { old };
            let retention = Retention {
                max_bytes: args.retention_bytes.map(|size| size.0).or(kept.max_bytes),
                max_age_ms: connect::timeout_ms(args.retention_time).or(kept.max_age_ms),
                compact: (old.compact || args.compact) && !args.no_compact,
            };
            print_stream(global, &store.set_retention(&stream, retention).await?)
        }
        StreamCommand::List => list(global, &store.list_streams(None).await?),
        StreamCommand::Describe { stream } => print_stream(global, &store.describe_stream(&stream.parse()?).await?),
        StreamCommand::Pins { stream } => print_pins(global, &store.holds(&stream.parse()?).await?),
        StreamCommand::Unpin { stream, holders } => unpin(global, &store, &stream.parse()?, &holders).await,
        StreamCommand::Append(args) => append::append(global, &store, &args).await,
        StreamCommand::Read(args) => tokio::select! {
            read = read::read(global, &store, args) => read,
            () = output::closed() => Ok(()),
        },
        StreamCommand::Transactions(command) => transactions::run(global, &store, command).await,
        StreamCommand::Truncate { stream, before, force } => truncate(global, &store, &stream, &before, force).await,
        StreamCommand::Delete { stream, force } => {
            let stream: StreamName = stream.parse()?;
            store.delete_stream(&stream, force).await?;
            if global.json {
                output::print_json(&json!({"deleted": stream}))
            } else {
                output::print(&format!("stream {stream} deleted\n"))
            }
        }
    }
}

fn list(global: &Global, streams: &BTreeMap<StreamName, Result<StreamInfo>>) -> Result<()> {
    if global.json {
        return output::print_view(&streams.iter().map(StreamEntry::from).collect::<Vec<_>>());
    }
    let row = |(name, found): (&StreamName, &Result<StreamInfo>)| {
        let (known, fault) = match found {
            Ok(StreamInfo { options, created_at_ms, partitions, .. }) => {
                let records: u64 = partitions.iter().map(|partition| partition.end.0 - partition.head.0).sum();
                let known = [
                    options.format.to_string(),
                    partitions.len().to_string(),
                    count(records),
                    bytes(partitions.iter().map(|partition| partition.bytes).sum()),
                    time::moment(*created_at_ms),
                ];
                (known, partition_faults(partitions))
            }
            Err(error) => (std::array::from_fn(|_| "-".to_owned()), error.to_string()),
        };
        [name.to_string()].into_iter().chain(known).chain([fault]).collect()
    };
    let header = ["stream", "format", "partitions", "records", "size", "created", "fault"];
    output::print(&output::table(&header, &[2, 3, 4], streams.iter().map(row)))
}

/// Describes the first faulty partition and counts the other faulty ones. Returns an empty string if all are healthy.
fn partition_faults(partitions: &[PartitionInfo]) -> String {
    let mut faults = partitions.iter().filter_map(|info| Some((info.partition, info.fault.as_ref()?)));
    let Some((partition, fault)) = faults.next() else { return String::new() };
    match faults.count() {
        0 => format!("partition {partition}: {fault}"),
        more => format!("partition {partition}: {fault}, and {more} more"),
    }
}

fn print_stream(global: &Global, info: &StreamInfo) -> Result<()> {
    if global.json {
        return output::print_view(&Stream::from(info));
    }
    let row = |partition: &PartitionInfo| {
        let undecided = match partition.stable_end == partition.end {
            true => "-".to_owned(),
            false => partition.stable_end.to_string(),
        };
        vec![
            partition.partition.to_string(),
            partition.head.to_string(),
            partition.end.to_string(),
            undecided,
            // Compaction leaves gaps between the offsets.
            format!(
                "{}{}",
                if partition.compacted_before > partition.head { "≤ " } else { "" },
                count(partition.end.0 - partition.head.0)
            ),
            bytes(partition.bytes),
            partition.segments.to_string(),
            partition.fault.clone().unwrap_or_default(),
        ]
    };
    let header = ["partition", "head", "end", "undecided from", "records", "size", "segments", "fault"];
    let table = output::table(&header, &[0, 1, 2, 3, 4, 5, 6], info.partitions.iter().map(row));
    let StreamOptions { format, durability, retention, .. } = &info.options;
    let mut text = format!("{}: {format} records, durability {durability}", info.name);
    if retention.compact {
        text += ", compacted";
    }
    if let Some(size) = retention.max_bytes {
        text += &format!(", at most {} per partition", bytes(size));
    }
    if let Some(age) = retention.max_age_ms {
        text += &format!(", kept for {}", weir_service::units::TimeSpan(Duration::from_millis(age)));
    }
    output::print(&format!("{text}\n\n{table}"))
}

/// Removes the pins of all `holders`. Fails without removing any if one of the holders has no pin.
async fn unpin(global: &Global, store: &StoreClient, stream: &StreamName, holders: &[String]) -> Result<()> {
    let pins = store.pins(stream).await?;
    if let Some(unknown) = holders.iter().find(|holder| !pins.iter().any(|pin| pin.holder.as_str() == **holder)) {
        return Err(Error::not_found(format!("stream {stream} is not pinned by {unknown}"))
            .with_hint(format!("`weir stream pins {stream}` lists its pins.")));
    }
    for pin in pins.iter().filter(|pin| holders.iter().any(|holder| pin.holder.as_str() == holder)) {
        store.unpin(stream, &pin.holder).await?;
    }
    if global.json {
        output::print_json(&json!({"stream": stream, "unpinned": holders}))
    } else {
        output::print(&format!("stream {stream} is no longer pinned by {}\n", holders.join(", ")))
    }
}

fn print_pins(global: &Global, pins: &[(Pin, PinHold)]) -> Result<()> {
    if global.json {
        return output::print_view(&pins.iter().map(StreamPin::from).collect::<Vec<_>>());
    }
    let rows = pins.iter().map(|(pin, held)| {
        let cut: Vec<_> = pin.cut.0.iter().map(|(partition, offset)| format!("{partition}={offset}")).collect();
        vec![
            pin.holder.to_string(),
            cut.join(" "),
            count(held.records),
            bytes(held.bytes),
            time::moment(pin.created_at_ms),
            time::moment(pin.broken_at_ms.unwrap_or_default()),
        ]
    });
    output::print(&output::table(&["holder", "cut", "records held", "size held", "since", "broken"], &[2, 3], rows))
}

async fn truncate(global: &Global, store: &StoreClient, stream: &str, before: &[String], force: bool) -> Result<()> {
    let mut cut = StreamCut::default();
    for place in before {
        let parsed = place
            .split_once('=')
            .and_then(|(partition, offset)| Some((PartitionId(partition.parse().ok()?), Offset(offset.parse().ok()?))));
        let Some((partition, offset)) = parsed else {
            return Err(Error::invalid(format!("{place:?} is not a valid partition offset"))
                .with_hint("Write PARTITION=OFFSET, for example --before 0=1000."));
        };
        cut.0.insert(partition, offset);
    }
    let report = store.truncate(&stream.parse()?, &cut, force).await?;
    if global.json {
        return output::print_json(&json!(report));
    }
    let rows = report.heads.0.iter().map(|(partition, head)| vec![partition.to_string(), head.to_string()]);
    let mut text = output::table(&["partition", "head"], &[0, 1], rows);
    for pin in &report.overrun {
        text += &format!("pin of {} can no longer be honoured\n", pin.holder);
    }
    output::print(&text)
}

/// Reads all currently committed records of a stream as lines, partition by partition.
///
/// # Errors
/// `NOT_FOUND`; `CORRUPT` if the stream is damaged.
pub(crate) async fn read_to_end(store: &StoreClient, stream: &StreamName) -> Result<Vec<String>> {
    let info = store.describe_stream(stream).await?;
    let options = ReaderOptions { give_up_after: Some(connect::PATIENCE), ..ReaderOptions::default() };
    let options = ReaderOptions { until: Some(info.readable_ends(options.isolation)), ..options };
    let mut reader = Reader::open(store, stream, info.heads(), options);
    let mut lines = Vec::new();
    while let Some(block) = reader.next().await? {
        lines.extend(block.records()?.map(|record| String::from_utf8_lossy(record.value).into_owned()));
    }
    Ok(lines)
}
