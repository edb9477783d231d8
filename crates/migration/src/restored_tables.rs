//! Matches the tables of a restored job with those of its snapshot by the identities that updates use.
//!
//! A snapshot has no logins, so its tables cannot be asked. Its plan has the identities that the job recorded.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::connector::{OptionEffect, SinkStorage, TableRelation};
use weir_types::graph::{ConnectorSpec, JobGraph, OperatorSpec};

use crate::tables::TableOperator;

/// Gives each table of a snapshot's plan the location that `new` declares for the same data, which therefore does not
/// count as a change.
pub fn relocate_for_restore(old: &mut JobGraph, new: &JobGraph) {
    let new_tables = TableOperator::all(new);
    let mut successors = BTreeMap::new();
    for before in TableOperator::all(old) {
        let Some(after) = new_tables.iter().find(|after| after.uid == before.uid) else { continue };
        if after.connector.kind.descriptor().captures_changes {
            // The identity of a captured table does not cover its server, so the address stays. Its names determine its uid, and
            // differ only if the planner has recognised a renamed database.
            let names = after.connector.kind.descriptor().identity;
            let mut renamed = before.connector.clone();
            renamed.options.retain(|key, _| !names.contains(&key.as_str()));
            let options = after.connector.options.iter().filter(|(key, _)| names.contains(&key.as_str()));
            renamed.options.extend(options.map(|(key, value)| (key.clone(), value.clone())));
            successors.insert(after.uid, renamed);
        } else if relation((old, &before), (new, after)) == TableRelation::Same {
            successors.insert(after.uid, after.connector.clone());
        }
    }
    for operator in &mut old.operators {
        let successor = operator.uid.as_ref().and_then(|uid| successors.get(uid));
        let Some((successor, table)) = successor.zip(operator.spec.table_mut()) else { continue };
        table.relocate(successor, location(successor));
    }
}

/// Returns the names of the tables that `new` writes from restored sources, but that are not known to have the output of
/// `old`.
pub fn unfilled_sinks(old: &JobGraph, new: &JobGraph) -> BTreeSet<String> {
    let old_tables = TableOperator::all(old);
    let of_dead_letters = new.dead_letter_operators();
    let mut resumed = BTreeSet::new();
    let mut unfilled = BTreeSet::new();
    for operator in new.operators.iter().filter(|operator| !of_dead_letters.contains(&operator.id)) {
        let is_restored = |old: &TableOperator<'_>| old.is_source && operator.uid.as_ref() == Some(old.uid);
        if !old_tables.iter().any(is_restored) && !new.inputs(operator.id).any(|edge| resumed.contains(&edge.from)) {
            continue;
        }
        resumed.insert(operator.id);
        let (OperatorSpec::Sink(spec), Some(uid)) = (&operator.spec, &operator.uid) else { continue };
        let sink = TableOperator { uid, name: &spec.table, connector: &spec.connector, is_source: false };
        let is_same = |before: &TableOperator<'_>| {
            !before.is_source && relation((old, before), (new, &sink)) == TableRelation::Same
        };
        if spec.connector.kind.descriptor().storage == SinkStorage::Stored && !old_tables.iter().any(is_same) {
            unfilled.insert(spec.table.clone());
        }
    }
    unfilled
}

fn relation(
    (old_graph, old): (&JobGraph, &TableOperator<'_>),
    (new_graph, new): (&JobGraph, &TableOperator<'_>),
) -> TableRelation {
    let kind = new.connector.kind;
    match old_graph.recorded_identity(old.uid).zip(new_graph.recorded_identity(new.uid)) {
        _ if old.connector.kind != kind => TableRelation::Different,
        Some((old, new)) => old.relation(&new),
        // A location with credentials is masked in the snapshot, and cannot be parsed.
        None if location(old.connector) == location(new.connector) => TableRelation::Same,
        None => kind.identity(old.connector).relation(&kind.identity(new.connector)),
    }
}

/// Returns the options that locate a table, with their secrets masked.
fn location(table: &ConnectorSpec) -> BTreeMap<&str, &str> {
    let mut options = table.shown();
    options.retain(|key, _| table.effect(key) == OptionEffect::Location);
    options
}
