//! Parses human-readable durations and sizes. SQL options, hints, flags, configuration files and environment variables
//! share one grammar. Ambiguous input is rejected with a hint for each possible meaning.
//!
//! Two documented rules depend on the context. SQL options follow Flink: a bare number is in milliseconds, and `MB` is
//! 1,024² bytes. Everywhere else, a duration needs a unit, and `MB` is one million bytes.

use crate::{Error, Result};

const MINUTE_NS: u128 = 60_000_000_000;
const DAY_NS: u128 = 1440 * MINUTE_NS;

/// Parses a duration such as `10s`, `10 s`, `1 min`, `1h 30min`, `1.5h` or `PT10S` into microseconds.
///
/// # Errors
/// `INVALID_ARGUMENT`, with a hint for the correct syntax.
pub fn duration_us(text: &str) -> Result<u64> {
    in_units(text, duration_ns(text)?, 1_000)
}

/// Like [`duration_us`], but returns milliseconds.
///
/// # Errors
/// Same as [`duration_us`].
pub fn duration_ms(text: &str) -> Result<u64> {
    in_units(text, duration_ns(text)?, 1_000_000)
}

/// Parses the duration in a SQL option into milliseconds. A bare number is in milliseconds, as in Flink.
///
/// # Errors
/// Same as [`duration_us`].
pub fn option_duration_ms(text: &str) -> Result<u64> {
    text.trim().parse().or_else(|_| duration_ms(text))
}

/// Parses a size such as `512`, `64KiB`, `64k`, `1.5GiB` or `512Mi` into bytes. `KB`, `MB` and `GB` are powers of
/// 1,000.
///
/// # Errors
/// `INVALID_ARGUMENT`, with a hint for the correct syntax.
pub fn size(text: &str) -> Result<u64> {
    size_with(text, 1_000)
}

/// Parses the size in a SQL option into bytes. `KB`, `MB` and `GB` are powers of 1,024, as in Flink.
///
/// # Errors
/// Same as [`size`].
pub fn option_size(text: &str) -> Result<u64> {
    size_with(text, 1_024)
}

/// Converts nanoseconds to a coarser unit. Rounds up, so that a non-zero duration stays non-zero.
fn in_units(text: &str, ns: u128, unit_ns: u128) -> Result<u64> {
    u64::try_from(ns.div_ceil(unit_ns)).map_err(|_| Error::invalid(format!("duration {text:?} is too long")))
}

fn duration_ns(text: &str) -> Result<u128> {
    let trimmed = text.trim();
    if let Some(period) = trimmed.strip_prefix(['P', 'p']) {
        return iso_ns(text, period);
    }
    if trimmed.contains(':') {
        return Err(clock(text));
    }
    let mut rest = trimmed;
    let mut sum = 0_u128;
    let mut last = u128::MAX;
    loop {
        let (number, unit, behind) = term(rest).ok_or_else(|| no_duration(text))?;
        if unit.is_empty() {
            return match trimmed.parse() {
                Ok(0) => Ok(0),
                Ok(number) => Err(no_unit(text, number)),
                Err(_) => Err(no_duration(text)),
            };
        }
        let unit_ns = unit_ns(text, number, unit)?;
        // Units must decrease: `5m 3m` is a typo, and `3m 1h` probably is too.
        let ns = scaled(number, unit_ns).filter(|_| unit_ns < last).ok_or_else(|| no_duration(text))?;
        sum = sum.checked_add(ns).ok_or_else(|| no_duration(text))?;
        last = unit_ns;
        rest = behind.trim_start();
        if rest.is_empty() {
            return Ok(sum);
        }
    }
}

/// Splits `text` into the leading number, its unit and the remainder.
fn term(text: &str) -> Option<(&str, &str, &str)> {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, behind) = text.split_at(end);
    let behind = behind.trim_start();
    let end = behind.find(|c: char| !c.is_alphabetic()).unwrap_or(behind.len());
    let (unit, behind) = behind.split_at(end);
    (!number.is_empty()).then_some((number, unit, behind))
}

/// Multiplies the decimal `number` by `unit`, rounding up.
fn scaled(number: &str, unit: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() || (fraction.is_empty() && number.contains('.')) {
        return None;
    }
    let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    Some(digits.checked_mul(unit)?.div_ceil(scale))
}

