//! Orders inner joins greedily: each step takes the join that is least likely to produce many rows.
//!
//! Few statistics exist before a job runs, and the script's author knows the data. The written order is therefore
//! changed only to prefer a join on a unique key, which cannot multiply rows, or to avoid a cross join.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::prelude::Expr;

use super::conditions::factored;
use super::facts::{Columns, RelStats, uncast};
use super::{Joins, Optimizer};
use crate::lower::uid_prefix;
use crate::relations::join::region::{Equalities, Region, Set, Step, Tie, members};
use crate::relations::simplify::can_fail;
use crate::relations::{Join, Kind, Rel, column, substitute};

/// The assumed row count of a table that has no statistics and references no other table.
const ROWS_UNKNOWN: f64 = 1_000.0;
/// The assumed number of rows that reference each row of another table.
const FAN_OUT: f64 = 10.0;
/// The maximum number of unique keys that are tracked for a join result.
const KEYS_MAX: usize = 16;

/// The kind of connection between two join inputs, in order of preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum EdgeKind {
    /// The job that is being restored has this join.
    Restored,
    /// One side is joined on a unique key, so each row of the other side has at most one match.
    Key,
    /// Equalities that are written in the script.
    Equality,
    /// Derived equalities, or equalities between references to a third table. Many rows may share their values.
    Common,
    Condition,
    /// One side has one row.
    Single,
    Nothing,
}

/// A set of relations that have been joined, with its estimates.
#[derive(Clone)]
struct Side {
    set: Set,
    /// The unique keys, over the columns of the region.
    keys: Vec<Columns>,
    rows: f64,
    /// The estimated selectivity of the filters.
    share: f64,
}

struct Candidate {
    sides: [usize; 2],
    edge_kind: EdgeKind,
    /// Whether each side is joined on one of its unique keys.
    is_by_key: [bool; 2],
    joined: Side,
    cost: f64,
}

impl Optimizer<'_> {
    /// Reorders the join tree rooted at `rel` and applies `filters` to it. Returns `None` if the written order is kept.
    pub(super) fn in_order(&mut self, rel: &Arc<Rel>, join: &Join, filters: &[Expr]) -> Option<Arc<Rel>> {
        if !self.reorders || !join.is_movable() || self.staying.contains_key(&Arc::as_ptr(rel)) {
            return None;
        }
        let mut region = self.region(rel);
        if region.relations.len() < 3 {
            return None;
        }
        self.has_chosen = true;
        let filters: Vec<Expr> =
            filters.iter().map(|said| substitute(said, &mut |at| region.exprs[at].clone())).collect();
        region.conditions = region.conditions.iter().chain(&filters).flat_map(factored).collect();
        let known: Vec<RelStats> = region.relations.iter().map(|rel| RelStats::clone(&self.facts.of(rel))).collect();
        let order = Order::new(&region, known, self.joins);
        let steps = order.steps();
        if !region.is_as_written(&steps) {
            return Some(region.joined(steps));
        }
        for (sides, join) in &region.written {
            let why = steps.iter().find(|step| step.sides == *sides).map(|step| step.why.clone());
            self.staying.insert(Arc::as_ptr(join), why);
        }
        None
    }

    /// Prevents the reordering of the join tree at the top of `rel`.
    pub(super) fn keep_order(&mut self, rel: &Arc<Rel>) {
        match &rel.kind {
            Kind::Calc { input, .. } => self.keep_order(input),
            _ => self.staying.extend(self.region(rel).written.iter().map(|(_, join)| (Arc::as_ptr(join), None))),
        }
    }

    fn region(&self, rel: &Arc<Rel>) -> Region {
        Region::of(rel, &|below| !self.shared.contains(&Arc::as_ptr(below)))
    }
}

struct Order<'r> {
    region: &'r Region,
    equal: Equalities,
    /// The set of relations that each condition reads.
    reads: Vec<Set>,
    /// The description of each relation.
    names: Vec<String>,
    sides: Vec<Side>,
    /// The uid prefixes of the snapshot whose join order must be reproduced, if any.
    restored: Option<BTreeSet<&'r str>>,
}

