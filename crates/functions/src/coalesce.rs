//! Evaluates a COALESCE whose arguments are too large to be duplicated in a CASE.

use std::fmt;
use std::sync::Arc;

use arrow::array::{RecordBatch, new_null_array};
use arrow::compute::is_null;
use arrow::compute::kernels::zip::zip;
use arrow::datatypes::{FieldRef, Schema};
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};

/// A COALESCE that evaluates each argument once, and only for the rows in which all earlier arguments are NULL.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct CoalesceExpr {
    arguments: Vec<Arc<dyn PhysicalExpr>>,
    field: FieldRef,
}

/// Replaces the calls of DataFusion's `coalesce`, which cannot be evaluated.
pub(crate) fn replace_calls(expr: Arc<dyn PhysicalExpr>, schema: &Schema) -> Result<Arc<dyn PhysicalExpr>> {
    expr.transform_up(|node| {
        let Some(call) = node.downcast_ref::<ScalarFunctionExpr>().filter(|call| call.name() == "coalesce") else {
            return Ok(Transformed::no(node));
        };
        let coalesce = CoalesceExpr { arguments: call.args().to_vec(), field: call.return_field(schema)? };
        Ok(Transformed::yes(Arc::new(coalesce) as Arc<dyn PhysicalExpr>))
    })
    .data()
}

impl PhysicalExpr for CoalesceExpr {
    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        let mut result = new_null_array(self.field.data_type(), batch.num_rows());
        for argument in &self.arguments {
            let missing = is_null(&result)?;
            if missing.true_count() == 0 {
                break;
            }
            let values = argument.evaluate_selection(batch, &missing)?.into_array(batch.num_rows())?;
            result = if missing.false_count() == 0 { values } else { zip(&missing, &values, &result)? };
        }
        Ok(ColumnarValue::Array(result))
    }

    fn return_field(&self, _input: &Schema) -> Result<FieldRef> {
        Ok(Arc::clone(&self.field))
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        self.arguments.iter().collect()
    }

    fn with_new_children(self: Arc<Self>, arguments: Vec<Arc<dyn PhysicalExpr>>) -> Result<Arc<dyn PhysicalExpr>> {
        Ok(Arc::new(Self { arguments, field: Arc::clone(&self.field) }))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for CoalesceExpr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arguments: Vec<String> = self.arguments.iter().map(ToString::to_string).collect();
        write!(f, "COALESCE({})", arguments.join(", "))
    }
}
