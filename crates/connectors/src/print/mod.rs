//! A sink that prints rows to the TaskManager's standard output in the format of Flink's print connector: `+I[1, abc]`.
//! Each row is prefixed with the `print-identifier` and, if the parallelism is above 1, the subtask number.

use std::fmt::{self, Write as _};
use std::io::Write as _;
use std::ops::Range;
use std::task::{Context, Poll};

use arrow::array::{Array, AsArray, BinaryArray, ListArray, MapArray, StringArray, StructArray, make_array};
use arrow::datatypes::{
    TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType, TimestampSecondType,
};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use arrow_schema::{ArrowError, DataType, TimeUnit};
use async_trait::async_trait;
use chrono::{DateTime, Timelike};
use weir_connector_kinds::print::IDENTIFIER;
use weir_dataflow::element::Batch;
use weir_dataflow::sink::{Prepared, Sink, SinkContext};
use weir_types::ids::BarrierId;
use weir_types::output::END_OF_INPUT;
use weir_types::snapshot::Barrier;
use weir_types::{Error, Result};

use crate::format::written;
use crate::writer::{Blocking, BlockingOutput, Writer};
use crate::{Runtime, changes};

/// The runtime of the `print` connector.
pub(crate) struct Print;

impl Runtime for Print {
    fn sink(&self, context: &SinkContext) -> Result<Box<dyn Sink>> {
        Ok(Box::new(PrintSink::new(context)))
    }
}

/// Prints rows.
struct PrintSink {
    prefix: String,
    writer: Writer<Vec<u8>>,
}

struct StandardOutput;

impl BlockingOutput for StandardOutput {
    type Piece = Vec<u8>;

    fn write(&mut self, text: Vec<u8>) -> Result<()> {
        let mut output = std::io::stdout();
        // Flush so that rows appear immediately rather than at the next checkpoint.
        let written = output.write_all(&text).and_then(|()| output.flush());
        written.map_err(|error| Error::io("cannot write to standard output", &error))
    }

    fn prepare(&mut self, _at: BarrierId) -> Result<Option<String>> {
        Ok(None)
    }
}

impl PrintSink {
    fn new(context: &SinkContext) -> Self {
        let identifier = context.spec.connector.text(IDENTIFIER).unwrap_or_default();
        Self {
            prefix: prefix(identifier, context.subtask, context.parallelism),
            writer: Writer::new(&context.io, context.debloat, Blocking::new(StandardOutput)),
        }
    }
}

fn prefix(identifier: &str, subtask: u32, parallelism: u32) -> String {
    match (identifier.is_empty(), parallelism > 1) {
        (true, false) => String::new(),
        (true, true) => format!("{}> ", subtask + 1),
        (false, false) => format!("{identifier}> "),
        (false, true) => format!("{identifier}:{}> ", subtask + 1),
    }
}

#[async_trait(?Send)]
impl Sink for PrintSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        let text = render(&self.prefix, batch)?.into_bytes();
        let bytes = text.len();
        self.writer.write(text, bytes)
    }

    async fn ready(&mut self) -> Result<()> {
        self.writer.ready().await
    }

    fn poll_broken(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        self.writer.poll_broken(cx)
    }

    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared> {
        Ok(Box::pin(self.writer.prepare(barrier.id)))
    }

    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        self.writer.prepare(END_OF_INPUT).await
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Formats a batch as one line per row.
fn render(prefix: &str, batch: &Batch) -> Result<String> {
    for (field, column) in batch.rows.schema_ref().fields().iter().zip(batch.rows.columns()) {
        written::check(field.name(), column.as_ref())?;
    }
    let options = FormatOptions::new().with_null("null").with_display_error(false);
    let unprintable =
        |error: &dyn std::error::Error| Error::internal("a row cannot be printed").with_detail(error.to_string());
    let columns = batch.rows.columns().iter().map(|column| Value::new(column, &options)).collect::<Result<Vec<_>, _>>();
    let columns = columns.map_err(|error| unprintable(&error))?;
    let mut text = String::new();
    for row in 0..batch.rows.num_rows() {
        text.push_str(prefix);
        text.push_str(changes::short_name(batch, row));
        write_between('[', columns.iter(), ']', &mut text, |column, text| column.write(row, text))
            .map_err(|error| unprintable(&error))?;
        text.push('\n');
    }
    Ok(text)
}

