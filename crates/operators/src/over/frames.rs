//! Determines the frame of each row and computes the aggregates over it.

use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::compute::concat;
use arrow::datatypes::i256;
use arrow_schema::{FieldRef, Schema, SchemaRef};
use weir_state::values::{Data, Form};
use weir_types::graph::{AggregateFunction, AggregateSpec, Frame};
use weir_types::{Error, Result};

use super::balanced::Balanced;
use super::first_occurrences::FirstOccurrences;
use super::float_sums::FloatSummation;
use super::frame_values::FrameValues;
use super::nth_values::NthRow;
use super::percentiles::slide_summaries;
use super::queue::{self, FrameState};
use crate::aggregate::accumulator::{Accumulator, Kind, Mean, OVERFLOW, add_wide, replaces};
use crate::aggregate::plan::{Call, Plan};
use crate::aggregate::result_columns::{Slots, TableSlice, aggregate_column};
use crate::aggregate::summary::Summarizer;
use crate::aggregate::table::{GroupTable, Input, Scratch};
use crate::aggregate::variance::{Moments, Sums};
use crate::sorted::list::Entry;

/// Appends the frames of the entries in `wanted` to `frames`. Supports only frames that end at the current row.
///
/// `entries` must be sorted and belong to one key, and `equal` tests whether two of them are peers. In the frames, the
/// first entry has the index `base`.
pub(super) fn add_frames(
    frame: Frame,
    entries: &[Entry],
    wanted: Range<usize>,
    base: usize,
    equal: impl Fn(Entry, Entry) -> bool,
    frames: &mut Vec<Range<usize>>,
) {
    let mut start = 0;
    let mut end = wanted.start;
    for index in wanted {
        let entry = entries[index];
        match frame {
            Frame::Rows { preceding } => {
                let preceding = preceding.and_then(|rows| usize::try_from(rows).ok());
                start = preceding.map_or(0, |rows| index.saturating_sub(rows));
                end = index + 1;
            }
            Frame::Between { .. } => (start, end) = (index, index),
            Frame::Range { preceding } => {
                end = end.max(index + 1);
                while entries.get(end).is_some_and(|next| equal(entry, *next)) {
                    end += 1;
                }
                if let Some(distance) = preceding {
                    let least = entry.lead.saturating_sub(distance);
                    while entries[start].lead < least {
                        start += 1;
                    }
                }
            }
        }
        frames.push(base + start..base + end);
    }
}

/// The approximate number of frame rows that are aggregated at once when frames are recomputed in full.
const MEMBERS_MAX: usize = 1 << 18;

/// Aggregate calls that are evaluated over ranges of rows.
#[derive(Debug)]
pub(crate) struct Calls {
    pub(super) plan: Plan,
    /// The columns of the input that calls read.
    pub(crate) columns: Vec<usize>,
    /// For each call, the summarizer that replaces its lists, if there is one. If there are any, all calls are
    /// [incremental](Calls::are_incremental).
    pub(super) summarizers: Vec<Option<Summarizer>>,
    pub(super) float_summation: FloatSummation,
    /// For each call, the number of the row whose value it returns, if it [stands for](super::nth_values) an `NTH_VALUE`.
    pub(super) row_numbers: Vec<Option<NonZeroU64>>,
}

impl Calls {
    /// Plans the calls. `outputs` are their planned output columns.
    pub(crate) fn new(aggregates: &[AggregateSpec], input: &SchemaRef, outputs: &[FieldRef]) -> Result<Self> {
        let mut columns: Vec<usize> =
            aggregates.iter().flat_map(|call| [call.argument, call.filter]).flatten().collect();
        columns.sort_unstable();
        columns.dedup();
        let place = |column: Option<usize>| column.and_then(|column| columns.binary_search(&column).ok());
        let moved = aggregates.iter().map(|call| AggregateSpec {
            argument: place(call.argument),
            filter: place(call.filter),
            ..call.clone()
        });
        let moved: Vec<AggregateSpec> = moved.collect();
        let read = Schema::new(columns.iter().map(|&column| input.field(column).clone()).collect::<Vec<_>>());
        let plan = Plan::new(&[], &moved, false, &read, &Schema::new(outputs.to_vec()))?;
        Ok(Self {
            plan,
            columns,
            summarizers: vec![None; aggregates.len()],
            float_summation: FloatSummation::Recomputed,
            row_numbers: vec![None; aggregates.len()],
        })
    }

