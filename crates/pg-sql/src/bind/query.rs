//! Binds queries: their set operations, `VALUES` lists and limits.

use std::sync::Arc;

use sqlparser::ast::{self, LimitClause, OrderByExpr, OrderByKind, SetExpr, SetQuantifier};
use weir_pg_types::{Error, Modifier, Result, SqlState, Type, resolve};

use super::coerce::{check_comparable, common_modifier, is_unknown, types_of};
use super::scope::{Clause, Column, Item, Role};
use super::select::Target;
use super::{Binder, build};
use crate::plan::{ColumnId, Expr, Operand, Relation, SetOperator};
use crate::syntax::is_moved_count;

const READ_ONLY_SQL_TRANSACTION: SqlState = SqlState("25006");

/// The result of a query.
pub(super) struct Rows {
    pub(super) relation: Relation,
    /// Each value is a column of the relation, or a literal or a parameter whose type is still `unknown`.
    pub(super) columns: Vec<Column>,
}

impl Rows {
    /// Returns the columns of the relation, once all of them have a type.
    pub(super) fn ids(&self) -> Vec<ColumnId> {
        self.columns.iter().filter_map(|column| build::column_id(&column.value)).collect()
    }

    pub(super) fn types(&self) -> Vec<Type> {
        types_of(self.columns.iter().map(|column| &column.value))
    }

    pub(super) fn into_operand(self) -> Operand {
        Operand { columns: self.ids(), input: self.relation }
    }
}

/// The clauses after the body of a query.
#[derive(Clone, Copy, Default)]
pub(super) struct Tail<'s> {
    pub(super) order: &'s [OrderByExpr],
    limit: Option<&'s LimitClause>,
    fetch: Option<&'s ast::Fetch>,
}

impl<'s> Tail<'s> {
    pub(super) fn of(query: &'s ast::Query) -> Result<Self> {
        if !query.locks.is_empty() || query.for_clause.is_some() {
            return Err(READ_ONLY_SQL_TRANSACTION
                .error("cannot lock the rows of a read-only table")
                .with_hint("Omit FOR."));
        }
        let order = match query.order_by.as_ref().map(|order| &order.kind) {
            None => &[],
            Some(OrderByKind::Expressions(keys)) => keys.as_slice(),
            Some(OrderByKind::All(_)) => return Err(Error::unsupported("ORDER BY ALL")),
        };
        Ok(Self { order, limit: query.limit_clause.as_ref(), fetch: query.fetch.as_ref() })
    }

    pub(super) fn is_empty(self) -> bool {
        self.order.is_empty() && self.limit.is_none() && self.fetch.is_none()
    }
}

