//! Looks into directories while jobs read them. A network mount may hang: a look is given up then, and a later one finds out whether the
//! directory answers again.
//!
//! Invariant: [`LOOKS_MAX`] threads at most hang in a directory, however many jobs read it and however often they look.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use weir_types::{Code, Error, Result};

/// How many look into the same directory at a time; others wait for their turn.
const LOOKS_MAX: usize = 4;

/// The turns of each directory that somebody looks into, or waits to.
static TURNS: Mutex<BTreeMap<PathBuf, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

/// Runs file work below `root` on a thread of its own, which nobody waits for longer than `within`.
///
/// # Errors
/// Those of `work`; `TIMEOUT` if it takes too long, or if others still hang in the same directory.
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
            // Nobody listens if it took too long.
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
    // Whoever looks or waits has a part in it.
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
