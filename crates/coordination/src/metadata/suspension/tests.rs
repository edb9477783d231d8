//! Tests that no way of ending or resuming a job deletes state that its user still needs.

use weir_types::graph::CheckpointRetention;
use weir_types::snapshot::SnapshotState::{Completed, Deleting};

use super::super::fixture::{change, checkpoint, job, run};
use super::super::{Command, RULES};
use super::*;

fn running(rules: u32) -> State {
    let mut state = State::default();
    state.apply(Millis(0), Command::UseRules { rules }).unwrap();
    run(&mut state, 1, "clicks", None);
    state
}

fn resume_point(state: &State, number: u32) -> Result<Option<SnapshotId>> {
    Ok(state.resume_point(&state.jobs[&job(number)])?.and_then(|point| point.snapshot))
}

/// Runs job `number` as the successor of the previous job.
fn resume(state: &mut State, number: u32) {
    let snapshot = resume_point(state, number - 1).unwrap();
    run(state, number, "clicks", snapshot);
    state.jobs.get_mut(&job(number)).unwrap().predecessor = Some(job(number - 1));
}

#[test]
fn a_pinned_checkpoint_outlives_newer_ones_and_its_job_except_in_old_logs() {
    for (rules, expected) in [(RULES, Completed), (4, Deleting)] {
        let mut state = running(rules);
        let pinned = checkpoint(&mut state, 2, 1, 1);
        state.snapshots.get_mut(&pinned).unwrap().annotations.pinned = true;
        let newer = checkpoint(&mut state, 3, 1, 2);
        assert_eq!(state.snapshots[&pinned].state, expected);
        change(&mut state, 4, 1, JobChange::Cancel);
        change(&mut state, 4, 1, JobChange::EndCancelled);
        assert_eq!([&pinned, &newer].map(|id| state.snapshots[id].state), [expected, Deleting]);
    }
}

#[test]
fn a_suspension_retains_the_checkpoint_in_every_state_and_with_any_retention() {
    use JobChange::{Cancel, Deploy, Restart, Stop, Suspend};
    for changes in [&[][..], &[Restart], &[Restart, Deploy], &[Stop], &[Cancel], &[Suspend]] {
        let mut state = running(RULES);
        state.jobs.get_mut(&job(1)).unwrap().graph.options.checkpoint_retention = CheckpointRetention::Never;
        let latest = checkpoint(&mut state, 2, 1, 1);
        changes.iter().chain(&[Suspend]).for_each(|next| change(&mut state, 3, 1, *next));
        assert_eq!(state.jobs[&job(1)].state, JobState::Suspended, "{changes:?}");
        assert_eq!(resume_point(&state, 1), Ok(Some(latest)), "{changes:?}");
    }
}

#[test]
fn a_checkpoint_survives_failed_repairs_until_a_successor_has_its_own() {
    let mut state = running(RULES);
    let original = checkpoint(&mut state, 2, 1, 1);
    change(&mut state, 3, 1, JobChange::Suspend);
    resume(&mut state, 2);
    assert_eq!(resume_point(&state, 1).unwrap_err().code, Code::FailedPrecondition);
    change(&mut state, 4, 2, JobChange::Fail);
    assert_eq!(resume_point(&state, 2), Ok(Some(original.clone())));
    resume(&mut state, 3);
    assert_eq!(state.snapshots[&original].state, Completed);
    checkpoint(&mut state, 5, 3, 1);
    assert_eq!(state.snapshots[&original].state, Deleting);
}

#[test]
fn a_job_whose_checkpoints_are_deleted_is_not_resumed_with_empty_state() {
    let mut state = running(RULES);
    checkpoint(&mut state, 2, 1, 1);
    change(&mut state, 3, 1, JobChange::Cancel);
    change(&mut state, 3, 1, JobChange::EndCancelled);
    assert_eq!(resume_point(&state, 1).unwrap_err().code, Code::Unrestorable);
}
