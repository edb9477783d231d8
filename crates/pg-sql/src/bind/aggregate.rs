//! Binds the calls of aggregate functions and of `GROUPING`, and assigns each to the level whose rows it reads.

use sqlparser::ast::{self, FunctionArgumentClause, FunctionArgumentList, OrderByExpr, OrderBySort};
use weir_pg_types::{Body, Error, Result, SqlState, Type};

use super::call::{TOO_MANY_ARGUMENTS, wrong_kind};
use super::coerce::check_comparable;
use super::scope::{Clause, Level, Role};
use super::{Binder, ForeignCall, build};
use crate::plan::{AggregateCall, ColumnId, Expr, ExprKind, SortKey};
use crate::syntax::name_parts;

/// The result of `GROUPING` has a bit for each argument.
const GROUPING_ARGUMENTS_MAX: usize = 31;

/// Returns the key that sorts by `value` in the direction that `written` gives.
pub(super) fn sort_key(value: Expr, written: &OrderByExpr) -> Result<SortKey> {
    check_comparable(&value.data_type, "ordering")?;
    let is_descending = match &written.options.sort {
        None | Some(OrderBySort::Asc) => false,
        Some(OrderBySort::Desc) => true,
        Some(OrderBySort::Using(operator)) => match name_parts(operator).pop().as_deref() {
            Some("<") => false,
            Some(">") => true,
            _ => return Err(wrong_kind(format!("operator {operator} is not a valid ordering operator"))),
        },
    };
    Ok(SortKey { value, is_descending, has_nulls_first: written.options.nulls_first.unwrap_or(is_descending) })
}

pub(super) fn are_same_keys(left: &[SortKey], right: &[SortKey]) -> bool {
    let is_same = |(left, right): (&SortKey, &SortKey)| {
        (left.is_descending, left.has_nulls_first) == (right.is_descending, right.has_nulls_first)
            && build::is_same(&left.value, &right.value)
    };
    left.len() == right.len() && left.iter().zip(right).all(is_same)
}

fn is_same_aggregate(left: &AggregateCall, right: &AggregateCall) -> bool {
    build::is_same_call(&left.call, &right.call)
        && left.is_distinct == right.is_distinct
        && build::are_same(&left.filter, &right.filter)
        && are_same_keys(&left.order, &right.order)
}

