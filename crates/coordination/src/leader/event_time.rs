//! Combines the event times that a job's source subtasks report, and answers each report.
//!
//! Invariants:
//!
//! - The watermark of a table never passes a split that has been assigned and is not finished. It is unknown until the
//!   reports account for every assigned split.
//! - A request to check for new partitions is confirmed only by a check that began after it, and only once every
//!   assigned split holds back the watermark of its subtask.
//! - A subtask that has stopped reporting does not pause the others. If it is or may be idle, it holds back their
//!   watermarks, because its partitions may have received records.
//!
//! Nothing here is replicated, because subtasks repeat their reports.

use std::collections::BTreeMap;

use weir_types::control::ToTaskManager;
use weir_types::event_time::{
    Alignment, PeerTime, SourcePeers, SourceReport, SourceTime, SourceUpdate, idle_timeout_ms,
};
use weir_types::ids::{Attempt, JobId, OperatorId, OperatorUid, SubtaskId, TaskManagerId};
use weir_types::time::Millis;

use super::Core;
use super::discovery::Discovery;
use super::partition_checks::PartitionChecks;
use super::turn::Turn;
use crate::metadata::JobRecord;

/// Alignment ignores a subtask whose last report is older than this.
const REPORT_LIFETIME_MS: u64 = 10_000;
/// The age that is assumed for the confirmation of a subtask that has not reported to this leader.
const UNKNOWN_IDLE_AGE_MS: u64 = 24 * 60 * 60 * 1_000;
/// The shortest interval at which an idle table is checked for new splits on behalf of another table.
const CHECK_INTERVAL_MIN_MS: u64 = 1_000;

/// The latest reports of the source subtasks of one attempt.
#[derive(Debug, Default)]
pub(super) struct SourceTimes {
    attempt: Option<Attempt>,
    tables: BTreeMap<OperatorId, TableReports>,
    peers: BTreeMap<OperatorId, SourcePeers>,
    /// The latest request of each subtask to check for new partitions.
    requests: BTreeMap<SubtaskId, DiscoveryRequest>,
    pub(super) checks: PartitionChecks,
}

/// A subtask's request to check its table for new partitions.
#[derive(Debug)]
struct DiscoveryRequest {
    number: u64,
    arrived_at: Millis,
    task_manager: TaskManagerId,
    is_confirmed: bool,
}

/// The latest reports of the subtasks of one source.
#[derive(Debug)]
struct TableReports {
    /// The report of each subtask, and when it arrived.
    subtasks: Vec<(SourceTime, Millis)>,
    /// When a subtask last reported that it had received or finished a split.
    active_at: Millis,
}

impl Core {
    pub(super) fn on_source_report(&mut self, turn: &mut Turn<'_>, from: &TaskManagerId, report: SourceReport) {
        let SourceReport { subtask, time } = report;
        let Some(record) = turn.job(&subtask.job).filter(|record| record.attempt == subtask.attempt) else { return };
        let Some(live) = self.jobs.get_mut(&subtask.job) else { return };
        if live.source_times.record(record, from, &subtask, time, turn.now.clock).is_some() {
            self.answer_source(turn, from, subtask);
        }
    }

    /// Answers the subtasks again whose watermarks wait for a check for new partitions.
    pub(super) fn answer_discovery_requests(&mut self, turn: &mut Turn<'_>, job: &JobId) {
        let requests = self.jobs.get(job).into_iter().flat_map(|live| &live.source_times.requests);
        let waiting = requests.filter(|(_, request)| !request.is_confirmed);
        let waiting: Vec<_> =
            waiting.map(|(subtask, request)| (request.task_manager.clone(), subtask.clone())).collect();
        for (task_manager, subtask) in waiting {
            self.answer_source(turn, &task_manager, subtask);
        }
    }

    fn answer_source(&mut self, turn: &mut Turn<'_>, to: &TaskManagerId, subtask: SubtaskId) {
        let Some(record) = turn.job(&subtask.job).filter(|record| record.attempt == subtask.attempt) else { return };
        let Some(live) = self.jobs.get_mut(&subtask.job) else { return };
        let times = &mut live.source_times;
        let Some(mut peers) = times.answer(record, &mut live.discovery, &subtask, turn.now.clock) else { return };
        // Discovery pauses while the job runs on another release, and event time must not pause with it.
        let needs_check = !self.scheduler.is_on_other_release(&subtask.job);
        peers.discovery_confirmed = times.confirmed_request(record, &subtask, needs_check).unwrap_or(0);
        let update = SourceUpdate { term: turn.term, subtask, peers };
        self.sessions.send(turn, to, ToTaskManager::SourceUpdate(update));
    }
}

