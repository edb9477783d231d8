//! Parsing and formatting of dates and times, and calendar arithmetic. Times are represented as seconds and nanoseconds
//! since the epoch, which supports years outside the range of 64-bit nanoseconds.

use arrow::datatypes::{DataType, TimeUnit};
use chrono::{LocalResult, NaiveDateTime, Offset, TimeDelta, TimeZone};
use datafusion::common::ScalarValue;
use weir_time_zones::Zone;

/// The number of seconds in a day.
pub const DAY: i64 = 86_400;

/// Looks up a time zone by IANA name, Java short name (`PST`) or UTC offset (`GMT+08:00`).
pub fn zone(name: &str) -> Option<Zone> {
    if let Some(zone) = Zone::named(name) {
        return Some(zone);
    }
    if let Some((_, name)) = SHORT_NAMES.iter().find(|(short, _)| *short == name) {
        return Zone::named(name);
    }
    let offset = name.strip_prefix("GMT").or(name.strip_prefix("UTC")).unwrap_or(name);
    if let Some((_, region)) = PARTS_OF_HOURS.iter().find(|(minutes, _)| fixed_offset(name) == Some(minutes * 60)) {
        return Zone::named(region);
    }
    let (sign, hours) = match offset.split_at_checked(1)? {
        // IANA's `Etc/GMT` names use the opposite sign.
        ("+", hours) => ('-', hours),
        ("-", hours) => ('+', hours),
        _ => return None,
    };
    let hours: u8 = hours.strip_suffix(":00").unwrap_or(hours).parse().ok()?;
    if hours == 0 { Some(Zone::UTC) } else { Zone::named(&format!("Etc/GMT{sign}{hours}")) }
}

/// Parses a fixed-offset zone name such as `GMT+5:45`, `UTC-0330` or `+08` into seconds east of UTC.
pub fn fixed_offset(name: &str) -> Option<i64> {
    let offset = name.strip_prefix("GMT").or(name.strip_prefix("UTC")).unwrap_or(name);
    let mut cursor = Cursor { rest: offset.as_bytes() };
    let sign = cursor.byte(b'+').map(|()| 1).or_else(|| cursor.byte(b'-').map(|()| -1))?;
    let digits = cursor.number(1, 4)?;
    let (hours, minutes) = match cursor.byte(b':') {
        Some(()) => (digits, cursor.number(2, 2)?),
        None if offset.len() > 3 => (digits / 100, digits % 100),
        None => (digits, 0),
    };
    (cursor.rest.is_empty() && hours < 24 && minutes < 60).then(|| sign * i64::from(hours * 3600 + minutes * 60))
}

/// Zones with a constant offset that is not a whole number of hours, by minutes east of UTC.
const PARTS_OF_HOURS: [(i64, &str); 6] = [
    (-570, "Pacific/Marquesas"),
    (270, "Asia/Kabul"),
    (330, "Asia/Kolkata"),
    (345, "Asia/Kathmandu"),
    (390, "Asia/Yangon"),
    (570, "Australia/Darwin"),
];

/// Java's short zone names that IANA does not define.
const SHORT_NAMES: [(&str, &str); 25] = [
    ("ACT", "Australia/Darwin"),
    ("AET", "Australia/Sydney"),
    ("AGT", "America/Argentina/Buenos_Aires"),
    ("ART", "Africa/Cairo"),
    ("AST", "America/Anchorage"),
    ("BET", "America/Sao_Paulo"),
    ("BST", "Asia/Dhaka"),
    ("CAT", "Africa/Harare"),
    ("CNT", "America/St_Johns"),
    ("CST", "America/Chicago"),
    ("CTT", "Asia/Shanghai"),
    ("EAT", "Africa/Addis_Ababa"),
    ("ECT", "Europe/Paris"),
    ("IET", "America/Indiana/Indianapolis"),
    ("IST", "Asia/Kolkata"),
    ("JST", "Asia/Tokyo"),
    ("MIT", "Pacific/Apia"),
    ("NET", "Asia/Yerevan"),
    ("NST", "Pacific/Auckland"),
    ("PLT", "Asia/Karachi"),
    ("PNT", "America/Phoenix"),
    ("PRT", "America/Puerto_Rico"),
    ("PST", "America/Los_Angeles"),
    ("SST", "Pacific/Guadalcanal"),
    ("VST", "Asia/Ho_Chi_Minh"),
];

