//! PostgreSQL's system catalogs and information functions, over a description of Weir's tables.
//!
//! Invariant: every relation of `pg_catalog` and `information_schema` has the columns that it has in PostgreSQL 18, and
//! nothing here depends on the client or on the text of its queries.

mod catalog;
mod oids;
mod session;
mod table;

pub use catalog::{POSTGRES_VERSION, POSTGRES_VERSION_NUMBER, SystemCatalog};
pub use oids::table_oid;
pub use session::{Session, TableDescription};
pub use table::{Column, MemoryTable, RowSource, Table};
