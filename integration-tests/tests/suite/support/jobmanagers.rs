//! Helpers for JobManager groups, which send requests to the current leader and wait for the followers.

use serde_json::Value;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::polling::Polling;

/// Runs `weir --json` until it succeeds: on a loaded machine, a leader may be lost at any time.
pub(crate) fn asked(cluster: &Cluster, arguments: &[&str]) -> Value {
    let arguments: Vec<&str> = std::iter::once("--json").chain(arguments.iter().copied()).collect();
    let polling = Polling::start();
    loop {
        let ran = cluster.weir(&arguments);
        if ran.code == 0 {
            return serde_json::from_str(&ran.stdout).expect("JSON");
        }
        assert!(polling.retry(), "weir {arguments:?}: {}", ran.stderr);
    }
}

pub(crate) fn members(cluster: &Cluster) -> Vec<Value> {
    asked(cluster, &["cluster", "members", "list"]).as_array().expect("a list").clone()
}

/// Returns the process name of the leading JobManager.
pub(crate) fn leader(cluster: &Cluster) -> String {
    let polling = Polling::start();
    loop {
        let members = members(cluster);
        if let Some(leader) = members.iter().find(|member| member["leads"] == true) {
            return format!("jobmanager-{}", leader["id"]);
        }
        assert!(polling.retry(), "nobody leads: {members:#?}");
    }
}

/// Waits until all three members are active and have no lag.
pub(crate) fn is_whole(cluster: &Cluster) {
    let polling = Polling::start();
    loop {
        let members = members(cluster);
        if members.len() == 3 && members.iter().all(|member| member["active"] == true && member["lag"] == 0) {
            return;
        }
        assert!(polling.retry(), "{members:#?}");
    }
}

/// Waits until there are `count` members, all following the leader with a lag of at most `lag_max` entries.
pub(crate) fn all_follow(cluster: &Cluster, count: usize, lag_max: u64) {
    let polling = Polling::start();
    loop {
        let members = members(cluster);
        let follows = |lag: Option<u64>| lag.is_some_and(|lag| lag <= lag_max);
        let all = members.iter().all(|it| it["active"] == true && it["votes"] == true && follows(it["lag"].as_u64()));
        if members.len() == count && all {
            return;
        }
        assert!(polling.retry(), "{members:#?}");
    }
}
