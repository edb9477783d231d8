//! The functions and operators of arrays.

use std::sync::Arc;

use super::{check_length, checked_array, format};
use crate::Param::{AnyArray, AnyCompatible, AnyCompatibleArray, AnyElement};
use crate::params::{BOOL, INT4, TEXT, TEXT_ARRAY};
use crate::{Array, Call, Datum, Dimension, Error, Param, Registry, Result, Scalar, SqlState, Values, check_size, io};

const INT4_ARRAY: Param = Param::Array(Scalar::Int4);

pub(super) fn register(registry: &mut Registry) {
    register_descriptions(registry);
    register_searches(registry);
    register_constructors(registry);
    register_orders(registry);
    registry.scalar("array_to_string", &[AnyArray, TEXT], TEXT, join);
    registry.scalar("array_to_string", &[AnyArray, TEXT, TEXT], TEXT, join).accepts_nulls();
    registry.scalar("string_to_array", &[TEXT, TEXT], TEXT_ARRAY, split).accepts_nulls();
    registry.scalar("string_to_array", &[TEXT, TEXT, TEXT], TEXT_ARRAY, split).accepts_nulls();
    registry.set("unnest", &[AnyArray], AnyElement, |call| {
        let Datum::Array(array) = call.get(0) else { return Ok(Box::new(std::iter::empty())) };
        let array = Arc::clone(array);
        Ok(Box::new((0..array.elements.len()).map(move |index| Ok(array.elements[index].clone()))))
    });
    registry.set("generate_subscripts", &[AnyArray, INT4], INT4, subscripts);
    registry.set("generate_subscripts", &[AnyArray, INT4, BOOL], INT4, subscripts);
}

fn register_descriptions(registry: &mut Registry) {
    registry.scalar("cardinality", &[AnyArray], INT4, |call| Ok((call.array(0)?.elements.len() as i64).into()));
    registry.scalar("array_ndims", &[AnyArray], INT4, |call| {
        Ok(Some(call.array(0)?.dimensions.len() as i64).filter(|count| *count > 0).into())
    });
    registry.scalar("array_dims", &[AnyArray], TEXT, |call| {
        Ok(Some(format::bounds(call.array(0)?)).filter(|bounds| !bounds.is_empty()).into())
    });
    let mut add = |name, property: fn(Dimension) -> i64| {
        registry.scalar(name, &[AnyArray, INT4], INT4, move |call| Ok(dimension(call)?.map(property).into()));
    };
    add("array_length", |dimension| dimension.length as i64);
    add("array_lower", |dimension| dimension.lower_bound.into());
    add("array_upper", Dimension::upper_bound);
}

fn register_searches(registry: &mut Registry) {
    let has = |array: &Array, value: &Datum| !value.is_null() && array.elements.contains(value);
    for (symbol, outer, inner) in [("@>", 0, 1), ("<@", 1, 0)] {
        registry.scalar(symbol, &[AnyArray, AnyArray], BOOL, move |call| {
            let outer = call.array(outer)?;
            Ok(call.array(inner)?.elements.iter().all(|value| has(outer, value)).into())
        });
    }
    registry.scalar("&&", &[AnyArray, AnyArray], BOOL, move |call| {
        let left = call.array(0)?;
        Ok(call.array(1)?.elements.iter().any(|value| has(left, value)).into())
    });
    let search = [AnyCompatibleArray, AnyCompatible, INT4];
    for parameters in [&search[..2], &search] {
        registry.scalar("array_position", parameters, INT4, first_position).accepts_nulls();
    }
    let all_positions = |call: &Call<'_>| Ok(positions(call)?.map(Datum::array).into());
    registry.scalar("array_positions", &search[..2], INT4_ARRAY, all_positions).accepts_nulls();
}

fn register_constructors(registry: &mut Registry) {
    let mut add = |names: &[&str], parameters: &[Param], body: fn(&Call<'_>) -> Result<Datum>| {
        for name in names {
            registry.scalar(name, parameters, AnyCompatibleArray, body).accepts_nulls();
        }
    };
    add(&["array_append", "||"], &[AnyCompatibleArray, AnyCompatible], |call| {
        rearranged(call.get(0), &|elements| [elements, &call.arguments[1..]].concat())
    });
    add(&["array_prepend", "||"], &[AnyCompatible, AnyCompatibleArray], |call| {
        rearranged(call.get(1), &|elements| [&call.arguments[..1], elements].concat())
    });
    add(&["array_cat", "||"], &[AnyCompatibleArray, AnyCompatibleArray], concatenate);
    add(&["array_remove"], &[AnyCompatibleArray, AnyCompatible], |call| {
        let Some(_) = positions(call)? else { return Ok(Datum::Null) };
        rearranged(call.get(0), &|elements| elements.iter().filter(|value| *value != call.get(1)).cloned().collect())
    });
    add(&["array_replace"], &[AnyCompatibleArray, AnyCompatible, AnyCompatible], |call| {
        let Datum::Array(array) = call.get(0) else { return Ok(Datum::Null) };
        let replace = |value: &Datum| if value == call.get(1) { call.get(2) } else { value }.clone();
        Ok(Array { elements: array.elements.iter().map(replace).collect(), dimensions: array.dimensions.clone() }
            .into())
    });
    registry.scalar("array_fill", &[AnyElement, INT4_ARRAY], AnyArray, fill).accepts_nulls();
}