impl Binder<'_> {
    pub(super) fn query(&mut self, query: &ast::Query) -> Result<Rows> {
        self.count_relation()?;
        let definitions = self.define_ctes(query.with.as_ref())?;
        let rows = self.body(&query.body, Tail::of(query)?)?;
        Ok(Rows { relation: self.close_ctes(definitions, rows.relation), ..rows })
    }

    pub(super) fn body(&mut self, body: &SetExpr, tail: Tail<'_>) -> Result<Rows> {
        let rows = match body {
            SetExpr::Select(select) => return self.select(select, tail),
            // The clauses after the parentheses belong to the query inside, so they can use its tables.
            SetExpr::Query(query) if query.with.is_none() && Tail::of(query)?.is_empty() => {
                return self.body(&query.body, tail);
            }
            SetExpr::Query(query) => self.query(query)?,
            SetExpr::Values(values) => {
                let earlier = self.counts.collations;
                let rows = self.values(values)?;
                self.counts.collations.add_columns(self.counts.collations.has_grown_since(earlier));
                rows
            }
            SetExpr::SetOperation { left, op: operator, set_quantifier, right } => {
                let left = self.body(left, Tail::default())?;
                let right = self.body(right, Tail::default())?;
                let (quantifier, [left, right]) = match (operator, set_quantifier) {
                    (ast::SetOperator::Union, SetQuantifier::AllByName) => (SetQuantifier::All, align([left, right])?),
                    (ast::SetOperator::Union, SetQuantifier::ByName | SetQuantifier::DistinctByName) => {
                        (SetQuantifier::Distinct, align([left, right])?)
                    }
                    _ => (*set_quantifier, [left, right]),
                };
                self.set_operation(*operator, is_all(quantifier)?, left, right)?
            }
            _ => return Err(Error::unsupported("a statement that changes rows within a query")),
        };
        if tail.is_empty() { Ok(rows) } else { self.sort_and_limit(rows, tail) }
    }

    /// As an extension, `ORDER BY` after a set operation can compute values from the columns of its result.
    fn sort_and_limit(&mut self, rows: Rows, tail: Tail<'_>) -> Result<Rows> {
        let Rows { relation, columns } = self.resolve_unknown_columns(rows)?;
        self.enter_level();
        self.level.clause = Clause::Select;
        let mut targets: Vec<Target<'_>> = columns.iter().cloned().map(Target::from).collect();
        self.level.items = vec![self.expose(Item { columns, ..Item::default() }, &[])];
        let ordering = self.ordering(tail.order, None, &mut targets)?;
        let relation = self.evaluate(relation, None, [None, None], &mut targets)?;
        let rows = self.finish(relation, targets, ordering, tail)?;
        self.leave_level();
        Ok(rows)
    }

    fn values(&mut self, values: &ast::Values) -> Result<Rows> {
        self.enter_level();
        self.level.clause = Clause::Values;
        let mut lists: Vec<Vec<Expr>> = Vec::new();
        for (index, row) in values.rows.iter().enumerate() {
            let row = self.row_values(row)?;
            if index == 0 {
                lists.resize(row.len(), Vec::new());
            } else if row.len() != lists.len() {
                return Err(SqlState::SYNTAX_ERROR.error("VALUES lists must all be the same length"));
            }
            lists.iter_mut().zip(row).for_each(|(list, value)| list.push(value));
        }
        let mut rows = vec![Vec::new(); values.rows.len()];
        let mut columns = Vec::new();
        for (index, list) in lists.into_iter().enumerate() {
            let (list, data_type) = self.unify("VALUES", list)?;
            columns.push(self.fresh_column(format!("column{}", index + 1).into(), &data_type, common_modifier(&list)));
            rows.iter_mut().zip(list).for_each(|(row, value)| row.push(value));
        }
        self.leave_level();
        Ok(rows_of(columns, |columns| Relation::Values { columns, rows }))
    }

    pub(super) fn fresh_column(&mut self, name: Arc<str>, data_type: &Type, modifier: Option<Modifier>) -> Column {
        let id = self.new_column(data_type, Role::Internal);
        Column { name, value: Expr { modifier, ..self.reference(id) } }
    }

    /// Returns the types of the result of a set operation.
    pub(super) fn common_types(construct: &str, left: &Rows, right: &Rows) -> Result<Vec<Type>> {
        if left.columns.len() != right.columns.len() {
            return Err(
                SqlState::SYNTAX_ERROR.error(format!("each {construct} query must have the same number of columns"))
            );
        }
        left.types()
            .into_iter()
            .zip(right.types())
            .map(|(left, right)| resolve::common_type(construct, &[left, right]))
            .collect()
    }

    /// Returns new columns for the combined rows of two operands that have the same types.
    pub(super) fn combined_columns(&mut self, left: &Rows, right: &Rows) -> Vec<Column> {
        let combine = |(left, right): (&Column, &Column)| {
            self.fresh_column(
                Arc::clone(&left.name),
                &left.value.data_type,
                common_modifier([&left.value, &right.value]),
            )
        };
        left.columns.iter().zip(&right.columns).map(combine).collect()
    }

    fn set_operation(&mut self, written: ast::SetOperator, is_all: bool, left: Rows, right: Rows) -> Result<Rows> {
        let types = Self::common_types(&written.to_string(), &left, &right)?;
        let operator = match (written, is_all) {
            (ast::SetOperator::Union, _) => SetOperator::UnionAll,
            (ast::SetOperator::Intersect, false) => SetOperator::Intersect,
            (ast::SetOperator::Intersect, true) => SetOperator::IntersectAll,
            (ast::SetOperator::Except | ast::SetOperator::Minus, false) => SetOperator::Except,
            (ast::SetOperator::Except | ast::SetOperator::Minus, true) => SetOperator::ExceptAll,
        };
        let is_union = operator == SetOperator::UnionAll;
        if !(is_union && is_all) {
            types.iter().try_for_each(|data_type| check_comparable(data_type, "equality"))?;
        }
        let left = self.cast_columns(left, &types)?;
        let right = self.cast_columns(right, &types)?;
        let columns = self.combined_columns(&left, &right);
        let mut operands = match left.into_operand() {
            Operand { input: Relation::SetOperation { operator: SetOperator::UnionAll, operands, .. }, .. }
                if is_union =>
            {
                operands
            }
            operand => vec![operand],
        };
        operands.push(right.into_operand());
        let mut rows = rows_of(columns, |columns| Relation::SetOperation { operator, operands, columns });
        if is_union && !is_all {
            let keys = rows.columns.iter().map(|column| column.value.clone()).collect();
            rows.relation = Relation::Distinct { input: Box::new(rows.relation), keys };
        }
        Ok(rows)
    }

    pub(super) fn cast_columns(&mut self, mut rows: Rows, types: &[Type]) -> Result<Rows> {
        let mut projected = Vec::new();
        for (column, target) in
            rows.columns.iter_mut().zip(types).filter(|(column, target)| column.value.data_type != **target)
        {
            let value = self.coerce(column.value.clone(), target)?;
            let (id, reference) = self.column_for(&value);
            column.value = reference;
            projected.push((id, value));
        }
        Ok(Rows { relation: build::project(rows.relation, projected), ..rows })
    }

    pub(super) fn resolve_unknown_columns(&mut self, rows: Rows) -> Result<Rows> {
        if !rows.columns.iter().any(|column| is_unknown(&column.value)) {
            return Ok(rows);
        }
        let types = rows.columns.iter().map(|column| Ok(self.resolve_unknown(column.value.clone())?.data_type));
        let types = types.collect::<Result<Vec<_>>>()?;
        self.cast_columns(rows, &types)
    }

    /// Applies `OFFSET`, `LIMIT` and `FETCH` to rows that are ordered by `sorted_values`.
    pub(super) fn limit(&mut self, input: Relation, tail: Tail<'_>, sorted_values: Vec<Expr>) -> Result<Relation> {
        let invalid = |message: &str| Err(SqlState::SYNTAX_ERROR.error(message));
        let (count, offset) = match tail.limit {
            None => (None, None),
            Some(LimitClause::LimitOffset { limit, offset, .. }) => {
                (limit.as_ref(), offset.as_ref().map(|offset| &offset.value))
            }
            Some(LimitClause::OffsetCommaLimit { .. }) => return invalid("LIMIT #,# syntax is not supported"),
        };
        let offset = offset.map(|offset| self.row_count(offset, "OFFSET")).transpose()?;
        let count = match (count, tail.fetch) {
            (_, Some(fetch)) if fetch.percent => return invalid("syntax error at or near \"PERCENT\""),
            (_, Some(fetch)) if fetch.with_ties && sorted_values.is_empty() => {
                return invalid("WITH TIES cannot be specified without ORDER BY clause");
            }
            (None, None) => None,
            (None, Some(ast::Fetch { quantity: None, .. })) => Some(build::constant(1, Type::INT8)),
            (None, Some(ast::Fetch { quantity: Some(count), .. })) => Some(self.row_count(count, "LIMIT")?),
            (Some(_), Some(fetch)) if !fetch.quantity.as_ref().is_some_and(is_moved_count) => {
                return invalid("multiple LIMIT clauses not allowed");
            }
            (Some(count), _) => Some(self.row_count(count, "LIMIT")?),
        };
        if offset.is_none() && count.is_none() {
            return Ok(input);
        }
        let ties = if tail.fetch.is_some_and(|fetch| fetch.with_ties) { sorted_values } else { Vec::new() };
        Ok(Relation::Limit { input: Box::new(input), offset, count, ties })
    }

    fn row_count(&mut self, count: &ast::Expr, construct: &str) -> Result<Expr> {
        let count = self.row_independent(count, construct)?;
        self.require(count, &Type::INT8, construct)
    }
}

