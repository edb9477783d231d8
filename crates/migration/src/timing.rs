//! Determines the watermarks at which rows reach each sink.
//!
//! An append-only sink has the old version's rows up to the switch and the new version's rows after it. These fit
//! together only if both versions write the results of an input row at the same watermark. For example, at 11:45 an
//! hourly window has not written the rows since 11:00, but a window of ten minutes has passed those before 11:40.

use std::collections::{BTreeMap, BTreeSet};

use arrow_schema::DataType;
use weir_types::Result;
use weir_types::graph::{JobGraph, JoinKind, OperatorSpec, Output, OverMode, TimeBounds, WindowColumn, WindowSpec};
use weir_types::ids::{OperatorId, OperatorUid};
use weir_types::migration::SinkTiming;

use crate::comparison::{Outputs, inputs_of};
use crate::definition::{Definition, waits_ms, window_column};
use crate::rows::Branch;
use crate::stateless;
use crate::terms::{TermId, Terms, Value};

/// Returns the timing of each sink of `new`. The calling thread needs the planner's stack size.
///
/// # Errors
/// If an expression cannot be decoded.
pub fn sink_timings(old: &JobGraph, new: &JobGraph) -> Result<BTreeMap<OperatorUid, SinkTiming>> {
    let mut terms = Terms::for_lineage();
    let old = schedules(&mut terms, old)?;
    terms.begin_new_version();
    let timing = |(uid, new): (OperatorUid, Schedule)| {
        let is_changed = old.get(&uid).is_some_and(|old| old.waits != new.waits || old.exchanges_waits(&new));
        (uid, SinkTiming { is_changed, time_column: new.time_column })
    };
    Ok(schedules(&mut terms, new)?.into_iter().map(timing).collect())
}

/// The rules by which an operator and those upstream of it delay rows.
#[derive(Default)]
struct Schedule {
    /// The rules by which rows wait for the watermark.
    waits: BTreeSet<TermId>,
    /// The operators that delay their results.
    delays: BTreeMap<OperatorId, Delay>,
    /// The bounds of interval joins, which hold back the watermark and so prolong every later wait.
    lags: BTreeSet<TermId>,
    time_column: Option<usize>,
}

/// The results of one operator, and the rule by which they wait.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Delay {
    results: TermId,
    wait: TermId,
}

fn schedules(terms: &mut Terms, graph: &JobGraph) -> Result<BTreeMap<OperatorUid, Schedule>> {
    let node = terms.named("any operator", []);
    let window_end = window_column(terms, node, WindowColumn::End);
    let mut times = vec![window_end, window_column(terms, node, WindowColumn::Time)];
    let mut outputs = Outputs::new();
    let mut upstream: BTreeMap<OperatorId, Schedule> = BTreeMap::new();
    let mut sinks = BTreeMap::new();
    for operator in &graph.operators {
        let mut schedule = Schedule::default();
        for input in graph.inputs(operator.id).filter_map(|edge| upstream.get(&edge.from)) {
            schedule.waits.extend(&input.waits);
            schedule.delays.extend(&input.delays);
            schedule.lags.extend(&input.lags);
        }
        let inputs = inputs_of(graph, &outputs, operator);
        let rows = match stateless::rows_of(terms, graph, None, operator, &inputs)? {
            Some(rows) => rows,
            None => {
                let definition = Definition::new(terms, graph, operator, node, inputs, false)?;
                let wait = schedule.add(terms, &definition, window_end);
                outputs.insert((operator.id, Output::Late), definition.inputs[0].branches.clone());
                // The conditions on earlier inputs still decide which rows form a session or a match.
                let mut results = definition.output();
                let branches = definition.inputs.iter().flat_map(|input| &input.branches);
                results.conditions.extend(branches.flat_map(|branch| branch.conditions.clone()));
                results.conditions.sort_by_key(|condition| condition.id);
                results.conditions.dedup_by_key(|condition| condition.id);
                if let Some(wait) = wait {
                    schedule.delays.insert(operator.id, Delay { results: identity_of(terms, &results), wait });
                }
                vec![results]
            }
        };
        match (&operator.spec, rows.first()) {
            (OperatorSpec::Source(source), Some(Branch { columns, .. })) => {
                if let Some(watermark) = &source.watermark {
                    // A computed event time is usually written in the form from which it is computed.
                    times.push(columns[watermark.column].id);
                    times.extend(terms.operands(columns[watermark.column].id));
                }
            }
            (OperatorSpec::Sink(_), Some(Branch { columns, .. })) => {
                schedule.time_column = time_column(columns, &times);
                sinks.insert(operator.uid.clone().unwrap_or_default(), schedule);
                continue;
            }
            _ => {}
        }
        outputs.insert((operator.id, Output::Main), rows);
        upstream.insert(operator.id, schedule);
    }
    Ok(sinks)
}

