//! Single-evaluation versions of operators that use an operand twice, for large operands and for volatile ones such as
//! RAND().
//!
//! For all other operands, the planner or [`crate::operators`] expands these operators so that optimizer rules can
//! analyze them.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, Datum};
use arrow::compute::kernels::cmp::{eq, gt_eq, lt_eq};
use arrow::compute::kernels::zip::zip;
use arrow::compute::{and_kleene, is_not_null, nullif, or_kleene};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::temporal::{column, function};
use crate::definition::{Arguments, Definition, Fails, Nulls, Param, Returns, Signature};
use crate::{registry, types};

const BOOLEAN: Returns = Returns::Always(DataType::Boolean);
const ANY_3: &[Param] = &[Param::Any, Param::Any, Param::Any];

/// The function definitions. All arguments of a call must have the same type.
pub(super) const FUNCTIONS: &[Definition] = &[
    function("$between", ANY_3, 3, BOOLEAN, Nulls::Maybe, |arguments| {
        let [value, low, high] = columns(arguments)?;
        arguments.finish(Arc::new(within(&value, &low, &high)?))
    }),
    function("$between_symmetric", ANY_3, 3, BOOLEAN, Nulls::Maybe, |arguments| {
        let [value, low, high] = columns(arguments)?;
        arguments.finish(Arc::new(or_kleene(&within(&value, &low, &high)?, &within(&value, &high, &low)?)?))
    }),
    function("$null_if", &[Param::Any, Param::Any], 2, Returns::Argument(0), Nulls::Maybe, |arguments| {
        let value = column(arguments, 0)?;
        let other = column(arguments, 1)?;
        arguments.finish(nullif(&value, &compare(&value, "$float_eq", eq, &other)?)?)
    }),
    Definition {
        name: "$first_present",
        aliases: &[],
        signature: Signature { params: &[Param::Any], required: 1, variadic: true, returns: Returns::Argument(0) },
        nulls: Nulls::Maybe,
        volatile: false,
        fails: Fails::Maybe,
        eval: first_present,
    },
];

fn columns(arguments: &Arguments<'_>) -> Result<[ArrayRef; 3]> {
    Ok([column(arguments, 0)?, column(arguments, 1)?, column(arguments, 2)?])
}

fn within(value: &ArrayRef, low: &ArrayRef, high: &ArrayRef) -> Result<BooleanArray> {
    Ok(and_kleene(&compare(value, "$float_gt_eq", gt_eq, low)?, &compare(value, "$float_lt_eq", lt_eq, high)?)?)
}

/// Evaluates COALESCE without short-circuiting.
fn first_present(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let columns = (0..arguments.values.len()).map(|index| column(arguments, index)).collect::<Result<Vec<_>>>()?;
    let mut rest = columns.into_iter().rev();
    let Some(mut found) = rest.next() else { return exec_err!("COALESCE without arguments") };
    for earlier in rest {
        found = zip(&is_not_null(&earlier)?, &earlier, &found)?;
    }
    arguments.finish(found)
}

type ComparisonKernel = fn(&dyn Datum, &dyn Datum) -> Result<BooleanArray, ArrowError>;

/// Compares floating-point numbers with the function `of_floats`, which has Java's semantics, and other values with
/// `kernel`.
fn compare(left: &ArrayRef, of_floats: &str, kernel: ComparisonKernel, right: &ArrayRef) -> Result<BooleanArray> {
    if !types::is_float(left.data_type()) {
        return Ok(kernel(left, right)?);
    }
    let Some(function) = registry().lookup(of_floats) else { return exec_err!("no function {of_floats}") };
    let values = [left, right].map(|side| ColumnarValue::Array(Arc::clone(side)));
    let result = (function.eval)(&Arguments { values: &values, rows: left.len(), result: &DataType::Boolean })?;
    Ok(result.into_array(left.len())?.as_boolean().clone())
}
