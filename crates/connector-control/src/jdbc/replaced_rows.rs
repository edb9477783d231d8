//! Applies changes whose rows exchange unique values in an unknown order, by deleting these rows and inserting them again.
//!
//! Such a delete must not reach the children of a row. A foreign key with an `ON DELETE` action is therefore dropped, and created
//! again in the same transaction. That locks and scans its table, so this method is used only by a replication whose table
//! would otherwise be [parked](super::parking).

use std::collections::{BTreeMap, BTreeSet};

use weir_database_client::{Dialect, Session, TableName};
use weir_types::{Code, Error, Result};

use super::joint_changes::{
    LinkedChanges, attempt, can_be_joined, in_one_statement, is_conflict, simultaneous, would_cascade_wrongly,
};
use super::staged_changes::names;

/// The statements that drop a foreign key, and those that create it again.
struct Suspension {
    drop: String,
    restoration: String,
}

/// Applies all changes of `tables`, or else none. Returns the reason for a rejection, which is `conflict` if this method is of no use.
/// The rows of the `required` targets are replaced even if they do not conflict, so that no action reaches their children.
pub(super) async fn apply(
    session: &mut Session,
    tables: &[&LinkedChanges<'_>],
    required: &BTreeSet<TableName>,
    conflict: Error,
) -> Result<Option<Error>> {
    if !can_be_joined(tables) {
        return Ok(Some(conflict));
    }
    let mut replacements = BTreeMap::new();
    let mut suspensions = Vec::new();
    let mut others = Vec::new();
    for (index, table) in tables.iter().enumerate() {
        let target = table.changes.target();
        if !required.contains(&target) && (!table.is_keyed() || find_conflict(session, table.write()).await?.is_none())
        {
            others.push(*table);
            continue;
        }
        let staged = names(table.changes.columns);
        let columns = session.describe(&target).await?.columns;
        let kept = names(columns.iter().filter(|column| !column.is_generated && !staged.contains(&column.name)));
        let parts = table.changes.replacement(&format!("weir_replaced_{index}"), &kept);
        // A conflict with a row that has no change remains, and must not lock any table.
        if let Some(error) = find_conflict(session, in_one_statement(&parts)).await? {
            return Ok(Some(error));
        }
        suspensions.extend(acting_keys(session, &target).await?);
        replacements.insert(target, parts);
    }
    if replacements.is_empty() || would_cascade_wrongly(session, &others).await? {
        return Ok(Some(conflict));
    }
    let mut statements: Vec<String> = suspensions.iter().map(|suspension| suspension.drop.clone()).collect();
    statements.extend(simultaneous(tables, &replacements));
    // A table with pending checks cannot be altered.
    statements.push("SET CONSTRAINTS ALL IMMEDIATE".to_owned());
    statements.extend(suspensions.into_iter().map(|suspension| suspension.restoration));
    let rejection = attempt(session, &statements).await?;
    // Only the owner of a table can drop its foreign keys.
    Ok(rejection.map(|error| if error.code == Code::PermissionDenied { conflict } else { error }))
}

/// Returns the violation of a unique key that a statement would cause. PostgreSQL finds it before it follows any foreign key.
async fn find_conflict(session: &mut Session, statement: String) -> Result<Option<Error>> {
    session.execute("SAVEPOINT weir_probe").await?;
    let rejection = attempt(session, &[statement]).await?;
    session.execute("ROLLBACK TO SAVEPOINT weir_probe; RELEASE SAVEPOINT weir_probe").await?;
    Ok(rejection.filter(is_conflict))
}

/// Returns the foreign keys that do not accept the delete of a row of `parent` even if the same statement inserts it again.
async fn acting_keys(session: &mut Session, parent: &TableName) -> Result<Vec<Suspension>> {
    let query = format!(
        "SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname),
            format('ALTER TABLE %1$s ADD CONSTRAINT %2$I %3$s; COMMENT ON CONSTRAINT %2$I ON %1$s IS %4$L',
                conrelid::regclass, conname, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint'))
         FROM pg_constraint WHERE contype = 'f' AND confdeltype <> 'a' AND conparentid = 0 AND (confrelid = to_regclass({0})
            OR confrelid IN (SELECT relid FROM pg_partition_tree(to_regclass({0})))) ORDER BY oid",
        Dialect::Postgres.literal(&Dialect::Postgres.quote_table(parent))
    );
    let rows = session.text_rows(&query).await?.into_iter().filter_map(|row| <[String; 2]>::try_from(row).ok());
    Ok(rows.map(|[drop, restoration]| Suspension { drop, restoration }).collect())
}
