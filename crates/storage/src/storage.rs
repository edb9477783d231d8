//! The interface that is common to file systems and object stores.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::ops::{ControlFlow, Range};
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use bytes::Bytes;
use weir_net::outbound::HostPolicy;
use weir_types::location::ObjectUrl;
use weir_types::{Code, Error, Result};

use crate::config::variable;
use crate::identity::table_settings;
use crate::local::{self, failed, if_found};
use crate::objects::{Depth, file_info};
use crate::requests::Requester;
use crate::{CloudIdentity, FileReader, FileWriter, Location, StorageConfig, concurrently, io_error, upload};

/// The outcome of a conditional create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Created {
    /// This call created the file.
    New,
    /// The file already existed and was not changed.
    Exists,
}

/// The description of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileInfo {
    /// The name, or in a recursive listing the relative path.
    pub name: String,
    /// The size.
    pub bytes: u64,
    /// The time of the last change, in milliseconds since the epoch.
    pub modified_ms: i64,
    /// Identifies a local file across renames. It combines the inode number, which is reused, with the time of creation if
    /// the file system has one.
    pub inode: Option<u64>,
}

/// The direct children of a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The files, including symbolic links.
    pub files: Vec<FileInfo>,
    /// The names of the subdirectories.
    pub directories: Vec<String>,
}

/// Access to local files, and to buckets with one owner's credentials. All calls block.
///
/// In a bucket, a directory exists as long as it contains an object. A missing directory is listed as empty.
///
/// # Errors
/// Every operation can fail with `IO`, and with `NOT_FOUND` if it needs a file that is missing. A full disk gives
/// `RESOURCE_EXHAUSTED`. An object store can also give `UNAUTHENTICATED`, `PERMISSION_DENIED`, `FAILED_PRECONDITION` for a
/// missing bucket, `INVALID_ARGUMENT` for bad settings, and `UNAVAILABLE` once the retries are exhausted.
#[derive(Clone, Debug)]
pub struct Storage {
    pub(crate) requester: Requester,
}

impl Storage {
    /// Uses the credentials of this process. It must not be used for tables.
    pub fn process() -> Self {
        Self { requester: Requester::new(HostPolicy::default(), StorageConfig::of_process) }
    }

    /// Uses only the settings that `current` returns, which is called for every request. Without credentials, requests
    /// are unsigned.
    pub fn for_table(hosts: HostPolicy, current: impl Fn() -> Result<StorageConfig> + Send + Sync + 'static) -> Self {
        Self::for_table_with(None, hosts, current)
    }

    /// Like [`Storage::for_table`], but uses `identity` if the settings have neither credentials nor an endpoint.
    pub fn for_table_with(
        identity: Option<CloudIdentity>,
        hosts: HostPolicy,
        current: impl Fn() -> Result<StorageConfig> + Send + Sync + 'static,
    ) -> Self {
        let settings = move |provider| {
            table_settings(current()?, identity.as_ref(), provider, &StorageConfig::configured(), variable)
        };
        Self { requester: Requester::new(hosts, settings) }
    }

