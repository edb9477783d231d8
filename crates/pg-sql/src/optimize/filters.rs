//! Moves conditions towards the tables, and chooses how the rows that satisfy them are found.

use super::access::{self, Choice, PROBE_COST, TableRead};
use super::conditions::{can_fail, conjunction, constant, into_conjuncts, is_independent, take};
use super::cost::{Statistics, node_count};
use super::{joins, limits};
use crate::plan::{ColumnId, ColumnSet, Expr, ExprKind, HashKey, Node, Operand, Relation};

/// The size of the largest expression that replaces a column, and of the largest condition in which it does. Without a
/// limit, a condition could double in each projection.
const SUBSTITUTION_NODES_MAX: usize = 100;

/// Chooses the operators for the rows of a relation that satisfy `conditions`, which are in the order of their evaluation.
pub(super) fn place(relation: &mut Relation, mut conditions: Vec<Expr>, statistics: &Statistics) {
    match relation {
        Relation::Filter { input, condition } => {
            conditions.splice(..0, into_conjuncts(take(condition)));
            *relation = input.take();
            return place(relation, conditions, statistics);
        }
        Relation::Join { .. } => joins::place(relation, &mut conditions, statistics),
        Relation::SetOperation { operands, columns, .. } => {
            let passed = pass(&mut conditions, &|condition| (!condition.has_subquery()).then(|| condition.clone()));
            for operand in operands {
                let renamed = passed.iter().map(|condition| rename(condition, columns, operand)).collect();
                place(&mut operand.input, renamed, statistics);
            }
        }
        _ => {
            let mut passed = pass_to_input(relation, &mut conditions);
            for input in relation.inputs_mut().into_iter().rev() {
                place(input, std::mem::take(&mut passed), statistics);
            }
            limits::bound_sort(relation);
        }
    }
    add_filter(relation, conditions, statistics);
}

/// Removes the conditions that the last input of a relation can apply instead, and returns them in its terms.
fn pass_to_input(relation: &Relation, conditions: &mut Vec<Expr>) -> Vec<Expr> {
    if conditions.is_empty() {
        return Vec::new();
    }
    let mut pass_independent = |columns: ColumnSet| {
        pass(conditions, &|condition| is_independent(condition, &columns).then(|| condition.clone()))
    };
    match relation {
        Relation::Sort { .. } | Relation::With { .. } => pass_independent(ColumnSet::new()),
        Relation::ProjectSet { .. } => pass_independent(relation.defined_columns().into_iter().collect()),
        Relation::Distinct { keys, .. } | Relation::Window { partition: keys, .. } => {
            let mut other_columns = relation.output_columns();
            other_columns.retain(|column| keys.iter().all(|key| key.as_column() != Some(*column)));
            pass_independent(other_columns)
        }
        Relation::Project { columns, .. } => pass(conditions, &|condition| substitute(condition, columns)),
        Relation::Aggregate { keys, grouping_sets, .. } if grouping_sets.iter().all(|set| !set.is_empty()) => {
            let mut other_columns = relation.output_columns();
            for (position, (column, _)) in keys.iter().enumerate() {
                if grouping_sets.iter().all(|set| set.contains(&position)) {
                    other_columns.remove(column);
                }
            }
            pass(conditions, &|condition| {
                substitute(condition, keys).filter(|_| is_independent(condition, &other_columns))
            })
        }
        _ => Vec::new(),
    }
}

/// Removes the conditions that `translate` accepts, and returns its results. A condition that can fail does not overtake
/// one that stays, which might guard it.
fn pass(conditions: &mut Vec<Expr>, translate: &dyn Fn(&Expr) -> Option<Expr>) -> Vec<Expr> {
    let mut passed = Vec::new();
    let mut has_guard = false;
    conditions.retain(|condition| {
        let translated = translate(condition)
            .filter(|translated| !translated.references().is_volatile)
            .filter(|translated| !(has_guard && can_fail(translated)));
        let stays = translated.is_none();
        has_guard |= stays;
        passed.extend(translated.into_iter().flat_map(into_conjuncts));
        stays
    });
    passed
}

