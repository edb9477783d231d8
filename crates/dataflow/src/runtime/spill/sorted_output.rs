//! A stable external sort of an operator's output, or of its postponed input, by a number that the caller assigns to each row.
//!
//! Rows that exceed the memory limit are sorted and written to disk as a run of small blocks. The runs are merged by
//! loading their blocks in the order of their first rows, so each block is read once.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, UInt8Array};
use arrow::compute::interleave_record_batch;
use arrow::datatypes::{Int64Type, UInt8Type};
use arrow_schema::{ArrowError, DataType, Field, Schema};
use weir_operators::element::{Batch, RowOp};
use weir_state::spill::{BatchFile, SpillDisk, StoredBatch};
use weir_types::{Error, Result};

use super::space::{Job, SpillSpace};
use crate::runtime::exchange::BatchLimits;

/// A block is at most one part in this many of the memory limit, because a merge holds a block of each run.
const BLOCK_PARTS: usize = 32;
const BLOCK_BYTES_MAX: usize = 128 << 10;
/// The memory that a row needs besides its values.
const ROW_BYTES: u32 = 32;

/// Collects rows, and then returns them by position. Rows with equal positions keep their order.
pub(crate) struct SortedOutput {
    /// Without a space, all rows stay in memory.
    space: Option<Arc<SpillSpace>>,
    bytes_max: usize,
    rows: SortedRows,
    overflow: Option<Overflow>,
    job: Option<Job<(Overflow, SortedRows)>>,
    batch_count: u32,
    total_bytes: usize,
    /// Whether all rows have been added.
    is_complete: bool,
}

/// The result of one step of reading.
pub(crate) enum NextRows {
    Rows(Batch),
    /// The caller must wait for [`SortedOutput::poll_ready`].
    Pending,
    End,
}

/// Rows in memory.
#[derive(Default)]
struct SortedRows {
    /// The batches that have rows left, by their numbers.
    batches: BTreeMap<u32, TaggedBatch>,
    /// The rows that have not been taken. The next one is last once they are sorted.
    rows: Vec<HeldRow>,
    is_sorted: bool,
    bytes: usize,
}

struct TaggedBatch {
    /// The last two columns are the positions and the ops.
    rows: RecordBatch,
    rows_left: usize,
    bytes: usize,
}

/// The place of a row in the output, up to its index within its batch or block. Later batches have greater numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    position: i64,
    batch: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct HeldRow {
    key: SortKey,
    row: u32,
    bytes: u32,
}

/// Rows on disk.
struct Overflow {
    file: BatchFile,
    /// The unread blocks, with the keys of their first rows. The next one is last once all have been written.
    blocks: Vec<(SortKey, StoredBatch)>,
}

impl SortedOutput {
    pub(crate) fn new(space: Option<&Arc<SpillSpace>>, bytes_max: usize) -> Self {
        Self {
            space: space.cloned(),
            bytes_max,
            rows: SortedRows::default(),
            overflow: None,
            job: None,
            batch_count: 0,
            total_bytes: 0,
            is_complete: false,
        }
    }

    /// Adds a batch with the position of each row. [`SortedOutput::has_capacity`] must have returned `true`.
    pub(crate) fn add(&mut self, batch: &Batch, positions: Vec<i64>) -> Result<()> {
        self.total_bytes += self.rows.add(self.batch_count, with_tags(batch, positions)?);
        self.batch_count += 1;
        Ok(())
    }

    /// Returns the size of all rows that have been added.
    pub(crate) fn total_bytes(&self) -> usize {
        self.total_bytes
    }

    pub(crate) fn memory(&self) -> u64 {
        (if self.job.is_some() { self.bytes_max } else { self.rows.bytes }) as u64
    }

