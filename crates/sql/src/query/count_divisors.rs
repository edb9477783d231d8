//! Divisions by the counts of aggregates that have a row for an empty input.
//!
//! Such an aggregate reports a count of zero until its first row arrives, which on a stream can take any time. Within a subquery,
//! `x / d` therefore becomes `x / NULLIF(d, 0)` if `d` is computed from that count, and the columns that are computed from the
//! quotient become nullable.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::{BinaryExpr, Operator};
use datafusion::prelude::Expr;
use weir_functions::shape::ExprType;
use weir_functions::{postgres, types};
use weir_types::graph::AggregateFunction;

use crate::relations::{Call, Column, Correlate, Kind, OnEmpty, Rel, columns_of, numbered_schema};

const NULL_IF: &str = "$null_if";

/// How a column depends on the counts. A later variant implies the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Dependency {
    None,
    /// It is computed from a count that can be zero because no row has arrived.
    Count,
    /// It is computed from a division by such a value.
    Quotient,
}

/// Returns the same relation, in which divisions by the counts of empty inputs give NULL.
pub(super) fn with_nullable_quotients(rel: &Arc<Rel>) -> Arc<Rel> {
    Rewriter::default().rewrite(rel).0
}

/// A rewriter that guards the divisions in expressions over `columns`.
pub(super) struct CountDivisors {
    columns: Vec<Column>,
    dependencies: Vec<Dependency>,
}

impl CountDivisors {
    /// Creates a rewriter over the columns of the outer row, followed by those of `subquery`.
    pub(super) fn after(outer: &[Column], subquery: &Arc<Rel>) -> Self {
        let mut dependencies = vec![Dependency::None; outer.len()];
        dependencies.extend(Rewriter::default().rewrite(subquery).1);
        Self { columns: [outer, &subquery.columns].concat(), dependencies }
    }

    /// Creates a rewriter over the concatenated columns of `inputs`.
    fn over(inputs: &[Rewritten]) -> Self {
        Self {
            columns: inputs.iter().flat_map(|(rel, _)| rel.columns.iter().cloned()).collect(),
            dependencies: inputs.iter().flat_map(|(_, dependencies)| dependencies.iter().copied()).collect(),
        }
    }

    /// Replaces the divisors that depend on a count. Returns whether the expression has such a divisor.
    pub(super) fn guard(&self, expr: &mut Expr) -> bool {
        let guarded = expr.clone().transform_up(|mut part| {
            if let Expr::ScalarFunction(call) = &mut part
                && let Some((text, _, operands)) = postgres::call_parts(call)
                && text.contains(['/', '%'])
                && operands.iter().any(|operand| self.dependency_of(operand) != Dependency::None)
            {
                postgres::tolerate_division_by_zero(call);
                return Ok(Transformed::yes(part));
            }
            let Some(divisor) = divisor_of(&mut part) else { return Ok(Transformed::no(part)) };
            let Some(nullable) = self.null_if_zero(divisor) else { return Ok(Transformed::no(part)) };
            *divisor = nullable;
            Ok(Transformed::yes(part))
        });
        // The closure never fails.
        let Ok(Transformed { data, transformed, .. }) = guarded else { return false };
        *expr = data;
        transformed
    }

    /// Returns `None` for a divisor that does not depend on a count, and for floating-point numbers, which can be divided by zero.
    fn null_if_zero(&self, divisor: &Expr) -> Option<Expr> {
        if self.dependency_of(divisor) == Dependency::None {
            return None;
        }
        if matches!(divisor, Expr::ScalarFunction(call) if call.func.name() == NULL_IF && is_zero(&call.args[1])) {
            return Some(divisor.clone());
        }
        let data_type = divisor.get_type(&numbered_schema(&self.columns).ok()?).ok().filter(types::is_exact)?;
        let zero = Expr::Literal(ScalarValue::new_zero(&data_type).ok()?, None);
        Some(weir_functions::registry().function(NULL_IF).ok()?.call(vec![divisor.clone(), zero]))
    }

    fn dependency_of(&self, expr: &Expr) -> Dependency {
        let mut strongest = Dependency::None;
        columns_of(expr, &mut |index| strongest = strongest.max(self.dependencies[index]));
        strongest
    }

    /// Guards an expression, and returns the dependency of its value.
    fn rewrite(&self, expr: &mut Expr) -> Dependency {
        if self.guard(expr) { Dependency::Quotient } else { self.dependency_of(expr) }
    }

    fn rewrite_call(&self, call: &mut Call, has_row_when_empty: bool) -> Dependency {
        if let Some(filter) = &mut call.filter {
            self.guard(filter);
        }
        let of_argument = call.argument.as_mut().map_or(Dependency::None, |argument| self.rewrite(argument));
        match call.function {
            AggregateFunction::Count if has_row_when_empty => Dependency::Count,
            AggregateFunction::Count => of_argument.min(Dependency::Count),
            _ => {
                call.nullable |= of_argument == Dependency::Quotient;
                of_argument
            }
        }
    }
}

