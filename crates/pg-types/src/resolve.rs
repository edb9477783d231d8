//! Chooses overloads and common types by the rules in the chapter "Type Conversion" of PostgreSQL's manual.

use std::sync::Arc;

use crate::{Body, CastContext, Category, Error, Field, Function, Param, Result, Scalar, SqlState, Type, cast};

/// The overload for a call.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolution {
    /// The overload.
    pub function: Arc<Function>,
    /// The type to which each argument must be cast, followed by the types of the parameters that take their defaults.
    pub argument_types: Vec<Type>,
    /// The type of the result, or of each row.
    pub result_type: Type,
}

/// Chooses among the `overloads` of a function or an operator, for positional arguments.
///
/// # Errors
/// `UNDEFINED_FUNCTION` if none matches, and `AMBIGUOUS_FUNCTION` if none is the best.
pub fn overload(name: &str, overloads: &[Arc<Function>], arguments: &[Type]) -> Result<Resolution> {
    let mut candidates: Vec<Candidate<'_>> =
        overloads.iter().filter_map(|function| Candidate::new(function, arguments.len())).collect();
    candidates.retain(|candidate| candidate.accepts(arguments));
    keep_best(&mut candidates, &|candidate| usize::from(!candidate.function.is_extension));
    if candidates.is_empty() {
        return Err(undefined(name, arguments));
    }
    keep_exact_match(&mut candidates, arguments);
    keep_best_for_known_arguments(&mut candidates, arguments);
    keep_best_for_unknown_arguments(&mut candidates, arguments);
    // A function with a fixed number of parameters hides a variadic one.
    keep_best(&mut candidates, &|candidate| usize::from(!candidate.function.is_variadic));
    match &candidates[..] {
        [only] => only.instantiate(arguments),
        _ => {
            let message = match describe(name, arguments) {
                (true, call) => format!("operator is not unique: {call}"),
                (false, call) => format!("function {call} is not unique"),
            };
            Err(SqlState::AMBIGUOUS_FUNCTION.error(message).with_hint("Add explicit casts to choose one."))
        }
    }
}

/// Returns the error for a call that no overload accepts.
pub fn undefined(name: &str, arguments: &[Type]) -> Error {
    let message = match describe(name, arguments) {
        (true, call) => format!("operator does not exist: {call}"),
        (false, call) => format!("function {call} does not exist"),
    };
    SqlState::UNDEFINED_FUNCTION.error(message).with_hint("Check the name, or add explicit casts.")
}

/// Returns whether the name is that of an operator, and the call with the types of its arguments.
fn describe(name: &str, arguments: &[Type]) -> (bool, String) {
    let is_operator = !name.contains(char::is_alphanumeric);
    let call = match arguments {
        [left, right] if is_operator => format!("{left} {name} {right}"),
        [operand] if is_operator => format!("{name} {operand}"),
        _ => format!("{name}({})", arguments.iter().map(Type::to_string).collect::<Vec<_>>().join(", ")),
    };
    (is_operator, call)
}

fn is_implicit(source: &Type, target: &Type) -> bool {
    cast::context(source, target) == Some(CastContext::Implicit)
}

fn is_known(argument: &Type) -> bool {
    *argument != Type::UNKNOWN
}

/// Returns the type to which the operands of a `construct` such as `CASE` or `UNION` are cast.
pub fn common_type(construct: &str, operands: &[Type]) -> Result<Type> {
    let mut known = operands.iter().filter(|operand| is_known(operand));
    let Some(mut common) = known.next().cloned() else { return Ok(Type::TEXT) };
    for next in known.clone() {
        let mismatch =
            || SqlState::DATATYPE_MISMATCH.error(format!("{construct} types {common} and {next} cannot be matched"));
        common = match (&common, next) {
            _ if next.category() != common.category() => return Err(mismatch()),
            (Type::Record(left), Type::Record(right)) if left.len() != right.len() => return Err(mismatch()),
            (Type::Record(left), Type::Record(right)) => {
                let field = |(left, right): (&Field, &Field)| {
                    let data_type = common_type(construct, &[left.data_type.clone(), right.data_type.clone()])?;
                    Ok(Field { name: Arc::clone(&left.name), data_type })
                };
                Type::Record(left.iter().zip(right.iter()).map(field).collect::<Result<_>>()?)
            }
            _ if common.scalar().is_some_and(Scalar::is_preferred) => continue,
            _ if is_implicit(&common, next) && !is_implicit(next, &common) => next.clone(),
            _ => continue,
        };
    }
    match operands.iter().find(|operand| !is_implicit(operand, &common)) {
        Some(other) => {
            Err(SqlState::CANNOT_COERCE.error(format!("{construct} could not convert type {other} to {common}")))
        }
        None => Ok(common),
    }
}

