//! Creates and alters the targets of a replication. Every step can be repeated, because it starts from the target as it is.
//!
//! Invariant: only an object that the job has [retired](Replication::retired) is dropped or renamed.

use weir_connector_kinds::replication::{
    ReplicatedColumn, ReplicatedTable, Replication, RetiredObject, SchemaChangeBehavior, TargetKind,
};
use weir_database_client::{Dialect, Session, TableDescription, TableName};
use weir_types::graph::ConnectorSpec;
use weir_types::ids::truncated;
use weir_types::{Code, Error, Result};

use super::discovery;
use super::types::{can_hold, definition, described};

/// A long query in the target must not make all others queue behind an ALTER TABLE.
const LOCK_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);
/// The length of a name that leaves room for the suffix of a renamed object.
const RENAMED_BYTES_MAX: usize = 40;

/// Gives the target all tables and columns of `plan`. `running` has the tables that the job writes already. The objects that
/// the plan writes again are removed from its retired ones.
///
/// # Errors
/// `INVALID_ARGUMENT` if a target would be replicated itself, or the error of the target.
pub async fn prepare_targets(
    (source, target): (&ConnectorSpec, &ConnectorSpec),
    plan: &mut Replication,
    running: &[ReplicatedTable],
) -> Result<()> {
    let is_running = |table: &ReplicatedTable| {
        running.iter().any(|old| old.qualified_name() == table.qualified_name() && old.columns == table.columns)
    };
    let tables: Vec<_> = plan.tables.iter().filter(|table| !is_running(table)).cloned().collect();
    let names: Vec<String> = tables.iter().map(|table| plan.target_of(table)).collect::<Result<_>>()?;
    if plan.discovery.target == TargetKind::Topics {
        plan.retired.clear();
        return crate::kafka::topics::create(target, &names).await;
    }
    let mut database = TargetDatabase::connect(target, plan.behavior).await?;
    database.check_outside_source(source, plan, &names).await?;
    for (table, name) in tables.iter().zip(names) {
        let (returning, others) = std::mem::take(&mut plan.retired).into_iter().partition(|retired| {
            retired.target == name && retired.column.as_ref().is_none_or(|column| table.column(column).is_some())
        });
        plan.retired = others;
        let returning: Vec<RetiredObject> = returning;
        database.prepare(table, &name, &returning).await.map_err(|error| Error {
            message: format!(
                "could not prepare the target {name} of table {}: {}",
                table.qualified_name(),
                error.message
            ),
            ..error
        })?;
    }
    database.session.close();
    Ok(())
}

/// Drops the retired objects of a plan whose behaviour demands it. No running version may write them.
///
/// # Errors
/// The error of the target.
pub async fn drop_retired(target: &ConnectorSpec, plan: &Replication) -> Result<()> {
    if !plan.behavior.drops() || plan.retired.is_empty() || plan.discovery.target == TargetKind::Topics {
        return Ok(());
    }
    let mut database = TargetDatabase::connect(target, plan.behavior).await?;
    for retired in &plan.retired {
        let Some(table) = database.describe(&retired.target).await? else { continue };
        if retired.column.as_ref().is_none_or(|column| table.column(column).is_ok()) {
            database.try_drop(&retired.target, retired.column.as_deref()).await?;
        }
    }
    database.session.close();
    Ok(())
}

struct TargetDatabase {
    session: Session,
    dialect: Dialect,
    behavior: SchemaChangeBehavior,
}

impl TargetDatabase {
    async fn connect(target: &ConnectorSpec, behavior: SchemaChangeBehavior) -> Result<Self> {
        let mut session = crate::jdbc::connect(target).await?;
        session.limit_lock_waits(LOCK_TIMEOUT).await?;
        Ok(Self { dialect: session.dialect(), session, behavior })
    }

    /// Rejects targets that the source's patterns select, whose copies would be copied without end.
    async fn check_outside_source(
        &mut self,
        source: &ConnectorSpec,
        plan: &Replication,
        names: &[String],
    ) -> Result<()> {
        let mut other = discovery::connect(source).await?;
        let (server, schema) = match self.dialect {
            Dialect::Postgres => (
                "SELECT concat(extract(epoch FROM pg_postmaster_start_time()), current_database())",
                "SELECT current_schema()",
            ),
            Dialect::MySql => ("SELECT CONCAT(@@hostname, @@port, @@datadir)", "SELECT DATABASE()"),
        };
        let is_same =
            other.dialect() == self.dialect && other.strings(server).await? == self.session.strings(server).await?;
        other.close();
        let default_schema = self.session.strings(schema).await?.concat();
        let is_selected = plan.discovery.filter()?;
        for name in names.iter().filter(|_| is_same) {
            let TableName { schema, name: table } = self.dialect.parse_table(name)?;
            if is_selected(schema.as_deref().unwrap_or(&default_schema), &table) {
                return Err(Error::invalid(format!("the target {name} is among the tables that the job replicates"))
                    .with_hint(
                        "Write to another database or schema, for example with 'table-name' = 'copy.{table}'.",
                    ));
            }
        }
        Ok(())
    }

