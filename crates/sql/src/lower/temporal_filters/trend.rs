//! The direction in which a value moves as time passes, and its inference for the expressions of PostgreSQL's dialect.

use weir_pg_sql::plan::{Expr, ExprKind};
use weir_pg_types::{Category, Datum, Type};

/// The direction in which the value of an expression moves as time passes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trend {
    Constant,
    Rising,
    Falling,
}

impl Trend {
    pub(super) fn plus(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Constant, trend) | (trend, Self::Constant) => Some(trend),
            _ => (self == other).then_some(self),
        }
    }

    pub(super) fn minus(self, other: Self) -> Option<Self> {
        self.plus(match other {
            Self::Constant => Self::Constant,
            Self::Rising => Self::Falling,
            Self::Falling => Self::Rising,
        })
    }

    /// Returns `None` unless an expression over operands with these trends is known to move in one direction.
    pub(super) fn of_postgres(expr: &Expr, operands: &[Self]) -> Option<Self> {
        let of = |expr| Self::of_postgres(expr, operands);
        match &expr.kind {
            ExprKind::Parameter(index) => operands.get(*index).copied(),
            ExprKind::Cast(value) if keeps_order(&value.data_type, &expr.data_type) => of(value),
            ExprKind::Call(call) if is_ordered(&expr.data_type) => match (&*call.function.name, &*call.arguments) {
                ("+", [left, right]) => of(left)?.plus(of(right)?),
                ("-", [left, right]) => of(left)?.minus(of(right)?),
                ("*" | "/", [value, factor]) | ("*", [factor, value]) if is_positive(factor) => of(value),
                ("ceil" | "ceiling" | "date" | "floor" | "round" | "to_timestamp" | "trunc", [value]) => of(value),
                ("date_trunc" | "timezone", [setting, value]) if of(setting)? == Self::Constant => of(value),
                ("date_part" | "extract", [field, value]) if is_rising_field(field, &value.data_type) => of(value),
                _ => Self::of_constants(expr, operands),
            },
            _ => Self::of_constants(expr, operands),
        }
    }

    fn of_constants(expr: &Expr, operands: &[Self]) -> Option<Self> {
        let is_constant = |operand| Self::of_postgres(operand, operands) == Some(Self::Constant);
        expr.operands().into_iter().all(is_constant).then_some(Self::Constant)
    }
}

fn is_instant_or_date(data_type: &Type) -> bool {
    [Type::DATE, Type::TIMESTAMP, Type::TIMESTAMPTZ].contains(data_type)
}

/// A time of day is not, because it starts again every day.
fn is_ordered(data_type: &Type) -> bool {
    is_instant_or_date(data_type) || matches!(data_type.category(), Category::Numeric | Category::Timespan)
}

fn keeps_order(source: &Type, target: &Type) -> bool {
    is_ordered(source) && is_ordered(target) && source.category() == target.category()
}

fn constant(expr: &Expr) -> Option<&Datum> {
    match &expr.kind {
        ExprKind::Constant(value) => Some(value),
        ExprKind::Cast(value) => constant(value),
        _ => None,
    }
}

fn is_positive(expr: &Expr) -> bool {
    match constant(expr) {
        Some(Datum::Int(number)) => *number > 0,
        Some(Datum::Float(number)) => *number > 0.0,
        Some(Datum::Numeric(number)) => number.sign().is_gt(),
        _ => false,
    }
}

fn is_rising_field(field: &Expr, source: &Type) -> bool {
    let field = constant(field).and_then(Datum::as_text).unwrap_or_default().to_lowercase();
    field == "epoch" || field == "year" || (field == "day" && *source == Type::INTERVAL)
}
