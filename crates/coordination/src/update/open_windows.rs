//! Decides how much input a replay may skip because it belongs only to windows that the old version has closed.
//!
//! With a constant watermark delay, a split's watermark bounds the event times of all records before its position. A
//! replay from that position also starts with that watermark, so the same rows are late.
//!
//! Invariant: every window that lacks a skipped row closes before the switch, while the new version has no sinks.

use std::collections::BTreeMap;

use weir_types::graph::{JobGraph, Operator, OperatorSpec, Output, TimeBounds, WindowColumn, WindowSpec};
use weir_types::ids::OperatorId;
use weir_types::snapshot::SplitPosition;
use weir_types::update::{ShadowRole, UpdateRecipe};

use super::UpdateInput;
use super::operators::{is_stateful, uid, upstream};
use super::time_index::has_same_clock;

/// The windows that a replayed source feeds, if it feeds no other state.
pub(super) struct OpenWindows<'g> {
    graph: &'g JobGraph,
    source: OperatorId,
    consumers: Vec<&'g Operator>,
    delay_ms: i64,
    /// The event time that the old version has reached.
    closed_ms: i64,
}

impl<'g> OpenWindows<'g> {
    /// Examines a shadow source of the combined graph. Returns `None` if it must replay all input.
    pub(super) fn of(
        input: &UpdateInput<'_>,
        graph: &'g JobGraph,
        recipe: &UpdateRecipe,
        source: &Operator,
    ) -> Option<Self> {
        let OperatorSpec::Source(spec) = &source.spec else { return None };
        let (role, original) = ShadowRole::parse(uid(source))?;
        if role != ShadowRole::Replay || !has_same_clock(input, original) {
            return None;
        }
        let consumers = graph.downstream(source.id);
        let mut closed_ms = i64::MAX;
        for consumer in consumers.iter().filter(|consumer| is_stateful(consumer)) {
            // Other timed operators can hold back the watermark, and so keep a window open for longer.
            let feeders = upstream(graph, consumer.id, |_| false).into_iter().filter(|feeder| feeder.spec.is_timed());
            if !feeders.chain([*consumer]).all(|operator| has_known_windows(input, graph, operator)) {
                return None;
            }
            let [old, _] = recipe.event_times.iter().find(|[_, new]| new.iter().any(|new| new == uid(consumer)))?;
            for old in old {
                closed_ms = closed_ms.min(input.time_index.event_time_ms(old).unwrap_or(i64::MIN));
            }
        }
        let delay_ms = spec.watermark.as_ref()?.constant_delay_ms?.max(1);
        Some(Self { graph, source: source.id, consumers, delay_ms, closed_ms })
    }

    /// Returns whether no record before `position` can belong to an open window.
    pub(super) fn can_start_at(&self, position: &SplitPosition) -> bool {
        // For each operator, the greatest event time of a result that the skipped records affect.
        let mut affected = BTreeMap::from([(self.source, position.watermark_ms.saturating_add(self.delay_ms))]);
        for consumer in &self.consumers {
            let inputs = self.graph.inputs(consumer.id).filter_map(|edge| affected.get(&edge.from).copied());
            let mut time = inputs.max().unwrap_or(i64::MAX);
            if let OperatorSpec::WindowAggregate(spec) = &consumer.spec {
                time = last_instant(spec.window, time).unwrap_or(i64::MAX);
            }
            affected.insert(consumer.id, time);
        }
        affected.values().all(|time| *time <= self.closed_ms)
    }
}

/// Returns an upper bound for the last instant of any window that contains `time`.
fn last_instant(window: WindowSpec, time: i64) -> Option<i64> {
    let (slice_ms, offset_ms) = window.slices_ms()?;
    let (period_ms, size_ms) = match window {
        WindowSpec::Tumble { size_ms, .. } | WindowSpec::Cumulate { size_ms, .. } => (size_ms, size_ms),
        WindowSpec::Hop { size_ms, .. } => (slice_ms, size_ms),
        WindowSpec::Session { .. } => return None,
    };
    let start = time.checked_sub(time.checked_sub(offset_ms)?.checked_rem_euclid(period_ms)?)?;
    start.checked_add(size_ms)?.checked_sub(1)
}

/// Returns whether an operator aggregates fixed windows, or groups the results of such an aggregation by window.
fn has_known_windows(input: &UpdateInput<'_>, graph: &JobGraph, operator: &Operator) -> bool {
    let is_end = |side, column| is_window_end(input, graph, operator.id, side, column) == Some(true);
    match &operator.spec {
        OperatorSpec::WindowAggregate(spec) => spec.window.slices_ms().is_some(),
        OperatorSpec::GroupAggregate(spec) => {
            spec.window_end.and_then(|key| spec.keys.get(key)).is_some_and(|column| is_end(0, *column))
        }
        OperatorSpec::Rank(spec) => spec.window_end.is_some_and(|column| is_end(0, column)),
        OperatorSpec::Join(spec) => {
            matches!(spec.bounds, Some(TimeBounds::Window { ends }) if is_end(0, ends[0]) && is_end(1, ends[1]))
        }
        _ => false,
    }
}

/// Returns whether an input column is the window end of a window aggregation, or `None` if it cannot be traced.
fn is_window_end(
    input: &UpdateInput<'_>,
    graph: &JobGraph,
    mut id: OperatorId,
    mut side: usize,
    mut column: usize,
) -> Option<bool> {
    loop {
        let edges: Vec<_> = graph.inputs(id).filter(|edge| edge.input == side).collect();
        let [edge] = edges.as_slice() else { return None };
        id = edge.from;
        side = 0;
        column = match &graph.operator(id)?.spec {
            OperatorSpec::WindowAggregate(spec) if edge.output == Output::Main => {
                let index = column.checked_sub(spec.keys.len() + spec.aggregates.len())?;
                return Some(spec.window_columns.get(index) == Some(&WindowColumn::End));
            }
            OperatorSpec::Calc(spec) => {
                graph.input_schema(id, 0)?.index_of(&(input.column_name)(spec.projection.get(column)?)?).ok()?
            }
            OperatorSpec::GroupAggregate(spec) => *spec.keys.get(column)?,
            OperatorSpec::LocalAggregate(spec) => *spec.keys.get(column)?,
            _ => return None,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_matters_until_its_last_window_ends() {
        for (window, expected) in [
            (WindowSpec::Tumble { size_ms: 10, offset_ms: 3 }, [2, 12, 22]),
            (WindowSpec::Hop { size_ms: 10, slide_ms: 5, offset_ms: 0 }, [4, 19, 19]),
            (WindowSpec::Cumulate { size_ms: 20, step_ms: 5, offset_ms: 0 }, [-1, 19, 19]),
        ] {
            assert_eq!([-1, 12, 13].map(|time| last_instant(window, time).unwrap()), expected);
        }
    }
}
