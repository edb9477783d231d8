//! Drops and counts rows that have a NULL in a NOT NULL column before they reach the sink, if the job's options request
//! it. If the table has an error mode, they are rejected rows.
//!
//! For an upsert sink, an update that sets a NOT NULL column to NULL becomes a delete of its key; otherwise the old row
//! would remain. A delete needs only its key.

use std::sync::Arc;
use std::task::{Context, Poll};

use arrow::array::{Array, BooleanArray, RecordBatch};
use arrow::buffer::ScalarBuffer;
use arrow::compute::filter_record_batch;
use arrow_schema::{ArrowError, Field, Schema, SchemaRef};
use async_trait::async_trait;
use metrics::counter;
use tracing::warn;
use weir_dataflow::dead_letters::{DeadLetter, Rejections};
use weir_dataflow::element::{Batch, RowOp, Watermark};
use weir_dataflow::sink::{PendingRows, Prepared, Sink, SinkContext, with_removed_columns};
use weir_dataflow::warnings::SourceWarnings;
use weir_types::ids::BarrierId;
use weir_types::load::BadRows;
use weir_types::snapshot::Barrier;
use weir_types::{Code, Error, Result};

/// A sink wrapper that drops rows that violate a NOT NULL constraint.
pub(crate) struct DropNullRows {
    table: String,
    /// The columns that are NOT NULL.
    columns: Vec<usize>,
    /// The primary key if the sink writes upserts, which replace a row without retracting it first.
    upserted_by: Option<Vec<usize>>,
    is_append_only: bool,
    schema: SchemaRef,
    dropped: u64,
    warnings: SourceWarnings,
    rejections: Option<Rejections>,
    /// The number of rows since the last rejected one.
    accepted: usize,
    sink: Box<dyn Sink>,
}

impl DropNullRows {
    /// Creates a sink with `build`, and wraps it if rows with NULLs must be dropped.
    pub(crate) fn around(
        mut context: SinkContext,
        build: impl FnOnce(SinkContext) -> Result<Box<dyn Sink>>,
    ) -> Result<Box<dyn Sink>> {
        let columns = context.spec.dropped_nulls(&context.schema)?;
        if columns.is_empty() {
            return build(context);
        }
        let connector = &context.spec.connector;
        let is_replaced = connector.kind.writes_upserts(connector) && !connector.has_change_format();
        let upserted_by = is_replaced.then(|| context.spec.primary_key.clone());
        if upserted_by.is_none() {
            let field = |(index, field): (usize, &Arc<Field>)| {
                field.as_ref().clone().with_nullable(field.is_nullable() && !columns.contains(&index))
            };
            context.schema =
                Arc::new(Schema::new(context.schema.fields().iter().enumerate().map(field).collect::<Vec<_>>()));
        }
        let table = context.spec.table.clone();
        let schema = Arc::clone(&context.schema);
        let warnings = context.warnings.clone();
        let rejections = context.rejections.clone();
        let is_append_only = context.is_append_only;
        let sink = build(context)?;
        Ok(Box::new(Self {
            table,
            columns,
            upserted_by,
            is_append_only,
            schema,
            dropped: 0,
            warnings,
            rejections,
            accepted: 0,
            sink,
        }))
    }

    /// Returns whether a row has the key by which the sink writes upserts.
    fn has_key(&self, batch: &Batch, row: usize) -> bool {
        self.upserted_by.as_ref().is_some_and(|key| has_values(batch, key, row))
    }

    /// Passes the rows that violate a constraint to the table's error mode. The destination counts its own rejections.
    fn reject(&mut self, batch: &Batch) -> Result<()> {
        let Some(rejections) = &self.rejections else { return Ok(()) };
        if self.columns.iter().all(|column| batch.rows.column(*column).null_count() == 0) {
            self.accepted += batch.len();
            return Ok(());
        }
        for row in 0..batch.len() {
            let column = self.columns.iter().find(|column| batch.rows.column(**column).is_null(row));
            let Some(column) = column.filter(|_| is_addition(batch, row) || !self.has_key(batch, row)) else {
                self.accepted += 1;
                continue;
            };
            let name = batch.rows.schema_ref().field(*column).name();
            let message = format!("column {name} of table {} is NOT NULL, but a NULL is written to it", self.table);
            let letter = DeadLetter::of_rejected_row(Error::invalid(message), batch, row);
            rejections.record_late(Some(std::mem::take(&mut self.accepted)), letter)?;
        }
        Ok(())
    }

