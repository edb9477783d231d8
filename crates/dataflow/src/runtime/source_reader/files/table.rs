//! The state table in which a subtask remembers its files. A record is stored under the [`key_hash`] of its file, so a
//! restore at any parallelism gives it to the subtask that lists the file.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{Array, AsArray, Int64Array, StringArray};
use arrow::datatypes::{DataType, Field, Int64Type};
use weir_state::columns::{self, Role, state_field};
use weir_state::frozen::{key_column, removed, word_cells};
use weir_state::keys::{FrozenKeys, KeyTable, KeyValue};
use weir_state::memory::Memory;
use weir_state::pages::{Cell, Pages};
use weir_state::values::{BytesArray, Data, Form, Values};
use weir_state::{FrozenTable, RestoredRows, Since};
use weir_types::listing::{FILES_TABLE, FileEnd, FileKey};
use weir_types::{Code, Error, Result};

use crate::listing::{FileIdentity, FileVersion, ListedFile, key_hash};

/// Separates the path in a key from the suffix that tells successive files with this path apart. No path contains it.
const KEY_SEPARATOR: &str = "//";
/// The keys of files, in the order of their stored numbers.
const FILE_KEYS: [FileKey; 7] = [
    FileKey::Path,
    FileKey::Line,
    FileKey::TwoLines,
    FileKey::Object,
    FileKey::Delimited,
    FileKey::AvroHeader,
    FileKey::ParquetFooter,
];

/// Stands in for the time of a file's loss while another version is being written at its path. It is later than any time,
/// because that version may turn out to have the same contents, however long it takes.
pub(super) const BEING_OVERWRITTEN: i64 = i64::MAX;

/// The progress of a file. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// The file has not been read to its end.
    Unfinished = 0,
    /// The file has been read.
    Finished = 1,
    /// The job reads the file through ordinary splits.
    HasSplits = 2,
    /// The file has a part of the records that were read from its predecessor. It has no position of its own.
    Excerpt = 3,
}

/// What a subtask knows about a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileRecord {
    pub(super) status: Status,
    /// Files that event time does not order are read in the order of this number.
    pub(super) number: i64,
    pub(super) offset: u64,
    pub(super) watermark_ms: i64,
    /// The version that was opened, or else the one that was listed. It is the default if the file was gone by then.
    pub(super) version: FileVersion,
    /// The time since which listings have not included the file, or [`BEING_OVERWRITTEN`].
    pub(super) missing_since_ms: Option<i64>,
    /// The last barrier before the file was finished.
    pub(super) barrier: Option<u64>,
    pub(super) identity: Option<FileIdentity>,
    /// Whether another file has taken the path. The record remains, because its file may appear under another path.
    pub(super) is_replaced: bool,
}

impl Cell for FileRecord {}

type Getter = fn(&FileRecord) -> Option<i64>;

/// The value columns, in the order in which [`FileRecord::from_columns`] takes them.
const COLUMNS: [(&str, Getter); 14] = [
    ("status", |file| Some(file.status as i64)),
    ("number", |file| Some(file.number)),
    ("next_offset", |file| Some(file.offset.cast_signed())),
    ("watermark_ms", |file| Some(file.watermark_ms)),
    ("bytes", |file| Some(file.version.bytes.cast_signed())),
    ("modified_ms", |file| Some(file.version.modified_ms)),
    ("checksum", |file| file.version.checksum.map(u64::cast_signed)),
    ("missing_since_ms", |file| file.missing_since_ms),
    ("barrier", |file| file.barrier.map(u64::cast_signed)),
    ("key", |file| (0..).zip(FILE_KEYS).find_map(|(number, key)| (file.identity?.key == key).then_some(number))),
    ("fingerprint", |file| Some(file.identity?.fingerprint.cast_signed())),
    ("inode", |file| Some(file.identity?.inode.cast_signed())),
    ("replaced", |file| file.is_replaced.then_some(1)),
    ("probe", |file| file.version.probe.map(u64::cast_signed)),
];

