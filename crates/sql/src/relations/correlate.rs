//! Helpers for correlates, which join each row with the matching rows of a lookup table or the elements of its own
//! array.

use super::column::Column;
use super::rel::{Correlate, Lookup};
use super::text::text;

impl Correlate {
    /// Returns the canonical form that is used in uids. `name` resolves the input columns.
    pub(crate) fn form(&self, name: &dyn Fn(usize) -> String) -> String {
        match self {
            Correlate::Lookup(Lookup { table, keys, .. }) => {
                let of_table = |index: usize| table.columns[index].name.clone();
                let keys = keys.iter().map(|(row, found)| format!("{}={}", text(row, name), text(found, &of_table)));
                format!("lookup {}({})", table.name, keys.collect::<Vec<_>>().join(","))
            }
            // The condition acts as a filter, and filters are not part of uids.
            Correlate::Unnest { array, .. } => format!("unnest({})", text(array, name)),
        }
    }
}

/// Returns a correlate's input columns as it outputs them. They lose their window roles, as rows may be added or
/// dropped.
pub(crate) fn passed_on(columns: &[Column]) -> Vec<Column> {
    columns.iter().map(|column| Column { role: column.role.without_window(), ..column.clone() }).collect()
}
