//! Decides which sinks receive a correction at the switch, and where their old and new results come from.
//!
//! Results usually come from the state of the last stateful operator. If that state does not contain them, as for windows, a
//! collector takes the sink's place during the rebuild and stores them.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema};
use weir_types::Result;
use weir_types::changelog::Takes;
use weir_types::graph::{
    AggregateFunction, AggregateSpec, Exchange, GroupAggregateSpec, JobGraph, Operator, OperatorSpec, RankFunction,
    RankSpec, RowChanges,
};
use weir_types::update::{ResultPath, ShadowRole, SinkCorrection, UpdateRecipe};

use super::operators::{expressions, find, holds_results, is_timed, sinks_of_table, uid, upstream};
use super::shadow::Branch;
use super::{UpdateInput, appends, obstacle};

/// The maximum number of paths to one sink. Nested unions can have exponentially many.
const PATHS_MAX: usize = 64;

/// Returns whether rows that a sink has received can be replaced or deleted.
fn is_correctable(graph: &JobGraph, sink: &Operator) -> bool {
    let OperatorSpec::Sink(spec) = &sink.spec else { return false };
    match spec.connector.takes() {
        Takes::Inserts => false,
        Takes::AllButUpdateBefore => !spec.primary_key.is_empty(),
        Takes::All => spec.connector.has_change_format() || !graph.changelog(sink.id).is_inserts(),
    }
}

fn primary_key(sink: &Operator) -> &[usize] {
    match &sink.spec {
        OperatorSpec::Sink(spec) => &spec.primary_key,
        _ => &[],
    }
}

/// Plans the correction of a sink whose results change, or the first contents of a new one.
pub(super) fn correction(
    input: &UpdateInput<'_>,
    sink: &Operator,
    next: &mut Branch,
    past: &mut Branch,
) -> Result<Option<SinkCorrection>> {
    if matches!(&sink.spec, OperatorSpec::Sink(spec) if spec.connector.kind.as_str() == "blackhole") {
        return Ok(None);
    }
    let old_graph = &input.job.graph;
    let mut correction = SinkCorrection { sink: sink.id, old_columns: Vec::new(), old: Vec::new(), new: Vec::new() };
    if let Some(old) = find(old_graph, uid(sink)) {
        correction.old_columns = old_columns(old, sink);
        if !is_correctable(old_graph, old) && !is_correctable(input.graph, sink) {
            return appends::check(input, old, sink).map(|()| None);
        }
        let key = primary_key(sink).iter().map(|column| correction.old_columns[*column]);
        let takes_inserts = matches!(&sink.spec, OperatorSpec::Sink(spec) if spec.connector.takes() == Takes::Inserts);
        if takes_inserts || !key.eq(primary_key(old).iter().copied().map(Some)) {
            return Err(obstacle(format!(
                "{} has another primary key or changelog mode, so its old rows cannot be replaced",
                sink.name
            )));
        }
        // The first remaining statement of a table retracts the results of the removed ones.
        let (remaining, mut replaced): (Vec<_>, Vec<_>) =
            sinks_of_table(old_graph, old).partition(|sibling| find(input.graph, uid(sibling)).is_some());
        if remaining.first().is_some_and(|first| first.id != old.id) {
            replaced.clear();
        }
        let compared = input.comparison.operator(uid(sink));
        if replaced.is_empty() && compared.is_some_and(|compared| compared.changed_results.is_none()) {
            return Ok(None);
        }
        for old in replaced.into_iter().chain([old]) {
            correction.old.extend(old_paths(input, old).unwrap_or_else(|| collect(past, old)));
        }
    }
    correction.new = paths(input.graph, sink).unwrap_or_else(|| collect(next, sink));
    Ok(Some(correction))
}

/// Merges the corrections of the statements that write one table, because a row can move from one statement to another.
pub(super) fn merge_by_table(graph: &JobGraph, corrections: Vec<SinkCorrection>) -> Vec<SinkCorrection> {
    let mut merged: Vec<SinkCorrection> = Vec::new();
    for correction in corrections {
        let Some(sink) = graph.operator(correction.sink) else { continue };
        let is_sibling = |id| sinks_of_table(graph, sink).any(|other| other.id == id && other.spec == sink.spec);
        match merged.iter_mut().find(|first| !first.old.is_empty() && is_sibling(first.sink)) {
            Some(first) => {
                first.old.extend(correction.old);
                first.new.extend(correction.new);
            }
            None => merged.push(correction),
        }
    }
    merged
}

/// Handles a sink without a correction when shadows replace the operators that have fed it.
pub(super) fn keep_consistent(input: &UpdateInput<'_>, sink: &Operator, recipe: &mut UpdateRecipe) {
    let old_graph = &input.job.graph;
    let Some(old_sink) = find(old_graph, uid(sink)) else { return };
    // The shadows may have broken ties differently.
    if is_correctable(input.graph, sink)
        && let Some(old) = old_paths(input, old_sink)
        && let Some(new) = paths(input.graph, sink)
    {
        recipe.corrections.push(SinkCorrection { sink: sink.id, old_columns: old_columns(old_sink, sink), old, new });
    }
}

