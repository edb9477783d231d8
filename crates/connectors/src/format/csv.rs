//! The `csv` format, following RFC 4180. Quoted fields may contain delimiters, line breaks and doubled quotes. Columns
//! are matched by position, unless a [header] names them.

mod ambiguity;
pub(crate) mod header;
pub(super) mod null_literal;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, StringArray};
use arrow_schema::{DataType, SchemaRef};
use weir_connector_kinds::formats::{
    CSV_CHARSET, CSV_DATE_ORDER, CSV_DECIMAL_SEPARATOR, CSV_NULL_MARKERS, CSV_SKIP_LINES, CSV_STRICT, csv_character,
};
use weir_dataflow::element::RowOp;
use weir_formats::charset::Charset;
use weir_formats::dates::DateOrder;
use weir_formats::numbers::DecimalSeparator;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use self::ambiguity::{Ambiguity, PendingWarnings};
use self::header::HeaderCheck;
use self::null_literal::{NullLiteral, NullMatch};
use super::columns::Values;
use super::csv_fields::Marks;
use super::row_filter::{Demand, Verdict};
use super::rows::{Decoder, Misfits, Read, Rows};
use super::{Column, DecodeError, Encode, Records, check_types, csv_lines, is_scalar, strict, written};

/// The option that skips malformed records.
pub(crate) const IGNORE_ERRORS: &str = "csv.ignore-parse-errors";

const SKIPPED_LINES: &str = "a malformed CSV record of several lines was skipped; if it lacks a closing quote, the records \
    in those lines were skipped with it";

/// The options for reading and writing CSV.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CsvOptions {
    pub(crate) marks: Marks,
    /// The separator between the elements of an ARRAY or the fields of a ROW within one CSV field.
    element_delimiter: u8,
    /// The string that represents NULL. Without one, an empty field is NULL, except in a STRING column.
    null_literal: Option<NullLiteral>,
    /// The strings that are NULL in the columns that cannot hold them.
    null_markers: Vec<String>,
    /// Set if numbers may have regional notations.
    decimal_separator: Option<DecimalSeparator>,
    /// An empty field is NULL in a STRING column too, even in quotes.
    empty_string_as_null: bool,
    /// Records whose fields are all empty are skipped.
    ignore_empty_rows: bool,
    /// An ARRAY of strings in braces is read as PostgreSQL writes it.
    postgresql_arrays: bool,
    /// The null literal is NULL even if it is quoted or escaped.
    allow_quoted_nulls: bool,
    /// A record may end with a delimiter.
    allow_trailing_delimiter: bool,
    /// The first line names the columns and is not a record.
    ignore_first_line: bool,
    /// See [`CSV_SKIP_LINES`].
    title_lines: u64,
    /// See [`CSV_STRICT`].
    is_strict: bool,
    charset: Charset,
    /// Set if dates may have regional notations.
    date_order: Option<DateOrder>,
}

impl CsvOptions {
    pub(crate) fn new(spec: &ConnectorSpec) -> Result<Self> {
        let marks = Marks::of(spec)?;
        let null_literal = spec.text("csv.null-literal");
        Ok(Self {
            marks,
            element_delimiter: csv_character(spec, "csv.array-element-delimiter")?.unwrap_or(b';'),
            null_literal: null_literal.map(|text| NullLiteral::new(text, marks)),
            null_markers: spec
                .text(CSV_NULL_MARKERS)
                .into_iter()
                .flat_map(|all| all.split(';'))
                .map(str::to_owned)
                .collect(),
            decimal_separator: DecimalSeparator::of(spec, CSV_DECIMAL_SEPARATOR),
            empty_string_as_null: spec.boolean("csv.empty-string-as-null", false)?,
            ignore_empty_rows: Ambiguity::EmptyRow.is_enabled(spec)?,
            postgresql_arrays: Ambiguity::Braces.is_enabled(spec)?,
            allow_quoted_nulls: Ambiguity::QuotedNull.is_enabled(spec)?,
            allow_trailing_delimiter: Ambiguity::TrailingDelimiter.is_enabled(spec)?,
            ignore_first_line: spec.boolean("csv.ignore-first-line", false)?,
            title_lines: spec.integer(CSV_SKIP_LINES, 0)?,
            is_strict: spec.boolean(CSV_STRICT, false)?,
            charset: Charset::of(spec, CSV_CHARSET)?,
            date_order: DateOrder::of(spec, CSV_DATE_ORDER),
        })
    }

