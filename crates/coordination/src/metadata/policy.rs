//! The replicated state of retention policies. Determines which savepoints they delete, and the time from which each
//! job's next scheduled savepoint is computed.
//!
//! Invariant: a policy deletes only completed savepoints, and never one that is pinned or held. The last good snapshot of
//! a job expires only after that job has ended.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use weir_types::ids::{JobId, SnapshotId};
use weir_types::job::JobState;
use weir_types::quota::QuotaLevel;
use weir_types::retention::RetentionPolicy;
use weir_types::snapshot::{SnapshotKind, SnapshotState};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::command::{Applied, Reply};
use super::deletion::{DeletedRecord, Deleter, last_good};
use super::{JobRecord, SnapshotEntry, State};

/// The maximum number of snapshots that one command marks for deletion. Later commands handle the rest.
const MARKED_AT_ONCE_MAX: usize = 100;

/// The version of the rules from which quotas allow for rotation, and the last savepoint of an ended job expires.
pub(super) const ROTATION_RULES: u32 = 10;

/// Policies, by the level to which they apply.
type Policies = BTreeMap<QuotaLevel, PolicyRecord>;

/// The retention policies, the state of their schedules, and the deletion history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// The policies, by job level (`job:NAMESPACE/NAME`) or namespace level.
    pub policies: Policies,
    /// When a scheduled savepoint was last attempted, for each job that had one.
    pub scheduled: BTreeMap<JobId, Millis>,
    /// The records of deleted snapshots, oldest first.
    pub deleted: VecDeque<DeletedRecord>,
}

/// A policy in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyRecord {
    /// The policy's rules.
    pub policy: RetentionPolicy,
    /// When the policy was set. Its schedule starts at this time.
    pub set_at: Millis,
    /// Who set it; may be empty.
    pub set_by: String,
}

impl State {
    pub(super) fn set_policy(
        &mut self,
        now: Millis,
        level: QuotaLevel,
        policy: Option<RetentionPolicy>,
        by: String,
    ) -> Reply {
        check_level(&level)?;
        match policy {
            Some(policy) => {
                policy.check()?;
                self.retention.policies.insert(level, PolicyRecord { policy, set_at: now, set_by: by });
            }
            None => {
                if self.retention.policies.remove(&level).is_none() {
                    return Err(Error::not_found(format!("there is no policy for {level}"))
                        .with_hint("`weir policy list` shows all policies."));
                }
            }
        }
        Ok(Applied::default())
    }

    /// Returns the policy for a job's savepoints: the job's own, or else that of its namespace.
    pub fn policy_of(&self, namespace: &str, job_name: &str) -> Option<(&QuotaLevel, &PolicyRecord)> {
        governing(&self.retention.policies, namespace, job_name)
    }

    /// Returns the savepoints that no rule retains and no job needs, oldest first and limited to `MARKED_AT_ONCE_MAX`.
    pub fn policy_deletions(&self, now: Millis) -> Vec<(SnapshotId, QuotaLevel)> {
        let due = self.deleted_by(&self.retention.policies, now).take(MARKED_AT_ONCE_MAX);
        due.map(|(entry, level)| (entry.id.clone(), level.clone())).collect()
    }

    /// Returns the savepoints that a policy would delete if it were set now, oldest first.
    pub fn would_delete(&self, now: Millis, level: &QuotaLevel, policy: RetentionPolicy) -> Vec<&SnapshotEntry> {
        let mut policies = self.retention.policies.clone();
        policies.insert(level.clone(), PolicyRecord { policy, set_at: now, set_by: String::new() });
        self.deleted_by(&policies, now).filter(|(_, by)| *by == level).map(|(entry, _)| entry).collect()
    }

