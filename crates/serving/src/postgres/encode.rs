//! Writes Arrow values in PostgreSQL's text and binary formats, and rows as messages.

use std::fmt::{Display, LowerExp, Write};
use std::sync::Arc;

use arrow::array::timezone::Tz;
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringBuilder};
use arrow::compute::{CastOptions, cast, cast_with_options};
use arrow::datatypes::{
    DataType, Date32Type, Field, Float32Type, Float64Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType,
    IntervalUnit, Schema, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
};
use arrow::json::writer::{EncoderOptions, make_encoder};
use bytes::{BufMut, BytesMut};
use chrono::{DateTime, Datelike, NaiveDate, Offset, TimeDelta, TimeZone, Timelike};
use pgwire::messages::data::{FieldDescription, RowDescription};
use weir_types::{Code, Error};

use super::wire::field_text;
use crate::error::{StatementError, StatementResult, state};
use crate::types::{PgType, Scalar, modifier};

/// The days and the microseconds from the Unix epoch to PostgreSQL's, which is 2000-01-01.
pub(super) const EPOCH_DAYS: i32 = 10_957;
pub(super) const EPOCH_MICROSECONDS: i64 = EPOCH_DAYS as i64 * 86_400_000_000;
/// The sign of a negative number in the binary format of `numeric`.
pub(super) const NEGATIVE: u16 = 0x4000;

/// The format codes of a Bind message: none for text, one for all columns, or one for each.
#[derive(Clone, Debug, Default)]
pub(super) struct Formats(Vec<i16>);

impl Formats {
    pub(super) fn new(codes: Vec<i16>) -> Self {
        Self(codes)
    }

    pub(super) fn is_binary(&self, column: usize) -> bool {
        self.0.get(if self.0.len() == 1 { 0 } else { column }) == Some(&1)
    }

    pub(super) fn describe(&self, schema: &Schema) -> StatementResult<RowDescription> {
        column_count(schema)?;
        let describe = |(index, field): (usize, &Arc<Field>)| {
            let kind = PgType::of(field.data_type());
            let format = self.is_binary(index).into();
            FieldDescription::new(
                field_text(field.name()),
                0,
                0,
                kind.oid(),
                kind.length(),
                modifier(field.data_type()),
                format,
            )
        };
        Ok(RowDescription::new(schema.fields().iter().enumerate().map(describe).collect()))
    }
}

pub(super) fn column_count(schema: &Schema) -> StatementResult<i16> {
    Ok(schema
        .fields()
        .len()
        .try_into()
        .map_err(|_| Error::new(Code::Unsupported, "the result has too many columns"))?)
}

/// The options of `COPY`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CopyFormat {
    pub(super) is_csv: bool,
    pub(super) has_header: bool,
}

impl CopyFormat {
    pub(super) fn write_header(self, schema: &Schema, output: &mut BytesMut) {
        if self.has_header {
            let mut line = BytesMut::new();
            for (index, field) in schema.fields().iter().enumerate() {
                self.write_field(index, Some(field.name().as_bytes()), &mut line);
            }
            write_copy_line(&line, output);
        }
    }

    fn write_field(self, index: usize, text: Option<&[u8]>, line: &mut BytesMut) {
        if index > 0 {
            line.put_u8(if self.is_csv { b',' } else { b'\t' });
        }
        match (text, self.is_csv) {
            (None, true) => {}
            (None, false) => line.put_slice(b"\\N"),
            (Some(text), true)
                if !text.is_empty() && text != b"\\." && !text.iter().any(|byte| b",\"\n\r".contains(byte)) =>
            {
                line.put_slice(text)
            }
            (Some(text), true) => {
                line.put_u8(b'"');
                text.iter().for_each(|byte| line.put_bytes(*byte, if *byte == b'"' { 2 } else { 1 }));
                line.put_u8(b'"');
            }
            (Some(text), false) => text.iter().for_each(|byte| match byte {
                b'\\' => line.put_slice(b"\\\\"),
                b'\t' => line.put_slice(b"\\t"),
                b'\n' => line.put_slice(b"\\n"),
                b'\r' => line.put_slice(b"\\r"),
                other => line.put_u8(*other),
            }),
        }
    }
}

fn write_copy_line(line: &[u8], output: &mut BytesMut) {
    output.put_u8(b'd');
    output.put_u32(line.len() as u32 + 5);
    output.put_slice(line);
    output.put_u8(b'\n');
}

