//! `OVER` aggregation of append-only input in time order. Its results are final and are never retracted.

mod partial;

use std::ops::Range;
use std::task::{Context, Poll, ready};

use arrow::array::{ArrayRef, RecordBatch};
use arrow_schema::{Schema, SchemaRef};
use weir_state::keys::KeyTable;
use weir_state::memory::Memory;
use weir_state::rows::RowTable;
use weir_state::spill::EntryStores;
use weir_state::values::Values;
use weir_state::{Horizon, RestoredRows, Since};
use weir_types::graph::{Frame, GroupAggregateSpec, Output, OverMode, OverSpec};
use weir_types::key_range::KeyRange;
use weir_types::load::ExpiryCounts;
use weir_types::{Error, Result};

use super::accumulators::{FrameAccumulators, FrameMoves};
use super::arrival::ArrivedRows;
use super::float_sums::FloatSummation;
use super::frames::{Calls, add_frames};
use super::gaps::Gaps;
use super::running::{Running, Stretch};
use crate::aggregate::user::UserAggregate;
use crate::element::{Batch, RowOp, Watermark};
use crate::group::{GroupAggregate, PendingRun};
use crate::operator::{Collector, Frozen, Keyed, Operator, Progress, RowTimes, Timing, WaitingRows};
use crate::paged_rows::PagedRows;
use crate::partial_keys::PartialKeys;
use crate::portion::{Portion, Room};
use crate::sorted::list::{Entry, List};
use crate::sorted::{EventTime, Input, Picked, ROWS, RowPlan, Sorted, keep, units_per_ms};
use crate::ttl::StateTtl;

/// How long a key is kept beyond its processing-time frame. Rows get their processing time upstream and may be delayed
/// before they arrive.
const ROW_DELAY_MAX_MS: u64 = 60_000;

/// The `OVER` operator for append-only input in event-time or processing-time order.
#[derive(Debug)]
pub(super) struct Ordered {
    pub(super) output: SchemaRef,
    pub(super) range: KeyRange,
    pub(super) frame: Frame,
    /// The rows that wait for the watermark, and the emitted rows that later frames may still include.
    pub(super) sorted: Sorted,
    /// Whether the operator computes nothing and keeps no row that it has emitted.
    only_sorts: bool,
    /// The number of input columns.
    pub(super) width: usize,
    /// The event-time column, if it is also a key. Stored rows then have a copy of it as their last column.
    pub(super) time_key: Option<usize>,
    pub(super) calls: Calls,
    /// The incremental aggregates, if frames are bounded and all calls can slide.
    pub(super) running: Option<Running>,
    pub(super) gaps: Gaps,
    /// Whether some keys are partial, which must be completed before they expire.
    pub(super) is_expiry_paused: bool,
    /// The cumulative aggregates, if frames start at the first row.
    pub(super) totals: Option<GroupAggregate>,
    /// The user-defined calls, if frames are bounded. The accumulators of a key include all emitted rows that it still has.
    pub(super) accumulators: FrameAccumulators,
    /// The output columns that are known of the rows that wait for workers, and the run of `totals` if there is one.
    pending: Option<(Vec<ArrayRef>, Option<PendingRun>)>,
    /// The batch of the pending rows, if frames are bounded in processing time.
    arrived: Option<ArrivedRows>,
    /// `None` in processing-time mode.
    pub(super) event_time: Option<EventTime>,
}

/// The rows that are due, and the inputs for computing their results.
#[derive(Default)]
struct Due {
    /// The rows to be emitted.
    rows: Vec<u32>,
    /// The step of each row, for cumulative aggregates. See [`GroupAggregate::start_run`].
    steps: Vec<u32>,
    /// The rows in the frames. With incremental aggregates, only the rows that enter or leave them.
    members: Vec<u32>,
    frames: Vec<Range<usize>>,
    /// The part of `members` that belongs to each key, for incremental aggregates.
    stretches: Vec<Stretch>,
}

