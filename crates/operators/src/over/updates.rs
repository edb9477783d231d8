//! `OVER` aggregation whose results can change. It supports any sort order and updating input.
//!
//! The operator keeps all rows. A batch can change only the results of the rows near those that it inserted or removed
//! ([`super::compared`]). Both the old and the new results are computed, so only those of user-defined functions
//! are stored ([`super::user_results`]). The work proceeds a few rows at a time and waits for downstream capacity
//! between steps. If frames have a start, the other rows of a spilled key stay on disk.

mod partial;
mod prefixed;

use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll};

use arrow::array::{Array, ArrayRef, Float64Array, Int64Array, RecordBatch, UInt32Array, make_comparator};
use arrow::buffer::ScalarBuffer;
use arrow::compute::kernels::cmp::distinct;
use arrow::compute::{SortOptions, interleave, take};
use arrow_schema::{ArrowError, SchemaRef};
use weir_state::memory::Memory;
use weir_state::rows::RowTable;
use weir_state::schema::RESULTS;
use weir_state::spill::{EntryStores, OUTLINED_KEYS};
use weir_state::{Horizon, RestoredRows, Since};
use weir_types::graph::{AggregateFunction, AggregateSpec, Output, OverSpec, Positional, RowChanges};
use weir_types::key_range::KeyRange;
use weir_types::load::ExpiryCounts;
use weir_types::{Error, Result};

use super::compared::{Change, Compared, Side};
use super::float_sums::FloatSummation;
use super::frame_bounds::FrameBounds;
use super::frames::Calls;
use super::nth_values::replace_nth_values;
use super::positional::{ntile, share};
use super::prefixes::Prefixes;
use super::user_results::UserResults;
use crate::aggregate::summary::Summarizer;
use crate::aggregate::user::UserAggregate;
use crate::element::{Batch, RowOp, Watermark};
use crate::operator::{Collector, Frozen, Keyed, Operator, Progress, RefreshRole};
use crate::paged_rows::PagedRows;
use crate::partial_keys::PartialKeys;
use crate::portion::Room;
use crate::sorted::{Changing, Input, Picked, RefreshedRows, RowPlan, Sorted, SortedRows};
use crate::ttl::StateTtl;
pub(super) use prefixed::is_built_in_aggregate;

/// The `OVER` operator that updates its results when rows are inserted or removed.
#[derive(Debug)]
pub(super) struct Updating {
    output: SchemaRef,
    range: KeyRange,
    reach: FrameBounds,
    update_before: bool,
    /// The calls that aggregate values.
    calls: Calls,
    /// The positional calls, each with its index among the built-in calls and its argument.
    positional: Vec<(usize, Positional, Option<usize>)>,
    user: Option<UserResults>,
    sorted: Sorted,
    changing: Changing<()>,
    /// Present if frames start at the first row and can continue the totals of earlier rows.
    prefixes: Option<Prefixes>,
    pending: Option<Pending>,
    /// Whether some keys are partial, which must be completed before they expire.
    is_expiry_paused: bool,
    /// See [`RefreshRole::has_expiring_consumer`].
    has_expiring_consumer: bool,
}

/// The approximate number of frame rows at which no more keys are added to a comparison.
const MEMBERS_MAX: usize = 1 << 16;
/// The maximum number of results in one request to a worker. Their size is unknown.
const USER_RESULTS_MAX: usize = 1024;

/// The changes of a batch whose output is still being emitted.
#[derive(Debug, Default)]
struct Pending {
    changes: Vec<Change>,
    /// The keys of the rows, if the batch has only refreshed them. Their results are then emitted as refreshes.
    refreshed_keys: Option<Vec<u32>>,
    /// The first touched key that has not been compared yet.
    next_key: usize,
    compared: Option<Compared>,
    /// The rows of `compared` whose results are being computed.
    started: Option<Range<usize>>,
    results: Option<Results>,
}

