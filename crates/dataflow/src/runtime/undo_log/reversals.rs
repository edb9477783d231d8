//! Derives reversals from a changelog, and holds them until the replay has had its chance to write their keys.

use std::sync::Arc;

use arrow::array::{RecordBatch, UInt32Array, new_null_array};
use arrow::compute::{cast, take_record_batch};
use arrow::row::{RowConverter, Rows, SortField};
use arrow_schema::{ArrowError, Field, Schema, SchemaRef};
use hashbrown::{HashMap, HashSet};
use weir_types::{Error, Result};

use weir_operators::element::{Batch, RowOp};

/// The memory for keys that have been logged. A forgotten key is only logged again.
const LOGGED_BYTES_MAX: usize = 32 << 20;
/// The memory that a hash table uses for a key, besides the key's bytes.
const ENTRY_BYTES: usize = 48;

/// Encodes the primary keys of rows as bytes.
struct KeyEncoder {
    columns: Vec<usize>,
    converter: RowConverter,
}

impl KeyEncoder {
    fn new(schema: &SchemaRef, columns: &[usize]) -> Result<Self> {
        let fields = columns.iter().map(|column| SortField::new(schema.field(*column).data_type().clone()));
        Ok(Self { columns: columns.to_vec(), converter: RowConverter::new(fields.collect()).map_err(failed)? })
    }

    fn keys(&self, rows: &RecordBatch) -> Result<Rows> {
        let columns: Vec<_> = self.columns.iter().map(|column| Arc::clone(rows.column(*column))).collect();
        self.converter.convert_columns(&columns).map_err(failed)
    }
}

/// Finds the first change of each key after a barrier.
pub(super) struct FirstChanges {
    /// `None` if all changes are logged.
    encoder: Option<KeyEncoder>,
    /// Whether every updated row is retracted first, so that a key which begins with `+U` had no row.
    has_old_rows: bool,
    logged: HashSet<Box<[u8]>>,
    logged_bytes: usize,
}

impl FirstChanges {
    pub(super) fn new(schema: SchemaRef, key: Option<&[usize]>, has_old_rows: bool) -> Result<Self> {
        let encoder = key.map(|key| KeyEncoder::new(&schema, key)).transpose()?;
        Ok(Self { encoder, has_old_rows, logged: HashSet::new(), logged_bytes: 0 })
    }

    /// Returns the reversals that must be durable before a batch is written, in the order of their changes.
    pub(super) fn reversals(&mut self, batch: &Batch) -> Result<Option<Batch>> {
        if self.logged_bytes > LOGGED_BYTES_MAX {
            self.clear();
        }
        let keys = self.encoder.as_ref().map(|encoder| encoder.keys(&batch.rows)).transpose()?;
        let mut rows = Vec::new();
        let mut ops = Vec::new();
        for row in 0..batch.len() {
            if keys.as_ref().is_some_and(|keys| !self.is_first(keys.row(row).data())) {
                continue;
            }
            let reversal = match op_of(batch, row) {
                RowOp::UpdateBefore | RowOp::Delete => RowOp::Insert,
                RowOp::UpdateAfter if !self.has_old_rows => continue,
                RowOp::Insert | RowOp::UpdateAfter => RowOp::Delete,
                RowOp::Refresh => continue,
            };
            rows.push(row as u32);
            ops.push(reversal as u8);
        }
        if rows.is_empty() {
            return Ok(None);
        }
        Ok(Some(Batch { ops: Some(ops.into()), ..select(batch, rows)? }))
    }

    fn is_first(&mut self, key: &[u8]) -> bool {
        if self.logged.contains(key) {
            return false;
        }
        self.logged_bytes += key.len() + ENTRY_BYTES;
        self.logged.insert(key.into())
    }

    /// Begins the period after a barrier.
    pub(super) fn clear(&mut self) {
        self.logged.clear();
        self.logged_bytes = 0;
    }
}

/// The reversals that wait for the replay. Most are discarded, because the replay writes their keys again.
pub(super) struct HeldReversals {
    encoder: KeyEncoder,
    batches: Vec<Batch>,
    /// The batch and the row of each key's reversal.
    index: HashMap<Box<[u8]>, (usize, u32)>,
    bytes: usize,
}

