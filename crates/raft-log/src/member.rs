//! The logic of a group member, separate from its thread. It processes batches of requests and ticks.
//!
//! The logic is deterministic, so the simulation runs the same code as the real thread. All requests that arrive while
//! the disk is busy form one batch, so that many proposals share one sync.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use protobuf::Message as _;
use raft::eraftpb::{Entry, EntryType, Message};
use raft::{RawNode, SnapshotStatus, StateRole};
use tokio::sync::{oneshot, watch};
use weir_types::ids::Term;
use weir_types::{Error as UserError, Result as UserResult};

use crate::error::{Error, Result};
use crate::files::Files;
use crate::logger::logger;
use crate::machine::{StateMachine, Transport};
use crate::membership::Changing;
use crate::node::{Config, MemberChange, MemberStatus, NodeId, Role, Status};
use crate::proposals::{Pending, PendingProposals};
use crate::screen;
use crate::store::{Compaction, Store};
use crate::transfer::{SNAPSHOT_BYTES_MAX, Transfers};
use crate::wire::Frame;

/// The context that marks a proposed entry. The entry with which Raft starts a term has no context and no data.
pub(crate) const PROPOSED: &[u8] = &[1];
/// Maximum total size of uncommitted proposals. Further proposals are rejected.
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;

/// The channel for the result of a proposal.
pub type Reply = oneshot::Sender<Result<Bytes>>;

/// A request to a member.
pub enum Request {
    /// Commits a command and replies with the result of applying it.
    Propose {
        /// The command.
        data: Bytes,
        /// The reply channel.
        reply: Reply,
    },
    /// Like `Propose`, but for several commands that share one log record and one sync.
    ProposeAll {
        /// The commands in application order, each with its reply channel.
        commands: Vec<(Bytes, Reply)>,
    },
    /// A read barrier, which confirms that this member is still the leader and has applied all previously committed
    /// entries.
    Barrier {
        /// The reply channel.
        reply: oneshot::Sender<Result<()>>,
    },
    /// Adds or removes a member.
    ChangeMembers {
        /// The requested change.
        change: MemberChange,
        /// The reply channel.
        reply: Reply,
    },
    /// Lists the members.
    Members {
        /// The reply channel.
        reply: oneshot::Sender<Vec<MemberStatus>>,
    },
    /// Processes a message from another member.
    Step {
        /// The raw message from the transport.
        message: Bytes,
    },
    /// Transfers leadership and stops.
    Stop,
}

/// Pending read barriers. Each is first requested, then sent to Raft with a sequence number, then confirmed with an
/// index that must be applied.
#[derive(Default)]
pub(crate) struct Barriers {
    pub(crate) asked: Vec<oneshot::Sender<Result<()>>>,
    pub(crate) sent: VecDeque<(u64, Vec<oneshot::Sender<Result<()>>>)>,
    pub(crate) confirmed: Vec<(u64, Vec<oneshot::Sender<Result<()>>>)>,
    pub(crate) next: u64,
}

/// The state that a running member shares with its handles.
pub struct Shared<M> {
    /// The state that commands are applied to.
    pub machine: Arc<RwLock<M>>,
    /// The member's current status.
    pub status: watch::Receiver<Status>,
}

/// One member of a Raft group.
pub struct Member<M> {
    pub(crate) raft: RawNode<Store>,
    pub(crate) machine: Arc<RwLock<M>>,
    pub(crate) transport: Box<dyn Transport>,
    pub(crate) status: watch::Sender<Status>,
    pub(crate) compaction: Compaction,
    /// The proposals in the log that await their outcome, in index order.
    pub(crate) pending: VecDeque<Pending>,
    pub(crate) held: PendingProposals,
    pub(crate) barriers: Barriers,
    pub(crate) transfers: Transfers,
    /// A membership change that has not been proposed yet.
    pub(crate) changing: Option<Changing>,
    /// After a stop request, the number of ticks left for transferring leadership.
    pub(crate) stopping: Option<usize>,
    pub(crate) election_ticks: usize,
    /// The index of the last applied entry.
    pub(crate) applied: u64,
    /// Publishes `applied` while the state machine is locked, so that no reader sees a state that is newer than the index.
    pub(crate) progress: watch::Sender<u64>,
    /// The term of the last entry applied.
    pub(crate) applied_term: u64,
    /// The number of messages dropped before reaching Raft.
    dropped: u64,
}

