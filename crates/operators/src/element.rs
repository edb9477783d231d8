//! The stream elements that flow between operators. Elements keep their order within a channel, but there is no order
//! across channels.

use std::sync::Arc;

use std::time::Duration;

use arrow::array::{
    Array, ArrayData, ArrayRef, AsArray, ListArray, RecordBatch, RecordBatchOptions, StructArray, UInt8Array,
};
use arrow::buffer::ScalarBuffer;
use arrow::compute::concat_batches;
use arrow_schema::DataType;
use weir_state::nested;
use weir_types::snapshot::Barrier;
use weir_types::{Error, Result};

use crate::portion::take_rows;

/// The kind of change that a row represents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum RowOp {
    /// `+I`
    Insert = 0,
    /// `-U`: the old version of a row that changes.
    UpdateBefore = 1,
    /// `+U`: the new version of a row that changes.
    UpdateAfter = 2,
    /// `-D`
    Delete = 3,
    /// An earlier row is still part of the result, so the TTL of the state that was derived from it restarts. It changes no
    /// result, can occur on an insert-only edge, and reaches neither sinks nor snapshots.
    Refresh = 4,
}

/// A batch of rows, each with its change kind.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The rows; never empty.
    pub rows: RecordBatch,
    /// The [`RowOp`] discriminant of each row, or `None` if all rows are inserts.
    pub ops: Option<ScalarBuffer<u8>>,
}

impl Batch {
    /// Creates a batch in which all rows are inserts.
    pub fn inserts(rows: RecordBatch) -> Self {
        Self { rows, ops: None }
    }

    /// Creates a batch in which every row is a delete.
    pub(crate) fn deletes(rows: RecordBatch) -> Self {
        Self { ops: Some(vec![RowOp::Delete as u8; rows.num_rows()].into()), rows }
    }

    /// Creates a batch in which all rows are [refreshes](RowOp::Refresh).
    pub fn refreshes(rows: RecordBatch) -> Self {
        let ops = Some(vec![RowOp::Refresh as u8; rows.num_rows()].into());
        Self { rows, ops }
    }

    /// Returns whether all rows are refreshes. A chain never passes refreshes and changes to an operator in one batch.
    pub fn is_refresh(&self) -> bool {
        self.ops.as_ref().is_some_and(|ops| !ops.is_empty() && ops.iter().all(|op| *op == RowOp::Refresh as u8))
    }

    /// Splits the batch into its changes and its refreshes.
    pub fn split_refreshes(self) -> Result<(Option<Self>, Option<Self>)> {
        let Some(ops) = self.ops.as_ref().filter(|ops| ops.contains(&(RowOp::Refresh as u8))) else {
            return Ok((Some(self), None));
        };
        let (refreshes, changes): (Vec<u32>, Vec<u32>) =
            (0..self.len() as u32).partition(|row| ops[*row as usize] == RowOp::Refresh as u8);
        if changes.is_empty() {
            return Ok((None, Some(self)));
        }
        let mut changes = take_rows(&self, changes)?;
        changes.ops.take_if(|ops| ops.iter().all(|op| *op == RowOp::Insert as u8));
        Ok((Some(changes), Some(take_rows(&self, refreshes)?)))
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.rows.num_rows()
    }

    /// Whether there are no rows, which never holds for a batch in a channel.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the size of the rows in bytes, excluding the parts of shared buffers that are outside this slice.
    pub fn bytes(&self) -> usize {
        let rows: usize = self.rows.columns().iter().map(column_bytes).sum();
        rows + self.ops.as_ref().map_or(0, |ops| ops.len())
    }

    /// See [`row_bytes`].
    pub fn row_bytes(&self) -> Vec<u32> {
        row_bytes(self.rows.columns(), self.len())
    }

    /// Returns a zero-copy slice of the batch.
    #[must_use]
    pub fn slice(&self, start: usize, rows: usize) -> Self {
        Self { rows: self.rows.slice(start, rows), ops: self.ops.as_ref().map(|ops| ops.slice(start, rows)) }
    }

    /// Returns where to cut the batch so that the first part has at most `rows_max` rows, which must be at least 1.
    ///
    /// The two halves of an update stay together if the limit allows it. Separately, an aggregate or an upsert sink would delete the
    /// row and insert it again.
    pub fn cut_within(&self, rows_max: usize) -> usize {
        if self.len() <= rows_max {
            return self.len();
        }
        let splits_update = self.ops.as_ref().is_some_and(|ops| ops[rows_max - 1] == RowOp::UpdateBefore as u8);
        (rows_max - usize::from(splits_update)).max(1)
    }

