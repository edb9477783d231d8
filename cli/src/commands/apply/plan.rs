//! Decides what a job needs, from its script and from the state that the cluster reports. This module does no I/O.
//!
//! Invariant: a name that has had a job or a snapshot starts with empty state only with the user's consent.

use weir_proto::pb::client::v1 as pb;
use weir_sql::APPLY_DIGEST;
use weir_types::{Code, Error, Result};

use super::script::Script;
use crate::commands::show::{has_ended, job_state};

/// What the cluster knows under a job's name.
#[derive(Debug)]
pub(super) enum Observed {
    Nothing,
    /// No job, but snapshots in the catalogue, of which this is the newest.
    Snapshot {
        id: String,
        directory: String,
    },
    /// No job, but a snapshot that another cluster has left in this directory.
    LostJob(String),
    /// A job that has ended, and that the cluster no longer lists.
    Forgotten(pb::SinkWriter),
    Job(Box<ObservedJob>),
}

/// A job with its scripts.
#[derive(Clone, Debug, Default)]
pub(super) struct ObservedJob {
    pub(super) summary: pb::JobSummary,
    pub(super) current: pb::JobVersion,
    pub(super) past: Vec<pb::JobVersion>,
    /// The latest update.
    pub(super) update: Option<pb::JobUpdate>,
    pub(super) resume_snapshot: Option<String>,
}

/// The next step for a job that has a script.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Unchanged,
    /// Another operation must end first.
    Wait,
    Submit,
    /// The job is updated, after a rescale if its script has another parallelism.
    Update {
        rescale_to: Option<u32>,
    },
    Resume,
    /// The job has no slots, so it cannot be updated. It is suspended, and then resumed with the script.
    Suspend,
    /// The job is suspended, because the directory says so.
    SuspendAsDeclared,
    /// The job is neither started nor resumed, for this reason.
    Keep(&'static str),
}

/// Whether a job should be suspended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspension {
    Wanted,
    Unwanted,
    /// The job stays suspended if it is.
    Respected,
}

/// Whether a run stops the jobs that have no script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pruning {
    Off,
    On,
    /// A new script cannot be started, and it may be the renamed script of such a job.
    Deferred,
}

/// The next step for a job that has no script.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PruneStep {
    /// The job is left alone, for this reason.
    Keep(&'static str),
    Wait,
    Stop,
    /// The job cannot take a savepoint, so it keeps its latest checkpoint.
    Suspend,
}

impl Observed {
    pub(super) fn job(&self) -> Option<&ObservedJob> {
        if let Self::Job(job) = self { Some(job) } else { None }
    }
}

impl ObservedJob {
    /// Returns whether the job is known to have a script or its plan.
    pub(super) fn has_script(&self, script: &Script) -> bool {
        script.matches(&self.current) || script.has_plan_of(&self.summary.id, &self.current)
    }

    /// Returns whether no difference between a script and that of the job is known, apart from its inputs.
    pub(super) fn may_have_script(&self, script: &Script) -> bool {
        script.may_match(&self.current) || script.has_plan_of(&self.summary.id, &self.current)
    }

    /// Returns whether the job has finished, and its own file has not been edited since.
    pub(super) fn has_finished_with(&self, script: &Script) -> bool {
        self.summary.state() == pb::JobState::Finished
            && (self.may_have_script(script) || script.has_own_statements_of(&self.current))
    }

    /// Returns whether the job is being updated, or is about to end.
    pub(super) fn is_in_transition(&self) -> bool {
        let state = self.summary.state();
        let is_updating =
            |update: &pb::JobUpdate| matches!(update.state.as_str(), "SAVING" | "REBUILDING" | "SWITCHING");
        matches!(state, pb::JobState::Stopping | pb::JobState::Cancelling | pb::JobState::Failing)
            || (!has_ended(state) && self.update.as_ref().is_some_and(is_updating))
    }
}

/// Returns the job that a name stands for: the one that has not ended, or else the newest.
///
/// # Errors
/// `FAILED_PRECONDITION` if several have not ended.
pub(super) fn job_named<'a>(jobs: &'a [pb::JobSummary], name: &str) -> Result<Option<&'a pb::JobSummary>> {
    let named = jobs.iter().filter(|job| job.name == name);
    let active: Vec<&str> = named.clone().filter(|job| !has_ended(job.state())).map(|job| job.id.as_str()).collect();
    if active.len() > 1 {
        return Err(Error::new(Code::FailedPrecondition, format!("{} jobs are named {name}", active.len()))
            .with_detail(active.join(", "))
            .with_hint("Stop all but one of them with `weir stop ID`."));
    }
    Ok(named.max_by_key(|job| (!has_ended(job.state()), job.submitted_at_ms)))
}

/// Returns the jobs that have not ended, and have no script.
pub(super) fn undeclared(jobs: &[pb::JobSummary], has_script: impl Fn(&str) -> bool) -> Vec<&pb::JobSummary> {
    jobs.iter().filter(|job| !has_ended(job.state()) && !has_script(&job.name)).collect()
}

