//! The updating aggregate (`GROUP BY`). It groups rows by key and, after each batch, emits the changes to the groups
//! that the batch affected.
//!
//! - A new group produces an insert, a group whose results changed produces an update, and a group with no rows left
//!   produces a delete. A group whose results are unchanged produces nothing. Each group emits at most once per batch,
//!   however often the batch changes it.
//! - A group's previous result is computed from its accumulators before the batch is applied, so it need not be stored.
//! - Window groups ([`closing`]) emit once, when the watermark reaches the end of the window, unless they emit early.
//! - If the input has retractions, each group counts its rows, each sum counts its values, and `MIN`, `MAX` and
//!   `DISTINCT` count the occurrences of each value ([`counted`]). Rows take effect in order ([`changes`]).
//! - When state is spilled, the values of a large group stay on disk until they are read ([`paging`]).

mod aging;
mod changes;
mod closing;
mod counted;
mod paged_table;
mod paging;
mod running;
#[cfg(test)]
mod schema_tests;
mod snapshot;
mod user_calls;

use std::collections::BTreeMap;
use std::task::{Context, Poll};

use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, UInt32Array, make_comparator};
use arrow::buffer::{BooleanBuffer, ScalarBuffer};
use arrow::compute::kernels::cmp::distinct;
use arrow::compute::{SortOptions, interleave, take};
use arrow_schema::{ArrowError, SchemaRef};
use hashbrown::HashMap;
use weir_functions::user::AccumulateResponse;
use weir_state::key_hash::hash_values;
use weir_state::keys::KeyTable;
use weir_state::memory::Memory;
use weir_state::pages::Pages;
use weir_state::rows::RowTable;
use weir_state::schema::GROUPS;
use weir_state::spill::EntryStores;
use weir_state::values::Values;
use weir_state::{Horizon, RestoredRows, Since};
use weir_types::graph::{AggregateFunction, AggregateSpec, GroupAggregateSpec, Output};
use weir_types::key_range::KeyRange;
use weir_types::load::ExpiryCounts;
use weir_types::{Error, Result};

use crate::aggregate::accumulator::Accumulator;
use crate::aggregate::distinct::Distinct;
use crate::aggregate::plan::{Call, Plan};
use crate::aggregate::result_columns::{Slots, TableSlice, aggregate_column, input_key_column, key_column};
use crate::aggregate::summary::Summarizer;
use crate::aggregate::table::{GroupTable, Input, Scratch};
use crate::aggregate::user::UserAggregate;
use crate::aggregate::views::Views;
use crate::element::{Batch, RowOp, Watermark};
use crate::operator::{Collector, Frozen, Keyed, Operator, Progress, RefreshRole, Timing};
use crate::paged_rows::PagedRows;
use crate::portion::{OutputSlices, Portion, Room, WIDE_BYTES};
use aging::Aging;
use changes::{Changes, SlotSet, Touched, retracts};
use closing::Closing;
use counted::Counted;
use paged_table::PagedTable;
pub(crate) use running::PendingRun;
use user_calls::PendingRequests;

/// The `GROUP BY` operator, which emits a changelog of its groups' results.
#[derive(Debug)]
pub struct GroupAggregate {
    plan: Plan,
    output: SchemaRef,
    range: KeyRange,
    /// Whether downstream operators need `UpdateBefore` rows.
    update_before: bool,
    /// Whether every input row counts as a change of its group: because the input is append-only and a call counts all
    /// rows, or to [refresh the TTL of later operators](Self::keep_consumers_alive).
    always_changes: bool,
    /// See [`RefreshRole::has_expiring_consumer`].
    has_expiring_consumer: bool,
    table: GroupTable,
    /// The row count of each group. Only for input with retractions.
    rows: Option<Pages<i64>>,
    /// One entry for each of [`Plan::sets`]. Only for input with retractions.
    counted: Vec<Counted>,
    scratch: Scratch,
    /// The largest result size in bytes that any group has had.
    widest: usize,
    touched: Touched,
    /// Present if the groups have a state TTL.
    aging: Option<Aging>,
    /// The slots of removed groups. Present if groups can be removed although they do not count their rows.
    vacant: Option<SlotSet>,
    /// Present if the groups belong to windows.
    closing: Option<Closing>,
    /// The restored groups that `finish_restore` still has to process.
    restored: Vec<u32>,
    user_calls: Vec<UserAggregate>,
    /// One entry for each user-defined call.
    views: Vec<Views>,
    pending: Option<PendingRequests>,
    /// The tables of which large groups leave rows on disk, starting with the value sets. Empty unless the operator can spill.
    paged: Vec<PagedTable>,
    output_slices: OutputSlices,
}

