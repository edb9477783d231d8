//! Tests of the guarantees that final job states and completed savepoints give about output.

use weir_types::ids::{Attempt, Nonce, SnapshotId};
use weir_types::job::Followed;
use weir_types::snapshot::SnapshotState;
use weir_types::transaction::PreparedTransaction;

use super::super::fixture::{change, job, reservation, run};
use super::super::output::tests::{graph_to, restored};
use super::super::{Command, Completion, RULES, Reserve};
use super::*;
use crate::checkpoint::{Contents, Trigger, snapshot_id};

fn apply(state: &mut State, command: Command) {
    state.apply(Millis(9), command).unwrap();
}

/// A cluster in which job 1 runs and writes exactly once.
fn writing() -> State {
    let mut state = State::default();
    apply(&mut state, Command::UseRules { rules: RULES });
    run(&mut state, 1, "clicks", None);
    state.jobs.get_mut(&job(1)).unwrap().graph = graph_to("test/out");
    state
}

fn record(state: &State) -> &JobRecord {
    &state.jobs[&job(1)]
}

fn transactions(barriers: &[u64]) -> Vec<SinkTransaction> {
    let prepared = |barrier: &u64| PreparedTransaction { barrier: BarrierId(*barrier), handle: format!("t{barrier}") };
    barriers.iter().map(|barrier| SinkTransaction { sink: "u".to_owned(), transaction: prepared(barrier) }).collect()
}

/// Completes a snapshot whose sink reports the transactions of these barriers.
fn take(state: &mut State, number: u64, trigger: Trigger, barriers: &[u64]) -> SnapshotId {
    let kind = if trigger == Trigger::Periodic { SnapshotKind::Checkpoint } else { SnapshotKind::Savepoint };
    let snapshot = snapshot_id(&job(1), kind, BarrierId(number)).unwrap();
    let reserve = Reserve { snapshot: snapshot.clone(), kind, ..reservation(1, number, trigger) };
    apply(state, Command::Reserve(Box::new(reserve)));
    let contents =
        Contents { has_output: !barriers.is_empty(), transactions: transactions(barriers), ..Contents::default() };
    let completion = Completion::new(snapshot.clone(), Nonce(number.to_string()), contents);
    apply(state, Command::Complete(Box::new(completion)));
    snapshot
}

fn pending(state: &State) -> Settlement {
    record(state).output.pending.clone().unwrap()
}

fn resolve_output(state: &mut State) {
    let settlement = pending(state);
    apply(state, Command::OutputSettled { job: job(1), settlement });
}

fn lose(state: &mut State) {
    let failure = JobFailure {
        at: Millis(9),
        attempt: Attempt(1),
        subtask: None,
        task_manager: None,
        error: Error::new(Code::OutputLost, "lost"),
        followed: Followed::Fail,
    };
    let settlement = Some(pending(state));
    apply(state, Command::OutputLost { job: job(1), settlement, failure: Box::new(failure) });
}

fn status(state: &State, snapshot: &SnapshotId) -> &'static str {
    state.snapshot_status(&state.snapshots[snapshot])
}

#[test]
fn a_savepoint_is_completed_when_its_own_and_all_earlier_output_is_confirmed() {
    let mut state = writing();
    let first = take(&mut state, 1, Trigger::User, &[1]);
    let first_settlement = pending(&state);
    let quiet = take(&mut state, 2, Trigger::User, &[]);
    // The subtask missed the completion notification of the first savepoint.
    let third = take(&mut state, 3, Trigger::User, &[1, 3]);
    assert_eq!(record(&state).output.unconfirmed, transactions(&[1, 3]));
    assert_eq!([&first, &quiet, &third].map(|id| status(&state, id)), ["COMMITTING"; 3]);

    apply(&mut state, Command::OutputSettled { job: job(1), settlement: first_settlement });
    assert_eq!(record(&state).output.unconfirmed, transactions(&[3]));
    assert_eq!([&first, &third].map(|id| status(&state, id)), ["COMPLETED", "COMMITTING"]);
    resolve_output(&mut state);
    assert_eq!([&first, &quiet, &third].map(|id| status(&state, id)), ["COMPLETED"; 3]);
}

#[test]
fn a_checkpoint_is_kept_until_the_output_of_the_next_one_is_confirmed() {
    let mut state = writing();
    let older = take(&mut state, 1, Trigger::Periodic, &[1]);
    resolve_output(&mut state);
    take(&mut state, 2, Trigger::Periodic, &[2]);
    assert_eq!(state.snapshots[&older].state, SnapshotState::Completed);
    resolve_output(&mut state);
    assert_eq!(state.snapshots[&older].state, SnapshotState::Deleting);
}

