//! A file that is followed, as by `tail -F`: whatever takes its name is read after it, one file after the other. Each
//! is kept open from when it is seen, however long it takes to read those before it, and whatever becomes of it.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use weir_service::report;
use weir_types::{Error, Result};

/// How often a name is looked at, and a file that was read to its end.
pub(super) const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);
/// So many looks in a row must find nothing more in a file whose name another one has taken: not all that write to it
/// notice that at once.
pub(super) const LAST_LOOKS: u32 = 5;
/// So many files are kept open until they are read.
const FILES_AHEAD: usize = 100;

/// The file that is read, and those that come after it.
pub(super) struct Followed {
    /// Has one position with its reader.
    file: Arc<File>,
    later: mpsc::Receiver<File>,
    successor: Option<Successor>,
}

/// The file that has taken the name of the one that is read.
struct Successor {
    file: File,
    /// How long the one that is read was at the last look, and how many looks before that had found the same.
    length: u64,
    looks: u32,
}

impl Followed {
    /// Follows the name of a file.
    ///
    /// # Errors
    /// `IO` if nobody can look at the name.
    pub(super) fn start(path: &Path, file: File) -> Result<Self> {
        let name =
            Name::of(path, &file).map_err(|error| Error::io(format!("could not stat {}", path.display()), &error))?;
        let (sender, later) = mpsc::channel(FILES_AHEAD);
        in_background("names", move || name.watch(&sender))?;
        Ok(Self::new(file, later))
    }

    pub(super) fn new(file: File, later: mpsc::Receiver<File>) -> Self {
        Self { file: Arc::new(file), later, successor: None }
    }

    /// Reads on where the file was read to.
    pub(super) fn reader(&self) -> Box<dyn BufRead + Send> {
        Box::new(BufReader::with_capacity(1 << 16, Arc::clone(&self.file)))
    }

    /// Goes back to the beginning of the file.
    pub(super) fn rewind(&mut self) -> io::Result<()> {
        self.file.rewind()
    }

    /// Turns to the beginning of what is to be read next, and says why; none, if more may come where it is. Called when
    /// all was read.
    pub(super) fn turn(&mut self) -> io::Result<Option<&'static str>> {
        let own = self.file.metadata()?;
        if !own.is_file() {
            return Ok(None);
        }
        let length = own.len();
        if length < self.file.stream_position()? {
            // Whoever has copied it away lets others go on writing to it: the rest of a begun line comes first.
            self.rewind()?;
            return Ok(Some("was truncated"));
        }
        self.successor = match self.successor.take() {
            None => self.later.try_recv().ok().map(|file| Successor { file, length, looks: 0 }),
            Some(next) if next.length != length => Some(Successor { length, looks: 0, ..next }),
            Some(next) if next.looks < LAST_LOOKS => Some(Successor { looks: next.looks + 1, ..next }),
            Some(next) => {
                self.file = Arc::new(next.file);
                return Ok(Some("was replaced"));
            }
        };
        Ok(None)
    }

    /// Whether nothing more is expected: then a last line without its end is one.
    pub(super) fn is_over(&self) -> bool {
        self.successor.as_ref().is_some_and(|next| next.looks == LAST_LOOKS)
    }
}

/// The name of a file, which others may take.
pub(super) struct Name {
    path: PathBuf,
    /// The last file that had it. It is open until it was read, so that no other one has these numbers.
    last: FileId,
    /// Why it could not be looked at the last time.
    refused: Option<io::ErrorKind>,
}

/// Device and inode.
type FileId = (u64, u64);

impl Name {
    pub(super) fn of(path: &Path, file: &File) -> io::Result<Self> {
        Ok(Self { path: path.to_owned(), last: id(&file.metadata()?), refused: None })
    }

    /// Hands over the files that take the name, until nobody wants them any more.
    fn watch(mut self, files: &mpsc::Sender<File>) {
        while !files.is_closed() {
            if let Some(file) = self.look() {
                // Whether anybody takes it is seen above.
                let _ = files.blocking_send(file);
            }
            std::thread::sleep(FOLLOW_INTERVAL);
        }
    }

    /// The file that has taken the name since the last one. What keeps it from being opened may pass: it is said once,
    /// and the next look tries again.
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
        // While it is empty, whoever writes may not know of it yet.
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

/// Runs what may block on a thread of its own.
///
/// # Errors
/// `IO` if there can be no thread.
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
