//! Converts between the columns of a table and the entries of its runs.
//!
//! ```text
//! key   = sort_key (0x01 cell)…           the cells of the key columns that the sort key does not determine
//! value = hash:u64 ordinal (length cell)…  a cell for each column, or none in a tombstone
//! ```
//!
//! A cell is one value in Arrow's row format, so a reader decodes only the columns that it needs. Ordinals and lengths are
//! LEB128 numbers. The key of an erased hash is that hash in big-endian order, and its value is empty.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, RecordBatch};
use arrow::datatypes::{Field, Int64Type, Schema, SchemaRef, UInt64Type};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, Rows, SortField};
use bytes::{Buf, BufMut};
use weir_pg_catalog::IndexColumn;
use weir_sorted_runs::Entry;
use weir_state::columns;
use weir_state::schema::{GROUPS, NUMBER};
use weir_types::materialized::{MaterializedTable, RowLayout};
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::layers::RunKind;
use super::sort_key::{SortKey, is_lossless, is_sortable};

/// Part of every fingerprint, and therefore of every position. It stays the same when the format of runs changes.
const FINGERPRINT_VERSION: u32 = 1;
/// The id of the state column that counts the copies of a row.
const COPIES: &str = "agg0.count";

/// The encoding of one table's rows.
#[derive(Debug)]
pub(super) struct RowCodec {
    /// The table's columns, all of them nullable.
    pub(super) schema: SchemaRef,
    pub(super) is_counted: bool,
    /// The columns that identify a row.
    pub(super) key: Vec<usize>,
    /// The first of these columns, as far as they are sortable.
    pub(super) sort_key: SortKey,
    /// The places in `key` of the columns whose cells follow the sort key.
    tie_breakers: Vec<usize>,
    cells: Vec<RowConverter>,
    /// A hash of the columns and the key.
    pub(super) fingerprint: u64,
}

/// The value of an entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredValue<'a> {
    /// The hash by which the job partitions the row.
    pub(super) hash: u64,
    /// The row's number among those of its key, or its number of copies in a table without a key.
    pub(super) ordinal: i64,
    pub(super) cells: &'a [u8],
}

impl<'a> StoredValue<'a> {
    pub(super) fn parse(mut bytes: &'a [u8]) -> Self {
        let hash = bytes.try_get_u64_le().unwrap_or_default();
        Self { hash, ordinal: take_number(&mut bytes).cast_signed(), cells: bytes }
    }
}

impl RowCodec {
    pub(super) fn new(table: &MaterializedTable) -> Result<Self> {
        let fields = table.schema.fields();
        let key = table.hashed_columns();
        if key.iter().enumerate().any(|(place, column)| *column >= fields.len() || key[..place].contains(column)) {
            return Err(Error::new(Code::Corrupt, format!("the key of materialized table {} is invalid", table.name)));
        }
        let sorted = key.iter().copied().take_while(|column| is_sortable(fields[*column].data_type()));
        let sort_key = SortKey::new(&table.schema, sorted.map(IndexColumn::ascending));
        let sorted_count = sort_key.columns().len();
        let is_tie_breaker = |place: &usize| *place >= sorted_count || !is_lossless(fields[key[*place]].data_type());
        let cells = fields.iter().map(|field| RowConverter::new(vec![SortField::new(field.data_type().clone())]));
        let nullable = fields.iter().map(|field| Field::new(field.name(), field.data_type().clone(), true));
        let columns: Vec<_> = fields.iter().map(|field| (field.name(), field.data_type().to_string())).collect();
        Ok(Self {
            schema: Arc::new(Schema::new(nullable.collect::<Vec<_>>())),
            is_counted: table.layout == RowLayout::Counted,
            tie_breakers: (0..key.len()).filter(is_tie_breaker).collect(),
            key,
            sort_key,
            cells: cells.collect::<Result<_, _>>().map_err(failed)?,
            fingerprint: xxh3_64(format!("{FINGERPRINT_VERSION} {columns:?} {:?}", table.layout).as_bytes()),
        })
    }

