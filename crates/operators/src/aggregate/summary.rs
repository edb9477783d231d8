//! Reduces the lists that only `PERCENTILE` reads to *summaries*, whose size follows the number of fractions.
//!
//! `PERCENTILE` is a function of an `ARRAY_AGG`, and accepts (value, frequency) pairs too. A summary has the values at the ranks
//! that the function reads, with frequencies that keep these ranks and the total. Its percentiles therefore equal those of the
//! list in every bit, while plans and state keep the list. For example, the median reads ranks 2 and 3 of six values:
//!
//! ```text
//! list      9 4 7 1 8 2
//! summary   (4, 3) (7, 3)
//! ```
//!
//! Invariant: a summary depends only on the values of its list, so a retraction repeats the row that it retracts.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Float64Array, Int64Array, ListArray, RecordBatch, StructArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{Float64Type, Int64Type};
use arrow_schema::{ArrowError, DataType, Field, FieldRef, Fields, Schema, SchemaRef};
use weir_functions::percentile_ranks;
use weir_state::spill::Direction;
use weir_types::{Error, Result};

use crate::calc::Expr;
use crate::element::Batch;

/// The number of elements that are converted at once.
const CONVERTED_ELEMENTS_MAX: usize = 8192;

/// A value and the number of its occurrences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sample {
    /// The result of [`sortable_bits`].
    pub(crate) value: i64,
    /// Zero for an element that `PERCENTILE` ignores. Sums of frequencies can exceed 64 bits.
    pub(crate) weight: i128,
}

impl Sample {
    fn new(value: Option<f64>, frequency: Option<i64>) -> Self {
        let weight = value.and(frequency).unwrap_or(0).max(0).into();
        // A computed NaN can have a sign, with which it would precede all numbers.
        let value = value.filter(|value| !value.is_nan()).unwrap_or(f64::NAN);
        Self { value: sortable_bits(value.to_bits().cast_signed()), weight }
    }

    pub(crate) fn number(self) -> f64 {
        f64::from_bits(sortable_bits(self.value).cast_unsigned())
    }

    /// Sorts samples by value, merges equal ones, and drops those without weight.
    pub(super) fn sort(samples: &mut Vec<Self>) {
        samples.retain(|sample| sample.weight > 0);
        samples.sort_unstable_by_key(|sample| sample.value);
        samples.dedup_by(|later, earlier| {
            let is_equal = later.value == earlier.value;
            earlier.weight += if is_equal { later.weight } else { 0 };
            is_equal
        });
    }

    /// Returns up to `count` of the `sorted` samples from `value` on in a direction, the nearest first.
    pub(super) fn nearest(sorted: &[Self], value: i64, direction: Direction, count: usize) -> Vec<Self> {
        if direction == Direction::Forward {
            return sorted[sorted.partition_point(|sample| sample.value < value)..]
                .iter()
                .take(count)
                .copied()
                .collect();
        }
        sorted[..sorted.partition_point(|sample| sample.value <= value)].iter().rev().take(count).copied().collect()
    }
}

/// Maps the bits of a float to an integer with the same sort order, NaN last. The mapping is its own inverse.
pub(crate) fn sortable_bits(bits: i64) -> i64 {
    bits ^ (((bits >> 63) as u64) >> 1) as i64
}

/// Returns the two ranks that `PERCENTILE` reads among values of the weight `total`, which must be positive.
pub(super) fn ranks(fraction: f64, total: i128) -> [i128; 2] {
    let count = i64::try_from(total).unwrap_or(i64::MAX);
    percentile_ranks(fraction, count).map(|rank| rank.min(count - 1).into())
}

/// Turns the lists of one column into summaries.
#[derive(Clone, Debug)]
pub struct Summarizer {
    /// The index of the column in the output of its aggregation.
    pub(crate) column: usize,
    /// The fractions, each from 0 to 1. There is at least one.
    pub(crate) fractions: Vec<f64>,
    /// A schema with only the column, as it was planned.
    schema: SchemaRef,
    element: FieldRef,
    /// The first argument of `PERCENTILE`, over `schema`.
    argument: Expr,
}

impl Summarizer {
    /// Returns `None` unless `schema` has a list that can be told from a summary by its type, and a fraction is valid.
    pub fn new(column: usize, schema: SchemaRef, argument: Expr, mut fractions: Vec<f64>) -> Option<Self> {
        let DataType::List(element) = schema.fields().first()?.data_type().clone() else { return None };
        fractions.retain(|fraction| (0.0..=1.0).contains(fraction));
        fractions.sort_unstable_by(f64::total_cmp);
        fractions.dedup();
        (element != pair_field() && !fractions.is_empty()).then_some(Self {
            column,
            fractions,
            schema,
            element,
            argument,
        })
    }

    /// Returns the summarizer for the same lists in another column.
    pub(crate) fn moved_to(&self, column: usize) -> Self {
        Self { column, ..self.clone() }
    }

    /// Returns a schema in which the columns of `summarizers` have the type of summaries.
    pub fn schema_with(summarizers: &[Self], planned: &SchemaRef) -> SchemaRef {
        let mut fields = planned.fields().to_vec();
        for Self { column, .. } in summarizers {
            fields[*column] = Arc::new(Field::clone(&fields[*column]).with_data_type(DataType::List(pair_field())));
        }
        Arc::new(Schema::new_with_metadata(fields, planned.metadata().clone()))
    }

