//! Tests `weir apply`: the actions that it takes, and the state that its jobs keep.

mod ended_jobs;
mod history;
mod projects;

use std::process::Child;

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{job_in_state, job_until};
use weir_proto::pb::client::v1::JobState;
use weir_testkit::functions::has_python;

use crate::support::capture::becomes;
use crate::support::{append, covering, drain, growing_script, of_sensors, read, submit};

const IDLE: &str = "CREATE TABLE source (sensor STRING) WITH ('connector' = 'stream-store', 'stream' = 'test/in');
    CREATE TABLE sink (sensor STRING) WITH ('connector' = 'blackhole');
    INSERT INTO sink SELECT sensor FROM source;";

/// Starts a cluster with three readings of one sensor, and a directory with the job `totals`.
fn start() -> Cluster {
    let cluster = Cluster::start(1, 3);
    append(&cluster, "test/in", &of_sensors([1, 1, 1].into_iter()));
    std::fs::create_dir(cluster.path("jobs")).expect("a directory");
    cluster.write("jobs/totals.sql", &growing_script());
    cluster
}

/// Runs the command, and returns its exit code and its report.
fn try_apply(cluster: &Cluster, flags: &[&str]) -> (i32, Value) {
    let ran = cluster.weir(&[&["--json", "apply", "jobs"], flags].concat());
    (ran.code, serde_json::from_str(&ran.stdout).unwrap_or_else(|_| panic!("no report: {}", ran.stderr)))
}

fn actions(report: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let resources = report["resources"].as_array().expect("resources").iter();
    resources.map(|resource| format!("{} {}", text(&resource["action"]), text(&resource["name"]))).collect()
}

fn apply(cluster: &Cluster, flags: &[&str]) -> Vec<String> {
    let (code, report) = try_apply(cluster, flags);
    assert_eq!(code, 0, "{report:#}");
    actions(&report)
}

fn job(cluster: &Cluster, name: &str) -> Value {
    cluster.weir_json(&["job", "show", name])["job"].clone()
}

fn id_of(cluster: &Cluster, name: &str) -> String {
    job(cluster, name)["id"].as_str().expect("an id").to_owned()
}

