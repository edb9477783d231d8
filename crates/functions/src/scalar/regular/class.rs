//! Searches for patterns that are one character class, such as `[0-9]+` or `,`, with a table of bytes.
//!
//! Such patterns often have several short matches in a string, and each search of a general engine has a fixed cost.

use regex_syntax::hir::{Class, Hir, HirKind};

use super::backtrack::RegexMatch;

/// A pattern that matches one character of a class, or a run of them. It may be enclosed in one group.
pub(super) struct ClassSearch {
    /// Whether each byte belongs to the class. The class has either all characters beyond ASCII or none.
    members: [bool; 256],
    is_run: bool,
    /// The number of groups, including the whole match.
    pub(super) groups: usize,
}

impl ClassSearch {
    /// Returns the search for a pattern in the syntax of the `regex` crate, if it has this form.
    pub(super) fn of(pattern: &str) -> Option<Self> {
        let whole = regex_syntax::parse(pattern).ok()?;
        let (inner, groups) = match whole.kind() {
            HirKind::Capture(capture) => (capture.sub.as_ref(), 2),
            _ => (&whole, 1),
        };
        let (class, is_run) = match inner.kind() {
            HirKind::Repetition(run) if run.greedy && run.min == 1 && run.max.is_none() => (run.sub.as_ref(), true),
            _ => (inner, false),
        };
        Some(Self { members: members(class)?, is_run, groups })
    }

    /// Returns the first match at or after `from`, which must be a character boundary.
    #[inline]
    pub(super) fn find_at(&self, text: &str, from: usize, group: usize) -> Option<RegexMatch> {
        let bytes = text.as_bytes();
        let is_member = |byte: &u8| self.members[usize::from(*byte)];
        let start = from + bytes.get(from..)?.iter().position(is_member)?;
        let length = if self.is_run {
            bytes[start..].iter().take_while(|byte| is_member(byte)).count()
        } else {
            text.get(start..)?.chars().next()?.len_utf8()
        };
        let whole = start..start + length;
        Some(RegexMatch { group: (group < self.groups).then(|| whole.clone()), whole })
    }
}

fn members(class: &Hir) -> Option<[bool; 256]> {
    let mut members = [false; 256];
    match class.kind() {
        HirKind::Literal(literal) => {
            let [byte @ ..0x80] = *literal.0 else { return None };
            members[usize::from(byte)] = true;
        }
        HirKind::Class(Class::Unicode(class)) => {
            for range in class.ranges() {
                let last = match range.end() {
                    last if last.is_ascii() => last as usize,
                    char::MAX if range.start() <= '\u{80}' => usize::from(u8::MAX),
                    _ => return None,
                };
                members[range.start() as usize..=last].fill(true);
            }
        }
        _ => return None,
    }
    Some(members)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use regex::Regex;

    use super::*;

    #[test]
    fn other_patterns_are_left_to_the_general_engine() {
        for pattern in ["ab", "[0-9]*", "[0-9]+?", "([0-9])+", "[aä]", "ä", "[^ä]", "(?i)k", "^a", ""] {
            assert!(ClassSearch::of(pattern).is_none(), "{pattern}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn matches_equal_those_of_the_general_engine(text in "[a-c0-2, ä😀\n]{0,12}", group in 0_usize..3) {
            for pattern in ["[0-9]+", "([a-b]+)", ",", "( )", "[^a-z]", "[^,]+", "a+", "."] {
                let search = ClassSearch::of(pattern).unwrap();
                let regex = Regex::new(pattern).unwrap();
                for from in text.char_indices().map(|(from, _)| from).chain([text.len()]) {
                    let expected = regex.captures_at(&text, from);
                    let expected = expected.map(|found| (found.get_match().range(), found.get(group).map(|group| group.range())));
                    prop_assert_eq!(search.find_at(&text, from, group).map(|found| (found.whole, found.group)), expected);
                }
            }
        }
    }
}
