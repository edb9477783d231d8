//! Flink's type rules applied to Arrow types: SQL type names, implicit casts, common types, and the result types of
//! decimal arithmetic.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, IntervalUnit, TimeUnit};

/// The maximum precision of a DECIMAL.
pub const DECIMAL_PRECISION_MAX: u8 = 38;

/// The minimum scale that a decimal quotient keeps when its precision must be reduced.
const DECIMAL_SCALE_KEPT: u8 = 6;

/// Returns the SQL name of a type.
pub fn name(data_type: &DataType) -> String {
    match data_type {
        _ if weir_pg_types::arrow::is_numeric_type(data_type) => "NUMERIC".to_owned(),
        DataType::Null => "NULL".to_owned(),
        DataType::Boolean => "BOOLEAN".to_owned(),
        DataType::Int8 => "TINYINT".to_owned(),
        DataType::Int16 => "SMALLINT".to_owned(),
        DataType::Int32 => "INT".to_owned(),
        DataType::Int64 => "BIGINT".to_owned(),
        DataType::Float32 => "FLOAT".to_owned(),
        DataType::Float64 => "DOUBLE".to_owned(),
        DataType::Decimal128(precision, scale) => format!("DECIMAL({precision}, {scale})"),
        DataType::Utf8 => "STRING".to_owned(),
        DataType::Binary => "BYTES".to_owned(),
        DataType::Date32 => "DATE".to_owned(),
        DataType::Time32(_) | DataType::Time64(_) => format!("TIME({})", precision(data_type)),
        DataType::Timestamp(_, None) => format!("TIMESTAMP({})", precision(data_type)),
        DataType::Timestamp(_, Some(_)) => format!("TIMESTAMP_LTZ({})", precision(data_type)),
        DataType::Duration(_) => "INTERVAL DAY TO SECOND".to_owned(),
        DataType::Interval(IntervalUnit::YearMonth) => "INTERVAL YEAR TO MONTH".to_owned(),
        DataType::Struct(fields) => {
            let fields: Vec<String> =
                fields.iter().map(|field| format!("{} {}", field.name(), column(field))).collect();
            format!("ROW<{}>", fields.join(", "))
        }
        DataType::List(element) => format!("ARRAY<{}>", column(element)),
        DataType::Map(entries, _) => match entries.data_type() {
            DataType::Struct(fields) if fields.len() == 2 => {
                format!("MAP<{}, {}>", name(fields[0].data_type()), column(&fields[1]))
            }
            _ => "MAP".to_owned(),
        },
        other => other.to_string(),
    }
}

/// Returns the SQL type of a column, with `NOT NULL` if it applies.
pub fn column(field: &Field) -> String {
    let not_null = if field.is_nullable() { "" } else { " NOT NULL" };
    format!("{}{not_null}", name(field.data_type()))
}

/// Formats types as a parenthesized list for messages.
pub fn list(data_types: &[DataType]) -> String {
    let names: Vec<String> = data_types.iter().map(name).collect();
    format!("({})", names.join(", "))
}

/// Returns the fractional-second precision of a time type.
pub fn precision(data_type: &DataType) -> u8 {
    let (DataType::Timestamp(unit, _) | DataType::Time32(unit) | DataType::Time64(unit) | DataType::Duration(unit)) =
        data_type
    else {
        return 0;
    };
    match unit {
        TimeUnit::Second => 0,
        TimeUnit::Millisecond => 3,
        TimeUnit::Microsecond => 6,
        TimeUnit::Nanosecond => 9,
    }
}

/// Returns the time unit that stores `precision` fractional-second digits.
pub fn time_unit(precision: u8) -> TimeUnit {
    match precision {
        0..=3 => TimeUnit::Millisecond,
        4..=6 => TimeUnit::Microsecond,
        _ => TimeUnit::Nanosecond,
    }
}

/// Returns the TIMESTAMP_LTZ type with this unit.
pub fn ltz(unit: TimeUnit) -> DataType {
    DataType::Timestamp(unit, Some("UTC".into()))
}

/// Returns whether the type is an integer, DECIMAL, FLOAT or DOUBLE.
pub fn is_numeric(data_type: &DataType) -> bool {
    is_exact(data_type) || is_float(data_type)
}

/// Returns whether the type is FLOAT or DOUBLE.
pub fn is_float(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Float32 | DataType::Float64)
}

/// Returns whether the type is an integer or DECIMAL.
pub fn is_exact(data_type: &DataType) -> bool {
    data_type.is_signed_integer() || matches!(data_type, DataType::Decimal128(..))
}

/// Returns whether the type is DATE, TIME, TIMESTAMP or TIMESTAMP_LTZ.
pub fn is_temporal(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Date32 | DataType::Time32(_) | DataType::Time64(_) | DataType::Timestamp(..))
}

/// Returns whether the type is TIMESTAMP_LTZ.
pub fn is_instant(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Timestamp(_, Some(_)))
}

