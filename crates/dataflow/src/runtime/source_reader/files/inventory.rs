//! Decides which files a subtask still has to read, from listings and from its state table. It does no I/O.
//!
//! Invariant: the table has a record of every file that has been read and has been listed within [`RETENTION_MS`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use weir_types::listing::{FileEnd, ListingState};
use weir_types::snapshot::SplitPosition;
use weir_types::{Code, Error, Result};

use super::matching;
use super::table::{BEING_OVERWRITTEN, FileId, FileRecord, FileTable, Status};
use crate::listing::{Candidate, Extent, FileChange, FileIdentity, FileVersion, ListedFile, Listing};

/// A file is forgotten after it has been absent for this long. A volume that is unmounted, or a file that is moved away
/// for a while, therefore causes no duplicates.
pub(super) const RETENTION_MS: i64 = 24 * 3_600_000;

/// The files that the old version of an update has finished, in that order. Its shadows read the same ones.
pub(super) type Journal = Arc<Mutex<Vec<(String, FileRecord)>>>;

/// The files of a listing that have grown since they were read.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct GrownFiles {
    /// The files that must be read from their positions.
    pub(super) resumed: Vec<FileId>,
    /// The paths of those that cannot be, because their position or their checksum is unknown.
    pub(super) unread: Vec<String>,
}

/// The files of one subtask.
#[derive(Debug)]
pub(super) struct Inventory {
    pub(super) table: FileTable,
    pub(super) state: ListingState,
    /// The subtask's share of the listing split's offset.
    offset: u64,
    /// The greatest watermark of the finished files.
    pub(super) finished_ms: i64,
    /// The unread files whose event times are unknown.
    unsampled: VecDeque<FileId>,
    /// The other unread files, by the watermark that precedes their rows and by their number.
    sampled: BTreeSet<(i64, i64, FileId)>,
    /// The number of files that have been queued in this attempt.
    pub(super) found: u64,
    /// Set during a rebuild. Each path must then stand for one file, so none is renamed, replaced or forgotten.
    pub(super) journal: Option<Journal>,
    /// Whether the last listing had a file that must wait for the end of the rebuild.
    has_deferred: bool,
    /// The records of the files that are being examined, by their current paths.
    examined: BTreeMap<String, FileId>,
    /// The predecessors of those files, by their numbers.
    predecessors: BTreeMap<i64, FileId>,
    /// For each fingerprint and inode of those files, the time from which a loss counts as simultaneous with its appearance.
    /// It stays fixed while the file must wait.
    appearances: BTreeMap<(u64, u64), i64>,
    /// The time of the last listing in this attempt.
    listed_ms: Option<i64>,
}

impl Inventory {
    pub(super) fn new(table: FileTable, position: &SplitPosition) -> Self {
        Self {
            table,
            state: ListingState::of(position).unwrap_or_default(),
            offset: position.offset,
            finished_ms: position.event_time_ms(),
            unsampled: VecDeque::new(),
            sampled: BTreeSet::new(),
            found: 0,
            journal: None,
            has_deferred: false,
            examined: BTreeMap::new(),
            predecessors: BTreeMap::new(),
            appearances: BTreeMap::new(),
            listed_ms: None,
        }
    }

    /// Returns the position of the listing split.
    pub(super) fn position(&self, finished: bool) -> SplitPosition {
        let start = ListingState { has_table: true, ..self.state.clone() }.into_position();
        SplitPosition { offset: self.offset, watermark_ms: self.finished_ms, finished, ..start }
    }

    /// Records a file that the job reads through ordinary splits, so that a listing does not queue it.
    pub(super) fn exclude(&mut self, file: &ListedFile) -> Result<()> {
        self.table.put(&file.path, self.table.new_record(Status::HasSplits, file)).map(drop)
    }

    /// Queues the unread files of a restored table, and returns those that were partly read.
    pub(super) fn resume(&mut self) -> Vec<FileId> {
        let unfinished = self.in_order(|file| file.status == Status::Unfinished);
        self.found += unfinished.len() as u64;
        let (begun, unread): (Vec<_>, Vec<_>) = unfinished.into_iter().partition(|id| self.table.get(*id).offset > 0);
        self.unsampled.extend(unread);
        begun
    }

