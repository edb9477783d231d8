//! Lists and opens the files of a filesystem table.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;

use weir_connector_kinds::filesystem::{is_visible_directory, is_visible_file, location, monitor_interval, path};
use weir_connector_kinds::glob::{self, Glob};
use weir_storage::{FileInfo, FileReader, Location, Storage};
use weir_types::graph::ConnectorSpec;
use weir_types::location::ObjectUrl;
use weir_types::{Code, Error, Result};

use super::directory::storage_of;
use crate::bounds::Bounds;

/// The files that a table reads. All calls block.
#[derive(Clone, Debug)]
pub struct TableFiles {
    /// The storage, with the table's credentials.
    pub storage: Storage,
    /// The table's file or directory, or the directory before the first wildcard.
    pub root: Location,
    /// The table's path, including its wildcards.
    path: Location,
    glob: Glob,
    bounds: Bounds,
    is_monitored: bool,
}

impl TableFiles {
    /// Interprets a table's path. The part of a local path that exists is literal, even with wildcard characters.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the path is malformed; `PERMISSION_DENIED` if it is outside the permitted roots.
    pub fn of(table: &ConnectorSpec) -> Result<Self> {
        let text = path(table)?;
        let path = location(text)?;
        let bounds = Bounds::of(table);
        bounds.check_location(&path)?;
        let (root, glob) = match glob::split(text, existing_prefix_bytes(text)) {
            Some((root, pattern)) => (location(root)?, Glob::parse(pattern)?),
            None => (path.clone(), Glob::default()),
        };
        Ok(Self {
            storage: storage_of(table)?,
            root,
            path,
            glob,
            bounds,
            is_monitored: monitor_interval(table).is_some(),
        })
    }

    /// Lists the table's non-hidden files by relative path, in no particular order. If the root is a file, returns its
    /// name. A result with more than `max` entries may be incomplete.
    ///
    /// # Errors
    /// `NOT_FOUND` if a local root is missing, or if nothing matches a pattern or URL of a table that is not monitored;
    /// `PERMISSION_DENIED` if a symbolic link leads out of the permitted roots; and see [`Storage`].
    pub fn list(&self, max: u64) -> Result<Vec<FileInfo>> {
        self.bounds.check_location(&self.root)?;
        if self.glob.is_empty() {
            match self.storage.stat(&self.root) {
                // Opening a device or a named pipe could block forever.
                Ok(Some(_)) if self.root.as_local().is_some_and(|root| !root.is_file()) => {}
                // Some stores represent a directory by an empty object.
                Ok(Some(file)) if file.bytes > 0 || !self.storage.is_directory(&self.root)? => return Ok(vec![file]),
                // The permission may cover only the objects below the root.
                Err(error) if error.code != Code::PermissionDenied => return Err(error),
                _ => {}
            }
        }
        let files = match &self.root {
            Location::Object(root) => self.list_objects(root, max)?,
            Location::Local(root) => self.list_local(root, max).map_err(|error| match error.downcast::<Error>() {
                Ok(outside) => outside,
                Err(error) if error.kind() == io::ErrorKind::NotFound => self.not_found(&error.to_string()),
                Err(error) => Error::io(format!("could not read {}", self.path), &error),
            })?,
        };
        if files.is_empty() && !self.is_monitored && !(self.glob.is_empty() && self.storage.is_directory(&self.root)?) {
            return Err(self.not_found("no file matches this path"));
        }
        Ok(files)
    }

    /// Returns the location of a listed file.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` if it is outside the permitted roots, and see [`Storage`].
    pub fn location(&self, relative: &str) -> Result<Location> {
        // This happens if the path was taken literally for the listing, and does not exist here.
        if !self.glob.matches(relative) {
            return Err(self.not_found("the path does not exist on this machine"));
        }
        let below = self.root.join(relative);
        let is_root = self.glob.is_empty()
            && match &self.root {
                Location::Local(root) => !root.is_dir(),
                Location::Object(root) => {
                    root.name() == relative
                        && self
                            .storage
                            .stat(&self.root)?
                            .is_some_and(|file| file.bytes > 0 || self.storage.stat(&below) == Ok(None))
                }
            };
        let location = if is_root { self.root.clone() } else { below };
        self.bounds.check_location(&location).map(|()| location)
    }

    /// Opens a listed file.
    ///
    /// # Errors
    /// As [`TableFiles::location`].
    pub fn open(&self, relative: &str) -> Result<FileReader> {
        self.storage.open(&self.location(relative)?)
    }

