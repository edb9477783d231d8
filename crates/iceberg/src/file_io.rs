//! The files of a table, which are addressed by the paths in its metadata.
//!
//! Invariant: every path is checked against the table's permitted roots, because metadata can name any.

use bytes::Bytes;
use weir_durable::bounds::Bounds;
use weir_net::outbound::HostPolicy;
use weir_storage::{CloudIdentity, FileInfo, FileWriter, Location, Storage, StorageConfig};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use crate::metadata::Properties;

/// The size of the largest metadata file or manifest that is read into memory.
pub(crate) const METADATA_BYTES_MAX: u64 = 256 << 20;

/// Iceberg's names of storage options, each with Weir's. A name also matches with a suffix, such as a storage account.
const STORAGE_ALIASES: [(&str, &str); 7] = [
    ("s3.access-key-id", "s3.access-key"),
    ("s3.secret-access-key", "s3.secret-key"),
    ("client.region", "s3.region"),
    ("adls.auth.shared-key.account.name", "azure.account"),
    ("adls.auth.shared-key.account.key", "azure.account-key"),
    ("adls.sas-token", "azure.sas-token"),
    ("gcs.service.host", "gcs.endpoint"),
];

/// Access to files with the credentials of one table.
#[derive(Clone, Debug)]
pub(crate) struct FileIo {
    pub(crate) storage: Storage,
    bounds: Bounds,
    /// A hash of the options with which the table is reached.
    pub(crate) scope: u128,
}

impl FileIo {
    /// `issued` returns the settings that the catalog has currently issued for the table.
    pub(crate) fn new(
        table: &ConnectorSpec,
        scope: u128,
        issued: impl Fn() -> Properties + Send + Sync + 'static,
    ) -> Result<Self> {
        let own = table.options.clone();
        let bounds = Bounds::of(table);
        let has_roots = !bounds.is_everywhere();
        let storage = Storage::for_table_with(CloudIdentity::of(table)?, HostPolicy::of(table)?, move || {
            let config = storage_config(&own, &issued());
            if has_roots { config.check_endpoints().map(|()| config) } else { Ok(config) }
        });
        Ok(Self { storage, bounds, scope })
    }

    pub(crate) fn locate(&self, path: &str) -> Result<Location> {
        let location = parse(path)?;
        self.bounds.check_location(&location).map(|()| location)
    }

    /// Reads a file of metadata.
    pub(crate) fn read(&self, path: &str) -> Result<Bytes> {
        let bytes = self.storage.read_range(&self.locate(path)?, 0..METADATA_BYTES_MAX + 1)?;
        if bytes.len() as u64 > METADATA_BYTES_MAX {
            return Err(Error::new(
                Code::ResourceExhausted,
                format!("{path} has more than {METADATA_BYTES_MAX} bytes"),
            ));
        }
        Ok(bytes)
    }

    pub(crate) fn put(&self, path: &str, bytes: &[u8]) -> Result<()> {
        self.storage.put(&self.locate(path)?, bytes)
    }

    pub(crate) fn create(&self, path: &str) -> Result<FileWriter> {
        let location = self.locate(path)?;
        location.parent().map_or(Ok(()), |directory| self.storage.create_directory(&directory))?;
        self.storage.create(&location)
    }

    /// Makes a file that [`FileIo::create`] has begun durable.
    pub(crate) fn finish(&self, path: &str, file: FileWriter) -> Result<()> {
        file.finish()?;
        self.locate(path)?.parent().map_or(Ok(()), |directory| self.storage.sync_directory(&directory))
    }

    /// Returns the names in a directory that begin with `prefix`.
    pub(crate) fn names(&self, directory: &str, prefix: &str) -> Result<Vec<String>> {
        self.storage.names(&self.locate(directory)?, prefix)
    }

    pub(crate) fn files(&self, directory: &str) -> Result<Vec<FileInfo>> {
        Ok(self.storage.list(&self.locate(directory)?)?.files)
    }

    /// Deletes files that nothing refers to. A failure only wastes space, and some stores permit no deletion.
    pub(crate) fn discard(&self, paths: impl IntoIterator<Item = impl AsRef<str>>) {
        let files: Vec<_> = paths.into_iter().filter_map(|path| self.locate(path.as_ref()).ok()).collect();
        if let Err(error) = self.storage.delete_many(&files) {
            tracing::info!(%error, "could not delete unused files of an Iceberg table");
        }
    }
}

/// Parses a path. Equal files have equal results, whichever scheme their writers have used.
pub(crate) fn parse(path: &str) -> Result<Location> {
    // Hadoop writes local paths as file:/PATH.
    let local = path.strip_prefix("file:").filter(|rest| rest.starts_with('/') && !rest.starts_with("//"));
    let location = Location::parse(local.unwrap_or(path))?;
    let is_plain = |path: &std::path::Path| path.is_absolute() && path.iter().all(|name| name != "..");
    if location.as_local().is_some_and(|path| !is_plain(path)) {
        return Err(Error::invalid(format!("{path} is not an absolute path or the URL of a bucket"))
            .with_hint("Write /PATH, or a URL that begins with s3://, az:// or gs://."));
    }
    Ok(location)
}

/// Combines a table's own settings with those of its catalog. The catalog's credentials take precedence. Its endpoint does
/// not, because it may be valid only in the catalog's network.
pub(crate) fn storage_config(own: &Properties, issued: &Properties) -> StorageConfig {
    fn renamed<'a>((key, value): (&'a String, &'a String)) -> (&'a str, &'a str) {
        let matches = |name: &str| key.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        (STORAGE_ALIASES.iter().find(|(name, _)| matches(name)).map_or(key, |(_, own)| own), value)
    }
    let has_keys = issued.contains_key("s3.access-key-id");
    let own = || own.iter().map(renamed).filter(|(key, _)| !(has_keys && *key == "s3.session-token"));
    let endpoints = own().filter(|(key, _)| key.ends_with(".endpoint"));
    StorageConfig::from_options(own().chain(issued.iter().map(renamed)).chain(endpoints))
}
