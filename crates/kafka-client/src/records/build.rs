//! Encodes Kafka record batches.

use std::io;

use bytes::Bytes;

use super::batch::{CHECKED_FROM, HEADER_BYTES, PREFIX_BYTES, TRANSACTIONAL};
use super::{Compression, Header, Records, put_varint, varint_length};
use crate::producer::NewRecord;

/// The producer id, epoch and transactional flag written in a batch header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) producer_id: i64,
    pub(crate) epoch: i16,
    pub(crate) is_transactional: bool,
}

impl Stamp {
    /// The stamp of a non-idempotent producer, whose retries may create duplicates.
    pub(crate) const NOBODY: Self = Self { producer_id: -1, epoch: -1, is_transactional: false };
}

/// An open batch to which records are appended. Space for the header is reserved at its start.
#[derive(Debug, Default)]
pub(crate) struct Filling {
    bytes: Vec<u8>,
    count: i32,
    base_timestamp: i64,
    max_timestamp: i64,
}

/// A closed batch that is ready to be encoded.
#[derive(Debug)]
pub(crate) struct Filled(Filling);

impl Filling {
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the uncompressed size in bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Appends a record and returns the number of bytes added.
    pub(crate) fn push(&mut self, record: &NewRecord<'_>, timestamp: i64) -> usize {
        let before = self.bytes.len();
        if self.is_empty() {
            self.bytes.resize(HEADER_BYTES, 0);
            (self.base_timestamp, self.max_timestamp) = (timestamp, timestamp);
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        let timestamp_delta = timestamp.wrapping_sub(self.base_timestamp);
        let offset_delta = i64::from(self.count);
        let of = |part: Option<&[u8]>| part.map_or(1, |part| varint_length(part.len() as i64) + part.len());
        let headers = record.headers.iter().map(|(name, value)| of(Some(name.as_bytes())) + of(*value)).sum::<usize>();
        let length = 1
            + varint_length(timestamp_delta)
            + varint_length(offset_delta)
            + of(record.key)
            + of(record.value)
            + varint_length(record.headers.len() as i64)
            + headers;
        let to = &mut self.bytes;
        to.reserve(length + 5);
        put_varint(to, length as i64);
        to.push(0);
        put_varint(to, timestamp_delta);
        put_varint(to, offset_delta);
        put_sized(to, record.key);
        put_sized(to, record.value);
        put_varint(to, record.headers.len() as i64);
        for (name, value) in record.headers {
            put_sized(to, Some(name.as_bytes()));
            put_sized(to, *value);
        }
        self.count += 1;
        self.bytes.len() - before
    }

    /// Closes and returns the current batch, and starts a new one with capacity for the same size.
    pub(crate) fn take(&mut self) -> Filled {
        let next = Self { bytes: Vec::with_capacity(self.bytes.len()), ..Self::default() };
        Filled(std::mem::replace(self, next))
    }
}

impl Filled {
    /// Returns the number of records.
    pub(crate) fn count(&self) -> i32 {
        self.0.count
    }

    /// Returns the uncompressed size in bytes.
    pub(crate) fn len(&self) -> usize {
        self.0.bytes.len()
    }

    /// Compresses the batch and encodes it in wire format.
    pub(crate) fn seal(&self, stamp: Stamp, sequence: i32, compression: Compression) -> io::Result<Bytes> {
        let Filling { bytes: raw, count, base_timestamp, max_timestamp } = &self.0;
        let mut bytes = Vec::with_capacity(if compression == Compression::None { raw.len() } else { raw.len() / 2 });
        bytes.resize(HEADER_BYTES, 0);
        compression.pack(&raw[HEADER_BYTES..], &mut bytes)?;
        let mut attributes = Compression::NAMES.iter().position(|(_, known)| *known == compression).unwrap_or(0) as i16;
        if stamp.is_transactional {
            attributes |= TRANSACTIONAL;
        }
        let length = (bytes.len() - PREFIX_BYTES) as i32;
        let sequence = if stamp.producer_id < 0 { -1 } else { sequence };
        let mut put = |at: usize, field: &[u8]| bytes[at..at + field.len()].copy_from_slice(field);
        put(8, &length.to_be_bytes());
        put(12, &(-1_i32).to_be_bytes());
        put(16, &[2]);
        put(21, &attributes.to_be_bytes());
        put(23, &(count - 1).to_be_bytes());
        put(27, &base_timestamp.to_be_bytes());
        put(35, &max_timestamp.to_be_bytes());
        put(43, &stamp.producer_id.to_be_bytes());
        put(51, &stamp.epoch.to_be_bytes());
        put(53, &sequence.to_be_bytes());
        put(57, &count.to_be_bytes());
        let crc = crc32c::crc32c(&bytes[CHECKED_FROM..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        Ok(bytes.into())
    }

    /// Splits the batch in half. Returns `None` if it has only one record.
    pub(crate) fn split(&self) -> Option<[Self; 2]> {
        let sealed = self.seal(Stamp::NOBODY, 0, Compression::None).ok()?;
        let header = Header::parse(&sealed).ok()??;
        let records = Records::parse(&sealed, header, 0, false).ok()?;
        let middle = records.len() / 2;
        let part = |from, count| {
            let mut filling = Filling::default();
            for record in records.iter().skip(from).take(count) {
                let headers: Vec<_> = record.headers.collect();
                let copy =
                    NewRecord { key: record.key, value: record.value, headers: &headers, ..NewRecord::default() };
                filling.push(&copy, record.timestamp);
            }
            Self(filling)
        };
        (middle > 0).then(|| [part(0, middle), part(middle, records.len())])
    }
}

fn put_sized(to: &mut Vec<u8>, part: Option<&[u8]>) {
    match part {
        Some(part) => {
            put_varint(to, part.len() as i64);
            to.extend_from_slice(part);
        }
        None => to.push(1),
    }
}
