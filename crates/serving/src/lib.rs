//! The query server, which answers queries over materialized tables.
//!
//! Each JobManager starts one as a child process, and tells it the newest completed snapshot of every table. The server
//! copies the tables' state files into local files that are sorted by key, and reads them for PostgreSQL clients and for the
//! JobManager's own clients.
//!
//! Invariants:
//!
//! - A statement reads each job's tables from one snapshot.
//! - No read is older than one that ended before its session began, on any server.
//! - Jobs and JobManagers never wait for this process, and a query can exhaust only this process's memory.

mod changelog;
mod error;
mod leader;
mod postgres;
mod replica;
mod server;
mod settings;
mod sql;

pub use replica::ViewDeclaration;
pub use server::run;
pub use settings::{PostgresConfig, SETTINGS_VARIABLE, ServerSettings, TablesConfig};
pub use weir_pg_sql::syntax::{may_read_tables, may_write_tables};
