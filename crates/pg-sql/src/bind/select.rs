//! Binds one SELECT, and stacks its operators in the order in which SQL evaluates them.

use std::mem;
use std::sync::Arc;

use sqlparser::ast::{
    self, Distinct, ExcludeSelectItem, Expr as Syntax, OrderByExpr, SelectItem, SelectItemQualifiedWildcardKind, Value,
    WildcardAdditionalOptions,
};
use weir_pg_types::{Error, Result, SqlState, Type};

use super::aggregate::sort_key;
use super::coerce::{check_comparable, is_unknown};
use super::grouping::Grouping;
use super::query::{Rows, Tail};
use super::scope::{Clause, Column, Role, identifiers, visible_columns};
use super::window::Window;
use super::{Binder, build};
use crate::plan::{ColumnId, ColumnSet, Expr, ExprKind, FunctionCall, Relation, SortKey};
use crate::syntax::name_parts;

pub(super) const TOO_MANY_COLUMNS: SqlState = SqlState("54011");
const COLUMNS_MAX: usize = 1664;

/// An entry of the select list, or a further value by which its rows are sorted.
pub(super) struct Target<'s> {
    /// The name, if the value is part of the result.
    pub(super) name: Option<Arc<str>>,
    pub(super) value: Expr,
    /// The position of the key of `GROUP BY` that refers to this entry.
    pub(super) key: Option<usize>,
    syntax: Option<&'s Syntax>,
}

impl From<Column> for Target<'_> {
    fn from(column: Column) -> Self {
        Self { name: Some(column.name), value: column.value, key: None, syntax: None }
    }
}

/// The keys of `ORDER BY` and `DISTINCT`, as positions of targets.
pub(super) struct Ordering<'s> {
    keys: Vec<(usize, &'s OrderByExpr)>,
    distinct: Option<Vec<usize>>,
}

/// Fails if a list of columns or keys is too long.
pub(super) fn check_width(count: usize) -> Result<()> {
    if count > COLUMNS_MAX {
        return Err(TOO_MANY_COLUMNS.error(format!("target lists can have at most {COLUMNS_MAX} entries")));
    }
    Ok(())
}

/// Returns the input of an operator that is later placed on top of another.
fn placeholder() -> Box<Relation> {
    Box::new(build::single_row())
}

fn stack(input: Relation, operators: Vec<Relation>) -> Relation {
    operators.into_iter().fold(input, |input, mut operator| {
        if let Some(placeholder) = operator.inputs_mut().pop() {
            *placeholder = input;
        }
        operator
    })
}

/// Returns the operators that evaluate set-returning functions. Those at the same depth of nesting run side by side.
fn set_operators(calls: Vec<(ColumnId, FunctionCall)>) -> Vec<Relation> {
    let mut layers: Vec<Vec<(ColumnId, FunctionCall)>> = Vec::new();
    for (id, call) in calls {
        let used = columns_used(&call.arguments);
        let inner = layers.iter().rposition(|layer| layer.iter().any(|(id, _)| used.contains(id)));
        let position = inner.map_or(0, |inner| inner + 1);
        layers.resize(layers.len().max(position + 1), Vec::new());
        layers[position].push((id, call));
    }
    layers.into_iter().map(|calls| Relation::ProjectSet { input: placeholder(), calls, ordinality: None }).collect()
}

fn columns_used<'a>(exprs: impl IntoIterator<Item = &'a Expr>) -> ColumnSet {
    exprs.into_iter().flat_map(|expr| expr.references().columns).collect()
}

fn reject_foreign_clauses(select: &ast::Select) -> Result<()> {
    let clauses = [
        (select.into.is_some(), "SELECT INTO"),
        (!select.lateral_views.is_empty(), "LATERAL VIEW"),
        (select.top.is_some(), "TOP"),
        (!select.connect_by.is_empty(), "CONNECT BY"),
        (!select.cluster_by.is_empty() || !select.distribute_by.is_empty() || !select.sort_by.is_empty(), "SORT BY"),
    ];
    clauses.iter().find(|(is_present, _)| *is_present).map_or(Ok(()), |(_, name)| Err(Error::unsupported(name)))
}

