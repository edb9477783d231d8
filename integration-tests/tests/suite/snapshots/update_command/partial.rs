//! Tests the edits that apply only to new rows, and the expiry of an update's savepoint.

use weir_integration_tests::polling::Polling;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn new_calls_and_filters_apply_from_now_on_beside_the_old_totals() {
    let mut job = UpdatedJob::start(SUMS, &[(1, 1), (1, 8), (2, 5)]).await;
    job.cluster.weir_json(&["stream", "truncate", "test/in", "--before", "0=3", "--force"]);
    let regrouped = job.file("INSERT INTO changes SELECT v, SUM(k) FROM input GROUP BY v;");
    let rejected = job.cluster.weir(&["update", &job.id, &regrouped]).stderr;
    assert!(rejected.contains("weir run -s") && !rejected.contains("--from-now"), "{rejected}");
    assert!(job.cluster.weir(&["update", &job.id, &regrouped, "--from-now"]).stderr.contains("would lose its results"));

    let extended = "INSERT INTO changes
        SELECT k, 10000 * COUNT(DISTINCT v) + 1000 * COALESCE(MAX(v), 0) + 100 * COALESCE(AVG(v), 0) + SUM(v)
        FROM input WHERE v <> 8 GROUP BY k;";
    assert_eq!(job.update_with(extended, &["--from-now"]), ["kept", "partial", "corrected"]);
    job.append(&[(1, 8), (1, 2)]);
    assert_eq!(job.new_output().await, ["+1=12211", "-1=9"]);

    assert_eq!(job.update(extended), ["kept", "kept", "kept"]);
    let history = job.cluster.weir_json(&["update", &job.id, "--status"])["warnings"].to_string();
    assert!(
        history.contains("partial from update 1 (") && history.contains("MAX(v) covers new rows only"),
        "{history}"
    );
    let versions = job.cluster.weir(&["job", "history", &job.id]).stdout;
    assert!(versions.contains("MAX(v) covers new rows only (column v)"), "{versions}");
}

