//! Reads an open file by ranges or as a stream.

use std::fmt::Debug;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use bytes::{Buf, Bytes};
use object_store::ObjectMeta;
use weir_types::location::ObjectUrl;
use weir_types::{Code, Error, Result};

use crate::objects::{RANGE_BYTES_MAX, check_unchanged, file_info, not_found};
use crate::requests::Requester;
use crate::threads::BackgroundRequest;
use crate::{FileInfo, Location, local};

/// The size of the first request after a seek. It grows while an object is read sequentially.
const FIRST_RANGE_BYTES: u64 = 128 << 10;

/// Receives the bytes that are read from a file.
pub trait ReadObserver: Debug + Send + Sync {
    /// Is called after `bytes` have been read at the offset `start`.
    fn on_read(&self, start: u64, bytes: &[u8]);
}

/// A file that is open for reading. A clone has its own position.
#[derive(Debug)]
pub struct FileReader {
    file: Arc<OpenFile>,
    position: u64,
    /// The bytes of an object from `position` on.
    buffer: Bytes,
    range_bytes: u64,
    /// The request for the range after `buffer`.
    read_ahead: Option<BackgroundRequest<Bytes>>,
}

#[derive(Debug)]
struct OpenFile {
    location: Location,
    info: FileInfo,
    source: Source,
    observer: OnceLock<Arc<dyn ReadObserver>>,
}

#[derive(Debug)]
enum Source {
    Local(Arc<File>),
    Object { requester: Requester, url: ObjectUrl, version: Box<ObjectMeta> },
}

impl FileReader {
    /// Wraps an open local file. `path` is used in messages.
    ///
    /// # Errors
    /// `IO` if the size of the file cannot be determined.
    pub fn from_file(file: File, path: &Path) -> Result<Self> {
        let info = local::file_info(path, &file.metadata().map_err(local::failed("read", path))?);
        Ok(Self::new(path.into(), info, Source::Local(Arc::new(file))))
    }

    pub(crate) fn from_object(requester: &Requester, url: &ObjectUrl) -> Result<Self> {
        let version = Box::new(requester.head(url)?.ok_or_else(|| not_found(url))?);
        let info = file_info(url.name().to_owned(), &version);
        let source = Source::Object { requester: requester.clone(), url: url.clone(), version };
        Ok(Self::new(Location::Object(url.clone()), info, source))
    }

    fn new(location: Location, info: FileInfo, source: Source) -> Self {
        Self::at(Arc::new(OpenFile { location, info, source, observer: OnceLock::new() }), 0)
    }

    fn at(file: Arc<OpenFile>, position: u64) -> Self {
        Self { file, position, buffer: Bytes::new(), range_bytes: FIRST_RANGE_BYTES, read_ahead: None }
    }

    /// Returns another reader of the file, which starts at `position`.
    #[must_use]
    pub fn starting_at(&self, position: u64) -> Self {
        Self::at(Arc::clone(&self.file), position)
    }

    /// Reports all later reads of this reader and of its clones. A file keeps its first observer.
    pub fn observe(&self, observer: Arc<dyn ReadObserver>) {
        self.file.observer.get_or_init(|| observer);
    }

    /// Returns the location of the file.
    pub fn location(&self) -> &Location {
        &self.file.location
    }

    /// Returns the name, size and modification time that the file had when it was opened.
    pub fn info(&self) -> &FileInfo {
        &self.file.info
    }

    /// Returns the current size and modification time of an open local file, even if its name now belongs to another.
    pub fn current_info(&self) -> Option<FileInfo> {
        let Source::Local(file) = &self.file.source else { return None };
        Some(FileInfo::from_metadata(self.file.info.name.clone(), &file.metadata().ok()?))
    }

    /// Reads the part of `range` that the file has, without changing the position.
    ///
    /// # Errors
    /// `IO` if the object has been replaced, and see [`Storage`](crate::Storage).
    pub fn read_range(&self, range: Range<u64>) -> Result<Bytes> {
        self.file.read_range(range)
    }

    /// Returns the rest of the file as a stream. A local file then fills buffers without their being zeroed first. Only
    /// one such stream of an open file can be used at a time.
    ///
    /// # Errors
    /// Any error of a seek.
    pub fn into_stream(self) -> io::Result<Box<dyn Read + Send>> {
        let (Source::Local(file), None) = (&self.file.source, self.file.observer.get()) else {
            return Ok(Box::new(self));
        };
        let mut file = Arc::clone(file);
        // A named pipe has no size and cannot seek.
        if self.file.info.bytes > 0 {
            file.seek(SeekFrom::Start(self.position))?;
        }
        Ok(Box::new(file))
    }

    fn fill_buffer(&mut self) -> Result<()> {
        self.buffer = match self.read_ahead.take() {
            Some(request) => request.wait()?,
            None => self.read_range(self.position..self.position.saturating_add(self.range_bytes))?,
        };
        self.range_bytes = RANGE_BYTES_MAX.min(self.range_bytes * 8);
        let next = self.position + self.buffer.len() as u64;
        if self.buffer.len() as u64 == RANGE_BYTES_MAX {
            let file = Arc::clone(&self.file);
            self.read_ahead = BackgroundRequest::start(move || file.read_range(next..next + RANGE_BYTES_MAX)).ok();
        }
        Ok(())
    }
}

impl OpenFile {
    fn report(&self, start: u64, bytes: &[u8]) {
        if let Some(observer) = self.observer.get() {
            observer.on_read(start, bytes);
        }
    }

    fn read_range(&self, range: Range<u64>) -> Result<Bytes> {
        let range = range.start..range.end.min(self.info.bytes);
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let start = range.start;
        let length = (range.end - start) as usize;
        match &self.source {
            Source::Local(file) => {
                let mut bytes = vec![0; length];
                file.read_exact_at(&mut bytes, start)
                    .map_err(|error| Error::io(format!("could not read {}", self.location), &error))?;
                self.report(start, &bytes);
                Ok(bytes.into())
            }
            Source::Object { requester, url, version } => {
                let (bytes, current) = requester.get(url, range)?;
                check_unchanged(url, version, &current)?;
                if bytes.len() != length {
                    return Err(Error::new(
                        Code::Io,
                        format!("the store returned a range of {url} with the wrong length"),
                    ));
                }
                self.report(start, &bytes);
                Ok(bytes)
            }
        }
    }
}

impl Clone for FileReader {
    fn clone(&self) -> Self {
        self.starting_at(self.position)
    }
}

impl Read for FileReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = if let Source::Local(file) = &self.file.source {
            let count = file.read_at(out, self.position)?;
            self.file.report(self.position, &out[..count]);
            count
        } else {
            if self.buffer.is_empty() {
                self.fill_buffer().map_err(io::Error::other)?;
            }
            let count = out.len().min(self.buffer.len());
            self.buffer.copy_to_slice(&mut out[..count]);
            count
        };
        self.position += count as u64;
        Ok(count)
    }
}

impl Seek for FileReader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(offset) => self.file.info.bytes.checked_add_signed(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
        };
        let position = position.ok_or(io::ErrorKind::InvalidInput)?;
        match position.checked_sub(self.position).filter(|skipped| *skipped <= self.buffer.len() as u64) {
            Some(skipped) => {
                self.buffer.advance(skipped as usize);
                self.position = position;
            }
            None => *self = self.starting_at(position),
        }
        Ok(position)
    }
}
