//! PostgreSQL's protocol, version 3.0.
//!
//! Each connection is one task, which logs in and then runs a [`session::Session`]. Queries run in this process. All other
//! statements of Weir go to the leading JobManager under the session's login.

mod command;
mod copy;
mod encode;
mod extended;
mod forward;
mod output;
mod plain_views;
mod prepared;
mod session;
mod startup;
mod transaction;
mod wire;
pub(crate) mod words;
mod write;

use std::collections::HashMap;
use std::sync::Arc;

use futures::StreamExt;
use parking_lot::Mutex;
use tokio::sync::Notify;
use weir_net::Listener;
use weir_types::{Code, Error};

use crate::error::{StatementError, StatementResult, state};
use crate::sql::Engine;

/// Serves clients for as long as the process runs.
pub(crate) async fn serve(listener: Listener, engine: Arc<Engine>, connections_max: usize) {
    let sessions = Arc::new(SessionRegistry { connections_max, cancellations: Mutex::default() });
    let mut connections = Box::pin(weir_net::postgres::incoming(listener));
    while let Some(connection) = connections.next().await {
        tokio::spawn(Box::pin(startup::serve(connection, Arc::clone(&engine), Arc::clone(&sessions))));
    }
}

/// The process id and the secret with which another connection cancels a session's statement.
type CancelKey = (i32, i32);

/// The open sessions.
#[derive(Debug)]
struct SessionRegistry {
    connections_max: usize,
    cancellations: Mutex<HashMap<CancelKey, Arc<Notify>>>,
}

/// A session's entry in the registry, which is removed when this is dropped.
#[derive(Debug)]
struct Registration {
    registry: Arc<SessionRegistry>,
    key: CancelKey,
    cancellation: Arc<Notify>,
}

impl SessionRegistry {
    fn register(self: &Arc<Self>) -> StatementResult<Registration> {
        let mut cancellations = self.cancellations.lock();
        if cancellations.len() >= self.connections_max {
            let error = Error::new(Code::ResourceExhausted, "too many connections")
                .with_hint("Use a connection pool, or raise postgres.connections_max.");
            return Err(StatementError::new(state::TOO_MANY_CONNECTIONS, error));
        }
        let key = (rand::random_range(1..i32::MAX), rand::random());
        let cancellation = Arc::clone(cancellations.entry(key).or_default());
        Ok(Registration { registry: Arc::clone(self), key, cancellation })
    }

    /// Cancels the statement that a session is running, if any.
    fn cancel(&self, key: CancelKey) {
        self.cancellations.lock().get(&key).inspect(|cancellation| cancellation.notify_waiters());
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.registry.cancellations.lock().remove(&self.key);
    }
}
