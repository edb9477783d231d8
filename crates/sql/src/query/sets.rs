//! Binds UNION, INTERSECT and EXCEPT. Two rows are equal if all their columns are, with NULL equal to NULL.
//!
//! Without ALL, INTERSECT and EXCEPT are semi and anti joins followed by DISTINCT, so INTERSECT of append-only inputs
//! is append-only. With ALL, each row's occurrences are counted on both sides, and the row is repeated accordingly.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::logical_expr::{BinaryExpr, Operator, lit};
use datafusion::prelude::Expr;
use sqlparser::ast::{SetExpr, SetOperator, SetQuantifier, Spanned};
use sqlparser::tokenizer::Location;
use weir_functions::types;
use weir_types::Result;
use weir_types::graph::{AggregateFunction, JoinKind};
use weir_types::spelling::plural;

use super::aggregate::distinct;
use super::binder::Binder;
use super::numeric_keys::grouped_by_value;
use crate::bind::Value;
use crate::bind::grouping::groupable;
use crate::bind::postgres::common_lossy_type;
use crate::bind::postgres::numerics::comparable;
use crate::error::{invalid, start, unsupported};
use crate::relations::join::join;
use crate::relations::{Call, Column, Correlate, Kind, OnEmpty, Rel, Role, column, internal};

/// The maximum number of dataflow branches in a union. Each union of a view with itself doubles the count.
pub(crate) const BRANCHES_MAX: usize = 1_000;

/// Returns `counted` plus the number of dataflow branches of `rel`. Stops above `BRANCHES_MAX`, because the count can
/// be exponential.
fn branches(rel: &Rel, counted: usize) -> usize {
    match &rel.kind {
        _ if counted > BRANCHES_MAX => counted,
        Kind::Union(inputs) => inputs.iter().fold(counted, |counted, input| branches(input, counted)),
        Kind::Calc { input, .. }
        | Kind::StateTtl { input, .. }
        | Kind::Correlate { input, .. }
        | Kind::Conversion { input, .. }
        | Kind::Window { input, .. } => branches(input, counted),
        // Each of these is one operator, regardless of its inputs.
        Kind::Scan(_)
        | Kind::Aggregate { .. }
        | Kind::Group { .. }
        | Kind::Rank { .. }
        | Kind::Over { .. }
        | Kind::Pattern { .. }
        | Kind::Join(_) => counted + 1,
    }
}

impl Binder<'_> {
    pub(crate) fn set_operation(
        &self,
        left: &SetExpr,
        (op, quantifier): (SetOperator, SetQuantifier),
        right: &SetExpr,
        at: Location,
    ) -> Result<Arc<Rel>> {
        let right_at = start(right.span(), at);
        let all = match quantifier {
            SetQuantifier::All => true,
            SetQuantifier::None | SetQuantifier::Distinct => false,
            _ => {
                let hint = format!("Write {op} or {op} ALL: columns are matched by position.");
                return Err(unsupported(right_at, format!("{op} {quantifier}"), hint));
            }
        };
        let what = if all { format!("{op} ALL") } else { op.to_string() };
        let left = self.body(left, at)?;
        let right = self.body(right, right_at)?;
        if branches(&left, 0) + branches(&right, 0) > BRANCHES_MAX {
            return Err(unsupported(
                right_at,
                format!("{op} of more than {BRANCHES_MAX} relations"),
                "A view is inlined wherever it is used: read it once, and group or join its rows.",
            ));
        }
        let columns = common(&left.columns, &right.columns, &what, (self, right_at))?;
        let left = self.cast_columns(left, &columns, right_at)?;
        let right = self.cast_columns(right, &columns, right_at)?;
        match (op, all) {
            (SetOperator::Union, true) => Ok(union([left, right], columns)),
            (SetOperator::Union, false) => distinct(union([left, right], columns), None, right_at),
            (SetOperator::Intersect, false) => filtered(JoinKind::Semi, left, right, right_at),
            (SetOperator::Except | SetOperator::Minus, false) => filtered(JoinKind::Anti, left, right, right_at),
            (SetOperator::Intersect, true) => repeated([left, right], columns, right_at, |[left, right]| {
                let least = weir_functions::registry().function("least").map_err(internal)?;
                Ok(least.call(vec![left, right]))
            }),
            (SetOperator::Except | SetOperator::Minus, true) => {
                repeated([left, right], columns, right_at, |[left, right]| Ok(left - right))
            }
        }
    }
}