    pub(crate) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.job.as_mut().map_or(Poll::Ready(()), |job| job.poll(cx))
    }

    /// Returns whether more rows can be added. If not, the caller waits for [`SortedOutput::poll_ready`].
    pub(crate) fn has_capacity(&mut self) -> Result<bool> {
        if self.collect()? && self.rows.bytes > self.bytes_max {
            self.start_writing();
        }
        Ok(self.job.is_none())
    }

    /// Returns the next batch, or starts a disk job. No row may be added after the first call.
    pub(crate) fn next_rows(&mut self) -> Result<NextRows> {
        if !self.collect()? {
            return Ok(NextRows::Pending);
        }
        if !std::mem::replace(&mut self.is_complete, true) && self.overflow.is_some() {
            self.start_writing();
            return Ok(NextRows::Pending);
        }
        let first_unread = self.overflow.as_ref().and_then(|overflow| overflow.blocks.last()).map(|(key, _)| *key);
        if let Some(rows) = self.rows.take(BatchLimits::default().bytes, first_unread)? {
            return without_tags(&rows).map(NextRows::Rows);
        }
        let unread = self.overflow.take().filter(|overflow| !overflow.blocks.is_empty());
        let Some((mut overflow, space)) = unread.zip(self.space.as_ref()) else { return Ok(NextRows::End) };
        let mut rows = std::mem::take(&mut self.rows);
        let bytes_max = self.bytes_max;
        self.job = Some(space.start(move || overflow.read(&mut rows, bytes_max).map(|()| (overflow, rows))));
        Ok(NextRows::Pending)
    }

    /// Applies the result of a finished disk job. Returns whether there is no job to wait for.
    fn collect(&mut self) -> Result<bool> {
        if let Some((overflow, rows)) = Job::take_if_done(&mut self.job)? {
            self.overflow = Some(overflow);
            self.rows = rows;
        }
        Ok(self.job.is_none())
    }

    fn start_writing(&mut self) {
        let Some(space) = &self.space else { return };
        let rows = std::mem::take(&mut self.rows);
        let earlier = self.overflow.take();
        let disk = Arc::clone(&space.disk);
        let block_bytes = (self.bytes_max / BLOCK_PARTS).min(BLOCK_BYTES_MAX);
        let is_last_run = self.is_complete;
        self.job = Some(space.start(move || {
            let mut overflow = Overflow::write(earlier, &disk, rows, block_bytes)?;
            if is_last_run {
                overflow.blocks.sort_unstable_by_key(|(key, _)| Reverse(*key));
            }
            Ok((overflow, SortedRows::default()))
        }));
    }
}

impl SortedRows {
    /// Adds a tagged batch, and returns its size.
    fn add(&mut self, batch: u32, rows: RecordBatch) -> usize {
        let sizes = Batch::inserts(rows.clone()).row_bytes();
        let mut total = 0;
        for ((row, &position), bytes) in (0..).zip(positions_of(&rows)).zip(sizes) {
            let bytes = bytes.saturating_add(ROW_BYTES);
            self.rows.push(HeldRow { key: SortKey { position, batch }, row, bytes });
            total += bytes as usize;
        }
        self.batches.insert(batch, TaggedBatch { rows_left: rows.num_rows(), rows, bytes: total });
        self.bytes += total;
        self.is_sorted = false;
        total
    }

    fn sort(&mut self) {
        if !std::mem::replace(&mut self.is_sorted, true) {
            self.rows.sort_unstable_by_key(|row| Reverse(*row));
        }
    }

    /// Removes the next rows that precede `end`, up to about `bytes_max` bytes.
    fn take(&mut self, bytes_max: usize, end: Option<SortKey>) -> Result<Option<RecordBatch>> {
        self.sort();
        let mut taken = Vec::new();
        let mut bytes = 0;
        while (taken.is_empty() || (bytes < bytes_max && taken.len() < BatchLimits::default().rows))
            && let Some(row) = self.rows.pop_if(|row| end.is_none_or(|end| row.key < end))
        {
            taken.push(row);
            bytes += row.bytes as usize;
        }
        if taken.is_empty() {
            return Ok(None);
        }
        let mut numbers: Vec<u32> = taken.iter().map(|row| row.key.batch).collect();
        numbers.sort_unstable();
        numbers.dedup();
        let index = |row: &HeldRow| numbers.partition_point(|number| *number < row.key.batch);
        let picks: Vec<_> = taken.iter().map(|row| (index(row), row.row as usize)).collect();
        let sources: Vec<_> = numbers.iter().map(|number| &self.batches[number].rows).collect();
        let rows = interleave_record_batch(&sources, &picks).map_err(|error| failed(&error))?;
        let mut counts = vec![0; numbers.len()];
        picks.iter().for_each(|(source, _)| counts[*source] += 1);
        numbers.into_iter().zip(counts).for_each(|(number, count)| self.release(number, count));
        Ok(Some(Batch::inserts(rows).compact()?.rows))
    }

    /// Records that `count` rows of a batch have been taken, and frees the batch after its last row.
    fn release(&mut self, number: u32, count: usize) {
        let Some(batch) = self.batches.get_mut(&number) else { return };
        batch.rows_left -= count;
        if batch.rows_left == 0 {
            self.bytes -= batch.bytes;
            self.batches.remove(&number);
        }
    }
}

