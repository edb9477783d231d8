//! A member's data directory, which contains one log file, at most one snapshot that the log starts from, and a lock.
//!
//! A file is replaced by writing a new file next to it, syncing it, renaming it, and syncing the directory. Only then
//! is the old file deleted. After a crash at any point, the log file with the highest number is complete and names its
//! snapshot.
//!
//! Invariant: the contents of an opened log are on disk, whatever happened to the process that wrote it. A successful
//! read does not prove this. After a failed sync, Linux keeps the bytes in memory, marks them as written, and lets the
//! next sync succeed without writing them. Opening a log therefore rewrites it.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use protobuf::Message as _;
use raft::eraftpb::Snapshot;
use weir_types::{Code, Error, Result};

use crate::files::{Files, OpenFile};
use crate::wal::{self, Record};

const LOG_PREFIX: &str = "log-";
const SNAPSHOT_PREFIX: &str = "snapshot-";
const TEMPORARY_SUFFIX: &str = ".tmp";
const SNAPSHOT_MAGIC: [u8; 12] = *b"WEIRSNAP\x01\0\0\0";

/// An open Raft data directory.
pub(crate) struct Disk {
    files: Box<dyn Files>,
    log: Box<dyn OpenFile>,
    /// The sequence number in the log file's name.
    number: u64,
    /// The number of frames in the log file.
    frames: u64,
    /// Length of the log file.
    bytes: u64,
    buffer: Vec<u8>,
}

impl Disk {
    /// Opens a directory and returns the records of its log. If there is no log, creates one from the result of
    /// `found`: a first record and the snapshot that its base refers to.
    ///
    /// # Errors
    /// `CORRUPT` if the log is damaged, or `IO`.
    pub(crate) fn open(
        files: Box<dyn Files>,
        found: impl FnOnce() -> (Record, Option<Snapshot>),
    ) -> Result<(Self, Vec<Record>)> {
        let newest = names(&*files)?.iter().filter_map(|name| number(name, LOG_PREFIX)).max();
        let (number, records, bytes) = match newest {
            Some(number) => {
                let (records, whole) = read_log(&*files, &log_name(number))?;
                replace(&*files, &log_name(number + 1), &whole)?;
                (number + 1, records, whole.len() as u64)
            }
            None => {
                let (first, snapshot) = found();
                if let Some(snapshot) = &snapshot {
                    write_snapshot(&*files, snapshot)?;
                }
                let bytes = create_log(&*files, 1, &first)?;
                (1, vec![first], bytes)
            }
        };
        let log = open(&*files, &log_name(number))?;
        let frames = records.len() as u64;
        let disk = Self { files, log, number, frames, bytes, buffer: Vec::new() };
        let snapshot_index = records.first().and_then(|record| record.base).map_or(0, |base| base.snapshot_index);
        disk.remove_all_but(snapshot_index)?;
        Ok((disk, records))
    }

    /// Appends a record and syncs it. After an error, the end of the log is undefined and the caller must stop.
    pub(crate) fn append(&mut self, record: &Record) -> Result<()> {
        let started = Instant::now();
        self.buffer.clear();
        wal::encode(record, self.frames, &mut self.buffer)?;
        self.log
            .append(&self.buffer)
            .and_then(|()| self.log.sync())
            .map_err(|error| failed("append to", &self.path(&log_name(self.number)), &error))?;
        self.frames += 1;
        self.bytes += self.buffer.len() as u64;
        // Release the memory of an unusually large record.
        self.buffer.shrink_to(1 << 20);
        metrics::histogram!("weir_raft_append_seconds").record(started.elapsed());
        Ok(())
    }

    /// Replaces the log with a new file that starts with `first`, whose base identifies the snapshot to start from.
    pub(crate) fn rewrite(&mut self, first: &Record) -> Result<()> {
        let number = self.number + 1;
        let bytes = create_log(&*self.files, number, first)?;
        self.log = open(&*self.files, &log_name(number))?;
        (self.number, self.frames, self.bytes) = (number, 1, bytes);
        self.remove_all_but(first.base.unwrap_or_default().snapshot_index)
    }

    /// Returns the size of the log file.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the directory's path, for messages.
    pub(crate) fn directory(&self) -> &Path {
        self.files.path()
    }

    /// Writes a snapshot durably. It takes effect only when a log file refers to it.
    pub(crate) fn write_snapshot(&self, snapshot: &Snapshot) -> Result<()> {
        write_snapshot(&*self.files, snapshot)
    }

