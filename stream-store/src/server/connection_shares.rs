//! Limits the connections over which users access one namespace, so that descriptors remain for other namespaces.
//!
//! A connection counts from its first call about a stream or group of the namespace until it closes.

use std::collections::HashMap;
use std::sync::Weak;

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use weir_types::{Code, Error, Result};

/// The maximum share of a namespace, which is half of the connections that a listener accepts.
const CONNECTIONS_MAX: u64 = 8192;

/// The connections of each namespace.
pub(crate) struct ConnectionShares {
    limit: usize,
    /// The connections are keyed by the address of their allocation, which the weak reference keeps from being reused.
    by_namespace: Mutex<HashMap<String, HashMap<usize, Weak<()>>>>,
}

/// Gives a namespace half of the descriptors that streams cannot use.
impl Default for ConnectionShares {
    fn default() -> Self {
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        Self { limit: CONNECTIONS_MAX.min(descriptors / 8) as usize, by_namespace: Mutex::default() }
    }
}

impl ConnectionShares {
    /// Counts a connection towards the share of `namespace`, unless it already counts.
    pub(super) fn admit(&self, namespace: &str, connection: &Weak<()>) -> Result<()> {
        let key = connection.as_ptr().addr();
        let mut by_namespace = self.by_namespace.lock();
        if by_namespace.get(namespace).is_some_and(|connections| connections.contains_key(&key)) {
            return Ok(());
        }
        by_namespace.retain(|_, connections| {
            connections.retain(|_, connection| connection.strong_count() > 0);
            !connections.is_empty()
        });
        let connections = by_namespace.entry(namespace.to_owned()).or_default();
        if connections.len() >= self.limit {
            let message = format!("namespace {namespace} has reached its limit of {} store connections", self.limit);
            return Err(Error::new(Code::ResourceExhausted, message)
                .with_hint("Stop unused clients, or let readers and writers share a connection."));
        }
        connections.insert(key, Weak::clone(connection));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_connection_counts_once_in_its_namespace_until_it_closes() {
        let shares = ConnectionShares { limit: 1, by_namespace: Mutex::default() };
        let admit =
            |namespace, open: &Arc<()>| shares.admit(namespace, &Arc::downgrade(open)).map_err(|error| error.code);
        let first = Arc::new(());
        let second = Arc::new(());
        assert_eq!(admit("a", &first), Ok(()));
        assert_eq!(admit("a", &first), Ok(()));
        assert_eq!(admit("a", &second), Err(Code::ResourceExhausted));
        assert_eq!(admit("b", &second), Ok(()));
        drop(first);
        assert_eq!(admit("a", &second), Ok(()));
    }
}