impl FileRecord {
    fn from_columns(values: [Option<i64>; COLUMNS.len()]) -> Option<Self> {
        let [status, number, offset, watermark_ms, bytes, modified_ms, checksum, missing_since_ms, barrier, ..] =
            values;
        let [.., key, fingerprint, inode, replaced, probe] = values;
        let identity = match key {
            Some(key) => Some(FileIdentity {
                key: *FILE_KEYS.get(usize::try_from(key).ok()?)?,
                fingerprint: fingerprint?.cast_unsigned(),
                inode: inode?.cast_unsigned(),
            }),
            None => None,
        };
        let statuses = [Status::Unfinished, Status::Finished, Status::HasSplits, Status::Excerpt];
        Some(Self {
            status: statuses.into_iter().find(|known| Some(*known as i64) == status)?,
            number: number?,
            offset: offset?.cast_unsigned(),
            watermark_ms: watermark_ms?,
            version: FileVersion {
                bytes: bytes?.cast_unsigned(),
                modified_ms: modified_ms?,
                checksum: checksum.map(i64::cast_unsigned),
                probe: probe.map(i64::cast_unsigned),
            },
            missing_since_ms,
            barrier: barrier.map(i64::cast_unsigned),
            identity,
            is_replaced: replaced.is_some(),
        })
    }

    fn key<'p>(&self, path: &'p str) -> Cow<'p, str> {
        match self.identity {
            Some(identity) => format!("{path}{KEY_SEPARATOR}{:x}-{}", identity.fingerprint, self.number).into(),
            None => path.into(),
        }
    }

    /// Returns whether a longer version of the file can be read from the record's position.
    pub(super) fn can_resume(&self) -> bool {
        self.status == Status::Finished && self.version.checksum.is_some()
    }

    /// Returns the end of a finished file.
    pub(super) fn end(&self) -> Option<FileEnd> {
        Some(FileEnd { watermark_ms: self.watermark_ms, barrier: self.barrier? })
    }

    /// Returns the end of a finished file that has records. A replay cannot do without such a file unless it skips it.
    pub(super) fn end_of_records(&self) -> Option<FileEnd> {
        if self.offset > 0 { self.end() } else { None }
    }
}

/// The index of a file in a [`FileTable`], until the file is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileId(u32);

/// The records of a subtask's files.
#[derive(Debug)]
pub(crate) struct FileTable {
    paths: KeyTable,
    records: Pages<FileRecord>,
    next_number: i64,
}

impl Default for FileTable {
    fn default() -> Self {
        Self { paths: KeyTable::new(&[Form::Bytes], 0), records: Pages::new(), next_number: 0 }
    }
}

impl FileTable {
    /// Finds a file that has no identity.
    pub(super) fn find(&self, path: &str) -> Option<FileId> {
        self.paths.find(key_hash(path, None), &key(path), 0).map(FileId)
    }

    /// Finds the file whose record [`FileTable::put`] would replace.
    pub(super) fn find_like(&self, path: &str, record: &FileRecord) -> Option<FileId> {
        self.paths.find(key_hash(path, record.identity), &key(&record.key(path)), 0).map(FileId)
    }

    pub(super) fn path(&self, file: FileId) -> &str {
        match self.paths.key(0, file.0) {
            KeyValue::Bytes(bytes) => path_in(std::str::from_utf8(bytes).unwrap_or_default(), self.get(file)),
            _ => "",
        }
    }

    pub(super) fn get(&self, file: FileId) -> &FileRecord {
        self.records.get(file.0)
    }

    /// Returns a record for writing, which the next checkpoint then includes.
    pub(super) fn get_mut(&mut self, file: FileId) -> &mut FileRecord {
        self.paths.mark(&[file.0]);
        self.records.get_mut(file.0)
    }

