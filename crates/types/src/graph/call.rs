//! The specification of the operator that calls user-defined functions.

use std::collections::BTreeSet;

use arrow_schema::SchemaRef;
use serde::Serialize;

use super::validate::Columns;
use super::{AggregateFunction, AggregateSpec, CalcSpec, JobGraph, OperatorSpec};
use crate::artifact::ArtifactRef;
use crate::error::{Error, Result};
use crate::function::{BoundFunction, FunctionId};
use crate::ids::OperatorId;

/// Calls functions in a worker process. The output has the selected input columns, followed by one column per call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CallSpec {
    /// The input columns to emit.
    pub input_columns: Vec<usize>,
    /// The calls, which are independent of each other.
    pub calls: Vec<FunctionCall>,
    /// Whether the results of retractions may be NULL, because the next operator has stored those of their insertions.
    pub skips_retractions: bool,
}

/// One call per row. A table function returns an array of rows. An aggregate function has one argument, an array with
/// a row of arguments for each row of the group, or with the partial accumulators of a window as binary values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FunctionCall {
    /// The function.
    pub function: FunctionId,
    /// The input columns with the arguments.
    pub arguments: Vec<usize>,
    /// A boolean input column. Where it is not true, the function is not called and the result is NULL.
    pub guard: Option<usize>,
}

/// Calls that a source makes itself, with the projection that computes their arguments.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct CallRound {
    /// The projection that precedes the calls.
    pub arguments: CalcSpec,
    /// The output of `arguments`.
    pub argument_schema: SchemaRef,
    /// The calls.
    pub call: CallSpec,
    /// The output of `call`.
    pub schema: SchemaRef,
}

impl CallSpec {
    fn read_columns(&self) -> impl Iterator<Item = usize> + '_ {
        let read = self.calls.iter().flat_map(|call| call.arguments.iter().chain(&call.guard));
        read.chain(&self.input_columns).copied()
    }

    fn width(&self) -> usize {
        self.input_columns.len() + self.calls.len()
    }

    fn functions(&self) -> impl Iterator<Item = FunctionId> + '_ {
        self.calls.iter().map(|call| call.function)
    }

    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        columns.reads(0, self.read_columns())?;
        columns.produces(self.width())
    }
}

impl CallRound {
    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        columns.in_range(self.call.read_columns(), self.argument_schema.fields().len())?;
        if self.call.width() != self.schema.fields().len() {
            return Err(Error::invalid("the calls of a source do not match their schema"));
        }
        Ok(())
    }
}

impl OperatorSpec {
    /// Returns the user-defined function of each of the operator's calls.
    pub fn user_functions(&self) -> Vec<FunctionId> {
        match self {
            Self::Source(spec) => spec.calls.iter().flat_map(|round| round.call.functions()).collect(),
            Self::Call(spec) => spec.functions().collect(),
            Self::Over(spec) => spec.aggregates.iter().filter_map(AggregateSpec::user_function).collect(),
            Self::GroupAggregate(spec) => spec.aggregates.iter().filter_map(AggregateSpec::user_function).collect(),
            Self::WindowAggregate(spec) => spec.aggregates.iter().filter_map(AggregateSpec::user_function).collect(),
            _ => Vec::new(),
        }
    }

    /// Like [`OperatorSpec::user_functions`], for replacing the functions.
    pub fn user_functions_mut(&mut self) -> Vec<&mut FunctionId> {
        let aggregates = match self {
            Self::Source(spec) => {
                let calls = spec.calls.iter_mut().flat_map(|round| &mut round.call.calls);
                return calls.map(|call| &mut call.function).collect();
            }
            Self::Call(spec) => return spec.calls.iter_mut().map(|call| &mut call.function).collect(),
            Self::Over(spec) => &mut spec.aggregates,
            Self::GroupAggregate(spec) => &mut spec.aggregates,
            Self::WindowAggregate(spec) => &mut spec.aggregates,
            _ => return Vec::new(),
        };
        let functions = aggregates.iter_mut().map(|call| &mut call.function);
        functions
            .filter_map(|function| if let AggregateFunction::User(id) = function { Some(id) } else { None })
            .collect()
    }
}

impl JobGraph {
    /// Returns a function of the job's catalogue.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the catalogue has no such function.
    pub fn function(&self, id: FunctionId) -> Result<&BoundFunction> {
        self.options
            .functions
            .get(&id)
            .ok_or_else(|| Error::invalid("the job calls a function that it does not define"))
    }

    /// Returns whether an operator can receive the retraction of a row that it has never received. That happens if the
    /// changes of a table reach it row by row, because the row may be older than the job.
    pub fn may_retract_unseen_rows(&self, operator: OperatorId) -> bool {
        let mut visited = BTreeSet::new();
        let mut pending = vec![operator];
        while let Some(id) = pending.pop() {
            let passes_retractions = match self.operator(id).map(|operator| &operator.spec) {
                Some(OperatorSpec::Source(source)) if !source.connector.brings().is_inserts() => return true,
                Some(OperatorSpec::Conversion(conversion)) if !conversion.changelog().is_inserts() => return true,
                Some(OperatorSpec::Rank(rank)) => rank.is_newest() || rank.passes_all_rows(),
                Some(
                    OperatorSpec::Calc(_)
                    | OperatorSpec::Call(_)
                    | OperatorSpec::Join(_)
                    | OperatorSpec::LookupJoin(_)
                    | OperatorSpec::Unnest(_),
                ) => true,
                _ => false,
            };
            if passes_retractions && visited.insert(id) {
                pending.extend(self.inputs(id).map(|edge| edge.from));
            }
        }
        false
    }

    /// Returns the artifacts that the job's functions need.
    pub fn artifacts(&self) -> BTreeSet<ArtifactRef> {
        self.options.functions.values().flat_map(|function| &function.definition.artifacts).cloned().collect()
    }
}
