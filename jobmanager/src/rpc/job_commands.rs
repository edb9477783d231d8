//! Executes the calls that end, continue or update a job, whose name may be that of a table in a group.
//!
//! Invariant: a call that names a table never ends, pauses or changes a table that does not depend on it.

use weir_access::CallContext;
use weir_coordination::metadata::{JobRecord, with_dependants};
use weir_proto::pb::client::v1 as pb;
use weir_sql::{TableAction, TableStatement};
use weir_types::materialized::MaterializedTable;
use weir_types::{Code, Error, Result};

use super::group_edits::latest;
use super::group_tables::{is_all_frozen, stored_table};
use super::job_statements::as_call;
use super::statements::Statements;
use crate::cluster::metadata::Machine;
use crate::disconnect;
use crate::event::{Request, UpdateCaller};

/// The job of a group, as a call has named it.
struct NamedGroup {
    job: JobRecord,
    /// The table whose name the call has given, if it has not named the job itself.
    table: Option<String>,
}

impl NamedGroup {
    /// Returns the table, if the job also has, or is building, a table that is not among `affected`.
    fn table_among_others(&self, affected: impl FnOnce(&MaterializedTable) -> Vec<String>) -> Option<&str> {
        let table = self.table.as_deref()?;
        let affected = affected(&stored_table(&self.job, table).ok()?);
        let next = self.job.update.as_ref().and_then(|update| update.plan.as_ref()).map(|plan| &plan.new.graph);
        let mut names = next.into_iter().chain([&self.job.graph]).flat_map(MaterializedTable::names);
        names.any(|name| affected.iter().all(|affected| affected != name)).then_some(table)
    }

    /// Returns the table, if the job has another that does not depend on it.
    fn table_among_unrelated(&self) -> Option<&str> {
        self.table_among_others(|table| with_dependants(&self.job.graph, table))
    }
}

impl Statements {
    /// Cancels a job, or drops a table. The job of a group loses its tables even if it has ended.
    pub(super) async fn cancel_job(&self, context: &CallContext, request: pb::JobRequest) -> Result<pb::JobDetail> {
        if let Some(named) = self.named_group(context, &request.job, request.namespace.as_deref()).await? {
            if let Some(table) = named.table_among_others(|table| vec![table.name.clone()]) {
                self.act_on_table(context, &named.job, table, TableAction::Drop).await?;
                return self.view_as(context, &named.job, table, pb::JobState::Cancelled).await;
            }
            if named.job.state.is_terminal() && !request.force {
                self.drop_group(context, &named.job).await?;
                return self.view_as(context, &named.job, &request.job, pb::JobState::Cancelled).await;
            }
        }
        self.authorizer.ask(context, request, Request::Cancel).await
    }

    /// Suspends a job or a table.
    pub(super) async fn suspend_job(&self, context: &CallContext, request: pb::JobRequest) -> Result<pb::JobDetail> {
        let named = self.named_group(context, &request.job, request.namespace.as_deref()).await?;
        let Some((named, table)) = named.as_ref().and_then(|named| Some((named, named.table_among_unrelated()?)))
        else {
            return self.authorizer.ask(context, request, Request::Suspend).await;
        };
        self.act_on_table(context, &named.job, table, TableAction::Suspend).await?;
        let detail = self.view_as(context, &named.job, table, pb::JobState::Suspended).await?;
        Ok(pb::JobDetail { remedy: Some(format!("`weir resume {table}` continues the table.")), ..detail })
    }

    /// Stops a job with a savepoint. For a table, takes a savepoint of its group and suspends the table.
    pub(super) async fn stop_job(&self, context: &CallContext, request: pb::StopJobRequest) -> Result<pb::Snapshot> {
        let named = self.named_group(context, &request.job, request.namespace.as_deref()).await?;
        let Some((named, table)) = named.as_ref().and_then(|named| Some((named, named.table_among_unrelated()?)))
        else {
            return self.authorizer.ask(context, request, Request::Stop).await;
        };
        let pb::StopJobRequest { request_id, drain, directory, timeout_ms, owner, .. } = request;
        if drain {
            return Err(shared(&named.job, table, "it cannot be drained"));
        }
        let job = named.job.id.to_string();
        let request = pb::TriggerSnapshotRequest {
            request_id,
            job,
            savepoint: true,
            directory,
            timeout_ms,
            owner,
            ..Default::default()
        };
        let savepoint = self.authorizer.ask(&as_call(context, "TriggerSnapshot")?, request, Request::Trigger).await?;
        if savepoint.failure.is_none() {
            self.act_on_table(context, &named.job, table, TableAction::Suspend).await?;
        }
        Ok(savepoint)
    }

