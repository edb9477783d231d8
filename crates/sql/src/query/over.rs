//! Turns OVER calls into rank and OVER aggregate relations.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::Result;
use weir_types::function::FunctionKind;
use weir_types::graph::{AggregateFunction, Frame};

use super::percentiles::{Percentiles, is_percentile};
use crate::bind::over::{placeholder, resolve};
use crate::bind::{FrameAccumulator, OverCall, OverFunction, Value};
use crate::relations::over::{aggregated, is_cumulative, keeps_accumulator, ranked};
use crate::relations::user_call::UserCall;
use crate::relations::{Call, OverWindow, Ranking, Rel, internal};
use crate::settings::PercentilePushdown;

/// The places of the results of OVER calls.
pub(crate) struct OverResults {
    /// The column of each call.
    columns: Vec<usize>,
    /// The placeholders whose columns have the result of a user-defined aggregate, instead of the array of its arguments.
    accumulated: Vec<Expr>,
    /// The calls of `PERCENTILE` that are computed directly after their window, each with its column.
    percentiles: Vec<(Expr, Expr)>,
}

/// The parts of a query that read the results of its OVER calls.
pub(crate) struct OverReaders<'a> {
    /// The expressions whose calls of `PERCENTILE` may be computed early.
    exprs: Vec<&'a Expr>,
    /// Whether the joins of subqueries follow the calls.
    has_joins: bool,
}

impl<'a> OverReaders<'a> {
    pub(crate) fn new(
        values: impl IntoIterator<Item = &'a Value>,
        has_joins: bool,
        pushdown: PercentilePushdown,
    ) -> Self {
        let exprs = values.into_iter().filter(|_| pushdown == PercentilePushdown::Everywhere).map(|value| &value.expr);
        Self { exprs: exprs.collect(), has_joins }
    }
}

impl OverResults {
    /// Replaces the placeholders of the calls with their columns.
    pub(crate) fn resolve(&self, expr: &Expr) -> Result<Expr> {
        if self.accumulated.is_empty() && self.percentiles.is_empty() {
            return resolve(expr, &self.columns);
        }
        let without_calls = expr.clone().transform_down(|node| {
            if let Some((_, column)) = self.percentiles.iter().find(|(call, _)| *call == node) {
                return Ok(Transformed::new(column.clone(), true, TreeNodeRecursion::Jump));
            }
            Ok(match UserCall::of(&node) {
                Some((_, [rows])) if self.accumulated.contains(rows) => {
                    Transformed::new(rows.clone(), true, TreeNodeRecursion::Jump)
                }
                _ => Transformed::no(node),
            })
        });
        resolve(&without_calls.data().map_err(internal)?, &self.columns)
    }

    /// Appends the percentiles that `exprs` take of the calls with these `indices`, which are the last columns of `window`.
    fn with_percentiles(&mut self, window: Arc<Rel>, indices: &[usize], exprs: &[&Expr]) -> Result<Arc<Rel>> {
        let percentiles = Percentiles::after(&window);
        let is_own = |list: &Expr| indices.iter().any(|index| *list == placeholder(*index));
        let mut calls = Vec::new();
        for expr in exprs {
            let find = |node: &Expr| {
                calls.extend(is_percentile(node, is_own).then(|| node.clone()));
                Ok(TreeNodeRecursion::Continue)
            };
            expr.apply(find).map_err(internal)?;
        }
        for call in calls {
            let column = percentiles.extract(resolve(&call, &self.columns)?)?;
            self.percentiles.push((call, column));
        }
        percentiles.append_to(window)
    }
}

/// Appends the results of `calls` to the columns of `input`. Ranks come last, so that a filter on the last rank can turn it
/// into a Top-N.
pub(crate) fn with_calls(
    input: Arc<Rel>,
    calls: Vec<OverCall>,
    readers: &OverReaders<'_>,
) -> Result<(Arc<Rel>, OverResults)> {
    let mut rel = input;
    let mut results = OverResults { columns: vec![0; calls.len()], accumulated: Vec::new(), percentiles: Vec::new() };
    let mut windows: Vec<(OverWindow, Vec<usize>, Location)> = Vec::new();
    for (index, call) in calls.iter().enumerate() {
        if matches!(call.function, OverFunction::Aggregate(_)) {
            match windows.iter_mut().find(|(window, ..)| *window == call.window) {
                Some((_, known, _)) => known.push(index),
                None => windows.push((call.window.clone(), vec![index], call.at)),
            }
        }
    }
    // Put windows that can be append-only first, because everything downstream of an updating window is updating too.
    windows.sort_by_key(|(window, ..)| matches!(window.frame, Frame::Between { .. }));
    let has_consumers = readers.has_joins || calls.iter().any(|call| matches!(call.function, OverFunction::Rank(_)));
    let last = windows.len().saturating_sub(1);
    for (number, (window, indices, at)) in windows.into_iter().enumerate() {
        let mut aggregates: Vec<Call> = Vec::new();
        for &index in &indices {
            let OverFunction::Aggregate(call) = &calls[index].function else { continue };
            let mut call = Call::clone(call);
            if let Some(FrameAccumulator { function, signature, is_cumulative_only }) = calls[index].accumulator.clone()
                && let FunctionKind::Aggregate { can_retract, .. } = signature.kind
                && keeps_accumulator(&window, &rel, can_retract)
                && (!is_cumulative_only || is_cumulative(&window, &rel))
            {
                call = Call { function: AggregateFunction::User(function), data_type: signature.result, ..call };
                results.accumulated.push(placeholder(index));
            }
            // Functions with the same arguments share their array.
            let position = aggregates.iter().position(|known| *known == call).unwrap_or_else(|| {
                aggregates.push(call);
                aggregates.len() - 1
            });
            results.columns[index] = rel.columns.len() + position;
        }
        rel = Arc::new(aggregated(rel, window, aggregates, at));
        if has_consumers || number < last {
            rel = results.with_percentiles(rel, &indices, &readers.exprs)?;
        }
    }
    for (index, call) in calls.into_iter().enumerate() {
        if let OverFunction::Rank(function) = call.function {
            let OverWindow { keys, order, frame: _ } = call.window;
            results.columns[index] = rel.columns.len();
            let ranking = Ranking { function, keys, order, from: 1, to: None };
            rel = Arc::new(ranked(rel, ranking, call.at));
        }
    }
    Ok((rel, results))
}