impl GroupAggregate {
    /// Creates the operator with empty state. `output` is the planned schema: keys, then aggregates.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the schemas do not match the specification, `UNSUPPORTED` for types that cannot be grouped
    /// by or aggregated.
    pub fn new(spec: &GroupAggregateSpec, input: &SchemaRef, output: SchemaRef, range: KeyRange) -> Result<Self> {
        let GroupAggregateSpec { keys, aggregates, retracting, update_before, window_end, emits_early, combined } =
            spec;
        let columns = keys.len() + aggregates.len();
        if output.fields().len() != columns {
            let found = output.fields().len();
            return Err(Error::invalid(format!("an aggregate must have {columns} columns, not {found}")));
        }
        let plan = Plan::new(keys, aggregates, *retracting, input, &output)?.with_rows();
        let plan = if *combined { plan.over_combined() } else { plan };
        let counted = if *retracting {
            plan.sets.iter().map(|set| Counted::new(&plan, set)).collect::<Result<_>>()?
        } else {
            Vec::new()
        };
        let user_calls = aggregates.iter().enumerate().filter(|(_, call)| call.user_function().is_some());
        Ok(Self {
            table: GroupTable::new(&plan, 0)?,
            views: user_calls.map(|(index, _)| Views::new(&plan, index)).collect(),
            plan,
            output,
            range,
            update_before: *update_before,
            always_changes: !retracting && aggregates.iter().any(|call| counts_all(call, input)),
            has_expiring_consumer: false,
            rows: retracting.then(Pages::new),
            counted,
            scratch: Scratch::default(),
            widest: 0,
            touched: Touched::default(),
            aging: None,
            vacant: None,
            restored: Vec::new(),
            user_calls: Vec::new(),
            pending: None,
            paged: Vec::new(),
            output_slices: OutputSlices::default(),
            closing: window_end.map(|key| Closing::new(key, *emits_early, range)),
        })
    }

    /// Makes the operator emit summaries instead of some lists. It must have no state yet.
    pub fn with_summaries(mut self, summarizers: &[Summarizer]) -> Self {
        for summarizer in summarizers {
            if let Accumulator::Rows(list) = &mut self.table.accumulators[summarizer.column - self.plan.keys.len()] {
                list.summarize_with(summarizer.clone());
            }
        }
        Self { output: Summarizer::schema_with(summarizers, &self.output), ..self }
    }

    /// Returns the size in bytes of the strings and lists in the current results of a row's group.
    pub(crate) fn result_bytes(&self, hash: u64, keys: &[Values], row: usize) -> usize {
        self.table.keys.find(hash, keys, row).map_or(0, |slot| self.table.group_bytes(slot))
    }

    fn take_batch(&mut self, batch: &Batch, out: &mut dyn Collector) -> Result<()> {
        let mut changes = Changes::of(batch);
        if changes.retracted.is_some() && !self.plan.retracting {
            return Err(Error::internal("an aggregate received an update on an insert-only input"));
        }
        let input = Input::new(&self.plan, batch.rows.columns(), batch.len())?;
        let start = self.range.start();
        let end = self.range.end();
        // Counting avoids a branch per row, so the loop vectorises.
        let strays = input.hashes.iter().filter(|&&hash| hash < start || hash > end).count();
        if strays > 0 {
            return Err(Error::internal(format!("received {strays} rows outside key range {}", self.range)));
        }
        if let Some(closing) = &mut self.closing {
            closing.leave_out_late(&input, &mut changes, out.passed());
        }
        self.touch(&input, &mut changes)?;
        if self.user_calls.is_empty() || changes.rows.is_empty() {
            return self.apply(&input, &changes, &[], out);
        }
        self.pending = Some(self.request(batch, input, changes)?);
        Ok(())
    }

