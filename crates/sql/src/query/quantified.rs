//! Binds `EXISTS`, `IN`, `ANY` and `ALL` as three-valued expressions: TRUE, FALSE or NULL.
//!
//! To avoid comparing each row with all rows of the subquery, rows are joined with summaries of it. Equality uses its
//! distinct values, and ordering comparisons use its minimum and maximum. Whether the result is unknown depends on
//! whether it has rows and whether one is NULL.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Case, Operator, binary_expr, lit};
use datafusion::prelude::Expr;
use weir_functions::shape::ExprType;
use weir_types::graph::AggregateFunction;
use weir_types::{Error, Result};

use super::empty_aggregate::Needed;
use super::keyed::Rows;
use super::scalar::Scalars;
use super::subquery::Asks;
use crate::bind::aggregates::result_type;
use crate::bind::postgres::numerics::matchable;
use crate::bind::{Context, Value};
use crate::relations::decorrelate::Correlated;
use crate::relations::join::filtered;
use crate::relations::outer::OuterRow;
use crate::relations::simplify::conjunction;
use crate::relations::{Call, Column, Rel, column, internal, numbered_schema};

/// The maximum number of nullable values in `(x, y) IN` that are planned as keyed joins. Each doubles the number of
/// joins.
pub(crate) const NULLABLE_MAX: usize = 3;

/// A quantified subquery, from which several summaries are derived.
struct Question<'q> {
    scalars: &'q Scalars<'q>,
    cx: Context<'q>,
    rel: Arc<Rel>,
    row: OuterRow,
}

/// An outer value and the subquery column that it is compared with, both cast to the comparison type.
struct Pair {
    wanted: Value,
    found: Value,
}

impl Scalars<'_> {
    pub(super) fn quantified(&self, cx: Context<'_>, asks: &Asks<'_>) -> Result<Value> {
        let Rows { rel, row, .. } = self.binder.rows(cx.scope, asks.subquery, cx.at)?;
        let rel = self.binder.with_empty_aggregates(rel, row, Needed::Values);
        let wanted = asks.wanted(Context { overs: None, ..cx }, rel.columns.len())?;
        let schema = numbered_schema(&rel.columns)?;
        let pair = |(index, (wanted, found)): (usize, (Value, &Column))| {
            let [wanted, found] = matchable([wanted, Value::of_column(index, found)], cx.at)?;
            let nullable = wanted.nullable;
            let Expr::BinaryExpr(compared) = cx.compared(wanted, asks.op, found.clone())?.expr else {
                return Err(Error::internal("expected a comparison operator"));
            };
            let data_type = compared.right.get_type(&schema).map_err(internal)?;
            let wanted = Value::new(*compared.left, data_type.clone(), nullable);
            Ok(Pair { wanted, found: Value::new(*compared.right, data_type, found.nullable) })
        };
        let pairs = wanted.into_iter().zip(&rel.columns).enumerate().map(pair).collect::<Result<Vec<_>>>()?;
        let question = Question { scalars: self, cx, rel, row };
        let nullable = pairs.iter().any(|pair| pair.wanted.nullable || pair.found.nullable);
        let mut any = question.is_true(&pairs, asks.op)?;
        if nullable {
            let cases = [(any, lit(true)), (question.is_unknown(&pairs)?, lit(ScalarValue::Boolean(None)))];
            let when_then_expr = cases.map(|(when, then)| (Box::new(when), Box::new(then))).into();
            any = Expr::Case(Case { expr: None, when_then_expr, else_expr: Some(Box::new(lit(false))) });
        }
        Ok(Value::new(if asks.negated { Expr::Not(Box::new(any)) } else { any }, DataType::Boolean, nullable))
    }
}

