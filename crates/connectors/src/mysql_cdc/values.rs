//! Decodes MySQL's storage formats, which the binlog contains, into the values that a `SELECT` returns.
//!
//! Every function returns `None` for malformed input.

use std::fmt::Write as _;

use mysql_async::Value;
use weir_connector_control::mysql_cdc::column::ColumnClass;
use weir_functions::time::civil_from_days;

/// The unread part of an event.
#[derive(Clone, Copy)]
pub(super) struct ByteReader<'a>(pub(super) &'a [u8]);

impl<'a> ByteReader<'a> {
    pub(super) fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    pub(super) fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    /// Reads a little-endian integer of `width` bytes.
    pub(super) fn integer(&mut self, width: usize) -> Option<usize> {
        usize::try_from(little_endian(self.take(width)?)).ok()
    }

    /// Reads bytes that follow their length of `width` bytes.
    pub(super) fn prefixed(&mut self, width: usize) -> Option<&'a [u8]> {
        let length = self.integer(width)?;
        self.take(length)
    }

    /// Reads a length-encoded integer.
    pub(super) fn packed(&mut self) -> Option<usize> {
        match self.byte()? {
            252 => self.integer(2),
            253 => self.integer(3),
            254 => self.integer(8),
            small => Some(usize::from(small)),
        }
    }

    /// Reads a length-encoded string.
    pub(super) fn packed_bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.packed()?;
        self.take(length)
    }
}

pub(super) fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rfold(0, |value, byte| (value << 8) | u64::from(*byte))
}

pub(super) fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |value, byte| (value << 8) | u64::from(*byte))
}

/// Reads a signed little-endian integer of one to eight bytes.
pub(super) fn signed(bytes: &[u8]) -> i64 {
    let unused_bits = 64 - 8 * bytes.len();
    (little_endian(bytes) << unused_bits).cast_signed() >> unused_bits
}

/// The storage format of a column, according to a table map event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Storage {
    /// With its width in bytes, as for `Bit`, `Enum`, `Set` and `Obsolete`.
    Integer(u8),
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    Bit(u8),
    Year,
    Date,
    /// With its precision, as for `DateTime` and `Timestamp`.
    Time(u8),
    DateTime(u8),
    Timestamp(u8),
    /// With the width of its length prefix, as for `Json`.
    String(u8),
    Json(u8),
    Enum(u8),
    Set(u8),
    /// A temporal format from before MySQL 5.6, which can only be skipped.
    Obsolete(u8),
}

impl Storage {
    /// Reads the metadata of a column with this type code.
    pub(super) fn read(code: u8, metadata: &mut ByteReader<'_>) -> Option<Self> {
        let precision = |metadata: &mut ByteReader<'_>| metadata.byte().filter(|digits| *digits <= 6);
        Some(match code {
            1 | 2 => Self::Integer(code),
            9 => Self::Integer(3),
            3 => Self::Integer(4),
            8 => Self::Integer(8),
            4 => metadata.byte().map(|_| Self::Float)?,
            5 => metadata.byte().map(|_| Self::Double)?,
            7 => Self::Obsolete(4),
            11 => Self::Obsolete(3),
            12 => Self::Obsolete(8),
            10 | 14 => Self::Date,
            13 => Self::Year,
            // VARCHAR, and its compressed variant in MariaDB.
            15 | 141 => Self::String(if metadata.integer(2)? > 255 { 2 } else { 1 }),
            16 => Self::Bit(u8::from(metadata.byte()? > 0).checked_add(metadata.byte()?)?),
            17 => Self::Timestamp(precision(metadata)?),
            18 => Self::DateTime(precision(metadata)?),
            19 => Self::Time(precision(metadata)?),
            // The hidden column of a multi-valued index is stored as JSON. Its metadata describes the elements.
            20 => {
                let length = match metadata.byte()? {
                    15 => 3,
                    246 => 2,
                    17..=19 => 1,
                    _ => 0,
                };
                metadata.take(length).map(|_| Self::Json(4))?
            }
            245 => Self::Json(metadata.byte()?),
            246 => Self::Decimal { precision: metadata.byte()?, scale: metadata.byte()? },
            // MariaDB's compressed BLOB, VECTOR, BLOB and GEOMETRY.
            140 | 242 | 252 | 255 => Self::String(metadata.byte()?),
            // The first byte is the real type. For CHAR, two of its bits are cleared if the length can exceed 255.
            254 => match *metadata.take(2)? {
                [247, width] => Self::Enum(width),
                [248, width] => Self::Set(width),
                [254, _] => Self::String(1),
                _ => Self::String(2),
            },
            _ => return None,
        })
    }

