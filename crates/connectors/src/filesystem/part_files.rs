//! Opens, rolls and prepares the part files of one subtask in one attempt.
//!
//! No file stays open beyond a barrier, so a restored job never has to resume writing one. If the rolling policy lets a
//! part file continue, its new rows become a [segment](segments), and the segments are merged when the file is rolled.
//! A rolled file keeps its in-progress name until the next barrier.

use std::collections::BTreeMap;
use std::io::Write;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Instant;

use tracing::debug;
use weir_connector_control::Handle;
use weir_connector_control::bounds::Bounds;
use weir_connector_control::filesystem::commit::PreparedFiles;
use weir_connector_control::filesystem::directory::{Directory, output_error};
use weir_connector_control::filesystem::marker;
use weir_connector_control::filesystem::parts::{PartName, file_family};
use weir_connector_control::filesystem::segments::{self, Segment};
use weir_connector_control::filesystem::staged::{STAGED, clock_name, create_in, due_name};
use weir_connector_kinds::rolling_policy::RollingPolicy;
use weir_dataflow::sink::SinkContext;
use weir_storage::io_error;
use weir_types::ids::{Attempt, BarrierId};
use weir_types::output::name_of;
use weir_types::{Code, Error, Result};

use super::deferred::DeferredRows;
use super::merge::{self, MergeInput};
use super::open_file::OpenFile;
use super::partitions::Partition;
use crate::format::{Framing, Records};
use crate::writer::BlockingOutput;

/// The number of segments at which a subtask rolls all of its files, which bounds their memory and the time of a merge.
const SEGMENTS_MAX: usize = 50_000;
/// How often a merge is tried if a concurrent commit renames its segments.
const MERGE_TRIES: u32 = 3;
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
    /// Describes the barrier that follows.
    Boundary(Boundary),
}

/// The properties of a barrier that affect the files.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Boundary {
    /// The reading of the partition-commit clock.
    pub(super) clock_ms: Option<i64>,
    /// Whether that reading may complete a partition.
    pub(super) may_complete: bool,
    /// Whether all rows must become visible, as for a savepoint.
    pub(super) rolls_all: bool,
}

/// The writer of one subtask's part files.
pub(super) struct PartFiles {
    table: Directory,
    bounds: Bounds,
    has_marker: bool,
    uid: String,
    parallelism: u32,
    /// The name of the next file.
    next: PartName,
    policy: RollingPolicy,
    /// The layout of records within a file.
    framing: Framing,
    /// See [`merge::layout`].
    layout: String,
    /// The part files that have not been rolled, keyed by partition path.
    unfinished: BTreeMap<String, UnfinishedFile>,
    /// The rows of these files since the last barrier, keyed by partition path.
    open: BTreeMap<String, OpenFile>,
    /// The limit on open files until the next barrier. It is lowered if their buffers do not fit in memory.
    open_max: usize,
    deferred: DeferredRows,
    /// The directories and names of the files closed since the last barrier.
    closed: Vec<(Directory, PartName)>,
    /// The segments whose rows are in these files.
    replaced: Vec<Segment>,
    /// The name of the success file, if complete partitions get one.
    mark: Option<String>,
    boundary: Boundary,
}

