//! Computes the lineage of operator state (see [`weir_types::lineage`]) in one pass from the sources to the sinks.
//!
//! An expression's fingerprint is a hash of its operator and the fingerprints of its operands. It is therefore the same
//! whether or not projections were merged. Snapshots store fingerprints, so their definition must never change.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_types::Result;
use weir_types::graph::WindowColumn;
use weir_types::ids::truncated;
use weir_types::lineage::{JobLineage, StateLineage};
use xxhash_rust::xxh3::xxh3_64;

use super::node::{EachKind, Node, NodeKind};
use crate::relations::simplify::conjuncts;
use crate::relations::text::text;
use crate::relations::{Origin, Table, column, column_index, internal};

/// The maximum length of a condition's SQL, which only messages use.
const CONDITION_BYTES_MAX: usize = 160;

/// The lineage of the rows that enter or leave a node.
#[derive(Default)]
struct RowLineage {
    columns: Vec<String>,
    names: Vec<String>,
    filters: BTreeMap<String, String>,
}

/// Returns the lineage of the stateful nodes. The nodes must be pruned and in topological order.
pub(super) fn of_nodes(nodes: &[Node]) -> Result<JobLineage> {
    let mut outputs = Vec::with_capacity(nodes.len());
    let mut job = JobLineage::new();
    for node in nodes {
        let mut input = RowLineage::of_inputs(node, &outputs);
        if let (Some(uid), Some(keys)) = (&node.uid, node.kind.keys(0)) {
            let is_positional = matches!(node.kind, NodeKind::Rank(_) | NodeKind::Over(_) | NodeKind::Pattern(_));
            let stored = (0..input.columns.len()).filter(|index| is_positional && !keys.contains(index));
            let columns = stored.map(|index| input.column(index)).collect();
            job.insert(uid.clone(), StateLineage { columns, filters: std::mem::take(&mut input.filters) });
        }
        match &node.kind {
            NodeKind::Calc { predicate, .. } => input.add_filter(predicate.as_ref())?,
            NodeKind::Join(join) => input.add_filter(join.condition.as_ref())?,
            _ => {}
        }
        let columns = output_columns(node, &input)?;
        let names = node.columns.iter().map(|column| column.name.clone()).collect();
        outputs.push(RowLineage { columns, names, filters: input.filters });
    }
    Ok(job)
}

impl RowLineage {
    /// Combines the edges into a node. The columns of a join's right input follow those of its left input.
    fn of_inputs(node: &Node, outputs: &[Self]) -> Self {
        let mut combined = Self::default();
        for number in 0..2 {
            let edges = node.inputs.iter().filter(|input| input.number == number);
            let branches: Vec<&Self> = edges.filter_map(|input| outputs.get(input.from)).collect();
            let Some(first) = branches.first() else { continue };
            for index in 0..first.columns.len() {
                let origins: BTreeSet<String> = branches.iter().map(|branch| branch.column(index)).collect();
                let is_union = origins.len() > 1;
                let origins = String::from_iter(origins);
                combined.columns.push(if is_union { hash(&origins) } else { origins });
            }
            combined.names.extend(first.names.iter().cloned());
            combined.filters.extend(branches.iter().flat_map(|branch| branch.filters.clone()));
        }
        budget::charge(combined.filters.values().map(String::len).sum());
        combined
    }

    fn column(&self, index: usize) -> String {
        self.columns.get(index).cloned().unwrap_or_default()
    }

    fn add_filter(&mut self, predicate: Option<&Expr>) -> Result<()> {
        for condition in predicate.into_iter().flat_map(conjuncts) {
            let sql = text(&condition, &|index| self.names.get(index).cloned().unwrap_or_default());
            let id = fingerprint(condition, &|index| self.column(index))?;
            self.filters.insert(id, truncated(&sql, CONDITION_BYTES_MAX).to_owned());
        }
        Ok(())
    }
}

fn output_columns(node: &Node, input: &RowLineage) -> Result<Vec<String>> {
    let uid = node.uid.as_deref().unwrap_or_default();
    let width = node.columns.len();
    let results = (0_usize..).map(|index| hash(&format!("{uid}[{index}]")));
    Ok(match &node.kind {
        NodeKind::Source(table) => table_columns(uid, table)?,
        NodeKind::Calc { exprs, .. } => {
            exprs.iter().map(|expr| fingerprint(expr.clone(), &|index| input.column(index))).collect::<Result<_>>()?
        }
        NodeKind::Group(_) => results.take(width).collect(),
        NodeKind::Window(window) => {
            let bounds = window.window_columns.iter().map(|bound| match bound {
                WindowColumn::Start => hash(&format!("{uid}.start")),
                WindowColumn::End => hash(&format!("{uid}.end")),
                WindowColumn::Time => hash(&format!("{uid}.time")),
            });
            results.take(window.keys.len() + window.calls.len()).chain(bounds).collect()
        }
        NodeKind::Rank(_) | NodeKind::Over(_) => input.columns.iter().cloned().chain(results).take(width).collect(),
        // A pattern's uid does not cover its measures, so their positions do not identify them.
        NodeKind::Pattern(_) => vec![hash(uid); width],
        NodeKind::Join(join) => join.output.iter().map(|index| input.column(*index)).collect(),
        NodeKind::Correlate(each) => {
            let found = each.found_columns.iter().map(|index| match &each.what {
                EachKind::Lookup { table, .. } => {
                    let name = table.columns.get(*index).map_or("", |column| &column.name);
                    hash(&format!("{}.{name}", table.name))
                }
                EachKind::Unnest { array, .. } => hash(&format!("{}[{index}]", input.column(*array))),
            });
            each.input_columns.iter().map(|index| input.column(*index)).chain(found).collect()
        }
        NodeKind::Sink(_) => Vec::new(),
    })
}

fn table_columns(uid: &str, table: &Table) -> Result<Vec<String>> {
    let read = |index: usize| match &table.origins[index] {
        Origin::Metadata { key, .. } => hash(&format!("{uid}.${key}")),
        Origin::Physical | Origin::Computed(_) => hash(&format!("{uid}.{}", table.columns[index].name)),
    };
    let of_column = |(index, origin): (usize, &Origin)| match origin {
        Origin::Computed(expr) => fingerprint(Expr::clone(expr), &read),
        Origin::Physical | Origin::Metadata { .. } => Ok(read(index)),
    };
    table.origins.iter().enumerate().map(of_column).collect()
}

fn fingerprint(expr: Expr, of_column: &dyn Fn(usize) -> String) -> Result<String> {
    // From the leaves upwards, each subexpression is replaced by a reference to its fingerprint.
    let mut operands: Vec<String> = Vec::new();
    let replace = |expr: Expr| {
        let own = match (&expr, column_index(&expr)) {
            (Expr::Alias(_), _) => text(&expr, &|index| operands[index].clone()),
            (_, Some(index)) => of_column(index),
            (_, None) => hash(&text(&expr, &|index| operands[index].clone())),
        };
        operands.push(own);
        Ok(Transformed::yes(column(operands.len() - 1)))
    };
    expr.transform_up(replace).map_err(internal)?;
    Ok(operands.pop().unwrap_or_default())
}

fn hash(form: &str) -> String {
    format!("{:016x}", xxh3_64(form.as_bytes()))
}
