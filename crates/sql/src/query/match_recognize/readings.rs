//! Collects the values that expressions read from matched rows: columns of single rows, and aggregates.

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::Result;

use crate::bind::navigation::Step;
use crate::bind::placeholder_index;
use crate::error::invalid;
use crate::relations::pattern::{ReadOf, Reading, Variable};
use crate::relations::text::text;
use crate::relations::{Call, Column, Rel, Role, column, column_index, columns_of, internal, substitute};

/// The distinct values that a DEFINE condition or the measures read from the matched rows.
pub(super) struct Readings<'a> {
    input: &'a Rel,
    variables: Vec<(String, u32)>,
    /// The variable whose condition is being bound, if any. Its last row is the row being tested.
    defines: Option<usize>,
    pub(super) found: Vec<Reading>,
}

impl<'a> Readings<'a> {
    pub(super) fn new(input: &'a Rel, variables: &[Variable], defines: Option<usize>) -> Self {
        let variables = variables.iter().map(|variable| (variable.name.clone(), variable.rows_min)).collect();
        Self { input, variables, defines, found: Vec::new() }
    }

    /// Rewrites `expr` to refer to entries of `found`, adding them as needed. `expr` must be bound over the columns of
    /// the whole match, then those of each variable, then `steps`.
    pub(super) fn resolve(&mut self, expr: &Expr, steps: &[Step], calls: &[Call], at: Location) -> Result<Expr> {
        let width = self.input.columns.len();
        let variables = self.variables.len();
        let calls = calls.iter().map(|call| self.call(call, at)).collect::<Result<Vec<_>>>()?;
        let resolved = expr.clone().transform(|expr| {
            let reading = if let Some(call) = placeholder_index(&expr) {
                calls[call].clone()
            } else if let Some(index) = column_index(&expr) {
                let named = index.checked_sub(width * (1 + variables)).and_then(|step| steps.get(step)).copied();
                self.single(named.unwrap_or(Step { first: false, offset: 0, column: index, is_time: false }))
            } else {
                return Ok(Transformed::no(expr));
            };
            let known = self.found.iter().position(|known| *known == reading);
            let place = known.unwrap_or_else(|| {
                self.found.push(reading);
                self.found.len() - 1
            });
            Ok(Transformed::new(column(place), true, TreeNodeRecursion::Jump))
        });
        resolved.data().map_err(internal)
    }

    /// Returns the reading for a column of a single row.
    fn single(&self, Step { first, offset, column, is_time }: Step) -> Reading {
        let width = self.input.columns.len();
        let variable = (column / width).checked_sub(1);
        let index = column % width;
        // The last row of the variable being defined is also the last row of the match so far.
        let variable = variable.filter(|variable| first || offset > 0 || self.defines != Some(*variable));
        let found = &self.input.columns[index];
        let name = format!("{}{}", self.prefix(variable), found.name);
        let name = match (first, offset) {
            (false, 0) => name,
            (true, 0) => format!("FIRST({name})"),
            (true, offset) => format!("FIRST({name}, {offset})"),
            (false, offset) => format!("LAST({name}, {offset})"),
        };
        let is_there =
            offset == 0 && variable.is_none_or(|variable| self.defines.is_none() && self.variables[variable].1 > 0);
        let role = if is_time { Role::Rowtime } else { Role::Plain };
        let column = Column { role, ..Column::plain(name, found.data_type.clone(), found.nullable || !is_there) };
        Reading { variable, of: if first { ReadOf::First(offset, index) } else { ReadOf::Last(offset, index) }, column }
    }

    /// Returns the reading for an aggregate over the rows of one variable or of the whole match.
    fn call(&self, call: &Call, at: Location) -> Result<Reading> {
        let width = self.input.columns.len();
        let mut of = Vec::new();
        call.argument.iter().chain(&call.filter).for_each(|expr| columns_of(expr, &mut |index| of.push(index / width)));
        of.dedup();
        if of.iter().any(|variable| *variable > self.variables.len()) {
            return Err(invalid(
                at,
                format!("{} cannot aggregate FIRST or LAST, which refer to a single row", call.function.name()),
            ));
        }
        if of.len() > 1 {
            return Err(invalid(
                at,
                format!("{} cannot aggregate over several pattern variables", call.function.name()),
            )
            .with_hint("An aggregate can refer to at most one pattern variable: SUM(A.price) * SUM(B.tax)."));
        }
        let variable = of.first().and_then(|variable| variable.checked_sub(1));
        let over_input = |expr: &Expr| substitute(expr, &mut |index| column(index % width));
        let argument = call.argument.as_ref().map(over_input);
        let filter = call.filter.as_ref().map(over_input);
        let prefix = self.prefix(variable);
        let named = |expr: &Expr| text(expr, &|index| format!("{prefix}{}", self.input.columns[index].name));
        let distinct = if call.distinct { "DISTINCT " } else { "" };
        let name = format!("{}({distinct}{})", call.function.name(), argument.as_ref().map_or("*".to_owned(), named));
        let column = Column::plain(name, call.data_type.clone(), call.nullable);
        Ok(Reading { variable, of: ReadOf::All(Box::new(Call { argument, filter, ..call.clone() })), column })
    }

    fn prefix(&self, variable: Option<usize>) -> String {
        variable.map_or(String::new(), |variable| format!("{}.", self.variables[variable].0))
    }

    /// Rewrites `expr` over the input columns if it reads only the row being tested, and returns `None` otherwise.
    pub(super) fn of_row(&self, expr: &Expr) -> Option<Expr> {
        let mut of_row = true;
        let mut index_of = |place: usize| match &self.found[place] {
            Reading { variable: None, of: ReadOf::Last(0, index), .. } => *index,
            _ => {
                of_row = false;
                0
            }
        };
        let own = substitute(expr, &mut |place| column(index_of(place)));
        of_row.then_some(own)
    }

    /// Returns `expr` renumbered over only the readings that it uses, together with those readings.
    pub(super) fn only_used(&self, expr: Expr) -> (Expr, Vec<Reading>) {
        let mut used = Vec::new();
        let expr = substitute(&expr, &mut |place| {
            let known = used.iter().position(|known| *known == place);
            column(known.unwrap_or_else(|| {
                used.push(place);
                used.len() - 1
            }))
        });
        (expr, used.into_iter().map(|place| self.found[place].clone()).collect())
    }
}