impl SourceTimes {
    fn of(job: &JobRecord, now: Millis) -> Self {
        let tables = job.sources.iter().map(|source| {
            let id = OperatorId(source.chain.0);
            let reports = TableReports::new(source.parallelism.get() as usize, now);
            (id, if idle_timeout_ms(&job.graph, id) > 0 { reports.possibly_idle() } else { reports })
        });
        Self { attempt: Some(job.attempt), tables: tables.collect(), ..Self::default() }
    }

    /// Records a report. Returns `None` if the job has no such source subtask.
    fn record(
        &mut self,
        job: &JobRecord,
        from: &TaskManagerId,
        subtask: &SubtaskId,
        time: SourceTime,
        now: Millis,
    ) -> Option<()> {
        if self.attempt != Some(job.attempt) {
            *self = Self::of(job, now);
        }
        self.tables.get_mut(&OperatorId(subtask.chain.0))?.record(subtask.index.0 as usize, time, now)?;
        let number = time.discovery_request;
        if number != self.requests.get(subtask).map_or(0, |request| request.number) {
            let request = DiscoveryRequest { number, arrived_at: now, task_manager: from.clone(), is_confirmed: false };
            self.requests.insert(subtask.clone(), request);
        }
        Some(())
    }

    /// Returns the checks of an attempt, unless the reports are those of another one.
    pub(super) fn checks_of(&mut self, attempt: Attempt) -> Option<&mut PartitionChecks> {
        (self.attempt == Some(attempt)).then_some(&mut self.checks)
    }

    /// Returns the number of a subtask's request if it is confirmed.
    fn confirmed_request(&mut self, job: &JobRecord, subtask: &SubtaskId, needs_check: bool) -> Option<u64> {
        let DiscoveryRequest { number, arrived_at, is_confirmed, .. } = *self.requests.get(subtask)?;
        let uid = job.graph.operator(OperatorId(subtask.chain.0))?.uid.as_ref()?;
        let is_confirmed = is_confirmed || !needs_check || self.reads_all_partitions(job, uid, arrived_at);
        self.requests.get_mut(subtask)?.is_confirmed = is_confirmed;
        is_confirmed.then_some(number)
    }

    /// Returns whether a source reads every partition that its table had at some time after `since`. If that is not known,
    /// a check is scheduled. A table of files has no partitions.
    pub(super) fn reads_all_partitions(&mut self, job: &JobRecord, uid: &OperatorUid, since: Millis) -> bool {
        let source = job.sources.iter().find(|source| source.uid == *uid);
        let Some(table) = source.and_then(|source| self.tables.get(&OperatorId(source.chain.0))) else { return true };
        !table.times().any(|time| time.has_endless_split)
            || (self.checks.confirm(uid, since, table.present_splits()) && table.covers(assigned_splits(job, uid)))
    }

