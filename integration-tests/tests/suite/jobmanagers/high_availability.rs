//! Tests that acknowledged operations survive the loss of any one of three JobManagers.

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_proto::pb::client::v1::JobState;

use crate::support::jobmanagers::{asked, is_whole, leader};
use crate::support::{append, ends_exactly, readings, submit, totals_script};

/// Rows appended at a time.
const ROWS: u64 = 2_000;

#[tokio::test(flavor = "multi_thread")]
async fn job_survives_a_killed_leader_and_a_terminated_leader() {
    let mut cluster = Cluster::start_group(3, 2, 2);
    let rows = readings(0, 3 * ROWS);
    let (first, rest) = rows.split_at(ROWS as usize);
    let (second, third) = rest.split_at(ROWS as usize);
    append(&cluster, "test/in", first);
    let job = submit(&cluster, &totals_script("1 s"), &["-p", "2"]);
    job_in_state(&cluster, &job, JobState::Running).await;
    asked(&cluster, &["checkpoint", &job]);

    let killed = leader(&cluster);
    cluster.kill(&killed);
    append(&cluster, "test/in", second);
    job_in_state(&cluster, &job, JobState::Running).await;
    assert_ne!(leader(&cluster), killed);
    cluster.restart(&killed);
    is_whole(&cluster);

    let asked = leader(&cluster);
    assert_eq!(cluster.terminate(&asked), Some(0));
    assert_ne!(leader(&cluster), asked);
    append(&cluster, "test/in", third);
    cluster.restart(&asked);
    is_whole(&cluster);
    ends_exactly(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_jobmanager_kills_neither_lose_nor_duplicate_acknowledged_operations() {
    let mut cluster = Cluster::start_group(3, 1, 2);
    let rows = readings(0, ROWS);
    append(&cluster, "test/in", &rows);
    let job = submit(&cluster, &totals_script("1 h"), &["-p", "1"]);
    job_in_state(&cluster, &job, JobState::Running).await;
    let mut savepoints = Vec::new();
    for round in 1..=4_u64 {
        job_in_state(&cluster, &job, JobState::Running).await;
        let name = format!("round-{round}");
        savepoints.push(asked(&cluster, &["savepoint", &job, "--name", &name])["id"].clone());
        // Kill the leader in even rounds, and otherwise each member in turn.
        let victim = if round % 2 == 0 { leader(&cluster) } else { format!("jobmanager-{}", 1 + round % 3) };
        cluster.kill(&victim);
        let limit = (100 + round).to_string();
        asked(&cluster, &["quota", "set", "cluster", "--savepoints", &limit]);
        cluster.restart(&victim);
        is_whole(&cluster);
        let quotas = asked(&cluster, &["quota", "show", "cluster"]).to_string();
        assert!(quotas.contains(&limit), "{quotas}");
    }
    let listed = asked(&cluster, &["snapshots", "list", "--savepoints"]);
    let listed = listed.as_array().expect("a list");
    for promised in &savepoints {
        let found: Vec<&Value> = listed.iter().filter(|entry| entry["id"] == *promised).collect();
        assert_eq!(found.len(), 1, "{promised} in {listed:#?}");
        assert_eq!(found[0]["state"], "COMPLETED", "{}", found[0]);
    }
    let jobs = asked(&cluster, &["list", "--all"]);
    assert_eq!(jobs.as_array().expect("a list").len(), 1, "{jobs}");
    ends_exactly(&cluster, &job, &rows).await;
}
