//! Sample rows and a collector for the tests of operators and of the runtime.

use std::sync::Arc;

use arrow::array::{AsArray, Int64Array, RecordBatch, TimestampMillisecondArray};
use arrow::datatypes::{Int64Type, TimestampMillisecondType};
use arrow_schema::{DataType, Field, Schema, SchemaRef, TimeUnit};
use weir_types::Result;
use weir_types::graph::Output;

use crate::element::Batch;
use crate::operator::Collector;

/// Returns the columns `key BIGINT NOT NULL` and `ts TIMESTAMP(3) NOT NULL`.
pub fn schema() -> SchemaRef {
    Arc::new(Schema::new(vec![
        Field::new("key", DataType::Int64, false),
        Field::new("ts", DataType::Timestamp(TimeUnit::Millisecond, None), false),
    ]))
}

/// Returns rows of [`schema`].
#[expect(clippy::expect_used, reason = "the columns always fit the schema")]
pub fn rows(values: &[(i64, i64)]) -> RecordBatch {
    let keys = Int64Array::from_iter_values(values.iter().map(|(key, _)| *key));
    let times = TimestampMillisecondArray::from_iter_values(values.iter().map(|(_, ts)| *ts));
    RecordBatch::try_new(schema(), vec![Arc::new(keys), Arc::new(times)]).expect("columns of the schema")
}

/// Returns rows of [`schema`] as a batch of inserts.
pub fn batch(values: &[(i64, i64)]) -> Batch {
    Batch::inserts(rows(values))
}

/// Returns the values in rows of [`schema`].
pub fn values(rows: &RecordBatch) -> Vec<(i64, i64)> {
    let keys = rows.column(0).as_primitive::<Int64Type>().values().to_vec();
    let times = rows.column(1).as_primitive::<TimestampMillisecondType>().values().to_vec();
    keys.into_iter().zip(times).collect()
}

/// The batches that an operator emits on its main output.
#[derive(Default)]
pub struct Collected(pub Vec<Batch>);

impl Collector for Collected {
    fn emit(&mut self, output: Output, batch: Batch) -> Result<()> {
        assert_eq!(output, Output::Main);
        self.0.push(batch);
        Ok(())
    }
}
