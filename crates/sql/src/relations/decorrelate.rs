//! Rewrites a correlated subquery as a join, following Neumann and Kemper, "Unnesting Arbitrary Queries" (2015).
//!
//! The subquery is evaluated once for all values of its outer references. These values become extra columns of each
//! relation in it, and extra keys of each aggregate, rank and join. The lowest relation that uses them is joined with
//! the *domain*: the distinct values that they have in the outer rows. If that relation equates them with expressions
//! over its own columns, these expressions are substituted and the domain is not needed.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Case, Operator, binary_expr, lit};
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::Result;
use weir_types::graph::{AggregateFunction, JoinKind, TimeBounds};

use super::column::{Column, Role, column, columns_of, internal, substitute};
use super::join::{filtered, join, with_ttls};
use super::outer::OuterRow;
use super::over::{aggregated, ranked};
use super::rel::{Call, Correlate, Join, Kind, OnEmpty, OverWindow, Ranking, Rel, Sort};
use super::simplify::{conjunction, conjuncts};
use crate::error::unsupported;

/// A subquery that may reference the outer row.
#[derive(Clone)]
pub(crate) struct Correlated {
    pub(crate) rel: Arc<Rel>,
    pub(crate) row: OuterRow,
    /// Whether the enclosing query supplies the topmost aggregate's result for an empty input, and so needs no row for
    /// it.
    pub(crate) knows_nothing: bool,
    pub(crate) at: Location,
}

impl Correlated {
    /// Decorrelates the subquery. Returns its rows for all of `outer`, with the domain columns appended, and the join
    /// conditions over the columns of both. `value` maps each outer reference to an expression over `outer`.
    pub(crate) fn joinable(self, outer: &Arc<Rel>, value: &dyn Fn(usize) -> Expr) -> Result<(Arc<Rel>, Vec<Expr>)> {
        let Self { rel, row, knows_nothing, at } = self;
        let read = row.read_by(&rel);
        if read.is_empty() {
            return Ok((rel, Vec::new()));
        }
        if read.keys().any(|index| is_drawn(outer, &value(*index), &mut HashSet::new())) {
            let what = "a subquery correlated with a random or clock-dependent value";
            return Err(unsupported(at, what, "Write the rows to a table first, or join them."));
        }
        let first = outer.columns.len() + rel.columns.len();
        let equal = |(place, (index, found)): (usize, (&usize, &Column))| {
            binary_expr(value(*index), equality(found), column(first + place))
        };
        let on = read.iter().enumerate().map(equal).collect();
        let keys: Vec<_> = read.iter().map(|(index, found)| (value(*index), found.clone())).collect();
        let domain = Arc::clone(without_subqueries(outer, &keys)).group(keys, Vec::new());
        let unpadded = all_rows(&rel).filter(|_| knows_nothing).map(Arc::as_ptr);
        let asked = read.into_keys().collect();
        let done = HashMap::new();
        let reads = HashMap::new();
        Ok((Unnesting { row, asked, domain, unpadded, at, done, reads }.of(&rel)?, on))
    }
}

/// Returns the equality operator for a domain column. NULL is a domain value like any other.
fn equality(of: &Column) -> Operator {
    if of.nullable { Operator::IsNotDistinctFrom } else { Operator::Eq }
}

/// Strips the joins of earlier subqueries from `rel`, as long as `keys` do not read their columns. Otherwise those
/// joins would be repeated to compute the domain.
fn without_subqueries<'r>(mut rel: &'r Arc<Rel>, keys: &[(Expr, Column)]) -> &'r Arc<Rel> {
    let mut width = 0;
    keys.iter().for_each(|(key, _)| columns_of(key, &mut |index| width = width.max(index + 1)));
    while let Kind::Join(join) = &rel.kind
        && matches!(join.kind, JoinKind::Left | JoinKind::Semi | JoinKind::Anti)
        && width <= join.left.columns.len()
    {
        rel = &join.left;
    }
    rel
}

