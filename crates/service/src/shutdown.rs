//! Graceful shutdown through one shared cancellation token. SIGTERM, SIGINT or the parent's exit cancels the token
//! permanently.
//!
//! The first signal requests a graceful shutdown. A second signal, or the end of the grace period, terminates the
//! process immediately.

use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;
use weir_types::{Error, Result};

use crate::config::ServiceArgs;

/// The time that a process has to exit after shutdown is requested.
pub const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// A shutdown token for the process or one of its components. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Shutdown(CancellationToken);

impl Shutdown {
    /// Creates a token that only [`Shutdown::request`] cancels, for tests and for components of a process.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a token that is cancelled by SIGTERM, SIGINT or, with `--exit-with-parent`, the parent's exit. The
    /// signals are handled on `runtime`.
    ///
    /// A server must call this first. For PID 1 in a container, the kernel discards signals that have no handler yet,
    /// and they are not sent again.
    ///
    /// # Errors
    /// `IO` if the signal handlers cannot be installed, or `CANCELLED` if the parent has already exited.
    pub fn on_signals(args: &ServiceArgs, runtime: &Runtime) -> Result<Self> {
        let _within = runtime.enter();
        let refused = |error: std::io::Error| Error::io("could not install the signal handlers", &error);
        let mut terminate = signal(SignalKind::terminate()).map_err(refused)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(refused)?;
        if let Some(parent) = args.exit_with_parent {
            follow_parent(parent)?;
        }
        let shutdown = Self::new();
        let token = shutdown.clone();
        tokio::spawn(async move {
            let first = next(&mut terminate, &mut interrupt).await;
            tracing::info!(signal = first.name, "shutdown requested");
            token.request();
            tokio::select! {
                second = next(&mut terminate, &mut interrupt) => {
                    tracing::warn!(signal = second.name, "second signal, exiting at once");
                    std::process::exit(second.exit_code);
                }
                () = tokio::time::sleep(GRACE_PERIOD) => {
                    tracing::error!(grace_ms = GRACE_PERIOD.as_millis(), "shutdown took too long, exiting");
                    std::process::exit(first.exit_code);
                }
            }
        });
        Ok(shutdown)
    }

    /// Requests shutdown by cancelling this token and its children.
    pub fn request(&self) {
        self.0.cancel();
    }

    /// Returns whether shutdown has been requested.
    pub fn is_requested(&self) -> bool {
        self.0.is_cancelled()
    }

    /// Waits until shutdown is requested.
    pub async fn requested(&self) {
        self.0.cancelled().await;
    }

    /// Returns a child token for a component. Cancelling this token cancels the child, but not the reverse.
    #[must_use]
    pub fn child(&self) -> Self {
        Self(self.0.child_token())
    }

    /// Returns the underlying `CancellationToken`, for libraries that need one.
    pub fn token(&self) -> &CancellationToken {
        &self.0
    }
}

struct Received {
    name: &'static str,
    /// 128 plus the signal's number, as shells report it.
    exit_code: i32,
}

async fn next(terminate: &mut Signal, interrupt: &mut Signal) -> Received {
    tokio::select! {
        _ = terminate.recv() => Received { name: "SIGTERM", exit_code: 143 },
        _ = interrupt.recv() => Received { name: "SIGINT", exit_code: 130 },
    }
}

/// Asks the kernel to send SIGTERM when the thread that spawned this process exits. Then checks the parent id, in case
/// the parent exited before this call.
fn follow_parent(parent: u32) -> Result<()> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))
        .map_err(|error| Error::io("could not monitor the parent process", &error.into()))?;
    if std::os::unix::process::parent_id() != parent {
        return Err(Error::new(weir_types::Code::Cancelled, format!("the parent process {parent} is gone")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_reaches_clones_and_children_but_not_parents() {
        let parent = Shutdown::new();
        let clone = parent.clone();
        let child = parent.child();
        child.request();
        assert!(child.is_requested() && !parent.is_requested());
        let other = parent.child();
        clone.request();
        other.requested().await;
        assert!(parent.is_requested());
    }
}
