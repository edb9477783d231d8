//! The checks of `csv.strict` and its counterparts in other formats, which reject input that a column could hold only in part.
//!
//! An inferred schema sets these options, because the records after its sample may need other types or more columns.

use arrow_schema::DataType;
use serde_json::{Map, Value};
use weir_formats::numbers::{decimal_digits, fits_double};
use weir_functions::time::per_second;

use super::columns::Values;
use super::{Column, Columns};

/// Returns the hint for a value that a strict table rejects. `column` is the top-level column that contains it.
pub(crate) fn hint(column: &str) -> String {
    hint_with_type(column, "STRING")
}

/// Like [`hint`], for a value of the column itself, which has `data_type`.
pub(super) fn hint_for_value(column: &str, data_type: &DataType, value: &str) -> String {
    let value = value.trim().trim_matches('"');
    let is_number = !is_code(value.as_bytes()) && value.parse::<f64>().is_ok();
    let has_time =
        value.get(DATE_BYTES..).is_some_and(|time| time.contains(':') && !time.contains(['+', '-', 'Z', 'z']));
    let digits = decimal_digits(value);
    let wider = match data_type {
        _ if is_number && data_type.is_integer() && fits_double(value) => "DOUBLE".to_owned(),
        _ if is_number && data_type.is_numeric() && u16::from(digits.whole) + u16::from(digits.scale) <= 38 => {
            format!("DECIMAL(38, {})", digits.scale)
        }
        DataType::Date32 if has_time => "TIMESTAMP(6)".to_owned(),
        _ => "STRING".to_owned(),
    };
    hint_with_type(column, &wider)
}

fn hint_with_type(column: &str, sql_type: &str) -> String {
    format!(
        "If the schema was inferred, its sample had no such value. Set 'fields.{column}.type' to a type that holds it, such \
         as '{sql_type}', with ALTER TABLE … SET or in the OPTIONS hint of a path. Then run the query again, or drop its \
         materialized table and create it again."
    )
}

/// Returns the hint for a format whose values have types, and therefore cannot be read as strings.
pub(super) fn typed_hint(column: &str) -> String {
    format!(
        "If the schema was inferred, the files of its sample have another type. Set 'fields.{column}.type' to the type \
         that `DESCRIBE` shows for this file, or declare the table."
    )
}

/// The length of `yyyy-MM-dd`.
const DATE_BYTES: usize = 10;
/// A DOUBLE holds every integer with this many digits.
const DOUBLE_DIGITS: usize = 15;

/// Makes the columns strict. `declared` lists their fields as in [`weir_connector_kinds::formats::DECLARED_FIELDS`], or
/// is null if the format has no named fields.
pub(super) fn enable(columns: &mut Columns, declared: &Value) {
    enable_fields(columns, declared, None);
}

fn enable_fields(columns: &mut Columns, declared: &Value, outer_column: Option<&str>) {
    // A query that picks some fields has the same result whichever others exist.
    let reads_all =
        |fields: &&Map<String, Value>| fields.values().filter(|field| !field.is_boolean()).count() <= columns.all.len();
    columns.declared = declared.as_object().filter(reads_all).map(|fields| fields.keys().cloned().collect());
    for column in &mut columns.all {
        let nested = &declared[column.name()];
        let table_column = outer_column.unwrap_or(column.name()).to_owned();
        enable_column(column, nested, &table_column);
    }
}

fn enable_column(column: &mut Column, declared: &Value, table_column: &str) {
    column.is_strict = true;
    column.table_column = Some(table_column.into());
    match &mut column.values {
        Values::Rows(fields) => enable_fields(fields, declared, Some(table_column)),
        Values::Lists(elements, _) => enable_column(elements, declared, table_column),
        Values::Maps(entries, _) => enable_column(&mut entries[1], declared, table_column),
        _ => {}
    }
}

/// Returns whether parsing `text` as `data_type` would discard a time of day or digits, or would discard or assume a time zone.
pub(crate) fn loses_information(text: &str, data_type: &DataType) -> bool {
    let text = text.trim_ascii();
    match data_type {
        DataType::Date32 => text.len() > DATE_BYTES,
        DataType::Time32(unit) | DataType::Time64(unit) => has_finer_digits(text, per_second(*unit)),
        DataType::Timestamp(unit, zone) => {
            let time = text.get(DATE_BYTES..).unwrap_or_default();
            has_finer_digits(time, per_second(*unit)) || zone.is_some() != time.contains(['+', '-', 'Z', 'z'])
        }
        DataType::Int64 | DataType::Float64 | DataType::Decimal128(..) if is_code(text.as_bytes()) => true,
        DataType::Float64 => {
            let is_rounded = |integer: i128| integer as f64 as i128 != integer;
            (text.len() > DOUBLE_DIGITS && text.parse().is_ok_and(is_rounded)) || !fits_double(text)
        }
        DataType::Decimal128(_, scale) => i16::from(decimal_digits(text).scale) > i16::from(*scale),
        _ => false,
    }
}

/// Returns whether a number begins like a postal code or a telephone number. Inference makes such a column a STRING.
pub(super) fn is_code(number: &[u8]) -> bool {
    matches!(number, [b'+', ..] | [b'0', b'0'..=b'9', ..] | [b'-', b'0', b'0'..=b'9', ..])
}

/// Returns whether a time has a fraction of a second that is not a multiple of its column's unit.
fn has_finer_digits(time: &str, units_per_second: i64) -> bool {
    let Some((_, fraction)) = time.split_once(['.', ',']) else { return false };
    fraction.bytes().take_while(u8::is_ascii_digit).skip(units_per_second.ilog10() as usize).any(|digit| digit != b'0')
}
