//! Tests that quotas on slots, jobs and streams limit one tenant without affecting another or losing rows.

use serde_json::Value;

use super::{IDLE, Site, until};

/// Exit codes.
const INVALID: i32 = 2;
const QUOTA_EXCEEDED: i32 = 12;

fn set(site: &Site, level: &str, limits: &[&str]) {
    site.ok(&site.admin, &[&["quota", "set", level], limits].concat());
}

fn used(site: &Site, level: &str, dimension: &str) -> Value {
    site.json(&site.admin, &["quota", "show", level])["dimensions"][dimension]["used"].clone()
}

fn wait_for_state(site: &Site, job: &str, state: &str) {
    until(state, || site.json(&site.admin, &["job", "show", job])["job"]["state"] == state);
}

#[test]
fn jobs_queries_and_rescales_stay_within_their_quotas() {
    let site = Site::start(&[]);
    set(&site, "namespace:shop", &["--slots", "2"]);
    let ada = site.token("ada", &["developer:shop"]);
    let bob = site.token("bob", &["developer:bank"]);
    let script = site.script(IDLE);
    let query = ["sql", "-e", "SELECT 1"];
    let no_slots = "namespace:shop has reached its limit of slots";

    // This job could start within the limit, but would later grow beyond it.
    let elastic = ["run", "-d", &script, "-p", "3", "--min-parallelism", "1"];
    assert_eq!(site.refused(&ada, &elastic, QUOTA_EXCEEDED), no_slots);
    let job = site.submit(&ada, IDLE, &["-p", "2"]);
    wait_for_state(&site, &job, "RUNNING");
    assert_eq!(site.refused(&ada, &query, QUOTA_EXCEEDED), no_slots);
    assert_eq!(site.refused(&ada, &["rescale", &job, "-p", "3"], QUOTA_EXCEEDED), no_slots);
    assert_eq!(used(&site, "owner:ada", "slots"), 2);
    site.ok(&bob, &query);

    // A job may scale down even if it remains above a lowered limit.
    set(&site, "namespace:shop", &["--slots", "0"]);
    site.ok(&ada, &["rescale", &job, "-p", "1"]);
    until("a slot is released", || used(&site, "namespace:shop", "slots") == 1);
    set(&site, "namespace:shop", &["--unset", "slots"]);

    set(&site, "owner:ada", &["--running-jobs", "1"]);
    assert_eq!(site.refused(&ada, &query, QUOTA_EXCEEDED), "owner:ada has reached its limit of running_jobs");
    site.ok(&ada, &["cancel", &job]);
    wait_for_state(&site, &job, "CANCELLED");
    site.ok(&ada, &["sql", "-e", "SELECT 1; SELECT 2; SELECT 3"]);

    let message = site.refused(&ada, &["run", "-d", &script, "--name", &"n".repeat(1025)], INVALID);
    assert_eq!(message, format!("job name \"{}…\" is too long", "n".repeat(32)));
    let message = site.refused(&site.admin, &["quota", "set", "job:shop/x", "--partitions", "1"], INVALID);
    assert_eq!(message, "a job cannot have a limit of partitions");
}

#[test]
fn stream_quotas_lose_no_rows_and_survive_a_restart_of_the_store() {
    let mut site = Site::start(&[]);
    let ada = site.token("ada", &["developer:shop"]);
    let bob = site.token("bob", &["developer:bank"]);
    set(&site, "owner:ada", &["--partitions", "1"]);
    set(&site, "namespace:shop", &["--stream-bytes", "2KiB"]);
    let script = "SET 'execution.checkpointing.interval' = '100 ms';
        CREATE TABLE t (a INT) WITH ('connector' = 'datagen', 'rows-per-second' = '500',
            'fields.a.kind' = 'sequence', 'fields.a.start' = '1', 'fields.a.end' = '500');
        CREATE TABLE o (a INT) WITH ('connector' = 'stream-store', 'stream' = 'shop/out', 'format' = 'json',
            'sink.partitions' = '1', 'sink.delivery-guarantee' = 'exactly-once');
        INSERT INTO o SELECT a FROM t;";
    let job = site.submit(&ada, script, &[]);
    until("the job reports the quota", || {
        site.ok(&ada, &["job", "show", &job]).contains("namespace:shop has reached its limit of stream_bytes")
    });
    site.ok(&bob, &["stream", "append", "bank/in", &site.cluster.write("row.jsonl", "{}\n"), "--create", "2"]);
    set(&site, "namespace:shop", &["--remove"]);
    wait_for_state(&site, &job, "FINISHED");
    let output = site.ok(&ada, &["stream", "read", "shop/out", "--isolation", "committed"]);
    let row = |line| serde_json::from_str::<Value>(line).expect("JSON")["a"].as_u64().expect("a number");
    let mut rows: Vec<u64> = output.lines().map(row).collect();
    rows.sort_unstable();
    assert_eq!(rows, Vec::from_iter(1..=500));
    assert_eq!(used(&site, "cluster", "partitions"), 3);

    site.cluster.kill("store");
    assert_eq!(used(&site, "cluster", "partitions"), Value::Null);
    site.cluster.kill("jobmanager");
    site.cluster.restart("store");
    let message = site.refused(&ada, &["stream", "create", "shop/more", "-p", "1"], QUOTA_EXCEEDED);
    assert_eq!(message, "owner:ada has reached its limit of partitions");
}
