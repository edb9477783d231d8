//! Tests how a job's record and diagnosis reach the policy.

use weir_types::deployment::Placement;
use weir_types::ids::{ChainId, SubtaskIndex, TaskManagerId};
use weir_types::restore::ClaimMode;

use super::*;
use crate::diagnosis::{Finding, Measurements, Severity};
use crate::metadata::{JobUpdate, RestoreRecord, fixture};

/// Returns a running job with one subtask and an enabled autoscaler, and a diagnosis in which it is saturated.
fn saturated_job() -> (State, JobRecord, Diagnosis) {
    let mut state = State::default();
    fixture::run(&mut state, 1, "clicks", None);
    let mut job = state.jobs[&fixture::job(1)].clone();
    AutoscalerOptions { is_enabled: true, ..AutoscalerOptions::default() }.store(&mut job.graph.options);
    job.placements.push(Placement {
        chain: ChainId(0),
        index: SubtaskIndex(0),
        task_manager: TaskManagerId::new("tm").unwrap(),
        slot: 0,
        data_address: String::new(),
        started_in: None,
    });
    let measurements = Measurements { busy: 1.0, rows_in_per_second: 100.0, ..Measurements::default() };
    let subtasks = [((ChainId(0), SubtaskIndex(0)), measurements)].into();
    (state, job, Diagnosis { measurements, subtasks, ..Diagnosis::default() })
}

/// Returns the decision at the end of the first window.
fn first_decision(state: &State, job: &JobRecord, diagnosis: &Diagnosis) -> (Option<u32>, Reason) {
    let mut autoscaler = Autoscaler::default();
    let [.., last] = [0, 60_000, 360_000].map(|at| evaluate(&mut autoscaler, Millis(at), state, job, diagnosis, 8));
    (last.rescale_to, last.recommendation.reason)
}

#[test]
fn findings_of_a_slow_sink_or_of_skew_prevent_a_rescale() {
    let (state, job, mut diagnosis) = saturated_job();
    assert_eq!(first_decision(&state, &job, &diagnosis), (Some(2), Reason::Overloaded));
    for (kind, reason) in [(FindingKind::SlowSink, Reason::SlowSink), (FindingKind::Skew, Reason::HotKey)] {
        let severity = Severity::Warning;
        diagnosis.findings =
            vec![Finding { kind, severity, message: String::new(), advice: "", operator: None, subtask: None }];
        assert_eq!(first_decision(&state, &job, &diagnosis), (None, reason));
    }
}

#[test]
fn a_job_is_not_rescaled_during_a_restore_or_an_update() {
    let (state, job, diagnosis) = saturated_job();
    let mut restoring = job.clone();
    restoring.restore = Some(RestoreRecord {
        directory: "/savepoint".to_owned(),
        snapshot: None,
        allow_non_restored_state: false,
        claim: ClaimMode::NoClaim,
        taken: None,
        partial: Vec::new(),
    });
    assert_eq!(first_decision(&state, &restoring, &diagnosis), (None, Reason::Paused));
    for (update_state, rescale_to) in [(UpdateState::Switching, None), (UpdateState::Completed, Some(2))] {
        let updated =
            JobRecord { update: Some(JobUpdate { state: update_state, ..JobUpdate::default() }), ..job.clone() };
        assert_eq!(first_decision(&state, &updated, &diagnosis).0, rescale_to);
    }
}

#[test]
fn wanted_task_managers_cover_the_slots() {
    assert_eq!([0, 4, 5].map(|slots| task_managers_wanted(slots, &[4, 4, 4])), [0, 1, 2]);
    assert_eq!(task_managers_wanted(9, &[2, 6]), 3);
    assert_eq!([0, 16].map(|slots| task_managers_wanted(slots, &[])), [0, 1]);
}
