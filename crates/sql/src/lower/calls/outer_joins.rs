//! Rewrites an outer, semi or anti join whose condition passes both inputs to one call.
//!
//! A join cannot call a worker, and only an inner join can apply its condition afterwards. Whether a left row matches
//! depends only on the values that the condition reads. An inner join therefore finds the matches of each distinct
//! combination of those values, and the left rows are joined with the matches by equality.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNode;
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::Result;
use weir_types::graph::JoinKind;

use crate::query::distinct;
use crate::relations::decorrelate::is_drawn;
use crate::relations::join::{Reads, join as joined, with_ttls};
use crate::relations::user_call::UserCall;
use crate::relations::{Column, Join, Key, Kind, Rel, column, columns_of, internal, substitute};

/// Returns a relation with the rows of `rel`, which is `join`, or `None` if the join needs no rewrite or permits none.
pub(crate) fn with_inner_calls(rel: &Rel, join: &Join) -> Result<Option<Arc<Rel>>> {
    let (width, right_width) = (join.left.columns.len(), join.right.columns.len());
    // A join with time bounds would lose them, and keep its rows forever.
    let Some(condition) = join.condition.as_ref().filter(|_| join.kind != JoinKind::Inner && join.bounds.is_none())
    else {
        return Ok(None);
    };
    let reads_both = |node: &Expr| Ok(UserCall::of(node).is_some() && Reads::of(node, width) == Reads::Both);
    if !condition.exists(reads_both).map_err(internal)? {
        return Ok(None);
    }
    let is_mirrored = join.kind == JoinKind::Right;
    let (kind, kept, other) =
        if is_mirrored { (JoinKind::Left, &join.right, &join.left) } else { (join.kind, &join.left, &join.right) };
    let kept_width = kept.columns.len();
    // The place of a column if the kept side comes first.
    let place = |index: usize| if is_mirrored { (index + right_width) % (width + right_width) } else { index };
    let on = join.on();
    let mut read = BTreeSet::new();
    for part in &on {
        columns_of(part, &mut |index| read.extend(Some(place(index)).filter(|index| *index < kept_width)));
    }
    let read: Vec<usize> = read.into_iter().collect();
    // The kept side is evaluated twice, and must have the same values both times.
    if has_volatile_filter(kept) || read.iter().any(|index| is_drawn(kept, &column(*index), &mut HashSet::new())) {
        return Ok(None);
    }

    let values = distinct(Arc::clone(kept).pick(read.iter().copied()), None, Location::empty())?;
    let marker = (lit(true), Column::plain("$matches", DataType::Boolean, false));
    let marked: Vec<_> = (0..).map(column).zip(values.columns.iter().cloned()).chain([marker]).collect();
    let other_start = marked.len();
    let of_values = |index: usize| read.binary_search(&index).unwrap_or_else(|_| other_start + index - kept_width);
    let on = on.iter().map(|part| substitute(part, &mut |index| column(of_values(place(index))))).collect();
    // The right join of a full join is rewritten in turn.
    let inner_kind = if kind == JoinKind::Full { JoinKind::Right } else { JoinKind::Inner };
    let matches = joined(inner_kind, values.project(marked), Arc::clone(other), on, None)?;

    let key = |(value, index): (usize, &usize)| Key { sides: [column(*index), column(value)], nulls_equal: true };
    let mut on: Vec<Expr> = read.iter().enumerate().map(|pair| key(pair).condition(kept_width)).collect();
    on.extend((kind == JoinKind::Full).then(|| column(kept_width + read.len()).is_not_null()));
    let [left_ttl, right_ttl] = join.ttls_ms;
    let ttls_ms = if is_mirrored { [right_ttl, left_ttl] } else { [left_ttl, right_ttl] };
    let result = with_ttls(joined(kind, Arc::clone(kept), matches, on, join.hint.clone())?, ttls_ms);
    let output = (0..).map(place).map(|index| column(if index < kept_width { index } else { index + other_start }));
    Ok(Some(result.project(output.zip(rel.columns.iter().cloned()))))
}

/// Returns whether `rel` has a non-deterministic filter, which could pass different rows to each of its consumers.
fn has_volatile_filter(mut rel: &Rel) -> bool {
    loop {
        match &rel.kind {
            Kind::Calc { predicate: Some(predicate), .. } if predicate.is_volatile() => return true,
            Kind::Calc { input, .. } | Kind::StateTtl { input, .. } | Kind::Window { input, .. } => rel = input,
            Kind::Union(inputs) => return inputs.iter().any(|input| has_volatile_filter(input)),
            _ => return false,
        }
    }
}
