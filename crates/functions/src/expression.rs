//! Converts expressions to and from the messages of `proto/stored/proto/expression.proto`.
//!
//! Weir defines its own name for every variant, operator and function, so later releases can read a stored plan however
//! the evaluation library has changed.

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column, exec_datafusion_err};
use datafusion::logical_expr::expr::{InList, Placeholder, ScalarFunction};
use datafusion::logical_expr::{Between, BinaryExpr, Case, Cast, Like, Operator, TryCast};
use datafusion::prelude::Expr;
use weir_stored::pb::expression::v1 as pb;
use weir_types::{Code, Error, Result};

use crate::shape::Shape;
use crate::{literal, registry};
use pb::expression::Kind;

/// The depth of each part of an expression that is encoded in parts.
const PART_DEPTH: usize = 10;

const OPERATORS: [(Operator, pb::Operator); 16] = [
    (Operator::Eq, pb::Operator::Equal),
    (Operator::NotEq, pb::Operator::NotEqual),
    (Operator::Lt, pb::Operator::Less),
    (Operator::LtEq, pb::Operator::LessOrEqual),
    (Operator::Gt, pb::Operator::Greater),
    (Operator::GtEq, pb::Operator::GreaterOrEqual),
    (Operator::IsDistinctFrom, pb::Operator::Distinct),
    (Operator::IsNotDistinctFrom, pb::Operator::NotDistinct),
    (Operator::And, pb::Operator::And),
    (Operator::Or, pb::Operator::Or),
    (Operator::Plus, pb::Operator::Plus),
    (Operator::Minus, pb::Operator::Minus),
    (Operator::Multiply, pb::Operator::Multiply),
    (Operator::Divide, pb::Operator::Divide),
    (Operator::Modulo, pb::Operator::Modulo),
    (Operator::StringConcat, pb::Operator::Concatenate),
];

/// Converts an expression to its message.
///
/// # Errors
/// `INTERNAL` for a kind of expression that the planner never produces.
pub(crate) fn to_wire(expr: &Expr) -> Result<pb::Expression> {
    let kind = match expr {
        // An alias does not affect the value.
        Expr::Alias(alias) => return to_wire(&alias.expr),
        Expr::Column(column) => Kind::Column(column.name.clone()),
        Expr::Literal(value, _) => Kind::Literal(literal::to_wire(value)?),
        Expr::BinaryExpr(binary) => Kind::Operation(operation(binary)?),
        Expr::ScalarFunction(ScalarFunction { func, args }) => {
            Kind::Call(pb::Call { function: func.name().to_owned(), arguments: all_to_wire(args)? })
        }
        Expr::Case(Case { expr, when_then_expr, else_expr }) => {
            let whens = when_then_expr.iter().map(|(condition, result)| {
                Ok(pb::When { condition: Some(to_wire(condition)?), result: Some(to_wire(result)?) })
            });
            Kind::Case(Box::new(pb::Case {
                operand: expr.as_deref().map(boxed).transpose()?,
                whens: whens.collect::<Result<_>>()?,
                otherwise: else_expr.as_deref().map(boxed).transpose()?,
            }))
        }
        Expr::Cast(Cast { expr, field }) => cast(expr, field.data_type(), false)?,
        Expr::TryCast(TryCast { expr, field }) => cast(expr, field.data_type(), true)?,
        Expr::Like(Like { negated, expr, pattern, escape_char, case_insensitive }) => Kind::Like(Box::new(pb::Like {
            operand: Some(boxed(expr)?),
            pattern: Some(boxed(pattern)?),
            negated: *negated,
            escape: escape_char.map(String::from),
            ignores_case: *case_insensitive,
        })),
        Expr::InList(InList { expr, list, negated }) => Kind::InList(Box::new(pb::InList {
            operand: Some(boxed(expr)?),
            list: all_to_wire(list)?,
            negated: *negated,
        })),
        Expr::Between(Between { expr, negated, low, high }) => Kind::Between(Box::new(pb::Between {
            operand: Some(boxed(expr)?),
            low: Some(boxed(low)?),
            high: Some(boxed(high)?),
            negated: *negated,
        })),
        Expr::Placeholder(part) => Kind::Part(part.id.parse().map_err(|_| incomplete())?),
        Expr::Not(expr) => Kind::Not(boxed(expr)?),
        Expr::Negative(expr) => Kind::Minus(boxed(expr)?),
        Expr::IsNull(expr) => test(expr, pb::Is::Null)?,
        Expr::IsNotNull(expr) => test(expr, pb::Is::NotNull)?,
        Expr::IsTrue(expr) => test(expr, pb::Is::True)?,
        Expr::IsNotTrue(expr) => test(expr, pb::Is::NotTrue)?,
        Expr::IsFalse(expr) => test(expr, pb::Is::False)?,
        Expr::IsNotFalse(expr) => test(expr, pb::Is::NotFalse)?,
        Expr::IsUnknown(expr) => test(expr, pb::Is::Unknown)?,
        Expr::IsNotUnknown(expr) => test(expr, pb::Is::NotUnknown)?,
        other => return Err(Error::internal(format!("there is no name for {}", other.variant_name()))),
    };
    Ok(pb::Expression { kind: Some(kind) })
}

