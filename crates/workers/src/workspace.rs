//! The temporary directory that holds a worker's program and artifacts.
//!
//! A server may lack the right to change the owner of files. The files of a worker that runs as another user are
//! therefore protected by a random name inside a directory that only the server can list. That name must not appear in
//! a command line, which all users can read.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use weir_types::{Error, Result};

/// A worker's directory, which is deleted when it is dropped.
pub(crate) struct Workspace {
    root: TempDir,
    path: PathBuf,
}

impl Workspace {
    /// Creates a directory that only the server's user can enter.
    pub(crate) fn new() -> Result<Self> {
        let root = tempfile::Builder::new()
            .prefix("weir-worker-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .map_err(failed)?;
        let path = root.path().join(uuid::Uuid::new_v4().simple().to_string());
        create_directories(&path).map_err(failed)?;
        Ok(Self { root, path })
    }

    /// Admits the users who know the directory's name.
    pub(crate) fn share(&self) -> Result<()> {
        fs::set_permissions(self.root(), Permissions::from_mode(0o711)).map_err(failed)
    }

    /// Returns the enclosing directory, whose name is not secret.
    pub(crate) fn root(&self) -> &Path {
        self.root.path()
    }

    /// Returns the worker's working directory.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Creates a file and its parents, regardless of the server's umask.
    pub(crate) fn create(&self, relative: &str) -> Result<File> {
        let path = self.path.join(relative);
        path.parent().map_or(Ok(()), create_directories).map_err(failed)?;
        let file = File::create(path).map_err(failed)?;
        file.set_permissions(Permissions::from_mode(0o644)).map_err(failed)?;
        Ok(file)
    }

    pub(crate) fn write(&self, relative: &str, contents: &[u8]) -> Result<()> {
        self.create(relative)?.write_all(contents).map_err(failed)
    }
}

fn create_directories(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), create_directories)?;
    fs::create_dir(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o777))
}

fn failed(error: io::Error) -> Error {
    Error::io(format!("could not write the files of a function's worker in {}", std::env::temp_dir().display()), &error)
}
