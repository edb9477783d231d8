//! The comments that Flink and sqlparser read differently: those that begin with `//`, and hints whose strings contain
//! the end of a comment.

use std::borrow::Cow;

use sqlparser::tokenizer::{Token, TokenWithSpan, Whitespace};

/// Stands for `*/` in the strings of a hint while sqlparser tokenizes the script.
const HIDDEN_END: &str = "*\u{1}";

/// Returns the script with `--` in place of every `//` that begins a comment, and without `*/` inside hints. All
/// positions stay the same.
///
/// Slashes after a colon begin no comment, so that an unquoted URL in `SET` keeps its value.
pub(super) fn for_tokenizer(script: &str) -> Cow<'_, str> {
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
            [b'/', b'*', b'+', ..] => {
                let length = hint_length(rest);
                let inside = script.get(at + 2..at + length - 2).unwrap_or_default();
                for (index, end) in inside.match_indices("*/") {
                    let start = at + 2 + index;
                    rewritten.to_mut().replace_range(start..start + end.len(), HIDDEN_END);
                }
                length
            }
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

/// Restores the text of the hints that [`for_tokenizer`] has changed.
pub(super) fn restore_hints(tokens: &mut [TokenWithSpan]) {
    for token in tokens {
        if let Token::Whitespace(Whitespace::MultiLineComment(text)) = &mut token.token
            && text.contains(HIDDEN_END)
        {
            *text = text.replace(HIDDEN_END, "*/");
        }
    }
}

/// Returns the length in bytes of the comment or hint at the start of `text`, which must begin with a slash and an
/// asterisk. Returns the whole length if the comment is not closed.
pub fn block_comment_length(text: &str) -> usize {
    match text.as_bytes() {
        hint @ [b'/', b'*', b'+', ..] => hint_length(hint),
        comment => length_through(comment, comment.len().min(2), b"*/"),
    }
}

/// Returns the length of a hint, which does not end within a string. If a quote is not closed on its line, it is an
/// apostrophe, and the hint ends like a comment.
fn hint_length(text: &[u8]) -> usize {
    let mut at = 3;
    loop {
        at += match &text[at..] {
            [] => return length_through(text, 2, b"*/"),
            [b'*', b'/', ..] => return at + 2,
            [quote @ (b'\'' | b'`'), rest @ ..] => match rest.iter().position(|byte| byte == quote || *byte == b'\n') {
                Some(end) if rest[end] == *quote => end + 2,
                _ => return length_through(text, 2, b"*/"),
            },
            _ => 1,
        };
    }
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
    fn a_hint_does_not_end_within_its_strings() {
        for (text, comment) in [
            ("/*+ O('a/*/b', 'it''s */') */ 'x' */", "/*+ O('a/*/b', 'it''s */') */"),
            ("/* 'a */ b' */", "/* 'a */"),
            ("/*+ it's */ a\n, 'b' */", "/*+ it's */"),
            ("/*+ 'é", "/*+ 'é"),
            ("/*+", "/*+"),
        ] {
            assert_eq!(&text[..block_comment_length(text)], comment);
            assert_eq!(for_tokenizer(text).len(), text.len());
        }
    }

    #[test]
    fn two_slashes_begin_a_comment_outside_strings_names_comments_and_urls() {
        assert_eq!(for_tokenizer("SELECT 'ä' // it's // one\n, 4 / 2 //"), "SELECT 'ä' -- it's // one\n, 4 / 2 --");
        assert_eq!(for_tokenizer("-- it's\n/* ` */ DATE'\\' // a"), "-- it's\n/* ` */ DATE'\\' -- a");
        for unchanged in [
            "'a''//b' `c//d` /* // */ -- //",
            r"E'\'//' E'a''\'//'",
            "SET dir = file:///tmp/x;",
            "'//",
            "$$ 7 // 2 $$",
            "E'\\",
        ] {
            assert_eq!(for_tokenizer(unchanged), unchanged);
        }
    }
}
