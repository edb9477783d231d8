//! Distributes the records of files by another [`FileKey`] when a job starts.
//!
//! Every subtask reads all records, and keeps those that the new key assigns to it. A running job never changes its key,
//! because some of its subtasks can restart while the others continue.

use weir_state::LocalCopies;
use weir_state::manifest::read_manifest;
use weir_types::Result;
use weir_types::ids::JobId;
use weir_types::key_range::KeyRange;
use weir_types::listing::{FileKey, ListingState};
use weir_types::snapshot::OperatorSnapshot;
use xxhash_rust::xxh3::xxh3_64;

use super::table::{FileRecord, FileTable, Status};
use crate::listing::{FileLister, key_hash};

/// Returns the value that identifies a job in [`ListingState::job`].
pub(super) fn job_hash(job: &JobId) -> u64 {
    xxh3_64(job.as_str().as_bytes())
}

/// Returns the key with which `job` continues a listing split.
pub(super) fn key_for(job: &JobId, state: &ListingState, lister: &dyn FileLister) -> FileKey {
    if state.job.is_some_and(|(known, _)| known == job_hash(job)) { state.key } else { lister.key() }
}

/// Returns all parts of an operator in the snapshot at `directory`. A deployment has only those of its own key ranges,
/// which are `known`. Blocks.
pub(crate) fn all_parts(
    copies: &LocalCopies,
    directory: &str,
    known: &[OperatorSnapshot],
) -> Result<Vec<OperatorSnapshot>> {
    let mut parts = copies.read(directory, read_manifest)?.operators;
    // A restore can give the state of one operator to another with a different uid.
    let has_known_files =
        |part: &&OperatorSnapshot| !part.files.is_empty() && known.iter().any(|own| own.files == part.files);
    let uid = parts.iter().find(has_known_files).or(known.first()).map(|part| part.uid.clone());
    parts.retain(|part| Some(&part.uid) == uid.as_ref());
    Ok(parts)
}

/// Returns the records of `all` that belong to `range` under `key`.
pub(super) async fn own_records(
    all: &FileTable,
    key: FileKey,
    range: KeyRange,
    lister: &dyn FileLister,
) -> Result<FileTable> {
    let current = all.files().filter(|(_, record)| !record.is_replaced);
    let mut records: Vec<_> = current.map(|(id, record)| (all.path(id), *record)).collect();
    // Of several records with one path, that of the file which was there last must prevail.
    records.sort_by_key(|(_, record)| record.missing_since_ms.unwrap_or(i64::MAX));
    let identities = lister.identify(key, records.iter().map(|(path, _)| (*path).to_owned()).collect()).await?;
    let mut own = FileTable::default();
    for ((path, record), identity) in records.into_iter().zip(identities) {
        // Such a file may belong to another subtask once it has a record, and a listing then finds it.
        let is_empty = key != FileKey::Path && identity.is_none() && record.offset == 0;
        if range.contains(key_hash(path, identity)) && (!is_empty || record.status == Status::HasSplits) {
            own.put(path, FileRecord { identity, ..record })?;
        }
    }
    Ok(own)
}
