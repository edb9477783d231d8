//! Splits the text of a date, a time or an interval into tokens, and reads the numbers in them.

use super::{Fault, Parsed, require};
use crate::time::calendar::{Clock, MONTH_NAMES, SECOND, WEEKDAY_NAMES};

const TOKENS_MAX: usize = 25;
const TOKEN_BYTES_MAX: usize = 128;

/// The shape of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// Digits with at most one decimal point.
    Number,
    /// Numbers that colons separate.
    Clock,
    /// Numbers or words that other punctuation separates: a date, or the name of a time zone.
    Compound,
    /// A number or a clock after a sign.
    Signed,
    /// Letters, possibly after a sign.
    Word,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'a> {
    pub(super) shape: Shape,
    pub(super) sign: Option<char>,
    /// The text after the sign.
    pub(super) text: &'a str,
}

/// Splits text that is in lower case.
pub(super) fn tokenize(mut text: &str) -> Parsed<Vec<Token<'_>>> {
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        let sign = Some(first).filter(|first| matches!(first, '+' | '-'));
        let (shape, length) = match first {
            '0'..='9' => scan_number(text),
            '.' => (Shape::Number, end_of(text, 1, is_digit)),
            'a'..='z' => scan_word(text),
            '+' | '-' => {
                text = text[1..].trim_ascii_start();
                match text.bytes().next() {
                    Some(b'0'..=b'9') => {
                        (Shape::Signed, end_of(text, 0, |byte| is_digit(byte) || b":.-".contains(&byte)))
                    }
                    Some(b'a'..=b'z') => (Shape::Word, end_of(text, 0, is_letter)),
                    _ => return Err(Fault::Syntax),
                }
            }
            _ => {
                require(first.is_ascii_whitespace() || first.is_ascii_punctuation(), Fault::Syntax)?;
                text = &text[1..];
                continue;
            }
        };
        require(tokens.len() < TOKENS_MAX && length <= TOKEN_BYTES_MAX, Fault::Syntax)?;
        tokens.push(Token { shape, sign, text: &text[..length] });
        text = &text[length..];
    }
    Ok(tokens)
}

fn scan_number(text: &str) -> (Shape, usize) {
    let end = end_of(text, 0, is_digit);
    match text.as_bytes()[end..] {
        [b':', ..] => (Shape::Clock, end_of(text, end, |byte| is_digit(byte) || b":.".contains(&byte))),
        [separator @ (b'-' | b'/' | b'.'), b'0'..=b'9', ..] => {
            let end = end_of(text, end + 1, is_digit);
            if text.as_bytes().get(end) == Some(&separator) {
                (Shape::Compound, end_of(text, end, |byte| is_digit(byte) || byte == separator))
            } else {
                (if separator == b'.' { Shape::Number } else { Shape::Compound }, end)
            }
        }
        [separator @ (b'-' | b'/' | b'.'), ..] => {
            (Shape::Compound, end_of(text, end, |byte| byte.is_ascii_alphanumeric() || byte == separator))
        }
        _ => (Shape::Number, end),
    }
}

fn scan_word(text: &str) -> (Shape, usize) {
    let end = end_of(text, 0, is_letter);
    let word = &text[..end];
    // A digit continues the name of a zone, as in `EST5EDT`, but follows a keyword, as in `T12:00` or `1h30m`.
    let is_keyword = || {
        ["t", "j", "jd", "julian", "y", "m", "d", "h", "s", "am", "pm", "ad", "bc", "at", "on"].contains(&word)
            || ["epoch", "infinity", "now", "today", "tomorrow", "yesterday", "allballs"].contains(&word)
            || month_named(word).is_some()
            || is_weekday(word)
    };
    match text.as_bytes().get(end) {
        Some(b'+' | b'0'..=b'9') if is_keyword() => (Shape::Word, end),
        Some(b'-' | b'/' | b'.' | b'+' | b'0'..=b'9') => {
            (Shape::Compound, end_of(text, end, |byte| byte.is_ascii_alphanumeric() || b"+-/_.:".contains(&byte)))
        }
        _ => (Shape::Word, end),
    }
}

fn is_digit(byte: u8) -> bool {
    byte.is_ascii_digit()
}

