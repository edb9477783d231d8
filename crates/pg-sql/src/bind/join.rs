//! Binds joins, and merges the columns of `USING` and `NATURAL`.

use std::mem;
use std::sync::Arc;

use sqlparser::ast::{self, JoinConstraint, JoinOperator};
use weir_pg_types::{Error, Result, SqlState, Type};

use super::coerce::common_modifier;
use super::expression::subquery;
use super::from::{Source, check_names};
use super::scope::{Clause, Column, Item, Role, visible_columns};
use super::{Binder, build};
use crate::plan::{Expr, ExprKind, JoinKind, Relation, SubqueryKind};
use crate::syntax::name_parts;

/// The rows that a join returns.
#[derive(Clone, Copy)]
enum Kind {
    Pairs(JoinKind),
    /// As an extension, the rows on the left that have a match, or those that have none.
    Left {
        has_match: bool,
    },
}

fn classify(join: &ast::Join) -> Result<(Kind, Option<&JoinConstraint>)> {
    let (kind, constraint) = match &join.join_operator {
        JoinOperator::CrossJoin(JoinConstraint::None) => return Ok((Kind::Pairs(JoinKind::Inner), None)),
        JoinOperator::Join(constraint) | JoinOperator::Inner(constraint) => (Kind::Pairs(JoinKind::Inner), constraint),
        JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint) => {
            (Kind::Pairs(JoinKind::Left), constraint)
        }
        JoinOperator::Right(constraint) | JoinOperator::RightOuter(constraint) => {
            (Kind::Pairs(JoinKind::Right), constraint)
        }
        JoinOperator::FullOuter(constraint) => (Kind::Pairs(JoinKind::Full), constraint),
        JoinOperator::LeftSemi(constraint) => (Kind::Left { has_match: true }, constraint),
        JoinOperator::LeftAnti(constraint) => (Kind::Left { has_match: false }, constraint),
        _ => return Err(Error::unsupported("this kind of join").with_hint("Use LATERAL or EXISTS.")),
    };
    Ok((kind, Some(constraint)))
}

/// Removes the one column with a name from the columns of one side of a join.
fn take_column(columns: &mut Vec<Column>, name: &str, side: &str) -> Result<Expr> {
    let mut found = columns.extract_if(.., |column| *column.name == *name);
    match (found.next(), found.next()) {
        (Some(column), None) => Ok(column.value),
        (None, _) => Err(SqlState::UNDEFINED_COLUMN
            .error(format!("column \"{name}\" specified in USING clause does not exist in {side} table"))),
        _ => Err(SqlState::AMBIGUOUS_COLUMN
            .error(format!("common column name \"{name}\" appears more than once in {side} table"))),
    }
}

