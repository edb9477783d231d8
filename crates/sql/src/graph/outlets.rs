//! Inserts the [outlet](weir_types::materialized::counted_store) before each aggregate that stores a table of a group.
//!
//! The outlet has the partitioning of the aggregate. The subtask that sends a stored row to a new reader is therefore the one
//! that sends its retraction later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_types::graph::{Edge, Exchange, JobGraph, Operator, OperatorSpec, Output};
use weir_types::ids::OperatorId;
use weir_types::materialized::{MaterializedTable, RowLayout};
use weir_types::{Error, Result};

use super::spec::calc_spec;
use crate::relations::column;

/// Returns the graph with its outlets. In `graph`, the readers of a table follow its aggregate and ignore the count.
pub(crate) fn with_outlets(graph: &JobGraph) -> Result<JobGraph> {
    let tables = MaterializedTable::all(graph).into_iter().filter(|table| table.layout == RowLayout::Counted);
    let stores: BTreeSet<_> = tables.map(|table| table.state_uid).collect();
    let all_inputs = graph.inputs_of_each();
    let mut result = JobGraph { operators: Vec::new(), edges: Vec::new().into(), ..graph.clone() };
    // The new id of the operator from which the next consumer of each operator reads.
    let mut ids: BTreeMap<OperatorId, OperatorId> = BTreeMap::new();
    // The first consumer of an aggregate belongs to its own table, and all later ones read the outlet.
    let mut outlets: BTreeMap<OperatorId, OperatorId> = BTreeMap::new();
    for operator in &graph.operators {
        let mut id = OperatorId(result.operators.len() as u32);
        let inputs = all_inputs.get(&operator.id).map_or(&[][..], Vec::as_slice);
        for edge in inputs {
            result.edges.push(Edge { from: ids[&edge.from], to: id, ..Edge::clone(edge) });
            ids.extend(outlets.remove_entry(&edge.from));
        }
        if operator.uid.as_ref().is_some_and(|uid| stores.contains(uid)) {
            let schema = inputs.first().and_then(|edge| graph.edge_schema(edge));
            let schema = schema.ok_or_else(|| Error::internal("an operator without an input"))?;
            let columns: Vec<_> = (0..schema.fields().len()).map(column).collect();
            result.operators.push(Operator {
                id,
                uid: None,
                name: "Outlet".to_owned(),
                spec: OperatorSpec::Calc(calc_spec(None, &columns, schema)?),
                schema: Arc::clone(schema),
                parallelism_max: operator.parallelism_max,
            });
            outlets.insert(operator.id, id);
            let store = OperatorId(id.0 + 1);
            result.edges.push(Edge {
                from: id,
                output: Output::Main,
                to: store,
                input: 0,
                exchange: Exchange::Chained,
            });
            id = store;
        }
        ids.insert(operator.id, id);
        result.operators.push(Operator { id, ..operator.clone() });
    }
    result.validate()?;
    Ok(result)
}
