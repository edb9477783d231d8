//! Evaluates paths.
//!
//! An error in the data ends a sequence, but keeps the items before it, which are the result if the error is suppressed.

use std::cell::Cell;

use super::tree::{Accessor, Expression, LAST_LEVEL, Method, Operator, Path};
use crate::json::value::{Json, Kind};
use crate::numbers::Numeric;
use crate::{Comparison, Context, Datum, Error, Result, SqlState, Type, check_size, io};

const INVALID_SUBSCRIPT: SqlState = SqlState("22033");
const NON_NUMERIC_ITEM: SqlState = SqlState("22036");
pub(super) const SINGLETON_REQUIRED: SqlState = SqlState("22038");
const ARRAY_NOT_FOUND: SqlState = SqlState("22039");
const MEMBER_NOT_FOUND: SqlState = SqlState("2203A");
const NUMBER_NOT_FOUND: SqlState = SqlState("2203B");
const OBJECT_NOT_FOUND: SqlState = SqlState("2203C");

/// The limit on the items that one evaluation handles. A function cannot be cancelled, so it must end by itself.
const STEPS_MAX: usize = 100_000_000;

/// The result of a predicate, which is `None` if it is unknown.
type Truth = Option<bool>;

/// The items of an expression.
pub(super) struct Evaluation {
    pub(super) items: Vec<Json>,
    /// The error in the data that ended the sequence.
    pub(super) error: Option<Error>,
    is_strict: bool,
}

impl Evaluation {
    /// Returns whether there is an item. In lax mode, an error after the first item is irrelevant.
    pub(super) fn exists(self) -> Result<bool> {
        let exists = !self.items.is_empty();
        self.error.filter(|_| self.is_strict || !exists).map_or(Ok(exists), Err)
    }
}

/// Evaluates a path. A probe yields items only so that their existence can be tested.
pub(super) fn evaluate(path: &Path, root: &Json, variables: Option<&Json>, is_probe: bool) -> Result<Evaluation> {
    let is_strict = path.is_strict;
    let steps = &Cell::new(0);
    let scope = Scope { root, variables, is_strict, checks_structure: is_strict, current: root, last: 0, steps };
    if is_probe { scope.probe(&path.expression) } else { scope.attempt(&path.expression) }
}

/// Separates the errors in the data, which can be suppressed, from all others.
fn data_error(result: Result<()>) -> Result<Option<Error>> {
    match result {
        Err(error) if error.state().0.starts_with("22") => Ok(Some(error)),
        result => result.map(|()| None),
    }
}

#[derive(Clone, Copy)]
struct Scope<'a> {
    root: &'a Json,
    variables: Option<&'a Json>,
    is_strict: bool,
    /// Whether an accessor that does not fit its item is an error. After `.**` it is none, even in strict mode.
    checks_structure: bool,
    /// The value of `@`.
    current: &'a Json,
    /// The value of `last`.
    last: i64,
    steps: &'a Cell<usize>,
}

