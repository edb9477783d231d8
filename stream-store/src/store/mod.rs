//! The embedded store: streams and reader groups in one locked directory.
//!
//! Every method may be called from any task or thread at any time. Disk I/O runs on dedicated threads. A change that a
//! method has reported as successful survives a crash, within the limits of the stream's durability level.

mod committer;
mod groups;
mod leader_terms;
mod maintenance;
mod open_files;
mod standstill;
mod store_id;
mod streams;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{oneshot, watch};
use tracing::{error, info, warn};
use weir_types::ids::{Epoch, PartitionId, PinHolder, ProducerId, StoreId};
use weir_types::quota::{QuotaLevel, Quotas, StreamUsage};
use weir_types::store::{
    Appended, Isolation, Pin, PinHold, ProducerStamp, Retention, StreamInfo, StreamOptions, TruncateReport,
};
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::{Error, Result};

use crate::clock::{Clock, SystemClock};
use crate::config::StoreConfig;
use crate::disk::{Disk, RealDisk, create_dir, lock_dir, remove, sync_dir};
use crate::group::Groups;
use crate::partition::{Cursor, Slice};
use crate::quota::{QuotaLedger, levels_of};
use crate::stream::StreamState;
use committer::Committers;
use leader_terms::Terms;
use maintenance::Maintenance;
use standstill::Standstill;
use streams::{Streams, empty_trash, open_streams};
use weir_store_client::block::RecordBlock;

/// A handle to a store. Clones refer to the same store.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) config: Arc<StoreConfig>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) streams: RwLock<Streams>,
    /// The directories of the streams deleted since the store was opened. The lock is held while a stream is created or
    /// deleted.
    pub(crate) catalogue: Mutex<BTreeSet<PathBuf>>,
    /// Held while the files of deleted streams are removed from the trash.
    pub(crate) emptying: tokio::sync::Mutex<()>,
    pub(crate) groups: Groups,
    pub(crate) quotas: QuotaLedger,
    terms: Terms,
    /// The store's own id, followed by the ids of the lost stores that it replaces.
    ids: Vec<StoreId>,
    committers: Committers,
    standstill: Arc<Standstill>,
    maintenance: Maintenance,
    closed: AtomicBool,
    _lock: File,
}

/// Runs `work` on the blocking thread pool.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    // Without the box, the code of a task would be compiled again for each closure.
    let work: Box<dyn FnOnce() -> Result<T> + Send> = Box::new(work);
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(failed(&error)))
}

/// Runs `work` on a dedicated thread. I/O that takes minutes would soon exhaust the pool that [`blocking`] uses.
async fn apart<T: Send + 'static>(name: &str, work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let (done, result) = oneshot::channel();
    let run = move || {
        // The caller may have stopped waiting.
        let _ = done.send(work());
    };
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run);
    thread.map_err(|error| Error::io(format!("the {name} thread could not be started"), &error))?;
    result.await.unwrap_or_else(|error| Err(failed(&error)))
}

fn failed(error: &dyn std::error::Error) -> Error {
    Error::internal("a task of the store failed").with_detail(error.to_string())
}

/// The result of reading a partition: complete frames in the format that `docs/internals/stream-store-format.md`
/// describes.
#[derive(Clone, Debug)]
pub struct Frames {
    /// The frames. Empty at the end of the partition, or if all records were skipped. The first frame contains the
    /// requested offset, but may start before it.
    pub bytes: Bytes,
    /// The offset ranges that were skipped as aborted, in order. Only set with read-committed isolation.
    pub skipped: Vec<Range<Offset>>,
    /// The offset after the frames and the skipped ranges, or the requested offset if there were none.
    pub next: Offset,
    /// The partition's end, or its stable end with read-committed isolation.
    pub end: Offset,
    pub(crate) cursor: Option<Cursor>,
}

impl Store {
    /// Opens the store in `config.data_dir`, creating it if necessary. Damaged streams and partitions do not prevent
    /// opening, and return their error when they are used.
    ///
    /// # Errors
    /// - `INVALID_ARGUMENT` for invalid settings.
    /// - `FAILED_PRECONDITION` if another store has locked the directory.
    /// - `UNAVAILABLE` if the limit on open files is too low for the number of partitions.
    /// - I/O errors.
    pub fn open(config: StoreConfig) -> Result<Self> {
        Self::open_with(config, Arc::new(SystemClock), Arc::new(RealDisk))
    }

