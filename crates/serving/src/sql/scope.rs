//! The context in which a statement reads: its user, its namespace, its settings and its transaction.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::leader::Login;
use crate::replica::Namespace;

use weir_types::access::Rights;

/// The name under which PostgreSQL clients see Weir's default database.
pub(crate) const DEFAULT_SCHEMA: &str = "public";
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
    /// Weir's current database, which is the current schema to a PostgreSQL client.
    schema: Arc<str>,
    pub(crate) time_zone: Option<Arc<str>>,
    /// The log entry that reads must include.
    pub(crate) log_index: u64,
    pub(crate) timeout: Duration,
    /// The values of `current_setting`, by lower-case name.
    pub(crate) settings: Arc<BTreeMap<String, String>>,
    /// The tables that all statements of a transaction read, once its first statement has chosen them.
    pub(crate) pinned: Option<Arc<OnceLock<Arc<Namespace>>>>,
}

impl Scope {
    pub(crate) fn new(
        namespace: String,
        user: String,
        login: Login,
        rights: Rights,
        log_index: u64,
        timeout: Duration,
    ) -> Self {
        Self {
            namespace: namespace.into(),
            user: user.into(),
            login,
            rights: Arc::new(rights),
            schema: DEFAULT_SCHEMA.into(),
            time_zone: None,
            log_index,
            timeout,
            settings: Arc::default(),
            pinned: None,
        }
    }

    /// Returns the scope of a read that neither uses nor chooses the versions of a transaction.
    pub(crate) fn unpinned(&self) -> Self {
        Self { pinned: None, ..self.clone() }
    }

    /// Returns the tables that the user may read. The others do not exist for the session.
    pub(super) fn readable(&self, tables: Arc<Namespace>) -> Arc<Namespace> {
        if self.rights.reads_all_tables(&self.namespace) {
            return tables;
        }
        let granted = tables.tables.iter().filter(|(name, _)| self.rights.reads_table(&self.namespace, name));
        Arc::new(Namespace::of(granted.map(|(_, table)| table.clone())))
    }

    pub(crate) fn schema(&self) -> &str {
        &self.schema
    }

    /// Returns the current database in the form of Weir's sessions.
    pub(crate) fn database(&self) -> &str {
        if &*self.schema == DEFAULT_SCHEMA { "" } else { &self.schema }
    }

    pub(crate) fn set_database(&mut self, name: &str) {
        self.schema = if ["", DEFAULT_DATABASE].contains(&name) { DEFAULT_SCHEMA } else { name }.into();
    }

    pub(crate) fn time_zone(&self) -> Arc<str> {
        self.time_zone.clone().unwrap_or_else(|| "UTC".into())
    }

    /// Returns Weir's name for the table that a statement calls `[[database.]schema.]table`.
    pub(super) fn table_name(&self, parts: &[String]) -> String {
        let (schema, table) = match parts {
            [] => return String::new(),
            [table] => (self.schema.to_string(), table),
            [database, schema, table] if **database == *self.namespace || database == DEFAULT_CATALOG => {
                (schema.clone(), table)
            }
            [schema @ .., table] => (schema.join("."), table),
        };
        if [DEFAULT_SCHEMA, DEFAULT_DATABASE].contains(&schema.as_str()) {
            table.clone()
        } else {
            format!("{schema}.{table}")
        }
    }
}

/// Splits Weir's name for a table into the schema and the name that PostgreSQL clients see.
pub(super) fn schema_and_name(table: &str) -> (&str, &str) {
    table.rsplit_once('.').unwrap_or((DEFAULT_SCHEMA, table))
}
