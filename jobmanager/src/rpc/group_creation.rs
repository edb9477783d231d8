//! Executes a session's `CREATE MATERIALIZED TABLE`: adds the tables to their group, or else gives them a job of their own.
//!
//! Invariant: the id of a table follows from the request that created it, so a retry finds the table and changes nothing.

use std::collections::BTreeMap;

use weir_access::{CallContext, Subject};
use weir_coordination::metadata::{JobRecord, State};
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::execute_reply::Event as Said;
use weir_sql::{NewTable, NewTables, Planned, TableDefinition, TableGroup};
use weir_types::access::Role;
use weir_types::declared::ObjectKind;
use weir_types::error::Facts;
use weir_types::ids::{JobId, RequestId};
use weir_types::materialized::{DEFAULT_GROUP, MaterializedTable};
use weir_types::quota::or_default;
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::ask;
use super::group_edits::EditError;
use super::group_turns::GroupKey;
use super::statements::{Replies, Statements, replies};
use crate::cluster::metadata::Machine;
use crate::disconnect;
use crate::event::{Event, Request};
use crate::tables::duplicates;

/// A request that creates tables, with its progress.
struct Creation<'a> {
    context: &'a CallContext,
    submission: &'a pb::SubmitRequest,
    subject: Subject,
    group: GroupKey,
    new: NewTables,
    done: pb::StatementDone,
}

/// The reason why tables are not in their group.
enum Exclusion {
    /// The session differs from the group in this way.
    Session(String),
    /// The job of the group does not accept the definitions.
    Rejected(Error),
}

impl Creation<'_> {
    fn table_id(&self, table: &str) -> String {
        format!("{:016x}", xxh3_64(format!("{}\0{table}", self.submission.request_id).as_bytes()))
    }

    fn add_to(&self, group: &mut TableGroup, definitions: &[TableDefinition]) -> Result<()> {
        definitions.iter().try_for_each(|table| group.add(self.table_id(&table.name), table.clone()))
    }

    /// Returns the job that an earlier attempt of this request has submitted or updated.
    fn earlier_job(&self, state: &State) -> Option<JobId> {
        let request = RequestId::new(self.submission.request_id.as_str()).ok()?;
        let submitted = state.requests.get(&request).and_then(|answered| answered.reply.as_ref().ok()?.job.clone());
        submitted.or_else(|| self.new.tables.iter().find_map(|table| self.job_with_own(state, &table.definition.name)))
    }

    fn job_with_own(&self, state: &State, table: &str) -> Option<JobId> {
        let job = state.job_of_table(&self.group.namespace, table)?;
        MaterializedTable::ids(&job.graph).any(|(_, id)| id == self.table_id(table)).then(|| job.id.clone())
    }

    /// Returns whether `IF NOT EXISTS` skips a table.
    fn is_skipped(&self, state: &State, table: &NewTable) -> bool {
        let namespace = &self.group.namespace;
        let name = &table.definition.name;
        let is_declared = |kind| state.declared.owner(namespace, kind, name).is_some();
        let exists = state.job_of_table(namespace, name).is_some()
            || is_declared(ObjectKind::Table)
            || is_declared(ObjectKind::View);
        table.if_not_exists && exists
    }
}

