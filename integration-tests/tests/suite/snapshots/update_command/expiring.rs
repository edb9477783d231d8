//! Tests the edits from now on that correct and fill tables from state with a TTL.

use std::collections::BTreeSet;

use weir_integration_tests::polling::Polling;

use super::*;

const TABLES: &str = "
    CREATE TABLE copies WITH ('stream' = 'test/copies') LIKE changes;
    CREATE TABLE upserts (k BIGINT, v BIGINT, PRIMARY KEY (v) NOT ENFORCED)
      WITH ('connector' = 'stream-store', 'stream' = 'test/out', 'changelog.mode' = 'upsert');";

fn with_ttl(ttl: &str, inserts: &str) -> String {
    format!("SET 'table.exec.state.ttl' = '{ttl}'; {TABLES} {inserts}")
}

fn least(sink: &str, limit: u32) -> String {
    format!(
        "INSERT INTO {sink} SELECT k, v
         FROM (SELECT k, v, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v) AS n FROM input) WHERE n <= {limit};"
    )
}

impl UpdatedJob {
    /// Starts a job whose state of the values 10, 20 and 30 has expired, and that keeps the values 100, 110 and 120 for a day.
    async fn after_expiry(inserts: &str) -> Self {
        let mut job = Self::start(&with_ttl("1 s", inserts), &[(1, 10), (1, 20), (1, 30)]).await;
        let polling = Polling::start();
        while job.cluster.weir_json(&["checkpoint", &job.id])["rows"] != 0 {
            assert!(polling.retry_async().await, "the state does not expire");
        }
        job.update(&with_ttl("1 d", inserts));
        job.append(&[(1, 100), (1, 110), (1, 120)]);
        job.new_output().await;
        job
    }

    fn update_from_now(&self, inserts: &str) -> Vec<String> {
        self.update_with(&with_ttl("1 d", inserts), &["--from-now"])
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_top_n_corrects_and_fills_changelogs_with_its_unexpired_rows() {
    let mut job = UpdatedJob::after_expiry(&least("changes", 3)).await;
    assert_eq!(job.update_from_now(&least("changes", 2)), ["kept", "migrated", "partial"]);
    assert_eq!(job.new_output().await, ["-1=120"]);

    job.update_from_now(&(least("changes", 2) + &least("copies", 2)));
    job.append(&[(1, 50)]);
    assert_eq!(job.new_output().await, ["+1=50", "-1=110"]);
    let copies = job.committed("test/copies").await;
    let values = |side: &str| copies.iter().filter_map(|record| record[side]["v"].as_i64()).collect::<BTreeSet<_>>();
    assert_eq!([values("after"), values("before")], [[50, 100, 110].into(), [110].into()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lower_limit_deletes_upserts_without_reviving_or_losing_expired_rows() {
    let mut job = UpdatedJob::after_expiry(&least("upserts", 3)).await;
    assert_eq!(job.update_from_now(&least("upserts", 2)), ["kept", "migrated", "rebuilt", "partial"]);
    job.append(&[(1, 50)]);
    covering(&job.cluster, &job.id, job.rows_appended).await;
    // The query needs a slot of the job.
    job.cluster.weir_json(&["stop", &job.id]);
    let query = format!("{TABLES} SELECT v FROM upserts /*+ OPTIONS('scan.bounded.mode' = 'latest') */ ORDER BY v;");
    let table = job.cluster.weir(&["sql", "-e", &script(&query)]).stdout;
    let values: Vec<i64> = table.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    assert_eq!(values, [10, 20, 30, 50, 100], "{table}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changelog_is_not_corrected_with_ranks_that_an_expiry_may_have_changed() {
    let places = |limit| with_ttl("1 d", &least("changes", limit).replacen("k, v", "n, v", 1));
    let job = UpdatedJob::start(&places(3), &[(1, 1)]).await;
    let rejected = job.cluster.weir(&["update", &job.id, &job.file(&places(2)), "--from-now"]).stderr;
    assert!(rejected.contains("would retract rows that it has never written"), "{rejected}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_aggregation_corrects_only_its_unexpired_groups() {
    let counts =
        |factor: u32| format!("INSERT INTO changes SELECT v, {factor} * COUNT(DISTINCT k) FROM input GROUP BY v;");
    let mut job = UpdatedJob::after_expiry(&counts(2)).await;
    assert_eq!(job.update_from_now(&counts(3)), ["kept", "kept", "partial"]);
    assert_eq!(job.new_output().await, ["+100=3", "+110=3", "+120=3", "-100=2", "-110=2", "-120=2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn totals_after_a_rebuilt_join_keep_its_expired_rows_or_the_update_is_rejected() {
    let totals = |least: u32| {
        format!(
            "CREATE TABLE other WITH ('stream' = 'test/other') LIKE input;
             CREATE VIEW sums AS SELECT k, SUM(v) AS v FROM other GROUP BY k HAVING COUNT(*) > {least};
             INSERT INTO changes SELECT v, SUM(k) FROM (
               SELECT /*+ STATE_TTL('a' = '1 ms') */ a.k, b.v FROM input a JOIN sums b ON a.k = b.k) GROUP BY v;"
        )
    };
    for has_input in [true, false] {
        let mut job = UpdatedJob::start_with(&totals(0), &["test/other"], &[(7, 0)]).await;
        job.append_to("test/other", &[(1, 4), (1, 5), (2, 3)]);
        job.new_output().await;
        job.append(&[(1, 0), (2, 0)]);
        assert_eq!(job.new_output().await, ["+3=2", "+9=1"]);
        if has_input {
            job.update_with(&totals(1), &["--from-now"]);
            assert_eq!(job.new_output().await, ["-3=2"]);
        } else {
            job.cluster.weir_json(&["stream", "truncate", "test/in", "--before", "0=3", "--force"]);
            let rejected = job.cluster.weir(&["update", &job.id, &job.file(&totals(1)), "--from-now"]).stderr;
            assert!(rejected.contains("would lose the results of the rows that have expired"), "{rejected}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_before_an_inner_join_retracts_the_results_of_the_rows_that_it_removes() {
    let pairs = |filter: &str, factor: u32| {
        format!("INSERT INTO changes SELECT a.v, {factor} * b.v FROM input a JOIN input b ON a.k = b.k {filter};")
    };
    let mut job = UpdatedJob::start(&with_ttl("1 d", &pairs("", 2)), &[(1, 1), (1, 2)]).await;
    job.update_from_now(&pairs("WHERE a.v <> 2", 2));
    assert_eq!(job.new_output().await, ["-2=2", "-2=4"]);
    job.update_from_now(&pairs("WHERE a.v <> 2", 10));
    assert_eq!(job.new_output().await, ["+1=10", "+1=20", "-1=2", "-1=4"]);
}
