//! A version of a table for DataFusion. A filter that fixes the whole key reads only the rows of those keys.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures::StreamExt;
use futures::future::BoxFuture;

use crate::replica::TableVersion;

/// The number of keys above which the table is scanned.
const KEYS_MAX: usize = 100_000;

#[derive(Debug)]
pub(super) struct VersionProvider {
    version: Arc<TableVersion>,
    schema: SchemaRef,
}

impl VersionProvider {
    /// Creates a provider whose instants are in the session's time zone, which determines their dates and hours.
    pub(super) fn new(version: Arc<TableVersion>, time_zone: &Arc<str>) -> Self {
        let in_zone = |field: &Arc<Field>| match field.data_type() {
            DataType::Timestamp(unit, Some(_)) => {
                Field::new(field.name(), DataType::Timestamp(*unit, Some(Arc::clone(time_zone))), true)
            }
            _ => Field::clone(field),
        };
        let schema = Arc::new(Schema::new(version.schema().fields().iter().map(in_zone).collect::<Vec<_>>()));
        Self { version, schema }
    }

    fn plan_scan(
        &self,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let projection = projection.map_or_else(|| (0..self.schema.fields().len()).collect(), <[usize]>::to_vec);
        let schema = Arc::new(self.schema.project(&projection)?);
        let scan = Scan {
            version: Arc::clone(&self.version),
            keys: self.keys(filters),
            projection,
            schema: Arc::clone(&schema),
        };
        Ok(Arc::new(StreamingTableExec::try_new(schema, vec![Arc::new(scan)], None, [], false, limit)?))
    }

    /// Returns the columns of all keys that can satisfy `filters`, unless the filters leave a part of the key open.
    fn keys(&self, filters: &[Expr]) -> Option<Vec<ArrayRef>> {
        let mut columns = Vec::new();
        for column in self.version.definition.hashed_columns() {
            let field = self.schema.field(column);
            let conditions = filters.iter().flat_map(split_conjunction);
            let values = conditions.filter_map(|condition| candidates(condition, field)).min_by_key(Vec::len)?;
            columns.push((values, self.version.schema().field(column).data_type()));
        }
        let count = columns.iter().try_fold(1_usize, |count, (values, _)| count.checked_mul(values.len()));
        let count = count.filter(|count| !columns.is_empty() && (1..=KEYS_MAX).contains(count))?;
        let mut stride = 1;
        let mut arrays = Vec::new();
        for (values, stored_type) in columns {
            let combined = (0..count).map(|key| values[key / stride % values.len()].clone());
            arrays.push(cast(&ScalarValue::iter_to_array(combined).ok()?, stored_type).ok()?);
            stride *= values.len();
        }
        Some(arrays)
    }
}

/// Returns the values of a column for which `condition` can be true, if it lists them.
fn candidates(condition: &Expr, field: &Field) -> Option<Vec<ScalarValue>> {
    let value = |expr: &Expr| match expr {
        Expr::Literal(value, _) => value.cast_to(field.data_type()).ok(),
        _ => None,
    };
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            Some([candidates(left, field)?, candidates(right, field)?].concat())
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) if is_column(left, field) => {
            Some(vec![value(right)?])
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) if is_column(right, field) => {
            Some(vec![value(left)?])
        }
        Expr::InList(list) if !list.negated && is_column(&list.expr, field) => list.list.iter().map(value).collect(),
        _ => None,
    }
}

/// Returns whether `expr` is the column, or a cast of it under which different values stay different.
fn is_column(expr: &Expr, field: &Field) -> bool {
    let own = field.data_type();
    match expr {
        // Equal floating-point and nested values can have different encodings.
        Expr::Column(column) => column.name == *field.name() && !own.is_floating() && !own.is_nested(),
        Expr::Cast(cast) => {
            let is_injective = match (own, cast.field.data_type()) {
                (_, DataType::Decimal128(_, scale)) if own.is_integer() => *scale >= 0,
                (DataType::Decimal128(_, scale), DataType::Decimal128(_, wider)) => wider >= scale,
                (DataType::Timestamp(unit, zone), DataType::Timestamp(finer, other)) => {
                    finer >= unit && zone.is_some() == other.is_some()
                }
                (_, target) => own.is_integer() && target.is_integer(),
            };
            is_injective && matches!(*cast.expr, Expr::Column(_)) && is_column(&cast.expr, field)
        }
        _ => false,
    }
}

impl TableProvider for VersionProvider {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let key = self.version.definition.hashed_columns();
        let support =
            |filter: &&Expr| match key.iter().any(|column| candidates(filter, self.schema.field(*column)).is_some()) {
                true => TableProviderFilterPushDown::Inexact,
                false => TableProviderFilterPushDown::Unsupported,
            };
        Ok(filters.iter().map(support).collect())
    }

    // As an `async fn`, this would make the compiler spend many seconds on proving that the filters are `Sync`.
    fn scan<'table, 'session, 'columns, 'filters, 'future>(
        &'table self,
        _state: &'session dyn Session,
        projection: Option<&'columns [usize]>,
        filters: &'filters [Expr],
        limit: Option<usize>,
    ) -> BoxFuture<'future, Result<Arc<dyn ExecutionPlan>>>
    where
        'table: 'future,
        'session: 'future,
        'columns: 'future,
        'filters: 'future,
    {
        Box::pin(std::future::ready(self.plan_scan(projection, filters, limit)))
    }
}

#[derive(Debug)]
struct Scan {
    version: Arc<TableVersion>,
    keys: Option<Vec<ArrayRef>>,
    projection: Vec<usize>,
    schema: SchemaRef,
}

impl PartitionStream for Scan {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let external = |error: weir_types::Error| DataFusionError::External(Box::new(error));
        let reader = self.keys.as_ref().map_or_else(|| self.version.scan(), |keys| self.version.lookup(keys));
        let batches = match reader {
            Ok(reader) => futures::stream::iter(reader).left_stream(),
            Err(error) => futures::stream::iter([Err(error)]).right_stream(),
        };
        let schema = Arc::clone(&self.schema);
        let projection = self.projection.clone();
        let batches = batches.map(move |batch| {
            let rows = batch.map_err(external)?.rows;
            let columns = projection
                .iter()
                .zip(schema.fields())
                .map(|(column, field)| cast(rows.column(*column), field.data_type()));
            let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
            Ok(RecordBatch::try_new_with_options(Arc::clone(&schema), columns.collect::<Result<_, _>>()?, &options)?)
        });
        // Yielding lets other queries run, and lets this one be cancelled.
        let batches = batches.then(|batch| async {
            tokio::task::yield_now().await;
            batch
        });
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), batches))
    }
}