/// Returns the decimal precision and scale of an exact numeric type.
pub fn decimal_of(data_type: &DataType) -> Option<(u8, i8)> {
    match data_type {
        DataType::Int8 => Some((3, 0)),
        DataType::Int16 => Some((5, 0)),
        DataType::Int32 => Some((10, 0)),
        DataType::Int64 => Some((19, 0)),
        DataType::Decimal128(precision, scale) => Some((*precision, *scale)),
        _ => None,
    }
}

/// Returns the position of a numeric type in the widening order.
fn rank(data_type: &DataType) -> Option<u8> {
    match data_type {
        DataType::Int8 => Some(0),
        DataType::Int16 => Some(1),
        DataType::Int32 => Some(2),
        DataType::Int64 => Some(3),
        DataType::Decimal128(..) => Some(4),
        DataType::Float32 => Some(5),
        DataType::Float64 => Some(6),
        _ => None,
    }
}

/// Returns whether `from` can be cast implicitly to `to`, for example in an INSERT.
pub fn casts_implicitly(from: &DataType, to: &DataType) -> bool {
    if from == to || *from == DataType::Null {
        return true;
    }
    match (from, to) {
        // Flink accepts any precision and scale. It rounds the value and returns NULL on overflow.
        (DataType::Decimal128(..), DataType::Decimal128(..)) => true,
        // TIMESTAMP and TIMESTAMP_LTZ convert through the session's time zone.
        (DataType::Timestamp(..), DataType::Timestamp(..)) => true,
        (DataType::Date32, DataType::Timestamp(..)) => true,
        (DataType::Time32(_) | DataType::Time64(_), DataType::Time32(_) | DataType::Time64(_)) => true,
        (DataType::Duration(_), DataType::Duration(_)) => true,
        _ if from.is_nested() || to.is_nested() => parts_cast(from, to, casts_implicitly),
        _ => match (rank(from), rank(to)) {
            (Some(from_rank), Some(to_rank)) => from_rank < to_rank,
            _ => false,
        },
    }
}

/// Returns whether two nested types are of the same kind and `casts` accepts all their components.
///
/// The session time zone does not apply inside nested values, so TIMESTAMP and TIMESTAMP_LTZ cannot be converted there.
/// Map keys may only be widened, so that they remain distinct.
pub fn parts_cast(from: &DataType, to: &DataType, casts: fn(&DataType, &DataType) -> bool) -> bool {
    let part = |from: &Field, to: &Field, casts: fn(&DataType, &DataType) -> bool| {
        let from = from.data_type();
        let to = to.data_type();
        (*from == DataType::Null || is_instant(from) == is_instant(to)) && casts(from, to)
    };
    match (from, to) {
        (DataType::Struct(from), DataType::Struct(to)) => {
            from.len() == to.len() && from.iter().zip(to).all(|(from, to)| part(from, to, casts))
        }
        (DataType::List(from), DataType::List(to)) => part(from, to, casts),
        (DataType::Map(from, _), DataType::Map(to, _)) => match (from.data_type(), to.data_type()) {
            (DataType::Struct(from), DataType::Struct(to)) if from.len() == 2 && to.len() == 2 => {
                part(&from[0], &to[0], casts_implicitly) && part(&from[1], &to[1], casts)
            }
            _ => false,
        },
        _ => false,
    }
}

/// Returns the common type to which both types are cast in CASE, COALESCE, UNION or a comparison.
pub fn common(left: &DataType, right: &DataType) -> Option<DataType> {
    if left == right || *right == DataType::Null {
        return Some(left.clone());
    }
    match (left, right) {
        (DataType::Null, _) => Some(right.clone()),
        (DataType::Date32, DataType::Timestamp(..)) => Some(right.clone()),
        (DataType::Timestamp(..), DataType::Date32) => Some(left.clone()),
        (DataType::Timestamp(left_unit, left_zone), DataType::Timestamp(right_unit, right_zone)) => {
            let zone = left_zone.clone().or_else(|| right_zone.clone());
            Some(DataType::Timestamp(*left_unit.max(right_unit), zone))
        }
        (DataType::Duration(left_unit), DataType::Duration(right_unit)) => {
            Some(DataType::Duration(*left_unit.max(right_unit)))
        }
        (DataType::Time32(_) | DataType::Time64(_), DataType::Time32(_) | DataType::Time64(_)) => {
            Some(if precision(left) >= precision(right) { left.clone() } else { right.clone() })
        }
        (DataType::Struct(left), DataType::Struct(right)) if left.len() == right.len() => {
            let fields = left.iter().zip(right).map(|(left, right)| common_part(left, right));
            Some(DataType::Struct(fields.collect::<Option<_>>()?))
        }
        (DataType::List(left), DataType::List(right)) => common_part(left, right).map(DataType::List),
        (DataType::Map(left, sorted), DataType::Map(right, _)) => {
            common_part(left, right).map(|entries| DataType::Map(entries, *sorted))
        }
        _ if is_numeric(left) && is_numeric(right) => common_number(left, right),
        _ => None,
    }
}

