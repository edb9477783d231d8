//! Reads and derives the metadata files of the catalogs that have no server to do so.

use std::io::{Read, Write};

use weir_connector_kinds::iceberg::{TableName, WAREHOUSE};
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::{Commit, StoredTable};
use crate::file_io::{FileIo, METADATA_BYTES_MAX};
use crate::metadata::{MetadataLogEntry, Properties, TableMetadata};
use crate::{malformed, now_ms};

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];

/// The directory that has a subdirectory for each database.
pub(super) struct Warehouse {
    pub(super) io: FileIo,
    pub(super) root: String,
}

impl Warehouse {
    pub(super) fn of(table: &ConnectorSpec) -> Result<Self> {
        let io = FileIo::new(table, 0, Properties::new)?;
        let root = table.required(WAREHOUSE)?.trim_end_matches('/').to_owned();
        io.locate(&root)?;
        Ok(Self { io, root })
    }

    /// Returns the directory of a database, or of a table in it.
    pub(super) fn directory(&self, database: &str, table: Option<&str>) -> Result<String> {
        let mut path = self.root.clone();
        for name in database.split('.').chain(table) {
            if matches!(name, "" | "." | "..") || name.contains(['/', '\\', '?', '#', '%']) {
                return Err(Error::invalid(format!("{name:?} cannot be the name of a directory"))
                    .with_hint("Choose a name without slashes, question marks, number signs and percent signs."));
            }
            path = format!("{path}/{name}");
        }
        Ok(path)
    }

    pub(super) fn table_directory(&self, name: &TableName) -> Result<String> {
        self.directory(&name.database, Some(&name.table))
    }

    pub(super) fn read(&self, path: String) -> Result<StoredTable> {
        let unreadable = |error: &dyn std::fmt::Display| malformed(format!("{path} cannot be read: {error}"));
        let mut bytes = self.io.read(&path)?;
        if bytes.starts_with(GZIP_MAGIC) {
            let mut text = Vec::new();
            let mut decoder = flate2::read::GzDecoder::new(bytes.as_ref()).take(METADATA_BYTES_MAX);
            decoder.read_to_end(&mut text).map_err(|error| unreadable(&error))?;
            bytes = text.into();
        }
        let metadata = TableMetadata::from_json(serde_json::from_slice(&bytes).map_err(|error| unreadable(&error))?)?;
        Ok(StoredTable { metadata, metadata_location: path, settings: Properties::new() })
    }
}

/// Returns the end of the name of a metadata file, and its contents. The name must be the one that other engines choose, or
/// their commits to a directory would not conflict with Weir's.
pub(super) fn encode(metadata: &TableMetadata) -> Result<(&'static str, Vec<u8>)> {
    if metadata.property("write.metadata.compression-codec", String::new()) != "gzip" {
        return Ok((".metadata.json", serde_json::to_vec(metadata).map_err(crate::internal)?));
    }
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&serde_json::to_vec(metadata).map_err(crate::internal)?).map_err(crate::internal)?;
    Ok((".gz.metadata.json", encoder.finish().map_err(crate::internal)?))
}

/// Returns the metadata after a commit, and the oldest metadata files, which must then be deleted in this order.
pub(super) fn successor(commit: &Commit<'_>) -> (TableMetadata, Vec<String>) {
    let mut next = TableMetadata::clone(&commit.base.metadata);
    let metadata_file = commit.base.metadata_location.clone();
    next.metadata_log.push(MetadataLogEntry { metadata_file, timestamp_ms: next.last_updated_ms });
    commit.updates.iter().for_each(|update| next.apply(update.clone(), now_ms()));
    let surplus =
        next.metadata_log.len().saturating_sub(next.property("write.metadata.previous-versions-max", 100).max(1));
    let mut obsolete: Vec<_> = next.metadata_log.drain(..surplus).map(|entry| entry.metadata_file).collect();
    let deletes = next.property("write.metadata.delete-after-commit.enabled", false);
    obsolete.retain(|path| deletes && path.ends_with(".metadata.json") && crate::maintenance::owns_file(&next, path));
    (next, obsolete)
}
