//! A partition: its segments, its single writer, and the state that is visible to readers.
//!
//! A record becomes visible only when it meets the stream's durability level. Offsets are assigned in log order and
//! without gaps. After a failed fsync the contents of the disk are unknown, so appends are rejected until the partition
//! is reopened.

mod append;
mod compacted_frames;
mod compaction;
mod decisions;
mod open;
mod producers;
mod read;
mod segment;
mod segment_index;

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tracing::{info, warn};
use weir_types::ids::{PartitionId, TransactionNumber};
use weir_types::log_epochs::LogEpochs;
use weir_types::store::{Durability, Isolation, PartitionInfo};
use weir_types::stream::{Offset, StreamName};
use weir_types::time::Millis;
use weir_types::{Error, Result};

pub(crate) use append::AppendJob;
pub(crate) use decisions::{Decisions, Extent};
pub(crate) use read::{Cursor, Slice};
pub(crate) use segment_index::SegmentSummary;

use crate::config::StoreConfig;
use crate::disk::{Disk, io_error, remove, replace_file, sync_dir};
use crate::quota::StreamAccount;
use crate::stream::{Fences, Transactions};
use compaction::CompactionProgress;
use producers::Producers;
use segment::{index_path, log_path};
use segment_index::{SegmentIndex, SparseIndex};

const POISONED: &str = "The partition rejects appends until the store is restarted; check the disk first.";

/// The configuration and shared dependencies of a partition.
#[derive(Clone)]
pub(crate) struct PartitionSetup {
    pub(crate) stream: StreamName,
    pub(crate) id: PartitionId,
    pub(crate) dir: PathBuf,
    pub(crate) durability: Durability,
    pub(crate) config: Arc<StoreConfig>,
    /// The size at which the active segment is rolled. It follows the stream's retention.
    pub(crate) segment_bytes: Arc<AtomicU64>,
    pub(crate) disk: Arc<dyn Disk>,
    /// Bumped whenever a partition of the stream grows.
    pub(crate) tail: watch::Sender<u64>,
    /// The producer fences, shared by all partitions of the stream.
    pub(crate) fences: Arc<Fences>,
    /// The transactions, shared by all partitions of the stream.
    pub(crate) transactions: Arc<Transactions>,
    /// The quota account, shared by all partitions of the stream.
    pub(crate) account: Arc<StreamAccount>,
}

pub(crate) struct Partition {
    setup: PartitionSetup,
    writer: Mutex<Writer>,
    view: RwLock<View>,
    /// Serialises fsyncs of the log. The operating system reports an fsync failure to only one caller, so a concurrent
    /// fsync could wrongly appear to succeed. If the writer lock is also needed, take that first.
    syncing: Mutex<()>,
    /// Held while segments are deleted. It is a separate lock so that appends need not wait.
    truncating: Mutex<()>,
    /// Shared by reads, and held exclusively while compaction replaces a file.
    reading: RwLock<()>,
}

/// The writer's private state: the end of the log, including bytes that are not durable yet.
struct Writer {
    file: Arc<File>,
    base: Offset,
    /// The format version of the active segment.
    version: u32,
    position: u64,
    next: Offset,
    producers: Producers,
    /// The number of producers that the last eviction has kept.
    kept_producers: usize,
    /// The position up to which the file has been fsynced.
    synced: u64,
    /// The position up to which the index file covers the segment. It is 0 while the state of inactive producers is
    /// only in the indexes of earlier segments.
    covered: u64,
    /// Whether the last write of the segment index failed. This suppresses repeated warnings while the disk is full.
    cover_failed: bool,
}

impl Writer {
    /// Returns the number of unsynced bytes before `position`, for a frame header. The value saturates, so recovery
    /// treats a gap further back as damage and not as a torn write.
    fn unsynced_before(&self, position: u64) -> u32 {
        u32::try_from(position - self.synced).unwrap_or(u32::MAX)
    }
}

/// The state of the partition that is visible to readers.
struct View {
    sealed: VecDeque<SegmentSummary>,
    active: SegmentSummary,
    /// When the first record of the active segment was appended, if it has any.
    active_since: Millis,
    active_file: Arc<File>,
    active_index: SparseIndex,
    head: Offset,
    /// The transaction index as of the end of the active segment.
    decisions: Decisions,
    /// The error with which appends are rejected, if any.
    append_fault: Option<Error>,
    /// The first unreadable offset and the error to report from there on, if any.
    read_fault: Option<(Offset, Error)>,
    compaction: CompactionProgress,
    /// The number of files that compaction has replaced. A cursor is valid only in its own generation.
    generation: u64,
}