    /// Opens the store like [`Store::open`], with the given clock and disk.
    ///
    /// # Errors
    /// As for [`Store::open`].
    pub fn open_with(config: StoreConfig, clock: Arc<dyn Clock>, disk: Arc<dyn Disk>) -> Result<Self> {
        config.validate()?;
        let root = config.data_dir.clone();
        create_dir(&root)?;
        let lock = lock_dir(&root)?;
        // Remove the streams that a crash left partly created or partly deleted.
        remove(&root.join("trash"))?;
        for dir in ["streams", "groups", "trash"] {
            create_dir(&root.join(dir))?;
        }
        // A killed process may have left directory entries that are not durable yet. Sync them before relying on those
        // files.
        for dir in [&root, &root.join("groups")] {
            sync_dir(dir)?;
        }
        let config = Arc::new(config);
        let streams = open_streams(&config, &disk)?;
        let quotas = QuotaLedger::default();
        for stream in streams.values().flatten() {
            stream.open_account(&quotas, levels_of(&stream.name, None));
            stream.resume_pins(clock.now());
            stream.resume_transactions(clock.now());
        }
        info!(data_dir = %root.display(), streams = streams.len(), "store opened");
        let inner = Arc::new(Inner {
            groups: Groups::open(root.join("groups"), clock.now())?,
            quotas,
            terms: Terms::open(&root)?,
            ids: store_id::of(&root),
            committers: Committers::start(&config, &clock)?,
            standstill: Arc::new(Standstill::new(clock.now(), config.maintenance_interval_ms)),
            config,
            clock,
            disk,
            streams: RwLock::new(streams),
            catalogue: Mutex::default(),
            emptying: tokio::sync::Mutex::default(),
            maintenance: Maintenance::default(),
            closed: AtomicBool::new(false),
            _lock: lock,
        });
        inner.start_maintenance()?;
        Ok(Self { inner })
    }

    /// Returns the store's id, or `None` if the id file could not be read or written.
    pub fn id(&self) -> Option<&StoreId> {
        self.inner.ids.first()
    }

    /// Returns whether this store has the given id, or replaces the store that had it.
    pub(crate) fn answers_to(&self, id: &str) -> bool {
        self.inner.ids.iter().any(|known| known.as_str() == id)
    }

    /// Returns the leader terms that are used to fence commands.
    pub(crate) fn terms(&self) -> &Terms {
        &self.inner.terms
    }

    /// Completes the queued appends and makes all data durable. Later appends are rejected.
    ///
    /// # Errors
    /// The error of the first sync that failed.
    pub async fn close(&self) -> Result<()> {
        let inner = Arc::clone(&self.inner);
        blocking(move || inner.close()).await
    }

    /// Creates a stream. With `if_not_exists`, succeeds if the stream already exists with the same options.
    ///
    /// # Errors
    /// `ALREADY_EXISTS`, `INVALID_ARGUMENT` for invalid options, `QUOTA_EXCEEDED`, `RESOURCE_EXHAUSTED` if the stream
    /// needs too many open files, or an I/O error.
    pub async fn create_stream(
        &self,
        name: &StreamName,
        options: StreamOptions,
        if_not_exists: bool,
    ) -> Result<StreamInfo> {
        self.create_stream_as(None, name, options, if_not_exists).await
    }

    /// Creates a stream like [`Store::create_stream`], and also charges it to the quota of `owner`.
    pub(crate) async fn create_stream_as(
        &self,
        owner: Option<String>,
        name: &StreamName,
        options: StreamOptions,
        if_not_exists: bool,
    ) -> Result<StreamInfo> {
        let inner = Arc::clone(&self.inner);
        let name = name.clone();
        blocking(move || inner.create_stream(owner, &name, options, if_not_exists)).await
    }

    /// Deletes a stream with all its data and reader groups. The name becomes available immediately, and the call
    /// returns once the disk space is freed. Both steps continue if the caller is cancelled.
    ///
    /// # Errors
    /// `NOT_FOUND`; `FAILED_PRECONDITION` if the stream has pins, reader groups or undecided transactions and `force`
    /// is not set; or an I/O error.
    pub async fn delete_stream(&self, name: &StreamName, force: bool) -> Result<()> {
        let inner = Arc::clone(&self.inner);
        let name = name.clone();
        let deletion = tokio::spawn(async move {
            let deleting = Arc::clone(&inner);
            blocking(move || deleting.delete_stream(&name, force)).await?;
            let _emptying = inner.emptying.lock().await;
            let root = inner.config.data_dir.clone();
            let emptied = apart("trash", move || empty_trash(&root)).await;
            // The stream is deleted regardless. Its remaining files are removed at the next deletion or the next start.
            let _ = emptied.inspect_err(|error| warn!(%error, "a deleted stream still uses disk space"));
            Ok(())
        });
        deletion.await.unwrap_or_else(|error| Err(failed(&error)))
    }

    /// Lists all streams, or the streams of one scope. A stream that could not be opened maps to its error.
    pub fn list_streams(&self, scope: Option<&str>) -> BTreeMap<StreamName, Result<StreamInfo>> {
        let streams = self.inner.streams_in(scope).into_iter();
        streams.map(|(name, found)| (name, found.map(|stream| stream.info()))).collect()
    }

