//! Replaces the expressions of a plan that DataFusion would evaluate differently from PostgreSQL.
//!
//! The rules in [`typing`] choose types before DataFusion coerces the operands. Those in [`evaluation`] run afterwards,
//! so that they see the final types and treat an implicit cast like an explicit one.

mod evaluation;
mod interval;
mod kernel;
mod typing;

use arrow::datatypes::{DataType, IntervalUnit, TimeUnit};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::AnalyzerRule;
use datafusion::optimizer::analyzer::type_coercion::TypeCoercion;

const LOCAL_TIMESTAMP: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);
const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);

/// Returns the plan with PostgreSQL's rules for overflow, rounding, intervals and time zones.
pub(super) fn apply(plan: LogicalPlan, options: &ConfigOptions) -> Result<LogicalPlan> {
    // Such a plan only serves to infer the types of its parameters, which casts would hide.
    if !plan.get_parameter_names()?.is_empty() {
        return Ok(plan);
    }
    let time_zone = options.execution.time_zone.as_ref().map_or("UTC", |zone| zone.as_str());
    let instant = DataType::Timestamp(TimeUnit::Microsecond, Some(time_zone.into()));
    let plan = replace(plan, &|expr, schema| typing::replacement(expr, schema, &instant))?;
    let plan = replace(TypeCoercion::new().analyze(plan, options)?, &evaluation::replacement)?;
    Ok(plan.transform_up_with_subqueries(|node| Ok(evaluation::sort_intervals(node)))?.data)
}

/// Applies a rule to every expression of a plan after its operands. The columns keep their names.
fn replace(plan: LogicalPlan, rule: &dyn Fn(&Expr, &DFSchema) -> Option<Expr>) -> Result<LogicalPlan> {
    let mut has_changed = false;
    let replaced = plan.transform_up_with_subqueries(|node| {
        let schema = merge_schema(&node.inputs());
        let names = NamePreserver::new(&node);
        let rewrite = |expr: Expr| {
            let name = names.save(&expr);
            let expr = expr.transform_up(|expr| {
                Ok(rule(&expr, &schema).map_or_else(|| Transformed::no(expr), Transformed::yes))
            })?;
            Ok(expr.update_data(|expr| name.restore(expr)))
        };
        let node = node.map_expressions(|expr| match expr {
            Expr::GroupingSet(_) => expr.map_children(rewrite),
            expr => rewrite(expr),
        })?;
        // A changed type changes the schemas of all nodes above it.
        has_changed |= node.transformed;
        if has_changed { node.data.recompute_schema().map(Transformed::yes) } else { Ok(node) }
    })?;
    Ok(replaced.data)
}

/// Returns `expr` with the replacements that `rule` has for its operands, unless there is none.
fn with_operands(expr: &Expr, rule: &dyn Fn(&Expr) -> Option<Expr>) -> Option<Expr> {
    let replace = |operand| Ok(rule(&operand).map_or_else(|| Transformed::no(operand), Transformed::yes));
    let replaced = expr.clone().map_children(replace).ok()?;
    replaced.transformed.then_some(replaced.data)
}

fn is_instant(kind: &DataType) -> bool {
    matches!(kind, DataType::Timestamp(_, Some(_)))
}