#[test]
fn lost_output_fails_the_job_and_only_the_snapshot_before_it_can_be_restored() {
    let mut state = writing();
    let good = take(&mut state, 1, Trigger::Periodic, &[1]);
    resolve_output(&mut state);
    let lost = take(&mut state, 2, Trigger::Periodic, &[2]);
    lose(&mut state);
    assert_eq!(record(&state).state, JobState::Failing);
    assert_eq!(pending(&state), Settlement { commit: None, below: Some(Attempt(2).into()) });
    resolve_output(&mut state);
    assert_eq!(record(&state).state, JobState::Failed);
    assert_eq!(record(&state).failures.last().unwrap().code, Code::OutputLost);
    assert_eq!([&good, &lost].map(|id| status(&state, id)), ["COMPLETED", "OUTPUT_LOST"]);
    assert_eq!(restored(&state, 2, &lost, "test/out", true).unwrap_err().code, Code::OutputLost);
    assert_eq!(restored(&state, 2, &good, "test/out", true), Ok(()));
}

#[test]
fn a_job_that_loses_output_while_it_ends_is_failed() {
    let ends: [&[JobChange]; 2] =
        [&[JobChange::Stop, JobChange::EndStopped], &[JobChange::Cancel, JobChange::EndCancelled]];
    for changes in ends {
        let mut state = writing();
        take(&mut state, 1, Trigger::User, &[1]);
        changes.iter().for_each(|next| change(&mut state, 2, 1, *next));
        lose(&mut state);
        resolve_output(&mut state);
        assert_eq!(record(&state).state, JobState::Failed, "{changes:?}");
    }
    let mut state = writing();
    apply(&mut state, Command::Finish { job: job(1), transactions: transactions(&[u64::MAX]), row_counts: Vec::new() });
    assert_eq!(record(&state).output.unconfirmed, transactions(&[u64::MAX]));
    lose(&mut state);
    resolve_output(&mut state);
    assert_eq!(record(&state).state, JobState::Failed);
}

#[test]
fn a_job_is_cancelled_or_failed_after_its_transactions_are_aborted() {
    let cancel = [JobChange::Cancel, JobChange::EndCancelled];
    for (changes, before, after) in [
        (&cancel[..], JobState::Cancelling, JobState::Cancelled),
        (&[JobChange::Fail], JobState::Failing, JobState::Failed),
    ] {
        let mut state = writing();
        changes.iter().for_each(|next| change(&mut state, 2, 1, *next));
        assert_eq!(record(&state).state, before);
        resolve_output(&mut state);
        assert_eq!(record(&state).state, after);
    }
}

#[test]
fn a_job_that_was_never_deployed_ends_without_its_sinks() {
    let mut state = writing();
    state.jobs.get_mut(&job(1)).unwrap().output.is_untouched = true;
    change(&mut state, 2, 1, JobChange::Fail);
    assert_eq!((record(&state).state, &record(&state).output.pending), (JobState::Failed, &None));
    assert_eq!(
        state.apply(Millis(9), Command::BeginOutput { job: job(1) }).unwrap_err().code,
        Code::FailedPrecondition
    );
}

#[test]
fn a_forced_end_is_never_a_success_and_the_commit_stays_pending() {
    let mut state = writing();
    apply(&mut state, Command::Finish { job: job(1), transactions: transactions(&[u64::MAX]), row_counts: Vec::new() });
    apply(&mut state, Command::DetachOutput { job: job(1) });
    assert_eq!(record(&state).state, JobState::Cancelled);
    assert_eq!(pending(&state).commit.unwrap().barrier, END_OF_INPUT);
}

#[test]
fn a_suspension_does_not_wait_for_the_sinks_and_the_commit_stays_pending() {
    for changes in [&[][..], &[JobChange::Stop, JobChange::EndStopped], &[JobChange::Fail]] {
        let mut state = writing();
        let savepoint = take(&mut state, 1, Trigger::User, &[1]);
        changes.iter().chain(&[JobChange::Suspend]).for_each(|next| change(&mut state, 2, 1, *next));
        assert_eq!((record(&state).state, status(&state, &savepoint)), (JobState::Suspended, "COMMITTING"));
        assert_eq!(pending(&state).commit.unwrap().barrier, BarrierId(1));
        assert_eq!(pending(&state).below, Some(Attempt(2).into()));
        resolve_output(&mut state);
        assert_eq!((record(&state).state, status(&state, &savepoint)), (JobState::Suspended, "COMPLETED"));
    }
}
