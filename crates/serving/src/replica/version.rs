//! The rows of a table in one snapshot: scans, lookups by key, and the changes from another version.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use weir_types::materialized::MaterializedTable;
use weir_types::{Error, Result};
use xxhash_rust::xxh3::Xxh3;

use super::codec::RowCodec;
use super::merge::{HashGroup, MergedRuns};
use super::run::{Run, RunCursor, RunKind};

const BATCH_ROWS: usize = 4096;
const BATCH_BYTES: usize = 1 << 20;
/// The number of hashes after which a batch ends even if it is empty, so that its reader can be cancelled.
const BATCH_HASHES: usize = 4 * BATCH_ROWS;

/// A name that is derived from content, and is therefore the same on every server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Digest(u128);

impl Digest {
    pub(super) fn of(parts: impl IntoIterator<Item = impl fmt::Display>) -> Self {
        let mut hasher = Xxh3::new();
        parts.into_iter().for_each(|part| hasher.update(format!("{part}\0").as_bytes()));
        Self(hasher.digest128())
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for Digest {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(text, 16).map(Self)
    }
}

/// An immutable version of a table.
#[derive(Debug)]
pub(crate) struct TableVersion {
    pub(crate) definition: MaterializedTable,
    /// The name under which a subscriber resumes from this version.
    pub(crate) position: Digest,
    pub(super) codec: Arc<RowCodec>,
    /// The runs with their names, from the oldest to the newest. Those of different subtasks have no hash in common.
    pub(super) runs: Vec<(Digest, Arc<Run>)>,
}

impl TableVersion {
    pub(super) fn new(
        namespace: &str,
        definition: MaterializedTable,
        codec: Arc<RowCodec>,
        runs: Vec<(Digest, Arc<Run>)>,
    ) -> Self {
        let table = [namespace.to_owned(), definition.name.clone(), codec.fingerprint.to_string()];
        let position = Digest::of(table.into_iter().chain(runs.iter().map(|(name, _)| name.to_string())));
        Self { definition, position, codec, runs }
    }

    /// Returns the schema of the rows.
    pub(crate) fn schema(&self) -> &SchemaRef {
        &self.codec.schema
    }

    /// Returns whether two versions have the same columns and key.
    pub(crate) fn is_comparable(&self, other: &Self) -> bool {
        self.codec.fingerprint == other.codec.fingerprint
    }

    /// Returns the approximate number of rows. A row that has changed recently can count several times.
    pub(crate) fn row_estimate(&self) -> u64 {
        self.runs.iter().filter(|(_, run)| run.kind == RunKind::Rows).map(|(_, run)| run.entry_estimate()).sum()
    }

    /// Returns the size of the local copy.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.runs.iter().map(|(_, run)| run.size_bytes()).sum()
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.runs.iter().any(|(_, run)| run.is_damaged())
    }

    /// Returns all rows.
    pub(crate) fn scan(&self) -> Result<RowReader> {
        Ok(self.reader(Source::All(MergedRuns::open(self.runs.iter().map(|(_, run)| run))?)))
    }

    /// Returns the rows that have one of the keys in `columns`, which correspond to the hashed columns of the table.
    pub(crate) fn lookup(&self, columns: &[ArrayRef]) -> Result<RowReader> {
        Ok(self.reader(Source::Keys(self.codec.encode_keys(columns)?.into(), self.cursors())))
    }

    /// Returns the changes that turn `old`, which must be [comparable](Self::is_comparable), into this version.
    pub(crate) fn changes_since(&self, old: &Self) -> Result<RowReader> {
        let only_in = |one: &Self, other: &Self| -> Vec<Arc<Run>> {
            let own = one.runs.iter().filter(|(name, _)| other.runs.iter().all(|(shared, _)| shared != name));
            own.map(|(_, run)| Arc::clone(run)).collect()
        };
        let candidates = MergedRuns::open(only_in(self, old).iter().chain(&only_in(old, self)))?;
        let old_rows = HashGroup::new(self.codec.is_counted);
        Ok(self.reader(Source::Changes { candidates, old: old.cursors(), old_rows, new: self.cursors() }))
    }

    fn cursors(&self) -> Vec<RunCursor> {
        self.runs.iter().map(|(_, run)| RunCursor::new(Arc::clone(run))).collect()
    }

    fn reader(&self, source: Source) -> RowReader {
        let group = HashGroup::new(self.codec.is_counted);
        RowReader { codec: Arc::clone(&self.codec), source, group, pending: VecDeque::new() }
    }
}

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Insert,
    UpdateBefore,
    UpdateAfter,
    Delete,
}

