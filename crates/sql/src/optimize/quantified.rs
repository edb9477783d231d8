//! Plans `NOT IN`, `ALL` and `ANY` without comparing each row with every row of the subquery.
//!
//! - `NOT IN` and `ALL` drop a row if a comparison with some subquery row is true or unknown. They become two anti
//!   joins. The first uses the comparison, as a key if it is an equality. The second uses a summary of the subquery:
//!   whether it has rows, and whether one is NULL.
//! - If several values are compared, there is one join for each combination of equal and unknown comparisons.
//! - A value is less than some value of the subquery if it is less than the maximum.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::logical_expr::{BinaryExpr, Operator, binary_expr};
use datafusion::prelude::Expr;
use weir_functions::shape::ExprType;
use weir_functions::types;
use weir_types::Result;
use weir_types::graph::{AggregateFunction, JoinKind};

use super::Optimizer;
use super::conditions::{is_movable, is_order};
use crate::bind::aggregates::result_type;
use crate::query::quantified::NULLABLE_MAX;
use crate::relations::join::{Reads, join, of_right};
use crate::relations::simplify::conjuncts;
use crate::relations::{Call, Column, Join, Key, Rel, column, internal, numbered_schema};

/// A comparison `left op right`, where each operand reads the columns of its own side of a join.
struct Comparison {
    sides: [Expr; 2],
    op: Operator,
}

impl Comparison {
    fn of(condition: &Expr, width: usize) -> Option<Self> {
        let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
        if !is_order(*op) && !matches!(op, Operator::Eq | Operator::NotEq) || !is_movable(condition) {
            return None;
        }
        match (Reads::of(left, width), Reads::of(right, width)) {
            (Reads::Left, Reads::Right) => Some(Self { sides: [(**left).clone(), of_right(right, width)], op: *op }),
            (Reads::Right, Reads::Left) => {
                Some(Self { sides: [(**right).clone(), of_right(left, width)], op: op.swap()? })
            }
            _ => None,
        }
    }
}

impl Optimizer<'_> {
    /// Rewrites a semi or anti join whose only non-key condition is a comparison. Returns `None` if there is no cheaper
    /// plan.
    pub(super) fn by_summaries(&mut self, own: &Join) -> Result<Option<Arc<Rel>>> {
        let is_hinted = own.hint.is_some() || own.ttls_ms != [None; 2];
        let Some(condition) = own.condition.as_ref().filter(|_| own.kind.is_filter() && !is_hinted) else {
            return Ok(None);
        };
        if own.kind == JoinKind::Anti
            && let Some(rows) = by_several(own, condition)?
        {
            return Ok(Some(rows));
        }
        let (condition, or_unknown) = match condition {
            Expr::IsNotFalse(condition) if own.kind == JoinKind::Anti => (condition.as_ref(), true),
            condition => (condition, false),
        };
        let Some(comparison) = Comparison::of(condition, own.left.columns.len()) else { return Ok(None) };
        // A semi join of append-only inputs is append-only, and joining with an updating MIN or MAX would break that.
        let may_change =
            own.kind == JoinKind::Anti || [&own.left, &own.right].iter().any(|side| self.facts.of(side).changes);
        let compared = match by_extremes(own, &comparison)?.filter(|_| may_change) {
            Some(compared) => compared,
            None if or_unknown && comparison.op == Operator::Eq => {
                let on = keys(own).chain([condition.clone()]).collect();
                join(own.kind, Arc::clone(&own.left).timeless(), Arc::clone(&own.right), on, None)?
            }
            None => return Ok(None),
        };
        Ok(Some(if or_unknown { without_unknown(compared, own, &[comparison], 1)? } else { compared }))
    }
}

fn keys(own: &Join) -> impl Iterator<Item = Expr> {
    own.keys.iter().map(|key| key.condition(own.left.columns.len()))
}