impl Partition {
    pub(crate) fn id(&self) -> PartitionId {
        self.setup.id
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.setup.segment_bytes.load(Ordering::Relaxed)
    }

    /// Waits for the in-flight appends to finish.
    pub(crate) fn wait_for_appends(&self) {
        drop(self.writer.lock());
    }

    /// Waits like [`Partition::wait_for_appends`], and then fsyncs the log regardless of the stream's durability level.
    pub(crate) fn wait_for_appends_and_sync(&self) -> Result<()> {
        self.wait_for_appends();
        if let Some(fault) = &self.view.read().append_fault {
            return Err(fault.clone());
        }
        self.sync_aside()
    }

    /// Makes all records that are visible to readers durable.
    pub(crate) fn sync_seen(&self) -> Result<()> {
        if self.setup.durability == Durability::Fsync {
            // Records are already fsynced before they become visible.
            return Ok(());
        }
        self.sync_aside()
    }

    pub(crate) fn head(&self) -> Offset {
        self.view.read().head
    }

    pub(crate) fn end(&self) -> Offset {
        self.view.read().active.end
    }

    /// Returns the offset up to which readers with this isolation level may read.
    pub(crate) fn readable_end(&self, isolation: Isolation) -> Offset {
        let view = self.view.read();
        match isolation {
            Isolation::Committed => view.decisions.stable_end(view.active.end),
            Isolation::Uncommitted => view.active.end,
        }
    }

    /// Returns the transactions that have no marker in this partition, and whether damage may hide some markers.
    pub(crate) fn undecided(&self) -> (BTreeMap<TransactionNumber, Extent>, bool) {
        let view = self.view.read();
        (view.decisions.undecided.clone(), view.decisions.has_gaps)
    }

    pub(crate) fn info(&self) -> PartitionInfo {
        let view = self.view.read();
        let segments = view.sealed.iter().chain([&view.active]);
        PartitionInfo {
            partition: self.setup.id,
            head: view.head,
            end: view.active.end,
            stable_end: view.decisions.stable_end(view.active.end),
            compacted_before: view.compaction.begun_before,
            epochs: LogEpochs::default(),
            bytes: segments.clone().map(|segment| segment.len).sum(),
            segments: view.sealed.len() as u32 + 1,
            max_event_time_ms: segments.filter_map(|segment| segment.max_event_time_ms).max(),
            fault: view.append_fault.as_ref().map(ToString::to_string),
        }
    }

    /// Returns the size of the segments on disk.
    pub(crate) fn bytes(&self) -> u64 {
        let view = self.view.read();
        view.sealed.iter().chain([&view.active]).map(|segment| segment.len).sum()
    }

    /// Returns the number of records from `offset` on, and the total size of the segments that contain them.
    pub(crate) fn held_from(&self, offset: Offset) -> (u64, u64) {
        let view = self.view.read();
        let segments = view.sealed.iter().chain([&view.active]).filter(|segment| segment.end > offset);
        let records = view.active.end.0.saturating_sub(offset.max(view.head).0);
        (records, segments.map(|segment| segment.len).sum())
    }

    /// Returns the closed segments, oldest first, for retention checks.
    pub(crate) fn sealed(&self) -> Vec<SegmentSummary> {
        self.view.read().sealed.iter().copied().collect()
    }

    pub(crate) fn active(&self) -> SegmentSummary {
        self.view.read().active
    }

    /// Makes all records before `offset` permanently unreadable, and deletes the segments that are entirely before it.
    ///
    /// The segments are deleted first, because a full disk has no space for any write. After a crash in between, the
    /// log starts at the oldest remaining segment.
    pub(crate) fn truncate(&self, offset: Offset) -> Result<Offset> {
        let _truncating = self.truncating.lock();
        let head = self.head();
        let end = self.end();
        if offset > end {
            return Err(Error::invalid(format!("offset {offset} is past the end of the partition, {end}")));
        }
        let mut segments = self.delete_before(offset)?;
        if self.roll_if(|active, _| active.end == offset)? {
            segments += self.delete_before(offset)?;
        }
        if self.head() < offset {
            replace_file(&head_path(&self.setup.dir), offset.0.to_string().as_bytes())?;
            let mut view = self.view.write();
            view.head = offset;
            view.decisions.forget_before(offset);
        }
        if head < offset {
            let Self { setup, .. } = self;
            info!(stream = %setup.stream, partition = %setup.id, head = %offset, segments, "truncated");
        }
        Ok(head.max(offset))
    }

