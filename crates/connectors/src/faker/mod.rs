//! The `faker` source, which generates realistic-looking values.
//!
//! As with `datagen`, a row is a pure function of its number, the table's name and options, and the job's creation
//! time. The rows are therefore the same for any number of splits, batch size or restart position.

mod columns;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow_schema::{ArrowError, SchemaRef};
use async_trait::async_trait;
use weir_connector_kinds::faker::{Values, rows};
use weir_connector_kinds::generated::{RowShare, check_row_bytes, rows_per_second};
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_types::{Error, Result};

use self::columns::{Column, Seed};
use crate::Runtime;
use crate::random::Draws;
use crate::shares::{Split, Splits, Step, elapsed_ms, emit_rate};

/// The maximum estimated size of a batch of more than one row.
const BATCH_BYTES: u64 = 16 << 20;

/// The runtime of the `faker` connector.
pub(crate) struct Faker;

impl Runtime for Faker {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(FakerSource::new(context)?))
    }
}

/// The source that generates the rows of a subtask's splits.
struct FakerSource {
    schema: SchemaRef,
    columns: Vec<Column>,
    splits: Splits<RowShare>,
    /// The rate in rows per second.
    rate: u64,
    /// The number of rows that fit into `BATCH_BYTES`.
    rows_max: u64,
    batch_size: BatchSize,
}

impl FakerSource {
    fn new(context: SourceContext) -> Result<Self> {
        let SourceContext { spec, splits, batch_size, schedule, .. } = context;
        let table = &spec.connector;
        let rate = rows_per_second(table).map_err(|refusal| *refusal.error)?;
        let end = rows(table)?;
        let split = |position: &weir_types::snapshot::SplitPosition| {
            let share = RowShare::parse(&position.split)?;
            Ok(Split::new(share, position, end.map(|rows| share.rows_before(rows))))
        };
        let splits = splits.iter().map(split).collect::<Result<Vec<_>>>()?;
        let count = splits.first().map_or(1, |split| split.share.count);
        let of_table = Draws::new(0, 0).named(&spec.table);
        let column = |field: &arrow_schema::FieldRef| {
            let values = Values::of(table, field).map_err(|refusal| *refusal.error)?;
            Ok(Column { values, draws: of_table.named(field.name()) })
        };
        let columns = spec.scan_schema.fields().iter().map(column).collect::<Result<Vec<Column>>>()?;
        let row_bytes: u64 = columns.iter().map(|column| column.values.made.bytes()).sum();
        check_row_bytes(row_bytes)?;
        Ok(Self {
            columns,
            schema: Arc::clone(&spec.scan_schema),
            splits: Splits::new(splits, count, emit_rate(&spec.connector, rate), schedule),
            rate,
            rows_max: (BATCH_BYTES / row_bytes.max(1)).max(1),
            batch_size,
        })
    }

    /// Generates the next batch of a split, stopping before position `limit`.
    fn generate(&mut self, index: usize, limit: u64) -> Result<SourceEvent> {
        let Split { share, position, .. } = self.splits.all[index];
        let next = limit.min(position.saturating_add(self.rows_max.min(self.batch_size.rows() as u64)));
        let since = i64::try_from(share.since.0).unwrap_or(i64::MAX);
        let seed = |number: u64| Seed { number, due_ms: since.saturating_add(elapsed_ms(number, self.rate)) };
        let seeds: Vec<Seed> = (position..next).map(|position| seed(share.row_number(position))).collect();
        let rows = self.batch(&seeds).map_err(|error| {
            Error::invalid("generated rows do not fit the table's schema").with_detail(error.to_string())
        })?;
        self.splits.all[index].position = next;
        Ok(SourceEvent::Rows { split: index, rows, ops: None, next_offset: next, event_time_max_ms: None })
    }

    fn batch(&self, seeds: &[Seed]) -> Result<RecordBatch, ArrowError> {
        let columns = self.columns.iter().zip(self.schema.fields());
        let columns = columns.map(|(column, field)| column.array(field.data_type(), seeds));
        let options = RecordBatchOptions::new().with_row_count(Some(seeds.len()));
        RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns.collect::<Result<_, _>>()?, &options)
    }
}

#[async_trait(?Send)]
impl Source for FakerSource {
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
