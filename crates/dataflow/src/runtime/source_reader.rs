//! Reads a source at the head of an operator chain. It tracks each split's position, watermark and idleness, and
//! coalesces rows into batches.
//!
//! Invariants:
//!
//! - A split's position covers exactly the rows that have been emitted or are buffered here. [`SourceReader::flush`]
//!   emits the buffered rows.
//! - A watermark follows the rows from which it was derived. After a restore, the splits' watermarks precede all rows.
//! - The subtask's watermark is the minimum over the splits that are neither finished nor idle, and it never decreases.
//!   When the last split becomes idle, it advances to the greatest split watermark, as in the input gate. Results
//!   therefore do not depend on how splits are assigned to subtasks.
//! - A split with a backlog is never idle, and time with a backlog does not count toward its idle timeout.
//! - Late rows carry the watermark that their split had reached before them ([`crate::runtime::late`]). The subtask's
//!   watermark is advanced as far as possible before they are emitted.
//!
//! Splits can be added at run time ([`SourceReader::add`]). A new split holds back the watermark unless it is still
//! empty. While more splits can be added, a reader that has finished all of its splits becomes idle instead of ending.

mod following;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;
use weir_types::snapshot::SplitPosition;
use weir_types::{Error, Result};

use crate::batch_size::BatchSizer;
use crate::element::{Batch, Watermark};
use crate::operators::calc::{Calc, Rest};
use crate::operators::watermark::{Reading, WatermarkGenerator};
use crate::runtime::exchange::BatchLimits;
use crate::runtime::metrics::SubtaskMetrics;
use crate::runtime::split_metrics::SplitMetrics;
use crate::runtime::subtask::Work;
use crate::source::{Source, SourceEvent};
pub(crate) use following::Pairing;
pub use following::SourceMarks;

/// The settings for turning a source's rows into the rows of its table.
pub struct ReaderRules {
    /// Computed columns and projection.
    pub calc: Option<Calc>,
    /// The watermark generator, which reads the output columns of `calc`.
    pub watermark: Option<WatermarkGenerator>,
    /// The time without rows after which a split becomes idle, unless the source reports a backlog for it.
    pub idle_timeout: Option<Duration>,
    /// The size limits of batches.
    pub limits: BatchLimits,
    /// Adjusts the source's [batch size](crate::source::SourceContext::batch_size) to the subtask's throughput.
    pub sizer: BatchSizer,
}

struct Split {
    position: SplitPosition,
    active_at: Instant,
    /// The time since which the split has had, or may have had, a backlog.
    backlog_since: Option<Instant>,
    idle: bool,
    metrics: Option<Arc<SplitMetrics>>,
}

impl Split {
    fn new(position: SplitPosition, now: Instant) -> Self {
        Self { position, active_at: now, backlog_since: None, idle: false, metrics: None }
    }

    /// Returns the time since which the split has been silent, or `None` if it has a backlog or does not hold back the
    /// watermark.
    fn awaited_since(&self) -> Option<Instant> {
        (!self.idle && self.backlog_since.is_none() && !self.position.finished).then_some(self.active_at)
    }

    /// Returns the time at which the split becomes idle if no rows arrive.
    fn idle_at(&self, timeout: Duration) -> Option<Instant> {
        self.awaited_since().map(|since| since + timeout)
    }
}

/// Reads a source.
pub struct SourceReader {
    source: Box<dyn Source>,
    rules: ReaderRules,
    splits: Vec<Split>,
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
    ended: bool,
    rows_read: u64,
    total_load: Duration,
    pairing: Pairing,
}

/// A batch from one split, with the offset that follows it.
struct Read {
    split: usize,
    rest: Rest,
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
}

impl SourceReader {
    /// Creates a reader for `splits`.
    pub fn new(source: Box<dyn Source>, splits: Vec<SplitPosition>, rules: ReaderRules, now: Instant) -> Self {
        Self {
            is_open: source.awaits_splits(),
            is_exhausted: false,
            held: Vec::new(),
            source,
            rules,
            splits: splits.into_iter().map(|position| Split::new(position, now)).collect(),
            waiting: Vec::new(),
            waiting_rows: 0,
            waiting_bytes: 0,
            passed: Watermark::MIN,
            read: None,
            watermark: Watermark::MIN,
            watermark_due: false,
            idle: false,
            ended: false,
            rows_read: 0,
            total_load: Duration::ZERO,
            pairing: Pairing::default(),
        }
    }

