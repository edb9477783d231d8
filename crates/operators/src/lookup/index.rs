//! Holds rows of a lookup table in memory, indexed by the lookup key.

use std::sync::Arc;

use arrow::array::{Array, ArrayData, ArrayRef, BooleanArray, RecordBatch, UInt32Array, new_null_array};
use arrow::compute::{concat_batches, filter_record_batch, interleave, nullif, take};
use arrow::datatypes::DataType;
use arrow_schema::{ArrowError, SchemaRef};
use weir_state::footprint::batch_bytes;
use weir_types::graph::LookupJoinSpec;
use weir_types::{Code, Error, Result};

use super::finder::{Finder, NONE};
use crate::element::row_bytes;

/// The row size in bytes up to which rows cannot make a batch too large.
const NARROW: u32 = 256;
/// The number and the size of replaced rows below which a rebuild is not worthwhile.
const DEAD_ROWS_MIN: usize = 1024;
const DEAD_BYTES_MIN: u64 = 1 << 20;

/// An in-memory copy of a lookup table, indexed by the lookup key.
pub struct Index {
    schema: SchemaRef,
    /// The columns of the lookup key.
    keys: Vec<usize>,
    /// The columns by which a new row replaces an old one. If empty, all rows are kept.
    primary_key: Vec<usize>,
    /// Chunks of rows, each with the number of its first row.
    chunks: Vec<(u32, RecordBatch)>,
    /// The memory that the chunks keep alive.
    chunk_bytes: usize,
    finder: Finder,
    /// For each row, the previous row with the same lookup key.
    before: Vec<u32>,
    /// The size of each row in bytes.
    bytes: Vec<u32>,
    /// The size in bytes of the largest row ever added.
    widest: u32,
    /// Whether any key has several rows.
    several: bool,
    /// Whether the lookup key is the primary key, so that only the last row of each key is live.
    unique: bool,
    replaced: Option<Replaced>,
    scratch: Vec<u32>,
    /// The largest offset that a column can hold. Chunks that would exceed it together are not concatenated.
    pub(super) offset_max: usize,
    /// The size up to which chunks are concatenated.
    pub(super) chunk_bytes_max: usize,
}

/// The record of which rows have been replaced by a newer row with the same primary key.
struct Replaced {
    latest: Finder,
    dead: Vec<bool>,
    count: usize,
    /// The size of the replaced rows, and of all rows.
    dead_bytes: u64,
    all_bytes: u64,
}

fn failed(error: ArrowError) -> Error {
    Error::internal("rows of a lookup table cannot be gathered").with_detail(error.to_string())
}

impl Index {
    /// Creates an empty index.
    ///
    /// # Errors
    /// `INTERNAL` for a key that cannot be compared.
    pub fn new(spec: &LookupJoinSpec) -> Result<Self> {
        let schema = Arc::clone(&spec.schema);
        let types = |columns: &[usize]| {
            columns.iter().map(|column| schema.field(*column).data_type().clone()).collect::<Vec<_>>()
        };
        let keys: Vec<usize> = spec.keys.iter().map(|(_, column)| *column).collect();
        let replaced = match spec.primary_key.as_slice() {
            [] => None,
            columns => Some(Replaced {
                latest: Finder::new(&types(columns))?,
                dead: Vec::new(),
                count: 0,
                dead_bytes: 0,
                all_bytes: 0,
            }),
        };
        let within = |columns: &[usize], others: &[usize]| columns.iter().all(|column| others.contains(column));
        let unique = !keys.is_empty() && within(&keys, &spec.primary_key) && within(&spec.primary_key, &keys);
        Ok(Self {
            unique,
            finder: Finder::new(&types(&keys))?,
            schema,
            keys,
            primary_key: spec.primary_key.clone(),
            chunks: Vec::new(),
            chunk_bytes: 0,
            before: Vec::new(),
            bytes: Vec::new(),
            widest: 0,
            several: false,
            replaced,
            scratch: Vec::new(),
            offset_max: i32::MAX as usize,
            chunk_bytes_max: usize::MAX,
        })
    }

