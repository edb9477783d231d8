//! Incremental aggregates over sliding frames. The cost per row does not depend on the length of the frame.
//!
//! Counts and integer sums wrap around without losing information, so a row that leaves the frame is subtracted from
//! them. Other functions use [queues](super::queue). These aggregates are not part of snapshots. If a key has none yet,
//! for example after a restore, they are built by reading all of its stored rows once.

use std::any::Any;
use std::ops::Range;

use arrow::array::ArrayRef;
use weir_state::values::{Data, Form};
use weir_types::Result;
use weir_types::graph::AggregateFunction;

use super::distinct::Counted;
use super::frame_values::FrameValues;
use super::frames::{Calls, Slide, put_total};
use super::gaps::Gaps;
use super::queue::{AnyFrames, ByKey, FrameState, PartialAggregate, Queue};
use super::span_totals::SpanTotal;
use crate::aggregate::accumulator::{Kind, Mean};
use crate::aggregate::plan::Call;
use crate::aggregate::table::Input;

/// The incremental aggregates of all calls, by key.
#[derive(Debug)]
pub(super) struct Running {
    /// For each key, the sequence number of the last row that its aggregates include.
    last: Vec<Option<i64>>,
    /// For each call, the aggregates of the rows that have been emitted and are still stored.
    totals: Vec<Totals>,
}

/// The incremental state of one call.
#[derive(Debug)]
enum Totals {
    /// The sum and count of each key.
    Sums(Vec<Mean<i64>>),
    /// The cached frame states, or `None` before the first row.
    Frames(Option<Box<dyn AnyFrames>>),
}

impl Totals {
    /// Creates the empty state for an incremental call.
    fn of(call: &Call) -> Self {
        let sums = match call.kind {
            Kind::Count => true,
            Kind::Value(Form::Word) | Kind::Mean(Form::Word) => {
                matches!(call.fold.function, AggregateFunction::Sum | AggregateFunction::Avg)
            }
            _ => false,
        };
        if sums && !call.of_set { Self::Sums(Vec::new()) } else { Self::Frames(None) }
    }

    fn frames(&self) -> Option<&dyn AnyFrames> {
        match self {
            Self::Frames(frames) => frames.as_deref(),
            Self::Sums(_) => None,
        }
    }
}

/// The rows that are read for one key: previously emitted rows, followed by the due rows.
#[derive(Debug)]
pub(super) struct Stretch {
    pub(super) key: u32,
    /// The index of the first row among the rows read for all keys.
    pub(super) start: usize,
    /// The number of previously emitted rows.
    pub(super) emitted: usize,
    /// Whether the key's aggregates must be rebuilt. If so, all of its stored emitted rows are read.
    pub(super) rebuilds_state: bool,
    /// The number of leading rows that later frames no longer include.
    pub(super) leaving: usize,
    /// The indices of the due rows' frames.
    pub(super) frames: Range<usize>,
    /// The sequence number of the last row.
    pub(super) last: i64,
}

impl Running {
    /// Creates empty aggregates, or returns `None` if any call cannot slide.
    pub(super) fn new(calls: &Calls) -> Option<Self> {
        let totals = calls.plan.calls.iter().map(Totals::of).collect();
        calls.are_incremental().then_some(Self { last: Vec::new(), totals })
    }

    /// Returns whether a key's aggregates include its rows up to the sequence number `last`.
    pub(super) fn knows(&self, key: u32, last: i64) -> bool {
        self.last.get(key as usize).copied().flatten() == Some(last)
    }

