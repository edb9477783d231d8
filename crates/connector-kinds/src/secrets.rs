//! Masks secrets in scripts and options, which may be displayed later, including to other users.

use weir_types::connector::{ConnectorKind, MASK, SECRET, has_login};

use crate::nameable;

/// Substrings that mark an option key as secret for any connector, as in Flink.
const PARTS: [&str; 13] = [
    "password",
    "secret",
    "fs.azure.account.key",
    "apikey",
    "api-key",
    "auth-params",
    "service-key",
    "token",
    "basic-auth",
    "credentials",
    "jaas.config",
    "http-headers",
    "private-key",
];

/// Returns an option's value for display, masked if it contains a secret.
pub fn shown<'a>(key: &str, value: &'a str) -> &'a str {
    if value.starts_with(SECRET) || !(is_secret(key) || has_login(value)) { value } else { MASK }
}

/// Returns whether an option is secret, based on its key or on any connector's declaration of it.
fn is_secret(key: &str) -> bool {
    let lower = key.to_lowercase();
    let is_marked = |kind: ConnectorKind| kind.descriptor().option(key).is_some_and(|option| option.secret);
    PARTS.iter().any(|part| lower.contains(part)) || nameable().any(is_marked)
}

/// Masks the value of each secret `'key' = 'value'` option in a script. References to secrets stay visible.
pub fn masked(script: &str) -> String {
    let mut out = String::with_capacity(script.len());
    // `key` is the last string literal, and `since` is the text after it, without comments.
    let mut rest = script;
    let mut key = None;
    let mut since = String::new();
    while let Some(begin) = rest.find(['\'', '"', '`', '-', '/']) {
        let (before, from) = rest.split_at(begin);
        // The slashes of an unquoted URL do not start a comment.
        let is_url = before.ends_with(':') && from.starts_with("//");
        let length =
            if is_url { from.len() - from.trim_start_matches('/').len() } else { token(from, has_escapes(before)) };
        let (text, behind) = from.split_at(length);
        since.push_str(before);
        out.push_str(before);
        rest = behind;
        let Some(value) = text.strip_prefix('\'') else {
            out.push_str(text);
            if !["--", "//", "/*"].iter().any(|comment| text.starts_with(comment)) {
                since.push_str(text);
            }
            continue;
        };
        let value = value.strip_suffix('\'').unwrap_or(value);
        match key {
            Some(key) if is_assignment(&since) && shown(key, value) == MASK => out.extend(["'", MASK, "'"]),
            _ => out.push_str(text),
        }
        key = Some(value);
        since.clear();
    }
    out + rest
}

/// Whether the text between two quoted strings is an equals sign, possibly followed by the prefix of `U&'…'` or `E'…'`.
fn is_assignment(between: &str) -> bool {
    let prefix = between.trim().strip_prefix('=').map(str::trim_start);
    prefix.is_some_and(|prefix| ["", "U&", "E"].iter().any(|known| prefix.eq_ignore_ascii_case(known)))
}

/// Whether a string that follows this text is an `E'…'` string, in which a backslash escapes the next character.
fn has_escapes(before: &str) -> bool {
    before
        .strip_suffix(['e', 'E'])
        .is_some_and(|rest| !rest.ends_with(|last: char| last.is_alphanumeric() || last == '_'))
}

/// Returns the length of the quoted token or comment at the start of `text`, or 1 if there is neither.
fn token(text: &str, has_escapes: bool) -> usize {
    let until = |end: &str| text[2..].find(end).map_or(text.len(), |at| 2 + at + end.len());
    match text.as_bytes() {
        [b'-', b'-', ..] | [b'/', b'/', ..] => until("\n"),
        // Not a comment but a hint, which may have options: `/*+ OPTIONS('key' = 'value') */`.
        [b'/', b'*', b'+', ..] => 3,
        [b'/', b'*', ..] => until("*/"),
        [quote @ (b'\'' | b'"' | b'`'), ..] => {
            let mut bytes = text.bytes().enumerate().skip(1).peekable();
            while let Some((at, byte)) = bytes.next() {
                if has_escapes && byte == b'\\' {
                    bytes.next();
                }
                // A doubled quote is an escaped quote.
                if byte == *quote && bytes.next_if(|(_, next)| next == quote).is_none() {
                    return at + 1;
                }
            }
            text.len()
        }
        _ => 1,
    }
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
        let shown = masked(&script("'username=\"u\" password=\"it''s\";'"));
        assert_eq!(shown, script("'******'").replace("password'=''", "password'='******'"));
        let named = "WITH ('properties.ssl.key.password' = 'secret:env:PASSWORD')";
        assert_eq!(masked(named), named);
        let hint = |password: &str| {
            format!("FROM t /*+ OPTIONS('topic' = 'x', 'properties.ssl.key.password' = {password}) */ AS u")
        };
        assert_eq!(masked(&hint("'it''s'")), hint("'******'"));
        let registry = |login: &str| format!("WITH ('avro-confluent.url' = 'http://a:8081,https://{login}b/c@d')");
        assert_eq!(masked(&registry("")), registry(""));
        assert_eq!(masked(&registry("ann:pass@")), "WITH ('avro-confluent.url' = '******')");
        for broken in ["'properties.ssl.key.password' = 'ab", "'", "/*", "--", "'ä", "a - b / c"] {
            assert!(!masked(broken).contains("ab"), "{broken}");
        }
    }

    #[test]
    fn secrets_are_masked_in_prefixed_strings_and_after_slash_comments() {
        assert_eq!(masked("'password' = U&'p\\00E4ss'"), "'password' = U&'******'");
        assert_eq!(masked("// it's\n'password' = // it's\n'x'"), "// it's\n'password' = // it's\n'******'");
        assert_eq!(masked("SET a = file:///x; SET 'token' = 'x'"), "SET a = file:///x; SET 'token' = '******'");
        assert_eq!(masked(r"'password' = E'a\'b', 'token' = 'x'"), "'password' = E'******', 'token' = '******'");
    }
}
