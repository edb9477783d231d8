//! `NOT IN`, `ALL` and `ANY` without comparing each row with all rows of the subquery.
//!
//! - `NOT IN` and `ALL` leave a row out if the comparison is true, or unknown, with some row. So they are two joins: one by the
//!   comparison, which is a key where it is an equality, and one with the subquery's summary: has it rows, and a NULL among them?
//! - A value is less than one of the subquery's if it is less than the greatest.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::logical_expr::{BinaryExpr, ExprSchemable, Operator, binary_expr};
use datafusion::prelude::Expr;
use weir_functions::types;
use weir_types::Result;
use weir_types::graph::{AggregateFunction, JoinKind};

use super::Optimizer;
use super::conditions::{is_movable, is_order};
use crate::bind::aggregates::result_type;
use crate::relations::join::{Reads, join, of_right};
use crate::relations::{Call, Column, Join, Key, Rel, column, internal, numbered_schema};

/// `left op right`, each over the columns of its side of a join.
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
    /// The rows of a semi or anti join whose only condition beside its key is one comparison, if they can be had for less.
    pub(super) fn by_summaries(&mut self, own: &Join) -> Result<Option<Arc<Rel>>> {
        let is_hinted = own.hint.is_some() || own.ttls_ms != [None; 2];
        let Some(condition) = own.condition.as_ref().filter(|_| own.kind.is_filter() && !is_hinted) else {
            return Ok(None);
        };
        let (condition, or_unknown) = match condition {
            Expr::IsNotFalse(condition) if own.kind == JoinKind::Anti => (condition.as_ref(), true),
            condition => (condition, false),
        };
        let Some(comparison) = Comparison::of(condition, own.left.columns.len()) else { return Ok(None) };
        // A semi join of inserts makes inserts only, which an extreme that changes would end.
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
        Ok(Some(if or_unknown { without_unknown(compared, own, comparison)? } else { compared }))
    }
}

fn keys(own: &Join) -> impl Iterator<Item = Expr> {
    own.keys.iter().map(|key| key.condition(own.left.columns.len()))
}

/// The join with the least and the greatest value of its right side. With a key it stays as it is: a key has few rows.
fn by_extremes(own: &Join, Comparison { sides: [left, right], op }: &Comparison) -> Result<Option<Arc<Rel>>> {
    let data_type = right.get_type(&numbered_schema(&own.right.columns)?).map_err(internal)?;
    let extremes: &[AggregateFunction] = match op {
        Operator::Lt | Operator::LtEq => &[AggregateFunction::Max],
        Operator::Gt | Operator::GtEq => &[AggregateFunction::Min],
        Operator::NotEq => &[AggregateFunction::Min, AggregateFunction::Max],
        _ => return Ok(None),
    };
    // A NaN is the greatest value to MAX, and greater than none.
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

/// Those of the left side's rows with which the comparison is never NULL. Each meets two rows at most.
fn without_unknown(
    rows: Arc<Rel>,
    own: &Join,
    Comparison { sides: [left, right], .. }: Comparison,
) -> Result<Arc<Rel>> {
    let (schema, width) = (numbered_schema(&own.right.columns)?, own.left.columns.len());
    let key = |(index, key): (usize, &Key)| {
        let data_type = key.sides[1].get_type(&schema).map_err(internal)?;
        Ok((key.sides[1].clone(), Column::plain(format!("$key{index}"), data_type, true)))
    };
    let mut keys = own.keys.iter().enumerate().map(key).collect::<Result<Vec<_>>>()?;
    let is_null = column(width + keys.len()).or(left.is_null());
    keys.push((right.is_null(), Column::plain("$null", DataType::Boolean, false)));
    let equal =
        |(index, key): (usize, &Key)| Key { sides: [key.sides[0].clone(), column(index)], ..*key }.condition(width);
    let on = own.keys.iter().enumerate().map(equal).chain([is_null]).collect();
    join(JoinKind::Anti, rows, Arc::clone(&own.right).group(keys, Vec::new()), on, None)
}