    /// Returns the savepoints that `policies` would delete. The iterator checks lazily whether a job needs each one.
    fn deleted_by<'a, 'p>(
        &'a self,
        policies: &'p Policies,
        now: Millis,
    ) -> impl Iterator<Item = (&'a SnapshotEntry, &'p QuotaLevel)> {
        let mut due = Vec::new();
        for ((namespace, job_name), mut entries) in self.completed_by_name(policies) {
            let Some((level, record)) = governing(policies, namespace, job_name) else { continue };
            let last = last_good(entries.iter().copied()).map(|entry| &entry.id);
            // An older savepoint that was verified must not displace the one from which the job resumes.
            let good = entries.iter().copied().filter(|entry| self.rules >= ROTATION_RULES && entry.fault().is_none());
            let newest = good.max_by_key(|entry| (entry.ended(), entry.barrier)).map(|entry| &entry.id);
            entries.retain(|entry| entry.kind == SnapshotKind::Savepoint);
            entries.sort_by_key(|entry| std::cmp::Reverse((entry.ended(), entry.barrier)));
            for (newer, entry) in entries.into_iter().enumerate() {
                let age_ms = entry.ended_at.map_or(0, |ended_at| self.clock.since(now, ended_at));
                let has_expired = || self.rules >= ROTATION_RULES && self.has_outlived_job(now, entry, &record.policy);
                let is_last = [last, newest].contains(&Some(&entry.id)) || self.awaits_successor(&record.policy, newer);
                let is_kept = entry.annotations.pinned || (is_last && !has_expired());
                if !is_kept && !record.policy.keeps(newer, age_ms, &entry.annotations) {
                    due.push((entry, level));
                }
            }
        }
        due.sort_by_key(|(entry, _)| (entry.ended(), &entry.id));
        due.into_iter().filter(|(entry, _)| self.check_unneeded(entry).is_ok())
    }

    /// Returns whether a savepoint with `newer` successors is the newest of a schedule. Its age alone does not delete it, because
    /// a schedule that keeps failing would then leave the job without any savepoint.
    fn awaits_successor(&self, policy: &RetentionPolicy, newer: usize) -> bool {
        self.rules >= ROTATION_RULES && policy.schedule.is_some() && newer == 0
    }

    /// Returns whether the jobs with a savepoint's name ended longer ago than the policy keeps savepoints. A job that is
    /// suspended, or that has materialized tables or uncommitted output, still needs its last snapshot.
    fn has_outlived_job(&self, now: Millis, entry: &SnapshotEntry, policy: &RetentionPolicy) -> bool {
        let Some(keep_for_ms) = policy.keep_for_ms else { return false };
        let is_abandoned = |job: &JobRecord| {
            let is_paused = job.state == JobState::Suspended && self.successor_of(&job.id).is_none();
            job.ended_at.is_some_and(|at| self.clock.since(now, at) >= keep_for_ms)
                && !is_paused
                && !job.defines_tables()
                && job.output.pending.is_none()
        };
        let mut named =
            self.jobs.values().filter(|job| job.namespace == entry.namespace && job.name == entry.charged_job_name());
        self.jobs.contains_key(&entry.job) && named.all(is_abandoned)
    }

    /// Pins the savepoints that only the new rules would delete, so that an upgrade loses no state.
    pub(super) fn pin_expired_last_savepoints(&mut self, now: Millis) {
        let due = |state: &Self| {
            BTreeSet::from_iter(state.deleted_by(&state.retention.policies, now).map(|(entry, _)| entry.id.clone()))
        };
        let before = due(self);
        self.rules = ROTATION_RULES;
        for id in due(self).difference(&before) {
            if let Some(mut entry) = self.snapshots.get_mut(id) {
                entry.annotations.pinned = true;
            }
        }
    }

    /// Returns the savepoints that policies will have deleted once `new` and the savepoints in flight are complete.
    pub(super) fn rotated_savepoints(&self, now: Millis, new: &SnapshotEntry) -> Vec<&SnapshotEntry> {
        let mut rotated = Vec::new();
        if self.rules < ROTATION_RULES {
            return rotated;
        }
        let savepoints = || self.snapshots.values().filter(|entry| entry.kind == SnapshotKind::Savepoint);
        let in_flight: Vec<_> = savepoints().filter(|entry| entry.state == SnapshotState::InProgress).collect();
        let leaving: Vec<_> = savepoints()
            .filter(|entry| entry.deletion.as_ref().is_some_and(|deletion| matches!(deletion.by, Deleter::Policy(_))))
            .collect();
        for ((namespace, job_name), mut entries) in self.completed_by_name(&self.retention.policies) {
            let Some((_, record)) = self.policy_of(namespace, job_name) else { continue };
            let is_namesake =
                |entry: &SnapshotEntry| entry.namespace == namespace && entry.charged_job_name() == job_name;
            let successors: Vec<_> =
                in_flight.iter().copied().chain([new]).filter(|entry| is_namesake(entry)).collect();
            let last = last_good(entries.iter().copied()).filter(|last| successors.is_empty() || last.is_verified());
            entries.retain(|entry| entry.kind == SnapshotKind::Savepoint);
            entries.sort_by_key(|entry| std::cmp::Reverse((entry.ended(), entry.barrier)));
            for (newer, entry) in (successors.len()..).zip(entries) {
                let age_ms = entry.ended_at.map_or(0, |ended_at| self.clock.since(now, ended_at));
                let is_released = || match successors.first() {
                    Some(successor) => !self.is_needed_by_others(&entry.id, &successor.job),
                    None => self.check_unneeded(entry).is_ok(),
                };
                // A verified savepoint is released when its successor is verified. If that fails, it counts again.
                let is_first_successor =
                    !successors.is_empty() && record.policy.keeps(newer - successors.len(), age_ms, &entry.annotations);
                if !record.policy.keeps(newer, age_ms, &entry.annotations)
                    && !self.awaits_successor(&record.policy, newer)
                    && (last.is_none_or(|last| last.id != entry.id) || is_first_successor)
                    && is_released()
                {
                    rotated.push(entry);
                }
            }
            // Only one deletion in progress is discounted, so that failing deletions cannot accumulate.
            rotated.extend(leaving.iter().find(|entry| is_namesake(entry)));
        }
        rotated
    }