fn register_orders(registry: &mut Registry) {
    registry.scalar("array_reverse", &[AnyArray], AnyArray, |call| {
        let array = call.array(0)?;
        Ok(Array { elements: items(array).rev().flatten().cloned().collect(), dimensions: array.dimensions.clone() }
            .into())
    });
    let options = [AnyArray, BOOL, BOOL];
    for count in 1..=options.len() {
        registry.scalar("array_sort", &options[..count], AnyArray, sort);
    }
    registry.scalar("trim_array", &[AnyArray, INT4], AnyArray, |call| {
        let array = call.array(0)?;
        let length = items(array).len();
        let Some(kept) = usize::try_from(call.int(1)?).ok().and_then(|removed| length.checked_sub(removed)) else {
            return Err(SqlState::ARRAY_SUBSCRIPT_ERROR
                .error(format!("number of elements to trim must be between 0 and {length}")));
        };
        let lengths = [kept].into_iter().chain(array.dimensions.iter().skip(1).map(|dimension| dimension.length));
        let dimensions = lengths.map(|length| Dimension { length, lower_bound: 1 }).collect();
        checked_array(items(array).take(kept).flatten().cloned().collect(), dimensions).map(Datum::from)
    });
}

/// Returns the elements for each subscript of the first dimension.
fn items(array: &Array) -> std::slice::Chunks<'_, Datum> {
    array.elements.chunks(array.dimensions.iter().skip(1).map(|dimension| dimension.length).product())
}

/// Returns the dimension of the first argument whose number is the second.
fn dimension(call: &Call<'_>) -> Result<Option<Dimension>> {
    let dimensions = &call.array(0)?.dimensions;
    Ok(usize::try_from(call.int(1)? - 1).ok().and_then(|index| dimensions.get(index)).copied())
}

fn subscripts(call: &Call<'_>) -> Result<Values> {
    let ascending = dimension(call)?.into_iter().flat_map(|found| i64::from(found.lower_bound)..=found.upper_bound());
    let values = ascending.map(|subscript| Ok(Datum::Int(subscript)));
    Ok(if *call.get(2) == Datum::Bool(true) { Box::new(values.rev()) } else { Box::new(values) })
}

/// Returns the subscripts at which the first argument has the second, or `None` if the array is NULL.
fn positions(call: &Call<'_>) -> Result<Option<Vec<i64>>> {
    let Datum::Array(array) = call.get(0) else { return Ok(None) };
    let lower_bound = match array.dimensions[..] {
        [] => 1,
        [only] => i64::from(only.lower_bound),
        _ => return Err(Error::unsupported("searching a multidimensional array")),
    };
    let matching = (lower_bound..).zip(&array.elements).filter(|(_, value)| *value == call.get(1));
    Ok(Some(matching.map(|(subscript, _)| subscript).collect()))
}

fn first_position(call: &Call<'_>) -> Result<Datum> {
    let Some(positions) = positions(call)? else { return Ok(Datum::Null) };
    let elements = &call.array(0)?.elements;
    let cannot_match = elements.is_empty() || (call.get(1).is_null() && positions.is_empty());
    if !cannot_match && call.arguments.get(2).is_some_and(Datum::is_null) {
        return Err(SqlState::NULL_VALUE_NOT_ALLOWED.error("initial position must not be null"));
    }
    Ok(positions.into_iter().find(|position| Some(*position) >= call.get(2).as_int()).into())
}

/// Replaces the elements of an array of one dimension, which keeps its first subscript. NULL counts as an empty array.
fn rearranged(array: &Datum, replace: &dyn Fn(&[Datum]) -> Vec<Datum>) -> Result<Datum> {
    let empty = Array::default();
    let array = if let Datum::Array(array) = array { array } else { &empty };
    if array.dimensions.len() > 1 {
        return Err(SqlState::DATA_EXCEPTION.error("argument must be empty or one-dimensional array"));
    }
    let elements = replace(&array.elements);
    let lower_bound = array.dimensions.first().map_or(1, |dimension| dimension.lower_bound);
    let dimension = Dimension { length: elements.len(), lower_bound };
    checked_array(elements, vec![dimension]).map(Datum::from)
}