    /// Emits the initial watermark, which is derived from the splits' positions.
    pub fn start(&mut self, work: &mut VecDeque<Work>) {
        self.advance_event_time(work);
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

    /// Returns the number of rows read so far.
    pub fn rows_read(&self) -> u64 {
        self.rows_read
    }

    /// Publishes the lag of each split, and which splits hold back the watermark, to `metrics`.
    pub fn report(&mut self, metrics: &SubtaskMetrics) {
        let mut total = None;
        for (index, split) in self.splits.iter_mut().enumerate() {
            let lag = self.source.lag(index);
            total = lag.map(|lag| lag + total.unwrap_or(0)).or(total);
            let awaited_since = split.awaited_since().filter(|_| self.rules.watermark.is_some());
            let Split { position, active_at, metrics: own, .. } = split;
            let own = own.get_or_insert_with(|| metrics.splits.add(&position.split, *active_at));
            own.set(lag, position.event_time_ms(), awaited_since);
        }
        metrics.lag.store(total.unwrap_or(u64::MAX), Ordering::Relaxed);
        if let Some(warnings) = self.source.warnings() {
            metrics.warnings.get_or_init(|| warnings.clone());
        }
    }

    /// Returns the position of every split. The reader must not be [partway through a batch](SourceReader::is_between).
    pub fn positions(&self) -> Vec<SplitPosition> {
        let position = |(index, split): (usize, &Split)| match self.source.resume_point(index) {
            Some((offset, context)) if self.pairing.is_reading(index) => {
                SplitPosition { offset, context, ..split.position.clone() }
            }
            _ => split.position.clone(),
        };
        self.splits.iter().enumerate().map(position).chain(self.held.iter().cloned()).collect()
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
        if are_held {
            self.held.extend(new);
        } else if !new.is_empty() {
            self.source.add_splits(new.clone())?;
            self.splits.extend(new.into_iter().map(|position| Split::new(position, now)));
            self.is_exhausted = false;
        }
        self.advance_event_time(work);
        Ok(())
    }

    /// Waits for the next source event. Returns immediately if rows are buffered. Cancel safe.
    ///
    /// # Errors
    /// The source's error.
    pub async fn next(&mut self) -> Result<ReaderEvent> {
        if self.read.is_some() {
            return Ok(ReaderEvent::Rest);
        }
        if self.pairing.awaits_mark() {
            return Ok(if self.waiting.is_empty() { self.pairing.next_mark().await } else { ReaderEvent::Pause });
        }
        if self.is_exhausted {
            return if self.waiting.is_empty() { std::future::pending().await } else { Ok(ReaderEvent::Pause) };
        }
        if self.waiting.is_empty() {
            return self.source.next().await.map(ReaderEvent::Event);
        }
        self.source.next().now_or_never().map_or(Ok(ReaderEvent::Pause), |event| event.map(ReaderEvent::Event))
    }

    /// Handles an event from [`SourceReader::next`].
    ///
    /// # Errors
    /// If a row cannot be computed, or the source refers to a split that it was not given.
    pub fn on_found(&mut self, found: ReaderEvent, now: Instant, work: &mut VecDeque<Work>) -> Result<()> {
        if let ReaderEvent::Event(event) = &found
            && self.on_round_event(event, work)
        {
            return Ok(());
        }
        match found {
            ReaderEvent::Mark => self.begin_round(work)?,
            ReaderEvent::Pause => self.flush(work),
            ReaderEvent::Event(SourceEvent::Rows { split, rows, ops, next_offset, event_time_max_ms }) => {
                self.rows_read += rows.num_rows() as u64;
                let batch = Batch { rows, ops };
                self.rules.sizer.record(batch.len(), batch.bytes(), Some(self.total_load), now);
                self.read = Some(Read { split, rest: Rest::new(batch), next_offset, event_time_max_ms });
                self.compute(now, work)?;
            }
            ReaderEvent::Rest => self.compute(now, work)?,
            ReaderEvent::Event(SourceEvent::Backlog { split, is_empty }) => {
                let is_absent = self.source.is_absent(split);
                let split = self.split(split)?;
                // Event time does not wait for an empty split that is new to the job, or whose log was deleted.
                split.idle = is_empty && (is_absent || split.position.is_joining());
                if !is_empty {
                    split.backlog_since.get_or_insert(now);
                } else if let Some(since) = split.backlog_since.take() {
                    // Keep the silent time from before the backlog. Otherwise, frequent reconnects could keep the split
                    // from ever becoming idle.
                    split.active_at += now - since.max(split.active_at);
                }
                self.advance_event_time(work);
            }
            ReaderEvent::Event(SourceEvent::SplitFinished { split }) => {
                self.split(split)?.position.finished = true;
                self.advance_event_time(work);
                self.end_if_finished(work);
            }
            ReaderEvent::Event(SourceEvent::End) => {
                self.is_exhausted = true;
                for split in &mut self.splits {
                    split.position.finished = true;
                }
                self.advance_event_time(work);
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
        let batch = match &self.rules.calc {
            Some(calc) if !read.rest.is_empty() => calc.apply_next(&mut read.rest)?,
            _ => Some(read.rest.take()).filter(|batch| !batch.is_empty()),
        };
        if read.rest.is_empty() {
            self.on_rows(read.split, batch, read.event_time_max_ms, now, work)?;
            self.split(read.split)?.position.offset = read.next_offset;
        } else {
            self.on_rows(read.split, batch, None, now, work)?;
            self.read = Some(read);
        }
        self.advance_event_time(work);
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
        let since_ms = self.split(split)?.position.watermark_ms;
        let rows = batch.as_ref().map(|batch| &batch.rows);
        let generator = self.rules.watermark.as_ref();
        let reading = generator.map(|generator| generator.read(rows, event_time_max_ms, since_ms)).transpose()?;
        let Reading { watermark_ms, pieces } = reading.unwrap_or_default();
        let from = self.split(split)?;
        (from.active_at, from.idle) = (now, false);
        if let Some(batch) = batch {
            let ends = pieces.iter().skip(1).map(|piece| piece.start).chain([batch.len()]);
            for (piece, end) in pieces.iter().zip(ends) {
                let rows = batch.slice(piece.start, end - piece.start);
                self.raise(split, piece.passed_ms)?;
                let passed = if piece.is_late { Watermark(piece.passed_ms) } else { Watermark::MIN };
                self.wait(rows, passed, piece.passed_ms, work);
            }
            if pieces.is_empty() {
                self.wait(batch, Watermark::MIN, since_ms, work);
            }
        }
        self.raise(split, watermark_ms.unwrap_or(i64::MIN))
    }

    /// Advances a split's watermark to at least `watermark_ms`.
    fn raise(&mut self, split: usize, watermark_ms: i64) -> Result<()> {
        let position = &mut self.split(split)?.position;
        position.watermark_ms = position.watermark_ms.max(watermark_ms);
        Ok(())
    }

    /// Appends rows to the buffer, after flushing it if its lateness watermark does not apply to them. Rows that are
    /// not late can share any lateness watermark up to `since_ms`, their split's watermark before them.
    fn wait(&mut self, rows: Batch, passed: Watermark, since_ms: i64, work: &mut VecDeque<Work>) {
        let alike = self.passed == passed || (passed == Watermark::MIN && self.passed.0 <= since_ms);
        if !alike {
            self.advance_event_time(work);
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
            work.push_back(Work::Join(std::mem::take(&mut self.waiting), passed));
        }
        if std::mem::take(&mut self.watermark_due) {
            work.push_back(Work::Watermark(self.watermark));
        }
    }

    fn end_if_finished(&mut self, work: &mut VecDeque<Work>) {
        if !self.ended && !self.is_open && self.splits.iter().all(|split| split.position.finished) {
            self.ended = true;
            self.watermark = Watermark::MAX;
            self.watermark_due = true;
            self.flush(work);
            if !self.pairing.is_shadow {
                work.push_back(Work::Drained);
            }
        }
    }

    fn advance_event_time(&mut self, work: &mut VecDeque<Work>) {
        if self.rules.watermark.is_none() || self.ended {
            return;
        }
        let watermark = |split: &Split| Watermark(split.position.event_time_ms());
        let awaited = self.splits.iter().filter(|split| !split.position.finished && !split.idle);
        let held = self.held.iter().map(|_| Watermark::MIN);
        let Some(minimum) = awaited.map(watermark).chain(held).min() else {
            // While more splits can be added, finished splits count as idle.
            let counted = self.splits.iter().filter(|split| self.is_open || !split.position.finished);
            let greatest = counted.map(watermark).max().or(self.is_open.then_some(Watermark::MIN));
            if let Some(greatest) = greatest
                && !std::mem::replace(&mut self.idle, true)
            {
                self.watermark_due |= greatest > self.watermark;
                self.watermark = self.watermark.max(greatest);
                self.flush(work);
                work.push_back(Work::Idle);
            }
            return;
        };
        // As in the input gate, emit even an unchanged or initial watermark to signal that this subtask is active
        // again.
        let was_idle = std::mem::take(&mut self.idle);
        if minimum > self.watermark || was_idle {
            self.watermark = self.watermark.max(minimum);
            self.watermark_due = true;
        }
        if self.waiting.is_empty() {
            self.flush(work);
        }
    }

    /// Returns the earliest time at which a split becomes idle if no rows arrive.
    pub fn deadline(&self) -> Option<Instant> {
        let timeout = self.rules.idle_timeout?;
        self.rules.watermark.as_ref()?;
        self.splits.iter().filter_map(|split| split.idle_at(timeout)).min()
    }

    /// Marks the splits whose idle timeout has passed as idle.
    pub fn on_timer(&mut self, now: Instant, work: &mut VecDeque<Work>) {
        let Some(timeout) = self.rules.idle_timeout else { return };
        for split in &mut self.splits {
            split.idle |= split.idle_at(timeout).is_some_and(|at| now >= at);
        }
        self.advance_event_time(work);
    }

    /// Starts the idle timeouts anew, after a time in which the source was not read.
    pub(crate) fn restart_idle_timeouts(&mut self, now: Instant) {
        self.splits.iter_mut().for_each(|split| split.active_at = now);
    }

    /// Excludes `waited`, the time for which the reader was blocked, from the splits' idle timeouts.
    pub fn resume_after(&mut self, waited: Duration) {
        for split in &mut self.splits {
            split.active_at += waited;
        }
    }
}

#[cfg(test)]
mod tests;