    /// Returns the newest savepoints of the jobs that keep an older one, against their policy, only because it is their last
    /// verified snapshot. Verifying these lets the policy delete it.
    pub fn savepoints_to_verify(&self, now: Millis) -> Vec<SnapshotId> {
        let successor = |((namespace, job_name), mut entries): ((&str, &str), Vec<&SnapshotEntry>)| {
            let last = last_good(entries.iter().copied()).filter(|last| last.is_verified())?;
            let (_, record) = self.policy_of(namespace, job_name)?;
            entries.retain(|entry| entry.kind == SnapshotKind::Savepoint);
            entries.sort_by_key(|entry| std::cmp::Reverse((entry.ended(), entry.barrier)));
            let newer = entries.iter().position(|entry| entry.id == last.id)?;
            let age_ms = last.ended_at.map_or(0, |ended_at| self.clock.since(now, ended_at));
            let newest = entries[..newer].iter().find(|entry| entry.fault().is_none())?;
            (!last.annotations.pinned && !record.policy.keeps(newer, age_ms, &last.annotations))
                .then(|| newest.id.clone())
        };
        self.completed_by_name(&self.retention.policies).into_iter().filter_map(successor).collect()
    }

    /// Groups the completed, unclaimed snapshots by namespace and job name. Returns an empty map if no policy deletes
    /// anything.
    fn completed_by_name(&self, policies: &Policies) -> BTreeMap<(&str, &str), Vec<&SnapshotEntry>> {
        let mut by_name: BTreeMap<_, Vec<_>> = BTreeMap::new();
        if policies.values().any(|record| record.policy.deletes()) {
            let completed = self.snapshots.values().filter(|entry| entry.state == SnapshotState::Completed);
            for entry in completed.filter(|entry| self.claimant(entry).is_none()) {
                by_name.entry((entry.namespace.as_str(), entry.charged_job_name())).or_default().push(entry);
            }
        }
        by_name
    }

    /// Marks for deletion the savepoints that policies no longer retain.
    pub(super) fn enforce_policies(&mut self, now: Millis) -> Reply {
        let mut applied = Applied::default();
        for (snapshot, level) in self.policy_deletions(now) {
            self.mark(now, &snapshot, Deleter::Policy(level));
            applied.retired.push(snapshot);
        }
        Ok(applied)
    }

    /// Returns a job's policy and the time from which its next scheduled savepoint is computed. That is the latest of
    /// the last scheduled savepoint, the time the policy was set, and the job's start. Returns `None` if there is no
    /// schedule or the job has not started.
    pub fn scheduled_since(&self, job: &JobRecord, now: Millis) -> Option<(&PolicyRecord, Millis)> {
        let (_, record) = self.policy_of(&job.namespace, &job.name)?;
        record.policy.schedule.as_ref()?;
        let last = self.retention.scheduled.get(&job.id).copied().unwrap_or_default();
        let times = [last, record.set_at, job.started_at?].map(|at| self.clock.time_of(now, at));
        Some((record, times.into_iter().fold(Millis::default(), Millis::max)))
    }
}

/// Returns the policy for a job's savepoints: the job's own, or else that of its namespace.
fn governing<'a>(
    policies: &'a Policies,
    namespace: &str,
    job_name: &str,
) -> Option<(&'a QuotaLevel, &'a PolicyRecord)> {
    let own = job_level(namespace, job_name);
    policies.get_key_value(&own).or_else(|| policies.get_key_value(&QuotaLevel::Namespace(namespace.to_owned())))
}