/// Converts a date in the proleptic Gregorian calendar to days since the epoch.
pub fn days_from_civil(year: i64, month: u32, day: u32) -> i64 {
    let year = year - i64::from(month <= 2);
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    let month = i64::from(month);
    let day_of_year = (153 * (month + if month > 2 { -3 } else { 9 }) + 2) / 5 + i64::from(day) - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    era * 146_097 + day_of_era - 719_468
}

/// Converts days since the epoch to year, month and day.
pub fn civil_from_days(days: i64) -> (i64, u32, u32) {
    let days = days + 719_468;
    let era = days.div_euclid(146_097);
    let day_of_era = days.rem_euclid(146_097);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted + 2) / 5 + 1;
    let month = if shifted < 10 { shifted + 3 } else { shifted - 9 };
    (year_of_era + era * 400 + i64::from(month <= 2), month as u32, day as u32)
}

/// Returns the number of days in a month.
pub fn days_in_month(year: i64, month: u32) -> u32 {
    match month {
        2 if year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// A date and time without a time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Local {
    /// Seconds since the epoch, treating the time as UTC.
    pub seconds: i64,
    /// Nanoseconds within the second.
    pub nanos: u32,
}

impl Local {
    /// Converts from a count of `unit` since the epoch.
    pub fn from_unit(value: i64, unit: TimeUnit) -> Self {
        let per_second = per_second(unit);
        let nanos = value.rem_euclid(per_second) * (1_000_000_000 / per_second);
        Self { seconds: value.div_euclid(per_second), nanos: nanos as u32 }
    }

    /// Converts to a count of `unit` since the epoch, truncating finer digits. Returns `None` on overflow.
    #[inline]
    pub fn to_unit(self, unit: TimeUnit) -> Option<i64> {
        // Constant divisors avoid a division instruction.
        let fraction = match unit {
            TimeUnit::Second => self.nanos / 1_000_000_000,
            TimeUnit::Millisecond => self.nanos / 1_000_000,
            TimeUnit::Microsecond => self.nanos / 1_000,
            TimeUnit::Nanosecond => self.nanos,
        };
        self.seconds.checked_mul(per_second(unit))?.checked_add(fraction.into())
    }

    /// Combines a date and a time of day. Returns `None` if either is invalid.
    pub fn from_parts(date: (i64, u32, u32), time: (u32, u32, u32), nanos: u32) -> Option<Self> {
        let (year, month, day) = date;
        let (hour, minute, second) = time;
        let valid = (1..=12).contains(&month) && day >= 1 && day <= days_in_month(year, month);
        if !valid || hour > 23 || minute > 59 || second > 59 {
            return None;
        }
        let of_day = i64::from(hour * 3600 + minute * 60 + second);
        Some(Self { seconds: days_from_civil(year, month, day) * DAY + of_day, nanos })
    }

    /// Like `from_parts`, but resolves fields as `java.time` does: a day up to 31 is clamped to the last day of the
    /// month, and 24:00:00 is the end of the day.
    pub fn resolved(date: (i64, u32, u32), time: (u32, u32, u32), nanos: u32) -> Option<Self> {
        let (year, month, day) = date;
        let date = match (month, day) {
            (1..=12, 29..=31) => (year, month, day.min(days_in_month(year, month))),
            _ => date,
        };
        if time == (24, 0, 0) && nanos == 0 {
            let midnight = Self::from_parts(date, (0, 0, 0), 0)?;
            return Some(Self { seconds: midnight.seconds + DAY, nanos: 0 });
        }
        Self::from_parts(date, time, nanos)
    }

    /// Returns the days since the epoch.
    pub fn days(self) -> i64 {
        self.seconds.div_euclid(DAY)
    }

    /// Returns the seconds since midnight.
    pub fn second_of_day(self) -> u32 {
        self.seconds.rem_euclid(DAY) as u32
    }

    /// Appends `yyyy-MM-dd HH:mm:ss` with at least `digits` fractional digits.
    pub fn write(self, digits: usize, out: &mut String) {
        write_date(self.days(), out);
        out.push(' ');
        write_time(self.second_of_day(), self.nanos, digits, out);
    }
}

/// Returns the number of units per second.
pub fn per_second(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1,
        TimeUnit::Millisecond => 1000,
        TimeUnit::Microsecond => 1_000_000,
        TimeUnit::Nanosecond => 1_000_000_000,
    }
}

