//! The temporary cluster on which `weir sql` runs if no other cluster is available.
//!
//! Invariant: its processes exit with the shell, even if the shell is killed.

use std::io::IsTerminal;
use std::path::PathBuf;

use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};
use weir_service::report;
use weir_types::access::Secret;
use weir_types::{Code, Error, Result};

use crate::args::{Global, StartArgs};
use crate::cluster::file::ClusterFile;
use crate::cluster::{start, stop};
use crate::connect;

/// The minimum number of slots, which lets a few jobs run at once even on a small machine.
const SLOTS_MIN: u32 = 4;

const HINT: &str = "Add --temporary to run on a temporary cluster, start a local cluster with `weir cluster start`, or \
    specify another with --jobmanager HOST:PORT.";

/// A running cluster in a temporary directory.
pub(super) struct TemporaryCluster {
    directory: TempDir,
}

impl TemporaryCluster {
    /// Starts a cluster with enough slots for `parallelism`, and installs its credentials for this process.
    pub(super) async fn start(parallelism: u32) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("weir-sql-").tempdir();
        let directory = directory.map_err(|error| Error::io("could not create a temporary directory", &error))?;
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
        let slots = cores.max(parallelism).max(SLOTS_MIN);
        let args = StartArgs {
            jobmanagers: Some(1),
            taskmanagers: 1,
            slots,
            port: 0,
            snapshots: None,
            unsecured: false,
            exit_with_parent: true,
        };
        let cluster = Self { directory };
        start::start(&cluster.dir(), &args).await?;
        let security = ClusterFile::security(&cluster.dir());
        // The token exists only if the cluster requires one.
        let token = std::fs::read_to_string(security.admin_token()).ok().map(|token| Secret::new(token.trim()));
        connect::install_with(Some(&security.ca()), token.as_ref())?;
        Ok(cluster)
    }

    /// Returns the cluster's directory, which `start` makes private.
    fn dir(&self) -> PathBuf {
        self.directory.path().join("cluster")
    }

    /// Returns the global options that address this cluster.
    pub(super) fn options(&self, global: &Global) -> Global {
        Global { jobmanager: None, store: None, dir: self.dir(), ..global.clone() }
    }

    /// Stops the cluster and deletes its directory.
    pub(super) async fn stop(self) -> Result<()> {
        stop::stop(&self.dir()).await.map(drop)
    }
}

/// Waits for SIGTERM. Starting the cluster has replaced the default action of that signal, which ends the process.
pub(super) async fn terminated() -> Error {
    match signal(SignalKind::terminate()) {
        Ok(mut signals) => {
            signals.recv().await;
            Error::new(Code::Cancelled, "the session was terminated")
        }
        Err(error) => Error::io("could not listen for signals", &error),
    }
}

/// Offers a temporary cluster if none is specified and none answers at the default address. Returns whether the user
/// has accepted it.
///
/// # Errors
/// `UNAVAILABLE` if there is no cluster, and the user declines or is not at a terminal.
pub(super) async fn offer(global: &Global) -> Result<bool> {
    if global.jobmanager.is_some() || ClusterFile::read(&global.dir)?.is_some() {
        return Ok(false);
    }
    let error = match connect::jobmanager(global).await {
        Err(error) if error.code == Code::Unavailable => error.with_hint(HINT),
        _ => return Ok(false),
    };
    if !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
        return Err(error);
    }
    report::say("No cluster is running. Start a temporary one, whose tables and streams end with this session? [Y/n] ");
    let mut answer = String::new();
    let has_answered = std::io::stdin().read_line(&mut answer).is_ok_and(|bytes| bytes > 0);
    if has_answered && matches!(answer.trim().to_lowercase().as_str(), "" | "y" | "yes") {
        Ok(true)
    } else {
        Err(error)
    }
}
