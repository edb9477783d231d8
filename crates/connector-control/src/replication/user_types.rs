//! Keeps enums, domains and the types of extensions between PostgreSQL databases. Weir creates no type, so a column keeps its
//! type only if the target has one of that name.

use std::collections::BTreeMap;

use weir_connector_kinds::replication::{ReplicatedTable, UserType};
use weir_database_client::{Dialect, Session, TableName};
use weir_types::{Code, Result};

/// Returns the user-defined types of the replicated columns of a source's table.
pub(super) async fn of(source: &mut Session, table: &ReplicatedTable) -> Result<BTreeMap<String, UserType>> {
    let name = Dialect::Postgres.quote_table(&TableName::new(&table.schema, &table.name));
    let query = format!(
        "SELECT attname, format_type(atttypid, atttypmod), (SELECT json_agg(enumlabel ORDER BY enumsortorder)
            FROM pg_enum WHERE enumtypid IN (t.oid, typelem, typbasetype))
         FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
         WHERE attrelid = to_regclass({}) AND attnum > 0 AND typnamespace <> 'pg_catalog'::regnamespace",
        Dialect::Postgres.literal(&name)
    );
    let mut types = BTreeMap::new();
    for row in source.text_rows(&query).await? {
        if let Ok([column, name, labels]) = <[String; 3]>::try_from(row)
            && table.column(&column).is_some()
        {
            types.insert(column, UserType { name, labels: serde_json::from_str(&labels).unwrap_or_default() });
        }
    }
    Ok(types)
}

/// Returns whether a target's user can use a type of this name.
pub(super) async fn exists(target: &mut Session, user_type: &UserType) -> Result<bool> {
    let query = format!("SELECT to_regtype({})::text", Dialect::Postgres.literal(&user_type.name));
    match target.strings(&query).await {
        Err(error) if error.code == Code::PermissionDenied => Ok(false),
        found => Ok(!found?.is_empty()),
    }
}

/// Adds the missing labels to the enum of a target's column, if the column has one.
pub(super) async fn add_labels(target: &mut Session, (table, column): (&str, &str), wanted: &UserType) -> Result<()> {
    let literal = |text: &str| Dialect::Postgres.literal(text);
    let query = format!(
        "SELECT enumtypid::regtype::text, enumlabel FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
         JOIN pg_enum ON enumtypid IN (t.oid, typelem, typbasetype) WHERE attrelid = to_regclass({}) AND attname = {}",
        literal(table),
        literal(column)
    );
    let rows = target.text_rows(&query).await?;
    let Some(name) = rows.first().and_then(|row| row.first()) else { return Ok(()) };
    // The successor of each label exists by the time it is added, so the labels sort as in the source.
    for (index, label) in wanted.labels.iter().enumerate().rev() {
        if rows.iter().all(|row| row.get(1) != Some(label)) {
            let place =
                wanted.labels.get(index + 1).map(|next| format!("BEFORE {}", literal(next))).unwrap_or_default();
            let statement = format!("ALTER TYPE {name} ADD VALUE IF NOT EXISTS {} {place}", literal(label));
            let added = target.execute(&statement).await;
            added.map_err(|error| error.with_hint(format!("Have the owner of the target's type run: {statement}")))?;
        }
    }
    Ok(())
}
