//! Lowers joins. The projections and filters on a join are pushed into it, so that its state holds only the columns and
//! rows that are needed.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_types::graph::{JoinKind, TimeBounds, join_side};
use weir_types::{Error, Result};

use super::calls::{JoinCondition, with_inner_calls};
use super::lowering::{Joined, Lowering, Piece};
use super::node::{Input, JoinNode, Node, NodeKind};
use super::piece::{PreCalc, is_shallow, merge, repeats};
use crate::relations::join::{Reads, of_right};
use crate::relations::simplify::{can_fail, conjunction, conjuncts};
use crate::relations::user_call::has_user_calls;
use crate::relations::{Join, Kind, Rel, column, columns_of, substitute};

/// Returns whether a relation is a join, possibly under projections and filters.
pub(super) fn is_below(rel: &Rel) -> bool {
    match &rel.kind {
        Kind::Join(_) => true,
        Kind::Calc { input, .. } => is_below(input),
        _ => false,
    }
}

impl Lowering<'_> {
    /// Lowers a relation to pieces, with a filter and a projection applied to it.
    pub(super) fn selected(&mut self, rel: &Arc<Rel>, predicate: Option<Expr>, exprs: Vec<Expr>) -> Result<Vec<Piece>> {
        budget::check();
        match &rel.kind {
            Kind::Join(join) => {
                let rewritten = self.rewritten_joins.get(&Arc::as_ptr(rel)).cloned();
                match rewritten.map_or_else(|| with_inner_calls(rel, join), |known| Ok(Some(known)))? {
                    Some(rewritten) => {
                        self.rewritten_joins.insert(Arc::as_ptr(rel), Arc::clone(&rewritten));
                        self.selected(&rewritten, predicate, exprs)
                    }
                    None => self.join(rel, join, predicate, &exprs),
                }
            }
            Kind::Calc { input, predicate: own, exprs: below } if is_below(input) => {
                let piece = Piece { node: 0, predicate: own.clone(), exprs: below.clone() };
                let merged = merge(&piece, predicate.as_ref(), &exprs);
                if !repeats(below, predicate.as_ref(), &exprs)
                    && merged.exprs.iter().chain(&merged.predicate).all(is_shallow)
                {
                    return self.selected(input, merged.predicate, merged.exprs);
                }
                let pieces = self.selected(input, own.clone(), below.clone())?;
                Ok(pieces
                    .into_iter()
                    .map(|piece| self.compose(piece, predicate.as_ref(), &exprs, &rel.columns))
                    .collect())
            }
            _ => {
                let pieces = self.pieces(rel)?;
                Ok(pieces
                    .into_iter()
                    .map(|piece| self.compose(piece, predicate.as_ref(), &exprs, &rel.columns))
                    .collect())
            }
        }
    }

    fn join(&mut self, rel: &Arc<Rel>, join: &Join, predicate: Option<Expr>, exprs: &[Expr]) -> Result<Vec<Piece>> {
        let width = join.left.columns.len();
        let Conditions { inputs, pairs, above } = Conditions::new(join, predicate.as_ref(), width)?;
        let mut needed = BTreeSet::new();
        exprs.iter().chain(&above).for_each(|expr| {
            columns_of(expr, &mut |index| {
                needed.insert(index);
            })
        });
        let columns: Vec<usize> = needed.into_iter().collect();
        let asked = conjunction(inputs.iter().flatten().chain(&pairs).cloned());
        let same =
            |known: &&Joined| known.rel == Arc::as_ptr(rel) && known.condition == asked && known.columns == columns;
        let node = match self.joins.iter().find(same) {
            Some(known) => {
                let node = known.node;
                let uid = self.nodes[node].uid.clone();
                self.consume_applied_hint(uid.iter().flat_map(|uid| [join_side(uid, 0), join_side(uid, 1)]));
                node
            }
            None => {
                let node = self.join_node(rel, join, inputs, pairs, &columns)?;
                self.joins.push(Joined { rel: Arc::as_ptr(rel), condition: asked, columns: columns.clone(), node });
                node
            }
        };
        let place = |index: usize| column(columns.binary_search(&index).unwrap_or(0));
        let over = |expr: &Expr| substitute(expr, &mut |index| place(index));
        Ok(vec![Piece { node, predicate: above.as_ref().map(over), exprs: exprs.iter().map(over).collect() }])
    }

    fn join_node(
        &mut self,
        rel: &Arc<Rel>,
        join: &Join,
        filters: [Vec<Expr>; 2],
        pairs: Vec<Expr>,
        columns: &[usize],
    ) -> Result<usize> {
        let width = join.left.columns.len();
        let ttl_ms = self.ttl_ms.take();
        let sides = [&join.left, &join.right];
        let JoinCondition { before, own, after: _ } = JoinCondition::of(join)?;
        let condition = conjunction(own.into_iter().chain(pairs));
        let both = width + join.right.columns.len();
        // Keep the columns in the relation's order, not in order of first use, so that the state layout is stable.
        let mut read: BTreeSet<usize> = columns.iter().copied().collect();
        condition.iter().for_each(|condition| {
            columns_of(condition, &mut |index| {
                read.insert(index);
            })
        });
        let bounds = join.bounds.or_else(|| join.until(condition.as_ref()));
        if let Some([left, right]) = bounds.map(|bounds| bounds.columns()) {
            read.extend([left, width + right]);
        }
        let mut pres = [PreCalc::new(&join.left)?, PreCalc::new(&join.right)?];
        for index in read.into_iter().filter(|index| *index < both) {
            match index.checked_sub(width) {
                None => pres[0].add(column(index), "")?,
                Some(index) => pres[1].add(column(index), "")?,
            };
        }
        for (number, value) in &before {
            pres[*number].add(value.clone(), "")?;
        }
        let mut keys = [Vec::new(), Vec::new()];
        for key in &join.keys {
            for (number, expr) in key.sides.iter().enumerate() {
                keys[number].push(pres[number].add(expr.clone(), "")?);
            }
        }
        for pre in pres.iter_mut().filter(|pre| pre.exprs.is_empty()) {
            // Add one column so that batches still carry their row count.
            pre.add(lit(true), "")?;
        }
        let mut inputs = Vec::new();
        let mut meanings = [Vec::new(), Vec::new()];
        for (number, filters) in filters.into_iter().enumerate() {
            let pre = &pres[number];
            let from = self.computed(sides[number], conjunction(filters).as_ref(), pre)?;
            inputs.extend(from.into_iter().map(|input| Input { number, ..input }));
            meanings[number] = pre.exprs.iter().map(|expr| self.uids.of_column(sides[number], expr)).collect();
        }
        let first = pres[0].columns.len();
        let place = |index: usize| -> Result<usize> {
            let (number, wanted) = match index.checked_sub(width) {
                None => (0, column(index)),
                Some(_) if index >= both => before[index - both].clone(),
                Some(index) => (1, column(index)),
            };
            let found = pres[number].exprs.iter().position(|expr| *expr == wanted);
            found.map(|found| number * first + found).ok_or_else(|| Error::internal("a join lost a column"))
        };
        let mut output = columns.iter().map(|&index| place(index)).collect::<Result<Vec<_>>>()?;
        let mut out_columns: Vec<_> = columns.iter().map(|&index| rel.columns[index].clone()).collect();
        if output.is_empty() {
            output.push(0);
            out_columns.push(pres[0].columns[0].clone());
        }
        if join.kind == JoinKind::Right || join.kind == JoinKind::Full {
            // Left columns may be null-padded, including one that is kept only to carry the row count.
            out_columns
                .iter_mut()
                .zip(&output)
                .filter(|(_, place)| **place < first)
                .for_each(|(column, _)| column.nullable = true);
        }
        let condition = condition.map(|condition| {
            let mut failed = None;
            let over = substitute(&condition, &mut |index| match place(index) {
                Ok(index) => column(index),
                Err(error) => {
                    failed = Some(error);
                    column(0)
                }
            });
            failed.map_or(Ok(over), Err)
        });
        let bounds = bounds.map(|bounds| {
            let [left, right] = bounds.columns();
            Ok(bounds.by([place(left)?, place(width + right)? - first]))
        });
        let kind = NodeKind::Join(JoinNode {
            kind: join.kind,
            keys,
            nulls_equal: join.keys.iter().map(|key| key.nulls_equal).collect(),
            condition: condition.transpose()?,
            output,
            bounds: bounds.transpose()?,
            matches_at_window_end: false,
            meanings,
            retracting: [false; 2],
            volatile: Default::default(),
        });
        let uid = self.uids.of_aggregate(rel);
        self.cumulative.extend((join.bounds.is_some() && rel.has_cumulative_windows()).then(|| uid.clone()));
        self.reasons.extend(join.placement.iter().map(|placement| (uid.clone(), placement.why.clone())));
        let ttls_ms = join.ttls_ms.iter().enumerate();
        self.ttls.extend(ttls_ms.filter_map(|(input, own)| Some((join_side(&uid, input), own.or(ttl_ms)?))));
        self.nodes.push(Node { kind, columns: out_columns, inputs, uid: Some(uid) });
        Ok(self.nodes.len() - 1)
    }
}