fn unit_ns(text: &str, number: &str, unit: &str) -> Result<u128> {
    if unit == "M" {
        let hint = format!("Write {number}min for minutes{}.", days(number, 30, ", or give months in days: "));
        return Err(Error::invalid(format!("{text:?} may mean minutes or months")).with_hint(hint));
    }
    Ok(match unit.to_lowercase().as_str() {
        "ns" | "nano" | "nanos" | "nanosecond" | "nanoseconds" => 1,
        // The micro sign, and the Greek letter that looks like it.
        "us" | "\u{b5}s" | "\u{3bc}s" | "micro" | "micros" | "microsecond" | "microseconds" => 1_000,
        "ms" | "msec" | "msecs" | "milli" | "millis" | "millisecond" | "milliseconds" => 1_000_000,
        "s" | "sec" | "secs" | "second" | "seconds" => 1_000_000_000,
        "m" | "min" | "mins" | "minute" | "minutes" => MINUTE_NS,
        "h" | "hr" | "hrs" | "hour" | "hours" => 60 * MINUTE_NS,
        "d" | "day" | "days" => DAY_NS,
        "w" | "wk" | "wks" | "week" | "weeks" => 7 * DAY_NS,
        "mo" | "mon" | "mth" | "month" | "months" => return Err(no_fixed_length(text, "month", number, 30)),
        "q" | "quarter" | "quarters" => return Err(no_fixed_length(text, "quarter", number, 91)),
        "y" | "yr" | "yrs" | "year" | "years" => return Err(no_fixed_length(text, "year", number, 365)),
        _ => return Err(no_duration(text)),
    })
}

/// Parses the part of an ISO 8601 duration after the `P`, such as `1DT12H`.
fn iso_ns(text: &str, period: &str) -> Result<u128> {
    let (days, time) = match period.split_once(['T', 't']) {
        Some((_, "")) => return Err(no_duration(text)),
        Some((days, time)) => (days, time),
        None => (period, ""),
    };
    let mut sum = Some(0_u128);
    for (mut rest, units) in [(days, "YMWD"), (time, "HMS")] {
        let mut later = units;
        while !rest.is_empty() {
            let (number, unit, behind) = term(rest).ok_or_else(|| no_duration(text))?;
            // Each unit is a single letter, and the units must appear in order.
            let place =
                later.find(&unit.to_uppercase()).filter(|_| unit.len() == 1).ok_or_else(|| no_duration(text))?;
            let unit_ns = match (units, &later[place..=place]) {
                ("YMWD", "Y") => return Err(no_fixed_length(text, "year", number, 365)),
                ("YMWD", "M") => return Err(no_fixed_length(text, "month", number, 30)),
                ("YMWD", "W") => 7 * DAY_NS,
                ("YMWD", _) => DAY_NS,
                (_, "H") => 60 * MINUTE_NS,
                (_, "M") => MINUTE_NS,
                _ => 1_000_000_000,
            };
            sum = sum.and_then(|sum| sum.checked_add(scaled(number, unit_ns)?));
            later = &later[place + 1..];
            rest = behind;
        }
    }
    sum.filter(|_| !period.is_empty()).ok_or_else(|| no_duration(text))
}

fn no_duration(text: &str) -> Error {
    Error::invalid(format!("{text:?} is not a valid duration"))
        .with_hint("Write a number with its unit, for example 200ms, 10s, 5min, 2h or 7d.")
}

fn no_unit(text: &str, number: u64) -> Error {
    Error::invalid(format!("{text:?} is not a valid duration: it has no unit"))
        .with_hint(format!("Write {number}ms, {number}s, {number}min, {number}h or {number}d."))
}

fn no_fixed_length(text: &str, unit: &str, number: &str, length_days: u64) -> Error {
    Error::invalid(format!("{text:?} is not a valid duration: a {unit} has no fixed length"))
        .with_hint(format!("Write it in days{}.", days(number, length_days, ": ")))
}

/// Formats `number` months, quarters or years as days for a hint. Returns an empty string if `number` is not an
/// integer.
fn days(number: &str, length_days: u64, before: &str) -> String {
    let days = number.parse::<u64>().ok().and_then(|number| number.checked_mul(length_days));
    days.map_or_else(String::new, |days| format!("{before}{days}d"))
}

/// Returns the error for clock notation, such as `01:30` or `01:30:00`.
fn clock(text: &str) -> Error {
    let parts: Option<Vec<u64>> = text.trim().split(':').map(|part| part.parse().ok()).collect();
    match parts.as_deref() {
        Some([first, second]) => Error::invalid(format!("{text:?} may mean hours and minutes, or minutes and seconds"))
            .with_hint(format!("Write {first}h {second}min, or {first}min {second}s.")),
        Some([hours, minutes, seconds]) => {
            no_duration(text).with_hint(format!("Write {hours}h {minutes}min {seconds}s."))
        }
        _ => no_duration(text),
    }
}

