//! Tests exactly-once output. Whichever process is killed at whichever step of the protocol, readers with committed
//! isolation must see exactly the result of a batch computation. Rows are compared individually, so duplicates are
//! detected.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use weir_integration_tests::cluster::{Cluster, DEADLINE};
use weir_integration_tests::jobs::{checkpoint_after, job_in_state, job_until};
use weir_proto::pb::client::v1::JobState;

use crate::support::exactly_once::{each_once, exact_script, expected, nothing_undecided};
use crate::support::usage;
use crate::support::{append, covering, drain, goes_on, has_read, read, readings, sorted_readings, submit};

/// The number of initial rows, and of rows added by each step.
const ROWS: u64 = 1_000;

/// A job whose processes are killed at fail points, and its input so far.
struct Steps {
    cluster: Cluster,
    job: String,
    rows: Vec<Value>,
    /// The newest attempt that was seen running.
    attempt: u32,
}

impl Steps {
    async fn start(checkpoint_interval: &str) -> Self {
        let cluster = usage::cluster(2, 1);
        let rows = readings(0, ROWS);
        append(&cluster, "test/in", &rows);
        let job = submit(&cluster, &exact_script(checkpoint_interval), &["-p", "2"]);
        has_read(&cluster, &job, ROWS).await;
        Self { cluster, job, rows, attempt: 1 }
    }

    /// Waits until a newer attempt runs.
    async fn runs_again(&mut self) {
        let before = self.attempt;
        let detail = job_until(&self.cluster, &self.job, "a newer attempt", |detail| {
            let summary = detail.summary.as_ref();
            summary.is_some_and(|job| job.state() == JobState::Running && job.attempt > before)
        })
        .await;
        self.attempt = detail.summary.map_or(before, |job| job.attempt);
    }

    /// Restarts a process so that it exits at the fail point `step`. Returns the path of the file that it writes there.
    fn arm(&mut self, process: &str, step: &str) -> String {
        let proof = self.cluster.path(step);
        self.cluster.terminate(process);
        self.cluster.restart_with(process, &[("WEIR_FAIL_POINT", format!("{step}={proof}"))]);
        proof
    }

    /// Waits until a process exits at the fail point, and restarts it without one.
    fn killed_at(&mut self, process: &str, step: &str, proof: &str) {
        self.cluster.ended(process);
        assert_eq!(std::fs::read_to_string(proof).expect(step), step, "it was reached");
        self.cluster.restart(process);
    }

    fn append_more(&mut self) {
        let more = readings(self.rows.len() as u64, ROWS);
        append(&self.cluster, "test/in", &more);
        self.rows.extend(more);
    }

    /// Asserts that the committed output is a subset of the expected output, without duplicates.
    fn check(&self, step: &str) -> usize {
        let committed = each_once(&read(&self.cluster, "test/out"));
        let expected = expected(&self.rows);
        for (window, totals) in &committed {
            assert_eq!(expected.get(window), Some(totals), "{step}: {window:?}");
        }
        committed.len()
    }

    /// Waits until the newest savepoint, which covers all rows, has completed and its output is committed. That output
    /// is the windows that are no longer in its state. Returns their number.
    async fn commits(&self, step: &str) -> usize {
        let savepoint = async {
            loop {
                let newest = self.cluster.weir_json(&["snapshots", "list", "--savepoints", "-n", "1"])[0].clone();
                if newest["state"] == "COMPLETED" {
                    return newest["id"].as_str().expect("an id").to_owned();
                }
                tokio::time::sleep(usage::LOOK_INTERVAL).await;
            }
        };
        let savepoint = tokio::time::timeout(DEADLINE, savepoint).await.expect(step);
        let open = ["snapshots", "query", &savepoint, "SELECT COUNT(*) AS n FROM groups"];
        let open = self.cluster.weir_json(&open)[0]["n"].as_u64().expect("a count");
        let prepared = expected(&self.rows).len() - open as usize;
        let committed = async {
            while self.check(step) < prepared {
                tokio::time::sleep(usage::LOOK_INTERVAL).await;
            }
        };
        tokio::time::timeout(DEADLINE, committed).await.expect(step);
        assert_eq!(self.check(step), prepared, "{step}");
        prepared
    }

