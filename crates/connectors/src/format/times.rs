//! Parses the dates and times in records, given either as strings in common notations or as numbers of some time unit.

use std::ops::RangeInclusive;

use arrow::compute::kernels::cast_utils::{Parser, string_to_datetime};
use arrow::datatypes::{Date32Type, Time64NanosecondType};
use arrow_schema::TimeUnit;
use chrono::Utc;
use weir_functions::time::{DAY, Local, parse_exact, parse_time, per_second};

/// The range of DATE and TIMESTAMP (years 1 to 9999), in days and in seconds since the epoch.
const DAYS: RangeInclusive<i64> = -719_162..=2_932_896;
pub(super) const SECONDS: RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// From 1900 to 2100, in seconds: the times that business data usually holds, dates of birth included.
const PLAUSIBLE_SECONDS: RangeInclusive<i64> = -2_208_988_800..=4_102_444_800;
/// Smaller numbers are never suspected of being in the wrong unit, because test data often counts from zero.
const SUSPECTED_MIN: u64 = 100_000_000;
/// 0001-01-01, and the first and last second of 9999-12-31, which stand for "always" and "never" in many tables.
const LIMIT_SECONDS: [i64; 3] = [*SECONDS.start(), *SECONDS.end() + 1 - DAY, *SECONDS.end()];

pub(super) const SECONDS_A_DAY: i64 = DAY;

/// `NANOS[n]` is the value in nanoseconds of the nth fractional digit of a second.
const NANOS: [u32; 10] = [1_000_000_000, 100_000_000, 10_000_000, 1_000_000, 100_000, 10_000, 1_000, 100, 10, 1];

const UNITS: [TimeUnit; 4] = [TimeUnit::Second, TimeUnit::Millisecond, TimeUnit::Microsecond, TimeUnit::Nanosecond];

/// The declared units of numbers in columns of dates and times. Each is given as the number of units in a day.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Units {
    pub(super) date: Option<i64>,
    pub(super) time: Option<i64>,
    pub(super) timestamp: Option<i64>,
}

impl Units {
    /// The same unit for every type.
    pub(super) fn all(per_day: i64) -> Self {
        Self { date: Some(per_day), time: Some(per_day), timestamp: Some(per_day) }
    }
}

/// Parses a timestamp and converts it to UTC. A timestamp without a zone is assumed to be in UTC.
pub(super) fn timestamp(text: &str) -> Option<Local> {
    if let Some(time) = usual(text.as_bytes()) {
        return Some(time);
    }
    let text = text.trim();
    if let Some(time) = usual(text.as_bytes()) {
        return Some(time);
    }
    if let Ok(time) = string_to_datetime(&Utc, text) {
        return Some(Local { seconds: time.timestamp(), nanos: time.timestamp_subsec_nanos() });
    }
    // Accept single-digit days and hours, but not two-digit years, whose century is ambiguous.
    let (local, offset) = parse_exact(text).filter(|_| text.as_bytes().get(4) == Some(&b'-'))?;
    Some(Local { seconds: local.seconds - offset.unwrap_or(0), ..local })
}

/// A cache of the last parsed minute: its text and its start in epoch seconds. Consecutive timestamps usually share
/// their minute.
pub(super) struct Minute([u8; 16], i64);

impl Default for Minute {
    fn default() -> Self {
        Self(*b"1970-01-01 00:00", 0)
    }
}

impl Minute {
    /// Parses the timestamp at the start of `text` if it is in the cached minute, and returns it with the remaining input.
    #[inline(always)]
    pub(super) fn leading_timestamp<'a>(&self, text: &'a [u8]) -> Option<(Local, &'a [u8])> {
        let (_, rest) = text.split_first_chunk::<16>().filter(|(minute, _)| **minute == self.0)?;
        let (second @ 0..60, nanos, rest) = seconds(rest)? else { return None };
        Some((Local { seconds: self.1 + i64::from(second), nanos }, rest))
    }

    /// Like [`timestamp`], but reuses the cached minute.
    #[inline(always)]
    pub(super) fn timestamp(&mut self, text: &str) -> Option<Local> {
        if let Some((minute, rest)) = text.as_bytes().split_first_chunk()
            && let Some((second @ 0..60, nanos, [] | [b'Z'])) = seconds(rest)
        {
            if *minute != self.0 {
                let Some(begin) = usual(minute) else { return timestamp(text) };
                *self = Self(*minute, begin.seconds);
            }
            return Some(Local { seconds: self.1 + i64::from(second), nanos });
        }
        timestamp(text)
    }
}

