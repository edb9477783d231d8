//! Finds snapshots that can no longer be restored because their pins were broken, either by a forced truncation past a
//! pin or by the forced deletion of a pinned stream.
//!
//! The store keeps broken pins until their holders drop them, so none are missed while no JobManager is running. A
//! deleted stream is detected by its absence. The check costs one short request, plus one for each stream that a
//! snapshot depends on.

use std::collections::BTreeSet;

use chrono::{DateTime, SecondsFormat};
use weir_coordination::metadata::{JobRecord, SnapshotEntry};
use weir_store_client::StoreClient;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::snapshot::SnapshotState;
use weir_types::store::Pin;
use weir_types::stream::StreamName;
use weir_types::{Code, Result};

use super::{extents, own};
use crate::{Catalogue, Loss, Reads, reads};

/// See [`crate::InputPinner::look_for_losses`].
pub(super) async fn look(store: &StoreClient, catalogue: &dyn Catalogue, found: &mut Vec<Loss>) -> Result<()> {
    for (stream, pin) in store.broken_pins().await? {
        found.extend(heard(lost(store, catalogue, &stream, &pin).await));
    }
    let wanted = catalogue.read(|state| {
        let restorable = state.snapshots.values().filter(|entry| entry.is_complete_and_whole());
        let jobs: BTreeSet<&JobId> = restorable.map(|entry| &entry.job).collect();
        let sources = jobs.into_iter().filter_map(|job| state.jobs.get(job)).flat_map(|job| &job.sources);
        let streams = sources.filter_map(|source| Some(source.group.as_ref()?.stream.clone()));
        streams.collect::<BTreeSet<StreamName>>()
    });
    for stream in wanted.unwrap_or_default() {
        match store.describe_stream(&stream).await {
            Err(error) if error.code == Code::NotFound => missing(store, catalogue, &stream, found).await?,
            // Other errors, such as corruption, are left for the stream's readers to report.
            _ => {}
        }
    }
    Ok(())
}

/// Adds the snapshots that depend on a deleted stream to `found`.
async fn missing(
    store: &StoreClient,
    catalogue: &dyn Catalogue,
    stream: &StreamName,
    found: &mut Vec<Loss>,
) -> Result<()> {
    let reads = |job: &&JobRecord| {
        job.sources.iter().any(|source| source.group.as_ref().is_some_and(|group| group.stream == *stream))
    };
    let holders: Option<Vec<(SnapshotEntry, JobRecord)>> = catalogue.read(|state| {
        let whole = state.snapshots.values().filter(|entry| entry.is_complete_and_whole());
        whole.filter_map(|entry| Some((entry.clone(), state.jobs.get(&entry.job).filter(reads)?.clone()))).collect()
    });
    for (entry, job) in holders.into_iter().flatten() {
        let store = own(store, &job)?;
        let reason = heard(extents::deleted(&store, &reads_of(&job), &entry.sources).await);
        found.extend(reason.map(|reason| Loss { job: entry.job, snapshot: entry.id, reason }));
    }
    Ok(())
}

/// Returns the loss of the snapshot that holds a broken pin, or `None` if it lost nothing or is already marked as
/// unrestorable.
async fn lost(store: &StoreClient, catalogue: &dyn Catalogue, stream: &StreamName, pin: &Pin) -> Result<Option<Loss>> {
    // Pins of users and of job start positions do not belong to a snapshot.
    let Ok(id) = SnapshotId::new(pin.holder.as_str()) else { return Ok(None) };
    let holder = catalogue.read(|state| {
        let entry = state.snapshots.get(&id)?;
        // A snapshot in progress may still complete at later positions.
        let counts = entry.state == SnapshotState::Completed && entry.unrestorable.is_none();
        let job = state.jobs.get(&entry.job)?;
        counts.then(|| (entry.clone(), job.clone()))
    });
    let Some((entry, job)) = holder.flatten() else { return Ok(None) };
    let lost = extents::lost(&own(store, &job)?, &reads_of(&job), &entry.sources).await?;
    let at = DateTime::from_timestamp_millis(pin.broken_at_ms.unwrap_or(0) as i64);
    let at = at.map(|at| at.to_rfc3339_opts(SecondsFormat::Millis, true)).unwrap_or_default();
    let reason = |lost| format!("a truncation of stream {stream} was forced at {at}: {lost}");
    Ok(lost.and_then(|error| error.detail).map(|lost| Loss { job: entry.job, snapshot: id, reason: reason(lost) }))
}

/// The sources of a job that read streams.
fn reads_of(job: &JobRecord) -> Vec<Reads<'_>> {
    let reads = reads(&job.graph, &job.sources).into_iter();
    reads.filter(|reads| reads.source.group.is_some()).collect()
}

/// Logs a failed check and returns `None` for it, so that one unavailable store does not prevent checking the other
/// snapshots.
fn heard<T>(lost: Result<Option<T>>) -> Option<T> {
    lost.unwrap_or_else(|error| {
        tracing::debug!(code = %error.code, %error, "could not check a snapshot for lost records");
        None
    })
}