    /// Deletes the segments that are entirely before `offset`, oldest first, and returns their number.
    fn delete_before(&self, offset: Offset) -> Result<usize> {
        let gone: Vec<SegmentSummary> = self.sealed().into_iter().take_while(|segment| segment.end <= offset).collect();
        let Some(last) = gone.last() else { return Ok(0) };
        self.cover_first(last.end)?;
        {
            // Advance the head first, so that readers get a truncation error instead of a missing file.
            let mut view = self.view.write();
            view.head = last.end.max(view.head);
        }
        for segment in &gone {
            remove(&log_path(&self.setup.dir, segment.base))?;
            remove(&index_path(&self.setup.dir, segment.base))?;
        }
        sync_dir(&self.setup.dir)?;
        // Retry, in case the disk was full before the deletion.
        self.cover_first(last.end)?;
        // Drop the transaction entries only once the deletion is durable. Otherwise aborted records could reappear as
        // committed after a crash.
        let mut view = self.view.write();
        view.sealed.drain(..gone.len());
        self.setup.account.release(gone.iter().map(|segment| segment.len).sum());
        let head = view.head;
        view.decisions.forget_before(head);
        Ok(gone.len())
    }

    /// Rolls the active segment if its first record was appended earlier than `before`.
    pub(crate) fn roll_if_begun_before(&self, before: Millis) -> Result<()> {
        self.roll_if(|_, since| since < before).map(drop)
    }

    /// Rolls the active segment if it has at least `bytes`.
    pub(crate) fn roll_if_larger(&self, bytes: u64) -> Result<()> {
        self.roll_if(|active, _| active.len >= bytes).map(drop)
    }

    /// Runs background maintenance: fsyncs the data that `os` durability left in the page cache, and occasionally
    /// updates the segment index.
    pub(crate) fn maintain(&self) -> Result<()> {
        if self.view.read().append_fault.is_some() {
            return Ok(());
        }
        self.sync_aside()?;
        let mut writer = self.writer.lock();
        if writer.producers.count() > writer.kept_producers {
            self.evict_producers(&mut writer);
        }
        if writer.position >= writer.covered + self.segment_bytes() / 8 {
            // The index may cover only durable bytes.
            self.sync(&mut writer)?;
            self.cover(&mut writer);
        }
        Ok(())
    }

    /// Syncs the log and writes the segment index, so that the next open has no frames to scan.
    pub(crate) fn close(&self) -> Result<()> {
        let mut writer = self.writer.lock();
        if self.view.read().append_fault.is_some() {
            return Ok(());
        }
        self.sync(&mut writer)?;
        if writer.position > writer.covered {
            self.cover(&mut writer);
        }
        Ok(())
    }

    /// Fsyncs the log under the writer lock, which blocks further writes.
    fn sync(&self, writer: &mut Writer) -> Result<()> {
        if writer.synced == writer.position {
            return Ok(());
        }
        self.sync_file(&writer.file, writer.base).inspect_err(|_| {
            // Cut off the bytes that failed to reach the disk, so that reopening the partition does not find them in
            // the page cache. Keep the bytes that readers have seen, which with `os` durability can be more than were
            // synced.
            let seen = self.view.read().active.len;
            if let Err(error) = writer.file.set_len(seen) {
                let path = log_path(&self.setup.dir, writer.base);
                warn!(file = %path.display(), %error, "unsynced tail could not be truncated");
            }
        })?;
        writer.synced = writer.position;
        Ok(())
    }

    /// Fsyncs all records that are currently visible to readers, without blocking appends.
    fn sync_aside(&self) -> Result<()> {
        let (file, base, position) = {
            let writer = self.writer.lock();
            if writer.synced == writer.position {
                return Ok(());
            }
            (Arc::clone(&writer.file), writer.base, writer.position)
        };
        self.sync_file(&file, base)?;
        let mut writer = self.writer.lock();
        // If the segment was rolled in the meantime, the roll has already synced it.
        if Arc::ptr_eq(&writer.file, &file) {
            writer.synced = writer.synced.max(position);
        }
        Ok(())
    }

    fn sync_file(&self, file: &File, base: Offset) -> Result<()> {
        let _syncing = self.syncing.lock();
        if let Some(fault) = &self.view.read().append_fault {
            return Err(fault.clone());
        }
        let begin = Instant::now();
        self.setup.disk.sync(file).map_err(|error| {
            let path = log_path(&self.setup.dir, base);
            let error = Error::io(format!("{} could not be synced", path.display()), &error).with_hint(POISONED);
            self.poison(error.clone());
            error
        })?;
        metrics::histogram!("weir_store_sync_seconds").record(begin.elapsed());
        Ok(())
    }

    fn poison(&self, error: Error) {
        let Self { setup, .. } = self;
        tracing::error!(stream = %setup.stream, partition = %setup.id, %error, "partition no longer accepts appends");
        self.view.write().append_fault = Some(error);
    }

