//! Collects the input of a keyed operator into mini-batches, so that it emits fewer updates and loads spilled keys less often.
//!
//! An operator emits the net change of each key once per batch. By default, a subtask collects rows for at most as long as
//! its previous batch has taken. A subtask that is mostly idle therefore delays no row, whereas one with a backlog gets
//! batches as large as debloating permits. While a source is [behind](crate::runtime::backlogs), rows also wait for as long as
//! it has been behind, and so do the changes of a join.
//!
//! Invariant: a watermark may fall behind later rows, and the rows of a join's inputs may pass each other. No other work
//! changes its order.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_operators::element::{Batch, Watermark};
use weir_types::debloat::DebloatTarget;
use weir_types::graph::{AggregateFunction, AggregateSpec, JobGraph, MiniBatching, Operator, OperatorSpec};

use super::Work;
use super::merge_trial::{MergeTrial, RowCounts};
use super::postponement::Postponement;
use crate::ConnectorFactory;
use crate::batch_size::BatchSizer;
use crate::runtime::backlogs::{Backlogs, UpstreamBacklogs};
use crate::runtime::exchange::BatchLimits;
use crate::runtime::input_gate::have_same_types;
use crate::runtime::memory::MemoryBudget;
use crate::runtime::spill::Reloads;

const ROWS_MAX: usize = 128 << 10;
const BYTES_MAX: u64 = 16 << 20;
/// A mini-batch may use one part in this many of the TaskManager's memory.
const MEMORY_PARTS: u64 = 64;
/// A batch that takes less time is not worth a timer.
const COST_MIN: Duration = Duration::from_millis(1);
/// A source that has been behind for less time may only be opening a small file.
const BACKLOG_MIN: Duration = Duration::from_millis(20);
/// The longest wait of rows whose results are visible at once.
const VISIBLE_WAIT_MAX: Duration = Duration::from_millis(200);
/// The longest wait of rows for which large keys are reloaded, unless they are [postponed](super::postponement).
const RELOAD_WAIT_MAX: Duration = Duration::from_secs(5);
/// The wait of rows whose results become visible only with a checkpoint, and the longest wait during a backlog.
const INVISIBLE_WAIT: Duration = Duration::from_secs(1);

/// The time for which rows are collected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    /// Only if the operator reloads large keys, or during a backlog.
    Never,
    AfterWork,
    Always(Duration),
}

/// The rows that a subtask has received and not queued as work.
pub(super) struct MiniBatcher {
    wait: Wait,
    /// Present if rows wait during a backlog.
    backlogs: Option<UpstreamBacklogs>,
    /// The number of rows that the job has requested.
    fixed_rows: Option<usize>,
    /// Present if mini-batches are worth their cost only if they reduce the number of changes.
    trial: Option<MergeTrial>,
    /// Whether a batch has reached half of the largest size since the trial last observed the operator.
    was_large: bool,
    sizer: BatchSizer,
    memory: Arc<MemoryBudget>,
    /// At most one batch for each input.
    open: Vec<OpenBatch>,
    /// The rows that have left `open` for the disk. It is absent if the operator has several inputs.
    postponement: Option<Postponement>,
    /// The time at which the open or postponed batches are due. `None` if there are none.
    deadline: Option<Instant>,
    /// The watermark that waits for the open batches.
    watermark: Option<Watermark>,
    /// The rows and the bytes of the last batch, until its cost is known.
    last: Option<(usize, usize)>,
    total_load: Duration,
    /// The load since the last batch was queued, and the time at which it ended.
    cost: Duration,
    worked_until: Instant,
}

struct OpenBatch {
    input: usize,
    passed: Watermark,
    parts: Vec<Batch>,
    rows: usize,
    bytes: usize,
}

