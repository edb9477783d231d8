//! Gives a dead letter to each past row on which only the new version fails.
//!
//! Such a row fails in a shadow, which sends it to the old version's sink for dead letters. Shadows that can only repeat
//! failures of the old version are not connected. The others learn which old operators have processed their rows, and
//! leave out the rows on which those fail too.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::connector::OptionEffect;
use weir_types::graph::{CallSpec, Edge, FormerStep, JobGraph, Operator, OperatorSpec, Output, SourceSpec};
use weir_types::ids::OperatorId;
use weir_types::migration::JOB_PARAMETERS;
use weir_types::{Error, Result};

use super::operators::{expressions, find, holds_results, is_stateful, uid, upstream};
use super::provenance::Provenance;
use super::shadow::Branch;
use super::sources::scan;
use super::{UpdateInput, obstacle, resync};

/// The operators that write the old version's dead letters, while shadows are added before them.
pub(super) struct DeadLetterWriters {
    operators: Vec<Operator>,
    /// The indexes of the edges that lead to them.
    edges: Vec<usize>,
}

impl DeadLetterWriters {
    /// Removes the operators from the end of a graph. Their edges stay, so that no other edge changes its index.
    pub(super) fn detach(graph: &mut JobGraph) -> Self {
        let ids = graph.dead_letter_operators();
        let edges = graph.edges.iter().enumerate().filter(|(_, edge)| ids.contains(&edge.to));
        let edges = edges.map(|(index, _)| index).collect();
        Self { operators: graph.operators.extract_if(.., |operator| ids.contains(&operator.id)).collect(), edges }
    }

    /// Appends the operators to the combined graph, and connects the shadows that can fail on other rows than before.
    ///
    /// # Errors
    /// If the old version does not write to the table that such a shadow needs.
    pub(super) fn attach(self, combined: &mut JobGraph, input: &UpdateInput<'_>, next: &Branch) -> Result<()> {
        let first = combined.operators.last().map_or(0, |last| last.id.0 + 1);
        let moved = |id: OperatorId| {
            let index = self.operators.iter().position(|operator| operator.id == id);
            index.map_or(id, |index| OperatorId(first + index as u32))
        };
        for index in &self.edges {
            let edge = &mut combined.edges[*index];
            edge.from = moved(edge.from);
            edge.to = moved(edge.to);
        }
        combined
            .operators
            .extend(self.operators.iter().map(|operator| Operator { id: moved(operator.id), ..operator.clone() }));
        // If an operator has two shadows, the second one receives the rows of the first as well.
        for (original, shadow) in next.shadows().collect::<BTreeMap<_, _>>() {
            let Some(edge) = new_failures(input, original) else { continue };
            let sink = input.graph.downstream(edge.to).pop().ok_or_else(|| Error::internal("no dead-letter sink"))?;
            let old_sink = self.operators.iter().find(|old| old.uid == sink.uid);
            let Some(to) = old_sink.and_then(|old| input.job.graph.inputs(old.id).next()) else {
                return Err(obstacle(format!(
                    "{} would miss the past rows on which the new script fails; first add the options for dead letters \
                     in an update that changes nothing else",
                    sink.name
                )));
            };
            combined.edges.push(Edge { from: shadow, to: moved(to.from), ..edge.clone() });
            if let Some(steps) = input.graph.operator(original).and_then(|operator| former_steps(input, operator)) {
                combined.options.set_former_steps(shadow, &steps);
            }
        }
        Ok(())
    }
}

