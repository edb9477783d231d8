//! A snapshot directory in a bucket, which is a key prefix with the same layout as a local directory.
//!
//! Invariants:
//!
//! - Only a missing object is `NOT_FOUND`. Every other failure, such as expired credentials or a missing bucket, is
//!   `UNAVAILABLE`, so that it is never mistaken for damage and never ends a job.
//! - A finished file is uploaded while the next one is written. Reads, listings and deletions wait for those uploads, and
//!   so does dropping the store. An upload therefore never follows the deletion of its file.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, UNIX_EPOCH};

use weir_storage::{FileWriter, Listing, Storage, UPLOAD_SUFFIX};
use weir_types::location::Location;
use weir_types::snapshot::SHARED_PREFIX;
use weir_types::{Code, Error, Result};

use super::read_ahead::ReadAhead;
use super::{
    Created, Kind, NewFile, SHARED_DIRECTORY, SnapshotDirectory, SnapshotStore, StoredFile, Usage, check_range,
    missing_file, plain_name,
};

/// The maximum number of finished files of one store whose uploads are in flight.
const UPLOADS_MAX: usize = 4;

/// Returns the name of the file that a listed object belongs to. An unfinished multipart upload is listed as a marker
/// object, and deleting the marker aborts the upload. Any other name is returned unchanged.
pub fn upload_target(name: &str) -> &str {
    name.strip_prefix('.').and_then(|name| name.strip_suffix(UPLOAD_SUFFIX)).unwrap_or(name)
}

/// A snapshot directory in an object store.
pub struct BucketDirectory {
    storage: Storage,
    location: Location,
    uploads: Arc<Mutex<Uploads>>,
    prefetched: Mutex<Prefetched>,
}

/// The prefetched ranges of each object. All handles of an object share them, because a pack is opened once per file.
#[derive(Default)]
struct Prefetched {
    unopened: BTreeMap<String, Arc<ReadAhead>>,
    opened: BTreeMap<String, Weak<ReadAhead>>,
}

impl Prefetched {
    fn announce(&mut self, file: &str) -> &ReadAhead {
        let opened = || self.opened.get(file).and_then(Weak::upgrade).unwrap_or_default();
        self.unopened.entry(file.to_owned()).or_insert_with(opened)
    }

    fn open(&mut self, file: &str) -> Arc<ReadAhead> {
        let ahead = self.unopened.remove(file).unwrap_or_default();
        self.opened.retain(|_, ahead| ahead.strong_count() > 0);
        self.opened.insert(file.to_owned(), Arc::downgrade(&ahead));
        ahead
    }
}

#[derive(Default)]
struct Uploads {
    in_flight: VecDeque<JoinHandle<Result<()>>>,
    /// The first failure, which every later flush reports.
    failure: Option<Error>,
}

impl Uploads {
    fn wait_until_at_most(&mut self, count: usize) {
        while self.in_flight.len() > count
            && let Some(upload) = self.in_flight.pop_front()
        {
            if let Err(error) = upload.join().unwrap_or_else(|_| Err(Error::internal("an upload was interrupted"))) {
                self.failure.get_or_insert(unavailable(error));
            }
        }
    }

    fn check(&self) -> Result<()> {
        self.failure.clone().map_or(Ok(()), Err)
    }
}

impl Drop for Uploads {
    fn drop(&mut self) {
        self.wait_until_at_most(0);
    }
}

impl BucketDirectory {
    /// Returns a store for the objects under `location`.
    pub fn new(storage: Storage, location: Location) -> Self {
        Self { storage, location, uploads: Arc::default(), prefetched: Mutex::default() }
    }

    fn object(&self, file: &str) -> Result<Location> {
        let name = plain_name(file)?;
        if !file.starts_with(SHARED_PREFIX) {
            return Ok(self.location.join(name));
        }
        let parent = self.location.parent().ok_or_else(|| missing_file(format!("{}/{file}", self.location)))?;
        Ok(parent.join(SHARED_DIRECTORY).join(name))
    }

    /// Like [`Self::object`], but also accepts the hidden names of markers and temporary files.
    fn deletable_object(&self, file: &str) -> Result<Location> {
        match file.strip_prefix('.') {
            Some(hidden) if !file.contains('/') => plain_name(hidden).map(|_| self.location.join(file)),
            _ => self.object(file),
        }
    }

    fn wait_for_uploads(&self) {
        lock(&self.uploads).wait_until_at_most(0);
    }

    fn listing(&self) -> Result<Listing> {
        self.wait_for_uploads();
        self.storage.list(&self.location).map_err(unavailable)
    }
}

impl SnapshotStore for BucketDirectory {
    fn describe(&self, file: &str) -> String {
        self.object(file).map_or_else(|_| format!("{}/{file}", self.location), |object| object.to_string())
    }

    fn prepare(&self) -> Result<()> {
        Ok(())
    }

    fn create(&self, file: &str) -> Result<Box<dyn NewFile>> {
        let object = self.object(file)?;
        let writer = self.storage.create(&object).map_err(unavailable)?;
        Ok(Box::new(NewObject { writer, object, uploads: Arc::clone(&self.uploads) }))
    }

