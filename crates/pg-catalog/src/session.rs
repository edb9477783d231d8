//! The description of a session, which the server supplies.

use weir_pg_types::Result;

use crate::{Column, IndexColumn};

/// The session in which a statement runs. A method is called only if the statement needs its result.
pub trait Session: Send + Sync {
    /// Returns the name of the database.
    fn database(&self) -> &str;

    /// Returns the name of the user.
    fn user(&self) -> &str;

    /// Returns the process id that the client received for cancel requests.
    fn backend_pid(&self) -> i32;

    /// Returns the schemas in which unqualified names are found, in order. `pg_catalog` is searched first if it is absent.
    fn search_path(&self) -> Vec<String>;

    /// Returns the schemas that exist even without a table. `public` and the system schemas need not be listed.
    fn schemas(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the tables that the user may read. It is called at most once for each statement.
    fn tables(&self) -> Vec<TableDescription>;

    /// Returns the names and the values of all run-time parameters, with the names as clients see them.
    fn settings(&self) -> Vec<(String, String)>;

    /// Returns the value of the parameter with a lower-case name. It reflects earlier calls of [`Session::set_config`].
    fn setting(&self, name: &str) -> Option<String>;

    /// Checks and records a change of the parameter with a lower-case name, and returns the new value. `None` restores the
    /// default. A local change ends with the transaction. The server applies the changes once the statement has succeeded.
    fn set_config(&self, name: &str, value: Option<&str>, is_local: bool) -> Result<String>;
}

/// A table as the system catalogs describe it.
#[derive(Clone, Debug, Default)]
pub struct TableDescription {
    /// The schema, which is `public` for Weir's default database.
    pub schema: String,
    /// The name, without its schema.
    pub name: String,
    /// The name of the owner.
    pub owner: String,
    /// The columns, with the types that clients receive.
    pub columns: Vec<Column>,
    /// The positions of the columns of the primary key, or none.
    pub primary_key: Vec<usize>,
    /// The indexes other than that of the primary key.
    pub indexes: Vec<IndexDescription>,
    /// The approximate number of rows, if it is known.
    pub row_estimate: Option<u64>,
    /// The approximate size, if it is known.
    pub size_bytes: Option<u64>,
    /// The text of the defining query, if it is known.
    pub definition: Option<String>,
    /// Whether this is a plain view, which stores no rows.
    pub is_view: bool,
}

/// A secondary index as the system catalogs describe it.
#[derive(Clone, Debug)]
pub struct IndexDescription {
    /// The name, without its schema.
    pub name: String,
    /// The columns.
    pub columns: Vec<IndexColumn>,
    /// The size, or `None` while the index is being built.
    pub size_bytes: Option<u64>,
}