    async fn describe(&mut self, name: &str) -> Result<Option<TableDescription>> {
        match self.session.describe(&self.dialect.parse_table(name)?).await {
            Err(error) if error.code == Code::NotFound => Ok(None),
            described => described.map(Some),
        }
    }

    async fn prepare(&mut self, table: &ReplicatedTable, name: &str, returning: &[RetiredObject]) -> Result<()> {
        let Some(existing) = self.describe(name).await? else { return self.create(table, name).await };
        if returning.iter().any(|retired| retired.column.is_none()) {
            self.set_aside(&existing, None).await?;
            return self.create(table, name).await;
        }
        for column in table.columns.iter().filter(|_| self.behavior != SchemaChangeBehavior::Ignore).collect::<Vec<_>>()
        {
            let is_key = table.key.contains(&column.name);
            let wanted = described(self.dialect, column);
            // In PostgreSQL, a column that differs in case is another one.
            let found = existing
                .column(&column.name)
                .ok()
                .filter(|found| found.name == column.name || table.column(&found.name).is_none());
            match found {
                Some(found) if can_hold(found, &wanted) => continue,
                Some(found) if can_hold(&wanted, found) => {
                    self.widen(name, &ReplicatedColumn { name: found.name.clone(), ..column.clone() }, is_key).await?;
                    continue;
                }
                Some(found) if returning.iter().any(|retired| retired.column.as_ref() == Some(&column.name)) => {
                    self.set_aside(&existing, Some(&found.name)).await?;
                }
                // The owner of the target has chosen this type, and the sink checks whether it can write it.
                Some(_) => continue,
                None => {}
            }
            self.session
                .execute(&format!("ALTER TABLE {name} ADD COLUMN {}", definition(self.dialect, column, false)))
                .await?;
        }
        Ok(())
    }

    async fn create(&mut self, table: &ReplicatedTable, name: &str) -> Result<()> {
        let dialect = self.dialect;
        if let Some(schema) = dialect.parse_table(name)?.schema {
            // Even with IF NOT EXISTS, CREATE SCHEMA needs a privilege.
            let lookup = format!(
                "SELECT schema_name FROM information_schema.schemata WHERE schema_name = {}",
                dialect.literal(&schema)
            );
            if self.session.strings(&lookup).await?.is_empty() {
                self.session.execute(&format!("CREATE SCHEMA IF NOT EXISTS {}", dialect.quote(&schema))).await?;
            }
        }
        let columns = table.columns.iter().map(|column| definition(dialect, column, table.key.contains(&column.name)));
        let columns = columns.collect::<Vec<_>>().join(", ");
        let key = dialect.quote_list(&table.key);
        self.session.execute(&format!("CREATE TABLE IF NOT EXISTS {name} ({columns}, PRIMARY KEY ({key}))")).await
    }

    async fn widen(&mut self, table: &str, column: &ReplicatedColumn, is_key: bool) -> Result<()> {
        let change = match self.dialect {
            Dialect::Postgres => {
                format!("ALTER COLUMN {} TYPE {}", self.dialect.quote(&column.name), column.target_type)
            }
            Dialect::MySql => format!("MODIFY COLUMN {}", definition(self.dialect, column, is_key)),
        };
        self.try_execute(&format!("ALTER TABLE {table} {change}")).await.map(drop)
    }

    /// Frees the name of a retired table or column, and keeps its data unless the behaviour drops it.
    async fn set_aside(&mut self, table: &TableDescription, column: Option<&str>) -> Result<()> {
        let dialect = self.dialect;
        let name = dialect.quote_table(&table.name);
        if self.behavior.drops() && self.try_drop(&name, column).await? {
            return Ok(());
        }
        let suffix = chrono::Utc::now().format("%Y%m%d_%H%M%S");
        let renamed = |name: &str| format!("{}_until_{suffix}", truncated(name, RENAMED_BYTES_MAX));
        let change = match (column, dialect) {
            (Some(column), _) => {
                format!("RENAME COLUMN {} TO {}", dialect.quote(column), dialect.quote(&renamed(column)))
            }
            (None, Dialect::Postgres) => format!("RENAME TO {}", dialect.quote(&renamed(&table.name.name))),
            (None, Dialect::MySql) => {
                format!(
                    "RENAME TO {}",
                    dialect.quote_table(&TableName { name: renamed(&table.name.name), ..table.name.clone() })
                )
            }
        };
        self.session.execute(&format!("ALTER TABLE {name} {change}")).await
    }

    async fn try_drop(&mut self, table: &str, column: Option<&str>) -> Result<bool> {
        let statement = match column {
            Some(column) => format!("ALTER TABLE {table} DROP COLUMN {}", self.dialect.quote(column)),
            None => format!("DROP TABLE {table}"),
        };
        self.try_execute(&statement).await
    }

    /// Runs a statement whose rejection `try_evolve` tolerates. Returns whether it has succeeded.
    async fn try_execute(&mut self, statement: &str) -> Result<bool> {
        match self.session.execute(statement).await {
            Err(error) if self.behavior == SchemaChangeBehavior::TryEvolve && !error.code.is_retryable() => {
                tracing::warn!(statement, %error, "the target of a replication has rejected a schema change");
                Ok(false)
            }
            executed => executed.map(|()| true),
        }
    }
}
