//! Option values of connectors, typed. The planner checks them with [`OptionSpec::check`] when it plans, connectors read
//! them with the methods of [`ConnectorSpec`]; both parse here, so that what was accepted can be read.

use crate::connector::{Format, OptionKind, OptionSpec};
use crate::error::{Error, Result};
use crate::graph::ConnectorSpec;
use crate::units;

impl OptionSpec {
    /// Whether the option takes this value, under the key that it was given with. Whether a table of that name exists is
    /// for the planner to say.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` that names the option, the value and what it takes.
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

/// An option does not take a value, because its text is wrong by itself.
pub fn refused(key: &str, value: &str, why: Error) -> Error {
    let error = Error::invalid(format!("option '{key}' does not take the value '{value}'")).with_detail(why.message);
    Error { hint: why.hint, ..error }
}

/// `true` or `false`, in any case.
pub fn parse_boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" => Some(true),
        "false" => Some(false),
        _ => None,
    }
}

impl ConnectorSpec {
    /// The value of an option, if it is given.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.options.get(key).map(String::as_str)
    }

    /// The value of an option that must be given.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if it is not.
    pub fn required(&self, key: &str) -> Result<&str> {
        self.text(key).ok_or_else(|| Error::invalid(format!("connector '{}' needs the option '{key}'", self.kind)))
    }

    /// How its records are written, if the connector has a choice.
    pub fn format(&self) -> Option<&'static Format> {
        self.kind.descriptor().format(self.text("format").unwrap_or("json"))
    }

    /// Whether the planner may prune the scan's columns to those that are read. Where they are known by their place only, as in CSV, a
    /// scan's schema is the table's physical columns, all of them and in their order.
    pub fn prunes_columns(&self) -> bool {
        let descriptor = self.kind.descriptor();
        let of_keys = self.text("key.format").and_then(|name| descriptor.format(name));
        descriptor.projection_push_down && !self.format().into_iter().chain(of_keys).any(|format| format.is_positional)
    }

    /// Whether a record of JSON must have every column.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if values that do not fit are to be NULL, as missing ones would be.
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

    /// An integer option.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the value is none.
    pub fn integer(&self, key: &str, default: u64) -> Result<u64> {
        self.typed(key, default, |text| text.trim().parse().ok())
    }

    /// A boolean option.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the value is none.
    pub fn boolean(&self, key: &str, default: bool) -> Result<bool> {
        self.typed(key, default, parse_boolean)
    }

    /// A duration option, in milliseconds.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the value is none.
    pub fn duration_ms(&self, key: &str, default: u64) -> Result<u64> {
        self.typed(key, default, |text| units::option_duration_ms(text).ok())
    }

    /// A size option, in bytes.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the value is none.
    pub fn size(&self, key: &str, default: u64) -> Result<u64> {
        self.typed(key, default, |text| units::option_size(text).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_values_are_refused_with_what_fits() {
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
