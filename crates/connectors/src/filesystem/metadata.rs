//! Computes a file's metadata and partition columns without reading it, and uses them to prune files.

use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray};
use arrow::compute::cast;
use arrow_schema::{Schema, SchemaRef};
use weir_dataflow::calc::Expr;
use weir_types::graph::SourceSpec;
use weir_types::{Error, Result, partition};

use super::failed;
use super::folders::{DEFAULT_NAME, is_null_partition, value_in};
use crate::format::layout::is_format_metadata;

/// The metadata columns of a scan.
pub(super) struct Metadata {
    schema: SchemaRef,
    /// The metadata key of each column.
    keys: Vec<String>,
    /// The partition name that stands for NULL.
    default_partition: String,
    filter: Option<Expr>,
}

impl Metadata {
    pub(super) fn new(spec: &SourceSpec) -> Result<Self> {
        let of_files = spec.metadata.iter().filter(|(_, key)| !is_format_metadata(key));
        let (columns, keys): (Vec<usize>, Vec<String>) = of_files.map(|(column, key)| (*column, key.clone())).unzip();
        let fields = spec.scan_schema.project(&columns).map_err(failed)?.fields;
        let schema = Arc::new(Schema::new(fields));
        Ok(Self {
            filter: spec.split_filter.as_ref().map(|filter| Expr::decode(filter, &schema)).transpose()?,
            schema,
            keys,
            default_partition: spec.connector.text("partition.default-name").unwrap_or(DEFAULT_NAME).to_owned(),
        })
    }

    /// Returns whether any row of a file can match the split filter. Returns `true` if evaluation fails, so that the
    /// error surfaces when the file is read.
    pub(super) fn is_wanted(&self, path: &Path, relative: &str) -> bool {
        let Some(filter) = &self.filter else { return true };
        let holds = || {
            let column = |(key, field): (&String, &arrow_schema::FieldRef)| {
                cast(&self.column(key, (path, relative), 1).ok()?, field.data_type()).ok()
            };
            let columns = self.keys.iter().zip(self.schema.fields()).map(column).collect::<Option<_>>()?;
            let holds = filter.evaluate_array(&RecordBatch::try_new(Arc::clone(&self.schema), columns).ok()?).ok()?;
            Some(holds.as_boolean_opt()?.true_count() > 0)
        };
        holds().unwrap_or(true)
    }

    /// Returns a column that repeats a file's value of the metadata `key` for `rows` rows.
    pub(super) fn column(&self, key: &str, (path, relative): (&Path, &str), rows: usize) -> Result<ArrayRef> {
        let unknown =
            |error: std::io::Error| Error::io(format!("could not determine {key} of {}", path.display()), &error);
        let number = |number: u128| Arc::new(Int64Array::from_value(i64::try_from(number).unwrap_or(i64::MAX), rows));
        let text = |text: Option<String>| Arc::new(StringArray::from_iter(std::iter::repeat_n(text, rows)));
        Ok(match (key, partition::parse_key(key)) {
            ("file.path", _) => text(Some(path.display().to_string())),
            ("file.name", _) => text(Some(path.file_name().unwrap_or_default().to_string_lossy().into_owned())),
            ("file.size", _) => number(path.metadata().map_err(unknown)?.len().into()),
            ("file.modification-time", _) => {
                let modified = path.metadata().and_then(|found| found.modified()).map_err(unknown)?;
                number(modified.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis())
            }
            (_, Some((_, column))) => text(
                Some(value_in(relative, column)?).filter(|value| !is_null_partition(value, &self.default_partition)),
            ),
            _ => return Err(Error::invalid(format!("connector 'filesystem' has no metadata column '{key}'"))),
        })
    }
}