    /// Applies a batch to the touched groups. `responses` has the new state of the user-defined calls.
    fn apply(
        &mut self,
        input: &Input,
        changes: &Changes,
        responses: &[AccumulateResponse],
        out: &mut dyn Collector,
    ) -> Result<()> {
        let partial = self.partial_groups(&self.touched.slots);
        self.load_changed_values(input, &changes.rows, changes.retracted.as_deref())?;
        let compares = self.emits_changes() && (self.update_before || !self.always_changes);
        let mut before = None;
        if compares && self.touched.existed.contains(&true) {
            self.load_list_results(&partial)?;
            before = Some(self.results()?);
        }
        self.take_in(input, changes)?;
        self.load_extremes(&partial)?;
        self.store_touched(responses)?;
        if self.emits_changes() {
            self.renew_touched_lists()?;
            self.note_widest();
            self.emit(Some(input), before.as_deref(), out)?;
        }
        self.open_windows();
        self.note_written();
        self.sweep()
    }

    /// Prepares the lists of the touched groups for building their results.
    fn renew_touched_lists(&mut self) -> Result<()> {
        self.load_list_results(&self.partial_groups(&self.touched.slots))?;
        self.table.renew_lists(&self.plan, &self.touched.slots)
    }

    /// Returns whether each batch emits its changes. Otherwise a group is emitted when its window closes.
    fn emits_changes(&self) -> bool {
        self.closing.as_ref().is_none_or(|closing| closing.emits_early)
    }

    /// Updates `widest` with the result sizes of the touched groups.
    fn note_widest(&mut self) {
        if self.table.wide_bytes() > 0 {
            let widest = self.touched.slots.iter().map(|&slot| self.table.group_bytes(slot)).max();
            self.widest = self.widest.max(widest.unwrap_or(0));
        }
    }

    /// Finds or creates the groups of all rows, and removes the rows without effect from `changes`.
    fn touch(&mut self, input: &Input, changes: &mut Changes) -> Result<()> {
        let before = self.table.keys.slots();
        self.table.locate(input, &changes.rows, &mut self.scratch)?;
        let slots = self.table.keys.slots();
        let located = &mut self.scratch.slots;
        self.touched.begin(slots);
        let Some(counts) = &mut self.rows else {
            let existed =
                |slot| (slot as usize) < before && !self.vacant.as_ref().is_some_and(|vacant| vacant.contains(slot));
            self.touched.add_rows(&changes.rows, located, existed);
            self.vacant.iter_mut().for_each(|vacant| vacant.remove_all(&self.touched.slots));
            return Ok(());
        };
        counts.grow(slots, &0);
        self.touched.add_rows(&changes.rows, located, |slot| *counts.get(slot) > 0);
        changes.count(located, counts, &mut self.touched);
        self.aging.iter_mut().for_each(|aging| aging.counts.unmatched_changes += changes.unmatched);
        Ok(())
    }

    /// Applies the inserts and retractions to the accumulators, in order.
    fn take_in(&mut self, input: &Input, changes: &Changes) -> Result<()> {
        self.begin_anew()?;
        let Self { plan, table, counted, scratch, .. } = self;
        let rows = changes.rows.as_slice();
        let retracted = changes.retracted.as_deref();
        if rows.is_empty() {
            return Ok(());
        }
        match retracted {
            None => table.add(plan, input, rows, scratch)?,
            Some(retracted) => {
                let change = |accumulator: &mut Accumulator,
                              call: &Call,
                              values: Option<&Values>,
                              rows: &[u32],
                              slots: &[u32]| {
                    accumulator.change(call.fold, values, rows, slots, retracted)
                };
                table.fold(plan, input, rows, scratch, change)?;
            }
        }
        for (set, counted) in counted.iter_mut().enumerate() {
            counted.apply(plan, set, input, (rows, &scratch.slots), retracted, table)?;
        }
        Ok(())
    }

