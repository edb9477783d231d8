//! Keeps the time of arrival with each row of an updating input whose condition on the clock cannot follow that clock.
//!
//! The retraction of a row is then tested at the same time as the row itself, so it passes if and only if the row has passed.

use datafusion::logical_expr::Expr;
use weir_types::Result;

use super::conditions::{clock, compares_clock, reads_clock, with_clock_column};
use super::split::columns_for;
use crate::lower::calls::result_store;
use crate::lower::changelog::RowIdentity;
use crate::lower::node::{Input, Node, NodeKind};
use crate::lower::uid::Uids;
use crate::relations::column;

/// Does nothing unless the node at `index` is a calc that tests the clock for updating rows.
pub(super) fn store_arrival_times(nodes: &mut Vec<Node>, index: usize, uids: &mut Uids) -> Result<()> {
    let Node { kind: NodeKind::Calc { predicate, exprs }, inputs, .. } = &nodes[index] else { return Ok(()) };
    let tests_clock = predicate.iter().any(reads_clock) || exprs.iter().any(compares_clock);
    let Some(first) = inputs.first().filter(|_| tests_clock && RowIdentity::of(nodes, index).is_updating) else {
        return Ok(());
    };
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
    let inputs = nodes.iter_mut().flat_map(|node| &mut node.inputs);
    inputs.filter(|input| input.from >= index).for_each(|input| input.from += 2);
    let test = Node { kind, columns: output, inputs: vec![Input::only(index + 1)], uid: None };
    nodes.splice(index + 1..index + 1, [store, test]);
    Ok(())
}
