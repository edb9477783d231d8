//! Matches the header line of a CSV file with the columns of a table.
//!
//! Fields are matched by name unless the header lacks a column and the records fit the table by position, because a
//! table may give the fields other names than the header does.

use std::collections::BTreeMap;

use weir_connector_kinds::file_schema::csv_column_names;
use weir_formats::charset::Charset;
use weir_types::{Code, Error, Result};

use super::super::csv_fields::Marks;
use super::text;

const EMPTY_HEADER: &str = "the first line of a CSV file has only empty fields and is skipped as its header, so a header after \
    it is read as a row; set 'csv.ignore-empty-rows' to 'true' to skip empty rows before the header";
const MISPLACED_COLUMN: &str = "the header of a CSV file names a column of the table at another position; columns are matched \
    by position, so declare them in the order of the file";

const ABSENT_COLUMNS: &str = "the header of a CSV file lacks columns of the table, which are read as NULL";
const NEW_FIELDS: &str = "the header of a CSV file has fields that the table lacks, which are ignored; to read them, add \
    columns with their names";

/// The match of a header's fields with the columns of the same names.
#[derive(Debug)]
pub(crate) struct NameMatch {
    /// The column of each field. A field that the table lacks has an index beyond its columns.
    pub(crate) order: Vec<usize>,
    /// Whether the match is void if the records have a field for each column, as below a header that omits a name.
    pub(crate) is_tentative: bool,
    /// A warning, and the names that it concerns.
    pub(crate) warning: Option<(&'static str, String)>,
}

/// Checks the headers of a table's files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeaderCheck {
    pub(super) marks: Marks,
    pub(super) ignore_empty_rows: bool,
    /// Whether the columns have the names of the fields, so that they are never matched by position.
    pub(super) is_strict: bool,
    pub(super) charset: Charset,
}

impl HeaderCheck {
    /// Returns whether `record` is an empty row to skip before the header.
    pub(crate) fn precedes_header(self, record: &[u8]) -> bool {
        self.ignore_empty_rows && self.is_empty_row(record)
    }

    fn is_empty_row(self, record: &[u8]) -> bool {
        text(record, self.charset).is_ok_and(|record| self.marks.is_empty_row(&record))
    }

    /// Matches the fields of a header with columns by name. Returns `None` if they are to be matched by position.
    pub(crate) fn match_names(self, header: &[u8], columns: &[String]) -> Option<NameMatch> {
        let written = self.names(header)?;
        let mut names = csv_column_names(&written);
        let mut absent: BTreeMap<String, usize> = columns.iter().map(|column| column.to_lowercase()).zip(0..).collect();
        let mut order = Vec::from_iter(names.iter().map(|name| absent.remove(name).unwrap_or(columns.len())));
        let is_unknown = |column: usize| column == columns.len();
        if absent.len() == columns.len() {
            return None;
        }
        let is_complete = absent.is_empty();
        if !is_complete && !self.is_strict && order.len() == columns.len() {
            return None;
        }
        let has_trailing_delimiter = written.last()?.is_empty() && is_unknown(*order.last()?);
        if has_trailing_delimiter {
            order.pop();
            names.pop();
        }
        let unknown = names.iter().zip(&order).filter(|(_, column)| is_unknown(**column));
        let unknown = Vec::from_iter(unknown.map(|(name, _)| name.as_str()));
        let is_in_place = order.iter().enumerate().all(|(field, column)| field == *column || is_unknown(*column));
        // Another name at the position of a column is more likely to be a new name than a new field.
        let may_be_renamed = if self.is_strict { order.len() == columns.len() } else { order.len() <= columns.len() };
        if !is_complete && !unknown.is_empty() && is_in_place && may_be_renamed {
            return None;
        }
        let absent = Vec::from_iter(absent.values().map(|column| columns[*column].as_str())).join(", ");
        let unknown = unknown.join(", ");
        let warning = match (is_complete, unknown.is_empty()) {
            (true, true) => None,
            (true, false) => self.is_strict.then(|| (NEW_FIELDS, format!("has {unknown:.500}"))),
            (false, true) => Some((ABSENT_COLUMNS, format!("lacks {absent:.500}"))),
            (false, false) => Some((ABSENT_COLUMNS, format!("lacks {absent:.500}, but has {unknown:.500}"))),
        };
        Some(NameMatch { order, is_tentative: !is_complete && !self.is_strict, warning })
    }

    /// Returns whether a record has `width` fields, counting an empty one after a trailing delimiter.
    pub(crate) fn has_width(self, record: &[u8], width: usize) -> bool {
        self.names(record).is_some_and(|fields| fields.len() == width)
    }

    /// Checks a header whose fields are matched by position. Returns a warning for a likely mismatch.
    ///
    /// # Errors
    /// `MALFORMED_RECORD` if the header has two of the columns in the opposite order, or if the check is strict and
    /// any name differs.
    pub(crate) fn check(self, header: &[u8], columns: &[String]) -> Result<Option<&'static str>> {
        if self.is_empty_row(header) {
            return Ok(Some(EMPTY_HEADER));
        }
        let Some(names) = self.names(header) else { return Ok(None) };
        if self.is_strict {
            return check_equal(&csv_column_names(&names), columns).map(|()| None);
        }
        // For each column that the header names: its position in the table and in the file.
        let position = |(index, column): (usize, &String)| {
            let column = column.to_lowercase();
            let is_in_place = names.get(index) == Some(&column);
            Some((index, if is_in_place { index } else { names.iter().position(|name| *name == column)? }))
        };
        let positions: Vec<(usize, usize)> = columns.iter().enumerate().filter_map(position).collect();
        if positions.is_sorted_by_key(|(_, in_file)| in_file) {
            return Ok(positions.iter().any(|(in_table, in_file)| in_table != in_file).then_some(MISPLACED_COLUMN));
        }
        Err(Error::new(Code::MalformedRecord, "the column order of the file differs from that of the table")
            .with_detail(format!("The first line has {}; the table has {}.", names.join(", "), columns.join(", ")))
            .with_hint("Declare the columns in the order of the file, or give all of them the names in its header."))
    }

    /// Returns the lower-cased names in a header, or `None` if it cannot be parsed.
    fn names(self, header: &[u8]) -> Option<Vec<String>> {
        let mut names = Vec::new();
        let parsed = self.marks.fields(&text(header, self.charset).ok()?, &mut String::new(), |_, name| {
            names.push(name.trim().to_lowercase());
            Ok(())
        });
        parsed.is_ok().then_some(names)
    }
}

/// Checks that the lower-cased names of a header are those of the columns.
fn check_equal(names: &[String], columns: &[String]) -> Result<()> {
    match names.iter().zip(columns).find(|(name, column)| **name != column.to_lowercase()) {
        Some((name, column)) => Err(Error::new(
            Code::MalformedRecord,
            "the header differs from the columns of the table",
        )
        .with_detail(format!("It has {name:.100} in place of {column}."))
        .with_hint(if names.len() == columns.len() {
            "If the column was renamed, set 'csv.strict' = 'false' to match such a header by position. Otherwise, \
                     add the new column to the table."
        } else {
            "Check that the file has a header and the table's delimiter, or read it with another table."
        })),
        None => Ok(()),
    }
}
