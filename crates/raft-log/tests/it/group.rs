//! Tests of groups with several members under network partitions.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use tempfile::TempDir;
use weir_raft_log::{Config, Error, MemberChange, MemberStatus, Node, NodeId, Role, Transport};
use weir_testkit::network::Network;

use crate::ledger::{Ledger, applied, commands, config, id, propose};

struct Link {
    network: Network<Bytes>,
    from: u64,
}

impl Transport for Link {
    fn send(&self, to: NodeId, message: Bytes) {
        self.network.send(self.from, to.get(), message);
    }
}

struct Group {
    network: Network<Bytes>,
    nodes: Vec<(u64, Node<Ledger>, TempDir)>,
}

/// Sets an election timeout of hours, so that scheduling delays cannot trigger an election.
fn patient(config: &mut Config) {
    config.election_ticks = 1_000_000;
}

impl Group {
    /// Starts three members. The first stays the leader until it is asked to transfer leadership.
    async fn led_by_the_first(adjust: impl Fn(&mut Config)) -> Self {
        let adjust = |config: &mut Config| {
            patient(config);
            adjust(config);
        };
        let mut group = Self::found(&[1], adjust);
        group.node(1).serving().await.unwrap();
        for member in [2, 3] {
            let mut config = config(member, &[]);
            adjust(&mut config);
            group.add(config);
            group.node(1).change_members(MemberChange::Add(id(member))).await.unwrap();
        }
        group
    }

    fn found(members: &[u64], adjust: impl Fn(&mut Config)) -> Self {
        let mut group = Self { network: Network::new(), nodes: Vec::new() };
        for member in members {
            let mut config = config(*member, members);
            adjust(&mut config);
            group.add(config);
        }
        group
    }

    fn add(&mut self, config: Config) {
        let member = config.id.get();
        let dir = tempfile::tempdir().unwrap();
        let node = self.start(config, dir.path());
        self.nodes.push((member, node, dir));
    }

    fn start(&self, config: Config, dir: &Path) -> Node<Ledger> {
        let from = config.id.get();
        let node = Node::start(config, dir, Ledger::default(), Link { network: self.network.clone(), from }).unwrap();
        let receiver = node.clone();
        self.network.join(from, move |message| receiver.step(message));
        node
    }

    fn node(&self, member: u64) -> &Node<Ledger> {
        &self.nodes.iter().find(|(id, ..)| *id == member).unwrap().1
    }

    /// Waits until one of `members` is a serving leader, and returns its id.
    async fn leader_among(&self, members: &[u64]) -> u64 {
        let waits = members.iter().map(|member| {
            let node = self.node(*member).clone();
            Box::pin(async move { node.serving().await.map(|_| *member) })
        });
        select_first(waits.collect()).await
    }

    /// Proposes the commands sequentially to the current leader, which can change at any time on a busy machine.
    async fn propose(&self, members: &[u64], from: usize, to: usize) {
        for (number, command) in (from..to).zip(commands(from, to)) {
            loop {
                let leader = self.node(self.leader_among(members).await);
                // Once the new leader serves a read, the previous leader's pending proposals are resolved.
                match leader.read_committed(|ledger| ledger.commands.len()).await {
                    Ok(count) if count > number => break,
                    Ok(_) => {}
                    Err(_) => continue,
                }
                match leader.propose(command.clone()).await {
                    Ok(count) => break assert_eq!(count, (number + 1).to_string()),
                    Err(error) => assert!(is_deposed(&error), "{error}"),
                }
            }
        }
    }

    /// Applies a membership change through the current leader.
    async fn change(&self, members: &[u64], change: MemberChange) {
        // Retry, because the previous leader's change may still be in flight. An already applied change succeeds.
        while self.node(self.leader_among(members).await).change_members(change).await.is_err() {}
    }

    /// Waits until `member` has applied at least `count` commands, and returns its commands.
    async fn applied(&self, member: u64, count: usize) -> Vec<String> {
        let mut applied_there = self.node(member).read(|ledger| ledger.count.subscribe());
        applied_there.wait_for(|there| *there >= count).await.unwrap();
        applied(self.node(member))
    }

