//! Detects the truncation of a followed file, and reads its unread end from the copy that a rotation has made.
//!
//! A file counts as the copy only if it begins with every byte that has been read. If there is none, a warning says so.

use std::cmp::Reverse;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, Read, Seek};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use weir_service::report;
use xxhash_rust::xxh3::Xxh3;

use crate::commands::stream::input::{self, Input};

/// The number of bytes that are kept from the start of the file, and that are verified before its position.
const CHECKED_BYTES: usize = 1 << 10;
/// The number of bytes that are kept from before the position. A copy may lack that many.
const TAIL_BYTES: usize = 1 << 20;
/// The maximum number of entries of a directory, and of files, that a search examines.
const ENTRIES_MAX: usize = 10_000;

/// A followed file that is shared with its reader.
#[derive(Clone)]
pub(super) struct SharedFile(Arc<Mutex<TrackedFile>>);

impl SharedFile {
    pub(super) fn new(file: File) -> Self {
        Self(Arc::new(Mutex::new(TrackedFile { file, history: History::default(), stage: Stage::Original })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, TrackedFile> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Read for SharedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.lock().read(buffer)
    }
}

/// A file, and what has been read from it.
pub(super) struct TrackedFile {
    file: File,
    history: History,
    stage: Stage,
}

enum Stage {
    Original,
    Truncated,
    Copy(PathBuf, Input),
    Finished,
}

/// The progress of a truncation.
pub(super) enum Truncation {
    /// The file has not been truncated.
    None,
    /// The reader continues in the copy.
    Finishing,
    /// Nothing more can be read of the earlier contents.
    Finished,
}

/// The bytes that have been read.
#[derive(Default)]
struct History {
    bytes: u64,
    hasher: Xxh3,
    head: Vec<u8>,
    tail: Vec<u8>,
    /// A modification time of the original. A file with the same bytes that is older stems from an earlier rotation.
    modified: Option<SystemTime>,
}

impl TrackedFile {
    pub(super) fn metadata(&self) -> io::Result<Metadata> {
        self.file.metadata()
    }

    pub(super) fn rewind(&mut self) -> io::Result<()> {
        self.history = History::default();
        self.stage = Stage::Original;
        self.file.rewind()
    }

    /// Checks whether the file, which has `length` bytes, has been truncated. If so, searches its copy near `path`.
    pub(super) fn check_truncation(&mut self, length: u64, path: Option<&Path>) -> Truncation {
        match self.stage {
            Stage::Original if length >= self.history.bytes => return Truncation::None,
            Stage::Original | Stage::Truncated => {}
            Stage::Copy(..) => return Truncation::Finishing,
            Stage::Finished => return Truncation::Finished,
        }
        let Some(path) = path else { return Truncation::Finished };
        // A copy that is compressed during the first search can escape it.
        let Some((copy, rest)) = self.find_copy(path).or_else(|| self.find_copy(path)) else {
            report::say(&format!(
                "warning: no copy of the truncated file {} was found; any lines after its first {} bytes are lost\n",
                path.display(),
                self.history.bytes
            ));
            return Truncation::Finished;
        };
        report::say(&format!("{} was rotated; reading its last lines from {}\n", path.display(), copy.display()));
        self.stage = Stage::Copy(copy, rest);
        Truncation::Finishing
    }

    /// Returns the path of the copy and its unread bytes.
    fn find_copy(&self, path: &Path) -> Option<(PathBuf, Input)> {
        let path = fs::canonicalize(path).ok()?;
        let own = self.file.metadata().ok()?;
        let mut files = neighbours(path.parent()?);
        files.retain(|(_, file)| (file.dev(), file.ino()) != (own.dev(), own.ino()));
        // Another log can begin with the same lines, so a similar name is preferred. A compressed copy may be incomplete.
        let name = path.file_name()?.as_encoded_bytes();
        files.sort_by_cached_key(|(other, file)| {
            let other_name = other.file_name().unwrap_or_default().as_encoded_bytes();
            let similarity = name.iter().zip(other_name).take_while(|(own, other)| own == other).count();
            (Reverse(similarity), input::is_compressed(other), Reverse(file.modified().ok()))
        });
        let mut shorter = None;
        for (other, file) in files {
            let Ok(mut contents) = input::open_raw(&other) else { continue };
            match self.history.missing_in(&mut contents) {
                // An earlier rotation can begin with the same lines too.
                Ok(Some(0)) if file.modified().ok() >= self.history.modified => return Some((other, contents)),
                Ok(Some(1..)) => shorter = shorter.or(Some(other)),
                _ => {}
            }
        }
        Some((shorter?, Box::new(io::empty())))
    }

    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.stage {
            Stage::Original => self.read_original(buffer),
            Stage::Truncated | Stage::Finished => Ok(0),
            Stage::Copy(path, rest) => {
                let length = rest.read(buffer).unwrap_or_else(|error| {
                    report::say(&format!("warning: the last lines of {} are lost: {error}\n", path.display()));
                    0
                });
                if length == 0 {
                    self.stage = Stage::Finished;
                }
                Ok(length)
            }
        }
    }

    fn read_original(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let before = self.file.metadata()?;
        let length = self.file.read(buffer)?;
        if !before.is_file() || length == 0 {
            return Ok(length);
        }
        // The file may have been truncated, and have grown beyond the position again.
        if !self.history.is_in(&self.file)? {
            self.stage = Stage::Truncated;
            return Ok(0);
        }
        self.history.add(&buffer[..length]);
        if self.history.modified.is_none() || self.history.bytes >= before.len() {
            self.history.modified = before.modified().ok();
        }
        Ok(length)
    }
}

impl History {
    fn add(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        self.hasher.update(bytes);
        self.head.extend_from_slice(&bytes[..bytes.len().min(CHECKED_BYTES - self.head.len())]);
        if self.tail.len() >= 2 * TAIL_BYTES {
            self.tail.drain(..self.tail.len() - TAIL_BYTES);
        }
        self.tail.extend_from_slice(bytes);
    }

