//! Changes the definitions of a group of materialized tables, by updating its job.
//!
//! Invariants:
//!
//! - An edit starts from the script of a job that has no update in progress, and holds the group's turn until its own
//!   update has ended. It therefore loses no other edit.
//! - An edit that fails, or whose client disconnects, leaves the definitions unchanged.
//! - An edit never lets a suspended table show newer rows.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;
use weir_access::{CallContext, Subject};
use weir_coordination::metadata::{JobRecord, State, UpdateState, slots_needed, with_dependants};
use weir_proto::pb::client::v1 as pb;
use weir_raft_log::Node;
use weir_sql::{TableDefinition, TableGroup};
use weir_types::graph::JobGraph;
use weir_types::ids::JobId;
use weir_types::job::JobState;
use weir_types::materialized::MaterializedTable;
use weir_types::spelling::{agreeing, plural};
use weir_types::{Code, Error, Result};

use super::ask;
use super::group_tables::frozen_tables;
use super::group_turns::{GroupKey, GroupTurn, WAIT_MAX, busy};
use super::job_statements::as_call;
use super::statements::Statements;
use super::table_statements::{Holder, ScriptEdit};
use crate::cluster::metadata::Machine;
use crate::disconnect;
use crate::event::{Event, Request, UpdateCaller};
use crate::handle::LeaderHandle;

/// The number of times that an edit is planned for a job that changes meanwhile.
const ATTEMPTS_MAX: usize = 5;
/// The interval at which a waiting statement checks that this JobManager still leads.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long an update waits for a job that does not run.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a statement waits for the task slots of jobs that are about to end.
const SLOTS_TIMEOUT: Duration = Duration::from_secs(3);

/// A change of the definitions. It is applied again if the job changes before its update begins.
pub(super) type GroupEdit<'a> = dyn Fn(&mut TableGroup) -> Result<()> + Sync + 'a;

/// The reason why an edit has had no effect.
pub(super) enum EditError {
    /// The group's job cannot take the new definitions, but another job might.
    Rejected(Error),
    /// The edit itself is wrong, was interrupted, or has failed after it began.
    Failed(Error),
}

impl EditError {
    /// Classifies the error of a request that has changed nothing.
    pub(super) fn of_request(error: Error) -> Self {
        let is_final = error.code.is_retryable() || matches!(error.code, Code::AlreadyExists | Code::Cancelled);
        if is_final { Self::Failed(error) } else { Self::Rejected(error) }
    }
}

impl From<Error> for EditError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl From<EditError> for Error {
    fn from((EditError::Rejected(error) | EditError::Failed(error)): EditError) -> Self {
        error
    }
}

impl Statements {
    /// Waits for the turn to change the group of a job.
    pub(super) async fn take_turn(&self, job: &JobId, purpose: String) -> Result<GroupTurn> {
        let group = self.node.read(|Machine(state)| state.jobs.get(job).and_then(GroupKey::of));
        self.group_turns.take(&group.ok_or_else(|| dropped(job))?, purpose).await
    }

