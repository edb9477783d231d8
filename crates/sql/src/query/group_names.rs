//! Resolves SELECT aliases and ordinals in `GROUP BY`, as other databases do. A column takes precedence over an alias
//! with the same name.

use sqlparser::ast;

use super::projection::{Item, ItemExpr, calls_aggregates};
use crate::bind::Context;

/// Returns the GROUP BY expressions with aliases and ordinals replaced by the selected expressions.
pub(super) fn written_out(cx: Context<'_>, groups: &[ast::Expr], items: &[Item<'_>]) -> Vec<ast::Expr> {
    let written = |group: &ast::Expr| {
        let mut group = group.clone();
        write_out(cx, &mut group, items);
        group
    };
    groups.iter().map(written).collect()
}

fn write_out(cx: Context<'_>, group: &mut ast::Expr, items: &[Item<'_>]) {
    let item = match group {
        ast::Expr::GroupingSets(lists) | ast::Expr::Rollup(lists) | ast::Expr::Cube(lists) => {
            return lists.iter_mut().flatten().for_each(|part| write_out(cx, part, items));
        }
        ast::Expr::Tuple(list) => return list.iter_mut().for_each(|part| write_out(cx, part, items)),
        _ => named(cx, group, items),
    };
    if let Some(Item { expr: ItemExpr::Ast(selected), .. }) = item
        && !calls_aggregates(selected, true)
    {
        *group = (*selected).clone();
    }
}

fn named<'i, 'e>(cx: Context<'_>, group: &ast::Expr, items: &'i [Item<'e>]) -> Option<&'i Item<'e>> {
    match group {
        ast::Expr::Identifier(name) if cx.bind(group).is_err() => {
            items.iter().find(|item| item.name() == Some(name.value.as_str()))
        }
        ast::Expr::Value(value) => items.get(value.to_string().parse::<usize>().ok()?.checked_sub(1)?),
        _ => None,
    }
}
