//! The uncommitted changes of one table, as the records of its write log.
//!
//! Invariant: the equal rows of a table without a key have the copy numbers from 0 up to their count, in the write log as in
//! the stored table. A row is therefore added under the next number, and removed under the last one.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{DataType, Field, Schema};
use weir_pg_catalog::{Column, RowSource, Table};
use weir_pg_types::arrow::append_rows;
use weir_pg_types::{Context, Datum, SqlState, Type, cast};
use weir_store_client::Record;
use weir_store_client::table_records::large_rows::PendingParts;
use weir_store_client::table_records::{self, RowEncoder};
use weir_types::materialized::{MaterializedTable, RowLayout, TableChangelog};
use weir_types::stream::StreamName;
use weir_types::writable::{WRITE_BYTES_MAX, WRITE_LOG_PREFIX};

use super::super::scope::schema_and_name;
use super::super::table::columns_of;
use super::target::RowChanges;
use super::too_large;
use crate::error::{StatementError, StatementResult, state};
use crate::replica::{RowReader, TableVersion};

/// The size at which a record counts in addition to its bytes, which bounds the memory for small rows.
const RECORD_BYTES: usize = 32;
const BATCH_ROWS: usize = 4096;

/// A table as the transaction that has locked it sees it.
#[derive(Clone, Debug)]
pub(crate) struct PendingChanges {
    /// The committed rows.
    base: Arc<TableVersion>,
    columns: Vec<Column>,
    encoding: TableChangelog,
    /// The value of each changed key, which is empty if the row has been removed.
    pub(super) records: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The current number of copies of each row that has been looked up, by the key of its first copy.
    copies: HashMap<Vec<u8>, u64>,
    bytes: usize,
    /// The number of rows that the statements have reported.
    pub(super) row_count: u64,
}

impl PendingChanges {
    pub(super) fn new(namespace: &str, base: Arc<TableVersion>) -> StatementResult<Self> {
        let encoding = TableChangelog {
            stream: StreamName::new(namespace, WRITE_LOG_PREFIX)?,
            table: base.definition.name.clone(),
            schema: Arc::clone(base.schema()),
            layout: base.definition.layout.clone(),
        };
        let columns = columns_of(&base.definition);
        Ok(Self { base, columns, encoding, records: BTreeMap::new(), copies: HashMap::new(), bytes: 0, row_count: 0 })
    }

    pub(super) fn base(&self) -> &TableVersion {
        &self.base
    }

    /// Returns whether the rows of `table` differ from the committed ones.
    pub(in crate::sql) fn changes(&self, table: &MaterializedTable) -> bool {
        !self.records.is_empty() && self.base.definition.id == table.id
    }

    /// Applies the changes of a statement. After an error, only a part of them has been applied.
    pub(super) fn apply(&mut self, changes: &RowChanges, context: &Context) -> StatementResult<()> {
        for (batches, is_added) in [(&changes.removed, false), (&changes.added, true)] {
            for rows in batches {
                let encoder = RowEncoder::new(&self.encoding, rows);
                let stored = self.stored_copies(rows)?;
                for row in 0..rows.num_rows() {
                    let first = encoder.key(row, 0)?;
                    let count = self.copies.get(&first).or(stored.get(&first)).copied().unwrap_or(0);
                    let (copy, value) = match (is_added, count.checked_sub(1)) {
                        (true, Some(_)) if self.encoding.layout != RowLayout::Counted => {
                            return Err(self.duplicate_key(&rows.slice(row, 1), context)?);
                        }
                        (true, _) => (count, encoder.value(row)?),
                        (false, Some(last)) => (last, Vec::new()),
                        (false, None) => {
                            return Err(SqlState::CARDINALITY_VIOLATION.error("the statement changes a row twice"));
                        }
                    };
                    let key = encoder.key(row, copy)?;
                    self.bytes += RECORD_BYTES + key.len() + value.len();
                    if self.bytes > WRITE_BYTES_MAX {
                        return Err(too_large());
                    }
                    self.copies.insert(first, copy + u64::from(is_added));
                    self.records.insert(key, value);
                }
            }
        }
        self.row_count += changes.row_count;
        Ok(())
    }

