//! The cluster's metadata: jobs, the snapshot catalogue, reservations, and replies to recent requests.
//!
//! It is a deterministic state machine that is replicated through Raft. [`State::apply`] depends only on the state and
//! the command, and the time is supplied with each command.
//!
//! Invariants:
//!
//! - A reservation ends exactly once, as either complete or aborted.
//! - A completed snapshot is deleted only after a log entry has marked it for deletion.
//! - A snapshot is never marked if a job would restart from it or a restore still needs it.

mod access;
mod admission;
mod annotations;
mod arrivals;
mod artifacts;
mod catalogue;
mod claims;
mod clock;
mod command;
mod commits;
mod declared;
mod deletion;
mod dependencies;
mod eviction;
mod failures;
mod finding;
#[cfg(test)]
pub(crate) mod fixture;
mod forecast;
mod health;
mod imports;
mod indexes;
mod job_imports;
mod job_keys;
mod job_quotas;
mod materialized;
mod output;
mod partition_forecast;
mod policy;
mod queue;
mod record;
mod recovery;
mod requests;
mod restart_loops;
mod roots;
mod shared_files;
mod snapshots;
mod suspended_tables;
mod suspension;
mod undo;
mod updates;
mod usage;
mod versions;
mod writable;
mod writers;

use std::collections::{BTreeMap, BTreeSet};

use weir_types::deployment::SplitAssignment;
use weir_types::ids::{Attempt, ClusterId, JobId, Parallelism, RequestId, SnapshotId};
use weir_types::input::{ReplicationSlotId, SlotOwnership};
use weir_types::job::{JobChange, JobFailure, JobState};
use weir_types::quota::check_namespace;
use weir_types::restore::ClaimMode;
use weir_types::snapshot::SnapshotState;
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

pub use access::{Access, AccessChange, Audit};
pub use arrivals::Arrival;
pub use artifacts::{ArtifactChange, ArtifactKey, ArtifactRecord, Artifacts};
pub use catalogue::Catalogue;
pub use claims::Claim;
pub use clock::{Clock, Moment};
pub use command::{Applied, Command, Completion, Evict, NewJob, Reply, Reserve, StartAttempt};
pub use commits::CommitStatus;
pub use declared::{Declare, Declared, DeclaredRecord};
pub use deletion::{DeletedRecord, Deleter, Deletion};
pub use dependencies::{CatalogueObject, Dependencies};
pub use failures::Failures;
pub use forecast::{PlannedChange, QuotaForecast};
pub use health::{CheckpointHealth, CheckpointProblem};
pub use imports::{Import, Origin};
pub use indexes::{ChangeIndexes, IndexChange, IndexRecord, Indexes};
pub use job_imports::{ImportedJob, JobImport};
pub use job_keys::RetiredJobKey;
pub use job_quotas::slots_needed;
pub use output::{LaterWriter, Output};
pub use partition_forecast::{NewStreams, PartitionForecast};
pub use policy::{PolicyRecord, Retention};
pub use record::{JobRecord, ReaderGroup, RestoreRecord, SnapshotEntry, SourceRecord, Taken};
pub use recovery::{Fallback, PassedOver, Recovery, RecoveryPoint};
pub use requests::{Answered, Requests};
pub use roots::moved;
pub use shared_files::{Account, SharedFiles, SharedRecord};
pub use suspended_tables::with_dependants;
pub use suspension::Remedy;
pub use undo::PendingUndo;
pub use updates::{JobUpdate, JobVersion, NewUpdate, UpdateChange, UpdatePlan, UpdateState, UpdateStep};
pub use usage::Usage;
pub use versions::{PreviousPlan, Versions};
pub use weir_types::quota::Quotas;
pub use writers::{APPLY_DIGEST, SinkWriter, Writers, WrittenSinks, written_sinks};

/// The current version of the rules by which commands are applied. It increases with each change of behaviour, so that
/// the logs of older releases replay unchanged.
///
/// - 1: the minimum interval between savepoints does not apply to a stop.
/// - 2: the sinks confirm each commit. Until they have, a job keeps its older checkpoints and does not reach a final
///   state.
/// - 3: the size limit of declarations applies to each namespace, and the names of new declarations have a maximum
///   length.
/// - 4: an owner name may have 255 bytes and any ASCII punctuation.
/// - 5: a pinned checkpoint is not deleted when it is superseded or its job ends.
/// - 6: a savepoint that exceeds a quota evicts the savepoints that updates have taken.
/// - 7: the checkpoints that a resumed job will replace do not count against its limit on retained checkpoints.
/// - 8: a job that fails between the switch of an update and its first snapshot ends with the old version.
/// - 9: a failed repair of a changelog is tried again without the values of the abandoned rows.
/// - 10: the savepoints that a policy will replace do not count against quotas, and the last savepoint of an ended job
///   expires.
/// - 11: the sinks of each job are recorded under its name, and outlive the job.
pub const RULES: u32 = 11;

