//! Derives a source subtask's watermark from its splits and its peers, and pauses the splits that are ahead.
//!
//! Invariants:
//!
//! - The watermark is the minimum over the splits that are neither finished nor idle, and it never decreases. When the
//!   last split becomes idle, it advances to the greatest split watermark, as in the input gate. Results therefore do
//!   not depend on how splits are assigned to subtasks.
//! - A subtask that waits for new splits emits the watermark of its whole table. It becomes idle only with the
//!   JobManager's permission, because its table must keep holding back the other inputs of a join or a union.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use weir_operators::element::Watermark;
use weir_types::event_time::{Alignment, PeerTime, SourceTime};

use super::SourceReader;
use super::alignment::BACKLOG_RECORDS_MIN;
use super::discovery_guard::DiscoveryGuard;
use super::files::Files;
use super::idle_guard::WRITE_SKEW;
use super::idleness::CHECK_INTERVAL;
use super::peers::PeerLink;
use super::responsiveness::ResponseMonitor;
use super::split::Split;
use crate::runtime::plausibility::{limited_by_idle, plausible_until_ms};
use crate::runtime::subtask::Work;

/// The event time of a subtask's splits, taken together.
#[derive(Debug, Default)]
pub(super) struct TimeSummary {
    /// The lowest watermark of the splits that hold back event time.
    awaited_ms: Option<i64>,
    /// The greatest watermark of the idle splits.
    idle_ms: Option<i64>,
    /// The greatest watermark of the finished splits.
    finished_ms: Option<i64>,
    /// The time and the index of the split with the oldest backlog.
    oldest: Option<(i64, usize)>,
    /// The oldest confirmation of the idle splits.
    confirmed_at: Option<Instant>,
    /// A time at which all rows that have been read existed.
    written_by: Option<Instant>,
    unfinished: usize,
    absent: u64,
    paused: usize,
}

impl TimeSummary {
    fn add(&mut self, index: usize, split: &Split) {
        let watermark_ms = split.watermark_ms();
        self.confirmed_at = least(self.confirmed_at, split.idle_confirmed_at());
        if split.position.finished {
            self.finished_ms = self.finished_ms.max(Some(watermark_ms));
            return;
        }
        self.unfinished += 1;
        self.absent += u64::from(split.is_absent());
        self.written_by = self.written_by.max(Some(split.written_by));
        if split.is_awaited() {
            self.awaited_ms = least(self.awaited_ms, Some(watermark_ms));
        } else {
            self.idle_ms = self.idle_ms.max(Some(watermark_ms));
        }
        if split.has_backlog(BACKLOG_RECORDS_MIN) {
            self.oldest = least(self.oldest, Some((split.progress_ms(), index)));
        }
    }

    pub(super) fn are_all_paused(&self) -> bool {
        self.paused > 0 && self.paused == self.unfinished
    }
}

fn least<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.into_iter().chain(other).min()
}

