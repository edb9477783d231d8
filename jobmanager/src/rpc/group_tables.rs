//! Executes the statements about one existing table of a group.
//!
//! Invariant: a group's job is suspended only if all of its tables are.

use std::collections::BTreeSet;

use serde_json::json;
use weir_access::CallContext;
use weir_coordination::metadata::{Declare, JobRecord, with_dependants};
use weir_proto::pb::client::v1 as pb;
use weir_sql::{DefinitionChange, TableAction, TableDefinition, TableGroup};
use weir_types::ids::{JobId, RequestId};
use weir_types::materialized::MaterializedTable;
use weir_types::{Code, Error, Result};

use super::ask;
use super::group_edits::dropped;
use super::job_statements::as_call;
use super::statements::Statements;
use super::table_statements::Holder;
use crate::access::idempotency::DECLARATION_PREFIX;
use crate::cluster::metadata::Machine;
use crate::event::{Event, Request};

/// A table of a group, with the caller of the statement about it.
#[derive(Clone, Copy)]
pub(super) struct GroupTable<'a> {
    pub(super) context: &'a CallContext,
    pub(super) submission: &'a pb::SubmitRequest,
    pub(super) job: &'a JobId,
    pub(super) name: &'a str,
}

impl Statements {
    /// Executes a statement about a table of a group. The caller has checked the right to drop it.
    pub(super) async fn control_group_table(
        &self,
        table: GroupTable<'_>,
        action: TableAction,
        done: &mut pb::StatementDone,
    ) -> Result<()> {
        match action {
            TableAction::ShowDefinition => {
                let script = self.read_job(table.job, |job| job.sql.clone()).ok_or_else(|| dropped(table.job))?;
                let group = self.definitions_of(&script, &table.submission.owner).await?;
                done.text = definition(&group, table.name)?.statement();
                done.rows.push(json!({ "result": done.text }).to_string());
                Ok(())
            }
            TableAction::Suspend => self.suspend_table(table, done).await,
            TableAction::Resume => self.resume_table(table, done).await,
            TableAction::Alter(change) => self.change_table(table, Some(change), done).await,
            TableAction::Rename(to) => self.rename_table(table.context, table.submission, table.name, &to).await,
            TableAction::Drop => self.change_table(table, None, done).await,
        }
    }

    /// Alters a table, or drops it if there is no `change`.
    async fn change_table(
        &self,
        table: GroupTable<'_>,
        change: Option<DefinitionChange>,
        done: &mut pb::StatementDone,
    ) -> Result<()> {
        let GroupTable { context, submission, job, name } = table;
        let edit = |group: &mut TableGroup| match &change {
            Some(change) => group.alter(name, change.clone()),
            None => group.remove(name).map(drop),
        };
        let turn = self.take_turn(job, format!("a change of {name}")).await?;
        self.check_up_to_date(job, &[name.to_owned()])?;
        Box::pin(self.edit_in_turn((context, &turn), job, submission, done, &edit)).await?;
        if submission.request_id.is_empty() {
            return Ok(());
        }
        // A retry finds this entry, and so cannot undo a later statement or drop a later table of the same name.
        let request = RequestId::new(format!("{DECLARATION_PREFIX}{}", submission.request_id))?;
        let pb::SubmitRequest { namespace, owner, .. } = submission.clone();
        let declare = Box::new(Declare { request: Some(request), namespace, owner, changes: Vec::new() });
        let _has_taken_effect = ask(&self.leader, |answer| Event::Request(Request::Declare(declare, answer))).await;
        Ok(())
    }

    async fn suspend_table(&self, table: GroupTable<'_>, done: &mut pb::StatementDone) -> Result<()> {
        let GroupTable { context, job, name, .. } = table;
        let _turn = self.take_turn(job, format!("the suspension of {name}")).await?;
        let job = self.read_job(job, JobRecord::clone).ok_or_else(|| dropped(job))?;
        let own = stored_table(&job, name)?;
        let mut dependants = with_dependants(&job.graph, &own);
        let is_whole_group = dependants.len() == MaterializedTable::names(&job.graph).count();
        dependants.retain(|dependant| dependant != name);
        if !dependants.is_empty() {
            done.warnings.push(format!("the tables that read {name} are suspended too: {}", dependants.join(", ")));
        }
        // This needs neither a snapshot nor the end of an update, so it also ends a job that makes no progress.
        if is_whole_group {
            return self.suspend_group(context, &job.id).await;
        }
        let job = self.idle_job(&job.id).await?.ok_or_else(|| dropped(&job.id))?;
        self.set_suspended(context, &job, &own, true).await?;
        self.suspend_if_unused(context, &job.id).await
    }

