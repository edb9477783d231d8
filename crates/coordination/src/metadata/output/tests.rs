//! Tests of the decisions about output: which snapshots a job may resume from, and when a job ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::Schema;
use weir_connector_kinds::stream_store;
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec, SinkSpec};
use weir_types::ids::{Attempt, Nonce, OperatorId};
use weir_types::job::JobState;
use weir_types::output::END_OF_INPUT;
use weir_types::quota::QuotaLevel;
use weir_types::snapshot::Verifier;
use weir_types::time::Millis;

use super::super::fixture::{change, job, reserve, run};
use super::super::{Command, Completion, Recovery, StartAttempt};
use super::*;
use crate::checkpoint::{Contents, Trigger};

pub(in crate::metadata) fn graph_to(stream: &str) -> JobGraph {
    let options = [("stream", stream), ("sink.delivery-guarantee", "exactly-once")];
    let options = options.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let sink = SinkSpec {
        table: "t".to_owned(),
        connector: ConnectorSpec { kind: stream_store::KIND, options },
        metadata: BTreeMap::new(),
        primary_key: Vec::new(),
        ignores_update_before: false,
        lineage: Default::default(),
    };
    JobGraph {
        name: "j".to_owned(),
        options: Default::default(),
        operators: vec![Operator {
            id: OperatorId(0),
            uid: Some("u".to_owned()),
            name: "sink".to_owned(),
            spec: OperatorSpec::Sink(sink),
            schema: Arc::new(Schema::empty()),
            parallelism_max: None,
        }],
        edges: Default::default(),
        expression_version: String::new(),
    }
}

/// A running job that writes `test/out` exactly once.
fn writing(state: &mut State, number: u32) {
    run(state, number, "clicks", None);
    state.jobs.get_mut(&job(number)).unwrap().graph = graph_to("test/out");
}

/// Takes a savepoint, with or without output.
fn take(state: &mut State, at: u64, of: u32, number: u64, has_output: bool) -> SnapshotId {
    let snapshot = reserve(state, at, of, number, Trigger::User);
    let contents = Contents { bytes: 10, has_output, ..Contents::default() };
    let completion = Completion::new(snapshot.clone(), Nonce(number.to_string()), contents);
    state.apply(Millis(at), Command::Complete(Box::new(completion))).unwrap();
    snapshot
}

fn damage(state: &mut State, snapshot: &SnapshotId) {
    let damage = Some(Error::new(Code::Corrupt, "a flipped bit"));
    let snapshot = snapshot.clone();
    let by = Verifier::Restore;
    state.apply(Millis(50), Command::Verified { snapshot, by, findings: 1, damage }).unwrap();
}

/// Checks whether a snapshot may be restored into a job that writes `stream`.
pub(in crate::metadata) fn restored(
    state: &State,
    number: u32,
    from: &SnapshotId,
    stream: &str,
    allow_duplicates: bool,
) -> Result<()> {
    let mut state = state.clone();
    let new = NewJob {
        request: None,
        id: job(number),
        name: "other".to_owned(),
        sql: String::new(),
        owner: String::new(),
        namespace: String::new(),
        graph: graph_to(stream),
        plan: String::new(),
        sources: Vec::new(),
        store: None,
        restore: Some(RestoreRecord {
            directory: state.snapshots[from].directory.clone(),
            snapshot: Some(from.clone()),
            allow_non_restored_state: false,
            claim: Default::default(),
            taken: None,
            partial: Vec::new(),
        }),
        allow_duplicates,
    };
    state.apply(Millis(90), Command::CreateJob(Box::new(new))).map(drop)
}

#[test]
fn job_does_not_fall_back_past_committed_output_unless_allowed() {
    let mut state = State::default();
    writing(&mut state, 1);
    let first = take(&mut state, 2, 1, 1, true);
    let quiet = take(&mut state, 3, 1, 2, false);
    let name = |recovery: Recovery| match recovery {
        Recovery::From(point) => point.name(),
        other => panic!("{other:?}"),
    };
    assert_eq!(name(state.recovery(&state.jobs[&job(1)])), quiet.to_string());
    damage(&mut state, &quiet);
    assert_eq!(name(state.recovery(&state.jobs[&job(1)])), first.to_string(), "nothing was committed in between");
    let last = take(&mut state, 4, 1, 3, true);
    damage(&mut state, &last);
    let Recovery::Lost(error) = state.recovery(&state.jobs[&job(1)]) else { panic!("it repeats its output") };
    assert_eq!(error.code, Code::DuplicateOutput);
    assert!(error.message.contains("stream test/out"), "{error}");
    state.jobs.get_mut(&job(1)).unwrap().allow_duplicates = true;
    assert_eq!(name(state.recovery(&state.jobs[&job(1)])), first.to_string());
}

