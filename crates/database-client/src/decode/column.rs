//! Decodes the values of one database column into an Arrow array.
//!
//! MySQL's binary values are converted by way of their text form, so both forms give the same result.

use std::collections::BTreeSet;
use std::io::Write;
use std::mem::take;
use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryArray, BooleanArray, Decimal128Array, Float64Array, Int64Array, ListArray, NullBufferBuilder,
    StringArray,
};
use arrow::buffer::OffsetBuffer;
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, TimeUnit};
use arrow::error::ArrowError;
use mysql_async::Value;
use weir_types::{Code, Error, Result};

use super::text::{self, DAY_MICROS};
use crate::zone::ZoneConversion;
use crate::{ColumnDescription, Dialect, ValueType};

/// Collects the values of a column. After an error, the decoder must not be used again.
pub struct ColumnDecoder {
    field: Field,
    dialect: Dialect,
    source: ValueType,
    zone: Option<ZoneConversion>,
    values: Values,
    nulls: NullBufferBuilder,
    /// The collected rows in which a value has no counterpart in the declared type, and is NULL instead.
    nulled: Vec<usize>,
    scratch: Vec<u8>,
}

enum Values {
    /// Booleans, integers, dates and times.
    Integers(Vec<i64>),
    Floats(Vec<f64>),
    Decimals {
        values: Vec<i128>,
        scale: i8,
        limit: u128,
    },
    Strings {
        offsets: Vec<i32>,
        bytes: Vec<u8>,
    },
    Lists {
        offsets: Vec<i32>,
        elements: Box<ColumnDecoder>,
    },
}

impl ColumnDecoder {
    /// Creates a decoder from the values of `column` to the declared type.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the types are incompatible.
    pub fn new(declared: &Field, column: &ColumnDescription) -> Result<Self> {
        let is_set_as_array = column.type_name.starts_with("set(")
            && matches!(declared.data_type(), DataType::List(item) if *item.data_type() == DataType::Utf8);
        if !is_set_as_array && !column.value_type.converts_to(declared.data_type()) {
            return Err(column.mismatch(declared));
        }
        let zone = ZoneConversion::of(column, declared.data_type())?;
        Ok(Self { zone, ..Self::of(declared, column.dialect, &column.value_type) })
    }

    fn of(field: &Field, dialect: Dialect, source: &ValueType) -> Self {
        let values = match field.data_type() {
            DataType::Float32 | DataType::Float64 => Values::Floats(Vec::new()),
            DataType::Decimal128(precision, scale) => {
                Values::Decimals { values: Vec::new(), scale: *scale, limit: 10_u128.pow((*precision).into()) }
            }
            DataType::Utf8 | DataType::Binary => Values::Strings { offsets: vec![0], bytes: Vec::new() },
            DataType::List(item) => {
                let element = match source {
                    ValueType::Array(element) if !item.data_type().is_nested() => element.as_ref(),
                    subarray => subarray,
                };
                Values::Lists { offsets: vec![0], elements: Box::new(Self::of(item, dialect, element)) }
            }
            _ => Values::Integers(Vec::new()),
        };
        let nulls = NullBufferBuilder::new(0);
        let source = source.clone();
        Self {
            field: field.clone(),
            dialect,
            source,
            zone: None,
            values,
            nulls,
            nulled: Vec::new(),
            scratch: Vec::new(),
        }
    }

    /// Returns the number of collected rows in which one of these columns has NULL in place of a value such as NaN.
    pub fn nulled_rows(columns: &[Self]) -> u64 {
        columns.iter().flat_map(|column| &column.nulled).collect::<BTreeSet<_>>().len() as u64
    }

    /// Sets the time zone for conversions between points in time and local timestamps. The default is UTC.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the zone is unknown.
    pub fn with_time_zone(mut self, name: &str) -> Result<Self> {
        self.zone = ZoneConversion::new(name, &self.source, self.field.data_type())?;
        Ok(self)
    }

    /// Appends NULL.
    pub fn append_null(&mut self) {
        self.nulls.append_null();
        self.push_zero();
    }

    /// Appends zero, or an empty string or array.
    pub fn append_zero(&mut self) {
        self.nulls.append_non_null();
        self.push_zero();
    }

    fn push_zero(&mut self) {
        match &mut self.values {
            Values::Integers(values) => values.push(0),
            Values::Floats(values) => values.push(0.0),
            Values::Decimals { values, .. } => values.push(0),
            Values::Strings { offsets, .. } | Values::Lists { offsets, .. } => offsets.push(offsets[offsets.len() - 1]),
        }
    }

    /// Appends a value in the database's text form.
    ///
    /// # Errors
    /// `MALFORMED_RECORD` if the value does not fit the declared type.
    #[inline]
    pub fn append_text(&mut self, text: &[u8]) -> Result<()> {
        self.try_append(text).ok_or_else(|| {
            self.unfit(format!("The value begins with {:?}.", String::from_utf8_lossy(&text[..text.len().min(64)])))
        })
    }

