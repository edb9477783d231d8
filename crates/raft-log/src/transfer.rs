//! Transfers snapshots in chunks. A member that lags too far receives the leader's state at its own pace, without any
//! large message.
//!
//! A lost chunk is sent again. If a chunk is a duplicate or arrives too early, the receiver replies with how much it
//! has. The module does no I/O: time is measured in ticks, and outgoing messages are collected in an outbox.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use crate::wire::{Frame, TransferId};

/// The maximum size of a snapshot that a member accepts, regardless of the size that the sender declares.
pub(crate) const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;
/// Maximum number of chunks in flight to one member.
const WINDOW: usize = 4;
/// The number of ticks without progress after which unacknowledged chunks are resent.
const RESEND_TICKS: u32 = 5;
/// The number of ticks without progress after which a transfer fails and the leader probes the member again.
const GIVE_UP_TICKS: u32 = 50;

/// A member's snapshot transfers: any number outgoing, and at most one incoming.
#[derive(Debug)]
pub(crate) struct Transfers {
    chunk_bytes: usize,
    outgoing: BTreeMap<u64, Outgoing>,
    started: u64,
    incoming: Option<Incoming>,
    /// The id and length of the last completed incoming transfer, in case its sender missed the final acknowledgement.
    arrived: Option<(TransferId, u64)>,
    /// The frames to send, each with its recipient.
    pub(crate) outbox: Vec<(u64, Frame)>,
}

#[derive(Debug)]
struct Outgoing {
    id: TransferId,
    message: Bytes,
    /// The number of bytes acknowledged by the receiver. `sent` also counts those in flight.
    received: usize,
    sent: usize,
    idle_ticks: u32,
}

#[derive(Debug)]
struct Incoming {
    id: TransferId,
    total: u64,
    message: BytesMut,
}

impl Transfers {
    pub(crate) fn new(chunk_bytes: usize) -> Self {
        Self {
            chunk_bytes: chunk_bytes.max(1),
            outgoing: BTreeMap::new(),
            started: 0,
            incoming: None,
            arrived: None,
            outbox: Vec::new(),
        }
    }

    /// Returns whether a message of this size must be sent in chunks.
    pub(crate) fn splits(&self, bytes: usize) -> bool {
        bytes > self.chunk_bytes
    }

    /// Starts sending an encoded message, replacing any transfer in progress to the same member.
    pub(crate) fn start(&mut self, term: u64, from: u64, to: u64, message: Bytes) {
        self.started += 1;
        let id = TransferId { term, from, number: self.started };
        self.outgoing.insert(to, Outgoing { id, message, received: 0, sent: 0, idle_ticks: 0 });
        self.fill(to);
    }

    /// Cancels all outgoing transfers. Called when this member is not the leader.
    pub(crate) fn stop(&mut self) {
        self.outgoing.clear();
    }

    /// Resends unacknowledged chunks of stalled transfers. Returns the members whose transfers have failed.
    pub(crate) fn on_tick(&mut self) -> Vec<u64> {
        let mut stalled = Vec::new();
        for (to, outgoing) in &mut self.outgoing {
            outgoing.idle_ticks += 1;
            if outgoing.idle_ticks.is_multiple_of(RESEND_TICKS) {
                outgoing.sent = outgoing.received;
                stalled.push(*to);
            }
        }
        stalled.iter().for_each(|to| self.fill(*to));
        self.outgoing.extract_if(.., |_, outgoing| outgoing.idle_ticks >= GIVE_UP_TICKS).map(|(to, _)| to).collect()
    }

    /// Handles member `by` acknowledging the first `bytes` of a transfer, and sends more chunks. Returns true if the
    /// transfer is complete.
    pub(crate) fn on_received(&mut self, transfer: TransferId, by: u64, bytes: u64) -> bool {
        let Some(outgoing) = self.outgoing.get_mut(&by).filter(|outgoing| outgoing.id == transfer) else {
            return false;
        };
        let Ok(bytes) = usize::try_from(bytes) else { return false };
        if bytes > outgoing.received && bytes <= outgoing.message.len() {
            outgoing.received = bytes;
            outgoing.sent = outgoing.sent.max(bytes);
            outgoing.idle_ticks = 0;
        }
        if outgoing.received == outgoing.message.len() {
            self.outgoing.remove(&by);
            return true;
        }
        self.fill(by);
        false
    }

