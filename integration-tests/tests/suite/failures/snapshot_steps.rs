//! Kills the JobManager between each pair of steps of a snapshot. Nothing may be lost, duplicated or leaked, the
//! requester must learn the outcome, and the job must keep running.

use std::process::Child;

use serde_json::{Value, json};
use weir_integration_tests::cluster::{Cluster, DEADLINE};
use weir_integration_tests::jobs::job_in_state;
use weir_integration_tests::oracle::{fold, tumble};
use weir_proto::pb::client::v1::JobState;

use crate::support::usage::{self, LOOK_INTERVAL, listed_as, stable_usage};
use crate::support::{
    append, covering, ends_exactly, goes_on, half_taken, has_read, read, readings, runs_after, submit, totals_script,
};

/// The number of initial rows, and of rows added by each step.
const ROWS: u64 = 1_000;

/// A job over two TaskManagers, its input so far, and the JobManager that ends at fail points.
struct Steps {
    cluster: Cluster,
    job: String,
    rows: Vec<Value>,
    /// The running attempt, which a JobManager crash does not change.
    attempt: u32,
}

impl Steps {
    async fn start() -> Self {
        let cluster = usage::cluster(2, 1);
        let rows = readings(0, ROWS);
        append(&cluster, "test/in", &rows);
        let job = submit(&cluster, &totals_script("1 h"), &["-p", "2"]);
        has_read(&cluster, &job, ROWS).await;
        Self { cluster, job, rows, attempt: 1 }
    }

    /// Waits until the restarted JobManager has adopted the running attempt.
    async fn goes_on(&self) {
        goes_on(&self.cluster, &self.job, self.attempt).await;
    }

    /// Restarts the JobManager with the fail point `step` armed. Returns the file that is written when it is reached.
    async fn arm(&mut self, step: &str) -> String {
        let proof = self.cluster.path(step);
        self.cluster.terminate("jobmanager");
        self.cluster.restart_with("jobmanager", &[("WEIR_FAIL_POINT", format!("{step}={proof}"))]);
        self.goes_on().await;
        let more = readings(self.rows.len() as u64, ROWS);
        append(&self.cluster, "test/in", &more);
        self.rows.extend(more);
        proof
    }

    /// Waits until the JobManager exits at the fail point, and restarts it without one. Kills the client `asked` first,
    /// so that it does not retry.
    fn killed_at(&mut self, step: &str, proof: &str, asked: &mut Child) {
        self.cluster.ended("jobmanager");
        let _ended = asked.kill();
        assert_eq!(std::fs::read_to_string(proof).expect(step), step, "it was reached");
        self.cluster.restart("jobmanager");
    }

    /// Waits until the snapshot with this request id has ended, and returns it.
    async fn outcome(&self, request: &str) -> Value {
        // Repeating the request waits for the snapshot to end. The catalogue then has the outcome.
        let again = self.cluster.weir(&["savepoint", &self.job, "--request-id", request]);
        let all = self.cluster.weir_json(&["snapshots", "list", "--savepoints", "-n", "1"]);
        let snapshot = all[0].clone();
        assert_eq!(again.code == 0, snapshot["state"] == "COMPLETED", "{}: {snapshot:#}", again.stderr);
        snapshot
    }

