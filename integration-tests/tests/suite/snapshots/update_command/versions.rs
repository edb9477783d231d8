//! Tests the history of a job's versions, rollbacks, and the update of a job that keeps restarting.

use weir_integration_tests::jobs::job_until;

use super::{MAXIMA, SUMS, UpdatedJob, script};
use crate::support::runs_after;

impl UpdatedJob {
    /// Returns the number and the cause of each version, newest first.
    fn history(&self) -> Vec<String> {
        let versions = self.cluster.weir_json(&["job", "history", &self.id]);
        let versions = versions.as_array().expect("a list").iter();
        versions
            .map(|version| format!("{} {}", version["number"], version["cause"].as_str().expect("a cause")))
            .collect()
    }

    pub(super) fn roll_back(&self) {
        assert_eq!(self.cluster.weir_json(&["update", &self.id, "--rollback"])["state"], "COMPLETED");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_corrects_an_updating_sink_and_repeats_no_appended_row() {
    let with_copies = |inserts: &str, column: &str| {
        format!(
            "CREATE TABLE copies WITH ('stream' = 'test/copies') LIKE appended;
             {inserts} INSERT INTO copies SELECT k, {column} FROM input;"
        )
    };
    let first = with_copies(SUMS, "v");
    let mut job = UpdatedJob::start(&first, &[(1, 1), (1, 2)]).await;
    assert!(job.cluster.weir(&["update", &job.id, "--rollback"]).stderr.contains("has no previous version"));
    job.update(&with_copies(MAXIMA, "-v"));
    job.append(&[(2, 4)]);
    assert_eq!(job.new_output().await, ["+1=2", "+2=4", "-1=3"]);

    job.cluster.kill("jobmanager");
    job.cluster.restart("jobmanager");
    job.roll_back();
    job.append(&[(2, 5)]);
    assert_eq!(job.new_output().await, ["+1=3", "+2=9", "-1=2", "-2=4"]);
    let copies = job.committed("test/copies").await;
    let mut copies: Vec<_> = copies.iter().filter_map(|row| row["v"].as_i64()).collect();
    copies.sort_unstable();
    assert_eq!(copies, [-4, 1, 2, 5]);
    assert_eq!(job.history(), ["3 rollback", "2 update", "1 submission"]);
    assert_eq!(job.cluster.weir(&["job", "script", &job.id]).stdout.trim(), script(&first).trim());
    assert!(job.cluster.weir(&["job", "script", &job.id, "2"]).stdout.contains(MAXIMA));

    // A successor inherits the history, and can return to the plan of its predecessor.
    job.cluster.weir_json(&["suspend", &job.id]);
    let successor = job.cluster.weir_json(&["resume", &job.id, &job.file(&with_copies(SUMS, "v + 1"))]);
    successor["id"].as_str().expect("an id").clone_into(&mut job.id);
    job.roll_back();
    assert_eq!(job.history()[..3], ["5 rollback", "4 resume", "3 rollback"]);
    assert_eq!(job.committed("test/copies").await.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_returns_is_read_from_where_the_job_first_started_it() {
    let latest = "CREATE TABLE more WITH ('stream' = 'test/more', 'scan.startup.mode' = 'latest') LIKE input;";
    let both = SUMS.replace("FROM input", "FROM (SELECT k, v FROM input UNION ALL SELECT k, v FROM more)");
    let mut job = UpdatedJob::start_with(&format!("{latest} {both}"), &["test/more"], &[(1, 1)]).await;
    job.append_to("test/more", &[(1, 10)]);
    assert_eq!(job.new_output().await, ["+1=11", "-1=1"]);
    job.update(SUMS);
    job.rows_appended -= 1;
    assert_eq!(job.new_output().await, ["+1=1", "-1=11"]);
    job.append_to("test/more", &[(1, 100)]);
    job.rows_appended += 1;
    job.roll_back();
    assert_eq!(job.new_output().await, ["+1=111", "-1=1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_needs_only_the_input_since_the_update() {
    let first = format!(
        "CREATE TABLE copies WITH ('stream' = 'test/copies') LIKE appended; {SUMS} INSERT INTO copies SELECT k, v FROM input;"
    );
    let mut job = UpdatedJob::start(&first, &[(1, 1), (2, 2)]).await;
    job.cluster.weir_json(&["stream", "truncate", "test/in", "--before", "0=2", "--force"]);
    job.update(&first.replace("GROUP BY", "WHERE k <> 1 GROUP BY"));
    job.append(&[(1, 3)]);
    assert_eq!(job.new_output().await, ["-1=1"]);
    job.roll_back();
    assert_eq!(job.new_output().await, ["+1=4"]);

    // The state continues from the savepoint, and the removed statement from the later switch.
    job.update(&SUMS.replace("GROUP BY", "WHERE k <> 2 GROUP BY"));
    job.append(&[(2, 4)]);
    assert_eq!(job.new_output().await, ["-2=2"]);
    job.roll_back();
    assert_eq!(job.new_output().await, ["+2=6"]);
    job.append(&[(2, 5)]);
    let copies: Vec<_> = job.committed("test/copies").await.iter().filter_map(|row| row["v"].as_i64()).collect();
    assert_eq!(copies, [1, 2, 3, 4, 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_only_sink_receives_each_row_of_a_returning_source_once() {
    let copy = |from: &str| {
        format!(
            "CREATE TABLE other WITH ('stream' = 'test/other') LIKE input; INSERT INTO appended SELECT i.k, i.v FROM {from};"
        )
    };
    let mut job = UpdatedJob::start(&copy("input i"), &[(1, 1)]).await;
    job.cluster.weir_json(&["stream", "create", "test/other", "--partitions", "1"]);
    job.assert_rejects(&copy("input i JOIN other o ON i.k = o.k"), "join table input with different tables");
    job.update(&copy("other i"));
    job.append(&[(1, 2)]);
    job.roll_back();
    assert_eq!(job.new_output().await, ["+1=2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_keeps_restarting_is_updated_from_its_newest_snapshot() {
    let mut job = UpdatedJob::start(SUMS, &[(1, 1), (1, 2)]).await;
    job.append(&[(2, 5)]);
    let mut attempt = 0;
    for failures in 1..=3 {
        if failures > 1 {
            job.cluster.restart("tm-1");
        }
        attempt = runs_after(&job.cluster, &job.id, attempt).await;
        job.cluster.kill("tm-1");
        job_until(&job.cluster, &job.id, "failed", |detail| detail.failures_total >= failures).await;
    }
    let tenfold = job.file(&SUMS.replace("SUM(v)", "SUM(v) * 10"));
    for number in [1, 2] {
        job.cluster.weir_json(&["update", &job.id, &tenfold, "-d"]);
        job.update_reaches("SWITCHING").await;
        if number == 1 {
            job.cluster.weir_json(&["update", &job.id, "--cancel"]);
            assert_eq!(job.history(), ["1 submission"]);
        }
    }
    job.cluster.kill("jobmanager");
    job.cluster.restart("jobmanager");
    job.cluster.restart("tm-1");
    job.update_reaches("COMPLETED").await;
    assert_eq!(job.new_output().await, ["+1=30", "+2=50", "-1=3"]);
    assert_eq!(job.history(), ["2 update", "1 submission"]);
}
