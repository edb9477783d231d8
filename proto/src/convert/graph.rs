//! Converts job graphs for the wire and the metadata log. Decoding also validates: a graph that violates an invariant
//! of `weir_types::graph`, or refers to a nonexistent column, is rejected here and never reaches an operator.

use std::sync::Arc;

use arrow_schema::{Schema, SchemaRef};
use prost::Message;
use weir_stored::pb::schema::v1 as stored;
use weir_types::changelog::Changelog;
use weir_types::graph::{
    CalcSpec, ChangeConversion, Edge, Exchange, JobGraph, Operator, OperatorSpec, Output, ScalarExpr,
    TemporalFilterSpec,
};
use weir_types::ids::{OperatorId, Parallelism};
use weir_types::{Code, Error, Result};

use crate::pb::graph::v1 as pb;

mod aggregate;
mod each;
mod function;
mod join;
mod options;
mod pattern;
mod rank;
mod restart;
mod table;

/// The version of the encoding that this build writes, and the only one that it reads.
const VERSION: u32 = 1;

/// Encodes a graph for storage and transmission.
pub fn encode_graph(graph: &JobGraph) -> Vec<u8> {
    pb::JobGraph::from(graph).encode_to_vec()
}

/// Decodes and validates the result of [`encode_graph`].
///
/// # Errors
/// If the bytes are not a valid graph that this release supports.
pub fn decode_graph(bytes: &[u8]) -> Result<JobGraph> {
    let malformed = |error: prost::DecodeError| Error::invalid("malformed job graph").with_detail(error.to_string());
    pb::JobGraph::decode(bytes).map_err(malformed)?.try_into()
}

impl From<&JobGraph> for pb::JobGraph {
    fn from(graph: &JobGraph) -> Self {
        let JobGraph { name, options, operators, edges, expression_version } = graph;
        Self {
            version: VERSION,
            name: name.clone(),
            options: Some(options.into()),
            operators: operators.iter().map(Into::into).collect(),
            edges: edges.iter().map(Into::into).collect(),
            expression_version: expression_version.clone(),
        }
    }
}

impl TryFrom<pb::JobGraph> for JobGraph {
    type Error = Error;

    fn try_from(graph: pb::JobGraph) -> Result<Self> {
        let pb::JobGraph { version, name, options, operators, edges, expression_version } = graph;
        if version != VERSION {
            return Err(Error::new(Code::Unsupported, format!("unsupported job graph encoding version {version}"))
                .with_hint(format!("This build reads version {VERSION}; run the same version of every process.")));
        }
        let graph = JobGraph {
            name,
            options: required(options, "options")?.try_into()?,
            operators: operators.into_iter().map(TryInto::try_into).collect::<Result<_>>()?,
            edges: edges.into_iter().map(TryInto::try_into).collect::<Result<_>>()?,
            expression_version,
        };
        graph.validate()?;
        Ok(graph)
    }
}

fn required<T>(value: Option<T>, what: &str) -> Result<T> {
    value.ok_or_else(|| Error::invalid(format!("job graph without {what}")))
}

fn unknown(what: &str) -> Error {
    Error::invalid(format!("job graph with an unknown {what}"))
        .with_hint("Run the same version of every process.".to_owned())
}

fn schema_to_wire(schema: &Schema) -> bytes::Bytes {
    stored::Schema::from(schema).encode_to_vec().into()
}

/// Decodes a schema. Earlier releases stored it as Arrow's JSON object, which is recognised by its opening brace. No
/// encoded message starts with that byte.
fn schema_from_wire(bytes: &[u8]) -> Result<SchemaRef> {
    let malformed = |detail: String| Error::invalid("job graph with a malformed schema").with_detail(detail);
    if bytes.starts_with(b"{") {
        return serde_json::from_slice::<Schema>(bytes).map(Arc::new).map_err(|error| malformed(error.to_string()));
    }
    let schema = stored::Schema::decode(bytes).map_err(|error| malformed(error.to_string()))?;
    Schema::try_from(schema).map(Arc::new)
}

// Column indices are `usize` in memory. Saturating is safe: no schema has 2^32 columns, and the reader's validation
// rejects an index that is out of range.
fn column(index: usize) -> u32 {
    u32::try_from(index).unwrap_or(u32::MAX)
}

fn columns(indices: &[usize]) -> Vec<u32> {
    indices.iter().map(|index| column(*index)).collect()
}

