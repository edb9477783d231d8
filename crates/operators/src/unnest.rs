//! `UNNEST`, which emits one row for each element of an array or each entry of a map, one batch at a time.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Int32Array, RecordBatch, RecordBatchOptions, UInt8Array, UInt32Array,
};
use arrow::compute::take;
use arrow::datatypes::UInt8Type;
use arrow_schema::{ArrowError, DataType, SchemaRef};
use weir_state::memory::Memory;
use weir_state::{RestoredRows, Since};
use weir_types::graph::{Output, UnnestSpec};
use weir_types::materialized::is_numeric_type;
use weir_types::{Error, Result};

use crate::calc::Expr;
use crate::dead_letters::{ErrorHandler, Tally};
use crate::element::{Batch, RowOp, Watermark, row_bytes};
use crate::join::adds;
use crate::operator::{Collector, Frozen, Operator, Progress};
use crate::portion::Room;

/// The `UNNEST` operator.
pub struct Unnest {
    spec: UnnestSpec,
    schema: SchemaRef,
    batch_rows: usize,
    /// The condition on the elements, which is decoded when the first batch arrives.
    condition: Option<Expr>,
    /// Counts the elements on which the condition fails, unless they fail the job.
    tally: Option<Tally>,
    pending: Option<Pending>,
}

/// Rows whose elements are being emitted.
struct Pending {
    batch: Batch,
    offsets: Vec<i32>,
    elements: Vec<ArrayRef>,
    /// The size in bytes of each row's repeated columns, and the size of each element.
    bytes: [Vec<u32>; 2],
    /// The next input row to process.
    row: usize,
    /// The number of elements of `row` that have been processed.
    done: i32,
    /// Whether any element of `row` has satisfied the condition.
    matched: bool,
}

fn failed(error: ArrowError) -> Error {
    Error::internal("could not expand elements into rows").with_detail(error.to_string())
}

/// For each output row, its input row, the index of its element, and the element's ordinal within the input row.
#[derive(Default)]
struct Places {
    rows: Vec<u32>,
    elements: Vec<Option<u32>>,
    ordinals: Vec<Option<i32>>,
}

impl Places {
    fn push(&mut self, row: u32, element: Option<(u32, i32)>) {
        self.rows.push(row);
        self.elements.push(element.map(|(element, _)| element));
        self.ordinals.push(element.map(|(_, ordinal)| ordinal));
    }

    /// Returns the element index and the ordinal of the output row at `place`.
    fn element(&self, place: usize) -> Option<(u32, i32)> {
        self.elements[place].zip(self.ordinals[place])
    }
}

impl Unnest {
    /// Creates an operator that emits at most `batch_rows` rows per batch.
    pub fn new(spec: UnnestSpec, schema: SchemaRef, batch_rows: usize) -> Self {
        Self { spec, schema, batch_rows: batch_rows.max(1), condition: None, tally: None, pending: None }
    }

    /// Makes the operator leave out the elements on which its condition fails, if the handler counts them.
    #[must_use]
    pub fn handling_errors(self, errors: Option<ErrorHandler>) -> Self {
        Self { tally: errors.and_then(|errors| errors.tally().cloned()), ..self }
    }

    /// Retains the elements that satisfy the condition. An outer `UNNEST` adds a null-padded row for each finished
    /// input row that has none. `first` is the first input row of this step, and `pending` has the progress within the
    /// last one.
    fn choose(&self, pending: &mut Pending, first: usize, places: Places) -> Result<Places> {
        let Some(condition) = &self.condition else { return Ok(places) };
        let fulfils: Option<ArrayRef> = match &self.tally {
            _ if places.rows.is_empty() => None,
            Some(tally) => {
                let op_of = |place: usize| match adds(&pending.batch, places.rows[place] as usize) {
                    _ if pending.batch.is_refresh() => RowOp::Refresh,
                    true => RowOp::Insert,
                    false => RowOp::Delete,
                };
                Some(Arc::new(BooleanArray::from(tally.test(condition, &self.rows(pending, &places)?, &op_of)?)))
            }
            None => Some(condition.evaluate_array(&self.rows(pending, &places)?)?),
        };
        let fulfils = fulfils.as_ref().and_then(|fulfils| fulfils.as_boolean_opt());
        let holds = |place: usize| fulfils.is_some_and(|found| found.is_valid(place) && found.value(place));
        let mut chosen = Places::default();
        let mut place = 0;
        for row in first..(pending.row + 1).min(pending.batch.len()) {
            let mut matched = row == first && pending.matched;
            while places.rows.get(place).is_some_and(|&of| of as usize == row) {
                if holds(place) {
                    chosen.push(row as u32, places.element(place));
                    matched = true;
                }
                place += 1;
            }
            if row == pending.row {
                pending.matched = matched;
            } else if !matched && self.spec.outer {
                chosen.push(row as u32, None);
            }
        }
        Ok(chosen)
    }

