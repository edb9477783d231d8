//! ORDER BY: by columns of the result, and else by whatever the SELECT could have selected beside them, such as `COUNT(*)`
//! or a column that it leaves out. That becomes a further item, which goes again once the rows are in order.

use std::ops::ControlFlow;

use sqlparser::ast::{self, Spanned};
use weir_types::Result;

use super::projection::{Item, ItemExpr};
use crate::bind::{Context, Scope, Value};
use crate::error::{invalid, start};
use crate::relations::{Column, Sort, column};

/// How the rows of a relation are sorted.
#[derive(Debug, Default)]
pub(crate) struct Order {
    pub(crate) by: Vec<Sort>,
    /// How many of the last columns are there for this alone.
    pub(crate) hidden: usize,
}

/// The items of a SELECT, and what it is sorted by.
pub(crate) struct Selection<'e> {
    pub(crate) items: Vec<Item<'e>>,
    sorts: &'e [ast::OrderByExpr],
    distinct: bool,
    /// `QUALIFY`: which rows pass, by what is computed over those around them.
    pub(crate) qualify: Option<&'e ast::Expr>,
    /// Known once all has been bound.
    pub(crate) order: Order,
}

impl<'e> Selection<'e> {
    pub(crate) fn new(items: Vec<Item<'e>>, sorts: &'e [ast::OrderByExpr], distinct: bool) -> Self {
        Self { items, sorts, distinct, qualify: None, order: Order::default() }
    }

    /// The values of the items, to which it adds those that only ORDER BY names.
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
            // One value that has its name twice, as in SELECT *, a, is not ambiguous.
            let mut earlier = self.items[..index].iter().zip(&values);
            let again = earlier.any(|(other, known)| other.name() == item.name() && known.expr == value.expr);
            let name = if again { String::new() } else { item.name_at(index) };
            Column::plain(name, value.data_type.clone(), value.nullable)
        };
        let columns: Vec<Column> = self.items.iter().zip(&values).enumerate().map(result).collect();
        let results = Context::new(Scope::nameless(&columns), cx.at, cx.time_zone);
        for sort in self.sorts {
            let by = match results.sort_result(sort) {
                Err(_) if number(&sort.expr).is_none() => self.add(cx, sort, &mut values)?,
                by => by?,
            };
            self.order.by.push(by);
        }
        Ok(values)
    }

    /// The condition of QUALIFY, which may name what is selected.
    pub(crate) fn qualified(&self, cx: Context<'_>) -> Result<Option<Value>> {
        let condition = |condition| cx.condition(&self.written_out(cx, condition)?);
        self.qualify.map(condition).transpose()
    }

    /// Sorts by what the result does not name.
    fn add(&mut self, cx: Context<'_>, sort: &ast::OrderByExpr, values: &mut Vec<Value>) -> Result<Sort> {
        let value = Context { scalars: None, ..cx }.bind(&self.written_out(cx, &sort.expr)?)?;
        let by = cx.sort_by(&value, sort)?;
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
            values.push(value);
        }
        Ok(Sort { expr: column(index), ..by })
    }

    /// The expression with the names that SELECT gives written out, as Flink reads it. What is selected stays as it is.
    pub(super) fn written_out(&self, cx: Context<'_>, expr: &ast::Expr) -> Result<ast::Expr> {
        let mut written = expr.clone();
        if self.items.iter().any(|item| matches!(item.expr, ItemExpr::Ast(selected) if selected == expr)) {
            return Ok(written);
        }
        let visited = ast::visit_expressions_mut(&mut written, |part| {
            let ast::Expr::Identifier(name) = &*part else { return ControlFlow::Continue(()) };
            let mut named = self.items.iter().filter(|item| item.name() == Some(name.value.as_str()));
            match (named.next().map(|item| &item.expr), named.next()) {
                (Some(_), Some(_)) => return ControlFlow::Break(name.clone()),
                // A name that stands for itself keeps its place in the script.
                (Some(ItemExpr::Ast(selected)), None) if *selected != part => {
                    *part = ast::Expr::Nested(Box::new((*selected).clone()));
                }
                _ => {}
            }
            ControlFlow::Continue(())
        });
        match visited {
            ControlFlow::Continue(()) => Ok(written),
            ControlFlow::Break(name) => {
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
    /// One expression of ORDER BY over the columns of a result, which it may also name by their numbers.
    pub(crate) fn sort_result(self, sort: &ast::OrderByExpr) -> Result<Sort> {
        let Some(number) = number(&sort.expr) else { return self.sort(sort) };
        let columns = self.scope.columns.len();
        match number.checked_sub(1).filter(|index| *index < columns) {
            Some(index) => self.sort_by(&self.column(index), sort),
            None => Err(invalid(
                start(sort.expr.span(), self.at),
                format!("ORDER BY position {number} is out of range for {columns} columns"),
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
