//! Holds the output for input rows that are processed key by key, and emits it in the original order of those rows.
//!
//! Output that exceeds the memory limit is sorted and written to disk. It is then read back for one range of input rows
//! at a time.

use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll};

use arrow::array::{ArrayRef, AsArray, RecordBatch, UInt8Array, UInt32Array};
use arrow::compute::interleave_record_batch;
use arrow::datatypes::{UInt8Type, UInt32Type};
use arrow_schema::{ArrowError, DataType, Field, Schema};
use weir_state::spill::{BatchFile, SpillDisk, StoredBatch};
use weir_types::graph::Output;
use weir_types::{Error, Result};

use super::space::{Job, SpillSpace};
use crate::element::{Batch, RowOp, Watermark};
use crate::operator::{Collector, Progress};
use crate::operators::portion::take_rows;
use crate::runtime::exchange::BatchLimits;

/// A block on disk is one part in this many of the memory limit, because each range may read some blocks only in part.
const BLOCK_PARTS: usize = 32;
/// The memory that a held row needs besides its values.
const ROW_BYTES: usize = 32;

/// The output of a window of input rows. A row's *position* is its index in the original order of the window.
pub(super) struct HeldOutput {
    /// The position of each row in the order of processing.
    positions: Vec<u32>,
    /// The rows in `positions` that the operator is working on, or has finished last.
    current: Range<usize>,
    /// The size of the output of each position.
    position_bytes: Vec<usize>,
    bytes_max: usize,
    rows: SortedRows,
    overflow: Option<Overflow>,
    job: Option<Job<(Overflow, SortedRows)>>,
    /// The position from which output on disk has not been read. It is set once all output has been collected.
    unread: Option<usize>,
    forgets_passed: bool,
}

/// Output rows in memory. Each batch ends with a column of positions and a column of ops.
#[derive(Default)]
struct SortedRows {
    batches: Vec<RecordBatch>,
    /// The rows that have not been taken. The next one is last once they are sorted.
    rows: Vec<HeldRow>,
    is_sorted: bool,
    bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct HeldRow {
    position: u32,
    batch: u32,
    row: u32,
    bytes: u32,
}

/// Output rows on disk, in blocks that are sorted by position.
struct Overflow {
    file: BatchFile,
    /// The blocks with their ranges of positions, oldest first.
    blocks: Vec<(Range<usize>, StoredBatch)>,
}

/// The collector that an operator receives while its output is held.
pub(super) struct Holder<'a> {
    held: &'a mut HeldOutput,
    out: &'a mut dyn Collector,
    /// The positions of the rows that are emitted next.
    positions: Vec<u32>,
}

impl HeldOutput {
    /// Starts a window whose rows are processed in the order of `positions`.
    pub(super) fn new(positions: Vec<u32>, bytes_max: usize) -> Self {
        Self {
            position_bytes: vec![0; positions.len()],
            positions,
            current: 0..0,
            bytes_max,
            rows: SortedRows::default(),
            overflow: None,
            job: None,
            unread: None,
            forgets_passed: false,
        }
    }

    /// Declares that the operator receives the next `rows` rows.
    pub(super) fn start_rows(&mut self, rows: usize) {
        self.current = self.current.end..self.current.end + rows;
    }

    pub(super) fn holder<'a>(&'a mut self, out: &'a mut dyn Collector) -> Holder<'a> {
        Holder { held: self, out, positions: Vec::new() }
    }

    /// Returns whether the operator has received all rows of the window.
    pub(super) fn has_all_input(&self) -> bool {
        self.current.end >= self.positions.len()
    }

    pub(super) fn input_rows(&self) -> usize {
        self.positions.len()
    }

    /// Returns the number of input rows whose output would have this size, at the rate of this window.
    pub(super) fn rows_for(&self, bytes: usize) -> usize {
        self.positions.len().saturating_mul(bytes) / self.position_bytes.iter().sum::<usize>().max(1)
    }

