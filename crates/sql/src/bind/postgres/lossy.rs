//! Guards the values whose PostgreSQL type a column does not express. See [`Column::lossy_type`].
//!
//! Text converts back to its type exactly, but the operators would sort and compare it as text. A duration sorts and
//! compares like its interval, but has lost the distinction between a day and 24 hours.
//!
//! [`Column::lossy_type`]: crate::relations::Column::lossy_type

use arrow::datatypes::DataType;
use sqlparser::ast::{self, BinaryOperator, DateTimeField};
use sqlparser::tokenizer::Location;
use weir_pg_sql::plan::{self, ExprKind};
use weir_pg_types::arrow::{arrow_type, type_of};
use weir_pg_types::time::Interval;
use weir_pg_types::{Datum, Scalar, Type};
use weir_types::Result;

use super::term::{Fragment, Term};
use crate::bind::{Context, Value};
use crate::error::{refuse_if, unsupported};

const MICROSECONDS_PER_DAY: u64 = 86_400_000_000;

/// The lossy types whose stored values have the same order and equality.
const ORDER_KEEPING_TYPES: [Scalar; 4] = [Scalar::Interval, Scalar::Name, Scalar::Oid, Scalar::Uuid];

/// The functions that return one of their arguments.
const CHOOSING_FUNCTIONS: [&str; 4] = ["coalesce", "greatest", "least", "nullif"];

/// Rejects sorting, grouping or matching stored values if PostgreSQL would compare them otherwise.
pub(crate) fn check_comparable(lossy_type: Option<Scalar>, at: Location) -> Result<()> {
    let Some(scalar) = lossy_type.filter(|scalar| !ORDER_KEEPING_TYPES.contains(scalar)) else { return Ok(()) };
    let name = scalar.entry().standard_name;
    let what = format!("sorting, grouping or matching values of type {name} in a materialized view");
    Err(unsupported(at, what, "Cast them to text or to a number. For a field of JSON, use ->> instead of ->."))
}

/// Returns the lossy type of a column of `UNION` or `VALUES`, from the types and lossy types of its parts.
pub(crate) fn common_lossy_type<'a>(
    parts: impl IntoIterator<Item = (&'a DataType, Option<Scalar>)>,
    at: Location,
) -> Result<Option<Scalar>> {
    let typed = parts.into_iter().filter(|(data_type, _)| **data_type != DataType::Null);
    let lossy_types: Vec<Option<Scalar>> = typed.map(|(_, lossy_type)| lossy_type).collect();
    let Some(scalar) = lossy_types.iter().find_map(|lossy_type| *lossy_type) else { return Ok(None) };
    let is_mixed = scalar != Scalar::Interval && lossy_types.iter().any(|other| *other != Some(scalar));
    let what = format!("combining {} with another type in a materialized view", scalar.entry().standard_name);
    refuse_if(is_mixed, at, &what, "Cast all values to one type.")?;
    Ok(Some(scalar))
}

/// Returns the scalar type in `data_type` that a column does not express, if there is one.
fn lost_scalar(data_type: &Type) -> Option<Scalar> {
    match data_type {
        Type::Scalar(Scalar::Unknown | Scalar::Varchar) => None,
        Type::Scalar(scalar) => (type_of(&arrow_type(data_type, None)).0 != *data_type).then_some(*scalar),
        Type::Array(part) | Type::Map(_, part) => lost_scalar(part),
        Type::Record(fields) => fields.iter().find_map(|field| lost_scalar(&field.data_type)),
    }
}

/// Rejects a type that could not be restored from a column, which records only a scalar type or that of its elements.
pub(super) fn check_restorable(data_type: &Type, at: Location) -> Result<()> {
    match (lost_scalar(data_type), data_type.element().unwrap_or(data_type).scalar()) {
        (Some(scalar), None) => {
            let what = format!("a column of rows or nested arrays that contain {}", scalar.entry().standard_name);
            Err(unsupported(at, what, "Convert the whole value with to_jsonb."))
        }
        _ => Ok(()),
    }
}

