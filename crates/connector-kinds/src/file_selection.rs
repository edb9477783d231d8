//! The options of the `filesystem` connector that choose among the files below a source's path.

pub use regex::Regex;
use weir_types::connector::{OptionEffect, OptionKind, OptionSpec, Refusal};
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

const PATH_PATTERN: &str = "source.path.regex-pattern";

/// The option whose regular expression must match the absolute path of a file.
pub(crate) const PATH_PATTERN_OPTION: OptionSpec = OptionSpec::optional(
    PATH_PATTERN,
    OptionKind::Text,
    "source: read only the files whose whole absolute path matches this regular expression; default all",
)
.affects(OptionEffect::Range);

/// Returns the expression that the absolute paths of a table's files match, if the table has one.
///
/// # Errors
/// `INVALID_ARGUMENT` if it is malformed.
pub fn path_pattern(table: &ConnectorSpec) -> Result<Option<Regex>> {
    let Some(pattern) = table.text(PATH_PATTERN) else { return Ok(None) };
    // The pattern is first compiled alone, because the added parentheses could balance its own.
    let whole = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
    whole.map(Some).map_err(|error| {
        Error::invalid(format!("option '{PATH_PATTERN}' is not a valid regular expression"))
            .with_detail(error.to_string().lines().last().unwrap_or_default())
            .with_hint("Write, for example, '.*[.]json'. Look-around and backreferences are not supported.")
    })
}

/// Checks the options of a table.
pub(crate) fn check(table: &ConnectorSpec) -> Result<(), Refusal> {
    path_pattern(table).map(drop).map_err(|error| Refusal::of_option(PATH_PATTERN, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_the_whole_path() {
        let pattern = |text: &str| {
            let options = [(PATH_PATTERN.to_owned(), text.to_owned())].into();
            path_pattern(&ConnectorSpec { kind: crate::filesystem::KIND, options })
        };
        let regex = pattern("/in/a|.*[.]json").unwrap().unwrap();
        let paths = ["/in/a", "/in/b.json", "/in/a.csv", "/in/b.json.tmp"];
        assert_eq!(paths.map(|path| regex.is_match(path)), [true, true, false, false]);
        for malformed in ["*.json", "a)(b", "(?!a).*"] {
            assert!(pattern(malformed).is_err(), "{malformed}");
        }
    }
}
