//! CSV as in RFC 4180: fields in quotes may hold delimiters, line breaks and doubled quotes. Columns are found by place.

use arrow::array::RecordBatch;
use arrow_schema::{DataType, SchemaRef};
use weir_dataflow::element::RowOp;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::columns::Values;
use super::csv_fields::Marks;
use super::rows::{Decoder, Misfits, Read, Rows};
use super::{Column, Encode, Flaw, Records, check_types, csv_lines, is_scalar, json, written};

/// The option that skips malformed records.
pub(crate) const IGNORE_ERRORS: &str = "csv.ignore-parse-errors";

/// How CSV is read and written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CsvOptions {
    pub(crate) marks: Marks,
    /// Sets the parts of an ARRAY or a ROW apart, within its field.
    element_delimiter: u8,
    /// Text that stands for NULL. Without one, an empty field is NULL, but for a STRING.
    pub(crate) null_literal: Option<String>,
    /// The first line names the columns and is not a record.
    pub(crate) ignore_first_line: bool,
}

impl CsvOptions {
    pub(crate) fn new(spec: &ConnectorSpec) -> Result<Self> {
        let delimiter = character(spec, "csv.field-delimiter")?.unwrap_or(b',');
        let escape = character(spec, "csv.escape-character")?;
        let quote = match (character(spec, "csv.quote-character")?, spec.boolean("csv.disable-quote-character", false)?)
        {
            (Some(_), true) => {
                let what = "options 'csv.quote-character' and 'csv.disable-quote-character' contradict each other";
                return Err(Error::invalid(what).with_hint("Leave one of them out."));
            }
            (None, true) => None,
            (given, false) => Some(given.unwrap_or(b'"')),
        };
        // A quote that escapes quotes is what they do anyway.
        let escape = escape.filter(|escape| Some(*escape) != quote);
        if quote == Some(delimiter) || escape == Some(delimiter) {
            return Err(Error::invalid("the field delimiter of CSV cannot be the quote or escape character too"));
        }
        Ok(Self {
            marks: Marks { delimiter, quote, escape, has_comments: spec.boolean("csv.allow-comments", false)? },
            element_delimiter: character(spec, "csv.array-element-delimiter")?.unwrap_or(b';'),
            null_literal: spec.text("csv.null-literal").map(str::to_owned),
            ignore_first_line: spec.boolean("csv.ignore-first-line", false)?,
        })
    }
}

/// An option that is one character of ASCII, which may be written as in Java: `\\t`, `\\u0001`.
fn character(spec: &ConnectorSpec, option: &str) -> Result<Option<u8>> {
    let Some(text) = spec.text(option) else { return Ok(None) };
    let escaped = match text {
        "\\t" => Some(b'\t'),
        "\\\\" => Some(b'\\'),
        "\\'" => Some(b'\''),
        "\\\"" => Some(b'"'),
        _ => text.strip_prefix("\\u").filter(|code| code.len() == 4).and_then(|code| u8::from_str_radix(code, 16).ok()),
    };
    let plain = || if let [byte] = text.as_bytes() { Some(*byte) } else { None };
    match escaped.or_else(plain) {
        Some(byte) if byte.is_ascii() && !matches!(byte, b'\n' | b'\r') => Ok(Some(byte)),
        _ => Err(Error::invalid(format!("option '{option}' cannot be '{text}'")).with_hint(
            "Use one ASCII character other than a line break; '\\t' is a tab, '\\u0001' the character of that code.",
        )),
    }
}

/// Whether a field can hold values of a type.
fn has_type(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(element) => is_scalar(element.data_type()),
        DataType::Struct(fields) => !fields.is_empty() && fields.iter().all(|field| is_scalar(field.data_type())),
        other => is_scalar(other),
    }
}

