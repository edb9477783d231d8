//! The routes that plan, submit, show and control jobs.

use std::collections::BTreeMap;

use axum::http::Method;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};
use weir_api_json::diagnosis::JobDiagnosis;
use weir_api_json::jobs::{Cutover, Job, JobDetail, JobImport, JobLog, JobUpdate, JobVersion, Rescaling, SubmittedJob};
use weir_api_json::snapshots::Snapshot;
use weir_proto::pb::client::v1 as pb;
use weir_types::{Error, Result};

use super::{NameScope, comma_separated};
use crate::http::call::{ApiCall, rpc};
use crate::http::reply::{EncodedJson, Json, Page, decode, list_parameters};
use crate::http::routes::{Empty, Routes};

pub(super) fn register(routes: &mut Routes) {
    routes.add(Method::GET, "/jobs", "ListJobs", "List jobs: active ones first, then newest first", list_jobs);
    routes.add(Method::POST, "/jobs", "Submit", "Submit a script as a job", submit_job);
    routes.add(Method::POST, "/plans", "Explain", "Plan a script without running it", explain_script);
    routes.add(Method::POST, "/restore-plans", "PlanRestore", "Show what a restore would do", plan_restore);
    routes.add(Method::GET, "/jobs/{job}", "DescribeJob", "Show a job", get_job);
    routes.add(Method::GET, "/jobs/{job}/diagnosis", "DescribeJob", "Show a job's rates and problems", get_diagnosis);
    routes.add(
        Method::GET,
        "/jobs/{job}/versions",
        "ListJobVersions",
        "List a job's scripts, newest first",
        list_versions,
    );
    routes.add(Method::GET, "/jobs/{job}/log", "ReadJobLog", "Show a job's latest log events", get_log);
    routes.add(Method::POST, "/job-imports", "ImportJobs", "Import the jobs of a lost cluster", import_jobs);
    routes.add(Method::POST, "/jobs/{job}/cancel", "CancelJob", "Stop a job without a savepoint", cancel_job);
    routes.add(Method::POST, "/jobs/{job}/suspend", "SuspendJob", "End a job and retain its checkpoint", suspend_job);
    routes.add(Method::POST, "/jobs/{job}/resume", "ResumeJob", "Continue a job that has ended", resume_job);
    routes.add(Method::POST, "/jobs/{job}/stop", "StopJob", "Take a savepoint and stop the job", stop_job);
    routes.add(Method::POST, "/jobs/{job}/rescale", "RescaleJob", "Change a job's parallelism", rescale_job);
    routes.add(Method::POST, "/jobs/{job}/update", "UpdateJob", "Replace a running job's script", update_job);
    routes.add(Method::POST, "/jobs/{job}/rollback", "UpdateJob", "Return to a job's previous version", roll_back_job);
    routes.add(Method::POST, "/jobs/{job}/resync", "UpdateJob", "Copy a job's CDC tables again", resync_job);
    routes.add(Method::POST, "/jobs/{job}/cutover", "CutOver", "Copy a database's indexes and sequences", cut_over);
    routes.add(Method::GET, "/jobs/{job}/update", "DescribeUpdate", "Show a job's latest update", get_update);
    routes.add(
        Method::DELETE,
        "/jobs/{job}/update",
        "CancelUpdate",
        "Cancel an update that has not completed",
        cancel_update,
    );
}

list_parameters! {
    struct JobFilter {
        namespace: Option<String>,
        /// States, separated by commas, such as `RUNNING,FAILED`.
        state: Option<String>,
        /// A part of the name, in any case, or a prefix of the id.
        search: Option<String>,
    }
}

async fn list_jobs(call: ApiCall, filter: JobFilter, _: Empty) -> Result<Page<Job>> {
    let range = filter.range()?;
    let states: Vec<_> = comma_separated(filter.state.as_deref()).map(parse_state).collect::<Result<_>>()?;
    let request = pb::ListJobsRequest { namespace: filter.namespace, ..Default::default() };
    let reply = rpc!(call.list_jobs(request))?;
    let mut jobs: Vec<_> =
        reply.jobs.iter().rev().filter(|job| states.is_empty() || states.contains(&job.state())).collect();
    if let Some(search) = filter.search.map(|search| search.to_lowercase()) {
        jobs.retain(|job| job.id.starts_with(&search) || job.name.to_lowercase().contains(&search));
    }
    jobs.sort_by_key(|job| job.ended_at_ms != 0);
    Ok(range.select(jobs.into_iter()))
}

