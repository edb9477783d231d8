//! Starts a group member, and provides the handle through which the rest of the process uses it.

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU64;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use tokio::sync::{mpsc, oneshot, watch};
use weir_types::ids::Term;
use weir_types::{Error as UserError, Result as UserResult};

use crate::driver;
use crate::error::{Error, Result};
use crate::files::Directory;
use crate::machine::{StateMachine, Transport};
use crate::member::{Member, Request, Shared};
use crate::pulse::Pulse;
use crate::store::FOUNDED_AT;

/// The capacity of the request queue. Callers wait while it is full.
const QUEUE_MAX: usize = 4096;
/// The maximum size of a proposal.
const PROPOSAL_BYTES_MAX: usize = 16 << 20;

/// The id of a group member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(NonZeroU64);

impl NodeId {
    /// Creates an id. Returns `None` for 0, which is not valid.
    pub fn new(id: u64) -> Option<Self> {
        NonZeroU64::new(id).map(Self)
    }

    /// Returns the numeric id.
    pub fn get(self) -> u64 {
        self.0.get()
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The configuration of a member.
#[derive(Clone, Debug)]
pub struct Config {
    /// This member's id.
    pub id: NodeId,
    /// The initial members of the group, including this one. The list must be the same on all of them and is used only
    /// for a new directory. It is empty for a member that joins an existing group.
    pub founders: Vec<NodeId>,
    /// The duration of one tick, the unit of `heartbeat_ticks` and `election_ticks`.
    pub tick: Duration,
    /// The interval between the leader's heartbeats.
    pub heartbeat_ticks: usize,
    /// The minimum election timeout. The actual timeout is random, between one and two times this value.
    pub election_ticks: usize,
    /// Disables the randomization of the election timeout, for reproducible runs. Members then need different
    /// `election_ticks`.
    pub fixed_election_ticks: bool,
    /// The log growth, in entries, that triggers compaction into a snapshot.
    pub compact_entries: u64,
    /// The log growth, in bytes, that triggers compaction into a snapshot.
    pub compact_bytes: u64,
    /// The number of entries kept before the snapshot, for members that lag slightly.
    pub trailing_entries: u64,
    /// The chunk size for sending snapshots to other members.
    pub chunk_bytes: usize,
}

impl Config {
    /// Returns the default configuration for a member of a group with the initial members `founders`.
    pub fn new(id: NodeId, founders: Vec<NodeId>) -> Self {
        Self {
            id,
            founders,
            // The election timeout is 0.6 to 1.2 s: short enough that users do not notice a failover, and long enough
            // for a leader on a busy machine to send its heartbeats in time.
            tick: Duration::from_millis(50),
            heartbeat_ticks: 2,
            election_ticks: 12,
            fixed_election_ticks: false,
            compact_entries: 20_000,
            compact_bytes: 8 << 20,
            trailing_entries: 1_000,
            chunk_bytes: 512 << 10,
        }
    }

    /// Sets the minimum election timeout, rounded down to whole ticks.
    #[must_use]
    pub fn with_election_timeout(mut self, timeout: Duration) -> Self {
        let ticks = timeout.as_millis() / self.tick.as_millis().max(1);
        // Allow at least two heartbeat intervals.
        self.election_ticks = usize::try_from(ticks).unwrap_or(usize::MAX).max(2 * self.heartbeat_ticks);
        self
    }
}

/// A member's Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Is campaigning in an election.
    Candidate,
    /// Leads the group.
    Leader,
}

/// A member's view of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The member's role.
    pub role: Role,
    /// The current term.
    pub term: Term,
    /// The current leader, if known.
    pub leader: Option<NodeId>,
    /// Whether the member is the leader and has applied all entries committed before its term, so that decisions can be
    /// based on its state.
    pub serving: bool,
    /// The known members of the group. Empty while this member waits to be added to one.
    pub members: BTreeSet<NodeId>,
    /// Set when the node has stopped: `Ok` after a stop request, otherwise the failure.
    pub stopped: Option<std::result::Result<(), UserError>>,
}

impl Status {
    /// Returns whether this member's directory has never recorded an election.
    pub fn is_new(&self) -> bool {
        self.term.0 <= FOUNDED_AT.term
    }
}

