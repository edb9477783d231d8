//! A fast path for regular expressions built around a literal, such as `(&|^)id=([^&]*)` or `/item/([0-9]+)`. These
//! patterns extract values from URLs and logs in every row, and a substring search matches them many times faster than
//! an automaton.
//!
//! The pattern must consist of an optional single byte or start anchor, a literal, and an optional run of one character
//! class. All other patterns are matched by the `regex` crate.

use memchr::memmem::Finder;
use regex_syntax::hir::{Class, Hir, HirKind, Look};

/// A pattern that is matched by a substring search for its literal.
pub(super) struct Keyed {
    finder: Finder<'static>,
    lead: Option<Lead>,
    tail: Option<Tail>,
}

/// The context required before the literal.
struct Lead {
    /// The bytes that may precede the literal.
    bytes: Vec<u8>,
    /// Whether the literal may instead be at the start of the input.
    start: bool,
    group: Option<usize>,
}

/// The run of characters after the literal.
struct Tail {
    /// The bytes in the character class. Non-ASCII bytes are either all included or all excluded.
    bytes: [bool; 256],
    /// Whether the run must have at least one character.
    required: bool,
    group: Option<usize>,
}

impl Keyed {
    /// Returns a substring search equivalent to `pattern`, or `None` if the pattern does not have the required form.
    pub(super) fn of(pattern: &str) -> Option<Self> {
        let hir = regex_syntax::parse(pattern).ok()?;
        let parts = match hir.kind() {
            HirKind::Concat(parts) => parts.as_slice(),
            _ => std::slice::from_ref(&hir),
        };
        let (lead, parts) = match parts {
            [first, rest @ ..] if !matches!(first.kind(), HirKind::Literal(_)) => (Some(Lead::of(first)?), rest),
            parts => (None, parts),
        };
        let (text, tail) = match parts {
            [text] => (text, None),
            [text, tail] => (text, Some(Tail::of(tail)?)),
            _ => return None,
        };
        let HirKind::Literal(text) = text.kind() else { return None };
        // If the literal starts with one of the lead bytes, it could match both with and without a lead byte.
        let ambiguous = |lead: &Lead| lead.start && text.0.first().is_some_and(|first| lead.bytes.contains(first));
        if lead.as_ref().is_some_and(ambiguous) {
            return None;
        }
        Some(Self { finder: Finder::new(&text.0).into_owned(), lead, tail })
    }

    /// Equivalent to [`super::pattern::Pattern::extract`].
    #[inline]
    pub(super) fn extract<'t>(&self, text: &'t str, group: usize) -> Option<&'t str> {
        let bytes = text.as_bytes();
        let mut from = 0;
        loop {
            let at = from + self.finder.find(&bytes[from..])?;
            from = at + 1;
            let start = match &self.lead {
                None => at,
                Some(lead) => match at.checked_sub(1) {
                    Some(before) if lead.bytes.contains(&bytes[before]) => before,
                    None if lead.start => 0,
                    _ => continue,
                },
            };
            let behind = at + self.finder.needle().len();
            let end = match &self.tail {
                None => behind,
                Some(tail) => {
                    let length = bytes[behind..].iter().take_while(|byte| tail.bytes[usize::from(**byte)]).count();
                    if tail.required && length == 0 {
                        continue;
                    }
                    behind + length
                }
            };
            let range = match group {
                0 => start..end,
                group if self.lead.as_ref().is_some_and(|lead| lead.group == Some(group)) => start..at,
                group if self.tail.as_ref().is_some_and(|tail| tail.group == Some(group)) => behind..end,
                _ => return None,
            };
            return text.get(range);
        }
    }
}

/// Unwraps a capture group into its content and its index. Other expressions are returned without an index.
fn ungrouped(hir: &Hir) -> (&Hir, Option<usize>) {
    match hir.kind() {
        HirKind::Capture(capture) => (&capture.sub, Some(capture.index as usize)),
        _ => (hir, None),
    }
}

