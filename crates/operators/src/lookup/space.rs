//! The memory, the disk and the threads that the runtime provides for the table of a lookup join.

use std::fmt::Debug;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::future::{MaybeDone, maybe_done};
use tokio::sync::oneshot;
use weir_state::spill::SpillDisk;
use weir_types::{Error, Result};

/// The resources of one lookup join.
pub trait TableSpace: Debug + Send + Sync {
    /// Opens the account of one version of the table.
    fn account(&self) -> Box<dyn TableAccount>;

    /// Returns the size of the memory budget, from which the limits of buffers are derived.
    fn budget_bytes(&self) -> u64;

    /// Runs `work` on a thread that may wait for the disk.
    fn start(&self, kind: DiskWork, work: Box<dyn FnOnce() + Send>);
}

/// The memory of one version of a table, which stays charged until the account is dropped.
pub trait TableAccount: Send {
    /// Returns the disk to which the table must move if it has `bytes` in memory, or `None` if it stays there.
    fn overflow(&self, bytes: u64) -> Option<Arc<SpillDisk>>;

    /// Sets the table's memory usage.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` if the usage has grown and the budget is exceeded.
    fn set(&mut self, bytes: u64) -> Result<()>;
}

/// A kind of work on a spilled table.
#[derive(Clone, Copy, Debug)]
pub enum DiskWork {
    /// A short read, for which input rows wait.
    Read,
    /// A write, which may include a long merge.
    Write,
}

/// The handle of work that runs in the background.
pub(super) struct Background<T>(MaybeDone<oneshot::Receiver<Result<T>>>);

impl<T: Send + 'static> Background<T> {
    /// Starts `work`, whose argument tells whether the handle still exists.
    pub(super) fn start(
        space: &dyn TableSpace,
        kind: DiskWork,
        work: impl FnOnce(&dyn Fn() -> bool) -> Result<T> + Send + 'static,
    ) -> Self {
        let (sender, receiver) = oneshot::channel();
        let work = move || {
            let result = work(&|| !sender.is_closed());
            // The receiver is gone if the subtask has been cancelled.
            let _ = sender.send(result);
        };
        space.start(kind, Box::new(work));
        Self(maybe_done(receiver))
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.0).poll(cx)
    }

    /// If the work has finished, removes it and returns its result.
    pub(super) fn take_if_done(work: &mut Option<Self>) -> Result<Option<T>> {
        let done = work.take_if(|work| work.poll(&mut Context::from_waker(Waker::noop())).is_ready());
        let output = done.and_then(|mut work| Pin::new(&mut work.0).take_output());
        let interrupted = |_| Error::internal("the work on a spilled lookup table was interrupted");
        output.map(|output| output.map_err(interrupted)?).transpose()
    }
}
