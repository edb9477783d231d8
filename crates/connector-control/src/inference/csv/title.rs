//! Recognises the lines that precede the header of a CSV file: Excel's `sep=;`, and the title of a report.
//!
//! Only the first is skipped without being asked for, because a title may also be a damaged record.

use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::formats::CSV_SKIP_LINES;
use weir_types::{Code, Error, Result};

use super::dialect::Record;
use crate::inference::sample::TextPrefix;

/// The maximum number of records in a title.
const TITLE_RECORDS_MAX: usize = 20;

/// Returns the delimiter that a first line such as `sep=;` declares.
pub(super) fn declared_separator(prefix: &TextPrefix) -> Option<u8> {
    let line = prefix.text.split(['\n', '\r']).next()?.trim_matches('"');
    match line.as_bytes().split_last()? {
        (separator, name) if name.eq_ignore_ascii_case(b"sep=") => Some(*separator),
        _ => None,
    }
}

/// Checks that a later file declares its separator if the first one does, because its first line is skipped too.
pub(super) fn check_separator_line(prefix: &TextPrefix, schema: &FileSchema) -> Result<()> {
    if !schema.options.contains_key(CSV_SKIP_LINES) || declared_separator(prefix).is_some() {
        return Ok(());
    }
    Err(Error::new(Code::MalformedRecord, "it lacks the line sep= with which the first file begins")
        .with_hint("Select files of one kind with a pattern."))
}

/// Returns the number of lines before the first record that names all of `width` columns, unless that is the first record. The
/// first column, which may be an index, needs no name.
pub(super) fn lines_before_header(records: impl Iterator<Item = Result<Record>>, width: usize) -> Option<u64> {
    let is_header = |record: &Record| {
        record.has_width(width) && record.fields.iter().take(width).skip(1).all(|field| !field.trim().is_empty())
    };
    let records = records.take(TITLE_RECORDS_MAX + 1).enumerate();
    let (index, header) =
        records.filter_map(|(index, record)| Some((index, record.ok()?))).find(|(_, record)| is_header(record))?;
    (index > 0 && width > 1).then(|| header.line - 1)
}
