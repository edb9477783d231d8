//! The two traits that users of this crate implement: the replicated state machine, and the transport between members.

use bytes::Bytes;
use weir_types::Result;
use weir_types::ids::Term;

use crate::node::NodeId;

/// One committed command.
#[derive(Clone, Copy, Debug)]
pub struct Command<'a> {
    /// The command's log index. Indexes increase but may have gaps.
    pub index: u64,
    /// The term in which the command was proposed.
    pub term: Term,
    /// The proposed payload.
    pub data: &'a [u8],
}

/// The replicated state machine. Its state is in memory, and the log and its snapshots provide durability.
///
/// Every member applies the same commands in the same order, so `apply` must be deterministic. It must not depend on
/// clocks, randomness, I/O or hash map iteration order. It also cannot fail: the rejection of a command is part of its
/// result.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies a command and returns the result that its proposer gets.
    fn apply(&mut self, command: Command<'_>) -> Bytes;

    /// Serializes the whole state in a versioned encoding.
    fn snapshot(&self) -> Bytes;

    /// Replaces the state with that of a snapshot.
    ///
    /// # Errors
    /// `CORRUPT` if the bytes are not a snapshot of this state machine. The node then stops.
    fn restore(&mut self, snapshot: &[u8]) -> Result<()>;
}

/// Sends messages to other members. The receiver passes them to [`Node::step`](crate::Node::step).
///
/// Messages are opaque and may be lost, duplicated or reordered, but they must come from a member of the same cluster.
/// `send` must not block: it either adds the message to a bounded queue or drops it.
pub trait Transport: Send + 'static {
    /// Sends `message` to a member, with no guarantee of delivery.
    fn send(&self, to: NodeId, message: Bytes);
}

/// The transport for a single-member group. It drops every message.
#[derive(Clone, Copy, Debug, Default)]
pub struct Alone;

impl Transport for Alone {
    fn send(&self, to: NodeId, _message: Bytes) {
        tracing::warn!(%to, "dropped a raft message: this node has no transport");
    }
}
