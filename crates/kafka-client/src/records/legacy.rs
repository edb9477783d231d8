//! Message formats 0 and 1, which Kafka wrote before 0.11 and which remain in old topics.
//!
//! A message is `offset, length, CRC-32, magic, attributes, [timestamp], key, value`; only format 1 has the timestamp. A compressed
//! message is a wrapper whose value holds further messages and whose offset is that of the last one. Each outer message is read as
//! one batch.

use bytes::Bytes;

use super::Compression;
use super::batch::{DecodeError, Header, PREFIX_BYTES, RecordLayout, field};

/// The checksum covers the message from its magic byte on.
const MAGIC_AT: usize = 16;
const ATTRIBUTES_AT: usize = 17;
const TIMESTAMP_AT: usize = 18;
/// The combined size of the key and value length fields.
const LENGTHS_BYTES: usize = 8;
/// The timestamp of a message in format 0.
const NO_TIMESTAMP: i64 = -1;

/// The start and end of a key or value, or `None` if it is null.
type Span = Option<(u32, u32)>;

fn key_at(magic: u8) -> usize {
    if magic == 0 { TIMESTAMP_AT } else { TIMESTAMP_AT + 8 }
}

/// Returns the size of a message with a null key and value.
pub(super) fn bytes_min(magic: u8) -> usize {
    key_at(magic) + LENGTHS_BYTES
}

/// Describes a whole message, of at least [`bytes_min`] bytes, as a batch.
pub(super) fn header(message: &[u8]) -> Header {
    let magic = message[MAGIC_AT];
    Header {
        base_offset: i64::from_be_bytes(field(message, 0)),
        bytes: message.len(),
        leader_epoch: -1,
        magic,
        crc: u32::from_be_bytes(field(message, PREFIX_BYTES)),
        // The other bits have a meaning only in format 2.
        attributes: i16::from(message[ATTRIBUTES_AT] & 0x0f),
        max_timestamp: if magic == 0 { NO_TIMESTAMP } else { i64::from_be_bytes(field(message, TIMESTAMP_AT)) },
        producer_id: -1,
        ..Header::default()
    }
}

/// Returns the uncompressed bytes of a message, and its records from offset `from` on.
pub(super) fn parse(
    message: &Bytes,
    header: &Header,
    from: i64,
    check_crc: bool,
) -> Result<(Bytes, Vec<RecordLayout>), DecodeError> {
    let broken = || DecodeError("its records are malformed".to_owned());
    let message = message.slice(..header.bytes);
    if check_crc {
        let mut crc = flate2::Crc::new();
        crc.update(&message[MAGIC_AT..]);
        if crc.sum() != header.crc {
            return Err(DecodeError("its checksum is wrong".to_owned()));
        }
    }
    let compression = Compression::of_attributes(header.attributes);
    let compression = compression.ok_or_else(|| DecodeError("its compression codec is unknown".to_owned()))?;
    let bytes = if compression == Compression::None {
        message
    } else {
        let (_, value) = key_and_value(&message, 0, header).ok_or_else(broken)?;
        let (start, end) = value.ok_or_else(broken)?;
        let packed = &message[start as usize..end as usize];
        let unpacked = if header.magic == 0 { compression.unpack_format_0(packed) } else { compression.unpack(packed) };
        unpacked.map_err(|error| DecodeError(format!("it cannot be decompressed: {error}")))?.into()
    };
    let places = places(&bytes, header, from).ok_or_else(broken)?;
    Ok((bytes, places))
}

/// Locates the uncompressed messages in `bytes`, with offsets relative to that of the `outer` message.
fn places(bytes: &[u8], outer: &Header, from: i64) -> Option<Vec<RecordLayout>> {
    let mut messages = Vec::new();
    let mut at = 0;
    while at < bytes.len() {
        let inner = Header::parse(&bytes[at..]).ok()??;
        if inner.magic != outer.magic || Compression::of_attributes(inner.attributes) != Some(Compression::None) {
            return None;
        }
        let (key, value) = key_and_value(bytes, at, &inner)?;
        let place = RecordLayout { timestamp_delta: inner.max_timestamp, key, value, ..RecordLayout::default() };
        messages.push((inner.base_offset, place));
        at += inner.bytes;
    }
    // Inner offsets are absolute in format 0 and relative in format 1. In both, the last message has the wrapper's offset.
    let last = messages.last()?.0;
    let mut places = Vec::with_capacity(messages.len());
    for (offset, place) in messages {
        let offset_delta = i32::try_from(offset.checked_sub(last)?).ok().filter(|delta| *delta <= 0)?;
        if outer.base_offset.checked_add(offset_delta.into())? >= from {
            places.push(RecordLayout { offset_delta, ..place });
        }
    }
    Some(places)
}

