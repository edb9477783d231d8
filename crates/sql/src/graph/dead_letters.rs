//! Appends the sinks for dead letters to a finished graph, so that they change no other operator, edge or uid.
//!
//! Each table has one sink with one subtask, because dead letters are rare and a sink can be expensive.

use weir_types::Result;
use weir_types::dead_letters;
use weir_types::graph::{Edge, Exchange, JobGraph, Operator, OperatorSpec, Output};
use weir_types::ids::{OperatorId, Parallelism};

use super::schema::schema_of;
use super::spec::{calc_spec, sink_spec};
use crate::lower::DeadLetterSink;

/// Appends a sink, and connects it to every operator that can fail on the rows of its tables.
pub(crate) fn append(graph: &mut JobGraph, sink: &DeadLetterSink) -> Result<()> {
    let calc = OperatorId(graph.operators.len() as u32);
    let writer = OperatorId(calc.0 + 1);
    let edges: Vec<Edge> = senders(graph, sink)
        .map(|from| Edge {
            from,
            output: Output::DeadLetters,
            to: calc,
            input: 0,
            exchange: Exchange::Hash { keys: Vec::new() },
        })
        .collect();
    if edges.is_empty() {
        return Ok(());
    }
    let operator = |id, uid, name, spec| Operator {
        id,
        uid,
        name,
        spec,
        schema: schema_of(&sink.columns),
        parallelism_max: Some(Parallelism::ONE),
    };
    let conversion = OperatorSpec::Calc(calc_spec(None, &sink.exprs, dead_letters::schema())?);
    let name = format!("Sink({})", sink.table.name);
    graph.operators.push(operator(calc, None, "DeadLetters".to_owned(), conversion));
    graph.operators.push(operator(writer, Some(sink.uid.clone()), name, sink_spec(&sink.table, false)?));
    graph.edges.extend(edges);
    graph.edges.push(Edge { from: calc, output: Output::Main, to: writer, input: 0, exchange: Exchange::Chained });
    graph.validate()
}

fn senders(graph: &JobGraph, sink: &DeadLetterSink) -> impl Iterator<Item = OperatorId> {
    graph.error_handling_of_each().into_iter().filter_map(move |(id, table)| {
        let can_fail = match &graph.operator(id)?.spec {
            OperatorSpec::Source(_) | OperatorSpec::Calc(_) | OperatorSpec::Call(_) | OperatorSpec::Sink(_) => true,
            OperatorSpec::Join(join) => join.condition.is_some(),
            _ => false,
        };
        (can_fail && sink.tables.contains(graph.operator(table.operator)?.uid.as_ref()?)).then_some(id)
    })
}
