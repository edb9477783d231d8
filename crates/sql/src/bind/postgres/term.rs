//! The parts of an expression that is being bound by PostgreSQL's rules.

use std::ops::ControlFlow;

use arrow::datatypes::DataType;
use sqlparser::ast::{self, CastKind, Ident, VisitorMut};
use weir_functions::budget;
use weir_pg_sql::plan;
use weir_pg_types::arrow::type_of;
use weir_pg_types::{Scalar, Type};
use weir_sql_visit::SyntaxTree;

use crate::bind::Value;

/// A bound subexpression.
#[derive(Clone)]
pub(super) enum Term {
    /// An expression of the job.
    Native(Value),
    /// A literal that both dialects read alike. A string takes its type from the operation.
    Literal(ast::Value),
    /// An expression that PostgreSQL's evaluator computes. Its values need not fit a column.
    Text(Box<Fragment>),
}

/// An expression of PostgreSQL's dialect over native operands.
#[derive(Clone)]
pub(super) struct Fragment {
    /// The expression, with placeholders for the operands.
    pub(super) syntax: ast::Expr,
    pub(super) operands: Vec<Value>,
    pub(super) plan: plan::Expr,
}

impl Term {
    pub(super) fn of_literal(expr: &ast::Expr) -> Option<Self> {
        use ast::Value::{Boolean, EscapedStringLiteral, Null, Number, SingleQuotedString, UnicodeStringLiteral};
        let ast::Expr::Value(literal) = expr else { return None };
        Some(Self::Literal(match &literal.value {
            // Sqlparser prints adjacent quotes, and those after a backslash, faithfully only in this form.
            SingleQuotedString(text) if text.contains('\'') => EscapedStringLiteral(text.clone()),
            Number(digits, false) if !digits.contains(['e', 'E']) => literal.value.clone(),
            SingleQuotedString(_) | EscapedStringLiteral(_) | UnicodeStringLiteral(_) | Boolean(_) | Null => {
                literal.value.clone()
            }
            _ => return None,
        }))
    }

    /// Returns the type. That of a number literal is `numeric`, which stands for any exact type.
    pub(super) fn data_type(&self) -> Type {
        match self {
            Self::Native(value) => original_type(value).unwrap_or_else(|| type_of(&value.data_type).0),
            Self::Literal(ast::Value::Number(..)) => Type::NUMERIC,
            Self::Literal(ast::Value::Boolean(_)) => Type::BOOL,
            Self::Literal(_) => Type::UNKNOWN,
            Self::Text(fragment) => fragment.plan.data_type.clone(),
        }
    }

    pub(super) fn operands(&self) -> &[Value] {
        match self {
            Self::Native(value) => std::slice::from_ref(value),
            Self::Literal(_) => &[],
            Self::Text(fragment) => &fragment.operands,
        }
    }

    pub(super) fn parenthesized(self) -> Self {
        match self {
            Self::Text(fragment) if !matches!(fragment.syntax, ast::Expr::Nested(_)) => {
                Self::Text(Box::new(Fragment { syntax: ast::Expr::Nested(Box::new(fragment.syntax)), ..*fragment }))
            }
            other => other,
        }
    }
}

/// Returns the type to which a stored value must be cast, such as `jsonb` for its text.
fn original_type(value: &Value) -> Option<Type> {
    let scalar = Type::Scalar(value.lossy_type.filter(|scalar| *scalar != Scalar::Interval)?);
    Some(if matches!(value.data_type, DataType::List(_)) { Type::array(scalar) } else { scalar })
}

/// Casts an expression to a scalar type or an array of one, without a modifier. For other types, returns it unchanged.
pub(super) fn cast(expr: ast::Expr, target: &Type) -> ast::Expr {
    let name = match (target.scalar(), target.element().and_then(Type::scalar)) {
        (Some(scalar), _) => scalar.entry().name.to_owned(),
        (_, Some(element)) => format!("{}[]", element.entry().name),
        _ => return expr,
    };
    let data_type = ast::DataType::Custom(vec![Ident::new(name)].into(), Vec::new());
    ast::Expr::Cast { kind: CastKind::Cast, expr: Box::new(expr), data_type, format: None }
}

