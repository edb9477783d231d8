//! Functions that parse and format dates and times with Java's patterns.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, PrimitiveArray};
use arrow::compute::kernels::cast::cast;
use arrow::datatypes::{DataType, Date32Type, Float64Type, Int32Type, Int64Type, TimeUnit};
use datafusion::common::{Result, ScalarValue, exec_err};
use datafusion::logical_expr::ColumnarValue;
use weir_time_zones::Zone;

use super::temporal::{Moments, column, constant_text, function, moments_as};
use super::write::{TextWriter, texts};
use crate::definition::{Arguments, Definition, Nulls, Param, Returns, Text, has_pattern};
use crate::pattern::{Pattern, of_simple_format};
use crate::time::{self, Local};
use crate::types;

const TIMESTAMP_3: Returns = Returns::Always(DataType::Timestamp(TimeUnit::Millisecond, None));
const LTZ_3: Returns = Returns::Computed(|_| Some(types::ltz(TimeUnit::Millisecond)));
const STRING: Returns = Returns::Always(DataType::Utf8);
const BIGINT: Returns = Returns::Always(DataType::Int64);

pub(super) const FUNCTIONS: &[Definition] = &[
    function("date_format", &[Param::Timestamp, Param::Text], 2, STRING, Nulls::Propagate, date_format)
        .fails_unless(has_pattern),
    // Arguments: instant, pattern, and the time zone in which to format it.
    function(
        "$format_instant",
        &[Param::Timestamp, Param::Text, Param::Text],
        3,
        STRING,
        Nulls::Propagate,
        format_instant,
    )
    .fails_unless(has_pattern),
    function("$weekday_pattern", &[Param::Text], 1, STRING, Nulls::Propagate, |arguments| {
        let patterns = arguments.text(0)?;
        texts(arguments, |row, out| patterns.get(row).map(|pattern| of_simple_format(pattern, out)))
    })
    .never_fails(),
    function("to_timestamp", &[Param::Text, Param::Text], 1, TIMESTAMP_3, Nulls::Maybe, to_timestamp)
        .fails_unless(has_pattern),
    function("to_timestamp_ltz", &[Param::Number, Param::Int], 1, LTZ_3, Nulls::Maybe, to_timestamp_ltz)
        .fails_unless(has_precision),
    function("$text_to_instant", &[Param::Text, Param::Text, Param::Text], 3, LTZ_3, Nulls::Maybe, text_to_instant)
        .fails_unless(has_pattern),
    function("$unix_timestamp", &[Param::Text, Param::Text, Param::Text], 3, BIGINT, Nulls::Maybe, unix_timestamp)
        .fails_unless(has_pattern),
    function("to_date", &[Param::Text, Param::Text], 1, Returns::Always(DataType::Date32), Nulls::Maybe, to_date)
        .fails_unless(has_pattern),
    // Like `to_date` without a pattern, but also accepts a bare year or year and month, meaning its first day.
    function("$to_date", &[Param::Text], 1, Returns::Always(DataType::Date32), Nulls::Maybe, |arguments| {
        let texts = arguments.text(0)?;
        let day = |text| {
            time::parse_local(text)
                .and_then(|local| i32::try_from(local.days()).ok())
                .or_else(|| time::parse_date(text))
        };
        let days = (0..arguments.rows_to_compute()).map(|row| day(texts.get(row)?));
        arguments.finish(Arc::new(PrimitiveArray::<Date32Type>::from_iter(days)))
    })
    .never_fails(),
    function("convert_tz", &[Param::Text, Param::Text, Param::Text], 3, STRING, Nulls::Maybe, convert_tz).never_fails(),
];

/// Returns whether the precision is omitted or is a supported constant (0 or 3).
fn has_precision(constants: &[Option<&ScalarValue>]) -> bool {
    matches!(constants, [_] | [_, Some(ScalarValue::Int32(Some(0 | 3)))])
}

/// Validates a pattern for `function`, so that the planner can report an invalid constant pattern before the job runs.
///
/// # Errors
/// Fails with the reason if the function cannot use the pattern.
pub fn check_pattern(function: &str, pattern: &str) -> Result<()> {
    match function {
        "DATE_FORMAT" | "FROM_UNIXTIME" => Pattern::compile(pattern).map(|_| ()),
        "TO_TIMESTAMP" | "TO_TIMESTAMP_LTZ" | "TO_DATE" | "UNIX_TIMESTAMP" => Pattern::to_read(pattern).map(|_| ()),
        _ => Ok(()),
    }
}