/// The encoder of one batch.
#[derive(Debug)]
pub(super) struct BatchEncoder {
    columns: Vec<ColumnEncoder>,
    rows: usize,
}

impl BatchEncoder {
    /// Prepares to write a batch, with its instants in `time_zone` or in UTC.
    pub(super) fn new(batch: &RecordBatch, time_zone: Option<&str>) -> StatementResult<Self> {
        let columns = batch.columns().iter().map(|column| ColumnEncoder::new(column, time_zone));
        Ok(Self { columns: columns.collect::<StatementResult<_>>()?, rows: batch.num_rows() })
    }

    pub(super) fn write_data_rows(&self, formats: &Formats, output: &mut BytesMut) -> StatementResult<()> {
        for row in 0..self.rows {
            let start = output.len();
            output.put_u8(b'D');
            let written = with_length(output, 4, |output| {
                output.put_i16(self.columns.len() as i16);
                let mut columns = self.columns.iter().enumerate();
                columns.try_for_each(|(index, column)| column.write_with_length(row, formats.is_binary(index), output))
            });
            written.inspect_err(|_| output.truncate(start))?;
        }
        Ok(())
    }

    pub(super) fn write_copy_rows(&self, format: CopyFormat, output: &mut BytesMut) -> StatementResult<()> {
        let mut line = BytesMut::new();
        let mut text = BytesMut::new();
        for row in 0..self.rows {
            line.clear();
            for (index, column) in self.columns.iter().enumerate() {
                text.clear();
                let is_valid = column.values.is_valid(row);
                if is_valid {
                    column.write_text(row, &mut text)?;
                }
                format.write_field(index, is_valid.then_some(&text), &mut line);
            }
            write_copy_line(&line, output);
        }
        Ok(())
    }
}

