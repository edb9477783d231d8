//! Reads a source at the head of an operator chain. It tracks each split's position, watermark and idleness, and
//! coalesces rows into batches.
//!
//! Invariants:
//!
//! - A split's position covers exactly the rows that have been emitted or are buffered here. [`SourceReader::flush`]
//!   emits the buffered rows.
//! - A watermark follows the rows from which it was derived. After a restore, the splits' watermarks precede all rows.
//! - If its own split decides whether a row is late, the row carries the watermark that the split had reached before it
//!   ([`weir_operators::late`]). The subtask's watermark is advanced as far as possible before such rows are emitted.
//!
//! Splits can be added at run time ([`SourceReader::add`]), or stem from a listing ([`files`]). While that is possible,
//! the reader does not end.

mod alignment;
mod calls;
mod catch_up;
mod discovery_guard;
mod event_time;
mod files;
mod following;
mod idle_guard;
mod idleness;
mod peers;
mod quiet;
mod responsiveness;
mod rules;
mod split;

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

use arrow::array::RecordBatch;
use futures::FutureExt;
use tokio::time::Instant;
use weir_operators::calc::Rest;
use weir_operators::clock::Clock;
use weir_operators::element::{Batch, Watermark};
use weir_operators::late::Borders;
use weir_operators::watermark::RowTimes;
use weir_types::event_time::EventClock;
use weir_types::ids::BarrierId;
use weir_types::snapshot::SplitPosition;
use weir_types::{Error, Result};

use crate::runtime::metrics::SubtaskMetrics;
use crate::runtime::plausibility::plausible_until_ms;
use crate::runtime::subtask::Work;
use crate::source::{Source, SourceEvent};
use alignment::Aligner;
use calls::PendingCalls;
pub(crate) use calls::SourceCalls;
use discovery_guard::DiscoveryGuard;
use event_time::TimeSummary;
use files::ListingEvent;
pub(crate) use files::{FileTable, Files, all_parts};
pub(crate) use following::Pairing;
pub use following::SourceMarks;
use idle_guard::{Activations, IdleGuard};
use responsiveness::ResponseMonitor;
use rules::Lateness;
pub use rules::ReaderRules;
use split::{Split, Supply};

/// Reads a source.
pub struct SourceReader {
    source: Box<dyn Source>,
    rules: ReaderRules,
    splits: Vec<Split>,
    /// The listing split, which is not among `splits`.
    files: Option<Files>,
    /// Splits that are not read yet but already hold back the watermark.
    held: Vec<SplitPosition>,
    /// Whether more splits may be added.
    is_open: bool,
    /// Whether the source has finished all of its current splits.
    is_exhausted: bool,
    waiting: Vec<Batch>,
    waiting_rows: usize,
    waiting_bytes: usize,
    /// The partition watermark that determines the lateness of the buffered rows.
    passed: Watermark,
    /// The last batch from the source, while its columns are still being computed.
    read: Option<Read>,
    watermark: Watermark,
    watermark_due: bool,
    idle: bool,
    activations: Activations,
    ended: bool,
    has_caught_up: bool,
    rows_read: u64,
    total_load: Duration,
    pairing: Pairing,
    summary: TimeSummary,
    aligner: Aligner,
    /// Whether a barrier waits for the reader to read more.
    delays_barrier: bool,
    /// Whether a barrier waits for the end of a transaction of the source.
    awaits_boundary: bool,
    /// When the idle timers were last checked.
    checked_at: Instant,
    last_rows_at: Instant,
    /// The number of rows that were too far ahead of the clock to advance the watermark.
    future_rows: u64,
    /// The number of rows whose implausible timestamps were ignored.
    outliers: u64,
    /// Set if splits that feed the same operator can become idle.
    idle_guard: Option<IdleGuard>,
    /// Set if the table can get new partitions, and an operator waits for its watermark.
    discovery_guard: Option<DiscoveryGuard>,
    /// The watermark that would be emitted without the guards.
    unguarded: Watermark,
}

/// A batch from one split, with the offset that follows it.
struct Read {
    split: usize,
    rest: Rest,
    /// The calls of user-defined functions whose output replaces `rest`.
    calls: Option<PendingCalls>,
    next_offset: u64,
    event_time_max_ms: Option<i64>,
}