    /// Returns the calls whose results are not summaries.
    fn unsummarized(&self) -> impl Iterator<Item = &Call> {
        self.plan
            .calls
            .iter()
            .zip(&self.summarizers)
            .filter(|(_, summarizer)| summarizer.is_none())
            .map(|(call, _)| call)
    }

    /// Returns whether no call has to be recomputed from all rows of each frame.
    pub(crate) fn are_incremental(&self) -> bool {
        self.unsummarized().all(|call| self.slides(call))
    }

    /// Returns whether [`Calls::slide`] can compute a call incrementally as the frame slides.
    fn slides(&self, call: &Call) -> bool {
        if sums_distinct_floats(call) { self.float_summation != FloatSummation::Recomputed } else { slides(call) }
    }

    /// Computes an incremental call over all `frames`. Returns its summaries, or stores its other results in `results`.
    pub(super) fn slide(
        &self,
        call: usize,
        (columns, input): (&[ArrayRef], &Input),
        frames: &mut impl Slide,
        results: &mut Accumulator,
    ) -> Result<Option<ArrayRef>> {
        if let Some(number) = self.row_numbers[call] {
            return slide_call((&self.plan, call), input, &mut NthRow { frames, number }, results).map(|()| None);
        }
        match &self.summarizers[call] {
            Some(summarizer) => slide_summaries(summarizer, (&self.plan, call), (columns, input), frames).map(Some),
            None if sums_distinct_floats(&self.plan.calls[call]) => {
                self.slide_distinct_floats(call, input, frames, results).map(|()| None)
            }
            None => slide_call((&self.plan, call), input, frames, results).map(|()| None),
        }
    }

    /// Returns one column per call with `frames` results. `compute` is called for each call, and works as [`Calls::slide`].
    pub(super) fn collect(
        &self,
        frames: usize,
        mut compute: impl FnMut(usize, &mut Accumulator) -> Result<Option<ArrayRef>>,
    ) -> Result<Vec<ArrayRef>> {
        let mut table = GroupTable::new(&self.plan, 0)?;
        let mut summaries = Vec::with_capacity(self.summarizers.len());
        for (call, results) in table.accumulators.iter_mut().enumerate() {
            results.grow(frames);
            summaries.push(compute(call, results)?);
        }
        let parts = [TableSlice { table: &table, slots: Slots::Range(0, frames) }];
        let column = |(call, summaries): (usize, Option<ArrayRef>)| {
            summaries.map_or_else(|| aggregate_column(&parts, call, &self.plan.calls[call]), Ok)
        };
        summaries.into_iter().enumerate().map(column).collect()
    }

    /// Returns whether any result has a variable size, such as a string or a list.
    pub(super) fn are_wide(&self) -> bool {
        let wide = |call: &Call| matches!(call.kind, Kind::Value(Form::Bytes) | Kind::List(_) | Kind::Rows(_));
        self.unsummarized().any(wide)
    }

    /// Returns whether any result contains all values of its frame.
    pub(super) fn make_lists(&self) -> bool {
        self.unsummarized().any(|call| call.fold.function == AggregateFunction::ArrayAgg)
    }

    /// Returns the input columns whose values the arrays contain, if there are arrays and all of them are `DISTINCT`.
    pub(super) fn distinct_list_columns(&self) -> Option<Vec<usize>> {
        let lists = self.unsummarized().filter(|call| call.fold.function == AggregateFunction::ArrayAgg);
        let column = |call: &Call| Some(self.columns[self.plan.arguments[call.argument.filter(|_| call.of_set)?]]);
        lists.map(column).collect::<Option<Vec<_>>>().filter(|columns| !columns.is_empty())
    }

    /// Returns one column per call, with the result for each frame. `columns` are the columns that the calls read. They
    /// have `rows` rows, which the frames index.
    ///
    /// Frames that only move forward cost amortised constant time per row, regardless of their length. A call that
    /// cannot [slide](slides) is recomputed for every frame, from its distinct values if it is `DISTINCT`.
    pub(crate) fn over(&self, columns: &[ArrayRef], rows: usize, frames: &[Range<usize>]) -> Result<Vec<ArrayRef>> {
        self.over_numbered(columns, rows, frames, None)
    }