    /// Returns whether a file still has the last bytes that were read.
    fn is_in(&self, file: &File) -> io::Result<bool> {
        let expected = &self.tail[self.tail.len().saturating_sub(CHECKED_BYTES)..];
        let mut found = vec![0; expected.len()];
        match file.read_exact_at(&mut found, self.bytes - expected.len() as u64) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            // Zero bytes may have been a temporary hole.
            read => {
                read.map(|()| expected.iter().zip(found).all(|(expected, found)| *expected == 0 || *expected == found))
            }
        }
    }

    /// Reads `contents` up to the position. Returns how many bytes they lack, or `None` if they are empty or differ.
    fn missing_in(&self, contents: &mut Input) -> io::Result<Option<usize>> {
        let mut contents = contents.take(self.bytes);
        let start = contents.fill_buf()?;
        if start.is_empty() || start.iter().zip(&self.head).any(|(found, expected)| found != expected) {
            return Ok(None);
        }
        let mut hasher = Xxh3::new();
        while let chunk @ [_, ..] = contents.fill_buf()? {
            hasher.update(chunk);
            let length = chunk.len();
            contents.consume(length);
        }
        let missing = usize::try_from(contents.limit()).unwrap_or(usize::MAX);
        let Some(start) = self.tail.len().checked_sub(missing) else { return Ok(None) };
        hasher.update(&self.tail[start..]);
        Ok((hasher.digest() == self.hasher.digest()).then_some(missing))
    }
}

/// Returns the regular files in a directory and in its immediate subdirectories.
fn neighbours(directory: &Path) -> Vec<(PathBuf, Metadata)> {
    let entries = |directory: &Path| {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten().take(ENTRIES_MAX);
        Vec::from_iter(entries.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?))))
    };
    let (directories, files): (Vec<_>, Vec<_>) = entries(directory).into_iter().partition(|(_, entry)| entry.is_dir());
    let all = files.into_iter().chain(directories.iter().flat_map(|(path, _)| entries(path)));
    all.filter(|(_, entry)| entry.is_file()).take(ENTRIES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::commands::stream::follow::Followed;

    /// Reads the log `1 2`, and then lets a rotation leave `copy` and the new log `next`. Returns what is read afterwards,
    /// with `|` where the reader returns to the beginning.
    fn rotate((name, copy): (&str, &[u8]), next: &str) -> String {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.log");
        fs::create_dir(directory.path().join("old")).unwrap();
        fs::write(directory.path().join("a.log.2"), "1\n2\nearlier\n").unwrap();
        File::open(directory.path().join("a.log.2")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        fs::write(&path, "1\n2\n").unwrap();
        let mut followed = Followed::start(&path, File::open(&path).unwrap()).unwrap();
        assert_eq!(io::read_to_string(followed.reader()).unwrap(), "1\n2\n");
        fs::write(directory.path().join(name), copy).unwrap();
        fs::write(&path, next).unwrap();
        let mut text = String::new();
        for _ in 0..3 {
            followed.reader().read_to_string(&mut text).unwrap();
            text.extend(followed.turn().unwrap().map(|_| '|'));
        }
        text
    }

    #[test]
    fn a_truncated_file_is_finished_from_the_copy_that_has_its_contents() {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(b"1\n2\n3\n").unwrap();
        let compressed = gzip.finish().unwrap();
        assert_eq!(rotate(("a.log.1", b"1\n2\n3\n"), "4\n"), "3\n|4\n");
        assert_eq!(rotate(("old/b.gz", &compressed), "4\n"), "3\n|4\n");
        assert_eq!(rotate(("a.log.1", b"1\n2\n3\n"), "4\n5\n6\n"), "3\n|4\n5\n6\n", "the new log is longer");
        assert_eq!(rotate(("a.log.1", b"1\n"), "4\n"), "|4\n", "a line was read after the copy");
        assert_eq!(rotate(("a.log.1", b"1\n9\n3\n"), "4\n"), "|4\n", "another file has the same first line");
    }
}
