//! State tables as of a barrier, which the synchronous part of a snapshot passes to the asynchronous part.
//!
//! A table can consist of many segments; for example, a window operator has one per time slice. The segments share
//! pages with the running operator. Rows are listed in memory order and gathered column by column
//! ([`crate::snapshot::gather`]).

use std::fmt;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use weir_types::Result;

use crate::format::file::HASH_COLUMN;
use crate::snapshot::gather::{BytesCells, Find, KeyColumn, WideCells, WordCells, WordColumn};
use crate::tables::keys::FrozenKeys;
use crate::tables::memory::{Memory, uncounted};
use crate::tables::pages::{Cell, FrozenPages, PAGE_SLOTS};
use crate::tables::values::Form;

/// A row of a frozen table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowRef {
    /// The index of the segment.
    pub segment: u32,
    /// The slot within the segment.
    pub slot: u32,
}

/// A row with its key hash, by which state files are sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HashedRow {
    /// Hash of the key.
    pub hash: u64,
    /// The row.
    pub row: RowRef,
}

/// One column of the rows of a frozen table.
pub struct Gather {
    data_type: DataType,
    find: Box<dyn Find>,
}

impl Gather {
    pub(crate) fn new(data_type: DataType, find: impl Find + 'static) -> Self {
        Self { data_type, find: Box::new(find) }
    }

    pub(crate) fn data_type(&self) -> &DataType {
        &self.data_type
    }

    pub(crate) fn source(&self) -> &dyn Find {
        self.find.as_ref()
    }
}

/// A callback that receives rows in batches.
pub type Show<'a> = &'a mut dyn FnMut(&[HashedRow]);

/// A function that passes all rows of a table to a callback, in memory order. It can be called repeatedly.
type Listing = Box<dyn Fn(Show<'_>) + Send>;

/// A state table as of a barrier; pages are shared with the running operator until it writes to them.
pub struct FrozenTable {
    pub(crate) name: String,
    pub(crate) rows: Listing,
    pub(crate) columns: Vec<(Field, Gather)>,
    /// The changes since the baseline, or `None` if all rows count as changed.
    pub(crate) changes: Option<TableChanges>,
    /// The first live segment. All rows of lower segments have been removed.
    pub(crate) live_from: Option<i64>,
    /// Accounts for the memory used to write the table.
    pub(crate) memory: Memory,
}

/// The changes to a table that an incremental checkpoint writes.
pub(crate) struct TableChanges {
    /// The total number of rows in the table.
    pub(crate) live: u64,
    /// Lists the rows that were changed or added.
    pub(crate) rows: Listing,
    /// The keys and map keys of the removed rows. Some of these rows may have been inserted again.
    pub(crate) gone: Option<Box<FrozenTable>>,
}

impl fmt::Debug for FrozenTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns: Vec<_> = self.columns.iter().map(|(field, _)| field).collect();
        f.debug_struct("FrozenTable").field("name", &self.name).field("columns", &columns).finish_non_exhaustive()
    }
}

impl FrozenTable {
    /// Creates a table with one row per key of `segments`. The caller must add the key columns, and must call
    /// [`FrozenTable::with_gone`] if keys were removed.
    pub fn of_keys(name: impl Into<String>, segments: &Arc<Vec<FrozenKeys>>) -> Self {
        let all = Arc::clone(segments);
        let table = Self::of_rows(name, move |show| list_all(&all, show));
        let changed = Arc::clone(segments);
        table.with_changes(segments, move |show| {
            list(&changed, FrozenKeys::changed_slots, |keys, row| keys.hash(row.slot), show);
        })
    }

