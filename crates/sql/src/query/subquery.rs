//! Binds `x IN (SELECT …)`, `EXISTS (SELECT …)` and `x > ALL (SELECT …)` in WHERE as semi and anti joins.

use std::sync::Arc;

use datafusion::logical_expr::Operator;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, BinaryOperator, GroupByExpr, Query, Select, SelectItem, SetExpr, Spanned, UnaryOperator};
use sqlparser::tokenizer::Location;
use weir_sql_visit::SyntaxTree;
use weir_types::Result;
use weir_types::graph::JoinKind;
use weir_types::spelling::plural;

use super::binder::{Binder, Source};
use super::count_divisors::CountDivisors;
use super::empty_aggregate::Needed;
use super::hints::{StateTtls, has_join_order, uid_hint};
use super::projection::{looks_around, refuse_exotic};
use super::scalar::is_null_without_rows;
use crate::bind::postgres::numerics::matchable;
use crate::bind::{Context, Relation, Scope, Value, is_subquery};
use crate::error::{invalid, start};
use crate::relations::decorrelate::Correlated;
use crate::relations::join::{filtered, join, with_ttls};
use crate::relations::outer::OuterRow;
use crate::relations::{Column, Rel, column, substitute};

/// An IN, EXISTS, ANY or ALL predicate.
pub(super) struct Asks<'e> {
    /// The value that is compared with the subquery's rows, or `None` for EXISTS.
    pub(super) value: Option<&'e ast::Expr>,
    /// The comparison that a matching row must satisfy, which is equality for IN.
    pub(super) op: Operator,
    pub(super) subquery: &'e Query,
    pub(super) negated: bool,
}

impl Asks<'_> {
    /// Binds the values to compare with the subquery's rows, and checks that there are `columns` of them.
    pub(super) fn wanted(&self, cx: Context<'_>, columns: usize) -> Result<Vec<Value>> {
        let wanted = match self.value {
            None => return Ok(Vec::new()),
            Some(ast::Expr::Tuple(parts)) => parts.iter().map(|part| cx.bind(part)).collect::<Result<Vec<_>>>()?,
            Some(value) => vec![cx.bind(value)?],
        };
        match wanted.len() {
            wanted if wanted != columns => Err(invalid(
                cx.at,
                format!("IN compares {} with a subquery of {}", plural(wanted, "value"), plural(columns, "column")),
            )),
            _ => Ok(wanted),
        }
    }
}

/// A bound subquery, with the conditions that correlate it with the outer rows.
struct Asked {
    rel: Arc<Rel>,
    /// The join conditions, over the outer columns followed by those of `rel`.
    on: Vec<Expr>,
    /// The SELECT list, over the same columns as `on`.
    values: Vec<Value>,
    /// The hints for the join: the state's name, and the TTL of the subquery's rows.
    hints: (Option<String>, Option<u64>),
}