/// Returns whether an expression over `rel` is volatile, so that each consumer of `rel` would see a different value.
/// The columns in `visited` have already been examined and are skipped.
pub(crate) fn is_drawn(rel: &Rel, expr: &Expr, visited: &mut HashSet<(*const Rel, usize)>) -> bool {
    let mut drawn = expr.is_volatile();
    columns_of(expr, &mut |index| {
        if !visited.insert((std::ptr::from_ref(rel), index)) {
            return;
        }
        drawn |= match &rel.kind {
            Kind::Calc { input, exprs, .. } => is_drawn(input, &exprs[index], visited),
            Kind::Join(join) => match index.checked_sub(join.left.columns.len()) {
                None => is_drawn(&join.left, &column(index), visited),
                Some(index) => is_drawn(&join.right, &column(index), visited),
            },
            Kind::Union(inputs) => inputs.iter().any(|input| is_drawn(input, &column(index), visited)),
            Kind::StateTtl { input, .. } | Kind::Correlate { input, .. } | Kind::Window { input, .. } => {
                index < input.columns.len() && is_drawn(input, &column(index), visited)
            }
            // These operators compute their output once for all consumers.
            _ => false,
        };
    });
    drawn
}

/// Returns the global aggregate at the top of `rel`, ignoring filters and projections.
fn all_rows(rel: &Arc<Rel>) -> Option<&Arc<Rel>> {
    match &rel.kind {
        Kind::Calc { input, .. } | Kind::StateTtl { input, .. } => all_rows(input),
        Kind::Group { keys, .. } if keys.is_empty() => Some(rel),
        _ => None,
    }
}

struct Unnesting {
    row: OuterRow,
    /// The indexes of the referenced outer values, in the order of the domain's columns.
    asked: Vec<usize>,
    domain: Arc<Rel>,
    /// The aggregate that needs no row for an empty input. See [`Correlated::knows_nothing`].
    unpadded: Option<*const Rel>,
    at: Location,
    /// Memoized results, so that a shared relation stays shared.
    done: HashMap<*const Rel, Arc<Rel>>,
    reads: HashMap<*const Rel, bool>,
}

impl Unnesting {
    /// Returns the rows of `rel` for every value of the domain, with the domain columns appended.
    fn of(&mut self, rel: &Arc<Rel>) -> Result<Arc<Rel>> {
        if let Some(done) = self.done.get(&Arc::as_ptr(rel)) {
            return Ok(Arc::clone(done));
        }
        let done = self.unnested(rel)?;
        self.done.insert(Arc::as_ptr(rel), Arc::clone(&done));
        Ok(done)
    }

    fn reads_row(&mut self, rel: &Arc<Rel>) -> bool {
        if let Some(reads) = self.reads.get(&Arc::as_ptr(rel)) {
            return *reads;
        }
        let reads = rel.exprs().into_iter().any(|expr| self.row.is_read_by(expr))
            || rel.inputs().into_iter().any(|input| self.reads_row(input));
        self.reads.insert(Arc::as_ptr(rel), reads);
        reads
    }

    /// Returns whether `rel` is independent of the outer row. A global aggregate does not count as independent, because
    /// it must emit a row for each domain value even if its input is empty.
    fn is_the_same_for_all(&mut self, rel: &Arc<Rel>) -> bool {
        !self.reads_row(rel) && all_rows(rel).is_none()
    }

