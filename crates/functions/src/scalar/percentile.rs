//! Computes PERCENTILE over the values that an aggregate has collected, interpolating linearly between adjacent values.

use std::sync::Arc;

use arrow::array::{Array, AsArray, Float64Array, Float64Builder, ListBuilder};
use arrow::datatypes::{DataType, Float64Type, Int64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::lists::{Lists, element_field, element_of};
use super::temporal::function;
use crate::definition::{Arguments, Definition, Nulls, Param, Returns};

/// `$percentile` takes an array of DOUBLEs or of (value, frequency) ROWs, and a fraction or an array of fractions.
pub(super) const FUNCTIONS: &[Definition] =
    &[function("$percentile", &[Param::Any, Param::Any], 2, Returns::Computed(result), Nulls::Maybe, percentile)];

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
    let frequency = |place: usize| match frequencies {
        Some(frequencies) => frequencies.is_valid(place).then(|| frequencies.value(place)).filter(|count| *count > 0),
        None => Some(1),
    };
    let sorted = |row: usize| {
        let places = lists.get(row)?.filter(|place| elements.is_valid(*place));
        let mut values: Vec<_> = places.filter_map(|place| Some((elements.value(place), frequency(place)?))).collect();
        values.sort_unstable_by(|one, other| one.0.total_cmp(&other.0));
        let mut count = 0_i64;
        for (_, frequency) in &mut values {
            count = count.saturating_add(*frequency);
            *frequency = count;
        }
        (!values.is_empty()).then_some(values)
    };
    let rows = arguments.rows_to_compute();
    if matches!(arguments.result, DataType::Float64) {
        let fractions = arguments.numbers::<Float64Type>(1)?;
        let found = (0..rows).map(|row| match (sorted(row), fractions.get(row)) {
            (Some(values), Some(fraction)) => at(&values, fraction).map(Some),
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
        let (Some(values), Some(places)) = (sorted(row), fractions.get(row)) else {
            out.append_null();
            continue;
        };
        for place in places {
            let fraction = all.is_valid(place).then(|| all.value(place));
            out.values().append_option(fraction.map(|fraction| at(&values, fraction)).transpose()?);
        }
        out.append(true);
    }
    arguments.finish(Arc::new(out.finish()))
}

/// Returns the percentile at `fraction`. `sorted` holds the values in ascending order, each with its inclusive
/// cumulative count.
fn at(sorted: &[(f64, i64)], fraction: f64) -> Result<f64> {
    if !(0.0..=1.0).contains(&fraction) {
        return exec_err!("PERCENTILE takes a fraction from 0 to 1, not {fraction}");
    }
    let place = fraction * sorted.last().map_or(0, |(_, count)| count - 1) as f64;
    let below = place.floor();
    let above = place.ceil();
    let [low, high] = [below, above].map(|place| {
        let before = sorted.partition_point(|(_, count)| *count <= place as i64);
        sorted[before.min(sorted.len() - 1)].0
    });
    Ok(if below == above { low } else { (above - place) * low + (place - below) * high })
}
