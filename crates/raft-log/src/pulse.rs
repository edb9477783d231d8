//! Sends heartbeats for a leader whose thread is blocked.
//!
//! A member's thread sends nothing while it waits for its disk. If the disk stalled for an election timeout, the other
//! members would conclude that the leader had failed. A second thread therefore repeats the last heartbeats while the
//! first thread sends none. Raft treats them like duplicates from the network, and they claim only what was true when
//! they were first sent. They are repeated for only a few election timeouts, so a leader whose disk does not recover is
//! still replaced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};
use tokio::sync::watch;
use weir_types::{Error, Result};

use crate::machine::Transport;
use crate::node::{Config, NodeId, Role, Status};
use crate::wire::Frame;

/// The maximum size of a heartbeat. Larger messages are not parsed.
const HEARTBEAT_BYTES_MAX: usize = 128;
/// The capacity of the queue to the pulse thread. Dropping a heartbeat on overflow is harmless, since another follows.
const QUEUE_MAX: usize = 64;
/// The number of election timeouts for which a stalled leader's heartbeats are repeated.
const STALL_TIMEOUTS: u32 = 5;

/// The transport, shared by both threads.
type Shared = Arc<Mutex<Box<dyn Transport>>>;

/// A transport wrapper that records heartbeats so that they can be repeated.
pub(crate) struct Noting {
    transport: Shared,
    beats: SyncSender<(NodeId, Bytes)>,
}

impl Transport for Noting {
    fn send(&self, to: NodeId, message: Bytes) {
        if is_heartbeat(&message) {
            let _missed = self.beats.try_send((to, message.clone()));
        }
        self.transport.lock().send(to, message);
    }
}

fn is_heartbeat(message: &Bytes) -> bool {
    let small = message.len() <= HEARTBEAT_BYTES_MAX;
    let Some(Frame::Raft(message)) = small.then(|| Frame::decode(message.clone())).flatten() else { return false };
    Message::parse_from_bytes(&message).is_ok_and(|message| message.get_msg_type() == MessageType::MsgHeartbeat)
}

/// The heartbeat repeater. Its thread does not run until `Pulse::start` provides the member's status.
pub(crate) struct Pulse {
    transport: Shared,
    beats: Receiver<(NodeId, Bytes)>,
    /// The time without a new heartbeat after which the last ones are repeated.
    late: Duration,
    /// The time without a new heartbeat after which repeating stops.
    given_up: Duration,
}

impl Pulse {
    /// Wraps a transport. Returns the wrapper for the member to use, and the repeater for its heartbeats.
    pub(crate) fn new(config: &Config, transport: Box<dyn Transport>) -> (Noting, Self) {
        let transport = Arc::new(Mutex::new(transport));
        let (noted, beats) = sync_channel(QUEUE_MAX);
        let ticks = |count: usize| config.tick.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
        let late = ticks(config.heartbeat_ticks).saturating_mul(3) / 2;
        let given_up = ticks(config.election_ticks).saturating_mul(STALL_TIMEOUTS);
        (Noting { transport: transport.clone(), beats: noted }, Self { transport, beats, late, given_up })
    }

    /// Starts the thread that repeats heartbeats while the member is the leader. The thread exits when the member's
    /// transport is dropped.
    ///
    /// # Errors
    /// `IO` if the thread cannot be spawned.
    pub(crate) fn start(self, member: watch::Receiver<Status>) -> Result<()> {
        let thread = std::thread::Builder::new().name("raft-pulse".to_owned());
        let started = thread.spawn(move || while self.accompany(&member) {});
        started.map(drop).map_err(|error| Error::io("could not start the thread for raft's heartbeats", &error))
    }

    /// Waits for a first heartbeat, then repeats overdue heartbeats while the member is the leader. Returns false once
    /// the member has stopped.
    fn accompany(&self, member: &watch::Receiver<Status>) -> bool {
        let Ok(first) = self.beats.recv() else { return false };
        let mut newest = BTreeMap::from([first]);
        let mut noted = Instant::now();
        loop {
            match self.beats.recv_timeout(self.late) {
                Ok((to, beat)) => {
                    newest.insert(to, beat);
                    noted = Instant::now();
                }
                Err(RecvTimeoutError::Disconnected) => return false,
                // The status is as recent as the last heartbeat, because a leader that steps down publishes that before
                // it blocks.
                Err(RecvTimeoutError::Timeout) => {
                    if member.borrow().role != Role::Leader || noted.elapsed() >= self.given_up {
                        return true;
                    }
                    for (to, beat) in &newest {
                        self.transport.lock().send(*to, beat.clone());
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::mpsc::{Sender, channel};

    use weir_types::ids::Term;

    use super::*;

    struct Wire(Sender<(NodeId, Bytes)>);

    impl Transport for Wire {
        fn send(&self, to: NodeId, message: Bytes) {
            let _test_over = self.0.send((to, message));
        }
    }

    fn message(kind: MessageType) -> Bytes {
        let message = Message { msg_type: kind, to: 2, from: 1, term: 7, ..Message::default() };
        Frame::Raft(message.write_to_bytes().unwrap().into()).encode()
    }

    fn leading(election_ticks: usize) -> (Noting, Pulse, Receiver<(NodeId, Bytes)>, watch::Sender<Status>) {
        let config = Config { tick: Duration::from_millis(1), election_ticks, ..Config::new(id(1), Vec::new()) };
        let (sent, wire) = channel();
        let (transport, pulse) = Pulse::new(&config, Box::new(Wire(sent)));
        let role = Role::Leader;
        let term = Term(7);
        let members = BTreeSet::new();
        let status = Status { role, term, leader: None, serving: true, members, stopped: None };
        (transport, pulse, wire, watch::channel(status).0)
    }

    fn id(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    #[test]
    fn heartbeats_are_repeated_for_a_stalled_leader_until_it_steps_down() {
        let (transport, pulse, wire, status) = leading(usize::MAX);
        pulse.start(status.subscribe()).unwrap();
        let beat = message(MessageType::MsgHeartbeat);
        transport.send(id(2), beat.clone());
        transport.send(id(2), message(MessageType::MsgAppend));
        let first = wire.recv().unwrap().1;
        let append = wire.recv().unwrap().1;
        assert!(is_heartbeat(&first) && !is_heartbeat(&append));
        for _ in 0..5 {
            assert_eq!(wire.recv().unwrap(), (id(2), beat.clone()));
        }
        status.send_modify(|status| status.role = Role::Follower);
        drop(transport);
        // The thread exits and closes the channel, so this checks all remaining messages.
        assert!(wire.iter().all(|(_, sent)| sent == beat));
    }

    #[test]
    fn heartbeats_stop_for_a_permanently_stalled_leader() {
        let (transport, pulse, wire, status) = leading(4);
        transport.send(id(2), message(MessageType::MsgHeartbeat));
        // The call returns even though the member is still the leader and its transport is alive.
        assert!(pulse.accompany(&status.subscribe()));
        assert!(wire.try_iter().count() > 1);
        drop(transport);
    }
}
