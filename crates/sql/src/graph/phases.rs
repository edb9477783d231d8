//! Two-phase aggregation. Each upstream subtask pre-aggregates its rows by key, and sends only the partial results to
//! the subtask that owns the group.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_types::Result;
use weir_types::graph::{Edge, Exchange, JobGraph, Operator, OperatorSpec, Output, Phases};
use weir_types::ids::OperatorId;

use super::spec::keyed_name;

/// Inserts a local aggregate before every splittable aggregate whose inputs are all hash exchanges.
pub(crate) fn in_two_phases(graph: &JobGraph) -> Result<JobGraph> {
    let all = graph.inputs_of_each();
    let split = graph
        .operators
        .iter()
        .filter_map(|operator| Some((operator.id, split(graph, operator, all.get(&operator.id)?)?)));
    let mut split: BTreeMap<OperatorId, Local> = split.collect();
    let JobGraph { name, options, operators, edges: _, expression_version } = graph.clone();
    let mut whole = JobGraph { name, options, operators: Vec::new(), edges: Default::default(), expression_version };
    // Ids are in topological order, so inserting an operator renumbers all later ones.
    let mut ids: BTreeMap<OperatorId, OperatorId> = BTreeMap::new();
    for mut operator in operators {
        let inputs = all.get(&operator.id).into_iter().flatten().copied();
        let mut inputs: Vec<Edge> = inputs.map(|edge| Edge { from: ids[&edge.from], ..edge.clone() }).collect();
        if let Some(Local { name, phases: Phases { local, schema, global } }) = split.remove(&operator.id) {
            let schema = Arc::new(schema);
            let keys = (0..local.keys.len()).collect::<Vec<_>>();
            for input in &mut inputs {
                let id = OperatorId(whole.operators.len() as u32);
                whole.operators.push(Operator {
                    id,
                    uid: None,
                    name: name.clone(),
                    spec: OperatorSpec::LocalAggregate(local.clone()),
                    schema: Arc::clone(&schema),
                    parallelism_max: None,
                });
                let exchange = Exchange::Hash { keys: keys.clone() };
                let onwards = Edge { from: id, output: Output::Main, exchange, ..input.clone() };
                let inwards = std::mem::replace(input, onwards);
                whole.edges.push(Edge { to: id, exchange: Exchange::Chained, ..inwards });
            }
            operator.spec = global;
        }
        let id = OperatorId(whole.operators.len() as u32);
        ids.insert(operator.id, id);
        whole.edges.extend(inputs.into_iter().map(|edge| Edge { to: id, ..edge }));
        whole.operators.push(Operator { id, ..operator });
    }
    whole.validate()?;
    Ok(whole)
}

/// The two phases of an aggregate, and the operator name of the local phase.
struct Local {
    name: String,
    phases: Phases,
}

fn split(graph: &JobGraph, operator: &Operator, inputs: &[&Edge]) -> Option<Local> {
    let travels = inputs.iter().all(|edge| matches!(edge.exchange, Exchange::Hash { .. }));
    let input = graph.edge_schema(inputs.first()?).filter(|_| travels)?;
    let phases = operator.spec.in_phases(input)?;
    Some(Local { name: keyed_name("LocalAggregate", &phases.local.keys, input), phases })
}
