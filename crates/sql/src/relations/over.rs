//! Builds the relations for ranks and OVER aggregates. ORDER BY with LIMIT is a rank over all rows.
//!
//! A rank is first planned without bounds and then [`narrowed`] by the filters on its result. A Top-N is therefore
//! recognised whether its filter is applied directly, through a view, or together with other conditions.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Operator};
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_functions::budget;
use weir_types::Result;
use weir_types::graph::{Frame, RankFunction, TimeBounds};

use super::column::{Column, Role, column_index};
use super::rel::{Call, Kind, OverWindow, Ranking, Rel, Sort, ValueOrigin, origin};
use super::simplify::{conjunction, conjuncts, simplify};
use super::table::Origin;

/// Builds an OVER aggregate for calls that share one window.
pub(crate) fn aggregated(input: Arc<Rel>, window: OverWindow, calls: Vec<Call>, at: Location) -> Rel {
    let time = emitted_by(&window, &calls, &input);
    let when = match (time, window.order.first().and_then(|sort| column_index(&sort.expr))) {
        (None, _) => Passed::AnyTime,
        (Some(Time::Event), Some(time)) => Passed::Reached(time),
        (Some(_), _) => Passed::AtOnce,
    };
    let mut columns = passed(&input, when);
    let results = calls.iter().enumerate();
    columns.extend(results.map(|(index, call)| Column {
        at: Some(at),
        ..Column::plain(format!("over${index}"), call.data_type.clone(), call.nullable)
    }));
    Rel { kind: Kind::Over { input, window, calls }, columns }
}

/// Builds a rank, which appends the rank column to `input`.
pub(crate) fn ranked(input: Arc<Rel>, ranking: Ranking, at: Location) -> Rel {
    let by_arrival = ranking.order.is_empty() || by_time(&ranking.order, &input) == Some(Time::Processing);
    let mut columns = passed(&input, if by_arrival { Passed::AtOnce } else { Passed::AnyTime });
    columns.push(Column { at: Some(at), ..Column::plain("rank$", DataType::Int64, false) });
    Rel { kind: Kind::Rank { input, ranking }, columns }
}

/// The kind of time attribute that rows are ordered by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Time {
    Event,
    Processing,
}

/// Returns the kind of time if `order` is a single ascending time attribute.
pub(crate) fn by_time(order: &[Sort], input: &Rel) -> Option<Time> {
    let [Sort { expr, descending: false, .. }] = order else { return None };
    time_of(expr, input)
}

/// Returns the kind of time in whose order an OVER aggregate emits final rows, or `None` if it emits updates. Without
/// calls the operator only sorts, so further sort keys may break ties.
pub(crate) fn emitted_by(window: &OverWindow, calls: &[Call], input: &Rel) -> Option<Time> {
    match window.order.as_slice() {
        _ if matches!(window.frame, Frame::Between { .. }) => None,
        [first, _, ..] if calls.is_empty() => by_time(std::slice::from_ref(first), input),
        order => by_time(order, input),
    }
}

/// Returns whether an OVER aggregate is certain to add each row of `input` once to the running totals of its key.
pub(crate) fn is_cumulative(window: &OverWindow, input: &Rel) -> bool {
    window.frame.is_cumulative() && by_time(&window.order, input).is_some() && is_append_only(input)
}

/// Returns whether an OVER aggregate can move one accumulator of a user-defined function from frame to frame.
pub(crate) fn keeps_accumulator(window: &OverWindow, input: &Rel, can_retract: bool) -> bool {
    let slides = !matches!(window.frame, Frame::Between { .. }) && by_time(&window.order, input).is_some();
    window.frame.starts_at_first_row() || (can_retract && slides && is_append_only(input))
}

