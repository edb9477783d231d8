//! Snapshots that users want verified, and what that finds out about them.
//!
//! Invariants: one snapshot is read at a time, for everybody who asks meanwhile; what was found is in the catalogue before anybody
//! hears of it. A client that goes away aborts nothing.

use std::collections::VecDeque;

use weir_types::ids::SnapshotId;
use weir_types::snapshot::{SnapshotState, Verifier};
use weir_types::{Code, Error, Result};

use super::Core;
use super::event::{Effect, Then};
use super::turn::Turn;
use crate::metadata::{Command, Reply, SnapshotEntry};

/// Snapshots that may wait to be verified, with the one that is read.
const VERIFYING_MAX: usize = 16;

/// What reading every byte of a snapshot has shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// How much is wrong.
    pub findings: u64,
    /// The first of it.
    pub damage: Option<Error>,
}

/// Those that are to be verified: the first one is being read.
#[derive(Debug, Default)]
pub(super) struct Verifications(VecDeque<SnapshotId>);

impl Core {
    /// Somebody wants a snapshot verified.
    pub(super) fn verify(&mut self, turn: &mut Turn<'_>, snapshot: SnapshotId) {
        let waiting = &mut self.verifications.0;
        if waiting.contains(&snapshot) {
            return;
        }
        let refusal = match turn.entry(&snapshot) {
            None => Some(Error::not_found(format!("snapshot {snapshot} does not exist"))),
            Some(SnapshotEntry { state, .. }) if *state != SnapshotState::Completed => {
                let what = format!("snapshot {snapshot} is {state} and cannot be verified");
                Some(Error::new(Code::FailedPrecondition, what))
            }
            Some(_) if waiting.len() >= VERIFYING_MAX => {
                let error = format!("{VERIFYING_MAX} snapshots are already being verified");
                Some(Error::new(Code::ResourceExhausted, error).with_hint("Try again in a moment."))
            }
            Some(_) => None,
        };
        if let Some(error) = refusal {
            return turn.act(Effect::VerificationEnded(snapshot, Err(error)));
        }
        waiting.push_back(snapshot);
        if waiting.len() == 1 {
            self.verify_next(turn);
        }
    }

    fn verify_next(&mut self, turn: &mut Turn<'_>) {
        while let Some(snapshot) = self.verifications.0.front().cloned() {
            if let Some(entry) = turn.entry(&snapshot) {
                tracing::info!(%snapshot, step = "verifying", directory = entry.directory, "verifying");
                return turn.act(Effect::Verify(Box::new(entry.clone())));
            }
            self.verifications.0.pop_front();
            let gone = Error::not_found(format!("snapshot {snapshot} was deleted during verification"));
            turn.act(Effect::VerificationEnded(snapshot, Err(gone)));
        }
    }

    /// Every byte was read, or it is not known how it is.
    pub(super) fn on_verified(&mut self, turn: &mut Turn<'_>, snapshot: SnapshotId, found: Result<Verdict>) {
        self.verifications.0.retain(|waiting| *waiting != snapshot);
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

    /// What a verification has found is in the catalogue; or the snapshot was deleted meanwhile: then that says nothing.
    pub(super) fn on_verdict_committed(&mut self, turn: &mut Turn<'_>, snapshot: SnapshotId, reply: Reply) {
        turn.act(Effect::VerificationEnded(snapshot, reply.map(drop)));
    }
}
