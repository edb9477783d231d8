//! Join regions: trees of inner joins that are flattened into relations and conditions, and can be rebuilt in any
//! order.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::logical_expr::{Operator, binary_expr};
use datafusion::prelude::Expr;
use weir_types::graph::JoinKind;

use super::{Reads, of_right};
use crate::relations::simplify::{can_fail, conjunction, conjuncts, encoded_depth};
use crate::relations::{Column, Join, Key, Kind, Placement, Rel, Role, column, columns_of, substitute};

/// A bit set of a region's relations, in script order.
pub(crate) type Set = u64;

/// The maximum encoded depth of a view's expression that may be moved from between the joins to after them.
const DEPTH_MAX: usize = 24;

/// A flattened tree of inner joins. Its expressions are over the concatenated columns of all its relations.
pub(crate) struct Region {
    pub(crate) relations: Vec<Arc<Rel>>,
    /// The index of each relation's first column.
    pub(crate) firsts: Vec<usize>,
    pub(crate) conditions: Vec<Expr>,
    /// The region's output expressions.
    pub(crate) exprs: Vec<Expr>,
    columns: Vec<Column>,
    /// The joins as written in the script, each with the relations on its two sides.
    pub(crate) written: Vec<([Set; 2], Arc<Rel>)>,
}

/// One join in a join order.
pub(crate) struct Step {
    pub(crate) sides: [Set; 2],
    pub(crate) why: String,
}

impl Join {
    /// Returns whether this is an inner join that may be reordered: it has no time bounds, hints or volatile
    /// conditions.
    pub(crate) fn is_movable(&self) -> bool {
        let is_hinted = self.hint.is_some() || self.ttls_ms != [None; 2] || self.placement.is_some();
        let is_bounded = self.bounds.is_some() || self.until(self.condition.as_ref()).is_some();
        let is_drawn = self.on().iter().any(Expr::is_volatile);
        self.kind == JoinKind::Inner && !is_hinted && !is_bounded && !is_drawn
    }
}

impl Region {
    /// Builds the region rooted at `rel`. `opens` decides which joins and views below it may be flattened.
    pub(crate) fn of(rel: &Arc<Rel>, opens: &dyn Fn(&Arc<Rel>) -> bool) -> Self {
        let (relations, firsts, conditions, exprs, written) = Default::default();
        let mut region = Self { relations, firsts, conditions, exprs, columns: rel.columns.clone(), written };
        region.exprs = region.add(rel, &|below| Arc::ptr_eq(below, rel) || opens(below), Set::BITS as usize);
        region
    }

    /// Flattens `rel` into at most `room` relations of the region, and returns its output expressions.
    fn add(&mut self, rel: &Arc<Rel>, opens: &dyn Fn(&Arc<Rel>) -> bool, room: usize) -> Vec<Expr> {
        let before = (self.relations.len(), self.conditions.len(), self.written.len());
        let over = |exprs: &[Expr], expr: &Expr| substitute(expr, &mut |index| exprs[index].clone());
        match &rel.kind {
            Kind::Join(join) if room > 1 && join.is_movable() && opens(rel) => {
                let mut exprs = self.add(&join.left, opens, room - 1);
                let middle = self.relations.len();
                exprs.extend(self.add(&join.right, opens, room - (middle - before.0)));
                self.conditions.extend(join.on().iter().flat_map(conjuncts).map(|said| over(&exprs, &said)));
                let sides = [before.0..middle, middle..self.relations.len()].map(|side| side.map(|at| 1 << at).sum());
                self.written.push((sides, Arc::clone(rel)));
                return exprs;
            }
            Kind::Calc { input, predicate, exprs }
                if opens(rel) && !rel.columns.iter().any(Column::is_too_large_to_inline) =>
            {
                let below = self.add(input, opens, room);
                let conditions: Vec<Expr> =
                    predicate.iter().flat_map(conjuncts).map(|said| over(&below, &said)).collect();
                let exprs: Vec<Expr> = exprs.iter().map(|expr| over(&below, expr)).collect();
                let moves = |expr: &Expr| !expr.is_volatile() && !can_fail(expr) && encoded_depth(expr) <= DEPTH_MAX;
                if self.written.len() > before.2 && conditions.iter().chain(&exprs).all(moves) {
                    self.conditions.extend(conditions);
                    return exprs;
                }
                self.relations.truncate(before.0);
                self.firsts.truncate(before.0);
                self.conditions.truncate(before.1);
                self.written.truncate(before.2);
            }
            _ => {}
        }
        let first = self.firsts.last().zip(self.relations.last()).map_or(0, |(first, last)| first + last.columns.len());
        self.firsts.push(first);
        self.relations.push(Arc::clone(rel));
        (first..first + rel.columns.len()).map(column).collect()
    }

