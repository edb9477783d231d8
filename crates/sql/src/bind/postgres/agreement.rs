//! The operations on which both dialects agree, and which therefore stay visible to the planner.

use arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNode;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, BinaryOperator};
use weir_functions::types;
use weir_pg_sql::scale::has_bounded_scale;
use weir_pg_types::arrow::{DEFAULT_SCALE, is_numeric_type};
use weir_pg_types::{Scalar, Type};
use weir_types::Result;

use super::numerics::key;
use super::term::Term;
use crate::bind::{Context, Value};
use crate::error::{refuse_if, unsupported};
use crate::syntax::dialect::Rules;

/// The groups of types whose values both dialects compare alike. Floats are absent, because only PostgreSQL orders NaN.
const COMPARABLE_TYPES: [&[Scalar]; 8] = [
    &[Scalar::Int2, Scalar::Int4, Scalar::Int8, Scalar::Numeric],
    &[Scalar::Text, Scalar::Varchar],
    &[Scalar::Date, Scalar::Timestamp, Scalar::TimestampTz],
    &[Scalar::Bool],
    &[Scalar::Bytea],
    &[Scalar::Interval],
    &[Scalar::Time],
    &[Scalar::Uuid],
];

impl Context<'_> {
    /// Binds a node natively, if that gives PostgreSQL's result for these operands.
    pub(super) fn agreed(self, node: &ast::Expr, terms: &[Term]) -> Result<Option<Value>> {
        use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, Minus, NotEq, Plus};
        let agrees = match (node, terms) {
            (
                ast::Expr::BinaryOp { op: Eq | NotEq | Lt | LtEq | Gt | GtEq, .. }
                | ast::Expr::IsDistinctFrom(..)
                | ast::Expr::IsNotDistinctFrom(..)
                | ast::Expr::Between { .. }
                | ast::Expr::InList { .. },
                _,
            ) => return self.agreed_comparison(node, terms),
            // A row is NULL to PostgreSQL if all its fields are.
            (ast::Expr::IsNull(_) | ast::Expr::IsNotNull(_), [Term::Native(value)]) => {
                !matches!(value.data_type, DataType::Struct(_))
            }
            (ast::Expr::BinaryOp { op: Plus | Minus, .. }, [Term::Native(time), Term::Text(interval)])
            | (ast::Expr::BinaryOp { op: Plus, .. }, [Term::Text(interval), Term::Native(time)]) => {
                let has_equal_days = !types::is_instant(&time.data_type) || self.time_zone == "UTC";
                let has_fixed_length = self.constant_interval(interval)?.is_some_and(|interval| {
                    interval.months == 0 && interval.microseconds % 1000 == 0 && (interval.days == 0 || has_equal_days)
                });
                has_fixed_length && matches!(time.data_type, DataType::Timestamp(..))
            }
            _ => false,
        };
        agrees.then(|| self.natively(node, terms)).transpose()
    }

    /// Converts a local time to an instant, if the dialects can differ. Of a repeated hour, PostgreSQL takes the later one.
    pub(in crate::bind) fn postgres_instant(self, time: &Value, target: &DataType) -> Result<Option<Value>> {
        let can_repeat = matches!(time.data_type, DataType::Timestamp(_, None)) && self.time_zone != "UTC";
        if !can_repeat || !types::is_instant(target) || reads_clock(&time.expr) {
            return Ok(None);
        }
        self.stored_as(&self.converted(&Term::Native(time.clone()), &Type::TIMESTAMPTZ)?, target.clone()).map(Some)
    }

    /// Rejects a frame of days over instants. The operators count 24 hours, whereas PostgreSQL follows the local calendar.
    pub(crate) fn check_frame_offset(self, ordered: &DataType, offset: &ast::Expr) -> Result<()> {
        if self.rules != Rules::Postgres || !types::is_instant(ordered) || self.time_zone == "UTC" {
            return Ok(());
        }
        let Term::Text(offset) = self.term(offset)? else { return Ok(()) };
        refuse_if(
            self.constant_interval(&offset)?.is_some_and(|interval| interval.days != 0),
            self.at,
            "a RANGE of days over timestamptz in a time zone other than UTC",
            "Write the offset in hours, as in interval '168 hours', or order by the local time, as in t::timestamp.",
        )
    }

    fn agreed_comparison(self, node: &ast::Expr, terms: &[Term]) -> Result<Option<Value>> {
        if !terms.iter().flat_map(Term::operands).any(|operand| reads_clock(&operand.expr)) {
            if terms.iter().any(|term| matches!(term, Term::Native(value) if is_numeric_type(&value.data_type))) {
                return Ok(have_comparable_types(terms).then(|| self.compared_by_keys(node, terms).ok()).flatten());
            }
            let is_exact = |term: &Term| if let Term::Text(it) = term { has_bounded_scale(&it.plan) } else { true };
            // The early rules round a quotient in a subquery, which then equals only one that is rounded too.
            let is_rounded = |term: &Term| {
                matches!(term, Term::Native(Value { data_type: DataType::Decimal128(_, scale), .. })
                    if self.rules == Rules::EarlyPostgres && scale.cast_unsigned() == DEFAULT_SCALE)
            };
            let is_alike = (terms.iter().all(is_exact) || terms.iter().any(is_rounded)) && have_comparable_types(terms);
            return Ok(is_alike.then(|| self.compared_natively(node, terms).ok()).flatten());
        }
        // Only a native comparison can follow the clock. Rounding its operands moves the time of a change imperceptibly.
        self.compared_natively(node, terms).map(Some).map_err(|error| {
            let hint = "Compare a time with the clock, as in t > now() - interval '1 month'.";
            unsupported(self.at, "this comparison with the current time", hint).with_detail(error.message)
        })
    }

    /// Binds a comparison of exact numbers as a native one of their keys.
    fn compared_by_keys(self, node: &ast::Expr, terms: &[Term]) -> Result<Value> {
        let keyed = |term: &Term| {
            let number = match term.data_type() == Type::UNKNOWN {
                true => self.stored_fragment(&self.converted(term, &Type::NUMERIC)?),
                false => self.stored(term),
            };
            key(number?).map(Term::Native)
        };
        self.natively(node, &terms.iter().map(keyed).collect::<Result<Vec<_>>>()?)
    }

    /// Binds a comparison natively, after PostgreSQL has converted its string literals to the type of the other operands.
    fn compared_natively(self, node: &ast::Expr, terms: &[Term]) -> Result<Value> {
        let target = terms.iter().map(Term::data_type).find(|data_type| *data_type != Type::UNKNOWN);
        let target = target.filter(|target| *target != Type::TEXT);
        let typed = |term: &Term| match &target {
            Some(target) if term.data_type() == Type::UNKNOWN => {
                Ok(Term::Text(Box::new(self.converted(term, target)?)))
            }
            _ => Ok(term.clone()),
        };
        self.natively(node, &terms.iter().map(typed).collect::<Result<Vec<_>>>()?)
    }
}

fn have_comparable_types(terms: &[Term]) -> bool {
    let types: Vec<Type> = terms.iter().map(Term::data_type).filter(|data_type| *data_type != Type::UNKNOWN).collect();
    let has_all = |group: &&[Scalar]| types.iter().all(|it| it.scalar().is_some_and(|scalar| group.contains(&scalar)));
    COMPARABLE_TYPES.iter().any(has_all)
}

fn reads_clock(expr: &Expr) -> bool {
    let is_clock = |node: &Expr| match node {
        Expr::ScalarFunction(call) => ["current_timestamp", "unix_timestamp"].contains(&call.func.name()),
        _ => false,
    };
    expr.exists(|node| Ok(is_clock(node))).unwrap_or(false)
}
