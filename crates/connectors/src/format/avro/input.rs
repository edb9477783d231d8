//! A cursor over Avro's binary encoding. Every length is checked against the remaining input before it is used.

use std::borrow::Cow;

use super::super::DecodeError;
use super::schema::{Id, Kind, Schema};

/// The maximum nesting depth, which bounds stack use. A union counts as a level, so a linked list can have half as many
/// nodes.
const DEPTH_MAX: usize = 512;
/// The maximum number of zero-length elements, so that a few bytes cannot declare billions of them.
const EMPTY_MAX: u32 = 1 << 16;

/// The unread part of a record.
pub(super) struct Input<'a> {
    pub(super) rest: &'a [u8],
    empty: u32,
}

#[cold]
fn ends() -> DecodeError {
    DecodeError::of("the record ends in the middle of a value")
}

#[cold]
fn out_of_range(index: i64, alternatives: usize) -> DecodeError {
    DecodeError::of(format!("union or enum index {index} is out of range for {alternatives} alternatives"))
}

impl<'a> Input<'a> {
    pub(super) fn new(rest: &'a [u8]) -> Self {
        Self { rest, empty: 0 }
    }

    #[inline]
    pub(super) fn take(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or_else(ends)?;
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or_else(ends)?;
        self.rest = rest;
        Ok(*taken)
    }

    pub(super) fn boolean(&mut self) -> Result<bool, DecodeError> {
        match self.array()? {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err(DecodeError::of("a boolean is neither 0 nor 1")),
        }
    }

