//! Wildcards in the path of a table.
//!
//! `*`, `?`, `[a-z]`, `[!a-z]` and `{a,b}` match within one name, and the name `**` matches any number of directories. A
//! pattern that matches a directory includes all files below it.

use regex::Regex;
use weir_types::{Error, Result};

const WILDCARDS: [char; 4] = ['*', '?', '[', '{'];

/// A pattern for relative paths. The default matches every path.
#[derive(Clone, Debug, Default)]
pub struct Glob {
    segments: Vec<Segment>,
    prefix: String,
}

#[derive(Clone, Debug)]
enum Segment {
    AnyDirectories,
    Name(Regex),
}

/// Splits a path into the directory before its first wildcard and the pattern below that directory. Returns `None` if
/// it has no wildcard after its first `literal_bytes`.
pub fn split(path: &str, literal_bytes: usize) -> Option<(&str, &str)> {
    let wildcard = literal_bytes + path.get(literal_bytes..)?.find(WILDCARDS)?;
    Some(match path[..wildcard].rfind('/') {
        Some(slash) => (&path[..slash.max(1)], &path[slash + 1..]),
        None => (".", path),
    })
}

impl Glob {
    /// Parses a relative pattern.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a bracket or a brace is not closed, or a range is reversed.
    pub fn parse(pattern: &str) -> Result<Self> {
        let segment =
            |name| if name == "**" { Some(Segment::AnyDirectories) } else { name_regex(name).map(Segment::Name) };
        let segments = pattern.split('/').filter(|name| !name.is_empty()).map(segment).collect::<Option<_>>();
        let segments = segments.ok_or_else(|| {
            Error::invalid(format!("{pattern:?} is not a valid file pattern"))
                .with_hint("Close each [ and { within one name. Write [[] or [{] for the character itself.")
        })?;
        Ok(Self { segments, prefix: pattern.split(WILDCARDS).next().unwrap_or_default().to_owned() })
    }

    /// Returns whether this is the default, which stands for a path without wildcards.
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// Returns the text with which every matching path begins.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns whether the pattern includes a file.
    pub fn matches(&self, file: &str) -> bool {
        self.states_after(file)[self.segments.len()]
    }

    /// Returns whether the pattern can include a file below a directory.
    pub fn may_match_below(&self, directory: &str) -> bool {
        self.states_after(directory).contains(&true)
    }

    /// Returns, for each number of leading segments, whether they can consume `path`.
    fn states_after(&self, path: &str) -> Vec<bool> {
        let end = self.segments.len();
        let enter = |states: &mut [bool], index: usize| {
            let optional =
                self.segments[index..].iter().take_while(|segment| matches!(segment, Segment::AnyDirectories));
            states[index..=index + optional.count()].fill(true);
        };
        let mut states = vec![false; end + 1];
        enter(&mut states, 0);
        for name in path.split('/') {
            let mut next = vec![false; end + 1];
            for index in (0..=end).filter(|index| states[*index]) {
                match self.segments.get(index) {
                    Some(Segment::Name(regex)) if regex.is_match(name) => enter(&mut next, index + 1),
                    Some(Segment::Name(_)) => {}
                    Some(Segment::AnyDirectories) | None => enter(&mut next, index),
                }
            }
            states = next;
        }
        states
    }
}

fn name_regex(pattern: &str) -> Option<Regex> {
    let literal = |character: char| regex::escape(&character.to_string());
    let mut regex = String::new();
    let mut open_braces = 0;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '*' => regex.push_str(".*"),
            '?' => regex.push('.'),
            '[' => {
                let (class, rest) = characters.as_str().split_once(']')?;
                let negated = class.strip_prefix(['!', '^']);
                regex.push_str(if negated.is_some() { "[^" } else { "[" });
                regex.push_str(&regex::escape(negated.unwrap_or(class)).replace(r"\-", "-"));
                regex.push(']');
                characters = rest.chars();
            }
            '{' => {
                open_braces += 1;
                regex.push_str("(?:");
            }
            '}' if open_braces > 0 => {
                open_braces -= 1;
                regex.push(')');
            }
            ',' if open_braces > 0 => regex.push('|'),
            other => regex.push_str(&literal(other)),
        }
    }
    Regex::new(&format!("(?s)^{regex}$")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_within_a_name_and_directories_include_their_files() {
        for (pattern, included, excluded) in [
            ("*.csv", "ä.csv", "d/a.csv"),
            ("**/*.csv", "a.csv", "d/e/acsv"),
            ("d?/**/a", "d1/e/f/a", "d12/a"),
            ("dt=[1-3]", "dt=2/h=1/a", "dt=4/a"),
            ("[!a][*]", "b*", "bb"),
            ("*.{csv,json{,.gz}}", "a.json.gz", "a.csv.gz"),
        ] {
            let glob = Glob::parse(pattern).unwrap();
            assert!(glob.matches(included) && !glob.matches(excluded), "{pattern}");
        }
        let glob = Glob::parse("d*/x").unwrap();
        assert!(glob.may_match_below("d1") && !glob.may_match_below("e") && !glob.may_match_below("d1/y"));
        for malformed in ["[a", "{a,b", "{a/b}", "[z-a]"] {
            assert!(Glob::parse(malformed).is_err(), "{malformed}");
        }
        assert_eq!(
            ["s3://b/x*/y", "/*", "*", "/x"].map(|path| split(path, 0)),
            [Some(("s3://b", "x*/y")), Some(("/", "*")), Some((".", "*")), None]
        );
    }
}
