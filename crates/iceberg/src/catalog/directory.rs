//! The catalog that Iceberg calls `hadoop`: a directory in which a commit creates the file `vN.metadata.json`.

use weir_connector_kinds::iceberg::TableName;
use weir_storage::Created;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::metadata_files::{Warehouse, encode, successor};
use super::{Catalog, Commit, Outcome, StoredTable};
use crate::metadata::TableMetadata;
use crate::{Table, unsupported};

/// Other engines find the current version through this file.
const VERSION_HINT: &str = "version-hint.text";
/// A bucket has no empty directories, so this file keeps an empty database.
const DATABASE_MARKER: &str = ".database";
/// The number of times that a version can be deleted between the listing and the read.
const READS_MAX: usize = 3;

pub(super) struct DirectoryCatalog(Warehouse);

impl DirectoryCatalog {
    pub(super) fn new(table: &ConnectorSpec) -> Result<Self> {
        Warehouse::of(table).map(Self)
    }

    fn metadata_directory(&self, name: &TableName) -> Result<String> {
        Ok(format!("{}/metadata", self.0.table_directory(name)?))
    }

    fn newest_file(&self, name: &TableName) -> Result<Option<String>> {
        let directory = self.metadata_directory(name)?;
        let names = self.0.io.names(&directory, "v")?;
        let newest = names.iter().filter_map(|file| Some((version_of(file)?, file))).max();
        Ok(newest.map(|(_, file)| format!("{directory}/{file}")))
    }

    fn subdirectories(&self, directory: &str) -> Result<Vec<String>> {
        Ok(self.0.io.storage.list(&self.0.io.locate(directory)?)?.directories)
    }

    fn write_version(&self, name: &TableName, version: u64, metadata: &TableMetadata) -> Result<bool> {
        let io = &self.0.io;
        let (suffix, bytes) = encode(metadata)?;
        let file = io.locate(&format!("{}/v{version}{suffix}", self.metadata_directory(name)?))?;
        Ok(io.storage.put_if_absent(&file, &bytes)? == Created::New)
    }

    fn write_hint(&self, name: &TableName, version: u64) -> Result<()> {
        self.0.io.put(&format!("{}/{VERSION_HINT}", self.metadata_directory(name)?), version.to_string().as_bytes())
    }

    fn delete_tree(&self, directory: &str) -> Result<()> {
        let storage = &self.0.io.storage;
        let root = self.0.io.locate(directory)?;
        let mut files = storage.list_recursive(&root)?;
        // The table disappears before its other files do.
        files.sort_by_key(|file| version_of(&file.name).unwrap_or(u64::MAX));
        let (versions, others) = files.split_at(files.partition_point(|file| version_of(&file.name).is_some()));
        versions.iter().try_for_each(|file| storage.delete(&root.join(&file.name)))?;
        storage.delete_many(&Vec::from_iter(others.iter().map(|file| root.join(&file.name))))?;
        for relative in storage.tree(&root)?.into_keys().rev() {
            storage.delete_directory(&root.join(relative.trim_end_matches('/')))?;
        }
        Ok(())
    }
}

fn version_of(path: &str) -> Option<u64> {
    let name = path.rsplit('/').next()?.strip_prefix('v')?.strip_suffix(".metadata.json")?;
    name.trim_end_matches(".gz").parse().ok().filter(|version| *version < u64::MAX)
}

impl Catalog for DirectoryCatalog {
    fn databases(&self) -> Result<Vec<String>> {
        self.subdirectories(&self.0.root)
    }

    fn create_database(&self, database: &str) -> Result<bool> {
        let directory = self.0.io.locate(&self.0.directory(database, None)?)?;
        let storage = &self.0.io.storage;
        Ok(!storage.is_directory(&directory)?
            && storage.put_if_absent(&directory.join(DATABASE_MARKER), &[])? == Created::New)
    }

    fn drop_database(&self, database: &str) -> Result<bool> {
        let directory = self.0.io.locate(&self.0.directory(database, None)?)?;
        let storage = &self.0.io.storage;
        let exists = storage.is_directory(&directory)?;
        storage.delete(&directory.join(DATABASE_MARKER))?;
        if exists && !storage.delete_directory(&directory)? && storage.is_directory(&directory)? {
            return Err(Error::new(Code::FailedPrecondition, format!("{directory} has files that are not tables")));
        }
        Ok(exists)
    }

    fn tables(&self, database: &str) -> Result<Vec<String>> {
        let mut tables = Vec::new();
        for table in self.subdirectories(&self.0.directory(database, None)?)? {
            let name = TableName { database: database.to_owned(), table };
            tables.extend(self.newest_file(&name)?.map(|_| name.table));
        }
        Ok(tables)
    }

    fn load(&self, name: &TableName) -> Result<Option<StoredTable>> {
        for _ in 0..READS_MAX {
            match self.newest_file(name)?.map(|path| self.0.read(path)).transpose() {
                Err(error) if error.code == Code::NotFound => {}
                loaded => return loaded,
            }
        }
        Err(Error::unavailable(format!("the metadata of table {name} keeps changing")))
    }

    fn create_table(&self, name: &TableName, mut metadata: TableMetadata) -> Result<bool> {
        if !metadata.location.is_empty() {
            return Err(unsupported("a table's own location in a catalog of type 'hadoop'", "Remove the option."));
        }
        metadata.location = self.0.table_directory(name)?;
        let is_new = self.newest_file(name)?.is_none() && self.write_version(name, 1, &metadata)?;
        if is_new { self.write_hint(name, 1).map(|()| true) } else { Ok(false) }
    }

    fn drop_table(&self, table: &Table) -> Result<()> {
        self.delete_tree(&self.0.table_directory(&table.handle.name)?)
    }

    fn rename_table(&self, _from: &TableName, _to: &TableName) -> Result<()> {
        Err(unsupported("renaming a table in a catalog of type 'hadoop'", "Copy it with CREATE TABLE … AS SELECT."))
    }

    fn has_transactions(&self) -> Result<bool> {
        Ok(false)
    }

    fn commit(&self, commits: &[Commit<'_>]) -> Result<Outcome> {
        let [commit] = commits else { return Err(Error::internal("a directory commits one table at a time")) };
        let Table { handle, metadata_location, .. } = commit.base;
        let io = &self.0.io;
        let version = version_of(metadata_location).unwrap_or(0) + 1;
        let (next, obsolete) = successor(commit);
        let has_base = || Ok::<_, Error>(io.storage.stat(&io.locate(metadata_location)?)?.is_some());
        // Old versions are deleted in their order. If the base still exists afterwards, this is not the name of a deleted one.
        if !(has_base()? && self.write_version(&handle.name, version, &next)? && has_base()?) {
            return Ok(Outcome::Conflict);
        }
        self.write_hint(&handle.name, version)?;
        obsolete.iter().try_for_each(|path| io.storage.delete(&io.locate(path)?))?;
        Ok(Outcome::Committed)
    }
}