impl MiniBatcher {
    pub(super) fn of(
        graph: &JobGraph,
        head: &Operator,
        factory: &dyn ConnectorFactory,
        debloat: DebloatTarget,
        memory: &Arc<MemoryBudget>,
        backlogs: &Arc<Backlogs>,
    ) -> Self {
        let is_prompt = |operator: &Operator| matches!(&operator.spec, OperatorSpec::Sink(sink) if factory.publishes_between_checkpoints(sink));
        // No barrier can interrupt a mini-batch. Unaligned checkpoints are meant for consumers that slow down abruptly, as a function
        // can do too. Their mini-batches therefore only restore the size that debloating has taken from an ordinary batch.
        let is_small = !head.spec.user_functions().is_empty() || graph.options.unaligned_after_ms().is_some();
        let mut rows_max = if is_small { BatchLimits::default().rows } else { ROWS_MAX };
        let uid = head.uid.as_deref().unwrap_or_default();
        let has_ttl = match head.spec {
            OperatorSpec::Join(_) => graph.options.join_ttls_ms(uid) != [None; 2],
            _ => graph.options.state_ttl_ms(uid).is_some(),
        };
        let mut fixed_rows = None;
        let wait = match graph.options.mini_batching() {
            _ if !merges_updates(graph, head) => Wait::Never,
            MiniBatching::Disabled => Wait::Never,
            MiniBatching::Fixed { latency_ms, rows } => {
                // Barriers would wait for the time of all requested rows, so debloating still applies to small mini-batches.
                fixed_rows = (!is_small).then_some(rows);
                rows_max = rows;
                Wait::Always(Duration::from_millis(latency_ms) / stages(graph, head))
            }
            MiniBatching::Automatic if is_small || graph.operators.iter().any(is_prompt) => Wait::AfterWork,
            // State must not expire while a row that would renew it is waiting.
            MiniBatching::Automatic if has_ttl => Wait::AfterWork,
            MiniBatching::Automatic => Wait::Always(INVISIBLE_WAIT),
        };
        let mut batcher = Self::new(wait, fixed_rows, BatchSizer::for_mini_batches(debloat, rows_max), memory);
        let is_automatic = graph.options.mini_batching() == MiniBatching::Automatic;
        if is_automatic && !is_small && !has_ttl && (wait != Wait::Never || nets_changes(head)) {
            batcher.backlogs = Some(UpstreamBacklogs::of(backlogs, graph, head.id));
        }
        if is_automatic && (wait != Wait::Never || batcher.backlogs.is_some()) && !emits_lists(head) {
            let is_join = |operator: &Operator| matches!(operator.spec, OperatorSpec::Join(_));
            batcher.trial = Some(MergeTrial::new(graph.downstream(head.id).into_iter().any(is_join), Instant::now()));
        }
        batcher.postponement.take_if(|_| head.spec.inputs() > 1);
        batcher
    }

    fn new(wait: Wait, fixed_rows: Option<usize>, sizer: BatchSizer, memory: &Arc<MemoryBudget>) -> Self {
        Self {
            wait,
            backlogs: None,
            fixed_rows,
            trial: None,
            was_large: false,
            sizer,
            memory: Arc::clone(memory),
            open: Vec::new(),
            postponement: Some(Postponement::default()),
            deadline: None,
            watermark: None,
            last: None,
            total_load: Duration::ZERO,
            cost: Duration::ZERO,
            worked_until: Instant::now(),
        }
    }

    /// Records a time in which the subtask was busy or backpressured.
    pub(super) fn add_load(&mut self, load: Duration, now: Instant) {
        self.total_load += load;
        // Watermarks and barriers of an idle subtask must not add up to a wait.
        if now.saturating_duration_since(self.worked_until) > self.cost + 2 * load {
            self.cost = Duration::ZERO;
        }
        self.cost += load;
        self.worked_until = now;
    }

    /// Records the operator's counts at a time when it has processed all queued work.
    pub(super) fn observe(&mut self, counts: RowCounts, now: Instant) {
        if let Some(trial) = self.trial.as_mut().filter(|_| self.deadline.is_none()) {
            trial.observe(counts, std::mem::take(&mut self.was_large), now);
        }
    }