/// Returns the edge for the dead letters of a new operator, if it can fail on a row that the old version has accepted.
pub(super) fn new_failures<'a>(input: &UpdateInput<'a>, id: OperatorId) -> Option<&'a Edge> {
    let edge = input.graph.outputs(id).find(|edge| edge.output == Output::DeadLetters)?;
    // The new copy of a resync can have rows that the old version has never seen.
    if resync::copied_origins(input, id).contains(&true) {
        return Some(edge);
    }
    let operator = input.graph.operator(id)?;
    let old_graph = &input.job.graph;
    let own = Lineage::of(input, input.graph, operator);
    let covers = |old: &Operator| has_seen_all_rows(input, old) && own.is_within(&Lineage::of(input, old_graph, old));
    let can_fail_anew = match &operator.spec {
        // The rows of a rebuild do not reach the sink's destination.
        OperatorSpec::Sink(_) => false,
        OperatorSpec::Source(new) => find(old_graph, uid(operator))
            .is_none_or(|old| !(scan(old).is_some_and(|old| decodes_within(new, old)) && covers(old))),
        _ if computations(input, input.graph, operator).is_empty() => false,
        OperatorSpec::Call(spec) if are_calls_unchanged(input, operator, spec) => false,
        _ => {
            let feeders = upstream(input.graph, id, is_stateful);
            feeders.iter().any(|feeder| is_stateful(feeder) && input.has_other_results(uid(feeder)))
                || !old_graph.operators.iter().any(covers)
        }
    };
    can_fail_anew.then_some(edge)
}

/// Returns the old operators that have processed all of these rows, with the rows that they have received.
fn former_operators<'a>(input: &UpdateInput<'a>, rows: &Provenance) -> Vec<(&'a Operator, Provenance)> {
    let graph = &input.job.graph;
    let described = graph.operators.iter().filter_map(|old| Some((old, Provenance::of_input(input, graph, old)?)));
    described.filter(|(old, old_rows)| rows.is_within(old_rows) && has_seen_all_rows(input, old)).collect()
}

/// Returns the steps with which the shadow of a source or a calc recognises the rows that have a dead letter.
fn former_steps(input: &UpdateInput<'_>, operator: &Operator) -> Option<Vec<FormerStep>> {
    if resync::copied_origins(input, operator.id).contains(&true) {
        return None;
    }
    if is_first_to_fail_on_results(input, operator) {
        return Some(Vec::new());
    }
    let is_step = |operator: &Operator| matches!(operator.spec, OperatorSpec::Source(_) | OperatorSpec::Calc(_));
    let rows = Provenance::of_input(input, input.graph, operator).filter(|_| is_step(operator))?;
    let former = former_operators(input, &rows).into_iter().filter(|(old, _)| is_step(old));
    let step = |(old, old_rows): (&Operator, Provenance)| FormerStep {
        operator: old.id,
        columns: old_rows.shared_columns(&rows),
        has_same_event_time: has_same_event_time(input, operator, old),
    };
    let steps: Vec<FormerStep> = former.map(step).collect();
    let is_origin_known = find(&input.job.graph, &rows.origin).is_none_or(|old| has_seen_all_rows(input, old));
    is_origin_known.then_some(steps)
}

/// Returns whether a calc receives only the results of state, and the old version computes nothing from any results.
fn is_first_to_fail_on_results(input: &UpdateInput<'_>, operator: &Operator) -> bool {
    let graph = &input.job.graph;
    let dead_letter_operators = graph.dead_letter_operators();
    let computes_from_results = |old: &Operator| {
        !dead_letter_operators.contains(&old.id)
            && !computations(input, graph, old).is_empty()
            && upstream(graph, old.id, is_stateful).into_iter().any(is_stateful)
    };
    matches!(operator.spec, OperatorSpec::Calc(_))
        && upstream(input.graph, operator.id, is_stateful).into_iter().all(|feeder| scan(feeder).is_none())
        && !graph.operators.iter().any(computes_from_results)
}

fn has_same_event_time(input: &UpdateInput<'_>, new: &Operator, old: &Operator) -> bool {
    let timed = |graph: &JobGraph, source: &Operator| {
        let column = scan(source)?.watermark.as_ref()?.column;
        Some((Provenance::of_output(input, graph, source)?, column))
    };
    let Some(((new, new_time), (old, old_time))) = timed(input.graph, new).zip(timed(&input.job.graph, old)) else {
        return false;
    };
    new.is_within(&old) && new.column(new_time) == old.column(old_time)
}

