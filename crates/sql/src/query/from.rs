//! Binds the FROM clause, joining its relations in the written order.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, JoinConstraint, JoinOperator, ObjectName, Spanned, TableFactor, TableWithJoins};
use sqlparser::tokenizer::Location;
use weir_pg_types::arrow::type_of;
use weir_types::Result;
use weir_types::graph::JoinKind;

use super::binder::{Binder, Source, both, combined, relations};
use super::lateral::is_lateral;
use super::lookup::is_each;
use super::subquery::has_subquery;
use super::unnest::unnested;
use crate::bind::postgres::check_comparable;
use crate::bind::postgres::numerics::matchable;
use crate::bind::{Context, Relation, Scope, Value};
use crate::error::{invalid, refuse_if, start, unsupported};
use crate::relations::{Column, Kind, Rel, column};
use crate::syntax::dialect::Rules;

impl Binder<'_> {
    /// Binds `FROM a, b JOIN c ON …`.
    pub(crate) fn from(&self, from: &[TableWithJoins], at: Location) -> Result<Source> {
        let mut all: Option<Source> = None;
        for tables in from {
            all = Some(match all {
                Some(left) if is_each(&tables.relation) && tables.joins.is_empty() => {
                    self.each_row(left, &tables.relation, None, at)?
                }
                Some(left) if matches!(&tables.relation, TableFactor::Function { name, .. } if name.to_string().eq_ignore_ascii_case("TABLE")) => {
                    self.with_joins(self.each_row(left, &tables.relation, None, at)?, &tables.joins, at)?
                }
                Some(left) if is_lateral(&tables.relation) && tables.joins.is_empty() => {
                    self.lateral(left, &tables.relation, (JoinKind::Inner, &JoinConstraint::None), at)?
                }
                Some(left) => combined(JoinKind::Inner, left, self.joined(tables, at)?, Vec::new())?,
                None => self.joined(tables, at)?,
            });
        }
        Ok(all.unwrap_or_else(|| self.nothing()))
    }

    /// Binds `a JOIN b ON … JOIN c USING (…)`.
    pub(crate) fn joined(&self, tables: &TableWithJoins, at: Location) -> Result<Source> {
        let TableWithJoins { relation, joins } = tables;
        let source = match unnested(relation, at)? {
            // A leading UNNEST has no left input, so it is applied to a single empty row.
            Some(array) => self.unnest(self.nothing(), &array, false, None)?,
            None => self.factor(relation, at)?,
        };
        self.with_joins(source, joins, at)
    }

    fn with_joins(&self, mut source: Source, joins: &[ast::Join], at: Location) -> Result<Source> {
        for ast::Join { relation, global, join_operator } in joins {
            let at = start(relation.span(), at);
            refuse_if(*global, at, "GLOBAL JOIN", "Leave GLOBAL out.")?;
            source = self.with_time_of_version(source, relation, at);
            if is_each(relation) && !self.is_of_event_time(&source, relation, at)? {
                source = self.each_row(source, relation, Some(join_operator), at)?;
                continue;
            }
            let (kind, constraint) = kind_of(join_operator, at)?;
            if matches!(relation, TableFactor::Table { version: Some(_), .. }) {
                source = self.join_version(kind, source, relation, constraint, at)?;
                continue;
            }
            if is_lateral(relation) {
                source = self.lateral(source, relation, (kind, constraint), at)?;
                continue;
            }
            let right = self.factor(relation, at)?;
            source = self.join_on(kind, source, right, constraint, at)?;
        }
        Ok(source)
    }

    /// Returns a source with one row and no columns.
    pub(super) fn nothing(&self) -> Source {
        Source { rel: self.single_row(), relations: Vec::new() }
    }

    fn join_on(
        &self,
        kind: JoinKind,
        left: Source,
        right: Source,
        constraint: &JoinConstraint,
        at: Location,
    ) -> Result<Source> {
        match constraint {
            JoinConstraint::None => combined(kind, left, right, Vec::new()),
            JoinConstraint::On(condition) => {
                if has_subquery(condition) {
                    return self.join_asking(kind, [left, right], condition, at);
                }
                let columns = both(&left, &right);
                let relations = relations(&left, &right);
                let scope = Scope { columns: &columns, relations: &relations };
                let on = self.context(scope, start(condition.span(), at)).condition(condition)?.expr;
                combined(kind, left, right, vec![on])
            }
            JoinConstraint::Using(_) | JoinConstraint::Natural => {
                self.join_using(kind, [left, right], constraint, at, |left, right, on| combined(kind, left, right, on))
            }
        }
    }

    /// Binds a `USING` or `NATURAL` join, which equates and merges same-named columns. `combine` builds the join
    /// itself.
    pub(super) fn join_using(
        &self,
        kind: JoinKind,
        [left, right]: [Source; 2],
        constraint: &JoinConstraint,
        at: Location,
        combine: impl FnOnce(Source, Source, Vec<Expr>) -> Result<Source>,
    ) -> Result<Source> {
        let names: Vec<(String, Location)> = match constraint {
            JoinConstraint::Using(names) => names.iter().map(|name| plain_name(name, at)).collect::<Result<_>>()?,
            _ => {
                let in_right = |name: &&String| right.rel.columns.iter().any(|column| column.name == **name);
                let names = left.all_columns().into_iter().map(|index| &left.rel.columns[index].name);
                names.filter(in_right).map(|name| (name.clone(), at)).collect()
            }
        };
        let columns = both(&left, &right);
        let width = left.rel.columns.len();
        let value = |index: usize| Value::new(column(index), columns[index].data_type.clone(), columns[index].nullable);
        let mut on = Vec::new();
        let mut merged = Vec::new();
        for (name, at) in names {
            let of = |source: &Source| Context::new(source.scope(), at, self.time_zone).column_named(&name);
            let one = of(&left)?;
            let other = width + of(&right)?;
            let cx = self.context(Scope::nameless(&columns), at);
            check_comparable(columns[one].lossy_type.or(columns[other].lossy_type), at)?;
            let [left_key, right_key] = matchable([value(one), value(other)], at)?;
            on.push(cx.equal(left_key, right_key)?.expr);
            merged.push((name, one, other, at));
        }
        let mut source = combine(left, right, on)?;
        if merged.is_empty() {
            return Ok(source);
        }
        let mut standing = Vec::with_capacity(merged.len());
        let mut hides = Vec::new();
        let mut added: Vec<(Expr, Column)> = Vec::new();
        for (name, one, other, at) in merged {
            hides.extend([one, other]);
            let [left_type, right_type] = [one, other].map(|index| type_of(&columns[index].data_type).0);
            // PostgreSQL gives the merged column the common type. Among integers and among strings, that changes no result.
            let are_both =
                |test: fn(&DataType) -> bool| [one, other].iter().all(|index| test(&columns[*index].data_type));
            let is_converted = self.rules == Rules::Postgres
                && left_type != right_type
                && !are_both(DataType::is_integer)
                && !are_both(DataType::is_string);
            standing.push(match kind {
                _ if kind == JoinKind::Full || is_converted => {
                    let columns = &source.rel.columns;
                    let value = |index: usize| Value::new(column(index), columns[index].data_type.clone(), true);
                    let cx = self.context(Scope::nameless(columns), at);
                    let either = cx.coalesce(vec![value(one), value(other)])?;
                    let lossy_type = columns[one].lossy_type.or(columns[other].lossy_type);
                    added.push((
                        either.expr,
                        Column { lossy_type, ..Column::plain(name, either.data_type, either.nullable) },
                    ));
                    columns.len() + added.len() - 1
                }
                JoinKind::Right => other,
                _ => one,
            });
        }
        if !added.is_empty() {
            let input = source.rel;
            let mut exprs: Vec<Expr> = (0..input.columns.len()).map(column).collect();
            let mut columns = input.columns.clone();
            for (expr, column) in added {
                exprs.push(expr);
                columns.push(column);
            }
            source.rel = Arc::new(Rel { kind: Kind::Calc { input, predicate: None, exprs }, columns });
        }
        source.relations.insert(0, Relation { hides, ..Relation::new(None, standing) });
        Ok(source)
    }
}

