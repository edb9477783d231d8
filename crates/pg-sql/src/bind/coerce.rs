//! Applies casts, and gives literals and parameters the types that their context requires.

use sqlparser::ast;
use weir_pg_types::{CastContext, Category, Datum, Modifier, Result, SqlState, Type, cast, io, resolve};

use super::{Binder, build, intrinsics};
use crate::plan::{Expr, ExprKind};

pub(super) fn is_unknown(expr: &Expr) -> bool {
    expr.data_type == Type::UNKNOWN
}

pub(super) fn types_of<'a>(exprs: impl IntoIterator<Item = &'a Expr>) -> Vec<Type> {
    exprs.into_iter().map(|expr| expr.data_type.clone()).collect()
}

/// Returns the modifier that all values have.
pub(super) fn common_modifier<'a>(values: impl IntoIterator<Item = &'a Expr>) -> Option<Modifier> {
    values.into_iter().map(|value| value.modifier).reduce(|first, next| first.filter(|_| first == next))?
}

/// Fails unless the values of a key can be sorted and grouped.
pub(super) fn check_comparable(data_type: &Type, operator: &str) -> Result<()> {
    if data_type.is_comparable() {
        return Ok(());
    }
    let message = format!("could not identify an {operator} operator for type {data_type}");
    Err(SqlState::UNDEFINED_FUNCTION.error(message).with_hint("Cast the value to jsonb or text."))
}

impl Binder<'_> {
    /// Casts a value, unless it has the type already.
    pub(super) fn coerce(&mut self, expr: Expr, target: &Type) -> Result<Expr> {
        if expr.data_type == *target { Ok(expr) } else { self.cast(expr, target, None) }
    }

    /// Casts a value as `CAST` does.
    pub(super) fn cast(&mut self, mut expr: Expr, target: &Type, modifier: Option<Modifier>) -> Result<Expr> {
        match &expr.kind {
            ExprKind::Constant(value) if is_unknown(&expr) => {
                let context = self.environment.context();
                let value = value.as_text().map_or(Ok(Datum::Null), |text| io::input(text, target, context))?;
                let value =
                    modifier.map(|modifier| cast::apply_modifier(&value, target, modifier)).unwrap_or(Ok(value))?;
                return Ok(Expr { modifier, ..build::constant(value, target.clone()) });
            }
            ExprKind::Parameter(index) if is_unknown(&expr) => {
                let inferred = &mut self.parameters[*index].data_type;
                if *inferred == Type::UNKNOWN {
                    *inferred = target.clone();
                }
                expr.data_type = inferred.clone();
            }
            _ => {}
        }
        if expr.data_type == *target && expr.modifier == modifier {
            return Ok(expr);
        }
        if cast::context(&expr.data_type, target).is_none() {
            return Err(cast::undefined(&expr.data_type, target));
        }
        Ok(Expr { kind: ExprKind::Cast(Box::new(expr)), data_type: target.clone(), modifier })
    }

    /// Like [`Binder::cast`], but a string that is too long is an error.
    pub(super) fn assign(&mut self, expr: Expr, target: &Type, modifier: Option<Modifier>) -> Result<Expr> {
        let Some(length @ Modifier::Length(_)) = modifier else { return self.cast(expr, target, modifier) };
        let value = self.coerce(expr, target)?;
        Ok(Expr { modifier, ..build::call(intrinsics::assignment(length), vec![value], target.clone()) })
    }

    /// Gives a literal or a parameter the type `text`, if nothing else has decided its type.
    pub(super) fn resolve_unknown(&mut self, expr: Expr) -> Result<Expr> {
        let target = match expr.kind {
            _ if !is_unknown(&expr) => return Ok(expr),
            ExprKind::Parameter(index) if self.parameters[index].data_type != Type::UNKNOWN => {
                self.parameters[index].data_type.clone()
            }
            _ => Type::TEXT,
        };
        self.coerce(expr, &target)
    }

    /// Casts the argument of a `construct` that requires a type, if an assignment could.
    pub(super) fn require(&mut self, expr: Expr, target: &Type, construct: &str) -> Result<Expr> {
        if cast::context(&expr.data_type, target).is_none_or(|context| context == CastContext::Explicit) {
            let message = format!("argument of {construct} must be type {target}, not type {}", expr.data_type);
            return Err(SqlState::DATATYPE_MISMATCH.error(message));
        }
        self.coerce(expr, target)
    }

    pub(super) fn condition(&mut self, expr: &ast::Expr, construct: &str) -> Result<Expr> {
        let bound = self.expr(expr)?;
        self.require(bound, &Type::BOOL, construct)
    }

    /// Casts the operands of a `construct` to their common type, and returns them with it.
    pub(super) fn unify(&mut self, construct: &str, operands: Vec<Expr>) -> Result<(Vec<Expr>, Type)> {
        let types = types_of(&operands);
        // As an extension, the results of CASE can mix strings and numbers.
        let is_mixable =
            |data_type: &Type| matches!(data_type.category(), Category::String | Category::Numeric | Category::Unknown);
        let is_mixed = construct == "CASE" && types.iter().all(is_mixable);
        let common =
            resolve::common_type(construct, &types).or_else(|error| is_mixed.then_some(Type::TEXT).ok_or(error))?;
        let operands = operands.into_iter().map(|operand| self.coerce(operand, &common)).collect::<Result<_>>()?;
        Ok((operands, common))
    }
}
