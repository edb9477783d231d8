//! Validates that the operators, edges and column references of a received job graph are consistent.

use std::collections::{BTreeMap, BTreeSet};

use super::{Edge, Exchange, JobGraph, OperatorSpec};
use crate::error::{Error, Result};
use crate::ids::OperatorId;

/// The column counts of an operator's inputs and output.
pub(super) struct Columns {
    /// The operator's description in error messages.
    what: String,
    /// The number of columns of each input.
    pub(super) inputs: Vec<usize>,
    /// The number of output columns.
    pub(super) own: usize,
}

impl Columns {
    /// Checks that all `columns` exist in `input`.
    pub(super) fn reads(&self, input: usize, columns: impl Iterator<Item = usize>) -> Result<()> {
        self.in_range(columns, self.inputs.get(input).copied().unwrap_or(0))
    }

    /// Checks that all `columns` are less than `width`.
    pub(super) fn in_range(&self, columns: impl Iterator<Item = usize>, width: usize) -> Result<()> {
        in_range(&self.what, columns, width)
    }

    /// Checks that the operator produces as many columns as its schema declares.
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
    /// Checks the graph's invariants: unique operator ids in topological order, valid inputs and chains, and column
    /// indexes within their schemas.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, naming the operator or edge that violates one.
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

    /// Checks that every column index is within its schema, so that operators and exchanges can index without further
    /// checks.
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
                OperatorSpec::TemporalFilter(filter) => filter.validate(&columns)?,
                OperatorSpec::Join(join) => join.validate(&columns)?,
                OperatorSpec::LookupJoin(join) => join.validate(&columns)?,
                OperatorSpec::Unnest(unnest) => unnest.validate(&columns)?,
                OperatorSpec::Conversion(conversion) => conversion.validate(&columns)?,
                OperatorSpec::Call(call) => call.validate(&columns)?,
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