    /// Returns one column per call, with the result for each frame. `columns` are the columns that the calls read. They
    /// have `rows` rows, which `stretches` and `frames` index.
    pub(super) fn over(
        &mut self,
        calls: &Calls,
        (columns, rows): (&[ArrayRef], usize),
        stretches: &[Stretch],
        frames: &[Range<usize>],
        gaps: &Gaps,
    ) -> Result<Vec<ArrayRef>> {
        let input = Input::new(&calls.plan, columns, rows)?;
        let keys = stretches.iter().map(|stretch| stretch.key as usize + 1).max().unwrap_or(0);
        let results = calls.collect(frames.len(), |index, results| {
            let totals = match &mut self.totals[index] {
                Totals::Sums(totals) => totals,
                Totals::Frames(known) => {
                    let mut onward = Onward { known, stretches, frames, gaps, call: index };
                    return calls.slide(index, (columns, &input), &mut onward, results);
                }
            };
            totals.resize(keys.max(totals.len()), Mean::default());
            let call = &calls.plan.calls[index];
            let change = changes_sum(call, &input);
            for stretch in stretches {
                let total = &mut totals[stretch.key as usize];
                if stretch.rebuilds_state {
                    *total =
                        gaps.get(stretch.key).and_then(|gap| sum_of(call, &gap.totals.0[index])).unwrap_or_default();
                }
                move_on(stretch, frames, total, &change, |slot, total| put_total(results, slot, *total))?;
            }
            Ok(None)
        })?;
        self.last.resize(keys.max(self.last.len()), None);
        for stretch in stretches {
            let known = self.totals.iter().filter_map(Totals::frames).all(|frames| frames.know(stretch.key));
            self.last[stretch.key as usize] = known.then_some(stretch.last);
        }
        Ok(results)
    }

    /// Passes a distinct value that has been loaded from a key's gap to the cached state of a call.
    pub(super) fn load_value(&mut self, key: u32, call: usize, value: &Counted) {
        if let Totals::Frames(Some(frames)) = &mut self.totals[call]
            && let Some(frames) = (frames.as_mut() as &mut dyn Any).downcast_mut::<ByKey<FrameValues>>()
        {
            frames.change_cached(key, |frame| frame.distinct.load(value.clone()));
        }
    }

    /// Invalidates the aggregates of key slots that were freed or reused.
    pub(super) fn forget(&mut self, keys: &[u32]) {
        for &key in keys {
            self.last.get_mut(key as usize).map(Option::take);
        }
        for totals in &mut self.totals {
            if let Totals::Frames(Some(frames)) = totals {
                frames.forget(keys);
            }
        }
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        let bytes = |totals: &Totals| match totals {
            Totals::Sums(totals) => totals.len() * size_of::<Mean<i64>>(),
            Totals::Frames(frames) => frames.as_ref().map_or(0, |frames| frames.bytes()),
        };
        self.totals.iter().map(bytes).sum::<usize>() + self.last.len() * size_of::<Option<i64>>()
    }
}

/// Frames that continue from the cached state of earlier frames.
struct Onward<'a> {
    known: &'a mut Option<Box<dyn AnyFrames>>,
    stretches: &'a [Stretch],
    frames: &'a [Range<usize>],
    gaps: &'a Gaps,
    /// The index of the call.
    call: usize,
}

impl Onward<'_> {
    /// Calls `move_on` for each stretch with the frame state of its key.
    fn each<S: FrameState>(&mut self, mut move_on: impl FnMut(&Stretch, &mut S) -> Result<()>) -> Result<()> {
        let known = self.known.get_or_insert_with(|| Box::<ByKey<S>>::default());
        // The downcast cannot fail, because a call always uses the same state type.
        let Some(known) = (known.as_mut() as &mut dyn Any).downcast_mut::<ByKey<S>>() else { return Ok(()) };
        let mut result = Ok(());
        for stretch in self.stretches {
            known.with(stretch.key, stretch.rebuilds_state, |state| result = move_on(stretch, state));
            std::mem::replace(&mut result, Ok(()))?;
        }
        Ok(())
    }
}

