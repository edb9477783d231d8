//! Tests that the audit log records performed and rejected calls.

use serde_json::Value;
use weir_net::{Dial, Whom};
use weir_proto::pb::client::v1::ListJobsRequest;
use weir_proto::pb::client::v1::client_client::ClientClient;

use super::{DENIED, IDLE, NOT_FOUND, Site, text};

/// Formats audit records as lines, omitting the fields that vary between runs.
fn told(json_lines: &str) -> Vec<String> {
    let line = |line: &str| {
        let record: Value = serde_json::from_str(line).expect("JSON lines");
        assert_eq!(record["from"], "127.0.0.1");
        ["user", "action", "namespace", "target", "outcome", "detail"].map(|key| text(&record[key])).join(" | ")
    };
    json_lines.lines().map(line).collect()
}

fn file(site: &Site, server: &str) -> Vec<String> {
    told(&std::fs::read_to_string(site.cluster.path(&format!("{server}/audit/audit.jsonl"))).expect("a file"))
}

#[test]
fn deeds_and_refusals_are_in_the_log_and_in_the_files_and_outlive_a_restart() {
    let mut site = Site::start(&[]);
    let made = site.json(&site.admin, &["token", "create", "ada", "--role", "developer:shop"]);
    let ada = text(&made["token"]);
    let token = text(&made["id"]);
    let job = site.submit(&ada, IDLE, &["--name", "totals"]);
    let saved = text(&site.json(&ada, &["savepoint", "totals"])["id"]);
    site.ok(&ada, &["list"]);
    site.refused(&ada, &["quota", "set", "cluster", "--savepoints", "9"], DENIED);
    site.refused(&ada, &["cancel", "payroll"], NOT_FOUND);
    site.ok(&site.admin, &["quota", "set", "namespace:shop", "--savepoints", "1"]);
    site.refused(&ada, &["savepoint", "totals"], 12);
    site.ok(&ada, &["stream", "create", "shop/in"]);
    site.refused(&ada, &["stream", "describe", "bank/in"], DENIED);
    let expected = [
        format!("admin | CreateToken |  | token for ada as developer:shop | done | token {token} of ada"),
        format!("ada | Submit | shop | script job | done | job {job} (totals)"),
        format!("ada | TriggerSnapshot | shop | job {job} (totals) | done | snapshot {saved}"),
        "ada | SetQuota |  |  | refused | SetQuota requires an admin".to_owned(),
        "ada | CancelJob |  | job payroll | refused | job \"payroll\" does not exist".to_owned(),
        "admin | SetQuota |  | quota namespace:shop | done | ".to_owned(),
        format!(
            "ada | TriggerSnapshot | shop | job {job} (totals) | failed | namespace:shop has reached its limit of savepoints"
        ),
    ];
    assert_eq!(file(&site, "jobmanager"), expected);
    let refusal = "DescribeStream of stream bank/in requires the role viewer in namespace bank";
    let at_store = [
        "ada | CreateStream | shop | stream shop/in | done | ".to_owned(),
        format!("ada | DescribeStream | bank | stream bank/in | refused | {refusal}"),
    ];
    assert_eq!(file(&site, "store"), at_store);

    site.cluster.kill("jobmanager");
    site.cluster.restart("jobmanager");
    let audit = |filters: &[&str]| told(&site.ok(&site.admin, &[&["--json", "audit"], filters].concat()));
    assert_eq!(audit(&[]), expected);
    assert_eq!(audit(&["--refused", "--user", "ada"]), expected[3..5]);
    assert_eq!(audit(&["--namespace", "shop", "--since", "1h", "-n", "1"]), expected[6..]);
    assert_eq!(site.ok(&site.admin, &["audit"]).lines().count(), 1 + expected.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_calls_do_not_flood_the_audit_log() {
    let site = Site::start(&[]);
    let dial = Dial::new(Whom::JobManagers, &site.cluster.jobmanagers()[0]).expect("an address");
    let mut stranger = ClientClient::new(dial.credentials(site.credentials("")).connect().await.expect("a connection"));
    for _ in 0..300 {
        let refusal = stranger.list_jobs(ListJobsRequest::default()).await.expect_err("a refusal");
        assert_eq!(refusal.code(), tonic::Code::Unauthenticated);
    }
    // On a busy machine the one-minute window may roll over, which adds ten more records and a summary record.
    for records in [told(&site.ok(&site.admin, &["--json", "audit"])), file(&site, "jobmanager")] {
        assert!((10..=21).contains(&records.len()), "{records:#?}");
        assert!(
            records.iter().all(|record| record == " | ListJobs |  |  | refused | authentication required"),
            "{records:#?}"
        );
    }
}
