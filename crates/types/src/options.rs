//! Parses the typed values of connector options.
//!
//! The planner validates values with [`OptionSpec::check`], and connectors read them with the methods of
//! [`ConnectorSpec`]. Both use the same parsers, so every accepted value can be read.

use crate::connector::{Format, OptionKind, OptionSpec};
use crate::connector::{MASK, has_url_credentials};
use crate::error::{Error, Result};
use crate::graph::ConnectorSpec;
use crate::materialized::TableChangelog;
use crate::units;

impl OptionSpec {
    /// Checks that `value` is valid for this option. `key` is the key as the user wrote it. For a table name, the
    /// planner must check that the table exists.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, naming the option, the value and the expected values.
    pub fn check(&self, key: &str, value: &str) -> Result<()> {
        let (fits, takes) = match self.kind {
            OptionKind::Text | OptionKind::Table => return Ok(()),
            OptionKind::Duration => {
                return units::option_duration_ms(value).map(drop).map_err(|why| refused(key, value, why));
            }
            OptionKind::Size => return units::option_size(value).map(drop).map_err(|why| refused(key, value, why)),
            OptionKind::Choice(words) => (words.contains(&value), format!("one of '{}'", words.join("', '"))),
            OptionKind::Integer => (value.trim().parse::<u64>().is_ok(), "an integer, zero or more".to_owned()),
            OptionKind::Boolean => (parse_boolean(value).is_some(), "'true' or 'false'".to_owned()),
        };
        if fits {
            return Ok(());
        }
        Err(Error::invalid(format!("option '{key}' does not take the value '{value}'"))
            .with_detail(format!("It takes {takes}.")))
    }
}

/// Returns the error for an option value that could not be parsed. `why` is the parser's error.
pub fn refused(key: &str, value: &str, why: Error) -> Error {
    let value = if has_url_credentials(key, value) { MASK } else { value };
    let error = Error::invalid(format!("option '{key}' does not take the value '{value}'")).with_detail(why.message);
    Error { hint: why.hint, ..error }
}

/// Parses `true` or `false`, ignoring letter case.
pub fn parse_boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" => Some(true),
        "false" => Some(false),
        _ => None,
    }
}

impl ConnectorSpec {
    /// Returns the value of an option, or `None` if it is not set.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.options.get(key).map(String::as_str)
    }

    /// Returns the value of a required option.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the option is not set.
    pub fn required(&self, key: &str) -> Result<&str> {
        self.text(key).ok_or_else(|| Error::invalid(format!("connector '{}' needs the option '{key}'", self.kind)))
    }

    /// Returns the table's record format, if the connector supports formats.
    pub fn format(&self) -> Option<&'static Format> {
        self.kind.descriptor().format(self.text("format").unwrap_or("json"))
    }

    /// Returns whether the planner may prune unused columns from the scan. With a positional format such as CSV, the
    /// scan must have all of the table's physical columns, in order.
    pub fn prunes_columns(&self) -> bool {
        let descriptor = self.kind.descriptor();
        let of_keys = self.text("key.format").and_then(|name| descriptor.format(name));
        descriptor.projection_push_down
            && TableChangelog::table_of(self).is_none()
            && !self.format().into_iter().chain(of_keys).any(|format| format.is_positional)
    }

    /// Returns whether a JSON record must contain every column.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if `json.ignore-parse-errors` is also set, because that option reads missing values as NULL.
    pub fn needs_all_fields(&self) -> Result<bool> {
        let needs = self.boolean("json.fail-on-missing-field", false)?;
        if needs && self.boolean("json.ignore-parse-errors", false)? {
            return Err(Error::invalid(
                "options 'json.fail-on-missing-field' and 'json.ignore-parse-errors' contradict each other",
            )
            .with_hint("Set only one of them to 'true'."));
        }
        Ok(needs)
    }

    fn typed<T>(&self, key: &str, default: T, parse: impl FnOnce(&str) -> Option<T>) -> Result<T> {
        let Some(value) = self.text(key) else { return Ok(default) };
        parse(value).ok_or_else(|| match self.kind.descriptor().option(key).map(|spec| spec.check(key, value)) {
            Some(Err(error)) => error,
            _ => Error::invalid(format!("option '{key}' does not take the value '{value}'")),
        })
    }

    /// Returns the value of an integer option, or `default` if it is not set.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the value is not a non-negative integer.
    pub fn integer(&self, key: &str, default: u64) -> Result<u64> {
        self.typed(key, default, |text| text.trim().parse().ok())
    }

    /// Returns the value of a boolean option, or `default` if it is not set.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the value is not a boolean.
    pub fn boolean(&self, key: &str, default: bool) -> Result<bool> {
        self.typed(key, default, parse_boolean)
    }

    /// Returns the value of a duration option in milliseconds, or `default` if it is not set.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the value is not a duration.
    pub fn duration_ms(&self, key: &str, default: u64) -> Result<u64> {
        self.typed(key, default, |text| units::option_duration_ms(text).ok())
    }

    /// Returns the value of a size option in bytes, or `default` if it is not set.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the value is not a size.
    pub fn size(&self, key: &str, default: u64) -> Result<u64> {
        self.typed(key, default, |text| units::option_size(text).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_values_are_rejected_with_the_accepted_ones() {
        let check = |kind, value| OptionSpec::optional("o", kind, "").check("o", value);
        let choice = OptionKind::Choice(&["json", "csv"]);
        assert!(check(choice, "json").is_ok());
        let error = check(choice, "xml").unwrap_err();
        assert_eq!(
            error.to_string(),
            "INVALID_ARGUMENT: option 'o' does not take the value 'xml' (It takes one of 'json', 'csv'.)"
        );
        assert!(check(OptionKind::Boolean, "yes").is_err());
        assert!(check(OptionKind::Size, "64 mb").is_ok());
        let error = check(OptionKind::Duration, "6M").unwrap_err();
        assert_eq!(error.detail.as_deref(), Some("\"6M\" may mean minutes or months"));
        assert!(error.hint.unwrap().starts_with("Write 6min for minutes"));
    }
}