    /// Fenced producers are evicted first, so that they do not displace an idle one that can still append.
    fn evict_producers(&self, writer: &mut Writer) {
        writer.producers.forget_fenced(|producer, epoch| self.setup.fences.check(producer, epoch).is_err());
        writer.producers.forget_beyond(self.setup.config.max_producers_per_partition);
        writer.kept_producers = writer.producers.count();
    }

    /// Writes the index of the active segment. A failure only makes the next open slower.
    fn cover(&self, writer: &mut Writer) {
        let (summary, offsets, decisions) = {
            let view = self.view.read();
            (view.active, view.active_index.clone(), view.decisions.clone())
        };
        self.evict_producers(writer);
        let index = SegmentIndex { summary, offsets, producers: writer.producers.clone(), decisions };
        match index.write(&index_path(&self.setup.dir, writer.base)) {
            Ok(()) => (writer.covered, writer.cover_failed) = (summary.len, false),
            Err(error) => {
                if !std::mem::replace(&mut writer.cover_failed, true) {
                    warn!(%error, "index file could not be written");
                }
            }
        }
    }

    /// Writes the index of the active segment if the segment starts at `base` and has none. The indexes of all earlier
    /// segments are about to be deleted, and only they hold the state of producers that have been inactive since.
    fn cover_first(&self, base: Offset) -> Result<()> {
        let mut writer = self.writer.lock();
        if writer.base == base && writer.covered == 0 && self.view.read().append_fault.is_none() {
            self.sync(&mut writer)?;
            self.cover(&mut writer);
        }
        Ok(())
    }

    /// Returns whether the active segment is non-empty and undamaged. A damaged segment stays active, because rolling
    /// it would lose track of the damage.
    fn may_roll(&self, writer: &Writer) -> bool {
        writer.next > writer.base && self.view.read().append_fault.is_none()
    }

    /// Rolls the active segment if `is_due` holds for it and the time of its first append. Returns whether it was
    /// rolled.
    fn roll_if(&self, is_due: impl FnOnce(&SegmentSummary, Millis) -> bool) -> Result<bool> {
        let mut writer = self.writer.lock();
        let is_due = self.may_roll(&writer) && {
            let view = self.view.read();
            is_due(&view.active, view.active_since)
        };
        if is_due {
            self.roll(&mut writer)?;
        }
        Ok(is_due)
    }

    /// Closes the active segment and begins the next.
    fn roll(&self, writer: &mut Writer) -> Result<()> {
        self.sync(writer)?;
        self.cover(writer);
        let file = self.begin_segment(writer.next)?;
        self.setup.account.charge(segment::FILE_HEADER_LEN);
        let mut view = self.view.write();
        let sealed = view.active;
        view.sealed.push_back(sealed);
        view.active = SegmentSummary {
            base: writer.next,
            end: writer.next,
            len: segment::FILE_HEADER_LEN,
            max_event_time_ms: None,
            last_append: sealed.last_append,
        };
        view.active_file = Arc::clone(&file);
        view.active_index = SparseIndex::default();
        writer.file = file;
        writer.base = writer.next;
        writer.version = segment::FILE_VERSION;
        writer.position = segment::FILE_HEADER_LEN;
        writer.synced = writer.position;
        writer.covered = 0;
        Ok(())
    }

    /// Creates a segment. Poisons the partition if it is unknown whether the file would survive a crash, because a
    /// surviving file would hide the records appended later to the previous segment.
    fn begin_segment(&self, base: Offset) -> Result<Arc<File>> {
        let Self { setup, .. } = self;
        let failed = |error| io_error(format!("directory {} could not be synced", setup.dir.display()), &error);
        // Open the directory first. If the limit on open files is reached, nothing has changed yet and the roll can be
        // retried.
        let dir = File::open(&setup.dir).map_err(failed)?;
        let file = segment::create(&*setup.disk, &setup.dir, setup.id, base)?;
        dir.sync_all().map_err(|error| {
            let error = failed(error).with_hint(POISONED);
            self.poison(error.clone());
            error
        })?;
        Ok(Arc::new(file))
    }

    /// Switches to a segment of the latest format, which transactional records require.
    fn modernise(&self, writer: &mut Writer) -> Result<()> {
        if writer.next > writer.base {
            return self.roll(writer);
        }
        // An empty segment is recreated under the same name.
        let file = self.begin_segment(writer.base)?;
        self.view.write().active_file = Arc::clone(&file);
        writer.file = file;
        writer.version = segment::FILE_VERSION;
        Ok(())
    }
}

/// Returns the path of the file that stores the head offset as a decimal number.
fn head_path(dir: &Path) -> PathBuf {
    dir.join("head")
}