    /// Appends a value of MySQL's text protocol or binary protocol.
    ///
    /// # Errors
    /// See [`ColumnDecoder::append_text`].
    pub fn append_mysql(&mut self, value: &Value) -> Result<()> {
        match (value, &mut self.values) {
            (Value::NULL, _) => self.append_null(),
            (Value::Bytes(text), _) => self.append_text(text)?,
            (Value::Int(number), Values::Integers(values)) if fits(*number, self.field.data_type()) => {
                values.push(*number);
                self.nulls.append_non_null();
            }
            (Value::Double(number), Values::Floats(values)) => {
                values.push(*number);
                self.nulls.append_non_null();
            }
            _ => {
                let mut text = take(&mut self.scratch);
                text.clear();
                write_mysql(value, &self.source, &mut text).map_err(|error| self.unfit(error.to_string()))?;
                self.append_text(&text)?;
                self.scratch = text;
            }
        }
        Ok(())
    }

    fn try_append(&mut self, text: &[u8]) -> Option<()> {
        if self.push(text).is_some() {
            if let Values::Lists { elements, .. } = &mut self.values
                && !take(&mut elements.nulled).is_empty()
            {
                self.nulled.push(self.nulls.len());
            }
            self.nulls.append_non_null();
            return Some(());
        }
        let has_no_counterpart = if self.source.has_date() {
            text::is_zero_date(text)
        } else {
            matches!(text, b"NaN" | b"Infinity" | b"-Infinity")
        };
        has_no_counterpart.then(|| {
            self.nulled.push(self.nulls.len());
            self.append_null();
        })
    }

    fn push(&mut self, text: &[u8]) -> Option<()> {
        let declared = self.field.data_type();
        match &mut self.values {
            Values::Integers(values) => values.push(integer(text, &self.source, declared, self.zone)?),
            Values::Floats(values) if self.source == ValueType::Float => values.push(text::parse::<f32>(text)?.into()),
            Values::Floats(values) => values.push(text::parse(text)?),
            Values::Decimals { values, scale, limit } => {
                values.push(text::decimal(text, *scale).filter(|value| value.unsigned_abs() < *limit)?);
            }
            Values::Strings { offsets, bytes } => {
                match (self.dialect, &self.source, declared) {
                    (Dialect::Postgres, ValueType::Bytes, DataType::Binary) => text::bytea(text, bytes)?,
                    (Dialect::Postgres, ValueType::Boolean, _) => write!(bytes, "{}", text == b"t").ok()?,
                    (Dialect::MySql, ValueType::Float, _) => write!(bytes, "{}", text::parse::<f32>(text)?).ok()?,
                    (Dialect::MySql, ValueType::Double, _) => write!(bytes, "{}", text::parse::<f64>(text)?).ok()?,
                    (Dialect::MySql, ValueType::Integer(_) | ValueType::Decimal(_), _) => {
                        // The log does not have the padding of ZEROFILL.
                        let padding = text.windows(2).take_while(|pair| pair[0] == b'0' && pair[1] != b'.').count();
                        bytes.extend_from_slice(&text[padding..]);
                    }
                    (_, ValueType::Bit(_), DataType::Utf8) => write!(bytes, "{}", bits(text)).ok()?,
                    _ => bytes.extend_from_slice(text),
                }
                offsets.push(i32::try_from(bytes.len()).ok()?);
            }
            Values::Lists { offsets, elements } if self.dialect == Dialect::MySql => {
                let mut members = text.split(|byte| *byte == b',').filter(|member| !member.is_empty());
                members.try_for_each(|member| elements.try_append(member))?;
                offsets.push(i32::try_from(elements.nulls.len()).ok()?);
            }
            Values::Lists { offsets, elements } => {
                text::array(text, &mut self.scratch, &mut |element| match element {
                    Some(text) => elements.try_append(text),
                    None => {
                        elements.append_null();
                        Some(())
                    }
                })?;
                offsets.push(i32::try_from(elements.nulls.len()).ok()?);
            }
        }
        Some(())
    }

    /// Returns the collected values and starts a new array.
    ///
    /// # Errors
    /// `MALFORMED_RECORD` for invalid UTF-8, or for NULL in a column that is declared NOT NULL.
    pub fn finish(&mut self) -> Result<ArrayRef> {
        let array = self.build().map_err(|error| self.unfit(error.to_string()))?;
        if array.null_count() > 0 && !self.field.is_nullable() {
            let message = format!(
                "column {} is declared NOT NULL, but a row of the database has no value for it",
                self.field.name()
            );
            return Err(Error::new(Code::MalformedRecord, message));
        }
        Ok(array)
    }

