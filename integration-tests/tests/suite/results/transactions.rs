//! Tests stream transactions with real processes: their visibility to readers, their survival when the store is killed,
//! and their CLI commands.

use std::io::Write;
use std::time::Duration;

use serde_json::json;
use weir_integration_tests::cluster::Cluster;
use weir_store_client::{LiveTransaction, Producer, ProducerOptions, StoreClient};
use weir_types::ids::{Epoch, ProducerId, TransactionId};
use weir_types::store::{StreamOptions, TransactionSpec};
use weir_types::stream::{StreamCut, StreamName};

fn id(id: &str) -> TransactionId {
    TransactionId::new(id).expect("a name")
}

async fn write(client: &StoreClient, stream: &StreamName, transaction: &str, value: &str) {
    let producer = ProducerId::new(format!("p-{transaction}")).expect("a name");
    let spec = TransactionSpec { id: id(transaction), producer: producer.clone(), epoch: Epoch(0), lease_ms: 600_000 };
    let info = client.begin_transaction(stream, &spec).await.expect("begun");
    let options = ProducerOptions { id: Some(producer), ..ProducerOptions::default() };
    let mut producer = Producer::open(client, stream, options).await.expect("open");
    producer.enter_transaction(Some(info.number)).await.expect("entered");
    producer.send(None, value.as_bytes(), None).await.expect("sent");
    producer.flush().await.expect("durable");
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_outlive_a_kill_of_the_store_and_are_listed_and_aborted_by_hand() {
    let mut cluster = Cluster::start(0, 1);
    let client = StoreClient::connect(&cluster.address("store")).expect("an address");
    let stream: StreamName = "test/tx".parse().expect("a name");
    client.create_stream(&stream, &StreamOptions::new(1), false).await.expect("created");
    for (transaction, value) in [("committed", "a"), ("prepared", "b"), ("open", "c")] {
        write(&client, &stream, transaction, value).await;
    }
    for prepared in ["committed", "prepared"] {
        client.prepare_transaction(&stream, &id(prepared), &StreamCut::default(), None).await.expect("prepared");
    }
    client.commit_transactions(&stream, &[id("committed")]).await.expect("committed");

    cluster.kill("store");
    cluster.restart("store");
    let client = StoreClient::connect(&cluster.address("store")).expect("an address");
    client.wait_ready(Duration::from_secs(60)).await.expect("the store is back");
    let read = |isolation: &str| {
        let read = cluster.weir(&["stream", "read", "test/tx", "--isolation", isolation]);
        assert_eq!(read.code, 0, "{}", read.stderr);
        read.stdout
    };
    assert_eq!((read("committed").as_str(), read("uncommitted").as_str()), ("a\n", "a\nb\nc\n"));
    let list = || {
        let all = cluster.weir_json(&["stream", "transactions", "list", "test/tx"]);
        let all = all.as_array().expect("a list").iter();
        all.map(|info| json!([info["spec"]["id"], info["state"]])).collect::<Vec<_>>()
    };
    let before = [json!(["committed", "committed"]), json!(["prepared", "prepared"]), json!(["open", "open"])];
    assert_eq!(list(), before);

    let refused = cluster.weir(&["stream", "transactions", "abort", "test/tx", "open", "prepared"]);
    assert!(
        refused.stderr.starts_with("error[FAILED_PRECONDITION]: transaction prepared is prepared"),
        "{}",
        refused.stderr
    );
    assert_eq!(list(), before, "all or none");
    let unknown = cluster.weir(&["stream", "transactions", "abort", "test/tx", "other"]);
    assert!(unknown.stderr.starts_with("error[NOT_FOUND]"), "{}", unknown.stderr);
    let aborted = cluster.weir(&["stream", "transactions", "abort", "test/tx", "open"]);
    assert_eq!((aborted.code, aborted.stdout.as_str()), (0, "transaction open aborted\n"), "{}", aborted.stderr);
    client.commit_transactions(&stream, &[id("prepared")]).await.expect("committed");
    assert_eq!(read("committed"), "a\nb\n");
    let by_hand = json!(["open", {"aborted": {"reason": "by hand"}}]);
    assert_eq!(list(), [json!(["committed", "committed"]), json!(["prepared", "committed"]), by_hand]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_outlives_an_outage_that_is_longer_than_its_lease() {
    // The lease is longer than the stalls of a busy machine, and the outage is longer than the lease.
    let lease = Duration::from_secs(10);
    let outage = Duration::from_secs(12);
    let mut cluster = Cluster::start(0, 1);
    let client = StoreClient::connect(&cluster.address("store")).expect("an address");
    let stream: StreamName = "test/tx".parse().expect("a name");
    client.create_stream(&stream, &StreamOptions::new(1), false).await.expect("created");
    let name = ProducerId::new("p").expect("a name");
    let lease_ms = lease.as_millis() as u64;
    let spec = TransactionSpec { id: id("long"), producer: name.clone(), epoch: Epoch(0), lease_ms };
    let transaction = LiveTransaction::begin(&client, &stream, &spec).await.expect("begun");
    let options = ProducerOptions { id: Some(name), ..ProducerOptions::default() };
    let mut producer = Producer::open(&client, &stream, options).await.expect("open");
    producer.enter_transaction(Some(transaction.number())).await.expect("entered");
    producer.send(None, b"before", None).await.expect("sent");
    producer.flush().await.expect("durable");

    cluster.kill("store");
    producer.send(None, b"meanwhile", None).await.expect("sent");
    tokio::time::sleep(outage).await;
    cluster.restart("store");
    client.wait_ready(Duration::from_secs(60)).await.expect("the store is back");

    let ends = producer.flush().await.expect("durable");
    client.prepare_transaction(&stream, transaction.id(), &ends, None).await.expect("prepared");
    client.commit_transactions(&stream, &[id("long")]).await.expect("committed");
    let read = cluster.weir(&["stream", "read", "test/tx"]);
    assert_eq!((read.code, read.stdout.as_str()), (0, "before\nmeanwhile\n"), "{}", read.stderr);
}

#[test]
fn piped_lines_are_committed_when_the_pipe_is_idle() {
    let cluster = &Cluster::start(0, 1);
    let created = cluster.weir(&["stream", "create", "test/tx"]);
    assert_eq!(created.code, 0, "{}", created.stderr);
    std::thread::scope(|scope| {
        let (input, mut lines) = std::io::pipe().expect("a pipe");
        let append = ["stream", "append", "test/tx", "--producer", "feed"];
        let appending = scope.spawn(move || cluster.weir_with_input(&append, input.into()));
        lines.write_all(b"{\"n\":1}\n{\"n\":2}\n").expect("written");
        let read = cluster.weir(&["stream", "read", "test/tx", "--follow", "--limit", "2"]);
        assert_eq!((read.code, read.stdout.as_str()), (0, "{\"n\":1}\n{\"n\":2}\n"), "{}", read.stderr);
        drop(lines);
        let appended = appending.join().expect("no panic");
        let expected = "2 records appended to test/tx, after 0 appended earlier\n";
        assert_eq!((appended.code, appended.stdout.as_str()), (0, expected), "{}", appended.stderr);
    });
    // The lines before an invalid line also become visible immediately.
    let file = cluster.path("lines");
    std::fs::write(&file, b"{\"n\":3}\n\xff\n").expect("a file");
    let refused = cluster.weir(&["stream", "append", "test/tx", &file, "--producer", "other"]);
    assert_eq!(refused.code, 5, "{}", refused.stderr);
    let read = cluster.weir(&["stream", "read", "test/tx", "--from", "2"]);
    assert_eq!((read.code, read.stdout.as_str()), (0, "{\"n\":3}\n"), "{}", read.stderr);
}

#[test]
fn append_follow_continues_with_the_new_file_after_log_rotation() {
    let cluster = Cluster::start(0, 1);
    assert_eq!(cluster.weir(&["stream", "create", "test/log"]).code, 0);
    let log = cluster.write("app.log", "{\"n\":1}\n");
    let append = ["stream", "append", "test/log", &log, "--producer", "p", "--follow"];
    let mut following = cluster.weir_in_background(&append);
    let read = |limit| cluster.weir(&["stream", "read", "test/log", "--follow", "--limit", limit]).stdout;
    let before = read("1");
    std::fs::rename(&log, cluster.path("app.log.1")).expect("a file");
    cluster.write("app.log", "{\"n\":2}\n");
    let after = read("2");
    following.kill().expect("a process that runs");
    following.wait().expect("a child of this process");
    assert_eq!((before.as_str(), after.as_str()), ("{\"n\":1}\n", "{\"n\":1}\n{\"n\":2}\n"));
}
