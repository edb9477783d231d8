//! The catalog that keeps the location of each table's metadata in PostgreSQL or MySQL, in the tables of Iceberg's `JdbcCatalog`.

use parking_lot::Mutex;
use weir_connector_kinds::iceberg::{CATALOG_NAME, TableName, catalog_database};
use weir_database_client::{ConnectionSettings, Session};
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::metadata_files::{Warehouse, encode, successor};
use super::{Catalog, Commit, Outcome, StoredTable, wait};
use crate::Table;
use crate::metadata::TableMetadata;

const TABLES: [(&str, &str); 2] = [
    (
        "iceberg_tables",
        "catalog_name VARCHAR(255) NOT NULL, table_namespace VARCHAR(255) NOT NULL, table_name VARCHAR(255) NOT NULL, \
         metadata_location VARCHAR(1000), previous_metadata_location VARCHAR(1000), iceberg_type VARCHAR(5), \
         PRIMARY KEY (catalog_name, table_namespace, table_name)",
    ),
    (
        "iceberg_namespace_properties",
        "catalog_name VARCHAR(255) NOT NULL, namespace VARCHAR(255) NOT NULL, property_key VARCHAR(255) NOT NULL, \
         property_value VARCHAR(1000), PRIMARY KEY (catalog_name, namespace, property_key)",
    ),
];

pub(super) struct JdbcCatalog {
    name: String,
    warehouse: Warehouse,
    settings: ConnectionSettings,
    session: Mutex<Option<Session>>,
}

impl JdbcCatalog {
    pub(super) fn new(table: &ConnectorSpec) -> Result<Self> {
        Ok(Self {
            name: table.required(CATALOG_NAME)?.to_owned(),
            warehouse: Warehouse::of(table)?,
            settings: ConnectionSettings::from_url_options(&catalog_database(table))?,
            session: Mutex::new(None),
        })
    }

    /// Uses the connection. An error closes it, which also ends its transaction.
    fn with_session<T>(&self, work: impl AsyncFnOnce(&mut Session) -> Result<T>) -> Result<T> {
        let mut idle = self.session.lock();
        let kept = idle.take();
        let (session, result) = wait(async {
            let mut session = self.usable(kept).await?;
            let result = work(&mut session).await?;
            Ok((session, result))
        })?;
        *idle = Some(session);
        Ok(result)
    }

    async fn usable(&self, kept: Option<Session>) -> Result<Session> {
        if let Some(mut session) = kept
            && session.strings("SELECT ''").await.is_ok()
        {
            return Ok(session);
        }
        let mut session = Box::pin(Session::connect(&self.settings)).await?;
        for (name, columns) in TABLES {
            // Even with IF NOT EXISTS, the statement needs a privilege, and it fails in a race.
            let probe = format!("SELECT catalog_name FROM {name} LIMIT 0");
            if session.strings(&probe).await.is_err()
                && let Err(error) = session.execute(&format!("CREATE TABLE IF NOT EXISTS {name} ({columns})")).await
            {
                session.strings(&probe).await.map_err(|_| error)?;
            }
        }
        Ok(session)
    }

    fn literal(&self, value: &str) -> String {
        self.settings.dialect.literal(value)
    }

    fn query(&self, sql: &str) -> Result<Vec<String>> {
        self.with_session(async |session| session.strings(sql).await)
    }

    fn execute(&self, sql: &str) -> Result<()> {
        self.with_session(async |session| session.execute(sql).await)
    }

    /// Returns the condition that selects a table's row.
    fn row_of(&self, name: &TableName) -> String {
        let [catalog, database, table] = [&self.name, &name.database, &name.table].map(|it| self.literal(it));
        format!("catalog_name = {catalog} AND table_namespace = {database} AND table_name = {table}")
    }

    fn location_query(&self, name: &TableName) -> String {
        format!("SELECT metadata_location FROM iceberg_tables WHERE {}", self.row_of(name))
    }

    fn write_metadata(&self, version: u64, metadata: &TableMetadata) -> Result<String> {
        let (suffix, bytes) = encode(metadata)?;
        let path = format!("{}/{version:05}-{}{suffix}", metadata.directory("metadata"), uuid::Uuid::new_v4());
        self.warehouse.io.put(&path, &bytes).map(|()| path)
    }
}

impl Catalog for JdbcCatalog {
    fn databases(&self) -> Result<Vec<String>> {
        self.query(&format!(
            "SELECT table_namespace FROM iceberg_tables WHERE catalog_name = {0} \
             UNION SELECT namespace FROM iceberg_namespace_properties WHERE catalog_name = {0}",
            self.literal(&self.name)
        ))
    }

