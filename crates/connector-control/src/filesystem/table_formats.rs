//! Recognises the directories of Delta Lake, Iceberg, Hudi and Paimon tables.
//!
//! These formats keep replaced data files, and only their metadata tells which files are current. Reading such a
//! directory as plain files would return deleted and duplicate rows. A listing notices the tables below its root by the
//! names that it sees anyway. Only the directories above need requests of their own.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use weir_connector_kinds::filesystem::{IGNORE_TABLE_FORMATS, is_visible_directory};
use weir_storage::{FileInfo, Location, Storage, concurrently};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::directory::Directory;
use crate::bounds::Bounds;

/// The number of objects with one prefix that are examined, which is what one request returns.
const PROBED_OBJECTS_MAX: usize = 1000;

/// A format that keeps its metadata in a subdirectory of the table.
struct TableFormat {
    name: &'static str,
    directory: &'static str,
    /// The beginnings with which the names that prove the format are found.
    prefixes: &'static [&'static str],
    /// Tells whether a name in that directory proves the format.
    is_metadata: fn(&str) -> bool,
}

static FORMATS: [TableFormat; 4] = [
    TableFormat {
        name: "Delta Lake",
        directory: "_delta_log",
        prefixes: &[""],
        is_metadata: |name| name.ends_with(".json"),
    },
    TableFormat { name: "Iceberg", directory: "metadata", prefixes: &["0", "v"], is_metadata: is_iceberg_metadata },
    TableFormat {
        name: "Hudi",
        directory: ".hoodie",
        prefixes: &["hoodie"],
        is_metadata: |name| name == "hoodie.properties",
    },
    TableFormat {
        name: "Paimon",
        directory: "schema",
        prefixes: &["schema-0"],
        is_metadata: |name| name == "schema-0",
    },
];

/// Accepts `v3.metadata.json` and `00003-UUID.metadata.json`, but not other tools' `report.pdf.metadata.json`.
fn is_iceberg_metadata(name: &str) -> bool {
    let Some((version, _)) = name.split_once(".metadata.json") else { return false };
    let version = version.strip_suffix(".gz").unwrap_or(version);
    let number = version.strip_prefix('v').or_else(|| version.split_once('-').map(|(number, _)| number));
    !version.contains('.') && number.is_some_and(|number| number.parse::<u64>().is_ok())
}

