//! Planning-time properties and estimates of relations. Derived filters must be exact, because rewrites rely on them.
//! Keys and sizes affect only cost estimates, because a PRIMARY KEY is not enforced.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use datafusion::logical_expr::Operator;
use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_types::connector::Subset;
use weir_types::graph::{ConnectorSpec, JoinKind, RankFunction, TableRows};

use super::conditions::{following, is_exact, is_movable, subject};
use crate::relations::shapes::{equality, path_of};
use crate::relations::simplify::conjuncts;
use crate::relations::{Join, Kind, Rel, column, column_index, columns_of, substitute};

/// The maximum number of keys, and of filters, that are tracked per relation.
const KEPT_MAX: usize = 16;

/// A set of column indexes.
pub(super) type Columns = BTreeSet<usize>;

/// The statistics and known properties of a relation.
#[derive(Clone, Debug)]
pub(super) struct RelStats {
    /// A description of the relation for messages.
    pub(super) name: String,
    /// The unique keys of the relation.
    pub(super) keys: Vec<Columns>,
    /// Comparisons with constants that hold for every row.
    pub(super) filters: Vec<Expr>,
    /// The row count before filters, if the source provides one.
    pub(super) rows: Option<f64>,
    /// The estimated selectivity of the filters.
    pub(super) share: f64,
    /// Whether the relation is known to produce retractions.
    pub(super) changes: bool,
}

impl RelStats {
    pub(super) fn is_single(&self) -> bool {
        self.keys.iter().any(BTreeSet::is_empty)
    }

    /// Updates the statistics for an additional filter.
    pub(super) fn filter(&mut self, condition: &Expr) {
        let is_equality = matches!(condition, Expr::BinaryExpr(binary) if binary.op == Operator::Eq);
        self.share *= if is_equality { 0.1 } else { 0.4 };
        let Some(subject) = subject(condition).filter(|_| is_movable(condition)) else { return };
        if let Some(constant) = uncast(subject).filter(|_| is_equality) {
            self.keys.iter_mut().for_each(|key| key.retain(|column| *column != constant));
        }
        if self.filters.len() < KEPT_MAX && !self.filters.contains(condition) {
            self.filters.push(condition.clone());
        }
    }

    /// Returns the statistics after a projection, where `place` maps each retained column to its new index.
    fn moved(&self, place: impl Fn(usize) -> Option<usize>) -> Self {
        let filter = |filter: &Expr| {
            let mut is_there = true;
            columns_of(filter, &mut |index| is_there &= place(index).is_some());
            is_there.then(|| substitute(filter, &mut |index| column(place(index).unwrap_or(index))))
        };
        let keys = self.keys.iter().filter_map(|key| key.iter().map(|column| place(*column)).collect()).collect();
        Self { keys, filters: self.filters.iter().filter_map(filter).collect(), ..self.clone() }
    }
}

/// Returns the column that an expression refers to, ignoring casts.
pub(super) fn uncast(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Cast(cast) => uncast(&cast.expr),
        expr => column_index(expr),
    }
}

/// A cache of relation statistics.
pub(super) struct Facts<'a> {
    /// The statistics by relation address. Each entry keeps its relation alive so that the address is not reused.
    known: HashMap<*const Rel, (Arc<Rel>, Rc<RelStats>)>,
    /// See [`crate::PlanContext::sizes`].
    sizes: &'a TableRows,
    /// The tables whose size was needed but is not in `sizes`.
    pub(super) unmeasured: BTreeMap<String, ConnectorSpec>,
}

impl<'a> Facts<'a> {
    pub(super) fn new(sizes: &'a TableRows) -> Self {
        Self { known: HashMap::new(), sizes, unmeasured: BTreeMap::new() }
    }

    fn size(&mut self, name: &str, table: &ConnectorSpec) -> Option<u64> {
        let found = self.sizes.get(name).copied();
        if found.is_none() {
            self.unmeasured.entry(name.to_owned()).or_insert_with(|| table.clone());
        }
        found
    }

    pub(super) fn of(&mut self, rel: &Arc<Rel>) -> Rc<RelStats> {
        budget::check();
        if let Some((_, known)) = self.known.get(&Arc::as_ptr(rel)) {
            return Rc::clone(known);
        }
        let known = Rc::new(self.found_out(rel));
        self.known.insert(Arc::as_ptr(rel), (Arc::clone(rel), Rc::clone(&known)));
        known
    }

