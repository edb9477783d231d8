//! The functions for subscripts and array constructors. They have no SQL name, so the binder gives them their types.

use std::sync::Arc;

use super::{checked_array, stacked};
use crate::{Body, Call, Datum, Dimension, Function, Param, Result};

fn internal(name: &str, body: fn(&Call<'_>) -> Result<Datum>) -> Function {
    Function { is_variadic: true, ..Function::new(name, &[Param::Any], Param::Any, Body::Scalar(Arc::new(body))) }
}

/// Returns the function for `array[subscript]…`, whose arguments are the array and the subscripts.
pub fn element() -> Arc<Function> {
    Arc::new(internal("array_element", |call| {
        let array = call.array(0)?;
        let position = |position: usize, (dimension, subscript): (&Dimension, &Datum)| {
            let offset = usize::try_from(subscript.as_int()?.checked_sub(dimension.lower_bound.into())?).ok()?;
            (offset < dimension.length).then_some(position * dimension.length + offset)
        };
        let subscripts = &call.arguments[1..];
        let found = array.dimensions.iter().zip(subscripts).try_fold(0, position);
        let found = found.filter(|_| subscripts.len() == array.dimensions.len());
        Ok(found.and_then(|position| array.elements.get(position)).cloned().into())
    }))
}

/// Returns the function for `array[lower:upper]…`, whose arguments are the array and a pair of bounds for each dimension.
pub fn slice() -> Arc<Function> {
    Arc::new(internal("array_slice", |call| {
        let array = call.array(0)?;
        let sliced = call.arguments.len() / 2;
        let mut positions = vec![0; usize::from(sliced <= array.dimensions.len())];
        let mut dimensions = Vec::new();
        for (index, dimension) in array.dimensions.iter().enumerate() {
            let first = i64::from(dimension.lower_bound);
            let lower = call.get(1 + 2 * index).as_int().map_or(first, |lower| lower.max(first));
            let upper = call.get(2 + 2 * index).as_int().unwrap_or(i64::MAX).min(dimension.upper_bound());
            let offsets = (lower..=upper).map(|subscript| (subscript - first) as usize);
            dimensions.push(Dimension { length: offsets.clone().count(), lower_bound: 1 });
            let expand = |position: usize| offsets.clone().map(move |offset| position * dimension.length + offset);
            positions = positions.into_iter().flat_map(expand).collect();
        }
        let elements = positions.into_iter().filter_map(|position| array.elements.get(position)).cloned().collect();
        checked_array(elements, dimensions).map(Datum::from)
    }))
}

/// Returns the function for `ARRAY[array, …]`.
pub fn stack() -> Arc<Function> {
    Arc::new(Function { is_strict: false, ..internal("array_stack", |call| stacked(call.arguments)) })
}

/// Returns the function for `map[key]`.
pub fn map_value() -> Arc<Function> {
    Arc::new(internal("map_value", |call| {
        let value = |entry: &Datum| match entry {
            Datum::Record(entry) if entry.first() == Some(call.get(1)) => entry.get(1).cloned(),
            _ => None,
        };
        Ok(call.array(0)?.elements.iter().rev().find_map(value).into())
    }))
}
