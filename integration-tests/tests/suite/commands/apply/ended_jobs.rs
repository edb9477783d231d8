//! Tests the edits of jobs that have failed, finished or been suspended.

use serde_json::json;

use super::projects::{SOURCE, add_ids, commit, copies, has_ids, has_row, sink, start};
use super::*;

fn total(expression: &str) -> String {
    format!(
        "SET 'restart-strategy.type' = 'none'; {SOURCE}
         CREATE MATERIALIZED TABLE total AS SELECT id % 1 AS k, SUM({expression}) AS s FROM input GROUP BY id % 1;"
    )
}

#[track_caller]
fn has_total(cluster: &Cluster, sum: i64) {
    has_row(cluster, "SELECT s FROM total", &json!({ "s": sum }));
}

#[test]
fn the_revert_of_an_edit_that_has_failed_its_job_needs_only_the_input_since_the_edit() {
    let cluster = start();
    commit(&cluster, &[("sums.sql", &total("id"))]);
    assert_eq!(apply(&cluster, &["--wait"]), ["submit sums"]);
    commit(&cluster, &[("sums.sql", &total("12 / (id - 4)"))]);
    assert_eq!(apply(&cluster, &[]), ["update sums"]);
    has_total(&cluster, -22);
    cluster.weir_json(&["stream", "truncate", "test/in", "--before", "0=2", "--force"]);
    add_ids(&cluster, &[4]);
    becomes(json!("FAILED"), || job(&cluster, "sums")["state"].take());

    commit(&cluster, &[("sums.sql", &total("id"))]);
    assert_eq!(apply(&cluster, &["--plan"]), ["update sums"]);
    assert_eq!(job(&cluster, "sums")["state"], "FAILED");
    assert_eq!(apply(&cluster, &["--wait"]), ["update sums"]);
    has_total(&cluster, 10);
    assert_eq!(apply(&cluster, &[]), ["unchanged sums"]);
}

#[test]
fn a_job_that_is_edited_while_it_is_suspended_reads_new_input_only_with_the_edit() {
    let cluster = start();
    let script = |value: &str| format!("{} {} INSERT INTO a SELECT {value} FROM input;", total(value), sink("a"));
    let deploy = |value: &str, is_suspended: bool| {
        let state = format!("[jobs.sums]\nsuspended = {is_suspended}\n");
        commit(&cluster, &[("sums.sql", &script(value)), ("namespace.toml", &state)]);
        apply(&cluster, &["--wait"])
    };
    assert_eq!(deploy("id", false), ["submit sums"]);
    has_ids(&cluster, "a", &[1, 2, 3]);
    assert_eq!(deploy("id * id", true), ["suspend sums"]);
    add_ids(&cluster, &[4]);
    assert_eq!(deploy("id * id", false), ["update sums"]);
    has_total(&cluster, 30);
    has_ids(&cluster, "a", &[1, 2, 3, 16]);
}

#[test]
fn a_rejected_update_leaves_a_job_suspended_and_a_failed_one_lets_it_read_again() {
    let cluster = start();
    commit(&cluster, &[("sums.sql", &total("id"))]);
    assert_eq!(apply(&cluster, &["--wait"]), ["submit sums"]);
    has_total(&cluster, 6);
    let old = id_of(&cluster, "sums");
    cluster.weir_json(&["suspend", &old]);
    add_ids(&cluster, &[4]);
    let update = |expression: &str, flags: &[&str]| {
        cluster.weir(&[&["update", &old, &cluster.write("new.sql", &total(expression))], flags].concat())
    };
    assert!(update("id * id", &[]).stderr.contains("Add --resume"));
    assert_ne!(update("unknown", &["--resume"]).code, 0);
    assert_eq!(id_of(&cluster, "sums"), old);

    assert!(update("1 / (id - 2)", &["--resume"]).stderr.contains("could not evaluate"));
    has_total(&cluster, 10);
    // The id of the ended job still leads to its successor.
    assert_eq!(update("id * id", &["--resume"]).code, 0);
    has_total(&cluster, 30);
}

#[test]
fn an_edit_of_a_shared_definition_does_not_affect_a_finished_backfill() {
    let cluster = start();
    let view =
        |factor: i64| format!("CREATE VIEW old_ids AS SELECT id * {factor} AS id FROM (VALUES (1), (2)) t (id);");
    let backfill = format!("{} INSERT INTO a SELECT id FROM old_ids;", sink("a"));
    commit(&cluster, &[("shared.sql", &view(1)), ("backfill.sql", &backfill), ("off.sql", "-- ${var:none}")]);
    assert_eq!(apply(&cluster, &[]), ["submit backfill"]);
    becomes(json!("FINISHED"), || job(&cluster, "backfill")["state"].take());
    commit(&cluster, &[("shared.sql", &view(10)), ("backfill.sql", &backfill)]);
    assert_eq!(apply(&cluster, &[]), ["unchanged backfill"]);
    cluster.write("jobs/backfill.sql", &backfill.replace("SELECT id", "SELECT id + 1"));
    assert_eq!(actions(&try_apply(&cluster, &[]).1), ["blocked backfill"]);
    has_ids(&cluster, "a", &[1, 2]);

    commit(&cluster, &[("copy.sql", &copies(&["b"]))]);
    std::fs::create_dir(cluster.path("jobs/more")).expect("a directory");
    cluster.write("jobs/more/other.sql", &copies(&["c"]));
    assert!(cluster.weir(&["apply", "jobs", "--plan"]).stderr.contains("jobs/more are not deployed"));
}
