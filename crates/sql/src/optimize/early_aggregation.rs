//! Aggregates rows before they are joined. In `orders JOIN customers … GROUP BY country`, the join then stores one row of
//! partial results for each customer instead of every order, and a change of a customer joins with that row alone.
//!
//! An input is aggregated by its join keys if the aggregate calls read only that input, and nothing else reads its other
//! columns. That preserves the result for any data. It pays if many rows share each key, which is assumed if the other input
//! is unique on the join keys and this one is not.
//!
//! The rule looks only at an aggregation and its inputs, so that editing another statement or a setting keeps its state. Other
//! consumers of a join therefore get a join of their own.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_types::Result;
use weir_types::graph::TableRows;

use super::conditions::{is_exact, is_movable};
use super::facts::{Columns, Facts, uncast};
use crate::bind::partial_results::PartialResults;
use crate::relations::join::{self, nulls::rejects_null_columns};
use crate::relations::{Call, Column, Join, Kind, Rel, Role, column, columns_of, substitute};
use crate::tables::Catalog;

/// The `STATE_UID` of an early aggregation, which keeps it from taking the uid of an equal aggregation of the script.
const UID_HINT: &str = "$before join";

/// Returns the queries with early aggregations, and warns of the aggregations that stay after a join. Each query comes with the
/// name of the table that it writes.
pub(crate) fn aggregate_before_joins<'q>(
    queries: impl Iterator<Item = (&'q Arc<Rel>, &'q str)>,
    catalog: &Catalog,
) -> Result<Vec<Arc<Rel>>> {
    let sizes = TableRows::new();
    let mut rewriter = Rewriter { catalog, facts: Facts::new(&sizes), done: HashMap::new() };
    queries.map(|(rel, table)| rewriter.rewrite(rel, table)).collect()
}

struct Rewriter<'a> {
    catalog: &'a Catalog,
    facts: Facts<'a>,
    done: HashMap<*const Rel, Arc<Rel>>,
}

/// What an aggregation needs from a relation: some of its columns, and the partial results of calls over its rows.
struct Demand {
    columns: Columns,
    calls: Vec<Call>,
}

impl Demand {
    /// Returns the index of a column in a relation that meets the demand. Such a relation has the demanded columns in
    /// ascending order, followed by the partial results.
    fn position(&self, index: usize) -> usize {
        self.columns.range(..index).count()
    }

    /// Rewrites an expression over the demanded columns for a relation that meets the demand.
    fn rewrite(&self, expr: &Expr) -> Expr {
        substitute(expr, &mut |index| column(self.position(index)))
    }

    fn width(&self) -> usize {
        self.columns.len() + self.calls.len()
    }
}

