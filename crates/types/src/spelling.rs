//! The spelling of messages: plurals, and suggestions for misspelt names.

use std::fmt::Display;

/// Returns a count with its noun, as in `1 slot`, `3 slots` and `2 entries`. The noun is given in the singular, and
/// must have a regular plural.
pub fn plural(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let consonant_before_y = noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e', 'o', 'u']));
    match consonant_before_y {
        _ if count == "1" => format!("1 {noun}"),
        Some(stem) => format!("{count} {stem}ies"),
        None if noun.ends_with(['s', 'x']) || noun.ends_with("ch") => format!("{count} {noun}es"),
        None => format!("{count} {noun}s"),
    }
}

/// Returns the form of a word that agrees with a count, such as `is` or `are`.
pub fn agreeing<'a>(count: impl Display, singular: &'a str, plural: &'a str) -> &'a str {
    if count.to_string() == "1" { singular } else { plural }
}

/// Returns the candidate that is closest to a misspelt name, ignoring letter case, or `None` if no candidate is close.
pub fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let limit = (name.chars().count() / 3).max(2);
    candidates
        .map(|candidate| (distance(&name.to_lowercase(), &candidate.to_lowercase()), candidate))
        .filter(|(distance, _)| *distance <= limit)
        .min()
        .map(|(_, candidate)| candidate)
}

/// The Levenshtein distance.
fn distance(left: &str, right: &str) -> usize {
    let right: Vec<char> = right.chars().collect();
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (i, a) in left.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, b) in right.iter().enumerate() {
            let replaced = diagonal + usize::from(a != *b);
            diagonal = row[j + 1];
            row[j + 1] = replaced.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[right.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_count_of_one_takes_the_singular() {
        assert_eq!([0, 1, 2, 11].map(|count| plural(count, "slot")), ["0 slots", "1 slot", "2 slots", "11 slots"]);
        let nouns = ["entry", "key", "process", "batch"].map(|noun| plural("1,000", noun));
        assert_eq!(nouns, ["1,000 entries", "1,000 keys", "1,000 processes", "1,000 batches"]);
        assert_eq!([1, 2].map(|count| agreeing(count, "is", "are")), ["is", "are"]);
    }
}
