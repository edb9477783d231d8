//! Builds Arrow schemas with unique field names.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::datatypes::{Field, Schema, SchemaRef};

use crate::relations::Column;

pub(super) fn schema_of(columns: &[Column]) -> SchemaRef {
    let fields: Vec<Field> = columns
        .iter()
        .zip(unique_names(columns))
        .map(|(column, name)| Field::new(name, column.data_type.clone(), column.nullable))
        .collect();
    Arc::new(Schema::new(fields))
}

/// Returns the column names, with a numeric suffix added to duplicates.
pub(super) fn unique_names(columns: &[Column]) -> Vec<String> {
    let mut seen: BTreeSet<String> = BTreeSet::new();
    columns
        .iter()
        .map(|column| {
            let mut name = column.name.clone();
            let mut ordinal = 0;
            while !seen.insert(name.clone()) {
                name = format!("{}{ordinal}", column.name);
                ordinal += 1;
            }
            name
        })
        .collect()
}
