//! Handles user requests to verify snapshots, and records the results.
//!
//! Invariants:
//!
//! - One snapshot is verified at a time, and concurrent requests for it share that verification.
//! - Namespaces take turns, and no namespace can fill the queue.
//! - The result is recorded in the catalogue before any client receives it.
//! - A client that disconnects does not cancel the verification.

use std::collections::VecDeque;

use weir_types::ids::SnapshotId;
use weir_types::snapshot::{SnapshotState, Verifier};
use weir_types::{Code, Error, Result};

use super::Core;
use super::event::{Effect, Then};
use super::turn::Turn;
use crate::metadata::{Command, Reply, SnapshotEntry};

/// The maximum length of the verification queue, including the snapshot that is being read.
const VERIFYING_MAX: usize = 256;
/// The maximum number of snapshots of one namespace in the queue.
const NAMESPACE_VERIFYING_MAX: usize = 16;

/// The result of reading every byte of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The number of problems found.
    pub findings: u64,
    /// The first problem.
    pub damage: Option<Error>,
}

/// The queue of snapshots to verify, each with its namespace. The first one is being read.
#[derive(Debug, Default)]
pub(super) struct Verifications(VecDeque<(SnapshotId, String)>);

impl Verifications {
    fn push(&mut self, snapshot: &SnapshotId, namespace: &str) -> Result<()> {
        let message = if self.0.iter().filter(|(_, other)| other == namespace).count() >= NAMESPACE_VERIFYING_MAX {
            format!("{NAMESPACE_VERIFYING_MAX} snapshots of namespace {namespace} are already being verified")
        } else if self.0.len() >= VERIFYING_MAX {
            format!("{VERIFYING_MAX} snapshots are already being verified")
        } else {
            self.0.push_back((snapshot.clone(), namespace.to_owned()));
            return Ok(());
        };
        Err(Error::new(Code::ResourceExhausted, message).with_hint("Try again in a moment."))
    }

    /// Removes a verified snapshot, and moves the other snapshots of its namespace to the end of the queue.
    fn finish(&mut self, snapshot: &SnapshotId) {
        let index = self.0.iter().position(|(waiting, _)| waiting == snapshot);
        if let Some((_, namespace)) = index.and_then(|index| self.0.remove(index)) {
            self.0.make_contiguous().sort_by_key(|(_, other)| *other == namespace);
        }
    }
}

impl Core {
    /// Handles a request to verify a snapshot.
    pub(super) fn verify(&mut self, turn: &mut Turn<'_>, snapshot: SnapshotId) {
        if self.verifications.0.iter().any(|(waiting, _)| *waiting == snapshot) {
            return;
        }
        let refusal = match turn.entry(&snapshot) {
            None => Some(Error::not_found(format!("snapshot {snapshot} does not exist"))),
            Some(SnapshotEntry { state, .. }) if *state != SnapshotState::Completed => {
                let what = format!("snapshot {snapshot} is {state} and cannot be verified");
                Some(Error::new(Code::FailedPrecondition, what))
            }
            Some(entry) => self.verifications.push(&snapshot, &entry.namespace).err(),
        };
        if let Some(error) = refusal {
            return turn.act(Effect::VerificationEnded(snapshot, Err(error)));
        }
        if self.verifications.0.len() == 1 {
            self.verify_next(turn);
        }
    }

    fn verify_next(&mut self, turn: &mut Turn<'_>) {
        while let Some((snapshot, _)) = self.verifications.0.front().cloned() {
            if let Some(entry) = turn.entry(&snapshot) {
                tracing::info!(%snapshot, step = "verifying", directory = entry.directory, "verifying");
                return turn.act(Effect::Verify(Box::new(entry.clone())));
            }
            self.verifications.0.pop_front();
            let gone = Error::not_found(format!("snapshot {snapshot} was deleted during verification"));
            turn.act(Effect::VerificationEnded(snapshot, Err(gone)));
        }
    }

    /// Commits the verdict of a verification or reports its error, and starts the next one.
    pub(super) fn on_verified(&mut self, turn: &mut Turn<'_>, snapshot: SnapshotId, found: Result<Verdict>) {
        self.verifications.finish(&snapshot);
        match found {
            Err(error) => turn.act(Effect::VerificationEnded(snapshot, Err(error))),
            Ok(Verdict { findings, damage }) => {
                match &damage {
                    None => tracing::info!(%snapshot, step = "verified", "whole"),
                    Some(error) => {
                        tracing::error!(%snapshot, step = "damaged", findings, code = %error.code, %error, "damaged");
                        metrics::counter!("weir_snapshots_condemned_total").increment(1);
                    }
                }
                metrics::counter!("weir_snapshots_verified_total").increment(1);
                let command = Command::Verified { snapshot: snapshot.clone(), by: Verifier::Request, findings, damage };
                turn.commit(command, Then::Verified(snapshot));
            }
        }
        self.verify_next(turn);
    }

    /// Responds to the clients after a verdict has been committed. If the snapshot was deleted in the meantime, the
    /// verdict is meaningless and they get an error.
    pub(super) fn on_verdict_committed(&mut self, turn: &mut Turn<'_>, snapshot: SnapshotId, reply: Reply) {
        turn.act(Effect::VerificationEnded(snapshot, reply.map(drop)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_at_its_limit_delays_another_by_one_verification() {
        let id = |number: usize| SnapshotId::new(format!("sp-{number}")).unwrap();
        let mut queue = Verifications::default();
        (0..16).for_each(|number| queue.push(&id(number), "a").unwrap());
        assert_eq!(queue.push(&id(16), "a").unwrap_err().code, Code::ResourceExhausted);
        (20..22).for_each(|number| queue.push(&id(number), "b").unwrap());
        for number in [0, 20, 1, 21, 2, 3] {
            assert_eq!(queue.0[0].0, id(number));
            queue.finish(&id(number));
        }
    }
}