impl Rewriter<'_> {
    fn rewrite(&mut self, rel: &Arc<Rel>, table: &str) -> Result<Arc<Rel>> {
        if let Some(done) = self.done.get(&Arc::as_ptr(rel)) {
            return Ok(Arc::clone(done));
        }
        let inputs = rel.inputs().into_iter().map(|input| self.rewrite(input, table)).collect::<Result<_>>()?;
        let current = rel.over(inputs);
        let split = self.split_aggregation(&current)?;
        if split.is_none() && aggregates_join(&current) {
            self.catalog.remark(format!(
                "an aggregation for the table {table} cannot run before its join, which therefore stores all rows; see \
                 \"Aggregation before a join\" in the manual for the conditions"
            ));
        }
        let rewritten = split.unwrap_or(current);
        self.done.insert(Arc::as_ptr(rel), Arc::clone(&rewritten));
        Ok(rewritten)
    }

    /// Turns a group aggregate into one that merges partial results.
    fn split_aggregation(&mut self, rel: &Rel) -> Result<Option<Arc<Rel>>> {
        let Kind::Group { input, keys, sets, calls, hint, window_end: None, on_empty } = &rel.kind else {
            return Ok(None);
        };
        if calls.is_empty() || !keys.iter().all(is_movable) {
            return Ok(None);
        }
        let Some(partial) = PartialResults::of(calls, &input.columns) else { return Ok(None) };
        let demand = Demand { columns: columns_read(keys), calls: partial.calls.clone() };
        let Some(input) = self.push_down(input, &demand) else { return Ok(None) };
        let calls = partial.merging_calls(&input.columns)?;
        let mut columns = rel.columns[..keys.len()].to_vec();
        let partial_columns = &input.columns[demand.columns.len()..];
        columns.extend(partial_columns.iter().map(|column| Column { nullable: true, ..column.clone() }));
        let results = (0..keys.len()).map(column).chain(partial.final_results(&columns)?);
        let keys = keys.iter().map(|key| demand.rewrite(key)).collect();
        let sets = sets.clone();
        let kind = Kind::Group { input, keys, sets, calls, hint: hint.clone(), window_end: None, on_empty: *on_empty };
        Ok(Some(Arc::new(Rel { kind, columns }).project(results.zip(rel.columns.iter().cloned()))))
    }

    /// Returns a replacement for `rel` that meets the demand by an aggregation before one of its joins.
    fn push_down(&mut self, rel: &Arc<Rel>, demand: &Demand) -> Option<Arc<Rel>> {
        budget::check();
        // The calls will also see the rows that a join or a filter removes.
        if !demand.calls.iter().flat_map(Call::exprs).all(is_movable) {
            return None;
        }
        match &rel.kind {
            Kind::Calc { input, predicate, exprs } => {
                self.through_calc(rel, (input, predicate.as_ref(), exprs), demand)
            }
            Kind::Join(join) if join.bounds.is_none() => {
                let sides = 0..if join.kind.is_filter() { 1 } else { 2 };
                let is_pure = rel.exprs().into_iter().all(is_movable);
                sides.filter(|_| is_pure).find_map(|side| self.through_join(join, side, demand))
            }
            _ => None,
        }
    }

    fn through_calc(
        &mut self,
        rel: &Rel,
        (input, predicate, exprs): (&Arc<Rel>, Option<&Expr>, &[Expr]),
        demand: &Demand,
    ) -> Option<Arc<Rel>> {
        let arguments = columns_read(demand.calls.iter().flat_map(Call::exprs));
        let kept = || demand.columns.iter().map(|index| &exprs[*index]).chain(predicate);
        if arguments.iter().any(|index| rel.columns[*index].is_too_large_to_inline()) || !kept().all(is_movable) {
            return None;
        }
        let inline = |expr: &Expr| substitute(expr, &mut |index| exprs[index].clone());
        let calls = demand.calls.iter().map(|call| call.map(inline)).collect();
        let below = Demand { columns: columns_read(kept()), calls };
        let input = self.push_down(input, &below)?;
        let computed = demand.columns.iter().map(|index| (below.rewrite(&exprs[*index]), rel.columns[*index].clone()));
        let partial = (below.columns.len()..below.width()).map(|index| (column(index), input.columns[index].clone()));
        let (exprs, columns) = computed.chain(partial).unzip();
        let predicate = predicate.map(|predicate| below.rewrite(predicate));
        Some(Arc::new(Rel { kind: Kind::Calc { input, predicate, exprs }, columns }))
    }

    /// Meets the demand by aggregating the input `side` of a join, or an input of a join within it.
    fn through_join(&mut self, join: &Join, side: usize, demand: &Demand) -> Option<Arc<Rel>> {
        let below = demand_on_input(join, side, demand)?;
        let input = [&join.left, &join.right][side];
        let aggregated = match self.push_down(input, &below) {
            Some(aggregated) => aggregated,
            None if self.is_worthwhile(join, side, &below) => aggregation(input, &below),
            None => return None,
        };
        Some(with_aggregated_input(join, side, aggregated, demand, &below))
    }

    fn is_worthwhile(&mut self, join: &Join, side: usize, demand: &Demand) -> bool {
        let inputs = [&join.left, &join.right];
        let key_columns =
            |side: usize| join.keys.iter().filter_map(|key| uncast(&key.sides[side])).collect::<Columns>();
        let is_unique = [0, 1].map(|side| {
            let compared = key_columns(side);
            self.facts.of(inputs[side]).keys.iter().any(|key| key.is_subset(&compared))
        });
        let is_plain =
            |index: &usize| inputs[side].columns[*index].role == Role::Plain && is_exact(&column(*index), inputs[side]);
        !demand.columns.is_empty()
            && demand.columns == key_columns(side)
            && demand.columns.iter().all(is_plain)
            && demand.calls.iter().flat_map(Call::exprs).all(is_movable)
            && is_unique[1 - side]
            && !is_unique[side]
    }
}