/// Parses a date as days since the epoch. For a timestamp, returns its date part and ignores the UTC offset.
pub(super) fn date(text: &str) -> Option<i64> {
    let text = text.trim();
    if let Some((day, zone @ [b'+' | b'-' | b'Z' | b'z', ..])) = text.as_bytes().split_at_checked("yyyy-MM-dd".len()) {
        return offset(zone).and(usual(day)).map(Local::days);
    }
    let Some(instant) = timestamp(text) else { return Date32Type::parse(text).map(i64::from) };
    if text.len() <= "yyyy-MM-dd".len() {
        return Some(instant.days());
    }
    timestamp(text.split([' ', 'T', 't']).next()?).map(Local::days)
}

/// Parses a time of day as nanoseconds since midnight.
pub(super) fn time(text: &str) -> Option<i64> {
    let text = text.trim();
    let nanos = match clock(text.as_bytes()) {
        Some((time, nanos, [])) => Local::from_parts((1970, 1, 1), time, nanos)?.to_unit(TimeUnit::Nanosecond)?,
        // Require a colon, because a bare number is ambiguous.
        _ => Time64NanosecondType::parse(text).filter(|_| text.contains(':')).or_else(|| parse_time(text))?,
    };
    (0..DAY * 1_000_000_000).contains(&nanos).then_some(nanos)
}

/// Parses `yyyy-MM-dd`, optionally followed by a space or `T` and `HH:mm` with optional seconds, fraction and UTC
/// offset.
fn usual(text: &[u8]) -> Option<Local> {
    let (date, rest) = text.split_at_checked(10)?;
    if date[4] != b'-' || date[7] != b'-' {
        return None;
    }
    let date = (i64::from(number(&date[..4])?), number(&date[5..7])?, number(&date[8..])?);
    let [separator, rest @ ..] = rest else { return Local::from_parts(date, (0, 0, 0), 0) };
    if !matches!(separator, b' ' | b'T' | b't') {
        return None;
    }
    let (time, nanos, rest) = clock(rest)?;
    let local = Local::from_parts(date, time, nanos)?;
    if rest.is_empty() { Some(local) } else { Some(Local { seconds: local.seconds - offset(rest)?, ..local }) }
}

/// A parsed time of day: (hour, minute, second), nanoseconds, and the remaining input.
type Clock<'a> = ((u32, u32, u32), u32, &'a [u8]);

/// Parses `HH:mm`, optionally followed by `:ss` and a fraction after a point or comma.
#[inline(always)]
fn clock(text: &[u8]) -> Option<Clock<'_>> {
    let (minutes, rest) = text.split_at_checked(5)?;
    if minutes[2] != b':' {
        return None;
    }
    let hour = number(&minutes[..2])?;
    let minute = number(&minutes[3..])?;
    let (second, nanos, rest) = seconds(rest)?;
    Some(((hour, minute, second), nanos, rest))
}

/// Parses the optional `:ss` and fraction. Returns the seconds, the nanoseconds and the remaining input.
#[inline(always)]
fn seconds(text: &[u8]) -> Option<(u32, u32, &[u8])> {
    let [b':', tens, ones, rest @ ..] = text else { return Some((0, 0, text)) };
    let second = number(&[*tens, *ones])?;
    let [b'.' | b',', rest @ ..] = rest else { return Some((second, 0, rest)) };
    let mut nanos = 0;
    let mut digits = 0;
    while let Some(digit @ b'0'..=b'9') = rest.get(digits) {
        digits += 1;
        nanos += NANOS.get(digits).map_or(0, |weight| weight * u32::from(digit - b'0'));
    }
    (digits > 0).then(|| (second, nanos, &rest[digits..]))
}