fn parse_state(name: &str) -> Result<pb::JobState> {
    pb::JobState::from_str_name(&name.to_uppercase())
        .ok_or_else(|| Error::invalid(format!("{name:?} is not a job state")))
}

/// A SQL script and the options of its job.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Script {
    sql: String,
    /// The job's name, which overrides `pipeline.name`.
    name: Option<String>,
    /// Overrides `parallelism.default`.
    parallelism: Option<u32>,
    /// Job options, which override the script's SET statements.
    #[serde(default)]
    options: BTreeMap<String, String>,
    /// The id, name or directory of the snapshot to restore.
    restore_from: Option<String>,
    /// Discards state that matches no operator of the script.
    #[serde(default)]
    allow_non_restored_state: bool,
    /// Allows the job to repeat output that is already committed.
    #[serde(default)]
    allow_duplicates: bool,
    /// Selects one job, from 0, of a script that `table.dml-sync` divides into several.
    job_index: Option<u32>,
    #[serde(default)]
    namespace: String,
    #[serde(default)]
    owner: String,
}

impl Script {
    fn into_request(self, call: &ApiCall) -> pb::SubmitRequest {
        let mut options = self.options;
        options.extend(self.name.clone().map(|name| ("pipeline.name".to_owned(), name)));
        options.extend(self.parallelism.map(|count| ("parallelism.default".to_owned(), count.to_string())));
        pb::SubmitRequest {
            request_id: call.request_id(),
            sql: self.sql,
            name: self.name,
            options,
            restore_from: self.restore_from,
            allow_non_restored_state: self.allow_non_restored_state,
            allow_duplicates: self.allow_duplicates,
            job_index: self.job_index,
            namespace: self.namespace,
            owner: self.owner,
            ..Default::default()
        }
    }
}

async fn submit_job(call: ApiCall, _: Empty, script: Script) -> Result<Json<SubmittedJob>> {
    Ok(Json(SubmittedJob::from(&rpc!(call.submit(script.into_request(&call)))?)))
}

/// The execution plan of a script.
#[derive(Serialize, ToSchema)]
struct Plan {
    text: String,
    /// The plan as `weir explain --json` shows it.
    plan: Value,
    warnings: Vec<String>,
    /// The number of jobs that the script runs, one after the other.
    jobs: u32,
}

async fn explain_script(call: ApiCall, _: Empty, script: Script) -> Result<Json<Plan>> {
    let reply = rpc!(call.explain(script.into_request(&call)))?;
    Ok(Json(Plan { plan: decode(&reply.json)?, text: reply.text, warnings: reply.warnings, jobs: reply.jobs }))
}