impl<'r> Order<'r> {
    fn new(region: &'r Region, mut known: Vec<RelStats>, joins: &'r Joins) -> Self {
        let reads: Vec<Set> = region.conditions.iter().map(|condition| region.reads(condition)).collect();
        for (condition, reads) in region.conditions.iter().zip(&reads).filter(|(_, reads)| reads.is_power_of_two()) {
            let at = reads.trailing_zeros() as usize;
            let first = region.firsts[at];
            known[at].filter(&substitute(condition, &mut |index| column(index - first)));
        }
        let side = |(at, known): (usize, &RelStats)| {
            let keys = known.keys.iter().map(|key| key.iter().map(|own| region.firsts[at] + own).collect()).collect();
            Side { set: 1 << at, keys, rows: known.rows.unwrap_or(ROWS_UNKNOWN), share: known.share }
        };
        let restored = match joins {
            Joins::Like(uids) => Some(uids.iter().filter_map(|uid| uid.get(..uid_prefix("").len())).collect()),
            Joins::Anew | Joins::AsWritten => None,
        };
        let sides = known.iter().enumerate().map(side).collect();
        let names = known.iter().map(|known| known.name.clone()).collect();
        let mut order = Self { region, equal: Equalities::of(region), reads, names, sides, restored };
        order.guess_rows(&known);
        order
    }

    /// Estimates row counts. A table of unknown size that references another's unique key is assumed to be the larger
    /// one.
    fn guess_rows(&mut self, known: &[RelStats]) {
        let all = 0..self.sides.len();
        let pairs = all.clone().flat_map(|one| all.clone().map(move |other| [one, other]));
        let refers = |&[one, other]: &[usize; 2]| {
            let ties: Vec<Tie<'_>> = self.equal.between([1 << one, 1 << other]).filter(|tie| tie.is_written).collect();
            one != other
                && known[one].rows.is_none()
                && self.is_by_key([&self.sides[one], &self.sides[other]], &ties) == [false, true]
        };
        let refers: Vec<[usize; 2]> = pairs.filter(refers).collect();
        for _ in all {
            for &[one, other] in &refers {
                self.sides[one].rows = self.sides[one].rows.max(self.sides[other].rows * FAN_OUT);
            }
        }
        for (side, known) in self.sides.iter_mut().zip(known) {
            side.rows = if known.is_single() { 1.0 } else { side.rows * side.share };
        }
    }

    /// Returns the chosen joins in topological order.
    fn steps(&self) -> Vec<Step> {
        let best = self.chosen(|_| true);
        let is_restored = best.iter().any(|(edge_kind, _)| *edge_kind == EdgeKind::Restored);
        // After reordering, a condition may fail on rows that an earlier join would have removed.
        let may_fail = self
            .region
            .conditions
            .iter()
            .zip(&self.reads)
            .any(|(said, reads)| reads.count_ones() > 1 && can_fail(said));
        if is_restored || (self.restored.is_none() && !may_fail) {
            return best.into_iter().map(|(_, step)| step).collect();
        }
        let written = self.chosen(|sides| self.region.written.iter().any(|(written, _)| *written == sides));
        let pairs =
            |steps: &[(EdgeKind, Step)]| steps.iter().filter(|(edge_kind, _)| *edge_kind == EdgeKind::Nothing).count();
        let steps = if self.restored.is_none() && pairs(&best) < pairs(&written) { best } else { written };
        steps.into_iter().map(|(_, step)| step).collect()
    }

    /// Greedily picks the best join that `may` allows, until none is left.
    fn chosen(&self, may: impl Fn([Set; 2]) -> bool) -> Vec<(EdgeKind, Step)> {
        let mut sides = self.sides.clone();
        let mut steps = Vec::new();
        loop {
            let pairs = (0..sides.len()).flat_map(|left| (left + 1..sides.len()).map(move |right| [left, right]));
            let pairs = pairs.filter(|pair| may(pair.map(|side| sides[side].set)));
            let is_written =
                |of: &Candidate| self.region.written.iter().any(|(sets, _)| *sets == of.sides.map(|at| sides[at].set));
            let better = |one: &Candidate, other: &Candidate| {
                one.edge_kind
                    .cmp(&other.edge_kind)
                    .then(one.cost.total_cmp(&other.cost))
                    .then(is_written(other).cmp(&is_written(one)))
            };
            // `min_by` returns the first of equal candidates, which preserves the written order.
            let Some(best) = pairs.map(|pair| self.candidate(&sides, pair)).min_by(better) else { return steps };
            let [left, right] = best.sides;
            let why = self.why(&best, [&sides[left], &sides[right]]);
            steps.push((best.edge_kind, Step { sides: [sides[left].set, sides[right].set], why }));
            sides.remove(right);
            sides[left] = best.joined;
        }
    }