    fn unnested(&mut self, rel: &Arc<Rel>) -> Result<Arc<Rel>> {
        if self.is_the_same_for_all(rel) {
            return join(JoinKind::Inner, Arc::clone(rel), Arc::clone(&self.domain), Vec::new(), None);
        }
        let width = rel.columns.len();
        let asked = self.asked.len();
        // The operator appends its columns after the domain columns, so move the domain columns back to the end.
        let in_place = |added: Rel, first: usize| {
            let behind = (first + asked..width + asked).chain(first..first + asked);
            Arc::new(added).pick((0..first).chain(behind))
        };
        match &rel.kind {
            Kind::Calc { input, predicate, exprs } => self.calc(rel, input, predicate.as_ref(), exprs),
            Kind::Join(join) if matches!(join.bounds, None | Some(TimeBounds::Interval { .. })) => self.join(join),
            Kind::Group { window_end: None, .. } => self.group(rel),
            Kind::Union(inputs) => {
                let inputs = inputs.iter().map(|input| self.of(input)).collect::<Result<_>>()?;
                Ok(Arc::new(Rel { kind: Kind::Union(inputs), columns: self.columns(rel) }))
            }
            Kind::StateTtl { input, ttl_ms, at } => {
                let kind = Kind::StateTtl { input: self.of(input)?, ttl_ms: *ttl_ms, at: *at };
                Ok(Arc::new(Rel { kind, columns: self.columns(rel) }))
            }
            Kind::Rank { input, ranking } => {
                let first = input.columns.len();
                let keys = self.keys(&ranking.keys, first);
                let order = self.order(&ranking.order, first);
                Ok(in_place(ranked(self.of(input)?, Ranking { keys, order, ..ranking.clone() }, self.at), first))
            }
            Kind::Over { input, window, calls } => {
                let first = input.columns.len();
                let keys = self.keys(&window.keys, first);
                let order = self.order(&window.order, first);
                let window = OverWindow { keys, order, ..window.clone() };
                let calls = self.calls(calls, first);
                Ok(in_place(aggregated(self.of(input)?, window, calls, self.at), first))
            }
            Kind::Correlate { input, each: Correlate::Unnest { array, outer, condition } } => {
                let first = input.columns.len();
                let input = self.of(input)?;
                let moved = |expr: &Expr| substitute(expr, &mut |at| column(if at < first { at } else { at + asked }));
                let condition = condition.as_ref().map(|condition| self.read(&moved(condition), first));
                let each = Correlate::Unnest { array: self.read(array, first), outer: *outer, condition };
                let columns = input.columns.iter().chain(&rel.columns[first..]).cloned().collect();
                Ok(in_place(Rel { kind: Kind::Correlate { input, each }, columns }, first))
            }
            _ => Err(unsupported(
                self.at,
                "a correlated column in the input of a window, MATCH_RECOGNIZE or temporal join",
                "Reference the column in an enclosing query: SELECT … FROM (…) WHERE ….",
            )),
        }
    }

    /// Returns the columns of `rel`, then the domain's. Time attributes are lost, as a domain value can arrive at any
    /// time.
    fn columns(&self, rel: &Rel) -> Vec<Column> {
        let own = rel.columns.iter().map(|found| Column { role: Role::Plain, ..found.clone() });
        own.chain(self.domain.columns.iter().cloned()).collect()
    }

    fn place(&self, index: usize) -> usize {
        self.asked.partition_point(|asked| *asked < index)
    }

    /// Replaces the outer references in `expr` with the domain columns, which start at index `first`.
    fn read(&self, expr: &Expr, first: usize) -> Expr {
        self.row.replace(expr, &mut |index| column(first + self.place(index)))
    }

    fn keys(&self, own: &[Expr], first: usize) -> Vec<Expr> {
        (first..first + self.asked.len()).map(column).chain(own.iter().map(|key| self.read(key, first))).collect()
    }

    fn order(&self, own: &[Sort], first: usize) -> Vec<Sort> {
        own.iter().map(|sort| Sort { expr: self.read(&sort.expr, first), ..sort.clone() }).collect()
    }

    fn calls(&self, own: &[Call], first: usize) -> Vec<Call> {
        own.iter().map(|call| call.map(|expr| self.read(expr, first))).collect()
    }

    fn calc(&mut self, rel: &Rel, input: &Arc<Rel>, predicate: Option<&Expr>, exprs: &[Expr]) -> Result<Arc<Rel>> {
        let first = input.columns.len();
        let mut conditions = predicate.map(conjuncts).unwrap_or_default();
        let equal = if self.is_the_same_for_all(input) { self.equalities(&mut conditions) } else { None };
        let (input, values) = match equal {
            Some(values) => (Arc::clone(input), values),
            None => (self.of(input)?, (first..first + self.asked.len()).map(column).collect()),
        };
        let read = |expr: &Expr| self.row.replace(expr, &mut |index| values[self.place(index)].clone());
        let conditions: Vec<Expr> = conditions.iter().map(read).collect();
        let exprs = exprs.iter().map(read).chain(values.iter().cloned()).collect();
        // Push conditions on the domain into the join with the domain.
        let (input, predicate) = match input.kind {
            Kind::Join(_) => (filtered(input, conditions)?, None),
            _ => (input, conjunction(conditions)),
        };
        Ok(Arc::new(Rel { kind: Kind::Calc { input, predicate, exprs }, columns: self.columns(rel) }))
    }