impl Binder<'_> {
    /// Applies the WHERE conjuncts that have no subqueries, and returns the others with the filtered source.
    pub(super) fn filter<'e>(
        &self,
        source: Source,
        condition: Option<&'e ast::Expr>,
        at: Location,
    ) -> Result<(Source, Vec<&'e ast::Expr>)> {
        let mut conditions = Vec::new();
        condition.into_iter().for_each(|condition| split(condition, &mut conditions));
        let (asking, plain): (Vec<_>, Vec<_>) = conditions.into_iter().partition(|condition| has_subquery(condition));
        // Bind the condition unsplit if possible, so that its full nesting depth is checked.
        let plain = if asking.is_empty() { Vec::from_iter(condition) } else { plain };
        let cx = self.context(source.scope(), at);
        let plain = plain.into_iter().map(|condition| Ok(cx.condition(condition)?.expr)).collect::<Result<_>>()?;
        Ok((Source { rel: filtered(source.rel, plain)?, relations: source.relations }, asking))
    }

    /// Applies conditions that contain subqueries. The result may have additional columns.
    pub(super) fn filter_by_subqueries(
        &self,
        source: &Source,
        conditions: &[&ast::Expr],
        at: Location,
    ) -> Result<Arc<Rel>> {
        let mut source = Source { rel: Arc::clone(&source.rel), relations: source.relations.clone() };
        let joins = |condition| asks(condition).filter(|asked| !asked.value.is_some_and(has_subquery));
        for condition in conditions.iter().filter(|condition| joins(condition).is_none()) {
            source.rel = self.compare(&source, condition, at)?;
        }
        for condition in conditions {
            if let Some(asked) = joins(condition) {
                source.rel = self.ask(&source, &asked, start(condition.span(), at))?;
            }
        }
        Ok(source.rel)
    }

    fn ask(&self, source: &Source, asks: &Asks<'_>, at: Location) -> Result<Arc<Rel>> {
        let Asked { rel, mut on, values, hints: (name, ttl_ms) } = self.subquery(source, asks, at)?;
        let kind = if asks.negated { JoinKind::Anti } else { JoinKind::Semi };
        let cx = self.context(source.scope(), at);
        for (wanted, found) in asks.wanted(cx, values.len())?.into_iter().zip(values) {
            let [wanted, found] = matchable([wanted, found], at)?;
            let equal = cx.compared(wanted, asks.op, found)?;
            // An unknown comparison excludes the row for both IN and NOT IN, so the anti join treats it as a match.
            on.push(if asks.negated && equal.nullable { equal.expr.is_not_false() } else { equal.expr });
        }
        Ok(with_ttls(join(kind, Arc::clone(&source.rel), rel, on, name)?, [None, ttl_ms]))
    }

    /// Binds a subquery. If it only filters and projects, its WHERE becomes the join condition.
    fn subquery(&self, outer: &Source, asks: &Asks<'_>, at: Location) -> Result<Asked> {
        let query = asks.subquery;
        let width = outer.rel.columns.len();
        let (binder, row) = self.correlated(outer.scope());
        let joinable = |rel| Correlated { rel, row, knows_nothing: false, at }.joinable(&outer.rel, &column);
        let Some(select) = plain_select(query).filter(|select| !self.catalog.functions.may_aggregate(select)) else {
            let rel = binder.query(query, at)?;
            // For IN, a NULL row has the same effect as no row, so the row for an empty input is not needed.
            let is_needless = asks.value.is_some() && !asks.negated && is_null_without_rows(&rel)?;
            let rel = match is_needless {
                true => self.with_known_empty_result(self.with_empty_aggregates(rel, row, Needed::ValuesIfAny), row),
                false => self.with_empty_aggregates(rel, row, Needed::Values),
            };
            let value = |(index, found): (usize, &Column)| Value::of_column(width + index, found);
            let values = rel.columns.iter().enumerate().map(value).collect();
            let (rel, on) = joinable(rel)?;
            return Ok(Asked { values, rel, on, hints: (None, None) });
        };
        let at = start(select.select_token.0.span, at);
        refuse_exotic(select, at)?;
        let mut inner = binder.from(&select.from, at)?;
        inner.rel = self.with_empty_aggregates(inner.rel, row, Needed::Values);
        let mut ttls = StateTtls::new(select, &self.catalog.remarks)?;
        ttls.give_joins(&mut inner);
        let hints = (uid_hint(&select.optimizer_hints, at)?, ttls.rest()?);
        let (columns, relations) = around(outer.scope(), &inner);
        let cx = self.context(Scope { columns: &columns, relations: &relations }, at);
        let divisors = CountDivisors::after(&outer.rel.columns, &inner.rel);
        let mut on = Vec::new();
        if let Some(condition) = &select.selection {
            let mut condition = cx.condition(condition)?.expr;
            divisors.guard(&mut condition);
            on.push(condition);
        }
        let mut values = Vec::new();
        for item in self.expand(&select.projection, &inner, at)? {
            let mut value = item.bind(cx, width)?;
            value.nullable |= divisors.guard(&mut value.expr);
            values.push(value);
        }
        if row.read_by(&inner.rel).is_empty() {
            return Ok(Asked { rel: inner.rel, on, values, hints });
        }
        // Decorrelate the outer references in FROM and WHERE together. Doing so separately would cause a cross join.
        let within = on.iter().map(|condition| from_within(condition, row, &outer.rel.columns)).collect();
        let (rel, on) = joinable(filtered(inner.rel, within)?)?;
        Ok(Asked { rel, on, values, hints })
    }
}

/// Rewrites an expression over the outer columns followed by the subquery's into one that uses outer references.
pub(super) fn from_within(expr: &Expr, row: OuterRow, around: &[Column]) -> Expr {
    substitute(expr, &mut |index| match index.checked_sub(around.len()) {
        None => row.value(index, &around[index]),
        Some(own) => column(own),
    })
}