/// Converts an expression of any depth to a list of shallow messages.
///
/// # Errors
/// As for [`to_wire`].
pub(crate) fn to_parts(expr: &Expr) -> Result<pb::Expression> {
    let mut parts = Vec::new();
    let root = expr.clone().transform_up(|node| {
        if Shape::of(&node).depth < PART_DEPTH {
            return Ok(Transformed::no(node));
        }
        parts.push(node);
        Ok(Transformed::yes(part_reference(parts.len() - 1)))
    });
    parts.push(root.data().map_err(|error| Error::internal(error.to_string()))?);
    Ok(pb::Expression { kind: Some(Kind::Parts(pb::Parts { parts: all_to_wire(&parts)? })) })
}

fn from_parts(message: pb::Parts) -> Result<Expr> {
    let mut parts: Vec<Option<Expr>> = Vec::new();
    for part in message.parts {
        let joined = from_wire(part)?.transform_up(|node| {
            let Expr::Placeholder(reference) = &node else { return Ok(Transformed::no(node)) };
            let earlier = reference.id.parse::<usize>().ok().and_then(|index| parts.get_mut(index)?.take());
            earlier.map(Transformed::yes).ok_or_else(|| exec_datafusion_err!("no part {}", reference.id))
        });
        parts.push(Some(joined.data().map_err(|_| incomplete())?));
    }
    there(parts.pop().flatten())
}

fn part_reference(index: usize) -> Expr {
    Expr::Placeholder(Placeholder { id: index.to_string(), field: None })
}

fn all_to_wire(exprs: &[Expr]) -> Result<Vec<pb::Expression>> {
    exprs.iter().map(to_wire).collect()
}

fn boxed(expr: &Expr) -> Result<Box<pb::Expression>> {
    to_wire(expr).map(Box::new)
}

fn test(expr: &Expr, is: pb::Is) -> Result<Kind> {
    Ok(Kind::Test(Box::new(pb::Test { operand: Some(boxed(expr)?), is: is.into() })))
}

fn cast(expr: &Expr, to: &DataType, or_null: bool) -> Result<Kind> {
    Ok(Kind::Cast(Box::new(pb::Cast { operand: Some(boxed(expr)?), to: Some(to.into()), or_null })))
}

/// Flattens a chain of the same operator into one list of operands, so that a long chain does not produce deeply nested
/// messages.
fn operation(binary: &BinaryExpr) -> Result<pb::Operation> {
    let BinaryExpr { left, op, right } = binary;
    let name = OPERATORS.iter().find(|(known, _)| known == op).map(|(_, name)| *name);
    let name = name.ok_or_else(|| Error::internal(format!("there is no name for the operator {op}")))?;
    let mut operands = vec![to_wire(right)?];
    let mut rest = left.as_ref();
    while let Expr::BinaryExpr(BinaryExpr { left, op: same, right }) = rest
        && same == op
    {
        operands.push(to_wire(right)?);
        rest = left;
    }
    operands.push(to_wire(rest)?);
    operands.reverse();
    Ok(pb::Operation { operator: name.into(), operands })
}