/// A change that adds or removes one member. Changes are idempotent, so they can be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a member, first as a learner and then as a voter.
    Add(NodeId),
    /// Removes a member.
    Remove(NodeId),
}

/// The status of one group member, as seen by another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// The member's id.
    pub id: NodeId,
    /// Whether the member is a voter rather than a learner.
    pub votes: bool,
    /// Whether the member is the leader.
    pub leads: bool,
    /// Whether the member has responded recently. Only the leader reports this.
    pub active: Option<bool>,
    /// The number of log entries that the member has not acknowledged. Only the leader reports this.
    pub lag: Option<u64>,
}

/// A handle to a running member. The member stops when [`Node::stop`] is called or the last clone of the handle is
/// dropped.
///
/// Only the node's thread modifies the state machine, holding its lock for one batch of commands at a time. Other
/// threads read it through [`Node::read`].
pub struct Node<M> {
    machine: Arc<RwLock<M>>,
    requests: mpsc::Sender<Request>,
    status: watch::Receiver<Status>,
    applied: watch::Receiver<u64>,
}

impl<M> Clone for Node<M> {
    fn clone(&self) -> Self {
        Self {
            machine: self.machine.clone(),
            requests: self.requests.clone(),
            status: self.status.clone(),
            applied: self.applied.clone(),
        }
    }
}

impl<M: StateMachine> Node<M> {
    /// Starts a member in `dir`: restores the latest snapshot, reads the log and joins the group. The sole member of a
    /// group elects itself immediately.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if another process uses the directory, `CORRUPT` with the name of a damaged file, `IO`, or
    /// `INVALID_ARGUMENT` for an invalid configuration.
    pub fn start(config: Config, dir: &Path, machine: M, transport: impl Transport) -> UserResult<Self> {
        if !config.founders.is_empty() && !config.founders.contains(&config.id) {
            return Err(UserError::invalid(format!(
                "raft member {} is not one of the initial members of its group",
                config.id
            )));
        }
        let files = Box::new(Directory::open(dir)?);
        let (transport, pulse) = Pulse::new(&config, Box::new(transport));
        let (member, shared) = Member::open(&config, files, machine, Box::new(transport))?;
        pulse.start(shared.status.clone())?;
        let applied = member.progress.subscribe();
        let (requests, queue) = mpsc::channel(QUEUE_MAX);
        std::thread::Builder::new()
            .name("raft".to_owned())
            .spawn(move || driver::run(member, queue, config.tick))
            .map_err(|error| UserError::io("could not start the raft thread", &error))?;
        let Shared { machine, status } = shared;
        Ok(Self { machine, requests, status, applied })
    }

    /// Proposes a command and returns its result once it is durable and applied.
    ///
    /// # Errors
    /// See [`Error`]. After [`Error::OutcomeUnknown`], the command may still be applied.
    pub async fn propose(&self, data: impl Into<Bytes>) -> Result<Bytes> {
        let data = data.into();
        if data.len() > PROPOSAL_BYTES_MAX {
            return Err(Error::TooLarge { bytes: data.len(), bytes_max: PROPOSAL_BYTES_MAX });
        }
        self.ask(|reply| Request::Propose { data, reply }).await?
    }

    /// Proposes several commands with a single disk sync, and returns their results once they are durable and applied.
    /// They are applied in order, but other callers' commands may be interleaved.
    ///
    /// # Errors
    /// Each command can fail as in [`Node::propose`]. Commands after a failed one may still have been applied.
    pub async fn propose_all(&self, commands: Vec<Bytes>) -> Vec<Result<Bytes>> {
        let mut proposed = Vec::with_capacity(commands.len());
        let mut answers = Vec::with_capacity(commands.len());
        for data in commands {
            if data.len() > PROPOSAL_BYTES_MAX {
                answers.push(Err(Error::TooLarge { bytes: data.len(), bytes_max: PROPOSAL_BYTES_MAX }));
                continue;
            }
            let (reply, answer) = oneshot::channel();
            proposed.push((data, reply));
            answers.push(Ok(answer));
        }
        let stopped = self.requests.send(Request::ProposeAll { commands: proposed }).await.is_err();
        let mut results = Vec::with_capacity(answers.len());
        for answer in answers {
            results.push(match answer {
                Ok(_) if stopped => Err(Error::Stopped),
                Ok(answer) => answer.await.unwrap_or(Err(Error::OutcomeUnknown)),
                Err(refused) => Err(refused),
            });
        }
        results
    }

