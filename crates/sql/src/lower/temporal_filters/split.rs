//! Divides a calc that compares rows with the clock into three nodes: a calc with its other filters, a temporal filter that
//! appends the values of the comparisons, and a calc that uses those values.

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, ExprSchemable};
use weir_types::Result;

use super::conditions::{ClockConditions, is_clock, position_in, reads_clock, replace_operands, with_clock_column};
use crate::lower::changelog::RowIdentity;
use crate::lower::node::{Input, Node, NodeKind};
use crate::lower::uid::Uids;
use crate::relations::simplify::{conjunction, conjuncts};
use crate::relations::{Column, column, column_index, internal, numbered_schema, substitute};

/// The expressions of a calc, after its comparisons with the clock have been extracted.
#[derive(Default)]
pub(super) struct SplitCalc {
    input: Vec<Column>,
    /// The conjuncts of the filter that do not read the clock.
    fixed: Vec<Expr>,
    pub(super) conditions: Vec<Expr>,
    /// The other conjuncts. Like `exprs`, they read the input's columns, followed by the conditions.
    pub(super) timed: Vec<Expr>,
    pub(super) exprs: Vec<Expr>,
}

impl SplitCalc {
    /// The result is empty unless the node is a calc.
    pub(super) fn of(nodes: &[Node], index: usize) -> Result<Self> {
        let (NodeKind::Calc { predicate, exprs }, [input]) = (&nodes[index].kind, nodes[index].inputs.as_slice())
        else {
            return Ok(Self::default());
        };
        let input = &nodes[input.from].columns;
        let mut found = ClockConditions::new(input)?;
        let predicate = predicate.as_ref().map(|predicate| found.normalized(predicate)).transpose()?;
        let exprs = exprs.iter().map(|expr| found.normalized(expr)).collect::<Result<Vec<_>>>()?;
        let (timed, fixed) = predicate.iter().flat_map(conjuncts).partition(reads_clock);
        let mut extract = |exprs: Vec<Expr>| -> Result<Vec<Expr>> {
            exprs.into_iter().map(|expr| found.extract(expr, None).map_err(internal)).collect()
        };
        let timed = extract(timed)?;
        let exprs = extract(exprs)?;
        Ok(Self { input: input.clone(), fixed, conditions: found.conditions, timed, exprs })
    }

    pub(super) fn has_volatile_values(&self) -> bool {
        self.fixed.iter().chain(&self.timed).chain(&self.exprs).any(Expr::is_volatile)
    }

    /// Returns whether no condition can change while its row stays in the result, which would move that row after newer ones.
    pub(super) fn inserts_rows_once(&self) -> bool {
        let tests =
            self.timed.iter().flat_map(conjuncts).map(|test| if let Expr::Not(test) = test { *test } else { test });
        let required: Vec<usize> = tests.filter_map(|test| column_index(&test)).collect();
        (0..self.conditions.len()).all(|condition| required.contains(&(self.input.len() + condition)))
    }

    /// Puts the three nodes in the place of the calc at `index`, and returns the index of the last one.
    pub(super) fn replace(
        mut self,
        nodes: &mut Vec<Node>,
        index: usize,
        uids: &mut Uids,
        is_serial: bool,
    ) -> Result<usize> {
        let results = columns_for(&self.conditions, &self.input, "$condition")?;
        let stored = self.move_to_stored_columns()?;
        let columns = columns_for(&stored, &self.input, "$operand")?;
        let mut upstream = std::iter::successors(Some(&nodes[index]), |node| Some(&nodes[node.inputs.first()?.from]));
        let owner = upstream.find_map(|node| node.uid.as_deref()).unwrap_or_default();
        let uid = Some(uids.of_temporal_filter(owner, &self.conditions));
        let output = std::mem::replace(&mut nodes[index].columns, columns.clone());
        nodes[index].kind = NodeKind::Calc { predicate: conjunction(self.fixed), exprs: stored };
        let volatile = RowIdentity::of(&nodes[..=index], index).volatile;
        let keys = (0..columns.len()).filter(|column| !volatile.contains(column)).collect();
        let inputs = nodes.iter_mut().flat_map(|node| &mut node.inputs);
        inputs.filter(|input| input.from >= index).for_each(|input| input.from += 2);
        let kind = NodeKind::TemporalFilter { keys, conditions: self.conditions, is_serial };
        let filter = Node { kind, columns: [columns, results].concat(), inputs: vec![Input::only(index)], uid };
        let kind = NodeKind::Calc { predicate: conjunction(self.timed), exprs: self.exprs };
        let after = Node { kind, columns: output, inputs: vec![Input::only(index + 1)], uid: None };
        nodes.splice(index + 1..index + 1, [filter, after]);
        Ok(index + 2)
    }

    /// Returns the expressions of the columns that the filter stores, and makes the conditions and their users read these.
    /// Values such as `UUID()` are among them, so that a row leaves with the values with which it has entered.
    fn move_to_stored_columns(&mut self) -> Result<Vec<Expr>> {
        // Until the number of stored columns is known, the conditions come first.
        let count = self.conditions.len();
        let mut stored = Vec::new();
        for expr in self.timed.iter_mut().chain(&mut self.exprs) {
            let visit = |node: Expr| {
                let position = match column_index(&node).map(|read| read.checked_sub(self.input.len())) {
                    Some(Some(condition)) => condition,
                    Some(None) => count + position_in(&mut stored, node),
                    None if is_clock(&node) => count + position_in(&mut stored, node),
                    None if node.is_volatile_node() && !node.any_column_refs() => {
                        stored.push(node);
                        count + stored.len() - 1
                    }
                    None => return Ok(Transformed::no(node)),
                };
                Ok(Transformed::new(column(position), true, TreeNodeRecursion::Jump))
            };
            *expr = expr.clone().transform_down(visit).data().map_err(internal)?;
        }
        for condition in &mut self.conditions {
            *condition = replace_operands(condition.clone(), |operand| column(position_in(&mut stored, operand)))?;
        }
        for condition in &mut self.conditions {
            *condition = with_clock_column(condition.clone(), stored.len())?;
        }
        for expr in self.timed.iter_mut().chain(&mut self.exprs) {
            *expr = substitute(expr, &mut |read| column(read.checked_sub(count).unwrap_or(stored.len() + read)));
        }
        Ok(stored)
    }
}

/// Returns the columns that expressions over `input` yield. A computed one is named by `prefix` and its index.
pub(super) fn columns_for(exprs: &[Expr], input: &[Column], prefix: &str) -> Result<Vec<Column>> {
    let schema = numbered_schema(input)?;
    let describe = |(index, expr): (usize, &Expr)| {
        if let Some(read) = column_index(expr) {
            return Ok(input[read].clone());
        }
        let data_type = expr.get_type(&schema).map_err(internal)?;
        Ok(Column::plain(format!("{prefix}{index}"), data_type, expr.nullable(&schema).map_err(internal)?))
    };
    exprs.iter().enumerate().map(describe).collect()
}
