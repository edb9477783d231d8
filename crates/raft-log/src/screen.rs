//! Validates messages from other members before raft-rs sees them.
//!
//! raft-rs trusts its peers, and panics on messages that a correct member would never send. Invariant: a message that
//! passes these checks does not make it panic. Entries that a leader commits are still trusted, because Raft tolerates
//! crashed members but not malicious ones.

use std::collections::BTreeSet;

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{ConfChange, EntryType, Message, MessageType};
use raft::{Raft, StateRole};

use crate::node::NodeId;
use crate::store::Store;
use crate::wire::Frame;

/// The limit for terms and indexes. Normal operation never reaches it, and Raft can add to it without overflow.
const NUMBER_MAX: u64 = 1 << 62;

/// Returns the sender that a message claims, so that a transport can compare it with the authenticated peer. Returns
/// `None` for a malformed message.
pub fn sender(message: &Bytes) -> Option<NodeId> {
    NodeId::new(match Frame::decode(message.clone())? {
        Frame::Raft(message) => Message::parse_from_bytes(&message).ok()?.from,
        Frame::Chunk { transfer, .. } => transfer.from,
        Frame::Received { by, .. } => by,
    })
}

/// Validates a message addressed to `raft`. Returns the reason if it is invalid.
pub(crate) fn check(raft: &Raft<Store>, message: &Message) -> Result<(), &'static str> {
    let Message { from, to, term, index, log_term, commit, reject, reject_hint, .. } = *message;
    require(to == raft.id, "it is for another member")?;
    require(from != 0 && from != raft.id, "its sender id is zero or this member's own")?;
    require(term != 0, "it has no term")?;
    require(
        [term, index, log_term, commit, reject_hint].iter().all(|number| *number < NUMBER_MAX),
        "a number is too large",
    )?;
    let unused = message.request_snapshot == 0 && message.priority == 0 && message.deprecated_priority == 0;
    require(unused, "it sets unsupported fields")?;
    // For a message from an earlier term, Raft reads only the sender, in order to reply with the current term.
    let is_stale = term < raft.term;
    let last = raft.raft_log.last_index();
    match message.get_msg_type() {
        MessageType::MsgHeartbeat => {
            require(is_stale || commit <= last, "its commit index is past the end of this log")
        }
        MessageType::MsgAppend => check_entries(message),
        MessageType::MsgAppendResponse => {
            let counts = term == raft.term && raft.state == StateRole::Leader && !reject;
            require(!counts || index <= last, "it acknowledges an index past the end of this log")
        }
        MessageType::MsgSnapshot => check_snapshot(raft, message),
        MessageType::MsgHeartbeatResponse
        | MessageType::MsgRequestVote
        | MessageType::MsgRequestVoteResponse
        | MessageType::MsgRequestPreVote
        | MessageType::MsgRequestPreVoteResponse
        | MessageType::MsgTimeoutNow => Ok(()),
        // Proposals, reads and leadership transfer requests are handled locally by the leader and never forwarded.
        _ => Err("its message type is unexpected"),
    }
}

fn check_entries(message: &Message) -> Result<(), &'static str> {
    // raft-rs reports term 0 for any index outside its log, so term 0 would match a missing entry.
    require((message.index == 0) == (message.log_term == 0), "its previous log index and term are inconsistent")?;
    let mut earliest = message.log_term.max(1);
    for (index, entry) in (message.index + 1..).zip(&message.entries) {
        require(
            entry.index == index && (earliest..=message.term).contains(&entry.term),
            "its entries are out of order",
        )?;
        earliest = entry.term;
        let is_known = match entry.get_entry_type() {
            EntryType::EntryNormal => true,
            EntryType::EntryConfChange => ConfChange::parse_from_bytes(&entry.data).is_ok(),
            EntryType::EntryConfChangeV2 => false,
        };
        require(is_known, "an entry is not a valid membership change")?;
    }
    Ok(())
}

fn check_snapshot(raft: &Raft<Store>, message: &Message) -> Result<(), &'static str> {
    let snapshot = message.get_snapshot().get_metadata();
    let has_place = (1..NUMBER_MAX).contains(&snapshot.index) && (1..=message.term).contains(&snapshot.term);
    require(has_place, "its snapshot has an invalid index or term")?;
    let log = &raft.raft_log;
    require(
        snapshot.index != log.committed || log.match_term(snapshot.index, snapshot.term),
        "its snapshot conflicts with a committed entry",
    )?;
    let conf = snapshot.get_conf_state();
    let members: BTreeSet<u64> = conf.voters.iter().chain(&conf.learners).copied().filter(|id| *id != 0).collect();
    // Membership changes one member at a time and never uses joint consensus.
    let is_joint = !conf.voters_outgoing.is_empty() || !conf.learners_next.is_empty() || conf.auto_leave;
    let is_group = !conf.voters.is_empty() && members.len() == conf.voters.len() + conf.learners.len() && !is_joint;
    require(is_group, "its snapshot has an invalid membership")
}

fn require(holds: bool, otherwise: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(otherwise) }
}

