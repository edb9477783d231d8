//! Tests that a group with one member serves requests immediately, restarts without losing or repeating commands, and
//! keeps its directory small.

use std::time::{Duration, Instant};

use weir_raft_log::{Alone, Config, Error, MemberChange, MemberStatus, Node, Role};
use weir_types::Code;

use crate::ledger::{Ledger, applied, commands, config, id, propose, start_alone};

#[tokio::test]
async fn the_only_member_serves_at_once() {
    let dir = tempfile::tempdir().unwrap();
    // An election by timeout would take more than an hour.
    let started = Instant::now();
    let config = Config { election_ticks: 100_000, ..Config::new(id(1), vec![id(1)]) };
    let node = Node::start(config, dir.path(), Ledger::default(), Alone).unwrap();
    node.serving().await.unwrap();
    assert!(started.elapsed().as_secs() < 60, "took {:?}", started.elapsed());
    let status = node.status().borrow().clone();
    assert_eq!((status.role, status.leader), (Role::Leader, Some(id(1))));

    propose(&node, 0, 3).await;
    assert_eq!(node.read_committed(|ledger| ledger.commands.clone()).await.unwrap(), commands(0, 3));
}

#[tokio::test]
async fn the_applied_index_includes_every_command_that_a_reader_has_seen() {
    const COMMANDS: usize = 300;
    let dir = tempfile::tempdir().unwrap();
    let node = start_alone(dir.path()).unwrap();
    node.serving().await.unwrap();
    let first_index = *node.applied().borrow();
    let reader = node.clone();
    let reading = tokio::task::spawn_blocking(move || {
        let index = reader.applied();
        let mut seen = 0;
        while seen < COMMANDS {
            seen = reader.read(|ledger| ledger.commands.len());
            let published = *index.borrow();
            assert!(published >= first_index + seen as u64, "index {published} after {seen} commands");
        }
    });
    propose(&node, 0, COMMANDS).await;
    reading.await.unwrap();
}

#[tokio::test]
async fn restarts_apply_every_command_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut term = weir_types::ids::Term(0);
    for round in 0..5 {
        let node = start_alone(dir.path()).unwrap();
        let new_term = node.serving().await.unwrap();
        assert!(new_term > term, "term {new_term} after {term}");
        term = new_term;
        assert_eq!(applied(&node), commands(0, round * 10));
        propose(&node, round * 10, round * 10 + 10).await;
        node.stop().await;
    }
}

#[tokio::test]
async fn concurrent_proposals_are_all_applied_and_answered_in_log_order() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_alone(dir.path()).unwrap();
    let proposals: Vec<_> = commands(0, 500)
        .into_iter()
        .map(|command| {
            let node = node.clone();
            tokio::spawn(async move { (node.propose(command.clone()).await.unwrap(), command) })
        })
        .collect();
    let mut answers = Vec::new();
    for proposal in proposals {
        answers.push(proposal.await.unwrap());
    }
    let state = applied(&node);
    assert_eq!(state.len(), 500);
    for (place, command) in answers {
        let place: usize = std::str::from_utf8(&place).unwrap().parse().unwrap();
        assert_eq!(state[place - 1], command);
    }
}

#[tokio::test]
async fn commands_proposed_together_are_applied_in_their_order_and_answered_one_by_one() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_alone(dir.path()).unwrap();
    node.serving().await.unwrap();
    assert_eq!(node.propose_all(Vec::new()).await, []);
    let mut together: Vec<bytes::Bytes> = commands(0, 300).into_iter().map(Into::into).collect();
    together.insert(7, vec![b'x'; (16 << 20) + 1].into());
    let mut answers = node.propose_all(together.clone()).await;
    assert_eq!(answers.remove(7), Err(Error::TooLarge { bytes: (16 << 20) + 1, bytes_max: 16 << 20 }));
    let places: Vec<_> = (1..=300).map(|place| Ok(bytes::Bytes::from(place.to_string()))).collect();
    assert_eq!(answers, places);
    assert_eq!(applied(&node), commands(0, 300));
    node.stop().await;
    together.truncate(2);
    assert_eq!(node.propose_all(together).await, [Err(Error::Stopped), Err(Error::Stopped)]);
}

