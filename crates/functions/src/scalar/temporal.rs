//! Date and time functions: field extraction, arithmetic, rounding, time zone conversion, window bounds and the current
//! time.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use arrow::array::{Array, ArrayRef, AsArray, PrimitiveArray};
use arrow::compute::kernels::cast::cast;
use arrow::datatypes::{DataType, Int32Type, Int64Type, IntervalUnit, IntervalYearMonthType, TimeUnit};
use datafusion::common::{Result, ScalarValue, exec_err};
use datafusion::logical_expr::ColumnarValue;
use weir_time_zones::Zone;

use super::steps::Step;
use crate::definition::{Arguments, Definition, Eval, Fails, Nulls, Param, Returns, Signature, Text};
use crate::time::{self, DAY, Local, days_from_civil};
use crate::types;

pub(super) const fn function(
    name: &'static str,
    params: &'static [Param],
    required: usize,
    returns: Returns,
    nulls: Nulls,
    eval: Eval,
) -> Definition {
    let signature = Signature { params, required, variadic: false, returns };
    Definition { name, aliases: &[], signature, nulls, volatile: false, fails: Fails::Maybe, eval }
}

const fn clock(name: &'static str, aliases: &'static [&'static str]) -> Definition {
    let returns = Returns::Computed(|_| Some(types::ltz(TimeUnit::Millisecond)));
    let signature = Signature { params: &[], required: 0, variadic: false, returns };
    Definition { name, aliases, signature, nulls: Nulls::Never, volatile: true, fails: Fails::Maybe, eval: now }
}

const TIMESTAMP_3: Returns = Returns::Always(DataType::Timestamp(TimeUnit::Millisecond, None));
const BIGINT: Returns = Returns::Always(DataType::Int64);
const MONTHS: Returns = Returns::Always(DataType::Interval(IntervalUnit::YearMonth));
const INT: Returns = Returns::Always(DataType::Int32);

pub(super) const FUNCTIONS: &[Definition] = &[
    clock("current_timestamp", &["now", "current_row_timestamp"]),
    clock("proctime", &[]),
    Definition {
        name: "unix_timestamp",
        aliases: &[],
        signature: Signature { params: &[], required: 0, variadic: false, returns: BIGINT },
        nulls: Nulls::Never,
        volatile: true,
        fails: Fails::Maybe,
        eval: |_| Ok(ColumnarValue::Scalar(ScalarValue::Int64(Some(now_ms()? / 1000)))),
    },
    function("$extract", &[Param::Text, Param::Temporal], 2, BIGINT, Nulls::Propagate, extract).never_fails(),
    function(
        "$timestamp_add",
        &[Param::Text, Param::Long, Param::Temporal],
        3,
        Returns::Argument(2),
        Nulls::Propagate,
        timestamp_add,
    ),
    function(
        "$timestamp_diff",
        &[Param::Text, Param::Temporal, Param::Temporal],
        3,
        INT,
        Nulls::Propagate,
        timestamp_diff,
    )
    .never_fails(),
    function("$extract_interval", &[Param::Text, Param::Any], 2, BIGINT, Nulls::Propagate, extract_interval)
        .never_fails(),
    // Converts a number of months to an interval.
    function("$months", &[Param::Int], 1, MONTHS, Nulls::Propagate, |arguments| {
        let months = arguments.numbers::<Int32Type>(0)?;
        let months = (0..arguments.rows_to_compute()).map(|row| months.get(row));
        arguments.finish(Arc::new(PrimitiveArray::<IntervalYearMonthType>::from_iter(months)))
    })
    .never_fails(),
    function("$month_count", &[Param::Any], 1, INT, Nulls::Propagate, |arguments| {
        let months = arguments.numbers::<IntervalYearMonthType>(0)?;
        let months = (0..arguments.rows_to_compute()).map(|row| months.get(row));
        arguments.finish(Arc::new(PrimitiveArray::<Int32Type>::from_iter(months)))
    }),
    function("$floor_time", &[Param::Text, Param::Temporal], 2, Returns::Argument(1), Nulls::Propagate, |arguments| {
        round_time(arguments, false)
    }),
    function("$ceil_time", &[Param::Text, Param::Temporal], 2, Returns::Argument(1), Nulls::Propagate, |arguments| {
        round_time(arguments, true)
    }),
    function(
        "$to_local",
        &[Param::Timestamp, Param::Text],
        2,
        Returns::Computed(|types| Some(DataType::Timestamp(unit_of(types.first()?)?, None))),
        Nulls::Propagate,
        |arguments| rezone(arguments, time::to_local),
    ),
    function(
        "$from_local",
        &[Param::Timestamp, Param::Text],
        2,
        Returns::Computed(|types| Some(types::ltz(unit_of(types.first()?)?))),
        Nulls::Propagate,
        |arguments| rezone(arguments, time::from_local),
    ),
    function(
        "$last_from_local",
        &[Param::Timestamp, Param::Text],
        2,
        Returns::Computed(|types| Some(types::ltz(unit_of(types.first()?)?))),
        Nulls::Propagate,
        |arguments| rezone(arguments, time::last_from_local),
    ),
    function("$epoch_seconds", &[Param::Timestamp], 1, BIGINT, Nulls::Propagate, epoch_seconds).never_fails(),
    function("$window_start", WINDOW, 3, TIMESTAMP_3, Nulls::Propagate, |arguments| {
        window(arguments, |start, _| start)
    })
    .never_fails(),
    function("$window_end", WINDOW, 3, TIMESTAMP_3, Nulls::Propagate, |arguments| {
        window(arguments, i64::saturating_add)
    })
    .never_fails(),
    function(
        "$window_time",
        WINDOW,
        3,
        Returns::Computed(|types| match types.first()? {
            DataType::Timestamp(_, zone) => Some(DataType::Timestamp(TimeUnit::Millisecond, zone.clone())),
            _ => None,
        }),
        Nulls::Propagate,
        |arguments| window(arguments, |start, size| start.saturating_add(size - 1)),
    )
    .never_fails(),
];

const WINDOW: &[Param] = &[Param::Timestamp, Param::Long, Param::Long];

fn unit_of(data_type: &DataType) -> Option<TimeUnit> {
    match data_type {
        DataType::Timestamp(unit, _) => Some(*unit),
        _ => None,
    }
}

fn now_ms() -> Result<i64> {
    match SystemTime::now().duration_since(UNIX_EPOCH) {
        Ok(since) => Ok(i64::try_from(since.as_millis()).unwrap_or(i64::MAX)),
        Err(_) => exec_err!("the system clock is set before 1970"),
    }
}

fn now(_: &Arguments<'_>) -> Result<ColumnarValue> {
    Ok(ColumnarValue::Scalar(ScalarValue::TimestampMillisecond(Some(now_ms()?), Some("UTC".into()))))
}

/// A reader that returns the rows of a date, time or timestamp column as `Local` values.
pub(super) struct Moments {
    counts: ArrayRef,
    unit: Option<TimeUnit>,
}

impl Moments {
    pub(super) fn new(value: &ArrayRef) -> Result<Self> {
        let (unit, narrow) = match value.data_type() {
            DataType::Date32 => (None, true),
            DataType::Time32(unit) => (Some(*unit), true),
            DataType::Time64(unit) | DataType::Timestamp(unit, _) => (Some(*unit), false),
            other => return exec_err!("a date or time is expected, not {}", types::name(other)),
        };
        let counts = if narrow { cast(value, &DataType::Int32)? } else { Arc::clone(value) };
        Ok(Self { counts: cast(&counts, &DataType::Int64)?, unit })
    }

    pub(super) fn get(&self, row: usize) -> Option<Local> {
        let counts = self.counts.as_primitive::<Int64Type>();
        counts.is_valid(row).then(|| match self.unit {
            Some(unit) => Local::from_unit(counts.value(row), unit),
            None => Local { seconds: counts.value(row) * DAY, nanos: 0 },
        })
    }
}

pub(super) fn constant_text<'a>(arguments: &'a Arguments<'_>, index: usize) -> Result<&'a str> {
    match arguments.text(index)? {
        Text::Constant(Some(text)) => Ok(text),
        _ => exec_err!("argument {index} must be a constant"),
    }
}

/// Returns argument `index` as an array, expanding a constant to the number of rows to compute.
pub(super) fn column(arguments: &Arguments<'_>, index: usize) -> Result<ArrayRef> {
    crate::bound::to_column(&arguments.values[index], arguments.rows_to_compute(), arguments.values.len())
}

/// Converts `Local` values to a column of `data_type`. Fails if a value is out of range.
pub(super) fn moments_as(values: Vec<Option<Local>>, data_type: &DataType) -> Result<ArrayRef> {
    let unit = match data_type {
        DataType::Date32 => None,
        DataType::Time32(unit) | DataType::Time64(unit) | DataType::Timestamp(unit, _) => Some(*unit),
        other => return exec_err!("a date or time is expected, not {}", types::name(other)),
    };
    let mut counts = Vec::with_capacity(values.len());
    for value in values {
        counts.push(match (value, unit) {
            (None, _) => None,
            (Some(local), None) => Some(local.days()),
            (Some(local), Some(unit)) => match local.to_unit(unit) {
                Some(count) => Some(count),
                None => return exec_err!("a time is out of the range of {}", types::name(data_type)),
            },
        });
    }
    let counts: ArrayRef = Arc::new(PrimitiveArray::<Int64Type>::from_iter(counts));
    let narrow = matches!(data_type, DataType::Date32 | DataType::Time32(_));
    let counts = if narrow { cast(&counts, &DataType::Int32)? } else { counts };
    Ok(cast(&counts, data_type)?)
}

fn extract(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let unit = constant_text(arguments, 0)?;
    let moments = Moments::new(&column(arguments, 1)?)?;
    let part = part_of(unit)?;
    let values = (0..arguments.rows_to_compute()).map(|row| moments.get(row).map(part));
    arguments.finish(Arc::new(PrimitiveArray::<Int64Type>::from_iter(values.collect::<Vec<_>>())))
}

fn part_of(unit: &str) -> Result<fn(Local) -> i64> {
    Ok(match unit {
        "YEAR" => |local| time::civil_from_days(local.days()).0,
        "QUARTER" => |local| i64::from((time::civil_from_days(local.days()).1 - 1) / 3 + 1),
        "MONTH" => |local| i64::from(time::civil_from_days(local.days()).1),
        "WEEK" => |local| iso_week(local.days()).1,
        "ISOYEAR" => |local| iso_week(local.days()).0,
        "DAY" => |local| i64::from(time::civil_from_days(local.days()).2),
        // Sunday is 1.
        "DOW" => |local| (local.days() + 4).rem_euclid(7) + 1,
        // Monday is 1.
        "ISODOW" => |local| (local.days() + 3).rem_euclid(7) + 1,
        "DOY" => |local| local.days() - days_from_civil(time::civil_from_days(local.days()).0, 1, 1) + 1,
        "HOUR" => |local| i64::from(local.second_of_day() / 3600),
        "MINUTE" => |local| i64::from(local.second_of_day() / 60 % 60),
        "SECOND" => |local| i64::from(local.second_of_day() % 60),
        // As in Flink, these units return only the fraction of the second.
        "MILLISECOND" => |local| i64::from(local.nanos / 1_000_000),
        "MICROSECOND" => |local| i64::from(local.nanos / 1000),
        "NANOSECOND" => |local| i64::from(local.nanos),
        "EPOCH" => |local| local.seconds,
        "DECADE" => |local| time::civil_from_days(local.days()).0.div_euclid(10),
        "CENTURY" => |local| (time::civil_from_days(local.days()).0 + 99).div_euclid(100),
        "MILLENNIUM" => |local| (time::civil_from_days(local.days()).0 + 999).div_euclid(1000),
        other => return exec_err!("{other} cannot be extracted"),
    })
}

/// Extracts a field from an interval, excluding the larger units. For example, HOUR of 100 hours is 4.
fn extract_interval(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let unit = constant_text(arguments, 0)?;
    let interval = column(arguments, 1)?;
    let (counts, size, of_next) = match interval.data_type() {
        DataType::Duration(_) => {
            let millis = cast(&interval, &DataType::Duration(TimeUnit::Millisecond))?;
            let (size, of_next) = match unit {
                "DAY" => (86_400_000, i64::MAX),
                "HOUR" => (3_600_000, 24),
                "MINUTE" => (60_000, 60),
                "SECOND" => (1000, 60),
                "MILLISECOND" => (1, 1000),
                other => return exec_err!("{other} cannot be extracted from an interval"),
            };
            (cast(&millis, &DataType::Int64)?, size, of_next)
        }
        DataType::Interval(IntervalUnit::YearMonth) => {
            let months = interval.as_primitive::<IntervalYearMonthType>();
            let (size, of_next) = match unit {
                "YEAR" => (12, i64::MAX),
                "QUARTER" => (3, 4),
                "MONTH" => (1, 12),
                other => return exec_err!("{other} cannot be extracted from an interval of months"),
            };
            let months: ArrayRef = Arc::new(months.unary::<_, Int64Type>(i64::from));
            (months, size, of_next)
        }
        other => return exec_err!("an interval is expected, not {}", types::name(other)),
    };
    arguments.finish(Arc::new(counts.as_primitive::<Int64Type>().unary::<_, Int64Type>(|count| count / size % of_next)))
}

/// Returns the ISO 8601 year and week.
fn iso_week(days: i64) -> (i64, i64) {
    let thursday = days - (days + 3).rem_euclid(7) + 3;
    let year = time::civil_from_days(thursday).0;
    (year, (thursday - days_from_civil(year, 1, 1)) / 7 + 1)
}

fn timestamp_add(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let unit = constant_text(arguments, 0)?;
    let Some(step) = Step::of(unit) else { return exec_err!("unit {unit} is not supported for time addition") };
    let counts = arguments.numbers::<Int64Type>(1)?;
    let moments = Moments::new(&column(arguments, 2)?)?;
    let is_time = matches!(arguments.result, DataType::Time32(_) | DataType::Time64(_));
    // A time of day wraps around at midnight.
    let within_day = |local: Local| Local { seconds: local.seconds.rem_euclid(DAY), ..local };
    let moved = (0..arguments.rows_to_compute()).map(|row| {
        let moved = step.add(moments.get(row)?, counts.get(row)?)?;
        Some(if is_time { within_day(moved) } else { moved })
    });
    arguments.finish(moments_as(moved.collect(), arguments.result)?)
}

fn timestamp_diff(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let unit = constant_text(arguments, 0)?;
    let Some(step) = Step::of(unit) else { return exec_err!("unit {unit} is not supported for time differences") };
    let from = Moments::new(&column(arguments, 1)?)?;
    let to = Moments::new(&column(arguments, 2)?)?;
    counted(arguments, |row| step.between(from.get(row)?, to.get(row)?))
}

/// Builds an INT column from the count for each row. As in Flink, the count wraps on overflow.
pub(super) fn counted(arguments: &Arguments<'_>, count: impl Fn(usize) -> Option<i64>) -> Result<ColumnarValue> {
    let counts = (0..arguments.rows_to_compute()).map(|row| count(row).map(|count| count as i32));
    arguments.finish(Arc::new(PrimitiveArray::<Int32Type>::from_iter(counts.collect::<Vec<_>>())))
}

fn round_time(arguments: &Arguments<'_>, up: bool) -> Result<ColumnarValue> {
    let unit = constant_text(arguments, 0)?;
    let Some(step) = Step::of(unit) else { return exec_err!("a time cannot be rounded to {unit}") };
    let moments = Moments::new(&column(arguments, 1)?)?;
    let round = |local| if up { step.ceil(local) } else { Some(step.floor(local)) };
    let is_time = matches!(arguments.result, DataType::Time32(_) | DataType::Time64(_));
    // A time of day wraps around at midnight.
    let wrapped =
        |local: Local| if is_time { Local { seconds: local.seconds.rem_euclid(DAY), ..local } } else { local };
    let values = (0..arguments.rows_to_compute()).map(|row| round(moments.get(row)?).map(wrapped)).collect();
    arguments.finish(moments_as(values, arguments.result)?)
}

fn rezone(arguments: &Arguments<'_>, f: fn(Local, Zone) -> Option<Local>) -> Result<ColumnarValue> {
    let name = constant_text(arguments, 1)?;
    let Some(zone) = time::zone(name) else { return exec_err!("{name} is not a valid time zone") };
    let value = column(arguments, 0)?;
    if zone == Zone::UTC {
        // In UTC, only the type changes and the stored value stays the same.
        return arguments.finish(cast(&cast(&value, &DataType::Int64)?, arguments.result)?);
    }
    let moments = Moments::new(&value)?;
    let values = (0..arguments.rows_to_compute()).map(|row| f(moments.get(row)?, zone)).collect();
    arguments.finish(moments_as(values, arguments.result)?)
}

fn epoch_seconds(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let moments = Moments::new(&column(arguments, 0)?)?;
    let values = (0..arguments.rows_to_compute()).map(|row| Some(moments.get(row)?.seconds));
    arguments.finish(Arc::new(PrimitiveArray::<Int64Type>::from_iter(values.collect::<Vec<_>>())))
}

fn window(arguments: &Arguments<'_>, f: fn(i64, i64) -> i64) -> Result<ColumnarValue> {
    let value = column(arguments, 0)?;
    let Some(unit) = unit_of(value.data_type()) else {
        return exec_err!("cannot assign windows over {}", value.data_type());
    };
    let (Some(size), Some(offset)) =
        (arguments.numbers::<Int64Type>(1)?.get(0), arguments.numbers::<Int64Type>(2)?.get(0))
    else {
        return exec_err!("a window's size and offset must be constants");
    };
    let per_ms = time::per_second(unit) / 1000;
    let counts = cast(&value, &DataType::Int64)?;
    let moved = counts.as_primitive::<Int64Type>().unary::<_, Int64Type>(|count| {
        let ms = count.div_euclid(per_ms);
        f(ms.saturating_sub(ms.saturating_sub(offset).rem_euclid(size)), size)
    });
    let moved: ArrayRef = Arc::new(moved);
    arguments.finish(cast(&moved, arguments.result)?)
}
