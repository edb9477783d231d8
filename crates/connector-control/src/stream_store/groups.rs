//! Manages a job's reader groups, group checkpoints and pins in the stream store.
//!
//! Invariant: the positions in a snapshot are authoritative. A group's positions are used only to start a job that has
//! no snapshot.

use std::collections::BTreeMap;

use weir_coordination::metadata::{JobRecord, ReaderGroup, SnapshotEntry, SourceRecord};
use weir_store_client::StoreClient;
use weir_types::deployment::SplitAssignment;
use weir_types::group::{CheckpointOwner, GroupActor, GroupLimits, GroupMode, GroupSpec, GroupStart};
use weir_types::ids::{Attempt, PartitionId, PinHolder, ReaderId, SnapshotId};
use weir_types::snapshot::{SnapshotKind, SourcePositions, SplitPosition};
use weir_types::splits;
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::time::Millis;
use weir_types::{Code, Result};

use super::{found, with_groups};
use crate::{Assignment, JobSources, Reads};

/// The store drops a group checkpoint this long after its snapshot's own deadline, so that the snapshot ends first.
const DEADLINE_SLACK_MS: u64 = 10_000;

/// Converts split positions to a stream cut.
fn cut<'a>(splits: impl Iterator<Item = &'a SplitPosition>) -> Result<StreamCut> {
    let position = |split: &SplitPosition| Ok((splits::parse_partition(&split.split)?, Offset(split.offset)));
    splits.map(position).collect::<Result<BTreeMap<_, _>>>().map(StreamCut)
}

/// Returns the cut of the unfinished splits. Retention may already have passed the positions of finished splits.
fn cut_to_read<'a>(splits: impl Iterator<Item = &'a SplitPosition>) -> Result<StreamCut> {
    cut(splits.filter(|split| !split.finished))
}

/// Returns the lowest positions in each stream, because sources that read the same stream share one pin.
fn lowest<'a>(
    sources: &'a [Reads<'a>],
    positions: impl Fn(&SourceRecord) -> Result<StreamCut>,
) -> Result<BTreeMap<&'a StreamName, StreamCut>> {
    let mut streams: BTreeMap<&StreamName, StreamCut> = BTreeMap::new();
    for (source, group) in with_groups(sources) {
        let held = streams.entry(&group.stream).or_default();
        for (partition, offset) in positions(source)?.0 {
            let lowest = held.0.entry(partition).or_insert(offset);
            *lowest = offset.min(*lowest);
        }
    }
    Ok(streams)
}

/// Creates the job's reader groups if necessary, and assigns their partitions for an attempt. An attempt that does not
/// start from one of the job's own snapshots pins its start positions, because a restart before the first snapshot
/// returns to them.
pub(super) async fn assign(store: &StoreClient, sources: &JobSources<'_>, to: &Assignment<'_>) -> Result<()> {
    let JobSources { job, reads } = sources;
    let Assignment { attempt, splits: assignments, pin_start, retained } = *to;
    if pin_start {
        let holder = PinHolder::new(job.id.as_str())?;
        for (stream, positions) in lowest(reads, |source| {
            cut_to_read(assignments.iter().filter(|of| of.uid == source.uid).map(|assignment| &assignment.position))
        })? {
            if !positions.0.is_empty() {
                store.pin_with_origin(stream, &holder, &positions, &pin_origin(job, &job.owner)).await?;
            }
        }
    }
    for (source, group) in with_groups(reads) {
        let mine: Vec<_> = assignments.iter().filter(|assignment| assignment.uid == source.uid).collect();
        let positions = cut_to_read(mine.iter().map(|assignment| &assignment.position))?;
        let spec = GroupSpec {
            name: group.name.clone(),
            stream: group.stream.clone(),
            mode: GroupMode::Managed { job: job.id.clone() },
            limits: limits(job),
            start: GroupStart::Cut(positions.clone()),
        };
        store.create_group(&spec).await?;
        // Subtasks that keep running keep their positions; only the others are rewound.
        let goes_back = |of: &&&SplitAssignment| !retained.contains(&(source.chain, of.index));
        let rewinds = cut_to_read(mine.iter().filter(goes_back).map(|assignment| &assignment.position))?;
        let mut owners: BTreeMap<ReaderId, Vec<PartitionId>> = BTreeMap::new();
        for assignment in mine {
            let reader = ReaderId::new(format!("{}-{}", source.uid, assignment.index))?;
            owners.entry(reader).or_default().push(splits::parse_partition(&assignment.position.split)?);
        }
        store.assign_partitions(&group.name, &job.id, attempt, &owners, &rewinds).await?;
    }
    Ok(())
}

