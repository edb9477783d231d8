//! Reduces a script to the tokens that determine its meaning.

use std::collections::BTreeSet;

use sqlparser::tokenizer::{Token, Whitespace};

use super::characters;

/// Returns the tokens of a script without white space, semicolons and comments, but with its hints. A script that cannot
/// be split into tokens is returned as one.
pub fn significant_tokens(script: &str) -> Vec<String> {
    let Ok(tokens) = characters::tokens(script) else { return vec![script.to_owned()] };
    let is_significant = |token: &Token| match token {
        Token::Whitespace(Whitespace::MultiLineComment(comment)) => comment.starts_with('+'),
        Token::Whitespace(_) | Token::SemiColon => false,
        _ => true,
    };
    tokens.into_iter().map(|token| token.token).filter(is_significant).map(|token| token.to_string()).collect()
}

/// Returns the words and the quoted names of a text, in lower case.
pub(crate) fn words(text: &str) -> BTreeSet<String> {
    let word = |token| match token {
        Token::Word(word) => Some(word.value.to_lowercase()),
        Token::DoubleQuotedString(name) => Some(name.to_lowercase()),
        _ => None,
    };
    characters::tokens(text).unwrap_or_default().into_iter().filter_map(|token| word(token.token)).collect()
}

/// Returns whether a text with these [`words`] may refer to an object, whose name may be prefixed with its database.
pub(crate) fn is_mentioned(words: &BTreeSet<String>, name: &str) -> bool {
    let name = name.to_lowercase();
    words.contains(&name) || name.rsplit('.').next().is_some_and(|own| words.contains(own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_and_comments_are_insignificant_but_hints_and_literals_are_not() {
        let plain = significant_tokens("SELECT 'a b' FROM t");
        assert_eq!(significant_tokens("-- note\r\nSELECT\t'a b' /* note */ FROM t;\n"), plain);
        assert_ne!(significant_tokens("SELECT 'a  b' FROM t"), plain);
        assert_ne!(significant_tokens("SELECT 'a b' FROM t /*+ OPTIONS('k' = 'v') */"), plain);
    }
}
