//! Binds `GROUP BY`, and rewrites the expressions above it in terms of its keys.

use std::mem;

use sqlparser::ast::{Expr as Syntax, GroupByExpr};
use weir_pg_types::{Body, Comparison, Error, Result, SqlState, Type};

use super::coerce::check_comparable;
use super::scope::{Clause, Role};
use super::select::{TOO_MANY_COLUMNS, Target, check_width};
use super::{Binder, build};
use crate::plan::{ColumnId, Expr, ExprKind, Relation};
use crate::syntax::Form;

const CUBE_ELEMENTS_MAX: usize = 12;
const GROUPING_SETS_MAX: usize = 4096;

/// Grouping sets, each with positions of keys.
type Sets = Vec<Vec<usize>>;

/// The keys by which the rows of a level are grouped.
pub(super) struct Grouping {
    pub(super) keys: Vec<(ColumnId, Expr)>,
    sets: Sets,
}

impl Default for Grouping {
    /// Returns the one group of a query that has aggregates without `GROUP BY`.
    fn default() -> Self {
        Self { keys: Vec::new(), sets: vec![Vec::new()] }
    }
}

impl Grouping {
    fn position(&self, expr: &Expr) -> Option<usize> {
        self.keys.iter().position(|(_, key)| build::is_same(key, expr))
    }

    fn is_in_every_set(&self, column: ColumnId) -> bool {
        let position = self.keys.iter().position(|(_, key)| build::column_id(key) == Some(column));
        position.is_some_and(|position| self.sets.iter().all(|set| set.contains(&position)))
    }
}

fn check_set_count(count: usize) -> Result<()> {
    if count > GROUPING_SETS_MAX {
        let message = format!("too many grouping sets present (maximum {GROUPING_SETS_MAX})");
        return Err(SqlState::STATEMENT_TOO_COMPLEX.error(message));
    }
    Ok(())
}

/// Returns the union of each set on the left with each set on the right.
fn product(left: &Sets, right: &Sets) -> Result<Sets> {
    check_set_count(left.len() * right.len())?;
    let union = |left: &Vec<usize>, right: &Vec<usize>| {
        let mut set = [left.as_slice(), right].concat();
        set.sort_unstable();
        set.dedup();
        set
    };
    Ok(left.iter().flat_map(|left| right.iter().map(move |right| union(left, right))).collect())
}