    fn not_found(&self, reason: &str) -> Error {
        let detail = match std::env::current_dir() {
            Ok(base) if self.path.as_local().is_some_and(Path::is_relative) => {
                format!("{reason}; the relative path was resolved against {}", base.display())
            }
            _ => reason.to_owned(),
        };
        Error::not_found(format!("could not read {}", self.path))
            .with_detail(detail)
            .with_hint("The option 'path' must name a file or directory that the JobManager can read.")
    }

    /// Omits empty objects, which have no rows and may stand for directories.
    fn list_objects(&self, root: &ObjectUrl, max: u64) -> Result<Vec<FileInfo>> {
        let mut found = Vec::new();
        self.storage.visit_objects(root, self.glob.prefix(), |file| {
            if file.bytes > 0 && is_visible_file(&file.name) && self.glob.matches(&file.name) {
                found.push(file);
            }
            if found.len() as u64 > max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(found)
    }

    /// Follows symbolic links within the permitted roots. Files that are deleted during the listing are skipped.
    fn list_local(&self, root: &Path, max: u64) -> io::Result<Vec<FileInfo>> {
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
                if !self.glob.may_match_below(&relative) || (!is_visible_file(&relative) && !is_partition()) {
                    continue;
                }
                if entry.file_type().is_ok_and(|kind| kind.is_symlink()) {
                    self.bounds.check(&path).map_err(io::Error::other)?;
                }
                match std::fs::metadata(&path) {
                    Ok(entry) if entry.is_dir() => directories.push(path),
                    Ok(entry) if self.glob.matches(&relative) => found.push(FileInfo::from_metadata(relative, &entry)),
                    Ok(_) => {}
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
}

/// Returns the length of the longest prefix of `path` that names an existing local file or directory.
fn existing_prefix_bytes(path: &str) -> usize {
    let exists = |end: &usize| location(&path[..*end]).is_ok_and(|prefix| prefix.as_local().is_some_and(Path::exists));
    path.match_indices('/').map(|(slash, _)| slash).chain([path.len()]).rfind(exists).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visible_files_within(bounds: &Bounds, path: &Path) -> Result<Vec<String>> {
        let options = [("path".to_owned(), path.display().to_string())].into();
        let mut table = ConnectorSpec { kind: weir_connector_kinds::filesystem::KIND, options };
        bounds.impose(&mut table);
        let mut names: Vec<_> = TableFiles::of(&table)?.list(9)?.into_iter().map(|file| file.name).collect();
        names.sort();
        Ok(names)
    }

    fn visible_files(path: &Path) -> Result<Vec<String>> {
        visible_files_within(&Bounds::default(), path)
    }

    #[test]
    fn a_path_is_a_pattern_unless_it_exists_and_stays_within_its_roots() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a1", "a2", "a[1]", ".a3"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        assert_eq!(visible_files(&dir.path().join("*[1-3]")).unwrap(), ["a1", "a2"]);
        assert_eq!(visible_files(&dir.path().join("a[1]")).unwrap(), ["a[1]"]);
        std::fs::create_dir(dir.path().join("d[1]")).unwrap();
        std::fs::write(dir.path().join("d[1]/x.csv"), "").unwrap();
        assert_eq!(visible_files(&dir.path().join("d[1]/*.csv")).unwrap(), ["x.csv"]);
        assert_eq!(visible_files(&dir.path().join("b*")).unwrap_err().code, Code::NotFound);
        assert!(visible_files(Path::new("missing")).unwrap_err().detail.unwrap().contains("resolved against /"));
        let outside = visible_files_within(&Bounds::new([dir.path().join("a")]), &dir.path().join("a*"));
        assert_eq!(outside.unwrap_err().code, Code::PermissionDenied);
    }

    #[test]
    fn the_partitions_of_a_column_that_begins_with_an_underscore_are_not_hidden() {
        let dir = tempfile::tempdir().unwrap();
        for file in ["_p=a/_q=b/part", "_p=a/_SUCCESS", "_p=a/_file=1", "_temporary/_p=a/part", ".staged/_p=a/part"] {
            let path = dir.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        assert_eq!(visible_files(dir.path()).unwrap(), ["_p=a/_q=b/part"]);
    }

    #[test]
    fn a_missing_file_is_an_error_only_if_a_path_or_link_refers_to_it() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a"), "").unwrap();
        assert_eq!(visible_files(dir.path()).unwrap(), ["a"]);
        std::os::unix::fs::symlink("nothing", dir.path().join("b")).unwrap();
        for missing in [dir.path(), dir.path().join("c").as_path()] {
            assert_eq!(visible_files(missing).unwrap_err().code, Code::NotFound);
        }
    }
}
