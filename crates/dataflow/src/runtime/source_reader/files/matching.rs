//! Pairs the files of a listing with the records of the files that they may continue.
//!
//! A pair only decides which checksum a file is compared with. Each record is paired with at most one file, so a copy of a
//! file that still exists is a new file. Names play no part, except that a file may continue the one that had its path.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::table::{FileId, FileRecord, FileTable, Status};
use crate::listing::{Candidate, FileVersion, ListedFile, Predecessor};

/// The number of older, and of newer, predecessors that a file is compared with. Many files can share a fingerprint.
const PREDECESSORS_MAX: usize = 8;

/// Returns the record with the inode or the path of each file. Records that have been missing since before `recent_ms`
/// serve only a file that has evidently returned.
pub(super) fn pair(table: &FileTable, files: &[ListedFile], recent_ms: i64) -> Vec<Option<FileId>> {
    let mut unpaired: Vec<_> = table.files().filter(|(_, file)| file.identity.is_some()).map(|(id, _)| id).collect();
    unpaired.sort_by_key(|id| Reverse(table.get(*id).number));
    let mut pairing = Pairing { table, files, records: vec![None; files.len()], unpaired };
    let inode = |file: &ListedFile| Some(file.identity?.inode);
    let known_inode = |record: &FileRecord| Some(record.identity?.inode);
    // A later upload can get both the path and the inode of a deleted file. The earliest releases stored no version.
    let is_current = |file: &ListedFile, record: &FileRecord| {
        record.missing_since_ms.is_none_or(|since_ms| since_ms >= recent_ms)
            || [file.version, FileVersion::default()].contains(&record.version.without_hashes())
    };
    let is_intact =
        |file: &ListedFile, record: &FileRecord| file.version.bytes >= record.version.bytes && is_current(file, record);
    // The path comes first, because a file can have several links. A log may have grown while its volume was not mounted.
    pairing.pair_by(
        |path, record| Some((known_inode(record)?, path)),
        |file| inode(file).map(|inode| (inode, file.path.as_str())),
        |file, record| is_intact(file, record) || file.version.bytes > record.version.bytes,
    );
    pairing.pair_by(|_, record| known_inode(record), inode, is_intact);
    // A program such as rsync or an editor has replaced the file.
    pairing.pair_by(|path, record| (!record.is_replaced).then_some(path), |file| Some(file.path.as_str()), is_intact);
    // The file has become shorter, but its writer may restore the records.
    pairing.pair_by(|_, record| known_inode(record), inode, is_current);
    pairing.pair_by(|path, record| (!record.is_replaced).then_some(path), |file| Some(file.path.as_str()), is_current);
    files.iter().zip(pairing.records).map(|(file, record)| record.or_else(|| table.find(&file.path))).collect()
}

/// The records whose files have lost their contents, or may have, by their fingerprint, time and number.
pub(super) struct Losses<'a> {
    table: &'a FileTable,
    records: BTreeMap<(u64, i64, i64), (FileId, Option<ListedFile>)>,
}

impl<'a> Losses<'a> {
    /// Collects the records that have been missing since `recent_ms` or later, and those that have one of the `heirs`.
    pub(super) fn new(table: &'a FileTable, mut heirs: BTreeMap<FileId, ListedFile>, recent_ms: i64) -> Self {
        let has_rows = |record: &FileRecord| record.offset > 0 || record.status != Status::Finished;
        let read = table.files().filter(|(_, record)| record.status != Status::Unfinished && has_rows(record));
        let records = read.filter_map(|(id, record)| {
            let heir = heirs.remove(&id);
            let is_lost = record.missing_since_ms.map_or(heir.is_some(), |since_ms| since_ms >= recent_ms);
            let identity = record.identity.filter(|_| is_lost && record.version.checksum.is_some())?;
            // A file that was growing when it was read has no time, but is among the newest.
            let modified_ms = if record.version.is_growing() { i64::MAX } else { record.version.modified_ms };
            Some(((identity.fingerprint, modified_ms, record.number), (id, heir)))
        });
        Self { table, records: records.collect() }
    }

    /// Returns the records that a file may continue, among those that were still present at `recent_ms`.
    pub(super) fn predecessors(&self, candidate: &Candidate, recent_ms: i64) -> Vec<(FileId, Predecessor)> {
        let file = &candidate.file;
        let Some(fingerprint) = file.identity.map(|identity| identity.fingerprint) else { return Vec::new() };
        let own = (fingerprint, file.version.modified_ms, i64::MAX);
        let older = self.records.range((fingerprint, i64::MIN, i64::MIN)..own).rev().take(PREDECESSORS_MAX);
        let newer = self.records.range(own..=(fingerprint, i64::MAX, i64::MAX)).take(PREDECESSORS_MAX);
        let predecessors = older.chain(newer).filter_map(|(_, (id, heir))| {
            let record = self.table.get(*id);
            // Earlier contents are new when they return to a path that has had other ones.
            let is_own = heir.as_ref().map_or(self.table.path(*id), |heir| &heir.path) == file.path;
            let is_recent = record.missing_since_ms.is_none_or(|since_ms| since_ms >= recent_ms);
            let FileRecord { number, version, .. } = *record;
            let predecessor = || Predecessor {
                number,
                path: self.table.path(*id).to_owned(),
                version,
                can_resume: record.can_resume(),
                missing_since_ms: record.missing_since_ms,
                heir: heir.clone(),
            };
            (is_recent && !is_own).then(|| (*id, predecessor()))
        });
        predecessors.collect()
    }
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
    fn pair_by<K: Ord>(
        &mut self,
        record_key: impl Fn(&'a str, &'a FileRecord) -> Option<K>,
        file_key: impl Fn(&'a ListedFile) -> Option<K>,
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
            let found = file_key(file).and_then(|key| newest.get(&(identity.fingerprint, key)).copied());
            *record = found.filter(|id| fits(file, table.get(*id)) && paired.insert(*id));
        }
        self.unpaired.retain(|id| !paired.contains(id));
    }
}
