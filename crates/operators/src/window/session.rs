//! The session window aggregate. It groups rows by key and by periods of activity, each of which ends after a gap
//! without rows.
//!
//! - A single row at time `t` creates the session `[t, t + gap)`. Sessions of a key that overlap or touch are merged,
//!   so rows exactly one gap apart are in the same session. Because a row at the end of a session can still extend it,
//!   the session fires, and is removed, only when the watermark reaches that end. The output watermark is therefore
//!   held back by one millisecond.
//! - A row is late if the watermark that its partition had before the row ([`Collector::passed`]) has passed the
//!   session that the row would join or create. A late row is counted, and is emitted on [`Output::Late`] if the job
//!   requests that.
//! - Each session has a slot with its accumulators. Most rows belong to the latest session of their key; other sessions
//!   are looked up by their start. Rows are accumulated once for the whole batch, and also before two sessions are
//!   merged.
//! - Each session has one timer. A row that extends the session does not move the timer. If the timer fires too early,
//!   it is set again.

mod partial;
mod snapshot;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::task::{Context, Poll};

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow_schema::SchemaRef;
use weir_state::keys::KeyTable;
use weir_state::memory::Memory;
use weir_state::pages::{Cell, Pages};
use weir_state::values::{Data, Values};
use weir_state::{Horizon, RestoredRows, Since};
use weir_types::graph::{Output, WindowAggregateSpec, WindowSpec};
use weir_types::key_range::KeyRange;
use weir_types::{Error, Result};

use super::plan::WindowPlan;
use super::start_end_columns::{Rows, window_column, window_ends};
use crate::aggregate::chunks::Chunks;
use crate::aggregate::partials::Partials;
use crate::aggregate::plan::Plan;
use crate::aggregate::result_columns::{Slots, TableSlice, aggregate_column, key_column};
use crate::aggregate::table::{GroupTable, Input, Scratch};
use crate::aggregate::user::UserAggregate;
use crate::clock::Clock;
use crate::element::{Batch, RowOp, Watermark};
use crate::operator::{Collector, Frozen, Keyed, Operator, Progress, RowTimes, Timing};
use crate::partial_keys::PartialKeys;
use crate::portion::Room;

/// The sentinel for a missing session or key.
const NONE: u32 = u32::MAX;

/// The session in a slot.
#[derive(Clone, Copy, Debug)]
struct Session {
    start: i64,
    end: i64,
    /// The time of the session's timer. Other timers for this slot are stale: they belong to removed sessions.
    timer: i64,
    /// The slot of the key.
    key: u32,
}

impl Cell for Session {}

const VACANT: Session = Session { start: 0, end: 0, timer: i64::MIN, key: NONE };

/// The aggregation operator for session windows.
#[derive(Debug)]
pub struct SessionAggregate {
    plan: Plan,
    window: WindowPlan,
    gap_ms: i64,
    clock: Clock,
    output: SchemaRef,
    range: KeyRange,
    batch_rows: usize,
    emit_late_rows: bool,
    /// The keys with open sessions. This table is not part of snapshots.
    keys: KeyTable,
    /// The latest session of each key.
    latest: Vec<u32>,
    /// All other sessions, by key and start.
    earlier: BTreeMap<(u32, i64), u32>,
    /// The accumulators of all sessions, identified by key and session number.
    table: GroupTable,
    sessions: Pages<Session>,
    timers: BinaryHeap<Reverse<(i64, u32)>>,
    /// The next session number, which is greater than all existing ones.
    next_number: i64,
    /// Sessions whose end is at or before this have fired.
    fired_until: Horizon,
    /// The partition watermark that determines which rows of the current batch are late.
    passed: i64,
    late_rows: u64,
    scratch: Scratch,
    /// The rows of the batch that are assigned to a session but not accumulated yet. Their sessions are in `scratch`.
    pending: Vec<u32>,
    partials: Partials<()>,
    chunks: Chunks,
}

impl SessionAggregate {
    /// Creates the operator with empty state. `output` is the planned schema: keys, aggregates, window columns.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the schemas do not match the specification, `UNSUPPORTED` for types that cannot be grouped
    /// by or aggregated.
    pub fn new(
        spec: &WindowAggregateSpec,
        input: &SchemaRef,
        output: SchemaRef,
        range: KeyRange,
        batch_rows: usize,
    ) -> Result<Self> {
        let WindowSpec::Session { gap_ms } = spec.window else {
            return Err(Error::internal("a session aggregate requires session windows"));
        };
        if gap_ms <= 0 {
            return Err(Error::invalid(format!("invalid session gap of {gap_ms} ms")));
        }
        let plan = Plan::new(&spec.keys, &spec.aggregates, false, input, &output)?.with_partial_accumulators(&output);
        Ok(Self {
            window: WindowPlan::new(spec, input, &output)?,
            gap_ms,
            clock: Clock::default(),
            output,
            range,
            batch_rows: batch_rows.max(1),
            emit_late_rows: spec.emit_late_rows,
            keys: KeyTable::new(&plan.key_forms, 0),
            latest: Vec::new(),
            earlier: BTreeMap::new(),
            table: GroupTable::of_parts(&plan)?,
            sessions: Pages::new(),
            timers: BinaryHeap::new(),
            next_number: 0,
            fired_until: Horizon::new(range),
            passed: i64::MIN,
            late_rows: 0,
            scratch: Scratch::default(),
            pending: Vec::new(),
            partials: Partials::default(),
            chunks: Chunks::default(),
            plan,
        })
    }

