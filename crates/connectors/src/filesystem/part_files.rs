//! Opens, rolls and prepares the part files of one subtask in one attempt.
//!
//! A file that reaches the size or age limit is closed, and keeps its in-progress name until the next barrier. All
//! files are closed at a barrier, so a restored job never has to resume writing a file.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::debug;
use weir_connector_control::Handle;
use weir_connector_control::bounds::Bounds;
use weir_connector_control::filesystem::commit::PreparedFiles;
use weir_connector_control::filesystem::directory::{Directory, output_error};
use weir_connector_control::filesystem::marker;
use weir_connector_control::filesystem::parts::{PartName, file_family};
use weir_connector_control::filesystem::staged::{STAGED, clock_name, create_in, due_name};
use weir_connector_kinds::filesystem::INACTIVITY_INTERVAL;
use weir_dataflow::sink::SinkContext;
use weir_storage::{FileWriter, io_error};
use weir_types::ids::{Attempt, BarrierId};
use weir_types::output::name_of;
use weir_types::{Code, Error, Result};

use super::deferred::DeferredRows;
use super::partitions::Partition;
use crate::format::avro::container::Waiting;
use crate::format::parquet::write::Writer;
use crate::format::{Framing, Records, push_delimited};
use crate::writer::BlockingOutput;

const ROLL_BYTES: u64 = 128 << 20;
const ROLL_INTERVAL_MS: u64 = 30 * 60_000;
/// The maximum number of open files. At the limit, the rows of further partitions are deferred.
const OPEN_MAX: usize = 64;
/// The memory limit for deferred rows. Above it, they are spilled.
const DEFERRED_BYTES: usize = 32 << 20;
/// The memory limit for the Parquet row groups of all open files. Above it, the largest row group is flushed.
const ROW_GROUPS_BYTES: usize = 64 << 20;

/// The memory limit for the data that open files have not yet sent to an object store. Above it, the file with the most is closed.
const UNSENT_BYTES: usize = 64 << 20;

/// A message from the sink to its file writer.
pub(super) enum Piece {
    /// Complete records for one partition.
    Records {
        partition: Arc<Partition>,
        /// The clock time at which the partition is complete.
        due_ms: Option<i64>,
        records: Records,
    },
    /// The reading of the partition-commit clock for the next barrier.
    Clock(Option<i64>),
}

/// The writer of one subtask's part files.
pub(super) struct PartFiles {
    table: Directory,
    bounds: Bounds,
    has_marker: bool,
    uid: String,
    /// The name of the next file.
    next: PartName,
    roll_bytes: u64,
    roll_interval: Duration,
    inactivity_interval: Duration,
    /// The layout of records within a file.
    framing: Framing,
    /// The open files, keyed by partition path.
    open: BTreeMap<String, Open>,
    /// The limit on open files until the next barrier. It is lowered if their buffers do not fit in memory.
    open_max: usize,
    deferred: DeferredRows,
    /// The directories and names of the files closed since the last barrier.
    closed: Vec<(Directory, PartName)>,
    /// The name of the success file, if complete partitions get one.
    mark: Option<String>,
    clock_ms: Option<i64>,
}

struct Open {
    file: FileWriter,
    name: PartName,
    directory: Directory,
    bytes: u64,
    since: Instant,
    last_write: Instant,
    /// The buffered records of an incomplete Avro block.
    waiting: Waiting,
    /// The writer of a Parquet file.
    columns: Option<Writer>,
}

impl Open {
    fn append(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.bytes += bytes.len() as u64;
        self.file.write_all(bytes)
    }

    /// Appends records with the file's framing. Records of an incomplete block or row group are buffered.
    fn add(&mut self, framing: &Framing, records: &Records) -> std::io::Result<()> {
        let mut bytes = Vec::new();
        match (framing, &mut self.columns) {
            (_, Some(columns)) => bytes = columns.add(&records.batches)?,
            (Framing::Delimited, _) => records.iter().for_each(|record| push_delimited(record, &mut bytes)),
            (Framing::Container(container), _) => container.add(records.iter(), &mut self.waiting, &mut bytes)?,
            _ => return self.append(&records.bytes),
        }
        self.append(&bytes)
    }

    /// Writes the buffered records and the file's footer, if it has one.
    fn end(&mut self, framing: &Framing) -> std::io::Result<()> {
        let mut bytes = self.columns.take().map_or(Ok(Vec::new()), Writer::close)?;
        if let Framing::Container(container) = framing {
            container.close(&mut self.waiting, &mut bytes)?;
        }
        self.append(&bytes)
    }

    fn row_group_bytes(&self) -> usize {
        self.columns.as_ref().map_or(0, Writer::memory)
    }
}

