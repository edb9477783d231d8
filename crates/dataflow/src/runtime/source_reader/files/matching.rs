//! Pairs the files of a listing with the records of the files that they may continue.
//!
//! A pair only decides which checksum a file is compared with. Each record is paired with at most one file, so a copy of a
//! file that still exists is a new file.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::table::{FileId, FileRecord, FileTable, Status};
use crate::listing::{ListedFile, unrotated_paths};

/// Returns the record of each file.
pub(super) fn pair(table: &FileTable, files: &[ListedFile]) -> Vec<Option<FileId>> {
    let mut unpaired: Vec<_> = table.files().filter(|(_, file)| file.identity.is_some()).map(|(id, _)| id).collect();
    unpaired.sort_by_key(|id| Reverse(table.get(*id).number));
    let mut pairing = Pairing { table, files, records: vec![None; files.len()], unpaired };
    let inode = |file: &ListedFile| Some(file.identity?.inode);
    let known_inode = |record: &FileRecord| Some(record.identity?.inode);
    let is_intact = |file: &ListedFile, record: &FileRecord| file.version.bytes >= record.version.bytes;
    let is_comparable = |record: &FileRecord| record.status == Status::Unfinished || record.version.checksum.is_some();
    // The path comes first, because a file can have several links.
    pairing.pair_by(
        |path, record| Some((known_inode(record)?, path)),
        |file| inode(file).map(|inode| (inode, file.path.as_str())),
        is_intact,
    );
    pairing.pair_by(|_, record| known_inode(record), inode, is_intact);
    // A program such as rsync or an editor has replaced the file.
    pairing.pair_by(|path, record| (!record.is_replaced).then_some(path), |file| [file.path.as_str()], is_intact);
    // Log rotation has copied or compressed the file, and then truncated or deleted it.
    pairing.pair_by(
        |path, record| is_comparable(record).then_some(path),
        |file| unrotated_paths(&file.path),
        |_, record| record.offset > 0,
    );
    // The file has become shorter, but its writer may restore the records.
    pairing.pair_by(|_, record| known_inode(record), inode, |_, _| true);
    pairing.pair_by(|path, record| (!record.is_replaced).then_some(path), |file| [file.path.as_str()], |_, _| true);
    // A move to another file system, and compression, keep the time. Unrelated files can share a time too, so the original
    // must have disappeared just now.
    pairing.pair_by(
        |_, record| (is_comparable(record) && record.missing_since_ms.is_none()).then_some(record.version.modified_ms),
        |file| [file.version.modified_ms],
        |_, _| true,
    );
    files.iter().zip(pairing.records).map(|(file, record)| record.or_else(|| table.find(&file.path))).collect()
}

struct Pairing<'a> {
    table: &'a FileTable,
    files: &'a [ListedFile],
    /// The record of each file so far.
    records: Vec<Option<FileId>>,
    /// The other records, the newest first.
    unpaired: Vec<FileId>,
}

impl<'a> Pairing<'a> {
    /// Pairs remaining files and records that have the same fingerprint and the same key.
    fn pair_by<K: Ord, I: IntoIterator<Item = K>>(
        &mut self,
        record_key: impl Fn(&'a str, &'a FileRecord) -> Option<K>,
        file_keys: impl Fn(&'a ListedFile) -> I,
        fits: impl Fn(&ListedFile, &FileRecord) -> bool,
    ) {
        let table = self.table;
        let unpaired_files = self.files.iter().zip(&mut self.records).filter(|(_, record)| record.is_none());
        let mut unpaired_files =
            unpaired_files.filter_map(|(file, record)| Some((file.identity?, file, record))).peekable();
        if unpaired_files.peek().is_none() {
            return;
        }
        let mut newest = BTreeMap::new();
        for &id in &self.unpaired {
            if let Some((identity, key)) = table.get(id).identity.zip(record_key(table.path(id), table.get(id))) {
                newest.entry((identity.fingerprint, key)).or_insert(id);
            }
        }
        let mut paired = BTreeSet::new();
        for (identity, file, record) in unpaired_files {
            let mut found =
                file_keys(file).into_iter().filter_map(|key| newest.get(&(identity.fingerprint, key)).copied());
            *record = found.find(|id| fits(file, table.get(*id)) && paired.insert(*id));
        }
        self.unpaired.retain(|id| !paired.contains(id));
    }
}
