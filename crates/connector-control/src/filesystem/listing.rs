//! Lists and opens the files of a filesystem table.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;

use weir_connector_kinds::file_selection::{Regex, path_pattern};
use weir_connector_kinds::filesystem::{
    IGNORE_TABLE_FORMATS, is_visible_directory, is_visible_file, location, monitor_interval, path,
};
use weir_connector_kinds::glob::{self, Glob};
use weir_storage::{FileInfo, FileReader, Listing, Location, Storage, concurrently};
use weir_types::graph::ConnectorSpec;
use weir_types::location::ObjectUrl;
use weir_types::{Code, Error, Result};

use super::directory::storage_of;
use super::links::DistinctFiles;
use super::table_formats::{self, FoundTables};
use crate::bounds::Bounds;

/// The part of a directory that a listing needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Descent {
    /// No file below the directory is needed.
    None,
    /// It depends on the names of the subdirectories.
    Some,
    /// All files below the directory are needed.
    All,
}

/// The result of a listing.
#[derive(Debug, Default)]
pub struct FoundFiles {
    /// The files, by relative path.
    pub files: Vec<FileInfo>,
    /// Whether the table's root is a directory.
    pub is_directory: bool,
    /// Whether a directory was not listed.
    pub has_skipped: bool,
    /// Whether an entry disappeared during the listing. If it was renamed, its files may be missing under both names.
    pub has_lost_entries: bool,
}

impl FoundFiles {
    /// Returns the number of files and their latest modification time, which change when a file is added.
    pub fn summary(&self) -> (usize, Option<i64>) {
        (self.files.len(), self.files.iter().map(|file| file.modified_ms).max())
    }