    /// Returns whether any result depends on the order in which floating-point additions are grouped.
    pub(super) fn are_rounded(&self) -> bool {
        self.plan.calls.iter().any(is_rounded)
    }

    /// Like [`Calls::over`]. If the rows' sequence `numbers` are given, the rounding of each floating-point result
    /// depends only on the rows of its own frame.
    pub(super) fn over_numbered(
        &self,
        columns: &[ArrayRef],
        rows: usize,
        frames: &[Range<usize>],
        numbers: Option<&[i64]>,
    ) -> Result<Vec<ArrayRef>> {
        let input = Input::new(&self.plan, columns, rows)?;
        if frames.is_empty() || !self.unsummarized().any(|call| call.of_set && !self.slides(call)) {
            let members = (0..).zip(frames).flat_map(|(slot, frame)| frame.clone().map(move |row| (row as u32, slot)));
            return self.over_some((columns, &input), frames, numbers, members);
        }
        let recomputed = (0..self.plan.calls.len()).filter(|call| !self.slides(&self.plan.calls[*call]));
        let mut first_occurrences = FirstOccurrences::new(&self.plan, recomputed, &input);
        let mut parts = Vec::new();
        let mut first = 0;
        let mut members = Vec::new();
        for (index, frame) in frames.iter().enumerate() {
            let slot = (index - first) as u32;
            match &mut first_occurrences {
                Some(occurrences) => members.extend(occurrences.of(frame).map(|row| (row, slot))),
                None => members.extend(frame.clone().map(|row| (row as u32, slot))),
            }
            if members.len() >= MEMBERS_MAX || index + 1 == frames.len() {
                parts.push(self.over_some((columns, &input), &frames[first..=index], numbers, members.drain(..))?);
                first = index + 1;
            }
        }
        let failed = |error: arrow_schema::ArrowError| {
            Error::internal("could not concatenate results").with_detail(error.to_string())
        };
        let call =
            |call: usize| concat(&parts.iter().map(|part| part[call].as_ref()).collect::<Vec<_>>()).map_err(failed);
        (0..self.plan.calls.len()).map(call).collect()
    }

    /// `members` are the rows that the calls which cannot slide must aggregate, each with the index of its frame.
    fn over_some(
        &self,
        (columns, input): (&[ArrayRef], &Input),
        frames: &[Range<usize>],
        numbers: Option<&[i64]>,
        members: impl Iterator<Item = (u32, u32)>,
    ) -> Result<Vec<ArrayRef>> {
        let mut recomputed =
            if self.are_incremental() { None } else { Some(self.recompute(input, frames.len(), members)?) };
        let mut balanced = numbers.map(|numbers| Balanced::new(frames, numbers));
        self.collect(frames.len(), |index, results| {
            let call = &self.plan.calls[index];
            match (&mut recomputed, &mut balanced) {
                (Some(table), _) if !self.slides(call) => {
                    std::mem::swap(results, &mut table.accumulators[index]);
                    Ok(None)
                }
                (_, Some(balanced)) if is_rounded(call) => self.slide(index, (columns, input), balanced, results),
                _ => self.slide(index, (columns, input), &mut Anew(frames), results),
            }
        })
    }

    /// Accumulates the members of each of `frames` frames into the slot with that frame's index.
    fn recompute(&self, input: &Input, frames: usize, members: impl Iterator<Item = (u32, u32)>) -> Result<GroupTable> {
        let mut scratch = Scratch::default();
        let mut table = GroupTable::new(&self.plan, 0)?;
        table.accumulators.iter_mut().for_each(|accumulator| accumulator.grow(frames));
        let mut members = members.peekable();
        while members.peek().is_some() {
            let (some, slots): (Vec<u32>, Vec<u32>) = members.by_ref().take(MEMBERS_MAX).unzip();
            scratch.slots = slots;
            table.add(&self.plan, input, &some, &mut scratch)?;
        }
        Ok(table)
    }
}