/// Computed results, and the changelog rows to emit for them.
#[derive(Debug, Default)]
struct Results {
    /// The results before the batch, one column per call.
    before: Vec<ArrayRef>,
    after: Vec<ArrayRef>,
    ops: Vec<u8>,
    rows: Vec<u32>,
    /// For each output row, the source of its results (0 for `before`, 1 for `after`) and the index there.
    picks: Vec<(usize, usize)>,
    /// The number of rows already emitted.
    sent: usize,
}

impl Results {
    fn push(&mut self, op: RowOp, row: u32, pick: (usize, usize)) {
        self.ops.push(op as u8);
        self.rows.push(row);
        self.picks.push(pick);
    }
}

impl Updating {
    pub(super) fn new(
        spec: &OverSpec,
        changes: &RowChanges,
        update_before: bool,
        (input, output): (&SchemaRef, SchemaRef),
        range: KeyRange,
        summarizers: &[Summarizer],
    ) -> Result<Self> {
        let spec = &mut spec.clone();
        let row_numbers = replace_nth_values(spec, input);
        let sorted = Sorted::new(RowPlan::new(&spec.keys, &spec.order, input, true)?);
        let changing = Changing::new(&sorted, changes);
        let (mut aggregates, mut fields, mut positional): (Vec<AggregateSpec>, _, _) =
            (Vec::new(), Vec::new(), Vec::new());
        let outputs = spec.aggregates.iter().zip(&output.fields()[input.fields().len()..]);
        for (index, (call, field)) in outputs.filter(|(call, _)| call.user_function().is_none()).enumerate() {
            if let AggregateFunction::Positional(function) = call.function {
                positional.push((index, function, call.argument));
            } else {
                aggregates.push(call.clone());
                fields.push(Arc::clone(field));
            }
        }
        let reach = FrameBounds::of(spec);
        let summation = if reach.begins_with_first() { FloatSummation::Growing } else { FloatSummation::Recomputed };
        let mut calls = Calls::new(&aggregates, input, &fields)?.with_float_summation(summation);
        calls.row_numbers = row_numbers;
        let summarizers = calls.assign_summarizers(summarizers, (spec, input.fields().len()), is_built_in_aggregate);
        let has_summaries = calls.keep_summarizers_if_incremental();
        let output = if has_summaries { Summarizer::schema_with(&summarizers, &output) } else { output };
        let updating = Self {
            output,
            range,
            reach,
            update_before,
            calls,
            positional,
            user: None,
            sorted,
            changing,
            prefixes: None,
            pending: None,
            is_expiry_paused: false,
            has_expiring_consumer: false,
        };
        Ok(Self { prefixes: updating.needs_prefixes(spec).then(Prefixes::default), ..updating })
    }

    /// Enables state TTL for idle keys.
    pub(super) fn with_ttl(mut self, ttl: &StateTtl) -> Result<Self> {
        self.sorted = self.sorted.with_idle_ttl(ttl)?;
        Ok(self)
    }

    /// Provides the functions for the user-defined calls.
    pub(super) fn with_user_calls(
        mut self,
        spec: &OverSpec,
        input: &SchemaRef,
        calls: &[UserAggregate],
    ) -> Result<Self> {
        if !calls.is_empty() {
            self.user = Some(UserResults::new(spec, input, &self.output.fields()[input.fields().len()..], calls)?);
        }
        Ok(self)
    }

    /// Removes a bounded number of expired keys without emitting retractions, as in Flink.
    fn expire_keys(&mut self) -> Result<Progress> {
        let expire = |sorted: &Sorted, key: u32| {
            let rows: Vec<u32> = sorted.lists[key as usize].iter().map(|entry| entry.row).collect();
            rows.iter().for_each(|row| self.changing.forget(*row));
            self.user.as_mut().map_or(Ok(()), |user| user.remove(sorted, &rows))
        };
        let Some(keys) = self.sorted.expire_keys(|_| false, expire)? else { return Ok(Progress::Done) };
        self.forget_aggregates(&keys).map(|()| Progress::More)
    }

