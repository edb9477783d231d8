//! Uniform access to the inputs and expressions of any relation, and helpers that build relations.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_types::Result;
use weir_types::graph::{AggregateFunction, WindowSpec};

use super::column::{Column, Role, column};
use super::rel::{Call, Correlate, Kind, OnEmpty, Rel};
use super::simplify::conjunction;
use super::table::Table;

/// Returns another scan with the given columns for a table, or `None` to keep its scan.
pub(crate) type ScanReplacement<'a> = dyn FnMut(&Table, &[Column]) -> Result<Option<Arc<Rel>>> + 'a;

impl Rel {
    /// Returns the direct inputs of this relation.
    pub(crate) fn inputs(&self) -> Vec<&Arc<Rel>> {
        budget::check();
        match &self.kind {
            Kind::Scan(_) => Vec::new(),
            Kind::Calc { input, .. }
            | Kind::Window { input, .. }
            | Kind::Aggregate { input, .. }
            | Kind::Group { input, .. }
            | Kind::Rank { input, .. }
            | Kind::Over { input, .. }
            | Kind::Pattern { input, .. }
            | Kind::StateTtl { input, .. }
            | Kind::Conversion { input, .. }
            | Kind::Correlate { input, .. } => vec![input],
            Kind::Union(inputs) => inputs.iter().collect(),
            Kind::Join(join) => vec![&join.left, &join.right],
        }
    }

    /// Returns whether every table that this relation scans, directly or indirectly, satisfies `is_wanted`.
    pub(crate) fn scans_only(&self, is_wanted: impl Fn(&Table) -> bool) -> bool {
        !self.contains(|kind| matches!(kind, Kind::Scan(table) if !is_wanted(table)))
    }

    /// Returns whether this relation derives from the windows of `CUMULATE`, of which several have the same start.
    pub(crate) fn has_cumulative_windows(&self) -> bool {
        self.contains(|kind| matches!(kind, Kind::Window { window: WindowSpec::Cumulate { .. }, .. }))
    }

    /// Returns whether this relation or one upstream of it satisfies `is_wanted`.
    fn contains(&self, is_wanted: impl Fn(&Kind) -> bool) -> bool {
        let mut seen = HashSet::new();
        let mut waiting = vec![self];
        while let Some(rel) = waiting.pop() {
            if is_wanted(&rel.kind) {
                return true;
            }
            if seen.insert(std::ptr::from_ref(rel)) {
                waiting.extend(rel.inputs().into_iter().map(Arc::as_ref));
            }
        }
        false
    }

    /// Returns this relation with the scans that `replace` returns for some of its tables.
    pub(crate) fn with_scans(self: &Arc<Self>, replace: &mut ScanReplacement<'_>) -> Result<Arc<Rel>> {
        self.replace_scans(replace, &mut HashMap::new())
    }

    fn replace_scans(
        self: &Arc<Self>,
        replace: &mut ScanReplacement<'_>,
        known: &mut HashMap<*const Rel, Arc<Rel>>,
    ) -> Result<Arc<Rel>> {
        if let Some(replaced) = known.get(&Arc::as_ptr(self)) {
            return Ok(Arc::clone(replaced));
        }
        let replaced = match &self.kind {
            Kind::Scan(table) => replace(table, &self.columns)?.unwrap_or_else(|| Arc::clone(self)),
            _ => {
                let inputs = self.inputs().into_iter().map(|input| input.replace_scans(replace, known));
                self.over(inputs.collect::<Result<_>>()?)
            }
        };
        known.insert(Arc::as_ptr(self), Arc::clone(&replaced));
        Ok(replaced)
    }

    /// Returns whether every table that this relation scans is bounded.
    pub(crate) fn is_bounded(&self) -> bool {
        self.scans_only(|table| table.kind().is_bounded(&table.connector))
    }

    /// Returns this relation with new inputs, which must have the same columns. If the inputs are unchanged, returns
    /// the same `Arc`, so that a shared relation stays shared.
    pub(crate) fn over(self: &Arc<Self>, inputs: Vec<Arc<Rel>>) -> Arc<Rel> {
        if self.inputs().into_iter().zip(&inputs).all(|(old, new)| Arc::ptr_eq(old, new)) {
            return Arc::clone(self);
        }
        let mut rel = Rel::clone(self);
        let places = match &mut rel.kind {
            Kind::Scan(_) => Vec::new(),
            Kind::Calc { input, .. }
            | Kind::Window { input, .. }
            | Kind::Aggregate { input, .. }
            | Kind::Group { input, .. }
            | Kind::Rank { input, .. }
            | Kind::Over { input, .. }
            | Kind::Pattern { input, .. }
            | Kind::StateTtl { input, .. }
            | Kind::Conversion { input, .. }
            | Kind::Correlate { input, .. } => vec![input],
            Kind::Union(inputs) => inputs.iter_mut().collect(),
            Kind::Join(join) => vec![&mut join.left, &mut join.right],
        };
        places.into_iter().zip(inputs).for_each(|(place, input)| *place = input);
        Arc::new(rel)
    }

