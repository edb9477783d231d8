//! Plans `ON CONFLICT DO NOTHING` and `DO ERROR`, which decide between rows of a query that have the same primary key.
//!
//! Both rank the rows of each key by arrival. The two halves of a moved row can arrive in either order, so a second row is
//! often retracted at once. `DO ERROR` therefore fails an expression, which ends the job only if no retraction follows.

use datafusion::logical_expr::lit;
use weir_types::Result;
use weir_types::graph::RankSpec;

use super::changelog::{self, RowIdentity};
use super::newest::{insert_before_sink, newest_row};
use super::node::{Node, NodeKind};
use super::uid::Uids;
use crate::relations::{Column, column, internal};
use crate::syntax::ConflictAction;

/// Inserts the operators that the sinks need for their clauses.
pub(super) fn resolve(nodes: &mut Vec<Node>, uids: &mut Uids) -> Result<()> {
    for index in 0..nodes.len() {
        let NodeKind::Sink(sink) = &nodes[index].kind else { continue };
        let table = sink.table.clone();
        let key = sink.key_columns();
        if table.on_conflict == ConflictAction::Deduplicate || is_unique(nodes, index, &key) {
            continue;
        }
        let mut hidden = changelog::add_identity_columns(nodes, index)?;
        let first = RankSpec { newest_first: false, ..newest_row(key.clone()) };
        let uid = uids.of_conflicts(&table);
        if table.on_conflict == ConflictAction::KeepFirst {
            insert_before_sink(nodes, index, NodeKind::Rank(first), uid, hidden);
            continue;
        }
        let rank = column(nodes[index].columns.len() + hidden.len());
        hidden.push(Column::plain("rank$", arrow::datatypes::DataType::Int64, false));
        insert_before_sink(
            nodes,
            index,
            NodeKind::Rank(RankSpec { to: Some(2), rank_column: true, ..first }),
            uid,
            hidden,
        );
        let message = format!("two rows for table {} have the same primary key", table.name);
        let hint = "Make the key unique, or keep one of the rows with ON CONFLICT DO NOTHING or DO DEDUPLICATE.";
        let arguments = [rank.eq(lit(1_i64)), lit(message), lit(hint)].into_iter().chain(key.into_iter().map(column));
        let check = weir_functions::registry().function("$ensure").map_err(internal)?.call(arguments.collect());
        if let [.., Node { kind: NodeKind::Calc { predicate, .. }, .. }, _] = nodes.as_mut_slice() {
            *predicate = Some(check);
        }
    }
    Ok(())
}

/// Returns whether no two rows of a sink can have the same `key`. The key of an append-only table is not enforced.
fn is_unique(nodes: &[Node], sink: usize, key: &[usize]) -> bool {
    let rows = RowIdentity::of(nodes, sink);
    rows.is_updating && rows.key.is_some_and(|own| own.iter().all(|column| key.contains(column)))
}