    /// Discards the prefixes and the accumulators of keys.
    fn forget_aggregates(&mut self, keys: &[u32]) -> Result<()> {
        if let Some(prefixes) = &mut self.prefixes {
            keys.iter().for_each(|key| drop(prefixes.take(*key)));
        }
        self.user.as_mut().map_or(Ok(()), |user| keys.iter().try_for_each(|key| user.forget_key(*key)))
    }

    /// Collects the affected rows of the next touched keys, before and after the batch. Returns `None` if no keys
    /// remain.
    fn compare(&mut self, Pending { changes, refreshed_keys, next_key, .. }: &mut Pending) -> Result<Option<Compared>> {
        let key_at = |changing: &Changing<()>, place: usize| match &*refreshed_keys {
            Some(keys) => keys.get(place).copied(),
            None => changing.touched_at(place).map(|(key, ())| *key),
        };
        let mut compared = Compared::default();
        while compared.before.members.len() + compared.after.members.len() < MEMBERS_MAX
            && let Some(key) = key_at(&self.changing, *next_key)
        {
            *next_key += 1;
            let changes = &changes[changes.partition_point(|change| change.key < key)..];
            let changes = &changes[..changes.partition_point(|change| change.key == key)];
            self.compare_key(&mut compared, changes, refreshed_keys.is_some())?;
        }
        compared.pair_off(&self.sorted);
        if refreshed_keys.is_some() {
            // Refreshed rows are compared as if they were new.
            compared.rows.retain(|(old, _)| old.is_none());
        }
        Ok((!compared.rows.is_empty()).then_some(compared))
    }

    /// Selects as many of the next rows as fit in memory with their results.
    fn select_rows(&self, compared: &mut Compared) -> Range<usize> {
        let Compared { before, after, rows, next } = compared;
        let before = &*before;
        let after = &*after;
        let picks = self.positional.iter().any(|(_, _, argument)| argument.is_some());
        let wide = self.calls.are_wide() || picks;
        let lists = self.calls.make_lists();
        let row_bytes = if wide { self.sorted.rows.mean_row_bytes() } else { 0 };
        let bytes = |side: &Side, place: Option<usize>| {
            let values = |place: usize| if lists { side.frames[place].len() } else { 1 };
            place.map_or(0, |place| row_bytes.saturating_mul(values(place)))
        };
        let left = rows[*next..].iter().map(|(old, new)| bytes(before, *old).saturating_add(bytes(after, *new)));
        let rows_max = if self.user.is_some() { USER_RESULTS_MAX } else { usize::MAX };
        let started = *next..*next + Room::wide().take_some(left.take(rows_max));
        *next = started.end;
        started
    }

    /// Selects the next rows, and requests their user-defined results.
    fn start_rows(&mut self, compared: &mut Compared) -> Result<Range<usize>> {
        let started = self.select_rows(compared);
        if let Some(user) = &mut self.user {
            let places: Vec<usize> = compared.rows[started.clone()].iter().filter_map(|(_, new)| *new).collect();
            user.request(&self.sorted, &compared.after, &places)?;
        }
        Ok(started)
    }

    /// Returns the current results of the next refreshed rows.
    fn next_refreshes(&mut self, compared: &mut Compared) -> Result<Results> {
        let selected = self.select_rows(compared);
        let places = || compared.rows[selected.clone()].iter().filter_map(|(_, new)| *new);
        let rows: Vec<u32> = places().map(|place| compared.after.row(place)).collect();
        let mut after = self.results(&compared.after, places())?;
        if let Some(user) = &self.user {
            user.accumulators.insert_results(&mut after, 0, user.stored(&self.sorted, &rows)?);
        }
        let mut results = Results { before: after.clone(), after, ..Results::default() };
        rows.into_iter().enumerate().for_each(|(index, row)| results.push(RowOp::Refresh, row, (1, index)));
        Ok(results)
    }