#[inline]
fn push_padded(value: u32, width: usize, out: &mut String) {
    if width == 2 && value < 100 {
        out.push(char::from(b'0' + (value / 10) as u8));
        return out.push(char::from(b'0' + (value % 10) as u8));
    }
    let mut digits = [b'0'; 10];
    let mut rest = value;
    let mut at = digits.len();
    while rest > 0 || digits.len() - at < width {
        at -= 1;
        digits[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
    }
    out.extend(digits[at..].iter().map(|digit| char::from(*digit)));
}

/// Appends `yyyy-MM-dd`.
pub fn write_date(days: i64, out: &mut String) {
    let (year, month, day) = civil_from_days(days);
    if year < 0 {
        out.push('-');
    }
    push_padded(u32::try_from(year.unsigned_abs()).unwrap_or(u32::MAX), 4, out);
    out.push('-');
    push_padded(month, 2, out);
    out.push('-');
    push_padded(day, 2, out);
}

/// Appends `HH:mm:ss` with at least `digits` fractional digits. Further trailing zeros are omitted.
pub fn write_time(second_of_day: u32, nanos: u32, digits: usize, out: &mut String) {
    push_padded(second_of_day / 3600, 2, out);
    out.push(':');
    push_padded(second_of_day / 60 % 60, 2, out);
    out.push(':');
    push_padded(second_of_day % 60, 2, out);
    if nanos > 0 || digits > 0 {
        out.push('.');
        let start = out.len();
        push_padded(nanos, 9, out);
        out.truncate(start + out[start..].trim_end_matches('0').len().max(digits));
    }
}

/// Appends a day-time interval in Flink's format: `+1 02:03:04.567`.
pub fn write_interval(millis: i64, out: &mut String) {
    let seconds = millis.unsigned_abs() / 1000;
    out.push(if millis < 0 { '-' } else { '+' });
    out.push_str(&format!("{} ", seconds / DAY as u64));
    write_time((seconds % DAY as u64) as u32, (millis.unsigned_abs() % 1000) as u32 * 1_000_000, 3, out);
}

/// A cursor for parsing date and time strings.
struct Cursor<'a> {
    rest: &'a [u8],
}