    /// Returns the index of the relation that a column belongs to.
    pub(crate) fn owner(&self, column: usize) -> usize {
        self.firsts.partition_point(|first| *first <= column).saturating_sub(1)
    }

    /// Returns the set of relations that an expression reads.
    pub(crate) fn reads(&self, expr: &Expr) -> Set {
        let mut set = 0;
        columns_of(expr, &mut |index| set |= 1 << self.owner(index));
        set
    }

    /// Returns whether `steps` is the join order of the script.
    pub(crate) fn is_as_written(&self, steps: &[Step]) -> bool {
        steps.iter().all(|step| self.written.iter().any(|(sides, _)| *sides == step.sides))
    }

    /// Returns the name that identifies a join in snapshots, built from the positions and tables of its relations.
    pub(crate) fn name(&self, sides: [Set; 2]) -> String {
        let side =
            |set: Set| members(set).map(|at| format!("{at} {}", first_table(&self.relations[at]))).collect::<Vec<_>>();
        sides.map(|set| side(set).join(",")).join("|")
    }

    /// Rebuilds the region in the order of `steps`, which must join all relations. Conditions are applied as early as
    /// possible.
    pub(crate) fn joined(&self, steps: Vec<Step>) -> Arc<Rel> {
        let mut waiting: Vec<(Set, &Expr)> = self.conditions.iter().map(|said| (self.reads(said), said)).collect();
        let equal = Equalities::of(self);
        let is_named = !self.is_as_written(&steps);
        let part = |(at, rel): (usize, &Arc<Rel>)| {
            let columns = (self.firsts[at]..self.firsts[at] + rel.columns.len()).collect();
            JoinedRelations { set: 1 << at, rel: Arc::clone(rel), columns }
        };
        let mut parts: Vec<JoinedRelations> = self.relations.iter().enumerate().map(part).collect();
        for Step { sides, why } in steps {
            let mut take = |set: Set| Some(parts.remove(parts.iter().position(|part| part.set == set)?));
            let Some((left, right)) = take(sides[0]).zip(take(sides[1])) else { continue };
            let set = left.set | right.set;
            let mut on: Vec<Expr> =
                waiting.extract_if(.., |(reads, _)| *reads & !set == 0).map(|(_, said)| said.clone()).collect();
            on.extend(equal.between(sides).filter(|tie| !tie.is_written).map(|tie| tie.condition()));
            let placement = Placement { name: is_named.then(|| self.name(sides)), why };
            parts.push(left.join(right, &on, placement));
        }
        let whole = parts.swap_remove(0);
        let exprs: Vec<Expr> = self.exprs.iter().map(|expr| whole.read(expr)).collect();
        whole.rel.project(exprs.into_iter().zip(self.columns.iter().cloned()))
    }
}

/// Returns the indexes of the relations in `set`.
pub(crate) fn members(set: Set) -> impl Iterator<Item = usize> {
    (0..Set::BITS as usize).filter(move |at| set >> at & 1 == 1)
}

fn first_table(mut rel: &Rel) -> &str {
    loop {
        match (&rel.kind, rel.inputs().first()) {
            (Kind::Scan(table), _) => return table.lasting_name(),
            (_, Some(input)) => rel = input,
            (_, None) => return "",
        }
    }
}

/// An intermediate result of joining some of a region's relations.
struct JoinedRelations {
    set: Set,
    rel: Arc<Rel>,
    /// The region's column index for each column of `rel`.
    columns: Vec<usize>,
}

impl JoinedRelations {
    fn read(&self, expr: &Expr) -> Expr {
        substitute(expr, &mut |index| column(self.columns.iter().position(|own| *own == index).unwrap_or(0)))
    }

