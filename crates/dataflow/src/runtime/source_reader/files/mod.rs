//! Reads the [listing split](weir_types::listing) of a source: lists the subtask's files, and reads them as temporary
//! splits.
//!
//! Only the files that are being read or sampled have a split. These follow the subtask's ordinary splits, and their
//! indexes are reused. All other files wait in the [`Inventory`], so the cost of an event does not depend on their number.
//!
//! Invariants:
//!
//! - A waiting file holds back the watermark, and none is earlier in event time than all splits that are being read.
//! - The state table has the position of every temporary split.

mod inventory;
mod matching;
mod rekey;
mod schedule;
mod table;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use tokio::time::{Instant, sleep_until, timeout_at};
use weir_operators::clock::Clock;
use weir_state::memory::Memory;
use weir_state::{FrozenTable, Since};
use weir_types::event_time::{Alignment, EventClock, PeerTime};
use weir_types::graph::{Operator, SourceSpec};
use weir_types::ids::BarrierId;
use weir_types::key_range::KeyRange;
use weir_types::listing::ListingState;
use weir_types::snapshot::SplitPosition;
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::SourceReader;
use super::split::{Split, Supply};
use crate::listing::{FileChange, FileLister, ListedFile, Listing};
use crate::runtime::plan::SubtaskPlan;
use crate::runtime::plausibility::plausible_until_ms;
use crate::runtime::subtask::Work;
use crate::source::SourceEvent;
use inventory::{Inventory, Journal};
pub(crate) use rekey::all_parts;
use schedule::Schedule;
use table::FileId;
pub(crate) use table::FileTable;

/// The number of files that are sampled at a time.
const SAMPLES_MAX: usize = 8;
/// A listing that takes longer is reported, because its storage may hang.
const OVERDUE_AFTER: Duration = Duration::from_secs(60);
/// The key of the warning about a listing that has failed.
const LISTING_WARNING: &str = "listing";

/// The result of one step of a listing.
pub enum ListingEvent {
    /// The files have been listed.
    Listed(Listing),
    /// The files that may be new have been examined, for the listing that began at this time.
    Examined(Instant, Vec<(ListedFile, FileChange)>),
    /// The listing has taken [`OVERDUE_AFTER`], and continues.
    Overdue,
    /// A step has failed.
    Failed(Error),
}

/// The progress of the old version's listing split at a barrier, for its shadows.
#[derive(Clone, Debug)]
pub(super) struct FilesMark {
    journal: Journal,
    /// The number of journal entries that precede the barrier.
    finished: usize,
    position: SplitPosition,
    has_unread: bool,
}

/// The origin of a subtask's files.
enum Origin {
    /// The subtask lists them.
    Listing { lister: Box<dyn FileLister>, step: Option<BoxFuture<'static, Result<ListingEvent>>>, selection: u64 },
    /// The table is bounded and has been listed.
    Complete,
    /// The subtask is a shadow, and reads the files that the old version has finished.
    Journal {
        /// The newest mark, up to which the files are queued.
        mark: Option<FilesMark>,
        /// The old version's watermark at that mark, or the lowest one if it says nothing about the shadow's.
        limit_ms: Option<i64>,
    },
}

/// The listing split of one subtask.
pub(crate) struct Files {
    inventory: Inventory,
    origin: Origin,
    schedule: Schedule,
    /// When the current listing becomes overdue, unless it has.
    overdue_at: Option<Instant>,
    is_monitored: bool,
    table_name: String,
    range: KeyRange,
    /// The number of ordinary splits.
    first_index: usize,
    /// The files that have a temporary split, by its index.
    active: BTreeMap<usize, ActiveFile>,
    /// The files that were partly read in the restored snapshot or have grown, until they have a split.
    begun: Vec<FileId>,
}

#[derive(Clone, Copy)]
struct ActiveFile {
    id: FileId,
    is_sampling: bool,
}

impl Files {
    /// Returns the range of the records that [`Files::new`] needs.
    pub(crate) fn restored_range(plan: &SubtaskPlan, position: &SplitPosition, lister: &dyn FileLister) -> KeyRange {
        let state = ListingState::of(position).unwrap_or_default();
        if rekey::key_for(&plan.id.job, &state, lister) == state.key { plan.key_range } else { KeyRange::FULL }
    }