impl Param {
    /// Returns the type, unless the parameter accepts several.
    pub fn fixed_type(self) -> Option<Type> {
        match self {
            Self::Scalar(scalar) => Some(scalar.into()),
            Self::Array(element) => Some(Type::array(element)),
            _ => None,
        }
    }

    fn is(self, argument: &Type) -> bool {
        match (self, argument) {
            (Self::Scalar(own), Type::Scalar(other)) => own == *other,
            (Self::Array(own), Type::Array(other)) => other.scalar() == Some(own),
            _ => false,
        }
    }

    fn category(self) -> Category {
        match self {
            Self::Scalar(scalar) => scalar.entry().category,
            Self::Array(_) => Category::Array,
            _ => Category::Pseudo,
        }
    }

    fn is_preferred(self) -> bool {
        matches!(self, Self::Scalar(scalar) if scalar.is_preferred())
    }
}

/// An overload that can take the number of arguments in a call.
struct Candidate<'a> {
    function: &'a Arc<Function>,
}

/// The types that the arguments of a call give to the polymorphic parameters.
#[derive(Default)]
struct Substitution {
    element: Option<Type>,
    compatible: Option<Type>,
}

impl<'a> Candidate<'a> {
    fn new(function: &'a Arc<Function>, argument_count: usize) -> Option<Self> {
        let declared = function.parameters.len();
        let has_enough = argument_count + function.defaults.len() >= declared;
        (has_enough && (function.is_variadic || argument_count <= declared)).then_some(Self { function })
    }

    fn parameter(&self, index: usize) -> Param {
        let parameters = &self.function.parameters;
        parameters.get(index).or(parameters.last()).copied().unwrap_or(Param::Any)
    }

    fn paired<'t>(&self, arguments: &'t [Type]) -> impl Iterator<Item = (Param, &'t Type)> {
        arguments.iter().enumerate().map(|(index, argument)| (self.parameter(index), argument))
    }

    fn accepts(&self, arguments: &[Type]) -> bool {
        let is_accepted = |(parameter, argument): (Param, &Type)| match parameter.fixed_type() {
            Some(target) => is_implicit(argument, &target),
            None => parameter != Param::Record || matches!(argument, Type::Record(_)) || !is_known(argument),
        };
        self.paired(arguments).all(is_accepted) && self.substitution(arguments).is_some()
    }

    /// Returns `None` if the arguments of the polymorphic parameters contradict each other.
    fn substitution(&self, arguments: &[Type]) -> Option<Substitution> {
        let mut substitution = Substitution::default();
        let mut compatible = Vec::new();
        let mut has_array_argument = false;
        for (parameter, argument) in self.paired(arguments).filter(|(_, argument)| is_known(argument)) {
            let element = match parameter {
                Param::AnyNonArray if argument.element().is_some() => return None,
                Param::AnyElement | Param::AnyNonArray | Param::AnyCompatible => argument,
                Param::AnyArray | Param::AnyCompatibleArray => argument.element()?,
                _ => continue,
            };
            has_array_argument |= matches!(parameter, Param::AnyArray | Param::AnyCompatibleArray);
            if matches!(parameter, Param::AnyCompatible | Param::AnyCompatibleArray) {
                compatible.push(element.clone());
            } else if substitution.element.get_or_insert_with(|| element.clone()) != element {
                return None;
            }
        }
        if !compatible.is_empty() {
            let common = common_type("argument", &compatible).ok()?;
            // Only a table's column can be an array of arrays.
            let needs_array = self.function.parameters.contains(&Param::AnyCompatibleArray);
            if needs_array && !has_array_argument && common.element().is_some() {
                return None;
            }
            substitution.compatible = Some(common);
        }
        Some(substitution)
    }

    fn instantiate(&self, arguments: &[Type]) -> Result<Resolution> {
        let substitution = self.substitution(arguments).unwrap_or_default();
        let positions = 0..arguments.len().max(self.function.parameters.len());
        let argument_type = |index| match (self.parameter(index), arguments.get(index).unwrap_or(&Type::UNKNOWN)) {
            (Param::Any, argument) => Ok(argument.clone()),
            (Param::Record, _) if matches!(self.function.body, Body::Comparison(_)) => {
                common_type("comparison", arguments)
            }
            (Param::Record, argument) if is_known(argument) => Ok(argument.clone()),
            (Param::Record, _) => Err(Error::unsupported("the input of an anonymous record")),
            (Param::AnyArray, argument) if is_known(argument) => Ok(argument.clone()),
            (parameter, _) => substitution.type_of(parameter),
        };
        let argument_types: Vec<Type> = positions.map(argument_type).collect::<Result<_>>()?;
        if matches!(self.function.body, Body::Comparison(_)) && !argument_types.iter().all(Type::is_comparable) {
            return Err(undefined(&self.function.name, arguments));
        }
        let column = |(name, parameter): &(&str, Param)| {
            Ok(Field { name: (*name).into(), data_type: substitution.type_of(*parameter)? })
        };
        let result_type = match self.function.result {
            // `min` and `max` return one of their records.
            Param::Record if self.function.parameters == [Param::Record] => argument_types[0].clone(),
            Param::Record => Type::Record(self.function.columns.iter().map(column).collect::<Result<_>>()?),
            result => substitution.type_of(result)?,
        };
        Ok(Resolution { function: Arc::clone(self.function), argument_types, result_type })
    }
}