    /// Returns the header check, if files start with a header.
    pub(crate) fn header(&self) -> Option<HeaderCheck> {
        self.ignore_first_line.then_some(HeaderCheck {
            marks: self.marks,
            ignore_empty_rows: self.ignore_empty_rows,
            is_strict: self.is_strict,
            charset: self.charset,
        })
    }

    /// Returns the line with which a written file begins, which is empty unless the table's files have a header.
    pub(crate) fn header_line(&self, schema: &SchemaRef) -> Result<Vec<u8>> {
        if self.title_lines > 0 {
            return Err(Error::invalid(format!("a table with '{CSV_SKIP_LINES}' cannot be written"))
                .with_detail("It would skip the first rows of the written files.")
                .with_hint("Write to a table without that option."));
        }
        let mut line = Records::default();
        if self.ignore_first_line {
            let names = schema.fields().iter().map(|field| field.name().as_str());
            let columns = names.map(|name| (name, Arc::new(StringArray::from(vec![name])) as ArrayRef));
            let row = RecordBatch::try_from_iter(columns)
                .map_err(|error| Error::internal("could not build a CSV header").with_detail(error.to_string()))?;
            self.write(&row, None, &mut line)?;
        }
        Ok(line.bytes)
    }

    /// Appends one line per row, in the table's character set.
    fn write(&self, rows: &RecordBatch, null: Option<&NullLiteral>, out: &mut Records) -> Result<()> {
        if self.charset == Charset::Utf8 {
            return csv_lines::write(rows, self.marks, null, out);
        }
        let mut lines = Records::default();
        csv_lines::write(rows, self.marks, null, &mut lines)?;
        for line in lines.iter().map(String::from_utf8_lossy) {
            let start = out.bytes.len();
            self.charset.encode(&line, &mut out.bytes);
            let written = self.charset.decode(&out.bytes[start..]).unwrap_or_default();
            if let Some((lost, _)) = line.chars().zip(written.chars()).find(|(given, written)| given != written) {
                return Err(Error::invalid(format!("the character '{lost}' is not in the table's character set"))
                    .with_hint(format!("Remove '{CSV_CHARSET}' to write UTF-8.")));
            }
            out.end_line(start);
        }
        Ok(())
    }

    /// Appends a value that is not in its column's standard notation. Returns `false` if it has no other one either.
    #[cold]
    fn push_regional(&self, column: &mut Column, text: &str) -> bool {
        column.push_regional_date(text, self.date_order)
    }

    /// Appends a value that is in its column's standard notation, or is a number with the table's decimal separator.
    #[inline(always)]
    fn push_text(&self, column: &mut Column, text: &str) -> bool {
        match self.decimal_separator.filter(|_| column.data_type().is_numeric()) {
            Some(separator) => column.push_text(separator.to_plain(text).as_deref().unwrap_or(text)),
            None => column.push_text(text),
        }
    }

    /// Returns whether a value that does not fit its column is NULL: it is a null marker, or the query does not read it.
    fn is_null_misfit(&self, column: &Column, text: &str) -> bool {
        (column.demand == Demand::Never && column.is_nullable())
            || self.null_markers.iter().any(|marker| marker == text.trim())
    }

