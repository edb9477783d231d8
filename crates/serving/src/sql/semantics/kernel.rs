//! The functions that replace DataFusion's own in a plan.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, IntervalMonthDayNanoArray};
use arrow::compute::kernels::numeric;
use arrow::datatypes::{DataType, Decimal128Type};
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::{
    ColumnarValue, Expr, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

use super::{INTERVAL, interval};
use crate::postgres::text_column;

const NANOSECONDS: DataType = DataType::Decimal128(38, 0);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Kernel {
    /// Adds, subtracts or multiplies integers of one type, and fails on overflow.
    Checked(Operator),
    IntervalLength,
    LongestInterval,
    ShortestInterval,
    JustifyHours,
    /// Returns the string that a client receives for a value.
    ToText,
}

impl Kernel {
    pub(super) fn call(self, arguments: Vec<Expr>) -> Expr {
        let signature = Signature::any(arguments.len(), Volatility::Immutable);
        ScalarUDF::new_from_impl(KernelFunction { kernel: self, signature }).call(arguments)
    }

    fn evaluate(self, arguments: &[ArrayRef]) -> Result<ArrayRef> {
        let first = &arguments[0];
        Ok(match self {
            Self::Checked(Operator::Plus) => numeric::add(first, &arguments[1])?,
            Self::Checked(Operator::Minus) => numeric::sub(first, &arguments[1])?,
            Self::Checked(_) => numeric::mul(first, &arguments[1])?,
            Self::IntervalLength => {
                let lengths = interval::convert(first)?.unary::<_, Decimal128Type>(interval::length);
                Arc::new(lengths.with_data_type(NANOSECONDS))
            }
            Self::LongestInterval => first_interval(arguments, |length| -length)?,
            Self::ShortestInterval => first_interval(arguments, |length| length)?,
            Self::JustifyHours => Arc::new(interval::justify_hours(first)?),
            Self::ToText => text_column(first).map_err(|failure| DataFusionError::External(Box::new(failure.error)))?,
        })
    }
}

/// Returns for each row the interval whose length has the lowest `rank`. NULL values are ignored.
fn first_interval(arguments: &[ArrayRef], rank: fn(i128) -> i128) -> Result<ArrayRef> {
    let columns = arguments.iter().map(interval::convert).collect::<Result<Vec<_>, _>>()?;
    let first = |row| {
        let values = columns.iter().filter(|column| column.is_valid(row)).map(|column| column.value(row));
        values.min_by_key(|value| rank(interval::length(*value)))
    };
    Ok(Arc::new((0..arguments[0].len()).map(first).collect::<IntervalMonthDayNanoArray>()))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct KernelFunction {
    kernel: Kernel,
    signature: Signature,
}

impl ScalarUDFImpl for KernelFunction {
    fn name(&self) -> &'static str {
        match self.kernel {
            Kernel::Checked(Operator::Plus) => "checked_add",
            Kernel::Checked(Operator::Minus) => "checked_subtract",
            Kernel::Checked(_) => "checked_multiply",
            Kernel::IntervalLength => "interval_length",
            Kernel::LongestInterval => "longest_interval",
            Kernel::ShortestInterval => "shortest_interval",
            Kernel::JustifyHours => "justify_hours",
            Kernel::ToText => "to_text",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        Ok(match self.kernel {
            Kernel::Checked(_) => arguments[0].clone(),
            Kernel::IntervalLength => NANOSECONDS,
            Kernel::LongestInterval | Kernel::ShortestInterval | Kernel::JustifyHours => INTERVAL,
            Kernel::ToText => DataType::Utf8,
        })
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arguments = call.args.iter().map(|value| value.to_array(call.number_rows));
        self.kernel.evaluate(&arguments.collect::<Result<Vec<_>>>()?).map(ColumnarValue::Array)
    }
}
