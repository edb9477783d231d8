//! Ends the preparation of a job when the clients that wait for it have disconnected.
//!
//! The response channel cannot signal this, because the task that audits a call holds it until the call has an outcome.

use tokio::sync::{mpsc, oneshot};
use weir_types::Error;

/// The maximum number of retries of one request that can keep it alive.
const RETRIES_MAX: usize = 64;

/// A signal that completes when a client's call has ended.
pub(crate) type Disconnect = oneshot::Receiver<()>;

/// Returns a guard for the handler of a call to hold, and the signal that dropping the guard completes.
pub(crate) fn signal() -> (oneshot::Sender<()>, Disconnect) {
    oneshot::channel()
}

/// The calls that wait for one request.
pub(crate) struct WaitingCalls {
    first: Disconnect,
    retries: mpsc::Receiver<Disconnect>,
}

impl WaitingCalls {
    /// Starts with the first call. Retries with the same request id are added through the returned sender.
    pub(crate) fn new(first: Disconnect) -> (Self, mpsc::Sender<Disconnect>) {
        let (sender, retries) = mpsc::channel(RETRIES_MAX);
        (Self { first, retries }, sender)
    }

    /// Runs `work` until it completes or all calls have ended.
    ///
    /// # Errors
    /// The error of `work`, or `UNAVAILABLE`, which only a retry that arrives at that moment receives.
    pub(crate) async fn run<T, E: From<Error>>(mut self, work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let all_ended = async {
            let _ended = self.first.await;
            while let Ok(retry) = self.retries.try_recv() {
                let _ended = retry.await;
            }
        };
        tokio::select! {
            result = work => result,
            () = all_ended => Err(Error::unavailable("the client disconnected before the job was accepted")
                .with_hint("Submit it again.")
                .into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use weir_types::{Code, Result};

    use super::*;

    #[tokio::test]
    async fn work_ends_with_the_last_call_that_waits_for_it() {
        let (first, disconnect) = signal();
        let (calls, retries) = WaitingCalls::new(disconnect);
        let mut work = Box::pin(calls.run(std::future::pending::<Result<()>>()));
        let (retry, disconnect) = signal();
        retries.try_send(disconnect).unwrap();
        drop(first);
        assert!(work.as_mut().now_or_never().is_none());
        drop(retry);
        assert_eq!(work.await.unwrap_err().code, Code::Unavailable);
    }
}
