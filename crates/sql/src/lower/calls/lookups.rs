//! Stores the results of a lookup join on updating input, in the same way as those of a function.
//!
//! The table may change between a row and its retraction. The lookup therefore becomes an outer join that yields exactly
//! one row for each change, and an inner join drops the unmatched rows only after the rank has stored them.

use weir_types::Result;

use super::CalcSplitter;
use crate::lower::changelog::{RowIdentity, updating_lookup};
use crate::lower::node::{EachKind, EachNode, Node, NodeKind};
use crate::relations::{Column, column};

impl CalcSplitter<'_> {
    /// If `node` is such a lookup join, adds the join and its rank, and turns `node` into the calc that follows them.
    pub(super) fn store_lookup(&mut self, node: &mut Node, has_versions: bool) -> Result<()> {
        let (NodeKind::Correlate(each), [input]) = (&node.kind, node.inputs.as_mut_slice()) else { return Ok(()) };
        let EachKind::Lookup { table, .. } = &each.what else { return Ok(()) };
        if !each.is_database_key_lookup() || !RowIdentity::of(&self.nodes, input.from).is_updating {
            return Ok(());
        }
        if has_versions {
            return Err(updating_lookup(table));
        }
        let mut columns = self.nodes[input.from].columns.clone();
        let passed = columns.len();
        // A column of the primary key is NULL only if there is no match.
        let found_columns = [each.found_columns.as_slice(), &table.primary_key[..1]].concat();
        let found = found_columns.iter().map(|found| &table.columns[*found]);
        columns.extend(found.map(|found| Column::plain(&found.name, found.data_type.clone(), true)));
        let marker = columns.len() - 1;
        let predicate = (!each.outer).then(|| column(marker).is_not_null());
        let exprs = each.input_columns.iter().copied().chain(passed..marker).map(column).collect();
        let outer =
            EachNode { what: each.what.clone(), input_columns: (0..passed).collect(), found_columns, outer: true };
        let lookup = self.push(NodeKind::Correlate(outer), columns, input.from);
        input.from = self.store_results(lookup, passed);
        node.kind = NodeKind::Calc { predicate, exprs };
        Ok(())
    }
}