impl Cursor<'_> {
    fn byte(&mut self, expected: u8) -> Option<()> {
        let (first, rest) = self.rest.split_first()?;
        (*first == expected).then(|| self.rest = rest)
    }

    /// Parses a number of `min` to `max` digits.
    fn number(&mut self, min: usize, max: usize) -> Option<u32> {
        let digits = self.rest.iter().take(max).take_while(|byte| byte.is_ascii_digit()).count();
        if digits < min {
            return None;
        }
        let (digits, rest) = self.rest.split_at(digits);
        self.rest = rest;
        Some(digits.iter().fold(0, |value, digit| value * 10 + u32::from(digit - b'0')))
    }

    /// Parses fractional digits as nanoseconds, dropping any after the ninth.
    fn fraction(&mut self) -> Option<u32> {
        let digits = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        if digits == 0 {
            return None;
        }
        let (digits, rest) = self.rest.split_at(digits);
        self.rest = rest;
        let nanos = |value: u32, at: usize| value * 10 + digits.get(at).map_or(0, |digit| u32::from(digit - b'0'));
        Some((0..9).fold(0, nanos))
    }

    /// Parses a year. Two-digit years are rejected because their century is ambiguous.
    fn year(&mut self) -> Option<i64> {
        self.number(3, 4).map(i64::from)
    }

    fn date(&mut self) -> Option<(i64, u32, u32)> {
        let year = self.year()?;
        self.byte(b'-')?;
        let month = self.number(1, 2)?;
        self.byte(b'-')?;
        Some((year, month, self.number(1, 2)?))
    }

    fn time(&mut self) -> Option<((u32, u32, u32), u32)> {
        let hour = self.number(1, 2)?;
        self.byte(b':')?;
        let minute = self.number(1, 2)?;
        let second = if self.byte(b':').is_some() { self.number(1, 2)? } else { return Some(((hour, minute, 0), 0)) };
        let nanos = if self.byte(b'.').is_some() { self.fraction()? } else { 0 };
        Some(((hour, minute, second), nanos))
    }

    /// Parses `Z`, `+02:00`, `+0200` or `+02` into seconds east of UTC.
    fn offset(&mut self) -> Option<i64> {
        if self.byte(b'Z').is_some() || self.byte(b'z').is_some() {
            return Some(0);
        }
        let sign = if self.byte(b'+').is_some() {
            1
        } else {
            self.byte(b'-')?;
            -1
        };
        let hours = i64::from(self.number(2, 2)?);
        let minutes = if self.byte(b':').is_some() { self.number(2, 2)? } else { self.number(2, 2).unwrap_or(0) };
        (hours <= 18 && minutes < 60).then(|| sign * (hours * 3600 + i64::from(minutes) * 60))
    }
}

/// Parses `yyyy-MM-dd`, optionally followed by a space or `T`, `HH:mm:ss.fraction` and an offset. Returns the local
/// time and the UTC offset, if any. As in Java, a day past the end of the month is clamped to its last day.
pub fn parse_timestamp(text: &str) -> Option<(Local, Option<i64>)> {
    read_timestamp(text, Local::resolved)
}

/// Like `parse_timestamp`, but rejects nonexistent dates such as 30 February.
pub fn parse_exact(text: &str) -> Option<(Local, Option<i64>)> {
    read_timestamp(text, Local::from_parts)
}

/// A function that builds a `Local` from a date, a time of day and nanoseconds.
type Moment = fn((i64, u32, u32), (u32, u32, u32), u32) -> Option<Local>;

fn read_timestamp(text: &str, moment: Moment) -> Option<(Local, Option<i64>)> {
    let mut cursor = Cursor { rest: text.trim().as_bytes() };
    let date = cursor.date()?;
    if cursor.rest.is_empty() {
        return Some((moment(date, (0, 0, 0), 0)?, None));
    }
    if cursor.byte(b'T').is_none() && cursor.byte(b't').is_none() {
        cursor.byte(b' ')?;
    }
    let (time, nanos) = cursor.time()?;
    let local = moment(date, time, nanos)?;
    if cursor.rest.is_empty() {
        return Some((local, None));
    }
    if cursor.rest.first() == Some(&b' ') {
        cursor.byte(b' ')?;
    }
    let offset = cursor.offset()?;
    cursor.rest.is_empty().then_some((local, Some(offset)))
}

/// Parses a timestamp without a time zone. If the string has an offset, the time is converted to UTC.
pub fn parse_local(text: &str) -> Option<Local> {
    instant(parse_exact(text)?, Zone::UTC)
}

/// Parses `yyyy-MM-dd`, or the date of a timestamp, into days since the epoch. As in Flink, a missing month or day
/// defaults to 1, and `24` is the year 24.
pub fn parse_date(text: &str) -> Option<i32> {
    let local = parse_exact(text).map(|(local, _)| local).or_else(|| {
        let mut cursor = Cursor { rest: text.trim().as_bytes() };
        let year = i64::from(cursor.number(1, 4)?);
        let mut part = || if cursor.byte(b'-').is_some() { cursor.number(1, 2) } else { Some(1) };
        let date = (year, part()?, part()?);
        if cursor.rest.is_empty() { Local::from_parts(date, (0, 0, 0), 0) } else { None }
    });
    i32::try_from(local?.days()).ok()
}

