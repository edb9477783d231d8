//! Handles stray characters that editors, web pages and chat programs insert into scripts. Invisible characters are
//! skipped. Look-alikes of ASCII characters are rejected with a hint about what to type instead. Quoted text and
//! comments are left unchanged.

use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer, TokenizerError};
use weir_types::Result;

use super::comments;
use super::dialect::Dialect;
use crate::error::{invalid, lower_first};

/// Tokenizes a script, recording the location of each token.
pub(crate) fn tokens(script: &str) -> Result<Vec<TokenWithSpan>> {
    let mut tokens = Vec::new();
    let tokenized =
        Tokenizer::new(&Dialect::Flink, &comments::for_tokenizer(script)).tokenize_with_location_into_buf(&mut tokens);
    comments::restore_hints(&mut tokens);
    // Report stray characters first, because a typographic quote can be the cause of an unterminated string.
    let tokens = rewrite_tokens(tokens)?;
    tokenized.map_err(|TokenizerError { message, location }| invalid(location, lower_first(&message)))?;
    Ok(tokens)
}

fn rewrite_tokens(tokens: Vec<TokenWithSpan>) -> Result<Vec<TokenWithSpan>> {
    if !tokens.iter().any(|token| matches!(token.token, Token::Char(_))) {
        return Ok(tokens);
    }
    let mut settled: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    let mut joins = false;
    for token in tokens {
        match (&token.token, settled.last_mut()) {
            (Token::Char(character), _) if is_invisible(*character) => {
                joins = true;
                continue;
            }
            (Token::Char(character), _) => refuse(*character, token.span.start)?,
            // An invisible character within a word does not end it.
            (Token::Word(word), Some(before)) if joins && word.quote_style.is_none() => {
                if let Token::Word(begun) = &before.token
                    && begun.quote_style.is_none()
                {
                    before.token = Token::make_word(&format!("{}{}", begun.value, word.value), None);
                    before.span.end = token.span.end;
                    continue;
                }
            }
            _ => {}
        }
        joins = false;
        settled.push(token);
    }
    Ok(settled)
}

/// Returns whether this is a soft hyphen, zero-width character, direction mark, byte order mark or DOS end-of-file
/// mark.
pub(crate) fn is_invisible(character: char) -> bool {
    matches!(
        character,
        '\u{ad}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2060}'..='\u{2064}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{1a}'
    )
}

fn refuse(character: char, at: Location) -> Result<()> {
    let (what, hint) = match character {
        '‘'..='‟' | '«' | '»' | '‹' | '›' | '´' | '′' | '″' | '＇' | '＂' => {
            ("a typographic quotation mark", "Use ' around strings, and ` around identifiers.".to_owned())
        }
        '‐'..='―' | '−' => ("a typographic dash", "Type - for minus, and -- before a comment.".to_owned()),
        '≤' => ("a typographic symbol", "Type <=.".to_owned()),
        '≥' => ("a typographic symbol", "Type >=.".to_owned()),
        '≠' => ("a typographic symbol", "Type <>.".to_owned()),
        '×' => ("a typographic symbol", "Type *.".to_owned()),
        '÷' => ("a typographic symbol", "Type /.".to_owned()),
        // The fullwidth forms are in the same order as their ASCII equivalents.
        '！'..='～' => {
            let narrow = char::from_u32(u32::from(character) - 0xfee0).unwrap_or_default();
            ("a full-width character", format!("Type {narrow}."))
        }
        '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            ("an invisible bidirectional control character", "Delete it.".to_owned())
        }
        _ if character.is_control() => ("a control character", "Delete it, or save the script as UTF-8.".to_owned()),
        _ => return Ok(()),
    };
    let shown = if character.is_control() || what.starts_with("an invisible") {
        String::new()
    } else {
        format!("{character} ")
    };
    Err(invalid(at, format!("{shown}(U+{:04X}) is {what}", u32::from(character))).with_hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(script: &str) -> String {
        tokens(script).unwrap().iter().map(|token| token.token.to_string()).collect()
    }

    #[test]
    fn invisible_characters_are_skipped_except_in_quotes() {
        assert_eq!(text("\u{feff}SEL\u{200b}ECT\u{a0}1\u{2003}AS a\u{ad}b;\u{200b}\u{1a}"), "SELECT 1 AS ab;");
        assert_eq!(text("'\u{feff}a\u{200b}’' `\u{200b}`"), "'\u{feff}a\u{200b}’' `\u{200b}`");
        let found = tokens("SE\u{200b}T b").unwrap();
        let places: Vec<u64> = found.iter().map(|token| token.span.start.column).collect();
        assert_eq!(places, [1, 5, 6]);
    }

    #[test]
    fn lookalike_characters_are_rejected_with_a_hint() {
        for (script, message, hint) in [
            (
                "SELECT ‘a’",
                "column 8: ‘ (U+2018) is a typographic quotation mark",
                "Use ' around strings, and ` around identifiers.",
            ),
            (
                "SELECT “it's",
                "column 8: “ (U+201C) is a typographic quotation mark",
                "Use ' around strings, and ` around identifiers.",
            ),
            (
                "SELECT 2 – 1",
                "column 10: – (U+2013) is a typographic dash",
                "Type - for minus, and -- before a comment.",
            ),
            ("SELECT 1；", "column 9: ； (U+FF1B) is a full-width character", "Type ;."),
            ("SELECT 2 ≥ 1", "column 10: ≥ (U+2265) is a typographic symbol", "Type >=."),
            ("SELECT \u{202e}1", "column 8: (U+202E) is an invisible bidirectional control character", "Delete it."),
            ("S\0E\0", "column 2: (U+0000) is a control character", "Delete it, or save the script as UTF-8."),
        ] {
            let error = tokens(script).unwrap_err();
            assert_eq!(error.message, format!("line 1, {message}"), "{script}");
            assert_eq!(error.hint.as_deref(), Some(hint), "{script}");
        }
        assert_eq!(tokens("SELECT 'a").unwrap_err().message, "line 1, column 8: unterminated string literal");
    }
}
