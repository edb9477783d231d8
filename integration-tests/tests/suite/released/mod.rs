//! Tests that this version can read everything that a released version has stored.
//!
//! `testdata/released/VERSION.tar.gz` contains a cluster directory written by VERSION (a stream, a running job with its
//! `job.sql` and checkpoints, a savepoint with a label and a note, a quota and a policy), and VERSION's own output for
//! the rest of the input. The submodules have further fixtures. To record all of them, use the binaries of the commit
//! VERSION:
//! `WEIR_BIN_DIR=… WEIR_RELEASE=VERSION cargo test -p weir-integration-tests --test suite released`.

mod api;
mod connectors;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use serde_json::{Value, json};
use weir_integration_tests::cluster::{DEADLINE, binary_path};
use weir_integration_tests::workload::{lines, readings, rows_covered};

/// The log stores absolute snapshot paths, so the cluster must run in its original directory.
const PLACE: &str = "/tmp/weir-released-cluster";
const SINKS: [&str; 9] =
    ["tumbling", "hopping", "sessions", "totals", "podium", "newest", "running", "pairs", "close_pairs"];
/// The released version's results for the complete input: the rows of each stream.
const RESULTS: &str = "results.json";
/// The number of readings before the cluster was archived, and again after.
const READINGS: u64 = 2_000;

type Rows = BTreeMap<String, i64>;

/// Stops the cluster and removes it, whatever the outcome.
struct ClusterGuard;

impl Drop for ClusterGuard {
    fn drop(&mut self) {
        let _stopped = Command::new(binary_path("weir")).args(["cluster", "stop"]).env("WEIR_DIR", cluster()).output();
        let _removed = std::fs::remove_dir_all(PLACE);
    }
}

fn cluster() -> PathBuf {
    Path::new(PLACE).join("cluster")
}

