//! Executes the statements about materialized tables, and passes the queries over them to the query server.
//!
//! Invariant: each statement is authorised and audited as the call that does the same to the table's job.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use weir_access::{CallContext, Subject};
use weir_coordination::metadata::{CatalogueObject, JobRecord, State};
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::execute_reply::Event as Said;
use weir_proto::pb::serving::v1::QueryRequest;
use weir_sql::{DefinitionChange, TableAction, TableStatement};
use weir_types::declared::{Declaration, ObjectKind, Session};
use weir_types::graph::{JobGraph, OperatorSpec, Output};
use weir_types::ids::JobId;
use weir_types::job::JobState;
use weir_types::materialized::{MaterializedTable, TableChangelog};
use weir_types::quota::or_default;
use weir_types::{Code, Error, Result};

use super::group_tables::GroupTable;
use super::job_statements::as_call;
use super::statements::{Replies, Statements};
use super::{ask, status};
use crate::access::check_drops_tables;
use crate::cluster::metadata::Machine;
use crate::disconnect;
use crate::event::{Event, Request, UpdateCaller};
use crate::query_server::query_error;

/// The interval at which `ALTER` checks whether its update has ended.
const UPDATE_INTERVAL: Duration = Duration::from_millis(50);

/// The script that replaces that of a job.
pub(super) struct ScriptEdit {
    pub(super) sql: String,
    /// Whether the edit only removes a table, whose state may then be discarded.
    pub(super) drops_table: bool,
}
const TIME_ZONE: &str = "table.local-time-zone";

/// The facts about a table's job that its statements need.
pub(super) struct Holder {
    job: JobId,
    state: JobState,
    owner: String,
    is_group: bool,
    /// The tables whose inputs have been redefined since the job was planned.
    pub(super) outdated: Vec<String>,
    script: String,
    settings: BTreeMap<String, String>,
    catalogue: Vec<Declaration>,
    /// The other tables that the job writes, apart from those for rejected and late rows.
    other_outputs: Vec<String>,
}

impl Holder {
    pub(super) fn of(state: &State, job: &JobRecord, table: &str) -> Self {
        let graph = &job.graph;
        let outputs =
            graph.operators.iter().filter(|operator| graph.inputs(operator.id).any(|edge| edge.output == Output::Main));
        let sinks =
            outputs.filter_map(
                |operator| if let OperatorSpec::Sink(sink) = &operator.spec { Some(&sink.table) } else { None },
            );
        Self {
            job: job.id.clone(),
            state: job.state,
            owner: job.owner.clone(),
            is_group: graph.options.table_group.is_some(),
            outdated: state.outdated_tables(job),
            script: job.sql.clone(),
            settings: graph.options.overrides.clone(),
            catalogue: state.declared.of(&job.namespace),
            other_outputs: sinks.filter(|name| *name != table).cloned().collect(),
        }
    }

    fn resume_request(&self, edit: Option<ScriptEdit>, submission: &pb::SubmitRequest) -> pb::ResumeJobRequest {
        pb::ResumeJobRequest {
            request_id: submission.request_id.clone(),
            job: self.job.to_string(),
            options: if edit.is_some() { self.settings.clone() } else { BTreeMap::new() },
            allow_non_restored_state: edit.as_ref().is_some_and(|edit| edit.drops_table),
            sql: edit.map(|edit| edit.sql),
            owner: submission.owner.clone(),
            ..Default::default()
        }
    }

    /// Returns the script with a table altered, or without it. Parsing needs the stack of a planning thread.
    fn altered_script(&self, table: &str, change: Option<DefinitionChange>) -> impl FnOnce() -> Result<String> + use<> {
        let script = self.script.clone();
        let catalogue = self.catalogue.clone();
        let table = table.to_owned();
        move || weir_sql::alter_script(&script, catalogue, &table, change)
    }
}

