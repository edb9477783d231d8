//! The rows that had expired when a snapshot was taken, but are still in its files because they were spilled.

use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Schema, TimestampMillisecondType};
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Error, Result};

use crate::format::columns;
use crate::tables::expiry::WRITTEN;

/// The rows of a state table that every reader of a snapshot must ignore.
#[derive(Clone, Copy, Debug)]
pub struct ExpiredRows {
    /// The rows were written before this time.
    pub before_ms: i64,
}

impl ExpiredRows {
    /// Returns `None` if no row of a table is known to have expired.
    pub fn of(parts: &[OperatorSnapshot], table: &str) -> Option<Self> {
        let of_table = |part: &OperatorSnapshot| part.ttl.as_ref()?.expired_before_ms.get(table).copied();
        parts
            .iter()
            .filter_map(|part| of_table(part).or(part.expired_before_ms))
            .max()
            .map(|before_ms| Self { before_ms })
    }

    /// Returns the index of the column that [`ExpiredRows::remove_from`] needs, if a table has it.
    pub fn column(schema: &Schema) -> Option<usize> {
        schema.fields().iter().position(|field| columns::id(field) == WRITTEN)
    }

    /// Returns the other rows of a batch.
    ///
    /// # Errors
    /// `INTERNAL`.
    pub fn remove_from(self, rows: &RecordBatch) -> Result<RecordBatch> {
        let written = Self::column(rows.schema_ref()).map(|column| rows.column(column));
        let Some(written) = written.and_then(AsArray::as_primitive_opt::<TimestampMillisecondType>) else {
            return Ok(rows.clone());
        };
        filter_record_batch(rows, &BooleanArray::from_unary(written, |ms| ms >= self.before_ms))
            .map_err(|error| Error::internal("could not remove expired rows").with_detail(error.to_string()))
    }
}
