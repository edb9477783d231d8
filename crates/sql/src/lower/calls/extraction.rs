//! Extracts from expressions the calls of user-defined functions that can run next.
//!
//! A call can run once its arguments and the conditions that lead to it contain no other calls. For
//! `CASE WHEN x > 0 THEN g(f(x)) END`, the first round extracts `f(x)` with the guard `x > 0`. The second round extracts
//! `g` of that result with the same guard, and leaves a CASE over plain columns.

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::logical_expr::{BinaryExpr, Case, Operator};
use datafusion::prelude::Expr;
use weir_functions::budget;

use crate::bind::over::placeholder;
use crate::relations::simplify::replaced;
use crate::relations::user_call::{UserCall, has_user_calls};

type Result<T> = datafusion::common::Result<T>;

/// A call, or a non-deterministic condition that must have the same value in a guard and in its own place.
pub(super) struct ExtractedValue {
    pub(super) expr: Expr,
    /// The condition under which `expr` is evaluated.
    pub(super) guard: Option<Expr>,
}

/// The values that one round has replaced with placeholders, in the order of the placeholders' numbers.
#[derive(Default)]
pub(super) struct Extraction {
    pub(super) values: Vec<ExtractedValue>,
}

impl Extraction {
    /// Replaces the calls that can run next in an expression that is evaluated where `guard` is true.
    pub(super) fn extract(&mut self, expr: &mut Expr, guard: Option<&Expr>) -> Result<()> {
        if !has_user_calls(expr) {
            return Ok(());
        }
        if UserCall::of(expr).is_some_and(|(_, arguments)| !arguments.iter().any(has_user_calls)) {
            self.replace(expr, guard);
            return Ok(());
        }
        match expr {
            Expr::Case(case) => self.extract_from_case(case, guard)?,
            Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
                if self.can_guard(left, guard)? {
                    let left = Expr::clone(left);
                    let is_undecided = if *op == Operator::And { left.is_not_false() } else { left.is_not_true() };
                    self.extract(right, Some(&narrowed(guard, is_undecided)))?;
                }
            }
            Expr::ScalarFunction(call) if call.func.name() == "coalesce" => {
                let mut guard = guard.cloned();
                for argument in &mut call.args {
                    if !self.can_guard(argument, guard.as_ref())? {
                        break;
                    }
                    guard = Some(narrowed(guard.as_ref(), argument.clone().is_null()));
                }
            }
            _ => {
                let extract = |mut child: Expr| self.extract(&mut child, guard).map(|()| Transformed::yes(child));
                *expr = std::mem::take(expr).map_children(extract).data()?;
            }
        }
        Ok(())
    }

    /// Replaces the other occurrences of the deterministic calls that are evaluated for every row.
    pub(super) fn reuse(&self, expr: &mut Expr) {
        for (number, value) in self.values.iter().enumerate() {
            if value.guard.is_none() && !value.expr.is_volatile() && has_user_calls(expr) {
                *expr = replaced(expr, &value.expr, &placeholder(number));
            }
        }
    }

    fn extract_from_case(&mut self, case: &mut Case, guard: Option<&Expr>) -> Result<()> {
        if let Some(operand) = &mut case.expr
            && !self.can_guard(operand, guard)?
        {
            return Ok(());
        }
        let mut guard = guard.cloned();
        for (when, then) in &mut case.when_then_expr {
            if !self.can_guard(when, guard.as_ref())? {
                return Ok(());
            }
            let condition = match &case.expr {
                Some(operand) => Expr::clone(operand).eq(Expr::clone(when)),
                None => Expr::clone(when),
            };
            self.extract(then, Some(&narrowed(guard.as_ref(), condition.clone().is_true())))?;
            guard = Some(narrowed(guard.as_ref(), condition.is_not_true()));
        }
        case.else_expr.as_mut().map_or(Ok(()), |otherwise| self.extract(otherwise, guard.as_ref()))
    }

    /// Returns whether a guard may repeat `condition`. If not, extracts from it, so that a later round can.
    fn can_guard(&mut self, condition: &mut Expr, guard: Option<&Expr>) -> Result<bool> {
        if has_user_calls(condition) {
            self.extract(condition, guard)?;
        } else if condition.is_volatile() {
            self.replace(condition, guard);
        } else {
            return Ok(true);
        }
        Ok(false)
    }

    fn replace(&mut self, expr: &mut Expr, guard: Option<&Expr>) {
        let covers =
            |known: &ExtractedValue| known.expr == *expr && (known.guard.is_none() || known.guard.as_ref() == guard);
        match self.values.iter().position(covers) {
            Some(number) if !expr.is_volatile() => *expr = placeholder(number),
            _ => {
                let expr = std::mem::replace(expr, placeholder(self.values.len()));
                self.values.push(ExtractedValue { expr, guard: guard.cloned() });
            }
        }
    }
}

fn narrowed(guard: Option<&Expr>, condition: Expr) -> Expr {
    let narrowed = match guard {
        Some(guard) => guard.clone().and(condition),
        None => condition,
    };
    budget::charge_expr(&narrowed);
    narrowed
}