#[cfg(test)]
mod tests {
    use protobuf::ProtobufEnum;
    use raft::eraftpb::Entry;

    use super::*;
    use crate::member::Request;
    use crate::proposals::tests::Group;
    use crate::transfer::SNAPSHOT_BYTES_MAX;
    use crate::wire::TransferId;

    fn frame(message: &Message) -> Bytes {
        Frame::Raft(message.write_to_bytes().unwrap().into()).encode()
    }

    fn hear(group: &mut Group, to: u64, message: Bytes) {
        group.members[to as usize - 1].on_requests([Request::Step { message }].into_iter());
    }

    #[test]
    fn messages_that_would_panic_raft_are_dropped() {
        let mut group = Group::new();
        let raft = &group.members[0].raft.raft;
        let term = raft.term;
        let last = raft.raft_log.last_index();
        let to_leader = |msg_type| Message { msg_type, from: 2, to: 1, term, ..Message::default() };
        let to_follower = |msg_type| Message { from: 1, to: 2, ..to_leader(msg_type) };
        let entries = vec![Entry { index: last + 5, term, ..Entry::default() }].into();
        let mut snapshot = to_follower(MessageType::MsgSnapshot);
        let metadata = snapshot.mut_snapshot().mut_metadata();
        (metadata.index, metadata.term, metadata.mut_conf_state().learners) = (last + 5, term, vec![2]);
        let cases = [
            (
                Message { commit: last + 1, ..to_follower(MessageType::MsgHeartbeat) },
                "its commit index is past the end of this log",
            ),
            (to_leader(MessageType::MsgPropose), "its message type is unexpected"),
            (to_leader(MessageType::MsgReadIndex), "its message type is unexpected"),
            (Message { term: 0, ..to_leader(MessageType::MsgRequestVote) }, "it has no term"),
            (
                Message { index: last + 1, ..to_leader(MessageType::MsgAppendResponse) },
                "it acknowledges an index past the end of this log",
            ),
            (
                Message { index: last + 9, commit: last + 9, ..to_follower(MessageType::MsgAppend) },
                "its previous log index and term are inconsistent",
            ),
            (
                Message { index: last, log_term: term, entries, ..to_follower(MessageType::MsgAppend) },
                "its entries are out of order",
            ),
            (snapshot, "its snapshot has an invalid membership"),
        ];
        for (message, why) in cases {
            assert_eq!(check(&group.members[message.to as usize - 1].raft.raft, &message), Err(why));
            hear(&mut group, message.to, frame(&message));
            let mut proposed = group.propose();
            group.deliver(None);
            assert!(proposed.try_recv().unwrap().is_ok(), "{why}");
            // The remaining cases assume the original log.
            group = Group::new();
        }
    }

    #[test]
    fn no_message_at_random_makes_a_member_panic() {
        for seed in 1..=24_u64 {
            let mut state = seed;
            let mut below = |bound: u64| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (state >> 33) % bound
            };
            let mut group = Group::new();
            let to = 1 + seed % 2;
            for _ in 0..200 {
                let raft = &group.members[to as usize - 1].raft.raft;
                let term = raft.term;
                let last = raft.raft_log.last_index();
                let mut near = |to: u64| [0, to.saturating_sub(1), to, to, to, to, to + 1, u64::MAX][below(8) as usize];
                let index = near(last);
                let log_term = near(term);
                let mut message =
                    Message { to, from: near(3), term: near(term), index, log_term, ..Message::default() };
                (message.commit, message.commit_term, message.reject_hint) = (near(last + 1), near(term), near(last));
                let entry = Entry { index: near(last + 1), term: near(term), ..Entry::default() };
                let snapshot = message.mut_snapshot().mut_metadata();
                (snapshot.index, snapshot.term) = (near(last + 1), near(term));
                snapshot.mut_conf_state().voters = vec![near(1), near(2), near(3)];
                message.entries = vec![entry; below(2) as usize].into();
                message.reject = below(3) == 0;
                message.msg_type = MessageType::values()[below(MessageType::values().len() as u64) as usize];
                hear(&mut group, to, frame(&message));
                group.members[to as usize - 1].tick();
                group.members[to as usize - 1].work().unwrap();
            }
        }
    }

    #[test]
    fn a_snapshot_is_taken_in_only_from_the_leader_and_up_to_a_size() {
        let mut group = Group::new();
        let term = group.members[0].raft.raft.term;
        let mut is_answered = |term, from, total| {
            let transfer = TransferId { term, from, number: 1 };
            let chunk = Frame::Chunk { transfer, to: 2, total, offset: 0, data: Bytes::from_static(b"x") }.encode();
            assert_eq!(sender(&chunk), NodeId::new(from));
            hear(&mut group, 2, chunk);
            !group.members[1].transfers.outbox.is_empty()
        };
        assert!(!is_answered(term, 1, SNAPSHOT_BYTES_MAX + 1));
        assert!(!is_answered(term, 3, 2) && !is_answered(term + 1, 1, 2));
        assert!(is_answered(term, 1, SNAPSHOT_BYTES_MAX));
    }
}