    fn create_database(&self, database: &str) -> Result<bool> {
        let exists = || Ok::<_, Error>(self.databases()?.iter().any(|name| name == database));
        if exists()? {
            return Ok(false);
        }
        let values = [&self.name, database, "exists", "true"].map(|it| self.literal(it)).join(", ");
        match self.execute(&format!("INSERT INTO iceberg_namespace_properties VALUES ({values})")) {
            Err(_) if exists()? => Ok(false),
            inserted => inserted.map(|()| true),
        }
    }

    fn drop_database(&self, database: &str) -> Result<bool> {
        let exists = self.databases()?.iter().any(|name| name == database);
        let [catalog, database] = [&self.name, database].map(|it| self.literal(it));
        let condition = format!("catalog_name = {catalog} AND namespace = {database}");
        self.execute(&format!("DELETE FROM iceberg_namespace_properties WHERE {condition}")).map(|()| exists)
    }

    fn tables(&self, database: &str) -> Result<Vec<String>> {
        let [catalog, database] = [&self.name, database].map(|it| self.literal(it));
        self.query(&format!(
            "SELECT table_name FROM iceberg_tables WHERE catalog_name = {catalog} AND table_namespace = {database}"
        ))
    }

    fn load(&self, name: &TableName) -> Result<Option<StoredTable>> {
        self.query(&self.location_query(name))?.pop().map(|path| self.warehouse.read(path)).transpose()
    }

    fn create_table(&self, name: &TableName, mut metadata: TableMetadata) -> Result<bool> {
        if metadata.location.is_empty() {
            metadata.location = self.warehouse.table_directory(name)?;
        }
        let path = self.write_metadata(0, &metadata)?;
        let values = [&self.name, &name.database, &name.table, &path].map(|it| self.literal(it)).join(", ");
        let columns = "catalog_name, table_namespace, table_name, metadata_location";
        let inserted = self.execute(&format!("INSERT INTO iceberg_tables ({columns}) VALUES ({values})"));
        match self.query(&self.location_query(name))?.pop() {
            Some(current) => Ok(inserted.is_ok() || current == path),
            None => inserted.map(|()| true),
        }
    }

    fn drop_table(&self, table: &Table) -> Result<()> {
        // A table whose manifests are damaged can still be dropped.
        let files = crate::maintenance::deletable_files(table).unwrap_or_default();
        self.execute(&format!("DELETE FROM iceberg_tables WHERE {}", self.row_of(&table.handle.name)))?;
        table.io.discard(files);
        Ok(())
    }

    fn rename_table(&self, from: &TableName, to: &TableName) -> Result<()> {
        let [database, table] = [&to.database, &to.table].map(|it| self.literal(it));
        let row = self.row_of(from);
        self.execute(&format!(
            "UPDATE iceberg_tables SET table_namespace = {database}, table_name = {table} WHERE {row}"
        ))
    }

    fn has_transactions(&self) -> Result<bool> {
        Ok(true)
    }

    fn commit(&self, commits: &[Commit<'_>]) -> Result<Outcome> {
        let mut replacements = Vec::new();
        let mut obsolete = Vec::new();
        for commit in commits {
            let (next, oldest) = successor(commit);
            let file = commit.base.metadata_location.rsplit('/').next().unwrap_or_default();
            let version = file.split('-').next().and_then(|number| number.parse::<u32>().ok()).unwrap_or(0);
            replacements.push((commit.base, self.write_metadata(u64::from(version) + 1, &next)?));
            obsolete.extend(oldest);
        }
        let outcome = self.with_session(async |session| {
            session.execute("BEGIN").await?;
            for (base, path) in &replacements {
                let [old, new] = [&base.metadata_location, path].map(|it| self.literal(it));
                let update = format!(
                    "UPDATE iceberg_tables SET metadata_location = {new}, previous_metadata_location = {old} \
                     WHERE {} AND metadata_location = {old}",
                    self.row_of(&base.handle.name)
                );
                session.execute(&update).await?;
                if session.strings(&self.location_query(&base.handle.name)).await?.first() != Some(path) {
                    return session.execute("ROLLBACK").await.map(|()| Outcome::Conflict);
                }
            }
            session.execute("COMMIT").await.map(|()| Outcome::Committed)
        })?;
        match outcome {
            Outcome::Committed => self.warehouse.io.discard(obsolete),
            Outcome::Conflict => self.warehouse.io.discard(replacements.iter().map(|(_, path)| path)),
        }
        Ok(outcome)
    }
}