fn divisor_of(expr: &mut Expr) -> Option<&mut Expr> {
    match expr {
        Expr::BinaryExpr(BinaryExpr { op: Operator::Divide | Operator::Modulo, right, .. }) => Some(right.as_mut()),
        Expr::ScalarFunction(call) if matches!(call.func.name(), "$decimal_divide" | "$decimal_modulo") => {
            call.args.get_mut(1)
        }
        _ => None,
    }
}

fn is_zero(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal(value, _) if ScalarValue::new_zero(&value.data_type()).is_ok_and(|zero| zero == *value))
}

/// A relation, and the dependency of each of its columns.
type Rewritten = (Arc<Rel>, Vec<Dependency>);

#[derive(Default)]
struct Rewriter {
    /// Memoized results, so that a shared relation stays shared.
    done: HashMap<*const Rel, Rewritten>,
}

impl Rewriter {
    fn rewrite(&mut self, rel: &Arc<Rel>) -> Rewritten {
        if let Some(known) = self.done.get(&Arc::as_ptr(rel)) {
            return known.clone();
        }
        let inputs: Vec<Rewritten> = rel.inputs().into_iter().map(|input| self.rewrite(input)).collect();
        let rewritten = rewritten(rel.over(inputs.iter().map(|(input, _)| Arc::clone(input)).collect()), &inputs);
        self.done.insert(Arc::as_ptr(rel), rewritten.clone());
        rewritten
    }
}

/// Rewrites a relation whose inputs are rewritten. It is not copied unless it changes, because its readers share it.
fn rewritten(rel: Arc<Rel>, inputs: &[Rewritten]) -> Rewritten {
    let is_counting = matches!(rel.kind, Kind::Group { on_empty: OnEmpty::Row, .. });
    if !is_counting && inputs.iter().flat_map(|(_, dependencies)| dependencies).all(|of| *of == Dependency::None) {
        let dependencies = vec![Dependency::None; rel.columns.len()];
        return (rel, dependencies);
    }
    let mut copy = Rel::clone(&rel);
    let mut dependencies = rewrite_kind(&mut copy.kind, inputs, rel.columns.len());
    dependencies.resize(rel.columns.len(), Dependency::None);
    let mut is_changed = copy.exprs() != rel.exprs();
    for (column, dependency) in copy.columns.iter_mut().zip(&dependencies) {
        if *dependency == Dependency::Quotient && !column.nullable {
            column.nullable = true;
            is_changed = true;
        }
    }
    (if is_changed { Arc::new(copy) } else { rel }, dependencies)
}

/// Rewrites the expressions of a relation with `width` columns. Returns the dependencies of its first columns.
fn rewrite_kind(kind: &mut Kind, inputs: &[Rewritten], width: usize) -> Vec<Dependency> {
    let divisors = CountDivisors::over(inputs);
    let mut dependencies = divisors.dependencies.clone();
    match kind {
        Kind::Calc { predicate, exprs, .. } => {
            if let Some(predicate) = predicate {
                divisors.guard(predicate);
            }
            dependencies = exprs.iter_mut().map(|expr| divisors.rewrite(expr)).collect();
        }
        Kind::Group { keys, calls, on_empty, .. } => {
            dependencies = keys.iter_mut().map(|key| divisors.rewrite(key)).collect();
            dependencies.extend(calls.iter_mut().map(|call| divisors.rewrite_call(call, *on_empty == OnEmpty::Row)));
        }
        Kind::Over { calls, .. } => {
            dependencies.extend(calls.iter_mut().map(|call| divisors.rewrite_call(call, false)))
        }
        Kind::Correlate { each: Correlate::Unnest { array, .. }, .. } => {
            dependencies.resize(width, divisors.rewrite(array))
        }
        Kind::Union(_) => {
            let strongest = |index: usize| inputs.iter().map(|(_, of_input)| of_input[index]).max();
            dependencies = (0..width).filter_map(strongest).collect();
        }
        Kind::Join(join) => {
            if let Some(condition) = &mut join.condition {
                divisors.guard(condition);
            }
            for side in 0..2 {
                let divisors = CountDivisors::over(&inputs[side..=side]);
                for key in &mut join.keys {
                    divisors.guard(&mut key.sides[side]);
                }
            }
        }
        Kind::Scan(_) | Kind::Aggregate { .. } | Kind::Pattern { .. } | Kind::Conversion { .. } => dependencies.clear(),
        Kind::Window { .. } | Kind::Rank { .. } | Kind::StateTtl { .. } | Kind::Correlate { .. } => {}
    }
    dependencies
}