    /// Confirms that this node is still the leader, and waits until it has applied every entry committed before the
    /// call.
    ///
    /// # Errors
    /// [`Error::NotLeader`] or [`Error::Stopped`].
    pub async fn barrier(&self) -> Result<()> {
        self.ask(|reply| Request::Barrier { reply }).await?
    }

    /// Reads the local state, which may be stale on a follower or a deposed leader. `read` must be quick, because no
    /// commands are applied while it runs.
    pub fn read<R>(&self, read: impl FnOnce(&M) -> R) -> R {
        read(&self.machine.read())
    }

    /// Performs a linearizable read, by reading the state after a [`Node::barrier`].
    ///
    /// # Errors
    /// The same as [`Node::barrier`].
    pub async fn read_committed<R>(&self, read: impl FnOnce(&M) -> R) -> Result<R> {
        self.barrier().await?;
        Ok(self.read(read))
    }

    /// Adds or removes a member, and waits until the change is applied locally. A new member must already be running,
    /// with no founders and an empty directory. It becomes a voter when it has caught up.
    ///
    /// # Errors
    /// The same as [`Node::propose`], and [`Error::ChangeRefused`] in these cases:
    /// - Another change is in progress.
    /// - The new member does not catch up in time. It remains a learner until it is added again or removed.
    /// - The removal would leave no responsive majority, or would remove the last voter.
    ///
    /// A leader that is asked to remove itself transfers leadership and returns [`Error::NotLeader`].
    pub async fn change_members(&self, change: MemberChange) -> Result<()> {
        self.ask(|reply| Request::ChangeMembers { change, reply }).await?.map(drop)
    }

    /// Returns this node's view of the group's members.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn members(&self) -> Result<Vec<MemberStatus>> {
        self.ask(|reply| Request::Members { reply }).await
    }

    /// Delivers a message from another member's [`Transport`]. If the node's queue is full, the message is dropped,
    /// which Raft tolerates.
    pub fn step(&self, message: Bytes) {
        if self.requests.try_send(Request::Step { message }).is_err() {
            tracing::debug!("dropped a raft message: the node is busy or has stopped");
        }
    }

    /// Returns a watch channel for this node's status.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// Returns a watch channel for the index of the last applied entry. A later [`Node::read`] includes that entry, and an earlier
    /// one includes no later entry. Reading the state while the index is borrowed can deadlock.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.applied.clone()
    }

    /// Waits until this node is the leader and is serving, and returns its term.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the node stops first.
    pub async fn serving(&self) -> Result<Term> {
        let mut status = self.status();
        let reached = status.wait_for(|status| status.serving || status.stopped.is_some()).await;
        match reached {
            Ok(status) if status.serving => Ok(status.term),
            _ => Err(Error::Stopped),
        }
    }

    /// Stops the node and waits until its directory is unlocked. A leader first spends up to one election timeout
    /// transferring leadership, so that the group is not left without a leader. In-flight proposals fail with
    /// [`Error::OutcomeUnknown`].
    pub async fn stop(&self) {
        // The node may already have stopped. In either case, the status reports it.
        let _asked = self.requests.send(Request::Stop).await;
        let mut status = self.status();
        let _stopped = status.wait_for(|status| status.stopped.is_some()).await;
    }

    async fn ask<R>(&self, request: impl FnOnce(oneshot::Sender<R>) -> Request) -> Result<R> {
        let (reply, answer) = oneshot::channel();
        self.requests.send(request(reply)).await.map_err(|_| Error::Stopped)?;
        answer.await.map_err(|_| Error::OutcomeUnknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_timeout_is_some_ticks_and_longer_than_a_few_heartbeats() {
        let config =
            |ms| Config::new(NodeId(NonZeroU64::MIN), Vec::new()).with_election_timeout(Duration::from_millis(ms));
        let default = Config::new(NodeId(NonZeroU64::MIN), Vec::new()).election_ticks;
        assert_eq!([600, 3_000, 10_000, 1].map(|ms| config(ms).election_ticks), [default, 60, 200, 4]);
    }
}
