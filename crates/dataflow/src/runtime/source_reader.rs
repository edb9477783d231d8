//! The head of a source's operator chain: positions, event time per split, idleness, and batches of a good size.
//!
//! Invariants: a split's position lies behind exactly the rows that were handed on or are waiting here, and
//! [`SourceReader::flush`] hands those on; a watermark follows the rows that it was read off; the subtask's watermark is
//! the minimum over its splits, without finished and idle ones, and only grows. When the last one turns idle, it
//! comes to the greatest of theirs, as in the input gate: results do not depend on which subtasks read which splits. A
//! split with something left to read is never idle, and that time is no silence of it. After a restore the splits'
//! watermarks come before any row. Late rows bring along the event time that their split had come to before them ([`crate::runtime::late`]),
//! and find that the subtask has come as far as it can by then.
//!
//! Splits may come while it reads ([`SourceReader::add`]). Event time waits for what is in them, and not for those in which nothing is
//! yet. Where they may come, having read all that there are is idleness, and no end.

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

/// How a source's rows become those of its table.
pub struct ReaderRules {
    /// Computed columns and projection.
    pub calc: Option<Calc>,
    /// Watermarks, over the columns after `calc`.
    pub watermark: Option<WatermarkGenerator>,
    /// After how long without rows a split counts as idle, unless its source says that something is left to read.
    pub idle_timeout: Option<Duration>,
    /// How large batches become.
    pub limits: BatchLimits,
    /// Adjusts the source's [batch size](crate::source::SourceContext::batch_size) to the subtask's throughput.
    pub sizer: BatchSizer,
}

struct Split {
    position: SplitPosition,
    active_at: Instant,
    /// Since when something is left to read, or may be.
    backlog_since: Option<Instant>,
    idle: bool,
    metrics: Option<Arc<SplitMetrics>>,
}

impl Split {
    fn new(position: SplitPosition, now: Instant) -> Self {
        Self { position, active_at: now, backlog_since: None, idle: false, metrics: None }
    }

    /// Since when it has had nothing to read; none if it has, or if event time does not wait for it.
    fn awaited_since(&self) -> Option<Instant> {
        (!self.idle && self.backlog_since.is_none() && !self.position.finished).then_some(self.active_at)
    }

    /// When it turns idle if nothing comes.
    fn idle_at(&self, timeout: Duration) -> Option<Instant> {
        self.awaited_since().map(|since| since + timeout)
    }
}

/// Reads a source.
pub struct SourceReader {
    source: Box<dyn Source>,
    rules: ReaderRules,
    splits: Vec<Split>,
    /// Splits that are not read yet, and that event time waits for.
    held: Vec<SplitPosition>,
    /// Splits may still come.
    is_open: bool,
    /// The source has read all that it has.
    is_exhausted: bool,
    waiting: Vec<Batch>,
    waiting_rows: usize,
    waiting_bytes: usize,
    /// What late rows among those that wait are judged by.
    passed: Watermark,
    /// What the source has brought, and is not computed to the end.
    read: Option<Read>,
    watermark: Watermark,
    watermark_due: bool,
    idle: bool,
    ended: bool,
    rows_read: u64,
    total_load: Duration,
}

/// Rows of a split.
struct Read {
    split: usize,
    rest: Rest,
    next_offset: u64,
    event_time_max_ms: Option<i64>,
}

/// What [`SourceReader::next`] found.
pub enum ReaderEvent {
    /// More is to be computed from the last rows.
    Rest,
    /// The source brought something.
    Event(SourceEvent),
    /// Rows wait here, and the source has nothing more at the moment.
    Pause,
}

