//! Tests TLS: no node can impersonate another, and certificates can be rotated while jobs run.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tokio_stream::StreamExt;
use weir_integration_tests::cluster::{Cluster, binary_path};
use weir_integration_tests::jobs::checkpoint_after;
use weir_net::authority::{Authority, Layout};
use weir_net::{Channel, Credentials, Dial, NodeName, Whom};
use weir_proto::from_status;
use weir_proto::pb::control::v1::{self as control, coordinator_client::CoordinatorClient};
use weir_proto::pb::data::v1::{self as data, data_plane_client::DataPlaneClient};
use weir_proto::pb::diagnostics::v1::{SnapshotEventsRequest, diagnostics_client::DiagnosticsClient};
use weir_proto::pb::members::v1::{self as members, members_client::MembersClient};
use weir_proto::pb::results::v1::results_client::ResultsClient;
use weir_store_client::StoreClient;
use weir_types::ids::{ClusterId, Term};
use weir_types::release::RELEASE;
use weir_types::{Code, Result};

use crate::support::exactly_once::{ends_exactly_once, exact_script};
use crate::support::{append, ends_exactly, has_read, metric, readings, submit};

fn node(name: &str) -> NodeName {
    name.parse().expect("the name of a node")
}

/// Returns node credentials with a new certificate from the cluster's CA.
fn credentials(layout: &Layout, name: &str) -> Credentials {
    Authority::open(layout).expect("a CA").issue(&node(name), &[], 1).expect("a certificate");
    layout.security(&node(name)).open(&Whom::Nodes).expect("its files").expect("certificates").credentials()
}

async fn dial(address: &str, credentials: &Credentials) -> Channel {
    Dial::new(Whom::Nodes, address)
        .expect("an address")
        .credentials(credentials.clone())
        .connect()
        .await
        .expect("a node")
}

fn outcome<T>(answer: std::result::Result<T, tonic::Status>) -> Result<(), Code> {
    answer.map(drop).map_err(|status| from_status(&status).code)
}

/// Connects to a JobManager as member 7, and optionally sends a Raft message.
async fn as_member(channel: Channel, raft: Option<&'static [u8]>) -> Result<(), Code> {
    use members::member_message::Message;
    let said = members::Addresses { from: 7, release: RELEASE.to_owned(), ..members::Addresses::default() };
    let messages = [Message::Addresses(said)].into_iter().chain(raft.map(|raft| Message::Raft(raft.into())));
    let messages = messages.map(|message| members::MemberMessage { message: Some(message) });
    outcome(MembersClient::new(channel).exchange(tokio_stream::iter(messages)).await)
}

async fn registers_as_tm_7(channel: Channel) -> Result<(), Code> {
    let task_manager_id = "tm-7".to_owned();
    let data_address = "127.0.0.1:1".to_owned();
    let register = control::Register { task_manager_id, data_address, slots: 1, ..control::Register::default() };
    let message =
        control::TaskManagerMessage { message: Some(control::task_manager_message::Message::Register(register)) };
    outcome(CoordinatorClient::new(channel).session(tokio_stream::once(message)).await)
}