    /// Computes the results of the `started` rows. `user_results` has the new ones of the user-defined calls.
    fn finish_rows(
        &mut self,
        compared: &Compared,
        started: Range<usize>,
        user_results: Vec<ArrayRef>,
    ) -> Result<Results> {
        let Compared { before, after, rows, .. } = compared;
        let some = &rows[started];
        let old_places = || some.iter().filter_map(|(old, _)| *old);
        let new_places = || some.iter().filter_map(|(_, new)| *new);
        let mut results = Results {
            before: self.results(before, old_places())?,
            after: self.results(after, new_places())?,
            ..Results::default()
        };
        if let Some(user) = &mut self.user {
            let stored = user.stored(&self.sorted, &old_places().map(|place| before.row(place)).collect::<Vec<_>>())?;
            let removed = some.iter().filter_map(|(old, new)| old.filter(|_| new.is_none()));
            user.remove(&self.sorted, &removed.map(|place| before.row(place)).collect::<Vec<_>>())?;
            user.store(&self.sorted, &new_places().map(|place| after.row(place)).collect::<Vec<_>>(), &user_results)?;
            user.accumulators.insert_results(&mut results.before, 0, stored);
            user.accumulators.insert_results(&mut results.after, 0, user_results);
        }
        let mut old = 0..;
        let mut new = 0..;
        let places: Vec<_> =
            some.iter().map(|row| (row.0.and_then(|_| old.next()), row.1.and_then(|_| new.next()))).collect();
        let stay: Vec<(usize, usize)> = places.iter().filter_map(|(old, new)| old.zip(*new)).collect();
        let mut differs = differing(&results.before, &results.after, &stay)?.into_iter();
        for (row, places) in some.iter().zip(places) {
            let slots = (row.0.map(|place| before.row(place)), row.1.map(|place| after.row(place)));
            match (slots, places) {
                ((Some(row), None), (Some(old), _)) => results.push(RowOp::Delete, row, (0, old)),
                ((None, Some(row)), (_, Some(new))) => results.push(RowOp::Insert, row, (1, new)),
                ((Some(was), Some(is)), (Some(old), Some(new))) if differs.next() == Some(true) || was != is => {
                    if self.update_before {
                        results.push(RowOp::UpdateBefore, was, (0, old));
                    }
                    results.push(RowOp::UpdateAfter, is, (1, new));
                }
                _ => {}
            }
        }
        Ok(results)
    }

    /// Computes the results of the affected rows at the indices `places`.
    fn results(&mut self, side: &Side, places: impl Iterator<Item = usize>) -> Result<Vec<ArrayRef>> {
        let places: Vec<usize> = places.collect();
        let mut results = self.aggregated(side, &places)?;
        for &(index, function, argument) in &self.positional {
            results.insert(index, self.by_position(side, &places, function, argument)?);
        }
        Ok(results)
    }