    /// Returns the event time of a subtask's peers, according to the latest reports.
    fn answer(
        &mut self,
        job: &JobRecord,
        discovery: &mut Discovery,
        subtask: &SubtaskId,
        now: Millis,
    ) -> Option<PeerTime> {
        let source = job.graph.operator(OperatorId(subtask.chain.0))?;
        let uid = source.uid.as_ref()?;
        let index = subtask.index.0 as usize;
        let table = self.tables.get(&source.id)?;
        let (time, _) = *table.subtasks.get(index)?;
        let mut answer = PeerTime { table_splits: table.present_splits(), ..PeerTime::default() };
        if time.unfinished_ms.is_none() {
            let assigned = assigned_splits(job, uid);
            let timeout_ms = idle_timeout_ms(&job.graph, source.id);
            answer.table_ms = table.watermark_ms(assigned);
            // A subtask that lists its own files does so once more before it uses the permission to become idle.
            let lists_itself = job.sources.iter().any(|source| source.uid == *uid && source.has_listing_split());
            let found_nothing_at = if lists_itself { Some(now) } else { discovery.found_nothing_at(uid, now) };
            // A split that never ends holds back the watermark on behalf of the whole table.
            answer.may_idle = table.times().any(|time| time.has_endless_split)
                || table.is_idle(assigned, timeout_ms, found_nothing_at);
        }
        let peers = self.peers.entry(source.id).or_insert_with(|| SourcePeers::of(&job.graph, source));
        let slowest = |id: &OperatorId| {
            self.tables.get(id)?.slowest_ms(peers.alignment, (*id == source.id).then_some(index), now)
        };
        answer.slowest_ms = peers.aligned_with.iter().filter_map(slowest).min();
        for other in job.sources.iter().filter(|other| peers.merged_with.contains(&OperatorId(other.chain.0))) {
            let id = OperatorId(other.chain.0);
            let table = self.tables.get(&id)?;
            answer.has_several_splits |= other.splits.len() > 1 || other.has_listing_split();
            answer.idle_age_ms = answer.idle_age_ms.max(table.idle_age_ms(now));
            if time.idle_age_ms.is_some() {
                let waiting = table.times().filter(|time| time.awaits_confirmation);
                let intervals = waiting.map(|time| check_interval_ms(time, idle_timeout_ms(&job.graph, source.id)));
                answer.listing_interval_ms = intervals.chain(answer.listing_interval_ms).min();
            }
            // An idle table has no watermark that would wait for new splits, so the other tables wait instead.
            let timeout_ms = idle_timeout_ms(&job.graph, id);
            let is_idle = timeout_ms > 0 && table.times().all(|time| time.emitted_ms.is_none());
            let Some(mut checked_at) = discovery.last_empty_at(&other.uid).filter(|_| is_idle) else { continue };
            if table.times().any(|time| time.has_endless_split) {
                checked_at = self.checks.completed_at(&other.uid).unwrap_or_default();
                if time.awaits_confirmation {
                    self.checks.confirm(&other.uid, Millis(now.0.saturating_sub(CHECK_INTERVAL_MIN_MS)), u64::MAX);
                }
            } else if time.awaits_confirmation {
                discovery.check_within(&other.uid, check_interval_ms(&time, timeout_ms), now);
            }
            answer.idle_age_ms = answer.idle_age_ms.max(Some(now.since(checked_at)));
        }
        Some(answer)
    }
}

/// Returns how often an idle table with the timeout `timeout_ms` is checked for files while a subtask waits for it.
fn check_interval_ms(waiting: &SourceTime, timeout_ms: u64) -> u64 {
    // A backlog fills the state quickly while the watermark waits.
    if waiting.backlog_ms.is_some() { CHECK_INTERVAL_MIN_MS } else { timeout_ms.max(CHECK_INTERVAL_MIN_MS) }
}

fn assigned_splits(job: &JobRecord, source: &OperatorUid) -> u64 {
    job.splits.iter().filter(|split| split.uid == *source).count() as u64
}

impl TableReports {
    fn new(subtasks: usize, now: Millis) -> Self {
        let unknown = Some(i64::MIN);
        let time =
            SourceTime { emitted_ms: unknown, backlog_ms: unknown, unfinished_ms: unknown, ..SourceTime::default() };
        Self { subtasks: vec![(time, now); subtasks], active_at: now }
    }

    /// Treats the subtasks as idle until they report, because they may have become so under an earlier leader.
    fn possibly_idle(mut self) -> Self {
        self.subtasks.iter_mut().for_each(|(time, _)| time.idle_age_ms = Some(UNKNOWN_IDLE_AGE_MS));
        self
    }

    fn record(&mut self, index: usize, time: SourceTime, now: Millis) -> Option<()> {
        let (previous, _) = std::mem::replace(self.subtasks.get_mut(index)?, (time, now));
        if previous.unfinished_ms.is_some() || previous.splits != time.splits {
            self.active_at = now;
        }
        Some(())
    }

    fn times(&self) -> impl Iterator<Item = &SourceTime> {
        self.subtasks.iter().map(|(time, _)| time)
    }

    fn splits(&self) -> u64 {
        self.times().map(|time| time.splits).fold(0, u64::saturating_add)
    }

    fn present_splits(&self) -> u64 {
        self.times().map(|time| time.splits.saturating_sub(time.absent_splits)).fold(0, u64::saturating_add)
    }

    fn covers(&self, assigned: u64) -> bool {
        self.splits() >= assigned
    }

    /// Returns the lowest watermark of the unfinished splits, or else the greatest of the finished ones.
    fn watermark_ms(&self, assigned: u64) -> Option<i64> {
        if !self.covers(assigned) {
            return None;
        }
        let unfinished = self.times().filter_map(|time| time.unfinished_ms).min();
        unfinished.or_else(|| self.times().filter_map(|time| time.finished_ms).max())
    }