    /// Applies `edit` to the group that `job` or its successor maintains, and waits until the change is complete. Returns
    /// the group's job, and adds the warnings to `done`. A group without tables loses its job.
    pub(super) async fn edit_in_turn(
        &self,
        (context, turn): (&CallContext, &GroupTurn),
        job: &JobId,
        submission: &pb::SubmitRequest,
        done: &mut pb::StatementDone,
        edit: &GroupEdit<'_>,
    ) -> Result<JobId, EditError> {
        // One edit can make several requests, which must not share an idempotency key.
        let submission = &pb::SubmitRequest { request_id: String::new(), ..submission.clone() };
        let mut has_resumed = false;
        for _ in 0..ATTEMPTS_MAX {
            let job = self.idle_job(job).await?.ok_or_else(|| dropped(job))?;
            if has_resumed && job.state == JobState::Failed {
                return Err(EditError::Rejected(has_failed(&job.id)));
            }
            has_resumed |= job.state.is_terminal();
            let old = self.definitions_of(&job.sql, &submission.owner).await?;
            let mut new = old.clone();
            edit(&mut new)?;
            check_dependants(&job.graph, &old, &new)?;
            if new.definitions().is_empty() {
                self.drop_group(context, &job).await?;
                return Ok(job.id);
            }
            let mut said = pb::StatementDone::default();
            let applied = Box::pin(self.apply((context, turn), &job, [&old, &new], submission, &mut said)).await;
            let known = job.graph.operators.iter().filter_map(|operator| Some(operator.spec.table()?.0.to_owned()));
            let known: Vec<String> = known.collect();
            done.warnings.extend(said.warnings.into_iter().filter_map(|warning| new.localize_warning(warning, &known)));
            done.text += &said.text;
            let outcome = match applied {
                Ok(None) => continue,
                Ok(Some(job)) => Ok(job),
                Err(EditError::Rejected(_)) if self.has_changed(&job) => continue,
                Err(EditError::Rejected(error)) => Err(EditError::Rejected(new.localize_error(error))),
                Err(failed) => Err(failed),
            };
            if let Err(error) = self.suspend_if_unused(context, &job.id).await {
                tracing::info!(job = %job.id, %error, "a job whose tables are all suspended runs on");
            }
            return outcome;
        }
        Err(Error::unavailable(format!("job {job} keeps changing")).with_hint("Repeat the statement.").into())
    }

    /// Gives a job the `new` definitions, and returns the job that has them. `None` means that the job has only been resumed,
    /// so that its successor can be updated.
    async fn apply(
        &self,
        (context, turn): (&CallContext, &GroupTurn),
        job: &JobRecord,
        [old, new]: [&TableGroup; 2],
        submission: &pb::SubmitRequest,
        done: &mut pb::StatementDone,
    ) -> Result<Option<JobId>, EditError> {
        if job.state.is_terminal() || job.table_suspensions().next().is_some() {
            let graph = self.plan_group(context, job, new, submission).await.map_err(EditError::of_request)?;
            check_suspensions(job, &graph, old, new).map_err(EditError::Rejected)?;
        }
        if !job.state.is_terminal() {
            self.update_group((context, turn), job, new.script(), submission, done).await?;
            return Ok(Some(job.id.clone()));
        }
        let holder = self.node.read(|Machine(state)| Holder::of(state, job, ""));
        if job.state != JobState::Failed {
            self.hold_all_tables(context, job).await.map_err(EditError::of_request)?;
        }
        let is_known = |table: &TableDefinition| old.definitions().iter().any(|known| known.id == table.id);
        let drops_table = new.definitions().len() < old.definitions().len();
        // Consent to drop state would also let the remaining tables keep state that does not fit their new inputs.
        let is_safe = !drops_table || holder.outdated.iter().all(|table| new.get(table).is_none());
        // The edit may be the repair, without which the job would fail again or could not start.
        if (job.state == JobState::Failed || drops_table) && is_safe && new.definitions().iter().all(is_known) {
            let edit = ScriptEdit { sql: new.script(), drops_table };
            if self.resume(context, &holder, Some(edit), submission, done).await.is_ok() {
                return Ok(self.read_job(&job.id, |successor| successor.id.clone()));
            }
        }
        let resumed = self.resume_ended(context, &holder, submission, done).await;
        resumed.map_err(|error| EditError::of_request(not_resumable(job, error)))?;
        Ok(None)
    }

    /// Returns the graph of a group's definitions.
    async fn plan_group(
        &self,
        context: &CallContext,
        job: &JobRecord,
        group: &TableGroup,
        submission: &pb::SubmitRequest,
    ) -> Result<JobGraph> {
        let request = pb::SubmitRequest {
            sql: group.script(),
            options: job.graph.options.overrides.clone(),
            owner: submission.owner.clone(),
            namespace: job.namespace.clone(),
            ..pb::SubmitRequest::default()
        };
        let planned = self.planner.plan(&request, &self.authorizer.reach(context, &job.namespace)).await?;
        planned.graph.ok_or_else(|| Error::internal("the script of a group has no job"))
    }