async fn exchanges_as_tm_7(channel: Channel) -> Result<(), Code> {
    let hello = data::frame::Body::Hello(data::Hello { version: 1, task_manager_id: "tm-7".to_owned() });
    let frames = tokio_stream::once(data::Frame { channel: 0, body: Some(hello) });
    match DataPlaneClient::new(channel).exchange(frames).await {
        Ok(credits) => outcome(credits.into_inner().next().await.transpose()),
        refused => outcome(refused),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_good_for_its_own_name_and_no_other() {
    // Otherwise this process would be an admin, which may act as any node.
    let cluster = Cluster::start_secured(&binary_path(""), 1, 1, &["security.trust_local_users=false"]);
    let layout = cluster.certificates();
    let jobmanager = cluster.address("jobmanager");
    let store = cluster.address("store");
    let exchange = cluster.exchange_address("tm-1");
    let denied = Err(Code::PermissionDenied);
    let unknown = Err(Code::Unauthenticated);
    // The expected results of calling as member 7, as TaskManager tm-7, as any JobManager, and as any TaskManager.
    let callers = [
        (credentials(&layout, "jobmanager/7"), [Ok(()), denied, Ok(()), denied]),
        (credentials(&layout, "jobmanager/8"), [denied, denied, Ok(()), denied]),
        (credentials(&layout, "taskmanager/tm-7"), [denied, Ok(()), denied, Ok(())]),
        (credentials(&layout, "taskmanager/tm-8"), [denied, denied, denied, Ok(())]),
        (credentials(&layout, "taskmanagers"), [denied, Ok(()), denied, Ok(())]),
        (credentials(&layout, "store"), [denied; 4]),
        (cluster.credentials(), [unknown; 4]),
        (Credentials::NONE, [unknown; 4]),
    ];
    for (row, (caller, [member, tm_7, any_jobmanager, any_task_manager])) in callers.into_iter().enumerate() {
        let channel = dial(&jobmanager, &caller).await;
        assert_eq!(as_member(channel.clone(), None).await, member, "raft, row {row}");
        assert_eq!(registers_as_tm_7(channel.clone()).await, tm_7, "session, row {row}");
        assert_eq!(exchanges_as_tm_7(dial(&exchange, &caller).await).await, tm_7, "exchange, row {row}");
        assert_eq!(
            outcome(ResultsClient::new(channel).deliver(tokio_stream::empty()).await),
            any_task_manager,
            "rows, row {row}"
        );
        for address in [&jobmanager, &store, &exchange] {
            let request = SnapshotEventsRequest { snapshot: "chk-1".to_owned() };
            let answer = DiagnosticsClient::new(dial(address, &caller).await).snapshot_events(request).await;
            assert_eq!(outcome(answer), any_jobmanager, "diagnostics, row {row}");
        }
        let client = StoreClient::connect_as(&store, caller).expect("an address");
        let leader = client.leading(&ClusterId::new("another").expect("an id"), Term(9)).expect("a client");
        let led = leader.list_streams(None).await.map(drop).map_err(|error| error.code);
        match any_jobmanager {
            Ok(()) => assert_eq!(led, Ok(()), "leader, row {row}"),
            // The error code depends on which check runs first.
            Err(_) => assert!([denied, unknown].contains(&led), "leader, row {row}: {led:?}"),
        }
    }

    // A frame of raft with a heartbeat (field 1) to member 1 (field 2) from a member (field 3), in term 1 (field 4).
    let channel = dial(&jobmanager, &credentials(&layout, "jobmanager/7")).await;
    assert_eq!(as_member(channel.clone(), Some(&[1, 0x08, 8, 0x10, 1, 0x18, 7, 0x20, 1])).await, Ok(()));
    assert_eq!(as_member(channel, Some(&[1, 0x08, 8, 0x10, 1, 0x18, 8, 0x20, 1])).await, denied);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ca_and_all_certificates_are_replaced_under_a_running_job() {
    let mut cluster = Cluster::start_secured(&binary_path(""), 2, 1, &[]);
    let rows = readings(0, 6000);
    append(&cluster, "test/in", &rows[..2000]);
    let job = submit(&cluster, &exact_script("100 ms"), &["-p", "2"]);
    has_read(&cluster, &job, 2000).await;

    let old = cluster.certificates();
    let new = Layout(cluster.path("new").into());
    let names = ["store", "jobmanager/1", "taskmanager/tm-1", "taskmanager/tm-2"];
    cluster.weir_json(&[&["certificates", &cluster.path("new")], &names[..]].concat());
    let text = |path: &Path| std::fs::read_to_string(path).expect("a file");
    let trust = |authorities: String| {
        for path in names.iter().map(|name| old.ca_of(&node(name))).chain([old.ca()]) {
            std::fs::write(path.with_extension("new"), &authorities).expect("a writable directory");
            std::fs::rename(path.with_extension("new"), path).expect("a writable directory");
        }
    };
    let before = Credentials::trusting(&old.ca()).expect("a CA");
    let outdated = cluster.write("outdated.pem", &text(&old.ca()));
    trust(text(&old.ca()) + &text(&new.ca()));
    for name in names {
        std::fs::rename(new.certificate(&node(name)), old.certificate(&node(name))).expect("a certificate");
        dial(&cluster.address("jobmanager"), &before).await;
    }
    trust(text(&new.ca()));
    let refused = cluster.weir(&["--ca", &outdated, "list"]);
    assert!(refused.code != 0 && refused.stderr.contains("UnknownIssuer"), "{}", refused.stderr);

    append(&cluster, "test/in", &rows[2000..]);
    checkpoint_after(&cluster, &job, 0).await;
    ends_exactly_once(&cluster, &job, &rows).await;

    // Restart the store and submit a new job, so that only new connections are used.
    cluster.kill("store");
    cluster.restart("store");
    cluster.weir_json(&["stream", "delete", "test/out", "--force"]);
    let job = submit(&cluster, &exact_script("100 ms"), &["-p", "2"]);
    ends_exactly(&cluster, &job, &rows).await;
    let taken = metric(&cluster, "tm-2", "weir_certificate_reloads_total{outcome=\"taken\"}").await;
    assert!(taken.is_some_and(|taken| taken >= 1.0), "{taken:?}");
}

#[test]
fn a_server_with_the_certificate_of_another_does_not_start() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let run = |program: &str, arguments: &[&str]| {
        Command::new(binary_path(program)).args(arguments).current_dir(dir.path()).output().expect("a program")
    };
    let made: Value = serde_json::from_slice(&run("weir", &["--json", "certificates", "."]).stdout).expect("JSON");
    let settings: BTreeMap<String, String> =
        serde_json::from_value(made["nodes"]["taskmanager/tm-1"].clone()).expect("settings");
    let settings: Vec<String> = settings.iter().map(|(key, path)| format!("--set={key}={path}")).collect();
    let anywhere = ["--listen=127.0.0.1:0", "--http-listen=127.0.0.1:0", "--jobmanager=127.0.0.1:1"];
    let refused = run("weir-taskmanager", &[&anywhere[..], &["--id=tm-2", &settings[0], &settings[1]]].concat());
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(said.contains("this is TaskManager tm-2, but its certificate was issued for taskmanager/tm-1"), "{said}");
    assert_eq!(run("weir", &["certificates", ".", "worker/1"]).status.code(), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_without_certificates_says_so_and_names_a_store_that_it_cannot_reach() {
    let mut cluster = Cluster::start_from(&binary_path(""), 1, 1, &[]);
    let warning = "not secured: anyone who can reach its ports";
    assert!(cluster.weir(&["cluster", "status"]).stdout.contains(warning));
    for process in ["store", "jobmanager", "tm-1"] {
        let log = std::fs::read_to_string(cluster.path(&format!("log/{process}.log"))).expect("a log");
        assert!(log.contains(warning) && log.contains("weir certificates"), "{log}");
        assert_eq!(metric(&cluster, process, "weir_secured").await, Some(0.0));
    }
    cluster.kill("store");
    let ran = cluster.weir(&["run", "-d", &cluster.write("job.sql", &exact_script("1 h"))]);
    let expected = format!("could not reach the stream store at {}", cluster.address("store"));
    assert!(
        [&expected, "Connection refused", "store_address"].iter().all(|part| ran.stderr.contains(part)),
        "{}",
        ran.stderr
    );
}
