//! Saves the work for rows that a limit discards.

use super::conditions::constant;
use crate::plan::{Expr, Node, References, Relation};

/// Tells the sort below a limit how many rows are needed, and postpones the subqueries on which their order does not depend.
pub(super) fn bound_sort(relation: &mut Relation) {
    let Relation::Limit { input, offset, count: Some(count), ties } = relation else { return };
    let row_count = |expr: &Expr| usize::try_from(constant(expr)?.as_int()?).ok();
    if ties.is_empty()
        && let Some(offset) = offset.as_ref().map_or(Some(0), row_count)
        && let Some(count) = row_count(count)
    {
        keep_first_rows(input, offset.saturating_add(count));
    }
}

fn keep_first_rows(relation: &mut Relation, count: usize) {
    match relation {
        Relation::Project { input, .. } | Relation::With { input, .. } => keep_first_rows(input, count),
        Relation::Sort { input, keys } => {
            let mut postponed = Vec::new();
            if let Relation::Project { columns, .. } = &mut **input {
                let used = References::of(&keys.iter().map(|key| Node::Expr(&key.value)).collect::<Vec<_>>()).columns;
                postponed
                    .extend(columns.extract_if(.., |(column, value)| !used.contains(column) && value.has_subquery()));
            }
            *relation = Relation::TopSort { input: Box::new(input.take()), keys: std::mem::take(keys), count };
            relation.wrap(|input| Relation::Project { input, columns: postponed });
        }
        _ => {}
    }
}
