//! Encodes Arrow columns as SQL constants.
//!
//! The database converts a string constant to the type of the column that it is assigned to or compared with. Types that
//! Weir lacks, such as `uuid`, therefore need no casts, and statements are not subject to the limit on parameters.

use std::fmt::{self, Write};

use arrow::array::{Array, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Date32Type, Field, Int64Type, TimeUnit};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use chrono::{DateTime, Datelike, Timelike, Utc};
use weir_types::{Error, Result};

use crate::zone::ZoneConversion;
use crate::{ColumnDescription, Dialect, ValueType};

/// Appends the text form of the value in a row, which is not NULL.
type ValueWriter<'a> = Box<dyn Fn(usize, &mut String) -> fmt::Result + 'a>;

/// The values of a column as SQL constants.
pub struct Literals {
    text: String,
    offsets: Vec<usize>,
}

/// Checks that values of the declared type can be written to `column`.
///
/// # Errors
/// `INVALID_ARGUMENT` if they cannot.
pub fn check_writable(declared: &Field, column: &ColumnDescription) -> Result<()> {
    let source = declared.data_type();
    ZoneConversion::of(column, source)?;
    let is_number = source.is_numeric() && column.value_type.is_number();
    let is_scalar = source.is_numeric()
        || matches!(
            source,
            DataType::Boolean | DataType::Date32 | DataType::Timestamp(..) | DataType::Time32(_) | DataType::Time64(_)
        );
    let is_text = is_scalar && matches!(column.value_type, ValueType::Text | ValueType::Other);
    if is_number || is_text || column.value_type.converts_to(source) { Ok(()) } else { Err(column.mismatch(declared)) }
}

impl Literals {
    /// Encodes all values of `array` for `column`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the database cannot store a value.
    pub fn encode(array: &dyn Array, column: &ColumnDescription) -> Result<Self> {
        let dialect = column.dialect;
        let unfit =
            |what: &str| Error::invalid(format!("column {} has {what}, which the database cannot store", column.name));
        let write = value_writer(array, column).ok_or_else(|| unfit("values of an unsupported type"))?;
        let source = array.data_type();
        // A quoted number could not be rounded to an integer, and MySQL would compare it as a floating-point number.
        let is_bare_number = (source.is_numeric() || *source == DataType::Boolean)
            && match column.value_type {
                ValueType::Integer(_) | ValueType::Decimal(_) | ValueType::Bit(_) => true,
                ValueType::Float | ValueType::Double => dialect == Dialect::MySql,
                _ => false,
            };
        let is_bare = is_bare_number || (dialect == Dialect::MySql && *source == DataType::Binary);
        let nulls = array.nulls();
        let mut text = String::with_capacity(array.len() * 16);
        let mut offsets = Vec::with_capacity(array.len() + 1);
        let mut value = String::new();
        for row in 0..array.len() {
            offsets.push(text.len());
            if nulls.is_some_and(|nulls| nulls.is_null(row)) {
                text.push_str("NULL");
                continue;
            }
            value.clear();
            write(row, if is_bare { &mut text } else { &mut value }).map_err(|_| unfit("a value out of range"))?;
            if !is_bare {
                dialect.push_literal(&value, &mut text);
            } else if dialect == Dialect::MySql && source.is_floating() && &text[offsets[row]..] == "-0.0" {
                // Without an exponent, the constant is a decimal, which has no negative zero.
                text.push_str("e0");
            }
        }
        offsets.push(text.len());
        if is_bare && source.is_floating() && (text.contains("NaN") || text.contains("inf")) {
            return Err(unfit("NaN or an infinite value"));
        }
        if dialect == Dialect::Postgres && text.contains('\0') {
            return Err(unfit("a NUL character").with_hint("Remove it with REPLACE(value, CHR(0), '')."));
        }
        Ok(Self { text, offsets })
    }

    /// Encodes values as `column` stores them, so that a comparison finds a value that the column has rounded.
    ///
    /// # Errors
    /// As for [`Literals::encode`].
    pub fn encode_as_stored(array: &dyn Array, column: &ColumnDescription) -> Result<Self> {
        let exact = Self::encode(array, column)?;
        let source = array.data_type();
        let stored_type = match (&column.value_type, column.dialect) {
            (ValueType::Integer(_), _) if source.is_numeric() && !source.is_integer() => "DECIMAL(38, 0)".to_owned(),
            (ValueType::Decimal(Some((precision, scale))), _) => format!("DECIMAL({precision}, {scale})"),
            (ValueType::Time(digits), _) => format!("TIME({digits})"),
            (ValueType::Timestamp(_) | ValueType::Instant(_), Dialect::Postgres) => column.type_name.clone(),
            (ValueType::Timestamp(digits) | ValueType::Instant(digits), Dialect::MySql) => {
                format!("DATETIME({digits})")
            }
            (ValueType::Date, Dialect::MySql) => "DATE".to_owned(),
            (ValueType::Float, Dialect::MySql) => "FLOAT".to_owned(),
            _ => return Ok(exact),
        };
        let mut stored = Self { text: String::new(), offsets: vec![0] };
        for row in 0..array.len() {
            stored.text.extend(["CAST(", exact.get(row), " AS ", stored_type.as_str(), ")"]);
            stored.offsets.push(stored.text.len());
        }
        Ok(stored)
    }

    /// Returns the constant of a row.
    pub fn get(&self, row: usize) -> &str {
        &self.text[self.offsets[row]..self.offsets[row + 1]]
    }
}