/// Returns the names of a namespace's materialized tables, and of the views that may read only such tables.
fn served_names(state: &State, namespace: &str) -> Vec<String> {
    let jobs = state.table_jobs().filter(|job| job.namespace == namespace);
    let mut names: BTreeSet<&str> = jobs.flat_map(|job| MaterializedTable::names(&job.graph)).collect();
    // Without tables, the query server may not be running.
    let views = state.declarations(namespace).filter(|declared| declared.kind == ObjectKind::View && !names.is_empty());
    // A view of an earlier release has no inputs, and so is among them.
    let mut views: Vec<&Declaration> = views.collect();
    let is_served = |view: &Declaration, names: &BTreeSet<&str>| {
        view.inputs.relations.iter().all(|name| names.contains(name.as_str()))
    };
    while let Some(served) = views.iter().position(|view| is_served(view, &names)) {
        names.insert(&views.swap_remove(served).name);
    }
    names.into_iter().map(str::to_owned).collect()
}

/// Returns the warning for a query that has become a job, although it reads only materialized tables.
pub(super) fn job_warning(graph: &JobGraph) -> Option<String> {
    let scans = graph.operators.iter().filter_map(|operator| match &operator.spec {
        OperatorSpec::Source(scan) => Some(scan),
        OperatorSpec::LookupJoin(join) => Some(&join.table),
        _ => None,
    });
    let scans = scans.filter(|scan| scan.connector != weir_connector_kinds::single_row());
    let is_materialized: Vec<bool> = scans.map(|scan| TableChangelog::table_of(&scan.connector).is_some()).collect();
    (is_materialized.contains(&true) && !is_materialized.contains(&false)).then(|| {
        "the query runs as a job in Flink's dialect, because only jobs support one of its views, functions or clauses"
            .to_owned()
    })
}

impl Statements {
    /// Runs a statement on the query server if it reads only materialized tables.
    pub(super) async fn query_tables(
        &self,
        context: &CallContext,
        submission: &pb::SubmitRequest,
    ) -> Result<Option<Replies>> {
        let namespace = or_default(submission.namespace.clone());
        let log_index = *self.node.applied().borrow();
        let names = self.node.read(|Machine(state)| served_names(state, &namespace));
        // The planner rejects and audits the queries of a caller without the role.
        let may_query = context.caller.rights.reads_tables(&namespace);
        let writable = self.node.read(|Machine(state)| state.writable_tables(&namespace));
        let is_served = weir_serving::may_read_tables(&submission.sql, names.iter().map(String::as_str))
            || weir_serving::may_write_tables(&submission.sql, writable.iter().map(String::as_str));
        if !may_query || !is_served {
            return Ok(None);
        }
        let session = submission.session.clone().unwrap_or_default();
        let request = QueryRequest {
            statement: submission.sql.clone(),
            namespace: namespace.clone(),
            database: session.database.clone(),
            time_zone: submission
                .options
                .get(TIME_ZONE)
                .or(session.settings.get(TIME_ZONE))
                .cloned()
                .unwrap_or_default(),
            user: context.caller.user.clone(),
            grants: context.caller.rights.grants(),
            log_index,
            request_id: submission.request_id.clone(),
            shadowed_tables: session.temporary.iter().map(|declared| declared.name.clone()).collect(),
        };
        let mut replies = match self.query_server.query(request).await {
            Err(error) if error.code == Code::InvalidSql && self.calls_user_function(&namespace, submission) => {
                return Ok(None);
            }
            replies => replies?,
        };
        let Some(first) = replies.message().await.map_err(|status| query_error(&status))? else { return Ok(None) };
        let replies = replies.map_err(|failure| status(query_error(&failure))).map_ok(move |mut reply| {
            if let Some(Said::Done(done)) = &mut reply.event {
                done.session = Some(session.clone());
            }
            reply
        });
        Ok(Some(Box::pin(stream::iter([Ok(first)]).chain(replies))))
    }