    /// Reads the snapshot at `index`.
    ///
    /// # Errors
    /// `CORRUPT` if it is missing or damaged.
    pub(crate) fn read_snapshot(&self, index: u64) -> Result<Snapshot> {
        let path = self.path(&snapshot_name(index));
        let damaged = |reason: &str| {
            Error::new(Code::Corrupt, format!("the raft snapshot {} is damaged", path.display()))
                .with_detail(reason.to_owned())
                .with_hint(
                    "Restore the directory from a backup, or, in a group of several members, replace this member.",
                )
        };
        let file = match self.files.read(&snapshot_name(index)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(damaged("the file is missing")),
            Err(error) => return Err(failed("read", &path, &error)),
        };
        let rest = file.strip_prefix(&SNAPSHOT_MAGIC).ok_or_else(|| damaged("it is not a snapshot of this version"))?;
        let (checksum, body) = rest.split_first_chunk::<4>().ok_or_else(|| damaged("it is truncated"))?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
            return Err(damaged("its checksum does not match"));
        }
        Snapshot::parse_from_bytes(body).map_err(|error| damaged(&error.to_string()))
    }

    /// Deletes the temporary files, old logs and old snapshots left by crashes and rewrites. Other components also
    /// store files here, so their temporary files are left alone.
    fn remove_all_but(&self, snapshot_index: u64) -> Result<()> {
        for name in names(&*self.files)? {
            let is_own = name.starts_with(LOG_PREFIX) || name.starts_with(SNAPSHOT_PREFIX);
            let stale = (is_own && name.ends_with(TEMPORARY_SUFFIX))
                || number(&name, LOG_PREFIX).is_some_and(|number| number != self.number)
                || number(&name, SNAPSHOT_PREFIX).is_some_and(|index| index != snapshot_index);
            if stale {
                self.files.remove(&name).map_err(|error| failed("delete", &self.path(&name), &error))?;
            }
        }
        Ok(())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }
}

/// Reads a log file. Returns its records and its bytes, excluding a torn last frame.
fn read_log(files: &dyn Files, name: &str) -> Result<(Vec<Record>, Vec<u8>)> {
    let path = files.path().join(name);
    let mut file = files.read(name).map_err(|error| failed("read", &path, &error))?;
    let (records, whole) = wal::decode(&path, &file)?;
    if whole < file.len() {
        tracing::warn!(path = %path.display(), offset = whole, bytes = file.len() - whole, "truncated a torn raft record");
        file.truncate(whole);
    }
    if records.first().is_none_or(|record| record.base.is_none()) {
        return Err(Error::new(Code::Corrupt, format!("the raft log {} has no first record", path.display())));
    }
    Ok((records, file))
}

fn create_log(files: &dyn Files, number: u64, first: &Record) -> Result<u64> {
    let mut file = wal::MAGIC.to_vec();
    wal::encode(first, 0, &mut file)?;
    replace(files, &log_name(number), &file)?;
    Ok(file.len() as u64)
}

fn write_snapshot(files: &dyn Files, snapshot: &Snapshot) -> Result<()> {
    let body = snapshot
        .write_to_bytes()
        .map_err(|error| Error::internal("could not encode a raft snapshot").with_detail(error.to_string()))?;
    let mut file = Vec::with_capacity(body.len() + 16);
    file.extend_from_slice(&SNAPSHOT_MAGIC);
    file.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
    file.extend_from_slice(&body);
    replace(files, &snapshot_name(snapshot.get_metadata().index), &file)
}

/// Creates or replaces a file atomically and durably.
fn replace(files: &dyn Files, name: &str, bytes: &[u8]) -> Result<()> {
    let temporary = format!("{name}{TEMPORARY_SUFFIX}");
    let write = || {
        let mut file = files.create(&temporary)?;
        file.append(bytes)?;
        file.sync()?;
        files.rename(&temporary, name)?;
        files.sync()
    };
    write().map_err(|error| failed("write", &files.path().join(name), &error))
}

fn open(files: &dyn Files, name: &str) -> Result<Box<dyn OpenFile>> {
    files.open(name).map_err(|error| failed("open", &files.path().join(name), &error))
}

fn names(files: &dyn Files) -> Result<Vec<String>> {
    files.names().map_err(|error| failed("list", files.path(), &error))
}

fn log_name(number: u64) -> String {
    format!("{LOG_PREFIX}{number:016x}")
}

fn snapshot_name(index: u64) -> String {
    format!("{SNAPSHOT_PREFIX}{index:016x}")
}

fn number(name: &str, prefix: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix(prefix)?, 16).ok()
}

fn failed(action: &str, path: &Path, error: &io::Error) -> Error {
    Error::io(format!("could not {action} {}", path.display()), error)
}
