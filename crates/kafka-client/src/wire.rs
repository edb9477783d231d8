//! Decodes the primitive fields of Kafka responses.
//!
//! Every length is checked against the remaining input before memory is allocated. The message types of
//! `kafka-protocol` do not check this, so they are used only for requests.

use bytes::{Buf, Bytes, TryGetError};

/// The error for a response that is truncated or contains an invalid length.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

/// The result of decoding a response.
pub(crate) type Read<T> = Result<T, Malformed>;

impl From<TryGetError> for Malformed {
    fn from(_: TryGetError) -> Self {
        Self
    }
}

/// A cursor over the unread part of a response.
#[derive(Clone, Debug)]
pub(crate) struct Fields {
    rest: Bytes,
    /// Whether the message has a flexible version, with varint lengths and tagged fields at the end of each structure.
    flexible: bool,
}

impl Fields {
    pub(crate) fn new(rest: Bytes, flexible: bool) -> Self {
        Self { rest, flexible }
    }

    /// Returns the unread bytes.
    pub(crate) fn into_rest(self) -> Bytes {
        self.rest
    }

    pub(crate) fn i8(&mut self) -> Read<i8> {
        Ok(self.rest.try_get_i8()?)
    }

    pub(crate) fn i16(&mut self) -> Read<i16> {
        Ok(self.rest.try_get_i16()?)
    }

    pub(crate) fn i32(&mut self) -> Read<i32> {
        Ok(self.rest.try_get_i32()?)
    }

    pub(crate) fn i64(&mut self) -> Read<i64> {
        Ok(self.rest.try_get_i64()?)
    }

    /// Skips `length` bytes.
    pub(crate) fn skip(&mut self, length: usize) -> Read<()> {
        self.take(length).map(drop)
    }

    /// Reads a string. Null becomes an empty string.
    pub(crate) fn text(&mut self) -> Read<String> {
        let length = if self.flexible { self.compact_length()? } else { usize::try_from(self.i16()?).ok() };
        let bytes = self.take(length.unwrap_or(0))?;
        String::from_utf8(bytes.into()).map_err(|_| Malformed)
    }

    /// Reads a byte array without copying it. Null becomes an empty array.
    pub(crate) fn bytes(&mut self) -> Read<Bytes> {
        let length = self.length()?;
        self.take(length)
    }

    /// Reads an array of structures, skipping the tagged fields of each.
    pub(crate) fn structs<T>(&mut self, mut read: impl FnMut(&mut Self) -> Read<T>) -> Read<Vec<T>> {
        self.values(|fields| {
            let element = read(fields)?;
            fields.end()?;
            Ok(element)
        })
    }

    /// Reads an array of values that have no tagged fields.
    pub(crate) fn values<T>(&mut self, mut read: impl FnMut(&mut Self) -> Read<T>) -> Read<Vec<T>> {
        let count = self.length()?;
        // Each element occupies at least one byte.
        if count > self.rest.len() {
            return Err(Malformed);
        }
        let mut elements = Vec::new();
        for _ in 0..count {
            elements.push(read(self)?);
        }
        Ok(elements)
    }

    /// Skips the tagged fields at the end of a structure.
    pub(crate) fn end(&mut self) -> Read<()> {
        self.tagged(|_, _| Ok(()))
    }

    /// Reads the tagged fields at the end of a structure.
    pub(crate) fn tagged(&mut self, mut read: impl FnMut(u32, &mut Self) -> Read<()>) -> Read<()> {
        let count = if self.flexible { self.varint()? } else { 0 };
        for _ in 0..count {
            let tag = self.varint()?;
            let length = self.varint()?;
            let rest = self.take(length as usize)?;
            read(tag, &mut Self { rest, flexible: true })?;
        }
        Ok(())
    }

    fn take(&mut self, length: usize) -> Read<Bytes> {
        if length > self.rest.len() { Err(Malformed) } else { Ok(self.rest.split_to(length)) }
    }

    /// Reads the length of an array or a byte array. Null gives 0.
    fn length(&mut self) -> Read<usize> {
        let length = if self.flexible { self.compact_length()? } else { usize::try_from(self.i32()?).ok() };
        Ok(length.unwrap_or(0))
    }

    fn compact_length(&mut self) -> Read<Option<usize>> {
        Ok((self.varint()? as usize).checked_sub(1))
    }

    fn varint(&mut self) -> Read<u32> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.rest.try_get_u8()?;
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(Malformed)
    }
}
