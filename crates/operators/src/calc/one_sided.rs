//! Evaluates the parts of a join condition that read only one input once per row, instead of once per pair.
//!
//! Each such part stays in its place, so a guard still keeps rows from it. It finds its distinct rows by an additional column,
//! which has the id of each pair's row. Nothing is stored, so the plan and the state of the join are unchanged.

use std::fmt;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, UInt32Array};
use arrow::datatypes::UInt32Type;
use arrow_schema::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::expressions::{Column, LikeExpr};
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_expr_common::physical_expr::is_volatile;
use weir_state::values::Form;

use super::Expr;
use crate::repetition::Repetition;
use crate::select::take;

type Physical = Arc<dyn PhysicalExpr>;

/// The names of the columns that have the row ids of the left and the right input.
const ID_COLUMNS: [&str; 2] = ["$left", "$right"];

/// A join condition whose costly one-sided parts are evaluated per row.
#[derive(Debug)]
pub(crate) struct PerRowCondition {
    expr: Expr,
    /// The columns of the pairs, followed by [`ID_COLUMNS`].
    schema: SchemaRef,
}

impl PerRowCondition {
    /// Returns `None` if `condition` has no such part. `inputs` has the input of each column of `pairs`.
    pub(crate) fn of(condition: &Expr, pairs: &Schema, inputs: &[usize]) -> Option<Self> {
        let rewritten = Arc::clone(&condition.physical).transform_down(|node| {
            Ok(match OneSided::of(&node, pairs, inputs) {
                Some(part) => Transformed::new(Arc::new(part) as Physical, true, TreeNodeRecursion::Jump),
                None => Transformed::no(node),
            })
        });
        let physical = rewritten.ok().filter(|rewritten| rewritten.transformed)?.data;
        let ids = ID_COLUMNS.map(|name| Arc::new(Field::new(name, DataType::UInt32, false)));
        let fields: Vec<FieldRef> = pairs.fields().iter().cloned().chain(ids).collect();
        Some(Self { expr: Expr::new(physical, &condition.text), schema: Arc::new(Schema::new(fields)) })
    }

