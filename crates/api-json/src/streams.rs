//! Views of streams, pins and reader groups.

use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;
use weir_types::Result;
use weir_types::group::GroupInfo;
use weir_types::store::{PartitionInfo, Pin, PinHold, StreamInfo, StreamOptions};
use weir_types::stream::{StreamCut, StreamName};

use crate::{ErrorInfo, list};

views! {
    /// A stream of the stream store.
    Stream(stream: &StreamInfo) {
        name: String = stream.name.to_string(),
        /// The members are `partitions`, `format`, `durability`, `retention` and `arrow_schema`.
        #[schema(value_type = Object)]
        options: StreamOptions = stream.options.clone(),
        created_at_ms: u64 = stream.created_at_ms,
        partitions: Vec<Partition> = list(&stream.partitions),
    }

    /// A partition of a stream.
    Partition(info: &PartitionInfo) {
        partition: u32 = info.partition.0,
        /// The offset of the first record.
        head: u64 = info.head.0,
        /// The offset after the last record.
        end: u64 = info.end.0,
        /// The offset of the first record of an undecided transaction, or else the end.
        stable_end: u64 = info.stable_end.0,
        /// The offset before which compaction may have removed records.
        compacted_before: u64 = info.compacted_before.0,
        bytes: u64 = info.bytes,
        segments: u32 = info.segments,
        max_event_time_ms: Option<i64> = info.max_event_time_ms,
        fault: Option<String> = info.fault.clone(),
    }

    /// A pin, which protects records from truncation.
    StreamPin((pin, hold): &(Pin, PinHold)) {
        holder: String = pin.holder.to_string(),
        #[schema(value_type = BTreeMap<String, u64>)]
        cut: StreamCut = pin.cut.clone(),
        held_records: u64 = hold.records,
        held_bytes: u64 = hold.bytes,
        created_at_ms: u64 = pin.created_at_ms,
        broken_at_ms: Option<u64> = pin.broken_at_ms,
    }

    /// A reader group as `weir group describe --json` shows it, with its lag.
    Group((group, stream): (&GroupInfo, Option<&StreamInfo>)) {
        #[serde(flatten)]
        #[schema(value_type = Object)]
        info: GroupInfo = group.clone(),
        /// The number of records after the committed positions. Null if the stream cannot be opened.
        lag: Option<u64> = stream.map(|stream| lags(group, stream).values().sum()),
        partition_lag: BTreeMap<String, u64> = stream.map(|stream| lags(group, stream)).unwrap_or_default(),
    }
}

/// An entry of a list of streams.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub enum StreamEntry {
    /// A stream that the store has opened.
    Open(Stream),
    /// A stream whose files are damaged or unreadable.
    Faulty {
        /// The stream's name.
        name: String,
        /// The reason why the store could not open the stream.
        fault: ErrorInfo,
    },
}

impl From<(&StreamName, &Result<StreamInfo>)> for StreamEntry {
    fn from((name, stream): (&StreamName, &Result<StreamInfo>)) -> Self {
        match stream {
            Ok(stream) => Self::Open(stream.into()),
            Err(error) => Self::Faulty { name: name.to_string(), fault: error.clone().into() },
        }
    }
}

/// Returns the number of readable records after the group's position in each partition.
fn lags(group: &GroupInfo, stream: &StreamInfo) -> BTreeMap<String, u64> {
    let lag = |info: &PartitionInfo| {
        let position = group.positions.get(info.partition).map_or(info.head, |position| position.max(info.head));
        (info.partition.0.to_string(), info.stable_end.0.saturating_sub(position.0))
    };
    stream.partitions.iter().map(lag).collect()
}
