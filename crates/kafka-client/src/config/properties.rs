//! Typed property parsing. Reading a property consumes it, so that the unused ones can be reported.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use weir_types::{Error, Result};

/// The duration that represents "never". Longer durations are clamped to it, so that adding one to an instant cannot
/// overflow.
const NEVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// The properties that have not been read yet.
pub(super) struct Properties<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Properties<'a> {
    pub(super) fn new(all: &'a BTreeMap<String, String>) -> Self {
        Self(all.iter().map(|(name, value)| (name.as_str(), value.trim())).collect())
    }

    pub(super) fn text(&mut self, name: &str) -> Option<&'a str> {
        self.0.remove(name)
    }

    /// Reads a string, treating an empty value as absent.
    pub(super) fn non_empty(&mut self, name: &str) -> Option<&'a str> {
        self.text(name).filter(|text| !text.is_empty())
    }

    /// Reads a non-negative number that Kafka declares as `int`.
    pub(super) fn int(&mut self, name: &str, default: i32) -> Result<i32> {
        self.number(name, 0..=i32::MAX, default)
    }

    /// Reads a size in bytes. Kafka declares some sizes as `int` and others as `long`.
    pub(super) fn size(&mut self, name: &str, default: i64) -> Result<usize> {
        self.number(name, 0..=i64::MAX, default).map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX))
    }

    /// Reads a non-negative duration in milliseconds.
    pub(super) fn duration(&mut self, name: &str, default_ms: i64) -> Result<Duration> {
        self.number(name, 0..=i64::MAX, default_ms).map(duration)
    }

    /// Reads a duration in milliseconds, where a negative value means "never".
    pub(super) fn duration_or_never(&mut self, name: &str, default_ms: i64) -> Result<Duration> {
        self.number(name, i64::MIN..=i64::MAX, default_ms).map(duration)
    }

    fn number<T: FromStr + PartialOrd + Display>(
        &mut self,
        name: &str,
        range: RangeInclusive<T>,
        default: T,
    ) -> Result<T> {
        let Some(text) = self.text(name) else { return Ok(default) };
        text.parse().ok().filter(|number| range.contains(number)).ok_or_else(|| {
            Error::invalid(format!("property '{name}' must be a number from {} to {}", range.start(), range.end()))
                .with_detail(format!("It is '{text}'."))
        })
    }

    pub(super) fn flag(&mut self, name: &str, default: bool) -> Result<bool> {
        Ok(self.switch(name)?.unwrap_or(default))
    }

    /// Reads a boolean that has no default.
    pub(super) fn switch(&mut self, name: &str) -> Result<Option<bool>> {
        self.choice(name, &[("true", true), ("false", false)])
    }

    /// Reads one of `choices`, ignoring case.
    pub(super) fn choice<T: Copy>(&mut self, name: &str, choices: &[(&str, T)]) -> Result<Option<T>> {
        let Some(text) = self.text(name) else { return Ok(None) };
        match choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(text)) {
            Some((_, choice)) => Ok(Some(*choice)),
            None => {
                let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
                Err(Error::invalid(format!("property '{name}' must be one of {}", words.join(", ")))
                    .with_detail(format!("It is '{text}'.")))
            }
        }
    }

    pub(super) fn unused(self) -> Vec<String> {
        self.0.into_keys().map(str::to_owned).collect()
    }
}

fn duration(ms: i64) -> Duration {
    u64::try_from(ms).map_or(NEVER, |ms| Duration::from_millis(ms).min(NEVER))
}