/// Converts a message to an expression.
///
/// # Errors
/// `UNSUPPORTED` for an unknown construct from a later release, `CORRUPT` for a malformed message.
pub(crate) fn from_wire(expr: pb::Expression) -> Result<Expr> {
    Ok(match expr.kind.ok_or_else(|| unknown("expression"))? {
        Kind::Column(name) => Expr::Column(Column::new_unqualified(name)),
        Kind::Literal(value) => Expr::Literal(literal::from_wire(value)?, None),
        Kind::Operation(operation) => operated(operation)?,
        Kind::Call(pb::Call { function, arguments }) => {
            let function = registry().function(&function).map_err(|_| unknown(&format!("function {function}")))?;
            Expr::ScalarFunction(ScalarFunction::new_udf(function, all_from_wire(arguments)?))
        }
        Kind::Test(test) => tested(*test)?,
        Kind::Case(case) => {
            let pb::Case { operand, whens, otherwise } = *case;
            let whens = whens.into_iter().map(|pb::When { condition, result }| {
                Ok((Box::new(from_wire(there(condition)?)?), Box::new(from_wire(there(result)?)?)))
            });
            Expr::Case(Case {
                expr: operand.map(unboxed).transpose()?,
                when_then_expr: whens.collect::<Result<_>>()?,
                else_expr: otherwise.map(unboxed).transpose()?,
            })
        }
        Kind::Cast(cast) => {
            let pb::Cast { operand, to, or_null } = *cast;
            let operand = unboxed(there(operand)?)?;
            let to = there(to)?.try_into()?;
            match or_null {
                false => Expr::Cast(Cast::new(operand, to)),
                true => Expr::TryCast(TryCast::new(operand, to)),
            }
        }
        Kind::Like(like) => {
            let pb::Like { operand, pattern, negated, escape, ignores_case } = *like;
            let mut escape = escape.iter().flat_map(|escape| escape.chars());
            let escape = (escape.next(), escape.next());
            if escape.1.is_some() {
                return Err(incomplete());
            }
            let operand = unboxed(there(operand)?)?;
            let pattern = unboxed(there(pattern)?)?;
            Expr::Like(Like::new(negated, operand, pattern, escape.0, ignores_case))
        }
        Kind::InList(list) => {
            let pb::InList { operand, list, negated } = *list;
            Expr::InList(InList::new(unboxed(there(operand)?)?, all_from_wire(list)?, negated))
        }
        Kind::Between(between) => {
            let pb::Between { operand, low, high, negated } = *between;
            let low = unboxed(there(low)?)?;
            let high = unboxed(there(high)?)?;
            Expr::Between(Between::new(unboxed(there(operand)?)?, negated, low, high))
        }
        Kind::Parts(parts) => from_parts(parts)?,
        Kind::Part(index) => part_reference(index as usize),
        Kind::Not(expr) => Expr::Not(unboxed(expr)?),
        Kind::Minus(expr) => Expr::Negative(unboxed(expr)?),
    })
}

fn all_from_wire(exprs: Vec<pb::Expression>) -> Result<Vec<Expr>> {
    exprs.into_iter().map(from_wire).collect()
}

#[expect(clippy::boxed_local, reason = "messages that nest have boxes")]
fn unboxed(expr: Box<pb::Expression>) -> Result<Box<Expr>> {
    from_wire(*expr).map(Box::new)
}

fn operated(operation: pb::Operation) -> Result<Expr> {
    let pb::Operation { operator, operands } = operation;
    let known = OPERATORS.iter().find(|(_, name)| i32::from(*name) == operator);
    let (operator, _) = *known.ok_or_else(|| unknown("operator"))?;
    if operands.len() < 2 {
        return Err(incomplete());
    }
    let join = |left, right| Expr::BinaryExpr(BinaryExpr::new(Box::new(left), operator, Box::new(right)));
    all_from_wire(operands)?.into_iter().reduce(join).ok_or_else(incomplete)
}

fn tested(test: pb::Test) -> Result<Expr> {
    let pb::Test { operand, is } = test;
    let expr = unboxed(there(operand)?)?;
    Ok(match pb::Is::try_from(is) {
        Ok(pb::Is::Null) => Expr::IsNull(expr),
        Ok(pb::Is::NotNull) => Expr::IsNotNull(expr),
        Ok(pb::Is::True) => Expr::IsTrue(expr),
        Ok(pb::Is::NotTrue) => Expr::IsNotTrue(expr),
        Ok(pb::Is::False) => Expr::IsFalse(expr),
        Ok(pb::Is::NotFalse) => Expr::IsNotFalse(expr),
        Ok(pb::Is::Unknown) => Expr::IsUnknown(expr),
        Ok(pb::Is::NotUnknown) => Expr::IsNotUnknown(expr),
        Ok(pb::Is::Unspecified) | Err(_) => return Err(unknown("test")),
    })
}

fn there<T>(part: Option<T>) -> Result<T> {
    part.ok_or_else(incomplete)
}

fn incomplete() -> Error {
    Error::new(Code::Corrupt, "a part of it is missing")
}

fn unknown(what: &str) -> Error {
    Error::new(Code::Unsupported, format!("this release does not know its {what}"))
}