    /// Determines whether a field represents NULL. Only strings and arrays can be empty, and spaces are significant
    /// only in strings.
    #[inline(always)]
    fn match_null(&self, column: &Column, written: &str, text: &str) -> NullMatch {
        let null = self.null_literal.as_ref();
        if column.is_text() {
            if self.empty_string_as_null && text.is_empty() {
                return NullMatch::Null;
            }
            return null.map_or(NullMatch::Value, |null| null.compare(written, text));
        }
        if null.is_none() && text.as_bytes().first().is_some_and(u8::is_ascii_digit) {
            return NullMatch::Value;
        }
        let text = text.trim();
        if text.is_empty() && !matches!(column.values, Values::Lists(..)) {
            return NullMatch::Null;
        }
        null.map_or(NullMatch::Value, |null| null.compare(written.trim(), text))
    }
}

/// Decodes the characters of a record.
fn text(record: &[u8], charset: Charset) -> Result<Cow<'_, str>, DecodeError> {
    if charset != Charset::Utf8 {
        let undefined = || DecodeError::of(format!("the data has a byte that '{CSV_CHARSET}' does not define"));
        return charset.decode_exactly(record).ok_or_else(undefined);
    }
    let hint =
        "If it comes from Windows or Excel, set 'csv.charset' = 'windows-1252'. Convert other encodings with `iconv`.";
    super::json::text(record).map(Cow::Borrowed).map_err(|flaw| flaw.with_hint(hint))
}

/// Returns whether CSV can represent `data_type`.
fn has_type(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(element) => is_scalar(element.data_type()),
        DataType::Struct(fields) => !fields.is_empty() && fields.iter().all(|field| is_scalar(field.data_type())),
        other => is_scalar(other),
    }
}

/// Creates a CSV decoder for a table.
///
/// # Errors
/// `UNSUPPORTED` if CSV cannot represent a column.
pub(crate) fn decoder(spec: &ConnectorSpec, schema: SchemaRef, options: &CsvOptions) -> Result<Decoder> {
    check_types("csv", &schema, has_type)?;
    if schema.fields().is_empty() {
        return Err(Error::internal("a CSV table was planned without its columns"));
    }
    let Marks { delimiter, quote, escape, .. } = options.marks;
    let null = options.null_literal.as_ref().and_then(|null| null.text.bytes().next_back());
    let mut meant = [Some(delimiter), quote, escape, null].into_iter().flatten();
    let has_plain_integers = !meant.any(|byte| byte.is_ascii_digit() || byte == b'-');
    let warnings = PendingWarnings::new(spec, options);
    let lines = Lines {
        options: options.clone(),
        has_plain_integers,
        warnings,
        field_order: Vec::new(),
        absent_columns: Vec::new(),
        column_count: schema.fields().len(),
        unescaped: String::new(),
    };
    let mut decoder = Decoder::new(spec, Some(IGNORE_ERRORS), schema, Box::new(lines))?;
    if options.is_strict {
        decoder.make_strict(&serde_json::Value::Null);
    }
    Ok(decoder)
}

/// The reader of CSV records.
struct Lines {
    options: CsvOptions,
    /// Whether the integer fast path is safe, because no integer can contain a delimiter, quote or escape, or equal the
    /// null literal.
    has_plain_integers: bool,
    warnings: PendingWarnings,
    /// The column of each field, or empty if the fields are in the order of the columns. A field that the table lacks has an index
    /// beyond its columns.
    field_order: Vec<usize>,
    /// The columns that `field_order` omits, which are NULL.
    absent_columns: Vec<usize>,
    column_count: usize,
    unescaped: String,
}

impl Lines {
    #[inline(always)]
    fn column_of(&self, field: usize) -> usize {
        if self.field_order.is_empty() { field } else { self.field_order.get(field).copied().unwrap_or(usize::MAX) }
    }

    /// Returns the number of fields that a record must have.
    #[inline(always)]
    fn width(&self) -> usize {
        if self.field_order.is_empty() { self.column_count } else { self.field_order.len() }
    }