    /// Waits until a leader among `members` reports a status for `member` that satisfies `is`. Returns that leader.
    async fn seen(&self, members: &[u64], member: u64, is: impl Fn(&MemberStatus) -> bool) -> u64 {
        loop {
            let leader = self.leader_among(members).await;
            let known = self.node(leader).members().await.unwrap();
            if known.iter().any(|status| status.id == id(member) && is(status)) {
                return leader;
            }
            tokio::task::yield_now().await;
        }
    }
}

fn is_deposed(error: &Error) -> bool {
    matches!(error, Error::NotLeader { .. } | Error::OutcomeUnknown)
}

async fn select_first<F: Future<Output = Result<u64, Error>> + Unpin>(mut waits: Vec<F>) -> u64 {
    std::future::poll_fn(move |context| {
        for wait in &mut waits {
            if let std::task::Poll::Ready(Ok(member)) = std::pin::Pin::new(wait).poll(context) {
                return std::task::Poll::Ready(member);
            }
        }
        std::task::Poll::Pending
    })
    .await
}

#[tokio::test]
async fn three_members_elect_a_leader_and_replicate() {
    let group = Group::found(&[1, 2, 3], |_| {});
    group.propose(&[1, 2, 3], 0, 20).await;
    for member in [1, 2, 3] {
        assert_eq!(group.applied(member, 20).await, commands(0, 20));
    }
}

#[tokio::test]
async fn a_follower_rejects_misdirected_requests_and_knows_the_leader() {
    let group = Group::led_by_the_first(|_| {}).await;
    let follower = group.node(3);
    let mut status = follower.status();
    status.wait_for(|status| status.leader == Some(id(1))).await.unwrap();
    assert_eq!(status.borrow().role, Role::Follower);
    let refused = Error::NotLeader { leader: Some(id(1)) };
    assert_eq!(follower.propose("misplaced").await, Err(refused.clone()));
    assert_eq!(follower.barrier().await, Err(refused));
}

#[tokio::test]
async fn a_cut_off_leader_is_replaced_and_its_unfinished_proposal_vanishes() {
    let group = Group::found(&[1, 2, 3], |_| {});
    group.propose(&[1, 2, 3], 0, 5).await;
    let (old, barrier) = loop {
        let old = group.leader_among(&[1, 2, 3]).await;
        group.network.isolate(old);
        let (outcome, barrier) = tokio::join!(group.node(old).propose("lost"), group.node(old).barrier());
        match outcome {
            Err(Error::OutcomeUnknown) => break (old, barrier),
            // The leader was deposed before it was partitioned.
            outcome => assert!(matches!(outcome, Err(Error::NotLeader { .. })), "{outcome:?}"),
        }
        group.network.heal(old);
    };
    assert!(matches!(barrier, Err(Error::NotLeader { .. })), "{barrier:?}");

    let rest: Vec<u64> = [1, 2, 3].into_iter().filter(|member| *member != old).collect();
    let new = group.leader_among(&rest).await;
    let old_term = group.node(old).status().borrow().term;
    let new_term = group.node(new).status().borrow().term;
    assert!(new_term > old_term);
    group.propose(&rest, 5, 10).await;

    group.network.heal(old);
    assert_eq!(group.applied(old, 10).await, commands(0, 10));
}

#[tokio::test]
async fn a_stopped_member_catches_up_from_the_leaders_snapshot() {
    let compact = |config: &mut Config| (config.compact_entries, config.trailing_entries) = (20, 5);
    let mut group = Group::led_by_the_first(compact).await;
    group.node(3).stop().await;
    group.network.leave(3);
    propose(group.node(1), 0, 200).await;

    let mut config = config(3, &[]);
    patient(&mut config);
    compact(&mut config);
    group.nodes[2].1 = group.start(config, group.nodes[2].2.path());
    assert_eq!(group.applied(3, 200).await, commands(0, 200));
    propose(group.node(1), 200, 201).await;
    assert_eq!(group.applied(3, 201).await, commands(0, 201));
}