    /// Resets the groups that lost all of their rows within the batch and then received new ones. Their views were
    /// dropped before the request.
    fn begin_anew(&mut self) -> Result<()> {
        if self.touched.emptied.is_empty() {
            return Ok(());
        }
        for slot in Vec::from_iter(self.touched.emptied.iter().copied().filter(|slot| self.exists(*slot))) {
            self.table.accumulators.iter_mut().for_each(|accumulator| accumulator.reset(slot));
            self.drop_values(slot)?;
        }
        self.table.record_removals()
    }

    /// Returns the current aggregate columns of the touched groups.
    fn results(&self) -> Result<Vec<ArrayRef>> {
        let parts = [TableSlice { table: &self.table, slots: Slots::List(&self.touched.slots) }];
        let calls = self.plan.calls.iter().enumerate();
        let mut results =
            calls.map(|(index, call)| aggregate_column(&parts, index, call)).collect::<Result<Vec<_>>>()?;
        for call in &self.user_calls {
            results[call.index] = ArrayRef::clone(results[call.index].as_struct().column(1));
        }
        Ok(results)
    }

    fn exists(&self, slot: u32) -> bool {
        self.rows.as_ref().is_none_or(|rows| *rows.get(slot) > 0)
    }

    /// Emits the current result of every group as an insert.
    pub fn emit_all(&mut self, out: &mut dyn Collector) -> Result<()> {
        let slots: Vec<u32> = self.table.keys.held().collect();
        self.touched.begin(self.table.keys.slots());
        self.touched.add(&slots, |_| false);
        self.renew_touched_lists()?;
        self.emit(None, None, out)
    }

    /// Emits the changes of the touched groups. `before` has their previous results, or is `None` if there are none or
    /// they are not needed. If `input` touched the groups, their keys are copied from it, which avoids cache misses.
    fn emit(&self, input: Option<&Input>, before: Option<&[ArrayRef]>, out: &mut dyn Collector) -> Result<()> {
        let after = self.results()?;
        let changed = match before {
            Some(before) if !self.always_changes => differing(before, &after)?,
            _ => None,
        };
        self.emit_rows(self.choose(changed.as_ref().map(BooleanArray::values)), input, before, &after, out)
    }

    /// Emits the chosen versions of the touched groups, whose current results are `after`.
    fn emit_rows(
        &self,
        emitted: Emitted,
        input: Option<&Input>,
        before: Option<&[ArrayRef]>,
        after: &[ArrayRef],
        out: &mut dyn Collector,
    ) -> Result<()> {
        if emitted.ops.is_empty() {
            return Ok(());
        }
        let parts = [TableSlice { table: &self.table, slots: Slots::List(&self.touched.slots) }];
        let mut columns = Vec::with_capacity(self.output.fields().len());
        for (key, &form) in self.plan.key_forms.iter().enumerate() {
            let data_type = self.output.field(key).data_type();
            let values = match input {
                Some(input) => input_key_column(&input.keys[key], &self.touched.rows, data_type)?,
                None => key_column(&parts, key, form, data_type)?,
            };
            columns.push(emitted.of_keys(&values)?);
        }
        for (index, after) in after.iter().enumerate() {
            columns.push(emitted.of_results(before.map(|before| &before[index]), after)?);
        }
        let options = arrow::array::RecordBatchOptions::new().with_row_count(Some(emitted.ops.len()));
        let rows = RecordBatch::try_new_with_options(SchemaRef::clone(&self.output), columns, &options)
            .map_err(|error| failed(&error))?;
        if self.touched.is_by_last_rows && input.is_some() {
            out.set_origins(&|| emitted.groups.iter().map(|&group| self.touched.rows[group as usize]).collect());
        }
        let inserts = emitted.ops.iter().all(|&op| op == RowOp::Insert as u8);
        let ops = (!inserts).then(|| ScalarBuffer::from(emitted.ops));
        out.emit(Output::Main, Batch { rows, ops })
    }

