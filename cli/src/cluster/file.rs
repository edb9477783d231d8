//! `cluster.json`: which processes make up the local cluster of a directory, and where they listen.

use std::fs::{File, OpenOptions, TryLockError};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weir_net::authority::Layout;
use weir_types::{Code, Error, Result};

use crate::cluster::process::ProcessId;

/// The processes of a local cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterFile {
    /// Address of the JobManager's API.
    pub jobmanager: String,
    /// Address of the JobManager's HTTP pages.
    pub jobmanager_http: String,
    /// Address of the stream store.
    pub store: String,
    /// Whether its processes have certificates; those that earlier releases have started have none.
    #[serde(default)]
    pub secured: bool,
    /// All processes, in the order in which they were started.
    pub processes: Vec<Process>,
}

/// One process of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Process {
    /// `store`, `jobmanager`, `tm-1` …
    pub name: String,
    /// Which process it is.
    pub id: ProcessId,
    /// Where its pages are.
    pub http: String,
}

impl ClusterFile {
    /// Where the file lies.
    pub(crate) fn path(dir: &Path) -> PathBuf {
        dir.join("cluster.json")
    }

    /// Where the cluster of `dir` has its CA, certificates and admin's token.
    pub(crate) fn security(dir: &Path) -> Layout {
        Layout(dir.join("security"))
    }

    /// Locks `dir` for whoever starts a cluster there: until this is dropped, nobody else writes or removes its file.
    ///
    /// # Errors
    /// `ALREADY_EXISTS` if another command is starting one there; `IO`.
    pub(crate) fn lock(dir: &Path) -> Result<File> {
        let path = dir.join("cluster.lock");
        let failed = |error: &std::io::Error| Error::io(format!("could not lock {}", path.display()), error);
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
        let file = file.map_err(|error| failed(&error))?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => {
                Err(Error::new(Code::AlreadyExists, format!("a cluster is already being started in {}", dir.display()))
                    .with_hint("Wait for that start to finish, or choose another --dir."))
            }
            Err(TryLockError::Error(error)) => Err(failed(&error)),
        }
    }

    /// Reads the file of `dir`; none if there is no cluster.
    ///
    /// # Errors
    /// `IO` or `CORRUPT`, naming the file.
    pub(crate) fn read(dir: &Path) -> Result<Option<Self>> {
        let path = Self::path(dir);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::io(format!("could not read {}", path.display()), &error)),
        };
        serde_json::from_str(&text).map(Some).map_err(|error| {
            Error::new(Code::Corrupt, format!("{} is damaged", path.display()))
                .with_detail(error.to_string())
                .with_hint("Stop the cluster's processes by hand, then delete the file.")
        })
    }

    /// Writes the file of `dir` in one step.
    ///
    /// # Errors
    /// `IO`, naming the file.
    pub(crate) fn write(&self, dir: &Path) -> Result<()> {
        let path = Self::path(dir);
        let temporary = dir.join("cluster.json.new");
        let text = serde_json::to_string_pretty(self).map_err(|error| Error::internal(error.to_string()))?;
        std::fs::write(&temporary, text + "\n")
            .and_then(|()| std::fs::rename(&temporary, &path))
            .map_err(|error| Error::io(format!("could not write {}", path.display()), &error))
    }

    /// Removes the file of `dir`.
    ///
    /// # Errors
    /// `IO`, naming the file.
    pub(crate) fn remove(dir: &Path) -> Result<()> {
        let path = Self::path(dir);
        std::fs::remove_file(&path).map_err(|error| Error::io(format!("could not remove {}", path.display()), &error))
    }
}
