//! Lists the files of a filesystem table.

use std::io;
use std::path::Path;

use weir_connector_kinds::filesystem::{is_visible_directory, is_visible_file};

use crate::bounds::Bounds;

/// Lists the non-hidden files under `root` as relative paths, in no particular order. If `root` is a file, returns its
/// name. A result with more than `max` entries may be incomplete. Files that are deleted during the listing are
/// skipped.
///
/// # Errors
/// Any I/O error.
pub fn visible_files(root: &Path, max: u64) -> io::Result<Vec<String>> {
    visible_files_within(&Bounds::default(), root, max)
}

/// Like [`visible_files`], but fails instead of following a symlink out of the permitted roots.
///
/// # Errors
/// Any I/O error, or the error of the bounds check, which [`io::Error::downcast`] extracts.
pub fn visible_files_within(bounds: &Bounds, root: &Path, max: u64) -> io::Result<Vec<String>> {
    bounds.check(root).map_err(io::Error::other)?;
    if std::fs::metadata(root)?.is_file() {
        return Ok(root.file_name().map(|name| name.to_string_lossy().into_owned()).into_iter().collect());
    }
    let mut found = Vec::new();
    let mut directories = vec![root.to_path_buf()];
    while let Some(directory) = directories.pop() {
        let entries = match std::fs::read_dir(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && directory != root => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let path = entry.path();
            let relative = path.strip_prefix(root).unwrap_or(&path).to_string_lossy().into_owned();
            let is_partition = || is_visible_directory(&entry.file_name().to_string_lossy()) && path.is_dir();
            if !is_visible_file(&relative) && !is_partition() {
                continue;
            }
            if entry.file_type().is_ok_and(|kind| kind.is_symlink()) {
                bounds.check(&path).map_err(io::Error::other)?;
            }
            match std::fs::metadata(&path) {
                Ok(entry) if entry.is_dir() => directories.push(path),
                Ok(_) => found.push(relative),
                // Skip a file that was just deleted, but report a dangling symlink, which was meant to supply data.
                Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {}
                Err(error) => return Err(error),
            }
        }
        if found.len() as u64 > max {
            break;
        }
    }
    Ok(found)
}

/// Returns the total size of the table's files.
///
/// # Errors
/// Any I/O error.
pub(super) fn bytes(bounds: &Bounds, root: &Path, max: u64) -> io::Result<u64> {
    let files = visible_files_within(bounds, root, max)?;
    let found = std::fs::metadata(root)?;
    if found.is_file() {
        return Ok(found.len());
    }
    files.iter().map(|file| Ok(std::fs::metadata(root.join(file))?.len())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_measured_within_their_roots_alone() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [("a", "12"), ("b", "345"), (".hidden", "6")] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        assert_eq!(bytes(&Bounds::default(), dir.path(), 9).unwrap(), 5);
        assert_eq!(bytes(&Bounds::default(), &dir.path().join("b"), 9).unwrap(), 3);
        assert!(bytes(&Bounds::new([dir.path().join("other")]), dir.path(), 9).is_err());
    }

    #[test]
    fn the_partitions_of_a_column_that_begins_with_an_underscore_are_not_hidden() {
        let dir = tempfile::tempdir().unwrap();
        for file in ["_p=a/_q=b/part", "_p=a/_SUCCESS", "_p=a/_file=1", "_temporary/_p=a/part", ".staged/_p=a/part"] {
            let path = dir.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        assert_eq!(visible_files(dir.path(), 9).unwrap(), ["_p=a/_q=b/part"]);
    }

    #[test]
    fn a_missing_file_is_an_error_only_if_a_path_or_link_refers_to_it() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a"), "").unwrap();
        assert_eq!(visible_files(dir.path(), 9).unwrap(), ["a"]);
        std::os::unix::fs::symlink("nothing", dir.path().join("b")).unwrap();
        for missing in [dir.path(), dir.path().join("c").as_path()] {
            assert_eq!(visible_files(missing, 9).unwrap_err().kind(), io::ErrorKind::NotFound);
        }
    }
}
