//! Masks the secret options of a script that is stored for display or quoted in an error.
//!
//! Invariant: options are found in the tokens that the parser reads, so every spelling that it accepts is masked. Text that
//! cannot be tokenized is masked as a whole.

use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan, Whitespace};
use weir_connector_kinds::secrets;
use weir_types::Error;
use weir_types::connector::MASK;
use weir_types::error::Facts;

use super::characters;
use super::reader::{is_word, string_literal};

/// Returns the script with the values of its secret options masked. References to secrets stay visible.
pub fn without_secrets(script: &str) -> String {
    let with_breaks = if script.contains('\n') { script.to_owned() } else { script.replace('\r', "\n") };
    let Ok(tokens) = characters::tokens(&with_breaks) else { return MASK.to_owned() };
    let mut replacements: Vec<_> = secret_values(&tokens).into_iter().map(|span| (span, format!("'{MASK}'"))).collect();
    for token in &tokens {
        if let Token::Whitespace(Whitespace::MultiLineComment(comment)) = &token.token
            && let Some(hint) = comment.strip_prefix('+')
        {
            replacements.push((token.span, format!("/*+{}*/", without_secrets(hint))));
        }
    }
    replacements.sort_by_key(|(span, _)| span.start);
    let mut replacements = replacements.into_iter().peekable();
    let mut masked = String::with_capacity(script.len());
    let mut at = Location::new(1, 1);
    let mut replaced_until = at;
    for (original, character) in script.chars().zip(with_breaks.chars()) {
        while let Some((span, text)) = replacements.next_if(|(span, _)| span.start <= at) {
            masked.push_str(&text);
            replaced_until = replaced_until.max(span.end);
        }
        if at >= replaced_until {
            masked.push(original);
        }
        at = if character == '\n' { Location::new(at.line + 1, 1) } else { Location::new(at.line, at.column + 1) };
    }
    masked
}

/// Returns the text of a rejected hint for an error message. Its options are unknown, so it is masked as a whole if any
/// part of it looks like a secret.
pub(crate) fn shown_hint(text: &str) -> &str {
    let parts: Vec<&str> = text.split(['\'', '"', '`']).collect();
    if may_contain_secret(&parts) { MASK } else { text.trim() }
}

/// Masks the token that a syntax error quotes, if the statement has a secret option at or before that token.
pub(super) fn masked_syntax_error(script: &str, mut error: Error) -> Error {
    let Some(&Facts::Position { line, column }) = error.facts.as_deref() else { return error };
    let at = Location::new(u64::from(line), u64::from(column));
    let tokens = characters::tokens(script).unwrap_or_default();
    let Some(index) = tokens.iter().position(|token| token.span.start == at) else { return error };
    let start = tokens[..index].iter().rposition(|token| token.token == Token::SemiColon).unwrap_or(0);
    let strings: Vec<&str> = tokens[start..=index].iter().filter_map(|token| string_literal(&token.token)).collect();
    let found = tokens[index].token.to_string();
    let is_punctuation = matches!(found.as_str(), "(" | ")" | "," | ";" | "=");
    if !is_punctuation
        && may_contain_secret(&strings)
        && let Some(before) = error.message.strip_suffix(found.as_str())
    {
        error.message = format!("{before}{MASK}");
    }
    error
}

/// Returns whether the parts of a malformed option list may contain a secret. Any part can be a key, whose value is one
/// of the next two parts.
fn may_contain_secret(parts: &[&str]) -> bool {
    parts.iter().enumerate().any(|(index, key)| parts[index..].iter().take(3).any(|value| is_secret(key, value)))
}