impl Question<'_> {
    /// Builds an expression, never NULL, that tests whether the comparison is true for some subquery row.
    fn is_true(&self, pairs: &[Pair], op: Operator) -> Result<Expr> {
        let [Pair { wanted, found }] = pairs else { return Ok(self.has_equal(pairs)) };
        if op == Operator::Eq {
            return Ok(self.has_equal(pairs));
        }
        if result_type(AggregateFunction::Max, &found.data_type).is_none() {
            return self.has_row(pairs, |compared| binary_expr(compared.0, op, compared.1));
        }
        let extremes: &[AggregateFunction] = match op {
            Operator::Lt | Operator::LtEq => &[AggregateFunction::Max],
            Operator::Gt | Operator::GtEq => &[AggregateFunction::Min],
            _ => &[AggregateFunction::Min, AggregateFunction::Max],
        };
        let call = |function: &AggregateFunction| Call::of(*function, found.expr.clone(), found.data_type.clone());
        let rel = Arc::clone(&self.rel).group(Vec::new(), extremes.iter().map(call).collect());
        let (named, further) = self.named(pairs);
        let compared = (0..extremes.len()).map(|index| binary_expr(named[0].clone(), op, column(index)));
        let value = compared.reduce(Expr::or).unwrap_or_else(|| wanted.expr.clone()).is_true();
        Ok(self.scalars.add((self.rows(rel), Vec::new()), value, &further))
    }

    /// Builds a test for whether some subquery row has the wanted values. With no pairs, it tests whether any row
    /// exists.
    fn has_equal(&self, pairs: &[Pair]) -> Expr {
        let keys = pairs.iter().enumerate().map(|(index, Pair { found, .. })| {
            (found.expr.clone(), Column::plain(format!("$key{index}"), found.data_type.clone(), found.nullable))
        });
        let rel = Arc::clone(&self.rel).group(keys.chain([there()]).collect(), Vec::new());
        let keys = pairs.iter().map(|pair| (pair.wanted.expr.clone(), Operator::Eq)).collect();
        self.scalars.add((self.rows(rel), keys), column(pairs.len()).is_not_null(), &BTreeMap::new())
    }

    /// Builds a test for whether the comparison is NULL for some subquery row, assuming that it is true for none.
    fn is_unknown(&self, pairs: &[Pair]) -> Result<Expr> {
        let [Pair { wanted, found }] = pairs else {
            if pairs.len() > NULLABLE_MAX {
                return self.has_row(pairs, |(wanted, found)| wanted.eq(found).is_not_false());
            }
            let each = (1..1 << pairs.len()).filter_map(|unknown| self.is_unknown_in(pairs, unknown));
            return Ok(each.reduce(Expr::or).unwrap_or_else(|| lit(false)));
        };
        let has_null = Call::of(AggregateFunction::Max, found.expr.clone().is_null(), DataType::Boolean);
        let rel = Arc::clone(&self.rel).group(Vec::new(), vec![has_null]);
        let has_null = self.scalars.add((self.rows(rel), Vec::new()), column(0), &BTreeMap::new());
        Ok(has_null.clone().or(has_null.is_not_null().and(wanted.expr.clone().is_null())))
    }

    /// Builds a test for whether some row makes the pairs in the bit mask `unknown` unknown and all others equal.
    /// Returns `None` if nullability rules that out.
    fn is_unknown_in(&self, pairs: &[Pair], unknown: usize) -> Option<Expr> {
        let among =
            |bits: usize| pairs.iter().enumerate().filter(move |(bit, _)| bits >> bit & 1 == 1).map(|(_, pair)| pair);
        if among(unknown).any(|pair| !pair.wanted.nullable && !pair.found.nullable) {
            return None;
        }
        let key = |(index, Pair { found, .. }): (usize, &Pair)| {
            (found.expr.clone(), Column::plain(format!("$key{index}"), found.data_type.clone(), found.nullable))
        };
        let keys: Vec<_> = among(!unknown).enumerate().map(key).collect();
        // For each subset of the unknown pairs, test that it is all NULL in some subquery row and the rest in the outer
        // row.
        let (named, further) = self.named(pairs);
        let mut calls = Vec::new();
        let mut cases = Vec::new();
        for nulls in (0..=unknown).filter(|nulls| nulls & !unknown == 0) {
            let own = named.iter().enumerate().filter(|(bit, _)| (unknown & !nulls) >> bit & 1 == 1);
            let own = own.map(|(_, wanted)| wanted.clone().is_null());
            cases.push(own.fold(column(keys.len() + calls.len()).is_true(), Expr::and));
            let are_null = conjunction(among(nulls).map(|pair| pair.found.expr.clone().is_null()));
            calls.push(Call::of(AggregateFunction::Max, are_null.unwrap_or_else(|| lit(true)), DataType::Boolean));
        }
        let rel = self.rows(Arc::clone(&self.rel).group(keys, calls));
        let equal = among(!unknown).map(|pair| (pair.wanted.expr.clone(), Operator::Eq)).collect();
        Some(self.scalars.add((rel, equal), cases.into_iter().reduce(Expr::or)?, &further))
    }

    /// Builds a test for whether some row satisfies `condition` for every pair. This fallback examines all subquery
    /// rows for each distinct outer value.
    fn has_row(&self, pairs: &[Pair], condition: impl Fn((Expr, Expr)) -> Expr) -> Result<Expr> {
        let (named, further) = self.named(pairs);
        let conditions = named.into_iter().zip(pairs.iter().map(|pair| pair.found.expr.clone())).map(condition);
        let rel = filtered(Arc::clone(&self.rel), Vec::from_iter(conjunction(conditions)))?;
        let rel = rel.group(vec![there()], Vec::new());
        Ok(self.scalars.add((self.rows(rel), Vec::new()), column(0).is_not_null(), &further))
    }

    /// Exposes the wanted values as extra columns of the outer row. Returns references to them and their definitions.
    fn named(&self, pairs: &[Pair]) -> (Vec<Expr>, BTreeMap<usize, Expr>) {
        let named = |(index, Pair { wanted, .. }): (usize, &Pair)| {
            let like = Column::plain(format!("$wanted{index}"), wanted.data_type.clone(), wanted.nullable);
            (self.row.value(index, &like), (index, wanted.expr.clone()))
        };
        (self.cx.scope.columns.len()..).zip(pairs).map(named).unzip()
    }

    fn rows(&self, rel: Arc<Rel>) -> Correlated {
        Correlated { rel, row: self.row, knows_nothing: true, at: self.cx.at }
    }
}

/// Returns a constant marker key, which is NULL only if an outer join finds no match.
fn there() -> (Expr, Column) {
    (lit(true), Column::plain("$there", DataType::Boolean, false))
}