    /// Appends the row of a record, unless the record is to be skipped.
    #[inline(always)]
    fn read_decoded(&mut self, record: &str, rows: &mut Rows) -> Result<(), DecodeError> {
        // Exports that were concatenated have a byte order mark at the start of each part.
        let record = record.strip_prefix('\u{feff}').unwrap_or(record);
        let marks = self.options.marks;
        let width = self.width();
        if width > 1 && record.trim_ascii().is_empty() && !record.as_bytes().contains(&marks.delimiter) {
            return Ok(());
        }
        if !marks.is_empty_row(record) {
            return self.push_row(record, rows);
        }
        if self.options.ignore_empty_rows {
            return Ok(());
        }
        self.warnings.raise(Ambiguity::EmptyRow, &mut rows.warnings);
        let hint = "To skip the empty rows of a spreadsheet, set 'csv.ignore-empty-rows' = 'true'.";
        self.push_row(record, rows).map_err(|flaw| flaw.with_hint(hint))
    }

    /// Appends a record's fields to the columns, ignoring extra fields. Returns the field count and whether the last
    /// field is empty.
    fn push_fields(&mut self, record: &str, rows: &mut Rows) -> Result<(usize, bool), DecodeError> {
        let marks = self.options.marks;
        let mut next = Some(0);
        let mut count = 0;
        let mut is_last_empty = false;
        rows.misfits.verdict = Verdict::Open;
        for column in &self.absent_columns {
            let hint = "The header of the file lacks this column. Declare it without NOT NULL, or correct its name.";
            rows.columns.all[*column].push_null().map_err(|flaw| flaw.with_hint(hint))?;
        }
        while let Some(start) = next {
            let mut column = rows.columns.all.get_mut(self.column_of(count));
            count += 1;
            if let Some(column) = column.as_mut().filter(|column| self.has_plain_integers && column.is_integer())
                && !(column.is_strict && strict::is_code(&record.as_bytes()[start..]))
                && let Some(behind) = column.push_small_integer(marks.integer(record, start))
            {
                column.apply_filter(&mut rows.misfits.verdict);
                (next, is_last_empty) = (behind, false);
                continue;
            }
            next = marks.field(record, start, &mut self.unescaped, |written, text| {
                is_last_empty = written.is_empty();
                let Some(column) = column else { return Ok(()) };
                if written.starts_with(' ') && self.warnings.contains(Ambiguity::LeadingSpace) && column.is_text() {
                    self.warnings.raise(Ambiguity::LeadingSpace, &mut rows.warnings);
                }
                if self.warnings.contains(Ambiguity::QuoteBetweenTabs) && written.starts_with('"') {
                    self.warnings.raise(Ambiguity::QuoteBetweenTabs, &mut rows.warnings);
                }
                match self.options.match_null(column, written, text) {
                    NullMatch::Value => {}
                    NullMatch::Quoted if can_be_value(column, text) => {
                        self.warnings.raise(Ambiguity::QuotedNull, &mut rows.warnings);
                        if self.options.allow_quoted_nulls {
                            return column.push_null();
                        }
                    }
                    NullMatch::Null | NullMatch::Quoted => return column.push_null(),
                }
                if column.push_utf8(text.as_bytes(), text.len(), rows.misfits.verdict)
                    || self.options.push_text(column, text)
                    || self.options.push_regional(column, text)
                {
                    column.apply_filter(&mut rows.misfits.verdict);
                    return Ok(());
                }
                if let Values::Lists(elements, _) = &column.values
                    && let Some(inner) = text.strip_prefix('{').and_then(|text| text.strip_suffix('}'))
                {
                    // Only a string can itself begin with a brace.
                    if self.options.postgresql_arrays || !elements.is_text() {
                        return push_postgresql_array(column, inner, &mut rows.misfits);
                    }
                    self.warnings.raise(Ambiguity::Braces, &mut rows.warnings);
                }
                push_parts(column, text, &self.options, &mut rows.misfits)
            })?;
        }
        Ok((count, is_last_empty))
    }

    /// Appends the row of a record.
    #[inline(always)]
    fn push_row(&mut self, record: &str, rows: &mut Rows) -> Result<(), DecodeError> {
        let ended = match self.push_fields(record, rows) {
            Ok((count, _)) if count == self.width() => return rows.end(RowOp::Insert),
            Ok((count, is_last_empty)) => self.end_uneven_row(record, count, is_last_empty, rows),
            Err(flaw) => Err(self.wrong_count(record, self.width()).unwrap_or(flaw)),
        };
        // The warning is reported only if the record is skipped; otherwise the job fails.
        if ended.is_err() && record.trim_end().contains(['\n', '\r']) {
            rows.warn_once(SKIPPED_LINES);
        }
        ended
    }