/// Parses `HH:mm:ss.fraction` into nanoseconds since midnight. Everything after the hour is optional.
pub fn parse_time(text: &str) -> Option<i64> {
    let mut cursor = Cursor { rest: text.trim().as_bytes() };
    let (time, nanos) = match cursor.rest {
        [_] | [_, b'0'..=b'9'] => ((cursor.number(1, 2)?, 0, 0), 0),
        _ => cursor.time()?,
    };
    if !cursor.rest.is_empty() {
        return None;
    }
    let local = Local::from_parts((1970, 1, 1), time, nanos)?;
    local.to_unit(TimeUnit::Nanosecond)
}

/// Converts a parsed time to an instant, using its UTC offset if it has one and `zone` otherwise.
pub fn instant((local, offset): (Local, Option<i64>), zone: Zone) -> Option<Local> {
    match offset {
        Some(offset) => Some(Local { seconds: local.seconds - offset, ..local }),
        None => from_local(local, zone),
    }
}

/// Converts a local time in `zone` to an instant. A time in a gap moves past the gap, and a time in an overlap gives
/// the earlier instant.
pub fn from_local(local: Local, zone: Zone) -> Option<Local> {
    if zone == Zone::UTC {
        return Some(local);
    }
    let naive = naive(local)?;
    let offset = match zone.offset_from_local_datetime(&naive) {
        LocalResult::Single(offset) | LocalResult::Ambiguous(offset, _) => offset.fix().local_minus_utc(),
        LocalResult::None => {
            // Java shifts a time in a gap forward by the gap's length. Applying the offset from before the gap has the
            // same effect.
            // A zone that moves across the date line skips a whole day.
            let before = |hours| {
                zone.offset_from_local_datetime(&naive.checked_sub_signed(TimeDelta::try_hours(hours)?)?).earliest()
            };
            before(3).or_else(|| before(27))?.fix().local_minus_utc()
        }
    };
    Some(Local { seconds: local.seconds - i64::from(offset), ..local })
}

/// Like `from_local`, but returns the later instant in an overlap.
pub fn last_from_local(local: Local, zone: Zone) -> Option<Local> {
    match zone.offset_from_local_datetime(&naive(local)?).latest() {
        Some(offset) => Some(Local { seconds: local.seconds - i64::from(offset.fix().local_minus_utc()), ..local }),
        None => from_local(local, zone),
    }
}

/// Returns the zone's offset in milliseconds east of UTC, provided that it changes only by multiples of `period_ms`
/// from 1992 to 2037.
pub fn steady_offset_ms(zone: Zone, period_ms: i64) -> Option<i64> {
    let east_ms = |days: i64| {
        let instant = Local { seconds: days * DAY, nanos: 0 };
        Some((to_local(instant, zone)?.seconds - instant.seconds) * 1000)
    };
    let first = days_from_civil(1992, 1, 1);
    let last = days_from_civil(2038, 1, 1);
    let found = east_ms(last)?;
    (first..last)
        .step_by(7)
        .all(|days| east_ms(days).is_some_and(|other| (other - found) % period_ms == 0))
        .then_some(found)
}

/// Converts an instant to the local time in `zone`.
pub fn to_local(instant: Local, zone: Zone) -> Option<Local> {
    if zone == Zone::UTC {
        return Some(instant);
    }
    let offset = zone.offset_from_utc_datetime(&naive(instant)?).fix().local_minus_utc();
    Some(Local { seconds: instant.seconds + i64::from(offset), ..instant })
}

fn naive(local: Local) -> Option<NaiveDateTime> {
    Some(chrono::DateTime::from_timestamp(local.seconds, local.nanos)?.naive_utc())
}

