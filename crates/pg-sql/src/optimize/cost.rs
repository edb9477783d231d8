//! Estimates the number of rows and the work of a plan.

use std::collections::{BTreeMap, BTreeSet};

use weir_pg_types::{Comparison, Datum};

use super::conditions::constant;
use crate::plan::{CteId, Expr, ExprKind, KeyCondition, Node, References, Relation};

/// The assumed number of rows of a function, a working table or an array.
const UNKNOWN_ROWS: f64 = 10.0;
const EQUALITY_SELECTIVITY: f64 = 0.1;
const OTHER_SELECTIVITY: f64 = 0.5;

/// The number of rows above which an input might not fit in memory.
pub(super) const LARGE_INPUT_ROWS: f64 = 1e6;

const QUICK_NODES_MAX: usize = 500;
/// The functions and operators that take little time for values of ordinary sizes.
const QUICK_FUNCTIONS: &[&str] =
    &["+", "-", "*", "/", "%", "||", "->", "->>", "abs", "round", "length", "lower", "upper", "now", "count", "sum"];

/// The row estimates of a query's common table expressions, and the working tables of its recursions.
#[derive(Default)]
pub(super) struct Statistics {
    cte_rows: BTreeMap<CteId, f64>,
    working_tables: BTreeSet<CteId>,
}

impl Statistics {
    pub(super) fn of(root: &Relation) -> Self {
        let mut statistics = Self::default();
        Node::Relation(root).walk(&mut |node| match node {
            Node::Relation(Relation::With { cte, definition, .. }) => {
                statistics.cte_rows.insert(*cte, statistics.rows(&definition.input));
            }
            Node::Relation(Relation::RecursiveUnion { working_table, .. }) => {
                statistics.working_tables.insert(*working_table);
            }
            _ => {}
        });
        statistics
    }

    /// Returns whether a relation with these references can have other rows each time that it is read.
    pub(super) fn varies(&self, references: &References) -> bool {
        !references.columns.is_empty() || !references.ctes.is_disjoint(&self.working_tables)
    }

    /// Returns the approximate number of rows of one execution, which is at least one.
    pub(super) fn rows(&self, relation: &Relation) -> f64 {
        let rows = match relation {
            Relation::Scan { table, .. } => table.0.row_estimate() as f64,
            Relation::IndexScan { access, .. } => access.rows,
            Relation::Values { rows, .. } => rows.len() as f64,
            Relation::CteScan { cte, .. } => self.cte_rows.get(cte).copied().unwrap_or(UNKNOWN_ROWS),
            Relation::Filter { input, .. } if matches!(**input, Relation::IndexScan { .. }) => self.rows(input),
            Relation::Filter { input, condition } => self.rows(input) * selectivity(condition),
            Relation::ProjectSet { input, calls, .. } => {
                let rows = calls.iter().map(|(_, call)| match (&*call.function.name, &call.arguments[..]) {
                    ("generate_series", [start, stop, ..]) => series_length(start, stop).unwrap_or(UNKNOWN_ROWS),
                    ("unnest", [array]) => self.length(array),
                    _ => UNKNOWN_ROWS,
                });
                self.rows(input) * rows.fold(1.0, f64::max)
            }
            Relation::HashJoin { left, right, keys, .. } if !keys.is_empty() => self.rows(left).max(self.rows(right)),
            Relation::Join { left, right, .. } | Relation::HashJoin { left, right, .. } => {
                self.rows(left) * self.rows(right)
            }
            Relation::Aggregate { keys, .. } if keys.is_empty() => 1.0,
            Relation::Aggregate { input, .. } | Relation::Distinct { input, .. } => {
                self.rows(input) * OTHER_SELECTIVITY
            }
            Relation::Limit { input, count, .. } => {
                let count = count.as_ref().and_then(constant).and_then(Datum::as_int);
                self.rows(input).min(count.map_or(f64::MAX, |count| count as f64))
            }
            Relation::TopSort { input, count, .. } => self.rows(input).min(*count as f64),
            Relation::With { input, .. } => self.rows(input),
            Relation::RecursiveUnion { initial, .. } => self.rows(&initial.input) * UNKNOWN_ROWS * UNKNOWN_ROWS,
            _ => relation.inputs().into_iter().map(|input| self.rows(input)).sum(),
        };
        rows.clamp(1.0, u64::MAX as f64)
    }

    /// Returns the approximate number of ranges for which the conditions on an index stand.
    pub(super) fn key_count(&self, conditions: &[KeyCondition]) -> f64 {
        let count = |condition: &KeyCondition| {
            condition.prefix.iter().flatten().map(|array| self.length(array)).product::<f64>()
        };
        conditions.iter().map(count).sum()
    }

    fn length(&self, array: &Expr) -> f64 {
        match &array.kind {
            ExprKind::Constant(Datum::Array(array)) => array.elements.len() as f64,
            ExprKind::Array(elements) => elements.len() as f64,
            ExprKind::Subquery(subquery) => self.rows(&subquery.input),
            _ => UNKNOWN_ROWS,
        }
    }
}

fn selectivity(condition: &Expr) -> f64 {
    let is_equality = |condition: &Expr| matches!(condition.kind, ExprKind::Compare(Comparison::Equal, ..));
    // Conditions are often correlated, and too low an estimate would buffer the larger input of a join.
    if condition.conjuncts().iter().any(is_equality) { EQUALITY_SELECTIVITY } else { OTHER_SELECTIVITY }
}

fn series_length(start: &Expr, stop: &Expr) -> Option<f64> {
    Some(constant(start)?.as_int()?.abs_diff(constant(stop)?.as_int()?) as f64 + 1.0)
}

pub(super) fn node_count(root: Node<'_>) -> usize {
    let mut count = 0;
    root.walk(&mut |_| count += 1);
    count
}

/// Returns whether a plan is small, and has neither a subquery nor a function that can take long.
pub(super) fn is_quick(root: Node<'_>) -> bool {
    let mut count = 0;
    let mut has_slow_part = false;
    root.walk(&mut |node| {
        count += 1;
        has_slow_part |= match node {
            Node::Expr(Expr { kind: ExprKind::Call(call), .. }) => !QUICK_FUNCTIONS.contains(&&*call.function.name),
            Node::Expr(Expr { kind: ExprKind::Subquery(_), .. }) => true,
            _ => false,
        };
    });
    count <= QUICK_NODES_MAX && !has_slow_part
}

/// Returns whether a plan reads its rows through indexes, and each of its operators does little work for one row.
pub(super) fn has_short_steps(relation: &Relation) -> bool {
    let is_short = matches!(
        relation,
        Relation::IndexScan { .. }
            | Relation::Values { .. }
            | Relation::Join { .. }
            | Relation::HashJoin { .. }
            | Relation::Aggregate { .. }
            | Relation::Filter { .. }
            | Relation::Project { .. }
            | Relation::Distinct { .. }
            | Relation::Sort { .. }
            | Relation::TopSort { .. }
            | Relation::Limit { .. }
    );
    is_short && relation.inputs().into_iter().all(has_short_steps)
}
