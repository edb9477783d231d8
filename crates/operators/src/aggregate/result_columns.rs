//! Builds the output columns of an aggregate from its keys and accumulators.

use std::sync::Arc;

use arrow::array::{ArrayRef, ListArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::concat;
use arrow::datatypes::{DataType, FieldRef};
use arrow::error::ArrowError;
use weir_functions::nulls::NullsBuilder;
use weir_state::keys::KeyValue;
use weir_state::pages::{Cell, Pages};
use weir_state::values::{Data, Form, Values};
use weir_types::graph::AggregateFunction;
use weir_types::{Error, Result};

use super::accumulator::{Accumulator, Mean, OVERFLOW};
use super::list::{self, List};
use super::plan::Call;
use super::rows::Rows;
use super::table::GroupTable;
use super::variance::{Moments, Sums};

/// A table and a selection of its slots.
pub(crate) struct TableSlice<'a> {
    pub(crate) table: &'a GroupTable,
    pub(crate) slots: Slots<'a>,
}

/// A selection of slots.
#[derive(Clone, Copy)]
pub(crate) enum Slots<'a> {
    /// A half-open range of slots.
    Range(usize, usize),
    /// The listed slots, in this order.
    List(&'a [u32]),
}

impl Slots<'_> {
    pub(crate) fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        let (range, list) = match *self {
            Self::Range(from, to) => (from as u32..to as u32, [].as_slice()),
            Self::List(list) => (0..0, list),
        };
        range.chain(list.iter().copied())
    }

    /// Appends one value for each slot. The loop is kept short, so that the cache misses of many slots overlap.
    #[inline]
    fn read<T>(self, values: &mut Vec<T>, value: impl FnMut(u32) -> T) {
        match self {
            Self::Range(from, to) => values.extend((from as u32..to as u32).map(value)),
            Self::List(list) => values.extend(list.iter().copied().map(value)),
        }
    }
}