    /// Returns the name of the state table that has the rows.
    pub(super) fn state_table(&self) -> &'static str {
        if self.is_counted { GROUPS } else { "rows" }
    }

    /// Returns whether the sort key is the whole key of an entry.
    pub(super) fn has_complete_sort_key(&self) -> bool {
        self.tie_breakers.is_empty()
    }

    /// Returns a function that appends the entry key of a row. `keys` are the columns that identify the rows.
    pub(super) fn key_encoder(&self, keys: &[ArrayRef]) -> Result<impl Fn(usize, &mut Vec<u8>) + use<>> {
        let sort_key = self.sort_key.encoder(keys).map_err(failed)?;
        let cells =
            |place: &usize| self.cells[self.key[*place]].convert_columns(&keys[*place..=*place]).map_err(failed);
        let tie_breakers: Vec<Rows> = self.tie_breakers.iter().map(cells).collect::<Result<_>>()?;
        Ok(move |row: usize, key: &mut Vec<u8>| {
            sort_key.append(row, key);
            for column in &tie_breakers {
                key.push(1);
                key.extend_from_slice(column.row(row).data());
            }
        })
    }

    /// Passes the entries for a block of a state file to `push`.
    pub(super) fn encode(
        &self,
        block: &RecordBatch,
        kind: RunKind,
        push: &mut dyn FnMut(Entry<'_>) -> Result<()>,
    ) -> Result<()> {
        let hashes = block.columns().first().and_then(|hashes| hashes.as_primitive_opt::<UInt64Type>());
        let hashes = hashes.ok_or_else(|| missing("key_hash"))?.values();
        let ordinals = find(block, if self.is_counted { COPIES } else { NUMBER })
            .and_then(|ordinals| ordinals.as_primitive_opt::<Int64Type>());
        self.encode_columns(kind, hashes, ordinals, &|column| self.stored_column(block, *column), push)
    }

    /// Passes the entries for some rows to `push`. `stored` returns one of the table's columns for these rows.
    pub(super) fn encode_columns(
        &self,
        kind: RunKind,
        hashes: &[u64],
        ordinals: Option<&Int64Array>,
        stored: &dyn Fn(&usize) -> Result<ArrayRef>,
        push: &mut dyn FnMut(Entry<'_>) -> Result<()>,
    ) -> Result<()> {
        if kind == RunKind::ErasedHashes {
            return hashes.iter().try_for_each(|hash| push(Entry { key: &hash.to_be_bytes(), value: &[] }));
        }
        let cells = |column: &usize| self.cells[*column].convert_columns(&[stored(column)?]).map_err(failed);
        let keys = self.key.iter().map(stored).collect::<Result<Vec<_>>>()?;
        let append_key = self.key_encoder(&keys)?;
        let column_count = if kind == RunKind::Rows { self.cells.len() } else { 0 };
        let columns: Vec<Rows> = (0..column_count).map(|column| cells(&column)).collect::<Result<_>>()?;
        if self.is_counted && kind == RunKind::Rows && ordinals.is_none() {
            return Err(missing(COPIES));
        }
        let mut key = Vec::new();
        let mut value = Vec::new();
        for (row, hash) in hashes.iter().enumerate() {
            key.clear();
            append_key(row, &mut key);
            let ordinal = ordinals.filter(|ordinals| ordinals.is_valid(row)).map_or(0, |ordinals| ordinals.value(row));
            value.clear();
            value.put_u64_le(*hash);
            put_number(&mut value, ordinal.cast_unsigned());
            for cell in columns.iter().map(|column| column.row(row).data()) {
                put_number(&mut value, cell.len() as u64);
                value.extend_from_slice(cell);
            }
            push(Entry { key: &key, value: &value })?;
        }
        Ok(())
    }

    /// Returns a column of the table from a block of its state, which numbers the key columns and the others separately.
    fn stored_column(&self, block: &RecordBatch, column: usize) -> Result<ArrayRef> {
        let id = match self.key.iter().position(|own| *own == column) {
            Some(place) => format!("key{place}"),
            None => format!("value{}", (0..column).filter(|earlier| !self.key.contains(earlier)).count()),
        };
        let array = find(block, &id).ok_or_else(|| missing(&id))?;
        arrow::compute::cast(array, self.schema.field(column).data_type()).map_err(failed)
    }

    /// Decodes some columns from the cells of rows.
    pub(super) fn decode(&self, rows: &RowBuffer, columns: &[usize]) -> Result<Vec<ArrayRef>> {
        let width = columns.iter().max().map_or(0, |last| last + 1);
        let mut cells = Vec::with_capacity(rows.row_count() * width);
        for mut row in rows.iter() {
            for _ in 0..width {
                let length = take_number(&mut row) as usize;
                cells.push(row.split_off(..length).ok_or_else(|| Error::internal("a stored row is incomplete"))?);
            }
        }
        let mut arrays = Vec::with_capacity(columns.len());
        for column in columns {
            let converter = &self.cells[*column];
            let parser = converter.parser();
            let own = cells.iter().skip(*column).step_by(width);
            arrays.extend(converter.convert_rows(own.map(|cell| parser.parse(cell))).map_err(failed)?);
        }
        Ok(arrays)
    }
}

/// A list of byte strings in one allocation.
#[derive(Debug, Default)]
pub(super) struct RowBuffer {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl RowBuffer {
    pub(super) fn push(&mut self, row: &[u8]) {
        self.bytes.extend_from_slice(row);
        self.ends.push(self.bytes.len());
    }

    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }

    pub(super) fn row_count(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn get(&self, row: usize) -> &[u8] {
        &self.bytes[row.checked_sub(1).map_or(0, |previous| self.ends[previous])..self.ends[row]]
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.row_count()).map(|row| self.get(row))
    }
}

pub(super) fn put_number(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

pub(super) fn take_number(bytes: &mut &[u8]) -> u64 {
    let mut number = 0;
    let mut shift = 0_u32;
    while let Some(byte) = bytes.split_off_first() {
        number |= u64::from(byte & 0x7f).wrapping_shl(shift);
        if *byte < 0x80 {
            break;
        }
        shift = shift.wrapping_add(7);
    }
    number
}

fn find<'a>(block: &'a RecordBatch, id: &str) -> Option<&'a ArrayRef> {
    let position = block.schema_ref().fields().iter().position(|field| columns::id(field) == id)?;
    Some(block.column(position))
}

fn missing(id: &str) -> Error {
    Error::new(Code::Corrupt, format!("the state of a materialized table lacks column {id}"))
}

pub(super) fn failed(error: ArrowError) -> Error {
    Error::internal("could not convert the rows of a materialized table").with_detail(error.to_string())
}
