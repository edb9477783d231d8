//! Moves the comparisons with the clock out of an inner join's condition, into a calc that can become a temporal filter.

use weir_types::graph::JoinKind;

use super::conditions::reads_clock;
use crate::lower::node::{Input, Node, NodeKind};
use crate::relations::simplify::{conjunction, conjuncts};
use crate::relations::{Column, column, substitute};

/// Does nothing unless the node at `index` is an inner join. Its state does not change, because it stores these columns anyway.
pub(super) fn lift_clock_conditions(nodes: &mut Vec<Node>, index: usize) {
    let sides = [0, 1].map(|number| nodes[index].inputs.iter().find(|input| input.number == number));
    let joined: Vec<Column> = sides.into_iter().flatten().flat_map(|input| nodes[input.from].columns.clone()).collect();
    let Node { kind: NodeKind::Join(join), columns, .. } = &mut nodes[index] else { return };
    if join.kind != JoinKind::Inner {
        return;
    }
    let (timed, fixed): (Vec<_>, Vec<_>) = join.condition.iter().flat_map(conjuncts).partition(reads_clock);
    join.condition = conjunction(fixed);
    let output = columns.clone();
    let mut emitted = |read: usize| {
        column(join.output.iter().position(|output| *output == read).unwrap_or_else(|| {
            join.output.push(read);
            columns.push(Column { nullable: true, ..joined[read].clone() });
            columns.len() - 1
        }))
    };
    let predicate = conjunction(timed).map(|timed| substitute(&timed, &mut emitted));
    let inputs = nodes.iter_mut().flat_map(|node| &mut node.inputs);
    inputs.filter(|input| input.from >= index).for_each(|input| input.from += 1);
    let kind = NodeKind::Calc { predicate, exprs: (0..output.len()).map(column).collect() };
    nodes.insert(index + 1, Node { kind, columns: output, inputs: vec![Input::only(index)], uid: None });
}
