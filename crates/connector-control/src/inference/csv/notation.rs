//! Infers the null markers and the decimal separator of CSV files, and detects numbers that remain strings.
//!
//! A marker counts only in a column whose other values have a type, because `NA` is also the code of Namibia. A separator
//! counts only if some value rules out the other one, because `1,500` has two values. Groups of digits count only in
//! a column that also has a fraction, because `103,104,105` may be a list or an identifier.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::formats::{CSV_DECIMAL_SEPARATOR, CSV_NULL_MARKERS};
use weir_formats::numbers::DecimalSeparator;
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

use super::dialect::DELIMITER;
use crate::inference::column_type::{ColumnType, OnConflict};
use crate::inference::{is_overridden, scalars};

/// The characters that occur in formatted numbers, but not in other strings of digits such as versions.
const NOTATION_MARKS: [char; 6] = [',', '%', '$', '€', '£', '¥'];

/// The number of distinct fractions of a column whose spellings are compared.
const SPELLINGS_MAX: usize = 256;

/// The markers that a table sets, or else the usual ones.
pub(super) struct NullMarkers<'t>(Option<&'t str>);

impl<'t> NullMarkers<'t> {
    pub(super) fn of(table: &'t ConnectorSpec) -> Self {
        Self(table.text(CSV_NULL_MARKERS))
    }

    pub(super) fn contains(&self, value: &str) -> bool {
        match self.0 {
            Some(markers) => markers.split(';').any(|marker| marker == value),
            None => scalars::is_null_marker(value),
        }
    }
}

/// The notations that the values of a column have had.
#[derive(Clone, Debug, Default)]
pub(super) struct Notation {
    pub(super) null_markers: BTreeSet<String>,
    /// The type with each of [`DecimalSeparator::ALL`].
    by_separator: [ColumnType; 2],
    /// The first number that is not in plain notation.
    formatted_number: Option<String>,
    /// The first number, such as `1.500`, that has another value with each separator.
    ambiguous_number: Option<String>,
    /// The first value that is no kind of number.
    other_string: Option<String>,
    /// The number of numbers, minus the number of other strings.
    surplus_numbers: i64,
    /// Whether a value such as `007` shows that the numbers are codes.
    has_codes: bool,
    /// Whether some value has a fraction, with each of [`DecimalSeparator::ALL`].
    has_fraction: [bool; 2],
    /// Whether some value is not an IPv4 address.
    has_non_address: bool,
    /// Whether some value is an integer in plain notation.
    has_integer: bool,
    /// Whether some ambiguous number ends with a zero, as `1.500` does.
    has_padded_group: bool,
    /// The length with which each fraction was first written, by its digits without trailing zeros.
    spellings: BTreeMap<String, usize>,
    /// The first evidence that the numbers may be codes or versions, as a clause.
    code_evidence: Option<String>,
}

impl Notation {
    /// Adds a value that is not NULL.
    pub(super) fn add(&mut self, value: &str) -> Result<()> {
        let number = scalars::of_number(value);
        self.has_codes |= number == Some(ColumnType::String);
        let own = number.filter(|number| *number != ColumnType::String);
        let converted = DecimalSeparator::ALL.map(|separator| separator.to_plain(value));
        if converted.iter().all(Option::is_some) && converted[0] != converted[1] {
            self.ambiguous_number.get_or_insert_with(|| value.to_owned());
            self.has_padded_group |= value.ends_with('0');
        }
        self.has_integer |= matches!(own, Some(ColumnType::Integer { .. }));
        if self.code_evidence.is_none() && matches!(own, Some(ColumnType::Fraction { .. })) {
            self.code_evidence = self.examine_spelling(value);
        }
        for (has_fraction, plain) in self.has_fraction.iter_mut().zip(&converted) {
            *has_fraction |= plain.as_ref().is_some_and(|plain| plain.contains('.'));
        }
        self.has_non_address = self.has_non_address || value.parse::<Ipv4Addr>().is_err();
        self.surplus_numbers += if own.is_some() { 1 } else { -1 };
        if own.is_none() && (converted.iter().any(Option::is_some) || is_formatted_number(value)) {
            self.formatted_number.get_or_insert_with(|| value.to_owned());
        } else if own.is_none() {
            self.other_string.get_or_insert_with(|| value.to_owned());
        }
        for ((column, plain), separator) in self.by_separator.iter_mut().zip(converted).zip(DecimalSeparator::ALL) {
            let is_foreign = separator == DecimalSeparator::Comma && value.contains('.');
            let number = plain.map_or_else(|| own.clone().filter(|_| !is_foreign), |plain| scalars::of_number(&plain));
            column.merge(number.unwrap_or(ColumnType::String), OnConflict::UseString)?;
        }
        Ok(())
    }