    /// Reads an int or a long.
    #[inline]
    pub(super) fn long(&mut self) -> Result<i64, DecodeError> {
        // Fast path for single-byte values.
        if let [first @ 0..0x80, rest @ ..] = self.rest {
            self.rest = rest;
            return Ok(i64::from(first >> 1) ^ -i64::from(first & 1));
        }
        let mut value = 0_u64;
        for (place, byte) in self.rest.iter().take(10).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * place);
            if *byte < 0x80 {
                self.rest = &self.rest[place + 1..];
                return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
            }
        }
        Err(if self.rest.len() < 10 { ends() } else { DecodeError::of("a varint is longer than ten bytes") })
    }

    pub(super) fn float(&mut self) -> Result<f32, DecodeError> {
        self.array().map(f32::from_le_bytes)
    }

    pub(super) fn double(&mut self) -> Result<f64, DecodeError> {
        self.array().map(f64::from_le_bytes)
    }

    /// Reads a length-prefixed string or bytes value.
    #[inline]
    pub(super) fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = self.long()?;
        self.take(usize::try_from(length).map_err(|_| DecodeError::of("a length is negative"))?)
    }

    /// Reads a string if it consists of ASCII characters. Returns the input from its start, which lets the caller copy whole
    /// blocks, and its length.
    #[inline(always)]
    pub(super) fn ascii(&mut self) -> Option<(&'a [u8], usize)> {
        const HIGH_BITS: u128 = u128::from_le_bytes([0x80; 16]);
        let (length, content) = match self.rest {
            [first @ 0..0x80, content @ ..] if first & 1 == 0 => (usize::from(first >> 1), content),
            [low @ 0x80..=0xff, high @ 0..0x80, content @ ..] if low & 1 == 0 => {
                (usize::from(low & 0x7f) >> 1 | usize::from(*high) << 6, content)
            }
            _ => return None,
        };
        let (string, rest) = content.split_at_checked(length)?;
        // The standard check reads a short string byte by byte.
        let is_ascii = match content.first_chunk() {
            Some(block) if length < size_of::<u128>() => {
                u128::from_le_bytes(*block) & HIGH_BITS & ((1 << (8 * length)) - 1) == 0
            }
            _ => string.is_ascii(),
        };
        is_ascii.then(|| {
            self.rest = rest;
            (content, length)
        })
    }

    /// Reads `size` bytes, or length-prefixed bytes if `size` is `None`.
    pub(super) fn sized(&mut self, size: Option<usize>) -> Result<&'a [u8], DecodeError> {
        match size {
            Some(size) => self.take(size),
            None => self.bytes(),
        }
    }

    /// Reads a string or an enum symbol. Returns an empty string for null.
    pub(super) fn text<'s>(&mut self, schema: &'s Schema, id: Id) -> Result<Cow<'s, str>, DecodeError>
    where
        'a: 's,
    {
        match &schema.of(self.branch(schema, id)?).kind {
            Kind::String => Ok(String::from_utf8_lossy(self.bytes()?)),
            Kind::Enum(symbols) => Ok(symbols[self.choice(symbols.len())?].as_str().into()),
            Kind::Null => Ok("".into()),
            other => Err(DecodeError::of(format!("a {} is not a string", other.name()))),
        }
    }

    /// Returns the type of the next value. If `id` is a union, this consumes the branch index.
    pub(super) fn branch(&mut self, schema: &Schema, id: Id) -> Result<Id, DecodeError> {
        match &schema.of(id).kind {
            Kind::Union(branches) => Ok(branches[self.choice(branches.len())?]),
            _ => Ok(id),
        }
    }

    /// Skips a value and returns its bytes.
    pub(super) fn value(&mut self, schema: &Schema, id: Id) -> Result<&'a [u8], DecodeError> {
        let start = self.rest;
        self.skip(schema, id, 0)?;
        Ok(&start[..start.len() - self.rest.len()])
    }

    /// Reads the index of a union branch or enum symbol, which must be less than `of`.
    #[inline(always)]
    pub(super) fn choice(&mut self, of: usize) -> Result<usize, DecodeError> {
        let index = self.long()?;
        usize::try_from(index).ok().filter(|index| *index < of).ok_or_else(|| out_of_range(index, of))
    }

    /// Reads a block header of an array or map. Returns the element count and the optional size in bytes, or `None`
    /// after the last block.
    fn block(&mut self) -> Result<Option<(u64, Option<usize>)>, DecodeError> {
        let count = self.long()?;
        let size = if count < 0 { Some(usize::try_from(self.long()?).map_err(|_| ends())?) } else { None };
        Ok((count != 0).then_some((count.unsigned_abs(), size)))
    }

    /// Reads the elements of an array or map.
    pub(super) fn elements(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        while let Some((count, _)) = self.block()? {
            for _ in 0..count {
                let before = self.rest.len();
                read(self)?;
                self.note_progress(before)?;
            }
        }
        Ok(())
    }

    fn note_progress(&mut self, before: usize) -> Result<(), DecodeError> {
        self.empty += u32::from(self.rest.len() == before);
        if self.empty > EMPTY_MAX { Err(DecodeError::of("too many elements are empty")) } else { Ok(()) }
    }

    /// Skips a value.
    pub(super) fn skip(&mut self, schema: &Schema, id: Id, depth: usize) -> Result<(), DecodeError> {
        if depth > DEPTH_MAX {
            return Err(DecodeError::of(format!("nested deeper than {DEPTH_MAX} levels"))
                .of_table()
                .with_hint("Write long recursive structures as arrays."));
        }
        match &schema.of(id).kind {
            Kind::Null => Ok(()),
            Kind::Boolean => self.take(1).map(drop),
            Kind::Int | Kind::Long | Kind::Enum(_) => self.long().map(drop),
            Kind::Float => self.take(4).map(drop),
            Kind::Double => self.take(8).map(drop),
            Kind::Bytes | Kind::String => self.bytes().map(drop),
            Kind::Fixed(size) => self.take(*size).map(drop),
            Kind::Union(branches) => {
                let branch = self.choice(branches.len())?;
                self.skip(schema, branches[branch], depth + 1)
            }
            Kind::Record(fields) => fields.iter().try_for_each(|field| self.skip(schema, field.of, depth + 1)),
            Kind::Array(inner) | Kind::Map(inner) => {
                let is_map = matches!(schema.of(id).kind, Kind::Map(_));
                while let Some((count, size)) = self.block()? {
                    if let Some(size) = size {
                        self.take(size)?;
                        continue;
                    }
                    for _ in 0..count {
                        let before = self.rest.len();
                        if is_map {
                            self.bytes()?;
                        }
                        self.skip(schema, *inner, depth + 1)?;
                        self.note_progress(before)?;
                    }
                }
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn the_fast_path_reads_exactly_the_ascii_strings(string in "[a-z]{0,20}é?[a-z]{0,2}|a{60,70}é?", after in "[aé]{0,20}") {
            let zigzag = 2 * string.len();
            let length = if zigzag < 0x80 { vec![zigzag as u8] } else { vec![zigzag as u8 | 0x80, (zigzag >> 7) as u8] };
            let record = [&length, string.as_bytes(), after.as_bytes()].concat();
            let mut input = Input::new(&record);
            let found = input.ascii().map(|(content, length)| &content[..length]);
            assert_eq!(found, string.is_ascii().then_some(string.as_bytes()));
            assert_eq!(input.rest, if string.is_ascii() { after.as_bytes() } else { &record });
        }
    }

    #[test]
    fn numbers_are_as_long_as_they_need() {
        for (bytes, value) in [
            (&[0_u8][..], 0),
            (&[1], -1),
            (&[0x80, 1], 64),
            (&[0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1], i64::MAX),
            (&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1], i64::MIN),
        ] {
            assert_eq!(Input::new(bytes).long().unwrap(), value);
            assert!(bytes.len() == 1 || Input::new(&bytes[..bytes.len() - 1]).long().is_err());
        }
        assert!(Input::new(&[0xff; 20]).long().is_err());
    }

    #[test]
    fn a_short_input_cannot_cause_unbounded_decoding() {
        let nulls = Schema::parse(r#"{"type":"array","items":"null"}"#).unwrap();
        // 2^62 elements of zero bytes each.
        let count = [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 1];
        assert_eq!(
            Input::new(&count).skip(&nulls, nulls.root, 0).unwrap_err().to_string(),
            "too many elements are empty"
        );
        let within = Schema::parse(r#"{"type":"record","name":"r","fields":[{"name":"r","type":"r"}]}"#).unwrap();
        assert!(Input::new(&[]).skip(&within, within.root, 0).unwrap_err().to_string().starts_with("nested deeper"));
    }
}
