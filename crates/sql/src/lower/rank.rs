//! Lowers ranks and OVER aggregates.

use std::sync::Arc;

use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::graph::{
    AggregateFunction, AggregateSpec, Frame, OverMode, OverSpec, RankFunction, RankSpec, RowChanges, SortColumn,
};
use weir_types::{Error, Result};

use super::lowering::{Lowering, Piece};
use super::node::{Node, NodeKind};
use super::piece::PreCalc;
use crate::error::unsupported;
use crate::relations::over::{Time, by_time, emitted_by, time_of};
use crate::relations::{Column, Kind, Ranking, Rel, Role, Sort, column, column_index};

impl Lowering<'_> {
    pub(super) fn rank(&mut self, rel: &Arc<Rel>) -> Result<Vec<Piece>> {
        let Kind::Rank { input, ranking } = &rel.kind else { return Err(Error::internal("not a rank")) };
        // Arrival order has no ties, so every ranking function is equivalent to ROW_NUMBER.
        let by_arrival = is_by_arrival(&ranking.order, input);
        let function = if by_arrival { RankFunction::RowNumber } else { ranking.function };
        let ranking = &Ranking { function, ..ranking.clone() };
        let node = match self.known(rel) {
            Some(node) => node,
            None => self.rank_node(rel, input, ranking)?,
        };
        let mut exprs = self.results(node, input.columns.len(), 1);
        if ranking.function == RankFunction::RowNumber && ranking.to == Some(ranking.from) {
            exprs[input.columns.len()] = lit(ranking.from as i64);
        }
        Ok(vec![Piece { node, predicate: None, exprs }])
    }

    pub(super) fn over(&mut self, rel: &Arc<Rel>) -> Result<Vec<Piece>> {
        let Kind::Over { input, window, calls } = &rel.kind else { return Err(Error::internal("not an OVER")) };
        let node = match self.known(rel) {
            Some(node) => node,
            None => {
                let by_clock = window.order.iter().any(|sort| time_of(&sort.expr, input) == Some(Time::Processing));
                if by_clock && matches!(window.frame, Frame::Between { .. }) {
                    // An updated row would get a new processing time, and so a new position in the order.
                    let at = rel.columns.last().and_then(|column| column.at).unwrap_or(Location::empty());
                    let what = "this function or frame ordered by processing time";
                    return Err(unsupported(at, what, "Order by event time, or by another column."));
                }
                let mut pre = Self::all_of(input)?;
                let keys = add_all(&mut pre, &window.keys)?;
                let time = emitted_by(window, calls, input);
                let order = if time == Some(Time::Processing) && !is_distance(window.frame) {
                    Vec::new()
                } else {
                    sorted(&mut pre, &window.order)?
                };
                let aggregates = pre.calls(calls, |expr| Ok(expr.clone()))?;
                let spec = OverSpec { keys, order, frame: window.frame, aggregates, mode: mode(time) };
                self.stateful(rel, input, &pre, NodeKind::Over(spec), &rel.columns[input.columns.len()..])?
            }
        };
        Ok(vec![Piece { node, predicate: None, exprs: self.results(node, input.columns.len(), calls.len()) }])
    }

    fn rank_node(&mut self, rel: &Arc<Rel>, input: &Arc<Rel>, ranking: &Ranking) -> Result<usize> {
        let mut pre = Self::all_of(input)?;
        let Ranking { function, keys, order, from, to } = ranking;
        let time = by_time(order, input);
        let numbered = *function == RankFunction::RowNumber && *from == 1 && to.is_none();
        let columns = &rel.columns[input.columns.len()..];
        if let Some(time) = time.filter(|_| numbered) {
            // In time order, row numbers never change, so they are computed as a running count.
            let keys = add_all(&mut pre, keys)?;
            let order = if time == Time::Event { sorted(&mut pre, order)? } else { Vec::new() };
            let count =
                AggregateSpec { function: AggregateFunction::Count, argument: None, distinct: false, filter: None };
            let frame = Frame::Rows { preceding: None };
            let aggregates = vec![count];
            let spec = OverSpec { keys, order, frame, aggregates, mode: mode(Some(time)) };
            return self.stateful(rel, input, &pre, NodeKind::Over(spec), columns);
        }
        let ends = |key: &Expr| column_index(key).filter(|index| input.columns[*index].role == Role::WindowEnd);
        let starts = |key: &Expr| column_index(key).is_some_and(|index| input.columns[index].role == Role::WindowStart);
        let window_end = keys.iter().find_map(ends).filter(|_| keys.iter().any(starts));
        let single = *function == RankFunction::RowNumber && *to == Some(*from);
        // Among rows with the same timestamp, the one that arrives last counts as the latest.
        let newest_first =
            single && matches!(order.as_slice(), [sort] if sort.descending && time_of(&sort.expr, input).is_some());
        let arrival = is_by_arrival(order, input);
        let spec = RankSpec {
            function: *function,
            keys: add_all(&mut pre, keys)?,
            order: if arrival && (newest_first || time.is_some()) { Vec::new() } else { sorted(&mut pre, order)? },
            newest_first,
            from: *from,
            to: *to,
            rank_column: true,
            window_end,
            input: RowChanges::Inserts,
            update_before: false,
            at_end: false,
        };
        self.stateful(rel, input, &pre, NodeKind::Rank(spec), columns)
    }

    /// Creates a projection with all columns of `input`, to which more can be added.
    fn all_of(input: &Rel) -> Result<PreCalc> {
        let mut pre = PreCalc::new(input)?;
        for (index, found) in input.columns.iter().enumerate() {
            pre.add(column(index), &found.name)?;
        }
        Ok(pre)
    }

    /// Adds a stateful node that outputs its input columns followed by `added`, and returns its index.
    fn stateful(
        &mut self,
        rel: &Arc<Rel>,
        input: &Arc<Rel>,
        pre: &PreCalc,
        kind: NodeKind,
        added: &[Column],
    ) -> Result<usize> {
        let ttl_ms = self.ttl_ms.take();
        let inputs = self.computed(input, None, pre)?;
        let passed = rel.columns.iter().zip(&pre.columns).take(input.columns.len());
        // The location for errors about columns that cannot be stored in state.
        let at = added.iter().find_map(|column| column.at);
        let passed =
            passed.map(|(named, computed)| Column { role: named.role, at: computed.at.or(at), ..computed.clone() });
        let rest =
            pre.columns[input.columns.len()..].iter().map(|column| Column { role: Role::Plain, ..column.clone() });
        let columns = passed.chain(rest).chain(added.iter().cloned()).collect();
        let uid = Some(self.uids.of_aggregate(rel));
        self.ttls.extend(uid.clone().zip(ttl_ms));
        let has_windows = matches!(&kind, NodeKind::Rank(rank) if rank.window_end.is_some());
        self.cumulative.extend(uid.clone().filter(|_| has_windows && rel.has_cumulative_windows()));
        self.nodes.push(Node { kind, columns, inputs, uid });
        self.aggregates.insert(Arc::as_ptr(rel), self.nodes.len() - 1);
        Ok(self.nodes.len() - 1)
    }

    /// Selects the first `input` and the last `added` columns of a node, skipping the helper columns between them.
    fn results(&self, node: usize, input: usize, added: usize) -> Vec<Expr> {
        let width = self.nodes[node].columns.len();
        (0..input).chain(width - added..width).map(column).collect()
    }
}

/// Returns whether rows are ordered only by processing time, in either direction.
fn is_by_arrival(order: &[Sort], input: &Rel) -> bool {
    matches!(order, [sort] if time_of(&sort.expr, input) == Some(Time::Processing))
}

fn mode(time: Option<Time>) -> OverMode {
    match time {
        Some(Time::Event) => OverMode::EventTime,
        Some(Time::Processing) => OverMode::ProcessingTime,
        None => OverMode::Updates { input: RowChanges::Inserts, update_before: false },
    }
}

fn is_distance(frame: Frame) -> bool {
    matches!(frame, Frame::Range { preceding: Some(_) })
}

fn add_all(pre: &mut PreCalc, exprs: &[Expr]) -> Result<Vec<usize>> {
    exprs.iter().map(|expr| pre.add(expr.clone(), "")).collect()
}

pub(super) fn sorted(pre: &mut PreCalc, order: &[Sort]) -> Result<Vec<SortColumn>> {
    let sort = |Sort { expr, descending, nulls_first }: &Sort| {
        let descending = *descending;
        let nulls_first = *nulls_first;
        Ok(SortColumn { column: pre.add(expr.clone(), "")?, descending, nulls_first })
    };
    order.iter().map(sort).collect()
}