impl Scope<'_> {
    fn spend(self, steps: usize) -> Result<()> {
        self.steps.set(self.steps.get() + steps);
        if self.steps.get() > STEPS_MAX {
            return Err(SqlState::PROGRAM_LIMIT_EXCEEDED.error("the jsonpath visits too many items"));
        }
        Ok(())
    }

    fn attempt(self, expression: &Expression) -> Result<Evaluation> {
        let mut items = Vec::new();
        let error = data_error(self.evaluate(expression, &mut items))?;
        Ok(Evaluation { items, error, is_strict: self.is_strict })
    }

    /// Evaluates an expression for a test of existence, in which a sign skips other items than numbers in lax mode.
    fn probe(self, expression: &Expression) -> Result<Evaluation> {
        let (Expression::Sign { operand, .. }, false) = (expression, self.is_strict) else {
            return self.attempt(expression);
        };
        let mut items = Vec::new();
        let error = data_error(self.operand(operand).map(|operands| items = operands))?;
        items.retain(|item| item.kind() == Kind::Number);
        Ok(Evaluation { items, error, is_strict: false })
    }

    /// Returns an item, or the elements of an array in lax mode.
    fn unwrapped(self, item: &Json) -> &[Json] {
        if self.is_strict { std::slice::from_ref(item) } else { item.as_elements() }
    }

    /// Returns the items of an operand, with arrays unwrapped in lax mode.
    fn operand(self, expression: &Expression) -> Result<Vec<Json>> {
        let mut items = Vec::new();
        self.evaluate(expression, &mut items)?;
        let count = items.iter().map(|item| self.unwrapped(item).len()).sum();
        self.spend(count)?;
        check_size(count * size_of::<Json>())?;
        Ok(items.iter().flat_map(|item| self.unwrapped(item)).cloned().collect())
    }

    fn evaluate(self, expression: &Expression, output: &mut Vec<Json>) -> Result<()> {
        let item = match expression {
            Expression::Root => self.root.clone(),
            Expression::Current => self.current.clone(),
            Expression::Last => Json::Number(self.last.into()),
            Expression::Literal(value) => value.clone(),
            Expression::Variable(name) => self.variable(name)?,
            Expression::Access(base, accessors) => return self.access_all(base, accessors, output),
            Expression::Sign { operand, is_negative } => {
                for item in self.operand(operand)? {
                    let Json::Number(number) = item else {
                        return Err(NUMBER_NOT_FOUND.error("operand of unary jsonpath operator is not a numeric value"));
                    };
                    output.push(Json::Number(if *is_negative { -&number } else { number }));
                }
                return Ok(());
            }
            Expression::Binary(left, operator, right) if !expression.is_predicate() => {
                calculate(&self.operand(left)?, *operator, &self.operand(right)?)?
            }
            _ => self.test(expression)?.map_or(Json::Null, Json::Bool),
        };
        output.push(item);
        Ok(())
    }

    fn variable(self, name: &str) -> Result<Json> {
        let value = self.variables.and_then(|variables| variables.field(name));
        value
            .cloned()
            .ok_or_else(|| SqlState::UNDEFINED_OBJECT.error(format!("could not find jsonpath variable \"{name}\"")))
    }

    /// The error of a later accessor replaces that of an earlier one, because it concerns an earlier item.
    fn access_all(mut self, base: &Expression, accessors: &[Accessor], output: &mut Vec<Json>) -> Result<()> {
        let Evaluation { mut items, mut error, .. } = self.attempt(base)?;
        let mut follows_descent = false;
        for accessor in accessors {
            let result = std::mem::take(&mut items).iter().try_for_each(|item| {
                let count = items.len();
                self.access(accessor, item, &mut items)?;
                self.spend(1 + items.len() - count)?;
                check_size(size_of_val(&items[..]))
            });
            error = match data_error(result)? {
                // Whether PostgreSQL continues after such an error depends on the level of the item.
                Some(cause) if follows_descent => {
                    return Err(Error::unsupported("an invalid item after .** in a jsonpath")
                        .with_detail(cause.report().message.clone())
                        .with_hint("Select the valid items with a filter."));
                }
                latest => latest.or(error),
            };
            follows_descent |= matches!(accessor, Accessor::Descendants(0, _));
            self.checks_structure &= !matches!(accessor, Accessor::Descendants(..));
        }
        output.append(&mut items);
        error.map_or(Ok(()), Err)
    }

    fn mismatch(self, state: SqlState, accessor: &Accessor, item: &Json) -> Result<()> {
        if !self.checks_structure {
            return Ok(());
        }
        Err(state.error(format!("the jsonpath accessor {accessor} does not match this JSON {}", item.kind().name())))
    }

    fn access(self, accessor: &Accessor, item: &Json, output: &mut Vec<Json>) -> Result<()> {
        let mut elements = self.unwrapped(item).iter();
        match accessor {
            Accessor::Elements(_) | Accessor::AllElements | Accessor::Method(Method::Size)
                if self.is_strict && item.kind() != Kind::Array =>
            {
                self.mismatch(ARRAY_NOT_FOUND, accessor, item)?;
            }
            Accessor::AllElements => output.extend_from_slice(item.as_elements()),
            Accessor::Elements(subscripts) => {
                let scope = Self { last: item.as_elements().len() as i64 - 1, ..self };
                for (first, last) in subscripts {
                    let first = scope.subscript(first)?;
                    let last = last.as_ref().map_or(Ok(first), |last| scope.subscript(last))?;
                    if first < 0 || first > last || last > scope.last {
                        self.mismatch(INVALID_SUBSCRIPT, accessor, item)?;
                    }
                    let indexes = first.max(0)..=last.min(scope.last);
                    output.extend(indexes.map(|index| item.as_elements()[index as usize].clone()));
                    check_size(size_of_val(&output[..]))?;
                }
            }
            Accessor::Descendants(first, last) => descend(item, 0, *first, *last, output),
            Accessor::Method(Method::Size) => output.push(Json::Number((item.as_elements().len() as i64).into())),
            Accessor::Method(Method::Type) => output.push(Json::String(item.kind().name().into())),
            Accessor::Method(method) => {
                elements.try_for_each(|element| {
                    convert(*method, element).map(|number| output.push(Json::Number(number)))
                })?;
            }
            Accessor::Member(key) => {
                for element in elements {
                    match element.field(key) {
                        Some(value) => output.push(value.clone()),
                        None => self.mismatch(MEMBER_NOT_FOUND, accessor, element)?,
                    }
                }
            }
            Accessor::AllMembers => {
                for element in elements {
                    match element.kind() {
                        Kind::Object => output.extend(element.children().cloned()),
                        _ => self.mismatch(OBJECT_NOT_FOUND, accessor, element)?,
                    }
                }
            }
            Accessor::Filter(condition) => {
                for current in elements {
                    if (Scope { current, ..self }).test(condition)? == Some(true) {
                        output.push(current.clone());
                    }
                }
            }
        }
        Ok(())
    }

    fn subscript(self, expression: &Expression) -> Result<i64> {
        let mut items = Vec::new();
        self.evaluate(expression, &mut items)?;
        let index = if let [Json::Number(number)] = &items[..] { number.truncate(0)?.to_i64() } else { None };
        let index = index.filter(|index| i32::try_from(*index).is_ok());
        index.ok_or_else(|| INVALID_SUBSCRIPT.error("jsonpath array subscript is not a single integer"))
    }

    fn test(self, predicate: &Expression) -> Result<Truth> {
        match predicate {
            Expression::Not(operand) => Ok(self.test(operand)?.map(|truth| !truth)),
            Expression::IsUnknown(operand) => Ok(Some(self.test(operand)?.is_none())),
            Expression::Exists(operand) => Ok(self.probe(operand)?.exists().ok()),
            Expression::Binary(left, operator @ (Operator::And | Operator::Or), right) => {
                let decisive = Some(*operator == Operator::Or);
                let left = self.test(left)?;
                let right = if left == decisive { left } else { self.test(right)? };
                Ok(if right == decisive { right } else { left.and(right) })
            }
            Expression::Binary(left, Operator::Compare(comparison), right) => {
                let Some(lefts) = self.known_operand(left)? else { return Ok(None) };
                let Some(rights) = self.known_operand(right)? else { return Ok(None) };
                let pairs = lefts.iter().flat_map(|left| rights.iter().map(move |right| (left, right)));
                self.any(&mut pairs.map(|(left, right)| Ok(compare(left, *comparison, right))))
            }
            Expression::Binary(operand, Operator::StartsWith, prefix) => {
                let Some(items) = self.known_operand(operand)? else { return Ok(None) };
                let prefixes = self.attempt(prefix)?.items;
                let prefix = prefixes.first().and_then(Json::as_str);
                self.any(
                    &mut items
                        .iter()
                        .map(|item| Ok(item.as_str().zip(prefix).map(|(text, prefix)| text.starts_with(prefix)))),
                )
            }
            Expression::LikeRegex { operand, pattern, .. } => {
                let Some(items) = self.known_operand(operand)? else { return Ok(None) };
                self.any(&mut items.iter().map(|item| item.as_str().map(|text| pattern.is_match(text)).transpose()))
            }
            _ => Err(Error::internal("a jsonpath expression is not a predicate")),
        }
    }

    /// Returns the items of a predicate's operand, unless an error in the data makes the predicate unknown.
    fn known_operand(self, expression: &Expression) -> Result<Option<Vec<Json>>> {
        let mut known = None;
        data_error(self.operand(expression).map(|items| known = Some(items)))?;
        Ok(known)
    }

    /// Combines the results for all items. An unknown one prevails in strict mode, and a true one in lax mode.
    fn any(self, results: &mut dyn Iterator<Item = Result<Truth>>) -> Result<Truth> {
        let decisive = (!self.is_strict).then_some(true);
        let mut combined = Some(false);
        for result in results {
            self.spend(1)?;
            match result? {
                truth if truth == decisive => return Ok(truth),
                Some(false) => {}
                truth => combined = truth,
            }
        }
        Ok(combined)
    }
}

