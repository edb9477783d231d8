//! Helpers for JobManager groups, which send requests to the current leader and wait for the followers.

use std::time::Instant;

use serde_json::Value;
use weir_integration_tests::cluster::{Cluster, DEADLINE};

/// Runs `weir --json` until it succeeds: on a loaded machine, a leader may be lost at any time.
pub(crate) fn asked(cluster: &Cluster, arguments: &[&str]) -> Value {
    let arguments: Vec<&str> = std::iter::once("--json").chain(arguments.iter().copied()).collect();
    let deadline = Instant::now() + DEADLINE;
    loop {
        let ran = cluster.weir(&arguments);
        if ran.code == 0 {
            return serde_json::from_str(&ran.stdout).expect("JSON");
        }
        assert!(Instant::now() < deadline, "weir {arguments:?}: {}", ran.stderr);
    }
}

pub(crate) fn members(cluster: &Cluster) -> Vec<Value> {
    asked(cluster, &["cluster", "members", "list"]).as_array().expect("a list").clone()
}

/// Returns the process name of the leading JobManager.
pub(crate) fn leader(cluster: &Cluster) -> String {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let members = members(cluster);
        if let Some(leader) = members.iter().find(|member| member["leads"] == true) {
            return format!("jobmanager-{}", leader["id"]);
        }
        assert!(Instant::now() < deadline, "nobody leads: {members:#?}");
    }
}

/// Waits until all three members are active and have no lag.
pub(crate) fn is_whole(cluster: &Cluster) {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let members = members(cluster);
        if members.len() == 3 && members.iter().all(|member| member["active"] == true && member["lag"] == 0) {
            return;
        }
        assert!(Instant::now() < deadline, "{members:#?}");
    }
}

/// Waits until there are `count` members, all following the leader with a lag of at most `lag_max` entries.
pub(crate) fn all_follow(cluster: &Cluster, count: usize, lag_max: u64) {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let members = members(cluster);
        let follows = |lag: Option<u64>| lag.is_some_and(|lag| lag <= lag_max);
        let all = members.iter().all(|it| it["active"] == true && it["votes"] == true && follows(it["lag"].as_u64()));
        if members.len() == count && all {
            return;
        }
        assert!(Instant::now() < deadline, "{members:#?}");
    }
}