fn weir(arguments: &[&str], input: &str) -> String {
    let mut command = Command::new(binary_path("weir"));
    command
        .args(arguments)
        .env("WEIR_DIR", cluster())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("the weir binary");
    // A command that reads no input may have ended already.
    let _ = child.stdin.take().expect("an input").write_all(input.as_bytes());
    let output = child.wait_with_output().expect("an output");
    assert!(output.status.success(), "weir {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}

fn weir_json(arguments: &[&str]) -> Value {
    serde_json::from_str(&weir(&[&["--json"], arguments].concat(), "")).expect("JSON")
}

fn script(scope: &str) -> String {
    include_str!("../../../testdata/released/job.sql").replace("SCOPE", scope)
}

/// Polls a job until `is_done` holds.
fn until(job: &str, is_done: impl Fn(&Value) -> bool) {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let shown = weir_json(&["job", "show", job]);
        if is_done(&shown) {
            return;
        }
        assert!(Instant::now() < deadline, "job {job} does not come so far: {shown}");
    }
}

/// Takes checkpoints until one covers all readings. A drain does not read further input.
fn until_input_is_read(job: &str) {
    let deadline = Instant::now() + DEADLINE;
    while rows_covered(&weir_json(&["checkpoint", job])) != 2 * READINGS {
        assert!(Instant::now() < deadline, "job {job} does not read its input");
    }
}

fn is_running(job: &Value) -> bool {
    job["job"]["state"] == "RUNNING"
}

/// Returns the rows that remain after applying a sink's changelog.
fn left(stream: &str) -> Rows {
    let mut rows = Rows::new();
    for line in weir(&["stream", "read", stream], "").lines() {
        let record: Value = serde_json::from_str(line).expect("JSON");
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

/// Restores the savepoint as a second job, appends the remaining input, ends both jobs, and returns their output.
fn finish() -> BTreeMap<String, Rows> {
    weir(&["run", "-d", "-p", "3", "--name", "again", "-s", "half", "-"], &script("again"));
    until("again", is_running);
    weir(&["stream", "append", "released/in"], &lines(&readings(READINGS, READINGS)));
    let mut found = BTreeMap::new();
    for job in ["released", "again"] {
        until_input_is_read(job);
        weir(&["stop", "--drain", job], "");
        found.extend(SINKS.map(|sink| (format!("{job}/{sink}"), left(&format!("{job}/{sink}")))));
    }
    found
}

/// Records a cluster fixture and its expected results with the current binaries.
fn leave(version: &str, to: &Path) {
    std::fs::create_dir_all(PLACE).expect("a directory");
    weir(&["cluster", "start", "--port", "0", "--slots", "3"], "");
    weir(&["stream", "append", "released/in", "--create", "4"], &lines(&readings(0, READINGS)));
    weir(&["run", "-d", "-p", "2", "--name", "released", "-"], &script("released"));
    until("released", |job| is_running(job) && job["snapshots"].as_array().is_some_and(|all| !all.is_empty()));
    weir(
        &["savepoint", "released", "--name", "half", "--label", &format!("made-by={version}"), "--note", "half of it"],
        "",
    );
    weir(&["quota", "set", "job:released", "--savepoints", "7"], "");
    weir(&["policy", "set", "job:released", "--keep-last", "5"], "");
    weir(&["cluster", "stop"], "");
    let archive = to.join(format!("{version}.tar"));
    run(Command::new("tar").args(["--exclude=cluster/log", "-C", PLACE, "-cf"]).arg(&archive).arg("cluster"));
    weir(&["cluster", "start", "--port", "0", "--slots", "3"], "");
    until("released", is_running);
    std::fs::write(Path::new(PLACE).join(RESULTS), json!(finish()).to_string()).expect("a file of results");
    run(Command::new("tar").args(["-C", PLACE, "-rf"]).arg(&archive).arg(RESULTS));
    run(Command::new("gzip").arg("-9").arg(&archive));
}

fn run(command: &mut Command) {
    assert!(command.status().expect("a program").success(), "{command:?}");
}

/// Returns the version whose fixtures the tests record instead of checking the existing ones.
fn recorded_version() -> Option<String> {
    std::env::var("WEIR_RELEASE").ok()
}

fn fixture_directory(kind: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/released").join(kind)
}

/// Returns the archive to record, if any.
fn new_fixture(kind: &str) -> Option<PathBuf> {
    Some(fixture_directory(kind).join(format!("{}.tar.gz", recorded_version()?)))
}

/// Returns the archives of all releases.
fn fixtures(kind: &str) -> Vec<PathBuf> {
    let files = std::fs::read_dir(fixture_directory(kind)).expect("fixtures").map(|file| file.expect("a file").path());
    let mut archives: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|end| end == "gz")).collect();
    archives.sort();
    assert!(!archives.is_empty());
    archives
}

#[test]
fn cluster_of_a_released_version_resumes_after_an_upgrade() {
    let _place = ClusterGuard;
    if let Some(version) = recorded_version() {
        return leave(&version, &fixture_directory(""));
    }
    for archive in fixtures("") {
        let _removed = std::fs::remove_dir_all(PLACE);
        std::fs::create_dir_all(PLACE).expect("a directory");
        run(Command::new("tar").args(["-C", PLACE, "-xzf"]).arg(&archive));
        weir(&["cluster", "start", "--port", "0", "--slots", "3"], "");
        until("released", is_running);
        let savepoint = &weir_json(&["snapshots", "show", "half"]);
        let version = archive.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_suffix(".tar.gz"));
        let version = version.expect("a version");
        assert_eq!((&savepoint["labels"]["made-by"], &savepoint["note"]), (&json!(version), &json!("half of it")));
        weir(&["snapshots", "verify", "half"], "");
        let quota = weir_json(&["quota", "show", "job:released"]);
        assert_eq!(quota["dimensions"]["savepoints"]["limit"], 7);
        let expected = std::fs::read_to_string(Path::new(PLACE).join(RESULTS)).expect("results");
        let expected: BTreeMap<String, Rows> = serde_json::from_str(&expected).expect("rows");
        for (stream, found) in finish() {
            let row = |(row, count): (&String, &i64)| (in_one_form(&serde_json::from_str(row).expect("a row")), *count);
            let expected: Rows = expected[&stream].iter().map(row).collect();
            assert!(found == expected, "{version}, {stream}: {found:?} instead of {expected:?}");
        }
        weir(&["cluster", "stop"], "");
    }
}