    /// Sets the clock that provides processing time.
    #[must_use]
    pub fn with_clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }

    /// Provides the functions for the user-defined calls.
    pub fn with_user_calls(self, user_calls: Vec<UserAggregate>) -> Self {
        Self { partials: Partials::new(user_calls), ..self }
    }

    /// Assigns each row to a session, in row order. Returns the late rows.
    fn assign(&mut self, input: &Input, times: &[i64], keys: &[u32]) -> Result<Vec<u32>> {
        let numbers = (0..times.len() as i64).map(|row| self.next_number + row).collect();
        self.next_number += times.len() as i64;
        let numbers = Values { data: Data::Words(numbers), nulls: None };
        let named: Vec<Values> = input.keys.iter().cloned().chain([numbers]).collect();
        let mut late = Vec::new();
        for (row, (&time, &key)) in times.iter().zip(keys).enumerate() {
            let latest = self.latest[key as usize];
            if latest != NONE {
                let session = self.sessions.get_mut(latest);
                if session.start <= time && time <= session.end && time + self.gap_ms > self.passed {
                    session.end = session.end.max(time + self.gap_ms);
                    self.pending.push(row as u32);
                    self.scratch.slots.push(latest);
                    continue;
                }
            }
            match self.place(input, &named, (row, time), key)? {
                Some(session) => {
                    self.pending.push(row as u32);
                    self.scratch.slots.push(session);
                }
                None => late.push(row as u32),
            }
        }
        Ok(late)
    }

    /// Finds, creates or merges the session for a row outside its key's latest session. Returns `None` if the row is
    /// late.
    fn place(&mut self, input: &Input, named: &[Values], (row, time): (usize, i64), key: u32) -> Result<Option<u32>> {
        let end = time + self.gap_ms;
        // Find the last session that starts at or before `end`. Later ones cannot touch the row.
        let mut found = self.latest[key as usize];
        if found != NONE && self.sessions.get(found).start > end {
            found = self.earlier_until(key, end);
        }
        if found == NONE || self.sessions.get(found).end < time {
            if end <= self.fired_until.of(input.hashes[row]).max(self.passed) {
                return Ok(None);
            }
            let slot = self.table.keys.find_or_insert(input.hashes[row], named, row)?;
            self.sessions.grow(self.table.keys.slots(), &VACANT);
            *self.sessions.get_mut(slot) = Session { start: time, end, timer: end, key };
            self.open(slot);
            return Ok(Some(slot));
        }
        if self.sessions.get(found).end.max(end) <= self.passed {
            return Ok(None);
        }
        // A row merges more than two sessions only if an update has lengthened the gap.
        let start = self.sessions.get(found).start;
        if time < start {
            let mut first = start;
            while first > time {
                let before = self.earlier_until(key, first - 1);
                if before == NONE || self.sessions.get(before).end < time {
                    first = time;
                    break;
                }
                self.fold(input)?;
                self.partials.absorb(&mut self.table, (), before, found)?;
                self.table.absorb(&self.plan, before, found, &mut self.scratch)?;
                first = std::mem::replace(self.sessions.get_mut(before), VACANT).start;
                self.earlier.remove(&(key, first));
            }
            if self.earlier.remove(&(key, start)).is_some() {
                self.earlier.insert((key, first), found);
            }
            self.sessions.get_mut(found).start = first;
        }
        let session = self.sessions.get_mut(found);
        session.end = session.end.max(end);
        Ok(Some(found))
    }

    /// Returns the last session of a key that starts at or before `until`, excluding the key's latest session.
    fn earlier_until(&self, key: u32, until: i64) -> u32 {
        self.earlier.range((key, i64::MIN)..=(key, until)).next_back().map_or(NONE, |(_, &slot)| slot)
    }

    /// Registers a session under its key and sets its timer.
    fn open(&mut self, slot: u32) {
        let Session { start, end, key, .. } = *self.sessions.get(slot);
        self.timers.push(Reverse((end, slot)));
        let latest = self.latest[key as usize];
        if latest != NONE {
            let latest_start = self.sessions.get(latest).start;
            if start < latest_start {
                self.earlier.insert((key, start), slot);
                return;
            }
            self.earlier.insert((key, latest_start), latest);
        }
        self.latest[key as usize] = slot;
    }

    /// Accumulates the rows that have been assigned to sessions.
    fn fold(&mut self, input: &Input) -> Result<()> {
        self.table.grow();
        self.table.keys.mark(&self.scratch.slots);
        self.partials.add(&mut self.table, (), &self.pending, &self.scratch.slots)?;
        self.table.add(&self.plan, input, &self.pending, &mut self.scratch)?;
        self.pending.clear();
        self.scratch.slots.clear();
        Ok(())
    }

    /// Removes the keys that were created only for late rows.
    fn forget_strays(&mut self, keys: &[u32], late: &[u32]) -> Result<()> {
        let mut strays: Vec<u32> = late.iter().map(|&row| keys[row as usize]).collect();
        strays.sort_unstable();
        strays.dedup();
        strays.retain(|&key| self.latest[key as usize] == NONE);
        strays.into_iter().try_for_each(|key| self.keys.forget(key))
    }

    /// Counts late rows, and emits them on the side output if the job requests that.
    fn late(&mut self, batch: &Batch, rows: Vec<u32>, out: &mut dyn Collector) -> Result<()> {
        self.late_rows += rows.len() as u64;
        if !self.emit_late_rows {
            return Ok(());
        }
        let late = take_record_batch(&batch.rows, &UInt32Array::from(rows))
            .map_err(|error| Error::internal("could not extract late rows").with_detail(error.to_string()))?;
        out.emit(Output::Late, Batch::inserts(late))
    }

    /// Fires up to one batch of the sessions that end at or before `until`.
    fn fire_until(&mut self, until: i64, out: &mut dyn Collector) -> Result<Progress> {
        let mut fired = Vec::new();
        let mut room = Room::new(self.batch_rows);
        let narrow = self.table.is_narrow();
        while let Some(&Reverse((time, slot))) = self.timers.peek()
            && time <= until
            && !room.is_full()
        {
            let bytes = || if narrow { 0 } else { self.table.group_bytes(slot) };
            if self.sessions.get(slot).end == time && !room.take(bytes()) {
                break;
            }
            self.timers.pop();
            let session = self.sessions.get_mut(slot);
            if session.timer != time {
                continue;
            }
            if session.end == time {
                session.timer = i64::MIN;
                fired.push(slot);
            } else {
                session.timer = session.end;
                self.timers.push(Reverse((session.end, slot)));
            }
        }
        if !fired.is_empty() {
            self.emit(&fired, out)?;
            fired.iter().try_for_each(|&slot| self.close(slot))?;
        }
        if self.timers.peek().is_some_and(|Reverse((time, _))| *time <= until) {
            return Ok(Progress::More);
        }
        // The final watermark does not advance processing time.
        if !self.window.by_clock() || until != i64::MAX {
            self.fired_until.advance(until);
        }
        Ok(Progress::Done)
    }

    fn emit(&self, fired: &[u32], out: &mut dyn Collector) -> Result<()> {
        let parts = [TableSlice { table: &self.table, slots: Slots::List(fired) }];
        let mut columns: Vec<ArrayRef> = Vec::with_capacity(self.output.fields().len());
        for (key, &form) in self.plan.key_forms.iter().enumerate() {
            columns.push(key_column(&parts, key, form, self.output.field(key).data_type())?);
        }
        for (index, call) in self.plan.calls.iter().enumerate() {
            columns.push(aggregate_column(&parts, index, call)?);
        }
        let sessions = fired.iter().map(|&slot| self.sessions.get(slot));
        let windows: Vec<Rows> =
            sessions.map(|session| Rows { window: (session.start, session.end), count: 1 }).collect();
        for &column in &self.window.window_columns {
            columns.push(window_column(&windows, column, self.output.field(columns.len()).data_type())?);
        }
        let rows = RecordBatch::try_new(SchemaRef::clone(&self.output), columns)
            .map_err(|error| Error::internal("results do not fit the schema").with_detail(error.to_string()))?;
        out.set_times(RowTimes::Listed(&|| window_ends(&windows)));
        out.emit(Output::Main, Batch::inserts(rows))
    }

    /// Removes a fired session, and its key if that has no other session.
    fn close(&mut self, slot: u32) -> Result<()> {
        let Session { start, key, .. } = std::mem::replace(self.sessions.get_mut(slot), VACANT);
        if self.latest[key as usize] != slot {
            self.earlier.remove(&(key, start));
            return self.table.remove(slot);
        }
        let before = self.earlier_until(key, start);
        self.latest[key as usize] = before;
        if before == NONE {
            self.keys.forget(key)?;
        } else {
            self.earlier.remove(&(key, self.sessions.get(before).start));
        }
        self.table.remove(slot)
    }
}