/// Returns the result columns of a set operation, unifying the types of both sides by position.
fn common(left: &[Column], right: &[Column], what: &str, (binder, at): (&Binder<'_>, Location)) -> Result<Vec<Column>> {
    if left.len() != right.len() {
        let message =
            format!("{what} cannot combine {} and {}", plural(left.len(), "column"), plural(right.len(), "column"));
        return Err(invalid(at, message).with_hint("Select the same number of columns on both sides."));
    }
    let pair = |(a, b): (&Column, &Column)| {
        let Some(data_type) = binder.common_type(&a.data_type, &b.data_type) else {
            let typed = |column: &Column| format!("column {} {}", column.name, types::name(&column.data_type));
            return Err(invalid(at, format!("{what} cannot combine {} and {}", typed(a), typed(b)))
                .with_hint("CAST them to a common type."));
        };
        // Converting between instants and local time shifts values but not watermarks, so the time attribute is lost.
        let moves = binder.time_zone != "UTC" && is_instant(a) != is_instant(b);
        let role = match (a.role.without_window(), b.role.without_window()) {
            (a, b) if a == b && !moves => a,
            _ => Role::Plain,
        };
        let nullable = a.nullable || b.nullable;
        let weight = a.weight.max(b.weight);
        let length = a.length.filter(|_| a.length == b.length);
        let is_shown_local = a.is_shown_local && b.is_shown_local;
        let lossy_type = common_lossy_type([a, b].map(|side| (&side.data_type, side.lossy_type)), at)?;
        Ok(Column {
            role,
            length,
            is_shown_local,
            lossy_type,
            at: a.at,
            weight,
            ..Column::plain(&a.name, data_type, nullable)
        })
    };
    left.iter().zip(right).map(pair).collect()
}

fn is_instant(column: &Column) -> bool {
    matches!(column.data_type, DataType::Timestamp(_, Some(_)))
}

/// Builds the UNION ALL of `sides`, flattening nested unions.
fn union(sides: impl IntoIterator<Item = Arc<Rel>>, columns: Vec<Column>) -> Arc<Rel> {
    let mut inputs = Vec::new();
    for side in sides {
        match &side.kind {
            Kind::Union(nested) => inputs.extend(nested.iter().cloned()),
            _ => inputs.push(side),
        }
    }
    Arc::new(Rel { kind: Kind::Union(inputs), columns })
}

/// Returns the distinct left rows that occur (semi join) or do not occur (anti join) on the right.
fn filtered(kind: JoinKind, left: Arc<Rel>, right: Arc<Rel>, at: Location) -> Result<Arc<Rel>> {
    let width = left.columns.len();
    let equal = |index: usize| {
        let nullable = left.columns[index].nullable && right.columns[index].nullable;
        let op = if nullable { Operator::IsNotDistinctFrom } else { Operator::Eq };
        let side = |position| comparable(Value::of_column(position, &left.columns[index]), at).map(|side| side.expr);
        Ok(Expr::BinaryExpr(BinaryExpr::new(Box::new(side(index)?), op, Box::new(side(width + index)?))))
    };
    let on = (0..width).map(equal).collect::<Result<_>>()?;
    // An equal row may arrive at any time, so the join must not be time-bounded.
    distinct(join(kind, left.timeless(), right.timeless(), on, None)?, None, at)
}

/// Repeats each distinct row. `copies` computes how often, from the row's counts on both sides.
fn repeated(
    sides: [Arc<Rel>; 2],
    columns: Vec<Column>,
    at: Location,
    copies: impl Fn([Expr; 2]) -> Result<Expr>,
) -> Result<Arc<Rel>> {
    let width = columns.len();
    for found in &columns {
        groupable(&Value::of_column(0, found), found.at.unwrap_or(at))?;
    }
    let columns: Vec<Column> = columns.into_iter().map(|found| Column { role: Role::Plain, ..found }).collect();
    let with = |more: Vec<Column>| columns.iter().cloned().chain(more).collect::<Vec<Column>>();
    let marked = with(vec![Column::plain("$left", DataType::Boolean, false)]);
    let side = |(input, is_left): (Arc<Rel>, bool)| {
        let exprs = (0..width).map(column).chain([lit(is_left)]).collect();
        Arc::new(Rel { kind: Kind::Calc { input, predicate: None, exprs }, columns: marked.clone() })
    };
    let input = union(sides.into_iter().zip([true, false]).map(side), marked.clone());
    let count = |filter: Expr| Call {
        function: AggregateFunction::Count,
        argument: None,
        distinct: false,
        filter: Some(filter),
        data_type: DataType::Int64,
        nullable: false,
    };
    let calls = vec![count(column(width)), count(Expr::Not(Box::new(column(width))))];
    let counts = ["$left_rows", "$right_rows"].map(|name| Column::plain(name, DataType::Int64, false));
    let keys = (0..width).map(column).collect();
    let kind =
        Kind::Group { input, keys, sets: Vec::new(), calls, hint: None, window_end: None, on_empty: OnEmpty::NoRow };
    let counted = grouped_by_value(Rel { kind, columns: with(counts.to_vec()) }, Arc::new)?;
    let array = weir_functions::registry().function("$copies").map_err(internal)?;
    let array = array.call(vec![copies([column(width), column(width + 1)])?]);
    let found = [Column::plain("$copy", DataType::Boolean, true), Column::plain("$place", DataType::Int32, false)];
    let all = counted.columns.iter().cloned().chain(found).collect();
    let kind = Kind::Correlate { input: counted, each: Correlate::Unnest { array, outer: false, condition: None } };
    let input = Arc::new(Rel { kind, columns: all });
    let exprs = (0..width).map(column).collect();
    Ok(Arc::new(Rel { kind: Kind::Calc { input, predicate: None, exprs }, columns }))
}
