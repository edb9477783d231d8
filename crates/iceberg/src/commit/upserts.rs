//! Finds the rows that staged files replace, in the snapshot to which they are added.

use std::collections::HashSet;
use std::sync::Arc;

use weir_types::Result;

use super::edit::Edit;
use crate::Table;
use crate::deletes::keys;
use crate::manifest::{Content, Entry};
use crate::staging::StagedTransaction;
use crate::table::LiveFiles;

/// Adds the files of `transactions`, in this order, to `edit`.
pub(super) fn apply(
    table: &Table,
    current: &LiveFiles,
    transactions: &[(&StagedTransaction, Vec<Arc<Entry>>)],
    edit: &mut Edit,
) -> Result<()> {
    let metadata = &table.metadata;
    let mut searched = current.data.clone();
    if let Some((staged, _)) = transactions.iter().find(|(staged, _)| staged.overwrites) {
        let replaces_all = metadata.spec(staged.spec_id)?.is_unpartitioned();
        let written = transactions.iter().flat_map(|(_, files)| files).filter(|file| file.content == Content::Data);
        let partitions: HashSet<_> = written.map(|file| (file.spec_id, &file.partition)).collect();
        edit.removed = searched
            .extract_if(.., |file| replaces_all || partitions.contains(&(file.spec_id, &file.partition)))
            .collect();
    }
    for (staged, files) in transactions {
        let key = &staged.key_ids;
        let key_has_partition =
            metadata.spec(staged.spec_id)?.fields.iter().all(|field| key.contains(&field.source_id));
        for step in files.chunk_by(|one, other| one.sequence_number == other.sequence_number) {
            for file in step.iter().filter(|_| !key.is_empty()) {
                let may_have_keys = |other: &&Arc<Entry>| {
                    let is_comparable =
                        key_has_partition && file.content == Content::Data && other.spec_id == file.spec_id;
                    (!is_comparable || other.partition == file.partition)
                        && keys::may_overlap(metadata, key, [file, other])
                };
                let candidates = Vec::from_iter(searched.iter().filter(may_have_keys));
                for (data, rows) in candidates.iter().zip(keys::matching_rows(table, key, file, &candidates)?) {
                    edit.delete_rows(data, rows);
                }
            }
            for file in step.iter().filter(|file| file.content == Content::Data) {
                let file = Arc::new(Entry { sequence_number: 0, ..Entry::clone(file) });
                searched.push(Arc::clone(&file));
                edit.added.push(file);
            }
        }
    }
    let live: HashSet<&str> = searched.iter().map(|file| file.path.as_str()).collect();
    keys::retain_indexes(table, |path| live.contains(path));
    Ok(())
}
