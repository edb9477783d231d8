//! Optimises a single join: extracts its keys from the conditions, and pushes filters down to its inputs.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_types::Result;
use weir_types::graph::{JoinKind, TimeBounds};

use super::conditions::{factored, following, implied, is_exact, is_movable, is_searchable};
use super::facts::RelStats;
use super::{Filtered, Optimizer};
use crate::relations::join::nulls::without_padding;
use crate::relations::join::{Reads, of_right};
use crate::relations::simplify::{conjunction, conjuncts};
use crate::relations::{Join, Key, Kind, Placement, Rel};

/// The conditions of a join, grouped by where they are evaluated.
#[derive(Default)]
struct Asked {
    of_sides: [Vec<Expr>; 2],
    keys: Vec<Key>,
    of_pairs: Vec<Expr>,
}

impl Optimizer<'_> {
    pub(super) fn join(&mut self, rel: &Arc<Rel>, join: &Join, filters: &[Expr]) -> Result<Filtered> {
        if let Some(bounds) = join.bounds {
            return self.bounded(rel, join, bounds, filters);
        }
        if let Some(ordered) = self.in_order(rel, join, filters) {
            return Ok((self.passing(&ordered, Vec::new())?, vec![true; filters.len()]));
        }
        let width = join.left.columns.len();
        let kind = without_padding(join.kind, filters, width, true);
        let mut asked = Asked { keys: join.keys.clone(), ..Asked::default() };
        join.condition.iter().flat_map(conjuncts).for_each(|condition| asked.add(kind, &condition, width));
        let taken = filters.iter().map(|filter| asked.take(kind, filter, width)).collect();
        self.add_implied(&mut asked, kind, join);
        let Asked { of_sides: [of_left, of_right], keys, of_pairs } = asked;
        let left = self.passing(&join.left, of_left)?;
        let right = self.passing(&join.right, of_right)?;
        let why = self.staying.get(&Arc::as_ptr(rel)).cloned().flatten();
        let placement = why.map(|why| Placement { name: None, why }).or_else(|| join.placement.clone());
        let is_same = join.condition.iter().flat_map(conjuncts).eq(of_pairs.iter().cloned());
        let condition = if is_same { join.condition.clone() } else { conjunction(of_pairs) };
        let is_same = is_same && (kind, &keys, &placement) == (join.kind, &join.keys, &join.placement);
        let join = Join { kind, left, right, keys, condition, placement, ..join.clone() };
        if let Some(rel) = self.by_summaries(&join)? {
            return Ok((rel, taken));
        }
        self.remark_pairs(&join);
        let rel = match is_same {
            true => rel.over(vec![join.left, join.right]),
            false => Arc::new(Rel { kind: Kind::Join(Box::new(join)), columns: rel.columns.clone() }),
        };
        Ok((rel, taken))
    }

    /// Optimises a time-bounded join. It keeps its position and its inputs, and can only gain keys.
    fn bounded(&mut self, rel: &Arc<Rel>, join: &Join, bounds: TimeBounds, filters: &[Expr]) -> Result<Filtered> {
        let sides = vec![self.passing(&join.left, Vec::new())?, self.passing(&join.right, Vec::new())?];
        let mut rel = rel.over(sides);
        let width = join.left.columns.len();
        let conditions = join.condition.iter().flat_map(conjuncts).flat_map(|condition| factored(&condition));
        let keys: Vec<Key> = conditions.filter_map(|condition| Key::of(&condition, width)).collect();
        if !keys.is_empty()
            && !matches!(bounds, TimeBounds::Version { .. })
            && let Kind::Join(join) = &mut Arc::make_mut(&mut rel).kind
        {
            join.keys.extend(keys);
        }
        Ok((rel, vec![false; filters.len()]))
    }

    /// Adds the input filters that are implied by an OR over both sides, or by a filter on the other side's key.
    fn add_implied(&mut self, asked: &mut Asked, kind: JoinKind, join: &Join) {
        let sides = [&join.left, &join.right];
        let width = join.left.columns.len();
        let known = sides.map(|side| self.facts.of(side));
        for side in (0..2).filter(|side| !gives_alone(kind, *side)) {
            let reads = [Reads::Left, Reads::Right][side];
            let of_pairs = asked.of_pairs.iter().filter_map(|condition| implied(condition, width, reads));
            let mut found: Vec<Expr> =
                of_pairs.map(|filter| if side == 0 { filter } else { of_right(&filter, width) }).collect();
            let of_other = [known[1 - side].filters.as_slice(), &asked.of_sides[1 - side]].concat();
            for key in asked.keys.iter().filter(|key| is_exact(&key.sides[side], sides[side])) {
                found.extend(following(&of_other, &key.sides[1 - side], &key.sides[side]));
            }
            for filter in found {
                if !known[side].filters.contains(&filter) && !asked.of_sides[side].contains(&filter) {
                    asked.of_sides[side].push(filter);
                }
            }
        }
    }

    /// Warns about a join that must compare all pairs of rows, unless one side is known to be small.
    fn remark_pairs(&mut self, join: &Join) {
        let width = join.left.columns.len();
        let left = self.facts.of(&join.left);
        let right = self.facts.of(&join.right);
        let is_small = |rel: &Rel, known: &RelStats| known.is_single() || is_of_script(rel);
        if !join.keys.is_empty()
            || join.condition.iter().flat_map(conjuncts).any(|condition| is_searchable(&condition, width))
            || (join.kind.is_filter() && join.condition.is_none())
            || is_small(&join.left, &left)
            || is_small(&join.right, &right)
        {
            return;
        }
        self.catalog.remark(format!(
            "no equality or range condition joins {} with {}: this is a cross join with parallelism 1",
            left.name, right.name
        ));
    }
}