/// The result of [`SourceReader::next`].
pub enum ReaderEvent {
    /// The last batch still has rows to compute.
    Rest,
    /// The source produced an event.
    Event(SourceEvent),
    /// Rows are buffered, and the source has nothing more at the moment.
    Pause,
    /// The source that this one follows has published its positions.
    Mark,
    /// A step of a listing has ended.
    Listing(ListingEvent),
}

impl SourceReader {
    /// Creates a reader for `splits`.
    pub fn new(source: Box<dyn Source>, splits: Vec<SplitPosition>, mut rules: ReaderRules, now: Instant) -> Self {
        if source.awaits_splits() && source.has_finite_splits() {
            rules.lateness.on_several_splits();
        }
        let guarded = rules.watermark.as_ref().filter(|_| rules.idle_timeout.is_some() || rules.may_have_idle_peers);
        let mut splits: Vec<Split> = splits.into_iter().map(|position| Split::new(position, now)).collect();
        if rules.doubts_restored_watermarks() {
            splits.iter_mut().for_each(|split| split.delay_restored_jump(now));
        }
        let initial_ms =
            splits.iter().filter(|split| split.is_awaited()).map(Split::watermark_ms).min().unwrap_or(i64::MIN);
        let gets_partitions = source.awaits_splits() && !source.has_finite_splits() && rules.peers.is_some();
        Self {
            discovery_guard: (gets_partitions && rules.borders != Borders::NONE)
                .then(|| DiscoveryGuard::new(rules.borders, rules.restored_ms)),
            idle_guard: guarded.map(|generator| IdleGuard::new(initial_ms, generator.delay_ms())),
            unguarded: Watermark::MIN,
            outliers: 0,
            is_open: source.awaits_splits(),
            is_exhausted: false,
            files: None,
            held: Vec::new(),
            summary: TimeSummary::default(),
            aligner: Aligner::new(rules.alignment),
            delays_barrier: false,
            awaits_boundary: false,
            checked_at: now,
            last_rows_at: now,
            future_rows: 0,
            source,
            rules,
            splits,
            waiting: Vec::new(),
            waiting_rows: 0,
            waiting_bytes: 0,
            passed: Watermark::MIN,
            read: None,
            watermark: Watermark::MIN,
            watermark_due: false,
            idle: false,
            activations: Activations::new(),
            ended: false,
            has_caught_up: false,
            rows_read: 0,
            total_load: Duration::ZERO,
            pairing: Pairing::default(),
        }
    }

    /// Adds the listing split, if the source has one.
    pub(crate) fn with_files(self, files: Option<Files>) -> Self {
        Self { files, ..self }
    }

    /// Returns the number of splits that snapshots store. The others are the temporary splits of listed files.
    fn stored_splits(&self) -> usize {
        self.files.as_ref().map_or(self.splits.len(), Files::first_index)
    }

    /// Emits the initial watermark, which is derived from the splits' positions.
    pub fn start(&mut self, work: &mut VecDeque<Work>) {
        self.request_samples(0);
        self.advance_event_time(Instant::now(), work);
        self.end_if_finished(work);
    }

    /// Returns whether all splits have been read to their ends.
    pub fn is_ended(&self) -> bool {
        self.ended
    }

    /// Adds time in which the subtask was busy or backpressured. The source's batch size is derived from it.
    pub fn add_load(&mut self, load: Duration) {
        self.total_load += load;
    }

    /// Records that the subtask has waited for a receiver's backlog, which is no cost of the current batch.
    pub(crate) fn interrupt(&mut self) {
        self.rules.sizer.interrupt();
    }

    /// Returns the number of rows read so far.
    pub fn rows_read(&self) -> u64 {
        self.rows_read
    }