    /// Returns whether a column of this class can have this format.
    pub(super) fn fits(self, class: &ColumnClass) -> bool {
        match class {
            ColumnClass::Signed | ColumnClass::Unsigned => matches!(self, Self::Integer(_)),
            ColumnClass::Float => self == Self::Float,
            ColumnClass::Double => self == Self::Double,
            ColumnClass::Decimal(declared) => matches!(self, Self::Decimal { scale, .. } if scale == *declared),
            ColumnClass::Bit(width) => self == Self::Bit(*width),
            ColumnClass::Year => self == Self::Year,
            ColumnClass::Date => self == Self::Date,
            ColumnClass::Time(precision) => self == Self::Time(*precision),
            ColumnClass::DateTime(precision) => self == Self::DateTime(*precision),
            ColumnClass::Timestamp(precision) => self == Self::Timestamp(*precision),
            ColumnClass::Text(_) | ColumnClass::Bytes(_) => matches!(self, Self::String(_)),
            ColumnClass::Enum(_) => matches!(self, Self::Enum(_)),
            ColumnClass::Set(_) => matches!(self, Self::Set(_)),
            ColumnClass::Json => matches!(self, Self::Json(_)),
        }
    }

    /// Reads the bytes of one value, without a length prefix.
    pub(super) fn take<'a>(self, input: &mut ByteReader<'a>) -> Option<&'a [u8]> {
        let width = match self {
            Self::String(width) | Self::Json(width) => return input.prefixed(width.into()),
            Self::Integer(width) | Self::Bit(width) | Self::Enum(width) | Self::Set(width) | Self::Obsolete(width) => {
                width
            }
            Self::Float => 4,
            Self::Double => 8,
            Self::Decimal { precision, scale } => decimal_width(precision.checked_sub(scale)?) + decimal_width(scale),
            Self::Year => 1,
            Self::Date => 3,
            Self::Time(precision) => 3 + precision.div_ceil(2),
            Self::Timestamp(precision) => 4 + precision.div_ceil(2),
            Self::DateTime(precision) => 5 + precision.div_ceil(2),
        };
        input.take(width.into())
    }

    /// Decodes the result of [`Storage::take`] for a class that [fits](Storage::fits). Strings keep their character set.
    pub(super) fn decode(self, class: &ColumnClass, bytes: &[u8]) -> Option<Value> {
        Some(match class {
            ColumnClass::Signed => Value::Int(signed(bytes)),
            ColumnClass::Unsigned => Value::UInt(little_endian(bytes)),
            ColumnClass::Float => Value::Float(f32::from_le_bytes(bytes.try_into().ok()?)),
            ColumnClass::Double => Value::Double(f64::from_le_bytes(bytes.try_into().ok()?)),
            ColumnClass::Decimal(_) => {
                let Self::Decimal { precision, scale } = self else { return None };
                decimal(bytes, precision, scale)?.into()
            }
            ColumnClass::Year => Value::UInt(if bytes == [0] { 0 } else { 1900 + little_endian(bytes) }),
            ColumnClass::Date => {
                let date = little_endian(bytes);
                Value::Date((date >> 9) as u16, ((date >> 5) & 15) as u8, (date & 31) as u8, 0, 0, 0, 0)
            }
            ColumnClass::Time(_) => {
                // The whole value, including the fraction, is stored with an offset of half its range.
                let value = big_endian(bytes).cast_signed() - (1 << (8 * bytes.len() - 1));
                let (clock, micros) = split_fraction(value.unsigned_abs(), bytes.len() - 3);
                time(value < 0, clock, micros)
            }
            ColumnClass::DateTime(_) => {
                let (fields, micros) = split_fraction(big_endian(bytes), bytes.len() - 5);
                date_time(fields.checked_sub(1 << 39)?, micros)
            }
            ColumnClass::Timestamp(_) => match split_fraction(big_endian(bytes), bytes.len() - 4) {
                (0, 0) => Value::Date(0, 0, 0, 0, 0, 0, 0),
                (seconds, micros) => {
                    let (year, month, day) = civil_from_days((seconds / 86_400).cast_signed());
                    let [hour, minute, second] =
                        [seconds / 3600 % 24, seconds / 60 % 60, seconds % 60].map(|part| part as u8);
                    Value::Date(year as u16, month as u8, day as u8, hour, minute, second, micros)
                }
            },
            ColumnClass::Text(_) | ColumnClass::Bit(_) => bytes.into(),
            ColumnClass::Bytes(length) => {
                let mut padded = bytes.to_vec();
                padded.resize(bytes.len().max(usize::from(*length)), 0);
                padded.into()
            }
            ColumnClass::Enum(labels) => match little_endian(bytes).checked_sub(1) {
                Some(index) => labels.get(usize::try_from(index).ok()?)?.as_str().into(),
                None => "".into(),
            },
            ColumnClass::Set(labels) => {
                let members = little_endian(bytes);
                let mut text = String::new();
                for index in (0..64).filter(|index| (members >> index) & 1 == 1) {
                    if !text.is_empty() {
                        text.push(',');
                    }
                    text.push_str(labels.get::<usize>(index)?);
                }
                text.into()
            }
            ColumnClass::Json => super::json::to_text(bytes)?.into(),
        })
    }
}

