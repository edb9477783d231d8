//! The tables that describe another one, such as `orders$snapshots`. Their columns have Iceberg's names.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions, new_empty_array};
use arrow::datatypes::SchemaRef;
use serde_json::{Value, json};
use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::iceberg::{TABLE, TableName};
use weir_types::graph::ConnectorSpec;
use weir_types::snapshot::SplitPosition;
use weir_types::{Error, Result};

use super::splits::chosen_snapshot;
use crate::manifest::Entry;
use crate::metadata::{MAIN, Snapshot};
use crate::{Table, TableHandle, internal};

const TIME: &str = "TIMESTAMP_LTZ(6)";

struct Kind {
    name: &'static str,
    /// The names and the SQL types.
    columns: &'static [(&'static str, &'static str)],
    /// Returns arrays with a value for each column.
    rows: fn(&Table) -> Result<Vec<Value>>,
}

static KINDS: [Kind; 5] = [
    Kind {
        name: "snapshots",
        columns: &[
            ("committed_at", TIME),
            ("snapshot_id", "BIGINT"),
            ("parent_id", "BIGINT"),
            ("operation", "STRING"),
            ("manifest_list", "STRING"),
            ("summary", "MAP<STRING, STRING>"),
        ],
        rows: snapshots,
    },
    Kind {
        name: "history",
        columns: &[
            ("made_current_at", TIME),
            ("snapshot_id", "BIGINT"),
            ("parent_id", "BIGINT"),
            ("is_current_ancestor", "BOOLEAN"),
        ],
        rows: history,
    },
    Kind {
        name: "refs",
        columns: &[
            ("name", "STRING"),
            ("type", "STRING"),
            ("snapshot_id", "BIGINT"),
            ("max_reference_age_in_ms", "BIGINT"),
            ("min_snapshots_to_keep", "INT"),
            ("max_snapshot_age_in_ms", "BIGINT"),
        ],
        rows: references,
    },
    Kind {
        name: "manifests",
        columns: &[
            ("content", "INT"),
            ("path", "STRING"),
            ("length", "BIGINT"),
            ("partition_spec_id", "INT"),
            ("added_snapshot_id", "BIGINT"),
        ],
        rows: manifests,
    },
    Kind {
        name: "files",
        columns: &[
            ("content", "INT"),
            ("file_path", "STRING"),
            ("file_format", "STRING"),
            ("spec_id", "INT"),
            ("record_count", "BIGINT"),
            ("file_size_in_bytes", "BIGINT"),
        ],
        rows: files,
    },
];

/// A table whose rows are the metadata of another one.
pub struct MetadataTable {
    kind: &'static Kind,
    described: ConnectorSpec,
}

impl MetadataTable {
    /// Returns the metadata table that the options name, if they name one.
    pub fn of(options: &ConnectorSpec) -> Option<Self> {
        let name = TableName::of(options).ok()?.table;
        let (table, suffix) = name.rsplit_once('$')?;
        let kind = KINDS.iter().find(|kind| kind.name == suffix)?;
        let mut described = options.clone();
        described.options.insert(TABLE.to_owned(), table.to_owned());
        Some(Self { kind, described })
    }

    /// Returns the options of the table that it describes.
    pub fn described(&self) -> &ConnectorSpec {
        &self.described
    }

    /// Returns the definition with which a script can use the table.
    pub fn describe(&self) -> FileSchema {
        let columns = self.kind.columns.iter().map(|(name, sql_type)| ((*name).to_owned(), (*sql_type).to_owned()));
        FileSchema { columns: columns.collect(), ..FileSchema::default() }
    }

    /// Returns the only split. Its offset is 1 after all rows, because a second read could find other ones.
    pub fn split(&self) -> SplitPosition {
        SplitPosition::new("metadata".to_owned(), 0, Some(1))
    }