impl<M: StateMachine> Member<M> {
    /// Opens a member's files, restores the latest snapshot and reads the log.
    ///
    /// # Errors
    /// `CORRUPT` with the name of a damaged file, `IO`, or `INVALID_ARGUMENT` if raft-rs rejects the configuration.
    pub fn open(
        config: &Config,
        files: Box<dyn Files>,
        mut machine: M,
        transport: Box<dyn Transport>,
    ) -> UserResult<(Self, Shared<M>)> {
        let voters = config.founders.iter().map(|id| id.get()).collect();
        let (store, snapshot) = Store::open(files, voters, || machine.snapshot())?;
        if let Some(snapshot) = &snapshot {
            machine.restore(&snapshot.data)?;
        }
        let raft = RawNode::new(&raft_config(config, &store), store, &logger())
            .map_err(|error| UserError::invalid("invalid raft configuration").with_detail(error.to_string()))?;
        let machine = Arc::new(RwLock::new(machine));
        let (status, watching) = watch::channel(Status {
            role: Role::Follower,
            term: Term(raft.raft.term),
            leader: None,
            serving: false,
            members: members(raft.store()),
            stopped: None,
        });
        let shared = Shared { machine: machine.clone(), status: watching };
        let applied = raft.store().snapshot_index();
        let mut member = Self {
            raft,
            machine,
            transport,
            status,
            compaction: Compaction {
                entries_max: config.compact_entries.max(1),
                bytes_max: config.compact_bytes.max(1),
                entries_kept: config.trailing_entries,
            },
            pending: VecDeque::new(),
            held: PendingProposals::default(),
            barriers: Barriers::default(),
            transfers: Transfers::new(config.chunk_bytes),
            changing: None,
            stopping: None,
            election_ticks: config.election_ticks,
            applied,
            progress: watch::Sender::new(applied),
            applied_term: 0,
            dropped: 0,
        };
        if member.is_alone() {
            member.raft.campaign().map_err(|error| broken("could not start an election", &error))?;
        }
        Ok((member, shared))
    }

    /// Performs all work that is possible without another request or tick.
    ///
    /// # Errors
    /// Fails on a disk error, after which the member must stop.
    pub fn work(&mut self) -> UserResult<()> {
        loop {
            while self.raft.has_ready() {
                self.on_ready()?;
            }
            self.propose_held();
            self.issue_barriers();
            self.finish_change();
            if !self.raft.has_ready() {
                break;
            }
        }
        if self.raft.raft.state != StateRole::Leader {
            self.transfers.stop();
        }
        self.flush_transfers();
        self.compact_if_due()?;
        self.publish();
        Ok(())
    }

    /// Advances the member's logical clock by one tick.
    pub fn tick(&mut self) {
        self.raft.tick();
        for failed in self.transfers.on_tick() {
            self.raft.report_snapshot(failed, SnapshotStatus::Failure);
        }
        self.tick_changing();
        if let Some(ticks) = &mut self.stopping {
            *ticks = ticks.saturating_sub(1);
        }
    }

    /// Returns whether a requested stop can proceed, because the member is not the leader or its time for a leadership
    /// transfer has run out.
    pub fn may_stop(&self) -> bool {
        self.stopping.is_some_and(|ticks| ticks == 0 || self.raft.raft.state != StateRole::Leader)
    }

    /// Processes a batch of requests.
    pub fn on_requests(&mut self, requests: impl Iterator<Item = Request>) {
        let mut entries = Vec::new();
        let mut replies = Vec::new();
        let proposed = |data| Entry { data, context: Bytes::from_static(PROPOSED), ..Entry::default() };
        for request in requests {
            match request {
                Request::Propose { data, reply } => {
                    entries.push(proposed(data));
                    replies.push(reply);
                }
                Request::ProposeAll { commands } => {
                    for (data, reply) in commands {
                        entries.push(proposed(data));
                        replies.push(reply);
                    }
                }
                Request::ChangeMembers { change, reply } => {
                    self.propose(std::mem::take(&mut entries), std::mem::take(&mut replies));
                    self.change_members(change, reply);
                }
                Request::Barrier { reply } => self.barriers.asked.push(reply),
                Request::Members { reply } => answer(reply, self.members()),
                Request::Step { message } => self.on_message(message),
                Request::Stop => self.hand_over(),
            }
        }
        self.propose(entries, replies);
    }

