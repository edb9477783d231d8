//! Integers, floating-point numbers and `numeric`, and the aggregate and window functions that apply to every type.
//!
//! [`Numeric`] adds the special values and the limits to `Decimal`, which adds a scale to `Coefficient`.

mod aggregates;
mod buckets;
mod casts;
mod codecs;
mod coefficient;
mod decimal;
mod floats;
mod formatting;
mod integers;
mod literals;
mod numeric;
mod numeric_functions;
mod powers;
mod random;
mod series;
mod shortest;
mod trigonometry;
mod windows;

pub(crate) use aggregates::register_percentile_cont;
pub use numeric::Numeric;
pub use shortest::format_float;

use crate::{Error, Registry, Result, SqlState, Type};

pub(crate) fn register(registry: &mut Registry) {
    codecs::register(registry);
    casts::register(registry);
    integers::register(registry);
    floats::register(registry);
    trigonometry::register(registry);
    numeric_functions::register(registry);
    buckets::register(registry);
    random::register(registry);
    series::register(registry);
    formatting::register(registry);
    aggregates::register(registry);
    windows::register(registry);
}

fn division_by_zero() -> Error {
    SqlState::DIVISION_BY_ZERO.error("division by zero")
}

/// Fails if a polymorphic function cannot order the values of a type.
fn check_comparable(data_type: &Type) -> Result<()> {
    if data_type.is_comparable() {
        return Ok(());
    }
    Err(SqlState::UNDEFINED_FUNCTION.error(format!("could not identify a comparison function for type {data_type}")))
}
