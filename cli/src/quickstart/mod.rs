//! `weir quickstart`: runs a job through its lifecycle on a local multi-process cluster, and verifies the result.
//!
//! The job processes the first half of the input, stops with a savepoint, and resumes on the rest at a different
//! parallelism. Its output must equal a batch computation over the input minus the late rows. The cluster's processes
//! always exit with this process, even if it is killed.

mod batch;
mod builtin;
mod check;
mod input;
mod story;

use std::path::PathBuf;

use weir_service::report;
use weir_types::{Error, Result};

use crate::args::{Global, QuickstartArgs, StartArgs};
use crate::cluster::{process, start, stop};
use crate::output;

use input::Input;
use story::Story;

/// The number of TaskManagers.
const TASK_MANAGERS: u32 = 2;
/// The number of slots per TaskManager.
const SLOTS: u32 = 2;

/// Runs the quickstart, and stops the cluster whether or not it succeeds.
///
/// # Errors
/// Fails if any step fails, or if the result differs from the batch computation.
pub(crate) async fn run(global: &Global, args: QuickstartArgs) -> Result<()> {
    let input = Input::open(&args)?;
    let (dir, temporary) = directory(args.keep.as_ref())?;
    let start_args = StartArgs {
        postgres_port: None,
        jobmanagers: Some(1),
        taskmanagers: TASK_MANAGERS,
        slots: SLOTS,
        port: 0,
        unsecured: false,
        snapshots: None,
        exit_with_parent: true,
    };
    let begun = std::time::Instant::now();
    let cluster = match start::start(&dir, &start_args).await {
        Ok(cluster) => cluster,
        Err(error) => {
            if let Some(temporary) = temporary {
                // Keep the logs, because the error may refer to them.
                let logs = temporary.keep().join("log");
                say(&format!("The cluster did not start; its logs are in {}", logs.display()))?;
            }
            return Err(error);
        }
    };
    say(&format!(
        "Started a cluster of {} processes in {:.0?}: 1 store, 1 JobManager, {TASK_MANAGERS} TaskManagers with {SLOTS} slots each",
        cluster.processes.len(),
        begun.elapsed()
    ))?;
    let told = tokio::select! {
        told = Story::begin(&cluster, &input).await_told() => told,
        interruption = process::interrupted() => Err(interruption),
    };
    stop::stop(&dir).await?;
    if let Some(temporary) = temporary {
        if told.is_err() {
            let kept = temporary.keep();
            say(&format!("Cluster stopped; its logs are in {}", kept.join("log").display()))?;
        } else {
            say("Cluster stopped; nothing is left running")?;
        }
    } else {
        say(&format!("Cluster stopped; its data and logs are in {}", dir.display()))?;
    }
    let verdict = told?;
    if global.json { output::print_json(&verdict) } else { Ok(()) }
}

fn directory(keep: Option<&PathBuf>) -> Result<(PathBuf, Option<tempfile::TempDir>)> {
    if let Some(dir) = keep {
        return Ok((dir.clone(), None));
    }
    let temporary = tempfile::Builder::new().prefix("weir-quickstart-").tempdir();
    let temporary = temporary.map_err(|error| Error::io("could not create a temporary directory", &error))?;
    Ok((temporary.path().to_owned(), Some(temporary)))
}

/// Reports a step on stderr, which leaves stdout free for `--json` output.
fn say(text: &str) -> Result<()> {
    report::say(&format!("{text}\n"));
    Ok(())
}