    /// Resumes a job or a table. The tables that statements have suspended stay so, unless the call can mean only them.
    pub(super) async fn resume_job(
        &self,
        context: &CallContext,
        mut request: pb::ResumeJobRequest,
    ) -> Result<pb::SubmitReply> {
        let Some(named) = self.named_group(context, &request.job, request.namespace.as_deref()).await? else {
            return self.resume_whole_job(context, request).await;
        };
        if let Some(sql) = &mut request.sql {
            *sql = self.script_for(&named, sql, &request.owner).await?;
        }
        let NamedGroup { job, table } = &named;
        let has_suspensions = job.table_suspensions().next().is_some();
        let is_plain = request.sql.is_none() && request.options.is_empty() && request.resync.is_none();
        let is_plan_only = request.plan_only;
        let mut reply = if has_suspensions && is_plain && !job.state.is_terminal() {
            let suspended: Vec<&str> = job.table_suspensions().map(|(name, _)| name).collect();
            let name = table.clone().unwrap_or_else(|| suspended.join(", "));
            pb::SubmitReply { job_id: job.id.to_string(), name, ..Default::default() }
        } else {
            self.resume_whole_job(context, request).await?
        };
        if has_suspensions && !is_plan_only {
            match table {
                Some(table) => {
                    reply.warnings.extend(self.act_on_table(context, job, table, TableAction::Resume).await?)
                }
                None if !job.state.is_terminal() || is_all_frozen(job) => {
                    let current = self.read_job(&job.id, JobRecord::clone);
                    self.release_all_tables(context, current.as_ref().unwrap_or(job)).await?;
                }
                None => {}
            }
        }
        Ok(reply)
    }

    async fn resume_whole_job(&self, context: &CallContext, request: pb::ResumeJobRequest) -> Result<pb::SubmitReply> {
        let (_connected, disconnect) = disconnect::signal();
        let caller = UpdateCaller { caller: context.caller.clone(), disconnect };
        self.authorizer.ask(context, request, move |request, to| Request::Resume(Box::new(request), caller, to)).await
    }

    /// Begins the update of a job, or of one table's definition.
    pub(super) async fn update_job(
        &self,
        context: &CallContext,
        mut request: pb::UpdateJobRequest,
    ) -> Result<pb::JobUpdate> {
        let named = self.named_group(context, &request.job, request.namespace.as_deref()).await?;
        let mut _turn = None;
        if let Some(mut named) = named.filter(|named| named.table.is_some() && request.resync.is_none()) {
            _turn = Some(self.take_turn(&named.job.id, format!("an update of {}", request.job)).await?);
            named.job = self.read_job(&named.job.id, JobRecord::clone).unwrap_or(named.job);
            if request.rollback {
                self.script_for(&named, &named.job.previous_version()?.0.sql, &request.owner).await?;
            } else {
                request.sql = self.script_for(&named, &request.sql, &request.owner).await?;
                request.options = named.job.graph.options.overrides.into_iter().chain(request.options).collect();
            }
        }
        if request.resumes && request.resync.is_none() {
            return Box::pin(self.resume_and_update(context, request)).await;
        }
        self.update_whole_job(context, request).await
    }

    async fn update_whole_job(&self, context: &CallContext, request: pb::UpdateJobRequest) -> Result<pb::JobUpdate> {
        let (_connected, disconnect) = disconnect::signal();
        let caller = UpdateCaller { caller: context.caller.clone(), disconnect };
        self.authorizer.ask(context, request, move |request, to| Request::Update(Box::new(request), caller, to)).await
    }