    /// Chooses the versions of the touched groups to emit, and their row ops.
    fn choose(&self, changed: Option<&BooleanBuffer>) -> Emitted {
        let touched = self.touched.slots.len();
        let mut emitted = Emitted { touched, ops: Vec::with_capacity(touched), groups: Vec::with_capacity(touched) };
        for (index, (&slot, &existed)) in self.touched.slots.iter().zip(&self.touched.existed).enumerate() {
            match (existed, self.exists(slot)) {
                (false, true) => emitted.push(RowOp::Insert, index),
                (true, false) => emitted.push(RowOp::Delete, index),
                (true, true) if self.always_changes || changed.is_some_and(|changed| changed.value(index)) => {
                    if self.update_before {
                        emitted.push(RowOp::UpdateBefore, index);
                    }
                    emitted.push(RowOp::UpdateAfter, index);
                }
                (true, true) if self.has_expiring_consumer && self.aging.is_some() => {
                    emitted.push(RowOp::Refresh, index)
                }
                (true, true) | (false, false) => {}
            }
        }
        emitted
    }

    /// Removes the touched groups that have no rows left.
    fn sweep(&mut self) -> Result<()> {
        let Some(rows) = &self.rows else { return Ok(()) };
        self.table.record_removals()?;
        let touched = self.touched.slots.iter().copied().zip(self.touched.existed.iter().copied());
        for (slot, existed) in Vec::from_iter(touched.filter(|(slot, _)| *rows.get(*slot) <= 0)) {
            if existed {
                self.drop_views(slot)?;
                self.drop_values(slot)?;
                self.table.remove(slot)?;
            } else {
                // The group never had any state, so snapshots need no tombstone for it.
                self.table.keys.forget(slot)?;
            }
            if let Some(aging) = &mut self.aging {
                aging.expiry.forget(slot);
            }
        }
        Ok(())
    }
}

/// Returns whether a call counts every row of a group.
fn counts_all(call: &AggregateSpec, input: &SchemaRef) -> bool {
    let is_null = |column: usize| input.fields().get(column).is_none_or(|field| field.is_nullable());
    let all = !call.distinct && call.filter.is_none() && !call.argument.is_some_and(is_null);
    call.function == AggregateFunction::Count && all
}

/// The rows of a batch to be emitted.
struct Emitted {
    /// Number of touched groups.
    touched: usize,
    ops: Vec<u8>,
    /// For each row, the index of the touched group. A retraction has the group's previous version.
    groups: Vec<u32>,
}

impl Emitted {
    #[inline]
    fn push(&mut self, op: RowOp, index: usize) {
        self.ops.push(op as u8);
        self.groups.push(index as u32);
    }

    /// Returns whether every touched group is emitted exactly once, in its current version.
    fn all_after(&self) -> bool {
        // Without an early exit, the loop vectorises.
        self.ops.len() == self.touched && !self.ops.iter().fold(false, |any, op| any | retracts(op))
    }

    fn of_keys(&self, values: &ArrayRef) -> Result<ArrayRef> {
        if self.all_after() {
            return Ok(ArrayRef::clone(values));
        }
        let indices = UInt32Array::from(self.groups.clone());
        take(values, &indices, None).map_err(|error| failed(&error))
    }

    fn of_results(&self, before: Option<&ArrayRef>, after: &ArrayRef) -> Result<ArrayRef> {
        match before {
            Some(before) if !self.all_after() => {
                let rows = self.ops.iter().zip(&self.groups);
                let picks: Vec<_> = rows.map(|(op, &group)| (usize::from(!retracts(op)), group as usize)).collect();
                interleave(&[before.as_ref(), after.as_ref()], &picks).map_err(|error| failed(&error))
            }
            _ => self.of_keys(after),
        }
    }
}

