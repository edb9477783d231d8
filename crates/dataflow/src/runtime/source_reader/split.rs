//! The position and the event time of one split.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_operators::watermark::RowTimes;
use weir_types::snapshot::SplitPosition;

use super::catch_up::CatchUp;
use super::idleness::IdleTimer;
use crate::runtime::plausibility::plausible_until_ms;
use crate::runtime::split_metrics::SplitMetrics;

/// An implausible timestamp advances the watermark if no plausible one follows it within this time.
const JUMP_DELAY: Duration = Duration::from_secs(5);
/// This many implausible timestamps in sequence advance the watermark without that delay.
const JUMP_ROWS: usize = 100;

/// A source's latest report of a split's unread records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Supply {
    /// The source has not reported on the split yet.
    Unknown,
    /// Records are waiting, or may be.
    Backlog,
    /// All available records have been delivered.
    Empty,
    /// The split's log was deleted.
    Deleted,
}

/// A move of a split's watermark to an implausible time. It is either a fault or a row that is meant to close all
/// windows, and only the following rows show which.
struct Jump {
    /// The watermark of the other rows.
    from_ms: i64,
    /// The number of rows with an implausible timestamp.
    rows: usize,
    /// When the jump takes effect, unless it already has.
    due_at: Option<Instant>,
}

/// A split that a subtask reads.
pub(super) struct Split {
    pub(super) position: SplitPosition,
    pub(super) timer: IdleTimer,
    pub(super) metrics: Option<Arc<SplitMetrics>>,
    /// See [`Source::readable_lag`](crate::source::Source::readable_lag).
    pub(super) lag: Option<u64>,
    /// See [`Source::is_in_write_order`](crate::source::Source::is_in_write_order).
    pub(super) is_in_write_order: bool,
    /// A time at which all rows that have been read existed.
    pub(super) written_by: Instant,
    /// The end of the split at `written_by`.
    known_end: u64,
    supply: Supply,
    pub(super) catch_up: CatchUp,
    is_paused: bool,
    /// The watermark that precedes a sample of the first rows.
    start_ms: i64,
    /// The watermark of a typical recent row.
    recent_ms: i64,
    /// Whether the watermark may stem from a wrong timestamp.
    is_suspect: bool,
    jump: Option<Jump>,
}

impl Split {
    pub(super) fn new(position: SplitPosition, now: Instant) -> Self {
        Self {
            is_suspect: position.watermark_ms > plausible_until_ms(),
            written_by: now,
            known_end: position.offset,
            position,
            timer: IdleTimer::new(now),
            metrics: None,
            lag: None,
            is_in_write_order: true,
            supply: Supply::Unknown,
            catch_up: CatchUp::Unknown,
            is_paused: false,
            start_ms: i64::MIN,
            recent_ms: i64::MIN,
            jump: None,
        }
    }

    /// Returns whether the split holds back the watermark.
    pub(super) fn is_awaited(&self) -> bool {
        let is_active = self.lag > Some(0) || !self.timer.is_idle() || self.deadline().is_some();
        !self.position.finished && is_active && self.supply != Supply::Deleted
    }

    /// Returns whether at least this many records may be ready to be read.
    pub(super) fn has_backlog(&self, records: u64) -> bool {
        // A source knows its lag only once it has delivered rows.
        let has_records = match self.lag {
            Some(lag) if self.progress_ms() > i64::MIN => lag >= records,
            lag => lag > Some(0) || matches!(self.supply, Supply::Backlog | Supply::Unknown),
        };
        has_records && self.is_awaited()
    }

    /// Returns whether the subtask wants to read records that exist, or may exist in a system that is unavailable.
    pub(super) fn awaits_records(&self) -> bool {
        self.supply == Supply::Backlog && !self.is_paused && !self.position.finished
    }

    pub(super) fn is_absent(&self) -> bool {
        self.supply == Supply::Deleted
    }

    pub(super) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Returns the watermark that the split contributes to its subtask.
    ///
    /// A suspect watermark takes effect only after the backlog. Until then, the other splits would otherwise close the
    /// windows of this split's correct rows.
    pub(super) fn watermark_ms(&self) -> i64 {
        if !self.is_in_write_order {
            i64::MIN
        } else if let Some(Jump { from_ms, due_at: Some(_), .. }) = self.jump {
            from_ms
        } else if self.is_suspect && self.has_backlog(1) {
            self.recent_ms
        } else {
            self.position.event_time_ms().max(self.start_ms)
        }
    }

    /// Returns the time by which the split is aligned. Only an implausible time exceeds [`Split::watermark_ms`].
    pub(super) fn progress_ms(&self) -> i64 {
        if self.is_in_write_order { self.recent_ms } else { i64::MIN }
    }

    pub(super) fn raise_watermark(&mut self, watermark_ms: i64) {
        self.position.watermark_ms = self.position.watermark_ms.max(watermark_ms);
    }

