//! The wire format of stream elements. The sender splits them into chunks, and the receiver reassembles them.
//!
//! An element larger than [`ELEMENT_BYTES`] is split by rows if possible. No element larger than [`ELEMENT_BYTES_MAX`]
//! is sent or accepted. Both sides use [`cost`] to compute the credits that an element consumes.

use std::collections::VecDeque;

use arrow::buffer::{Buffer, MutableBuffer, ScalarBuffer};
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use weir_dataflow::channel::Urgency;
use weir_dataflow::element::{Batch, Element, RowOp, Watermark};
use weir_proto::pb::data::v1 as pb;
use weir_types::{Code, Error, Result};

use super::{flat, ipc};

/// The maximum number of data bytes in one chunk.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;
/// The maximum size of a frame: a chunk plus the frame, element and barrier headers.
pub(crate) const FRAME_BYTES_MAX: usize = CHUNK_BYTES + (64 << 10);
/// The size above which a batch is split by rows.
const ELEMENT_BYTES: u64 = 8 << 20;
/// The maximum size of an element that is sent or accepted, and therefore of a single row.
pub(crate) const ELEMENT_BYTES_MAX: u64 = 64 << 20;
/// The credits that an element costs in addition to its data. This bounds the number of small elements in flight.
const ELEMENT_OVERHEAD: u64 = 64;
/// Buffers of a batch that are smaller than this are concatenated instead of being sent individually.
const PIECE_BYTES_MIN: usize = 4 << 10;
/// The maximum capacity that is allocated for an element before its data arrives.
const RESERVE_BYTES_MAX: u64 = 4 << 20;

/// Returns the credits that an element with `bytes` of data costs.
pub(crate) fn cost(bytes: u64) -> u64 {
    bytes.saturating_add(ELEMENT_OVERHEAD)
}

/// An element that is ready to be sent, chunk by chunk.
#[derive(Debug)]
pub(crate) struct Outgoing {
    header: Option<pb::Element>,
    pieces: VecDeque<Bytes>,
    bytes: u64,
}

impl Outgoing {
    /// Returns the credits that the element costs.
    pub(crate) fn cost(&self) -> u64 {
        cost(self.bytes)
    }

    /// Sets the urgency with which the peer passes the element to its subtask.
    pub(crate) fn with_urgency(mut self, urgency: Urgency) -> Self {
        if let Some(header) = &mut self.header {
            header.deferrable = urgency == Urgency::Deferrable;
        }
        self
    }

    fn new(kind: pb::element::Kind, pieces: VecDeque<Bytes>) -> Self {
        let bytes = pieces.iter().map(|piece| piece.len() as u64).sum();
        Self { header: Some(pb::Element { bytes, kind: Some(kind), deferrable: false }), pieces, bytes }
    }
}

impl Iterator for Outgoing {
    type Item = pb::Chunk;

    fn next(&mut self) -> Option<pb::Chunk> {
        let element = self.header.take();
        let mut data = Vec::new();
        let mut room = CHUNK_BYTES;
        while let Some(mut piece) = self.pieces.pop_front() {
            if piece.len() > room {
                let rest = piece.split_off(room);
                self.pieces.push_front(rest);
            }
            room -= piece.len();
            data.push(piece);
            if room == 0 {
                break;
            }
        }
        (element.is_some() || !data.is_empty()).then_some(pb::Chunk { element, data })
    }
}

/// Encodes an element for sending. An oversized batch becomes several elements.
pub(crate) fn encode(encoder: &mut ipc::Encoder, element: &Element) -> Result<VecDeque<Outgoing>> {
    use pb::element::Kind;
    let kind = match element {
        Element::Batch(batch) => return encode_rows(encoder, batch, Watermark::MIN),
        Element::Late { batch, passed } => return encode_rows(encoder, batch, *passed),
        Element::Watermark(Watermark(ms)) => Kind::WatermarkMs(*ms),
        Element::Idle => Kind::Idle(pb::Nothing {}),
        Element::Activation => Kind::Activation(pb::Nothing {}),
        Element::Barrier(barrier) => Kind::Barrier(barrier.into()),
        Element::EndOfInput => Kind::EndOfInput(pb::Nothing {}),
    };
    Ok(VecDeque::from([Outgoing::new(kind, VecDeque::new())]))
}

