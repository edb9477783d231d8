//! Tests of the JobManager over real sockets, with fake TaskManagers.

#![expect(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "helpers of tests")]

mod harness;
mod reconnecting;
mod releases;
mod retries;
mod storage;
mod streams;

use harness::{Cluster, TaskManager, offsets, soon};
use weir_proto::from_status;
use weir_proto::pb::client::v1 as client;
use weir_types::control::ToTaskManager;
use weir_types::deployment::SubtaskState;
use weir_types::{Code, Error};

fn at(offset: u64) -> Vec<(String, u64)> {
    vec![("file-a.jsonl".to_owned(), offset), ("file-b.jsonl".to_owned(), offset)]
}

/// Waits until `path` no longer exists.
async fn gone(path: &std::path::Path) {
    let gone = async {
        while path.exists() {
            tokio::task::yield_now().await;
        }
    };
    soon(gone).await;
}

fn job_request(job: &str) -> client::JobRequest {
    client::JobRequest { job: job.to_owned(), ..Default::default() }
}

#[tokio::test]
async fn a_job_is_deployed_runs_takes_a_savepoint_and_stops() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let job = jobmanager.submit(cluster.script("SET 'parallelism.default' = '2';")).await;
    let waiting = jobmanager.until(&job, |detail| !detail.waiting_for.is_empty()).await;
    assert_eq!(waiting.waiting_for, ["2 slots: 0 of 0 are free"]);

    let mut one = TaskManager::join(&jobmanager, "one", 1, vec![]).await;
    let mut two = TaskManager::join(&jobmanager, "two", 1, vec![]).await;
    let deployment = one.deployment().await;
    let same = two.deployment().await;
    assert_eq!(deployment, same);
    assert_eq!(offsets(&deployment), at(0));
    assert!(deployment.restore.is_none());
    one.report(&deployment, SubtaskState::Running).await;
    two.report(&deployment, SubtaskState::Running).await;
    jobmanager.until_state(&job, client::JobState::Running).await;

    let parent = cluster.path("kept");
    let asked = jobmanager.savepoint(&job, "request-1", Some(&parent));
    let barrier = one.trigger().await;
    let same = two.trigger().await;
    assert_eq!(barrier, same);
    one.acknowledge(&deployment, &barrier).await;
    two.acknowledge(&deployment, &barrier).await;
    let savepoint = soon(asked).await.unwrap().unwrap();
    assert_eq!((savepoint.state.as_str(), savepoint.subtasks_acknowledged), ("COMPLETED", savepoint.subtasks_total));
    assert!(savepoint.directory.starts_with(parent.to_str().unwrap()), "{}", savepoint.directory);
    assert!(std::path::Path::new(&savepoint.directory).join("manifest.json").exists());
    assert!(one.outcome().await && two.outcome().await);

    // The same request finds the same savepoint again.
    assert_eq!(soon(jobmanager.savepoint(&job, "request-1", Some(&parent))).await.unwrap().unwrap(), savepoint);
    let elsewhere = soon(jobmanager.savepoint(&job, "request-1", None)).await.unwrap().unwrap_err();
    assert_eq!(from_status(&elsewhere).code, Code::InvalidArgument);

    let asked = jobmanager.stop_job(&job);
    let barrier = one.trigger().await;
    assert_eq!(barrier.barrier.stop, weir_types::snapshot::StopMode::Suspend);
    let barrier = two.trigger().await;
    one.acknowledge(&deployment, &barrier).await;
    two.acknowledge(&deployment, &barrier).await;
    assert!(one.outcome().await && two.outcome().await);
    one.report(&deployment, SubtaskState::Finished).await;
    jobmanager.until_state(&job, client::JobState::Stopping).await;
    assert!(!asked.is_finished(), "a stop is answered when its job has ended");
    two.report(&deployment, SubtaskState::Finished).await;
    assert_eq!(soon(asked).await.unwrap().unwrap().trigger, "stop");
    jobmanager.until_state(&job, client::JobState::Stopped).await;
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_lost_task_manager_restarts_its_job_from_the_newest_snapshot() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut first = TaskManager::join(&jobmanager, "first", 1, vec![]).await;
    let job = jobmanager.submit(cluster.script("SET 'execution.checkpointing.interval' = '100 ms';")).await;
    let deployment = first.deployment().await;
    first.report(&deployment, SubtaskState::Running).await;
    let barrier = first.trigger().await;
    first.acknowledge(&deployment, &barrier).await;
    assert!(first.outcome().await);
    drop(first);
    let restarting = jobmanager.until_state(&job, client::JobState::Restarting).await;
    assert_eq!(Error::from(restarting.summary.unwrap().failure.unwrap()).code, Code::Unavailable);

    let mut second = TaskManager::join(&jobmanager, "second", 1, vec![]).await;
    let again = second.deployment().await;
    assert_eq!(again.attempt, deployment.attempt.next());
    assert_eq!(offsets(&again), at(10));
    assert_eq!(again.restore.as_ref().unwrap().directory, barrier.barrier.directory);
    second.report(&again, SubtaskState::Running).await;
    jobmanager.until_state(&job, client::JobState::Running).await;

    jobmanager.client.cancel_job(job_request(&job)).await.unwrap();
    second.cancel(&again).await;
    jobmanager.until_state(&job, client::JobState::Cancelled).await;
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_task_manager_with_too_many_slots_is_refused() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    for slots in [0, 1025, u32::MAX] {
        assert_eq!(from_status(&TaskManager::refused(&jobmanager, slots).await).code, Code::InvalidArgument);
    }
    let status = jobmanager.client.cluster_status(client::ClusterStatusRequest {}).await.unwrap().into_inner();
    assert_eq!(status.task_managers, []);
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_silent_task_manager_is_lost() {
    let mut cluster = Cluster::new();
    cluster.heartbeat_timeout_ms = 150;
    let mut jobmanager = cluster.start().await;
    // Submit the job first, so that it gets the slot however soon the TaskManager expires.
    let job = jobmanager.submit(cluster.script("")).await;
    let _silent = TaskManager::join(&jobmanager, "silent", 1, vec![]).await;
    let restarting = jobmanager.until_state(&job, client::JobState::Restarting).await;
    assert_eq!(Error::from(restarting.summary.unwrap().failure.unwrap()).message, "TaskManager silent was lost");
    jobmanager.stop().await;
}

