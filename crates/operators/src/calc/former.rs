//! Decides whether the old version of a job has failed on a row too, by evaluating its expressions again.

use std::sync::Arc;

use arrow::array::{Array, AsArray, RecordBatch, RecordBatchOptions};
use arrow_schema::{Schema, SchemaRef};
use weir_types::graph::{FormerStep, JobGraph, OperatorSpec};
use weir_types::ids::OperatorId;

use super::Expr;

/// The part of an old calc that can be evaluated on the input of a shadow.
pub struct FormerCalc {
    /// The shadow's columns that the old calc has received too, and their schema there.
    columns: Vec<usize>,
    schema: SchemaRef,
    predicate: Option<Expr>,
    projection: Vec<Expr>,
}

impl FormerCalc {
    /// Returns the old calcs that have received the rows of an operator. Only a shadow has any.
    pub fn all(graph: &JobGraph, shadow: OperatorId) -> Vec<Self> {
        let steps = graph.options.former_steps(shadow).unwrap_or_default();
        steps.iter().filter_map(|step| Self::new(graph, step)).collect()
    }

    fn new(graph: &JobGraph, step: &FormerStep) -> Option<Self> {
        let operator = graph.operator(step.operator)?;
        let calc = operator.calc()?;
        let input = match &operator.spec {
            OperatorSpec::Source(source) => source.calc_input(),
            _ => graph.input_schema(operator.id, 0)?,
        };
        let (old_columns, columns): (Vec<usize>, Vec<usize>) = step.columns.iter().copied().unzip();
        // The new version may accept NULL in a column in which the old one did not.
        let fields =
            old_columns.iter().map(|column| Some(input.fields().get(*column)?.as_ref().clone().with_nullable(true)));
        let schema = Arc::new(Schema::new(fields.collect::<Option<Vec<_>>>()?));
        // An expression does not decode if it reads a column that the shadow lacks.
        let predicate = calc.predicate.as_ref().map(|expr| Expr::decode(expr, &schema)).transpose().ok()?;
        let projection = calc.projection.iter().filter_map(|expr| Expr::decode(expr, &schema).ok()).collect();
        Some(Self { columns, schema, predicate, projection })
    }

    /// Returns whether the calc fails on the first of a shadow's input rows.
    pub(super) fn fails_on(&self, rows: &RecordBatch) -> bool {
        let Ok(shared) = rows.slice(0, 1).project(&self.columns) else { return false };
        let options = RecordBatchOptions::new().with_row_count(Some(1));
        let row = RecordBatch::try_new_with_options(Arc::clone(&self.schema), shared.columns().to_vec(), &options);
        let Ok(row) = row else { return false };
        if let Some(predicate) = &self.predicate {
            let Ok(result) = predicate.evaluate_array(&row) else { return true };
            if !result.as_boolean_opt().is_some_and(|passes| passes.is_valid(0) && passes.value(0)) {
                return false;
            }
        }
        self.projection.iter().any(|expr| expr.evaluate(&row).is_err())
    }
}