impl SourceReader {
    /// Updates the watermark, the paused splits and the files that are read. To be called after every change of a split.
    pub(super) fn advance_event_time(&mut self, now: Instant, work: &mut VecDeque<Work>) {
        self.assign_files(now);
        if self.rules.watermark.is_none() || self.ended {
            return;
        }
        let idle_since = self.idle_age().and_then(|age| Instant::now().checked_sub(age));
        self.summary = TimeSummary {
            awaited_ms: least(self.held.first().map(|_| i64::MIN), self.files.as_ref().and_then(Files::awaited_ms)),
            finished_ms: self.files.as_ref().map(Files::finished_ms),
            ..TimeSummary::default()
        };
        for (index, split) in self.splits.iter_mut().enumerate() {
            if !split.position.finished {
                split.lag = if self.pairing.is_reading(index) { self.source.readable_lag(index) } else { Some(0) };
                split.is_in_write_order = self.source.is_in_write_order(index);
            }
            self.summary.add(index, split);
        }
        let is_idle = |split: &&Split| !split.position.finished && !split.is_awaited() && !split.is_absent();
        for watermark_ms in self.summary.awaited_ms.iter_mut().chain(&mut self.summary.idle_ms) {
            *watermark_ms = limited_by_idle(*watermark_ms, self.splits.iter().filter(is_idle).map(Split::watermark_ms));
        }
        let TimeSummary { awaited_ms, idle_ms, finished_ms, .. } = self.summary;
        let (watermark_ms, is_idle) = match (awaited_ms, idle_ms, &self.rules.peers) {
            (Some(minimum_ms), ..) => (Some(minimum_ms), false),
            (None, Some(greatest_ms), _) => (Some(greatest_ms), true),
            (None, None, _) if !self.is_open => return self.align(now),
            (None, None, None) => (finished_ms, false),
            (None, None, Some(peers)) => {
                let answer = peers.answer(now);
                let limited = self.files.as_mut().map(|files| files.limit(answer, now));
                let (table_ms, may_idle) = limited.unwrap_or((answer.table_ms, answer.may_idle));
                // The table's watermark is not guarded, and a new partition may be assigned to this subtask.
                let table_ms = table_ms.filter(|_| self.discovery_guard.is_none());
                // The idleness of a directory depends on the files of all subtasks, which only the JobManager knows.
                (table_ms, may_idle && (peers.is_current(now) || !self.source.has_finite_splits()))
            }
        };
        // A subtask that stays idle emits nothing, so it has nothing to wait for.
        if !(is_idle && self.idle) {
            if let Some(confirmed_at) = idle_since.filter(|_| self.rules.peers.is_some()) {
                self.activations.push_back(confirmed_at);
                work.push_back(Work::Activation(None));
            }
            self.unguarded = Watermark(watermark_ms.unwrap_or(i64::MIN));
            let watermark_ms = self.idle_limit_ms(now).min(self.discovery_limit_ms(now));
            self.emit_watermark(watermark_ms, work);
            if is_idle && self.unguarded <= self.watermark {
                self.flush(work);
                self.idle = true;
                work.push_back(Work::Idle);
            }
        }
        self.align(now);
    }

    /// Returns the part of the unguarded watermark that cannot pass unread records of an idle split.
    fn idle_limit_ms(&mut self, now: Instant) -> i64 {
        let Some(guard) = &mut self.idle_guard else { return self.unguarded.0 };
        guard.record(self.unguarded.0, now);
        let own = self.summary.confirmed_at.map(|at| at.checked_sub(WRITE_SKEW).unwrap_or(at));
        let peers = self.rules.peers.as_ref().filter(|_| self.rules.may_have_idle_peers);
        guard.confirm(least(own, peers.map(PeerLink::confirmed_until)));
        self.unguarded.0.min(guard.limit_ms())
    }

    /// Returns the part of the unguarded watermark that cannot pass the records of an undiscovered partition.
    fn discovery_limit_ms(&mut self, now: Instant) -> i64 {
        let peers = self.rules.peers.as_ref().filter(|peers| !peers.is_ignored());
        let Some((guard, peers)) = self.discovery_guard.as_mut().zip(peers) else { return self.unguarded.0 };
        if let Some(requested_at) = guard.pending_since().filter(|_| !peers.is_current(now))
            && let Some((splits, counted_at)) = self.source.count_splits()
            && counted_at > requested_at
            && splits <= peers.answer(now).table_splits
        {
            guard.confirm(guard.request());
        }
        guard.limit(self.unguarded.0, self.summary.written_by.unwrap_or(now), now)
    }

    /// Emits the watermark that the guards hold back.
    pub(super) fn release_watermark(&mut self, work: &mut VecDeque<Work>) {
        if self.unguarded > self.watermark {
            self.emit_watermark(self.unguarded.0, work);
        }
    }

    fn emit_watermark(&mut self, watermark_ms: i64, work: &mut VecDeque<Work>) {
        // As in the input gate, even an unchanged or initial watermark signals that this subtask is active again.
        self.watermark_due |= std::mem::take(&mut self.idle) || watermark_ms > self.watermark.0;
        self.watermark = self.watermark.max(Watermark(watermark_ms));
        if self.waiting.is_empty() {
            self.flush(work);
        }
    }

