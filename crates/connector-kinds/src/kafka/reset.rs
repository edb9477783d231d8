//! The property `auto.offset.reset`: where a source starts in a partition for which it has no valid offset.

use std::time::Duration;

use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

/// The key of the table option.
pub const OFFSET_RESET: &str = "properties.auto.offset.reset";

/// A value of `auto.offset.reset` other than `none`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// Start at the oldest record.
    Earliest,
    /// Start after the last record.
    Latest,
    /// Start at the first record whose timestamp is at most this old (KIP-1106).
    ByDuration(Duration),
}

impl OffsetReset {
    /// Returns the strategy of a table, or `None` if the job is to fail instead.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a value that Kafka does not document.
    pub fn of(table: &ConnectorSpec) -> Result<Option<Self>> {
        let value = table.text(OFFSET_RESET).unwrap_or("none");
        match value.trim().to_ascii_lowercase().as_str() {
            "none" => Ok(None),
            "earliest" => Ok(Some(Self::Earliest)),
            "latest" => Ok(Some(Self::Latest)),
            other => match other.strip_prefix("by_duration:").and_then(parse_duration) {
                Some(duration) => Ok(Some(Self::ByDuration(duration))),
                None => Err(Error::invalid(format!("option '{OFFSET_RESET}' does not take the value '{value}'"))
                    .with_hint("Use none, earliest, latest, or by_duration: with an ISO 8601 duration such as PT12H.")),
            },
        }
    }
}

/// Parses a lowercase ISO 8601 duration of the form `PnDTnHnMn.nS`.
fn parse_duration(text: &str) -> Option<Duration> {
    let text = text.strip_prefix('p').filter(|rest| !rest.is_empty() && !rest.ends_with('t'))?;
    let (date, time) = text.split_once('t').unwrap_or((text, ""));
    let days = sum_seconds(date, &[('d', 86_400.0)])?;
    let rest = sum_seconds(time, &[('h', 3600.0), ('m', 60.0), ('s', 1.0)])?;
    Duration::try_from_secs_f64(days + rest).ok()
}

/// Adds up numbers that are followed by units, which must appear in the given order.
fn sum_seconds(mut text: &str, units: &[(char, f64)]) -> Option<f64> {
    let mut seconds = 0.0;
    for (unit, factor) in units {
        let Some((number, rest)) = text.split_once(*unit) else { continue };
        if !number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
            return None;
        }
        seconds += number.parse::<f64>().ok()? * factor;
        text = rest;
    }
    text.is_empty().then_some(seconds)
}

#[cfg(test)]
mod tests {
    use super::super::KIND;
    use super::*;

    fn parse(value: &str) -> Result<Option<OffsetReset>> {
        OffsetReset::of(&ConnectorSpec { kind: KIND, options: [(OFFSET_RESET.to_owned(), value.to_owned())].into() })
    }

    #[test]
    fn documented_values_are_accepted_in_any_letter_case() {
        assert_eq!(parse("NONE"), Ok(None));
        assert_eq!(parse("EARLIEST"), Ok(Some(OffsetReset::Earliest)));
        assert_eq!(parse(" Latest"), Ok(Some(OffsetReset::Latest)));
        for (duration, ms) in [("P2D", 172_800_000), ("PT1H30M", 5_400_000), ("p1dt0.5s", 86_400_500)] {
            let expected = OffsetReset::ByDuration(Duration::from_millis(ms));
            assert_eq!(parse(&format!("by_duration:{duration}")), Ok(Some(expected)));
        }
    }

    #[test]
    fn other_values_are_rejected() {
        assert!(parse("smallest").is_err());
        for duration in ["", "P", "PT", "P1DT", "1H", "P1M", "PT-1H", "PT1S1H", "PTH", "PT1e400S"] {
            assert!(parse(&format!("by_duration:{duration}")).is_err(), "{duration}");
        }
    }
}