/// Returns the locations of the secret values in `'key' = 'value'` and in `SET key = value`.
fn secret_values(tokens: &[TokenWithSpan]) -> Vec<Span> {
    let tokens: Vec<_> = tokens.iter().filter(|token| !matches!(token.token, Token::Whitespace(_))).collect();
    let mut spans = Vec::new();
    for statement in tokens.split(|token| token.token == Token::SemiColon) {
        if let [first, setting @ ..] = statement
            && is_word(first, "SET")
            && let Some(equals) = setting.iter().position(|token| token.token == Token::Eq)
        {
            let value = &setting[equals + 1..];
            if is_secret(&unquoted(&setting[..equals]), &unquoted(value)) {
                spans.extend(value.iter().map(|token| token.span).reduce(|all, next| all.union(&next)));
            }
            continue;
        }
        for option in statement.windows(3).filter(|option| option[1].token == Token::Eq) {
            let strings = string_literal(&option[0].token).zip(string_literal(&option[2].token));
            if strings.is_some_and(|(key, value)| is_secret(key, value)) {
                spans.push(option[2].span);
            }
        }
    }
    spans
}

fn unquoted(tokens: &[&TokenWithSpan]) -> String {
    let text = |token: &Token| string_literal(token).map_or_else(|| token.to_string(), str::to_owned);
    tokens.iter().map(|token| text(&token.token)).collect()
}

fn is_secret(key: &str, value: &str) -> bool {
    secrets::shown(key, value) == MASK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_masked_and_nothing_else_is() {
        let script = |login: &str| {
            format!(
                "-- it's 'properties.sasl.jaas.config' = 'x'\nCREATE TABLE `a'b` (n INT) WITH ('topic' = 'it''s', /* ' */\n\
                 'properties.sasl.jaas.config' /* the */\n= -- login\n{login}, 'properties.ssl.key.password'='', 'format' = 'json');"
            )
        };
        let shown = without_secrets(&script("'username=\"u\" password=\"it''s\";'"));
        assert_eq!(shown, script("'******'").replace("password'=''", "password'='******'"));
        let named = "WITH ('properties.ssl.key.password' = 'secret:env:PASSWORD')";
        assert_eq!(without_secrets(named), named);
        let hint = |password: &str| {
            format!("FROM t /*+ OPTIONS('topic' = 'x', 'properties.ssl.key.password' = {password}) */ AS u")
        };
        assert_eq!(without_secrets(&hint("'it''s'")), hint("'******'"));
        let registry = |login: &str| format!("WITH ('avro-confluent.url' = 'http://a:8081,https://{login}b/c@d')");
        assert_eq!(without_secrets(&registry("")), registry(""));
        assert_eq!(without_secrets(&registry("ann:pass@")), "WITH ('avro-confluent.url' = '******')");
        for broken in ["'properties.ssl.key.password' = 'ab", "'", "/*", "--", "'ä", "a - b / c"] {
            assert!(!without_secrets(broken).contains("ab"), "{broken}");
        }
    }

    #[test]
    fn secrets_are_masked_in_prefixed_strings_and_after_slash_comments() {
        assert_eq!(without_secrets("'password' = U&'p\\00E4ss'"), "'password' = '******'");
        assert_eq!(without_secrets("// it's\n'password' = // it's\n'x'"), "// it's\n'password' = // it's\n'******'");
        assert_eq!(
            without_secrets("SET a = file:///x; SET 'token' = 'x'"),
            "SET a = file:///x; SET 'token' = '******'"
        );
        assert_eq!(
            without_secrets(r"'password' = E'a\'b', 'token' = 'x'"),
            "'password' = '******', 'token' = '******'"
        );
    }

    #[test]
    fn every_spelling_that_the_parser_accepts_is_masked() {
        for (script, expected) in [
            ("'password'\u{200b} = 'ä' ä", "'password'\u{200b} = '******' ä"),
            (r"U&'p\0061ssword' = 'x'", r"U&'p\0061ssword' = '******'"),
            ("-- a\r'password' = 'x'", "-- a\r'password' = '******'"),
            ("'url' = 'http://key:a/b@host'", "'url' = '******'"),
            ("SET s3.secret-key = a/b c; SET a = b", "SET s3.secret-key = '******'; SET a = b"),
        ] {
            assert_eq!(without_secrets(script), expected);
        }
    }
}
