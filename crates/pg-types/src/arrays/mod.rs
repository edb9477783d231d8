//! Arrays, and the maps of Weir's tables.

mod aggregates;
pub(crate) mod format;
mod functions;
mod subscripts;

pub use subscripts::{element, map_value, slice, stack};

use crate::{Array, Datum, Dimension, Error, Registry, Result, SqlState, check_size};

const DIMENSIONS_MAX: usize = 6;

pub(crate) fn register(registry: &mut Registry) {
    functions::register(registry);
    aggregates::register(registry);
}

impl Dimension {
    /// Returns the last subscript.
    pub fn upper_bound(self) -> i64 {
        i64::from(self.lower_bound) + self.length as i64 - 1
    }
}

fn too_many_dimensions() -> Error {
    SqlState::PROGRAM_LIMIT_EXCEEDED.error(format!("an array cannot have more than {DIMENSIONS_MAX} dimensions"))
}

/// Fails if an array with this many elements must not be allocated.
fn check_length(elements: usize) -> Result<()> {
    check_size(elements.saturating_mul(size_of::<Datum>()))
}

/// Creates an array whose dimensions match its elements, unless it exceeds a limit.
fn checked_array(elements: Vec<Datum>, dimensions: Vec<Dimension>) -> Result<Array> {
    if dimensions.len() > DIMENSIONS_MAX {
        return Err(too_many_dimensions());
    }
    if dimensions.iter().any(|dimension| dimension.upper_bound() >= i32::MAX.into()) {
        return Err(SqlState::PROGRAM_LIMIT_EXCEEDED.error("the subscripts of the array are too large"));
    }
    check_length(elements.len())?;
    Ok(if elements.is_empty() { Array::default() } else { Array { elements, dimensions } })
}

/// Joins arrays of equal dimensions into one with a further dimension.
fn stacked(arrays: &[Datum]) -> Result<Datum> {
    let empty = Array::default();
    let parts = arrays.iter().map(|array| if let Datum::Array(array) = array { array } else { &empty });
    let inner = &parts.clone().next().unwrap_or(&empty).dimensions;
    if parts.clone().any(|part| part.dimensions != *inner) {
        return Err(
            SqlState::ARRAY_SUBSCRIPT_ERROR.error("the parts of a multidimensional array must have equal dimensions")
        );
    }
    check_length(parts.clone().map(|part| part.elements.len()).sum())?;
    let dimensions = [&[Dimension { length: arrays.len(), lower_bound: 1 }], &inner[..]].concat();
    checked_array(parts.flat_map(|part| &part.elements).cloned().collect(), dimensions).map(Datum::from)
}
