//! Compiles Java regular expressions and caches them per thread. A pattern uses the linear-time `regex` crate if
//! possible, and [`super::backtrack`] otherwise.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ops::Range;
use std::rc::Rc;

use datafusion::common::{Result, exec_err};
use regex::{Regex, RegexBuilder};
use regex_syntax::ast::ErrorKind;

use super::backtrack::{GaveUp, MARK, Program, RegexMatch};
use super::class::ClassSearch;
use super::java::{Refused, translate};
use super::keyed::Keyed;
use crate::budget;
use crate::definition::Text;

/// A compiled regular expression.
#[expect(clippy::large_enum_variant, reason = "there is one for a column, and nearly all are the large one")]
pub(super) enum Pattern {
    /// A linear-time regex, with an equivalent substring search if there is one.
    Linear(Regex, Option<Keyed>),
    Class(ClassSearch),
    Backtracking(Program),
}

impl Pattern {
    /// Compiles a pattern in Java's syntax.
    pub(super) fn compile(java: &str) -> Result<Self> {
        budget::charge(java.len());
        let compiled = match translate(java) {
            Ok(translated) if translated.contains(MARK) => match regex_syntax::parse(&translated) {
                Ok(hir) => Program::compile(&hir).map(Self::Backtracking).map_err(str::to_owned),
                Err(error) => Err(reason(&error)),
            },
            Ok(translated) => match compile_linear(&translated) {
                Ok(regex) => Ok(ClassSearch::of(&translated)
                    .map_or_else(|| Self::Linear(regex, Keyed::of(&translated)), Self::Class)),
                Err(error) => Err(reason(&error)),
            },
            Err(Refused::Unknown(reason)) => Err(reason.to_owned()),
            Err(Refused::Malformed) => Err("it is malformed".to_owned()),
        };
        compiled.or_else(|reason| exec_err!("'{java}' is not a supported regular expression: {reason}"))
    }

    /// Returns the number of groups, including the whole match.
    pub(super) fn groups(&self) -> usize {
        match self {
            Self::Linear(regex, _) => regex.captures_len(),
            Self::Class(class) => class.groups,
            Self::Backtracking(program) => program.groups(),
        }
    }

    /// Returns the first match at or after byte offset `from`. Group 0 is the whole match.
    pub(super) fn find_at(&self, text: &str, from: usize, group: usize) -> Result<Option<RegexMatch>, GaveUp> {
        Ok(match self {
            // The whole match can be found without tracking captures, which is much faster.
            Self::Linear(regex, _) if group == 0 => {
                regex.find_at(text, from).map(|found| RegexMatch { whole: found.range(), group: Some(found.range()) })
            }
            Self::Linear(regex, _) => regex.captures_at(text, from).map(|found| RegexMatch {
                whole: found.get_match().range(),
                group: found.get(group).map(|group| group.range()),
            }),
            Self::Class(class) => class.find_at(text, from, group),
            Self::Backtracking(program) => program.find_at(text, from, group)?,
        })
    }

    /// Returns a group of the first match, or `None` if there is no match or the group does not exist or did not
    /// participate.
    #[inline]
    pub(super) fn extract<'t>(&self, text: &'t str, group: usize) -> Result<Option<&'t str>, GaveUp> {
        if let Self::Linear(_, Some(keyed)) = self {
            return Ok(keyed.extract(text, group));
        }
        Ok(self.find_at(text, 0, group)?.and_then(|found| text.get(found.group?)))
    }

    /// Returns whether the string contains a match.
    #[inline]
    pub(super) fn is_match(&self, text: &str) -> Result<bool, GaveUp> {
        match self {
            Self::Linear(regex, None) => Ok(regex.is_match(text)),
            _ => Ok(self.extract(text, 0)?.is_some()),
        }
    }

    /// Calls `visit` for every match, with the requested group. As in Java, an empty match may directly follow another
    /// match.
    pub(super) fn each(&self, text: &str, group: usize, mut visit: impl FnMut(RegexMatch)) -> Result<(), GaveUp> {
        let mut next = Some(0);
        while let Some(from) = next
            && let Some(found) = self.find_at(text, from, group)?
        {
            let Range { start, end } = found.whole;
            // After an empty match, resume at the next character, if any.
            next = if end > start { Some(end) } else { text[end..].chars().next().map(|next| end + next.len_utf8()) };
            visit(found);
        }
        Ok(())
    }
}

/// Compiles a translated pattern. The `regex` crate does not report the size of the result, so this tries increasing
/// size limits, and charges each limit that is too small to the planning budget.
fn compile_linear(translated: &str) -> Result<Regex, regex::Error> {
    for bytes in [256 << 10, 4 << 20] {
        match RegexBuilder::new(translated).size_limit(bytes).build() {
            Err(regex::Error::CompiledTooBig(_)) => budget::charge(bytes),
            result => return result,
        }
    }
    Regex::new(translated)
}

/// Extracts the cause from the last line of a `regex` error message.
fn reason(error: &impl ToString) -> String {
    let text = error.to_string();
    let last = text.lines().last().unwrap_or_default();
    last.trim().trim_start_matches("error: ").to_owned()
}

