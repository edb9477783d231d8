//! Columns of `numeric` values that each have their own scale, such as quotients and averages.
//!
//! Such a column is a struct with one field for the text of the number. The type therefore survives wherever a schema is
//! stored, and code that does not know it rejects it instead of treating it as a string. Equal numbers can have different
//! bytes, as `1.0` and `1.00` have.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef};
use weir_types::materialized::NUMERIC_FIELD;
pub use weir_types::materialized::is_numeric_type;

use super::types::{DECIMAL_DIGITS_MAX, DEFAULT_SCALE};

/// Returns the type of a column that holds every `numeric` exactly.
pub fn numeric_type() -> DataType {
    DataType::Struct(vec![Field::new(NUMERIC_FIELD, DataType::Utf8, true)].into())
}

/// Returns whether a type is the [`numeric_type`], or has it among its parts.
pub fn contains_numeric_type(data_type: &DataType) -> bool {
    match data_type {
        _ if is_numeric_type(data_type) => true,
        DataType::List(part) | DataType::Map(part, _) => contains_numeric_type(part.data_type()),
        DataType::Struct(fields) => fields.iter().any(|field| contains_numeric_type(field.data_type())),
        _ => false,
    }
}

/// Replaces each decimal in a type with the [`numeric_type`].
pub fn with_numerics(data_type: &DataType) -> DataType {
    replaced(data_type, |part| matches!(part, DataType::Decimal128(..)).then(numeric_type))
}

/// Replaces each [`numeric_type`] in a type with a decimal of the [`DEFAULT_SCALE`].
pub fn with_decimals(data_type: &DataType) -> DataType {
    replaced(data_type, |part| {
        is_numeric_type(part).then_some(DataType::Decimal128(DECIMAL_DIGITS_MAX, DEFAULT_SCALE.cast_signed()))
    })
}

fn replaced(data_type: &DataType, replace: fn(&DataType) -> Option<DataType>) -> DataType {
    let field = |field: &FieldRef| Arc::new(Field::clone(field).with_data_type(replaced(field.data_type(), replace)));
    replace(data_type).unwrap_or_else(|| match data_type {
        DataType::List(element) => DataType::List(field(element)),
        DataType::Map(entries, is_sorted) => DataType::Map(field(entries), *is_sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(field).collect()),
        other => other.clone(),
    })
}
