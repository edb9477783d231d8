//! Determines the positions at which a new job starts reading a stream.

use weir_connector_kinds::stream_store::{check_compaction, offset_context, stream};
use weir_coordination::checkpoint::short;
use weir_coordination::metadata::ReaderGroup;
use weir_store_client::StoreClient;
use weir_types::ids::GroupName;
use weir_types::snapshot::SplitPosition;
use weir_types::splits;
use weir_types::store::{Isolation, PartitionInfo};
use weir_types::stream::StreamCut;
use weir_types::{Code, Error, Result};

use super::found;
use crate::{DiscoveredSplits, Names, NewSource};

/// Returns the splits of a new job's stream, and the reader group that will track its positions.
pub(super) async fn find(store: &StoreClient, source: &NewSource<'_>) -> Result<DiscoveredSplits> {
    let NewSource { job, operator, spec, names, .. } = *source;
    let option = |key: &str| spec.connector.text(key);
    let stream = stream(&spec.connector)?;
    let info = store.describe_stream(&stream).await.map_err(|error| match error.code {
        Code::NotFound => error.with_hint(format!("Create it with `weir stream create {stream}`.")),
        _ => error,
    })?;
    check_compaction(&spec.connector, &info)?;
    let wanted = option("group").map(GroupName::new).transpose()?;
    let mode = option("scan.startup.mode").unwrap_or("earliest");
    let isolation = option("scan.isolation").map_or(Ok(Isolation::default()), str::parse)?;
    let ends = info.readable_ends(isolation);
    let end = |info: &PartitionInfo| ends.get(info.partition).unwrap_or(info.end);
    let existing = match &wanted {
        None => None,
        Some(name) => match store.describe_group(name).await {
            Ok(group) => match group.mode.job().filter(|job| mode != "group" && names.are_free_of(job)) {
                None => Some(group),
                Some(job) => {
                    if let Names::TakeOver(_) = names {
                        found(store.delete_group(name, Some(job), true).await)?;
                    }
                    None
                }
            },
            Err(error) if error.code == Code::NotFound => None,
            Err(error) => return Err(error),
        },
    };
    let own = GroupName::new(format!("job-{}-{}", short(job), operator.id))?;
    let (name, start) = match (mode, wanted, existing) {
        // The job starts at the named group's positions, but then uses its own group.
        ("group", Some(_), Some(group)) => (own, group.positions),
        ("group", wanted, _) => {
            let group = wanted.map(|name| name.to_string()).unwrap_or_default();
            return Err(Error::not_found(format!("reader group {group:?} of table {} does not exist", spec.table))
                .with_hint("'scan.startup.mode' = 'group' starts at the positions of the group that 'group' names."));
        }
        (_, Some(name), Some(group)) => {
            let error = Error::new(Code::GroupInUse, format!("reader group {name} already exists"));
            return Err(error
                .with_detail(format!("it belongs to: {}", group.mode))
                .with_hint("Each job needs its own group: choose another name, or remove the option 'group'."));
        }
        (mode, wanted, None) => {
            let start = info.partitions.iter().map(|p| (p.partition, if mode == "latest" { end(p) } else { p.head }));
            (wanted.unwrap_or(own), StreamCut(start.collect()))
        }
        (_, None, Some(_)) => (own, StreamCut::default()),
    };
    let bounded = option("scan.bounded.mode") == Some("latest");
    let context = offset_context(&spec.connector, &info);
    let split = |info: &PartitionInfo| {
        let from = start.get(info.partition).unwrap_or(info.head).max(info.head);
        let position = splits::stream_partition(info.partition, from, bounded.then_some(end(info).max(from)));
        SplitPosition { context: context.clone(), ..position }
    };
    let group = Some(ReaderGroup { name, stream });
    Ok(DiscoveredSplits { splits: info.partitions.iter().map(split).collect(), group, warnings: Vec::new() })
}
