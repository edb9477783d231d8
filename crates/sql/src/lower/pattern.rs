//! Lowers MATCH_RECOGNIZE. Single-row conditions are evaluated upstream, and only columns that the pattern reads are
//! kept.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::graph::{PatternValue, SkipTo, SortColumn, ValueOf};
use weir_types::{Error, Result};

use super::lowering::{Lowering, Piece};
use super::node::{Input, Node, NodeKind};
use super::piece::PreCalc;
use super::rank::sorted;
use super::uid::Uids;
use super::uid_text::{optional, quoted, skip_strategy};
use crate::relations::over::Time;
use crate::relations::pattern::{Pattern, ReadOf, Reading, Variable};
use crate::relations::text::text;
use crate::relations::{Column, Kind, Rel, column, columns_of, substitute};

/// A pattern over the columns of its input.
#[derive(Clone, Debug)]
pub(crate) struct PatternNode {
    pub(crate) keys: Vec<usize>,
    pub(crate) order: Vec<SortColumn>,
    pub(crate) time: Option<usize>,
    pub(crate) variables: Vec<VariableNode>,
    pub(crate) skip: SkipTo,
    pub(crate) within_ms: Option<i64>,
    pub(crate) values: Vec<PatternValue>,
    pub(crate) at: Location,
}

/// A pattern variable with its quantifier and conditions.
#[derive(Clone, Debug)]
pub(crate) struct VariableNode {
    pub(crate) name: String,
    pub(crate) rows_min: u32,
    pub(crate) rows_max: Option<u32>,
    pub(crate) greedy: bool,
    pub(crate) column: Option<usize>,
    pub(crate) condition: Option<ConditionNode>,
}

/// A condition over values from the rows matched so far.
#[derive(Clone, Debug)]
pub(crate) struct ConditionNode {
    pub(crate) expr: Expr,
    pub(crate) columns: Vec<Column>,
    pub(crate) values: Vec<PatternValue>,
}

impl Lowering<'_> {
    pub(super) fn pattern(&mut self, rel: &Arc<Rel>) -> Result<Vec<Piece>> {
        let whole = |node| vec![Piece::whole(node, rel.columns.len())];
        if let Some(node) = self.known(rel) {
            return Ok(whole(node));
        }
        let Kind::Pattern { input, pattern } = &rel.kind else { return Err(Error::internal("not a pattern")) };
        let Pattern { keys, time, order, variables, skip, within_ms, values, at } = pattern.as_ref();
        let mut pre = PreCalc::new(input)?;
        let keys = keys.iter().zip(&rel.columns).map(|(key, named)| pre.add(key.clone(), &named.name));
        let keys = keys.collect::<Result<Vec<_>>>()?;
        let (order, time) = match (time, within_ms) {
            (Time::Event, _) => {
                let order = sorted(&mut pre, order)?;
                let time = order.first().map(|sort| sort.column);
                (order, time)
            }
            (Time::Processing, Some(_)) => (Vec::new(), Some(pre.add(order[0].expr.clone(), "$came")?)),
            (Time::Processing, None) => (Vec::new(), None),
        };
        let variables = variables.iter().map(|variable| node_of(variable, &mut pre)).collect::<Result<_>>()?;
        let values = values_of(values, &mut pre)?;
        if pre.exprs.is_empty() {
            // Add one column so that batches still carry their row count.
            pre.add(lit(true), "")?;
        }
        let inputs = self.computed(input, None, &pre)?;
        let node = PatternNode { keys, order, time, variables, skip: *skip, within_ms: *within_ms, values, at: *at };
        let uid = Some(self.uids.of_aggregate(rel));
        self.nodes.push(Node { kind: NodeKind::Pattern(Box::new(node)), columns: rel.columns.clone(), inputs, uid });
        self.aggregates.insert(Arc::as_ptr(rel), self.nodes.len() - 1);
        Ok(whole(self.nodes.len() - 1))
    }
}

fn node_of(variable: &Variable, pre: &mut PreCalc) -> Result<VariableNode> {
    let Variable { name, rows_min, rows_max, greedy, row, condition } = variable;
    let column = row.as_ref().map(|row| pre.add(row.clone(), &format!("${name}"))).transpose()?;
    let condition = match condition {
        Some((expr, readings)) => {
            let columns = readings.iter().map(|reading| reading.column.clone()).collect();
            Some(ConditionNode { expr: expr.clone(), columns, values: values_of(readings, pre)? })
        }
        None => None,
    };
    let rows_min = *rows_min;
    let rows_max = *rows_max;
    let greedy = *greedy;
    Ok(VariableNode { name: name.clone(), rows_min, rows_max, greedy, column, condition })
}

fn values_of(readings: &[Reading], pre: &mut PreCalc) -> Result<Vec<PatternValue>> {
    let value = |Reading { variable, of, column: _ }: &Reading| {
        let of = match of {
            ReadOf::First(offset, index) => ValueOf::First { offset: *offset, column: pre.add(column(*index), "")? },
            ReadOf::Last(offset, index) => ValueOf::Last { offset: *offset, column: pre.add(column(*index), "")? },
            ReadOf::All(call) => {
                let mut calls = pre.calls(std::slice::from_ref(&**call), |expr| Ok(expr.clone()))?;
                ValueOf::All(calls.pop().ok_or_else(|| Error::internal("an aggregate was lost"))?)
            }
        };
        Ok(PatternValue { variable: *variable, of })
    };
    readings.iter().map(value).collect()
}