/// Returns whether a pattern that failed to compile is also invalid in Java.
fn is_malformed(java: &str) -> bool {
    let translated = match translate(java) {
        Ok(translated) => translated,
        Err(refused) => return refused == Refused::Malformed,
    };
    let Err(regex_syntax::Error::Parse(error)) = regex_syntax::parse(&translated) else { return false };
    matches!(
        error.kind(),
        ErrorKind::ClassRangeInvalid
            | ErrorKind::ClassUnclosed
            | ErrorKind::EscapeUnexpectedEof
            | ErrorKind::GroupNameDuplicate { .. }
            | ErrorKind::GroupNameEmpty
            | ErrorKind::GroupUnclosed
            | ErrorKind::GroupUnopened
            | ErrorKind::RepetitionCountDecimalEmpty
            | ErrorKind::RepetitionCountInvalid
            | ErrorKind::RepetitionCountUnclosed
            | ErrorKind::RepetitionMissing
    )
}

/// Maximum number of compiled patterns that each thread caches.
const KEPT_MAX: usize = 64;

thread_local! {
    static KEPT: RefCell<HashMap<String, Option<Rc<Pattern>>>> = RefCell::new(HashMap::new());
}

/// Returns the compiled pattern, from the cache if possible, or `None` if it is malformed. A valid Java pattern that
/// Weir does not support is an error, because treating it as matching nothing would give wrong results.
pub(super) fn pattern(java: &str) -> Result<Option<Rc<Pattern>>> {
    KEPT.with_borrow_mut(|kept| {
        if let Some(pattern) = kept.get(java) {
            return Ok(pattern.clone());
        }
        let pattern = match Pattern::compile(java) {
            Ok(pattern) => Some(Rc::new(pattern)),
            Err(_) if is_malformed(java) => None,
            Err(error) => return Err(error),
        };
        if kept.len() >= KEPT_MAX {
            kept.clear();
        }
        kept.insert(java.to_owned(), pattern.clone());
        Ok(pattern)
    })
}

/// The pattern of each row.
pub(super) struct Patterns<'a> {
    texts: Text<'a>,
    constant: Option<Rc<Pattern>>,
}

impl<'a> Patterns<'a> {
    pub(super) fn new(texts: Text<'a>) -> Result<Self> {
        let constant = match texts {
            Text::Constant(Some(text)) => pattern(text)?,
            Text::Constant(None) | Text::Column(_) => None,
        };
        Ok(Self { texts, constant })
    }

    /// Returns the pattern if it is a valid constant.
    pub(super) fn constant(&self) -> Option<&Pattern> {
        self.constant.as_deref()
    }

    /// Returns the row's pattern, or `None` if it is null or malformed.
    pub(super) fn get(&self, row: usize) -> Result<Option<Rc<Pattern>>> {
        match (&self.constant, self.texts.get(row)) {
            (Some(constant), _) => Ok(Some(Rc::clone(constant))),
            (None, Some(text)) => pattern(text),
            (None, None) => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_about_ascii_as_in_java() {
        let pattern = Pattern::compile(r"^\w+\s\d+\b$").unwrap();
        assert!(pattern.is_match("abc 12").unwrap());
        assert!(!pattern.is_match("äbc 12").unwrap());
        assert!(!pattern.is_match("abc ١٢").unwrap());
        assert!(Pattern::compile(r"[\d\s]+x").unwrap().is_match("1 2x").unwrap());
        assert!(Pattern::compile(r"^\Qa.b(\E+$").unwrap().is_match("a.b((").unwrap());
    }

    #[test]
    fn pattern_is_malformed_only_if_java_also_rejects_it() {
        for malformed in ["(a", "a)", "(?=a", "[a", "*a", "a{2", "a{3,2}", "[z-a]", "a\\", "(?<n>a)(?<n>b)"] {
            assert!(pattern(malformed).unwrap().is_none(), "{malformed}");
        }
        for unknown in [r"(a)\2", r"\p{javaLowerCase}", "(?d)a", "(?=a)(b{1000}){1000}"] {
            assert!(pattern(unknown).is_err(), "{unknown}");
        }
        assert!(pattern("a{2}").unwrap().is_some());
    }

    #[test]
    fn a_search_that_backtracks_without_end_gives_up() {
        let pattern = Pattern::compile("(?=(a+)+b)").unwrap();
        assert_eq!(pattern.is_match("aaab"), Ok(true));
        assert_eq!(pattern.is_match(&"a".repeat(60)), Err(GaveUp));
    }

    #[test]
    fn long_strings_do_not_overflow_the_stack() {
        let text = format!("{}c", "ab".repeat(50_000));
        assert_eq!(Pattern::compile("^(?:a|b)*(?=c)").unwrap().extract(&text, 0), Ok(Some(&text[..100_000])));
    }

    #[test]
    fn compiling_is_charged_to_the_planning_budget_and_can_be_cancelled() {
        let cancellation = budget::Cancellation::default();
        let compile = |java: &str| {
            let limits = budget::Budget { bytes: 1_000, stack_bytes: usize::MAX, cancellation: cancellation.clone() };
            budget::within(limits, || pattern(java).unwrap().is_some())
        };
        assert_eq!(compile(r"\w+@\w+"), Ok(true));
        assert_eq!(compile(r"\p{L}{150}"), Err(budget::Interruption::TooLarge));
        assert_eq!(compile(r"(?=a)\p{L}{150}"), Err(budget::Interruption::TooLarge));
        cancellation.cancel();
        assert_eq!(compile("cancelled"), Err(budget::Interruption::Cancelled));
        assert!(pattern("cancelled").unwrap().is_some());
    }
}