    /// Returns whether all splits are finished, and a search that began after the idle timeout has found no new ones.
    fn is_idle(&self, assigned: u64, timeout_ms: u64, found_nothing_at: Option<Millis>) -> bool {
        timeout_ms > 0
            && self.covers(assigned)
            && self.times().all(|time| time.unfinished_ms.is_none())
            && found_nothing_at.is_some_and(|at| at.since(self.active_at) >= timeout_ms)
    }

    /// Returns the age of the oldest confirmation by which a subtask is idle.
    fn idle_age_ms(&self, now: Millis) -> Option<u64> {
        self.subtasks.iter().filter_map(|(time, at)| Some(time.idle_age_ms?.saturating_add(now.since(*at)))).max()
    }

    fn slowest_ms(&self, alignment: Alignment, except: Option<usize>, now: Millis) -> Option<i64> {
        let others = self.subtasks.iter().enumerate().filter(|(index, _)| Some(*index) != except);
        let recent = others.map(|(_, report)| report).filter(|(_, at)| now.since(*at) < REPORT_LIFETIME_MS);
        let times = recent.filter_map(|(time, _)| match alignment {
            Alignment::Off => None,
            Alignment::Backlog => time.backlog_ms,
            Alignment::MaxDrift(_) => time.emitted_ms,
        });
        times.min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finished(splits: u64, ms: i64) -> SourceTime {
        SourceTime { splits, finished_ms: Some(ms), ..SourceTime::default() }
    }

    #[test]
    fn the_watermark_of_a_table_waits_for_every_assigned_split() {
        let mut table = TableReports::new(2, Millis(0));
        table.record(0, finished(1, 90), Millis(0));
        assert_eq!(table.watermark_ms(2), None);
        table.record(1, SourceTime { splits: 1, unfinished_ms: Some(20), ..SourceTime::default() }, Millis(0));
        assert_eq!(table.watermark_ms(2), Some(20));
        table.record(1, finished(1, 50), Millis(0));
        assert_eq!([2, 3].map(|assigned| table.watermark_ms(assigned)), [Some(90), None]);
    }

    #[test]
    fn a_table_is_idle_only_after_a_search_that_began_after_the_timeout() {
        let mut table = TableReports::new(1, Millis(0));
        table.record(0, finished(1, 90), Millis(50));
        table.record(0, finished(1, 90), Millis(140));
        let searches = [None, Some(Millis(149)), Some(Millis(150))];
        assert_eq!(searches.map(|at| table.is_idle(1, 100, at)), [false, false, true]);
        assert!(!table.is_idle(1, 0, Some(Millis(150))), "the job has no idle timeout");
        assert!(!table.is_idle(2, 100, Some(Millis(150))), "a split is on its way");
    }

    #[test]
    fn the_confirmation_of_an_idle_subtask_ages_until_its_next_report() {
        let mut table = TableReports::new(2, Millis(0));
        assert_eq!(table.idle_age_ms(Millis(5)), None);
        table.record(0, SourceTime { idle_age_ms: Some(30), ..SourceTime::default() }, Millis(0));
        table.record(1, SourceTime { idle_age_ms: Some(10), ..SourceTime::default() }, Millis(50));
        let ages = [60, REPORT_LIFETIME_MS, REPORT_LIFETIME_MS + 50].map(|now| table.idle_age_ms(Millis(now)));
        assert_eq!(ages, [Some(90), Some(REPORT_LIFETIME_MS + 30), Some(REPORT_LIFETIME_MS + 80)]);

        let mut table = TableReports::new(2, Millis(0)).possibly_idle();
        let ages =
            [0, 1].map(|index| table.record(index, SourceTime::default(), Millis(0)).and(table.idle_age_ms(Millis(0))));
        assert_eq!(ages, [Some(UNKNOWN_IDLE_AGE_MS), None]);
    }

    #[test]
    fn alignment_waits_for_other_subtasks_while_they_report() {
        let mut table = TableReports::new(2, Millis(0));
        assert_eq!(table.slowest_ms(Alignment::Backlog, Some(0), Millis(1)), Some(i64::MIN));
        table.record(1, SourceTime { emitted_ms: Some(7), ..SourceTime::default() }, Millis(0));
        assert_eq!(table.slowest_ms(Alignment::Backlog, Some(0), Millis(1)), None);
        assert_eq!(table.slowest_ms(Alignment::MaxDrift(1), Some(0), Millis(1)), Some(7));
        assert_eq!(table.slowest_ms(Alignment::MaxDrift(1), Some(0), Millis(REPORT_LIFETIME_MS)), None);
    }
}
