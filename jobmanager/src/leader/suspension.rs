//! Suspends a job, builds the submission that resumes one, and describes these remedies to users.

use weir_coordination::leader;
use weir_coordination::metadata::{Command, JobRecord, RecoveryPoint, Remedy, Reply, State};
use weir_coordination::update::Resync;
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::resume_job_request::Inheritance;
use weir_types::ids::JobId;
use weir_types::job::{JobChange, JobState};
use weir_types::migration::Tolerance;
use weir_types::restore::ClaimMode;
use weir_types::{Code, Error, Result};

use super::context::Context;
use super::diagnosis::Samples;
use super::pending::answer;
use super::{Then, jobs, views};
use crate::cluster::metadata;
use crate::event::Answer;
use crate::planning::{JobOrigin, JobPlan, stored};

/// The prefixes of the settings that concern a restore.
const RESTORE_OPTIONS: [&str; 2] = ["execution.state-recovery.", "execution.savepoint."];
const PARALLELISM: &str = "parallelism.default";

pub(super) fn suspend(cx: &mut Context, request: &pb::JobRequest, to: Answer<pb::JobDetail>) {
    match jobs::requested_job(cx, request) {
        Ok(job) => {
            let command = Command::ChangeJob { job: job.clone(), change: JobChange::Suspend, failure: None };
            cx.commit(command, Then::Suspended(job, to));
        }
        Err(error) => answer(to, Err(error)),
    }
}

pub(super) fn on_suspended(cx: &mut Context, samples: &Samples, job: &JobId, reply: Reply, to: Answer<pb::JobDetail>) {
    if let Err(error) = reply {
        return answer(to, Err(error));
    }
    cx.dispatch(leader::Event::Committed(leader::Then::Changed(job.clone()), reply));
    answer(to, views::job_view(cx, samples, job, None));
}

/// Builds the submission of the job that continues `job` from `point`.
pub(super) fn successor(
    job: &JobRecord,
    point: Option<&RecoveryPoint>,
    request: pb::ResumeJobRequest,
) -> Result<(pb::SubmitRequest, JobOrigin)> {
    let inheritance = request.inheritance();
    let pb::ResumeJobRequest {
        request_id,
        sql,
        mut options,
        mut allow_non_restored_state,
        from_now,
        resync,
        new_name,
        holds_input,
        ..
    } = request;
    let name = new_name.unwrap_or_else(|| job.name.clone());
    check_inheritance(job, inheritance, &name, sql.is_some())?;
    if let Some(resync) = &resync {
        check_resync(job, resync, sql.is_some() || !options.is_empty())?;
    }
    if holds_input && (sql.is_some() || resync.is_some() || job.import.is_some()) {
        return Err(Error::invalid("only a job that keeps its plan can hold its input"));
    }
    let tolerance = if from_now || allow_non_restored_state { Tolerance::FromNow } else { Tolerance::Exact };
    let origin = if let Some(sql) = &sql {
        let mut assigned = weir_sql::assigned_settings(sql);
        // A setting that the new script assigns has been moved there, and consent applies to only one restore.
        let is_kept =
            |key: &str| !assigned.contains_key(key) && RESTORE_OPTIONS.iter().all(|prefix| !key.starts_with(prefix));
        options =
            job.graph.options.overrides.clone().into_iter().filter(|(key, _)| is_kept(key)).chain(options).collect();
        // The job keeps its parallelism, which a rescale may have changed, unless the script's value has been edited.
        if let Some(value) = assigned.remove(PARALLELISM)
            && weir_sql::assigned_settings(&job.sql).get(PARALLELISM) != Some(&value)
        {
            options.entry(PARALLELISM.to_owned()).or_insert(value);
        }
        JobOrigin::ChangedJob(job.id.clone(), tolerance, inheritance)
    } else if job.import.is_some() {
        // The plan in a snapshot lacks most options, so the stored script is planned again.
        options = job.graph.options.overrides.clone().into_iter().chain(options).collect();
        JobOrigin::ChangedJob(job.id.clone(), tolerance, inheritance)
    } else if options.is_empty() {
        // Consent to drop state applies only to the snapshot for which it was given.
        let repeats_restore = point.is_some_and(|point| !point.own);
        allow_non_restored_state |=
            repeats_restore && job.restore.as_ref().is_some_and(|restore| restore.allow_non_restored_state);
        let mut plan = stored_plan(job)?;
        plan.graph.name.clone_from(&name);
        plan.graph.options.holds_input = holds_input;
        if !repeats_restore {
            stored::withdraw_consent(&mut plan.graph);
        }
        if let Some(resync) = resync {
            Resync { is_resumed: true, ..Resync::default() }.halt_sources(&mut plan.graph, &resync.tables)?;
        }
        JobOrigin::UnchangedJob(job.id.clone(), Box::new(plan))
    } else {
        return Err(Error::invalid("options can be changed only together with a script")
            .with_hint("Pass the job's script too."));
    };
    options.insert("pipeline.name".to_owned(), name);
    options.entry(PARALLELISM.to_owned()).or_insert_with(|| job.parallelism_wanted.to_string());
    if let Some(least) = job.graph.options.parallelism_min {
        options.entry("parallelism.min".to_owned()).or_insert_with(|| least.to_string());
    }
    let request = pb::SubmitRequest {
        request_id,
        sql: sql.unwrap_or_else(|| job.sql.clone()),
        options,
        restore_from: point.map(RecoveryPoint::name),
        allow_non_restored_state,
        allow_duplicates: job.allow_duplicates,
        owner: job.owner.clone(),
        namespace: job.namespace.clone(),
        ..pb::SubmitRequest::default()
    };
    Ok((request, origin))
}

