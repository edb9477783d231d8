//! Rejects the forms of a query for which DataFusion returns wrong rows.

use datafusion::common::DFSchema;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::expr::InSubquery;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Operator};
use sqlparser::ast::{JoinConstraint, JoinOperator, SetExpr, SetOperator, SetQuantifier, TableWithJoins};
use weir_types::{Code, Error};

use crate::error::{StatementError, StatementResult};

pub(super) fn unsupported(form: &str, hint: &str) -> StatementError {
    Error::new(Code::Unsupported, format!("{form} is not supported in queries of materialized tables"))
        .with_hint(hint)
        .into()
}

/// DataFusion ignores the number of copies of a row in `EXCEPT ALL` and `INTERSECT ALL`.
pub(super) fn check_set_operations(body: &SetExpr) -> StatementResult<()> {
    let SetExpr::SetOperation { op, set_quantifier, left, right } = body else { return Ok(()) };
    if *op != SetOperator::Union && *set_quantifier == SetQuantifier::All {
        return Err(unsupported(
            &format!("{op} ALL"),
            "Omit ALL. To compare duplicates, group and count the rows first.",
        ));
    }
    check_set_operations(left).and_then(|()| check_set_operations(right))
}

/// DataFusion takes a shared column from the left table, even if only the right table has the row.
pub(super) fn check_joins(tables: &TableWithJoins) -> StatementResult<()> {
    for join in &tables.joins {
        if let JoinOperator::Right(constraint)
        | JoinOperator::RightOuter(constraint)
        | JoinOperator::FullOuter(constraint) = &join.join_operator
            && matches!(constraint, JoinConstraint::Using(_) | JoinConstraint::Natural)
        {
            let hint = "Join ON a.k = b.k, and select COALESCE(a.k, b.k).";
            return Err(unsupported("a RIGHT or FULL join with USING or NATURAL", hint));
        }
    }
    Ok(())
}

/// DataFusion distinguishes a NULL result of `IN` from false only if an uncorrelated subquery alone filters the rows.
pub(super) fn check_subqueries(plan: &LogicalPlan) -> StatementResult<()> {
    let mut is_exact = true;
    plan.apply_with_subqueries(|node| {
        if let LogicalPlan::Filter(filter) = node {
            let mut conditions = split_conjunction(&filter.predicate).into_iter();
            is_exact &= conditions.all(|term| is_anti_join(term) || treats_null_as_false(term, filter.input.schema()));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    let form = "NOT IN with a subquery that can yield NULL and is correlated or part of a larger condition";
    if is_exact { Ok(()) } else { Err(unsupported(form, "Use NOT EXISTS.")) }
}

fn is_anti_join(condition: &Expr) -> bool {
    let inner = if let Expr::Not(inner) = condition { inner } else { condition };
    matches!(inner, Expr::InSubquery(test) if test.subquery.outer_ref_columns.is_empty())
}

fn treats_null_as_false(condition: &Expr, schema: &DFSchema) -> bool {
    let can_be_null = |test: &InSubquery| {
        test.expr.nullable(schema).unwrap_or(true)
            || test.subquery.subquery.schema().fields().iter().any(|field| field.is_nullable())
    };
    match condition {
        Expr::BinaryExpr(binary) if matches!(binary.op, Operator::And | Operator::Or) => {
            treats_null_as_false(&binary.left, schema) && treats_null_as_false(&binary.right, schema)
        }
        Expr::InSubquery(test) if !test.negated => true,
        other => !other.exists(|expr| Ok(matches!(expr, Expr::InSubquery(test) if can_be_null(test)))).unwrap_or(true),
    }
}
