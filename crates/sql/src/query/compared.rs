//! Optimises comparisons with a scalar subquery inside an expression, as in
//! `CASE WHEN v > (SELECT AVG(v) FROM t) THEN …`.
//!
//! If rows were joined with the subquery's value, every row would be updated whenever that value changes. Instead, the
//! comparison becomes the join condition and rows carry only its result, so a row is updated only when the result
//! flips.

use std::collections::BTreeMap;

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::logical_expr::{BinaryExpr, Case, Operator, binary_expr, lit};
use datafusion::prelude::Expr;

use super::scalar::{Scalar, Scalars, has_placeholder};
use crate::relations::simplify::{can_fail, replaced};
use crate::relations::{Column, column, column_index};

impl Scalars<'_> {
    /// Moves the comparisons with subqueries in `expr` into join conditions. `is_filter` means that NULL is treated as
    /// FALSE.
    pub(super) fn compared(&self, expr: &Expr, is_filter: bool) -> Expr {
        if self.binder.catalog.as_written || !has_placeholder(expr) {
            return expr.clone();
        }
        self.within(expr.clone(), is_filter, expr)
    }

    fn within(&self, expr: Expr, is_filter: bool, whole: &Expr) -> Expr {
        if let Some(asked) = self.asked(&expr, is_filter, whole) {
            return asked;
        }
        let part = |part: Box<Expr>, is_filter| Box::new(self.within(*part, is_filter, whole));
        match expr {
            Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
                Expr::BinaryExpr(BinaryExpr::new(part(left, is_filter), op, part(right, is_filter)))
            }
            Expr::Case(Case { expr: None, when_then_expr, else_expr }) => {
                let branches = when_then_expr.into_iter().map(|(when, then)| (part(when, true), part(then, is_filter)));
                let when_then_expr = branches.collect();
                Expr::Case(Case { expr: None, when_then_expr, else_expr: else_expr.map(|own| part(own, is_filter)) })
            }
            // Neither the closure nor the traversal can fail.
            other => {
                let parts = other.clone().map_children(|part| Ok(Transformed::yes(self.within(part, false, whole))));
                parts.data().unwrap_or(other)
            }
        }
    }

    /// Returns the replacement for a comparison such as `own < value`, if `value` depends only on one subquery that
    /// occurs nowhere else in `whole`.
    fn asked(&self, expr: &Expr, is_filter: bool, whole: &Expr) -> Option<Expr> {
        let Expr::BinaryExpr(BinaryExpr { left, op, right }) = expr else { return None };
        let is_order = matches!(op, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq);
        let (own, op, value) = if has_placeholder(right) { (left, *op, right) } else { (right, op.swap()?, left) };
        let [placeholder] = Vec::from_iter(value.column_refs())[..] else { return None };
        // `own` may read only the row's columns (`#`) and aggregate results (`@`).
        let is_own = own.column_refs().iter().all(|column| column.name.starts_with(['#', '@']));
        let is_once = whole.column_refs_counts().get(placeholder) == Some(&1);
        if !is_order || !is_own || !is_once || can_fail(expr) || expr.is_volatile() {
            return None;
        }
        let placeholder = Expr::Column(placeholder.clone());
        let Scalar { mut rows, keys, value: found, .. } =
            self.take(&placeholder, |scalar| column_index(&scalar.value).is_some())?;
        let value = replaced(value, &placeholder, &found);
        let there = (lit(true), Column::plain("$there", DataType::Boolean, false));
        let mark = column(rows.rel.columns.len()).is_not_null();
        let passed = rows.rel.columns.clone();
        rows.rel = rows.rel.project((0..).map(column).zip(passed).chain([there]));
        // The index and type are dummies: this reference is replaced before the join is built.
        let named = rows.row.value(usize::MAX, &Column::plain("$own", DataType::Null, true));
        let condition = Some(binary_expr(named, op, value.clone()));
        let further = BTreeMap::from([(usize::MAX, own.as_ref().clone())]);
        let holds = self.add_if((rows.clone(), keys.clone()), (mark.clone(), condition), &further);
        if is_filter {
            return Some(holds);
        }
        rows.rel = rows.rel.filter([value.is_not_null()]);
        let is_known = self.add((rows, keys), mark, &BTreeMap::new()).and(own.as_ref().clone().is_not_null());
        let when_then_expr = vec![(Box::new(is_known), Box::new(holds))];
        Some(Expr::Case(Case {
            expr: None,
            when_then_expr,
            else_expr: Some(Box::new(lit(ScalarValue::Boolean(None)))),
        }))
    }
}
