//! Creates directories and small files that survive a machine crash, and checks that paths are within their [`bounds`].
//!
//! On Linux, a file's name is an entry in its directory. The name is durable only after that directory has been
//! fsynced, and the directory's own name only after its parent has been fsynced (see fsync(2)). All functions here
//! follow that order, and all of them block.

pub mod bounds;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

/// Creates a directory and its missing ancestors, and fsyncs the parent of each.
///
/// # Errors
/// Any I/O error. Some of the directories may have been created.
pub fn create_directories(directory: &Path) -> io::Result<()> {
    create_directories_with(directory, sync_directory)
}

fn create_directories_with(directory: &Path, sync: impl Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let missing: Vec<_> =
        directory.ancestors().take_while(|path| !path.as_os_str().is_empty() && !path.exists()).collect();
    fs::create_dir_all(directory)?;
    for created in missing.iter().rev() {
        let parent = created.parent().filter(|parent| !parent.as_os_str().is_empty());
        sync(parent.unwrap_or(Path::new(".")))?;
    }
    Ok(())
}

/// Makes the entries of a directory durable.
///
/// # Errors
/// Any I/O error.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Atomically replaces a file with `bytes`. After a crash, the file has either the old or the new contents in full. A
/// crash may leave the temporary file `<name>.tmp` in the same directory.
///
/// # Errors
/// Any I/O error. The old file is then intact, unless only the final sync of the directory failed.
pub fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    // Open the directory first, so that running out of file descriptors fails before the file is replaced.
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = parent.map(File::open).transpose()?;
    let write = || {
        let mut file = File::create(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    if let Err(error) = write() {
        // Remove the partial file, so that it does not keep a full disk full.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    directory.map_or(Ok(()), |directory| directory.sync_all())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn every_directory_that_is_created_is_made_durable_in_its_parent() {
        let base = tempfile::tempdir().unwrap();
        let wanted = base.path().join("a/b");
        let synced = RefCell::new(Vec::new());
        let note = |path: &Path| {
            synced.borrow_mut().push(path.to_owned());
            sync_directory(path)
        };
        create_directories_with(&wanted, note).unwrap();
        assert!(wanted.is_dir());
        assert_eq!(synced.take(), [base.path().to_owned(), base.path().join("a")]);
        create_directories_with(&wanted, note).unwrap();
        assert_eq!(synced.take(), Vec::<PathBuf>::new());
    }

    #[test]
    fn a_file_is_replaced_whole_and_leaves_nothing_beside_it() {
        let base = tempfile::tempdir().unwrap();
        let path = base.path().join("positions.json");
        replace_file(&path, b"old").unwrap();
        replace_file(&path, b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read_dir(base.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_file_that_cannot_be_replaced_stays_as_it_was() {
        let base = tempfile::tempdir().unwrap();
        let path = base.path().join("positions.json");
        fs::create_dir_all(path.join("in the way")).unwrap();
        replace_file(&path, b"new").unwrap_err();
        assert!(path.join("in the way").is_dir());
        assert_eq!(fs::read_dir(base.path()).unwrap().count(), 1);
    }
}
