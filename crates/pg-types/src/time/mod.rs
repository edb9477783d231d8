//! Dates, times and intervals.
//!
//! Invariant: input and arithmetic have PostgreSQL's resolution of a microsecond. Only a value from one of Weir's
//! tables is finer, and it keeps its nanoseconds in comparisons and in the text format.

mod abbreviations;
mod aggregates;
mod arithmetic;
mod calendar;
mod codecs;
mod constructors;
mod extraction;
mod functions;
mod input;
mod interval_output;
mod operators;
mod output;
mod template;
mod truncation;
mod units;
mod values;
mod zone;

pub use output::to_json_text;
pub use values::{Date, Interval, Time, TimeTz, Timestamp};
pub use zone::TimeZone;

use crate::Registry;

pub(crate) fn register(registry: &mut Registry) {
    codecs::register(registry);
    operators::register(registry);
    constructors::register(registry);
    extraction::register(registry);
    truncation::register(registry);
    functions::register(registry);
    template::register(registry);
    aggregates::register(registry);
}
