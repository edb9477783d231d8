//! Recognises the files that a rotation creates by their contents, whatever their names.
//!
//! A rotation first copies or compresses a file, and then truncates or deletes it. Between these steps, the copy waits.
//! Afterwards, it is the *successor* of the original, and takes over its position.
//!
//! Invariant: a file is a successor only if a checksum covers every byte of it that is not read.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_connector_control::filesystem::checksum::ContentHash;
use weir_connector_control::filesystem::input;
use weir_dataflow::listing::{Candidate, Extent, FileChange, FileVersion, ListedFile, Predecessor};
use weir_storage::{FileReader, concurrently};
use weir_types::{Code, Result};
use xxhash_rust::xxh3::Xxh3;

use super::{Lister, opened_version};

/// The number of newest files, and of neighbours in the listing, that a new file is compared with.
const ORIGINALS_MAX: usize = 8;
/// A file that begins with this many bytes of another one may be its copy.
const COMPARED_BYTES_MAX: u64 = 1 << 20;
/// The longest wait of a copy that keeps changing, such as a second log with the same lines.
const COPY_WAIT_MAX: Duration = Duration::from_secs(300);

/// A file that has the contents of a predecessor.
struct Match<'a> {
    predecessor: &'a Predecessor,
    extent: Extent,
    file: ListedFile,
}

impl Lister {
    /// Finds the successors among the new files in `examined`. Returns the paths of those that must be compared later.
    /// Blocks.
    pub(super) fn find_successors(
        &self,
        candidates: &[Candidate],
        examined: &mut [(ListedFile, FileChange)],
    ) -> Result<BTreeSet<String>> {
        let indexes: BTreeMap<_, _> = examined.iter().zip(0..).map(|((file, _), at)| (file.path.clone(), at)).collect();
        let change_at = |path: &str| indexes.get(path).map(|index: &usize| examined[*index].1);
        // The result is unknown if the heir could not be compared.
        let is_lost = |predecessor: &Predecessor| match &predecessor.heir {
            Some(heir) if heir.version.bytes >= predecessor.version.bytes => {
                Some(change_at(&heir.path)? == FileChange::New)
            }
            Some(heir) => Some(change_at(&heir.path).is_none_or(|change| change == FileChange::New)),
            None => Some(true),
        };
        let mut waiting = BTreeSet::new();
        let mut searches = Vec::new();
        for Candidate { file, predecessors, .. } in candidates {
            if change_at(&file.path) != Some(FileChange::New) {
                continue;
            }
            let lost: Vec<_> = predecessors.iter().filter(|predecessor| is_lost(predecessor) == Some(true)).collect();
            if self.is_recent(file.version) && predecessors.iter().any(|predecessor| is_lost(predecessor).is_none()) {
                waiting.insert(file.path.clone());
            } else if !lost.is_empty() {
                searches.push((file, lost));
            }
        }
        let mut matches = Vec::new();
        let outcomes = concurrently(&searches, |(file, lost)| self.matches(file, lost));
        for ((file, _), outcome) in searches.iter().zip(outcomes) {
            match outcome? {
                Some(found) => matches.extend(found),
                None => waiting.extend([file.path.clone()]),
            }
        }
        matches
            .sort_by_key(|found| (found.extent, Reverse((found.predecessor.version.bytes, found.file.version.bytes))));
        let mut taken = BTreeSet::new();
        for Match { predecessor, extent, file } in matches {
            let entry = &mut examined[indexes[&file.path]];
            if entry.1 == FileChange::New && taken.insert(predecessor.number) {
                *entry = (file, FileChange::Successor(predecessor.number, extent));
            }
        }
        Ok(waiting)
    }

