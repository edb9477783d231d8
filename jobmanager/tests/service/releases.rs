//! Tests of TaskManagers whose release differs from the JobManager's, as during a cluster upgrade.

use weir_proto::pb::client::v1 as client;
use weir_types::control::Registration;
use weir_types::deployment::SubtaskState;

use crate::harness::{Cluster, TaskManager, registration};

#[tokio::test]
async fn a_task_manager_of_an_older_release_finishes_what_it_runs_and_gets_nothing_new() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut old = TaskManager::join(&jobmanager, "old", 2, vec![]).await;
    let (job, deployment) = jobmanager.run_on(&mut old, cluster.script("")).await;
    jobmanager.stop().await;

    // The old TaskManager registers with the new JobManager without a release field.
    let mut jobmanager = cluster.start().await;
    let running = old.statuses(&deployment, SubtaskState::Running);
    let older = Registration { running, release: String::new(), ..registration("127.0.0.1:1", "old", 2) };
    let mut old = TaskManager::register(&jobmanager, older).await;
    let next = jobmanager.submit(cluster.script("SET 'pipeline.name' = 'next';")).await;
    let waiting = jobmanager.until(&next, |detail| !detail.waiting_for.is_empty()).await;
    let reason = "TaskManagers old to run the JobManager's release: until then they get no new subtasks";
    assert_eq!(waiting.waiting_for, ["1 slot: 0 of 0 are free", reason]);
    let status = jobmanager.client.cluster_status(client::ClusterStatusRequest {}).await.unwrap().into_inner();
    let listed = status.task_managers.iter().map(|tm| (tm.id.as_str(), tm.slots_free, tm.other_release.as_str()));
    assert_eq!(listed.collect::<Vec<_>>(), [("old", 0, "an older one")]);

    // Its job keeps running and can take savepoints.
    let savepoint = jobmanager.savepoint(&job, "during-the-upgrade", None);
    let savepoint = old.complete_savepoint(&deployment, savepoint).await;
    assert_eq!(savepoint.state, "COMPLETED");
    let detail = jobmanager.until_state(&job, client::JobState::Running).await;
    assert_eq!((detail.summary.unwrap().attempt, detail.failures_total), (deployment.attempt.0, 0));

    let mut new = TaskManager::join(&jobmanager, "new", 1, vec![]).await;
    assert_eq!(new.deployment().await.job.as_str(), next);
    jobmanager.stop().await;
}
