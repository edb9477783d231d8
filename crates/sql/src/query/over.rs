//! Turns OVER calls into rank and OVER aggregate relations.

use std::sync::Arc;

use sqlparser::tokenizer::Location;
use weir_types::graph::Frame;

use crate::bind::{OverCall, OverFunction};
use crate::relations::over::{aggregated, ranked};
use crate::relations::{OverWindow, Ranking, Rel};

/// Appends the results of `calls` to the columns of `input`, and returns the relation and each result's index. Ranks
/// come last, so that a filter on the last rank can turn it into a Top-N.
pub(crate) fn with_calls(input: Arc<Rel>, calls: Vec<OverCall>) -> (Arc<Rel>, Vec<usize>) {
    let mut rel = input;
    let mut columns = vec![0; calls.len()];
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
    for (window, indices, at) in windows {
        let aggregates = indices.iter().filter_map(|&index| match &calls[index].function {
            OverFunction::Aggregate(call) => Some(call.as_ref().clone()),
            OverFunction::Rank(_) => None,
        });
        let first = rel.columns.len();
        indices.iter().zip(first..).for_each(|(&index, column)| columns[index] = column);
        rel = Arc::new(aggregated(rel, window, aggregates.collect(), at));
    }
    for (index, call) in calls.into_iter().enumerate() {
        if let OverFunction::Rank(function) = call.function {
            let OverWindow { keys, order, frame: _ } = call.window;
            columns[index] = rel.columns.len();
            let ranking = Ranking { function, keys, order, from: 1, to: None };
            rel = Arc::new(ranked(rel, ranking, call.at));
        }
    }
    (rel, columns)
}
