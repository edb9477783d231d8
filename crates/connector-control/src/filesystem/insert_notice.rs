//! The file with which a sink announces its last commit, so that an overwrite replaces all of its rows or none.
//!
//! A commit renames its files one by one. An overwrite that listed the table meanwhile would delete only some of them.
//! Inserts do not wait for each other or for overwrites.

use weir_types::{Error, Result};

use super::directory::Directory;
use super::overwrite_lock::GuardedDirectories;
use crate::bounds::Bounds;

const PREFIX: &str = ".inserting-";

/// The notices of a table.
pub(super) struct InsertNotices(GuardedDirectories);

impl InsertNotices {
    pub(super) fn new(table: &Directory, bounds: &Bounds) -> Self {
        Self(GuardedDirectories::new(table, bounds))
    }

    /// Announces the commit of a family. It must precede the first rename.
    pub(super) fn put(&self, family: &str) -> Result<()> {
        self.0.for_each(|directory| directory.storage.put(&directory.file(&format!("{PREFIX}{family}")), &[]))
    }

    pub(super) fn remove(&self, family: &str) -> Result<()> {
        self.0.for_each(|directory| directory.delete_file(&format!("{PREFIX}{family}")))
    }

    /// Checks that no sink is in its last commit.
    ///
    /// # Errors
    /// `UNAVAILABLE` otherwise.
    pub(super) fn check_none(&self) -> Result<()> {
        self.0.for_each(|directory| {
            let Some(name) = directory.names(PREFIX)?.pop() else { return Ok(()) };
            let file = directory.file(&name);
            Err(Error::unavailable(format!("another job is committing an insert into {directory}")).with_hint(format!(
                "The name of {file} has the id of that job, and `weir job show` shows why its commit fails. Its commit \
                 is retried until it is repaired, even after a cancellation. If its cluster no longer exists, delete the file."
            )))
        })
    }
}
