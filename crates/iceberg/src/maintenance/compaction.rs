//! Rewrites groups of files without their deleted rows, while other commits continue.
//!
//! A new file keeps the sequence number of the snapshot that was read, so later equality deletes apply to it. Later position
//! deletes are translated when it is committed.

use std::collections::HashSet;
use std::sync::Arc;

use roaring::RoaringBitmap;
use weir_types::Result;

use super::selection;
use crate::commit::UPSERTS_KEY;
use crate::commit::edit::Edit;
use crate::commit::snapshot::NewSnapshot;
use crate::data::{FileBuilder, FileRows, lineage_fields};
use crate::deletes::{DeleteIndex, deleted_rows};
use crate::manifest::{Content, Entry};
use crate::metadata::{Properties, Snapshot};
use crate::table::Change;
use crate::{Table, now_ms};

/// The key in the summary by which a compaction recognises its own commit.
const ID_KEY: &str = "weir.compaction";
/// The input after which a compaction commits, so that other tables get their turn.
const INPUT_BYTES_MAX: u64 = 1 << 30;

/// A rewritten group.
pub(crate) struct Rewrite {
    /// Each old file with the positions that the new one has, in that order.
    inputs: Vec<(Arc<Entry>, RoaringBitmap)>,
    output: Option<Arc<Entry>>,
}

/// Compacts a branch, and returns whether it has changed.
pub(super) fn compact(table: &Table) -> Result<bool> {
    let rewrites = rewrite(table)?;
    Ok(!rewrites.is_empty() && commit(table, &rewrites)?)
}

pub(crate) fn rewrite(table: &Table) -> Result<Vec<Rewrite>> {
    let metadata = &table.metadata;
    let mut fields = metadata.schema().fields.clone();
    let Some(head) = metadata.head(table.handle.branch()).filter(|_| fields.iter().all(|it| it.of.is_supported()))
    else {
        return Ok(Vec::new());
    };
    fields.extend(lineage_fields().into_iter().filter(|_| metadata.format_version >= 3));
    let files = table.files(Some(head))?;
    let index = DeleteIndex::new(metadata, &files.deletes);
    let mut rewrites = Vec::new();
    let mut input_bytes = 0;
    for group in selection::groups(metadata, &files, now_ms()) {
        let Entry { spec_id, partition, .. } = Entry::clone(&group[0]);
        let path = metadata.new_path("data", ".parquet");
        let entry = Entry { path, spec_id, partition, sequence_number: head.sequence_number, ..Entry::default() };
        let mut output = FileBuilder::new(table, entry, &fields)?;
        let mut inputs = Vec::new();
        for file in group {
            let kept = file.all_rows() - deleted_rows(table, &file, &index.of(metadata, &file))?;
            let mut reader = FileRows::open(table, &file, &fields, kept.clone(), &[])?;
            while let Some((rows, _)) = reader.next()? {
                output.add(&rows)?;
            }
            input_bytes += file.bytes;
            inputs.push((file, kept));
        }
        let has_rows = inputs.iter().any(|(_, kept)| !kept.is_empty());
        rewrites.push(Rewrite { inputs, output: has_rows.then(|| output.finish().map(Arc::new)).transpose()? });
        if input_bytes >= INPUT_BYTES_MAX {
            break;
        }
    }
    Ok(rewrites)
}

/// Commits the rewrites of the files of `base`, unless another writer has rewritten or removed some of them.
pub(crate) fn commit(base: &Table, rewrites: &[Rewrite]) -> Result<bool> {
    let id = uuid::Uuid::new_v4().simple().to_string();
    let branch = base.handle.branch();
    let base_id = base.metadata.head(branch).map(|head| head.snapshot_id);
    let mut is_committed = false;
    base.handle.change(|table| {
        let mut change = Change::default();
        is_committed = table.metadata.snapshots.iter().any(|snapshot| snapshot.summary.get(ID_KEY) == Some(&id));
        let history = table.metadata.history(branch);
        let later_count = history.iter().position(|snapshot| Some(snapshot.snapshot_id) == base_id);
        if let Some(count) = later_count.filter(|_| !is_committed)
            && let Some([added, removed]) = translate(table, &history[..count], rewrites, &mut change)?
        {
            let summary = Properties::from([(ID_KEY.to_owned(), id.clone())]);
            NewSnapshot { branch, operation: "replace", added, removed, summary }.write(table, &mut change)?;
            is_committed = true;
        }
        Ok(change)
    })?;
    if !is_committed {
        base.io.discard(rewrites.iter().filter_map(|rewrite| Some(&rewrite.output.as_ref()?.path)));
    }
    Ok(is_committed)
}

/// Returns the files that the rewrites add and remove after the `later` snapshots.
fn translate(
    table: &Table,
    later: &[&Snapshot],
    rewrites: &[Rewrite],
    change: &mut Change,
) -> Result<Option<[Vec<Arc<Entry>>; 2]>> {
    let current = table.files(table.metadata.head(table.handle.branch()))?;
    let live: HashSet<&str> = current.data.iter().map(|file| file.path.as_str()).collect();
    let index = DeleteIndex::new(&table.metadata, &current.deletes);
    // An upsert removes a file only with all of its rows. Another commit may have moved them.
    let are_upserts = later.iter().all(|snapshot| snapshot.summary.contains_key(UPSERTS_KEY));
    let mut edit = Edit::default();
    for Rewrite { inputs, output } in rewrites {
        let mut deleted = RoaringBitmap::new();
        let mut start = 0;
        for (file, kept) in inputs {
            let end = start + kept.len() as u32;
            if live.contains(file.path.as_str()) {
                let deletes = index.of(&table.metadata, file);
                let newly =
                    deleted_rows(table, file, deletes.iter().filter(|it| it.content == Content::PositionDeletes))?
                        & kept;
                if !newly.is_empty() {
                    deleted
                        .extend(kept.iter().zip(start..).filter(|(old, _)| newly.contains(*old)).map(|(_, new)| new));
                }
                edit.removed.push(Arc::clone(file));
            } else if are_upserts {
                deleted.insert_range(start..end);
            } else {
                return Ok(None);
            }
            start = end;
        }
        if let Some(output) = output {
            edit.added.push(Arc::clone(output));
            edit.delete_rows(output, deleted);
        }
    }
    if edit.removed.is_empty() { Ok(None) } else { edit.resolve(table, &current, change).map(Some) }
}