/// A strategy for aggregating a sequence of frames. `put` receives the aggregate of each frame, in order.
pub(super) trait Slide {
    /// Aggregates each frame by combining partial results.
    fn over<T: queue::PartialAggregate>(
        &mut self,
        value: impl Fn(usize) -> Option<T>,
        combine: impl Fn(T, T) -> T,
        put: impl FnMut(u32, Option<T>),
    ) -> Result<()>;

    /// Aggregates each frame by adding the rows that enter it and removing those that leave it. The last
    /// argument of `change` is true for a row that enters.
    fn moving(
        &mut self,
        change: impl Fn(&mut FrameValues, usize, bool),
        put: impl FnMut(u32, &mut FrameValues) -> Result<()>,
    ) -> Result<()>;
}

/// Frames that are computed from scratch, with all of their rows in the input.
pub(super) struct Anew<'a>(pub(super) &'a [Range<usize>]);

impl Slide for Anew<'_> {
    fn over<T: queue::PartialAggregate>(
        &mut self,
        value: impl Fn(usize) -> Option<T>,
        combine: impl Fn(T, T) -> T,
        put: impl FnMut(u32, Option<T>),
    ) -> Result<()> {
        slide(self.0, value, combine, put);
        Ok(())
    }

    fn moving(
        &mut self,
        change: impl Fn(&mut FrameValues, usize, bool),
        mut put: impl FnMut(u32, &mut FrameValues) -> Result<()>,
    ) -> Result<()> {
        let mut state = FrameValues::default();
        let mut start = 0;
        let mut end = 0;
        for (slot, frame) in (0..).zip(self.0) {
            if frame.start >= end || frame.start < start || frame.end < end {
                state.clear();
                (start, end) = (frame.start, frame.start);
            }
            (end..frame.end).for_each(|row| change(&mut state, row, true));
            (start..frame.start).for_each(|row| change(&mut state, row, false));
            (start, end) = (frame.start, frame.end);
            put(slot, &mut state)?;
        }
        Ok(())
    }
}

/// Returns whether a call sums floating-point numbers.
fn is_rounded(call: &Call) -> bool {
    match call.kind {
        Kind::Value(Form::Float) => call.fold.function == AggregateFunction::Sum,
        kind => matches!(kind, Kind::Mean(Form::Float) | Kind::Variance(Form::Float)),
    }
}

fn sums_distinct_floats(call: &Call) -> bool {
    call.of_set && is_rounded(call) && matches!(call.fold.function, AggregateFunction::Sum | AggregateFunction::Avg)
}

/// Returns whether [`slide_call`] can compute a call incrementally as the frame slides.
fn slides(call: &Call) -> bool {
    use AggregateFunction::{Avg, Count, FirstValue, LastValue, Max, Min, Sum};
    let function = call.fold.function;
    if call.of_set {
        let is_exact = matches!(call.kind, Kind::Value(Form::Word | Form::Wide) | Kind::Mean(Form::Word | Form::Wide));
        return function == Count || (is_exact && matches!(function, Sum | Avg));
    }
    match call.kind {
        Kind::Count => function == Count,
        Kind::Value(_) => matches!(function, Sum | Min | Max | FirstValue | LastValue),
        Kind::Mean(_) => matches!(function, Sum | Avg),
        Kind::Variance(_) => true,
        Kind::List(_) | Kind::Rows(_) => false,
    }
}