    fn emit(&self, pending: &Pending, places: &Places, out: &mut dyn Collector) -> Result<()> {
        if places.rows.is_empty() {
            return Ok(());
        }
        let ops = match pending.batch.ops.clone() {
            None => None,
            Some(ops) => {
                let rows = UInt32Array::from(places.rows.clone());
                let ops = take(&UInt8Array::new(ops, None), &rows, None).map_err(failed)?;
                Some(ops.as_primitive::<UInt8Type>().values().clone())
            }
        };
        out.emit(Output::Main, Batch { rows: self.rows(pending, places)?, ops })
    }

    /// Builds the output rows for `places`.
    fn rows(&self, Pending { batch, elements, .. }: &Pending, places: &Places) -> Result<RecordBatch> {
        let Places { rows, elements: picked, ordinals } = places;
        let rows = UInt32Array::from(rows.clone());
        let picked = UInt32Array::from(picked.clone());
        let mut columns = Vec::with_capacity(self.schema.fields().len());
        for column in &self.spec.input_columns {
            columns.push(take(batch.rows.column(*column), &rows, None).map_err(failed)?);
        }
        for column in &self.spec.element_columns {
            columns.push(match elements.get(*column) {
                Some(elements) => take(elements, &picked, None).map_err(failed)?,
                None => Arc::new(Int32Array::from(ordinals.clone())),
            });
        }
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options).map_err(failed)
    }
}

/// Returns each row's element offsets, and the element columns. A ROW element yields its fields, and a map entry yields
/// its key and value.
fn elements(column: &ArrayRef) -> Result<(Vec<i32>, Vec<ArrayRef>)> {
    match column.data_type() {
        DataType::List(_) => {
            let list = column.as_list::<i32>();
            let values = match list.values().as_struct_opt().filter(|rows| !is_numeric_type(rows.data_type())) {
                // A null ROW has null fields.
                Some(rows) => weir_functions::fields_of(rows).map_err(|error| {
                    Error::internal("could not extract the fields of a ROW").with_detail(error.strip_backtrace())
                })?,
                None => vec![Arc::clone(list.values())],
            };
            Ok((list.value_offsets().to_vec(), values))
        }
        DataType::Map(..) => {
            let map = column.as_map();
            Ok((map.value_offsets().to_vec(), vec![Arc::clone(map.keys()), Arc::clone(map.values())]))
        }
        other => Err(Error::internal(format!("{other} has no elements"))),
    }
}

impl Operator for Unnest {
    fn restore(&mut self, _state: RestoredRows) -> Result<()> {
        Err(Error::internal("UNNEST has no state to restore"))
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        let mut progress = self.process_input(0, batch, out)?;
        while progress == Progress::More {
            progress = self.resume(out)?;
        }
        Ok(())
    }