pub(super) fn placeholder(index: usize) -> ast::Expr {
    ast::Expr::value(ast::Value::Placeholder(format!("${}", index + 1)))
}

/// Returns the index of a [`placeholder`].
pub(super) fn operand_index(expr: &ast::Expr) -> Option<usize> {
    let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Placeholder(name), .. }) = expr else { return None };
    name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1)
}

/// Regroups `t.a[1]` as subscripts of the name `t.a`, which sqlparser splits. Returns `None` for other expressions.
pub(super) fn with_qualified_root(expr: &ast::Expr) -> Option<ast::Expr> {
    let ast::Expr::CompoundFieldAccess { root, access_chain } = expr else { return None };
    match (&**root, access_chain.as_slice()) {
        (ast::Expr::Identifier(table), [ast::AccessExpr::Dot(ast::Expr::Identifier(column)), subscripts @ ..])
            if subscripts.iter().all(|part| matches!(part, ast::AccessExpr::Subscript(_))) =>
        {
            let root = Box::new(ast::Expr::CompoundIdentifier(vec![table.clone(), column.clone()]));
            Some(ast::Expr::CompoundFieldAccess { root, access_chain: subscripts.to_vec() })
        }
        _ => None,
    }
}

/// Returns a node with placeholders for its direct operands, and those operands.
pub(super) fn take_operands(expr: &ast::Expr) -> (ast::Expr, Vec<ast::Expr>) {
    let mut node = expr.clone();
    let mut taker = OperandTaker::default();
    let _never_breaks = node.walk_mut(&mut taker);
    (node, taker.operands)
}

#[derive(Default)]
struct OperandTaker {
    is_below_root: bool,
    operands: Vec<ast::Expr>,
}

impl VisitorMut for OperandTaker {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        if std::mem::replace(&mut self.is_below_root, true) {
            self.operands.push(std::mem::replace(expr, placeholder(self.operands.len())));
        }
        ControlFlow::Continue(())
    }
}

/// Replaces the placeholders of a node with `terms`, and returns it with all their operands.
pub(super) fn substitute(node: &ast::Expr, terms: &[Term]) -> (ast::Expr, Vec<Value>) {
    let mut operands: Vec<Value> = Vec::new();
    let mut refer_to = |value: &Value| {
        budget::check();
        let known = operands.iter().position(|known| known.expr == value.expr && !value.expr.is_volatile());
        placeholder(known.unwrap_or_else(|| {
            operands.push(value.clone());
            operands.len() - 1
        }))
    };
    let mut syntax = node.clone();
    syntax.rewrite_expressions(|part| match operand_index(part).and_then(|index| terms.get(index)) {
        None => {}
        Some(Term::Native(value)) => {
            *part = match original_type(value) {
                // A subscript can follow a cast only in parentheses.
                Some(original) => ast::Expr::Nested(Box::new(cast(refer_to(value), &original))),
                None => refer_to(value),
            };
        }
        Some(Term::Literal(literal)) => *part = ast::Expr::value(literal.clone()),
        Some(Term::Text(fragment)) => {
            part.clone_from(&fragment.syntax);
            part.rewrite_expressions(|inner| {
                if let Some(value) = operand_index(inner).and_then(|index| fragment.operands.get(index)) {
                    *inner = refer_to(value);
                }
            });
            // Two minus signs in a row would begin a comment.
            if matches!((node, &*part), (ast::Expr::UnaryOp { .. }, ast::Expr::UnaryOp { .. })) {
                *part = ast::Expr::Nested(Box::new(part.clone()));
            }
        }
    });
    (syntax, operands)
}