/// Returns `true` only for a relation without updates and deletes. The exact changelogs are inferred after lowering.
pub(crate) fn is_append_only(rel: &Rel) -> bool {
    budget::check();
    match &rel.kind {
        Kind::Scan(table) => table.brings().is_inserts(),
        Kind::Calc { input, .. }
        | Kind::Window { input, .. }
        | Kind::StateTtl { input, .. }
        | Kind::Correlate { input, .. } => is_append_only(input),
        Kind::Over { input, window, calls } => emitted_by(window, calls, input).is_some() && is_append_only(input),
        Kind::Rank { input, ranking } => {
            let is_final = match by_time(&ranking.order, input) {
                Some(Time::Event) => {
                    ranking.function == RankFunction::RowNumber && (ranking.from, ranking.to) == (1, None)
                }
                time => time.is_some(),
            };
            is_final && is_append_only(input)
        }
        Kind::Union(inputs) => inputs.iter().all(|input| is_append_only(input)),
        Kind::Join(join) => match join.bounds {
            Some(TimeBounds::Version { .. }) => is_append_only(&join.left),
            bounds => bounds.is_some() && is_append_only(&join.left) && is_append_only(&join.right),
        },
        Kind::Aggregate { .. } | Kind::Pattern { .. } => true,
        Kind::Conversion { conversion, .. } => conversion.changelog().is_inserts(),
        Kind::Group { .. } => false,
    }
}

/// Returns the kind of time if `expr` is a time attribute.
pub(crate) fn time_of(expr: &Expr, input: &Rel) -> Option<Time> {
    match column_index(expr) {
        Some(index) if input.columns[index].role.is_event_time() => Some(Time::Event),
        _ => is_clock(expr, input).then_some(Time::Processing),
    }
}

/// Returns whether an expression is `PROCTIME()` or a column defined as such.
fn is_clock(expr: &Expr, input: &Rel) -> bool {
    budget::check();
    let Some(index) = column_index(expr) else {
        return matches!(expr, Expr::ScalarFunction(call) if call.func.name() == "proctime");
    };
    match &input.kind {
        Kind::Scan(table) => matches!(&table.origins[index], Origin::Computed(expr) if is_clock(expr, input)),
        Kind::Calc { input, exprs, .. } => is_clock(&exprs[index], input),
        Kind::StateTtl { input, .. } => is_clock(expr, input),
        Kind::Window { input, .. } | Kind::Rank { input, .. } | Kind::Over { input, .. } => {
            index < input.columns.len() && is_clock(expr, input)
        }
        Kind::Union(inputs) => inputs.iter().all(|input| is_clock(expr, input)),
        _ => false,
    }
}

/// When an operator emits a row.
#[derive(Clone, Copy, Debug)]
pub(super) enum Passed {
    /// On arrival.
    AtOnce,
    /// When the watermark reaches the row's value in this column.
    Reached(usize),
    /// At any time, and possibly more than once.
    AnyTime,
}

/// Returns the input columns with their roles in the output. A column stays event time only if each row is emitted
/// once, before the watermark passes it. Processing-time window roles apply only to the first operator, so they are
/// dropped.
pub(super) fn passed(input: &Rel, when: Passed) -> Vec<Column> {
    let role = |(index, column): (usize, &Column)| match (when, column.role) {
        (Passed::AnyTime, _) => Role::Plain,
        (_, role) if role.is_of_clock_window() => role.without_window(),
        (Passed::Reached(time), role) if is_bound_to_event_time(role) && !is_reached(input, time, index) => Role::Plain,
        (_, role) => role,
    };
    input.columns.iter().enumerate().map(|found| Column { role: role(found), ..found.1.clone() }).collect()
}

fn is_bound_to_event_time(role: Role) -> bool {
    role.is_event_time() || role.is_of_window()
}

/// Returns whether `column` cannot be late when the watermark reaches `time`: either both have the same value, or
/// `column` is a bound of the window that contains `time`.
fn is_reached(input: &Rel, time: usize, column: usize) -> bool {
    let in_window = || input.columns[time].role == Role::WindowTime || windowed_by(input) == Some(origin(input, time));
    origin(input, column) == origin(input, time) || (input.columns[column].role.is_of_window() && in_window())
}

