//! The temporary cluster on which `weir sql` runs if no other cluster is available, and `weir test` always.
//!
//! Invariant: its processes exit with the shell, even if the shell is killed.

use std::io::IsTerminal;
use std::path::PathBuf;

use rustix::process::getpgrp;
use rustix::termios::{OptionalActions, tcgetattr, tcgetpgrp, tcsetattr};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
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
pub(crate) struct TemporaryCluster {
    directory: TempDir,
}

impl TemporaryCluster {
    /// Starts a cluster with enough slots for `parallelism`, and installs its credentials for this process.
    pub(crate) async fn start(parallelism: u32) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("weir-sql-").tempdir();
        let directory = directory.map_err(|error| Error::io("could not create a temporary directory", &error))?;
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
        let slots = cores.max(parallelism).max(SLOTS_MIN);
        let args = StartArgs {
            postgres_port: None,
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
    pub(crate) fn options(&self, global: &Global) -> Global {
        Global { jobmanager: None, store: None, dir: self.dir(), ..global.clone() }
    }

    /// Runs a session, and then deletes the cluster. SIGTERM, or the SIGHUP of a closed terminal, deletes the cluster
    /// and ends the process.
    pub(crate) async fn serve(self, session: impl Future<Output = Result<()>>, json: bool) -> Result<()> {
        let listen = |kind| signal(kind).map_err(|error| Error::io("could not listen for signals", &error));
        let mut terminate = listen(SignalKind::terminate())?;
        // Without a terminal, a handler would defeat `nohup`.
        let mode = tcgetattr(std::io::stdin()).ok();
        let mut hangup = mode.is_some().then(|| listen(SignalKind::hangup())).transpose()?;
        let (running, ended) = oneshot::channel::<()>();
        // This is a separate task because the session blocks its thread while it reads input.
        let cleanup = tokio::spawn(async move {
            tokio::select! {
                _ = ended => return self.stop().await,
                _ = terminate.recv() => {}
                Some(()) = async { hangup.as_mut()?.recv().await } => {}
            }
            let stopped = self.stop().await;
            // The line editor may have left the terminal in raw mode.
            if let Some(mode) = mode
                && tcgetpgrp(std::io::stdin()) == Ok(getpgrp())
            {
                let _closed = tcsetattr(std::io::stdin(), OptionalActions::Now, &mode);
            }
            let error = stopped.err().unwrap_or_else(|| Error::new(Code::Cancelled, "the session was terminated"));
            report::say(&if json { report::json_line(&error) } else { report::render(&error) });
            std::process::exit(report::exit_code(error.code).into())
        });
        let result = session.await;
        drop(running);
        let stopped = cleanup.await.map_err(|_| Error::internal("could not stop the temporary cluster"))?;
        result.and(stopped)
    }

    /// Stops the cluster and deletes its directory.
    async fn stop(self) -> Result<()> {
        stop::stop(&self.dir()).await.map(drop)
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
