//! Computes PERCENTILE over the values that an aggregate has collected, interpolating linearly between adjacent values.

use std::sync::Arc;

use arrow::array::{Array, AsArray, Float64Array, Float64Builder, ListBuilder};
use arrow::datatypes::{DataType, Float64Type, Int64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::lists::{Lists, element_field, element_of};
use super::temporal::function;
use crate::definition::{Arguments, Definition, Nulls, Param, Returns};

/// The name of the function. It takes an array of DOUBLEs or of (value, frequency) ROWs, and a fraction or an array of fractions.
pub const PERCENTILE: &str = "$percentile";

pub(super) const FUNCTIONS: &[Definition] =
    &[function(PERCENTILE, &[Param::Any, Param::Any], 2, Returns::Computed(result), Nulls::Maybe, percentile)];

/// The number of percentiles of one list up to which selecting each of them is faster than sorting the list.
const SELECTIONS_MAX: usize = 4;

/// Returns the ranks, counted from zero, of the two values between which the percentile of `count` values is interpolated.
pub fn percentile_ranks(fraction: f64, count: i64) -> [i64; 2] {
    let place = place_of(fraction, count);
    [place.floor() as i64, place.ceil() as i64]
}

fn place_of(fraction: f64, count: i64) -> f64 {
    fraction * (count - 1) as f64
}

fn result(types: &[DataType]) -> Option<DataType> {
    Some(match element_of(types.get(1)?) {
        Some(_) => DataType::List(element_field(&DataType::Float64)),
        None => DataType::Float64,
    })
}

fn percentile(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    let (elements, frequencies) = match lists.elements().as_struct_opt().map(|pairs| pairs.columns()) {
        Some([values, frequencies]) => (values, frequencies.as_primitive_opt::<Int64Type>()),
        _ => (lists.elements(), None),
    };
    let Some(elements) = elements.as_primitive_opt::<Float64Type>() else {
        return exec_err!("PERCENTILE requires numeric values");
    };
    // A computed NaN can have a sign, with which it would precede all numbers.
    let value = |place: usize| if elements.value(place).is_nan() { f64::NAN } else { elements.value(place) };
    let sample = |row: usize, percentiles: usize| {
        let places = lists.get(row)?.filter(|place| elements.is_valid(*place));
        let sample = match frequencies {
            None if percentiles <= SELECTIONS_MAX => Sample::Unsorted(places.map(value).collect()),
            None => Sample::sorted(places.map(|place| (value(place), 1))),
            Some(frequencies) => {
                let counted = places.filter(|place| frequencies.is_valid(*place) && frequencies.value(*place) > 0);
                Sample::sorted(counted.map(|place| (value(place), frequencies.value(place))))
            }
        };
        (sample.count() > 0).then_some(sample)
    };
    let rows = arguments.rows_to_compute();
    if matches!(arguments.result, DataType::Float64) {
        let fractions = arguments.numbers::<Float64Type>(1)?;
        let found = (0..rows).map(|row| match (sample(row, 1), fractions.get(row)) {
            (Some(mut sample), Some(fraction)) => sample.at(fraction).map(Some),
            _ => Ok(None),
        });
        return arguments.finish(Arc::new(found.collect::<Result<Float64Array>>()?));
    }
    let fractions = Lists::new(arguments, 1)?;
    let Some(all) = fractions.elements().as_primitive_opt::<Float64Type>() else {
        return exec_err!("PERCENTILE takes fractions");
    };
    let mut out = ListBuilder::new(Float64Builder::new()).with_field(element_field(&DataType::Float64));
    for row in 0..rows {
        let Some((mut sample, places)) =
            fractions.get(row).and_then(|places| Some((sample(row, places.len())?, places)))
        else {
            out.append_null();
            continue;
        };
        for place in places {
            let fraction = all.is_valid(place).then(|| all.value(place));
            out.values().append_option(fraction.map(|fraction| sample.at(fraction)).transpose()?);
        }
        out.append(true);
    }
    arguments.finish(Arc::new(out.finish()))
}

/// The values of one list.
enum Sample {
    Unsorted(Vec<f64>),
    /// The values in ascending order, each with its inclusive cumulative count.
    Sorted(Vec<(f64, i64)>),
}

impl Sample {
    /// Sorts values, each of which has a positive frequency.
    fn sorted(values: impl Iterator<Item = (f64, i64)>) -> Self {
        let mut values: Vec<_> = values.collect();
        values.sort_unstable_by(|one, other| one.0.total_cmp(&other.0));
        let mut count = 0_i64;
        for (_, frequency) in &mut values {
            count = count.saturating_add(*frequency);
            *frequency = count;
        }
        Self::Sorted(values)
    }

    fn count(&self) -> i64 {
        match self {
            Self::Unsorted(values) => values.len() as i64,
            Self::Sorted(values) => values.last().map_or(0, |(_, count)| *count),
        }
    }

    /// Returns the value that has `rank` others before it in ascending order. The sample must not be empty.
    fn nth(&mut self, rank: i64) -> f64 {
        match self {
            Self::Unsorted(values) => *values.select_nth_unstable_by(rank as usize, f64::total_cmp).1,
            Self::Sorted(values) => values[values.partition_point(|(_, count)| *count <= rank).min(values.len() - 1)].0,
        }
    }

    /// Returns the percentile at `fraction`.
    fn at(&mut self, fraction: f64) -> Result<f64> {
        if !(0.0..=1.0).contains(&fraction) {
            return exec_err!("PERCENTILE takes a fraction from 0 to 1, not {fraction}");
        }
        let place = place_of(fraction, self.count());
        let below = place.floor();
        let above = place.ceil();
        let low = self.nth(below as i64);
        Ok(if below == above { low } else { (above - place) * low + (place - below) * self.nth(above as i64) })
    }
}
