//! Finds the rows of files that have the keys of another file, for upserts and for equality deletes.
//!
//! The index of a file is a sorted run in a temporary directory. It depends on that file alone, so it stays valid whatever
//! other writers commit, and a restore needs no state.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use arrow::array::ArrayRef;
use arrow::compute::cast;
use arrow::datatypes::DataType;
use arrow::row::{RowConverter, Rows, SortField};
use parking_lot::Mutex;
use roaring::RoaringBitmap;
use tempfile::TempPath;
use weir_sorted_runs::{Cursor, Direction, KeyHash, Run, RunOptions, Sorter, compare_keys};
use weir_types::{Error, Result};

use crate::cache::Cache;
use crate::data::{FileRows, are_disjoint};
use crate::datum::Datum;
use crate::manifest::Entry;
use crate::metadata::{Field, TableMetadata};
use crate::{Table, internal, unsupported};

const DIRECTORY_PREFIX: &str = "weir-iceberg-keys-";
const SORT_BYTES_MAX: usize = 64 << 20;
/// An index counts with this fraction of its size, which exceeds that of its filter and so also limits the disk space.
const DISK_BYTES_PER_CACHED_BYTE: u64 = 12;
/// The number of files that are searched in one pass over the keys.
const FILES_PER_PASS: usize = 64;

static INDEXES: LazyLock<Cache<KeyIndex>> = LazyLock::new(|| Cache::new(1 << 30));
static PAGES: LazyLock<Arc<weir_sorted_runs::Cache>> = LazyLock::new(|| weir_sorted_runs::Cache::new(64 << 20, 128));
static EQUAL_ROWS: LazyLock<Cache<RoaringBitmap>> = LazyLock::new(|| Cache::new(64 << 20));

/// The keys of a file, each with its position.
struct KeyIndex {
    run: Arc<Run>,
    _file: TempPath,
}

/// Returns whether two files may have a key in common. NULL is a key too, and no bound covers it.
pub(crate) fn may_overlap(table: &TableMetadata, key_ids: &[i32], files: [&Entry; 2]) -> bool {
    !key_ids.iter().filter_map(|id| table.field(*id)).any(|field| {
        let has_no_null = |file: &&Entry| field.required || file.metrics.counts[2].contains(&(field.id, 0));
        let [one, other] =
            files.map(|file| file.metrics.bounds_of(field.id).map(|bound| Datum::from_bound(&field.of, bound?)));
        files.iter().any(has_no_null) && are_disjoint(&one, &other)
    })
}

/// Encodes keys so that equal ones have equal bytes, even if a column has been widened in between.
pub(crate) fn encode(columns: &[ArrayRef]) -> Result<Rows> {
    let widened = columns.iter().map(|column| match column.data_type() {
        DataType::Int32 => cast(column, &DataType::Int64),
        DataType::Float32 => cast(column, &DataType::Float64),
        _ => Ok(Arc::clone(column)),
    });
    let columns = widened.collect::<Result<Vec<_>, _>>().map_err(internal)?;
    let converter =
        RowConverter::new(columns.iter().map(|column| SortField::new(column.data_type().clone())).collect());
    converter.and_then(|converter| converter.convert_columns(&columns)).map_err(internal)
}

/// Returns the rows of `data` that a file of equality deletes removes.
pub(super) fn equal_rows(table: &Table, deletes: &Arc<Entry>, data: &Arc<Entry>) -> Result<Arc<RoaringBitmap>> {
    EQUAL_ROWS.get((table.io.scope, format!("{} {}", deletes.path, data.path)), || {
        let rows = matching_rows(table, &deletes.equality_ids, deletes, &[data])?.pop().unwrap_or_default();
        let bytes = rows.serialized_size();
        Ok((rows, bytes))
    })
}

/// Returns, for each of `files`, the positions of the rows whose key is in the file `keys`.
pub(crate) fn matching_rows(
    table: &Table,
    key_ids: &[i32],
    keys: &Arc<Entry>,
    files: &[&Arc<Entry>],
) -> Result<Vec<RoaringBitmap>> {
    let mut matches = Vec::new();
    for files in files.chunks(FILES_PER_PASS) {
        let indexes = files.iter().map(|file| index_of(table, key_ids, file)).collect::<Result<Vec<_>>>()?;
        matches.extend(search(&*index_of(table, key_ids, keys)?, &indexes).map_err(|error| {
            // The next attempt builds a damaged index again.
            INDEXES.retain(table.io.scope, |_| false);
            temporary_error(&error)
        })?);
    }
    Ok(matches)
}

/// Deletes the indexes of a table's files that are no longer searched.
pub(crate) fn retain_indexes(table: &Table, is_live: impl Fn(&str) -> bool) {
    INDEXES.retain(table.io.scope, |name| name.split_once("] ").is_some_and(|(_, path)| is_live(path)));
}