impl PatternNode {
    /// Returns all of the pattern's references to input columns, mutably so that they can be renumbered.
    fn reads(&mut self) -> Vec<&mut usize> {
        let Self { keys, order, time, variables, values, .. } = self;
        let mut all: Vec<&mut usize> = keys.iter_mut().chain(order.iter_mut().map(|sort| &mut sort.column)).collect();
        all.extend(time);
        let mut read = Vec::new();
        for variable in variables {
            all.extend(&mut variable.column);
            read.extend(variable.condition.iter_mut().flat_map(|condition| &mut condition.values));
        }
        for value in read.into_iter().chain(values) {
            match &mut value.of {
                ValueOf::First { column, .. } | ValueOf::Last { column, .. } => all.push(column),
                ValueOf::All(call) => all.extend(call.argument.iter_mut().chain(&mut call.filter)),
            }
        }
        all
    }
}

/// Removes unused measures and the input columns that only they read. Downstream nodes must be pruned first.
pub(super) fn prune(nodes: &mut [Node], index: usize) {
    let NodeKind::Pattern(pattern) = &nodes[index].kind else { return };
    let mut pattern = pattern.clone();
    let only_calcs =
        |nodes: &[Node], list: &[usize]| list.iter().all(|node| matches!(nodes[*node].kind, NodeKind::Calc { .. }));
    let consumers: Vec<usize> =
        (0..nodes.len()).filter(|node| nodes[*node].inputs.contains(&Input::only(index))).collect();
    let inputs: Vec<usize> = nodes[index].inputs.iter().map(|input| input.from).collect();
    if !only_calcs(nodes, &consumers) || !only_calcs(nodes, &inputs) {
        return;
    }
    let keys = pattern.keys.len();
    let mut used: BTreeSet<usize> = (0..keys).collect();
    for consumer in &consumers {
        if let NodeKind::Calc { predicate, exprs } = &nodes[*consumer].kind {
            predicate.iter().chain(exprs).for_each(|expr| {
                columns_of(expr, &mut |column| {
                    used.insert(column);
                });
            });
        }
    }
    if used.is_empty() && !pattern.values.is_empty() {
        // Keep one column so that batches still carry the number of matches.
        used.insert(0);
    }
    let used: Vec<usize> = used.into_iter().collect();
    for consumer in consumers {
        if let NodeKind::Calc { predicate, exprs } = &mut nodes[consumer].kind {
            for expr in predicate.iter_mut().chain(exprs) {
                *expr = substitute(expr, &mut |index| column(used.binary_search(&index).unwrap_or(0)));
            }
        }
    }
    nodes[index].columns = used.iter().map(|column| nodes[index].columns[*column].clone()).collect();
    pattern.values = used[keys..].iter().map(|column| pattern.values[column - keys].clone()).collect();
    let mut read: Vec<usize> = pattern.reads().into_iter().map(|column| *column).collect();
    read.sort_unstable();
    read.dedup();
    if read.is_empty() {
        read.push(0);
    }
    for input in inputs {
        let NodeKind::Calc { exprs, .. } = &mut nodes[input].kind else { continue };
        *exprs = read.iter().map(|column| exprs[*column].clone()).collect();
        nodes[input].columns = read.iter().map(|column| nodes[input].columns[*column].clone()).collect();
    }
    pattern.reads().into_iter().for_each(|column| *column = read.binary_search(column).unwrap_or(0));
    nodes[index].kind = NodeKind::Pattern(pattern);
}

impl Uids {
    /// Returns the canonical form for a pattern's uid: everything that determines which rows and computed values are in
    /// state.
    pub(super) fn pattern_form(&self, input: &Rel, pattern: &Pattern) -> String {
        let Pattern { keys, time: _, order, variables, skip, within_ms, values: _, at: _ } = pattern;
        let name = |index: usize| self.column_form(input, index);
        let variable = |variable: &Variable| {
            let Variable { name: _, rows_min, rows_max, greedy, row, condition } = variable;
            let row = row.as_ref().map(|row| quoted(&text(row, &name)));
            let condition = condition.as_ref().map(|(expr, readings)| {
                let read = |index: usize| {
                    let Reading { variable, of, column: _ } = &readings[index];
                    let of = match of {
                        ReadOf::First(offset, index) => format!("first {offset} {}", name(*index)),
                        ReadOf::Last(offset, index) => format!("last {offset} {}", name(*index)),
                        ReadOf::All(call) => self.calls_form(input, std::slice::from_ref(&**call)),
                    };
                    format!("{} {of}", optional(*variable))
                };
                quoted(&text(expr, &read))
            });
            format!("{rows_min} {} {greedy} {} {}", optional(*rows_max), optional(row), optional(condition))
        };
        let variables: Vec<String> = variables.iter().map(variable).collect();
        let kind = format!("pattern {} {} {}", skip_strategy(skip), optional(*within_ms), variables.join(","));
        self.sorted_form(&kind, input, keys, order)
    }
}
