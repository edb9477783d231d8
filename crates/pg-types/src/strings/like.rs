//! `LIKE`, and the translation of `SIMILAR TO` into a regular expression.

use memchr::memmem;

use super::bytes_of;
use super::case::to_lower;
use super::sequences::from_bytes;
use crate::params::{BOOL, BPCHAR, BYTEA, NAME, TEXT};
use crate::{Call, Datum, Error, Registry, Result, SqlState, check_size};

pub(super) fn register(registry: &mut Registry) {
    for (prefix, function, is_negated) in [("", "like", false), ("!", "notlike", true)] {
        for operands in [[TEXT, TEXT], [NAME, TEXT], [BPCHAR, TEXT], [BYTEA, BYTEA]] {
            let is_text = operands[0] != BYTEA;
            let like = move |call: &Call<'_>| {
                Ok((matches(bytes_of(call.get(0)), bytes_of(call.get(1)), is_text)? != is_negated).into())
            };
            registry.scalar(&format!("{prefix}~~"), &operands, BOOL, like);
            if operands[0] != BPCHAR {
                registry.scalar(function, &operands, BOOL, like);
            }
            if is_text {
                registry.scalar(&format!("{prefix}~~*"), &operands, BOOL, move |call| {
                    let text = to_lower(call.text(0)?);
                    let pattern = to_lower(call.text(1)?);
                    Ok((matches(text.as_bytes(), pattern.as_bytes(), true)? != is_negated).into())
                });
            }
        }
    }
    for operand in [TEXT, BYTEA] {
        registry.scalar("like_escape", &[operand; 2], operand, like_escape);
    }
    for parameters in [&[TEXT][..], &[TEXT, TEXT]] {
        registry.scalar("similar_to_escape", parameters, TEXT, |call| {
            Ok(translate_similar(call.text(0)?, call.get(1).as_text().unwrap_or("\\"))?.into())
        });
    }
}

/// Returns the number of bytes of the character that starts with `first`.
fn width(first: u8, is_text: bool) -> usize {
    if is_text { first.leading_ones().max(1) as usize } else { 1 }
}

/// Returns whether a pattern matches the whole subject.
///
/// After a mismatch, only the latest `%` takes more characters, because it can take all that an earlier one could. The time is
/// therefore at most proportional to the product of the lengths.
fn matches(mut subject: &[u8], mut pattern: &[u8], is_text: bool) -> Result<bool> {
    let mut retry = None;
    while let [first, following @ ..] = subject {
        match pattern {
            [b'%'] => return Ok(true),
            [b'%', rest @ ..] => {
                let literal = rest.split(|byte| matches!(byte, b'%' | b'_' | b'\\')).next().unwrap_or_default();
                let Some(offset) = memmem::find(subject, literal) else { return Ok(false) };
                let candidate = &subject[offset..];
                retry = Some((&candidate[width(candidate[0], is_text)..], pattern));
                (subject, pattern) = (&candidate[literal.len()..], &rest[literal.len()..]);
            }
            [b'_', rest @ ..] => (subject, pattern) = (&subject[width(*first, is_text)..], rest),
            [b'\\'] => {
                return Err(SqlState::INVALID_ESCAPE_SEQUENCE.error("LIKE pattern must not end with escape character"));
            }
            [b'\\', literal, rest @ ..] if literal == first => (subject, pattern) = (following, rest),
            [literal, rest @ ..] if literal == first && *literal != b'\\' => (subject, pattern) = (following, rest),
            _ => match retry {
                Some(position) => (subject, pattern) = position,
                None => return Ok(false),
            },
        }
    }
    Ok(pattern.iter().all(|byte| *byte == b'%'))
}

fn invalid_escape() -> Error {
    SqlState::INVALID_ESCAPE_SEQUENCE
        .error("invalid escape string")
        .with_hint("Escape string must be empty or one character.")
}

/// Rewrites a pattern so that its escape character is the backslash.
fn like_escape(call: &Call<'_>) -> Result<Datum> {
    let mut rest = bytes_of(call.get(0));
    let escape = bytes_of(call.get(1));
    if escape.first().is_some_and(|first| width(*first, call.get(1).as_text().is_some()) != escape.len()) {
        return Err(invalid_escape());
    }
    check_size(rest.len())?;
    let mut pattern = Vec::with_capacity(rest.len());
    let mut is_escaped = false;
    while let [byte, following @ ..] = rest {
        if !is_escaped && !escape.is_empty() && rest.starts_with(escape) {
            pattern.push(b'\\');
            (rest, is_escaped) = (&rest[escape.len()..], true);
        } else {
            pattern.extend(std::iter::repeat_n(*byte, if *byte == b'\\' && !is_escaped { 2 } else { 1 }));
            (rest, is_escaped) = (following, false);
        }
    }
    from_bytes(&pattern, call.result_type)
}

/// Returns the regular expression for a pattern of `SIMILAR TO`. Its only group is the part between escaped double quotes.
pub(super) fn translate_similar(pattern: &str, escape: &str) -> Result<String> {
    const INVALID_USE_OF_ESCAPE_CHARACTER: SqlState = SqlState("2200C");
    if escape.chars().count() > 1 {
        return Err(invalid_escape());
    }
    check_size(3 * pattern.len())?;
    let mut separators = ["){1,1}?(", "){1,1}(?:"].into_iter();
    let mut expression = String::from("^(?:");
    let mut bracket_depth = 0_usize;
    let mut bracket_start = 0;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            _ if escape.starts_with(character) => match characters.next() {
                Some('"') if bracket_depth == 0 => expression.push_str(separators.next().ok_or_else(|| {
                    let message = "SQL regular expression may not contain more than two escape-double-quote separators";
                    INVALID_USE_OF_ESCAPE_CHARACTER.error(message)
                })?),
                Some(escaped) => expression.extend(['\\', escaped]),
                None => {}
            },
            '\\' => expression.push_str("\\\\"),
            '[' => {
                if bracket_depth == 0 {
                    bracket_start = expression.len();
                }
                bracket_depth += 1;
                expression.push('[');
            }
            // A closing bracket that is the first member of a list stands for itself.
            ']' if bracket_depth > 0 && !matches!(&expression[bracket_start..], "[" | "[^") => {
                bracket_depth -= 1;
                expression.push(']');
            }
            _ if bracket_depth > 0 => expression.push(character),
            '%' => expression.push_str(".*"),
            '_' => expression.push('.'),
            '(' => expression.push_str("(?:"),
            '.' | '^' | '$' => expression.extend(['\\', character]),
            _ => expression.push(character),
        }
    }
    Ok(expression + ")$")
}
