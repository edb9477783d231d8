//! The embedded store: streams and reader groups under one locked directory.
//!
//! Every method may be called from any task or thread at any time; what touches the disk runs on threads made for that.
//! Whatever a method has reported as done survives a crash, as far as the stream's durability promises.

mod committer;
mod groups;
mod leader_terms;
mod maintenance;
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
use weir_types::store::{Appended, Isolation, Pin, PinHold, ProducerStamp, StreamInfo, StreamOptions, TruncateReport};
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::{Error, Result};

use crate::clock::{Clock, SystemClock};
use crate::config::StoreConfig;
use crate::disk::{Disk, RealDisk, create_dir, lock_dir, remove, sync_dir};
use crate::group::Groups;
use crate::partition::{Cursor, Slice};
use crate::stream::StreamState;
use committer::Committers;
use leader_terms::Terms;
use maintenance::Maintenance;
use standstill::Standstill;
use streams::{Streams, empty_trash, open_streams};
use weir_store_client::block::RecordBlock;

/// A store; cloning gives another handle to the same one.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) config: Arc<StoreConfig>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) streams: RwLock<Streams>,
    /// Held while streams are made or deleted: the directories of those that were deleted since the store was opened.
    pub(crate) catalogue: Mutex<BTreeSet<PathBuf>>,
    /// Held while what is left of deleted streams is removed.
    pub(crate) emptying: tokio::sync::Mutex<()>,
    pub(crate) groups: Groups,
    terms: Terms,
    /// What it answers to, its own id first.
    ids: Vec<StoreId>,
    committers: Committers,
    standstill: Arc<Standstill>,
    maintenance: Maintenance,
    closed: AtomicBool,
    _lock: File,
}

/// Runs `work` where blocking is allowed.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(failed(&error)))
}

/// Runs `work` on a thread of its own: all that [`blocking`] has would soon be taken by what takes the disk minutes.
async fn apart<T: Send + 'static>(name: &str, work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let (done, result) = oneshot::channel();
    let run = move || {
        // Whoever waited may be gone.
        let _ = done.send(work());
    };
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run);
    thread.map_err(|error| Error::io(format!("the {name} thread could not be started"), &error))?;
    result.await.unwrap_or_else(|error| Err(failed(&error)))
}

fn failed(error: &dyn std::error::Error) -> Error {
    Error::internal("a task of the store failed").with_detail(error.to_string())
}

/// What a read of one partition found: whole frames as stored, see `docs/internals/stream-store-format.md`.
#[derive(Clone, Debug)]
pub struct Frames {
    /// The frames; empty at the end of the partition, or if all was skipped. The first one holds the offset asked for, not always first.
    pub bytes: Bytes,
    /// Committed isolation only: offsets that are left out because they were aborted, in order.
    pub skipped: Vec<Range<Offset>>,
    /// The offset after all that; where the read began if there was nothing.
    pub next: Offset,
    /// The partition's end; with committed isolation, how far such readers get.
    pub end: Offset,
    pub(crate) cursor: Option<Cursor>,
}

impl Store {
    /// Opens the store in `config.data_dir`, making it if need be.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for settings that cannot work, `FAILED_PRECONDITION` if another store has the directory,
    /// `UNAVAILABLE` if the process may not open as many files as there are partitions, and I/O errors. Damaged streams and partitions do not keep the store from opening; whoever uses them gets the error.
    pub fn open(config: StoreConfig) -> Result<Self> {
        Self::open_with(config, Arc::new(SystemClock), Arc::new(RealDisk))
    }

