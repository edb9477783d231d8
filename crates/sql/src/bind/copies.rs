//! Detects nested operators whose expansion would grow exponentially.
//!
//! NULLIF, BETWEEN SYMMETRIC and a CASE with an operand expand to expressions that repeat the operand. Operator uids are
//! derived from these expansions, so the binder uses the forms without repetition only beyond [`COPIES_MAX`].

use std::ops::ControlFlow;

use sqlparser::ast::{Expr, Visitor};
use weir_sql_visit::SyntaxTree;

use crate::syntax::clauses::arguments;

/// The maximum number of copies of an operand in an expansion.
pub(crate) const COPIES_MAX: u32 = 20_000;

/// Returns whether `expr` repeats an operand, and its expansion would contain too many copies of some subexpression.
pub(super) fn are_too_many(expr: &Expr) -> bool {
    repeated_operand(expr).is_some() && expr.walk(&mut CopyCounter::default()).is_break()
}

/// Returns the operand that the expansion of `expr` repeats, and the number of its copies.
fn repeated_operand(expr: &Expr) -> Option<(&Expr, u32)> {
    match expr {
        Expr::Case { operand: Some(operand), conditions, .. } => Some((operand, conditions.len() as u32)),
        Expr::Function(call) => {
            let copies = match call.name.to_string().to_uppercase().as_str() {
                "NULLIF" => 2,
                "$BETWEEN_SYMMETRIC" => 4,
                _ => return None,
            };
            Some((*arguments(call).first()?, copies))
        }
        _ => None,
    }
}

#[derive(Default)]
struct CopyCounter {
    ancestors: Vec<Ancestor>,
}

/// An expression that encloses the visited one.
struct Ancestor {
    copies: u32,
    repeated_operand: Option<(*const Expr, u32)>,
}

impl Visitor for CopyCounter {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let copies = self.ancestors.last().map_or(1, |parent| match parent.repeated_operand {
            Some((operand, factor)) if std::ptr::eq(operand, expr) => parent.copies.saturating_mul(factor),
            _ => parent.copies,
        });
        let repeated_operand = repeated_operand(expr).map(|(operand, factor)| (std::ptr::from_ref(operand), factor));
        self.ancestors.push(Ancestor { copies, repeated_operand });
        if copies > COPIES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn post_visit_expr(&mut self, _expr: &Expr) -> ControlFlow<()> {
        self.ancestors.pop();
        ControlFlow::Continue(())
    }
}