    /// Returns the time at which [`MiniBatcher::flush`] is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Collects `work` or appends it to `queue`. `reloads` is present if the operator reloads large keys.
    pub(super) fn push(&mut self, work: Work, reloads: Option<Reloads>, now: Instant, queue: &mut VecDeque<Work>) {
        match work {
            Work::Rows { input, batch, passed } => self.push_rows(input, batch, passed, reloads, now, queue),
            Work::Watermark(watermark) if self.deadline.is_some() && watermark != Watermark::MAX => {
                self.watermark = Some(watermark);
            }
            work => {
                self.flush(queue);
                queue.push_back(work);
            }
        }
    }

    fn push_rows(
        &mut self,
        input: usize,
        batch: Batch,
        passed: Watermark,
        reloads: Option<Reloads>,
        now: Instant,
        queue: &mut VecDeque<Work>,
    ) {
        if let Some(postponement) = self.postponement.as_mut().filter(|postponement| postponement.is_active()) {
            if postponement.accepts(&batch, passed) {
                queue.push_back(postponement.add(batch));
                if postponement.is_full() || self.deadline <= Some(now) {
                    self.flush(queue);
                }
                return;
            }
            self.flush(queue);
        }
        let is_suspended = self.trial.as_ref().is_some_and(MergeTrial::lets_rows_pass);
        let may_pass = is_suspended || (self.wait == Wait::Never && self.backlog_wait(now).is_zero());
        if may_pass && reloads.is_none() && self.open.is_empty() {
            self.cost = Duration::ZERO;
            self.last.take_if(|_| is_suspended || self.backlogs.is_some());
            return queue.push_back(Work::Rows { input, batch, passed });
        }
        if let Some((rows, bytes)) = self.last.take() {
            self.sizer.record(rows, bytes, Some(self.total_load), now);
        }
        let fits = |open: &OpenBatch| {
            open.passed == passed && open.parts.iter().take(1).all(|first| have_same_types(first, &batch))
        };
        if self.open.iter().any(|open| open.input == input && !fits(open)) {
            self.flush(queue);
        }
        let deadline = self.deadline.unwrap_or_else(|| self.next_deadline(reloads.is_some(), now));
        self.deadline = Some(deadline);
        let index = self.open.iter().position(|open| open.input == input).unwrap_or_else(|| {
            self.open.push(OpenBatch { input, passed, parts: Vec::new(), rows: 0, bytes: 0 });
            self.open.len() - 1
        });
        let open = &mut self.open[index];
        let bytes = batch.bytes();
        self.memory.add(bytes as u64);
        open.rows += batch.len();
        open.bytes += bytes;
        open.parts.push(batch);
        // Smaller batches would not shorten the time of reloading, so debloating does not apply to it.
        let is_full = match reloads {
            Some(reloads) => open.bytes >= reloads.batch_bytes,
            None => {
                open.rows >= self.fixed_rows.unwrap_or_else(|| self.sizer.size().rows())
                    || open.bytes as u64 >= BYTES_MAX.min(self.memory.limit() / MEMORY_PARTS)
            }
        };
        self.was_large |= open.rows >= ROWS_MAX / 2 || open.bytes as u64 >= BYTES_MAX / 2;
        let is_memory_low = self.memory.used() > self.memory.limit() - self.memory.limit() / MEMORY_PARTS;
        if deadline <= now || is_memory_low {
            self.flush(queue);
        } else if is_full && (self.open.len() == 1 || reloads.is_none()) {
            self.postpone_or_flush(reloads, queue);
        } else if is_full {
            // The rows of the slower input keep waiting, because they load the keys that the faster one has filled.
            let open = self.open.remove(index);
            self.queue(open, queue);
        }
    }

