//! Examines the source tables of a replication, and releases those that it has left.

use weir_connector_kinds::postgres_cdc::{owns_publication, publication};
use weir_connector_kinds::replication::{ReplicatedTable, Replication, source_dialect};
use weir_database_client::{Dialect, Session, TableName};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::discovery::connect;

/// Rejects a table whose columns the user may not read. A lock is no obstacle, because the copy waits for it.
pub(super) async fn check_readable(source: &mut Session, table: &ReplicatedTable) -> Result<()> {
    let dialect = source.dialect();
    let name = dialect.quote_table(&TableName::new(&table.schema, &table.name));
    let columns: Vec<String> = table.columns.iter().map(|column| column.name.clone()).collect();
    match source.execute(&format!("SELECT {} FROM {name} LIMIT 0", dialect.quote_list(&columns))).await {
        Err(error) if error.code == Code::PermissionDenied => {
            Err(error.with_hint(format!("Grant SELECT on {name} to the source's user.")))
        }
        Err(error) if error.code == Code::Unavailable => Err(error),
        Err(_) | Ok(()) => Ok(()),
    }
}

/// Returns the replicated columns that accept NULL.
pub(super) async fn nullable_columns(source: &mut Session, table: &ReplicatedTable) -> Result<Vec<String>> {
    let columns = source.describe(&TableName::new(&table.schema, &table.name)).await?.columns.into_iter();
    Ok(columns.filter(|it| it.is_nullable && table.column(&it.name).is_some()).map(|it| it.name).collect())
}

pub(super) async fn has_rows(source: &mut Session, table: &ReplicatedTable) -> Result<bool> {
    let name = source.dialect().quote_table(&TableName::new(&table.schema, &table.name));
    Ok(!source.strings(&format!("SELECT '' FROM {name} LIMIT 1")).await?.is_empty())
}

/// Returns whether a table was dropped or has another key. A table also leaves a job if it loses its key or a privilege.
pub(super) async fn is_replaced(source: &mut Session, table: &ReplicatedTable) -> Result<bool> {
    let name = TableName::new(&table.schema, &table.name);
    // MySQL's catalog hides the tables that the user may not read, whereas a query is denied.
    let probe = format!("SELECT 1 FROM {} LIMIT 0", source.dialect().quote_table(&name));
    match source.strings(&probe).await {
        Err(error) if error.code.is_retryable() => return Err(error),
        Err(error) => return Ok(error.code == Code::NotFound),
        Ok(_) => {}
    }
    let found = source.describe(&name).await?;
    let keeps_type = |part: &String| {
        table.column(part).zip(found.column(part).ok()).is_some_and(|(old, new)| old.source_type == new.type_name)
    };
    Ok(!found.replication_key.is_empty() && (found.replication_key != table.key || !table.key.iter().all(keeps_type)))
}

/// Removes from the job's own publication the tables that it no longer selects, and those that have lost their replica
/// identity. PostgreSQL rejects the updates of the latter until then.
///
/// # Errors
/// The error of the source.
pub async fn unpublish_unused(source: &ConnectorSpec, plan: &Replication) -> Result<()> {
    let (dialect, _) = source_dialect(source)?;
    if dialect != Dialect::Postgres || !owns_publication(source) {
        return Ok(());
    }
    let publication = publication(source)?;
    let published = format!(
        "SELECT nspname, relname, relreplident = 'f' OR EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid
            AND (indisreplident OR indisprimary AND relreplident = 'd'))
         FROM pg_publication p JOIN pg_publication_rel ON prpubid = p.oid
         JOIN pg_class c ON c.oid = prrelid JOIN pg_namespace n ON n.oid = relnamespace
         WHERE pubname = {}",
        dialect.literal(&publication)
    );
    let is_selected = plan.discovery.filter()?;
    let mut session = connect(source).await?;
    for row in session.text_rows(&published).await? {
        if let [schema, name, has_identity] = row.as_slice()
            && (has_identity == "f" || !is_selected(schema, name))
            && plan.tables.iter().all(|table| table.schema != *schema || table.name != *name)
        {
            let table = dialect.quote_table(&TableName::new(schema, name));
            let statement = format!("ALTER PUBLICATION {} DROP TABLE ONLY {table}", dialect.quote(&publication));
            match session.execute(&statement).await {
                // Such a table only costs the time to decode its changes.
                Err(error) if error.code == Code::PermissionDenied && has_identity == "t" => {}
                Err(error) if has_identity == "f" => {
                    let message = format!("PostgreSQL rejects the updates of table {table} while it is published");
                    let hint =
                        format!("Give the table a replica identity, or have the publication's owner run: {statement}");
                    return Err(Error { message, detail: Some(error.message.clone()), ..error }.with_hint(hint));
                }
                executed => executed?,
            }
        }
    }
    session.close();
    Ok(())
}