#[test]
fn restore_that_would_duplicate_committed_output_is_rejected() {
    let mut state = State::default();
    writing(&mut state, 1);
    let first = take(&mut state, 2, 1, 1, true);
    assert_eq!(restored(&state, 2, &first, "test/out", false), Ok(()), "the newest output is its own");
    let last = take(&mut state, 3, 1, 2, true);
    let refused = restored(&state, 2, &first, "test/out", false).unwrap_err();
    assert_eq!(refused.code, Code::DuplicateOutput);
    assert_eq!(restored(&state, 2, &first, "test/elsewhere", false), Ok(()), "another sink");
    assert_eq!(restored(&state, 2, &first, "test/out", true), Ok(()), "its user can bear it");
    assert_eq!(restored(&state, 2, &last, "test/out", false), Ok(()));
    // Another job resumes from this snapshot and commits output.
    run(&mut state, 3, "other", Some(last.clone()));
    state.jobs.get_mut(&job(3)).unwrap().graph = graph_to("test/out");
    assert_eq!(restored(&state, 2, &last, "test/out", false), Ok(()), "nothing is committed yet");
    take(&mut state, 5, 3, 1, true);
    assert_eq!(restored(&state, 2, &last, "test/out", false).unwrap_err().code, Code::DuplicateOutput);
}

#[test]
fn a_copy_of_a_snapshot_repeats_output_as_the_snapshot_itself_does() {
    let mut state = State::default();
    writing(&mut state, 1);
    let first = take(&mut state, 2, 1, 1, true);
    let last = take(&mut state, 3, 1, 2, true);
    let copy = |state: &State, of: &SnapshotId| {
        let SnapshotEntry { job, barrier, nonce, .. } = state.snapshots[of].clone();
        let taken = Some(Taken { job, barrier, nonce });
        let directory = format!("/copies/{of}");
        RestoreRecord {
            directory,
            snapshot: None,
            allow_non_restored_state: false,
            claim: Default::default(),
            taken,
            partial: Vec::new(),
        }
    };
    let places: Vec<OutputTarget> =
        CommittedSink::of(&graph_to("test/out")).into_iter().map(|sink| sink.place).collect();
    let refused = state.check_repeated(&copy(&state, &first), &places).unwrap_err();
    assert_eq!(refused.code, Code::DuplicateOutput);
    assert_eq!(refused.detail, Some(format!("it was written after /copies/{first}")));
    assert_eq!(state.check_repeated(&copy(&state, &last), &places), Ok(()), "the newest output is its own");
    // A job resumes from one copy and commits output. Restoring another copy would duplicate that output.
    writing(&mut state, 3);
    state.jobs.get_mut(&job(3)).unwrap().restore = Some(copy(&state, &last));
    take(&mut state, 5, 3, 1, true);
    let elsewhere = RestoreRecord { directory: "/elsewhere".to_owned(), ..copy(&state, &last) };
    assert_eq!(state.check_repeated(&elsewhere, &places).unwrap_err().code, Code::DuplicateOutput);
}

#[test]
fn a_bounded_job_ends_when_its_last_output_is_committed_and_never_restarts_meanwhile() {
    let mut state = State::default();
    writing(&mut state, 1);
    change(&mut state, 2, 1, JobChange::Finish);
    let end = CommitMark { writers: Attempt(1).into(), barrier: END_OF_INPUT };
    let pending = Settlement { commit: Some(end), below: Some(Attempt(2).into()) };
    let record = &state.jobs[&job(1)];
    assert_eq!((record.state, record.output.pending.as_ref()), (JobState::Running, Some(&pending)));
    for refused in [JobChange::Restart, JobChange::Cancel, JobChange::Fail, JobChange::Finish] {
        let command = Command::ChangeJob { job: job(1), change: refused, failure: None };
        assert_eq!(state.apply(Millis(3), command).unwrap_err().code, Code::FailedPrecondition, "{refused:?}");
    }
    state.apply(Millis(4), Command::OutputSettled { job: job(1), settlement: pending }).unwrap();
    let record = &state.jobs[&job(1)];
    assert_eq!((record.state, record.ended_at, &record.output.pending), (JobState::Finished, Some(Millis(4)), &None));
    assert!(state.jobs_with_pending_output().next().is_none());
}