    /// Ends a full mini-batch, or continues it on disk if it has one input and that is worth its cost.
    fn postpone_or_flush(&mut self, reloads: Option<Reloads>, queue: &mut VecDeque<Work>) {
        let (Some(postponement), Some(reloads), [open]) = (&mut self.postponement, reloads, &mut *self.open) else {
            return self.flush(queue);
        };
        if !postponement.begin(reloads, &open.parts[0], open.passed) {
            return self.flush(queue);
        }
        self.memory.sub(open.bytes as u64);
        queue.extend(open.parts.drain(..).map(|batch| postponement.add(batch)));
        self.open.clear();
        self.deadline = self.deadline.max(Some(self.worked_until + self.cost));
    }

    /// Returns the time until which rows are collected, if the first of them arrives now.
    fn next_deadline(&self, is_reloading: bool, now: Instant) -> Instant {
        let wait_max = if is_reloading { RELOAD_WAIT_MAX } else { VISIBLE_WAIT_MAX };
        let after_work = self.worked_until + self.cost.min(wait_max);
        let deadline = match self.wait {
            Wait::Always(wait) if is_reloading => now.checked_add(wait).unwrap_or(now).max(after_work),
            Wait::Always(wait) => now.checked_add(wait).unwrap_or(now),
            Wait::Never | Wait::AfterWork if self.cost < COST_MIN => now,
            Wait::Never | Wait::AfterWork => after_work,
        };
        deadline.max(now + self.backlog_wait(now))
    }

    /// Returns how long rows may wait because a source is behind. A short burst of input causes only a short wait.
    fn backlog_wait(&self, now: Instant) -> Duration {
        let since = self.backlogs.as_ref().and_then(UpstreamBacklogs::since);
        let wait = since.map(|since| now.saturating_duration_since(since).min(INVISIBLE_WAIT));
        wait.filter(|wait| *wait >= BACKLOG_MIN).unwrap_or_default()
    }

    /// Appends the collected work to `queue`.
    pub(super) fn flush(&mut self, queue: &mut VecDeque<Work>) {
        if self.deadline.take().is_none() {
            return;
        }
        std::mem::take(&mut self.open).into_iter().for_each(|open| self.queue(open, queue));
        queue.extend(self.postponement.as_mut().and_then(Postponement::end));
        queue.extend(self.watermark.take().map(Work::Watermark));
        self.cost = Duration::ZERO;
    }

    fn queue(&mut self, OpenBatch { input, passed, mut parts, rows, bytes }: OpenBatch, queue: &mut VecDeque<Work>) {
        self.memory.sub(bytes as u64);
        self.last = Some((rows, bytes));
        let only = if parts.len() == 1 { parts.pop() } else { None };
        queue.push_back(only.map_or(Work::MiniBatch { input, parts, passed }, |batch| Work::Rows {
            input,
            batch,
            passed,
        }));
    }
}

impl Drop for MiniBatcher {
    fn drop(&mut self) {
        self.memory.sub(self.open.iter().map(|open| open.bytes as u64).sum());
    }
}

/// Returns whether one result of an operator can be a long list, so that the number of its changes does not tell their cost.
fn emits_lists(operator: &Operator) -> bool {
    let is_list =
        |call: &AggregateSpec| matches!(call.function, AggregateFunction::ArrayAgg | AggregateFunction::Collect);
    matches!(&operator.spec, OperatorSpec::GroupAggregate(group) if group.aggregates.iter().any(is_list))
}

/// Returns the number of consecutive operators that share the allowed latency with `head`, which must merge updates.
fn stages(graph: &JobGraph, head: &Operator) -> u32 {
    let mut depths = BTreeMap::new();
    for operator in &graph.operators {
        let before = graph.inputs(operator.id).filter_map(|edge| depths.get(&edge.from).copied()).max();
        depths.insert(operator.id, before.unwrap_or(0) + u32::from(merges_updates(graph, operator)));
    }
    let later = graph.downstream(head.id).into_iter().chain([head]);
    later.filter_map(|operator| depths.get(&operator.id).copied()).fold(1, u32::max)
}

/// Returns whether an operator is a join that skips the rows which their own batch retracts.
fn nets_changes(operator: &Operator) -> bool {
    matches!(&operator.spec, OperatorSpec::Join(join) if join.bounds.is_none() && join.inputs.iter().any(|it| it.retracting))
}

