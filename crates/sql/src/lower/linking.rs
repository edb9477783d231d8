//! Links the tables of a group, each of which has been lowered alone, into one dataflow.
//!
//! A table reads an earlier one through a source that stands for its stored rows. No pass can therefore move anything from
//! one table into another, and the nodes of a table depend only on its own query and on the descriptions of its inputs.
//!
//! Invariant: a shared node is determined by the declaration of its source, so every table lowers it in the same way.

use std::sync::Arc;

use weir_types::changelog::Changelog;
use weir_types::graph::JobOptions;
use weir_types::{Error, Result};

use super::node::{Node, NodeKind};
use super::{LoweredJob, Lowering, materialized_state_uids};
use crate::query::unnest::is_multiset;
use crate::relations::{Column, Kind, Rel, Role, StoredTable, Table, column};

impl Lowering<'_> {
    /// Returns whether the tables of a group read `table` through one source. Each of them reads a bounded table itself,
    /// as that table is when it is created.
    pub(super) fn is_shared(&self, table: &Table) -> bool {
        let kind = table.kind();
        let is_continuous = kind.generator().is_some() || !kind.is_bounded(&table.connector);
        self.uids.table_id.is_some()
            && is_continuous
            && !kind.descriptor().is_internal
            && !self.catalog.is_hinted(table)
    }
}

impl LoweredJob {
    /// Makes the shared operators and the operator that stores the table suit any reader, including future ones.
    pub(crate) fn prepare_for_readers(&mut self, options: &mut JobOptions) {
        let stores: Vec<_> = materialized_state_uids(&self.nodes).cloned().collect();
        for node in &mut self.nodes {
            let Some(uid) = node.uid.as_ref().filter(|uid| self.shared.contains(*uid) || stores.contains(uid)) else {
                continue;
            };
            if let NodeKind::Rank(rank) = &mut node.kind {
                rank.update_before = true;
                options.state_ttls.insert(uid.clone(), 0);
                options.expiry_rules.remove(uid);
            }
        }
    }

    /// Returns the relation through which later tables read the table that this job has lowered from `rows`.
    pub(crate) fn stored_rows(&self, sink: &Table, rows: &Rel, idle_timeout_ms: u64) -> Result<Arc<Rel>> {
        let missing = || Error::internal(format!("no operator stores table {}", sink.name));
        let store = materialized_state_uids(&self.nodes).next().ok_or_else(missing)?;
        let (changes, key) =
            match self.nodes.iter().find(|node| node.uid.as_ref() == Some(store)).map(|node| &node.kind) {
                Some(NodeKind::Rank(rank)) => (rank.changelog(), Some(rank.keys.clone())),
                Some(NodeKind::Group(group)) if group.retracting => (Changelog::ALL, None),
                Some(NodeKind::Group(_)) => (Changelog::INSERTS, None),
                _ => return Err(missing()),
            };
        let stored_column = |(index, own): (usize, &Column)| {
            let role = match own.role {
                Role::Rowtime | Role::WindowTime if changes.is_inserts() => Role::Rowtime,
                _ if own.role == Role::Multiset || is_multiset(rows, &column(index)) => Role::Multiset,
                _ => Role::Plain,
            };
            Column { role, length: own.length, ..Column::plain(own.name.clone(), own.data_type.clone(), own.nullable) }
        };
        let columns: Vec<Column> = rows.columns.iter().enumerate().map(stored_column).collect();
        let table = Table {
            name: sink.name.clone(),
            primary_key: key.clone().unwrap_or_default(),
            connector: weir_connector_kinds::materialized_table(),
            lineage: sink.lineage.clone(),
            stored: Some(StoredTable { store: store.clone(), changes, key, idle_timeout_ms }),
            ..Table::of_results(&columns, sink.location)
        };
        Ok(Arc::new(Rel { kind: Kind::Scan(Arc::new(table)), columns }))
    }

    /// Appends the nodes of a table. It reads the operators that store its input tables, and the shared nodes that exist.
    pub(crate) fn link(&mut self, table: Self) {
        let Self { nodes, by_order, serial, shared } = table;
        let existing = |node: &Node| {
            let uid = match &node.kind {
                NodeKind::Source(table) if let Some(stored) = &table.stored => &stored.store,
                _ => node.uid.as_ref().filter(|uid| shared.contains(*uid))?,
            };
            Some(uid.clone())
        };
        let wanted: Vec<_> = nodes.iter().map(existing).collect();
        let place_of = |nodes: &[Node], index: usize| {
            wanted[index].as_ref().and_then(|uid| nodes.iter().position(|node| node.uid.as_ref() == Some(uid)))
        };
        // The nodes that only feed a shared one are not needed if that one precedes them.
        let mut is_needed: Vec<bool> = nodes.iter().map(|node| matches!(node.kind, NodeKind::Sink(_))).collect();
        for (index, node) in nodes.iter().enumerate().rev() {
            let is_repeated = wanted[index].is_some() && wanted[..index].contains(&wanted[index]);
            if is_repeated && is_needed[index] {
                (0..index).filter(|first| wanted[*first] == wanted[index]).for_each(|first| is_needed[first] = true);
            } else if is_needed[index] && place_of(&self.nodes, index).is_none() {
                node.inputs.iter().for_each(|input| is_needed[input.from] = true);
            }
        }
        let mut places = vec![0; nodes.len()];
        for (index, mut node) in nodes.into_iter().enumerate().filter(|(index, _)| is_needed[*index]) {
            places[index] = place_of(&self.nodes, index).unwrap_or_else(|| {
                node.inputs.iter_mut().for_each(|input| input.from = places[input.from]);
                self.nodes.push(node);
                self.nodes.len() - 1
            });
        }
        self.by_order.extend(by_order);
        self.serial.extend(serial);
        self.shared.extend(shared);
    }
}
