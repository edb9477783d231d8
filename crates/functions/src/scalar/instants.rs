//! Arithmetic and rounding of TIMESTAMP_LTZ in a time zone.
//!
//! Hours and smaller units measure elapsed time, regardless of changes to the zone's offset. Days and larger units
//! follow the calendar.

use arrow::datatypes::{DataType, Int64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;
use weir_time_zones::Zone;

use super::steps::Step;
use super::temporal::{Moments, column, constant_text, counted, function, moments_as};
use crate::definition::{Arguments, Definition, Nulls, Param, Returns};
use crate::time::{self, Local};

pub(super) const FUNCTIONS: &[Definition] = &[
    // Arguments: unit, count, instant, time zone.
    function(
        "$instant_add",
        &[Param::Text, Param::Long, Param::Timestamp, Param::Text],
        4,
        Returns::Argument(2),
        Nulls::Propagate,
        instant_add,
    ),
    function(
        "$instant_diff",
        &[Param::Text, Param::Timestamp, Param::Timestamp, Param::Text],
        4,
        Returns::Always(DataType::Int32),
        Nulls::Propagate,
        instant_diff,
    )
    .never_fails(),
    function("$floor_instant", ROUNDED, 3, Returns::Argument(1), Nulls::Propagate, |arguments| {
        rounded(arguments, floor)
    }),
    function("$ceil_instant", ROUNDED, 3, Returns::Argument(1), Nulls::Propagate, |arguments| {
        rounded(arguments, |instant, step, zone| {
            let floor = floor(instant, step, zone)?;
            if floor == instant { Some(floor) } else { add(floor, step, 1, zone) }
        })
    }),
];

const ROUNDED: &[Param] = &[Param::Text, Param::Timestamp, Param::Text];

fn step(arguments: &Arguments<'_>) -> Result<Step> {
    let unit = constant_text(arguments, 0)?;
    match Step::of(unit) {
        Some(step) => Ok(step),
        None => exec_err!("unsupported time unit {unit}"),
    }
}

/// Parses the time zone, which is the last argument.
fn zone(arguments: &Arguments<'_>) -> Result<Zone> {
    let name = constant_text(arguments, arguments.values.len() - 1)?;
    match time::zone(name) {
        Some(zone) => Ok(zone),
        None => exec_err!("{name} is not a valid time zone"),
    }
}

fn instant_add(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let step = step(arguments)?;
    let zone = zone(arguments)?;
    let counts = arguments.numbers::<Int64Type>(1)?;
    let instants = Moments::new(&column(arguments, 2)?)?;
    let moved = (0..arguments.rows_to_compute()).map(|row| add(instants.get(row)?, step, counts.get(row)?, zone));
    arguments.finish(moments_as(moved.collect(), arguments.result)?)
}

fn instant_diff(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let step = step(arguments)?;
    let zone = zone(arguments)?;
    let from = Moments::new(&column(arguments, 1)?)?;
    let to = Moments::new(&column(arguments, 2)?)?;
    counted(arguments, |row| {
        let from = from.get(row)?;
        let to = to.get(row)?;
        if step.is_exact() {
            return step.between(from, to);
        }
        step.between(time::to_local(from, zone)?, time::to_local(to, zone)?)
    })
}

fn rounded(arguments: &Arguments<'_>, round: impl Fn(Local, Step, Zone) -> Option<Local>) -> Result<ColumnarValue> {
    let step = step(arguments)?;
    let zone = zone(arguments)?;
    let instants = Moments::new(&column(arguments, 1)?)?;
    let values = (0..arguments.rows_to_compute()).map(|row| round(instants.get(row)?, step, zone)).collect();
    arguments.finish(moments_as(values, arguments.result)?)
}

fn add(instant: Local, step: Step, count: i64, zone: Zone) -> Option<Local> {
    if step.is_exact() || count == 0 {
        return step.add(instant, count);
    }
    time::from_local(step.add(time::to_local(instant, zone)?, count)?, zone)
}

/// Rounds an instant down to the most recent start of `step` in local time. An hour that repeats when clocks are set
/// back has two starts.
fn floor(instant: Local, step: Step, zone: Zone) -> Option<Local> {
    let local = time::to_local(instant, zone)?;
    let floor = step.floor(local);
    if step.is_exact() {
        let same_offset = Local { seconds: instant.seconds - (local.seconds - floor.seconds), nanos: floor.nanos };
        // This holds unless the zone's offset changed within the hour.
        if time::to_local(same_offset, zone)? == floor {
            return Some(same_offset);
        }
    }
    time::from_local(floor, zone)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a UTC timestamp as time since the epoch.
    fn at(text: &str) -> Local {
        time::parse_local(text).unwrap()
    }

    #[test]
    fn an_hour_that_clocks_show_twice_is_two_hours() {
        let berlin = Zone::named("Europe/Berlin").unwrap();
        let hour = Step::Seconds(3600);
        let day = Step::Seconds(86_400);
        // Both instants are 02:30 local time.
        let first = at("2026-10-25 00:30:00");
        let second = at("2026-10-25 01:30:00");
        assert_eq!(floor(first, hour, berlin), Some(at("2026-10-25 00:00:00")));
        assert_eq!(floor(second, hour, berlin), Some(at("2026-10-25 01:00:00")));
        assert_eq!(add(first, hour, 1, berlin), Some(second));
        // This day has 25 hours.
        assert_eq!(floor(second, day, berlin), Some(at("2026-10-24 22:00:00")));
        assert_eq!(add(at("2026-10-24 22:00:00"), day, 1, berlin), Some(at("2026-10-25 23:00:00")));
    }

    #[test]
    fn an_hour_in_which_clocks_are_set_by_half_an_hour_begins_once() {
        // Clocks on Lord Howe Island go from 02:00 back to 01:30.
        let zone = Zone::named("Australia/Lord_Howe").unwrap();
        let hour = Step::Seconds(3600);
        let change = at("2026-04-04 15:00:00");
        assert_eq!(time::to_local(change, zone), Some(at("2026-04-05 01:30:00")));
        assert_eq!(floor(at("2026-04-04 15:15:00"), hour, zone), Some(at("2026-04-04 14:00:00")));
    }
}
