//! The JSON encoder for rows and record keys.
//!
//! Each row becomes one object with all its fields. Timestamps use Flink's SQL format or ISO 8601, and intervals are
//! numbers of milliseconds or months.

mod object;

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, RecordBatch, StringArray, StructArray, make_array};
use arrow::compute::cast;
use arrow::datatypes::{Int64Type, IntervalYearMonthType};
use arrow::json::writer::{Encoder, EncoderFactory, EncoderOptions, LineDelimited, NullableEncoder};
use arrow::json::{StructMode, WriterBuilder};
use arrow_schema::{ArrowError, DataType, FieldRef, IntervalUnit, SchemaRef, TimeUnit};
use weir_functions::time::{Local, per_second, write_date, write_time};
use weir_types::graph::ConnectorSpec;
use weir_types::options::parse_boolean;
use weir_types::{Error, Result, copy};

use self::object::ObjectEncoder;
use super::written::presentable;
use super::{Encode, Records, check_types, digits, json, setting};

/// The maximum number of bytes reserved per row before encoding.
const ROW_BYTES_EXPECTED: usize = 1024;

/// A factory of encoders that write timestamps and intervals as Flink does, and copy strings directly if they need no
/// escaping.
#[derive(Debug)]
struct Values {
    /// The separator between date and time.
    between: char,
    /// Trailing zeros of fractional seconds are trimmed in groups of this many digits.
    digits: usize,
}

impl EncoderFactory for Values {
    fn make_default_encoder<'a>(
        &self,
        _: &'a FieldRef,
        array: &'a dyn Array,
        _: &'a EncoderOptions,
    ) -> Result<Option<NullableEncoder<'a>>, ArrowError> {
        let counts = |array: &ArrayRef| Ok::<_, ArrowError>(cast(array, &DataType::Int64)?.as_primitive().clone());
        let encoder: Box<dyn Encoder + 'a> = match array.data_type() {
            DataType::Timestamp(unit, zone) => Box::new(Moments {
                counts: counts(&make_array(array.to_data()))?,
                unit: *unit,
                has_zone: zone.is_some(),
                between: self.between,
                digits: self.digits,
                second: 0..0,
                second_text: String::new(),
                second_length: 0,
                unit_nanos: 1_000_000_000 / per_second(*unit),
            }),
            DataType::Duration(_) => {
                let millis = cast(&make_array(array.to_data()), &DataType::Duration(TimeUnit::Millisecond))?;
                Box::new(Counts(counts(&millis)?))
            }
            DataType::Interval(IntervalUnit::YearMonth) => {
                Box::new(Counts(array.as_primitive::<IntervalYearMonthType>().unary::<_, Int64Type>(i64::from)))
            }
            DataType::Utf8 => Box::new(Texts::new(array.as_string())),
            _ => return Ok(None),
        };
        Ok(Some(NullableEncoder::new(encoder, array.nulls().cloned())))
    }
}

struct Texts<'a> {
    texts: &'a StringArray,
    /// Whether no string in the column needs escaping.
    are_plain: bool,
}

impl<'a> Texts<'a> {
    fn new(texts: &'a StringArray) -> Self {
        let offset = |row: usize| texts.value_offsets()[row] as usize;
        Self { texts, are_plain: is_plain(&texts.value_data()[offset(0)..offset(texts.len())]) }
    }
}

impl Encoder for Texts<'_> {
    #[inline(always)]
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let text = self.texts.value(row);
        if self.are_plain || is_plain(text.as_bytes()) {
            out.push(b'"');
            copy::append(out, &self.texts.value_data()[self.texts.value_offsets()[row] as usize..], text.len());
            out.push(b'"');
        } else {
            // Writing to a vector cannot fail.
            let _ = serde_json::to_writer(out, text);
        }
    }
}

/// Returns whether `text` needs no escaping. The loop is branch-free, so that the compiler vectorises it.
fn is_plain(text: &[u8]) -> bool {
    !text.iter().fold(false, |found, byte| found | (*byte < b' ') | (*byte == b'"') | (*byte == b'\\'))
}

struct Moments {
    counts: Int64Array,
    unit: TimeUnit,
    unit_nanos: i64,
    has_zone: bool,
    between: char,
    digits: usize,
    /// The values in the last second written, which consecutive rows often share.
    second: Range<i64>,
    /// The formatted second, padded for [`copy::append`], and its length without the padding.
    second_text: String,
    second_length: usize,
}

impl Moments {
    /// Formats the second that contains `count`, and returns the nanoseconds of `count` within it.
    fn enter_second(&mut self, count: i64) -> u32 {
        let moment = Local::from_unit(count, self.unit);
        let text = &mut self.second_text;
        text.clear();
        text.push('"');
        write_date(moment.days(), text);
        text.push(self.between);
        write_time(moment.second_of_day(), 0, 0, text);
        self.second_length = text.len();
        text.extend(std::iter::repeat_n(' ', copy::BLOCK.saturating_sub(self.second_length)));
        let units = per_second(self.unit);
        self.second = moment.seconds.checked_mul(units).map_or(0..0, |start| start..start.saturating_add(units));
        moment.nanos
    }
}

