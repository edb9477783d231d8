//! A size-limited log file with a bounded number of rotated files: `weir-store.log`, `weir-store.log.1`, …
//!
//! Lines are written unbuffered, so none are lost after `kill -9`. Logging never fails the caller: a line that cannot
//! be written goes to stderr, and the next line tries the file again. If rotation fails, the current file may grow to
//! twice its limit, and no rotated file is lost.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use tracing_subscriber::fmt::MakeWriter;

/// A cloneable writer of one rotating file.
#[derive(Clone)]
pub struct RotatingFile(Arc<Mutex<Inner>>);

struct Inner {
    path: PathBuf,
    file: File,
    written: u64,
    bytes_max: u64,
    /// The number of files to keep, including the current one.
    files_max: usize,
}

impl RotatingFile {
    /// Opens `path` for appending.
    ///
    /// # Errors
    /// The operating system's error if the file cannot be opened.
    pub fn open(path: PathBuf, bytes_max: u64, files_max: usize) -> io::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(&path)?;
        let written = file.metadata()?.len();
        Ok(Self(Arc::new(Mutex::new(Inner { path, file, written, bytes_max, files_max: files_max.max(1) }))))
    }

    /// Writes a line to the file, falling back to `instead`, so that a process that exits because the disk is full
    /// still reports why.
    fn write_or(&self, line: &[u8], instead: &mut impl Write) -> io::Result<()> {
        let written = self.0.lock().unwrap_or_else(PoisonError::into_inner).write_line(line);
        if written.is_err() {
            // There is no further fallback if this also fails.
            let _lost = instead.write_all(line);
        }
        written
    }
}

impl Inner {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        let needed = self.written + line.len() as u64;
        if self.written > 0
            && needed > self.bytes_max
            && let Err(error) = self.rotate()
            && needed > self.bytes_max.saturating_mul(2)
        {
            return Err(error);
        }
        self.file.write_all(line)?;
        self.written += line.len() as u64;
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        let name = |age: usize| if age == 0 { self.path.clone() } else { numbered(&self.path, age) };
        // Shift files only up to the first unused name, so that a partly failed rotation resumes where it stopped.
        let mut free = 0;
        while free + 1 < self.files_max && name(free).try_exists()? {
            free += 1;
        }
        for age in (1..=free).rev() {
            std::fs::rename(name(age - 1), name(age))?;
        }
        // If only one file is kept, nothing was renamed and this truncates it.
        self.file = OpenOptions::new().create(true).write(true).truncate(true).open(&self.path)?;
        self.written = 0;
        Ok(())
    }
}

/// Returns the path of the rotated file with number `age`.
pub(crate) fn numbered(path: &Path, age: usize) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{age}"));
    name.into()
}

impl Write for &RotatingFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.write_or(line, &mut io::stderr())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for RotatingFile {
    type Writer = &'a RotatingFile;

    fn make_writer(&'a self) -> Self::Writer {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &Path) -> String {
        std::fs::read_to_string(path).unwrap()
    }

    #[test]
    fn size_and_number_of_files_are_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("weir.log");
        let log = RotatingFile::open(path.clone(), 10, 3).unwrap();
        for line in ["one\n", "two\n", "three\n", "four\n", "fifth\n", "six\n"] {
            (&log).write_all(line.as_bytes()).unwrap();
        }
        assert_eq!(read(&path), "fifth\nsix\n");
        assert_eq!(read(&numbered(&path, 1)), "four\n");
        assert_eq!(read(&numbered(&path, 2)), "three\n");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 3);
    }

    #[test]
    fn predecessors_stay_while_no_new_file_can_be_begun() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("weir.log");
        let log = RotatingFile::open(path.clone(), 10, 4).unwrap();
        let write = |line: &str| (&log).write_all(line.as_bytes()).map_err(|error| error.kind());
        for line in ["first\n", "second\n", "third\n"] {
            write(line).unwrap();
        }
        // Imitate file descriptor exhaustion: the log file does not exist and cannot be created.
        let aside = dir.path().join("aside");
        std::fs::rename(&path, &aside).unwrap();
        std::os::unix::fs::symlink(dir.path().join("missing/weir.log"), &path).unwrap();
        for line in ["fourth\n", "fifth\n"] {
            write(line).unwrap();
        }
        assert_eq!(write("sixth\n"), Err(io::ErrorKind::NotFound), "it is twice as long as it should be");
        let mut instead = Vec::new();
        log.write_or(b"sixth\n", &mut instead).unwrap_err();
        assert_eq!(instead, b"sixth\n");
        assert_eq!(read(&aside), "third\nfourth\nfifth\n");
        std::fs::remove_file(&path).unwrap();
        std::fs::rename(&aside, &path).unwrap();
        write("seventh\n").unwrap();
        let files = [path.clone(), numbered(&path, 1), numbered(&path, 2), numbered(&path, 3)];
        let expected = ["seventh\n", "third\nfourth\nfifth\n", "second\n", "first\n"];
        assert_eq!(files.map(|file| read(&file)), expected);
    }

    #[test]
    fn a_restart_appends_to_the_same_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("weir.log");
        (&RotatingFile::open(path.clone(), 100, 2).unwrap()).write_all(b"before\n").unwrap();
        (&RotatingFile::open(path.clone(), 100, 2).unwrap()).write_all(b"after\n").unwrap();
        assert_eq!(read(&path), "before\nafter\n");
    }
}
