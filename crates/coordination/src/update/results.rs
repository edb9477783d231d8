//! Finds the rows that a sink has received or should have received.
//!
//! Results usually come from the state of the last stateful operator. If that state does not contain them, as for windows, a
//! collector takes the sink's place during the rebuild and stores them.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema};
use weir_types::changelog::Takes;
use weir_types::graph::{
    AggregateFunction, AggregateSpec, Exchange, GroupAggregateSpec, JobGraph, Operator, OperatorSpec, RankFunction,
    RankSpec, RowChanges,
};
use weir_types::ids::OperatorId;
use weir_types::update::{PathGraph, ResultPath};

use super::UpdateInput;
use super::operators::{expressions, find, holds_results, holds_unexpired_results, is_materializer, uid};
use super::shadow::Branch;

/// The maximum number of paths to one sink. Nested unions can have exponentially many.
const PATHS_MAX: usize = 64;

/// Returns whether rows that a sink has received can be replaced or deleted.
pub(super) fn is_correctable(graph: &JobGraph, sink: &Operator) -> bool {
    let OperatorSpec::Sink(spec) = &sink.spec else { return false };
    match spec.connector.takes() {
        Takes::Inserts => false,
        Takes::AllButUpdateBefore => !spec.primary_key.is_empty(),
        Takes::All => spec.connector.has_change_format() || !graph.changelog(sink.id).is_inserts(),
    }
}

pub(super) fn primary_key(sink: &Operator) -> &[usize] {
    match &sink.spec {
        OperatorSpec::Sink(spec) => &spec.primary_key,
        _ => &[],
    }
}

/// Returns whether paths of the old version can give other values than the sink has received.
pub(super) fn is_volatile(input: &UpdateInput<'_>, paths: &[ResultPath]) -> bool {
    let steps = paths.iter().flat_map(|path| &path.steps).filter_map(|step| input.job.graph.operator(*step));
    steps.flat_map(expressions).any(input.is_volatile)
}

/// The operators at which the paths to a sink start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origins {
    /// The last stateful operators, which must hold all of their results.
    Complete,
    /// The last stateful operators, which may have a TTL; see [`super::unexpired`].
    Unexpired,
    /// Like [`Self::Unexpired`], but a path passes a materializer as if it forwarded all rows.
    BeforeMaterializers,
}

impl Origins {
    /// Returns the paths to the rows that the old version has sent to a sink.
    pub(super) fn old_paths(self, input: &UpdateInput<'_>, sink: &Operator) -> Option<Vec<ResultPath>> {
        let paths = self.paths(&input.job.graph, sink)?;
        // Without a key, a retraction must equal its row.
        if primary_key(sink).is_empty() && is_volatile(input, &paths) {
            return None;
        }
        Some(paths.into_iter().map(|path| ResultPath { graph: PathGraph::Previous, ..path }).collect())
    }

    /// Returns the paths to the rows that a sink must hold under the new version.
    pub(super) fn new_paths(self, graph: &JobGraph, sink: &Operator) -> Option<Vec<ResultPath>> {
        // Of several inserts with one key, the sink keeps the last, and state does not tell which that is. For updating
        // results, the planner has added an operator that stores this order.
        let has_values = (1..sink.schema.fields().len()).contains(&primary_key(sink).len());
        if has_values && is_correctable(graph, sink) && graph.changelog(sink.id).is_inserts() {
            return None;
        }
        self.paths(graph, sink)
    }

    /// Returns the paths from state to a sink, or `None` if some of its rows are in no operator's state.
    pub(super) fn paths(self, graph: &JobGraph, sink: &Operator) -> Option<Vec<ResultPath>> {
        let is_origin = if self == Self::Complete { holds_results } else { holds_unexpired_results };
        let mut paths = Vec::new();
        let mut pending: Vec<_> = graph.inputs(sink.id).map(|edge| (edge.from, Vec::new())).collect();
        while let Some((id, mut steps)) = pending.pop() {
            let operator = graph.operator(id)?;
            if matches!(operator.spec, OperatorSpec::Calc(_) | OperatorSpec::Unnest(_)) {
                steps.insert(0, id);
            } else if self != Self::BeforeMaterializers || !is_materializer(operator) {
                if !is_origin(graph, operator) || paths.len() == PATHS_MAX {
                    return None;
                }
                paths.push(ResultPath { graph: PathGraph::Current, origin: id, steps, is_counted: false });
                continue;
            }
            pending.extend(graph.inputs(id).map(|edge| (edge.from, steps.clone())));
        }
        Some(paths)
    }
}

/// Replaces a sink with an operator that keeps the last row of each key, or counts equal rows if there is no key.
pub(super) fn collect(branch: &mut Branch, sink: &Operator) -> Vec<ResultPath> {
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
            emits_early: false,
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
    vec![ResultPath { graph: PathGraph::Previous, origin: sink.id, steps: Vec::new(), is_counted }]
}

/// Returns whether the new version of a sink retracts exactly the rows that the old one has written, provided that every
/// operator for which `is_continued` holds keeps its state. That is so if only the input of such state has changed.
pub fn retracts_old_rows(
    old: &JobGraph,
    new: &JobGraph,
    sink: &Operator,
    is_continued: impl Fn(&Operator) -> bool,
) -> bool {
    let Some(old_sink) = find(old, uid(sink)).filter(|old| old.schema == sink.schema) else { return false };
    let both = Origins::Complete.paths(old, old_sink).zip(Origins::Complete.paths(new, sink));
    let Some((old_paths, new_paths)) = both else { return false };
    have_same_operators((old, &old_paths), (new, &new_paths))
        && new_paths.iter().all(|path| new.operator(path.origin).is_some_and(&is_continued))
}

/// Returns whether the paths of two versions turn equal state into equal rows.
pub(super) fn have_same_operators(
    (old, old_paths): (&JobGraph, &[ResultPath]),
    (new, new_paths): (&JobGraph, &[ResultPath]),
) -> bool {
    let is_same = |old_id: OperatorId, new_id: OperatorId| {
        let both = old.operator(old_id).zip(new.operator(new_id));
        both.is_some_and(|(old, new)| old.spec == new.spec && old.schema == new.schema)
    };
    old_paths.len() == new_paths.len()
        && old_paths.iter().zip(new_paths).all(|(old_path, new_path)| {
            is_same(old_path.origin, new_path.origin)
                && old_path.steps.len() == new_path.steps.len()
                && old_path.steps.iter().zip(&new_path.steps).all(|(old, new)| is_same(*old, *new))
        })
}
