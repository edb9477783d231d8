//! Replaces `${var:NAME}` in scripts with the values of an environment.

use std::collections::BTreeMap;

use weir_sql::significant_tokens;
use weir_types::{Error, Result};

use crate::args::apply::ApplyArgs;

const OPENING: &str = "${var:";

/// The values by name.
#[derive(Debug, Default)]
pub(super) struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Reads the files and then the flags. A later value replaces an earlier one.
    pub(super) fn of(args: &ApplyArgs) -> Result<Self> {
        let mut variables = Self::default();
        for file in &args.var_file {
            let unreadable = |error| Error::io(format!("could not read {}", file.display()), &error);
            let text = std::fs::read_to_string(file).map_err(unreadable)?;
            for (index, line) in text.trim_start_matches('\u{feff}').lines().map(str::trim).enumerate() {
                if !line.is_empty() && !line.starts_with('#') {
                    variables.assign(line, &format!("line {} of {}", index + 1, file.display()))?;
                }
            }
        }
        args.var.iter().try_for_each(|assignment| variables.assign(assignment, "a value of --var"))?;
        Ok(variables)
    }

    /// The error names the `origin` instead of the text, which may be a secret.
    fn assign(&mut self, assignment: &str, origin: &str) -> Result<()> {
        let invalid = || Error::invalid(format!("{origin} does not have the form NAME=VALUE"));
        let (name, value) = assignment.split_once('=').filter(|(name, _)| is_name(name.trim())).ok_or_else(invalid)?;
        self.0.insert(name.trim().to_owned(), value.trim().to_owned());
        Ok(())
    }

    /// Returns a text in which the values have replaced the references. The values are not searched for references.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a reference outside of comments is malformed, or its variable has no value.
    pub(super) fn expand(&self, text: &str) -> Result<String> {
        for part in significant_tokens(text).concat().split(OPENING).skip(1) {
            let malformed = || Error::invalid(format!("{OPENING} is not followed by a name and a closing brace"));
            let (name, _) = reference(part).ok_or_else(malformed)?;
            if !self.0.contains_key(name) {
                return Err(Error::invalid(format!("the variable {name} is not defined"))
                    .with_hint(format!("Add --var {name}=VALUE, or define it in the file of --var-file.")));
            }
        }
        let mut parts = text.split(OPENING);
        let mut expanded = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (value, rest) = reference(part)
                .and_then(|(name, rest)| Some((self.0.get(name)?.as_str(), rest)))
                .unwrap_or((OPENING, part));
            expanded += value;
            expanded += rest;
        }
        Ok(expanded)
    }
}

/// Splits the text after [`OPENING`] into a name and the text after the reference.
fn reference(text: &str) -> Option<(&str, &str)> {
    text.split_once('}').filter(|(name, _)| is_name(name))
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|character| character.is_ascii_alphanumeric() || "_-.".contains(character))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_well_formed_references_to_defined_variables_are_replaced() {
        let mut variables = Variables::default();
        variables.assign("a = x=${var:b}", "a test").unwrap();
        assert_eq!(variables.expand("'${var:a}' ${group} ${var:a}").unwrap(), "'x=${var:b}' ${group} x=${var:b}");
        assert_eq!(variables.expand("${var:b}").unwrap_err().message, "the variable b is not defined");
        assert_eq!(variables.expand("-- ${var:b} ${var:\n1").unwrap(), "-- ${var:b} ${var:\n1");
        assert!(variables.expand("'${var:a' }").is_err());
        assert!(variables.assign("a", "a test").is_err());
    }
}
