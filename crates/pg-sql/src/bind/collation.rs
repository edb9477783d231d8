//! Binds `COLLATE`. Weir has one collation, so it accepts only those that give the same results.

use sqlparser::ast::{self, BinaryOperator, Expr as Syntax};
use weir_pg_types::{Category, Error, Result, SqlState};

use super::Binder;
use crate::plan::Expr;
use crate::syntax::name_parts;

/// The collations that order strings by their code points and know the case of all letters, as Weir does.
const UNICODE_COLLATIONS: [&str; 4] = ["default", "pg_c_utf8", "C.utf8", "C.UTF-8"];
/// The collations that have the same order, but know the case of only ASCII letters.
const ASCII_COLLATIONS: [&str; 3] = ["C", "POSIX", "ucs_basic"];

/// The functions and operators whose results depend on the case of letters.
const CASE_FUNCTIONS: [&str; 7] = ["initcap", "lower", "upper", "~*", "!~*", "~~*", "!~~*"];

/// The uses of the [`ASCII_COLLATIONS`] so far.
#[derive(Clone, Copy, Default)]
pub(super) struct AsciiCollations {
    count: usize,
    /// Whether a column of a subquery may have such a collation, which it passes on to every expression over it.
    is_in_column: bool,
}

impl AsciiCollations {
    pub(super) fn has_grown_since(self, earlier: Self) -> bool {
        self.count > earlier.count
    }

    /// Records whether the columns of a query have such a collation.
    pub(super) fn add_columns(&mut self, are_collated: bool) {
        self.is_in_column |= are_collated;
    }

    /// Fails if a collation could change the result of an expression, whose operands were bound after `earlier`.
    pub(super) fn check(self, earlier: Self, expr: &Syntax) -> Result<()> {
        if !self.is_in_column && !self.has_grown_since(earlier) {
            return Ok(());
        }
        let name = match expr {
            Syntax::Function(function) => name_parts(&function.name).pop().unwrap_or_default(),
            Syntax::BinaryOp { op: BinaryOperator::Custom(symbol), .. }
            | Syntax::AnyOp { compare_op: BinaryOperator::Custom(symbol), .. }
            | Syntax::AllOp { compare_op: BinaryOperator::Custom(symbol), .. } => symbol.clone(),
            _ => return Ok(()),
        };
        if CASE_FUNCTIONS.contains(&name.as_str()) {
            return Err(Error::unsupported(format!("{name} with the collation \"C\"")).with_hint("Omit COLLATE."));
        }
        Ok(())
    }
}

impl Binder<'_> {
    pub(super) fn collate(&mut self, operand: &Syntax, collation: &ast::ObjectName) -> Result<Expr> {
        let operand = self.expr(operand)?;
        let data_type = operand.data_type.element().unwrap_or(&operand.data_type);
        if !matches!(data_type.category(), Category::String | Category::Unknown) {
            let message = format!("collations are not supported by type {}", operand.data_type);
            return Err(SqlState::DATATYPE_MISMATCH.error(message));
        }
        let name = name_parts(collation).pop().unwrap_or_default();
        if ASCII_COLLATIONS.contains(&name.as_str()) {
            self.counts.collations.count += 1;
        } else if !UNICODE_COLLATIONS.contains(&name.as_str()) {
            let error = if name.ends_with("-x-icu") || ["unicode", "pg_unicode_fast"].contains(&name.as_str()) {
                Error::unsupported(format!("collation \"{name}\""))
            } else {
                SqlState::UNDEFINED_OBJECT.error(format!("collation \"{name}\" for encoding \"UTF8\" does not exist"))
            };
            return Err(error.with_hint("Weir orders strings by their code points, as the collation \"C\" does."));
        }
        Ok(operand)
    }
}
