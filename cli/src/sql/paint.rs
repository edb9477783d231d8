//! Syntax highlighting for the SQL shell.

use super::complete::keywords;

/// The highlighting class of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TokenClass {
    Keyword,
    /// A quoted string or identifier, possibly unterminated.
    Text,
    Comment,
    Other,
}

/// Returns `text` with ANSI colour codes.
pub(super) fn painted(text: &str) -> String {
    let paint = |(part, text): (TokenClass, &str)| match part {
        TokenClass::Keyword => format!("\x1b[1;34m{text}\x1b[0m"),
        TokenClass::Text => format!("\x1b[32m{text}\x1b[0m"),
        TokenClass::Comment => format!("\x1b[2m{text}\x1b[0m"),
        TokenClass::Other => text.to_owned(),
    };
    parts(text).into_iter().map(paint).collect()
}

/// Splits `text` into tokens that cover all of it.
fn parts(text: &str) -> Vec<(TokenClass, &str)> {
    let is_letter = |letter: char| letter.is_alphanumeric() || letter == '_';
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let until = |end: Option<usize>| end.unwrap_or(rest.len());
        let (part, length) = if rest.starts_with("--") || rest.starts_with("//") {
            (TokenClass::Comment, until(rest.find('\n')))
        } else if rest.starts_with("/*") {
            (TokenClass::Comment, weir_sql::block_comment_length(rest))
        } else if matches!(first, '\'' | '"' | '`') {
            (TokenClass::Text, until(rest[1..].find(first).map(|end| end + 2)))
        } else if is_letter(first) {
            let length = until(rest.find(|letter| !is_letter(letter)));
            let is_keyword = keywords().any(|keyword| keyword.eq_ignore_ascii_case(&rest[..length]));
            (if is_keyword { TokenClass::Keyword } else { TokenClass::Other }, length)
        } else {
            let is_plain = |letter: char| !is_letter(letter) && !matches!(letter, '\'' | '"' | '`' | '-' | '/');
            let length = until(rest.find(|letter| !is_plain(letter)));
            (TokenClass::Other, length.max(first.len_utf8()))
        };
        parts.push((part, &rest[..length]));
        rest = &rest[length..];
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn highlighting_preserves_input_and_handles_unclosed_quotes() {
        let text = "select a-1, 'from' -- where\n/* x */ FROM t / `ä` 'open; select";
        let found = parts(text);
        assert_eq!(found.iter().map(|(_, part)| *part).collect::<String>(), text);
        let of = |wanted| found.iter().filter(|(part, _)| *part == wanted).map(|(_, text)| *text).collect::<Vec<_>>();
        assert_eq!(of(TokenClass::Keyword), ["select", "FROM"]);
        assert_eq!(of(TokenClass::Text), ["'from'", "`ä`", "'open; select"]);
        assert_eq!(of(TokenClass::Comment), ["-- where", "/* x */"]);
    }
}