    /// Continues the listing split at `position` with the restored `table`.
    pub(crate) async fn new(
        plan: &SubtaskPlan,
        source: &Operator,
        spec: &SourceSpec,
        position: &SplitPosition,
        table: FileTable,
        lister: Box<dyn FileLister>,
    ) -> Result<Self> {
        let splits = source.uid.as_ref().and_then(|uid| plan.source_splits.get(uid));
        let clock = EventClock::of(&plan.graph, source);
        let mut inventory = Inventory::new(table, position);
        let key = rekey::key_for(&plan.id.job, &inventory.state, lister.as_ref());
        if !inventory.state.has_table {
            for split in splits.into_iter().flatten().filter(|split| !split.is_listing()) {
                inventory.exclude(&lister.file_of(split)?)?;
            }
        }
        if !inventory.state.has_table || key != inventory.state.key {
            inventory.table = rekey::own_records(&inventory.table, key, plan.key_range, lister.as_ref()).await?;
            inventory.state.key = key;
        }
        if let Some((ahead_ms, clock)) = plan.graph.options.event_time.reset_ahead_ms.zip(clock) {
            inventory.reset_watermarks_after(clock.time_ms(Clock::Machine.now_ms().saturating_add_unsigned(ahead_ms)));
        }
        let job = rekey::job_hash(&plan.id.job);
        if inventory.state.job.is_none_or(|(known, _)| known != job) {
            inventory.state.job = Some((job, inventory.state.barrier));
        }
        let interval = lister.interval();
        let filter = spec.split_filter.as_ref().map_or("", |filter| &filter.text);
        let selection = xxh3_64(format!("{} {filter}", plan.id.job).as_bytes());
        // A restart must not list a bounded table again, because it could find the job's own output.
        let is_complete = interval.is_none() && inventory.state.listed_for == Some(selection);
        inventory.state.listed_for = is_complete.then_some(selection);
        Ok(Self {
            inventory,
            origin: if is_complete { Origin::Complete } else { Origin::Listing { lister, step: None, selection } },
            schedule: Schedule::new(interval.unwrap_or_default(), plan.chain.parallelism.get() > 1, Instant::now()),
            overdue_at: None,
            is_monitored: interval.is_some(),
            table_name: spec.table.clone(),
            range: plan.key_range,
            first_index: plan.splits.iter().filter(|split| !split.is_listing()).count(),
            active: BTreeMap::new(),
            begun: Vec::new(),
        })
    }

    /// Returns whether the table has been listed, and every file that is known so far has been read.
    pub(super) fn has_read_all(&self) -> bool {
        let is_listed = !matches!(self.origin, Origin::Listing { .. }) || self.schedule.listed_at().is_some();
        is_listed && self.active.is_empty() && self.begun.is_empty() && self.inventory.queued() == 0
    }

    /// Gives the split its part in a rebuild, and queues the restored files.
    pub(super) fn start(&mut self, is_follower: bool, is_followed: bool) {
        if is_follower {
            self.origin = Origin::Journal { mark: None, limit_ms: Some(i64::MIN) };
            // The journal omits the unread files, so the new version lists the table after the switch.
            self.inventory.state.listed_for = None;
            return;
        }
        self.inventory.state.skipped = None;
        self.begun = self.inventory.resume();
        if is_followed {
            self.inventory.start_journal();
        }
    }

    /// Waits for the next step of a listing. Cancel safe.
    pub(super) async fn next(&mut self) -> ListingEvent {
        let due_at = if self.has_unread() { self.schedule.due_in_backlog_at() } else { self.schedule.due_at() };
        let Origin::Listing { lister, step, .. } = &mut self.origin else { return std::future::pending().await };
        if step.is_none() {
            sleep_until(due_at).await;
            self.schedule.on_requested(Instant::now());
            self.overdue_at = Some(Instant::now() + OVERDUE_AFTER);
        }
        let key = self.inventory.state.key;
        let list = || lister.list(key, self.range, self.schedule.since()).map_ok(ListingEvent::Listed).boxed();
        let running = step.get_or_insert_with(list);
        let event = match self.overdue_at {
            Some(at) => timeout_at(at, running).await,
            None => Ok(running.await),
        };
        let Ok(event) = event else {
            self.overdue_at = None;
            return ListingEvent::Overdue;
        };
        *step = None;
        event.unwrap_or_else(ListingEvent::Failed)
    }

