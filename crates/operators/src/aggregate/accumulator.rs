//! The accumulators of one aggregate call, indexed by slot and stored in one of a few physical representations.
//!
//! Every operation is a typed loop over the rows of a batch and their slots. A decimal sum that exceeds 38 digits
//! becomes null permanently; null is Flink's result for the row that overflows. Integer sums wrap around, as in Flink.

use std::sync::Arc;

use weir_state::keys::KeyTable;
use weir_state::pages::{Cell, Pages};
use weir_state::values::{Data, Form, Values};
use weir_types::graph::AggregateFunction;
use weir_types::{Error, Result};

use super::list::List;
use super::remainders::{FloatChange, Remainder, Remainders};
use super::rows::Rows;
use super::variance::{Moments, Sums};

/// The exclusive limit on the magnitude of a decimal, which has at most 38 digits.
pub(super) const WIDE_LIMIT: i128 = 10i128.pow(38);
/// The sentinel for a decimal sum that exceeded 38 digits. No valid decimal has this value.
pub(crate) const OVERFLOW: i128 = i128::MAX;

/// Sum and count.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Mean<T> {
    pub(crate) sum: T,
    pub(crate) count: i64,
}

impl<T: Clone> Cell for Mean<T> {}

impl<T: Copy> Mean<T> {
    fn add(&mut self, other: Self, add: impl Fn(T, T) -> T) {
        self.sum = add(self.sum, other.sum);
        self.count += other.count;
    }
}

/// The kind of accumulator that an aggregate needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A row count.
    Count,
    /// An optional value of this form.
    Value(Form),
    /// Sum and count of this form.
    Mean(Form),
    /// The running totals for the variance of values of this form.
    Variance(Form),
    /// All values of the group, in one buffer.
    List(Form),
    /// All values of the group, with one state row per value.
    Rows(Form),
}

/// The accumulators of one aggregate, by slot.
#[derive(Debug)]
pub(crate) enum Accumulator {
    Count(Pages<i64>),
    Word(Pages<Option<i64>>),
    Float(Pages<Option<f64>>),
    Wide(Pages<Option<i128>>),
    Bytes { values: Pages<Option<Arc<[u8]>>>, heap: usize },
    WordMean(Pages<Mean<i64>>),
    FloatMean(Pages<Mean<f64>>),
    WideMean(Pages<Mean<i128>>),
    Sums(Pages<Sums>),
    Moments(Pages<Moments>),
    ExactMean(Pages<Mean<f64>>, Remainders),
    ExactMoments(Pages<Moments>, Remainders),
    List { form: Form, lists: Pages<List>, heap: usize },
    Rows(Box<Rows>),
}

/// The function and options with which an aggregate combines values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fold {
    pub(crate) function: AggregateFunction,
    /// Whether sums are rounded to `FLOAT` after every addition, as in Flink.
    pub(crate) single_precision: bool,
    /// Whether lists exclude duplicates.
    pub(crate) distinct: bool,
}

/// Functions that combine two partial results.
impl Fold {
    /// Returns the fold for swapped operands, where the second operand is the earlier one.
    fn reversed(self) -> Self {
        let function = match self.function {
            AggregateFunction::FirstValue => AggregateFunction::LastValue,
            AggregateFunction::LastValue => AggregateFunction::FirstValue,
            other => other,
        };
        Self { function, ..self }
    }

    pub(crate) fn of_words(self) -> Result<fn(i64, i64) -> i64> {
        match self.function {
            AggregateFunction::Sum => Ok(i64::wrapping_add),
            AggregateFunction::Min => Ok(i64::min),
            AggregateFunction::Max => Ok(i64::max),
            AggregateFunction::FirstValue => Ok(|first, _| first),
            AggregateFunction::LastValue => Ok(|_, last| last),
            _ => Err(mismatch()),
        }
    }

