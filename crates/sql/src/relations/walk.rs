//! The inputs and expressions of a relation, whatever its kind, for rules that walk over all of them.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::prelude::Expr;
use weir_types::graph::AggregateFunction;

use super::column::{Column, Role, column};
use super::rel::{Call, Correlate, Kind, OnEmpty, Rel};
use super::simplify::conjunction;
use super::table::Table;

impl Rel {
    /// The relations that it reads.
    pub(crate) fn inputs(&self) -> Vec<&Arc<Rel>> {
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
            | Kind::Correlate { input, .. } => vec![input],
            Kind::Union(inputs) => inputs.iter().collect(),
            Kind::Join(join) => vec![&join.left, &join.right],
        }
    }

    /// Whether every table that it scans, directly or through its inputs, fulfils a condition.
    pub(crate) fn scans_only(&self, is_wanted: impl Fn(&Table) -> bool) -> bool {
        let mut seen = HashSet::new();
        let mut waiting = vec![self];
        while let Some(rel) = waiting.pop() {
            match &rel.kind {
                Kind::Scan(table) if !is_wanted(table) => return false,
                _ if seen.insert(std::ptr::from_ref(rel)) => waiting.extend(rel.inputs().into_iter().map(Arc::as_ref)),
                _ => {}
            }
        }
        true
    }

    /// Whether every table that it scans has an end.
    pub(crate) fn is_bounded(&self) -> bool {
        self.scans_only(|table| table.kind().is_bounded(&table.connector))
    }

    /// The same over other relations with the same columns. Readers share what is one relation, so that it stays the very one if its
    /// inputs do.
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
            | Kind::Correlate { input, .. } => vec![input],
            Kind::Union(inputs) => inputs.iter_mut().collect(),
            Kind::Join(join) => vec![&mut join.left, &mut join.right],
        };
        places.into_iter().zip(inputs).for_each(|(place, input)| *place = input);
        Arc::new(rel)
    }

    /// What it computes of the rows of its inputs; of a pattern and of a table that is looked up, nothing.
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
            | Kind::Union(_) => Vec::new(),
        }
    }

    /// The rows that fulfil all conditions, which are asked right here.
    pub(crate) fn filter(self: Arc<Self>, conditions: impl IntoIterator<Item = Expr>) -> Arc<Rel> {
        let Some(predicate) = conjunction(conditions) else { return self };
        let columns = self.columns.clone();
        let exprs = (0..self.columns.len()).map(column).collect();
        Arc::new(Rel { kind: Kind::Calc { input: self, predicate: Some(predicate), exprs }, columns })
    }

    /// These expressions of each row.
    pub(crate) fn project(self: Arc<Self>, computed: impl IntoIterator<Item = (Expr, Column)>) -> Arc<Rel> {
        let (exprs, columns) = computed.into_iter().unzip();
        Arc::new(Rel { kind: Kind::Calc { input: self, predicate: None, exprs }, columns })
    }

    /// These columns of each row.
    pub(crate) fn pick(self: Arc<Self>, columns: impl IntoIterator<Item = usize>) -> Arc<Rel> {
        let picked: Vec<_> = columns.into_iter().map(|index| (column(index), self.columns[index].clone())).collect();
        self.project(picked)
    }

    /// The same rows, by whose times nothing goes any more.
    pub(crate) fn timeless(self: Arc<Self>) -> Arc<Rel> {
        let plain = self.columns.iter().map(|found| Column { role: Role::Plain, ..found.clone() });
        let passed: Vec<_> = (0..).map(column).zip(plain).collect();
        self.project(passed)
    }

    /// A row for each key that rows have, with aggregates over these rows.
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
    /// `function(argument)` over all rows, NULL of none.
    pub(crate) fn of(function: AggregateFunction, argument: Expr, data_type: DataType) -> Self {
        Self { function, argument: Some(argument), distinct: false, filter: None, data_type, nullable: true }
    }

    fn exprs(&self) -> impl Iterator<Item = &Expr> {
        self.argument.iter().chain(&self.filter)
    }

    /// The same call with other expressions.
    pub(crate) fn map(&self, mut with: impl FnMut(&Expr) -> Expr) -> Self {
        Self { argument: self.argument.as_ref().map(&mut with), filter: self.filter.as_ref().map(with), ..self.clone() }
    }
}