    /// Updates a job without a savepoint, and waits for the outcome.
    async fn update_group(
        &self,
        (context, turn): (&CallContext, &GroupTurn),
        job: &JobRecord,
        sql: String,
        submission: &pb::SubmitRequest,
        done: &mut pb::StatementDone,
    ) -> Result<(), EditError> {
        self.await_slots(&job.graph, Some(&job.id)).await?;
        let request = pb::UpdateJobRequest {
            job: job.id.to_string(),
            sql: sql.clone(),
            options: job.graph.options.overrides.clone(),
            owner: submission.owner.clone(),
            keep_savepoint_ms: Some(0),
            ..Default::default()
        };
        let _cancelled_unless_ended = UpdateGuard {
            job: job.id.clone(),
            sql: sql.clone(),
            turn: turn.clone(),
            node: self.node.clone(),
            leader: self.leader.clone(),
            runtime: Handle::current(),
        };
        let (_connected, disconnect) = disconnect::signal();
        let caller = UpdateCaller { caller: context.caller.clone(), disconnect };
        let update = move |request, answer| Request::Update(Box::new(request), caller, answer);
        let begun = self.authorizer.ask(&as_call(context, "UpdateJob")?, request, update).await;
        let pb::JobUpdate { number, warnings, .. } = begun.map_err(EditError::of_request)?;
        let mut last_running = Instant::now();
        let is_complete = self.until(|state| {
            let Some(job) = state.jobs.get(&job.id) else { return Some(false) };
            let Some(update) = job.update.as_ref().filter(|update| update.number == number) else {
                return Some(job.sql == sql);
            };
            if update.plan.is_none() {
                return Some(update.state == UpdateState::Completed);
            }
            if job.state == JobState::Running || update.state != UpdateState::Saving {
                last_running = Instant::now();
            }
            (last_running.elapsed() > START_TIMEOUT).then_some(false)
        });
        if is_complete.await? {
            done.warnings.extend(warnings);
            return Ok(());
        }
        if self.read_job(&job.id, |job| job.state == JobState::Failed && job.sql != sql) == Some(true) {
            return Err(EditError::Rejected(has_failed(&job.id)));
        }
        Err(self.update_failure(context, &job.id).await?.into())
    }

    /// Returns the reason why the latest update of a job has not completed, as far as the caller may see it.
    async fn update_failure(&self, context: &CallContext, job: &JobId) -> Result<Error> {
        let request = pb::JobRequest { job: job.to_string(), ..Default::default() };
        let update =
            self.authorizer.ask(&as_call(context, "DescribeUpdate")?, request, Request::DescribeUpdate).await?;
        Ok(match update.failure {
            Some(failure) => failure.into(),
            None if update.state == UpdateState::Saving.as_str() => {
                Error::new(Code::FailedPrecondition, format!("job {job} of the group does not run"))
                    .with_hint(format!("`weir job show {job}` has the reason. Remove it, and repeat the statement."))
            }
            None => Error::new(Code::Cancelled, format!("the update of job {job} was cancelled")),
        })
    }

    /// Cancels the job of a group, and drops all of its tables.
    pub(super) async fn drop_group(&self, context: &CallContext, job: &JobRecord) -> Result<()> {
        let subject = Subject { namespace: job.namespace.clone(), target: format!("job {} ({})", job.id, job.name) };
        let holder = self.node.read(|Machine(state)| Holder::of(state, job, ""));
        self.drop_job(context, subject, &holder, pb::JobRequest { job: job.id.to_string(), ..Default::default() }).await
    }

