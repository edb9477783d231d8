//! Reads the state in snapshots for the API, in a child process for each request.
//!
//! A user's SQL can allocate, recurse and compute without bounds that the query engine could enforce. Invariant: such a
//! query ends only its own process, whose memory and time are limited, and never the JobManager.

pub(super) mod worker;

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::Semaphore;
use weir_storage::StorageConfig;
use weir_types::{Code, Error, Result};

use super::call::busy;
use super::events::Output;
use super::reply::json_line;
use crate::config::Config;
use worker::{Action, SnapshotLocation, Task};

const WORKERS_MAX: usize = 2;
/// How long a request waits for a free worker.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);
const RUN_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum length of a line of JSON from a worker.
const LINE_BYTES_MAX: u64 = 32 << 20;
/// The size of the chunks of an exported file, and the maximum size of a worker's error.
const CHUNK_BYTES: u64 = 256 << 10;
const LIMITS_HINT: &str = "Reduce the query, or use `weir snapshots`, which reads the files on your own machine.";

/// Starts and supervises the workers. Clones share the limit on their number.
#[derive(Clone)]
pub(super) struct Inspector {
    workers: Arc<Semaphore>,
    storage: Arc<StorageConfig>,
}

impl Inspector {
    pub(super) fn new(config: &Config) -> Self {
        Self { workers: Arc::new(Semaphore::new(WORKERS_MAX)), storage: Arc::new(config.object_storage.clone()) }
    }

    /// Runs `action` and copies its result to `output`. Dropping the future kills the worker and removes its files.
    pub(super) async fn run(self, snapshot: SnapshotLocation, action: Action, output: Output) -> Result<()> {
        let permit = tokio::time::timeout(QUEUE_TIMEOUT, self.workers.acquire()).await;
        let _permit = permit.map_err(|_| busy("reads of snapshots"))?;
        let spill_directory = tempfile::Builder::new().prefix("weir-inspect-").tempdir().map_err(worker_error)?;
        // This path remains valid after an upgrade has replaced the program's file.
        let child = Command::new("/proc/self/exe")
            .arg0(crate::daemon::PROGRAM.name)
            .arg("--snapshot-worker")
            .env("TMPDIR", spill_directory.path())
            // The allocator's default reservation of 1 GiB would use up the memory limit.
            .env("MIMALLOC_ARENA_RESERVE", "64MiB")
            .env("RUST_BACKTRACE", "0")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(worker_error)?;
        let task = Task { storage: StorageConfig::clone(&self.storage), snapshot, action };
        tokio::time::timeout(RUN_TIMEOUT, supervise(child, &task, &output)).await.map_err(|_| {
            let message = format!("reading the snapshot took more than {} seconds", RUN_TIMEOUT.as_secs());
            Error::new(Code::Timeout, message).with_hint(LIMITS_HINT)
        })?
    }
}

async fn supervise(mut child: Child, task: &Task, output: &Output) -> Result<()> {
    let (Some(mut stdin), Some(stdout), Some(stderr)) = (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err(Error::internal("the snapshot worker has no pipes"));
    };
    // The pipe stays open afterwards, because the worker exits when it is closed.
    stdin.write_all(&json_line(task)?).await.map_err(worker_error)?;
    let mut report = Vec::new();
    let read_report = async { stderr.take(CHUNK_BYTES).read_to_end(&mut report).await.map_err(worker_error) };
    tokio::try_join!(relay(stdout, &task.action, output), read_report)?;
    let status = child.wait().await.map_err(worker_error)?;
    if let Ok(error) = serde_json::from_slice::<Error>(&report) {
        return Err(match error.code {
            Code::ResourceExhausted => error.with_hint(LIMITS_HINT),
            _ => error,
        });
    }
    if status.success() {
        return Ok(());
    }
    // A failed allocation ends the worker with a signal or a panic, depending on where it happens.
    tracing::warn!(%status, output = %format_args!("{:.500}", String::from_utf8_lossy(&report).trim()), "snapshot worker crashed");
    Err(Error::new(
        Code::ResourceExhausted,
        "the process that reads the snapshot ended early, probably at its memory limit",
    )
    .with_detail(status.to_string())
    .with_hint(LIMITS_HINT))
}

/// Copies the worker's output. JSON is copied in whole lines, so that a heartbeat or an error can follow any chunk.
async fn relay(stdout: ChildStdout, action: &Action, output: &Output) -> Result<()> {
    let mut stdout = BufReader::new(stdout);
    loop {
        let mut chunk = Vec::new();
        if matches!(action, Action::Export { .. }) {
            if (&mut stdout).take(CHUNK_BYTES).read_to_end(&mut chunk).await.map_err(worker_error)? == 0 {
                return Ok(());
            }
        } else {
            (&mut stdout).take(LINE_BYTES_MAX).read_until(b'\n', &mut chunk).await.map_err(worker_error)?;
            if chunk.len() as u64 == LINE_BYTES_MAX {
                return Err(
                    Error::new(Code::ResourceExhausted, "the rows of the result are too large").with_hint(LIMITS_HINT)
                );
            }
            if !chunk.ends_with(b"\n") {
                return Ok(());
            }
        }
        output.write(chunk.into()).await?;
    }
}

fn worker_error(error: std::io::Error) -> Error {
    Error::io("could not run the snapshot worker", &error)
}