fn pin_origin(job: &JobRecord, owner: &str) -> String {
    format!("job {}, owner {owner}", job.name)
}

/// Returns the limits of a job's groups, which allow for the job's retained checkpoints in addition to those of users.
fn limits(job: &JobRecord) -> GroupLimits {
    let limits = GroupLimits::default();
    let own = u32::try_from(job.checkpoints_retained()).unwrap_or(u32::MAX);
    GroupLimits { max_retained_checkpoints: limits.max_retained_checkpoints.saturating_add(own), ..limits }
}

/// Starts the group checkpoints, and pins the records that the snapshot may need. Fails if any group rejects the
/// checkpoint. `store` must be the job's own, so that a group missing from another store is not mistaken for a
/// rejection.
pub(super) async fn start(
    store: &StoreClient,
    sources: &JobSources<'_>,
    snapshot: &SnapshotId,
    deadline: Millis,
    superseded: &[SnapshotId],
) -> Result<()> {
    let JobSources { job, reads } = sources;
    let owner = CheckpointOwner::Job(job.id.clone());
    let holder = PinHolder::new(snapshot.as_str())?;
    let mut pins: BTreeMap<&StreamName, StreamCut> = BTreeMap::new();
    for (_, group) in with_groups(reads) {
        let deadline = deadline.plus(DEADLINE_SLACK_MS);
        store.start_checkpoint(&group.name, snapshot, &owner, deadline, superseded).await?;
        let positions = store.describe_group(&group.name).await?.positions;
        let held: &mut StreamCut = pins.entry(&group.stream).or_default();
        // A finished partition may have been truncated beyond its position.
        for partition in store.describe_stream(&group.stream).await?.partitions {
            let at = positions.get(partition.partition).unwrap_or(partition.head).max(partition.head);
            let lowest = held.0.entry(partition.partition).or_insert(at);
            *lowest = at.min(*lowest);
        }
    }
    for (stream, positions) in pins {
        store.pin_with_origin(stream, &holder, &positions, &pin_origin(job, &job.owner)).await?;
    }
    Ok(())
}

/// Acknowledges the group checkpoints with the snapshot's positions.
pub(super) async fn acknowledge(
    store: &StoreClient,
    sources: &JobSources<'_>,
    attempt: Attempt,
    snapshot: &SnapshotId,
    positions: &[SourcePositions],
) -> Result<()> {
    let JobSources { job, reads } = sources;
    let by = GroupActor::Job { job: job.id.clone(), attempt };
    for (source, group) in with_groups(reads) {
        let offsets = cut(positions.iter().filter(|of| of.uid == source.uid).flat_map(|of| &of.splits))?;
        store.ack_checkpoint(&group.name, snapshot, &by, &offsets).await?;
    }
    Ok(())
}