    /// Joins two intermediate results. The join gets no time bounds, which would drop late rows that the script keeps.
    fn join(self, right: JoinedRelations, on: &[Expr], placement: Placement) -> JoinedRelations {
        let width = self.columns.len();
        let columns = self.rel.columns.iter().chain(&right.rel.columns);
        let columns: Vec<Column> = columns.map(|found| Column { role: Role::Plain, ..found.clone() }).collect();
        let both = JoinedRelations {
            set: self.set | right.set,
            rel: self.rel,
            columns: [self.columns, right.columns].concat(),
        };
        let mut filters = [Vec::new(), Vec::new()];
        let mut keys = Vec::new();
        let mut rest = Vec::new();
        for condition in on.iter().map(|condition| both.read(condition)) {
            match (Reads::of(&condition, width), Key::of(&condition, width)) {
                (Reads::Left, _) => filters[0].push(condition),
                (Reads::Right, _) => filters[1].push(of_right(&condition, width)),
                (_, Some(key)) if keys.contains(&key) => {}
                (_, Some(key)) => keys.push(key),
                (_, None) => rest.push(condition),
            }
        }
        let [of_left, of_right] = filters;
        let join = Join {
            kind: JoinKind::Inner,
            left: Arc::clone(&both.rel).filter(of_left),
            right: right.rel.filter(of_right),
            keys,
            condition: conjunction(rest),
            bounds: None,
            hint: None,
            ttls_ms: [None; 2],
            placement: Some(placement),
        };
        JoinedRelations { rel: Arc::new(Rel { kind: Kind::Join(Box::new(join)), columns }), ..both }
    }
}

/// The equivalence classes of expressions that a region's equality conditions define.
pub(crate) struct Equalities {
    /// Each expression, with the relations that it reads and its equivalence class.
    terms: Vec<(Expr, Set, usize)>,
    /// The pairs of terms that conditions equate, and whether each merges their classes. A null-safe equality does not.
    written: Vec<([usize; 2], bool)>,
}

/// An equality between two expressions, one from each side of a join.
pub(crate) struct Tie<'e> {
    pub(crate) sides: [&'e Expr; 2],
    pub(crate) class: usize,
    /// Whether the equality is written in a condition, rather than derived transitively.
    pub(crate) is_written: bool,
}

impl Tie<'_> {
    fn condition(&self) -> Expr {
        binary_expr(self.sides[0].clone(), Operator::Eq, self.sides[1].clone())
    }
}

impl Equalities {
    pub(crate) fn of(region: &Region) -> Self {
        let mut all = Self { terms: Vec::new(), written: Vec::new() };
        for condition in &region.conditions {
            let Expr::BinaryExpr(binary) = condition else { continue };
            let [left, right] = [&binary.left, &binary.right].map(|side| region.reads(side));
            let is_equality = matches!(binary.op, Operator::Eq | Operator::IsNotDistinctFrom);
            if !is_equality || left == 0 || right == 0 || left & right != 0 {
                continue;
            }
            let terms = [all.term(&binary.left, left), all.term(&binary.right, right)];
            let is_strict = binary.op == Operator::Eq && !can_fail(condition);
            all.written.push((terms, is_strict));
            let [one, other] = terms.map(|term| all.terms[term].2);
            all.terms.iter_mut().filter(|term| is_strict && term.2 == other).for_each(|term| term.2 = one);
        }
        all
    }

    fn term(&mut self, expr: &Expr, reads: Set) -> usize {
        self.terms.iter().position(|(known, ..)| known == expr).unwrap_or_else(|| {
            self.terms.push((expr.clone(), reads, self.terms.len()));
            self.terms.len() - 1
        })
    }

    /// Returns the expressions in an equivalence class.
    pub(crate) fn class(&self, class: usize) -> impl Iterator<Item = &Expr> {
        self.terms.iter().filter(move |term| term.2 == class).map(|term| &term.0)
    }

    /// Returns the equalities between two sides: those that are written, and one for each other class that spans both.
    pub(crate) fn between(&self, sides: [Set; 2]) -> impl Iterator<Item = Tie<'_>> {
        let is_of = |term: usize, side: usize| self.terms[term].1 & !sides[side] == 0;
        let tie = |[left, right]: [usize; 2], is_written| Tie {
            sides: [&self.terms[left].0, &self.terms[right].0],
            class: self.terms[left].2,
            is_written,
        };
        let mut ties = Vec::new();
        let mut classes = BTreeSet::new();
        for &([one, other], is_strict) in &self.written {
            for terms in
                [[one, other], [other, one]].into_iter().filter(|[left, right]| is_of(*left, 0) && is_of(*right, 1))
            {
                classes.extend(is_strict.then_some(self.terms[one].2));
                ties.push(tie(terms, true));
            }
        }
        for left in (0..self.terms.len()).filter(|term| is_of(*term, 0)) {
            let class = self.terms[left].2;
            let right = (0..self.terms.len()).find(|term| self.terms[*term].2 == class && is_of(*term, 1));
            ties.extend(right.filter(|_| classes.insert(class)).map(|right| tie([left, right], false)));
        }
        ties.into_iter()
    }
}