impl TableFormat {
    /// Returns whether a directory is a table in this format. The permission may cover only the data, so an error means
    /// that it is not.
    fn is_at(&self, storage: &Storage, directory: &Location) -> bool {
        let metadata = directory.join(self.directory);
        let Location::Object(url) = &metadata else {
            return storage.names(&metadata, "").unwrap_or_default().iter().any(|name| (self.is_metadata)(name));
        };
        // An unrelated directory with this name can have any number of objects.
        self.prefixes.iter().any(|prefix| {
            let mut is_found = false;
            let mut count = 0;
            let listed = storage.visit_objects(url, prefix, |file| {
                is_found = (self.is_metadata)(&file.name);
                count += 1;
                if is_found || count == PROBED_OBJECTS_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            listed.is_ok() && is_found
        })
    }
}

/// The tables that a listing has met: the name of each one's format, by its path relative to the root.
#[derive(Debug, Default)]
pub(super) struct FoundTables(BTreeMap<String, &'static str>);

impl FoundTables {
    /// Examines an object of a recursive listing.
    pub(super) fn on_object(&mut self, relative: &str) {
        let (directory, name) = split_last(relative);
        let (table, directory) = split_last(directory);
        if let Some(format) = FORMATS.iter().find(|format| format.directory == directory && (format.is_metadata)(name))
        {
            self.0.insert(table.to_owned(), format.name);
        }
    }

    /// Examines an entry that may be a directory, and whose contents the listing may not see. This call blocks.
    pub(super) fn on_entry(&mut self, storage: &Storage, root: &Location, relative: &str) {
        let (table, name) = split_last(relative);
        if let Some(format) = FORMATS.iter().find(|format| format.directory == name)
            && format.is_at(storage, &root.join(table))
        {
            self.0.insert(table.to_owned(), format.name);
        }
    }

    pub(super) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Rejects a listing that has selected a file of one of the tables.
    pub(super) fn check(&self, root: &Location, files: &[FileInfo]) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        for FileInfo { name, .. } in files {
            let mut directories = [0].into_iter().chain(name.match_indices('/').map(|(slash, _)| slash));
            if let Some((table, format)) = directories.find_map(|end| self.0.get_key_value(&name[..end])) {
                return Err(unsupported(&root.join(table), format));
            }
        }
        Ok(())
    }
}

/// Rejects a directory that is such a table or is inside one. The search ends at a hidden directory, which holds no data
/// files, and at the permitted roots. This call blocks.
pub(super) fn check_enclosing(storage: &Storage, bounds: &Bounds, directory: &Location) -> Result<()> {
    let resolved = directory.as_local().and_then(|path| path.canonicalize().ok());
    let start = resolved.map_or_else(|| directory.clone(), Location::Local);
    let enclosing = |directory: &Location| {
        let parent = directory.parent()?;
        (directory.name().is_some_and(is_visible_directory) && bounds.check_location(&parent).is_ok()).then_some(parent)
    };
    let directories: Vec<Location> = std::iter::successors(Some(start), enclosing).collect();
    let probes: Vec<(&Location, &TableFormat)> =
        directories.iter().flat_map(|directory| FORMATS.iter().map(move |format| (directory, format))).collect();
    let probe = |(directory, format): &(&Location, &TableFormat)| {
        if format.is_at(storage, directory) { Err(unsupported(directory, format.name)) } else { Ok(()) }
    };
    if directory.is_local() {
        return probes.iter().try_for_each(probe);
    }
    concurrently(&probes, probe).into_iter().collect()
}

/// Rejects a sink inside such a table, whose readers would not see its files. An overwrite must not contain one either,
/// because it would delete that table's files. This call blocks.
pub(super) fn check_sink(table: &ConnectorSpec, overwrites: bool) -> Result<()> {
    if table.boolean(IGNORE_TABLE_FORMATS, false)? {
        return Ok(());
    }
    let Directory { storage, location } = Directory::of(table)?;
    let check = || -> Result<()> {
        check_enclosing(&storage, &Bounds::of(table), &location)?;
        // The commit reports a directory that cannot be listed.
        let files = if overwrites { storage.list_recursive(&location).unwrap_or_default() } else { Vec::new() };
        let mut tables = FoundTables::default();
        files.iter().for_each(|file| tables.on_object(&file.name));
        tables.check(&location, &files)
    };
    check().map_err(|error| {
        error.with_detail("Weir does not update its metadata.").with_hint(format!(
            "Write to a directory of its own. To write plain files there regardless, set '{IGNORE_TABLE_FORMATS}' = 'true'."
        ))
    })
}

/// Splits a relative path into its directory, which may be empty, and its last name.
pub(super) fn split_last(relative: &str) -> (&str, &str) {
    relative.rsplit_once('/').unwrap_or(("", relative))
}

fn unsupported(table: &Location, format: &str) -> Error {
    Error::new(Code::Unsupported, format!("{table} is a table in {format} format, which is not supported"))
        .with_detail("Its data files can contain rows that have been deleted or updated.")
        .with_hint(format!(
            "Choose a path that excludes the table, export it to plain files, or use the iceberg connector if it is an Iceberg \
             table. To read all data files regardless, set '{IGNORE_TABLE_FORMATS}' = 'true' and a path such as '{}'.",
            table.join("**/*.parquet")
        ))
}

#[cfg(test)]
mod tests {
    use weir_connector_kinds::filesystem::KIND;

    use super::*;
    use crate::filesystem::listing::TableFiles;

    const METADATA: [(&str, &str); 5] = [
        ("_delta_log/00000000000000000000.json", "Delta Lake"),
        ("metadata/v1.metadata.json", "Iceberg"),
        ("metadata/00001-9c12d441-03fe-4693-9a96-a0705ddf69c1.gz.metadata.json", "Iceberg"),
        (".hoodie/hoodie.properties", "Hudi"),
        ("schema/schema-0", "Paimon"),
    ];

    #[test]
    fn every_path_that_selects_files_of_a_table_is_rejected() {
        for (metadata, format) in METADATA {
            let directory = tempfile::tempdir().unwrap();
            let lake = directory.path().canonicalize().unwrap();
            let metadata = format!("db/t/{metadata}");
            for name in ["db/t/2026/01/a.parquet", "db/plain/b.csv", "db/metadata/1-a.pdf.metadata.json", &metadata] {
                std::fs::create_dir_all(lake.join(name).parent().unwrap()).unwrap();
                std::fs::write(lake.join(name), "1").unwrap();
            }
            let list = |path: &str, is_ignored: bool| {
                let path = ("path".to_owned(), lake.join(path).display().to_string());
                let options = [path, (IGNORE_TABLE_FORMATS.to_owned(), is_ignored.to_string())].into();
                let files = TableFiles::of(&ConnectorSpec { kind: KIND, options }).unwrap();
                files.list(9).map(|files| files.len()).map_err(|error| error.message)
            };
            let expected = format!("{}/db/t is a table in {format} format, which is not supported", lake.display());
            for path in ["", "db", "db/t", "db/t/2026/01", "**/*.parquet", "db/*/2026", "db/t/2026/*/*.parquet"] {
                assert_eq!(list(path, false), Err(expected.clone()), "{path}");
            }
            for path in ["db/plain", "**/*.csv", "db/t/2026/01/a.parquet"] {
                assert_eq!(list(path, false), Ok(1), "{path}");
            }
            assert_eq!(list("**/*.parquet", true), Ok(1));
            let is_writable = |(path, overwrites): (&str, bool)| {
                let options = [("path".to_owned(), lake.join(path).display().to_string())].into();
                check_sink(&ConnectorSpec { kind: KIND, options }, overwrites).is_ok()
            };
            let sinks = [("db/t", false), ("db/t/new", false), ("db", true), ("db", false), ("db/plain", true)];
            assert_eq!(sinks.map(is_writable), [false, false, false, true, true]);
        }
    }

    #[test]
    fn a_table_in_a_bucket_is_recognised_by_its_keys() {
        let root = Location::Local("/lake".into());
        let file = |name: &str| [FileInfo { name: name.to_owned(), bytes: 1, modified_ms: 0, inode: None }];
        for (metadata, format) in METADATA {
            for table in ["", "db/t/"] {
                let mut tables = FoundTables::default();
                tables.on_object(&format!("{table}{metadata}"));
                assert!(tables.check(&root, &file(&format!("{table}p=1/a"))).unwrap_err().message.contains(format));
                assert_eq!(tables.check(&root, &file("db/t2/a")).is_ok(), !table.is_empty());
            }
        }
    }
}
