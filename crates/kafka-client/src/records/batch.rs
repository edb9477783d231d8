//! Decodes Kafka record batches.

use bytes::Bytes;

use super::{Compression, Cursor, Headers, Record, TimestampType, legacy, put_varint};

/// The size of a batch header.
pub(crate) const HEADER_BYTES: usize = 61;
/// The size of the base offset and length fields, which the batch length excludes.
pub(super) const PREFIX_BYTES: usize = 12;
/// The offset of the first byte that the checksum covers.
pub(super) const CHECKED_FROM: usize = 21;
/// The minimum size of a record: seven one-byte fields.
const RECORD_BYTES_MIN: usize = 7;

pub(super) const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;
const LOG_APPEND_TIME: i16 = 1 << 3;

/// Why a batch cannot be read.
#[derive(Debug)]
pub(crate) struct DecodeError(pub(crate) String);

/// The header of a record batch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Header {
    pub(crate) base_offset: i64,
    /// The size of the whole batch.
    pub(crate) bytes: usize,
    pub(crate) leader_epoch: i32,
    /// The message format.
    pub(super) magic: u8,
    pub(super) crc: u32,
    pub(super) attributes: i16,
    pub(super) last_offset_delta: i32,
    pub(super) base_timestamp: i64,
    pub(super) max_timestamp: i64,
    pub(crate) producer_id: i64,
    pub(super) records: i32,
}

impl Header {
    /// Parses the header of the first batch in `bytes`. Returns `None` if that batch is truncated, as the last one in a
    /// response may be.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Option<Self>, DecodeError> {
        let Some(prefix) = bytes.get(..PREFIX_BYTES + 5) else { return Ok(None) };
        let length = i32::from_be_bytes(field(prefix, 8));
        let magic = prefix[16];
        let bytes_min = match magic {
            0 | 1 => legacy::bytes_min(magic),
            2 => HEADER_BYTES,
            _ => return Err(DecodeError(format!("its message format is {magic}, and only 0, 1 and 2 exist"))),
        };
        let length = usize::try_from(length).ok().filter(|length| length + PREFIX_BYTES >= bytes_min);
        let length = length.ok_or_else(|| DecodeError("its length is invalid".to_owned()))? + PREFIX_BYTES;
        if length > bytes.len() {
            return Ok(None);
        }
        if magic < 2 {
            return Ok(Some(legacy::header(&bytes[..length])));
        }
        Ok(Some(Self {
            magic,
            base_offset: i64::from_be_bytes(field(bytes, 0)),
            bytes: length,
            leader_epoch: i32::from_be_bytes(field(bytes, 12)),
            crc: u32::from_be_bytes(field(bytes, 17)),
            attributes: i16::from_be_bytes(field(bytes, 21)),
            last_offset_delta: i32::from_be_bytes(field(bytes, 23)),
            base_timestamp: i64::from_be_bytes(field(bytes, 27)),
            max_timestamp: i64::from_be_bytes(field(bytes, 35)),
            producer_id: i64::from_be_bytes(field(bytes, 43)),
            records: i32::from_be_bytes(field(bytes, 57)),
        }))
    }

    /// Returns the full size of the first batch in `bytes`, even if it is truncated.
    pub(crate) fn bytes_needed(bytes: &[u8]) -> Option<i32> {
        let length = i32::from_be_bytes(field(bytes.get(..PREFIX_BYTES)?, 8));
        length.checked_add(PREFIX_BYTES as i32).filter(|needed| *needed > 0)
    }

    /// Returns the offset after the batch's last offset, even if compaction has removed that record.
    pub(crate) fn next_offset(&self) -> i64 {
        self.base_offset.saturating_add(i64::from(self.last_offset_delta.max(0))).saturating_add(1)
    }

    pub(crate) fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    pub(crate) fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    fn timestamp_type(&self) -> TimestampType {
        match (self.magic, self.attributes & LOG_APPEND_TIME) {
            (0, _) => TimestampType::None,
            (_, 0) => TimestampType::Create,
            _ => TimestampType::LogAppend,
        }
    }
}

/// Returns the `N` bytes at offset `at`, which must be in bounds.
pub(super) fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&bytes[at..at + N]);
    field
}

/// The decompressed records of a batch. They are validated and indexed once, so iterating over them cannot fail.
#[derive(Clone, Debug, Default)]
pub(crate) struct Records {
    bytes: Bytes,
    places: Vec<RecordLayout>,
    /// Copies of the headers whose names had invalid UTF-8, with those names repaired.
    repaired_headers: Vec<u8>,
    header: Header,
}

/// The deltas of a record and the byte ranges of its key, value and headers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecordLayout {
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: i32,
    pub(super) key: Option<(u32, u32)>,
    pub(super) value: Option<(u32, u32)>,
    pub(super) headers: (u32, u32),
    /// Whether `headers` refers to [`Records::repaired_headers`].
    pub(super) has_repaired_headers: bool,
}

