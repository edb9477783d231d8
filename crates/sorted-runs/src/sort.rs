//! An external merge sort, which writes a run from entries in any order.

use std::hint::black_box;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tempfile::{NamedTempFile, TempPath};

use crate::cache::Cache;
use crate::cursor::Direction;
use crate::file::{FileWriter, RunOptions};
use crate::key::{HEAD_BYTES, head};
use crate::merge::Merge;
use crate::page::Entry;
use crate::run::Run;

/// The greatest number of runs in one merge.
const FAN_IN: usize = 64;
/// The number of sorted entries whose cache misses overlap.
const PREFETCHED_ENTRIES: usize = 128;

/// A sort that spills to temporary runs. Entries with equal keys are in no particular order.
#[derive(Debug)]
pub struct Sorter {
    directory: PathBuf,
    memory_bytes_max: usize,
    cache: Arc<Cache>,
    buffer: Buffer,
    spills: Vec<Spill>,
}

/// The entries that are in memory.
#[derive(Debug, Default)]
struct Buffer {
    bytes: Vec<u8>,
    places: Vec<Place>,
}

#[derive(Debug)]
struct Place {
    /// The first bytes of the key, which decide most comparisons without an access to the buffer.
    head: u128,
    start: usize,
    key_bytes: u32,
    value_bytes: u32,
}

/// A temporary run, whose file is deleted with it.
#[derive(Debug)]
struct Spill {
    run: Arc<Run>,
    _path: TempPath,
}

impl Sorter {
    /// Begins a sort that keeps about `memory_bytes_max` in memory, and has its temporary files in `directory`.
    pub fn new(directory: &Path, memory_bytes_max: usize, cache: &Arc<Cache>) -> Self {
        Self {
            directory: directory.to_owned(),
            memory_bytes_max,
            cache: Arc::clone(cache),
            buffer: Buffer::default(),
            spills: Vec::new(),
        }
    }

    /// Adds an entry.
    ///
    /// # Errors
    /// If a temporary file cannot be written.
    pub fn push(&mut self, entry: Entry<'_>) -> io::Result<()> {
        self.buffer.push(entry)?;
        // The capacity of a vector can be twice its length.
        if 2 * self.buffer.size_bytes() >= self.memory_bytes_max { self.spill_buffer() } else { Ok(()) }
    }

    /// Writes all entries to `output` as a run.
    ///
    /// # Errors
    /// If the output or a temporary file fails.
    pub fn finish(mut self, output: impl Write, options: RunOptions) -> io::Result<()> {
        if self.spills.is_empty() {
            return self.buffer.flush(output, options);
        }
        self.spill_buffer()?;
        self.buffer = Buffer::default();
        while self.spills.len() > FAN_IN {
            let count = (self.spills.len() - FAN_IN + 1).min(FAN_IN);
            let file = NamedTempFile::new_in(&self.directory)?;
            merge(&Vec::from_iter(self.spills.drain(..count)), file.as_file(), RunOptions::default())?;
            self.add_spill(file)?;
        }
        merge(&self.spills, output, options)
    }

    fn spill_buffer(&mut self) -> io::Result<()> {
        let file = NamedTempFile::new_in(&self.directory)?;
        self.buffer.flush(file.as_file(), RunOptions::default())?;
        self.add_spill(file)
    }

    fn add_spill(&mut self, file: NamedTempFile) -> io::Result<()> {
        let path = file.into_temp_path();
        self.spills.push(Spill { run: Arc::new(Run::open(&path, &self.cache)?), _path: path });
        Ok(())
    }
}

impl Buffer {
    fn push(&mut self, Entry { key, value }: Entry<'_>) -> io::Result<()> {
        self.places.push(Place {
            head: head(key),
            start: self.bytes.len(),
            key_bytes: key.len().try_into().map_err(io::Error::other)?,
            value_bytes: value.len().try_into().map_err(io::Error::other)?,
        });
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        Ok(())
    }

    fn size_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&self.places[..])
    }

    /// Moves the entries to a run.
    fn flush(&mut self, output: impl Write, options: RunOptions) -> io::Result<()> {
        self.sort();
        let mut writer = FileWriter::new(output, options, self.places.len() as u64);
        for places in self.places.chunks(PREFETCHED_ENTRIES) {
            black_box(places.iter().fold(0, |all, place| all | self.bytes.get(place.start).unwrap_or(&0)));
            places.iter().try_for_each(|place| writer.push(place.entry(&self.bytes)))?;
        }
        self.places.clear();
        self.bytes.clear();
        writer.finish()
    }

    fn sort(&mut self) {
        let Self { bytes, places } = self;
        places.sort_unstable_by(|one, other| {
            one.head.cmp(&other.head).then_with(|| {
                if one.key_bytes.min(other.key_bytes) as usize <= HEAD_BYTES {
                    return one.key_bytes.cmp(&other.key_bytes);
                }
                one.entry(bytes).key.cmp(other.entry(bytes).key)
            })
        });
    }
}

impl Place {
    fn entry<'a>(&self, bytes: &'a [u8]) -> Entry<'a> {
        let (key, rest) = bytes[self.start..].split_at(self.key_bytes as usize);
        Entry { key, value: &rest[..self.value_bytes as usize] }
    }
}

fn merge(spills: &[Spill], output: impl Write, options: RunOptions) -> io::Result<()> {
    let mut writer = FileWriter::new(output, options, spills.iter().map(|spill| spill.run.entry_count()).sum());
    let mut merge = Merge::new(spills.iter().map(|spill| Arc::clone(&spill.run)), Direction::Forward);
    merge.seek(&[])?;
    while let Some((_, entry)) = merge.entry() {
        writer.push(entry)?;
        merge.step()?;
    }
    writer.finish()
}