    /// Concatenates `batches`, which must not be empty.
    ///
    /// # Errors
    /// `INTERNAL` if the schemas differ.
    pub fn concat(batches: &[Self]) -> Result<Self> {
        let Some(first) = batches.first() else {
            return Err(Error::internal("no batches to concatenate"));
        };
        // The delete of another version's row lacks the columns that are new, even if they are NOT NULL.
        let nullable =
            |batch: &&Self| batch.rows.schema_ref().fields().iter().filter(|field| field.is_nullable()).count();
        let schema = batches.iter().rev().max_by_key(nullable).unwrap_or(first).rows.schema_ref();
        let rows = concat_batches(schema, batches.iter().map(|batch| &batch.rows))
            .map_err(|error| Error::internal("could not concatenate batches").with_detail(error.to_string()))?;
        let ops = batches.iter().any(|batch| batch.ops.is_some()).then(|| {
            let mut ops = Vec::with_capacity(rows.num_rows());
            for batch in batches {
                match &batch.ops {
                    Some(theirs) => ops.extend_from_slice(theirs),
                    None => ops.resize(ops.len() + batch.len(), RowOp::Insert as u8),
                }
            }
            ScalarBuffer::from(ops)
        });
        Ok(Self { rows, ops })
    }

    /// Compacts string and binary view columns, so that their buffers retain only the bytes of these rows.
    ///
    /// # Errors
    /// `INTERNAL` if a column cannot be rebuilt.
    pub fn compact(self) -> Result<Self> {
        if !self.rows.schema_ref().fields().iter().any(|field| has_views(field.data_type())) {
            return Ok(self);
        }
        let columns = self.rows.columns().iter().map(compact_column).collect::<Result<Vec<_>>>()?;
        let rows = RecordBatch::try_new(self.rows.schema(), columns)
            .map_err(|error| Error::internal("could not compact a batch").with_detail(error.to_string()))?;
        Ok(Self { rows, ops: self.ops })
    }

    /// Normalises nested values to the form that state stores, so that a later retraction equals the row that was
    /// emitted.
    ///
    /// # Errors
    /// `UNSUPPORTED` for values that state cannot hold.
    pub fn normalize_nested(self) -> Result<Self> {
        if !self.rows.columns().iter().any(|column| column.data_type().is_nested()) {
            return Ok(self);
        }
        let columns = self.rows.columns().iter().map(nested::normalize_nested).collect::<Result<Vec<_>>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(self.len()));
        let rows = RecordBatch::try_new_with_options(self.rows.schema(), columns, &options)
            .map_err(|error| Error::internal("nested values do not fit their schema").with_detail(error.to_string()))?;
        Ok(Self { rows, ops: self.ops })
    }

    /// Returns the ops as an array, for use with Arrow kernels.
    pub fn ops_array(&self) -> Option<UInt8Array> {
        self.ops.clone().map(|ops| UInt8Array::new(ops, None))
    }
}

/// Event time in milliseconds since the epoch: no row at or before it is expected any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Watermark(pub i64);

impl Element {
    /// Creates a data element. `passed` is the watermark that the rows' source partition had reached before them;
    /// [`Watermark::MIN`] means that none of them is late.
    pub fn rows(batch: Batch, passed: Watermark) -> Self {
        if passed == Watermark::MIN { Self::Batch(batch) } else { Self::Late { batch, passed } }
    }

    /// Returns the rows of a data element.
    pub fn batch(&self) -> Option<&Batch> {
        match self {
            Self::Batch(batch) | Self::Late { batch, .. } => Some(batch),
            _ => None,
        }
    }

    /// Returns the rows of a data element.
    pub fn batch_mut(&mut self) -> Option<&mut Batch> {
        match self {
            Self::Batch(batch) | Self::Late { batch, .. } => Some(batch),
            _ => None,
        }
    }

    /// Returns an element of other rows whose lateness is judged like that of this element's rows.
    pub fn with_batch(&self, batch: Batch) -> Self {
        match self {
            Self::Late { passed, .. } => Self::Late { batch, passed: *passed },
            _ => Self::Batch(batch),
        }
    }
}

impl Watermark {
    /// The value before the first watermark.
    pub const MIN: Self = Self(i64::MIN);
    /// The end of a bounded input: every timer fires.
    pub const MAX: Self = Self(i64::MAX);

    /// Returns this watermark held back by `delay_ms`. `MAX` is never held back.
    #[must_use]
    pub fn behind(self, delay_ms: i64) -> Self {
        if self == Self::MAX { self } else { Self(self.0.saturating_sub(delay_ms)) }
    }
}

/// A stream element in a channel.
#[derive(Clone, Debug)]
pub enum Element {
    /// Rows.
    Batch(Batch),
    /// Rows that may be late. Lateness is judged by the watermark that their source partition had reached before them.
    Late {
        /// The rows.
        batch: Batch,
        /// The source partition's watermark before these rows.
        passed: Watermark,
    },
    /// Event time has advanced; an idle channel becomes active again.
    Watermark(Watermark),
    /// The channel is idle, so its watermark is excluded from the minimum.
    Idle,
    /// The channel is no longer idle. The receiver [acknowledges](crate::channel::Acknowledgements) this once it and all
    /// subtasks downstream of it wait for the channel's watermark again.
    Activation,
    /// A snapshot's barrier.
    Barrier(Barrier),
    /// The end of the input. No element follows.
    EndOfInput,
}

