//! Finds the changes of other tables that foreign keys can propagate to a captured table.
//!
//! Before MySQL 9.6, and in MariaDB, the binlog contains only the change of the parent row. It does not show whether that
//! row had children.

use std::collections::BTreeSet;

use weir_connector_control::mysql_cdc::server::{Connection, event_type as event};
use weir_connector_control::mysql_cdc::table;
use weir_connector_kinds::mysql_cdc::TableFilter;
use weir_database_client::{Dialect, TableName};
use weir_types::Result;

use super::statements::{self, Action};
use super::table_map::ParentFormat;
use super::values::ByteReader;

/// A kind of change to a table's rows.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Operation {
    Delete,
    /// An update of any of these columns.
    Update(Vec<String>),
}

/// A kind of change to a parent table that can reach a captured table.
#[derive(Clone)]
pub(super) struct Cascade {
    parent: TableName,
    operation: Operation,
    /// The indexes of the updated columns, or `None` if the user may not see the parent's columns.
    ordinals: Option<Vec<usize>>,
}

impl Cascade {
    pub(super) fn starts_at(&self, table: &TableName) -> bool {
        self.parent.to_string().eq_ignore_ascii_case(&table.to_string())
    }

    /// Returns whether a rows event of the parent may contain such a change.
    pub(super) fn is_triggered(&self, format: Option<&ParentFormat>, code: u8, rows: ByteReader<'_>) -> bool {
        match code {
            event::WRITE_ROWS | event::WRITE_ROWS_V1 => false,
            event::DELETE_ROWS | event::DELETE_ROWS_V1 => self.operation == Operation::Delete,
            _ if self.operation == Operation::Delete => false,
            _ => format
                .zip(self.ordinals.as_deref())
                .and_then(|(format, ordinals)| format.updates_any(ordinals, code, rows))
                .unwrap_or(true),
        }
    }
}

/// Returns the cascades that reach the captured tables, directly or through tables that the user may read.
pub(super) async fn load(connection: &mut Connection, filter: &TableFilter) -> Result<Vec<Cascade>> {
    if connection.variable("innodb_native_foreign_keys") == "OFF" {
        return Ok(Vec::new());
    }
    // Each table is paired with the operation that matters. For a captured table, all of them do.
    let mut pending: Vec<(TableName, Option<Operation>)> =
        table::list(connection, filter).await?.into_iter().map(|name| (name, None)).collect();
    let mut found = BTreeSet::new();
    while let Some((child, relevant)) = pending.pop() {
        let Some([_, definition]) = show(connection, "CREATE TABLE", &child).await?.pop() else { continue };
        for key in statements::foreign_keys(child.schema.as_deref().unwrap_or_default(), &definition) {
            let (deletes_matter, updates_matter) = match &relevant {
                None => (true, true),
                Some(Operation::Delete) => (true, false),
                Some(Operation::Update(columns)) => (false, columns.iter().any(|name| key.columns.contains(name))),
            };
            let follows_delete = match key.on_delete {
                Action::Restrict => false,
                Action::Cascade => deletes_matter,
                Action::SetNull => updates_matter,
            };
            let follows_update = key.on_update != Action::Restrict && updates_matter;
            for (follows, operation) in
                [(follows_delete, Operation::Delete), (follows_update, Operation::Update(key.referenced))]
            {
                if follows && found.insert((key.parent.clone(), operation.clone())) {
                    pending.push((key.parent.clone(), Some(operation)));
                }
            }
        }
    }
    let mut cascades = Vec::new();
    for (parent, operation) in found {
        let mut ordinals = None;
        // SHOW CREATE TABLE fails if privileges hide a column, which would shift the others.
        if let Operation::Update(names) = &operation
            && !show(connection, "CREATE TABLE", &parent).await?.is_empty()
        {
            let columns = show(connection, "COLUMNS FROM", &parent).await?;
            ordinals = names
                .iter()
                .map(|name| columns.iter().position(|[column, _]| column.to_lowercase() == *name))
                .collect();
        }
        cascades.push(Cascade { parent, operation, ordinals });
    }
    Ok(cascades)
}

/// Returns the tables that the foreign keys of the captured tables reference.
pub(super) async fn parents(connection: &mut Connection, filter: &TableFilter) -> Result<Vec<TableName>> {
    let mut parents = Vec::new();
    for child in table::list(connection, filter).await? {
        for [_, definition] in show(connection, "CREATE TABLE", &child).await? {
            let keys = statements::foreign_keys(child.schema.as_deref().unwrap_or_default(), &definition);
            parents.extend(keys.into_iter().map(|key| key.parent));
        }
    }
    Ok(parents)
}

/// Runs a `SHOW` statement. The result is empty if the table has been dropped, or the user may not read it.
async fn show(connection: &mut Connection, subject: &str, table: &TableName) -> Result<Vec<[String; 2]>> {
    match connection.rows(&format!("SHOW {subject} {}", Dialect::MySql.quote_table(table))).await {
        Err(error) if !error.code.is_retryable() => Ok(Vec::new()),
        result => result,
    }
}
