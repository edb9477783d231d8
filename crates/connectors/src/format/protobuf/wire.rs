//! Reads and writes the tags and values of Protobuf's wire format. Every length is checked against the remaining input
//! before it is used.

use prost_reflect::Kind;

use super::super::DecodeError;

/// Groups nested deeper are malformed.
const DEPTH_MAX: usize = 64;

pub(super) const VARINT: u8 = 0;
pub(super) const FIXED_64: u8 = 1;
pub(super) const LENGTH: u8 = 2;
pub(super) const GROUP: u8 = 3;
pub(super) const GROUP_END: u8 = 4;
pub(super) const FIXED_32: u8 = 5;

/// The wire type of a value of this kind, unless it is packed or a group.
pub(super) fn wire_type(kind: &Kind) -> u8 {
    match kind {
        Kind::Fixed32 | Kind::Sfixed32 | Kind::Float => FIXED_32,
        Kind::Fixed64 | Kind::Sfixed64 | Kind::Double => FIXED_64,
        Kind::String | Kind::Bytes | Kind::Message(_) => LENGTH,
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Sint32 | Kind::Sint64 => VARINT,
        Kind::Bool | Kind::Enum(_) => VARINT,
    }
}

/// The unread bytes of a message.
#[derive(Clone, Copy)]
pub(in super::super) struct Input<'a>(pub(in super::super) &'a [u8]);

fn ends() -> DecodeError {
    DecodeError::of("the message ends in the middle of a value")
}

impl<'a> Input<'a> {
    #[inline]
    pub(in super::super) fn varint(&mut self) -> Result<u64, DecodeError> {
        if let [first @ 0..0x80, rest @ ..] = self.0 {
            self.0 = rest;
            return Ok((*first).into());
        }
        let mut value = 0_u64;
        for (place, byte) in self.0.iter().take(10).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * place);
            if *byte < 0x80 {
                self.0 = &self.0[place + 1..];
                return Ok(value);
            }
        }
        Err(if self.0.len() < 10 { ends() } else { DecodeError::of("a varint is longer than ten bytes") })
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (taken, rest) = self.0.split_first_chunk().ok_or_else(ends)?;
        self.0 = rest;
        Ok(*taken)
    }

    /// Reads a length-delimited value.
    pub(super) fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = usize::try_from(self.varint()?).map_err(|_| ends())?;
        let (taken, rest) = self.0.split_at_checked(length).ok_or_else(ends)?;
        self.0 = rest;
        Ok(taken)
    }

    /// Reads a tag and returns its field number and wire type.
    #[inline]
    pub(super) fn tag(&mut self) -> Result<(u32, u8), DecodeError> {
        let tag = self.varint()?;
        match u32::try_from(tag >> 3) {
            Ok(number @ 1..) => Ok((number, (tag & 7) as u8)),
            _ => Err(DecodeError::of("a field number is invalid")),
        }
    }

    /// The fields of the group with this number, whose start tag was read. The end tag is skipped.
    pub(super) fn group(&mut self, number: u32) -> Result<&'a [u8], DecodeError> {
        let start = self.0;
        loop {
            let fields = self.since(start);
            match self.tag()? {
                (end, GROUP_END) if end == number => return Ok(fields),
                (number, wire) => self.skip(number, wire, 1)?,
            }
        }
    }

    /// The bytes that were read since the input was `start`.
    pub(in super::super) fn since(self, start: &'a [u8]) -> &'a [u8] {
        &start[..start.len() - self.0.len()]
    }

    /// Skips a value.
    pub(super) fn skip(&mut self, number: u32, wire: u8, depth: usize) -> Result<(), DecodeError> {
        match wire {
            VARINT => self.varint().map(drop),
            FIXED_64 => self.array::<8>().map(drop),
            LENGTH => self.bytes().map(drop),
            FIXED_32 => self.array::<4>().map(drop),
            GROUP if depth < DEPTH_MAX => loop {
                match self.tag()? {
                    (end, GROUP_END) if end == number => return Ok(()),
                    (number, wire) => self.skip(number, wire, depth + 1)?,
                }
            },
            GROUP => Err(DecodeError::of(format!("nested deeper than {DEPTH_MAX} levels"))),
            _ => Err(DecodeError::of("a value has an invalid wire type")),
        }
    }
}

pub(in super::super) fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

pub(in super::super) fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

pub(in super::super) fn push_varint(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

pub(super) fn push_tag(number: u32, wire: u8, out: &mut Vec<u8>) {
    push_varint(u64::from(number) << 3 | u64::from(wire), out);
}

/// Inserts a length prefix before `out[start..]`.
pub(super) fn prefix_length(start: usize, out: &mut Vec<u8>) {
    let end = out.len();
    push_varint((end - start) as u64, out);
    let length = out.len() - end;
    out[start..].rotate_right(length);
}
