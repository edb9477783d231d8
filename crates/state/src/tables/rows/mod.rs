//! Stores whole rows by slot, each contiguous in memory. This suits state that is read and replaced one row at a time.
//!
//! Snapshots convert the rows back into columns.

mod fields;
mod frozen;
mod growing;
mod packed;
mod table;

use std::sync::Arc;

use weir_types::copy::{BLOCK, append};
use weir_types::{Error, Result};

use crate::tables::arena::{Arena, FrozenArena};
use crate::tables::memory::Memory;
use crate::tables::values::{Form, Values};
pub use fields::RowFields;
pub use frozen::{FrozenPacked, FrozenRows, packed_column};
use growing::{FrozenGrowing, Growing};
pub use packed::{Layout, PackedRow};
pub use table::RowTable;

/// Packed rows by slot.
#[derive(Debug)]
pub struct PackedRows {
    layout: Arc<Layout>,
    rows: Bytes,
    /// Scratch buffers for packing a row: `head` for the part before the strings, and `packed` for the whole row.
    head: Vec<u8>,
    packed: Vec<u8>,
    /// The size in bytes of the largest row ever stored.
    widest: usize,
}

/// The storage for the bytes of packed rows.
#[derive(Debug)]
enum Bytes {
    Changing(Arena),
    Growing(Growing),
}

/// The storage for the bytes of packed rows, as of a snapshot.
#[derive(Clone, Debug)]
enum FrozenBytes {
    Changing(FrozenArena),
    Growing(FrozenGrowing),
}

impl Bytes {
    #[inline]
    fn get(&self, slot: u32) -> &[u8] {
        match self {
            Bytes::Changing(rows) => rows.get(slot),
            Bytes::Growing(rows) => rows.get(slot),
        }
    }

    fn slots(&self) -> usize {
        match self {
            Bytes::Changing(rows) => rows.slots(),
            Bytes::Growing(rows) => rows.slots(),
        }
    }
}

impl FrozenBytes {
    #[inline]
    fn get(&self, slot: u32) -> &[u8] {
        match self {
            FrozenBytes::Changing(rows) => rows.get(slot),
            FrozenBytes::Growing(rows) => rows.get(slot),
        }
    }
}

fn stays() -> Error {
    Error::internal("cannot modify a row of an append-only state table")
}

impl PackedRows {
    /// Creates an empty collection for rows whose columns have the given forms.
    pub fn new(forms: &[Form]) -> Self {
        Self {
            layout: Arc::new(Layout::new(forms)),
            rows: Bytes::Changing(Arena::default()),
            head: Vec::new(),
            packed: Vec::new(),
            widest: 0,
        }
    }

    /// Sets whether the storage is append-only, which has less overhead per row. Must be called before any row is
    /// added.
    fn set_growing(&mut self, growing: bool) {
        self.rows = if growing { Bytes::Growing(Growing::default()) } else { Bytes::Changing(Arena::default()) };
    }

    /// Returns the row layout, which is fixed once the first row has been stored.
    pub fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    /// Stores row `row` of the columns `values` in `slot`, which is either the next new slot or an existing one.
    ///
    /// # Errors
    /// `UNSUPPORTED` for a row of more than 4 GiB.
    pub fn put(&mut self, slot: u32, values: &[Values], row: usize) -> Result<()> {
        if self.rows.slots() == 0 {
            self.layout = Arc::new(Layout::clone(&self.layout).near(values, row));
        }
        let layout = &self.layout;
        let fresh = slot as usize == self.rows.slots();
        self.head.resize(layout.head_room().max(BLOCK), 0);
        let (head, strings) = layout.pack_head(values, row, &mut self.head);
        // Write the strings directly to their final location, because they make up most of the row.
        let write = |into: &mut Vec<u8>| {
            append(into, &self.head, head);
            layout.pack_strings(values, row, into);
        };
        self.widest = self.widest.max(head + strings);
        match &mut self.rows {
            Bytes::Growing(rows) if fresh => rows.push(head + strings, write),
            Bytes::Growing(_) => Err(stays()),
            Bytes::Changing(rows) if fresh => rows.push_with(head + strings, write),
            Bytes::Changing(rows) => {
                self.packed.clear();
                write(&mut self.packed);
                rows.overwrite(slot, &self.packed)
            }
        }
    }

    /// Whether a slot holds a row.
    #[inline]
    pub fn holds(&self, slot: u32) -> bool {
        (slot as usize) < self.rows.slots() && !self.rows.get(slot).is_empty()
    }