impl Encoder for Moments {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let count = self.counts.value(row);
        let nanos = if self.second.contains(&count) {
            ((count - self.second.start) * self.unit_nanos) as u32
        } else {
            self.enter_second(count)
        };
        copy::append(out, self.second_text.as_bytes(), self.second_length);
        if nanos > 0 {
            digits::push_fraction(nanos, self.digits, out);
        }
        if self.has_zone {
            out.push(b'Z');
        }
        out.push(b'"');
    }
}

struct Counts(Int64Array);

impl Encoder for Counts {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        digits::push_integer(self.0.value(row), out);
    }
}

fn unwritable(error: &ArrowError) -> Error {
    Error::internal("rows cannot be written as JSON").with_detail(error.to_string())
}

/// Encodes JSON objects.
pub(crate) struct JsonEncoder {
    is_iso_8601: bool,
    /// Whether NULL fields are written instead of omitted.
    has_nulls: bool,
    /// The bytes to reserve per row, estimated from the previous batch.
    row_bytes: usize,
}

impl JsonEncoder {
    /// Creates an encoder with default options.
    #[cfg(test)]
    pub(crate) fn new(schema: &SchemaRef) -> Result<Self> {
        Self::with(false, true, schema)
    }

    /// Creates an encoder from a table's options.
    pub(crate) fn of(spec: &ConnectorSpec, schema: &SchemaRef) -> Result<Self> {
        let leaves_nulls_out = setting(spec, "encode.ignore-null-fields").and_then(parse_boolean).unwrap_or(false);
        Self::with(setting(spec, "timestamp-format.standard") == Some("ISO-8601"), !leaves_nulls_out, schema)
    }

    /// Writes times as JSON Schema's formats require, whatever the table's options say.
    pub(super) fn in_iso_8601(self) -> Self {
        Self { is_iso_8601: true, ..self }
    }

    fn with(is_iso_8601: bool, has_nulls: bool, schema: &SchemaRef) -> Result<Self> {
        let has_type = |data_type: &DataType| {
            json::has_type(data_type) || matches!(data_type, DataType::Duration(_) | DataType::Interval(_))
        };
        check_types("json", schema, has_type)?;
        Ok(Self { is_iso_8601, has_nulls, row_bytes: 0 })
    }
}

impl Encode for JsonEncoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Records) -> Result<()> {
        let values = Values { between: if self.is_iso_8601 { 'T' } else { ' ' }, digits: 1 };
        let options =
            EncoderOptions::default().with_explicit_nulls(self.has_nulls).with_encoder_factory(Arc::new(values));
        let rows = StructArray::from(presentable(rows)?);
        let mut encoder = ObjectEncoder::new(&rows, &options).map_err(|error| unwritable(&error))?;
        out.places.reserve(rows.len());
        out.bytes.reserve(rows.len() * self.row_bytes);
        let first = out.bytes.len();
        for row in 0..rows.len() {
            let start = out.bytes.len();
            encoder.encode(row, &mut out.bytes);
            out.end_line(start);
        }
        self.row_bytes = ((out.bytes.len() - first) / rows.len().max(1) * 17 / 16).min(ROW_BYTES_EXPECTED);
        Ok(())
    }
}

/// Encodes each row as a record key. A single column gives its value: a string verbatim, any other type as JSON, and no
/// key for NULL. Several columns give a JSON array.
pub(crate) fn keys(columns: &RecordBatch) -> Result<Vec<Option<Vec<u8>>>> {
    let only: Option<&ArrayRef> = match columns.columns() {
        [column] => Some(column),
        _ => None,
    };
    if let Some(column) = only.filter(|column| matches!(column.data_type(), DataType::Utf8 | DataType::Utf8View)) {
        let text = arrow::compute::cast(column, &DataType::Utf8).map_err(|error| unwritable(&error))?;
        return Ok(text.as_string::<i32>().iter().map(|text| text.map(|text| text.as_bytes().to_vec())).collect());
    }
    let mut bytes = Vec::new();
    // This encoding must not change, because existing streams contain keys from earlier releases and keys are compared
    // as bytes.
    let values = Values { between: ' ', digits: 3 };
    let builder = WriterBuilder::new().with_explicit_nulls(true).with_encoder_factory(Arc::new(values));
    let mut writer = builder.with_struct_mode(StructMode::ListOnly).build::<_, LineDelimited>(&mut bytes);
    writer.write(&presentable(columns)?).and_then(|()| writer.finish()).map_err(|error| unwritable(&error))?;
    let lines = bytes.split(|byte| *byte == b'\n').take(columns.num_rows());
    let key = |(row, line): (usize, &[u8])| match only {
        Some(column) if column.is_null(row) => None,
        Some(_) => Some(line.get(1..line.len().saturating_sub(1)).unwrap_or_default().to_vec()),
        None => Some(line.to_vec()),
    };
    Ok(lines.enumerate().map(key).collect())
}