    /// As [`Store::open`], with a clock and a disk of the caller's.
    ///
    /// # Errors
    /// As [`Store::open`].
    pub fn open_with(config: StoreConfig, clock: Arc<dyn Clock>, disk: Arc<dyn Disk>) -> Result<Self> {
        config.validate()?;
        let root = config.data_dir.clone();
        create_dir(&root)?;
        let lock = lock_dir(&root)?;
        // What a crash left half made or half deleted.
        remove(&root.join("trash"))?;
        for dir in ["streams", "groups", "trash"] {
            create_dir(&root.join(dir))?;
        }
        // A killed process may have left names that are not durable yet. Nothing rests on what they say before they are.
        for dir in [&root, &root.join("groups")] {
            sync_dir(dir)?;
        }
        let config = Arc::new(config);
        let streams = open_streams(&config, &disk)?;
        for stream in streams.values().flatten() {
            stream.resume_pins(clock.now());
            stream.resume_transactions(clock.now());
        }
        info!(data_dir = %root.display(), streams = streams.len(), "store opened");
        let inner = Arc::new(Inner {
            groups: Groups::open(root.join("groups"), clock.now())?,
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

    /// Which store this is; none, if its disk did not let that be written.
    pub fn id(&self) -> Option<&StoreId> {
        self.inner.ids.first()
    }

    /// Whether this is the store with that id, or stands in for it.
    pub(crate) fn answers_to(&self, id: &str) -> bool {
        self.inner.ids.iter().any(|known| known.as_str() == id)
    }

    /// Which leaders may give commands.
    pub(crate) fn terms(&self) -> &Terms {
        &self.inner.terms
    }

    /// Finishes what is queued and makes everything durable. Later appends are refused.
    ///
    /// # Errors
    /// The first sync that failed.
    pub async fn close(&self) -> Result<()> {
        let inner = Arc::clone(&self.inner);
        blocking(move || inner.close()).await
    }

    /// Makes a stream. With `if_not_exists`, one that was made with the same options is fine.
    ///
    /// # Errors
    /// `ALREADY_EXISTS`, `INVALID_ARGUMENT` for impossible options, I/O errors.
    pub async fn create_stream(
        &self,
        name: &StreamName,
        options: StreamOptions,
        if_not_exists: bool,
    ) -> Result<StreamInfo> {
        let inner = Arc::clone(&self.inner);
        let name = name.clone();
        blocking(move || inner.create_stream(&name, options, if_not_exists)).await
    }

    /// Deletes a stream with everything in it, its reader groups included. Its name is free at once; this returns when its
    /// room on the disk is, too. Both go on if the caller goes away.
    ///
    /// # Errors
    /// `NOT_FOUND`; `FAILED_PRECONDITION` if pins or groups hold it and `force` is not given; I/O errors.
    pub async fn delete_stream(&self, name: &StreamName, force: bool) -> Result<()> {
        let inner = Arc::clone(&self.inner);
        let name = name.clone();
        let deletion = tokio::spawn(async move {
            let deleting = Arc::clone(&inner);
            blocking(move || deleting.delete_stream(&name, force)).await?;
            let _emptying = inner.emptying.lock().await;
            let root = inner.config.data_dir.clone();
            let emptied = apart("trash", move || empty_trash(&root)).await;
            // The stream is gone all the same; what is left of it goes with the next one, or at the next start.
            let _ = emptied.inspect_err(|error| warn!(%error, "a deleted stream still uses disk space"));
            Ok(())
        });
        deletion.await.unwrap_or_else(|error| Err(failed(&error)))
    }

    /// All streams, or those of one scope; one that could not be opened is its error.
    pub fn list_streams(&self, scope: Option<&str>) -> BTreeMap<StreamName, Result<StreamInfo>> {
        let streams = self.inner.streams_in(scope).into_iter();
        streams.map(|(name, found)| (name, found.map(|stream| stream.info()))).collect()
    }

    /// One stream.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub fn describe_stream(&self, name: &StreamName) -> Result<StreamInfo> {
        Ok(self.inner.stream(name)?.info())
    }

    /// Queues a block for a partition. The returned receiver resolves when the block is durable, or to why it is not.
    /// Blocks of one partition are appended in the order of these calls.
    ///
    /// # Errors
    /// `NOT_FOUND`, `INVALID_ARGUMENT` for a block of another format, `UNAVAILABLE` when the store is closing.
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
    /// As [`Store::submit`]; `SEQUENCE_GAP` and `FENCED` for stamped blocks; `RESOURCE_EXHAUSTED` if the disk is full.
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

    /// Reads stored frames of one partition from `from` on: about `max_bytes`, at least one frame if there is one.
    /// Pass what the previous read returned as `previous` and it need not search; with the same isolation.
    ///
    /// # Errors
    /// `OFFSET_TRUNCATED`, `CORRUPT`, `NOT_FOUND`, `INVALID_ARGUMENT` for an offset past the end.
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

    /// Changes whenever something is appended to the stream, and when it is deleted.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub fn watch_tail(&self, name: &StreamName) -> Result<watch::Receiver<u64>> {
        Ok(self.inner.stream(name)?.tail.subscribe())
    }

    /// Makes everything before `cut` unreadable and frees whole segments.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` naming the holders of pins in the way, unless `force` is given: then the report has them.
    pub async fn truncate(&self, name: &StreamName, cut: StreamCut, force: bool) -> Result<TruncateReport> {
        let stream = self.inner.stream(name)?;
        let now = self.inner.clock.now();
        blocking(move || stream.truncate(&cut, force, now)).await
    }

    /// Fences off lower epochs: once this has returned, no partition of the stream takes appends of them any more, from
    /// the producer of that name or one whose name begins with it and a dot, and the transactions that they had open
    /// are aborted; prepared ones stay. Survives restarts.
    ///
    /// # Errors
    /// `FENCED` if a higher epoch was fenced for, `NOT_FOUND` for the stream; I/O errors.
    pub async fn fence(&self, name: &StreamName, producer: ProducerId, epoch: Epoch) -> Result<()> {
        let stream = self.inner.stream(name)?;
        let now = self.inner.clock.now();
        blocking(move || stream.fence(&producer, epoch, now)).await
    }

    /// Holds the stream at `cut` until [`Store::unpin`]; a holder has one pin per stream, which this moves.
    ///
    /// # Errors
    /// `OFFSET_TRUNCATED` if the cut lies before the head, `INVALID_ARGUMENT` if past the end.
    pub async fn pin(&self, name: &StreamName, holder: PinHolder, cut: StreamCut) -> Result<Pin> {
        let stream = self.inner.stream(name)?;
        let now = self.inner.clock.now();
        blocking(move || stream.pin(holder, cut, now)).await
    }

    /// Drops the holder's pin, if it has one.
    ///
    /// # Errors
    /// `NOT_FOUND` for the stream; I/O errors.
    pub async fn unpin(&self, name: &StreamName, holder: PinHolder) -> Result<()> {
        let stream = self.inner.stream(name)?;
        blocking(move || stream.unpin(&holder)).await
    }

    /// The stream's pins, by holder.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub fn pins(&self, name: &StreamName) -> Result<Vec<Pin>> {
        Ok(self.inner.stream(name)?.pins())
    }

    /// The stream's pins, by holder, with what each keeps from being deleted.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub fn holds(&self, name: &StreamName) -> Result<Vec<(Pin, PinHold)>> {
        let stream = self.inner.stream(name)?;
        let pins = stream.pins().into_iter();
        Ok(pins.map(|pin| (pin.clone(), stream.held_by(&pin))).collect())
    }

    /// Pins of all streams that forced truncations have passed and whose holders have not dropped them.
    pub fn broken_pins(&self) -> Vec<(StreamName, Pin)> {
        // A stream that is being truncated keeps nobody from the others.
        let streams = self.inner.opened();
        let broken = |stream: &Arc<StreamState>| {
            let name = stream.name.clone();
            stream.pins().into_iter().filter(|pin| !pin.holds()).map(move |pin| (name.clone(), pin))
        };
        streams.iter().flat_map(broken).collect()
    }

    /// Looks at retention, background syncs and leases now instead of at the next interval.
    ///
    /// # Errors
    /// The first thing that failed; the rest was looked at nevertheless.
    pub async fn maintain(&self) -> Result<()> {
        let inner = Arc::clone(&self.inner);
        blocking(move || inner.maintain()).await
    }

    /// The settings the store was opened with.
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
