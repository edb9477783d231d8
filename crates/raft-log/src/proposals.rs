//! Tracks proposals until they are appended to the log.
//!
//! Raft accepts no proposals during a leadership transfer, so they are held until the transfer ends. If the other
//! member does not take over in time, this member remains the leader, and the users of its log notice nothing.

use raft::StateRole;
use raft::eraftpb::{Entry, Message, MessageType};

use crate::machine::StateMachine;
use crate::member::{Member, Reply, answer};

/// Maximum total size of held proposals. If it is exceeded, all of them are rejected.
const HELD_BYTES_MAX: usize = 64 << 20;

/// A proposal in the log whose caller is waiting for the outcome.
pub(crate) struct Pending {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) reply: Reply,
}

/// Proposals that are not yet in the log, with their reply channels.
#[derive(Default)]
pub(crate) struct PendingProposals {
    entries: Vec<Entry>,
    replies: Vec<Reply>,
}

impl<M: StateMachine> Member<M> {
    /// Appends entries to the leader's log, or holds them during a leadership transfer.
    pub(crate) fn propose(&mut self, entries: Vec<Entry>, replies: Vec<Reply>) {
        self.held.entries.extend(entries);
        self.held.replies.extend(replies);
        self.propose_held();
    }

    /// Appends the held proposals to the leader's log and tracks their replies, unless a leadership transfer is in
    /// progress.
    pub(crate) fn propose_held(&mut self) {
        if self.held.entries.is_empty() {
            return;
        }
        let raft = &mut self.raft.raft;
        let leads = raft.state == StateRole::Leader;
        let bytes: usize = self.held.entries.iter().map(|entry| entry.data.len()).sum();
        // A stopping member will not remain the leader, so it rejects proposals instead of holding them.
        if leads && raft.lead_transferee.is_some() && self.stopping.is_none() && bytes <= HELD_BYTES_MAX {
            return;
        }
        let PendingProposals { entries, replies } = std::mem::take(&mut self.held);
        let mut message = Message { from: raft.id, ..Message::default() };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(entries.into());
        if leads && raft.step(message).is_ok() {
            return self.remember(replies);
        }
        let error = self.not_leader();
        for reply in replies {
            answer(reply, Err(error.clone()));
        }
    }

    /// Associates `replies` with the last entries of the log.
    pub(crate) fn remember(&mut self, replies: Vec<Reply>) {
        let last = self.raft.raft.raft_log.last_index();
        let term = self.raft.raft.term;
        let first = last + 1 - replies.len() as u64;
        self.pending.extend((first..).zip(replies).map(|(index, reply)| Pending { index, term, reply }));
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use parking_lot::Mutex;
    use tempfile::TempDir;
    use tokio::sync::oneshot;

    use crate::error::{Error, Result};
    use crate::files::Directory;
    use crate::machine::{Command, Transport};
    use crate::member::Request;
    use crate::node::{Config, MemberChange, NodeId};

    use super::*;

    /// A state machine that returns each command as its result.
    pub(crate) struct Echo;

    impl StateMachine for Echo {
        fn apply(&mut self, command: Command<'_>) -> Bytes {
            Bytes::copy_from_slice(command.data)
        }

        fn snapshot(&self) -> Bytes {
            Bytes::new()
        }

        fn restore(&mut self, _: &[u8]) -> weir_types::Result<()> {
            Ok(())
        }
    }

    /// A transport that queues messages until the test delivers them.
    #[derive(Clone, Default)]
    struct Wire(Arc<Mutex<Vec<(NodeId, Bytes)>>>);

    impl Transport for Wire {
        fn send(&self, to: NodeId, message: Bytes) {
            self.0.lock().push((to, message));
        }
    }

    /// Three members. Only the first receives ticks, so it becomes the leader.
    pub(crate) struct Group {
        pub(crate) members: Vec<Member<Echo>>,
        wire: Wire,
        _directories: Vec<TempDir>,
    }

    fn id(member: u64) -> NodeId {
        NodeId::new(member).unwrap()
    }

    impl Group {
        pub(crate) fn new() -> Self {
            let wire = Wire::default();
            let directories: Vec<TempDir> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
            let open = |(member, directory): (u64, &TempDir)| {
                let files = Box::new(Directory::open(directory.path()).unwrap());
                let config = Config::new(id(member), vec![id(1), id(2), id(3)]);
                Member::open(&config, files, Echo, Box::new(wire.clone())).unwrap().0
            };
            let members = (1..).zip(&directories).map(open).collect();
            let mut group = Self { members, wire, _directories: directories };
            while group.members[0].raft.raft.state != StateRole::Leader {
                group.members[0].tick();
                group.deliver(None);
            }
            group
        }

        /// Delivers messages until none remain, dropping those addressed to `deaf`.
        pub(crate) fn deliver(&mut self, deaf: Option<u64>) {
            loop {
                self.members.iter_mut().for_each(|member| member.work().unwrap());
                let said = std::mem::take(&mut *self.wire.0.lock());
                if said.is_empty() {
                    return;
                }
                for (to, message) in said.into_iter().filter(|(to, _)| Some(to.get()) != deaf) {
                    self.members[to.get() as usize - 1].on_requests([Request::Step { message }].into_iter());
                }
            }
        }

        fn ask(&mut self, request: impl FnOnce(Reply) -> Request) -> oneshot::Receiver<Result<Bytes>> {
            let (reply, answer) = oneshot::channel();
            self.members[0].on_requests([request(reply)].into_iter());
            answer
        }

        /// Requests the leader's removal. This starts a transfer to member 3 but does not deliver its messages.
        fn remove_leader(&mut self) {
            let mut removed = self.ask(|reply| Request::ChangeMembers { change: MemberChange::Remove(id(1)), reply });
            self.members[0].work().unwrap();
            assert_eq!(removed.try_recv(), Ok(Err(Error::NotLeader { leader: Some(id(3)) })));
        }

        pub(crate) fn propose(&mut self) -> oneshot::Receiver<Result<Bytes>> {
            self.ask(|reply| Request::Propose { data: Bytes::from_static(b"late"), reply })
        }
    }

    #[test]
    fn a_leader_whose_successor_does_not_take_over_leads_on_and_has_refused_nothing() {
        let mut group = Group::new();
        group.remove_leader();
        let mut proposed = group.propose();
        group.deliver(Some(3));
        assert_eq!(proposed.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        for _ in 0..group.members[0].election_ticks {
            group.members[0].tick();
            group.deliver(Some(3));
        }
        assert_eq!(proposed.try_recv(), Ok(Ok(Bytes::from_static(b"late"))));
    }

    #[test]
    fn what_is_proposed_while_another_member_takes_over_is_refused_once_that_leads() {
        let mut group = Group::new();
        group.remove_leader();
        let mut proposed = group.propose();
        group.deliver(None);
        assert_eq!(group.members[2].raft.raft.state, StateRole::Leader);
        assert!(matches!(proposed.try_recv(), Ok(Err(Error::NotLeader { .. }))));
    }
}
