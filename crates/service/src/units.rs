//! Sizes and durations in configuration files, environment variables and flags, such as `64MiB` and `10s`. The unit is
//! part of the value rather than implied by the key. `weir_types::units` defines the syntax.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_types::{Error, Result, units};

/// A number of bytes, written `512`, `64KiB`, `16MiB`, `2GiB` (powers of 1,024) or `1KB`, `1MB`, `1GB` (powers of 1,000).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "NumberOrText")]
pub struct ByteSize(pub u64);

impl ByteSize {
    /// `n` times 1,024 bytes.
    pub const fn kib(n: u64) -> Self {
        Self(n << 10)
    }

    /// `n` times 1,024² bytes.
    pub const fn mib(n: u64) -> Self {
        Self(n << 20)
    }

    /// Returns the size as a `usize`, saturating on overflow.
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

/// Formats the size exactly, in the largest binary unit that divides it or else in bytes.
impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            n if n != 0 && n.is_multiple_of(1 << 30) => write!(f, "{}GiB", n >> 30),
            n if n != 0 && n.is_multiple_of(1 << 20) => write!(f, "{}MiB", n >> 20),
            n if n != 0 && n.is_multiple_of(1 << 10) => write!(f, "{}KiB", n >> 10),
            n => write!(f, "{n}B"),
        }
    }
}

impl FromStr for ByteSize {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        units::size(text).map(Self)
    }
}

impl From<ByteSize> for String {
    fn from(size: ByteSize) -> String {
        size.to_string()
    }
}

/// A span of time, written `250us`, `10ms`, `3s`, `5min`, `2h` or `7d`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct TimeSpan(pub Duration);

impl TimeSpan {
    /// `n` milliseconds.
    pub const fn ms(n: u64) -> Self {
        Self(Duration::from_millis(n))
    }

    /// `n` seconds.
    pub const fn secs(n: u64) -> Self {
        Self(Duration::from_secs(n))
    }
}

/// Formats the span with microsecond precision, in the largest unit that divides it.
impl fmt::Display for TimeSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let us = self.0.as_micros();
        let units = [(86_400_000_000, "d"), (3_600_000_000, "h"), (60_000_000, "min"), (1_000_000, "s"), (1_000, "ms")];
        match units.into_iter().find(|(scale, _)| us != 0 && us.is_multiple_of(*scale)) {
            Some((scale, unit)) => write!(f, "{}{unit}", us / scale),
            None => write!(f, "{us}us"),
        }
    }
}

impl FromStr for TimeSpan {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        units::duration_us(text).map(|us| Self(Duration::from_micros(us)))
    }
}

impl TryFrom<String> for TimeSpan {
    type Error = Refusal;

    fn try_from(text: String) -> Result<Self, Refusal> {
        text.parse().map_err(Refusal)
    }
}

impl From<TimeSpan> for String {
    fn from(span: TimeSpan) -> String {
        span.to_string()
    }
}

/// A size in TOML: either an integer number of bytes or a string with a unit.
#[derive(Deserialize)]
#[serde(untagged)]
enum NumberOrText {
    Number(u64),
    Text(String),
}

impl TryFrom<NumberOrText> for ByteSize {
    type Error = Refusal;

    fn try_from(value: NumberOrText) -> Result<Self, Refusal> {
        match value {
            NumberOrText::Number(bytes) => Ok(Self(bytes)),
            NumberOrText::Text(text) => text.parse().map_err(Refusal),
        }
    }
}

/// The error for an invalid configuration value. It displays the message and the hint together, because serde passes on
/// only one string.
#[derive(Debug)]
pub struct Refusal(pub(crate) Error);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)?;
        self.0.hint.as_ref().map_or(Ok(()), |hint| write!(f, "\n{hint}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_parse_and_print_exactly() {
        for (text, bytes, printed) in [
            ("0", 0, "0B"),
            ("512", 512, "512B"),
            ("64 KiB", 65_536, "64KiB"),
            ("1kb", 1_000, "1000B"),
            ("1536m", 1_610_612_736, "1536MiB"),
            ("2GiB", 2_147_483_648, "2GiB"),
        ] {
            let size: ByteSize = text.parse().unwrap();
            assert_eq!((size.0, size.to_string()), (bytes, printed.to_owned()), "{text}");
            assert_eq!(size.to_string().parse::<ByteSize>().unwrap(), size);
        }
        for text in ["", "MiB", "-1", "3 apples", "99999999999TiB"] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
        }
    }

    #[test]
    fn spans_parse_and_print_exactly() {
        for (text, us, printed) in [
            ("250us", 250, "250us"),
            ("10 ms", 10_000, "10ms"),
            ("90s", 90_000_000, "90s"),
            ("120s", 120_000_000, "2min"),
            ("48h", 172_800_000_000, "2d"),
        ] {
            let span: TimeSpan = text.parse().unwrap();
            assert_eq!((span.0.as_micros(), span.to_string()), (us, printed.to_owned()), "{text}");
            assert_eq!(span.to_string().parse::<TimeSpan>().unwrap(), span);
        }
        for text in ["", "10", "s", "1 fortnight"] {
            assert!(text.parse::<TimeSpan>().is_err(), "{text}");
        }
    }

    #[test]
    fn an_invalid_config_value_error_shows_the_expected_format() {
        #[derive(Debug, Deserialize)]
        struct Sample {
            #[serde(rename = "keep_for")]
            _keep_for: TimeSpan,
        }
        let error = toml::from_str::<Sample>("keep_for = \"6M\"").unwrap_err().to_string();
        assert!(error.contains("may mean minutes or months\nWrite 6min for minutes"), "{error}");
    }
}
