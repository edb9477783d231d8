//! Holds all rows of a lookup table in memory, indexed by the lookup key.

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

/// Rows of so many bytes make no batch too large.
const NARROW: u32 = 256;

/// See the module's documentation.
pub struct Index {
    schema: SchemaRef,
    /// Columns of the key.
    keys: Vec<usize>,
    /// Columns by which a new row takes the place of an old one; none: all rows stay.
    primary_key: Vec<usize>,
    /// Rows, with the number of each chunk's first.
    chunks: Vec<(u32, RecordBatch)>,
    /// The memory that the chunks keep alive.
    chunk_bytes: usize,
    finder: Finder,
    /// The row before each one under the same key.
    before: Vec<u32>,
    /// Bytes of each row.
    bytes: Vec<u32>,
    /// Bytes of the widest row that there ever was.
    widest: u32,
    /// Whether any key has several rows.
    several: bool,
    /// The key that is asked for is the primary one: only the last row under it counts.
    unique: bool,
    replaced: Option<Replaced>,
    scratch: Vec<u32>,
    /// How far the offsets of a column reach: chunks that have more together are not joined.
    pub(super) offset_max: usize,
}

/// Which rows others have taken the place of.
struct Replaced {
    latest: Finder,
    dead: Vec<bool>,
    count: usize,
}

fn failed(error: ArrowError) -> Error {
    Error::internal("rows of a lookup table cannot be gathered").with_detail(error.to_string())
}

impl Index {
    /// An index without rows.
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
            columns => Some(Replaced { latest: Finder::new(&types(columns))?, dead: Vec::new(), count: 0 }),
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
        })
    }

    /// Puts rows in.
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
                replaced.count += usize::from(!std::mem::replace(&mut replaced.dead[*former as usize], true));
            }
        }
        self.chunks.push((first, rows));
        self.merge()?;
        self.chunk_bytes = batch_bytes(self.chunks.iter().map(|(_, rows)| rows));
        Ok(())
    }

    /// Joins chunks so that there are few, and leaves out rows that are mostly replaced.
    fn merge(&mut self) -> Result<()> {
        if let Some(replaced) = &self.replaced
            && replaced.count > 1024
            && replaced.count > self.before.len() / 2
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

    /// Whether every column of two chunks can be one array.
    fn fit(&self, left: &RecordBatch, right: &RecordBatch) -> bool {
        let mut columns = left.columns().iter().zip(right.columns());
        columns.all(|(left, right)| extent(&left.to_data()) + extent(&right.to_data()) <= self.offset_max)
    }

    fn rebuild(&mut self) -> Result<()> {
        let Some(replaced) = self.replaced.take() else { return Ok(()) };
        let alive = BooleanArray::from_iter(replaced.dead.iter().map(|dead| Some(!dead)));
        let chunks = std::mem::take(&mut self.chunks);
        let types = |columns: &[usize]| {
            columns.iter().map(|column| self.schema.field(*column).data_type().clone()).collect::<Vec<_>>()
        };
        self.finder = Finder::new(&types(&self.keys))?;
        self.replaced = Some(Replaced { latest: Finder::new(&types(&self.primary_key))?, dead: Vec::new(), count: 0 });
        self.before.clear();
        self.bytes.clear();
        self.several = false;
        for (first, rows) in chunks {
            let alive = alive.slice(first as usize, rows.num_rows());
            self.append(filter_record_batch(&rows, &alive).map_err(failed)?)?;
        }
        Ok(())
    }

    /// Makes lookups faster, once a table has been read.
    pub fn build_index(&mut self) {
        self.finder.build_index();
    }

    /// Rows that others have not taken the place of.
    pub fn len(&self) -> usize {
        self.before.len() - self.replaced.as_ref().map_or(0, |replaced| replaced.count)
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes held.
    pub fn bytes(&self) -> u64 {
        let latest = self.replaced.as_ref().map_or(0, |replaced| replaced.latest.bytes() + replaced.dead.len());
        (self.chunk_bytes + self.finder.bytes() + latest + self.before.len() * 8) as u64
    }

    /// Bytes of a row, about. Where no row is wide, none is looked at.
    #[inline]
    pub(super) fn row_bytes(&self, row: u32) -> usize {
        if self.widest <= NARROW {
            return self.widest as usize;
        }
        self.bytes.get(row as usize).map_or(0, |bytes| *bytes as usize)
    }

    /// Looks for the rows under the key of every row of `keys`. [`Index::list`] says which they are.
    ///
    /// # Errors
    /// `INTERNAL` if the keys are of other types than the table's.
    pub(super) fn find(&self, keys: &[ArrayRef], outer: bool, found: &mut Matches) -> Result<()> {
        let Matches { last, next, asked, rows, emitted, aligned } = found;
        (*next, *emitted) = (0, 0);
        asked.clear();
        last.clear();
        self.finder.find(keys, rows)?;
        // Each row has one match at most, and none is left out: what was asked stays as it is.
        *aligned = self.is_single() && (outer || !rows.contains(&NONE));
        if !*aligned {
            std::mem::swap(last, rows);
        }
        Ok(())
    }

    /// Whether there is one row under a key at most.
    fn is_single(&self) -> bool {
        self.unique || (!self.several && self.replaced.is_none())
    }

    /// Lists pairs until `count` wait to be emitted, or there are no more. Rows under one key are listed together, in the order
    /// in which they came: they take a part of what the table takes.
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

    /// A column of these rows; null where there is none.
    ///
    /// # Errors
    /// `INTERNAL` if it cannot be gathered.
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

/// Up to where the offsets of an array may point, or those of an array in it: bytes of text, elements of lists.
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

/// Pairs of a row that was asked for and one that was found.
#[derive(Debug, Default)]
pub(super) struct Matches {
    /// By row that was asked for: the last one under its key; empty if `aligned`.
    last: Vec<u32>,
    /// The first row that was asked for whose pairs are not listed.
    next: usize,
    /// By pair; empty if `aligned`.
    pub(super) asked: Vec<u32>,
    /// By pair.
    pub(super) rows: Vec<u32>,
    /// So many of the pairs have been emitted.
    pub(super) emitted: usize,
    /// There is one pair for every row that was asked for.
    pub(super) aligned: bool,
}

impl Matches {
    /// Whether all pairs have been listed and emitted.
    pub(super) fn is_done(&self) -> bool {
        self.emitted == self.rows.len() && self.next == self.last.len()
    }
}
