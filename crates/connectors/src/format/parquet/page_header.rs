//! Reads the sizes in a Parquet page header, which is encoded in Thrift's compact protocol.
//!
//! The `parquet` crate allocates the size that a header declares, and does not expose that size beforehand.

use std::io::{self, Read};

/// The maximum nesting of structures and collections.
const DEPTH_MAX: u32 = 16;
const DICTIONARY_PAGE: u64 = 2;

// The type codes of the compact protocol.
const STOP: u8 = 0;
const TRUE: u8 = 1;
const FALSE: u8 = 2;
const BYTE: u8 = 3;
const I16: u8 = 4;
const I32: u8 = 5;
const I64: u8 = 6;
const DOUBLE: u8 = 7;
const BINARY: u8 = 8;
const LIST: u8 = 9;
const SET: u8 = 10;
const STRUCT: u8 = 12;

/// The fields of a page header that determine the page's memory.
#[derive(Default)]
pub(super) struct PageHeader {
    pub(super) is_dictionary: bool,
    pub(super) uncompressed_bytes: u64,
    pub(super) compressed_bytes: u64,
}

impl PageHeader {
    /// Reads a whole header, and leaves the input at the page's data.
    pub(super) fn read(input: &mut impl Read) -> io::Result<Self> {
        let mut header = Self::default();
        let mut id = 0;
        loop {
            let kind = next_field(input, &mut id)?;
            match (id, kind) {
                (_, STOP) => return Ok(header),
                (1, I32) => header.is_dictionary = non_negative(input)? == DICTIONARY_PAGE,
                (2, I32) => header.uncompressed_bytes = non_negative(input)?,
                (3, I32) => header.compressed_bytes = non_negative(input)?,
                (1..=3, _) => return Err(malformed()),
                _ => skip(input, kind, DEPTH_MAX)?,
            }
        }
    }
}

/// Returns the type of the next field, and advances `id` to that field.
fn next_field(input: &mut impl Read, id: &mut u16) -> io::Result<u8> {
    let tag = byte(input)?;
    let kind = tag & 0xf;
    if kind != STOP {
        *id = match tag >> 4 {
            0 => non_negative(input)?.try_into().map_err(|_| malformed())?,
            delta => id.checked_add(delta.into()).ok_or_else(malformed)?,
        };
    }
    Ok(kind)
}

fn skip(input: &mut impl Read, kind: u8, depth: u32) -> io::Result<()> {
    let depth = depth.checked_sub(1).ok_or_else(malformed)?;
    match kind {
        TRUE | FALSE => Ok(()),
        BYTE => byte(input).map(drop),
        I16 | I32 | I64 => varint(input).map(drop),
        DOUBLE => input.read_exact(&mut [0; 8]),
        BINARY => {
            let length = varint(input)?;
            io::copy(&mut input.take(length), &mut io::sink()).map(drop)
        }
        LIST | SET => {
            let tag = byte(input)?;
            let count = if tag >> 4 == 0xf { varint(input)? } else { u64::from(tag >> 4) };
            // In a collection, a boolean has a byte of its own.
            let element = if matches!(tag & 0xf, TRUE | FALSE) { BYTE } else { tag & 0xf };
            (0..count).try_for_each(|_| skip(input, element, depth))
        }
        STRUCT => loop {
            match next_field(input, &mut 0)? {
                STOP => return Ok(()),
                kind => skip(input, kind, depth)?,
            }
        },
        _ => Err(malformed()),
    }
}

/// Reads a zigzag-encoded integer, whose lowest bit is its sign.
fn non_negative(input: &mut impl Read) -> io::Result<u64> {
    let encoded = varint(input)?;
    if encoded & 1 == 0 { Ok(encoded >> 1) } else { Err(malformed()) }
}

fn varint(input: &mut impl Read) -> io::Result<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = byte(input)?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(malformed())
}

fn byte(input: &mut impl Read) -> io::Result<u8> {
    let mut byte = [0];
    input.read_exact(&mut byte)?;
    Ok(byte[0])
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a page header is malformed")
}
