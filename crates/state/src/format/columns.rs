//! The identity of a state table's column, which is independent of its name.
//!
//! Column names are for display and come from the query that wrote the state, so renaming an alias renames a column.
//! The identity is in the column's metadata: `weir.column` holds an id that is stable as long as the state has the same
//! meaning, and `weir.role` holds the column's role. State is matched by id, never by name. If a column has no id, its
//! name serves as the id.

use arrow::datatypes::{DataType, Field, Schema};

/// Metadata key of a column's id.
pub const ID: &str = "weir.column";
/// Metadata key of a column's role.
pub const ROLE: &str = "weir.role";
/// Metadata key on a timestamp column: the length, in milliseconds, of the time span that each value starts.
pub const SPAN_MS: &str = "weir.span_ms";
/// Metadata key that marks the slice column of processing-time windows. The operator's `watermark_ms` is then the
/// wall-clock time up to which windows have fired.
pub const CLOCK: &str = "weir.clock";

/// The role of a column in a state table. The key and the map key together identify a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Part of the key, whose hash determines the subtask that owns the row.
    Key,
    /// Part of the map key, which distinguishes the rows of one key.
    MapKey,
    /// Part of the stored value.
    Value,
}

impl Role {
    /// Returns the name of the role as it is stored in files.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Key => "key",
            Role::MapKey => "map-key",
            Role::Value => "value",
        }
    }
}

/// Creates a state table column with its id and role in the metadata.
pub fn state_field(id: &str, role: Role, name: &str, data_type: DataType, nullable: bool) -> Field {
    let metadata = [(ID, id), (ROLE, role.as_str())].map(|(key, value)| (key.to_owned(), value.to_owned()));
    Field::new(name, data_type, nullable).with_metadata(metadata)
}

/// Returns a column's id, or its name if it has none.
pub fn id(field: &Field) -> &str {
    field.metadata().get(ID).unwrap_or(field.name())
}

/// Returns a column's role, or `None` if its metadata has no known role.
pub fn role(field: &Field) -> Option<Role> {
    let name = field.metadata().get(ROLE)?;
    [Role::Key, Role::MapKey, Role::Value].into_iter().find(|role| role.as_str() == name)
}

/// Returns the length, in milliseconds, of the time span that each value of a timestamp column starts.
pub fn span_ms(field: &Field) -> Option<i64> {
    field.metadata().get(SPAN_MS)?.parse().ok()
}

/// Returns whether two schemas have the same column ids and types, ignoring names.
pub fn same(one: &Schema, other: &Schema) -> bool {
    let what = |schema: &Schema| -> Vec<(String, DataType)> {
        schema.fields().iter().map(|field| (id(field).to_owned(), field.data_type().clone())).collect()
    };
    what(one) == what(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_the_same_whatever_their_columns_are_called() {
        let schema = |id, name, data_type| Schema::new(vec![state_field(id, Role::Value, name, data_type, true)]);
        let one = schema("agg0.count", "n", DataType::Int64);
        assert!(same(&one, &schema("agg0.count", "visits", DataType::Int64)));
        assert!(!same(&one, &schema("agg1.count", "n", DataType::Int64)));
        assert!(!same(&one, &schema("agg0.count", "n", DataType::Int32)));
        assert!(same(&one, &Schema::new(vec![Field::new("agg0.count", DataType::Int64, true)])));
        assert_eq!(role(one.field(0)), Some(Role::Value));
        assert_eq!((role(&Field::new("x", DataType::Int64, true)), id(one.field(0))), (None, "agg0.count"));
    }
}