impl Statements {
    /// Creates the tables of one request.
    pub(super) async fn create_tables(
        &self,
        context: &CallContext,
        new: NewTables,
        submission: &pb::SubmitRequest,
    ) -> Result<Replies> {
        let group = GroupKey {
            namespace: or_default(submission.namespace.clone()),
            owner: or_default(submission.owner.clone()),
            name: new.group.clone().unwrap_or_else(|| DEFAULT_GROUP.to_owned()),
        };
        let subject = Subject { namespace: group.namespace.clone(), target: format!("job {}", new.names()) };
        let is_developer = context.caller.check_role(Role::Developer, &group.namespace);
        self.authorizer.audit_denial(context, &subject, is_developer).await?;
        let done = pb::StatementDone { session: submission.session.clone(), ..Default::default() };
        let mut creation = Creation { context, submission, subject, group, new, done };
        let job = match Box::pin(self.join_group(&mut creation)).await? {
            Ok(job) => job,
            Err(exclusion) => Box::pin(self.create_apart(&mut creation, exclusion)).await?,
        };
        let Creation { new, done, .. } = creation;
        let name = |job: &JobRecord| if GroupKey::of(job).is_some() { new.names() } else { job.name.clone() };
        let started = job.map(|job| pb::StatementJob {
            name: self.read_job(&job, name).unwrap_or_else(|| new.names()),
            job_id: job.to_string(),
            is_endless: true,
            warnings: done.warnings.clone(),
            ..Default::default()
        });
        let done = pb::StatementDone { text: String::new(), ..done };
        Ok(replies(started.map(Said::Job).into_iter().chain([Said::Done(done)]).collect()))
    }

    /// Adds the tables to their group, and returns its job unless all of them are skipped.
    async fn join_group(&self, creation: &mut Creation<'_>) -> Result<Result<Option<JobId>, Exclusion>> {
        let is_done = self.node.read(|Machine(state)| {
            creation.earlier_job(state).is_none()
                && creation.new.tables.iter().all(|table| creation.is_skipped(state, table))
        });
        if is_done {
            return Ok(Ok(None));
        }
        if let Some(obstacle) = &creation.new.obstacle {
            return Ok(Err(Exclusion::Session(obstacle.clone())));
        }
        let turn = self.group_turns.take(&creation.group, format!("the creation of {}", creation.new.names())).await?;
        let job = match self.node.read(|Machine(state)| creation.group.job(state).map(|job| job.id.clone())) {
            Some(job) => self.idle_job(&job).await?,
            None => None,
        };
        if let Some(job) = self.node.read(|Machine(state)| creation.earlier_job(state)) {
            return Ok(Ok(Some(job)));
        }
        let mut tables = creation.new.tables.clone();
        self.node.read(|Machine(state)| tables.retain(|table| !creation.is_skipped(state, table)));
        if tables.is_empty() {
            return Ok(Ok(None));
        }
        creation.new.tables = tables;
        let joined = match job {
            None => self.start_group(creation).await,
            Some(job) => {
                let settings = settings_of(&job);
                if let Some(conflict) = creation.new.conflict_with(&settings) {
                    return Ok(Err(Exclusion::Session(conflict)));
                }
                self.check_up_to_date(&job.id, &[])?;
                let definitions = creation.new.definitions_for(&settings);
                let mut done = std::mem::take(&mut creation.done);
                let add = |group: &mut TableGroup| creation.add_to(group, &definitions);
                let caller = (creation.context, &turn);
                let edited = Box::pin(self.edit_in_turn(caller, &job.id, creation.submission, &mut done, &add)).await;
                creation.done = done;
                edited
            }
        };
        match joined {
            Ok(job) => Ok(Ok(Some(job))),
            Err(EditError::Rejected(error)) => Ok(Err(Exclusion::Rejected(error))),
            Err(EditError::Failed(error)) => Err(error),
        }
    }

    /// Submits the first job of a group, which has the settings of the session.
    async fn start_group(&self, creation: &mut Creation<'_>) -> Result<JobId, EditError> {
        let mut group = TableGroup::new(creation.group.name.clone());
        creation.add_to(&mut group, &creation.new.definitions_for(&creation.new.settings))?;
        let mut options = creation.new.settings.clone();
        options.insert("pipeline.name".to_owned(), creation.group.job_name());
        let request = pb::SubmitRequest {
            sql: group.script(),
            options,
            session: None,
            client: String::new(),
            ..creation.submission.clone()
        };
        let planned = self.plan_for(creation, &request).await;
        let planned = planned.map_err(|error| EditError::of_request(group.localize_error(error)))?;
        let submitted = self.submit_tables(creation, request, planned).await;
        let submitted = submitted.map_err(|error| group.localize_error(error))?;
        let warnings = submitted.warnings.into_iter().filter_map(|warning| group.localize_warning(warning, &[]));
        creation.done.warnings.extend(warnings);
        Ok(JobId::new(submitted.job_id)?)
    }

