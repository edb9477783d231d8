//! Catalogs, which map the name of a table to its current metadata and replace that atomically.

mod directory;
mod jdbc;
mod login;
mod metadata_files;
mod rest;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use weir_connector_kinds::iceberg::{CatalogType, TableName, is_catalog_option};
use weir_types::connector::settings::SettingPurpose;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use crate::Table;
use crate::metadata::{Properties, TableMetadata, Update};

/// The time after which a request to a catalog counts as lost.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// The clients are discarded at this number, so that those of replaced credentials do not accumulate.
const CLIENTS_MAX: usize = 64;

static CLIENTS: LazyLock<Mutex<HashMap<u128, Arc<dyn Catalog>>>> = LazyLock::new(Mutex::default);

/// A table as a catalog returns it.
pub(crate) struct StoredTable {
    pub(crate) metadata: TableMetadata,
    pub(crate) metadata_location: String,
    /// The storage settings that the catalog issues, such as temporary credentials.
    pub(crate) settings: Properties,
}

/// The updates of one table, which are valid only for its state `base`.
pub(crate) struct Commit<'a> {
    pub(crate) base: &'a Table,
    pub(crate) updates: &'a [Update],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Committed,
    Conflict,
}

/// A method that creates or drops an object returns whether it has done so.
pub(crate) trait Catalog: Send + Sync {
    fn databases(&self) -> Result<Vec<String>>;

    fn create_database(&self, database: &str) -> Result<bool>;

    /// The database must be empty.
    fn drop_database(&self, database: &str) -> Result<bool>;

    fn tables(&self, database: &str) -> Result<Vec<String>>;

    fn load(&self, name: &TableName) -> Result<Option<StoredTable>>;

    /// The catalog chooses the location if `metadata` has none, and may assign other field ids.
    fn create_table(&self, name: &TableName, metadata: TableMetadata) -> Result<bool>;

    /// Removes a table, and deletes its files.
    fn drop_table(&self, table: &Table) -> Result<()>;

    fn rename_table(&self, from: &TableName, to: &TableName) -> Result<()>;

    /// Returns whether [`Catalog::commit`] accepts several tables.
    fn has_transactions(&self) -> Result<bool>;

    fn commit(&self, commits: &[Commit<'_>]) -> Result<Outcome>;
}

/// Returns the client of a table's catalog. Tables share it, and so its connections and tokens, if they have the same [`scope`].
pub(crate) fn open(table: &ConnectorSpec) -> Result<Arc<dyn Catalog>> {
    let scope = scope(table);
    let mut clients = CLIENTS.lock();
    if let Some(client) = clients.get(&scope) {
        return Ok(Arc::clone(client));
    }
    let client: Arc<dyn Catalog> = match CatalogType::of(table)? {
        CatalogType::Rest => Arc::new(rest::RestCatalog::new(table)?),
        CatalogType::Jdbc => Arc::new(jdbc::JdbcCatalog::new(table)?),
        CatalogType::Directory => Arc::new(directory::DirectoryCatalog::new(table)?),
    };
    if clients.len() >= CLIENTS_MAX {
        clients.clear();
    }
    clients.insert(scope, Arc::clone(&client));
    Ok(client)
}

/// Returns a hash of the address, the credentials and the restrictions with which a table reaches its catalog and its files.
pub(crate) fn scope(table: &ConnectorSpec) -> u128 {
    static SEED: LazyLock<u64> = LazyLock::new(rand::random);
    let is_relevant =
        |key: &str| is_catalog_option(key) || SettingPurpose::of(key) == Some(SettingPurpose::Restriction);
    let options: Vec<_> = table.options.iter().filter(|(key, _)| is_relevant(key)).collect();
    xxhash_rust::xxh3::xxh3_128_with_seed(format!("{options:?}").as_bytes(), *SEED)
}

/// Waits for a request. Its connection lives on in the runtime of all catalogs.
fn wait<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    static RUNTIME: LazyLock<std::io::Result<tokio::runtime::Runtime>> = LazyLock::new(|| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("iceberg-catalog")
            .enable_all()
            .build()
    });
    let runtime = RUNTIME.as_ref().map_err(|error| Error::io("could not start a thread", error))?;
    runtime
        .block_on(async { tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(request)).await })
        .unwrap_or_else(|_| Err(Error::unavailable("the Iceberg catalog did not respond in time")))
}