impl Binder<'_> {
    pub(super) fn group_by(&mut self, clause: &GroupByExpr, targets: &mut [Target<'_>]) -> Result<Option<Grouping>> {
        let mut grouping = Grouping::default();
        match clause {
            GroupByExpr::Expressions(elements, _) if elements.is_empty() => return Ok(None),
            GroupByExpr::Expressions(elements, _) => {
                for element in elements {
                    let sets = self.grouping_sets(element, targets, &mut grouping)?;
                    grouping.sets = product(&grouping.sets, &sets)?;
                    self.count_expressions(grouping.sets.iter().map(Vec::len).sum())?;
                }
            }
            // As an extension, ALL stands for the select list without its aggregates.
            GroupByExpr::All(_) => {
                let depth = self.depth();
                for target in targets.iter().filter(|target| target.name.is_some()) {
                    if self.uses(&target.value, depth, |role| matches!(role, Role::Input { .. } | Role::Set))
                        && !self.uses(&target.value, depth, |role| matches!(role, Role::Aggregate | Role::Window))
                    {
                        let position = self.add_key(target.value.clone(), &mut grouping)?;
                        grouping.sets = product(&grouping.sets, &vec![vec![position]])?;
                    }
                }
            }
        }
        Ok(Some(grouping))
    }

    fn grouping_sets(&mut self, element: &Syntax, targets: &mut [Target<'_>], grouping: &mut Grouping) -> Result<Sets> {
        let form = if let Syntax::Function(function) = element { Form::of(function) } else { None };
        let Some((form @ (Form::Rollup | Form::Cube | Form::GroupingSets), operands)) = form else {
            return Ok(vec![self.grouping_set(element, targets, grouping)?]);
        };
        if form == Form::Cube && operands.len() > CUBE_ELEMENTS_MAX {
            return Err(TOO_MANY_COLUMNS.error(format!("CUBE is limited to {CUBE_ELEMENTS_MAX} elements")));
        }
        let mut sets = if form == Form::GroupingSets { Vec::new() } else { vec![Vec::new()] };
        for operand in operands {
            if form == Form::GroupingSets {
                sets.extend(self.grouping_sets(operand, targets, grouping)?);
            } else {
                let set = self.grouping_set(operand, targets, grouping)?;
                let extended = if form == Form::Cube { sets.clone() } else { sets[..1].to_vec() };
                sets.splice(..0, product(&extended, &vec![set])?);
            }
            check_set_count(sets.len())?;
        }
        Ok(sets)
    }

    /// Binds an expression, or a list of them in parentheses.
    fn grouping_set(
        &mut self,
        element: &Syntax,
        targets: &mut [Target<'_>],
        grouping: &mut Grouping,
    ) -> Result<Vec<usize>> {
        if let Syntax::Tuple(elements) = element {
            check_width(elements.len())?;
            let sets = elements.iter().map(|element| self.grouping_set(element, targets, grouping));
            return Ok(sets.collect::<Result<Vec<_>>>()?.concat());
        }
        let Some(index) = self.find_target(element, targets, Clause::GroupBy)? else {
            let key = self.expr_in(Clause::GroupBy, element)?;
            let key = self.resolve_unknown(key)?;
            return Ok(vec![self.add_key(key, grouping)?]);
        };
        let key = self.resolve_unknown(targets[index].value.clone())?;
        for id in key.references().columns {
            let column = &self.columns[id.0];
            if column.depth == self.depth() {
                Clause::GroupBy.check(&column.role)?;
            }
        }
        targets[index].value = key.clone();
        targets[index].key = Some(self.add_key(key, grouping)?);
        Ok(targets[index].key.into_iter().collect())
    }

    fn add_key(&mut self, key: Expr, grouping: &mut Grouping) -> Result<usize> {
        check_comparable(&key.data_type, "equality")?;
        check_width(grouping.keys.len())?;
        Ok(grouping.position(&key).unwrap_or_else(|| {
            grouping.keys.push((self.column_for(&key).0, key));
            grouping.keys.len() - 1
        }))
    }

    /// Replaces the keys in an expression by their columns, and fails if it uses any other column of the input.
    pub(super) fn regroup(&mut self, expr: &mut Expr, grouping: &mut Grouping) -> Result<()> {
        // A constant keeps its value in a grouping set that lacks an equal key.
        if matches!(expr.kind, ExprKind::Constant(_) | ExprKind::Parameter(_)) {
            return Ok(());
        }
        if let Some(position) = grouping.position(expr) {
            expr.kind = ExprKind::Column(grouping.keys[position].0);
            return Ok(());
        }
        if let ExprKind::Column(id) = expr.kind {
            return self.regroup_column(id, expr, grouping);
        }
        if let ExprKind::Subquery(subquery) = &mut expr.kind {
            self.regroup_relation(&mut subquery.input, grouping)?;
        }
        expr.operands_mut().into_iter().try_for_each(|operand| self.regroup(operand, grouping))
    }

    pub(super) fn regroup_relation(&mut self, relation: &mut Relation, grouping: &mut Grouping) -> Result<()> {
        relation.inputs_mut().into_iter().try_for_each(|input| self.regroup_relation(input, grouping))?;
        relation.expressions_mut().into_iter().try_for_each(|expr| self.regroup(expr, grouping))
    }

    /// A column has one value in each group if the primary key of its table is grouped, so it becomes a further key.
    fn regroup_column(&mut self, id: ColumnId, expr: &mut Expr, grouping: &mut Grouping) -> Result<()> {
        let column = &self.columns[id.0];
        let Role::Input { item, name, primary_key } = &column.role else { return Ok(()) };
        if column.depth != self.depth() {
            return Ok(());
        }
        if primary_key.is_empty() || !primary_key.iter().all(|part| grouping.is_in_every_set(*part)) {
            let item = item.as_ref().map(|item| format!("{item}.")).unwrap_or_default();
            let message = format!(
                "column \"{item}{name}\" must appear in the GROUP BY clause or be used in an aggregate function"
            );
            return Err(SqlState::GROUPING_ERROR.error(message));
        }
        let (key, reference) = self.column_for(expr);
        grouping.sets.iter_mut().for_each(|set| set.push(grouping.keys.len()));
        grouping.keys.push((key, mem::replace(expr, reference)));
        Ok(())
    }

    /// Groups the rows, and computes the aggregates of the level and its calls of `GROUPING`.
    pub(super) fn aggregate(&mut self, input: Relation, mut grouping: Grouping) -> Result<Relation> {
        let mut calls = mem::take(&mut self.level.aggregates);
        for (_, aggregate) in &mut calls {
            if let (Body::OrderedSet(_), [direct @ .., _]) =
                (&aggregate.call.function.body, &mut aggregate.call.arguments[..])
            {
                direct.iter_mut().try_for_each(|argument| self.regroup(argument, &mut grouping))?;
            }
        }
        let groupings = mem::take(&mut self.level.groupings);
        let mut set_index = None;
        let mut masks = Vec::new();
        for (id, keys) in groupings {
            let index = *set_index.get_or_insert_with(|| self.new_column(&Type::INT4, Role::Internal));
            masks.push((id, missing_keys(&keys, &grouping, &self.reference(index))?));
        }
        let Grouping { keys, sets } = grouping;
        Ok(build::project(
            Relation::Aggregate { input: Box::new(input), keys, grouping_sets: sets, set_index, calls },
            masks,
        ))
    }
}

/// Returns the result of `GROUPING`, which has a bit for each of the `keys` that the set of a row lacks.
fn missing_keys(keys: &[Expr], grouping: &Grouping, set_index: &Expr) -> Result<Expr> {
    let positions =
        keys.iter().map(|key| grouping.position(key)).collect::<Option<Vec<_>>>().ok_or_else(ungrouped_key)?;
    let branch = |(index, set): (i32, &Vec<usize>)| {
        let mask = positions.iter().fold(0, |mask, position| mask << 1 | i32::from(!set.contains(position)));
        let index = Box::new(build::constant(index, Type::INT4));
        let is_in_set = ExprKind::Compare(Comparison::Equal, Box::new(set_index.clone()), index);
        (build::typed(is_in_set, Type::BOOL), build::constant(mask, Type::INT4))
    };
    let branches = (0..).zip(&grouping.sets).map(branch).collect();
    Ok(build::typed(ExprKind::Case { branches, otherwise: Box::new(build::null(Type::INT4)) }, Type::INT4))
}

fn ungrouped_key() -> Error {
    SqlState::GROUPING_ERROR.error("arguments to GROUPING must be grouping expressions of the associated query level")
}
