//! User-defined aggregates of one `BIGINT` that run in the test's own process.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, Int32Array, Int64Array, ListArray, StructArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::Int64Type;
use arrow_schema::DataType;
use weir_functions::user::{
    AccumulateRequest, AccumulateResponse, AccumulatorStorage, FunctionRuntime, FunctionWorker, Reply,
    view_changes_type,
};
use weir_types::Result;
use weir_types::function::{
    BoundFunction, FunctionDefinition, FunctionKind, FunctionResolver, FunctionSignature, LiteralArguments,
};

/// `checksum` depends on the order of its rows, and cannot retract them. `kinds` counts distinct values in a view.
pub(crate) const FUNCTIONS: &str = "CREATE FUNCTION checksum AS 'Checksum'; CREATE FUNCTION kinds AS 'Kinds';";

#[derive(Debug)]
pub(crate) struct Functions;

impl FunctionResolver for Functions {
    fn resolve(
        &self,
        definition: &FunctionDefinition,
        arguments: &[DataType],
        _: &LiteralArguments,
    ) -> Result<FunctionSignature> {
        let has_views = definition.identifier == "Kinds";
        Ok(FunctionSignature {
            kind: FunctionKind::Aggregate { can_retract: has_views, can_merge: false, has_views },
            arguments: arguments.to_vec(),
            result: DataType::Int64,
            is_deterministic: true,
            literals: LiteralArguments::new(),
        })
    }
}

impl FunctionRuntime for Functions {
    fn open(&self, functions: &[BoundFunction]) -> Result<Arc<dyn FunctionWorker>> {
        Ok(Arc::new(Worker {
            counts_kinds: functions.iter().map(|function| function.definition.identifier == "Kinds").collect(),
        }))
    }
}

#[derive(Debug)]
struct Worker {
    counts_kinds: Vec<bool>,
}

fn number(bytes: &[u8]) -> i64 {
    i64::from_le_bytes(bytes.try_into().expect("a number"))
}

/// Returns the changes of the only view, given the new count of each changed value of each group.
fn view_changes(counts: &[BTreeMap<i64, i64>]) -> ListArray {
    let DataType::List(element) = view_changes_type() else { panic!("a list") };
    let DataType::Struct(fields) = element.data_type() else { panic!("a row") };
    let entries: Vec<(&i64, &i64)> = counts.iter().flatten().collect();
    let entries = || entries.iter();
    let columns: Vec<ArrayRef> = vec![
        Arc::new(Int32Array::from_iter_values(entries().map(|_| 0))),
        Arc::new(BinaryArray::from_iter_values(entries().map(|(value, _)| value.to_le_bytes()))),
        Arc::new(BinaryArray::from_iter(entries().map(|(_, count)| (**count != 0).then_some(count.to_le_bytes())))),
    ];
    let entries = Arc::new(StructArray::new(fields.clone(), columns, None));
    ListArray::new(Arc::clone(&element), OffsetBuffer::from_lengths(counts.iter().map(BTreeMap::len)), entries, None)
}

impl FunctionWorker for Worker {
    fn evaluate(&self, _function: usize, _arguments: Vec<ArrayRef>, _rows: usize) -> Reply<ArrayRef> {
        panic!("all functions are aggregates")
    }

    fn finish(&self, _function: usize) -> Reply<ArrayRef> {
        panic!("all functions are aggregates")
    }

    fn accumulate(&self, function: usize, request: AccumulateRequest) -> Reply<AccumulateResponse> {
        let AccumulatorStorage::WithViews(views) = &request.storage else { panic!("stored accumulators") };
        let mut totals: Vec<i64> = request.accumulators.iter().map(|bytes| bytes.map_or(0, number)).collect();
        let mut counts = vec![BTreeMap::new(); totals.len()];
        let arguments = request.arguments[0].as_primitive::<Int64Type>();
        let mut points = request.results.positions.iter().zip(&request.results.groups).peekable();
        let mut values = Vec::new();
        for row in 0..=arguments.len() {
            while let Some((_, group)) = points.next_if(|(position, _)| **position as usize == row) {
                values.push(totals[*group as usize]);
            }
            if row == arguments.len() || arguments.is_null(row) {
                continue;
            }
            let group = request.groups.value(row) as usize;
            let value = arguments.value(row);
            if !self.counts_kinds[function] {
                totals[group] = (totals[group] * 31 + value) % 1_000_003;
                continue;
            }
            let count = counts[group].entry(value).or_insert_with(|| {
                let mut stored = 0;
                let mut visit = |_: &[u8], count: &[u8]| {
                    stored = number(count);
                    Ok(())
                };
                views.read(group as u32, 0, Some(&value.to_le_bytes()), &mut visit).expect("a view");
                stored
            });
            totals[group] -= i64::from(*count != 0);
            *count += if request.retractions.value(row) { -1 } else { 1 };
            totals[group] += i64::from(*count != 0);
        }
        let response = AccumulateResponse {
            accumulators: BinaryArray::from_iter_values(totals.iter().map(|total| total.to_le_bytes())),
            values: Arc::new(Int64Array::from(values)),
            view_changes: view_changes(&counts),
        };
        Box::pin(std::future::ready(Ok(response)))
    }
}
