//! Single values, as partitions and the bounds of columns have them.

use std::borrow::Cow;

use arrow::array::{Array, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int32Type, Int64Type};
use weir_types::Result;

use crate::internal;
use crate::metadata::Type;

/// A value of a primitive type. Values of one type compare as the specification orders them, apart from floats.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Datum<'a> {
    /// A Boolean, an integer, an unscaled decimal, or the count of a date's or a time's units.
    Number(i128),
    /// The bits of an `f64`.
    Float(u64),
    Bytes(Cow<'a, [u8]>),
}

/// The values of a file's partition fields.
pub(crate) type Partition = Vec<Option<Datum<'static>>>;

impl<'a> Datum<'a> {
    pub(crate) fn float(value: f64) -> Self {
        Self::Float(if value.is_nan() { f64::NAN } else { value }.to_bits())
    }

    /// Decodes a big-endian two's complement number.
    pub(crate) fn decimal(bytes: &[u8]) -> Option<Self> {
        let mut extended = [if *bytes.first()? >= 0x80 { 0xff } else { 0 }; 16];
        extended[16_usize.checked_sub(bytes.len())?..].copy_from_slice(bytes);
        Some(Self::Number(i128::from_be_bytes(extended)))
    }

    /// Decodes a bound, unless it is a float. The length decides, because the column may have been widened since.
    pub(crate) fn from_bound(of: &Type, bytes: &'a [u8]) -> Option<Self> {
        match (of, bytes.len()) {
            (Type::Decimal(..), _) => Self::decimal(bytes),
            (Type::String | Type::Binary | Type::Fixed(_) | Type::Uuid, _) => Some(Self::Bytes(bytes.into())),
            (Type::Int | Type::Long | Type::Date, 4) => {
                Some(Self::Number(i32::from_le_bytes(bytes.try_into().ok()?).into()))
            }
            (Type::Long | Type::Time | Type::Timestamp { .. }, 8) => {
                Some(Self::Number(i64::from_le_bytes(bytes.try_into().ok()?).into()))
            }
            _ => None,
        }
    }

    /// Returns the specification's binary form of a single value.
    pub(crate) fn to_bound(&self, of: &Type) -> Vec<u8> {
        match (self, of) {
            (Self::Number(number), Type::Boolean) => vec![*number as u8],
            (Self::Number(number), Type::Int | Type::Date) => (*number as i32).to_le_bytes().into(),
            (Self::Number(number), Type::Decimal(..)) => {
                let redundant_bits = (number ^ (number >> 127)).leading_zeros() - 1;
                number.to_be_bytes()[redundant_bits as usize / 8..].into()
            }
            (Self::Number(number), _) => (*number as i64).to_le_bytes().into(),
            (Self::Float(bits), Type::Float) => (f64::from_bits(*bits) as f32).to_le_bytes().into(),
            (Self::Float(bits), _) => bits.to_le_bytes().into(),
            (Self::Bytes(bytes), _) => bytes.to_vec(),
        }
    }

    pub(crate) fn into_owned(self) -> Datum<'static> {
        match self {
            Self::Number(number) => Datum::Number(number),
            Self::Float(bits) => Datum::Float(bits),
            Self::Bytes(bytes) => Datum::Bytes(bytes.into_owned().into()),
        }
    }

    pub(crate) fn is_nan(&self) -> bool {
        matches!(self, Self::Float(bits) if f64::from_bits(*bits).is_nan())
    }

    /// Compares two values of any type.
    pub(crate) fn total_cmp(&self, other: &Self) -> std::cmp::Ordering {
        match (self, other) {
            (Self::Float(own), Self::Float(other)) => f64::from_bits(*own).total_cmp(&f64::from_bits(*other)),
            _ => self.cmp(other),
        }
    }

    /// Returns the values of a column that has the [Arrow type](crate::columns::arrow_type) of a primitive type.
    pub(crate) fn all_of(column: &'a dyn Array) -> Result<Vec<Option<Self>>> {
        let bytes = |value: Option<&'a [u8]>| Some(Self::Bytes(value?.into()));
        let cast_to = |wanted| cast(column, &wanted).map_err(internal);
        Ok(match column.data_type() {
            DataType::Utf8 => column.as_string::<i32>().iter().map(|text| bytes(text.map(str::as_bytes))).collect(),
            DataType::Binary => column.as_binary::<i32>().iter().map(bytes).collect(),
            DataType::FixedSizeBinary(_) => column.as_fixed_size_binary().iter().map(bytes).collect(),
            DataType::Decimal128(..) => {
                column.as_primitive::<Decimal128Type>().iter().map(|it| it.map(Self::Number)).collect()
            }
            DataType::Float32 | DataType::Float64 => {
                cast_to(DataType::Float64)?.as_primitive::<Float64Type>().iter().map(|it| it.map(Self::float)).collect()
            }
            DataType::Date32 => {
                let days = cast_to(DataType::Int32)?;
                days.as_primitive::<Int32Type>().iter().map(|it| Some(Self::Number(it?.into()))).collect()
            }
            _ => {
                let numbers = cast_to(DataType::Int64)?;
                numbers.as_primitive::<Int64Type>().iter().map(|it| Some(Self::Number(it?.into()))).collect()
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decimal_has_the_fewest_big_endian_bytes() {
        let cases: [(i128, &[u8]); 6] =
            [(0, &[0]), (127, &[127]), (128, &[0, 128]), (-128, &[128]), (-129, &[255, 127]), (1420, &[5, 0x8c])];
        for (number, bytes) in cases {
            assert_eq!(Datum::Number(number).to_bound(&Type::Decimal(9, 2)), bytes);
            assert_eq!(Datum::decimal(bytes), Some(Datum::Number(number)));
        }
        assert_eq!([Datum::decimal(&[]), Datum::decimal(&[1; 17])], [None, None]);
    }
}