#[tokio::test]
async fn new_jobmanager_adopts_jobs_and_aborts_in_flight_snapshots() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let sql = cluster.script("");
    let (job, deployment) = jobmanager.run_on(&mut worker, sql).await;
    let done = jobmanager.savepoint(&job, "done", None);
    let done = worker.complete_savepoint(&deployment, done).await;
    let in_flight = jobmanager.savepoint(&job, "in-flight", None);
    let barrier = worker.trigger().await;
    let status = jobmanager.client.cluster_status(client::ClusterStatusRequest {}).await.unwrap().into_inner();
    jobmanager.stop().await;
    soon(in_flight).await.unwrap().unwrap_err();

    let mut jobmanager = cluster.start().await;
    let again = jobmanager.client.cluster_status(client::ClusterStatusRequest {}).await.unwrap().into_inner();
    assert_eq!(again.cluster_id, status.cluster_id);
    assert!(again.term > status.term);
    let running = worker.statuses(&deployment, SubtaskState::Running);
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, running).await;
    // The attempt continues and receives both snapshot outcomes, since the old leader may have died before sending
    // them.
    assert!(worker.outcome().await);
    let asked = jobmanager.savepoint(&job, "next", None);
    let mut aborted = false;
    let next = loop {
        match worker.next().await {
            ToTaskManager::Trigger(trigger) => break trigger,
            ToTaskManager::SnapshotOutcome(outcome) => aborted |= outcome.failure.is_some(),
            other => panic!("neither a barrier nor an outcome: {other:?}"),
        }
    };
    assert!(aborted);
    assert_eq!((next.attempt, next.barrier.id), (deployment.attempt, barrier.barrier.id.next()));
    worker.acknowledge(&deployment, &barrier).await;
    worker.acknowledge(&deployment, &next).await;
    soon(asked).await.unwrap().unwrap();
    let detail = jobmanager.until_state(&job, client::JobState::Running).await;
    assert_eq!(detail.summary.unwrap().attempt, deployment.attempt.0);

    // The in-flight savepoint has failed, for retries too, and its late acknowledgement had no effect.
    let error = soon(jobmanager.savepoint(&job, "in-flight", None)).await.unwrap().unwrap_err();
    assert_eq!(from_status(&error).code, Code::Unavailable);
    assert_eq!(soon(jobmanager.savepoint(&job, "done", None)).await.unwrap().unwrap().id, done.id);
    assert!(!std::path::Path::new(&barrier.barrier.directory).exists());
    let states: Vec<_> = jobmanager.snapshots().await.into_iter().map(|snapshot| snapshot.state).collect();
    assert_eq!(states, ["COMPLETED", "FAILED", "COMPLETED"]);
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_savepoint_waits_for_the_next_attempt_where_a_new_jobmanager_finds_none_that_runs() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let sql = cluster.script("");
    let (job, deployment) = jobmanager.run_on(&mut worker, sql).await;
    jobmanager.stop().await;

    let mut jobmanager = cluster.start().await;
    let asked = jobmanager.savepoint(&job, "early", None);
    let waits = client::SnapshotProgress { job_starts: true, ..Default::default() };
    let progress = jobmanager.until_asked("early").await;
    assert_eq!(progress, waits, "the job is listed as running, and nobody has registered yet");
    // The TaskManager has restarted meanwhile, so it no longer runs the attempt.
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let again = worker.deployment().await;
    assert_eq!(again.attempt, deployment.attempt.next());
    worker.report(&again, SubtaskState::Running).await;
    let barrier = worker.trigger().await;
    worker.acknowledge(&again, &barrier).await;
    assert_eq!(soon(asked).await.unwrap().unwrap().state, "COMPLETED");
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_savepoint_whose_request_id_is_used_meanwhile_gets_its_own_reply() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let job = jobmanager.submit(cluster.script("")).await;
    let asked = jobmanager.savepoint(&job, "build-7", None);
    assert!(jobmanager.until_asked("build-7").await.job_starts);
    let policy = client::SetPolicyRequest {
        request_id: "build-7".to_owned(),
        level: "namespace:default".to_owned(),
        keep_last: Some(5),
        ..Default::default()
    };
    jobmanager.client.set_policy(policy).await.unwrap();
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let deployment = worker.deployment().await;
    worker.report(&deployment, SubtaskState::Running).await;
    let barrier = worker.trigger().await;
    worker.acknowledge(&deployment, &barrier).await;
    assert_eq!(soon(asked).await.unwrap().unwrap().state, "COMPLETED");
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_savepoint_that_was_moved_is_restored_at_another_parallelism() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 2, vec![]).await;
    let (job, deployment) = jobmanager.run_on(&mut worker, cluster.script("SET 'parallelism.default' = '2';")).await;
    let asked = jobmanager.stop_job(&job);
    let savepoint = worker.complete_stop(&deployment, asked).await;
    jobmanager.until_state(&job, client::JobState::Stopped).await;

    let moved = cluster.path("moved");
    std::fs::rename(&savepoint.directory, &moved).unwrap();
    let restore = client::SubmitRequest {
        sql: cluster.script(""),
        restore_from: Some(format!("file://{}/", moved.display())),
        ..Default::default()
    };
    soon(jobmanager.client.submit(restore.clone())).await.unwrap();
    let restored = worker.deployment().await;
    assert_eq!(offsets(&restored), at(10));
    assert!(restored.splits.iter().all(|split| split.index.0 == 0));
    assert_eq!(restored.restore.unwrap().directory, moved.display().to_string());

    // Both state without a matching operator and a missing snapshot are rejected. A table that is only renamed would match.
    let other = client::SubmitRequest {
        sql: cluster.script("CREATE TABLE u (a BIGINT) WITH ('connector' = 'datagen');").replace("FROM t", "FROM u"),
        ..restore.clone()
    };
    let error = from_status(&jobmanager.client.submit(other).await.unwrap_err());
    assert_eq!(error.code, Code::FailedPrecondition, "{error}");
    let gone = client::SubmitRequest { restore_from: Some(savepoint.directory), ..restore };
    let error = from_status(&jobmanager.client.submit(gone).await.unwrap_err());
    assert_eq!(error.code, Code::Unrestorable, "{error}");
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_quota_refuses_before_any_barrier() {
    let mut cluster = Cluster::new();
    cluster.savepoints_max = Some(0);
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let sql = cluster.script("");
    let (job, deployment) = jobmanager.run_on(&mut worker, sql).await;
    let error = soon(jobmanager.savepoint(&job, "r", None)).await.unwrap().unwrap_err();
    assert_eq!(from_status(&error).code, Code::QuotaExceeded);
    let refused = jobmanager.snapshots().await;
    assert_eq!((refused.len(), refused[0].state.as_str()), (1, "FAILED"));
    // A refused stop leaves the job running.
    let error = soon(jobmanager.stop_job(&job)).await.unwrap().unwrap_err();
    assert_eq!(from_status(&error).code, Code::QuotaExceeded);
    jobmanager.until_state(&job, client::JobState::Running).await;
    jobmanager.client.cancel_job(job_request(&job)).await.unwrap();
    worker.cancel(&deployment).await;
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_bounded_job_finishes_when_its_sources_are_drained() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let job = jobmanager.submit(cluster.script("")).await;
    let deployment = worker.deployment().await;
    worker.report(&deployment, SubtaskState::Running).await;
    worker.report(&deployment, SubtaskState::Drained).await;
    assert!(matches!(worker.next().await, weir_types::control::ToTaskManager::Finish(_)));
    worker.report(&deployment, SubtaskState::Finished).await;
    jobmanager.until_state(&job, client::JobState::Finished).await;
    let error = jobmanager.client.cancel_job(job_request(&job)).await.unwrap_err();
    assert_eq!(from_status(&error).code, Code::FailedPrecondition);
    jobmanager.stop().await;
}