impl HeldReversals {
    pub(super) fn new(schema: &SchemaRef, key: &[usize]) -> Result<Self> {
        Ok(Self { encoder: KeyEncoder::new(schema, key)?, batches: Vec::new(), index: HashMap::new(), bytes: 0 })
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds reversals in the order in which they would be applied, so that a later one replaces an earlier one.
    pub(super) fn add(&mut self, reversals: Batch) -> Result<()> {
        for (row, key) in (0..).zip(self.encoder.keys(&reversals.rows)?.iter()) {
            self.bytes += key.data().len() + ENTRY_BYTES;
            self.index.insert(key.data().into(), (self.batches.len(), row));
        }
        self.bytes += reversals.bytes();
        self.batches.push(reversals);
        Ok(())
    }

    /// Discards the reversals of the keys that a batch writes.
    pub(super) fn discard(&mut self, batch: &Batch) -> Result<()> {
        if !self.index.is_empty() {
            for key in self.encoder.keys(&batch.rows)?.iter() {
                self.index.remove(key.data());
            }
        }
        Ok(())
    }

    /// Removes and returns all reversals. Deletes come first, because they can free the value of a unique key.
    pub(super) fn release(&mut self) -> Result<Vec<Batch>> {
        let released = self.remaining()?;
        self.batches = Vec::new();
        self.index = HashMap::new();
        self.bytes = 0;
        Ok(released)
    }

    /// Returns the reversals that have not been discarded, in the order of [`HeldReversals::release`].
    pub(super) fn remaining(&self) -> Result<Vec<Batch>> {
        let batches = &self.batches;
        let mut rows = vec![Vec::new(); batches.len()];
        for (batch, row) in self.index.values() {
            rows[*batch].push(*row);
        }
        rows.iter_mut().for_each(|rows| rows.sort_unstable());
        let mut released = Vec::new();
        for op in [RowOp::Delete, RowOp::Insert] {
            for (batch, rows) in batches.iter().zip(&rows) {
                let rows: Vec<u32> = rows.iter().copied().filter(|row| op_of(batch, *row as usize) == op).collect();
                if !rows.is_empty() {
                    released.push(select(batch, rows)?);
                }
            }
        }
        Ok(released)
    }
}

/// Returns reversals in the columns of the sink, which an edit of the job may have changed.
///
/// A row that lacks a value cannot be restored, so only the deletes remain. The update that has changed the columns writes
/// all rows of its snapshot anyway.
pub(super) fn converted(reversals: &Batch, schema: &SchemaRef) -> Result<Batch> {
    let mut is_complete = true;
    let mut columns = Vec::new();
    for field in schema.fields() {
        let stored = reversals.rows.column_by_name(field.name());
        let cast = stored.and_then(|stored| cast(stored, field.data_type()).ok());
        is_complete &= stored.zip(cast.as_ref()).is_some_and(|(stored, cast)| stored.null_count() == cast.null_count());
        columns.push(cast.unwrap_or_else(|| new_null_array(field.data_type(), reversals.len())));
    }
    let ops = reversals.ops.clone();
    if is_complete && let Ok(rows) = RecordBatch::try_new(Arc::clone(schema), columns.clone()) {
        return Ok(Batch { rows, ops });
    }
    let fields: Vec<Field> = schema.fields().iter().map(|field| Field::clone(field).with_nullable(true)).collect();
    let rows = RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).map_err(failed)?;
    let deletes = (0..reversals.len() as u32).filter(|row| op_of(reversals, *row as usize) == RowOp::Delete);
    select(&Batch { rows, ops }, deletes.collect())
}

/// Turns every reversal into the delete of its key.
pub(super) fn as_deletes(reversals: Batch) -> Batch {
    Batch { ops: Some(vec![RowOp::Delete as u8; reversals.len()].into()), ..reversals }
}

/// Returns the rows of a batch for which `mask` is set.
pub(super) fn filter(batch: &Batch, mask: &[bool]) -> Result<Batch> {
    select(batch, (0..).zip(mask).filter(|(_, is_set)| **is_set).map(|(row, _)| row).collect())
}

/// Returns the rows of a batch from the last to the first.
pub(super) fn backwards(batch: &Batch) -> Result<Batch> {
    select(batch, (0..batch.len() as u32).rev().collect())
}

/// Removes the `-U` rows of a batch. The result may be empty.
pub(super) fn without_update_before(batch: &Batch) -> Result<Batch> {
    let rows: Vec<u32> =
        (0..batch.len() as u32).filter(|row| op_of(batch, *row as usize) != RowOp::UpdateBefore).collect();
    if rows.len() == batch.len() { Ok(batch.clone()) } else { select(batch, rows) }
}

fn op_of(batch: &Batch, row: usize) -> RowOp {
    const OPS: [RowOp; 4] = [RowOp::Insert, RowOp::UpdateBefore, RowOp::UpdateAfter, RowOp::Delete];
    batch.ops.as_ref().and_then(|ops| OPS.get(usize::from(ops[row])).copied()).unwrap_or(RowOp::Insert)
}

fn select(batch: &Batch, rows: Vec<u32>) -> Result<Batch> {
    let ops = batch.ops.as_ref().map(|ops| rows.iter().map(|row| ops[*row as usize]).collect());
    Ok(Batch { rows: take_record_batch(&batch.rows, &UInt32Array::from(rows)).map_err(failed)?, ops })
}

pub(super) fn failed(error: ArrowError) -> Error {
    Error::internal("could not process the undo log of a sink").with_detail(error.to_string())
}