#[tokio::test]
async fn compaction_bounds_the_directory_and_keeps_the_state() {
    let dir = tempfile::tempdir().unwrap();
    let small = Config { compact_entries: 50, ..config(1, &[1]) };
    let node = Node::start(small.clone(), dir.path(), Ledger::default(), Alone).unwrap();
    node.serving().await.unwrap();
    propose(&node, 0, 1000).await;
    node.stop().await;

    let files: Vec<_> = std::fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap()).collect();
    let mut names: Vec<_> = files.iter().map(|file| file.file_name().into_string().unwrap()).collect();
    names.sort();
    assert_eq!(names.len(), 3, "{names:?}");
    assert!(names[0] == "LOCK" && names[1].starts_with("log-") && names[2].starts_with("snapshot-"), "{names:?}");
    let log = files.iter().find(|file| file.file_name().to_string_lossy().starts_with("log-")).unwrap();
    assert!(log.metadata().unwrap().len() < 50 * 100, "{} bytes", log.metadata().unwrap().len());

    let node = Node::start(small, dir.path(), Ledger::default(), Alone).unwrap();
    node.serving().await.unwrap();
    assert_eq!(applied(&node), commands(0, 1000));
    propose(&node, 1000, 1010).await;
}

#[tokio::test]
async fn a_directory_in_use_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_alone(dir.path()).unwrap();
    let refused = start_alone(dir.path()).err().unwrap();
    assert_eq!(refused.code, Code::FailedPrecondition);
    assert!(refused.message.contains("in use by another process"), "{refused}");
    node.stop().await;
    start_alone(dir.path()).unwrap().serving().await.unwrap();
}

#[tokio::test]
async fn a_stopped_node_reports_that_it_is_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_alone(dir.path()).unwrap();
    node.serving().await.unwrap();
    node.stop().await;
    node.stop().await;
    assert_eq!(node.propose("late").await, Err(Error::Stopped));
    assert_eq!(node.barrier().await, Err(Error::Stopped));
    assert_eq!(node.serving().await, Err(Error::Stopped));
    assert_eq!(node.status().borrow().stopped, Some(Ok(())));
}

#[tokio::test]
async fn oversized_proposals_and_invalid_messages_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_alone(dir.path()).unwrap();
    node.serving().await.unwrap();
    let refused = node.propose(vec![b'x'; (16 << 20) + 1]).await;
    assert_eq!(refused, Err(Error::TooLarge { bytes: (16 << 20) + 1, bytes_max: 16 << 20 }));
    node.step("not a raft message".into());
    propose(&node, 0, 1).await;
}

#[tokio::test]
async fn the_founders_must_include_the_member() {
    let dir = tempfile::tempdir().unwrap();
    let refused = Node::start(config(1, &[2, 3]), dir.path(), Ledger::default(), Alone).err().unwrap();
    assert_eq!(refused.code, Code::InvalidArgument);
}

#[tokio::test]
async fn an_added_member_that_never_connects_gets_no_vote_and_blocks_no_commits() {
    let dir = tempfile::tempdir().unwrap();
    // The membership change waits for hours, so it cannot time out during the other checks.
    let patient = Config { election_ticks: 1_000_000, ..config(1, &[1]) };
    let node = Node::start(patient, dir.path(), Ledger::default(), Alone).unwrap();
    node.serving().await.unwrap();
    propose(&node, 0, 1).await;
    let adding = tokio::spawn({
        let node = node.clone();
        async move { node.change_members(MemberChange::Add(id(2))).await }
    });
    while node.members().await.unwrap().len() < 2 {
        tokio::task::yield_now().await;
    }
    propose(&node, 1, 20).await;
    let refused = node.change_members(MemberChange::Add(id(3))).await;
    assert_eq!(refused, Err(Error::ChangeRefused("another change is in progress".to_owned())));
    node.stop().await;
    assert_eq!(adding.await.unwrap(), Err(Error::OutcomeUnknown));

    let quick = Config { tick: Duration::from_millis(2), ..config(1, &[1]) };
    let node = Node::start(quick, dir.path(), Ledger::default(), Alone).unwrap();
    node.serving().await.unwrap();
    let late = "member 2 has not caught up in time and remains a non-voting member";
    let refused = node.change_members(MemberChange::Add(id(2))).await;
    assert_eq!(refused, Err(Error::ChangeRefused(late.to_owned())));
    node.stop().await;

    // The membership is durable.
    let node = start_alone(dir.path()).unwrap();
    node.serving().await.unwrap();
    propose(&node, 20, 21).await;
    let votes = |members: Vec<MemberStatus>| members.iter().map(|m| (m.id.get(), m.votes)).collect::<Vec<_>>();
    assert_eq!(votes(node.members().await.unwrap()), [(1, true), (2, false)]);
    node.change_members(MemberChange::Remove(id(2))).await.unwrap();
    node.change_members(MemberChange::Remove(id(2))).await.unwrap();
    assert_eq!(votes(node.members().await.unwrap()), [(1, true)]);
}

#[tokio::test]
async fn the_only_member_cannot_be_removed() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_alone(dir.path()).unwrap();
    node.serving().await.unwrap();
    let refused = node.change_members(MemberChange::Remove(id(1))).await;
    let only = "it would remove the only voting member";
    assert_eq!(refused, Err(Error::ChangeRefused(only.to_owned())));
    propose(&node, 0, 1).await;
}
