//! Computes the percentiles of an aggregation, or of an `OVER` window, before its rows reach a subquery's join or an `OVER` call.
//!
//! `PERCENTILE` is a function of the list of all values. If that list passed through another operator, each change of its group
//! would copy and store it.

use std::cell::RefCell;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::prelude::Expr;
use weir_functions::PERCENTILE;
use weir_functions::shape::ExprType;
use weir_types::Result;

use crate::relations::{Column, Rel, column, column_index, internal, numbered_schema};

/// The calls that are computed as further columns of an aggregation.
pub(super) struct Percentiles {
    /// The number of the aggregation's columns.
    width: usize,
    calls: RefCell<Vec<Expr>>,
}

impl Percentiles {
    pub(super) fn after(aggregate: &Rel) -> Self {
        Self { width: aggregate.columns.len(), calls: RefCell::default() }
    }

    /// Replaces the calls with constant fractions in an expression over the aggregation by references to their columns.
    pub(super) fn extract(&self, expr: Expr) -> Result<Expr> {
        let replaced = expr.transform_down(|node| {
            if !is_percentile(&node, |list| column_index(list).is_some()) {
                return Ok(Transformed::no(node));
            }
            let mut calls = self.calls.borrow_mut();
            let index = calls.iter().position(|known| *known == node).unwrap_or(calls.len());
            if index == calls.len() {
                calls.push(node);
            }
            Ok(Transformed::new(column(self.width + index), true, TreeNodeRecursion::Jump))
        });
        replaced.data().map_err(internal)
    }

    /// Appends the columns of the extracted calls to the aggregation.
    pub(super) fn append_to(self, aggregate: Arc<Rel>) -> Result<Arc<Rel>> {
        let calls = self.calls.into_inner();
        if calls.is_empty() {
            return Ok(aggregate);
        }
        let schema = numbered_schema(&aggregate.columns)?;
        let mut computed: Vec<(Expr, Column)> = (0..).map(column).zip(aggregate.columns.iter().cloned()).collect();
        for (index, call) in calls.into_iter().enumerate() {
            let data_type = call.get_type(&schema).map_err(internal)?;
            computed.push((call, Column::plain(format!("$percentile{index}"), data_type, true)));
        }
        Ok(aggregate.project(computed))
    }
}

/// Returns whether an expression is a call with constant fractions, whose list has only columns that satisfy `is_own`.
pub(super) fn is_percentile(expr: &Expr, is_own: impl Fn(&Expr) -> bool) -> bool {
    let Expr::ScalarFunction(call) = expr else { return false };
    let (PERCENTILE, [list, fractions]) = (call.name(), call.args.as_slice()) else { return false };
    let has_own_list = list.column_refs().into_iter().all(|column| is_own(&Expr::Column(column.clone())));
    has_own_list && !fractions.any_column_refs() && !expr.contains_outer() && !expr.is_volatile()
}