fn encode_rows(encoder: &mut ipc::Encoder, batch: &Batch, passed: Watermark) -> Result<VecDeque<Outgoing>> {
    if encoder.allows_flat
        && let Some(mut data) = flat::encode(batch)
    {
        encoder.check_columns(&batch.rows)?;
        let ops = batch.ops.as_deref().unwrap_or_default();
        data.extend_from_slice(ops);
        let pieces = VecDeque::from([Bytes::from(data)]);
        return Ok(VecDeque::from([Outgoing::new(batch_kind(ops.len() as u64, passed), pieces)]));
    }
    let mut outgoing = VecDeque::with_capacity(1);
    encode_batch(encoder, batch, passed, &mut outgoing)?;
    Ok(outgoing)
}

fn encode_batch(
    encoder: &mut ipc::Encoder,
    batch: &Batch,
    passed: Watermark,
    out: &mut VecDeque<Outgoing>,
) -> Result<()> {
    let rows = batch.rows.num_rows();
    let body = encoder.encode(&batch.rows)?;
    let ops = batch.ops.as_ref().map(|ops| ops.inner().clone());
    let op_bytes = ops.as_ref().map_or(0, Buffer::len) as u64;
    let bytes = op_bytes + body.iter().map(|piece| piece.len() as u64).sum::<u64>();
    if bytes > ELEMENT_BYTES && rows > 1 {
        let half = rows / 2;
        // Compact each half, because view arrays would otherwise include the other half's bytes.
        encode_batch(encoder, &batch.slice(0, half).compact()?, passed, out)?;
        return encode_batch(encoder, &batch.slice(half, rows - half).compact()?, passed, out);
    }
    if bytes > ELEMENT_BYTES_MAX {
        let message = format!("a row of {bytes} bytes cannot be sent to another TaskManager");
        return Err(Error::new(Code::Unsupported, message)
            .with_hint(format!("Rows sent between TaskManagers are limited to {ELEMENT_BYTES_MAX} bytes.")));
    }
    out.push_back(Outgoing::new(batch_kind(op_bytes, passed), join_small(body.into_iter().chain(ops))));
    Ok(())
}

fn batch_kind(op_bytes: u64, passed: Watermark) -> pb::element::Kind {
    match passed {
        Watermark::MIN => pb::element::Kind::Batch(pb::Batch { op_bytes }),
        Watermark(passed_ms) => pb::element::Kind::Late(pb::LateBatch { op_bytes, passed_ms }),
    }
}

fn join_small(pieces: impl Iterator<Item = Buffer>) -> VecDeque<Bytes> {
    struct Owned(Buffer);
    impl AsRef<[u8]> for Owned {
        fn as_ref(&self) -> &[u8] {
            self.0.as_slice()
        }
    }
    let mut joined = VecDeque::new();
    let mut small = Vec::new();
    for piece in pieces.filter(|piece| !piece.is_empty()) {
        if piece.len() < PIECE_BYTES_MIN {
            small.extend_from_slice(piece.as_slice());
            continue;
        }
        if !small.is_empty() {
            joined.push_back(Bytes::from(std::mem::take(&mut small)));
        }
        joined.push_back(Bytes::from_owner(Owned(piece)));
    }
    if !small.is_empty() {
        joined.push_back(Bytes::from(small));
    }
    joined
}

/// A reassembled element. It is decoded later by the channel's task, which also returns its credits.
#[derive(Debug)]
pub(crate) struct Incoming {
    kind: pb::element::Kind,
    data: Buffer,
    pub(crate) urgency: Urgency,
}

impl Incoming {
    /// Returns the credits that the element consumed.
    pub(crate) fn cost(&self) -> u64 {
        cost(self.data.len() as u64)
    }

    /// Returns whether this is the channel's end of input.
    pub(crate) fn is_end(&self) -> bool {
        matches!(self.kind, pb::element::Kind::EndOfInput(_))
    }

