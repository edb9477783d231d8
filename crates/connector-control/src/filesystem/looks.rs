//! Runs directory scans with a timeout, because a network mount may hang. A scan that times out is abandoned, and a
//! later scan detects whether the directory responds again.
//!
//! Invariant: at most [`LOOKS_MAX`] threads are blocked on one directory, no matter how many jobs scan it or how often.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use weir_types::{Code, Error, Result};

/// The maximum number of concurrent scans of one directory. Further scans wait.
const LOOKS_MAX: usize = 4;

/// The semaphore of each directory that has a running or waiting scan.
static TURNS: Mutex<BTreeMap<PathBuf, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

/// Runs file I/O under `root` on a dedicated thread, and waits at most `within` for it.
///
/// # Errors
/// The error of `work`; `TIMEOUT` if it takes too long, or if earlier scans of the directory are still blocked.
pub(super) async fn look<T: Send + 'static>(
    root: PathBuf,
    within: Duration,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let late = Error::new(Code::Timeout, format!("{} is not responding", root.display()));
    let turns = turns(root);
    let looked = async {
        let turn = turns.acquire_owned().await;
        let (sender, found) = oneshot::channel();
        let started = std::thread::Builder::new().name("files".to_owned()).spawn(move || {
            // The receiver is gone if the scan timed out.
            let _ = sender.send(work());
            drop(turn);
        });
        started.map_err(|error| Error::io("could not start a thread for file operations", &error))?;
        found.await.unwrap_or_else(|_| Err(Error::internal("a file operation was interrupted")))
    };
    tokio::time::timeout(within, looked).await.unwrap_or(Err(late))
}

fn turns(root: PathBuf) -> Arc<Semaphore> {
    let mut all = TURNS.lock().unwrap_or_else(PoisonError::into_inner);
    // Drop unused semaphores. Every running or waiting scan holds a reference.
    all.retain(|_, turns| Arc::strong_count(turns) > 1);
    Arc::clone(all.entry(root).or_insert_with(|| Arc::new(Semaphore::new(LOOKS_MAX))))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_directory_that_hangs_holds_few_threads_and_no_other_directory_up() {
        const SOON: Duration = Duration::from_millis(20);
        const PATIENT: Duration = Duration::from_secs(120);
        let root = |name: &str| PathBuf::from(format!("/looks/{name}"));
        let mut hanging = Vec::new();
        for _ in 0..LOOKS_MAX {
            let (answer, answered) = mpsc::channel::<()>();
            hanging.push(answer);
            let hangs = move || {
                let _ = answered.recv();
                Ok(())
            };
            assert_eq!(look(root("away"), SOON, hangs).await.unwrap_err().code, Code::Timeout);
        }
        let refused = look(root("away"), SOON, || Ok(1)).await.unwrap_err();
        assert_eq!(refused.message, "/looks/away is not responding");
        assert_eq!(look(root("there"), PATIENT, || Ok(2)).await.unwrap(), 2);
        hanging.clear();
        assert_eq!(look(root("away"), PATIENT, || Ok(3)).await.unwrap(), 3);
    }
}