impl Ordered {
    pub(super) fn new(
        spec: &OverSpec,
        input: &SchemaRef,
        output: SchemaRef,
        range: KeyRange,
        ttl: &StateTtl,
    ) -> Result<Self> {
        if matches!(spec.frame, Frame::Between { .. }) {
            return Err(Error::invalid("insert-only OVER aggregation requires a frame that ends at the current row"));
        }
        let width = input.fields().len();
        let mut order = spec.order.clone();
        let mut kept = SchemaRef::clone(input);
        let mut time_key = None;
        if let (OverMode::EventTime, Some(sort)) = (&spec.mode, order.first_mut())
            && spec.keys.contains(&sort.column)
        {
            let time = std::sync::Arc::clone(&input.fields()[sort.column]);
            kept = SchemaRef::new(Schema::new(input.fields().iter().cloned().chain([time]).collect::<Vec<_>>()));
            time_key = Some(std::mem::replace(&mut sort.column, width));
        }
        let plan = RowPlan::new(&spec.keys, &order, &kept, true)?;
        let event_time = match (&spec.mode, order.first()) {
            (OverMode::EventTime, Some(sort)) => Some(EventTime::new(sort.column, &plan, range)?),
            _ => None,
        };
        let results = &output.fields()[input.fields().len()..];
        let unbounded = spec.frame.is_cumulative();
        let totals = if unbounded {
            let keys = spec.keys.iter().map(|&key| std::sync::Arc::new(input.field(key).clone()));
            let schema = Schema::new(keys.chain(results.iter().cloned()).collect::<Vec<_>>());
            let keys = spec.keys.clone();
            let aggregates = spec.aggregates.clone();
            let retracting = false;
            let update_before = false;
            let window_end = None;
            let combined = false;
            let spec = GroupAggregateSpec {
                keys,
                aggregates,
                retracting,
                update_before,
                window_end,
                emits_early: false,
                combined,
            };
            Some(GroupAggregate::new(&spec, input, std::sync::Arc::new(schema), range)?.with_ttl(ttl)?)
        } else {
            None
        };
        let calls = spec.aggregates.iter().cloned().zip(results.iter().cloned());
        let (aggregates, results): (Vec<_>, Vec<_>) =
            calls.filter(|(call, _)| unbounded || call.user_function().is_none()).unzip();
        let calls = Calls::new(&aggregates, input, &results)?.with_float_summation(FloatSummation::Exact);
        let mut sorted = Sorted::new(plan);
        match (spec.frame, &spec.mode, spec.order.first()) {
            (Frame::Rows { preceding: Some(_) }, ..) => sorted = sorted.with_idle_ttl(ttl)?,
            (Frame::Range { preceding: Some(distance) }, OverMode::ProcessingTime, Some(sort)) => {
                let units_per_ms = units_per_ms(input.field(sort.column).data_type()).unwrap_or(1);
                sorted = sorted.with_idle_ttl(&ttl_of_range(distance.div_ceil(units_per_ms.unsigned_abs()), ttl))?;
            }
            _ => {}
        }
        let running = if unbounded { None } else { Running::new(&calls) };
        Ok(Self {
            output,
            range,
            frame: spec.frame,
            only_sorts: spec.is_event_time_sort() && !unbounded,
            sorted,
            width,
            time_key,
            calls,
            running,
            gaps: Gaps::default(),
            is_expiry_paused: false,
            totals,
            accumulators: FrameAccumulators::default(),
            pending: None,
            arrived: None,
            event_time,
        })
    }

    /// Provides the functions for the user-defined calls.
    pub(super) fn with_user_calls(self, user_calls: &[UserAggregate]) -> Self {
        if self.totals.is_none() {
            return Self { accumulators: FrameAccumulators::new(user_calls), ..self };
        }
        Self { totals: self.totals.map(|totals| totals.with_user_calls(user_calls.to_vec())), ..self }
    }