    /// Accepts or rejects a record whose field count differs from the table's column count.
    fn end_uneven_row(
        &mut self,
        record: &str,
        count: usize,
        is_last_empty: bool,
        rows: &mut Rows,
    ) -> Result<(), DecodeError> {
        let width = self.width();
        if self.has_trailing_delimiter(count, is_last_empty, width) {
            if self.warnings.contains(Ambiguity::TrailingDelimiter) {
                self.warnings.raise(Ambiguity::TrailingDelimiter, &mut rows.warnings);
            }
            return rows.end(RowOp::Insert);
        }
        // As in Flink, missing fields are NULL if the table ignores parse errors.
        let is_padded = count < width
            && (count..width).all(|field| {
                let column = rows.columns.all.get_mut(self.column_of(field));
                column.is_none_or(|column| rows.misfits.handle(column, "").is_ok())
            });
        if is_padded { rows.end(RowOp::Insert) } else { Err(self.count_differs(record, count, width)) }
    }

    /// Returns whether a record's only extra field comes from a trailing delimiter that the table allows.
    fn has_trailing_delimiter(&self, count: usize, is_last_empty: bool, width: usize) -> bool {
        self.options.allow_trailing_delimiter && count == width + 1 && is_last_empty
    }

    /// Returns an error if the record has the wrong number of fields. This is more helpful than the type error of a
    /// shifted value.
    #[cold]
    fn wrong_count(&mut self, record: &str, width: usize) -> Option<DecodeError> {
        let marks = self.options.marks;
        let mut count = 0;
        let mut is_last_empty = false;
        let counted = marks.fields(record, &mut self.unescaped, |written, _| {
            count += 1;
            is_last_empty = written.is_empty();
            Ok(())
        });
        let is_wrong = counted.is_ok() && count != width && !self.has_trailing_delimiter(count, is_last_empty, width);
        is_wrong.then(|| self.count_differs(record, count, width))
    }

    fn count_differs(&self, record: &str, fields: usize, width: usize) -> DecodeError {
        let origin = if self.field_order.is_empty() { "table" } else { "header" };
        count_differs(record, fields, (origin, width), self.options.marks.delimiter)
    }
}

/// Returns whether a field that equals the null literal is also a valid value of its column. For example, `-1` is a
/// valid INT and `NULL` is not.
fn can_be_value(column: &mut Column, text: &str) -> bool {
    match &column.values {
        Values::Texts(..) | Values::Lists(..) => true,
        Values::Rows(fields) => fields.all.len() == 1,
        _ => {
            let rows = column.len();
            let fits = column.push_text(text);
            column.truncate(rows);
            fits
        }
    }
}

impl Read for Lines {
    fn read(&mut self, record: &[u8], rows: &mut Rows) -> Result<(), DecodeError> {
        self.read_decoded(&text(record, self.options.charset)?, rows)
    }

    fn read_text(&mut self, record: &str, rows: &mut Rows) -> Result<(), DecodeError> {
        if self.options.charset != Charset::Utf8 && !record.is_ascii() {
            // Bytes of another character set can happen to be valid UTF-8.
            return self.read(record.as_bytes(), rows);
        }
        self.read_decoded(record, rows)
    }

    fn set_field_order(&mut self, columns: Vec<usize>) {
        let mut is_absent = vec![!columns.is_empty(); self.column_count];
        for column in columns.iter().filter(|column| **column < self.column_count) {
            is_absent[*column] = false;
        }
        self.absent_columns = (0..self.column_count).filter(|column| is_absent[*column]).collect();
        self.field_order = columns;
    }
}

