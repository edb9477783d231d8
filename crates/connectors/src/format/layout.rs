//! Maps each column of a scan to its origin: the record's content, or the connector's metadata about the record.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow_schema::{DataType, Schema, SchemaRef};
use weir_types::{Error, Result};

use super::change;

/// Returns whether the metadata `key` is provided by the format instead of the connector.
pub(crate) fn is_format_metadata(key: &str) -> bool {
    change::metadata::column_name(key).is_some()
}

/// A scan's schema, divided into decoded columns and connector metadata columns.
#[derive(Debug)]
pub(crate) struct Layout {
    scan: SchemaRef,
    /// The columns that are decoded from records, including the metadata columns of the format.
    pub(crate) physical: SchemaRef,
    /// The origin of each column of the scan.
    columns: Vec<Column>,
}

#[derive(Debug)]
enum Column {
    Physical(usize),
    Metadata(String),
}

impl Layout {
    /// Creates the layout. `metadata` maps the index of each metadata column to its key.
    pub(crate) fn new(scan: &SchemaRef, metadata: &BTreeMap<usize, String>) -> Self {
        let mut physical = Vec::new();
        let mut columns = Vec::new();
        for (index, field) in scan.fields().iter().enumerate() {
            let decoded = match metadata.get(&index).map(|key| (key, change::metadata::column_name(key))) {
                None => Arc::clone(field),
                Some((_, Some(name))) => Arc::new(field.as_ref().clone().with_name(name)),
                Some((key, None)) => {
                    columns.push(Column::Metadata(key.clone()));
                    continue;
                }
            };
            columns.push(Column::Physical(physical.len()));
            physical.push(decoded);
        }
        Self { scan: Arc::clone(scan), physical: Arc::new(Schema::new(physical)), columns }
    }

    /// Combines decoded and metadata columns into the scan's rows. `metadata` builds the column for a key and type,
    /// with one value per row.
    ///
    /// # Errors
    /// Any error from `metadata`; `MALFORMED_RECORD` if a NOT NULL column contains NULL.
    pub(crate) fn assemble(
        &self,
        physical: &RecordBatch,
        metadata: impl Fn(&str, &DataType) -> Result<ArrayRef>,
    ) -> Result<RecordBatch> {
        let column = |(column, field): (&Column, &arrow_schema::FieldRef)| match column {
            Column::Physical(index) => Ok(Arc::clone(physical.column(*index))),
            Column::Metadata(key) => {
                let array = metadata(key, field.data_type())?;
                // The planner's type may differ in its string layout or time zone, not in kind.
                arrow::compute::cast(&array, field.data_type())
                    .map_err(|error| Error::invalid(format!("metadata column '{key}': {error}")))
            }
        };
        let columns = self.columns.iter().zip(self.scan.fields()).map(column).collect::<Result<_>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(physical.num_rows()));
        RecordBatch::try_new_with_options(Arc::clone(&self.scan), columns, &options).map_err(|error| {
            Error::new(weir_types::Code::MalformedRecord, "records do not fit the table's schema")
                .with_detail(error.to_string())
        })
    }
}
