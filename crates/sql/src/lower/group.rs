//! Lowers group aggregates.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use weir_types::{Error, Result};

use super::assigner::Assignment;
use super::lowering::{Lowering, Piece};
use super::node::{GroupNode, Input, Node, NodeKind};
use super::piece::PreCalc;
use crate::error::unsupported;
use crate::relations::{Column, Kind, OnEmpty, Rel, internal, tables};

impl Lowering<'_> {
    pub(super) fn group_node(&mut self, rel: &Arc<Rel>) -> Result<usize> {
        let Kind::Group { input, keys, sets, calls, hint: _, window_end, on_empty } = &rel.kind else {
            return Err(Error::internal("not an aggregate"));
        };
        let before = self.nodes.len();
        let ttl_ms = self.ttl_ms.take();
        let window_end = *window_end;
        for table in tables(input).iter().filter(|_| window_end.is_some()) {
            if self.late_table_of(table)?.is_some() {
                let what = format!("late-rows.table for table {}, whose rows are updated and deleted,", table.name);
                return Err(unsupported(table.location, what, "Remove the option; late rows are still counted."));
            }
        }
        let mut pre = PreCalc::new(input)?;
        let mut keys = pre.keys(keys.clone(), sets, &rel.columns)?;
        let mut calls = pre.calls(calls, |expr| Ok(expr.clone()))?;
        let emits_on_empty = *on_empty == OnEmpty::Row;
        if emits_on_empty {
            for call in calls.iter_mut().filter(|call| call.filter.is_none()) {
                // An expression that no argument equals, so that the filter is a column of its own.
                call.filter = Some(pre.add(lit(false).is_false(), "$counted")?);
            }
        }
        if pre.exprs.is_empty() {
            // Add one column so that batches still carry their row count.
            pre.add(lit(true), "")?;
        }
        // The last key of grouping sets is the number of the set.
        let set_column = keys.last().copied().filter(|_| !sets.is_empty());
        if emits_on_empty {
            for (index, column) in pre.columns.iter_mut().enumerate() {
                column.nullable |= set_column != Some(index);
            }
        }
        // A batch job is never updated.
        let may_assign = window_end.is_some() && !self.catalog.computes_window_keys && !self.uids.is_batch;
        let assignment = if may_assign { Assignment::of(input, &pre, (&keys, sets)) } else { None };
        let inputs = match assignment {
            Some(assignment) => self.assigned(assignment, pre, (&mut keys, sets), &mut calls)?,
            None => {
                let inputs = self.computed(input, None, &pre)?;
                let mut inputs = self.in_sets(inputs, &pre, (&keys, sets))?;
                if emits_on_empty {
                    inputs.extend(self.rows_of_nulls(&pre.columns, sets, set_column)?);
                }
                inputs
            }
        };
        let emits_early = self.emits_early && window_end.is_some();
        let kind = NodeKind::Group(GroupNode {
            keys,
            calls,
            retracting: false,
            update_before: false,
            window_end,
            emits_early,
        });
        let shared = if ttl_ms.is_none() { self.shared(rel, &kind, &inputs, before) } else { None };
        let node = match shared {
            Some(node) => node,
            None => {
                let uid = Some(self.uids.of_aggregate(rel));
                self.ttls.extend(uid.clone().zip(ttl_ms));
                self.cumulative.extend(uid.clone().filter(|_| window_end.is_some() && rel.has_cumulative_windows()));
                self.nodes.push(Node { kind, columns: rel.columns.clone(), inputs, uid });
                self.nodes.len() - 1
            }
        };
        self.aggregates.insert(Arc::as_ptr(rel), node);
        Ok(node)
    }

    /// Adds the inputs that create the groups without keys.
    fn rows_of_nulls(
        &mut self,
        columns: &[Column],
        sets: &[Vec<bool>],
        set_column: Option<usize>,
    ) -> Result<Vec<Input>> {
        if sets.is_empty() {
            return Ok(vec![self.row_of_nulls(columns, None)?]);
        }
        let keyless = (0_i64..).zip(sets).filter(|(_, set)| !set.contains(&true));
        keyless.map(|(number, _)| self.row_of_nulls(columns, set_column.map(|index| (index, number)))).collect()
    }

    /// Adds an input with one all-NULL row, which creates the group but passes no aggregate call's filter. `set` gives
    /// the index of the grouping set column and the set number to put in it.
    fn row_of_nulls(&mut self, columns: &[Column], set: Option<(usize, i64)>) -> Result<Input> {
        let null =
            |column: &Column| Ok(Expr::Literal(ScalarValue::try_from(&column.data_type).map_err(internal)?, None));
        let mut exprs: Vec<Expr> = columns.iter().map(null).collect::<Result<_>>()?;
        if let Some((index, number)) = set {
            exprs[index] = lit(number);
        }
        let node = self.source(&self.catalog.single_row());
        Ok(Input::only(self.materialise(Piece { node, predicate: None, exprs }, columns)))
    }
}
