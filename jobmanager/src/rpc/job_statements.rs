//! Executes `SHOW JOBS` and `STOP JOB`, and applies the SQL options that restore a snapshot.
//!
//! Invariant: each of these is authorised and audited as the call that does the same, so SQL grants no further rights.

use serde_json::json;
use weir_access::{CallContext, calls};
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::execute_reply::Event as Said;
use weir_sql::{JobStatement, Planned, RESTORE_PATHS};
use weir_types::quota::or_default;
use weir_types::{Error, Result};

use super::statements::{Replies, Statements, replies};

impl Statements {
    /// Executes a statement about jobs on behalf of the session in `submission`.
    pub(super) async fn control_jobs(
        &self,
        context: &CallContext,
        statement: JobStatement,
        submission: pb::SubmitRequest,
    ) -> Result<Replies> {
        let pb::SubmitRequest { request_id, owner, namespace, session, .. } = submission.clone();
        let namespace = (!namespace.is_empty()).then_some(namespace);
        let mut done = pb::StatementDone { session, ..Default::default() };
        match statement {
            JobStatement::Show => {
                let request = pb::ListJobsRequest { namespace, ..Default::default() };
                list(&self.authorizer.jobs(&as_call(context, "ListJobs")?, request).await?.jobs, &mut done);
            }
            JobStatement::ShowTables => {
                let namespace = or_default(submission.namespace);
                self.list_tables(&namespace, &self.table_conditions(context, &namespace).await, &mut done);
            }
            JobStatement::CreateTables(tables) => {
                return Box::pin(self.create_tables(context, tables, &submission)).await;
            }
            JobStatement::Table(statement) => {
                Box::pin(self.control_table(context, statement, &submission, &mut done)).await?
            }
            JobStatement::Wait(position) => Box::pin(self.wait_for(submission.namespace, position)).await?,
            JobStatement::Index(statement) => {
                Box::pin(self.change_indexes(context, statement, &submission, &mut done)).await?
            }
            JobStatement::Cancel(job) => {
                let request = pb::JobRequest { request_id, job, namespace, ..Default::default() };
                let detail = Box::pin(self.cancel_job(&as_call(context, "CancelJob")?, request)).await?;
                let id = detail.summary.unwrap_or_default().id;
                done.text = format!("Job {id} is cancelled without a savepoint\n");
                done.rows.push(json!({ "job id": id }).to_string());
            }
            JobStatement::Stop { job, drain } => {
                let request = pb::StopJobRequest { request_id, job, drain, owner, namespace, ..Default::default() };
                let pb::Snapshot { id, job, directory, .. } =
                    Box::pin(self.stop_job(&as_call(context, "StopJob")?, request)).await?;
                done.text = format!("Job {job} stopped with savepoint {id} in {directory}\n");
                done.rows.push(json!({ "job id": job, "savepoint": id, "savepoint path": directory }).to_string());
            }
        }
        Ok(replies(vec![Said::Done(done)]))
    }

    /// Copies the restore options of a script into its request, which the caller must authorise afterwards. Only a script
    /// that mentions these options is planned for this purpose.
    pub(super) async fn resolve_script_restore(
        &self,
        context: &CallContext,
        request: &mut pb::SubmitRequest,
    ) -> Result<()> {
        let is_mentioned = |key: &str| {
            let session_keys = request.session.iter().flat_map(|session| session.settings.keys());
            request.options.keys().chain(session_keys).chain([&request.sql]).any(|text| text.contains(key))
        };
        if !RESTORE_PATHS.into_iter().chain([".ignore-unclaimed-state"]).any(is_mentioned) {
            return Ok(());
        }
        let mut trial = pb::SubmitRequest { request_id: String::new(), restore_from: None, ..request.clone() };
        let subject = self.authorizer.admit(context, &mut trial).await?;
        self.leader.events().await?;
        let planned = self.planner.plan(&trial, &self.authorizer.reach(context, &trial.namespace)).await;
        apply_restore_options(&self.authorizer.audit_denial(context, &subject, planned).await?, request)
    }

    /// Copies the restore options of a session into the submission of an INSERT, and authorises the restore.
    pub(super) async fn resolve_session_restore(
        &self,
        context: &CallContext,
        planned: &mut Planned,
        submission: &mut pb::SubmitRequest,
    ) -> Result<()> {
        apply_restore_options(planned, submission)?;
        let Some(snapshot) = &submission.restore_from else { return Ok(()) };
        planned
            .warnings
            .push(format!("the job starts from {snapshot}, as will every later INSERT until you RESET the option"));
        let mut request = pb::SubmitRequest { request_id: String::new(), client: String::new(), ..submission.clone() };
        self.authorizer.admit(&as_call(context, "Submit")?, &mut request).await?;
        submission.restore_from = request.restore_from;
        Ok(())
    }
}

/// Sets the snapshot of a request, unless the request names one itself.
fn apply_restore_options(planned: &Planned, request: &mut pb::SubmitRequest) -> Result<()> {
    if planned.restore.snapshot.is_some() && planned.jobs > 1 {
        return Err(Error::invalid(format!("the script runs as {} jobs, but a snapshot restores one", planned.jobs))
            .with_hint("Put the restored INSERT into a script of its own."));
    }
    request.restore_from = request.restore_from.take().or_else(|| planned.restore.snapshot.clone());
    request.allow_non_restored_state |= planned.restore.allow_non_restored_state;
    Ok(())
}

/// Returns the context that the caller would have in the call `name`.
pub(super) fn as_call(context: &CallContext, name: &str) -> Result<CallContext> {
    let call = calls::find(calls::CLIENT, name).ok_or_else(|| Error::internal(format!("there is no call {name}")))?;
    Ok(CallContext { call, ..context.clone() })
}

/// Writes the result of `SHOW JOBS`, with Flink's column names.
fn list(jobs: &[pb::JobSummary], done: &mut pb::StatementDone) {
    let line = |id: &str, status: &str, start: &str, name: &str| format!("{id:32}  {status:10}  {start:20}  {name}\n");
    done.text = line("job id", "status", "start time", "job name");
    for job in jobs {
        let status = job.state().as_str_name();
        let start = i64::try_from(job.submitted_at_ms).ok().and_then(chrono::DateTime::from_timestamp_millis);
        let start = start.unwrap_or_default().format("%Y-%m-%dT%H:%M:%SZ").to_string();
        done.text += &line(&job.id, status, &start, &weir_service::escape::one_line(&job.name));
        let row = json!({ "job id": job.id, "job name": job.name, "status": status, "start time": start });
        done.rows.push(row.to_string());
    }
}
