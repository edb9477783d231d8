//! Translates the expressions of the first release into the current messages, so that its stored jobs do not depend on
//! the version of DataFusion. `proto/stored/legacy/legacy_expression.proto` defines their format.

mod constants;

use prost::Message;
use weir_stored::pb::expression::v1 as pb;
use weir_stored::pb::legacy_expression as old;
use weir_types::{Code, Error, Result};

use crate::literal;
use old::expression::Kind as OldKind;
use pb::expression::Kind;

/// Decodes an expression of the first release.
///
/// # Errors
/// `CORRUPT` if that release cannot have written the bytes.
pub(crate) fn decode(bytes: &[u8]) -> Result<pb::Expression> {
    translate(old::Expression::decode(bytes).map_err(corrupt)?)
}

fn translate(expression: old::Expression) -> Result<pb::Expression> {
    let kind = match required(expression.kind)? {
        OldKind::Alias(alias) => return translate(*required(alias.operand)?),
        OldKind::Column(column) => Kind::Column(column.name),
        OldKind::Literal(value) => Kind::Literal(literal::to_wire(&constants::value(value)?)?),
        OldKind::Operation(operation) => Kind::Operation(pb::Operation {
            operator: operator(&operation.operator)?.into(),
            operands: translate_all(operation.operands)?,
        }),
        OldKind::Call(call) => {
            Kind::Call(pb::Call { function: call.function, arguments: translate_all(call.arguments)? })
        }
        OldKind::Between(between) => Kind::Between(Box::new(pb::Between {
            operand: operand(between.operand)?,
            low: operand(between.low)?,
            high: operand(between.high)?,
            negated: between.negated,
        })),
        OldKind::Case(case) => Kind::Case(Box::new(pb::Case {
            operand: operand(case.operand)?,
            whens: case.whens.into_iter().map(when).collect::<Result<_>>()?,
            otherwise: operand(case.otherwise)?,
        })),
        OldKind::InList(list) => Kind::InList(Box::new(pb::InList {
            operand: operand(list.operand)?,
            list: translate_all(list.list)?,
            negated: list.negated,
        })),
        OldKind::Cast(old) => Kind::Cast(Box::new(cast(*old)?)),
        OldKind::TryCast(old) => Kind::Cast(Box::new(pb::Cast { or_null: true, ..cast(*old)? })),
        OldKind::Like(old) => Kind::Like(Box::new(like(*old)?)),
        OldKind::Ilike(old) => Kind::Like(Box::new(pb::Like { ignores_case: true, ..like(*old)? })),
        OldKind::Not(unary) => Kind::Not(required(operand(unary.operand)?)?),
        OldKind::Minus(unary) => Kind::Minus(required(operand(unary.operand)?)?),
        OldKind::IsNull(unary) => test(*unary, pb::Is::Null)?,
        OldKind::IsNotNull(unary) => test(*unary, pb::Is::NotNull)?,
        OldKind::IsTrue(unary) => test(*unary, pb::Is::True)?,
        OldKind::IsNotTrue(unary) => test(*unary, pb::Is::NotTrue)?,
        OldKind::IsFalse(unary) => test(*unary, pb::Is::False)?,
        OldKind::IsNotFalse(unary) => test(*unary, pb::Is::NotFalse)?,
        OldKind::IsUnknown(unary) => test(*unary, pb::Is::Unknown)?,
        OldKind::IsNotUnknown(unary) => test(*unary, pb::Is::NotUnknown)?,
    };
    Ok(pb::Expression { kind: Some(kind) })
}

fn translate_all(expressions: Vec<old::Expression>) -> Result<Vec<pb::Expression>> {
    expressions.into_iter().map(translate).collect()
}

fn operand(expression: Option<Box<old::Expression>>) -> Result<Option<Box<pb::Expression>>> {
    expression.map(|expression| translate(*expression).map(Box::new)).transpose()
}

fn when(when: old::When) -> Result<pb::When> {
    Ok(pb::When {
        condition: when.condition.map(translate).transpose()?,
        result: when.result.map(translate).transpose()?,
    })
}

fn cast(cast: old::Cast) -> Result<pb::Cast> {
    let to = constants::data_type(required(cast.to)?)?;
    Ok(pb::Cast { operand: operand(cast.operand)?, to: Some((&to).into()), or_null: false })
}

fn like(like: old::Like) -> Result<pb::Like> {
    Ok(pb::Like {
        operand: operand(like.operand)?,
        pattern: operand(like.pattern)?,
        negated: like.negated,
        escape: Some(like.escape).filter(|escape| !escape.is_empty()),
        ignores_case: false,
    })
}

fn test(unary: old::Unary, is: pb::Is) -> Result<Kind> {
    Ok(Kind::Test(Box::new(pb::Test { operand: operand(unary.operand)?, is: is.into() })))
}

fn operator(name: &str) -> Result<pb::Operator> {
    Ok(match name {
        "Eq" => pb::Operator::Equal,
        "NotEq" => pb::Operator::NotEqual,
        "Lt" => pb::Operator::Less,
        "LtEq" => pb::Operator::LessOrEqual,
        "Gt" => pb::Operator::Greater,
        "GtEq" => pb::Operator::GreaterOrEqual,
        "IsDistinctFrom" => pb::Operator::Distinct,
        "IsNotDistinctFrom" => pb::Operator::NotDistinct,
        "And" => pb::Operator::And,
        "Or" => pb::Operator::Or,
        "Plus" => pb::Operator::Plus,
        "Minus" => pb::Operator::Minus,
        "Multiply" => pb::Operator::Multiply,
        "Divide" => pb::Operator::Divide,
        "Modulo" => pb::Operator::Modulo,
        "StringConcat" => pb::Operator::Concatenate,
        other => return Err(corrupt(format!("there is no operator {other}"))),
    })
}

fn required<T>(part: Option<T>) -> Result<T> {
    part.ok_or_else(|| corrupt("a part of it is missing"))
}

fn corrupt(reason: impl ToString) -> Error {
    Error::new(Code::Corrupt, reason.to_string())
}
