//! Tests that an append-only sink counts every row once when an update changes the windows before it.

use super::*;

/// Counts the rows of each window. The key of a result is the start of its window in seconds.
fn counts(seconds: u32) -> String {
    format!(
        "INSERT INTO appended SELECT 60 * MINUTE(window_start) + SECOND(window_start), COUNT(*)
         FROM TABLE(TUMBLE(TABLE input, DESCRIPTOR(t), INTERVAL '{seconds}' SECOND)) GROUP BY window_start, window_end;"
    )
}

fn rows(seconds: std::ops::Range<i64>) -> Vec<(i64, i64)> {
    seconds.map(|second| (1, second)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_change_at_a_common_boundary_without_past_input() {
    let mut job = UpdatedJob::start(&counts(60), &rows(0..106)).await;
    job.cluster.weir_json(&["stream", "truncate", "test/in", "--before", "0=106", "--force"]);
    for (edited, reason) in [
        ("INSERT INTO appended SELECT k, v FROM input;".to_owned(), "would lose the rows that"),
        (counts(10).replace("GROUP BY", "GROUP BY k,"), "would lose the rows that"),
        (counts(60).replace("SECOND))", "SECOND, INTERVAL '5' SECOND))"), "never end at the same time"),
    ] {
        let ran = job.cluster.weir(&["update", &job.id, &job.file(&edited), "--from-now"]);
        assert!(ran.code != 0 && ran.stderr.contains(reason), "{}{}", ran.stdout, ran.stderr);
    }
    assert_eq!(job.update(&counts(10)), ["kept", "migrated", "continued"]);
    let status = job.cluster.weir(&["update", &job.id, "--status"]).stderr;
    assert!(status.contains("previous windows up to 1970-01-01 00:02:00"), "{status}");

    // A restore of the same script must not take the stored minute for a window of ten seconds.
    let savepoint = job.cluster.weir_json(&["stop", &job.id])["id"].take();
    job.id = submit(&job.cluster, &script(&counts(10)), &["-p", "2", "-s", savepoint.as_str().expect("an id")]);
    job.assert_rejects(&counts(10).replace("COUNT(*)", "COUNT(*) / 10"), "apply to the old windows before the cut too");
    job.append(&rows(106..145));
    assert_eq!(job.new_output().await, ["+120=10", "+130=10", "+60=60"]);

    job.update(&counts(60));
    job.append(&rows(145..241));
    assert_eq!(job.new_output().await, ["+140=10", "+150=10", "+160=10", "+170=10", "+180=60"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_that_changes_the_timing_of_a_shared_window_join_cannot_be_added_or_removed() {
    let side = "(SELECT * FROM TABLE(TUMBLE(TABLE input, DESCRIPTOR(t), INTERVAL '10' SECOND)))";
    let version = |keyed_insert: &str| {
        format!(
            "CREATE VIEW pairs AS SELECT a.k, b.v FROM {side} a JOIN {side} b
               ON a.k = b.k AND a.window_start = b.window_start AND a.window_end = b.window_end;
             CREATE TABLE latest (k BIGINT, v BIGINT, PRIMARY KEY (k) NOT ENFORCED)
               WITH ('connector' = 'stream-store', 'stream' = 'test/latest', 'changelog.mode' = 'upsert');
             EXECUTE STATEMENT SET BEGIN INSERT INTO appended SELECT * FROM pairs; {keyed_insert} END;"
        )
    };
    let on_arrival = version("");
    let at_window_end = version("INSERT INTO latest SELECT * FROM pairs;");
    for (old, new, released) in [(&on_arrival, &at_window_end, "+2=25"), (&at_window_end, &on_arrival, "+1=11")] {
        let mut job = UpdatedJob::start(old, &[(1, 11)]).await;
        job.assert_rejects(new, "Sink(appended) would miss or repeat rows");
        job.append(&[(2, 25)]);
        assert_eq!(job.new_output().await, [released]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_windows_of_a_running_top_n_gain_and_lose_their_sort_without_losing_rows() {
    let version = |mode: &str| {
        format!(
            "SET 'table.exec.sink.upsert-materialize' = '{mode}';
             CREATE TABLE latest (k BIGINT, v BIGINT, PRIMARY KEY (k) NOT ENFORCED) WITH ('connector' = 'stream-store',
               'stream' = 'test/out', 'changelog.mode' = 'upsert', 'sink.delivery-guarantee' = 'exactly-once');
             INSERT INTO latest SELECT k, v FROM (
               SELECT *, ROW_NUMBER() OVER (PARTITION BY window_start, window_end, k ORDER BY v DESC) AS place
               FROM TABLE(TUMBLE(TABLE input, DESCRIPTOR(t), INTERVAL '10' SECOND))) WHERE place = 1;"
        )
    };
    let mut job = UpdatedJob::start(&version("NONE"), &[(1, 5), (1, 15), (1, 11)]).await;
    assert!(!job.update(&version("AUTO")).contains(&"rebuilt".to_owned()));
    job.append(&(2..=39).map(|window| (1, window * 10)).collect::<Vec<_>>());
    job.committed("test/out").await;
    assert!(!job.update(&version("NONE")).contains(&"rebuilt".to_owned()));
    job.append(&[(1, 400)]);
    let values: Vec<i64> = job.committed("test/out").await.iter().filter_map(|record| record["v"].as_i64()).collect();
    assert_eq!(values, [5, 15].into_iter().chain((2..40).map(|window| window * 10)).collect::<Vec<_>>());
}
