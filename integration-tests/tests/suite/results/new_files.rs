//! Tests that files that appear while a job runs are read completely and exactly once, despite process failures.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_integration_tests::workload::rows_covered;
use weir_proto::pb::client::v1::JobState;
use weir_types::splits::SPLITS_MAX;

use crate::support::capture::becomes;
use crate::support::{
    covering, ends_exactly, goes_on, has_read, lines, read, readings, runs_after, submit, totals_script,
};

/// The number of rows per file.
const ROWS: usize = 1_000;

/// Returns the totals script with a directory of files as its input.
fn script(cluster: &Cluster) -> String {
    let stream = "'connector' = 'stream-store', 'stream' = 'test/in'";
    let script = totals_script("1 h");
    assert!(script.contains(stream));
    let files = format!(
        "'connector' = 'filesystem', 'path' = '{}', 'source.monitor-interval' = '100 ms'",
        cluster.path("files")
    );
    script.replace(stream, &files)
}

/// Creates input files, each atomically.
fn put(cluster: &Cluster, rows: &[Value], numbers: std::ops::Range<usize>) {
    std::fs::create_dir_all(cluster.path("files")).expect("a directory");
    for number in numbers {
        let rows = &rows[number * ROWS..(number + 1) * ROWS];
        let hidden = cluster.write(&format!("files/.{number}.json"), &lines(rows));
        std::fs::rename(hidden, cluster.path(&format!("files/{number}.json"))).expect("the same directory");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn discovered_files_are_read_once_across_process_crashes() {
    let mut cluster = Cluster::start(3, 1);
    let rows = readings(0, 9 * ROWS as u64);
    put(&cluster, &rows, 0..1);
    let job = submit(&cluster, &script(&cluster), &["-p", "2"]);
    has_read(&cluster, &job, ROWS as u64).await;
    put(&cluster, &rows, 1..3);
    has_read(&cluster, &job, 3 * ROWS as u64).await;

    // Files appear while the job has no JobManager.
    cluster.kill("jobmanager");
    put(&cluster, &rows, 3..5);
    cluster.restart("jobmanager");
    goes_on(&cluster, &job, 1).await;
    covering(&cluster, &job, 5 * ROWS).await;

    // Kill a TaskManager before any checkpoint includes these files.
    put(&cluster, &rows, 5..7);
    has_read(&cluster, &job, 7 * ROWS as u64).await;
    let shown = cluster.weir_json(&["job", "show", &job]);
    cluster.kill(shown["chains"][0]["subtasks"][0]["task_manager"].as_str().expect("a name"));
    assert_eq!(runs_after(&cluster, &job, 1).await, 2);
    covering(&cluster, &job, 7 * ROWS).await;

    cluster.weir_json(&["rescale", &job, "-p", "1"]);
    put(&cluster, &rows, 7..9);
    ends_exactly(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_appear_together_are_not_late_and_need_no_checkpoint() {
    let cluster = Cluster::start(3, 1);
    let rows = readings(0, 12 * ROWS as u64);
    put(&cluster, &rows, 0..1);
    let options = ["-p", "3", "-Dexecution.checkpointing.tolerable-failed-checkpoints=0"];
    let job = submit(&cluster, &script(&cluster), &options);
    has_read(&cluster, &job, ROWS as u64).await;
    cluster.weir_json(&["quota", "set", "cluster", "--in-flight", "0"]);

    // Each TaskManager lists at its own times, and the names of the files contradict their event times.
    std::fs::create_dir(cluster.path("staged")).expect("a directory");
    for (number, rows) in rows[ROWS..].chunks(ROWS / 4).rev().enumerate() {
        cluster.write(&format!("staged/{number}.json"), &lines(rows));
    }
    std::fs::rename(cluster.path("staged"), cluster.path("files/more")).expect("one file system");
    has_read(&cluster, &job, 12 * ROWS as u64).await;
    goes_on(&cluster, &job, 1).await;
    cluster.weir_json(&["quota", "set", "cluster", "--in-flight", "1"]);
    ends_exactly(&cluster, &job, &rows).await;
}

/// Returns a script that copies the ids of the directory `in` to the stream `test/out`.
fn copy_script(cluster: &Cluster, options: &str) -> String {
    std::fs::create_dir_all(cluster.path("in")).expect("a directory");
    format!(
        "SET 'execution.checkpointing.interval' = '1 h';
         CREATE TABLE ins (id BIGINT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv'{options});
         CREATE TABLE outs WITH ('connector' = 'stream-store', 'stream' = 'test/out',
            'sink.delivery-guarantee' = 'exactly-once') AS SELECT id FROM ins;",
        cluster.path("in")
    )
}

fn copied_ids(cluster: &Cluster) -> Vec<u64> {
    let mut ids: Vec<_> = read(cluster, "test/out").iter().map(|row| row["id"].as_u64().expect("an id")).collect();
    ids.sort_unstable();
    ids
}

/// Creates or replaces a file of the directory `in` atomically.
fn replace(cluster: &Cluster, name: &str, text: &str) {
    std::fs::rename(cluster.write("new", text), cluster.path(&format!("in/{name}"))).expect("one file system");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_read_again_under_a_reused_name_and_continued_after_an_append() {
    let cluster = Cluster::start(1, 2);
    let script = copy_script(&cluster, ", 'source.monitor-interval' = '100 ms'");
    for (name, text) in [("reused", "1\n"), ("copied", "2\n"), ("extended", "3\n")] {
        replace(&cluster, name, text);
    }
    let job = submit(&cluster, &script, &["-p", "2"]);
    covering(&cluster, &job, 3).await;
    replace(&cluster, "reused", "40\n");
    covering(&cluster, &job, 4).await;
    let savepoint = cluster.weir_json(&["stop", &job]);

    for (name, text) in [("reused", "500\n"), ("copied", "2\n"), ("extended", "3\n6\n")] {
        replace(&cluster, name, text);
    }
    let job = submit(&cluster, &script, &["-s", savepoint["id"].as_str().expect("an id")]);
    covering(&cluster, &job, 6).await;
    cluster.weir_json(&["stop", &job]);
    assert_eq!(copied_ids(&cluster), [1, 2, 3, 6, 40, 500]);
}

/// Appends to a file of the directory `in`, as an upload does.
fn upload(cluster: &Cluster, name: &str, bytes: &[u8]) {
    let file = std::fs::File::options().create(true).append(true).open(cluster.path(&format!("in/{name}")));
    file.and_then(|mut file| file.write_all(bytes)).expect("a file");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_is_read_whole_and_once_wherever_it_pauses() {
    let mut cluster = Cluster::start(1, 2);
    let options =
        ", 'source.monitor-interval' = '100 ms', 'source.quiet-period' = '1 h', 'csv.ignore-first-line' = 'true'";
    let job = submit(&cluster, &copy_script(&cluster, options), &["-p", "2"]);
    upload(&cluster, "download.csv.part", b"id\n50\n");
    upload(&cluster, "a.csv", b"i");
    upload(&cluster, "a.csv", b"d\r\n10\r\n1");
    covering(&cluster, &job, 1).await;
    // The job resumes in a file that has grown since the checkpoint.
    cluster.kill("tm-1");
    upload(&cluster, "a.csv", b"1\r\n12\r");
    cluster.restart("tm-1");
    covering(&cluster, &job, 3).await;
    upload(&cluster, "a.csv", b"\n\"1");
    cluster.weir_json(&["rescale", &job, "-p", "1"]);
    upload(&cluster, "a.csv", b"3\"\r\n");
    covering(&cluster, &job, 4).await;

    let mut encoder = GzEncoder::new(Vec::new(), Compression::none());
    encoder
        .write_all(("id\n".to_owned() + &String::from_iter((100..20_100).map(|id| format!("{id}\n")))).as_bytes())
        .unwrap();
    let compressed = encoder.finish().unwrap();
    let (most, end) = compressed.split_at(compressed.len() - 1_001);
    upload(&cluster, "b.csv.gz", most);
    becomes(true, || rows_covered(&cluster.weir_json(&["checkpoint", &job])) > 4);
    upload(&cluster, "b.csv.gz", end);
    std::fs::rename(cluster.path("in/download.csv.part"), cluster.path("in/download.csv")).unwrap();
    covering(&cluster, &job, 20_005).await;
    let stopped = cluster.weir(&["stop", &job]);
    assert!(!stopped.stderr.contains("warning"), "{}", stopped.stderr);
    assert_eq!(copied_ids(&cluster), Vec::from_iter([10, 11, 12, 13, 50].into_iter().chain(100..20_100)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_counts_once_however_it_is_renamed_or_rotated() {
    let cluster = Cluster::start(3, 1);
    let path = |name: &str| cluster.path(&format!("in/{name}"));
    let rename = |from: &str, to: &str| std::fs::rename(path(from), path(to)).unwrap();
    let script = copy_script(&cluster, ", 'source.monitor-interval' = '100 ms', 'source.quiet-period' = '1 s'");
    (0..8).for_each(|id| upload(&cluster, &format!("{id}.csv"), format!("{id}\n").as_bytes()));
    upload(&cluster, "equal.csv", b"0\n");
    upload(&cluster, "app.log", b"10\n");
    let job = submit(&cluster, &script, &["-p", "3"]);
    covering(&cluster, &job, 10).await;

    std::fs::create_dir(path("done")).unwrap();
    (0..8).for_each(|id| rename(&format!("{id}.csv"), &format!("done/{id}.csv")));
    rename("app.log", "app.log.1");
    upload(&cluster, "app.log.1", b"11\n");
    upload(&cluster, "app.log", b"12\n");
    covering(&cluster, &job, 12).await;
    let savepoint = cluster.weir_json(&["stop", &job]);

    // While no job runs, the log is rotated by a copy, and a moved file is replaced as rsync does it.
    rename("app.log.1", "app.log.2");
    upload(&cluster, "app.log", b"13\n");
    let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
    compressed.write_all(&std::fs::read(path("app.log")).unwrap()).unwrap();
    upload(&cluster, "app.log.1.gz", &compressed.finish().unwrap());
    std::fs::write(path("app.log"), "14\n").unwrap();
    replace(&cluster, "done/1.csv", "1\n15\n");
    rename("done/2.csv", "two.csv");
    let job = submit(&cluster, &script, &["-p", "2", "-s", savepoint["id"].as_str().expect("an id")]);
    covering(&cluster, &job, 15).await;
    cluster.weir_json(&["stop", &job]);
    assert_eq!(copied_ids(&cluster), [0, 0, 1, 2, 3, 4, 5, 6, 7, 10, 11, 12, 13, 14, 15]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_starts_and_stops_within_a_rotation_tells_the_copy_from_an_upload() {
    let cluster = Cluster::start(1, 2);
    let path = |name: &str| cluster.path(&format!("in/{name}"));
    let script = copy_script(&cluster, ", 'source.monitor-interval' = '100 ms', 'source.quiet-period' = '1 h'");
    upload(&cluster, "monday.csv", b"9\n");
    upload(&cluster, "app.log", b"1\n2\n");
    std::fs::copy(path("app.log"), path("app.log.1")).unwrap();
    upload(&cluster, "app.log", b"3\n");
    let job = submit(&cluster, &script, &["-p", "2"]);
    covering(&cluster, &job, 4).await;
    let savepoint = cluster.weir_json(&["stop", &job]);

    std::fs::write(path("app.log"), "4\n").unwrap();
    upload(&cluster, "tuesday.csv", b"9\n");
    std::fs::remove_file(path("monday.csv")).unwrap();
    let script = script.replace("'csv'", "'csv', 'source.moves-by-copying' = 'false'");
    let job = submit(&cluster, &script, &["-s", savepoint["id"].as_str().expect("an id")]);
    covering(&cluster, &job, 6).await;
    cluster.weir_json(&["stop", &job]);
    assert_eq!(copied_ids(&cluster), [1, 2, 3, 4, 9, 9]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_fails_before_it_reads_a_file_that_may_have_been_moved_and_resumes_with_either_answer() {
    for (answer, expected) in [("true", &[1, 2, 3][..]), ("false", &[1, 1, 2, 2, 3])] {
        let cluster = Cluster::start(1, 2);
        let script = copy_script(&cluster, ", 'source.monitor-interval' = '100 ms', 'source.quiet-period' = '1 h'");
        upload(&cluster, "orders.csv", b"1\n2\n");
        let job = submit(&cluster, &script, &["-p", "2"]);
        covering(&cluster, &job, 2).await;

        upload(&cluster, "archived.csv", b"1\n2\n");
        std::fs::remove_file(cluster.path("in/orders.csv")).unwrap();
        job_in_state(&cluster, &job, JobState::Failed).await;
        assert!(cluster.weir(&["job", "show", &job]).stdout.contains("source.moves-by-copying"));

        let script = script.replace("'csv'", &format!("'csv', 'source.moves-by-copying' = '{answer}'"));
        let resumed = cluster.weir_json(&["resume", "-d", &job, &cluster.write("answered.sql", &script)]);
        let job = resumed["id"].as_str().expect("an id");
        upload(&cluster, "new.csv", b"3\n");
        covering(&cluster, job, expected.len()).await;
        cluster.weir_json(&["stop", job]);
        assert_eq!(copied_ids(&cluster), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_last_line_without_a_line_break_is_read_after_the_quiet_period() {
    let cluster = Cluster::start(1, 1);
    let script = copy_script(&cluster, ", 'source.monitor-interval' = '100 ms', 'source.quiet-period' = '1 s'");
    let job = submit(&cluster, &script, &[]);
    upload(&cluster, "a.csv", b"1\n2");
    covering(&cluster, &job, 2).await;
    upload(&cluster, "a.csv", b"\n3\n");
    covering(&cluster, &job, 3).await;
    cluster.weir_json(&["stop", &job]);
    assert_eq!(copied_ids(&cluster), [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_file_is_read_again_only_if_its_middle_has_changed() {
    let cluster = Cluster::start(1, 1);
    let script = copy_script(&cluster, ", 'source.monitor-interval' = '100 ms'");
    let padding = " ".repeat(100_000);
    let put = |name: &str, id: u64| replace(&cluster, name, &format!("{padding}{id}{padding}\n"));
    put("reused", 1);
    put("copied", 2);
    let job = submit(&cluster, &script, &[]);
    covering(&cluster, &job, 2).await;
    put("copied", 2);
    put("reused", 3);
    covering(&cluster, &job, 3).await;
    cluster.weir_json(&["stop", &job]);
    assert_eq!(copied_ids(&cluster), [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_that_have_splits_in_a_savepoint_are_not_listed_as_new() {
    let cluster = Cluster::start(1, 2);
    // A second input keeps the bounded job running.
    let endless = "CREATE TABLE other (id BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'test/in');";
    let script = |options| {
        let union = "SELECT id FROM ins UNION ALL SELECT id FROM other";
        endless.to_owned() + &copy_script(&cluster, options).replace("SELECT id FROM ins", union)
    };
    cluster.weir_json(&["stream", "create", "test/in", "--partitions", "1"]);
    let bounded = script("");
    (0..4).for_each(|id| replace(&cluster, &id.to_string(), &format!("{id}\n")));
    let job = submit(&cluster, &bounded, &[]);
    covering(&cluster, &job, 4).await;
    let savepoint = cluster.weir_json(&["stop", &job]);

    replace(&cluster, "4", "4\n");
    let monitored = script(", 'source.monitor-interval' = '100 ms'");
    let job = submit(&cluster, &monitored, &["-p", "2", "-s", savepoint["id"].as_str().expect("an id")]);
    covering(&cluster, &job, 5).await;
    cluster.weir_json(&["rescale", &job, "-p", "1"]);
    replace(&cluster, "5", "5\n");
    covering(&cluster, &job, 6).await;
    cluster.weir_json(&["stop", &job]);
    assert_eq!(copied_ids(&cluster), [0, 1, 2, 3, 4, 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_monitored_table_does_not_list_the_partitions_that_its_query_excludes() {
    let cluster = Cluster::start(1, 1);
    let script = copy_script(&cluster, ", 'source.monitor-interval' = '100 ms'")
        .replace("(id BIGINT) WITH", "(id BIGINT, d INT, h INT) PARTITIONED BY (d, h) WITH")
        .replace("FROM ins", "FROM ins WHERE (d = 1 AND h > 1) OR d IS NULL");
    let job = submit(&cluster, &script, &[]);
    // A dangling link fails the listing of its directory.
    for partition in ["d=2", "d=1/h=1"] {
        std::fs::create_dir_all(cluster.path(&format!("in/{partition}"))).expect("a directory");
        std::os::unix::fs::symlink("nothing", cluster.path(&format!("in/{partition}/link"))).expect("a link");
    }
    for (id, partition) in ["d=1/h=2", "d=__DEFAULT_PARTITION__/h=1"].into_iter().enumerate() {
        std::fs::create_dir_all(cluster.path(&format!("in/{partition}"))).expect("a directory");
        replace(&cluster, &format!("{partition}/file"), &format!("{id}\n"));
    }
    covering(&cluster, &job, 2).await;
    std::os::unix::fs::symlink("nothing", cluster.path("in/d=1/h=2/link")).expect("a link");
    becomes(true, || cluster.weir(&["job", "show", &job]).stdout.contains("new files of table ins are not read"));
    cluster.weir_json(&["stop", &job]);
    assert_eq!(copied_ids(&cluster), [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_of_more_files_than_splits_is_read_and_pruned() {
    let cluster = Cluster::start(1, 2);
    let mut id = 0;
    for (day, hour) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        std::fs::create_dir_all(cluster.path(&format!("in/d={day}/h={hour}"))).expect("a directory");
        for _ in 0..SPLITS_MAX / 4 + 1 {
            id += 1;
            cluster.write(&format!("in/d={day}/h={hour}/{id}"), &format!("{id}\n"));
        }
    }
    let query = |options: &str, condition: &str| {
        let script = format!(
            "SET 'execution.runtime-mode' = 'batch'; SET 'parallelism.default' = '2';
             CREATE TEMPORARY TABLE t (id BIGINT, d INT, h INT) PARTITIONED BY (d, h)
               WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv'{options});
             SELECT COUNT(*) AS n, MIN(id) AS low, MAX(id) AS high FROM t WHERE {condition};",
            cluster.path("in")
        );
        let ran = cluster.weir(&["sql", "--format", "csv", "-e", &script]);
        ran.stdout.lines().last().map_or(ran.stderr, str::to_owned)
    };
    assert_eq!(query("", "id > 0"), "4100,1,4100");
    assert_eq!(query("", "d = 2 AND h IS NOT NULL AND h < 2"), "1025,2051,3075");
    assert_eq!(query("", "d = 3"), "0,,");
    assert_eq!(query(", 'source.path.regex-pattern' = '/.*/h=2/.*77'", "id > 0"), "21,1077,4077");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_of_skipped_records_outlasts_a_rescale_and_is_printed_by_stop() {
    const WARNING: &str = "table ins: malformed records were skipped";
    let cluster = Cluster::start(1, 2);
    std::fs::create_dir_all(cluster.path("files")).expect("a directory");
    cluster.write("files/a.json", "{\"id\":1}\n");
    cluster.write("files/b.json", "{\"id\":\n{\"id\":2}\n");
    let script = format!(
        "CREATE TABLE ins (id BIGINT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json',
            'source.monitor-interval' = '1 h', 'json.ignore-parse-errors' = 'true');
         CREATE TABLE outs WITH ('connector' = 'blackhole') AS SELECT id FROM ins;",
        cluster.path("files")
    );
    let job = submit(&cluster, &script, &["-p", "2"]);
    has_read(&cluster, &job, 2).await;
    cluster.weir_json(&["rescale", &job, "-p", "1"]);
    let stopped = cluster.weir(&["stop", &job]);
    assert!(stopped.stderr.contains(WARNING), "{}", stopped.stderr);
    let shown = cluster.weir(&["job", "show", &job]).stdout;
    assert!(shown.contains(WARNING), "{shown}");
}
