//! Lists the files of a table for the subtasks that read its [listing split](weir_types::listing).
//!
//! The subtasks of a source in one process share their listings, so the number of requests does not grow with the
//! parallelism. Each listing runs on a thread of its own, because a network mount may hang.

mod copies;
mod probe;
mod successors;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;
use weir_connector_control::filesystem::checksum::{self, ContentHash};
use weir_connector_control::filesystem::listing::{Descent, FoundFiles, TableFiles};
use weir_connector_control::filesystem::{input, order, version};
use weir_connector_kinds::filesystem as kind;
use weir_dataflow::listing::{
    Candidate, FileChange, FileIdentity, FileLister, FileVersion, ListedFile, Listing, key_hash,
};
use weir_dataflow::warnings::SourceWarnings;
use weir_storage::{FileInfo, FileReader, concurrently};
use weir_types::graph::ConnectorSpec;
use weir_types::key_range::KeyRange;
use weir_types::listing::FileKey;
use weir_types::snapshot::SplitPosition;
use weir_types::{Code, Error, Result};

use super::metadata::Metadata;
use super::renames::IdentifiedFiles;
use super::{Reading, fingerprint, uploads};
use crate::thread;

/// The amount of seemingly unchanged files that one listing reads for their checksums. The others wait for later listings,
/// so that a restore with many large files, or a volume that is mounted again, does not delay new files.
const UNCHANGED_BYTES_MAX: u64 = 256 << 20;

/// The minimum interval at which the directories above a table in a bucket are checked for table formats. The check takes
/// several requests for each of them.
const ENCLOSING_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The number of listings that are tried while entries keep disappearing. A directory whose files are deleted all the time
/// never yields a stable one.
const LISTING_ATTEMPTS: usize = 4;

/// A result that is derived from a listing.
pub(super) struct Observation<T> {
    pub(super) value: T,
    /// Whether a listed path no longer had its file, so that a newer listing may find the file elsewhere.
    pub(super) is_outdated: bool,
}

/// The last listing of a scan.
#[derive(Default)]
pub(super) struct LastListing {
    found: tokio::sync::Mutex<Option<SharedListing>>,
    pub(super) identified: Mutex<Arc<IdentifiedFiles>>,
    /// The time since which each inode has waited because it may be the copy of a rotation.
    copies: Mutex<BTreeMap<u64, Instant>>,
}

struct SharedListing {
    started_at: Instant,
    found: Arc<FoundFiles>,
    /// When the directories above the table were last checked.
    checked_at: Option<Instant>,
}

/// The last listings of the scans that are running in this process.
static LISTINGS: Mutex<BTreeMap<String, Weak<LastListing>>> = Mutex::new(BTreeMap::new());

/// Lists the files of one scan.
#[derive(Clone)]
pub(super) struct Lister {
    pub(super) files: Arc<TableFiles>,
    pub(super) metadata: Arc<Metadata>,
    pub(super) connector: ConnectorSpec,
    pub(super) reading: Reading,
    pub(super) warnings: SourceWarnings,
    pub(super) last: Arc<LastListing>,
}

/// Returns the listing that all listers of `scan` share.
pub(super) fn shared_listing(scan: &str) -> Arc<LastListing> {
    let mut listings = LISTINGS.lock();
    listings.retain(|_, listing| listing.strong_count() > 0);
    let listing = listings.get(scan).and_then(Weak::upgrade).unwrap_or_default();
    listings.insert(scan.to_owned(), Arc::downgrade(&listing));
    listing
}

impl Lister {
    /// Returns a listing that began after `since`. Blocks.
    pub(super) fn list_all(&self, since: Instant) -> Result<(Instant, Arc<FoundFiles>)> {
        let mut last = self.last.found.blocking_lock();
        if let Some(recent) = last.as_ref().filter(|recent| recent.started_at > since) {
            return Ok((recent.started_at, Arc::clone(&recent.found)));
        }
        let started_at = Instant::now();
        let last_summary = last.as_ref().map(|last| last.found.summary());
        let mut checked_at = last.as_ref().and_then(|last| last.checked_at);
        // The root need not be examined again once it has turned out to be a directory.
        let is_directory = last.take().is_some_and(|last| last.found.is_directory && !last.found.is_empty());
        let found = match if is_directory { None } else { self.files.root_file()? } {
            Some(file) => FoundFiles { files: vec![file], ..FoundFiles::default() },
            None => self.files.walk(u64::MAX, &|directory| self.metadata.descent(directory))?,
        };
        let is_due = self.files.root.is_local() || checked_at.is_none_or(|at| at.elapsed() >= ENCLOSING_CHECK_INTERVAL);
        // Only new files justify these requests, which an idle job would otherwise send in every interval.
        if is_due && found.is_directory && last_summary != Some(found.summary()) {
            self.files.check_outside_table_formats("")?;
            checked_at = Some(started_at);
        }
        let found = Arc::new(found);
        *last = Some(SharedListing { started_at, found: Arc::clone(&found), checked_at });
        Ok((started_at, found))
    }