impl PartFiles {
    pub(super) fn new(context: &SinkContext, extension: &str, mark: Option<String>, framing: Framing) -> Result<Self> {
        let next = PartName {
            family: file_family(&context.job, &context.uid),
            attempt: Attempt(context.attempt),
            subtask: context.subtask,
            number: 0,
            extension: extension.to_owned(),
        };
        let connector = &context.spec.connector;
        let interval_ms = connector.duration_ms("sink.rolling-policy.rollover-interval", ROLL_INTERVAL_MS)?;
        Ok(Self {
            table: Directory::of(connector)?,
            bounds: Bounds::of(connector),
            has_marker: context.has_marker,
            uid: name_of(&context.uid),
            next,
            roll_bytes: connector.size("sink.rolling-policy.file-size", ROLL_BYTES)?,
            roll_interval: Duration::from_millis(interval_ms),
            inactivity_interval: Duration::from_millis(connector.duration_ms(INACTIVITY_INTERVAL, ROLL_INTERVAL_MS)?),
            framing,
            open: BTreeMap::new(),
            open_max: OPEN_MAX,
            deferred: DeferredRows::default(),
            closed: Vec::new(),
            mark,
            clock_ms: None,
        })
    }

    fn failed(&self, what: &str, error: &std::io::Error) -> Error {
        io_error(format!("cannot {what} in {}", self.table), error)
    }

    fn storage_failed(&self, what: &str, error: Error) -> Error {
        output_error(format!("cannot {what} in {}", self.table), error)
    }

    /// Checks the marker file, so that nothing is written to a directory that the JobManager cannot see and commit.
    fn check_in_sight(&self) -> Result<()> {
        let PartName { family, attempt, .. } = &self.next;
        let is_there = marker::is_there(&self.table, family, *attempt);
        if is_there.map_err(|error| self.storage_failed("look for the marker file", error))? {
            return Ok(());
        }
        let table = &self.table;
        let marker = marker::path(&self.table, family, *attempt);
        let what = format!("{table} is not the same directory as on the JobManager");
        Err(Error::new(Code::FailedPrecondition, what)
            .with_detail(format!("{marker} was created by the JobManager, but does not exist here"))
            .with_hint("Mount the same storage at this path on the JobManager and all TaskManagers."))
    }

    /// Opens a partition's next file, and records on disk when the partition will be complete.
    fn open(&mut self, path: &str, due_ms: Option<i64>) -> Result<Open> {
        // An unpartitioned table keeps its hidden files directly in its own directory.
        let directory = if path.is_empty() { self.table.clone() } else { self.table.child(STAGED).child(path) };
        self.bounds.check_location(&directory.location)?;
        if let (Some(mark), Some(due_ms)) = (&self.mark, due_ms) {
            let due = directory.file(&due_name(&self.uid, due_ms, mark));
            self.bounds.check_location(&due)?;
            create_in(&directory, || directory.storage.touch(&due))
                .map_err(|error| self.storage_failed("create a partition marker", error))?;
        }
        let name = self.next.clone();
        let file = create_in(&directory, || directory.storage.create(&directory.file(&name.in_progress())));
        let mut file = file.map_err(|error| self.storage_failed("create a part file", error))?;
        let columns = match &self.framing {
            Framing::Container(container) => file.write_all(&container.header()).map(|()| None),
            Framing::RowGroups(files) => files.begin().map(Some),
            Framing::Lines { header } => file.write_all(header).map(|()| None),
            Framing::Delimited => Ok(None),
        };
        let columns = columns.map_err(|error| self.failed("create a part file", &error))?;
        self.next.number += 1;
        let since = Instant::now();
        let waiting = Waiting::default();
        Ok(Open { file, name, directory, bytes: 0, since, last_write: since, waiting, columns })
    }

    /// Writes records to a partition's file, which is opened and rolled as necessary.
    fn append(&mut self, path: &str, due_ms: Option<i64>, records: &Records) -> Result<()> {
        // An idle file becomes visible with the next checkpoint either way, so it is enough to close it before it is written again.
        if self.open.get(path).is_some_and(|open| open.last_write.elapsed() >= self.inactivity_interval) {
            self.close(path)?;
        }
        if !self.open.contains_key(path) {
            let open = self.open(path, due_ms)?;
            self.open.insert(path.to_owned(), open);
        }
        let Some(open) = self.open.get_mut(path) else { return Ok(()) };
        let written = open.add(&self.framing, records);
        open.last_write = Instant::now();
        let is_full = open.bytes >= self.roll_bytes || open.since.elapsed() >= self.roll_interval;
        written.and_then(|()| self.bound_row_groups()).map_err(|error| self.failed("write a part file", &error))?;
        if is_full { self.close(path) } else { self.bound_unsent_bytes() }
    }

    fn defer(&mut self, path: &str, due_ms: Option<i64>, records: &Records) -> Result<()> {
        self.deferred.add(path, due_ms, records)?;
        if self.deferred.memory_bytes() <= DEFERRED_BYTES {
            return Ok(());
        }
        // Under the name of an unfinished part file, the spill file is deleted if this attempt fails.
        let file = self.table.file(&self.next.in_progress());
        self.next.number += 1;
        self.bounds.check_location(&file)?;
        self.deferred
            .spill(&self.table.storage, file)
            .map_err(|error| self.storage_failed("write a temporary file", error))
    }

