//! Rows that are compared with a subquery's value, and not only filtered by it: `CASE WHEN v > (SELECT AVG(v) FROM t) THEN …`.
//!
//! Joined with the value, every row would change whenever that does. So the comparison is the condition of the join, and rows learn
//! no more than whether it holds: only those change that the value has crossed.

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
    /// An expression whose comparisons with subqueries are asked of these. `is_filter`: NULL is as good as FALSE for it.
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
            // The closure never fails, and neither does a traversal by itself.
            other => {
                let parts = other.clone().map_children(|part| Ok(Transformed::yes(self.within(part, false, whole))));
                parts.data().unwrap_or(other)
            }
        }
    }

    /// What stands for `own < value`, where that is computed from one subquery that `whole` has nowhere else.
    fn asked(&self, expr: &Expr, is_filter: bool, whole: &Expr) -> Option<Expr> {
        let Expr::BinaryExpr(BinaryExpr { left, op, right }) = expr else { return None };
        let is_order = matches!(op, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq);
        let (own, op, value) = if has_placeholder(right) { (left, *op, right) } else { (right, op.swap()?, left) };
        let [placeholder] = Vec::from_iter(value.column_refs())[..] else { return None };
        // Columns of the row, or results of its aggregate.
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
        // No column has this number, and its type is asked by nobody: it is replaced before the join is made.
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