/// Joins with the minimum or maximum of the right side instead. A keyed join is left alone, since each key has few
/// rows.
fn by_extremes(own: &Join, Comparison { sides: [left, right], op }: &Comparison) -> Result<Option<Arc<Rel>>> {
    let data_type = right.get_type(&numbered_schema(&own.right.columns)?).map_err(internal)?;
    let extremes: &[AggregateFunction] = match op {
        Operator::Lt | Operator::LtEq => &[AggregateFunction::Max],
        Operator::Gt | Operator::GtEq => &[AggregateFunction::Min],
        Operator::NotEq => &[AggregateFunction::Min, AggregateFunction::Max],
        _ => return Ok(None),
    };
    // Floats are excluded: MAX treats NaN as the greatest value, but NaN does not compare greater than anything.
    if !own.keys.is_empty() || types::is_float(&data_type) || result_type(AggregateFunction::Max, &data_type).is_none()
    {
        return Ok(None);
    }
    let calls = extremes.iter().map(|function| Call::of(*function, right.clone(), data_type.clone())).collect();
    let width = own.left.columns.len();
    let compared = (width..width + extremes.len()).map(|index| binary_expr(left.clone(), *op, column(index)));
    let on = Vec::from_iter(compared.reduce(Expr::or));
    join(own.kind, Arc::clone(&own.left), Arc::clone(&own.right).group(Vec::new(), calls), on, None).map(Some)
}

/// Removes from `rows` each row for which some right row makes the comparisons in the bit mask `unknown` unknown and
/// all others equal. The right side is first grouped by the equal values and the null flags of the unknown ones, so
/// each row is compared with only a few rows.
fn without_unknown(rows: Arc<Rel>, own: &Join, comparisons: &[Comparison], unknown: usize) -> Result<Arc<Rel>> {
    let schema = numbered_schema(&own.right.columns)?;
    let width = own.left.columns.len();
    let among = |wanted: bool| {
        let picked = comparisons.iter().enumerate().filter(move |(bit, _)| (unknown >> bit & 1 == 1) == wanted);
        picked.map(|(_, comparison)| &comparison.sides)
    };
    let equal = among(false).map(|sides| Key { sides: sides.clone(), nulls_equal: false });
    let mut keys = Vec::new();
    let mut on = Vec::new();
    for Key { sides: [left, right], nulls_equal } in own.keys.iter().cloned().chain(equal) {
        let data_type = right.get_type(&schema).map_err(internal)?;
        on.push(Key { sides: [left, column(keys.len())], nulls_equal }.condition(width));
        keys.push((right, Column::plain(format!("$key{}", keys.len()), data_type, true)));
    }
    for [left, right] in among(true) {
        on.push(column(width + keys.len()).or(left.clone().is_null()));
        keys.push((right.clone().is_null(), Column::plain("$null", DataType::Boolean, false)));
    }
    join(JoinKind::Anti, rows, Arc::clone(&own.right).group(keys, Vec::new()), on, None)
}

/// Rewrites an anti join for `(x, y) NOT IN (…)` with several nullable values. Returns `None` for any other condition.
fn by_several(own: &Join, condition: &Expr) -> Result<Option<Arc<Rel>>> {
    let width = own.left.columns.len();
    let comparison = |condition: Expr| match condition {
        Expr::IsNotFalse(equal) => Comparison::of(&equal, width).filter(|found| found.op == Operator::Eq),
        _ => None,
    };
    let comparisons = conjuncts(condition).into_iter().map(comparison).collect::<Option<Vec<_>>>();
    let Some(comparisons) = comparisons.filter(|all| (2..=NULLABLE_MAX).contains(&all.len())) else { return Ok(None) };
    let equal = comparisons.iter().map(|found| Key { sides: found.sides.clone(), nulls_equal: false }.condition(width));
    let left = Arc::clone(&own.left).timeless();
    let rows = join(JoinKind::Anti, left, Arc::clone(&own.right), keys(own).chain(equal).collect(), None)?;
    (1..1 << comparisons.len())
        .try_fold(rows, |rows, unknown| without_unknown(rows, own, &comparisons, unknown))
        .map(Some)
}