    /// Pauses the splits that are too far ahead, and resumes the others.
    fn align(&mut self, now: Instant) {
        let own_ms = match self.aligner.rule() {
            Alignment::Off => return,
            Alignment::Backlog => self.source_time().backlog_ms,
            Alignment::MaxDrift(_) => self.source_time().emitted_ms,
        };
        let slowest_ms = least(own_ms, self.rules.peers.as_ref().and_then(|peers| peers.answer(now).slowest_ms));
        let is_enabled = self.source.can_pause() && !self.delays_barrier;
        let limit_ms = self.aligner.limit_ms(if is_enabled { slowest_ms } else { None });
        let plausible_ms = plausible_until_ms();
        self.summary.paused = 0;
        for (index, split) in self.splits.iter_mut().enumerate() {
            // Correct rows may follow a wrong timestamp, and a pause would make them late.
            let is_wrong = split.progress_ms() > plausible_ms && limit_ms <= plausible_ms;
            let is_paused = split.is_awaited() && split.progress_ms() > limit_ms && !is_wrong;
            self.summary.paused += usize::from(is_paused);
            if is_paused != split.is_paused() {
                split.set_paused(is_paused, now);
                self.source.set_paused(index, is_paused);
            }
        }
        let oldest = self.summary.oldest.map(|(_, index)| index);
        self.source.prefer(if is_enabled { oldest } else { None });
        self.aligner.expect(oldest.filter(|index| !self.splits[*index].is_paused()), now);
    }

    /// Suspends alignment while a barrier waits for more rows, because the peers may be blocked by that barrier.
    pub(crate) fn set_delays_barrier(&mut self, delays_barrier: bool) {
        if std::mem::replace(&mut self.delays_barrier, delays_barrier) != delays_barrier {
            self.align(Instant::now());
        }
    }

    /// Requests samples of the unread splits from the index `first`, if the source has to choose among several.
    pub(super) fn request_samples(&mut self, first: usize) {
        let stored = self.splits[..self.stored_splits()].iter().enumerate();
        let unfinished = stored.filter(|(_, split)| !split.position.finished);
        if self.aligner.rule() != Alignment::Off && (unfinished.clone().count() > 1 || self.files.is_some()) {
            let unread =
                unfinished.filter(|(index, split)| *index >= first && split.position.event_time_ms() == i64::MIN);
            unread.for_each(|(index, _)| self.source.sample(index));
        }
    }

    /// Returns how long ago the splits of an idle subtask were confirmed to be empty.
    fn idle_age(&self) -> Option<Duration> {
        let age =
            || self.summary.confirmed_at.map(|at| at.elapsed()).max(self.files.as_ref().and_then(Files::unlisted_for));
        self.idle.then(age).flatten()
    }

    fn source_time(&self) -> SourceTime {
        let TimeSummary { awaited_ms, idle_ms, finished_ms, oldest, unfinished, .. } = self.summary;
        let backlog_ms = if self.aligner.is_stalled() { None } else { oldest.map(|(time_ms, _)| time_ms) };
        let idle_age = self.idle_age().max(self.activations.front().map(Instant::elapsed));
        SourceTime {
            // Alignment ignores the guard, which would otherwise limit the speed of a backfill.
            emitted_ms: match self.watermark.max(self.unguarded) {
                _ if self.idle || self.ended => None,
                // As in Flink, a partition that has never had a row does not pause its group.
                Watermark::MIN => backlog_ms,
                Watermark(watermark_ms) => Some(watermark_ms),
            },
            backlog_ms,
            unfinished_ms: awaited_ms.or(idle_ms),
            finished_ms,
            splits: (self.stored_splits() + self.held.len()) as u64 + self.files.as_ref().map_or(0, Files::count),
            absent_splits: self.summary.absent,
            has_endless_split: unfinished > 0 && !self.source.has_finite_splits(),
            idle_age_ms: idle_age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
            awaits_confirmation: self.rules.may_have_idle_peers && self.unguarded > self.watermark,
            discovery_request: self.discovery_guard.as_ref().map_or(0, DiscoveryGuard::request),
        }
    }