    /// Adds rows to the index.
    ///
    /// # Errors
    /// `UNSUPPORTED` beyond 2^32 rows.
    pub fn append(&mut self, rows: RecordBatch) -> Result<()> {
        if rows.num_rows() == 0 {
            return Ok(());
        }
        let first = self.before.len() as u32;
        if self.before.len() + rows.num_rows() >= NONE as usize {
            return Err(Error::new(Code::Unsupported, "a lookup table has more than 4,294,967,294 rows"));
        }
        let columns =
            |columns: &[usize]| columns.iter().map(|column| Arc::clone(rows.column(*column))).collect::<Vec<_>>();
        self.finder.insert(&columns(&self.keys), first, &mut self.scratch)?;
        self.several |= self.scratch.iter().any(|former| *former != NONE);
        self.before.extend_from_slice(&self.scratch);
        let bytes = row_bytes(rows.columns(), rows.num_rows());
        self.widest = bytes.iter().copied().fold(self.widest, u32::max);
        self.bytes.extend(bytes);
        if let Some(replaced) = &mut self.replaced {
            replaced.latest.insert(&columns(&self.primary_key), first, &mut self.scratch)?;
            replaced.dead.resize(self.before.len(), false);
            for former in self.scratch.iter().filter(|former| **former != NONE) {
                if !std::mem::replace(&mut replaced.dead[*former as usize], true) {
                    replaced.count += 1;
                    replaced.dead_bytes += u64::from(self.bytes[*former as usize]);
                }
            }
            replaced.all_bytes += self.bytes[first as usize..].iter().copied().map(u64::from).sum::<u64>();
        }
        self.chunks.push((first, rows));
        self.merge()?;
        self.chunk_bytes = batch_bytes(self.chunks.iter().map(|(_, rows)| rows));
        Ok(())
    }

    /// Concatenates chunks to keep their number low. If most rows or bytes have been replaced, rebuilds the index without them.
    fn merge(&mut self) -> Result<()> {
        if let Some(replaced) = &self.replaced
            && (replaced.count > DEAD_ROWS_MIN.max(self.before.len() / 2)
                || replaced.dead_bytes > DEAD_BYTES_MIN.max(replaced.all_bytes / 2))
        {
            return self.rebuild();
        }
        while let [.., (first, left), (_, right)] = self.chunks.as_slice() {
            if right.num_rows() * 2 < left.num_rows() || !self.fit(left, right) {
                break;
            }
            let joined = (*first, concat_batches(&self.schema, [left, right]).map_err(failed)?);
            self.chunks.truncate(self.chunks.len() - 2);
            self.chunks.push(joined);
        }
        Ok(())
    }

    /// Returns whether the last two chunks can be concatenated without exceeding the size of a chunk or the offsets of any column.
    fn fit(&self, left: &RecordBatch, right: &RecordBatch) -> bool {
        let mut columns = left.columns().iter().zip(right.columns());
        columns.all(|(left, right)| extent(&left.to_data()) + extent(&right.to_data()) <= self.offset_max)
            && self.size_from(self.before.len() - left.num_rows() - right.num_rows()) <= self.chunk_bytes_max
    }

    /// Returns the size of the rows from the number `first` on.
    fn size_from(&self, first: usize) -> usize {
        self.bytes[first..].iter().map(|bytes| *bytes as usize).sum()
    }

    fn rebuild(&mut self) -> Result<()> {
        let Some(replaced) = self.replaced.take() else { return Ok(()) };
        let alive = BooleanArray::from_iter(replaced.dead.iter().map(|dead| Some(!dead)));
        let chunks = std::mem::take(&mut self.chunks);
        let types = |columns: &[usize]| {
            columns.iter().map(|column| self.schema.field(*column).data_type().clone()).collect::<Vec<_>>()
        };
        self.finder = Finder::new(&types(&self.keys))?;
        self.replaced = Some(Replaced {
            latest: Finder::new(&types(&self.primary_key))?,
            dead: Vec::new(),
            count: 0,
            dead_bytes: 0,
            all_bytes: 0,
        });
        self.before.clear();
        self.bytes.clear();
        self.several = false;
        for (first, rows) in chunks {
            let alive = alive.slice(first as usize, rows.num_rows());
            self.append(filter_record_batch(&rows, &alive).map_err(failed)?)?;
        }
        Ok(())
    }

    /// Optimises the index for lookups. Call this after the table has been loaded.
    pub fn build_index(&mut self) {
        self.finder.build_index();
    }

    /// Returns the rows in the order in which they were added, including those that have been replaced since.
    pub(super) fn chunks(&self) -> Vec<RecordBatch> {
        self.chunks.iter().map(|(_, rows)| rows.clone()).collect()
    }

    /// Returns whether any of `keys` has ever had a row.
    pub(super) fn contains_any(&self, keys: &[ArrayRef]) -> Result<bool> {
        let mut found = Vec::new();
        self.finder.find(keys, &mut found)?;
        Ok(found.iter().any(|row| *row != NONE))
    }

    /// Returns the number of rows that have not been replaced.
    pub fn len(&self) -> usize {
        self.before.len() - self.replaced.as_ref().map_or(0, |replaced| replaced.count)
    }

    /// Returns whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the memory usage in bytes.
    pub fn bytes(&self) -> u64 {
        let latest = self.replaced.as_ref().map_or(0, |replaced| replaced.latest.bytes() + replaced.dead.len());
        (self.chunk_bytes + self.finder.bytes() + latest + self.before.len() * 8) as u64
    }

    /// Returns the approximate size of a row in bytes. If all rows are small, returns the largest size to avoid a
    /// lookup.
    #[inline]
    pub(super) fn row_bytes(&self, row: u32) -> usize {
        if self.widest <= NARROW {
            return self.widest as usize;
        }
        self.bytes.get(row as usize).map_or(0, |bytes| *bytes as usize)
    }