/// Appends a field as an ARRAY or ROW. For any other column, handles the field as a type mismatch.
fn push_parts(column: &mut Column, text: &str, options: &CsvOptions, misfits: &mut Misfits) -> Result<(), DecodeError> {
    let mut parts = text.split(char::from(options.element_delimiter));
    let mut push = |column: &mut Column, part: &str| {
        if options.match_null(column, part, part) != NullMatch::Value {
            column.push_null()
        } else if options.push_text(column, part) || options.push_regional(column, part) {
            Ok(())
        } else if options.is_null_misfit(column, part) {
            column.push_null()
        } else {
            misfits.handle(column, part)
        }
    };
    if options.is_null_misfit(column, text) && !column.data_type().is_nested() {
        return column.push_null();
    }
    let row = column.len();
    let pushed = match &mut column.values {
        Values::Lists(..) if text.is_empty() => Ok(()),
        Values::Lists(elements, _) => parts.try_for_each(|part| push(elements, part)),
        Values::Rows(fields) if parts.clone().count() == fields.all.len() => {
            fields.pad(row);
            fields.all.iter_mut().zip(parts).try_for_each(|(field, part)| push(field, part))
        }
        _ => return misfits.handle(column, text).map_err(|flaw| explained(flaw, column, text, options)),
    };
    pushed.map_err(|flaw| flaw.within(column.name()))?;
    column.end_nested();
    Ok(())
}

/// Appends an ARRAY as PostgreSQL writes it, `{1,NULL,"a \"b\""}`; `inner` is the part between the braces.
fn push_postgresql_array(column: &mut Column, inner: &str, misfits: &mut Misfits) -> Result<(), DecodeError> {
    const ELEMENTS: Marks = Marks { escape: Some(b'\\'), trims_spaces: true, ..Marks::STANDARD };
    // An array of several dimensions begins with another brace.
    let (Values::Lists(elements, _), false) = (&mut column.values, inner.starts_with('{')) else {
        return misfits.handle(column, &format!("{{{inner}}}"));
    };
    if !inner.is_empty() {
        let pushed = ELEMENTS.fields(inner, &mut String::new(), |written, text| {
            if written.eq_ignore_ascii_case("NULL") {
                elements.push_null()
            } else if elements.push_text(text) {
                Ok(())
            } else {
                misfits.handle(elements, text)
            }
        });
        pushed.map_err(|flaw| flaw.within(column.name()))?;
    }
    column.end_nested();
    Ok(())
}

/// Adds a hint about the likely cause: an undeclared null literal or a header line.
fn explained(flaw: DecodeError, column: &Column, text: &str, options: &CsvOptions) -> DecodeError {
    const NULLS: [&str; 8] = ["null", "\\n", "na", "n/a", "none", "nan", "nil", "-"];
    let text = text.trim();
    if NULLS.contains(&text.to_ascii_lowercase().as_str()) {
        // Unlike the literal, a marker changes no record that was valid, so a failed job can resume with it.
        let markers = [&options.null_markers[..], &[text.to_owned()]].concat().join(";");
        let mut hint = format!("If '{text}' stands for NULL, set '{CSV_NULL_MARKERS}' = '{markers}'.");
        if !options.is_strict && options.null_literal.is_none() {
            hint +=
                &format!(" If it does so in strings too, set 'csv.null-literal' = '{text}' and read the input again.");
        }
        return flaw.with_hint(hint);
    }
    if column.data_type().is_numeric() && options.decimal_separator.is_none() && text.parse::<f64>().is_err() {
        let fitting = DecimalSeparator::ALL.into_iter().filter(|separator| separator.to_plain(text).is_some());
        let symbols: Vec<_> = fitting.map(|separator| format!("'{}'", separator.symbol())).collect();
        if !symbols.is_empty() {
            let symbols = symbols.join(" or ");
            return flaw
                .with_hint(format!("To read numbers in this notation, set '{CSV_DECIMAL_SEPARATOR}' to {symbols}."));
        }
    }
    if column.is_temporal()
        && options.date_order.is_none()
        && DateOrder::Dmy.to_iso(text).is_some_and(|iso| !text.starts_with(&iso[..5]))
    {
        return flaw
            .with_hint(format!("To read dates in this notation, set '{CSV_DATE_ORDER}' to 'DMY', 'MDY' or 'YMD'."));
    }
    if text.to_lowercase() == column.name().to_lowercase() {
        return flaw.with_hint(if options.ignore_first_line {
            "This looks like a header, but only the first line is skipped. Set 'csv.skip-lines' to the number of lines \
             before it, or remove it if it repeats the header."
        } else {
            "If the first line names the columns, set 'csv.ignore-first-line' = 'true'."
        });
    }
    flaw
}

