//! Serialises the final commits of the jobs that overwrite one directory, even if they run in different clusters.
//!
//! An overwrite publishes its files and then deletes all others, so two interleaved overwrites would empty the table.
//!
//! 1. The job creates the lock file, which names it. The lock outlasts failed tries and a failover.
//! 2. The leader checks that the job has not been ended meanwhile. Step 1 can be delayed for any time by an outage, and
//!    the job would then replace the result of a newer one.
//! 3. It creates its start file. From then on, the overwrite is completed even if the job is ended.
//! 4. It publishes its files and deletes the old ones.
//! 5. It creates its completion file, so that a repeated commit does not delete the files of a later overwrite.
//! 6. It deletes the lock file. The other two files are deleted when the job has ended.

use weir_storage::Created;
use weir_types::{Code, Error, Result};

use super::directory::Directory;
use crate::bounds::Bounds;

const LOCK_FILE: &str = ".overwrite-lock";
const HOLDER_BYTES_MAX: u64 = 256;

/// One sink's access to the lock of its table.
pub(super) struct OverwriteLock<'a> {
    pub(super) table: &'a Directory,
    /// The directory of the lock file.
    root: Directory,
    family: &'a str,
}

impl<'a> OverwriteLock<'a> {
    /// A table whose path is a partition of another table shares that table's lock, if `bounds` permit it. For `family`,
    /// see [`super::parts::file_family`].
    pub(super) fn new(table: &'a Directory, family: &'a str, bounds: &Bounds) -> Self {
        let mut root = table.clone();
        while root.location.name().is_some_and(|name| name.contains('='))
            && let Some(parent) = root.location.parent().filter(|parent| bounds.check_location(parent).is_ok())
        {
            root.location = parent;
        }
        Self { table, root, family }
    }

    /// Returns whether this sink may have changed the table, so that its overwrite must be completed.
    pub(super) fn has_begun(&self) -> Result<bool> {
        Ok(self.table.has_file(&self.start_file())? || self.is_complete()?)
    }

    /// Records that this sink is about to change the table. It must hold the lock.
    pub(super) fn begin(&self) -> Result<()> {
        self.table.storage.put(&self.table.file(&self.start_file()), &[])
    }

    /// Takes the lock, unless this sink already holds it.
    ///
    /// # Errors
    /// `UNAVAILABLE` while another job holds it.
    pub(super) fn acquire(&self) -> Result<()> {
        let file = self.root.file(LOCK_FILE);
        match self.table.storage.put_if_absent(&file, self.family.as_bytes()) {
            Ok(Created::New) => return Ok(()),
            Ok(Created::Exists) => {}
            // A store without conditional writes can still be overwritten by one job at a time.
            Err(error) if error.code == Code::Unsupported => return Ok(()),
            Err(error) => return Err(error),
        }
        if self.is_held()? {
            return Ok(());
        }
        Err(Error::unavailable(format!("another job is overwriting {}", self.table))
            .with_hint(format!("{file} begins with the id of that job. If the job no longer exists, delete the file.")))
    }

    /// Returns whether this sink has replaced the table's files.
    pub(super) fn is_complete(&self) -> Result<bool> {
        self.table.has_file(&self.completion_file())
    }

    /// Records that this sink has replaced the table's files, and releases the lock.
    pub(super) fn complete(&self) -> Result<()> {
        self.table.storage.put(&self.table.file(&self.completion_file()), &[])?;
        self.release()
    }

    /// Removes the files of a job that has ended.
    pub(super) fn clean_up(&self) -> Result<()> {
        self.release()?;
        self.table.delete_file(&self.start_file())?;
        self.table.delete_file(&self.completion_file())
    }

    fn release(&self) -> Result<()> {
        if self.is_held()? {
            self.root.delete_file(LOCK_FILE)?;
            self.root.sync()?;
        }
        Ok(())
    }

    fn is_held(&self) -> Result<bool> {
        match self.table.storage.read_range(&self.root.file(LOCK_FILE), 0..HOLDER_BYTES_MAX) {
            Ok(holder) => Ok(holder == self.family.as_bytes()),
            Err(error) if error.code == Code::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn start_file(&self) -> String {
        format!(".overwriting-{}", self.family)
    }

    fn completion_file(&self) -> String {
        format!(".overwritten-{}", self.family)
    }
}