    /// Drops the rows that violate a constraint, or converts them to deletes. Returns `None` if no rows remain.
    fn complete(&mut self, batch: &Batch) -> Result<Option<Batch>> {
        let with = |rows: RecordBatch| {
            let own = rows.columns().iter().take(self.schema.fields().len()).cloned().collect();
            let own = RecordBatch::try_new(Arc::clone(&self.schema), own).map_err(failed)?;
            with_removed_columns(own, &Batch::inserts(rows))
        };
        if self.columns.iter().all(|column| batch.rows.column(*column).null_count() == 0) {
            return Ok(Some(Batch { rows: with(batch.rows.clone())?, ops: batch.ops.clone() }));
        }
        let mut kept = Vec::with_capacity(batch.len());
        let mut ops = Vec::new();
        let mut dropped = 0;
        for row in 0..batch.len() {
            let op = batch.ops.as_ref().map_or(RowOp::Insert as u8, |ops| ops[row]);
            let adds = is_addition(batch, row);
            let is_complete = has_values(batch, &self.columns, row);
            let is_kept = is_complete || (self.has_key(batch, row) && !(adds && self.is_append_only));
            dropped += u64::from(adds && !is_complete);
            kept.push(is_kept);
            if is_kept {
                ops.push(if adds && !is_complete { RowOp::Delete as u8 } else { op });
            }
        }
        if dropped > 0 && self.rejections.is_none() {
            self.dropped += dropped;
            let loss = format!("rows with NULL in a NOT NULL column of table {} were dropped", self.table);
            self.warnings.count(&loss, dropped, Error::new(Code::MalformedRecord, loss.clone()));
            self.warnings.add_bad_rows(BadRows { skipped: dropped, ..BadRows::default() });
            counter!("weir_sink_rows_dropped_total", "table" => self.table.clone()).increment(dropped);
            warn!(table = %self.table, dropped, total = self.dropped, "dropped rows with NULL in a NOT NULL column");
        }
        if ops.is_empty() {
            return Ok(None);
        }
        let rows = with(filter_record_batch(&batch.rows, &BooleanArray::from(kept)).map_err(failed)?)?;
        let inserts = ops.iter().all(|op| *op == RowOp::Insert as u8);
        Ok(Some(Batch { rows, ops: (!inserts).then(|| ScalarBuffer::from(ops)) }))
    }
}

fn has_values(batch: &Batch, columns: &[usize], row: usize) -> bool {
    columns.iter().all(|column| batch.rows.column(*column).is_valid(row))
}

fn is_addition(batch: &Batch, row: usize) -> bool {
    batch.ops.as_ref().is_none_or(|ops| ops[row] == RowOp::Insert as u8 || ops[row] == RowOp::UpdateAfter as u8)
}

fn failed(error: ArrowError) -> Error {
    Error::internal("could not check rows for NULLs").with_detail(error.to_string())
}

