//! Checks that the paths of tables and snapshots are under the permitted root directories.
//!
//! The JobManager assigns the roots to a job. Each process checks a path against them just before it opens the path,
//! because a symbolic link can have a different target on each machine and can change over time.
//!
//! Invariant: a rejection reveals nothing about a path outside the roots, not even whether it exists.

use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

/// The option with a table's roots, one a line. No script can give it.
pub const ROOTS: &str = "$roots";

/// Directories that paths lie below; without any they may lie anywhere.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds(Vec<PathBuf>);

impl Bounds {
    /// Below these.
    pub fn new(roots: impl IntoIterator<Item = PathBuf>) -> Self {
        Self(roots.into_iter().collect())
    }

    /// Those that a table was given.
    pub fn of(table: &ConnectorSpec) -> Self {
        Self::new(table.text(ROOTS).unwrap_or_default().lines().map(PathBuf::from))
    }

    /// Gives them to a table.
    pub fn impose(&self, table: &mut ConnectorSpec) {
        table.options.insert(ROOTS.to_owned(), self.joined("\n"));
    }

    /// Whether paths may lie anywhere.
    pub fn is_everywhere(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a path may be opened.
    ///
    /// # Errors
    /// As [`Bounds::resolve`].
    pub fn check(&self, path: &Path) -> Result<()> {
        if self.is_everywhere() { Ok(()) } else { self.resolve(path).map(drop) }
    }

    /// The place that a path means, which need not exist yet, if that lies below a root.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` if it does not, or if nobody can tell.
    pub fn resolve(&self, path: &Path) -> Result<PathBuf> {
        let is_within =
            |place: &PathBuf| self.0.iter().filter_map(|root| place_of(root)).any(|root| place.starts_with(root));
        place_of(path).filter(is_within).ok_or_else(|| {
            Error::new(Code::PermissionDenied, format!("{} is outside the allowed root directories", path.display()))
                .with_detail(format!(
                    "after symbolic links are resolved, the path must be under {}",
                    self.joined(" or ")
                ))
                .with_hint("Use an absolute path, without `..`, inside an allowed root directory.")
        })
    }

    /// The same for a snapshot's directory, with what is in it.
    ///
    /// # Errors
    /// As [`Bounds::resolve`].
    pub fn resolve_with_files(&self, directory: &Path) -> Result<PathBuf> {
        let place = self.resolve(directory)?;
        // What cannot be listed fails where it is read.
        let entries = std::fs::read_dir(&place).into_iter().flatten().flatten();
        let mut links = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_symlink()));
        links.try_for_each(|link| self.check(&link.path()))?;
        Ok(place)
    }

    /// Whether a snapshot's directory may be opened: one that is named as below a root must still lie there, with what is in it. All others are
    /// the cluster's own, which no root holds.
    ///
    /// # Errors
    /// As [`Bounds::resolve`].
    pub fn check_snapshot(&self, directory: &Path) -> Result<()> {
        let holds = |root: &PathBuf| {
            directory.starts_with(root) || place_of(root).is_some_and(|root| directory.starts_with(root))
        };
        if self.0.iter().any(holds) { self.resolve_with_files(directory).map(drop) } else { Ok(()) }
    }

    /// Each root.
    pub fn roots(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|root| root.display().to_string())
    }

    fn joined(&self, between: &str) -> String {
        self.roots().collect::<Vec<_>>().join(between)
    }
}

/// A path without links: of as much of it as exists, and the rest as it is written.
fn place_of(path: &Path) -> Option<PathBuf> {
    // With `..`, a way out and back in would tell what lies outside. Some who read options trim them, and would open another file.
    let is_plain = path.is_absolute()
        && !path.components().any(|part| part == Component::ParentDir)
        && !path.to_string_lossy().ends_with(char::is_whitespace);
    for existing in path.ancestors().filter(|_| is_plain) {
        match existing.symlink_metadata() {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            found => match existing.canonicalize() {
                Ok(place) => {
                    return Some(place.components().chain(path.strip_prefix(existing).ok()?.components()).collect());
                }
                // It was removed this moment.
                Err(error) if error.kind() == ErrorKind::NotFound && found.is_ok_and(|found| !found.is_symlink()) => {}
                // A link to nothing leads to wherever that is created.
                Err(_) => return None,
            },
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_path_lies_where_its_links_lead() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().canonicalize().unwrap().join(name);
        for directory in ["disk/root/in", "disk/rooted", "outside"] {
            std::fs::create_dir_all(path(directory)).unwrap();
        }
        let links =
            [("disk/root", "root"), ("outside", "root/out"), ("root/in", "root/back"), ("nothing", "root/loose")];
        for (to, link) in links.into_iter().chain([("root/ring", "root/ring")]) {
            symlink(path(to), path(link)).unwrap();
        }
        let bounds = Bounds::new([path("root")]);
        assert_eq!(bounds.resolve(&path("root")).unwrap(), path("disk/root"));
        assert_eq!(bounds.resolve(&path("root/back/new/file")).unwrap(), path("disk/root/in/new/file"));
        let outside = ["disk/rooted", "root/out", "root/out/new", "root/loose", "root/ring", "root/../outside"];
        for name in outside.into_iter().chain(["root/new/../../outside", "outside/../root", "root/out "]) {
            assert_eq!(bounds.resolve(&path(name)).unwrap_err().code, Code::PermissionDenied, "{name}");
        }
        assert!(bounds.resolve(Path::new("root")).is_err());
        assert!(
            bounds.resolve_with_files(&path("root")).is_err() && bounds.resolve_with_files(&path("root/in")).is_ok()
        );
        for (name, is_opened) in
            [("root/in/new", true), ("root/out/new", false), ("disk/root", false), ("outside", true)]
        {
            assert_eq!(bounds.check_snapshot(&path(name)).is_ok(), is_opened, "{name}");
        }
        Bounds::default().check(&path("outside")).unwrap();
    }
}
