//! Rows that are found for each row alone: in a table that is looked up, or among the row's own elements.

use super::column::Column;
use super::rel::{Correlate, Lookup};
use super::text::text;

impl Correlate {
    /// What it is, for uids; `name` resolves the columns of the row.
    pub(crate) fn form(&self, name: &dyn Fn(usize) -> String) -> String {
        match self {
            Correlate::Lookup(Lookup { table, keys, .. }) => {
                let of_table = |index: usize| table.columns[index].name.clone();
                let keys = keys.iter().map(|(row, found)| format!("{}={}", text(row, name), text(found, &of_table)));
                format!("lookup {}({})", table.name, keys.collect::<Vec<_>>().join(","))
            }
            // What a condition leaves out is a filter's affair.
            Correlate::Unnest { array, .. } => format!("unnest({})", text(array, name)),
        }
    }
}

/// The columns of the rows that something is found for: they are in no window any more, as more or fewer rows may follow.
pub(crate) fn passed_on(columns: &[Column]) -> Vec<Column> {
    columns.iter().map(|column| Column { role: column.role.without_window(), ..column.clone() }).collect()
}