impl Slide for Onward<'_> {
    fn over<T: PartialAggregate>(
        &mut self,
        value: impl Fn(usize) -> Option<T>,
        combine: impl Fn(T, T) -> T,
        mut put: impl FnMut(u32, Option<T>),
    ) -> Result<()> {
        let Self { frames, gaps, call, .. } = *self;
        self.each(|stretch, queue: &mut Queue<T>| {
            let mut first = stretch.start;
            let mut next = stretch.start + stretch.emitted;
            if stretch.rebuilds_state {
                let gap = gaps.get(stretch.key);
                let after_gap = first + gap.map_or(0, |gap| gap.rows_before);
                (first..after_gap).for_each(|row| queue.push(value(row), &combine));
                gap.iter().for_each(|gap| queue.push(gap.totals.0[call].partial(), &combine));
                (after_gap..next).for_each(|row| queue.push(value(row), &combine));
            }
            for slot in stretch.frames.clone() {
                let frame = &frames[slot];
                (next..frame.end).for_each(|row| queue.push(value(row), &combine));
                (first..frame.start).for_each(|_| queue.pop(&combine));
                (first, next) = (first.max(frame.start), next.max(frame.end));
                put(slot as u32, queue.total(&combine));
            }
            (first..stretch.start + stretch.leaving).for_each(|_| queue.pop(&combine));
            Ok(())
        })
    }

    fn moving(
        &mut self,
        change: impl Fn(&mut FrameValues, usize, bool),
        mut put: impl FnMut(u32, &mut FrameValues) -> Result<()>,
    ) -> Result<()> {
        let Self { frames, gaps, call, .. } = *self;
        self.each(|stretch, values: &mut FrameValues| {
            if let Some(gap) = gaps.get(stretch.key).filter(|_| stretch.rebuilds_state) {
                values.clone_from(&gap.totals.0[call].values);
            }
            move_on(stretch, frames, values, &change, &mut put)
        })
    }
}

/// Returns a function that adds a row's value to a sum or subtracts it, unless the value is null or the call's filter
/// rejects the row.
fn changes_sum<'a>(call: &'a Call, input: &'a Input) -> impl Fn(&mut Mean<i64>, usize, bool) + 'a {
    let values = call.argument.map(|argument| &input.arguments[argument]);
    let words = values.and_then(|values| if let Data::Words(words) = &values.data { Some(words) } else { None });
    move |total, row, is_added| {
        if values.is_none_or(|values| !values.is_null(row)) && input.passes(call.filter, row as u32) {
            let sign = if is_added { 1 } else { -1 };
            total.sum = total.sum.wrapping_add(words.map_or(0, |words| words[row]).wrapping_mul(sign));
            total.count += sign;
        }
    }
}

/// Converts the total of a span to the form of [`Totals::Sums`]. A plain sum needs its count only to tell whether it is null.
fn sum_of(call: &Call, total: &SpanTotal) -> Option<Mean<i64>> {
    match call.kind {
        Kind::Count => total.partial().map(|count| Mean { sum: 0, count }),
        Kind::Value(_) => total.partial().map(|sum| Mean { sum, count: 1 }),
        _ => total.partial(),
    }
}

