//! Holds the rows of the partitions for which a sink cannot keep a file open.
//!
//! Closing one file to open another would produce a file for every few rows of unsorted input. These rows instead wait
//! for the next barrier, and are then written one partition at a time. Above a memory limit they are spilled to a file,
//! with one contiguous range for each partition. The rows of a partition keep their order.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;

use arrow::array::UInt32Array;
use arrow::compute::{concat_batches, take_record_batch};
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use weir_storage::{Location, Storage, io_error};
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::failed;
use crate::format::Records;

/// The deferred rows of one subtask.
#[derive(Default)]
pub(super) struct DeferredRows {
    partitions: BTreeMap<String, DeferredPartition>,
    memory_bytes: usize,
    spill_files: Vec<Location>,
}

#[derive(Default)]
struct DeferredPartition {
    due_ms: Option<i64>,
    /// The older rows, each part with the index of its spill file.
    spilled: Vec<(usize, Range<u64>)>,
    records: Records,
}

impl DeferredRows {
    pub(super) fn contains(&self, path: &str) -> bool {
        self.partitions.contains_key(path)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub(super) fn add(&mut self, path: &str, due_ms: Option<i64>, records: &Records) -> Result<()> {
        let new = || DeferredPartition { due_ms, ..DeferredPartition::default() };
        let held = &mut self.partitions.entry(path.to_owned()).or_insert_with(new).records;
        let offset = held.bytes.len();
        held.bytes.extend_from_slice(&records.bytes);
        held.places.extend(records.places.iter().map(|(start, end)| (offset + start, offset + end)));
        self.memory_bytes += records.bytes.len() + size_of_val(records.places.as_slice());
        for batch in &records.batches {
            // A slice would keep the rows of other partitions in memory.
            let copy =
                take_record_batch(batch, &UInt32Array::from_iter_values(0..batch.num_rows() as u32)).map_err(failed)?;
            self.memory_bytes += copy.get_array_memory_size();
            held.batches.push(copy);
        }
        Ok(())
    }

    /// Moves all rows from memory to a new file.
    pub(super) fn spill(&mut self, storage: &Storage, file: Location) -> Result<()> {
        let mut writer = storage.create(&file)?;
        let mut start = 0;
        for partition in self.partitions.values_mut().filter(|partition| has_rows(&partition.records)) {
            let bytes = encode(&std::mem::take(&mut partition.records))?;
            writer.write_all(&bytes).map_err(|error| io_error(format!("could not write {file}"), &error))?;
            let end = start + bytes.len() as u64;
            partition.spilled.push((self.spill_files.len(), start..end));
            start = end;
        }
        self.spill_files.push(file);
        self.memory_bytes = 0;
        writer.finish()
    }

    /// Passes all rows to `write`, grouped by partition, with the partition's path and due time. Deletes the spill files.
    pub(super) fn drain(
        self,
        storage: &Storage,
        mut write: impl FnMut(&str, Option<i64>, &Records) -> Result<()>,
    ) -> Result<()> {
        for (path, DeferredPartition { due_ms, spilled, records }) in self.partitions {
            for (index, range) in spilled {
                let file = &self.spill_files[index];
                let bytes = storage.read_range(file, range)?;
                let damaged = || Error::new(Code::Io, format!("the temporary file {file} is damaged"));
                write(&path, due_ms, &decode(&bytes).ok_or_else(damaged)?)?;
            }
            if has_rows(&records) {
                write(&path, due_ms, &records)?;
            }
        }
        storage.delete_many(&self.spill_files)
    }
}

fn has_rows(records: &Records) -> bool {
    !records.places.is_empty() || !records.batches.is_empty()
}

/// Encodes the number of records, their places, the length of their bytes, the bytes, an Arrow stream if there are
/// batches, and a checksum. Only the writing process reads this format.
fn encode(records: &Records) -> Result<Vec<u8>> {
    let places = records.places.iter().flat_map(|(start, end)| [*start, *end]);
    let numbers = [records.places.len()].into_iter().chain(places).chain([records.bytes.len()]);
    let mut bytes: Vec<u8> = numbers.flat_map(usize::to_le_bytes).collect();
    bytes.extend_from_slice(&records.bytes);
    if let Some(first) = records.batches.first() {
        let rows = concat_batches(first.schema_ref(), &records.batches).map_err(failed)?;
        let mut writer = StreamWriter::try_new(&mut bytes, first.schema_ref()).map_err(failed)?;
        writer.write(&rows).and_then(|()| writer.finish()).map_err(failed)?;
    }
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    Ok(bytes)
}

fn decode(encoded: &[u8]) -> Option<Records> {
    let (mut rest, checksum) = encoded.split_last_chunk()?;
    if xxh3_64(rest) != u64::from_le_bytes(*checksum) {
        return None;
    }
    let mut number = || {
        let (bytes, after) = rest.split_first_chunk()?;
        rest = after;
        Some(usize::from_le_bytes(*bytes))
    };
    let places = (0..number()?).map(|_| Some((number()?, number()?))).collect::<Option<_>>()?;
    let length = number()?;
    let (bytes, stream) = rest.split_at_checked(length)?;
    let batches = match stream {
        [] => Vec::new(),
        stream => StreamReader::try_new(stream, None).ok()?.collect::<Result<_, _>>().ok()?,
    };
    Some(Records { bytes: bytes.to_vec(), places, batches })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, AsArray, RecordBatch, StringArray};

    use super::*;

    /// Returns a value both as a line and as a batch.
    fn record(value: &str) -> Records {
        let column: ArrayRef = Arc::new(StringArray::from(vec!["other", value]));
        let batch = RecordBatch::try_from_iter([("v", column)]).unwrap().slice(1, 1);
        Records { bytes: format!("{value}\n").into_bytes(), places: vec![(0, value.len())], batches: vec![batch] }
    }

    #[test]
    fn spilled_rows_return_in_order_and_grouped_by_partition() {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::local();
        let mut deferred = DeferredRows::default();
        for value in ["b1", "a1", "b2", "c1", "a2", "c2", "b3"] {
            deferred.add(&value[..1], None, &record(value)).unwrap();
            if value.starts_with('c') {
                deferred.spill(&storage, directory.path().join(value).into()).unwrap();
            }
        }
        let mut written = Vec::new();
        let write = |path: &str, _, records: &Records| {
            let lines: Vec<_> = records.iter().map(|line| str::from_utf8(line).unwrap()).collect();
            let rows = records.batches.iter().flat_map(|batch| batch.column(0).as_string::<i32>().iter().flatten());
            assert_eq!(rows.collect::<Vec<_>>(), lines);
            written.push(format!("{path}: {}", lines.join(" ")));
            Ok(())
        };
        deferred.drain(&storage, write).unwrap();
        assert_eq!(written, ["a: a1", "a: a2", "b: b1 b2", "b: b3", "c: c1", "c: c2"]);
        assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 0);
    }

    #[test]
    fn truncated_and_damaged_ranges_are_detected() {
        let bytes = encode(&record("a")).unwrap();
        for index in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[index] ^= 1;
            assert!(decode(&damaged).is_none() && decode(&bytes[..index]).is_none());
        }
    }
}
