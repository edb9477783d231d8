//! What planning needs to know of `faker`: expressions are read, and tried, when a table is declared.

mod expression;
mod words;

use std::ops::RangeInclusive;

use arrow_schema::{DataType, Field};
use weir_types::connector::{
    Connector, ConnectorKind, Declared, DeclaredColumn, Descriptor, Generator, OptionKind, OptionSpec, Refusal,
};
use weir_types::graph::ConnectorSpec;
use weir_types::ids::Parallelism;
use weir_types::snapshot::SplitPosition;
use weir_types::time::Millis;
use weir_types::{Error, Result};

pub use self::expression::Expression;
use self::expression::{Call, Piece, pieces};
use crate::generated::{RowShare, rows_per_second};

/// Rows of values that look real.
pub const KIND: ConnectorKind = ConnectorKind::new(&Faker);

/// How many values of a column are tried.
const TRIED: u64 = 100;

struct Faker;

static FAKER: Descriptor =
    Descriptor { source: true, projection_push_down: true, ..Descriptor::new("faker", OPTIONS, &[]) };

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::optional("fields.#.expression", OptionKind::Text, "what the values look like; every column needs one"),
    OptionSpec::optional("fields.#.null-rate", OptionKind::Text, "share of NULLs, from 0 to 1; default 0"),
    OptionSpec::optional("rows-per-second", OptionKind::Integer, "rows a second over all splits; default 10000"),
    OptionSpec::optional("number-of-rows", OptionKind::Integer, "default: without end"),
];

impl Connector for Faker {
    fn descriptor(&self) -> &'static Descriptor {
        &FAKER
    }

    fn rows_max(&self, table: &ConnectorSpec) -> Option<u64> {
        table.text("number-of-rows")?.trim().parse().ok()
    }

    fn generator(&self) -> Option<&dyn Generator> {
        Some(self)
    }

    fn check(&self, table: &mut Declared<'_>) -> Result<(), Refusal> {
        rows_per_second(table.connector)?;
        for DeclaredColumn { field, .. } in &table.columns {
            let column = Some(field.name().clone());
            Values::of(table.connector, field).map_err(|refusal| Refusal { column, ..refusal })?;
        }
        for option in table.connector.options.keys() {
            let column = option.strip_prefix("fields.").and_then(|rest| rest.rsplit_once('.'));
            if let Some((name, _)) = column
                && !table.columns.iter().any(|column| column.field.name() == name)
            {
                let what = format!("option '{option}' is about '{name}', which is no stored column of the table");
                return Err(Refusal::of_option(option, Error::invalid(what)));
            }
        }
        Ok(())
    }
}

impl Generator for Faker {
    fn splits(&self, table: &ConnectorSpec, parallelism: Parallelism, now: Millis) -> Result<Vec<SplitPosition>> {
        RowShare::all(table, parallelism, now, rows(table)?)
    }

    fn end(&self, table: &ConnectorSpec, split: &str) -> Result<Option<u64>> {
        let share = RowShare::parse(split)?;
        Ok(rows(table)?.map(|rows| share.rows_before(rows)))
    }
}

/// How many rows a table has; none: without end.
///
/// # Errors
/// `INVALID_ARGUMENT` if that is no number.
pub fn rows(table: &ConnectorSpec) -> Result<Option<u64>> {
    table.text("number-of-rows").map(|_| table.integer("number-of-rows", 0)).transpose()
}

/// The values of a column.
#[derive(Clone, Debug, PartialEq)]
pub struct Values {
    /// The share of values that are NULL.
    pub null_rate: f64,
    /// The others.
    pub made: Made,
}

/// How values are made.
#[derive(Clone, Debug, PartialEq)]
pub enum Made {
    /// As texts, which are then read as the column's type.
    Text(Expression),
    /// As so many milliseconds after the row is due.
    Time(RangeInclusive<i64>),
}