impl Lead {
    fn of(hir: &Hir) -> Option<Self> {
        let (hir, group) = ungrouped(hir);
        let mut lead = Self { bytes: Vec::new(), start: false, group };
        let parts = match hir.kind() {
            HirKind::Alternation(parts) => parts.as_slice(),
            _ => std::slice::from_ref(hir),
        };
        for part in parts {
            match part.kind() {
                HirKind::Look(Look::Start) => lead.start = true,
                HirKind::Literal(text) => match *text.0 {
                    [byte] if byte.is_ascii() => lead.bytes.push(byte),
                    _ => return None,
                },
                HirKind::Class(class) => {
                    let members = members(class)?;
                    if members[0x80] {
                        return None;
                    }
                    lead.bytes.extend((0..0x80_u8).filter(|byte| members[usize::from(*byte)]));
                }
                _ => return None,
            }
        }
        Some(lead)
    }
}

impl Tail {
    fn of(hir: &Hir) -> Option<Self> {
        let (hir, group) = ungrouped(hir);
        let HirKind::Repetition(repetition) = hir.kind() else { return None };
        let HirKind::Class(class) = repetition.sub.kind() else { return None };
        if repetition.min > 1 || repetition.max.is_some() || !repetition.greedy {
            return None;
        }
        Some(Self { bytes: members(class)?, required: repetition.min == 1, group })
    }
}

/// Returns the byte table of a class, or `None` unless it contains either all non-ASCII characters or none.
fn members(class: &Class) -> Option<[bool; 256]> {
    let Class::Unicode(class) = class else { return None };
    let mut bytes = [false; 256];
    let mut beyond = 0_u32;
    for range in class.ranges() {
        let start = u32::from(range.start());
        let end = u32::from(range.end());
        for ascii in start..=end.min(0x7f) {
            bytes[ascii as usize] = true;
        }
        if end > 0x7f {
            beyond += end - start.max(0x80) + 1;
        }
    }
    match beyond {
        0 => {}
        // Surrogates are not characters, but they are counted because the range of all characters spans them.
        beyond if beyond == u32::from(char::MAX) - 0x7f => bytes[0x80..].fill(true),
        _ => return None,
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use regex::Regex;

    use super::*;

    /// Patterns that compile to a `Keyed` search, with their group counts.
    const SEARCHES: [(&str, usize); 9] = [
        ("(&|^)id=([^&]*)", 2),
        ("(^|&)id=([^&]+)", 2),
        ("[&?]id=([a-z]*)", 1),
        ("^id", 0),
        ("id=([^&=]+)", 1),
        ("id", 0),
        ("&id=(.*)", 1),
        ("(a|b)aa([^b]*)", 2),
        ("(^)aba([^&]+)", 2),
    ];

    #[test]
    fn other_patterns_are_left_to_the_regex_crate() {
        let others =
            ["a|b", "a.c", "x*", "(&|^)id=(a|b)", "id=([^&]{2,})", "id=([^&]*?)", "id=([à-é]*)", "id$", "(?i)id", ""];
        for pattern in others.into_iter().chain(["(a|^)ab"]) {
            assert!(Keyed::of(pattern).is_none(), "{pattern}");
        }
    }

    proptest! {
        #[test]
        fn searches_find_what_the_regex_crate_finds(text in "([ab&=i?é\n]|id=){0,12}") {
            for (pattern, groups) in SEARCHES {
                let keyed = Keyed::of(pattern).expect(pattern);
                let regex = Regex::new(pattern).unwrap();
                let found = regex.captures(&text);
                for group in 0..=groups + 1 {
                    let expected = found.as_ref().and_then(|found| found.get(group)).map(|found| found.as_str());
                    prop_assert_eq!(keyed.extract(&text, group), expected, "{} group {} in {:?}", pattern, group, text);
                }
            }
        }
    }
}