fn kind_of(operator: &JoinOperator, at: Location) -> Result<(JoinKind, &JoinConstraint)> {
    Ok(match operator {
        JoinOperator::Join(constraint) | JoinOperator::Inner(constraint) => match constraint {
            JoinConstraint::None => {
                return Err(
                    invalid(at, "JOIN without ON").with_hint("Write JOIN t ON …, or CROSS JOIN t for all pairs.")
                );
            }
            constraint => (JoinKind::Inner, constraint),
        },
        JoinOperator::CrossJoin(constraint) => (JoinKind::Inner, constraint),
        JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint) => (JoinKind::Left, constraint),
        JoinOperator::Right(constraint) | JoinOperator::RightOuter(constraint) => (JoinKind::Right, constraint),
        JoinOperator::FullOuter(constraint) => (JoinKind::Full, constraint),
        JoinOperator::Semi(_) | JoinOperator::LeftSemi(_) | JoinOperator::RightSemi(_) => {
            return Err(unsupported(at, "SEMI JOIN", "Write WHERE x IN (SELECT …) or WHERE EXISTS (SELECT …)."));
        }
        JoinOperator::Anti(_) | JoinOperator::LeftAnti(_) | JoinOperator::RightAnti(_) => {
            return Err(unsupported(at, "ANTI JOIN", "Write WHERE NOT EXISTS (SELECT …)."));
        }
        _ => return Err(unsupported(at, "this form of JOIN", "Write INNER, LEFT, RIGHT, FULL or CROSS JOIN.")),
    })
}

fn plain_name(name: &ObjectName, at: Location) -> Result<(String, Location)> {
    match name.0.as_slice() {
        [part] => match part.as_ident() {
            Some(ident) => Ok((ident.value.clone(), start(ident.span, at))),
            None => Err(unsupported(at, format!("the column name {name}"), "Use a plain name.")),
        },
        _ => Err(invalid(at, format!("USING requires unqualified column names, not {name}"))),
    }
}
