//! The transactions of sink subtasks, and the names of their files.
//!
//! A transaction is a *staged manifest*, which lists files in the order of their *steps*. A file of one step replaces or
//! deletes the rows of earlier ones that have its keys. The manifest exists until the transaction is committed or aborted.

mod buffer;
mod writer;

use std::fmt;

use serde::{Deserialize, Serialize};
use weir_types::ids::{JobId, SnapshotId};

pub use self::writer::TableWriter;
use crate::metadata::TableMetadata;

pub(crate) const MANIFEST_SUFFIX: &str = ".staged";

/// Identifies one sink of one job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WriterId(String);

impl WriterId {
    /// Derives the id from the sink's uid.
    pub fn new(job: &JobId, sink: &str) -> Self {
        Self(format!("{:016x}", xxhash_rust::xxh3::xxh3_64(format!("{job} {sink}").as_bytes())))
    }

    /// Returns the beginning of the names of the sink's files.
    pub(crate) fn file_prefix(&self, table: &TableMetadata) -> String {
        format!("{}{self}-", table.file_prefix())
    }
}

impl fmt::Display for WriterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The subtask that has written a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// The sink.
    pub writer: WriterId,
    /// The attempt that has started the subtask.
    pub attempt: u32,
    /// The index of the subtask.
    pub subtask: u32,
}

impl Author {
    pub(crate) fn file_prefix(&self, table: &TableMetadata) -> String {
        format!("{}{}-{}-", self.writer.file_prefix(table), self.attempt, self.subtask)
    }

    /// Returns the author of the file with this name, if that is a sink.
    pub(crate) fn of_file(table: &TableMetadata, name: &str) -> Option<Self> {
        let mut parts = name.strip_prefix(&table.file_prefix())?.split('-');
        let writer = WriterId(parts.next()?.to_owned());
        Some(Self { writer, attempt: parts.next()?.parse().ok()?, subtask: parts.next()?.parse().ok()? })
    }
}

/// The handle of a prepared transaction. Snapshots store it, so later releases may only add fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedTransaction {
    /// The [id](crate::Table::uuid) of the table.
    pub table_uuid: String,
    /// The savepoint at whose barrier the transaction was prepared, if that is to be tagged.
    pub savepoint: Option<SnapshotId>,
    /// The subtask that has prepared it.
    pub author: Author,
    pub(crate) branch: String,
    pub(crate) manifest: String,
    pub(crate) spec_id: i32,
    /// The fields by which rows are replaced.
    pub(crate) key_ids: Vec<i32>,
    pub(crate) overwrites: bool,
}
