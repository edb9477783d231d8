//! String searches whose time is linear in the total length of their arguments. A call cannot be cancelled.

use std::collections::HashMap;

/// The length in bytes up to which scanning an argument repeatedly is faster than indexing it.
const SCANNED_BYTES_MAX: usize = 256;

/// Returns the byte offset of the `nth` occurrence of a non-empty `pattern`, counting from 1. Occurrences may overlap.
pub(super) fn nth_occurrence(text: &str, pattern: &str, nth: usize) -> Option<usize> {
    let step = pattern.chars().next()?.len_utf8();
    let mut found = text.find(pattern)?;
    // The part of the pattern by which the latest occurrence extends beyond the one before it.
    let mut extension: Option<&str> = None;
    for _ in 1..nth {
        // If the text continues in the same way, the next occurrence is at the same distance.
        if let Some(extension) = extension
            && text[found + pattern.len()..].starts_with(extension)
        {
            found += extension.len();
            continue;
        }
        let distance = step + text[found + step..].find(pattern)?;
        extension = pattern.len().checked_sub(distance).map(|overlap| &pattern[overlap..]);
        found += distance;
    }
    Some(found)
}

/// Maps each character of `from` to the character of `to` at the index of its first occurrence, if there is one.
pub(super) fn character_map(from: &str, to: &str) -> HashMap<char, Option<char>> {
    let mut map = HashMap::new();
    let mut replacements = to.chars();
    for character in from.chars() {
        let replacement = replacements.next();
        map.entry(character).or_insert(replacement);
    }
    map
}

/// Returns whether indexing `characters` is faster than scanning it for each character of `text`.
pub(super) fn is_worth_indexing(characters: &str, text: &str) -> bool {
    characters.len().min(text.len()) > SCANNED_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(length: u32) -> impl Iterator<Item = String> {
        (0..1_u32 << length)
            .map(move |bits| (0..length).map(|bit| if (bits >> bit) & 1 == 0 { 'a' } else { 'é' }).collect())
    }

    #[test]
    fn overlapping_occurrences_match_a_naive_search() {
        for text in words(9) {
            for pattern in (1..=5).flat_map(words) {
                let offsets = text.char_indices().map(|(offset, _)| offset);
                let expected = offsets.filter(|offset| text[*offset..].starts_with(&pattern));
                assert!((1..).map_while(|nth| nth_occurrence(&text, &pattern, nth)).eq(expected), "{text} {pattern}");
            }
        }
        assert_eq!(nth_occurrence(&"a".repeat(2_000_000), &"a".repeat(1_000_000), 1_000_001), Some(1_000_000));
    }

    #[test]
    fn the_first_occurrence_of_a_character_decides_its_replacement() {
        assert_eq!(character_map("aaéc", "123"), HashMap::from([('a', Some('1')), ('é', Some('3')), ('c', None)]));
    }
}
