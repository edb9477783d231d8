//! The option `topic-pattern`, which scripts write in the syntax of Java's regular expressions.
//!
//! The `regex` crate has neither quoting nor lookaround. Quoted parts are escaped here, and each lookahead at the start of a pattern,
//! the usual way to exclude topics, becomes an expression of its own. Other lookaround is rejected.

use regex::Regex;
use weir_types::{Code, Error, Result};

use super::PATTERN;

/// A compiled pattern that matches whole topic names.
pub(super) struct TopicPattern {
    /// The expressions that must match a name.
    required: Vec<Regex>,
    /// The expressions that must not match it.
    excluded: Vec<Regex>,
}

impl TopicPattern {
    /// # Errors
    /// `INVALID_ARGUMENT` for a malformed pattern, `UNSUPPORTED` for lookaround other than a leading lookahead.
    pub(super) fn new(pattern: &str) -> Result<Self> {
        let pattern = expand_quotes(pattern);
        let mut required = Vec::new();
        let mut excluded = Vec::new();
        let mut rest = pattern.as_str();
        while let Some((lookahead, after)) = split_lookahead(rest) {
            let expressions = if lookahead.starts_with("(?!") { &mut excluded } else { &mut required };
            expressions.push(compile(&format!("^(?:{}", &lookahead[3..]))?);
            rest = after;
        }
        required.push(compile(&format!("^(?:{rest})$"))?);
        Ok(Self { required, excluded })
    }

    pub(super) fn is_match(&self, topic: &str) -> bool {
        let matches = |expression: &Regex| expression.is_match(topic);
        self.required.iter().all(matches) && !self.excluded.iter().any(matches)
    }
}

fn compile(expression: &str) -> Result<Regex> {
    Regex::new(expression).map_err(|error| {
        if ["(?!", "(?=", "(?<!", "(?<="].iter().any(|opening| expression.contains(opening)) {
            Error::new(Code::Unsupported, format!("option '{PATTERN}' supports lookaround only as a leading lookahead"))
                .with_hint("Exclude topics at the start of the pattern, as in '(?!_|.*-dlq$)(orders|payments).*'.")
        } else {
            Error::invalid(format!("option '{PATTERN}' is not a regular expression")).with_detail(error.to_string())
        }
    })
}

/// Replaces each `\Q…\E` with its escaped contents. Without `\E`, the quote extends to the end.
fn expand_quotes(pattern: &str) -> String {
    let mut expanded = String::new();
    let mut rest = pattern;
    while let Some((before, escaped)) = rest.split_once('\\') {
        expanded.push_str(before);
        if let Some(quoted) = escaped.strip_prefix('Q') {
            let (literal, after) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            expanded.push_str(&regex::escape(literal));
            rest = after;
        } else {
            let mut characters = escaped.chars();
            expanded.push('\\');
            expanded.extend(characters.next());
            rest = characters.as_str();
        }
    }
    expanded + rest
}

/// Splits a pattern after its leading lookahead, if it has one that applies to every match.
fn split_lookahead(pattern: &str) -> Option<(&str, &str)> {
    let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
    if !pattern.starts_with("(?!") && !pattern.starts_with("(?=") {
        return None;
    }
    let outermost = outermost_characters(pattern);
    let (end, _) = outermost.iter().find(|(_, character)| *character == ')')?;
    let (lookahead, rest) = pattern.split_at(end + 1);
    // In `(?!a)b|c` the lookahead belongs to the first alternative only, and in `(?!a)?b` it is optional.
    let has_alternatives = outermost.iter().any(|(_, character)| *character == '|');
    (!has_alternatives && !rest.starts_with(['?', '*', '+', '{'])).then_some((lookahead, rest))
}

/// Returns the unescaped characters outside of groups and classes with their indexes, including the brackets that close these.
fn outermost_characters(pattern: &str) -> Vec<(usize, char)> {
    let mut outermost = Vec::new();
    let mut groups = 0_usize;
    let mut classes = 0_usize;
    let mut characters = pattern.char_indices();
    while let Some((index, character)) = characters.next() {
        match character {
            '\\' => {
                characters.next();
                continue;
            }
            '[' => classes += 1,
            ']' => classes = classes.saturating_sub(1),
            '(' if classes == 0 => groups += 1,
            ')' if classes == 0 => groups = groups.saturating_sub(1),
            _ => {}
        }
        if groups == 0 && classes == 0 {
            outermost.push((index, character));
        }
    }
    outermost
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_leading_lookaheads_match_as_in_java() {
        let topics = ["_schemas", "a.b", "a-b", "orders", "orders-dlq"];
        for (pattern, expected) in [
            (r"\Qa.b\E.*", &["a.b"][..]),
            (r"a\Q.b", &["a.b"]),
            (r"a\\Q|a\.b", &["a.b"]),
            ("(?!_).*", &["a.b", "a-b", "orders", "orders-dlq"]),
            ("^(?!_|.*-dlq$)(orders|_s).*$", &["orders"]),
            (r"(?=.*-)(?![)|o]|\)).+", &["a-b"]),
        ] {
            let compiled = TopicPattern::new(pattern).unwrap();
            let matched: Vec<&str> = topics.into_iter().filter(|topic| compiled.is_match(topic)).collect();
            assert_eq!(matched, expected, "{pattern}");
        }
    }

    #[test]
    fn other_lookaround_is_rejected_by_name() {
        for pattern in ["(?!a).*|b", "(?!a)?.*", "a(?!b).*", ".*(?<!-dlq)", "((?!dlq).)*"] {
            assert_eq!(TopicPattern::new(pattern).err().map(|error| error.code), Some(Code::Unsupported), "{pattern}");
        }
    }
}