impl Overflow {
    fn write(earlier: Option<Self>, disk: &Arc<SpillDisk>, mut rows: SortedRows, block_bytes: usize) -> Result<Self> {
        let mut overflow = match earlier {
            Some(overflow) => overflow,
            None => Self { file: BatchFile::create(disk)?, blocks: Vec::new() },
        };
        while let Some(block) = rows.take(block_bytes, None)? {
            let key = SortKey { position: positions_of(&block)[0], batch: overflow.blocks.len() as u32 };
            overflow.blocks.push((key, overflow.file.append(&block)?));
        }
        Ok(overflow)
    }

    /// Loads the next blocks. The rows that are left from earlier blocks are sorted again with them, so a load is at
    /// least half as large as those rows.
    fn read(&mut self, rows: &mut SortedRows, bytes_max: usize) -> Result<()> {
        let target_bytes = bytes_max.max(rows.bytes + rows.bytes / 2);
        while let Some((key, stored)) = self.blocks.pop() {
            rows.add(key.batch, self.file.read(stored)?);
            if rows.bytes >= target_bytes {
                break;
            }
        }
        rows.sort();
        Ok(())
    }
}

/// Appends the positions and the ops of a batch as columns.
fn with_tags(batch: &Batch, positions: Vec<i64>) -> Result<RecordBatch> {
    let ops = batch.ops_array().unwrap_or_else(|| UInt8Array::from_value(RowOp::Insert as u8, batch.len()));
    let tags: [ArrayRef; 2] = [Arc::new(Int64Array::from(positions)), Arc::new(ops)];
    let tag_fields = [("position", DataType::Int64), ("op", DataType::UInt8)];
    let tag_fields = tag_fields.map(|(name, data_type)| Arc::new(Field::new(name, data_type, false)));
    let schema = batch.rows.schema_ref();
    let fields: Vec<_> = schema.fields().iter().cloned().chain(tag_fields).collect();
    let schema = Schema::new_with_metadata(fields, schema.metadata().clone());
    RecordBatch::try_new(Arc::new(schema), batch.rows.columns().iter().cloned().chain(tags).collect())
        .map_err(|error| failed(&error))
}

fn positions_of(rows: &RecordBatch) -> &[i64] {
    rows.column(rows.num_columns() - 2).as_primitive::<Int64Type>().values()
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

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;
    use crate::fixtures::{batch, values};

    const BYTES_MAX: usize = 32 << 10;

    /// Sorts pairs by their first number. Returns them with the greatest memory usage.
    async fn sort(space: Option<&Arc<SpillSpace>>, rows: &[(i64, i64)]) -> (Vec<(i64, i64)>, u64) {
        let mut subject = SortedOutput::new(space, BYTES_MAX);
        let mut memory = 0;
        for rows in rows.chunks(50) {
            while !subject.has_capacity().unwrap() {
                poll_fn(|cx| subject.poll_ready(cx)).await;
            }
            subject.add(&batch(rows), rows.iter().map(|row| row.0).collect()).unwrap();
            memory = memory.max(subject.memory());
        }
        let mut sorted = Vec::new();
        loop {
            match subject.next_rows().unwrap() {
                NextRows::Rows(batch) => sorted.extend(values(&batch.rows)),
                NextRows::Pending => poll_fn(|cx| subject.poll_ready(cx)).await,
                NextRows::End => return (sorted, memory),
            }
            memory = memory.max(subject.memory());
        }
    }

    #[tokio::test]
    async fn rows_are_sorted_stably_in_bounded_memory() {
        let directory = tempfile::tempdir().unwrap();
        let disk = SpillDisk::new(directory.path(), u64::MAX);
        let space = Arc::new(SpillSpace::new(1 << 30, disk, tokio::runtime::Handle::current()));
        for distinct in [1, 7, 5003] {
            let mut rows: Vec<(i64, i64)> = (0..8000).map(|row| (row * 7919 % distinct - 3, row)).collect();
            let (spilled, memory) = sort(Some(&space), &rows).await;
            let (in_memory, all_memory) = sort(None, &rows).await;
            rows.sort_unstable();
            assert_eq!(spilled, rows);
            assert_eq!(in_memory, rows);
            assert!(memory < 2 * BYTES_MAX as u64 && all_memory > 10 * BYTES_MAX as u64, "{memory}, {all_memory}");
        }
    }
}
