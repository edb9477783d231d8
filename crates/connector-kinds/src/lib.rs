//! The planning-time description of every connector, for the planner and the JobManager: options, metadata columns,
//! changelog modes, pushdowns and table identity. The crate is small and has no side effects, so any code that reads a
//! job graph can depend on it.
//!
//! This file lists all connectors. `CONTRIBUTING.md` explains how to add one.

pub mod catalog;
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
pub mod http;
pub mod iceberg;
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

pub use formats::{DEBEZIUM_SCHEMA, TIMESTAMP_UNIT};

/// All connectors, in the order in which they are listed to users.
pub const ALL: &[ConnectorKind] = &[
    stream_store::KIND,
    filesystem::KIND,
    iceberg::KIND,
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
    http::LOOKUP,
    http::REST_LOOKUP,
    http::ASYNC_SINK,
    http::SINK,
    nexmark::KIND,
    datagen::KIND,
    faker::KIND,
    print::KIND,
    blackhole::KIND,
    single_row::KIND,
    client::KIND,
    materialized::KIND,
];

/// The connectors that `REPLICATE DATABASE` can read.
const REPLICATION_SOURCES: &[replication::SourceConnector] = &[postgres_cdc::REPLICATION, mysql_cdc::REPLICATION];
/// The connectors that `REPLICATE DATABASE` can write.
const REPLICATION_TARGETS: &[replication::TargetConnector] =
    &[jdbc::REPLICATION, iceberg::REPLICATION, kafka::REPLICATION, kafka::UPSERT_REPLICATION];

/// Looks up a connector by name.
pub fn find(name: &str) -> Option<ConnectorKind> {
    ALL.iter().copied().find(|kind| kind.as_str() == name)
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

    use weir_types::connector::OptionEffect;
    use weir_types::graph::ConnectorSpec;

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

    fn table(connector: &str, options: &[(&str, &str)]) -> ConnectorSpec {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        ConnectorSpec { kind: find(connector).unwrap(), options }
    }

    #[test]
    fn a_declared_default_is_valid_and_changes_neither_a_table_nor_its_identity() {
        for kind in ALL {
            for option in kind.descriptor().options {
                let Some(default) = option.default else { continue };
                option.check(option.key, default).unwrap();
                let omitted = table(kind.as_str(), &[]);
                let given = table(kind.as_str(), &[(option.key, default)]);
                assert_eq!(omitted.changed_option(&given, option.effect), None, "{kind}");
                assert_eq!(kind.identity(&omitted), kind.identity(&given), "{kind}: {}", option.key);
            }
        }
    }

    #[test]
    fn the_partitioner_belongs_to_the_key_only_of_a_keyed_changelog() {
        for (format, changed) in [("debezium-json", Some("sink.partitioner")), ("json", None)] {
            let [old, new] = ["default", "fixed"]
                .map(|name| table("kafka", &[("format", format), ("key.format", "json"), ("sink.partitioner", name)]));
            assert_eq!(old.changed_option(&new, OptionEffect::Key), changed);
        }
    }

    #[test]
    fn the_time_zone_of_a_mysql_url_affects_the_rows_even_after_a_relocation() {
        let old = table("jdbc", &[("url", "jdbc:mysql://a/shop")]);
        for (url, is_changed) in [
            ("jdbc:mysql://b/shop?serverTimezone=UTC&useSSL=false", false),
            ("jdbc:mysql://a/shop?connectionTimeZone=Asia/Shanghai", true),
        ] {
            let new = table("jdbc", &[("url", url)]);
            assert_eq!(old.changed_option(&new, OptionEffect::Rows).is_some(), is_changed, "{url}");
            let mut relocated = old.clone();
            relocated.relocate(&new, new.options_affecting(&[OptionEffect::Location]));
            assert_eq!(relocated.changed_option(&new, OptionEffect::Rows).is_some(), is_changed, "{url}");
        }
    }

    #[test]
    fn captured_tables_overlap_if_a_pattern_can_match_the_other_name() {
        for (names, overlap) in [
            (["t1", "t1|t2"], true),
            (["t.*", "T2"], true),
            (["t[0-4]", "t[4-9]"], true),
            (["t1", "t2|t3"], false),
            (["t-1", "t-2"], false),
        ] {
            for connector in ["mysql-cdc", "postgres-cdc"] {
                let [old, new] = names.map(|name| table(connector, &[("database-name", "shop"), ("table-name", name)]));
                assert_eq!(new.kind.may_overlap(&old, &new), overlap, "{connector}: {names:?}");
            }
        }
    }

    #[test]
    fn every_connector_has_a_linked_page_that_lists_its_options() {
        let here = Path::new(env!("CARGO_MANIFEST_DIR"));
        let read = |path: &Path| fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let overview = read(&here.join("../../docs/connectors/README.md"));
        for kind in nameable() {
            let name = match kind {
                kind if search::KINDS.contains(&kind) => "elasticsearch",
                kind if http::KINDS.contains(&kind) => "http",
                kind => kind.as_str(),
            };
            let page = read(&here.join(format!("../../docs/connectors/{name}.md")));
            for option in kind.descriptor().options {
                assert!(page.contains(option.key), "{kind}: {}", option.key);
            }
            assert!(overview.contains(&format!("[`{kind}`]({name}.md)")), "{kind}");
        }
    }
}
