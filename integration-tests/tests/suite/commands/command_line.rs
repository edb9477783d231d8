//! Tests that the CLI reports jobs, records, warnings and errors accurately.

use std::process::Command;

use serde_json::{Value, json};
use weir_integration_tests::cluster::{Cluster, Ran, binary_path};
use weir_integration_tests::jobs::job_in_state;
use weir_proto::pb::client::v1::JobState;

use crate::support::{append, has_read, readings, submit, totals_script};

const EVENTS: u64 = 50_000;

/// Returns a script that writes a bounded generator's auctions to an Arrow stream.
fn auctions() -> String {
    format!(
        "CREATE TABLE events (event_type INT, auction ROW<id BIGINT, category BIGINT>)
         WITH ('connector' = 'nexmark', 'events.num' = '{EVENTS}', 'splits' = '2');
         CREATE TABLE auctions (id BIGINT, name STRING, even BOOLEAN)
         WITH ('connector' = 'stream-store', 'stream' = 'test/auctions', 'format' = 'arrow', 'sink.partitions' = '2');
         INSERT INTO auctions SELECT auction.id, CONCAT('a', CAST(auction.id AS STRING)), MOD(auction.id, 2) = 0
         FROM events WHERE event_type = 1;"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn ended_job_keeps_its_metrics_and_its_arrow_rows_are_read_as_json() {
    let cluster = Cluster::start(2, 1);
    let script = cluster.write("auctions.sql", &auctions());
    let ended = cluster.weir_json(&["run", "-p", "2", &script]);
    assert_eq!(ended["state"], "FINISHED");
    // Of 50 events 3 are auctions.
    let expected = EVENTS * 3 / 50;
    let detail = cluster.weir_json(&["job", "show", "auctions"]);
    assert_eq!(detail["rows_out"], expected, "{detail:#}");
    let subtasks = detail["chains"].as_array().expect("chains").iter().flat_map(|chain| chain["subtasks"].as_array());
    let states: Vec<&Value> = subtasks.flatten().map(|subtask| &subtask["state"]).collect();
    assert!(!states.is_empty() && states.iter().all(|state| *state == "FINISHED"), "{detail:#}");

    let read = cluster.weir(&["stream", "read", "test/auctions"]);
    assert_eq!(read.code, 0, "{}", read.stderr);
    let mut ids: Vec<i64> = Vec::new();
    for line in read.stdout.lines() {
        let row: Value = serde_json::from_str(line).expect("a JSON line");
        let id = row["id"].as_i64().expect("an id");
        assert_eq!(row, json!({"id": id, "name": format!("a{id}"), "even": id % 2 == 0}));
        ids.push(id);
    }
    ids.sort_unstable();
    let expected: Vec<i64> = (1_000..).take(usize::try_from(expected).expect("a count")).collect();
    assert_eq!(ids, expected);
    let read = cluster.weir(&["stream", "read", "test/auctions", "--partition", "1", "--limit", "1", "--json"]);
    let place: Value = serde_json::from_str(&read.stdout).expect("one JSON line");
    assert_eq!((&place["partition"], &place["offset"]), (&json!(1), &json!(0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_read_with_their_keys_and_lines_that_are_no_objects_are_refused() {
    let cluster = Cluster::start(0, 1);
    let good = cluster.write("good.jsonl", "{\"user\":\"ann\",\"n\":1}\n{\"user\":7,\"n\":2}\n");
    let ran = cluster.weir(&["stream", "append", "test/in", &good, "--create", "1", "--key", "user"]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let read = cluster.weir(&["stream", "read", "test/in", "--json"]);
    let rows: Vec<Value> = read.stdout.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let row = |offset: u64, key: &str, value: Value| json!({"partition": 0, "offset": offset, "key": key, "event_time_ms": null, "value": value});
    assert_eq!(rows, [row(0, "ann", json!({"user": "ann", "n": 1})), row(1, "7", json!({"user": 7, "n": 2}))]);
    for line in ["[1, 2]", "\"text\"", "{\"a\":"] {
        let bad = cluster.write("bad.jsonl", &format!("{{\"n\":3}}\n{line}\n"));
        for arguments in [&["stream", "append", "test/in", &bad][..], &["stream", "append", "test/in", &bad, "-k", "n"]]
        {
            let ran = cluster.weir(arguments);
            assert_eq!(ran.code, 5, "{line}: {}", ran.stderr);
            assert!(ran.stderr.starts_with("error[MALFORMED_RECORD]: line 2 is not a JSON object"), "{}", ran.stderr);
        }
    }
}

#[test]
fn written_data_is_read_back_unchanged() {
    let cluster = Cluster::start(1, 1);
    let ok = |ran: Ran| {
        assert_eq!(ran.code, 0, "{}", ran.stderr);
        ran.stdout
    };
    let lines = "\0a\r\n\0\0\n\u{feff}b\n";
    let file = cluster.write("raw", lines);
    ok(cluster.weir(&["stream", "append", "test/raw", &file, "--create", "1", "--raw"]));
    assert_eq!(ok(cluster.weir(&["stream", "read", "test/raw"])), lines);
    let input = std::fs::File::open(cluster.write("in", "{\"n\":1}\r\n")).expect("a file");
    ok(cluster.weir_with_input(&["stream", "append", "test/in", "-", "--create", "1"], input.into()));
    assert_eq!(ok(cluster.weir(&["stream", "read", "test/in"])), "{\"n\":1}\n");
    let script = cluster.write(
        "maps.sql",
        "\u{feff}CREATE TABLE m (n INT, m MAP<STRING, INT>) WITH ('connector' = 'stream-store', 'stream' = 'test/m', 'format' = 'arrow');
         INSERT INTO m VALUES (CAST(NULL AS INT), MAP['a', 1, 'b', CAST(NULL AS INT)]);",
    );
    ok(cluster.weir(&["run", &script]));
    assert_eq!(ok(cluster.weir(&["stream", "read", "test/m"])), "{\"n\":null,\"m\":{\"a\":1,\"b\":null}}\n");
}

#[test]
fn run_and_explain_show_warnings_and_errors_can_be_json() {
    let cluster = Cluster::start(1, 1);
    let script = |option: &str| {
        let text =
            format!("SET {option}; CREATE TABLE b (n INT) WITH ('connector' = 'blackhole'); INSERT INTO b VALUES (1);");
        cluster.write("option.sql", &text)
    };
    let tuned = script("'pipeline.object-reuse' = 'true'");
    let warning = "option 'pipeline.object-reuse' has no effect in Weir and is ignored";
    for command in ["run", "explain"] {
        assert_eq!(cluster.weir(&[command, &tuned]).stderr, format!("warning: {warning}\n"), "{command}");
        assert_eq!(cluster.weir_json(&[command, &tuned])["warnings"], json!([warning]), "{command}");
    }
    let refused = cluster.weir(&["--json", "run", &script("'table.exec.state.ttl' = '6M'")]);
    let error: Value = serde_json::from_str(&refused.stderr).expect("JSON");
    assert_eq!((refused.code, &error["error"]["code"]), (2, &json!("INVALID_ARGUMENT")));
    let refused = cluster.weir(&["--json", "policy", "set", "namespace:shop", "--keep-for", "6M"]);
    let error: Value = serde_json::from_str(&refused.stderr).expect("JSON");
    assert_eq!((refused.code, &error["error"]["code"]), (2, &json!("INVALID_ARGUMENT")));
    assert!(error["error"]["hint"].as_str().expect("a hint").starts_with("Write 6min for minutes"));
}

#[tokio::test(flavor = "multi_thread")]
async fn cancel_returns_after_the_job_ends_and_an_attached_client_fails() {
    let cluster = Cluster::start(1, 1);
    let ran = cluster.weir(&["stream", "create", "test/in"]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let script = cluster.write(
        "copy.sql",
        "CREATE TABLE a (n INT) WITH ('connector' = 'stream-store', 'stream' = 'test/in');
         CREATE TABLE b (n INT) WITH ('connector' = 'blackhole');
         INSERT INTO b SELECT n FROM a;",
    );
    let mut follower = cluster.weir_in_background(&["run", &script]);
    job_in_state(&cluster, "copy", JobState::Running).await;
    assert_eq!(cluster.weir_json(&["cancel", "copy"])["state"], "CANCELLED");
    assert_eq!(follower.wait().expect("a child of this process").code(), Some(18), "the code of CANCELLED");
}

#[test]
fn closed_output_pipe_is_not_an_error() {
    let (reader, closed) = std::io::pipe().expect("a pipe");
    drop(reader);
    let end = || closed.try_clone().expect("another handle");
    for (program, arguments) in [
        ("weir", &["completions", "bash"][..]),
        ("weir", &["snapshots", "--help"]),
        ("weir-store", &["--print-config"]),
    ] {
        let ran = Command::new(binary_path(program)).args(arguments).stdout(end()).output().expect("a binary");
        let errors = String::from_utf8_lossy(&ran.stderr);
        assert_eq!((ran.status.code(), &*errors), (Some(0), ""), "{program} {arguments:?}");
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut stop = Command::new(binary_path("weir"));
    stop.args(["cluster", "stop", "--dir"]).arg(directory.path()).stderr(end());
    assert_eq!(stop.output().expect("a binary").status.code(), Some(6), "the code of NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn orphaned_store_resources_can_be_released_by_name() {
    let cluster = Cluster::start(1, 1);
    append(&cluster, "test/in", &readings(0, 100));
    let job = submit(&cluster, &totals_script("1 s"), &[]);
    has_read(&cluster, &job, 100).await;
    let group = cluster.weir_json(&["group", "list"])[0]["name"].as_str().expect("a name").to_owned();
    let refused = cluster.weir(&["group", "delete", &group]);
    assert_eq!(refused.code, 14, "{}", refused.stderr);
    assert!(refused.stderr.contains("--force"), "{}", refused.stderr);

    let stopped = cluster.weir_json(&["stop", &job]);
    let savepoint = stopped["id"].as_str().expect("an id");
    let holds = || {
        let pins = cluster.weir_json(&["stream", "pins", "test/in"]);
        pins.as_array().expect("a list").iter().any(|pin| pin["holder"] == savepoint)
    };
    assert!(holds());
    let refused = cluster.weir(&["stream", "unpin", "test/in", savepoint, "sp-other"]);
    assert_eq!(refused.code, 6, "{}", refused.stderr);
    assert!(holds(), "all or none");
    let dropped = cluster.weir_json(&["stream", "unpin", "test/in", savepoint]);
    assert_eq!(dropped, json!({"stream": "test/in", "unpinned": [savepoint]}));
    assert!(!holds());
}

#[test]
fn a_command_without_its_subcommand_shows_its_help() {
    let cluster = Cluster::start(0, 1);
    for (arguments, subcommand) in [(&[] as &[&str], "quickstart"), (&["stream"], "truncate")] {
        let ran = cluster.weir(arguments);
        assert_eq!(ran.code, 2, "{}", ran.stderr);
        assert!(ran.stderr.contains("Commands:") && ran.stderr.contains(subcommand), "{}", ran.stderr);
    }
}

#[test]
fn the_help_of_each_server_has_examples_that_parse() {
    for server in ["weir-jobmanager", "weir-taskmanager", "weir-store"] {
        // Arguments are parsed in order, so an invalid one is reported before `--help` takes effect.
        let help = |arguments: &str| {
            let output = Command::new(binary_path(server)).args(arguments.split_whitespace()).arg("--help").output();
            let output = output.expect("the server binary");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            String::from_utf8(output.stdout).expect("UTF-8")
        };
        for example in help("").split_once("Examples:\n").expect("examples").1.lines() {
            help(example.trim().strip_prefix(server).expect("an example of this server"));
        }
    }
}