    /// Applies a step of a listing. Returns whether the listing is complete.
    fn on_event(&mut self, event: ListingEvent, now: Instant) -> Result<bool> {
        let Origin::Listing { lister, step, selection } = &mut self.origin else { return Ok(false) };
        let started_at = match event {
            // The JobManager has seen files, or it would not have created the listing split.
            ListingEvent::Listed(listing)
                if listing.is_table_empty && !self.is_monitored && !self.inventory.state.has_table =>
            {
                return Err(Error::not_found(format!("the files of table {} do not exist here", self.table_name))
                    .with_hint(
                        "They existed when the job was created. Every TaskManager must see them under the same path.",
                    ));
            }
            ListingEvent::Listed(listing) => {
                let started_at = listing.started_at;
                let candidates = match self.is_monitored {
                    true => self.inventory.compare(listing, |path| lister.selects(path), Clock::Machine.now_ms())?,
                    false => self.inventory.unknown(listing),
                };
                if !candidates.is_empty() {
                    let examined = lister.examine(candidates);
                    *step = Some(examined.map_ok(move |files| ListingEvent::Examined(started_at, files)).boxed());
                    return Ok(false);
                }
                started_at
            }
            ListingEvent::Examined(started_at, files) => {
                let grown = self.inventory.on_examined(files)?;
                self.begun.extend(grown.resumed);
                grown.unread.iter().for_each(|path| lister.report_unread(path));
                started_at
            }
            ListingEvent::Overdue => return Ok(false),
            ListingEvent::Failed(error) => return Err(error),
        };
        self.schedule.on_listed(started_at, now);
        if !self.is_monitored {
            self.inventory.state.listed_for = Some(*selection);
            self.origin = Origin::Complete;
        }
        Ok(true)
    }

    /// Returns whether a snapshot would lack files of a bounded table.
    pub(super) fn is_listing_once(&self) -> bool {
        !self.is_monitored && matches!(self.origin, Origin::Listing { .. })
    }

    fn has_unread(&self) -> bool {
        self.inventory.queued() > 0 || !self.active.is_empty() || !self.begun.is_empty()
    }

    /// Returns whether all files of a bounded table have been read.
    pub(super) fn is_finished(&self) -> bool {
        let is_complete = match &self.origin {
            Origin::Listing { .. } => false,
            Origin::Complete => true,
            Origin::Journal { mark, .. } => mark.as_ref().is_some_and(|mark| mark.position.finished),
        };
        is_complete && !self.has_unread()
    }

    /// Records that the source passes a barrier, before its position is taken.
    pub(super) fn on_barrier(&mut self, barrier: BarrierId) {
        let Inventory { state, table, .. } = &mut self.inventory;
        state.barrier = barrier.0.saturating_add(state.job.map_or(0, |(_, earlier)| earlier));
        state.is_within_file = !self.begun.is_empty() || self.active.values().any(|file| table.get(file.id).offset > 0);
    }

    pub(super) fn position(&self) -> SplitPosition {
        self.inventory.position(self.is_finished())
    }

    /// Returns the number of ordinary splits, whose indexes precede those of the temporary ones.
    pub(super) fn first_index(&self) -> usize {
        self.first_index
    }

    /// Returns the number of files that have been found in this attempt, plus one for the listing split.
    pub(super) fn count(&self) -> u64 {
        self.inventory.found + 1
    }

    /// Returns the watermark that the files without a split allow, or `None` if they allow any.
    pub(super) fn awaited_ms(&self) -> Option<i64> {
        let unknown_ms = match &self.origin {
            Origin::Listing { .. } if self.schedule.listed_at().is_none() => Some(i64::MIN),
            Origin::Journal { limit_ms, .. } => *limit_ms,
            _ => self.inventory.has_deferred().then_some(i64::MIN),
        };
        unknown_ms.into_iter().chain(self.inventory.start_ms()).min()
    }

    pub(super) fn finished_ms(&self) -> i64 {
        self.inventory.finished_ms
    }

    /// Returns the time of the last listing, if all of its files have been read.
    pub(super) fn confirmed_empty_at(&self) -> Option<Instant> {
        self.schedule.listed_at().filter(|_| !self.has_unread() && self.awaited_ms().is_none())
    }

    pub(super) fn raise_watermark(&mut self, watermark_ms: i64) {
        self.inventory.finished_ms = self.inventory.finished_ms.max(watermark_ms);
    }

    /// Returns the time since which the subtask may have missed files.
    pub(super) fn unlisted_for(&self) -> Option<Duration> {
        self.schedule.listed_at().map(|at| at.elapsed())
    }

