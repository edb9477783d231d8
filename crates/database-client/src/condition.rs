//! Translates conditions on declared columns into SQL for the database.
//!
//! Invariant: the SQL selects every row whose decoded values satisfy the condition. A comparison is omitted where the
//! database might decide it differently, as for the order of strings or for a number that decoding rounds.

use arrow::array::{Array, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Date32Type, Int64Type, Schema};
use chrono::{DateTime, Datelike};
use weir_connector_kinds::jdbc::pushdown::{Constant, Predicate};

use crate::encode::{push_timestamp, to_micros};
use crate::zone::ZoneConversion;
use crate::{ColumnDescription, Dialect, TableDescription, ValueType, bytes_literal};

const DAY_MICROS: i64 = 86_400_000_000;

/// Returns the SQL for a condition on the columns of `schema`, or `None` if it would not exclude any row.
pub fn where_condition(predicate: &Predicate, schema: &Schema, table: &TableDescription) -> Option<String> {
    let part = |part| where_condition(part, schema, table);
    let operand = |name: &str| {
        let column = table.column(name).ok()?;
        Some(Operand {
            name: column.dialect.quote(&column.name),
            declared: schema.field_with_name(name).ok()?.data_type(),
            column,
        })
    };
    match predicate {
        Predicate::And(parts) => {
            Some(parts.iter().filter_map(part).collect::<Vec<_>>().join(" AND ")).filter(|sql| !sql.is_empty())
        }
        Predicate::Or(parts) => any_of(parts.iter().map(part)),
        Predicate::In(name, values) => operand(name)?.is_in(values),
        Predicate::AtLeast(name, value) => operand(name)?.at_least(value),
        Predicate::AtMost(name, value) => operand(name)?.at_most(value),
        Predicate::IsNotNull(name) => Some(format!("{} IS NOT NULL", operand(name)?.name)),
        Predicate::IsNull(name) => {
            let Operand { name, column, .. } = operand(name)?;
            // NaN and zero dates are decoded as NULL.
            let has_other_nulls = match column.dialect {
                Dialect::Postgres => matches!(
                    column.value_type,
                    ValueType::Decimal(_) | ValueType::Float | ValueType::Double | ValueType::Other
                ),
                Dialect::MySql => column.value_type.has_date(),
            };
            (!has_other_nulls).then(|| format!("{name} IS NULL"))
        }
    }
}

fn any_of(parts: impl Iterator<Item = Option<String>>) -> Option<String> {
    Some(format!("({})", parts.collect::<Option<Vec<_>>>()?.join(" OR ")))
}

/// A column in a comparison.
struct Operand<'a> {
    /// The quoted name.
    name: String,
    declared: &'a DataType,
    column: &'a ColumnDescription,
}