    /// Like [`Storage::for_table`], with fixed table options.
    pub fn from_settings<'a>(settings: impl IntoIterator<Item = (&'a str, &'a str)>, hosts: HostPolicy) -> Self {
        let config = StorageConfig::from_options(settings);
        Self::for_table(hosts, move || Ok(config.clone()))
    }

    /// Serves local paths, and rejects URLs.
    pub fn local() -> Self {
        Self::for_table(HostPolicy::default(), || Err(Error::new(Code::Unsupported, "a local path is required")))
    }

    /// Checks that the settings permit writing to a location. This sends no request.
    pub fn check_writable(&self, location: &Location) -> Result<()> {
        match location {
            Location::Local(_) => Ok(()),
            Location::Object(url) => self.requester.check_writable(&url.bucket),
        }
    }

    /// Describes a file. Returns `None` if it is missing or is a directory.
    pub fn stat(&self, file: &Location) -> Result<Option<FileInfo>> {
        match file {
            Location::Local(path) => match path.metadata() {
                Ok(metadata) => Ok((!metadata.is_dir()).then(|| local::file_info(path, &metadata))),
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
                Err(error) => Err(failed("read", path)(error)),
            },
            Location::Object(url) => Ok(self.requester.head(url)?.map(|meta| file_info(url.name().to_owned(), &meta))),
        }
    }

    /// Returns whether a directory exists.
    pub fn is_directory(&self, directory: &Location) -> Result<bool> {
        match directory {
            Location::Local(path) => Ok(path.is_dir()),
            Location::Object(url) => {
                let mut exists = false;
                self.visit_objects(url, "", |_| {
                    exists = true;
                    ControlFlow::Break(())
                })?;
                Ok(exists)
            }
        }
    }

    /// Reads a whole file.
    pub fn read(&self, file: &Location) -> Result<Bytes> {
        self.read_range(file, 0..u64::MAX)
    }

    /// Reads the part of `range` that a file has.
    pub fn read_range(&self, file: &Location, range: Range<u64>) -> Result<Bytes> {
        self.read_range_with_size(file, range).map(|(bytes, _)| bytes)
    }

    /// Like [`Storage::read_range`], but also returns the size of the file.
    pub fn read_range_with_size(&self, file: &Location, range: Range<u64>) -> Result<(Bytes, u64)> {
        if let Location::Object(url) = file {
            return self.requester.get(url, range).map(|(bytes, meta)| (bytes, meta.size));
        }
        let reader = self.open(file)?;
        Ok((reader.read_range(range)?, reader.info().bytes))
    }

    /// Opens a file for reading. This does not protect an object against deletion.
    pub fn open(&self, file: &Location) -> Result<FileReader> {
        match file {
            Location::Local(path) => {
                let opened = if_found(File::open(path)).map_err(failed("open", path))?;
                FileReader::from_file(
                    opened.ok_or_else(|| Error::not_found(format!("file {file} does not exist")))?,
                    path,
                )
            }
            Location::Object(url) => FileReader::from_object(&self.requester, url),
        }
    }

    /// Lists the direct children of a directory, sorted by name.
    pub fn list(&self, directory: &Location) -> Result<Listing> {
        let mut listing = match directory {
            Location::Local(path) => local::list(path).map_err(failed("list", path))?,
            Location::Object(url) => self.requester.list_all(url, "", Depth::Children)?,
        };
        listing.files.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        listing.directories.sort_unstable();
        Ok(listing)
    }

    /// Returns the names in a directory that begin with `prefix`. In a bucket, the other objects cost nothing.
    pub fn names(&self, directory: &Location, prefix: &str) -> Result<Vec<String>> {
        Ok(match directory {
            Location::Local(path) => {
                local::entries(path, prefix).map_err(failed("list", path))?.into_iter().map(|(name, _)| name).collect()
            }
            Location::Object(url) => {
                let listing = self.requester.list_all(url, prefix, Depth::Children)?;
                listing.files.into_iter().map(|file| file.name).chain(listing.directories).collect()
            }
        })
    }

    /// Lists all files below `root` by directory, without following symbolic links. A key is a relative path with a
    /// trailing slash, or empty for `root` itself. Only a file system has directories without files.
    pub fn tree(&self, root: &Location) -> Result<BTreeMap<String, Vec<FileInfo>>> {
        let url = match root {
            Location::Local(path) => return local::tree(path).map_err(failed("list", path)),
            Location::Object(url) => url,
        };
        let mut tree = BTreeMap::<String, Vec<FileInfo>>::new();
        for file in self.requester.list_all(url, "", Depth::Descendants)?.files {
            let (directory, name) = file.name.split_at(file.name.rfind('/').map_or(0, |slash| slash + 1));
            tree.entry(directory.to_owned()).or_default().push(FileInfo { name: name.to_owned(), ..file });
        }
        Ok(tree)
    }

    /// Lists all files below a directory, sorted by relative path, without following symbolic links.
    pub fn list_recursive(&self, directory: &Location) -> Result<Vec<FileInfo>> {
        let mut all = Vec::new();
        for (relative, files) in self.tree(directory)? {
            all.extend(files.into_iter().map(|file| FileInfo { name: format!("{relative}{}", file.name), ..file }));
        }
        all.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        Ok(all)
    }

    /// Passes the objects whose path relative to `directory` begins with `prefix` to `visit`, until it breaks.
    pub fn visit_objects(
        &self,
        directory: &ObjectUrl,
        prefix: &str,
        mut visit: impl FnMut(FileInfo) -> ControlFlow<()>,
    ) -> Result<()> {
        self.requester
            .list(directory, prefix, Depth::Descendants, |page| page.files.into_iter().try_for_each(&mut visit))
    }

    /// Creates or replaces a file, atomically and durably. Missing directories are created.
    pub fn put(&self, file: &Location, bytes: &[u8]) -> Result<()> {
        match file {
            Location::Local(path) => local::replace(path, bytes),
            Location::Object(url) => self.requester.put(url, Bytes::copy_from_slice(bytes)),
        }
    }

    /// Like [`Storage::put`], but keeps an existing file. Of several concurrent callers, exactly one gets
    /// [`Created::New`]. After any error but `RESOURCE_EXHAUSTED`, the file may have been created.
    pub fn put_if_absent(&self, file: &Location, bytes: &[u8]) -> Result<Created> {
        match file {
            Location::Local(path) => local::put_if_absent(path, bytes),
            Location::Object(url) => self.requester.put_if_absent(url, Bytes::copy_from_slice(bytes)),
        }
    }

    /// Durably overwrites the beginning of a small existing file. The old contents after `bytes` may remain. Unlike
    /// [`Storage::put`], this needs no space for a second file.
    pub fn overwrite(&self, file: &Location, bytes: &[u8]) -> Result<()> {
        let Location::Local(path) = file else { return self.put(file, bytes) };
        let mut opened = File::options().write(true).open(path).map_err(failed("open", path))?;
        opened.write_all(bytes).and_then(|()| opened.sync_data()).map_err(failed("write", path))
    }

    /// Creates an empty file in an existing directory. An existing file keeps its contents.
    pub fn touch(&self, file: &Location) -> Result<()> {
        match file {
            Location::Local(path) => {
                let opened = File::options().write(true).create(true).truncate(false).open(path);
                let _only_the_owner_may = opened.map_err(failed("create", path))?.set_modified(SystemTime::now());
                Ok(())
            }
            Location::Object(_) if self.stat(file)?.is_some() => Ok(()),
            Location::Object(_) => self.put(file, &[]),
        }
    }

    /// Begins a file in an existing directory, under a name that no other writer uses. A local file is visible at once,
    /// and an object when it is finished. Only a file system detects a used name, with `ALREADY_EXISTS`.
    pub fn create(&self, file: &Location) -> Result<FileWriter> {
        FileWriter::create(self, file)
    }

    /// Copies a file, and replaces the target atomically. Within a bucket, the store copies the data itself.
    pub fn copy(&self, from: &Location, to: &Location) -> Result<()> {
        if let (Location::Object(from), Location::Object(to)) = (from, to)
            && from.bucket == to.bucket
            && self.requester.copy(from, to)?
        {
            return Ok(());
        }
        let mut reader = self.open(from)?;
        if let Location::Local(path) = to {
            return local::replace(path, reader);
        }
        let mut writer = self.create(to)?;
        io::copy(&mut reader, &mut writer).map_err(|error| io_error(format!("could not copy {from}"), &error))?;
        writer.finish()
    }

    /// Renames a file. An object is copied and then deleted, so both names may exist after a failure.
    pub fn rename(&self, from: &Location, to: &Location) -> Result<()> {
        match (from, to) {
            (Location::Local(from), Location::Local(to)) => fs::rename(from, to).map_err(failed("rename", from)),
            _ if from == to => Ok(()),
            _ => self.copy(from, to).and_then(|()| self.delete(from)),
        }
    }

    /// Deletes a file if it exists. Deleting the marker of an unfinished upload also aborts the upload.
    pub fn delete(&self, file: &Location) -> Result<()> {
        match file {
            Location::Local(path) => if_found(fs::remove_file(path)).map(drop).map_err(failed("delete", path)),
            Location::Object(url) => {
                if upload::is_marker(url.name()) {
                    upload::abort_marked(&self.requester, url)?;
                }
                self.requester.delete(url)
            }
        }
    }

    /// Deletes files in any order. After an error, some of them remain.
    pub fn delete_many(&self, files: &[Location]) -> Result<()> {
        if files.iter().all(Location::is_local) {
            return files.iter().try_for_each(|file| self.delete(file));
        }
        // Stop after a chunk with an error, so that an outage is not waited out once for every file.
        files.chunks(32).try_for_each(|files| concurrently(files, |file| self.delete(file)).into_iter().collect())
    }

    /// Durably creates a local directory and its parents.
    pub fn create_directory(&self, directory: &Location) -> Result<()> {
        directory.as_local().map_or(Ok(()), local::create_directory)
    }

    /// Makes the entries of a local directory durable.
    pub fn sync_directory(&self, directory: &Location) -> Result<()> {
        directory.as_local().map_or(Ok(()), |path| weir_durable::sync_directory(path).map_err(failed("sync", path)))
    }

    /// Deletes a directory if it is empty, and returns whether it is gone.
    pub fn delete_directory(&self, directory: &Location) -> Result<bool> {
        let Location::Local(path) = directory else { return Ok(!self.is_directory(directory)?) };
        match if_found(fs::remove_dir(path)) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(false),
            removed => removed.map(|_| true).map_err(failed("delete directory", path)),
        }
    }

    /// Aborts the unfinished uploads below a directory that has no live writer, and returns their number.
    pub fn abort_uploads(&self, directory: &Location) -> Result<usize> {
        if directory.is_local() {
            return Ok(0);
        }
        let files = self.list_recursive(directory)?.into_iter().map(|file| directory.join(&file.name));
        let markers: Vec<_> = files.filter(|file| file.name().is_some_and(upload::is_marker)).collect();
        self.delete_many(&markers).map(|()| markers.len())
    }

    /// Checks that [`Storage::put_if_absent`] works in a directory, and fails with `UNSUPPORTED` if it does not. A
    /// success is remembered for the whole bucket.
    pub fn probe(&self, directory: &Location) -> Result<()> {
        let client = match directory {
            Location::Local(_) => None,
            Location::Object(url) => Some(self.requester.client(&url.bucket)?),
        };
        if client.as_ref().is_some_and(|client| client.is_probed.load(Ordering::Relaxed)) {
            return Ok(());
        }
        let file = directory.join(&format!(".probe-{:016x}", rand::random::<u64>()));
        let is_conditional = self.put_if_absent(&file, b"first").and_then(|first| {
            let second = self.put_if_absent(&file, b"second");
            self.delete(&file)?;
            Ok(first == Created::New && second? == Created::Exists)
        });
        match is_conditional {
            Ok(true) => {
                if let Some(client) = client {
                    client.is_probed.store(true, Ordering::Relaxed);
                }
                Ok(())
            }
            Err(error) if error.code != Code::Unsupported => Err(error),
            _ => Err(Error::new(
                Code::Unsupported,
                format!("the store of {directory} does not support conditional writes"),
            )
            .with_hint("Use a store that honours `If-None-Match: *`, and check that no proxy removes that header.")),
        }
    }
}