impl Context<'_> {
    /// Returns the lossy type of the stored values of a fragment.
    pub(super) fn lossy_type(self, fragment: &Fragment) -> Result<Option<Scalar>> {
        let Fragment { operands, plan, .. } = fragment;
        if plan.data_type != Type::INTERVAL {
            check_restorable(&plan.data_type, self.at)?;
            return Ok(lost_scalar(&plan.data_type));
        }
        let is_exact = match self.constant_interval(fragment)? {
            Some(interval) => is_justified(interval),
            None => is_always_justified(plan, operands),
        };
        Ok((!is_exact).then_some(Scalar::Interval))
    }

    /// Rejects an operation that distinguishes days from hours in an interval that has lost the distinction.
    pub(super) fn check_days_are_known(self, node: &ast::Expr, terms: &[Term], result: &Type) -> Result<()> {
        use BinaryOperator::{Minus, Plus};
        let needs_only_length = match node {
            ast::Expr::BinaryOp { op: Plus | Minus, .. } if *result == Type::TIMESTAMPTZ => self.time_zone == "UTC",
            ast::Expr::BinaryOp { op, .. } => *op != BinaryOperator::StringConcat,
            ast::Expr::Extract { field, .. } => *field == DateTimeField::Epoch,
            ast::Expr::Function(call) => match call.name.to_string().as_str() {
                "date_part" => matches!(terms, [Term::Literal(field), _] if field.to_string() == "'epoch'"),
                name => name == "justify_hours" || CHOOSING_FUNCTIONS.contains(&name),
            },
            _ => [Type::BOOL, Type::INTERVAL].contains(result) || matches!(node, ast::Expr::Case { .. }),
        };
        refuse_if(
            !needs_only_length && terms.iter().any(has_lost_days),
            self.at,
            "using the days or hours of a computed interval outside the query that computes it",
            "Apply justify_hours where the interval is computed, or use extract(epoch FROM …).",
        )
    }
}

/// Returns whether a term is an interval, or an array of them, that was computed from a lossy duration.
pub(super) fn has_lost_days(term: &Term) -> bool {
    let data_type = term.data_type();
    let is_lossy = |operand: &Value| operand.lossy_type == Some(Scalar::Interval);
    *data_type.element().unwrap_or(&data_type) == Type::INTERVAL && term.operands().iter().any(is_lossy)
}

/// Returns whether an interval is the one that its duration is read as.
fn is_justified(Interval { days, microseconds, .. }: Interval) -> bool {
    microseconds.unsigned_abs() < MICROSECONDS_PER_DAY && i64::from(days.signum()) * microseconds.signum() >= 0
}

/// Returns whether all values of an interval expression are justified.
fn is_always_justified(expr: &plan::Expr, operands: &[Value]) -> bool {
    let is_interval = |part: &&plan::Expr| part.data_type == Type::INTERVAL;
    let are_parts_justified =
        || expr.operands().into_iter().filter(is_interval).all(|part| is_always_justified(part, operands));
    let is_whole_days = |factor: &plan::Expr| match &factor.kind {
        ExprKind::Constant(Datum::Interval(interval)) => interval.microseconds == 0,
        // An integer factor is converted to a float.
        _ if factor.data_type == Type::FLOAT8 => {
            matches!(factor.operands()[..], [count] if [Type::INT2, Type::INT4, Type::INT8].contains(&count.data_type))
        }
        _ => false,
    };
    match &expr.kind {
        ExprKind::Constant(Datum::Interval(interval)) => is_justified(*interval),
        ExprKind::Constant(_) => true,
        ExprKind::Parameter(index) => operands.get(*index).is_some_and(|operand| operand.lossy_type.is_none()),
        ExprKind::Call(call) => match &*call.function.name {
            "justify_hours" => true,
            "-" => !call.arguments.iter().any(|argument| is_interval(&argument)),
            "*" => call.arguments.iter().all(is_whole_days),
            name => CHOOSING_FUNCTIONS.contains(&name) && are_parts_justified(),
        },
        ExprKind::Case { .. } | ExprKind::Coalesce(_) => are_parts_justified(),
        _ => false,
    }
}
