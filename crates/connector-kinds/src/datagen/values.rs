//! Parses the options of a `datagen` table into a row count and a value specification for each column. The planner uses
//! them to validate a script, and the connector to generate rows.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use arrow_schema::{DataType, Field};

use weir_types::connector::Refusal;
use weir_types::graph::ConnectorSpec;
use weir_types::options::{parse_boolean, refused as refused_value};
use weir_types::{Error, Result, units};

use crate::generated::check_row_bytes;

/// The default length of strings and binary values whose type declares none.
const TEXT_LENGTH: u32 = 100;
/// The default size of an ARRAY or MAP.
const COLLECTION_LENGTH: u32 = 3;
/// The maximum size of a single column value.
const VALUE_BYTES_MAX: u64 = 64 << 20;

/// The specification of the values of a column, ROW field or collection element.
#[derive(Clone, Debug, PartialEq)]
pub struct Values {
    /// The path used in option keys, as in `fields.<path>.kind`.
    pub path: String,
    /// The fraction of values that are NULL.
    pub null_rate: f64,
    /// The generation method for non-NULL values.
    pub kind: Kind,
}

/// A method of generating values.
#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    /// Row `n` of the table has `start + n`.
    Sequence {
        /// The value of the first row.
        start: i64,
    },
    /// True or false.
    Boolean,
    /// Integers from `min` to `max`.
    Integer {
        /// The inclusive minimum.
        min: i64,
        /// The inclusive maximum.
        max: i64,
    },
    /// Decimals, whose bounds are unscaled integers at the column's scale.
    Decimal {
        /// The inclusive minimum.
        min: i128,
        /// The inclusive maximum.
        max: i128,
    },
    /// FLOAT and DOUBLE.
    Float {
        /// The minimum.
        min: f64,
        /// The maximum.
        max: f64,
    },
    /// Strings of hexadecimal digits, or binary values.
    Text {
        /// The length in characters or bytes.
        length: u32,
        /// Whether the length varies between 1 and `length`.
        varies: bool,
    },
    /// Dates and times at or before the row's due time.
    Time {
        /// The maximum distance before the due time.
        past_ms: u64,
    },
    /// A ROW.
    Row(Vec<Values>),
    /// An ARRAY.
    List {
        /// The number of elements.
        length: u32,
        /// The specification of the elements.
        element: Box<Values>,
    },
    /// A MAP. Duplicate keys collapse into one entry.
    Map {
        /// The number of entries generated, before deduplication.
        length: u32,
        /// The specification of the keys.
        key: Box<Values>,
        /// The specification of the values.
        value: Box<Values>,
    },
}

type Read<T> = std::result::Result<T, Refusal>;
/// The option key suffixes that a column accepts.
type Settings = &'static [&'static str];

const PLAIN: Settings = &["kind", "null-rate"];
const NUMBER: Settings = &["kind", "min", "max", "null-rate"];
const TEXT: Settings = &["kind", "length", "var-len", "null-rate"];
const TIMESTAMP: Settings = &["kind", "max-past", "null-rate"];
const COLLECTION: Settings = &["kind", "length", "null-rate"];
const SEQUENCE: Settings = &["kind", "start", "end"];
/// Includes `length`, which comes from the column's type and is therefore set for sequences too.
const TEXT_SEQUENCE: Settings = &["kind", "start", "end", "length"];

/// Returns the option key `fields.<path>.<setting>`.
pub fn key(path: &str, setting: &str) -> String {
    format!("fields.{path}.{setting}")
}

fn refused<T>(option: Option<String>, error: Error) -> Read<T> {
    Err(Refusal { option, ..Refusal::of_table(error) })
}