    /// Returns the row in `slot`, which must be occupied.
    #[inline]
    pub fn get(&self, slot: u32) -> PackedRow<'_> {
        PackedRow { layout: &self.layout, bytes: self.rows.get(slot) }
    }

    /// Loads the rows in `slots` into the CPU cache.
    fn prefetch(&self, slots: &[u32]) {
        match &self.rows {
            Bytes::Changing(rows) => rows.prefetch(slots),
            Bytes::Growing(_) => PackedRow::prefetch(slots.iter().map(|&slot| self.get(slot))),
        }
    }

    /// Returns the size in bytes of the largest row ever stored.
    pub fn widest(&self) -> usize {
        self.widest
    }

    /// Returns the size of the row in `slot` without reading the row. See [`RowTable::row_bytes`].
    #[inline]
    pub fn row_bytes(&self, slot: u32) -> usize {
        match &self.rows {
            Bytes::Changing(rows) => rows.len_of(slot),
            Bytes::Growing(rows) => rows.len_of(slot),
        }
    }

    /// Returns the total size of all rows, excluding per-slot overhead.
    fn all_row_bytes(&self) -> usize {
        match &self.rows {
            Bytes::Changing(rows) => rows.value_bytes(),
            Bytes::Growing(rows) => rows.row_bytes(),
        }
    }

    /// Frees the row in `slot`.
    ///
    /// # Errors
    /// `UNSUPPORTED` as for [`PackedRows::put`].
    pub fn remove(&mut self, slot: u32) -> Result<()> {
        match &mut self.rows {
            Bytes::Changing(rows) => rows.remove(slot),
            Bytes::Growing(_) => Err(stays()),
        }
    }

    /// Shares all rows with a snapshot.
    pub fn freeze(&mut self, memory: &Memory) -> FrozenPacked {
        let rows = match &mut self.rows {
            Bytes::Changing(rows) => FrozenBytes::Changing(rows.freeze(memory)),
            Bytes::Growing(rows) => FrozenBytes::Growing(rows.freeze(memory)),
        };
        FrozenPacked { layout: Arc::clone(&self.layout), rows }
    }

    /// Returns the memory usage in bytes.
    pub fn bytes(&self) -> usize {
        match &self.rows {
            Bytes::Changing(rows) => rows.bytes(),
            Bytes::Growing(rows) => rows.bytes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, Decimal128Array, Float64Array, Int32Array, StringArray};

    use super::*;

    #[test]
    fn packed_rows_round_trip() {
        let columns: Vec<ArrayRef> = vec![
            Arc::new(StringArray::from(vec![Some("ab"), None, Some("")])),
            Arc::new(Int32Array::from(vec![Some(-7), Some(7), None])),
            Arc::new(Decimal128Array::from(vec![Some(i128::MIN), None, Some(3)])),
            Arc::new(StringArray::from(vec![Some("c"), Some("defgh"), None])),
            Arc::new(Float64Array::from(vec![Some(-0.0), None, Some(1.5)])),
            Arc::new(StringArray::from(vec![None, Some("i"), Some("jk")])),
        ];
        let values: Vec<Values> = columns.iter().map(|column| Values::new(column).unwrap()).collect();
        let forms: Vec<Form> = columns.iter().map(|column| Form::of(column.data_type()).unwrap()).collect();
        let mut rows = PackedRows::new(&forms);
        (0..3).for_each(|row| rows.put(row as u32, &values, row).unwrap());
        let texts = |slot, column| rows.get(slot).bytes(column).map(|bytes| std::str::from_utf8(bytes).unwrap());
        assert_eq!([texts(0, 0), texts(0, 3), texts(0, 5)], [Some("ab"), Some("c"), None]);
        assert_eq!([texts(1, 0), texts(1, 3), texts(1, 5)], [None, Some("defgh"), Some("i")]);
        assert_eq!([texts(2, 0), texts(2, 3), texts(2, 5)], [Some(""), None, Some("jk")]);
        assert_eq!([0, 1, 2].map(|slot| rows.get(slot).word(1)), [Some(-7), Some(7), None]);
        assert_eq!([0, 1, 2].map(|slot| rows.get(slot).wide(2)), [Some(i128::MIN), None, Some(3)]);
        assert_eq!([0, 1, 2].map(|slot| rows.get(slot).float(4)), [Some(-0.0), None, Some(1.5)]);
    }

    #[test]
    fn a_shorter_row_in_the_place_of_a_longer_one_has_its_own_content() {
        let texts: ArrayRef = Arc::new(StringArray::from(vec!["a long one", "short", "short"]));
        let values = [Values::new(&texts).unwrap()];
        let mut rows = PackedRows::new(&[Form::Bytes]);
        rows.put(0, &values, 0).unwrap();
        rows.put(1, &values, 1).unwrap();
        assert_ne!(rows.get(0).content(), rows.get(1).content());
        rows.put(0, &values, 2).unwrap();
        assert_eq!(rows.get(0).bytes(0), Some(b"short".as_slice()));
        assert_eq!(rows.get(0).content(), rows.get(1).content());
    }
}