/// The number of ended jobs that are kept. Beyond it, the oldest jobs without snapshots are dropped.
const ENDED_JOBS_MAX: usize = 256;
/// The number of ended interactive queries that are kept. It is small because users do not look them up later.
const ENDED_QUERIES_MAX: usize = 8;

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    /// The cluster id, or `None` before the first command.
    pub cluster: Option<ClusterId>,
    /// The limits in force.
    pub quotas: Quotas,
    /// All jobs, including those that have ended.
    pub jobs: BTreeMap<JobId, JobRecord>,
    /// The snapshot catalogue, including unfinished and recently failed snapshots.
    pub snapshots: Catalogue,
    /// The snapshots in flight that have stalled, and therefore do not count towards the limits on snapshots in flight.
    pub stalled: BTreeSet<SnapshotId>,
    /// The snapshot requests that have no catalogue entry yet.
    pub arrivals: BTreeMap<RequestId, Arrival>,
    /// Files that several checkpoints of a job share.
    pub shared: SharedFiles,
    /// The replies to recent requests.
    pub requests: Requests,
    /// The retention policies, and the records of deleted snapshots.
    pub retention: Retention,
    /// The root directories under which snapshots have been completed. Each contains the cluster's marker.
    pub roots: BTreeSet<String>,
    /// The replication slots for which Weir has created objects in a database.
    pub owned_slots: BTreeMap<ReplicationSlotId, SlotOwnership>,
    /// The record of the wall clock that all timestamps come from.
    pub clock: Clock,
    /// The rules in force, see [`RULES`].
    pub rules: u32,
    /// The declarations that the scripts of each namespace share.
    pub declared: Declared,
    /// The secondary indexes of materialized tables.
    pub indexes: Indexes,
    /// The access tokens and the audit log.
    pub access: Access,
    /// The uploaded files of user-defined functions.
    pub artifacts: Artifacts,
    /// Which jobs have written which sinks.
    pub writers: Writers,
}

impl State {
    /// Applies a command. A command that is not valid in the current state changes nothing and returns an error.
    pub fn apply(&mut self, now: Millis, command: Command) -> Reply {
        let reply = self.change(now, command);
        self.clock.newest = self.clock.newest.max(now);
        self.stalled.retain(|id| self.snapshots.get(id).is_some_and(|entry| entry.state == SnapshotState::InProgress));
        self.reconcile_indexes();
        let mut applied = reply?;
        // Any change may have freed capacity for a queued snapshot.
        applied.admitted = self.admit_queued(now);
        Ok(applied)
    }