    /// Summarizes the columns of a batch if they still have whole lists.
    pub fn apply_all(summarizers: &[Self], batch: Batch) -> Result<Batch> {
        let has_lists =
            |summarizer: &Self| *batch.rows.column(summarizer.column).data_type() != DataType::List(pair_field());
        if !summarizers.iter().any(has_lists) {
            return Ok(batch);
        }
        let mut columns = batch.rows.columns().to_vec();
        for summarizer in summarizers.iter().filter(|summarizer| has_lists(summarizer)) {
            columns[summarizer.column] = summarizer.summarize_column(&columns[summarizer.column])?;
        }
        let rows = RecordBatch::try_new(Self::schema_with(summarizers, batch.rows.schema_ref()), columns);
        Ok(Batch { rows: rows.map_err(failed)?, ops: batch.ops })
    }

    fn summarize_column(&self, lists: &ArrayRef) -> Result<ArrayRef> {
        let lists = lists.as_list_opt::<i32>().ok_or_else(mistyped)?;
        let mut column = SummaryColumn::default();
        let samples = self.samples(lists.values())?;
        for (row, ends) in lists.value_offsets().windows(2).enumerate() {
            let list = if lists.is_valid(row) { &samples[ends[0] as usize..ends[1] as usize] } else { &[] };
            column.push(&self.summarize(list));
        }
        column.finish()
    }

    pub(super) fn element_type(&self) -> &DataType {
        self.element.data_type()
    }

    /// Returns one sample for each element of a list.
    pub(crate) fn samples(&self, elements: &ArrayRef) -> Result<Vec<Sample>> {
        let mut samples = Vec::with_capacity(elements.len());
        while samples.len() < elements.len() {
            let some = elements.slice(samples.len(), CONVERTED_ELEMENTS_MAX.min(elements.len() - samples.len()));
            let list =
                ListArray::try_new(Arc::clone(&self.element), OffsetBuffer::from_lengths([some.len()]), some, None);
            let rows = RecordBatch::try_new(Arc::clone(&self.schema), vec![Arc::new(list.map_err(failed)?)]);
            let converted = self.argument.evaluate_array(&rows.map_err(failed)?)?;
            let converted = converted.as_list_opt::<i32>().ok_or_else(mistyped)?.value(0);
            let (values, frequencies) = match converted.as_struct_opt().map(StructArray::columns) {
                Some([values, frequencies]) => (values, frequencies.as_primitive_opt::<Int64Type>()),
                _ => (&converted, None),
            };
            let values =
                values.as_primitive_opt::<Float64Type>().filter(|values| !values.is_empty()).ok_or_else(mistyped)?;
            samples.extend(values.iter().enumerate().map(|(index, value)| {
                let frequency = frequencies.map_or(Some(1), |all| all.is_valid(index).then(|| all.value(index)));
                Sample::new(value, frequency)
            }));
        }
        Ok(samples)
    }

    /// Returns the summary of samples in any order.
    pub(crate) fn summarize(&self, samples: &[Sample]) -> Vec<Sample> {
        let mut sorted = samples.to_vec();
        Sample::sort(&mut sorted);
        let mut total = 0;
        for sample in &mut sorted {
            total += sample.weight;
            sample.weight = total;
        }
        let value_at = |_, rank| Some(sorted.get(sorted.partition_point(|sample| sample.weight <= rank))?.value);
        summary_of(&self.fractions, total, value_at).unwrap_or_default()
    }
}

/// Returns the summary of values of the weight `total`. `value_at` receives the index of a fraction and one of its ranks. The
/// result is `None` if it does not know that value.
pub(super) fn summary_of(
    fractions: &[f64],
    total: i128,
    mut value_at: impl FnMut(usize, i128) -> Option<i64>,
) -> Option<Vec<Sample>> {
    let mut summary = Vec::with_capacity(2 * fractions.len());
    let mut covered = 0;
    for (index, &fraction) in fractions.iter().enumerate().filter(|_| total > 0) {
        for rank in ranks(fraction, total) {
            if rank >= covered {
                summary.push(Sample { value: value_at(index, rank)?, weight: rank + 1 - covered });
                covered = rank + 1;
            }
        }
    }
    if let Some(last) = summary.last_mut() {
        last.weight += total.min(i64::MAX.into()) - covered;
    }
    Some(summary)
}

/// A builder of a column of summaries.
#[derive(Default)]
pub(crate) struct SummaryColumn {
    values: Vec<f64>,
    frequencies: Vec<i64>,
    lengths: Vec<usize>,
}

impl SummaryColumn {
    pub(crate) fn push(&mut self, summary: &[Sample]) {
        self.values.extend(summary.iter().map(|sample| sample.number()));
        self.frequencies.extend(summary.iter().map(|sample| i64::try_from(sample.weight).unwrap_or(i64::MAX)));
        self.lengths.push(summary.len());
    }

    pub(crate) fn finish(self) -> Result<ArrayRef> {
        let columns: Vec<ArrayRef> =
            vec![Arc::new(Float64Array::from(self.values)), Arc::new(Int64Array::from(self.frequencies))];
        let pairs = Arc::new(StructArray::try_new(pair_fields(), columns, None).map_err(failed)?);
        let lists = ListArray::try_new(pair_field(), OffsetBuffer::from_lengths(self.lengths), pairs, None);
        Ok(Arc::new(lists.map_err(failed)?))
    }
}

fn pair_fields() -> Fields {
    vec![Field::new("number", DataType::Float64, true), Field::new("frequency", DataType::Int64, true)].into()
}

fn pair_field() -> FieldRef {
    Arc::new(Field::new("element", DataType::Struct(pair_fields()), true))
}

fn mistyped() -> Error {
    Error::internal("the values of PERCENTILE do not have the planned type")
}

fn failed(error: ArrowError) -> Error {
    mistyped().with_detail(error.to_string())
}