    /// Parses the script of a group.
    pub(super) async fn definitions_of(&self, script: &str, owner: &str) -> Result<TableGroup> {
        let script = script.to_owned();
        self.planner.run(owner, move || TableGroup::parse(&script)).await
    }

    /// Waits until a job, or its successor, has ended or can be updated. Returns `None` if it no longer has tables.
    pub(super) async fn idle_job(&self, job: &JobId) -> Result<Option<JobRecord>> {
        let deadline = Instant::now() + WAIT_MAX;
        let idle = self.until(|state| {
            let Some(job) = latest(state, job).filter(|job| job.defines_tables()) else { return Some(Ok(None)) };
            if job.state.is_terminal() || (job.next_update().is_ok() && job.pending_undo().is_none()) {
                return Some(Ok(Some(job.clone())));
            }
            let group = GroupKey::of(job).filter(|_| Instant::now() >= deadline)?;
            Some(Err(busy(&group, &format!("a change of job {}", job.id))))
        });
        idle.await?
    }

    /// Reads the record of a job, or that of its newest successor.
    pub(super) fn read_job<T>(&self, job: &JobId, read: impl FnOnce(&JobRecord) -> T) -> Option<T> {
        self.node.read(|Machine(state)| latest(state, job).map(read))
    }

    /// Returns whether a plan that was made for `job` is outdated.
    fn has_changed(&self, job: &JobRecord) -> bool {
        let basis = |job: &JobRecord| (job.id.clone(), job.next_update().ok(), job.sources.clone());
        self.read_job(&job.id, basis) != Some(basis(job))
    }

    /// Waits until `decide` has a result for the replicated state.
    ///
    /// # Errors
    /// `NOT_LEADER` if this JobManager no longer leads.
    async fn until<T>(&self, mut decide: impl FnMut(&State) -> Option<T>) -> Result<T> {
        let mut applied = self.node.applied();
        loop {
            applied.mark_unchanged();
            if let Some(result) = self.node.read(|Machine(state)| decide(state)) {
                return Ok(result);
            }
            if !matches!(tokio::time::timeout(CHECK_INTERVAL, applied.changed()).await, Ok(Ok(()))) {
                self.leader.events().await?;
            }
        }
    }

    /// Rejects a job for which the cluster has too few free task slots, unless it is `submitted` and has got its own. A
    /// cluster without TaskManagers may be starting.
    pub(super) async fn await_slots(&self, graph: &JobGraph, submitted: Option<&JobId>) -> Result<()> {
        let needed = slots_needed(graph, graph.options.parallelism_min.unwrap_or(graph.options.parallelism));
        let deadline = Instant::now() + SLOTS_TIMEOUT;
        while submitted.is_none_or(|job| self.read_job(job, |job| job.state) == Some(JobState::Created)) {
            let status = ask(&self.leader, |answer| Event::Request(Request::Status(answer))).await?;
            let free: u64 = status.task_managers.iter().map(|manager| u64::from(manager.slots_free)).sum();
            if free >= needed || status.task_managers.is_empty() {
                break;
            }
            if Instant::now() >= deadline {
                let wanted = plural(needed, "task slot");
                let message = format!("the job needs {wanted}, but {free} {} free", agreeing(free, "is", "are"));
                return Err(Error::new(Code::ResourceExhausted, message)
                    .with_hint("Start another TaskManager, end a job, or create the table in a group that runs."));
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        Ok(())
    }
}

/// Cancels the update of a statement that no longer waits for it.
struct UpdateGuard {
    job: JobId,
    sql: String,
    turn: GroupTurn,
    node: Node<Machine>,
    leader: LeaderHandle,
    runtime: Handle,
}

impl Drop for UpdateGuard {
    fn drop(&mut self) {
        let is_own = |job: &JobRecord| Some(job.update.as_ref()?.plan.as_ref()?.sql == self.sql);
        if self.node.read(|Machine(state)| state.jobs.get(&self.job).and_then(is_own)) != Some(true) {
            return;
        }
        let request = pb::JobRequest { job: self.job.to_string(), ..Default::default() };
        let leader = self.leader.clone();
        let turn = self.turn.clone();
        self.runtime.spawn(async move {
            // The turn keeps the next statement from beginning an update that this request would cancel.
            let _turn = turn;
            let _has_ended = ask(&leader, |answer| Event::Request(Request::CancelUpdate(request, answer))).await;
        });
    }
}

/// Returns a job, or its newest successor.
pub(super) fn latest<'a>(state: &'a State, job: &JobId) -> Option<&'a JobRecord> {
    let successor = |job: &&JobRecord| {
        let mut others = job.state.is_terminal().then(|| state.jobs.values())?;
        others.find(|other| other.predecessor.as_ref() == Some(&job.id))
    };
    std::iter::successors(state.jobs.get(job), successor).last()
}

