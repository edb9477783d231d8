//! The changes that DDL makes in an external [catalog](weir_types::connector::Descriptor::catalog). The planner lists them, and
//! the JobManager applies them. The options of a table say where it is, and how it is partitioned.

use arrow_schema::Fields;

/// The columns and the key of a table.
#[derive(Clone, Debug, PartialEq)]
pub struct TableDefinition {
    /// The physical columns.
    pub columns: Fields,
    /// The names of the `PRIMARY KEY` columns.
    pub primary_key: Vec<String>,
}

/// The effect of a `CREATE` whose object exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfExists {
    /// The statement fails.
    Fail,
    /// The object stays as it is.
    Keep,
    /// A table that Weir has created gains and widens columns. A script needs this, because it is planned for each version of
    /// its job.
    Extend,
}

/// One change of a table or of its database.
#[derive(Clone, Debug, PartialEq)]
pub enum CatalogChange {
    /// Creates the database.
    CreateDatabase(IfExists),
    /// Drops the database.
    DropDatabase {
        /// Whether it may be missing.
        if_exists: bool,
        /// Whether its tables are dropped too.
        cascade: bool,
    },
    /// Creates the table, and its database if that is missing.
    CreateTable(TableDefinition, IfExists),
    /// Fails if the table has rows. The first job of a script needs this where the script would drop or fill the table.
    ExpectNoRows,
    /// Drops the table with its files.
    DropTable {
        /// Whether it may be missing.
        if_exists: bool,
    },
    /// Gives the table another name in the same catalog.
    RenameTable {
        /// The new database.
        database: String,
        /// The new name.
        table: String,
    },
    /// Changes the definition from the first to the second, and applies the options.
    AlterTable {
        /// The definition that the statement has started from.
        old: TableDefinition,
        /// The definition after it.
        new: TableDefinition,
        /// The old and the new name of a renamed column.
        renamed: Option<(String, String)>,
        /// The keys of the options that were set or removed.
        changed_options: Vec<String>,
    },
}
