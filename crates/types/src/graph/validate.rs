//! Checks of a graph that comes from elsewhere: what it says about operators, edges and columns holds together.

use std::collections::{BTreeMap, BTreeSet};

use super::{Edge, Exchange, JobGraph, OperatorSpec};
use crate::error::{Error, Result};
use crate::ids::OperatorId;

/// How many columns an operator has.
pub(super) struct Columns {
    /// The operator, for messages.
    what: String,
    /// By input.
    pub(super) inputs: Vec<usize>,
    /// Of its output.
    pub(super) own: usize,
}

impl Columns {
    /// An input has the columns that the operator reads of it.
    pub(super) fn reads(&self, input: usize, columns: impl Iterator<Item = usize>) -> Result<()> {
        self.in_range(columns, self.inputs.get(input).copied().unwrap_or(0))
    }

    /// There are so many columns.
    pub(super) fn in_range(&self, columns: impl Iterator<Item = usize>, width: usize) -> Result<()> {
        in_range(&self.what, columns, width)
    }

    /// The operator makes as many columns as it declares.
    pub(super) fn produces(&self, produced: usize) -> Result<()> {
        if produced == self.own {
            return Ok(());
        }
        Err(Error::invalid(format!("{} produces {produced} columns but declares {}", self.what, self.own)))
    }
}

fn in_range(what: &str, mut columns: impl Iterator<Item = usize>, width: usize) -> Result<()> {
    match columns.find(|column| *column >= width) {
        Some(column) => Err(Error::invalid(format!("{what} refers to column {column} of {width}"))),
        None => Ok(()),
    }
}

impl JobGraph {
    /// Checks the invariants of the module's documentation.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` naming the operator or edge that breaks one.
    pub fn validate(&self) -> Result<()> {
        let all = self.inputs_of_each();
        let mut seen = BTreeSet::new();
        for operator in &self.operators {
            let inputs = all.get(&operator.id).map_or(&[][..], Vec::as_slice);
            let chained = inputs.iter().filter(|edge| edge.exchange == Exchange::Chained).count();
            let edges = inputs.len();
            if chained > 1 || (chained == 1 && edges > 1) {
                return Err(Error::invalid(format!("operator {} is chained and has other inputs", operator.id)));
            }
            let given: BTreeSet<usize> = inputs.iter().map(|edge| edge.input).collect();
            if !given.iter().copied().eq(0..operator.spec.inputs()) {
                let wanted = operator.spec.inputs();
                let given = given.len();
                return Err(Error::invalid(format!("operator {} has {given} inputs, not {wanted}", operator.id)));
            }
            if let Some(edge) = inputs.iter().find(|edge| !seen.contains(&edge.from)) {
                return Err(Error::invalid(format!("edge {} → {} is not in topological order", edge.from, edge.to)));
            }
            if !seen.insert(operator.id) {
                return Err(Error::invalid(format!("operator id {} is used twice", operator.id)));
            }
        }
        match self.edges.iter().find(|edge| !seen.contains(&edge.to) || !seen.contains(&edge.from)) {
            Some(edge) => {
                Err(Error::invalid(format!("edge {} → {} refers to an unknown operator", edge.from, edge.to)))
            }
            None => self.validate_columns(&all),
        }
    }

    /// No column number lies outside of its schema, so that operators and exchanges may index without asking.
    fn validate_columns(&self, inputs: &BTreeMap<OperatorId, Vec<&Edge>>) -> Result<()> {
        for operator in &self.operators {
            let width = |input| {
                let edge = inputs.get(&operator.id).and_then(|edges| edges.iter().find(|edge| edge.input == input));
                edge.and_then(|edge| self.edge_schema(edge)).map_or(0, |schema| schema.fields().len())
            };
            let columns = Columns {
                what: format!("operator {}", operator.id),
                inputs: (0..operator.spec.inputs()).map(width).collect(),
                own: operator.schema.fields().len(),
            };
            match &operator.spec {
                OperatorSpec::Source(source) => source.validate(&columns)?,
                OperatorSpec::Calc(calc) => columns.produces(calc.projection.len())?,
                OperatorSpec::WindowAggregate(window) => window.validate(&columns)?,
                OperatorSpec::LocalAggregate(local) => local.validate(&columns)?,
                OperatorSpec::GroupAggregate(group) => group.validate(&columns)?,
                OperatorSpec::Rank(rank) => rank.validate(&columns)?,
                OperatorSpec::Over(over) => over.validate(&columns)?,
                OperatorSpec::Pattern(pattern) => pattern.validate(&columns)?,
                OperatorSpec::Join(join) => join.validate(&columns)?,
                OperatorSpec::LookupJoin(join) => join.validate(&columns)?,
                OperatorSpec::Unnest(unnest) => unnest.validate(&columns)?,
                OperatorSpec::Sink(sink) => sink.validate(&columns)?,
            }
        }
        for edge in &self.edges {
            if let Exchange::Hash { keys } = &edge.exchange {
                let width = self.edge_schema(edge).map_or(0, |schema| schema.fields().len());
                in_range(&format!("edge {} → {}", edge.from, edge.to), keys.iter().copied(), width)?;
            }
        }
        Ok(())
    }
}
