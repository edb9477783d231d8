//! Converts between the columns of a table and the bytes of a run's entries, which are in Arrow's row format.

use std::io::Write;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::{Field, Int64Type, Schema, SchemaRef, UInt64Type};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, Rows, SortField};
use weir_state::columns;
use weir_state::key_hash::{EMPTY_KEY_HASH, hash_keys};
use weir_state::schema::{GROUPS, NUMBER};
use weir_types::materialized::{MaterializedTable, RowLayout};
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::run::{RunKind, RunWriter};

/// The version of the format of runs and entries. Runs of other versions are never opened.
const FORMAT: u32 = 1;
/// The id of the state column that counts the copies of a row.
const COPIES: &str = "agg0.count";

/// The encoding of one table's rows.
#[derive(Debug)]
pub(super) struct RowCodec {
    /// The table's columns, all of them nullable.
    pub(super) schema: SchemaRef,
    pub(super) is_counted: bool,
    /// The table's columns in the order of their encoding, which begins with the `key_count` hashed columns.
    order: Vec<usize>,
    key_count: usize,
    keys: RowConverter,
    rows: RowConverter,
    /// A hash of everything that determines the meaning of the bytes.
    pub(super) fingerprint: u64,
}

impl RowCodec {
    pub(super) fn new(table: &MaterializedTable) -> Result<Self> {
        let fields = table.schema.fields();
        let mut order = table.hashed_columns();
        let key_count = order.len();
        let values: Vec<usize> = (0..fields.len()).filter(|column| !order.contains(column)).collect();
        order.extend(values);
        if order.len() != fields.len() {
            return Err(Error::new(Code::Corrupt, format!("the key of materialized table {} is invalid", table.name)));
        }
        let converter = |columns: &[usize]| {
            let sort_field = |column: &usize| SortField::new(fields[*column].data_type().clone());
            RowConverter::new(columns.iter().map(sort_field).collect()).map_err(failed)
        };
        let nullable = fields.iter().map(|field| Field::new(field.name(), field.data_type().clone(), true));
        let columns: Vec<_> = fields.iter().map(|field| (field.name(), field.data_type().to_string())).collect();
        Ok(Self {
            schema: Arc::new(Schema::new(nullable.collect::<Vec<_>>())),
            is_counted: table.layout == RowLayout::Counted,
            keys: converter(&order[..key_count])?,
            rows: converter(&order)?,
            fingerprint: xxh3_64(format!("{FORMAT} {columns:?} {:?}", table.layout).as_bytes()),
            order,
            key_count,
        })
    }

    /// Returns the name of the state table that has the rows.
    pub(super) fn state_table(&self) -> &'static str {
        if self.is_counted { GROUPS } else { "rows" }
    }

    /// Appends a block of a state file to a run.
    pub(super) fn copy(&self, block: &RecordBatch, kind: RunKind, run: &mut RunWriter<impl Write>) -> Result<()> {
        let missing =
            |id: &str| Error::new(Code::Corrupt, format!("the state of a materialized table lacks column {id}"));
        let find = |id: &str| {
            let position = block.schema_ref().fields().iter().position(|field| columns::id(field) == id);
            position.map(|position| block.column(position))
        };
        let stored = |place: usize| {
            let id = place
                .checked_sub(self.key_count)
                .map_or_else(|| format!("key{place}"), |index| format!("value{index}"));
            let data_type = self.schema.field(self.order[place]).data_type();
            arrow::compute::cast(find(&id).ok_or_else(|| missing(&id))?, data_type).map_err(failed)
        };
        let column_count = match kind {
            RunKind::Rows => self.order.len(),
            RunKind::Tombstones => self.key_count,
            RunKind::ErasedHashes => 0,
        };
        let arrays = (0..column_count).map(stored).collect::<Result<Vec<_>>>()?;
        let keys = encode(&self.keys, &arrays[..self.key_count.min(column_count)])?;
        let rows = if column_count > self.key_count { encode(&self.rows, &arrays)? } else { None };
        let ordinals = find(if self.is_counted { COPIES } else { NUMBER })
            .and_then(|ordinals| ordinals.as_primitive_opt::<Int64Type>());
        if self.is_counted && kind == RunKind::Rows && ordinals.is_none() {
            return Err(missing(COPIES));
        }
        let hashes = block.columns().first().and_then(|hashes| hashes.as_primitive_opt::<UInt64Type>());
        for (index, hash) in hashes.ok_or_else(|| missing("key_hash"))?.values().iter().enumerate() {
            let key = keys.as_ref().map_or(&[][..], |keys| keys.row(index).data());
            let bytes = rows.as_ref().map_or(key, |rows| rows.row(index).data());
            let ordinal =
                ordinals.filter(|ordinals| ordinals.is_valid(index)).map_or(0, |ordinals| ordinals.value(index));
            run.push(*hash, ordinal, key.len(), bytes).map_err(|error| super::store::write_error(&error))?;
        }
        Ok(())
    }

    /// Returns the distinct keys in `columns` with their hashes, in the order of the hashes.
    pub(super) fn encode_keys(&self, columns: &[ArrayRef]) -> Result<Vec<(u64, Vec<u8>)>> {
        let Some(rows) = encode(&self.keys, columns)? else { return Ok(vec![(EMPTY_KEY_HASH, Vec::new())]) };
        let mut hashes = Vec::new();
        hash_keys(columns, &mut hashes)?;
        let mut keys: Vec<_> = hashes.into_iter().zip(rows.iter().map(|row| row.data().to_vec())).collect();
        keys.sort_unstable();
        keys.dedup();
        Ok(keys)
    }

    pub(super) fn decode<'a>(&self, rows: impl Iterator<Item = &'a [u8]>) -> Result<RecordBatch> {
        let parser = self.rows.parser();
        let rows: Vec<&[u8]> = rows.collect();
        let arrays = self.rows.convert_rows(rows.iter().map(|bytes| parser.parse(bytes))).map_err(failed)?;
        let mut columns: Vec<(usize, ArrayRef)> = self.order.iter().copied().zip(arrays).collect();
        columns.sort_unstable_by_key(|(column, _)| *column);
        let columns = columns.into_iter().map(|(_, array)| array).collect();
        RecordBatch::try_new(Arc::clone(&self.schema), columns).map_err(failed)
    }
}

/// Encodes rows, unless they have no columns.
fn encode(converter: &RowConverter, columns: &[ArrayRef]) -> Result<Option<Rows>> {
    (!columns.is_empty()).then(|| converter.convert_columns(columns)).transpose().map_err(failed)
}

fn failed(error: ArrowError) -> Error {
    Error::internal("could not convert the rows of a materialized table").with_detail(error.to_string())
}