fn indices(columns: Vec<u32>) -> Vec<usize> {
    columns.into_iter().map(|column| column as usize).collect()
}

impl From<&Operator> for pb::Operator {
    fn from(operator: &Operator) -> Self {
        let Operator { id, uid, name, spec, schema, parallelism_max } = operator;
        let spec = match spec {
            OperatorSpec::Source(source) => pb::operator::Spec::Source(source.into()),
            OperatorSpec::Calc(calc) => pb::operator::Spec::Calc(calc.into()),
            OperatorSpec::WindowAggregate(window) => pb::operator::Spec::WindowAggregate(window.into()),
            OperatorSpec::GroupAggregate(group) => pb::operator::Spec::GroupAggregate(group.into()),
            OperatorSpec::LocalAggregate(local) => pb::operator::Spec::LocalAggregate(local.into()),
            OperatorSpec::Rank(rank) => pb::operator::Spec::Rank(rank.into()),
            OperatorSpec::Over(over) => pb::operator::Spec::Over(over.into()),
            OperatorSpec::Pattern(pattern) => pb::operator::Spec::Pattern(pattern.as_ref().into()),
            OperatorSpec::TemporalFilter(filter) => pb::operator::Spec::TemporalFilter(filter.into()),
            OperatorSpec::Join(join) => pb::operator::Spec::Join(join.into()),
            OperatorSpec::LookupJoin(join) => pb::operator::Spec::LookupJoin(join.as_ref().into()),
            OperatorSpec::Unnest(unnest) => pb::operator::Spec::Unnest(unnest.into()),
            OperatorSpec::Conversion(ChangeConversion::ToRows { key }) => {
                pb::operator::Spec::ToRows(pb::ToRows { key: columns(key) })
            }
            OperatorSpec::Conversion(ChangeConversion::FromRows { changes, key }) => {
                pb::operator::Spec::FromRows(pb::FromRows {
                    has_updates: changes.update_after,
                    has_deletes: changes.delete,
                    key: columns(key),
                })
            }
            OperatorSpec::Call(call) => pb::operator::Spec::Call(call.into()),
            OperatorSpec::Sink(sink) => pb::operator::Spec::Sink(sink.into()),
        };
        Self {
            id: id.0,
            uid: uid.clone(),
            name: name.clone(),
            spec: Some(spec),
            schema_json: schema_to_wire(schema),
            parallelism_max: parallelism_max.map(Parallelism::get),
        }
    }
}

impl TryFrom<pb::Operator> for Operator {
    type Error = Error;

    fn try_from(operator: pb::Operator) -> Result<Self> {
        let pb::Operator { id, uid, name, spec, schema_json, parallelism_max } = operator;
        let spec = match required(spec, "operator spec")? {
            pb::operator::Spec::Source(source) => OperatorSpec::Source(source.try_into()?),
            pb::operator::Spec::Calc(calc) => OperatorSpec::Calc(calc.into()),
            pb::operator::Spec::WindowAggregate(window) => OperatorSpec::WindowAggregate(window.try_into()?),
            pb::operator::Spec::GroupAggregate(group) => OperatorSpec::GroupAggregate(group.try_into()?),
            pb::operator::Spec::LocalAggregate(local) => OperatorSpec::LocalAggregate(local.try_into()?),
            pb::operator::Spec::Rank(rank) => OperatorSpec::Rank(rank.try_into()?),
            pb::operator::Spec::Over(over) => OperatorSpec::Over(over.try_into()?),
            pb::operator::Spec::Pattern(pattern) => OperatorSpec::Pattern(Box::new(pattern.try_into()?)),
            pb::operator::Spec::TemporalFilter(filter) => OperatorSpec::TemporalFilter(filter.into()),
            pb::operator::Spec::Join(join) => OperatorSpec::Join(join.try_into()?),
            pb::operator::Spec::LookupJoin(join) => OperatorSpec::LookupJoin(Box::new(join.try_into()?)),
            pb::operator::Spec::Unnest(unnest) => OperatorSpec::Unnest(unnest.try_into()?),
            pb::operator::Spec::ToRows(pb::ToRows { key }) => {
                OperatorSpec::Conversion(ChangeConversion::ToRows { key: indices(key) })
            }
            pb::operator::Spec::FromRows(pb::FromRows { has_updates, has_deletes, key }) => {
                let changes = Changelog { update_before: has_updates, update_after: has_updates, delete: has_deletes };
                OperatorSpec::Conversion(ChangeConversion::FromRows { changes, key: indices(key) })
            }
            pb::operator::Spec::Call(call) => OperatorSpec::Call(call.into()),
            pb::operator::Spec::Sink(sink) => OperatorSpec::Sink(sink.try_into()?),
        };
        Ok(Self {
            id: OperatorId(id),
            uid,
            name,
            spec,
            schema: schema_from_wire(&schema_json)?,
            parallelism_max: parallelism_max.map(Parallelism::new).transpose()?,
        })
    }
}

