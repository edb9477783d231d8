//! The clients that wait for the results of requests.

use std::collections::BTreeMap;

use weir_types::Result;

use crate::event::Answer;

/// The clients that wait for results of type `T`, by subject. A request that is repeated has several.
pub(super) struct Pending<K, T>(BTreeMap<K, Vec<Answer<T>>>);

impl<K, T> Default for Pending<K, T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord, T: Clone> Pending<K, T> {
    pub(super) fn add(&mut self, subject: K, to: Answer<T>) {
        self.0.entry(subject).or_default().push(to);
    }

    pub(super) fn contains(&self, subject: &K) -> bool {
        self.0.contains_key(subject)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &K> + Clone {
        self.0.keys()
    }

    /// Removes the clients that wait for a subject.
    pub(super) fn take(&mut self, subject: &K) -> Vec<Answer<T>> {
        self.0.remove(subject).unwrap_or_default()
    }

    /// Sends a result to all clients that wait for a subject.
    pub(super) fn answer(&mut self, subject: &K, result: &Result<T>) {
        for to in self.take(subject) {
            answer(to, result.clone());
        }
    }
}

/// Responds to a request. A disconnected client is ignored and does not abort the operation.
pub(super) fn answer<T>(to: Answer<T>, result: Result<T>) {
    let _gone = to.send(result);
}
