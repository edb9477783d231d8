//! Detects statements that move from one job to another, which would write their output again from the start.
//!
//! The check precedes all changes, because the cluster no longer shows the move once the old job has been updated.

use std::collections::BTreeMap;

use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Error};

use super::deployment::Deployment;
use super::plan::{self, ObservedJob};
use super::{ApplyRun, observe};

/// A script that the cluster does not run yet.
struct ChangedScript<'a> {
    deployment: Deployment<'a>,
    job: Option<ObservedJob>,
}

/// Returns the jobs that take part in a move, each with the error that blocks it. Other errors are left to the deployment.
pub(super) async fn blocked_jobs(run: &ApplyRun<'_>, listed: &[pb::JobSummary]) -> BTreeMap<String, Error> {
    let mut changed = BTreeMap::new();
    for (name, text) in run.directory.scripts.iter().filter(|_| !listed.is_empty()) {
        changed.extend(changed_script(run, listed, name, text).await.map(|script| (name.as_str(), script)));
    }
    let mut blocked = BTreeMap::new();
    for (&name, ChangedScript { deployment, job }) in &changed {
        let has_consent = match job {
            Some(_) => deployment.is_from_now,
            None => run.may_start_empty(name) || deployment.script.named_snapshot().is_some(),
        };
        // A new job that replaces one without a script is a rename, which has its own remedy.
        let may_lose_statements = |other: &str| match changed.get(other) {
            Some(script) => other != name && script.job.is_some(),
            None => job.is_some() && !run.has_script(other),
        };
        if has_consent || !listed.iter().any(|other| may_lose_statements(&other.name)) {
            continue;
        }
        let mut donors = deployment.similar_jobs(&deployment.script.text).await;
        donors.retain(|other| may_lose_statements(other));
        if let Some(job) = job.as_ref().filter(|_| !donors.is_empty()) {
            let known = deployment.similar_jobs(&job.current.sql).await;
            donors.retain(|other| !known.contains(other));
        }
        for donor in donors {
            let error = moved(&donor, name, job.is_some());
            blocked.insert(name.to_owned(), error.clone());
            blocked.insert(donor, error);
        }
    }
    blocked
}

async fn changed_script<'a>(
    run: &'a ApplyRun<'a>,
    listed: &[pb::JobSummary],
    name: &'a str,
    text: &str,
) -> Option<ChangedScript<'a>> {
    let deployment = Deployment::prepare(run, name, text).await.ok()?;
    let job = match plan::job_named(listed, name).ok()? {
        Some(summary) => Some(observe::job(run, &summary.id).await.ok()?),
        None => None,
    };
    let is_changed = job.as_ref().is_none_or(|job| !deployment.script.may_match(&job.current));
    is_changed.then_some(ChangedScript { deployment, job })
}

fn moved(donor: &str, recipient: &str, has_job: bool) -> Error {
    let message =
        format!("job {recipient} would take over a source and a sink of job {donor}, and write its rows again");
    let hint = match has_job {
        true => format!("To write only the results of new rows, add --from-now {recipient}."),
        false => format!(
            "To continue where job {donor} is, run `weir stop {donor}`. In the new script, SET 'execution.savepoint.path' to \
             that savepoint and 'execution.savepoint.ignore-unclaimed-state' to 'true'. To write the rows from the \
             start, add --start-empty {recipient}."
        ),
    };
    Error::new(Code::FailedPrecondition, message).with_hint(hint)
}