    /// Returns all rows. The secrets of the options must be resolved.
    ///
    /// # Errors
    /// The error of the catalog, or `INVALID_ARGUMENT` if `schema` has other columns than the table.
    pub fn read(&self, schema: &SchemaRef) -> Result<RecordBatch> {
        let names = || self.kind.columns.iter().map(|(name, _)| *name);
        if let Some(unknown) = schema.fields().iter().find(|field| names().all(|name| name != field.name())) {
            return Err(Error::invalid(format!("${} has no column {}", self.kind.name, unknown.name())));
        }
        let rows = (self.kind.rows)(&TableHandle::new(&self.described)?.load()?)?;
        let object = |row: &Value| Value::from_iter(names().zip(row.as_array().into_iter().flatten().cloned()));
        let builder = arrow::json::ReaderBuilder::new(Arc::clone(schema)).with_batch_size(rows.len().max(1));
        let mut decoder = builder.build_decoder().map_err(internal)?;
        let mismatch = |error| Error::invalid(format!("the declared columns do not fit ${}: {error}", self.kind.name));
        let columns = if rows.is_empty() || schema.fields().is_empty() {
            schema.fields().iter().map(|field| new_empty_array(field.data_type())).collect()
        } else {
            decoder.serialize(&Vec::from_iter(rows.iter().map(object))).map_err(internal)?;
            decoder.flush().map_err(mismatch)?.map(|batch| batch.columns().to_vec()).unwrap_or_default()
        };
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options).map_err(internal)
    }
}

fn time(epoch_ms: i64) -> Option<String> {
    chrono::DateTime::from_timestamp_millis(epoch_ms).map(|time| time.to_rfc3339())
}

fn read_snapshot(table: &Table) -> Result<Option<&Snapshot>> {
    Ok(chosen_snapshot(table)?.or(table.metadata.head(table.handle.branch())))
}

fn snapshots(table: &Table) -> Result<Vec<Value>> {
    let row = |snapshot: &Snapshot| {
        let Snapshot { snapshot_id, parent_snapshot_id, timestamp_ms, manifest_list, summary, .. } = snapshot;
        json!([time(*timestamp_ms), snapshot_id, parent_snapshot_id, snapshot.operation(), manifest_list, summary])
    };
    Ok(table.metadata.snapshots.iter().map(row).collect())
}

fn history(table: &Table) -> Result<Vec<Value>> {
    let metadata = &table.metadata;
    let ancestors: HashSet<i64> = metadata.history(MAIN).iter().map(|snapshot| snapshot.snapshot_id).collect();
    let rows = metadata.snapshot_log.iter().map(|entry| {
        let id = entry.snapshot_id;
        let parent_id = metadata.snapshot(id).and_then(|snapshot| snapshot.parent_snapshot_id);
        json!([time(entry.timestamp_ms), id, parent_id, ancestors.contains(&id)])
    });
    Ok(rows.collect())
}

fn references(table: &Table) -> Result<Vec<Value>> {
    let rows = table.metadata.refs.iter().map(|(name, named)| {
        let kind = format!("{:?}", named.kind).to_uppercase();
        json!([
            name,
            kind,
            named.snapshot_id,
            named.max_ref_age_ms,
            named.min_snapshots_to_keep,
            named.max_snapshot_age_ms
        ])
    });
    Ok(rows.collect())
}

fn manifests(table: &Table) -> Result<Vec<Value>> {
    let manifests = table.manifests(read_snapshot(table)?)?;
    let rows = manifests.iter().map(|manifest| {
        json!([u8::from(manifest.has_deletes), manifest.path, manifest.bytes, manifest.spec_id, manifest.snapshot_id])
    });
    Ok(rows.collect())
}

fn files(table: &Table) -> Result<Vec<Value>> {
    let files = table.files(read_snapshot(table)?)?;
    let row =
        |file: &Arc<Entry>| json!([file.content as u8, file.path, file.format, file.spec_id, file.rows, file.bytes]);
    Ok(files.data.iter().chain(&files.deletes).map(row).collect())
}