    fn process_input(&mut self, _input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        if let (None, Some(condition)) = (&self.condition, &self.spec.condition) {
            self.condition = Some(Expr::decode(condition, &self.schema)?);
        }
        let (offsets, elements) = elements(batch.rows.column(self.spec.column))?;
        let beside = self.spec.input_columns.iter().map(|&column| ArrayRef::clone(batch.rows.column(column)));
        let count = elements.first().map_or(0, |elements| elements.len());
        let bytes = [row_bytes(&beside.collect::<Vec<_>>(), batch.len()), row_bytes(&elements, count)];
        self.pending = Some(Pending { batch, offsets, elements, bytes, row: 0, done: 0, matched: false });
        self.resume(out)
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        let Some(mut pending) = self.pending.take() else { return Ok(Progress::Done) };
        let mut places = Places::default();
        let column = ArrayRef::clone(pending.batch.rows.column(self.spec.column));
        let mut room = Room::new(self.batch_rows);
        let first = pending.row;
        // With a condition, `choose` adds the null-padded rows, because it is not yet known which rows have no match.
        let keeps_empty = self.spec.outer && self.spec.condition.is_none();
        while pending.row < pending.batch.len() && !room.is_full() {
            let row = pending.row as u32;
            let bounds = &pending.offsets[pending.row..pending.row + 2];
            let range = if column.is_valid(pending.row) { bounds[0]..bounds[1] } else { 0..0 };
            let [beside, elements] = &pending.bytes;
            let beside = beside[pending.row] as usize;
            if range.is_empty() && keeps_empty {
                if !room.take(beside) {
                    break;
                }
                places.push(row, None);
            }
            let left = (range.start + pending.done).max(0) as usize..range.end.max(0) as usize;
            let taken = room.take_some(elements[left].iter().map(|bytes| beside + *bytes as usize));
            let some = pending.done..pending.done + taken as i32;
            some.clone().for_each(|place| places.push(row, Some(((range.start + place) as u32, place + 1))));
            if some.end as usize >= range.len() {
                (pending.row, pending.done) = (pending.row + 1, 0);
            } else {
                pending.done = some.end;
            }
        }
        let places = self.choose(&mut pending, first, places)?;
        self.emit(&pending, &places, out)?;
        if pending.row == pending.batch.len() {
            return Ok(Progress::Done);
        }
        self.pending = Some(pending);
        Ok(Progress::More)
    }

    fn advance(&mut self, _watermark: Watermark, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    fn freeze(&mut self, _since: Since, _memory: &Memory) -> Result<Frozen> {
        Ok(Frozen::default())
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int64Array, Int64Builder, ListArray, MapBuilder, StringArray, StringBuilder};
    use arrow::datatypes::Int64Type;
    use arrow::util::display::array_value_to_string;
    use arrow_schema::{Field, Schema};
    use datafusion::logical_expr::{ident, lit};
    use weir_types::graph::ScalarExpr;

    use super::*;
    use crate::testing::Collected;

    /// Returns the output rows as strings, and the number of rows in each batch.
    fn run(elements: ArrayRef, outer: bool, columns: &[usize], types: &[DataType]) -> (Vec<String>, Vec<usize>) {
        run_if(None, elements, outer, columns, types)
    }

    /// Like `run`, but keeps only the elements that satisfy `condition`.
    fn run_if(
        condition: Option<ScalarExpr>,
        elements: ArrayRef,
        outer: bool,
        columns: &[usize],
        types: &[DataType],
    ) -> (Vec<String>, Vec<usize>) {
        let ids = Int64Array::from_iter_values(0..elements.len() as i64);
        let fields =
            vec![Field::new("id", DataType::Int64, false), Field::new("e", elements.data_type().clone(), true)];
        let rows = RecordBatch::try_new(Arc::new(Schema::new(fields)), vec![Arc::new(ids), elements]).unwrap();
        let ops = (0..rows.num_rows()).map(|row| if row == 0 { RowOp::Delete } else { RowOp::Insert } as u8).collect();
        let found = types.iter().enumerate().map(|(at, found)| Field::new(format!("c{at}"), found.clone(), true));
        let schema =
            Schema::new([Field::new("id", DataType::Int64, false)].into_iter().chain(found).collect::<Vec<_>>());
        let input_columns = vec![0];
        let element_columns = columns.to_vec();
        let spec = UnnestSpec { column: 1, outer, input_columns, element_columns, condition, windows: None };
        let mut out = Collected::default();
        Unnest::new(spec, Arc::new(schema), 3).process(Batch { rows, ops: Some(ops) }, &mut out).unwrap();
        let text = |batch: &Batch, row: usize| {
            let cells = batch.rows.columns().iter().map(|column| array_value_to_string(column, row).unwrap());
            let sign = if batch.ops.as_ref().unwrap()[row] == RowOp::Delete as u8 { "-" } else { "+" };
            format!("{sign}{}", cells.collect::<Vec<_>>().join(","))
        };
        let rows = out.0.iter().flat_map(|batch| (0..batch.len()).map(|row| text(batch, row)).collect::<Vec<_>>());
        (rows.collect(), out.0.iter().map(Batch::len).collect())
    }

    fn lists() -> ArrayRef {
        Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>([
            Some(vec![Some(5), None]),
            None,
            Some(vec![]),
            Some(vec![Some(7), Some(8)]),
        ]))
    }