    /// Discards the watermarks of unfinished files that wrong timestamps have moved beyond `limit_ms`.
    pub(super) fn reset_watermarks_after(&mut self, limit_ms: i64) {
        for id in self.in_order(|file| file.status == Status::Unfinished && file.watermark_ms > limit_ms) {
            self.table.get_mut(id).watermark_ms = i64::MIN;
        }
    }

    /// Starts the journal with the files that are finished.
    pub(super) fn start_journal(&mut self) {
        let finished = self.in_order(|file| file.status != Status::Unfinished);
        let entries = finished.into_iter().map(|id| (self.table.path(id).to_owned(), *self.table.get(id)));
        self.journal = Some(Arc::new(Mutex::new(entries.collect())));
    }

    fn in_order(&self, is_wanted: impl Fn(&FileRecord) -> bool) -> Vec<FileId> {
        let mut files: Vec<_> = self.table.files().filter(|(_, file)| is_wanted(file)).map(|(id, _)| id).collect();
        files.sort_by_key(|id| self.table.get(*id).number);
        files
    }

    /// Returns the files of a listing that are not in the table.
    pub(super) fn unknown(&self, listing: Listing) -> Vec<Candidate> {
        let unknown = listing.files.into_iter().filter(|file| self.table.find(&file.path).is_none());
        unknown.map(|file| Candidate::new(file, None)).collect()
    }

    /// Compares a listing of a monitored directory with the table. Returns the files that may be new, each with the
    /// versions that it may continue. `selects` tells whether the listing would have included a path.
    pub(super) fn compare(
        &mut self,
        listing: Listing,
        selects: impl Fn(&str) -> bool,
        now_ms: i64,
    ) -> Result<Vec<Candidate>> {
        let mut candidates = Vec::new();
        let mut present = Vec::with_capacity(listing.files.len());
        self.has_deferred = false;
        self.examined.clear();
        let mut shortened = Vec::new();
        let quiet_ms = i64::try_from(listing.quiet_period.as_millis()).unwrap_or(i64::MAX);
        let recent_ms = now_ms.saturating_sub(quiet_ms);
        let records = matching::pair(&self.table, &listing.files, recent_ms);
        for (file, id) in listing.files.into_iter().zip(records) {
            let Some(id) = id else {
                candidates.push(Candidate::new(file, None));
                continue;
            };
            let known = *self.table.get(id);
            let has_same_inode = known.identity.is_some() && known.identity == file.identity;
            let has_same_path = self.table.path(id) == file.path;
            let is_same = known.version.without_hashes() == file.version;
            // Archives and `cp -p` give different files the same time, so the checksum decides about one that returns.
            let is_doubtful = known.missing_since_ms.is_some() || !(has_same_inode || has_same_path);
            let needs_check = is_doubtful && known.version.checksum.is_some();
            if is_same && known.missing_since_ms.is_some() && !needs_check {
                self.table.get_mut(id).missing_since_ms = None;
            }
            let has_no_rows = known.status == Status::Finished && known.offset == 0;
            // The splits of the earliest releases have no version, so their files cannot be told from new ones.
            let was_deleted = known.missing_since_ms.is_some_and(|since_ms| since_ms != BEING_OVERWRITTEN)
                && known.version != FileVersion::default();
            let is_recreated = was_deleted && has_same_path && !has_same_inode;
            // A local file keeps its time when it is moved away and back. An object does not.
            let may_have_returned = known.version.checksum.is_some()
                && known.version.bytes == file.version.bytes
                && (file.identity.is_none() || known.version.is_as_new_as(file.version.modified_ms));
            let read = match known.status {
                // A file that is renamed or replaced while it is being read is compared again afterwards.
                Status::Unfinished => {
                    present.push(id);
                    shortened.extend((file.version.bytes < known.version.bytes).then_some(id));
                    continue;
                }
                _ if !is_same && (has_no_rows || (is_recreated && !may_have_returned)) => None,
                status
                    if is_same && !needs_check && (status == Status::Finished || known.version.checksum.is_some()) =>
                {
                    present.push(self.relocate(id, &file)?);
                    continue;
                }
                Status::Finished | Status::HasSplits | Status::Excerpt => Some(known.version),
            };
            present.push(id);
            self.examined.insert(file.path.clone(), id);
            candidates.push(Candidate::new(file, read));
        }
        present.sort_unstable();
        let finished = self.table.files().filter(|(_, file)| file.status != Status::Unfinished);
        let absent = finished.filter(|(id, _)| present.binary_search(id).is_err());
        let absent = absent.filter(|(id, file)| file.missing_since_ms.is_some() || selects(self.table.path(*id)));
        let absent: Vec<_> = absent.map(|(id, _)| id).collect();
        for &id in &absent {
            if let Some(&inode) = listing.inodes.get(self.table.path(id)) {
                self.mark_replaced(id, inode);
            }
        }
        self.on_absent(&absent, &listing.incomplete, !listing.is_table_empty && self.journal.is_none(), now_ms)?;
        // Only the final record of a file that is lost while it is being read shows what its successor adds.
        let unfinished = self.table.files().filter(|(_, file)| file.status == Status::Unfinished);
        let lost = unfinished.filter(|(id, _)| present.binary_search(id).is_err()).map(|(id, _)| id).chain(shortened);
        let unsettled: BTreeSet<_> = lost.filter_map(|id| Some(self.table.get(id).identity?.fingerprint)).collect();
        self.add_predecessors(&mut candidates, recent_ms, quiet_ms);
        candidates.retain(|candidate| candidate.file.identity.is_none_or(|own| !unsettled.contains(&own.fingerprint)));
        self.listed_ms = Some(now_ms);
        Ok(candidates)
    }

