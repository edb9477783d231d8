//! Applies a random edit to a random job at a random point of its input, kills a process during the update, and compares
//! the final tables with DuckDB's answer to the new query over all input. `cargo xtask updates` runs more seeds.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;
use weir_integration_tests::cluster::{Cluster, DEADLINE};
use weir_integration_tests::jobs::job_in_state;
use weir_integration_tests::random::Random;
use weir_proto::pb::client::v1::JobState;
use weir_service::failpoint;
use weir_testkit::duckdb::DuckDb;

use super::random_queries::{COLUMNS, Query, WINDOW_ROWS};
use super::{append_in_order, events, net_changes};
use crate::support::{covering, drain, lines, read, submit};

/// The number of rows in each input stream.
const ROWS: usize = 90;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The number of copies of each row of a table.
type Table = BTreeMap<String, i64>;

#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    /// Kills a process once the update has reached a state, or has ended.
    Kill(&'static str, &'static str),
    /// The JobManager exits at a fail point that every update reaches.
    FailPoint(&'static str),
}

impl Fault {
    fn random(random: &mut Random) -> Self {
        let process = *random.one_of(&["tm-1", "tm-2", "jobmanager", "store"]);
        let state = *random.one_of(&["SAVING", "REBUILDING", "SWITCHING"]);
        let point = *random.one_of(&["update.paused", "update.switched"]);
        *random.one_of(&[Self::None, Self::Kill(process, state), Self::Kill(process, state), Self::FailPoint(point)])
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_updated_job_gives_the_results_of_its_new_query() {
    let Some(duckdb) = DuckDb::find() else { return };
    let setting = |name, default: u64| std::env::var(name).map_or(default, |value| value.parse().expect("a number"));
    let first = setting("WEIR_UPDATE_SEED", 0);
    for seed in first..first + setting("WEIR_UPDATE_SEEDS", 4) {
        check(&duckdb, seed).await;
    }
}

async fn check(duckdb: &DuckDb, seed: u64) {
    let random = &mut Random::new(seed);
    let old = Query::random(random);
    let new = old.edited(random);
    let has_key = old.has_key() && new.has_key() && random.below(2) == 0;
    let fault = Fault::random(random);
    let parallelism = *random.one_of(&["1", "2", "3"]);
    let before = random.below(70) as usize;
    let during = before + random.below(15) as usize;
    let inputs = ["a", "b"].map(|name| (name, events(random, 0..ROWS as u64)));
    println!(
        "WEIR_UPDATE_SEED={seed}: {fault:?} after {before} rows at parallelism {parallelism}\n  {old:?}\n  {new:?}"
    );
    let feed = |cluster: &Cluster, from: usize, to: usize| {
        for (name, rows) in &inputs {
            append_in_order(cluster, &format!("test/{name}"), &rows[from..to]);
        }
    };
    let streams = |query: &Query| 1 + usize::from(query.reads_both_streams());

    let mut cluster = Cluster::start(0, 0);
    if let Fault::FailPoint(point) = fault {
        cluster.kill("jobmanager");
        cluster.restart_with("jobmanager", &[(failpoint::VARIABLE, format!("{point}={}", cluster.path("reached")))]);
    }
    cluster.add_task_manager("tm-1", 2);
    cluster.add_task_manager("tm-2", 2);
    feed(&cluster, 0, before);
    let job = submit(&cluster, &old.script(has_key), &["-p", parallelism]);
    covering(&cluster, &job, before * streams(&old)).await;
    let file = cluster.write("new.sql", &new.script(has_key));
    update(&mut cluster, &job, &file, fault, |cluster| feed(cluster, before, during)).await;
    feed(&cluster, during, ROWS);
    covering(&cluster, &job, ROWS * streams(&new)).await;
    drain(&cluster, &job).await;

    let declare = |(name, rows): &(&str, Vec<Value>)| {
        let file = cluster.write(&format!("{name}.json"), &lines(rows));
        DuckDb::table(name, "id BIGINT, k INT, g INT, v INT", Path::new(&file))
    };
    let queries = [&old, &new].map(|query| (query.for_duckdb(), COLUMNS));
    let answers = duckdb.answers(&inputs.iter().map(declare).collect::<String>(), &queries).expect("DuckDB runs");
    let answers: Vec<Table> = answers.into_iter().map(|rows| counted(rows.expect("an answer"))).collect();
    for sink in new.sinks() {
        let written = final_table(&read(&cluster, &format!("test/{sink}")), has_key);
        // The windows that the old version has written are final.
        let closed = if new.emits_windows() && old.sinks().contains(sink) { during as u64 / WINDOW_ROWS } else { 0 };
        if !(1..=closed).any(|window| written == switched_at(window, &answers[0], &answers[1])) {
            assert_eq!(written, answers[1], "seed {seed}, {sink}:\n{}\n{}", old.script(has_key), new.script(has_key));
        }
    }
}

/// Updates the job, and repeats the update if the fault has made it fail.
async fn update(cluster: &mut Cluster, job: &str, file: &str, fault: Fault, feed: impl Fn(&Cluster)) {
    let started = cluster.weir(&["update", "-d", job, file]);
    // A JobManager that reaches its fail point may not have sent its response yet.
    assert!(started.code == 0 || Path::new(&cluster.path("reached")).exists(), "{}", started.stderr);
    match fault {
        Fault::None => feed(cluster),
        Fault::Kill(process, state) => {
            feed(cluster);
            status_in(cluster, job, state).await;
            cluster.kill(process);
            cluster.restart(process);
        }
        Fault::FailPoint(_) => {
            cluster.ended("jobmanager");
            cluster.restart("jobmanager");
            feed(cluster);
        }
    }
    let deadline = Instant::now() + DEADLINE;
    loop {
        let status = status_in(cluster, job, "COMPLETED").await;
        if status["state"] == "COMPLETED" {
            return;
        }
        assert!(!matches!(fault, Fault::None), "{status:#}");
        println!("  repeated after {}", status["failure"]);
        job_in_state(cluster, job, JobState::Running).await;
        let repeated = cluster.weir(&["update", "-d", job, file]);
        assert!(Instant::now() < deadline, "{status:#}\n{}", repeated.stderr);
    }
}

/// Waits until the job's latest update is in `state` or has ended, and returns its status.
async fn status_in(cluster: &Cluster, job: &str, state: &str) -> Value {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let ran = cluster.weir(&["--json", "update", job, "--status"]);
        let status: Value = serde_json::from_str(&ran.stdout).unwrap_or_default();
        if [state, "COMPLETED", "FAILED"].iter().any(|state| status["state"] == *state) {
            return status;
        }
        assert!(Instant::now() < deadline, "the update does not end: {}{}", ran.stdout, ran.stderr);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn counted(rows: impl IntoIterator<Item = String>) -> Table {
    let mut table = Table::new();
    rows.into_iter().for_each(|row| *table.entry(row).or_default() += 1);
    table
}

/// Applies a changelog. With a key, only the last change of each key counts.
fn final_table(changes: &[Value], has_key: bool) -> Table {
    let text =
        |row: &Value| (0..COLUMNS).map(|column| row[format!("c{column}")].to_string()).collect::<Vec<_>>().join(" ");
    if !has_key {
        return net_changes(changes, text);
    }
    let mut rows = BTreeMap::new();
    for change in changes {
        rows.remove(&change["before"]["c0"].to_string());
        if !change["after"].is_null() {
            rows.insert(change["after"]["c0"].to_string(), text(&change["after"]));
        }
    }
    counted(rows.into_values())
}

/// Returns the old rows of the windows before `window`, and the new rows of the others.
fn switched_at(window: u64, old: &Table, new: &Table) -> Table {
    let is_earlier = |row: &str| row.split(' ').next().and_then(|number| number.parse().ok()) < Some(window);
    let earlier = old.clone().into_iter().filter(|(row, _)| is_earlier(row));
    earlier.chain(new.clone().into_iter().filter(|(row, _)| !is_earlier(row))).collect()
}
