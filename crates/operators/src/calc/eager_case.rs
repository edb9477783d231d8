//! Evaluates a CASE that only chooses among fixed-width columns and constants.
//!
//! DataFusion filters the batch for each branch, so that a branch cannot fail for rows that do not reach it. If no part
//! can fail, it is several times cheaper to evaluate all conditions for all rows.

use std::fmt;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, ArrowPrimitiveType, AsArray, PrimitiveArray, RecordBatch, downcast_primitive_array, new_null_array,
};
use arrow::buffer::{BooleanBuffer, NullBuffer};
use arrow_schema::{FieldRef, Schema};
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, Operator};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, CaseExpr, Column, IsNotNullExpr, IsNullExpr, Literal};

type Expr = Arc<dyn PhysicalExpr>;

/// With more branches, it pays to skip the conditions after the first one that holds.
const BRANCHES_MAX: usize = 8;

/// Replaces `expr` if it is such a CASE. DataFusion has its own fast paths for a single branch.
pub(super) fn replace(expr: &mut Expr) {
    let Some(case) = expr.downcast_ref::<CaseExpr>() else { return };
    let branches = case.when_then_expr();
    if case.expr().is_none()
        && (2..=BRANCHES_MAX).contains(&branches.len())
        && branches.iter().all(|(when, then)| is_comparison(when) && is_operand(then))
        && case.else_expr().is_none_or(is_operand)
    {
        *expr = Arc::new(EagerCase { case: [Arc::clone(expr)] });
    }
}

fn is_operand(expr: &Expr) -> bool {
    expr.downcast_ref::<Column>().is_some() || expr.downcast_ref::<Literal>().is_some()
}

fn is_comparison(expr: &Expr) -> bool {
    use Operator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
    let is_null_test = expr.downcast_ref::<IsNullExpr>().is_some() || expr.downcast_ref::<IsNotNullExpr>().is_some();
    let mut children = expr.children().into_iter();
    match expr.downcast_ref::<BinaryExpr>().map(BinaryExpr::op) {
        Some(And | Or) => children.all(is_comparison),
        Some(Eq | NotEq | Lt | LtEq | Gt | GtEq) => children.all(is_operand),
        _ => is_null_test && children.all(is_operand),
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct EagerCase {
    /// The original expression, in an array because `PartialEq` cannot be derived for a bare trait object.
    case: [Expr; 1],
}

/// Returns `None` unless all results have the same fixed-width type.
fn evaluate(case: &CaseExpr, batch: &RecordBatch) -> Result<Option<ArrayRef>> {
    let data_type = case.data_type(batch.schema_ref())?;
    for result in case.when_then_expr().iter().map(|(_, then)| then).chain(case.else_expr()) {
        if !data_type.is_primitive() || result.data_type(batch.schema_ref())? != data_type {
            return Ok(None);
        }
    }
    let column = |expr: &Expr| -> Result<ArrayRef> { expr.evaluate(batch)?.into_array(batch.num_rows()) };
    let mut branches = Vec::new();
    for (when, then) in case.when_then_expr() {
        let condition = column(when)?;
        let Some(condition) = condition.as_boolean_opt() else { return Ok(None) };
        branches.push((condition.values() & &validity(condition), column(then)?));
    }
    let otherwise = case.else_expr().map_or_else(|| Ok(new_null_array(&data_type, batch.num_rows())), column)?;
    let otherwise = otherwise.as_ref();
    Ok(downcast_primitive_array! {
        otherwise => Some(overlay(otherwise, &branches)),
        _ => None
    })
}

/// Overwrites `otherwise` with the selected values of each branch. The first branch takes precedence.
fn overlay<T: ArrowPrimitiveType>(otherwise: &PrimitiveArray<T>, branches: &[(BooleanBuffer, ArrayRef)]) -> ArrayRef {
    let mut values = otherwise.values().to_vec();
    let mut valid = validity(otherwise);
    for (selected, branch) in branches.iter().rev() {
        let results = branch.as_primitive::<T>().values();
        selected.set_indices().for_each(|row| values[row] = results[row]);
        valid = &(selected & &validity(branch.as_ref())) | &(&!selected & &valid);
    }
    let nulls = Some(NullBuffer::new(valid)).filter(|nulls| nulls.null_count() > 0);
    Arc::new(PrimitiveArray::<T>::new(values.into(), nulls).with_data_type(otherwise.data_type().clone()))
}

fn validity(column: &dyn Array) -> BooleanBuffer {
    column.nulls().map_or_else(|| BooleanBuffer::new_set(column.len()), |nulls| nulls.inner().clone())
}

impl PhysicalExpr for EagerCase {
    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        if let Some(case) = self.case[0].downcast_ref::<CaseExpr>()
            && let Some(result) = evaluate(case, batch)?
        {
            return Ok(ColumnarValue::Array(result));
        }
        self.case[0].evaluate(batch)
    }

    fn return_field(&self, input: &Schema) -> Result<FieldRef> {
        self.case[0].return_field(input)
    }

    fn children(&self) -> Vec<&Expr> {
        self.case[0].children()
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Expr>) -> Result<Expr> {
        Arc::clone(&self.case[0]).with_new_children(children)
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.case[0].fmt_sql(f)
    }
}

impl fmt::Display for EagerCase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.case[0], f)
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::Int64Array;
    use datafusion::physical_expr::expressions::lit;

    use super::*;

    #[test]
    fn results_match_those_of_datafusion() {
        let column = |period: i64| -> ArrayRef {
            Arc::new((0..200).map(|row| Some(row % period).filter(|value| *value != 2)).collect::<Int64Array>())
        };
        let rows = RecordBatch::try_from_iter([("a", column(5)), ("b", column(7))]).unwrap().slice(3, 190);
        let a: Expr = Arc::new(Column::new("a", 0));
        let b: Expr = Arc::new(Column::new("b", 1));
        let less = |right: Expr| -> Expr { Arc::new(BinaryExpr::new(a.clone(), Operator::Lt, right)) };
        for otherwise in [None, Some(a.clone()), Some(lit(-1_i64))] {
            let branches = vec![(less(lit(1_i64)), b.clone()), (less(b.clone()), lit(9_i64))];
            let case = CaseExpr::try_new(None, branches, otherwise).unwrap();
            let expected = case.evaluate(&rows).unwrap().into_array(rows.num_rows()).unwrap();
            assert_eq!(evaluate(&case, &rows).unwrap(), Some(expected));
        }
    }
}
