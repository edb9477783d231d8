//! How many connections a listener holds of those who have not proved to be nodes or local admins.
//!
//! Invariant: one origin cannot take all places, so that it keeps out nobody but itself.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::peer::Peer;

/// The places of a listener; clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Places {
    total_max: usize,
    origin_max: usize,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Debug, Default)]
struct Taken {
    total: usize,
    by_origin: HashMap<Origin, usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Origin {
    /// A user of this machine, who has all addresses of loopback to choose from.
    Local(Option<u32>),
    Remote(IpAddr),
}

/// A place, until it is dropped.
#[derive(Debug)]
pub(crate) struct Place {
    origin: Origin,
    taken: Arc<Mutex<Taken>>,
}

impl Places {
    pub(crate) fn new(total_max: usize, origin_max: usize) -> Self {
        Self { total_max, origin_max, taken: Arc::default() }
    }

    /// A place for a connection of this peer, if it may have another.
    pub(crate) fn take(&self, peer: &Peer) -> Option<Place> {
        let origin = if peer.is_loopback() { Origin::Local(peer.os_user) } else { Origin::Remote(peer.address.ip()) };
        let mut taken = self.taken.lock();
        if taken.total >= self.total_max || taken.by_origin.get(&origin).is_some_and(|held| *held >= self.origin_max) {
            return None;
        }
        taken.total += 1;
        *taken.by_origin.entry(origin).or_default() += 1;
        Some(Place { origin, taken: self.taken.clone() })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut taken = self.taken.lock();
        taken.total -= 1;
        match taken.by_origin.get_mut(&self.origin) {
            Some(held) if *held > 1 => *held -= 1,
            _ => _ = taken.by_origin.remove(&self.origin),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_that_has_all_it_may_keeps_out_nobody_else() {
        let places = Places::new(4, 2);
        let take = |address: &str, os_user| {
            places.take(&Peer { address: address.parse().unwrap(), secured: true, tls: false, node: None, os_user })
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
