//! Tests of temporarily unavailable snapshot storage.

use weir_proto::from_status;
use weir_proto::pb::client::v1 as client;
use weir_types::snapshot::{StateFile, state_file_prefix};
use weir_types::{Code, Error};

use crate::harness::{Cluster, TaskManager, offsets, soon};

#[tokio::test]
async fn a_job_waits_for_storage_that_is_not_mounted_and_goes_on_from_its_snapshot() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    // The only permitted restart is used by the loss of the TaskManager.
    let options = "SET 'restart-strategy.type' = 'fixed-delay'; SET 'restart-strategy.fixed-delay.attempts' = '1';";
    let (job, deployment) = jobmanager.run_on(&mut worker, cluster.script(options)).await;
    let asked = jobmanager.savepoint(&job, "asked", None);
    let savepoint = worker.complete_savepoint(&deployment, asked).await;
    jobmanager.stop().await;

    // Simulate an unmounted volume: the mount point exists but is empty.
    let root = cluster.path("data/savepoints");
    let aside = cluster.path("aside");
    std::fs::rename(&root, &aside).unwrap();
    std::fs::create_dir(&root).unwrap();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let missing = format!("the snapshot storage is not mounted at {}", root.display());
    let waits = |detail: &client::JobDetail| {
        let failure = detail.summary.as_ref().and_then(|job| job.failure.clone());
        failure.map(Error::from).is_some_and(|error| error.code == Code::Unavailable && error.message == missing)
    };
    let waiting = jobmanager.until(&job, waits).await;
    assert_eq!(waiting.summary.unwrap().state(), client::JobState::Restarting);
    assert_eq!(jobmanager.snapshots().await[0].state, "COMPLETED");

    std::fs::rename(&aside, &root).unwrap();
    let again = worker.deployment().await;
    assert_eq!(again.restore.as_ref().unwrap().directory, savepoint.directory);
    assert!(offsets(&again).iter().all(|(_, offset)| *offset == 10));
    jobmanager.stop().await;
}

#[tokio::test]
async fn savepoints_are_rejected_while_catalogued_ones_are_missing_from_storage() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let (job, deployment) = jobmanager.run_on(&mut worker, cluster.script("")).await;
    let asked = jobmanager.savepoint(&job, "first", None);
    let first = worker.complete_savepoint(&deployment, asked).await;

    // Delete the savepoint root externally.
    std::fs::remove_dir_all(cluster.path("data/savepoints")).unwrap();
    let refused = soon(jobmanager.savepoint(&job, "second", None)).await.unwrap().unwrap_err();
    assert_eq!(from_status(&refused).code, Code::Unavailable);
    assert!(!worker.outcome().await, "no barrier was sent");
    jobmanager.client.cancel_job(client::JobRequest { job: job.clone(), ..Default::default() }).await.unwrap();
    worker.cancel(&deployment).await;
    jobmanager.until_state(&job, client::JobState::Cancelled).await;
    let delete = client::DeleteSnapshotRequest { snapshot: first.id, force: true, ..Default::default() };
    soon(jobmanager.client.delete_snapshot(delete)).await.unwrap();

    let (job, deployment) = jobmanager.run_on(&mut worker, cluster.script("")).await;
    let asked = jobmanager.savepoint(&job, "third", None);
    let barrier = worker.trigger().await;
    worker.acknowledge(&deployment, &barrier).await;
    assert_eq!(soon(asked).await.unwrap().unwrap().state, "COMPLETED");
    let removed = async {
        while jobmanager.snapshots().await.iter().any(|snapshot| snapshot.state == "DELETING") {
            tokio::task::yield_now().await;
        }
    };
    soon(removed).await;
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_savepoint_that_is_restored_through_a_link_is_held_like_one_that_is_named() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let (job, deployment) = jobmanager.run_on(&mut worker, cluster.script("")).await;
    let asked = jobmanager.stop_job(&job);
    let savepoint = worker.complete_stop(&deployment, asked).await;

    let link = cluster.path("link");
    std::os::unix::fs::symlink(&savepoint.directory, &link).unwrap();
    let restore = client::SubmitRequest {
        sql: cluster.script(""),
        restore_from: Some(link.display().to_string()),
        ..Default::default()
    };
    let restored = soon(jobmanager.client.submit(restore)).await.unwrap().into_inner().job_id;
    let delete = client::DeleteSnapshotRequest { snapshot: savepoint.id, force: true, ..Default::default() };
    let refused = from_status(&jobmanager.client.delete_snapshot(delete).await.unwrap_err());
    assert_eq!(refused.code, Code::FailedPrecondition);
    let holder = format!("job {restored} was restored from it and has no snapshot of its own yet");
    assert_eq!(refused.detail, Some(holder));
    jobmanager.stop().await;
}

