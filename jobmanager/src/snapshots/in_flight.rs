//! Assigns the in-flight rows of an unaligned checkpoint to the edges of the job that restores it.
//!
//! These rows are intermediate results, so they need an edge on which they have the same meaning. Dropping them is never
//! allowed: the state before them would no longer agree with the state after them, and later retractions would corrupt
//! results.

mod edges;

use std::collections::{BTreeMap, BTreeSet};

use weir_state::in_flight::table_name;
use weir_state::manifest::Manifest;
use weir_types::graph::{JobGraph, JobOptions, OperatorSpec};
use weir_types::migration::PlanComparison;
use weir_types::snapshot::OperatorSnapshot;
use weir_types::spelling::{agreeing, plural};
use weir_types::{Code, Error, Result};

use super::migrations::read_plan;
use super::storage::graph_hash;

/// Returns the graph hash for the manifest of a snapshot that consists of `parts`.
pub(super) fn manifest_hash(graph: &JobGraph, parts: &[OperatorSnapshot]) -> String {
    if parts.iter().any(OperatorSnapshot::is_in_flight) { plan_hash(graph) } else { graph_hash(graph) }
}

/// Returns the reason why the snapshot's in-flight rows cannot be restored into `graph`, if there is one.
pub(super) fn refusal(manifest: &Manifest, graph: &JobGraph, comparison: Option<&PlanComparison>) -> Option<Error> {
    manifest.in_flight()?;
    // An operator without state would accept a replaced column, but the rows in flight still have the old one.
    let mut operators = comparison.into_iter().flat_map(|comparison| &comparison.operators);
    match operators.find(|operator| !operator.replaced_columns.is_empty()) {
        Some(operator) => Some(mismatch(manifest, &format!("the columns of {} have changed", operator.name))),
        None => renamed_tables(manifest, graph).err(),
    }
}

/// Renames the tables of in-flight rows in another job's snapshot after the edges of `graph`.
///
/// # Errors
/// `FAILED_PRECONDITION` if `graph` has no edge for some of the rows.
pub(crate) fn reassign(manifest: &mut Manifest, graph: &JobGraph) -> Result<()> {
    let renamed = renamed_tables(manifest, graph)?;
    for file in manifest.operators.iter_mut().filter(|part| part.is_in_flight()).flat_map(|part| &mut part.files) {
        if let Some(table) = renamed.get(&file.table) {
            file.table.clone_from(table);
        }
    }
    Ok(())
}

/// Returns the new name of each table of in-flight rows, or no names if the plan is unchanged.
fn renamed_tables(manifest: &Manifest, graph: &JobGraph) -> Result<BTreeMap<String, String>> {
    let mut renamed = BTreeMap::new();
    if manifest.in_flight().is_none() || manifest.graph_hash == plan_hash(graph) {
        return Ok(renamed);
    }
    let files = manifest.operators.iter().filter(|part| part.is_in_flight()).flat_map(|part| &part.files);
    let mut stored: BTreeSet<&str> = files.map(|file| file.table.as_str()).collect();
    let old = read_plan(manifest).ok_or_else(|| mismatch(manifest, "it does not record its plan"))?;
    let mut matcher = edges::EdgeMatcher::new(&old, graph);
    for (number, edge) in (0..).zip(&old.edges) {
        let table = table_name(number);
        if stored.remove(table.as_str()) {
            let receiver = old.operator(edge.to).map_or("an operator", |operator| operator.name.as_str());
            let changed = || mismatch(manifest, &format!("the plan has changed at the input of {receiver}"));
            renamed.insert(table, table_name(matcher.take_counterpart(edge).ok_or_else(changed)?));
        }
    }
    if stored.is_empty() { Ok(renamed) } else { Err(mismatch(manifest, "its plan lacks some of their edges")) }
}

fn mismatch(manifest: &Manifest, reason: &str) -> Error {
    let rows = manifest.in_flight().map_or(0, |in_flight| in_flight.rows);
    let message = format!("unaligned checkpoint {} cannot be restored into a different plan", manifest.snapshot);
    Error::new(Code::FailedPrecondition, message)
        .with_detail(format!(
            "it holds {} that {} in flight between operators, and {reason}",
            plural(rows, "row"),
            agreeing(rows, "was", "were")
        ))
        .with_hint(
            "Restore it with the original script, or change only the filter or expression that fails. Make the other \
             changes afterwards with `weir update`.",
        )
}

fn plan_hash(graph: &JobGraph) -> String {
    graph_hash(&without_options(graph))
}

/// Returns a graph without the job's name, its options and the options of its tables. Dead letters are never stored
/// in flight, so their operators are removed too.
fn without_options(graph: &JobGraph) -> JobGraph {
    let mut plan = JobGraph { name: String::new(), options: JobOptions::default(), ..graph.clone() };
    plan.remove_dead_letter_operators();
    for operator in &mut plan.operators {
        match &mut operator.spec {
            OperatorSpec::Source(source) => source.connector.options.clear(),
            OperatorSpec::LookupJoin(join) => join.table.connector.options.clear(),
            OperatorSpec::Sink(sink) => sink.connector.options.clear(),
            _ => {}
        }
    }
    plan
}