    /// Creates a table whose rows are listed by `rows` in the asynchronous part of the snapshot. Every call of `rows`
    /// must list the same rows in the same order.
    pub fn of_rows(name: impl Into<String>, rows: impl Fn(Show<'_>) + Send + 'static) -> Self {
        Self {
            name: name.into(),
            rows: Box::new(rows),
            columns: Vec::new(),
            changes: None,
            live_from: None,
            memory: uncounted(),
        }
    }

    /// Sets `changed` as the listing of changed rows, provided that the changes of all `segments` are known. The
    /// table's rows must be those of `segments`.
    #[must_use]
    pub fn with_changes(mut self, segments: &[FrozenKeys], changed: impl Fn(Show<'_>) + Send + 'static) -> Self {
        let known = segments.iter().all(FrozenKeys::knows_changes);
        let live = segments.iter().map(|keys| keys.len() as u64).sum();
        self.changes = known.then(|| TableChanges { live, rows: Box::new(changed), gone: None });
        self
    }

    /// Attaches a table with the keys and map keys of the removed rows.
    #[must_use]
    pub fn with_gone(mut self, gone: FrozenTable) -> Self {
        if let Some(changes) = &mut self.changes {
            changes.gone = Some(Box::new(gone));
        }
        self
    }

    /// Records that all rows of segments below `segment` were removed in bulk (see
    /// [`crate::snapshot::merge::SEGMENT`]).
    #[must_use]
    pub fn with_live_from(mut self, segment: i64) -> Self {
        self.live_from = Some(segment);
        self
    }

    /// Charges the memory used to write the table to `memory`.
    #[must_use]
    pub fn with_memory(mut self, memory: &Memory) -> Self {
        self.memory = Arc::clone(memory);
        if let Some(gone) = self.changes.as_mut().and_then(|changes| changes.gone.as_mut()) {
            gone.memory = Arc::clone(memory);
        }
        self
    }

    /// Adds a column.
    #[must_use]
    pub fn with_column(mut self, field: Field, gather: Gather) -> Self {
        self.columns.push((field, gather));
        self
    }

    /// Renames the table.
    #[must_use]
    pub fn named(self, name: impl Into<String>) -> Self {
        Self { name: name.into(), ..self }
    }

    /// Returns the table's name, which is unique within its operator.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the schema of the table's state files: the key hash, followed by the operator's columns.
    pub fn schema(&self) -> SchemaRef {
        let hash = Field::new(HASH_COLUMN, DataType::UInt64, false);
        let fields = self.columns.iter().map(|(field, _)| field.clone());
        Arc::new(Schema::new(std::iter::once(hash).chain(fields).collect::<Vec<_>>()))
    }
}

/// Passes all rows of `segments`, which must store the rows' own keys, to `show`. Works page by page to avoid per-row
/// lookups.
fn list_all(segments: &[FrozenKeys], show: Show<'_>) {
    let mut shown = Vec::with_capacity(PAGE_SLOTS);
    for (segment, keys) in (0_u32..).zip(segments) {
        for (page, hashes) in keys.hash_pages().enumerate() {
            let slots = (page * PAGE_SLOTS) as u32..;
            let rows = slots.zip(hashes).map(|(slot, &hash)| HashedRow { hash, row: RowRef { segment, slot } });
            shown.clear();
            if keys.is_full(page) {
                shown.extend(rows);
            } else {
                shown.extend(rows.filter(|row| keys.holds(row.row.slot)));
            }
            show(&shown);
        }
    }
}

/// Passes rows of `segments` to `show`. `slots` selects the slots of each segment, and `hash` returns a row's key hash.
pub fn list<'a, I: Iterator<Item = u32>>(
    segments: &'a [FrozenKeys],
    slots: impl Fn(&'a FrozenKeys) -> I,
    hash: impl Fn(&FrozenKeys, RowRef) -> u64,
    show: Show<'_>,
) {
    let mut shown = Vec::with_capacity(PAGE_SLOTS);
    for (segment, keys) in segments.iter().enumerate() {
        for slot in slots(keys) {
            let row = RowRef { segment: segment as u32, slot };
            shown.push(HashedRow { hash: hash(keys, row), row });
            if shown.len() == PAGE_SLOTS {
                show(&shown);
                shown.clear();
            }
        }
    }
    if !shown.is_empty() {
        show(&shown);
    }
}

/// Returns the keys that were removed from `segments`, as separate tables.
pub fn removed(segments: &[FrozenKeys]) -> Arc<Vec<FrozenKeys>> {
    Arc::new(segments.iter().flat_map(FrozenKeys::removed).cloned().collect())
}

/// Creates a key column. `locate` maps a row to the segment and slot of its key in `segments`.
///
/// # Errors
/// `UNSUPPORTED` if keys cannot have this type.
pub fn key_column(
    data_type: &DataType,
    segments: Arc<Vec<FrozenKeys>>,
    column: usize,
    locate: impl Fn(RowRef) -> RowRef + Send + 'static,
) -> Result<Gather> {
    let form = Form::of_key(data_type)?;
    Ok(Gather::new(data_type.clone(), KeyColumn { form, segments, column, locate }))
}

/// Creates a column of 64-bit words (see [`Form::Word`]).
pub fn word_column<F>(data_type: DataType, value: F) -> Gather
where
    F: Fn(RowRef) -> Option<i64> + Send + 'static,
{
    Gather::new(data_type, WordColumn(value))
}

/// Creates a column of 64-bit words from the cells of `segments`.
pub fn word_cells<T, F>(data_type: DataType, segments: Arc<Vec<FrozenPages<T>>>, value: F) -> Gather
where
    T: Cell + Send + Sync + 'static,
    F: Fn(&T) -> Option<i64> + Send + 'static,
{
    Gather::new(data_type, WordCells { segments, value })
}

/// Creates a `FLOAT` or `DOUBLE` column from the cells of `segments`.
pub fn float_cells<T, F>(data_type: DataType, segments: Arc<Vec<FrozenPages<T>>>, value: F) -> Gather
where
    T: Cell + Send + Sync + 'static,
    F: Fn(&T) -> Option<f64> + Send + 'static,
{
    word_cells(data_type, segments, move |cell| value(cell).map(|float| float.to_bits() as i64))
}

/// Creates a decimal column from the cells of `segments`. `value` returns unscaled values.
pub fn wide_cells<T, F>(data_type: DataType, segments: Arc<Vec<FrozenPages<T>>>, value: F) -> Gather
where
    T: Cell + Send + Sync + 'static,
    F: Fn(&T) -> Option<i128> + Send + 'static,
{
    Gather::new(data_type, WideCells { segments, value })
}

/// Creates a string or binary column from the cells of `segments`.
pub fn bytes_cells<T, F>(data_type: DataType, segments: Arc<Vec<FrozenPages<T>>>, value: F) -> Gather
where
    T: Cell + Send + Sync + 'static,
    F: Fn(&T) -> Option<&[u8]> + Send + 'static,
{
    Gather::new(data_type, BytesCells { segments, value })
}
