//! Partition specifications, and the transforms that derive a partition from a row.

use std::borrow::Cow;

use chrono::Datelike;
use serde::{Deserialize, Serialize};
use weir_connector_kinds::iceberg::Transform;

use super::Type;
use crate::datum::Datum;

/// One version of a table's partitioning.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct PartitionSpec {
    pub(crate) spec_id: i32,
    pub(crate) fields: Vec<PartitionField>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct PartitionField {
    /// It is 0 for a transform of several columns.
    #[serde(default)]
    pub(crate) source_id: i32,
    #[serde(default)]
    pub(crate) field_id: i32,
    pub(crate) name: String,
    pub(crate) transform: String,
}

impl PartitionSpec {
    pub(crate) fn is_unpartitioned(&self) -> bool {
        self.fields.iter().all(|field| field.transform() == Some(Transform::Void))
    }
}

impl PartitionField {
    /// Returns `None` for a transform that Weir does not know.
    pub(crate) fn transform(&self) -> Option<Transform> {
        Transform::from_stored_name(&self.transform)
    }
}

/// Returns the type of a transform's values, or `None` if it does not apply to `source`.
pub(crate) fn result_type(transform: Transform, source: &Type) -> Option<Type> {
    use Type::{Binary, Boolean, Date, Decimal, Double, Float, Int, Long, Timestamp};
    match (transform, source) {
        (_, Type::Struct(_) | Type::List(_) | Type::Map(_) | Type::Other(_)) => None,
        (Transform::Identity | Transform::Void, _) => Some(source.clone()),
        (Transform::Bucket(_), Boolean | Float | Double) => None,
        (Transform::Truncate(_), Int | Long | Decimal(..) | Type::String | Binary) => Some(source.clone()),
        (Transform::Day, Date | Timestamp { .. }) => Some(Date),
        (Transform::Bucket(_), _)
        | (Transform::Year | Transform::Month, Date | Timestamp { .. })
        | (Transform::Hour, Timestamp { .. }) => Some(Int),
        _ => None,
    }
}

/// Applies a transform to a value of type `source`. Times are divided in UTC, and rounded down also before 1970.
pub(crate) fn apply<'a>(transform: Transform, source: &Type, value: &'a Datum<'_>) -> Option<Datum<'a>> {
    let has_nanoseconds = matches!(source, Type::Timestamp { has_nanoseconds: true, .. });
    let micros = |number: i128| if has_nanoseconds { (number as i64).div_euclid(1000) } else { number as i64 };
    let days =
        |number: i128| if *source == Type::Date { number as i64 } else { micros(number).div_euclid(86_400_000_000) };
    let months = |number: i128| {
        // The calendar repeats every 400 years, so this has no limit on the date.
        let date = chrono::NaiveDate::from_epoch_days(days(number).rem_euclid(146_097) as i32)?;
        Some(days(number).div_euclid(146_097) * 4800 + i64::from((date.year() - 1970) * 12) + i64::from(date.month0()))
    };
    let number = match (transform, value) {
        (Transform::Identity, Datum::Bytes(bytes)) => return Some(Datum::Bytes(Cow::Borrowed(bytes))),
        (Transform::Identity, _) => return Some(value.clone()),
        (Transform::Truncate(width), Datum::Number(number)) => {
            let truncated = number - number.rem_euclid(width.into());
            // As in Iceberg's Java library, a result below the least value of its type wraps around.
            let wraps = least_integer(source).filter(|least| (truncated + 1..=*number).contains(least));
            return Some(Datum::Number(truncated - 2 * wraps.unwrap_or(0)));
        }
        (Transform::Truncate(width), Datum::Bytes(bytes)) => {
            let starts_unit = |index: &usize| *source != Type::String || bytes[*index] & 0xc0 != 0x80;
            let end = (0..bytes.len()).filter(starts_unit).nth(width as usize).unwrap_or(bytes.len());
            return Some(Datum::Bytes(Cow::Borrowed(&bytes[..end])));
        }
        (Transform::Bucket(count), _) => {
            let hash = match (value, source) {
                (Datum::Bytes(bytes), _) => hash(bytes),
                (Datum::Number(number), _) if !matches!(source, Type::Decimal(..)) => {
                    hash(&micros(*number).to_le_bytes())
                }
                _ => hash(&value.to_bound(source)),
            };
            i64::from((hash & i32::MAX as u32) % count)
        }
        (Transform::Year, Datum::Number(number)) => months(*number)?.div_euclid(12),
        (Transform::Month, Datum::Number(number)) => months(*number)?,
        (Transform::Day, Datum::Number(number)) => days(*number),
        (Transform::Hour, Datum::Number(number)) => micros(*number).div_euclid(3_600_000_000),
        _ => return None,
    };
    Some(Datum::Number(number.into()))
}

/// Returns the least value of an integer type.
pub(crate) fn least_integer(of: &Type) -> Option<i128> {
    match of {
        Type::Int => Some(i32::MIN.into()),
        Type::Long => Some(i64::MIN.into()),
        _ => None,
    }
}

fn hash(mut bytes: &[u8]) -> u32 {
    // Reading a slice cannot fail.
    murmur3::murmur3_32(&mut bytes, 0).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMESTAMP: Type = Type::Timestamp { has_zone: false, has_nanoseconds: false };

    /// The hashes are those of appendix B of the specification.
    #[test]
    fn buckets_follow_the_published_hashes() {
        for (of, value, hash) in [
            (Type::Int, Datum::Number(34), 2_017_239_379),
            (Type::Decimal(9, 2), Datum::Number(1420), -500_754_589),
            (Type::Date, Datum::Number(17_486), -653_330_422),
            (TIMESTAMP, Datum::Number(1_510_871_468_000_000), -2_047_944_441),
            (Type::String, Datum::Bytes(b"iceberg".into()), 1_210_000_089),
        ] {
            let bucket = apply(Transform::Bucket(1000), &of, &value);
            assert_eq!(bucket, Some(Datum::Number(((hash & i32::MAX) % 1000).into())), "{of}");
        }
    }

    #[test]
    fn times_before_1970_and_negative_numbers_are_rounded_down() {
        for transform in [Transform::Year, Transform::Month, Transform::Day, Transform::Hour] {
            assert_eq!(apply(transform, &TIMESTAMP, &Datum::Number(-1)), Some(Datum::Number(-1)));
        }
        assert_eq!(apply(Transform::Month, &Type::Date, &Datum::Number(17_486)), Some(Datum::Number(574)));
        assert_eq!(apply(Transform::Truncate(10), &Type::Int, &Datum::Number(-1)), Some(Datum::Number(-10)));
        let least = Datum::Number(i32::MIN.into());
        assert_eq!(apply(Transform::Truncate(10), &Type::Int, &least), Some(Datum::Number(2_147_483_646)));
        let text = Datum::Bytes("äöü".as_bytes().into());
        assert_eq!(apply(Transform::Truncate(2), &Type::String, &text), Some(Datum::Bytes("äö".as_bytes().into())));
    }
}
