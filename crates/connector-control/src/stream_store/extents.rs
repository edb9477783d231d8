//! Looks up the offset ranges of streams, and detects when records that a snapshot needs are gone.
//!
//! Invariant: only the job's own store is queried ([`StoreClient::only`]), because a record's absence from another
//! store proves nothing.

use std::collections::{BTreeMap, BTreeSet};

use weir_connector_kinds::stream_store::check_history;
use weir_coordination::metadata::SourceRecord;
use weir_coordination::restore::Extent;
use weir_store_client::StoreClient;
use weir_types::error::Facts;
use weir_types::ids::OperatorUid;
use weir_types::materialized::TableChangelog;
use weir_types::snapshot::SourcePositions;
use weir_types::spelling::{agreeing, plural};
use weir_types::splits;
use weir_types::store::{PartitionInfo, StreamInfo};
use weir_types::stream::{Offset, StreamName};
use weir_types::{Code, Error, Result};

use super::with_groups;
use crate::Reads;

/// Returns the head and end offsets of the sources' streams, by source and split.
pub(super) async fn extents(
    store: &StoreClient,
    reads: &[Reads<'_>],
) -> Result<BTreeMap<OperatorUid, BTreeMap<String, Extent>>> {
    let mut extents = BTreeMap::new();
    for (source, group) in with_groups(reads) {
        let partitions = store.describe_stream(&group.stream).await?.partitions;
        let extent = |found: &PartitionInfo| {
            (splits::partition_split(found.partition), Extent { head: found.head.0, end: found.end.0 })
        };
        extents.insert(source.uid.clone(), partitions.iter().map(extent).collect());
    }
    Ok(extents)
}

/// Returns the description of each of the sources' streams, or `None` for a stream that does not exist.
async fn held(store: &StoreClient, reads: &[Reads<'_>]) -> Result<BTreeMap<StreamName, Option<StreamInfo>>> {
    let mut held = BTreeMap::new();
    for (_, group) in with_groups(reads) {
        let info = match store.describe_stream(&group.stream).await {
            Ok(info) => Some(info),
            Err(error) if error.code == Code::NotFound => None,
            Err(error) => return Err(error),
        };
        held.insert(group.stream.clone(), info);
    }
    Ok(held)
}

/// Returns an error that describes why reading cannot resume at `positions`, or `None` if it can. A stream may have
/// been truncated or deleted; if it ends before a position, it was deleted and re-created.
///
/// # Errors
/// If the store cannot be queried.
pub(super) async fn lost(
    store: &StoreClient,
    reads: &[Reads<'_>],
    positions: &[SourcePositions],
) -> Result<Option<Error>> {
    let held = held(store, reads).await?;
    let mut lost = BTreeSet::new();
    let mut highest = Offset(0);
    for (Reads { source, table }, stream) in irreplaceable(reads) {
        let splits = positions.iter().filter(|of| of.uid == source.uid).flat_map(|of| &of.splits);
        for position in splits.filter(|position| !position.finished) {
            let partition = splits::parse_partition(&position.split)?;
            let at = position.offset;
            let Some(info) = held.get(stream).and_then(Option::as_ref) else {
                lost.insert(format!("stream {stream} does not exist any more"));
                continue;
            };
            if let Err(error) = check_history(table, info, position) {
                lost.insert(error.message);
                continue;
            }
            let Some(extent) = info.partitions.iter().find(|info| info.partition == partition) else { continue };
            let head = extent.head.0;
            let end = extent.end.0;
            if at < head {
                let gone = head - at;
                lost.insert(format!(
                    "stream {stream} was truncated past the snapshot's offset: partition {partition} begins at \
                     {head}, the snapshot is at {at}: {} {} gone",
                    plural(gone, "record"),
                    agreeing(gone, "is", "are")
                ));
                highest = highest.max(extent.head);
            } else if at > end {
                lost.insert(format!(
                    "stream {stream} is not the one that was read: partition {partition} ends at {end}, the snapshot is \
                     at {at}"
                ));
            }
        }
    }
    if lost.is_empty() {
        return Ok(None);
    }
    let error = Error::new(Code::OffsetTruncated, "the snapshot's offsets are no longer in the streams");
    let lost: Vec<String> = lost.into_iter().collect();
    Ok(Some(error.with_detail(lost.join("; ")).with_facts(Facts::OffsetTruncated { head: highest })))
}

/// Describes the deleted streams among those that still have to be read from `positions`. Returns `None` if all of them
/// exist.
///
/// # Errors
/// If the store cannot be queried.
pub(super) async fn deleted(
    store: &StoreClient,
    reads: &[Reads<'_>],
    positions: &[SourcePositions],
) -> Result<Option<String>> {
    let held = held(store, reads).await?;
    let is_read = |source: &SourceRecord| {
        let mut splits = positions.iter().filter(|of| of.uid == source.uid).flat_map(|of| &of.splits);
        splits.any(|split| !split.finished)
    };
    let read = irreplaceable(reads).filter(|(reads, _)| is_read(reads.source)).map(|(_, stream)| stream);
    let gone: BTreeSet<&StreamName> = read.filter(|stream| held.get(*stream).is_some_and(Option::is_none)).collect();
    let gone: Vec<String> = gone.into_iter().map(|stream| format!("stream {stream} does not exist any more")).collect();
    if gone.is_empty() {
        return Ok(None);
    }
    Ok(Some(gone.join("; ")))
}

/// Returns the sources whose streams cannot be rebuilt, as the changelog of a materialized table can.
fn irreplaceable<'a>(reads: &'a [Reads<'a>]) -> impl Iterator<Item = (&'a Reads<'a>, &'a StreamName)> {
    let reads = reads.iter().filter(|reads| !TableChangelog::is_followed(reads.table));
    reads.filter_map(|reads| Some((reads, &reads.source.group.as_ref()?.stream)))
}
