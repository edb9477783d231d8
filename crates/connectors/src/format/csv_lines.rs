//! Writes rows as CSV lines. Exact numbers, strings and timestamps have fast paths that avoid a generic formatter, and
//! consecutive timestamps within the same second reuse the formatted date and time.

use std::fmt::Write as _;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryBuilder, Decimal128Array, Int64Array, RecordBatch, StringArray,
    TimestampMillisecondArray,
};
use arrow::compute::cast;
use arrow::datatypes::{Int64Type, TimestampMillisecondType};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use arrow_schema::{ArrowError, DataType, TimeUnit};
use weir_functions::time::{write_date, write_time};
use weir_types::{Error, Result};

use super::Records;
use super::csv::null_literal::NullLiteral;
use super::csv_fields::Marks;
use super::digits::{push_decimal, push_integer};
use super::written::{TIMESTAMP_FORMAT, TIMESTAMP_LTZ_FORMAT};

const DAY_SECONDS: i64 = 86_400;

/// The byte order mark, which a reader would strip from an unquoted value at the start of a file.
const BYTE_ORDER_MARK: &str = "\u{feff}";

/// The characters of numbers and timestamps. If one of them is special in the dialect, these values may need quotes.
const INTEGER_CHARACTERS: &[u8] = b"0123456789-";
const DECIMAL_CHARACTERS: &[u8] = b"0123456789-.";
const TIMESTAMP_CHARACTERS: &[u8] = b"0123456789-+:. ";

const OPTIONS: FormatOptions<'static> = FormatOptions::new()
    .with_display_error(false)
    .with_timestamp_format(Some(TIMESTAMP_FORMAT))
    .with_timestamp_tz_format(Some(TIMESTAMP_LTZ_FORMAT));

/// Appends one line per row. Without a null literal, NULL is an empty field.
///
/// # Errors
/// `INVALID_ARGUMENT` if a value needs quotes and quoting is disabled.
pub(super) fn write(rows: &RecordBatch, marks: Marks, null: Option<&NullLiteral>, records: &mut Records) -> Result<()> {
    let columns: Vec<ArrayRef> = rows.columns().iter().map(widened).collect::<Result<_, _>>().map_err(failed)?;
    let cells = columns.iter().map(|column| Cells::new(column.as_ref(), marks, &OPTIONS));
    let mut cells: Vec<Cells<'_>> = cells.collect::<Result<_, _>>().map_err(failed)?;
    let mut text = String::new();
    for row in 0..rows.num_rows() {
        let out = &mut records.bytes;
        let start = out.len();
        for (place, column) in cells.iter_mut().enumerate() {
            if place > 0 {
                out.push(marks.delimiter);
            }
            match (column.is_null(row), null) {
                (true, None) => {}
                (true, Some(null)) => push_null(null, marks, out)?,
                (false, None) => column.write(row, marks, &mut text, out)?,
                (false, Some(null)) => {
                    let field = out.len();
                    column.write(row, marks, &mut text, out)?;
                    if out[field..] == *null.text.as_bytes() {
                        mark_as_value(field, marks, out)?;
                    }
                }
            }
            if place == 0 && out[start..].starts_with(BYTE_ORDER_MARK.as_bytes()) {
                push_marked(&out.split_off(start), marks, out)?;
            }
        }
        // In a single-column table, an empty line conventionally means NULL, so quote an empty string.
        if let (true, Some(quote), false) =
            (out.len() == start, marks.quote, cells.iter().any(|cells| cells.is_null(row)))
        {
            out.extend_from_slice(&[quote; 2]);
        }
        records.end_line(start);
    }
    Ok(())
}

fn push_null(null: &NullLiteral, marks: Marks, out: &mut Vec<u8>) -> Result<()> {
    if null.needs_quotes {
        return push_marked(null.text.as_bytes(), marks, out);
    }
    out.extend_from_slice(null.text.as_bytes());
    Ok(())
}

/// Quotes or escapes the field at `start`, if the dialect allows, to distinguish it from the null literal that it
/// equals.
#[cold]
fn mark_as_value(start: usize, marks: Marks, out: &mut Vec<u8>) -> Result<()> {
    if marks.quote.is_some() {
        return push_marked(&out.split_off(start), marks, out);
    }
    // After the escape character, these four stand for control characters.
    if let Some(escape) = marks.escape
        && let Some(index) = out[start..].iter().position(|byte| !b"0nrt".contains(byte))
    {
        out.insert(start + index, escape);
    }
    Ok(())
}

fn failed(error: ArrowError) -> Error {
    Error::internal("rows cannot be written as CSV").with_detail(error.to_string())
}

