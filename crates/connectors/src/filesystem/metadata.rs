//! Computes a file's metadata and partition columns without reading it, and uses them to prune files.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray, new_null_array};
use arrow::compute::cast;
use arrow_schema::{Schema, SchemaRef};
use weir_connector_control::filesystem::listing::Descent;
use weir_connector_control::filesystem::partition_names::{DEFAULT_NAME, is_null_partition};
use weir_dataflow::calc::Expr;
use weir_storage::{FileInfo, Location};
use weir_types::graph::SourceSpec;
use weir_types::{Error, Result, partition};

use super::failed;
use super::folders::value_in;
use crate::format::layout::is_format_metadata;

/// A file of a table.
pub(super) struct LocatedFile {
    pub(super) location: Location,
    /// The path relative to the table.
    pub(super) relative: String,
    /// `None` if no column needs it, or the file is missing.
    pub(super) info: Option<FileInfo>,
}

impl LocatedFile {
    /// Returns the value of a partition column. The table's own path may name the partition.
    fn partition_value(&self, column: &str) -> Result<String> {
        value_in(&self.relative, column)
            .or_else(|error| value_in(&self.location.to_string(), column).map_err(|_| error))
    }
}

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

    /// Returns whether a column needs [`LocatedFile::info`].
    pub(super) fn needs_info(&self) -> bool {
        self.keys.iter().any(|key| matches!(key.as_str(), "file.size" | "file.modification-time"))
    }

    /// Returns whether any row of a file can match the split filter. Returns `true` if evaluation fails, so that the
    /// error surfaces when the file is read.
    pub(super) fn is_wanted(&self, file: &LocatedFile) -> bool {
        let Some(filter) = &self.filter else { return true };
        let holds = || {
            let column = |(key, field): (&String, &arrow_schema::FieldRef)| {
                cast(&self.column(key, file, 1).ok()?, field.data_type()).ok()
            };
            let columns = self.keys.iter().zip(self.schema.fields()).map(column).collect::<Option<_>>()?;
            let holds = filter.evaluate_array(&RecordBatch::try_new(Arc::clone(&self.schema), columns).ok()?).ok()?;
            Some(holds.as_boolean_opt()?.true_count() > 0)
        };
        holds().unwrap_or(true)
    }

    /// Returns which files below a directory can match the split filter, according to the partitions in its path.
    pub(super) fn descent(&self, directory: &str) -> Descent {
        let Some(filter) = &self.filter else { return Descent::All };
        let path = format!("{directory}/");
        let mut columns = Vec::new();
        let mut unknown = Vec::new();
        for (index, (key, field)) in self.keys.iter().zip(self.schema.fields()).enumerate() {
            let value = partition::parse_key(key).and_then(|(_, column)| value_in(&path, column).ok());
            let column = value.and_then(|value| {
                let value = Some(value).filter(|value| !is_null_partition(value, &self.default_partition));
                cast(&StringArray::from(vec![value]), field.data_type()).ok()
            });
            unknown.extend(column.is_none().then_some(index));
            columns.push((field.name(), column.unwrap_or_else(|| new_null_array(field.data_type(), 1))));
        }
        let is_undecided =
            |index: &usize| unknown.contains(index) && partition::parse_key(&self.keys[*index]).is_some();
        match RecordBatch::try_from_iter(columns) {
            Ok(row) if filter.rules_out(&row, &unknown) => Descent::None,
            _ if filter.columns().iter().any(is_undecided) => Descent::Some,
            _ => Descent::All,
        }
    }

    /// Returns a column that repeats a file's value of the metadata `key` for `rows` rows.
    pub(super) fn column(&self, key: &str, file: &LocatedFile, rows: usize) -> Result<ArrayRef> {
        let LocatedFile { location, info, .. } = file;
        let info =
            || info.as_ref().ok_or_else(|| Error::unavailable(format!("could not determine {key} of {location}")));
        let number = |number: i64| Arc::new(Int64Array::from_value(number, rows));
        let text = |text: Option<String>| Arc::new(StringArray::from_iter(std::iter::repeat_n(text, rows)));
        Ok(match (key, partition::parse_key(key)) {
            ("file.path", _) => text(Some(location.to_string())),
            ("file.name", _) => text(Some(location.name().unwrap_or_default().to_owned())),
            ("file.size", _) => number(i64::try_from(info()?.bytes).unwrap_or(i64::MAX)),
            ("file.modification-time", _) => number(info()?.modified_ms),
            (_, Some((_, column))) => text(
                Some(file.partition_value(column)?).filter(|value| !is_null_partition(value, &self.default_partition)),
            ),
            _ => return Err(Error::invalid(format!("connector 'filesystem' has no metadata column '{key}'"))),
        })
    }
}