/// Compiles the pattern if it is a non-null constant.
fn constant_pattern(patterns: Text<'_>, compile: fn(&str) -> Result<Pattern>) -> Result<Option<Pattern>> {
    match patterns {
        Text::Constant(Some(text)) => compile(text).map(Some),
        Text::Constant(None) | Text::Column(_) => Ok(None),
    }
}

/// Evaluates DATE_FORMAT. A TIMESTAMP is treated as UTC, as it is when parsed from a string with an offset.
fn date_format(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    format(arguments, |local| Some((local, 0)))
}

fn format_instant(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let name = constant_text(arguments, 2)?;
    let Some(zone) = time::zone(name) else { return exec_err!("{name} is not a valid time zone") };
    format(arguments, |instant| {
        let local = time::to_local(instant, zone)?;
        Some((local, local.seconds - instant.seconds))
    })
}

/// Formats each value. `shown` converts it to a local time and its offset in seconds east of UTC.
fn format(arguments: &Arguments<'_>, shown: impl Fn(Local) -> Option<(Local, i64)>) -> Result<ColumnarValue> {
    let moments = Moments::new(&column(arguments, 0)?)?;
    let rows = arguments.rows_to_compute();
    let mut writer = TextWriter::with_capacity(rows, rows * 20);
    let patterns = arguments.text(1)?;
    let Some(pattern) = constant_pattern(patterns, Pattern::compile)? else {
        for row in 0..rows {
            let pattern = patterns.get(row).map(Pattern::compile).transpose()?;
            writer.write(|out| {
                let (local, offset) = shown(moments.get(row)?)?;
                pattern?.format(local, offset, out);
                Some(())
            });
        }
        return arguments.finish(writer.finish()?);
    };
    // Consecutive rows often fall in the same day or hour, so reuse the formatted string while it cannot change.
    let steady = pattern.steady_seconds();
    let mut text = String::new();
    let mut written = None;
    for row in 0..rows {
        let Some((local, offset)) = moments.get(row).and_then(&shown) else {
            writer.push(None);
            continue;
        };
        let period = local.seconds.checked_div_euclid(steady).map(|period| (period, offset));
        if period.is_none() || period != written {
            text.clear();
            pattern.format(local, offset, &mut text);
            written = period;
        }
        writer.push(Some(&text));
    }
    arguments.finish(writer.finish()?)
}

/// A parsed time, and its UTC offset if the string had one.
type Parsed = (Local, Option<i64>);

/// Parses strings with the patterns in argument 1, or with `default` if that argument is omitted.
fn parse_texts(
    arguments: &Arguments<'_>,
    default: fn(&str) -> Option<Parsed>,
    parse: fn(&Pattern, &str) -> Option<Parsed>,
) -> Result<Vec<Option<Parsed>>> {
    let texts = arguments.text(0)?;
    let rows = 0..arguments.rows_to_compute();
    if arguments.values.len() == 1 {
        return Ok(rows.map(|row| default(texts.get(row)?)).collect());
    }
    let patterns = arguments.text(1)?;
    let constant = constant_pattern(patterns, Pattern::to_read)?;
    rows.map(|row| match (texts.get(row), &constant, patterns.get(row)) {
        (Some(text), Some(pattern), _) => Ok(parse(pattern, text)),
        (Some(text), None, Some(pattern)) => Ok(parse(&Pattern::to_read(pattern)?, text)),
        _ => Ok(None),
    })
    .collect()
}

/// Parses a string with the pattern, falling back to the default formats as Flink does for a TIMESTAMP.
fn by_pattern_or_default(pattern: &Pattern, text: &str) -> Option<Parsed> {
    pattern.parse(text).or_else(|| time::parse_exact(text))
}

fn to_timestamp(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let parsed = parse_texts(arguments, time::parse_timestamp, by_pattern_or_default)?;
    let locals = parsed.into_iter().map(|parsed| time::instant(parsed?, Zone::UTC)).collect();
    arguments.finish(moments_as(locals, arguments.result)?)
}