/// Estimates the size of each row in bytes. Strings, binary values and lists are measured per row, and the size of
/// other columns is divided evenly.
pub(crate) fn row_bytes(columns: &[ArrayRef], rows: usize) -> Vec<u32> {
    let mut bytes = vec![0_u32; rows];
    let mut even = 0;
    let between = |ends: &[i32]| ends[1].abs_diff(ends[0]) as usize;
    for column in columns {
        match column.data_type() {
            DataType::Utf8 => add(&mut bytes, column.as_string::<i32>().offsets().windows(2).map(between), 1),
            DataType::Binary => add(&mut bytes, column.as_binary::<i32>().offsets().windows(2).map(between), 1),
            DataType::Utf8View => {
                add(&mut bytes, column.as_string_view().lengths().map(|length| length as usize), 1);
            }
            DataType::List(_) => {
                let list = column.as_list::<i32>();
                let values = column.as_list::<i32>().values();
                let each = array_bytes(&values.to_data()) / values.len().max(1);
                add(&mut bytes, list.offsets().windows(2).map(between), each.max(1));
            }
            _ => even += array_bytes(&column.to_data()) / rows.max(1),
        }
    }
    let even = u32::try_from(even).unwrap_or(u32::MAX);
    bytes.iter_mut().for_each(|bytes| *bytes = bytes.saturating_add(even));
    bytes
}

/// Adds each row's length, multiplied by `each`, to its size.
fn add(bytes: &mut [u32], lengths: impl Iterator<Item = usize>, each: usize) {
    for (bytes, length) in bytes.iter_mut().zip(lengths) {
        *bytes = bytes.saturating_add(u32::try_from(length.saturating_mul(each)).unwrap_or(u32::MAX));
    }
}

/// Like [`array_bytes`], but does not allocate for the most common types.
fn column_bytes(column: &ArrayRef) -> usize {
    let rows = column.len();
    let validity = if column.null_count() > 0 { rows.div_ceil(8) } else { 0 };
    if let Some(width) = column.data_type().primitive_width() {
        validity + rows * width
    } else if let Some(strings) = column.as_string_opt::<i32>() {
        let offsets = strings.value_offsets();
        validity + size_of_val(offsets) + offsets[rows].abs_diff(offsets[0]) as usize
    } else {
        array_bytes(&column.to_data())
    }
}

/// Returns the size of an array slice in bytes. For view arrays, this includes all data buffers that they retain.
pub(crate) fn array_bytes(data: &ArrayData) -> usize {
    data.get_slice_memory_size().unwrap_or_else(|_| data.get_array_memory_size()) + view_bytes(data)
}

fn view_bytes(data: &ArrayData) -> usize {
    let own = match data.data_type() {
        DataType::Utf8View | DataType::BinaryView => data.buffers().iter().skip(1).map(|buffer| buffer.len()).sum(),
        _ => 0,
    };
    own + data.child_data().iter().map(view_bytes).sum::<usize>()
}

fn has_views(data_type: &DataType) -> bool {
    match data_type {
        DataType::Utf8View | DataType::BinaryView => true,
        DataType::Struct(fields) => fields.iter().any(|field| has_views(field.data_type())),
        DataType::List(field) => has_views(field.data_type()),
        _ => false,
    }
}

fn compact_column(column: &ArrayRef) -> Result<ArrayRef> {
    let failed =
        |error: arrow_schema::ArrowError| Error::internal("could not compact a column").with_detail(error.to_string());
    Ok(match column.data_type() {
        DataType::Utf8View => Arc::new(column.as_string_view().gc()),
        DataType::BinaryView => Arc::new(column.as_binary_view().gc()),
        DataType::Struct(fields) if has_views(column.data_type()) => {
            let array = column.as_struct();
            let children = array.columns().iter().map(compact_column).collect::<Result<Vec<_>>>()?;
            Arc::new(StructArray::try_new(fields.clone(), children, array.nulls().cloned()).map_err(failed)?)
        }
        DataType::List(field) if has_views(field.data_type()) => {
            let array = column.as_list::<i32>();
            let values = compact_column(array.values())?;
            let offsets = array.offsets().clone();
            let nulls = array.nulls().cloned();
            Arc::new(ListArray::try_new(Arc::clone(field), offsets, values, nulls).map_err(failed)?)
        }
        _ => Arc::clone(column),
    })
}

/// The thresholds at which buffered rows are sent.
#[derive(Clone, Copy, Debug)]
pub struct BatchLimits {
    /// The number of rows in a full batch.
    pub rows: usize,
    /// The size of a full batch in bytes.
    pub bytes: usize,
    /// How long rows may wait for a batch to be filled.
    pub timeout: Duration,
}

impl Default for BatchLimits {
    fn default() -> Self {
        Self { rows: 8192, bytes: 1 << 20, timeout: Duration::from_millis(100) }
    }
}
