//! Adapts the cluster metadata to the Raft state machine interface, and supplies the timestamps of commands.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use weir_coordination::metadata::{self, Reply, State};
use weir_metadata_proto::commands::{decode_command, decode_reply, encode_command, encode_reply};
use weir_metadata_proto::state::{decode_state, encode_state};
use weir_raft_log::{Command, Node, StateMachine};
use weir_types::Result;
use weir_types::time::Millis;

/// The state machine to which the replicated log is applied.
#[derive(Debug, Default)]
pub(crate) struct Machine(pub(crate) State);

impl StateMachine for Machine {
    fn apply(&mut self, command: Command<'_>) -> Bytes {
        // Every member rejects an undecodable command in the same way.
        let reply = decode_command(command.data).and_then(|(now, command)| self.0.apply(now, command));
        encode_reply(&reply).into()
    }

    fn snapshot(&self) -> Bytes {
        encode_state(&self.0).into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<()> {
        // A group that is being founded begins with an empty state.
        self.0 = decode_state(snapshot)?;
        Ok(())
    }
}

/// Commits a single command. The leader's event loop uses a separate path that preserves the order of its commands.
///
/// # Errors
/// Fails if the log does not accept commands from this JobManager.
pub(crate) async fn propose(node: &Node<Machine>, command: &metadata::Command) -> Result<Reply> {
    let reply = node.propose(encode_command(now(), command)).await?;
    Ok(decode_reply(&reply))
}

/// Returns this process's wall-clock time.
pub(crate) fn now() -> Millis {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Millis(since.as_millis() as u64)
}
