//! Lowers lookup joins and UNNEST. They need no exchange, so each piece of the input gets its own node.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::prelude::Expr;
use weir_types::Result;

use super::lowering::{Lowering, Piece};
use super::node::{EachKind, EachNode, Input, Node, NodeKind};
use super::piece::PreCalc;
use crate::relations::{Correlate, Lookup, Rel, column, columns_of, substitute};

impl Lowering<'_> {
    pub(super) fn each(&mut self, rel: &Arc<Rel>, input: &Arc<Rel>, each: &Correlate) -> Result<Vec<Piece>> {
        let whole = |nodes: &[usize]| nodes.iter().map(|node| Piece::whole(*node, rel.columns.len())).collect();
        if let Some(nodes) = self.each.get(&Arc::as_ptr(rel)) {
            return Ok(whole(nodes));
        }
        let mut pre = PreCalc::new(input)?;
        for (index, named) in input.columns.iter().enumerate() {
            pre.add(column(index), &named.name)?;
        }
        let (what, outer) = match each {
            Correlate::Lookup(Lookup { table, keys, filter, outer }) => {
                table.check_usable()?;
                let keys = keys.iter().map(|(row, found)| Ok((pre.add(row.clone(), "")?, found.clone())));
                let keys = keys.collect::<Result<_>>()?;
                (EachKind::Lookup { table: Arc::clone(table), keys, filter: filter.clone() }, *outer)
            }
            Correlate::Unnest { array, outer, condition } => {
                (EachKind::Unnest { array: pre.add(array.clone(), "")?, condition: condition.clone() }, *outer)
            }
        };
        let node = EachNode {
            what,
            input_columns: (0..input.columns.len()).collect(),
            found_columns: (0..rel.columns.len() - input.columns.len()).collect(),
            outer,
        };
        let mut nodes = Vec::new();
        for given in self.computed(input, None, &pre)? {
            let kind = NodeKind::Correlate(node.clone());
            let inputs = vec![Input::only(given.from)];
            self.nodes.push(Node { kind, columns: rel.columns.clone(), inputs, uid: None });
            nodes.push(self.nodes.len() - 1);
        }
        let pieces = whole(&nodes);
        self.each.insert(Arc::as_ptr(rel), nodes);
        Ok(pieces)
    }
}

/// Removes unused output columns and the expressions that compute them. Downstream nodes must be pruned first.
pub(super) fn prune(nodes: &mut [Node], index: usize) {
    let NodeKind::Correlate(each) = &nodes[index].kind else { return };
    let mut each = each.clone();
    let consumers: Vec<usize> =
        (0..nodes.len()).filter(|node| nodes[*node].inputs.contains(&Input::only(index))).collect();
    if consumers.iter().any(|consumer| !matches!(nodes[*consumer].kind, NodeKind::Calc { .. })) {
        return;
    }
    let mut used = BTreeSet::new();
    for consumer in &consumers {
        exprs_of(&mut nodes[*consumer]).for_each(|expr| {
            columns_of(expr, &mut |column| {
                used.insert(column);
            });
        });
    }
    if let EachKind::Unnest { condition: Some(condition), .. } = &each.what {
        columns_of(condition, &mut |column| {
            used.insert(column);
        });
    }
    // Keep one column so that batches still carry their row count.
    if used.is_empty() {
        used.insert(0);
    }
    let width = each.input_columns.len();
    let pick = |columns: &[usize], first: usize| {
        columns.iter().enumerate().filter(|(at, _)| used.contains(&(first + at))).map(|(_, column)| *column).collect()
    };
    let kept: Vec<usize> = pick(&each.input_columns, 0);
    (each.found_columns, each.input_columns) = (pick(&each.found_columns, width), kept);
    nodes[index].columns = used.iter().map(|column| nodes[index].columns[*column].clone()).collect();
    let used: Vec<usize> = used.into_iter().collect();
    consumers.iter().for_each(|consumer| exprs_of(&mut nodes[*consumer]).for_each(|expr| renumber(expr, &used)));
    if let EachKind::Unnest { condition: Some(condition), .. } = &mut each.what {
        renumber(condition, &used);
    }
    prune_input(nodes, index, &mut each);
    nodes[index].kind = NodeKind::Correlate(each);
}

/// Prunes the upstream calc to the columns that this node reads.
fn prune_input(nodes: &mut [Node], index: usize, each: &mut EachNode) {
    let Some(from) = nodes[index].inputs.first().map(|input| input.from) else { return };
    let mut read: BTreeSet<usize> = each.input_columns.iter().copied().collect();
    read.extend(each.reads().into_iter().map(|column| *column));
    let NodeKind::Calc { exprs, .. } = &mut nodes[from].kind else { return };
    *exprs = read.iter().map(|column| exprs[*column].clone()).collect();
    nodes[from].columns = read.iter().map(|column| nodes[from].columns[*column].clone()).collect();
    let read: Vec<usize> = read.into_iter().collect();
    let place = |column: &mut usize| *column = read.binary_search(column).unwrap_or(0);
    each.input_columns.iter_mut().for_each(place);
    each.reads().into_iter().for_each(place);
}

fn exprs_of(node: &mut Node) -> impl Iterator<Item = &mut Expr> {
    let (predicate, exprs) = match &mut node.kind {
        NodeKind::Calc { predicate, exprs } => (predicate.as_mut(), exprs.as_mut_slice()),
        _ => (None, [].as_mut_slice()),
    };
    predicate.into_iter().chain(exprs)
}

/// Replaces each column index in `expr` with its position in `kept`.
fn renumber(expr: &mut Expr, kept: &[usize]) {
    *expr = substitute(expr, &mut |index| column(kept.binary_search(&index).unwrap_or(0)));
}