    /// Emits the pending rows if their results are complete.
    fn emit_pending(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        let Some((mut columns, mut run)) = self.pending.take() else { return Ok(Progress::Done) };
        let results = match (&mut self.totals, &mut run) {
            (Some(totals), Some(run)) => totals.finish_run(run)?,
            _ => self.accumulators.finish()?,
        };
        match results {
            None => {
                self.pending = Some((columns, run));
                return Ok(Progress::More);
            }
            // Rows have only left their frames.
            Some(_) if columns.is_empty() => return Ok(Progress::Done),
            Some(results) if run.is_some() => columns.extend(results),
            Some(results) => self.accumulators.insert_results(&mut columns, self.width, results),
        }
        if let Some(arrived) = self.arrived.take() {
            arrived.reorder(&mut columns[self.width..])?;
        }
        match &self.event_time {
            Some(time) => out.set_times(RowTimes::Column(self.time_key.unwrap_or(time.column(&self.sorted.plan)))),
            None => out.set_origins(&|| (0..columns[0].len() as u32).collect()),
        }
        emit_columns(&self.output, columns, out).map(|()| Progress::Done)
    }

    /// Converts a batch to the stored schema, which has a copy of the time column if that is a key.
    fn kept(&self, batch: Batch) -> Result<Batch> {
        let Some(time) = self.time_key else { return Ok(batch) };
        let time = ArrayRef::clone(batch.rows.column(time));
        let columns = batch.rows.columns().iter().cloned().chain([time]).collect();
        let rows = RecordBatch::try_new(SchemaRef::clone(&self.sorted.plan.input), columns)
            .map_err(|error| Error::internal("rows do not fit the schema").with_detail(error.to_string()))?;
        Ok(Batch { rows, ..batch })
    }

    /// Stores `rows` of a batch in sort order, and returns their key slots.
    fn take(&mut self, input: &Input, rows: &[u32]) -> Result<Vec<u32>> {
        let mut keys = Vec::new();
        self.sorted.locate(input, rows, &mut keys)?;
        for (&row, &key) in rows.iter().zip(&keys) {
            let kept = keep(&mut self.sorted.rows, input, key, row as usize)?;
            let mut entry = input.entry(row as usize, kept);
            match &mut self.event_time {
                Some(time) => {
                    let due = time.due_ms(entry.lead);
                    time.visit(key, due);
                    let spot = self.sorted.place(input, key, entry);
                    self.sorted.lists[key as usize].insert(spot, entry);
                }
                None => {
                    // The clocks of upstream machines may be skewed, so force time to be monotonic within a key.
                    let list = &mut self.sorted.lists[key as usize];
                    entry.lead = entry.lead.max(list.last().map_or(0, |last| last.lead));
                    list.insert(list.end(), entry);
                }
            }
        }
        Ok(keys)
    }

    /// Adds a key's due rows to `due`: the rows after the first `emitted` whose sort prefix (`lead`) is at most
    /// `until`.
    fn add_due(&self, key: u32, emitted: usize, until: u64, due: &mut Due) {
        let nothing = Input::default();
        let equal = |a, b| self.sorted.compare(&nothing, a, b).is_eq();
        let list = &self.sorted.lists[key as usize];
        let new = list.iter_from(list.spot(emitted)).take_while(|entry| entry.lead <= until);
        if self.totals.is_some() {
            let together = matches!(self.frame, Frame::Range { .. });
            let mut step = 0;
            let mut before = None;
            for entry in new {
                if before.replace(entry).is_some_and(|before| !(together && equal(before, entry))) {
                    step += 1;
                }
                due.rows.push(entry.row);
                due.steps.push(step);
            }
            return;
        }
        // Emitted rows that stay in all frames need not be read if the incremental aggregates already include them.
        let last = emitted.checked_sub(1).and_then(|last| list.get(list.spot(last)));
        let number = |entry: Entry| self.sorted.rows.number(entry.row);
        let counted = self.running.as_ref().zip(last).is_some_and(|(running, last)| running.knows(key, number(last)))
            && !self.accumulators.lacks(key);
        let leaving = self.reached(key, until).1;
        let read = if counted { leaving.min(emitted) } else { emitted };
        let entries: Vec<Entry> = list.iter().take(read).chain(new).collect();
        let newest = entries[read..].last().copied();
        let has_accumulators = !self.accumulators.is_empty() && !self.accumulators.lacks(key);
        let retracts_rows = (counted || has_accumulators) && leaving > 0;
        let Some(last) = newest.or(last.filter(|_| retracts_rows)) else { return };
        let frame = match self.gaps.frame_of(key, self.frame) {
            Frame::Rows { preceding: Some(rows) } => {
                Frame::Rows { preceding: Some(rows.saturating_sub((emitted - read) as u64)) }
            }
            frame => frame,
        };
        let start = due.members.len();
        let first_frame = due.frames.len();
        due.rows.extend(entries[read..].iter().map(|entry| entry.row));
        due.members.extend(entries.iter().map(|entry| entry.row));
        add_frames(frame, &entries, read..entries.len(), start, equal, &mut due.frames);
        if self.running.is_some() || !self.accumulators.is_empty() {
            let frames = first_frame..due.frames.len();
            due.stretches.push(Stretch {
                key,
                start,
                emitted: read,
                rebuilds_state: !counted,
                leaving,
                frames,
                last: number(last),
            });
        }
    }