impl Values {
    /// Those of a column of a table.
    ///
    /// # Errors
    /// What is wrong with its options, or with their type.
    pub fn of(table: &ConnectorSpec, column: &Field) -> Result<Self, Refusal> {
        let name = column.name();
        let key = format!("fields.{name}.expression");
        let Some(text) = table.text(&key) else {
            let error = Error::invalid(format!("column {name} needs the option '{key}'"));
            return Err(Refusal::of_table(error.with_hint("'#{regexify ''(red|green)''}' makes one of two words.")));
        };
        let made = made(text, column.data_type()).map_err(|error| {
            let detail = error.message;
            let what = format!("option '{key}' makes no values of column {name}");
            Refusal::of_option(key.as_str(), Error { message: what, ..error }.with_detail(detail))
        })?;
        let key = format!("fields.{name}.null-rate");
        let rate = table.text(&key).map_or(Some(0.0), |text| text.trim().parse().ok());
        let Some(null_rate) = rate.filter(|rate| (0.0..=1.0).contains(rate)) else {
            let error = Error::invalid(format!("option '{key}' takes a number from 0 to 1"));
            return Err(Refusal::of_option(key, error));
        };
        if null_rate > 0.0 && !column.is_nullable() {
            let error = Error::invalid(format!("column {name} is NOT NULL, but has a 'null-rate'"));
            return Err(Refusal::of_option(key, error));
        }
        Ok(Self { null_rate, made })
    }
}

fn made(text: &str, data_type: &DataType) -> Result<Made> {
    if matches!(data_type, DataType::Timestamp(..) | DataType::Date32) {
        let time = match pieces(text)?.as_slice() {
            [Piece::Call(call)] => time(call)?,
            _ => None,
        };
        return time.map(Made::Time).ok_or_else(|| {
            Error::invalid("a time is made by date.past or date.future alone")
                .with_hint("Write '#{date.past ''15'',''SECONDS''}'.")
        });
    }
    let expression = Expression::parse(text)?;
    let mut value = String::new();
    for seed in 0..TRIED {
        value.clear();
        expression.write(seed, &mut value);
        if !fits(&value, data_type) {
            return Err(Error::invalid(format!("'{value}' is none, for example")));
        }
    }
    Ok(Made::Text(expression))
}

/// `date.past 'most','least','SECONDS'`, or the same of the future; the least may be left out.
fn time(call: &Call) -> Result<Option<RangeInclusive<i64>>> {
    let is_past = match call.name.as_str() {
        "date.past" => true,
        "date.future" => false,
        _ => return Ok(None),
    };
    let (unit, least) = match call.arguments.as_slice() {
        [_, unit] => (unit, 0),
        [_, _, unit] => (unit, call.number(1)?),
        _ => return Err(Error::invalid(format!("'{}' takes a number and a unit", call.name))),
    };
    let unit_ms: i64 = match unit.to_ascii_uppercase().as_str() {
        "MILLISECONDS" => 1,
        "SECONDS" => 1_000,
        "MINUTES" => 60_000,
        "HOURS" => 3_600_000,
        "DAYS" => 86_400_000,
        _ => return Err(Error::invalid(format!("'{unit}' is no unit")).with_hint("SECONDS and DAYS are, for example.")),
    };
    let ms = |count: i64| count.checked_mul(unit_ms).filter(|ms| (0..=i64::MAX / 4).contains(ms));
    match (ms(least), ms(call.number(0)?)) {
        (Some(least), Some(most)) if least <= most => Ok(Some(if is_past { -most..=-least } else { least..=most })),
        _ => Err(Error::invalid(format!("'{}' takes the longest time first, then the shortest", call.name))),
    }
}

/// Whether a text can be read as a value of a type.
fn fits(text: &str, data_type: &DataType) -> bool {
    match data_type {
        DataType::Utf8 => true,
        DataType::Boolean => matches!(text, "true" | "false"),
        DataType::Int8 => text.parse::<i8>().is_ok(),
        DataType::Int16 => text.parse::<i16>().is_ok(),
        DataType::Int32 => text.parse::<i32>().is_ok(),
        DataType::Int64 => text.parse::<i64>().is_ok(),
        DataType::Float32 | DataType::Float64 => text.parse::<f64>().is_ok(),
        DataType::Decimal128(precision, scale) => {
            let whole = usize::from(*precision).saturating_sub(usize::from(scale.unsigned_abs()));
            let digits = text.trim_start_matches('-').split('.').next().unwrap_or_default();
            text.parse::<f64>().is_ok() && !text.contains(['e', 'E']) && digits.trim_start_matches('0').len() <= whole
        }
        _ => false,
    }
}
