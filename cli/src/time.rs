//! Formats and parses timestamps and durations.

use chrono::{DateTime, NaiveDate, NaiveDateTime, SecondsFormat, Utc};
use weir_service::units::TimeSpan;
use weir_types::{Error, Result};

/// Formats milliseconds since the epoch as RFC 3339 in UTC, and zero as `-`.
pub(crate) fn moment(ms: u64) -> String {
    if ms == 0 {
        return "-".to_owned();
    }
    let moment = i64::try_from(ms).ok().and_then(DateTime::<Utc>::from_timestamp_millis);
    moment.map_or_else(|| ms.to_string(), |moment| moment.to_rfc3339_opts(SecondsFormat::Millis, true))
}

/// Formats a watermark as a timestamp, as `-` if there is none yet, or as `end` at the end of a bounded input.
pub(crate) fn watermark(ms: i64) -> String {
    match ms {
        i64::MIN => "-".to_owned(),
        i64::MAX => "end".to_owned(),
        ms => DateTime::<Utc>::from_timestamp_millis(ms)
            .map_or_else(|| ms.to_string(), |moment| moment.to_rfc3339_opts(SecondsFormat::Millis, true)),
    }
}

/// Parses a point in time into milliseconds since the epoch. Accepts a UTC time (`2026-01-31`, or `2026-01-31T12:00`
/// with optional seconds), RFC 3339 with a zone, or a duration before now (`36h`).
///
/// # Errors
/// `INVALID_ARGUMENT`.
pub(crate) fn parse(text: &str, now_ms: u64) -> Result<u64> {
    let ago = match text.parse() {
        Ok(TimeSpan(ago)) => return Ok(now_ms.saturating_sub(u64::try_from(ago.as_millis()).unwrap_or(u64::MAX))),
        Err(error) => error,
    };
    let local = ["%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%dT%H:%M"].iter();
    let at = DateTime::parse_from_rfc3339(text)
        .map(|at| at.to_utc())
        .ok()
        .or_else(|| {
            local.filter_map(|format| NaiveDateTime::parse_from_str(text, format).ok()).next().map(|at| at.and_utc())
        })
        .or_else(|| Some(text.parse::<NaiveDate>().ok()?.and_hms_opt(0, 0, 0)?.and_utc()));
    at.and_then(|at| u64::try_from(at.timestamp_millis()).ok()).ok_or_else(|| {
        // Input that starts with a digit and has no dash or colon was meant as a duration, so report that parse error.
        if text.starts_with(|c: char| c.is_ascii_digit()) && !text.contains(['-', ':']) {
            return ago;
        }
        Error::invalid(format!("{text:?} is neither a time nor a duration"))
            .with_hint("Write, for example, 2026-01-31T12:00 (in UTC), or 36h for 36 hours ago.")
    })
}

/// Returns the current time in milliseconds since the epoch.
pub(crate) fn now_ms() -> u64 {
    u64::try_from(Utc::now().timestamp_millis()).unwrap_or_default()
}

/// Formats the time between two timestamps, such as `1.250 s`. Returns `-` if either is zero.
pub(crate) fn span(from_ms: u64, to_ms: u64) -> String {
    if from_ms == 0 || to_ms == 0 {
        return "-".to_owned();
    }
    duration(to_ms.saturating_sub(from_ms))
}

/// Formats a duration given in milliseconds, such as `1.250 s` or `2 min 5 s`.
pub(crate) fn duration(ms: u64) -> String {
    if ms < 60_000 {
        format!("{}.{:03} s", ms / 1000, ms % 1000)
    } else {
        format!("{} min {} s", ms / 60_000, ms / 1000 % 60)
    }
}

/// Formats a duration given in microseconds, such as `12.345 ms`.
pub(crate) fn micros(us: u64) -> String {
    format!("{}.{:03} ms", us / 1000, us % 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_times_in_utc_or_spans_before_now() {
        let noon = 1_769_860_800_000;
        for text in ["2026-01-31T12:00", "2026-01-31T12:00:00", "2026-01-31T13:00:00.000+01:00", "1h"] {
            assert_eq!(parse(text, noon + 3_600_000).unwrap(), noon, "{text}");
        }
        assert_eq!(parse("2026-01-31", 0).unwrap(), noon - 43_200_000);
        for text in ["", "yesterday", "2026-02-30", "12:00", "1969-01-01"] {
            assert_eq!(parse(text, noon).unwrap_err().code, weir_types::Code::InvalidArgument, "{text}");
        }
        assert_eq!(parse("6 months", noon).unwrap_err().hint.as_deref(), Some("Write it in days: 180d."));
    }
}