/// Returns a mask of the rows in which any column differs, or `None` if there are no columns.
fn differing(before: &[ArrayRef], after: &[ArrayRef]) -> Result<Option<BooleanArray>> {
    let mut differs: Option<BooleanArray> = None;
    for (before, after) in before.iter().zip(after) {
        let column = if before.data_type().is_nested() {
            let order = make_comparator(before, after, SortOptions::default()).map_err(|error| failed(&error))?;
            // Compare lengths first. They usually differ, which avoids scanning long lists.
            let length = |values: &ArrayRef, row| values.as_list_opt::<i32>().map(|lists| lists.value_length(row));
            let differs = |row| length(before, row) != length(after, row) || order(row, row).is_ne();
            (0..before.len()).map(|row| Some(differs(row))).collect()
        } else {
            distinct(before, after).map_err(|error| failed(&error))?
        };
        differs = Some(match differs {
            Some(differs) => arrow::compute::or(&differs, &column).map_err(|error| failed(&error))?,
            None => column,
        });
    }
    Ok(differs)
}

fn failed(error: &ArrowError) -> Error {
    Error::internal("results do not fit the schema").with_detail(error.to_string())
}

impl Operator for GroupAggregate {
    fn restore(&mut self, state: RestoredRows) -> Result<()> {
        self.restore_rows(&state)
    }

    fn finish_restore(&mut self, horizon: Horizon) -> Result<()> {
        self.restore_order()?;
        let restored = std::mem::take(&mut self.restored);
        if self.table.wide_bytes() > 0 {
            self.widest = restored.iter().map(|&slot| self.table.group_bytes(slot)).fold(self.widest, usize::max);
        }
        self.reopen(restored, horizon);
        Ok(())
    }

    /// Removes expired groups without emitting retractions, as in Flink.
    fn expire_state(&mut self) -> Result<Progress> {
        self.expire_state_unless(|_, _, _| false)
    }

    /// Splits the batch by group, so that the old and new results of each part fit in memory.
    fn portion(&self, batch: &Batch) -> Result<Portion> {
        let rarely_wide = self.widest.saturating_mul(2 * batch.len().min(self.table.keys.len())) <= WIDE_BYTES;
        if rarely_wide || !self.emits_changes() {
            return Ok(Portion::All);
        }
        let keys = self.plan.keys.iter().map(|&key| Values::for_key(batch.rows.column(key)));
        let keys = keys.collect::<Result<Vec<_>>>()?;
        let mut hashes = Vec::new();
        hash_values(&keys, batch.len(), &mut hashes);
        let mut parts = HashMap::new();
        let mut part = 0;
        let mut room = Room::wide();
        let part_of = |row: usize| {
            *parts.entry(hashes[row]).or_insert_with(|| {
                let bytes = 2 * self.result_bytes(hashes[row], &keys, row);
                if !room.take(bytes) {
                    (part, room) = (part + 1, Room::wide());
                    room.take(bytes);
                }
                part
            })
        };
        if !self.touched.is_by_last_rows {
            return Ok(Portion::Parts((0..batch.len()).map(part_of).collect()));
        }
        let from_last_row: Vec<u32> = (0..batch.len()).rev().map(part_of).collect();
        Ok(Portion::Parts(from_last_row.into_iter().rev().map(|from_end| part - from_end).collect()))
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        while self.expire_state()? == Progress::More {}
        if batch.is_refresh() { self.refresh(&batch, out) } else { self.take_batch(&batch, out) }
    }

    fn process_input(&mut self, _input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        let mut sliced = std::mem::take(&mut self.output_slices);
        self.process(batch, &mut sliced.before(out))?;
        self.output_slices = sliced;
        if self.output_slices.is_empty() { self.resume_pending(out) } else { Ok(Progress::More) }
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.pending.as_mut().map_or(Poll::Ready(()), |pending| pending.poll_ready(cx))
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        if self.output_slices.is_empty() { self.resume_pending(out) } else { self.output_slices.emit_next(out) }
    }