/// Writes a length, and then the bytes that it counts. `own_bytes` is the part of the length that counts itself.
fn with_length(
    output: &mut BytesMut,
    own_bytes: usize,
    write: impl FnOnce(&mut BytesMut) -> StatementResult<()>,
) -> StatementResult<()> {
    let start = output.len();
    output.put_i32(0);
    write(output)?;
    let length =
        i32::try_from(output.len() - start - 4 + own_bytes).map_err(|_| out_of_range("the length of a row"))?;
    output[start..start + 4].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

/// Returns the values of a column in the text format. An instant is written in the time zone of its type.
pub(crate) fn text_column(column: &ArrayRef) -> StatementResult<ArrayRef> {
    let time_zone = if let DataType::Timestamp(_, zone) = column.data_type() { zone.as_deref() } else { None };
    let encoder = ColumnEncoder::new(column, time_zone)?;
    let mut strings = StringBuilder::new();
    let mut buffer = BytesMut::new();
    for row in 0..column.len() {
        if column.is_null(row) {
            strings.append_null();
            continue;
        }
        buffer.clear();
        encoder.write_text(row, &mut buffer)?;
        strings.append_value(String::from_utf8_lossy(&buffer));
    }
    Ok(Arc::new(strings.finish()))
}

/// A column in the one Arrow type from which its PostgreSQL type is written.
#[derive(Debug)]
struct ColumnEncoder {
    scalar: Scalar,
    values: ArrayRef,
    /// The encoder of the elements, if the values are arrays.
    elements: Option<Box<ColumnEncoder>>,
    time_zone: Option<Tz>,
}

impl ColumnEncoder {
    fn new(column: &ArrayRef, time_zone: Option<&str>) -> StatementResult<Self> {
        let PgType { scalar, is_array } = PgType::of(column.data_type());
        if let DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) = column.data_type()
            && is_array
        {
            let values = cast(column, &DataType::List(Arc::clone(item)))?;
            let elements = Some(Box::new(Self::new(values.as_list::<i32>().values(), time_zone)?));
            return Ok(Self { scalar, values, elements, time_zone: None });
        }
        let data_type = match (scalar, column.data_type()) {
            (Scalar::Json, _) => return Ok(Self { scalar, values: json(column)?, elements: None, time_zone: None }),
            (Scalar::Bool, _) => DataType::Boolean,
            (Scalar::Bytea, _) => DataType::Binary,
            (Scalar::Int2 | Scalar::Int4 | Scalar::Int8 | Scalar::Oid, _) => DataType::Int64,
            (Scalar::Float4, _) => DataType::Float32,
            (Scalar::Float8, _) => DataType::Float64,
            (Scalar::Date, _) => DataType::Date32,
            (Scalar::Time, _) => DataType::Time64(TimeUnit::Microsecond),
            (Scalar::Timestamp, _) => DataType::Timestamp(TimeUnit::Microsecond, None),
            (Scalar::TimestampTz, _) => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
            (Scalar::Interval, _) => DataType::Interval(IntervalUnit::MonthDayNano),
            _ => DataType::Utf8,
        };
        let options = CastOptions { safe: false, ..CastOptions::default() };
        let values = if *column.data_type() == data_type {
            Arc::clone(column)
        } else {
            cast_with_options(column, &data_type, &options)?
        };
        let time_zone = (scalar == Scalar::TimestampTz).then(|| time_zone.unwrap_or("+00:00").parse()).transpose()?;
        Ok(Self { scalar, values, elements: None, time_zone })
    }

    fn write_with_length(&self, row: usize, is_binary: bool, output: &mut BytesMut) -> StatementResult<()> {
        if self.values.is_null(row) {
            output.put_i32(-1);
            return Ok(());
        }
        with_length(
            output,
            0,
            |output| if is_binary { self.write_binary(row, output) } else { self.write_text(row, output) },
        )
    }

    fn element_rows(&self, row: usize) -> std::ops::Range<usize> {
        let offsets = self.values.as_list::<i32>().value_offsets();
        offsets[row] as usize..offsets[row + 1] as usize
    }

    fn write_text(&self, row: usize, output: &mut BytesMut) -> StatementResult<()> {
        if let Some(elements) = &self.elements {
            return elements.write_text_array(self.element_rows(row), output);
        }
        let values = &self.values;
        let written = match self.scalar {
            Scalar::Bool => output.write_str(if values.as_boolean().value(row) { "t" } else { "f" }),
            Scalar::Bytea => {
                output.put_slice(b"\\x");
                values.as_binary::<i32>().value(row).iter().try_for_each(|byte| write!(output, "{byte:02x}"))
            }
            Scalar::Int2 | Scalar::Int4 | Scalar::Int8 | Scalar::Oid => {
                write!(output, "{}", values.as_primitive::<Int64Type>().value(row))
            }
            Scalar::Float4 => write_float(values.as_primitive::<Float32Type>().value(row), 1e6, output),
            Scalar::Float8 => write_float(values.as_primitive::<Float64Type>().value(row), 1e15, output),
            Scalar::Date => {
                let date =
                    values.as_primitive::<Date32Type>().value_as_date(row).ok_or_else(|| out_of_range("a date"))?;
                write_date(date, output).and_then(|()| write_era(date, output))
            }
            Scalar::Time => {
                write_time(values.as_primitive::<Time64MicrosecondType>().value(row).unsigned_abs(), output)
            }
            Scalar::Timestamp | Scalar::TimestampTz => return self.write_timestamp(row, output),
            Scalar::Interval => write_interval(values.as_primitive::<IntervalMonthDayNanoType>().value(row), output),
            _ => output.write_str(values.as_string::<i32>().value(row)),
        };
        written.map_err(|_| out_of_range("the length of a value"))
    }

    fn write_timestamp(&self, row: usize, output: &mut BytesMut) -> StatementResult<()> {
        let instant =
            DateTime::from_timestamp_micros(self.values.as_primitive::<TimestampMicrosecondType>().value(row));
        let instant = instant.ok_or_else(|| out_of_range("a timestamp"))?.naive_utc();
        let offset = self.time_zone.map(|zone| zone.offset_from_utc_datetime(&instant).fix().local_minus_utc());
        let local = instant
            .checked_add_signed(TimeDelta::seconds(offset.unwrap_or(0).into()))
            .ok_or_else(|| out_of_range("a timestamp"))?;
        let mut write = || {
            write_date(local.date(), output)?;
            output.put_u8(b' ');
            write_time(
                u64::from(local.num_seconds_from_midnight()) * 1_000_000 + u64::from(local.nanosecond() / 1000),
                output,
            )?;
            if let Some(offset) = offset {
                let seconds = offset.unsigned_abs();
                write!(output, "{}{:02}", if offset < 0 { '-' } else { '+' }, seconds / 3600)?;
                if seconds % 3600 != 0 {
                    write!(output, ":{:02}", seconds / 60 % 60)?;
                }
                if seconds % 60 != 0 {
                    write!(output, ":{:02}", seconds % 60)?;
                }
            }
            write_era(local.date(), output)
        };
        write().map_err(|_| out_of_range("the length of a value"))
    }

    fn write_text_array(&self, rows: std::ops::Range<usize>, output: &mut BytesMut) -> StatementResult<()> {
        output.put_u8(b'{');
        let mut text = BytesMut::new();
        for (index, row) in rows.enumerate() {
            output.put_bytes(b',', usize::from(index > 0));
            if self.values.is_null(row) {
                output.put_slice(b"NULL");
                continue;
            }
            text.clear();
            self.write_text(row, &mut text)?;
            let is_special = |byte: &u8| b"{},\"\\\x0b".contains(byte) || byte.is_ascii_whitespace();
            let quotes =
                usize::from(text.is_empty() || text.eq_ignore_ascii_case(b"null") || text.iter().any(is_special));
            output.put_bytes(b'"', quotes);
            for byte in &text {
                output.put_bytes(b'\\', usize::from(b"\"\\".contains(byte)));
                output.put_u8(*byte);
            }
            output.put_bytes(b'"', quotes);
        }
        output.put_u8(b'}');
        Ok(())
    }

    fn write_binary(&self, row: usize, output: &mut BytesMut) -> StatementResult<()> {
        if let Some(elements) = &self.elements {
            let mut rows = self.element_rows(row);
            output.put_i32((!rows.is_empty()).into());
            output.put_i32(rows.clone().any(|row| elements.values.is_null(row)).into());
            output.put_u32(self.scalar.entry().oid);
            if !rows.is_empty() {
                output.put_u32(rows.len() as u32);
                output.put_i32(1);
            }
            return rows.try_for_each(|row| elements.write_with_length(row, true, output));
        }
        let values = &self.values;
        match self.scalar {
            Scalar::Bool => output.put_u8(values.as_boolean().value(row).into()),
            Scalar::Bytea => output.put_slice(values.as_binary::<i32>().value(row)),
            Scalar::Int2 | Scalar::Int4 | Scalar::Int8 | Scalar::Oid => {
                output.put_int(
                    values.as_primitive::<Int64Type>().value(row),
                    self.scalar.entry().length.unsigned_abs().into(),
                );
            }
            Scalar::Float4 => output.put_f32(values.as_primitive::<Float32Type>().value(row)),
            Scalar::Float8 => output.put_f64(values.as_primitive::<Float64Type>().value(row)),
            Scalar::Numeric => write_binary_numeric(values.as_string::<i32>().value(row), output),
            Scalar::Date => output.put_i32(values.as_primitive::<Date32Type>().value(row).saturating_sub(EPOCH_DAYS)),
            Scalar::Time => output.put_i64(values.as_primitive::<Time64MicrosecondType>().value(row)),
            Scalar::Timestamp | Scalar::TimestampTz => {
                output.put_i64(
                    values.as_primitive::<TimestampMicrosecondType>().value(row).saturating_sub(EPOCH_MICROSECONDS),
                );
            }
            Scalar::Interval => {
                let interval = values.as_primitive::<IntervalMonthDayNanoType>().value(row);
                output.put_i64(interval.nanoseconds / 1000);
                output.put_i32(interval.days);
                output.put_i32(interval.months);
            }
            _ => output.put_slice(values.as_string::<i32>().value(row).as_bytes()),
        }
        Ok(())
    }
}