    fn aggregated(&mut self, side: &Side, places: &[usize]) -> Result<Vec<ArrayRef>> {
        // Adjacent rows often have the same frame, so compute it only once.
        let (mut frames, mut of_place): (Vec<Range<usize>>, _) = (Vec::new(), Vec::with_capacity(places.len()));
        for frame in places.iter().map(|place| &side.frames[*place]) {
            if frames.last() != Some(frame) {
                frames.push(frame.clone());
            }
            of_place.push(frames.len() as u32 - 1);
        }
        let first = frames.iter().map(|frame| frame.start).min().unwrap_or(0);
        let end = frames.iter().map(|frame| frame.end).max().unwrap_or(0);
        let keys = (!side.prefixed_keys.is_empty())
            .then(|| frames.iter().map(|frame| side.prefixed_keys.get(&frame.start).copied()).collect::<Vec<_>>());
        frames.iter_mut().for_each(|frame| *frame = frame.start - first..frame.end - first);
        let rows: Vec<u32> = side.members[first..end].iter().map(|member| member.row).collect();
        let columns = self.columns(&rows, &mut self.calls.columns.iter().copied())?;
        // Frames that start at the first row are always summed sequentially, which is already reproducible.
        let numbers = (self.calls.are_rounded() && !self.reach.begins_with_first())
            .then(|| rows.iter().map(|row| self.sorted.rows.number(*row)).collect::<Vec<_>>());
        let results = match self.prefixes.as_mut().zip(keys) {
            Some((prefixes, keys)) => prefixes.over(&self.calls, (&columns, rows.len()), &frames, &keys)?,
            None => self.calls.over_numbered(&columns, rows.len(), &frames, numbers.as_deref())?,
        };
        if frames.len() == places.len() {
            return Ok(results);
        }
        let of_place = UInt32Array::from(of_place);
        results.iter().map(|results| take(results, &of_place, None).map_err(|error| failed(&error))).collect()
    }

    fn by_position(
        &self,
        side: &Side,
        places: &[usize],
        function: Positional,
        argument: Option<usize>,
    ) -> Result<ArrayRef> {
        // Each row's frame and its offset in it. The offset is the row's rank if the frame covers the whole partition.
        let framed = places.iter().map(|&place| {
            let frame = &side.frames[place];
            (&side.members[frame.clone()], side.own[place].saturating_sub(frame.start))
        });
        Ok(match function {
            Positional::Ntile(parts) => {
                Arc::new(Int64Array::from_iter_values(framed.map(|(all, rank)| ntile(rank, all.len(), parts.get()))))
            }
            Positional::PercentRank | Positional::CumeDist => {
                Arc::new(Float64Array::from_iter_values(framed.map(|(all, rank)| {
                    let peers = FrameBounds::PEERS.around(
                        (&self.sorted, &Input::default()),
                        (all[rank], rank),
                        all.len(),
                        |_, is_before| all.partition_point(|entry| is_before(*entry)),
                    );
                    share(function, &peers, all.len())
                })))
            }
            Positional::NthValue(number) => {
                let nth = usize::try_from(number.get() - 1).unwrap_or(usize::MAX);
                let mut rows = Vec::new();
                let picks = framed.map(|(frame, _)| {
                    rows.push(frame.get(nth)?.row);
                    Some(rows.len() as u32 - 1)
                });
                let picks: UInt32Array = picks.collect();
                let values = self.columns(&rows, &mut argument.into_iter())?.pop();
                let values = values.ok_or_else(|| Error::invalid("NTH_VALUE needs an argument"))?;
                take(&values, &picks, None).map_err(|error| failed(&error))?
            }
        })
    }

    fn columns(&self, rows: &[u32], columns: &mut dyn Iterator<Item = usize>) -> Result<Vec<ArrayRef>> {
        let input = &Input::default();
        let kept = (&self.sorted.keys, &self.sorted.rows);
        let picked = Picked { plan: &self.sorted.plan, input, kept, rows };
        picked.some_columns(columns)
    }

    /// Emits one batch of changes, unless it waits for a worker. Returns `false` if there was nothing left to emit.
    fn emit(&mut self, pending: &mut Pending, out: &mut dyn Collector) -> Result<bool> {
        loop {
            if let Some(results) = pending.results.as_mut().filter(|results| results.sent < results.ops.len()) {
                return self.send(results, out).map(|()| true);
            }
            match (&mut pending.compared, pending.started.clone()) {
                (Some(compared), None) if pending.refreshed_keys.is_some() && compared.next < compared.rows.len() => {
                    pending.results = Some(self.next_refreshes(compared)?);
                }
                (Some(compared), Some(started)) => {
                    let user_results = match &mut self.user {
                        Some(user) => user.accumulators.finish()?,
                        None => Some(Vec::new()),
                    };
                    let Some(user_results) = user_results else { return Ok(true) };
                    pending.results = Some(self.finish_rows(compared, started, user_results)?);
                    pending.started = None;
                }
                (Some(compared), None) if compared.next < compared.rows.len() => {
                    pending.started = Some(self.start_rows(compared)?);
                }
                _ => match self.compare(pending)? {
                    Some(compared) => pending.compared = Some(compared),
                    None => return Ok(false),
                },
            }
        }
    }