impl Operator for SessionAggregate {
    fn restore(&mut self, state: RestoredRows) -> Result<()> {
        self.restore_rows(&state)
    }

    fn finish_restore(&mut self, horizon: Horizon) -> Result<()> {
        if !self.window.by_clock() {
            self.fired_until = horizon;
        }
        self.chunks.take_restored().into_iter().for_each(|(_, chunks)| chunks.prepend_to(&mut self.table));
        Ok(())
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        if batch.ops.as_ref().is_some_and(|ops| ops.iter().any(|&op| op != RowOp::Insert as u8)) {
            return Err(Error::internal("a session aggregate got an update; the planner allows inserts only"));
        }
        let columns = batch.rows.columns();
        // A clock that moves backwards must not make rows late.
        let now_ms = if self.window.by_clock() { self.clock.now_ms().max(self.fired_until.least_ms()) } else { 0 };
        let times = self.window.times(columns, batch.len(), now_ms)?;
        let input = Input::new(&self.plan, columns, batch.len())?;
        let start = self.range.start();
        let end = self.range.end();
        // Counting avoids a branch per row, so the loop vectorises.
        let strays = input.hashes.iter().filter(|&&hash| hash < start || hash > end).count();
        if strays > 0 {
            return Err(Error::internal(format!("received {strays} rows outside key range {}", self.range)));
        }
        let (rows, mut keys): (Vec<u32>, _) = ((0..batch.len() as u32).collect(), Vec::new());
        self.keys.lookup_or_insert(&input.hashes, &input.keys, &rows, &mut keys)?;
        self.latest.resize(self.keys.slots(), NONE);
        self.pending.clear();
        self.scratch.slots.clear();
        self.passed = if self.window.by_clock() { i64::MIN } else { out.passed().0 };
        let late = self.assign(&input, &times, &keys)?;
        self.fold(&input)?;
        self.partials.request(columns, |()| Some(&self.table))?;
        if late.is_empty() {
            return Ok(());
        }
        self.forget_strays(&keys, &late)?;
        self.late(&batch, late, out)
    }