    /// Returns the options and the current state of a stream.
    ///
    /// # Errors
    /// `NOT_FOUND` if the stream does not exist.
    pub fn describe_stream(&self, name: &StreamName) -> Result<StreamInfo> {
        Ok(self.inner.stream(name)?.info())
    }

    /// Queues a block for a partition. The returned receiver resolves when the block is durable or the append has
    /// failed. The blocks of a partition are appended in the order of these calls.
    ///
    /// # Errors
    /// `NOT_FOUND`, `INVALID_ARGUMENT` if the block's format differs from the stream's, or `UNAVAILABLE` if the store
    /// is closing.
    pub async fn submit(
        &self,
        name: &StreamName,
        partition: PartitionId,
        block: RecordBlock,
        producer: Option<ProducerStamp>,
    ) -> Result<oneshot::Receiver<Result<Appended>>> {
        let stream = self.inner.stream(name)?;
        let target = Arc::clone(stream.partition(partition)?);
        stream.check_block(&block)?;
        self.inner.committers.submit(name, target, block, producer).await
    }

    /// Appends a block and waits until it is durable.
    ///
    /// # Errors
    /// As [`Store::submit`]; `SEQUENCE_GAP` and `FENCED` for stamped blocks; `QUOTA_EXCEEDED`; `RESOURCE_EXHAUSTED` if
    /// the disk is full.
    pub async fn append(
        &self,
        name: &StreamName,
        partition: PartitionId,
        block: RecordBlock,
        producer: Option<ProducerStamp>,
    ) -> Result<Appended> {
        let answer = self.submit(name, partition, block, producer).await?;
        answer.await.unwrap_or_else(|_| Err(Error::unavailable("the store was closed before the append was durable")))
    }

    /// Reads about `max_bytes` of a partition's frames starting at `from`, and at least one frame if any is available.
    /// To avoid an index lookup, pass the result of the previous read with the same isolation level as `previous`.
    ///
    /// # Errors
    /// `OFFSET_TRUNCATED`, `CORRUPT`, `NOT_FOUND`, or `INVALID_ARGUMENT` for an offset past the end.
    pub async fn read(
        &self,
        name: &StreamName,
        partition: PartitionId,
        from: Offset,
        max_bytes: usize,
        isolation: Isolation,
        previous: Option<&Frames>,
    ) -> Result<Frames> {
        let target = Arc::clone(self.inner.stream(name)?.partition(partition)?);
        let cursor = previous.and_then(|frames| frames.cursor);
        blocking(move || {
            let Slice { frames, skipped, next, end, cursor } = target.read(from, cursor, max_bytes, isolation)?;
            Ok(Frames { bytes: frames, skipped, next, end, cursor })
        })
        .await
    }

    /// Returns a receiver that is notified of every append to the stream, and of its deletion.
    ///
    /// # Errors
    /// `NOT_FOUND` if the stream does not exist.
    pub fn watch_tail(&self, name: &StreamName) -> Result<watch::Receiver<u64>> {
        Ok(self.inner.stream(name)?.tail.subscribe())
    }

    /// Replaces the retention settings of a stream.
    ///
    /// # Errors
    /// `NOT_FOUND`, `INVALID_ARGUMENT` for the compaction of an Arrow stream, or an I/O error.
    pub async fn set_retention(&self, name: &StreamName, retention: Retention) -> Result<StreamInfo> {
        let stream = self.inner.stream(name)?;
        let segment_bytes = self.inner.config.segment_bytes;
        blocking(move || stream.set_retention(retention, segment_bytes).map(|()| stream.info())).await
    }

    /// Makes all records before `cut` unreadable, and deletes the segments that are entirely before it.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION`, naming the holders, if pins retain records before the cut. With `force`, those pins are
    /// broken and listed in the report instead.
    pub async fn truncate(&self, name: &StreamName, cut: StreamCut, force: bool) -> Result<TruncateReport> {
        let stream = self.inner.stream(name)?;
        let now = self.inner.clock.now();
        blocking(move || stream.truncate(&cut, force, now)).await
    }

    /// Fences the epochs below `epoch`, for the producer `producer` and all producers whose names start with it and a
    /// dot. After this returns, every partition of the stream rejects their appends, and their open transactions are
    /// aborted. Prepared transactions are kept. The fence survives restarts.
    ///
    /// # Errors
    /// `FENCED` if a fence with a higher epoch exists, `NOT_FOUND` if the stream does not exist, or an I/O error.
    pub async fn fence(&self, name: &StreamName, producer: ProducerId, epoch: Epoch) -> Result<()> {
        let stream = self.inner.stream(name)?;
        let now = self.inner.clock.now();
        blocking(move || stream.fence(&producer, epoch, now)).await
    }