/// Removes the output and input columns of a join that are unused after its consumers have been pruned.
pub(super) fn prune(nodes: &mut [Node], index: usize) {
    let consumers: Vec<usize> =
        (0..nodes.len()).filter(|node| nodes[*node].inputs.iter().any(|input| input.from == index)).collect();
    let mut used = BTreeSet::new();
    for consumer in &consumers {
        let NodeKind::Calc { predicate, exprs } = &nodes[*consumer].kind else { return };
        predicate.iter().chain(exprs).for_each(|expr| {
            columns_of(expr, &mut |column| {
                used.insert(column);
            });
        });
    }
    if used.is_empty() {
        // Keep one column so that batches still carry their row count.
        used.insert(0);
    }
    let kept: Vec<usize> = used.into_iter().collect();
    for consumer in consumers {
        if let NodeKind::Calc { predicate, exprs } = &mut nodes[consumer].kind {
            for expr in predicate.iter_mut().chain(exprs) {
                *expr = substitute(expr, &mut |index| column(kept.binary_search(&index).unwrap_or(0)));
            }
        }
    }
    nodes[index].columns = kept.iter().map(|column| nodes[index].columns[*column].clone()).collect();
    let sides = nodes[index].inputs.clone();
    let NodeKind::Join(join) = &mut nodes[index].kind else { return };
    join.output = kept.iter().map(|column| join.output[*column]).collect();
    let read = join.keep_what_is_read();
    for input in sides {
        let read = &read[input.number];
        let node = &mut nodes[input.from];
        node.columns = read.iter().map(|column| node.columns[*column].clone()).collect();
        if let NodeKind::Calc { exprs, .. } = &mut node.kind {
            *exprs = read.iter().map(|column| exprs[*column].clone()).collect();
        }
    }
}

