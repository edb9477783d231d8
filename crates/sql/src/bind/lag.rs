//! Binds the window functions that depend on row positions, such as LAG, LEAD and NTILE.
//!
//! `LAG(x [, rows [, default]])` returns the value `rows` rows earlier, or the default if there is no such row. It is
//! expressed with COUNT and FIRST_VALUE over a frame that starts at that row. `LEAD` uses a frame that contains only
//! its target row.

use std::num::NonZeroU64;

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, FunctionArgExpr, Spanned};
use weir_types::Result;
use weir_types::graph::{AggregateFunction, Frame, Positional};

use super::aggregates::{Aggregate, Arguments, result_type};
use super::context::{Context, Value};
use crate::error::{invalid, start, unsupported};
use crate::relations::{Call, OverWindow};

/// A callback that registers a call over a window frame and returns a placeholder for its result.
type Framing<'f> = &'f dyn Fn(Call, Frame) -> Expr;

impl Context<'_> {
    /// Binds LAG or LEAD.
    pub(super) fn neighbour(
        self,
        name: &str,
        args: &[&FunctionArgExpr],
        window: &OverWindow,
        framing: Framing<'_>,
    ) -> Result<Value> {
        let wrong = |what: &str| {
            invalid(self.at, format!("{name} {what}"))
                .with_hint(format!("Write {name}(x) OVER (PARTITION BY k ORDER BY ts), or {name}(x, 3, 0) OVER (…)."))
        };
        let (value, rows, default) = match args {
            [FunctionArgExpr::Expr(value)] => (value, 1, None),
            [FunctionArgExpr::Expr(value), FunctionArgExpr::Expr(rows)] => (value, self.rows(rows)?, None),
            [FunctionArgExpr::Expr(value), FunctionArgExpr::Expr(rows), FunctionArgExpr::Expr(default)] => {
                (value, self.rows(rows)?, Some(self.bind(default)?))
            }
            _ => return Err(wrong("takes a value, a number of rows and a default")),
        };
        if window.order.is_empty() {
            return Err(wrong("requires ORDER BY"));
        }
        let frame = match name {
            "LAG" => Frame::Rows { preceding: Some(rows.into()) },
            _ => Frame::Between { rows: true, start: Some(rows.into()), end: Some(rows.into()) },
        };
        let over = |function, arg| {
            self.collected(Aggregate::Function(function), name, Arguments::plain(&[&arg]), &|call| framing(call, frame))
        };
        let count = || over(AggregateFunction::Count, FunctionArgExpr::Wildcard).map(|count| count.expr);
        if name == "LEAD" {
            let next = self.nth_value(name, value, NonZeroU64::MIN, frame, framing)?;
            let Some(default) = default else { return Ok(next) };
            let (values, _) = self.unify(vec![default, next], name)?;
            return self.case_of(vec![count()?.eq(lit(0_i64))], values);
        }
        let first = |value| over(AggregateFunction::FirstValue, FunctionArgExpr::Expr(value));
        let default = default.unwrap_or_else(|| Value::literal(ScalarValue::Null));
        let mut conditions = vec![count()?.lt_eq(lit(i64::from(rows)))];
        let mut values = vec![default];
        if self.bind(value)?.nullable {
            // FIRST_VALUE skips nulls, so check separately whether the first row's value is null.
            conditions.push(first(ast::Expr::IsNull(Box::new(value.clone())))?.expr);
            values.push(Value::literal(ScalarValue::Null));
        }
        values.push(first(value.clone())?);
        let (values, _) = self.unify(values, name)?;
        self.case_of(conditions, values)
    }

    /// Binds NTILE, PERCENT_RANK, CUME_DIST or NTH_VALUE.
    pub(super) fn positional(
        self,
        name: &str,
        args: &[&FunctionArgExpr],
        window: &OverWindow,
        framing: Framing<'_>,
    ) -> Result<Value> {
        let (function, data_type) = match (name, args) {
            ("PERCENT_RANK", []) => (Positional::PercentRank, DataType::Float64),
            ("CUME_DIST", []) => (Positional::CumeDist, DataType::Float64),
            ("NTILE", [FunctionArgExpr::Expr(parts)]) => {
                (Positional::Ntile(self.positive(name, parts)?), DataType::Int64)
            }
            ("NTH_VALUE", [FunctionArgExpr::Expr(value), FunctionArgExpr::Expr(number)]) => {
                // Use `Frame::Between`, because the OVER aggregation that emits final results keeps too little state
                // for NTH_VALUE.
                let between = |rows, preceding: Option<u64>| {
                    let start = preceding.map(|preceding| -i64::try_from(preceding).unwrap_or(i64::MAX));
                    Frame::Between { rows, start, end: Some(0) }
                };
                let frame = match window.frame {
                    Frame::Rows { preceding } => between(true, preceding),
                    Frame::Range { preceding } => between(false, preceding),
                    frame @ Frame::Between { .. } => frame,
                };
                return self.nth_value(name, value, self.positive(name, number)?, frame, framing);
            }
            _ => {
                let example = match name {
                    "NTILE" => "4",
                    "NTH_VALUE" => "x, 2",
                    _ => "",
                };
                return Err(invalid(self.at, format!("{name} does not take these arguments"))
                    .with_hint(format!("Write {name}({example}) OVER (PARTITION BY … ORDER BY …).")));
            }
        };
        Ok(called(function, None, data_type, Frame::WHOLE, framing))
    }

    fn nth_value(
        self,
        name: &str,
        value: &ast::Expr,
        number: NonZeroU64,
        frame: Frame,
        framing: Framing<'_>,
    ) -> Result<Value> {
        let value = self.bind(value)?;
        let Some(data_type) = result_type(AggregateFunction::FirstValue, &value.data_type) else {
            return Err(invalid(self.at, format!("{name} does not take {}", value.type_name())));
        };
        Ok(called(Positional::NthValue(number), Some(value.expr), data_type, frame, framing))
    }

    fn rows(self, expr: &ast::Expr) -> Result<u32> {
        let wrong = |_| {
            invalid(start(expr.span(), self.at), format!("{expr} is not a valid row count"))
                .with_hint("Use an integer literal.")
        };
        expr.to_string().parse().map_err(wrong)
    }

    fn positive(self, name: &str, expr: &ast::Expr) -> Result<NonZeroU64> {
        let place = start(expr.span(), self.at);
        let text = expr.to_string();
        text.parse().map_err(|_| match text.parse::<f64>() {
            Ok(_) => invalid(place, format!("{name} requires a positive integer, not {expr}")),
            Err(_) => unsupported(place, format!("{name} with a non-literal number"), "Use an integer literal."),
        })
    }
}

/// Registers a positional function. Its result is nullable only if it selects the value of an argument.
fn called(
    function: Positional,
    argument: Option<Expr>,
    data_type: DataType,
    frame: Frame,
    framing: Framing<'_>,
) -> Value {
    let function = AggregateFunction::Positional(function);
    let nullable = argument.is_some();
    let call = Call { function, argument, distinct: false, filter: None, data_type: data_type.clone(), nullable };
    Value::new(framing(call, frame), data_type, nullable)
}