    /// Starts a graceful stop by transferring leadership, if there is a successor. Proposals are rejected during the
    /// transfer.
    fn hand_over(&mut self) {
        let successor = self.successor();
        if let Some(successor) = successor {
            tracing::info!(successor, "transferring leadership");
            self.raft.transfer_leader(successor);
        }
        self.stopping.get_or_insert(if successor.is_some() { self.election_ticks } else { 0 });
    }

    /// Returns the best successor for this leader: the recently active voter with the most replicated entries.
    pub(crate) fn successor(&self) -> Option<u64> {
        let raft = &self.raft.raft;
        if raft.state != StateRole::Leader {
            return None;
        }
        let voters = self.raft.store().conf().voters.iter().filter(|voter| **voter != raft.id);
        voters
            .filter_map(|voter| raft.prs().get(*voter).map(|progress| (progress, *voter)))
            .filter(|(progress, _)| progress.recent_active)
            .max_by_key(|(progress, voter)| (progress.matched, *voter))
            .map(|(_, voter)| voter)
    }

    fn on_message(&mut self, bytes: Bytes) {
        let raft = &self.raft.raft;
        match Frame::decode(bytes) {
            Some(Frame::Raft(message)) => self.on_raft_message(&message, None),
            Some(Frame::Chunk { transfer, to, .. }) if to != raft.id => {
                self.drop_message(transfer.from, "it is for another member");
            }
            Some(Frame::Chunk { transfer, total, .. }) if total > SNAPSHOT_BYTES_MAX => {
                self.drop_message(transfer.from, "its snapshot is larger than 1 GiB");
            }
            // Ignore chunks from a leader that is not yet known. It resends them after a heartbeat.
            Some(Frame::Chunk { transfer, .. }) if (transfer.term, transfer.from) != (raft.term, raft.leader_id) => {}
            Some(Frame::Chunk { transfer, to, total, offset, data }) => {
                if let Some(message) = self.transfers.on_chunk(transfer, to, total, offset, &data) {
                    self.on_raft_message(&message, Some(transfer.from));
                }
            }
            Some(Frame::Received { transfer, by, bytes }) => {
                if self.transfers.on_received(transfer, by, bytes) {
                    self.raft.report_snapshot(by, SnapshotStatus::Finish);
                }
            }
            None => self.drop_message(raft::INVALID_ID, "its version is unknown"),
        }
    }

    /// Validates a message and passes it to Raft. If it arrived in chunks, its sender must equal `sent_by`, the sender
    /// of the chunks.
    fn on_raft_message(&mut self, bytes: &[u8], sent_by: Option<u64>) {
        let Ok(message) = Message::parse_from_bytes(bytes) else {
            return self.drop_message(sent_by.unwrap_or(raft::INVALID_ID), "it does not parse");
        };
        if let Some(sender) = sent_by.filter(|sender| *sender != message.from) {
            return self.drop_message(sender, "it claims to be from another member");
        }
        if let Err(why) = screen::check(&self.raft.raft, &message) {
            return self.drop_message(message.from, why);
        }
        if let Err(error) = self.raft.step(message) {
            tracing::debug!(%error, "raft rejected a message");
        }
    }

    fn drop_message(&mut self, from: u64, why: &str) {
        metrics::counter!("weir_raft_messages_dropped_total").increment(1);
        self.dropped += 1;
        if self.dropped.is_power_of_two() {
            tracing::warn!(from, why, dropped = self.dropped, "dropped a raft message");
        }
    }

