//! Tests JobManager membership changes: joining and leaving under load, catching up after a lost disk, and handing over
//! in-flight commands at shutdown.

use std::time::{Duration, Instant};

use weir_integration_tests::client::Client;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{job_in_state, job_until};
use weir_proto::pb::client::v1::JobState;

use super::group_clients::set_quotas;
use crate::support::capture::becomes;
use crate::support::jobmanagers::{all_follow, asked, leader};
use crate::support::leftovers::ends_exactly_and_leaves_nothing;
use crate::support::{append, has_read, readings, submit, totals_script};

/// The limit of savepoints of a quota level.
fn limit(cluster: &Cluster, level: &str) -> Option<u64> {
    asked(cluster, &["quota", "show", level])["dimensions"]["savepoints"]["limit"].as_u64()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_member_joins_under_load_and_takes_the_place_of_the_leader() {
    let mut cluster = Cluster::start_group(3, 1, 2);
    let rows = readings(0, 3_000);
    append(&cluster, "test/in", &rows[..1_500]);
    let job = submit(&cluster, &totals_script("1 h"), &["-p", "1"]);
    has_read(&cluster, &job, 1_500).await;
    // The load runs until this deadline, which is checked again below.
    let until = Instant::now() + Duration::from_secs(4);
    let load = tokio::spawn(set_quotas(Client::new(&cluster, "load", 7, until)));

    cluster.join_jobmanager(4);
    let member = format!("4={}", cluster.address("jobmanager-4"));
    asked(&cluster, &["cluster", "members", "add", &member]);
    all_follow(&cluster, 4, 50);
    let left = leader(&cluster);
    let number = left.strip_prefix("jobmanager-").expect("its name");
    asked(&cluster, &["cluster", "members", "remove", number]);
    all_follow(&cluster, 3, 50);
    cluster.remove(&left);
    append(&cluster, "test/in", &rows[1_500..]);

    let limits = load.await.expect("no failure");
    assert!(!limits.is_empty());
    // Any two of the three remaining members, which include the new one, form a majority.
    let lost = if leader(&cluster) == "jobmanager-4" { "jobmanager-2" } else { "jobmanager-4" };
    let lost = if lost == left { "jobmanager-3" } else { lost };
    cluster.kill(lost);
    for (level, promised) in &limits {
        assert_eq!(limit(&cluster, level), Some(*promised), "{level}");
    }
    cluster.restart(lost);
    all_follow(&cluster, 3, 50);
    ends_exactly_and_leaves_nothing(&cluster, &job, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jobmanager_that_has_lost_its_disk_catches_up_under_a_new_number() {
    let mut cluster = Cluster::start_group(3, 0, 1);
    let mut client = Client::new(&cluster, "client", 3, Instant::now());
    let lost = if leader(&cluster) == "jobmanager-2" { "jobmanager-3" } else { "jobmanager-2" };
    client.set_quota("cluster", 11).await.expect("a limit");
    cluster.remove(lost);
    std::fs::remove_dir_all(cluster.path(lost)).expect("its directory");
    client.set_quota("namespace:n", 12).await.expect("a limit");

    asked(&cluster, &["cluster", "members", "remove", lost.strip_prefix("jobmanager-").expect("its name")]);
    cluster.join_jobmanager(4);
    asked(&cluster, &["cluster", "members", "add", &format!("4={}", cluster.address("jobmanager-4"))]);
    all_follow(&cluster, 3, 0);
    let gone = leader(&cluster);
    cluster.kill(&gone);
    // A majority now requires the new member.
    client.set_quota("owner:o", 13).await.expect("a limit");
    let limits = ["cluster", "namespace:n", "owner:o"].map(|level| limit(&cluster, level));
    assert_eq!(limits, [Some(11), Some(12), Some(13)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_with_empty_disks_rejoin_one_after_the_other_and_lose_nothing() {
    let mut cluster = Cluster::start_group(3, 0, 1);
    for number in [1, 2, 3, 1] {
        let level = format!("namespace:n{number}");
        asked(&cluster, &["quota", "set", &level, "--savepoints", &number.to_string()]);
        replace_disk(&mut cluster, &format!("jobmanager-{number}"), &[]);
    }
    assert_eq!([1, 2, 3].map(|number| limit(&cluster, &format!("namespace:n{number}"))), [1, 2, 3].map(Some));
}

/// Restarts a member of a group of three with an empty directory, and waits until it has rejoined.
fn replace_disk(cluster: &mut Cluster, name: &str, environment: &[(&str, String)]) {
    cluster.kill(name);
    std::fs::remove_dir_all(cluster.path(name)).expect("its directory");
    cluster.restart_with(name, environment);
    let number = name.strip_prefix("jobmanager-").unwrap_or("1");
    // The list of members does not tell the old directory from the new one, but a certified id does.
    becomes(true, || {
        let ids = std::fs::read(cluster.path(&format!("{name}/metadata/founders.json"))).unwrap_or_default();
        serde_json::from_slice::<serde_json::Value>(&ids).is_ok_and(|ids| ids[number].to_string().contains('@'))
    });
    all_follow(cluster, 3, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_founder_that_lost_its_disk_exits_unless_it_joins() {
    let mut cluster = Cluster::start(0, 1);
    for number in [2, 3] {
        cluster.join_jobmanager(number);
        let member = format!("{number}={}", cluster.address(&format!("jobmanager-{number}")));
        asked(&cluster, &["cluster", "members", "add", &member]);
    }
    all_follow(&cluster, 3, 0);
    replace_disk(&mut cluster, "jobmanager-3", &[]);
    cluster.kill("jobmanager");
    std::fs::remove_dir_all(cluster.path("jobmanager")).expect("its directory");
    // Every restart is rejected.
    for _again in 0..2 {
        cluster.restart("jobmanager");
        cluster.ended("jobmanager");
    }
    cluster.restart("jobmanager");
    replace_disk(&mut cluster, "jobmanager", &[("WEIR_JOBMANAGER_CLUSTER__JOIN", "true".to_owned())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_asked_to_end_leaves_commands_under_way_to_another_and_none_is_carried_out_twice() {
    let mut cluster = Cluster::start_group(3, 1, 2);
    let rows = readings(0, 1_000);
    append(&cluster, "test/in", &rows);
    let job = submit(&cluster, &totals_script("1 h"), &["-p", "1"]);
    has_read(&cluster, &job, 1_000).await;
    cluster.freeze("tm-1");
    let client = |cluster: &Cluster, number| Client::new(cluster, &format!("client-{number}"), number, Instant::now());
    let mut taking = client(&cluster, 0);
    let asked_for = job.clone();
    let request = "the-savepoint";
    let savepoint = tokio::spawn(async move { taking.savepoint(&asked_for, request).await });
    job_until(&cluster, &job, "a savepoint in flight", |detail| {
        detail.recent_snapshots.iter().any(|snapshot| snapshot.savepoint && snapshot.state == "IN_PROGRESS")
    })
    .await;
    let submitting: Vec<_> = (1..=6_u64)
        .map(|number| {
            let mut client = client(&cluster, number);
            let name = format!("job-{number}");
            let script = totals_script("1 h").replace("test/out", &format!("test/{name}"));
            tokio::spawn(async move { (client.submit(&name, &script, &name).await, client, name, script) })
        })
        .collect();
    let asked_to_end = leader(&cluster);
    assert_eq!(cluster.terminate(&asked_to_end), Some(0));
    cluster.thaw("tm-1");

    for submitted in submitting {
        let (id, mut client, name, script) = submitted.await.expect("no failure");
        let id = id.expect("a job");
        assert_eq!(client.submit(&name, &script, &name).await.expect("the same job"), id);
        let listed = asked(&cluster, &["list", "--all"]);
        let named = listed.as_array().expect("a list").iter().filter(|listed| listed["name"] == *name);
        assert_eq!(named.map(|listed| listed["id"].as_str()).collect::<Vec<_>>(), [Some(id.as_str())], "{name}");
        asked(&cluster, &["cancel", &id]);
    }
    let answer = savepoint.await.expect("no failure").map(|snapshot| snapshot.id).map_err(|error| error.code);
    let again = client(&cluster, 0).savepoint(&job, request).await.expect("a savepoint").id;
    // A request that failed because the leader stopped can be retried.
    assert_eq!(answer.unwrap_or_else(|_| again.clone()), again, "whoever asks again hears the same");
    let listed = asked(&cluster, &["snapshots", "list", "--savepoints", "--state", "completed"]);
    let listed = listed.as_array().expect("a list").iter().map(|listed| listed["id"].as_str());
    assert_eq!(listed.collect::<Vec<_>>(), [Some(again.as_str())]);
    cluster.restart(&asked_to_end);
    job_in_state(&cluster, &job, JobState::Running).await;
    ends_exactly_and_leaves_nothing(&cluster, &job, &rows).await;
}