    fn send(&self, results: &mut Results, out: &mut dyn Collector) -> Result<()> {
        let Results { before, after, ops, rows, picks, sent } = results;
        let bytes = rows[*sent..].iter().map(|&row| self.sorted.rows.row_bytes(row));
        let some = *sent..*sent + Room::default().take_some(bytes);
        *sent = some.end;
        let mut columns = self.columns(&rows[some.clone()], &mut (0..self.sorted.plan.input.fields().len()))?;
        for (old, new) in before.iter().zip(after.iter()) {
            let column = interleave(&[old.as_ref(), new.as_ref()], &picks[some.clone()]);
            columns.push(column.map_err(|error| failed(&error))?);
        }
        let rows = RecordBatch::try_new(SchemaRef::clone(&self.output), columns).map_err(|error| failed(&error))?;
        let ops = &ops[some];
        let inserts = ops.iter().all(|&op| op == RowOp::Insert as u8);
        let ops = (!inserts).then(|| ScalarBuffer::from(ops.to_vec()));
        out.emit(Output::Main, Batch { rows, ops })
    }
}

/// Returns, for each pair of indices into `old` and `new`, whether any result differs.
fn differing(old: &[ArrayRef], new: &[ArrayRef], pairs: &[(usize, usize)]) -> Result<Vec<bool>> {
    let mut differs = vec![false; pairs.len()];
    let left: UInt32Array = pairs.iter().map(|(left, _)| *left as u32).collect();
    let right: UInt32Array = pairs.iter().map(|(_, right)| *right as u32).collect();
    for (old, new) in old.iter().zip(new) {
        if old.data_type().is_nested() {
            let order = make_comparator(old, new, SortOptions::default()).map_err(|error| failed(&error))?;
            differs.iter_mut().zip(pairs).for_each(|(differs, (left, right))| *differs |= order(*left, *right).is_ne());
            continue;
        }
        let column = take(old, &left, None).and_then(|old| distinct(&old, &take(new, &right, None)?));
        let column = column.map_err(|error| failed(&error))?;
        differs.iter_mut().zip(column.values()).for_each(|(differs, column)| *differs |= column);
    }
    Ok(differs)
}

fn failed(error: &ArrowError) -> Error {
    Error::internal("results do not fit the schema").with_detail(error.to_string())
}

impl Operator for Updating {
    fn restore(&mut self, state: RestoredRows) -> Result<()> {
        match &mut self.user {
            _ if state.table.starts_with(OUTLINED_KEYS) => self.sorted.restore_gaps(&state.rows).map(drop),
            Some(user) if state.table == RESULTS => user.restore(&state),
            _ => self.changing.restore(&mut self.sorted, &state),
        }
    }

    fn finish_restore(&mut self, _horizon: Horizon) -> Result<()> {
        let keys = self.sorted.put_in_order();
        self.forget_aggregates(&keys)
    }

    fn expire_state(&mut self) -> Result<Progress> {
        self.sorted.tick();
        if self.is_expiry_paused { Ok(Progress::Done) } else { self.expire_keys() }
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        let mut progress = self.process_input(0, batch, out)?;
        while progress == Progress::More {
            progress = self.resume(out)?;
        }
        Ok(())
    }

