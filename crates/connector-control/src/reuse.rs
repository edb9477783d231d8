//! Lets the requests for the tables of one plan share connections. A login and the first queries of a new session take far
//! longer than the examination of a table.
//!
//! Invariant: a connection is reused only after a request has [released](Reusable::release) it in an idle state, with equal
//! settings, and within one call of [`reusing_connections`].

use std::any::Any;
use std::cell::RefCell;
use std::ops::{Deref, DerefMut};

use weir_database_client::ConnectionSettings;
use weir_types::Result;

tokio::task_local! {
    static IDLE: RefCell<Vec<(ConnectionSettings, Box<dyn Any + Send>)>>;
}

/// Runs requests that may share connections, and closes these at the end. The requests must follow each other without a long
/// pause, because an idle connection is not tested.
pub async fn reusing_connections<T>(requests: impl Future<Output = T>) -> T {
    IDLE.scope(RefCell::default(), Box::pin(requests)).await
}

/// A connection that is closed when it is dropped, unless it is released.
pub(crate) struct Reusable<C> {
    settings: ConnectionSettings,
    connection: Box<C>,
}

impl<C: Any + Send> Reusable<C> {
    /// Takes an idle connection with these settings, or else awaits `connect`.
    pub(crate) async fn take(settings: &ConnectionSettings, connect: impl Future<Output = Result<C>>) -> Result<Self> {
        let idle = IDLE.try_with(|idle| {
            let mut idle = idle.borrow_mut();
            let place = idle.iter().position(|(other, connection)| other == settings && connection.is::<C>())?;
            idle.swap_remove(place).1.downcast().ok()
        });
        let connection = match idle {
            Ok(Some(connection)) => connection,
            Ok(None) | Err(_) => Box::new(Box::pin(connect).await?),
        };
        Ok(Self { settings: settings.clone(), connection })
    }

    /// Offers the connection to later requests.
    pub(crate) fn release(self) {
        let _has_no_scope = IDLE.try_with(|idle| idle.borrow_mut().push((self.settings, self.connection)));
    }

    pub(crate) fn into_inner(self) -> C {
        *self.connection
    }
}

impl<C> Deref for Reusable<C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.connection
    }
}

impl<C> DerefMut for Reusable<C> {
    fn deref_mut(&mut self) -> &mut C {
        &mut self.connection
    }
}