/// Replaces each ARRAY and ROW column with a string of its elements, joined by `delimiter`.
///
/// # Errors
/// `INVALID_ARGUMENT` if an element would be misread because it contains the delimiter or equals `null`.
pub(super) fn flattened(rows: RecordBatch, delimiter: u8, null: &str) -> Result<RecordBatch> {
    if !rows.columns().iter().any(|column| column.data_type().is_nested()) {
        return Ok(rows);
    }
    let columns = rows.schema_ref().fields().iter().zip(rows.columns()).map(|(field, column)| {
        let text =
            if column.data_type().is_nested() { Some(joined(field.name(), column, delimiter, null)?) } else { None };
        Ok((field.name(), text.unwrap_or_else(|| ArrayRef::clone(column))))
    });
    RecordBatch::try_from_iter(columns.collect::<Result<Vec<_>>>()?).map_err(failed)
}

fn joined(name: &str, column: &ArrayRef, delimiter: u8, null: &str) -> Result<ArrayRef> {
    // Elements are not quoted individually, because the joined field is quoted as a whole.
    let marks = Marks { delimiter: b'\n', quote: None, ..Marks::STANDARD };
    let lists = column.as_list_opt::<i32>();
    let parts = lists.map_or_else(|| column.as_struct().columns(), |lists| std::slice::from_ref(lists.values()));
    let parts: Vec<ArrayRef> = parts.iter().map(widened).collect::<Result<_, _>>().map_err(failed)?;
    let mut texts = BinaryBuilder::new();
    let mut out = Vec::new();
    let mut scratch = String::new();
    let cells = parts.iter().map(|part| match part.as_string_opt() {
        Some(array) => Ok(Cells::Texts { array, are_plain: true }),
        None => Cells::new(part.as_ref(), marks, &OPTIONS),
    });
    let mut cells: Vec<Cells<'_>> = cells.collect::<Result<_, _>>().map_err(failed)?;
    for row in 0..column.len() {
        let ends = lists.map(|lists| (lists.value_offsets()[row] as usize, lists.value_offsets()[row + 1] as usize));
        let (first, end) = ends.unwrap_or((row, row + 1));
        out.clear();
        for place in (first..end).filter(|_| column.is_valid(row)) {
            for part in &mut cells {
                let start = out.len();
                if part.is_null(place) {
                    out.extend_from_slice(null.as_bytes());
                } else {
                    part.write(place, marks, &mut scratch, &mut out)?;
                    if !null.is_empty() && out[start..] == *null.as_bytes() {
                        return Err(Error::invalid(format!(
                            "an element of column '{name}' equals the null literal '{null}'"
                        ))
                        .with_detail(
                            "The elements of an ARRAY or a ROW are not quoted, so it would be read back as NULL.",
                        )
                        .with_hint("Choose another literal with 'csv.null-literal'."));
                    }
                }
                if out[start..].contains(&delimiter) {
                    let what = format!("an element of column '{name}' contains '{}'", char::from(delimiter));
                    return Err(Error::invalid(what)
                        .with_detail("In CSV this character separates the elements of an ARRAY or a ROW.")
                        .with_hint("Choose another delimiter with 'csv.array-element-delimiter'."));
                }
                out.push(delimiter);
            }
        }
        out.pop();
        texts.append_option(column.is_valid(row).then_some(&out));
    }
    Ok(Arc::new(StringArray::try_from_binary(texts.finish()).map_err(failed)?))
}

/// Casts all integer types to `Int64`, and string views to `Utf8`.
fn widened(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    match column.data_type() {
        DataType::Int8 | DataType::Int16 | DataType::Int32 => cast(column, &DataType::Int64),
        DataType::Utf8View => cast(column, &DataType::Utf8),
        _ => Ok(ArrayRef::clone(column)),
    }
}

