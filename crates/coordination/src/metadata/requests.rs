//! Remembers the replies to a bounded number of recent requests, so that a retried request gets the same reply and
//! changes nothing.
//!
//! A failed snapshot does not count as a reply: repeating its request starts a new snapshot.

use std::collections::BTreeMap;

use weir_types::ids::RequestId;
use weir_types::snapshot::{SnapshotKind, SnapshotState};
use weir_types::{Code, Error};

use super::command::{Applied, Reply};
use super::{SnapshotEntry, State};

/// The maximum number of stored replies. The oldest are evicted first.
const REQUESTS_MAX: usize = 4096;

/// The stored reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answered {
    /// The sequence number, which orders the requests.
    pub sequence: u64,
    /// The reply.
    pub reply: Reply,
}

/// The most recent requests and their replies.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Requests {
    answered: BTreeMap<RequestId, Answered>,
    /// The request ids by sequence number, so that the oldest can be evicted without a scan.
    order: BTreeMap<u64, RequestId>,
    next: u64,
}

impl Requests {
    /// Rebuilds the collection from persisted replies and the next sequence number.
    pub fn new(answered: impl IntoIterator<Item = (RequestId, Answered)>, next: u64) -> Self {
        let answered: BTreeMap<RequestId, Answered> = answered.into_iter().collect();
        let order = answered.iter().map(|(id, answered)| (answered.sequence, id.clone())).collect();
        Self { answered, order, next }
    }

    /// Returns the stored reply to a request, if any.
    pub fn get(&self, request: &RequestId) -> Option<&Answered> {
        self.answered.get(request)
    }

    /// Returns whether a reply to the request is stored.
    pub fn contains(&self, request: &RequestId) -> bool {
        self.answered.contains_key(request)
    }

    /// Iterates over all stored replies.
    pub fn iter(&self) -> impl Iterator<Item = (&RequestId, &Answered)> {
        self.answered.iter()
    }

    /// Returns the sequence number of the next request.
    pub fn next_sequence(&self) -> u64 {
        self.next
    }

    /// Removes the stored reply to a request.
    pub(super) fn forget(&mut self, request: &RequestId) {
        if let Some(answered) = self.answered.remove(request) {
            self.order.remove(&answered.sequence);
        }
    }

    /// Stores a reply, and evicts the oldest one if the limit is exceeded.
    pub(super) fn remember(&mut self, request: RequestId, reply: Reply) {
        let sequence = self.next;
        self.next += 1;
        self.order.insert(sequence, request.clone());
        self.answered.insert(request, Answered { sequence, reply });
        if self.order.len() > REQUESTS_MAX
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.answered.remove(&oldest);
        }
    }
}

impl State {
    /// Returns whether a snapshot request may be executed again, because it was rejected, or its snapshot failed or was
    /// deleted automatically. A snapshot that a user cancelled or deleted is not taken again.
    pub fn has_failed(&self, request: &RequestId) -> bool {
        let passes = |error: &Error| error.code != Code::Cancelled;
        match self.requests.get(request).map(|answered| &answered.reply) {
            None => false,
            Some(Err(error)) => passes(error),
            Some(Ok(Applied { snapshot: None, .. })) => false,
            Some(Ok(Applied { snapshot: Some(snapshot), .. })) => match self.snapshots.get(snapshot) {
                Some(SnapshotEntry { failure: Some(failure), .. }) => passes(failure),
                Some(entry) => entry.kind == SnapshotKind::Checkpoint && entry.state == SnapshotState::Deleting,
                None => !self.retention.deleted.iter().any(|deleted| deleted.snapshot == *snapshot),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::ids::Nonce;
    use weir_types::time::Millis;

    use super::super::fixture::{delete, reservation, run, savepoint, take};
    use super::super::{Command, Completion, Reserve};
    use super::*;
    use crate::checkpoint::{Contents, Trigger};

    fn nightly() -> RequestId {
        RequestId::new("nightly").unwrap()
    }

    /// Requests a savepoint, always with the same request id.
    fn ask(state: &mut State, number: u64) -> Reply {
        state.apply(Millis(number), Command::Retry { request: nightly() }).unwrap();
        let reserve = Reserve { request: Some(nightly()), ..reservation(1, number, Trigger::User) };
        state.apply(Millis(number), Command::Reserve(Box::new(reserve)))
    }

    fn abort(state: &mut State, number: u64, code: Code) {
        let snapshot = savepoint(1, number);
        let nonce = Nonce(number.to_string());
        state.apply(Millis(9), Command::Abort { snapshot, nonce, failure: Error::new(code, "x") }).unwrap();
    }

    #[test]
    fn a_savepoint_that_has_failed_is_taken_when_it_is_asked_for_again() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        let taken = |reply: Reply| reply.unwrap().snapshot.unwrap();
        assert_eq!(taken(ask(&mut state, 1)), savepoint(1, 1));
        assert_eq!(taken(ask(&mut state, 2)), savepoint(1, 1), "it is under way");
        abort(&mut state, 1, Code::Unavailable);
        assert_eq!(taken(ask(&mut state, 3)), savepoint(1, 3));
        let completion = Completion::new(savepoint(1, 3), Nonce("3".to_owned()), Contents::default());
        state.apply(Millis(3), Command::Complete(Box::new(completion))).unwrap();
        assert_eq!(taken(ask(&mut state, 4)), savepoint(1, 3), "it is there");
        // The response stays the same after a user deletes the savepoint.
        take(&mut state, 5, 1, 5);
        delete(&mut state, 6, &savepoint(1, 3), true).unwrap();
        assert_eq!(taken(ask(&mut state, 6)), savepoint(1, 3));
        state.apply(Millis(7), Command::Deleted { snapshot: savepoint(1, 3) }).unwrap();
        assert_eq!(taken(ask(&mut state, 7)), savepoint(1, 3));
    }

    #[test]
    fn savepoints_are_not_retried_if_cancelled_or_in_older_logs() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        ask(&mut state, 1).unwrap();
        abort(&mut state, 1, Code::Cancelled);
        assert!(!state.has_failed(&nightly()));

        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        ask(&mut state, 1).unwrap();
        abort(&mut state, 1, Code::Timeout);
        let reserve = Reserve { request: Some(nightly()), ..reservation(1, 2, Trigger::User) };
        let again = state.apply(Millis(9), Command::Reserve(Box::new(reserve))).unwrap();
        assert_eq!(again.snapshot, Some(savepoint(1, 1)));
    }

    #[test]
    fn reply_cache_keeps_the_newest_replies_in_order_across_a_restore() {
        let id = |number: usize| RequestId::new(format!("r-{number}")).unwrap();
        let mut requests = Requests::default();
        // The lexical order of the ids differs from their numeric order.
        for number in 0..REQUESTS_MAX {
            requests.remember(id(number), Ok(Applied::default()));
        }
        let mut restored =
            Requests::new(requests.iter().map(|(id, it)| (id.clone(), it.clone())), requests.next_sequence());
        assert_eq!(restored, requests);
        for number in REQUESTS_MAX..REQUESTS_MAX + 10 {
            restored.remember(id(number), Ok(Applied::default()));
        }
        let remembered: Vec<bool> = (0..REQUESTS_MAX + 10).map(|number| restored.contains(&id(number))).collect();
        assert_eq!(remembered, [vec![false; 10], vec![true; REQUESTS_MAX]].concat());
        assert_eq!(restored.iter().count(), REQUESTS_MAX);
    }
}
