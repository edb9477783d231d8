//! Dates, times and intervals.
//!
//! Invariant: input and arithmetic have PostgreSQL's resolution of a microsecond. Only a value from one of Weir's tables
//! is finer, and it keeps its nanoseconds in comparisons and in the text format.

mod calendar;
mod output;
mod values;
mod zone;

pub use output::to_json_text;
pub use values::{Date, Interval, Time, TimeTz, Timestamp};
pub use zone::TimeZone;

use crate::Registry;

pub(crate) fn register(_registry: &mut Registry) {}