    /// Gives each candidate the records that have been lost since `recent_ms`, or equally shortly before it first appeared.
    fn add_predecessors(&mut self, candidates: &mut [Candidate], recent_ms: i64, quiet_ms: i64) {
        let earlier = std::mem::take(&mut self.appearances);
        for Candidate { file, .. } in &*candidates {
            let Some(key) = file.identity.map(|identity| (identity.fingerprint, identity.inode)) else { continue };
            let missed_ms = match self.listed_ms {
                // A listing is not atomic, so the last one can have noticed a loss and missed the copy that preceded it.
                Some(listed_ms) => (file.version.modified_ms <= listed_ms).then_some(listed_ms),
                // The file may have been waiting when the snapshot was taken.
                None => Some(file.version.modified_ms.saturating_sub(quiet_ms)),
            };
            let first_ms = recent_ms.min(missed_ms.unwrap_or(recent_ms));
            self.appearances.insert(key, earlier.get(&key).copied().unwrap_or(first_ms));
        }
        self.predecessors.clear();
        let Some(&earliest_ms) = self.appearances.values().min() else { return };
        let heirs =
            candidates.iter().filter_map(|heir| Some((*self.examined.get(&heir.file.path)?, heir.file.clone())));
        let losses = matching::Losses::new(&self.table, heirs.collect(), earliest_ms);
        for candidate in candidates {
            let Some(identity) = candidate.file.identity else { continue };
            for (id, predecessor) in
                losses.predecessors(candidate, self.appearances[&(identity.fingerprint, identity.inode)])
            {
                self.predecessors.insert(predecessor.number, id);
                candidate.predecessors.push(predecessor);
            }
        }
    }

    /// Gives a record that is not queued the path and the identity of its file. Returns its new id.
    fn relocate(&mut self, id: FileId, file: &ListedFile) -> Result<FileId> {
        let known = *self.table.get(id);
        let record = FileRecord { identity: file.identity, is_replaced: false, ..known };
        if self.journal.is_some() || (record == known && self.table.path(id) == file.path) {
            return Ok(id);
        }
        self.table.remove(id)?;
        self.table.put(&file.path, record)
    }

    /// Notes that the file with `inode` has taken the place of a record's file.
    fn mark_replaced(&mut self, id: FileId, inode: u64) {
        let known = *self.table.get(id);
        // A file that was overwritten in place has lost its inode too.
        let is_overwritten = |identity: &FileIdentity| identity.inode == inode;
        let overwritten = known.identity.filter(is_overwritten).map(|identity| FileIdentity { inode: 0, ..identity });
        let record = FileRecord { identity: overwritten.or(known.identity), is_replaced: true, ..known };
        if record != known {
            *self.table.get_mut(id) = record;
        }
    }