/// Returns the rows of a relation that defines these columns.
pub(super) fn rows_of(columns: Vec<Column>, relation: impl FnOnce(Vec<ColumnId>) -> Relation) -> Rows {
    Rows { relation: relation(columns.iter().filter_map(|column| build::column_id(&column.value)).collect()), columns }
}

/// As an extension, gives both operands of `UNION BY NAME` all columns in one order. A missing column is NULL.
fn align(operands: [Rows; 2]) -> Result<[Rows; 2]> {
    let mut names: Vec<Arc<str>> = Vec::new();
    for Rows { columns, .. } in &operands {
        for (position, Column { name, .. }) in columns.iter().enumerate() {
            if columns[..position].iter().any(|earlier| earlier.name == *name) {
                return Err(
                    SqlState::AMBIGUOUS_COLUMN.error(format!("column \"{name}\" of UNION BY NAME is ambiguous"))
                );
            }
            if !names.contains(name) {
                names.push(Arc::clone(name));
            }
        }
    }
    Ok(operands.map(|rows| {
        let column = |name: &Arc<str>| {
            let own = rows.columns.iter().find(|column| column.name == *name).cloned();
            own.unwrap_or_else(|| Column { name: Arc::clone(name), value: build::null(Type::UNKNOWN) })
        };
        Rows { columns: names.iter().map(column).collect(), ..rows }
    }))
}

pub(super) fn is_all(quantifier: SetQuantifier) -> Result<bool> {
    match quantifier {
        SetQuantifier::All => Ok(true),
        SetQuantifier::Distinct | SetQuantifier::None => Ok(false),
        _ => Err(Error::unsupported("this set operation BY NAME").with_hint("List the columns in the same order.")),
    }
}