/// Writes the shortest text that identifies a number, with an exponent if its magnitude is tiny or reaches `large`.
fn write_float<F: Copy + Display + LowerExp + Into<f64>>(
    value: F,
    large: f64,
    output: &mut BytesMut,
) -> std::fmt::Result {
    let wide: f64 = value.into();
    if wide.is_infinite() {
        return output.write_str(if wide > 0.0 { "Infinity" } else { "-Infinity" });
    }
    if wide.is_nan() || wide == 0.0 || (0.99999e-4..large).contains(&wide.abs()) {
        return write!(output, "{value}");
    }
    let text = format!("{value:e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    write!(output, "{mantissa}e{:+03}", exponent.parse::<i32>().unwrap_or(0))
}

fn write_date(date: NaiveDate, output: &mut BytesMut) -> std::fmt::Result {
    write!(output, "{:04}-{:02}-{:02}", date.year_ce().1, date.month(), date.day())
}

fn write_era(date: NaiveDate, output: &mut BytesMut) -> std::fmt::Result {
    output.write_str(if date.year_ce().0 { "" } else { " BC" })
}

pub(super) fn write_time(microseconds: u64, output: &mut impl Write) -> std::fmt::Result {
    let seconds = microseconds / 1_000_000;
    write!(output, "{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)?;
    match microseconds % 1_000_000 {
        0 => Ok(()),
        fraction => output.write_str(format!(".{fraction:06}").trim_end_matches('0')),
    }
}

fn write_interval(interval: IntervalMonthDayNano, output: &mut BytesMut) -> std::fmt::Result {
    let IntervalMonthDayNano { months, days, nanoseconds } = interval;
    let mut separator = "";
    for (count, unit) in
        [(months / 12, "year"), (months % 12, "mon"), (days, "day")].into_iter().filter(|(count, _)| *count != 0)
    {
        write!(output, "{separator}{count} {unit}{}", if count == 1 { "" } else { "s" })?;
        separator = " ";
    }
    if nanoseconds == 0 && !separator.is_empty() {
        return Ok(());
    }
    write!(output, "{separator}{}", if nanoseconds < 0 { "-" } else { "" })?;
    write_time(nanoseconds.unsigned_abs() / 1000, output)
}

/// Writes a decimal number, given as text, in base 10,000.
fn write_binary_numeric(text: &str, output: &mut BytesMut) {
    let magnitude = text.trim_start_matches('-');
    let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));
    let whole_digits = whole.len().div_ceil(4);
    let padded = format!(
        "{whole:0>left$}{fraction:0<right$}",
        left = 4 * whole_digits,
        right = fraction.len().next_multiple_of(4)
    );
    let digit = |decimals: &[u8]| decimals.iter().fold(0, |digit, decimal| 10 * digit + u16::from(decimal & 0xf));
    let digits: Vec<u16> = padded.as_bytes().chunks(4).map(digit).collect();
    let first = digits.iter().position(|digit| *digit != 0).unwrap_or(0);
    let significant = &digits[first..digits.iter().rposition(|digit| *digit != 0).map_or(0, |last| last + 1)];
    output.put_u16(significant.len() as u16);
    output.put_i16(if significant.is_empty() { 0 } else { whole_digits as i16 - 1 - first as i16 });
    output.put_u16(if text.starts_with('-') && !significant.is_empty() { NEGATIVE } else { 0 });
    output.put_u16(fraction.len() as u16);
    significant.iter().for_each(|digit| output.put_u16(*digit));
}