impl Binder<'_> {
    pub(super) fn join(&mut self, mut left: Source, join: &ast::Join) -> Result<Source> {
        let (kind, constraint) = classify(join)?;
        let preceding = self.level.preceding_items.len();
        self.level.preceding_items.append(&mut left.items);
        let mut right = self.factor(&join.relation)?;
        left.items = self.level.preceding_items.split_off(preceding);
        check_names(&left.items, &right.items)?;
        let kind = match kind {
            Kind::Pairs(kind) => kind,
            Kind::Left { has_match } => {
                let mut items = [left.items.as_slice(), &right.items].concat();
                let condition = self.constraint(JoinKind::Inner, constraint, &mut items, left.items.len())?;
                let exists = subquery(build::filter(right.relation, condition), SubqueryKind::Exists, Type::BOOL);
                let condition = if has_match { exists } else { build::not(exists) };
                return Ok(Source { relation: build::filter(left.relation, condition), ..left });
            }
        };
        if matches!(kind, JoinKind::Right | JoinKind::Full) {
            if !right.relation.references().columns.is_disjoint(&left.relation.output_columns()) {
                let message = "the combining JOIN type must be INNER or LEFT for a LATERAL reference";
                return Err(SqlState::INVALID_COLUMN_REFERENCE.error(message));
            }
            left = self.with_presence(left);
        }
        if matches!(kind, JoinKind::Left | JoinKind::Full) {
            right = self.with_presence(right);
        }
        let left_count = left.items.len();
        let mut items = left.items;
        items.extend(right.items);
        let condition = self.constraint(kind, constraint, &mut items, left_count)?;
        let relation =
            Relation::Join { kind, left: Box::new(left.relation), right: Box::new(right.relation), condition };
        Ok(Source { relation, items })
    }

    /// Adds the columns that tell a missing row from one whose values are all NULL. Only a whole-row reference reads
    /// them.
    fn with_presence(&mut self, mut source: Source) -> Source {
        let mut columns = Vec::new();
        for item in source.items.iter_mut().filter(|item| item.name.is_some() && item.presence.is_none()) {
            let first = item.columns.first().and_then(|column| build::column_id(&column.value));
            let primary_key = match first.map(|id| &self.columns[id.0].role) {
                Some(Role::Input { primary_key, .. }) => primary_key.clone(),
                _ => [].into(),
            };
            let id =
                self.new_column(&Type::BOOL, Role::Input { item: item.name.clone(), name: "*".into(), primary_key });
            item.presence = Some(id);
            columns.push((id, build::boolean(true)));
        }
        Source { relation: build::project(source.relation, columns), ..source }
    }

    /// Returns the condition of a join, whose left side has the first `left_count` of the `items`.
    fn constraint(
        &mut self,
        kind: JoinKind,
        constraint: Option<&JoinConstraint>,
        items: &mut Vec<Item>,
        left_count: usize,
    ) -> Result<Expr> {
        let (left, right) = items.split_at(left_count);
        let names: Vec<Arc<str>> = match constraint {
            None => return Ok(build::boolean(true)),
            // As an extension, this is a cross join.
            Some(JoinConstraint::None) if kind == JoinKind::Inner => return Ok(build::boolean(true)),
            Some(JoinConstraint::None) => {
                return Err(SqlState::SYNTAX_ERROR.error("syntax error: JOIN needs ON or USING"));
            }
            Some(JoinConstraint::On(condition)) => {
                mem::swap(&mut self.level.items, items);
                let condition = self.expr_in(Clause::Join, condition)?;
                mem::swap(&mut self.level.items, items);
                return self.require(condition, &Type::BOOL, "JOIN/ON");
            }
            Some(JoinConstraint::Using(names)) => names.iter().map(|name| name_parts(name).join(".").into()).collect(),
            Some(JoinConstraint::Natural) => {
                let names = visible_columns(left).map(|column| Arc::clone(&column.name));
                names.filter(|name| visible_columns(right).any(|column| column.name == *name)).collect()
            }
        };
        let sides = [left, right].map(|side| visible_columns(side).cloned().collect());
        let (columns, condition) = self.merge(kind, names, sides)?;
        items.iter_mut().for_each(|item| item.is_merged = true);
        items.retain(|item| item.name.is_some());
        items.push(Item { columns, ..Item::default() });
        Ok(condition)
    }

    /// Returns the columns of a join on the equality of the columns with these `names`, and its condition.
    fn merge(
        &mut self,
        kind: JoinKind,
        names: Vec<Arc<str>>,
        [mut left, mut right]: [Vec<Column>; 2],
    ) -> Result<(Vec<Column>, Expr)> {
        let mut columns: Vec<Column> = Vec::new();
        let mut conditions = Vec::new();
        for name in names {
            if columns.iter().any(|column| column.name == name) {
                return Err(SqlState::DUPLICATE_COLUMN
                    .error(format!("column name \"{name}\" appears more than once in USING clause")));
            }
            let left_value = take_column(&mut left, &name, "left")?;
            let right_value = take_column(&mut right, &name, "right")?;
            conditions.push(self.operator("=", left_value.clone(), right_value.clone())?);
            let left_type = left_value.data_type.clone();
            let (mut values, data_type) = self.unify("JOIN/USING", vec![left_value, right_value])?;
            let modifier = common_modifier(&values);
            let value = match kind {
                JoinKind::Full => Expr { kind: ExprKind::Coalesce(values), data_type, modifier },
                JoinKind::Right => values.remove(1),
                JoinKind::Inner if left_type != data_type => values.remove(1),
                JoinKind::Inner | JoinKind::Left => values.remove(0),
            };
            columns.push(Column { name, value });
        }
        columns.extend(left.into_iter().chain(right));
        Ok((columns, build::and(conditions)))
    }
}