/// A type-specific writer for the values of one column.
enum Cells<'a> {
    Integers(&'a Int64Array),
    Decimals(&'a Decimal128Array),
    Texts {
        array: &'a StringArray,
        /// Whether no value in the column needs quotes.
        are_plain: bool,
    },
    Times {
        array: &'a TimestampMillisecondArray,
        /// The second whose formatted form is cached in `shown`.
        second: Option<i64>,
        shown: String,
    },
    Others {
        array: &'a dyn Array,
        formatter: ArrayFormatter<'a>,
    },
}

impl<'a> Cells<'a> {
    fn new(column: &'a dyn Array, marks: Marks, options: &FormatOptions<'a>) -> Result<Self, ArrowError> {
        Ok(match column.data_type() {
            DataType::Int64 if is_plain(INTEGER_CHARACTERS, marks) => {
                Self::Integers(column.as_primitive::<Int64Type>())
            }
            DataType::Decimal128(_, 0..) if is_plain(DECIMAL_CHARACTERS, marks) => {
                Self::Decimals(column.as_primitive())
            }
            DataType::Utf8 => {
                let array = column.as_string::<i32>();
                let offsets = array.value_offsets();
                let values = array.value_data();
                let first = offsets.first().map_or(0, |offset| *offset as usize);
                let last = offsets.last().map_or(0, |offset| *offset as usize);
                Self::Texts { array, are_plain: !marks.trims_spaces && is_plain(&values[first..last], marks) }
            }
            DataType::Timestamp(TimeUnit::Millisecond, None) if is_plain(TIMESTAMP_CHARACTERS, marks) => {
                let array = column.as_primitive::<TimestampMillisecondType>();
                Self::Times { array, second: None, shown: String::new() }
            }
            _ => Self::Others { array: column, formatter: ArrayFormatter::try_new(column, options)? },
        })
    }

    fn is_null(&self, row: usize) -> bool {
        match self {
            Self::Integers(array) => array.is_null(row),
            Self::Decimals(array) => array.is_null(row),
            Self::Texts { array, .. } => array.is_null(row),
            Self::Times { array, .. } => array.is_null(row),
            Self::Others { array, .. } => array.is_null(row),
        }
    }

    /// Appends a non-NULL value. `text` is a scratch buffer.
    fn write(&mut self, row: usize, marks: Marks, text: &mut String, out: &mut Vec<u8>) -> Result<()> {
        match self {
            Self::Integers(array) => push_integer(array.value(row), out),
            Self::Decimals(array) => push_decimal(array.value(row), array.scale().unsigned_abs(), out),
            Self::Texts { array, are_plain: true } => out.extend_from_slice(array.value(row).as_bytes()),
            Self::Texts { array, are_plain: false } => push_text(array.value(row).as_bytes(), marks, out)?,
            Self::Times { array, second, shown } => {
                let now = array.value(row).div_euclid(1000);
                let ms = array.value(row).rem_euclid(1000);
                if *second != Some(now) {
                    *second = Some(now);
                    shown.clear();
                    write_date(now.div_euclid(DAY_SECONDS), shown);
                    shown.push(' ');
                    write_time(now.rem_euclid(DAY_SECONDS) as u32, 0, 0, shown);
                }
                out.extend_from_slice(shown.as_bytes());
                if ms > 0 {
                    let digit = |power: i64| b'0' + (ms / power % 10) as u8;
                    out.extend_from_slice(&[b'.', digit(100), digit(10), digit(1)]);
                }
            }
            Self::Others { formatter, .. } => {
                text.clear();
                write!(text, "{}", formatter.value(row))
                    .map_err(|_| Error::internal("could not format a value as a string"))?;
                // Java parses only these spellings of infinity.
                let text = match text.as_str() {
                    "inf" => "Infinity",
                    "-inf" => "-Infinity",
                    text => text,
                };
                push_text(text.as_bytes(), marks, out)?;
            }
        }
        Ok(())
    }
}

/// Returns whether `text` has no special CSV characters. The loop is branch-free, so that the compiler vectorises it.
pub(super) fn is_plain(text: &[u8], marks: Marks) -> bool {
    let Marks { delimiter, quote, escape, has_comments, .. } = marks;
    let comment = if has_comments { b'#' } else { delimiter };
    let quote = quote.unwrap_or(delimiter);
    let escape = escape.unwrap_or(delimiter);
    let special = |byte: &u8| {
        (*byte == delimiter)
            | (*byte == quote)
            | (*byte == escape)
            | (*byte == b'\n')
            | (*byte == b'\r')
            | (*byte == comment)
    };
    !text.iter().fold(false, |found, byte| found | special(byte))
}

fn push_text(text: &[u8], marks: Marks, out: &mut Vec<u8>) -> Result<()> {
    if marks.trims_spaces && [text.first(), text.last()].into_iter().flatten().any(|byte| marks.is_padding(*byte)) {
        if marks.quote.is_none() {
            return Err(Error::invalid("a string of a CSV table begins or ends with a space, which would be trimmed")
                .with_hint("Remove 'csv.disable-quote-character' or 'csv.trim-spaces'."));
        }
        return push_marked(text, marks, out);
    }
    if !is_plain(text, marks) {
        return push_marked(text, marks, out);
    }
    out.extend_from_slice(text);
    Ok(())
}

/// Appends `text` in quotes or, if quoting is disabled, with its special characters escaped.
fn push_marked(text: &[u8], marks: Marks, out: &mut Vec<u8>) -> Result<()> {
    match (marks.quote, marks.escape) {
        (Some(quote), escape) => {
            out.push(quote);
            for byte in text {
                if *byte == quote || Some(*byte) == escape {
                    out.push(escape.unwrap_or(quote));
                }
                out.push(*byte);
            }
            out.push(quote);
        }
        (None, Some(escape)) => {
            for (at, byte) in text.iter().enumerate() {
                // Escape the first byte only if it is special or not ASCII, because an escaped letter can denote a
                // control character.
                if !is_plain(&[*byte], marks) || (at == 0 && !byte.is_ascii()) {
                    out.push(escape);
                }
                out.push(*byte);
            }
        }
        (None, None) => {
            let text: String = String::from_utf8_lossy(text).chars().take(100).collect();
            return Err(Error::invalid("a CSV field needs quotes, but quoting is disabled")
                .with_detail(format!("The value is {text:?}."))
                .with_hint("Remove 'csv.disable-quote-character', or set 'csv.escape-character'."));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use arrow::array::{BooleanArray, Int16Array};

    use super::*;

    const MARKS: Marks = Marks::STANDARD;

    fn lines(texts: Vec<Option<&str>>, marks: Marks) -> Result<String> {
        let rows = RecordBatch::try_from_iter([("t", Arc::new(StringArray::from(texts)) as ArrayRef)]).unwrap();
        let mut out = Records::default();
        write(&rows, marks, None, &mut out).map(|()| String::from_utf8(out.bytes).unwrap())
    }

    #[test]
    fn every_type_is_formatted_and_quoted_only_if_needed() {
        let decimals =
            Decimal128Array::from(vec![Some(-5), Some(12_345), None]).with_precision_and_scale(10, 3).unwrap();
        let columns: Vec<(&str, ArrayRef)> = vec![
            ("l", Arc::new(Int64Array::from(vec![Some(i64::MIN), Some(0), None]))),
            ("s", Arc::new(Int16Array::from(vec![-7, 42, 9]))),
            ("t", Arc::new(StringArray::from(vec![Some("a;b"), Some("say \"ä\"\n"), None]))),
            ("p", Arc::new(StringArray::from(vec!["a,b", "", "c"]))),
            ("ts", Arc::new(TimestampMillisecondArray::from(vec![1_436_918_400_050, 1_436_918_400_000, -1]))),
            ("d", Arc::new(decimals)),
            ("b", Arc::new(BooleanArray::from(vec![true, false, true]))),
        ];
        let rows = RecordBatch::try_from_iter(columns).unwrap();
        let mut out = Records::default();
        let marks = Marks { delimiter: b';', ..MARKS };
        write(&rows, marks, Some(&NullLiteral::new("-", marks)), &mut out).unwrap();
        assert_eq!(
            String::from_utf8(out.bytes).unwrap(),
            "-9223372036854775808;-7;\"a;b\";a,b;2015-07-15 00:00:00.050;-0.005;true\n\
             0;42;\"say \"\"ä\"\"\n\";;2015-07-15 00:00:00;12.345;false\n\
             -;9;-;c;1969-12-31 23:59:59.999;-;true\n"
        );
    }

    #[test]
    fn an_element_that_contains_the_delimiter_is_rejected() {
        let mut lists = arrow::array::ListBuilder::new(arrow::array::StringBuilder::new());
        lists.append_value([Some("a;b"), None, Some("c\nd")]);
        let rows = RecordBatch::try_from_iter([("w", Arc::new(lists.finish()) as ArrayRef)]).unwrap();
        assert_eq!(flattened(rows.clone(), b';', "").unwrap_err().message, "an element of column 'w' contains ';'");
        assert_eq!(flattened(rows, b'#', "-").unwrap().column(0).as_string::<i32>().value(0), "a;b#-#c\nd");
    }

    #[test]
    fn a_line_is_empty_for_null_alone() {
        assert_eq!(lines(vec![Some(""), Some("x"), None], MARKS).unwrap(), "\"\"\nx\n\n");
    }

    #[test]
    fn values_that_look_like_a_comment_or_byte_order_mark_are_quoted() {
        let marks = Marks { quote: Some(b'\''), has_comments: true, ..MARKS };
        assert_eq!(lines(vec![Some("#1"), Some("it's")], marks).unwrap(), "'#1'\n'it''s'\n");
        assert_eq!(lines(vec![Some("\u{feff}a"), Some("b\u{feff}")], MARKS).unwrap(), "\"\u{feff}a\"\nb\u{feff}\n");
    }

    #[test]
    fn special_characters_are_escaped() {
        let texts = || vec![Some("say \"a\\b\""), Some("a,b")];
        let both = Marks { escape: Some(b'\\'), ..MARKS };
        assert_eq!(lines(texts(), both).unwrap(), "\"say \\\"a\\\\b\\\"\"\n\"a,b\"\n");
        let alone = Marks { quote: None, ..both };
        assert_eq!(lines(texts(), alone).unwrap(), "say \"a\\\\b\"\na\\,b\n");
        let error = lines(texts(), Marks { escape: None, ..alone }).unwrap_err();
        assert_eq!(
            (error.code, error.detail.as_deref()),
            (weir_types::Code::InvalidArgument, Some("The value is \"a,b\"."))
        );
    }
}
