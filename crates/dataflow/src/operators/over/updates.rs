//! `OVER` aggregation whose results can change. It supports any sort order and updating input.
//!
//! The operator keeps all rows. A batch can change only the results of the rows near those that it inserted or removed
//! ([`super::compared`]). Both the old and the new results are computed, so no result has to be stored. The work
//! proceeds a few rows at a time and waits for downstream capacity between steps.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, Float64Array, Int64Array, RecordBatch, UInt32Array, make_comparator};
use arrow::buffer::ScalarBuffer;
use arrow::compute::kernels::cmp::distinct;
use arrow::compute::{SortOptions, interleave, take};
use arrow_schema::{ArrowError, SchemaRef};
use weir_state::memory::Memory;
use weir_state::{Horizon, RestoredRows, Since};
use weir_types::graph::{AggregateFunction, AggregateSpec, Output, OverSpec, Positional, RowChanges};
use weir_types::key_range::KeyRange;
use weir_types::{Error, Result};

use super::compared::{Change, Compared, Side};
use super::frame_bounds::FrameBounds;
use super::frames::Calls;
use super::positional::{ntile, share};
use crate::element::{Batch, RowOp, Watermark};
use crate::operator::{Collector, Frozen, Keyed, Operator, Progress};
use crate::operators::portion::Room;
use crate::operators::sorted::{Changing, Input, Picked, RowPlan, Sorted};
use crate::operators::ttl::StateTtl;

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct Updating {
    output: SchemaRef,
    range: KeyRange,
    reach: FrameBounds,
    update_before: bool,
    /// Those that aggregate values.
    calls: Calls,
    /// The others, each with its place among all and its argument.
    positional: Vec<(usize, Positional, Option<usize>)>,
    sorted: Sorted,
    changing: Changing<()>,
    pending: Option<Pending>,
}

/// Rows of as many keys are compared at once as have about so many in their frames.
const MEMBERS_MAX: usize = 1 << 16;

/// What a batch has changed, while it is being emitted.
#[derive(Debug, Default)]
struct Pending {
    changes: Vec<Change>,
    /// The first of the touched keys that is not compared with what it was.
    next_key: usize,
    compared: Option<Compared>,
    results: Option<Results>,
}

