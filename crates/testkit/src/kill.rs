//! Copies the directory of a running store. The copy has the files that a killed process would leave: all data that was
//! written, and nothing that a clean shutdown adds.

use std::path::Path;
use std::{fs, io};

use tempfile::TempDir;

/// Copies a directory into a new temporary directory.
///
/// # Errors
/// Returns the first error of the file system.
pub fn killed(dir: &Path) -> io::Result<TempDir> {
    let copy = TempDir::new()?;
    copy_as_killed(dir, copy.path())?;
    Ok(copy)
}

/// Copies a directory into an existing directory.
///
/// # Errors
/// Returns the first error of the file system.
pub fn copy_as_killed(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir_all(&target)?;
            copy_as_killed(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
