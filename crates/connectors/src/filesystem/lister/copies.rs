//! Holds back the new files that copy another file, because a rotation may be about to remove the original.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use weir_connector_control::filesystem::input;
use weir_dataflow::listing::{FileChange, FileVersion, ListedFile};
use weir_storage::{FileReader, concurrently};
use weir_types::Code;

use super::Lister;

/// The number of newest files, and of neighbours in the listing, that a new file is compared with.
const ORIGINALS_MAX: usize = 8;
/// A file that begins with this many bytes of another one may be its copy.
const COMPARED_BYTES_MAX: u64 = 1 << 20;
/// The longest wait of a copy that keeps changing, such as a second log with the same lines.
const COPY_WAIT_MAX: Duration = Duration::from_secs(300);

/// The times of a local file. A program can set only that of the modification.
pub(super) struct FileTimes {
    /// Absent if the file system does not record it.
    created: Option<SystemTime>,
    modified: SystemTime,
    /// The last change of the contents, the name or the attributes.
    changed_ms: i64,
}

impl FileTimes {
    /// Returns whether the file has the modification time of an earlier file, as far as that can be known.
    pub(super) fn is_backdated(&self) -> bool {
        self.created.is_some_and(|created| self.modified < created)
    }
}

impl Lister {
    /// Returns the times of the regular local file at `path`, if there is one. Blocks.
    pub(super) fn times(&self, path: &str) -> Option<FileTimes> {
        let metadata =
            self.files.location(path).ok()?.as_local()?.metadata().ok().filter(std::fs::Metadata::is_file)?;
        Some(FileTimes {
            created: metadata.created().ok(),
            modified: metadata.modified().ok()?,
            changed_ms: metadata.ctime().saturating_mul(1000).saturating_add(metadata.ctime_nsec() / 1_000_000),
        })
    }

    /// Returns whether a file has been written or has appeared within the quiet period, whatever its modification time. Blocks.
    pub(super) fn is_fresh(&self, file: &ListedFile) -> bool {
        let is_recent =
            |times: FileTimes| self.is_recent(FileVersion { modified_ms: times.changed_ms, ..file.version });
        self.is_recent(file.version) || self.times(&file.path).is_none_or(is_recent)
    }

    /// Returns the paths of the new files that must wait. Blocks.
    pub(super) fn find_copies(&self, examined: &[(ListedFile, FileChange)]) -> Vec<String> {
        let new = examined.iter().filter(|(file, change)| *change == FileChange::New && file.identity.is_some());
        let mut suspects: Vec<_> = new.map(|(file, _)| file).collect();
        if suspects.is_empty() {
            return Vec::new();
        }
        let new_paths: BTreeSet<_> = suspects.iter().map(|file| file.path.as_str()).collect();
        let listed = Arc::clone(&self.last.identified.lock());
        let fingerprint = |file: &ListedFile| file.identity.map(|identity| identity.fingerprint);
        let mut by_path: BTreeMap<_, Vec<_>> = suspects.iter().map(|file| (fingerprint(file), Vec::new())).collect();
        for file in &listed.files {
            by_path.entry(fingerprint(file)).and_modify(|group| group.push(file));
        }
        let mut by_age = by_path.clone();
        by_age.values_mut().for_each(|group| group.sort_by_key(|file| Reverse(file.version.modified_ms)));
        suspects.retain(|file| by_path[&fingerprint(file)].len() > 1 && self.is_fresh(file));
        // Of two new files, as at the start of a job, only the later one can be the copy.
        let rank = |file: &ListedFile| {
            (self.times(&file.path).map(|times| times.created), Reverse(file.version.bytes), file.path.clone())
        };
        let outcomes = concurrently(&suspects, |file| {
            let group = &by_path[&fingerprint(file)];
            let start = group.partition_point(|other| other.path < file.path).saturating_sub(ORIGINALS_MAX / 2);
            let newest = by_age[&fingerprint(file)].iter().take(ORIGINALS_MAX);
            let originals = group[start..].iter().take(ORIGINALS_MAX).chain(newest);
            let originals: BTreeMap<_, _> = originals.map(|original| (&original.path, original)).collect();
            let own_rank = rank(file);
            let is_earlier = |other: &ListedFile| !new_paths.contains(other.path.as_str()) || rank(other) < own_rank;
            originals.values().any(|original| is_earlier(original) && self.may_be_copy(file, original))
        });
        let mut waits = self.last.copies.lock();
        waits.retain(|_, since| since.elapsed() < 2 * COPY_WAIT_MAX);
        let copies = suspects.into_iter().zip(outcomes).filter_map(|(file, is_copy)| {
            let since = waits.entry(file.identity.filter(|_| is_copy)?.inode).or_insert_with(Instant::now);
            (since.elapsed() < COPY_WAIT_MAX).then(|| file.path.clone())
        });
        copies.collect()
    }

    /// Returns whether a file is the beginning of `original`, or `original` has been lost since the listing. Blocks.
    fn may_be_copy(&self, file: &ListedFile, original: &ListedFile) -> bool {
        let open = |path: &str| self.files.open(path).ok().and_then(|file| contents(&file).ok());
        let is_prefix = open(&file.path).zip(open(&original.path)).is_some_and(|(copy, whole)| {
            // A compressed file ends with an error while it is being written.
            let mut copy = BufReader::new(copy.take(COMPARED_BYTES_MAX)).bytes().map_while(io::Result::ok);
            let mut whole = BufReader::new(whole).bytes().map_while(io::Result::ok);
            copy.all(|byte| whole.next() == Some(byte))
        });
        is_prefix
            || self.files.open(&original.path).map_or_else(
                |error| error.code == Code::NotFound,
                |now| {
                    now.info().bytes < original.version.bytes
                        || original.identity.is_some_and(|listed| self.identity_of(&now, listed.key) != Some(listed))
                },
            )
    }
}

/// The bytes of a file.
pub(super) type Contents = Box<dyn Read>;

/// Returns whether a file begins with the signature of a compression format. Blocks.
pub(super) fn is_compressed(file: &FileReader) -> bool {
    file.read_range(0..16).is_ok_and(|signature| input::is_compressed(&signature))
}

/// Returns the bytes that a file had when it was opened.
pub(super) fn stored(file: &FileReader) -> io::Result<Contents> {
    Ok(Box::new(file.starting_at(0).into_stream()?.take(file.info().bytes)))
}

/// Returns the bytes of a file, decompressed if necessary.
pub(super) fn contents(file: &FileReader) -> io::Result<Contents> {
    if is_compressed(file) {
        Ok(Box::new(input::unpacked(file.clone()).map_err(io::Error::other)?))
    } else {
        stored(file)
    }
}
