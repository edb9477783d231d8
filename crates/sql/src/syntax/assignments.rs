//! Finds the `SET` statements of a script without planning it.

use std::collections::BTreeMap;

use sqlparser::tokenizer::{Token, TokenWithSpan};
use weir_types::Result;

use super::characters;
use super::reader::{is_word, string_literal};

/// Checks that a script can be split into tokens, so that [`assigned_settings`] finds all of its settings.
///
/// # Errors
/// `INVALID_SQL` for an unterminated string or comment, or for a stray character.
pub fn check_tokens(script: &str) -> Result<()> {
    characters::tokens(script).map(drop)
}

/// Returns the last value that a script assigns to each setting. Text that cannot be tokenized assigns none.
pub fn assigned_settings(script: &str) -> BTreeMap<String, String> {
    let mut tokens = characters::tokens(script).unwrap_or_default();
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    let text = |part: &[TokenWithSpan]| -> String {
        let piece =
            |token: &TokenWithSpan| string_literal(&token.token).map_or_else(|| token.token.to_string(), str::to_owned);
        part.iter().map(piece).collect()
    };
    let mut settings = BTreeMap::new();
    for statement in tokens.split(|token| token.token == Token::SemiColon) {
        if let [first, rest @ ..] = statement
            && is_word(first, "SET")
            && let Some(equals) = rest.iter().position(|token| token.token == Token::Eq)
        {
            settings.insert(text(&rest[..equals]), text(&rest[equals + 1..]));
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_other_statements_assign_nothing() {
        let script = "-- SET 'a' = '1';\nset 'b' = '2'; SELECT 'SET c = 3'; SET d.e = 4; SET 'b' = '5'";
        let expected = [("b", "5"), ("d.e", "4")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(assigned_settings(script), BTreeMap::from(expected));
    }
}
