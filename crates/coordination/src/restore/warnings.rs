//! Warns about accepted restores whose results differ from those of running the new query from the start.

use std::collections::BTreeSet;

use weir_types::graph::{JobGraph, Operator, OperatorSpec};
use weir_types::ids::OperatorId;
use weir_types::lineage::StateLineage;
use weir_types::restore::{ColumnChange, OperatorPlan, OperatorStart};

use super::SnapshotContents;

/// Returns the warnings for all operators, in the order of the job graph.
pub(super) fn of_job(held: &SnapshotContents, graph: &JobGraph, plans: &[OperatorPlan]) -> Vec<String> {
    let mut warnings = Vec::new();
    // The operators whose output does not start at the beginning of the input.
    let mut resumed: BTreeSet<OperatorId> = BTreeSet::new();
    for operator in &graph.operators {
        let plan = plans.iter().find(|plan| operator.uid.as_ref() == Some(&plan.uid));
        let has_resumed_input = graph.edges.iter().any(|edge| edge.to == operator.id && resumed.contains(&edge.from));
        if has_resumed_input || plan.is_some_and(|plan| plan.start == OperatorStart::Restored) {
            resumed.insert(operator.id);
        }
        let Some(plan) = plan else { continue };
        let Some(new) = graph.options.state_lineage.get(&plan.uid) else { continue };
        match (held.lineage.get(&plan.uid), plan.start) {
            (Some(old), _) => warnings.extend(changed_filters(plan, old, new)),
            (None, OperatorStart::Restored) => warnings.extend(unverified_renames(operator, plan)),
            (None, _) if has_resumed_input && !held.names.contains_key(&plan.uid) => warnings.push(format!(
                "{} starts with empty state, so its results omit the rows that were read before the snapshot",
                plan.name
            )),
            (None, _) => {}
        }
    }
    warnings
}

fn changed_filters(plan: &OperatorPlan, old: &StateLineage, new: &StateLineage) -> Vec<String> {
    let name = &plan.name;
    let has_rows = plan.tables.iter().any(|table| table.rows > 0);
    let added = new.filters.iter().filter(|(id, _)| has_rows && !old.filters.contains_key(*id));
    let added = added.map(|(_, sql)| {
        format!(
            "the new condition {sql} is not applied to the state of {name}, so results can include rows that fail it"
        )
    });
    let removed = old.filters.iter().filter(|(id, _)| !new.filters.contains_key(*id));
    let removed =
        removed.map(|(_, sql)| format!("the state of {name} lacks the rows that the former condition {sql} rejected"));
    added.chain(removed).collect()
}

/// Without lineage in the snapshot, a renamed column of a stored row cannot be distinguished from a replaced one.
fn unverified_renames(operator: &Operator, plan: &OperatorPlan) -> Vec<String> {
    if !matches!(operator.spec, OperatorSpec::Rank(_) | OperatorSpec::Over(_) | OperatorSpec::Pattern(_)) {
        return Vec::new();
    }
    let warning = |change: &ColumnChange| match change {
        ColumnChange::Renamed { from, to } => Some(format!(
            "{} restores the values of {from} as {to}; the snapshot is from an earlier release, so Weir cannot check \
             that both are the same column",
            plan.name
        )),
        _ => None,
    };
    plan.tables.iter().flat_map(|table| &table.changes).filter_map(warning).collect()
}