#[tokio::test]
async fn deleting_a_failed_savepoint_waits_for_its_writers_to_stop() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let (job, deployment) = jobmanager.run_on(&mut worker, cluster.script("")).await;
    let asked = jobmanager.savepoint(&job, "asked", None);
    let barrier = worker.trigger().await;
    let directory = std::path::PathBuf::from(&barrier.barrier.directory);
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(directory.join("a.state.arrow"), "written").unwrap();
    worker.decline(&deployment, &barrier).await;
    soon(asked).await.unwrap().unwrap_err();

    let snapshot = barrier.barrier.snapshot.to_string();
    let delete = client::DeleteSnapshotRequest { snapshot, ..Default::default() };
    let mut other = jobmanager.client.clone();
    let deleted = tokio::spawn(async move { other.delete_snapshot(delete).await });
    let marked = async {
        while jobmanager.snapshots().await.iter().all(|snapshot| snapshot.state != "DELETING") {
            tokio::task::yield_now().await;
        }
    };
    soon(marked).await;
    assert!(!deleted.is_finished() && directory.exists(), "it may still be written, and is charged");
    // This also confirms that the worker has stopped writing.
    assert!(!worker.outcome().await);
    soon(deleted).await.unwrap().unwrap();
    assert!(!directory.exists());
    assert_eq!(jobmanager.snapshots().await, []);
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_snapshot_whose_files_the_jobmanager_does_not_see_fails_and_names_who_has_written_them() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let (job, deployment) = jobmanager.run_on(&mut worker, cluster.script("")).await;
    let name = format!("{}-t.state.arrow", state_file_prefix(&worker.subtasks(&deployment)[0], 0));
    worker.files = vec![StateFile { path: name.clone(), table: "t".to_owned(), bytes: 5, ..StateFile::default() }];
    // The file is first missing, as if on the worker's local disk, then incomplete, then complete.
    for (there, found) in [("", "does not exist"), ("par", "has 3 bytes, expected 5"), ("whole", "")] {
        let asked = jobmanager.savepoint(&job, &format!("asked-{there}"), None);
        let barrier = worker.trigger().await;
        let directory = std::path::PathBuf::from(&barrier.barrier.directory);
        if !there.is_empty() {
            std::fs::create_dir_all(&directory).unwrap();
            std::fs::write(directory.join(&name), there).unwrap();
        }
        worker.acknowledge(&deployment, &barrier).await;
        let answer = soon(asked).await.unwrap();
        assert_eq!(worker.outcome().await, found.is_empty());
        if found.is_empty() {
            assert_eq!(answer.unwrap().state, "COMPLETED");
            continue;
        }
        let error = from_status(&answer.unwrap_err());
        assert_eq!(error.code, Code::FailedPrecondition);
        let writer = format!("TaskManager worker (127.0.0.1:1) has written to {}", directory.display());
        assert!(error.message.contains(&writer), "{error}");
        assert_eq!(error.detail, Some(format!("{} {found}", directory.join(&name).display())));
        assert!(error.hint.is_some_and(|hint| hint.contains("`snapshots.checkpoint_dir`")));
    }
    jobmanager.stop().await;
}