    /// Waits until quota usage matches storage, and the store holds nothing of a failed snapshot.
    async fn leaks_nothing(&self, step: &str, snapshot: &Value) {
        self.goes_on().await;
        stable_usage(&self.cluster).await;
        let id = snapshot["id"].as_str().expect("an id");
        let clean = async {
            while self.is_garbage(id) || (snapshot["state"] == "FAILED" && self.is_in_a_group(id)) {
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
        };
        let clean = tokio::time::timeout(DEADLINE, clean).await;
        assert!(clean.is_ok(), "{step}: a file, a group checkpoint or a pin of {id} is left");
    }

    /// Returns whether garbage collection finds files or pins of this snapshot.
    fn is_garbage(&self, snapshot: &str) -> bool {
        let garbage = self.cluster.weir_json(&["snapshots", "gc", "--dry-run", "--older-than", "0s"]);
        let mut found = garbage.as_array().expect("a list").iter();
        found.any(|found| found["name"].as_str().expect("a name").contains(snapshot))
    }

    /// Whether a reader group keeps a checkpoint of this name, or waits for one.
    fn is_in_a_group(&self, snapshot: &str) -> bool {
        let groups = self.cluster.weir_json(&["group", "list"]);
        let mut names = groups.as_array().expect("a list").iter().map(|group| group["name"].as_str().expect("a name"));
        names.any(|name| {
            let group = self.cluster.weir_json(&["group", "describe", name]);
            let mut checkpoints = group["checkpoints"].as_array().expect("a list").iter();
            checkpoints.any(|checkpoint| {
                let state = checkpoint["state"].as_str().expect("a state").to_ascii_uppercase();
                checkpoint["id"] == snapshot && ["OUTSTANDING", "COMPLETED"].contains(&&*state)
            })
        })
    }

    /// Checks that the job's final output equals the batch result.
    async fn ends_exactly(self) {
        ends_exactly(&self.cluster, &self.job, &self.rows).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn savepoint_completes_or_fails_after_a_jobmanager_kill_at_any_step() {
    let mut steps = Steps::start().await;
    for (step, state) in [
        ("snapshot.reserved", "FAILED"),
        ("snapshot.groups", "FAILED"),
        ("snapshot.barriers", "FAILED"),
        ("snapshot.acknowledged", "FAILED"),
        ("snapshot.published", "COMPLETED"),
        ("snapshot.completed", "COMPLETED"),
        ("snapshot.kept", "COMPLETED"),
    ] {
        let proof = steps.arm(step).await;
        let mut asked = steps.cluster.weir_in_background(&["savepoint", &steps.job, "--request-id", step]);
        steps.killed_at(step, &proof, &mut asked);
        asked.wait().expect("a child");
        let snapshot = steps.outcome(step).await;
        assert_eq!(snapshot["state"], state, "{step}: {snapshot:#}");
        if state == "FAILED" {
            let why = "the JobManager stopped while the snapshot was in flight";
            assert_eq!(snapshot["failure"]["message"], why, "{step}");
        }
        steps.leaks_nothing(step, &snapshot).await;
    }
    steps.ends_exactly().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jobmanager_killed_between_any_two_steps_of_an_abort_ends_it() {
    let mut steps = Steps::start().await;
    for (step, code) in [("snapshot.marked", "UNAVAILABLE"), ("snapshot.aborted", "CANCELLED")] {
        let proof = steps.arm(step).await;
        // With rows still on their way to the frozen TaskManager, the other source could be backpressured and take no barrier.
        covering(&steps.cluster, &steps.job, steps.rows.len()).await;
        steps.cluster.freeze("tm-2");
        let mut asked = steps.cluster.weir_in_background(&["savepoint", &steps.job, "--request-id", step]);
        // An abort marker is only needed once a subtask has started writing.
        half_taken(&steps.cluster, &steps.job).await;
        let snapshot = listed_as(&steps.cluster, "IN_PROGRESS").await;
        let id = snapshot["id"].as_str().expect("an id");
        // If the JobManager exits before it replies, the client retries for longer than the exchange may be frozen.
        let mut cancellation = steps.cluster.weir_in_background(&["snapshots", "cancel", id]);
        while cancellation.try_wait().expect("a child").is_none() {
            if std::path::Path::new(&proof).exists() {
                let _ended = cancellation.kill();
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        steps.cluster.thaw("tm-2");
        steps.killed_at(step, &proof, &mut asked);
        asked.wait().expect("a child");
        let snapshot = steps.outcome(step).await;
        assert_eq!((&snapshot["id"], &snapshot["failure"]["code"]), (&json!(id), &json!(code)), "{step}");
        steps.leaks_nothing(step, &snapshot).await;
    }
    steps.ends_exactly().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobmanager_kill_before_publishing_aborts_a_stop_and_the_job_continues() {
    let mut steps = Steps::start().await;
    for step in ["snapshot.reserved", "snapshot.groups", "snapshot.barriers", "snapshot.acknowledged"] {
        let proof = steps.arm(step).await;
        let stop = ["stop", &steps.job.clone(), "--request-id", step];
        let mut asked = steps.cluster.weir_in_background(&stop);
        steps.killed_at(step, &proof, &mut asked);
        asked.wait().expect("a child");
        let again = steps.cluster.weir(&stop);
        assert_eq!(again.code, 17, "{step}: {}", again.stderr);
        // Read the catalogue, because repeating the request would retry the stop.
        let snapshot = steps.cluster.weir_json(&["snapshots", "list", "--savepoints", "-n", "1"])[0].clone();
        assert_eq!(snapshot["state"], "FAILED", "{step}: {snapshot:#}");
        steps.leaks_nothing(step, &snapshot).await;
        // Sources that paused at the barrier resume reading.
        let rows = steps.rows.len() as u64;
        has_read(&steps.cluster, &steps.job, rows).await;
    }
    steps.ends_exactly().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_that_is_asked_for_again_after_its_jobmanager_was_killed_finds_its_savepoint() {
    for (step, state) in [("snapshot.published", JobState::Stopped), ("snapshot.completed", JobState::Stopped)] {
        let mut steps = Steps::start().await;
        let proof = steps.arm(step).await;
        has_read(&steps.cluster, &steps.job, 1).await;
        let stop = ["stop", &steps.job.clone(), "--request-id", "mine"];
        let mut asked = steps.cluster.weir_in_background(&stop);
        steps.killed_at(step, &proof, &mut asked);
        asked.wait().expect("a child");
        let found = steps.cluster.weir_json(&stop);
        assert_eq!(found["state"], "COMPLETED", "{step}: {found:#}");
        job_in_state(&steps.cluster, &steps.job, state).await;
        let again = steps.cluster.weir_json(&stop);
        assert_eq!((&again["id"], &again["directory"]), (&found["id"], &found["directory"]), "{step}");
        stable_usage(&steps.cluster).await;
        let restored = ["-p", "1", "-s", found["directory"].as_str().expect("a directory")];
        steps.job = submit(&steps.cluster, &totals_script("1 h"), &restored);
        steps.ends_exactly().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_that_cannot_be_written_keeps_a_recovered_snapshot_from_being_aborted() {
    let mut steps = Steps::start().await;
    let parent = steps.cluster.path("mine");
    steps.cluster.freeze("tm-2");
    let mut asked = steps.cluster.weir_in_background(&["savepoint", &steps.job, &parent, "--request-id", "mine"]);
    let snapshot = listed_as(&steps.cluster, "IN_PROGRESS").await;
    steps.cluster.kill("jobmanager");
    let _ended = asked.kill();
    asked.wait().expect("a child");
    // Make the savepoint's directory unreadable and unwritable.
    for name in ["tm-1", "tm-2"] {
        steps.cluster.kill(name);
    }
    let _not_there_yet = std::fs::remove_dir_all(&parent);
    std::fs::write(&parent, "a file").expect("a writable directory");
    steps.cluster.restart("jobmanager");
    let unknown = "could not determine whether a snapshot left by an earlier JobManager is complete";
    usage::logged(&steps.cluster, &["jobmanager"], unknown).await;
    let waiting = listed_as(&steps.cluster, "IN_PROGRESS").await;
    assert_eq!(waiting["id"], snapshot["id"]);
    std::fs::remove_file(&parent).expect("a removable file");
    let failed = listed_as(&steps.cluster, "FAILED").await;
    assert_eq!((&failed["id"], &failed["failure"]["code"]), (&snapshot["id"], &json!("UNAVAILABLE")));
    for name in ["tm-1", "tm-2"] {
        steps.cluster.restart(name);
    }
    // The subtasks of the killed TaskManagers have restarted.
    steps.attempt = runs_after(&steps.cluster, &steps.job, 1).await;
    steps.leaks_nothing("marker", &failed).await;
    steps.ends_exactly().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_job_runs_its_stored_graph_and_is_not_planned_again() {
    let mut cluster = Cluster::start(0, 1);
    let rows = readings(0, 2 * ROWS);
    append(&cluster, "test/in", &rows[..ROWS as usize]);
    // If the job were replanned, it would read up to the stream's new end.
    let bounded = "'stream' = 'test/in', 'scan.bounded.mode' = 'latest'";
    let job = submit(&cluster, &totals_script("1 h").replace("'stream' = 'test/in'", bounded), &["-p", "1"]);
    let planned = cluster.weir_json(&["job", "show", &job])["plan"].clone();
    cluster.kill("jobmanager");
    append(&cluster, "test/in", &rows[ROWS as usize..]);
    cluster.restart("jobmanager");
    assert_eq!(cluster.weir_json(&["job", "show", &job])["plan"], planned);
    cluster.add_task_manager("tm-1", 1);
    job_in_state(&cluster, &job, JobState::Finished).await;
    assert_eq!(cluster.weir_json(&["job", "show", &job])["rows_in"], ROWS);
    let written = read(&cluster, "test/out");
    let expected = tumble(&rows[..ROWS as usize], "sensor", "at", "reading", 1000);
    assert_eq!((written.len(), fold(&written, "sensor")), (expected.len(), expected));
}
