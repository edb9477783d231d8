//! The resources that the keyed operators of a TaskManager share: memory, a spill disk, and threads for blocking I/O.
//!
//! No central component tells an operator to spill. Each operator checks whether the total memory use is too high, and
//! spills if it is one of the large consumers.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::{MaybeDone, maybe_done};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use weir_state::spill::{Limits, SpillDisk};
use weir_types::{Error, Result};

use crate::runtime::memory::MemoryBudget;

/// Merges under way, at most: the other threads are there for keys that somebody waits for.
const MERGES_MAX: usize = 4;
/// Less memory than this is not worth dividing.
const BYTES_MIN: u64 = 256 << 10;
/// The most that is read from the disk in one step. It is not counted, and is in memory twice while it is decoded.
const LOAD_BYTES_MAX: u64 = 16 << 20;
/// The longest wait for a [`LargeKeyTurn`]. Its holder may be backpressured by the operator that waits.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);
/// Fewer rows are restored in a blink.
const ROWS_AT_ONCE: u64 = 250_000;

/// See the module's documentation.
#[derive(Debug)]
pub struct SpillSpace {
    memory: u64,
    /// Where state goes.
    pub disk: Arc<SpillDisk>,
    threads: Handle,
    merges: Arc<Semaphore>,
    /// See [`LargeKeyTurn`].
    large_keys: Arc<Semaphore>,
    /// Bytes of memory that all hold, how many they are, and how many of them have state on the disk.
    held: AtomicU64,
    holders: AtomicU64,
    spilled: AtomicU64,
}

impl SpillSpace {
    /// State by key may take so many bytes of memory, as far as the budget has them. The disk is worked on by the blocking threads of
    /// a runtime.
    pub fn new(memory: u64, disk: Arc<SpillDisk>, threads: Handle) -> Self {
        let (held, holders, spilled) = Default::default();
        let merges = Arc::new(Semaphore::new(MERGES_MAX));
        let large_keys = Arc::new(Semaphore::new(1));
        Self { memory, disk, threads, merges, large_keys, held, holders, spilled }
    }

    pub(super) fn start<T: Send + 'static>(&self, work: impl FnOnce() -> Result<T> + Send + 'static) -> Job<T> {
        Job(maybe_done(self.threads.spawn_blocking(work)))
    }

    /// The same for a merge, which waits for its turn.
    pub(super) fn start_merge<T: Send + 'static>(&self, work: impl FnOnce() -> Result<T> + Send + 'static) -> Job<T> {
        let merges = Arc::clone(&self.merges);
        Job(maybe_done(self.threads.spawn(async move {
            let _turn = merges.acquire().await;
            tokio::task::spawn_blocking(work).await.map_err(cut_short)?
        })))
    }
}

/// Work on another thread.
pub(super) struct Job<T>(MaybeDone<JoinHandle<Result<T>>>);

impl<T> Job<T> {
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.0).poll(cx)
    }

    /// Waits for the job's result.
    pub(super) async fn join(mut self) -> Result<T> {
        poll_fn(|cx| self.poll(cx)).await;
        Self::take_if_done(&mut Some(self))?.ok_or_else(|| Error::internal("a spill task returned no result"))
    }

    /// Takes away a job that has ended, and answers what has come of it.
    pub(super) fn take_if_done(job: &mut Option<Self>) -> Result<Option<T>> {
        let done = job.take_if(|job| job.poll(&mut Context::from_waker(Waker::noop())).is_ready());
        let output = done.and_then(|mut job| Pin::new(&mut job.0).take_output());
        output.map(|output| output.map_err(cut_short)?).transpose()
    }
}

fn cut_short(error: tokio::task::JoinError) -> Error {
    Error::internal("a spill task was interrupted").with_detail(error.to_string())
}

/// The right to restore a key that takes much of the budget, which one operator of a TaskManager has at a time.
#[derive(Default)]
pub(super) struct LargeKeyTurn {
    request: Option<Job<Option<OwnedSemaphorePermit>>>,
    /// Set once the operator may proceed. The permit is missing if the wait has timed out.
    grant: Option<Option<OwnedSemaphorePermit>>,
}

impl LargeKeyTurn {
    /// Returns whether the operator has the turn, and asks for it if not.
    pub(super) fn acquire(&mut self, space: &SpillSpace) -> bool {
        if self.grant.is_none() && self.request.is_none() {
            let large_keys = Arc::clone(&space.large_keys);
            self.request = Some(Job(maybe_done(space.threads.spawn(async move {
                let permit = tokio::time::timeout(TURN_TIMEOUT, large_keys.acquire_owned()).await;
                Ok(permit.ok().and_then(|permit| permit.ok()))
            }))));
        }
        self.grant.is_some()
    }