impl Asked {
    /// Classifies one of the join's own conditions.
    fn add(&mut self, kind: JoinKind, condition: &Expr, width: usize) {
        let parts = factored(condition);
        // An earlier condition may guard a later one, so only the first may become a key if it can fail.
        let is_first = self.of_pairs.is_empty() && self.keys.is_empty();
        for part in parts {
            let moves = is_movable(&part);
            match (Reads::of(&part, width), Key::of(&part, width)) {
                (Reads::Left, _) if moves && !gives_alone(kind, 0) => self.of_sides[0].push(part),
                (Reads::Right, _) if moves && !gives_alone(kind, 1) => self.of_sides[1].push(of_right(&part, width)),
                (_, Some(key)) if self.keys.contains(&key) => {}
                (_, Some(key)) if moves || (is_first && !part.is_volatile()) => self.keys.push(key),
                _ => self.of_pairs.push(part),
            }
        }
    }

    /// Pushes a filter on the join's output into the join, and returns whether that was possible.
    fn take(&mut self, kind: JoinKind, filter: &Expr, width: usize) -> bool {
        match (kind, Reads::of(filter, width)) {
            (JoinKind::Inner, _) => self.add(kind, filter, width),
            (JoinKind::Left | JoinKind::Semi | JoinKind::Anti, Reads::Left) => self.of_sides[0].push(filter.clone()),
            (JoinKind::Right, Reads::Right) => self.of_sides[1].push(of_right(filter, width)),
            _ => return false,
        }
        true
    }
}

/// Returns whether the join emits unmatched rows of `side`. If so, the join condition must not filter that input.
fn gives_alone(kind: JoinKind, side: usize) -> bool {
    kind.pads(side) || (kind == JoinKind::Anti && side == 0)
}

/// Returns whether the rows come from VALUES or are grouped only by boolean keys, so that there are few of them.
fn is_of_script(rel: &Rel) -> bool {
    match &rel.kind {
        Kind::Scan(table) => table.is_single_row(),
        Kind::Calc { input, .. } | Kind::Correlate { input, .. } => is_of_script(input),
        Kind::Group { keys, .. } => rel.columns[..keys.len()].iter().all(|key| key.data_type == DataType::Boolean),
        _ => false,
    }
}

/// Returns whether a relation is a chain of inner joins that includes a cross join, ignoring filters and projections.
pub(super) fn makes_all_pairs(rel: &Rel) -> bool {
    budget::check();
    match &rel.kind {
        Kind::Calc { input, .. } => makes_all_pairs(input),
        Kind::Join(join) if join.is_movable() => {
            (join.keys.is_empty() && join.condition.is_none()) || makes_all_pairs(&join.left)
        }
        _ => false,
    }
}
