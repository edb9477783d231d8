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
use crate::snapshot::gather::{BytesCells, Find, Gathered, KeyColumn, WideCells, WordCells, WordColumn};
use crate::snapshot::sort::Placed;
use crate::tables::keys::FrozenKeys;
use crate::tables::memory::{Memory, uncounted};
use crate::tables::pages::{Cell, FrozenPages, PAGE_SLOTS};
use crate::tables::values::Form;

/// A row of a frozen table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowRef {
    /// Which segment.
    pub segment: u32,
    /// Which slot in it.
    pub slot: u32,
}

/// A row with the hash of its key; files are sorted by this.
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

    /// Puts the value of each row in its place.
    pub(crate) fn gather<'t>(&'t self, placed: Placed<'_>, into: &mut Gathered<'t>) {
        into.begin();
        self.find.find(placed, into);
    }
}

/// Shows rows, some at a time.
pub type Show<'a> = &'a mut dyn FnMut(&[HashedRow]);

/// Shows all rows of a table in the order in which they lie in memory, as often as it is called.
type Listing = Box<dyn Fn(Show<'_>) + Send>;

/// A state table as of a barrier; pages are shared with the running operator until it writes to them.
pub struct FrozenTable {
    pub(crate) name: String,
    pub(crate) rows: Listing,
    pub(crate) columns: Vec<(Field, Gather)>,
    /// What has changed; none: all has.
    pub(crate) changes: Option<TableChanges>,
    /// Rows of lower segments have gone.
    pub(crate) live_from: Option<i64>,
    /// Counts what writing it takes.
    pub(crate) memory: Memory,
}

/// What has changed in a table.
pub(crate) struct TableChanges {
    /// How many rows the table has.
    pub(crate) live: u64,
    /// Shows those that have changed or were added.
    pub(crate) rows: Listing,
    /// The keys and map keys of those that have gone; some of them may have come again.
    pub(crate) gone: Option<Box<FrozenTable>>,
}

impl fmt::Debug for FrozenTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns: Vec<_> = self.columns.iter().map(|(field, _)| field).collect();
        f.debug_struct("FrozenTable").field("name", &self.name).field("columns", &columns).finish_non_exhaustive()
    }
}

impl FrozenTable {
    /// A table with one row per key of `segments`; the key columns are not added by themselves. Where keys were removed,
    /// [`FrozenTable::with_gone`] has to follow.
    pub fn of_keys(name: impl Into<String>, segments: &Arc<Vec<FrozenKeys>>) -> Self {
        let all = Arc::clone(segments);
        let table = Self::of_rows(name, move |show| list_all(&all, show));
        let changed = Arc::clone(segments);
        table.with_changes(segments, move |show| {
            list(&changed, FrozenKeys::changed_slots, |keys, row| keys.hash(row.slot), show);
        })
    }

    /// A table of the rows that `rows` shows in the asynchronous part: the same ones in the same order, as often as it is
    /// called.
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

    /// The same table, whose rows are those of `segments`, and of which `changed` shows what has changed, if that is known of
    /// all of them.
    #[must_use]
    pub fn with_changes(mut self, segments: &[FrozenKeys], changed: impl Fn(Show<'_>) + Send + 'static) -> Self {
        let known = segments.iter().all(FrozenKeys::knows_changes);
        let live = segments.iter().map(|keys| keys.len() as u64).sum();
        self.changes = known.then(|| TableChanges { live, rows: Box::new(changed), gone: None });
        self
    }

    /// The same table, with the keys and map keys of the rows that have gone as a table of their own.
    #[must_use]
    pub fn with_gone(mut self, gone: FrozenTable) -> Self {
        if let Some(changes) = &mut self.changes {
            changes.gone = Some(Box::new(gone));
        }
        self
    }

    /// The same table, all of whose rows of segments below this one have gone at once (see [`crate::snapshot::merge::SEGMENT`]).
    #[must_use]
    pub fn with_live_from(mut self, segment: i64) -> Self {
        self.live_from = Some(segment);
        self
    }

    /// The same table; what writing it takes is counted there.
    #[must_use]
    pub fn with_memory(mut self, memory: &Memory) -> Self {
        self.memory = Arc::clone(memory);
        if let Some(gone) = self.changes.as_mut().and_then(|changes| changes.gone.as_mut()) {
            gone.memory = Arc::clone(memory);
        }
        self
    }

    /// The same table with one more column.
    #[must_use]
    pub fn with_column(mut self, field: Field, gather: Gather) -> Self {
        self.columns.push((field, gather));
        self
    }

    /// The same table under another name.
    #[must_use]
    pub fn named(self, name: impl Into<String>) -> Self {
        Self { name: name.into(), ..self }
    }

    /// The table's name, unique within its operator.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The columns that a state file of the table has: the key hash, then the operator's.
    pub fn schema(&self) -> SchemaRef {
        let hash = Field::new(HASH_COLUMN, DataType::UInt64, false);
        let fields = self.columns.iter().map(|(field, _)| field.clone());
        Arc::new(Schema::new(std::iter::once(hash).chain(fields).collect::<Vec<_>>()))
    }
}

/// Shows all rows of several segments whose keys are their own: page by page, so that nothing is asked for each row.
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

/// Shows rows of several segments: which slots of each, and the hash of a slot's key.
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

/// The keys that were removed from these tables, as tables of their own.
pub fn removed(segments: &[FrozenKeys]) -> Arc<Vec<FrozenKeys>> {
    Arc::new(segments.iter().flat_map(FrozenKeys::removed).cloned().collect())
}

/// A key column; `locate` says in which segment and slot of `segments` a row's key is.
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

/// A column of words (see [`Form::Word`]).
pub fn word_column<F>(data_type: DataType, value: F) -> Gather
where
    F: Fn(RowRef) -> Option<i64> + Send + 'static,
{
    Gather::new(data_type, WordColumn(value))
}

/// A column of words out of the cells of `segments`.
pub fn word_cells<T, F>(data_type: DataType, segments: Arc<Vec<FrozenPages<T>>>, value: F) -> Gather
where
    T: Cell + Send + Sync + 'static,
    F: Fn(&T) -> Option<i64> + Send + 'static,
{
    Gather::new(data_type, WordCells { segments, value })
}

/// A column of `FLOAT` or `DOUBLE` out of the cells of `segments`.
pub fn float_cells<T, F>(data_type: DataType, segments: Arc<Vec<FrozenPages<T>>>, value: F) -> Gather
where
    T: Cell + Send + Sync + 'static,
    F: Fn(&T) -> Option<f64> + Send + 'static,
{
    word_cells(data_type, segments, move |cell| value(cell).map(|float| float.to_bits() as i64))
}

/// A column of decimals, given unscaled, out of the cells of `segments`.
pub fn wide_cells<T, F>(data_type: DataType, segments: Arc<Vec<FrozenPages<T>>>, value: F) -> Gather
where
    T: Cell + Send + Sync + 'static,
    F: Fn(&T) -> Option<i128> + Send + 'static,
{
    Gather::new(data_type, WideCells { segments, value })
}

/// A column of strings or binary values out of the cells of `segments`.
pub fn bytes_cells<T, F>(data_type: DataType, segments: Arc<Vec<FrozenPages<T>>>, value: F) -> Gather
where
    T: Cell + Send + Sync + 'static,
    F: Fn(&T) -> Option<&[u8]> + Send + 'static,
{
    Gather::new(data_type, BytesCells { segments, value })
}
