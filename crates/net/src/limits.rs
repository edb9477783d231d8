//! Total and per-origin limits on the server resources that clients consume, such as connections or request bytes.
//!
//! Invariant: one origin cannot use the whole capacity, so it cannot lock out other origins.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::peer::Peer;

/// A counter with a total limit and a per-origin limit. Clones share the counts.
#[derive(Clone, Debug)]
pub struct OriginLimits {
    total_max: usize,
    origin_max: usize,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Debug, Default)]
struct Taken {
    total: usize,
    by_origin: HashMap<Origin, usize>,
}

/// A group of clients that share one limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Origin {
    /// A local user. Local clients are grouped by uid because they can use any loopback address.
    Local(Option<u32>),
    Remote(IpAddr),
}

impl Origin {
    pub(crate) fn of(peer: &Peer) -> Self {
        if peer.is_loopback() { Self::Local(peer.os_user) } else { Self::Remote(peer.address.ip()) }
    }
}

/// Capacity reserved for an origin, which is released on drop.
#[derive(Debug)]
pub struct OriginPermit {
    origin: Origin,
    count: usize,
    places: OriginLimits,
}

impl OriginLimits {
    /// Creates a counter that starts at zero.
    pub fn new(total_max: usize, origin_max: usize) -> Self {
        Self { total_max, origin_max, taken: Arc::default() }
    }

    /// Reserves `count` units for a peer. Returns `None` if that would exceed a limit.
    pub fn take(&self, peer: &Peer, count: usize) -> Option<OriginPermit> {
        let mut place = OriginPermit { origin: Origin::of(peer), count: 0, places: self.clone() };
        place.grow(count).then_some(place)
    }
}

impl OriginPermit {
    /// Reserves additional units. Returns false if that would exceed a limit.
    pub fn grow(&mut self, more: usize) -> bool {
        let OriginLimits { total_max, origin_max, taken } = &self.places;
        let mut taken = taken.lock();
        let held = taken.by_origin.get(&self.origin).copied().unwrap_or(0) + more;
        let has_room = taken.total + more <= *total_max && held <= *origin_max;
        if has_room {
            taken.total += more;
            taken.by_origin.insert(self.origin, held);
            self.count += more;
        }
        has_room
    }
}

impl Drop for OriginPermit {
    fn drop(&mut self) {
        let mut taken = self.places.taken.lock();
        taken.total -= self.count;
        match taken.by_origin.get_mut(&self.origin) {
            Some(held) if *held > self.count => *held -= self.count,
            _ => _ = taken.by_origin.remove(&self.origin),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_at_its_limit_does_not_block_other_origins() {
        let places = OriginLimits::new(4, 2);
        let take = |address: &str, os_user| {
            places.take(
                &Peer {
                    address: address.parse().unwrap(),
                    secured: true,
                    tls: false,
                    node: None,
                    os_user,
                    lifetime: Default::default(),
                },
                1,
            )
        };
        let mut held = vec![take("127.0.0.1:1", Some(7)).unwrap(), take("127.0.0.2:1", Some(7)).unwrap()];
        assert!(take("127.0.0.3:1", Some(7)).is_none());
        held.extend([take("127.0.0.1:2", Some(8)).unwrap(), take("192.0.2.1:1", None).unwrap()]);
        assert!(take("192.0.2.2:1", None).is_none(), "all are taken");
        held.swap_remove(0);
        assert!(take("127.0.0.3:1", Some(7)).is_some());
        drop(held);
        assert!(places.taken.lock().by_origin.is_empty());
    }
}
