//! Merges runs of a table into one, within the available memory.
//!
//! A merge holds up to two blocks of every input file. If that is too much for all runs at once, neighbouring runs are
//! merged in groups, and then the results are merged. For example, with memory for five runs, sixteen runs are merged
//! in groups of 5, 5, 5 and 1, and those four results are merged into one.
//!
//! Invariant: a merge never uses so much memory that its checkpoint would be declined. It plans with half of the
//! available memory, and fails as soon as the other half runs low. A failed merge leaves no file behind and does not
//! modify its inputs.

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{OperatorSnapshot, StateFile};
use weir_types::{Code, Error, Result};

use crate::footprint::batch_bytes;
use crate::format::file::{BLOCK_BYTES, BLOCK_ROWS, EXTENSION, check_wanted};
use crate::format::reader::{FileReader, prefetch_file};
use crate::format::writer::TableWriter;
use crate::snapshot::merge::{Source, TableReader};
use crate::snapshot::runs::Run;
use crate::snapshot::store::SnapshotStore;
use crate::tables::memory::{Memory, MemoryReservation};
use crate::tables::values::arrow_error;

/// The memory that the output takes: the batches of a block, their concatenation, and its encoding.
const OUTPUT_BYTES: usize = 5 * BLOCK_BYTES;
/// The memory that a merge leaves free, for the pages that operators copy while it writes a block.
const HEADROOM_BYTES: usize = BLOCK_BYTES;

/// One merge of runs of one table.
pub(super) struct Compaction<'a> {
    pub(super) store: &'a dyn SnapshotStore,
    /// The name prefix of new files.
    pub(super) prefix: &'a str,
    pub(super) table: &'a str,
    pub(super) memory: &'a Memory,
    pub(super) wanted: &'a dyn Fn() -> bool,
}

impl Compaction<'_> {
    /// Merges two or more runs, oldest first, into a run of `level`, all of whose files are new.
    pub(super) fn run(&self, runs: &[Run], level: u32) -> Result<Run> {
        let mut created = Vec::new();
        let merged = self.merge_in_passes(runs.to_vec(), level, &mut created);
        let is_result = |path: &String| merged.as_ref().is_ok_and(|run| run.files().any(|file| file.path == *path));
        for path in created.iter().filter(|path| !is_result(path)) {
            // A file that cannot be deleted now is garbage, which the JobManager collects.
            let _collected_later = self.store.delete(path);
        }
        merged
    }

    fn merge_in_passes(&self, mut runs: Vec<Run>, level: u32, created: &mut Vec<String>) -> Result<Run> {
        let allowance = usize::try_from(self.memory.available() / 2).unwrap_or(usize::MAX).saturating_sub(OUTPUT_BYTES);
        loop {
            for file in runs.iter().flat_map(Run::files) {
                prefetch_file(self.store, file, file.blocks.iter().max_by_key(|block| block.bytes));
            }
            let inputs = runs.iter().map(|run| self.input_bytes(run)).collect::<Result<Vec<_>>>()?;
            let lengths = group_lengths(&inputs, allowance);
            if lengths.len() <= 1 {
                return self.merge_runs(&runs, level, ".merged", created);
            }
            let mut merged = Vec::new();
            for length in lengths {
                let mut group: Vec<Run> = runs.drain(..length).collect();
                if length == 1 {
                    merged.append(&mut group);
                } else {
                    merged.push(self.merge_runs(&group, level, &format!(".partial{}", created.len()), created)?);
                }
            }
            runs = merged;
        }
    }

    /// Estimates the memory that reading a run takes. The manifest only has compressed sizes, so a block of each file is decoded.
    fn input_bytes(&self, run: &Run) -> Result<usize> {
        let mut bytes = 0;
        for file in run.files() {
            check_wanted(self.wanted)?;
            let largest = (0..file.blocks.len()).max_by_key(|&block| file.blocks[block].bytes).unwrap_or(0);
            bytes += 2 * batch_bytes([&FileReader::open(self.store, file)?.read(largest)?]);
        }
        Ok(bytes)
    }

    fn merge_runs(&self, runs: &[Run], level: u32, suffix: &str, created: &mut Vec<String>) -> Result<Run> {
        let files: Vec<StateFile> = runs.iter().flat_map(Run::files).cloned().collect();
        // Older runs may have the rows that tombstones delete, so tombstones are kept. They are merged as the rows of a table of keys.
        let mut merge_tombstones = |kind: &str, file: fn(&Run) -> &Option<StateFile>| -> Result<_> {
            let files = runs.iter().flat_map(file).map(|file| StateFile { deletes: false, ..file.clone() });
            let merged = self.merge_files(files.collect(), &format!("{suffix}-{kind}"))?;
            created.extend(merged.iter().map(|file| file.path.clone()));
            Ok(merged.map(|file| StateFile { deletes: true, ..file }))
        };
        let erased = merge_tombstones("erased", |run| &run.erased)?;
        let gone = merge_tombstones("gone", |run| &run.gone)?;
        let rows = self.merge_files(files, suffix)?;
        created.extend(rows.iter().map(|file| file.path.clone()));
        Ok(Run { level, erased, gone, rows })
    }

    /// Writes the merged view of these files, unless it is empty.
    fn merge_files(&self, files: Vec<StateFile>, suffix: &str) -> Result<Option<StateFile>> {
        let part = OperatorSnapshot { files, ..OperatorSnapshot::default() };
        let Some(mut reader) = TableReader::open(self.store, &[part], self.table, KeyRange::FULL)? else {
            return Ok(None);
        };
        let fields = reader.schema().fields().iter().map(|field| field.as_ref().clone()).collect();
        let mut first = reader.next();
        if first.is_none() {
            return Ok(None);
        }
        let path = format!("{}{suffix}-{}{EXTENSION}", self.prefix, self.table);
        let mut writer = TableWriter::create(self.store, path, self.table, fields)?;
        let mut block = PendingBlock::default();
        let mut held = MemoryReservation::new(self.memory, 0);
        let mut held_bytes = 0;
        while let Some(batch) = first.take().or_else(|| reader.next()) {
            check_wanted(self.wanted)?;
            let batch = batch?;
            let pending = batch_bytes(block.batches.iter().chain([&batch]));
            // Keep the peak reserved, because the reader can reach it again before this loop accounts for it.
            let bytes =
                held_bytes.max(reader.bytes() + pending + block.bytes + writer.encoder().bytes_for(block.bytes));
            self.check_available(bytes, held_bytes)?;
            held.count(bytes);
            held_bytes = bytes;
            block.add(batch, &mut writer)?;
        }
        block.write(&mut writer)?;
        writer.finish().map(Some)
    }

    /// Checks that the merge may hold `needed` bytes, of which `held` are already reserved.
    fn check_available(&self, needed: usize, held: usize) -> Result<()> {
        let available = self.memory.available().saturating_add(held as u64);
        if (needed + HEADROOM_BYTES) as u64 <= available {
            return Ok(());
        }
        let message = format!("not enough memory to merge the checkpoint files of state table {:?}", self.table);
        Err(Error::new(Code::ResourceExhausted, message)
            .with_detail(format!("the merge needs {} bytes, and {available} are available", needed + HEADROOM_BYTES))
            .with_hint("Raise the TaskManager's memory_budget."))
    }
}