    /// Finishes the split. Its watermark applies to the splits that are discovered later, so a wrong one is discarded.
    pub(super) fn finish(&mut self) {
        self.position.finished = true;
        if let Some(jump) = self.jump.take().filter(|jump| jump.from_ms > i64::MIN) {
            self.position.watermark_ms = jump.from_ms;
        }
    }

    /// Keeps implausible timestamps from advancing the watermark if plausible ones follow them, and returns their number.
    /// `emitted_ms` is the subtask's watermark, which cannot be retracted.
    pub(super) fn filter_outliers(&mut self, times: &mut RowTimes, emitted_ms: i64, now: Instant) -> usize {
        let limit_ms = plausible_until_ms();
        let is_settled = self.position.watermark_ms > limit_ms && (self.jump.is_none() || emitted_ms > limit_ms);
        if is_settled || (self.jump.is_none() && times.watermark_ms() <= limit_ms) {
            return 0;
        }
        let mut outliers = times.rows_beyond(limit_ms);
        let plausible_ms = times.greatest_until(limit_ms);
        if let Some(jump) = self.jump.take_if(|_| plausible_ms.is_some()) {
            self.position.watermark_ms = jump.from_ms;
            outliers += jump.rows;
        }
        times.ignore_outliers(limit_ms);
        let rows = times.rows_beyond(limit_ms);
        if rows > 0 {
            let from_ms = self.position.event_time_ms().max(plausible_ms.unwrap_or(i64::MIN));
            let jump = self.jump.get_or_insert(Jump { from_ms, rows: 0, due_at: Some(now + JUMP_DELAY) });
            jump.rows += rows;
            jump.due_at = jump.due_at.filter(|_| jump.rows < JUMP_ROWS);
        }
        outliers - rows
    }

    /// Lets the following rows disprove an implausible watermark that was restored.
    pub(super) fn delay_restored_jump(&mut self, now: Instant) {
        if self.is_suspect && !self.position.finished {
            self.jump = Some(Jump { from_ms: i64::MIN, rows: 1, due_at: Some(now + JUMP_DELAY) });
        }
    }

    /// Returns when [`Split::on_timer`] must next be called.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.jump.as_ref()?.due_at
    }

    /// Lets a jump take effect once it is due. While records are waiting, or without `may_jump`, it is delayed again.
    pub(super) fn on_timer(&mut self, may_jump: bool, now: Instant) {
        let is_waiting = !may_jump || self.lag > Some(0) || self.supply == Supply::Backlog;
        if let Some(jump) = self.jump.as_mut().filter(|jump| jump.due_at.is_some_and(|at| at <= now)) {
            jump.due_at = is_waiting.then(|| now + JUMP_DELAY);
        }
    }

    /// Returns when the split was last confirmed to be empty, if it is idle for that reason.
    pub(super) fn idle_confirmed_at(&self) -> Option<Instant> {
        let is_idle = !self.position.finished && !self.is_awaited() && self.supply != Supply::Deleted;
        self.timer.confirmed_at().filter(|_| is_idle)
    }

    pub(super) fn on_sample(&mut self, start_ms: i64) {
        if start_ms <= plausible_until_ms() {
            self.start_ms = start_ms;
            self.recent_ms = start_ms;
        }
    }

    /// Records that the source has delivered the rows before `offset`, and has `lag` more.
    pub(super) fn on_read_until(&mut self, offset: u64, lag: Option<u64>, now: Instant) {
        // The offset decreases if the log was truncated or re-created, and the known end is then obsolete.
        if offset > self.known_end || offset < self.position.offset {
            self.known_end = offset.saturating_add(lag.unwrap_or(0));
            self.written_by = now;
        }
    }

    /// See [`CatchUp::on_rows`].
    pub(super) fn count_backlog(&mut self, rows: u64, lag: Option<u64>) {
        self.catch_up.on_rows(rows, lag, self.supply == Supply::Backlog);
    }

    pub(super) fn on_rows(&mut self, now: Instant) {
        self.timer.restart(now);
        if self.supply != Supply::Backlog {
            self.supply = Supply::Empty;
        }
    }

    pub(super) fn set_recent(&mut self, recent_ms: i64, is_suspect: bool) {
        self.recent_ms = recent_ms;
        self.is_suspect = is_suspect;
    }

    pub(super) fn set_supply(&mut self, supply: Supply, now: Instant) {
        self.supply = supply;
        if matches!(supply, Supply::Empty | Supply::Deleted) {
            self.catch_up = CatchUp::Done;
        }
        self.set_paused(self.is_paused, now);
    }

    pub(super) fn set_paused(&mut self, is_paused: bool, now: Instant) {
        self.is_paused = is_paused;
        self.timer.set_stopped(is_paused || self.supply == Supply::Backlog, now);
    }
}