#[async_trait(?Send)]
#[deny(clippy::missing_trait_methods, reason = "a wrapper must pass every call on")]
impl Sink for DropNullRows {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        self.reject(batch)?;
        match self.complete(batch)? {
            Some(complete) => self.sink.write(&complete),
            None => Ok(()),
        }
    }

    async fn ready(&mut self) -> Result<()> {
        self.sink.ready().await
    }

    fn correct(&mut self, corrections: &Batch) -> Result<()> {
        self.reject(corrections)?;
        self.complete(corrections)?.map_or(Ok(()), |complete| self.sink.correct(&complete))
    }

    fn end_replay(&mut self) -> Result<()> {
        self.sink.end_replay()
    }

    fn pending_rows(&self) -> Option<PendingRows> {
        self.sink.pending_rows()
    }

    fn flush(&mut self) -> Result<()> {
        self.sink.flush()
    }

    fn before_commit(&mut self, barrier: BarrierId, is_last: bool) -> Result<bool> {
        self.sink.before_commit(barrier, is_last)
    }

    fn poll_broken(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        self.sink.poll_broken(cx)
    }

    fn advance(&mut self, watermark: Watermark) {
        self.sink.advance(watermark);
    }

    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared> {
        self.sink.prepare(barrier)
    }

    fn committed(&mut self, barrier: BarrierId) {
        self.sink.committed(barrier);
    }

    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        self.sink.finish().await
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, Int64Array};
    use arrow_schema::DataType;
    use weir_types::Code;

    use super::*;

    /// A stub sink. These tests never write to it.
    struct Nowhere;

    #[async_trait(?Send)]
    impl Sink for Nowhere {
        fn write(&mut self, _batch: &Batch) -> Result<()> {
            Err(Error::new(Code::Unsupported, "nothing is written here"))
        }

        async fn ready(&mut self) -> Result<()> {
            Ok(())
        }

        fn prepare(&mut self, _barrier: &Barrier) -> Result<Prepared> {
            Ok(Box::pin(std::future::ready(Ok(None))))
        }

        async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
            Ok(None)
        }

        fn flush(&mut self) -> Result<()> {
            Ok(())
        }
    }

    /// Returns the changes of `(id, n)` that remain after NOT NULL is enforced on `n`.
    fn left(upserted_by: Option<Vec<usize>>, changes: &[(RowOp, Option<i64>, Option<i64>)]) -> Vec<(u8, i64)> {
        let ids: Int64Array = changes.iter().map(|(_, id, _)| *id).collect();
        let numbers: Int64Array = changes.iter().map(|(_, _, n)| *n).collect();
        let nullable = |nullable| {
            Arc::new(Schema::new(vec![
                Field::new("id", DataType::Int64, true),
                Field::new("n", DataType::Int64, nullable),
            ]))
        };
        let columns: Vec<ArrayRef> = vec![Arc::new(ids), Arc::new(numbers)];
        let rows = RecordBatch::try_new(nullable(true), columns).unwrap();
        let ops = changes.iter().map(|(op, ..)| *op as u8).collect();
        let schema = nullable(upserted_by.is_some());
        let table = "t".to_owned();
        let sink = Box::new(Nowhere);
        let mut complete = DropNullRows {
            table,
            columns: vec![1],
            upserted_by,
            is_append_only: changes.iter().all(|(op, ..)| *op == RowOp::Insert),
            schema,
            dropped: 0,
            warnings: SourceWarnings::default(),
            rejections: None,
            accepted: 0,
            sink,
        };
        let Some(batch) = complete.complete(&Batch { rows, ops: Some(ops) }).unwrap() else { return Vec::new() };
        let ids = batch.rows.column(0).as_any().downcast_ref::<Int64Array>().unwrap();
        (0..batch.len()).map(|row| (batch.ops.as_ref().map_or(0, |ops| ops[row]), ids.value(row))).collect()
    }

    #[test]
    fn rows_that_violate_not_null_are_dropped() {
        use RowOp::{Delete, Insert, UpdateAfter, UpdateBefore};
        let changes = [
            (Insert, Some(1), Some(5)),
            (Insert, Some(2), None),
            (UpdateBefore, Some(1), Some(5)),
            (UpdateAfter, Some(1), None),
            (Insert, Some(3), Some(7)),
        ];
        assert_eq!(left(None, &changes), [(0, 1), (1, 1), (0, 3)]);
        assert_eq!(left(None, &changes[1..2]), []);
        // An upsert has no preceding retraction, so it must become a delete of the older version.
        let upserts = [(UpdateAfter, Some(1), None), (UpdateAfter, Some(3), Some(8)), (Insert, None, None)];
        assert_eq!(left(Some(vec![0]), &upserts), [(3, 1), (2, 3)]);
        assert_eq!(left(Some(vec![0]), &[(Delete, Some(1), None), (Delete, None, None)]), [(3, 1)]);
        assert_eq!(left(Some(vec![0]), &[(Insert, Some(1), Some(5)), (Insert, Some(1), None)]), [(0, 1)]);
    }
}
