//! Writes a new file as a stream.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use weir_types::Result;
use weir_types::location::ObjectUrl;

use crate::upload::{PART_BYTES, Upload};
use crate::{Location, Storage, local};

/// A file that is being written. It is discarded if it is dropped before it is finished.
#[derive(Debug)]
pub struct FileWriter {
    storage: Storage,
    target: Target,
}

#[derive(Debug)]
enum Target {
    Local(LocalFile),
    Object(Box<NewObject>),
}

#[derive(Debug)]
struct LocalFile {
    file: File,
    path: PathBuf,
    is_finished: bool,
}

#[derive(Debug)]
struct NewObject {
    url: ObjectUrl,
    /// The bytes of the next part.
    buffer: Vec<u8>,
    /// `None` while the object fits into one part. After an error a part is missing, so the error is permanent.
    upload: Result<Option<Upload>>,
}

impl FileWriter {
    pub(crate) fn create(storage: &Storage, location: &Location) -> Result<Self> {
        let target = match location {
            Location::Local(path) => {
                let file = File::create_new(path).map_err(local::failed("create", path))?;
                Target::Local(LocalFile { file, path: path.clone(), is_finished: false })
            }
            Location::Object(url) => {
                Target::Object(Box::new(NewObject { url: url.clone(), buffer: Vec::new(), upload: Ok(None) }))
            }
        };
        Ok(Self { storage: storage.clone(), target })
    }

    /// Returns the number of bytes that wait in memory for a part to fill.
    pub fn buffered_bytes(&self) -> usize {
        match &self.target {
            Target::Local(_) => 0,
            Target::Object(object) => object.buffer.len(),
        }
    }

    /// Makes the contents durable. A local directory entry is durable only after [`Storage::sync_directory`].
    ///
    /// # Errors
    /// See [`Storage`].
    pub fn finish(self) -> Result<()> {
        match self.target {
            Target::Local(mut local) => {
                local.file.sync_all().map_err(local::failed("sync", &local.path))?;
                local.is_finished = true;
                Ok(())
            }
            Target::Object(object) => {
                let NewObject { url, buffer, upload } = *object;
                let Some(mut upload) = upload? else { return self.storage.requester.put(&url, buffer.into()) };
                upload.add_part(buffer.into())?;
                upload.complete()
            }
        }
    }

    /// Finishes the file and renames it. A small object is written directly under the new name.
    ///
    /// # Errors
    /// See [`Storage`].
    pub fn finish_as(self, to: &Location) -> Result<()> {
        let from = match &self.target {
            Target::Object(object) if matches!(object.upload, Ok(None)) => return self.storage.put(to, &object.buffer),
            Target::Object(object) => Location::Object(object.url.clone()),
            Target::Local(local) => Location::Local(local.path.clone()),
        };
        let storage = self.storage.clone();
        self.finish()?;
        storage.rename(&from, to)
    }
}

impl NewObject {
    fn write(&mut self, storage: &Storage, bytes: &[u8]) -> Result<usize> {
        let upload = self.upload.as_mut().map_err(|error| error.clone())?;
        // A full part is sent only when more data follows, so the last part is never empty.
        if self.buffer.len() == PART_BYTES && !bytes.is_empty() {
            let upload = match upload {
                Some(upload) => upload,
                None => upload.insert(Upload::start(&storage.requester, &self.url)?),
            };
            if let Err(error) = upload.add_part(std::mem::take(&mut self.buffer).into()) {
                self.upload = Err(error.clone());
                return Err(error);
            }
        }
        let count = bytes.len().min(PART_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        Ok(count)
    }
}

impl Write for FileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.target {
            Target::Local(local) => local.file.write(bytes),
            Target::Object(object) => object.write(&self.storage, bytes).map_err(io::Error::other),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for LocalFile {
    fn drop(&mut self) {
        if !self.is_finished {
            let _left_for_the_cleanup_of_the_directory = fs::remove_file(&self.path);
        }
    }
}