    fn on_absent(
        &mut self,
        absent: &[FileId],
        incomplete: &BTreeSet<String>,
        may_forget: bool,
        now_ms: i64,
    ) -> Result<()> {
        self.state.missing = None;
        for &id in absent {
            let file = *self.table.get(id);
            match file.missing_since_ms {
                Some(since_ms) if may_forget && now_ms.saturating_sub(since_ms) >= RETENTION_MS => {
                    self.state.lost = FileEnd::latest(self.state.lost, file.end_of_records());
                    self.table.remove(id)?;
                    continue;
                }
                None | Some(BEING_OVERWRITTEN) => {
                    let since_ms = if incomplete.contains(self.table.path(id)) { BEING_OVERWRITTEN } else { now_ms };
                    self.table.get_mut(id).missing_since_ms = Some(since_ms);
                }
                Some(_) => {}
            }
            self.state.missing = FileEnd::latest(self.state.missing, file.end_of_records());
        }
        Ok(())
    }

    /// Applies the result of examining the candidates of a listing.
    pub(super) fn on_examined(&mut self, files: Vec<(ListedFile, FileChange)>) -> Result<GrownFiles> {
        let mut grown = GrownFiles::default();
        let predecessors = std::mem::take(&mut self.predecessors);
        let predecessor = |change: FileChange| match change {
            FileChange::Successor(number, extent) => Some((*predecessors.get(&number)?, extent)),
            _ => None,
        };
        if self.journal.is_none() {
            let taken: BTreeSet<_> = files.iter().filter_map(|(_, change)| Some(predecessor(*change)?.0)).collect();
            self.examined.retain(|_, id| !taken.contains(id));
        }
        for (file, change) in files {
            let own = self.examined.remove(&file.path).map(|id| (id, *self.table.get(id)));
            let predecessor = predecessor(change);
            let continued = own.and_then(|(id, known)| match change {
                FileChange::Unchanged => Some((id, Extent::Equal)),
                FileChange::Modified if known.status != Status::Excerpt => Some((id, Extent::Longer)),
                _ => None,
            });
            if self.journal.is_some() && (own.is_some() || predecessor.is_some()) && change != FileChange::Unchanged {
                self.has_deferred |= match continued.or(predecessor) {
                    Some((id, extent)) => extent == Extent::Longer && self.table.get(id).can_resume(),
                    None => true,
                };
                continue;
            }
            if let Some(identity) = file.identity {
                self.appearances.remove(&(identity.fingerprint, identity.inode));
            }
            if let Some((id, known)) = own.filter(|_| continued.is_none()) {
                self.state.lost = FileEnd::latest(self.state.lost, known.end_of_records());
                match known.identity.and(file.identity) {
                    Some(new) if known.offset > 0 || known.status == Status::HasSplits => {
                        self.mark_replaced(id, new.inode)
                    }
                    _ => self.table.remove(id)?,
                }
            }
            if let Some((id, extent)) = continued.or(predecessor) {
                self.continue_in(id, file, extent, &mut grown)?;
            } else {
                let id = self.table.put(&file.path, self.table.new_record(Status::Unfinished, &file))?;
                self.queue(id);
            }
        }
        Ok(grown)
    }

    /// Gives a record to the file that has its contents now.
    fn continue_in(&mut self, id: FileId, file: ListedFile, extent: Extent, grown: &mut GrownFiles) -> Result<()> {
        let known = *self.table.get(id);
        let id = self.relocate(id, &file)?;
        let record = self.table.get_mut(id);
        record.version = file.version;
        record.missing_since_ms = None;
        match extent {
            Extent::Equal => return Ok(()),
            Extent::Longer if known.can_resume() => {
                record.status = Status::Unfinished;
                record.barrier = None;
                self.state.resumed_at = Some(self.state.barrier);
                self.found += 1;
                grown.resumed.push(id);
                return Ok(());
            }
            Extent::Longer => grown.unread.push(file.path),
            Extent::Shorter => record.status = Status::Excerpt,
        }
        self.state.lost = FileEnd::latest(self.state.lost, known.end_of_records());
        Ok(())
    }