fn count_differs(record: &str, fields: usize, (origin, columns): (&str, usize), delimiter: u8) -> DecodeError {
    let of = |count: usize, what: &str| if count == 1 { format!("1 {what}") } else { format!("{count} {what}s") };
    let flaw = DecodeError::of(format!(
        "the record has {}, but the {origin} has {}",
        of(fields, "field"),
        of(columns, "column")
    ));
    let has_padded_quote = |field: &str| field.starts_with(' ') && field.trim_start().starts_with('"');
    if fields > columns && record.split(char::from(delimiter)).any(has_padded_quote) {
        return flaw.with_hint("If a space precedes the opening quote of a field, set 'csv.trim-spaces' = 'true'.");
    }
    let separates = |other: &&char| **other != char::from(delimiter) && record.split(**other).count() == columns;
    match [',', ';', '\t', '|'].iter().find(separates) {
        Some(other) if columns > 1 => flaw.with_hint(format!(
            "If its fields are separated by '{0}', set 'csv.field-delimiter' = '{0}'.",
            other.escape_default()
        )),
        // The general hint, to skip such records, would skip all of them if the table lacks a column.
        _ if fields > columns && origin == "table" => flaw.with_hint(
            "Declare a column for each field, or quote a value that contains the delimiter. If the file has a header that \
             names all columns of the table, 'csv.ignore-first-line' = 'true' matches them by name.",
        ),
        _ if fields > columns => flaw.with_hint("Quote a value that contains the delimiter, or add its name to the header."),
        _ if origin == "table" => flaw.with_hint(
            "Declare only the columns that the records have. If the file has a header, set 'csv.ignore-first-line' = \
             'true' and use its names, so that the other columns are NULL. If only the last fields are missing, \
             'csv.ignore-parse-errors' = 'true' reads them as NULL.",
        ),
        _ => flaw,
    }
}

/// Encodes CSV records.
pub(crate) struct CsvEncoder {
    options: CsvOptions,
}

impl CsvEncoder {
    pub(crate) fn new(schema: &SchemaRef, options: CsvOptions) -> Result<Self> {
        check_types("csv", schema, has_type)?;
        Ok(Self { options })
    }
}

impl Encode for CsvEncoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Records) -> Result<()> {
        let null = self.options.null_literal.as_ref();
        let null_part = null.map_or("", |null| &null.text);
        let flat = csv_lines::flattened(written::presentable(rows)?, self.options.element_delimiter, null_part)?;
        if self.options.postgresql_arrays {
            check_braces(rows.schema_ref(), &flat)?;
        }
        self.options.write(&flat, null, out)
    }
}

/// Rejects an ARRAY that would be read back as a PostgreSQL array. `flat` holds the arrays of `schema` as strings.
fn check_braces(schema: &SchemaRef, flat: &RecordBatch) -> Result<()> {
    for (field, column) in schema.fields().iter().zip(flat.columns()) {
        let (DataType::List(_), Some(arrays)) = (field.data_type(), column.as_string_opt::<i32>()) else { continue };
        if arrays.iter().flatten().any(|array| array.starts_with('{') && array.ends_with('}')) {
            let message = format!("an array of column '{}' begins with '{{' and ends with '}}'", field.name());
            return Err(Error::invalid(message)
                .with_detail("With 'csv.postgresql-arrays' it would be read back as other elements.")
                .with_hint("Write to a table without that option."));
        }
    }
    Ok(())
}
