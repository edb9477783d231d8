//! Converts the rows of the binlog and of the initial snapshot to record batches.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, StringArray, TimestampMillisecondArray};
use arrow::compute::{cast, concat_batches};
use arrow_schema::ArrowError;
use mysql_async::Value;
use weir_connector_control::mysql_cdc::column::ColumnClass;
use weir_connector_control::mysql_cdc::server::Connection;
use weir_connector_control::mysql_cdc::table::TableSchema;
use weir_database_client::ColumnDecoder;
use weir_types::{Error, Result};

use super::keys::{EXPRESSIONS_MAX, hex_literal};
use crate::cdc::database::CapturedTable;
use crate::misfits::TextValues;
use crate::nulled_rows;

/// The image of a row.
#[derive(Clone)]
pub(super) struct Row {
    pub(super) table: Arc<TableSchema>,
    /// The time of the change in seconds, or 0 in the initial snapshot.
    pub(super) time: u32,
    /// One value for each of the table's captured columns.
    pub(super) values: Vec<Value>,
}

impl Row {
    /// Estimates the memory use.
    pub(super) fn bytes(&self) -> usize {
        let heap = |value: &Value| if let Value::Bytes(bytes) = value { bytes.len() } else { 0 };
        size_of::<Self>() + self.values.iter().map(|value| size_of::<Value>() + heap(value)).sum::<usize>()
    }

    /// Returns the values as a client would display them.
    pub(super) fn text_values(&self) -> TextValues {
        let text = |value: &Value| match value {
            Value::NULL => None,
            Value::Bytes(bytes) => Some(bytes.clone()),
            other => Some(other.as_sql(true).trim_matches('\'').as_bytes().to_vec()),
        };
        self.values.iter().map(text).collect()
    }
}

/// Converts the strings of binlog rows to UTF-8. The server does this, so that the result equals that of a `SELECT`.
pub(super) async fn convert_text(connection: &mut Connection, rows: Vec<&mut Row>) -> Result<()> {
    let mut targets = Vec::new();
    let mut expressions = Vec::new();
    for row in rows {
        for (value, column) in row.values.iter_mut().zip(&row.table.columns) {
            if let (ColumnClass::Text(Some(character_set)), Value::Bytes(bytes)) = (&column.class, &*value)
                && (!bytes.is_ascii()
                    || ["ucs2", "utf16", "utf16le", "utf32", "swe7"].contains(&character_set.as_str()))
            {
                expressions.push(format!("CONVERT(_{character_set} {} USING utf8mb4) AS v", hex_literal(bytes)));
                targets.push(value);
            }
        }
    }
    for (targets, expressions) in targets.chunks_mut(EXPRESSIONS_MAX).zip(expressions.chunks(EXPRESSIONS_MAX)) {
        let result = connection.query(&format!("SELECT {}", expressions.join(", "))).await?.pop();
        let mut converted = result.map(mysql_async::Row::unwrap).unwrap_or_default().into_iter();
        for target in targets {
            let text = converted.next().filter(|value| *value != Value::NULL);
            **target = text.ok_or_else(|| super::unreadable("the server could not convert a string to UTF-8"))?;
        }
    }
    Ok(())
}

/// Converts rows to the scan's schema. `ops` has the change kind of each row.
pub(super) fn decode(table: &CapturedTable, rows: &[Row], ops: &[u8]) -> Result<RecordBatch> {
    let have_same_columns = |a: &Row, b: &Row| Arc::ptr_eq(&a.table, &b.table) || a.table.columns == b.table.columns;
    let mut batches = Vec::new();
    let mut start = 0;
    for run in rows.chunk_by(have_same_columns) {
        batches.push(decode_run(table, run, &ops[start..start + run.len()])?);
        start += run.len();
    }
    concat_batches(&table.spec.scan_schema, &batches).map_err(failed)
}

fn decode_run(CapturedTable { spec, warnings, .. }: &CapturedTable, rows: &[Row], ops: &[u8]) -> Result<RecordBatch> {
    let mut decoders = rows[0].table.decoders(spec)?;
    for row in rows {
        for (decoder, value) in decoders.iter_mut().zip(&row.values) {
            decoder.append_mysql(value)?;
        }
    }
    let nulled = ColumnDecoder::nulled_rows(&decoders);
    let mut columns = decoders.iter_mut().map(|decoder| decoder.finish()).collect::<Result<Vec<_>>>()?;
    nulled_rows::report(&spec.table, nulled, warnings);
    for (index, key) in &spec.metadata {
        let names = rows.iter().map(|row| &row.table.name);
        let column: ArrayRef = match key.as_str() {
            "table_name" => Arc::new(StringArray::from_iter_values(names.map(|name| &name.name))),
            "database_name" => Arc::new(StringArray::from_iter(names.map(|name| name.schema.as_deref()))),
            "op_ts" => {
                let millis = rows.iter().map(|row| i64::from(row.time) * 1000);
                Arc::new(TimestampMillisecondArray::from_iter_values(millis).with_timezone("UTC"))
            }
            _ => {
                Arc::new(StringArray::from_iter_values(ops.iter().map(|op| ["+I", "-U", "+U", "-D"][usize::from(*op)])))
            }
        };
        columns.insert(*index, cast(&column, spec.scan_schema.field(*index).data_type()).map_err(failed)?);
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    RecordBatch::try_new_with_options(Arc::clone(&spec.scan_schema), columns, &options).map_err(failed)
}

fn failed(error: ArrowError) -> Error {
    Error::internal("could not assemble the rows of a MySQL table").with_detail(error.to_string())
}
