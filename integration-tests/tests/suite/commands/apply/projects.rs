//! Tests `weir apply` on scripts that depend on each other, on shared definitions, and on the history of their sinks.

use serde_json::json;

use super::*;

pub(super) const SOURCE: &str = "SET 'execution.checkpointing.interval' = '100 ms';
    CREATE TABLE input (id INT) WITH ('connector' = 'stream-store', 'stream' = 'test/in');";

/// Starts a cluster whose input has the ids 1 to 3.
pub(super) fn start() -> Cluster {
    let cluster = Cluster::start(1, 4);
    add_ids(&cluster, &[1, 2, 3]);
    cluster
}

pub(super) fn add_ids(cluster: &Cluster, ids: &[i64]) {
    let rows: String = ids.iter().map(|id| json!({ "id": id }).to_string() + "\n").collect();
    cluster.weir_json(&["stream", "append", "test/in", &cluster.write("ids.jsonl", &rows), "--create", "1"]);
}

/// Replaces the directory.
pub(super) fn commit(cluster: &Cluster, files: &[(&str, &str)]) {
    let _missing_at_first = std::fs::remove_dir_all(cluster.path("jobs"));
    std::fs::create_dir(cluster.path("jobs")).expect("a directory");
    for (name, text) in files {
        cluster.write(&format!("jobs/{name}"), text);
    }
}

pub(super) fn sink(name: &str) -> String {
    format!(
        "CREATE TABLE {name} (id INT) WITH ('connector' = 'stream-store', 'stream' = 'test/{name}',
           'sink.delivery-guarantee' = 'exactly-once');"
    )
}

fn copy_to(name: &str) -> String {
    format!("{} INSERT INTO {name} SELECT id FROM input;", sink(name))
}

pub(super) fn copies(sinks: &[&str]) -> String {
    format!("{SOURCE} {}", sinks.iter().copied().map(copy_to).collect::<String>())
}

#[track_caller]
pub(super) fn has_ids(cluster: &Cluster, sink: &str, expected: &[i64]) {
    becomes(expected, || {
        let rows = read(cluster, &format!("test/{sink}"));
        let mut ids: Vec<_> = rows.iter().filter_map(|row| row["id"].as_i64()).collect();
        ids.sort_unstable();
        ids
    });
}

#[track_caller]
pub(super) fn has_row(cluster: &Cluster, query: &str, expected: &Value) {
    becomes(Some(expected.clone()), || {
        serde_json::from_str::<Value>(&cluster.weir(&["sql", "--format", "json", "-e", query]).stdout).ok()
    });
}

