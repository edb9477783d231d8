//! Detects a column of numbers that is inferred as STRING, whose values would be compared in the wrong order.
//!
//! The type is not guessed: `NA` is also the code of Namibia, and `1,500` has two values.

use super::NULL_LITERAL;
use crate::inference::column_type::ColumnType;
use crate::inference::scalars;

/// The strings that R, spreadsheets and databases write for a missing value.
const NULL_MARKERS: [&str; 10] = ["NA", "N/A", "#N/A", "NULL", "None", "nil", "\\N", "-", "?", "."];
/// The characters that occur in formatted numbers, but not in other strings of digits such as versions.
const NOTATION_MARKS: [char; 6] = [',', '%', '$', '€', '£', '¥'];

/// The kinds of values that a column has had.
#[derive(Clone, Debug, Default)]
pub(super) struct StringNumbers {
    has_numbers: bool,
    has_other_strings: bool,
    null_marker: Option<String>,
    formatted_number: Option<String>,
}

impl StringNumbers {
    pub(super) fn add(&mut self, value: &str) {
        let value = value.trim();
        if self.has_other_strings || value.is_empty() {
            return;
        }
        if scalars::of_number(value).is_some_and(|number| number != ColumnType::String) {
            self.has_numbers = true;
        } else if NULL_MARKERS.iter().any(|marker| marker.eq_ignore_ascii_case(value)) {
            self.null_marker.get_or_insert_with(|| value.to_owned());
        } else if is_formatted_number(value) {
            self.has_numbers = true;
            self.formatted_number.get_or_insert_with(|| value.to_owned());
        } else {
            self.has_other_strings = true;
        }
    }

    /// Returns a warning if the column `name` seems to have numbers, although some of its values are strings.
    pub(super) fn warning(&self, name: &str) -> Option<String> {
        if !self.has_numbers || self.has_other_strings {
            return None;
        }
        let (value, remedy) = match (&self.formatted_number, &self.null_marker) {
            (Some(number), _) => (number, "convert them with REPLACE and CAST".to_owned()),
            (None, Some(marker)) => (marker, format!("set '{NULL_LITERAL}' = '{marker}' to read that value as NULL")),
            (None, None) => return None,
        };
        Some(format!(
            "column {name} is read as STRING because of the value '{value:.40}', so its numbers are compared as strings; {remedy}"
        ))
    }
}

fn is_formatted_number(value: &str) -> bool {
    let is_numeric = |character: char| {
        character.is_ascii_digit()
            || NOTATION_MARKS.contains(&character)
            || matches!(character, '.' | '-' | ' ' | '\u{a0}')
    };
    value.contains(NOTATION_MARKS) && value.bytes().any(|byte| byte.is_ascii_digit()) && value.chars().all(is_numeric)
}
