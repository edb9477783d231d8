//! Tests that no job silently skips input or loses output in a store that was restored from a backup.

use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_proto::pb::client::v1::JobState;

use crate::support::capture::becomes;
use crate::support::{append, copy, has_read, read, readings, runs_after, submit};

const SCRIPT: &str = "CREATE TABLE readings (reading BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'test/in');
    CREATE TABLE nowhere WITH ('connector' = 'blackhole') AS SELECT * FROM readings;";
const LOST: &str = "has lost records that were read";

fn back_up_store(cluster: &mut Cluster) {
    cluster.kill("store");
    copy(&cluster.path("store"), &cluster.path("backup"));
    cluster.restart("store");
}

fn restore_store(cluster: &mut Cluster) {
    cluster.kill("store");
    std::fs::remove_dir_all(cluster.path("store")).expect("the store's directory");
    std::fs::rename(cluster.path("backup"), cluster.path("store")).expect("the backup");
    cluster.restart("store");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_positions_before_the_backup_are_accepted() {
    let mut cluster = Cluster::start(1, 2);
    append(&cluster, "test/in", &readings(0, 100));
    let job = submit(&cluster, SCRIPT, &[]);
    has_read(&cluster, &job, 100).await;
    let before = cluster.weir_json(&["savepoint", &job]);
    back_up_store(&mut cluster);
    append(&cluster, "test/in", &readings(100, 200));
    has_read(&cluster, &job, 100 + readings(100, 200).len() as u64).await;
    let after = cluster.weir_json(&["savepoint", &job]);

    cluster.freeze("tm-1");
    restore_store(&mut cluster);
    append(&cluster, "test/in", &readings(0, 1_000));
    cluster.thaw("tm-1");
    // The job falls back to the first savepoint, and reads all of the new records.
    runs_after(&cluster, &job, 1).await;
    has_read(&cluster, &job, 1_000).await;
    let shown = cluster.weir(&["job", "show", &job]).stdout;
    assert!(shown.contains(LOST), "{shown}");

    let script = cluster.write("job.sql", SCRIPT);
    for mode in ["--plan", "--detached"] {
        let rejected = cluster.weir(&["run", mode, "-s", after["id"].as_str().unwrap(), &script]);
        let output = rejected.stdout + &rejected.stderr;
        assert!(rejected.code != 0 && output.contains(LOST), "{output}");
    }
    let restored = submit(&cluster, SCRIPT, &["-s", before["id"].as_str().unwrap()]);
    has_read(&cluster, &restored, 1_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_fails_if_and_only_if_it_has_written_past_the_backup() {
    let mut cluster = Cluster::start(1, 3);
    let script = |cluster: &Cluster, name: &str, guarantee: &str| {
        format!(
            "SET 'execution.checkpointing.interval' = '500 ms';
            CREATE TABLE numbers (n INT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv',
              'source.monitor-interval' = '200 ms', 'source.quiet-period' = '0 s');
            CREATE TABLE copied WITH ('connector' = 'stream-store', 'stream' = 'test/{name}',
              'sink.delivery-guarantee' = '{guarantee}') AS SELECT * FROM numbers;",
            cluster.path(name)
        )
    };
    let write = |cluster: &Cluster, name: &str, number: usize| {
        std::fs::rename(cluster.write("next", &format!("{number}\n")), cluster.path(&format!("{name}/{number}.csv")))
            .unwrap();
        becomes(true, || {
            cluster.weir(&["stream", "read", &format!("test/{name}")]).stdout.contains(&format!(":{number}}}"))
        });
        becomes(0, || cluster.weir(&["checkpoint", name]).code);
    };
    let mut jobs = Vec::new();
    for (name, guarantee) in [("exact", "exactly-once"), ("repeated", "at-least-once"), ("quiet", "exactly-once")] {
        std::fs::create_dir(cluster.path(name)).unwrap();
        jobs.push(submit(&cluster, &script(&cluster, name, guarantee), &["--name", name]));
        write(&cluster, name, 1);
    }
    let before = cluster.weir_json(&["savepoint", "repeated"]);
    back_up_store(&mut cluster);
    write(&cluster, "exact", 2);
    write(&cluster, "repeated", 2);
    // The ends survive an attempt that writes nothing.
    cluster.kill("tm-1");
    cluster.restart("tm-1");
    for job in &jobs {
        runs_after(&cluster, job, 1).await;
        becomes(0, || cluster.weir(&["checkpoint", job]).code);
    }

    restore_store(&mut cluster);
    for job in &jobs[..2] {
        job_in_state(&cluster, job, JobState::Failed).await;
        let shown = cluster.weir(&["job", "show", job]).stdout;
        assert!(shown.contains("has lost output of the job"), "{shown}");
    }
    write(&cluster, "quiet", 3);

    let unchanged = cluster.write("exact.sql", &script(&cluster, "exact", "exactly-once"));
    cluster.weir_json(&["resume", "exact", &unchanged, "-Dexecution.state-recovery.ignore-lost-output=true"]);
    write(&cluster, "exact", 3);
    submit(&cluster, &script(&cluster, "repeated", "at-least-once"), &["-s", before["id"].as_str().unwrap()]);
    for (name, expected) in [("exact", [1, 3]), ("repeated", [1, 2]), ("quiet", [1, 3])] {
        becomes(expected, || {
            Vec::from_iter(read(&cluster, &format!("test/{name}")).iter().map(|row| row["n"].clone()))
        });
    }
}