    fn found_out(&mut self, rel: &Rel) -> RelStats {
        let place = |exprs: &[Expr], index: usize| exprs.iter().position(|expr| column_index(expr) == Some(index));
        match &rel.kind {
            Kind::Scan(table) => {
                let rows = table.kind().rows_max(&table.connector);
                let key = table.primary_key.iter().copied().filter(|_| rows != Some(1)).collect();
                let keys = Vec::from_iter((rows == Some(1) || !table.primary_key.is_empty()).then_some(key));
                // A measured size may change, so it implies no unique key.
                let rows = rows.or_else(|| self.size(&table.name, &table.connector));
                let rows = rows.map(|rows| rows as f64);
                let changes = !table.brings().is_inserts();
                RelStats { name: table.name.clone(), keys, filters: Vec::new(), rows, share: 1.0, changes }
            }
            Kind::Calc { input, predicate, exprs } => {
                let mut known = RelStats::clone(&self.of(input));
                for condition in predicate.iter().flat_map(conjuncts) {
                    let share = known.share;
                    known.filter(&condition);
                    known.share = subset(input, &condition).map_or(known.share, |subset| share * subset.share);
                }
                let mut known = known.moved(|index| place(exprs, index));
                known.keys.extend(keys_of_subset(input, exprs));
                known
            }
            Kind::Group { input, keys, sets, calls, .. } | Kind::Aggregate { input, keys, sets, calls, .. } => {
                let known = self.of(input).moved(|index| place(keys, index).filter(|_| sets.is_empty()));
                let is_windowed = matches!(rel.kind, Kind::Aggregate { .. } | Kind::Group { window_end: Some(_), .. });
                let borders = keys.len() + calls.len()..rel.columns.len().saturating_sub(1);
                let keys = vec![(0..keys.len()).chain(borders).collect()];
                let changes = known.changes || !calls.is_empty();
                let name = format!("an aggregate of {}", known.name);
                RelStats {
                    name: shortened(name),
                    keys,
                    rows: None,
                    share: 1.0,
                    changes: changes && !is_windowed,
                    ..known
                }
            }
            Kind::Rank { input, ranking } => {
                let mut known = RelStats { changes: false, ..RelStats::clone(&self.of(input)) };
                if ranking.function == RankFunction::RowNumber && ranking.to == Some(ranking.from) {
                    known.keys.extend(ranking.keys.iter().map(column_index).collect::<Option<Columns>>());
                }
                known
            }
            Kind::StateTtl { input, .. } | Kind::Over { input, .. } => RelStats::clone(&self.of(input)),
            Kind::Window { input, .. } | Kind::Correlate { input, .. } => {
                RelStats { keys: Vec::new(), rows: None, ..RelStats::clone(&self.of(input)) }
            }
            Kind::Pattern { input, .. } => RelStats { keys: Vec::new(), rows: None, ..self.of(input).moved(|_| None) },
            Kind::Conversion { input, conversion } => {
                let changes = !conversion.changelog().is_inserts();
                RelStats { keys: Vec::new(), rows: None, changes, ..self.of(input).moved(|_| None) }
            }
            Kind::Union(inputs) => {
                let inputs: Vec<Rc<RelStats>> = inputs.iter().map(|input| self.of(input)).collect();
                let names: Vec<&str> = inputs.iter().map(|input| input.name.as_str()).collect();
                let name = shortened(names.join(" and "));
                let rows = inputs.iter().map(|input| input.rows).sum();
                let changes = inputs.iter().any(|input| input.changes);
                RelStats { name, keys: Vec::new(), filters: Vec::new(), rows, share: 1.0, changes }
            }
            Kind::Join(join) => self.joined(join),
        }
    }

    fn joined(&mut self, join: &Join) -> RelStats {
        let left = self.of(&join.left);
        let right = self.of(&join.right);
        let width = join.left.columns.len();
        let retracts = !matches!(join.kind, JoinKind::Inner | JoinKind::Semi) || left.changes || right.changes;
        let changes = retracts && join.bounds.is_none();
        if join.kind.is_filter() {
            return RelStats { changes, share: left.share * 0.4, ..RelStats::clone(&left) };
        }
        let is_by_key = |side: usize, known: &RelStats| {
            let compared: Columns = join.keys.iter().filter_map(|key| uncast(&key.sides[side])).collect();
            known.keys.iter().any(|key| key.is_subset(&compared))
        };
        let left_once = is_by_key(1, &right);
        let right_once = is_by_key(0, &left);
        let right = right.moved(|index| Some(width + index));
        let mut keys = Vec::new();
        let mut filters = Vec::new();
        for (known, comes_once, is_padded) in
            [(&*left, left_once, join.kind.pads(1)), (&right, right_once, join.kind.pads(0))]
        {
            keys.extend(known.keys.iter().filter(|_| comes_once && !is_padded).cloned());
            filters.extend(known.filters.iter().filter(|_| !is_padded).cloned());
        }
        for key in join.keys.iter().filter(|_| join.kind == JoinKind::Inner) {
            let sides = [key.sides[0].clone(), substitute(&key.sides[1], &mut |index| column(width + index))];
            for [one, other] in [[0, 1], [1, 0]].into_iter().filter(|_| is_exact(&key.sides[0], &join.left)) {
                let mut follow = following(&filters, &sides[one], &sides[other]);
                follow.retain(|filter| !filters.contains(filter));
                filters.extend(follow);
            }
        }
        keys.truncate(KEPT_MAX);
        filters.truncate(KEPT_MAX);
        let name = shortened(format!("{}, {}", left.name, right.name));
        RelStats { name, keys, filters, rows: None, share: left.share * right.share, changes }
    }
}

/// Returns the connector's statistics for the rows of a table that pass an equality filter.
fn subset(rel: &Rel, filter: &Expr) -> Option<Subset> {
    let (Kind::Scan(table), Some((column, value))) = (&rel.kind, equality(filter)) else { return None };
    table.kind().subset(&table.connector, &rel.columns[column].name, value)
}

/// Returns as keys those of `exprs` that the connector knows to be unique among the filtered rows of a table.
fn keys_of_subset(filtered: &Rel, exprs: &[Expr]) -> Vec<Columns> {
    let Kind::Calc { input: table, predicate, exprs: passed } = &filtered.kind else { return Vec::new() };
    let is_at = |expr: &Expr, names: &[&str]| {
        let path = path_of(expr).and_then(|(column, fields)| Some((column_index(&passed[column])?, fields)));
        path.is_some_and(|(column, fields)| [&table.columns[column].name].into_iter().chain(&fields).eq(names))
    };
    let keys = predicate.iter().flat_map(conjuncts).filter_map(|filter| subset(table, &filter)?.key);
    keys.filter_map(|key| exprs.iter().position(|expr| is_at(expr, key))).map(|key| Columns::from([key])).collect()
}

/// Truncates a relation's description, which doubles in length with each self-join of a view.
fn shortened(name: String) -> String {
    const CHARACTERS_MAX: usize = 120;
    match name.char_indices().nth(CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &name[..end]),
        None => name,
    }
}