    /// Publishes the lag of each split, and which splits hold back the watermark, to `metrics`.
    pub fn report(&mut self, metrics: &SubtaskMetrics) {
        let is_unresponsive = self.rules.response_monitor.as_ref().is_some_and(ResponseMonitor::is_unresponsive);
        let awaits_records = is_unresponsive || self.splits.iter().any(Split::awaits_records);
        metrics.load.set_may_have_backlog(!self.pairing.is_shadow && awaits_records);
        let mut total = None;
        let clock = self.rules.watermark.as_ref().map_or(EventClock::UTC, |generator| generator.clock);
        let stored = self.stored_splits();
        for (index, split) in self.splits[..stored].iter_mut().enumerate() {
            let lag = self.source.lag(index);
            total = lag.map(|lag| lag + total.unwrap_or(0)).or(total);
            // A shadow is silent whenever it waits for the source that it follows.
            let is_awaited = split.is_awaited() && self.rules.watermark.is_some() && !self.pairing.is_shadow;
            let awaited_since = if is_awaited { split.timer.silent_since() } else { None };
            let Split { position, metrics: own, .. } = split;
            let own = own.get_or_insert_with(|| {
                metrics.splits.add(&position.split, clock, awaited_since.unwrap_or_else(Instant::now))
            });
            own.set(lag, position.event_time_ms(), awaited_since);
        }
        metrics.lag.store(total.unwrap_or(u64::MAX), Ordering::Relaxed);
        if let Some(warnings) = self.source.warnings() {
            metrics.warnings.get_or_init(|| warnings.clone());
        }
    }

    /// Returns whether many records wait to be read. Unlike a source that keeps up, it then has no latency to lose.
    pub(crate) fn is_behind(&self) -> bool {
        let has_many = |index| self.source.readable_lag(index).is_none_or(|lag| lag >= alignment::BACKLOG_RECORDS_MIN);
        let mut splits = self.splits.iter().enumerate();
        !self.pairing.is_shadow && splits.any(|(index, split)| split.awaits_records() && has_many(index))
    }

    /// Returns the position of every split. The reader must not be [partway through a batch](SourceReader::is_between).
    pub fn positions(&self) -> Vec<SplitPosition> {
        let position = |(index, split): (usize, &Split)| match self.source.resume_point(index) {
            Some((offset, context)) if self.pairing.is_reading(index) => {
                SplitPosition { offset, context, ..split.position.clone() }
            }
            _ => split.position.clone(),
        };
        let stored = self.splits[..self.stored_splits()].iter().enumerate().map(position);
        stored.chain(self.held.iter().cloned()).chain(self.files.as_ref().map(Files::position)).collect()
    }

    /// See [`Source::try_pass_barrier`].
    pub(crate) fn try_pass_barrier(&mut self, barrier: BarrierId) -> bool {
        if self.files.as_ref().is_some_and(Files::is_listing_once) {
            return false;
        }
        self.awaits_boundary = !self.source.try_pass_barrier(barrier);
        !self.awaits_boundary
    }

    /// See [`Source::abandon_barrier`].
    pub(crate) fn abandon_barrier(&mut self, barrier: BarrierId) {
        self.awaits_boundary = false;
        self.source.abandon_barrier(barrier);
    }

    /// See [`Source::release_before`].
    pub fn release_before(&mut self, offset: u64) {
        self.source.release_before(offset);
    }

    /// Adds splits, ignoring those that are already being read. With `are_held`, the splits are not read until they are
    /// added again without it.
    ///
    /// # Errors
    /// If the source cannot read them.
    pub fn add(
        &mut self,
        splits: Vec<SplitPosition>,
        are_held: bool,
        now: Instant,
        work: &mut VecDeque<Work>,
    ) -> Result<()> {
        let known: BTreeSet<&str> = self.splits.iter().map(|split| split.position.split.as_str()).collect();
        let new = splits.into_iter().filter(|split| !known.contains(split.split.as_str()));
        let new: Vec<SplitPosition> = new.collect();
        self.held.retain(|held| new.iter().all(|split| split.split != held.split));
        if !new.is_empty() {
            self.rules.lateness.on_several_splits();
            self.rules.peers.iter_mut().for_each(|peers| peers.on_new_splits());
        }
        if are_held {
            self.held.extend(new);
        } else if !new.is_empty() {
            self.source.add_splits(new.clone())?;
            let first = self.splits.len();
            self.splits.extend(new.into_iter().map(|position| Split::new(position, now)));
            self.request_samples(first);
            self.is_exhausted = false;
        }
        self.advance_event_time(now, work);
        Ok(())
    }

