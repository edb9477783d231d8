//! Computes index names and document ids. They equal Flink's, so that a job can take over the documents of a Flink job.

use std::sync::Arc;
use std::time::SystemTime;

use arrow::array::{ArrayRef, AsArray, RecordBatch, StringArray, TimestampMillisecondArray};
use arrow::compute::cast;
use arrow::datatypes::Int64Type;
use arrow_schema::{ArrowError, DataType, Schema};
use weir_connector_kinds::search::{IndexPart, index_parts};
use weir_functions::pattern::Pattern;
use weir_functions::time::{self, DAY, Local};
use weir_types::connector::settings::SESSION_TIME_ZONE;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

enum Part {
    Text(String),
    /// A column, formatted like Java's `toString`.
    Column(usize),
    /// A date or a time as the number that Flink stores for it.
    Number(usize),
    /// A column or, for `None`, the current time.
    Time {
        column: Option<usize>,
        pattern: Pattern,
        zone: String,
    },
}

/// The parts whose concatenation is a name.
pub(super) struct NameTemplate(Vec<Part>);

impl NameTemplate {
    pub(super) fn of_index(table: &ConnectorSpec, schema: &Schema) -> Result<Self> {
        let time = |column: Option<usize>, pattern: &str| -> Result<Part> {
            let (default, zone) = match column.map(|column| schema.field(column).data_type()) {
                Some(DataType::Date32) => ("yyyy_MM_dd", None),
                Some(DataType::Time32(_) | DataType::Time64(_)) => ("HH_mm_ss", None),
                Some(DataType::Timestamp(_, None)) => ("yyyy_MM_dd_HH_mm_ss", None),
                _ => ("yyyy_MM_dd_HH_mm_ssX", table.text_setting(&SESSION_TIME_ZONE)),
            };
            let pattern = Pattern::compile(if pattern.is_empty() { default } else { pattern }).map_err(|error| {
                Error::invalid(format!("'{pattern}' in option 'index' is not a time pattern"))
                    .with_detail(error.to_string())
            })?;
            Ok(Part::Time { column, pattern, zone: zone.unwrap_or("UTC").to_owned() })
        };
        let part = |part| match part {
            IndexPart::Text(text) => Ok(Part::Text(text.to_owned())),
            IndexPart::Now(pattern) => time(None, pattern),
            IndexPart::Column { name, pattern } => {
                let column = schema.index_of(name).map_err(failed)?;
                match (pattern, schema.field(column).data_type()) {
                    (Some(pattern), _) => time(Some(column), pattern),
                    (None, DataType::Date32 | DataType::Time32(_) | DataType::Time64(_)) => Ok(Part::Number(column)),
                    (None, _) => Ok(Part::Column(column)),
                }
            }
        };
        index_parts(table)?.into_iter().map(part).collect::<Result<_>>().map(Self)
    }

    /// Returns `None` for a table without a primary key.
    pub(super) fn of_id(table: &ConnectorSpec, key: &[usize]) -> Option<Self> {
        let delimiter = table.text("document-id.key-delimiter").unwrap_or("_");
        let parts = key.iter().flat_map(|column| [Part::Text(delimiter.to_owned()), Part::Column(*column)]);
        (!key.is_empty()).then(|| Self(parts.skip(1).collect()))
    }

    /// Returns the name of each row.
    pub(super) fn render(&self, rows: &RecordBatch) -> Result<Vec<String>> {
        let mut names = vec![String::new(); rows.num_rows()];
        for part in &self.0 {
            let texts = match part {
                Part::Text(text) => {
                    names.iter_mut().for_each(|name| name.push_str(text));
                    continue;
                }
                Part::Column(column) => java_text(rows.column(*column))?,
                Part::Number(column) => {
                    let is_date = *rows.column(*column).data_type() == DataType::Date32;
                    format_times(rows.column(*column), |local, text| {
                        let millis = local.seconds * 1000 + i64::from(local.nanos / 1_000_000);
                        *text = if is_date { local.days() } else { millis }.to_string();
                    })?
                }
                Part::Time { column, pattern, zone } => {
                    let zone = time::zone(zone).ok_or_else(|| Error::invalid(format!("unknown time zone '{zone}'")))?;
                    let times = column.map_or_else(|| now(rows.num_rows()), |column| Arc::clone(rows.column(column)));
                    format_times(&times, |instant, text| {
                        let local = time::to_local(instant, zone).unwrap_or(instant);
                        pattern.format(local, local.seconds - instant.seconds, text);
                    })?
                }
            };
            for (name, text) in names.iter_mut().zip(&texts) {
                name.push_str(text.unwrap_or("null"));
            }
        }
        Ok(names)
    }
}

fn now(rows: usize) -> ArrayRef {
    let millis = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    Arc::new(TimestampMillisecondArray::from_value(millis as i64, rows))
}

fn java_text(column: &ArrayRef) -> Result<StringArray> {
    let texts = match column.data_type() {
        DataType::Time32(_) | DataType::Time64(_) => return format_times(column, write_java_time),
        DataType::Timestamp(..) => {
            return format_times(column, |local, text| {
                time::write_date(local.days(), text);
                text.push('T');
                write_java_time(local, text);
            });
        }
        // Unlike a SQL cast, Arrow's writes booleans in lower case.
        DataType::Boolean | DataType::Utf8 | DataType::Utf8View => Arc::clone(column),
        _ => weir_functions::to_text(column).map_err(|error| failed(ArrowError::CastError(error.to_string())))?,
    };
    Ok(cast(&texts, &DataType::Utf8).map_err(failed)?.as_string::<i32>().clone())
}

/// Writes a time of day without the seconds if they are zero, and with fractional digits in groups of three.
fn write_java_time(local: Local, text: &mut String) {
    let digits =
        [1_000_000_000, 1_000_000, 1000].iter().take_while(|unit| !local.nanos.is_multiple_of(**unit)).count() * 3;
    time::write_time(local.second_of_day(), local.nanos, digits, text);
    if digits == 0 && text.ends_with(":00") {
        text.truncate(text.len() - 3);
    }
}

fn format_times(column: &ArrayRef, write: impl Fn(Local, &mut String)) -> Result<StringArray> {
    let numbers = cast(column, &DataType::Int64).map_err(failed)?;
    let format = |number: i64| {
        let local = match column.data_type() {
            DataType::Timestamp(unit, _) | DataType::Time32(unit) | DataType::Time64(unit) => {
                Local::from_unit(number, *unit)
            }
            _ => Local { seconds: number * DAY, nanos: 0 },
        };
        let mut text = String::new();
        write(local, &mut text);
        text
    };
    Ok(numbers.as_primitive::<Int64Type>().iter().map(|number| number.map(format)).collect())
}

fn failed(error: ArrowError) -> Error {
    Error::internal("could not compute an index name or a document id").with_detail(error.to_string())
}
