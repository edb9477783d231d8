//! Turns added files, removed files and deleted rows into the files of a snapshot.
//!
//! Invariant: the snapshot has no data file without rows, and no delete file that applies to none of its data files.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use roaring::RoaringBitmap;
use weir_types::Result;

use crate::Table;
use crate::deletes::{DeleteIndex, deleted_rows, positions};
use crate::manifest::{Content, Entry};
use crate::table::{Change, LiveFiles};

/// The changes of a snapshot's rows.
#[derive(Default)]
pub(crate) struct Edit {
    /// The new data files.
    pub(crate) added: Vec<Arc<Entry>>,
    /// The data files of the snapshot that are removed.
    pub(crate) removed: Vec<Arc<Entry>>,
    /// The deleted rows of old and of new data files, by path.
    deleted: BTreeMap<String, (Arc<Entry>, RoaringBitmap)>,
}

impl Edit {
    pub(crate) fn delete_rows(&mut self, data: &Arc<Entry>, rows: RoaringBitmap) {
        if !rows.is_empty() {
            self.deleted.entry(data.path.clone()).or_insert_with(|| (Arc::clone(data), RoaringBitmap::new())).1 |= rows;
        }
    }

    /// Writes the delete files. Returns all files that are added to `current`, and all that are removed from it.
    pub(crate) fn resolve(
        self,
        table: &Table,
        current: &LiveFiles,
        change: &mut Change,
    ) -> Result<[Vec<Arc<Entry>>; 2]> {
        let metadata = &table.metadata;
        let index = DeleteIndex::new(metadata, &current.deletes);
        let mut gone: HashSet<String> = self.removed.iter().map(|file| file.path.clone()).collect();
        let mut superseded = Vec::new();
        let mut wanted = Vec::new();
        for (data, mut rows) in self.deleted.into_values() {
            if gone.contains(&data.path) {
                continue;
            }
            let mut earlier = index.of(metadata, &data);
            earlier.retain(|file| file.content == Content::PositionDeletes);
            let dead = deleted_rows(table, &data, &earlier)?;
            rows -= &dead;
            if rows.len() + dead.len() == data.rows {
                gone.insert(data.path.clone());
            } else if !rows.is_empty() {
                superseded.extend(absorb(table, &data, &mut rows, earlier)?);
                wanted.push((data, rows));
            }
        }
        let new_deletes = positions::write(table, &wanted)?;
        change.written.extend(new_deletes.iter().map(|file| file.path.clone()));
        let (mut removed, remaining): (Vec<_>, Vec<_>) =
            current.data.iter().cloned().partition(|it| gone.contains(&it.path));
        // The output of a compaction keeps its old sequence number, so later equality deletes apply to it.
        let rewritten = self.added.iter().filter(|file| file.sequence_number != 0 && !gone.contains(&file.path));
        let in_use: Vec<_> = remaining.iter().chain(rewritten).flat_map(|data| index.of(metadata, data)).collect();
        let mut in_use: HashSet<_> = in_use.iter().map(|file| file.id()).collect();
        superseded.iter().for_each(|file| _ = in_use.remove(&file.id()));
        removed.extend(current.deletes.iter().filter(|file| !in_use.contains(&file.id())).cloned());
        let added = self.added.into_iter().filter(|file| !gone.contains(&file.path));
        Ok([added.chain(new_deletes.into_iter().map(Arc::new)).collect(), removed])
    }
}

/// Adds earlier deletes of `data` to `rows`, and returns the files that are then unnecessary.
///
/// A deletion vector must have all deleted rows. A file of positions absorbs only those that are not much larger, so a data file
/// has a logarithmic number of them, and a position is rewritten as often.
fn absorb(
    table: &Table,
    data: &Arc<Entry>,
    rows: &mut RoaringBitmap,
    mut earlier: Vec<Arc<Entry>>,
) -> Result<Vec<Arc<Entry>>> {
    let writes_vectors = table.metadata.format_version >= 3;
    earlier.sort_by_key(|file| file.rows);
    let mut absorbed = Vec::new();
    for file in earlier {
        let is_own = positions::only_target(&file).is_some();
        if writes_vectors || (is_own && file.rows <= (2 * rows.len()).max(4096)) {
            *rows |= deleted_rows(table, data, [&file])?;
            absorbed.extend(is_own.then_some(file));
        }
    }
    Ok(absorbed)
}
