//! One partition: its segments, its one writer, and what readers see of it.
//!
//! Readers see a record only once it is as durable as the stream promises. Offsets are given out in the order of the
//! log and without gaps. After a failed fsync nothing is appended any more until the partition is opened again:
//! what the disk holds is unknown then.

mod append;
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
use std::time::Instant;

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tracing::{info, warn};
use weir_types::ids::{PartitionId, TransactionNumber};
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
use crate::stream::{Fences, Transactions};
use producers::Producers;
use segment::{index_path, log_path};
use segment_index::{SegmentIndex, SparseIndex};

const POISONED: &str = "The partition rejects appends until the store is restarted; check the disk first.";

/// What a partition needs to know of its surroundings.
#[derive(Clone)]
pub(crate) struct PartitionSetup {
    pub(crate) stream: StreamName,
    pub(crate) id: PartitionId,
    pub(crate) dir: PathBuf,
    pub(crate) durability: Durability,
    pub(crate) config: Arc<StoreConfig>,
    /// The active segment is closed when it has grown to this.
    pub(crate) segment_bytes: u64,
    pub(crate) disk: Arc<dyn Disk>,
    /// Bumped whenever a partition of the stream grows.
    pub(crate) tail: watch::Sender<u64>,
    /// The stream's.
    pub(crate) fences: Arc<Fences>,
    /// The stream's.
    pub(crate) transactions: Arc<Transactions>,
}

pub(crate) struct Partition {
    setup: PartitionSetup,
    writer: Mutex<Writer>,
    view: RwLock<View>,
    /// Held while the log is fsynced, taken after the writer's lock or without it: of a failure the system tells one caller
    /// only, and the next must not take the silence for success.
    syncing: Mutex<()>,
    /// Held while segments are deleted, which appends need not wait for.
    truncating: Mutex<()>,
}

/// What only the writer knows: the end of the log, durable or not.
struct Writer {
    file: Arc<File>,
    base: Offset,
    /// Of the segment's format.
    version: u32,
    position: u64,
    next: Offset,
    producers: Producers,
    /// Bytes before here were fsynced.
    synced: u64,
    /// Bytes before here are covered by the segment index; 0 while only those of earlier segments tell of silent producers.
    covered: u64,
    /// The last try to write a segment index failed, which was logged. On a full disk, each does until there is room.
    cover_failed: bool,
}

impl Writer {
    /// What a frame at `position` says of the bytes before it. More than fits is understated: a gap there counts as damage.
    fn unsynced_before(&self, position: u64) -> u32 {
        u32::try_from(position - self.synced).unwrap_or(u32::MAX)
    }
}

/// What readers see.
struct View {
    sealed: VecDeque<SegmentSummary>,
    active: SegmentSummary,
    /// When the first record of the active segment was appended, if it has any.
    active_since: Millis,
    active_file: Arc<File>,
    active_index: SparseIndex,
    head: Offset,
    /// As of the active segment's end.
    decisions: Decisions,
    /// Why nothing can be appended.
    append_fault: Option<Error>,
    /// From which offset on nothing can be read, and why.
    read_fault: Option<(Offset, Error)>,
}

impl Partition {
    pub(crate) fn id(&self) -> PartitionId {
        self.setup.id
    }

    /// Waits until the appends that are under way have come to their end.
    pub(crate) fn wait_for_appends(&self) {
        drop(self.writer.lock());
    }

    /// As [`Partition::wait_for_appends`]; what is in the log is durable then, whatever the stream's options say.
    pub(crate) fn wait_for_appends_and_sync(&self) -> Result<()> {
        self.wait_for_appends();
        if let Some(fault) = &self.view.read().append_fault {
            return Err(fault.clone());
        }
        self.sync_aside()
    }

    /// Makes durable what readers have seen.
    pub(crate) fn sync_seen(&self) -> Result<()> {
        if self.setup.durability == Durability::Fsync {
            // They see nothing that is not.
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

    /// How far readers of this isolation get.
    pub(crate) fn readable_end(&self, isolation: Isolation) -> Offset {
        let view = self.view.read();
        match isolation {
            Isolation::Committed => view.decisions.stable_end(view.active.end),
            Isolation::Uncommitted => view.active.end,
        }
    }

    /// The transactions that are not decided here, and whether damage may hide that some of them are.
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
            bytes: segments.clone().map(|segment| segment.len).sum(),
            segments: view.sealed.len() as u32 + 1,
            max_event_time_ms: segments.filter_map(|segment| segment.max_event_time_ms).max(),
            fault: view.append_fault.as_ref().map(ToString::to_string),
        }
    }

    /// Bytes on disk.
    pub(crate) fn bytes(&self) -> u64 {
        let view = self.view.read();
        view.sealed.iter().chain([&view.active]).map(|segment| segment.len).sum()
    }

    /// Records from an offset on, and the bytes of the segments that they are in.
    pub(crate) fn held_from(&self, offset: Offset) -> (u64, u64) {
        let view = self.view.read();
        let segments = view.sealed.iter().chain([&view.active]).filter(|segment| segment.end > offset);
        let records = view.active.end.0.saturating_sub(offset.max(view.head).0);
        (records, segments.map(|segment| segment.len).sum())
    }

    /// The closed segments, oldest first, for retention to judge.
    pub(crate) fn sealed(&self) -> Vec<SegmentSummary> {
        self.view.read().sealed.iter().copied().collect()
    }

