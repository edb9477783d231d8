//! A source of exactly one row, which is the input of VALUES and of SELECT without FROM.

use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions, new_null_array};
use arrow_schema::SchemaRef;
use async_trait::async_trait;
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_types::{Error, Result};

use crate::Runtime;

/// The runtime of the single-row connector.
pub(crate) struct SingleRow;

impl Runtime for SingleRow {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(SingleRowSource::new(&context)))
    }
}

/// Emits one row per split. All columns are NULL, because only the row count matters.
struct SingleRowSource {
    schema: SchemaRef,
    /// For each split, whether its row was emitted and whether its end was reported.
    splits: Vec<(bool, bool)>,
}

impl SingleRowSource {
    fn new(context: &SourceContext) -> Self {
        let read = |split: &weir_types::snapshot::SplitPosition| (split.finished || split.offset > 0, false);
        Self { schema: Arc::clone(&context.spec.scan_schema), splits: context.splits.iter().map(read).collect() }
    }
}

#[async_trait(?Send)]
impl Source for SingleRowSource {
    async fn next(&mut self) -> Result<SourceEvent> {
        if let Some(split) = self.splits.iter().position(|(read, _)| !read) {
            self.splits[split].0 = true;
            // The planner declares columns that may be null.
            let columns = self.schema.fields().iter().map(|field| new_null_array(field.data_type(), 1)).collect();
            let options = RecordBatchOptions::new().with_row_count(Some(1));
            let rows = RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options)
                .map_err(|error| Error::internal("could not create an empty row").with_detail(error.to_string()))?;
            return Ok(SourceEvent::Rows { split, rows, ops: None, next_offset: 1, event_time_max_ms: None });
        }
        if let Some(split) = self.splits.iter().position(|(_, told)| !told) {
            self.splits[split].1 = true;
            return Ok(SourceEvent::SplitFinished { split });
        }
        Ok(SourceEvent::End)
    }

    fn take_dead_letters(&mut self) -> Vec<weir_dataflow::dead_letters::DeadLetter> {
        Vec::new()
    }

    fn awaits_splits(&self) -> bool {
        false
    }
}