    /// Derives a result from a listing that began after `since`, and from newer ones while it is outdated. A file that is
    /// missed during its rename would be found later, but the other files may have advanced the watermark by then. Blocks.
    pub(super) fn observe<T>(
        &self,
        mut since: Instant,
        derive: impl Fn(Instant, &FoundFiles) -> Result<Observation<T>>,
    ) -> Result<T> {
        let mut attempts = 1;
        loop {
            let (started_at, found) = self.list_all(since)?;
            let Observation { value, is_outdated } = derive(started_at, &found)?;
            if !is_outdated || attempts == LISTING_ATTEMPTS {
                return Ok(value);
            }
            attempts += 1;
            since = started_at;
        }
    }

    /// Returns the part of a listing that belongs to the subtask with `range`. Blocks.
    fn own_files(
        &self,
        key: FileKey,
        range: KeyRange,
        started_at: Instant,
        found: &FoundFiles,
    ) -> Observation<Listing> {
        let empty = Listing {
            started_at,
            files: Vec::new(),
            inodes: Arc::default(),
            incomplete: Arc::default(),
            is_table_empty: found.is_empty(),
            quiet_period: kind::quiet_period(&self.connector).unwrap_or_default(),
        };
        if key == FileKey::Path {
            let own = found.files.iter().filter(|file| range.contains(key_hash(&file.name, None)));
            let listed =
                |file: &FileInfo| ListedFile { path: file.name.clone(), version: listed_version(file), identity: None };
            let value = Listing { files: own.map(listed).collect(), ..empty };
            return Observation { value, is_outdated: found.has_lost_entries };
        }
        let all = self.identify_all(key, started_at, found);
        let own = all.files.iter().filter(|file| range.contains(key_hash(&file.path, file.identity)));
        let inodes = Arc::clone(&all.inodes);
        let incomplete = Arc::clone(&all.incomplete);
        let value = Listing { files: own.cloned().collect(), inodes, incomplete, ..empty };
        Observation { value, is_outdated: all.has_lost_entries }
    }

    /// Compares a file with the version that was read. Returns `None` if the file has been deleted, or must be
    /// compared later. Blocks.
    fn compare(&self, listed: &ListedFile, read: FileVersion) -> Result<Option<(ListedFile, FileChange)>> {
        let file = match self.files.open(&listed.path) {
            Err(error) if error.code == Code::NotFound => return Ok(None),
            file => file?,
        };
        if listed.identity.is_some_and(|identity| file.info().inode != Some(identity.inode)) {
            return Ok(None);
        }
        let current = opened_version(&file, listed.version);
        if listed.identity.is_some() && checksum::is_of_decompressed(&file, read.bytes, read.checksum)? {
            // Positions count records, so they also apply to the compressed file, which may have further ones.
            let version = with_hashes(current, &file, &ContentHash::new(&file))?;
            return Ok(Some((ListedFile { version, ..listed.clone() }, FileChange::Modified)));
        }
        let hash = ContentHash::new(&file);
        let mut has_unchecked_bytes = false;
        let has_read_part = match read.checksum {
            // A program that overwrites a file truncates it first, and may be about to write the same records.
            Some(_) if current.bytes < read.bytes && self.is_recent(current) => return Ok(None),
            Some(_) if current.bytes < read.bytes => false,
            Some(stored) if hash.up_to(&file, read.bytes)? == stored => true,
            Some(stored) => {
                has_unchecked_bytes = true;
                read.bytes > checksum::ENDS_BYTES && checksum::of_ends(&file, read.bytes)? == stored
            }
            // Nothing shows that it is another file.
            None => true,
        };
        if !has_read_part {
            return Ok(Some((ListedFile { version: current, ..listed.clone() }, FileChange::New)));
        }
        let is_only_touched = (current.bytes == read.bytes && !read.is_growing()) || read == FileVersion::default();
        let change = if is_only_touched { FileChange::Unchanged } else { FileChange::Modified };
        if has_unchecked_bytes {
            self.report_unread(&listed.path);
        }
        if change == FileChange::Modified && !read.is_growing() {
            self.check_last_record(&file, read.bytes)?;
        }
        let version = with_hashes(current, &file, &hash)?;
        Ok(Some((ListedFile { version, ..listed.clone() }, change)))
    }