    /// Queues a file that the old version has finished, unless this shadow has it already or does not need it.
    pub(super) fn follow(&mut self, path: &str, old: &FileRecord) -> Result<()> {
        let own = self.table.find_like(path, old).map(|id| *self.table.get(id));
        if own.is_some_and(|own| own.status != Status::Unfinished) {
            return Ok(());
        }
        let is_skipped = old.end().is_some_and(|end| {
            if old.missing_since_ms.is_some() { self.state.tolerates_loss(end) } else { self.state.skips(end) }
        });
        let is_gone_unread =
            old.offset == 0 && (old.missing_since_ms.is_some() || old.version == FileVersion::default());
        if matches!(old.status, Status::HasSplits | Status::Excerpt) || is_skipped || is_gone_unread {
            self.finished_ms = self.finished_ms.max(old.watermark_ms);
            return self.table.put(path, *old).map(drop);
        }
        let (offset, watermark_ms) = own.map_or((0, i64::MIN), |own| (own.offset, own.watermark_ms));
        let id = self.table.put(path, FileRecord { status: Status::Unfinished, offset, watermark_ms, ..*old })?;
        self.queue(id);
        Ok(())
    }

    /// Checks that a replay can read all input that the old version, whose listing split is at `old`, has read.
    pub(super) fn check_replay(&self, old: &SplitPosition) -> Result<()> {
        let old = ListingState::of(old).unwrap_or_default();
        if old.lost.is_none_or(|end| self.state.tolerates_loss(end)) && !self.state.starts_within_resumed_file(&old) {
            return Ok(());
        }
        Err(Error::new(Code::FailedPrecondition, "a file has changed since the job found it")
            .with_hint("A rebuild needs the files that the job has read."))
    }

    /// Takes over the position of the old version, whose files this shadow has all read.
    pub(super) fn on_caught_up(&mut self, old: &SplitPosition) {
        let ListingState { lost, missing, resumed_at, .. } = ListingState::of(old).unwrap_or_default();
        self.state = ListingState { lost, missing, resumed_at, ..self.state.clone() };
        self.offset = old.offset;
    }

    fn queue(&mut self, file: FileId) {
        self.found += 1;
        self.unsampled.push_back(file);
    }

    /// Returns the number of files that wait to be read.
    pub(super) fn queued(&self) -> usize {
        self.unsampled.len() + self.sampled.len()
    }

    /// Returns the watermark that the waiting files allow, or `None` if there are none.
    pub(super) fn start_ms(&self) -> Option<i64> {
        if self.unsampled.is_empty() { self.sampled.first().map(|(start_ms, ..)| *start_ms) } else { Some(i64::MIN) }
    }

    pub(super) fn has_deferred(&self) -> bool {
        self.has_deferred
    }

    pub(super) fn has_unsampled(&self) -> bool {
        !self.unsampled.is_empty()
    }

    /// Removes the file with the watermark [`Inventory::start_ms`] from the queue.
    pub(super) fn pop(&mut self) -> Option<FileId> {
        self.unsampled.pop_front().or_else(|| self.sampled.pop_first().map(|(.., file)| file))
    }

    /// Queues a file again, with the watermark that precedes its rows.
    pub(super) fn on_sample(&mut self, file: FileId, start_ms: i64) {
        self.sampled.insert((start_ms, self.table.get(file).number, file));
    }

    /// Records the position of a file that is being read. `opened` is the version that the rows are from.
    pub(super) fn on_progress(&mut self, file: FileId, position: &SplitPosition, opened: Option<FileVersion>) {
        let record = self.table.get_mut(file);
        self.offset = self.offset.saturating_add(position.offset.saturating_sub(record.offset));
        record.offset = position.offset;
        record.watermark_ms = position.watermark_ms;
        record.version = opened.unwrap_or(record.version);
        if position.finished {
            record.status = Status::Finished;
            // A shadow keeps the barrier of the old version.
            record.barrier.get_or_insert(self.state.barrier);
            self.finished_ms = self.finished_ms.max(position.watermark_ms);
            if let Some(journal) = &self.journal {
                let entry = (self.table.path(file).to_owned(), *self.table.get(file));
                journal.lock().unwrap_or_else(PoisonError::into_inner).push(entry);
            }
        }
    }
}

#[cfg(test)]
mod tests;