/// Returns the outer columns followed by the subquery's, and the relations of both, with the subquery's first.
pub(super) fn around(outer: Scope<'_>, inner: &Source) -> (Vec<Column>, Vec<Relation>) {
    let width = outer.columns.len();
    let columns = outer.columns.iter().chain(&inner.rel.columns).cloned().collect();
    let within = inner.relations.iter().map(|relation| relation.behind(width));
    let around = outer.relations.iter().map(|relation| Relation { depth: relation.depth + 1, ..relation.clone() });
    (columns, within.chain(around).collect())
}

/// Splits a condition into its conjuncts.
fn split<'e>(condition: &'e ast::Expr, into: &mut Vec<&'e ast::Expr>) {
    match condition {
        ast::Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            split(left, into);
            split(right, into);
        }
        ast::Expr::Nested(inner) if matches!(**inner, ast::Expr::BinaryOp { op: BinaryOperator::And, .. }) => {
            split(inner, into)
        }
        other => into.push(other),
    }
}

pub(super) fn asks(condition: &ast::Expr) -> Option<Asks<'_>> {
    match condition {
        ast::Expr::Nested(inner) => asks(inner),
        ast::Expr::UnaryOp { op: UnaryOperator::Not, expr } => {
            asks(expr).map(|asked| Asks { negated: !asked.negated, ..asked })
        }
        ast::Expr::InSubquery { expr, subquery, negated } => {
            Some(Asks { value: Some(expr), op: Operator::Eq, subquery, negated: *negated })
        }
        ast::Expr::Exists { subquery, negated } => {
            Some(Asks { value: None, op: Operator::Eq, subquery, negated: *negated })
        }
        ast::Expr::AnyOp { left, compare_op, right, is_some: _ } => {
            let ast::Expr::Subquery(subquery) = right.as_ref() else { return None };
            let op = comparison(compare_op).filter(|op| compares(left, *op))?;
            Some(Asks { value: Some(left), op, subquery, negated: false })
        }
        // ALL holds if the negated comparison holds for no row.
        ast::Expr::AllOp { left, compare_op, right } => {
            let ast::Expr::Subquery(subquery) = right.as_ref() else { return None };
            let op = comparison(compare_op)?.negate().filter(|op| compares(left, *op))?;
            Some(Asks { value: Some(left), op, subquery, negated: true })
        }
        _ => None,
    }
}

/// Returns whether `op` is supported for `value`. Tuples can only be compared for equality.
fn compares(value: &ast::Expr, op: Operator) -> bool {
    op == Operator::Eq || !matches!(value, ast::Expr::Tuple(_))
}

fn comparison(op: &BinaryOperator) -> Option<Operator> {
    Some(match op {
        BinaryOperator::Eq => Operator::Eq,
        BinaryOperator::NotEq => Operator::NotEq,
        BinaryOperator::Lt => Operator::Lt,
        BinaryOperator::LtEq => Operator::LtEq,
        BinaryOperator::Gt => Operator::Gt,
        BinaryOperator::GtEq => Operator::GtEq,
        _ => return None,
    })
}

/// Returns the query's SELECT if it processes each row independently, so that its WHERE can be moved into the join.
fn plain_select(query: &Query) -> Option<&Select> {
    let Query { with: None, body, order_by: None, limit_clause: None, fetch: None, .. } = query else { return None };
    let SetExpr::Select(select) = body.as_ref() else { return None };
    let ungrouped = matches!(&select.group_by, GroupByExpr::Expressions(groups, _) if groups.is_empty());
    // Nested subqueries need the general binding path.
    let asking = select.selection.iter().chain(selected(select)).any(has_subquery);
    let plain = ungrouped && select.qualify.is_none() && !asking && select.having.is_none() && !select.from.is_empty();
    (plain && !has_join_order(select) && !select.projection.iter().any(|item| looks_around(item, true)))
        .then_some(select)
}

/// Returns the expressions of the SELECT list, skipping wildcards.
pub(super) fn selected(select: &Select) -> impl Iterator<Item = &ast::Expr> {
    select.projection.iter().filter_map(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    })
}

/// Returns whether an expression contains a subquery.
pub(super) fn has_subquery(expr: &ast::Expr) -> bool {
    expr.any_expression(is_subquery)
}