    /// Warns if a file has been extended within the line at which it ended when it was read. Blocks.
    fn check_last_record(&self, file: &FileReader, read_bytes: u64) -> Result<()> {
        let boundary = file.read_range(read_bytes.saturating_sub(1)..read_bytes + 1)?;
        let is_within_line = !boundary.iter().any(|byte| matches!(byte, b'\n' | b'\r'));
        if matches!(self.reading, Reading::Texts(..)) && is_within_line && input::is_divisible(file)? {
            let option = kind::QUIET_PERIOD;
            let warning =
                Error::new(Code::FailedPrecondition, "the last line of a file was extended after it had been read")
                    .with_detail(format!("most recently at byte {read_bytes} of {}", file.location()))
                    .with_hint(format!("The rest of that line is not read. End every line, or raise '{option}'."));
            self.warnings.raise("extended line", warning);
        }
        Ok(())
    }

    /// Returns whether a local file of a monitored table is within its quiet period.
    pub(super) fn is_recent(&self, version: FileVersion) -> bool {
        let is_within = |period| !uploads::remaining_quiet_time(version.modified_ms, period).is_zero();
        self.files.root.is_local() && kind::quiet_period(&self.connector).is_some_and(is_within)
    }

    /// Returns whether not even the first records of a file can be read yet. Blocks.
    fn is_pending(&self, file: &ListedFile) -> bool {
        self.is_recent(file.version)
            && (uploads::has_temporary_name(&file.path)
                || self.files.open(&file.path).is_ok_and(|file| uploads::is_preallocated(&file)))
    }

    fn examine_all(&self, mut files: Vec<Candidate>) -> Result<Vec<(ListedFile, FileChange)>> {
        files.retain(|candidate| !self.is_pending(&candidate.file));
        let mut budget = UNCHANGED_BYTES_MAX;
        files.retain(|Candidate { file, read, .. }| {
            let Some(read) = read.map(FileVersion::without_hashes) else { return true };
            if read != file.version && read != FileVersion::default() {
                return true;
            }
            let has_budget = budget > 0;
            budget = budget.saturating_sub(file.version.bytes);
            has_budget
        });
        let (new, known): (Vec<_>, Vec<_>) = files.iter().partition(|candidate| candidate.read.is_none());
        let mut examined: Vec<_> = new.into_iter().map(|new| (new.file.clone(), FileChange::New)).collect();
        for compared in concurrently(&known, |known| self.compare(&known.file, known.read.unwrap_or_default())) {
            examined.extend(compared?);
        }
        let mut waiting = self.find_successors(&files, &mut examined)?;
        waiting.extend(self.find_copies(&examined));
        examined.sort_by_cached_key(|(file, _)| kind::reading_order(&file.path));
        let is_ordered = self.connector.has_change_format();
        if is_ordered {
            let named: Vec<_> = examined.iter().map(|entry| (entry.0.path.clone(), entry.clone())).collect();
            let times: BTreeMap<_, _> =
                examined.iter().map(|(file, _)| (file.path.as_str(), file.version.modified_ms)).collect();
            examined = order::by_job(&named, |path| times[path]);
        }
        // A file with changes must not overtake one that waits.
        let mut is_blocked = false;
        examined.retain(|(file, change)| {
            is_blocked = (is_blocked && is_ordered) || waiting.contains(&file.path);
            !is_blocked || *change != FileChange::New
        });
        Ok(examined)
    }
}

impl FileLister for Lister {
    fn interval(&self) -> Option<Duration> {
        kind::monitor_interval(&self.connector)
    }

    fn key(&self) -> FileKey {
        // An object store has no rename, and a bounded table is listed only once.
        let follows_renames = self.files.root.is_local() && self.interval().is_some();
        if follows_renames { fingerprint::key_of(&self.connector, self.reading) } else { FileKey::Path }
    }

    fn list(&self, key: FileKey, range: KeyRange, since: Instant) -> BoxFuture<'static, Result<Listing>> {
        let lister = self.clone();
        in_background(move || lister.observe(since, |at, found| Ok(lister.own_files(key, range, at, found))))
    }

    fn identify(&self, key: FileKey, paths: Vec<String>) -> BoxFuture<'static, Result<Vec<Option<FileIdentity>>>> {
        if key == FileKey::Path || paths.is_empty() {
            return std::future::ready(Ok(vec![None; paths.len()])).boxed();
        }
        let lister = self.clone();
        let identify = move |path: &String| match lister.files.open(path) {
            Err(error) if error.code == Code::NotFound => Ok(None),
            file => Ok(lister.identity_of(&file?, key)),
        };
        in_background(move || paths.iter().map(identify).collect())
    }

    fn examine(&self, files: Vec<Candidate>) -> BoxFuture<'static, Result<Vec<(ListedFile, FileChange)>>> {
        let lister = self.clone();
        in_background(move || lister.examine_all(files))
    }

    fn report_unread(&self, path: &str) {
        let warning =
            Error::new(Code::FailedPrecondition, "a file that was modified after it had been read is not read again")
                .with_detail(format!("most recently {path}"))
                .with_hint("Write new records to a new file. If the file was only copied, no records are missing.");
        self.warnings.raise("modified", warning);
    }

    fn selects(&self, path: &str) -> bool {
        let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
        self.files.includes(path) && self.metadata.descent(directory) != Descent::None
    }

    fn file_of(&self, split: &SplitPosition) -> Result<ListedFile> {
        let (bytes, modified_ms) = version::decode(&split.context.state).unwrap_or_default();
        Ok(ListedFile {
            path: kind::parse_file(&split.split)?,
            version: FileVersion::listed(bytes, modified_ms),
            identity: None,
        })
    }
}