    /// Returns the expressions that this relation evaluates over its inputs, except those of patterns and lookups.
    pub(crate) fn exprs(&self) -> Vec<&Expr> {
        match &self.kind {
            Kind::Calc { predicate, exprs, .. } => predicate.iter().chain(exprs).collect(),
            Kind::Aggregate { keys, calls, .. } | Kind::Group { keys, calls, .. } => {
                keys.iter().chain(calls.iter().flat_map(Call::exprs)).collect()
            }
            Kind::Rank { ranking, .. } => {
                ranking.keys.iter().chain(ranking.order.iter().map(|sort| &sort.expr)).collect()
            }
            Kind::Over { window, calls, .. } => {
                let order = window.order.iter().map(|sort| &sort.expr);
                window.keys.iter().chain(order).chain(calls.iter().flat_map(Call::exprs)).collect()
            }
            Kind::Correlate { each: Correlate::Unnest { array, condition, .. }, .. } => {
                condition.iter().chain([array]).collect()
            }
            Kind::Join(join) => join.keys.iter().flat_map(|key| &key.sides).chain(&join.condition).collect(),
            Kind::Correlate { each: Correlate::Lookup(_), .. }
            | Kind::Scan(_)
            | Kind::Window { .. }
            | Kind::Pattern { .. }
            | Kind::StateTtl { .. }
            | Kind::Conversion { .. }
            | Kind::Union(_) => Vec::new(),
        }
    }

    /// Adds a filter on top of this relation, without pushing it down.
    pub(crate) fn filter(self: Arc<Self>, conditions: impl IntoIterator<Item = Expr>) -> Arc<Rel> {
        let Some(predicate) = conjunction(conditions) else { return self };
        let columns = self.columns.clone();
        let exprs = (0..self.columns.len()).map(column).collect();
        Arc::new(Rel { kind: Kind::Calc { input: self, predicate: Some(predicate), exprs }, columns })
    }

    /// Adds a projection that computes these expressions.
    pub(crate) fn project(self: Arc<Self>, computed: impl IntoIterator<Item = (Expr, Column)>) -> Arc<Rel> {
        let (exprs, columns) = computed.into_iter().unzip();
        Arc::new(Rel { kind: Kind::Calc { input: self, predicate: None, exprs }, columns })
    }

    /// Adds a projection that selects these columns.
    pub(crate) fn pick(self: Arc<Self>, columns: impl IntoIterator<Item = usize>) -> Arc<Rel> {
        let picked: Vec<_> = columns.into_iter().map(|index| (column(index), self.columns[index].clone())).collect();
        self.project(picked)
    }

    /// Adds a projection that turns all time attributes and window columns into plain columns.
    pub(crate) fn timeless(self: Arc<Self>) -> Arc<Rel> {
        let plain = self.columns.iter().map(|found| Column { role: Role::Plain, ..found.clone() });
        let passed: Vec<_> = (0..).map(column).zip(plain).collect();
        self.project(passed)
    }

    /// Adds a group aggregate with these keys and calls.
    pub(crate) fn group(self: Arc<Self>, keys: Vec<(Expr, Column)>, calls: Vec<Call>) -> Arc<Rel> {
        let (keys, mut columns): (Vec<Expr>, Vec<Column>) = keys.into_iter().unzip();
        columns.extend(calls.iter().enumerate().map(|(index, call)| {
            let name = format!("{}${index}", call.function.name().to_lowercase());
            Column::plain(name, call.data_type.clone(), call.nullable)
        }));
        let kind = Kind::Group {
            input: self,
            keys,
            sets: Vec::new(),
            calls,
            hint: None,
            window_end: None,
            on_empty: OnEmpty::NoRow,
        };
        Arc::new(Rel { kind, columns })
    }
}

impl Call {
    /// Creates a nullable call `function(argument)` without DISTINCT or FILTER.
    pub(crate) fn of(function: AggregateFunction, argument: Expr, data_type: DataType) -> Self {
        Self { function, argument: Some(argument), distinct: false, filter: None, data_type, nullable: true }
    }

    /// Returns whether the call is `COUNT(*)` without FILTER.
    pub(crate) fn counts_all_rows(&self) -> bool {
        self.function == AggregateFunction::Count && self.exprs().next().is_none()
    }

    pub(crate) fn exprs(&self) -> impl Iterator<Item = &Expr> {
        self.argument.iter().chain(&self.filter)
    }

    /// Returns a copy of the call with `with` applied to its argument and filter.
    pub(crate) fn map(&self, mut with: impl FnMut(&Expr) -> Expr) -> Self {
        Self { argument: self.argument.as_ref().map(&mut with), filter: self.filter.as_ref().map(with), ..self.clone() }
    }
}