    /// Emits rows with their results.
    fn emit(&mut self, due: &Due, out: &mut dyn Collector) -> Result<()> {
        let input = Input::default();
        let columns = |rows: &[u32], columns: &mut dyn Iterator<Item = usize>| {
            let kept = (&self.sorted.keys, &self.sorted.rows);
            let picked = Picked { plan: &self.sorted.plan, input: &input, kept, rows };
            picked.some_columns(columns)
        };
        let mut over = Vec::new();
        if !due.members.is_empty() {
            let read = columns(&due.members, &mut self.calls.columns.iter().copied())?;
            let rows = due.members.len();
            over = match &mut self.running {
                Some(running) => running.over(&self.calls, (&read, rows), &due.stretches, &due.frames, &self.gaps)?,
                None => self.calls.over(&read, rows, &due.frames)?,
            };
        }
        if !self.accumulators.is_empty() && !due.stretches.is_empty() {
            let moves = FrameMoves::sliding(&self.accumulators, &due.members, &due.stretches, &due.frames);
            self.accumulators.request(&self.sorted, moves)?;
            self.pending = Some((Vec::new(), None));
        }
        if due.rows.is_empty() {
            return Ok(());
        }
        let mut all = match &self.arrived {
            Some(arrived) => arrived.columns.clone(),
            None => columns(&due.rows, &mut (0..self.width))?,
        };
        if let Some(totals) = &mut self.totals {
            let run = totals.start_run(&all, &due.steps)?;
            self.pending = Some((all, Some(run)));
        } else {
            all.extend(over);
            self.pending = Some((all, None));
        }
        self.emit_pending(out).map(drop)
    }

    /// Returns the number of a key's rows with a sort prefix up to `until`, and how many of them no later frame
    /// includes.
    fn reached(&self, key: u32, until: u64) -> (usize, usize) {
        let list = &self.sorted.lists[key as usize];
        let emitted = list.rank(list.find(|entry| entry.lead <= until));
        let out_of_reach = match self.gaps.frame_of(key, self.frame) {
            Frame::Rows { preceding: None } | Frame::Range { preceding: None } | Frame::Between { .. } => emitted,
            Frame::Rows { preceding: Some(rows) } => {
                emitted.saturating_sub(usize::try_from(rows).unwrap_or(usize::MAX))
            }
            Frame::Range { preceding: Some(distance) } => {
                list.rank(list.find(|entry| entry.lead.saturating_add(distance) <= until)).min(emitted)
            }
        };
        (emitted, out_of_reach)
    }

    /// Removes a key's rows with a sort prefix up to `until` that no later frame includes. Returns the event time in
    /// milliseconds at which the remaining rows must be pruned again, if any.
    fn prune(&mut self, key: u32, until: u64) -> Result<Option<i64>> {
        let (emitted, out_of_reach) = self.reached(key, until);
        let list = &mut self.sorted.lists[key as usize];
        for entry in list.take_first(out_of_reach) {
            self.sorted.rows.remove(entry.row, &self.sorted.keys)?;
        }
        self.gaps.remove_first_rows(key, out_of_reach);
        let left = emitted - out_of_reach;
        if list.is_empty() {
            self.sorted.forget(key)?;
            self.accumulators.forget(key)?;
            return Ok(None);
        }
        let last = if left == 0 { None } else { list.get(list.spot(left - 1)) };
        Ok(match (self.frame, last, &self.event_time) {
            (Frame::Range { preceding: Some(distance) }, Some(last), Some(time)) => {
                Some(time.due_ms(last.lead.saturating_add(distance)).saturating_add(1))
            }
            _ => None,
        })
    }