    /// Returns whether the whole table has no files.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && !self.has_skipped
    }
}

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
    /// The regular expression for the absolute paths of the files, and the absolute path of the root.
    pattern: Option<(Regex, String)>,
    bounds: Bounds,
    is_monitored: bool,
    ignores_table_formats: bool,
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
            pattern: path_pattern(table)?.map(|pattern| (pattern, absolute_path(&root))),
            root,
            path,
            glob,
            bounds,
            is_monitored: monitor_interval(table).is_some(),
            ignores_table_formats: table.boolean(IGNORE_TABLE_FORMATS, false)?,
        })
    }

    /// Lists the table's non-hidden files by relative path, in no particular order. If the root is a file, returns its
    /// name. A result with more than `max` entries may be incomplete.
    ///
    /// # Errors
    /// `NOT_FOUND` if a local root is missing, or if nothing matches a pattern or URL of a table that is not monitored;
    /// `PERMISSION_DENIED` if a symbolic link leads out of the permitted roots; `UNSUPPORTED` if a file belongs to a table
    /// in a format such as Delta Lake; and see [`Storage`].
    pub fn list(&self, max: u64) -> Result<Vec<FileInfo>> {
        if let Some(file) = self.root_file()? {
            return Ok(vec![file]);
        }
        let files = self.walk(max, &|_| Descent::All)?.files;
        if files.is_empty() && !self.is_monitored && !(self.glob.is_empty() && self.storage.is_directory(&self.root)?) {
            return Err(self.not_found("no file matches this path"));
        }
        // An incomplete listing may have ended inside a table, before its metadata.
        let unfinished = files.last().filter(|_| files.len() as u64 > max);
        self.check_outside_table_formats(unfinished.map_or("", |file| table_formats::split_last(&file.name).0))?;
        Ok(files)
    }

    /// Checks the directories that [`TableFiles::walk`] does not see: `directory`, which is relative to the root, and those
    /// above it.
    ///
    /// # Errors
    /// `UNSUPPORTED` if one of them is a table in a format such as Delta Lake.
    pub fn check_outside_table_formats(&self, directory: &str) -> Result<()> {
        if self.ignores_table_formats {
            return Ok(());
        }
        table_formats::check_enclosing(&self.storage, &self.bounds, &self.root.join(directory))
    }

    /// Returns the table's only file, if its path names one.
    ///
    /// # Errors
    /// As [`TableFiles::list`].
    pub fn root_file(&self) -> Result<Option<FileInfo>> {
        self.bounds.check_location(&self.root)?;
        if !self.glob.is_empty() {
            return Ok(None);
        }
        Ok(match self.storage.stat(&self.root) {
            // Opening a device or a named pipe could block forever.
            Ok(Some(_)) if self.root.as_local().is_some_and(|root| !root.is_file()) => None,
            // Some stores represent a directory by an empty object.
            Ok(Some(file)) if file.bytes > 0 || !self.storage.is_directory(&self.root)? => Some(file),
            // The permission may cover only the objects below the root.
            Err(error) if error.code != Code::PermissionDenied => return Err(error),
            _ => None,
        })
    }

    /// Lists the files below the root, in the directories that `descent` allows. It stops after more than `max` files.
    ///
    /// # Errors
    /// As [`TableFiles::list`].
    pub fn walk(&self, max: u64, descent: &dyn Fn(&str) -> Descent) -> Result<FoundFiles> {
        self.bounds.check_location(&self.root)?;
        let mut found = FoundFiles { is_directory: true, ..FoundFiles::default() };
        let tables = match &self.root {
            Location::Object(root) => self.list_objects(root, max, descent, &mut found)?,
            Location::Local(root) => {
                self.list_local(root, max, descent, &mut found).map_err(|error| match error.downcast::<Error>() {
                    Ok(outside) => outside,
                    Err(error) if error.kind() == io::ErrorKind::NotFound => self.not_found(&error.to_string()),
                    Err(error) => Error::io(format!("could not read {}", self.path), &error),
                })?
            }
        };
        if !self.ignores_table_formats {
            tables.check(&self.root, &found.files)?;
        }
        Ok(found)
    }

    /// Returns whether the table's wildcards and its regular expression match a path below the root.
    pub fn includes(&self, relative: &str) -> bool {
        let is_match = |(pattern, root): &(Regex, String)| pattern.is_match(&format!("{root}/{relative}"));
        self.glob.matches(relative) && self.pattern.as_ref().is_none_or(is_match)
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
        let hint = match self.path.as_local().is_some_and(|path| path.iter().any(|name| name == "~")) {
            true => "Weir does not expand ~. Write the absolute path of the home directory in its place.",
            false => "The option 'path' must name a file or directory that the JobManager can read.",
        };
        Error::not_found(format!("could not read {}", self.path)).with_detail(detail).with_hint(hint)
    }

    /// Lists one level of directories at a time, until `descent` allows a flat listing of all their objects.
    fn list_objects(
        &self,
        root: &ObjectUrl,
        max: u64,
        descent: &dyn Fn(&str) -> Descent,
        found: &mut FoundFiles,
    ) -> Result<FoundTables> {
        let mut tables = FoundTables::default();
        let mut directories = vec![String::new()];
        while !directories.is_empty() {
            let mut level: Vec<_> = directories.drain(..).map(|directory| (descent(&directory), directory)).collect();
            found.has_skipped |= level.iter().any(|(descent, _)| *descent == Descent::None);
            level.retain(|(descent, _)| *descent != Descent::None);
            for listing in concurrently(&level, |(descent, directory)| self.list_prefix(root, directory, *descent, max))
            {
                let (listing, tables_below) = listing?;
                tables.extend(tables_below);
                found.files.extend(listing.files);
                directories.extend(listing.directories);
            }
        }
        Ok(tables)
    }

    /// Returns paths relative to the root. Omits empty objects, which have no rows and may stand for directories.
    fn list_prefix(
        &self,
        root: &ObjectUrl,
        directory: &str,
        descent: Descent,
        max: u64,
    ) -> Result<(Listing, FoundTables)> {
        let mut tables = FoundTables::default();
        let is_wanted = |file: &FileInfo| file.bytes > 0 && is_visible_file(&file.name) && self.includes(&file.name);
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        if descent == Descent::Some {
            let location = if directory.is_empty() { self.root.clone() } else { self.root.join(directory) };
            let Listing { files, directories } = self.storage.list(&location)?;
            if !self.ignores_table_formats {
                directories
                    .iter()
                    .for_each(|name| tables.on_entry(&self.storage, &self.root, &format!("{prefix}{name}")));
            }
            let files = files.into_iter().map(|file| FileInfo { name: format!("{prefix}{}", file.name), ..file });
            let directories = directories.iter().filter(|name| is_visible_directory(name));
            let directories = directories.map(|name| format!("{prefix}{name}"));
            let listing = Listing {
                files: files.filter(is_wanted).collect(),
                directories: directories.filter(|directory| self.glob.may_match_below(directory)).collect(),
            };
            return Ok((listing, tables));
        }
        let mut files = Vec::new();
        self.storage.visit_objects(root, if prefix.is_empty() { self.glob.prefix() } else { &prefix }, |file| {
            tables.on_object(&file.name);
            files.extend(Some(file).filter(is_wanted));
            if files.len() as u64 > max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok((Listing { files, directories: Vec::new() }, tables))
    }

    /// Follows symbolic links within the permitted roots. Files that are deleted during the listing are skipped.
    fn list_local(
        &self,
        root: &Path,
        max: u64,
        descent: &dyn Fn(&str) -> Descent,
        found: &mut FoundFiles,
    ) -> io::Result<FoundTables> {
        let mut tables = FoundTables::default();
        let mut files = DistinctFiles::default();
        let mut directories = vec![(root.to_path_buf(), false)];
        'listing: while let Some((directory, is_below_link)) = directories.pop() {
            let entries = match std::fs::read_dir(&directory) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && directory != root => {
                    found.has_lost_entries = true;
                    continue;
                }
                entries => entries?,
            };
            for entry in entries {
                let entry = entry?;
                let path = entry.path();
                let relative = path.strip_prefix(root).unwrap_or(&path).to_string_lossy().into_owned();
                if !self.ignores_table_formats {
                    tables.on_entry(&self.storage, &self.root, &relative);
                }
                let is_partition = || is_visible_directory(&entry.file_name().to_string_lossy()) && path.is_dir();
                if !self.glob.may_match_below(&relative) || (!is_visible_file(&relative) && !is_partition()) {
                    continue;
                }
                let is_link = entry.file_type().is_ok_and(|kind| kind.is_symlink());
                if is_link {
                    self.bounds.check(&path).map_err(io::Error::other)?;
                }
                match std::fs::metadata(&path) {
                    Ok(entry) if entry.is_dir() && descent(&relative) == Descent::None => found.has_skipped = true,
                    Ok(entry) if entry.is_dir() => directories.push((path, is_below_link || is_link)),
                    Ok(_) if self.includes(&relative) && path.to_str().is_none() => {
                        let message = format!("the name of {relative} is not valid UTF-8; rename it");
                        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
                    }
                    Ok(entry) if self.includes(&relative) => files.add(relative, &entry, is_below_link || is_link),
                    Ok(_) => {}
                    // Skip a file that was just deleted, but report a dangling symlink, which was meant to supply data.
                    Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {
                        found.has_lost_entries = true;
                    }
                    Err(error) => return Err(error),
                }
                if files.count_min() > max {
                    break 'listing;
                }
            }
        }
        found.files = files.into_files();
        Ok(tables)
    }
}