    /// Whether the turn was asked for and has not come yet.
    pub(super) fn is_waiting(&mut self) -> Result<bool> {
        if let Some(permit) = Job::take_if_done(&mut self.request)? {
            self.grant = Some(permit);
        }
        Ok(self.request.is_some())
    }

    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.request.as_mut().map_or(Poll::Ready(()), |request| request.poll(cx))
    }

    pub(super) fn release(&mut self) {
        self.grant = None;
    }
}

/// One operator's part of a [`SpillSpace`].
pub(super) struct Share {
    pub(super) space: Arc<SpillSpace>,
    budget: Arc<MemoryBudget>,
    held: u64,
    is_spilled: bool,
}

impl Share {
    pub(super) fn new(space: &Arc<SpillSpace>, budget: &Arc<MemoryBudget>) -> Self {
        space.holders.fetch_add(1, Relaxed);
        Self { space: Arc::clone(space), budget: Arc::clone(budget), held: 0, is_spilled: false }
    }

    /// The operator holds so many bytes, and has some state on the disk or none.
    pub(super) fn set(&mut self, held: u64, is_spilled: bool) {
        if held != self.held {
            self.space.held.fetch_add(held.wrapping_sub(self.held), Relaxed);
        }
        if is_spilled != self.is_spilled {
            self.space.spilled.fetch_add(u64::from(is_spilled).wrapping_sub(self.is_spilled.into()), Relaxed);
        }
        (self.held, self.is_spilled) = (held, is_spilled);
    }

    /// What all may hold if nothing else needs memory. An eighth of the budget is left to snapshots.
    fn memory(&self) -> u64 {
        self.space.memory.min(self.budget.limit() / 8 * 7)
    }

    /// What all hold, and what they may.
    fn held_and_room(&self) -> (u64, u64) {
        let held = self.space.held.load(Relaxed);
        let left = (self.budget.limit() / 8 * 7).saturating_sub(self.budget.used().saturating_sub(held));
        (held, self.memory().min(left).max(self.memory() / 16))
    }

    /// Whether an operator that can give up so many bytes has to, if `reserve` bytes are to stay free. A large one does while there is
    /// room left to sort them.
    pub(super) fn is_crowded(&self, bytes: u64, reserve: u64) -> bool {
        let (held, room) = self.held_and_room();
        let mean = || held / self.space.holders.load(Relaxed).max(1);
        // Snapshots of spilled state hold next to nothing; those of this state would be declined one after the other.
        let is_tight = held.saturating_add(reserve) > room / 8 * 7 || self.budget.is_crowded();
        is_tight && (bytes >= room / 4 || (held > room && bytes >= mean() / 2))
    }

    /// Whether so many bytes are missed by others, even while their operator has nothing to do.
    pub(super) fn is_large(&self, bytes: u64) -> bool {
        bytes >= (self.memory() / 16).max(BYTES_MIN)
    }

    /// Whether so many more bytes would leave most of the room that there is.
    pub(super) fn has_room_for(&self, bytes: u64) -> bool {
        let (held, room) = self.held_and_room();
        bytes < room.saturating_sub(held) / 2
    }

    /// Whether a key of this size needs a [`LargeKeyTurn`].
    pub(super) fn is_large_key(&self, bytes: u64) -> bool {
        bytes > (self.budget.limit() / 8).max(LOAD_BYTES_MAX)
    }

    pub(super) fn budget_limit(&self) -> u64 {
        self.budget.limit()
    }

    /// Whether the TaskManager holds more than it may at all.
    pub(super) fn is_over_budget(&self) -> bool {
        self.budget.used() > self.budget.limit()
    }

    /// For each of an operator's spilled tables, which are so many.
    pub(super) fn limits(&self, tables: usize) -> Limits {
        let others = self.space.spilled.load(Relaxed).saturating_sub(self.is_spilled.into());
        let each = self.memory() / (others + 1);
        let bytes = |bytes: u64| usize::try_from(bytes.max(BYTES_MIN)).unwrap_or(usize::MAX);
        Limits {
            index: bytes(each / 3 / tables as u64),
            load: bytes((each / 32).min(LOAD_BYTES_MAX)),
            key: bytes(self.budget.limit()),
        }
    }

    /// Whether so many rows take long to restore, or more memory than there is.
    pub(super) fn are_many(&self, rows: u64) -> bool {
        rows > ROWS_AT_ONCE.min(self.memory())
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0, false);
        self.space.holders.fetch_sub(1, Relaxed);
    }
}
