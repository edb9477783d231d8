//! Taking properties one by one, so that what is left can be named.

use std::collections::BTreeMap;
use std::time::Duration;

use weir_types::{Error, Result};

/// Properties that nobody has asked for yet.
pub(super) struct Properties<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Properties<'a> {
    pub(super) fn new(all: &'a BTreeMap<String, String>) -> Self {
        Self(all.iter().map(|(name, value)| (name.as_str(), value.trim())).collect())
    }

    pub(super) fn text(&mut self, name: &str) -> Option<&'a str> {
        self.0.remove(name)
    }

    /// A whole number from `least` on.
    pub(super) fn number(&mut self, name: &str, least: i32, default: i32) -> Result<i32> {
        let Some(text) = self.text(name) else { return Ok(default) };
        text.parse().ok().filter(|number| *number >= least).ok_or_else(|| {
            Error::invalid(format!("property '{name}' must be a number from {least} to {}", i32::MAX))
                .with_detail(format!("It is '{text}'."))
        })
    }

    pub(super) fn duration(&mut self, name: &str, default_ms: i32) -> Result<Duration> {
        self.number(name, 0, default_ms).map(|ms| Duration::from_millis(u64::from(ms.unsigned_abs())))
    }

    pub(super) fn flag(&mut self, name: &str, default: bool) -> Result<bool> {
        Ok(self.switch(name)?.unwrap_or(default))
    }

    /// A flag without a default.
    pub(super) fn switch(&mut self, name: &str) -> Result<Option<bool>> {
        self.choice(name, &[("true", true), ("false", false)])
    }

    /// One of several words, in capitals or not.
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