    /// If `conditions` equate every outer reference with a local expression, returns these expressions and reduces the
    /// equalities to null checks.
    fn equalities(&self, conditions: &mut Vec<Expr>) -> Option<Vec<Expr>> {
        let equal = |condition: &Expr, index: usize| {
            let Expr::BinaryExpr(binary) = condition else { return None };
            let left = binary.left.as_ref();
            let right = binary.right.as_ref();
            let is_it = |(outer, own): &(&Expr, &Expr)| {
                self.row.index(outer) == Some(index) && !self.row.is_read_by(own) && !own.is_volatile()
            };
            let (_, own) = [(left, right), (right, left)].into_iter().find(is_it)?;
            Some((own.clone(), binary.op)).filter(|(_, op)| matches!(op, Operator::Eq | Operator::IsNotDistinctFrom))
        };
        let mut left = conditions.clone();
        let mut values = Vec::with_capacity(self.asked.len());
        for (index, found) in self.asked.iter().zip(&self.domain.columns) {
            let (place, (own, op)) = left.iter().enumerate().find_map(|(at, said)| Some((at, equal(said, *index)?)))?;
            let has_null = op == Operator::IsNotDistinctFrom && found.nullable;
            left[place] = if has_null { lit(true) } else { own.clone().is_not_null() };
            values.push(own);
        }
        *conditions = left;
        Some(values)
    }

    fn group(&mut self, rel: &Arc<Rel>) -> Result<Arc<Rel>> {
        let Kind::Group { input, keys, sets, calls, hint, .. } = &rel.kind else { return Ok(Arc::clone(rel)) };
        let width = rel.columns.len();
        let asked = self.asked.len();
        let first = input.columns.len();
        let is_padded = keys.is_empty() && self.unpadded != Some(Arc::as_ptr(rel));
        if !self.reads_row(rel) {
            return self.padded(Arc::clone(rel), calls, 0);
        }
        let kind = Kind::Group {
            input: self.of(input)?,
            keys: self.keys(keys, first),
            sets: sets.iter().map(|set| [&vec![true; asked], set.as_slice()].concat()).collect(),
            calls: self.calls(calls, first),
            hint: hint.clone(),
            window_end: None,
            on_empty: OnEmpty::NoRow,
        };
        let columns = self.domain.columns.iter().chain(&rel.columns).cloned().collect();
        let grouped = Arc::new(Rel { kind, columns });
        if is_padded {
            self.padded(grouped, calls, asked)
        } else {
            let mut parts = vec![Arc::clone(&grouped).pick((asked..asked + width).chain(0..asked))];
            for (number, _) in (0_i64..).zip(sets).filter(|(_, set)| !set.contains(&true)) {
                parts.push(self.empty_set(&grouped, (keys.len(), calls), number)?);
            }
            let columns = parts[0].columns.clone();
            Ok(if parts.len() == 1 { parts.remove(0) } else { Arc::new(Rel { kind: Kind::Union(parts), columns }) })
        }
    }

    /// Returns the row of the empty grouping set `number` for each domain value that has no group. `grouped` has the
    /// domain columns, then `keys` key columns, the last of which is the set number, and then the calls.
    fn empty_set(&self, grouped: &Arc<Rel>, (keys, calls): (usize, &[Call]), number: i64) -> Result<Arc<Rel>> {
        let domain = &self.domain.columns;
        let equal = |place: usize| binary_expr(column(place), equality(&domain[place]), column(domain.len() + place));
        let on = (0..domain.len()).map(equal).collect();
        let missing = join(JoinKind::Anti, Arc::clone(&self.domain), Arc::clone(grouped), on, None)?;
        let mut computed = Vec::with_capacity(grouped.columns.len());
        for (index, own) in grouped.columns[domain.len()..].iter().enumerate() {
            let value = match index.checked_sub(keys).map(|call| calls[call].function) {
                None if index + 1 == keys => lit(number),
                Some(AggregateFunction::Count) => lit(0_i64),
                _ => Expr::Literal(ScalarValue::try_from(&own.data_type).map_err(internal)?, None),
            };
            computed.push((value, own.clone()));
        }
        computed.extend((0..).map(column).zip(domain.iter().cloned()));
        Ok(missing.project(computed))
    }