    #[test]
    fn every_element_is_a_row_with_its_place_and_the_op_of_its_row() {
        let types = [DataType::Int64, DataType::Int32];
        let (rows, batches) = run(lists(), false, &[0, 1], &types);
        assert_eq!(rows, ["-0,5,1", "-0,,2", "+3,7,1", "+3,8,2"]);
        assert_eq!(batches, [3, 1]);
        let (rows, _) = run(lists(), true, &[0, 1], &types);
        assert_eq!(rows, ["-0,5,1", "-0,,2", "+1,,", "+2,,", "+3,7,1", "+3,8,2"]);
    }

    #[test]
    fn a_row_none_of_whose_elements_fulfils_the_condition_stays_by_itself() {
        let lists = ListArray::from_iter_primitive::<Int64Type, _, _>([
            Some((1..9).map(Some).collect()),
            None,
            Some(vec![Some(1), None]),
            Some((0..7).map(|_| Some(1)).collect()),
            Some(vec![Some(1), Some(9)]),
        ]);
        let greater = ident("c0").gt(lit(6_i64));
        let condition = || Some(weir_functions::encode_expr(&greater, "c0 > 6".to_owned()).unwrap());
        let (rows, _) =
            run_if(condition(), Arc::new(lists.clone()), true, &[0, 1], &[DataType::Int64, DataType::Int32]);
        assert_eq!(rows, ["-0,7,7", "-0,8,8", "+1,,", "+2,,", "+3,,", "+4,9,2"]);
        let (rows, _) = run_if(condition(), Arc::new(lists), false, &[0], &[DataType::Int64]);
        assert_eq!(rows, ["-0,7", "-0,8", "+4,9"]);
    }

    #[test]
    fn rows_of_an_array_and_entries_of_a_map_are_columns() {
        let mut map = MapBuilder::new(None, StringBuilder::new(), Int64Builder::new());
        map.keys().append_value("a");
        map.values().append_value(1);
        map.keys().append_value("b");
        map.values().append_null();
        map.append(true).unwrap();
        let (rows, _) =
            run(Arc::new(map.finish()), false, &[1, 0, 2], &[DataType::Int64, DataType::Utf8, DataType::Int32]);
        assert_eq!(rows, ["-0,1,a,1", "-0,,b,2"]);
        let fields = vec![Field::new("x", DataType::Utf8, true), Field::new("y", DataType::Int64, true)];
        let columns: Vec<ArrayRef> =
            vec![Arc::new(StringArray::from(vec!["p", "q"])), Arc::new(Int64Array::from(vec![1, 2]))];
        // The second ROW is null, and so are its fields.
        let values = arrow::array::StructArray::new(fields.into(), columns, Some(vec![true, false].into()));
        let element = Arc::new(Field::new("element", values.data_type().clone(), true));
        let list = ListArray::new(element, arrow::buffer::OffsetBuffer::from_lengths([2]), Arc::new(values), None);
        let (rows, _) = run(Arc::new(list), false, &[0, 1], &[DataType::Utf8, DataType::Int64]);
        assert_eq!(rows, ["-0,p,1", "-0,,"]);
    }
}
