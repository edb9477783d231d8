//! What the leader has committed: in the order in which it was asked for, and as much as there is at a time.
//!
//! Invariant: one group of commands is under way. What comes meanwhile waits for its end and then goes together, so that
//! commands of many clients share a round among the JobManagers and a sync of their disks, and a single one waits for
//! nobody. What follows from a command is done in the order of the log, after all of its group is applied.

use std::collections::{BTreeSet, VecDeque};
use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use weir_coordination::leader;
use weir_coordination::metadata::{Command, Reply};
use weir_proto::convert::metadata::{decode_reply, encode_command};
use weir_replication::{Node, Result as LogResult};
use weir_types::ids::RequestId;
use weir_types::{Error, Result};

use super::Then;
use crate::cluster::metadata::{Machine, now};

/// Commands of one group.
const GROUP_MAX: usize = 512;
/// Bytes of one group, beyond which no further command joins it.
const GROUP_BYTES_MAX: usize = 4 << 20;

/// Failures that are remembered to have been told; whoever asks for another one is told once more.
const TOLD_MAX: usize = 4096;

type UnderWay = Pin<Box<dyn Future<Output = Vec<LogResult<Bytes>>> + Send>>;

/// The leader's commands, and what follows each.
#[derive(Default)]
pub(super) struct Commits {
    waiting: VecDeque<(Command, Then)>,
    under_way: Option<(UnderWay, VecDeque<Then>)>,
    /// Of the last group: what nobody has looked at yet.
    done: VecDeque<(Then, LogResult<Bytes>)>,
    /// Requests for snapshots that have failed, and whose askers know that: who asks again wants another try.
    told: BTreeSet<RequestId>,
}

impl Commits {
    /// One more command, behind all others.
    pub(super) fn push(&mut self, command: Command, then: Then) {
        self.waiting.push_back((command, then));
    }

    /// Somebody has been told that a request has failed.
    pub(super) fn tell(&mut self, request: &RequestId) {
        self.told.insert(request.clone());
        if self.told.len() > TOLD_MAX {
            self.told.pop_first();
        }
    }

    /// Whether that is so; from now on it is not.
    pub(super) fn forget_told(&mut self, request: &RequestId) -> bool {
        self.told.remove(request)
    }

    /// What will follow the commands that have not come to their end.
    pub(super) fn open(&self) -> impl Iterator<Item = &Then> {
        let under_way = self.under_way.iter().flat_map(|(_, follow)| follow);
        self.done.iter().map(|(then, _)| then).chain(under_way).chain(self.waiting.iter().map(|(_, then)| then))
    }

    /// Proposes what waits, unless a group is under way.
    pub(super) fn start(&mut self, node: &Node<Machine>) {
        if self.waiting.is_empty() || self.under_way.is_some() || !self.done.is_empty() {
            return;
        }
        // Those that go together bear one time.
        let now = now();
        if node.read(|machine| machine.0.clock.is_ahead_of(now)) {
            self.waiting.push_front((Command::ClocksSetBack, Then::Core(leader::Then::Nothing)));
        }
        let mut commands = Vec::new();
        let mut follow = VecDeque::new();
        let mut bytes = 0;
        while commands.len() < GROUP_MAX
            && bytes < GROUP_BYTES_MAX
            && let Some((command, then)) = self.waiting.pop_front()
        {
            let data = Bytes::from(encode_command(now, &command));
            bytes += data.len();
            commands.push(data);
            follow.push_back(then);
        }
        let node = node.clone();
        self.under_way = Some((Box::pin(async move { node.propose_all(commands).await }), follow));
    }

    /// The next command that has come to its end, in their order; never, if none is under way. Cancel safe.
    ///
    /// # Errors
    /// If the log takes no commands of this leader any more.
    pub(super) async fn next(&mut self) -> Result<(Then, Reply)> {
        if self.done.is_empty() {
            let Some((group, _)) = &mut self.under_way else { return std::future::pending().await };
            let outcomes = group.await;
            let follow = self.under_way.take().map(|(_, follow)| follow).unwrap_or_default();
            self.done = follow.into_iter().zip(outcomes).collect();
        }
        let Some((then, outcome)) = self.done.pop_front() else { return std::future::pending().await };
        match outcome {
            Ok(reply) => Ok((then, decode_reply(&reply))),
            // Nothing is wrong with the log: whoever wanted that hears of it.
            Err(error @ weir_replication::Error::TooLarge { .. }) => Ok((then, Err(error.into()))),
            Err(error) => Err(Error::from(error)),
        }
    }
}
