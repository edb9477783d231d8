//! A fair queue for planning scripts. A slow script keeps its thread but yields its turn to the next script. It is
//! cancelled when its time is up or its caller stops waiting.
//!
//! Invariant: no owner can occupy all threads, and both the queue length and the waiting time are bounded.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use weir_functions::budget::Cancellation;
use weir_types::{Code, Error, Result};

/// The number of scripts that can have a turn concurrently. Each uses a thread and memory.
const AT_ONCE: usize = 2;
/// The length of a turn. A script that takes longer keeps running, and the next one starts alongside it.
const TURN: Duration = Duration::from_millis(500);
/// The maximum number of scripts being planned, including slow ones. `OWNER_THREADS_MAX` is the limit per owner.
const THREADS_MAX: usize = 8;
const OWNER_THREADS_MAX: usize = 4;
/// The maximum number of scripts that are queued or being planned. `OWNER_SCRIPTS_MAX` is the limit per owner.
const SCRIPTS_MAX: usize = 256;
const OWNER_SCRIPTS_MAX: usize = 64;
/// The total timeout for queueing and planning a script.
const PATIENCE: Duration = Duration::from_mins(2);

/// A JobManager's planning queue. Clones share their state.
#[derive(Clone)]
pub(crate) struct PlanningQueue {
    turns: Arc<Semaphore>,
    all: Arc<Share>,
    owners: Arc<Mutex<BTreeMap<String, Weak<Share>>>>,
    patience: Duration,
}

/// The queue and thread permits of one owner, or of all owners together.
struct Share {
    scripts: Arc<Semaphore>,
    threads: Arc<Semaphore>,
}

impl Share {
    fn new(scripts: usize, threads: usize) -> Arc<Self> {
        Arc::new(Self { scripts: Arc::new(Semaphore::new(scripts)), threads: Arc::new(Semaphore::new(threads)) })
    }
}

/// A guard that cancels planning when it is dropped.
struct CancelOnDrop(Cancellation);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl PlanningQueue {
    pub(crate) fn new() -> Self {
        let turns = Arc::new(Semaphore::new(AT_ONCE));
        let all = Share::new(SCRIPTS_MAX, THREADS_MAX);
        Self { turns, all, owners: Arc::default(), patience: PATIENCE }
    }

    /// Waits for a turn for `owner`, and then runs `plan` on a new thread.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` if the queue is full; `TIMEOUT`; or the error of `plan`.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        owner: &str,
        plan: impl FnOnce(Cancellation) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let own = self.share_of(owner);
        let (Ok(own_place), Ok(place)) =
            (own.scripts.clone().try_acquire_owned(), self.all.scripts.clone().try_acquire_owned())
        else {
            return Err(Error::new(Code::ResourceExhausted, "too many scripts are waiting to be planned")
                .with_detail(format!("the limit is {OWNER_SCRIPTS_MAX} per owner and {SCRIPTS_MAX} in total"))
                .with_hint("Try again in a moment."));
        };
        let guard = CancelOnDrop(Cancellation::default());
        let cancellation = guard.0.clone();
        let planned = async {
            let threads = (own.threads.clone().acquire_owned().await, self.all.threads.clone().acquire_owned().await);
            let turn = self.turns.acquire().await;
            let (answer, mut planned) = oneshot::channel();
            // Move the permits into the thread, which runs until it notices a cancellation.
            let held = (own, own_place, place, threads);
            let thread = std::thread::Builder::new().name("planning".to_owned()).spawn(move || {
                let planned = plan(cancellation);
                drop(held);
                let _gone = answer.send(planned);
            });
            thread.map_err(|error| Error::io("could not start a thread for planning", &error))?;
            let in_turn = tokio::time::timeout(TURN, &mut planned).await;
            drop(turn);
            let planned = match in_turn {
                Ok(planned) => planned,
                Err(_) => planned.await,
            };
            planned.unwrap_or_else(|_| Err(Error::internal("planning was interrupted")))
        };
        tokio::time::timeout(self.patience, planned).await.unwrap_or_else(|_| {
            Err(Error::new(Code::Timeout, format!("the script was not planned within {} s", self.patience.as_secs()))
                .with_hint(
                    "Split it into smaller jobs. If it is already small, the planner is busy with other \
                     scripts: try again later.",
                ))
        })
    }

    fn share_of(&self, owner: &str) -> Arc<Share> {
        let mut owners = self.owners.lock().unwrap_or_else(PoisonError::into_inner);
        owners.retain(|_, share| share.strong_count() > 0);
        owners.get(owner).and_then(Weak::upgrade).unwrap_or_else(|| {
            let share = Share::new(OWNER_SCRIPTS_MAX, OWNER_THREADS_MAX);
            owners.insert(owner.to_owned(), Arc::downgrade(&share));
            share
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::FutureExt;

    use super::*;

    /// Starts a planning task that blocks until the returned sender is dropped.
    async fn slow(turns: &PlanningQueue, owner: &'static str) -> mpsc::Sender<()> {
        let (begun, has_begun) = oneshot::channel();
        let (hold, held) = mpsc::channel::<()>();
        let turns = turns.clone();
        let plan = move |_| {
            begun.send(()).unwrap();
            Ok(held.recv())
        };
        tokio::spawn(async move { turns.run(owner, plan).await });
        has_begun.await.unwrap();
        hold
    }

    #[tokio::test]
    async fn planning_is_cancelled_when_the_caller_stops_waiting() {
        let (begun, has_begun) = oneshot::channel();
        let (_hold, held) = mpsc::channel::<()>();
        let plan = move |cancellation| {
            begun.send(cancellation).unwrap();
            Ok(held.recv())
        };
        let caller = tokio::spawn(async move { PlanningQueue::new().run("ann", plan).await });
        let cancellation: Cancellation = has_begun.await.unwrap();
        assert!(!cancellation.is_cancelled());
        caller.abort();
        caller.await.unwrap_err();
        assert!(cancellation.is_cancelled());
    }

    #[tokio::test]
    async fn slow_scripts_delay_only_their_owner_who_is_eventually_rejected() {
        let turns = PlanningQueue::new();
        let mut held = vec![slow(&turns, "ann").await, slow(&turns, "ann").await];
        assert_eq!(turns.run("ann", |_| Ok(1)).await, Ok(1));
        held.extend([slow(&turns, "ann").await, slow(&turns, "ann").await]);
        let mut waiting: Vec<_> =
            (OWNER_THREADS_MAX..OWNER_SCRIPTS_MAX).map(|_| Box::pin(turns.run("ann", |_| Ok(2)))).collect();
        assert!(waiting.iter_mut().all(|script| script.now_or_never().is_none()));
        assert_eq!(turns.run("ann", |_| Ok(3)).await.unwrap_err().code, Code::ResourceExhausted);
        assert_eq!(turns.run("bob", |_| Ok(4)).await, Ok(4));
        waiting.truncate(1);
        let hasty = PlanningQueue { patience: Duration::ZERO, ..turns.clone() };
        assert_eq!(hasty.run("ann", |_| Ok(5)).await.unwrap_err().code, Code::Timeout);
        drop(held);
        assert_eq!(waiting.remove(0).await, Ok(2));
    }
}
