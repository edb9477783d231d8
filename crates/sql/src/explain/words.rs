//! Formats column names and aggregate calls for `EXPLAIN`.

use arrow::datatypes::SchemaRef;
use weir_types::graph::{AggregateFunction, AggregateSpec, Positional};

/// Formats keys as ` by a, b`, or as an empty string if there are none.
pub(super) fn by(keys: &[usize], input: Option<&SchemaRef>) -> String {
    let keys: Vec<String> = keys.iter().map(|key| column_name(input, *key)).collect();
    if keys.is_empty() { String::new() } else { format!(" by {}", keys.join(", ")) }
}

/// Returns the name of an operator's input column.
pub(super) fn column_name(input: Option<&SchemaRef>, index: usize) -> String {
    match input.and_then(|schema| schema.fields().get(index)) {
        Some(field) => field.name().clone(),
        None => format!("${index}"),
    }
}

pub(super) fn call_text(call: &AggregateSpec, input: Option<&SchemaRef>) -> String {
    let name = |index: usize| column_name(input, index);
    let function = call.function.name();
    let distinct = if call.distinct { "DISTINCT " } else { "" };
    let argument = call.argument.map_or("*".to_owned(), name);
    let argument = match call.function {
        AggregateFunction::Positional(Positional::NthValue(number)) => format!("{argument}, {number}"),
        AggregateFunction::Positional(Positional::Ntile(parts)) => parts.to_string(),
        AggregateFunction::Positional(_) => String::new(),
        _ => argument,
    };
    let filter = call.filter.map(|filter| format!(" FILTER (WHERE {})", name(filter))).unwrap_or_default();
    format!("{function}({distinct}{argument}){filter}")
}
