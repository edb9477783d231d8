//! The planning-time description of every connector, for the planner and the JobManager: options, metadata columns,
//! changelog modes, pushdowns and table identity. The crate is small and has no side effects, so any code that reads a
//! job graph can depend on it.
//!
//! This file lists all connectors. `CONTRIBUTING.md` explains how to add one.

pub mod cdc;
pub mod file_schema;
pub mod file_selection;
pub mod formats;
pub mod generated;
pub mod glob;
pub mod replication;
pub mod rolling_policy;
pub mod row_group_filter;
pub mod secrets;

pub mod blackhole;
pub mod client;
pub mod datagen;
pub mod faker;
pub mod filesystem;
pub mod jdbc;
pub mod kafka;
pub mod materialized;
pub mod mysql_cdc;
pub mod nexmark;
pub mod postgres_cdc;
pub mod print;
pub mod search;
pub mod single_row;
pub mod stream_store;
pub mod unlogged;

use std::collections::BTreeMap;

use weir_types::connector::ConnectorKind;
use weir_types::graph::ConnectorSpec;
use weir_types::subscription::Subscription;

pub use formats::{DEBEZIUM_SCHEMA, TIMESTAMP_UNIT};

/// All connectors, in the order in which they are listed to users.
pub const ALL: &[ConnectorKind] = &[
    stream_store::KIND,
    filesystem::KIND,
    kafka::KIND,
    kafka::UPSERT_KIND,
    jdbc::KIND,
    postgres_cdc::KIND,
    mysql_cdc::KIND,
    search::ELASTICSEARCH_6,
    search::ELASTICSEARCH_7,
    search::ELASTICSEARCH_8,
    search::OPENSEARCH,
    search::OPENSEARCH_2,
    nexmark::KIND,
    datagen::KIND,
    faker::KIND,
    print::KIND,
    blackhole::KIND,
    single_row::KIND,
    client::KIND,
    materialized::KIND,
];

/// Looks up a connector by name.
pub fn find(name: &str) -> Option<ConnectorKind> {
    ALL.iter().copied().find(|kind| kind.as_str() == name)
}

/// Returns the rules by which a restore matches edited tables of a connector, if it has any.
pub fn subscription(kind: ConnectorKind) -> Option<&'static dyn Subscription> {
    if [kafka::KIND, kafka::UPSERT_KIND].contains(&kind) { Some(&kafka::positions::TopicSubscription) } else { None }
}

/// Returns the connectors that a table definition can use, which excludes internal ones.
pub fn nameable() -> impl Iterator<Item = ConnectorKind> {
    ALL.iter().copied().filter(|kind| !kind.descriptor().is_internal)
}

/// Returns the source for VALUES and for queries without FROM, which has one row with a dummy column.
pub fn single_row() -> ConnectorSpec {
    ConnectorSpec { kind: single_row::KIND, options: BTreeMap::new() }
}

/// Returns the sink that prints the rows of a query without a target table, prefixed with `name` if given.
pub fn results(name: Option<&str>) -> ConnectorSpec {
    let options = name.map(|name| (print::IDENTIFIER.to_owned(), name.to_owned()));
    ConnectorSpec { kind: print::KIND, options: options.into_iter().collect() }
}

/// Returns the sink that stands for a materialized table.
pub fn materialized_table() -> ConnectorSpec {
    ConnectorSpec { kind: materialized::KIND, options: BTreeMap::new() }
}

/// Returns the sink that delivers rows to the client that is waiting for `query`.
pub fn to_client(query: &str) -> ConnectorSpec {
    let options = BTreeMap::from([(client::QUERY.to_owned(), query.to_owned())]);
    ConnectorSpec { kind: client::KIND, options }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn every_connector_is_found_by_name_and_declares_its_identity_options() {
        for kind in ALL {
            assert_eq!(find(kind.as_str()), Some(*kind));
            for key in kind.descriptor().identity {
                assert!(kind.descriptor().option(key).is_some(), "{kind}: {key}");
            }
        }
        assert_eq!(find("no-such"), None);
    }

    #[test]
    fn every_connector_has_a_linked_page_that_lists_its_options() {
        let here = Path::new(env!("CARGO_MANIFEST_DIR"));
        let read = |path: &Path| fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let overview = read(&here.join("../../docs/connectors/README.md"));
        for kind in nameable() {
            let name = if search::KINDS.contains(&kind) { "elasticsearch" } else { kind.as_str() };
            let page = read(&here.join(format!("../../docs/connectors/{name}.md")));
            for option in kind.descriptor().options {
                assert!(page.contains(option.key), "{kind}: {}", option.key);
            }
            assert!(overview.contains(&format!("[`{kind}`]({name}.md)")), "{kind}");
        }
    }
}
