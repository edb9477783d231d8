//! Compares the text and JSON output of the snapshot commands with `testdata/transcripts`.

use std::path::Path;

use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_integration_tests::transcript::Transcripts;
use weir_proto::pb::client::v1::JobState;

use crate::support::usage::{listed_as, stable_usage};
use crate::support::{append, copy, has_read, readings, totals_script};

fn transcripts(cluster: &Cluster) -> Transcripts {
    Transcripts::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/transcripts"), cluster)
}

/// Starts `totals.sql` without periodic checkpoints, and waits until it has read all input. The setup and the wait are
/// not part of the transcript.
async fn running(cluster: &Cluster, transcripts: &mut Transcripts) -> String {
    append(cluster, "test/in", &readings(0, 1_000));
    // The sink would create its stream at an unknown time, and the quotas show the number of partitions.
    assert_eq!(cluster.weir(&["stream", "create", "test/out", "-p", "2"]).code, 0);
    cluster.write("totals.sql", &totals_script("1 h"));
    transcripts.replay(cluster, "run");
    let job = cluster.weir_json(&["list"])[0]["id"].as_str().expect("a job").to_owned();
    has_read(cluster, &job, 1_000).await;
    job
}

#[tokio::test(flavor = "multi_thread")]
async fn quota_policy_and_catalogue_commands_match_their_transcripts() {
    let settings = ["snapshots.writers_timeout_ms=500", "quotas.owner.savepoints=20"];
    let cluster = Cluster::start_with(1, 1, &settings);
    let mut transcripts = transcripts(&cluster);
    let job = running(&cluster, &mut transcripts).await;
    for name in ["quota", "policy", "snapshots", "inside"] {
        transcripts.replay(&cluster, name);
    }

    // A frozen TaskManager keeps one savepoint in flight and another one queued.
    cluster.freeze("tm-1");
    let mut first = cluster.weir_in_background(&["savepoint", "totals"]);
    listed_as(&cluster, "IN_PROGRESS").await;
    transcripts.replay(&cluster, "cancel");
    assert_eq!(first.wait().expect("a child").code(), Some(18), "the code of CANCELLED");
    cluster.thaw("tm-1");
    stable_usage(&cluster).await;
    transcripts.replay(&cluster, "cancelled");

    append(&cluster, "test/in", &readings(1_000, 1_000));
    has_read(&cluster, &job, 2_000).await;
    transcripts.replay(&cluster, "pins");
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_claim_and_import_commands_match_their_transcripts() {
    let far = Cluster::start(1, 1);
    let mut transcripts_there = transcripts(&far);
    running(&far, &mut transcripts_there).await;
    let carried = far.weir_json(&["stop", "totals"])["directory"].as_str().expect("a directory").to_owned();

    let cluster = Cluster::start(1, 1);
    let mut transcripts = transcripts(&cluster);
    let job = running(&cluster, &mut transcripts).await;
    copy(&carried, &cluster.path("carried"));
    drop(far);
    let other = totals_script("1 h").replace("COUNT(*)", "COUNT(DISTINCT reading)");
    cluster.write("other.sql", &other);
    transcripts.replay(&cluster, "stop");
    job_in_state(&cluster, &job, JobState::Stopped).await;
    for name in ["restore", "import", "claim"] {
        transcripts.replay(&cluster, name);
    }
}
