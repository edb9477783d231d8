//! Tests the step that each state of a job leads to.

use pb::JobState;

use super::*;

const TABLE: &str = "CREATE TABLE t (k INT) WITH ('connector' = 'jdbc', 'password' = 'first')";
const INSERT: &str = "INSERT INTO t SELECT 1";
const UPDATE: Step = Step::Update { rescale_to: None };

fn text() -> String {
    format!("SET 'parallelism.default' = '2';\nSET 'table.exec.state.ttl' = '1 h';\n{TABLE};\n{INSERT};")
}

fn script(text: &str) -> Script {
    Script::new("shop", "a", text.to_owned(), &Default::default())
}

/// Returns a job that `weir apply` has deployed, and that has been rescaled since.
fn applied(state: JobState) -> ObservedJob {
    let options = [(APPLY_DIGEST.to_owned(), script(&text()).digest())].into();
    ObservedJob {
        summary: pb::JobSummary { state: state.into(), parallelism_wanted: 7, ..pb::JobSummary::default() },
        current: pb::JobVersion { sql: weir_sql::without_secrets(&text()), options, ..pb::JobVersion::default() },
        ..ObservedJob::default()
    }
}

fn step_of(text: &str, job: &ObservedJob, may_start_empty: bool) -> Option<Step> {
    step("a", &script(text), &Observed::Job(Box::new(job.clone())), may_start_empty).ok()
}

#[test]
fn only_an_edit_of_the_meaning_updates_a_running_job() {
    let job = applied(JobState::Running);
    assert!(!job.current.sql.contains("first"));
    assert_eq!(step_of(&format!("-- A comment.\n{}\n", text()), &job, true), Some(Step::Unchanged));
    for (old, new) in [("SELECT 1", "SELECT 2"), ("first", "second"), ("1 h", "2 h")] {
        assert_eq!(step_of(&text().replace(old, new), &job, false), Some(UPDATE), "{new}");
    }
    assert_eq!(step_of(&text().replace("'2'", "'3'"), &job, false), Some(Step::Update { rescale_to: Some(3) }));
    assert_eq!(step_of(&text().replace("'2'", "'7'"), &job, false), Some(UPDATE));
}

#[test]
fn a_script_that_was_replaced_by_hand_is_restored() {
    let mut job = applied(JobState::Running);
    job.current.sql = job.current.sql.replace("1 h", "2 h");
    assert_eq!(step_of(&text(), &job, false), Some(UPDATE));
}

#[test]
fn a_job_from_the_shell_matches_its_script_and_is_never_pruned() {
    let mut job = applied(JobState::Running);
    job.current.sql = weir_sql::without_secrets(&format!("{TABLE}\n{INSERT}"));
    job.current.options = [("table.exec.state.ttl".to_owned(), "1 h".to_owned())].into();
    // Its password is unknown, and may have been replaced.
    assert!(matches!(step_of(&text(), &job, false), Some(Step::Update { .. })));
    let text = || text().replace(", 'password' = 'first'", "");
    job.current.sql = format!("{TABLE}\n{INSERT}").replace(", 'password' = 'first'", "");
    assert_eq!(step_of(&text(), &job, false), Some(Step::Unchanged));
    assert!(matches!(prune_step(&job, Pruning::On), PruneStep::Keep(_)));
    job.current.options.clear();
    assert!(matches!(step_of(&text(), &job, false), Some(Step::Update { .. })));
}

#[test]
fn an_ended_job_resumes_from_its_snapshot_and_starts_empty_only_with_consent() {
    for state in [JobState::Failed, JobState::Suspended, JobState::Stopped, JobState::Cancelled] {
        let mut job = applied(state);
        let unasked = matches!(state, JobState::Failed | JobState::Suspended).then_some(Step::Resume);
        assert_eq!([false, true].map(|consent| step_of(&text(), &job, consent)), [unasked, Some(Step::Submit)]);
        job.resume_snapshot = Some("sp-1".to_owned());
        assert_eq!(step_of(&text(), &job, true), Some(Step::Resume));
    }
}

