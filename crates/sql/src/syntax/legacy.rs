//! Implements `table.legacy-types` by marking the expressions that had narrower types than Flink's in earlier releases,
//! and so in the state that those saved.

use sqlparser::ast::{BinaryOperator, CeilFloorKind, DateTimeField, Expr, Spanned, Value};

use super::clauses::{arguments, call};
use super::statement::{Statement, StatementKind};
use crate::settings::LEGACY_TYPES;

/// An expression that may have had a narrower type in earlier releases.
pub(crate) enum Narrower<'e> {
    /// `0.5`
    Literal,
    /// `CEIL(x)`, `FLOOR(x)`
    Whole(&'static str, &'e Expr),
    /// `a % b`, `MOD(a, b)`
    Remainder(&'e Expr, &'e Expr),
}

impl<'e> Narrower<'e> {
    pub(crate) fn of(expr: &'e Expr) -> Option<Self> {
        const OF_NUMBER: CeilFloorKind = CeilFloorKind::DateTimeField(DateTimeField::NoDateTime);
        Some(match expr {
            Expr::Value(value) => match &value.value {
                Value::Number(text, _) if text.starts_with('0') && text.parse::<i64>().is_err() => Self::Literal,
                _ => return None,
            },
            Expr::Ceil { expr, field } if *field == OF_NUMBER => Self::Whole("ceil", expr),
            Expr::Floor { expr, field } if *field == OF_NUMBER => Self::Whole("floor", expr),
            Expr::BinaryOp { left, op: BinaryOperator::Modulo, right } => Self::Remainder(left, right),
            Expr::Function(function) => {
                let name = function.name.0.first()?.as_ident()?.value.to_uppercase();
                match (name.as_str(), arguments(function).as_slice()) {
                    ("CEIL" | "CEILING", [number]) => Self::Whole("ceil", number),
                    ("FLOOR", [number]) => Self::Whole("floor", number),
                    ("MOD", [left, right]) => Self::Remainder(left, right),
                    _ => return None,
                }
            }
            _ => return None,
        })
    }
}

/// Wraps such expressions in `$legacy` in every statement for which the option is enabled. `forced` overrides the
/// script's `SET`, `at_first` is the session's initial value, and `by_default` applies while the option is unset.
pub(crate) fn mark(statements: &mut [Statement], [forced, at_first, by_default]: [Option<&String>; 3]) {
    let mut set = at_first.cloned();
    for statement in statements {
        match &statement.kind {
            StatementKind::Set { key, value } if key == LEGACY_TYPES => set = Some(value.clone()),
            StatementKind::Reset { key } if key.as_ref().is_none_or(|key| key == LEGACY_TYPES) => set = None,
            _ => {}
        }
        if forced.or(set.as_ref()).or(by_default).is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
            statement.kind.each_expression(&mut |expr| {
                if Narrower::of(expr).is_some() {
                    *expr = call("$legacy", expr.span(), vec![expr.clone()]);
                }
            });
        }
    }
}