impl Binder<'_> {
    pub(super) fn sort_keys(&mut self, keys: &[OrderByExpr]) -> Result<Vec<SortKey>> {
        let bind = |key: &OrderByExpr| {
            let value = self.expr(&key.expr)?;
            sort_key(self.resolve_unknown(value)?, key)
        };
        keys.iter().map(bind).collect()
    }

    pub(super) fn filter_clause(&mut self, function: &ast::Function) -> Result<Option<Expr>> {
        let Some(filter) = &function.filter else { return Ok(None) };
        let filter = self.expr_in(Clause::Filter, filter)?;
        self.require(filter, &Type::BOOL, "FILTER").map(Some)
    }

    pub(super) fn aggregate_call(
        &mut self,
        resolved: ForeignCall,
        function: &ast::Function,
        list: &FunctionArgumentList,
    ) -> Result<Expr> {
        let order = self.aggregate_order(&resolved, function, list)?;
        let filter = self.filter_clause(function)?;
        let is_distinct = list.duplicate_treatment.is_some();
        let mut aggregate = AggregateCall { call: resolved.call, is_distinct, filter, order };
        if is_distinct {
            check_distinct(&aggregate)?;
        }
        // As an extension, IGNORE NULLS skips the rows whose first argument is NULL.
        if let (Some(ast::NullTreatment::IgnoreNulls), [value, ..]) =
            (function.null_treatment, &aggregate.call.arguments[..])
        {
            let is_present = build::not(build::is_null(value.clone()));
            aggregate.filter = Some(build::and(aggregate.filter.into_iter().chain([is_present]).collect()));
        }
        let sorted = aggregate.order.iter().map(|key| &key.value);
        let depth = self.aggregation_depth(
            &aggregate.call.arguments.iter().chain(&aggregate.filter).chain(sorted).collect::<Vec<_>>(),
        )?;
        if let Some((id, _)) =
            self.level_at(depth).aggregates.iter().find(|(_, other)| is_same_aggregate(other, &aggregate))
        {
            let id = *id;
            return Ok(self.reference(id));
        }
        let id = self.aggregate_column(&resolved.result_type, depth);
        self.level_at(depth).aggregates.push((id, aggregate));
        Ok(self.reference(id))
    }

    fn aggregate_order(
        &mut self,
        resolved: &ForeignCall,
        function: &ast::Function,
        list: &FunctionArgumentList,
    ) -> Result<Vec<SortKey>> {
        let name = &resolved.call.function.name;
        let is_ordered_set = matches!(resolved.call.function.body, Body::OrderedSet(_));
        match (function.within_group.as_slice(), list.clauses.as_slice(), resolved.call.arguments.last()) {
            ([], ..) if is_ordered_set => {
                Err(wrong_kind(format!("WITHIN GROUP is required for ordered-set aggregate {name}")))
            }
            ([], [], _) => Ok(Vec::new()),
            ([], [FunctionArgumentClause::OrderBy(keys)], _) => self.sort_keys(keys),
            _ if !is_ordered_set => {
                Err(wrong_kind(format!("{name} is not an ordered-set aggregate, so it cannot have WITHIN GROUP")))
            }
            ([key], [], Some(sorted)) if list.duplicate_treatment.is_none() => Ok(vec![sort_key(sorted.clone(), key)?]),
            _ => {
                Err(SqlState::SYNTAX_ERROR
                    .error("WITHIN GROUP takes one sort key, without DISTINCT or another ORDER BY"))
            }
        }
    }

    pub(super) fn grouping_call(&mut self, operands: &[&ast::Expr]) -> Result<Expr> {
        if operands.len() > GROUPING_ARGUMENTS_MAX {
            return Err(
                TOO_MANY_ARGUMENTS.error(format!("GROUPING must have at most {GROUPING_ARGUMENTS_MAX} arguments"))
            );
        }
        let keys = self.exprs(operands.iter().copied())?;
        let depth = self.aggregation_depth(&keys.iter().collect::<Vec<_>>())?;
        if let Some((id, _)) = self.level_at(depth).groupings.iter().find(|(_, other)| build::are_same(other, &keys)) {
            let id = *id;
            return Ok(self.reference(id));
        }
        let id = self.aggregate_column(&Type::INT4, depth);
        self.level_at(depth).groupings.push((id, keys));
        Ok(self.reference(id))
    }

    /// Returns the depth of the innermost level whose columns the operands of an aggregate use, after checking its
    /// place.
    fn aggregation_depth(&mut self, operands: &[&Expr]) -> Result<usize> {
        let ids = operands.iter().flat_map(|operand| operand.references().columns);
        let columns: Vec<_> = ids.map(|id| &self.columns[id.0]).collect();
        let depth = columns.iter().map(|column| column.depth).max().unwrap_or(self.depth());
        for column in columns.iter().filter(|column| column.depth == depth) {
            match column.role {
                Role::Aggregate => {
                    return Err(SqlState::GROUPING_ERROR.error("aggregate function calls cannot be nested"));
                }
                Role::Window => {
                    return Err(
                        SqlState::GROUPING_ERROR.error("aggregate function calls cannot contain window function calls")
                    );
                }
                Role::Set => return Err(sets_in_arguments("aggregate")),
                Role::Internal | Role::Input { .. } => {}
            }
        }
        self.level_at(depth).clause.check(&Role::Aggregate)?;
        Ok(depth)
    }

    fn level_at(&mut self, depth: usize) -> &mut Level {
        self.outer_levels.get_mut(depth).unwrap_or(&mut self.level)
    }

    fn aggregate_column(&mut self, data_type: &Type, depth: usize) -> ColumnId {
        let id = self.new_column(data_type, Role::Aggregate);
        self.columns[id.0].depth = depth;
        id
    }
}

pub(super) fn sets_in_arguments(kind: &str) -> Error {
    SqlState::FEATURE_NOT_SUPPORTED
        .error(format!("{kind} function calls cannot contain set-returning function calls"))
        .with_hint("Move the set-returning function into a LATERAL item of FROM.")
}

fn check_distinct(aggregate: &AggregateCall) -> Result<()> {
    let arguments = &aggregate.call.arguments;
    arguments.iter().try_for_each(|argument| check_comparable(&argument.data_type, "equality"))?;
    let is_argument = |key: &SortKey| {
        arguments.iter().any(|argument| match &argument.kind {
            ExprKind::Cast(operand) if build::is_same(operand, &key.value) => true,
            _ => build::is_same(argument, &key.value),
        })
    };
    if aggregate.order.iter().all(is_argument) {
        return Ok(());
    }
    let message = "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list";
    Err(SqlState::INVALID_COLUMN_REFERENCE.error(message))
}
