//! Builds batches from values in PostgreSQL's text format. The snapshot and the log both use this code, so they give the
//! same value for every type.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, StringArray, TimestampMillisecondArray};
use arrow::datatypes::Field;
use weir_connector_control::postgres_cdc::catalog::{SourceRelation, stored_fields};
use weir_connector_kinds::cdc::RESYNC_HINT;
use weir_connector_kinds::replication::PlannedTypes;
use weir_database_client::ColumnDecoder;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::element::RowOp;
use weir_dataflow::warnings::SourceWarnings;
use weir_types::connector::DELETED_COLUMN;
use weir_types::graph::SourceSpec;
use weir_types::{Code, Error, Result};

use super::key_order::KeyOrder;
use crate::cdc::database::CapturedTable;
use crate::nulled_rows;

/// A source's scan, with the database tables that it reads.
pub(super) struct TableScan {
    pub(super) spec: SourceSpec,
    pub(super) batch_size: BatchSize,
    /// There is at least one, and the scanned columns have the same types in all of them.
    pub(super) relations: Vec<SourceRelation>,
    /// The copy order of each relation.
    pub(super) orders: Vec<KeyOrder>,
    /// Whether the job's output shows whole transactions.
    pub(super) keeps_transactions: bool,
    /// The plan of a replicated table.
    pub(super) planned: Option<PlannedTypes>,
    warnings: SourceWarnings,
}

impl TableScan {
    pub(super) fn new(table: CapturedTable, relations: Vec<SourceRelation>) -> Result<Self> {
        let orders = relations.iter().map(KeyOrder::of).collect::<Result<_>>()?;
        let CapturedTable { spec, batch_size, needs, warnings, .. } = table;
        let planned = PlannedTypes::watched(&spec.connector);
        Ok(Self {
            spec,
            batch_size,
            relations,
            orders,
            keeps_transactions: needs.whole_transactions,
            planned,
            warnings,
        })
    }
}

/// The facts from which a row's metadata columns are computed.
#[derive(Clone, Copy)]
pub(super) struct RowMetadata {
    pub(super) relation: usize,
    pub(super) commit_time_ms: i64,
    pub(super) op: u8,
}

pub(super) struct BatchBuilder<'a> {
    scan: &'a TableScan,
    decoders: Vec<ColumnDecoder>,
    rows: Vec<RowMetadata>,
}

impl<'a> BatchBuilder<'a> {
    pub(super) fn new(scan: &'a TableScan) -> Result<Self> {
        let mut decoders = Vec::new();
        for field in stored_fields(&scan.spec) {
            decoders.push(ColumnDecoder::new(field, scan.relations[0].description.column(field.name())?)?);
        }
        Ok(Self { scan, decoders, rows: Vec::new() })
    }

    /// Appends the value of one of the [`stored_fields`].
    #[inline]
    pub(super) fn append(&mut self, column: usize, value: Option<&[u8]>) -> Result<()> {
        match value {
            Some(text) => self.decoders[column].append_text(text)?,
            None => self.decoders[column].append_null(),
        }
        Ok(())
    }

    pub(super) fn retracts_by_key(&self) -> bool {
        self.scan.spec.connector.retracts_by_key()
    }

    /// Appends a value that stands for one which a retraction lacks.
    pub(super) fn append_placeholder(&mut self, column: usize) {
        self.decoders[column].append_zero();
    }

    pub(super) fn end_row(&mut self, metadata: RowMetadata) {
        self.rows.push(metadata);
    }

    /// Returns the error for a TOAST value that the log does not contain.
    pub(super) fn missing_value(&self, relation: usize, column: usize) -> Error {
        let table = &self.scan.relations[relation].description.name;
        let column = stored_fields(&self.scan.spec)[column].name();
        let message = format!("PostgreSQL did not send the unchanged TOAST value in column {column} of table {table}");
        Error::new(Code::Unsupported, message)
            .with_hint(format!("Run ALTER TABLE {table} REPLICA IDENTITY FULL. {RESYNC_HINT}"))
    }

    pub(super) fn finish(mut self) -> Result<RecordBatch> {
        let spec = &self.scan.spec;
        let nulled = ColumnDecoder::nulled_rows(&self.decoders);
        let mut columns = self.decoders.iter_mut().map(ColumnDecoder::finish).collect::<Result<Vec<_>>>()?;
        nulled_rows::report(&spec.table, nulled, &self.scan.warnings);
        for (index, field) in spec.scan_schema.fields().iter().enumerate() {
            if let Some(key) = spec.metadata.get(&index) {
                columns.insert(index, self.metadata(key, field)?);
            } else if field.name() == DELETED_COLUMN {
                let marks = self.rows.iter().map(|row| (row.op == RowOp::Delete as u8).then_some(true));
                columns.insert(index, Arc::new(marks.collect::<BooleanArray>()));
            }
        }
        RecordBatch::try_new(Arc::clone(&spec.scan_schema), columns).map_err(|error| Error::internal(error.to_string()))
    }

    fn metadata(&self, key: &str, field: &Field) -> Result<ArrayRef> {
        let rows = self.rows.iter();
        let names = rows.clone().map(|row| &self.scan.relations[row.relation].description.name);
        let database = self.scan.spec.connector.required("database-name")?;
        Ok(Arc::new(match key {
            "table_name" => StringArray::from_iter_values(names.map(|table| &table.name)),
            "schema_name" => names.map(|table| table.schema.as_deref()).collect(),
            "database_name" => StringArray::from_iter_values(rows.map(|_| database)),
            "row_kind" => StringArray::from_iter_values(rows.map(|row| ["+I", "-U", "+U", "-D"][usize::from(row.op)])),
            "op_ts" => {
                let times = TimestampMillisecondArray::from_iter_values(rows.map(|row| row.commit_time_ms));
                return arrow::compute::cast(&times.with_timezone_utc(), field.data_type())
                    .map_err(|error| Error::internal(error.to_string()));
            }
            _ => return Err(Error::internal(format!("unknown metadata column {key}"))),
        }))
    }
}