/// Returns whether an operator emits the net change of each key for a batch.
fn merges_updates(graph: &JobGraph, operator: &Operator) -> bool {
    let has_updates = || !graph.changelog(operator.id).is_inserts();
    match &operator.spec {
        OperatorSpec::GroupAggregate(group) => group.window_end.is_none() && has_updates(),
        OperatorSpec::Rank(rank) => rank.window_end.is_none() && has_updates(),
        OperatorSpec::Over(_) => has_updates(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use weir_types::graph::{Exchange, GroupAggregateSpec};
    use weir_types::ids::SubtaskIndex;

    use super::*;
    use crate::fixtures::{batch, edge, graph, sink, source};
    use crate::runtime::backlogs::BacklogReporter;
    use crate::testing::TestConnectors;

    const MILLISECOND: Duration = Duration::from_millis(1);

    struct Subject {
        batcher: MiniBatcher,
        queue: VecDeque<Work>,
        now: Instant,
        reloads: Option<Reloads>,
    }

    impl Subject {
        fn new(wait: Wait, fixed_rows: Option<usize>) -> Self {
            let sizer = BatchSizer::for_mini_batches(DebloatTarget::OFF, ROWS_MAX);
            let batcher = MiniBatcher::new(wait, fixed_rows, sizer, &MemoryBudget::new(1 << 30));
            Self { batcher, queue: VecDeque::new(), now: Instant::now(), reloads: None }
        }

        /// Returns the work that is queued as a result.
        fn push(&mut self, work: Work) -> Vec<String> {
            self.batcher.push(work, self.reloads, self.now, &mut self.queue);
            let name = |work| match work {
                Work::Rows { batch, .. } => format!("{} rows", batch.len()),
                Work::MiniBatch { parts, .. } => format!("{} parts", parts.len()),
                Work::Watermark(watermark) => format!("watermark {}", watermark.0),
                Work::Postpone(_) => "postpone".to_owned(),
                Work::Postponed(_) => "postponed".to_owned(),
                other => format!("{other:?}"),
            };
            self.queue.drain(..).map(name).collect()
        }

        fn push_row(&mut self, passed: i64) -> Vec<String> {
            self.push(Work::Rows { input: 0, batch: batch(&[(1, 1)]), passed: Watermark(passed) })
        }
    }

    #[test]
    fn rows_wait_only_as_long_after_a_batch_as_that_batch_has_taken() {
        let mut subject = Subject::new(Wait::AfterWork, None);
        assert_eq!(subject.push_row(0), ["1 rows"]);
        subject.batcher.add_load(10 * MILLISECOND, subject.now);
        subject.now += 10 * MILLISECOND;
        assert_eq!(subject.push_row(0), ["1 rows"]);

        subject.batcher.add_load(10 * MILLISECOND, subject.now);
        subject.now += 4 * MILLISECOND;
        assert!(subject.push_row(0).is_empty());
        assert_eq!(subject.batcher.deadline(), Some(subject.now + 6 * MILLISECOND));
        subject.now += 6 * MILLISECOND;
        assert_eq!(subject.push_row(0), ["2 parts"]);
    }

    /// Returns a source that feeds aggregations, each from the operator with the given id.
    fn aggregations(inputs: &[u32]) -> JobGraph {
        let spec = OperatorSpec::GroupAggregate(GroupAggregateSpec {
            keys: vec![0],
            aggregates: Vec::new(),
            retracting: true,
            update_before: true,
            window_end: None,
            emits_early: false,
            combined: false,
        });
        let mut operators = vec![source(0, "in", None)];
        let mut edges = Vec::new();
        for (&from, id) in inputs.iter().zip(1..) {
            operators.push(Operator { spec: spec.clone(), ..sink(id, "groups") });
            edges.push(edge(from, id, Exchange::Hash { keys: vec![0] }));
        }
        graph(operators, edges, 1)
    }

    fn batcher_of(graph: &JobGraph, operator: usize) -> MiniBatcher {
        let memory = MemoryBudget::new(1 << 30);
        let head = &graph.operators[operator];
        MiniBatcher::of(graph, head, &TestConnectors::default(), DebloatTarget::OFF, &memory, &Arc::default())
    }

    #[test]
    fn rows_wait_for_as_long_as_their_source_has_been_behind() {
        let graph = aggregations(&[0]);
        let backlogs = Arc::default();
        let reporter = |operator: usize| BacklogReporter::new(&backlogs, graph.operators[operator].id, SubtaskIndex(0));
        for wait in [Wait::AfterWork, Wait::Never] {
            let mut subject = Subject::new(wait, None);
            subject.batcher.backlogs = Some(UpstreamBacklogs::of(&backlogs, &graph, graph.operators[1].id));
            let mut unrelated = reporter(1);
            unrelated.report(true, subject.now);
            subject.now += 100 * MILLISECOND;
            let mut source = reporter(0);
            source.report(true, subject.now);
            subject.now += 10 * MILLISECOND;
            assert_eq!(subject.push_row(0), ["1 rows"]);
            for (elapsed, expected) in [(40, 50), (50, 100), (5000, 1000)] {
                subject.now += elapsed * MILLISECOND;
                source.report(true, subject.now);
                assert!(subject.push_row(0).is_empty());
                assert_eq!(subject.batcher.deadline(), Some(subject.now + expected * MILLISECOND));
                assert_eq!(subject.push(Work::Idle), ["1 rows", "Idle"]);
            }
            source.report(false, subject.now);
            assert_eq!(subject.push_row(0), ["1 rows"]);
        }
    }

    #[test]
    fn consecutive_operators_share_the_allowed_latency() {
        let mut graph = aggregations(&[0, 1, 2, 0]);
        graph.options.set_mini_batching(MiniBatching::Fixed { latency_ms: 3000, rows: 100 });
        let waits = [1, 2, 3, 4].map(|operator| batcher_of(&graph, operator).wait);
        assert_eq!(waits, [1, 1, 1, 3].map(|seconds| Wait::Always(Duration::from_secs(seconds))));
    }

    #[test]
    fn with_unaligned_checkpoints_the_requested_size_is_a_maximum() {
        let mut graph = aggregations(&[0]);
        graph.options.set_mini_batching(MiniBatching::Fixed { latency_ms: 3000, rows: 100 });
        assert_eq!(batcher_of(&graph, 1).fixed_rows, Some(100));
        graph.options.set_unaligned_after_ms(0);
        let batcher = batcher_of(&graph, 1);
        assert_eq!((batcher.fixed_rows, batcher.sizer.size().rows()), (None, 100));
    }

    #[test]
    fn with_unaligned_checkpoints_a_busy_operator_collects_the_rows_of_one_ordinary_batch() {
        let mut graph = aggregations(&[0]);
        graph.options.set_unaligned_after_ms(0);
        let mut subject = Subject { batcher: batcher_of(&graph, 1), ..Subject::new(Wait::Never, None) };
        assert_eq!(subject.push_row(0), ["1 rows"]);

        subject.batcher.add_load(100 * MILLISECOND, subject.now);
        let half = vec![(1, 1); BatchLimits::default().rows / 2];
        let rows = || Work::Rows { input: 0, batch: batch(&half), passed: Watermark(0) };
        assert!(subject.push(rows()).is_empty());
        assert_eq!(subject.push(rows()), ["2 parts"]);
    }

    #[test]
    fn only_a_large_mini_batch_is_followed_by_a_trial_without_mini_batches() {
        for (rows, is_tried) in [(64, false), (BatchLimits::default().rows, false), (ROWS_MAX, true)] {
            let mut subject = Subject::new(Wait::Always(INVISIBLE_WAIT), Some(rows));
            subject.batcher.trial = Some(MergeTrial::new(false, subject.now));
            subject.push(Work::Rows { input: 0, batch: batch(&vec![(1, 1); rows]), passed: Watermark(0) });
            subject.batcher.observe(RowCounts { input: rows as u64, output: 1 }, subject.now);
            assert_eq!(subject.push_row(0).len(), usize::from(is_tried), "{rows}");
        }
    }

    #[test]
    fn only_watermarks_fall_behind_rows() {
        let mut subject = Subject::new(Wait::Always(INVISIBLE_WAIT), Some(3));
        assert!(subject.push_row(0).is_empty());
        assert!(subject.push(Work::Watermark(Watermark(5))).is_empty());
        assert!(subject.push_row(0).is_empty());
        assert!(subject.push(Work::Watermark(Watermark(6))).is_empty());
        assert_eq!(subject.push_row(0), ["3 parts", "watermark 6"]);

        assert!(subject.push_row(0).is_empty());
        assert_eq!(subject.push_row(7), ["1 rows"]);
        assert_eq!(subject.push(Work::End), ["1 rows", "End"]);
        assert_eq!(subject.batcher.memory.used(), 0);
    }

    #[test]
    fn rows_are_postponed_until_they_are_as_large_as_the_last_load() {
        let row_bytes = batch(&[(1, 1)]).bytes();
        let late_row = Work::Rows { input: 0, batch: batch(&[(1, 1)]), passed: Watermark(7) };
        for (last, expected) in [
            (
                Work::Rows { input: 0, batch: batch(&[(1, 1)]), passed: Watermark(0) },
                vec!["postpone", "postponed", "watermark 5"],
            ),
            (late_row, vec!["postponed", "watermark 5", "1 rows"]),
            (Work::Idle, vec!["postponed", "watermark 5", "Idle"]),
        ] {
            let mut subject = Subject::new(Wait::Never, None);
            let loaded_bytes = 7 * row_bytes as u64;
            subject.reloads = Some(Reloads { batch_bytes: 2 * row_bytes, loaded_bytes, postponed_bytes_max: u64::MAX });
            subject.batcher.add_load(2 * RELOAD_WAIT_MAX, subject.now);
            assert!(subject.push_row(0).is_empty());
            assert_eq!(subject.push_row(0), ["postpone"; 2]);
            assert_eq!(subject.batcher.deadline(), Some(subject.now + 2 * RELOAD_WAIT_MAX));
            assert!(subject.push(Work::Watermark(Watermark(5))).is_empty());
            (0..4).for_each(|_| assert_eq!(subject.push_row(0), ["postpone"]));
            assert_eq!(subject.push(last), expected);

            // These rows have loaded nothing, so the next ones stay in memory.
            subject.batcher.add_load(100 * MILLISECOND, subject.now);
            assert!(subject.push_row(0).is_empty());
            assert_eq!(subject.push_row(0), ["2 parts"]);
            assert_eq!(subject.batcher.memory.used(), 0);
        }
    }

    #[test]
    fn the_slower_input_and_the_watermark_wait_while_the_faster_input_fills_batches() {
        let mut subject = Subject::new(Wait::Never, None);
        subject.batcher.add_load(100 * MILLISECOND, subject.now);
        let Subject { batcher, queue, now, .. } = &mut subject;
        let rows = |input| Work::Rows { input, batch: batch(&[(1, 1)]), passed: Watermark::MIN };
        let two_rows =
            Some(Reloads { batch_bytes: 2 * batch(&[(1, 1)]).bytes(), loaded_bytes: 0, postponed_bytes_max: 0 });
        for work in [rows(1), rows(0), Work::Watermark(Watermark(5)), rows(0), rows(0), rows(0), rows(0)] {
            batcher.push(work, two_rows, *now, queue);
        }
        assert!(queue.iter().all(|work| matches!(work, Work::MiniBatch { input: 0, .. })));
        assert_eq!(batcher.deadline(), Some(*now + 100 * MILLISECOND));
        assert_eq!(subject.push(Work::End), ["2 parts", "2 parts", "1 rows", "1 rows", "watermark 5", "End"]);
        assert_eq!(subject.batcher.memory.used(), 0);
    }
}