/// Computes call `index` of the plan, which must be able to [slide](slides), over all frames.
fn slide_call(
    (plan, index): (&Plan, usize),
    input: &Input,
    frames: &mut impl Slide,
    into: &mut Accumulator,
) -> Result<()> {
    let call = &plan.calls[index];
    let values = call.argument.map(|argument| &input.arguments[argument]);
    let counts = |row: usize| values.is_none_or(|values| !values.is_null(row)) && input.passes(call.filter, row as u32);
    if let Some(set) = plan.set_of(index) {
        let keys = &input.sets[set];
        let change = |frame: &mut FrameValues, row, is_added| {
            frame.count_row(is_added);
            if counts(row) {
                frame.distinct.change(keys, row, is_added);
            }
        };
        return frames.moving(change, |slot, frame| put_distinct_total(into, slot, frame.distinct.total()));
    }
    let fold = call.fold;
    match (into, values.map(|values| &values.data)) {
        (Accumulator::Count(pages), _) => {
            let one = |row| counts(row).then_some(1_i64);
            frames.over(one, |a, b| a + b, |slot, count| *pages.get_mut(slot) = count.unwrap_or(0))?;
        }
        (Accumulator::Word(pages), Some(Data::Words(words))) => {
            let word = |row: usize| counts(row).then(|| words[row]);
            frames.over(word, fold.of_words()?, |slot, word| *pages.get_mut(slot) = word)?;
        }
        (Accumulator::Float(pages), Some(Data::Floats(floats))) => {
            let float = |row: usize| counts(row).then(|| floats[row]);
            frames.over(float, fold.of_floats()?, |slot, float| *pages.get_mut(slot) = float)?;
        }
        (Accumulator::Wide(pages), Some(Data::Wides(wides))) => {
            let wide = |row: usize| counts(row).then(|| wides[row]);
            frames.over(wide, fold.of_wides()?, |slot, wide| *pages.get_mut(slot) = wide)?;
        }
        (Accumulator::Bytes { values: pages, heap }, Some(Data::Bytes(bytes))) => {
            let text = |row| counts(row).then(|| Arc::<[u8]>::from(bytes.value(row)));
            let choose = |old: Arc<[u8]>, new: Arc<[u8]>| if replaces(fold.function, &old, &new) { new } else { old };
            frames.over(text, choose, |slot, text| {
                *heap += text.as_ref().map_or(0, |text| text.len());
                *pages.get_mut(slot) = text;
            })?;
        }
        (Accumulator::WordMean(pages), Some(Data::Words(words))) => {
            let mean = |row| counts(row).then(|| Mean { sum: words[row], count: 1 });
            frames
                .over(mean, added(i64::wrapping_add), |slot, mean| *pages.get_mut(slot) = mean.unwrap_or_default())?;
        }
        (Accumulator::FloatMean(pages), Some(Data::Floats(floats))) => {
            let mean = |row| counts(row).then(|| Mean { sum: floats[row], count: 1 });
            frames.over(mean, added(|a, b| a + b), |slot, mean| *pages.get_mut(slot) = mean.unwrap_or_default())?;
        }
        (Accumulator::WideMean(pages), Some(Data::Wides(wides))) => {
            let mean = |row| counts(row).then(|| Mean { sum: wides[row], count: 1 });
            frames.over(mean, added(add_wide), |slot, mean| *pages.get_mut(slot) = mean.unwrap_or_default())?;
        }
        (Accumulator::Sums(pages), Some(data @ (Data::Words(_) | Data::Wides(_)))) => {
            let sums = |row: usize| match data {
                Data::Words(words) => counts(row).then(|| Sums::of(words[row].into())),
                Data::Wides(wides) => counts(row).then(|| Sums::of(wides[row])),
                _ => None,
            };
            let add = |mut a: Sums, b| {
                a.add(b);
                a
            };
            frames.over(sums, add, |slot, sums| *pages.get_mut(slot) = sums.unwrap_or_default())?;
        }
        (Accumulator::Moments(pages), Some(Data::Floats(floats))) => {
            let moments = |row: usize| counts(row).then(|| Moments { count: 1, mean: floats[row], distances: 0.0 });
            let merge = |mut a: Moments, b| {
                a.merge(b);
                a
            };
            frames.over(moments, merge, |slot, moments| *pages.get_mut(slot) = moments.unwrap_or_default())?;
        }
        _ => return Err(Error::internal("an aggregate received values of a different type than planned")),
    }
    Ok(())
}

fn added<T>(add: impl Fn(T, T) -> T) -> impl Fn(Mean<T>, Mean<T>) -> Mean<T> {
    move |a, b| Mean { sum: add(a.sum, b.sum), count: a.count + b.count }
}

/// Stores a count, or an integer sum with its count, in a slot of a call's accumulator.
pub(super) fn put_total(results: &mut Accumulator, slot: u32, total: Mean<i64>) -> Result<()> {
    match results {
        Accumulator::Count(pages) => *pages.get_mut(slot) = total.count,
        Accumulator::Word(pages) => *pages.get_mut(slot) = (total.count > 0).then_some(total.sum),
        Accumulator::WordMean(pages) => *pages.get_mut(slot) = total,
        _ => return Err(Error::internal("an aggregate call does not support sliding frames")),
    }
    Ok(())
}

