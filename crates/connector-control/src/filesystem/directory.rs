//! The directories of a table, together with the credentials that give access to them.

use std::fmt;
use std::path::Path;

use weir_connector_kinds::filesystem::{location, path};
use weir_net::outbound::HostPolicy;
use weir_storage::{CloudIdentity, Location, Storage, StorageConfig};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use crate::bounds::Bounds;
use crate::secrets;

/// A sink's directory, or a directory below it.
#[derive(Clone, Debug)]
pub struct Directory {
    /// The storage, with the table's credentials.
    pub storage: Storage,
    /// The location of the directory.
    pub location: Location,
}

impl Directory {
    /// Returns the directory to which a table is written.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the path is missing or malformed.
    pub fn of(table: &ConnectorSpec) -> Result<Self> {
        Ok(Self { storage: storage_of(table)?, location: location(path(table)?)? })
    }

    /// Returns a directory in the file system.
    pub fn local(path: &Path) -> Self {
        Self { storage: Storage::local(), location: path.into() }
    }

    /// Returns the directory at a relative path.
    #[must_use]
    pub fn child(&self, relative: &str) -> Self {
        Self { storage: self.storage.clone(), location: self.location.join(relative.trim_end_matches('/')) }
    }

    /// Returns the location of the file at a relative path.
    pub fn file(&self, relative: &str) -> Location {
        self.location.join(relative)
    }

    /// Durably creates the directory.
    ///
    /// # Errors
    /// See [`Storage`].
    pub fn create(&self) -> Result<()> {
        self.storage.create_directory(&self.location)
    }

    /// Makes the entries of the directory durable.
    ///
    /// # Errors
    /// See [`Storage`].
    pub fn sync(&self) -> Result<()> {
        self.storage.sync_directory(&self.location)
    }

    /// Rejects the path of a file. A bucket would accept objects below it, but a source would read only the file.
    pub(super) fn check_not_file(&self) -> Result<()> {
        // An empty object may stand for a directory, and the permission may cover only the objects below it.
        if matches!(self.storage.stat(&self.location), Ok(Some(file)) if file.bytes > 0) {
            return Err(Error::invalid(format!("cannot write to {self}, because it is a file"))
                .with_hint("The 'path' of a sink must be a directory."));
        }
        Ok(())
    }

    pub(super) fn has_file(&self, relative: &str) -> Result<bool> {
        Ok(self.storage.stat(&self.file(relative))?.is_some())
    }

    pub(super) fn names(&self, prefix: &str) -> Result<Vec<String>> {
        self.storage.names(&self.location, prefix)
    }

    pub(super) fn delete_file(&self, relative: &str) -> Result<()> {
        self.storage.delete(&self.file(relative))
    }

    /// Removes the directory if it is empty. In a bucket, it has disappeared with its last file.
    pub(super) fn remove_if_empty(&self) {
        if self.location.is_local() {
            let _not_empty = self.storage.delete_directory(&self.location);
        }
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.location.fmt(f)
    }
}

/// Returns the storage of a table. Its secrets are read for every request, so they can be rotated while a job runs.
pub(super) fn storage_of(table: &ConnectorSpec) -> Result<Storage> {
    let hosts = HostPolicy::of(table)?;
    let has_roots = !Bounds::of(table).is_everywhere();
    let identity = CloudIdentity::of(table)?;
    let table = table.clone();
    Ok(Storage::for_table_with(identity, hosts, move || {
        let options = secrets::resolved(&table)?.options;
        let config = StorageConfig::from_options(options.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        if has_roots {
            config.check_endpoints()?;
        }
        Ok(config)
    }))
}

/// Gives a sink's storage error a new message. A missing or existing file is reported as `IO`, because the user did not
/// name that file.
pub fn output_error(message: String, error: Error) -> Error {
    let code = if matches!(error.code, Code::NotFound | Code::AlreadyExists) { Code::Io } else { error.code };
    let cause = error.detail.map(|detail| format!(": {detail}")).unwrap_or_default();
    Error { code, detail: Some(error.message + &cause), message, hint: error.hint, facts: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_cannot_select_a_bucket_or_a_prefix() {
        for (option, path, is_allowed) in [
            ("s3.endpoint", "", true),
            ("s3.endpoint", "/", true),
            ("s3.endpoint", "/lake/other", false),
            ("s3.endpoint", "/account", false),
            ("gcs.endpoint", "//lake", false),
            ("azure.endpoint", "/account/", true),
            ("azure.endpoint", "/account/lake", false),
        ] {
            let endpoint = format!("http://127.0.0.1:1{path}");
            let config = StorageConfig::from_options([(option, endpoint.as_str()), ("azure.account", "account")]);
            assert_eq!(config.check_endpoints().is_ok(), is_allowed, "{option} = {endpoint}");
        }
    }
}
