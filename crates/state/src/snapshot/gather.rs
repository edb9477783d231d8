//! Gathers the values of a frozen table's rows, one column at a time. Values are read in memory order and placed at
//! their positions in the file.
//!
//! Numbers are copied. For strings and binary values only the address is recorded, so their bytes are copied once, into
//! the block that is being written.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field};

use crate::snapshot::sort::Placed;
use crate::tables::frozen::{Gather, RowRef};
use crate::tables::keys::{FrozenKeyColumn, FrozenKeys};
use crate::tables::pages::{Cell, FrozenPages, place_of};
use crate::tables::values::Form;

/// The number of packed rows whose columns are read together. That many rows stay in the CPU cache.
const PACKED_CHUNK_ROWS: usize = 256;

/// Writes the values of `placed` to their positions in `into`, which has one element for each of `columns`.
pub(crate) fn gather_columns<'t>(columns: &'t [(Field, Gather)], placed: Placed<'_>, into: &mut [Gathered<'t>]) {
    let mut packed = Vec::new();
    for ((_, column), values) in columns.iter().zip(into) {
        values.begin(placed.rows.len());
        if column.source().is_packed() {
            packed.push((column.source(), values));
        } else {
            column.source().find(placed, values);
        }
    }
    // A pass over all rows for each column would load every packed row from memory once per column.
    for (rows, places) in placed.rows.chunks(PACKED_CHUNK_ROWS).zip(placed.places.chunks(PACKED_CHUNK_ROWS)) {
        for (source, values) in &mut packed {
            source.find(Placed { rows, places }, values);
        }
    }
}

/// A source of the values of one column.
pub(crate) trait Find: Send {
    /// Writes the value of each row to that row's position in `into`.
    fn find<'t>(&'t self, placed: Placed<'_>, into: &mut Gathered<'t>);

    /// Returns whether each value is stored next to the other values of its row.
    fn is_packed(&self) -> bool {
        false
    }
}

/// The values of a column, indexed by output position. The buffers are reused for the next rows.
#[derive(Debug, Default)]
pub(crate) struct Gathered<'t> {
    /// The values of [`Form::Word`] columns, and the bits of floating-point values.
    pub(crate) words: Vec<i64>,
    /// The values of [`Form::Wide`] columns.
    pub(crate) wides: Vec<i128>,
    /// References to the values of [`Form::Bytes`] columns, with `None` for null.
    pub(crate) bytes: Vec<Option<&'t [u8]>>,
    /// The null bitmap of `words` and `wides`. It is empty if there are no nulls.
    nulls: Vec<u64>,
    /// The number of rows that are being gathered.
    rows: usize,
}

impl Gathered<'_> {
    /// Returns the bytes needed per row for a column of this type.
    pub(crate) fn width(data_type: &DataType) -> usize {
        let width = match Form::of(data_type) {
            Ok(Form::Wide) => size_of::<i128>(),
            Ok(Form::Bytes) => size_of::<Option<&[u8]>>(),
            _ => size_of::<i64>(),
        };
        // Round the null bit up to a byte.
        width + 1
    }

    /// Prepares the buffers for the next `rows` rows.
    fn begin(&mut self, rows: usize) {
        self.rows = rows;
        self.nulls.clear();
    }

    /// Returns whether `words` or `wides` contains a null.
    pub(crate) fn has_nulls(&self) -> bool {
        !self.nulls.is_empty()
    }

    /// Returns whether the value at this position of `words` or `wides` is null.
    #[inline]
    pub(crate) fn is_null(&self, place: usize) -> bool {
        self.nulls.get(place / 64).is_some_and(|nulls| nulls >> (place % 64) & 1 == 1)
    }

    /// Writes each row's 64-bit value to its position.
    pub(crate) fn put_words(&mut self, placed: Placed<'_>, value: impl FnMut(RowRef) -> Option<i64>) {
        put(room(&mut self.words, self.rows), &mut self.nulls, placed, value);
    }

    /// Writes each row's decimal value to its position.
    pub(crate) fn put_wides(&mut self, placed: Placed<'_>, value: impl FnMut(RowRef) -> Option<i128>) {
        put(room(&mut self.wides, self.rows), &mut self.nulls, placed, value);
    }
}

impl<'t> Gathered<'t> {
    /// Writes a reference to each row's string or binary value to its position.
    pub(crate) fn put_bytes(&mut self, placed: Placed<'_>, mut value: impl FnMut(RowRef) -> Option<&'t [u8]>) {
        let values = room(&mut self.bytes, self.rows);
        for (&row, &place) in placed.rows.iter().zip(placed.places) {
            values[place as usize] = value(row);
        }
    }
}

/// Writes each row's value to its position, and records the nulls.
fn put<T: Copy + Default>(
    values: &mut [T],
    nulls: &mut Vec<u64>,
    placed: Placed<'_>,
    mut value: impl FnMut(RowRef) -> Option<T>,
) {
    for (&row, &place) in placed.rows.iter().zip(placed.places) {
        let value = value(row);
        values[place as usize] = value.unwrap_or_default();
        if value.is_none() {
            note_null(nulls, place, values.len());
        }
    }
}

#[cold]
fn note_null(nulls: &mut Vec<u64>, place: u32, places: usize) {
    nulls.resize(places.div_ceil(64), 0);
    nulls[place as usize / 64] |= 1 << (place % 64);
}

