//! Materialises a query's changelog into a table.
//!
//! The changes of a row may arrive in any order: a retraction that precedes its insert still cancels it.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::{SortColumn, SortOptions, interleave_record_batch, lexsort_to_indices, take_record_batch};
use arrow::datatypes::{Schema, SchemaRef};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, Rows, SortField};
use weir_proto::pb::client::v1 as pb;
use weir_types::{Error, Result};

use super::rows::Batch;

/// The table is compacted when retracted rows and retractions outnumber the live rows by more than this.
const DEAD_MAX: usize = 10_000;

/// The materialised result of a query.
pub(super) struct FinalTable {
    order: Vec<pb::SortColumn>,
    /// The columns in which a retraction may differ from its row.
    volatile: Vec<usize>,
    schema: Option<SchemaRef>,
    batches: Vec<RecordBatch>,
    /// The live rows (oldest first) or the count of unmatched retractions, keyed by the encoded non-volatile columns.
    places: HashMap<Vec<u8>, RowGroup>,
    held: usize,
    there: usize,
    /// The number of rows that have been added.
    added: u64,
    /// Whether an updated row stays in its place instead of moving to the end.
    is_stable: bool,
    /// The rank of the row that the previous change retracted.
    vacated: Option<u64>,
}

#[derive(Debug, Default)]
struct RowGroup {
    rows: Vec<StoredRow>,
    missing: usize,
}

#[derive(Debug)]
struct StoredRow {
    /// The batch index and the row index within that batch.
    position: (usize, usize),
    /// The row's place in the table, unless `ORDER BY` decides it.
    rank: u64,
    /// The encoded values of the volatile columns.
    volatile: Vec<u8>,
}

impl RowGroup {
    /// Removes the row with these volatile values, or else the oldest. Returns its rank, if there was a row.
    fn retract(&mut self, volatile: &[u8]) -> Option<u64> {
        if self.rows.is_empty() {
            return None;
        }
        let index = self.rows.iter().rposition(|row| row.volatile == volatile).unwrap_or(0);
        Some(self.rows.remove(index).rank)
    }
}

impl FinalTable {
    /// Creates an empty table for the result of `job`.
    pub(super) fn new(job: &pb::StatementJob) -> Self {
        let volatile = job.volatile_columns.iter().map(|column| *column as usize).collect();
        Self {
            order: job.order.clone(),
            volatile,
            schema: None,
            batches: Vec::new(),
            places: HashMap::new(),
            held: 0,
            there: 0,
            added: 0,
            is_stable: false,
            vacated: None,
        }
    }

    /// Creates a table for repeated display, in which an updated row keeps its place.
    pub(super) fn stable(job: &pb::StatementJob) -> Self {
        Self { is_stable: true, ..Self::new(job) }
    }

    pub(super) fn add(&mut self, batch: &Batch) -> Result<()> {
        self.schema.get_or_insert_with(|| batch.rows.schema());
        if batch.rows.num_rows() == 0 {
            return Ok(());
        }
        let columns = batch.rows.columns().iter().map(encode).collect::<Result<Vec<_>, _>>().map_err(unshown)?;
        let index = self.batches.len();
        for row in 0..batch.rows.num_rows() {
            let mut key = Vec::new();
            let mut volatile = Vec::new();
            for (number, column) in columns.iter().enumerate() {
                let bytes = if self.volatile.contains(&number) { &mut volatile } else { &mut key };
                bytes.extend_from_slice(column.row(row).as_ref());
            }
            let place = self.places.entry(key.clone()).or_default();
            let adds = matches!(batch.change(row), 0 | 2);
            let vacated = self.vacated.take();
            match adds {
                true if place.missing > 0 => place.missing -= 1,
                true => {
                    self.added += 1;
                    let rank = if self.is_stable { vacated.unwrap_or(self.added) } else { self.added };
                    place.rows.push(StoredRow { position: (index, row), rank, volatile });
                    self.there += 1;
                }
                false => {
                    self.vacated = place.retract(&volatile);
                    match self.vacated {
                        Some(_) => self.there -= 1,
                        None => place.missing += 1,
                    }
                }
            }
            if place.rows.is_empty() && place.missing == 0 {
                self.places.remove(&key);
            }
        }
        self.batches.push(batch.rows.clone());
        self.held += batch.rows.num_rows();
        if self.held > 2 * self.there + DEAD_MAX {
            self.gather()?;
        }
        Ok(())
    }

    /// Returns the first `most` live rows in sort order, and the total number of live rows.
    pub(super) fn first(&mut self, most: usize) -> Result<(RecordBatch, usize)> {
        let Some(schema) = self.schema.clone() else {
            return Ok((RecordBatch::new_empty(Arc::new(Schema::empty())), 0));
        };
        if self.there == 0 {
            return Ok((RecordBatch::new_empty(schema), 0));
        }
        self.gather()?;
        let rows = self.sorted()?;
        Ok((rows.slice(0, most.min(rows.num_rows())), self.there))
    }

    /// Compacts the live rows into one batch, dropping all others.
    fn gather(&mut self) -> Result<()> {
        let mut rows: Vec<_> = self.places.values_mut().flat_map(|place| &mut place.rows).collect();
        rows.sort_unstable_by_key(|row| row.rank);
        let wanted: Vec<(usize, usize)> = rows.iter().map(|row| row.position).collect();
        let batches: Vec<&RecordBatch> = self.batches.iter().collect();
        let gathered = interleave_record_batch(&batches, &wanted).map_err(unshown)?;
        rows.into_iter().enumerate().for_each(|(index, row)| row.position = (0, index));
        self.held = gathered.num_rows();
        self.batches = vec![gathered];
        Ok(())
    }

