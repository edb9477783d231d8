//! Evaluates expressions.

use std::sync::Arc;

use hashbrown::HashSet;
use weir_pg_types::{Call, Comparison, Context, Datum, Error, Function, Modifier, Result, Type};
use weir_pg_types::{cast, check_size, registry};

use super::compiler::Compiler;
use super::frame::Frame;
use super::subquery;
use crate::plan::{ColumnId, Expr, ExprKind, FunctionCall};

/// The length from which a list of constants is searched by hashing.
const HASHED_LIST_LENGTH_MIN: usize = 8;

/// The types of a call.
pub(super) struct Signature {
    types: Vec<Type>,
    result_type: Type,
}

impl Signature {
    pub(super) fn new(arguments: &[Expr], result_type: &Type) -> Self {
        let types = arguments.iter().map(|argument| argument.data_type.clone()).collect();
        Self { types, result_type: result_type.clone() }
    }

    pub(super) fn call<'a>(&'a self, arguments: &'a [Datum], context: &'a Context) -> Call<'a> {
        Call { arguments, types: &self.types, result_type: &self.result_type, context }
    }
}

/// A compiled [`Expr`]. All state of its evaluation is in the frame.
pub(super) enum Expression {
    Constant(Datum),
    Column(ColumnId),
    Call(Arc<Function>, Signature, Vec<Self>),
    /// A cast whose function has been looked up.
    Convert(fn(&Call<'_>) -> Result<Datum>, Signature, Box<Self>),
    Cast {
        operand: Box<Self>,
        source: Type,
        target: Type,
    },
    Modify(Box<Self>, Type, Modifier),
    Compare(Comparison, Box<[Self; 2]>),
    NotDistinct(Box<[Self; 2]>),
    IsNull(Box<Self>),
    Not(Box<Self>),
    And(Vec<Self>),
    Or(Vec<Self>),
    Case(Vec<[Self; 2]>, Box<Self>),
    Coalesce(Vec<Self>),
    /// A variable, with its value and the body.
    Let(ColumnId, Box<[Self; 2]>),
    /// The variable for the elements, with the array and the test.
    AnyElement(ColumnId, Box<[Self; 2]>),
    /// `IN` with a list of constants that is not empty.
    In(Box<Self>, HashSet<Datum>),
    Array(Vec<Self>),
    Record(Vec<Self>),
    Field(Box<Self>, usize),
    /// The position of a subquery in the frame.
    Subquery(usize),
}

impl Compiler {
    pub(super) fn expression(&mut self, expr: &Expr) -> Result<Expression> {
        Ok(match &expr.kind {
            ExprKind::Constant(value) => Expression::Constant(value.clone()),
            ExprKind::Parameter(index) => return Err(Error::internal(format!("${} has no value", index + 1))),
            ExprKind::Column(column) => {
                self.mark_used(&[*column]);
                Expression::Column(*column)
            }
            ExprKind::Call(FunctionCall { function, arguments }) => {
                let signature = Signature::new(arguments, &expr.data_type);
                Expression::Call(Arc::clone(function), signature, self.expressions(arguments)?)
            }
            ExprKind::Cast(operand) => self.cast(operand, expr)?,
            ExprKind::Compare(comparison, left, right) => Expression::Compare(*comparison, self.pair(left, right)?),
            ExprKind::NotDistinct(left, right) => Expression::NotDistinct(self.pair(left, right)?),
            ExprKind::IsNull(operand) => Expression::IsNull(self.boxed(operand)?),
            ExprKind::Not(operand) => Expression::Not(self.boxed(operand)?),
            ExprKind::And(operands) => Expression::And(self.expressions(operands)?),
            ExprKind::Or(operands) => Expression::Or(self.expressions(operands)?),
            ExprKind::Case { branches, otherwise } => {
                let branches = branches.iter().map(|(condition, result)| Ok(*self.pair(condition, result)?));
                Expression::Case(branches.collect::<Result<_>>()?, self.boxed(otherwise)?)
            }
            ExprKind::Coalesce(operands) => Expression::Coalesce(self.expressions(operands)?),
            ExprKind::Let { variable, value, body } => Expression::Let(*variable, self.pair(value, body)?),
            ExprKind::AnyElement { array, element, test } => self.any_element(array, *element, test)?,
            ExprKind::Array(elements) => Expression::Array(self.expressions(elements)?),
            ExprKind::Record(fields) => Expression::Record(self.expressions(fields)?),
            ExprKind::Field(record, position) => Expression::Field(self.boxed(record)?, *position),
            ExprKind::Subquery(subquery) => Expression::Subquery(self.subquery(expr, subquery)?),
        })
    }

    pub(super) fn expressions<'a>(&mut self, exprs: impl IntoIterator<Item = &'a Expr>) -> Result<Vec<Expression>> {
        exprs.into_iter().map(|expr| self.expression(expr)).collect()
    }

    pub(super) fn optional(&mut self, expr: Option<&Expr>) -> Result<Option<Expression>> {
        expr.map(|expr| self.expression(expr)).transpose()
    }

    fn boxed(&mut self, expr: &Expr) -> Result<Box<Expression>> {
        self.expression(expr).map(Box::new)
    }

    fn pair(&mut self, first: &Expr, second: &Expr) -> Result<Box<[Expression; 2]>> {
        Ok(Box::new([self.expression(first)?, self.expression(second)?]))
    }

    fn cast(&mut self, operand: &Expr, result: &Expr) -> Result<Expression> {
        let source = &operand.data_type;
        let target = &result.data_type;
        let mut value = self.expression(operand)?;
        if source != target && !cast::is_relabelling(source, target) {
            let rule =
                source.scalar().zip(target.scalar()).and_then(|(source, target)| registry().cast(source, target));
            value = match rule.and_then(|rule| rule.convert) {
                Some(convert) => {
                    Expression::Convert(convert, Signature::new(std::slice::from_ref(operand), target), Box::new(value))
                }
                None => Expression::Cast { operand: Box::new(value), source: source.clone(), target: target.clone() },
            };
        }
        Ok(match result.modifier {
            Some(modifier) => Expression::Modify(Box::new(value), target.clone(), modifier),
            None => value,
        })
    }

    fn any_element(&mut self, array: &Expr, element: ColumnId, test: &Expr) -> Result<Expression> {
        if let ExprKind::Constant(Datum::Array(list)) = &array.kind
            && list.elements.len() >= HASHED_LIST_LENGTH_MIN
            && let Some(value) = test.value_equated_with(element)
        {
            return Ok(Expression::In(self.boxed(value)?, list.elements.iter().cloned().collect()));
        }
        Ok(Expression::AnyElement(element, self.pair(array, test)?))
    }
}

impl Expression {
    /// Returns whether a condition is true. Unlike [`Expression::evaluate`], `AND` also stops at an operand that is NULL.
    pub(super) fn holds(&self, frame: &mut Frame) -> Result<bool> {
        let Self::And(operands) = self else { return Ok(matches!(self.evaluate(frame)?, Datum::Bool(true))) };
        for operand in operands {
            if !operand.holds(frame)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn evaluate(&self, frame: &mut Frame) -> Result<Datum> {
        match self {
            Self::Constant(value) => Ok(value.clone()),
            Self::Column(column) => Ok(frame[*column].clone()),
            Self::Call(function, signature, arguments) => call(function, signature, arguments, frame),
            Self::Convert(convert, signature, operand) => match operand.evaluate(frame)? {
                Datum::Null => Ok(Datum::Null),
                value => convert(&signature.call(&[value], &frame.context)),
            },
            Self::Cast { operand, source, target } => {
                cast::convert(&operand.evaluate(frame)?, source, target, &frame.context)
            }
            Self::Modify(operand, target, modifier) => {
                cast::apply_modifier(&operand.evaluate(frame)?, target, *modifier)
            }
            Self::Compare(comparison, operands) => compare(operands, frame, |left, right| {
                if left.is_null() || right.is_null() { Datum::Null } else { comparison.holds(left.cmp(right)).into() }
            }),
            Self::NotDistinct(operands) => compare(operands, frame, |left, right| (left == right).into()),
            Self::IsNull(operand) => Ok(operand.evaluate(frame)?.is_null().into()),
            Self::Not(operand) => Ok(truth(&operand.evaluate(frame)?).map(|value| !value).into()),
            Self::And(operands) => connect(operands, false, frame),
            Self::Or(operands) => connect(operands, true, frame),
            Self::Case(branches, otherwise) => case(branches, otherwise, frame),
            Self::Coalesce(operands) => {
                let mut values = operands.iter().map(|operand| operand.evaluate(frame));
                values.find(|value| !matches!(value, Ok(Datum::Null))).unwrap_or(Ok(Datum::Null))
            }
            Self::Let(variable, parts) => {
                frame[*variable] = parts[0].evaluate(frame)?;
                parts[1].evaluate(frame)
            }
            Self::AnyElement(element, parts) => any_element(*element, parts, frame),
            Self::In(operand, list) => Ok(match operand.evaluate(frame)? {
                Datum::Null => Datum::Null,
                value if list.contains(&value) => true.into(),
                _ if list.contains(&Datum::Null) => Datum::Null,
                _ => false.into(),
            }),
            Self::Array(elements) => construct(elements, frame, Datum::array),
            Self::Record(fields) => construct(fields, frame, |fields| Datum::Record(fields.into())),
            Self::Field(record, position) => Ok(match record.evaluate(frame)? {
                Datum::Record(fields) => fields.get(*position).cloned().unwrap_or_default(),
                _ => Datum::Null,
            }),
            Self::Subquery(position) => subquery::evaluate(*position, frame),
        }
    }

    /// Returns the value if it needs no computation.
    fn borrow<'a>(&'a self, frame: &'a Frame) -> Option<&'a Datum> {
        match self {
            Self::Constant(value) => Some(value),
            Self::Column(column) => Some(&frame[*column]),
            _ => None,
        }
    }
}

/// Appends the values of expressions to a row.
pub(super) fn append_values(expressions: &[Expression], frame: &mut Frame, row: &mut Vec<Datum>) -> Result<()> {
    for expression in expressions {
        match expression.borrow(frame) {
            Some(value) => row.push(value.clone()),
            None => row.push(expression.evaluate(frame)?),
        }
    }
    Ok(())
}

/// Replaces a row with the values of expressions.
pub(super) fn assign_values(expressions: &[Expression], frame: &mut Frame, row: &mut Vec<Datum>) -> Result<()> {
    row.clear();
    append_values(expressions, frame, row)
}

/// Returns the value of a `boolean`, unless it is NULL.
pub(super) fn truth(value: &Datum) -> Option<bool> {
    if let Datum::Bool(value) = value { Some(*value) } else { None }
}

fn call(function: &Function, signature: &Signature, arguments: &[Expression], frame: &mut Frame) -> Result<Datum> {
    let start = frame.stack.len();
    let pushed =
        arguments.iter().try_for_each(|argument| argument.evaluate(frame).map(|value| frame.stack.push(value)));
    let result = pushed.and_then(|()| function.evaluate(&signature.call(&frame.stack[start..], &frame.context)));
    frame.stack.truncate(start);
    result
}

fn compare(operands: &[Expression; 2], frame: &mut Frame, test: impl Fn(&Datum, &Datum) -> Datum) -> Result<Datum> {
    let [left, right] = operands;
    if let (Some(left), Some(right)) = (left.borrow(frame), right.borrow(frame)) {
        return Ok(test(left, right));
    }
    Ok(test(&left.evaluate(frame)?, &right.evaluate(frame)?))
}

/// Evaluates `AND` or `OR`, whose result is `decisive` if an operand is.
fn connect(operands: &[Expression], decisive: bool, frame: &mut Frame) -> Result<Datum> {
    let mut result = Datum::Bool(!decisive);
    for operand in operands {
        match truth(&operand.evaluate(frame)?) {
            Some(value) if value == decisive => return Ok(decisive.into()),
            Some(_) => {}
            None => result = Datum::Null,
        }
    }
    Ok(result)
}

fn case(branches: &[[Expression; 2]], otherwise: &Expression, frame: &mut Frame) -> Result<Datum> {
    for [condition, result] in branches {
        if condition.holds(frame)? {
            return result.evaluate(frame);
        }
    }
    otherwise.evaluate(frame)
}

fn any_element(element: ColumnId, [array, test]: &[Expression; 2], frame: &mut Frame) -> Result<Datum> {
    let Datum::Array(array) = array.evaluate(frame)? else { return Ok(Datum::Null) };
    let mut result = Datum::Bool(false);
    for value in &array.elements {
        frame.cancellation.check()?;
        frame[element].clone_from(value);
        match truth(&test.evaluate(frame)?) {
            Some(true) => return Ok(true.into()),
            Some(false) => {}
            None => result = Datum::Null,
        }
    }
    Ok(result)
}

fn construct(parts: &[Expression], frame: &mut Frame, create: fn(Vec<Datum>) -> Datum) -> Result<Datum> {
    let mut values = Vec::with_capacity(parts.len());
    let mut bytes = 0;
    for part in parts {
        bytes += values.push_mut(part.evaluate(frame)?).size_bytes();
        check_size(bytes)?;
    }
    Ok(create(values))
}
