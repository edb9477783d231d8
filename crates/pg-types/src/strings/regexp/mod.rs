//! PostgreSQL's advanced regular expressions, without back references.
//!
//! Whether a pattern matches, and where its first match starts, is the same in all dialects, so the `regex` crate answers these
//! questions if it can express the pattern. The end of a match and its groups follow PostgreSQL's rule of the longest or the
//! shortest match instead of Perl's order of alternatives, so an [`automaton`] of our own finds them.

mod automaton;
mod classes;
mod functions;
mod groups;
mod syntax;
mod tree;

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;

use automaton::{Automaton, Fragment, Scanner};
pub(super) use functions::register;
use groups::Layout;
pub(crate) use syntax::Options;
use tree::Preference;

use crate::{Error, Result, SqlState};

const CACHED_PATTERNS_MAX: usize = 16;
const SEARCHER_BYTES_MAX: usize = 1 << 20;

fn invalid(reason: &str) -> Error {
    SqlState::INVALID_REGULAR_EXPRESSION.error(format!("invalid regular expression: {reason}"))
}

fn too_complex() -> Error {
    invalid("regular expression is too complex")
}

/// A compiled regular expression.
pub(crate) struct Pattern {
    source: String,
    options: Options,
    searcher: Option<regex::Regex>,
    automaton: Automaton,
    whole: Fragment,
    layout: Layout,
    preference: Option<Preference>,
    group_count: usize,
}

impl Pattern {
    /// Returns a pattern that this thread has used recently, or compiles it.
    pub(crate) fn cached(source: &str, options: Options) -> Result<Rc<Self>> {
        thread_local! {
            static RECENT: RefCell<Vec<Rc<Pattern>>> = const { RefCell::new(Vec::new()) };
        }
        RECENT.with_borrow_mut(|recent| {
            match recent.iter().position(|pattern| pattern.source == source && pattern.options == options) {
                Some(index) => recent[..=index].rotate_right(1),
                None => recent.insert(0, Rc::new(Self::compile(source, options)?)),
            }
            recent.truncate(CACHED_PATTERNS_MAX);
            Ok(Rc::clone(&recent[0]))
        })
    }

    fn compile(source: &str, options: Options) -> Result<Self> {
        let (root, group_count) = syntax::parse(source, options)?;
        let mut automaton = Automaton::default();
        let whole = automaton.add_fragment()?;
        let layout = Layout::build(&root, whole, &mut automaton)?;
        let searcher = root.translate().and_then(|translation| {
            let mut builder = regex::RegexBuilder::new(&translation.to_string());
            builder.size_limit(SEARCHER_BYTES_MAX).dfa_size_limit(SEARCHER_BYTES_MAX).build().ok()
        });
        let preference = root.traits().preference;
        Ok(Self { source: source.to_owned(), options, searcher, automaton, whole, layout, preference, group_count })
    }

    /// Returns whether the pattern matches any part of `text`.
    pub(crate) fn is_match(&self, text: &str) -> Result<bool> {
        match &self.searcher {
            Some(searcher) => Ok(searcher.is_match(text)),
            None => Ok(!Scanner::new(&self.automaton, text)?.all_starts(self.whole)?.is_empty()),
        }
    }

    /// Returns the successive matches that start at or after a byte offset.
    fn matches<'a>(&'a self, text: &'a str, offset: usize) -> Result<Matches<'a>> {
        let mut scanner = Scanner::new(&self.automaton, text)?;
        let starts = if self.searcher.is_some() { Vec::new() } else { scanner.all_starts(self.whole)? };
        Ok(Matches { pattern: self, text, scanner, starts, offset })
    }
}

/// A search for the matches of a pattern, as ranges of bytes.
struct Matches<'a> {
    pattern: &'a Pattern,
    text: &'a str,
    scanner: Scanner<'a>,
    /// The offsets at which matches start, if the pattern has no searcher.
    starts: Vec<usize>,
    offset: usize,
}

impl Matches<'_> {
    /// Returns the next match.
    fn find(&mut self) -> Result<Option<Range<usize>>> {
        let start = match &self.pattern.searcher {
            _ if self.offset > self.text.len() => None,
            Some(searcher) => searcher.find_at(self.text, self.offset).map(|found| found.start()),
            None => self.starts.get(self.starts.partition_point(|start| *start < self.offset)).copied(),
        };
        let Some(start) = start else { return Ok(None) };
        let end = self.scanner.end(self.pattern.whole, start..self.text.len(), self.pattern.preference, &|_| true)?;
        let end = end.ok_or_else(|| Error::internal("a match of a regular expression has no end"))?;
        self.offset = if end > start { end } else { end + self.text[end..].chars().next().map_or(1, char::len_utf8) };
        Ok(Some(start..end))
    }

    /// Returns the ranges of a match and of its groups, by their numbers.
    fn groups(&mut self, found: Range<usize>) -> Result<Vec<Option<Range<usize>>>> {
        let mut groups = vec![None; self.pattern.group_count + 1];
        groups[0] = Some(found.clone());
        self.pattern.layout.assign(found, &mut self.scanner, &mut groups)?;
        Ok(groups)
    }
}