    /// Compares a file with predecessors. Returns `None` if it is gone or incomplete. Blocks.
    fn matches<'a>(&self, listed: &ListedFile, lost: &[&'a Predecessor]) -> Result<Option<Vec<Match<'a>>>> {
        let file = match self.files.open(&listed.path) {
            Err(error) if error.code == Code::NotFound => return Ok(None),
            file => file?,
        };
        let Some(identity) = listed.identity.filter(|identity| file.info().inode == Some(identity.inode)) else {
            return Ok(None);
        };
        let current = opened_version(&file, listed.version);
        let mut extents = Vec::new();
        for &predecessor in lost {
            let extent_in = |contents| self.extent(contents, identity.fingerprint, predecessor.version);
            let extent = match extent_in(stored(&file)) {
                Ok(None) if is_compressed(&file) => extent_in(contents(&file)),
                extent => extent,
            };
            match extent {
                Ok(Some(Extent::Longer)) if !predecessor.can_resume => {}
                Ok(Some(extent)) => extents.push((predecessor, extent)),
                Err(_) if self.is_recent(current) => return Ok(None),
                // The reader of the file reports the error.
                Ok(None) | Err(_) => {}
            }
        }
        if extents.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let version = FileVersion { checksum: Some(ContentHash::new(&file).up_to(&file, current.bytes)?), ..current };
        let mut matches = Vec::new();
        for (predecessor, extent) in extents {
            if extent == Extent::Longer && !predecessor.version.is_growing() && !is_compressed(&file) {
                self.check_last_record(&file, predecessor.version.bytes)?;
            }
            matches.push(Match { predecessor, extent, file: ListedFile { version, ..listed.clone() } });
        }
        Ok(Some(matches))
    }

    /// Returns how much `contents` have of the version that was read, or `None` if they differ from it. Blocks.
    fn extent(
        &self,
        contents: io::Result<Contents>,
        fingerprint: u64,
        read: FileVersion,
    ) -> io::Result<Option<Extent>> {
        let mut contents = BufReader::with_capacity(64 << 10, contents?).take(read.bytes);
        let mut hasher = Xxh3::new();
        while let chunk @ [_, ..] = contents.fill_buf()? {
            hasher.update(chunk);
            let length = chunk.len();
            contents.consume(length);
        }
        if contents.limit() > 0 {
            let completes = |missing: &Vec<u8>| {
                let mut hasher = hasher.clone();
                hasher.update(missing);
                Some(hasher.digest()) == read.checksum
            };
            let tails = self.last.tails.between(fingerprint, read.bytes - contents.limit(), read.bytes);
            return Ok(tails.iter().any(completes).then_some(Extent::Shorter));
        }
        let is_at_end = contents.into_inner().fill_buf().is_ok_and(<[u8]>::is_empty);
        let extent = if is_at_end && !read.is_growing() { Extent::Equal } else { Extent::Longer };
        Ok((Some(hasher.digest()) == read.checksum).then_some(extent))
    }

    /// Returns the paths of the new files that copy a known file, which a rotation may be about to remove. Blocks.
    pub(super) fn find_copies(&self, examined: &[(ListedFile, FileChange)]) -> Vec<String> {
        let new = || examined.iter().filter(|(_, change)| *change == FileChange::New).map(|(file, _)| file);
        let recent: Vec<_> = new().filter(|file| file.identity.is_some() && self.is_recent(file.version)).collect();
        if recent.is_empty() {
            return Vec::new();
        }
        let new_paths: BTreeSet<_> = new().map(|file| file.path.as_str()).collect();
        let listed = Arc::clone(&self.last.identified.lock());
        let fingerprint = |file: &ListedFile| file.identity.map(|identity| identity.fingerprint);
        let mut by_path: BTreeMap<_, Vec<_>> = recent.iter().map(|file| (fingerprint(file), Vec::new())).collect();
        for known in listed.files.iter().filter(|file| !new_paths.contains(file.path.as_str())) {
            by_path.entry(fingerprint(known)).and_modify(|group| group.push(known));
        }
        let mut by_age = by_path.clone();
        by_age.values_mut().for_each(|group| group.sort_by_key(|file| Reverse(file.version.modified_ms)));
        let suspects: Vec<_> = recent.into_iter().filter(|file| !by_path[&fingerprint(file)].is_empty()).collect();
        let outcomes = concurrently(&suspects, |file| {
            let group = &by_path[&fingerprint(file)];
            let start = group.partition_point(|known| known.path < file.path).saturating_sub(ORIGINALS_MAX / 2);
            let newest = by_age[&fingerprint(file)].iter().take(ORIGINALS_MAX);
            let originals = group[start..].iter().take(ORIGINALS_MAX).chain(newest);
            let originals: BTreeMap<_, _> = originals.map(|original| (&original.path, original)).collect();
            originals.values().any(|original| self.may_be_copy(file, original))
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

type Contents = Box<dyn Read>;

fn is_compressed(file: &FileReader) -> bool {
    file.read_range(0..16).is_ok_and(|signature| input::is_compressed(&signature))
}

/// Returns the bytes that a file had when it was opened.
fn stored(file: &FileReader) -> io::Result<Contents> {
    Ok(Box::new(file.starting_at(0).into_stream()?.take(file.info().bytes)))
}

/// Returns the bytes of a file, decompressed if necessary.
fn contents(file: &FileReader) -> io::Result<Contents> {
    if is_compressed(file) {
        Ok(Box::new(input::unpacked(file.clone()).map_err(io::Error::other)?))
    } else {
        stored(file)
    }
}
