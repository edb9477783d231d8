//! The columns of a row table, as an operator writes them and as a restore expects them.

use std::collections::HashSet;

use arrow::datatypes::{DataType, Field, Schema};

use crate::format::columns::{Role, state_field};
use crate::format::file::HASH_COLUMN;
use crate::tables::expiry::written_field;

/// The columns of a row table, excluding the key hash.
#[derive(Clone, Debug)]
pub struct RowFields {
    /// The key columns.
    pub keys: Vec<Field>,
    /// The sequence number column, or `None` if a key has at most one row.
    pub number: Option<Field>,
    /// The value columns.
    pub values: Vec<Field>,
}

impl RowFields {
    /// Creates the columns for storing whole rows of `input`. `keys` are the indexes of the key columns, and `several`
    /// specifies whether a key can have more than one row.
    pub fn new(keys: &[usize], input: &Schema, several: bool) -> Self {
        let mut taken = HashSet::from([HASH_COLUMN.to_owned(), written_field().name().clone()]);
        let mut named = |id: String, role, column: usize| {
            let field = input.fields().get(column);
            let (name, data_type) =
                field.map_or(("", DataType::Null), |field| (field.name().as_str(), plain(field.data_type())));
            // Names that the planner generates contain a `$`.
            let base = if name.is_empty() || name.contains('$') { id.as_str() } else { name };
            let numbered = (2..).map(|number| format!("{base}_{number}"));
            let mut names = std::iter::once(base.to_owned()).chain(numbered);
            let name = names.find(|name| taken.insert(name.clone())).unwrap_or_default();
            state_field(&id, role, &name, data_type, true)
        };
        let keys_named = keys.iter().enumerate().map(|(index, &key)| named(format!("key{index}"), Role::Key, key));
        let keys_named = keys_named.collect();
        let values = (0..input.fields().len()).filter(|column| !keys.contains(column)).enumerate();
        let values = values.map(|(index, column)| named(format!("value{index}"), Role::Value, column)).collect();
        let number = (2..).map(|number| format!("row_number_{number}"));
        let number = std::iter::once("row_number".to_owned()).chain(number).find(|name| !taken.contains(name));
        let number = state_field("number", Role::MapKey, &number.unwrap_or_default(), DataType::Int64, false);
        Self { keys: keys_named, number: several.then_some(number), values }
    }

    /// Identifies the value columns by their meaning instead of their position, so that one query's state is not
    /// mistaken for that of another query with the same number of columns. `meanings` has one element per input column,
    /// and `keys` are the indexes of the key columns.
    #[must_use]
    pub fn with_meanings(mut self, keys: &[usize], meanings: &[String]) -> Self {
        let mut taken = HashSet::new();
        let values = (0..meanings.len()).filter(|column| !keys.contains(column));
        for (field, column) in self.values.iter_mut().zip(values) {
            let meaning = &meanings[column];
            let numbered = (2..).map(|number| format!("value.{meaning}.{number}"));
            let mut ids = std::iter::once(format!("value.{meaning}")).chain(numbered);
            let id = ids.find(|id| taken.insert(id.clone())).unwrap_or_default();
            let name = field.name().clone();
            *field = state_field(&id, Role::Value, &name, field.data_type().clone(), true);
        }
        self
    }

    /// Returns the table's schema, including the key hash.
    pub fn schema(&self) -> Schema {
        let hash = Field::new(HASH_COLUMN, DataType::UInt64, false);
        let fields = std::iter::once(&hash).chain(&self.keys).chain(&self.number).chain(&self.values);
        Schema::new(fields.cloned().collect::<Vec<_>>())
    }
}

/// Returns the value type of a dictionary type, or any other type unchanged.
fn plain(data_type: &DataType) -> DataType {
    match data_type {
        DataType::Dictionary(_, values) => values.as_ref().clone(),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn column_names_come_from_the_query_and_are_unique() {
        let names = ["a", "$f1", "row_number", "key_hash"];
        let input = Schema::new(names.map(|name| Field::new(name, DataType::Int64, true)).to_vec());
        let fields = RowFields::new(&[1], &input, true);
        let schema = fields.schema();
        let names: Vec<&str> = schema.fields().iter().map(|field| field.name().as_str()).collect();
        assert_eq!(names, ["key_hash", "key0", "row_number_2", "a", "row_number", "key_hash_2"]);
        assert_eq!(RowFields::new(&[0, 1, 2, 3], &input, false).schema().fields().len(), 5);
    }
}
