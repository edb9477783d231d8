//! Translates PostgreSQL's patterns for dates and times, such as `YYYY-MM-DD`, into those of `strftime`.

use super::rewrite::unsupported;
use crate::error::StatementResult;

/// A field precedes those that are its prefixes.
const FIELDS: [(&str, &str); 21] = [
    ("YYYY", "%Y"),
    ("YY", "%y"),
    ("IYYY", "%G"),
    ("IW", "%V"),
    ("ID", "%u"),
    ("FMMonth", "%B"),
    ("Mon", "%b"),
    ("MM", "%m"),
    ("DDD", "%j"),
    ("DD", "%d"),
    ("FMDay", "%A"),
    ("Dy", "%a"),
    ("HH24", "%H"),
    ("HH12", "%I"),
    ("HH", "%I"),
    ("MI", "%M"),
    ("SS", "%S"),
    ("MS", "%3f"),
    ("US", "%6f"),
    ("AM", "%p"),
    ("PM", "%p"),
];

/// A pattern that contains `%` is DataFusion's own, and is returned unchanged.
pub(super) fn translate(pattern: &str) -> StatementResult<String> {
    if pattern.contains('%') {
        return Ok(pattern.to_owned());
    }
    let mut translated = String::new();
    let mut rest = pattern;
    while let Some(first) = rest.chars().next() {
        let field = FIELDS.iter().find_map(|(name, field)| Some((*field, after_field(rest, name)?)));
        let quoted = rest.strip_prefix('"').and_then(|rest| rest.split_once('"'));
        let separator = (!first.is_alphanumeric()).then(|| rest.split_at(first.len_utf8()));
        let Some((part, after)) = field.or(quoted).or(separator) else {
            let hint = format!("The fields are {}.", FIELDS.map(|(name, _)| name).join(", "));
            return Err(unsupported(&format!("the date pattern {pattern:.80}"), &hint));
        };
        translated += part;
        rest = after;
    }
    Ok(translated)
}

/// The case of a numeric field means nothing, whereas that of a name selects the case of the output.
fn after_field<'a>(pattern: &'a str, name: &str) -> Option<&'a str> {
    let is_numeric = !name.contains(char::is_lowercase) && !["AM", "PM"].contains(&name);
    let (start, rest) = pattern.split_at_checked(name.len())?;
    (start == name || is_numeric && start.eq_ignore_ascii_case(name)).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_fields_are_translated_and_others_are_rejected() {
        assert_eq!(translate(r#"yyyy-MM-DD"T"HH24:MI:SS.MS"#).unwrap(), "%Y-%m-%dT%H:%M:%S.%3f");
        assert_eq!(translate("%d Mon").unwrap(), "%d Mon");
        for unknown in ["Month", "MON", "Q", "999D99", "é"] {
            assert!(translate(unknown).is_err(), "{unknown}");
        }
    }
}