#[test]
fn a_finished_job_is_not_run_again() {
    let job = applied(JobState::Finished);
    assert_eq!(step_of(&text(), &job, true), Some(Step::Unchanged));
    assert_eq!(step_of(INSERT, &job, false), None);
}

#[test]
fn a_forgotten_job_is_not_run_again_whatever_happens_to_its_inputs() {
    let forgotten = |finished_digest| Observed::Forgotten(pb::SinkWriter { finished_digest, ..Default::default() });
    let finished = forgotten(Some(format!("{}.earlier-inputs", script(&text()).digest())));
    assert_eq!(step("a", &script(&text()), &finished, true), Ok(Step::Unchanged));
    for observed in [finished, forgotten(None)] {
        let steps = [false, true].map(|consent| step("a", &script(INSERT), &observed, consent).ok());
        assert_eq!(steps, [None, Some(Step::Submit)]);
    }
}

#[test]
fn changed_inputs_update_a_running_job_but_not_a_finished_one() {
    let mut script = script(&text());
    "other".clone_into(&mut script.inputs_digest);
    let step_in = |state| step("a", &script, &Observed::Job(Box::new(applied(state))), false);
    assert_eq!([JobState::Running, JobState::Finished].map(step_in), [Ok(UPDATE), Ok(Step::Unchanged)]);
}

#[test]
fn snapshots_without_a_job_prevent_an_empty_start() {
    let restoring = |path: &str| script(&format!("SET 'execution.savepoint.path' = '{path}'; {INSERT}"));
    let catalogued = Observed::Snapshot { id: "sp-2".to_owned(), directory: "/old/sp-2".to_owned() };
    for observed in [catalogued, Observed::LostJob("/old/sp-2".to_owned())] {
        assert_eq!(step("a", &script(INSERT), &observed, false).unwrap_err().code, Code::FailedPrecondition);
        assert_eq!(step("a", &script(INSERT), &observed, true), Ok(Step::Submit));
        assert_eq!(step("a", &restoring("file:///old/sp-2/"), &observed, false), Ok(Step::Submit));
        assert!(step("a", &restoring("/old/sp-1"), &observed, false).is_err());
    }
}

#[test]
fn a_job_without_slots_is_suspended_instead_of_being_updated_or_stopped() {
    let mut job = applied(JobState::Created);
    job.summary.waiting_for = vec!["slots".to_owned()];
    assert_eq!(step_of(&text(), &job, false), Some(Step::Unchanged));
    assert_eq!(step_of(&text().replace("'2'", "'1'"), &job, false), Some(Step::Suspend));
    assert_eq!(prune_step(&job, Pruning::On), PruneStep::Suspend);
    assert!(matches!(prune_step(&job, Pruning::Deferred), PruneStep::Keep(_)));
}

#[test]
fn an_update_or_a_stop_in_progress_is_awaited() {
    let mut job = applied(JobState::Running);
    assert_eq!(prune_step(&job, Pruning::On), PruneStep::Stop);
    assert!(matches!(prune_step(&job, Pruning::Off), PruneStep::Keep(_)));
    job.update = Some(pb::JobUpdate { state: "SWITCHING".to_owned(), ..pb::JobUpdate::default() });
    for job in [job, applied(JobState::Stopping)] {
        assert_eq!((step_of(&text(), &job, false), prune_step(&job, Pruning::On)), (Some(Step::Wait), PruneStep::Wait));
    }
}

#[test]
fn a_name_stands_for_its_only_active_job() {
    let job = |state: JobState, submitted_at_ms| pb::JobSummary {
        name: "a".to_owned(),
        state: state.into(),
        submitted_at_ms,
        ..pb::JobSummary::default()
    };
    let jobs =
        [job(JobState::Failed, 3), job(JobState::Stopped, 2), job(JobState::Running, 1), job(JobState::Created, 4)];
    let chosen = |count: usize| job_named(&jobs[..count], "a").ok().flatten().map(|job| job.submitted_at_ms);
    assert_eq!([2, 3, 4].map(chosen), [Some(3), Some(1), None]);
}
