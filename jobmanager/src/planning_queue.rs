//! Whose script is planned when. Planning cannot be broken off, so a slow script keeps its thread, but not its turn.
//!
//! Invariant: no owner has all threads, and whoever waits, waits in a bounded queue for a bounded time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use weir_types::{Code, Error, Result};

/// Scripts that have their turn at the same time; each takes a thread and memory.
const AT_ONCE: usize = 2;
/// After so long a script is a slow one, and the next has its turn beside it.
const TURN: Duration = Duration::from_millis(500);
/// Scripts that are being planned, slow ones included; and of those, one owner's.
const THREADS_MAX: usize = 8;
const OWNER_THREADS_MAX: usize = 4;
/// Scripts that wait or are being planned; and of those, one owner's.
const SCRIPTS_MAX: usize = 256;
const OWNER_SCRIPTS_MAX: usize = 64;
/// How long a script may wait and be planned.
const PATIENCE: Duration = Duration::from_mins(2);

/// The turns of a JobManager; clones share them.
#[derive(Clone)]
pub(crate) struct PlanningQueue {
    turns: Arc<Semaphore>,
    all: Arc<Share>,
    owners: Arc<Mutex<BTreeMap<String, Weak<Share>>>>,
    patience: Duration,
}

/// What an owner may have, or all of them.
struct Share {
    scripts: Arc<Semaphore>,
    threads: Arc<Semaphore>,
}

impl Share {
    fn new(scripts: usize, threads: usize) -> Arc<Self> {
        Arc::new(Self { scripts: Arc::new(Semaphore::new(scripts)), threads: Arc::new(Semaphore::new(threads)) })
    }
}

impl PlanningQueue {
    pub(crate) fn new() -> Self {
        let turns = Arc::new(Semaphore::new(AT_ONCE));
        let all = Share::new(SCRIPTS_MAX, THREADS_MAX);
        Self { turns, all, owners: Arc::default(), patience: PATIENCE }
    }

    /// Runs `plan` on a thread of its own, when it is the turn of this script of `owner`.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` if too many wait, `TIMEOUT`, or what `plan` returns.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        owner: &str,
        plan: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let own = self.share_of(owner);
        let (Ok(own_place), Ok(place)) =
            (own.scripts.clone().try_acquire_owned(), self.all.scripts.clone().try_acquire_owned())
        else {
            return Err(Error::new(Code::ResourceExhausted, "too many scripts are waiting to be planned")
                .with_detail(format!("the limit is {OWNER_SCRIPTS_MAX} per owner and {SCRIPTS_MAX} in total"))
                .with_hint("Try again in a moment."));
        };
        let planned = async {
            let threads = (own.threads.clone().acquire_owned().await, self.all.threads.clone().acquire_owned().await);
            let turn = self.turns.acquire().await;
            let (answer, mut planned) = oneshot::channel();
            // They are the thread's, which goes on when nobody waits for it any more.
            let held = (own, own_place, place, threads);
            let thread = std::thread::Builder::new().name("planning".to_owned()).spawn(move || {
                let planned = plan();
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

    /// Has a script planned until what is returned is dropped.
    async fn slow(turns: &PlanningQueue, owner: &'static str) -> mpsc::Sender<()> {
        let (begun, has_begun) = oneshot::channel();
        let (hold, held) = mpsc::channel::<()>();
        let turns = turns.clone();
        let plan = move || {
            begun.send(()).unwrap();
            Ok(held.recv())
        };
        tokio::spawn(async move { turns.run(owner, plan).await });
        has_begun.await.unwrap();
        hold
    }

    #[tokio::test]
    async fn slow_scripts_hold_up_nobody_but_their_owner_who_is_refused_in_the_end() {
        let turns = PlanningQueue::new();
        let mut held = vec![slow(&turns, "ann").await, slow(&turns, "ann").await];
        assert_eq!(turns.run("ann", || Ok(1)).await, Ok(1));
        held.extend([slow(&turns, "ann").await, slow(&turns, "ann").await]);
        let mut waiting: Vec<_> =
            (OWNER_THREADS_MAX..OWNER_SCRIPTS_MAX).map(|_| Box::pin(turns.run("ann", || Ok(2)))).collect();
        assert!(waiting.iter_mut().all(|script| script.now_or_never().is_none()));
        assert_eq!(turns.run("ann", || Ok(3)).await.unwrap_err().code, Code::ResourceExhausted);
        assert_eq!(turns.run("bob", || Ok(4)).await, Ok(4));
        waiting.truncate(1);
        let hasty = PlanningQueue { patience: Duration::ZERO, ..turns.clone() };
        assert_eq!(hasty.run("ann", || Ok(5)).await.unwrap_err().code, Code::Timeout);
        drop(held);
        assert_eq!(waiting.remove(0).await, Ok(2));
    }
}