/// Slides a frame over one key's rows, and calls `put` with the state for each due row. If `stretch.rebuilds_state`
/// is set, `state` must include none of these rows.
fn move_on<S>(
    stretch: &Stretch,
    frames: &[Range<usize>],
    state: &mut S,
    change: &impl Fn(&mut S, usize, bool),
    mut put: impl FnMut(u32, &mut S) -> Result<()>,
) -> Result<()> {
    let mut first = stretch.start;
    let mut next = stretch.start + stretch.emitted;
    if stretch.rebuilds_state {
        (first..next).for_each(|row| change(state, row, true));
    }
    for slot in stretch.frames.clone() {
        (next..frames[slot].end).for_each(|row| change(state, row, true));
        (first..frames[slot].start).for_each(|row| change(state, row, false));
        (first, next) = (first.max(frames[slot].start), next.max(frames[slot].end));
        put(slot as u32, state)?;
    }
    (first..stretch.start + stretch.leaving).for_each(|row| change(state, row, false));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;

    use arrow::array::{
        AsArray, Decimal128Array, Float64Array, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray,
    };
    use arrow::datatypes::Int64Type;
    use arrow::util::display::array_value_to_string;
    use arrow_schema::{DataType, Field, Schema, SchemaRef, TimeUnit};
    use proptest::prelude::*;
    use weir_types::graph::{AggregateSpec, Frame, OverMode, OverSpec, SortColumn};
    use weir_types::key_range::KeyRange;

    use super::*;
    use crate::element::{Batch, Watermark};
    use crate::operator::{Operator, Progress};
    use crate::testing::Collected;
    use crate::ttl::StateTtl;

    #[derive(Clone, Debug)]
    struct Row {
        key: i64,
        time: i64,
        id: i64,
        value: Option<i64>,
    }

    /// The aggregate calls: function, argument column, result type, and whether the call is `DISTINCT`.
    const CALLS: [(AggregateFunction, usize, DataType, bool); 13] = [
        (AggregateFunction::Count, 3, DataType::Int64, false),
        (AggregateFunction::Min, 3, DataType::Int64, false),
        (AggregateFunction::Sum, 4, DataType::Float64, false),
        (AggregateFunction::Max, 4, DataType::Float64, false),
        (AggregateFunction::Avg, 4, DataType::Float64, false),
        (AggregateFunction::Sum, 5, DataType::Decimal128(38, 0), false),
        (AggregateFunction::Min, 5, DataType::Decimal128(9, 0), false),
        (AggregateFunction::LastValue, 3, DataType::Int64, false),
        (AggregateFunction::Max, 6, DataType::Utf8, false),
        (AggregateFunction::VarPop, 3, DataType::Int64, false),
        (AggregateFunction::Count, 6, DataType::Int64, true),
        (AggregateFunction::Sum, 3, DataType::Int64, true),
        (AggregateFunction::Sum, 5, DataType::Decimal128(38, 0), true),
    ];

    /// Returns a string that sorts in the same order as the number.
    fn text(value: i64) -> String {
        format!("{:03}", value + 50)
    }

    fn input() -> SchemaRef {
        let field = |name: &str, data_type| Field::new(name, data_type, true);
        Arc::new(Schema::new(vec![
            field("key", DataType::Int64),
            Field::new("ts", DataType::Timestamp(TimeUnit::Millisecond, None), false),
            field("id", DataType::Int64),
            field("int", DataType::Int64),
            field("float", DataType::Float64),
            field("dec", DataType::Decimal128(9, 0)),
            field("text", DataType::Utf8),
        ]))
    }

    fn batch(rows: &[Row]) -> Batch {
        let decimals: Decimal128Array = rows.iter().map(|row| row.value.map(i128::from)).collect();
        let columns: Vec<ArrayRef> = vec![
            Arc::new(rows.iter().map(|row| Some(row.key)).collect::<Int64Array>()),
            Arc::new(rows.iter().map(|row| Some(row.time)).collect::<TimestampMillisecondArray>()),
            Arc::new(rows.iter().map(|row| Some(row.id)).collect::<Int64Array>()),
            Arc::new(rows.iter().map(|row| row.value).collect::<Int64Array>()),
            Arc::new(rows.iter().map(|row| row.value.map(|value| value as f64)).collect::<Float64Array>()),
            Arc::new(decimals.with_precision_and_scale(9, 0).unwrap()),
            Arc::new(rows.iter().map(|row| row.value.map(text)).collect::<StringArray>()),
        ];
        Batch::inserts(RecordBatch::try_new(input(), columns).unwrap())
    }

    fn operator(frame: Frame) -> Box<dyn Operator> {
        let aggregates = CALLS.map(|(function, argument, _, distinct)| AggregateSpec {
            function,
            argument: Some(argument),
            distinct,
            filter: None,
        });
        let order = vec![SortColumn { column: 1, descending: false, nulls_first: true }];
        let spec = OverSpec { keys: vec![0], order, frame, aggregates: aggregates.to_vec(), mode: OverMode::EventTime };
        let results = (0..).zip(CALLS).map(|(index, (_, _, result, _))| Field::new(format!("a{index}"), result, true));
        let fields: Vec<Field> = input().fields().iter().map(|field| Field::clone(field)).chain(results).collect();
        let output = Arc::new(Schema::new(fields));
        super::super::build(&spec, &input(), output, KeyRange::FULL, &StateTtl::default()).unwrap()
    }

    fn expected(rows: &[Row], frame: Frame) -> BTreeMap<i64, Vec<String>> {
        let of_row = |(place, row): (usize, &Row)| {
            let before: Vec<&Row> = rows[..=place].iter().filter(|other| other.key == row.key).collect();
            let frame: Vec<&Row> = match frame {
                Frame::Rows { preceding } => {
                    before[before.len().saturating_sub(preceding.unwrap() as usize + 1)..].to_vec()
                }
                Frame::Range { preceding } => {
                    let least = row.time - preceding.unwrap() as i64;
                    let within = |other: &&Row| other.key == row.key && (least..=row.time).contains(&other.time);
                    rows.iter().filter(within).collect()
                }
                Frame::Between { .. } => panic!("these frames end with their rows"),
            };
            let values: Vec<i64> = frame.iter().filter_map(|row| row.value).collect();
            let sum = values.iter().sum::<i64>();
            let count = values.len() as i64;
            let squares = values.iter().map(|value| value * value).sum::<i64>();
            let distinct: BTreeSet<i64> = values.iter().copied().collect();
            let some = |text: String| if values.is_empty() { String::new() } else { text };
            let least = values.iter().min().copied().unwrap_or(0);
            let most = values.iter().max().copied().unwrap_or(0);
            let results = vec![
                values.len().to_string(),
                some(least.to_string()),
                some(format!("{:?}", sum as f64)),
                some(format!("{:?}", most as f64)),
                some(format!("{:?}", sum as f64 / values.len() as f64)),
                some(sum.to_string()),
                some(least.to_string()),
                some(values.last().map_or_else(String::new, i64::to_string)),
                some(text(most)),
                some(((squares * count - sum * sum) / (count * count).max(1)).to_string()),
                distinct.len().to_string(),
                some(distinct.iter().sum::<i64>().to_string()),
                some(distinct.iter().sum::<i64>().to_string()),
            ];
            (row.id, results)
        };
        rows.iter().enumerate().map(of_row).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn frame_results_do_not_depend_on_batching(
            rows in prop::collection::vec((0..10i64, 0..3i64, prop::option::weighted(0.9, -50..50i64)), 1..300),
            cuts in prop::collection::vec(1usize..60, 1..20),
            frame in prop_oneof![
                (0u64..90).prop_map(|rows| Frame::Rows { preceding: Some(rows) }),
                (0u64..90).prop_map(|reach| Frame::Range { preceding: Some(reach) }),
            ],
        ) {
            let mut time = 0;
            // Most rows have the same key.
            let rows: Vec<Row> = (0..).zip(rows).map(|(id, (key, later, value))| {
                time += later;
                Row { key: key / 8, time, id, value }
            }).collect();
            let mut over = operator(frame);
            let mut out = Collected::default();
            let mut left = rows.as_slice();
            for cut in cuts.iter().cycle() {
                let (some, rest) = left.split_at(left.len().min(*cut));
                let Some(last) = some.last() else { break };
                over.process(batch(some), &mut out).unwrap();
                // More rows with the same timestamp may follow.
                while over.advance(Watermark(last.time - 1), &mut out).unwrap() == Progress::More {}
                left = rest;
            }
            while over.advance(Watermark::MAX, &mut out).unwrap() == Progress::More {}
            let mut found = BTreeMap::new();
            for batch in &out.0 {
                let ids = batch.rows.column(2).as_primitive::<Int64Type>().values();
                for (row, id) in ids.iter().enumerate() {
                    let results = &batch.rows.columns()[input().fields().len()..];
                    let results = results.iter().map(|column| array_value_to_string(column, row).unwrap());
                    prop_assert!(found.insert(*id, results.collect::<Vec<_>>()).is_none());
                }
            }
            prop_assert_eq!(found, expected(&rows, frame));
        }
    }
}
