//! FLOAT and DOUBLE comparisons with Java's semantics: 0.0 equals -0.0, and NaN is not equal to, less than or greater
//! than any value. Also supports comparing two DECIMALs that have no common DECIMAL type wide enough for both.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, ArrowPrimitiveType, AsArray, BinaryBuilder, BooleanArray, PrimitiveArray};
use arrow::buffer::{BooleanBuffer, NullBuffer};
use arrow::datatypes::{DataType, Decimal128Type, Float32Type, Float64Type, Int32Type, i256};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::temporal::{column, function};
use crate::definition::{Arguments, Definition, Eval, Fails, Nulls, Param, Returns, Signature};
use crate::types;

const BOOLEAN: Returns = Returns::Always(DataType::Boolean);

const fn comparison(name: &'static str, nulls: Nulls, eval: Eval) -> Definition {
    function(name, &[Param::Number, Param::Number], 2, BOOLEAN, nulls, eval)
}

macro_rules! compared {
    ($name:literal, $op:tt) => {
        comparison($name, Nulls::Propagate, |arguments| {
            let left = column(arguments, 0)?;
            let right = column(arguments, 1)?;
            let holds = match left.data_type() {
                DataType::Float32 => compare::<Float32Type>(&left, &right, |left, right| left $op right)?,
                _ => compare::<Float64Type>(&left, &right, |left, right| left $op right)?,
            };
            let nulls = NullBuffer::union(left.nulls(), right.nulls());
            arguments.finish(Arc::new(BooleanArray::new(holds, nulls)))
        }).never_fails()
    };
}

pub(super) const FUNCTIONS: &[Definition] = &[
    compared!("$float_eq", ==),
    compared!("$float_not_eq", !=),
    compared!("$float_lt", <),
    compared!("$float_lt_eq", <=),
    compared!("$float_gt", >),
    compared!("$float_gt_eq", >=),
    comparison("$float_same", Nulls::Never, |arguments| same(arguments, true)).never_fails(),
    comparison("$float_distinct", Nulls::Never, |arguments| same(arguments, false)).never_fails(),
    Definition {
        name: "$float_in",
        aliases: &[],
        signature: Signature { params: &[Param::Number], required: 1, variadic: true, returns: BOOLEAN },
        nulls: Nulls::Maybe,
        volatile: false,
        fails: Fails::Never,
        eval: float_in,
    },
    // Arguments: a decimal and the scale at which to compare it.
    function(
        "$sortable",
        &[Param::Number, Param::Int],
        2,
        Returns::Always(DataType::Binary),
        Nulls::Propagate,
        sortable,
    )
    .never_fails(),
];

/// Compares two columns row by row. The result is unspecified for null rows.
fn compare<T: ArrowPrimitiveType>(
    left: &ArrayRef,
    right: &ArrayRef,
    holds: impl Fn(T::Native, T::Native) -> bool,
) -> Result<BooleanBuffer> {
    let left = floats::<T>(left)?;
    let right = floats::<T>(right)?;
    Ok(BooleanBuffer::collect_bool(left.len(), |row| holds(left.value(row), right.value(row))))
}

fn floats<T: ArrowPrimitiveType>(array: &ArrayRef) -> Result<&PrimitiveArray<T>> {
    match array.as_primitive_opt::<T>() {
        Some(array) => Ok(array),
        None => exec_err!("{} cannot be compared as {}", types::name(array.data_type()), types::name(&T::DATA_TYPE)),
    }
}

fn equal(left: &ArrayRef, right: &ArrayRef) -> Result<BooleanBuffer> {
    match left.data_type() {
        DataType::Float32 => compare::<Float32Type>(left, right, |left, right| left == right),
        _ => compare::<Float64Type>(left, right, |left, right| left == right),
    }
}

/// Evaluates IS NOT DISTINCT FROM, or IS DISTINCT FROM if `wanted` is false. Two nulls match, but two NaNs do not.
fn same(arguments: &Arguments<'_>, wanted: bool) -> Result<ColumnarValue> {
    let left = column(arguments, 0)?;
    let right = column(arguments, 1)?;
    let equal = equal(&left, &right)?;
    let same = BooleanBuffer::collect_bool(left.len(), |row| {
        let same = match (left.is_null(row), right.is_null(row)) {
            (false, false) => equal.value(row),
            (left, right) => left && right,
        };
        same == wanted
    });
    arguments.finish(Arc::new(BooleanArray::new(same, None)))
}

/// Evaluates IN. The result is true if any value matches, otherwise null if any operand is null.
fn float_in(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let subject = column(arguments, 0)?;
    let mut found = BooleanBuffer::new_unset(subject.len());
    let mut known =
        subject.nulls().map_or_else(|| BooleanBuffer::new_set(subject.len()), |nulls| nulls.inner().clone());
    for index in 1..arguments.values.len() {
        let item = column(arguments, index)?;
        let equal = equal(&subject, &item)?;
        found = match item.nulls() {
            Some(nulls) => {
                known = &known & nulls.inner();
                &found | &(&equal & nulls.inner())
            }
            None => &found | &equal,
        };
    }
    if let Some(nulls) = subject.nulls() {
        found = &found & nulls.inner();
    }
    let known = &known | &found;
    arguments.finish(Arc::new(BooleanArray::new(found, Some(NullBuffer::new(known)))))
}

/// Encodes exact numbers as bytes that sort in numeric order, regardless of precision.
fn sortable(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let value = column(arguments, 0)?;
    let Some((_, from)) = types::decimal_of(value.data_type()) else {
        return exec_err!("{} is not an exact numeric type", types::name(value.data_type()));
    };
    let value = super::cast::cast(&value, &DataType::Decimal128(types::DECIMAL_PRECISION_MAX, from), false)?;
    let Some(scale) = arguments.numbers::<Int32Type>(1)?.get(0) else { return exec_err!("a scale is missing") };
    let factor = u32::try_from(scale - i32::from(from)).ok().and_then(|more| i256::from_i128(10).checked_pow(more));
    let Some(factor) = factor else { return exec_err!("the scale of a comparison would truncate digits") };
    let digits = value.as_primitive::<Decimal128Type>();
    let mut bytes = BinaryBuilder::with_capacity(digits.len(), digits.len() * 32);
    for digits in digits {
        // The product has at most 76 digits, so it fits in an `i256`.
        bytes.append_option(digits.map(|digits| {
            let mut bytes = i256::from_i128(digits).wrapping_mul(factor).to_be_bytes();
            // Flip the sign bit so that negative numbers sort first.
            bytes[0] ^= 0x80;
            bytes
        }));
    }
    arguments.finish(Arc::new(bytes.finish()))
}