    /// Decodes the element. Batches share memory with the received bytes.
    pub(crate) fn decode(self, schema: &SchemaRef) -> Result<Element> {
        use pb::element::Kind;
        match self.kind {
            Kind::Batch(pb::Batch { op_bytes }) => decode_batch(&self.data, op_bytes, schema).map(Element::Batch),
            Kind::Late(pb::LateBatch { op_bytes, passed_ms }) => {
                let batch = decode_batch(&self.data, op_bytes, schema)?;
                Ok(Element::rows(batch, Watermark(passed_ms)))
            }
            _ if !self.data.is_empty() => Err(malformed("an element other than a batch has data")),
            Kind::WatermarkMs(ms) => Ok(Element::Watermark(Watermark(ms))),
            Kind::Idle(pb::Nothing {}) => Ok(Element::Idle),
            Kind::Activation(pb::Nothing {}) => Ok(Element::Activation),
            Kind::Barrier(barrier) => Ok(Element::Barrier(barrier.try_into()?)),
            Kind::EndOfInput(pb::Nothing {}) => Ok(Element::EndOfInput),
        }
    }
}

fn decode_batch(data: &Buffer, op_bytes: u64, schema: &SchemaRef) -> Result<Batch> {
    let body = usize::try_from(op_bytes).ok().and_then(|op_bytes| data.len().checked_sub(op_bytes));
    let body = body.ok_or_else(|| malformed("it has fewer bytes than ops"))?;
    let message = data.slice_with_length(0, body);
    let rows = match flat::row_count(message.as_slice()) {
        Some(_) => flat::decode(&message, schema).ok_or_else(|| malformed("a batch does not match its schema"))?,
        None => ipc::decode(&message, schema)?,
    };
    if rows.num_rows() == 0 {
        return Err(malformed("a batch has no rows"));
    }
    if op_bytes == 0 {
        return Ok(Batch::inserts(rows));
    }
    let ops = data.slice(body);
    let last = RowOp::Refresh as u8;
    if ops.len() != rows.num_rows() || ops.as_slice().iter().any(|op| *op > last) {
        return Err(malformed("its ops do not match its rows"));
    }
    Ok(Batch { rows, ops: Some(ScalarBuffer::from(ops)) })
}

fn malformed(why: &str) -> Error {
    Error::invalid(format!("malformed element from a TaskManager: {why}"))
}

/// Reassembles the chunks of one channel into elements. It holds only the received bytes of at most one element.
#[derive(Debug, Default)]
pub(crate) struct Assembler(Option<Partial>);

#[derive(Debug)]
struct Partial {
    kind: pb::element::Kind,
    bytes: u64,
    data: MutableBuffer,
    urgency: Urgency,
}

impl Assembler {
    /// Adds a chunk, and returns the element that it completes, if any. `admit` is called with an element's cost at its
    /// first chunk.
    pub(crate) fn push(&mut self, chunk: pb::Chunk, admit: impl FnOnce(u64) -> Result<()>) -> Result<Option<Incoming>> {
        let pb::Chunk { element, data } = chunk;
        let mut partial = match (self.0.take(), element) {
            (Some(partial), None) => partial,
            (None, Some(pb::Element { bytes, kind: Some(kind), deferrable })) => {
                if bytes > ELEMENT_BYTES_MAX {
                    return Err(malformed(&format!("it claims {bytes} bytes")));
                }
                admit(cost(bytes))?;
                let room = usize::try_from(bytes.min(RESERVE_BYTES_MAX)).unwrap_or_default();
                let urgency = if deferrable { Urgency::Deferrable } else { Urgency::Immediate };
                Partial { kind, bytes, data: MutableBuffer::with_capacity(room), urgency }
            }
            (Some(_), Some(_)) => return Err(malformed("an element begins within another")),
            (None, _) => return Err(malformed("a chunk belongs to no element")),
        };
        for piece in &data {
            partial.data.extend_from_slice(piece);
        }
        match (partial.data.len() as u64).cmp(&partial.bytes) {
            std::cmp::Ordering::Less if data.iter().all(Bytes::is_empty) => Err(malformed("a chunk is empty")),
            std::cmp::Ordering::Less => {
                self.0 = Some(partial);
                Ok(None)
            }
            std::cmp::Ordering::Equal => {
                Ok(Some(Incoming { kind: partial.kind, data: partial.data.into(), urgency: partial.urgency }))
            }
            std::cmp::Ordering::Greater => Err(malformed("it has more bytes than it claims")),
        }
    }
}

#[cfg(test)]
mod tests;