/// Makes sure that both versions have emitted the same windows to a sink at the switch.
pub(super) fn align_event_time(input: &UpdateInput<'_>, sink: &Operator, recipe: &mut UpdateRecipe) -> Result<()> {
    let old_graph = &input.job.graph;
    let Some(old_sink) = find(old_graph, uid(sink)) else { return Ok(()) };
    let old = upstream(old_graph, old_sink.id, |_| false);
    let new = upstream(input.graph, sink.id, |_| false);
    let old_timed: Vec<_> =
        old.iter().filter(|operator| is_timed(operator)).map(|operator| uid(operator).to_owned()).collect();
    let new_timed: Vec<_> =
        new.iter().filter(|operator| is_timed(operator)).map(|operator| ShadowRole::Next.uid(uid(operator))).collect();
    if old_timed.is_empty() || new_timed.is_empty() {
        return Ok(());
    }
    let clocks = |operators: &[&Operator]| -> BTreeMap<String, String> {
        let clock = |operator: &&Operator| match &operator.spec {
            OperatorSpec::Source(source) => {
                Some((uid(operator).to_owned(), source.watermark.as_ref()?.expr.text.clone()))
            }
            _ => None,
        };
        operators.iter().filter_map(clock).collect()
    };
    if clocks(&old) == clocks(&new) {
        recipe.event_times.push([old_timed, new_timed]);
    } else if recipe.corrections.iter().all(|correction| correction.sink != sink.id) {
        return Err(obstacle(format!("{} depends on other watermarks, so it would miss or repeat rows", sink.name)));
    }
    Ok(())
}

fn old_columns(old: &Operator, new: &Operator) -> Vec<Option<usize>> {
    new.schema.fields().iter().map(|field| old.schema.index_of(field.name()).ok()).collect()
}

fn old_paths(input: &UpdateInput<'_>, sink: &Operator) -> Option<Vec<ResultPath>> {
    let graph = &input.job.graph;
    let paths = paths(graph, sink)?;
    let steps = paths.iter().flat_map(|path| &path.steps).filter_map(|step| graph.operator(*step));
    // Without a key, a retraction must equal its row.
    if primary_key(sink).is_empty() && steps.flat_map(expressions).any(input.is_volatile) {
        return None;
    }
    Some(paths.into_iter().map(|path| ResultPath { is_previous: true, ..path }).collect())
}

/// Returns the paths from state to a sink, or `None` if some of its rows are in no operator's state.
fn paths(graph: &JobGraph, sink: &Operator) -> Option<Vec<ResultPath>> {
    let mut paths = Vec::new();
    let mut pending: Vec<_> = graph.inputs(sink.id).map(|edge| (edge.from, Vec::new())).collect();
    while let Some((id, mut steps)) = pending.pop() {
        let operator = graph.operator(id)?;
        if matches!(operator.spec, OperatorSpec::Calc(_) | OperatorSpec::Unnest(_)) {
            steps.insert(0, id);
            pending.extend(graph.inputs(id).map(|edge| (edge.from, steps.clone())));
        } else if holds_results(graph, operator) && paths.len() < PATHS_MAX {
            paths.push(ResultPath { is_previous: false, origin: id, steps, is_counted: false });
        } else {
            return None;
        }
    }
    Some(paths)
}

/// Replaces a sink with an operator that keeps the last row of each key, or counts equal rows if there is no key.
fn collect(branch: &mut Branch, sink: &Operator) -> Vec<ResultPath> {
    let retracting = !branch.graph.changelog(sink.id).is_inserts();
    let is_counted = primary_key(sink).is_empty() || !is_correctable(&branch.graph, sink);
    let input = Arc::clone(branch.graph.input_schema(sink.id, 0).unwrap_or(&sink.schema));
    let keys: Vec<usize> = if is_counted { (0..input.fields().len()).collect() } else { primary_key(sink).to_vec() };
    for edge in branch.graph.edges.iter_mut().filter(|edge| edge.to == sink.id) {
        edge.exchange = Exchange::Hash { keys: keys.clone() };
    }
    let mut fields: Vec<Field> = input.fields().iter().map(|field| Field::clone(field).with_nullable(true)).collect();
    let spec = if is_counted {
        fields.push(Field::new("$count", DataType::Int64, false));
        let count = AggregateSpec { function: AggregateFunction::Count, argument: None, distinct: false, filter: None };
        OperatorSpec::GroupAggregate(GroupAggregateSpec {
            keys,
            aggregates: vec![count],
            retracting,
            update_before: false,
            window_end: None,
            combined: false,
        })
    } else {
        OperatorSpec::Rank(RankSpec {
            function: RankFunction::RowNumber,
            input: if retracting { RowChanges::Upserts(keys.clone()) } else { RowChanges::Inserts },
            keys,
            order: Vec::new(),
            newest_first: true,
            from: 1,
            to: Some(1),
            rank_column: false,
            window_end: None,
            update_before: false,
            at_end: false,
        })
    };
    if let Some(operator) = branch.graph.operators.iter_mut().find(|operator| operator.id == sink.id) {
        operator.name = format!("Results for {}", sink.name);
        operator.spec = spec;
        operator.schema = Arc::new(Schema::new(fields));
    }
    branch.graph.options.state_ttls.insert(uid(sink).to_owned(), 0);
    branch.rebuilt.insert(sink.id);
    branch.collectors.insert(sink.id);
    vec![ResultPath { is_previous: true, origin: sink.id, steps: Vec::new(), is_counted }]
}
