//! Helpers that wait for jobs by watching the updates that the JobManager pushes.

use std::time::Duration;

use tokio::time::timeout;
use tonic::Streaming;
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::client_client::ClientClient;

use crate::cluster::{Cluster, DEADLINE};

/// The time limit for a JobManager to start responding. A follower first waits for a leader.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before retrying with the same or another JobManager.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until the job's detail satisfies `done`, and returns that detail.
pub async fn job_until(
    cluster: &Cluster,
    job: &str,
    what: &str,
    done: impl Fn(&pb::JobDetail) -> bool,
) -> pb::JobDetail {
    job_until_within(DEADLINE, cluster, job, what, done).await
}

/// Like [`job_until`], but with a custom timeout for long waits.
pub async fn job_until_within(
    patience: Duration,
    cluster: &Cluster,
    job: &str,
    what: &str,
    done: impl Fn(&pb::JobDetail) -> bool,
) -> pb::JobDetail {
    let addresses = cluster.jobmanagers();
    let watch = async {
        for address in addresses.iter().cycle() {
            // If this JobManager was killed or is not the leader, reconnect or try another one.
            if let Some(mut updates) = updates(address, job).await {
                while let Ok(Some(detail)) = updates.message().await {
                    if done(&detail) {
                        return detail;
                    }
                    let state = detail.summary.as_ref().map(pb::JobSummary::state);
                    assert_ne!(state, Some(pb::JobState::Failed), "job failed while waiting until {what}: {detail:?}");
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        panic!("a cluster without a JobManager")
    };
    timeout(patience, watch).await.unwrap_or_else(|_| panic!("job {job} does not get to: {what}"))
}

/// Watches a job through the JobManager at `address`. Returns `None` if that JobManager is down or is not the leader.
async fn updates(address: &str, job: &str) -> Option<Streaming<pb::JobDetail>> {
    let updates = async {
        let mut client = ClientClient::connect(format!("http://{address}")).await.ok()?;
        client.watch_job(pb::JobRequest { job: job.to_owned(), ..Default::default() }).await.ok()
    };
    // A frozen JobManager accepts connections but never responds.
    Some(timeout(ANSWER_TIMEOUT, updates).await.ok()??.into_inner())
}

/// Waits until the job is in `state`.
pub async fn job_in_state(cluster: &Cluster, job: &str, state: pb::JobState) -> pb::JobDetail {
    job_until(cluster, job, state.as_str_name(), |detail| {
        detail.summary.as_ref().is_some_and(|summary| summary.state() == state)
    })
    .await
}

/// Waits until a checkpoint of the job has completed that started after `triggered_at_ms`.
pub async fn checkpoint_after(cluster: &Cluster, job: &str, triggered_at_ms: u64) -> pb::JobDetail {
    job_until(cluster, job, "a completed checkpoint", |detail| {
        let mut snapshots = detail.recent_snapshots.iter();
        snapshots.any(|snapshot| snapshot.state == "COMPLETED" && snapshot.triggered_at_ms > triggered_at_ms)
    })
    .await
}