    /// Handles an incoming chunk. Returns the message once it is complete.
    pub(crate) fn on_chunk(
        &mut self,
        transfer: TransferId,
        to: u64,
        total: u64,
        offset: u64,
        data: &[u8],
    ) -> Option<Bytes> {
        let mut whole = None;
        let received = match (&mut self.incoming, self.arrived) {
            (_, Some((arrived, length))) if arrived == transfer => length,
            // The transfer is from an older leader or has been superseded, so it needs no acknowledgement.
            (Some(incoming), _) if incoming.id > transfer => return None,
            (incoming, _) => {
                let incoming = match incoming {
                    Some(incoming) if incoming.id == transfer => incoming,
                    _ => incoming.insert(Incoming { id: transfer, total, message: BytesMut::new() }),
                };
                let expected = incoming.message.len() as u64;
                if offset == expected && expected + data.len() as u64 <= incoming.total {
                    incoming.message.extend_from_slice(data);
                }
                let received = incoming.message.len() as u64;
                if received == incoming.total {
                    self.arrived = Some((transfer, received));
                    whole = self.incoming.take().map(|incoming| incoming.message.freeze());
                }
                received
            }
        };
        self.outbox.push((transfer.from, Frame::Received { transfer, by: to, bytes: received }));
        whole
    }

    /// Sends chunks until the window is full.
    fn fill(&mut self, to: u64) {
        let Some(outgoing) = self.outgoing.get_mut(&to) else { return };
        let total = outgoing.message.len();
        let end = total.min(outgoing.received.saturating_add(WINDOW * self.chunk_bytes));
        while outgoing.sent < end {
            let next = end.min(outgoing.sent + self.chunk_bytes);
            let data = outgoing.message.slice(outgoing.sent..next);
            let offset = outgoing.sent as u64;
            let total = total as u64;
            self.outbox.push((to, Frame::Chunk { transfer: outgoing.id, to, total, offset, data }));
            outgoing.sent = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Delivers frames between a sender (1) and a receiver (2), dropping those that `lose` selects. Returns the message
    /// if it arrived completely.
    fn deliver(
        sender: &mut Transfers,
        receiver: &mut Transfers,
        mut lose: impl FnMut(&Frame) -> bool,
    ) -> Option<Bytes> {
        let mut whole = None;
        loop {
            let frames: Vec<_> = sender.outbox.drain(..).chain(receiver.outbox.drain(..)).collect();
            if frames.is_empty() {
                return whole;
            }
            for (to, frame) in frames {
                match frame {
                    lost if lose(&lost) => {}
                    Frame::Chunk { transfer, to: member, total, offset, data } => {
                        assert_eq!((to, member), (2, 2));
                        whole = receiver.on_chunk(transfer, 2, total, offset, &data).or(whole);
                    }
                    Frame::Received { transfer, by, bytes } => {
                        assert_eq!(to, 1);
                        sender.on_received(transfer, by, bytes);
                    }
                    Frame::Raft(_) => panic!("no raft message goes through transfers"),
                }
            }
        }
    }

    fn message() -> Bytes {
        (0..1000u32).map(|number| number as u8).collect()
    }

    #[test]
    fn a_snapshot_transfer_completes_despite_lost_frames() {
        for lost in 3..20 {
            let mut sender = Transfers::new(64);
            let mut receiver = Transfers::new(64);
            sender.start(1, 1, 2, message());
            let mut count = 0;
            let mut arrived = None;
            for _ in 0..100 {
                arrived = deliver(&mut sender, &mut receiver, |_| {
                    count += 1;
                    count % lost == 0
                })
                .or(arrived);
                assert_eq!(sender.on_tick(), Vec::<u64>::new());
            }
            assert_eq!(arrived, Some(message()), "every {lost}th frame lost");
            assert!(sender.outgoing.is_empty(), "every {lost}th frame lost");
        }
    }

    #[test]
    fn no_more_than_the_window_is_under_way() {
        let mut sender = Transfers::new(64);
        sender.start(1, 1, 2, message());
        assert_eq!(sender.outbox.len(), WINDOW);
    }

    #[test]
    fn an_unacknowledged_transfer_fails() {
        let mut sender = Transfers::new(64);
        sender.start(1, 1, 2, message());
        for _ in 1..GIVE_UP_TICKS {
            assert_eq!(sender.on_tick(), Vec::<u64>::new());
        }
        assert_eq!(sender.on_tick(), [2]);
    }

    #[test]
    fn a_newer_transfer_replaces_an_older_one_and_not_the_reverse() {
        let mut receiver = Transfers::new(64);
        let id = |term, number| TransferId { term, from: 1, number };
        assert_eq!(receiver.on_chunk(id(1, 1), 2, 4, 0, b"ol"), None);
        assert_eq!(receiver.on_chunk(id(2, 1), 2, 4, 0, b"ne"), None);
        assert_eq!(receiver.on_chunk(id(1, 1), 2, 4, 2, b"d!"), None);
        assert_eq!(receiver.on_chunk(id(2, 1), 2, 4, 2, b"w!").as_deref(), Some(&b"new!"[..]));
    }
}
