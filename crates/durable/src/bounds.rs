//! Checks that the paths of tables and snapshots are under the permitted root directories.
//!
//! The JobManager assigns the roots to a job. Each process checks a path against them just before it opens the path,
//! because a symbolic link can have a different target on each machine and can change over time.
//!
//! A root or a path may also be the URL of an object store. URLs are compared in their canonical form.
//!
//! Invariant: a rejection reveals nothing about a path outside the roots, not even whether it exists.

use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use weir_types::connector::settings::ROOTS;
use weir_types::graph::ConnectorSpec;
use weir_types::location::{Location, is_object_url};
use weir_types::{Code, Error, Result};

/// The root directories under which paths are permitted. If there are none, all paths are permitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds(Vec<PathBuf>);

impl Bounds {
    /// Creates bounds that permit paths under `roots`.
    pub fn new(roots: impl IntoIterator<Item = PathBuf>) -> Self {
        Self(roots.into_iter().collect())
    }

    /// Returns the bounds stored in a table's options.
    pub fn of(table: &ConnectorSpec) -> Self {
        Self::new(table.setting(&ROOTS).unwrap_or_default().into_iter().map(PathBuf::from))
    }

    /// Stores the bounds in a table's options.
    pub fn impose(&self, table: &mut ConnectorSpec) {
        table.set(&ROOTS, &self.joined("\n").lines().map(str::to_owned).collect());
    }

    /// Returns whether all paths are permitted.
    pub fn is_everywhere(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks that a path may be opened.
    ///
    /// # Errors
    /// As [`Bounds::resolve`].
    pub fn check(&self, path: &Path) -> Result<()> {
        if self.is_everywhere() { Ok(()) } else { self.resolve(path).map(drop) }
    }

    /// Checks that a location may be opened.
    ///
    /// # Errors
    /// As [`Bounds::resolve`].
    pub fn check_location(&self, location: &Location) -> Result<()> {
        match location {
            Location::Local(path) => self.check(path),
            Location::Object(url) => self.check(Path::new(&url.to_string())),
        }
    }

    /// Resolves the symbolic links of a path, and returns the result if it is under a root. The path need not exist
    /// yet.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` if the path is outside the roots or cannot be resolved.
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

    /// Resolves a snapshot directory, and also checks the symbolic links directly inside it.
    ///
    /// # Errors
    /// As [`Bounds::resolve`].
    pub fn resolve_with_files(&self, directory: &Path) -> Result<PathBuf> {
        let place = self.resolve(directory)?;
        // Ignore listing errors. They surface when the directory is read.
        let entries = std::fs::read_dir(&place).into_iter().flatten().flatten();
        let mut links = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_symlink()));
        links.try_for_each(|link| self.check(&link.path()))?;
        Ok(place)
    }

    /// Checks that a snapshot directory may be opened. If its path is under a root, the directory and its entries must
    /// also resolve to locations under a root. Any other directory is the cluster's own, to which the roots do not
    /// apply.
    ///
    /// # Errors
    /// As [`Bounds::resolve`].
    pub fn check_snapshot(&self, directory: &Path) -> Result<()> {
        let holds = |root: &PathBuf| {
            directory.starts_with(root) || place_of(root).is_some_and(|root| directory.starts_with(root))
        };
        if self.0.iter().any(holds) { self.resolve_with_files(directory).map(drop) } else { Ok(()) }
    }

    /// Returns the roots as strings.
    pub fn roots(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|root| root.display().to_string())
    }

    fn joined(&self, between: &str) -> String {
        self.roots().collect::<Vec<_>>().join(between)
    }
}

/// Canonicalises the longest existing prefix of a path and appends the rest unchanged. Returns `None` if that cannot be
/// done safely.
fn place_of(path: &Path) -> Option<PathBuf> {
    if let Some(url) = path.to_str().filter(|text| is_object_url(text)) {
        return Location::parse(url).ok().map(|location| location.to_string().into());
    }
    // With `..`, a path that leaves a root and re-enters it would reveal what exists outside. Trailing whitespace is
    // rejected because some option readers trim it and would open a different file.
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
                // The entry was removed between the two calls.
                Err(error) if error.kind() == ErrorKind::NotFound && found.is_ok_and(|found| !found.is_symlink()) => {}
                // Reject a dangling link, because its target could be created anywhere.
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
    fn roots_apply_to_urls() {
        let bounds = Bounds::new(["s3a://lake/shop/", "gs://all", "/"].map(PathBuf::from));
        for inside in ["s3://lake/shop", "s3p://lake/shop/x/*.csv", "gs://all/x"] {
            bounds.check(Path::new(inside)).unwrap();
        }
        for outside in ["s3://lake", "s3://lake/shops", "s3://lake/shop/../x", "gs://lake/shop", "gs://all2", "gs:/all"]
        {
            assert_eq!(bounds.check(Path::new(outside)).unwrap_err().code, Code::PermissionDenied, "{outside}");
        }
    }

    #[test]
    fn path_check_resolves_symlinks() {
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