    fn process_input(&mut self, _input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        self.process(batch, out)?;
        self.resume(out)
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.partials.poll_ready(cx)
    }

    fn resume(&mut self, _out: &mut dyn Collector) -> Result<Progress> {
        let Some(changes) = self.partials.finish()? else { return Ok(Progress::More) };
        changes.into_values().try_for_each(|replacements| replacements.apply(&mut self.table))?;
        Ok(Progress::Done)
    }

    fn advance(&mut self, watermark: Watermark, out: &mut dyn Collector) -> Result<Progress> {
        if self.window.by_clock() && watermark != Watermark::MAX {
            return Ok(Progress::Done);
        }
        self.fire_until(watermark.0, out)
    }

    fn timer_ms(&self) -> Option<i64> {
        self.timers.peek().filter(|_| self.window.by_clock()).map(|Reverse((time, _))| *time)
    }

    fn on_clock(&mut self, now_ms: i64, out: &mut dyn Collector) -> Result<Progress> {
        if self.window.by_clock() { self.fire_until(now_ms, out) } else { Ok(Progress::Done) }
    }

    fn delay_ms(&self) -> i64 {
        i64::from(!self.window.by_clock())
    }

    fn horizon(&self) -> Option<Horizon> {
        (!self.window.by_clock()).then(|| self.fired_until.clone())
    }

    fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        self.freeze_tables(since, memory)
    }

    fn state_bytes(&self) -> u64 {
        let latest = self.latest.len() * size_of::<u32>() + self.earlier.len() * size_of::<((u32, i64), u32)>();
        let timers = self.timers.len() * size_of::<(i64, u32)>();
        (self.keys.bytes() + latest + self.table.bytes() + self.sessions.bytes() + timers + self.chunks.bytes()) as u64
    }

    fn late_rows(&self) -> u64 {
        self.late_rows
    }
}

impl Keyed for SessionAggregate {
    fn key_columns(&self, _input: usize) -> &[usize] {
        &self.plan.keys
    }

    fn partial_keys(&mut self) -> Option<&mut dyn PartialKeys> {
        Some(self)
    }

    fn timing(&self) -> Timing {
        self.window.timing()
    }

    fn timers(&self, show: &mut dyn FnMut(u64, i64)) {
        self.table.keys.held().for_each(|slot| show(self.table.keys.hash(slot), self.sessions.get(slot).end));
    }
}
