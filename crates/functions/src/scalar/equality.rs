//! Equality of ROW, ARRAY and MAP values.
//!
//! Two values are equal if their components are equal. Within a value, NULL equals NULL and NaN equals NaN, and the
//! order of MAP entries is ignored. State uses the same definition of equality.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, make_comparator};
use arrow::buffer::{BooleanBuffer, NullBuffer, OffsetBuffer};
use arrow::compute::SortOptions;
use arrow::datatypes::{ArrowPrimitiveType, DataType, Float32Type, Float64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::temporal::{column, function};
use crate::definition::{Arguments, Definition, Eval, Nulls, Param, Returns};

const fn comparison(name: &'static str, nulls: Nulls, eval: Eval) -> Definition {
    function(name, &[Param::Any, Param::Any], 2, Returns::Always(DataType::Boolean), nulls, eval).never_fails()
}

pub(super) const FUNCTIONS: &[Definition] = &[
    comparison("$nested_eq", Nulls::Propagate, |arguments| compare(arguments, true)),
    comparison("$nested_not_eq", Nulls::Propagate, |arguments| compare(arguments, false)),
    comparison("$nested_same", Nulls::Never, |arguments| same(arguments, true)),
    comparison("$nested_distinct", Nulls::Never, |arguments| same(arguments, false)),
];

/// Evaluates `=`, or `<>` if `wanted` is false. The result is NULL if either operand is NULL.
fn compare(arguments: &Arguments<'_>, wanted: bool) -> Result<ColumnarValue> {
    let left = column(arguments, 0)?;
    let right = column(arguments, 1)?;
    let equal = equality(&left, &right)?;
    let nulls = NullBuffer::union(left.nulls(), right.nulls());
    let holds = BooleanBuffer::collect_bool(left.len(), |row| equal(row, row) == wanted);
    arguments.finish(Arc::new(BooleanArray::new(holds, nulls)))
}

/// Evaluates IS NOT DISTINCT FROM, or IS DISTINCT FROM if `wanted` is false.
fn same(arguments: &Arguments<'_>, wanted: bool) -> Result<ColumnarValue> {
    let left = column(arguments, 0)?;
    let right = column(arguments, 1)?;
    let equal = equality(&left, &right)?;
    let holds = BooleanBuffer::collect_bool(left.len(), |row| equal(row, row) == wanted);
    arguments.finish(Arc::new(BooleanArray::new(holds, None)))
}

/// A predicate that takes a row index into each of two columns and tests whether the values are equal or both null.
type Equal = Box<dyn Fn(usize, usize) -> bool>;

fn equality(left: &ArrayRef, right: &ArrayRef) -> Result<Equal> {
    let values: Equal = match (left.data_type(), right.data_type()) {
        (DataType::Struct(_), DataType::Struct(_)) => {
            let fields = left.as_struct().columns().iter().zip(right.as_struct().columns());
            let fields = fields.map(|(left, right)| equality(left, right)).collect::<Result<Vec<_>>>()?;
            Box::new(move |one, other| fields.iter().all(|equal| equal(one, other)))
        }
        (DataType::List(_), DataType::List(_)) => {
            let left = left.as_list::<i32>();
            let right = right.as_list::<i32>();
            let equal = equality(left.values(), right.values())?;
            let left = left.offsets().clone();
            let right = right.offsets().clone();
            Box::new(move |one, other| {
                let one = span(&left, one);
                let other = span(&right, other);
                one.len() == other.len() && one.zip(other).all(|(one, other)| equal(one, other))
            })
        }
        (DataType::Map(..), DataType::Map(..)) => {
            let left = left.as_map();
            let right = right.as_map();
            let keys = equality(left.keys(), right.keys())?;
            let values = equality(left.values(), right.values())?;
            let left = left.offsets().clone();
            let right = right.offsets().clone();
            Box::new(move |one, other| {
                let one = span(&left, one);
                let other = span(&right, other);
                let found = |entry| other.clone().any(|other| keys(entry, other) && values(entry, other));
                one.len() == other.len() && one.clone().all(found)
            })
        }
        (DataType::Float32, DataType::Float32) => floats::<Float32Type>(left, right, f32::is_nan),
        (DataType::Float64, DataType::Float64) => floats::<Float64Type>(left, right, f64::is_nan),
        (one, other) if one == other => {
            let order = make_comparator(left, right, SortOptions::default())?;
            return Ok(Box::new(move |one, other| order(one, other).is_eq()));
        }
        (one, other) => return exec_err!("{one} cannot be compared with {other}"),
    };
    let left = left.nulls().cloned();
    let right = right.nulls().cloned();
    let is_null = |nulls: &Option<NullBuffer>, row| nulls.as_ref().is_some_and(|nulls| nulls.is_null(row));
    Ok(Box::new(move |one, other| match (is_null(&left, one), is_null(&right, other)) {
        (false, false) => values(one, other),
        (one, other) => one && other,
    }))
}

fn floats<T: ArrowPrimitiveType>(left: &ArrayRef, right: &ArrayRef, is_nan: fn(T::Native) -> bool) -> Equal {
    let left = left.as_primitive::<T>().values().clone();
    let right = right.as_primitive::<T>().values().clone();
    Box::new(move |one, other| left[one] == right[other] || (is_nan(left[one]) && is_nan(right[other])))
}

fn span(offsets: &OffsetBuffer<i32>, row: usize) -> Range<usize> {
    offsets[row] as usize..offsets[row + 1] as usize
}

#[cfg(test)]
mod tests {
    use arrow::array::{ListArray, NullArray};
    use arrow::datatypes::Field;

    use super::*;

    #[test]
    fn arrays_of_nothing_but_nulls_are_equal_if_they_are_equally_long() {
        let element = Field::new("element", DataType::Null, true);
        let offsets = OffsetBuffer::from_lengths([1, 1, 2]);
        let arrays: ArrayRef = Arc::new(ListArray::new(element.into(), offsets, Arc::new(NullArray::new(4)), None));
        let equal = equality(&arrays, &arrays).unwrap();
        assert!(equal(0, 1) && !equal(0, 2));
    }
}
