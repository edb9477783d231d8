//! Describes a plan, with PostgreSQL's names for the operators that it also has.

use super::cost::Statistics;
use crate::plan::{Expr, ExprKind, IndexAccess, JoinKind, Relation, ScanDirection, SetOperator};

/// Returns a line for each operator. Inputs and subqueries are indented below it.
pub(super) fn explain(root: &Relation) -> Vec<String> {
    let mut description = Description { statistics: Statistics::of(root), lines: Vec::new() };
    description.add_relation(root, 0);
    description.lines
}

struct Description {
    statistics: Statistics,
    lines: Vec<String>,
}

impl Description {
    fn add_line(&mut self, text: &str, depth: usize) {
        let arrow = depth.checked_sub(1).map(|level| format!("{}  ->  ", " ".repeat(6 * level)));
        self.lines.push(arrow.unwrap_or_default() + text);
    }

    fn add_relation(&mut self, relation: &Relation, depth: usize) {
        self.add_line(&format!("{}  (rows={:.0})", name(relation), self.statistics.rows(relation)), depth);
        relation.inputs().into_iter().for_each(|input| self.add_relation(input, depth + 1));
        relation.expressions().into_iter().for_each(|expr| self.add_subqueries(expr, depth + 1));
    }

    fn add_subqueries(&mut self, expr: &Expr, depth: usize) {
        if let ExprKind::Subquery(subquery) = &expr.kind {
            self.add_line("SubPlan", depth);
            self.add_relation(&subquery.input, depth + 1);
        }
        expr.operands().into_iter().for_each(|operand| self.add_subqueries(operand, depth));
    }
}

fn access_name(access: &IndexAccess) -> String {
    if access.is_key_lookup() {
        return "Key Lookup".to_owned();
    }
    let direction = if access.direction == Some(ScanDirection::Backward) { " Backward" } else { "" };
    match &access.index.0.layout().name {
        Some(name) => format!("Index Scan{direction} using {name}"),
        None => format!("Range Scan{direction}"),
    }
}

fn name(relation: &Relation) -> String {
    let join = |algorithm: &str, kind: JoinKind| match kind {
        JoinKind::Inner => format!("{algorithm} Join"),
        _ => format!("{algorithm} {kind:?} Join"),
    };
    let name = match relation {
        Relation::Scan { table, .. } => return format!("Seq Scan on {}", table.0.name()),
        Relation::IndexScan { table, access, .. } => return format!("{} on {}", access_name(access), table.0.name()),
        Relation::Join { kind, .. } => return join("Nested Loop", *kind),
        Relation::HashJoin { kind, keys, .. } => {
            return join(if keys.is_empty() { "Nested Loop" } else { "Hash" }, *kind);
        }
        Relation::Values { .. } => "Values Scan",
        Relation::Filter { .. } => "Filter",
        Relation::Project { .. } => "Project",
        Relation::ProjectSet { .. } => "ProjectSet",
        Relation::Cache { keys, .. } if keys.is_empty() => "Materialize",
        Relation::Cache { .. } => "Hash",
        Relation::Aggregate { keys, .. } if keys.is_empty() => "Aggregate",
        Relation::Aggregate { .. } => "HashAggregate",
        Relation::Window { .. } => "WindowAgg",
        Relation::Distinct { .. } => "Unique",
        Relation::Sort { .. } => "Sort",
        Relation::TopSort { .. } => "Top-N Sort",
        Relation::Limit { .. } => "Limit",
        Relation::SetOperation { operator, .. } => match operator {
            SetOperator::UnionAll => "Append",
            SetOperator::Intersect => "HashSetOp Intersect",
            SetOperator::IntersectAll => "HashSetOp Intersect All",
            SetOperator::Except => "HashSetOp Except",
            SetOperator::ExceptAll => "HashSetOp Except All",
        },
        Relation::With { .. } => "With",
        Relation::CteScan { .. } => "CTE Scan",
        Relation::RecursiveUnion { .. } => "Recursive Union",
    };
    name.into()
}
