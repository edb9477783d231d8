//! Comments that begin with `//`, which Flink accepts and sqlparser's generic dialect does not.

use std::borrow::Cow;

/// Returns the script with `--` in place of every `//` that begins a comment. All positions stay the same.
///
/// Slashes after a colon begin no comment, so that an unquoted URL in `SET` keeps its value.
pub(super) fn with_dashes(script: &str) -> Cow<'_, str> {
    let bytes = script.as_bytes();
    let mut rewritten = Cow::Borrowed(script);
    let mut at = 0;
    while at < bytes.len() {
        let rest = &bytes[at..];
        at += match rest {
            [b':', b'/', b'/', ..] => 1 + rest[1..].iter().take_while(|byte| **byte == b'/').count(),
            [b'/', b'/', ..] => {
                rewritten.to_mut().replace_range(at..at + 2, "--");
                length_through(rest, 2, b"\n")
            }
            [b'-', b'-', ..] => length_through(rest, 2, b"\n"),
            [b'/', b'*', ..] => length_through(rest, 2, b"*/"),
            [b'$', b'$', ..] => length_through(rest, 2, b"$$"),
            [b'e' | b'E', b'\'', ..] => escaped_string_length(rest),
            // A doubled quote reads as the start of another string, which ends in the same place.
            [quote @ (b'\'' | b'"' | b'`'), ..] => length_through(rest, 1, &[*quote]),
            // Skip the whole word, so that the last letter of `DATE'…'` is not mistaken for the prefix of an `E'…'`
            // string.
            _ => rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"_$".contains(byte)).count().max(1),
        };
    }
    rewritten
}

/// Returns the length of `text` through the first `end` at or after `from`, or its whole length if there is none.
fn length_through(text: &[u8], from: usize, end: &[u8]) -> usize {
    let found = text[from..].windows(end.len()).position(|window| window == end);
    found.map_or(text.len(), |at| from + at + end.len())
}

/// Returns the length of an `E'…'` string, in which a backslash escapes the next character.
fn escaped_string_length(text: &[u8]) -> usize {
    let mut at = 2;
    loop {
        match text.get(at..).unwrap_or_default() {
            [] => return text.len(),
            [b'\\', ..] | [b'\'', b'\'', ..] => at += 2,
            [b'\'', ..] => return at + 1,
            _ => at += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_slashes_begin_a_comment_outside_strings_names_comments_and_urls() {
        assert_eq!(with_dashes("SELECT 'ä' // it's // one\n, 4 / 2 //"), "SELECT 'ä' -- it's // one\n, 4 / 2 --");
        assert_eq!(with_dashes("-- it's\n/* ` */ DATE'\\' // a"), "-- it's\n/* ` */ DATE'\\' -- a");
        for unchanged in [
            "'a''//b' `c//d` /* // */ -- //",
            r"E'\'//' E'a''\'//'",
            "SET dir = file:///tmp/x;",
            "'//",
            "$$ 7 // 2 $$",
            "E'\\",
        ] {
            assert_eq!(with_dashes(unchanged), unchanged);
        }
    }
}