/// Returns whether a relation applies aggregate functions to the result of a regular join.
fn aggregates_join(rel: &Rel) -> bool {
    let Kind::Group { input, calls, window_end: None, .. } = &rel.kind else { return false };
    let mut below = input;
    while let Kind::Calc { input, .. } | Kind::StateTtl { input, .. } = &below.kind {
        below = input;
    }
    !calls.is_empty() && matches!(&below.kind, Kind::Join(join) if join.bounds.is_none())
}

/// Translates a demand on a join into one on its input `side`. Returns `None` if the calls need more than that input's rows.
fn demand_on_input(join: &Join, side: usize, demand: &Demand) -> Option<Demand> {
    let width = join.left.columns.len();
    let own = [0..width, width..width + join.right.columns.len()][side].clone();
    if !columns_read(demand.calls.iter().flat_map(Call::exprs)).iter().all(|index| own.contains(index)) {
        return None;
    }
    // A padded row has no partial results. Only `COUNT(*)` can make up for that.
    let needs_no_padded_rows = |call: &Call| {
        let mut conditions = call.argument.iter().cloned().map(Expr::is_not_null).chain(call.filter.clone());
        call.counts_all_rows() || conditions.any(|condition| rejects_null_columns(&condition))
    };
    if join.kind.pads(1 - side) && !demand.calls.iter().all(needs_no_padded_rows) {
        return None;
    }
    let read = columns_read(&join.condition).into_iter().chain(demand.columns.iter().copied());
    let mut columns: Columns = read.filter(|index| own.contains(index)).map(|index| index - own.start).collect();
    columns.extend(columns_read(join.keys.iter().map(|key| &key.sides[side])));
    let calls = demand.calls.iter().map(|call| call.map(|expr| join::of_right(expr, own.start))).collect();
    Some(Demand { columns, calls })
}

/// Returns the aggregation of `input` that meets the demand.
fn aggregation(input: &Arc<Rel>, demand: &Demand) -> Arc<Rel> {
    let keys = demand.columns.iter().map(|index| (column(*index), input.columns[*index].clone())).collect();
    let mut rel = Arc::clone(input).group(keys, demand.calls.clone());
    if let Kind::Group { hint, .. } = &mut Arc::make_mut(&mut rel).kind {
        *hint = Some(UID_HINT.to_owned());
    }
    rel
}

/// Returns a relation that meets the `demand` on a join, given an input `side` that meets the demand `below`.
fn with_aggregated_input(join: &Join, side: usize, aggregated: Arc<Rel>, demand: &Demand, below: &Demand) -> Arc<Rel> {
    let old_width = join.left.columns.len();
    let mut join = join.clone();
    *[&mut join.left, &mut join.right][side] = aggregated;
    let starts = [0, join.left.columns.len()];
    let position = |index: usize| {
        let (input, index) = index.checked_sub(old_width).map_or((0, index), |index| (1, index));
        starts[input] + if input == side { below.position(index) } else { index }
    };
    join.keys.iter_mut().for_each(|key| key.sides[side] = below.rewrite(&key.sides[side]));
    join.condition = join.condition.map(|condition| substitute(&condition, &mut |index| column(position(index))));
    let columns = join::columns(join.kind, &join.left, &join.right, None);
    let partial_results = (below.columns.len()..below.width()).map(|index| starts[side] + index);
    let picked = demand.columns.iter().copied().map(position).chain(partial_results);
    Arc::new(Rel { kind: Kind::Join(Box::new(join)), columns }).pick(picked)
}

fn columns_read<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> Columns {
    let mut columns = Columns::new();
    exprs.into_iter().for_each(|expr| columns_of(expr, &mut |index| columns.extend([index])));
    columns
}