/// Returns the table's row count, which is the smaller of `number-of-rows` and the length of the shortest sequence.
/// Returns `None` if the table is unbounded.
///
/// # Errors
/// `INVALID_ARGUMENT` if a sequence lacks its start or end.
pub fn rows(connector: &ConnectorSpec) -> Result<Option<u64>> {
    let given = connector.text("number-of-rows").map(|_| connector.integer("number-of-rows", 0)).transpose()?;
    let columns = Columns::new(&connector.options);
    let kinds = connector.options.iter().filter(|(_, kind)| *kind == "sequence");
    let paths = kinds.filter_map(|(key, _)| key.strip_prefix("fields.")?.strip_suffix(".kind"));
    let mut rows = given;
    for path in paths {
        let (start, end) = columns.ends(path, i64::MIN..=i64::MAX).map_err(|refusal| *refusal.error)?;
        let length = end.abs_diff(start).saturating_add(1);
        rows = Some(rows.map_or(length, |rows| rows.min(length)));
    }
    Ok(rows)
}

/// Reads the `fields.…` options, column by column.
#[derive(Debug)]
pub struct Columns<'a> {
    options: &'a BTreeMap<String, String>,
    /// The paths parsed so far, with the settings that each accepts.
    known: BTreeMap<String, Settings>,
    /// The estimated size of the columns parsed so far.
    row_bytes: u64,
}

impl<'a> Columns<'a> {
    /// Creates a parser over all options of a table.
    pub fn new(options: &'a BTreeMap<String, String>) -> Self {
        Self { options, known: BTreeMap::new(), row_bytes: 0 }
    }

    /// Parses the value specification of a column.
    ///
    /// # Errors
    /// Fails if the column's type is unsupported, its options are invalid, or it makes the row too large.
    pub fn read(&mut self, column: &Field) -> Read<Values> {
        let values = self.values(column.name().clone(), column, false)?;
        if values.bytes() > VALUE_BYTES_MAX {
            let what = format!("a value of column '{}' would be larger than 64 mb", column.name());
            return refused(None, Error::invalid(what).with_hint("Give it a smaller 'length'."));
        }
        self.row_bytes += values.bytes();
        check_row_bytes(self.row_bytes).map_err(Refusal::of_table)?;
        Ok(values)
    }

    /// Checks for unused `fields.…` options. Call this after all columns have been read.
    ///
    /// # Errors
    /// Reports the first option that names an unknown column or does not apply to its column.
    pub fn finish(&self) -> Read<()> {
        for option in self.options.keys() {
            let Some((path, setting)) = option.strip_prefix("fields.").and_then(|rest| rest.rsplit_once('.')) else {
                continue;
            };
            let error = match self.known.get(path) {
                Some(settings) if settings.contains(&setting) => continue,
                Some(settings) => {
                    Error::invalid(format!("option '{option}' does not apply to the type or kind of '{path}'"))
                        .with_hint(format!("Its options are {}.", settings.join(", ")))
                }
                None => {
                    let known = self.known.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
                    Error::invalid(format!("option '{option}' refers to '{path}', which the table does not generate"))
                        .with_hint(format!("It generates {known}. Names are case-sensitive."))
                }
            };
            return refused(Some(option.clone()), error);
        }
        Ok(())
    }

    fn values(&mut self, path: String, field: &Field, is_repeated: bool) -> Read<Values> {
        let kind = key(&path, "kind");
        let (kind, settings) = if self.options.get(&kind).is_some_and(|kind| kind == "sequence") {
            if is_repeated {
                let what = format!("'{path}' is within a collection and cannot be a sequence");
                return refused(Some(kind), Error::invalid(what));
            }
            self.sequence(&path, field.data_type())?
        } else {
            self.random(&path, field.data_type(), is_repeated)?
        };
        let rate = |text: &str| text.parse().ok().filter(|rate| (0.0..=1.0).contains(rate));
        let null_rate = self.setting(&path, "null-rate", "a number from 0 to 1", rate)?.unwrap_or(0.0);
        if null_rate > 0.0 && !field.is_nullable() {
            let what = format!("'{path}' is NOT NULL, but has a 'null-rate'");
            return refused(Some(key(&path, "null-rate")), Error::invalid(what));
        }
        self.known.insert(path.clone(), settings);
        Ok(Values { path, null_rate, kind })
    }

