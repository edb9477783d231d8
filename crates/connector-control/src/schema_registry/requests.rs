//! Limits the concurrent requests of this process to one registry.
//!
//! All tables of a job register or fetch their schemas when it starts. A registry has few database connections, and a hundred
//! concurrent registrations can exhaust them, so that no request completes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use http::Method;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use weir_net::outbound::HttpUrl;

const REQUESTS_MAX: usize = 4;

static PERMITS: Mutex<BTreeMap<String, Weak<Semaphore>>> = Mutex::new(BTreeMap::new());

/// Returns the number of permits that a request takes. Registrations run alone, because they compete for the registry's locks.
pub(super) fn weight(method: &Method) -> u32 {
    if method == Method::GET { 1 } else { REQUESTS_MAX as u32 }
}

/// Returns the permits that all clients of the server at `url` share.
pub(super) fn permits(url: &HttpUrl) -> Arc<Semaphore> {
    let mut servers = PERMITS.lock();
    servers.retain(|_, permits| permits.strong_count() > 0);
    let shared = servers.entry(url.authority()).or_default();
    let permits = shared.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(REQUESTS_MAX)));
    *shared = Arc::downgrade(&permits);
    permits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_share_the_permits_of_a_server() {
        let [first, same, other] = ["http://registry:1/a", "http://registry:1/b", "http://registry:2"]
            .map(|url| permits(&url.parse().unwrap()));
        let _all = first.try_acquire_many(weight(&Method::POST)).unwrap();
        assert_eq!((same.available_permits(), other.available_permits()), (0, REQUESTS_MAX));
    }
}