/// Replaces columns with their definitions, unless that would repeat much work.
pub(super) fn substitute(condition: &Expr, definitions: &[(ColumnId, Expr)]) -> Option<Expr> {
    let is_small = |expr: &Expr| node_count(Node::Expr(expr)) <= SUBSTITUTION_NODES_MAX;
    let is_condition_small = is_small(condition);
    let mut is_cheap = true;
    let mut result = condition.clone();
    result.rewrite(&mut |expr| {
        if let ExprKind::Column(column) = expr.kind
            && let Some((_, value)) = definitions.iter().find(|(defined, _)| *defined == column)
        {
            is_cheap &= value.as_column().is_some() || (is_condition_small && is_small(value) && !value.has_subquery());
            if is_cheap {
                expr.clone_from(value);
            }
        }
    });
    is_cheap.then_some(result)
}

/// Returns a condition on the `columns` of a set operation in terms of one operand.
fn rename(condition: &Expr, columns: &[ColumnId], operand: &Operand) -> Expr {
    let mut renamed = condition.clone();
    renamed.rewrite(&mut |expr| {
        if let ExprKind::Column(column) = &mut expr.kind
            && let Some(position) = columns.iter().position(|other| other == column)
        {
            *column = operand.columns[position];
        }
    });
    renamed
}

/// Applies conditions to the rows of a relation whose operators have been chosen.
fn add_filter(relation: &mut Relation, mut conditions: Vec<Expr>, statistics: &Statistics) {
    conditions.retain(|condition| constant(condition) != Some(&true.into()));
    if conditions.iter().any(|condition| constant(condition).is_some()) {
        *relation = Relation::Values { columns: relation.output_columns().into_iter().collect(), rows: Vec::new() };
    } else if !conditions.is_empty() {
        choose_access(relation, &mut conditions, statistics);
        for condition in &mut conditions {
            access::use_index_for_membership(condition, relation, statistics);
        }
        relation.wrap(|input| Relation::Filter { input, condition: conjunction(conditions) });
    }
}

/// Chooses an index or a buffer. The number of executions is not known yet, so the choice must suit a large one.
fn choose_access(relation: &mut Relation, conditions: &mut Vec<Expr>, statistics: &Statistics) {
    let columns = relation.output_columns();
    let is_cheaper = |read: &TableRead, choice: &Choice| read.is_cheaper_than_one_read(choice, 1.0);
    if !conditions.iter().any(|condition| is_correlated(condition, &columns)) {
        access::use_index(relation, conditions, statistics, is_cheaper);
    } else if !access::use_index(relation, conditions, statistics, |read, choice| {
        choice.cost <= PROBE_COST && is_cheaper(read, choice)
    }) {
        let fixed: Vec<Expr> =
            conditions.iter().filter(|condition| !is_correlated(condition, &columns)).cloned().collect();
        access::use_index(relation, &fixed, statistics, is_cheaper);
        add_cache(relation, conditions, &columns);
    }
}

fn is_correlated(expr: &Expr, columns: &ColumnSet) -> bool {
    !expr.references().columns.is_subset(columns)
}

/// Buffers a relation that is uncorrelated while its conditions are not, because it is read for each outer row.
fn add_cache(relation: &mut Relation, conditions: &mut Vec<Expr>, columns: &ColumnSet) {
    let is_correlated = |expr: &Expr| is_correlated(expr, columns);
    let references = relation.references();
    let keys = conditions.iter().filter_map(|condition| HashKey::new(condition, columns));
    let keys: Vec<_> = keys
        .filter(|key| is_correlated(&key.probe) && !key.probe.has_subquery() && !key.stored.has_subquery())
        .collect();
    let is_buffered = matches!(relation, Relation::Values { .. } | Relation::CteScan { .. });
    if references.is_volatile || !references.columns.is_empty() || (is_buffered && keys.is_empty()) {
        return;
    }
    let fixed: Vec<_> =
        conditions.extract_if(.., |condition| !is_correlated(condition) && !can_fail(condition)).collect();
    if !fixed.is_empty() {
        relation.wrap(|input| Relation::Filter { input, condition: conjunction(fixed) });
    }
    relation.wrap(|input| Relation::Cache { input, keys });
}