/// Returns whether the old version has made all of these calls, with the same arguments.
fn are_calls_unchanged(input: &UpdateInput<'_>, operator: &Operator, spec: &CallSpec) -> bool {
    let [old, new] = [&input.job.graph, input.graph].map(|graph| graph.options.other.get(JOB_PARAMETERS));
    let Some(rows) = Provenance::of_input(input, input.graph, operator).filter(|_| old == new) else { return false };
    let mut former_calls = Vec::new();
    for (old, old_rows) in former_operators(input, &rows) {
        if let OperatorSpec::Call(old) = &old.spec {
            former_calls.extend(old_rows.calls(&input.job.graph, old));
        }
    }
    rows.calls(input.graph, spec).iter().all(|call| former_calls.contains(call))
}

/// Returns whether an old operator has been applied to all past rows. An edit can have added it later, if it is
/// connected to no state or has left results partial.
fn has_seen_all_rows(input: &UpdateInput<'_>, old: &Operator) -> bool {
    let graph = &input.job.graph;
    let is_first_version = input.job.versions.history.past.is_empty() && input.job.restore.is_none();
    let is_exact = is_stateful(old)
        || graph.downstream(old.id).into_iter().any(is_stateful)
        || upstream(graph, old.id, is_stateful).into_iter().any(|feeder| holds_results(graph, feeder));
    is_first_version || (is_exact && input.output.partial.is_empty())
}

/// Returns whether every record that `new` cannot decode is malformed for `old` too.
fn decodes_within(new: &SourceSpec, old: &SourceSpec) -> bool {
    let options = |spec: &SourceSpec| {
        let options = spec.connector.options_affecting(&[OptionEffect::Rows, OptionEffect::Key]);
        options.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect::<Vec<_>>()
    };
    new.scan_schema.fields().iter().all(|field| old.scan_schema.fields().iter().any(|known| known == field))
        && options(new) == options(old)
}

/// The steps that a row passes from the nearest tables or state up to and including an operator.
#[derive(Default)]
struct Lineage {
    origins: BTreeSet<String>,
    filters: BTreeSet<String>,
    computations: BTreeSet<String>,
}

impl Lineage {
    fn of(input: &UpdateInput<'_>, graph: &JobGraph, last: &Operator) -> Self {
        let mut lineage = Self::default();
        for operator in upstream(graph, last.id, is_stateful).into_iter().chain([last]) {
            lineage.origins.extend(operator.uid.clone().filter(|_| is_stateful(operator) || scan(operator).is_some()));
            lineage.computations.extend(computations(input, graph, operator));
            let predicate = match &operator.spec {
                OperatorSpec::Calc(calc) => calc.predicate.as_ref(),
                OperatorSpec::Source(source) => source.calc.as_ref().and_then(|calc| calc.predicate.as_ref()),
                _ => None,
            };
            lineage.filters.extend(predicate.map(|predicate| predicate.text.clone()));
        }
        lineage
    }

    /// Returns whether `other` evaluates all of these computations, for at least the same rows.
    fn is_within(&self, other: &Self) -> bool {
        self.origins == other.origins
            && other.filters.is_subset(&self.filters)
            && self.computations.is_subset(&other.computations)
    }
}

/// Describes the expressions and calls of an operator that can fail.
fn computations(input: &UpdateInput<'_>, graph: &JobGraph, operator: &Operator) -> Vec<String> {
    let computed = expressions(operator).into_iter().filter(|expr| (input.column_name)(expr).is_none());
    let mut computations: Vec<String> = computed.map(|expr| expr.text.clone()).collect();
    if let OperatorSpec::Call(spec) = &operator.spec {
        let parameters = graph.options.other.get(JOB_PARAMETERS);
        let schema = graph.input_schema(operator.id, 0);
        for call in &spec.calls {
            let arguments = call.arguments.iter().filter_map(|column| Some(schema?.fields().get(*column)?.name()));
            let function = graph.function(call.function).ok();
            computations.push(format!("{function:?} {:?} {parameters:?}", arguments.collect::<Vec<_>>()));
        }
    }
    computations
}
