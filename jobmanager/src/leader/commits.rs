//! Group commit for the leader's commands, which are committed in submission order.
//!
//! Invariant: at most one group of commands is in flight. Commands that arrive in the meantime form the next group, so
//! many clients share one Raft round and one fsync, while a lone command is proposed immediately. The follow-up actions
//! of the commands run in log order, after the whole group has been applied.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use weir_coordination::leader;
use weir_coordination::metadata::{Command, Reply};
use weir_metadata_proto::commands::{decode_reply, encode_command};
use weir_raft_log::{Node, Result as LogResult};
use weir_types::{Error, Result};

use super::Then;
use crate::cluster::metadata::{Machine, now};

/// The maximum number of commands in a group.
const GROUP_MAX: usize = 512;
/// The size in bytes at which a group accepts no more commands.
const GROUP_BYTES_MAX: usize = 4 << 20;

type UnderWay = Pin<Box<dyn Future<Output = Vec<LogResult<Bytes>>> + Send>>;

/// The queue of the leader's commands, each with its follow-up action.
#[derive(Default)]
pub(super) struct Commits {
    waiting: VecDeque<(Command, Then)>,
    under_way: Option<(UnderWay, VecDeque<Then>)>,
    /// The results of the last group that have not been processed yet.
    done: VecDeque<(Then, LogResult<Bytes>)>,
}

impl Commits {
    /// Appends a command to the queue.
    pub(super) fn push(&mut self, command: Command, then: Then) {
        self.waiting.push_back((command, then));
    }

    /// Returns the follow-up actions of all commands whose results have not been processed.
    pub(super) fn open(&self) -> impl Iterator<Item = &Then> {
        let under_way = self.under_way.iter().flat_map(|(_, follow)| follow);
        self.done.iter().map(|(then, _)| then).chain(under_way).chain(self.waiting.iter().map(|(_, then)| then))
    }

    /// Proposes the queued commands, unless the previous group is still in flight or has unprocessed results.
    pub(super) fn start(&mut self, node: &Node<Machine>) {
        if self.waiting.is_empty() || self.under_way.is_some() || !self.done.is_empty() {
            return;
        }
        // All commands of a group have the same timestamp.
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

    /// Waits for the result of the next command, in submission order. Stays pending if no command is in flight. Cancel
    /// safe.
    ///
    /// # Errors
    /// Fails if the log no longer accepts commands from this leader.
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
            // An oversized command fails only its own request. The log itself is healthy.
            Err(error @ weir_raft_log::Error::TooLarge { .. }) => Ok((then, Err(error.into()))),
            Err(error) => Err(Error::from(error)),
        }
    }
}
