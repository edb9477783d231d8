//! References from a subquery to the outer row. The subquery treats them as constants until [`super::decorrelate`]
//! turns them into columns.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use arrow::datatypes::Field;
use datafusion::common::Column as DfColumn;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::prelude::Expr;

use super::column::Column;
use super::rel::Rel;

/// The id of a subquery's outer row. A nested subquery can reference several outer rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OuterRow(pub(crate) usize);

impl OuterRow {
    /// Returns a reference to value `index` of this row, with the type of `like`.
    pub(crate) fn value(self, index: usize, like: &Column) -> Expr {
        let name = DfColumn::new_unqualified(format!("^{}.{index}", self.0));
        Expr::OuterReferenceColumn(Arc::new(like.field()), name)
    }

    /// Returns the value's index if `expr` is a reference to this row.
    pub(crate) fn index(self, expr: &Expr) -> Option<usize> {
        self.found(expr).map(|(index, _)| index)
    }

    fn found(self, expr: &Expr) -> Option<(usize, &Field)> {
        let Expr::OuterReferenceColumn(field, name) = expr else { return None };
        let (row, index) = name.name.strip_prefix('^')?.split_once('.')?;
        (row.parse() == Ok(self.0)).then_some((index.parse().ok()?, field.as_ref()))
    }

    /// Returns whether `expr` contains a reference to this row.
    pub(crate) fn is_read_by(self, expr: &Expr) -> bool {
        expr.exists(|part| Ok(self.index(part).is_some())).unwrap_or(true)
    }

    /// Returns the values of this row that `rel` or its inputs reference, as columns by index.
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

    /// Replaces each reference to this row in `expr` with `with(index)`.
    pub(crate) fn replace(self, expr: &Expr, with: &mut dyn FnMut(usize) -> Expr) -> Expr {
        let replaced = expr.clone().transform(|part| {
            Ok(match self.index(&part) {
                Some(index) => Transformed::yes(with(index)),
                None => Transformed::no(part),
            })
        });
        // Neither the closure nor the traversal can fail.
        replaced.data().unwrap_or_else(|_| expr.clone())
    }
}