    /// Counts the committed rows that have the keys of `rows`.
    fn stored_copies(&self, rows: &RecordBatch) -> StatementResult<HashMap<Vec<u8>, u64>> {
        let mut counts = HashMap::new();
        for batch in self.base.lookup(rows)? {
            let batch = batch?;
            let encoder = RowEncoder::new(&self.encoding, &batch.rows);
            for (row, copy) in batch.copy_numbers.iter().enumerate() {
                let count = counts.entry(encoder.key(row, 0)?).or_insert(0);
                *count = (copy + 1).max(*count);
            }
        }
        Ok(counts)
    }

    fn duplicate_key(&self, row: &RecordBatch, context: &Context) -> StatementResult<StatementError> {
        let mut values = Vec::new();
        append_rows(row.columns(), &mut values)?;
        let mut names = Vec::new();
        let mut texts = Vec::new();
        for &column in self.primary_key() {
            names.push(self.base.schema().field(column).name().as_str());
            let text = cast::convert(&values[column], &self.columns[column].data_type, &Type::TEXT, context)?;
            texts.push(text.as_text().unwrap_or_default().to_owned());
        }
        let message = format!("duplicate key value violates unique constraint \"{}_pkey\"", self.name());
        let detail = format!("Key ({})=({}) already exists.", names.join(", "), texts.join(", "));
        Ok(state::UNIQUE_VIOLATION.error(message).with_detail(detail))
    }

    /// Decodes the rows among the next records after the key `after`, and returns the last key too.
    fn rows_after(&self, after: &[u8]) -> StatementResult<Option<(RecordBatch, Vec<u8>)>> {
        let later = self.records.range::<[u8], _>((Bound::Excluded(after), Bound::Unbounded));
        let rows = later.filter(|(_, value)| !value.is_empty()).take(BATCH_ROWS);
        let records: Vec<_> = rows.map(|(key, value)| Record { key: Some(key), value, event_time_ms: None }).collect();
        let Some(last) = records.last().and_then(|record| record.key) else { return Ok(None) };
        let hidden = [Field::new("key", DataType::Binary, false), Field::new("deleted", DataType::Boolean, true)];
        let schema =
            Arc::new(Schema::new([self.base.schema().fields().to_vec(), hidden.map(Arc::new).to_vec()].concat()));
        let rows = table_records::decode(&self.encoding, &schema, &records, &mut PendingParts::default())?;
        Ok(Some((rows, last.to_vec())))
    }
}

impl Table for PendingChanges {
    fn name(&self) -> &str {
        schema_and_name(&self.encoding.table).1
    }

    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn primary_key(&self) -> &[usize] {
        self.base.definition.primary_key()
    }

    fn row_estimate(&self) -> u64 {
        self.base.row_estimate() + self.records.len() as u64
    }

    fn scan(self: Arc<Self>, columns: &[usize]) -> StatementResult<Box<dyn RowSource>> {
        Ok(Box::new(Scan { stored: self.base.scan(), changes: self, last_key: Vec::new(), columns: columns.to_vec() }))
    }
}

/// Reads the committed rows that have not been changed, and then the new ones.
struct Scan {
    changes: Arc<PendingChanges>,
    stored: RowReader,
    last_key: Vec<u8>,
    columns: Vec<usize>,
}

impl Scan {
    fn next_rows(&mut self) -> StatementResult<Option<RecordBatch>> {
        // The key of a new row is never empty, so the stored rows have ended once there is one.
        let stored = if self.last_key.is_empty() { self.stored.next().transpose()? } else { None };
        let Some(batch) = stored else {
            let Some((rows, last_key)) = self.changes.rows_after(&self.last_key)? else { return Ok(None) };
            self.last_key = last_key;
            return Ok(Some(rows));
        };
        let encoder = RowEncoder::new(&self.changes.encoding, &batch.rows);
        let is_kept = |(row, copy): (usize, &u64)| Ok(!self.changes.records.contains_key(&encoder.key(row, *copy)?));
        let kept = batch.copy_numbers.iter().enumerate().map(is_kept).collect::<StatementResult<Vec<bool>>>()?;
        let rows = filter_record_batch(&batch.rows, &BooleanArray::from(kept));
        rows.map(Some).map_err(|error| StatementError::internal(error.to_string()))
    }
}

impl RowSource for Scan {
    fn next_batch(&mut self, values: &mut Vec<Datum>) -> StatementResult<Option<usize>> {
        let Some(rows) = self.next_rows()? else { return Ok(None) };
        let columns: Vec<ArrayRef> = self.columns.iter().map(|column| Arc::clone(rows.column(*column))).collect();
        append_rows(&columns, values)?;
        Ok(Some(rows.num_rows()))
    }
}