    /// Returns the watermark of a subtask that has nothing to read, and whether it may become idle.
    pub(super) fn limit(&mut self, answer: PeerTime, now: Instant) -> (Option<i64>, bool) {
        match self.origin {
            Origin::Listing { .. } => self.schedule.limit(answer, now),
            Origin::Complete | Origin::Journal { .. } => (answer.table_ms, false),
        }
    }

    /// Returns the mark for the shadows of this source.
    pub(super) fn mark(&self) -> Option<FilesMark> {
        let journal = Arc::clone(self.inventory.journal.as_ref()?);
        let finished = journal.lock().unwrap_or_else(PoisonError::into_inner).len();
        let has_unread = self.has_unread() || self.awaited_ms().is_some();
        Some(FilesMark { journal, finished, position: self.position(), has_unread })
    }

    /// Queues the files that the old version has finished up to a mark, and returns whether there are any.
    /// `watermark_ms` is the old version's watermark, if the shadow computes the same ones.
    pub(super) fn follow(&mut self, new: FilesMark, watermark_ms: Option<i64>, is_replay: bool) -> Result<bool> {
        let Origin::Journal { mark, limit_ms } = &mut self.origin else { return Ok(false) };
        if is_replay {
            self.inventory.check_replay(&new.position)?;
        }
        // The shadow's records come from the old version, so they are distributed by its key.
        self.inventory.state.key = ListingState::of(&new.position).unwrap_or_default().key;
        let journal = new.journal.lock().unwrap_or_else(PoisonError::into_inner);
        for (path, record) in &journal[mark.as_ref().map_or(0, |mark| mark.finished)..new.finished] {
            self.inventory.follow(path, record)?;
        }
        drop(journal);
        *limit_ms = watermark_ms.or(new.has_unread.then_some(i64::MIN));
        *mark = Some(new);
        Ok(self.has_unread())
    }

    /// Records that the subtask has read all files that it knows.
    fn on_caught_up(&mut self) {
        match &self.origin {
            Origin::Journal { mark: Some(mark), .. } => self.inventory.on_caught_up(&mark.position),
            Origin::Journal { mark: None, .. } => {}
            Origin::Listing { .. } => self.inventory.state.has_caught_up |= self.schedule.listed_at().is_some(),
            Origin::Complete => self.inventory.state.has_caught_up = true,
        }
    }
}

impl SourceReader {
    /// Returns the memory that the records of the files take.
    pub(crate) fn state_bytes(&self) -> u64 {
        self.files.as_ref().map_or(0, |files| files.inventory.table.bytes() as u64)
    }

    /// Freezes the records of the files, if the source has a listing split.
    pub(crate) fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Option<FrozenTable>> {
        let table = self.files.as_mut().map(|files| files.inventory.table.freeze(since, memory));
        Ok(table.transpose()?.map(|table| table.with_memory(memory)))
    }

    /// Handles a step of a listing. A monitored directory that cannot be listed is reported, and listed again.
    pub(super) fn on_listing(&mut self, event: ListingEvent, now: Instant, work: &mut VecDeque<Work>) -> Result<()> {
        let Some(files) = &mut self.files else { return Ok(()) };
        let warnings = self.source.warnings();
        match event {
            ListingEvent::Failed(error) if files.is_monitored && error.code != Code::DuplicateOutput => {
                files.schedule.on_failed(now);
                let message = format!("new files of table {} are not read: {}", files.table_name, error.message);
                warnings.inspect(|warnings| warnings.raise(LISTING_WARNING, Error { message, ..error }));
            }
            ListingEvent::Overdue => {
                files.schedule.on_failed(now);
                let message = format!("the listing of table {} has taken more than a minute", files.table_name);
                let hint = "Check that its storage responds. A narrower path is listed faster.";
                warnings
                    .inspect(|warnings| warnings.raise(LISTING_WARNING, Error::unavailable(message).with_hint(hint)));
            }
            event => {
                if files.on_event(event, now)? {
                    warnings.inspect(|warnings| warnings.clear(LISTING_WARNING));
                }
            }
        }
        if files.has_unread() {
            files.schedule.on_busy();
            self.rules.peers.iter_mut().for_each(|peers| peers.on_new_splits());
        }
        self.advance_event_time(now, work);
        self.end_if_finished(work);
        Ok(())
    }

