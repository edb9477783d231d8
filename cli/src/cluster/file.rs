//! The `cluster.json` file, which records the processes of a local cluster and their addresses.

use std::fs::{File, OpenOptions, TryLockError};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weir_net::authority::Layout;
use weir_types::{Code, Error, Result};

use crate::cluster::process::ProcessId;

/// The processes of a local cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterFile {
    /// Comma-separated API addresses of the JobManagers.
    pub jobmanager: String,
    /// HTTP address of the first JobManager.
    pub jobmanager_http: String,
    /// The first JobManager's address for PostgreSQL clients. Clusters started by earlier releases have none.
    #[serde(default)]
    pub postgres: Option<String>,
    /// Address of the stream store.
    pub store: String,
    /// Whether the processes have certificates. Clusters started by earlier releases have none.
    #[serde(default)]
    pub secured: bool,
    /// All processes, in the order in which they were started.
    pub processes: Vec<Process>,
}

/// One process of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Process {
    /// The name within the cluster, such as `store`, `jobmanager` or `tm-1`.
    pub name: String,
    /// The process id and start time.
    pub id: ProcessId,
    /// The HTTP address.
    pub http: String,
}

impl ClusterFile {
    /// Returns the path of the cluster file in `dir`.
    pub(crate) fn path(dir: &Path) -> PathBuf {
        dir.join("cluster.json")
    }

    /// Returns the locations of the CA, certificates and admin token of the cluster in `dir`.
    pub(crate) fn security(dir: &Path) -> Layout {
        Layout(dir.join("security"))
    }

    /// Locks `dir` while a cluster starts, so that no other start writes or removes the cluster file. Dropping the
    /// returned file releases the lock.
    ///
    /// # Errors
    /// `ALREADY_EXISTS` if another command is starting a cluster in `dir`; `IO`.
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

    /// Reads the cluster file in `dir`. Returns `None` if there is no cluster.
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

    /// Atomically writes the cluster file in `dir`.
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

    /// Removes the cluster file from `dir`.
    ///
    /// # Errors
    /// `IO`, naming the file.
    pub(crate) fn remove(dir: &Path) -> Result<()> {
        let path = Self::path(dir);
        std::fs::remove_file(&path).map_err(|error| Error::io(format!("could not remove {}", path.display()), &error))
    }
}