impl From<&ScalarExpr> for pb::ScalarExpr {
    fn from(expr: &ScalarExpr) -> Self {
        let ScalarExpr { bytes, text } = expr;
        Self { encoded: bytes.clone().into(), text: text.clone() }
    }
}

impl From<pb::ScalarExpr> for ScalarExpr {
    fn from(expr: pb::ScalarExpr) -> Self {
        let pb::ScalarExpr { encoded, text } = expr;
        Self { bytes: encoded.into(), text }
    }
}

impl From<&CalcSpec> for pb::Calc {
    fn from(calc: &CalcSpec) -> Self {
        let CalcSpec { predicate, projection } = calc;
        Self { predicate: predicate.as_ref().map(Into::into), projection: projection.iter().map(Into::into).collect() }
    }
}

impl From<pb::Calc> for CalcSpec {
    fn from(calc: pb::Calc) -> Self {
        let pb::Calc { predicate, projection } = calc;
        Self { predicate: predicate.map(Into::into), projection: projection.into_iter().map(Into::into).collect() }
    }
}

impl From<&TemporalFilterSpec> for pb::TemporalFilter {
    fn from(TemporalFilterSpec { keys, conditions }: &TemporalFilterSpec) -> Self {
        Self { keys: columns(keys), conditions: conditions.iter().map(Into::into).collect() }
    }
}

impl From<pb::TemporalFilter> for TemporalFilterSpec {
    fn from(pb::TemporalFilter { keys, conditions }: pb::TemporalFilter) -> Self {
        Self { keys: indices(keys), conditions: conditions.into_iter().map(Into::into).collect() }
    }
}

impl From<&Edge> for pb::Edge {
    fn from(edge: &Edge) -> Self {
        let Edge { from, output, to, input, exchange } = edge;
        let output = match output {
            Output::Main => pb::edge::Output::Main,
            Output::Late => pb::edge::Output::Late,
            Output::DeadLetters => pb::edge::Output::DeadLetters,
        };
        let exchange = match exchange {
            Exchange::Chained => pb::edge::Exchange::Chained(pb::Unit {}),
            Exchange::Forward => pb::edge::Exchange::Forward(pb::Unit {}),
            Exchange::Hash { keys } => pb::edge::Exchange::Hash(pb::HashKeys { keys: columns(keys) }),
            Exchange::Rebalance => pb::edge::Exchange::Rebalance(pb::Unit {}),
        };
        Self { from: from.0, output: output.into(), to: to.0, input: column(*input), exchange: Some(exchange) }
    }
}

impl TryFrom<pb::Edge> for Edge {
    type Error = Error;

    fn try_from(edge: pb::Edge) -> Result<Self> {
        let pb::Edge { from, output, to, input, exchange } = edge;
        let output = match pb::edge::Output::try_from(output) {
            Ok(pb::edge::Output::Main) => Output::Main,
            Ok(pb::edge::Output::Late) => Output::Late,
            Ok(pb::edge::Output::DeadLetters) => Output::DeadLetters,
            Ok(pb::edge::Output::Unspecified) | Err(_) => return Err(unknown("output")),
        };
        let exchange = match required(exchange, "exchange")? {
            pb::edge::Exchange::Chained(pb::Unit {}) => Exchange::Chained,
            pb::edge::Exchange::Forward(pb::Unit {}) => Exchange::Forward,
            pb::edge::Exchange::Hash(pb::HashKeys { keys }) => Exchange::Hash { keys: indices(keys) },
            pb::edge::Exchange::Rebalance(pb::Unit {}) => Exchange::Rebalance,
        };
        Ok(Self { from: OperatorId(from), output, to: OperatorId(to), input: input as usize, exchange })
    }
}

#[cfg(test)]
mod tests;
