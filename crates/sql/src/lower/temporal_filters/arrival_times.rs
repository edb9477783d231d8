//! Keeps the time of arrival with each row of an updating input, if a result depends on that time and cannot follow the clock.
//!
//! The retraction of a row is then computed for the same time as the row itself, so it undoes exactly that row's effect.

use std::collections::BTreeSet;

use datafusion::logical_expr::Expr;
use weir_types::Result;

use super::conditions::{clock, compares_clock, reads_clock, with_clock_column};
use super::split::columns_for;
use crate::lower::calls::result_store;
use crate::lower::changelog::{RowIdentity, necessary_stores};
use crate::lower::node::{Input, Node, NodeKind};
use crate::lower::uid::Uids;
use crate::relations::{Origin, column, columns_of};

const FIXED_VALUE: &str = "a filter, a key or an aggregate reads a value that is computed from the current time when a row \
     arrives, so the result does not change as time passes; compare the row's own time with NOW() instead";

/// Adds a store wherever the clock is tested for updating rows, or gives them a value that a later operator must see again.
/// Returns a warning if a result depends on such a value.
pub(super) fn store_arrival_times(nodes: &mut Vec<Node>, uids: &mut Uids) -> Result<Option<&'static str>> {
    let mut direct_tests = BTreeSet::new();
    let mut tests = BTreeSet::new();
    let mut values = BTreeSet::new();
    for (index, node) in nodes.iter().enumerate() {
        let NodeKind::Calc { predicate, exprs } = &node.kind else { continue };
        let reads_time = |expr: &Expr| reads_clock(expr) || reads_time_column(nodes, node, expr);
        if predicate.iter().any(reads_clock) || exprs.iter().any(compares_clock) {
            direct_tests.insert(index);
        }
        let is_test = direct_tests.contains(&index) || predicate.iter().any(reads_time);
        if (is_test || exprs.iter().any(reads_time)) && RowIdentity::of(nodes, index).is_updating {
            (if is_test { &mut tests } else { &mut values }).insert(index);
        }
    }
    let stored = necessary_stores(nodes, tests, &values);
    stored.iter().rev().try_for_each(|index| store_before_calc(nodes, *index, uids))?;
    Ok((!stored.is_subset(&direct_tests)).then_some(FIXED_VALUE))
}

/// Returns whether an expression of `calc` reads a column that a table computes from the clock.
fn reads_time_column(nodes: &[Node], calc: &Node, expr: &Expr) -> bool {
    let Some(NodeKind::Source(table)) = calc.inputs.first().map(|input| &nodes[input.from].kind) else { return false };
    let mut is_read = false;
    columns_of(expr, &mut |column| {
        is_read |= matches!(&table.origins[column], Origin::Computed(computed) if reads_clock(computed));
    });
    is_read
}

/// Splits a calc into one that adds the time to its input, the store, and one that reads the stored time.
fn store_before_calc(nodes: &mut Vec<Node>, index: usize, uids: &mut Uids) -> Result<()> {
    let Node { kind: NodeKind::Calc { predicate, exprs }, inputs, .. } = &nodes[index] else { return Ok(()) };
    let Some(first) = inputs.first() else { return Ok(()) };
    let input = &nodes[first.from].columns;
    let width = input.len();
    let at_arrival = |expr: &Expr| with_clock_column(expr.clone(), width);
    let kind = NodeKind::Calc {
        predicate: predicate.as_ref().map(at_arrival).transpose()?,
        exprs: exprs.iter().map(at_arrival).collect::<Result<_>>()?,
    };
    let stored = Vec::from_iter((0..width).map(column).chain([clock()?]));
    let columns = columns_for(&stored, input, "$arrival")?;
    let output = std::mem::replace(&mut nodes[index].columns, columns);
    nodes[index].kind = NodeKind::Calc { predicate: None, exprs: stored };
    let store = result_store(&nodes[..=index], index, width, uids);
    let calc = Node { kind, columns: output, inputs: vec![Input::only(index + 1)], uid: None };
    let inputs = nodes.iter_mut().flat_map(|node| &mut node.inputs);
    inputs.filter(|input| input.from >= index).for_each(|input| input.from += 2);
    nodes.splice(index + 1..index + 1, [store, calc]);
    Ok(())
}
