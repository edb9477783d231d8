//! What planner and JobManager need to know of every connector before anything runs: options, metadata columns, changes, push-downs, what
//! tells its tables apart. Pure, and small, so that whoever reads a graph can link it.
//!
//! This is the list of connectors; `CONTRIBUTING.md` says how to add one.

pub mod formats;
pub mod generated;
pub mod secrets;

// Links into the connectors' folders, which `cargo package` follows.
pub mod blackhole;
pub mod client;
pub mod datagen;
pub mod faker;
pub mod filesystem;
pub mod kafka;
pub mod nexmark;
pub mod print;
pub mod single_row;
pub mod stream_store;

use std::collections::BTreeMap;

use weir_types::connector::ConnectorKind;
use weir_types::graph::ConnectorSpec;
use weir_types::subscription::Subscription;

pub use formats::{DEBEZIUM_SCHEMA, TIMESTAMP_UNIT};

/// Every connector, in the order in which people are told of them.
pub const ALL: &[ConnectorKind] = &[
    stream_store::KIND,
    filesystem::KIND,
    kafka::KIND,
    kafka::UPSERT_KIND,
    nexmark::KIND,
    datagen::KIND,
    faker::KIND,
    print::KIND,
    blackhole::KIND,
    single_row::KIND,
    client::KIND,
];

/// The connector of this name.
pub fn find(name: &str) -> Option<ConnectorKind> {
    ALL.iter().copied().find(|kind| kind.as_str() == name)
}

/// Returns the rules by which a restore matches edited tables of a connector, if it has any.
pub fn subscription(kind: ConnectorKind) -> Option<&'static dyn Subscription> {
    if [kafka::KIND, kafka::UPSERT_KIND].contains(&kind) { Some(&kafka::positions::TopicSubscription) } else { None }
}

/// Those that a table can name.
pub fn nameable() -> impl Iterator<Item = ConnectorKind> {
    ALL.iter().copied().filter(|kind| !kind.descriptor().is_internal)
}

/// What VALUES and queries without FROM stand on: one row, with a column that says nothing.
pub fn single_row() -> ConnectorSpec {
    ConnectorSpec { kind: single_row::KIND, options: BTreeMap::new() }
}

/// What shows the rows of a query that writes no table, after this name if there is one.
pub fn results(name: Option<&str>) -> ConnectorSpec {
    let options = name.map(|name| (print::IDENTIFIER.to_owned(), name.to_owned()));
    ConnectorSpec { kind: print::KIND, options: options.into_iter().collect() }
}

/// What brings the rows of a query to the client that waits for them under this name.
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
    fn every_connector_is_found_by_its_own_name_and_told_apart_by_options_that_it_has() {
        for kind in ALL {
            assert_eq!(find(kind.as_str()), Some(*kind));
            for key in kind.descriptor().identity {
                assert!(kind.descriptor().option(key).is_some(), "{kind}: {key}");
            }
        }
        assert_eq!(find("no-such"), None);
    }

    #[test]
    fn every_connector_has_a_page_with_its_options_and_people_are_led_there() {
        let here = Path::new(env!("CARGO_MANIFEST_DIR"));
        let read = |path: &Path| fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let overview = read(&here.join("../../../docs/connectors/README.md"));
        for kind in nameable() {
            let page = read(&here.join(format!("../../../docs/connectors/{kind}.md")));
            for option in kind.descriptor().options {
                assert!(page.contains(option.key), "{kind}: {}", option.key);
            }
            assert!(overview.contains(&format!("[`{kind}`]({kind}.md)")), "{kind}");
        }
    }
}
