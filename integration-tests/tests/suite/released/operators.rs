//! Tests that the stateful operators resume from the snapshots of a released version.
//!
//! A fixture has a stopped cluster (a stream, a running job with its `job.sql` and checkpoints, a savepoint with a label
//! and a note, a quota and a policy), and the release's own output for the rest of the input.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};
use weir_integration_tests::workload::{lines, readings};

use super::harness::{LocalCluster, Place, fixtures, new_fixture, run, version_of};

const SINKS: [&str; 9] =
    ["tumbling", "hopping", "sessions", "totals", "podium", "newest", "running", "pairs", "close_pairs"];
/// The released version's results for the complete input: the rows of each stream.
const RESULTS: &str = "results.json";
/// The number of readings before the cluster was archived, and again after.
const READINGS: u64 = 2_000;

type Rows = BTreeMap<String, i64>;

#[test]
fn cluster_of_a_released_version_resumes_after_an_upgrade() {
    if let Some(archive) = new_fixture("") {
        return record(&archive);
    }
    for archive in fixtures("") {
        let place = Place::claim("cluster");
        place.unpack(&archive);
        let cluster = start(&place);
        cluster.await_running("released");
        let savepoint = cluster.weir_json(&["snapshots", "show", "half"]);
        let version = version_of(&archive);
        assert_eq!((&savepoint["labels"]["made-by"], &savepoint["note"]), (&json!(version), &json!("half of it")));
        cluster.weir(&["snapshots", "verify", "half"]);
        let quota = cluster.weir_json(&["quota", "show", "job:released"]);
        assert_eq!(quota["dimensions"]["savepoints"]["limit"], 7);
        let expected: BTreeMap<String, Rows> = serde_json::from_str(&place.read(RESULTS)).expect("rows");
        for (stream, found) in finish(&cluster) {
            let row = |(row, count): (&String, &i64)| (in_one_form(&serde_json::from_str(row).expect("a row")), *count);
            let expected: Rows = expected[&stream].iter().map(row).collect();
            assert!(found == expected, "{version}, {stream}: {found:?} instead of {expected:?}");
        }
        cluster.stop();
    }
}

fn record(archive: &Path) {
    let place = Place::claim("cluster");
    let cluster = start(&place);
    cluster.append("released/in", &lines(&readings(0, READINGS)), &["--create", "4"]);
    cluster.submit("released", &script("released"), &["-p", "2"]);
    cluster.cover("released", READINGS);
    let label = format!("made-by={}", version_of(archive));
    cluster.weir(&["savepoint", "released", "--name", "half", "--label", &label, "--note", "half of it"]);
    cluster.weir(&["quota", "set", "job:released", "--savepoints", "7"]);
    cluster.weir(&["policy", "set", "job:released", "--keep-last", "5"]);
    cluster.stop();
    run(&mut place.shell("cp -Rp cluster recorded"));

    let cluster = start(&place);
    place.write(RESULTS, &json!(finish(&cluster)).to_string());
    cluster.stop();
    run(&mut place.shell("rm -r cluster; mv recorded cluster"));
    place.pack(archive);
}

fn start(place: &Place) -> LocalCluster<'_> {
    LocalCluster::start_with(place, &["--slots", "3"])
}

fn script(scope: &str) -> String {
    include_str!("../../../testdata/released/job.sql").replace("SCOPE", scope)
}

/// Restores the savepoint as a second job, appends the remaining input, ends both jobs, and returns their output.
fn finish(cluster: &LocalCluster) -> BTreeMap<String, Rows> {
    cluster.submit("again", &script("again"), &["-p", "3", "-s", "half"]);
    cluster.append("released/in", &lines(&readings(READINGS, READINGS)), &[]);
    let mut found = BTreeMap::new();
    for job in ["released", "again"] {
        // A drain does not read further input.
        cluster.cover(job, 2 * READINGS);
        cluster.weir(&["stop", "--drain", job]);
        found.extend(SINKS.map(|sink| (format!("{job}/{sink}"), remaining_rows(cluster, &format!("{job}/{sink}")))));
    }
    found
}

/// Returns the rows that remain after applying a sink's changelog.
pub(super) fn remaining_rows(cluster: &LocalCluster, stream: &str) -> Rows {
    let mut rows = Rows::new();
    for record in cluster.read(stream) {
        let (row, change) = match (&record["op"], &record["before"], &record["after"]) {
            (Value::Null, ..) => (&record, 1),
            (_, Value::Null, after) => (after, 1),
            (_, before, _) => (before, -1),
        };
        *rows.entry(in_one_form(row)).or_default() += change;
    }
    rows.retain(|_, count| *count != 0);
    rows
}

/// Formats a row without trailing zeros in timestamps. The first release wrote them (`10:00:00.500`), but Flink does
/// not.
fn in_one_form(row: &Value) -> String {
    let mut row = row.clone();
    for value in row.as_object_mut().expect("a row").values_mut() {
        if let Some((time, fraction)) =
            value.as_str().and_then(|text| text.split_once('.')).filter(|(time, _)| time.len() == 19)
        {
            *value = format!("{time}.{}", fraction.trim_end_matches('0')).into();
        }
    }
    row.to_string()
}
