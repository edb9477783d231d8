//! Tests the change of windows at a cut for aggregations that have a group per window: those of updating input, and
//! user-defined ones.

use std::ops::Range;

use weir_testkit::functions::has_python;

use super::*;

const MINUTES: &str = "TUMBLE(TABLE edits, DESCRIPTOR(t), INTERVAL '60' SECOND)";
const TENS: &str = "TUMBLE(TABLE edits, DESCRIPTOR(t), INTERVAL '10' SECOND)";
const HOPPING: &str = "HOP(TABLE edits, DESCRIPTOR(t), INTERVAL '10' SECOND, INTERVAL '20' SECOND)";
const CUMULATING: &str = "CUMULATE(TABLE edits, DESCRIPTOR(t), INTERVAL '10' SECOND, INTERVAL '30' SECOND)";

const TOTAL: &str = "
class total:
    def create_accumulator(self):
        return [0]
    def accumulate(self, acc, n: int):
        acc[0] += n
    def get_value(self, acc) -> int:
        return acc[0]
";

/// Aggregates each window. The key of a result has the start in seconds, followed by three digits for the end.
fn insert(call: &str, windows: &str) -> String {
    let seconds = |bound: &str| format!("(60 * MINUTE({bound}) + SECOND({bound}))");
    format!(
        "INSERT INTO appended SELECT 1000 * {} + {}, {call} FROM TABLE({windows}) GROUP BY window_start, window_end;",
        seconds("window_start"),
        seconds("window_end")
    )
}

/// Counts the rows of a changelog, whose windows stay open for 30 seconds.
fn counts(windows: &str) -> String {
    format!(
        "CREATE TABLE edits (v BIGINT, t AS TO_TIMESTAMP_LTZ(v, 0), WATERMARK FOR t AS t - INTERVAL '30' SECOND)
           WITH ('connector' = 'stream-store', 'stream' = 'test/in', 'format' = 'debezium-json');
         {}",
        insert("COUNT(*)", windows)
    )
}

fn with_assigner(is_enabled: bool, inserts: &str) -> String {
    format!("SET 'table.optimizer.window-assigner-enabled' = '{is_enabled}'; {inserts}")
}

impl UpdatedJob {
    fn start_empty(inserts: impl Fn(&Cluster) -> String) -> Self {
        let cluster = Cluster::start(1, 2);
        cluster.weir_json(&["stream", "create", "test/in", "--partitions", "1"]);
        let id = submit(&cluster, &script(&inserts(&cluster)), &["-p", "2"]);
        Self { cluster, id, rows_appended: 0, records_seen: 0 }
    }

    /// Appends the insertion of a row for each of the seconds `inserted`, and then the deletion of the rows `deleted`.
    fn edit(&mut self, inserted: Range<i64>, deleted: &[i64]) {
        let inserts = inserted.map(|v| json!({ "op": "c", "after": { "v": v } }));
        let deletes = deleted.iter().map(|v| json!({ "op": "d", "before": { "v": v } }));
        let lines: Vec<String> = inserts.chain(deletes).map(|event| event.to_string() + "\n").collect();
        self.cluster.weir_json(&["stream", "append", "test/in", &self.cluster.write("rows.jsonl", &lines.concat())]);
        self.rows_appended += lines.len();
    }

    /// Stops the job, and returns the id of its savepoint.
    fn stop_with_savepoint(&self) -> String {
        self.cluster.weir_json(&["stop", &self.id])["id"].as_str().expect("an id").to_owned()
    }

    fn restore_from(&mut self, savepoint: &str, inserts: &str, parallelism: &str) {
        self.id = submit(&self.cluster, &script(inserts), &["-p", parallelism, "-s", savepoint]);
    }

    fn kill_task_manager(&mut self) {
        self.cluster.kill("tm-1");
        self.cluster.restart("tm-1");
    }

