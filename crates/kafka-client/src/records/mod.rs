//! Kafka records and their binary encoding.

mod batch;
mod build;
mod compression;
mod legacy;

pub(crate) use batch::{DecodeError, Header, Records, is_abort_marker};
pub(crate) use build::{Filled, Filling, Stamp};
pub(crate) use compression::Compression;

/// The origin of a record's timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The timestamp was set by the producer.
    Create,
    /// The timestamp is the time at which the broker appended the record.
    LogAppend,
    /// The record is in message format 0, which has no timestamps. Its timestamp is -1.
    None,
}

impl TimestampType {
    /// Returns the name used by Flink and Kafka: `CreateTime`, `LogAppendTime` or `NoTimestampType`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CreateTime",
            Self::LogAppend => "LogAppendTime",
            Self::None => "NoTimestampType",
        }
    }
}

/// A record, borrowed from its batch.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// The record's offset in its partition.
    pub offset: i64,
    /// The timestamp in milliseconds since the epoch.
    pub timestamp: i64,
    /// The record key.
    pub key: Option<&'a [u8]>,
    /// The record value, or `None` for a tombstone.
    pub value: Option<&'a [u8]>,
    /// The record headers.
    pub headers: Headers<'a>,
}

/// An iterator over the names and values of a record's headers. Names may repeat. Invalid UTF-8 in a name is replaced
/// with U+FFFD, as in Kafka's Java client.
#[derive(Clone, Copy, Debug, Default)]
pub struct Headers<'a> {
    rest: Cursor<'a>,
}

impl<'a> Iterator for Headers<'a> {
    type Item = (&'a str, Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        let name = self.rest.sized()??;
        Some((std::str::from_utf8(name).ok()?, self.rest.sized()?))
    }
}

/// A reader for the varints and length-prefixed fields of a record.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// Reads a zigzag varint. Returns `None` if it is truncated or too long.
    #[inline(always)]
    fn varint(&mut self) -> Option<i64> {
        let first = *self.bytes.get(self.at)?;
        self.at += 1;
        let mut value = u64::from(first & 0x7f);
        if first >= 0x80 {
            let mut shift = 7;
            loop {
                let byte = *self.bytes.get(self.at)?;
                self.at += 1;
                value |= u64::from(byte & 0x7f) << shift;
                if byte < 0x80 {
                    break;
                }
                shift += 7;
                if shift > 63 {
                    return None;
                }
            }
        }
        Some((value >> 1) as i64 ^ -((value & 1) as i64))
    }

    /// Reads a length-prefixed field and returns its byte range. A length of -1 means null.
    #[inline]
    fn span(&mut self) -> Option<Option<(u32, u32)>> {
        let length = self.varint()?;
        if length == -1 {
            return Some(None);
        }
        let start = self.at;
        self.at = start.checked_add(usize::try_from(length).ok()?).filter(|end| *end <= self.bytes.len())?;
        Some(Some((u32::try_from(start).ok()?, u32::try_from(self.at).ok()?)))
    }

    /// Reads a length-prefixed field. Returns `None` if it is truncated, and `Some(None)` if it is null.
    fn sized(&mut self) -> Option<Option<&'a [u8]>> {
        let span = self.span()?;
        Some(span.and_then(|(start, end)| self.bytes.get(start as usize..end as usize)))
    }
}

/// Appends a zigzag varint.
#[inline]
fn put_varint(to: &mut Vec<u8>, number: i64) {
    let mut rest = ((number << 1) ^ (number >> 63)) as u64;
    while rest >= 0x80 {
        to.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    to.push(rest as u8);
}

/// Returns the number of bytes that [`put_varint`] appends.
#[inline]
fn varint_length(number: i64) -> usize {
    let bits = 64 - (((number << 1) ^ (number >> 63)) as u64 | 1).leading_zeros();
    bits.div_ceil(7) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_they_are_written() {
        for number in [0, -1, 1, 63, 64, -64, -65, 8191, 8192, i64::from(i32::MAX), i64::MAX, i64::MIN] {
            let mut bytes = Vec::new();
            put_varint(&mut bytes, number);
            assert_eq!(bytes.len(), varint_length(number), "{number}");
            assert_eq!(Cursor::new(&bytes).varint(), Some(number));
            assert_eq!(Cursor::new(&bytes[..bytes.len() - 1]).varint(), None);
        }
        assert_eq!(Cursor::new(&[0x80; 20]).varint(), None);
    }
}