impl Binder<'_> {
    pub(super) fn select(&mut self, select: &ast::Select, tail: Tail<'_>) -> Result<Rows> {
        reject_foreign_clauses(select)?;
        self.enter_level();
        let mut input = self.sources(&select.from)?;
        self.define_windows(&select.named_window)?;
        self.level.clause = Clause::Select;
        let collations = self.counts.collations;
        let mut targets = self.targets(&select.projection)?;
        let is_collated = self.counts.collations.has_grown_since(collations);
        if let Some(condition) = self.clause_condition(Clause::Where, select.selection.as_ref())? {
            input = build::filter(input, condition);
        }
        let aliases = select.projection.iter().filter_map(|item| match item {
            SelectItem::ExprWithAlias { expr, alias } => Some((alias.value.clone(), expr.clone())),
            _ => None,
        });
        self.level.aliases = aliases.collect();
        let having = self.clause_condition(Clause::Having, select.having.as_ref())?;
        // QUALIFY is an extension, which filters the rows after the window functions.
        let qualify = self.clause_condition(Clause::Qualify, select.qualify.as_ref())?;
        let ordering = self.ordering(tail.order, select.distinct.as_ref(), &mut targets)?;
        let grouping = self.group_by(&select.group_by, &mut targets)?;
        let relation = self.evaluate(input, grouping, [having, qualify], &mut targets)?;
        let rows = self.finish(relation, targets, ordering, tail)?;
        self.counts.collations.add_columns(is_collated);
        self.leave_level();
        Ok(rows)
    }

    pub(super) fn clause_condition(&mut self, clause: Clause, condition: Option<&Syntax>) -> Result<Option<Expr>> {
        let Some(condition) = condition else { return Ok(None) };
        let condition = self.expr_in(clause, condition)?;
        self.require(condition, &Type::BOOL, clause.name()).map(Some)
    }

    fn targets<'s>(&mut self, items: &'s [SelectItem]) -> Result<Vec<Target<'s>>> {
        let mut targets = Vec::new();
        for item in items {
            let columns = match item {
                SelectItem::ExprWithAlias { alias, .. } if alias.quote_style == Some('\'') => {
                    return Err(SqlState::SYNTAX_ERROR.error(format!("syntax error at or near \"{alias}\"")));
                }
                SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => match self.expansion(expr)? {
                    Some(columns) => columns,
                    None => {
                        let value = self.expr(expr)?;
                        let name = match item {
                            SelectItem::ExprWithAlias { alias, .. } => alias.value.as_str().into(),
                            _ => self.column_name(expr),
                        };
                        targets.push(Target { name: Some(name), value, key: None, syntax: Some(expr) });
                        Vec::new()
                    }
                },
                SelectItem::Wildcard(_) if self.level.items.is_empty() => {
                    return Err(SqlState::SYNTAX_ERROR.error("SELECT * with no tables specified is not valid"));
                }
                SelectItem::Wildcard(options) => {
                    self.adjust(visible_columns(&self.level.items).cloned().collect(), options)?
                }
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), options) => {
                    let columns = self.item_columns(&identifiers(name))?;
                    self.adjust(columns, options)?
                }
                other => return Err(Error::unsupported(format!("the select item {other}"))),
            };
            targets.extend(columns.into_iter().map(Target::from));
            check_width(targets.len())?;
        }
        Ok(targets)
    }

    /// As an extension, `EXCEPT`, `EXCLUDE` and `REPLACE` change the columns of `*`.
    fn adjust(&mut self, mut columns: Vec<Column>, options: &WildcardAdditionalOptions) -> Result<Vec<Column>> {
        let position = |columns: &[Column], name: &str| {
            let undefined = || SqlState::UNDEFINED_COLUMN.error(format!("column \"{name}\" does not exist"));
            columns.iter().position(|column| *column.name == *name).ok_or_else(undefined)
        };
        let excluded = match &options.opt_exclude {
            Some(ExcludeSelectItem::Single(name)) => std::slice::from_ref(name),
            Some(ExcludeSelectItem::Multiple(names)) => names,
            None => &[],
        };
        let excepted = options
            .opt_except
            .iter()
            .flat_map(|list| [&list.first_element].into_iter().chain(&list.additional_elements));
        for name in
            excluded.iter().map(|name| name_parts(name).join(".")).chain(excepted.map(|name| name.value.clone()))
        {
            position(&columns, &name)?;
            columns.retain(|column| *column.name != name);
        }
        for replacement in options.opt_replace.iter().flat_map(|list| &list.items) {
            let position = position(&columns, &replacement.column_name.value)?;
            columns[position].value = self.expr(&replacement.expr)?;
        }
        Ok(columns)
    }

    /// Returns the target that an item of `ORDER BY`, `DISTINCT ON` or `GROUP BY` names, numbers or repeats.
    pub(super) fn find_target(&self, item: &Syntax, targets: &[Target<'_>], clause: Clause) -> Result<Option<usize>> {
        let construct = if clause == Clause::GroupBy { "GROUP BY" } else { "ORDER BY" };
        match item {
            Syntax::Identifier(name) => {
                let name = name.value.as_str();
                if clause == Clause::GroupBy && visible_columns(&self.level.items).any(|column| *column.name == *name) {
                    return Ok(None);
                }
                let mut named = targets.iter().enumerate().filter(|(_, target)| target.name.as_deref() == Some(name));
                let Some((index, first)) = named.next() else { return Ok(None) };
                if named.any(|(_, other)| !build::is_same(&other.value, &first.value)) {
                    return Err(SqlState::AMBIGUOUS_COLUMN.error(format!("{construct} \"{name}\" is ambiguous")));
                }
                Ok(Some(index))
            }
            Syntax::Value(value) if !matches!(value.value, Value::Placeholder(_)) => {
                let Ok(position) = value.to_string().parse::<i32>() else {
                    return Err(SqlState::SYNTAX_ERROR.error(format!("non-integer constant in {construct}")));
                };
                let index = usize::try_from(position).ok().and_then(|position| position.checked_sub(1));
                let message = || format!("{construct} position {position} is not in select list");
                let index = index.filter(|index| targets.get(*index).is_some_and(|target| target.name.is_some()));
                index.map(Some).ok_or_else(|| SqlState::INVALID_COLUMN_REFERENCE.error(message()))
            }
            _ => Ok(targets.iter().position(|target| target.syntax == Some(item))),
        }
    }

    /// Returns the target by which an item sorts, after adding one if necessary.
    fn sort_target<'s>(&mut self, item: &'s Syntax, targets: &mut Vec<Target<'s>>) -> Result<usize> {
        let index = match self.find_target(item, targets, Clause::Select)? {
            Some(index) => index,
            None => {
                let value = self.expr(item)?;
                targets.iter().position(|target| build::is_same(&target.value, &value)).unwrap_or_else(|| {
                    targets.push(Target { name: None, value, key: None, syntax: Some(item) });
                    targets.len() - 1
                })
            }
        };
        check_width(targets.len())?;
        self.resolve_target(&mut targets[index])?;
        Ok(index)
    }

    fn resolve_target(&mut self, target: &mut Target<'_>) -> Result<()> {
        if is_unknown(&target.value) {
            target.value = self.resolve_unknown(target.value.clone())?;
        }
        Ok(())
    }

    pub(super) fn ordering<'s>(
        &mut self,
        order: &'s [OrderByExpr],
        distinct: Option<&'s Distinct>,
        targets: &mut Vec<Target<'s>>,
    ) -> Result<Ordering<'s>> {
        check_width(order.len())?;
        let keys =
            order.iter().map(|key| Ok((self.sort_target(&key.expr, targets)?, key))).collect::<Result<Vec<_>>>()?;
        let invalid = |message: &str| Err(SqlState::INVALID_COLUMN_REFERENCE.error(message));
        let distinct: Vec<usize> = match distinct {
            None | Some(Distinct::All) => return Ok(Ordering { keys, distinct: None }),
            Some(Distinct::Distinct) if targets.iter().any(|target| target.name.is_none()) => {
                return invalid("for SELECT DISTINCT, ORDER BY expressions must appear in select list");
            }
            Some(Distinct::Distinct) => {
                targets.iter_mut().try_for_each(|target| self.resolve_target(target))?;
                (0..targets.len()).collect()
            }
            Some(Distinct::On(items)) => {
                items.iter().map(|item| self.sort_target(item, targets)).collect::<Result<_>>()?
            }
        };
        // PostgreSQL then evaluates the functions for the rows that remain, unless the query has no ORDER BY.
        let uses_sets = |index: &usize| self.uses(&targets[*index].value, self.depth(), |role| *role == Role::Set);
        if !self.level.set_calls.is_empty()
            && !distinct.iter().chain(keys.iter().map(|(index, _)| index)).any(uses_sets)
        {
            let error = Error::unsupported("a set-returning function in the select list of DISTINCT ON");
            return Err(error.with_hint("Move DISTINCT ON into a subquery."));
        }
        let leading: Vec<usize> =
            keys.iter().map(|(index, _)| *index).take_while(|index| distinct.contains(index)).collect();
        if leading.len() < keys.len() && !distinct.iter().all(|index| leading.contains(index)) {
            return invalid("SELECT DISTINCT ON expressions must match initial ORDER BY expressions");
        }
        distinct.iter().try_for_each(|index| check_comparable(&targets[*index].value.data_type, "equality"))?;
        Ok(Ordering { keys, distinct: Some(distinct) })
    }

    /// Adds the operators between `WHERE` and the select list: grouping, `HAVING`, windows, `QUALIFY` and sets.
    pub(super) fn evaluate(
        &mut self,
        mut input: Relation,
        grouping: Option<Grouping>,
        [having, qualify]: [Option<Expr>; 2],
        targets: &mut [Target<'_>],
    ) -> Result<Relation> {
        let has_aggregates = having.is_some() || !self.level.aggregates.is_empty() || !self.level.groupings.is_empty();
        let grouping = grouping.or_else(|| has_aggregates.then(Grouping::default));
        if let Some(grouping) = &grouping {
            input = stack(input, set_operators(self.take_set_calls_of(grouping)));
        }
        let filter = |condition| Relation::Filter { input: placeholder(), condition };
        let window =
            |Window { partition, order, calls }| Relation::Window { input: placeholder(), partition, order, calls };
        let mut operators: Vec<Relation> = having.map(filter).into_iter().collect();
        operators.extend(mem::take(&mut self.level.windows).into_iter().map(window));
        operators.extend(qualify.map(filter));
        operators.extend(set_operators(mem::take(&mut self.level.set_calls)));
        if let Some(mut grouping) = grouping {
            for target in targets {
                match target.key {
                    Some(position) => target.value.kind = ExprKind::Column(grouping.keys[position].0),
                    None => self.regroup(&mut target.value, &mut grouping)?,
                }
            }
            operators.iter_mut().try_for_each(|operator| self.regroup_relation(operator, &mut grouping))?;
            input = self.aggregate(input, grouping)?;
        }
        Ok(stack(input, operators))
    }

    /// Removes the set-returning calls that the keys need from the level, because they are evaluated before the
    /// grouping.
    fn take_set_calls_of(&mut self, grouping: &Grouping) -> Vec<(ColumnId, FunctionCall)> {
        let mut needed = columns_used(grouping.keys.iter().map(|(_, key)| key));
        for (id, call) in self.level.set_calls.iter().rev() {
            if needed.contains(id) {
                needed.extend(columns_used(&call.arguments));
            }
        }
        let calls: Vec<_> = self.level.set_calls.extract_if(.., |(id, _)| needed.contains(id)).collect();
        for (id, call) in &calls {
            let name = Arc::clone(&call.function.name);
            self.columns[id.0].role = Role::Input { item: None, name, primary_key: [].into() };
        }
        calls
    }

    /// Computes the targets, and then sorts the rows, removes their duplicates and limits their number.
    pub(super) fn finish(
        &mut self,
        input: Relation,
        mut targets: Vec<Target<'_>>,
        ordering: Ordering<'_>,
        tail: Tail<'_>,
    ) -> Result<Rows> {
        let mut projected = Vec::new();
        for target in targets.iter_mut().filter(|target| !is_unknown(&target.value)) {
            let (id, reference) = self.column_for(&target.value);
            projected.push((id, mem::replace(&mut target.value, reference)));
        }
        let mut relation = build::project(input, projected);
        let value = |index: &usize| targets[*index].value.clone();
        let keys =
            ordering.keys.iter().map(|(index, key)| sort_key(value(index), key)).collect::<Result<Vec<SortKey>>>()?;
        let sorted_values = keys.iter().map(|key| key.value.clone()).collect();
        let sort = (!keys.is_empty()).then(|| Relation::Sort { input: placeholder(), keys });
        let mut operators: Vec<Relation> = sort.into_iter().collect();
        if let Some(distinct) = ordering.distinct {
            // The order decides which row is kept only if it has further keys.
            let needs_order = ordering.keys.iter().any(|(index, _)| !distinct.contains(index));
            let operator = Relation::Distinct { input: placeholder(), keys: distinct.iter().map(value).collect() };
            operators.insert(usize::from(needs_order), operator);
        }
        relation = self.limit(stack(relation, operators), tail, sorted_values)?;
        let columns = targets.into_iter().filter_map(|target| Some(Column { name: target.name?, value: target.value }));
        Ok(Rows { relation, columns: columns.collect() })
    }
}