/// Returns the origin of the time column by which a window function assigned the windows of `rel`.
fn windowed_by(rel: &Rel) -> Option<ValueOrigin> {
    match &rel.kind {
        Kind::Window { input, time, .. } => Some(origin(input, *time)),
        Kind::Calc { input, .. }
        | Kind::StateTtl { input, .. }
        | Kind::Rank { input, .. }
        | Kind::Over { input, .. }
        | Kind::Correlate { input, .. } => windowed_by(input),
        _ => None,
    }
}

/// Moves a filter's conditions on rank columns into the bounds of those ranks. Other conditions stay in the filter.
pub(crate) fn narrowed(rel: Arc<Rel>) -> Result<Arc<Rel>> {
    let Kind::Calc { input, predicate: Some(predicate), exprs } = &rel.kind else { return Ok(rel) };
    let simple = simplify(predicate.clone(), &input.columns)?;
    let mut input = Arc::clone(input);
    let mut left = Vec::new();
    let mut changed = false;
    for conjunct in conjuncts(&simple) {
        let bound = Bound::of(&conjunct).and_then(|bound| Some((bound.apply(&input, bound.column)?, bound)));
        match bound {
            Some((narrower, bound)) => {
                changed = true;
                // Ranks start at 1, so an empty range cannot be a bound. Keep it as a filter that drops every row.
                if bound.from > bound.to {
                    left.push(conjunct);
                }
                input = narrower;
            }
            None => left.push(conjunct),
        }
    }
    if !changed {
        return Ok(rel);
    }
    let kind = Kind::Calc { input, predicate: conjunction(left), exprs: exprs.clone() };
    Ok(Arc::new(Rel { kind, columns: rel.columns.clone() }))
}

/// The inclusive range to which a condition restricts an integer column.
#[derive(Clone, Copy, Debug)]
struct Bound {
    column: usize,
    from: i64,
    to: i64,
}

impl Bound {
    fn of(condition: &Expr) -> Option<Self> {
        let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
        let (column, op, value) = match (column_index(left), integer(right), column_index(right), integer(left)) {
            (Some(column), Some(value), _, _) => (column, *op, value),
            (_, _, Some(column), Some(value)) => (column, op.swap()?, value),
            _ => return None,
        };
        let (from, to) = match op {
            Operator::Eq => (value, value),
            Operator::Lt => (1, value.checked_sub(1)?),
            Operator::LtEq => (1, value),
            Operator::Gt => (value.checked_add(1)?, i64::MAX),
            Operator::GtEq => (value, i64::MAX),
            _ => return None,
        };
        Some(Self { column, from: from.max(1), to })
    }

    /// Applies the bound to the rank that produces column `index` of `rel`. Returns `None` if that column is not a
    /// rank. The bound commutes with the projections and filters in between.
    fn apply(&self, rel: &Arc<Rel>, index: usize) -> Option<Arc<Rel>> {
        let kind = match &rel.kind {
            Kind::Calc { input, predicate, exprs } => {
                let input = self.apply(input, column_index(exprs.get(index)?)?)?;
                Kind::Calc { input, predicate: predicate.clone(), exprs: exprs.clone() }
            }
            Kind::StateTtl { input, ttl_ms, at } => {
                Kind::StateTtl { input: self.apply(input, index)?, ttl_ms: *ttl_ms, at: *at }
            }
            Kind::Rank { input, ranking } if index == input.columns.len() => {
                let from = self.from.unsigned_abs();
                let to = self.to.max(1).unsigned_abs();
                let from = ranking.from.max(if self.from > self.to { 1 } else { from });
                let to =
                    if self.to == i64::MAX { ranking.to } else { Some(ranking.to.map_or(to, |known| known.min(to))) };
                if to.is_some_and(|to| to < from) {
                    return None;
                }
                Kind::Rank { input: Arc::clone(input), ranking: Ranking { from, to, ..ranking.clone() } }
            }
            _ => return None,
        };
        Some(Arc::new(Rel { kind, columns: rel.columns.clone() }))
    }
}

fn integer(expr: &Expr) -> Option<i64> {
    match expr {
        Expr::Literal(ScalarValue::Int64(Some(value)), _) => Some(*value),
        Expr::Literal(ScalarValue::Int32(Some(value)), _) => Some((*value).into()),
        _ => None,
    }
}