    /// Waits for the next source event. Returns immediately if rows are buffered. Cancel safe.
    ///
    /// # Errors
    /// The source's error.
    pub async fn next(&mut self) -> Result<ReaderEvent> {
        if let Some(read) = &mut self.read {
            match &mut read.calls {
                Some(_) if !self.waiting.is_empty() => return Ok(ReaderEvent::Pause),
                Some(calls) => calls.wait().await,
                None => {}
            }
            return Ok(ReaderEvent::Rest);
        }
        if self.pairing.awaits_mark() {
            return Ok(if self.waiting.is_empty() { self.pairing.next_mark().await } else { ReaderEvent::Pause });
        }
        let is_held = self.pairing.holds_input && !self.delays_barrier && !self.awaits_boundary;
        let is_reading = !self.is_exhausted && !self.summary.are_all_paused() && !is_held;
        if !self.waiting.is_empty() {
            let event = if is_reading { self.source.next().now_or_never() } else { None };
            return event.map_or(Ok(ReaderEvent::Pause), |event| event.map(ReaderEvent::Event));
        }
        let listing = async {
            match &mut self.files {
                Some(files) => files.next().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            event = self.source.next(), if is_reading => event.map(ReaderEvent::Event),
            event = listing => Ok(ReaderEvent::Listing(event)),
        }
    }

    /// Handles an event from [`SourceReader::next`].
    ///
    /// # Errors
    /// If a row cannot be computed, or the source refers to a split that it was not given.
    pub fn on_found(&mut self, found: ReaderEvent, now: Instant, work: &mut VecDeque<Work>) -> Result<()> {
        self.check_caught_up();
        if let ReaderEvent::Event(event) = &found
            && (self.on_file_event(event, now, work)? || self.on_round_event(event, now, work))
        {
            return Ok(());
        }
        match found {
            ReaderEvent::Mark => self.begin_round(now, work)?,
            ReaderEvent::Listing(event) => self.on_listing(event, now, work)?,
            ReaderEvent::Pause => self.flush(work),
            ReaderEvent::Event(SourceEvent::Rows { split, rows, ops, next_offset, event_time_max_ms }) => {
                self.rows_read += rows.num_rows() as u64;
                self.last_rows_at = now;
                let lag = self.source.readable_lag(split);
                self.split(split)?.on_read_until(next_offset, lag, now);
                if self.source.is_in_write_order(split) && !self.source.has_initial_backlog(split) {
                    self.split(split)?.count_backlog(rows.num_rows() as u64, lag);
                }
                if let Some(errors) = &mut self.rules.errors {
                    let mut letters = self.source.take_dead_letters();
                    if let Some(is_repeated) = &mut self.rules.is_repeated {
                        letters.retain(|letter| !is_repeated(letter));
                    }
                    // A job must not count as idle while its count of failed rows changes.
                    self.rows_read += errors.tally().map_or(0, |_| letters.len() as u64);
                    errors.record(rows.num_rows(), letters)?;
                    work.extend(errors.take_letters()?.map(Work::DeadLetters));
                }
                let batch = Batch { rows, ops };
                self.rules.sizer.record(batch.len(), batch.bytes(), Some(self.total_load), now);
                let calls = self.rules.calls.as_ref().map(|calls| calls.start(batch.clone()));
                self.read = Some(Read { split, rest: Rest::new(batch), calls, next_offset, event_time_max_ms });
                if self.rules.calls.is_none() {
                    self.compute(now, work)?;
                }
            }
            ReaderEvent::Rest => self.compute(now, work)?,
            ReaderEvent::Event(SourceEvent::Backlog { split, is_empty }) => {
                let supply = match is_empty {
                    false => Supply::Backlog,
                    true if self.source.is_absent(split) => Supply::Deleted,
                    true => Supply::Empty,
                };
                self.split(split)?.set_supply(supply, now);
                self.advance_event_time(now, work);
            }
            ReaderEvent::Event(SourceEvent::Sample { split, rows }) => {
                let start_ms = self.start_of(rows)?;
                self.split(split)?.on_sample(start_ms);
                self.aligner.expect(None, now);
                self.advance_event_time(now, work);
            }
            ReaderEvent::Event(SourceEvent::SplitFinished { split }) => {
                self.split(split)?.finish();
                self.advance_event_time(now, work);
                self.end_if_finished(work);
            }
            ReaderEvent::Event(SourceEvent::End) => {
                self.is_exhausted = true;
                for split in &mut self.splits {
                    split.position.finished = true;
                }
                self.advance_event_time(now, work);
                self.end_if_finished(work);
            }
        }
        let ReaderRules { limits, sizer, .. } = &self.rules;
        if self.waiting_rows * 2 >= sizer.size().rows() || self.waiting_bytes * 2 >= limits.bytes {
            self.flush(work);
        }
        Ok(())
    }

    /// Returns whether only part of a source batch has been processed. No split position corresponds to that point.
    pub fn is_between(&self) -> bool {
        self.read.is_some()
    }

    /// Computes the table's columns for as many rows as fit in memory.
    fn compute(&mut self, now: Instant, work: &mut VecDeque<Work>) -> Result<()> {
        let Some(mut read) = self.read.take() else { return Ok(()) };
        if let Some(calls) = read.calls.take() {
            let called = calls.into_rows()?;
            work.extend(called.dead_letters.into_iter().map(Work::DeadLetters));
            read.rest = Rest::new(called.batch);
        }
        let mut batch = match &mut self.rules.calc {
            Some(calc) if !read.rest.is_empty() => {
                let batch = calc.apply_next_handled(&mut read.rest)?;
                work.extend(calc.take_dead_letters()?.map(Work::DeadLetters));
                batch
            }
            _ => Some(read.rest.take()).filter(|batch| !batch.is_empty()),
        };
        if let Some((errors, column)) = self.rules.errors.as_mut().zip(self.rules.required_time_column) {
            let is_repeated = self.rules.are_null_times_repeated;
            batch = batch.map(|batch| errors.require_event_time(batch, column, is_repeated)).transpose()?.flatten();
            work.extend(errors.take_letters()?.map(Work::DeadLetters));
        }
        if read.rest.is_empty() {
            self.on_rows(read.split, batch, read.event_time_max_ms, now, work)?;
            self.split(read.split)?.position.offset = read.next_offset;
            self.record_progress(read.split);
        } else {
            self.on_rows(read.split, batch, None, now, work)?;
            self.read = Some(read);
        }
        self.advance_event_time(now, work);
        Ok(())
    }

    fn on_rows(
        &mut self,
        split: usize,
        batch: Option<Batch>,
        event_time_max_ms: Option<i64>,
        now: Instant,
        work: &mut VecDeque<Work>,
    ) -> Result<()> {
        self.split(split)?.on_rows(now);
        self.aligner.on_delivery(split);
        let Some(generator) = &self.rules.watermark else {
            batch.into_iter().for_each(|batch| self.wait(batch, Watermark::MIN, i64::MIN, now, work));
            return Ok(());
        };
        let now_ms = Clock::Machine.now_ms();
        let reported_ms = event_time_max_ms.and_then(|time_ms| generator.watermark_at(time_ms, now_ms));
        if let Some(batch) = batch {
            let mut times = generator.read(&batch.rows, now_ms)?;
            // With lateness per partition, results must not depend on the clock or on batch boundaries.
            if !matches!(self.rules.lateness, Lateness::Partition(_)) {
                let outliers = self.splits[split].filter_outliers(&mut times, self.watermark.0, now);
                self.warn_of_outliers(split, outliers);
            }
            self.on_timed_rows(split, batch, &times, now, work);
        }
        self.splits[split].raise_watermark(reported_ms.unwrap_or(i64::MIN));
        Ok(())
    }

    fn on_timed_rows(&mut self, split: usize, batch: Batch, times: &RowTimes, now: Instant, work: &mut VecDeque<Work>) {
        let since_ms = self.splits[split].position.watermark_ms;
        let watermark_ms = times.watermark_ms().max(since_ms);
        let mut pieces = Vec::new();
        let mut is_suspect = false;
        match self.rules.lateness {
            _ if !self.source.is_in_write_order(split) => {}
            Lateness::SingleSplit(borders) | Lateness::Partition(borders) => pieces = times.divide(borders, since_ms),
            Lateness::Operator if watermark_ms > plausible_until_ms() => is_suspect = true,
            // Changes of old rows are no sign of a wrong watermark.
            Lateness::Operator => is_suspect = batch.ops.is_none() && times.ends_late(since_ms),
        }
        let rows = batch.len();
        let ends = pieces.iter().skip(1).map(|piece| piece.start).chain([rows]);
        for (piece, end) in pieces.iter().zip(ends) {
            self.splits[split].raise_watermark(piece.passed_ms);
            let passed = if piece.is_late { Watermark(piece.passed_ms) } else { Watermark::MIN };
            self.wait(batch.slice(piece.start, end - piece.start), passed, piece.passed_ms, now, work);
        }
        if pieces.is_empty() {
            self.wait(batch, Watermark::MIN, since_ms, now, work);
        }
        self.splits[split].raise_watermark(watermark_ms);
        if let Some(recent_ms) = times.recent_ms() {
            self.splits[split].set_recent(recent_ms, is_suspect);
            self.aligner.add_rows(self.splits[split].progress_ms(), rows);
        }
        if times.future_rows > 0 {
            self.warn_of_future_rows(split, times.future_rows);
        }
    }

    fn warn_of_future_rows(&mut self, split: usize, rows: usize) {
        self.future_rows += rows as u64;
        let warning = Error::invalid("rows beyond 'scan.watermark.max-ahead' have not advanced the watermark")
            .with_detail(format!("{} so far, most recently in {}", self.future_rows, self.splits[split].position.split))
            .with_hint("Check the producer's clock, and 'table.local-time-zone' if the timestamps have no time zone.");
        if let Some(warnings) = self.source.warnings() {
            warnings.raise("max-ahead", warning);
        }
    }

    fn warn_of_outliers(&mut self, split: usize, rows: usize) {
        self.outliers += rows as u64;
        if let Some(warnings) = self.source.warnings().filter(|_| rows > 0) {
            let warning = Error::invalid("rows with timestamps far ahead of the clock have not advanced the watermark")
                .with_detail(format!(
                    "{} so far, most recently in {}",
                    self.outliers, self.splits[split].position.split
                ))
                .with_hint("Check the producer's clock. To ignore every such row, set 'scan.watermark.max-ahead'.");
            warnings.raise("outliers", warning);
        }
    }

    /// Returns a watermark that may precede a sample of scanned rows.
    fn start_of(&self, sample: RecordBatch) -> Result<i64> {
        if self.rules.calls.is_some() {
            // A sample is only a hint, for which no function is called.
            return Ok(i64::MIN);
        }
        let mut rest = Rest::new(Batch::inserts(sample));
        let batch = match &self.rules.calc {
            // The row is handled when its split is read.
            Some(calc) if self.rules.errors.is_some() => calc.apply_next(&mut rest).unwrap_or(None),
            Some(calc) => calc.apply_next(&mut rest)?,
            None => Some(rest.take()),
        };
        let Some((batch, generator)) = batch.zip(self.rules.watermark.as_ref()) else { return Ok(i64::MIN) };
        Ok(generator.read(&batch.rows, Clock::Machine.now_ms())?.start_ms())
    }

    /// Appends rows to the buffer, after flushing it if its lateness watermark does not apply to them. Rows that are
    /// not late can share any lateness watermark up to `since_ms`, their split's watermark before them.
    fn wait(&mut self, rows: Batch, passed: Watermark, since_ms: i64, now: Instant, work: &mut VecDeque<Work>) {
        let alike = self.passed == passed || (passed == Watermark::MIN && self.passed.0 <= since_ms);
        if !alike {
            self.advance_event_time(now, work);
            self.flush(work);
            self.passed = passed;
        }
        self.waiting_rows += rows.len();
        self.waiting_bytes += rows.bytes();
        self.waiting.push(rows);
    }

    fn split(&mut self, split: usize) -> Result<&mut Split> {
        let splits = self.splits.len();
        let found = self.splits.get_mut(split);
        found.ok_or_else(|| Error::internal(format!("a source with {splits} splits produced rows for split {split}")))
    }

    /// Emits the buffered rows, followed by the pending watermark.
    pub fn flush(&mut self, work: &mut VecDeque<Work>) {
        (self.waiting_rows, self.waiting_bytes) = (0, 0);
        let passed = std::mem::replace(&mut self.passed, Watermark::MIN);
        if self.waiting.len() == 1 {
            work.extend(self.waiting.pop().map(|batch| Work::Rows { input: 0, batch, passed }));
        } else if !self.waiting.is_empty() {
            work.push_back(Work::Concatenate(std::mem::take(&mut self.waiting), passed));
        }
        if std::mem::take(&mut self.watermark_due) {
            work.push_back(Work::Watermark(self.watermark));
        }
    }

    fn end_if_finished(&mut self, work: &mut VecDeque<Work>) {
        let is_complete = !self.is_open && self.files.as_ref().is_none_or(Files::is_finished);
        if !self.ended && is_complete && self.splits.iter().all(|split| split.position.finished) {
            self.ended = true;
            self.watermark = Watermark::MAX;
            self.watermark_due = true;
            self.flush(work);
            if !self.pairing.is_shadow {
                work.push_back(Work::Drained);
            }
        }
    }
}

#[cfg(test)]
mod tests;
