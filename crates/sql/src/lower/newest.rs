//! Materializes upserts for sinks that write by PRIMARY KEY when the query does not keep each key's changes in order.
//!
//! When a row moves to another group, partition or join key, its delete and its insert come from different subtasks and
//! can arrive in either order. A rank operator before the sink therefore stores the rows of each primary key, counts
//! their inserts and retractions, and emits the changes of the newest row. If several rows share a key, the last one to
//! arrive wins.

use weir_types::Result;
use weir_types::graph::{RankFunction, RankSpec, RowChanges};
use weir_types::ids::OperatorUid;

use super::changelog;
use super::node::{Input, Node, NodeKind};
use super::uid::Uids;
use crate::relations::{Column, column};

/// Inserts a rank operator before every sink that needs one, and moves the sink to the end of `nodes` to preserve
/// topological order. With `as_written`, the rank stores no [identity columns](changelog::add_identity_columns), as in
/// earlier releases.
pub(super) fn put_in_order(nodes: &mut Vec<Node>, uids: &mut Uids, as_written: bool) -> Result<()> {
    for index in changelog::out_of_order(nodes) {
        let hidden = if as_written { Vec::new() } else { changelog::add_identity_columns(nodes, index)? };
        let NodeKind::Sink(sink) = &nodes[index].kind else { continue };
        let rank = NodeKind::Rank(newest_row(sink.key_columns()));
        let uid = uids.of_newest(&sink.table);
        insert_before_sink(nodes, index, rank, uid, hidden);
    }
    Ok(())
}

/// Returns the rank that emits the newest row of each key.
pub(super) fn newest_row(keys: Vec<usize>) -> RankSpec {
    RankSpec {
        function: RankFunction::RowNumber,
        keys,
        order: Vec::new(),
        newest_first: true,
        from: 1,
        to: Some(1),
        rank_column: false,
        window_end: None,
        input: RowChanges::Retracts,
        update_before: false,
        at_end: false,
    }
}

/// Puts an operator in the place of the sink at `index`, and moves the sink to the end of `nodes`. The operator emits
/// the sink's columns, followed by `hidden`.
pub(super) fn insert_before_sink(
    nodes: &mut Vec<Node>,
    index: usize,
    kind: NodeKind,
    uid: OperatorUid,
    hidden: Vec<Column>,
) {
    let columns = [nodes[index].columns.as_slice(), &hidden].concat();
    let inputs = std::mem::take(&mut nodes[index].inputs);
    let sink = std::mem::replace(&mut nodes[index], Node { kind, columns, inputs, uid: Some(uid) });
    let mut last = index;
    if !hidden.is_empty() {
        let kind = NodeKind::Calc { predicate: None, exprs: (0..sink.columns.len()).map(column).collect() };
        nodes.push(Node { kind, columns: sink.columns.clone(), inputs: vec![Input::only(index)], uid: None });
        last = nodes.len() - 1;
    }
    nodes.push(Node { inputs: vec![Input::only(last)], ..sink });
}