async fn plan_restore(call: ApiCall, _: Empty, script: Script) -> Result<EncodedJson> {
    Ok(EncodedJson(rpc!(call.plan_restore(script.into_request(&call)))?.json.into()))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct JobParameters {
    /// The namespace in which a name is resolved.
    namespace: Option<String>,
    /// Includes the samples that were taken after this time. 0 selects the whole history.
    history_since_ms: Option<u64>,
}

async fn get_job(call: ApiCall, parameters: JobParameters, _: Empty) -> Result<Json<JobDetail>> {
    Ok(Json(JobDetail::from(&describe(&call, parameters).await?)))
}

async fn get_diagnosis(call: ApiCall, parameters: JobParameters, _: Empty) -> Result<Json<JobDiagnosis>> {
    Ok(Json(JobDiagnosis::from(&describe(&call, parameters).await?.diagnosis.unwrap_or_default())))
}

async fn describe(call: &ApiCall, parameters: JobParameters) -> Result<pb::JobDetail> {
    let JobParameters { namespace, history_since_ms } = parameters;
    rpc!(call.describe_job(pb::JobRequest { job: call.path("job"), namespace, history_since_ms, ..Default::default() }))
}

async fn get_log(call: ApiCall, scope: NameScope, _: Empty) -> Result<Json<JobLog>> {
    let request = pb::JobRequest { job: call.path("job"), namespace: scope.namespace, ..Default::default() };
    Ok(Json(JobLog::from(&rpc!(call.read_job_log(request))?)))
}

async fn list_versions(call: ApiCall, scope: NameScope, _: Empty) -> Result<Page<JobVersion>> {
    let request = pb::JobRequest { job: call.path("job"), namespace: scope.namespace, ..Default::default() };
    Ok(rpc!(call.list_job_versions(request))?.versions.iter().map(JobVersion::from).collect::<Vec<_>>().into())
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct JobImportRequest {
    /// The directories or buckets to search; by default, those of the cluster's checkpoints and savepoints.
    #[serde(default)]
    directories: Vec<String>,
    /// List the jobs and change nothing.
    #[serde(default)]
    dry_run: bool,
}

async fn import_jobs(call: ApiCall, _: Empty, body: JobImportRequest) -> Result<Json<JobImport>> {
    let JobImportRequest { directories, dry_run } = body;
    Ok(Json(JobImport::from(&rpc!(call.import_jobs(pb::ImportJobsRequest { directories, dry_run }))?)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CancelRequest {
    /// Ends the job without waiting for its sinks.
    #[serde(default)]
    force: bool,
}

async fn cancel_job(call: ApiCall, scope: NameScope, body: CancelRequest) -> Result<Json<JobDetail>> {
    let request = pb::JobRequest {
        request_id: call.request_id(),
        job: call.path("job"),
        namespace: scope.namespace,
        force: body.force,
        ..Default::default()
    };
    Ok(Json(JobDetail::from(&rpc!(call.cancel_job(request))?)))
}

async fn suspend_job(call: ApiCall, scope: NameScope, _: Empty) -> Result<Json<JobDetail>> {
    let request = pb::JobRequest { job: call.path("job"), namespace: scope.namespace, ..Default::default() };
    Ok(Json(JobDetail::from(&rpc!(call.suspend_job(request))?)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ResumeRequest {
    /// The whole new script. Without it, the job keeps its plan and settings.
    sql: Option<String>,
    /// Job options that override the new script's `SET` statements.
    #[serde(default)]
    options: BTreeMap<String, String>,
    /// Discards state that matches no operator of the job.
    #[serde(default)]
    allow_non_restored_state: bool,
    /// Accepts an edit that applies only to new rows.
    #[serde(default)]
    from_now: bool,
    /// The CDC tables to copy again instead of resuming their logs. An empty list stands for all of them.
    resync_tables: Option<Vec<String>>,
    /// Only checks the request. The response then names the ended job, and has the warnings of a resume.
    #[serde(default)]
    plan_only: bool,
}

async fn resume_job(call: ApiCall, scope: NameScope, body: ResumeRequest) -> Result<Json<SubmittedJob>> {
    let ResumeRequest { sql, options, allow_non_restored_state, from_now, resync_tables, plan_only } = body;
    let request = pb::ResumeJobRequest {
        plan_only,
        request_id: call.request_id(),
        job: call.path("job"),
        namespace: scope.namespace,
        sql,
        options,
        allow_non_restored_state,
        from_now,
        resync: resync_tables.map(|tables| pb::Resync { tables, prune: false }),
        ..pb::ResumeJobRequest::default()
    };
    Ok(Json(SubmittedJob::from(&rpc!(call.resume_job(request))?)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct StopRequest {
    /// Sends the maximum watermark first, so that every open window fires.
    #[serde(default)]
    drain: bool,
    /// The parent directory of the savepoint.
    directory: Option<String>,
    timeout_ms: Option<u64>,
    #[serde(default)]
    owner: String,
}

async fn stop_job(call: ApiCall, scope: NameScope, body: StopRequest) -> Result<Json<Snapshot>> {
    let StopRequest { drain, directory, timeout_ms, owner } = body;
    let request = pb::StopJobRequest {
        request_id: call.request_id(),
        job: call.path("job"),
        namespace: scope.namespace,
        drain,
        directory,
        timeout_ms,
        owner,
    };
    Ok(Json(Snapshot::from(&rpc!(call.stop_job(request))?)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RescaleRequest {
    parallelism: u32,
}

async fn rescale_job(call: ApiCall, scope: NameScope, body: RescaleRequest) -> Result<Json<Rescaling>> {
    let request = pb::RescaleJobRequest {
        request_id: call.request_id(),
        job: call.path("job"),
        namespace: scope.namespace,
        parallelism: body.parallelism,
    };
    Ok(Json(Rescaling::from(&rpc!(call.rescale_job(request))?)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UpdateRequest {
    /// The whole new script.
    sql: String,
    /// Job options that override the script's `SET` statements.
    #[serde(default)]
    options: BTreeMap<String, String>,
    /// Return the plan and change nothing.
    #[serde(default)]
    plan_only: bool,
    /// Keep all compatible state, and apply the edit to new rows only.
    #[serde(default)]
    from_now: bool,
    /// Resume the job first if it has failed, or was suspended or stopped. The result then has the id of the new job.
    #[serde(default)]
    resume: bool,
    /// The lifetime of the savepoint of the old version; one hour by default.
    keep_savepoint_ms: Option<u64>,
}

async fn update_job(call: ApiCall, scope: NameScope, body: UpdateRequest) -> Result<Json<JobUpdate>> {
    let UpdateRequest { sql, options, plan_only, from_now, resume, keep_savepoint_ms } = body;
    let request = pb::UpdateJobRequest {
        request_id: call.request_id(),
        job: call.path("job"),
        namespace: scope.namespace,
        sql,
        options,
        plan_only,
        from_now,
        resumes: resume,
        keep_savepoint_ms,
        ..Default::default()
    };
    Ok(Json(JobUpdate::from(&rpc!(call.update_job(request))?)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RollbackRequest {
    /// Return the plan and change nothing.
    #[serde(default)]
    plan_only: bool,
    /// Keep all compatible state, and apply the previous version to new rows only.
    #[serde(default)]
    from_now: bool,
    /// Resume the job first if it has failed, or was suspended or stopped. The result then has the id of the new job.
    #[serde(default)]
    resume: bool,
    /// The lifetime of the savepoint of the current version; one hour by default.
    keep_savepoint_ms: Option<u64>,
}

async fn roll_back_job(call: ApiCall, scope: NameScope, body: RollbackRequest) -> Result<Json<JobUpdate>> {
    let RollbackRequest { plan_only, from_now, resume, keep_savepoint_ms } = body;
    let request = pb::UpdateJobRequest {
        request_id: call.request_id(),
        job: call.path("job"),
        namespace: scope.namespace,
        rollback: true,
        plan_only,
        from_now,
        resumes: resume,
        keep_savepoint_ms,
        ..Default::default()
    };
    Ok(Json(JobUpdate::from(&rpc!(call.update_job(request))?)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ResyncRequest {
    /// The names of the tables in the script; all CDC tables by default.
    #[serde(default)]
    tables: Vec<String>,
    /// Also delete the rows of the targets that the job has not written.
    #[serde(default)]
    prune: bool,
    /// Return the plan and change nothing.
    #[serde(default)]
    plan_only: bool,
}

async fn resync_job(call: ApiCall, scope: NameScope, body: ResyncRequest) -> Result<Json<JobUpdate>> {
    let ResyncRequest { tables, prune, plan_only } = body;
    let request = pb::UpdateJobRequest {
        request_id: call.request_id(),
        job: call.path("job"),
        namespace: scope.namespace,
        resync: Some(pb::Resync { tables, prune }),
        plan_only,
        ..Default::default()
    };
    Ok(Json(JobUpdate::from(&rpc!(call.update_job(request))?)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CutoverRequest {
    /// Return the statements and change nothing.
    #[serde(default)]
    plan_only: bool,
    /// Do not compare the rows of the targets with those of the source.
    #[serde(default)]
    skip_comparison: bool,
    /// Accept unique constraints that the target enforces differently, or not at all.
    #[serde(default)]
    allow_differences: bool,
}

async fn cut_over(call: ApiCall, scope: NameScope, body: CutoverRequest) -> Result<Json<Cutover>> {
    let CutoverRequest { plan_only, skip_comparison, allow_differences } = body;
    let request = pb::CutOverRequest {
        job: call.path("job"),
        namespace: scope.namespace,
        plan_only,
        skip_comparison,
        allow_differences,
    };
    Ok(Json(Cutover::from(&rpc!(call.cut_over(request))?)))
}

async fn get_update(call: ApiCall, scope: NameScope, _: Empty) -> Result<Json<JobUpdate>> {
    let request = pb::JobRequest { job: call.path("job"), namespace: scope.namespace, ..Default::default() };
    Ok(Json(JobUpdate::from(&rpc!(call.describe_update(request))?)))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct CancelUpdateParameters {
    /// The namespace in which a name is resolved.
    namespace: Option<String>,
    /// Cancels the update even if a table may keep rows of the new version.
    #[serde(default)]
    force: bool,
}

async fn cancel_update(call: ApiCall, parameters: CancelUpdateParameters, _: Empty) -> Result<Json<JobUpdate>> {
    let CancelUpdateParameters { namespace, force } = parameters;
    let request = pb::JobRequest { job: call.path("job"), namespace, force, ..Default::default() };
    Ok(Json(JobUpdate::from(&rpc!(call.cancel_update(request))?)))
}