    fn publish(&self, file: &str, bytes: &[u8]) -> Result<Created> {
        // The probe makes requests only if the bucket has not passed it yet, for example after an outage at start-up.
        self.storage.probe(&self.location).map_err(unavailable)?;
        self.storage.put_if_absent(&self.object(file)?, bytes).map_err(unavailable)
    }

    fn flush(&self) -> Result<()> {
        self.wait_for_uploads();
        lock(&self.uploads).check()
    }

    fn prefetch(&self, file: &str, range: Range<u64>) {
        let Ok(object) = self.object(file) else { return };
        self.wait_for_uploads();
        lock(&self.prefetched).announce(file).start(&self.storage, &object, range);
    }

    fn open(&self, file: &str) -> Result<Box<dyn StoredFile>> {
        let object = self.object(file)?;
        self.flush()?;
        let ahead = lock(&self.prefetched).open(file);
        let len = match ahead.object_len().map_err(|error| read_error(&object, error))? {
            Some(len) => len,
            None => self.storage.stat(&object).map_err(unavailable)?.ok_or_else(|| missing_file(&object))?.bytes,
        };
        Ok(Box::new(StoredObject { storage: self.storage.clone(), object, len, ahead }))
    }

    fn list(&self) -> Result<Vec<String>> {
        Ok(self.listing()?.files.into_iter().map(|file| file.name).collect())
    }

    fn delete(&self, file: &str) -> Result<()> {
        self.delete_all(&[file.to_owned()])
    }

    fn delete_all(&self, files: &[String]) -> Result<()> {
        let objects = files.iter().map(|file| self.deletable_object(file)).collect::<Result<Vec<_>>>()?;
        self.wait_for_uploads();
        self.storage.delete_many(&objects).map_err(unavailable)
    }

    fn delete_directory(&self) -> Result<bool> {
        Ok(self.kind()? == Kind::Missing)
    }
}

impl SnapshotDirectory for BucketDirectory {
    fn kind(&self) -> Result<Kind> {
        let Listing { files, directories } = self.listing()?;
        Ok(if files.is_empty() && directories.is_empty() { Kind::Missing } else { Kind::Directory })
    }

    fn directories(&self) -> Result<Vec<String>> {
        Ok(self.listing()?.directories)
    }

    fn usage(&self) -> Result<Usage> {
        let files = self.listing()?.files;
        let changed_ms = files.iter().map(|file| u64::try_from(file.modified_ms).unwrap_or(0)).max();
        let changed_ms = changed_ms.ok_or_else(|| Error::not_found(format!("{} is gone", self.location)))?;
        Ok(Usage {
            bytes: files.iter().map(|file| file.bytes).sum(),
            changed: UNIX_EPOCH + Duration::from_millis(changed_ms),
        })
    }

    fn place(&self) -> Option<String> {
        Some(self.location.to_string())
    }

    fn is_marked(&self, mark: &str) -> Result<bool> {
        Ok(self.storage.stat(&self.location.join(mark)).map_err(unavailable)?.is_some())
    }

    fn mark(&self, mark: &str) -> Result<()> {
        self.storage.put(&self.location.join(mark), &[]).map_err(unavailable)
    }
}

struct NewObject {
    writer: FileWriter,
    object: Location,
    uploads: Arc<Mutex<Uploads>>,
}

impl Write for NewObject {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer.write(bytes).map_err(|error| {
            io::Error::other(unavailable(weir_storage::io_error(format!("could not write {}", self.object), &error)))
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl NewFile for NewObject {
    fn finish(self: Box<Self>) -> Result<()> {
        let Self { writer, object, uploads } = *self;
        let mut uploads = lock(&uploads);
        uploads.wait_until_at_most(UPLOADS_MAX - 1);
        uploads.check()?;
        let upload = std::thread::Builder::new().name("upload".to_owned()).spawn(move || writer.finish());
        uploads.in_flight.push_back(upload.map_err(|error| Error::io(format!("could not upload {object}"), &error))?);
        Ok(())
    }
}

struct StoredObject {
    storage: Storage,
    object: Location,
    len: u64,
    ahead: Arc<ReadAhead>,
}

impl StoredFile for StoredObject {
    fn len(&self) -> Result<u64> {
        Ok(self.len)
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>> {
        check_range(&self.object, self.len, offset, bytes)?;
        let range = offset..offset + bytes as u64;
        if let Some(prefetched) = self.ahead.read(&range) {
            return Ok(prefetched);
        }
        let read = self.storage.read_range(&self.object, range).map_err(|error| read_error(&self.object, error))?;
        // The object may have been replaced since it was opened.
        check_range(&self.object, offset + read.len() as u64, offset, bytes)?;
        Ok(read.into())
    }

    fn prefetch(&self, range: Range<u64>) {
        self.ahead.start(&self.storage, &self.object, range.start..range.end.min(self.len));
    }
}

fn read_error(object: &Location, error: Error) -> Error {
    if error.code == Code::NotFound { missing_file(object) } else { unavailable(error) }
}

fn unavailable(error: Error) -> Error {
    Error { code: Code::Unavailable, ..error }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
