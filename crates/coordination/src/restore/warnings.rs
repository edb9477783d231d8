//! Warns about accepted restores whose results differ from those of running the new query from the start.

use std::collections::BTreeSet;

use weir_types::graph::{JobGraph, Operator, OperatorSpec, Output};
use weir_types::ids::OperatorId;
use weir_types::migration::{OperatorComparison, StateVerdict};
use weir_types::restore::{ColumnChange, OperatorPlan, OperatorStart};

use super::SnapshotContents;

/// An update of the restored job would not help, because it takes that job's state to be complete.
const REBUILD_ADVICE: &str = "to rebuild it, restore the old script and run `weir update`";

/// Returns the warnings for all operators, in the order of the job graph.
pub(super) fn of_job(held: &SnapshotContents, graph: &JobGraph, plans: &[OperatorPlan]) -> Vec<String> {
    let mut warnings = Vec::new();
    // The operators whose output does not start at the beginning of the input.
    let mut resumed: BTreeSet<OperatorId> = BTreeSet::new();
    for operator in &graph.operators {
        let plan = plans.iter().find(|plan| operator.uid.as_ref() == Some(&plan.uid));
        let has_resumed_input =
            graph.inputs(operator.id).any(|edge| edge.output != Output::DeadLetters && resumed.contains(&edge.from));
        if has_resumed_input || plan.is_some_and(|plan| plan.start == OperatorStart::Restored) {
            resumed.insert(operator.id);
        }
        let Some(plan) = plan else { continue };
        if matches!(operator.spec, OperatorSpec::Source(_) | OperatorSpec::Sink(_)) {
            continue;
        }
        match held.comparison.as_ref().and_then(|comparison| comparison.operator(&plan.uid)) {
            Some(compared) if has_resumed_input => warnings.extend(of_compared(compared, plan)),
            None if plan.start == OperatorStart::Restored => warnings.extend(unverified_renames(operator, plan)),
            None if has_resumed_input && !held.names.contains_key(&plan.uid) => warnings.push(empty_state(plan)),
            _ => {}
        }
    }
    // A warning about an operator already implies that its sinks differ.
    if warnings.is_empty() {
        let operators = graph.operators.iter().filter(|operator| resumed.contains(&operator.id));
        warnings.extend(operators.filter_map(|operator| uncorrected_sink(held, graph, operator)));
    }
    warnings
}

fn uncorrected_sink(held: &SnapshotContents, graph: &JobGraph, sink: &Operator) -> Option<String> {
    let compared = held.comparison.as_ref()?.operator(sink.uid.as_ref()?)?;
    let reason = compared.changed_results.as_ref()?;
    let is_continued = matches!(sink.spec, OperatorSpec::Sink(_)) && compared.from.is_some();
    (is_continued && !graph.changelog(sink.id).is_inserts()).then(|| {
        format!("{} keeps its earlier rows, although {reason}; an edit by `weir update` would correct them", sink.name)
    })
}

fn of_compared(compared: &OperatorComparison, plan: &OperatorPlan) -> Option<String> {
    let name = &plan.name;
    let is_compatible = plan.tables.iter().flat_map(|table| &table.changes).all(ColumnChange::is_compatible);
    match &compared.state {
        StateVerdict::Rebuilt { .. } if plan.start == OperatorStart::Empty => Some(empty_state(plan)),
        StateVerdict::Rebuilt { reason } => is_compatible
            .then(|| format!("{name} keeps the state of the old query, although {reason}; {REBUILD_ADVICE}")),
        StateVerdict::Kept | StateVerdict::Migrated { .. } | StateVerdict::Partial { .. } => compared.changed_results.as_ref().map(|reason| {
            format!(
                "{name} does not correct its earlier results, although {reason}; an edit by `weir update` would correct updating sinks"
            )
        }),
    }
}

fn empty_state(plan: &OperatorPlan) -> String {
    format!(
        "{} starts with empty state, so its results omit the rows that were read before the snapshot; \
         {REBUILD_ADVICE}",
        plan.name
    )
}

/// Without a plan in the snapshot, a renamed column of a stored row cannot be distinguished from a replaced one.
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
