//! Adds the operators whose state holds the rows of materialized tables.
//!
//! A table has a key if it declares one, or if its query updates rows by a key. A rank then stores the newest row of each
//! key. Otherwise an aggregate counts the copies of each row. See [`weir_types::materialized::RowLayout`].

use arrow::datatypes::DataType;
use weir_types::Result;
use weir_types::graph::{AggregateFunction, AggregateSpec};
use weir_types::ids::OperatorUid;
use weir_types::materialized::COPIES_COLUMN;

use super::changelog::{self, RowIdentity};
use super::newest::{insert_before_sink, newest_row};
use super::node::{GroupNode, Node, NodeKind};
use super::uid::Uids;
use crate::error::unsupported;
use crate::relations::Column;

/// Inserts the operator that stores the rows before the sink of each materialized table.
pub(super) fn store_rows(nodes: &mut Vec<Node>, uids: &mut Uids) -> Result<()> {
    for index in 0..nodes.len() {
        let NodeKind::Sink(sink) = &nodes[index].kind else { continue };
        if !sink.table.is_materialized() {
            continue;
        }
        let table = sink.table.clone();
        let identity = RowIdentity::of(nodes, index);
        // A sink has no output, so its volatile columns are those of its inputs.
        let inputs = nodes[index].inputs.iter();
        let volatile: Vec<usize> = inputs.flat_map(|input| RowIdentity::of(nodes, input.from).volatile).collect();
        let declared = Some(table.primary_key.clone()).filter(|key| !key.is_empty());
        // The rows of an append-only table may repeat its key, which is not enforced.
        let derived = identity.key.filter(|key| identity.is_updating && is_stable(key, &volatile));
        if let Some(key) = declared.or(derived) {
            let hidden = changelog::add_identity_columns(nodes, index)?;
            insert_before_sink(nodes, index, NodeKind::Rank(newest_row(key)), uids.of_newest(&table), hidden);
            continue;
        }
        if let Some(column) = volatile.first() {
            let name = &table.columns[*column].name;
            let what = format!("a materialized table without a key whose column {name} is not deterministic");
            let hint = "Declare a key: CREATE MATERIALIZED TABLE t (PRIMARY KEY (…) NOT ENFORCED) AS ….";
            return Err(unsupported(table.location, what, hint));
        }
        let count = AggregateSpec { function: AggregateFunction::Count, argument: None, distinct: false, filter: None };
        let group = GroupNode {
            keys: (0..table.columns.len()).collect(),
            calls: vec![count],
            retracting: false,
            update_before: false,
            window_end: None,
            emits_early: false,
        };
        let copies = vec![Column::plain(COPIES_COLUMN, DataType::Int64, false)];
        insert_before_sink(nodes, index, NodeKind::Group(group), uids.of_counted_rows(&table), copies);
    }
    Ok(())
}

fn is_stable(key: &[usize], volatile: &[usize]) -> bool {
    key.iter().all(|column| !volatile.contains(column))
}

/// Returns the uids of the operators that [`store_rows`] has inserted.
pub(crate) fn materialized_state_uids(nodes: &[Node]) -> impl Iterator<Item = &OperatorUid> {
    let sinks = nodes.iter().filter(|node| matches!(&node.kind, NodeKind::Sink(sink) if sink.table.is_materialized()));
    sinks.filter_map(|sink| {
        let upstream = std::iter::successors(Some(sink), |node| Some(&nodes[node.inputs.first()?.from]));
        upstream.skip(1).find_map(|node| node.uid.as_ref())
    })
}