impl Substitution {
    fn type_of(&self, parameter: Param) -> Result<Type> {
        let compatible = || self.compatible.clone().unwrap_or(Type::TEXT);
        let resolved = match parameter {
            Param::AnyElement | Param::AnyNonArray => self.element.clone(),
            Param::AnyArray => self.element.clone().map(Type::array),
            Param::AnyCompatible => Some(compatible()),
            Param::AnyCompatibleArray => Some(Type::array(compatible())),
            _ => parameter.fixed_type(),
        };
        resolved.ok_or_else(|| {
            SqlState::DATATYPE_MISMATCH
                .error("could not determine polymorphic type because input has type unknown")
                .with_hint("Cast the argument to its type.")
        })
    }
}

/// Keeps the candidates that have the highest score.
fn keep_best(candidates: &mut Vec<Candidate<'_>>, score: &dyn Fn(&Candidate<'_>) -> usize) {
    if candidates.len() > 1 {
        let best = candidates.iter().map(score).max();
        candidates.retain(|candidate| Some(score(candidate)) == best);
    }
}

/// For an exact match, an unknown operand of a binary operator counts as the type of the other.
fn keep_exact_match(candidates: &mut Vec<Candidate<'_>>, arguments: &[Type]) {
    let other_operand = arguments.iter().find(|argument| is_known(argument)).filter(|_| arguments.len() == 2);
    keep_best(candidates, &|candidate| {
        let assumed = other_operand.filter(|_| candidate.function.is_operator());
        let is_exact = |(parameter, argument): (Param, &Type)| {
            parameter.is(assumed.filter(|_| !is_known(argument)).unwrap_or(argument))
        };
        candidate.paired(arguments).all(is_exact).into()
    });
}

fn keep_best_for_known_arguments(candidates: &mut Vec<Candidate<'_>>, arguments: &[Type]) {
    keep_best(candidates, &|candidate| {
        candidate.paired(arguments).filter(|(parameter, argument)| parameter.is(argument)).count()
    });
    let is_preferred = |(parameter, argument): &(Param, &Type)| {
        parameter.is(argument) || (parameter.is_preferred() && parameter.category() == argument.category())
    };
    keep_best(candidates, &|candidate| candidate.paired(arguments).filter(is_preferred).count());
}

fn keep_best_for_unknown_arguments(candidates: &mut Vec<Candidate<'_>>, arguments: &[Type]) {
    let unknown = (0..arguments.len()).filter(|index| !is_known(&arguments[*index]));
    // A literal looks like a string, so that category wins. Otherwise all candidates must agree.
    let choose = |index: usize| {
        let categories = || candidates.iter().map(|candidate| candidate.parameter(index).category());
        let unanimous = categories().next().filter(|first| categories().all(|category| category == *first));
        let category = categories().find(|category| *category == Category::String).or(unanimous)?;
        let mut parameters = candidates.iter().map(|candidate| candidate.parameter(index));
        Some((
            index,
            category,
            parameters.any(|parameter| parameter.category() == category && parameter.is_preferred()),
        ))
    };
    if let Some(choices) = unknown.map(choose).collect::<Option<Vec<_>>>() {
        keep_best(candidates, &|candidate| {
            let fits = |(index, category, has_preferred): &(usize, Category, bool)| {
                let parameter = candidate.parameter(*index);
                parameter.category() == *category && (parameter.is_preferred() || !has_preferred)
            };
            choices.iter().all(fits).into()
        });
    }
    let mut known = arguments.iter().filter(|argument| is_known(argument));
    if let Some(first) = known.next().filter(|first| known.all(|other| other == *first)) {
        let assumed = vec![first.clone(); arguments.len()];
        keep_best(candidates, &|candidate| candidate.accepts(&assumed).into());
    }
}
