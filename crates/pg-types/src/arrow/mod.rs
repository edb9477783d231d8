//! Converts between Arrow's columns, in which Weir stores and computes rows, and PostgreSQL's values.
//!
//! Invariant: reading is exact. Writing rounds only to the scale or the unit of the column, and fails for a value that the
//! column cannot hold.

mod numerics;
mod read;
mod types;
mod write;

use arrow::datatypes::TimeUnit;
use arrow::error::ArrowError;

use crate::{Error, SqlState};

pub use numerics::{contains_numeric_type, is_numeric_type, numeric_type, with_decimals, with_numerics};
pub use read::{append_rows, read_column};
pub use types::{DECIMAL_DIGITS_MAX, DEFAULT_SCALE, arrow_type, type_of};
pub use write::write_column;

const MICROSECONDS_PER_DAY: i64 = 86_400_000_000;

fn nanoseconds_per(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1_000_000_000,
        TimeUnit::Millisecond => 1_000_000,
        TimeUnit::Microsecond => 1_000,
        TimeUnit::Nanosecond => 1,
    }
}

fn arrow_error(error: ArrowError) -> Error {
    SqlState::DATA_EXCEPTION.error("a column cannot be converted").with_detail(error.to_string())
}

#[cfg(test)]
mod tests;