    /// Returns the record of a file that has just been found.
    pub(super) fn new_record(&self, status: Status, file: &ListedFile) -> FileRecord {
        FileRecord {
            status,
            number: self.next_number,
            offset: 0,
            watermark_ms: i64::MIN,
            version: file.version,
            missing_since_ms: None,
            barrier: None,
            identity: file.identity,
            is_replaced: false,
        }
    }

    /// Adds or replaces a record.
    pub(super) fn put(&mut self, path: &str, record: FileRecord) -> Result<FileId> {
        let file = FileId(self.paths.find_or_insert(key_hash(path, record.identity), &key(&record.key(path)), 0)?);
        self.records.grow(self.paths.slots(), &record);
        *self.get_mut(file) = record;
        self.next_number = self.next_number.max(record.number.saturating_add(1));
        Ok(file)
    }

    pub(super) fn remove(&mut self, file: FileId) -> Result<()> {
        self.paths.remove(file.0)
    }

    /// Returns all files, in the order of their ids.
    pub(super) fn files(&self) -> impl Iterator<Item = (FileId, &FileRecord)> {
        self.paths.held().map(|slot| (FileId(slot), self.records.get(slot)))
    }

    pub(super) fn bytes(&self) -> usize {
        self.paths.bytes() + self.records.bytes()
    }

    /// Performs the synchronous part of a snapshot.
    pub(super) fn freeze(&mut self, since: Since, memory: &Memory) -> Result<FrozenTable> {
        let paths = Arc::new(vec![self.paths.freeze(since, memory)]);
        let records = Arc::new(vec![self.records.freeze(memory)]);
        let mut table = with_paths(&paths)?.with_gone(with_paths(&removed(&paths))?);
        for (name, value) in COLUMNS {
            let field = state_field(name, Role::Value, name, DataType::Int64, true);
            table = table.with_column(field, word_cells(DataType::Int64, Arc::clone(&records), value));
        }
        Ok(table)
    }

    /// Adds rows of a snapshot.
    ///
    /// # Errors
    /// `CORRUPT` if they are not rows of this table.
    pub(crate) fn restore(&mut self, restored: &RestoredRows) -> Result<()> {
        let corrupt =
            || Error::new(Code::Corrupt, format!("state table \"{}\" is not a list of files", restored.table));
        let rows = &restored.rows;
        let column = |id: &str| {
            let index = rows.schema_ref().fields().iter().position(|field| columns::id(field) == id)?;
            Some(rows.column(index))
        };
        let paths = column("path").and_then(|paths| paths.as_string_opt::<i32>()).ok_or_else(corrupt)?;
        let values: [Option<&Int64Array>; COLUMNS.len()] =
            COLUMNS.map(|(id, _)| column(id)?.as_primitive_opt::<Int64Type>());
        for (row, path) in paths.iter().enumerate() {
            let values = values.map(|column| column.and_then(|column| column.is_valid(row).then(|| column.value(row))));
            let (path, record) = path.zip(FileRecord::from_columns(values)).ok_or_else(corrupt)?;
            self.put(path_in(path, &record), record)?;
        }
        Ok(())
    }
}

fn path_in<'k>(key: &'k str, record: &FileRecord) -> &'k str {
    record.identity.and_then(|_| key.rsplit_once(KEY_SEPARATOR)).map_or(key, |(path, _)| path)
}

fn key(path: &str) -> [Values; 1] {
    [Values { data: Data::Bytes(BytesArray::Utf8(StringArray::from_iter_values([path]))), nulls: None }]
}

fn with_paths(paths: &Arc<Vec<FrozenKeys>>) -> Result<FrozenTable> {
    let field: Field = state_field("path", Role::Key, "path", DataType::Utf8, false);
    let column = key_column(&DataType::Utf8, Arc::clone(paths), 0, |row| row)?;
    Ok(FrozenTable::of_keys(FILES_TABLE, paths).with_column(field, column))
}
