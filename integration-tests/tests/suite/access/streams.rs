//! Tests access control for streams and reader groups, including the tokens of jobs.

use serde_json::{Value, json};
use weir_access::tokens;
use weir_integration_tests::oracle::{fold, tumble};
use weir_net::NodeName;
use weir_store_client::{Reader, ReaderOptions, StoreClient};
use weir_types::Code;
use weir_types::access::Secret;
use weir_types::ids::{Epoch, PartitionId};
use weir_types::stream::{Offset, StreamCut, StreamName};

use super::{DENIED, NOT_FOUND, Site, each, text, until};
use crate::support::{PARTITIONS, lines, readings, totals_script};

fn keyring(site: &Site) -> Value {
    serde_json::from_slice(&std::fs::read(site.cluster.path("store/keyring.json")).expect("a file")).expect("JSON")
}

#[test]
fn a_job_reads_and_writes_its_streams_by_a_token_that_ends_with_it() {
    let site = Site::start(&[]);
    let [ada, bob] = ["ada", "bob"].map(|user| site.token(user, &["developer:test"]));
    let eve = site.token("eve", &["developer:bank"]);
    let rows = readings(0, 2_000);
    let input = site.cluster.write("in.jsonl", &lines(&rows));
    site.ok(&ada, &["stream", "append", "test/in", &input, "--create", PARTITIONS, "--key", "sensor"]);
    site.ok(&eve, &["stream", "create", "bank/in"]);
    let script = totals_script("1 h");
    let exactly_once = script.replace("'test/out'", "'test/out', 'sink.delivery-guarantee' = 'exactly-once'");
    let job = site.submit(&ada, &exactly_once.replace("'test/in'", "'test/in', 'group' = 'totals'"), &[]);
    until("the job has read it all", || site.json(&ada, &["job", "show", &job])["rows_in"] == 2_000);
    let jobs: Vec<Value> = keyring(&site)["jobs"].as_object().expect("jobs").values().cloned().collect();
    assert_eq!(
        jobs,
        [json!({ "owner": "ada", "streams": { "job": job, "reads": ["test/in"], "writes": ["test/out"] } })]
    );

    let reads_others = site.script(&script.replace("test/out", "bank/out"));
    let why = "stream test/in requires the role developer in namespace test";
    assert_eq!(site.refused(&eve, &["run", "-d", &reads_others], DENIED), why);
    let own = script.replace("test/", "bank/");
    let by_others_group =
        site.script(&own.replace("'bank/in'", "'bank/in', 'group' = 'totals', 'scan.startup.mode' = 'group'"));
    assert_eq!(site.refused(&eve, &["run", "-d", &by_others_group], 14), "reader group name totals is already in use");
    assert_eq!(each(&site.json(&eve, &["stream", "list"]), "name"), ["bank/in"]);
    assert_eq!(site.refused(&eve, &["group", "describe", "totals"], NOT_FOUND), "reader group totals does not exist");
    assert_eq!(
        site.refused(&ada, &["group", "delete", "totals"], DENIED),
        "changing the reader group of a job requires an admin"
    );

    let open = || site.json(&ada, &["stream", "transactions", "list", "test/out"]);
    until("it has written a window", || open() != json!([]));
    let why = "acting on the producers or transactions of a job requires an admin";
    let abort = ["stream", "transactions", "abort", "test/out", &text(&open()[0]["spec"]["id"]), "--force"];
    assert_eq!(site.refused(&bob, &abort, DENIED), why);
    assert_eq!(site.refused(&bob, &["stream", "append", "test/out", &input, "--producer", &job], DENIED), why);

    site.ok(&bob, &["stop", "--drain", &job]);
    let written = site.ok(&bob, &["stream", "read", "test/out"]);
    let written: Vec<Value> = written.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!(fold(&written, "sensor"), tumble(&rows, "sensor", "at", "reading", 1000));
    until("the job's token has ended", || keyring(&site)["jobs"] == json!({}));

    let others = "stream test/out belongs to ada: only its owner or an admin may do this";
    assert_eq!(site.refused(&bob, &["stream", "delete", "test/out"], DENIED), others);
    assert_eq!(site.refused(&bob, &["stream", "truncate", "test/out", "--before", "0=1"], DENIED), others);
    assert_eq!(site.refused(&ada, &["stream", "delete", "test/out", "--force"], DENIED), "force requires an admin");
    site.ok(&ada, &["stream", "delete", "test/out"]);
    site.ok(&bob, &["stream", "create", "test/out"]);
    site.ok(&ada, &["stream", "create", "test/out", "--if-not-exists"]);
    site.refused(&ada, &["stream", "delete", "test/out"], DENIED);
}

