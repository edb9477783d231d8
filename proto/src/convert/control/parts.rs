//! Splits session messages that are too large for one frame into consecutive parts, and reassembles them.
//!
//! Messages can be large because a deployment lists every file of the restored snapshot, and an acknowledgement lists
//! every block of every file.

use bytes::{Bytes, BytesMut};
use prost::Message;
use tonic::{Status, Streaming};
use weir_types::{Code, Error, Result};

use crate::convert::error::to_status;
use crate::pb::control::v1 as pb;

/// The maximum payload of one part. Senders and receivers must allow slightly larger frames.
pub const PART_BYTES: usize = 4 << 20;
/// The maximum size of a reassembled message.
const MESSAGE_BYTES_MAX: u64 = 1 << 30;

/// The message type of one direction of a session, which can carry a part of a larger message.
pub trait Parted: Message + Default + 'static {
    /// Wraps a part in a message.
    fn carry(part: pb::Part) -> Self;

    /// Takes the part out of this message, or returns `None` for an ordinary message.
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

/// Returns the frames to send for a message: the message itself if it is small enough, otherwise its parts.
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

/// The incoming messages of a session, reassembled from their parts.
#[derive(Debug)]
pub struct Incoming<M> {
    frames: Streaming<M>,
    begun: Begun,
}

impl<M: Parted> Incoming<M> {
    /// Wraps the incoming frames of a session.
    pub fn new(frames: Streaming<M>) -> Self {
        Self { frames, begun: Begun::default() }
    }

    /// Returns the next message, or `None` at the end of the session. Cancel safe.
    ///
    /// # Errors
    /// If the session fails, or the parts do not form a valid message.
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

/// The parts of the current message that have been received so far.
#[derive(Debug, Default)]
struct Begun(BytesMut);

impl Begun {
    /// Consumes a frame, and returns the message that it completes, if any.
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
    fn malformed_or_oversized_multipart_messages_are_rejected() {
        let part = |data: &'static [u8], left| pb::TaskManagerMessage::carry(pb::Part { data: data.into(), left });
        let refused = |part| Begun::default().take(part).unwrap_err().code;
        assert_eq!(refused(part(b"\xff", 0)), Code::InvalidArgument);
        assert_eq!(refused(part(b"", MESSAGE_BYTES_MAX + 1)), Code::ResourceExhausted);
        assert_eq!(refused(part(b"x", u64::MAX)), Code::ResourceExhausted);
    }
}
