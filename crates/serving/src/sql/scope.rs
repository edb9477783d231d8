//! The context in which a statement reads: its user, its namespace, its settings and its transaction.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use weir_pg_catalog::SystemCatalog;
use weir_pg_types::time::Timestamp;
use weir_types::access::Rights;
use weir_types::{Code, Error};

use super::session_settings::{SessionSettings, quoted_schema};
use super::write::PendingChanges;
use crate::error::StatementResult;
use crate::leader::Login;
use crate::replica::{Namespace, SavedTables, Table, TableVersion};

/// The name under which PostgreSQL clients see Weir's default database.
pub(super) const DEFAULT_SCHEMA: &str = "public";
const DEFAULT_DATABASE: &str = "default_database";
const DEFAULT_CATALOG: &str = "default_catalog";

/// The state of a session that determines the results of its statements. Clones are cheap.
#[derive(Clone, Debug)]
pub(crate) struct Scope {
    /// The namespace, which is the database to a PostgreSQL client.
    pub(crate) namespace: Arc<str>,
    pub(crate) user: Arc<str>,
    pub(crate) login: Login,
    pub(crate) rights: Arc<Rights>,
    /// The number under which the client cancels statements.
    pub(crate) process_id: i32,
    /// The log entry that reads must include.
    pub(crate) log_index: u64,
    /// The longest timeout that the session can choose.
    timeout_max: Duration,
    pub(crate) settings: Arc<SessionSettings>,
    /// The start of the transaction, if there is one.
    pub(crate) transaction_time: Option<Timestamp>,
    /// The tables that all statements of a transaction read, once its first statement has chosen them.
    pub(crate) pinned: Option<Arc<OnceLock<Arc<Namespace>>>>,
    /// The tables that the session has last read through the parameter `weir_savepoint`.
    pub(super) saved: Arc<Mutex<Option<Arc<SavedTables>>>>,
    /// The changes that the transaction has made to a writable table.
    pub(crate) pending: Option<Arc<PendingChanges>>,
}

impl Scope {
    pub(crate) fn new(
        namespace: String,
        user: String,
        login: Login,
        rights: Rights,
        log_index: u64,
        timeout_max: Duration,
    ) -> Self {
        Self {
            namespace: namespace.into(),
            user: user.into(),
            login,
            rights: Arc::new(rights),
            process_id: 0,
            log_index,
            timeout_max,
            settings: Arc::default(),
            transaction_time: None,
            pinned: None,
            saved: Arc::default(),
            pending: None,
        }
    }

    /// Returns the scope of a read that neither uses nor chooses the versions of a transaction.
    pub(crate) fn unpinned(&self) -> Self {
        Self { pinned: None, ..self.clone() }
    }

    /// Returns the time for which a statement may compute or wait.
    pub(super) fn timeout(&self) -> Duration {
        if self.settings.timeout.is_zero() { self.timeout_max } else { self.settings.timeout.min(self.timeout_max) }
    }

    /// Returns the tables that the user may read. The others do not exist for the session.
    pub(super) fn readable(&self, tables: Arc<Namespace>) -> Arc<Namespace> {
        if self.rights.reads_all_tables(&self.namespace) {
            return tables;
        }
        let is_granted = |name: &String| self.rights.reads_table(&self.namespace, name);
        let views = tables.views.iter().filter(|(name, _)| is_granted(name));
        let views = Arc::new(views.map(|(name, view)| (name.clone(), view.clone())).collect());
        let granted = tables.tables.iter().filter(|(name, _)| is_granted(name));
        Arc::new(Namespace::of(granted.map(|(_, table)| table.clone()), views))
    }

    /// Returns the current database in the form of Weir's sessions.
    pub(crate) fn database(&self) -> &str {
        let schema = self.settings.search_path.iter().find(|schema| !SystemCatalog::is_system_schema(schema));
        schema.filter(|schema| !is_default_schema(schema)).map_or("", String::as_str)
    }