/// What is to be emitted of the results of some rows.
#[derive(Debug, Default)]
struct Results {
    /// By call.
    before: Vec<ArrayRef>,
    after: Vec<ArrayRef>,
    ops: Vec<u8>,
    rows: Vec<u32>,
    /// For each: whether it is what was before (0) or what is after (1), and its place there.
    picks: Vec<(usize, usize)>,
    /// So many have been emitted.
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
    ) -> Result<Self> {
        let sorted = Sorted::new(RowPlan::new(&spec.keys, &spec.order, input, true)?);
        let changing = Changing::new(&sorted, changes);
        let (mut aggregates, mut fields, mut positional): (Vec<AggregateSpec>, _, _) =
            (Vec::new(), Vec::new(), Vec::new());
        for (index, (call, field)) in spec.aggregates.iter().zip(&output.fields()[input.fields().len()..]).enumerate() {
            if let AggregateFunction::Positional(function) = call.function {
                positional.push((index, function, call.argument));
            } else {
                aggregates.push(call.clone());
                fields.push(Arc::clone(field));
            }
        }
        let calls = Calls::new(&aggregates, input, &fields)?;
        let reach = FrameBounds::of(spec.frame);
        Ok(Self { output, range, reach, update_before, calls, positional, sorted, changing, pending: None })
    }

    /// The same, whose keys have a time to live.
    pub(super) fn with_ttl(mut self, ttl: &StateTtl) -> Result<Self> {
        self.sorted = self.sorted.with_idle_ttl(ttl)?;
        Ok(self)
    }

    /// Compares the rows of some more keys with those before the batch; none: there are no more keys.
    fn compare(&self, changes: &[Change], next_key: &mut usize) -> Option<Compared> {
        let mut compared = Compared::default();
        while compared.before.members.len() + compared.after.members.len() < MEMBERS_MAX
            && let Some((key, ())) = self.changing.touched_at(*next_key)
        {
            *next_key += 1;
            let changes = &changes[changes.partition_point(|change| change.key < *key)..];
            compared.add(&self.sorted, self.reach, &changes[..changes.partition_point(|change| change.key == *key)]);
        }
        compared.pair_off();
        (!compared.rows.is_empty()).then_some(compared)
    }

    /// The results of some more rows: of as many as they fit in memory.
    fn next_results(&self, compared: &mut Compared) -> Result<Results> {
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
        let some = &rows[*next..*next + Room::wide().take_some(left)];
        *next += some.len();
        let mut results = Results {
            before: self.results(before, some.iter().filter_map(|(old, _)| *old))?,
            after: self.results(after, some.iter().filter_map(|(_, new)| *new))?,
            ..Results::default()
        };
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
                ((Some(was), Some(is)), (Some(old), Some(new))) if differs.next() == Some(true) => {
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

    /// The results of rows in these places.
    fn results(&self, side: &Side, places: impl Iterator<Item = usize>) -> Result<Vec<ArrayRef>> {
        let places: Vec<usize> = places.collect();
        let mut results = self.aggregated(side, &places)?;
        for &(index, function, argument) in &self.positional {
            results.insert(index, self.by_position(side, &places, function, argument)?);
        }
        Ok(results)
    }

    fn aggregated(&self, side: &Side, places: &[usize]) -> Result<Vec<ArrayRef>> {
        // Neighbours often have the same frame.
        let (mut frames, mut of_place): (Vec<Range<usize>>, _) = (Vec::new(), Vec::with_capacity(places.len()));
        for frame in places.iter().map(|place| &side.frames[*place]) {
            if frames.last() != Some(frame) {
                frames.push(frame.clone());
            }
            of_place.push(frames.len() as u32 - 1);
        }
        let first = frames.iter().map(|frame| frame.start).min().unwrap_or(0);
        let end = frames.iter().map(|frame| frame.end).max().unwrap_or(0);
        frames.iter_mut().for_each(|frame| *frame = frame.start - first..frame.end - first);
        let rows: Vec<u32> = side.members[first..end].iter().map(|member| member.row).collect();
        let columns = self.columns(&rows, &mut self.calls.columns.iter().copied())?;
        // From the first row on, terms are added one after the other anyway.
        let numbers = (self.calls.are_rounded() && !self.reach.begins_with_first())
            .then(|| rows.iter().map(|row| self.sorted.rows.number(*row)).collect::<Vec<_>>());
        let results = self.calls.over_numbered(&columns, rows.len(), &frames, numbers.as_deref())?;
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
        // Each row's frame, and its rank in it where the frame has all rows.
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
                    let peers =
                        FrameBounds::PEERS.around(&self.sorted, (all[rank], rank), all.len(), |_, is_before| {
                            all.partition_point(|entry| is_before(*entry))
                        });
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

    /// Emits a batch of what has changed, and answers whether there was anything left.
    fn emit(&self, pending: &mut Pending, out: &mut dyn Collector) -> Result<bool> {
        loop {
            if let Some(results) = pending.results.as_mut().filter(|results| results.sent < results.ops.len()) {
                return self.send(results, out).map(|()| true);
            }
            match pending.compared.as_mut().filter(|compared| compared.next < compared.rows.len()) {
                Some(compared) => pending.results = Some(self.next_results(compared)?),
                None => match self.compare(&pending.changes, &mut pending.next_key) {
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

/// For each pair of places, whether some result differs.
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
        self.changing.restore(&mut self.sorted, &state)
    }

    fn finish_restore(&mut self, _horizon: Horizon) -> Result<()> {
        self.sorted.put_in_order();
        Ok(())
    }

    /// Without a word, as in Flink.
    fn forget_old(&mut self) -> Result<Progress> {
        let changing = &mut self.changing;
        let gone = self.sorted.expire_keys(|_| false, |row| changing.forget(row))?;
        Ok(if gone.is_some() { Progress::More } else { Progress::Done })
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
        while self.forget_old()? == Progress::More {}
        self.changing.apply(&mut self.sorted, &input, batch.ops.as_deref(), |_, _| ())?;
        let changes = Change::all(&self.sorted, self.changing.came_and_gone());
        self.pending = Some(Pending { changes, ..Pending::default() });
        self.resume(out)
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        let Some(mut pending) = self.pending.take() else { return Ok(Progress::Done) };
        if self.emit(&mut pending, out)? {
            self.pending = Some(pending);
            return Ok(Progress::More);
        }
        let touched: Vec<u32> = self.changing.touched().map(|(key, _)| *key).collect();
        self.sorted.renew(&touched);
        self.changing.sweep(&mut self.sorted)?;
        Ok(Progress::Done)
    }

    fn advance(&mut self, _watermark: Watermark, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    fn freeze(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        while self.forget_old()? == Progress::More {}
        Ok(Frozen::of(vec![self.sorted.freeze(since, memory)?]))
    }

    fn state_bytes(&self) -> u64 {
        (self.sorted.bytes() + self.changing.bytes()) as u64
    }
}

impl Keyed for Updating {
    fn key_columns(&self, _input: usize) -> &[usize] {
        &self.sorted.plan.keys
    }

    fn lifetime_ms(&self, _table: Option<&str>) -> Option<u64> {
        self.sorted.rows.lifetime_ms()
    }
}