#[tokio::test]
async fn one_member_grows_to_three_and_survives_losing_the_first() {
    let mut group = Group::found(&[1], |_| {});
    group.propose(&[1], 0, 10).await;
    for member in [2, 3] {
        group.add(config(member, &[]));
        let all: Vec<u64> = (1..=member).collect();
        group.change(&all, MemberChange::Add(id(member))).await;
        assert_eq!(group.applied(member, 10).await, commands(0, 10));
    }
    let all = [1, 2, 3].map(id).into();
    group.node(3).status().wait_for(|status| status.members == all).await.unwrap();
    group.network.isolate(1);
    group.propose(&[2, 3], 10, 20).await;
    group.network.heal(1);
    assert_eq!(group.applied(1, 20).await, commands(0, 20));
}

#[tokio::test]
async fn a_stopping_leader_transfers_leadership_first() {
    let group = Group::led_by_the_first(|_| {}).await;
    propose(group.node(1), 0, 5).await;
    group.node(1).stop().await;
    // The leader waited for its successor, so one is serving or about to: the same batch elected it and notified the
    // old leader.
    let successor = group.leader_among(&[2, 3]).await;
    propose(group.node(successor), 5, 6).await;
}

#[tokio::test]
async fn a_large_state_reaches_a_new_member_in_parts() {
    let small = |config: &mut Config| {
        patient(config);
        config.chunk_bytes = 100;
    };
    let mut group = Group::found(&[1], small);
    group.node(1).serving().await.unwrap();
    propose(group.node(1), 0, 500).await;
    for member in [2, 3] {
        let mut config = config(member, &[]);
        small(&mut config);
        group.add(config);
        group.node(1).change_members(MemberChange::Add(id(member))).await.unwrap();
        assert_eq!(group.applied(member, 500).await, commands(0, 500));
    }
    propose(group.node(1), 500, 510).await;
    assert_eq!(group.applied(3, 510).await, commands(0, 510));
}

#[tokio::test]
async fn a_leader_transfers_leadership_before_it_is_removed() {
    let group = Group::led_by_the_first(|_| {}).await;
    propose(group.node(1), 0, 5).await;
    let removed = group.node(1).change_members(MemberChange::Remove(id(1))).await;
    let Err(Error::NotLeader { leader: Some(next) }) = removed else { panic!("{removed:?}") };
    let next = group.leader_among(&[next.get()]).await;
    group.node(next).change_members(MemberChange::Remove(id(1))).await.unwrap();
    let members = group.node(next).members().await.unwrap();
    assert_eq!(members.len(), 2);
    assert!(members.iter().all(|member| member.id != id(1) && member.votes));
    propose(group.node(next), 5, 10).await;
}

#[tokio::test]
async fn a_removal_that_would_lose_the_quorum_is_rejected() {
    let group = Group::found(&[1, 2, 3], |_| {});
    group.propose(&[1, 2, 3], 0, 5).await;
    group.node(3).stop().await;
    loop {
        let leader = group.seen(&[1, 2], 3, |member| member.active == Some(false)).await;
        let needed = if leader == 1 { 2 } else { 1 };
        match group.node(leader).change_members(MemberChange::Remove(id(needed))).await {
            Err(Error::ChangeRefused(why)) => {
                let expected = format!("without member {needed}, the reachable members would not form a majority");
                break assert_eq!(why, expected);
            }
            // The other member has become the leader.
            refused => assert!(refused.as_ref().is_err_and(is_deposed), "{refused:?}"),
        }
    }
    group.change(&[1, 2], MemberChange::Remove(id(3))).await;
    group.propose(&[1, 2], 5, 10).await;
}

#[tokio::test]
async fn a_caught_up_member_that_is_down_is_not_promoted_to_voter() {
    let quick = |config: &mut Config| config.tick = Duration::from_millis(2);
    let mut group = Group::found(&[1], quick);
    group.node(1).serving().await.unwrap();
    propose(group.node(1), 0, 5).await;
    let mut config = config(2, &[]);
    quick(&mut config);
    group.network.isolate(2);
    group.add(config);
    let late =
        Err(Error::ChangeRefused("member 2 has not caught up in time and remains a non-voting member".to_owned()));
    assert_eq!(group.node(1).change_members(MemberChange::Add(id(2))).await, late);
    group.network.heal(2);
    group.seen(&[1], 2, |member| member.lag == Some(0)).await;
    group.node(2).stop().await;
    group.seen(&[1], 2, |member| member.active == Some(false)).await;
    assert_eq!(group.node(1).change_members(MemberChange::Add(id(2))).await, late);
    propose(group.node(1), 5, 10).await;
}
