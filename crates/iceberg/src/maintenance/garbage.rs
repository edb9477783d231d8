//! Deletes the files that no snapshot refers to. Paths are compared in their parsed form, because writers spell them
//! differently.

use std::collections::{BTreeMap, HashSet};

use weir_types::Result;

use crate::file_io::parse;
use crate::metadata::{Snapshot, TableMetadata};
use crate::staging::{Author, MANIFEST_SUFFIX, WriterId};
use crate::{Table, now_ms};

/// The age at which a file that is not staged is taken for abandoned.
const ORPHAN_MS: i64 = 3 * 86_400_000;

/// Returns whether a file is in one of the table's directories. A file that was added from elsewhere may have other users.
pub(crate) fn owns_file(table: &TableMetadata, path: &str) -> bool {
    let roots = [table.location.clone(), table.directory("data"), table.directory("metadata")];
    parse(path).is_ok_and(|file| roots.iter().filter_map(|root| parse(root).ok()).any(|root| file.starts_with(&root)))
}

fn canonical(path: &str) -> String {
    parse(path).map_or_else(|_| path.to_owned(), |location| location.to_string())
}

/// Returns the manifest lists, the manifests and the live files of some snapshots.
pub(super) fn files_of<'s>(table: &Table, snapshots: impl Iterator<Item = &'s Snapshot>) -> Result<HashSet<String>> {
    let mut paths = HashSet::new();
    for snapshot in snapshots {
        paths.insert(snapshot.manifest_list.clone());
        for manifest in table.manifests(Some(snapshot))?.iter() {
            if paths.insert(manifest.path.clone()) {
                let entries = table.entries(manifest)?;
                let new =
                    Vec::from_iter(entries.iter().filter(|entry| entry.is_live() && !paths.contains(&entry.path)));
                paths.extend(new.into_iter().map(|entry| entry.path.clone()));
            }
        }
    }
    Ok(paths)
}

/// Deletes those of the `candidates` that belong to the table and to none of its snapshots. No commit may add one of them.
pub(super) fn delete_unreferenced(table: &Table, candidates: HashSet<String>) -> Result<()> {
    // Without garbage collection, a clone of the table or a branch of its catalog may refer to them.
    if !candidates.is_empty() && table.metadata.property("gc.enabled", true) {
        let needed = files_of(table, table.metadata.snapshots.iter())?;
        let needed: HashSet<String> = needed.iter().map(|path| canonical(path)).collect();
        table.io.discard(
            candidates.iter().filter(|path| owns_file(&table.metadata, path) && !needed.contains(&canonical(path))),
        );
    }
    Ok(())
}

/// Returns the files to delete when a table is dropped.
pub(crate) fn deletable_files(table: &Table) -> Result<Vec<String>> {
    let metadata = &table.metadata;
    let earlier = metadata.metadata_log.iter().map(|entry| entry.metadata_file.clone());
    let all =
        files_of(table, metadata.snapshots.iter())?.into_iter().chain(earlier).chain([table.metadata_location.clone()]);
    Ok(all.filter(|path| metadata.property("gc.enabled", true) && owns_file(metadata, path)).collect())
}

/// Deletes the uncommitted files of the subtasks of a sink for which `is_aborted` holds. All transactions of theirs that are
/// ever committed must have been before `table` was loaded.
///
/// # Errors
/// The error of the storage.
pub fn delete_aborted(table: &Table, writer: &WriterId, is_aborted: impl Fn(&Author) -> bool) -> Result<()> {
    let directory = table.metadata.directory("data");
    let mut names = table.io.names(&directory, &writer.file_prefix(&table.metadata))?;
    names.retain(|name| Author::of_file(&table.metadata, name).is_some_and(|author| is_aborted(&author)));
    let (manifests, files): (Vec<_>, Vec<_>) =
        names.iter().map(|name| format!("{directory}/{name}")).partition(|path| path.ends_with(MANIFEST_SUFFIX));
    // A staged manifest must not outlast its files.
    manifests.iter().try_for_each(|path| table.io.storage.delete(&table.io.locate(path)?))?;
    delete_unreferenced(table, files.into_iter().collect())
}

/// Deletes the old files that Weir has written and never committed. Those of a sink are kept while it has a staged
/// transaction or a recent file.
pub(super) fn delete_orphans(table: &Table) -> Result<()> {
    let metadata = &table.metadata;
    if !metadata.property("gc.enabled", true) {
        return Ok(());
    }
    let mut by_owner = BTreeMap::<String, (Vec<String>, bool)>::new();
    for directory in ["data", "metadata"].map(|kind| metadata.directory(kind)) {
        for file in
            table.io.files(&directory)?.into_iter().filter(|file| file.name.starts_with(&metadata.file_prefix()))
        {
            let owner = Author::of_file(metadata, &file.name)
                .map_or_else(|| file.name.clone(), |author| author.writer.to_string());
            let (paths, is_in_use) = by_owner.entry(owner).or_default();
            *is_in_use |= file.name.ends_with(MANIFEST_SUFFIX) || now_ms() - file.modified_ms < ORPHAN_MS;
            paths.push(format!("{directory}/{}", file.name));
        }
    }
    let candidates = by_owner.into_values().filter(|(_, is_in_use)| !is_in_use).flat_map(|(paths, _)| paths);
    // A transaction that was committed during the listing has lost its staged manifest.
    let current = table.handle.load()?;
    if current.uuid() == table.uuid() { delete_unreferenced(&current, candidates.collect()) } else { Ok(()) }
}
