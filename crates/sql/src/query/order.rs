//! Binds ORDER BY. A sort key is a result column or any expression that could have been selected, such as `COUNT(*)`.
//! Such an expression is added as a hidden column and removed after sorting.

use sqlparser::ast::{self, Spanned};
use weir_sql_visit::SyntaxTree;
use weir_types::Result;
use weir_types::spelling::plural;

use super::projection::{Item, ItemExpr};
use crate::bind::{Context, Scope, Value};
use crate::error::{invalid, start};
use crate::relations::{Column, Sort, column};
use crate::syntax::dialect::Dialect;

/// The sort order of a relation.
#[derive(Debug, Default)]
pub(crate) struct Order {
    pub(crate) by: Vec<Sort>,
    /// The number of trailing columns that exist only for sorting.
    pub(crate) hidden: usize,
}

/// A SELECT list with its ORDER BY expressions.
pub(crate) struct Selection<'e> {
    pub(crate) items: Vec<Item<'e>>,
    sorts: &'e [ast::OrderByExpr],
    distinct: bool,
    /// The `QUALIFY` condition, which filters on the results of OVER calls.
    pub(crate) qualify: Option<&'e ast::Expr>,
    /// The sort order, which `bind` fills in.
    pub(crate) order: Order,
}

impl<'e> Selection<'e> {
    pub(crate) fn new(items: Vec<Item<'e>>, sorts: &'e [ast::OrderByExpr], distinct: bool) -> Self {
        Self { items, sorts, distinct, qualify: None, order: Order::default() }
    }

    /// Binds the SELECT list, and appends hidden items for expressions that only ORDER BY uses.
    pub(crate) fn bind(&mut self, cx: Context<'_>) -> Result<Vec<Value>> {
        let bind = |item: &Item<'_>| match &item.expr {
            ItemExpr::Ast(expr) => cx.bind(expr),
            ItemExpr::Bound(value) => Ok(value.clone()),
        };
        let mut values = self.items.iter().map(bind).collect::<Result<Vec<_>>>()?;
        if self.sorts.is_empty() {
            return Ok(values);
        }
        let result = |(index, (item, value)): (usize, (&Item<'_>, &Value))| {
            // The same value selected twice under one name, as in `SELECT *, a`, is not ambiguous.
            let mut earlier = self.items[..index].iter().zip(&values);
            let again = earlier.any(|(other, known)| other.name() == item.name() && known.expr == value.expr);
            let name = if again { String::new() } else { item.name_at(index) };
            Column { lossy_type: value.lossy_type, ..Column::plain(name, value.data_type.clone(), value.nullable) }
        };
        let columns: Vec<Column> = self.items.iter().zip(&values).enumerate().map(result).collect();
        let results =
            Context { functions: cx.functions, ..Context::new(Scope::nameless(&columns), cx.at, cx.time_zone) };
        for sort in self.sorts {
            // To PostgreSQL, a name within a sort expression is a column of the input.
            let is_expression = !matches!(sort.expr, ast::Expr::Identifier(_) | ast::Expr::Value(_));
            let by = match results.sort_result(sort) {
                _ if is_expression && cx.rules.dialect() == Dialect::Postgres => self.add(cx, sort, &mut values)?,
                Err(_) if number(&sort.expr).is_none() => self.add(cx, sort, &mut values)?,
                by => by?,
            };
            self.order.by.push(by);
        }
        Ok(values)
    }

    /// Binds the QUALIFY condition, which may reference SELECT aliases.
    pub(crate) fn qualified(&self, cx: Context<'_>) -> Result<Option<Value>> {
        let condition = |condition| cx.condition(&self.written_out(cx, condition)?);
        self.qualify.map(condition).transpose()
    }

    /// Binds a sort key that is not a named result column, adding a hidden item if necessary.
    fn add(&mut self, cx: Context<'_>, sort: &ast::OrderByExpr, values: &mut Vec<Value>) -> Result<Sort> {
        let value = Context { scalars: None, ..cx }.bind(&self.written_out(cx, &sort.expr)?)?;
        let known = values.iter().position(|known| known.expr == value.expr);
        let index = known.unwrap_or(values.len());
        if known.is_none() {
            let at = start(sort.expr.span(), cx.at);
            if self.distinct {
                return Err(invalid(
                    at,
                    format!("for SELECT DISTINCT, ORDER BY expression {} must appear in the select list", sort.expr),
                )
                .with_hint("Select it, or remove DISTINCT."));
            }
            self.items.push(Item::unnamed(value.clone(), at));
            self.order.hidden += 1;
            values.push(value.clone());
        }
        cx.sort_by(&Value { expr: column(index), ..value }, sort)
    }

    /// Expands the SELECT aliases in `expr`, as Flink does. An expression that is itself in the SELECT list is
    /// unchanged.
    pub(super) fn written_out(&self, cx: Context<'_>, expr: &ast::Expr) -> Result<ast::Expr> {
        let mut written = expr.clone();
        if self.items.iter().any(|item| matches!(item.expr, ItemExpr::Ast(selected) if selected == expr)) {
            return Ok(written);
        }
        let mut ambiguous = None;
        written.rewrite_expressions(|part| {
            let ast::Expr::Identifier(name) = &*part else { return };
            if cx.rules.dialect() == Dialect::Postgres && cx.column_named(&name.value).is_ok() {
                return;
            }
            let mut named = self.items.iter().filter(|item| item.name() == Some(name.value.as_str()));
            match (named.next().map(|item| &item.expr), named.next()) {
                (Some(_), Some(_)) => _ = ambiguous.get_or_insert_with(|| name.clone()),
                // Leave a name that expands to itself, so that it keeps its location in the script.
                (Some(ItemExpr::Ast(selected)), None) if *selected != part => {
                    *part = ast::Expr::Nested(Box::new((*selected).clone()));
                }
                _ => {}
            }
        });
        match ambiguous {
            None => Ok(written),
            Some(name) => {
                let at = start(name.span, cx.at);
                Err(invalid(
                    at,
                    format!("column {} is ambiguous: the query selects two columns with this name", name.value),
                )
                .with_hint("Give them distinct aliases with AS."))
            }
        }
    }
}

impl Context<'_> {
    /// Binds one ORDER BY expression over the result columns, which may also be referenced by ordinal.
    pub(crate) fn sort_result(self, sort: &ast::OrderByExpr) -> Result<Sort> {
        let Some(number) = number(&sort.expr) else { return self.sort(sort) };
        let columns = self.scope.columns.len();
        match number.checked_sub(1).filter(|index| *index < columns) {
            Some(index) => self.sort_by(&self.column(index), sort),
            None => Err(invalid(
                start(sort.expr.span(), self.at),
                format!("ORDER BY position {number} is out of range for {}", plural(columns, "column")),
            )),
        }
    }
}

fn number(expr: &ast::Expr) -> Option<usize> {
    match expr {
        ast::Expr::Value(value) => value.to_string().parse().ok(),
        _ => None,
    }
}