/// The formatter for the values of one column.
enum Value<'a> {
    /// A nested row, written as Flink writes a `Row`.
    Row {
        array: &'a StructArray,
        fields: Vec<Value<'a>>,
    },
    List {
        array: &'a ListArray,
        elements: Box<Value<'a>>,
    },
    Map {
        array: &'a MapArray,
        keys: Box<Value<'a>>,
        values: Box<Value<'a>>,
    },
    /// Bytes, printed as signed numbers as in Java.
    Bytes(&'a BinaryArray),
    /// Floating-point numbers, already formatted as in Java.
    Texts(StringArray),
    Timestamp {
        array: &'a dyn Array,
        unit: TimeUnit,
        instant: bool,
    },
    Plain {
        array: &'a dyn Array,
        formatter: ArrayFormatter<'a>,
    },
}

impl<'a> Value<'a> {
    fn new(array: &'a dyn Array, options: &FormatOptions<'a>) -> Result<Self, ArrowError> {
        Ok(match array.data_type() {
            DataType::Struct(_) => {
                let array = array.as_struct();
                let fields =
                    array.columns().iter().map(|field| Value::new(field, options)).collect::<Result<_, _>>()?;
                Value::Row { array, fields }
            }
            DataType::List(_) => {
                let array = array.as_list::<i32>();
                Value::List { array, elements: Box::new(Value::new(array.values(), options)?) }
            }
            DataType::Map(..) => {
                let array = array.as_map();
                let [keys, values] = [array.keys(), array.values()].map(|part| Value::new(part, options));
                Value::Map { array, keys: Box::new(keys?), values: Box::new(values?) }
            }
            DataType::Binary => Value::Bytes(array.as_binary()),
            DataType::Float32 | DataType::Float64 => {
                Value::Texts(weir_functions::to_text(&make_array(array.to_data()))?.as_string::<i32>().clone())
            }
            DataType::Timestamp(unit, zone) => Value::Timestamp { array, unit: *unit, instant: zone.is_some() },
            _ => Value::Plain { array, formatter: ArrayFormatter::try_new(array, options)? },
        })
    }

    fn write(&self, row: usize, text: &mut String) -> fmt::Result {
        let array: &dyn Array = match self {
            Value::Row { array, .. } => *array,
            Value::List { array, .. } => *array,
            Value::Map { array, .. } => *array,
            Value::Bytes(array) => *array,
            Value::Texts(array) => array,
            Value::Timestamp { array, .. } | Value::Plain { array, .. } => *array,
        };
        if array.is_null(row) {
            text.push_str("null");
            return Ok(());
        }
        match self {
            Value::Row { fields, .. } => {
                text.push_str("+I");
                write_between('[', fields.iter(), ']', text, |field, text| field.write(row, text))
            }
            Value::List { array, elements } => {
                let places = range(array.value_offsets(), row);
                write_between('[', places, ']', text, |place, text| elements.write(place, text))
            }
            Value::Map { array, keys, values } => {
                let places = range(array.value_offsets(), row);
                write_between('{', places, '}', text, |place, text| {
                    keys.write(place, text)?;
                    text.push('=');
                    values.write(place, text)
                })
            }
            Value::Bytes(array) => {
                let bytes = array.value(row).iter();
                write_between('[', bytes, ']', text, |byte, text| write!(text, "{}", byte.cast_signed()))
            }
            Value::Texts(array) => {
                text.push_str(array.value(row));
                Ok(())
            }
            Value::Timestamp { array, unit, instant } => write_timestamp(*array, *unit, *instant, row, text),
            Value::Plain { formatter, .. } => write!(text, "{}", formatter.value(row)),
        }
    }
}

/// Returns the index range of the elements of a row's list or map.
fn range(offsets: &[i32], row: usize) -> Range<usize> {
    offsets[row].cast_unsigned() as usize..offsets[row + 1].cast_unsigned() as usize
}

fn write_between<T>(
    open: char,
    parts: impl Iterator<Item = T>,
    close: char,
    text: &mut String,
    write: impl Fn(T, &mut String) -> fmt::Result,
) -> fmt::Result {
    text.push(open);
    for (index, part) in parts.enumerate() {
        if index > 0 {
            text.push_str(", ");
        }
        write(part, text)?;
    }
    text.push(close);
    Ok(())
}

