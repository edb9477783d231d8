//! Follows a file across rotations, like `tail -F`.
//!
//! The files that successively appear at the path are read in order. Each is held open from the moment it is detected,
//! so it stays readable even if it is renamed or deleted while earlier files are still being read.

mod truncation;

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::mpsc;
use weir_service::report;
use weir_types::{Error, Result};

use truncation::{SharedFile, Truncation};

/// The interval for polling the path for a rotation, and a fully read file for new data.
pub(super) const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);
/// The number of consecutive polls that must find no new data before the reader leaves a rotated file. Writers may not
/// notice a rotation immediately.
pub(super) const LAST_LOOKS: u32 = 5;
/// The maximum number of open files that are queued for reading.
const FILES_AHEAD: usize = 100;

/// The file being read, and the queue of its successors.
pub(super) struct Followed {
    /// The current file, which shares its position with its reader.
    file: SharedFile,
    /// The path near which the copy of a truncated file is searched.
    path: Option<PathBuf>,
    later: mpsc::Receiver<File>,
    successor: Option<Successor>,
}

/// The file that has replaced the current file at the followed path.
struct Successor {
    file: File,
    /// The length of the current file at the last poll. `looks` counts the preceding polls that saw the same length.
    length: u64,
    looks: u32,
}

impl Followed {
    /// Starts following `path`, beginning with the open `file`.
    ///
    /// # Errors
    /// `IO` if the file's metadata cannot be read or the watcher thread cannot be started.
    pub(super) fn start(path: &Path, file: File) -> Result<Self> {
        let name =
            Name::of(path, &file).map_err(|error| Error::io(format!("could not stat {}", path.display()), &error))?;
        let (sender, later) = mpsc::channel(FILES_AHEAD);
        in_background("names", move || name.watch(&sender))?;
        Ok(Self { path: Some(path.to_owned()), ..Self::new(file, later) })
    }

    pub(super) fn new(file: File, later: mpsc::Receiver<File>) -> Self {
        Self { file: SharedFile::new(file), path: None, later, successor: None }
    }

    /// Returns a reader that continues from the file's current position.
    pub(super) fn reader(&self) -> Box<dyn BufRead + Send> {
        Box::new(BufReader::with_capacity(1 << 16, self.file.clone()))
    }

    /// Seeks to the start of the file.
    pub(super) fn rewind(&mut self) -> io::Result<()> {
        self.file.lock().rewind()
    }

    /// Handles truncation and rotation at the end of the file, by rewinding or by switching to the next file. Returns
    /// the reason, or `None` if the caller should wait for more data. A truncated file is first finished from its copy.
    pub(super) fn turn(&mut self) -> io::Result<Option<&'static str>> {
        let own = self.file.lock().metadata()?;
        if !own.is_file() {
            return Ok(None);
        }
        let length = own.len();
        let truncation = self.file.lock().check_truncation(length, self.path.as_deref());
        match truncation {
            Truncation::None => {}
            Truncation::Finishing => return Ok(None),
            Truncation::Finished => {
                // After a copy-and-truncate rotation, writers keep using this file, so it starts with the rest of any
                // partial line.
                self.rewind()?;
                return Ok(Some("was truncated"));
            }
        }
        self.successor = match self.successor.take() {
            None => self.later.try_recv().ok().map(|file| Successor { file, length, looks: 0 }),
            Some(next) if next.length != length => Some(Successor { length, looks: 0, ..next }),
            Some(next) if next.looks < LAST_LOOKS => Some(Successor { looks: next.looks + 1, ..next }),
            Some(next) => {
                self.file = SharedFile::new(next.file);
                return Ok(Some("was replaced"));
            }
        };
        Ok(None)
    }

    /// Returns whether the current file is considered complete, in which case an unterminated last line counts as a
    /// line.
    pub(super) fn is_over(&self) -> bool {
        self.successor.as_ref().is_some_and(|next| next.looks == LAST_LOOKS)
    }
}

/// A path that is watched for file rotation.
pub(super) struct Name {
    path: PathBuf,
    /// The last file seen at the path. It stays open until it has been read, so its inode cannot be reused.
    last: FileId,
    /// The error of the last poll, if it failed.
    refused: Option<io::ErrorKind>,
}

/// Device and inode.
type FileId = (u64, u64);

impl Name {
    pub(super) fn of(path: &Path, file: &File) -> io::Result<Self> {
        Ok(Self { path: path.to_owned(), last: id(&file.metadata()?), refused: None })
    }

    /// Sends each new file that appears at the path to `files`, until the receiver is dropped.
    fn watch(mut self, files: &mpsc::Sender<File>) {
        while !files.is_closed() {
            if let Some(file) = self.look() {
                // The loop condition detects a closed channel.
                let _ = files.blocking_send(file);
            }
            std::thread::sleep(FOLLOW_INTERVAL);
        }
    }

    /// Returns the file at the path if it is a new one. Errors may be transient, so each is reported once and the next
    /// poll retries.
    pub(super) fn look(&mut self) -> Option<File> {
        let error = match self.find() {
            Ok(found) => {
                self.refused = None;
                return found;
            }
            Err(error) => error,
        };
        let why = Some(error.kind());
        if why != self.refused && why != Some(io::ErrorKind::NotFound) {
            report::say(&format!("could not stat {}: {error}; trying again\n", self.path.display()));
        }
        self.refused = why;
        None
    }

    fn find(&mut self) -> io::Result<Option<File>> {
        let found = fs::metadata(&self.path)?;
        // Ignore an empty file, because writers may not have switched to it yet.
        if id(&found) == self.last || !found.is_file() || found.len() == 0 {
            return Ok(None);
        }
        let file = File::open(&self.path)?;
        self.last = id(&file.metadata()?);
        Ok(Some(file))
    }
}

fn id(metadata: &fs::Metadata) -> FileId {
    (metadata.dev(), metadata.ino())
}

/// Runs a blocking function on a dedicated thread.
///
/// # Errors
/// `IO` if the thread cannot be started.
pub(super) fn in_background(name: &str, run: impl FnOnce() + Send + 'static) -> Result<()> {
    let started = std::thread::Builder::new().name(name.to_owned()).spawn(run);
    started.map(drop).map_err(|error| Error::io(format!("the thread {name:?} could not be started"), &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_cannot_be_looked_at_for_a_while_is_looked_at_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        fs::write(&path, "old\n").unwrap();
        let old = File::open(&path).unwrap();
        let mut name = Name::of(&path, &old).unwrap();
        assert!(name.look().is_none());
        fs::remove_file(&path).unwrap();
        assert!(name.look().is_none());
        std::os::unix::fs::symlink(&path, &path).unwrap();
        assert!(name.look().is_none() && name.refused.is_some());
        fs::remove_file(&path).unwrap();
        fs::write(&path, "new\n").unwrap();
        assert_eq!(io::read_to_string(name.look().unwrap()).unwrap(), "new\n");
        assert!(name.look().is_none());
    }
}