    fn random(&mut self, path: &str, data_type: &DataType, is_repeated: bool) -> Read<(Kind, Settings)> {
        Ok(match data_type {
            DataType::Boolean => (Kind::Boolean, PLAIN),
            DataType::Decimal128(precision, scale) => {
                let greatest = 10_i128.pow(u32::from(*precision)) - 1;
                let takes = format!("a number that fits DECIMAL({precision}, {scale})");
                let parse = |text: &str| decimal(text, usize::try_from(*scale).ok()?);
                let (min, max) = self.ends_of(path, -greatest..=greatest, 0, &takes, parse)?;
                (Kind::Decimal { min, max }, NUMBER)
            }
            DataType::Float32 => {
                let greatest = f64::from(f32::MAX);
                let parse = |text: &str| text.parse::<f32>().ok().map(f64::from);
                let (min, max) = self.ends_of(path, -greatest..=greatest, 0.0, "a number", parse)?;
                (Kind::Float { min, max }, NUMBER)
            }
            DataType::Float64 => {
                let (min, max) = self.ends_of(path, -f64::MAX..=f64::MAX, 0.0, "a number", |text| text.parse().ok())?;
                (Kind::Float { min, max }, NUMBER)
            }
            DataType::Utf8 | DataType::Binary => {
                let varies = self.setting(path, "var-len", "'true' or 'false'", parse_boolean)?.unwrap_or(false);
                (Kind::Text { length: self.length(path, TEXT_LENGTH)?, varies }, TEXT)
            }
            DataType::Timestamp(..) => (Kind::Time { past_ms: self.past_ms(path)? }, TIMESTAMP),
            DataType::Date32 | DataType::Time32(_) | DataType::Time64(_) => (Kind::Time { past_ms: 0 }, PLAIN),
            DataType::Struct(fields) => {
                let field = |field: &arrow_schema::FieldRef| {
                    self.values(format!("{path}.{}", field.name()), field, is_repeated)
                };
                (Kind::Row(fields.iter().map(field).collect::<Read<_>>()?), PLAIN)
            }
            DataType::List(element) => {
                let length = self.length(path, COLLECTION_LENGTH)?;
                let element = Box::new(self.values(format!("{path}.element"), element, true)?);
                (Kind::List { length, element }, COLLECTION)
            }
            DataType::Map(entries, _) => (self.map(path, entries)?, COLLECTION),
            data_type => {
                let Some(range) = integers(data_type) else { return cannot(path) };
                let takes = format!("an integer from {} to {}", range.start(), range.end());
                let least = *range.start();
                let (min, max) = self.ends_of(path, range, least, &takes, |text| text.parse().ok())?;
                (Kind::Integer { min, max }, NUMBER)
            }
        })
    }

    fn map(&mut self, path: &str, entries: &Field) -> Read<Kind> {
        let DataType::Struct(parts) = entries.data_type() else { return cannot(path) };
        let [key, value] = &parts[..] else { return cannot(path) };
        if key.data_type().is_nested() {
            let what = format!("connector 'datagen' does not support the key type of '{path}'");
            return refused(
                None,
                Error::invalid(what).with_hint("Generated map keys cannot be of type ROW, ARRAY or MAP."),
            );
        }
        let length = self.length(path, COLLECTION_LENGTH)?;
        let key = Box::new(self.values(format!("{path}.key"), key, true)?);
        let value = Box::new(self.values(format!("{path}.value"), value, true)?);
        Ok(Kind::Map { length, key, value })
    }

    fn sequence(&mut self, path: &str, data_type: &DataType) -> Read<(Kind, Settings)> {
        let (range, settings) = match data_type {
            DataType::Utf8 | DataType::Binary => (i64::MIN..=i64::MAX, TEXT_SEQUENCE),
            DataType::Float32 | DataType::Float64 => (i64::MIN..=i64::MAX, SEQUENCE),
            DataType::Decimal128(precision, scale) => {
                let digits = u32::from(*precision).saturating_sub(u32::from(scale.unsigned_abs()));
                let greatest = 10_i64.checked_pow(digits).map_or(i64::MAX, |above| above - 1);
                (-greatest..=greatest, SEQUENCE)
            }
            data_type => match integers(data_type) {
                Some(range) => (range, SEQUENCE),
                None => {
                    let what = format!("the type of '{path}' does not support sequences");
                    return refused(
                        Some(key(path, "kind")),
                        Error::invalid(what).with_hint("Sequences are supported for numbers, strings and bytes."),
                    );
                }
            },
        };
        let (start, _) = self.ends(path, range)?;
        Ok((Kind::Sequence { start }, settings))
    }