#[tokio::test]
async fn mistakes_are_refused_with_their_codes() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let submit = |sql: &str| client::SubmitRequest { sql: sql.to_owned(), ..Default::default() };
    let broken = jobmanager.client.submit(submit("SELEKT 1")).await.unwrap_err();
    assert_eq!(from_status(&broken).code, Code::InvalidSql);
    let nothing = jobmanager.client.submit(submit("SET 'parallelism.default' = '2';")).await.unwrap_err();
    assert_eq!(from_status(&nothing).code, Code::InvalidSql);
    let unknown = jobmanager.client.describe_job(job_request("nobody")).await.unwrap_err();
    assert_eq!(from_status(&unknown).code, Code::NotFound);
    std::fs::remove_dir_all(cluster.path("input")).unwrap();
    let missing = jobmanager.client.submit(submit(&cluster.script(""))).await.unwrap_err();
    assert_eq!(from_status(&missing).code, Code::NotFound);
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_job_that_is_too_large_for_the_log_is_refused_whenever_it_is_submitted() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    // A long string literal, repeated in twenty operators.
    let view = format!("CREATE VIEW v AS SELECT a, '{}' AS b FROM t", "x".repeat(900_000));
    let insert = format!("{view}; INSERT INTO s {}", ["SELECT a, b FROM v"; 20].join(" UNION ALL "));
    let sql = cluster.script("").replace("s (a BIGINT)", "s (a BIGINT, b STRING)");
    let sql = sql.replace("INSERT INTO s SELECT a FROM t", &insert);
    let request = client::SubmitRequest { request_id: "large".to_owned(), sql, ..Default::default() };
    for _ in 0..2 {
        let refused = from_status(&soon(jobmanager.client.submit(request.clone())).await.unwrap_err());
        assert_eq!((refused.code, refused.message.as_str()), (Code::InvalidArgument, "the job is too large"));
    }
    jobmanager.stop().await;
}