impl Records {
    /// Decodes a whole batch, skipping records before offset `from`.
    pub(crate) fn parse(batch: &Bytes, header: Header, from: i64, check_crc: bool) -> Result<Self, DecodeError> {
        let mut repaired_headers = Vec::new();
        if header.magic < 2 {
            let (bytes, places) = legacy::parse(batch, &header, from, check_crc)?;
            return Ok(Self { bytes, places, repaired_headers, header });
        }
        if check_crc && crc_fast::crc32_iscsi(&batch[CHECKED_FROM..header.bytes]) != header.crc {
            return Err(DecodeError("its checksum is wrong".to_owned()));
        }
        let packed = batch.slice(HEADER_BYTES..header.bytes);
        let bytes = match Compression::of_attributes(header.attributes) {
            Some(Compression::None) => packed,
            Some(compression) => match compression.unpack(&packed) {
                Ok(unpacked) => unpacked.into(),
                Err(error) => return Err(DecodeError(format!("it cannot be decompressed: {error}"))),
            },
            None => return Err(DecodeError("its compression codec is unknown".to_owned())),
        };
        let places = places(&bytes, &header, from, &mut repaired_headers);
        let places = places.ok_or_else(|| DecodeError("its records are malformed".to_owned()))?;
        Ok(Self { bytes, places, repaired_headers, header })
    }

    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = Record<'_>> + Clone + use<'_> {
        self.places.iter().map(|place| self.record(place))
    }

    pub(crate) fn timestamp_type(&self) -> TimestampType {
        self.header.timestamp_type()
    }

    pub(crate) fn leader_epoch(&self) -> Option<i32> {
        Some(self.header.leader_epoch).filter(|epoch| *epoch >= 0 && self.len() > 0)
    }

    pub(crate) fn memory_size(&self) -> usize {
        self.bytes.len() + self.repaired_headers.len() + self.places.capacity() * size_of::<RecordLayout>()
    }

    #[inline]
    fn record(&self, place: &RecordLayout) -> Record<'_> {
        let part = |(start, end): (u32, u32)| &self.bytes[start as usize..end as usize];
        let headers: &[u8] = if place.has_repaired_headers { &self.repaired_headers } else { &self.bytes };
        Record {
            offset: self.header.base_offset + i64::from(place.offset_delta),
            timestamp: match self.header.timestamp_type() {
                TimestampType::Create => self.header.base_timestamp.wrapping_add(place.timestamp_delta),
                TimestampType::LogAppend | TimestampType::None => self.header.max_timestamp,
            },
            key: place.key.map(part),
            value: place.value.map(part),
            headers: Headers { rest: Cursor::new(&headers[place.headers.0 as usize..place.headers.1 as usize]) },
        }
    }
}

/// Indexes the records at or after offset `from`. Returns `None` if any record is malformed.
fn places(bytes: &[u8], header: &Header, from: i64, repaired_headers: &mut Vec<u8>) -> Option<Vec<RecordLayout>> {
    let count = usize::try_from(header.records).ok().filter(|count| count * RECORD_BYTES_MIN <= bytes.len())?;
    let mut places = Vec::with_capacity(count);
    let mut rest = Cursor::new(bytes);
    for _ in 0..count {
        let length = usize::try_from(rest.varint()?).ok()?;
        let end = rest.at.checked_add(length).filter(|end| *end <= bytes.len())?;
        // Skip the record attributes, which Kafka does not use.
        rest.at += 1;
        let timestamp_delta = rest.varint()?;
        let offset_delta = i32::try_from(rest.varint()?).ok()?;
        if offset_delta < 0 || offset_delta > header.last_offset_delta {
            return None;
        }
        let key = rest.span()?;
        let value = rest.span()?;
        let (mut headers, has_valid_names) = headers(&mut rest)?;
        if !has_valid_names {
            headers = repair_headers(&bytes[headers.0 as usize..headers.1 as usize], repaired_headers)?;
        }
        if rest.at != end {
            return None;
        }
        if header.base_offset.checked_add(i64::from(offset_delta))? >= from {
            places.push(RecordLayout {
                timestamp_delta,
                offset_delta,
                key,
                value,
                headers,
                has_repaired_headers: !has_valid_names,
            });
        }
    }
    (rest.at == bytes.len()).then_some(places)
}

/// Skips the headers of a record. Returns their span, and whether all names are valid UTF-8.
fn headers(rest: &mut Cursor<'_>) -> Option<((u32, u32), bool)> {
    let count = rest.varint()?;
    let start = rest.at;
    let mut has_valid_names = true;
    for _ in 0..count {
        has_valid_names &= std::str::from_utf8(rest.sized()??).is_ok();
        rest.span()?;
    }
    (count >= 0).then_some(((u32::try_from(start).ok()?, u32::try_from(rest.at).ok()?), has_valid_names))
}

/// Appends a copy of `headers` in which all names are valid UTF-8, and returns its span.
#[cold]
fn repair_headers(headers: &[u8], to: &mut Vec<u8>) -> Option<(u32, u32)> {
    let start = to.len();
    let mut rest = Cursor::new(headers);
    while rest.at < headers.len() {
        let name = String::from_utf8_lossy(rest.sized()??);
        put_varint(to, name.len() as i64);
        to.extend_from_slice(name.as_bytes());
        let value_at = rest.at;
        rest.span()?;
        to.extend_from_slice(&headers[value_at..rest.at]);
    }
    Some((u32::try_from(start).ok()?, u32::try_from(to.len()).ok()?))
}

/// Returns whether a control batch is an abort marker. The marker's key consists of a version and a type.
pub(crate) fn is_abort_marker(records: &Records) -> bool {
    records.iter().next().and_then(|marker| marker.key?.get(2..4)).is_some_and(|kind| kind == [0, 0])
}
