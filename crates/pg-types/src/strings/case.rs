//! Letter case, by Unicode's simple mapping of one character to one character.

use crate::Registry;
use crate::params::TEXT;

pub(super) fn register(registry: &mut Registry) {
    let conversions = [("lower", to_lower as fn(&str) -> String), ("upper", to_upper), ("initcap", capitalize)];
    for (name, convert) in conversions {
        registry.scalar(name, &[TEXT], TEXT, move |call| Ok(convert(call.text(0)?).into()));
    }
}

/// Returns the lower case of a character.
pub(super) fn lower(character: char) -> char {
    character.to_lowercase().next().unwrap_or(character)
}

/// Returns the upper case of a character.
pub(super) fn upper(character: char) -> char {
    // The standard library has only the full mapping, which expands the Greek letters with an iota subscript.
    let distance = match character {
        '\u{1f80}'..='\u{1f87}' | '\u{1f90}'..='\u{1f97}' | '\u{1fa0}'..='\u{1fa7}' => 8,
        '\u{1fb3}' | '\u{1fc3}' | '\u{1ff3}' => 9,
        _ => 0,
    };
    let mut mapping = character.to_uppercase();
    let single = if mapping.len() == 1 { mapping.next() } else { char::from_u32(u32::from(character) + distance) };
    single.unwrap_or(character)
}

/// Returns whether a character is a letter of any script or an ASCII digit.
pub(super) fn is_alphanumeric(character: char) -> bool {
    character.is_ascii_digit() || character.is_alphabetic()
}

/// Returns the lower case of a string.
pub(super) fn to_lower(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_lowercase() } else { text.chars().map(lower).collect() }
}

fn to_upper(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_uppercase() } else { text.chars().map(upper).collect() }
}

fn capitalize(text: &str) -> String {
    let mut is_in_word = false;
    let convert = |character| {
        let continues_word = std::mem::replace(&mut is_in_word, is_alphanumeric(character));
        if continues_word { lower(character) } else { upper(character) }
    };
    text.chars().map(convert).collect()
}