    /// Submits the statement as a job of its own, unless it names its group.
    async fn create_apart(&self, creation: &mut Creation<'_>, exclusion: Exclusion) -> Result<Option<JobId>> {
        let names = creation.new.names();
        let group = creation.group.name.clone();
        let (reason, rejection) = match exclusion {
            Exclusion::Session(reason) => (reason, None),
            Exclusion::Rejected(error) => (error.message.clone(), Some(error)),
        };
        let excluded = format!("{names} cannot join group {group}: {reason}");
        if creation.new.group.is_some() {
            let hint = "RESET the option, use only persistent objects, or name another group.";
            return Err(rejection.unwrap_or_else(|| Error::new(Code::FailedPrecondition, excluded).with_hint(hint)));
        }
        // Without a client, the planner treats the statement as a script.
        let mut request = pb::SubmitRequest { client: String::new(), ..creation.submission.clone() };
        let is_in_statement = |error: &Error| matches!(error.facts.as_deref(), Some(Facts::Position { .. }));
        let mut planned = match self.plan_for(creation, &request).await {
            Ok(planned) if planned.graph.is_none() => return Ok(None),
            Ok(planned) => planned,
            Err(error) => return Err(rejection.filter(|rejection| !is_in_statement(rejection)).unwrap_or(error)),
        };
        Box::pin(self.resolve_session_restore(creation.context, &mut planned, &mut request)).await?;
        let submitted = self.submit_tables(creation, request, planned).await.map_err(|error| match rejection {
            Some(rejection) => rejection,
            None if error.detail.is_none() => error.with_detail(excluded.clone()),
            None => error,
        })?;
        let warning =
            format!("{excluded}; it runs in a job of its own, so its rows can disagree with those of other tables");
        creation.done.warnings = std::iter::once(warning).chain(submitted.warnings).collect();
        JobId::new(submitted.job_id).map(Some)
    }

    async fn plan_for(&self, creation: &Creation<'_>, request: &pb::SubmitRequest) -> Result<Planned> {
        let planned = self.planner.plan(request, &self.authorizer.reach(creation.context, &request.namespace)).await;
        self.authorizer.audit_denial(creation.context, &creation.subject, planned).await
    }

    /// Submits a job that can start now, and that competes with no other job for a replication slot.
    async fn submit_tables(
        &self,
        creation: &Creation<'_>,
        request: pb::SubmitRequest,
        planned: Planned,
    ) -> Result<pb::SubmitReply> {
        let mut _slot_check = None;
        let is_retry = self.node.read(|Machine(state)| creation.earlier_job(state).is_some());
        if let Some(graph) = planned.graph.as_ref().filter(|_| !is_retry) {
            self.await_slots(graph, None).await?;
            // A restored job replaces the reader of its slots.
            if request.restore_from.is_none() && duplicates::replication_slots(graph).next().is_some() {
                _slot_check = Some(self.group_turns.slot_check.lock().await);
                self.node.read(|Machine(state)| duplicates::check_slots_are_free(state, graph, None))?;
            }
        }
        let _kept = self.planner.keep(&request.request_id, planned);
        let reach = self.authorizer.reach(creation.context, &request.namespace);
        let (_connected, disconnect) = disconnect::signal();
        let leader = self.leader.clone();
        let submit = move |answer| Event::Request(Request::Submit(Box::new(request), reach, disconnect, answer));
        let submitted = async move { ask(&leader, submit).await };
        self.authorizer.audited(creation.context, creation.subject.clone(), submitted).await
    }
}

/// Returns the settings of a job, with those that its stored overrides omit.
fn settings_of(job: &JobRecord) -> BTreeMap<String, String> {
    let mut settings = job.graph.options.overrides.clone();
    settings.insert("parallelism.default".to_owned(), job.parallelism_wanted.to_string());
    settings.extend(job.graph.options.parallelism_min.map(|least| ("parallelism.min".to_owned(), least.to_string())));
    settings
}