    /// Looks up each row of `keys`. [`Index::list`] then lists the matching pairs.
    ///
    /// # Errors
    /// `INTERNAL` if the key types differ from those of the table.
    pub(super) fn find(&self, keys: &[ArrayRef], outer: bool, found: &mut Matches) -> Result<()> {
        let Matches { last, next, asked, rows, emitted, aligned } = found;
        (*next, *emitted) = (0, 0);
        asked.clear();
        last.clear();
        self.finder.find(keys, rows)?;
        // If each input row yields exactly one output row, the input columns can be reused unchanged.
        *aligned = self.is_single() && (outer || !rows.contains(&NONE));
        if !*aligned {
            std::mem::swap(last, rows);
        }
        Ok(())
    }

    /// Returns whether every key is known to have at most one live row.
    fn is_single(&self) -> bool {
        self.unique || (!self.several && self.replaced.is_none())
    }

    /// Lists pairs until `count` are waiting to be emitted or none remain. All matches of one input row are listed at
    /// once, in insertion order; their memory is only a fraction of the table's.
    pub(super) fn list(&self, outer: bool, count: usize, found: &mut Matches) {
        let Matches { last, next, asked, rows, emitted, aligned } = found;
        if *aligned || rows.len() - *emitted >= count {
            return;
        }
        asked.drain(..*emitted);
        rows.drain(..*emitted);
        *emitted = 0;
        while rows.len() < count
            && let Some(&last) = last.get(*next)
        {
            let start = rows.len();
            let mut row = last;
            while row != NONE {
                if self.replaced.as_ref().is_none_or(|replaced| !replaced.dead[row as usize]) {
                    rows.push(row);
                }
                row = if self.is_single() { NONE } else { self.before[row as usize] };
            }
            rows[start..].reverse();
            if outer && rows.len() == start {
                rows.push(NONE);
            }
            asked.resize(rows.len(), *next as u32);
            *next += 1;
        }
    }

    /// Gathers a column of the given rows, with null for `NONE`.
    ///
    /// # Errors
    /// `INTERNAL` if the column cannot be gathered.
    pub(super) fn gather(&self, column: usize, rows: &[u32]) -> Result<ArrayRef> {
        let nulls = rows.contains(&NONE);
        match self.chunks.as_slice() {
            [] => Ok(new_null_array(self.schema.field(column).data_type(), rows.len())),
            [(_, chunk)] => {
                let places = match nulls {
                    false => UInt32Array::from(rows.to_vec()),
                    true => rows.iter().map(|row| (*row != NONE).then_some(*row)).collect(),
                };
                take(chunk.column(column), &places, None).map_err(failed)
            }
            chunks => {
                let place = |row: &u32| match row {
                    &NONE => (0, 0),
                    row => {
                        let chunk = chunks.partition_point(|(first, _)| first <= row) - 1;
                        (chunk, (row - chunks[chunk].0) as usize)
                    }
                };
                let places: Vec<(usize, usize)> = rows.iter().map(place).collect();
                let columns: Vec<&dyn Array> = chunks.iter().map(|(_, rows)| rows.column(column).as_ref()).collect();
                let gathered = interleave(&columns, &places).map_err(failed)?;
                if !nulls {
                    return Ok(gathered);
                }
                let missing = BooleanArray::from_iter(rows.iter().map(|row| Some(*row == NONE)));
                nullif(&gathered, &missing).map_err(failed)
            }
        }
    }
}

/// Returns the largest offset that an array or any nested array needs, in bytes for strings and in elements for lists.
fn extent(data: &ArrayData) -> usize {
    let text = match data.data_type() {
        DataType::Utf8 | DataType::Binary => {
            let offsets = data.buffer::<i32>(0);
            let ends = offsets.first().zip(offsets.get(data.len()));
            ends.map_or(0, |(start, end)| end.abs_diff(*start) as usize)
        }
        _ => 0,
    };
    data.child_data().iter().map(|child| extent(child).max(child.len())).fold(text, usize::max)
}

/// Pairs of an input row and a matching table row.
#[derive(Debug, Default)]
pub(super) struct Matches {
    /// For each input row, the last table row with its key. Empty if `aligned`.
    last: Vec<u32>,
    /// The first input row whose pairs have not been listed.
    next: usize,
    /// The input row of each pair. Empty if `aligned`.
    pub(super) asked: Vec<u32>,
    /// The table row of each pair.
    pub(super) rows: Vec<u32>,
    /// The number of listed pairs already emitted.
    pub(super) emitted: usize,
    /// Whether there is exactly one pair per input row.
    pub(super) aligned: bool,
}

impl Matches {
    /// Returns whether all pairs have been listed and emitted.
    pub(super) fn is_done(&self) -> bool {
        self.emitted == self.rows.len() && self.next == self.last.len()
    }
}