    async fn ends_exactly(self) {
        covering(&self.cluster, &self.job, self.rows.len()).await;
        drain(&self.cluster, &self.job).await;
        assert_eq!(each_once(&read(&self.cluster, "test/out")), expected(&self.rows));
        nothing_undecided(&self.cluster, "test/out");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn completed_snapshots_commit_once_after_a_jobmanager_crash_at_any_step() {
    let mut steps = Steps::start("1 h").await;
    let mut committed = 0;
    for (step, completes) in [
        ("snapshot.barriers", false),
        ("snapshot.acknowledged", false),
        ("snapshot.published", true),
        ("snapshot.completed", true),
        ("output.due", true),
        ("output.settled", true),
        ("output.committed", true),
    ] {
        let proof = steps.arm("jobmanager", step);
        goes_on(&steps.cluster, &steps.job, steps.attempt).await;
        steps.append_more();
        has_read(&steps.cluster, &steps.job, steps.rows.len() as u64).await;
        let mut asked = steps.cluster.weir_in_background(&["savepoint", &steps.job]);
        steps.cluster.ended("jobmanager");
        // Kill the client, or it would retry with the next leader.
        let _ended = asked.kill();
        steps.killed_at("jobmanager", step, &proof);
        asked.wait().expect("a child");
        goes_on(&steps.cluster, &steps.job, steps.attempt).await;
        if completes {
            let before = std::mem::replace(&mut committed, steps.commits(step).await);
            assert!(committed > before, "{step}");
        } else {
            assert_eq!(steps.check(step), committed, "{step}");
        }
    }
    steps.ends_exactly().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_is_repeated_after_a_jobmanager_crash() {
    let mut steps = Steps::start("1 h").await;
    steps.cluster.weir_json(&["savepoint", &steps.job]);
    steps.append_more();
    has_read(&steps.cluster, &steps.job, 2 * ROWS).await;
    let proof = steps.arm("jobmanager", "output.rollback");
    goes_on(&steps.cluster, &steps.job, steps.attempt).await;
    steps.cluster.kill("tm-1");
    steps.cluster.restart("tm-1");
    steps.killed_at("jobmanager", "output.rollback", &proof);
    steps.runs_again().await;
    assert!(steps.check("output.rollback") > 0);
    steps.ends_exactly().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_manager_or_store_crash_does_not_lose_or_duplicate_prepared_output() {
    let mut steps = Steps::start("1 h").await;
    for (process, step) in [("tm-1", "sink.prepared"), ("store", "store.prepared"), ("store", "store.decided")] {
        // The previous step's savepoint may still be in flight, so the store may hit the fail point as soon as it starts.
        steps.append_more();
        let proof = steps.arm(process, step);
        if process == "tm-1" {
            steps.runs_again().await;
            // The checkpoint of the planned restart may have committed all earlier output.
            steps.append_more();
        }
        let asked = async {
            // A savepoint taken before there is output completes without hitting the fail point, so request another.
            while !Path::new(&proof).exists() {
                let mut asked = steps.cluster.weir_in_background(&["savepoint", &steps.job]);
                while !Path::new(&proof).exists() && asked.try_wait().expect("a child").is_none() {
                    tokio::time::sleep(usage::LOOK_INTERVAL).await;
                }
                let _ended = asked.kill();
                asked.wait().expect("a child");
            }
        };
        tokio::time::timeout(DEADLINE, asked).await.expect(step);
        steps.killed_at(process, step, &proof);
        if process == "tm-1" {
            steps.runs_again().await;
        }
        steps.check(step);
    }
    job_in_state(&steps.cluster, &steps.job, JobState::Running).await;
    steps.ends_exactly().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn output_is_exactly_once_across_crashes_of_every_process_and_a_long_store_outage() {
    let mut steps = Steps::start("200 ms").await;
    for process in ["tm-1", "jobmanager", "tm-2", "store"] {
        steps.append_more();
        steps.cluster.kill(process);
        if process == "store" {
            // Wait long enough for checkpoints to be triggered and to fail.
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
        steps.cluster.restart(process);
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("a clock");
        checkpoint_after(&steps.cluster, &steps.job, now.as_millis() as u64).await;
        steps.check(process);
    }
    steps.ends_exactly().await;
}

/// Returns a bounded job without checkpoints that writes one input to a stream and a directory.
fn bounded_script(cluster: &Cluster) -> String {
    let bounded = "'stream' = 'test/in', 'scan.bounded.mode' = 'latest'";
    let script = exact_script("1 h").replace("'stream' = 'test/in'", bounded);
    let files = format!(
        "CREATE TABLE files (sensor STRING, reading BIGINT) \
         WITH ('connector' = 'filesystem', 'format' = 'json', 'path' = '{}');\n\
         INSERT INTO totals",
        cluster.path("out")
    );
    let script = script.replace("INSERT INTO totals", &files);
    format!("{script}\nINSERT INTO files SELECT sensor, reading FROM readings;")
}

/// The rows of all files that are visible.
fn files(cluster: &Cluster) -> Vec<Value> {
    let Ok(entries) = std::fs::read_dir(cluster.path("out")) else { return Vec::new() };
    let names = entries.map(|entry| entry.expect("an entry").path());
    let visible = names.filter(|path| !path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.')));
    let text: String = visible.map(|path| std::fs::read_to_string(path).expect("a file")).collect();
    text.lines().map(|line| serde_json::from_str(line).expect("JSON lines")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bounded_job_finishes_with_all_output_despite_a_crash_at_its_end() {
    for (process, step) in [
        ("", ""),
        ("tm-1", "subtask.finished"),
        ("jobmanager", "output.due"),
        ("jobmanager", "output.settled"),
        ("jobmanager", "output.committed"),
    ] {
        let mut cluster = Cluster::start(2, 1);
        let rows = readings(0, 2 * ROWS);
        append(&cluster, "test/in", &rows);
        let proof = cluster.path("proof");
        if !process.is_empty() {
            cluster.terminate(process);
            cluster.restart_with(process, &[("WEIR_FAIL_POINT", format!("{step}={proof}"))]);
        }
        let job = submit(&cluster, &bounded_script(&cluster), &["-p", "2"]);
        if !process.is_empty() {
            cluster.ended(process);
            assert_eq!(std::fs::read_to_string(&proof).expect(step), step, "it was reached");
            cluster.restart(process);
        }
        job_in_state(&cluster, &job, JobState::Finished).await;
        assert_eq!(each_once(&read(&cluster, "test/out")), expected(&rows), "{step}");
        assert_eq!(sorted_readings(&files(&cluster)), sorted_readings(&rows), "{step}");
        nothing_undecided(&cluster, "test/out");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_job_resumes_at_another_parallelism_and_duplicates_output_only_if_allowed() {
    let mut steps = Steps::start("1 h").await;
    let early = steps.cluster.weir_json(&["savepoint", &steps.job]);
    steps.append_more();
    has_read(&steps.cluster, &steps.job, 2 * ROWS).await;
    let savepoint = steps.cluster.weir_json(&["stop", &steps.job]);
    job_in_state(&steps.cluster, &steps.job, JobState::Stopped).await;
    let stopped_at = steps.check("stopped");
    nothing_undecided(&steps.cluster, "test/out");
    let script = steps.cluster.write("again.sql", &exact_script("1 h"));
    let from = |snapshot: &Value| snapshot["id"].as_str().expect("an id").to_owned();
    let run = |steps: &Steps, from: &str, more: &[&str]| {
        let all: Vec<&str> = ["run", "-d", "-p", "1", "-s", from].iter().chain(more).copied().collect();
        steps.cluster.weir(&[all.as_slice(), &[script.as_str()]].concat())
    };
    let refused = run(&steps, &from(&early), &[]);
    assert_eq!(refused.code, 23, "{}", refused.stderr);
    assert!(refused.stderr.starts_with("error[DUPLICATE_OUTPUT]"), "{}", refused.stderr);
    let planned = steps.cluster.weir(&["run", "--plan", "-p", "1", "-s", &from(&early), &script]);
    assert_eq!(planned.code, 23, "the plan says so too: {}", planned.stderr);

    steps.job = submit(&steps.cluster, &exact_script("1 h"), &["-p", "1", "-s", &from(&savepoint)]);
    steps.append_more();
    has_read(&steps.cluster, &steps.job, ROWS).await;
    let job = steps.job.clone();
    let rows = steps.rows.clone();
    drain(&steps.cluster, &job).await;
    assert_eq!(each_once(&read(&steps.cluster, "test/out")), expected(&rows));
    assert!(stopped_at < expected(&rows).len());

    // Another job was already restored from this savepoint and has written output.
    assert_eq!(run(&steps, &from(&savepoint), &[]).code, 23);
    let allowed = run(&steps, &from(&savepoint), &["--allow-duplicates"]);
    assert_eq!(allowed.code, 0, "{}", allowed.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_job_leaves_no_undecided_transactions() {
    let mut steps = Steps::start("1 h").await;
    steps.cluster.weir_json(&["savepoint", &steps.job]);
    let committed = steps.commits("savepoint").await;
    // Give the job output that no snapshot covers.
    steps.append_more();
    has_read(&steps.cluster, &steps.job, 2 * ROWS).await;
    steps.cluster.weir_json(&["cancel", &steps.job]);
    job_in_state(&steps.cluster, &steps.job, JobState::Cancelled).await;
    nothing_undecided(&steps.cluster, "test/out");
    assert_eq!(steps.check("cancelled"), committed);
}
