//! The snapshot storage of a test's cluster, and file operations that work on both directories and buckets.
//!
//! Snapshots are in the cluster's directory, unless the test runs within [`in_bucket`] or `WEIR_TEST_BUCKET` is set to
//! `s3` or `azure`. Each cluster then has its own object server.

use std::cell::Cell;
use std::fmt;
use std::path::Path;

use weir_storage::Storage;
use weir_testkit::object_store::ObjectServer;
use weir_types::location::Location;

/// A kind of object server.
#[derive(Clone, Copy, Debug)]
pub enum BucketKind {
    /// MinIO.
    S3,
    /// Azurite.
    Azure,
}

thread_local! {
    static SELECTED: Cell<Option<BucketKind>> = const { Cell::new(None) };
}

/// Runs `test`, whose clusters keep their snapshots in a bucket. Returns `None` if the servers are not installed.
pub fn in_bucket<T>(kind: BucketKind, test: impl FnOnce() -> T) -> Option<T> {
    SELECTED.set(Some(kind));
    let server = match kind {
        BucketKind::S3 => "minio",
        BucketKind::Azure => "azurite",
    };
    let result = ObjectServer::is_installed(&[server]).then(test);
    SELECTED.set(None);
    result
}

/// The storage of one cluster's snapshots. Methods take paths or URLs.
pub struct SnapshotStorage {
    root: Location,
    storage: Storage,
    server: Option<ObjectServer>,
}

impl fmt::Debug for SnapshotStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotStorage").field("root", &self.root).finish_non_exhaustive()
    }
}

impl SnapshotStorage {
    pub(crate) fn start(directory: &Path) -> Self {
        let from_environment = std::env::var("WEIR_TEST_BUCKET").ok().map(|kind| match kind.as_str() {
            "s3" => BucketKind::S3,
            "azure" => BucketKind::Azure,
            other => panic!("WEIR_TEST_BUCKET is {other:?}, not s3 or azure"),
        });
        let server = match SELECTED.get().or(from_environment) {
            None => return Self { root: directory.into(), storage: Storage::local(), server: None },
            Some(BucketKind::S3) => ObjectServer::minio().expect("MinIO"),
            Some(BucketKind::Azure) => ObjectServer::azurite().expect("Azurite"),
        };
        let storage = Storage::from_settings(server.settings(), Default::default());
        Self { root: parse(&server.url("cluster")), storage, server: Some(server) }
    }

    /// Returns the variables that give a process the endpoint and keys of the bucket.
    pub fn environment(&self) -> Vec<(&'static str, &str)> {
        self.server.as_ref().map(ObjectServer::environment).unwrap_or_default()
    }

    /// Returns the object server of a cluster that uses a bucket.
    pub fn server(&self) -> &ObjectServer {
        self.server.as_ref().expect("a cluster that uses a bucket")
    }

    /// Returns whether the snapshots are in a directory.
    pub fn is_local(&self) -> bool {
        self.server.is_none()
    }

    /// Returns the path or URL of `name` in the storage.
    pub fn location(&self, name: &str) -> String {
        self.root.join(name).to_string()
    }

    /// Returns whether a directory exists.
    pub fn exists(&self, directory: &str) -> bool {
        parse(directory).as_local().map_or_else(|| !self.list(directory).is_empty(), Path::exists)
    }

    /// Returns the names of the files and directories in a directory.
    pub fn list(&self, directory: &str) -> Vec<String> {
        if let Location::Local(path) = parse(directory) {
            let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
            return entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        }
        let listing = self.storage.list(&parse(directory)).expect("a listing");
        listing.files.into_iter().map(|file| file.name).chain(listing.directories).collect()
    }

    /// Returns the total size of the files under a directory, which may change concurrently.
    pub fn bytes_below(&self, directory: &str) -> u64 {
        match parse(directory) {
            Location::Local(path) => local_bytes_below(&path),
            url => self.storage.list_recursive(&url).expect("a listing").iter().map(|file| file.bytes).sum(),
        }
    }

    /// Reads a file.
    pub fn read(&self, file: &str) -> Vec<u8> {
        self.storage.read(&parse(file)).expect("a readable file").to_vec()
    }

    /// Returns the names and contents of the files in a directory, sorted by name.
    pub fn read_all(&self, directory: &str) -> Vec<(String, Vec<u8>)> {
        let mut names = self.list(directory);
        names.sort();
        names.iter().map(|name| (name.clone(), self.read(&format!("{directory}/{name}")))).collect()
    }

    /// Creates or replaces a file, and creates its directory.
    pub fn write(&self, file: &str, bytes: impl AsRef<[u8]>) {
        self.storage.put(&parse(file), bytes.as_ref()).expect("a writable file");
    }

    /// Deletes a file.
    pub fn delete(&self, file: &str) {
        self.storage.delete(&parse(file)).expect("a deletable file");
    }

    /// Copies the files of a directory.
    pub fn copy(&self, from: &str, to: &str) {
        for (name, bytes) in self.read_all(from) {
            self.write(&format!("{to}/{name}"), bytes);
        }
    }

    /// Copies all files of a bucket into a local directory.
    pub fn download(&self, directory: &Path) {
        self.copy_tree(&self.root, &directory.into());
    }

    /// Replaces all files of a bucket with those in a local directory.
    pub fn replace_with(&self, directory: &Path) {
        for file in self.storage.list_recursive(&self.root).expect("a listing") {
            self.delete(&self.location(&file.name));
        }
        self.copy_tree(&directory.into(), &self.root);
    }

    fn copy_tree(&self, from: &Location, to: &Location) {
        for file in self.storage.list_recursive(from).expect("a listing") {
            self.write(&to.join(&file.name).to_string(), self.read(&from.join(&file.name).to_string()));
        }
    }

    /// Moves a directory of files.
    pub fn rename(&self, from: &str, to: &str) {
        self.copy(from, to);
        for name in self.list(from) {
            self.delete(&format!("{from}/{name}"));
        }
        assert!(self.storage.delete_directory(&parse(from)).expect("a deletable directory"));
    }
}

fn parse(location: &str) -> Location {
    Location::parse(location).expect("a path or URL")
}

fn local_bytes_below(path: &Path) -> u64 {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => local_bytes_below(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    });
    sizes.sum()
}