    /// Removes a bounded number of the keys whose stored rows have expired, unless a row waits for the watermark.
    pub(super) fn expire_keys(&mut self) -> Result<Progress> {
        let emitted = self.event_time.as_ref().map(|time| time.last_lead(time.emitted_until.least_ms()));
        let waits = |list: &List| emitted.is_some_and(|emitted| list.last().is_some_and(|last| last.lead > emitted));
        let Some(gone) = self.sorted.expire_keys(waits, |_, _| Ok(()))? else { return Ok(Progress::Done) };
        if let Some(running) = &mut self.running {
            running.forget(&gone);
        }
        gone.into_iter().try_for_each(|key| self.accumulators.forget(key))?;
        Ok(Progress::More)
    }

    /// Records that all rows up to `watermark` have been emitted, unless some remain.
    fn end_firing(&mut self, watermark: Watermark) -> Progress {
        let Some(time) = &mut self.event_time else { return Progress::Done };
        if !time.firing.is_empty() || self.pending.is_some() {
            return Progress::More;
        }
        time.emitted_until.advance(watermark.0);
        Progress::Done
    }

    /// Processes rows in processing-time mode, in which their results are emitted immediately.
    fn pass(&mut self, batch: &Batch, input: &Input, out: &mut dyn Collector) -> Result<()> {
        let first_number = self.sorted.rows.next_number();
        let rows: Vec<u32> = (0..input.rows as u32).collect();
        let mut keys = self.take(input, &rows)?;
        self.sorted.renew(&keys);
        keys.sort_unstable();
        keys.dedup();
        let mut due = Due::default();
        for &key in &keys {
            let list = &self.sorted.lists[key as usize];
            let emitted = list.rank(list.find(|entry| self.sorted.rows.number(entry.row) < first_number));
            self.add_due(key, emitted, list.last().map_or(0, |last| last.lead), &mut due);
        }
        let indexes = due.rows.iter().map(|&row| (self.sorted.rows.number(row) - first_number) as usize);
        self.arrived = Some(ArrivedRows::new(batch.rows.columns().to_vec(), indexes));
        self.emit(&due, out)?;
        for key in keys {
            let last = self.sorted.lists[key as usize].last().map_or(0, |last| last.lead);
            self.prune(key, last)?;
        }
        Ok(())
    }
}

/// Returns the TTL of an idle key whose frames extend `range_ms` back in processing time. A configured TTL can only
/// reduce the allowance for delayed rows.
fn ttl_of_range(range_ms: u64, ttl: &StateTtl) -> StateTtl {
    let longest_ms = range_ms.saturating_add(ROW_DELAY_MAX_MS);
    let ttl_ms = ttl.ttl_ms.unwrap_or(longest_ms).clamp(range_ms.saturating_add(1), longest_ms);
    StateTtl { ttl_ms: Some(ttl_ms.min(i64::MAX.unsigned_abs())), clock: ttl.clock.clone() }
}

/// Emits `columns` as a batch of inserts.
pub(super) fn emit_columns(schema: &SchemaRef, columns: Vec<ArrayRef>, out: &mut dyn Collector) -> Result<()> {
    let rows = RecordBatch::try_new(SchemaRef::clone(schema), columns)
        .map_err(|error| Error::internal("results do not fit the schema").with_detail(error.to_string()))?;
    out.emit(Output::Main, Batch::inserts(rows))
}

impl Operator for Ordered {
    fn restore(&mut self, state: RestoredRows) -> Result<()> {
        match &mut self.totals {
            Some(totals) if state.table != ROWS => totals.restore(state),
            // After the final watermark, all stored rows have been emitted, and new rows share no frames with them.
            _ if state.table == ROWS && state.horizon.ended() && self.event_time.is_some() => Ok(()),
            _ => self.sorted.restore(&state, |_, _, _, _| {}),
        }
    }

