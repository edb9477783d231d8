//! Applies retention policies: deletes the savepoints that are no longer retained, and triggers scheduled savepoints.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use weir_types::ids::{JobId, RequestId, SnapshotId};
use weir_types::job::JobState;
use weir_types::snapshot::SnapshotKind;
use weir_types::time::Millis;

use super::Core;
use super::event::Then;
use super::snapshots::check_takes_snapshots;
use super::turn::Turn;
use crate::checkpoint::{Coordinator, Trigger};
use crate::metadata::{Command, Deleter, Reply};

/// The delay before a scheduled savepoint is requested again if it was never reserved.
const ASK_AGAIN_MS: u64 = 30_000;

/// The operations in progress for retention policies.
#[derive(Debug, Default)]
pub(super) struct Policies {
    /// Whether the command that marks savepoints for deletion is being committed.
    is_enforcing: bool,
    /// The jobs whose scheduled savepoint has been requested. Each value holds the start of the schedule period, which
    /// identifies the savepoint, and the time at which to repeat the request.
    asked: BTreeMap<JobId, (Millis, Millis)>,
    /// The savepoints whose verification has been requested, with the time at which to repeat the request.
    verifying: BTreeMap<SnapshotId, Millis>,
}

impl Core {
    /// Deletes the savepoints that have expired or that policies no longer retain, and requests the scheduled savepoints
    /// that are due.
    pub(super) fn keep_policies(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now;
        let state = turn.state;
        if state.clock.is_ahead_of(now.machine) {
            // Evaluate the policies only after the clock correction has been committed.
            return turn.commit(Command::ClocksSetBack, Then::Nothing);
        }
        if !self.policies.is_enforcing && !state.policy_deletions(now.machine).is_empty() {
            self.policies.is_enforcing = true;
            turn.commit(Command::EnforcePolicies, Then::Enforced);
        }
        if !self.policies.is_enforcing
            && let Some(entry) = state.expired_savepoint(now.machine)
        {
            self.policies.is_enforcing = true;
            let command =
                Command::MarkDeleted { snapshot: entry.id.clone(), request: None, force: false, by: Deleter::System };
            turn.commit(command, Then::Enforced);
        }
        self.policies.verifying.retain(|_, again_at| *again_at > now.clock);
        for snapshot in state.savepoints_to_verify(now.machine) {
            if let Entry::Vacant(entry) = self.policies.verifying.entry(snapshot.clone()) {
                entry.insert(now.clock.plus(ASK_AGAIN_MS));
                self.verify(turn, snapshot);
            }
        }
        self.policies.asked.retain(|_, (_, again_at)| *again_at > now.clock);
        if state.retention.policies.is_empty() {
            return;
        }
        for job in state.jobs.values().filter(|job| job.state == JobState::Running) {
            let Some((record, since)) = state.scheduled_since(job, now.machine) else { continue };
            let next = record.policy.schedule.as_ref().map(|schedule| (self.config.next_scheduled)(schedule, since));
            let is_due = next.is_some_and(|next| next.is_ok_and(|next| next <= now.machine));
            if !is_due || self.policies.asked.get(&job.id).is_some_and(|(asked, _)| *asked == since) {
                continue;
            }
            // A savepoint that is due during a restart or an update follows it.
            if !self.snapshots_of(&job.id).is_some_and(Coordinator::runs)
                || check_takes_snapshots(turn, &job.id, Trigger::Scheduled).is_err()
            {
                continue;
            }
            // Retries reuse the request id, so a savepoint that is queued or complete is not taken twice.
            let Ok(id) = RequestId::new(format!("scheduled-{}-{}", job.id, since.0)) else { continue };
            self.policies.asked.insert(job.id.clone(), (since, now.clock.plus(ASK_AGAIN_MS)));
            tracing::info!(job = %job.id, "a scheduled savepoint is due");
            self.request(turn, &job.id, id, SnapshotKind::Savepoint, Trigger::Scheduled);
        }
    }

    pub(super) fn on_enforced(&mut self, turn: &mut Turn<'_>, reply: Reply) {
        self.policies.is_enforcing = false;
        match reply {
            Ok(mut applied) => {
                applied.retired.extend(applied.snapshot.take());
                for entry in applied.retired.iter().filter_map(|snapshot| turn.entry(snapshot)) {
                    let Some(deletion) = &entry.deletion else { continue };
                    tracing::info!(
                        snapshot = %entry.id, job = %entry.job, bytes = entry.bytes, by = ?deletion.by,
                        "a retention policy deletes a savepoint"
                    );
                }
                self.after_change(turn, applied);
            }
            Err(error) => tracing::warn!(code = %error.code, %error, "policies could not be enforced"),
        }
    }
}
