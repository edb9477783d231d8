//! The lock that serialises the final commits of the jobs that overwrite one directory, even in different clusters.
//!
//! The lock is a file that names its holder, so it outlasts failed tries and a failover. See [`crate::overwrites`].

use weir_storage::Created;
use weir_types::ids::JobId;
use weir_types::{Code, Error, Result};

use super::directory::Directory;
use crate::bounds::Bounds;

const LOCK_FILE: &str = ".overwrite-lock";
const HOLDER_BYTES_MAX: u64 = 256;

/// The directories in which the commits to a table announce themselves.
pub(super) struct GuardedDirectories {
    table: Directory,
    /// The table of which this one is a partition. It is skipped if the credentials are limited to the partition.
    parent: Option<Directory>,
}

impl GuardedDirectories {
    pub(super) fn new(table: &Directory, bounds: &Bounds) -> Self {
        let mut root = table.clone();
        while root.location.name().is_some_and(|name| name.contains('='))
            && let Some(parent) = root.location.parent().filter(|parent| bounds.check_location(parent).is_ok())
        {
            root.location = parent;
        }
        let parent = (root.location != table.location).then_some(root);
        Self { table: table.clone(), parent }
    }

    pub(super) fn for_each(&self, mut step: impl FnMut(&Directory) -> Result<()>) -> Result<()> {
        match self.parent.as_ref().map(&mut step) {
            Some(Err(error)) if error.code != Code::PermissionDenied => Err(error),
            _ => step(&self.table),
        }
    }
}

/// One job's access to the lock of a table. All sinks of the job share it.
pub(super) struct OverwriteLock {
    directories: GuardedDirectories,
    job: JobId,
}

impl OverwriteLock {
    pub(super) fn new(table: &Directory, job: &JobId, bounds: &Bounds) -> Self {
        Self { directories: GuardedDirectories::new(table, bounds), job: job.clone() }
    }

    /// Takes the lock, unless the job already holds it.
    ///
    /// # Errors
    /// `UNAVAILABLE` while another job holds it.
    pub(super) fn acquire(&self) -> Result<()> {
        self.directories.for_each(|directory| {
            let file = directory.file(LOCK_FILE);
            let holder = self.job.as_str().as_bytes();
            match directory.storage.put_if_absent(&file, holder) {
                Ok(Created::New) => return Ok(()),
                Ok(Created::Exists) => {}
                // Without conditional writes, only jobs that create the file at the same moment can both pass.
                Err(error) if error.code == Code::Unsupported => {
                    if !directory.has_file(LOCK_FILE)? {
                        directory.storage.put(&file, holder)?;
                    }
                }
                Err(error) => return Err(error),
            }
            if self.holds(directory)? {
                return Ok(());
            }
            Err(Error::unavailable(format!("another job is overwriting {directory}"))
                .with_hint(format!("{file} has the id of that job. If its cluster no longer exists, delete the file.")))
        })
    }

    pub(super) fn release(&self) -> Result<()> {
        self.directories.for_each(|directory| {
            if self.holds(directory)? {
                directory.delete_file(LOCK_FILE)?;
                directory.sync()?;
            }
            Ok(())
        })
    }

    /// Returns whether the job holds the lock or a part of it.
    pub(super) fn is_held(&self) -> Result<bool> {
        let mut is_held = false;
        self.directories.for_each(|directory| self.holds(directory).map(|holds| is_held |= holds))?;
        Ok(is_held)
    }

    fn holds(&self, directory: &Directory) -> Result<bool> {
        match directory.storage.read_range(&directory.file(LOCK_FILE), 0..HOLDER_BYTES_MAX) {
            Ok(holder) => Ok(holder == self.job.as_str().as_bytes()),
            Err(error) if error.code == Code::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }
}
