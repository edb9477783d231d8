//! A set of deadlines that finds the next one without scanning all of them.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::time::Millis;

/// Holds at most one deadline per key.
#[derive(Clone, Debug)]
pub(crate) struct Deadlines<K> {
    of: BTreeMap<K, Millis>,
    order: BTreeSet<(Millis, K)>,
}

impl<K> Default for Deadlines<K> {
    fn default() -> Self {
        Self { of: BTreeMap::new(), order: BTreeSet::new() }
    }
}

impl<K: Clone + Ord> Deadlines<K> {
    /// Sets the deadline of a key, or clears it if `at` is `None`.
    pub(crate) fn set(&mut self, who: &K, at: Option<Millis>) {
        if self.of.get(who).copied() == at {
            return;
        }
        if let Some(before) = self.of.remove(who) {
            self.order.remove(&(before, who.clone()));
        }
        if let Some(at) = at {
            self.of.insert(who.clone(), at);
            self.order.insert((at, who.clone()));
        }
    }

    /// Returns the earliest deadline.
    pub(crate) fn next(&self) -> Option<Millis> {
        self.order.first().map(|(at, _)| *at)
    }

    /// Returns the keys that are due at `now`, in key order rather than deadline order.
    pub(crate) fn due(&self, now: Millis) -> BTreeSet<K> {
        self.order.iter().take_while(|(at, _)| *at <= now).map(|(_, who)| who.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_deadline_replaces_the_previous_one() {
        let mut deadlines = Deadlines::default();
        deadlines.set(&"a", Some(Millis(5)));
        deadlines.set(&"b", Some(Millis(3)));
        deadlines.set(&"a", Some(Millis(4)));
        assert_eq!((deadlines.next(), deadlines.due(Millis(3))), (Some(Millis(3)), ["b"].into()));
        deadlines.set(&"b", None);
        assert_eq!((deadlines.next(), deadlines.due(Millis(9))), (Some(Millis(4)), ["a"].into()));
    }
}