fn size_with(text: &str, decimal: u128) -> Result<u64> {
    let wrong =
        || Error::invalid(format!("{text:?} is not a size in bytes")).with_hint("Write, for example, 512KiB or 64MiB.");
    let (number, unit, behind) = term(text.trim()).ok_or_else(wrong)?;
    let unit = unit.to_lowercase();
    let (base, power) = match unit.as_str() {
        "" | "b" | "byte" | "bytes" => (1, 0),
        "k" | "ki" | "kib" | "kibibyte" | "kibibytes" => (1_024, 1),
        "m" | "mi" | "mib" | "mebibyte" | "mebibytes" => (1_024, 2),
        "g" | "gi" | "gib" | "gibibyte" | "gibibytes" => (1_024, 3),
        "t" | "ti" | "tib" | "tebibyte" | "tebibytes" => (1_024, 4),
        "kb" | "kilobyte" | "kilobytes" => (decimal, 1),
        "mb" | "megabyte" | "megabytes" => (decimal, 2),
        "gb" | "gigabyte" | "gigabytes" => (decimal, 3),
        "tb" | "terabyte" | "terabytes" => (decimal, 4),
        _ => return Err(wrong()),
    };
    let is_whole = power > 0 || !number.contains('.');
    let bytes = scaled(number, base.pow(power)).filter(|_| is_whole && behind.is_empty()).ok_or_else(wrong)?;
    u64::try_from(bytes).map_err(|_| wrong())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_taken_as_flink_and_people_write_them() {
        for (texts, ms) in [
            (&["10s", "10 s", " 10  sec ", "10 Seconds", "PT10S", "pt10s", "10000ms", "10.0s"][..], 10_000),
            (&["1 min", "1m", "1MIN", "1 minute", "PT1M", "60s", "0.5m 30s"], 60_000),
            (&["1h30m", "1h 30min", "1.5h", "1 hour 30 minutes", "PT1H30M", "PT1.5H", "90m"], 5_400_000),
            (&["7d", "7D", "1w", "1 week", "P7D", "P1W", "P6DT24H", "168h"], 604_800_000),
            (&["250us", "250 µs", "250 μs", "1 micro", "1ns", "PT0.001S"], 1),
            (&["0", "0s", "0 ms", "PT0S"], 0),
        ] {
            for text in texts {
                assert_eq!((duration_ms(text), option_duration_ms(text)), (Ok(ms), Ok(ms)), "{text}");
            }
        }
        assert_eq!(option_duration_ms("7"), Ok(7));
        assert_eq!(option_duration_ms("9223372036854775807 ms"), Ok(i64::MAX.unsigned_abs()));
        assert_eq!(duration_us("1.5ms"), Ok(1_500));
    }

    #[test]
    fn ambiguous_units_are_rejected_with_a_hint() {
        for (text, hint) in [
            ("6M", "Write 6min for minutes, or give months in days: 180d."),
            ("1.5M", "Write 1.5min for minutes."),
            ("6 months", "Write it in days: 180d."),
            ("6mo", "Write it in days: 180d."),
            ("P6M", "Write it in days: 180d."),
            ("P1Y2M", "Write it in days: 365d."),
            ("2 years", "Write it in days: 730d."),
            ("01:30", "Write 1h 30min, or 1min 30s."),
            ("01:30:00", "Write 1h 30min 0s."),
        ] {
            assert_eq!(duration_us(text).unwrap_err().hint.as_deref(), Some(hint), "{text}");
            assert!(option_duration_ms(text).is_err(), "{text}");
        }
        let hint = duration_us("10").unwrap_err().hint;
        assert_eq!(hint.as_deref(), Some("Write 10ms, 10s, 10min, 10h or 10d."));
    }

    #[test]
    fn slips_are_no_durations() {
        for text in [
            "",
            "s",
            "-1 s",
            "1 fortnight",
            "5x",
            "5m 3m",
            "3s 1h",
            "1,5h",
            "1.s",
            ".5s",
            "1.2.3s",
            "1e3s",
            "10 s.",
            "P",
            "PT",
            "P1H",
            "PT1D",
            "PT5",
            "PT1S1M",
            "1h30",
            "99999999999999999999999999999999999999999d",
            "10 s 5",
        ] {
            assert!(duration_us(text).is_err() && option_duration_ms(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_are_taken_as_flink_and_people_write_them() {
        for (texts, bytes) in [
            (&["512", "512b", " 512 bytes", "0.5k"][..], 512),
            (&["64MiB", "64 mebibytes", "64m", "64M", "64Mi", "65536 kib", "0.0625 GiB"], 64 << 20),
            (&["0", "0 GiB"], 0),
        ] {
            for text in texts {
                assert_eq!((size(text), option_size(text)), (Ok(bytes), Ok(bytes)), "{text}");
            }
        }
        for text in ["64MB", "64 mb", "64 megabytes"] {
            assert_eq!((size(text), option_size(text)), (Ok(64_000_000), Ok(64 << 20)), "{text}");
        }
        for text in ["", "MiB", "-1", "1.5", "1.5 B", "3 apples", "64 Mbit", "1 GiB 5", "99999999999TiB", "1,5GB"] {
            assert!(size(text).is_err() && option_size(text).is_err(), "{text}");
        }
    }
}
