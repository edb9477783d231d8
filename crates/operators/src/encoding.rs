//! The binary form of the aggregates and positions that stand for spilled rows. It never outlives the process.

use std::ops::Range;
use std::sync::Arc;

use arrow::datatypes::i256;

use crate::aggregate::accumulator::Mean;
use crate::aggregate::summary::Sample;
use crate::aggregate::variance::{Moments, Sums};

/// A value with a binary form that is never empty.
pub(crate) trait Encoded: Sized {
    fn write(&self, into: &mut Vec<u8>);

    /// Reads a value from the start of `bytes`, and advances them. Returns `None` if they are truncated.
    fn read(bytes: &mut &[u8]) -> Option<Self>;

    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.write(&mut bytes);
        bytes
    }
}

macro_rules! encoded_numbers {
    ($($number:ty),*) => {$(
        impl Encoded for $number {
            fn write(&self, into: &mut Vec<u8>) {
                into.extend(self.to_ne_bytes());
            }

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                let (number, rest) = bytes.split_first_chunk()?;
                *bytes = rest;
                Some(Self::from_ne_bytes(*number))
            }
        }
    )*};
}

encoded_numbers!(u8, u32, u64, usize, i64, i128, f64);

pub(crate) fn write_bytes(bytes: &[u8], into: &mut Vec<u8>) {
    bytes.len().write(into);
    into.extend_from_slice(bytes);
}

pub(crate) fn read_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::read(bytes)?;
    bytes.split_off(..length)
}

/// Appends bytes that compare as a string does, whatever follows them. Two zeros end the string, so a zero within it is escaped.
#[inline]
pub(crate) fn append_sortable_string(string: &[u8], into: &mut Vec<u8>) {
    for part in string.split(|byte| *byte == 0) {
        into.extend_from_slice(part);
        into.extend([0, 1]);
    }
    into.pop();
    into.push(0);
}

/// Returns the string that [`append_sortable_string`] has written at the start of `bytes`.
pub(crate) fn read_sortable_string(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut string = Vec::new();
    let mut bytes = bytes.iter().copied();
    loop {
        match bytes.next()? {
            0 if bytes.next()? == 0 => return Some(string),
            byte => string.push(byte),
        }
    }
}

impl Encoded for i256 {
    fn write(&self, into: &mut Vec<u8>) {
        into.extend(self.to_le_bytes());
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self::from_le_bytes(bytes.split_off(..size_of::<Self>())?.try_into().ok()?))
    }
}

impl Encoded for Arc<[u8]> {
    fn write(&self, into: &mut Vec<u8>) {
        write_bytes(self, into);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        read_bytes(bytes).map(Self::from)
    }
}

impl<T: Encoded> Encoded for Vec<T> {
    fn write(&self, into: &mut Vec<u8>) {
        self.len().write(into);
        self.iter().for_each(|element| element.write(into));
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        (0..usize::read(bytes)?).map(|_| T::read(bytes)).collect()
    }
}

impl<T: Encoded> Encoded for Option<T> {
    fn write(&self, into: &mut Vec<u8>) {
        into.push(self.is_some().into());
        self.iter().for_each(|value| value.write(into));
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        if u8::read(bytes)? == 0 { Some(None) } else { T::read(bytes).map(Some) }
    }
}

impl<T: Encoded> Encoded for Box<T> {
    fn write(&self, into: &mut Vec<u8>) {
        self.as_ref().write(into);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        T::read(bytes).map(Self::new)
    }
}

/// Implements [`Encoded`] for structs, given all of their fields.
macro_rules! encoded_fields {
    ($($name:ty { $($field:ident),* })*) => {$(
        impl $crate::encoding::Encoded for $name {
            fn write(&self, into: &mut Vec<u8>) {
                $($crate::encoding::Encoded::write(&self.$field, into);)*
            }

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: $crate::encoding::Encoded::read(bytes)?),* })
            }
        }
    )*};
}
pub(crate) use encoded_fields;

encoded_fields! {
    Range<u32> { start, end }
    Range<usize> { start, end }
    Mean<i64> { sum, count }
    Mean<f64> { sum, count }
    Mean<i128> { sum, count }
    Sums { count, sum, squares }
    Moments { count, mean, distances }
    Sample { value, weight }
}