    /// Retains the stream's records from `cut` on until [`Store::unpin`]. A holder has one pin per stream, so an
    /// existing pin is moved.
    ///
    /// # Errors
    /// `OFFSET_TRUNCATED` if the cut is before the head, or `INVALID_ARGUMENT` if it is past the end.
    pub async fn pin(&self, name: &StreamName, holder: PinHolder, cut: StreamCut) -> Result<Pin> {
        self.pin_with_origin(name, holder, cut, String::new()).await
    }

    /// Like [`Store::pin`], with a value for [`Pin::origin`].
    pub(crate) async fn pin_with_origin(
        &self,
        name: &StreamName,
        holder: PinHolder,
        cut: StreamCut,
        origin: String,
    ) -> Result<Pin> {
        let stream = self.inner.stream(name)?;
        let now = self.inner.clock.now();
        blocking(move || stream.pin(holder, cut, origin, now)).await
    }

    /// Drops the holder's pin, if it has one.
    ///
    /// # Errors
    /// `NOT_FOUND` for the stream; I/O errors.
    pub async fn unpin(&self, name: &StreamName, holder: PinHolder) -> Result<()> {
        let stream = self.inner.stream(name)?;
        blocking(move || stream.unpin(&holder)).await
    }

    /// Returns the stream's pins, sorted by holder.
    ///
    /// # Errors
    /// `NOT_FOUND` if the stream does not exist.
    pub fn pins(&self, name: &StreamName) -> Result<Vec<Pin>> {
        Ok(self.inner.stream(name)?.pins())
    }

    /// Returns the stream's pins, sorted by holder, with the amount of data that each retains.
    ///
    /// # Errors
    /// `NOT_FOUND` if the stream does not exist.
    pub fn holds(&self, name: &StreamName) -> Result<Vec<(Pin, PinHold)>> {
        let stream = self.inner.stream(name)?;
        let pins = stream.pins().into_iter();
        Ok(pins.map(|pin| (pin.clone(), stream.held_by(&pin))).collect())
    }

    /// Adds the pin that retains the most in `scope` to the hint of an error about a lack of space.
    pub(crate) async fn name_largest_pin(&self, scope: &str, error: Error) -> Error {
        let streams = self.inner.streams_in(Some(scope));
        let largest = blocking(move || {
            let held = streams.values().flatten().flat_map(|stream| {
                stream.pins().into_iter().map(move |pin| (stream.held_by(&pin), pin, stream.name.clone()))
            });
            Ok(held.filter(|(hold, ..)| hold.records > 0).max_by_key(|(hold, ..)| (hold.bytes, hold.records)))
        });
        let Ok(Some((PinHold { bytes, .. }, pin, stream))) = largest.await else { return error };
        let remedy = error.hint.clone().unwrap_or_default();
        let holder = pin.describe_holder();
        error.with_hint(
            format!("The pin of {holder} retains {bytes} bytes of stream {stream} until it is deleted. {remedy}")
                .trim_end(),
        )
    }

    /// Returns the pins of all streams that a forced truncation has broken and that their holders have not yet dropped.
    pub fn broken_pins(&self) -> Vec<(StreamName, Pin)> {
        // Copy the list first, so that waiting for a stream that is being truncated does not block access to the
        // others.
        let streams = self.inner.opened();
        let broken = |stream: &Arc<StreamState>| {
            let name = stream.name.clone();
            stream.pins().into_iter().filter(|pin| !pin.holds()).map(move |pin| (name.clone(), pin))
        };
        streams.iter().flat_map(broken).collect()
    }

    /// Runs retention, compaction, background syncs and lease expiry now instead of at the next interval.
    ///
    /// # Errors
    /// The first error. The remaining work is still done.
    pub async fn maintain(&self) -> Result<()> {
        let inner = Arc::clone(&self.inner);
        blocking(move || inner.maintain().and(inner.compact())).await
    }

    /// Replaces the limits on partitions and stream bytes. They apply until the store is closed.
    pub fn set_quotas(&self, quotas: Quotas) {
        self.inner.quotas.set_limits(quotas);
    }

    /// Returns the usage of each quota level that has streams.
    pub fn quota_usage(&self) -> BTreeMap<QuotaLevel, StreamUsage> {
        self.inner.quotas.usage()
    }

    /// Returns the settings with which the store was opened.
    pub fn config(&self) -> &StoreConfig {
        &self.inner.config
    }
}

impl Inner {
    fn close(&self) -> Result<()> {
        if self.closed.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        self.maintenance.stop();
        self.committers.stop();
        let streams = self.opened();
        let mut outcome = Ok(());
        for partition in streams.iter().flat_map(|stream| stream.open_partitions()) {
            outcome = outcome.and(partition.close());
        }
        info!(data_dir = %self.config.data_dir.display(), "store closed");
        outcome
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            error!(%error, "store could not be closed cleanly");
        }
    }
}