    /// Asks Raft to confirm leadership for all read barriers requested since the last call.
    fn issue_barriers(&mut self) {
        let raft = &self.raft.raft;
        if raft.state != StateRole::Leader {
            let error = self.not_leader();
            let Barriers { asked, sent, confirmed, next: _ } = &mut self.barriers;
            let unconfirmed = sent.drain(..).flat_map(|(_, replies)| replies);
            let unapplied = confirmed.drain(..).flat_map(|(_, replies)| replies);
            for reply in asked.drain(..).chain(unconfirmed).chain(unapplied) {
                answer(reply, Err(error.clone()));
            }
        } else if !self.barriers.asked.is_empty() && raft.commit_to_current_term() {
            // Raft drops read requests until the leader has committed an entry in its term, since it does not know the
            // commit index before that.
            let number = self.barriers.next;
            self.barriers.next += 1;
            let replies = std::mem::take(&mut self.barriers.asked);
            self.barriers.sent.push_back((number, replies));
            self.raft.read_index(number.to_le_bytes().to_vec());
        }
    }

    fn compact_if_due(&mut self) -> UserResult<()> {
        if !self.raft.store().is_due(&self.compaction, self.applied) {
            return Ok(());
        }
        let data = self.machine.read().snapshot();
        let index = self.applied;
        let bytes = data.len();
        let log_bytes = self.raft.store().log_bytes();
        let commit = self.raft.raft.raft_log.committed;
        let compaction = self.compaction;
        self.raft.mut_store().compact(index, commit, data, &compaction)?;
        tracing::debug!(index, bytes, log_bytes, "compacted the raft log into a snapshot");
        Ok(())
    }

    fn publish(&mut self) {
        let raft = &self.raft.raft;
        let role = match raft.state {
            StateRole::Leader => Role::Leader,
            StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
            StateRole::Follower => Role::Follower,
        };
        let now = Status {
            role,
            term: Term(raft.term),
            leader: NodeId::new(raft.leader_id),
            // Having applied an entry of its own term, a leader has applied everything before it.
            serving: role == Role::Leader && self.applied_term == raft.term,
            members: members(self.raft.store()),
            stopped: None,
        };
        metrics::gauge!("weir_raft_term").set(raft.term as f64);
        metrics::gauge!("weir_raft_applied_index").set(self.applied as f64);
        metrics::gauge!("weir_raft_log_bytes").set(self.raft.store().log_bytes() as f64);
        self.status.send_if_modified(|status| {
            if *status == now {
                return false;
            }
            tracing::info!(role = ?now.role, term = %now.term, leader = ?now.leader.map(NodeId::get), serving = now.serving, "raft status");
            *status = now;
            true
        });
    }

    fn is_alone(&self) -> bool {
        self.raft.store().conf().voters == [self.raft.raft.id]
    }

    pub(crate) fn not_leader(&self) -> Error {
        let raft = &self.raft.raft;
        Error::NotLeader { leader: NodeId::new(raft.leader_id).filter(|leader| leader.get() != raft.id) }
    }
}

/// Returns all voters and learners.
fn members(store: &Store) -> BTreeSet<NodeId> {
    let conf = store.conf();
    conf.voters.iter().chain(&conf.learners).copied().filter_map(NodeId::new).collect()
}

/// Returns whether an entry holds a proposed command, as opposed to the empty entry that starts a term.
pub(crate) fn is_proposed(entry: &Entry) -> bool {
    entry.get_entry_type() == EntryType::EntryNormal && entry.context.as_ref() == PROPOSED
}

/// Sends a reply, ignoring a caller that has stopped waiting.
pub(crate) fn answer<R>(reply: oneshot::Sender<R>, result: R) {
    let _gone = reply.send(result);
}

pub(crate) fn broken(message: &str, error: &raft::Error) -> UserError {
    UserError::internal(message).with_detail(error.to_string())
}

fn raft_config(config: &Config, store: &Store) -> raft::Config {
    let (min_election_tick, max_election_tick) = match config.fixed_election_ticks {
        true => (config.election_ticks, config.election_ticks + 1),
        false => (0, 0),
    };
    raft::Config {
        id: config.id.get(),
        election_tick: config.election_ticks,
        min_election_tick,
        max_election_tick,
        heartbeat_tick: config.heartbeat_ticks,
        applied: store.snapshot_index(),
        max_size_per_msg: 1 << 20,
        max_inflight_msgs: 256,
        max_committed_size_per_ready: 16 << 20,
        max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
        check_quorum: true,
        pre_vote: true,
        // Confirm leadership with a quorum for each read. A lease would save that round trip, but would make safety
        // depend on clocks.
        read_only_option: raft::ReadOnlyOption::Safe,
        ..raft::Config::default()
    }
}
