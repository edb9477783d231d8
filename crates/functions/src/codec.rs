//! Encodes and decodes the scalar expressions of job graphs. The planner writes them once, and every attempt reads
//! them.
//!
//! All types are explicit in the encoding, so decoding adds no casts and resolves no overloads.
//!
//! ```text
//! WEXP VERSION MESSAGE         a weir.expression.v1.Expression; the version is one byte
//! ```
//!
//! The first release used DataFusion's serialisation, which the module `legacy` reads. The two formats are distinguishable
//! because no protobuf message begins with `W`.

use std::sync::Arc;

use arrow::array::{ArrayRef, NullArray, RecordBatch};
use arrow::datatypes::SchemaRef;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::ColumnarValue;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use datafusion::prelude::Expr;
use prost::Message;
use weir_stored::pb::expression::v1 as pb;
use weir_types::graph::ScalarExpr;
use weir_types::{Code, Error, Result};

use crate::bound::{bounded, evaluation_bytes_max};
use crate::operators::runnable;
use crate::{coalesce, expression, failure, legacy};

/// The identifier of this encoding in a job graph.
pub const EXPRESSION_VERSION: &str = "weir 1";

const MAGIC: &[u8] = b"WEXP";
const VERSION: u8 = 1;

/// Encodes an expression over columns without qualifiers.
///
/// # Errors
/// `INTERNAL` for an expression that cannot be written.
pub fn encode_expr(expr: &Expr, text: String) -> Result<ScalarExpr> {
    let failed =
        |detail: String| Error::internal(format!("the expression {text} cannot be encoded")).with_detail(detail);
    let mut message = expression::to_wire(expr).map_err(|error| failed(error.message))?.encode_to_vec();
    // The decoder rejects messages that are nested too deeply. Earlier releases cannot read parts, so use them only then.
    if pb::Expression::decode(&message[..]).is_err() {
        message = expression::to_parts(expr).map_err(|error| failed(error.message))?.encode_to_vec();
        pb::Expression::decode(&message[..]).map_err(|error| failed(error.to_string()))?;
    }
    Ok(ScalarExpr { bytes: [MAGIC, &[VERSION], &message].concat(), text })
}

/// Decodes the logical expression that the planner wrote.
///
/// # Errors
/// `CORRUPT` if the bytes are not a valid expression, `UNSUPPORTED` if this release does not support it.
pub fn decode_logical(expr: &ScalarExpr) -> Result<Expr> {
    let message = match expr.bytes.strip_prefix(MAGIC) {
        None => legacy::decode(&expr.bytes),
        Some([VERSION, message @ ..]) => {
            pb::Expression::decode(message).map_err(|error| Error::new(Code::Corrupt, error.to_string()))
        }
        Some(_) => Err(Error::new(Code::Unsupported, "its encoding is not supported by this release")),
    };
    message.and_then(expression::from_wire).map_err(|error| {
        let (code, hint) = match error.code {
            Code::Unsupported => (error.code, "The job was planned by a later release of Weir; use that release."),
            _ => (Code::Corrupt, "Resubmit the job's script, restoring from its latest snapshot."),
        };
        let detail = error.detail.map_or(error.message.clone(), |detail| format!("{}: {detail}", error.message));
        Error::new(code, format!("the expression {} cannot be read", expr.text)).with_detail(detail).with_hint(hint)
    })
}

/// Decodes an expression for evaluation over batches of the schema `input`.
///
/// # Errors
/// `CORRUPT` if the bytes are not an expression of this version, or refer to columns that `input` does not have.
pub fn decode_expr(expr: &ScalarExpr, input: &SchemaRef) -> Result<Arc<dyn PhysicalExpr>> {
    let logical = decode_logical(expr)?;
    let physical = DFSchema::try_from(Arc::clone(input)).and_then(|schema| physical(logical, &schema));
    physical.map_err(|error| {
        Error::new(Code::Corrupt, format!("the expression {} does not fit its input", expr.text))
            .with_detail(failure::reason(&error))
    })
}

fn physical(expr: Expr, schema: &DFSchema) -> datafusion::common::Result<Arc<dyn PhysicalExpr>> {
    let expr = runnable(expr, schema)?;
    let physical = create_physical_expr(&expr, schema, &ExecutionProps::new(), &PhysicalPlanningContext::default())?;
    coalesce::replace_calls(physical, schema.as_arrow())
}

/// Evaluates an expression that reads no columns, exactly as a job would.
///
/// # Errors
/// If the evaluation fails, as for `1 / 0`.
pub fn evaluate(expr: Expr) -> datafusion::common::Result<ScalarValue> {
    // Evaluation needs a batch with one row, although it reads no column.
    let row = RecordBatch::try_from_iter([("row", Arc::new(NullArray::new(1)) as ArrayRef)])?;
    let physical = physical(expr, &DFSchema::empty())?;
    match bounded(evaluation_bytes_max(), || physical.evaluate(&row))? {
        ColumnarValue::Scalar(value) => Ok(value),
        ColumnarValue::Array(array) => ScalarValue::try_from_array(&array, 0),
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Decimal128Array, TimestampMillisecondArray};
    use arrow::util::display::array_value_to_string;
    use datafusion::logical_expr::lit;
    use datafusion::prelude::col;

    use super::*;
    use crate::registry;

    /// A recovering job runs its stored plan, whichever version of Weir created it.
    #[test]
    fn functions_return_the_types_that_stored_plans_declare() {
        let decimals = Decimal128Array::from(vec![12_346]).with_precision_and_scale(10, 2).unwrap();
        let rows = RecordBatch::try_from_iter([
            ("n", Arc::new(decimals) as ArrayRef),
            ("ts", Arc::new(TimestampMillisecondArray::from(vec![0]))),
        ])
        .unwrap();
        for (function, arguments, data_type, expected) in [
            ("round", vec![col("n"), lit(1)], "Decimal128(10, 2)", "123.50"),
            ("round", vec![col("n")], "Decimal128(9, 0)", "123"),
            ("truncate", vec![col("n"), lit(1)], "Decimal128(10, 2)", "123.40"),
            ("date_format", vec![col("ts"), lit("HH:mm XX Z")], "Utf8", "00:00 Z +0000"),
            // This call has not been simplified.
            ("coalesce", vec![lit(ScalarValue::Utf8(None)), lit("x")], "Utf8", "x"),
        ] {
            let call = registry().function(function).unwrap().call(arguments);
            let stored = encode_expr(&call, function.to_owned()).unwrap();
            let value = decode_expr(&stored, &rows.schema()).unwrap().evaluate(&rows).unwrap().into_array(1).unwrap();
            assert_eq!(value.data_type().to_string(), data_type, "{function}");
            assert_eq!(array_value_to_string(&value, 0).unwrap(), expected, "{function}");
        }
    }
}
