//! Adds the operators that keep comparisons with the clock up to date, and warns of the comparisons that cannot be.

mod arrival_times;
mod conditions;
mod consumers;
mod joins;
mod split;
mod trend;

use datafusion::common::tree_node::TreeNode;
use datafusion::logical_expr::Expr;
use weir_types::{Code, Error, Result};

use super::changelog::{self, RowIdentity};
use super::lowering::Piece;
use super::node::{Input, Node, NodeKind};
use super::piece::{is_shallow, merge};
use super::uid::Uids;
use crate::relations::column;
use crate::settings::{TEMPORAL_FILTERS, TemporalFilters};
use conditions::{compares_clock, is_clock, reads_clock};
use consumers::{downstream, first_intolerant_consumer, first_order_observer};
use split::SplitCalc;

pub(super) use conditions::{clock_as, rising_with_clock};

const ON_ARRIVAL: &str = "a condition on the current time is evaluated only when a row arrives, so the result does not change as time passes";

/// Rewrites the calcs whose results must follow the clock, and returns warnings about those that cannot.
///
/// # Errors
/// `UNSUPPORTED` in place of a warning, if the user has asked for temporal filters.
pub(super) fn add_temporal_filters(
    nodes: &mut Vec<Node>,
    uids: &mut Uids,
    mode: TemporalFilters,
) -> Result<Vec<String>> {
    if mode == TemporalFilters::Never {
        return Ok(Vec::new());
    }
    for index in (0..nodes.len()).rev() {
        if uses_clock(&nodes[index]) && follows_clock(nodes, index, mode) {
            joins::lift_clock_conditions(nodes, index);
        }
    }
    let mut table_conditions = Vec::new();
    for index in 0..nodes.len() {
        inline_clock_columns(nodes, index);
    }
    for index in (0..nodes.len()).filter(|index| uses_clock(&nodes[*index]) && feeds_table(nodes, *index)) {
        table_conditions.extend(SplitCalc::of(nodes, index)?.conditions);
    }
    let mut obstacles = Vec::new();
    let mut next = 0;
    while let Some(index) = (next..nodes.len()).find(|index| uses_clock(&nodes[*index])) {
        next = index + 1;
        let split = SplitCalc::of(nodes, index)?;
        // A statement that reads a table of the same script has a copy of the table's query.
        let is_wanted = follows_clock(nodes, index, mode)
            || split.conditions.iter().any(|condition| table_conditions.contains(condition));
        if !is_wanted {
            continue;
        }
        obstacles.extend(remaining_use(nodes, index, &split).map(str::to_owned));
        if split.conditions.is_empty() {
            continue;
        }
        let observer = first_order_observer(nodes, index);
        if let Some(consumer) = first_intolerant_consumer(nodes, index) {
            obstacles.push(format!("{} cannot retract rows", changelog::name(nodes, consumer)));
        } else if let Some(observer) = observer.filter(|_| !split.inserts_rows_once()) {
            obstacles.push(format!("{} depends on the order of rows", changelog::name(nodes, observer)));
        } else {
            next = split.replace(nodes, index, uids, observer.is_some())? + 1;
        }
    }
    let fixed_value = arrival_times::store_arrival_times(nodes, uids)?;
    let warnings: Vec<String> = obstacles.iter().map(|obstacle| format!("{ON_ARRIVAL}: {obstacle}")).collect();
    match warnings.first().filter(|_| mode == TemporalFilters::Always) {
        Some(warning) => Err(Error::new(Code::Unsupported, warning)
            .with_hint(format!("Use PROCTIME() for the time of arrival, or SET '{TEMPORAL_FILTERS}' = 'AUTO'."))),
        None => Ok(warnings.into_iter().chain(fixed_value.map(str::to_owned)).collect()),
    }
}

fn follows_clock(nodes: &[Node], index: usize, mode: TemporalFilters) -> bool {
    mode == TemporalFilters::Always || RowIdentity::of(nodes, index).is_updating || feeds_table(nodes, index)
}

fn uses_clock(node: &Node) -> bool {
    match &node.kind {
        NodeKind::Calc { predicate, exprs } => predicate.iter().chain(exprs).any(reads_clock),
        NodeKind::Join(join) => join.condition.iter().any(reads_clock),
        _ => false,
    }
}

fn feeds_table(nodes: &[Node], index: usize) -> bool {
    let is_table = |node: usize| matches!(&nodes[node].kind, NodeKind::Sink(sink) if sink.table.is_materialized());
    downstream(nodes, index, |_| true).into_iter().any(is_table)
}

/// Describes a use of the clock that may decide about rows, and that no temporal filter can take over.
fn remaining_use(nodes: &[Node], index: usize, split: &SplitCalc) -> Option<&'static str> {
    let has_condition = |node: usize| matches!(&nodes[node].kind, NodeKind::Join(join) if join.condition.is_some());
    if has_condition(index) || split.timed.iter().any(reads_clock) || split.exprs.iter().any(compares_clock) {
        return Some("it is not a comparison of one table's row with a steadily advancing time");
    }
    let is_joined =
        split.exprs.iter().any(reads_clock) && downstream(nodes, index, |_| true).into_iter().any(has_condition);
    is_joined.then_some("the time is computed before a join or in a subquery")
}

/// Merges a calc into the next one if that compares a column which is computed from the clock.
fn inline_clock_columns(nodes: &mut [Node], index: usize) {
    let Some(&Input { from, .. }) = nodes[index].inputs.first() else { return };
    let (NodeKind::Calc { predicate, exprs }, NodeKind::Calc { predicate: earlier, exprs: columns }) =
        (&nodes[index].kind, &nodes[from].kind)
    else {
        return;
    };
    let is_random = |expr: &Expr| expr.exists(|node| Ok(node.is_volatile_node() && !is_clock(node))).unwrap_or(true);
    let readers = nodes.iter().flat_map(|node| &node.inputs).filter(|input| input.from == from);
    if !columns.iter().any(reads_clock) || columns.iter().any(is_random) || readers.count() > 1 {
        return;
    }
    let piece = Piece { node: nodes[from].inputs[0].from, predicate: earlier.clone(), exprs: columns.clone() };
    let Piece { node, predicate, exprs } = merge(&piece, predicate.as_ref(), exprs);
    if predicate.iter().chain(&exprs).any(compares_clock) && predicate.iter().chain(&exprs).all(is_shallow) {
        nodes[from].columns = nodes[node].columns.clone();
        nodes[from].kind =
            NodeKind::Calc { predicate: None, exprs: (0..nodes[node].columns.len()).map(column).collect() };
        nodes[index].kind = NodeKind::Calc { predicate, exprs };
    }
}
