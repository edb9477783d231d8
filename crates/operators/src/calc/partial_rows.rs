//! Evaluates a predicate for a row of which only some columns are known, such as the partitions of a directory, or
//! for which only some parts of it can be evaluated.

use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, CaseExpr, Column, Literal};
use datafusion::physical_expr::utils::collect_columns;

use super::Expr;

impl Expr {
    /// Returns whether a predicate is false or NULL for a row, whatever the values of its `unknown` columns are.
    pub fn rules_out(&self, row: &RecordBatch, unknown: &[usize]) -> bool {
        if self.columns().iter().all(|column| !unknown.contains(column)) {
            return self.is_refuted(row) == Some(true);
        }
        self.is_decided_by_parts(&|part| part.rules_out(row, unknown))
    }

    /// Returns whether a predicate that fails for a row would be false or NULL, whatever the values of its failing parts were.
    pub(crate) fn is_refuted_in_part(&self, row: &RecordBatch) -> bool {
        self.is_decided_by_parts(&|part| part.is_refuted(row).unwrap_or_else(|| part.is_refuted_in_part(row)))
    }

    /// Returns whether a predicate is false or NULL for a row, or `None` if it fails.
    fn is_refuted(&self, row: &RecordBatch) -> Option<bool> {
        let holds = self.evaluate_array(row).ok()?;
        Some(holds.as_boolean_opt().is_some_and(|holds| holds.true_count() == 0))
    }

    /// Returns whether a predicate cannot be true, given the operands that cannot be.
    fn is_decided_by_parts(&self, is_refuted: &dyn Fn(&Self) -> bool) -> bool {
        let part = |physical: &Arc<dyn PhysicalExpr>| is_refuted(&Self::new(Arc::clone(physical), ""));
        // The planner writes AND and OR as CASE if an operand can fail, as the cast of a partition's value can.
        if let Some(case) = self.physical.downcast_ref::<CaseExpr>() {
            let mut branches = case.when_then_expr().iter();
            return branches.all(|(when, then)| part(then) || (case.expr().is_none() && part(when)))
                && case.else_expr().is_none_or(part);
        }
        let Some(binary) = self.physical.downcast_ref::<BinaryExpr>() else { return false };
        match binary.op() {
            Operator::And => part(binary.left()) || part(binary.right()),
            Operator::Or => part(binary.left()) && part(binary.right()),
            Operator::IsNotDistinctFrom => is_true(binary.right()) && part(binary.left()),
            _ => false,
        }
    }

    /// Returns the indexes of the columns that the expression reads.
    pub fn columns(&self) -> Vec<usize> {
        collect_columns(&self.physical).iter().map(Column::index).collect()
    }
}

fn is_true(expr: &Arc<dyn PhysicalExpr>) -> bool {
    expr.downcast_ref::<Literal>().is_some_and(|literal| *literal.value() == ScalarValue::Boolean(Some(true)))
}