    /// Evaluates the condition for pairs of the rows with the `ids` of each input. Returns `None` if that fails, because the
    /// original condition reports its errors without the ids.
    pub(crate) fn evaluate(&self, pairs: &RecordBatch, ids: [&[u32]; 2]) -> Option<ColumnarValue> {
        let ids = ids.map(|ids| Arc::new(UInt32Array::from(ids.to_vec())) as ArrayRef);
        let columns = pairs.columns().iter().cloned().chain(ids).collect();
        self.expr.attempt(&RecordBatch::try_new(Arc::clone(&self.schema), columns).ok()?).ok()
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct OneSided {
    /// The expression over `schema`, in an array because `PartialEq` cannot be derived for a bare trait object.
    part: [Physical; 1],
    schema: SchemaRef,
    /// The columns of `schema` among those of the pairs, followed by the ids.
    columns: Vec<Physical>,
}

impl OneSided {
    fn of(node: &Physical, pairs: &Schema, inputs: &[usize]) -> Option<Self> {
        let reads: Vec<usize> = collect_columns(node).iter().map(Column::index).collect();
        let input = inputs[*reads.first()?];
        // A computation on plain numbers or times costs less than the search for equal rows.
        let is_wide =
            |column: &usize| matches!(Form::of(pairs.field(*column).data_type()), Ok(Form::Wide | Form::Bytes));
        let is_costly = reads.iter().any(is_wide) && node.exists(|part| Ok(is_call(part))).ok()?;
        if !is_costly || is_volatile(node) || reads.iter().any(|column| inputs[*column] != input) {
            return None;
        }
        let (reads, part) = Expr::new(Arc::clone(node), "").over_what_it_reads().ok()?;
        let columns = reads.iter().map(|column| Column::new(pairs.field(*column).name(), *column));
        let ids = Column::new(ID_COLUMNS[input], pairs.fields().len() + input);
        Some(Self {
            part: [part.physical],
            schema: Arc::new(pairs.project(&reads).ok()?),
            columns: columns.chain([ids]).map(|column| Arc::new(column) as Physical).collect(),
        })
    }
}

fn is_call(expr: &Physical) -> bool {
    expr.downcast_ref::<ScalarFunctionExpr>().is_some_and(|call| call.name() != "$field")
        || expr.downcast_ref::<LikeExpr>().is_some()
}

impl PhysicalExpr for OneSided {
    fn evaluate(&self, pairs: &RecordBatch) -> Result<ColumnarValue> {
        let column = |expr: &Physical| expr.evaluate(pairs)?.into_array(pairs.num_rows());
        let mut columns = self.columns.iter().map(column).collect::<Result<Vec<_>>>()?;
        let evaluate = |columns| self.part[0].evaluate(&RecordBatch::try_new(Arc::clone(&self.schema), columns)?);
        let ids = columns.pop();
        let repetition = ids.and_then(|ids| Repetition::among(ids.as_primitive_opt::<UInt32Type>()?.values()));
        let Some(Repetition { firsts, picks }) = repetition else { return evaluate(columns) };
        let firsts = UInt32Array::from(firsts);
        let distinct = columns.iter().map(|column| Ok(take(column, &firsts)?)).collect::<Result<_>>()?;
        Ok(match evaluate(distinct)? {
            ColumnarValue::Array(values) => ColumnarValue::Array(take(&values, &picks)?),
            constant @ ColumnarValue::Scalar(_) => constant,
        })
    }

    fn return_field(&self, _pairs: &Schema) -> Result<FieldRef> {
        self.part[0].return_field(&self.schema)
    }

    fn children(&self) -> Vec<&Physical> {
        self.columns.iter().collect()
    }

    fn with_new_children(self: Arc<Self>, columns: Vec<Physical>) -> Result<Physical> {
        Ok(Arc::new(Self { part: self.part.clone(), schema: Arc::clone(&self.schema), columns }))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.part[0].fmt_sql(f)
    }
}

impl fmt::Display for OneSided {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "per_row({})", self.part[0])
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::StringArray;
    use datafusion::logical_expr::{Expr as Logical, ident, lit, when};
    use weir_functions::encode_expr;

    use super::*;

    fn call(name: &str, arguments: Vec<Logical>) -> Logical {
        weir_functions::registry().function(name).unwrap().call(arguments)
    }

    #[test]
    fn one_sided_calls_have_the_results_of_the_original_condition() {
        let left_ids: Vec<u32> = (0..900).map(|pair| pair / 30).collect();
        let right_ids: Vec<u32> = (0..900).map(|pair| pair % 7).collect();
        let strings = |ids: &[u32], prefix: &str| -> ArrayRef {
            Arc::new(ids.iter().map(|id| (*id != 3).then(|| format!("{prefix}{}", id % 5))).collect::<StringArray>())
        };
        let pairs =
            RecordBatch::try_from_iter([("a", strings(&left_ids, "X")), ("b", strings(&right_ids, "x"))]).unwrap();
        let lower = |name: &str| call("lower", vec![ident(name)]);
        let guarded = when(ident("a").eq(lit("X1")), lower("b").eq(lit("x2"))).otherwise(ident("a").gt(lower("b")));
        for (logical, parts) in [
            (lower("a").eq(lower("b")), 2),
            (lower("a").lt(ident("b")), 1),
            (guarded.unwrap(), 2),
            (ident("a").lt(ident("b")), 0),
        ] {
            let original = Expr::decode(&encode_expr(&logical, String::new()).unwrap(), pairs.schema_ref()).unwrap();
            let Some(condition) = PerRowCondition::of(&original, pairs.schema_ref(), &[0, 1]) else {
                assert_eq!(parts, 0, "{logical}");
                continue;
            };
            assert_eq!(condition.expr.physical.to_string().matches("per_row").count(), parts, "{logical}");
            let found = condition.evaluate(&pairs, [&left_ids, &right_ids]).unwrap().into_array(900).unwrap();
            assert_eq!(&found, &original.evaluate_array(&pairs).unwrap(), "{logical}");
        }
    }
}
