//! Slots, each of which is one compute thread.
//!
//! The subtasks of all operator chains that share a slot take turns on its thread. Nothing else runs on that thread, so
//! computation never starves heartbeats or the network.
//!
//! During a restore, a slot has a second thread that reads the state of its subtasks and waits until they have consumed
//! it. A slot therefore never waits for another slot, and a snapshot never waits for a restore.
//!
//! A thread cannot be interrupted while it computes. If a cancelled subtask keeps its thread busy, the slot continues
//! on a new thread, and the old thread exits when its computation ends.

use std::sync::{Mutex, MutexGuard, PoisonError};

use futures::future::LocalBoxFuture;
use tokio::sync::mpsc;
use tokio::task::LocalSet;
use weir_service::runtime::yield_cores;
use weir_types::{Code, Error, Result};

/// The maximum number of subtasks that may be queued to start in one slot.
const STARTS_MAX: usize = 1024;
/// The niceness increment of threads that handle snapshot files. On Linux, it gives them a fifth of a compute thread's
/// CPU share.
pub(crate) const FILES_NICENESS: i32 = 7;

/// The stack size of a compute thread. Expressions are evaluated recursively and can be 200 levels deep. Unused stack
/// takes no physical memory.
pub(crate) const STACK_BYTES: usize = 32 << 20;

/// A closure that creates a subtask's future. It is called on the slot's thread, because subtasks are not `Send`.
pub(crate) type Start = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// The compute threads. They exit once this value is dropped and their subtasks have ended.
pub(crate) struct Slots(Vec<Mutex<mpsc::Sender<Start>>>);

/// A reference to the thread on which a subtask was started.
pub(crate) struct Thread {
    slot: u32,
    starts: mpsc::WeakSender<Start>,
}

impl Slots {
    /// Starts one compute thread per slot.
    ///
    /// # Errors
    /// `IO` if a thread cannot be started.
    pub(crate) fn new(count: u32) -> Result<Self> {
        (0..count).map(|slot| start_thread(slot).map(Mutex::new)).collect::<Result<_>>().map(Self)
    }

    /// Returns the number of slots.
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    fn thread(&self, slot: u32) -> Result<MutexGuard<'_, mpsc::Sender<Start>>> {
        let thread = self.0.get(slot as usize).map(|thread| thread.lock().unwrap_or_else(PoisonError::into_inner));
        thread.ok_or_else(|| Error::invalid(format!("slot {slot} of {} does not exist", self.0.len())))
    }

    /// Runs a subtask in a slot.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the slot does not exist, or `RESOURCE_EXHAUSTED` if its start queue is full.
    pub(crate) fn start(&self, slot: u32, start: Start) -> Result<Thread> {
        let thread = self.thread(slot)?;
        thread.try_send(start).map_err(|_| {
            Error::new(Code::ResourceExhausted, format!("slot {slot} has too many subtasks waiting to start"))
        })?;
        Ok(Thread { slot, starts: thread.downgrade() })
    }

    /// Abandons a busy thread and gives its slot a new one, unless the thread has already been replaced.
    ///
    /// # Errors
    /// `IO` if a thread cannot be started.
    pub(crate) fn leave(&self, Thread { slot, starts }: &Thread) -> Result<()> {
        let mut thread = self.thread(*slot)?;
        if starts.upgrade().is_some_and(|busy| busy.same_channel(&thread)) {
            *thread = start_thread(*slot)?;
        }
        Ok(())
    }
}

fn start_thread(slot: u32) -> Result<mpsc::Sender<Start>> {
    let failed = |error: std::io::Error| Error::io(format!("could not start the thread of slot {slot}"), &error);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(1)
        .thread_name(format!("restore-{slot}"))
        // This affects only the blocking thread, because the runtime does not start the compute thread.
        .on_thread_start(|| yield_cores(FILES_NICENESS))
        .enable_all()
        .build()
        .map_err(failed)?;
    let (sender, mut starts) = mpsc::channel::<Start>(STARTS_MAX);
    let run = move || {
        let local = LocalSet::new();
        local.spawn_local(async move {
            while let Some(start) = starts.recv().await {
                tokio::task::spawn_local(start());
            }
        });
        runtime.block_on(local);
    };
    std::thread::Builder::new().name(format!("slot-{slot}")).stack_size(STACK_BYTES).spawn(run).map_err(failed)?;
    Ok(sender)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn subtasks_of_a_slot_share_its_threads_and_slots_do_not() {
        let slots = Slots::new(2).unwrap();
        let (sender, mut ran) = mpsc::channel(4);
        for slot in [0, 0, 1] {
            let sender = sender.clone();
            let thread = || std::thread::current().name().unwrap_or_default().to_owned();
            let body = move || async move {
                let reads = tokio::task::spawn_blocking(thread).await.unwrap();
                sender.send((slot, thread(), reads)).await.unwrap()
            };
            slots.start(slot, Box::new(move || Box::pin(body()))).unwrap();
        }
        drop(sender);
        let mut seen = Vec::new();
        while let Some(one) = ran.recv().await {
            seen.push(one);
        }
        seen.sort();
        let slot = |number: u32| (number, format!("slot-{number}"), format!("restore-{number}"));
        assert_eq!(seen, [slot(0), slot(0), slot(1)]);
        let error = slots.start(2, Box::new(|| Box::pin(std::future::ready(())))).err().unwrap();
        assert_eq!(error.message, "slot 2 of 2 does not exist");
    }

    #[tokio::test]
    async fn slot_gets_a_new_thread_when_its_busy_thread_is_abandoned() {
        let slots = Slots::new(1).unwrap();
        let (computed, compute) = std::sync::mpsc::channel::<()>();
        let (busy, is_busy) = tokio::sync::oneshot::channel();
        let blocks = move || {
            busy.send(()).unwrap();
            let _until_the_test_ends = compute.recv();
            Box::pin(std::future::ready(())) as LocalBoxFuture<'static, ()>
        };
        let thread = slots.start(0, Box::new(blocks)).unwrap();
        is_busy.await.unwrap();
        slots.leave(&thread).unwrap();
        let next = slots.thread(0).unwrap().clone();
        // Abandoning the same thread again, as a second subtask on it would, has no effect.
        slots.leave(&thread).unwrap();
        assert!(next.same_channel(&slots.thread(0).unwrap()));
        let (sender, ran) = tokio::sync::oneshot::channel();
        let runs = move || Box::pin(async move { sender.send(()).unwrap() }) as LocalBoxFuture<'static, ()>;
        slots.start(0, Box::new(runs)).unwrap();
        ran.await.unwrap();
        drop(computed);
    }
}