    /// Returns whether a statement appears to call a user-defined function, which only a job can run.
    fn calls_user_function(&self, namespace: &str, submission: &pb::SubmitRequest) -> bool {
        let session = submission.session.clone().and_then(|session| Session::try_from(session).ok());
        let mut declarations = self.node.read(|Machine(state)| state.declared.of(namespace));
        declarations.extend(session.unwrap_or_default().temporary);
        let functions = declarations.iter().filter(|declared| declared.kind == ObjectKind::Function);
        let names: Vec<&str> = functions.filter_map(|function| function.name.rsplit('.').next()).collect();
        let is_separator = |character: char| !character.is_alphanumeric() && character != '_';
        let before_parentheses = submission.sql.rsplit('(').skip(1);
        let mut called =
            before_parentheses.filter_map(|text| text.trim_end().trim_end_matches('`').rsplit(is_separator).next());
        called.any(|word| names.iter().any(|name| name.eq_ignore_ascii_case(word)))
    }

    /// Writes the result of `SHOW MATERIALIZED TABLES`.
    pub(super) fn list_tables(
        &self,
        namespace: &str,
        conditions: &BTreeMap<String, String>,
        done: &mut pb::StatementDone,
    ) {
        let mut rows = BTreeMap::new();
        self.node.read(|Machine(state)| {
            for job in state.table_jobs().filter(|job| job.namespace == namespace) {
                let freshness = job.graph.options.checkpoint_interval_ms.unwrap_or_default();
                let freshness = weir_service::units::TimeSpan::ms(freshness).to_string();
                let group = &job.graph.options.table_group;
                for part in state.table_jobs_of(job) {
                    let refreshed = part.refreshed_at.and_then(|at| i64::try_from(at.0).ok());
                    let refreshed = refreshed.and_then(chrono::DateTime::from_timestamp_millis);
                    let refreshed = refreshed.map(|time| time.format("%Y-%m-%dT%H:%M:%SZ").to_string());
                    let row = (part.state.to_string(), freshness.clone(), refreshed, job.id.to_string(), group.clone());
                    rows.extend(part.tables.into_iter().map(|table| (table.name, row.clone())));
                }
            }
        });
        let line = |name: &str, status: &str, freshness: &str, time: &str, job: &str, group: &str| {
            let name = weir_service::escape::one_line(name);
            format!("{job:32}  {status:10}  {freshness:9}  {time:20}  {group:10}  {name}\n")
        };
        done.text = line("table name", "status", "freshness", "refresh time", "job id", "group");
        for (name, (status, freshness, refreshed, job, group)) in rows {
            let [time, shown_group] = [&refreshed, &group].map(|value| value.as_deref().unwrap_or("-"));
            done.text += &line(&name, &status, &freshness, time, &job, shown_group);
            let condition = conditions.get(&name);
            done.text
                .extend(condition.map(|condition| {
                    format!("  {}\n", weir_service::escape::one_line(&format!("{name} {condition}")))
                }));
            let row = json!({
                "table name": name, "status": status, "freshness": freshness, "refresh time": refreshed, "job id": job,
                "group": group, "condition": condition,
            });
            done.rows.push(row.to_string());
        }
    }