/// Returns the common field of two nested fields, with the name of `left`. Conversions that need the session time zone
/// are not allowed.
fn common_part(left: &FieldRef, right: &FieldRef) -> Option<FieldRef> {
    let data_type = common(left.data_type(), right.data_type())?;
    let moves = |part: &FieldRef| is_instant(part.data_type()) != is_instant(&data_type);
    if is_temporal(left.data_type()) && is_temporal(right.data_type()) && (moves(left) || moves(right)) {
        return None;
    }
    let nullable = left.is_nullable() || right.is_nullable();
    Some(Arc::new(Field::clone(left).with_data_type(data_type).with_nullable(nullable)))
}

fn common_number(left: &DataType, right: &DataType) -> Option<DataType> {
    let left_rank = rank(left)?;
    let right_rank = rank(right)?;
    // As in Flink, an integer and a FLOAT give FLOAT, although that loses precision. A DECIMAL and a FLOAT give DOUBLE.
    if is_float(left) != is_float(right) {
        let (float, exact) = if is_float(left) { (left, right) } else { (right, left) };
        return Some(if exact.is_signed_integer() { float.clone() } else { DataType::Float64 });
    }
    if left_rank.max(right_rank) != 4 {
        return Some(if left_rank >= right_rank { left.clone() } else { right.clone() });
    }
    // If 38 digits cannot hold both types, keep the integer digits and reduce the scale.
    let (digits, scale) = digits_of(&[left, right])?;
    let scale = scale.min(DECIMAL_PRECISION_MAX - digits);
    Some(DataType::Decimal128(digits + scale, scale as i8))
}

/// Returns the maximum numbers of integer and fractional digits among exact numeric types, ignoring NULL.
fn digits_of(data_types: &[&DataType]) -> Option<(u8, u8)> {
    let numbers = data_types.iter().filter(|data_type| ***data_type != DataType::Null);
    numbers.into_iter().try_fold((0, 0), |(digits, scale), data_type| {
        let (precision, behind) = decimal_of(data_type)?;
        let behind = u8::try_from(behind).ok()?;
        Some((digits.max(precision.checked_sub(behind)?), scale.max(behind)))
    })
}

/// Returns the scale at which exact numeric types can be compared without loss, if no single DECIMAL can hold them all.
pub fn wide_scale(data_types: &[&DataType]) -> Option<u8> {
    let (digits, scale) = digits_of(data_types)?;
    (digits + scale > DECIMAL_PRECISION_MAX).then_some(scale)
}

/// Returns the common type of all the given types.
pub fn common_all<'a>(mut data_types: impl Iterator<Item = &'a DataType>) -> Option<DataType> {
    let first = data_types.next()?.clone();
    data_types.try_fold(first, |left, right| common(&left, right))
}

/// Returns DECIMAL(precision, scale). If the precision exceeds 38, the scale is reduced, but not below six.
fn fit_decimal(precision: i16, scale: i16) -> DataType {
    let max = i16::from(DECIMAL_PRECISION_MAX);
    if precision <= max {
        return DataType::Decimal128(precision as u8, scale as i8);
    }
    let kept = scale.min(i16::from(DECIMAL_SCALE_KEPT));
    DataType::Decimal128(DECIMAL_PRECISION_MAX, (max - (precision - scale)).max(kept) as i8)
}

/// An arithmetic operator on numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arithmetic {
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `%`
    Modulo,
}

/// Returns the result type of arithmetic on two exact numeric types, at least one of which is a DECIMAL.
pub fn decimal_result(operator: Arithmetic, left: &DataType, right: &DataType) -> Option<DataType> {
    let wide = |(precision, scale): (u8, i8)| (i16::from(precision), i16::from(scale));
    let (left_precision, left_scale) = wide(decimal_of(left)?);
    let (right_precision, right_scale) = wide(decimal_of(right)?);
    let left_digits = left_precision - left_scale;
    let right_digits = right_precision - right_scale;
    Some(match operator {
        Arithmetic::Add | Arithmetic::Subtract => {
            let scale = left_scale.max(right_scale);
            fit_decimal(left_digits.max(right_digits) + scale + 1, scale)
        }
        Arithmetic::Multiply => fit_decimal(left_precision + right_precision + 1, left_scale + right_scale),
        Arithmetic::Divide => {
            let scale = (left_scale + right_precision + 1).max(i16::from(DECIMAL_SCALE_KEPT));
            fit_decimal(left_digits + right_scale + scale, scale)
        }
        Arithmetic::Modulo => {
            let scale = left_scale.max(right_scale);
            fit_decimal(left_digits.min(right_digits) + scale, scale)
        }
    })
}

/// Returns the result type of ROUND or TRUNCATE of a DECIMAL to `places`, which may be negative. Adds one digit where a
/// carry is possible.
pub fn rounded(precision: u8, scale: i8, places: i32) -> DataType {
    if places >= i32::from(scale) {
        return DataType::Decimal128(precision, scale);
    }
    let behind = places.max(0) as i8;
    let digits = i16::from(precision) - i16::from(scale) + i16::from(behind) + 1;
    DataType::Decimal128(digits.clamp(1, i16::from(DECIMAL_PRECISION_MAX)) as u8, behind)
}

#[cfg(test)]
mod tests;