impl SourceReader {
    /// A reader of these splits.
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
        }
    }

    /// Event time to start with: that of the splits' positions.
    pub fn start(&mut self, work: &mut VecDeque<Work>) {
        self.advance_event_time(work);
        self.end_if_finished(work);
    }

    /// Whether all splits have been read to their ends.
    pub fn is_ended(&self) -> bool {
        self.ended
    }

    /// Adds time in which the subtask was busy or backpressured. The size of the source's batches follows it.
    pub fn add_load(&mut self, load: Duration) {
        self.total_load += load;
    }

    /// Rows read so far.
    pub fn rows_read(&self) -> u64 {
        self.rows_read
    }

    /// Says how far behind the splits are, and for which event time waits.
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

    /// Returns the position of every split. The reader must not be [between](SourceReader::is_between) rows.
    pub fn positions(&self) -> Vec<SplitPosition> {
        let position = |(index, split): (usize, &Split)| match self.source.resume_point(index) {
            Some((offset, context)) => SplitPosition { offset, context, ..split.position.clone() },
            None => split.position.clone(),
        };
        self.splits.iter().enumerate().map(position).chain(self.held.iter().cloned()).collect()
    }

    /// Takes splits that have come; it may have heard of them before. Those that are held are not read until this is said again without
    /// that.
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

    /// Waits for the source; not at all if rows are waiting here. Cancel safe.
    ///
    /// # Errors
    /// The source's.
    pub async fn next(&mut self) -> Result<ReaderEvent> {
        if self.read.is_some() {
            return Ok(ReaderEvent::Rest);
        }
        if self.is_exhausted {
            return if self.waiting.is_empty() { std::future::pending().await } else { Ok(ReaderEvent::Pause) };
        }
        if self.waiting.is_empty() {
            return self.source.next().await.map(ReaderEvent::Event);
        }
        self.source.next().now_or_never().map_or(Ok(ReaderEvent::Pause), |event| event.map(ReaderEvent::Event))
    }

    /// Takes what [`SourceReader::next`] found.
    ///
    /// # Errors
    /// If a row cannot be computed, or the source names a split that it was not given.
    pub fn on_found(&mut self, found: ReaderEvent, now: Instant, work: &mut VecDeque<Work>) -> Result<()> {
        match found {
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
                    // Its silence before that counts: connections may be lost more often than it could turn idle.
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

    /// Whether rows of a split are handed on and others that came with them are not: no position lies between them.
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

    /// A split's event time has come to this.
    fn raise(&mut self, split: usize, watermark_ms: i64) -> Result<()> {
        let position = &mut self.split(split)?.position;
        position.watermark_ms = position.watermark_ms.max(watermark_ms);
        Ok(())
    }

    /// Puts rows behind those that wait, if they may be judged alike: rows that are not late were behind nothing that their split had
    /// passed by `since_ms`.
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

    /// Hands on the rows that wait, and the watermark behind them.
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
            work.push_back(Work::Drained);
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
            // Where splits may still come, those that are finished are as idle as the others.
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
        // As in the input gate: the watermark says that this subtask is active again, also if there is none yet.
        let was_idle = std::mem::take(&mut self.idle);
        if minimum > self.watermark || was_idle {
            self.watermark = self.watermark.max(minimum);
            self.watermark_due = true;
        }
        if self.waiting.is_empty() {
            self.flush(work);
        }
    }

    /// When the next split would turn idle.
    pub fn deadline(&self) -> Option<Instant> {
        let timeout = self.rules.idle_timeout?;
        self.rules.watermark.as_ref()?;
        self.splits.iter().filter_map(|split| split.idle_at(timeout)).min()
    }

    /// Marks the splits idle that have brought nothing for long enough.
    pub fn on_timer(&mut self, now: Instant, work: &mut VecDeque<Work>) {
        let Some(timeout) = self.rules.idle_timeout else { return };
        for split in &mut self.splits {
            split.idle |= split.idle_at(timeout).is_some_and(|at| now >= at);
        }
        self.advance_event_time(work);
    }

    /// The reader was kept from reading for so long: that does not count as idleness.
    pub fn resume_after(&mut self, waited: Duration) {
        for split in &mut self.splits {
            split.active_at += waited;
        }
    }
}

#[cfg(test)]
mod tests;