/// Locates the key and the value of the message that starts at `start`.
fn key_and_value(bytes: &[u8], start: usize, header: &Header) -> Option<(Span, Span)> {
    let end = start + header.bytes;
    let mut at = start + key_at(header.magic);
    let mut next_span = || -> Option<Span> {
        let length = i32::from_be_bytes(*bytes.get(at..end)?.first_chunk()?);
        at += 4;
        if length == -1 {
            return Some(None);
        }
        let first = at;
        at += usize::try_from(length).ok()?;
        Some(Some((u32::try_from(first).ok()?, u32::try_from(at).ok()?)))
    };
    let key = next_span()?;
    let value = next_span()?;
    (at == end).then_some((key, value))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{Records, TimestampType};
    use super::*;

    fn message(offset: i64, magic: u8, attributes: u8, timestamp: i64, value: &[u8]) -> Vec<u8> {
        let mut body = vec![magic, attributes];
        if magic == 1 {
            body.extend(timestamp.to_be_bytes());
        }
        body.extend((-1_i32).to_be_bytes());
        body.extend((value.len() as i32).to_be_bytes());
        body.extend(value);
        let mut crc = flate2::Crc::new();
        crc.update(&body);
        [&offset.to_be_bytes()[..], &(body.len() as i32 + 4).to_be_bytes(), &crc.sum().to_be_bytes(), &body].concat()
    }

    /// A wrapper of a compacted topic with the offsets 10, 12 and 13.
    fn wrapper(magic: u8, attributes: u8) -> Vec<u8> {
        let base = if magic == 0 { 10 } else { 0 };
        let inner = [0, 2, 3].map(|delta| message(base + delta, magic, 0, 100 + delta, &[delta as u8; 500]));
        let compression = Compression::of_attributes(attributes.into()).unwrap();
        let mut packed = Vec::new();
        compression.pack(&inner.concat(), &mut packed).unwrap();
        if magic == 0 && compression == Compression::Lz4 {
            // Producers of this format wrote a descriptor without the content size, and with a wrong checksum.
            assert_eq!(packed[4..6], [0x68, 0x40]);
            packed.splice(4..15, [0x60, 0x40, 0x1a]);
        }
        message(13, magic, attributes, 999, &packed)
    }

    fn read(bytes: Vec<u8>, from: i64, check_crc: bool) -> Option<Records> {
        let header = Header::parse(&bytes).ok()??;
        Records::parse(&bytes.into(), header, from, check_crc).ok()
    }

    fn summary(records: &Records) -> Vec<(i64, i64, u8)> {
        records.iter().map(|record| (record.offset, record.timestamp, record.value.unwrap()[0])).collect()
    }

    #[test]
    fn an_uncompressed_message_is_a_batch_of_one_record() {
        let old = read(message(7, 0, 0, 0, &[9]), 0, true).unwrap();
        assert_eq!((summary(&old), old.timestamp_type()), (vec![(7, -1, 9)], TimestampType::None));
        let newer = read(message(7, 1, 0, 55, &[9]), 7, true).unwrap();
        assert_eq!((summary(&newer), newer.timestamp_type()), (vec![(7, 55, 9)], TimestampType::Create));
        assert_eq!(newer.leader_epoch(), None);
    }

    #[test]
    fn wrapped_messages_get_absolute_offsets_with_every_codec() {
        for codec in 1..=3 {
            assert_eq!(summary(&read(wrapper(0, codec), 11, true).unwrap()), [(12, -1, 2), (13, -1, 3)]);
            assert_eq!(summary(&read(wrapper(1, codec), 0, true).unwrap()), [(10, 100, 0), (12, 102, 2), (13, 103, 3)]);
            assert_eq!(summary(&read(wrapper(1, codec | 8), 13, true).unwrap()), [(13, 999, 3)], "log append time");
        }
    }

    #[test]
    fn a_message_with_a_wrong_checksum_is_rejected() {
        let mut damaged = message(7, 1, 0, 55, &[9]);
        *damaged.last_mut().unwrap() ^= 1;
        assert!(read(damaged, 0, true).is_none());
    }

    proptest! {
        #[test]
        fn damaged_messages_never_panic(magic in 0..2_u8, codec in 0..4_u8, at: prop::sample::Index, byte: u8) {
            let mut bytes = wrapper(magic, codec);
            let at = at.index(bytes.len());
            bytes[at] = byte;
            if let Some(records) = read(bytes, 0, false) {
                prop_assert!(records.iter().all(|record| record.headers.count() == 0));
            }
        }
    }
}