/// Splits off a fraction of `width` bytes, each of which stands for two digits, and returns it in microseconds.
pub(super) fn split_fraction(value: u64, width: usize) -> (u64, u32) {
    let fraction = (value & ((1 << (8 * width)) - 1)) as u32;
    (value >> (8 * width), fraction * [0, 10_000, 100, 1][width])
}

/// Unpacks hours, minutes and seconds from 10, 6 and 6 bits.
pub(super) fn time(is_negative: bool, clock: u64, micros: u32) -> Value {
    let hours = ((clock >> 12) & 1023) as u32;
    Value::Time(is_negative, hours / 24, (hours % 24) as u8, ((clock >> 6) & 63) as u8, (clock & 63) as u8, micros)
}

/// Unpacks `13 * year + month`, day, hour, minute and second from 17, 5, 5, 6 and 6 bits.
pub(super) fn date_time(fields: u64, micros: u32) -> Value {
    let months = fields >> 22;
    let bits = |shift: u32, mask: u64| ((fields >> shift) & mask) as u8;
    Value::Date((months / 13) as u16, (months % 13) as u8, bits(17, 31), bits(12, 31), bits(6, 63), bits(0, 63), micros)
}

/// Formats a date or a time as MySQL does, with six fractional digits.
pub(super) fn temporal_text(value: &Value) -> Option<String> {
    match *value {
        Value::Date(year, month, day, hour, minute, second, micros) => {
            Some(format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}.{micros:06}"))
        }
        Value::Time(is_negative, days, hours, minutes, seconds, micros) => {
            let sign = if is_negative { "-" } else { "" };
            let hours = u64::from(days) * 24 + u64::from(hours);
            Some(format!("{sign}{hours:02}:{minutes:02}:{seconds:02}.{micros:06}"))
        }
        _ => None,
    }
}

fn decimal_width(digits: u8) -> u8 {
    digits / 9 * 4 + (digits % 9).div_ceil(2)
}

/// Formats a decimal. It is stored in groups of nine digits, counted from the
/// decimal point. The first bit is inverted, and then all bits of a negative number.
pub(super) fn decimal(bytes: &[u8], precision: u8, scale: u8) -> Option<String> {
    let integer_digits = precision.checked_sub(scale)?;
    let is_negative = bytes.first()? & 0x80 == 0;
    let mut magnitude: Vec<u8> = bytes.iter().map(|byte| if is_negative { !byte } else { *byte }).collect();
    magnitude[0] ^= 0x80;
    let mut input = ByteReader(&magnitude);
    let full_groups = std::iter::repeat_n(9, usize::from(integer_digits / 9 + scale / 9));
    let mut digits = String::with_capacity(precision.into());
    for group in [integer_digits % 9].into_iter().chain(full_groups).chain([scale % 9]).filter(|group| *group > 0) {
        let value = big_endian(input.take(decimal_width(group).into())?);
        write!(digits, "{value:0width$}", width = usize::from(group)).ok()?;
    }
    let (integer, fraction) = digits.split_at_checked(integer_digits.into())?;
    let sign = if is_negative { "-" } else { "" };
    let point = if scale > 0 { "." } else { "" };
    Some(format!("{sign}{:0>1}{point}{fraction}", integer.trim_start_matches('0')))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(first in 0_u8..8, bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            use ColumnClass::*;
            let labels = vec!["a".to_owned()];
            let classes = [
                Signed, Unsigned, Float, Double, Decimal(2), Year, Date, Time(first), DateTime(first),
                Timestamp(first), Bytes(3), Enum(labels.clone()), Set(labels), Json,
            ];
            for (code, first) in (0..=255).flat_map(|code| [first, 247, 248].map(|first| (code, first))) {
                let Some(storage) = Storage::read(code, &mut ByteReader(&[first, 2])) else { continue };
                for class in classes.iter().filter(|class| storage.fits(class)) {
                    let _value = storage.take(&mut ByteReader(&bytes)).map(|bytes| storage.decode(class, bytes));
                }
            }
        }
    }
}