/// Returns the column with the first of `times` that occurs, or else the first timestamp.
fn time_column(columns: &[Value], times: &[TermId]) -> Option<usize> {
    let known = times.iter().find_map(|time| columns.iter().position(|column| column.id == *time));
    known.or_else(|| columns.iter().position(|column| matches!(column.data_type, DataType::Timestamp(..))))
}

/// Returns a term for the results of an operator that does not depend on their windows.
fn identity_of(terms: &mut Terms, results: &Branch) -> TermId {
    let values = results.columns.iter().filter(|column| !matches!(column.data_type, DataType::Timestamp(..)));
    let conditions = results.conditions.iter().map(|condition| condition.id);
    terms.named("results", values.map(|column| column.id).chain(conditions))
}

impl Schedule {
    /// Returns whether some results may wait by a rule that belonged to others, as when two branches of a union swap their windows.
    fn exchanges_waits(&self, new: &Self) -> bool {
        let [before, after] = [self, new].map(|schedule| BTreeSet::from_iter(schedule.delays.values().copied()));
        let has_moved = |old: &Delay| after.iter().any(|new| new.results == old.results);
        // Edited results cannot be recognised, so their positions count unless the branches are merely reordered.
        let [old_order, new_order] =
            [self, new].map(|schedule| Vec::from_iter(schedule.delays.values().map(|delay| delay.wait)));
        before.difference(&after).any(has_moved)
            || (before != after && old_order.len() == new_order.len() && old_order != new_order)
    }

    /// Adds an operator, and returns the rule by which its results wait, if there is one.
    fn add(&mut self, terms: &mut Terms, definition: &Definition<'_>, window_end: TermId) -> Option<TermId> {
        let input = &definition.inputs[0];
        let column = |index: usize| input.columns[index].id;
        // The end of a session or a match depends on all rows of its key.
        let by_rows = || {
            let conditions = input.branches.iter().flat_map(|branch| &branch.conditions).map(|condition| condition.id);
            definition.clauses.iter().map(|clause| clause.id).chain(conditions).collect()
        };
        let mut until: BTreeSet<TermId> = match &definition.operator.spec {
            OperatorSpec::WindowAggregate(spec) if matches!(spec.window, WindowSpec::Session { .. }) => by_rows(),
            OperatorSpec::Pattern(_) => by_rows(),
            // The first clause has the window and its time column.
            OperatorSpec::WindowAggregate(_) => [definition.clauses[0].id].into(),
            OperatorSpec::GroupAggregate(spec) => spec.window_end.iter().map(|key| column(input.keys[*key])).collect(),
            OperatorSpec::Rank(spec) => spec.window_end.into_iter().map(column).collect(),
            OperatorSpec::Over(spec) if spec.mode == OverMode::EventTime => {
                spec.order.iter().take(1).map(|sort| column(sort.column)).collect()
            }
            // A row waits for its first partner, which depends on the keys and on all rows of the other input.
            OperatorSpec::Join(spec) if spec.kind == JoinKind::Semi && spec.bounds.is_none() => {
                let conditions = definition.inputs[1].branches.iter().flat_map(|branch| &branch.conditions);
                definition
                    .clauses
                    .iter()
                    .map(|clause| clause.id)
                    .chain(conditions.map(|condition| condition.id))
                    .collect()
            }
            OperatorSpec::Join(spec) => {
                let bounds = spec.bounds.as_ref()?;
                let times = [0, 1].map(|side| definition.inputs[side].columns[bounds.columns()[side]].id);
                match bounds {
                    TimeBounds::Until { .. } => return None,
                    TimeBounds::Window { .. } if spec.matches_at_window_end && times != [window_end; 2] => {
                        self.waits.insert(terms.named("matches at the window end", times));
                    }
                    TimeBounds::Window { .. } | TimeBounds::Version { .. } => {}
                    TimeBounds::Interval { .. } => {
                        let sides = waits_ms(bounds).into_iter().zip(times);
                        self.lags.extend(sides.map(|(ms, time)| terms.named(format!("lag {ms:?}"), [time])));
                        if spec.kind == JoinKind::Inner {
                            return None;
                        }
                    }
                }
                times.into()
            }
            _ => return None,
        };
        // The results of a window aggregation have already waited for the end of their window.
        until.remove(&window_end);
        let wait = (!until.is_empty()).then(|| terms.named("wait", until.union(&self.lags).copied()));
        self.waits.extend(wait);
        wait
    }
}
