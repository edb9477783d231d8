//! Quotes identifiers and literals for use in SQL, and parses qualified names.

use std::collections::HashSet;
use std::sync::LazyLock;

use super::{Keyword, KeywordCategory};
use crate::params::{BOOL, TEXT, TEXT_ARRAY};
use crate::{Call, Datum, Param, Registry, Result, SqlState, Type, cast, check_size};

pub(super) fn register(registry: &mut Registry) {
    registry.scalar("quote_ident", &[TEXT], TEXT, |call| {
        check_size(call.text(0)?.len())?;
        Ok(quote_identifier(call.text(0)?).into())
    });
    for operand in [TEXT, Param::AnyElement] {
        registry.scalar("quote_literal", &[operand], TEXT, quote_value);
        registry.scalar("quote_nullable", &[operand], TEXT, quote_value).accepts_nulls();
    }
    registry.scalar("parse_ident", &[TEXT, BOOL], TEXT_ARRAY, parse_ident).with_names(&["str", "strict"], &["true"]);
}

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

fn quote_value(call: &Call<'_>) -> Result<Datum> {
    let value = cast::convert(call.get(0), call.type_of(0), &Type::TEXT, call.context)?;
    let Some(text) = value.as_text() else { return Ok("NULL".into()) };
    check_size(text.len())?;
    Ok(quote_literal(text).into())
}

fn parse_ident(call: &Call<'_>) -> Result<Datum> {
    const SPACES: [char; 6] = [' ', '\t', '\n', '\r', '\x0b', '\x0c'];
    let text = call.text(0)?;
    let invalid = || SqlState::INVALID_PARAMETER_VALUE.error(format!("string is not a valid identifier: \"{text}\""));
    let mut names = Vec::new();
    let mut rest = text;
    loop {
        let (name, tail) = split_identifier(rest.trim_start_matches(SPACES)).ok_or_else(invalid)?;
        names.push(name);
        check_size(names.len() * size_of::<Datum>())?;
        let tail = tail.trim_start_matches(SPACES);
        match tail.strip_prefix('.') {
            Some(next) => rest = next,
            None if !tail.is_empty() && call.bool(1)? => return Err(invalid()),
            None => return Ok(Datum::array(names)),
        }
    }
}

/// Returns the identifier at the start of `text`, and the text after it.
fn split_identifier(text: &str) -> Option<(String, &str)> {
    let Some(mut rest) = text.strip_prefix('"') else {
        let is_letter = |character: char| character.is_ascii_alphabetic() || character == '_' || !character.is_ascii();
        let rest = text.strip_prefix(is_letter)?;
        let rest = rest.trim_start_matches(|next: char| is_letter(next) || next.is_ascii_digit() || next == '$');
        return Some((text[..text.len() - rest.len()].to_ascii_lowercase(), rest));
    };
    let mut name = String::new();
    loop {
        let (part, tail) = rest.split_once('"')?;
        name.push_str(part);
        let Some(continuation) = tail.strip_prefix('"') else { return (!name.is_empty()).then_some((name, tail)) };
        name.push('"');
        rest = continuation;
    }
}