/// Returns the actions of a run that fails, and the message of its last error.
fn rejected(cluster: &Cluster, flags: &[&str]) -> (Vec<String>, String) {
    let (code, report) = try_apply(cluster, flags);
    assert_ne!(code, 0, "{report:#}");
    let resources = report["resources"].as_array().expect("resources").iter();
    let message = resources.filter_map(|resource| resource["error"]["message"].as_str()).next_back();
    (actions(&report), message.expect("an error").to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_is_remembered_after_its_statement_is_removed() {
    let cluster = start();
    commit(&cluster, &[("first.sql", &copies(&["a"]))]);
    assert_eq!(apply(&cluster, &["--wait"]), ["submit first"]);
    for sinks in [&["a", "b"][..], &["a"]] {
        commit(&cluster, &[("first.sql", &copies(sinks))]);
        assert_eq!(apply(&cluster, &[]), ["update first"]);
        has_ids(&cluster, "b", &[1, 2, 3]);
    }
    commit(&cluster, &[("first.sql", &copies(&["a"])), ("second.sql", &copies(&["b"]))]);
    let (actions, message) = rejected(&cluster, &[]);
    assert_eq!(actions, ["unchanged first", "blocked second"]);
    assert_eq!(message, "job first has written stream test/b, and job second may write its rows again");
    assert_eq!(apply(&cluster, &["--start-empty", "second"]), ["unchanged first", "submit second"]);
    has_ids(&cluster, "b", &[1, 1, 2, 2, 3, 3]);
    assert_eq!(apply(&cluster, &[]), ["unchanged first", "unchanged second"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_that_a_resume_has_removed_does_not_fill_its_sink_again() {
    let cluster = start();
    commit(&cluster, &[("first.sql", &copies(&["a", "b"]))]);
    assert_eq!(apply(&cluster, &["--wait"]), ["submit first"]);
    has_ids(&cluster, "b", &[1, 2, 3]);
    cluster.weir_json(&["stop", "first"]);
    commit(&cluster, &[("first.sql", &copies(&["a"]))]);
    assert_eq!(apply(&cluster, &["--wait"]), ["resume first"]);
    commit(&cluster, &[("first.sql", &copies(&["a", "b"]))]);
    assert!(rejected(&cluster, &[]).1.contains("already has rows from an earlier version"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_script_is_blocked_after_the_metadata_is_lost() {
    let mut cluster = start();
    let files = format!(
        "{SOURCE} CREATE TABLE files (id INT) WITH ('connector' = 'filesystem', 'path' = '{}/', 'format' = 'json');
         INSERT INTO files SELECT id FROM input;",
        cluster.path("out")
    );
    commit(&cluster, &[("old.sql", &files)]);
    assert_eq!(apply(&cluster, &["--wait"]), ["submit old"]);
    commit(&cluster, &[("new.sql", &files)]);
    assert_eq!(rejected(&cluster, &[]).0, ["keep old", "blocked new"]);

    cluster.kill("jobmanager");
    cluster.kill("tm-1");
    std::fs::remove_dir_all(cluster.path("jobmanager")).expect("a directory");
    cluster.restart("jobmanager");
    assert!(rejected(&cluster, &[]).1.starts_with("job old of another cluster has written path "));
    commit(&cluster, &[("old.sql", &files)]);
    assert!(rejected(&cluster, &[]).1.starts_with("another cluster has left a snapshot of the job old"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_readers_of_a_table_are_deployed_after_it_and_follow_its_columns() {
    let cluster = start();
    let totals = |column: &str| {
        format!(
            "{SOURCE} CREATE MATERIALIZED TABLE totals AS SELECT id % 2 AS k, SUM({column}) AS t FROM input GROUP BY id % 2;"
        )
    };
    let overall = "SET 'execution.checkpointing.interval' = '100 ms';
        CREATE MATERIALIZED TABLE overall AS SELECT SUM(t) AS s FROM totals;";
    commit(&cluster, &[("overall.sql", overall), ("totals.sql", &totals("id"))]);
    assert_eq!(apply(&cluster, &["--plan"]), ["submit totals", "wait overall"]);
    assert_eq!(apply(&cluster, &[]), ["submit totals", "submit overall"]);
    has_row(&cluster, "SELECT s FROM overall", &json!({ "s": 6 }));

    for (column, id, sum) in [("CAST(id AS BIGINT)", 4, 10), ("id", 5, 15)] {
        commit(&cluster, &[("overall.sql", overall), ("totals.sql", &totals(column))]);
        assert_eq!(apply(&cluster, &[]), ["update totals", "update overall"]);
        add_ids(&cluster, &[id]);
        has_row(&cluster, "SELECT s FROM overall", &json!({ "s": sum }));
    }
    assert_eq!(apply(&cluster, &[]), ["unchanged totals", "unchanged overall"]);

    commit(&cluster, &[("overall.sql", overall), ("sums.sql", &totals("id"))]);
    assert_eq!(apply(&cluster, &["--prune"]), ["rename sums", "unchanged overall"]);
    add_ids(&cluster, &[6]);
    has_row(&cluster, "SELECT s FROM overall", &json!({ "s": 21 }));

    // The reader also follows its table into a file of its own.
    commit(&cluster, &[("overall.sql", overall), ("sums.sql", &(totals("id") + &copy_to("a")))]);
    assert_eq!(apply(&cluster, &[]), ["update sums", "unchanged overall"]);
    commit(&cluster, &[("overall.sql", overall), ("sums.sql", &copies(&["a"])), ("table.sql", &totals("id"))]);
    assert_eq!(apply(&cluster, &[]), ["split table", "split sums", "unchanged overall"]);
    add_ids(&cluster, &[7]);
    has_row(&cluster, "SELECT s FROM overall", &json!({ "s": 28 }));
    has_ids(&cluster, "a", &[1, 2, 3, 4, 5, 6, 7]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_impossible_split_or_merge_changes_nothing_and_its_remedy_works() {
    let cluster = start();
    let with_group = |sinks: &[&str]| copies(sinks).replace("'test/in'", "'test/in', 'group' = 'readers'");
    commit(&cluster, &[("first.sql", &with_group(&["a", "b"]))]);
    assert_eq!(apply(&cluster, &["--wait"]), ["submit first"]);
    let id = id_of(&cluster, "first");
    let split = |second: &str, flags: &[&str]| {
        commit(&cluster, &[("first.sql", &with_group(&["a"])), ("second.sql", second)]);
        let (actions, message) = rejected(&cluster, flags);
        assert_eq!(message, rejected(&cluster, &[flags, &["--plan"]].concat()).1);
        assert_eq!((actions.len(), &job(&cluster, &id)["state"]), (2, &json!("RUNNING")));
        message
    };
    assert!(split(&with_group(&["b"]), &[]).ends_with("two jobs would read reader group readers"));
    let edited = copies(&["b"]).replace("SELECT id", "SELECT id * 10");
    assert!(split(&edited, &[]).ends_with("the script second also has new or edited statements"));
    cluster.weir_json(&["quota", "set", "namespace:default", "--slots", "1"]);
    let message = split(&copies(&["b"]), &[]);
    assert!(message.contains("slot"), "{message}");
    cluster.weir_json(&["quota", "set", "namespace:default", "--remove"]);
    assert_eq!(apply(&cluster, &["--wait"]), ["split second", "split first"]);
    cluster.write("jobs/second.sql", &edited);
    assert_eq!(apply(&cluster, &[]), ["unchanged first", "update second"]);
    add_ids(&cluster, &[4]);
    has_ids(&cluster, "b", &[1, 2, 3, 40]);

    commit(&cluster, &[("first.sql", &with_group(&["a", "b"]))]);
    assert_eq!(rejected(&cluster, &["--prune"]).0, ["keep second", "blocked first"]);
    commit(&cluster, &[("first.sql", &with_group(&["a", "c"]))]);
    assert_eq!(apply(&cluster, &["--prune"]), ["stop second", "update first"]);
    has_ids(&cluster, "a", &[1, 2, 3, 4]);
    has_ids(&cluster, "c", &[1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_split_or_a_rename_continues_a_job_that_is_already_stopped() {
    let cluster = start();
    let total = "CREATE MATERIALIZED TABLE total AS SELECT id % 1 AS k, SUM(id) AS s FROM input GROUP BY id % 1;";
    commit(&cluster, &[("first.sql", &(copies(&["a"]) + total))]);
    assert_eq!(apply(&cluster, &["--wait"]), ["submit first"]);
    has_ids(&cluster, "a", &[1, 2, 3]);
    cluster.weir_json(&["stream", "truncate", "test/in", "--before", "0=3", "--force"]);
    cluster.weir_json(&["stop", "first"]);
    commit(&cluster, &[("copy.sql", &copies(&["a"])), ("total.sql", &format!("{SOURCE} {total}"))]);
    assert_eq!(apply(&cluster, &["--prune", "--wait"]), ["split copy", "split total"]);
    cluster.weir_json(&["stop", "total"]);
    std::fs::rename(cluster.path("jobs/total.sql"), cluster.path("jobs/first.sql")).expect("a file");
    assert_eq!(apply(&cluster, &["--prune"]), ["unchanged copy", "rename first"]);
    add_ids(&cluster, &[4]);
    has_ids(&cluster, "a", &[1, 2, 3, 4]);
    has_row(&cluster, "SELECT s FROM total", &json!({ "s": 10 }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_counts_the_partitions_of_all_new_streams() {
    let cluster = start();
    let quota = "[quota]\npartitions = 2\n";
    let [a, b] = ["a", "b"].map(|name| copies(&[name]).replace(&format!("test/{name}"), &format!("default/{name}")));
    commit(&cluster, &[("a.sql", &a), ("b.sql", &b), ("namespace.toml", &quota.replace('2', "1"))]);
    let (actions, message) = rejected(&cluster, &["--plan"]);
    assert_eq!(actions, ["set namespace:default", "submit a", "submit b"]);
    assert!(message.contains("partitions"), "{message}");
    cluster.write("jobs/namespace.toml", quota);
    assert_eq!(apply(&cluster, &["--plan"]), actions);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_needs_only_the_input_since_the_edit() {
    let cluster = start();
    let totals = |calls: &str| {
        format!("{SOURCE} CREATE MATERIALIZED TABLE totals AS SELECT id % 1 AS k, {calls} FROM input GROUP BY id % 1;")
    };
    let original = totals("SUM(id) AS t, MIN(id) AS m");
    commit(&cluster, &[("totals.sql", &original)]);
    assert_eq!(apply(&cluster, &[]), ["submit totals"]);
    has_row(&cluster, "SELECT t, m FROM totals", &json!({ "t": 6, "m": 1 }));
    cluster.weir_json(&["stream", "truncate", "test/in", "--before", "0=2", "--force"]);
    for (script, id) in [(&totals("SUM(id) AS t"), 4), (&original, 5)] {
        commit(&cluster, &[("totals.sql", script)]);
        assert_eq!(apply(&cluster, &[]), ["update totals"]);
        add_ids(&cluster, &[id]);
    }
    has_row(&cluster, "SELECT t, m FROM totals", &json!({ "t": 15, "m": 1 }));
    assert_eq!(apply(&cluster, &[]), ["unchanged totals"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edited_definition_updates_only_the_jobs_that_use_it() {
    let cluster = start();
    let declare = |statements: &str| assert_eq!(cluster.weir(&["sql", "-e", statements]).stderr, "");
    let stream = "WITH ('connector' = 'stream-store', 'stream' = 'test/in')";
    declare(&format!("CREATE TABLE stored (id INT) {stream}; CREATE VIEW catalogued AS SELECT id FROM stored;"));
    let copy = |name: &str, from: &str| {
        format!(
            "SET 'execution.checkpointing.interval' = '100 ms'; {} INSERT INTO {name} SELECT id FROM {from};",
            sink(name)
        )
    };
    let shared = format!(
        "CREATE VIEW scaled AS SELECT id * ${{var:factor}} AS id FROM input; CREATE TABLE input (id INT) {stream};"
    );
    let scripts = [copy("a", "scaled"), copy("b", "catalogued")];
    commit(&cluster, &[("shared.sql", &shared), ("a.sql", &scripts[0]), ("b.sql", &scripts[1])]);
    assert!(cluster.weir(&["apply", "jobs"]).stderr.contains("shared.sql: the variable factor is not defined"));
    let file = cluster.write("test.env", "# The defaults.\nfactor = 1\n");
    assert_eq!(apply(&cluster, &["--var-file", &file, "--wait"]), ["submit a", "submit b"]);
    has_ids(&cluster, "a", &[1, 2, 3]);
    has_ids(&cluster, "b", &[1, 2, 3]);

    let flags = ["--var-file", &file, "--var", "factor=10"];
    assert_eq!(apply(&cluster, &flags), ["update a", "unchanged b"]);
    declare("DROP VIEW catalogued; CREATE VIEW catalogued AS SELECT id * 100 AS id FROM stored;");
    assert_eq!(apply(&cluster, &flags), ["unchanged a", "update b"]);
    assert_eq!(apply(&cluster, &flags), ["unchanged a", "unchanged b"]);
    add_ids(&cluster, &[4]);
    has_ids(&cluster, "a", &[1, 2, 3, 40]);
    has_ids(&cluster, "b", &[1, 2, 3, 400]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_job_stays_suspended_until_the_user_decides_otherwise() {
    let cluster = start();
    commit(&cluster, &[("copy.sql", &copies(&["a"]))]);
    assert_eq!(apply(&cluster, &["--wait"]), ["submit copy"]);
    cluster.weir_json(&["suspend", "copy"]);
    assert_eq!(apply(&cluster, &["--wait"]), ["keep copy"]);
    assert_eq!(apply(&cluster, &["--resume", "copy", "--wait"]), ["resume copy"]);

    cluster.write("jobs/namespace.toml", "[jobs.copy]\nsuspended = true\n");
    assert_eq!(apply(&cluster, &[]), ["suspend copy"]);
    assert_eq!(apply(&cluster, &[]), ["keep copy"]);
    add_ids(&cluster, &[4]);
    cluster.write("jobs/namespace.toml", "[jobs.copy]\nsuspended = false\n");
    assert_eq!(apply(&cluster, &[]), ["resume copy"]);
    has_ids(&cluster, "a", &[1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_fails_before_its_first_checkpoint_fails_a_run_that_waits() {
    let cluster = start();
    let failing = copies(&["a"]).replace("SELECT id", "SELECT 1 / (id - 2)").replace("100 ms", "1 h");
    commit(&cluster, &[("copy.sql", &format!("SET 'restart-strategy.type' = 'none'; {failing}"))]);
    let (actions, message) = rejected(&cluster, &["--wait"]);
    assert_eq!(actions, ["submit copy", "wait copy"]);
    assert!(message.contains("could not evaluate 1 / (id - 2)"), "{message}");
}

#[test]
fn a_commit_that_would_break_a_reader_changes_nothing() {
    let cluster = start();
    let table =
        |column: &str| format!("{SOURCE} CREATE MATERIALIZED TABLE totals AS SELECT SUM(id) AS {column} FROM input;");
    let reader = |column: &str| format!("CREATE MATERIALIZED TABLE doubled AS SELECT 2 * {column} AS n FROM totals;");
    let is_rejected = |files: &[(&str, &str)]| {
        commit(&cluster, files);
        for flags in [&["--prune", "--plan"][..], &["--prune"]] {
            let ran = cluster.weir(&[&["apply", &cluster.path("jobs")], flags].concat());
            let output = ran.stdout + &ran.stderr;
            assert!(ran.code != 0 && output.contains("script reader does not fit"), "{flags:?}: {output}");
        }
    };
    is_rejected(&[("table.sql", &table("total")), ("reader.sql", &reader("typo"))]);
    commit(&cluster, &[("table.sql", &table("total")), ("reader.sql", &reader("total"))]);
    cluster.weir_json(&["apply", &cluster.path("jobs"), "--wait"]);
    is_rejected(&[("table.sql", &table("renamed")), ("reader.sql", &reader("total"))]);
    is_rejected(&[("reader.sql", &reader("total"))]);
    add_ids(&cluster, &[4]);
    has_row(&cluster, "SELECT n FROM doubled", &json!({"n": 20}));
}

#[test]
fn a_reader_follows_the_job_that_creates_its_stream_and_a_copied_script_is_blocked() {
    let cluster = start();
    let first = copies(&["middle"]);
    let second = first.replace("test/middle", "test/last").replace("test/in", "test/middle");
    commit(&cluster, &[("b.sql", &first), ("a.sql", &second)]);
    cluster.weir_json(&["apply", &cluster.path("jobs"), "--wait"]);
    commit(&cluster, &[("b.sql", &first), ("a.sql", &second), ("copy.sql", &first)]);
    let ran = cluster.weir(&["apply", &cluster.path("jobs")]);
    assert!(ran.code != 0 && (ran.stdout + &ran.stderr).contains("the scripts copy and b are equal"));
    cluster.write("jobs/copy.sql", &first.replace("SELECT id", "SELECT id + 0"));
    assert!(rejected(&cluster, &[]).1.ends_with("and job copy may write its rows again"));
    add_ids(&cluster, &[4]);
    has_ids(&cluster, "last", &[1, 2, 3, 4]);
}

#[test]
fn a_table_is_not_changed_if_the_update_of_its_reader_would_be_rejected() {
    let cluster = start();
    let table = |more: &str| {
        format!(
            "{SOURCE} CREATE MATERIALIZED TABLE sums AS SELECT id % 1 AS k, SUM(id) AS s{more} FROM input GROUP BY id % 1;"
        )
    };
    let reader = format!(
        "SET 'execution.checkpointing.interval' = '100 ms'; {}
         INSERT INTO a SELECT s FROM TO_CHANGELOG(input => TABLE sums) WHERE op <> 'UPDATE_BEFORE';",
        sink("a")
    );
    commit(&cluster, &[("table.sql", &table("")), ("reader.sql", &reader)]);
    assert_eq!(apply(&cluster, &["--wait"]), ["submit table", "submit reader"]);
    commit(&cluster, &[("table.sql", &table(", MAX(id) AS m")), ("reader.sql", &reader)]);
    for flags in [&["--plan"][..], &[]] {
        let (actions, message) = rejected(&cluster, flags);
        assert_eq!(actions, ["blocked table", "blocked reader"]);
        assert!(message.starts_with("job reader could not follow the tables"), "{message}");
    }
    assert_eq!(apply(&cluster, &["--from-now", "reader"]), ["update table", "update reader"]);
    add_ids(&cluster, &[4]);
    becomes(Some(json!({"id": 10})), || read(&cluster, "test/a").pop());
}

#[test]
fn a_table_that_moves_away_from_its_input_table_starts_from_the_stored_rows() {
    let cluster = start();
    let interval = "SET 'execution.checkpointing.interval' = '100 ms';";
    let sums = format!(
        "{SOURCE} CREATE MATERIALIZED TABLE sums AS SELECT id % 2 AS k, SUM(id) AS t FROM input GROUP BY id % 2;"
    );
    let overall = "CREATE MATERIALIZED TABLE overall AS SELECT SUM(t) AS s FROM sums;";
    let reader = format!("{interval} CREATE MATERIALIZED TABLE doubled AS SELECT 2 * s AS n FROM overall;");
    commit(&cluster, &[("sums.sql", &(sums.clone() + overall)), ("reader.sql", &reader)]);
    assert_eq!(apply(&cluster, &["--wait"]), ["submit sums", "submit reader"]);
    has_row(&cluster, "SELECT n FROM doubled", &json!({"n": 12}));
    cluster.weir_json(&["stream", "truncate", "test/in", "--before", "0=3", "--force"]);

    commit(
        &cluster,
        &[("sums.sql", &sums), ("overall.sql", &format!("{interval} {overall}")), ("reader.sql", &reader)],
    );
    assert!(rejected(&cluster, &[]).1.contains("which the new job overall would compute from"));
    assert_eq!(apply(&cluster, &["--start-empty", "overall"]), ["update sums", "submit overall", "unchanged reader"]);
    add_ids(&cluster, &[4]);
    has_row(&cluster, "SELECT n FROM doubled", &json!({"n": 20}));
}