    pub(crate) fn of_floats(self) -> Result<fn(f64, f64) -> f64> {
        match self.function {
            AggregateFunction::Sum if self.single_precision => Ok(add_single),
            AggregateFunction::Sum => Ok(|a, b| a + b),
            AggregateFunction::Min => Ok(min_float),
            AggregateFunction::Max => Ok(max_float),
            AggregateFunction::FirstValue => Ok(|first, _| first),
            AggregateFunction::LastValue => Ok(|_, last| last),
            _ => Err(mismatch()),
        }
    }

    pub(crate) fn of_wides(self) -> Result<fn(i128, i128) -> i128> {
        match self.function {
            AggregateFunction::Sum => Ok(add_wide),
            AggregateFunction::Min => Ok(i128::min),
            AggregateFunction::Max => Ok(i128::max),
            AggregateFunction::FirstValue => Ok(|first, _| first),
            AggregateFunction::LastValue => Ok(|_, last| last),
            _ => Err(mismatch()),
        }
    }
}

impl Accumulator {
    /// Creates an empty accumulator for groups whose key columns have the forms `keys`.
    pub(crate) fn new(kind: Kind, keys: &[Form]) -> Self {
        match kind {
            Kind::Count => Self::Count(Pages::new()),
            Kind::Value(Form::Word) => Self::Word(Pages::new()),
            Kind::Value(Form::Float) => Self::Float(Pages::new()),
            Kind::Value(Form::Wide) => Self::Wide(Pages::new()),
            Kind::Value(Form::Bytes) => Self::Bytes { values: Pages::new(), heap: 0 },
            Kind::Mean(Form::Float) => Self::FloatMean(Pages::new()),
            Kind::Mean(Form::Wide) => Self::WideMean(Pages::new()),
            Kind::Mean(_) => Self::WordMean(Pages::new()),
            Kind::Variance(Form::Float) => Self::Moments(Pages::new()),
            Kind::Variance(_) => Self::Sums(Pages::new()),
            Kind::List(form) => Self::List { form, lists: Pages::new(), heap: 0 },
            Kind::Rows(form) => Self::Rows(Box::new(Rows::new(form, keys))),
        }
    }

    /// Prepares an empty accumulator for [`Accumulator::change`].
    pub(crate) fn with_retractions(self) -> Self {
        match self {
            Self::FloatMean(pages) => Self::ExactMean(pages, Remainders::new()),
            Self::Moments(pages) => Self::ExactMoments(pages, Remainders::new()),
            other => other,
        }
    }

    /// Returns the remainders of a floating-point accumulator that supports retractions.
    pub(crate) fn remainders(&mut self) -> Option<&mut Remainders> {
        match self {
            Self::ExactMean(_, remainders) | Self::ExactMoments(_, remainders) => Some(remainders),
            _ => None,
        }
    }

    /// Grows the accumulator to at least `slots` slots.
    pub(crate) fn grow(&mut self, slots: usize) {
        if let Some(remainders) = self.remainders() {
            remainders.cells.grow(slots, &Remainder::NONE);
        }
        match self {
            Self::Count(pages) => pages.grow(slots, &0),
            Self::Word(pages) => pages.grow(slots, &None),
            Self::Float(pages) => pages.grow(slots, &None),
            Self::Wide(pages) => pages.grow(slots, &None),
            Self::Bytes { values, .. } => values.grow(slots, &None),
            Self::WordMean(pages) => pages.grow(slots, &Mean::default()),
            Self::FloatMean(pages) | Self::ExactMean(pages, _) => pages.grow(slots, &Mean::default()),
            Self::WideMean(pages) => pages.grow(slots, &Mean::default()),
            Self::Sums(pages) => pages.grow(slots, &Sums::default()),
            Self::Moments(pages) | Self::ExactMoments(pages, _) => pages.grow(slots, &Moments::default()),
            Self::List { lists, .. } => lists.grow(slots, &List::default()),
            // These lists grow when values are added.
            Self::Rows(_) => {}
        }
    }