/// Converts an epoch count in the unit of `data_type` to a timestamp scalar.
fn timestamp_scalar(value: i64, data_type: &DataType) -> Option<ScalarValue> {
    ScalarValue::Int64(Some(value)).cast_to(data_type).ok()
}

/// Parses a string as a DATE, TIME, TIMESTAMP or TIMESTAMP_LTZ. `time_zone` applies only to TIMESTAMP_LTZ.
pub fn parse_temporal(text: &str, target: &DataType, time_zone: &str) -> Option<ScalarValue> {
    match target {
        DataType::Date32 => Some(ScalarValue::Date32(Some(parse_date(text)?))),
        DataType::Time32(_) => {
            Some(ScalarValue::Time32Millisecond(Some(i32::try_from(parse_time(text)? / 1_000_000).ok()?)))
        }
        DataType::Time64(TimeUnit::Microsecond) => Some(ScalarValue::Time64Microsecond(Some(parse_time(text)? / 1000))),
        DataType::Time64(_) => Some(ScalarValue::Time64Nanosecond(Some(parse_time(text)?))),
        DataType::Timestamp(unit, None) => timestamp_scalar(parse_local(text)?.to_unit(*unit)?, target),
        DataType::Timestamp(unit, Some(_)) => {
            let instant = instant(parse_exact(text)?, zone(time_zone)?)?;
            timestamp_scalar(instant.to_unit(*unit)?, target)
        }
        _ => None,
    }
}

/// Formats a date or time as a string. A TIMESTAMP_LTZ is shown in UTC.
pub fn show_temporal(value: &ScalarValue) -> Option<String> {
    let mut out = String::new();
    let digits = usize::from(crate::types::precision(&value.data_type()));
    match value {
        ScalarValue::Date32(Some(days)) => write_date(i64::from(*days), &mut out),
        ScalarValue::Time32Millisecond(Some(ms)) => show_time(i64::from(*ms), TimeUnit::Millisecond, digits, &mut out),
        ScalarValue::Time64Microsecond(Some(us)) => show_time(*us, TimeUnit::Microsecond, digits, &mut out),
        ScalarValue::Time64Nanosecond(Some(ns)) => show_time(*ns, TimeUnit::Nanosecond, digits, &mut out),
        ScalarValue::TimestampMillisecond(Some(ms), _) => {
            Local::from_unit(*ms, TimeUnit::Millisecond).write(digits, &mut out);
        }
        ScalarValue::TimestampMicrosecond(Some(us), _) => {
            Local::from_unit(*us, TimeUnit::Microsecond).write(digits, &mut out);
        }
        ScalarValue::TimestampNanosecond(Some(ns), _) => {
            Local::from_unit(*ns, TimeUnit::Nanosecond).write(digits, &mut out);
        }
        _ => return None,
    }
    Some(out)
}

/// Appends a time of day.
pub fn show_time(value: i64, unit: TimeUnit, digits: usize, out: &mut String) {
    let local = Local::from_unit(value, unit);
    write_time(local.second_of_day(), local.nanos, digits, out);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noon(year: i64, month: u32, day: u32) -> Local {
        Local { seconds: days_from_civil(year, month, day) * DAY + DAY / 2, nanos: 0 }
    }

    #[test]
    fn summer_time_continues_after_the_listed_years() {
        for (date, hours) in
            [(noon(2100, 3, 13), -5), (noon(2100, 3, 14), -4), (noon(9999, 7, 1), -4), (noon(9999, 12, 31), -5)]
        {
            let local = to_local(date, zone("America/New_York").unwrap()).unwrap();
            assert_eq!(local.seconds - date.seconds, hours * 3600);
            assert_eq!(from_local(local, zone("America/New_York").unwrap()).unwrap().seconds, date.seconds);
        }
    }

    #[test]
    fn a_time_of_a_skipped_day_has_the_earlier_offset() {
        let skipped = noon(2011, 12, 30);
        assert_eq!(from_local(skipped, zone("Pacific/Apia").unwrap()).unwrap().seconds - skipped.seconds, 10 * 3600);
    }
}