    /// Executes a statement about one table on behalf of the session in `submission`.
    pub(super) async fn control_table(
        &self,
        context: &CallContext,
        statement: TableStatement,
        submission: &pb::SubmitRequest,
        done: &mut pb::StatementDone,
    ) -> Result<()> {
        let TableStatement { table, if_exists, action } = statement;
        let namespace = or_default(submission.namespace.clone());
        let holder =
            self.node.read(|Machine(state)| Some(Holder::of(state, state.job_of_table(&namespace, &table)?, &table)));
        let Some(holder) = holder else {
            let missing = Error::not_found(format!("materialized table {table} does not exist"));
            return if if_exists {
                Ok(())
            } else {
                Err(missing.with_hint("SHOW MATERIALIZED TABLES lists the tables."))
            };
        };
        let subject = Subject { namespace: namespace.clone(), target: format!("materialized table {table}") };
        if action == TableAction::Drop {
            let checked = check_drops_tables(&context.caller, &subject.target, &namespace, &holder.owner);
            self.authorizer.audit_denial(context, &subject, checked).await?;
            let named = [CatalogueObject::Materialized(table.clone())];
            self.node.read(|Machine(state)| state.dependencies(&namespace).dropped(&named, false))?;
        }
        if holder.is_group {
            let table = GroupTable { context, submission, job: &holder.job, name: &table };
            return Box::pin(self.control_group_table(table, action, done)).await;
        }
        let job = holder.job.to_string();
        let request =
            pb::JobRequest { request_id: submission.request_id.clone(), job: job.clone(), ..Default::default() };
        if matches!(action, TableAction::Suspend | TableAction::Resume) && !holder.other_outputs.is_empty() {
            done.warnings.push(format!("job {job} also writes {}", holder.other_outputs.join(", ")));
        }
        if matches!(action, TableAction::Alter(_) | TableAction::Drop) {
            self.check_up_to_date(&holder.job, std::slice::from_ref(&table))?;
        }
        match action {
            TableAction::Rename(to) => self.rename_table(context, submission, &table, &to).await?,
            TableAction::ShowDefinition => {
                let definition = move || weir_sql::materialized_definition(&holder.script, holder.catalogue, &table);
                done.text = self.planner.run(&submission.owner, definition).await?;
                done.rows.push(json!({ "result": done.text }).to_string());
            }
            TableAction::Suspend => {
                drop(self.authorizer.ask(&as_call(context, "SuspendJob")?, request, Request::Suspend).await?)
            }
            TableAction::Resume => {
                if holder.state.is_terminal() {
                    self.resume_ended(context, &holder, submission, done).await?;
                }
                Box::pin(self.apply_declarations(context, &holder.job, None, submission, done)).await?
            }
            TableAction::Alter(change) => {
                let script = self.planner.run(&submission.owner, holder.altered_script(&table, Some(change))).await?;
                let edit = ScriptEdit { sql: script, drops_table: false };
                self.replace_script(context, &holder, edit, submission, done).await.map_err(|error| {
                    match error.code {
                        Code::FailedPrecondition if holder.state == JobState::Failed => {
                            error.with_hint("Drop the table and create it again, which recomputes it from its input.")
                        }
                        _ => error,
                    }
                })?;
            }
            TableAction::Drop => {
                if holder.other_outputs.is_empty() {
                    self.drop_job(context, subject, &holder, request).await?;
                } else {
                    let script = self.planner.run(&submission.owner, holder.altered_script(&table, None)).await?;
                    let edit = ScriptEdit { sql: script, drops_table: true };
                    let replaced = self.replace_script(context, &holder, edit, submission, done).await;
                    replaced.map_err(|error| match error.code {
                        Code::InvalidSql => error.with_hint(format!(
                            "Drop the tables that read {table} first, or edit the script of job {job}."
                        )),
                        _ => error,
                    })?;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn drop_job(
        &self,
        context: &CallContext,
        subject: Subject,
        holder: &Holder,
        request: pb::JobRequest,
    ) -> Result<()> {
        let context = as_call(context, "CancelJob")?;
        if !holder.state.is_terminal() {
            self.authorizer.ask(&context, request, Request::Cancel).await?;
        }
        let job = holder.job.clone();
        let is_cancelling = |state: &State| state.jobs.get(&job).is_some_and(|job| job.state == JobState::Cancelling);
        while self.node.read(|Machine(state)| is_cancelling(state)) {
            tokio::time::sleep(UPDATE_INTERVAL).await;
        }
        if self.node.read(|Machine(state)| state.jobs.get(&job).is_some_and(JobRecord::defines_tables)) {
            let leader = self.leader.clone();
            let dropped = async move { ask(&leader, |answer| Event::Request(Request::DropTables(job, answer))).await };
            self.authorizer.audited(&context, subject, dropped).await?;
        }
        Ok(())
    }

    /// Updates the job and waits for the outcome. A failed job is resumed with the script, which may be its repair.
    pub(super) async fn replace_script(
        &self,
        context: &CallContext,
        holder: &Holder,
        edit: ScriptEdit,
        submission: &pb::SubmitRequest,
        done: &mut pb::StatementDone,
    ) -> Result<()> {
        if holder.state == JobState::Failed {
            return self.resume(context, holder, Some(edit), submission, done).await;
        }
        if holder.state.is_terminal() {
            return Err(Error::new(Code::FailedPrecondition, format!("job {} is {}", holder.job, holder.state))
                .with_hint("Run ALTER MATERIALIZED TABLE … RESUME first."));
        }
        let request = pb::UpdateJobRequest {
            request_id: submission.request_id.clone(),
            job: holder.job.to_string(),
            sql: edit.sql,
            options: holder.settings.clone(),
            owner: submission.owner.clone(),
            ..Default::default()
        };
        let (_connected, disconnect) = disconnect::signal();
        let caller = UpdateCaller { caller: context.caller.clone(), disconnect };
        let update = move |request, answer| Request::Update(Box::new(request), caller, answer);
        let mut update = self.authorizer.ask(&as_call(context, "UpdateJob")?, request, update).await?;
        done.warnings.append(&mut update.warnings);
        let number = update.number;
        while update.number == number && !["COMPLETED", "FAILED", "CANCELLED"].contains(&update.state.as_str()) {
            tokio::time::sleep(UPDATE_INTERVAL).await;
            let request = pb::JobRequest { job: holder.job.to_string(), ..Default::default() };
            update =
                self.authorizer.ask(&as_call(context, "DescribeUpdate")?, request, Request::DescribeUpdate).await?;
        }
        match (update.number == number && update.state != "COMPLETED", update.failure) {
            (false, _) => Ok(()),
            (true, Some(failure)) => Err(failure.into()),
            (true, None) => Err(Error::new(Code::Cancelled, format!("the update of job {} was cancelled", holder.job))),
        }
    }

    /// Resumes a job that has ended. Its script is planned again if it has failed or its inputs have been redefined,
    /// because the earlier definitions may no longer work.
    pub(super) async fn resume_ended(
        &self,
        context: &CallContext,
        holder: &Holder,
        submission: &pb::SubmitRequest,
        done: &mut pb::StatementDone,
    ) -> Result<()> {
        if holder.state != JobState::Failed && holder.outdated.is_empty() {
            return self.resume(context, holder, None, submission, done).await;
        }
        let edit = || Some(ScriptEdit { sql: holder.script.clone(), drops_table: false });
        let plan = pb::ResumeJobRequest { plan_only: true, ..holder.resume_request(edit(), submission) };
        let Err(error) = self.ask_to_resume(context, plan).await else {
            return self.resume(context, holder, edit(), submission, done).await;
        };
        // The caller applies the new definitions to a suspended job by an update, which can rebuild state.
        done.warnings.extend((holder.state == JobState::Failed).then(|| keeps_definitions(&error)));
        self.resume(context, holder, None, submission, done).await
    }

    pub(super) async fn resume(
        &self,
        context: &CallContext,
        holder: &Holder,
        edit: Option<ScriptEdit>,
        submission: &pb::SubmitRequest,
        done: &mut pb::StatementDone,
    ) -> Result<()> {
        let resumed = self.ask_to_resume(context, holder.resume_request(edit, submission)).await?;
        done.text = format!("Job {} continues job {}\n", resumed.job_id, holder.job);
        done.warnings.extend(resumed.warnings);
        Ok(())
    }

    async fn ask_to_resume(&self, context: &CallContext, request: pb::ResumeJobRequest) -> Result<pb::SubmitReply> {
        let (_connected, disconnect) = disconnect::signal();
        let caller = UpdateCaller { caller: context.caller.clone(), disconnect };
        let resume = move |request, answer| Request::Resume(Box::new(request), caller, answer);
        self.authorizer.ask(&as_call(context, "ResumeJob")?, request, resume).await
    }
}

/// Returns the warning of a job that runs on although its inputs have been redefined.
pub(super) fn keeps_definitions(reason: &Error) -> String {
    format!(
        "the job keeps its earlier definitions of tables and views: {}; to use the new ones, drop the materialized table and \
         create it again, which reads its input again",
        reason.message
    )
}