/// Returns the next step for a job that should not run, or `None` if it should.
pub(super) fn suspension_step(observed: &Observed, suspension: Suspension) -> Option<Step> {
    match (suspension, observed.job()) {
        (Suspension::Wanted, Some(job)) if job.is_in_transition() => Some(Step::Wait),
        (Suspension::Wanted, Some(job)) if !has_ended(job.summary.state()) => Some(Step::SuspendAsDeclared),
        (Suspension::Wanted, _) => Some(Step::Keep("it is declared as suspended")),
        // A job that has never run was imported, or was suspended in order to be replaced.
        (Suspension::Respected, Some(job))
            if job.summary.state() == pb::JobState::Suspended && job.summary.started_at_ms > 0 =>
        {
            Some(Step::Keep("it was suspended; --resume continues it with its script"))
        }
        _ => None,
    }
}

/// Returns the next step towards running `script` as the job `name`.
///
/// # Errors
/// `FAILED_PRECONDITION` if the job would lose its state, and `may_start_empty` is not set.
pub(super) fn step(name: &str, script: &Script, observed: &Observed, may_start_empty: bool) -> Result<Step> {
    let needs_consent = |problem: String, remedy: &str| {
        if may_start_empty {
            return Ok(Step::Submit);
        }
        Err(Error::new(Code::FailedPrecondition, problem).with_hint(format!("{remedy}{}", consent_hint(name, script))))
    };
    let job = match observed {
        Observed::Nothing => return Ok(Step::Submit),
        // A script keeps naming its first snapshot after the job has taken newer ones.
        Observed::Snapshot { id, directory } if script.starts_from(id) || script.starts_from(directory) => {
            return Ok(Step::Submit);
        }
        Observed::LostJob(directory) if script.starts_from(directory) => return Ok(Step::Submit),
        Observed::Snapshot { id, .. } => {
            let remedy = format!("Restore it once with `weir run -d -s {id} SCRIPT`. ");
            return needs_consent(format!("no job is named {name}, but snapshot {id} has its state"), &remedy);
        }
        Observed::LostJob(directory) => {
            let problem = format!("another cluster has left a snapshot of the job {name} in {directory}");
            return needs_consent(problem, "Run `weir job import`, and then this command again. ");
        }
        Observed::Forgotten(writer) if script.has_finished(writer) => return Ok(Step::Unchanged),
        Observed::Forgotten(writer) => {
            let ending = if writer.finished_digest.is_some() { "finished with another script" } else { "ended" };
            return needs_consent(format!("job {} has {ending}, and has left no state", writer.job_id), "");
        }
        Observed::Job(job) => job,
    };
    let id = &job.summary.id;
    match job.summary.state() {
        _ if job.is_in_transition() => Ok(Step::Wait),
        pb::JobState::Finished if job.has_finished_with(script) => Ok(Step::Unchanged),
        pb::JobState::Finished => needs_consent(
            format!("job {id} has finished, and its script has changed since"),
            "If it need not run again, delete its file. ",
        ),
        state if has_ended(state) && job.resume_snapshot.is_some() => Ok(Step::Resume),
        // The JobManager resumes such a job only if it has never had a snapshot, and otherwise explains the loss.
        pb::JobState::Failed | pb::JobState::Suspended if !may_start_empty => Ok(Step::Resume),
        state if has_ended(state) => {
            let problem = format!("job {id} is {} and has no usable snapshot", job_state(&job.summary));
            needs_consent(problem, &format!("`weir resume {id} --plan` shows the reason. "))
        }
        // A run that was interrupted after it had resumed the job has left its input held.
        _ if job.summary.holds_input => Ok(Step::Update { rescale_to: None }),
        _ if job.has_script(script) => Ok(Step::Unchanged),
        pb::JobState::Created if !job.summary.waiting_for.is_empty() => Ok(Step::Suspend),
        _ => {
            let edited = script.edited_parallelism(&job.current);
            Ok(Step::Update { rescale_to: edited.filter(|edited| *edited != job.summary.parallelism_wanted) })
        }
    }
}

/// Returns whether a script undoes the last change of a job.
pub(super) fn is_revert(script: &Script, job: &ObservedJob) -> bool {
    job.past.first().is_some_and(|previous| script.matches(previous) || script.has_plan_of(&job.summary.id, previous))
}

/// Describes the flag with which a job starts without its state.
pub(super) fn consent_hint(name: &str, script: &Script) -> String {
    let start = script.named_snapshot().map_or("with empty state".to_owned(), |snapshot| format!("from {snapshot}"));
    format!("To start the job {start}, add --start-empty {name}.")
}

/// Returns the next step for a job whose script is not in the directory.
pub(super) fn prune_step(job: &ObservedJob, pruning: Pruning) -> PruneStep {
    // An update by hand drops the digest, but leaves it in the history.
    let was_applied = job.past.iter().chain([&job.current]).any(|version| version.options.contains_key(APPLY_DIGEST));
    if has_ended(job.summary.state()) {
        PruneStep::Keep("it has ended")
    } else if !was_applied {
        PruneStep::Keep("it has no script, but `weir apply` did not deploy it")
    } else if pruning == Pruning::Off {
        PruneStep::Keep("it has no script; --prune stops it")
    } else if pruning == Pruning::Deferred {
        PruneStep::Keep("it has no script, but a new script that may replace it cannot be started")
    } else if job.is_in_transition() {
        PruneStep::Wait
    } else if matches!(job.summary.state(), pb::JobState::Created | pb::JobState::Restarting) {
        PruneStep::Suspend
    } else {
        PruneStep::Stop
    }
}

#[cfg(test)]
mod tests;
