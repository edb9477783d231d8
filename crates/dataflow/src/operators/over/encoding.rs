//! The binary form of aggregates that stand for spilled rows. It never outlives the process.

use std::sync::Arc;

use arrow::datatypes::i256;

use super::spilled_values::BandMargin;
use crate::operators::aggregate::accumulator::Mean;
use crate::operators::aggregate::summary::Sample;
use crate::operators::aggregate::variance::{Moments, Sums};

/// A value with a binary form that is never empty.
pub(super) trait Encoded: Sized {
    fn write(&self, into: &mut Vec<u8>);

    /// Reads a value from the start of `bytes`, and advances them. Returns `None` if they are truncated.
    fn read(bytes: &mut &[u8]) -> Option<Self>;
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

pub(super) fn write_bytes(bytes: &[u8], into: &mut Vec<u8>) {
    bytes.len().write(into);
    into.extend_from_slice(bytes);
}

pub(super) fn read_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::read(bytes)?;
    bytes.split_off(..length)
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

macro_rules! encoded_fields {
    ($($name:ty { $($field:ident),* })*) => {$(
        impl Encoded for $name {
            fn write(&self, into: &mut Vec<u8>) {
                $(self.$field.write(into);)*
            }

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: Encoded::read(bytes)?),* })
            }
        }
    )*};
}

encoded_fields! {
    Mean<i64> { sum, count }
    Mean<f64> { sum, count }
    Mean<i128> { sum, count }
    Sums { count, sum, squares }
    Moments { count, mean, distances }
    Sample { value, weight }
    BandMargin { safe_weight, row_weight }
}