    async fn resume_table(&self, table: GroupTable<'_>, done: &mut pb::StatementDone) -> Result<()> {
        let GroupTable { context, submission, job, name } = table;
        let turn = self.take_turn(job, format!("the resumption of {name}")).await?;
        let mut job = self.read_job(job, JobRecord::clone).ok_or_else(|| dropped(job))?;
        let own = stored_table(&job, name)?;
        if job.state.is_terminal() {
            let holder = self.node.read(|Machine(state)| Holder::of(state, &job, name));
            self.resume_ended(context, &holder, submission, done).await?;
            job = self.read_job(&job.id, JobRecord::clone).ok_or_else(|| dropped(&job.id))?;
        }
        if job.table_suspensions().any(|(suspended, _)| suspended == name) {
            self.set_suspended(context, &job, &own, false).await?;
        }
        Box::pin(self.apply_declarations(context, &job.id, Some(&turn), submission, done)).await?;
        let mut others = suspended_tables(&job).into_iter().filter(|other| other.name != name);
        if let Some(input) = others.find(|other| with_dependants(&job.graph, other).contains(&own.name)) {
            done.warnings.push(format!("{name} is not refreshed until you resume its input {}", input.name));
        }
        Ok(())
    }

    /// Resumes every table that a statement has suspended.
    pub(super) async fn release_all_tables(&self, context: &CallContext, job: &JobRecord) -> Result<()> {
        for table in suspended_tables(job) {
            self.set_suspended(context, job, &table, false).await?;
        }
        Ok(())
    }

    /// Suspends the tables of an ended job one by one, so that they stay suspended when the job is resumed.
    pub(super) async fn hold_all_tables(&self, context: &CallContext, job: &JobRecord) -> Result<()> {
        let mut frozen = frozen_tables(job);
        // Inputs precede their readers, which therefore need no suspension of their own.
        for table in MaterializedTable::all(&job.graph) {
            if !frozen.contains(&table.name) {
                self.set_suspended(context, job, &table, true).await?;
                frozen.extend(with_dependants(&job.graph, &table));
            }
        }
        Ok(())
    }

    /// Suspends a job, or its successor, if no reader sees its newer rows.
    pub(super) async fn suspend_if_unused(&self, context: &CallContext, job: &JobId) -> Result<()> {
        let unused = self.read_job(job, |job| (!job.state.is_terminal() && is_all_frozen(job)).then(|| job.id.clone()));
        match unused.flatten() {
            Some(job) => self.suspend_group(context, &job).await,
            None => Ok(()),
        }
    }

    async fn suspend_group(&self, context: &CallContext, job: &JobId) -> Result<()> {
        let request = pb::JobRequest { job: job.to_string(), ..Default::default() };
        self.authorizer.ask(&as_call(context, "SuspendJob")?, request, Request::Suspend).await.map(drop)
    }

    /// Suspends or resumes one table, with the rights that the same change of its job requires.
    async fn set_suspended(
        &self,
        context: &CallContext,
        job: &JobRecord,
        table: &MaterializedTable,
        is_suspended: bool,
    ) -> Result<()> {
        let context = as_call(context, if is_suspended { "SuspendJob" } else { "ResumeJob" })?;
        let table_id = table.id.clone().ok_or_else(|| Error::internal("a table of a group has no id"))?;
        let what = format!("materialized table {}", table.name);
        let permitted = if is_suspended { Ok(()) } else { context.caller.check_own(&what, Some(&job.owner)) };
        let request = pb::JobRequest { job: job.id.to_string(), ..Default::default() };
        let leader = self.leader.clone();
        let job = job.id.clone();
        let change = async move {
            permitted?;
            ask(&leader, |to| Event::Request(Request::SuspendTable { job, table_id, is_suspended, to })).await
        };
        self.authorizer.pass(&context, request, |_| change).await
    }
}

/// Returns whether a job has suspended tables, and all others depend on them.
pub(super) fn is_all_frozen(job: &JobRecord) -> bool {
    let frozen = frozen_tables(job);
    !frozen.is_empty() && MaterializedTable::names(&job.graph).all(|name| frozen.contains(name))
}

/// Returns the names of a job's suspended tables and of their dependants.
pub(super) fn frozen_tables(job: &JobRecord) -> BTreeSet<String> {
    suspended_tables(job).iter().flat_map(|table| with_dependants(&job.graph, table)).collect()
}

fn suspended_tables(job: &JobRecord) -> Vec<MaterializedTable> {
    if job.suspended_tables.is_empty() {
        return Vec::new();
    }
    let is_suspended = |id: &String| job.suspended_tables.contains_key(id);
    MaterializedTable::all(&job.graph).into_iter().filter(|table| table.id.as_ref().is_some_and(is_suspended)).collect()
}

pub(super) fn stored_table(job: &JobRecord, name: &str) -> Result<MaterializedTable> {
    let found = MaterializedTable::all(&job.graph).into_iter().find(|table| table.name == name);
    found.filter(|_| job.defines_tables()).ok_or_else(|| missing(name))
}

fn definition<'a>(group: &'a TableGroup, name: &str) -> Result<&'a TableDefinition> {
    group.get(name).ok_or_else(|| missing(name))
}

fn missing(name: &str) -> Error {
    Error::new(Code::NotFound, format!("materialized table {name} does not exist"))
}
