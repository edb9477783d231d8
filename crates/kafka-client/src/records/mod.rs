//! Records as they lie in a partition.

mod batch;
mod build;
mod compression;
mod legacy;

pub(crate) use batch::{DecodeError, Header, Records, is_abort_marker};
pub(crate) use build::{Filled, Filling, Stamp};
pub(crate) use compression::Compression;

/// What a record's timestamp means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// Its writer has set it.
    Create,
    /// When the broker took it.
    LogAppend,
    /// The record is in message format 0, which has no timestamps. Its timestamp is -1.
    None,
}

impl TimestampType {
    /// Its name in Flink and Kafka: `CreateTime`, `LogAppendTime` or `NoTimestampType`.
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
    /// Its position.
    pub offset: i64,
    /// In ms since 1970.
    pub timestamp: i64,
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// Its value; none: its key is deleted.
    pub value: Option<&'a [u8]>,
    /// Its headers.
    pub headers: Headers<'a>,
}

/// The headers of a record, an iterator of names and values. Names may come more than once. Bytes of a name that
/// are not valid UTF-8 are replaced with U+FFFD, as in Kafka's Java client.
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

/// Numbers and bytes as records hold them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// A signed number of variable length; `None` if it does not end.
    #[inline]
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

    /// Where bytes of this length lie; the length -1 stands for null.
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

    /// Bytes behind their length; the outer `None` if they are cut off.
    fn sized(&mut self) -> Option<Option<&'a [u8]>> {
        let span = self.span()?;
        Some(span.and_then(|(start, end)| self.bytes.get(start as usize..end as usize)))
    }
}

/// Appends a signed number of variable length.
#[inline]
fn put_varint(to: &mut Vec<u8>, number: i64) {
    let mut rest = ((number << 1) ^ (number >> 63)) as u64;
    while rest >= 0x80 {
        to.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    to.push(rest as u8);
}

/// How many bytes [`put_varint`] appends.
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