    fn change(&mut self, now: Millis, command: Command) -> Reply {
        match command {
            Command::Found { cluster, defaults } => {
                self.quotas.defaults = *defaults;
                self.cluster.get_or_insert(cluster);
                Ok(Applied::default())
            }
            Command::UseRoot { root } => {
                self.roots.insert(root);
                Ok(Applied::default())
            }
            Command::SetSlotOwnership { slot, ownership } => {
                match ownership {
                    Some(ownership) => self.owned_slots.insert(slot, *ownership),
                    None => self.owned_slots.remove(&slot),
                };
                Ok(Applied::default())
            }
            Command::MoveRoot { from, to } => {
                self.move_root(&from, &to);
                Ok(Applied::default())
            }
            Command::UseRules { rules } => {
                if (self.rules + 1..=rules).contains(&policy::ROTATION_RULES) {
                    self.pin_expired_last_savepoints(now);
                }
                let starts_recording = (self.rules + 1..=rules).contains(&writers::WRITER_RULES);
                self.rules = self.rules.max(rules);
                if starts_recording {
                    self.record_existing_writers();
                }
                Ok(Applied::default())
            }
            Command::ClocksSetBack => {
                self.set_back(now);
                Ok(Applied::default())
            }
            Command::Retry { request } => {
                if self.has_failed(&request) {
                    self.requests.forget(&request);
                }
                Ok(Applied::default())
            }
            Command::SetQuota { request, level, limits } => self.once(request, |state| state.set_quota(level, limits)),
            Command::Grant { snapshot, nonce, bytes } => self.grant(&snapshot, &nonce, bytes),
            Command::SetStalled { snapshot, is_stalled } => Ok(self.set_stalled(snapshot, is_stalled)),
            Command::Swept { snapshot } => Ok(self.swept(&snapshot)),
            Command::Released { job, names } => {
                self.shared.release(&job, &names);
                Ok(Applied { job: Some(job), ..Applied::default() })
            }
            Command::CreateJob(job) => {
                let request = job.request.clone();
                self.once(request, |state| state.create_job(now, *job, None))
            }
            Command::ResumeJob { predecessor, job } => {
                self.once(job.request.clone(), |state| state.resume(now, predecessor, *job))
            }
            Command::ImportJob(job) => self.import_job(*job),
            Command::StartAttempt(start) => self.start_attempt(now, start),
            Command::ChangeJob { job, change: JobChange::Suspend, .. } => self.suspend(now, job),
            Command::ChangeJob { job, change, failure } => self.change_job(now, &job, change, failure),
            Command::Finish { job, transactions, row_counts } => self.finish(now, &job, transactions, row_counts),
            Command::BeginOutput { job } => self.begin_output(job),
            Command::OutputLost { job, settlement, failure } => {
                self.output_lost(now, &job, settlement.as_ref(), *failure)
            }
            Command::DetachOutput { job } => self.detach_output(now, &job),
            Command::DropTables { job } => self.drop_tables(now, job),
            Command::SuspendTable { job, table_id, is_suspended: true } => self.suspend_table(job, table_id),
            Command::SuspendTable { job, table_id, is_suspended: false } => self.resume_table(job, &table_id),
            Command::Rescale { request, job, parallelism } => {
                self.once(request, |state| state.rescale(job, parallelism))
            }
            Command::BeginUpdate(update) => {
                self.once(Some(update.request.clone()), |state| state.begin_update(*update))
            }
            Command::ChangeUpdate { job, number, change } => self.change_update(now, job, number, change),
            Command::AddSplits { job, attempt, splits } => self.add_splits(job, attempt, splits),
            Command::OutputSettled { job, settlement } => self.output_settled(now, &job, &settlement),
            Command::Reserve(reserve) => {
                let request = reserve.request.clone();
                self.once(request, |state| state.reserve(now, *reserve))
            }
            Command::RecordArrival(reserve) => Ok(self.record_arrival(now, *reserve)),
            Command::RejectArrival { request, failure } => Ok(self.reject_arrival(now, request, failure)),
            Command::Import(import) => {
                let request = import.request.clone();
                self.once(request, |state| state.import(now, *import))
            }
            Command::Complete(completion) => self.complete(now, *completion),
            Command::Abort { snapshot, nonce, failure } => self.abort(now, &snapshot, &nonce, failure),
            Command::MarkDeleted { snapshot, request, force, by } => {
                self.once(request, |state| state.mark_deleted(now, &snapshot, force, by))
            }
            Command::Deleted { snapshot } => Ok(self.deleted(now, &snapshot)),
            Command::Annotate { snapshot, request, change } => {
                self.once(request, |state| state.annotate(&snapshot, &change))
            }
            Command::SetPolicy { level, request, policy, by } => {
                self.once(request, |state| state.set_policy(now, level, policy, by))
            }
            Command::EnforcePolicies => self.enforce_policies(now),
            Command::Verified { snapshot, by, findings, damage } => self.verified(now, &snapshot, by, findings, damage),
            Command::CutOff { snapshot, reason } => self.cut_off(&snapshot, reason),
            Command::Artifact(key, change) => self.change_artifact(now, key, change),
            Command::Access(change) => self.change_access(now, *change),
            Command::ChangeIndexes(command) => {
                self.once(command.request.clone(), |state| state.change_indexes(*command))
            }
            Command::Declare(declare) => {
                let request = declare.request.clone();
                self.once(request, |state| state.declare(now, *declare))
            }
        }
    }

