//! Converts values to canonical strings, which are equal if the values are equal. The format is JSON with a single
//! representation for each number.

use std::collections::BTreeMap;
use std::path::Path;

use weir_types::{Error, Result};

/// How many rows of a difference are shown.
const SHOWN: usize = 3;

/// How exactly numbers must agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exactness {
    /// All digits must match.
    Whole,
    /// DOUBLE precision, with a tolerance for different summation orders.
    Double,
    /// FLOAT precision, because Java prints more digits than are significant.
    Float,
}

impl Exactness {
    fn digits(self) -> Option<usize> {
        match self {
            Self::Whole => None,
            Self::Double => Some(11),
            Self::Float => Some(6),
        }
    }
}

/// Like [`left`], but formats each row as space-separated values.
///
/// # Errors
/// As [`left`].
pub fn rows_left(directory: &Path) -> Result<Vec<String>> {
    left(directory)?.iter().map(|row| Ok(fields(row)?.join(" "))).collect()
}

/// Applies all changes in a directory's files, and returns the final rows as JSON objects.
///
/// # Errors
/// `INTERNAL` if a row was retracted more often than it was inserted.
pub(super) fn left(directory: &Path) -> Result<Vec<String>> {
    let mut rows: BTreeMap<String, i64> = BTreeMap::new();
    // A query without rows writes no file.
    let Ok(files) = std::fs::read_dir(directory) else { return Ok(Vec::new()) };
    for file in files {
        let file = file.map_err(|error| Error::io("no list of results", &error))?;
        if file.file_name().to_string_lossy().starts_with(['.', '_']) {
            continue;
        }
        let text = std::fs::read_to_string(file.path()).map_err(|error| Error::io("results cannot be read", &error))?;
        for line in text.lines() {
            let inserted =
                line.strip_prefix(r#"{"before":null,"after":"#).and_then(|rest| rest.strip_suffix(r#","op":"c"}"#));
            let deleted =
                line.strip_prefix(r#"{"before":"#).and_then(|rest| rest.strip_suffix(r#","after":null,"op":"d"}"#));
            let (row, change) = match (inserted, deleted) {
                (Some(row), _) => (row, 1),
                (None, Some(row)) => (row, -1),
                (None, None) => return Err(Error::internal("a result is no change").with_detail(line)),
            };
            *rows.entry(row.to_owned()).or_default() += change;
        }
    }
    if let Some((row, _)) = rows.iter().find(|(_, count)| **count < 0) {
        return Err(Error::internal("a row was taken back that is not there").with_detail(row.clone()));
    }
    Ok(rows.into_iter().flat_map(|(row, count)| std::iter::repeat_n(row, count as usize)).collect())
}

/// Returns the raw text of each field value of a JSON object.
///
/// # Errors
/// `INTERNAL` if `object` is not a JSON object.
pub(super) fn fields(object: &str) -> Result<Vec<String>> {
    let inner = object.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    let inner = inner.ok_or_else(|| Error::internal("a result is no row").with_detail(object))?;
    let mut fields = Vec::new();
    let mut depth = 0_u32;
    let mut start = None;
    let mut quoted = false;
    let mut letters = inner.char_indices();
    while let Some((place, letter)) = letters.next() {
        match letter {
            '\\' if quoted => drop(letters.next()),
            '"' => quoted = !quoted,
            _ if quoted => {}
            '{' | '[' => depth += 1,
            '}' | ']' => depth = depth.saturating_sub(1),
            ':' if depth == 0 => start = start.or(Some(place + 1)),
            ',' if depth == 0 => fields.extend(start.take().map(|start| inner[start..place].to_owned())),
            _ => {}
        }
    }
    fields.extend(start.map(|start| inner[start..].to_owned()));
    Ok(fields)
}

/// Normalises the unquoted numbers of a row: removes exponents and insignificant zeros, and rounds according to
/// `exactness`. JSON has no infinities, so some engines write them as strings and others as null.
fn canonical(row: &str, exactness: Exactness) -> String {
    let mut out = String::with_capacity(row.len());
    let mut number = String::new();
    let mut quoted = false;
    let mut escaped = false;
    for letter in with_pairs_joined(row).chars() {
        // An `e` also occurs in `true` and `false`, but only a digit or `-` starts a number.
        let begins = letter.is_ascii_digit() || letter == '-';
        if !quoted && (begins || !number.is_empty() && matches!(letter, '+' | '.' | 'e' | 'E')) {
            number.push(letter);
            continue;
        }
        out.push_str(&in_one_form(&std::mem::take(&mut number), exactness));
        if letter == '"' && !escaped {
            quoted = !quoted;
        }
        escaped = letter == '\\' && !escaped;
        out.push(letter);
    }
    out.push_str(&in_one_form(&number, exactness));
    if exactness != Exactness::Whole {
        for text in ["\"NaN\"", "\"Infinity\"", "\"-Infinity\""] {
            out = out.replace(text, "null");
        }
    }
    out
}

/// Decodes surrogate pairs. Flink writes characters beyond 16 bits as two escapes: `\uD83D\uDCE6`.
fn with_pairs_joined(row: &str) -> String {
    let mut joined = String::new();
    let mut rest = row;
    while let Some((before, behind)) = rest.split_once('\\') {
        joined.push_str(before);
        let unit = |at: usize| u16::from_str_radix(behind.get(at..at + 5)?.strip_prefix('u')?, 16).ok();
        let pair = unit(0).zip(unit(6)).and_then(|units| char::decode_utf16(<[u16; 2]>::from(units)).next()?.ok());
        rest = match pair.filter(|letter| letter.len_utf16() == 2) {
            Some(letter) => {
                joined.push(letter);
                &behind[11..]
            }
            None => {
                let mut letters = behind.chars();
                joined.extend(['\\'].into_iter().chain(letters.next()));
                letters.as_str()
            }
        };
    }
    joined + rest
}

fn in_one_form(number: &str, exactness: Exactness) -> String {
    // A hyphen in unquoted text, such as an error message, is not a number.
    if !number.contains(|letter: char| letter.is_ascii_digit()) {
        return number.to_owned();
    }
    match (exactness.digits(), number.parse::<f64>()) {
        (Some(digits), Ok(value)) => plain(&format!("{value:.*e}", digits - 1)),
        _ => plain(number),
    }
}

/// Formats a number of any length without an exponent.
fn plain(number: &str) -> String {
    let (digits, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (sign, digits) = digits.strip_prefix('-').map_or(("", digits), |digits| ("-", digits));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let Ok(exponent) = exponent.trim_start_matches('+').parse::<isize>() else { return number.to_owned() };
    let digits = format!("{whole}{fraction}");
    let point = whole.len() as isize + exponent;
    let before = point.max(0) as usize;
    let after = point.min(0).unsigned_abs();
    let padded = format!("{}{digits:0<before$}", "0".repeat(after));
    let (whole, fraction) = padded.split_at(before);
    let whole = whole.trim_start_matches('0');
    let fraction = fraction.trim_end_matches('0');
    match (whole, fraction) {
        ("", "") => "0".to_owned(),
        (whole, "") => format!("{sign}{whole}"),
        (whole, fraction) => format!("{sign}{}.{fraction}", if whole.is_empty() { "0" } else { whole }),
    }
}

/// Checks that `found` and `expected` have the same rows, in any order.
///
/// # Errors
/// A description of the difference.
pub fn same(found: &[String], expected: &[String], exactness: Exactness) -> Result<(), String> {
    let counted = |rows: &[String]| {
        let mut counts = BTreeMap::<String, i64>::new();
        rows.iter().for_each(|row| *counts.entry(canonical(row, exactness)).or_default() += 1);
        counts
    };
    let found = counted(found);
    let expected = counted(expected);
    if found == expected {
        return Ok(());
    }
    let only = |here: &BTreeMap<String, i64>, there: &BTreeMap<String, i64>| {
        let rows = here.iter().filter(|(row, count)| there.get(*row).copied().unwrap_or(0) < **count);
        let rows: Vec<String> = rows.map(|(row, _)| format!("`{row}`")).collect();
        match rows.len() {
            0 => "nothing else".to_owned(),
            1..=SHOWN => rows.join(", "),
            all => format!("{} and {} more", rows[..SHOWN].join(", "), all - SHOWN),
        }
    };
    Err(format!("found {}, expected {}", only(&found, &expected), only(&expected, &found)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_numbers_have_the_same_canonical_form() {
        let exact = |text: &str| canonical(text, Exactness::Whole);
        assert_eq!(
            exact(r#"1.50 "1.50" [2.0,-0.0] 1.0E3 true null -12e-3"#),
            r#"1.5 "1.50" [2,0] 1000 true null -0.012"#
        );
        assert_eq!(exact("12345678901234567890.1234567890"), "12345678901234567890.123456789");
        assert_eq!(exact("US-ASCII column-expansion"), "US-ASCII column-expansion");
        assert_ne!(exact("0.30000000000000004"), exact("0.3"));
        assert_eq!(canonical("0.30000000000000004 12", Exactness::Double), "0.3 12");
    }

    #[test]
    fn fields_are_taken_apart_at_the_top() {
        let row = r#"{"a":1,"b":"x,\"y:","c":{"d":[1,2],"e":null},"f":null}"#;
        assert_eq!(fields(row).unwrap(), ["1", r#""x,\"y:""#, r#"{"d":[1,2],"e":null}"#, "null"]);
        assert_eq!(fields("{}").unwrap(), Vec::<String>::new());
    }
}