/// Commits a completed snapshot's positions to the groups, advances its pins to them, and drops the pins on the job's
/// start positions.
///
/// The pins are what protect a snapshot's records. The group checkpoint of a savepoint is released, because users can
/// keep any number of savepoints, whereas a group retains only a few checkpoints.
///
/// A failure here loses no data: group positions serve only monitoring and later jobs, and a pin that is too low merely
/// retains extra records.
pub(super) async fn keep_positions(store: &StoreClient, sources: &JobSources<'_>, entry: &SnapshotEntry) -> Result<()> {
    let JobSources { job, reads } = sources;
    let by = GroupActor::Job { job: job.id.clone(), attempt: entry.attempt };
    let holder = PinHolder::new(entry.id.as_str())?;
    let splits = |source: &SourceRecord| {
        let uid = source.uid.clone();
        entry.sources.iter().filter(move |of| of.uid == uid).flat_map(|of| &of.splits)
    };
    for (stream, to_read) in lowest(reads, |source| cut_to_read(splits(source)))? {
        if to_read.0.is_empty() {
            found(store.unpin(stream, &holder).await)?;
        } else {
            store.pin_with_origin(stream, &holder, &to_read, &pin_origin(job, &entry.owner)).await?;
        }
        found(store.unpin(stream, &PinHolder::new(job.id.as_str())?).await)?;
    }
    for (source, group) in with_groups(reads) {
        if entry.kind == SnapshotKind::Savepoint {
            release_checkpoint(store, job, group, &entry.id).await;
        }
        let positions = cut(splits(source))?;
        match store.commit_positions(&group.name, &by, &positions).await {
            // A later attempt has taken over, or the job has ended.
            Err(error) if matches!(error.code, Code::Fenced | Code::NotFound) => {}
            other => other?,
        }
    }
    Ok(())
}

/// Drops the group checkpoints and pins of a failed snapshot.
pub(super) async fn release(store: &StoreClient, sources: &JobSources<'_>, snapshot: &SnapshotId) {
    let JobSources { job, reads } = sources;
    for (_, group) in with_groups(reads) {
        match store.cancel_checkpoint(&group.name, snapshot, Some(&job.id)).await {
            Ok(_) => {}
            Err(error) if error.code == Code::NotFound => {}
            Err(error) if error.code == Code::FailedPrecondition => {
                release_checkpoint(store, job, group, snapshot).await;
            }
            Err(error) => {
                tracing::warn!(%snapshot, group = %group.name, code = %error.code, %error,
                    "could not cancel a group checkpoint; the store drops it at its deadline");
            }
        }
    }
    if let Err(error) = drop_pins(store, sources, snapshot).await {
        tracing::warn!(%snapshot, code = %error.code, %error, "could not drop the pins of a failed snapshot");
    }
}

async fn release_checkpoint(store: &StoreClient, job: &JobRecord, group: &ReaderGroup, snapshot: &SnapshotId) {
    match store.release_checkpoint(&group.name, snapshot, Some(&job.id)).await {
        Err(error) if error.code != Code::NotFound => {
            tracing::warn!(%snapshot, group = %group.name, code = %error.code, %error,
                "could not release a group checkpoint");
        }
        _ => {}
    }
}

/// Releases the group checkpoints and pins of a snapshot before its catalogue entry is deleted.
pub(super) async fn drop_pins(store: &StoreClient, sources: &JobSources<'_>, snapshot: &SnapshotId) -> Result<()> {
    let JobSources { job, reads } = sources;
    let holder = PinHolder::new(snapshot.as_str())?;
    for (_, group) in with_groups(reads) {
        release_checkpoint(store, job, group, snapshot).await;
        found(store.unpin(&group.stream, &holder).await)?;
    }
    Ok(())
}

/// Deletes the groups of a job that has ended, and drops the pins on its start positions.
pub(super) async fn delete(store: &StoreClient, sources: &JobSources<'_>) {
    let JobSources { job, reads } = sources;
    for (_, group) in with_groups(reads) {
        match store.delete_group(&group.name, Some(&job.id), true).await {
            Err(error) if error.code != Code::NotFound => {
                tracing::warn!(job = %job.id, group = %group.name, code = %error.code, %error,
                    "could not delete a reader group");
            }
            _ => {}
        }
        let unpinned = async { found(store.unpin(&group.stream, &PinHolder::new(job.id.as_str())?).await) };
        if let Err(error) = unpinned.await {
            tracing::warn!(job = %job.id, stream = %group.stream, code = %error.code, %error,
                "could not drop the pin on a job's start offsets");
        }
    }
}
