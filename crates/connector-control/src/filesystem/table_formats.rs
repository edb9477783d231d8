//! Recognises the directories of Delta Lake, Iceberg and Hudi tables.
//!
//! These formats keep replaced data files, and only their metadata tells which files are current. Reading such a
//! directory as plain files would return deleted and duplicate rows.

use weir_connector_kinds::filesystem::{location, path};
use weir_storage::{Location, concurrently};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::listing::TableFiles;
use crate::bounds::Bounds;

/// The name of each format, its metadata directory, and the end of the name of a file in that directory.
const FORMATS: [(&str, &str, &str); 3] = [
    ("Delta Lake", "_delta_log", ".json"),
    ("Iceberg", "metadata", ".metadata.json"),
    ("Hudi", ".hoodie", "hoodie.properties"),
];

/// Rejects a source whose path is the directory of such a table, one of its partitions, or Iceberg's `data`. A pattern
/// selects files explicitly, and is accepted. This call blocks.
///
/// # Errors
/// `UNSUPPORTED` for such a table, and see [`TableFiles::of`].
pub fn check_plain_files(table: &ConnectorSpec) -> Result<()> {
    let TableFiles { storage, root, .. } = TableFiles::of(table)?;
    if root != location(path(table)?)? {
        return Ok(());
    }
    let bounds = Bounds::of(table);
    let enclosing = |directory: &Location| {
        let is_part_of_table = directory.name().is_some_and(|name| name == "data" || name.contains('='));
        directory.parent().filter(|parent| is_part_of_table && bounds.check_location(parent).is_ok())
    };
    for candidate in std::iter::successors(Some(root.clone()), enclosing) {
        // The path may be a file, or the permission may cover only the data, so an error does not reject the table.
        let found = concurrently(&FORMATS, |(format, directory, suffix)| {
            let names = storage.names(&candidate.join(directory), "").unwrap_or_default();
            names.iter().any(|name| name.ends_with(suffix)).then_some(*format)
        });
        let Some(format) = found.into_iter().flatten().next() else { continue };
        let message = format!("{candidate} is a table in {format} format, which is not supported");
        return Err(Error::new(Code::Unsupported, message)
            .with_detail("Its data files can contain rows that have been deleted or updated.")
            .with_hint(format!(
                "Export the table to plain files. To read all data files regardless, use the path '{root}/**/*.parquet'."
            )));
    }
    Ok(())
}
