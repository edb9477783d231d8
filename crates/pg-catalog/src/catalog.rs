//! The system catalogs of one statement.

use std::sync::Arc;

use weir_pg_types::{Error, Function, ObjectNames, Result, Scalar};

use crate::{Session, Table};

/// The version of PostgreSQL whose catalogs these are. Clients choose their queries by it, so the server must announce it.
pub const POSTGRES_VERSION: &str = "18.0";
/// [`POSTGRES_VERSION`] in the form of `server_version_num`.
pub const POSTGRES_VERSION_NUMBER: &str = "180000";

/// The system catalogs of one statement. Nothing is computed before it is read.
pub struct SystemCatalog {
    session: Arc<dyn Session>,
}

impl SystemCatalog {
    /// Creates the catalogs that a session sees.
    pub fn new(session: Arc<dyn Session>) -> Arc<Self> {
        Arc::new(Self { session })
    }

    /// Returns whether a schema is `pg_catalog` or `information_schema`.
    pub fn is_system_schema(name: &str) -> bool {
        ["pg_catalog", "information_schema"].contains(&name)
    }

    /// Returns a relation of `pg_catalog` or `information_schema`. Without a schema, it is one of `pg_catalog`.
    pub fn table(self: &Arc<Self>, _schema: Option<&str>, _name: &str) -> Option<Arc<dyn Table>> {
        None
    }

    /// Returns the overloads of a function that describes the session or its objects. The name has no schema.
    /// `CURRENT_USER` and the other key words are functions without parameters.
    pub fn functions(self: &Arc<Self>, _name: &str) -> Vec<Arc<Function>> {
        Vec::new()
    }
}

impl ObjectNames for SystemCatalog {
    fn oid(&self, _alias: Scalar, _name: &str) -> Result<u32> {
        Err(Error::unsupported(self.session.database()))
    }

    fn name(&self, _alias: Scalar, _oid: u32) -> Option<String> {
        None
    }
}
