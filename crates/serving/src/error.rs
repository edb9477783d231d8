//! The errors of statements, which carry PostgreSQL's SQLSTATE in addition to Weir's code.

pub(crate) use weir_pg_types::{Error as StatementError, Result as StatementResult};

/// The SQLSTATEs of sessions, which no query raises.
pub(crate) mod state {
    use weir_pg_types::SqlState;

    pub(crate) const PROTOCOL_VIOLATION: SqlState = SqlState("08P01");
    pub(crate) const BAD_COPY_FORMAT: SqlState = SqlState("22P04");
    pub(crate) const NOT_NULL_VIOLATION: SqlState = SqlState("23502");
    pub(crate) const UNIQUE_VIOLATION: SqlState = SqlState("23505");
    pub(crate) const ACTIVE_TRANSACTION: SqlState = SqlState("25001");
    pub(crate) const READ_ONLY_TRANSACTION: SqlState = SqlState("25006");
    pub(crate) const NO_ACTIVE_TRANSACTION: SqlState = SqlState("25P01");
    pub(crate) const IN_FAILED_TRANSACTION: SqlState = SqlState("25P02");
    pub(crate) const UNDEFINED_STATEMENT: SqlState = SqlState("26000");
    pub(crate) const UNDEFINED_CURSOR: SqlState = SqlState("34000");
    pub(crate) const UNDEFINED_SAVEPOINT: SqlState = SqlState("3B001");
    pub(crate) const SERIALIZATION_FAILURE: SqlState = SqlState("40001");
    pub(crate) const DUPLICATE_CURSOR: SqlState = SqlState("42P03");
    pub(crate) const DUPLICATE_STATEMENT: SqlState = SqlState("42P05");
    pub(crate) const TOO_MANY_CONNECTIONS: SqlState = SqlState("53300");
    pub(crate) const SNAPSHOT_TOO_OLD: SqlState = SqlState("72000");
}
