//! Simplifies query expressions with the same rules as job scripts, instead of DataFusion's rules. Some of DataFusion's
//! rules are valid only in filters, where `NULL` is equivalent to `FALSE`.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::optimizer::{ApplyOrder, Optimizer};
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use weir_functions::simplify::simpler;

/// DataFusion functions whose own simplifications ignore NULL. For example, `power(x, 0)` is 1 only if `x` is not NULL.
const WITHOUT_SHORTCUTS: [&str; 2] = ["power", "log"];

/// Returns DataFusion's optimizer rules, with its expression simplifier replaced by this module's.
pub(crate) fn rules() -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    let own: Arc<dyn OptimizerRule + Send + Sync> = Arc::new(Simplify);
    let replaced =
        |rule: Arc<dyn OptimizerRule + Send + Sync>| if rule.name() == own.name() { Arc::clone(&own) } else { rule };
    Optimizer::new().rules.into_iter().map(replaced).collect()
}

#[derive(Debug)]
struct Simplify;

impl OptimizerRule for Simplify {
    fn name(&self) -> &str {
        "simplify_expressions"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        // A table scan has nothing to simplify, because filters are not pushed into it.
        if plan.inputs().is_empty() && !matches!(plan, LogicalPlan::EmptyRelation(_) | LogicalPlan::Values(_)) {
            return Ok(Transformed::no(plan));
        }
        let schema = Arc::new(merge_schema(&plan.inputs()));
        let context = SimplifyContext::builder()
            .with_schema(Arc::clone(&schema))
            .with_config_options(config.options())
            .with_query_execution_start_time(config.query_execution_start_time())
            .build();
        let names = NamePreserver::new(&plan);
        let simplify = |expr: Expr| {
            let name = names.save(&expr);
            let before = expr.clone();
            let simple = expr.transform_up(|expr| Ok(Transformed::yes(reduced(expr, &schema, &context)?))).data()?;
            let is_changed = simple != before;
            Ok(Transformed::new_transformed(name.restore(simple), is_changed))
        };
        plan.map_expressions(|expr| match expr {
            // Simplify each child separately to preserve its name.
            Expr::GroupingSet(_) => expr.map_children(simplify),
            expr => simplify(expr),
        })
    }
}

/// Simplifies the root of an expression whose children are already simplified. Also expands functions that are only
/// aliases for other expressions.
fn reduced(expr: Expr, schema: &DFSchema, context: &SimplifyContext) -> Result<Expr> {
    let expr = match expr {
        Expr::ScalarFunction(ScalarFunction { func, args }) if !WITHOUT_SHORTCUTS.contains(&func.name()) => {
            match func.simplify(args, context)? {
                ExprSimplifyResult::Simplified(expr) => expr,
                ExprSimplifyResult::Original(args) => Expr::ScalarFunction(ScalarFunction { func, args }),
            }
        }
        other => other,
    };
    simpler(expr, schema)
}