/// Like [`put_total`], for the exact sum of distinct integers or decimals.
fn put_distinct_total(results: &mut Accumulator, slot: u32, Mean { sum, count }: Mean<i256>) -> Result<()> {
    let decimal = || sum.to_i128().map_or(OVERFLOW, |sum| add_wide(sum, 0));
    match results {
        Accumulator::Wide(pages) => *pages.get_mut(slot) = (count > 0).then(decimal),
        Accumulator::WideMean(pages) => *pages.get_mut(slot) = Mean { sum: decimal(), count },
        _ => return put_total(results, slot, Mean { sum: sum.as_i128() as i64, count }),
    }
    Ok(())
}

/// Combines the values of each frame in order, with the two-stack algorithm. A frame's result combines a precomputed
/// suffix aggregate of the older rows with the running aggregate of the newer rows.
fn slide<T: Clone>(
    frames: &[Range<usize>],
    value: impl Fn(usize) -> Option<T>,
    combine: impl Fn(T, T) -> T,
    mut put: impl FnMut(u32, Option<T>),
) {
    // `tails` has the suffix aggregates of `start..middle`, and `behind` is the aggregate of `middle..end`.
    let mut tails = Vec::<Option<T>>::new();
    let mut start = 0;
    let mut middle = 0;
    let mut end = 0;
    let mut behind = None;
    for (slot, frame) in (0..).zip(frames) {
        if frame.start >= end || frame.start < start || frame.end < end {
            (start, middle, end, behind) = (frame.start, frame.start, frame.start, None);
        }
        while end < frame.end {
            behind = queue::join(behind, value(end), &combine);
            end += 1;
        }
        if frame.start > middle {
            (start, middle, behind) = (frame.start, end, None);
            tails.clear();
            tails.resize(end - start, None);
            let mut tail = None;
            for row in (start..end).rev() {
                tail = queue::join(value(row), tail, &combine);
                tails[row - start] = tail.clone();
            }
        }
        let rest = if frame.start < middle { tails[frame.start - start].clone() } else { None };
        put(slot, queue::join(rest, behind.clone(), &combine));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{AsArray, BooleanArray, StringArray};
    use arrow_schema::{DataType, Field};
    use proptest::prelude::*;

    use super::*;

    /// Returns frames that move forward by the first two numbers of each step, and start again if the third is 0.
    fn moving_frames(steps: Vec<(usize, usize, usize)>, rows: usize) -> Vec<Range<usize>> {
        let mut start = 0;
        let mut end = 0;
        let mut frames = Vec::new();
        for (forward, longer, dice) in steps {
            if dice == 0 {
                (start, end) = (0, 0);
            }
            start = (start + forward).min(rows);
            end = (end + longer).max(start).min(rows);
            frames.push(start..end);
        }
        frames
    }

    #[test]
    fn long_frames_are_counted_out_some_rows_at_a_time() {
        const ROWS: usize = 1_000;
        let texts: Vec<String> = (0..ROWS).map(|row| format!("{:03}", row * 7 % ROWS)).collect();
        let field = Field::new("text", DataType::Utf8, true);
        let input: SchemaRef = Arc::new(Schema::new(vec![field.clone()]));
        let calls = [AggregateFunction::Max, AggregateFunction::ArrayAgg].map(|function| AggregateSpec {
            function,
            argument: Some(0),
            distinct: false,
            filter: None,
        });
        let list = DataType::List(Field::new("element", DataType::Utf8, true).into());
        let calls = Calls::new(&calls, &input, &[Arc::new(field), Arc::new(Field::new("all", list, true))]).unwrap();
        let frames: Vec<_> = (0..ROWS).map(|row| 0..row + 1).collect();
        assert!(frames.iter().map(|frame| frame.len()).sum::<usize>() > MEMBERS_MAX);
        let found = calls.over(&[Arc::new(StringArray::from(texts.clone()))], ROWS, &frames).unwrap();
        let greatest = found[0].as_string::<i32>();
        let lists = found[1].as_list::<i32>();
        for row in 0..ROWS {
            assert_eq!(greatest.value(row), texts[..=row].iter().max().unwrap());
            let list = lists.value(row);
            assert!(list.as_string::<i32>().iter().flatten().eq(&texts[..=row]), "{row}");
        }
    }

    proptest! {
        #[test]
        fn sums_of_distinct_floats_in_growing_frames_have_the_bits_of_recomputed_ones(
            values in prop::collection::vec(prop::option::weighted(0.9, (-9..9).prop_map(|n| f64::from(n) / -7.0)), 1..60),
            data_type in prop::sample::select(vec![DataType::Float32, DataType::Float64]),
        ) {
            let field = Arc::new(Field::new("f", data_type.clone(), true));
            let input: SchemaRef = Arc::new(Schema::new(vec![Arc::clone(&field)]));
            let specs = [AggregateFunction::Sum, AggregateFunction::Avg]
                .map(|function| AggregateSpec { function, argument: Some(0), distinct: true, filter: None });
            let columns = [arrow::compute::cast(&arrow::array::Float64Array::from(values.clone()), &data_type).unwrap()];
            let frames: Vec<_> = (0..=values.len()).map(|end| 0..end).collect();
            let [recomputed, growing] = [FloatSummation::Recomputed, FloatSummation::Growing].map(|summation| {
                let calls = Calls::new(&specs, &input, &[Arc::clone(&field), Arc::clone(&field)]).unwrap();
                calls.with_float_summation(summation).over(&columns, values.len(), &frames).unwrap()
            });
            prop_assert_eq!(growing, recomputed);
        }

        #[test]
        fn distinct_lists_have_the_first_occurrences_of_their_frames(
            rows in prop::collection::vec((prop::option::weighted(0.8, "[a-d]"), any::<bool>()), 1..60),
            steps in prop::collection::vec((0usize..4, 0usize..6, 0usize..20), 1..60),
        ) {
            let input: SchemaRef =
                Arc::new(Schema::new(vec![Field::new("text", DataType::Utf8, true), Field::new("f", DataType::Boolean, true)]));
            let filters = [None, Some(1)];
            let calls = filters.map(|filter| AggregateSpec {
                function: AggregateFunction::ArrayAgg,
                argument: Some(0),
                distinct: true,
                filter,
            });
            let list = Arc::new(Field::new("all", DataType::List(Field::new("element", DataType::Utf8, true).into()), true));
            let calls = Calls::new(&calls, &input, &[Arc::clone(&list), list]).unwrap();
            let frames = moving_frames(steps, rows.len());
            let columns: [ArrayRef; 2] = [
                Arc::new(rows.iter().map(|(text, _)| text.as_deref()).collect::<StringArray>()),
                Arc::new(rows.iter().map(|(_, passes)| Some(*passes)).collect::<BooleanArray>()),
            ];
            let found = calls.over(&columns, rows.len(), &frames).unwrap();
            let input = Input::new(&calls.plan, &columns, rows.len()).unwrap();
            let all_rows = (0..).zip(&frames).flat_map(|(slot, frame)| frame.clone().map(move |row| (row as u32, slot)));
            prop_assert_eq!(found, calls.over_some((&columns, &input), &frames, None, all_rows).unwrap());
        }

        #[test]
        fn sliding_combines_each_frame_in_order(
            values in prop::collection::vec(prop::option::of(0u32..100), 1..60),
            steps in prop::collection::vec((0usize..4, 0usize..4, 0usize..20), 1..60),
        ) {
            let frames = moving_frames(steps, values.len());
            // The combining function is associative but not commutative, so it detects reordering.
            let texts: Vec<Option<(u64, u32)>> = values.iter().map(|value| value.map(|value| (value.into(), 1))).collect();
            let combine = |(a, _): (u64, u32), (b, digits): (u64, u32)| {
                (a.wrapping_mul(1_000_003u64.wrapping_pow(digits)).wrapping_add(b), digits)
            };
            let combine = |a: (u64, u32), b: (u64, u32)| (combine(a, b).0, a.1 + b.1);
            let mut found = Vec::new();
            slide(&frames, |row| texts[row], combine, |_, value| found.push(value));
            let expected: Vec<_> =
                frames.iter().map(|frame| texts[frame.clone()].iter().flatten().copied().reduce(combine)).collect();
            prop_assert_eq!(found, expected);
        }
    }
}