#[tokio::test(flavor = "multi_thread")]
async fn totals_outlast_a_new_union_operand_and_another_stream() {
    let mut job = UpdatedJob::start(SUMS, &[(1, 1), (1, 8)]).await;
    job.cluster.weir_json(&["stream", "truncate", "test/in", "--before", "0=2", "--force"]);
    for (stream, value, from, changes, rows_read) in [
        ("extra", 10, "(SELECT k, v FROM input UNION ALL SELECT k, v FROM extra)", ["+1=19", "-1=9"], 3),
        ("moved", 100, "moved", ["+1=119", "-1=19"], 1),
    ] {
        let name = format!("test/{stream}");
        job.cluster.weir_json(&["stream", "create", &name, "--partitions", "1"]);
        let row = job.cluster.write("row.jsonl", &json!({ "k": 1, "v": value }).to_string());
        job.cluster.weir_json(&["stream", "append", &name, &row]);
        let edited =
            format!("CREATE TABLE {stream} WITH ('stream' = '{name}') LIKE input; {}", SUMS.replace("input", from));
        assert!(job.update_with(&edited, &["--from-now"]).contains(&"partial".to_owned()));
        job.rows_appended = rows_read;
        assert_eq!(job.new_output().await, changes);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_of_a_new_union_operand_reaches_an_append_only_sink() {
    let distinct = |from: &str| format!("INSERT INTO appended SELECT DISTINCT k, v FROM {from};");
    let mut job = UpdatedJob::start_with(&distinct("input"), &["test/extra"], &[(1, 1)]).await;
    job.append_to("test/extra", &[(1, 1), (2, 2)]);
    let edited = "CREATE TABLE extra WITH ('stream' = 'test/extra') LIKE input;".to_owned()
        + &distinct("(SELECT k, v FROM input UNION ALL SELECT k, v FROM extra)");
    job.assert_rejects(&edited, "would read the past rows of table extra without writing their results");
    job.assert_rejects(&edited, "--from-now");
    job.update_with(&edited, &["--from-now"]);
    assert_eq!(job.new_output().await, ["+2=2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_union_operand_that_replaces_another_or_returns_loses_no_rows() {
    let distinct = |other: &str| {
        format!(
            "CREATE TABLE {other} WITH ('stream' = 'test/{other}') LIKE input;
             INSERT INTO appended SELECT DISTINCT k, v FROM (SELECT k, v FROM input UNION ALL SELECT k, v FROM {other});"
        )
    };
    let mut job = UpdatedJob::start_with(&distinct("extra"), &["test/extra", "test/other"], &[(1, 1)]).await;
    job.append_to("test/extra", &[(2, 2)]);
    assert_eq!(job.new_output().await, ["+2=2"]);
    job.assert_rejects(&distinct("other"), "would read the past rows of table other without writing their results");

    job.update("INSERT INTO appended SELECT DISTINCT k, v FROM input;");
    job.append_to("test/extra", &[(1, 1), (3, 3)]);
    let rejected = job.cluster.weir(&["update", &job.id, "--rollback"]).stderr;
    assert!(rejected.contains("the past rows of table extra") && rejected.contains("--from-now"), "{rejected}");
    job.cluster.weir_json(&["update", &job.id, "--rollback", "--from-now"]);
    assert_eq!(job.new_output().await, ["+3=3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_begun_match_outlasts_other_conditions_of_its_pattern() {
    let matches = |low: i64, high: i64, distance: i64| {
        format!(
            "INSERT INTO appended SELECT k, v FROM input MATCH_RECOGNIZE (PARTITION BY k ORDER BY t
               MEASURES A.v * 100 + B.v AS v PATTERN (A B) DEFINE A AS A.v % 10 < {low}, B AS B.v % 10 > {high} AND B.v - A.v < {distance});"
        )
    };
    // The rows of key 0 advance the watermark. The keys 2 and 3 have begun a match, and key 4 has not.
    let rows = [(1, 1), (1, 6), (2, 12), (3, 12), (4, 14), (0, 15)];
    let mut job = UpdatedJob::start(&matches(3, 5, 9), &rows).await;
    job.assert_rejects(&matches(1, 7, 9), "--from-now");
    assert_eq!(job.update_with(&matches(1, 7, 9), &["--from-now"]), ["kept", "partial", "partial"]);
    job.append(&[(2, 16), (3, 18), (4, 18), (5, 20), (6, 21), (5, 28), (6, 28), (7, 30), (0, 35)]);
    assert_eq!(job.next_output().await, ["+3=1218", "+5=2028"]);

    job.update_with(&matches(1, 7, 20), &["--from-now"]);
    job.append(&[(7, 49), (0, 55)]);
    assert_eq!(job.next_output().await, ["+7=3049"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_waiting_rows_of_an_outer_interval_join_outlast_other_bounds() {
    // Even times are on the left, and odd ones on the right. The rows of key 0 advance the watermark.
    let join = |seconds: i64| {
        format!(
            "INSERT INTO appended SELECT l.k, l.v * 1000 + COALESCE(r.v, 0) FROM (SELECT * FROM input WHERE v % 2 = 0) l
             LEFT JOIN (SELECT * FROM input WHERE v % 2 = 1) r ON l.k = r.k AND r.t BETWEEN l.t AND l.t + INTERVAL '{seconds}' SECOND;"
        )
    };
    let mut job = UpdatedJob::start(&join(10), &[(1, 2), (2, 20), (3, 20), (4, 22), (4, 23), (0, 25)]).await;
    job.assert_rejects(&join(30), "--from-now");
    assert_eq!(job.update_with(&join(30), &["--from-now"]), ["kept", "partial", "partial"]);
    // Key 1 has already been written without a partner.
    job.append(&[(1, 27), (2, 45), (5, 60), (6, 70), (0, 73)]);
    assert_eq!(job.next_output().await, ["+2=20045", "+3=20000"]);

    job.update_with(&join(5), &["--from-now"]);
    job.append(&[(6, 75), (5, 77), (0, 99)]);
    assert_eq!(job.next_output().await, ["+5=60000", "+6=70075"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_declaration_of_a_counted_stream_is_rejected() {
    let job = UpdatedJob::start(SUMS, &[(1, 1), (1, 8)]).await;
    let union = "(SELECT k, v FROM input WHERE v >= 5 UNION ALL SELECT k, v FROM lesser WHERE v < 5)";
    let edited =
        format!("CREATE TABLE lesser WITH ('stream' = 'test/in') LIKE input; {}", SUMS.replace("input", union));
    let rejected = job.cluster.weir(&["update", &job.id, &job.file(&edited), "--from-now"]).stderr;
    assert!(rejected.contains("would include them twice"), "{rejected}");
}

#[tokio::test(flavor = "multi_thread")]
async fn open_windows_survive_another_watermark_delay_and_a_new_call() {
    let query = |delay: u32, call: &str| {
        format!(
            "CREATE TABLE late (k BIGINT, v BIGINT, t AS TO_TIMESTAMP_LTZ(v, 0), WATERMARK FOR t AS t - INTERVAL '{delay}' SECOND)
               WITH ('connector' = 'stream-store', 'stream' = 'test/in'); {}",
            windows("appended", call).replace("input", "late")
        )
    };
    let mut job = UpdatedJob::start(&query(1, "SUM(v)"), &[(1, 1), (1, 12)]).await;
    assert_eq!(job.update(&query(8, "SUM(v)")), ["kept", "partial", "kept"]);
    job.append(&[(1, 25)]);
    assert_eq!(job.new_output().await, [""; 0]);
    job.update_with(&query(8, "100 * COUNT(*) + SUM(v)"), &["--from-now"]);
    job.append(&[(1, 2), (1, 13), (1, 29)]);
    assert_eq!(job.new_output().await, ["+1=125"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_ttl_keeps_the_totals_and_only_an_expired_savepoint_is_deleted() {
    let with_ttl = |days: u32| format!("SET 'table.exec.state.ttl' = '{days} d'; {SUMS}");
    let mut job = UpdatedJob::start(&with_ttl(7), &[(1, 3)]).await;
    assert_eq!(job.update(&with_ttl(30)), ["kept", "partial", "kept"]);
    let savepoint = |job: &UpdatedJob| job.cluster.weir_json(&["update", &job.id, "--status"])["savepoint"].take();
    let young = savepoint(&job);
    assert_eq!(job.update_with(SUMS, &["--keep-savepoint", "1ms"]), ["kept", "partial", "kept"]);
    let own = job.cluster.weir_json(&["savepoint", &job.id])["id"].take();
    job.append(&[(1, 4)]);
    assert_eq!(job.new_output().await, ["+1=7", "-1=3"]);
    let polling = Polling::start();
    while !savepoint(&job).is_null() {
        assert!(polling.retry_async().await, "the savepoint does not expire");
    }
    let history = job.cluster.weir(&["job", "history", &job.id]).stdout;
    assert!(history.contains("of the previous version has expired, so a rollback"), "{history}");
    let listed = job.cluster.weir_json(&["snapshots", "list"]).to_string();
    assert!([young, own].iter().all(|id| listed.contains(id.as_str().expect("an id"))), "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_savepoint_releases_a_stream_that_the_job_no_longer_reads() {
    let cluster = Cluster::start(1, 2);
    for stream in ["test/in", "test/other"] {
        cluster.weir_json(&["stream", "create", stream, "--partitions", "1"]);
    }
    let id = submit(&cluster, &script(SUMS), &[]);
    let mut job = UpdatedJob { cluster, id, rows_appended: 0, records_seen: 0 };
    let moved =
        format!("CREATE TABLE other WITH ('stream' = 'test/other') LIKE input; {}", SUMS.replace("input", "other"));
    job.update_with(&moved, &["--keep-savepoint", "1ms"]);
    job.append(&[(1, 1)]);
    let polling = Polling::start();
    loop {
        let ran = job.cluster.weir(&["stream", "truncate", "test/in", "--before", "0=1"]);
        if ran.code == 0 {
            break;
        }
        assert!(polling.retry_async().await, "{}", ran.stderr);
    }
}
