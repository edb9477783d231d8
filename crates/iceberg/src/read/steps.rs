//! Lists the files of one step of a split. The list depends only on snapshots, because a cursor counts its rows.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use roaring::RoaringBitmap;
use weir_connector_kinds::iceberg::ChangelogMode;
use weir_types::{Code, Error, Result};

use super::cursor::Version;
use super::splits::PARTS;
use crate::Table;
use crate::data::ValueRange;
use crate::deletes::{DeleteIndex, deleted_rows};
use crate::manifest::{Entry, Manifest, Status};
use crate::metadata::Snapshot;

/// The rows that a step takes from one file.
pub(super) struct Piece {
    pub(super) file: Arc<Entry>,
    pub(super) rows: PieceRows,
    pub(super) is_retraction: bool,
}

pub(super) enum PieceRows {
    /// Those that these delete files leave.
    Except(Vec<Arc<Entry>>),
    Listed(RoaringBitmap),
}

/// The files of a step, each with the number of rows that precede it.
#[derive(Default)]
pub(super) struct Step {
    pub(super) pieces: Vec<(u64, Piece)>,
    pub(super) row_count: u64,
}

impl Step {
    fn push(&mut self, file: &Arc<Entry>, rows: PieceRows, is_retraction: bool) {
        self.pieces.push((self.row_count, Piece { file: Arc::clone(file), rows, is_retraction }));
        self.row_count = self.row_count.saturating_add(file.rows);
    }
}

/// Returns the rows of a snapshot, or of one of its parts.
pub(super) fn of_rows(table: &Table, snapshot: &Snapshot, part: Option<usize>, ranges: &[ValueRange]) -> Result<Step> {
    let metadata = &table.metadata;
    let manifests = table.manifests(Some(snapshot))?;
    let is_wanted = |manifest: &Manifest| !ranges.iter().any(|range| range.excludes_manifest(metadata, manifest));
    let (delete_manifests, mut data_manifests): (Vec<_>, Vec<_>) = manifests.iter().partition(|it| it.has_deletes);
    data_manifests.sort_by_key(|manifest| (manifest.sequence_number, &manifest.path));
    let deletes = table.files_in(&delete_manifests)?.deletes;
    let index = DeleteIndex::new(metadata, &deletes);
    // This fetches the manifests concurrently.
    table.files_in(&Vec::from_iter(data_manifests.iter().copied().filter(|manifest| is_wanted(manifest))))?;
    let mut step = Step::default();
    let mut file_count = 0_usize;
    for manifest in data_manifests {
        // Every part counts the rows of all files, so it needs only the totals of a manifest that it skips.
        if let Some((files, rows)) = manifest.live().filter(|_| !is_wanted(manifest)) {
            file_count = file_count.wrapping_add(files as usize);
            step.row_count = step.row_count.saturating_add(rows.unsigned_abs());
            continue;
        }
        for file in table.entries(manifest)?.iter().filter(|entry| entry.is_live()) {
            match part.is_none_or(|part| file_count % PARTS == part) {
                true => step.push(file, PieceRows::Except(index.of(metadata, file)), false),
                false => step.row_count = step.row_count.saturating_add(file.rows),
            }
            file_count = file_count.wrapping_add(1);
        }
    }
    Ok(step)
}

/// Returns the changes that lead from the snapshot `read` to `next`.
pub(super) fn of_changes(table: &Table, read: Version, next: &Snapshot, mode: ChangelogMode) -> Result<Step> {
    let metadata = &table.metadata;
    let follows_parent = next.parent_snapshot_id == Some(read.id);
    let has_gap = !follows_parent
        && next.sequence_number > read.sequence_number
        && next.parent_snapshot_id.is_some_and(|parent| metadata.snapshot(parent).is_none());
    let step = match next.operation() {
        // The appends of expired snapshots cannot be told from the files of compactions.
        _ if has_gap && mode != ChangelogMode::All => return Err(expired(table)),
        "append" if follows_parent || mode == ChangelogMode::SkipOverwrites => of_append(table, next)?,
        "replace" if follows_parent => Step::default(),
        _ if mode == ChangelogMode::SkipOverwrites => Step::default(),
        _ => difference(table, metadata.snapshot(read.id).ok_or_else(|| expired(table))?, next)?,
    };
    if mode == ChangelogMode::InsertOnly && step.pieces.iter().any(|(_, piece)| piece.is_retraction) {
        let change = if next.sequence_number < read.sequence_number { "the rollback to snapshot" } else { "snapshot" };
        let message = format!("{change} {} of Iceberg table {} deletes rows", next.snapshot_id, table.handle.name);
        return Err(Error::new(Code::FailedPrecondition, message).with_hint(
            "Read the table with 'changelog-mode' = 'all', or with 'skip-overwrites' to ignore such snapshots as Flink does.",
        ));
    }
    Ok(step)
}

pub(super) fn expired(table: &Table) -> Error {
    Error::new(
        Code::OffsetTruncated,
        format!("a snapshot of Iceberg table {} has expired before it was read", table.handle.name),
    )
    .with_hint("Start without a snapshot, and raise the table's property 'history.expire.max-snapshot-age-ms'.")
}

fn of_append(table: &Table, snapshot: &Snapshot) -> Result<Step> {
    let manifests = table.manifests(Some(snapshot))?;
    let own = Vec::from_iter(manifests.iter().filter(|it| it.snapshot_id == snapshot.snapshot_id && !it.has_deletes));
    let mut files = table.files_in(&own)?.data;
    files.retain(|file| file.status == Status::Added && file.snapshot_id == snapshot.snapshot_id);
    let mut step = Step::default();
    files.iter().for_each(|file| step.push(file, PieceRows::Except(Vec::new()), false));
    Ok(step)
}

/// Returns the rows that only `old` has, as retractions, and then those that only `new` has.
fn difference(table: &Table, old: &Snapshot, new: &Snapshot) -> Result<Step> {
    let metadata = &table.metadata;
    let sides = [table.files(Some(old))?, table.files(Some(new))?];
    let indexes = sides.each_ref().map(|files| DeleteIndex::new(metadata, &files.deletes));
    let mut files = BTreeMap::<&str, [Option<&Arc<Entry>>; 2]>::new();
    for (side, all) in sides.iter().enumerate() {
        all.data.iter().for_each(|file| files.entry(&file.path).or_default()[side] = Some(file));
    }
    let mut step = Step::default();
    let mut inserted = Vec::new();
    for versions in files.into_values() {
        let Some(file) = versions[1].or(versions[0]) else { continue };
        let deletes = [0, 1].map(|side| versions[side].map(|file| indexes[side].of(metadata, file)));
        let ids = deletes
            .each_ref()
            .map(|files| files.as_ref().map(|files| HashSet::<_>::from_iter(files.iter().map(|it| it.id()))));
        if ids[0] == ids[1] {
            continue;
        }
        let rows_with = |deletes: &Option<Vec<Arc<Entry>>>| match deletes {
            Some(deletes) => deleted_rows(table, file, deletes).map(|deleted| file.all_rows() - deleted),
            None => Ok(RoaringBitmap::new()),
        };
        let before = rows_with(&deletes[0])?;
        let after = rows_with(&deletes[1])?;
        if !before.is_subset(&after) {
            step.push(file, PieceRows::Listed(&before - &after), true);
        }
        inserted.extend((!after.is_subset(&before)).then(|| (file, after - before)));
    }
    inserted.into_iter().for_each(|(file, rows)| step.push(file, PieceRows::Listed(rows), false));
    Ok(step)
}