/// Appends a fourth reading, ends the job, and returns the count and the total of each window.
async fn final_totals(cluster: &Cluster) -> Vec<String> {
    let id = id_of(cluster, "totals");
    append(cluster, "test/in", &of_sensors([1].into_iter()));
    covering(cluster, &id, 4).await;
    drain(cluster, &id).await;
    read(cluster, "test/out").iter().map(|row| format!("{} {}", row["n"], row["total"])).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_is_submitted_once_and_an_edit_keeps_the_state() {
    let cluster = start();
    cluster.write("jobs/namespace.toml", "[quota]\nslots = 3\n[jobs.totals.policy]\nkeep_last = 2\n");
    let first = ["set namespace:default", "set job:default/totals", "submit totals"];
    assert_eq!(apply(&cluster, &["--plan"]), first);
    assert_eq!(apply(&cluster, &[]), first);
    let id = id_of(&cluster, "totals");
    covering(&cluster, &id, 3).await;
    cluster.weir_json(&["rescale", &id, "-p", "2"]);
    assert_eq!(
        apply(&cluster, &[]),
        ["unchanged namespace:default", "unchanged job:default/totals", "unchanged totals"]
    );

    std::fs::remove_file(cluster.path("jobs/namespace.toml")).expect("a file");
    let edited = growing_script().replace("SUM(reading)", "SUM(reading) * 10");
    cluster.write("jobs/totals.sql", &format!("SET 'parallelism.default' = '3';\n{edited}"));
    assert_eq!(apply(&cluster, &["--plan"]), ["update totals"]);
    assert_eq!(job(&cluster, "totals")["parallelism"], 2);
    assert_eq!(apply(&cluster, &[]), ["update totals"]);
    assert_eq!(apply(&cluster, &[]), ["unchanged totals"]);
    assert_eq!((id_of(&cluster, "totals"), job(&cluster, "totals")["parallelism"].as_u64()), (id, Some(3)));
    assert_eq!(final_totals(&cluster).await, ["4 40"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_applied_jobs_are_pruned_and_a_returning_script_resumes_its_job() {
    let cluster = start();
    let other = submit(&cluster, IDLE, &["--name", "other"]);
    assert_eq!(apply(&cluster, &[]), ["keep other", "submit totals"]);
    let id = id_of(&cluster, "totals");
    covering(&cluster, &id, 3).await;
    std::fs::remove_file(cluster.path("jobs/totals.sql")).expect("a file");
    assert_eq!(apply(&cluster, &[]), ["keep other", "keep totals"]);
    assert!(cluster.weir(&["apply", "jobs", "--prune"]).stderr.contains("jobs has no scripts"));
    cluster.write("jobs/namespace.toml", "");

    // Without --prune, the job may belong to another directory, and the new script would write all rows again.
    cluster.write("jobs/sums.sql", &growing_script());
    let (code, report) = try_apply(&cluster, &[]);
    assert_eq!((code, actions(&report)), (8, ["keep other", "keep totals", "blocked sums"].map(str::to_owned).into()));
    std::fs::remove_file(cluster.path("jobs/sums.sql")).expect("a file");

    assert_eq!(apply(&cluster, &["--prune", "--plan"]), ["keep other", "stop totals"]);
    assert_eq!(job(&cluster, "totals")["state"], "RUNNING");
    assert_eq!(apply(&cluster, &["--prune"]), ["keep other", "stop totals"]);
    job_in_state(&cluster, &id, JobState::Stopped).await;
    job_in_state(&cluster, &other, JobState::Running).await;

    cluster.write("jobs/totals.sql", &growing_script());
    assert_eq!(apply(&cluster, &["--prune"]), ["keep other", "resume totals"]);
    assert!(job(&cluster, "totals")["restored_from"].as_str().expect("a snapshot").starts_with("sp-"));
    assert_eq!(apply(&cluster, &[]), ["keep other", "unchanged totals"]);
    assert_eq!(final_totals(&cluster).await, ["4 4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_that_moves_to_another_script_repeats_no_output() {
    let cluster = start();
    std::fs::remove_file(cluster.path("jobs/totals.sql")).expect("a file");
    let script = |sinks: &[&str]| {
        let copy = |sink: &&str| {
            format!(
                "CREATE TABLE {sink} (sensor STRING) WITH ('connector' = 'stream-store', 'stream' = 'test/{sink}',
                   'sink.delivery-guarantee' = 'exactly-once');
                 INSERT INTO {sink} SELECT sensor FROM source;"
            )
        };
        let source = IDLE.lines().next().expect("a table");
        format!("{source} {}", sinks.iter().map(copy).collect::<String>())
    };
    cluster.write("jobs/first.sql", &script(&["a", "b"]));
    assert_eq!(apply(&cluster, &[]), ["submit first"]);
    covering(&cluster, &id_of(&cluster, "first"), 3).await;

    cluster.write("jobs/first.sql", &script(&["a"]));
    cluster.write("jobs/second.sql", &script(&["b"]));
    assert_eq!(apply(&cluster, &["--plan"]), ["split second", "split first"]);
    assert_eq!(job(&cluster, "first")["state"], "RUNNING");
    assert_eq!(apply(&cluster, &[]), ["split second", "split first"]);
    assert_eq!(apply(&cluster, &[]), ["unchanged first", "unchanged second"]);
    append(&cluster, "test/in", &of_sensors([2].into_iter()));
    for (name, stream) in [("first", "test/a"), ("second", "test/b")] {
        covering(&cluster, &id_of(&cluster, name), 4).await;
        becomes(4, || read(&cluster, stream).len());
    }

    // A job cannot restore two savepoints.
    std::fs::remove_file(cluster.path("jobs/second.sql")).expect("a file");
    cluster.write("jobs/first.sql", &script(&["a", "b"]));
    assert_eq!(actions(&try_apply(&cluster, &["--prune"]).1), ["keep second", "blocked first"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejections_hide_no_other_job_and_a_cancelled_job_needs_consent() {
    let cluster = start();
    cluster.write("jobs/broken.sql", "INSERT INTO nowhere SELECT 1;");
    let (code, report) = try_apply(&cluster, &[]);
    assert_ne!(code, 0);
    assert_eq!(actions(&report), ["blocked broken", "submit totals"]);
    assert_eq!((report["changes"].as_u64(), report["failures"].as_u64()), (Some(1), Some(1)));
    std::fs::remove_file(cluster.path("jobs/broken.sql")).expect("a file");

    let id = id_of(&cluster, "totals");
    job_in_state(&cluster, &id, JobState::Running).await;
    cluster.weir_json(&["cancel", &id]);
    job_in_state(&cluster, &id, JobState::Cancelled).await;
    let (code, report) = try_apply(&cluster, &[]);
    assert_eq!((code, actions(&report)), (8, vec!["blocked totals".to_owned()]));

    // The log remembers this rejection, which must not outlast its cause.
    cluster.weir_json(&["quota", "set", "namespace:default", "--slots", "0"]);
    let (_, report) = try_apply(&cluster, &["--start-empty", "totals"]);
    assert_eq!(report["resources"][0]["error"]["code"], "QUOTA_EXCEEDED");
    cluster.weir_json(&["quota", "set", "namespace:default", "--remove"]);
    assert_eq!(apply(&cluster, &["--start-empty", "totals"]), ["submit totals"]);
    assert_eq!(apply(&cluster, &["--start-empty", "totals"]), ["unchanged totals"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_and_killed_runs_submit_and_update_a_job_once() {
    let cluster = start();
    let runs: Vec<Child> = (0..3).map(|_| cluster.weir_in_background(&["apply", "jobs"])).collect();
    for mut run in runs {
        assert!(run.wait().expect("a process").success());
    }
    let id = id_of(&cluster, "totals");
    covering(&cluster, &id, 3).await;

    cluster.write("jobs/totals.sql", &growing_script().replace("SUM(reading)", "SUM(reading) * 10"));
    // The update cannot leave its first step while the TaskManager is frozen.
    cluster.freeze("tm-1");
    let mut killed = cluster.weir_in_background(&["apply", "jobs"]);
    job_until(&cluster, &id, "the savepoint of the update", |job| job.recent_snapshots.iter().any(|it| it.savepoint))
        .await;
    killed.kill().expect("a process");
    killed.wait().expect("a process");
    assert_eq!(apply(&cluster, &["--plan"]), ["wait totals"]);
    cluster.thaw("tm-1");
    assert_eq!(apply(&cluster, &[]), ["unchanged totals"]);
    let update = cluster.weir_json(&["update", &id, "--status"]);
    assert_eq!((update["number"].as_u64(), update["state"].as_str()), (Some(1), Some("COMPLETED")));
    assert_eq!(final_totals(&cluster).await, ["4 40"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_of_a_function_beside_the_script_updates_the_job() {
    if !has_python() {
        return;
    }
    let cluster = start();
    let declaration = "SET 'python.files' = 'weights.py';
        CREATE TEMPORARY FUNCTION weigh AS 'weights.weigh' LANGUAGE PYTHON;";
    cluster.write(
        "jobs/totals.sql",
        &(declaration.to_owned() + &growing_script().replace("SUM(reading)", "SUM(weigh(reading))")),
    );
    cluster.write("jobs/weights.py", "def weigh(n: int) -> int:\n    return n * 2\n");
    assert_eq!(apply(&cluster, &[]), ["submit totals"]);
    covering(&cluster, &id_of(&cluster, "totals"), 3).await;
    assert_eq!(apply(&cluster, &[]), ["unchanged totals"]);
    cluster.write("jobs/weights.py", "def weigh(n: int) -> int:\n    return n * 3\n");
    assert_eq!(apply(&cluster, &["--from-now", "totals"]), ["update totals"]);
    assert_eq!(final_totals(&cluster).await, ["4 9"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_without_slots_is_corrected_and_an_incompatible_edit_needs_consent() {
    let cluster = start();
    cluster.write("jobs/totals.sql", &format!("SET 'parallelism.default' = '100';\n{}", growing_script()));
    assert_eq!(apply(&cluster, &[]), ["submit totals"]);
    job_until(&cluster, &id_of(&cluster, "totals"), "the wait for slots", |job| !job.waiting_for.is_empty()).await;
    cluster.write("jobs/totals.sql", &format!("SET 'parallelism.default' = '2';\n{}", growing_script()));
    assert_eq!(apply(&cluster, &[]), ["resume totals"]);
    let id = id_of(&cluster, "totals");
    covering(&cluster, &id, 3).await;

    cluster.weir_json(&["stop", &id]);
    let partitions = cluster.weir_json(&["stream", "describe", "test/in"])["partitions"].take();
    for partition in partitions.as_array().expect("partitions") {
        let end = format!("{}={}", partition["partition"], partition["end"]);
        cluster.weir_json(&["stream", "truncate", "test/in", "--before", &end, "--force"]);
    }
    cluster.write("jobs/totals.sql", &growing_script().replace("SUM(reading)", "SUM(reading * 10)"));
    let (code, report) = try_apply(&cluster, &[]);
    assert_eq!(code, 8, "{report:#}");
    assert!(report["resources"][0]["error"]["hint"].as_str().expect("a hint").ends_with("--start-empty totals."));
    assert_eq!(apply(&cluster, &["--start-empty", "totals"]), ["submit totals"]);
    assert_eq!(final_totals(&cluster).await, ["1 10"]);
}
