//! Tests that replies, logs and open calls give users no more than their current roles allow.

use std::io::Read;
use std::process::Stdio;

use serde_json::json;

use super::{DENIED, IDLE, Site, until};

const READS_BANK: &str = "CREATE TEMPORARY TABLE t (n INT) WITH ('connector' = 'stream-store', 'stream' = 'bank/in');
    SELECT n FROM t;";

#[test]
fn a_failure_shows_its_record_only_to_readers_of_the_input_and_never_its_control_characters() {
    let site = Site::start(&[]);
    let ada = site.token("auth0|ada", &["developer:shop", "developer:bank"]);
    let input = site.cluster.write("in.jsonl", r#"{"n": "card-4711\u001b[2J\nFORGED"}"#);
    site.ok(&ada, &["stream", "append", "bank/in", &input, "--create", "1"]);
    site.refused(&ada, &["run", &site.script(READS_BANK), "--namespace", "shop"], 5);
    let shown = site.ok(&ada, &["job", "show", "job"]);
    assert!(shown.contains("card-4711") && !shown.contains('\x1b') && !shown.contains("\nFORGED"), "{shown}");
    let log = site.ok(&ada, &["job", "log", "job"]);
    assert!(log.contains("card-4711") && !log.contains('\x1b') && !log.contains("\nFORGED"), "{log}");
    let stranger = site.token("mallory", &["developer:bank"]);
    // The jobs of other namespaces are NOT_FOUND.
    site.refused(&stranger, &["job", "log", "job", "--namespace", "shop"], 6);
    let files = site.files_with("\nFORGED");
    assert!(!files.iter().any(|file| file.starts_with("log/")), "{files:?}");

    for roles in [["operator:shop", "developer:bank"], ["developer:shop", "operator:bank"]] {
        let eve = site.token("eve", &roles);
        for command in [&["job", "show", "job"][..], &["list", "-a"]] {
            let shown = site.json(&eve, command).to_string();
            assert!(shown.contains("could not be decoded") && !shown.contains("card-4711"), "{shown}");
        }
        let log = site.json(&eve, &["job", "log", "job"]);
        assert_eq!(log["redacted"], json!(true));
        assert!(log.to_string().contains("subtask failed") && !log.to_string().contains("card-4711"), "{log}");
    }
}

#[test]
fn a_lost_namespace_is_not_named_in_quotas_and_its_use_in_a_script_is_audited() {
    let site = Site::start(&[]);
    let before = site.token("ada", &["developer:bank"]);
    let after = site.token("ada", &["developer:shop"]);
    for (token, name) in [(&before, "payroll"), (&after, "totals")] {
        let job = site.submit(token, IDLE, &["--name", name]);
        site.ok(token, &["savepoint", &job, "--name", name]);
    }
    let shown = site.ok(&after, &["quota", "show", "owner:ada"]);
    assert!(shown.contains("totals") && !shown.contains("payroll"), "{shown}");

    let script = site.script(READS_BANK);
    for command in [&["run", "-d"][..], &["sql", "-f"], &["run", "--plan", "-s", "totals"]] {
        site.refused(&after, &[command, &[&script]].concat(), DENIED);
    }
    assert_eq!(site.ok(&site.admin, &["--json", "audit", "--refused"]).matches("bank/in").count(), 3);
    site.refused(&site.admin, &["token", "create", "default", "--role", "viewer:shop"], 2);
}

#[test]
fn revoking_a_token_ends_a_query_whose_client_does_not_read() {
    let site = Site::start(&[]);
    let ada = site.token("ada", &["developer:shop"]);
    let query = "CREATE TEMPORARY TABLE t (s STRING) WITH ('connector' = 'datagen', 'rows-per-second' = '1000000');
        SELECT REPEAT(s, 10) FROM t";
    let mut command = site.command(&ada, &["sql", "--format", "csv", "-e", query]);
    let mut client = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("weir");
    client.stdout.as_mut().expect("a pipe").read_exact(&mut [0; 4096]).expect("rows");
    site.ok(&site.admin, &["token", "revoke", &ada]);
    until("the query has ended", || site.json(&site.admin, &["list", "--all-namespaces"]) == json!([]));
    client.kill().expect("weir");
    client.wait().expect("weir");
}
