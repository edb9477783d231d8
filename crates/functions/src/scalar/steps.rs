//! Time units for adding to, subtracting and rounding dates and times.

use crate::time::{self, DAY, Local, days_from_civil, days_in_month};

/// A time unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A number of months.
    Months(i64),
    /// A week, which begins on Sunday.
    Week,
    /// A number of seconds, at most one day.
    Seconds(i64),
    /// A fraction of a second, in nanoseconds.
    Nanos(i64),
}

impl Step {
    /// Returns the step for a SQL unit name, or `None` if the unit has none.
    pub(super) fn of(unit: &str) -> Option<Self> {
        Some(match unit {
            "MONTH" => Self::Months(1),
            "QUARTER" => Self::Months(3),
            "YEAR" => Self::Months(12),
            "DECADE" => Self::Months(120),
            "CENTURY" => Self::Months(1200),
            "MILLENNIUM" => Self::Months(12_000),
            "WEEK" => Self::Week,
            "DAY" => Self::Seconds(DAY),
            "HOUR" => Self::Seconds(3600),
            "MINUTE" => Self::Seconds(60),
            "SECOND" => Self::Seconds(1),
            "MILLISECOND" => Self::Nanos(1_000_000),
            "MICROSECOND" => Self::Nanos(1000),
            "NANOSECOND" => Self::Nanos(1),
            _ => return None,
        })
    }

    /// Returns whether the step has a fixed duration. A day does not: it has 23 hours when clocks are set forward.
    pub(super) fn is_exact(self) -> bool {
        match self {
            Self::Months(_) | Self::Week => false,
            Self::Seconds(seconds) => seconds < DAY,
            Self::Nanos(_) => true,
        }
    }

    /// Adds `count` steps to a time. Returns `None` on overflow.
    pub(super) fn add(self, local: Local, count: i64) -> Option<Local> {
        let seconds = |each: i64| {
            Some(Local { seconds: local.seconds.checked_add(each.checked_mul(count)?)?, nanos: local.nanos })
        };
        match self {
            Self::Months(months) => add_months(local, count.checked_mul(months)?),
            Self::Week => seconds(7 * DAY),
            Self::Seconds(each) => seconds(each),
            Self::Nanos(each) => {
                let total = i128::from(local.nanos) + i128::from(each) * i128::from(count);
                let carried = i64::try_from(total.div_euclid(1_000_000_000)).ok()?;
                let nanos = total.rem_euclid(1_000_000_000) as u32;
                Some(Local { seconds: local.seconds.checked_add(carried)?, nanos })
            }
        }
    }

    /// Returns the number of whole steps between two times.
    pub(super) fn between(self, from: Local, to: Local) -> Option<i64> {
        let nanos = match self {
            Self::Months(months) => return Some(months_between(from, to) / months),
            Self::Week => 7 * i128::from(DAY) * 1_000_000_000,
            Self::Seconds(seconds) => i128::from(seconds) * 1_000_000_000,
            Self::Nanos(nanos) => i128::from(nanos),
        };
        let total =
            i128::from(to.seconds - from.seconds) * 1_000_000_000 + i128::from(to.nanos) - i128::from(from.nanos);
        i64::try_from(total / nanos).ok()
    }

    /// Rounds a time down to the start of a step.
    pub(super) fn floor(self, local: Local) -> Local {
        let days = local.days();
        match self {
            Self::Months(months) => {
                let (year, month, _) = time::civil_from_days(days);
                // Centuries and millennia are counted from year 1, but decades from year 0.
                let first = if months > 120 { 12 } else { 0 };
                let total = (year * 12 + i64::from(month) - 1 - first).div_euclid(months) * months + first;
                let start = days_from_civil(total.div_euclid(12), total.rem_euclid(12) as u32 + 1, 1);
                Local { seconds: start * DAY, nanos: 0 }
            }
            Self::Week => Local { seconds: (days - (days + 4).rem_euclid(7)) * DAY, nanos: 0 },
            Self::Seconds(seconds) => Local { seconds: local.seconds.div_euclid(seconds) * seconds, nanos: 0 },
            Self::Nanos(nanos) => Local { nanos: local.nanos - local.nanos % nanos as u32, ..local },
        }
    }

    /// Rounds a time up to the start of a step. A time on a boundary is unchanged.
    pub(super) fn ceil(self, local: Local) -> Option<Local> {
        let floor = self.floor(local);
        if floor == local { Some(floor) } else { self.add(floor, 1) }
    }
}

fn add_months(local: Local, months: i64) -> Option<Local> {
    let (year, month, day) = time::civil_from_days(local.days());
    let total = year.checked_mul(12)?.checked_add(i64::from(month) - 1)?.checked_add(months)?;
    let year = total.div_euclid(12);
    let month = total.rem_euclid(12) as u32 + 1;
    let day = day.min(days_in_month(year, month));
    let seconds = days_from_civil(year, month, day).checked_mul(DAY)? + i64::from(local.second_of_day());
    Some(Local { seconds, nanos: local.nanos })
}

/// Returns the number of whole months that can be added to the earlier time without passing the later one. For example,
/// 31 January to 28 February is one month.
fn months_between(from: Local, to: Local) -> i64 {
    let order = |local: Local| (local.seconds, local.nanos);
    if order(to) < order(from) {
        return -months_between(to, from);
    }
    let (from_year, from_month, _) = time::civil_from_days(from.days());
    let (to_year, to_month, _) = time::civil_from_days(to.days());
    let months = (to_year - from_year) * 12 + i64::from(to_month) - i64::from(from_month);
    let passes = add_months(from, months).is_some_and(|moved| order(moved) > order(to));
    months - i64::from(passes)
}
