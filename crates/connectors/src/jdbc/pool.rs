//! The connections that the tables of a job share within one process, so that many tables need only a few.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use weir_connector_kinds::jdbc::{FOREIGN_KEYS, LOCK_TIMEOUT, POOL_SIZE, STATEMENT_TIMEOUT, TRIGGERS, URL};
use weir_database_client::Session;
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

static POOLS: Mutex<BTreeMap<Vec<String>, Weak<SessionPool>>> = Mutex::new(BTreeMap::new());

/// A limited number of sessions with equal settings. A request has one of them until it has ended.
pub(super) struct SessionPool {
    permits: Semaphore,
    idle: Mutex<Vec<Session>>,
}

impl SessionPool {
    /// Returns the pool of a table, if it has the option for one. Only tables with the same `scope` share a pool.
    pub(super) fn of(scope: String, table: &ConnectorSpec) -> Result<Option<Arc<Self>>> {
        let size = table.integer(POOL_SIZE, 0)?.min(u64::from(u16::MAX)) as usize;
        if size == 0 {
            return Ok(None);
        }
        let settings =
            [URL, "username", "password", STATEMENT_TIMEOUT, LOCK_TIMEOUT, TRIGGERS, FOREIGN_KEYS, POOL_SIZE];
        let mut key = settings.map(|key| table.text(key).unwrap_or_default().to_owned()).to_vec();
        key.push(scope);
        let mut pools = POOLS.lock();
        pools.retain(|_, pool| pool.strong_count() > 0);
        let known = pools.get(&key).and_then(Weak::upgrade);
        let pool = known.unwrap_or_else(|| Arc::new(Self { permits: Semaphore::new(size), idle: Mutex::default() }));
        pools.insert(key, Arc::downgrade(&pool));
        Ok(Some(pool))
    }

    /// Waits for the right to use a session, and returns it with an idle session if there is one.
    pub(super) async fn acquire(&self) -> (Option<SemaphorePermit<'_>>, Option<Session>) {
        let permit = self.permits.acquire().await.ok();
        (permit, self.idle.lock().pop())
    }

    pub(super) fn release(&self, session: Session) {
        self.idle.lock().push(session);
    }
}

impl Drop for SessionPool {
    fn drop(&mut self) {
        self.idle.get_mut().drain(..).for_each(Session::close);
    }
}
