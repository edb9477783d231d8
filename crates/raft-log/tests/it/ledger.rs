//! A test state machine that records every command that it applies, so that duplicated, lost or reordered commands are
//! detected.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use weir_raft_log::{Alone, Command, Config, Node, NodeId, StateMachine};

/// A state machine that records the applied commands in order. Applying a command returns the new count.
#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) commands: Vec<String>,
    /// The number of applied commands, which tests can wait on.
    pub(crate) count: watch::Sender<usize>,
}

impl StateMachine for Ledger {
    fn apply(&mut self, command: Command<'_>) -> Bytes {
        self.commands.push(String::from_utf8(command.data.to_vec()).unwrap());
        self.count.send_replace(self.commands.len());
        Bytes::from(self.commands.len().to_string())
    }

    fn snapshot(&self) -> Bytes {
        Bytes::from(self.commands.join("\n"))
    }

    fn restore(&mut self, snapshot: &[u8]) -> weir_types::Result<()> {
        let text = std::str::from_utf8(snapshot).map_err(|_| weir_types::Error::internal("not a ledger"))?;
        self.commands = text.lines().map(str::to_owned).collect();
        self.count.send_replace(self.commands.len());
        Ok(())
    }
}

pub(crate) fn id(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

pub(crate) fn config(member: u64, founders: &[u64]) -> Config {
    Config { tick: Duration::from_millis(20), ..Config::new(id(member), founders.iter().copied().map(id).collect()) }
}

pub(crate) fn start_alone(dir: &Path) -> weir_types::Result<Node<Ledger>> {
    Node::start(config(1, &[1]), dir, Ledger::default(), Alone)
}

/// `command-from`, …, `command-(to - 1)`.
pub(crate) fn commands(from: usize, to: usize) -> Vec<String> {
    (from..to).map(|number| format!("command-{number}")).collect()
}

/// Proposes `command-from`, …, `command-(to - 1)` sequentially.
pub(crate) async fn propose(node: &Node<Ledger>, from: usize, to: usize) {
    for (number, command) in (from..to).zip(commands(from, to)) {
        assert_eq!(node.propose(command).await.unwrap(), (number + 1).to_string());
    }
}

pub(crate) fn applied(node: &Node<Ledger>) -> Vec<String> {
    node.read(|ledger| ledger.commands.clone())
}