    /// Updates a job, and resumes it first if it has ended. The update is planned before that, so a rejected one starts no job.
    /// A retry finds the successor, and sends the same request for it.
    async fn resume_and_update(&self, context: &CallContext, request: pb::UpdateJobRequest) -> Result<pb::JobUpdate> {
        let latest = self.node.read(|Machine(state)| {
            let named = state.find_job_as(&context.caller.rights, &request.job, request.namespace.as_deref()).ok()?;
            latest(state, &named.id).map(|job| (job.id.to_string(), job.name == request.job, job.state.is_terminal()))
        });
        let Some((mut job, is_named, has_ended)) = latest else { return self.update_whole_job(context, request).await };
        let mut warnings = Vec::new();
        if has_ended {
            let planning = pb::UpdateJobRequest {
                request_id: uuid::Uuid::new_v4().simple().to_string(),
                job: job.clone(),
                plan_only: true,
                ..request.clone()
            };
            let plan = self.update_whole_job(context, planning).await?;
            let resumption = pb::ResumeJobRequest {
                request_id: uuid::Uuid::new_v4().simple().to_string(),
                job,
                owner: request.owner.clone(),
                plan_only: request.plan_only,
                skips_quotas: request.skips_quotas,
                holds_input: plan.can_hold_input,
                ..Default::default()
            };
            let resumed = self.resume_whole_job(&as_call(context, "ResumeJob")?, resumption).await?;
            warnings = [resumed.warnings, plan.warnings.clone()].concat();
            if request.plan_only {
                return Ok(pb::JobUpdate { warnings, ..plan });
            }
            job = resumed.job_id;
        }
        let request = if is_named { request } else { pb::UpdateJobRequest { job, ..request } };
        let mut update = self.update_whole_job(context, request).await?;
        warnings.retain(|warning| !update.warnings.contains(warning));
        update.warnings.extend(warnings);
        Ok(update)
    }

    /// Returns the script that a group gets from a call with `script`. If the call names a table, the script can change only
    /// that table, unless there is no other.
    async fn script_for(&self, named: &NamedGroup, script: &str, owner: &str) -> Result<String> {
        let Some(table) = named.table.clone() else { return Ok(script.to_owned()) };
        let mut group = self.definitions_of(&named.job.sql, owner).await?;
        let text = script.to_owned();
        let name = table.clone();
        let merged = self.planner.run(owner, move || Ok(group.merge(&name, &text)?.then(|| group.script()))).await?;
        match merged {
            Some(merged) => Ok(merged),
            None if MaterializedTable::names(&named.job.graph).count() == 1 => Ok(script.to_owned()),
            None => Err(shared(&named.job, &table, "its new script can only define that table")),
        }
    }

    /// Resolves the job of a call, if that job maintains a group.
    async fn named_group(
        &self,
        context: &CallContext,
        text: &str,
        namespace: Option<&str>,
    ) -> Result<Option<NamedGroup>> {
        // Only the leader is certain to know all tables.
        self.leader.events().await?;
        self.node.read(|Machine(state)| {
            let Ok(job) = state.find_job_as(&context.caller.rights, text, namespace) else { return Ok(None) };
            if job.name == text && state.job_of_table(&job.namespace, text).is_some_and(|own| own.has_group_table(text))
            {
                return Err(Error::invalid(format!("{text} is the name of a job and of a materialized table"))
                    .with_hint(format!(
                        "Give the id {} for the job, or use ALTER or DROP MATERIALIZED TABLE for the table.",
                        job.id
                    )));
            }
            let table = job.has_group_table(text).then(|| text.to_owned());
            let is_group = job.graph.options.table_group.is_some() && job.defines_tables();
            Ok(is_group.then(|| NamedGroup { job: job.clone(), table }))
        })
    }

    /// Executes the statement that corresponds to a call, and returns its warnings.
    async fn act_on_table(
        &self,
        context: &CallContext,
        job: &JobRecord,
        table: &str,
        action: TableAction,
    ) -> Result<Vec<String>> {
        let statement = TableStatement { table: table.to_owned(), if_exists: false, action };
        let submission = pb::SubmitRequest { namespace: job.namespace.clone(), ..Default::default() };
        let mut done = pb::StatementDone::default();
        Box::pin(self.control_table(context, statement, &submission, &mut done)).await?;
        Ok(done.warnings)
    }

    /// Describes a job with the name and the state of the tables that a call has changed.
    async fn view_as(
        &self,
        context: &CallContext,
        job: &JobRecord,
        name: &str,
        state: pb::JobState,
    ) -> Result<pb::JobDetail> {
        let id = self.read_job(&job.id, |job| job.id.to_string()).unwrap_or_default();
        let request = pb::JobRequest { job: id, ..Default::default() };
        let mut detail = self.authorizer.ask(&as_call(context, "DescribeJob")?, request, Request::Job).await?;
        if let Some(summary) = &mut detail.summary {
            name.clone_into(&mut summary.name);
            summary.set_state(state);
            summary.waiting_for.clear();
        }
        Ok(pb::JobDetail { remedy: None, ..detail })
    }
}

/// Returns the error of a call that would affect the other tables of a group.
fn shared(job: &JobRecord, table: &str, consequence: &str) -> Error {
    let message = format!("materialized table {table} shares its job with other tables, so {consequence}");
    Error::new(Code::FailedPrecondition, message)
        .with_hint(format!("Use ALTER MATERIALIZED TABLE, or name the job {} to affect all of its tables.", job.name))
}
