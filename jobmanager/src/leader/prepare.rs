//! Prepares the deployment of an attempt: reads its snapshot's manifest, and checks and assigns its sources.

use std::collections::BTreeSet;

use weir_connector_kinds::cdc::RESYNC_HINT;
use weir_coordination::checkpoint::SubtaskKey;
use weir_coordination::leader::{Prepared, Unprepared};
use weir_coordination::metadata::{JobRecord, RecoveryPoint};
use weir_store_client::StoreClient;
use weir_types::Result;
use weir_types::deployment::SplitAssignment;
use weir_types::ids::Attempt;
use weir_types::output::CommittedSink;
use weir_types::snapshot::{OperatorSnapshot, SourcePositions};
use weir_types::update::{SavedState, ShadowRole};

use crate::changelogs::Changelogs;
use crate::snapshots::roots::Roots;
use crate::snapshots::{in_flight, storage};
use crate::tables::{extents, sources};

/// Reads the operator snapshots from the manifest of the attempt's recovery point.
pub(super) async fn read_snapshot(
    store: &StoreClient,
    roots: &Roots,
    record: &JobRecord,
    point: RecoveryPoint,
) -> Result<Vec<OperatorSnapshot>, Unprepared> {
    // Check the store first. A job that is waiting for it retries every second, and the manifest can be large.
    own_store(store, record).await?;
    let directory = point.directory.clone();
    let is_own = point.own;
    let mut manifest = roots.within(&directory, storage::read_named(point)).await?;
    if !is_own {
        in_flight::reassign(&mut manifest, &record.graph)?;
    } else if let Some(saved) = record.saved_state(manifest.barrier) {
        manifest.operators.extend(read_saved_state(roots, saved).await?);
    }
    Ok(manifest.operators)
}

/// Reads the state with which the shadows of a rollback start. Damage fails the rollback, and not the job's checkpoint.
async fn read_saved_state(roots: &Roots, saved: &SavedState) -> Result<Vec<OperatorSnapshot>> {
    let manifest = roots.within(&saved.directory, storage::read_savepoint(saved)).await?;
    let parts = manifest.operators.into_iter().filter(|part| saved.operators.contains(&part.uid));
    Ok(parts.map(|part| OperatorSnapshot { uid: ShadowRole::Next.uid(&part.uid), ..part }).collect())
}

/// Checks that the sources still contain the restored positions, and assigns their splits to the attempt's readers.
pub(super) async fn ready_sources(
    store: &StoreClient,
    changelogs: &Changelogs,
    record: &JobRecord,
    attempt: Attempt,
    prepared: &mut Prepared,
    pins_start: bool,
    retained: &BTreeSet<SubtaskKey>,
) -> Result<(), Unprepared> {
    let store = &own_store(store, record).await?;
    let has_moved = Box::pin(changelogs.repair(store, &record.graph, prepared)).await?;
    let Prepared { splits, restore, .. } = prepared;
    if restore.is_some() {
        let position =
            |of: &SplitAssignment| SourcePositions { uid: of.uid.clone(), splits: vec![of.position.clone()] };
        let is_captured = |source: &SourcePositions| record.graph.captures_changes(&source.uid);
        let (captured, others): (Vec<_>, Vec<_>) = splits.iter().map(position).partition(is_captured);
        // The snapshot stays usable, because a resync needs its state but not this log.
        if let Some(lost) = extents::lost(store, record, &captured).await? {
            return Err(Unprepared::Failed(lost.with_hint(RESYNC_HINT)));
        }
        if let Some(lost) = extents::lost(store, record, &others).await? {
            return Err(Unprepared::CutOff(lost));
        }
    }
    extents::identify_logs(store, record, splits).await?;
    Ok(sources::assign_groups(store, record, attempt, splits, pins_start || has_moved, retained).await?)
}

/// Returns a client that is bound to the job's store. If an attempt cannot start without the store, also checks that it
/// responds.
async fn own_store(store: &StoreClient, record: &JobRecord) -> Result<StoreClient> {
    let store = store.only(record.store.as_ref())?;
    // Assigning reader groups and resolving prepared output need the store now. Other sinks and lookups wait for it
    // themselves.
    let settled_there = |sink: &CommittedSink| sink.table.kind.descriptor().in_store;
    let has_group = record.sources.iter().any(|source| source.group.is_some());
    if has_group || record.committed_sinks().iter().any(settled_there) {
        store.identity().await?;
    }
    Ok(store)
}
