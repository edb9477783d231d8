//! Tests that this version can read everything that a released version has stored.
//!
//! A fixture is an archive `VERSION.tar.gz` that the programs of the commit VERSION have written. The tests resume the
//! fixtures of all releases, which are in these directories of `testdata/released`:
//!
//! | Directory | Contents |
//! |---|---|
//! | `.` | The state of operators, a savepoint, a quota and a policy |
//! | `api` | The OpenAPI document and the Python client |
//! | `connectors` | Positions of sources, staged output, accumulators of functions, and in-flight rows |
//! | `databases` | A replicated database, and rows that a database has rejected |
//! | `jobs` | File inventories, open part files, undo logs, dead letters and job versions |
//! | `tables` | Materialized tables, positions of subscribers, and compacted streams |
//!
//! To add a release, run the same tests with its programs. They then record fixtures instead of checking them:
//! `WEIR_BIN_DIR=… WEIR_RELEASE=VERSION cargo test -p weir-integration-tests --test suite released`.
//!
//! The input and the scripts of a recorder must not change, because the expected results apply to all releases. Give a
//! new kind of stored data a new directory. No result may depend on the age of a fixture.

mod api;
mod compacted_streams;
mod connectors;
mod databases;
mod dead_letters;
mod files;
mod harness;
mod job_versions;
mod materialized_tables;
mod operators;
mod undo_logs;

use harness::{LocalCluster, Place, fixtures, new_fixture};

#[test]
fn files_undo_logs_dead_letters_and_job_versions_survive_an_upgrade() {
    record_or_resume("jobs", &[files::ITEM, undo_logs::ITEM, dead_letters::ITEM, job_versions::ITEM]);
}

#[test]
fn materialized_tables_subscriptions_and_compacted_streams_survive_an_upgrade() {
    record_or_resume("tables", &[materialized_tables::ITEM, compacted_streams::ITEM]);
}

/// A kind of stored data that shares its cluster with others.
struct Item {
    /// Makes the released version store the data, and asserts that it has. The cluster is killed afterwards.
    record: fn(&LocalCluster),
    /// Checks that the current version continues from the data.
    resume: fn(&LocalCluster),
}

fn record_or_resume(kind: &str, items: &[Item]) {
    if let Some(archive) = new_fixture(kind) {
        let place = Place::claim(kind);
        let cluster = LocalCluster::start(&place);
        items.iter().for_each(|item| (item.record)(&cluster));
        cluster.kill();
        return place.pack(&archive);
    }
    for archive in fixtures(kind) {
        let place = Place::claim(kind);
        place.unpack(&archive);
        let cluster = LocalCluster::start(&place);
        items.iter().for_each(|item| (item.resume)(&cluster));
    }
}