/// A decoder of a table's rows.
///
/// # Errors
/// `UNSUPPORTED` for a column that CSV has no values for.
pub(crate) fn decoder(spec: &ConnectorSpec, schema: SchemaRef, options: &CsvOptions) -> Result<Decoder> {
    check_types("csv", &schema, has_type)?;
    if schema.fields().is_empty() {
        return Err(Error::internal("a CSV table was planned without its columns"));
    }
    let Marks { delimiter, quote, escape, .. } = options.marks;
    let null = options.null_literal.as_ref().and_then(|null| null.bytes().next_back());
    let mut meant = [Some(delimiter), quote, escape, null].into_iter().flatten();
    let has_plain_integers = !meant.any(|byte| byte.is_ascii_digit() || byte == b'-');
    let lines = Lines { options: options.clone(), has_plain_integers, unescaped: String::new() };
    Decoder::new(spec, Some(IGNORE_ERRORS), schema, Box::new(lines))
}

/// Refuses a file whose first line names the table's columns in another order, as they are found by place.
///
/// # Errors
/// `MALFORMED_RECORD` with both orders.
pub(crate) fn check_header(marks: Marks, header: &[u8], columns: &[String]) -> Result<()> {
    let mut names: Vec<String> = Vec::new();
    let read = json::text(header).and_then(|header| {
        marks.fields(header, &mut String::new(), |_, name| {
            names.push(name.trim().to_lowercase());
            Ok(())
        })
    });
    let place = |column: &String| names.iter().position(|name| *name == column.to_lowercase());
    let places: Option<Vec<usize>> = columns.iter().map(place).collect();
    // Names that are not the table's say nothing.
    if read.is_err() || places.is_none_or(|places| places.is_sorted()) {
        return Ok(());
    }
    Err(Error::new(Code::MalformedRecord, "the columns are in another order than those of the table")
        .with_detail(format!("The first line has {}; the table has {}.", names.join(", "), columns.join(", ")))
        .with_hint("Columns of CSV are found by their place: declare them in the order of the file."))
}

/// Reads records of CSV.
struct Lines {
    options: CsvOptions,
    /// No integer is, or has in it, anything that the options give a meaning.
    has_plain_integers: bool,
    unescaped: String,
}

impl Lines {
    /// Appends fields to as many columns as there are. Answers how many the record has, and whether the last one is empty.
    fn push_fields(&mut self, record: &str, rows: &mut Rows) -> Result<(usize, bool), Flaw> {
        let (marks, null) = (self.options.marks, self.options.null_literal.as_deref());
        let (mut next, mut count, mut is_last_empty) = (Some(0), 0, false);
        while let Some(start) = next {
            let mut column = rows.columns.all.get_mut(count);
            count += 1;
            if let Some(column) = column.as_mut().filter(|column| self.has_plain_integers && column.is_integer())
                && let Some(behind) = column.push_small_integer(marks.integer(record, start))
            {
                (next, is_last_empty) = (behind, false);
                continue;
            }
            next = marks.field(record, start, &mut self.unescaped, |written, text| {
                is_last_empty = written.is_empty();
                let Some(column) = column else { return Ok(()) };
                if is_null(column, written, text, null) {
                    column.push_null()
                } else if column.push_text(text) {
                    Ok(())
                } else {
                    push_parts(column, text, &self.options, &mut rows.misfits)
                }
            })?;
        }
        Ok((count, is_last_empty))
    }
}

impl Read for Lines {
    fn read(&mut self, record: &[u8], rows: &mut Rows) -> Result<(), Flaw> {
        self.read_text(json::text(record)?, rows)
    }