    /// Gives all open and closed files their prepared names, and returns them.
    fn prepare_files(&mut self, at: BarrierId) -> Result<Vec<(Directory, PartName)>> {
        let mut closed = std::mem::take(&mut self.closed);
        for (directory, name) in &closed {
            let renamed =
                directory.storage.rename(&directory.file(&name.in_progress()), &directory.file(&name.prepared(at)));
            renamed.map_err(|error| self.storage_failed("rename a part file", error))?;
        }
        for mut open in std::mem::take(&mut self.open).into_values() {
            open.end(&self.framing).map_err(|error| self.failed("write a part file", &error))?;
            let finished = open.file.finish_as(&open.directory.file(&open.name.prepared(at)));
            finished.map_err(|error| self.storage_failed("finish a part file", error))?;
            closed.push((open.directory, open.name));
        }
        Ok(closed)
    }

    /// Finishes, syncs and closes a partition's open file.
    fn close(&mut self, path: &str) -> Result<()> {
        if let Some(mut open) = self.open.remove(path) {
            open.end(&self.framing).map_err(|error| self.failed("write a part file", &error))?;
            open.file.finish().map_err(|error| self.storage_failed("finish a part file", error))?;
            self.closed.push((open.directory, open.name));
        }
        Ok(())
    }

    fn bound_row_groups(&mut self) -> std::io::Result<()> {
        if self.open.values().map(Open::row_group_bytes).sum::<usize>() > ROW_GROUPS_BYTES
            && let Some(open) = self.open.values_mut().max_by_key(|open| open.row_group_bytes())
            && let Some(columns) = &mut open.columns
        {
            let bytes = columns.end_row_group()?;
            open.append(&bytes)?;
        }
        Ok(())
    }

    fn bound_unsent_bytes(&mut self) -> Result<()> {
        if self.open.values().map(|open| open.file.buffered_bytes()).sum::<usize>() <= UNSENT_BYTES {
            return Ok(());
        }
        self.open_max = self.open.len().saturating_sub(1).max(1);
        let largest = self.open.iter().max_by_key(|(_, open)| open.file.buffered_bytes()).map(|(path, _)| path.clone());
        largest.map_or(Ok(()), |path| self.close(&path))
    }

    fn sync(&self, directory: &Directory) -> Result<()> {
        directory.sync().map_err(|error| self.storage_failed("sync a directory", error))
    }

    /// Durably records the partition-commit clock at a barrier.
    fn note_clock(&self, at: BarrierId) -> Result<()> {
        let root = self.table.child(STAGED);
        let PartName { family, attempt, subtask, .. } = &self.next;
        let path = root.file(&clock_name(family, *attempt, *subtask, at, self.clock_ms));
        self.bounds.check_location(&path)?;
        create_in(&root, || root.storage.touch(&path))
            .map_err(|error| self.storage_failed("record the partition commit clock", error))?;
        self.sync(&root)
    }
}

impl BlockingOutput for PartFiles {
    type Piece = Piece;

    fn start(&mut self) -> Result<()> {
        if self.has_marker {
            self.check_in_sight()?;
        }
        self.table.create().map_err(|error| self.storage_failed("create the directory", error))
    }

    fn write(&mut self, piece: Piece) -> Result<()> {
        let (partition, due_ms, records) = match piece {
            Piece::Records { partition, due_ms, records } => (partition, due_ms, records),
            Piece::Clock(shown_ms) => {
                self.clock_ms = shown_ms;
                return Ok(());
            }
        };
        let path = &partition.path;
        if !self.open.contains_key(path) && (self.open.len() >= self.open_max || self.deferred.contains(path)) {
            return self.defer(path, due_ms, &records);
        }
        self.append(path, due_ms, &records)
    }

    fn prepare(&mut self, at: BarrierId) -> Result<Option<String>> {
        let mut closed = Vec::new();
        std::mem::take(&mut self.deferred).drain(&self.table.storage.clone(), |path, due_ms, records| {
            if !self.open.contains_key(path) {
                closed.extend(self.prepare_files(at)?);
            }
            self.append(path, due_ms, records)
        })?;
        closed.extend(self.prepare_files(at)?);
        self.open_max = OPEN_MAX;
        // The renames themselves must survive a power failure too.
        let directories: BTreeMap<_, _> =
            closed.iter().map(|(directory, _)| (&directory.location, directory)).collect();
        directories.into_values().try_for_each(|directory| self.sync(directory))?;
        if self.mark.is_some() {
            self.note_clock(at)?;
        }
        if let Some((_, last)) = closed.last() {
            debug!(files = closed.len(), %last, table = %self.table, "part files prepared");
        }
        // A commit may complete partitions even if there are no new rows.
        if closed.is_empty() && self.mark.is_none() {
            return Ok(None);
        }
        let PartName { family, attempt, subtask, .. } = &self.next;
        let handle =
            PreparedFiles { family: family.clone(), attempt: attempt.0, subtask: *subtask, files: closed.len() };
        handle.encode().map(Some)
    }
}