    pub(crate) fn active(&self) -> SegmentSummary {
        self.view.read().active
    }

    /// Makes everything before `offset` unreadable, for good, and deletes the segments that lie wholly before it.
    ///
    /// These go first, as a full disk has no room for anything else. After a crash the log begins with the oldest one left.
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

    /// Deletes the segments that lie wholly before `offset`, the oldest first, and returns how many.
    fn delete_before(&self, offset: Offset) -> Result<usize> {
        let gone: Vec<SegmentSummary> = self.sealed().into_iter().take_while(|segment| segment.end <= offset).collect();
        let Some(last) = gone.last() else { return Ok(0) };
        self.cover_first(last.end)?;
        {
            // Whoever reads there is told that it was truncated, not that a file is missing.
            let mut view = self.view.write();
            view.head = last.end.max(view.head);
        }
        for segment in &gone {
            remove(&log_path(&self.setup.dir, segment.base))?;
            remove(&index_path(&self.setup.dir, segment.base))?;
        }
        sync_dir(&self.setup.dir)?;
        // A disk that was full has room now.
        self.cover_first(last.end)?;
        // Not before they are gone for good: otherwise a crash might bring aborted records back as committed ones.
        let mut view = self.view.write();
        view.sealed.drain(..gone.len());
        let head = view.head;
        view.decisions.forget_before(head);
        Ok(gone.len())
    }

    /// Closes the active segment if it has records from before then.
    pub(crate) fn roll_if_begun_before(&self, before: Millis) -> Result<()> {
        self.roll_if(|_, since| since < before).map(drop)
    }

    /// Background work: syncs what `os` durability left in the cache, and brings the segment index up to date now and then.
    pub(crate) fn maintain(&self) -> Result<()> {
        if self.view.read().append_fault.is_some() {
            return Ok(());
        }
        self.sync_aside()?;
        let mut writer = self.writer.lock();
        if writer.position >= writer.covered + self.setup.segment_bytes / 8 {
            // Only what is durable is covered.
            self.sync(&mut writer)?;
            self.cover(&mut writer);
        }
        Ok(())
    }

    /// Syncs everything and writes the segment index, so that the next open has nothing to walk.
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

    /// Makes durable what is in the log, before anything else is written.
    fn sync(&self, writer: &mut Writer) -> Result<()> {
        if writer.synced == writer.position {
            return Ok(());
        }
        self.sync_file(&writer.file, writer.base).inspect_err(|_| {
            // What failed to reach the disk must not be found in the cache when the partition is opened again; what
            // readers have seen (with `os` durability that is more than was synced) stays.
            let seen = self.view.read().active.len;
            if let Err(error) = writer.file.set_len(seen) {
                let path = log_path(&self.setup.dir, writer.base);
                warn!(file = %path.display(), %error, "unsynced tail could not be truncated");
            }
        })?;
        writer.synced = writer.position;
        Ok(())
    }

    /// Makes durable what readers have seen by now, while appends go on.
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
        // Closed segments are durable.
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

    /// Writes the segment index of the active segment. Losing it costs time at the next open only.
    fn cover(&self, writer: &mut Writer) {
        let (summary, offsets, decisions) = {
            let view = self.view.read();
            (view.active, view.active_index.clone(), view.decisions.clone())
        };
        writer.producers.forget_beyond(self.setup.config.max_producers_per_partition);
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

    /// Gives the active segment its index if it begins at `base` and has none: those of the segments before it, which also
    /// say how far producers are that have been silent since, are about to go.
    fn cover_first(&self, base: Offset) -> Result<()> {
        let mut writer = self.writer.lock();
        if writer.base == base && writer.covered == 0 && self.view.read().append_fault.is_none() {
            self.sync(&mut writer)?;
            self.cover(&mut writer);
        }
        Ok(())
    }

    /// A damaged segment stays the active one: what was found wrong with it would be forgotten after a new one.
    fn may_roll(&self, writer: &Writer) -> bool {
        writer.next > writer.base && self.view.read().append_fault.is_none()
    }

    /// Closes the active segment if `is_due` says so of it and of when it was begun, and returns whether it did.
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

    /// Creates a segment. If it is not known whether a crash leaves it, nothing is appended any more: after records in the
    /// segment before it, it would hide them.
    fn begin_segment(&self, base: Offset) -> Result<Arc<File>> {
        let Self { setup, .. } = self;
        let failed = |error| io_error(format!("directory {} could not be synced", setup.dir.display()), &error);
        // Opened first: where no more files may be open, nothing has been begun yet, and the log goes on later.
        let dir = File::open(&setup.dir).map_err(failed)?;
        let file = segment::create(&*setup.disk, &setup.dir, setup.id, base)?;
        dir.sync_all().map_err(|error| {
            let error = failed(error).with_hint(POISONED);
            self.poison(error.clone());
            error
        })?;
        Ok(Arc::new(file))
    }

    /// Goes on in a segment of the newest format, as records of transactions need it.
    fn modernise(&self, writer: &mut Writer) -> Result<()> {
        if writer.next > writer.base {
            return self.roll(writer);
        }
        // An empty segment is made anew under its name.
        let file = self.begin_segment(writer.base)?;
        self.view.write().active_file = Arc::clone(&file);
        writer.file = file;
        writer.version = segment::FILE_VERSION;
        Ok(())
    }
}

/// Where the head is kept: a decimal number.
fn head_path(dir: &Path) -> PathBuf {
    dir.join("head")
}