    /// Left-joins the domain with a global aggregate, so that unmatched values get its result for an empty input. The
    /// first `keys` columns of `grouped` are domain columns.
    fn padded(&self, grouped: Arc<Rel>, calls: &[Call], keys: usize) -> Result<Arc<Rel>> {
        let domain = &self.domain.columns;
        let equal = |place: usize| binary_expr(column(place), equality(&domain[place]), column(domain.len() + place));
        let results = calls.iter().zip(&grouped.columns[keys..]).zip(domain.len() + keys..);
        let results = results.map(|((call, found), index)| match call.function {
            AggregateFunction::Count => (or_else(column(index), lit(0_i64)), found.clone()),
            _ => (column(index), Column { nullable: true, ..found.clone() }),
        });
        let computed: Vec<_> = results.chain((0..).map(column).zip(domain.iter().cloned())).collect();
        let all = join(JoinKind::Left, Arc::clone(&self.domain), grouped, (0..keys).map(equal).collect(), None)?;
        Ok(all.project(computed))
    }

    fn join(&mut self, own: &Join) -> Result<Arc<Rel>> {
        let sides = [&own.left, &own.right];
        let mut unnests = sides.map(|side| self.reads_row(side));
        // A side whose rows can be emitted alone needs the domain, because they must be emitted once per domain value.
        unnests[0] |= own.kind.counts(0);
        unnests[1] |= own.kind.counts(1);
        unnests[0] |= !unnests[1];
        let mut side =
            |number: usize| if unnests[number] { self.of(sides[number]) } else { Ok(Arc::clone(sides[number])) };
        let left = side(0)?;
        let right = side(1)?;
        let width = own.left.columns.len();
        let second = left.columns.len();
        let firsts = [width, second + own.right.columns.len()];
        let moved = |index: usize| if index < width { index } else { index - width + second };
        let condition = |condition: &Expr| {
            let mut reads_left = false;
            columns_of(condition, &mut |index| reads_left |= index < width);
            // Use the domain columns of the side that the condition reads, so that a one-sided condition stays a
            // filter.
            let first = firsts[usize::from(unnests[1] && !(unnests[0] && reads_left))];
            self.read(&substitute(condition, &mut |index| column(moved(index))), first)
        };
        let mut on: Vec<Expr> = own.on().iter().flat_map(conjuncts).map(|said| condition(&said)).collect();
        let domain = self.domain.columns.iter().enumerate();
        if unnests == [true; 2] {
            let equal =
                |(place, found)| binary_expr(column(firsts[0] + place), equality(found), column(firsts[1] + place));
            on.extend(domain.clone().map(equal));
        }
        let joined = with_ttls(join(own.kind, left.timeless(), right.timeless(), on, own.hint.clone())?, own.ttls_ms);
        let value = |place: usize| match own.kind {
            JoinKind::Full => or_else(column(firsts[0] + place), column(firsts[1] + place)),
            JoinKind::Right => column(firsts[1] + place),
            _ => column(firsts[usize::from(!unnests[0])] + place),
        };
        let passed = if own.kind.is_filter() { width } else { width + own.right.columns.len() };
        let passed = (0..passed).map(moved).map(|index| (column(index), joined.columns[index].clone()));
        let computed: Vec<_> = passed.chain(domain.map(|(place, found)| (value(place), found.clone()))).collect();
        Ok(joined.project(computed))
    }
}

fn or_else(value: Expr, otherwise: Expr) -> Expr {
    let when_then_expr = vec![(Box::new(value.clone().is_null()), Box::new(otherwise))];
    Expr::Case(Case { expr: None, when_then_expr, else_expr: Some(Box::new(value)) })
}