    /// Handles the sample or the end of a temporary split. Returns `false` for any other event.
    pub(super) fn on_file_event(
        &mut self,
        event: &SourceEvent,
        now: Instant,
        work: &mut VecDeque<Work>,
    ) -> Result<bool> {
        let (SourceEvent::Sample { split, .. } | SourceEvent::SplitFinished { split }) = *event else {
            return Ok(false);
        };
        let Some(file) = self.files.as_ref().and_then(|files| files.active.get(&split)).copied() else {
            return Ok(false);
        };
        if let SourceEvent::Sample { rows, .. } = event {
            let start_ms = self.start_of(rows.clone())?;
            let start_ms = if start_ms <= plausible_until_ms() { start_ms } else { i64::MIN };
            self.files.iter_mut().for_each(|files| files.inventory.on_sample(file.id, start_ms));
            self.source.files().into_iter().for_each(|files| files.assign_file(split, None));
            self.splits[split].finish();
        } else {
            self.splits[split].finish();
            self.record_progress(split);
        }
        self.files.iter_mut().for_each(|files| files.active.retain(|index, _| *index != split));
        self.pairing.set_reading(split, false);
        self.aligner.expect(None, now);
        self.advance_event_time(now, work);
        self.end_if_finished(work);
        Ok(true)
    }

    /// Copies the position of a split to the state table, if it is a temporary one.
    pub(super) fn record_progress(&mut self, split: usize) {
        if let Some(files) = &mut self.files
            && let Some(file) = files.active.get_mut(&split)
        {
            file.is_sampling = false;
            let opened = self.source.files().and_then(|source| source.opened_version(split));
            files.inventory.on_progress(file.id, &self.splits[split].position, opened);
        }
    }

    /// Creates the splits of the files that must be sampled or read next.
    pub(super) fn assign_files(&mut self, now: Instant) {
        let Some(mut files) = self.files.take() else { return };
        for id in std::mem::take(&mut files.begun) {
            self.assign_file(&mut files, ActiveFile { id, is_sampling: false }, i64::MIN, now);
        }
        let is_aligned = self.aligner.rule() != Alignment::Off && self.source.can_pause();
        while let Some(start_ms) = files.inventory.start_ms() {
            let splits = self.splits.iter().enumerate();
            let reading = splits.filter(|(index, split)| !split.position.finished && self.pairing.is_reading(*index));
            let earliest_ms = reading.map(|(_, split)| split.watermark_ms()).min();
            let has_choice = earliest_ms.is_some() || files.inventory.queued() > 1;
            let needs_sample = is_aligned && has_choice && files.inventory.has_unsampled();
            let must_wait = match needs_sample {
                true => files.active.values().filter(|file| file.is_sampling).count() >= SAMPLES_MAX,
                false => earliest_ms.is_some_and(|earliest_ms| earliest_ms <= start_ms),
            };
            if must_wait {
                break;
            }
            let Some(id) = files.inventory.pop() else { break };
            // A shadow that was restored can have queued a file that it had begun.
            let is_sampling = needs_sample && files.inventory.table.get(id).offset == 0;
            self.assign_file(&mut files, ActiveFile { id, is_sampling }, start_ms, now);
        }
        if !files.has_unread() {
            files.on_caught_up();
        }
        self.files = Some(files);
    }

    fn assign_file(&mut self, files: &mut Files, file: ActiveFile, start_ms: i64, now: Instant) {
        let record = files.inventory.table.get(file.id);
        let path = files.inventory.table.path(file.id).to_owned();
        let position = SplitPosition::new(path.clone(), record.offset, None);
        let mut split = Split::new(SplitPosition { watermark_ms: record.watermark_ms, ..position }, now);
        if self.rules.doubts_restored_watermarks() {
            split.delay_restored_jump(now);
        }
        split.on_sample(start_ms);
        split.set_supply(Supply::Backlog, now);
        let free = (files.first_index..self.splits.len()).find(|index| !files.active.contains_key(index));
        let index = free.unwrap_or(self.splits.len());
        match free {
            Some(index) => self.splits[index] = split,
            None => self.splits.push(split),
        }
        let listed = ListedFile { path, version: record.version, identity: record.identity };
        if let Some(source) = self.source.files() {
            source.assign_file(index, Some((listed, record.offset)));
        }
        if file.is_sampling {
            self.source.sample(index);
        }
        files.active.insert(index, file);
        self.pairing.set_reading(index, true);
        self.is_exhausted = false;
    }
}