/// Grows `values` if necessary and returns its first `places` elements, without clearing them.
fn room<T: Clone + Default>(values: &mut Vec<T>, places: usize) -> &mut [T] {
    if values.len() < places {
        values.reserve_exact(places - values.len());
        values.resize(places, T::default());
    }
    &mut values[..places]
}

/// A cell lookup across segments. It caches the last page, because consecutive rows are usually in the same one.
struct Cells<'a, 't, T: Cell> {
    segments: &'a [Option<&'t FrozenPages<T>>],
    /// The segment and the page that were looked up last.
    at: (u32, usize),
    page: &'t [T],
}

impl<'a, 't, T: Cell> Cells<'a, 't, T> {
    /// Creates a lookup over `segments`. A `None` segment has no cells.
    fn new(segments: &'a [Option<&'t FrozenPages<T>>]) -> Self {
        Self { segments, at: (u32::MAX, usize::MAX), page: &[] }
    }

    #[inline]
    fn get(&mut self, row: RowRef) -> Option<&'t T> {
        let (page, cell) = place_of(row.slot);
        if self.at != (row.segment, page) {
            self.at = (row.segment, page);
            let pages = self.segments.get(row.segment as usize).copied().flatten();
            self.page = pages.map_or(&[], |pages| pages.page(page));
        }
        self.page.get(cell)
    }
}

/// One key column of `segments`. `locate` maps a row to the location of its key.
pub(crate) struct KeyColumn<L> {
    pub(crate) form: Form,
    pub(crate) segments: Arc<Vec<FrozenKeys>>,
    pub(crate) column: usize,
    pub(crate) locate: L,
}

impl<L: Fn(RowRef) -> RowRef + Send> Find for KeyColumn<L> {
    fn find<'t>(&'t self, placed: Placed<'_>, into: &mut Gathered<'t>) {
        let columns: Vec<&FrozenKeyColumn> = self.segments.iter().map(|keys| &keys.columns[self.column]).collect();
        let nullable = columns.iter().any(|column| column.nulls.is_some());
        let null = |row: RowRef| {
            nullable && columns[row.segment as usize].nulls.as_ref().is_some_and(|nulls| *nulls.get(row.slot))
        };
        match self.form {
            Form::Word | Form::Float => {
                let pages: Vec<_> = columns.iter().map(|column| column.words()).collect();
                let mut cells = Cells::new(&pages);
                into.put_words(placed, |row| {
                    let row = (self.locate)(row);
                    cells.get(row).copied().filter(|_| !null(row))
                });
            }
            Form::Wide => {
                let pages: Vec<_> = columns.iter().map(|column| column.wides()).collect();
                let mut cells = Cells::new(&pages);
                into.put_wides(placed, |row| {
                    let row = (self.locate)(row);
                    cells.get(row).copied().filter(|_| !null(row))
                });
            }
            Form::Bytes => into.put_bytes(placed, |row| {
                let row = (self.locate)(row);
                (!null(row)).then(|| columns[row.segment as usize].bytes(row.slot))
            }),
        }
    }
}

/// A column of 64-bit values that are computed from the row reference alone.
pub(crate) struct WordColumn<F>(pub(crate) F);

impl<F: Fn(RowRef) -> Option<i64> + Send> Find for WordColumn<F> {
    fn find<'t>(&'t self, placed: Placed<'_>, into: &mut Gathered<'t>) {
        into.put_words(placed, &self.0);
    }
}

/// A column of 64-bit values that are extracted from cells.
pub(crate) struct WordCells<T: Cell, F> {
    pub(crate) segments: Arc<Vec<FrozenPages<T>>>,
    pub(crate) value: F,
}

impl<T: Cell + Send + Sync, F: Fn(&T) -> Option<i64> + Send> Find for WordCells<T, F> {
    fn find<'t>(&'t self, placed: Placed<'_>, into: &mut Gathered<'t>) {
        let pages: Vec<_> = self.segments.iter().map(Some).collect();
        let mut cells = Cells::new(&pages);
        into.put_words(placed, |row| cells.get(row).and_then(&self.value));
    }
}

/// A column of decimals that are extracted from cells.
pub(crate) struct WideCells<T: Cell, F> {
    pub(crate) segments: Arc<Vec<FrozenPages<T>>>,
    pub(crate) value: F,
}

impl<T: Cell + Send + Sync, F: Fn(&T) -> Option<i128> + Send> Find for WideCells<T, F> {
    fn find<'t>(&'t self, placed: Placed<'_>, into: &mut Gathered<'t>) {
        let pages: Vec<_> = self.segments.iter().map(Some).collect();
        let mut cells = Cells::new(&pages);
        into.put_wides(placed, |row| cells.get(row).and_then(&self.value));
    }
}

/// A column of strings or binary values that are extracted from cells.
pub(crate) struct BytesCells<T: Cell, F> {
    pub(crate) segments: Arc<Vec<FrozenPages<T>>>,
    pub(crate) value: F,
}

impl<T: Cell + Send + Sync, F: Fn(&T) -> Option<&[u8]> + Send> Find for BytesCells<T, F> {
    fn find<'t>(&'t self, placed: Placed<'_>, into: &mut Gathered<'t>) {
        let pages: Vec<_> = self.segments.iter().map(Some).collect();
        let mut cells = Cells::new(&pages);
        into.put_bytes(placed, |row| cells.get(row).and_then(&self.value));
    }
}
