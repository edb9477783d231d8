//! Recognises the files that a rotation or a move between file systems creates, whatever their names.
//!
//! Both first [copy](super::copies), compress or decompress a file, and then truncate or delete it. The copy is then the *successor* of the
//! original, and takes over its position. Equal contents do not suffice for that, because an upload can have them too.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read};

use weir_connector_control::filesystem::checksum::ContentHash;
use weir_connector_kinds::filesystem::MOVES_BY_COPYING;
use weir_dataflow::listing::{Candidate, Extent, FileChange, FileVersion, ListedFile, Predecessor};
use weir_storage::concurrently;
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::Xxh3;

use super::copies::{Contents, contents, is_compressed, stored};
use super::{Lister, begins_with, opened_version, probe, with_hashes};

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
            if predecessors.iter().any(|predecessor| is_lost(predecessor).is_none()) && self.is_fresh(file) {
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
        if listed.identity.is_none_or(|identity| file.info().inode != Some(identity.inode)) {
            return Ok(None);
        }
        let current = opened_version(&file, listed.version);
        let mut extents = Vec::new();
        let mut possible_original = None;
        let whole_probe = LazyCell::new(|| probe::of_contents(&file).ok());
        for &predecessor in lost {
            let mut found = extent(|| stored(&file), predecessor.version);
            let mut was_converted = matches!(found, Ok(None)) && is_compressed(&file);
            if was_converted {
                found = extent(|| contents(&file), predecessor.version);
            }
            if matches!(found, Ok(None)) && predecessor.version.probe.is_some_and(|probe| *whole_probe == Some(probe)) {
                found = Ok(Some(Extent::Equal));
                // Two compressed uploads of the same contents usually differ in their headers.
                was_converted = !is_compressed(&file);
            }
            match found {
                Ok(Some(Extent::Longer)) if !predecessor.can_resume => {}
                Ok(Some(extent)) if self.is_made_from(listed, predecessor, extent, was_converted) => {
                    extents.push((predecessor, extent))
                }
                Ok(Some(extent)) if may_be_plain_copy(listed, predecessor, extent) => {
                    possible_original = Some(predecessor)
                }
                Err(_) if self.is_recent(current) => return Ok(None),
                // The reader of the file reports the error.
                Ok(_) | Err(_) => {}
            }
        }
        if extents.is_empty() {
            if let Some(deleted) = possible_original {
                self.check_possible_move(listed, deleted)?;
            }
            return Ok(Some(Vec::new()));
        }
        let version = with_hashes(current, &file, &ContentHash::new(&file))?;
        let mut matches = Vec::new();
        for (predecessor, extent) in extents {
            if extent == Extent::Longer && !predecessor.version.is_growing() && !is_compressed(&file) {
                self.check_last_record(&file, predecessor.version.bytes)?;
            }
            matches.push(Match { predecessor, extent, file: ListedFile { version, ..listed.clone() } });
        }
        Ok(Some(matches))
    }

    /// Returns what the table says about files that leave the same traces as a plain `cp` and `rm`.
    fn moves_by_copying(&self) -> Option<bool> {
        self.connector.text(MOVES_BY_COPYING).and_then(|_| self.connector.boolean(MOVES_BY_COPYING, false).ok())
    }

    /// Checks whether a file can be read as new, although a plain `cp` and `rm` may have made it from `deleted`. A wrong guess
    /// would repeat or lose rows, so the user has to decide, unless the names show a series of uploads.
    fn check_possible_move(&self, file: &ListedFile, deleted: &Predecessor) -> Result<()> {
        if self.moves_by_copying().is_some() {
            return Ok(());
        }
        let message = "a new file has the contents of one that has just been deleted";
        let problem = Error::new(Code::DuplicateOutput, message)
            .with_detail(format!("{} may be a new upload, or a copy of {}", file.path, deleted.path))
            .with_hint(format!(
                "Set the table's option '{MOVES_BY_COPYING}' to 'true' if your programs move files with `cp` and `rm`, or to \
                 'false' if such a file is a new upload."
            ));
        let without_digits = |path: &str| path.replace(|next: char| next.is_ascii_digit(), "");
        if without_digits(&file.path) != without_digits(&deleted.path) {
            return Err(problem);
        }
        let message = format!("{message}, and is read as the next upload of a numbered series");
        self.warnings.raise("equal upload", Error { code: Code::FailedPrecondition, message, ..problem });
        Ok(())
    }

    /// Returns whether a file with the contents of a predecessor was made from it, and not uploaded. Blocks.
    fn is_made_from(&self, file: &ListedFile, predecessor: &Predecessor, extent: Extent, was_converted: bool) -> bool {
        // The time that a move keeps is later than the known one if the original has grown since it was read.
        let has_kept_time = predecessor.version.is_as_new_as(file.version.modified_ms)
            || (extent == Extent::Longer && self.times(&file.path).is_some_and(|times| times.is_backdated()));
        let is_declared = self.moves_by_copying() == Some(true) && may_be_plain_copy(file, predecessor, extent);
        let signs = [has_kept_time, was_converted, is_declared, self.is_rotated(predecessor)];
        // No checksum covers all of a shorter file.
        let required = if extent == Extent::Shorter { 2 } else { 1 };
        signs.into_iter().filter(|sign| *sign).count() >= required
    }

    /// Returns whether the path of a predecessor has other contents now. Blocks.
    fn is_rotated(&self, predecessor: &Predecessor) -> bool {
        let has_other_contents = |file| begins_with(&file, predecessor.version).is_ok_and(|is_same| !is_same);
        self.times(&predecessor.path).is_some() && self.files.open(&predecessor.path).is_ok_and(has_other_contents)
    }
}

/// Returns whether a file has all that was read from a predecessor, and was written before that was missed.
fn may_be_plain_copy(file: &ListedFile, predecessor: &Predecessor, extent: Extent) -> bool {
    extent != Extent::Shorter
        && predecessor.missing_since_ms.is_none_or(|since_ms| file.version.modified_ms <= since_ms)
}

/// Returns how much the contents that `open` yields have of the version that was read, or `None` if they differ from it.
/// Blocks.
fn extent(open: impl Fn() -> io::Result<Contents>, read: FileVersion) -> io::Result<Option<Extent>> {
    let mut contents = BufReader::with_capacity(64 << 10, open()?).take(read.bytes);
    let mut hasher = Xxh3::new();
    while let chunk @ [_, ..] = contents.fill_buf()? {
        hasher.update(chunk);
        let length = chunk.len();
        contents.consume(length);
    }
    if contents.limit() > 0 {
        return Ok(probe::matches(open()?, read)?.then_some(Extent::Shorter));
    }
    let is_at_end = contents.into_inner().fill_buf().is_ok_and(<[u8]>::is_empty);
    let extent = if is_at_end && !read.is_growing() { Extent::Equal } else { Extent::Longer };
    Ok((Some(hasher.digest()) == read.checksum).then_some(extent))
}
