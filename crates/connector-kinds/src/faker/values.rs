//! Parses the `fields.NAME.…` options of a `faker` table into a value specification for each column.

use std::ops::RangeInclusive;

use arrow_schema::{DataType, Field};
use weir_types::connector::Refusal;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::expression::Expression;
use super::times;

/// The number of sample values that are checked against a column's type.
const TRIED: u64 = 100;
/// The maximum number of elements in a collection.
const LENGTH_MAX: u64 = 1_000;

/// The specification of a column's values.
#[derive(Clone, Debug, PartialEq)]
pub struct Values {
    /// The fraction of values that are NULL.
    pub null_rate: f64,
    /// The generation method for non-NULL values.
    pub made: Made,
}

/// A method of generating values.
#[derive(Clone, Debug, PartialEq)]
pub enum Made {
    /// A generated string, cast to the column's type.
    Text(Expression),
    /// The row's due time plus an offset from this range, in milliseconds.
    Time(RangeInclusive<i64>),
    /// An ARRAY with this many elements.
    Array(Box<Made>, usize),
    /// A MAP with this many generated entries. Duplicate keys collapse into one entry.
    Map(Box<[Made; 2]>, usize),
    /// A MULTISET of this many elements.
    Multiset(Box<Made>, usize),
    /// A ROW with one generator per field.
    Row(Vec<Made>),
}

impl Made {
    /// Estimates the maximum memory size of one value.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Text(expression) => expression.bytes() + 8,
            Self::Time(_) => 32,
            Self::Array(element, length) | Self::Multiset(element, length) => element.bytes() * *length as u64,
            Self::Map(entry, length) => (entry[0].bytes() + entry[1].bytes()) * *length as u64,
            Self::Row(fields) => fields.iter().map(Self::bytes).sum(),
        }
    }
}

impl Values {
    /// Parses the specification of `column` from the table's options.
    ///
    /// # Errors
    /// Fails if the options are invalid or do not match the column's type.
    pub fn of(table: &ConnectorSpec, column: &Field) -> Result<Self, Refusal> {
        let name = column.name();
        let made = of_column(table, column)?;
        let key = format!("fields.{name}.null-rate");
        let rate = table.text(&key).map_or(Some(0.0), |text| text.trim().parse().ok());
        let Some(null_rate) = rate.filter(|rate| (0.0..=1.0).contains(rate)) else {
            let error = Error::invalid(format!("option '{key}' must be a number from 0 to 1"));
            return Err(Refusal::of_option(key, error));
        };
        if null_rate > 0.0 && !column.is_nullable() {
            let error = Error::invalid(format!("column {name} is NOT NULL, but has a 'null-rate'"));
            return Err(Refusal::of_option(key, error));
        }
        Ok(Self { null_rate, made })
    }
}

fn of_column(table: &ConnectorSpec, column: &Field) -> Result<Made, Refusal> {
    let name = column.name();
    let length_key = format!("fields.{name}.length");
    let length = table.integer(&length_key, 1).map_err(|error| Refusal::of_option(&length_key, error))?;
    let is_collection = matches!(column.data_type(), DataType::List(_) | DataType::Map(..));
    if !(1..=if is_collection { LENGTH_MAX } else { 1 }).contains(&length) {
        let what = format!(
            "option '{length_key}' must be a number from 1 to {LENGTH_MAX}, and requires an ARRAY, MAP or \
                 MULTISET"
        );
        return Err(Refusal::of_option(length_key, Error::invalid(what)));
    }
    let length = length as usize;
    let part = |part: &str, field: &Field| of_scalar(table, &format!("{name}.{part}"), field.data_type());
    Ok(match column.data_type() {
        DataType::List(element) => Made::Array(Box::new(of_scalar(table, name, element.data_type())?), length),
        DataType::Struct(fields) => {
            Made::Row(fields.iter().map(|field| part(field.name(), field)).collect::<Result<_, _>>()?)
        }
        DataType::Map(entries, _) => match entries.data_type() {
            DataType::Struct(fields) if fields.len() == 2 => {
                // A MULTISET has the type of a MAP to INT, and a single expression.
                let has_expression = table.text(&format!("fields.{name}.expression")).is_some();
                if has_expression && *fields[1].data_type() == DataType::Int32 {
                    Made::Multiset(Box::new(of_scalar(table, name, fields[0].data_type())?), length)
                } else {
                    Made::Map(Box::new([part("key", &fields[0])?, part("value", &fields[1])?]), length)
                }
            }
            other => of_scalar(table, name, other)?,
        },
        other => of_scalar(table, name, other)?,
    })
}

/// Parses the `fields.NAME.expression` option of a scalar column or nested field.
fn of_scalar(table: &ConnectorSpec, name: &str, data_type: &DataType) -> Result<Made, Refusal> {
    let key = format!("fields.{name}.expression");
    let Some(text) = table.text(&key) else {
        let error = Error::invalid(format!("column {name} needs the option '{key}'"));
        return Err(Refusal::of_table(
            error.with_hint("For example, '#{regexify ''(red|green)''}' generates one of two words."),
        ));
    };
    parse(text, data_type).map_err(|error| {
        let detail = error.message;
        let what = format!("option '{key}' cannot generate values for column {name}");
        Refusal::of_option(key.as_str(), Error { message: what, ..error }.with_detail(detail))
    })
}

fn parse(text: &str, data_type: &DataType) -> Result<Made> {
    let is_time =
        matches!(data_type, DataType::Timestamp(..) | DataType::Date32 | DataType::Time32(_) | DataType::Time64(_));
    match times::offsets_ms(text)? {
        Some(offsets) if is_time || *data_type == DataType::Utf8 => return Ok(Made::Time(offsets)),
        None if is_time => {
            return Err(Error::invalid(
                "a date or time requires a single call of date.past, date.future or date.birthday",
            )
            .with_hint("Write '#{date.past ''15'',''SECONDS''}'."));
        }
        _ => {}
    }
    let expression = Expression::parse(text)?;
    let mut value = String::new();
    for seed in 0..TRIED {
        value.clear();
        expression.write(seed, &mut value);
        if !fits(&value, data_type) {
            return Err(Error::invalid(format!("'{value}', for example, is not valid for the column's type")));
        }
    }
    Ok(Made::Text(expression))
}

/// Returns whether `text` can be parsed as a value of `data_type`.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_of_a_collection_counts_every_element() {
        let element = Made::Text(Expression::parse("ab").unwrap());
        assert_eq!(Made::Array(Box::new(element), 1_000).bytes(), 10_000);
    }
}