    /// Parses the first and last value of a sequence.
    fn ends(&self, path: &str, range: RangeInclusive<i64>) -> Read<(i64, i64)> {
        let takes = format!("an integer from {} to {}", range.start(), range.end());
        let end = |setting| {
            let parse = |text: &str| text.parse().ok().filter(|end| range.contains(end));
            match self.setting(path, setting, &takes, parse)? {
                Some(end) => Ok(end),
                None => {
                    let what = format!("the sequence '{path}' needs the option '{}'", key(path, setting));
                    refused(Some(key(path, "kind")), Error::invalid(what))
                }
            }
        };
        let start = end("start")?;
        let end = end("end")?;
        if start > end {
            let what = format!("the sequence '{path}' ends with {end}, before its start {start}");
            return refused(Some(key(path, "end")), Error::invalid(what));
        }
        Ok((start, end))
    }

    /// Parses `min` and `max`, which default to `least` and the end of the type's `range`.
    fn ends_of<T: PartialOrd + Copy>(
        &self,
        path: &str,
        range: RangeInclusive<T>,
        least: T,
        takes: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Read<(T, T)> {
        let end = |setting| self.setting(path, setting, takes, |text| parse(text).filter(|end| range.contains(end)));
        let min = end("min")?;
        let max = end("max")?;
        let setting = if max.is_some() { "max" } else { "min" };
        let min = min.unwrap_or(least);
        let max = max.unwrap_or(*range.end());
        if min > max {
            let least = if setting == "max" && !self.options.contains_key(&key(path, "min")) {
                format!("; give '{}' too", key(path, "min"))
            } else {
                String::new()
            };
            let what = format!("the 'max' of '{path}' is less than its 'min'{least}");
            return refused(Some(key(path, setting)), Error::invalid(what));
        }
        Ok((min, max))
    }

    fn length(&self, path: &str, default: u32) -> Read<u32> {
        Ok(self.setting(path, "length", "an integer, zero or more", |text| text.parse().ok())?.unwrap_or(default))
    }

    /// Parses `max-past`, the maximum age of random timestamps.
    fn past_ms(&self, path: &str) -> Read<u64> {
        let key = key(path, "max-past");
        let Some(text) = self.options.get(&key) else { return Ok(0) };
        let past = units::option_duration_ms(text).and_then(|past| match i64::try_from(past) {
            Ok(_) => Ok(past),
            Err(_) => Err(Error::invalid(format!("duration {text:?} is too long"))),
        });
        past.or_else(|why| {
            let error = refused_value(&key, text, why);
            refused(Some(key), error)
        })
    }

    fn setting<T>(
        &self,
        path: &str,
        setting: &str,
        takes: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Read<Option<T>> {
        let key = key(path, setting);
        let Some(text) = self.options.get(&key) else { return Ok(None) };
        match parse(text.trim()) {
            Some(value) => Ok(Some(value)),
            None => {
                let error = Error::invalid(format!("option '{key}' does not take the value '{text}'"));
                refused(Some(key), error.with_detail(format!("It takes {takes}.")))
            }
        }
    }
}

impl Values {
    /// Estimates the maximum memory size of one value.
    pub fn bytes(&self) -> u64 {
        match &self.kind {
            Kind::Text { length, .. } => u64::from(*length) + 8,
            Kind::Row(fields) => fields.iter().map(Values::bytes).fold(8, u64::saturating_add),
            Kind::List { length, element } => u64::from(*length).saturating_mul(element.bytes()).saturating_add(8),
            Kind::Map { length, key, value } => {
                u64::from(*length).saturating_mul(key.bytes().saturating_add(value.bytes())).saturating_add(8)
            }
            _ => 16,
        }
    }
}

fn cannot<T>(path: &str) -> Read<T> {
    let error = Error::invalid(format!("connector 'datagen' does not support the type of '{path}'"));
    refused(None, error.with_hint("It supports BOOLEAN, numbers, strings, bytes, dates and times, ROW, ARRAY and MAP."))
}

/// Returns the range of an integer type, or `None` for other types.
fn integers(data_type: &DataType) -> Option<RangeInclusive<i64>> {
    Some(match data_type {
        DataType::Int8 => i8::MIN.into()..=i8::MAX.into(),
        DataType::Int16 => i16::MIN.into()..=i16::MAX.into(),
        DataType::Int32 => i32::MIN.into()..=i32::MAX.into(),
        DataType::Int64 => i64::MIN..=i64::MAX,
        _ => return None,
    })
}

/// Parses a decimal such as `-12.5` into an unscaled integer with `scale` fractional digits.
fn decimal(text: &str, scale: usize) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let fraction = fraction.trim_end_matches('0');
    if fraction.len() > scale || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    format!("{whole}{fraction:0<scale$}").parse().ok()
}

#[cfg(test)]
mod tests {
    use arrow_schema::TimeUnit;