/// Formats a timestamp like Java's `LocalDateTime`, or a TIMESTAMP_LTZ like `Instant`: `2020-01-01T10:00`,
/// `2020-01-01T10:00:00.123Z`.
fn write_timestamp(array: &dyn Array, unit: TimeUnit, instant: bool, row: usize, text: &mut String) -> fmt::Result {
    let time = match unit {
        TimeUnit::Second => DateTime::from_timestamp(array.as_primitive::<TimestampSecondType>().value(row), 0),
        TimeUnit::Millisecond => {
            DateTime::from_timestamp_millis(array.as_primitive::<TimestampMillisecondType>().value(row))
        }
        TimeUnit::Microsecond => {
            DateTime::from_timestamp_micros(array.as_primitive::<TimestampMicrosecondType>().value(row))
        }
        TimeUnit::Nanosecond => {
            Some(DateTime::from_timestamp_nanos(array.as_primitive::<TimestampNanosecondType>().value(row)))
        }
    };
    let time = time.ok_or(fmt::Error)?;
    if instant {
        write!(text, "{}Z", time.format("%Y-%m-%dT%H:%M:%S%.f"))
    } else if time.second() == 0 && time.nanosecond() == 0 {
        write!(text, "{}", time.format("%Y-%m-%dT%H:%M"))
    } else {
        write!(text, "{}", time.format("%Y-%m-%dT%H:%M:%S%.f"))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{
        ArrayRef, BinaryBuilder, Decimal128Array, Float64Array, Float64Builder, Int32Array, ListBuilder, MapBuilder,
        RecordBatch, StringBuilder, TimestampMillisecondArray,
    };
    use arrow::buffer::ScalarBuffer;
    use arrow_schema::Field;

    use super::*;

    fn columns(columns: Vec<(&str, ArrayRef)>) -> RecordBatch {
        RecordBatch::try_from_iter(columns).unwrap()
    }

    #[test]
    fn rows_look_as_in_flink() {
        let nested = StructArray::from(vec![
            (
                Arc::new(Field::new("x", DataType::Int32, true)),
                Arc::new(Int32Array::from(vec![Some(7), None])) as ArrayRef,
            ),
            (Arc::new(Field::new("y", DataType::Utf8, true)), Arc::new(StringArray::from(vec!["ä", "b, c"]))),
        ]);
        let rows = columns(vec![
            ("id", Arc::new(Int32Array::from(vec![Some(1), None]))),
            ("nested", Arc::new(nested)),
            ("ts", Arc::new(TimestampMillisecondArray::from(vec![1_577_836_800_123, 1_577_836_800_000]))),
            ("ltz", Arc::new(TimestampMillisecondArray::from(vec![1_577_836_801_000, 0]).with_timezone("UTC"))),
            ("price", Arc::new(Decimal128Array::from(vec![12_345, -5]).with_precision_and_scale(10, 2).unwrap())),
            ("f", Arc::new(Float64Array::from(vec![1.5, 2.0]))),
        ]);
        let batch = Batch { rows, ops: Some(ScalarBuffer::from(vec![0_u8, 3])) };
        assert_eq!(
            render("out> ", &batch).unwrap(),
            "out> +I[1, +I[7, ä], 2020-01-01T00:00:00.123, 2020-01-01T00:00:01Z, 123.45, 1.5]\n\
             out> -D[null, +I[null, b, c], 2020-01-01T00:00, 1970-01-01T00:00:00Z, -0.05, 2.0]\n"
        );
    }

    #[test]
    fn values_within_values_look_as_in_java() {
        let mut lists = ListBuilder::new(Float64Builder::new());
        lists.append_value([Some(1e10), None, Some(0.1)]);
        lists.append_null();
        lists.append(true);
        let mut maps = MapBuilder::new(None, StringBuilder::new(), BinaryBuilder::new());
        maps.keys().append_value("a");
        maps.values().append_value([104_u8, 255]);
        maps.keys().append_value("b");
        maps.values().append_null();
        maps.append(true).unwrap();
        maps.append(true).unwrap();
        maps.append(false).unwrap();
        let rows = columns(vec![("l", Arc::new(lists.finish())), ("m", Arc::new(maps.finish()))]);
        assert_eq!(
            render("", &Batch { rows, ops: None }).unwrap(),
            "+I[[1.0E10, null, 0.1], {a=[104, -1], b=null}]\n+I[null, {}]\n+I[[], null]\n"
        );
    }

    #[test]
    fn an_invalid_timestamp_error_names_the_column() {
        let nested = StructArray::from(vec![(
            Arc::new(Field::new("x", DataType::Timestamp(TimeUnit::Millisecond, None), true)),
            Arc::new(TimestampMillisecondArray::from(vec![i64::MAX])) as ArrayRef,
        )]);
        for column in [Arc::new(TimestampMillisecondArray::from(vec![i64::MAX])) as ArrayRef, Arc::new(nested)] {
            let error = render("", &Batch { rows: columns(vec![("ts", column)]), ops: None }).unwrap_err();
            assert_eq!(error.message, "a value of column 'ts' cannot be written");
        }
    }

    #[test]
    fn prefixes_tell_identifier_and_subtask() {
        assert_eq!(prefix("", 0, 1), "");
        assert_eq!(prefix("", 1, 2), "2> ");
        assert_eq!(prefix("out", 0, 1), "out> ");
        assert_eq!(prefix("out", 3, 4), "out:4> ");
    }
}
