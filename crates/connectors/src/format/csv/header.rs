//! Checks the header line of a CSV file. Unless it names all columns, they are matched by position, and the names are
//! used only to detect mistakes.

use weir_connector_kinds::file_schema::{csv_column_names, csv_field_order};
use weir_formats::charset::Charset;
use weir_types::{Code, Error, Result};

use super::super::csv_fields::Marks;
use super::text;

const EMPTY_HEADER: &str = "the first line of a CSV file has only empty fields and is skipped as its header, so a header after \
    it is read as a row; set 'csv.ignore-empty-rows' to 'true' to skip empty rows before the header";
const MISPLACED_COLUMN: &str = "the header of a CSV file names a column of the table at another position; columns are matched \
    by position, so declare them in the order of the file";

/// Checks the headers of a table's files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeaderCheck {
    pub(super) marks: Marks,
    pub(super) ignore_empty_rows: bool,
    /// Whether the header must have the names of the columns.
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

    /// Returns the column of each field, if the header names all columns in another order or among other fields.
    pub(crate) fn field_order(self, header: &[u8], columns: &[String]) -> Option<Vec<usize>> {
        let order = csv_field_order(&self.names(header)?, columns)?;
        (!self.is_strict || order.len() == columns.len()).then_some(order)
    }

    /// Compares a header with the table's column names. Returns a warning for a likely mismatch.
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
        Some((name, column)) => {
            Err(Error::new(Code::MalformedRecord, "the header differs from the columns of the table")
                .with_detail(format!("It has {name:.100} in place of {column}."))
                .with_hint(
                    "Read such files separately, or set 'csv.strict' = 'false' to match columns by position only.",
                ))
        }
        None => Ok(()),
    }
}
