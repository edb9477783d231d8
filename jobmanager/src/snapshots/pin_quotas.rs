//! Measures the input that snapshots pin, and enforces the quota `pinned_bytes`.
//!
//! Invariant: a snapshot's pins are released only after the log has recorded that it cannot be restored.

use weir_connector_control::Loss;
use weir_coordination::metadata::{JobRecord, SnapshotEntry, State};
use weir_raft_log::Node;
use weir_store_client::StoreClient;
use weir_types::quota::QuotaDimension::PinnedBytes;
use weir_types::snapshot::{SnapshotKind, SnapshotState};

use crate::cluster::metadata::Machine;
use crate::inputs::with_timeout;
use crate::tables::sources;

/// Returns the selected snapshots with the bytes that they pin. The checkpoints of running jobs are omitted, because they
/// are replaced anyway.
pub(crate) async fn measure(
    node: &Node<Machine>,
    store: &StoreClient,
    is_selected: impl Fn(&State, &SnapshotEntry) -> bool,
) -> Vec<(SnapshotEntry, u64)> {
    let jobs: Vec<(JobRecord, Vec<SnapshotEntry>)> = node.read(|Machine(state)| {
        let with_entries = |job: &JobRecord| {
            let mut entries = state.snapshots_of(&job.id);
            entries.retain(|entry| {
                let is_lasting = entry.kind == SnapshotKind::Savepoint || job.state.is_terminal();
                entry.state == SnapshotState::Completed && is_lasting && is_selected(state, entry)
            });
            (!entries.is_empty()).then(|| (job.clone(), entries.into_iter().cloned().collect()))
        };
        state.jobs.values().filter_map(with_entries).collect()
    });
    let mut measured = Vec::new();
    for (job, entries) in jobs {
        match with_timeout(sources::pinned_bytes(store, &job)).await {
            Ok(sizes) => measured
                .extend(entries.into_iter().filter_map(|entry| sizes.get(&entry.id).map(|bytes| (entry, *bytes)))),
            Err(error) => tracing::debug!(job = %job.id, %error, "could not measure the pinned input"),
        }
    }
    measured
}

/// Returns whether any level of a snapshot limits its pins.
pub(crate) fn is_limited(state: &State, entry: &SnapshotEntry) -> bool {
    entry.levels().iter().any(|level| state.quotas.limits(level).pinned_bytes.is_some())
}

/// Returns the snapshots that must give up their input, and releases the input of those that have.
pub(super) async fn enforce(node: &Node<Machine>, store: &StoreClient) -> Vec<Loss> {
    let mut losses = Vec::new();
    for (entry, bytes) in measure(node, store, is_limited).await {
        let exceeded = node.read(|Machine(state)| {
            let exceeded = state.exceeded_input_limit(state.snapshots.get(&entry.id)?, PinnedBytes, bytes)?;
            Some((exceeded, state.jobs.get(&entry.job)?.clone()))
        });
        let Some(((level, limit), job)) = exceeded else { continue };
        if entry.unrestorable.is_none() {
            let reason =
                format!("it pinned {bytes} bytes of streams, and the pinned_bytes limit of {level} is {limit} bytes");
            losses.push(Loss { job: entry.job, snapshot: entry.id, reason });
        } else if let Err(error) = sources::drop_pins(store, &job, &entry).await {
            tracing::warn!(snapshot = %entry.id, %error, "could not release the pins that exceed a quota");
        }
    }
    losses
}
