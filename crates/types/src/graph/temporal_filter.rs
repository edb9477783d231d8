//! Conditions on the clock, whose values change while a row does not.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema, SchemaRef, TimeUnit};
use serde::Serialize;

use super::ScalarExpr;
use super::validate::Columns;
use crate::error::Result;

/// Appends the current value of each condition to every row. When a value changes, the operator deletes the row and inserts
/// it with the new value. The next operator filters by these columns, or computes with them.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct TemporalFilterSpec {
    /// The input columns in which a retraction equals its row; the hash exchange before the operator uses the same ones.
    pub keys: Vec<usize>,
    /// Expressions over [`TemporalFilterSpec::with_clock`], which can change only from false to true as time passes.
    pub conditions: Vec<ScalarExpr>,
}

impl TemporalFilterSpec {
    /// Returns the input columns, followed by the current time.
    pub fn with_clock(input: &Schema) -> SchemaRef {
        let clock = Field::new("NOW()", DataType::Timestamp(TimeUnit::Millisecond, Some("UTC".into())), false);
        Arc::new(Schema::new(Vec::from_iter(input.fields().iter().cloned().chain([Arc::new(clock)]))))
    }

    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        columns.reads(0, self.keys.iter().copied())?;
        columns.produces(columns.inputs.first().copied().unwrap_or(0) + self.conditions.len())
    }
}