#[test]
fn a_stop_ends_when_its_output_is_committed_and_one_without_output_too() {
    let mut state = State::default();
    writing(&mut state, 1);
    change(&mut state, 2, 1, JobChange::Stop);
    change(&mut state, 3, 1, JobChange::EndStopped);
    let pending = Settlement { commit: None, below: Some(Attempt(2).into()) };
    assert_eq!(
        (state.jobs[&job(1)].state, state.jobs[&job(1)].output.pending.as_ref()),
        (JobState::Stopping, Some(&pending))
    );
    state.apply(Millis(4), Command::OutputSettled { job: job(1), settlement: pending }).unwrap();
    assert_eq!(state.jobs[&job(1)].state, JobState::Stopped);
    // A job without such sinks ends at once, as one that never ran does.
    run(&mut state, 2, "plain", None);
    change(&mut state, 5, 2, JobChange::Finish);
    assert_eq!(state.jobs[&job(2)].state, JobState::Finished);
}

#[test]
fn rollback_commits_decided_output_and_aborts_leftovers_of_older_attempts() {
    let mut state = State::default();
    writing(&mut state, 1);
    take(&mut state, 2, 1, 1, true);
    change(&mut state, 3, 1, JobChange::Restart);
    let placements = Vec::new();
    let splits = Vec::new();
    let passed_over = Vec::new();
    let start = StartAttempt {
        job: job(1),
        attempt: Attempt(2),
        placements,
        splits,
        from: None,
        passed_over,
        parallelism: None,
        markers: true,
    };
    state.apply(Millis(4), Command::StartAttempt(start)).unwrap();
    let committed = CommitMark { writers: Attempt(1).into(), barrier: BarrierId(1) };
    assert_eq!(state.jobs[&job(1)].rollback(), Settlement { commit: Some(committed), below: Some(Attempt(2).into()) });
}

#[test]
fn a_snapshot_whose_job_has_ended_before_its_completion_is_aborted_and_reserves_nothing_any_more() {
    let mut state = State::default();
    writing(&mut state, 1);
    let snapshot = reserve(&mut state, 2, 1, 1, Trigger::User);
    change(&mut state, 3, 1, JobChange::Fail);
    let contents = Contents { bytes: 10, has_output: true, ..Contents::default() };
    let completion = Completion::new(snapshot.clone(), Nonce("1".to_owned()), contents);
    let refused = state.apply(Millis(4), Command::Complete(Box::new(completion))).unwrap_err();
    assert_eq!(refused.code, Code::Fenced);
    assert_eq!(state.usage(&QuotaLevel::Cluster).in_flight, 1);
    let abort = state.snapshots[&snapshot].abort_command(refused).unwrap();
    state.apply(Millis(5), abort).unwrap();
    assert_eq!(state.usage(&QuotaLevel::Cluster).in_flight, 0);
    assert_eq!(state.snapshots[&snapshot].abort_command(Error::internal("again")), None, "once");
}

#[test]
fn output_is_abandoned_when_no_job_can_resume_it() {
    let mut state = State::default();
    writing(&mut state, 1);
    let is_abandoned = |state: &State| state.is_output_abandoned(&state.jobs[&job(1)]);
    assert!(!is_abandoned(&state), "it runs");
    let savepoint = take(&mut state, 2, 1, 1, false);
    change(&mut state, 3, 1, JobChange::Cancel);
    change(&mut state, 3, 1, JobChange::EndCancelled);
    assert!(!is_abandoned(&state), "it has a savepoint");
    super::super::fixture::delete(&mut state, 4, &savepoint, true).unwrap();
    assert!(is_abandoned(&state));
    run(&mut state, 2, "other", None);
    assert!(is_abandoned(&state), "one that writes elsewhere");
    writing(&mut state, 3);
    assert!(!is_abandoned(&state), "another one has the same sink");
}
