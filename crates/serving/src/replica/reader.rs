//! Collects the rows or the changes that a source finds into batches.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::{fmt, io};

use arrow::array::RecordBatch;
use weir_pg_catalog::RowSource;
use weir_pg_types::Datum;
use weir_pg_types::arrow::append_rows;
use weir_types::{Code, Error, Result};

use super::codec::{RowBuffer, RowCodec, failed};
use super::layers::{KeyGroup, Layers, RangeScan, Row, RowFinder};

const BATCH_ROWS: usize = 4096;
/// The size of a query's first batch, which is all that one with a small limit reads. Each further one is four times as large.
const FIRST_BATCH_ROWS: usize = 4;
const BATCH_BYTES: usize = 1 << 20;
/// The number of steps after which a batch ends even if it is empty, so that its reader can be cancelled.
const BATCH_STEPS: usize = 4 * BATCH_ROWS;

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Insert,
    UpdateBefore,
    UpdateAfter,
    Delete,
}

/// A batch of changes, or of rows that are all inserts.
#[derive(Debug)]
pub(crate) struct ChangeBatch {
    pub(crate) changes: Vec<Change>,
    /// For each row, its number among the equal rows of the table.
    pub(crate) copy_numbers: Vec<u64>,
    pub(crate) rows: RecordBatch,
}

/// A way to find rows or changes.
pub(super) trait Source: fmt::Debug + Send + Sync {
    /// Examines the next key, and adds its rows to `output`. Returns false at the end.
    fn step(&mut self, output: &mut Output) -> io::Result<bool>;
}

/// The rows in intervals of the table's key.
#[derive(Debug)]
pub(super) struct OrderedRows {
    pub(super) layers: Arc<Layers>,
    pub(super) scan: RangeScan,
    pub(super) group: KeyGroup,
}

impl Source for OrderedRows {
    fn step(&mut self, output: &mut Output) -> io::Result<bool> {
        let has_group = self.scan.next_group(&mut self.group)?;
        if has_group {
            output.insert(self.group.resolve(&self.layers)?);
        }
        Ok(has_group)
    }
}

/// The rows with certain keys.
#[derive(Debug)]
pub(super) struct ListedRows {
    pub(super) keys: std::vec::IntoIter<Vec<u8>>,
    pub(super) finder: RowFinder,
}

impl Source for ListedRows {
    fn step(&mut self, output: &mut Output) -> io::Result<bool> {
        let Some(key) = self.keys.next() else { return Ok(false) };
        output.insert(self.finder.find(&key)?);
        Ok(true)
    }
}

/// The batch that is being collected.
#[derive(Debug, Default)]
pub(super) struct Output {
    changes: Vec<Change>,
    copy_numbers: Vec<u64>,
    rows: RowBuffer,
    /// The rows that follow, of which the first can have more copies than fit in a batch.
    pending: VecDeque<(Change, Vec<u8>, Range<u64>)>,
}

impl Output {
    pub(super) fn insert(&mut self, row: Option<Row<'_>>) {
        if let Some(row) = row {
            self.add(Change::Insert, row.cells, 0..row.copies);
        }
    }

    pub(super) fn add(&mut self, change: Change, cells: &[u8], copy_numbers: Range<u64>) {
        match copy_numbers.end.saturating_sub(copy_numbers.start) {
            0 => {}
            1 if self.pending.is_empty() => self.push(change, cells, copy_numbers.start),
            _ => self.pending.push_back((change, cells.to_vec(), copy_numbers)),
        }
    }

    fn push(&mut self, change: Change, cells: &[u8], copy_number: u64) {
        self.changes.push(change);
        self.copy_numbers.push(copy_number);
        self.rows.push(cells);
    }

    /// Replaces the batch with the next one, which may be empty. Returns false at the end.
    fn refill(&mut self, source: &mut dyn Source, rows_max: usize) -> Result<bool> {
        self.changes.clear();
        self.copy_numbers.clear();
        self.rows.clear();
        for _ in 0..BATCH_STEPS {
            if self.changes.len() >= rows_max || self.rows.size_bytes() >= BATCH_BYTES {
                break;
            }
            if let Some((change, cells, mut copy_numbers)) = self.pending.pop_front() {
                self.push(change, &cells, copy_numbers.start);
                copy_numbers.start += 1;
                if !copy_numbers.is_empty() {
                    self.pending.push_front((change, cells, copy_numbers));
                }
            } else if !source.step(self).map_err(read_error)? {
                return Ok(!self.changes.is_empty());
            }
        }
        Ok(true)
    }
}

/// An iterator over batches of bounded size, which may be empty.
#[derive(Debug)]
pub(crate) struct RowReader {
    codec: Arc<RowCodec>,
    source: Box<dyn Source>,
    output: Output,
}

impl RowReader {
    pub(super) fn new(codec: &Arc<RowCodec>, source: impl Source + 'static) -> Self {
        Self { codec: Arc::clone(codec), source: Box::new(source), output: Output::default() }
    }

    /// Returns these columns of the rows as a query reads them.
    pub(crate) fn project(self, columns: &[usize]) -> Box<dyn RowSource> {
        Box::new(Projection { reader: self, columns: columns.to_vec(), rows_max: FIRST_BATCH_ROWS })
    }

    fn next_batch(&mut self) -> Result<Option<ChangeBatch>> {
        let Self { codec, source, output } = self;
        if !output.refill(&mut **source, BATCH_ROWS)? {
            return Ok(None);
        }
        let columns = codec.decode(&output.rows, &Vec::from_iter(0..codec.schema.fields().len()))?;
        Ok(Some(ChangeBatch {
            changes: std::mem::take(&mut output.changes),
            copy_numbers: std::mem::take(&mut output.copy_numbers),
            rows: RecordBatch::try_new(Arc::clone(&codec.schema), columns).map_err(failed)?,
        }))
    }
}

impl Iterator for RowReader {
    type Item = Result<ChangeBatch, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_batch().transpose()
    }
}

struct Projection {
    reader: RowReader,
    columns: Vec<usize>,
    rows_max: usize,
}

impl RowSource for Projection {
    fn next_batch(&mut self, values: &mut Vec<Datum>) -> weir_pg_types::Result<Option<usize>> {
        let RowReader { codec, source, output } = &mut self.reader;
        if !output.refill(&mut **source, self.rows_max)? {
            return Ok(None);
        }
        self.rows_max = BATCH_ROWS.min(4 * self.rows_max);
        append_rows(&codec.decode(&output.rows, &self.columns)?, values)?;
        Ok(Some(output.rows.row_count()))
    }
}

pub(super) fn read_error(error: io::Error) -> Error {
    if error.kind() != io::ErrorKind::InvalidData {
        return Error::io("could not read the local copy of a materialized table", &error);
    }
    tracing::warn!(%error, "the copy of a state file is damaged");
    Error::new(Code::Unavailable, "the local copy of a materialized table is damaged")
        .with_hint("Run the statement again: Weir copies the table from its snapshot.")
}