    pub(super) fn memory(&self) -> u64 {
        (if self.job.is_some() { self.bytes_max } else { self.rows.bytes }) as u64
    }

    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.job.as_mut().map_or(Poll::Ready(()), |job| job.poll(cx))
    }

    /// Applies the result of a finished disk job. Returns whether there is no job to wait for.
    fn collect(&mut self) -> Result<bool> {
        if let Some((overflow, rows)) = Job::take_if_done(&mut self.job)? {
            self.overflow = Some(overflow);
            self.rows = rows;
        }
        Ok(self.job.is_none())
    }

    /// Returns whether more output can be held. If not, the caller waits for [`HeldOutput::poll_ready`].
    pub(super) fn make_room(&mut self, space: &SpillSpace) -> Result<bool> {
        if self.collect()? && self.rows.bytes > self.bytes_max {
            self.start_writing(space);
        }
        Ok(self.job.is_none())
    }

    fn start_writing(&mut self, space: &SpillSpace) {
        let rows = std::mem::take(&mut self.rows);
        let overflow = self.overflow.take();
        let disk = Arc::clone(&space.disk);
        let block_bytes = self.bytes_max / BLOCK_PARTS;
        self.job = Some(
            space.start(move || Ok((Overflow::write(overflow, &disk, rows, block_bytes)?, SortedRows::default()))),
        );
    }

    /// Emits one batch, or starts a disk job. The operator must have finished all rows of the window.
    pub(super) fn emit_next(&mut self, space: &SpillSpace, out: &mut dyn Collector) -> Result<Progress> {
        if !self.collect()? {
            return Ok(Progress::More);
        }
        if self.unread.is_none() && self.overflow.is_some() {
            self.unread = Some(0);
            self.start_writing(space);
            return Ok(Progress::More);
        }
        if let Some(rows) = self.rows.take(BatchLimits::default().bytes)? {
            if self.forgets_passed {
                out.forget_passed();
            }
            return out.emit(Output::Main, without_tags(&rows)?).map(|()| Progress::More);
        }
        let start = self.unread.filter(|start| *start < self.positions.len());
        let Some((start, overflow)) = start.zip(self.overflow.take()) else { return Ok(Progress::Done) };
        let mut bytes = 0;
        let fitting = self.position_bytes[start..].iter().take_while(|more| {
            bytes += **more;
            bytes <= self.bytes_max
        });
        let range = start..start + fitting.count().max(1);
        self.unread = Some(range.end);
        self.rows = SortedRows::default();
        self.job = Some(space.start(move || overflow.read(&range).map(|rows| (overflow, rows))));
        Ok(Progress::More)
    }
}

impl Collector for Holder<'_> {
    fn emit(&mut self, output: Output, batch: Batch) -> Result<()> {
        if output != Output::Main {
            return self.out.emit(output, batch);
        }
        let rows = with_tags(&batch, std::mem::take(&mut self.positions))?;
        for row in self.held.rows.add(rows) {
            self.held.position_bytes[row.position as usize] += row.bytes as usize;
        }
        Ok(())
    }

    fn set_origins(&mut self, origins: &dyn Fn() -> Vec<u32>) {
        let positions = &self.held.positions[self.held.current.clone()];
        self.positions = origins().into_iter().filter_map(|row| positions.get(row as usize)).copied().collect();
    }

    fn passed(&self) -> Watermark {
        self.out.passed()
    }

    fn forget_passed(&mut self) {
        self.held.forgets_passed = true;
    }
}

impl SortedRows {
    /// Adds a tagged batch, and returns its rows.
    fn add(&mut self, rows: RecordBatch) -> &[HeldRow] {
        let first = self.rows.len();
        let batch = self.batches.len() as u32;
        let sizes = Batch::inserts(rows.clone()).row_bytes();
        for ((row, &position), bytes) in (0..).zip(positions_of(&rows)).zip(sizes) {
            let bytes = bytes.saturating_add(ROW_BYTES as u32);
            self.rows.push(HeldRow { position, batch, row, bytes });
            self.bytes += bytes as usize;
        }
        self.batches.push(rows);
        self.is_sorted = false;
        &self.rows[first..]
    }