fn value_writer<'a>(array: &'a dyn Array, column: &ColumnDescription) -> Option<ValueWriter<'a>> {
    let dialect = column.dialect;
    let zone = ZoneConversion::of(column, array.data_type()).ok()?;
    let stored_time = move |micros: Option<i64>| {
        let stored = zone.map_or(micros, |zone| zone.to_stored(micros?));
        stored.and_then(DateTime::from_timestamp_micros).ok_or(fmt::Error)
    };
    Some(match array.data_type() {
        DataType::Utf8 => {
            let strings = array.as_string::<i32>();
            Box::new(move |row, text| text.write_str(strings.value(row)))
        }
        DataType::Boolean if dialect == Dialect::MySql || column.value_type.is_number() => {
            let values = array.as_boolean();
            Box::new(move |row, text| text.write_char(if values.value(row) { '1' } else { '0' }))
        }
        DataType::Binary => {
            let values = array.as_binary::<i32>();
            let (prefix, suffix) = if dialect == Dialect::MySql { ("X'", "'") } else { ("\\x", "") };
            Box::new(move |row, text| {
                text.push_str(prefix);
                push_hex(values.value(row), text);
                text.write_str(suffix)
            })
        }
        DataType::Date32 => {
            let days = array.as_primitive::<Date32Type>();
            Box::new(move |row, text| {
                let time = stored_time(to_micros(i64::from(days.value(row)) * 86_400, TimeUnit::Second))?;
                if zone.is_some() {
                    push_timestamp(time, text);
                    return Ok(());
                }
                push_date(time, text);
                text.write_str(era(time))
            })
        }
        DataType::Timestamp(unit, _) => {
            let values = cast(array, &DataType::Int64).ok()?.as_primitive::<Int64Type>().clone();
            Box::new(move |row, text| {
                push_timestamp(stored_time(to_micros(values.value(row), *unit))?, text);
                Ok(())
            })
        }
        DataType::List(_) => array_writer(array, column)?,
        _ => {
            const OPTIONS: FormatOptions<'static> = FormatOptions::new();
            let formatter = ArrayFormatter::try_new(array, &OPTIONS).ok()?;
            Box::new(move |row, text| formatter.value(row).write(text).map_err(|_| fmt::Error))
        }
    })
}

fn array_writer<'a>(array: &'a dyn Array, column: &ColumnDescription) -> Option<ValueWriter<'a>> {
    let lists = array.as_list::<i32>();
    let elements = lists.values();
    let write = value_writer(elements.as_ref(), column)?;
    let is_bare = elements.data_type().is_nested() || elements.data_type().is_numeric();
    Some(Box::new(move |row, text| {
        let offsets = lists.value_offsets();
        let mut value = String::new();
        text.push('{');
        for (place, index) in (offsets[row] as usize..offsets[row + 1] as usize).enumerate() {
            if place > 0 {
                text.push(',');
            }
            if elements.is_null(index) {
                text.push_str("NULL");
            } else if is_bare {
                write(index, text)?;
            } else {
                value.clear();
                write(index, &mut value)?;
                text.push('"');
                for character in value.chars() {
                    if matches!(character, '"' | '\\') {
                        text.push('\\');
                    }
                    text.push(character);
                }
                text.push('"');
            }
        }
        text.write_char('}')
    }))
}

/// Returns the constant of a binary string.
pub fn bytes_literal(dialect: Dialect, bytes: &[u8]) -> String {
    let mut text = if dialect == Dialect::MySql { "X'" } else { "E'\\\\x" }.to_owned();
    push_hex(bytes, &mut text);
    text + "'"
}

fn push_hex(bytes: &[u8], text: &mut String) {
    let digit = |value: u8| char::from(b"0123456789abcdef"[usize::from(value)]);
    text.extend(bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]));
}

pub(crate) fn to_micros(value: i64, unit: TimeUnit) -> Option<i64> {
    match unit {
        TimeUnit::Second => value.checked_mul(1_000_000),
        TimeUnit::Millisecond => value.checked_mul(1000),
        TimeUnit::Microsecond => Some(value),
        TimeUnit::Nanosecond => Some(value.div_euclid(1000)),
    }
}

pub(crate) fn push_timestamp(time: DateTime<Utc>, text: &mut String) {
    push_date(time, text);
    let clock = time.naive_utc().time();
    for (separator, number) in [(' ', clock.hour()), (':', clock.minute()), (':', clock.second())] {
        text.push(separator);
        push_digits::<2>(number, text);
    }
    if clock.nanosecond() > 0 {
        text.push('.');
        push_digits::<6>(clock.nanosecond() / 1000, text);
    }
    text.push_str(era(time));
}

fn push_date(time: DateTime<Utc>, text: &mut String) {
    let date = time.naive_utc().date();
    match date.year_ce().1 {
        year @ ..=9999 => push_digits::<4>(year, text),
        year => text.push_str(&year.to_string()),
    }
    for number in [date.month(), date.day()] {
        text.push('-');
        push_digits::<2>(number, text);
    }
}

fn era(time: DateTime<Utc>) -> &'static str {
    if time.naive_utc().year() < 1 { " BC" } else { "" }
}

fn push_digits<const WIDTH: u32>(number: u32, text: &mut String) {
    for place in (0..WIDTH).rev() {
        text.push(char::from(b'0' + (number / 10_u32.pow(place) % 10) as u8));
    }
}
