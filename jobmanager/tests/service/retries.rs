//! Tests of requests that are retried with the same id, as when the connection breaks before the response arrives.

use weir_proto::pb::client::v1 as client;

use crate::harness::{Cluster, TaskManager, soon};

fn policy(request_id: &str) -> client::SetPolicyRequest {
    client::SetPolicyRequest {
        request_id: request_id.to_owned(),
        level: "namespace:default".to_owned(),
        keep_last: Some(5),
        ..Default::default()
    }
}

#[tokio::test]
async fn a_policy_is_set_and_removed_once_and_both_tries_hear_so() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    // The retry arrives either during or after the commit of the first request.
    let [mut first, mut second] = [(); 2].map(|()| jobmanager.client.clone());
    let (one, other) = tokio::join!(first.set_policy(policy("set")), second.set_policy(policy("set")));
    assert_eq!(one.unwrap().into_inner(), other.unwrap().into_inner());
    let remove = client::RemovePolicyRequest {
        request_id: "remove".to_owned(),
        level: "namespace:default".to_owned(),
        ..Default::default()
    };
    let (one, other) = tokio::join!(first.remove_policy(remove.clone()), second.remove_policy(remove.clone()));
    let late = jobmanager.client.remove_policy(remove).await;
    for removed in [one, other, late] {
        assert_eq!(removed.unwrap().into_inner().level, "namespace:default");
    }
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_savepoint_that_was_renamed_is_found_by_the_name_that_it_had() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let (job, deployment) = jobmanager.run_on(&mut worker, cluster.script("")).await;
    let asked = jobmanager.savepoint(&job, "before", None);
    let savepoint = worker.complete_savepoint(&deployment, asked).await;
    let rename = |request_id: &str, from: &str, to: &str| client::AnnotateSnapshotRequest {
        request_id: request_id.to_owned(),
        snapshot: from.to_owned(),
        name: Some(to.to_owned()),
        ..Default::default()
    };
    let mut annotate =
        async |request| soon(jobmanager.client.annotate_snapshot(request)).await.map(|it| it.into_inner());
    annotate(rename("1", &savepoint.id, "before")).await.unwrap();
    let renamed = annotate(rename("2", "before", "after")).await.unwrap();
    assert_eq!((&renamed.id, renamed.name.as_str()), (&savepoint.id, "after"));
    assert_eq!(annotate(rename("2", "before", "after")).await.unwrap(), renamed);
    assert!(annotate(rename("3", "before", "after")).await.is_err(), "somebody else means another one");
    jobmanager.stop().await;
}