    /// The job with this id.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub fn job(&self, job: &JobId) -> Result<&JobRecord> {
        self.jobs.get(job).ok_or_else(|| no_job(job.as_str()))
    }

    /// Snapshots of one job in the order of their barriers.
    pub fn snapshots_of<'a>(&'a self, job: &'a JobId) -> Vec<&'a SnapshotEntry> {
        let all = self.snapshots.of_job(job).into_iter().flat_map(|sums| &sums.all);
        all.filter_map(|(_, id)| self.snapshots.get(id)).collect()
    }

    /// Deduplicates a request: returns its stored reply if there is one, and otherwise runs `act` and stores the reply.
    fn once(&mut self, request: Option<RequestId>, act: impl FnOnce(&mut Self) -> Reply) -> Reply {
        let Some(request) = request else { return act(self) };
        if let Some(answered) = self.requests.get(&request) {
            return answered.reply.clone();
        }
        let reply = act(self);
        self.requests.remember(request, reply.clone());
        reply
    }

    fn create_job(&mut self, now: Millis, new: NewJob, predecessor: Option<&JobId>) -> Reply {
        let short = crate::checkpoint::short(&new.id);
        if self.known_jobs().any(|id| crate::checkpoint::short(id) == short) {
            return Err(Error::new(Code::AlreadyExists, format!("a job whose id begins with {short} already exists")));
        }
        self.check_repeats(&new)?;
        self.check_lost_output(&new)?;
        let mut record = JobRecord::new(now, new);
        let replaced = self.table_holders_replaced_by(&record, predecessor)?;
        let JobRecord { id, name, owner, namespace, graph, restore, .. } = &record;
        access::check_owner_under(self.rules, owner)?;
        check_namespace(namespace)?;
        for artifact in graph.artifacts() {
            self.check_artifact(namespace, &artifact.hash)?;
        }
        self.check_job_quotas(namespace, owner, name, graph)?;
        if let Some(restore) = restore {
            self.check_restore(restore)?;
            if restore.claim == ClaimMode::Claim {
                let claim = Claim { job: id.clone(), job_name: name.clone(), at: now };
                self.claim(now, restore, claim, owner, namespace)?;
            }
        }
        let applied = Applied { job: Some(id.clone()), ..Applied::default() };
        self.release_tables(&replaced);
        self.forget_ended_jobs();
        record.output.is_untouched = self.confirms_commits() && !record.committed_sinks().is_empty();
        let id = record.id.clone();
        self.jobs.insert(id.clone(), record);
        self.record_writer(&id);
        Ok(applied)
    }

    fn forget_ended_jobs(&mut self) {
        self.forget_ended(true, ENDED_QUERIES_MAX);
        self.forget_ended(false, ENDED_JOBS_MAX);
    }

    fn forget_ended(&mut self, queries: bool, max: usize) {
        let is_over = |job: &&JobRecord| job.state.is_terminal() && job.graph.is_query() == queries;
        let mut ended: Vec<_> = self.jobs.values().filter(is_over).collect();
        if ended.len() < max {
            return;
        }
        ended.sort_by_key(|job| job.ended_at);
        let forgotten = ended.into_iter().map(|job| job.id.clone()).find(|job| self.is_forgettable(job));
        if let Some(job) = forgotten {
            let entries: Vec<_> = self.snapshots_of(&job).into_iter().map(|entry| entry.id.clone()).collect();
            for id in entries {
                self.snapshots.remove(&id);
            }
            if let Some(record) = self.jobs.remove(&job) {
                self.record_forgotten_writer(&record);
            }
        }
    }

    fn is_forgettable(&self, job: &JobId) -> bool {
        self.snapshots_of(job).iter().all(|entry| entry.is_over())
            && self.shared.of_job(job).next().is_none()
            && self.jobs.get(job).is_none_or(|job| job.output.pending.is_none() && !job.defines_tables())
    }

    fn start_attempt(&mut self, now: Millis, start: StartAttempt) -> Reply {
        let StartAttempt { job, attempt, placements, splits, from, passed_over, parallelism, markers } = start;
        let record = self.jobs.get_mut(&job).ok_or_else(|| no_job(job.as_str()))?;
        if attempt <= record.attempt {
            return Err(Error::fenced(format!("attempt {attempt} of job {job} is not newer than {}", record.attempt)));
        }
        record.state = next_state(record, JobChange::Deploy)?;
        record.attempt = attempt;
        record.placements = placements;
        record.splits = splits;
        record.follow_rebuilt_changelogs();
        if let Some(parallelism) = parallelism {
            record.set_parallelism(parallelism);
        }
        if markers && !record.committed_sinks().is_empty() {
            record.output.markers_since.get_or_insert(attempt);
        }
        if let Some(to) = from.filter(|_| !passed_over.is_empty()) {
            record.fallback = Some(Fallback { at: now, attempt, to, passed_over });
        }
        // An update may have changed the graph since the last attempt.
        self.record_writer(&job);
        Ok(Applied { job: Some(job), ..Applied::default() })
    }

    fn rescale(&mut self, job: JobId, parallelism: Parallelism) -> Reply {
        self.check_rescale_quota(&job, parallelism)?;
        let record = self.jobs.get_mut(&job).ok_or_else(|| no_job(job.as_str()))?;
        if record.state.is_terminal() {
            let message = format!("job {job} is {} and cannot be rescaled", record.state);
            return Err(Error::new(Code::FailedPrecondition, message));
        }
        record.parallelism_wanted = parallelism;
        Ok(Applied { job: Some(job), ..Applied::default() })
    }

    fn add_splits(&mut self, job: JobId, attempt: Attempt, splits: Vec<SplitAssignment>) -> Reply {
        let record = self.jobs.get_mut(&job).ok_or_else(|| no_job(job.as_str()))?;
        if record.attempt != attempt || record.state != JobState::Running {
            let message = format!("attempt {attempt} of job {job} is no longer running and accepts no new splits");
            return Err(Error::new(Code::FailedPrecondition, message));
        }
        record.check_not_updating()?;
        for split in splits {
            let source = record.sources.iter_mut().find(|source| source.uid == split.uid);
            let Some(source) = source.filter(|source| !source.has(&split.position.split)) else { continue };
            source.splits.push(split.position.clone());
            record.splits.push(split);
        }
        Ok(Applied { job: Some(job), ..Applied::default() })
    }

    fn change_job(&mut self, now: Millis, job: &JobId, change: JobChange, failure: Option<Box<JobFailure>>) -> Reply {
        next_state(self.job(job)?, change)?;
        if change == JobChange::Fail && self.rules >= 8 {
            self.abandon_switch(now, job);
        }
        if self.defer_end(job, change) {
            if let Some((record, failure)) = self.jobs.get_mut(job).zip(failure) {
                record.failures.note(*failure);
            }
            return Ok(Applied { job: Some(job.clone()), ..Applied::default() });
        }
        self.end_job(now, job, change, failure)
    }

    /// Applies a state transition that does not have to wait for the job's output.
    fn end_job(&mut self, now: Millis, job: &JobId, change: JobChange, failure: Option<Box<JobFailure>>) -> Reply {
        let record = self.jobs.get_mut(job).ok_or_else(|| no_job(job.as_str()))?;
        let state = next_state(record, change)?;
        record.state = state;
        if let Some(failure) = failure {
            record.failures.note(*failure);
        }
        match change {
            JobChange::Run => {
                record.started_at.get_or_insert(now);
            }
            JobChange::Restart => record.restarts += 1,
            _ => {}
        }
        let mut applied = Applied { job: Some(job.clone()), ..Applied::default() };
        if state.is_terminal() {
            record.ended_at = Some(now);
            record.end_update();
            let leaves_checkpoints = record.leaves_checkpoints();
            self.retention.scheduled.remove(job);
            if !leaves_checkpoints {
                applied.retired = self.retire(now, job, 0);
            }
            applied.retired.extend(self.let_go(now, job));
            applied.retired.extend(self.retire_predecessors(now, job));
        }
        Ok(applied)
    }
}

/// Returns a job's state after `change`. A job whose end is deferred until its output is settled accepts no further
/// change.
fn next_state(job: &JobRecord, change: JobChange) -> Result<JobState> {
    let next = job.state.next(change).filter(|_| job.output.ending.is_none());
    next.ok_or_else(|| cannot(job, change))
}

fn no_job(text: &str) -> Error {
    Error::not_found(format!("job {text:?} does not exist")).with_hint("`weir list -a` shows all jobs.")
}

fn cannot(job: &JobRecord, change: JobChange) -> Error {
    let verb = match change {
        JobChange::Deploy => "be deployed",
        JobChange::Run => "run",
        JobChange::Restart => "restart",
        JobChange::Stop => "be stopped",
        JobChange::Cancel => "be cancelled",
        JobChange::Finish | JobChange::EndStopped | JobChange::EndCancelled => "end",
        JobChange::Suspend => "be suspended",
        JobChange::Fail => "fail",
    };
    let error = Error::new(Code::FailedPrecondition, format!("job {} is {} and cannot {verb}", job.id, job.state));
    if job.state != JobState::Suspended {
        return error;
    }
    error.with_hint(
        "`weir resume` continues the job. To discard it, delete its checkpoints with `weir snapshots delete`.",
    )
}