    fn advance(&mut self, watermark: Watermark, out: &mut dyn Collector) -> Result<Progress> {
        self.close(watermark.0, out)
    }

    fn horizon(&self) -> Option<Horizon> {
        self.closing.as_ref().map(|closing| closing.over_until.clone())
    }

    fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        while self.expire_state()? == Progress::More {}
        self.freeze_tables(since, memory)
    }

    fn state_bytes(&self) -> u64 {
        let rows = self.rows.as_ref().map_or(0, Pages::bytes);
        let counted: usize = self.counted.iter().map(Counted::bytes).sum();
        let aging = self.aging.as_ref().map_or(0, |aging| aging.expiry.bytes());
        let views: usize = self.views.iter().map(Views::bytes).sum();
        let paged: usize = self.paged.iter().map(PagedTable::bytes).sum();
        (self.table.bytes() + rows + counted + views + paged + self.touched.bytes() + aging) as u64
    }

    fn late_rows(&self) -> u64 {
        self.closing.as_ref().map_or(0, |closing| closing.late_rows)
    }

    fn expiry_counts(&self) -> ExpiryCounts {
        self.aging.as_ref().map(|aging| aging.counts).unwrap_or_default()
    }

    fn expired_before_ms(&self) -> BTreeMap<String, i64> {
        // The rows of the other tables would be left without their group.
        let aging = self.aging.as_ref().filter(|_| self.state_schemas().len() == 1);
        aging
            .map(|aging| (GROUPS.to_owned(), aging.expiry.expired_before_ms(aging.clock.now_ms())))
            .into_iter()
            .collect()
    }
}

impl Keyed for GroupAggregate {
    fn key_columns(&self, _input: usize) -> &[usize] {
        &self.plan.keys
    }

    fn order_by_last_rows(&mut self) {
        self.touched.is_by_last_rows = true;
    }

    fn set_refresh_role(&mut self, role: &RefreshRole) {
        if role.has_expiring_consumer {
            self.keep_consumers_alive();
        }
    }

    fn reports_origins(&self) -> bool {
        self.touched.is_by_last_rows
    }

    fn numbered_tables(&mut self) -> Vec<&mut RowTable> {
        let lists = self.table.accumulators.iter_mut().filter_map(|accumulator| match accumulator {
            Accumulator::Rows(list) => Some(list.table_mut()),
            _ => None,
        });
        lists.collect()
    }

    fn paged_rows(&mut self) -> Option<Box<dyn PagedRows + '_>> {
        let has_paged_rows = self.paged_contents().next().is_some();
        if has_paged_rows { Some(Box::new(self)) } else { None }
    }

    fn timing(&self) -> Timing {
        if self.closing.is_some() { Timing::EventTime } else { Timing::Never }
    }

    fn timers(&self, show: &mut dyn FnMut(u64, i64)) {
        for (slot, due_ms) in self.closing.iter().flat_map(Closing::timers) {
            show(self.table.keys.hash(slot), due_ms);
        }
    }

    fn use_entry_stores(&mut self, stores: &mut EntryStores) -> Result<()> {
        self.spill_views(stores)
    }

    fn lifetime_ms(&self, _table: Option<&str>) -> Option<u64> {
        self.aging.as_ref().map(|aging| aging.expiry.lifetime_ms())
    }

    fn prepare_removals(&mut self) -> Result<()> {
        if !self.plan.retracting {
            // Chain the distinct values, so that they can be removed with their group.
            self.table.distincts = self.plan.sets.iter().map(|set| Distinct::new(set, true)).collect::<Result<_>>()?;
            self.vacant = Some(SlotSet::default());
        }
        Ok(())
    }

    fn removable_keys(&self) -> Option<&KeyTable> {
        Some(&self.table.keys)
    }

    fn remove_keys(&mut self, slots: &[u32]) -> Result<()> {
        if let Some(aging) = &mut self.aging {
            slots.iter().for_each(|slot| aging.expiry.forget(*slot));
        }
        self.drop_groups(slots)
    }
}
