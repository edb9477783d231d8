//! Matches the tables of a script with those of a snapshot after their brokers or topics were edited.
//!
//! A table's uid hashes these options, and the uids of downstream operators hash the table's. A restore therefore plans the script
//! again with the snapshot's uid as an alias for each table that is still the same one:
//!
//! - A source has the same name and connector, and shares at least one split with the snapshot. A topic of the same name in another
//!   cluster has another log id, so it is not shared.
//! - A sink has the same name and connector, and differs only in its address.

use std::collections::BTreeMap;

use weir_coordination::metadata::SourceRecord;
use weir_state::manifest::TableOperator;
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec};
use weir_types::ids::OperatorUid;
use weir_types::snapshot::{OperatorSnapshot, SplitPosition};

/// The uids of a snapshot, keyed by the uids that the same operators have in a new job.
pub(crate) type UidAliases = BTreeMap<OperatorUid, OperatorUid>;

/// Returns the operators of a graph that belong to tables whose options may be edited.
pub(crate) fn table_operators(graph: &JobGraph) -> Vec<TableOperator> {
    let mut found = Vec::new();
    let mut add = |operator: &Operator, key: String| {
        found.extend(operator.uid.clone().map(|uid| TableOperator { uid, key }));
    };
    for operator in &graph.operators {
        match &operator.spec {
            OperatorSpec::Source(source) if source.connector.kind.subscription().is_some() => {
                add(operator, format!("source|{}|{}", source.table, source.connector.kind));
            }
            OperatorSpec::Sink(sink) => {
                let Some(target) = sink_target(&sink.connector) else { continue };
                add(operator, format!("sink|{}|{target}", sink.table));
                if let Some(orderer) = change_orderer(graph, operator) {
                    add(orderer, format!("newest|{}|{target}", sink.table));
                }
            }
            _ => {}
        }
    }
    found
}

/// Returns a sink's connector and identity options without its address, or `None` if the address cannot be edited.
fn sink_target(table: &ConnectorSpec) -> Option<String> {
    let address = table.kind.subscription()?.address_option();
    let options = table.kind.descriptor().identity.iter().filter(|option| **option != address);
    let values: Vec<&str> = options.map(|option| table.text(option).unwrap_or_default()).collect();
    Some(format!("{}|{}", table.kind, values.join("|")))
}

/// Returns the rank that orders the changes for a sink by primary key. Its uid is derived from the sink's table.
fn change_orderer<'a>(graph: &'a JobGraph, sink: &'a Operator) -> Option<&'a Operator> {
    let input_of =
        |operator: &&'a Operator| graph.operator(graph.edges.iter().find(|edge| edge.to == operator.id)?.from);
    let stateful = std::iter::successors(Some(sink), input_of).skip(1).find(|operator| operator.uid.is_some())?;
    matches!(&stateful.spec, OperatorSpec::Rank(rank) if rank.order.is_empty() && rank.newest_first).then_some(stateful)
}

/// Returns the pairs of a new job's operator and a snapshot's operator that have the same key and no match by uid.
pub(crate) fn candidates<'a>(
    wanted: &'a [TableOperator],
    held: &'a [TableOperator],
) -> Vec<(&'a OperatorUid, &'a OperatorUid)> {
    let lacks = |operators: &[TableOperator], uid: &OperatorUid| operators.iter().all(|operator| operator.uid != *uid);
    let mut pairs = Vec::new();
    for new in wanted.iter().filter(|new| lacks(held, &new.uid)) {
        let partners = held.iter().filter(|old| old.key == new.key && lacks(wanted, &old.uid));
        pairs.extend(partners.map(|old| (&new.uid, &old.uid)));
    }
    pairs
}

/// Chooses at most one match for each operator, in the order of the `candidates`. `sources` holds the new job's splits.
pub(crate) fn choose(
    candidates: &[(&OperatorUid, &OperatorUid)],
    sources: &[SourceRecord],
    snapshot: &[OperatorSnapshot],
) -> UidAliases {
    let mut aliases = UidAliases::new();
    for &(new, old) in candidates {
        let is_taken = aliases.contains_key(new) || aliases.values().any(|taken| taken == old);
        let source = sources.iter().find(|source| source.uid == *new);
        if !is_taken && source.is_none_or(|source| shares_a_split(&source.splits, snapshot, old)) {
            aliases.insert(new.clone(), old.clone());
        }
    }
    aliases
}

