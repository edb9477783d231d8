//! Replaces the scan of a table with a lookup of the keys that conditions allow.
//!
//! Invariant: the conditions stay in the plan, so a lookup may return more rows than they accept.

use weir_pg_types::Type;

use super::conditions::{is_independent, take};
use super::cost::{Statistics, node_count};
use super::filters::substitute;
use crate::plan::{ColumnId, ColumnSet, Expr, ExprKind, Node, Relation, Subquery, SubqueryKind};

/// The number of rows that a scan reads in the time of one lookup.
const LOOKUP_COST_ROWS: f64 = 8.0;
/// The size of the largest subquery that is copied into a lookup. Without a limit, each level of nesting could double a plan.
const SUBQUERY_NODES_MAX: usize = 200;

/// Makes a relation look up the rows that can satisfy `conditions`, if it only filters and projects one table, and if
/// `execution_count` executions are then cheaper than one scan. Returns whether it has done so.
pub(super) fn use_index(
    relation: &mut Relation,
    conditions: &[Expr],
    execution_count: f64,
    statistics: &Statistics,
) -> bool {
    match relation {
        Relation::Filter { input, condition } => {
            !condition.references().is_volatile
                && use_index(input, &[condition.conjuncts(), conditions].concat(), execution_count, statistics)
        }
        Relation::Project { input, columns } => {
            // A condition that cannot be substituted still refers to the projection, so it is dropped.
            let conditions: Vec<_> = conditions.iter().filter_map(|condition| substitute(condition, columns)).collect();
            columns.iter().all(|(_, value)| !value.references().is_volatile)
                && use_index(input, &conditions, execution_count, statistics)
        }
        Relation::Scan { table, columns } => {
            let column_at = |position| columns.iter().find(|column| column.1 == position).map(|column| column.0);
            let index: Option<Vec<_>> = table.0.index_columns().iter().copied().map(column_at).collect();
            let Some(index) = index.filter(|index| !index.is_empty()) else { return false };
            let finder = KeyFinder { index, table_columns: columns.iter().map(|(column, _)| *column).collect() };
            let Some(keys) = finder.keys(&conditions.iter().collect::<Vec<_>>()) else { return false };
            let is_list = execution_count <= 1.0 && !keys.iter().flatten().any(Expr::has_subquery);
            let cost = execution_count * statistics.key_count(&keys) * LOOKUP_COST_ROWS;
            let is_cheaper = is_list || cost <= table.0.row_estimate() as f64;
            if is_cheaper {
                *relation = Relation::Lookup { table: table.clone(), columns: std::mem::take(columns), keys };
            }
            is_cheaper
        }
        _ => false,
    }
}

/// Makes a condition with `IN` look up its value for each row of `outer`, if that is cheaper than hashing the subquery. The
/// result is then false instead of NULL, which a filter treats alike.
pub(super) fn use_index_for_membership(condition: &mut Expr, outer: &Relation, statistics: &Statistics) {
    if let ExprKind::Subquery(subquery) = &mut condition.kind
        && let Subquery { input: Relation::Cache { input, .. }, kind: SubqueryKind::Any(test) } = &mut **subquery
        && use_index(input, test.conjuncts(), statistics.rows(outer), statistics)
    {
        let input = Relation::Filter { input: Box::new(input.take()), condition: take(test) };
        **subquery = Subquery { input, kind: SubqueryKind::Exists };
    }
}

struct KeyFinder {
    index: Vec<ColumnId>,
    table_columns: ColumnSet,
}

impl KeyFinder {
    /// Returns the keys of all rows that satisfy the conditions, in the form of [`Relation::Lookup`].
    fn keys(&self, conditions: &[&Expr]) -> Option<Vec<Vec<Expr>>> {
        if let Some(arrays) = self.arrays(conditions) {
            return Some(vec![arrays]);
        }
        conditions.iter().enumerate().find_map(|(position, condition)| {
            let ExprKind::Or(alternatives) = &condition.kind else { return None };
            let others = conditions[..position].iter().chain(&conditions[position + 1..]).copied();
            let with_others = |alternative: &Expr| {
                self.arrays(&alternative.conjuncts().iter().chain(others.clone()).collect::<Vec<_>>())
            };
            alternatives.iter().map(with_others).collect()
        })
    }

    fn arrays(&self, conditions: &[&Expr]) -> Option<Vec<Expr>> {
        let array = |column: &ColumnId| {
            let is_small = |array: &Expr| !array.has_subquery() || node_count(Node::Expr(array)) <= SUBQUERY_NODES_MAX;
            let arrays = conditions.iter().filter_map(|condition| allowed_values(condition, *column));
            arrays
                .filter(|array| is_small(array) && is_independent(array, &self.table_columns))
                .min_by_key(Expr::has_subquery)
        };
        self.index.iter().map(array).collect()
    }
}

/// Returns an array of all values of a column for which a condition can hold.
fn allowed_values(condition: &Expr, column: ColumnId) -> Option<Expr> {
    let array_of =
        |element: &Expr, kind| Expr { kind, data_type: Type::array(element.data_type.clone()), modifier: None };
    match &condition.kind {
        ExprKind::AnyElement { array, element, test } => {
            (test.value_equated_with(column)?.as_column() == Some(*element)).then(|| Expr::clone(array))
        }
        ExprKind::Subquery(subquery) => {
            let SubqueryKind::Any(test) = &subquery.kind else { return None };
            let value = test.conjuncts().iter().find_map(|test| test.value_equated_with(column))?;
            let values = Subquery { input: subquery.input.clone(), kind: SubqueryKind::Array(value.clone()) };
            Some(array_of(value, ExprKind::Subquery(Box::new(values))))
        }
        ExprKind::Or(alternatives) => {
            let values = alternatives.iter().map(|alternative| alternative.value_equated_with(column).cloned());
            let values: Vec<_> = values.collect::<Option<_>>()?;
            Some(array_of(&values.first()?.clone(), ExprKind::Array(values)))
        }
        _ => condition.value_equated_with(column).map(|value| array_of(value, ExprKind::Array(vec![value.clone()]))),
    }
}
