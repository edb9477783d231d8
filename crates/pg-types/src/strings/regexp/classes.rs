//! The sets of characters in regular expressions.

use std::sync::LazyLock;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

use crate::strings::case::{lower, upper};

/// The named classes, in the syntax of the `regex` crate.
const NAMED: [(&str, &str); 14] = [
    ("alnum", r"[\p{Alphabetic}0-9]"),
    ("alpha", r"\p{Alphabetic}"),
    ("ascii", r"[\x00-\x7f]"),
    ("blank", r"[ \t]"),
    ("cntrl", r"\p{Control}"),
    ("digit", r"[0-9]"),
    ("graph", r"[^\p{Control}\p{Unassigned}\p{White_Space}]"),
    ("lower", r"\p{Lowercase}"),
    ("print", r"[^\p{Control}\p{Unassigned}\p{Line_Separator}\p{Paragraph_Separator}]"),
    ("punct", r"[\p{Punctuation}\p{Symbol}--\p{Alphabetic}]"),
    ("space", r"\p{White_Space}"),
    ("upper", r"\p{Uppercase}"),
    ("word", r"[\p{Alphabetic}0-9_]"),
    ("xdigit", r"[0-9A-Fa-f]"),
];

/// Returns a class such as `alpha`.
pub(super) fn named(name: &str, ignores_case: bool) -> Option<ClassUnicode> {
    let name = if ignores_case && matches!(name, "lower" | "upper") { "alpha" } else { name };
    let (_, definition) = NAMED.iter().find(|(candidate, _)| *candidate == name)?;
    match regex_syntax::parse(definition).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        _ => None,
    }
}

/// Returns the characters from `first` to `last`, and their other cases if case is ignored.
pub(super) fn range(first: char, last: char, ignores_case: bool) -> ClassUnicode {
    /// The characters that have another case, all of which are in the first two planes.
    static CASED: LazyLock<Vec<char>> = LazyLock::new(|| {
        ('\0'..'\u{20000}').filter(|letter| lower(*letter) != *letter || upper(*letter) != *letter).collect()
    });
    let letters: Vec<char> = match ignores_case {
        false => Vec::new(),
        true if first == last || last.is_ascii() => (first..=last).collect(),
        true => CASED.iter().copied().filter(|letter| (first..=last).contains(letter)).collect(),
    };
    let variants = letters.into_iter().flat_map(|letter| [lower(letter), upper(letter)]);
    let ranges = variants.map(|variant| ClassUnicodeRange::new(variant, variant));
    ClassUnicode::new(ranges.chain([ClassUnicodeRange::new(first, last)]))
}

pub(super) fn contains(class: &ClassUnicode, character: char) -> bool {
    let ranges = class.ranges();
    ranges.get(ranges.partition_point(|range| range.end() < character)).is_some_and(|range| range.start() <= character)
}
