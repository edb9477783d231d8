//! Views of the cluster and its processes.

use std::collections::BTreeMap;

use weir_proto::pb::client::v1 as pb;

use crate::{list, non_empty};

views! {
    /// The cluster and its TaskManagers.
    Cluster(status: &pb::ClusterStatusReply) {
        cluster_id: String = status.cluster_id.clone(),
        version: String = status.version.clone(),
        term: u64 = status.term,
        store: String = status.store_address.clone(),
        checkpoint_root: String = status.checkpoint_root.clone(),
        /// The URL at which PostgreSQL clients reach the leader, if it serves them.
        postgres_url: Option<String> = non_empty(&status.postgres_address).map(|address| postgres_url(&address)),
        task_managers: Vec<TaskManager> = list(&status.task_managers),
        security_warning: Option<String> = non_empty(&status.security_warning),
    }

    /// A registered TaskManager.
    TaskManager(node: &pb::TaskManager) {
        id: String = node.id.clone(),
        data_address: String = node.data_address.clone(),
        http_address: String = node.http_address.clone(),
        pid: u32 = node.process_id,
        slots: u32 = node.slots,
        slots_free: u32 = node.slots_free,
        last_heartbeat_ms_ago: u64 = node.last_heartbeat_ms_ago,
        /// The TaskManager's release, if it differs from the JobManager's.
        other_release: Option<String> = non_empty(&node.other_release),
    }

    /// A JobManager.
    Member(member: &pb::Member) {
        id: u64 = member.id,
        address: String = member.address.clone(),
        votes: bool = member.votes,
        leads: bool = member.leads,
        active: bool = member.active,
        /// The number of log entries that the member has not confirmed.
        lag: u64 = member.lag,
    }

    /// The numbers of slots and jobs.
    Overview((status, jobs): (&pb::ClusterStatusReply, &[pb::JobSummary])) {
        cluster: String = status.cluster_id.clone(),
        version: String = status.version.clone(),
        term: u64 = status.term,
        task_managers: usize = status.task_managers.len(),
        slots: u32 = status.task_managers.iter().map(|node| node.slots).sum(),
        slots_free: u32 = status.task_managers.iter().map(|node| node.slots_free).sum(),
        /// The number of jobs in each state.
        jobs: BTreeMap<String, u64> = count_by_state(jobs),
        jobs_unhealthy: usize = jobs.iter().filter(|job| crate::jobs::is_healthy(job) == Some(false)).count(),
        security_warning: Option<String> = non_empty(&status.security_warning),
    }
}

/// Returns the URL of the default namespace at a listener for PostgreSQL clients. The user name has no effect.
pub fn postgres_url(address: &str) -> String {
    format!("postgresql://weir@{address}/default")
}

fn count_by_state(jobs: &[pb::JobSummary]) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    for job in jobs {
        *counts.entry(job.state().as_str_name().to_owned()).or_default() += 1;
    }
    counts
}