    /// Returns why a number in plain notation may be a code or a version.
    fn examine_spelling(&mut self, value: &str) -> Option<String> {
        if value.contains(['e', 'E']) {
            // Programs print an exponent with a sign, or after a fraction.
            return (!value.contains(['.', '+', '-'])).then(|| format!("'{value:.40}' may be a code"));
        }
        let shortest = value.trim_end_matches('0');
        if !value.contains('.') || shortest.ends_with('.') {
            return None;
        }
        if self.spellings.len() < SPELLINGS_MAX {
            self.spellings.entry(shortest.to_owned()).or_insert(value.len());
        }
        let length = *self.spellings.get(shortest).filter(|length| **length != value.len())?;
        let first = format!("{shortest:0<length$}");
        Some(format!("'{first:.40}' and '{value:.40}' may be different versions"))
    }

    /// Returns a warning if reading the column `name` as numbers of `sql_type` may be a mistake.
    pub(super) fn code_warning(&self, name: &str, sql_type: &ColumnType) -> Option<String> {
        Some(format!(
            "column {name} is read as numbers, but {}; set 'fields.{name}.type' to 'STRING' or '{sql_type}' to decide",
            self.code_evidence.as_ref()?
        ))
    }

    /// Returns a value such as `1.500` if the points in a column of plain numbers may separate thousands. Between commas that is
    /// likely only beside an integer, because a program that prints the fraction `1.500` also prints `980.000`.
    fn possible_thousands(&self, has_other_delimiter: bool) -> Option<&str> {
        let is_open = self.formatted_number.is_none() && DecimalSeparator::ALL.into_iter().all(|any| self.fits(any));
        let is_likely = has_other_delimiter || (self.has_integer && self.has_padded_group);
        self.ambiguous_number.as_deref().filter(|_| is_open && is_likely)
    }

    fn fits(&self, separator: DecimalSeparator) -> bool {
        self.other_string.is_none()
            && self.has_non_address
            && !matches!(self.by_separator[separator as usize], ColumnType::String | ColumnType::Unknown)
    }

    /// Returns whether the values are numbers only if their marks separate thousands, and no fraction confirms that.
    fn has_only_groups(&self) -> bool {
        let fits = DecimalSeparator::ALL.map(|separator| self.fits(separator));
        let is_unconfirmed = |separator: usize| fits[separator] && !self.has_fraction[separator];
        self.formatted_number.is_some() && fits[0] != fits[1] && (0..2).any(is_unconfirmed)
    }

    /// Returns whether all values have the form of numbers with some separator.
    pub(super) fn is_numeric(&self) -> bool {
        self.other_string.is_none()
            && self.by_separator.iter().any(|column| !matches!(column, ColumnType::String | ColumnType::Unknown))
    }

    /// Returns a warning if the STRING column `name` seems to have numbers.
    pub(super) fn warning(&self, name: &str) -> Option<String> {
        let value = match &self.other_string {
            Some(other) => (self.surplus_numbers > 0).then_some(other),
            None => self.formatted_number.as_ref(),
        };
        let value = value.filter(|_| !self.has_codes && self.has_non_address)?;
        let remedy = match DecimalSeparator::ALL.map(|separator| self.fits(separator)) {
            [true, true] => format!("set '{CSV_DECIMAL_SEPARATOR}' to '.' or ',' to decide what it means"),
            [true, false] => format!("set '{CSV_DECIMAL_SEPARATOR}' = '.' to read them as numbers"),
            [false, true] => format!("set '{CSV_DECIMAL_SEPARATOR}' = ',' to read them as numbers"),
            [false, false] if self.other_string.is_some() => "convert them with TRY_CAST".to_owned(),
            [false, false] => "convert them with REPLACE and CAST".to_owned(),
        };
        if self.has_only_groups() {
            return Some(format!(
                "column {name} is read as STRING because '{value:.40}' may be a number, a list or an identifier; {remedy}"
            ));
        }
        Some(format!(
            "column {name} is read as STRING because of the value '{value:.40}', so its numbers are compared as strings; {remedy}"
        ))
    }
}