impl Operand<'_> {
    fn is_in(&self, values: &[Constant]) -> Option<String> {
        let name = &self.name;
        let source = &self.column.value_type;
        match values.first()? {
            Constant::Micros(_) => any_of(
                values.iter().map(|value| Some(format!("{} AND {}", self.at_least(value)?, self.at_most(value)?))),
            ),
            Constant::Boolean(_) => {
                let zero = if *source == ValueType::Boolean { "FALSE" } else { "0" };
                let operator = |value| if value == &Constant::Boolean(true) { "<>" } else { "=" };
                any_of(values.iter().map(|value| Some(format!("{name} {} {zero}", operator(value)))))
            }
            _ => {
                let literals = values.iter().map(|value| self.literal(value)).collect::<Option<Vec<_>>>()?.join(",");
                Some(if self.is_compared_as_text() {
                    format!("concat({name}) IN ({literals})")
                } else {
                    format!("{name} IN ({literals})")
                })
            }
        }
    }

    /// Returns whether a constant might not be valid input for the column's type, so that its text form is compared.
    fn is_compared_as_text(&self) -> bool {
        let source = &self.column.value_type;
        *self.declared == DataType::Utf8
            && (source.has_date() || matches!(source, ValueType::Other | ValueType::Time(_)))
            && self.column.type_name != "uuid"
            && self.column.character_set.is_none()
    }

    fn stored_bounds(&self, micros: i64) -> Option<[i64; 2]> {
        ZoneConversion::of(self.column, self.declared)
            .ok()?
            .map_or(Some([micros; 2]), |zone| zone.stored_bounds(micros))
    }

    fn at_least(&self, value: &Constant) -> Option<String> {
        let bound = match value {
            Constant::Number(_) => self.literal(value)?,
            Constant::Micros(micros) => timestamp_literal(self.stored_bounds(*micros)?[0])?,
            _ => return None,
        };
        Some(format!("{} >= {bound}", self.name))
    }

    fn at_most(&self, value: &Constant) -> Option<String> {
        match value {
            Constant::Number(_) => Some(format!("{} <= {}", self.name, self.literal(value)?)),
            Constant::Micros(micros) => {
                // Decoding truncates a value to the declared unit.
                let unit = if let DataType::Timestamp(unit, _) = self.declared {
                    to_micros(1, *unit)?.max(1)
                } else {
                    DAY_MICROS
                };
                Some(format!(
                    "{} < {}",
                    self.name,
                    timestamp_literal(self.stored_bounds(micros.checked_add(unit)?)?[1])?
                ))
            }
            _ => None,
        }
    }

    /// Returns a constant for a comparison with the column. It is NULL if no value of the column can equal it.
    fn literal(&self, value: &Constant) -> Option<String> {
        let ColumnDescription { dialect, value_type, type_name, character_set, collation, .. } = self.column;
        let valid_or_null = |is_valid: bool, literal: String| Some(if is_valid { literal } else { "NULL".to_owned() });
        match (value, value_type) {
            (Constant::Number(number), ValueType::Integer(_)) => Some(number.clone()),
            (Constant::Number(number), ValueType::Decimal(size)) => {
                let is_rounded = matches!(self.declared, DataType::Decimal128(_, declared) if size.is_none_or(|(_, scale)| i64::from(scale) > i64::from(*declared)));
                (!is_rounded).then(|| number.clone())
            }
            (Constant::Bytes(bytes), ValueType::Bytes) => Some(bytes_literal(*dialect, bytes)),
            (Constant::Text(text), ValueType::Bytes) if *dialect == Dialect::MySql => {
                Some(bytes_literal(*dialect, text.as_bytes()))
            }
            (Constant::Text(text), ValueType::Integer(_)) => valid_or_null(text.parse::<i128>().is_ok(), text.clone()),
            (Constant::Text(text), _) if type_name == "uuid" => valid_or_null(is_uuid(text), dialect.literal(text)),
            (Constant::Text(text), _) => match character_set.as_ref().zip(collation.as_ref()) {
                // MySQL rejects a comparison with a character that the column's character set lacks.
                Some((set, collation)) if set != "utf8mb4" && !text.is_ascii() => {
                    Some(format!("CONVERT({} USING {set}) COLLATE {collation}", dialect.literal(text)))
                }
                Some(_) => Some(dialect.literal(text)),
                None if *value_type == ValueType::Text || self.is_compared_as_text() => {
                    valid_or_null(!text.contains('\0'), dialect.literal(text))
                }
                None => None,
            },
            _ => None,
        }
    }
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}

/// Returns the constant of a timestamp, or `None` if it is not between the values that stand for infinity.
pub fn timestamp_literal(micros: i64) -> Option<String> {
    let time = DateTime::from_timestamp_micros(micros).filter(|time| (2..9999).contains(&time.year()))?;
    let mut text = "'".to_owned();
    push_timestamp(time, &mut text);
    Some(text + "'")
}

/// Converts an array without NULLs to constants, or returns `None` if its type has none.
pub fn constants(array: &dyn Array) -> Option<Vec<Constant>> {
    match array.data_type() {
        DataType::Boolean => array.as_boolean().iter().map(|value| value.map(Constant::Boolean)).collect(),
        DataType::Utf8 => array.as_string::<i32>().iter().map(|text| Some(Constant::Text(text?.to_owned()))).collect(),
        DataType::Binary => {
            array.as_binary::<i32>().iter().map(|bytes| Some(Constant::Bytes(bytes?.to_vec()))).collect()
        }
        DataType::Date32 => {
            let days = array.as_primitive::<Date32Type>();
            days.iter().map(|day| i64::from(day?).checked_mul(DAY_MICROS).map(Constant::Micros)).collect()
        }
        DataType::Timestamp(unit, _) => {
            let values = cast(array, &DataType::Int64).ok()?;
            values
                .as_primitive::<Int64Type>()
                .iter()
                .map(|value| to_micros(value?, *unit).map(Constant::Micros))
                .collect()
        }
        exact if exact.is_numeric() && !exact.is_floating() => {
            let numbers = cast(array, &DataType::Utf8).ok()?;
            numbers.as_string::<i32>().iter().map(|number| Some(Constant::Number(number?.to_owned()))).collect()
        }
        _ => None,
    }
}