pub(super) fn listed_version(file: &FileInfo) -> FileVersion {
    FileVersion::listed(file.bytes, file.modified_ms)
}

/// Returns the version of an open file, as a listing would show it.
fn opened_version(file: &FileReader, listed: FileVersion) -> FileVersion {
    let is_listed = version::check(file, &version::encode(listed.bytes, listed.modified_ms)).is_ok();
    if is_listed { listed.without_hashes() } else { listed_version(file.info()) }
}

/// Adds the hashes of an open file to its version. Blocks.
fn with_hashes(version: FileVersion, file: &FileReader, hash: &ContentHash) -> Result<FileVersion> {
    Ok(FileVersion {
        checksum: Some(hash.up_to(file, version.bytes)?),
        probe: probe::of(file, version.bytes),
        ..version
    })
}

/// Returns whether a position in an earlier version applies to a file, because the file begins with that version, or was
/// copied from it before its last lines were written. Blocks.
pub(super) fn continues(file: &FileReader, earlier: FileVersion) -> Result<bool> {
    let is_shorter_copy = || {
        file.info().bytes < earlier.bytes
            && earlier.is_as_new_as(file.info().modified_ms)
            && copies::contents(file).and_then(|contents| probe::matches(contents, earlier)).unwrap_or(false)
    };
    Ok(begins_with(file, earlier)? || is_shorter_copy())
}

/// Returns whether a file begins with the contents of an earlier version. Blocks.
fn begins_with(file: &FileReader, earlier: FileVersion) -> Result<bool> {
    let Some(stored) = earlier.checksum else { return Ok(false) };
    if checksum::is_of_decompressed(file, earlier.bytes, earlier.checksum)? {
        return Ok(true);
    }
    Ok(file.info().bytes >= earlier.bytes
        && (checksum::of_ends(file, earlier.bytes)? == stored
            || ContentHash::new(file).up_to(file, earlier.bytes)? == stored))
}

/// Computes the version of a listed file while the source reads the file.
pub(super) struct VersionTracker {
    /// The version before the first record.
    pub(super) opened: FileVersion,
    /// Present if the checksum in `opened` omits a part of the file.
    hash: Option<Arc<ContentHash>>,
}

impl VersionTracker {
    /// Must precede the first read of the file. Only a file of a monitored table gets a checksum. Blocks.
    pub(super) fn start(file: &FileReader, listed: FileVersion, is_monitored: bool) -> Result<Self> {
        let version = opened_version(file, listed);
        let hash = (is_monitored && version.bytes > checksum::ENDS_BYTES).then(|| ContentHash::observing(file));
        let checksum = is_monitored.then(|| checksum::of_ends(file, version.bytes)).transpose()?;
        // The probe of a compressed file would delay its first rows.
        let probe = checksum
            .filter(|_| file.location().is_local() && !copies::is_compressed(file))
            .and_then(|_| probe::of(file, version.bytes));
        Ok(Self { opened: FileVersion { checksum, probe, ..version }, hash })
    }

    /// Returns the version after the last record. Reads the bytes that the decoder has skipped. Blocks.
    pub(super) fn finish(self, file: &FileReader, is_growing: bool) -> FileVersion {
        let mut opened = if is_growing { self.opened.growing() } else { self.opened };
        if !is_growing && opened.checksum.is_some() && opened.probe.is_none() {
            opened.probe = probe::of(file, opened.bytes);
        }
        let Some(hash) = self.hash else { return opened };
        // All rows have been read, so a file that is deleted or replaced just now must not fail the job.
        let checksum = hash.up_to(file, opened.bytes).inspect_err(|error| {
            tracing::warn!(file = %file.location(), %error, "could not compute the checksum of a whole file");
        });
        FileVersion { checksum: checksum.ok().or(opened.checksum), ..opened }
    }
}

fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> BoxFuture<'static, Result<T>> {
    let (sender, result) = oneshot::channel();
    let started = thread::spawn("listing", move || {
        // The receiver is gone if the subtask was cancelled.
        let _ = sender.send(work());
    });
    async move {
        started?;
        result.await.unwrap_or_else(|_| Err(Error::internal("a file operation was interrupted")))
    }
    .boxed()
}

#[cfg(test)]
mod tests;
