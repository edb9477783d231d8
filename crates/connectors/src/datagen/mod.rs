//! The `datagen` source, which generates random values and sequences.
//!
//! A row is a pure function of its number, the table's name and options, and the job's creation time, which is encoded
//! in the split names. The rows are therefore the same for any number of splits, batch size or restart position.

mod columns;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow_schema::{ArrowError, SchemaRef};
use async_trait::async_trait;
use weir_connector_kinds::datagen::values::{self, Columns};
use weir_connector_kinds::generated::{RowShare, rows_per_second};
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_types::{Error, Result};

use self::columns::{Column, Rows};
use crate::Runtime;
use crate::random::Draws;
use crate::shares::{Split, Splits, Step, elapsed_ms, emit_rate};

/// The approximate size limit of a batch, which reduces the row count for wide rows.
const BATCH_BYTES: u64 = 4 << 20;

/// The runtime of the `datagen` connector.
pub(crate) struct Datagen;

impl Runtime for Datagen {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(DatagenSource::new(context)?))
    }
}

/// The source that generates the rows of a subtask's splits.
struct DatagenSource {
    schema: SchemaRef,
    columns: Vec<Column>,
    splits: Splits<RowShare>,
    /// The rate in rows per second.
    rate: u64,
    /// The number of rows that fit into `BATCH_BYTES`.
    rows_max: u64,
    batch_size: BatchSize,
    rows: Rows,
}

impl DatagenSource {
    fn new(context: SourceContext) -> Result<Self> {
        let SourceContext { spec, splits, batch_size, schedule, .. } = context;
        let rate = rows_per_second(&spec.connector).map_err(|refusal| *refusal.error)?;
        let end = values::rows(&spec.connector)?;
        let split = |position: &weir_types::snapshot::SplitPosition| {
            let share = RowShare::parse(&position.split)?;
            Ok(Split::new(share, position, end.map(|rows| share.rows_before(rows))))
        };
        let splits = splits.iter().map(split).collect::<Result<Vec<_>>>()?;
        let count = splits.first().map_or(1, |split| split.share.count);
        let table = Draws::new(0, 0).named(&spec.table);
        let mut options = Columns::new(&spec.connector.options);
        let mut columns = Vec::new();
        let mut row_bytes = 1;
        for field in spec.scan_schema.fields() {
            let values = options.read(field).map_err(|refusal| *refusal.error)?;
            row_bytes += values.bytes();
            columns.push(Column::new(table, field.data_type(), values));
        }
        Ok(Self {
            schema: spec.scan_schema,
            columns,
            splits: Splits::new(splits, count, emit_rate(&spec.connector, rate), schedule),
            rate,
            rows_max: (BATCH_BYTES / row_bytes).max(1),
            batch_size,
            rows: Rows::default(),
        })
    }

    /// Generates the next batch of a split, stopping before position `limit`.
    fn generate(&mut self, index: usize, limit: u64) -> Result<SourceEvent> {
        let split = &mut self.splits.all[index];
        let rows_max = self.rows_max.min(self.batch_size.rows() as u64);
        let next = limit.min(split.position.saturating_add(rows_max));
        let Rows { numbers, due_ms } = &mut self.rows;
        numbers.clear();
        numbers.extend((split.position..next).map(|position| split.share.row_number(position)));
        due_ms.clear();
        if self.columns.iter().any(Column::tells_time) {
            let since = i64::try_from(split.share.since.0).unwrap_or(i64::MAX);
            due_ms.extend(numbers.iter().map(|number| since.saturating_add(elapsed_ms(*number, self.rate))));
        }
        split.position = next;
        let rows = self.batch().map_err(|error| {
            Error::invalid("generated rows do not fit the table's schema").with_detail(error.to_string())
        })?;
        Ok(SourceEvent::Rows { split: index, rows, ops: None, next_offset: next, event_time_max_ms: None })
    }

    fn batch(&self) -> Result<RecordBatch, ArrowError> {
        let columns = self.columns.iter().map(|column| column.array(&self.rows)).collect::<Result<_, _>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(self.rows.numbers.len()));
        RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options)
    }
}

#[async_trait(?Send)]
impl Source for DatagenSource {
    async fn next(&mut self) -> Result<SourceEvent> {
        match self.splits.next().await {
            Step::Finish(split) => Ok(SourceEvent::SplitFinished { split }),
            Step::Make(split, limit) => self.generate(split, limit),
            Step::End => Ok(SourceEvent::End),
        }
    }

    fn take_dead_letters(&mut self) -> Vec<weir_dataflow::dead_letters::DeadLetter> {
        Vec::new()
    }

    fn awaits_splits(&self) -> bool {
        false
    }
}