/// Parses a UTC offset as seconds east of UTC: `Z`, `+02`, `+02:00`, `+0200`, or a historical offset such as
/// `+00:53:28`.
fn offset(text: &[u8]) -> Option<i64> {
    let text = text.strip_prefix(b" ").unwrap_or(text);
    let (sign, mut rest) = match text {
        [] | [b'Z' | b'z'] => return Some(0),
        [b'+', rest @ ..] => (1, rest),
        [b'-', rest @ ..] => (-1, rest),
        _ => return None,
    };
    let mut parts = [0; 3];
    for (index, part) in parts.iter_mut().enumerate() {
        if index > 0 {
            if rest.is_empty() {
                break;
            }
            rest = rest.strip_prefix(b":").unwrap_or(rest);
        }
        let (digits, left) = rest.split_at_checked(2)?;
        (*part, rest) = (i64::from(number(digits)?), left);
    }
    let [hours, minutes, seconds] = parts;
    (rest.is_empty() && hours <= 18 && minutes < 60 && seconds < 60)
        .then_some(sign * (hours * 3600 + minutes * 60 + seconds))
}

#[inline(always)]
fn number(digits: &[u8]) -> Option<u32> {
    digits.iter().try_fold(0, |value, digit| digit.is_ascii_digit().then(|| value * 10 + u32::from(digit - b'0')))
}

/// Parses a number as a timestamp in `unit`. `counted` is the number's declared unit, in units per day; it defaults to
/// `unit`.
///
/// Returns `None` if the number is probably in another unit: it is outside the years 1 to 9999, or no unit is declared
/// and a coarser unit gives a plausible time or one of `LIMIT_SECONDS`.
pub(super) fn timestamp_of(number: &str, unit: TimeUnit, counted: Option<i64>) -> Option<i64> {
    let value = rescaled(number, counted, unit)?;
    let is_common = |seconds: i64| PLAUSIBLE_SECONDS.contains(&seconds) || LIMIT_SECONDS.contains(&seconds);
    let is_of = |coarser: TimeUnit| coarser < unit && is_common(value.div_euclid(per_second(coarser)));
    let is_meant = counted.is_some() || value.unsigned_abs() < SUSPECTED_MIN || !UNITS.into_iter().any(is_of);
    (is_meant && SECONDS.contains(&value.div_euclid(per_second(unit)))).then_some(value)
}

/// Returns whether a number that was read in its column's unit may be in another unit: the next coarser unit also gives
/// a valid time, or the time is implausible.
pub(super) fn may_count_another_unit(value: i64, unit: TimeUnit) -> bool {
    const VALID_IF_COARSER: RangeInclusive<i64> = *SECONDS.start() / 1000..=*SECONDS.end() / 1000;
    let seconds = value.div_euclid(per_second(unit));
    if PLAUSIBLE_SECONDS.contains(&seconds) {
        VALID_IF_COARSER.contains(&seconds) && value.unsigned_abs() >= SUSPECTED_MIN
    } else {
        !LIMIT_SECONDS.contains(&seconds)
    }
}

/// Whether a number that was read as days may be a timestamp near the epoch, because the date is implausible.
pub(super) fn may_not_count_days(days: i64) -> bool {
    !PLAUSIBLE_SECONDS.contains(&(days * DAY)) && !LIMIT_SECONDS.contains(&(days * DAY))
}

/// Returns whether a number that was read in the unit of its TIME column may be in another unit. Every number of
/// milliseconds in a day is also a valid number of microseconds, which Debezium sends for most TIME columns regardless
/// of their precision.
pub(super) fn time_may_count_another_unit(value: i64, unit: TimeUnit) -> bool {
    value != 0 && (unit <= TimeUnit::Millisecond || value < DAY * per_second(unit) / 1000)
}