    fn build(&mut self) -> Result<ArrayRef, ArrowError> {
        let nulls = self.nulls.finish();
        self.nulled.clear();
        let declared = self.field.data_type();
        let restart = |offsets: &mut Vec<i32>| OffsetBuffer::<i32>::new(std::mem::replace(offsets, vec![0]).into());
        Ok(match (&mut self.values, declared) {
            (Values::Integers(values), DataType::Boolean) => {
                Arc::new(BooleanArray::new(values.drain(..).map(|value| value != 0).collect(), nulls))
            }
            (Values::Integers(values), DataType::Date32 | DataType::Time32(_)) => {
                cast(&cast(&Int64Array::new(take(values).into(), nulls), &DataType::Int32)?, declared)?
            }
            (Values::Integers(values), _) => cast(&Int64Array::new(take(values).into(), nulls), declared)?,
            (Values::Floats(values), _) => cast(&Float64Array::new(take(values).into(), nulls), declared)?,
            (Values::Decimals { values, .. }, _) => {
                Arc::new(Decimal128Array::new(take(values).into(), nulls).with_data_type(declared.clone()))
            }
            (Values::Strings { offsets, bytes }, DataType::Utf8) => {
                Arc::new(StringArray::try_new(restart(offsets), take(bytes).into(), nulls)?)
            }
            (Values::Strings { offsets, bytes }, _) => {
                Arc::new(BinaryArray::try_new(restart(offsets), take(bytes).into(), nulls)?)
            }
            (Values::Lists { offsets, elements }, _) => Arc::new(ListArray::try_new(
                Arc::new(elements.field.clone()),
                restart(offsets),
                elements.build()?,
                nulls,
            )?),
        })
    }

    fn unfit(&self, detail: String) -> Error {
        let hint = if *self.field.data_type() == DataType::Boolean {
            "Declare the column with an integer type. For a catalog, add tinyInt1isBit=false to its URL."
        } else {
            "Declare the column with a wider type, or as STRING or BYTES."
        };
        Error::new(
            Code::MalformedRecord,
            format!("a value of column {} does not fit its declared type", self.field.name()),
        )
        .with_detail(detail)
        .with_hint(hint)
    }
}

fn fits(number: i64, declared: &DataType) -> bool {
    match declared {
        DataType::Int8 => i8::try_from(number).is_ok(),
        DataType::Int16 => i16::try_from(number).is_ok(),
        DataType::Int32 => i32::try_from(number).is_ok(),
        DataType::Boolean => matches!(number, 0 | 1),
        other => *other == DataType::Int64,
    }
}

fn bits(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |value, byte| value << 8 | u64::from(*byte))
}

/// Converts a value of a type that Arrow stores as an integer.
fn integer(text: &[u8], source: &ValueType, declared: &DataType, zone: Option<ZoneConversion>) -> Option<i64> {
    let micros = match source {
        ValueType::Boolean => return Some(i64::from(text == b"t")),
        ValueType::Bit(_) => return i64::try_from(bits(text)).ok().filter(|number| fits(*number, declared)),
        // PostgreSQL allows the end of the day as a time.
        ValueType::Time(_) if text == b"24:00:00" => DAY_MICROS - 1,
        ValueType::Time(_) => text::time(text)?,
        _ if source.has_date() => match (text::timestamp(text), zone) {
            (Some(micros), Some(zone)) => zone.to_declared(micros)?,
            (Some(micros), None) => micros,
            (None, _) if matches!(declared, DataType::Timestamp(TimeUnit::Nanosecond, _)) => {
                text::infinity(text)?.saturating_mul(1000) / 1000
            }
            (None, _) => text::infinity(text)?,
        },
        _ => return text::integer(text).filter(|number| fits(*number, declared)),
    };
    match declared {
        DataType::Timestamp(unit, _) | DataType::Time32(unit) | DataType::Time64(unit) => match unit {
            TimeUnit::Second => Some(micros.div_euclid(1_000_000)),
            TimeUnit::Millisecond => Some(micros.div_euclid(1000)),
            TimeUnit::Microsecond => Some(micros),
            TimeUnit::Nanosecond => micros.checked_mul(1000),
        },
        _ => Some(micros.div_euclid(DAY_MICROS)),
    }
}

/// Writes a value as MySQL's text protocol would send it.
fn write_mysql(value: &Value, source: &ValueType, text: &mut Vec<u8>) -> std::io::Result<()> {
    let micros = match *value {
        Value::NULL | Value::Bytes(_) => return Ok(()),
        Value::Int(number) => return write!(text, "{number}"),
        Value::UInt(number) => return write!(text, "{number}"),
        Value::Float(number) => return write!(text, "{}", f64::from(number)),
        Value::Double(number) => return write!(text, "{number}"),
        Value::Date(year, month, day, hour, minute, second, micros) => {
            write!(text, "{year:04}-{month:02}-{day:02}")?;
            if *source != ValueType::Date {
                write!(text, " {hour:02}:{minute:02}:{second:02}")?;
            }
            micros
        }
        Value::Time(is_negative, days, hours, minute, second, micros) => {
            let sign = if is_negative { "-" } else { "" };
            write!(text, "{sign}{:02}:{minute:02}:{second:02}", u64::from(days) * 24 + u64::from(hours))?;
            micros
        }
    };
    if let ValueType::Time(digits @ 1..=6) | ValueType::Timestamp(digits @ 1..=6) | ValueType::Instant(digits @ 1..=6) =
        *source
    {
        write!(text, ".{micros:06}")?;
        text.truncate(text.len() - (6 - digits as usize));
    }
    Ok(())
}
