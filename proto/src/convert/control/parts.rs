//! Messages of any size over a session: what is too large for one frame travels in parts, which follow each other.
//!
//! A deployment names every file of the snapshot that it restores, and an acknowledgement every block of every file.

use bytes::{Bytes, BytesMut};
use prost::Message;
use tonic::{Status, Streaming};
use weir_types::{Code, Error, Result};

use crate::convert::error::to_status;
use crate::pb::control::v1 as pb;

/// Bytes in one part. Whoever sends or takes parts allows for frames that are a little larger.
pub const PART_BYTES: usize = 4 << 20;
/// The largest message that is put together again.
const MESSAGE_BYTES_MAX: u64 = 1 << 30;

/// A message of one direction of a session.
pub trait Parted: Message + Default + 'static {
    /// The message that carries a part of another.
    fn carry(part: pb::Part) -> Self;

    /// The part that this message carries, if it is one that does.
    fn carried(&mut self) -> Option<pb::Part>;
}

macro_rules! parted {
    ($message:ty, $kind:path) => {
        impl Parted for $message {
            fn carry(part: pb::Part) -> Self {
                Self { message: Some($kind(part)) }
            }

            fn carried(&mut self) -> Option<pb::Part> {
                match &mut self.message {
                    Some($kind(part)) => Some(std::mem::take(part)),
                    _ => None,
                }
            }
        }
    };
}

parted!(pb::JobManagerMessage, pb::job_manager_message::Message::Part);
parted!(pb::TaskManagerMessage, pb::task_manager_message::Message::Part);

/// What is sent in place of a message: itself, or its parts.
pub fn cut<M: Parted>(message: M) -> impl Iterator<Item = M> + Send {
    let is_large = message.encoded_len() > PART_BYTES;
    let mut rest = if is_large { Bytes::from(message.encode_to_vec()) } else { Bytes::new() };
    let whole = (!is_large).then_some(message);
    let parts = std::iter::from_fn(move || {
        let data = rest.split_to(rest.len().min(PART_BYTES));
        (!data.is_empty()).then(|| M::carry(pb::Part { data, left: rest.len() as u64 }))
    });
    whole.into_iter().chain(parts)
}

/// What comes over a session, put together.
#[derive(Debug)]
pub struct Incoming<M> {
    frames: Streaming<M>,
    begun: Begun,
}

impl<M: Parted> Incoming<M> {
    /// The messages of a session.
    pub fn new(frames: Streaming<M>) -> Self {
        Self { frames, begun: Begun::default() }
    }

    /// The next message; none at the end. Cancel safe.
    ///
    /// # Errors
    /// If the session broke, or parts make no message.
    pub async fn message(&mut self) -> Result<Option<M>, Status> {
        while let Some(message) = self.frames.message().await? {
            let whole = self.begun.take(message).map_err(|error| to_status(&error))?;
            if whole.is_some() {
                return Ok(whole);
            }
        }
        Ok(None)
    }
}

/// The parts of a message that have come.
#[derive(Debug, Default)]
struct Begun(BytesMut);

impl Begun {
    /// The message that is whole with this one.
    fn take<M: Parted>(&mut self, mut message: M) -> Result<Option<M>> {
        let Some(pb::Part { data, left }) = message.carried() else { return Ok(Some(message)) };
        let bytes = left.saturating_add((self.0.len() + data.len()) as u64);
        if bytes > MESSAGE_BYTES_MAX {
            let error = Error::new(Code::ResourceExhausted, format!("a message of {bytes} bytes is too large"));
            return Err(error.with_detail(format!("the limit is {MESSAGE_BYTES_MAX} bytes")));
        }
        self.0.extend_from_slice(&data);
        if left > 0 {
            return Ok(None);
        }
        let whole = M::decode(std::mem::take(&mut self.0).freeze());
        whole.map(Some).map_err(|error| {
            Error::invalid("the reassembled parts are not a valid message").with_detail(error.to_string())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deployment(bytes: usize) -> pb::JobManagerMessage {
        let deployment = pb::Deployment { checkpoint_root: "x".repeat(bytes), ..pb::Deployment::default() };
        pb::JobManagerMessage { message: Some(pb::job_manager_message::Message::Deploy(deployment)) }
    }

    #[test]
    fn messages_of_any_size_arrive_whole_and_in_order() {
        let sent = [deployment(3), deployment(3 * PART_BYTES), deployment(5), deployment(PART_BYTES)];
        let frames: Vec<_> = sent.iter().cloned().flat_map(cut).collect();
        assert_eq!(frames.len(), 1 + 4 + 1 + 2);
        assert!(frames.iter().all(|frame| frame.encoded_len() < PART_BYTES + 64));
        let mut begun = Begun::default();
        let came: Vec<_> = frames.into_iter().filter_map(|frame| begun.take(frame).unwrap()).collect();
        assert!(came == sent);
    }

    #[test]
    fn parts_that_make_no_message_or_too_large_a_one_are_refused() {
        let part = |data: &'static [u8], left| pb::TaskManagerMessage::carry(pb::Part { data: data.into(), left });
        let refused = |part| Begun::default().take(part).unwrap_err().code;
        assert_eq!(refused(part(b"\xff", 0)), Code::InvalidArgument);
        assert_eq!(refused(part(b"", MESSAGE_BYTES_MAX + 1)), Code::ResourceExhausted);
        assert_eq!(refused(part(b"x", u64::MAX)), Code::ResourceExhausted);
    }
}
