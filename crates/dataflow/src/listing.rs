//! The trait with which a source finds the files of a [listing split](weir_types::listing).
//!
//! The connector does the I/O. The source reader remembers the files, decides which one is read next, and passes it to
//! [`FileSource::assign_file`](crate::source::FileSource::assign_file).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use weir_types::Result;
use weir_types::key_range::KeyRange;
use weir_types::listing::FileKey;
use weir_types::snapshot::SplitPosition;
use xxhash_rust::xxh3::xxh3_64;

/// Distinguishes a file from earlier and later files with the same path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileVersion {
    /// The size.
    pub bytes: u64,
    /// The time of the last change, in milliseconds since the epoch.
    pub modified_ms: i64,
    /// A hash of the contents, if the file has been opened.
    pub checksum: Option<u64>,
    /// A hash that recognises a shorter or a decompressed copy. Only a local file that has been opened has one.
    pub probe: Option<u64>,
}

impl FileVersion {
    /// The modification time of a file that has changed while it was being read. No listing has this time.
    const STILL_MODIFIED_MS: i64 = i64::MIN;

    /// Returns a version as a listing shows it, without hashes.
    pub fn listed(bytes: u64, modified_ms: i64) -> Self {
        Self { bytes, modified_ms, checksum: None, probe: None }
    }

    /// Returns the part of this version that a listing shows.
    #[must_use]
    pub fn without_hashes(self) -> Self {
        Self::listed(self.bytes, self.modified_ms)
    }

    /// Returns whether this version may have been written at `time_ms` or later.
    pub fn is_as_new_as(self, time_ms: i64) -> bool {
        self.is_growing() || self.modified_ms >= time_ms
    }

    /// Marks a version whose last record may not have been read, because it was still being written.
    #[must_use]
    pub fn growing(self) -> Self {
        Self { modified_ms: Self::STILL_MODIFIED_MS, ..self }
    }

    /// See [`FileVersion::growing`].
    pub fn is_growing(self) -> bool {
        self.modified_ms == Self::STILL_MODIFIED_MS
    }
}

/// Recognises a file under another path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileIdentity {
    /// The part of the file that the fingerprint covers.
    pub key: FileKey,
    /// The hash of that part. Different files can have the same one.
    pub fingerprint: u64,
    /// Tells the file from its copies.
    pub inode: u64,
}

/// A file of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedFile {
    /// The path relative to the table.
    pub path: String,
    /// The file's version.
    pub version: FileVersion,
    /// `None` if the key of the file is its path.
    pub identity: Option<FileIdentity>,
}

/// The files of one subtask.
#[derive(Clone, Debug)]
pub struct Listing {
    /// The listing includes every file that has existed since this time.
    pub started_at: Instant,
    /// The files, in any order.
    pub files: Vec<ListedFile>,
    /// The inode at each path of the whole table, for the files that have a fingerprint.
    pub inodes: Arc<BTreeMap<String, u64>>,
    /// The paths of the whole table whose files are being written, and have no fingerprint yet.
    pub incomplete: Arc<BTreeSet<String>>,
    /// Whether the whole table has no files, in which case its storage may not be mounted.
    pub is_table_empty: bool,
    /// The time within which the loss of one file and the appearance of another can be steps of one rotation.
    pub quiet_period: Duration,
}

/// A listed file that may have unread records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The file.
    pub file: ListedFile,
    /// The version that was read from the same inode or path.
    pub read: Option<FileVersion>,
    /// The other files that it may continue if it does not continue that version.
    pub predecessors: Vec<Predecessor>,
}

impl Candidate {
    /// Returns a candidate without predecessors.
    pub fn new(file: ListedFile, read: Option<FileVersion>) -> Self {
        Self { file, read, predecessors: Vec::new() }
    }
}

/// A file that has been read, and may have lost its contents at about the time when a [`Candidate`] appeared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Predecessor {
    /// Identifies the file among those of a subtask.
    pub number: i64,
    /// The path at which it was last listed.
    pub path: String,
    /// The version that was read.
    pub version: FileVersion,
    /// Whether a longer file can be read from its position.
    pub can_resume: bool,
    /// The time at which a listing has first lacked it, if one has.
    pub missing_since_ms: Option<i64>,
    /// The candidate with its inode or path, if any. The contents are lost only if that file no longer has them.
    pub heir: Option<ListedFile>,
}

/// How much a successor has of the contents that were read from its predecessor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Extent {
    /// It has exactly those.
    Equal,
    /// It begins with them, and may have further records.
    Longer,
    /// It has only their beginning.
    Shorter,
}

/// The relation of a file to the one that was read and that it may continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileChange {
    /// The file has not been read.
    New,
    /// The contents are the same, for example because the file was copied.
    Unchanged,
    /// The file begins with the records that have been read, unless no checksum could verify that, and may have more.
    Modified,
    /// The file has the contents of the [`Predecessor`] with this number, which has no other successor.
    Successor(i64, Extent),
}

/// Lists the files of a table.
pub trait FileLister {
    /// Returns the interval between listings, or `None` if the table is listed once.
    fn interval(&self) -> Option<Duration>;

    /// Returns the key by which a new job distributes the files.
    fn key(&self) -> FileKey;

    /// Lists the files whose [`key_hash`] is in `range`, as they are at some time after `since`.
    fn list(&self, key: FileKey, range: KeyRange, since: Instant) -> BoxFuture<'static, Result<Listing>>;

    /// Returns the identity of the file at each path, if it exists and has one.
    fn identify(&self, key: FileKey, paths: Vec<String>) -> BoxFuture<'static, Result<Vec<Option<FileIdentity>>>>;

    /// Compares files with the versions in which they were read, if any. Returns those that still exist and can
    /// be read now, in the order in which they must be read.
    ///
    /// The error `DUPLICATE_OUTPUT` means that only the user can tell whether a file repeats rows, and fails the job.
    fn examine(&self, files: Vec<Candidate>) -> BoxFuture<'static, Result<Vec<(ListedFile, FileChange)>>>;

    /// Warns that a [modified](FileChange::Modified) file may have records that the job does not read.
    fn report_unread(&self, path: &str);

    /// Returns whether listings include a file with this path if it exists.
    fn selects(&self, path: &str) -> bool;

    /// Returns the file of an ordinary split of the table.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the split is not one of a file.
    fn file_of(&self, split: &SplitPosition) -> Result<ListedFile>;
}

/// Returns the hash that determines the subtask of a file.
pub fn key_hash(path: &str, identity: Option<FileIdentity>) -> u64 {
    identity.map_or_else(|| xxh3_64(path.as_bytes()), |identity| identity.fingerprint)
}
