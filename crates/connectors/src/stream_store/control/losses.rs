//! Pins that were broken: whoever forces a truncation past the pin of a snapshot, or deletes a pinned stream by force, takes
//! from the snapshot what it goes on from.
//!
//! The store remembers broken pins until their holders drop them, so that nothing is missed while no JobManager runs; that a
//! stream is gone shows by itself. This takes one short call, and one for each stream that a snapshot goes on from.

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
use crate::{Catalogue, Loss, Reads, sources};

/// See [`Control::look_for_losses`](crate::Control::look_for_losses).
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
            // Damage of a stream is its readers' to find.
            _ => {}
        }
    }
    Ok(())
}

/// The snapshots that go on from a stream which does not exist any more.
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

/// What the snapshot that held a broken pin has lost; none, if it has lost nothing, or that is known.
async fn lost(store: &StoreClient, catalogue: &dyn Catalogue, stream: &StreamName, pin: &Pin) -> Result<Option<Loss>> {
    // Pins of users and of jobs that start are no snapshots'.
    let Ok(id) = SnapshotId::new(pin.holder.as_str()) else { return Ok(None) };
    let holder = catalogue.read(|state| {
        let entry = state.snapshots.get(&id)?;
        // What is under way may yet go on from further ahead.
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
    let reads = sources(&job.graph, &job.sources).into_iter().flat_map(|(_, reads)| reads);
    reads.filter(|reads| reads.source.group.is_some()).collect()
}

/// What a snapshot has lost, if its store could say. That one is away says nothing about the other snapshots.
fn heard<T>(lost: Result<Option<T>>) -> Option<T> {
    lost.unwrap_or_else(|error| {
        tracing::debug!(code = %error.code, %error, "could not check a snapshot for lost records");
        None
    })
}