impl JoinNode {
    /// Renumbers the columns of both inputs to include only those that the join reads. Returns their old indexes.
    fn keep_what_is_read(&mut self) -> [Vec<usize>; 2] {
        let width = self.meanings[0].len();
        let mut read: [BTreeSet<usize>; 2] =
            [self.keys[0].iter().copied().collect(), self.keys[1].iter().copied().collect()];
        let mut add = |column: usize| match column.checked_sub(width) {
            None => read[0].insert(column),
            Some(column) => read[1].insert(column),
        };
        self.output.iter().for_each(|column| {
            add(*column);
        });
        self.condition.iter().for_each(|condition| {
            columns_of(condition, &mut |column| {
                add(column);
            });
        });
        if let Some(bounds) = &self.bounds {
            (0..2).for_each(|side| {
                read[side].insert(bounds.columns()[side]);
            });
        }
        let read =
            read.map(|columns| if columns.is_empty() { vec![0] } else { columns.into_iter().collect::<Vec<_>>() });
        let on_side = |side: usize, column: usize| read[side].binary_search(&column).unwrap_or(0);
        let place = |column: usize| match column.checked_sub(width) {
            None => on_side(0, column),
            Some(column) => read[0].len() + on_side(1, column),
        };
        self.output.iter_mut().for_each(|column| *column = place(*column));
        self.condition =
            self.condition.as_ref().map(|condition| substitute(condition, &mut |index| column(place(index))));
        for (side, columns) in read.iter().enumerate() {
            self.keys[side].iter_mut().for_each(|column| *column = on_side(side, *column));
            self.meanings[side] = columns.iter().map(|column| self.meanings[side][*column].clone()).collect();
        }
        let moved = |bounds: TimeBounds| {
            let [left, right] = bounds.columns();
            bounds.by([on_side(0, left), on_side(1, right)])
        };
        self.bounds = self.bounds.map(moved);
        read
    }
}

/// The conjuncts of a filter on a join, grouped by where they are evaluated.
struct Conditions {
    /// The conjuncts that are pushed down to each input.
    inputs: [Vec<Expr>; 2],
    /// The conjuncts that become part of the join condition.
    pairs: Vec<Expr>,
    /// The filter that remains on the join's output.
    above: Option<Expr>,
}

impl Conditions {
    fn new(join: &Join, predicate: Option<&Expr>, width: usize) -> Result<Self> {
        let mut inputs = [Vec::new(), Vec::new()];
        let mut pairs = Vec::new();
        let mut above = JoinCondition::of(join)?.after;
        // Do not filter the versioned input of a temporal join: dropping a version would make an older one current.
        let versions = matches!(join.bounds, Some(TimeBounds::Version { .. }));
        for condition in predicate.into_iter().flat_map(conjuncts) {
            let left = !join.kind.pads(1);
            let right = !join.kind.pads(0) && !versions;
            match Reads::of(&condition, width) {
                _ if weir_functions::reads_watermark(&condition) => above.push(condition),
                // A call must not overtake a condition that guards it, nor be overtaken by one that it guards.
                _ if has_user_calls(&condition) && !(pairs.is_empty() && above.is_empty()) => above.push(condition),
                _ if above.iter().any(has_user_calls) && can_fail(&condition) => above.push(condition),
                Reads::Left if left => inputs[0].push(condition),
                Reads::Right if right => inputs[1].push(of_right(&condition, width)),
                _ if join.kind == JoinKind::Inner && !has_user_calls(&condition) => pairs.push(condition),
                _ => above.push(condition),
            }
        }
        Ok(Self { inputs, pairs, above: conjunction(above) })
    }
}