/// The progress of a part file towards the limits of the rolling policy.
struct UnfinishedFile {
    since: Instant,
    last_write: Instant,
    /// The clock time at which the file's partition is complete.
    due_ms: Option<i64>,
    /// The rows before the last barrier. Each segment has the barrier at which it was prepared.
    segments: Vec<(Segment, BarrierId)>,
    segment_bytes: u64,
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
        Ok(Self {
            table: Directory::of(connector)?,
            bounds: Bounds::of(connector),
            has_marker: context.has_marker,
            uid: name_of(&context.uid),
            parallelism: context.parallelism.max(1),
            next,
            policy: RollingPolicy::of(connector)?,
            layout: merge::layout(&framing),
            framing,
            unfinished: BTreeMap::new(),
            open: BTreeMap::new(),
            open_max: OPEN_MAX,
            deferred: DeferredRows::default(),
            closed: Vec::new(),
            replaced: Vec::new(),
            mark,
            boundary: Boundary::default(),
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

    /// Returns the directory of the uncommitted files that are bound for a directory of the table.
    fn staging(&self, path: &str) -> Directory {
        // An unpartitioned table keeps its hidden files directly in its own directory.
        if path.is_empty() { self.table.clone() } else { self.table.child(STAGED).child(path) }
    }

    /// Creates an empty file that is bound for the directory at `path`.
    fn create(&mut self, path: &str, extension: String) -> Result<OpenFile> {
        let directory = self.staging(path);
        self.bounds.check_location(&directory.location)?;
        let name = PartName { extension, ..self.next.clone() };
        self.next.number += 1;
        OpenFile::create(directory, name).map_err(|error| self.storage_failed("create a part file", error))
    }

    /// Records on disk when a partition will be complete.
    fn note_due_time(&self, path: &str, due_ms: Option<i64>) -> Result<()> {
        let (Some(mark), Some(due_ms)) = (&self.mark, due_ms) else { return Ok(()) };
        let directory = self.staging(path);
        let due = directory.file(&due_name(&self.uid, due_ms, mark));
        self.bounds.check_location(&due)?;
        create_in(&directory, || directory.storage.touch(&due))
            .map_err(|error| self.storage_failed("create a partition marker", error))?;
        self.sync_staging(&directory)
    }

    /// Writes records to a partition's file, which is opened and rolled as necessary.
    fn append(&mut self, path: &str, due_ms: Option<i64>, records: &Records) -> Result<()> {
        // An idle file cannot become visible before the next barrier, so no timer is needed to roll it.
        if self.unfinished.get(path).is_some_and(|file| file.last_write.elapsed() >= self.policy.inactivity_interval) {
            self.roll(path)?;
        }
        if !self.open.contains_key(path) {
            let mut open = self.create(path, self.next.extension.clone())?;
            open.begin(&self.framing).map_err(|error| self.failed("create a part file", &error))?;
            self.open.insert(path.to_owned(), open);
        }
        let now = Instant::now();
        if let Some(file) = self.unfinished.get_mut(path) {
            file.last_write = now;
        } else {
            self.note_due_time(path, due_ms)?;
            let file = UnfinishedFile { since: now, last_write: now, due_ms, segments: Vec::new(), segment_bytes: 0 };
            self.unfinished.insert(path.to_owned(), file);
        }
        let written = self.open.get_mut(path).map_or(Ok(()), |open| open.add(&self.framing, records));
        written.and_then(|()| self.bound_row_groups()).map_err(|error| self.failed("write a part file", &error))?;
        if self.is_full(path) { self.roll(path) } else { self.bound_unsent_bytes() }
    }

    /// Returns whether a partition's file has reached its size or age limit.
    fn is_full(&self, path: &str) -> bool {
        self.unfinished.get(path).is_some_and(|file| {
            file.segment_bytes + self.open.get(path).map_or(0, OpenFile::estimated_bytes) >= self.policy.file_bytes
                || file.since.elapsed() >= self.policy.rollover_interval
        })
    }

    /// Returns whether a partition's file ends at the current barrier.
    fn rolls_at_barrier(&self, path: &str) -> bool {
        let is_complete = |file: &UnfinishedFile| file.due_ms.is_some() && file.due_ms <= self.boundary.clock_ms;
        let is_inactive = |file: &UnfinishedFile| file.last_write.elapsed() >= self.policy.inactivity_interval;
        !self.policy.spans_checkpoints
            || self.boundary.rolls_all
            || self.is_full(path)
            || self.unfinished.get(path).is_some_and(|file| is_complete(file) || is_inactive(file))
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

    /// Prepares the open files, as part files or as segments, and returns the directory of each. A file that must be
    /// merged is only closed.
    fn prepare_open_files(&mut self, at: BarrierId) -> Result<Vec<Directory>> {
        let mut prepared = Vec::new();
        for path in self.open.keys().cloned().collect::<Vec<_>>() {
            let rolls = self.rolls_at_barrier(&path);
            if rolls && self.unfinished.get(&path).is_some_and(|file| !file.segments.is_empty()) {
                self.roll(&path)?;
                continue;
            }
            let (Some(mut open), Some(mut file)) = (self.open.remove(&path), self.unfinished.remove(&path)) else {
                return Err(Error::internal("an open file belongs to no part file"));
            };
            open.end(&self.framing).map_err(|error| self.failed("write a part file", &error))?;
            let (directory, name) = if rolls {
                (open.directory.clone(), open.name.clone())
            } else {
                let segment = Segment { layout: self.layout.clone(), partition: path.clone(), part: open.name.clone() };
                let target = (self.staging(&segment.directory()), segment.name());
                file.segments.push((segment, at));
                file.segment_bytes += open.bytes;
                self.unfinished.insert(path, file);
                target
            };
            self.bounds.check_location(&directory.location)?;
            let finished = open.finish_as(&directory, &name.prepared(at));
            finished.map_err(|error| self.storage_failed("finish a part file", error))?;
            prepared.push(directory);
        }
        Ok(prepared)
    }

    /// Prepares the closed files and the list of the segments that they replace. Returns the directory of each file.
    fn prepare_closed_files(&mut self, at: BarrierId) -> Result<Vec<Directory>> {
        let mut prepared = Vec::new();
        for (directory, name) in std::mem::take(&mut self.closed) {
            let renamed =
                directory.storage.rename(&directory.file(&name.in_progress()), &directory.file(&name.prepared(at)));
            renamed.map_err(|error| self.storage_failed("rename a part file", error))?;
            prepared.push(directory);
        }
        if !self.replaced.is_empty() {
            let mut list = self.create(&segments::root(&self.next.family), segments::REPLACED.to_owned())?;
            let written = list.write_all(&segments::encode_replaced(&std::mem::take(&mut self.replaced)));
            written.map_err(|error| self.failed("write a list of segments", &error))?;
            let directory = list.directory.clone();
            let name = list.name.prepared(at);
            list.finish_as(&directory, &name)
                .map_err(|error| self.storage_failed("write a list of segments", error))?;
            prepared.push(directory);
        }
        Ok(prepared)
    }

    /// Finishes, syncs and closes a partition's file.
    fn roll(&mut self, path: &str) -> Result<()> {
        let Some(file) = self.unfinished.remove(path) else { return Ok(()) };
        let mut newest_rows = None;
        if let Some(mut open) = self.open.remove(path) {
            open.end(&self.framing).map_err(|error| self.failed("write a part file", &error))?;
            let location = open.location();
            let closed = open.finish().map_err(|error| self.storage_failed("finish a part file", error))?;
            if file.segments.is_empty() {
                self.closed.push(closed);
                return Ok(());
            }
            newest_rows = Some(location);
        }
        let locations = |(segment, at): &(Segment, BarrierId)| {
            let committed = self.table.file(&segment.path());
            // The commit may rename the segment between the first two lookups.
            vec![committed.clone(), self.staging(&segment.directory()).file(&segment.name().prepared(*at)), committed]
        };
        let inputs: Vec<_> =
            file.segments.iter().map(locations).chain(newest_rows.clone().map(|file| vec![file])).collect();
        self.merge(file.segments.into_iter().map(|(segment, _)| segment).collect(), &inputs)?;
        let deleted = newest_rows.map_or(Ok(()), |file| self.table.storage.delete(&file));
        deleted.map_err(|error| self.storage_failed("delete a temporary file", error))
    }

    /// Merges `inputs` into a closed file that replaces `segments`, which are of one writer and partition. The inputs
    /// begin with those of the segments.
    fn merge(&mut self, segments: Vec<Segment>, inputs: &[MergeInput]) -> Result<()> {
        let Some(Segment { layout, partition, part }) = segments.first() else { return Ok(()) };
        let mut tries = 0;
        let mut remaining = inputs.to_vec();
        let merged = loop {
            if remaining.is_empty() {
                return Ok(());
            }
            let mut out = self.create(partition, part.extension.clone())?;
            tries += 1;
            match merge::merge(&remaining, layout, &self.framing, &self.bounds, &mut out) {
                Ok(()) => break out,
                Err(error) if error.code != Code::NotFound => return Err(self.storage_failed("merge files", error)),
                Err(error) if tries == MERGE_TRIES => return Err(self.segment_lost(&error)),
                Err(_) => remaining = self.unpublished(&segments, inputs)?,
            }
        };
        let closed = merged.finish().map_err(|error| self.storage_failed("finish a part file", error))?;
        self.closed.push(closed);
        self.replaced.extend(segments);
        Ok(())
    }

    /// Returns `inputs` without the segments that another job has made visible, by starting from a checkpoint of this one.
    fn unpublished(&self, segments: &[Segment], inputs: &[MergeInput]) -> Result<Vec<MergeInput>> {
        let mut unpublished = Vec::new();
        for (index, input) in inputs.iter().enumerate() {
            if let Some(segment) = segments.get(index) {
                let visible = self.table.child(&segment.partition).file(&segment.part.to_string());
                let found = self.table.storage.stat(&visible);
                if found.map_err(|error| self.storage_failed("look for a part file", error))?.is_some() {
                    continue;
                }
            }
            unpublished.push(input.clone());
        }
        Ok(unpublished)
    }

    /// Explains a missing segment. The error ends the job, because a restart would continue without the segment's rows.
    fn segment_lost(&self, cause: &Error) -> Error {
        if self.has_marker
            && let Err(unmounted) = self.check_in_sight()
        {
            return unmounted;
        }
        Error::not_found(format!("committed rows were deleted from {} before they became visible", self.table))
            .with_detail(cause.to_string())
            .with_hint("Exclude hidden files from cleanup jobs. `weir resume` continues without these rows.")
    }

    /// Merges the segments that earlier attempts have left. After a rescale, the remainder of a writer's index selects
    /// the subtask that does so.
    fn merge_inherited_segments(&mut self) -> Result<()> {
        let found = segments::committed(&self.table, &self.next.family);
        let mut found = found.map_err(|error| self.storage_failed("list segments", error))?;
        found.retain(|Segment { part, .. }| {
            part.attempt < self.next.attempt && part.subtask % self.parallelism == self.next.subtask
        });
        let is_same_file = |one: &Segment, next: &Segment| {
            (one.part.attempt, one.part.subtask, &one.partition)
                == (next.part.attempt, next.part.subtask, &next.partition)
                && merge::can_merge(&one.layout, &self.framing)
        };
        for segments in found.chunk_by(is_same_file).map(<[Segment]>::to_vec).collect::<Vec<_>>() {
            let inputs: Vec<_> = segments.iter().map(|segment| vec![self.table.file(&segment.path())]).collect();
            self.merge(segments, &inputs)?;
        }
        Ok(())
    }

    fn segment_count(&self) -> usize {
        self.unfinished.values().map(|file| file.segments.len()).sum()
    }

    fn bound_row_groups(&mut self) -> std::io::Result<()> {
        if self.open.values().map(OpenFile::row_group_bytes).sum::<usize>() <= ROW_GROUPS_BYTES {
            return Ok(());
        }
        self.open.values_mut().max_by_key(|open| open.row_group_bytes()).map_or(Ok(()), OpenFile::end_row_group)
    }

    fn bound_unsent_bytes(&mut self) -> Result<()> {
        if self.open.values().map(OpenFile::unsent_bytes).sum::<usize>() <= UNSENT_BYTES {
            return Ok(());
        }
        self.open_max = self.open.len().saturating_sub(1).max(1);
        let largest = self.open.iter().max_by_key(|(_, open)| open.unsent_bytes()).map(|(path, _)| path.clone());
        largest.map_or(Ok(()), |path| self.roll(&path))
    }

    fn sync(&self, directory: &Directory) -> Result<()> {
        directory.sync().map_err(|error| self.storage_failed("sync a directory", error))
    }

    /// Syncs a directory with a due file if the rows of its partition may be prepared elsewhere, as segments.
    fn sync_staging(&self, directory: &Directory) -> Result<()> {
        if self.policy.spans_checkpoints { self.sync(directory) } else { Ok(()) }
    }

    /// Durably records the partition-commit clock at a barrier.
    fn note_clock(&self, at: BarrierId) -> Result<()> {
        let root = self.table.child(STAGED);
        let PartName { family, attempt, subtask, .. } = &self.next;
        let path = root.file(&clock_name(family, *attempt, *subtask, at, self.boundary.clock_ms));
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
        self.table.create().map_err(|error| self.storage_failed("create the directory", error))?;
        // An earlier version of the job may have had another rolling policy.
        if self.next.attempt > Attempt(1) { self.merge_inherited_segments() } else { Ok(()) }
    }

    fn write(&mut self, piece: Piece) -> Result<()> {
        let (partition, due_ms, records) = match piece {
            Piece::Records { partition, due_ms, records } => (partition, due_ms, records),
            Piece::Boundary(boundary) => {
                self.boundary = boundary;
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
        self.boundary.rolls_all |= self.segment_count() >= SEGMENTS_MAX;
        let mut prepared = Vec::new();
        std::mem::take(&mut self.deferred).drain(&self.table.storage.clone(), |path, due_ms, records| {
            if !self.open.contains_key(path) {
                prepared.extend(self.prepare_open_files(at)?);
            }
            self.append(path, due_ms, records)
        })?;
        prepared.extend(self.prepare_open_files(at)?);
        // A file that has just received a segment is rolled no earlier than at the next barrier.
        let is_unchanged = |file: &UnfinishedFile| file.segments.last().is_some_and(|(_, barrier)| *barrier != at);
        let ending = self.unfinished.iter().filter(|(path, file)| is_unchanged(file) && self.rolls_at_barrier(path));
        for path in ending.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
            self.roll(&path)?;
        }
        prepared.extend(self.prepare_closed_files(at)?);
        self.open_max = OPEN_MAX;
        // The renames themselves must survive a power failure too.
        let directories: BTreeMap<_, _> = prepared.iter().map(|directory| (&directory.location, directory)).collect();
        directories.into_values().try_for_each(|directory| self.sync(directory))?;
        // A commit may complete partitions even if there are no new rows.
        let is_idle = prepared.is_empty() && !self.boundary.may_complete;
        if !is_idle {
            debug!(files = prepared.len(), table = %self.table, "part files prepared");
            if self.mark.is_some() {
                self.note_clock(at)?;
            }
        }
        let segments = NonZeroUsize::new(self.segment_count());
        if is_idle && segments.is_none() && self.mark.is_none() {
            return Ok(None);
        }
        let handle = PreparedFiles {
            family: self.next.family.clone(),
            attempt: self.next.attempt.0,
            subtask: self.next.subtask,
            files: prepared.len(),
            segments,
            is_idle,
            clock_ms: self.mark.is_some().then(|| self.boundary.clock_ms.unwrap_or(-1)),
        };
        handle.encode().map(Some)
    }
}