/// The accessor `.**{last}` selects the scalars below the item.
fn descend(item: &Json, level: u32, first: u32, last: u32, output: &mut Vec<Json>) {
    if level >= first || (first, last) == (LAST_LEVEL, LAST_LEVEL) && level > 0 && item.kind().is_scalar() {
        output.push(item.clone());
    }
    if level < last {
        item.children().for_each(|child| descend(child, level + 1, first, last, output));
    }
}

fn compare(left: &Json, comparison: Comparison, right: &Json) -> Truth {
    if left.kind() == right.kind() {
        left.kind().is_scalar().then(|| comparison.holds(left.cmp(right)))
    } else {
        [left.kind(), right.kind()].contains(&Kind::Null).then_some(comparison == Comparison::NotEqual)
    }
}

fn calculate(left: &[Json], operator: Operator, right: &[Json]) -> Result<Json> {
    let ([Json::Number(left)], [Json::Number(right)]) = (left, right) else {
        let message = format!("an operand of jsonpath operator {} is not a single numeric value", operator.syntax().0);
        return Err(SINGLETON_REQUIRED.error(message));
    };
    let result = match operator {
        Operator::Add => left.checked_add(right),
        Operator::Subtract => left.checked_sub(right),
        Operator::Multiply => left.checked_mul(right),
        Operator::Divide => left.checked_div(right),
        _ => left.checked_rem(right),
    };
    result.map(Json::Number)
}

/// Applies a method whose result is a number.
fn convert(method: Method, item: &Json) -> Result<Numeric> {
    let to_double = |text: &str| match io::input(text, &Type::FLOAT8, &Context::default()) {
        Ok(Datum::Float(value)) if value.is_finite() => Some(value),
        _ => None,
    };
    let number = match (method, item) {
        (Method::Abs, Json::Number(number)) => Some(number.abs()),
        (Method::Floor, Json::Number(number)) => Some(number.floor()?),
        (Method::Ceiling, Json::Number(number)) => Some(number.ceiling()?),
        (Method::Double, Json::Number(number)) => to_double(&number.to_string()).map(|_| number.clone()),
        (Method::Double, Json::String(text)) => to_double(text).map(Numeric::from_f64),
        _ => None,
    };
    number.ok_or_else(|| {
        NON_NUMERIC_ITEM.error(format!("jsonpath item method .{}() needs a numeric value", method.name()))
    })
}