#[test]
fn a_job_survives_the_rotation_of_the_job_key_and_loses_its_old_token_when_it_restarts() {
    let site = Site::start(&[]);
    let input = site.cluster.write("in.jsonl", "{}\n");
    let append = || site.ok(&site.admin, &["stream", "append", "test/in", &input, "--create", "1"]);
    let hashes = || keyring(&site)["jobs"].as_object().expect("jobs").keys().cloned().collect::<Vec<_>>();
    append();
    let script = "CREATE TABLE t (a INT) WITH ('connector' = 'stream-store', 'stream' = 'test/in');
        CREATE TABLE o (a INT) WITH ('connector' = 'blackhole'); INSERT INTO o SELECT a FROM t;";
    let job = site.submit(&site.admin, script, &["-p", "1"]);
    let shown = || site.json(&site.admin, &["job", "show", &job]);
    until("the job reads", || shown()["rows_in"] == 1);
    let old = hashes().remove(0);

    assert_eq!(site.json(&site.admin, &["token", "rotate-job-key"]), json!({ "jobs_with_old_tokens": [job] }));
    until("the store accepts both tokens", || hashes().len() == 2);
    assert!(hashes().contains(&old));
    append();
    until("the job reads with its old token", || shown()["rows_in"] == 2);

    site.ok(&site.admin, &["rescale", &job, "-p", "2"]);
    until("the old token has ended", || !hashes().contains(&old));
    append();
    until("the job reads with its new token", || shown()["rows_in"] == 1);
    assert_eq!(shown()["failures_total"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn store_accepts_known_tokens_without_a_jobmanager_and_limits_jobs_to_their_streams() {
    let mut site = Site::start(&[]);
    let ada = site.token("ada", &["developer:shop"]);
    for stream in ["shop/in", "shop/out", "shop/other"] {
        site.ok(&ada, &["stream", "append", stream, &site.cluster.write("in.jsonl", "{}\n"), "--create", "1"]);
    }
    // The test registers a job in place of the JobManager, because it cannot obtain the token of a real job.
    site.cluster.kill("jobmanager");
    let token = tokens::of_job(&Secret::new("key"), &"job".parse().expect("an id"));
    let mut told = keyring(&site);
    told["jobs"][String::from(tokens::hash(&token))] =
        json!({ "owner": "ada", "streams": { "job": "job", "reads": ["shop/in"], "writes": ["shop/out"] } });
    let address = site.cluster.address("store");
    let node = NodeName::JobManager(1);
    let leader = site.cluster.certificates().security(&node).open(&node.into()).expect("files").expect("a certificate");
    let store = |credentials| StoreClient::connect_as(&address, credentials).expect("an address");
    store(leader.credentials()).set_keyring(told.to_string()).await.expect("a keyring");
    site.cluster.kill("store");
    site.cluster.restart("store");

    assert_eq!(site.ok(&ada, &["stream", "read", "shop/in"]), "{}\n");
    site.ok(&ada, &["stream", "delete", "shop/other"]);
    site.ok(&ada, &["stream", "create", "shop/other"]);
    let job = store(site.credentials(token.reveal()));
    let listed: Vec<String> = job.list_streams(None).await.expect("a list").keys().map(ToString::to_string).collect();
    assert_eq!(listed, ["shop/in", "shop/out"]);
    let denied = Some(Code::PermissionDenied);
    for (name, reading, writing) in
        [("shop/in", None, denied), ("shop/out", denied, None), ("shop/other", denied, denied)]
    {
        let stream: StreamName = name.parse().expect("a name");
        let from = StreamCut([(PartitionId(0), Offset(0))].into());
        let read = Reader::open(&job, &stream, from, ReaderOptions::default()).next().await;
        assert_eq!(read.err().map(|error| error.code), reading, "{name}");
        let fenced = job.fence_producers(&stream, &"producer".parse().expect("a name"), Epoch(1)).await;
        assert_eq!(fenced.err().map(|error| error.code), writing, "{name}");
        assert_eq!(job.delete_stream(&stream, false).await.err().map(|error| error.code), denied, "{name}");
    }
    assert_eq!(job.list_groups(None).await.err().map(|error| error.code), denied);
}