/// Checks a request that renames a job, or continues only some of its statements.
fn check_inheritance(job: &JobRecord, inheritance: Inheritance, name: &str, has_script: bool) -> Result<()> {
    if name.is_empty() && !job.name.is_empty() {
        return Err(Error::invalid("the new name of the job is empty"));
    }
    if job.graph.options.table_group.is_some() && (name != job.name || inheritance != Inheritance::All) {
        return Err(Error::invalid("the job of a group of materialized tables cannot be renamed or split"));
    }
    if inheritance != Inheritance::All && !has_script {
        return Err(Error::invalid("only a script can continue some of a job's statements"));
    }
    // Any other job may have written rows after its snapshot, which only its successor can undo.
    if inheritance == Inheritance::Part && job.state != JobState::Stopped {
        let message = format!("job {} is {}, and only a stopped job can be split", job.id, job.state);
        return Err(Error::new(Code::FailedPrecondition, message)
            .with_hint(format!("Continue it with `weir resume {}` first.", job.id)));
    }
    Ok(())
}

/// Checks a request to resume a job with halted tables, which the leader then copies again.
fn check_resync(job: &JobRecord, resync: &pb::Resync, has_script: bool) -> Result<()> {
    if has_script || job.import.is_some() {
        return Err(Error::invalid("a resync takes no script, and needs a job that has run in this cluster"));
    }
    if resync.prune {
        return Err(Error::new(Code::FailedPrecondition, "only a running job can prune its targets")
            .with_hint("Run `weir resync` without --prune first."));
    }
    Ok(())
}

/// Returns the record of an ended job as its successor would have it, so that an update can be planned in advance.
pub(super) fn as_resumed(job: JobRecord) -> Result<JobRecord> {
    if job.import.is_some() || job.graph.options.table_group.is_some() || job.state == JobState::Finished {
        let message = format!("job {} is {}, and cannot be resumed by an update", job.id, job.state);
        return Err(Error::new(Code::FailedPrecondition, message).with_hint("Run `weir resume` first."));
    }
    let mut graph = stored_plan(&job)?.graph;
    graph.options.holds_input = true;
    let mut resumed = JobRecord { graph, state: JobState::Created, failures: Default::default(), ..job };
    resumed.output.ending = None;
    Ok(resumed)
}

/// Returns a job's plan at its target parallelism.
fn stored_plan(job: &JobRecord) -> Result<JobPlan> {
    if job.has_shadows() {
        let message = format!("job {} ended while an update was rebuilding its state", job.id);
        let hint = "Resume it with the old script, which `weir job script` prints. The unfinished rebuild is dropped.";
        return Err(Error::new(Code::FailedPrecondition, message).with_hint(hint));
    }
    let graph = stored::redeployed(&job.graph, job.parallelism_wanted)?;
    Ok(JobPlan { graph, explain: job.plan.clone(), warnings: Vec::new(), claim_mode: ClaimMode::NoClaim })
}

/// Describes the commands that repair or continue a job, if it needs any.
pub(super) fn remedy_view(state: &State, job: &JobRecord) -> Option<String> {
    let id = &job.id;
    Some(match state.remedy(job, metadata::now())? {
        Remedy::Suspend => format!(
            "If the job does not recover, `weir suspend {id}` ends it and retains its latest checkpoint, and \
             `weir resume {id} [SCRIPT]` continues it."
        ),
        Remedy::Resume(point) => format!("`weir resume {id} [SCRIPT]` continues the job from {}.", point.name()),
    })
}
