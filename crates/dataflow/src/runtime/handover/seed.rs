//! Produces the rows that an operator sends along its seeded edges, to consumers that start empty.

use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch, UInt32Array};
use arrow::compute::take_arrays;
use arrow::datatypes::Int64Type;
use arrow_schema::SchemaRef;
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt, TryStreamExt};
use weir_operators::element::Batch;
use weir_types::graph::Operator;
use weir_types::materialized::counted_store;
use weir_types::update::{PathGraph, ResultPath};
use weir_types::{Error, Result};

use super::failed;
use super::results::ResultScan;
use crate::runtime::exchange::BatchLimits;
use crate::runtime::plan::SubtaskPlan;

/// Returns the subtask's share of the current results of an operator. Those of an outlet are in the state of its store.
pub(super) fn rows(plan: &SubtaskPlan, operator: &Operator) -> Result<LocalBoxStream<'static, Result<Batch>>> {
    let store = counted_store(&plan.graph, operator);
    let origin = store.unwrap_or(operator).id;
    let path = ResultPath { graph: PathGraph::Current, origin, steps: Vec::new(), is_counted: false };
    let scan = ResultScan::new(plan, &path, plan.key_range, None)?;
    let results = stream::try_unfold(scan, |mut scan| async move { Ok(scan.next().await?.map(|rows| (rows, scan))) });
    if store.is_none() {
        return Ok(results.map_ok(Batch::inserts).boxed_local());
    }
    let schema = Arc::clone(&operator.schema);
    let repeat = move |counted| copies(counted, Arc::clone(&schema), BatchLimits::default().rows).map(stream::iter);
    Ok(results.map(move |counted| repeat(counted?)).try_flatten().map_ok(Batch::inserts).boxed_local())
}

/// Repeats each row as often as its last column specifies, in batches of at most `rows_max` rows without that column.
fn copies(
    counted: RecordBatch,
    schema: SchemaRef,
    rows_max: usize,
) -> Result<impl Iterator<Item = Result<RecordBatch>>> {
    let mut columns = counted.columns().to_vec();
    let counts = columns.pop().and_then(|counts| counts.as_primitive_opt::<Int64Type>().cloned());
    let counts = counts.ok_or_else(|| Error::internal("stored rows have no counts"))?;
    let mut indexes = (0..counts.len()).flat_map(move |row| (0..counts.value(row)).map(move |_| row as u32));
    Ok(std::iter::from_fn(move || {
        let indexes = UInt32Array::from_iter_values(indexes.by_ref().take(rows_max));
        let rows = || RecordBatch::try_new(Arc::clone(&schema), take_arrays(&columns, &indexes, None)?);
        (!indexes.is_empty()).then(|| rows().map_err(failed))
    }))
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, Int64Array};

    use super::*;

    #[test]
    fn a_row_with_many_copies_spans_batches() {
        let column = |values: [i64; 3]| Arc::new(Int64Array::from(values.to_vec())) as ArrayRef;
        let counted = RecordBatch::try_from_iter([("n", column([7, 8, 9])), ("copies", column([1, 0, 4]))]).unwrap();
        let schema = Arc::new(counted.schema().project(&[0]).unwrap());
        let values = |rows: Result<RecordBatch>| rows.unwrap().column(0).as_primitive::<Int64Type>().values().to_vec();
        let batches: Vec<_> = copies(counted, schema, 2).unwrap().map(values).collect();
        assert_eq!(batches, [vec![7, 9], vec![9, 9], vec![9]]);
    }
}
