//! Tests of the state and the source positions with which the leader starts an attempt.

use weir_types::control::FromTaskManager;
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Code, Error};

use super::*;

/// Fails the attempt of a job with splits `a` and `b` and two savepoints. Returns the cluster, and the placements and
/// snapshot that the leader chose for the next attempt.
fn restarting() -> (Cluster, Vec<Placement>, Option<SnapshotId>) {
    let mut state = State::default();
    let id = reading(&mut state);
    state.jobs.get_mut(&id).unwrap().sources[0].splits.push(split("b"));
    take(&mut state, 2, 1, 1);
    take(&mut state, 3, 1, 2);
    let mut cluster = Cluster::led(state);
    cluster.tell(Event::TakeOver);
    let status = |index, state| {
        SubtaskStatus::new(
            SubtaskId { job: id.clone(), chain: ChainId(0), index: SubtaskIndex(index), attempt: Attempt(1) },
            state,
        )
    };
    cluster.register_with(1, vec![status(0, SubtaskState::Running), status(1, SubtaskState::Running)]);
    cluster.tell(Event::Schedule(scheduler::Event::Resumed(id.clone(), Attempt(1), Error::unavailable("again"))));
    let ends = [0, 1].map(|index| {
        let message = FromTaskManager::Status(status(index, SubtaskState::Cancelled));
        cluster.tell(Event::Message { from: TaskManagerId::new("tm").unwrap(), session: SessionId(1), message })
    });
    let (placements, snapshot) = ends.iter().flatten().find_map(to_read).unwrap();
    (cluster, placements, snapshot)
}

fn to_read(effect: &Effect) -> Option<(Vec<Placement>, Option<SnapshotId>)> {
    match effect {
        Effect::ReadSnapshot { placements, point, .. } => Some((placements.clone(), point.snapshot.clone())),
        _ => None,
    }
}

fn read(placements: Vec<Placement>, read: Result<Vec<OperatorSnapshot>, Unprepared>) -> Event {
    Event::SnapshotRead { job: job(1), attempt: Attempt(2), placements, read }
}

fn part(uid: &str, split_name: &str, offset: u64) -> OperatorSnapshot {
    let splits = vec![SplitPosition { offset, ..split(split_name) }];
    OperatorSnapshot { uid: uid.to_owned(), splits, ..OperatorSnapshot::default() }
}

#[test]
fn attempt_resumes_from_the_newest_snapshot_and_skips_state_of_dropped_operators() {
    let (mut cluster, placements, snapshot) = restarting();
    assert_eq!(snapshot, Some(savepoint(1, 2)));
    let effects = cluster.tell(read(placements, Ok(vec![part("dropped", "x", 3), part("src", "b", 7)])));
    let [Effect::Prepare { prepared, pins_start, .. }] = effects.as_slice() else { panic!("{effects:?}") };
    let splits = prepared.splits.iter().map(|of| (of.position.split.as_str(), of.position.offset, of.index.0));
    assert_eq!(splits.collect::<Vec<_>>(), [("a", 0, 0), ("b", 7, 1)]);
    let restore = prepared.restore.as_ref().unwrap();
    assert_eq!(restore.directory, format!("/{}", savepoint(1, 2)));
    assert_eq!(restore.operators, [part("src", "b", 7)]);
    assert!(!pins_start, "the snapshot's pins hold that");
}

#[test]
fn a_position_in_a_split_that_the_job_does_not_have_fails_it() {
    let (mut cluster, placements, _) = restarting();
    cluster.tell(read(placements, Ok(vec![part("src", "c", 7)])));
    let record = &cluster.state.jobs[&job(1)];
    assert_eq!(record.state, weir_types::job::JobState::Failed);
    let message = "table t no longer has split c, but the snapshot has a position in it";
    assert_eq!(record.failures.last().unwrap().message, message);
}

#[test]
fn a_snapshot_whose_manifest_is_damaged_is_marked_and_the_one_before_it_is_read() {
    let (mut cluster, placements, _) = restarting();
    let damaged = Unprepared::Damaged(Error::new(Code::Corrupt, "it is cut short"));
    let at_once = cluster.tell(read(placements, Err(damaged))).iter().find_map(to_read);
    assert_eq!(cluster.state.snapshots[&savepoint(1, 2)].status(), "DAMAGED");
    let (_, next) = at_once.unwrap_or_else(|| cluster.wait_for(to_read).1);
    assert_eq!(next, Some(savepoint(1, 1)));
}

#[test]
fn nothing_is_made_ready_for_an_attempt_that_was_cancelled_while_its_snapshot_was_read() {
    let (mut cluster, placements, _) = restarting();
    cluster.tell(Event::Schedule(scheduler::Event::Cancel(job(1))));
    let effects = cluster.tell(read(placements, Ok(Vec::new())));
    assert!(effects.is_empty(), "{effects:?}");
}

#[test]
fn connector_state_follows_its_split_to_another_subtask() {
    let (mut cluster, placements, _) = restarting();
    // One subtask read both splits, and the new attempt has two subtasks.
    let mut stored = part("src", "a", 3);
    stored.splits.push(split("b"));
    for split in &mut stored.splits {
        split.context.state = weir_types::split_state::SplitState::new(split.split.as_bytes()).unwrap();
    }
    let effects = cluster.tell(read(placements, Ok(vec![stored])));
    let [Effect::Prepare { prepared, .. }] = effects.as_slice() else { panic!("{effects:?}") };
    let states = prepared.splits.iter().map(|split| (split.index.0, split.position.context.state.as_bytes()));
    assert_eq!(states.collect::<Vec<_>>(), [(0, &b"a"[..]), (1, &b"b"[..])]);
}