fn concatenate(call: &Call<'_>) -> Result<Datum> {
    let (left, right) = match (call.get(0), call.get(1)) {
        (Datum::Null, only) | (only, Datum::Null) => return Ok(only.clone()),
        _ => (call.array(0)?, call.array(1)?),
    };
    // An array with one dimension less is a single item of the other.
    let (outer, added) = match (&left.dimensions[..], &right.dimensions[..]) {
        (_, []) => return Ok(call.get(0).clone()),
        ([], _) => return Ok(call.get(1).clone()),
        ([_, inner @ ..], [first, rest @ ..]) if inner == rest => (left, first.length),
        ([_, inner @ ..], item) if inner == item => (left, 1),
        (item, [_, inner @ ..]) if inner == item => (right, 1),
        _ => return Err(SqlState::ARRAY_SUBSCRIPT_ERROR.error("cannot concatenate incompatible arrays")),
    };
    let mut dimensions = outer.dimensions.clone();
    dimensions[0].length += added;
    checked_array([&left.elements[..], &right.elements].concat(), dimensions).map(Datum::from)
}

fn fill(call: &Call<'_>) -> Result<Datum> {
    let null_length = || SqlState::NULL_VALUE_NOT_ALLOWED.error("the dimensions must not be null");
    let Datum::Array(lengths) = call.get(1) else { return Err(null_length()) };
    if lengths.dimensions.len() > 1 {
        return Err(SqlState::ARRAY_SUBSCRIPT_ERROR.error("the dimensions must be a one-dimensional array"));
    }
    let dimension = |length: &Datum| {
        // A negative length exceeds every limit.
        Ok(Dimension { length: length.as_int().ok_or_else(null_length)? as usize, lower_bound: 1 })
    };
    let dimensions: Vec<Dimension> = lengths.elements.iter().map(dimension).collect::<Result<_>>()?;
    dimensions.iter().try_for_each(|dimension| check_length(dimension.length))?;
    let count = dimensions.iter().map(|dimension| dimension.length).reduce(usize::saturating_mul).unwrap_or(0);
    check_size(count.saturating_mul(call.get(0).size_bytes()))?;
    checked_array(vec![call.get(0).clone(); count], dimensions).map(Datum::from)
}

fn sort(call: &Call<'_>) -> Result<Datum> {
    let array = call.array(0)?;
    if !call.type_of(0).is_comparable() {
        return Err(SqlState::UNDEFINED_FUNCTION.error(format!("the elements of {} cannot be sorted", call.type_of(0))));
    }
    let is_descending = *call.get(1) == Datum::Bool(true);
    let has_nulls_first = call.arguments.get(2).map_or(is_descending, |option| *option == Datum::Bool(true));
    let is_late = |item: &[Datum]| (array.dimensions.len() == 1 && item[0].is_null()) != has_nulls_first;
    let mut sorted: Vec<&[Datum]> = items(array).collect();
    sorted.sort_by(|left, right| {
        is_late(left).cmp(&is_late(right)).then_with(|| if is_descending { right.cmp(left) } else { left.cmp(right) })
    });
    Ok(Array { elements: sorted.concat(), dimensions: array.dimensions.clone() }.into())
}

fn join(call: &Call<'_>) -> Result<Datum> {
    let (Datum::Array(array), Some(delimiter), Some(element)) =
        (call.get(0), call.get(1).as_text(), call.type_of(0).element())
    else {
        return Ok(Datum::Null);
    };
    let null_text = call.get(2).as_text();
    let mut text = String::new();
    for (index, value) in array.elements.iter().filter(|value| !value.is_null() || null_text.is_some()).enumerate() {
        text.push_str(if index > 0 { delimiter } else { "" });
        match null_text.filter(|_| value.is_null()) {
            Some(null_text) => text.push_str(null_text),
            None => io::output(value, element, call.context, &mut text),
        }
        check_size(text.len())?;
    }
    Ok(text.into())
}

fn split(call: &Call<'_>) -> Result<Datum> {
    let Some(text) = call.get(0).as_text() else { return Ok(Datum::Null) };
    let fields = || -> Box<dyn Iterator<Item = &str>> {
        match call.get(1).as_text() {
            _ if text.is_empty() => Box::new(std::iter::empty()),
            None => Box::new(text.matches(|_| true)),
            Some("") => Box::new(std::iter::once(text)),
            Some(delimiter) => Box::new(text.split(delimiter)),
        }
    };
    check_length(fields().count())?;
    Ok(Datum::array(fields().map(|field| Some(field).filter(|field| Some(*field) != call.get(2).as_text()))))
}
