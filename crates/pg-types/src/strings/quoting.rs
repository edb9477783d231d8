//! Quotes identifiers and literals for use in SQL.

use std::collections::HashSet;
use std::sync::LazyLock;

use super::{Keyword, KeywordCategory};

/// Returns an identifier, in double quotes if SQL requires them.
pub fn quote_identifier(name: &str) -> String {
    static RESTRICTED: LazyLock<HashSet<&str>> = LazyLock::new(|| {
        let restricted = Keyword::all().filter(|keyword| keyword.category != KeywordCategory::Unreserved);
        restricted.map(|keyword| keyword.word).collect()
    });
    let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
        && !RESTRICTED.contains(name);
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

/// Returns a string constant with the value `text`.
pub fn quote_literal(text: &str) -> String {
    let prefix = if text.contains('\\') { "E" } else { "" };
    format!("{prefix}'{}'", text.replace('\'', "''").replace('\\', "\\\\"))
}
