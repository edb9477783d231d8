//! Integers, floating-point numbers and `numeric`, and the aggregate and window functions that apply to every type.

mod coefficient;
mod decimal;
mod literals;
mod numeric;
mod shortest;

pub use numeric::Numeric;
pub use shortest::format_float;

use crate::{Error, Registry, SqlState};

pub(crate) fn register(_registry: &mut Registry) {}

fn division_by_zero() -> Error {
    SqlState::DIVISION_BY_ZERO.error("division by zero")
}