pub(super) fn dropped(job: &JobId) -> Error {
    Error::not_found(format!("the materialized tables of job {job} have been dropped"))
}

/// Returns the error of an edit whose job fails for a reason that the edit does not remove.
fn has_failed(job: &JobId) -> Error {
    Error::new(Code::FailedPrecondition, format!("job {job} of the group has failed again")).with_hint(format!(
        "`weir job show {job}` has the reason. Remove it and repeat the statement, or drop all tables of the group with \
         `weir cancel {job}`."
    ))
}

/// Explains why an edit needs a job that cannot be resumed.
fn not_resumable(job: &JobRecord, error: Error) -> Error {
    if error.code.is_retryable() {
        return error;
    }
    let JobRecord { id, state, .. } = job;
    let message = format!("job {id} of the group is {state}, and cannot be resumed: {}", error.message);
    let advice = error.hint.as_ref().map(|hint| format!("{hint} ")).unwrap_or_default();
    Error { message, facts: None, ..error }.with_hint(format!("{advice}`weir cancel {id}` drops all of its tables."))
}

/// Rejects the removal of a table that an unchanged definition reads.
fn check_dependants(graph: &JobGraph, old: &TableGroup, new: &TableGroup) -> Result<()> {
    let remains = |table: &MaterializedTable| new.definitions().iter().any(|definition| definition.id == table.id);
    for table in MaterializedTable::all(graph).iter().filter(|table| !remains(table)) {
        let is_unchanged = |name: &String| new.get(name).is_some_and(|definition| old.get(name) == Some(definition));
        if let Some(reader) = with_dependants(graph, table).into_iter().find(is_unchanged) {
            let message = format!("materialized table {reader} reads materialized table {}", table.name);
            return Err(Error::new(Code::FailedPrecondition, message).with_hint(format!("Drop {reader} first.")));
        }
    }
    Ok(())
}

/// Rejects a new or changed table that would be read from a snapshot that lacks it. `graph` is that of the `new` definitions.
fn check_suspensions(job: &JobRecord, graph: &JobGraph, old: &TableGroup, new: &TableGroup) -> Result<()> {
    let is_job_suspended = matches!(job.state, JobState::Suspended | JobState::Stopped);
    let is_suspended = |table: &&MaterializedTable| {
        (is_job_suspended && old.definitions().iter().any(|known| known.id == table.id))
            || table.id.as_ref().is_some_and(|id| job.suspended_tables.contains_key(id))
    };
    let frozen = frozen_tables(job);
    let has_rows = |name: &String| old.get(name) == new.get(name) && (is_job_suspended || frozen.contains(name));
    for table in MaterializedTable::all(graph).iter().filter(is_suspended) {
        if !with_dependants(graph, table).iter().all(has_rows) {
            let name = &table.name;
            return Err(Error::new(Code::FailedPrecondition, format!("materialized table {name} is SUSPENDED"))
                .with_hint(format!("Run ALTER MATERIALIZED TABLE {name} RESUME first.")));
        }
    }
    Ok(())
}
