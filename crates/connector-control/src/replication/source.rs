//! Examines and releases the source tables that a replication has left.

use weir_connector_kinds::postgres_cdc::{owns_publication, publication};
use weir_connector_kinds::replication::{ReplicatedTable, Replication, source_dialect};
use weir_database_client::{Dialect, Session, TableName};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Result};

use super::discovery::connect;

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
    Ok(!found.primary_key.is_empty() && (found.primary_key != table.key || !table.key.iter().all(keeps_type)))
}

/// Removes from the job's own publication the tables that have lost their keys. PostgreSQL rejects their updates until then.
///
/// # Errors
/// The error of the source.
pub async fn unpublish_keyless(source: &ConnectorSpec, plan: &Replication) -> Result<()> {
    let (dialect, _) = source_dialect(source)?;
    if dialect != Dialect::Postgres || !owns_publication(source) {
        return Ok(());
    }
    let publication = publication(source)?;
    let keyless = format!(
        "SELECT nspname, relname FROM pg_publication p JOIN pg_publication_rel ON prpubid = p.oid
         JOIN pg_class c ON c.oid = prrelid JOIN pg_namespace n ON n.oid = relnamespace
         WHERE pubname = {} AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary)",
        dialect.literal(&publication)
    );
    let mut session = connect(source).await?;
    for row in session.text_rows(&keyless).await? {
        if let [schema, name] = row.as_slice()
            && plan.tables.iter().all(|table| table.schema != *schema || table.name != *name)
        {
            let table = dialect.quote_table(&TableName::new(schema, name));
            session
                .execute(&format!("ALTER PUBLICATION {} DROP TABLE ONLY {table}", dialect.quote(&publication)))
                .await?;
        }
    }
    session.close();
    Ok(())
}
