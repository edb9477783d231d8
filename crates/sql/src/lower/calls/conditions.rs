//! Moves the calls of user-defined functions out of joins and scans, into the calcs next to them.

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::prelude::Expr;
use weir_types::Result;
use weir_types::connector::DELETED_COLUMN;
use weir_types::graph::JoinKind;

use crate::relations::join::{Reads, of_right};
use crate::relations::simplify::{can_fail, conjunction, conjuncts};
use crate::relations::user_call::{has_user_calls, only_if};
use crate::relations::{Join, Origin, Table, column, columns_of, internal};

/// A join's condition, divided by the place at which its parts are evaluated.
#[derive(Default)]
pub(crate) struct JoinCondition {
    /// The values that the inputs compute, each with the number of its input.
    pub(crate) before: Vec<(usize, Expr)>,
    /// The join's own condition. It reads the values of `before` as columns that follow those of both inputs.
    pub(crate) own: Option<Expr>,
    /// The filters on the join's output.
    pub(crate) after: Vec<Expr>,
}

impl JoinCondition {
    /// Divides the condition of a join. Only an inner join can have calls that read both inputs.
    pub(crate) fn of(join: &Join) -> Result<Self> {
        let Some(condition) = join.condition.as_ref().filter(|condition| has_user_calls(condition)) else {
            return Ok(Self { own: join.condition.clone(), ..Self::default() });
        };
        let mut divided = Self::default();
        let mut own = Vec::new();
        let parts = conjuncts(condition);
        for (position, part) in parts.iter().enumerate() {
            if join.kind != JoinKind::Inner {
                own.push(divided.move_to_inputs(join, part.clone(), &parts[..position])?);
            } else if has_user_calls(part) || (can_fail(part) && !divided.after.is_empty()) {
                divided.after.push(part.clone());
            } else {
                own.push(part.clone());
            }
        }
        Ok(Self { own: conjunction(own), ..divided })
    }

    fn move_to_inputs(&mut self, join: &Join, part: Expr, earlier: &[Expr]) -> Result<Expr> {
        let width = join.left.columns.len();
        let moved = part.transform_down(|node| {
            let side = Reads::of(&node, width);
            if side == Reads::Both || !has_user_calls(&node) {
                return Ok(Transformed::no(node));
            }
            let guards = earlier.iter().filter(|guard| Reads::of(guard, width) == side && !guard.is_volatile());
            let value = only_if(conjunction(guards.cloned()).as_ref(), node);
            let reference = column(width + join.right.columns.len() + self.before.len());
            self.before.push(if side == Reads::Right { (1, of_right(&value, width)) } else { (0, value) });
            Ok(Transformed::new(reference, true, TreeNodeRecursion::Jump))
        });
        moved.data().map_err(internal)
    }
}

/// Returns a table's columns as expressions over its source, which makes only the calls that its watermark depends on.
/// In a group, the source leaves out every other column that can fail too, so that a failure affects only its readers.
pub(crate) fn table_columns(table: &Table, is_group: bool) -> Vec<Expr> {
    let is_deferred = |expr: &Expr| has_user_calls(expr) || (is_group && can_fail(expr) && !expr.is_volatile());
    let of_source = watermark_columns(table);
    let expr = |(index, origin): (usize, &Origin)| match origin {
        Origin::Computed(expr) if is_deferred(expr) && !of_source.contains(&index) => source_column(table, expr),
        _ => column(index),
    };
    table.origins.iter().enumerate().map(expr).collect()
}

/// Returns the expression of a computed column, without calls for tombstones, which have no arguments to pass.
pub(crate) fn source_column(table: &Table, expr: &Expr) -> Expr {
    let deleted = table.columns.iter().position(|found| found.name == DELETED_COLUMN);
    let is_row = deleted.filter(|_| has_user_calls(expr)).map(|index| column(index).is_null());
    only_if(is_row.as_ref(), expr.clone())
}

/// Returns the event-time column of a table, and the columns that its watermark reads.
pub(crate) fn watermark_columns(table: &Table) -> Vec<usize> {
    let Some(watermark) = &table.watermark else { return Vec::new() };
    let mut columns = vec![watermark.column];
    columns_of(&watermark.expr, &mut |index| columns.push(index));
    columns
}
