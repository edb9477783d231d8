//! The messages between members: Raft's own messages, and the chunks of large snapshots. Each has one tag byte, then
//! fixed-size little-endian numbers, then the payload.

use bytes::{BufMut, Bytes, BytesMut};

const TAG_RAFT: u8 = 1;
const TAG_CHUNK: u8 = 2;
const TAG_RECEIVED: u8 = 3;

/// The id of a snapshot transfer: the term, the sending leader and a sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TransferId {
    pub(crate) term: u64,
    pub(crate) from: u64,
    pub(crate) number: u64,
}

/// One message to another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// An encoded raft message.
    Raft(Bytes),
    /// A chunk of an encoded Raft message of `total` bytes that is too large to send whole.
    Chunk { transfer: TransferId, to: u64, total: u64, offset: u64, data: Bytes },
    /// An acknowledgement that member `by` has received the first `bytes` of a transfer.
    Received { transfer: TransferId, by: u64, bytes: u64 },
}

impl Frame {
    /// Encodes the frame.
    pub(crate) fn encode(&self) -> Bytes {
        let mut buffer = BytesMut::new();
        match self {
            Self::Raft(message) => {
                buffer.reserve(1 + message.len());
                buffer.put_u8(TAG_RAFT);
                buffer.put_slice(message);
            }
            Self::Chunk { transfer: TransferId { term, from, number }, to, total, offset, data } => {
                buffer.reserve(1 + 6 * 8 + data.len());
                buffer.put_u8(TAG_CHUNK);
                [term, from, number, to, total, offset].into_iter().for_each(|number| buffer.put_u64_le(*number));
                buffer.put_slice(data);
            }
            Self::Received { transfer: TransferId { term, from, number }, by, bytes } => {
                buffer.put_u8(TAG_RECEIVED);
                [term, from, number, by, bytes].into_iter().for_each(|number| buffer.put_u64_le(*number));
            }
        }
        buffer.freeze()
    }

    /// Decodes a frame. Returns `None` if the bytes are not a valid frame of this version.
    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        let tag = *bytes.first()?;
        let mut rest = bytes.split_off(1);
        Some(match tag {
            TAG_RAFT => Self::Raft(rest),
            TAG_CHUNK => {
                let [term, from, number, to, total, offset] = numbers(&mut rest)?;
                Self::Chunk { transfer: TransferId { term, from, number }, to, total, offset, data: rest }
            }
            TAG_RECEIVED => {
                let [term, from, number, by, bytes] = numbers(&mut rest)?;
                let transfer = TransferId { term, from, number };
                rest.is_empty().then_some(Self::Received { transfer, by, bytes })?
            }
            _ => return None,
        })
    }
}

fn numbers<const N: usize>(rest: &mut Bytes) -> Option<[u64; N]> {
    if rest.len() < N * 8 {
        return None;
    }
    let head = rest.split_to(N * 8);
    let mut numbers = [0; N];
    for (number, bytes) in numbers.iter_mut().zip(head.as_chunks::<8>().0) {
        *number = u64::from_le_bytes(*bytes);
    }
    Some(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_round_trip_and_truncated_frames_are_rejected() {
        let transfer = TransferId { term: 3, from: 1, number: 9 };
        let frames = [
            Frame::Raft(Bytes::from_static(b"message")),
            Frame::Chunk { transfer, to: 2, total: 700, offset: 512, data: Bytes::from_static(b"chunk") },
            Frame::Received { transfer, by: 2, bytes: 517 },
        ];
        for frame in frames {
            let bytes = frame.encode();
            assert_eq!(Frame::decode(bytes.clone()), Some(frame.clone()));
            for length in 0..bytes.len() {
                assert_ne!(Frame::decode(bytes.slice(..length)), Some(frame.clone()), "cut at {length}");
            }
        }
        assert_eq!(Frame::decode(Bytes::from_static(&[99, 1, 2])), None);
    }
}