    /// Removes the next rows by position, up to about `bytes_max` bytes. Rows with equal positions keep their order.
    fn take(&mut self, bytes_max: usize) -> Result<Option<RecordBatch>> {
        if !std::mem::replace(&mut self.is_sorted, true) {
            self.rows.sort_unstable_by(|one, other| other.cmp(one));
        }
        let mut picks = Vec::new();
        let mut bytes = 0;
        while (picks.is_empty() || (bytes < bytes_max && picks.len() < BatchLimits::default().rows))
            && let Some(row) = self.rows.pop()
        {
            picks.push((row.batch as usize, row.row as usize));
            bytes += row.bytes as usize;
        }
        if picks.is_empty() {
            return Ok(None);
        }
        let rows = interleave_record_batch(&self.batches.iter().collect::<Vec<_>>(), &picks)
            .map_err(|error| failed(&error))?;
        Ok(Some(Batch::inserts(rows).compact()?.rows))
    }
}

impl Overflow {
    fn write(earlier: Option<Self>, disk: &Arc<SpillDisk>, mut rows: SortedRows, block_bytes: usize) -> Result<Self> {
        let mut overflow = match earlier {
            Some(overflow) => overflow,
            None => Self { file: BatchFile::create(disk)?, blocks: Vec::new() },
        };
        while let Some(block) = rows.take(block_bytes)? {
            if let (Some(&first), Some(&last)) = (positions_of(&block).first(), positions_of(&block).last()) {
                overflow.blocks.push((first as usize..last as usize + 1, overflow.file.append(&block)?));
            }
        }
        Ok(overflow)
    }

    fn read(&self, wanted: &Range<usize>) -> Result<SortedRows> {
        let mut rows = SortedRows::default();
        for (_, stored) in self.blocks.iter().filter(|(range, _)| range.start < wanted.end && wanted.start < range.end)
        {
            let block = self.file.read(*stored)?;
            let positions = positions_of(&block);
            let [start, end] = [wanted.start, wanted.end]
                .map(|bound| positions.partition_point(|position| (*position as usize) < bound));
            // A slice would retain the memory of the whole block.
            rows.add(take_rows(&Batch::inserts(block), (start as u32..end as u32).collect())?.compact()?.rows);
        }
        Ok(rows)
    }
}

/// Appends the positions and the ops of a batch as columns.
fn with_tags(batch: &Batch, positions: Vec<u32>) -> Result<RecordBatch> {
    let ops = batch.ops_array().unwrap_or_else(|| UInt8Array::from_value(RowOp::Insert as u8, batch.len()));
    let tags: [ArrayRef; 2] = [Arc::new(UInt32Array::from(positions)), Arc::new(ops)];
    let tag_fields = [("position", DataType::UInt32), ("op", DataType::UInt8)];
    let tag_fields = tag_fields.map(|(name, data_type)| Arc::new(Field::new(name, data_type, false)));
    let schema = batch.rows.schema_ref();
    let fields: Vec<_> = schema.fields().iter().cloned().chain(tag_fields).collect();
    let schema = Schema::new_with_metadata(fields, schema.metadata().clone());
    RecordBatch::try_new(Arc::new(schema), batch.rows.columns().iter().cloned().chain(tags).collect())
        .map_err(|error| failed(&error))
}

fn positions_of(rows: &RecordBatch) -> &[u32] {
    rows.column(rows.num_columns() - 2).as_primitive::<UInt32Type>().values()
}

fn without_tags(rows: &RecordBatch) -> Result<Batch> {
    let ops = rows.column(rows.num_columns() - 1).as_primitive::<UInt8Type>().values();
    let has_updates = ops.iter().any(|op| *op != RowOp::Insert as u8);
    let columns: Vec<usize> = (0..rows.num_columns() - 2).collect();
    Ok(Batch { rows: rows.project(&columns).map_err(|error| failed(&error))?, ops: has_updates.then(|| ops.clone()) })
}

fn failed(error: &ArrowError) -> Error {
    Error::internal("could not restore the order of rows").with_detail(error.to_string())
}