    fn read_text(&mut self, record: &str, rows: &mut Rows) -> Result<(), Flaw> {
        let (marks, width) = (self.options.marks, rows.columns.all.len());
        if width > 1 && record.trim_ascii().is_empty() && !marks.delimiter.is_ascii_whitespace() {
            return Ok(());
        }
        let read = self.push_fields(record, rows);
        // Some programs end each line with a delimiter.
        let fits = |fields: usize, is_last_empty: bool| fields == width || (fields == width + 1 && is_last_empty);
        match read {
            Ok((count, is_last_empty)) if fits(count, is_last_empty) => rows.end(RowOp::Insert),
            Ok((count, _)) => Err(count_differs(record, count, width, marks.delimiter)),
            Err(flaw) => {
                // Values do not fit either where fields are not told apart as they should be.
                let (mut count, mut is_last_empty) = (0, false);
                let counted = marks.fields(record, &mut self.unescaped, |written, _| {
                    (count, is_last_empty) = (count + 1, written.is_empty());
                    Ok(())
                });
                let is_other = counted.is_ok() && !fits(count, is_last_empty);
                Err(if is_other { count_differs(record, count, width, marks.delimiter) } else { flaw })
            }
        }
    }
}

/// Appends a field that is no single value: an ARRAY or a ROW, or else one that does not fit.
fn push_parts(column: &mut Column, text: &str, options: &CsvOptions, misfits: &mut Misfits) -> Result<(), Flaw> {
    let mut parts = text.split(char::from(options.element_delimiter));
    let mut push = |column: &mut Column, part: &str| {
        if is_null(column, part, part, options.null_literal.as_deref()) {
            column.push_null()
        } else if column.push_text(part) {
            Ok(())
        } else {
            misfits.settle(column, part)
        }
    };
    let pushed = match &mut column.values {
        Values::Lists(..) if text.is_empty() => Ok(()),
        Values::Lists(elements, _) => parts.try_for_each(|part| push(elements, part)),
        Values::Rows(fields) if parts.clone().count() == fields.all.len() => {
            fields.all.iter_mut().zip(parts).try_for_each(|(field, part)| push(field, part))
        }
        _ => return misfits.settle(column, text).map_err(|flaw| explained(flaw, column, text)),
    };
    pushed.map_err(|flaw| flaw.within(column.name()))?;
    column.end_nested();
    Ok(())
}

/// Whether a field stands for NULL. Only texts and arrays can be empty, and only texts have blanks around them that count.
#[inline(always)]
fn is_null(column: &Column, written: &str, text: &str, null: Option<&str>) -> bool {
    if column.is_text() {
        return null.is_some_and(|null| null == text || null == written);
    }
    let is_digit = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_digit);
    if is_digit(text.as_bytes().first()) && null.is_none() {
        return false;
    }
    let text = text.trim();
    (text.is_empty() && !matches!(column.values, Values::Lists(..)))
        || null.is_some_and(|null| null == text || null == written.trim())
}

/// The flaw with what may be behind it.
fn explained(flaw: Flaw, column: &Column, text: &str) -> Flaw {
    const NULLS: [&str; 8] = ["null", "\\n", "na", "n/a", "none", "nan", "nil", "-"];
    let text = text.trim();
    if NULLS.contains(&text.to_ascii_lowercase().as_str()) {
        return flaw.with_hint(format!("If '{text}' stands for NULL, set 'csv.null-literal' = '{text}'."));
    }
    if text.eq_ignore_ascii_case(column.name()) {
        return flaw.with_hint("If the first line names the columns, set 'csv.ignore-first-line' = 'true'.");
    }
    flaw
}

fn count_differs(record: &str, fields: usize, columns: usize, delimiter: u8) -> Flaw {
    let of = |count: usize, what: &str| if count == 1 { format!("1 {what}") } else { format!("{count} {what}s") };
    let flaw = Flaw::of(format!("the record has {}, the table {}", of(fields, "field"), of(columns, "column")));
    let separates = |other: &&char| **other != char::from(delimiter) && record.split(**other).count() == columns;
    match [',', ';', '\t', '|'].iter().find(separates) {
        Some(other) if columns > 1 => flaw.with_hint(format!(
            "If its fields end with '{0}', set 'csv.field-delimiter' = '{0}'.",
            other.escape_default()
        )),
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
        let null = self.options.null_literal.as_deref().unwrap_or_default();
        let rows = csv_lines::flattened(written::presentable(rows)?, self.options.element_delimiter, null)?;
        csv_lines::write(&rows, self.options.marks, null, out)
    }
}