    fn finish_restore(&mut self, horizon: Horizon) -> Result<()> {
        if let Some(totals) = &mut self.totals {
            totals.finish_restore(horizon.clone())?;
        }
        let keys = self.sorted.put_in_order();
        keys.iter().for_each(|key| drop(self.gaps.take(*key)));
        if let Some(running) = &mut self.running {
            running.forget(&keys);
        }
        if let Some(time) = &mut self.event_time {
            time.emitted_until = horizon;
            keys.into_iter().for_each(|key| time.visit_restored(&self.sorted, key));
        }
        Ok(())
    }

    /// Removes expired keys, except those with rows that wait for the watermark.
    fn expire_state(&mut self) -> Result<Progress> {
        let Self { sorted, totals, .. } = self;
        if let Some(totals) = totals {
            let waits = |hash, keys: &[Values], row| sorted.has_rows(hash, keys, row);
            if totals.expire_state_unless(waits)? == Progress::More {
                return Ok(Progress::More);
            }
        }
        sorted.tick();
        if self.is_expiry_paused { Ok(Progress::Done) } else { self.expire_keys() }
    }

    fn portion(&self, batch: &Batch) -> Result<Portion> {
        let at_once = self.event_time.is_some() || !self.calls.are_wide();
        if at_once { Ok(Portion::All) } else { self.first_rows(batch).map(Portion::First) }
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        if batch.ops.as_ref().is_some_and(|ops| ops.iter().any(|&op| op != RowOp::Insert as u8)) {
            return Err(Error::internal("an OVER aggregate received an update on an insert-only input"));
        }
        while self.expire_state()? == Progress::More {}
        if let (None, Some(totals)) = (&self.event_time, &mut self.totals) {
            // Each arriving row is the latest of its key, so no row needs to be stored.
            let columns = batch.rows.columns();
            self.pending = Some((columns.to_vec(), Some(totals.start_run_in_order(columns, batch.len())?)));
            return self.emit_pending(out).map(drop);
        }
        let input = Input::new(&self.sorted.plan, &self.kept(batch.clone())?, self.range)?;
        match &mut self.event_time {
            Some(time) => {
                let rows = time.in_time(&input, out.passed())?;
                let keys = self.take(&input, &rows)?;
                self.sorted.renew(&keys);
                Ok(())
            }
            None => self.pass(&batch, &input, out),
        }
    }

    fn process_input(&mut self, _input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        self.process(batch, out)?;
        self.emit_pending(out)
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        ready!(self.accumulators.poll_ready(cx));
        self.pending.as_mut().and_then(|(_, run)| run.as_mut()).map_or(Poll::Ready(()), |run| run.poll_ready(cx))
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        self.emit_pending(out)
    }

    fn advance(&mut self, watermark: Watermark, out: &mut dyn Collector) -> Result<Progress> {
        if self.pending.is_some() {
            return self.emit_pending(out).map(|_| Progress::More);
        }
        let Some(time) = &mut self.event_time else { return Ok(Progress::Done) };
        let keys = time.take_due(watermark.0);
        time.firing.extend(keys);
        let until = time.last_lead(watermark.0);
        if self.only_sorts {
            self.emit_sorted(until, out)?;
            return Ok(self.end_firing(watermark));
        }
        let mut due = Due::default();
        let mut visited = Vec::new();
        let mut emitting = Vec::new();
        let mut room = Room::default();
        while !room.is_full()
            && let Some(time) = &self.event_time
            && let Some(&key) = time.firing.front()
        {
            let list = &self.sorted.lists[key as usize];
            let since = time.last_lead(time.emitted_until.of(self.sorted.keys.hash(key))).max(time.fired_lead);
            let emitted = list.rank(list.find(|entry| entry.lead <= since));
            let some = self.fill(key, emitted, until, &mut room);
            let left = list.get(list.spot(emitted + some)).is_some_and(|next| next.lead <= until);
            // Do not split rows with equal timestamps across batches, because a frame may include all of them.
            let reached = match some.checked_sub(1).and_then(|last| list.get(list.spot(emitted + last))) {
                None if left => break,
                Some(last) if left => last.lead,
                _ => until,
            };
            let Some(time) = &mut self.event_time else { break };
            time.fired_lead = if reached < until { reached } else { 0 };
            if reached == until {
                time.firing.pop_front();
            }
            self.add_due(key, emitted, reached, &mut due);
            visited.push((key, reached));
            emitting.extend((some > 0).then_some(key));
        }
        self.emit(&due, out)?;
        self.sorted.renew_durably(&emitting, None)?;
        for (key, reached) in visited {
            if self.sorted.lists[key as usize].is_empty() {
                continue;
            }
            if let (Some(again), Some(time)) = (self.prune(key, reached)?, &mut self.event_time)
                && reached == until
            {
                time.visit(key, again.max(watermark.0.saturating_add(1)));
            }
        }
        Ok(self.end_firing(watermark))
    }

