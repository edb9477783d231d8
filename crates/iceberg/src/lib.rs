//! Apache Iceberg tables: their catalogs and metadata, reads, exactly-once commits, and maintenance. All calls block.
//!
//! A [`TableWriter`] stages files on a TaskManager, and [`commit`] adds them to the table on the JobManager.
//! `docs/decisions/iceberg.md` gives the reasons for this division.
//!
//! Invariants:
//!
//! - A table changes only through a commit that its catalog rejects if the table has changed since it was loaded.
//! - Caches hold only what is derived from immutable files, so a miss costs time and never changes a result.
//! - A file is deleted only if it is below the table's location, and no snapshot and no staged transaction refers to it.

mod cache;
mod catalog;
mod columns;
pub mod commit;
mod data;
mod datum;
pub mod ddl;
mod declaration;
mod deletes;
mod file_io;
pub mod maintenance;
mod manifest;
mod metadata;
pub mod read;
mod staging;
mod table;
pub mod tags;
#[cfg(test)]
mod tests;

use weir_types::{Code, Error};

pub use self::staging::{Author, StagedTransaction, TableWriter, WriterId};
pub use self::table::{Table, TableHandle};

/// Returns the error for metadata that violates the specification.
fn malformed(what: impl std::fmt::Display) -> Error {
    Error::new(Code::MalformedRecord, format!("the table's metadata is malformed: {what}"))
        .with_hint("Check the table with the engine that has written it, or roll it back to an earlier snapshot.")
}

fn unsupported(what: impl std::fmt::Display, hint: &str) -> Error {
    Error::new(Code::Unsupported, format!("{what} is not supported")).with_hint(hint)
}

/// Converts the error of an Arrow kernel whose arguments this crate has built.
fn internal(error: impl std::fmt::Display) -> Error {
    Error::internal("could not process the rows of an Iceberg table").with_detail(error.to_string())
}

fn now_ms() -> i64 {
    chrono::Utc::now().timestamp_millis()
}