    /// Returns the databases of Weir in the search path.
    pub(crate) fn databases(&self) -> Vec<String> {
        let schemas = self.settings.search_path.iter().filter(|schema| !SystemCatalog::is_system_schema(schema));
        schemas.map(|schema| if is_default_schema(schema) { DEFAULT_DATABASE } else { schema }.to_owned()).collect()
    }

    /// Splits the name `[[database.]schema.]table` into its schema, if it has one, and its table.
    fn split_name<'a>(&self, parts: &'a [String]) -> (Option<String>, &'a str) {
        match parts {
            [] => (None, ""),
            [table] => (None, table),
            [database, schema, table] if **database == *self.namespace || database == DEFAULT_CATALOG => {
                (Some(schema.clone()), table)
            }
            [schema @ .., table] => (Some(schema.join(".")), table),
        }
    }

    /// Returns Weir's names for the objects to which a name can refer, in the order of the search path.
    pub(super) fn candidates(&self, parts: &[String]) -> Vec<String> {
        let (schema, table) = self.split_name(parts);
        let schemas = schema.as_ref().map_or(&self.settings.search_path[..], std::slice::from_ref);
        schemas.iter().map(|schema| qualified(schema, table)).collect()
    }

    /// Returns Weir's name for the object to which a name refers if `database` is the current one.
    pub(super) fn name_in(&self, database: &str, parts: &[String]) -> String {
        let (schema, table) = self.split_name(parts);
        qualified(schema.as_deref().unwrap_or(database), table)
    }

    /// Returns the table of `pg_catalog` or `information_schema` to which a name refers.
    pub(super) fn system_table(
        &self,
        catalog: &Arc<SystemCatalog>,
        parts: &[String],
    ) -> Option<Arc<dyn weir_pg_catalog::Table>> {
        let (schema, table) = self.split_name(parts);
        let mut listed = self.settings.search_path.iter().filter(|_| schema.is_none());
        catalog.table(schema.as_deref(), table).or_else(|| listed.find_map(|schema| catalog.table(Some(schema), table)))
    }

    /// Returns the materialized table to which a name refers.
    pub(super) fn find<'a>(&self, tables: &'a Namespace, parts: &[String]) -> Option<&'a Table> {
        tables.tables.get(tables.resolve(&self.candidates(parts))?)
    }

    /// Returns the version of a table that the session reads.
    pub(super) fn version(&self, table: &Table) -> StatementResult<Arc<TableVersion>> {
        self.check_failure(table)?;
        let began_earlier = || {
            let name = &table.definition().name;
            let message = format!("materialized table {name} had no snapshot when the transaction began");
            Error::new(Code::FailedPrecondition, message).with_hint("End the transaction, and read the table again.")
        };
        Ok(table.version(self.log_index).ok_or_else(began_earlier)?.cloned()?)
    }

    /// Rejects the read of a table that lacks failed rows.
    pub(crate) fn check_failure(&self, table: &Table) -> StatementResult<()> {
        let shows_input = self.rights.reads_all_tables(&self.namespace);
        table.failure.as_ref().map_or(Ok(()), |failure| Err(failure.error(&table.definition().name, shows_input)))
    }
}

fn qualified(schema: &str, table: &str) -> String {
    if is_default_schema(schema) { table.to_owned() } else { format!("{schema}.{table}") }
}

fn is_default_schema(name: &str) -> bool {
    ["", DEFAULT_SCHEMA, DEFAULT_DATABASE].contains(&name)
}

/// Returns the search path that corresponds to the current database of one of Weir's sessions.
pub(crate) fn search_path_of(database: &str) -> String {
    quoted_schema(if is_default_schema(database) { DEFAULT_SCHEMA } else { database })
}

/// Splits Weir's name for a table into the schema and the name that PostgreSQL clients see.
pub(super) fn schema_and_name(table: &str) -> (&str, &str) {
    table.rsplit_once('.').unwrap_or((DEFAULT_SCHEMA, table))
}
