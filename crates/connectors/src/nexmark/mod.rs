//! The Nexmark generator source.
//!
//! Event i is a pure function of (seed, i), so the events do not depend on splits, batch boundaries or restarts.
//! Columns and nested fields that a scan does not read are not generated, nor are events that a pushed-down filter
//! excludes. Positions and event time still advance past the excluded events.

mod columns;
mod config;
mod fields;
mod pools;
mod prices;
mod sequence;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use arrow::array::{Array, BooleanArray, RecordBatch, StructArray};
use arrow_schema::{DataType, Field as ArrowField, Fields, Schema, SchemaRef};
use async_trait::async_trait;
use weir_connector_kinds::nexmark::NexmarkSplit;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_types::{Error, Result};

use self::columns::Scan;
use self::config::Config;
use self::fields::{Field, Generator};
use self::sequence::{Kind, Kinds, Runs};
use crate::Runtime;
use crate::shares::{Split, Splits, Step};

/// The standard schema: `event_type` and one nested row per kind of event.
pub fn schema() -> SchemaRef {
    let event = |name: &str, kind| {
        let fields: Fields =
            Field::of(kind).iter().map(|(name, field)| ArrowField::new(*name, field.data_type(), true)).collect();
        ArrowField::new(name, DataType::Struct(fields), true)
    };
    Arc::new(Schema::new(vec![
        ArrowField::new("event_type", DataType::Int32, true),
        event("person", Kind::Person),
        event("auction", Kind::Auction),
        event("bid", Kind::Bid),
    ]))
}

/// The runtime of the `nexmark` connector.
pub(crate) struct Nexmark;

impl Runtime for Nexmark {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(NexmarkSource::new(context)?))
    }
}

/// Generates the events of one subtask's splits.
struct NexmarkSource {
    generator: Generator,
    scan: Scan,
    /// If `push-down` is `false`, a scan of all events and columns, whose output is then filtered and projected to
    /// match `scan`.
    full: Option<Scan>,
    scan_schema: SchemaRef,
    splits: Splits<NexmarkSplit>,
    batch_size: BatchSize,
    runs: Runs,
}

impl NexmarkSource {
    fn new(context: SourceContext) -> Result<Self> {
        let SourceContext { spec, splits, batch_size, schedule, .. } = context;
        let config = Config::new(&spec.connector)?;
        let events = spec.connector.integer("events.num", 0)?;
        let split = |position: &weir_types::snapshot::SplitPosition| {
            let share = NexmarkSplit::parse(&position.split)?;
            Ok(Split::new(share, position, (events > 0).then(|| share.events_before(events))))
        };
        let splits = splits.iter().map(split).collect::<Result<Vec<_>>>()?;
        let count = splits.first().map_or(1, |split| split.share.count);
        let batch_rows = batch_size.rows_max();
        let scan = Scan::new(Arc::clone(&spec.scan_schema), &spec.pushed_filters, batch_rows)?;
        let is_full = spec.scan_schema.fields() == schema().fields() && scan.kinds == Kinds::ALL;
        let full = if config.push_down || is_full { None } else { Some(Scan::new(schema(), &[], batch_rows)?) };
        Ok(Self {
            scan,
            splits: Splits::new(splits, count, config.emit_rate, schedule),
            generator: Generator::new(config),
            full,
            scan_schema: spec.scan_schema,
            batch_size,
            runs: Runs::default(),
        })
    }

    /// Generates the next batch of a split from the events before position `limit`.
    fn generate(&mut self, index: usize, limit: u64) -> Result<SourceEvent> {
        let Split { share, position, .. } = self.splits.all[index];
        let kinds = if self.full.is_some() { Kinds::ALL } else { self.scan.kinds };
        let epochs = self.generator.config.epochs;
        let next = epochs.select(share, kinds, position, limit, self.batch_size.rows(), &mut self.runs);
        let rows = match &self.full {
            None => self.scan.batch(&self.generator, &self.runs)?,
            Some(full) => self.cut(&full.batch(&self.generator, &self.runs)?)?,
        };
        self.splits.all[index].position = next;
        let event_time_max_ms = next.checked_sub(1).map(|last| self.generator.config.time_ms(share.event_number(last)));
        Ok(SourceEvent::Rows { split: index, rows, ops: None, next_offset: next, event_time_max_ms })
    }

    /// Filters and projects a batch of all events with all columns.
    fn cut(&self, full: &RecordBatch) -> Result<RecordBatch> {
        let arrow = |error: arrow_schema::ArrowError| Error::internal(error.to_string());
        let wanted = |run: &sequence::Run| std::iter::repeat_n(self.scan.kinds.has(run.kind), run.count as usize);
        let mask = BooleanArray::from(self.runs.runs.iter().flat_map(wanted).collect::<Vec<_>>());
        let rows = arrow::compute::filter_record_batch(full, &mask).map_err(arrow)?;
        let missing = |name: &str| Error::internal(format!("nexmark has no column {name}"));
        let column = |field: &arrow_schema::FieldRef| {
            let column = rows.column_by_name(field.name()).ok_or_else(|| missing(field.name()))?;
            match (field.data_type(), column.as_any().downcast_ref::<StructArray>()) {
                (DataType::Struct(fields), Some(events)) => {
                    let child = |nested: &arrow_schema::FieldRef| {
                        events.column_by_name(nested.name()).cloned().ok_or_else(|| missing(nested.name()))
                    };
                    let children = fields.iter().map(child).collect::<Result<_>>()?;
                    let nulls = events.nulls().filter(|nulls| nulls.null_count() > 0).cloned();
                    let cut = StructArray::try_new_with_length(fields.clone(), children, nulls, events.len());
                    Ok(Arc::new(cut.map_err(arrow)?) as _)
                }
                _ => Ok(Arc::clone(column)),
            }
        };
        let columns = self.scan_schema.fields().iter().map(column).collect::<Result<_>>()?;
        let options = arrow::array::RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        RecordBatch::try_new_with_options(Arc::clone(&self.scan_schema), columns, &options).map_err(arrow)
    }
}

#[async_trait(?Send)]
impl Source for NexmarkSource {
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
