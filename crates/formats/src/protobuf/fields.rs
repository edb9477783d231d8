//! Iterates over the fields of an encoded descriptor. This gives access to the fields that the library's types drop.

use prost_reflect::prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// A field of an encoded message.
pub(super) struct EncodedField<'a> {
    pub(super) number: u32,
    pub(super) content: Content<'a>,
    /// The whole field, including its tag.
    pub(super) bytes: &'a [u8],
}

pub(super) enum Content<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
    Other,
}

/// Returns the fields of a message, up to the first damaged one.
pub(super) fn fields(mut rest: &[u8]) -> impl Iterator<Item = EncodedField<'_>> {
    std::iter::from_fn(move || {
        let start = rest;
        let (number, wire) = decode_key(&mut rest).ok()?;
        let mut value = rest;
        skip_field(wire, number, &mut rest, DecodeContext::default()).ok()?;
        let content = match wire {
            WireType::Varint => Content::Varint(decode_varint(&mut value).ok()?),
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut value).ok()?).ok()?;
                Content::Bytes(value.get(..length)?)
            }
            _ => Content::Other,
        };
        Some(EncodedField { number, content, bytes: &start[..start.len() - rest.len()] })
    })
}

/// Returns the messages in the field with this number.
pub(super) fn nested_messages(message: &[u8], wanted: u32) -> impl Iterator<Item = &[u8]> {
    fields(message).filter_map(move |field| match field.content {
        Content::Bytes(bytes) if field.number == wanted => Some(bytes),
        _ => None,
    })
}