/// Parses a number as a DATE. If no date unit is declared, the number is taken as days, because Debezium sends dates in
/// days alongside timestamps in milliseconds. The timestamp unit is then used only if the number is a midnight in that
/// unit, or is too large for days.
pub(super) fn date_of(number: &str, units: Units) -> Option<i64> {
    let is_midnight = |number: i64| units.timestamp.is_some_and(|per_day| number % per_day == 0);
    if units.date.is_none()
        && let Some(days) = super::scalars::integer(number).filter(|days| DAYS.contains(days) && !is_midnight(*days))
    {
        return Some(days);
    }
    let days = rescaled(number, Some(units.date.or(units.timestamp)?), TimeUnit::Second)?.div_euclid(DAY);
    DAYS.contains(&days).then_some(days)
}

/// Parses a number as a time of day in `unit`.
pub(super) fn time_of(number: &str, unit: TimeUnit, counted: Option<i64>) -> Option<i64> {
    rescaled(number, counted, unit).filter(|value| (0..DAY * per_second(unit)).contains(value))
}

/// Parses a number and converts it to `unit`, rounding down. `counted` is the number's unit, in units per day; it
/// defaults to `unit`.
fn rescaled(number: &str, counted: Option<i64>, unit: TimeUnit) -> Option<i64> {
    const BILLION: i128 = 1_000_000_000;
    let to = DAY * per_second(unit);
    let from = counted.unwrap_or(to);
    if from == to
        && let Ok(value) = number.parse()
    {
        return Some(value);
    }
    let billionths = weir_functions::read_decimal(number, 38, 9)?;
    i64::try_from(billionths.checked_mul(to.into())?.div_euclid(BILLION * i128::from(from))).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a DATE in a table that declares at most the unit of its timestamps.
    fn date_of(number: &str, timestamp: Option<i64>) -> Option<i64> {
        super::date_of(number, Units { timestamp, ..Units::default() })
    }

    proptest::proptest! {
        #[test]
        fn the_cached_minute_does_not_affect_parsing(
            texts in proptest::collection::vec("(1970-01-01|2024-02-(29|30))[ Tx](00|23|24):(00|59|60)(:[056][09](\\.[0-9]{0,10})?)?(Z|\\+02| )?", 1..9),
        ) {
            let mut minute = Minute::default();
            for text in &texts {
                proptest::prop_assert_eq!(minute.timestamp(text), timestamp(text), "{}", text);
            }
        }
    }

    #[test]
    fn timestamps_are_read_as_they_are_written() {
        let seconds = |text: &str| timestamp(text).map(|time| (time.seconds, time.nanos));
        for text in [
            "2026-01-31 10:00",
            "2026-01-31T10:00",
            "2026-01-31T10:00:00Z",
            " 2026-01-31 10:00:00 ",
            "2026-01-31 10:00:00.000",
            "2026-01-31 12:00:00+02",
            "2026-01-31 12:00:00 +0200",
            "2026-01-31T10:53:28+00:53:28",
            "2026-01-31T05:00:00-05:00",
        ] {
            assert_eq!(seconds(text), Some((1_769_853_600, 0)), "{text}");
        }
        assert_eq!(seconds("2026-01-31 10:00:00,5"), Some((1_769_853_600, 500_000_000)));
        assert_eq!(seconds("2026-1-31 9:05"), Some((1_769_850_300, 0)));
        for text in ["", "26-01-31", "31.01.2026", "01/31/2026", "2026-02-30", "2026-01-31 25:00", "2026-01-31 10:00 x"]
        {
            assert_eq!(seconds(text), None, "{text}");
        }
        assert_eq!((date("2026-01-31"), date("20260131"), date("24-01-05")), (Some(20_484), Some(20_484), None));
        assert_eq!(
            (time("10:00"), time("9:05:00"), time("1000")),
            (Some(36_000_000_000_000), Some(32_700_000_000_000), None)
        );
        assert_eq!((time("24:00:00"), time("23:59:60")), (None, None));
    }

    #[test]
    fn an_offset_does_not_move_a_date() {
        for text in
            ["2026-01-31 00:00:00+01:00", "2026-01-31T23:30:00-08:00", " 2026-1-31 0:00:00+02:00", "2026-01-31t10:00Z"]
        {
            assert_eq!(date(text), Some(20_484), "{text}");
        }
        for text in ["2026-01-31+02:00", "2026-01-31-08:00", "2026-01-31Z"] {
            assert_eq!(date(text), Some(20_484), "{text}");
        }
        for text in ["2026-01-31 and more", "2026-01-31-1", "2026-02-30Z"] {
            assert_eq!(date(text), None, "{text}");
        }
    }

    #[test]
    fn a_midnight_near_the_epoch_is_a_date_in_the_unit_of_the_table() {
        for (number, days) in [("86400", 1), ("-172800", -2), ("2678400", 31), ("0", 0), ("2932896", 2_932_896)] {
            assert_eq!(date_of(number, Some(DAY)), Some(days), "{number}");
        }
        assert_eq!(date_of("86400", None), Some(86_400));
    }

    #[test]
    fn the_first_and_last_day_in_a_coarser_unit_are_rejected() {
        for number in ["253402300799000", "253402300799999", "253402214400000", "-62135596800000", "253402300799"] {
            assert_eq!(timestamp_of(number, TimeUnit::Microsecond, None), None, "{number}");
        }
        assert_eq!(timestamp_of("253402300799", TimeUnit::Millisecond, None), None);
        assert_eq!(timestamp_of("253402300799000", TimeUnit::Millisecond, None), Some(253_402_300_799_000));
    }

    #[test]
    fn numbers_count_a_unit_and_never_another() {
        use TimeUnit::{Microsecond, Millisecond, Nanosecond};
        let time = 1_769_853_600_i64;
        assert_eq!(timestamp_of("1769853600000", Millisecond, None), Some(time * 1000));
        assert_eq!(timestamp_of("1769853600.5", Millisecond, Some(DAY)), Some(time * 1000 + 500));
        assert_eq!(timestamp_of("1769853600000000000", Millisecond, Some(DAY * 1_000_000_000)), Some(time * 1000));
        assert_eq!(timestamp_of("20484", Microsecond, Some(1)), Some(20_484 * DAY * 1_000_000));
        for (number, unit) in [
            ("1769853600", Millisecond),
            ("1769853600", Microsecond),
            ("1769853600000", Microsecond),
            ("1769853600000", Nanosecond),
            ("1769853600000000", Millisecond),
            ("1769853600000000000", Microsecond),
            // 1985, 1971 and 1955 in a coarser unit.
            ("486432000", Millisecond),
            ("486432000000", Microsecond),
            ("486432000000000", Nanosecond),
            ("31536000000", Microsecond),
            ("-473385600", Millisecond),
            ("-473385600000", Microsecond),
        ] {
            assert_eq!(timestamp_of(number, unit, None), None, "{number} {unit:?}");
        }
        assert_eq!(timestamp_of("1000", Millisecond, None), Some(1000));
        assert_eq!(timestamp_of("-1", Microsecond, None), Some(-1));
        assert_eq!(timestamp_of("86400000", Millisecond, None), Some(86_400_000));
        assert_eq!(timestamp_of("-473385600000", Millisecond, None), Some(-473_385_600_000));
        assert_eq!(timestamp_of("486432000", Millisecond, Some(DAY * 1000)), Some(486_432_000));
        assert_eq!((date_of("20484", None), date_of("1769853600", None)), (Some(20_484), None));
        assert_eq!((date_of("1769853600", Some(DAY)), date_of("20484", Some(DAY))), (Some(20_484), Some(20_484)));
        assert_eq!(
            (time_of("36000000", Millisecond, None), time_of("86400000", Millisecond, None)),
            (Some(36_000_000), None)
        );
    }
}
