//! Materializes upserts for sinks that write by PRIMARY KEY when the query does not keep each key's changes in order.
//!
//! When a row moves to another group, partition or join key, its delete and its insert come from different subtasks and
//! can arrive in either order. A rank operator before the sink therefore stores the rows of each primary key, counts
//! their inserts and retractions, and emits the changes of the newest row. If several rows share a key, the last one to
//! arrive wins.

use weir_types::Result;
use weir_types::graph::{RankFunction, RankSpec, RowChanges};

use super::changelog;
use super::node::{Input, Node, NodeKind};
use super::uid::Uids;
use crate::relations::column;

/// Inserts a rank operator before every sink that needs one, and moves the sink to the end of `nodes` to preserve
/// topological order. With `as_written`, the rank stores no [identity columns](changelog::add_identity_columns), as in
/// earlier releases.
pub(super) fn put_in_order(nodes: &mut Vec<Node>, uids: &mut Uids, as_written: bool) -> Result<()> {
    for index in changelog::out_of_order(nodes) {
        let hidden = if as_written { Vec::new() } else { changelog::add_identity_columns(nodes, index)? };
        let NodeKind::Sink(sink) = &nodes[index].kind else { continue };
        let newest = RankSpec {
            function: RankFunction::RowNumber,
            keys: sink.key_columns(),
            order: Vec::new(),
            newest_first: true,
            from: 1,
            to: Some(1),
            rank_column: false,
            window_end: None,
            input: RowChanges::Retracts,
            update_before: false,
            at_end: false,
        };
        let uid = Some(uids.of_newest(&sink.table));
        let columns = [nodes[index].columns.as_slice(), &hidden].concat();
        let inputs = std::mem::take(&mut nodes[index].inputs);
        let newest = Node { kind: NodeKind::Rank(newest), columns, inputs, uid };
        let sink = std::mem::replace(&mut nodes[index], newest);
        let mut last = index;
        if !hidden.is_empty() {
            let kind = NodeKind::Calc { predicate: None, exprs: (0..sink.columns.len()).map(column).collect() };
            nodes.push(Node { kind, columns: sink.columns.clone(), inputs: vec![Input::only(index)], uid: None });
            last = nodes.len() - 1;
        }
        nodes.push(Node { inputs: vec![Input::only(last)], ..sink });
    }
    Ok(())
}
