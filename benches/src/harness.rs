//! Runs a harness, and stops its clusters and removes their directories however the harness ends.

use std::future::Future;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::signal::unix::{SignalKind, signal};

/// Worker threads. Tasks that wait for a process to start must not block those that read process output.
const WORKERS: usize = 4;
/// The shell's exit code for Ctrl-C.
const INTERRUPTED: u8 = 130;

/// Runs `work` until it completes or the harness is interrupted or terminated. Its resources are always dropped.
pub fn run(work: impl Future<Output = Result<()>> + Send + 'static) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(WORKERS).enable_all().build();
    let outcome = runtime.context("could not start the runtime").and_then(|runtime| {
        runtime.block_on(async {
            let mut work = tokio::spawn(work);
            let mut interrupt = signal(SignalKind::interrupt())?;
            let mut terminate = signal(SignalKind::terminate())?;
            tokio::select! {
                ended = &mut work => return Ok(Some(ended?)),
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            eprintln!("interrupted: stopping the cluster");
            work.abort();
            // Wait until the task has released its resources, whatever its result.
            let _ended = work.await;
            Ok(None)
        })
    });
    match outcome {
        Ok(Some(Ok(()))) => ExitCode::SUCCESS,
        Ok(None) => ExitCode::from(INTERRUPTED),
        Ok(Some(Err(error))) | Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Reads what [`write_results`] has written.
///
/// # Errors
/// If the file cannot be read, or holds something else.
pub fn read_results<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("could not read {}", path.display()))?;
    serde_json::from_str(&text).with_context(|| format!("{} is no results file of this harness", path.display()))
}

/// Writes the runs of a harness to a file.
///
/// # Errors
/// If the file cannot be written.
pub fn write_results<T: Serialize>(path: &Path, runs: &[T]) -> Result<()> {
    let text = serde_json::to_string_pretty(runs)? + "\n";
    std::fs::write(path, text).with_context(|| format!("could not write {}", path.display()))
}