/// A batch of changes, or of rows that are all inserts.
#[derive(Debug)]
pub(crate) struct ChangeBatch {
    pub(crate) changes: Vec<Change>,
    /// For each row, its number among the equal rows of the table.
    pub(crate) copy_numbers: Vec<u64>,
    pub(crate) rows: RecordBatch,
}

#[derive(Debug)]
enum Source {
    All(MergedRuns),
    Keys(VecDeque<(u64, Vec<u8>)>, Vec<RunCursor>),
    Changes {
        /// The runs that only one of the versions has. The rows of all other hashes are equal.
        candidates: MergedRuns,
        old: Vec<RunCursor>,
        old_rows: HashGroup,
        new: Vec<RunCursor>,
    },
}

/// A row whose copies have not all been returned.
#[derive(Debug)]
struct PendingRow {
    change: Change,
    bytes: Bytes,
    copy_numbers: Range<u64>,
}

/// An iterator over batches of bounded size, which may be empty.
#[derive(Debug)]
pub(crate) struct RowReader {
    codec: Arc<RowCodec>,
    source: Source,
    group: HashGroup,
    pending: VecDeque<PendingRow>,
}

impl RowReader {
    /// Adds the rows of the next hash to `pending`. Returns `false` at the end.
    fn advance(&mut self) -> Result<bool> {
        let Self { codec, source, group, pending } = self;
        let mut add = |change, bytes: &Bytes, copy_numbers: Range<u64>| {
            pending.extend((!copy_numbers.is_empty()).then(|| PendingRow {
                change,
                bytes: bytes.clone(),
                copy_numbers,
            }));
        };
        match source {
            Source::All(runs) => {
                if runs.next_group(group)?.is_none() {
                    return Ok(false);
                }
                group.rows().for_each(|(row, copies)| add(Change::Insert, &row.bytes, 0..copies));
            }
            Source::Keys(keys, cursors) => {
                let Some(&(hash, _)) = keys.front() else { return Ok(false) };
                group.seek(cursors, hash)?;
                while let Some((_, key)) = keys.pop_front_if(|(other, _)| *other == hash) {
                    let found = group.rows().filter(|(row, _)| row.key() == key);
                    found.for_each(|(row, copies)| add(Change::Insert, &row.bytes, 0..copies));
                }
            }
            Source::Changes { candidates, old, old_rows, new } => {
                let Some(hash) = candidates.next_group(group)? else { return Ok(false) };
                old_rows.seek(old, hash)?;
                group.seek(new, hash)?;
                compare(old_rows, group, codec.is_counted, add);
            }
        }
        Ok(true)
    }

    fn next_batch(&mut self) -> Result<Option<ChangeBatch>> {
        let mut changes = Vec::new();
        let mut copy_numbers = Vec::new();
        let mut rows: Vec<Bytes> = Vec::new();
        let mut bytes = 0;
        let mut hashes = 0;
        while rows.len() < BATCH_ROWS && bytes < BATCH_BYTES && hashes < BATCH_HASHES {
            if let Some(row) = self.pending.front_mut() {
                changes.push(row.change);
                rows.push(row.bytes.clone());
                bytes += row.bytes.len();
                copy_numbers.extend(row.copy_numbers.next());
                self.pending.pop_front_if(|row| row.copy_numbers.is_empty());
            } else if self.advance()? {
                hashes += 1;
            } else if rows.is_empty() {
                return Ok(None);
            } else {
                break;
            }
        }
        Ok(Some(ChangeBatch { changes, copy_numbers, rows: self.codec.decode(rows.iter().map(|row| &row[..]))? }))
    }
}

impl Iterator for RowReader {
    type Item = Result<ChangeBatch, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_batch().transpose()
    }
}

/// Passes the changes from the `old` to the `new` rows of one hash to `add`.
fn compare(old: &HashGroup, new: &HashGroup, is_counted: bool, mut add: impl FnMut(Change, &Bytes, Range<u64>)) {
    for (before, old_copies) in old.rows() {
        match new.rows().find(|(after, _)| after.key() == before.key()) {
            None => add(Change::Delete, &before.bytes, 0..old_copies),
            Some((after, copies)) if is_counted => {
                add(Change::Delete, &before.bytes, copies..old_copies);
                add(Change::Insert, &after.bytes, old_copies..copies);
            }
            Some((after, _)) if after.bytes != before.bytes => {
                add(Change::UpdateBefore, &before.bytes, 0..1);
                add(Change::UpdateAfter, &after.bytes, 0..1);
            }
            Some(_) => {}
        }
    }
    for (after, copies) in new.rows().filter(|(after, _)| old.rows().all(|(before, _)| before.key() != after.key())) {
        add(Change::Insert, &after.bytes, 0..copies);
    }
}