/// Returns the JSON texts of nested values.
fn json(column: &ArrayRef) -> StatementResult<ArrayRef> {
    let field = Arc::new(with_string_keys(&Field::new("", column.data_type().clone(), true)));
    let column = cast(column, field.data_type())?;
    let options = EncoderOptions::default().with_explicit_nulls(true);
    let mut encoder = make_encoder(&field, column.as_ref(), &options)?;
    let mut texts = StringBuilder::new();
    let mut text = Vec::new();
    for row in 0..column.len() {
        text.clear();
        if !encoder.is_null(row) {
            encoder.encode(row, &mut text);
        }
        texts.append_option((!text.is_empty()).then(|| String::from_utf8_lossy(&text)));
    }
    Ok(Arc::new(texts.finish()))
}

/// Returns a field whose maps have strings as their keys, like the objects of JSON.
fn with_string_keys(field: &Field) -> Field {
    let data_type = match field.data_type() {
        DataType::List(item) => DataType::List(Arc::new(with_string_keys(item))),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(|field| with_string_keys(field)).collect()),
        DataType::Map(entries, is_sorted) => match entries.data_type() {
            DataType::Struct(pair) if pair.len() == 2 => {
                let pair = vec![Field::clone(&pair[0]).with_data_type(DataType::Utf8), with_string_keys(&pair[1])];
                DataType::Map(Arc::new(Field::clone(entries).with_data_type(DataType::Struct(pair.into()))), *is_sorted)
            }
            _ => field.data_type().clone(),
        },
        other => other.clone(),
    };
    field.clone().with_data_type(data_type)
}

fn out_of_range(what: &str) -> StatementError {
    StatementError::invalid(state::OUT_OF_RANGE, format!("{what} is out of range"))
}

#[cfg(test)]
mod tests {
    use super::super::decode;
    use super::*;
    use crate::sql::ParameterValue;

    #[test]
    fn decimals_survive_the_binary_format() {
        let numeric = PgType { scalar: Scalar::Numeric, is_array: false };
        for text in ["0", "0.00", "1", "-12345.678", "10000", "0.00001", "99999999.9999", "100000000.50", "-0.5"] {
            let mut bytes = BytesMut::new();
            write_binary_numeric(text, &mut bytes);
            assert_eq!(
                decode::parameter(numeric, true, Some(&bytes)).unwrap().value,
                ParameterValue::Scalar(text.to_owned())
            );
        }
    }
}
