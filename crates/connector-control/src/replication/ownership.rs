//! Records in the comment of a target that Weir has created it, and for which table. The record thus outlives the job and
//! the cluster.
//!
//! Invariant: a target that a replication of another table has written has no mark.

use weir_connector_kinds::replication::{ReplicatedTable, source_dialect};
use weir_database_client::{Dialect, Session, TableName};
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

const PREFIX: &str = "Replicated by Weir from ";

/// The marks for the tables of one source.
pub(super) struct OwnerMarks {
    database: String,
}

impl OwnerMarks {
    pub(super) fn of(source: &ConnectorSpec) -> Self {
        let [host, port, database] =
            ["hostname", "port", "database-name"].map(|key| source.text(key).unwrap_or_default());
        // In MySQL, the database is the table's schema, and this option differs between the sources of a job.
        let has_schemas = source_dialect(source).is_ok_and(|(it, _)| it == Dialect::Postgres);
        Self { database: if has_schemas { format!("{host}:{port}/{database}") } else { format!("{host}:{port}") } }
    }

    pub(super) fn mark(&self, table: &ReplicatedTable) -> String {
        format!("{PREFIX}{}/{}", self.database, table.qualified_name())
    }

    /// Returns the statement that marks the target `name`.
    pub(super) fn statement(&self, dialect: Dialect, table: &ReplicatedTable, name: &str) -> String {
        comment_statement(dialect, name, &self.mark(table))
    }

    /// Extends a `CREATE TABLE`, so that the target never exists without its mark.
    pub(super) fn marked_creation(
        &self,
        dialect: Dialect,
        table: &ReplicatedTable,
        name: &str,
        create: &str,
    ) -> String {
        match dialect {
            Dialect::Postgres => format!("{create}; {}", self.statement(dialect, table, name)),
            Dialect::MySql => format!("{create} COMMENT = {}", dialect.literal(&self.mark(table))),
        }
    }

    pub(super) async fn is_marked(
        &self,
        session: &mut Session,
        table: &ReplicatedTable,
        target: &TableName,
    ) -> Result<bool> {
        Ok(comment(session, target).await? == self.mark(table))
    }

    /// Removes the mark of another table, whose replication could otherwise delete the rows of this one.
    pub(super) async fn remove_foreign(
        &self,
        session: &mut Session,
        table: &ReplicatedTable,
        target: &TableName,
    ) -> Result<()> {
        let found = comment(session, target).await?;
        if !found.starts_with(PREFIX) || found == self.mark(table) {
            return Ok(());
        }
        let dialect = session.dialect();
        let removed = session.execute(&comment_statement(dialect, &dialect.quote_table(target), "")).await;
        removed.map_err(|error| {
            error.with_hint("Weir has created this table for another source. To share it, remove its comment.")
        })
    }
}

fn comment_statement(dialect: Dialect, name: &str, text: &str) -> String {
    match dialect {
        Dialect::Postgres => format!("COMMENT ON TABLE {name} IS {}", dialect.literal(text)),
        Dialect::MySql => format!("ALTER TABLE {name} COMMENT = {}", dialect.literal(text)),
    }
}

/// Returns the comment of a table. It is empty if the table has none, or does not exist.
async fn comment(session: &mut Session, table: &TableName) -> Result<String> {
    let dialect = session.dialect();
    let query = match dialect {
        Dialect::Postgres => {
            format!("SELECT obj_description(to_regclass({}), 'pg_class')", dialect.literal(&dialect.quote_table(table)))
        }
        Dialect::MySql => format!(
            "SELECT TABLE_COMMENT FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
            table.schema.as_deref().map_or("DATABASE()".to_owned(), |schema| dialect.literal(schema)),
            dialect.literal(&table.name)
        ),
    };
    Ok(session.strings(&query).await?.concat())
}
