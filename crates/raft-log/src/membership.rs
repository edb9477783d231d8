//! Changes the membership of a group, one member at a time.
//!
//! A new member starts as a learner, which receives the log but has no vote. It becomes a voter when it has all entries
//! that were committed when it started. A member that never connects, or is slow to catch up, therefore does not affect
//! the group.
//!
//! No change may leave the group without a responsive majority, because the group could not undo that change.

use bytes::Bytes;
use raft::eraftpb::{ConfChange, ConfChangeType, ConfState};
use raft::{Raft, StateRole};

use crate::error::Error;
use crate::machine::StateMachine;
use crate::member::{Member, PROPOSED, Reply, answer};
use crate::node::{MemberChange, MemberStatus, NodeId};
use crate::store::Store;

/// The number of election timeouts within which a new member must catch up. Otherwise the request fails.
const JOIN_ELECTION_TIMEOUTS: usize = 50;
/// The number of election timeouts within which the remaining members must respond before a removal. A newly elected
/// leader needs time to hear from them.
const REMOVE_ELECTION_TIMEOUTS: usize = 4;

/// A membership change that is waiting until it is safe.
pub(crate) struct Changing {
    change: MemberChange,
    reply: Reply,
    /// The log index that a new member must reach. Set once it has become a learner.
    target: Option<u64>,
    ticks_left: usize,
}

impl Changing {
    /// Returns whether any new member has caught up and a majority of the resulting voters is responsive.
    fn is_safe(&mut self, raft: &Raft<Store>, conf: &ConfState) -> bool {
        let mut voters = conf.voters.clone();
        match self.change {
            MemberChange::Add(member) => {
                let Some(progress) = raft.prs().get(member.get()).filter(|_| conf.learners.contains(&member.get()))
                else {
                    return false;
                };
                let target = *self.target.get_or_insert(raft.raft_log.committed);
                // A member that has caught up may have failed since.
                if progress.matched < target || !progress.recent_active {
                    return false;
                }
                voters.push(member.get());
            }
            MemberChange::Remove(member) => voters.retain(|voter| *voter != member.get()),
        }
        let answers = |voter: u64| raft.prs().get(voter).is_some_and(|progress| progress.recent_active);
        voters.iter().filter(|voter| **voter == raft.id || answers(**voter)).count() > voters.len() / 2
    }
}

impl<M: StateMachine> Member<M> {
    pub(crate) fn change_members(&mut self, change: MemberChange, reply: Reply) {
        match self.begin_change(change) {
            Ok(true) => {
                let timeouts = match change {
                    MemberChange::Add(_) => JOIN_ELECTION_TIMEOUTS,
                    MemberChange::Remove(_) => REMOVE_ELECTION_TIMEOUTS,
                };
                let ticks_left = timeouts * self.election_ticks;
                self.changing = Some(Changing { change, reply, target: None, ticks_left });
            }
            Ok(false) => answer(reply, Ok(Bytes::new())),
            Err(error) => answer(reply, Err(error)),
        }
    }

    /// Validates a change and adds a new member as a learner. Returns false if there is nothing to change.
    fn begin_change(&mut self, change: MemberChange) -> Result<bool, Error> {
        if self.raft.raft.state != StateRole::Leader {
            return Err(self.not_leader());
        }
        // Raft would turn a change into an empty entry, and report success, while another one is not applied yet.
        if self.raft.raft.has_pending_conf() || self.changing.is_some() {
            return Err(Error::ChangeRefused("another change is in progress".to_owned()));
        }
        let conf = self.raft.store().conf();
        match change {
            MemberChange::Add(member) if conf.voters.contains(&member.get()) => Ok(false),
            MemberChange::Add(member) => {
                if !conf.learners.contains(&member.get()) {
                    self.propose_change(ConfChangeType::AddLearnerNode, member)?;
                }
                Ok(true)
            }
            MemberChange::Remove(member) if conf.voters == [member.get()] => {
                Err(Error::ChangeRefused("it would remove the only voting member".to_owned()))
            }
            MemberChange::Remove(member) => {
                Ok(conf.voters.contains(&member.get()) || conf.learners.contains(&member.get()))
            }
        }
    }

    fn propose_change(&mut self, kind: ConfChangeType, member: NodeId) -> Result<(), Error> {
        let mut conf_change = ConfChange { node_id: member.get(), ..ConfChange::default() };
        conf_change.set_change_type(kind);
        self.raft
            .propose_conf_change(PROPOSED.to_vec(), conf_change)
            .map_err(|error| Error::ChangeRefused(error.to_string()))
    }

    /// Proposes the pending membership change once it is safe.
    pub(crate) fn finish_change(&mut self) {
        let Some(changing) = &mut self.changing else { return };
        let raft = &self.raft.raft;
        let leads = raft.state == StateRole::Leader;
        if leads && (raft.has_pending_conf() || !changing.is_safe(raft, self.raft.store().conf())) {
            return;
        }
        let Some(Changing { change, reply, .. }) = self.changing.take() else { return };
        let proposed = match change {
            _ if !leads => Err(self.not_leader()),
            MemberChange::Add(member) => self.propose_change(ConfChangeType::AddNode, member),
            MemberChange::Remove(member) if member.get() == self.raft.raft.id => {
                // Transfer leadership and let the new leader remove this member, so that the group is not left without
                // a leader.
                let leader = self.successor();
                leader.iter().for_each(|successor| self.raft.transfer_leader(*successor));
                Err(Error::NotLeader { leader: leader.and_then(NodeId::new) })
            }
            MemberChange::Remove(member) => self.propose_change(ConfChangeType::RemoveNode, member),
        };
        match proposed {
            Ok(()) => self.remember(vec![reply]),
            Err(error) => answer(reply, Err(error)),
        }
    }

    pub(crate) fn tick_changing(&mut self) {
        if let Some(changing) = &mut self.changing {
            changing.ticks_left = changing.ticks_left.saturating_sub(1);
        }
        if let Some(late) = self.changing.take_if(|changing| changing.ticks_left == 0) {
            let error = match late.change {
                MemberChange::Add(member) => {
                    format!("member {member} has not caught up in time and remains a non-voting member")
                }
                MemberChange::Remove(member) => {
                    format!("without member {member}, the reachable members would not form a majority")
                }
            };
            answer(late.reply, Err(Error::ChangeRefused(error)));
        }
    }

    /// Returns this member's view of all members.
    pub fn members(&self) -> Vec<MemberStatus> {
        let raft = &self.raft.raft;
        let conf = self.raft.store().conf();
        let leads = raft.state == StateRole::Leader;
        let members = conf.voters.iter().map(|id| (*id, true)).chain(conf.learners.iter().map(|id| (*id, false)));
        let mut members: Vec<MemberStatus> = members
            .filter_map(|(id, votes)| {
                let progress = raft.prs().get(id).filter(|_| leads);
                Some(MemberStatus {
                    id: NodeId::new(id)?,
                    votes,
                    leads: raft.leader_id == id,
                    active: progress.map(|progress| id == raft.id || progress.recent_active),
                    lag: progress.map(|progress| raft.raft_log.last_index().saturating_sub(progress.matched)),
                })
            })
            .collect();
        members.sort_by_key(|member| member.id);
        members
    }
}