fn is_letter(byte: u8) -> bool {
    byte.is_ascii_alphabetic()
}

/// Returns the end of the run of accepted bytes that begins at `start`.
fn end_of(text: &str, start: usize, accepts: impl Fn(u8) -> bool) -> usize {
    start + text.bytes().skip(start).take_while(|byte| accepts(*byte)).count()
}

fn abbreviates(word: &str, name: &str) -> bool {
    word.eq_ignore_ascii_case(name) || word.eq_ignore_ascii_case(&name[..3])
}

pub(super) fn month_named(word: &str) -> Option<i64> {
    let word = if word == "sept" { "sep" } else { word };
    (1..).zip(MONTH_NAMES).find(|(_, name)| abbreviates(word, name)).map(|(month, _)| month)
}

pub(super) fn is_weekday(word: &str) -> bool {
    ["tues", "weds", "thur", "thurs"].contains(&word) || WEEKDAY_NAMES.iter().any(|name| abbreviates(word, name))
}

/// Reads the leading digits, which are zero if there are none, and returns the remaining text.
pub(super) fn split_integer(text: &str) -> Parsed<(i64, &str)> {
    let (digits, rest) = text.split_at(end_of(text, 0, is_digit));
    Ok((if digits.is_empty() { 0 } else { digits.parse().map_err(|_| Fault::FieldOverflow)? }, rest))
}

/// Like [`split_integer`], for a field of 32 bits.
pub(super) fn split_field(text: &str) -> Parsed<(i64, &str)> {
    let (value, rest) = split_integer(text)?;
    require(value <= i32::MAX.into(), Fault::FieldOverflow)?;
    Ok((value, rest))
}

/// Reads a decimal point and its digits, or nothing.
pub(super) fn parse_fraction(text: &str) -> Parsed<f64> {
    match text {
        "" | "." => Ok(0.0),
        _ => text.parse().ok().filter(|_| text.starts_with('.')).ok_or(Fault::Syntax),
    }
}

/// Reads the fraction of a second, and rounds it to microseconds.
pub(super) fn parse_microseconds(text: &str) -> Parsed<i64> {
    Ok((parse_fraction(text)? * SECOND as f64).round_ties_even() as i64)
}

/// Reads `h:m:s`, `h:m` or `m:s`. Two numbers are the latter if they have a fraction.
pub(super) fn parse_clock(text: &str) -> Parsed<Clock> {
    let (first, rest) = split_integer(text)?;
    let (second, rest) = split_field(rest.strip_prefix(':').ok_or(Fault::Syntax)?)?;
    let clock = match rest.strip_prefix(':') {
        Some(rest) => {
            let (third, rest) = split_field(rest)?;
            Clock { hour: first, minute: second, second: third, microsecond: parse_microseconds(rest)? }
        }
        None if rest.is_empty() => Clock { hour: first, minute: second, ..Clock::default() },
        None => Clock { hour: 0, minute: first, second, microsecond: parse_microseconds(rest)? },
    };
    require(clock.minute < 60 && clock.second <= 60, Fault::FieldOverflow)?;
    Ok(clock)
}

/// Reads `h`, `hmm`, `h:m` or `h:m:s` after the sign of an offset from UTC, and returns the seconds east of Greenwich.
pub(in crate::time) fn parse_offset(is_negative: bool, text: &str) -> Parsed<i32> {
    let split = |text| split_field(text).map_err(|_| Fault::OffsetOverflow);
    let (hours, mut rest) = split(text)?;
    let mut fields = if rest.is_empty() && text.len() > 2 { [hours / 100, hours % 100, 0] } else { [hours, 0, 0] };
    for field in &mut fields[1..] {
        if let Some(digits) = rest.strip_prefix(':') {
            (*field, rest) = split(digits)?;
        }
    }
    let [hours, minutes, seconds] = fields;
    require(hours < 16 && minutes < 60 && seconds < 60, Fault::OffsetOverflow)?;
    require(rest.is_empty(), Fault::Syntax)?;
    let magnitude = (hours * 3600 + minutes * 60 + seconds) as i32;
    Ok(if is_negative { -magnitude } else { magnitude })
}