#[tokio::test]
async fn snapshots_wait_until_it_is_known_whether_the_one_left_in_flight_is_complete() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let sql = cluster.script("");
    let (job, deployment) = jobmanager.run_on(&mut worker, sql).await;
    let asked = jobmanager.savepoint(&job, "asked", None);
    let barrier = worker.trigger().await;
    jobmanager.stop().await;
    soon(asked).await.unwrap().unwrap_err();

    // The abort marker cannot be written, because a file occupies the directory's path.
    let directory = std::path::PathBuf::from(&barrier.barrier.directory);
    std::fs::create_dir_all(directory.parent().unwrap()).unwrap();
    std::fs::write(&directory, "in the way").unwrap();
    let mut jobmanager = cluster.start().await;
    let states = |snapshots: Vec<client::Snapshot>| snapshots.into_iter().map(|one| one.state).collect::<Vec<_>>();
    assert_eq!(states(jobmanager.snapshots().await), ["IN_PROGRESS"]);
    let again = jobmanager.savepoint(&job, "asked", None);
    let another = jobmanager.savepoint(&job, "another", None);
    let running = worker.statuses(&deployment, SubtaskState::Running);
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, running).await;
    assert!(!again.is_finished() && !another.is_finished(), "the job runs, and whoever asks waits");

    std::fs::remove_file(&directory).unwrap();
    let error = soon(again).await.unwrap().unwrap_err();
    assert_eq!(from_status(&error).code, Code::Unavailable);
    let next = loop {
        match worker.next().await {
            ToTaskManager::Trigger(next) => break next,
            ToTaskManager::SnapshotOutcome(outcome) => assert!(outcome.failure.is_some()),
            other => panic!("neither a barrier nor an outcome: {other:?}"),
        }
    };
    assert_eq!(next.attempt, deployment.attempt);
    worker.acknowledge(&deployment, &next).await;
    soon(another).await.unwrap().unwrap();
    assert_eq!(states(jobmanager.snapshots().await), ["FAILED", "COMPLETED"]);
    gone(&directory).await;
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_failed_snapshot_is_swept_when_its_writers_have_stopped() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let sql = cluster.script("");
    let (job, deployment) = jobmanager.run_on(&mut worker, sql).await;
    let asked = jobmanager.savepoint(&job, "asked", None);
    let barrier = worker.trigger().await;
    let directory = std::path::PathBuf::from(&barrier.barrier.directory);
    std::fs::create_dir_all(&directory).unwrap();
    let stray = directory.join("a.state.arrow");
    std::fs::write(&stray, "written").unwrap();
    worker.decline(&deployment, &barrier).await;
    soon(asked).await.unwrap().unwrap_err();
    assert!(stray.exists(), "it may still be written");
    // This also confirms that the worker has stopped writing.
    assert!(!worker.outcome().await);
    gone(&directory).await;
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_job_can_be_cancelled_as_soon_as_anybody_sees_it() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    for number in 0..50 {
        let name = format!("job{number}");
        let mut other = jobmanager.client.clone();
        let cancelled = async {
            // The cancellation races with the submission.
            loop {
                match other.cancel_job(job_request(&name)).await {
                    Err(status) if from_status(&status).code == Code::NotFound => tokio::task::yield_now().await,
                    answered => return answered.unwrap(),
                }
            }
        };
        let submitted = jobmanager.submit(cluster.script(&format!("SET 'pipeline.name' = '{name}';")));
        let (job, _) = tokio::join!(submitted, soon(cancelled));
        jobmanager.until_state(&job, client::JobState::Cancelled).await;
    }
    jobmanager.stop().await;
}

