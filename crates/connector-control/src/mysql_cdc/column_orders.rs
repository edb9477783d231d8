//! The order of the columns of MySQL tables at one position of the binlog. This file does no I/O.
//!
//! By default, rows in the binlog have no column names, and the server knows only the present order. A source therefore
//! stores the order with its position, and applies each DDL statement to it. If a statement does not fit the stored order,
//! the table is forgotten, and its rows are accepted only while its [fingerprint](super::fingerprint) is unchanged.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_database_client::TableName;

use super::table::TableSchema;

/// The part of a split's state that the orders may take up.
const ENCODED_BYTES_MAX: usize = 20 << 10;

/// A clause of `ALTER TABLE` that concerns a column. Names are in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnEdit {
    /// The name before the statement, or `None` if the column is added.
    pub old: Option<String>,
    /// The name after the statement, or `None` if the column is dropped.
    pub new: Option<String>,
    /// The place that the clause names.
    pub place: Option<ColumnPlace>,
    /// Whether the clause has `IF EXISTS` or `IF NOT EXISTS`.
    pub is_conditional: bool,
}

/// The place of a column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ColumnPlace {
    /// `FIRST`.
    First,
    /// `AFTER` the column that has this name once the statement has renamed it.
    After(String),
}

/// The effect of a DDL statement on the columns of one table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OrderChange {
    /// The table is created with these columns.
    Define(Vec<String>),
    /// The table gets the columns of another one, through `LIKE` or a rename.
    CopyFrom(TableName),
    /// The table is altered.
    Edit(Vec<ColumnEdit>),
    /// The table is dropped or renamed.
    Remove,
}

/// The lower-case names of the columns of each table whose order is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnOrders(BTreeMap<TableName, Vec<String>>);

/// The stored form, which lists the databases and names of the tables that share an order.
type SharedOrder = (Vec<String>, Vec<(Option<String>, String)>);

impl ColumnOrders {
    /// Returns the present orders of tables.
    pub fn of<'a>(tables: impl IntoIterator<Item = &'a TableSchema>) -> Self {
        Self(tables.into_iter().map(|table| (table.name.clone(), table.column_names.clone())).collect())
    }

    /// Decodes the schema of a position. No order is known if the position has none.
    pub fn decode(bytes: &[u8]) -> Self {
        let mut orders = Self::default();
        for (columns, tables) in serde_json::from_slice::<Vec<SharedOrder>>(bytes).unwrap_or_default() {
            orders.0.extend(tables.into_iter().map(|(schema, name)| (TableName { schema, name }, columns.clone())));
        }
        orders
    }

    /// Encodes the schema of a position. The result is empty if it would be too large.
    pub fn encode(&self) -> Arc<[u8]> {
        let mut shared = BTreeMap::<_, Vec<_>>::new();
        for (table, columns) in &self.0 {
            shared.entry(columns).or_default().push((&table.schema, &table.name));
        }
        let bytes = serde_json::to_vec(&Vec::from_iter(shared)).ok();
        bytes.filter(|bytes| bytes.len() <= ENCODED_BYTES_MAX).unwrap_or_default().into()
    }

    /// Returns the columns of a table.
    pub fn get(&self, table: &TableName) -> Option<&[String]> {
        self.0.get(table).map(Vec::as_slice)
    }

    /// Applies a change to a table. An empty name stands for all tables of a database, which are removed.
    pub fn apply(&mut self, table: &TableName, change: &OrderChange) {
        if table.name.is_empty() {
            return self.0.retain(|known, _| known.schema != table.schema);
        }
        let before = self.0.remove(table);
        if before.is_none() {
            // Some servers accept any letter case for a name.
            let name = table.to_string();
            self.0.retain(|known, _| !known.to_string().eq_ignore_ascii_case(&name));
        }
        let after = match change {
            OrderChange::Define(columns) => Some(columns.clone()),
            OrderChange::CopyFrom(other) => self.get(other).map(<[String]>::to_vec),
            OrderChange::Edit(edits) => before.and_then(|before| edited(&before, edits)),
            OrderChange::Remove => None,
        };
        self.0.extend(after.map(|columns| (table.clone(), columns)));
    }
}

/// Follows the server, which first drops and renames all columns at once, and then places them clause by clause.
fn edited(before: &[String], edits: &[ColumnEdit]) -> Option<Vec<String>> {
    let edit_of = |name: &String| edits.iter().find(|edit| edit.old.as_ref() == Some(name));
    let new_name = |name| edit_of(name).map_or(Some(name), |edit| edit.new.as_ref());
    let mut columns: Vec<String> = before.iter().filter_map(new_name).cloned().collect();
    for ColumnEdit { old, new, place, is_conditional } in edits {
        let applies = match (old, new) {
            (Some(old), _) => before.contains(old),
            (None, Some(new)) => !(columns.contains(new) || (*is_conditional && before.contains(new))),
            (None, None) => false,
        };
        match new {
            _ if !applies && !is_conditional => return None,
            Some(new) if applies && (old.is_none() || place.is_some()) => {
                columns.retain(|column| column != new);
                let index = match place {
                    None => columns.len(),
                    Some(ColumnPlace::First) => 0,
                    Some(ColumnPlace::After(other)) => columns.iter().position(|column| column == other)? + 1,
                };
                columns.insert(index, new.clone());
            }
            _ => {}
        }
    }
    Some(columns)
}
