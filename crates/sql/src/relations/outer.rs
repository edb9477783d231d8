//! What a subquery names of the row around it. To the subquery such a value is a constant, until [`super::decorrelate`] makes it a
//! column.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use arrow::datatypes::Field;
use datafusion::common::Column as DfColumn;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::prelude::Expr;

use super::column::Column;
use super::rel::Rel;

/// A row around a subquery. Subqueries within subqueries have several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OuterRow(pub(crate) usize);

impl OuterRow {
    /// The value of this number, which is as the column says.
    pub(crate) fn value(self, index: usize, like: &Column) -> Expr {
        let name = DfColumn::new_unqualified(format!("^{}.{index}", self.0));
        Expr::OuterReferenceColumn(Arc::new(like.field()), name)
    }

    /// Which of its values an expression is, if it is one.
    pub(crate) fn index(self, expr: &Expr) -> Option<usize> {
        self.found(expr).map(|(index, _)| index)
    }

    fn found(self, expr: &Expr) -> Option<(usize, &Field)> {
        let Expr::OuterReferenceColumn(field, name) = expr else { return None };
        let (row, index) = name.name.strip_prefix('^')?.split_once('.')?;
        Some((index.parse().ok()?, field.as_ref())).filter(|_| row.parse() == Ok(self.0))
    }

    /// Whether an expression reads it.
    pub(crate) fn is_read_by(self, expr: &Expr) -> bool {
        expr.exists(|part| Ok(self.index(part).is_some())).unwrap_or(true)
    }

    /// The values that a relation reads, or what is below it, as columns that would hold them.
    pub(crate) fn read_by(self, rel: &Arc<Rel>) -> BTreeMap<usize, Column> {
        let mut read = BTreeMap::new();
        let mut seen = HashSet::new();
        let mut waiting = vec![rel];
        while let Some(rel) = waiting.pop() {
            if !seen.insert(Arc::as_ptr(rel)) {
                continue;
            }
            waiting.extend(rel.inputs());
            for expr in rel.exprs() {
                // The closure never fails.
                let _ = expr.apply(|part| {
                    read.extend(self.found(part).map(|(index, field)| {
                        (index, Column::plain(field.name(), field.data_type().clone(), field.is_nullable()))
                    }));
                    Ok(TreeNodeRecursion::Continue)
                });
            }
        }
        read
    }

    /// Replaces each of its values by an expression.
    pub(crate) fn replace(self, expr: &Expr, with: &mut dyn FnMut(usize) -> Expr) -> Expr {
        let replaced = expr.clone().transform(|part| {
            Ok(match self.index(&part) {
                Some(index) => Transformed::yes(with(index)),
                None => Transformed::no(part),
            })
        });
        // The closure never fails, and neither does a traversal by itself.
        replaced.data().unwrap_or_else(|_| expr.clone())
    }
}