    fn emits_key_by_key(&self) -> bool {
        self.event_time.is_some()
    }

    fn horizon(&self) -> Option<Horizon> {
        self.event_time.as_ref().map(|time| time.emitted_until.clone())
    }

    fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        while self.expire_state()? == Progress::More {}
        let mut tables = match &mut self.totals {
            Some(totals) => totals.freeze_tables(since, memory)?.tables,
            None => Vec::new(),
        };
        tables.push(self.sorted.freeze(since, memory)?);
        Ok(Frozen::of(tables))
    }

    fn state_bytes(&self) -> u64 {
        let running = self.running.as_ref().map_or(0, Running::bytes) + self.gaps.bytes() + self.accumulators.bytes();
        let timers = self.event_time.as_ref().map_or(0, EventTime::bytes);
        (self.sorted.bytes() + running + timers) as u64 + self.totals.as_ref().map_or(0, Operator::state_bytes)
    }

    fn late_rows(&self) -> u64 {
        self.event_time.as_ref().map_or(0, |time| time.late_rows)
    }

    fn expiry_counts(&self) -> ExpiryCounts {
        self.totals.as_ref().map_or(self.sorted.expiry_counts, Operator::expiry_counts)
    }
}

impl Keyed for Ordered {
    fn key_columns(&self, _input: usize) -> &[usize] {
        &self.sorted.plan.keys
    }

    fn timing(&self) -> Timing {
        if self.event_time.is_some() { Timing::EventTime } else { Timing::Never }
    }

    fn timers(&self, show: &mut dyn FnMut(u64, i64)) {
        self.event_time.iter().for_each(|time| time.timers(&self.sorted, show));
    }

    fn reports_origins(&self) -> bool {
        self.event_time.is_none()
    }

    fn waiting_rows(&mut self) -> Option<&mut dyn WaitingRows> {
        let only_stores = self.event_time.is_some() && self.time_key.is_none();
        only_stores.then_some(&mut self.sorted)
    }

    fn numbered_tables(&mut self) -> Vec<&mut RowTable> {
        self.totals.as_mut().map_or_else(|| vec![&mut self.sorted.rows], Keyed::numbered_tables)
    }

    fn partial_keys(&mut self) -> Option<&mut dyn PartialKeys> {
        if self.can_have_partial_keys() { Some(self) } else { None }
    }

    fn paged_rows(&mut self) -> Option<Box<dyn PagedRows + '_>> {
        self.totals.as_mut()?.paged_rows()
    }

    fn use_entry_stores(&mut self, stores: &mut EntryStores) -> Result<()> {
        self.accumulators.use_entry_stores(stores);
        self.totals.as_mut().map_or(Ok(()), |totals| totals.use_entry_stores(stores))
    }

    fn lifetime_ms(&self, table: Option<&str>) -> Option<u64> {
        self.totals.as_ref().map_or(self.sorted.rows.lifetime_ms(), |totals| totals.lifetime_ms(table))
    }

    fn prepare_removals(&mut self) -> Result<()> {
        self.totals.as_mut().map_or(Ok(()), Keyed::prepare_removals)
    }

    fn removable_keys(&self) -> Option<&KeyTable> {
        self.totals.as_ref()?.removable_keys()
    }

    fn remove_keys(&mut self, slots: &[u32]) -> Result<()> {
        self.totals.as_mut().map_or(Ok(()), |totals| totals.remove_keys(slots))
    }
}

#[cfg(test)]
mod tests;