    fn process_input(&mut self, _input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        let input = Input::new(&self.sorted.plan, &batch, self.range)?;
        while self.expire_state()? == Progress::More {}
        if batch.is_refresh() {
            let RefreshedRows { slots, keys } = self.sorted.refresh(&input, self.changing.identity_mut())?;
            self.pending = self.has_expiring_consumer.then(|| {
                let changes = Change::all(&self.sorted, [&Vec::from_iter(slots), &[]]);
                Pending { changes, refreshed_keys: Some(keys), ..Pending::default() }
            });
            return self.resume(out);
        }
        self.changing.apply(&mut self.sorted, &input, batch.ops.as_deref(), &mut ())?;
        let changes = Change::all(&self.sorted, self.changing.came_and_gone());
        if let Some(user) = &mut self.user {
            changes.iter().filter(|change| !change.came).try_for_each(|change| user.forget_key(change.key))?;
        }
        self.pending = Some(Pending { changes, ..Pending::default() });
        self.resume(out)
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.user.as_mut().map_or(Poll::Ready(()), |user| user.accumulators.poll_ready(cx))
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        let Some(mut pending) = self.pending.take() else { return Ok(Progress::Done) };
        if self.emit(&mut pending, out)? {
            self.pending = Some(pending);
            return Ok(Progress::More);
        }
        if pending.refreshed_keys.is_some() {
            return Ok(Progress::Done);
        }
        let mut touched: Vec<u32> = self.changing.touched().map(|(key, _)| *key).collect();
        self.sorted.renew_durably(&touched, self.changing.identity_mut())?;
        touched.retain(|key| self.sorted.lists[*key as usize].is_empty());
        self.forget_aggregates(&touched)?;
        self.changing.sweep(&mut self.sorted)?;
        Ok(Progress::Done)
    }

    fn advance(&mut self, _watermark: Watermark, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        while self.expire_state()? == Progress::More {}
        let results = self.user.as_mut().map(|user| user.freeze(since, memory)).transpose()?;
        Ok(Frozen::of(results.into_iter().chain([self.sorted.freeze(since, memory)?]).collect()))
    }

    fn state_bytes(&self) -> u64 {
        let results =
            self.user.as_ref().map_or(0, UserResults::bytes) + self.prefixes.as_ref().map_or(0, Prefixes::bytes);
        (self.sorted.bytes() + self.changing.bytes() + results) as u64
    }

    fn expiry_counts(&self) -> ExpiryCounts {
        self.sorted.expiry_counts
    }
}

impl Keyed for Updating {
    fn key_columns(&self, _input: usize) -> &[usize] {
        &self.sorted.plan.keys
    }

    fn keep_order_of_ties(&mut self) {
        self.changing.keeps_order_of_ties = true;
    }

    fn set_refresh_role(&mut self, role: &RefreshRole) {
        self.has_expiring_consumer = role.has_expiring_consumer;
        self.sorted.plan.volatile.clone_from(&role.volatile[0]);
    }

    fn numbered_tables(&mut self) -> Vec<&mut RowTable> {
        vec![&mut self.sorted.rows]
    }

    fn partial_keys(&mut self) -> Option<&mut dyn PartialKeys> {
        if self.can_have_partial_keys() { Some(self) } else { None }
    }

    fn paged_rows(&mut self) -> Option<Box<dyn PagedRows + '_>> {
        let rows =
            SortedRows { sorted: &mut self.sorted, identity: self.changing.identity_mut(), counts_values: false };
        if self.reach.begins_with_first() || self.user.is_some() { None } else { Some(Box::new(rows)) }
    }

    fn use_entry_stores(&mut self, stores: &mut EntryStores) -> Result<()> {
        self.user.iter().for_each(|user| user.accumulators.use_entry_stores(stores));
        Ok(())
    }

    fn lifetime_ms(&self, _table: Option<&str>) -> Option<u64> {
        self.sorted.rows.lifetime_ms()
    }
}