    /// Returns when the next report to the JobManager is due.
    pub(crate) fn report_due_at(&self) -> Option<Instant> {
        let follows_table = self.is_open && self.summary.unfinished == 0 && !self.idle;
        Some(self.rules.peers.as_ref()?.due_at(&self.source_time(), follows_table || self.summary.paused > 0))
    }

    /// Returns the report to the JobManager if it is due.
    pub(crate) fn take_report(&mut self, now: Instant) -> Option<SourceTime> {
        if now < self.report_due_at()? {
            return None;
        }
        let time = self.source_time();
        self.rules.peers.as_mut()?.on_sent(time, now);
        Some(time)
    }

    /// Stops holding back the peers for the oldest [`Work::Activation`].
    pub(crate) fn on_activation_acknowledged(&mut self) {
        self.activations.pop_front();
        self.rules.peers.iter_mut().for_each(PeerLink::hasten_report);
    }

    /// Applies the JobManager's answer to a report.
    pub(crate) fn on_peer_time(&mut self, answer: PeerTime, now: Instant, work: &mut VecDeque<Work>) {
        if let Some(peers) = &mut self.rules.peers {
            peers.on_answer(answer, now);
        }
        if let Some(guard) = &mut self.discovery_guard {
            guard.confirm(answer.discovery_confirmed);
        }
        if answer.has_several_splits {
            self.rules.lateness.on_several_splits();
        }
        // Under backpressure, each answer would otherwise add a watermark to the queue.
        if work.is_empty() {
            self.advance_event_time(now, work);
        }
    }

    /// Returns when [`SourceReader::on_timer`] must next be called.
    pub fn deadline(&self) -> Option<Instant> {
        let check_at = self.rules.response_monitor.as_ref().filter(|_| !self.ended).and_then(ResponseMonitor::due_at);
        check_at.into_iter().chain(self.event_time_deadline()).min()
    }

    fn event_time_deadline(&self) -> Option<Instant> {
        self.rules.watermark.as_ref()?;
        let unfinished = self.splits.iter().filter(|split| !split.position.finished);
        let due_at = self.rules.idle_timeout.and_then(|timeout| {
            let due = unfinished.filter_map(|split| split.timer.due_at(timeout));
            due.map(|at| if at <= self.checked_at { self.checked_at + CHECK_INTERVAL } else { at }).min()
        });
        let jump_at = self.splits.iter().filter_map(Split::deadline).min();
        [due_at, jump_at, self.aligner.deadline(), self.next_quiet_check()].into_iter().flatten().min()
    }

    /// Updates the idleness of the splits whose timeout has passed, and detects a stalled backlog.
    pub fn on_timer(&mut self, now: Instant, work: &mut VecDeque<Work>) {
        self.checked_at = now;
        self.aligner.on_timer(now);
        self.follow_clock(now);
        self.check_responsiveness(now);
        let may_jump = self.pairing.may_jump();
        self.splits.iter_mut().for_each(|split| split.on_timer(may_jump, now));
        if let Some(timeout) = self.rules.idle_timeout
            && self.rules.watermark.is_some()
        {
            for (index, split) in self.splits.iter_mut().enumerate() {
                if let Some(due_at) = split.timer.due_at(timeout).filter(|at| *at <= now) {
                    split.timer.check(self.source.confirm_empty(index), due_at, now);
                }
            }
        }
        self.advance_event_time(now, work);
    }

    /// Restarts the idle timeouts, after a time in which the source was not read.
    pub(crate) fn restart_idle_timeouts(&mut self, now: Instant) {
        self.splits.iter_mut().for_each(|split| split.timer.restart(now));
    }

    /// Excludes `waited`, the time for which the reader was blocked, from its timeouts.
    pub fn resume_after(&mut self, waited: Duration) {
        self.aligner.exclude(waited);
        self.splits.iter_mut().for_each(|split| split.timer.exclude(waited));
    }
}