    /// Accumulates the value in row `rows[i]` into slot `slots[i]`. Only `ARRAY_AGG` may receive null values.
    pub(crate) fn update(&mut self, fold: Fold, values: Option<&Values>, rows: &[u32], slots: &[u32]) -> Result<()> {
        use AggregateFunction::{Avg, Max, Min, Sum};
        if let Self::Count(pages) = self {
            slots.iter().for_each(|&slot| *pages.get_mut(slot) += 1);
            return Ok(());
        }
        let Some(values) = values else { return Err(mismatch()) };
        match (self, &values.data, fold.function) {
            (Self::Word(pages), Data::Words(words), Sum) => each(pages, words, rows, slots, i64::wrapping_add),
            (Self::Word(pages), Data::Words(words), Min) => each(pages, words, rows, slots, i64::min),
            (Self::Word(pages), Data::Words(words), Max) => each(pages, words, rows, slots, i64::max),
            (Self::Float(pages), Data::Floats(floats), Sum) if fold.single_precision => {
                each(pages, floats, rows, slots, add_single);
            }
            (Self::Float(pages), Data::Floats(floats), Sum) => each(pages, floats, rows, slots, |a, b| a + b),
            (Self::Float(pages), Data::Floats(floats), Min) => each(pages, floats, rows, slots, min_float),
            (Self::Float(pages), Data::Floats(floats), Max) => each(pages, floats, rows, slots, max_float),
            (Self::Wide(pages), Data::Wides(wides), Sum) => each(pages, wides, rows, slots, add_wide),
            (Self::Wide(pages), Data::Wides(wides), Min) => each(pages, wides, rows, slots, i128::min),
            (Self::Wide(pages), Data::Wides(wides), Max) => each(pages, wides, rows, slots, i128::max),
            (Self::Word(pages), Data::Words(words), _) => each(pages, words, rows, slots, fold.of_words()?),
            (Self::Float(pages), Data::Floats(floats), _) => each(pages, floats, rows, slots, fold.of_floats()?),
            (Self::Wide(pages), Data::Wides(wides), _) => each(pages, wides, rows, slots, fold.of_wides()?),
            (Self::Bytes { values, heap }, Data::Bytes(bytes), _) => {
                // Loading the old values first lets their cache misses overlap.
                std::hint::black_box(slots.iter().fold(0, |all, &slot| {
                    all | values.get(slot).as_ref().and_then(|value| value.first()).unwrap_or(&0)
                }));
                for_each(rows, slots, |row, slot| offer(values, heap, slot, bytes.value(row), fold.function));
            }
            (Self::WordMean(pages), Data::Words(words), Sum | Avg) => {
                mean(pages, words, rows, slots, i64::wrapping_add)
            }
            (Self::FloatMean(pages), Data::Floats(floats), Sum | Avg) => mean(pages, floats, rows, slots, |a, b| a + b),
            (Self::WideMean(pages), Data::Wides(wides), Sum | Avg) => mean(pages, wides, rows, slots, add_wide),
            (Self::Sums(pages), Data::Words(words), _) => {
                for_each(rows, slots, |row, slot| pages.get_mut(slot).add(Sums::of(words[row].into())));
            }
            (Self::Sums(pages), Data::Wides(wides), _) => {
                for_each(rows, slots, |row, slot| pages.get_mut(slot).add(Sums::of(wides[row])));
            }
            (Self::Moments(pages), Data::Floats(floats), _) => {
                for_each(rows, slots, |row, slot| pages.get_mut(slot).add(floats[row]));
            }
            (Self::ExactMean(pages, remainders), Data::Floats(floats), _) => {
                remainders.change_sums(pages, float_changes(floats, rows, slots, None))?;
            }
            (Self::ExactMoments(pages, remainders), Data::Floats(floats), _) => {
                remainders.change_moments(pages, float_changes(floats, rows, slots, None))?;
            }
            (Self::List { lists, heap, .. }, _, _) => for_each(rows, slots, |row, slot| {
                let list = lists.get_mut(slot);
                let before = list.len();
                list.push(values, row);
                *heap += list.len() - before;
            }),
            (Self::Rows(lists), _, _) => {
                let mut rows = rows.iter().zip(slots);
                return rows.try_for_each(|(&row, &slot)| lists.add(fold.function, values, row as usize, slot));
            }
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    /// Like [`Accumulator::update`], but accumulates pre-aggregated values: partial counts, or partial sums with their
    /// counts.
    pub(crate) fn update_combined(
        &mut self,
        sums: Option<&Values>,
        counts: &Values,
        rows: &[u32],
        slots: &[u32],
    ) -> Result<()> {
        let Data::Words(counts) = &counts.data else { return Err(mismatch()) };
        match (self, sums.map(|sums| &sums.data)) {
            (Self::Count(pages), _) => for_each(rows, slots, |row, slot| *pages.get_mut(slot) += counts[row]),
            (Self::WordMean(pages), Some(Data::Words(sums))) => for_each(rows, slots, |row, slot| {
                pages.get_mut(slot).add(Mean { sum: sums[row], count: counts[row] }, i64::wrapping_add);
            }),
            (Self::WideMean(pages), Some(Data::Wides(sums))) => for_each(rows, slots, |row, slot| {
                pages.get_mut(slot).add(Mean { sum: sums[row], count: counts[row] }, add_wide);
            }),
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    /// Like [`Accumulator::update`], but removes the values of the rows that are `retracted`. Applies the rows in
    /// order.
    pub(crate) fn change(
        &mut self,
        fold: Fold,
        values: Option<&Values>,
        rows: &[u32],
        slots: &[u32],
        retracted: &[bool],
    ) -> Result<()> {
        let sign = |row: usize| if retracted[row] { -1 } else { 1 };
        if let Self::Count(pages) = self {
            for_each(rows, slots, |row, slot| *pages.get_mut(slot) += sign(row));
            return Ok(());
        }
        let Some(values) = values else { return Err(mismatch()) };
        match (self, &values.data) {
            (Self::WordMean(pages), Data::Words(words)) => for_each(rows, slots, |row, slot| {
                let sum = words[row].wrapping_mul(sign(row));
                let count = sign(row);
                pages.get_mut(slot).add(Mean { sum, count }, i64::wrapping_add);
            }),
            (Self::ExactMean(pages, remainders), Data::Floats(floats)) => {
                remainders.change_sums(pages, float_changes(floats, rows, slots, Some(retracted)))?;
            }
            (Self::ExactMoments(pages, remainders), Data::Floats(floats)) => {
                remainders.change_moments(pages, float_changes(floats, rows, slots, Some(retracted)))?;
            }
            (Self::WideMean(pages), Data::Wides(wides)) => for_each(rows, slots, |row, slot| {
                let sum = wides[row] * i128::from(sign(row));
                let count = sign(row);
                pages.get_mut(slot).add(Mean { sum, count }, add_wide);
            }),
            (Self::Sums(pages), Data::Words(words)) => for_each(rows, slots, |row, slot| {
                pages.get_mut(slot).change(Sums::of(words[row].into()), retracted[row]);
            }),
            (Self::Sums(pages), Data::Wides(wides)) => {
                for_each(rows, slots, |row, slot| pages.get_mut(slot).change(Sums::of(wides[row]), retracted[row]));
            }
            (Self::Rows(lists), _) => {
                for (&row, &slot) in rows.iter().zip(slots) {
                    if retracted[row as usize] {
                        lists.retract(fold.function, values, row as usize, slot);
                    } else {
                        lists.add(fold.function, values, row as usize, slot)?;
                    }
                }
            }
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    /// Resets a slot to its empty state.
    pub(crate) fn reset(&mut self, slot: u32) {
        if let Some(remainders) = self.remainders() {
            remainders.set(slot, Remainder::NONE);
        }
        match self {
            Self::Count(pages) => *pages.get_mut(slot) = 0,
            Self::Word(pages) => *pages.get_mut(slot) = None,
            Self::Float(pages) => *pages.get_mut(slot) = None,
            Self::Wide(pages) => *pages.get_mut(slot) = None,
            Self::Bytes { values, heap } => {
                let before = values.get_mut(slot).take();
                *heap -= before.map_or(0, |value| value.len());
            }
            Self::WordMean(pages) => *pages.get_mut(slot) = Mean::default(),
            Self::FloatMean(pages) | Self::ExactMean(pages, _) => *pages.get_mut(slot) = Mean::default(),
            Self::WideMean(pages) => *pages.get_mut(slot) = Mean::default(),
            Self::Sums(pages) => *pages.get_mut(slot) = Sums::default(),
            Self::Moments(pages) | Self::ExactMoments(pages, _) => *pages.get_mut(slot) = Moments::default(),
            Self::List { lists, heap, .. } => *heap -= std::mem::take(lists.get_mut(slot)).len(),
            Self::Rows(lists) => lists.reset(slot),
        }
    }

    /// Deletes the state rows of removed values. Call this while their groups are still in `keys`.
    pub(crate) fn record_removals(&mut self, keys: &KeyTable) -> Result<()> {
        match self {
            Self::Rows(lists) => lists.record_removals(keys),
            _ => Ok(()),
        }
    }

    /// Merges the accumulators of another slice: its slot `i` is merged into `slots[i]`.
    pub(crate) fn merge(&mut self, fold: Fold, other: &Self, slots: &[u32]) -> Result<()> {
        match (self, other) {
            (Self::Count(into), Self::Count(from)) => {
                for (count, &slot) in from.range(0, from.len()).zip(slots) {
                    *into.get_mut(slot) += count;
                }
            }
            (Self::Word(into), Self::Word(from)) => combine(into, from, slots, fold.of_words()?),
            (Self::Float(into), Self::Float(from)) => combine(into, from, slots, fold.of_floats()?),
            (Self::Wide(into), Self::Wide(from)) => combine(into, from, slots, fold.of_wides()?),
            (Self::Bytes { values: into, heap }, Self::Bytes { values: from, .. }) => {
                for (value, &slot) in from.range(0, from.len()).zip(slots) {
                    if let Some(value) = value {
                        offer(into, heap, slot, value, fold.function);
                    }
                }
            }
            (Self::WordMean(into), Self::WordMean(from)) => merge_means(into, from, slots, i64::wrapping_add),
            (Self::FloatMean(into), Self::FloatMean(from)) => merge_means(into, from, slots, |a, b| a + b),
            (Self::WideMean(into), Self::WideMean(from)) => merge_means(into, from, slots, add_wide),
            (Self::Sums(into), Self::Sums(from)) => {
                from.range(0, from.len()).zip(slots).for_each(|(sums, &slot)| into.get_mut(slot).add(*sums));
            }
            (Self::Moments(into), Self::Moments(from)) => {
                from.range(0, from.len()).zip(slots).for_each(|(moments, &slot)| into.get_mut(slot).merge(*moments));
            }
            (Self::List { lists: into, heap, form }, Self::List { lists: from, .. }) => {
                for (list, &slot) in from.range(0, from.len()).zip(slots) {
                    let into = into.get_mut(slot);
                    *heap -= into.len();
                    into.append(list, fold.distinct.then_some(*form));
                    *heap += into.len();
                }
            }
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    /// Merges slot `from` into slot `into` and resets `from`. The values of `from` are treated as the earlier ones.
    pub(crate) fn absorb(&mut self, fold: Fold, from: u32, into: u32) -> Result<()> {
        let fold = fold.reversed();
        match self {
            Self::Count(pages) => {
                let count = *pages.get(from);
                *pages.get_mut(into) += count;
            }
            Self::Word(pages) => absorb(pages, from, into, fold.of_words()?),
            Self::Float(pages) => absorb(pages, from, into, fold.of_floats()?),
            Self::Wide(pages) => absorb(pages, from, into, fold.of_wides()?),
            Self::Bytes { values, heap } => {
                if let Some(value) = values.get(from).clone() {
                    offer(values, heap, into, &value, fold.function);
                }
            }
            Self::WordMean(pages) => absorb_mean(pages, from, into, i64::wrapping_add),
            Self::FloatMean(pages) => absorb_mean(pages, from, into, |a, b| a + b),
            Self::WideMean(pages) => absorb_mean(pages, from, into, add_wide),
            Self::Sums(pages) => {
                let sums = *pages.get(from);
                pages.get_mut(into).add(sums);
            }
            Self::Moments(pages) => {
                let moments = *pages.get(from);
                pages.get_mut(into).merge(moments);
            }
            Self::List { lists, heap, form } => {
                let mut list = std::mem::take(lists.get_mut(from));
                *heap -= list.len() + lists.get(into).len();
                list.append(lists.get(into), fold.distinct.then_some(*form));
                *heap += list.len();
                *lists.get_mut(into) = list;
            }
            Self::Rows(_) | Self::ExactMean(..) | Self::ExactMoments(..) => return Err(mismatch()),
        }
        self.reset(from);
        Ok(())
    }

    /// Returns the size in bytes that a slot's string or list has in the output.
    pub(crate) fn slot_bytes(&self, slot: u32) -> usize {
        match self {
            Self::Bytes { values, .. } => values.get(slot).as_ref().map_or(0, |value| value.len()),
            Self::List { lists, .. } => lists.get(slot).len(),
            Self::Rows(lists) => lists.group_bytes(slot),
            _ => 0,
        }
    }

    /// Returns the total size of all strings and lists in bytes.
    pub(crate) fn wide_bytes(&self) -> usize {
        match self {
            Self::Bytes { heap, .. } | Self::List { heap, .. } => *heap,
            Self::Rows(lists) => lists.bytes(),
            _ => 0,
        }
    }

    /// Returns the memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Count(pages) => pages.bytes(),
            Self::Word(pages) => pages.bytes(),
            Self::Float(pages) => pages.bytes(),
            Self::Wide(pages) => pages.bytes(),
            Self::Bytes { values, heap } => values.bytes() + heap,
            Self::WordMean(pages) => pages.bytes(),
            Self::FloatMean(pages) => pages.bytes(),
            Self::WideMean(pages) => pages.bytes(),
            Self::Sums(pages) => pages.bytes(),
            Self::Moments(pages) => pages.bytes(),
            Self::ExactMean(pages, remainders) => pages.bytes() + remainders.bytes(),
            Self::ExactMoments(pages, remainders) => pages.bytes() + remainders.bytes(),
            Self::List { lists, heap, .. } => lists.bytes() + heap,
            Self::Rows(lists) => lists.bytes(),
        }
    }
}

fn mismatch() -> Error {
    Error::internal("an aggregate received values of a different type than planned")
}

#[inline]
fn for_each(rows: &[u32], slots: &[u32], mut fold: impl FnMut(usize, u32)) {
    rows.iter().zip(slots).for_each(|(&row, &slot)| fold(row as usize, slot));
}

fn float_changes(
    floats: &[f64],
    rows: &[u32],
    slots: &[u32],
    retracted: Option<&[bool]>,
) -> impl Iterator<Item = FloatChange> {
    rows.iter().zip(slots).map(move |(&row, &slot)| {
        let is_added = retracted.is_none_or(|retracted| !retracted[row as usize]);
        FloatChange { slot, value: floats[row as usize], is_added }
    })
}

fn each<T: Copy>(pages: &mut Pages<Option<T>>, values: &[T], rows: &[u32], slots: &[u32], fold: impl Fn(T, T) -> T)
where
    Option<T>: Cell,
{
    for (&row, &slot) in rows.iter().zip(slots) {
        accumulate(pages.get_mut(slot), values[row as usize], &fold);
    }
}

fn combine<T: Copy>(into: &mut Pages<Option<T>>, from: &Pages<Option<T>>, slots: &[u32], fold: impl Fn(T, T) -> T)
where
    Option<T>: Cell,
{
    for (value, &slot) in from.range(0, from.len()).zip(slots) {
        if let Some(value) = value {
            accumulate(into.get_mut(slot), *value, &fold);
        }
    }
}

fn absorb<T: Copy>(pages: &mut Pages<Option<T>>, from: u32, into: u32, fold: impl Fn(T, T) -> T)
where
    Option<T>: Cell,
{
    if let Some(value) = *pages.get(from) {
        accumulate(pages.get_mut(into), value, fold);
    }
}

#[inline]
fn accumulate<T: Copy>(cell: &mut Option<T>, value: T, fold: impl Fn(T, T) -> T) {
    *cell = Some(match *cell {
        Some(before) => fold(before, value),
        None => value,
    });
}

fn mean<T: Copy>(pages: &mut Pages<Mean<T>>, values: &[T], rows: &[u32], slots: &[u32], add: impl Fn(T, T) -> T) {
    for (&row, &slot) in rows.iter().zip(slots) {
        let cell = pages.get_mut(slot);
        cell.sum = add(cell.sum, values[row as usize]);
        cell.count += 1;
    }
}

fn merge_means<T: Copy>(into: &mut Pages<Mean<T>>, from: &Pages<Mean<T>>, slots: &[u32], add: impl Fn(T, T) -> T) {
    from.range(0, from.len()).zip(slots).for_each(|(value, &slot)| into.get_mut(slot).add(*value, &add));
}

fn absorb_mean<T: Copy>(pages: &mut Pages<Mean<T>>, from: u32, into: u32, add: impl Fn(T, T) -> T) {
    let value = *pages.get(from);
    pages.get_mut(into).add(value, add);
}

/// Returns whether `function` chooses `new` over `old`. Comparing UTF-8 bytewise orders it by code point.
pub(crate) fn replaces(function: AggregateFunction, old: &[u8], new: &[u8]) -> bool {
    match function {
        AggregateFunction::Min => new < old,
        AggregateFunction::Max => new > old,
        function => function == AggregateFunction::LastValue,
    }
}

/// Stores `value` in the slot if the slot is empty or `function` chooses it over the current value.
fn offer(
    values: &mut Pages<Option<Arc<[u8]>>>,
    heap: &mut usize,
    slot: u32,
    value: &[u8],
    function: AggregateFunction,
) {
    let old = values.get(slot).as_deref();
    if old.is_none_or(|old| replaces(function, old, value)) {
        *heap = *heap + value.len() - old.map_or(0, <[u8]>::len);
        *values.get_mut(slot) = Some(value.into());
    }
}

pub(crate) fn add_single(a: f64, b: f64) -> f64 {
    f64::from(a as f32 + b as f32)
}

/// NaN is the greatest value, as in Java's ordering.
pub(crate) fn min_float(a: f64, b: f64) -> f64 {
    if b.is_nan() || a < b { a } else { b }
}

pub(crate) fn max_float(a: f64, b: f64) -> f64 {
    if b.is_nan() || b > a { b } else { a }
}

pub(crate) fn add_wide(a: i128, b: i128) -> i128 {
    if a == OVERFLOW || b == OVERFLOW {
        return OVERFLOW;
    }
    a.checked_add(b).filter(|sum| sum.unsigned_abs() < WIDE_LIMIT.unsigned_abs()).unwrap_or(OVERFLOW)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_beyond_38_digits_overflows() {
        let largest = WIDE_LIMIT - 1;
        assert_eq!(add_wide(largest - 1, 1), largest);
        assert_eq!(add_wide(largest, largest), OVERFLOW);
        assert_eq!(add_wide(i128::MIN / 2, i128::MIN / 2), OVERFLOW);
    }
}
