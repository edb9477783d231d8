//! The arithmetic of intervals, and of timestamps with intervals.

use super::calendar::{CalendarDate, DAY, DAYS_PER_MONTH, SECOND, SECONDS_PER_DAY};
use super::values::out_of_range;
use super::{Interval, TimeZone, Timestamp};
use crate::{Result, SqlState};

impl Interval {
    /// Returns the opposite interval.
    pub fn checked_neg(self) -> Result<Self> {
        Self::default().checked_sub(self)
    }

    /// Adds the fields separately.
    pub fn checked_add(self, other: Self) -> Result<Self> {
        self.add_multiple(other, 1)
    }

    /// Subtracts the fields separately.
    pub fn checked_sub(self, other: Self) -> Result<Self> {
        self.add_multiple(other, -1)
    }

    fn add_multiple(self, other: Self, sign: i128) -> Result<Self> {
        if other.is_finite() {
            let [left, right] = [self.fields(), other.fields()];
            let [months, days, microseconds] = [0, 1, 2].map(|index| left[index] + sign * right[index]);
            return if self.is_finite() { Self::checked(months, days, microseconds) } else { Ok(self) };
        }
        let sum = Self::infinite(sign * other.span() > 0);
        if self.is_finite() || self == sum { Ok(sum) } else { Err(out_of_range("interval")) }
    }

    pub(super) fn multiply(self, factor: f64) -> Result<Self> {
        if self.is_finite() && factor.is_finite() {
            return self.scale(|field| field * factor);
        }
        infinite_with_sign(self.span() as f64 * factor)
    }

    pub(super) fn divide(self, divisor: f64) -> Result<Self> {
        if divisor == 0.0 {
            return Err(SqlState::DIVISION_BY_ZERO.error("division by zero"));
        }
        if self.is_finite() && !divisor.is_nan() {
            return self.scale(|field| field / divisor);
        }
        infinite_with_sign(self.span() as f64 * f64::INFINITY / divisor)
    }

    /// Scales each field. The fractions of months and days spill into smaller units, but nothing moves to a larger one.
    fn scale(self, apply: impl Fn(f64) -> f64) -> Result<Self> {
        // Without this, an error in the last bit would turn a whole day into 23:59:59.999999.
        let round = |value: f64| (value * 1e6).round_ties_even() / 1e6;
        let day_seconds = SECONDS_PER_DAY as f64;
        let months = apply(self.months.into());
        let days = apply(self.days.into());
        let spilled_days = round(months.fract() * DAYS_PER_MONTH as f64);
        let spilled_seconds = round((days.fract() + spilled_days - spilled_days.trunc()) * day_seconds);
        let days = days.trunc() + spilled_days.trunc() + (spilled_seconds / day_seconds).trunc();
        let microseconds = apply(self.microseconds as f64) + spilled_seconds % day_seconds * SECOND as f64;
        if !(months + days + microseconds).is_finite() {
            return Err(out_of_range("interval"));
        }
        Self::checked(months as i128, days as i128, microseconds.round_ties_even() as i128)
    }

    /// Turns each 24 hours into a day, and gives the days and the time the same sign.
    pub(super) fn justify_hours(self) -> Result<Self> {
        let [months, days, microseconds] = self.fields();
        let (days, microseconds) = carry(days, microseconds, DAY);
        if self.is_finite() { Self::checked(months, days, microseconds) } else { Ok(self) }
    }

    /// Turns each 30 days into a month, and gives the months and the days the same sign.
    pub(super) fn justify_days(self) -> Result<Self> {
        let [months, days, microseconds] = self.fields();
        let (months, days) = carry(months, days, DAYS_PER_MONTH);
        if self.is_finite() { Self::checked(months, days, microseconds) } else { Ok(self) }
    }

    /// Turns hours into days and days into months, and gives all fields the same sign.
    pub(super) fn justify(self) -> Result<Self> {
        let (days, microseconds) = carry(0, self.span(), DAY);
        let (months, days) = carry(0, days, DAYS_PER_MONTH);
        if self.is_finite() { Self::checked(months, days, microseconds) } else { Ok(self) }
    }
}

fn infinite_with_sign(sign: f64) -> Result<Interval> {
    if sign.is_nan() || sign == 0.0 { Err(out_of_range("interval")) } else { Ok(Interval::infinite(sign > 0.0)) }
}

/// Redistributes a sum between a large unit and a small one, of which the large one has `ratio`.
fn carry(large: i128, small: i128, ratio: i64) -> (i128, i128) {
    let total = large * i128::from(ratio) + small;
    (total / i128::from(ratio), total % i128::from(ratio))
}

impl Timestamp {
    /// Adds the months and then the days in the calendar of `zone`, and then the time. A local time takes UTC as its
    /// zone.
    pub fn checked_add(self, interval: Interval, zone: &TimeZone) -> Result<Self> {
        if !interval.is_finite() {
            let sum = if interval == Interval::INFINITY { Self::INFINITY } else { Self::NEGATIVE_INFINITY };
            return if self.is_finite() || self == sum { Ok(sum) } else { Err(out_of_range("timestamp")) };
        }
        let mut sum = self;
        if self.is_finite() && interval.months != 0 {
            sum =
                sum.with_date(zone, |days| CalendarDate::from_days(days).add_months(interval.months.into()).days())?;
        }
        if self.is_finite() && interval.days != 0 {
            sum = sum.with_date(zone, |days| days + i64::from(interval.days))?;
        }
        sum.shift(interval.microseconds)
    }

    /// Changes the local date, and keeps the local time.
    fn with_date(self, zone: &TimeZone, change: impl Fn(i64) -> i64) -> Result<Self> {
        let local = zone.local_fields(self);
        let instant = zone.instant_at(change(local.days()), local.time().microseconds())?;
        Ok(Self { nanoseconds: self.nanoseconds, ..instant })
    }

    /// Returns the time since `earlier`, in days of 24 hours.
    pub(super) fn since(self, earlier: Self) -> Result<Interval> {
        if !self.is_finite() || !earlier.is_finite() {
            return infinite_with_sign(f64::from(self.cmp(&earlier) as i8));
        }
        Interval::checked(0, 0, i128::from(self.microseconds) - i128::from(earlier.microseconds))?.justify_hours()
    }

    /// Returns the time since `other` in the calendar of `zone`. A borrowed month has the length of the earlier one.
    pub(super) fn age(self, other: Self, zone: &TimeZone) -> Result<Interval> {
        if !self.is_finite() || !other.is_finite() {
            return self.since(other);
        }
        if self < other {
            return other.age(self, zone)?.checked_neg();
        }
        let [start, end] = [other, self].map(|instant| zone.local_fields(instant));
        let [first, last] = [start, end].map(|local| CalendarDate::from_days(local.days()));
        let time = end.time().microseconds() - start.time().microseconds();
        let days = last.day - first.day + time.div_euclid(DAY);
        let months = (last.year - first.year) * 12 + last.month - first.month;
        let (months, days) = if days < 0 { (months - 1, days + first.days_in_month()) } else { (months, days) };
        Interval::checked(months.into(), days.into(), time.rem_euclid(DAY).into())
    }
}