/// Divides runs that take `inputs` bytes each into consecutive groups that fit into `allowance`, and returns their lengths. Every group
/// but the last has at least two runs, so that each pass makes progress.
fn group_lengths(inputs: &[usize], allowance: usize) -> Vec<usize> {
    let mut lengths: Vec<usize> = Vec::new();
    let mut bytes = 0;
    for input in inputs {
        match lengths.last_mut() {
            Some(length) if *length == 1 || bytes + input <= allowance => {
                *length += 1;
                bytes += input;
            }
            _ => {
                lengths.push(1);
                bytes = *input;
            }
        }
    }
    lengths
}

/// The batches that have been collected for the next block.
#[derive(Default)]
struct PendingBlock {
    batches: Vec<RecordBatch>,
    rows: usize,
    bytes: usize,
}

impl PendingBlock {
    fn add(&mut self, batch: RecordBatch, writer: &mut TableWriter) -> Result<()> {
        let source = Source::new(batch);
        let rows = source.batch.num_rows();
        let bytes = source.bytes();
        if self.rows + rows > BLOCK_ROWS || self.bytes + bytes > BLOCK_BYTES {
            self.write(writer)?;
        }
        self.rows += rows;
        self.bytes += bytes;
        self.batches.push(source.batch);
        Ok(())
    }

    fn write(&mut self, writer: &mut TableWriter) -> Result<()> {
        let Some(first) = self.batches.first() else { return Ok(()) };
        let whole = concat_batches(&first.schema(), &self.batches);
        let whole = whole.map_err(|error| arrow_error("state cannot be merged", &error))?;
        *self = Self::default();
        writer.write(whole.columns())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_fit_into_the_allowance_but_have_at_least_two_runs() {
        assert_eq!(group_lengths(&[4; 16], 64), [16]);
        assert_eq!(group_lengths(&[4; 16], 20), [5, 5, 5, 1]);
        assert_eq!(group_lengths(&[4; 5], 0), [2, 2, 1]);
        assert_eq!(group_lengths(&[30, 1, 1, 1, 30], 20), [2, 2, 1]);
    }
}
