//! Applies retention policies: deletes the savepoints that are no longer retained, and triggers scheduled savepoints.

use std::collections::BTreeMap;

use weir_types::ids::{JobId, RequestId};
use weir_types::job::JobState;
use weir_types::snapshot::SnapshotKind;
use weir_types::time::Millis;

use super::Core;
use super::event::Then;
use super::turn::Turn;
use crate::checkpoint::Trigger;
use crate::metadata::{Command, Reply};

/// After which time a scheduled savepoint is asked for again that was not even reserved.
const ASK_AGAIN_MS: u64 = 30_000;

/// What is under way on behalf of policies.
#[derive(Debug, Default)]
pub(super) struct Policies {
    /// What they delete is being marked.
    is_enforcing: bool,
    /// Jobs whose scheduled savepoint was asked for: which one, by the time since which it is awaited, and when it is asked
    /// for again if nothing came of it.
    asked: BTreeMap<JobId, (Millis, Millis)>,
}

impl Core {
    /// Deletes what no policy keeps any more, and takes what is due.
    pub(super) fn keep_policies(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now;
        let state = turn.state;
        if state.clock.is_ahead_of(now.machine) {
            // What is due is judged when that is in the log.
            return turn.commit(Command::ClocksSetBack, Then::Nothing);
        }
        if !self.policies.is_enforcing && !state.policy_deletions(now.machine).is_empty() {
            self.policies.is_enforcing = true;
            turn.commit(Command::EnforcePolicies, Then::Enforced);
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
            // The same for every try, so that a savepoint that is queued or was taken is not taken twice.
            let Ok(id) = RequestId::new(format!("scheduled-{}-{}", job.id, since.0)) else { continue };
            self.policies.asked.insert(job.id.clone(), (since, now.clock.plus(ASK_AGAIN_MS)));
            tracing::info!(job = %job.id, "a scheduled savepoint is due");
            self.request(turn, &job.id, id, SnapshotKind::Savepoint, Trigger::Scheduled);
        }
    }

    pub(super) fn on_enforced(&mut self, turn: &mut Turn<'_>, reply: Reply) {
        self.policies.is_enforcing = false;
        match reply {
            Ok(applied) => {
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
