//! Converts values between types.

use std::slice;
use std::sync::Arc;

use crate::{
    Array, Call, CastContext, Category, Context, Datum, Error, Modifier, Result, SqlState, Type, io, registry,
};

/// Returns where a cast is applied, or `None` if it does not exist. `unknown` is cast implicitly to every type.
pub fn context(source: &Type, target: &Type) -> Option<CastContext> {
    if source == target || *source == Type::UNKNOWN {
        return Some(CastContext::Implicit);
    }
    if let Some(parts) = parts(source, target) {
        let mut contexts = parts.into_iter().map(|(source, target)| context(source, target));
        return contexts.try_fold(CastContext::Implicit, |strictest, next| Some(strictest.max(next?)));
    }
    match source.scalar().zip(target.scalar()).and_then(|(source, target)| registry().cast(source, target)) {
        Some(rule) => Some(rule.context),
        None if target.category() == Category::String => Some(CastContext::Assignment),
        None if source.category() == Category::String => Some(CastContext::Explicit),
        None => None,
    }
}

/// Returns the pairs of types by whose casts a composite value is cast.
fn parts<'a>(source: &'a Type, target: &'a Type) -> Option<Vec<(&'a Type, &'a Type)>> {
    match (source, target) {
        (_, Type::Array(element)) => Some(vec![(source.element()?, element)]),
        (Type::Record(sources), Type::Record(targets)) if sources.len() == targets.len() => Some(
            sources.iter().zip(targets.iter()).map(|(source, target)| (&source.data_type, &target.data_type)).collect(),
        ),
        (Type::Map(key, value), Type::Map(target_key, target_value)) => {
            Some(vec![(key, target_key), (value, target_value)])
        }
        _ => None,
    }
}

/// Returns whether a cast leaves every value unchanged.
pub fn is_relabelling(source: &Type, target: &Type) -> bool {
    if source == target {
        return true;
    }
    match (source, target) {
        (Type::Scalar(source), Type::Scalar(target)) => {
            registry().cast(*source, *target).is_some_and(|rule| rule.convert.is_none())
        }
        _ => parts(source, target)
            .is_some_and(|parts| parts.iter().all(|(source, target)| is_relabelling(source, target))),
    }
}

/// Casts a value, which may be NULL.
pub fn convert(value: &Datum, source: &Type, target: &Type, context: &Context) -> Result<Datum> {
    if value.is_null() || source == target {
        return Ok(value.clone());
    }
    if let Some(rule) =
        source.scalar().zip(target.scalar()).and_then(|(source, target)| registry().cast(source, target))
    {
        let call =
            Call { arguments: slice::from_ref(value), types: slice::from_ref(source), result_type: target, context };
        return rule.convert.map_or_else(|| Ok(value.clone()), |convert| convert(&call));
    }
    match (value, source, target, parts(source, target)) {
        (Datum::Array(entries), Type::Map(key, value), Type::Map(target_key, target_value), _) => {
            let source = Type::entry_of(key, value);
            let target = Type::entry_of(target_key, target_value);
            map_elements(entries, &|entry| convert(entry, &source, &target, context))
        }
        (Datum::Array(array), _, _, Some(parts)) => {
            let (source, target) = parts[0];
            map_elements(array, &|element| convert(element, source, target, context))
        }
        (Datum::Record(fields), _, _, Some(parts)) => {
            let converted =
                fields.iter().zip(parts).map(|(field, (source, target))| convert(field, source, target, context));
            converted.collect::<Result<Arc<[Datum]>>>().map(Datum::Record)
        }
        _ => match value.as_text().filter(|_| matches!(source.category(), Category::String | Category::Unknown)) {
            Some(text) => io::input(text, target, context),
            None if target.category() == Category::String => {
                io::input(&io::to_text(value, source, context), target, context)
            }
            None => Err(undefined(source, target)),
        },
    }
}

/// Returns the error for a cast that does not exist.
pub fn undefined(source: &Type, target: &Type) -> Error {
    SqlState::CANNOT_COERCE.error(format!("cannot cast type {source} to {target}"))
}

/// Rounds, truncates or pads a value, which may be NULL, as an explicit cast to a type with a modifier does.
pub fn apply_modifier(value: &Datum, data_type: &Type, modifier: Modifier) -> Result<Datum> {
    match (value, data_type) {
        (Datum::Null, _) => Ok(Datum::Null),
        (Datum::Array(array), Type::Array(element)) => {
            map_elements(array, &|value| apply_modifier(value, element, modifier))
        }
        _ => {
            let apply = data_type.scalar().and_then(|scalar| registry().codec(scalar)?.apply_modifier);
            apply.map_or_else(|| Ok(value.clone()), |apply| apply(value, modifier))
        }
    }
}

/// Like [`apply_modifier`], but fails instead of truncating a string by more than its trailing spaces.
pub fn assign_modifier(value: &Datum, data_type: &Type, modifier: Modifier) -> Result<Datum> {
    match (value, data_type, modifier) {
        (Datum::Array(array), Type::Array(element), _) => {
            map_elements(array, &|value| assign_modifier(value, element, modifier))
        }
        (Datum::Text(text) | Datum::Padded(text), _, Modifier::Length(length))
            if text.chars().skip(length as usize).any(|rest| rest != ' ') =>
        {
            Err(SqlState::STRING_DATA_RIGHT_TRUNCATION.error(format!("value too long for type {data_type}({length})")))
        }
        _ => apply_modifier(value, data_type, modifier),
    }
}

fn map_elements(array: &Array, map: &dyn Fn(&Datum) -> Result<Datum>) -> Result<Datum> {
    let elements = array.elements.iter().map(map).collect::<Result<_>>()?;
    Ok(Array { elements, dimensions: array.dimensions.clone() }.into())
}