/// Returns a job's level. It is based on the name, so it survives restarts and resubmissions.
fn job_level(namespace: &str, job_name: &str) -> QuotaLevel {
    QuotaLevel::Job { namespace: namespace.to_owned(), name: job_name.to_owned() }
}

/// Rejects levels other than jobs and namespaces, which cannot have a policy.
fn check_level(level: &QuotaLevel) -> Result<()> {
    match level {
        QuotaLevel::Job { .. } | QuotaLevel::Namespace(_) => Ok(()),
        QuotaLevel::Cluster | QuotaLevel::Owner(_) => {
            Err(Error::invalid(format!("policies cannot be set for {level}"))
                .with_hint("Set one for `namespace:NAME` or for `job:NAMESPACE/NAME`."))
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::Code;
    use weir_types::annotations::AnnotationChange;
    use weir_types::job::JobChange;
    use weir_types::retention::Schedule;
    use weir_types::snapshot::Verifier;

    use super::super::fixture::{change, checkpoint, delete, job, reserve, run, savepoint, take};
    use super::super::{Command, State};
    use super::*;
    use crate::checkpoint::Trigger;

    fn set(state: &mut State, at: u64, level: &str, policy: Option<RetentionPolicy>) -> Reply {
        let by = "ann".to_owned();
        state.apply(Millis(at), Command::SetPolicy { level: level.parse().unwrap(), request: None, policy, by })
    }

    fn keep_last(last: u32) -> Option<RetentionPolicy> {
        Some(RetentionPolicy { keep_last: Some(last), ..RetentionPolicy::default() })
    }

    fn enforce(state: &mut State, at: u64) -> Vec<SnapshotId> {
        state.apply(Millis(at), Command::EnforcePolicies).unwrap().retired
    }

    #[test]
    fn a_policy_deletes_what_it_does_not_keep_and_says_so() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        run(&mut state, 2, "other", None);
        for number in 1..=4 {
            take(&mut state, number, 1, number);
            take(&mut state, number, 2, number);
        }
        assert_eq!(enforce(&mut state, 9), [], "there is no policy");
        let level = "job:default/clicks".parse().unwrap();
        let would_go = state.would_delete(Millis(9), &level, keep_last(2).unwrap());
        assert_eq!(
            would_go.iter().map(|entry| entry.id.clone()).collect::<Vec<_>>(),
            [savepoint(1, 1), savepoint(1, 2)]
        );
        set(&mut state, 9, "job:default/clicks", keep_last(2)).unwrap();
        assert_eq!(enforce(&mut state, 9), [savepoint(1, 1), savepoint(1, 2)]);
        let entry = &state.snapshots[&savepoint(1, 1)];
        let by = Deleter::Policy("job:default/clicks".parse().unwrap());
        assert_eq!(entry.deletion.as_ref().map(|deletion| &deletion.by), Some(&by));
        assert_eq!(enforce(&mut state, 9), [], "once");
    }

    #[test]
    fn policy_deletes_at_most_100_savepoints_per_round() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        (1..=250).for_each(|number| drop(take(&mut state, number, 1, number)));
        set(&mut state, 300, "namespace:default", keep_last(1)).unwrap();
        let numbers = |numbers: std::ops::RangeInclusive<u64>| numbers.map(|number| savepoint(1, number)).collect();
        let expected: [Vec<SnapshotId>; 4] = [numbers(1..=100), numbers(101..=200), numbers(201..=249), vec![]];
        assert_eq!([301, 302, 303, 304].map(|at| enforce(&mut state, at)), expected);
    }

    #[test]
    fn a_jobs_own_policy_takes_the_place_of_its_namespaces() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        run(&mut state, 2, "other", None);
        for number in 1..=3 {
            take(&mut state, number, 1, number);
            take(&mut state, number, 2, number);
        }
        set(&mut state, 9, "namespace:default", keep_last(1)).unwrap();
        set(&mut state, 9, "job:default/clicks", keep_last(3)).unwrap();
        assert_eq!(enforce(&mut state, 9), [savepoint(2, 1), savepoint(2, 2)]);
        set(&mut state, 9, "job:default/clicks", None).unwrap();
        assert_eq!(enforce(&mut state, 9), [savepoint(1, 1), savepoint(1, 2)]);
        assert_eq!(set(&mut state, 9, "job:default/clicks", None).unwrap_err().code, Code::NotFound);
        assert_eq!(set(&mut state, 9, "owner:ada", keep_last(1)).unwrap_err().code, Code::InvalidArgument);
        assert_eq!(set(&mut state, 9, "namespace:default", keep_last(0)).unwrap_err().code, Code::InvalidArgument);
    }

    #[test]
    fn policy_keeps_pinned_labelled_held_and_last_good_savepoints() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        for number in 1..=5 {
            take(&mut state, number, 1, number);
        }
        let annotate = |state: &mut State, number, change| {
            let command = Command::Annotate { snapshot: savepoint(1, number), request: None, change };
            state.apply(Millis(5), command).unwrap();
        };
        let labels = [("release".to_owned(), "1".to_owned())];
        annotate(&mut state, 1, AnnotationChange { pinned: Some(true), ..AnnotationChange::default() });
        annotate(&mut state, 2, AnnotationChange { set_labels: labels.clone().into(), ..AnnotationChange::default() });
        change(&mut state, 6, 1, JobChange::Finish);
        run(&mut state, 2, "clicks", Some(savepoint(1, 3)));
        let policy =
            RetentionPolicy { keep_for_ms: Some(100), keep_labels: labels.into(), ..RetentionPolicy::default() };
        set(&mut state, 9, "namespace:default", Some(policy)).unwrap();
        assert_eq!(enforce(&mut state, 103), [], "all of them are young");
        // Savepoint 3 is held by a restore, and 5 is the latest.
        assert_eq!(enforce(&mut state, 500), [savepoint(1, 4)]);
        // A resubmitted job continues its predecessor's retention history.
        take(&mut state, 600, 2, 1);
        assert_eq!(enforce(&mut state, 601), [savepoint(1, 3), savepoint(1, 5)]);
        assert!(
            delete(&mut state, 602, &savepoint(1, 2), false).is_err(),
            "a user is told that it is the last of its run"
        );
        assert_eq!(delete(&mut state, 603, &savepoint(1, 2), true), Ok(()));
    }

    #[test]
    fn the_newest_savepoint_of_a_schedule_is_kept_until_it_has_a_successor() {
        let mut state = State { rules: ROTATION_RULES, ..State::default() };
        run(&mut state, 1, "clicks", None);
        take(&mut state, 1, 1, 1);
        take(&mut state, 2, 1, 2);
        checkpoint(&mut state, 3, 1, 3);
        let schedule = Some(Schedule::EveryMs(60_000));
        let policy = RetentionPolicy { keep_for_ms: Some(100), schedule, ..RetentionPolicy::default() };
        set(&mut state, 9, "namespace:default", Some(policy)).unwrap();
        assert_eq!(enforce(&mut state, 500), [savepoint(1, 1)]);
        take(&mut state, 600, 1, 4);
        assert_eq!(enforce(&mut state, 601), [savepoint(1, 2)]);
    }

    #[test]
    fn an_older_verified_savepoint_does_not_displace_the_newest_one() {
        let mut state = State { rules: ROTATION_RULES, ..State::default() };
        run(&mut state, 1, "clicks", None);
        (1..=3).for_each(|number| drop(take(&mut state, number, 1, number)));
        let verified =
            Command::Verified { snapshot: savepoint(1, 1), by: Verifier::Request, findings: 0, damage: None };
        state.apply(Millis(4), verified).unwrap();
        let policy = RetentionPolicy { keep_for_ms: Some(100), ..RetentionPolicy::default() };
        set(&mut state, 9, "namespace:default", Some(policy)).unwrap();
        assert_eq!(enforce(&mut state, 500), [savepoint(1, 2)]);
    }

    #[test]
    fn a_schedule_counts_from_its_last_attempt_whatever_became_of_it() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        let since = |state: &State| state.scheduled_since(&state.jobs[&job(1)], Millis(90_000)).map(|(_, since)| since);
        assert_eq!(since(&state), None);
        set(&mut state, 9, "namespace:default", keep_last(1)).unwrap();
        assert_eq!(since(&state), None, "it schedules nothing");
        let policy = RetentionPolicy { schedule: Some(Schedule::EveryMs(60_000)), ..RetentionPolicy::default() };
        set(&mut state, 10, "namespace:default", Some(policy)).unwrap();
        assert_eq!(since(&state), Some(Millis(10)));
        reserve(&mut state, 70_000, 1, 1, Trigger::User);
        assert_eq!(since(&state), Some(Millis(10)), "somebody else's savepoint");
        reserve(&mut state, 70_010, 1, 2, Trigger::Scheduled);
        assert_eq!(since(&state), Some(Millis(70_010)));
        change(&mut state, 80_000, 1, JobChange::Finish);
        assert_eq!(state.retention.scheduled.len(), 0);
    }
}
