//! Rate limits on connections and calls, with one token bucket per origin. Nodes and local admins are exempt.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::limits::Origin;
use crate::peer::Peer;

/// Maximum number of origins tracked at a time.
const ORIGINS_MAX: usize = 16_384;
/// The rate and burst limits on calls and HTTP requests per origin.
const CALLS_PER_SECOND: u32 = 2000;
const CALLS_BURST: u32 = 10_000;
/// The error message for a client that exceeds the call rate.
pub(crate) const TOO_MANY_CALLS: &str =
    "rate limit exceeded: more than 2000 calls a second from this address or user; call less often";

/// A per-origin rate limiter. Clones share their buckets.
#[derive(Clone, Debug)]
pub(crate) struct Rates {
    interval: Duration,
    burst: u32,
    /// The time at which each origin's bucket will be full again.
    full_at: Arc<Mutex<HashMap<Origin, Instant>>>,
}

impl Rates {
    pub(crate) fn new(per_second: u32, burst: u32) -> Self {
        Self { interval: Duration::from_secs(1) / per_second, burst, full_at: Arc::default() }
    }

    pub(crate) fn of_calls() -> Self {
        Self::new(CALLS_PER_SECOND, CALLS_BURST)
    }

    /// Takes a token for the peer, and returns false if none is left. Without certificates, nodes cannot be identified,
    /// so all peers are exempt.
    pub(crate) fn admit(&self, peer: &Peer, now: Instant) -> bool {
        if !peer.secured || peer.node.is_some() || peer.is_local_admin() {
            return true;
        }
        let mut full_at = self.full_at.lock();
        if full_at.len() >= ORIGINS_MAX {
            // Clearing all buckets fails open, and is fast enough to do while holding the lock.
            full_at.clear();
        }
        let full_at = full_at.entry(Origin::of(peer)).or_insert(now);
        let next = now.max(*full_at) + self.interval;
        let is_admitted = next <= now + self.interval * self.burst;
        if is_admitted {
            *full_at = next;
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeName;

    #[test]
    fn each_unknown_peer_has_its_own_burst_and_rate_limit() {
        let rates = Rates::new(10, 3);
        let start = Instant::now();
        let stranger = |address: &str| Peer {
            address: address.parse().unwrap(),
            secured: true,
            tls: true,
            node: None,
            os_user: None,
            lifetime: Default::default(),
        };
        let admitted =
            |peer: &Peer, ms| (0..9).filter(|_| rates.admit(peer, start + Duration::from_millis(ms))).count();
        let first = stranger("192.0.2.1:1");
        assert_eq!([0, 50, 200, 9000].map(|ms| admitted(&first, ms)), [3, 0, 2, 3]);
        assert_eq!(admitted(&stranger("192.0.2.2:1"), 9000), 3);
        assert_eq!(admitted(&Peer { node: Some(NodeName::Store), ..first }, 9000), 9);
    }
}