    /// Returns the live rows in sort order.
    pub(super) fn rows(mut self) -> Result<Vec<RecordBatch>> {
        let Some(schema) = self.schema.clone() else { return Ok(Vec::new()) };
        if self.there == 0 {
            return Ok(vec![RecordBatch::new_empty(schema)]);
        }
        self.gather()?;
        Ok(vec![self.sorted()?])
    }

    /// Returns all rows in sort order. `gather` must have been called first.
    fn sorted(&self) -> Result<RecordBatch> {
        let Some(rows) = self.batches.first().cloned() else {
            return Err(Error::internal("there are no rows to sort"));
        };
        if self.order.is_empty() {
            return Ok(rows);
        }
        let mut columns: Vec<SortColumn> = self
            .order
            .iter()
            .filter_map(|sort| {
                let values = rows.columns().get(sort.column as usize)?.clone();
                let options = Some(SortOptions { descending: sort.descending, nulls_first: sort.nulls_first });
                Some(SortColumn { values, options })
            })
            .collect();
        if columns.is_empty() {
            return Ok(rows);
        }
        if self.is_stable {
            // Break ties by rank, which is the present order of the rows.
            let values = Arc::new(UInt32Array::from_iter_values(0..rows.num_rows() as u32));
            columns.push(SortColumn { values, options: None });
        }
        let places: UInt32Array = lexsort_to_indices(&columns, None).map_err(unshown)?;
        take_record_batch(&rows, &places).map_err(unshown)
    }
}

/// Encodes a column in Arrow's row format, in which different values, and sequences of values, have different bytes.
fn encode(column: &ArrayRef) -> Result<Rows, ArrowError> {
    RowConverter::new(vec![SortField::new(column.data_type().clone())])?.convert_columns(std::slice::from_ref(column))
}

fn unshown(error: ArrowError) -> Error {
    Error::internal("the result cannot be shown").with_detail(error.to_string())
}

#[cfg(test)]
mod tests {
    use arrow::array::{AsArray, Int64Array, ListBuilder, StringBuilder};
    use arrow::datatypes::{DataType, Field, Int64Type};

    use super::*;

    fn batch(rows: &[(u8, i64)]) -> Batch {
        let schema = Arc::new(Schema::new(vec![Field::new("n", DataType::Int64, true)]));
        let column = Int64Array::from_iter_values(rows.iter().map(|(_, value)| *value));
        let batch = RecordBatch::try_new(schema, vec![Arc::new(column)]).unwrap();
        Batch { rows: batch, changes: Some(rows.iter().map(|(change, _)| *change).collect::<Vec<u8>>().into()) }
    }

    fn values(table: FinalTable) -> Vec<i64> {
        let rows = table.rows().unwrap();
        rows.iter().flat_map(|rows| rows.column(0).as_primitive::<Int64Type>().values().to_vec()).collect()
    }

    #[test]
    fn an_updated_row_keeps_its_place_in_a_stable_table() {
        let mut table = FinalTable::stable(&pb::StatementJob::default());
        table.add(&batch(&[(0, 30), (0, 10), (0, 20), (1, 10), (2, 11), (1, 30)])).unwrap();
        table.first(1).unwrap();
        table.add(&batch(&[(2, 31), (0, 5)])).unwrap();
        assert_eq!(values(table), [31, 11, 20, 5]);
    }

    #[test]
    fn changes_lead_to_a_table_in_whatever_order_they_come() {
        let mut table = FinalTable::new(&pb::StatementJob::default());
        // 7 is retracted before it is inserted; one of the two 5s remains.
        table.add(&batch(&[(3, 7), (0, 5), (0, 5), (0, 1)])).unwrap();
        table.add(&batch(&[(1, 1), (2, 2), (0, 7), (3, 5)])).unwrap();
        assert_eq!(table.there, 2);
        assert_eq!(values(table), [5, 2]);
    }

    #[test]
    fn rows_that_are_displayed_alike_are_distinct() {
        let lists = |rows: &[&[&str]]| {
            let mut lists = ListBuilder::new(StringBuilder::new());
            for row in rows {
                lists.append_value(row.iter().map(Some));
            }
            RecordBatch::try_from_iter([("list", Arc::new(lists.finish()) as ArrayRef)]).unwrap()
        };
        let mut table = FinalTable::new(&pb::StatementJob::default());
        table.add(&Batch { rows: lists(&[&["a, b"], &["a", "b"]]), changes: None }).unwrap();
        table.add(&Batch { rows: lists(&[&["a, b"]]), changes: Some(vec![3_u8].into()) }).unwrap();
        assert_eq!(table.rows().unwrap(), [lists(&[&["a", "b"]])]);
    }

    #[test]
    fn a_retraction_finds_its_row_although_a_volatile_column_differs() {
        let mut table = FinalTable::new(&pb::StatementJob { volatile_columns: vec![0], ..pb::StatementJob::default() });
        table.add(&batch(&[(0, 1), (0, 2), (0, 3), (3, 2), (3, 99)])).unwrap();
        assert_eq!(values(table), [3]);
    }

    #[test]
    fn rows_follow_order_by_and_retracted_rows_are_freed() {
        let order = vec![pb::SortColumn { column: 0, descending: true, nulls_first: false }];
        let mut table = FinalTable::new(&pb::StatementJob { order, ..pb::StatementJob::default() });
        for value in 0..20_000 {
            let change = [(1, value), (2, value + 1)];
            table.add(&batch(if value == 0 { &change[1..] } else { &change })).unwrap();
        }
        assert!(table.held <= DEAD_MAX + 4, "{}", table.held);
        table.add(&batch(&[(0, 3), (0, 900_000)])).unwrap();
        assert_eq!(values(table), [900_000, 20_000, 3]);
    }
}