fn to_date(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let parsed = parse_texts(arguments, time::parse_exact, Pattern::parse_start)?.into_iter();
    let days = parsed.map(|parsed| i32::try_from(time::instant(parsed?, Zone::UTC)?.days()).ok());
    arguments.finish(Arc::new(PrimitiveArray::<Date32Type>::from_iter(days.collect::<Vec<_>>())))
}

/// Converts epoch seconds (precision 0) or epoch milliseconds (precision 3, the default) to TIMESTAMP_LTZ.
fn to_timestamp_ltz(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let precision = match arguments.values.len() {
        1 => Some(3),
        _ => arguments.numbers::<Int32Type>(1)?.get(0),
    };
    let factor = match precision {
        Some(0) => 1000,
        Some(3) => 1,
        other => return exec_err!("TO_TIMESTAMP_LTZ takes the precision 0 or 3, not {other:?}"),
    };
    let value = column(arguments, 0)?;
    let millis: ArrayRef = if types::is_float(value.data_type()) {
        let numbers = cast(&value, &DataType::Float64)?;
        Arc::new(numbers.as_primitive::<Float64Type>().unary::<_, Int64Type>(|number| (number * factor as f64) as i64))
    } else if let DataType::Decimal128(..) = value.data_type() {
        let scaled = super::cast::cast(&value, &DataType::Decimal128(38, 3), false)?;
        let shift = 1000 / factor;
        Arc::new(
            scaled
                .as_primitive::<arrow::datatypes::Decimal128Type>()
                .unary::<_, Int64Type>(|digits| (digits / i128::from(shift)) as i64),
        )
    } else {
        let numbers = cast(&value, &DataType::Int64)?;
        Arc::new(numbers.as_primitive::<Int64Type>().unary_opt::<_, Int64Type>(|number| number.checked_mul(factor)))
    };
    let within = |ms: i64| YEARS_MS.contains(&ms).then_some(ms);
    let millis: ArrayRef = Arc::new(millis.as_primitive::<Int64Type>().unary_opt::<_, Int64Type>(within));
    arguments.finish(cast(&millis, arguments.result)?)
}

/// The epoch milliseconds of the years 0 to 9999. Values outside this range are mistakes, such as epoch nanoseconds,
/// and become NULL as in Flink. Used as an event time, one such value would make all following rows late.
const YEARS_MS: std::ops::RangeInclusive<i64> = -62_167_219_200_000..=253_402_300_799_999;

/// Parses strings as instants, interpreting local times in the time zone of argument 2.
fn instants(
    arguments: &Arguments<'_>,
    parse: fn(&Pattern, &str) -> Option<Parsed>,
) -> Result<impl Iterator<Item = Option<Local>>> {
    let name = constant_text(arguments, 2)?;
    let Some(zone) = time::zone(name) else { return exec_err!("{name} is not a valid time zone") };
    Ok(parse_texts(arguments, time::parse_timestamp, parse)?
        .into_iter()
        .map(move |parsed| time::instant(parsed?, zone)))
}

fn text_to_instant(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let instants = instants(arguments, by_pattern_or_default)?.collect();
    arguments.finish(moments_as(instants, arguments.result)?)
}

fn unix_timestamp(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let seconds = instants(arguments, Pattern::parse_start)?.map(|instant| Some(instant?.seconds));
    arguments.finish(Arc::new(PrimitiveArray::<Int64Type>::from_iter(seconds.collect::<Vec<_>>())))
}

fn convert_tz(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let from = arguments.text(1)?;
    let to = arguments.text(2)?;
    let look_up = |name: &str| (time::fixed_offset(name), time::zone(name));
    let [constant_from, constant_to] =
        [from, to].map(|zone| if let Text::Constant(name) = zone { name.map(look_up) } else { None });
    texts(arguments, |row, out| {
        let local = time::parse_local(text.get(row)?)?;
        let instant = match constant_from.or_else(|| from.get(row).map(look_up))? {
            (Some(east), _) => Local { seconds: local.seconds - east, ..local },
            (None, zone) => time::from_local(local, zone?)?,
        };
        let local = match constant_to.or_else(|| to.get(row).map(look_up))? {
            (Some(east), _) => Local { seconds: instant.seconds + east, ..instant },
            (None, zone) => time::to_local(instant, zone?)?,
        };
        Local { nanos: 0, ..local }.write(0, out);
        Some(())
    })
}
