//! Matches the tables of two versions of a running job by their external data, instead of their names and options.

use std::collections::BTreeMap;

use weir_sql::UID_ALIAS;
use weir_types::connector::{OptionEffect, TableIdentities, TableRelation};
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec};
use weir_types::ids::OperatorUid;
use weir_types::migration::Tolerance;
use xxhash_rust::xxh3::xxh3_64;

use crate::tables::{TableOperator, without_secrets};

/// Returns the uid aliases with which a source or sink of `new` has a uid of `old` exactly if it continues that operator.
pub fn continued_tables(
    old: &JobGraph,
    new: &JobGraph,
    identities: &TableIdentities,
    tolerance: Tolerance,
) -> BTreeMap<OperatorUid, OperatorUid> {
    // The uid of a table in a group follows from its id, which no other table continues.
    let [old_tables, new_tables] = [old, new].map(|graph| {
        let mut tables = TableOperator::all(graph);
        tables
            .retain(|table| graph.options.table_group.is_none() || !table.connector.kind.descriptor().is_materialized);
        tables
    });
    let mut pairs = Vec::new();
    for table in &new_tables {
        let former_uid = old.options.other.get(&format!("{UID_ALIAS}{}", table.uid)).unwrap_or(table.uid);
        for candidate in old_tables.iter().filter(|candidate| continues(candidate, table, identities, tolerance)) {
            pairs.push(((candidate.uid != former_uid, candidate.name != table.name), table.uid, candidate.uid));
        }
    }
    pairs.sort_by_key(|(distance, ..)| *distance);
    let mut aliases = BTreeMap::new();
    for (_, new, old) in pairs {
        if aliases.values().all(|taken| taken != old) {
            aliases.entry(new.clone()).or_insert_with(|| old.clone());
        }
    }
    // A uid does not cover every option, so a table in another database can have that of an old one.
    for table in &new_tables {
        let mut uid = table.uid.clone();
        while old_tables.iter().any(|old| *old.uid == uid) {
            uid = format!("{:016x}", xxh3_64(uid.as_bytes()));
        }
        aliases.entry(table.uid.clone()).or_insert(uid);
    }
    aliases.retain(|uid, alias| uid != alias);
    aliases
}

/// Applies the aliases of [`continued_tables`] to a stored graph, whose script cannot be planned again.
pub fn with_uid_aliases(stored: &JobGraph, aliases: &BTreeMap<OperatorUid, OperatorUid>) -> JobGraph {
    let mut graph = stored.clone();
    for uid in graph.operators.iter_mut().filter_map(|operator| operator.uid.as_mut()) {
        let Some(alias) = aliases.get(uid) else { continue };
        // A restore finds the alias under the uid that the script gives the table.
        let known = stored.options.other.iter().find(|(key, value)| key.starts_with(UID_ALIAS) && *value == uid);
        let key = known.map_or_else(|| format!("{UID_ALIAS}{uid}"), |(key, _)| key.clone());
        graph.options.other.insert(key, alias.clone());
        uid.clone_from(alias);
    }
    graph
}

fn continues(
    old: &TableOperator<'_>,
    new: &TableOperator<'_>,
    identities: &TableIdentities,
    tolerance: Tolerance,
) -> bool {
    if old.is_source != new.is_source {
        return false;
    }
    let has_same_options = [OptionEffect::Range, OptionEffect::Key, OptionEffect::Rows]
        .into_iter()
        .all(|effect| old.connector.changed_option(new.connector, effect).is_none());
    let is_same_kind = old.connector.kind == new.connector.kind;
    // A source with another name and other options counts as new, so it is read from its start.
    let is_alike = is_same_kind && (old.name == new.name || has_same_options);
    match identities.relation(old.connector, new.connector) {
        TableRelation::Different => is_alike && new.connector.kind.descriptor().identity.is_empty(),
        _ if !new.is_source => true,
        _ if tolerance == Tolerance::FromNow => is_same_kind,
        TableRelation::Overlapping => false,
        TableRelation::Same | TableRelation::Extended | TableRelation::Unknown => is_alike,
    }
}

/// Returns the plan of `old` for a [comparison](crate::compare) with `new`, whose uids are those of
/// [`continued_tables`]. Each table that continues has its new location, which therefore does not count as a change.
pub fn relocated(old: &JobGraph, new: &JobGraph, identities: &TableIdentities) -> JobGraph {
    let mut old = old.clone();
    for Operator { uid, spec, .. } in &mut old.operators {
        let table = match spec {
            OperatorSpec::Source(source) => &mut source.connector,
            OperatorSpec::LookupJoin(join) => &mut join.table.connector,
            OperatorSpec::Sink(sink) => &mut sink.connector,
            _ => continue,
        };
        let is_successor = |other: &&ConnectorSpec| match identities.relation(table, other) {
            TableRelation::Same => true,
            // The planner of the update checks these sources and sinks, but no lookup tables.
            TableRelation::Extended | TableRelation::Unknown => uid.is_some(),
            TableRelation::Overlapping | TableRelation::Different => false,
        };
        let namesakes = new.operators.iter().filter(|operator| operator.uid == *uid);
        let Some(successor) = namesakes.filter_map(|operator| Some(operator.spec.table()?.1)).find(is_successor) else {
            continue;
        };
        table.relocate(successor, successor.options_affecting(&[OptionEffect::Location]));
    }
    without_secrets(&old)
}