    /// Asserts the start, the end and the value of the windows that were committed since the last call.
    async fn assert_windows(&mut self, windows: &[(i64, i64, i64)]) {
        let mut expected: Vec<_> =
            windows.iter().map(|(start, end, v)| format!("+{}={v}", 1000 * start + end)).collect();
        expected.sort();
        assert_eq!(self.new_output().await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retractions_reach_the_windows_of_their_rows_on_both_sides_of_a_cut() {
    let mut job = UpdatedJob::start_empty(|_| counts(MINUTES));
    job.edit(0..106, &[]);
    job.assert_windows(&[(0, 60, 60)]).await;
    job.cluster.weir_json(&["stream", "truncate", "test/in", "--before", "0=106", "--force"]);
    assert_eq!(job.update(&counts(TENS)), ["kept", "migrated", "continued"]);
    let status = job.cluster.weir(&["update", &job.id, "--status"]).stderr;
    assert!(status.contains("previous windows up to 1970-01-01 00:02:00"), "{status}");
    job.edit(106..110, &[80]);
    job.kill_task_manager();
    job.assert_windows(&[]).await;

    let savepoint = job.stop_with_savepoint();
    let ran = job.cluster.weir(&["run", "-d", "-s", &savepoint, &job.file(&with_assigner(false, &counts(TENS)))]);
    assert!(ran.code != 0 && ran.stderr.contains("still has windows from before"), "{}{}", ran.stdout, ran.stderr);
    job.restore_from(&savepoint, &counts(TENS), "1");
    job.assert_rejects(
        &counts(TENS).replace("COUNT(*)", "COUNT(*) / 10"),
        "apply to the old windows before the cut too",
    );
    job.edit(110..130, &[100, 125]);
    job.edit(130..165, &[]);
    job.assert_windows(&[(60, 120, 58), (120, 130, 9)]).await;

    // The latest window must be known although the new attempt has received no row.
    job.kill_task_manager();
    job.assert_windows(&[]).await;
    job.update(&counts(HOPPING));
    job.edit(165..176, &[160, 172]);
    job.edit(176..235, &[]);
    let tens = [(130, 140, 10), (140, 150, 10), (150, 160, 10), (160, 170, 9), (170, 180, 9)];
    job.assert_windows(&[&tens[..], &[(170, 190, 19), (180, 200, 20)]].concat()).await;

    assert_eq!(job.cluster.weir_json(&["update", &job.id, "--rollback"])["state"], "COMPLETED");
    job.edit(235..240, &[233]);
    job.edit(240..291, &[]);
    let hops = [(190, 210, 20), (200, 220, 20), (210, 230, 20), (220, 240, 19), (230, 250, 19)];
    job.assert_windows(&[&hops[..], &[(250, 260, 10)]].concat()).await;

    job.update(&counts(CUMULATING));
    job.edit(291..315, &[290, 312]);
    job.edit(315..361, &[]);
    let tens = [(260, 270, 10), (270, 280, 10), (280, 290, 10), (290, 300, 9)];
    job.assert_windows(&[&tens[..], &[(300, 310, 10), (300, 320, 19), (300, 330, 29)]].concat()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_branches_cannot_swap_their_windows_before_an_append_only_sink() {
    let union = |[even, odd]: [&str; 2]| {
        let filtered =
            |statement: String, rest| statement.replace("GROUP BY", &format!("WHERE MOD(v, 2) = {rest} GROUP BY"));
        let second = filtered(insert("COUNT(*)", odd), 1).replace("INSERT INTO appended", "UNION ALL");
        format!("{} {second}", filtered(counts(even), 0).trim_end_matches(';'))
    };
    let mut job = UpdatedJob::start_empty(|_| union([MINUTES, TENS]));
    job.edit(0..46, &[]);
    job.assert_windows(&[(0, 10, 5)]).await;
    job.assert_rejects(&union([TENS, MINUTES]), "write their results at different event times");
    job.edit(46..61, &[]);
    job.assert_windows(&[(10, 20, 5), (20, 30, 5)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_accumulators_of_a_user_defined_aggregate_continue_up_to_the_cut() {
    if !has_python() {
        return;
    }
    let totals = |cluster: &Cluster, windows: &str| {
        format!(
            "SET 'python.files' = '{}'; CREATE TEMPORARY FUNCTION total AS 'totals.total' LANGUAGE PYTHON; {}",
            cluster.write("totals.py", TOTAL),
            insert("total(k)", &windows.replace("edits", "input"))
        )
    };
    let rows = |seconds: Range<i64>| seconds.map(|second| (2, second)).collect::<Vec<_>>();
    let mut job = UpdatedJob::start_empty(|cluster| totals(cluster, TENS));
    job.append(&rows(0..16));
    job.assert_windows(&[(0, 10, 20)]).await;
    assert_eq!(job.update(&totals(&job.cluster, MINUTES)), ["kept", "migrated", "continued"]);
    job.append(&rows(16..35));
    job.kill_task_manager();
    job.assert_windows(&[(10, 20, 20), (20, 30, 20)]).await;

    // These windows replace the minutes, of which none has begun.
    job.update(&totals(&job.cluster, CUMULATING));
    job.append(&rows(35..91));
    job.assert_windows(&[(30, 40, 20), (40, 50, 20), (50, 60, 20), (60, 70, 20), (60, 80, 40), (60, 90, 60)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_without_a_window_assigner_keeps_its_plan_until_a_restore_asks_for_one() {
    let mut job = UpdatedJob::start_empty(|_| with_assigner(false, &counts(HOPPING)));
    job.edit(0..45, &[]);
    // The first window starts ten seconds before the epoch, at 23:59:50.
    job.assert_windows(&[(3590, 10, 10)]).await;
    assert_eq!(job.update(&counts(HOPPING)), ["kept", "kept", "kept"]);
    job.assert_rejects(&counts(TENS), "write their results at different event times");

    let savepoint = job.stop_with_savepoint();
    job.restore_from(&savepoint, &counts(HOPPING), "2");
    job.assert_rejects(&counts(TENS), "write their results at different event times");
    job.assert_windows(&[]).await;

    let savepoint = job.stop_with_savepoint();
    job.restore_from(&savepoint, &with_assigner(true, &counts(HOPPING)), "2");
    job.assert_windows(&[]).await;
    job.update(&counts(TENS));
    job.edit(45..46, &[25]);
    job.edit(46..101, &[]);
    job.assert_windows(&[(0, 20, 20), (10, 30, 19), (20, 40, 19), (30, 50, 20), (40, 60, 20), (60, 70, 10)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_row_from_the_far_future_fails_an_exact_cut_and_does_not_defer_one_from_now() {
    const YEAR_2100: i64 = 4_102_444_800;
    let counts = |windows: &str| {
        let watermark = "CASE WHEN v < 1000 THEN t - INTERVAL '30' SECOND ELSE TO_TIMESTAMP_LTZ(0, 0) END";
        counts(windows).replace("AS t - INTERVAL '30' SECOND", &format!("AS {watermark}"))
    };
    let mut job = UpdatedJob::start_empty(|_| counts(MINUTES));
    job.edit(YEAR_2100..YEAR_2100 + 1, &[YEAR_2100]);
    job.edit(0..106, &[]);
    job.assert_windows(&[(0, 60, 60)]).await;
    let ran = job.cluster.weir(&["update", &job.id, &job.file(&counts(TENS))]);
    assert!(ran.code != 0 && ran.stderr.contains("more than a day in the future"), "{}{}", ran.stdout, ran.stderr);
    job.edit(106..151, &[]);
    job.assert_windows(&[(60, 120, 60)]).await;

    job.cluster.weir_json(&["update", &job.id, &job.file(&counts(TENS)), "--from-now"]);
    let status = job.cluster.weir(&["update", &job.id, "--status"]).stderr;
    assert!(status.contains("previous windows up to 20"), "{status}");
}
