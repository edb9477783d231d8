//! Substitutes parameters, and evaluates constant expressions.

use std::collections::BTreeMap;

use weir_pg_types::{Call, Comparison, Context, Datum, Volatility, cast, check_size};

use super::conditions::{boolean, constant, take};
use crate::plan::{ColumnId, Expr, ExprKind, FunctionCall, Relation};

/// Simplifies all expressions of a query.
pub(super) fn simplify(root: &mut Relation, parameters: &[Datum], context: &Context) {
    Simplifier { parameters, context, variables: BTreeMap::new() }.relation(root);
}

struct Simplifier<'a> {
    parameters: &'a [Datum],
    context: &'a Context,
    /// The values of the enclosing variables that are cheaper to repeat than to store.
    variables: BTreeMap<ColumnId, Expr>,
}

impl Simplifier<'_> {
    fn relation(&mut self, relation: &mut Relation) {
        relation.inputs_mut().into_iter().for_each(|input| self.relation(input));
        relation.expressions_mut().into_iter().for_each(|expr| self.expr(expr));
    }

    fn expr(&mut self, expr: &mut Expr) {
        if let ExprKind::Let { variable, value, body } = &mut expr.kind {
            self.expr(value);
            if constant(value).is_none() && value.as_column().is_none() {
                return self.expr(body);
            }
            self.variables.insert(*variable, take(value));
            self.expr(body);
            self.variables.remove(variable);
            *expr = take(body);
            return;
        }
        if let ExprKind::Subquery(subquery) = &mut expr.kind {
            self.relation(&mut subquery.input);
        }
        expr.operands_mut().into_iter().for_each(|operand| self.expr(operand));
        if let Some(simpler) = self.restructure(expr) {
            *expr = simpler;
        }
        if let Some(value) = self.fold(expr) {
            expr.kind = ExprKind::Constant(value);
        }
    }

    /// Simplifies an expression in place, or returns its replacement.
    fn restructure(&self, expr: &mut Expr) -> Option<Expr> {
        match &mut expr.kind {
            ExprKind::Column(column) => return self.variables.get(column).cloned(),
            ExprKind::Not(operand) => match &mut operand.kind {
                ExprKind::Not(inner) => return Some(take(inner)),
                ExprKind::Compare(comparison, ..) => {
                    *comparison = negation(*comparison);
                    return Some(take(operand));
                }
                // Row comparisons with `ALL` become equalities in this way.
                ExprKind::Or(operands)
                    if operands.iter().all(|operand| matches!(operand.kind, ExprKind::Compare(..))) =>
                {
                    for operand in operands.iter_mut() {
                        if let ExprKind::Compare(comparison, ..) = &mut operand.kind {
                            *comparison = negation(*comparison);
                        }
                    }
                    expr.kind = ExprKind::And(std::mem::take(operands));
                }
                _ => {}
            },
            ExprKind::And(operands) => return connective(operands, false),
            ExprKind::Or(operands) => return connective(operands, true),
            ExprKind::Case { branches, otherwise } => {
                branches.retain(|(condition, _)| constant(condition).is_none_or(|value| *value == Datum::Bool(true)));
                if let Some(position) = branches.iter().position(|(condition, _)| constant(condition).is_some()) {
                    **otherwise = take(&mut branches[position].1);
                    branches.truncate(position);
                }
                return branches.is_empty().then(|| take(otherwise));
            }
            ExprKind::Coalesce(operands) => {
                operands.retain(|operand| constant(operand) != Some(&Datum::Null));
                if operands.len() == 1 || operands.first().and_then(constant).is_some() {
                    return Some(take(&mut operands[0]));
                }
            }
            _ => {}
        }
        None
    }

    /// Returns the value of an expression if its constant operands determine it.
    fn fold(&self, expr: &Expr) -> Option<Datum> {
        let is_null = |operand: &Expr| constant(operand).is_some_and(Datum::is_null);
        let constants =
            |operands: &[Expr]| operands.iter().map(|operand| constant(operand).cloned()).collect::<Option<Vec<_>>>();
        Some(match &expr.kind {
            ExprKind::Parameter(index) => self.parameters.get(*index)?.clone(),
            ExprKind::Call(call) if call.function.is_strict && call.arguments.iter().any(is_null) => Datum::Null,
            ExprKind::Call(FunctionCall { function, arguments }) if function.volatility != Volatility::Volatile => {
                let values = constants(arguments)?;
                let types: Vec<_> = arguments.iter().map(|argument| argument.data_type.clone()).collect();
                let call =
                    Call { arguments: &values, types: &types, result_type: &expr.data_type, context: self.context };
                function.evaluate(&call).ok()?
            }
            ExprKind::Cast(operand) => {
                let value =
                    cast::convert(constant(operand)?, &operand.data_type, &expr.data_type, self.context).ok()?;
                match expr.modifier {
                    Some(modifier) => cast::apply_modifier(&value, &expr.data_type, modifier).ok()?,
                    None => value,
                }
            }
            ExprKind::Compare(_, left, right) if is_null(left) || is_null(right) => Datum::Null,
            ExprKind::Compare(comparison, left, right) => {
                comparison.holds(constant(left)?.cmp(constant(right)?)).into()
            }
            ExprKind::NotDistinct(left, right) => (constant(left)? == constant(right)?).into(),
            ExprKind::IsNull(operand) => constant(operand)?.is_null().into(),
            ExprKind::Not(operand) | ExprKind::AnyElement { array: operand, .. } if is_null(operand) => Datum::Null,
            ExprKind::Not(operand) => (*constant(operand)? == Datum::Bool(false)).into(),
            ExprKind::Coalesce(operands) if operands.is_empty() => Datum::Null,
            ExprKind::Array(elements) => within_size_limit(Datum::array(constants(elements)?))?,
            ExprKind::Record(fields) => within_size_limit(Datum::Record(constants(fields)?.into()))?,
            ExprKind::Field(record, position) => match constant(record)? {
                Datum::Record(fields) => fields.get(*position)?.clone(),
                _ => Datum::Null,
            },
            _ => return None,
        })
    }
}

fn within_size_limit(value: Datum) -> Option<Datum> {
    check_size(value.size_bytes()).ok().map(|()| value)
}

fn negation(comparison: Comparison) -> Comparison {
    match comparison {
        Comparison::Equal => Comparison::NotEqual,
        Comparison::NotEqual => Comparison::Equal,
        Comparison::Less => Comparison::GreaterOrEqual,
        Comparison::LessOrEqual => Comparison::Greater,
        Comparison::Greater => Comparison::LessOrEqual,
        Comparison::GreaterOrEqual => Comparison::Less,
    }
}

/// Flattens the operands of `AND` or `OR`, whose result is `decisive` if an operand is. Returns the replacement of the whole
/// expression if there is one.
fn connective(operands: &mut Vec<Expr>, decisive: bool) -> Option<Expr> {
    for operand in std::mem::take(operands) {
        match operand.kind {
            ExprKind::Constant(Datum::Bool(value)) if value == decisive => return Some(operand),
            ExprKind::Constant(Datum::Bool(_)) => {}
            ExprKind::And(inner) if !decisive => operands.extend(inner),
            ExprKind::Or(inner) if decisive => operands.extend(inner),
            _ => operands.push(operand),
        }
    }
    (operands.len() <= 1).then(|| operands.pop().unwrap_or_else(|| boolean(ExprKind::Constant((!decisive).into()))))
}
