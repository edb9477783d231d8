//! Splits aggregate calls into calls over parts of a group, and the calls and expressions that merge their results.

use arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::logical_expr::{Case, Cast, lit};
use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_functions::shape::ExprType;
use weir_functions::types::Arithmetic;
use weir_types::Result;
use weir_types::graph::{AggregateFunction, SUMMED_DIGITS_MAX};

use super::aggregates::result_type;
use super::{Context, Scope, Value};
use crate::relations::{Call, Column, column, numbered_schema};

/// The calls of an aggregation, expressed by partial results.
pub(crate) struct PartialResults {
    /// The distinct calls that compute the partial results.
    pub(crate) calls: Vec<Call>,
    /// The derivation of each original call.
    derivations: Vec<Derivation>,
}

/// The way from merged partial results, which are given by their indexes, to the result of a call.
enum Derivation {
    Identity(usize),
    /// A sum of no counts is NULL, whereas a count of no rows is 0.
    Count(usize),
    Average {
        sum: usize,
        count: usize,
        data_type: DataType,
    },
}

impl PartialResults {
    /// Splits calls over `columns`. Returns `None` if the split could change the result of a call.
    pub(crate) fn of(calls: &[Call], columns: &[Column]) -> Option<Self> {
        let schema = numbered_schema(columns).ok()?;
        let mut results = Self { calls: Vec::new(), derivations: Vec::new() };
        for call in calls {
            let derivation = results.split(call, &schema)?;
            results.derivations.push(derivation);
        }
        Some(results)
    }

    fn split(&mut self, call: &Call, schema: &DFSchema) -> Option<Derivation> {
        if call.distinct {
            return None;
        }
        match call.function {
            AggregateFunction::Min | AggregateFunction::Max => Some(Derivation::Identity(self.add(call.clone()))),
            AggregateFunction::Count => Some(Derivation::Count(self.add_count(call))),
            AggregateFunction::Sum => {
                has_exact_sum(call.argument.as_ref()?, schema).then(|| Derivation::Identity(self.add(call.clone())))
            }
            AggregateFunction::Avg => {
                let mut argument = call.argument.clone().filter(|argument| has_exact_sum(argument, schema))?;
                let mut argument_type = argument.get_type(schema).ok()?;
                // Unlike `SUM`, `AVG` adds all integers in 64 bits.
                if argument_type.is_integer() && argument_type != DataType::Int64 {
                    argument_type = DataType::Int64;
                    argument = Expr::Cast(Cast::new(Box::new(argument), DataType::Int64));
                }
                let sum_type = result_type(AggregateFunction::Sum, &argument_type)?;
                let sum = Call { filter: call.filter.clone(), ..Call::of(AggregateFunction::Sum, argument, sum_type) };
                let data_type = call.data_type.clone();
                Some(Derivation::Average { sum: self.add(sum), count: self.add_count(call), data_type })
            }
            _ => None,
        }
    }

    /// Adds the count of the values that `call` aggregates.
    fn add_count(&mut self, call: &Call) -> usize {
        let is_constant = |argument: &Expr| matches!(argument, Expr::Literal(value, _) if !value.is_null());
        self.add(Call {
            function: AggregateFunction::Count,
            argument: call.argument.clone().filter(|argument| !is_constant(argument)),
            data_type: DataType::Int64,
            nullable: false,
            ..call.clone()
        })
    }

    fn add(&mut self, call: Call) -> usize {
        self.calls.iter().position(|known| *known == call).unwrap_or_else(|| {
            self.calls.push(call);
            self.calls.len() - 1
        })
    }

    /// Returns the calls that merge the partial results, which are the last of `columns`.
    pub(crate) fn merging_calls(&self, columns: &[Column]) -> Result<Vec<Call>> {
        let first = columns.len() - self.calls.len();
        let merging_call = |(index, call): (usize, &Call)| {
            // An outer join has padded a row without a partial result, and that row counts too.
            let is_padded = call.counts_all_rows() && columns[index].nullable;
            let argument = if is_padded { coalesce(column(index), 1)? } else { column(index) };
            let is_count = call.function == AggregateFunction::Count;
            let function = if is_count { AggregateFunction::Sum } else { call.function };
            Ok(Call::of(function, argument, call.data_type.clone()))
        };
        (first..).zip(&self.calls).map(merging_call).collect()
    }

    /// Returns the results of the original calls. The results of the merging calls are the last of `columns`.
    pub(crate) fn final_results(&self, columns: &[Column]) -> Result<Vec<Expr>> {
        let first = columns.len() - self.calls.len();
        let merged = |index: usize| Value::of_column(first + index, &columns[first + index]);
        let result = |derivation: &Derivation| match derivation {
            Derivation::Identity(index) => Ok(merged(*index).expr),
            Derivation::Count(index) => coalesce(merged(*index).expr, 0),
            Derivation::Average { sum, count, data_type } => {
                let cx = context();
                let quotient = cx.arithmetic_of(Arithmetic::Divide, merged(*sum), merged(*count))?;
                let has_values = merged(*count).expr.gt(lit(0_i64));
                let average = cx.cast(quotient, data_type)?.expr;
                Ok(Expr::Case(Case::new(None, vec![(Box::new(has_values), Box::new(average))], None)))
            }
        };
        self.derivations.iter().map(result).collect()
    }
}

/// Returns whether partial sums of `argument` neither round nor overflow. Integers wrap around alike in any order.
fn has_exact_sum(argument: &Expr, schema: &DFSchema) -> bool {
    match (argument.get_type(schema), argument) {
        (Ok(DataType::Decimal128(precision, _)), _) if precision <= SUMMED_DIGITS_MAX => true,
        // By PostgreSQL's rules, a BIGINT is summed as the widest decimal.
        (Ok(DataType::Decimal128(_, 0)), Expr::Cast(cast)) => has_exact_sum(&cast.expr, schema),
        (data_type, _) => data_type.is_ok_and(|data_type| data_type.is_integer()),
    }
}

fn coalesce(count: Expr, default: i64) -> Result<Expr> {
    context().udf("coalesce", vec![count, lit(default)])
}

/// Returns a context for arithmetic, which needs neither names nor a time zone.
fn context() -> Context<'static> {
    Context::new(Scope::nameless(&[]), Location::empty(), "UTC")
}