fn search(keys: &KeyIndex, indexes: &[Arc<KeyIndex>]) -> io::Result<Vec<RoaringBitmap>> {
    let mut searched: Vec<_> =
        indexes.iter().map(|index| (&index.run, Cursor::new(Arc::clone(&index.run)), Vec::new())).collect();
    let mut wanted = Cursor::new(Arc::clone(&keys.run));
    wanted.seek_rank(0)?;
    while let Some(key) = wanted.key() {
        let hash = KeyHash::of(key);
        for (_, cursor, positions) in searched.iter_mut().filter(|(run, ..)| run.may_contain(hash)) {
            // Both runs are sorted, so the cursor is often at the key already.
            if cursor.key().is_none_or(|current| compare_keys(current, key).is_lt()) {
                cursor.seek(key, Direction::Forward)?;
            }
            while let Some(entry) = cursor.entry().filter(|entry| compare_keys(entry.key, key).is_eq()) {
                positions.extend(entry.value.first_chunk().map(|position| u32::from_le_bytes(*position)));
                cursor.step(Direction::Forward)?;
            }
        }
        wanted.step(Direction::Forward)?;
    }
    let bitmap = |(_, _, mut positions): (_, _, Vec<u32>)| {
        positions.sort_unstable();
        RoaringBitmap::from_iter(positions)
    };
    Ok(searched.into_iter().map(bitmap).collect())
}

fn index_of(table: &Table, key_ids: &[i32], file: &Arc<Entry>) -> Result<Arc<KeyIndex>> {
    INDEXES.get((table.io.scope, format!("{key_ids:?} {}", file.path)), || {
        let mut reader = FileRows::whole(table, file, &key_fields(&table.metadata, key_ids)?)?;
        let directory = directory().map_err(|error| temporary_error(&error))?;
        let mut sorter = Sorter::new(&directory, SORT_BYTES_MAX, &PAGES);
        while let Some((rows, end)) = reader.next()? {
            for (key, position) in encode(rows.columns())?.iter().zip(end - rows.num_rows() as u32..) {
                let entry = weir_sorted_runs::Entry { key: key.data(), value: &position.to_le_bytes() };
                sorter.push(entry).map_err(|error| temporary_error(&error))?;
            }
        }
        let index = store(sorter, &directory).map_err(|error| temporary_error(&error))?;
        let bytes = index.run.size_bytes() / DISK_BYTES_PER_CACHED_BYTE + 4096;
        Ok((index, bytes as usize))
    })
}

fn store(sorter: Sorter, directory: &Path) -> io::Result<KeyIndex> {
    let (output, path) = tempfile::NamedTempFile::new_in(directory)?.into_parts();
    sorter.finish(output, RunOptions { tag: 0, has_filter: true })?;
    Ok(KeyIndex { run: Arc::new(Run::open(&path, &PAGES)?), _file: path })
}

fn key_fields(table: &TableMetadata, key_ids: &[i32]) -> Result<Vec<Field>> {
    let schemas = || [table.schema()].into_iter().chain(table.schemas.iter().rev());
    let column = |id: &i32| schemas().flat_map(|schema| &schema.fields).find(|field| field.id == *id);
    // A file that precedes a column of the key has NULL in it.
    let fields: Option<Vec<_>> =
        key_ids.iter().map(|id| Some(Field { required: false, ..column(id)?.clone() })).collect();
    fields.filter(|fields| !fields.is_empty()).ok_or_else(|| {
        unsupported("an equality delete by a nested field", "Compact the table with the engine that has written it.")
    })
}

/// Returns the directory of this process. Its lock shows other processes that it is in use, and they delete it afterwards.
fn directory() -> io::Result<PathBuf> {
    static OWN: Mutex<Option<(PathBuf, File)>> = Mutex::new(None);
    let mut own = OWN.lock();
    if let Some((path, _)) = own.as_ref().filter(|(path, _)| path.is_dir()) {
        return Ok(path.clone());
    }
    for entry in fs::read_dir(std::env::temp_dir())?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(DIRECTORY_PREFIX)
            && let Ok(lock) = File::open(entry.path())
            && lock.try_lock().is_ok()
        {
            let _left_for_later = fs::remove_dir_all(entry.path());
        }
    }
    // The directory gets its name only when it is locked.
    let unnamed =
        tempfile::Builder::new().permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700)).tempdir()?;
    let lock = File::open(unnamed.path())?;
    lock.lock()?;
    let path = std::env::temp_dir().join(format!("{DIRECTORY_PREFIX}{}", uuid::Uuid::new_v4().simple()));
    fs::rename(unnamed.path(), &path)?;
    Ok(own.insert((path, lock)).0.clone())
}

fn temporary_error(error: &io::Error) -> Error {
    Error::unavailable("could not keep the keys of an Iceberg table in a temporary file")
        .with_detail(error.to_string())
        .with_hint("Free space in the temporary directory, or choose another with the variable TMPDIR.")
}