    use super::*;
    use crate::datagen::KIND;

    fn connector(options: &[(&str, &str)]) -> ConnectorSpec {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        ConnectorSpec { kind: KIND, options }
    }

    fn kind(data_type: DataType, options: &[(&str, &str)]) -> Kind {
        let connector = connector(options);
        let mut columns = Columns::new(&connector.options);
        let values = columns.read(&Field::new("a", data_type, true)).unwrap();
        columns.finish().unwrap();
        values.kind
    }

    #[test]
    fn values_default_to_the_range_of_their_type() {
        assert_eq!(kind(DataType::Int8, &[]), Kind::Integer { min: -128, max: 127 });
        assert_eq!(kind(DataType::Int64, &[("fields.a.min", " -5 ")]), Kind::Integer { min: -5, max: i64::MAX });
        assert_eq!(kind(DataType::Decimal128(4, 2), &[]), Kind::Decimal { min: 0, max: 9999 });
        let bounds = [("fields.a.min", "-1.50"), ("fields.a.max", "7")];
        assert_eq!(kind(DataType::Decimal128(4, 2), &bounds), Kind::Decimal { min: -150, max: 700 });
        assert_eq!(kind(DataType::Float64, &bounds), Kind::Float { min: -1.5, max: 7.0 });
        assert_eq!(kind(DataType::Utf8, &[]), Kind::Text { length: 100, varies: false });
        let past = [("fields.a.max-past", "2 min")];
        assert_eq!(kind(DataType::Timestamp(TimeUnit::Millisecond, None), &past), Kind::Time { past_ms: 120_000 });
    }

    #[test]
    fn a_table_ends_with_its_shortest_sequence() {
        let sequence = |path: &str, start: &str, end: &str| {
            [("kind", "sequence"), ("start", start), ("end", end)].map(|(of, value)| (key(path, of), value.to_owned()))
        };
        let rows_of = |options: Vec<(String, String)>| {
            rows(&ConnectorSpec { kind: KIND, options: options.into_iter().collect() }).unwrap()
        };
        assert_eq!(rows_of(Vec::new()), None);
        let two = [sequence("a", "1", "10"), sequence("r.b", "-3", "3")].concat();
        assert_eq!(rows_of(two.clone()), Some(7));
        assert_eq!(rows_of([two, vec![("number-of-rows".to_owned(), "5".to_owned())]].concat()), Some(5));
        assert_eq!(rows_of(sequence("a", "-9223372036854775808", "9223372036854775807").into()), Some(u64::MAX));
    }

    #[test]
    fn decimals_are_read_exactly() {
        let cases = [("12.5", Some(1250)), ("-0.01", Some(-1)), ("7.", Some(700)), ("1.234", None), ("1.2e3", None)];
        for (text, expected) in cases {
            assert_eq!(decimal(text, 2), expected, "{text}");
        }
    }

    #[test]
    fn the_size_of_a_row_is_limited() {
        let names = ["a", "b", "c"];
        let options = BTreeMap::from(names.map(|name| (key(name, "length"), "60000000".to_owned())));
        let mut columns = Columns::new(&options);
        let accepted = names.map(|name| columns.read(&Field::new(name, DataType::Binary, true)).is_ok());
        assert_eq!(accepted, [true, true, false]);
    }
}
