//! Removes old snapshots, and deletes the files that only they refer to.

use std::collections::HashSet;

use weir_types::Result;

use super::garbage;
use crate::metadata::{MAIN, RefKind, Snapshot, TableMetadata, Update};
use crate::tags::{INPUT_PREFIX, INPUT_RETENTION_MS};
use crate::{Table, now_ms};

const AGE_MS_DEFAULT: i64 = 3_600_000;
const COUNT_DEFAULT: i64 = 10;

/// Expires snapshots once they are a tenth of all, because that costs a commit and a search of the others.
pub(super) fn expire(table: &Table) -> Result<()> {
    let metadata = &table.metadata;
    if !metadata.property("gc.enabled", true)
        || 10 * expired(metadata, now_ms()).1.len() < metadata.snapshots.len().max(1)
    {
        return Ok(());
    }
    let before = table.handle.change(|table| {
        let (refs, snapshot_ids) = expired(&table.metadata, now_ms());
        let removals = refs.into_iter().map(|ref_name| Update::RemoveSnapshotRef { ref_name });
        Ok(Vec::from_iter(
            removals.chain((!snapshot_ids.is_empty()).then_some(Update::RemoveSnapshots { snapshot_ids })),
        )
        .into())
    })?;
    let after = table.handle.load()?;
    if after.uuid() != before.uuid() {
        return Ok(());
    }
    let retained: HashSet<i64> = after.metadata.snapshots.iter().map(|snapshot| snapshot.snapshot_id).collect();
    let removed = before.metadata.snapshots.iter().filter(|snapshot| !retained.contains(&snapshot.snapshot_id));
    garbage::delete_unreferenced(&after, garbage::files_of(&before, removed)?)
}

/// Returns the references and the snapshots that the table's retention policy gives up.
fn expired(table: &TableMetadata, now_ms: i64) -> (Vec<String>, Vec<i64>) {
    let age_ms = |snapshot: &Snapshot| now_ms.saturating_sub(snapshot.timestamp_ms);
    let default_age_ms = table.property("history.expire.max-snapshot-age-ms", AGE_MS_DEFAULT);
    let (refs, old_refs): (Vec<_>, Vec<_>) = table.refs.iter().partition(|(name, named)| {
        let limit_ms =
            named.max_ref_age_ms.unwrap_or_else(|| table.property("history.expire.max-ref-age-ms", i64::MAX));
        *name == MAIN || table.snapshot(named.snapshot_id).is_some_and(|snapshot| age_ms(snapshot) <= limit_ms)
    });
    // A streaming reader also needs the snapshots after its position, even those that a rollback has left in no branch.
    let inputs =
        refs.iter().filter(|(name, _)| name.starts_with(INPUT_PREFIX)).filter_map(|(name, _)| table.head(name));
    let first_unread = inputs.map(|snapshot| snapshot.sequence_number).min().unwrap_or(i64::MAX);
    let is_unread =
        |snapshot: &Snapshot| snapshot.sequence_number >= first_unread && age_ms(snapshot) <= INPUT_RETENTION_MS;
    let mut retained: HashSet<i64> = refs.iter().map(|(_, named)| named.snapshot_id).collect();
    let mut in_branches = HashSet::new();
    for (name, branch) in refs.iter().filter(|(_, named)| named.kind == RefKind::Branch) {
        let count = branch
            .min_snapshots_to_keep
            .unwrap_or_else(|| table.property("history.expire.min-snapshots-to-keep", COUNT_DEFAULT));
        for (index, snapshot) in (0..).zip(table.history(name)) {
            in_branches.insert(snapshot.snapshot_id);
            if index < count || age_ms(snapshot) <= branch.max_snapshot_age_ms.unwrap_or(default_age_ms) {
                retained.insert(snapshot.snapshot_id);
            }
        }
    }
    let is_expired = |snapshot: &&Snapshot| {
        !retained.contains(&snapshot.snapshot_id)
            && !is_unread(snapshot)
            && (in_branches.contains(&snapshot.snapshot_id) || age_ms(snapshot) > default_age_ms)
    };
    let snapshots = table.snapshots.iter().filter(is_expired).map(|snapshot| snapshot.snapshot_id);
    (old_refs.into_iter().map(|(name, _)| name.clone()).collect(), snapshots.collect())
}
