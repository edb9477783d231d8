//! Tests of subtasks that keep running while other subtasks of their attempt are restarted.

use weir_types::control::{RetainSubtasks, SubtaskProgress};

use super::*;

/// Two pairs of source and sink, each in a slot of its own.
fn pairs(attempt: u32, session: &Session) -> ToTaskManager {
    let mut deployment = deployment(&graph(Exchange::Forward, 2), attempt, &[session, session]);
    deployment.placements.iter_mut().for_each(|placement| placement.slot = placement.index.0);
    ToTaskManager::Deploy(Box::new(deployment))
}

fn retain_first_pair(attempt: u32) -> ToTaskManager {
    let subtasks = [0, 1].map(|chain| (ChainId(chain), SubtaskIndex(0))).into();
    let job = JobId::new("job").unwrap();
    let attempt = Attempt(attempt);
    ToTaskManager::Retain(RetainSubtasks { term: Term(1), job, attempt, subtasks })
}

async fn sorted_states(session: &mut Session, count: usize) -> Vec<(u32, u32, u32, SubtaskState)> {
    let mut states = session.states(count).await;
    states.sort_by_key(|(chain, index, attempt, _)| (*chain, *index, *attempt));
    states
}

#[tokio::test]
async fn a_pair_that_is_retained_goes_on_as_part_of_the_next_attempt() {
    let mut jobmanager = FakeJobManager::start().await;
    let connectors = TestConnectors::default();
    connectors.split("t", "s0", rows(0..100), 10, true);
    connectors.split("t", "s1", rows(100..200), 10, true);
    let node = Node::start("tm-1", &jobmanager, &connectors).await;
    let mut session = jobmanager.registered().await;
    session.command(pairs(1, &session)).await;
    session.states(8).await;
    connectors.release("t", "s0", 50);
    connectors.release("t", "s1", 50);
    let out = |progress: &[SubtaskProgress]| progress.iter().filter(|it| it.rows_out == 50).count();
    session.progress(|progress| out(progress) == 4).await;

    session.command(retain_first_pair(1)).await;
    assert_eq!(sorted_states(&mut session, 2).await, [(0, 1, 1, Cancelled), (1, 1, 1, Cancelled)]);
    session.command(retain_first_pair(2)).await;
    session.command(pairs(2, &session)).await;
    let expected = [
        (0, 0, 2, Running),
        (0, 1, 2, Starting),
        (0, 1, 2, Running),
        (1, 0, 2, Running),
        (1, 1, 2, Starting),
        (1, 1, 2, Running),
    ];
    assert_eq!(sorted_states(&mut session, 6).await, expected);
    let progress = session.progress(|progress| out(progress) == 4).await;
    assert!(progress.iter().all(|of| of.subtask.attempt == Attempt(2)), "{progress:?}");
    session.command(trigger(2, 1)).await;
    for _ in 0..4 {
        assert_eq!(session.acknowledged().await.subtask.attempt, Attempt(2));
    }
    let mut once_and_twice: Vec<i64> = (0..50).chain(100..150).chain(100..150).collect();
    once_and_twice.sort_unstable();
    let mut values = written(&connectors);
    values.sort_unstable();
    assert_eq!(values, once_and_twice);

    connectors.release_all();
    assert_eq!(sorted_states(&mut session, 2).await, [(0, 0, 2, Drained), (0, 1, 2, Drained)]);
    session.command(finish(2)).await;
    assert!(session.states(4).await.iter().all(|(.., state)| *state == Finished));
    node.stop().await;
}

#[tokio::test]
async fn a_pair_that_has_ended_cannot_be_retained_and_is_not_started_alone() {
    let mut jobmanager = FakeJobManager::start().await;
    let connectors = TestConnectors::default();
    connectors.split("t", "s0", rows(0..100), 10, true);
    connectors.split("t", "s1", rows(100..200), 10, true);
    let node = Node::start("tm-1", &jobmanager, &connectors).await;
    let mut session = jobmanager.registered().await;
    session.command(retain_first_pair(2)).await;
    session.command(pairs(2, &session)).await;
    let states = sorted_states(&mut session, 6).await;
    for (place, chain) in [(0, 0), (3, 1)] {
        let (of, index, attempt, state) = &states[place];
        assert_eq!((*of, *index, *attempt), (chain, 0, 2));
        assert!(matches!(state, Failed(error) if error.code == Code::Unavailable), "{state:?}");
    }
    node.stop().await;
}