#[tokio::test]
async fn each_policy_change_returns_the_policy_that_it_set() {
    let cluster = Cluster::new();
    let jobmanager = cluster.start().await;
    let set = |keep_last: u32| {
        let mut client = jobmanager.client.clone();
        let request = client::SetPolicyRequest {
            level: "namespace:default".to_owned(),
            keep_last: Some(keep_last),
            ..Default::default()
        };
        async move { (keep_last, client.set_policy(request).await) }
    };
    let mut accepted = 0;
    for _ in 0..10 {
        for (keep_last, answered) in futures::future::join_all((1..=8).map(set)).await {
            match answered {
                Ok(policy) => {
                    assert_eq!(policy.into_inner().keep_last, Some(keep_last));
                    accepted += 1;
                }
                Err(status) => assert_eq!(from_status(&status).code, Code::Unavailable),
            }
        }
    }
    assert!(accepted >= 10, "somebody comes first");
    jobmanager.stop().await;
}

#[tokio::test]
async fn stopping_a_job_that_has_never_run_is_rejected_immediately() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let job = jobmanager.submit(cluster.script("")).await;
    let refused = soon(jobmanager.stop_job(&job)).await.unwrap().unwrap_err();
    assert!(refused.message().contains("has not run yet"), "{refused}");
    jobmanager.stop().await;
}

#[tokio::test]
async fn a_stop_waits_until_its_job_runs() {
    let cluster = Cluster::new();
    let mut jobmanager = cluster.start().await;
    let mut worker = TaskManager::join(&jobmanager, "worker", 1, vec![]).await;
    let job = jobmanager.submit(cluster.script("")).await;
    let deployment = worker.deployment().await;
    let asked = jobmanager.stop_job(&job);
    worker.report(&deployment, SubtaskState::Running).await;
    let barrier = worker.trigger().await;
    assert_eq!(barrier.barrier.stop, weir_types::snapshot::StopMode::Suspend);
    jobmanager.until_state(&job, client::JobState::Stopping).await;
    worker.acknowledge(&deployment, &barrier).await;
    assert!(worker.outcome().await);
    worker.report(&deployment, SubtaskState::Finished).await;
    assert_eq!(soon(asked).await.unwrap().unwrap().trigger, "stop");
    jobmanager.until_state(&job, client::JobState::Stopped).await;
    jobmanager.stop().await;
}