    fn is_by_key(&self, sides: [&Side; 2], ties: &[Tie<'_>]) -> [bool; 2] {
        [0, 1].map(|side| {
            let equal = ties.iter().flat_map(|tie| self.equal.class(tie.class).chain([tie.sides[side]]));
            let compared: Columns = equal.filter_map(uncast).collect();
            !ties.is_empty() && sides[side].keys.iter().any(|key| key.is_subset(&compared))
        })
    }

    fn candidate(&self, all: &[Side], sides: [usize; 2]) -> Candidate {
        let [left, right] = sides.map(|side| &all[side]);
        let sets = [left.set, right.set];
        let set = left.set | right.set;
        let ties: Vec<Tie<'_>> = self.equal.between(sets).collect();
        let is_by_key = self.is_by_key([left, right], &ties);
        let is_single = [left, right].iter().any(|side| side.keys.iter().any(BTreeSet::is_empty));
        let is_about_both = |reads: &Set| reads & !set == 0 && sets.iter().all(|side| reads & side != 0);
        let edge_kind = match &self.restored {
            Some(uids) if uids.contains(uid_prefix(&self.region.name(sets)).as_str()) => EdgeKind::Restored,
            _ if is_by_key != [false; 2] => EdgeKind::Key,
            _ if ties.iter().any(|tie| tie.is_written) && !self.refer_to_third(&ties) => EdgeKind::Equality,
            _ if !ties.is_empty() => EdgeKind::Common,
            _ if self.reads.iter().any(is_about_both) => EdgeKind::Condition,
            _ if is_single => EdgeKind::Single,
            _ => EdgeKind::Nothing,
        };
        let (rows, mut keys) = match is_by_key {
            [true, true] => (
                (left.rows * right.share).min(right.rows * left.share),
                [left.keys.clone(), right.keys.clone()].concat(),
            ),
            [false, true] => (left.rows * right.share, left.keys.clone()),
            [true, false] => (right.rows * left.share, right.keys.clone()),
            [false, false] => {
                let both = left.keys.first().zip(right.keys.first()).map(|(left, right)| left | right);
                (left.rows.max(right.rows) * if is_single { 1.0 } else { FAN_OUT }, Vec::from_iter(both))
            }
        };
        keys.truncate(KEYS_MAX);
        // For other kinds of edges, the estimates are less reliable than the written order.
        let cost = if edge_kind <= EdgeKind::Key { left.rows + right.rows + rows } else { 0.0 };
        Candidate {
            sides,
            edge_kind,
            is_by_key,
            joined: Side { set, keys, rows, share: left.share * right.share },
            cost,
        }
    }

    /// Returns whether the equalities cover exactly a third table's key, as when customers and suppliers are joined by
    /// nation.
    fn refer_to_third(&self, ties: &[Tie<'_>]) -> bool {
        let classes: Vec<Columns> =
            ties.iter().map(|tie| self.equal.class(tie.class).filter_map(uncast).collect()).collect();
        let is_it = |key: &Columns| {
            let is_compared = |column: &usize| classes.iter().any(|class| class.contains(column));
            key.iter().all(is_compared) && classes.iter().all(|class| !class.is_disjoint(key))
        };
        self.sides.iter().flat_map(|side| &side.keys).any(is_it)
    }

    fn why(&self, join: &Candidate, sides: [&Side; 2]) -> String {
        let [left, right] =
            sides.map(|side| members(side.set).map(|at| self.names[at].as_str()).collect::<Vec<_>>().join(", "));
        let why = match join.edge_kind {
            EdgeKind::Restored => "so the snapshot has it".to_owned(),
            EdgeKind::Key => {
                let side = usize::from(join.is_by_key[1]);
                let filtered = if sides[side].share < 1.0 { ", which are filtered" } else { "" };
                format!("by a unique key of the {} rows{filtered}", ["left", "right"][side])
            }
            EdgeKind::Equality => "the first in the script that equalities tie together".to_owned(),
            EdgeKind::Common => "by values that many rows may share, as nothing better is left".to_owned(),
            EdgeKind::Condition => "no equality is left".to_owned(),
            EdgeKind::Single => "one side has one row".to_owned(),
            EdgeKind::Nothing => "no condition is left".to_owned(),
        };
        format!("({left}) with ({right}): {why}")
    }
}