/// Returns an empty vector with capacity for the selected slots of all parts.
fn column_buffer<T>(parts: &[TableSlice<'_>]) -> Vec<T> {
    Vec::with_capacity(parts.iter().map(|part| part.slots.iter().size_hint().0).sum())
}

/// Builds the output column of a key.
pub(crate) fn key_column(
    parts: &[TableSlice<'_>],
    column: usize,
    form: Form,
    data_type: &DataType,
) -> Result<ArrayRef> {
    if let Some(words) = non_null_words(parts, column) {
        return Values::words_to_array(data_type, words, None);
    }
    let keys = parts.iter().flat_map(|part| part.slots.iter().map(|slot| part.table.keys.key(column, slot)));
    match form {
        Form::Word | Form::Float => {
            let (words, nulls) = collect(keys.map(|key| match key {
                KeyValue::Word(word) => Some(word),
                _ => None,
            }));
            Values::words_to_array(data_type, words, nulls)
        }
        Form::Wide => {
            let (wides, nulls) = collect(keys.map(|key| match key {
                KeyValue::Wide(wide) => Some(wide),
                _ => None,
            }));
            Values::wides_to_array(data_type, wides, nulls)
        }
        Form::Bytes => Values::bytes_to_array(
            data_type,
            keys.map(|key| match key {
                KeyValue::Bytes(bytes) => Some(bytes),
                _ => None,
            }),
        ),
    }
}

/// Builds the output column of a key from some rows of the input. `keys` must be in key form.
pub(crate) fn input_key_column(keys: &Values, rows: &[u32], data_type: &DataType) -> Result<ArrayRef> {
    let rows = || rows.iter().map(|&row| row as usize);
    let nulls = || keys.nulls.as_ref().and_then(|nulls| collect(rows().map(|row| nulls.is_valid(row).then_some(()))).1);
    match &keys.data {
        Data::Words(words) => Values::words_to_array(data_type, rows().map(|row| words[row]).collect(), nulls()),
        Data::Wides(wides) => Values::wides_to_array(data_type, rows().map(|row| wides[row]).collect(), nulls()),
        Data::Bytes(bytes) => {
            Values::bytes_to_array(data_type, rows().map(|row| (!keys.is_null(row)).then(|| bytes.value(row))))
        }
        Data::Floats(_) => Err(Error::internal("a floating-point key was not normalised")),
    }
}

/// Returns the values of a key column, if there are parts and all of them store it as words without nulls.
fn non_null_words(parts: &[TableSlice<'_>], column: usize) -> Option<Vec<i64>> {
    parts.first()?.table.keys.non_null_words(column)?;
    let mut words = column_buffer(parts);
    for part in parts {
        let pages = part.table.keys.non_null_words(column)?;
        part.slots.read(&mut words, |slot| *pages.get(slot));
    }
    Some(words)
}

/// Builds the output column of an aggregate call.
pub(crate) fn aggregate_column(parts: &[TableSlice<'_>], index: usize, call: &Call) -> Result<ArrayRef> {
    let output = &call.output_type;
    let is_sum = call.fold.function == AggregateFunction::Sum;
    match parts.first().map(|part| &part.table.accumulators[index]) {
        Some(Accumulator::Count(_)) => {
            let (counts, nulls) = gather(parts, index, counts, |&count| Some(count));
            Values::words_to_array(output, counts, nulls)
        }
        Some(Accumulator::Word(_)) => {
            let (words, nulls) = gather(parts, index, words, |&value| value);
            match output {
                DataType::Float32 | DataType::Float64 => Err(mismatch(output)),
                _ => Values::words_to_array(output, words, nulls),
            }
        }
        Some(Accumulator::Float(_)) => {
            let (floats, nulls) = gather(parts, index, floats, |&value| value);
            Values::floats_to_array(output, floats, nulls)
        }
        Some(Accumulator::Wide(_)) => {
            let (wides, nulls) = gather(parts, index, wides, |wide| wide.filter(|&wide| wide != OVERFLOW));
            Values::wides_to_array(output, wides, nulls)
        }
        Some(Accumulator::Bytes { .. }) => {
            Values::bytes_to_array(output, cells(parts, index, bytes).map(Option::as_deref))
        }
        Some(Accumulator::WordMean(_)) if is_sum => {
            let (words, nulls) = gather(parts, index, word_means, |mean| (mean.count != 0).then_some(mean.sum));
            Values::words_to_array(output, words, nulls)
        }
        Some(Accumulator::FloatMean(_) | Accumulator::ExactMean(..)) if is_sum => {
            let (floats, nulls) = gather(parts, index, float_means, |mean| (mean.count != 0).then_some(mean.sum));
            Values::floats_to_array(output, floats, nulls)
        }
        Some(Accumulator::WideMean(_)) if is_sum => {
            let sum = |mean: &Mean<i128>| (mean.count != 0 && mean.sum != OVERFLOW).then_some(mean.sum);
            let (wides, nulls) = gather(parts, index, wide_means, sum);
            Values::wides_to_array(output, wides, nulls)
        }
        Some(Accumulator::WordMean(_)) => {
            let (words, nulls) = gather(parts, index, word_means, |mean| mean.sum.checked_div(mean.count));
            Values::words_to_array(output, words, nulls)
        }
        Some(Accumulator::FloatMean(_) | Accumulator::ExactMean(..)) => {
            let (floats, nulls) =
                gather(parts, index, float_means, |mean| (mean.count != 0).then(|| mean.sum / mean.count as f64));
            Values::floats_to_array(output, floats, nulls)
        }
        Some(Accumulator::WideMean(_)) => {
            let scales = match (&call.argument_type, output) {
                (Some(DataType::Decimal128(_, from)), DataType::Decimal128(_, to)) => to - from,
                _ => return Err(mismatch(output)),
            };
            let (wides, nulls) = gather(parts, index, wide_means, |mean| wide_mean(mean, scales.unsigned_abs().into()));
            Values::wides_to_array(output, wides, nulls)
        }
        Some(Accumulator::Sums(_)) => {
            if let (Some(DataType::Decimal128(_, from)), DataType::Decimal128(_, to)) = (&call.argument_type, output) {
                let (wides, nulls) = gather(parts, index, sums, |sums| sums.decimal(call.fold.function, *from, *to));
                return Values::wides_to_array(output, wides, nulls);
            }
            let (words, nulls) = gather(parts, index, sums, |sums| sums.whole(call.fold.function));
            Values::words_to_array(output, words, nulls)
        }
        Some(Accumulator::Moments(_) | Accumulator::ExactMoments(..)) => {
            let (floats, nulls) = gather(parts, index, moments, |moments| moments.result(call.fold.function));
            Values::floats_to_array(output, floats, nulls)
        }
        Some(Accumulator::List { form, .. }) => {
            let lists = cells(parts, index, lists).map(|list| list.elements(*form));
            list::results(lists, *form, call.fold.function, output)
        }
        Some(Accumulator::Rows(rows)) => {
            let function = call.fold.function;
            match (function, output, parts) {
                (AggregateFunction::ArrayAgg, DataType::List(element), [part]) => {
                    return arrays(rows, part.slots, element);
                }
                (AggregateFunction::Collect, _, [part]) => return rows.multisets(part.slots.iter(), output),
                _ => {}
            }
            let lists = parts.iter().flat_map(|part| {
                let rows = match &part.table.accumulators[index] {
                    Accumulator::Rows(rows) => Some(rows),
                    _ => None,
                };
                rows.into_iter().flat_map(|rows| part.slots.iter().map(move |slot| rows.list(slot, function)))
            });
            list::results(lists, rows.form, function, output)
        }
        None => Err(Error::internal("no groups to compute results for")),
    }
}

/// Builds an `ARRAY_AGG` column from lists with a state row per value.
fn arrays(rows: &Rows, groups: Slots<'_>, element: &FieldRef) -> Result<ArrayRef> {
    if let Some(summaries) = rows.summary_column(groups.iter())? {
        return Ok(summaries);
    }
    let (arrays, lengths) = rows.arrays(groups.iter(), element.data_type())?;
    if arrays.is_empty() {
        return Ok(Arc::new(ListArray::new_null(FieldRef::clone(element), 0)));
    }
    let failed =
        |error: ArrowError| Error::internal("could not build a column from lists").with_detail(error.to_string());
    let nulls = NullBuffer::from_iter(lengths.iter().map(|length| *length > 0));
    let offsets = OffsetBuffer::from_lengths(lengths);
    let values = concat(&arrays.iter().map(AsRef::as_ref).collect::<Vec<_>>()).map_err(failed)?;
    let lists = ListArray::try_new(FieldRef::clone(element), offsets, values, Some(nulls)).map_err(failed)?;
    Ok(Arc::new(lists))
}

/// Returns the mean with `more` additional decimal places, rounded half away from zero. Returns `None` if there are no
/// rows or the value exceeds 38 digits.
fn wide_mean(mean: &Mean<i128>, more: u32) -> Option<i128> {
    if mean.count == 0 || mean.sum == OVERFLOW {
        return None;
    }
    let count = i128::from(mean.count);
    let scale = 10i128.checked_pow(more)?;
    let whole = (mean.sum / count).checked_mul(scale)?;
    let rest = (mean.sum % count).checked_mul(scale)?;
    let rounded = whole + rest / count + (rest % count * 2 / count);
    (rounded.abs() < 10i128.pow(38)).then_some(rounded)
}

fn mismatch(output: &DataType) -> Error {
    Error::internal(format!("an aggregate was planned as {output}"))
}

pub(crate) fn collect<T: Default>(cells: impl Iterator<Item = Option<T>>) -> (Vec<T>, Option<NullBuffer>) {
    let mut nulls = NullsBuilder::default();
    let values = cells.map(|cell| record_null(cell, &mut nulls)).collect();
    (values, nulls.finish())
}

/// Appends the validity of `value` to `nulls`, and returns the value to store in the column.
#[inline(always)]
fn record_null<T: Default>(value: Option<T>, nulls: &mut NullsBuilder) -> T {
    nulls.push(value.is_some());
    value.unwrap_or_default()
}

/// Returns the fixed-width `result` of each accumulator cell of `parts`. `pick` selects the accumulator variant.
fn gather<C: Cell + Copy, T: Default>(
    parts: &[TableSlice<'_>],
    index: usize,
    pick: fn(&Accumulator) -> Option<&Pages<C>>,
    result: impl Fn(&C) -> Option<T>,
) -> (Vec<T>, Option<NullBuffer>) {
    // Copy the cells first, so that no computation or branch waits for a cache miss.
    let mut cells = column_buffer(parts);
    for part in parts {
        if let Some(pages) = pick(&part.table.accumulators[index]) {
            part.slots.read(&mut cells, |slot| *pages.get(slot));
        }
    }
    collect(cells.iter().map(result))
}

/// Returns the accumulator cells of `parts` in order. `pick` selects the accumulator variant.
fn cells<'a, T: Cell + 'a>(
    parts: &'a [TableSlice<'_>],
    index: usize,
    pick: fn(&Accumulator) -> Option<&Pages<T>>,
) -> impl Iterator<Item = &'a T> {
    parts.iter().flat_map(move |part| {
        let pages = pick(&part.table.accumulators[index]);
        pages.into_iter().flat_map(move |pages| {
            let (from, to, list) = match part.slots {
                Slots::Range(from, to) => (from, to, [].as_slice()),
                Slots::List(list) => (0, 0, list),
            };
            pages.range(from, to).chain(list.iter().map(|&slot| pages.get(slot)))
        })
    })
}

macro_rules! picks {
    ($($name:ident($pattern:pat => $pages:ident): $cell:ty;)*) => {
        $(pub(crate) fn $name(accumulator: &Accumulator) -> Option<&Pages<$cell>> {
            match accumulator {
                $pattern => Some($pages),
                _ => None,
            }
        })*
    };
}

picks! {
    counts(Accumulator::Count(pages) => pages): i64;
    words(Accumulator::Word(pages) => pages): Option<i64>;
    floats(Accumulator::Float(pages) => pages): Option<f64>;
    wides(Accumulator::Wide(pages) => pages): Option<i128>;
    bytes(Accumulator::Bytes { values: pages, .. } => pages): Option<Arc<[u8]>>;
    word_means(Accumulator::WordMean(pages) => pages): Mean<i64>;
    float_means(Accumulator::FloatMean(pages) | Accumulator::ExactMean(pages, _) => pages): Mean<f64>;
    wide_means(Accumulator::WideMean(pages) => pages): Mean<i128>;
    sums(Accumulator::Sums(pages) => pages): Sums;
    moments(Accumulator::Moments(pages) | Accumulator::ExactMoments(pages, _) => pages): Moments;
    lists(Accumulator::List { lists: pages, .. } => pages): List;
}
