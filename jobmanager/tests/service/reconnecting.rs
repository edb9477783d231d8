//! Tests of TaskManagers that lose their connection but keep running.

use weir_proto::from_status;
use weir_proto::pb::client::v1 as client;
use weir_testkit::port::Port;
use weir_types::control::{ToTaskManager, TriggerBarrier};
use weir_types::deployment::SubtaskState;
use weir_types::{Code, Error};

use crate::harness::{Cluster, TaskManager, soon};

/// Returns the next barrier, skipping the possibly repeated failure notifications of earlier snapshots.
async fn next_barrier(task_manager: &mut TaskManager) -> TriggerBarrier {
    loop {
        match task_manager.next().await {
            ToTaskManager::Trigger(trigger) => return trigger,
            ToTaskManager::SnapshotOutcome(outcome) if outcome.failure.is_some() => {}
            other => panic!("expected a barrier, not {other:?}"),
        }
    }
}

#[tokio::test]
async fn a_task_manager_whose_connection_broke_comes_back_with_what_it_runs_and_no_job_restarts() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let port = Port::reserve().unwrap();
    let listener = port.listen().await.unwrap();
    let address = port.to_string();
    let mut first = TaskManager::join_from(&address, &jobmanager, "tm", 1, vec![]).await;
    let (job, deployment) = jobmanager.run_on(&mut first, cluster.script("")).await;

    let interrupted = jobmanager.savepoint(&job, "interrupted", None);
    first.trigger().await;
    let running = first.statuses(&deployment, SubtaskState::Running);
    drop(first);
    let interrupted = from_status(&soon(interrupted).await.unwrap().unwrap_err());
    assert_eq!(interrupted.code, Code::Unavailable, "{interrupted}");
    assert!(interrupted.message.contains("the connection to TaskManager tm broke"), "{interrupted}");

    let mut second = TaskManager::join_from(&address, &jobmanager, "tm", 1, running).await;
    let savepoint = jobmanager.savepoint(&job, "next", None);
    let barrier = next_barrier(&mut second).await;
    second.acknowledge(&deployment, &barrier).await;
    soon(savepoint).await.unwrap().unwrap();
    let detail = jobmanager.until_state(&job, client::JobState::Running).await;
    let summary = detail.summary.unwrap();
    assert_eq!((summary.attempt, detail.failures_total), (deployment.attempt.0, 0), "it was restarted");

    // Simulate a process exit by closing both its listener and its session.
    drop((listener, second));
    let restarting = jobmanager.until_state(&job, client::JobState::Restarting).await;
    let failure = Error::from(restarting.summary.unwrap().failure.unwrap());
    assert_eq!(failure.message, "TaskManager tm was lost");
    assert!(failure.detail.unwrap().ends_with("its process is gone"));
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_second_task_manager_of_one_name_is_refused_while_the_first_one_is_there() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut first = TaskManager::join_from("a:1", &jobmanager, "tm", 1, vec![]).await;
    let refused = from_status(&TaskManager::refused_from("b:1", &jobmanager, "tm", 1).await);
    assert_eq!(
        (refused.code, refused.message.as_str()),
        (Code::AlreadyExists, "another TaskManager is already registered as tm")
    );
    assert_eq!(refused.detail.as_deref(), Some("it is registered from a:1, this one from b:1"));
    let (_, deployment) = jobmanager.run_on(&mut first, cluster.script("")).await;

    // Once the first TaskManager is gone, its name can be reused.
    drop(first);
    let noticed = async {
        let status = async || jobmanager.client.clone().cluster_status(client::ClusterStatusRequest {}).await;
        while !status().await.unwrap().into_inner().task_managers.is_empty() {}
    };
    soon(noticed).await;
    let mut second = TaskManager::join_from("b:1", &jobmanager, "tm", 1, vec![]).await;
    assert_eq!(second.deployment().await.attempt, deployment.attempt.next());
    jobmanager.stop().await;
}