/// Returns the absolute path of a directory without a trailing slash. As in Flink, that of an object omits the bucket.
fn absolute_path(directory: &Location) -> String {
    let path = match directory {
        Location::Local(path) => std::path::absolute(path).as_ref().unwrap_or(path).display().to_string(),
        Location::Object(url) => format!("/{}", url.prefix()),
    };
    path.trim_end_matches('/').to_owned()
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

    #[test]
    fn a_file_with_links_is_listed_once_in_each_partition() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        ["day", "p=1"].iter().for_each(|name| std::fs::create_dir(at(name)).unwrap());
        ["day/log", "x", "y", ".hidden"].iter().for_each(|name| std::fs::write(at(name), "1").unwrap());
        for (target, link) in [("day/log", "current"), ("day", "a"), ("y", "b"), (".hidden", "c"), (".hidden", "d")] {
            std::os::unix::fs::symlink(target, at(link)).unwrap();
        }
        ["z", "p=1/x"].iter().for_each(|link| std::fs::hard_link(at("x"), at(link)).unwrap());
        assert_eq!(visible_files(dir.path()).unwrap(), ["c", "day/log", "p=1/x", "x", "y"]);
        assert_eq!(visible_files(&at("cur*")).unwrap(), ["current"]);
    }

    #[test]
    fn a_tilde_is_explained() {
        assert!(visible_files(Path::new("/w/~/x.csv")).unwrap_err().hint.unwrap().contains("does not expand ~"));
    }
}