/// Chooses the decimal separator, adds it to `schema`, and gives the columns that have it their types.
pub(super) fn choose_types(
    columns: &[Notation],
    names: &[String],
    types: &mut [ColumnType],
    table: &ConnectorSpec,
    schema: &mut FileSchema,
) {
    let evidence = || columns.iter().filter(|column| !column.has_only_groups());
    let requires = |separator, other| evidence().any(|column| column.fits(separator) && !column.fits(other));
    // Between commas, a quoted `1,5` is as likely to be a list.
    let has_other_delimiter =
        table.text(DELIMITER).or(schema.options.get(DELIMITER).map(String::as_str)).is_some_and(|text| text != ",");
    let detected = match (
        requires(DecimalSeparator::Point, DecimalSeparator::Comma),
        requires(DecimalSeparator::Comma, DecimalSeparator::Point),
    ) {
        (true, false) => Some(DecimalSeparator::Point),
        (false, true) if has_other_delimiter => Some(DecimalSeparator::Comma),
        _ => None,
    };
    // A decimal point in one column says little about `1,500` in another, which is often a matter of who typed it.
    let is_needed = |separator: &DecimalSeparator| {
        let is_decided = |column: &Notation| !DecimalSeparator::ALL.into_iter().all(|any| column.fits(any));
        evidence().any(|column| column.formatted_number.is_some() && column.fits(*separator) && is_decided(column))
    };
    let declared = DecimalSeparator::of(table, CSV_DECIMAL_SEPARATOR);
    let Some(separator) = declared.or(detected.filter(is_needed)) else {
        // A number such as `0.5` in another column shows that the file has decimal points.
        let open = columns
            .iter()
            .zip(names)
            .filter(|(_, name)| detected != Some(DecimalSeparator::Point) && !is_overridden(table, name));
        schema.warnings.extend(open.filter_map(|(column, name)| {
            Some(format!(
                "the value '{}' of column {name} is read as a fraction, but its point may separate thousands; set \
                 '{CSV_DECIMAL_SEPARATOR}' to '.' for fractions, or to ',' for thousands",
                column.possible_thousands(has_other_delimiter)?
            ))
        }));
        return;
    };
    let symbol = separator.symbol();
    schema.options.insert(CSV_DECIMAL_SEPARATOR.to_owned(), symbol.to_string());
    let has_numbers = |column: &Notation| column.fits(separator) && (declared.is_some() || !column.has_only_groups());
    for ((column, name), chosen) in columns.iter().zip(names).zip(types).filter(|((column, _), _)| has_numbers(column))
    {
        chosen.clone_from(&column.by_separator[separator as usize]);
        let is_open = declared.is_none() && DecimalSeparator::ALL.into_iter().all(|any| column.fits(any));
        if let Some(value) = column.ambiguous_number.as_ref().filter(|_| is_open) {
            schema.warnings.push(format!(
                "the value '{value}' of column {name} is read with the decimal separator '{symbol}' of other columns; set \
                 '{CSV_DECIMAL_SEPARATOR}' to decide"
            ));
        }
    }
}

/// Returns a number in plain notation, with whichever separator it has.
pub(super) fn as_plain_number(value: &str) -> Option<String> {
    DecimalSeparator::ALL.into_iter().find_map(|separator| separator.to_plain(value))
}

fn is_formatted_number(value: &str) -> bool {
    let is_numeric = |character: char| {
        character.is_ascii_digit()
            || NOTATION_MARKS.contains(&character)
            || matches!(character, '.' | '-' | '(' | ')' | ' ' | '\u{a0}')
    };
    // With a fraction, a number may have spaces between its groups.
    let has_spaced_groups = value.contains(' ') && DecimalSeparator::Point.to_plain(&format!("{value}.0")).is_some();
    (has_spaced_groups || value.contains(NOTATION_MARKS))
        && value.bytes().any(|byte| byte.is_ascii_digit())
        && value.chars().all(is_numeric)
}