fn shares_a_split(current: &[SplitPosition], snapshot: &[OperatorSnapshot], uid: &OperatorUid) -> bool {
    let current: BTreeMap<&str, &SplitPosition> = current.iter().map(|split| (split.split.as_str(), split)).collect();
    let mut held = snapshot.iter().filter(|part| part.uid == *uid).flat_map(|part| &part.splits).peekable();
    // A pattern that matched no topic yet has no positions that could be applied to the wrong logs.
    held.peek().is_none()
        || held.any(|old| current.get(old.split.as_str()).is_some_and(|new| !new.context.is_other_log(&old.context)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use weir_sql::{PlanContext, plan};
    use weir_types::ids::{ChainId, Parallelism};
    use weir_types::snapshot::OffsetContext;

    use super::*;

    fn graph(table: &str, topics: &str, brokers: &str, uid_aliases: UidAliases) -> JobGraph {
        let script = format!(
            "SET 'parallelism.default' = '2';
            CREATE TABLE {table} (k INT) WITH (
                'connector' = 'kafka', 'topic' = '{topics}', 'properties.bootstrap.servers' = '{brokers}', 'format' = 'json');
            CREATE TABLE totals (n BIGINT, k INT, PRIMARY KEY (n) NOT ENFORCED) WITH ('connector' = 'upsert-kafka',
                'topic' = 'out', 'properties.bootstrap.servers' = '{brokers}', 'key.format' = 'json', 'format' = 'json');
            INSERT INTO totals SELECT COUNT(*), k FROM {table} GROUP BY k;"
        );
        plan(&script, &PlanContext { uid_aliases, ..PlanContext::default() }).unwrap().graph.unwrap()
    }

    fn uids(graph: &JobGraph) -> BTreeSet<OperatorUid> {
        graph.operators.iter().filter_map(|operator| operator.uid.clone()).collect()
    }

    fn split(name: &str, log_id: Option<&str>) -> SplitPosition {
        let context = OffsetContext { log_id: log_id.map(str::to_owned), ..OffsetContext::default() };
        SplitPosition { context, ..SplitPosition::new(name.to_owned(), 0, None) }
    }

    /// Restores a job that read `a-0` of the log `held_id`, and returns how many of the snapshot's four uids the new job has.
    fn kept(held_id: Option<&str>, table: &str, topics: &str, brokers: &str, current: SplitPosition) -> usize {
        let before = graph("t", "a", "one:1", UidAliases::new());
        let held = table_operators(&before);
        assert_eq!((held.len(), uids(&before).len()), (3, 4));
        let snapshot = [OperatorSnapshot {
            uid: held[0].uid.clone(),
            splits: vec![split("a-0", held_id)],
            ..OperatorSnapshot::default()
        }];
        let wanted = table_operators(&graph(table, topics, brokers, UidAliases::new()));
        let source = SourceRecord {
            uid: wanted[0].uid.clone(),
            table: table.to_owned(),
            chain: ChainId(0),
            parallelism: Parallelism::ONE,
            group: None,
            splits: vec![current],
            backlog: Default::default(),
        };
        let aliases = choose(&candidates(&wanted, &held), &[source], &snapshot);
        uids(&graph(table, topics, brokers, aliases)).intersection(&uids(&before)).count()
    }

    #[test]
    fn edited_brokers_and_topics_keep_every_uid() {
        for held_id in [Some("x"), None] {
            assert_eq!(kept(held_id, "t", "a", "one:1,two:2", split("a-0", Some("x"))), 4);
            assert_eq!(kept(held_id, "t", "b;a", "one:1", split("a-0", Some("x"))), 4);
        }
    }

    #[test]
    fn another_name_cluster_or_topic_keeps_only_the_uids_of_the_sink() {
        assert_eq!(kept(Some("x"), "renamed", "a", "one:1", split("a-0", Some("x"))), 2);
        assert_eq!(kept(Some("x"), "t", "a", "two:2", split("a-0", Some("y"))), 2);
        assert_eq!(kept(Some("x"), "t", "b", "one:1", split("b-0", Some("z"))), 2);
    }
}
